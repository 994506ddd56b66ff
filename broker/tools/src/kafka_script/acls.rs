//! `kafka-acls --add` and `--list`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args};
use ringlog_client::{Error, Result};
use ringlog_metadata::access::{AclOperation, Resource, ResourceKind};
use ringlog_wire::api::delete_acls::DeleteAclsFilter;

use super::connect::ServerArgs;
use crate::acl::{self, Acl, AclResources, AclSelection, PatternType};
use crate::output::printable;

/// The flags of `kafka-acls`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("rules").multiple(true).conflicts_with("list"))]
pub struct AclsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// List all ACLs, or those of the named resources
    #[arg(long, group = "action")]
    list: bool,
    /// Allow the operations to this principal, such as User:alice. You can repeat this flag
    #[arg(long, group = "rules", value_name = "PRINCIPAL", value_parser = acl::principal)]
    allow_principal: Vec<String>,
    /// Deny the operations to this principal. You can repeat this flag
    #[arg(long, group = "rules", value_name = "PRINCIPAL", value_parser = acl::principal)]
    #[arg(conflicts_with_all = ["producer", "consumer"])]
    deny_principal: Vec<String>,
    /// Allow them only from this IP address. You can repeat this flag
    #[arg(long, group = "rules", requires = "allow_principal", value_parser = acl::host)]
    allow_host: Vec<String>,
    /// Deny them only from this IP address. You can repeat this flag
    #[arg(long, group = "rules", requires = "deny_principal", value_parser = acl::host)]
    deny_host: Vec<String>,
    /// An operation, such as Read. You can repeat this flag [default: All]
    #[arg(long, group = "rules", value_parser = acl::operation)]
    operation: Vec<AclOperation>,
    /// The operations that a producer needs
    #[arg(long, group = "rules", requires = "topic", conflicts_with = "operation")]
    producer: bool,
    /// Also allow IdempotentWrite on the cluster
    #[arg(long, group = "rules", requires = "producer", conflicts_with = "operation")]
    idempotent: bool,
    /// The operations that a consumer needs
    #[arg(long, group = "rules", requires_all = ["topic", "group"], conflicts_with = "operation")]
    consumer: bool,
    #[command(flatten)]
    resources: AclResources,
    /// How the names of the resources are meant
    #[arg(long, value_name = "TYPE", default_value = "literal", ignore_case = true)]
    resource_pattern_type: PatternType,
    /// Has no effect, because nothing asks for a confirmation
    #[arg(long)]
    force: bool,
}

impl AclsArgs {
    /// The ACLs to add.
    fn filters(&self) -> Result<Vec<DeleteAclsFilter>> {
        let is_all = self.operation.is_empty() && !self.producer && !self.consumer;
        let resources = self.resources.trimmed();
        let is_cluster = |it: &Resource<'_>| it.kind == ResourceKind::Cluster;
        if self.resource_pattern_type == PatternType::Prefixed
            && resources.each().iter().any(is_cluster)
        {
            return Err(Error::invalid("--cluster cannot be prefixed"));
        }
        let allowed = AclSelection {
            allow_principal: acl::trimmed(&self.allow_principal),
            deny_principal: Vec::new(),
            host: self.allow_host.clone(),
            operation: if is_all { vec![AclOperation::All] } else { self.operation.clone() },
            producer: self.producer,
            consumer: self.consumer,
            resources,
            resource_pattern_type: Some(self.resource_pattern_type),
        };
        let denied = AclSelection {
            allow_principal: Vec::new(),
            deny_principal: acl::trimmed(&self.deny_principal),
            host: self.deny_host.clone(),
            ..allowed.clone()
        };
        let mut selections = vec![allowed.clone(), denied];
        if self.idempotent {
            selections.push(AclSelection {
                operation: vec![AclOperation::IdempotentWrite],
                resources: AclResources::of_cluster(),
                ..allowed
            });
        }
        selections.retain(|it| !it.allow_principal.is_empty() || !it.deny_principal.is_empty());
        if selections.is_empty() {
            return Err(Error::invalid("give --allow-principal or --deny-principal"));
        }
        let filters = selections.iter().map(AclSelection::filters).collect::<Result<Vec<_>>>()?;
        Ok(filters.concat())
    }

    /// Whether `--list` shows an ACL.
    fn selects(&self, resources: &[Resource<'_>], acl: &Acl) -> bool {
        let is_named = |resource: &Resource<'_>| {
            let is_prefixed = self.resource_pattern_type == PatternType::Prefixed
                && resource.kind != ResourceKind::Cluster;
            Some(resource.kind) == ResourceKind::named(&acl.resource)
                && resource.name == acl.name
                && is_prefixed == (acl.pattern == "prefixed")
        };
        resources.is_empty() || resources.iter().any(is_named)
    }
}

/// Runs `kafka-acls`.
pub fn run(args: &AclsArgs, out: &mut String) -> Result<()> {
    if args.list {
        let resources = args.resources.trimmed();
        let mut acls = args.server.admin()?.with_any(|client| Acl::covering(client, &resources))?;
        let resources = resources.each();
        acls.retain(|acl| args.selects(&resources, acl));
        print("Current", &acls, out);
        return Ok(());
    }
    let filters = args.filters()?;
    let mut admin = args.server.admin()?;
    let mut added = BTreeSet::new();
    filters.iter().try_for_each(acl::check_can_match)?;
    let done = admin.with_any(|client| acl::add(client, filters.clone(), &mut added));
    print("Adding", &Vec::from_iter(added), out);
    done
}

/// Prints sorted ACLs, under a heading for each resource.
fn print(verb: &str, acls: &[Acl], out: &mut String) {
    let heading = |acl: &Acl| {
        let [kind, pattern] = [&acl.resource, &acl.pattern].map(|word| java_constant(word));
        let name = printable(&acl.name);
        format!("ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
    };
    let have_one_resource =
        |a: &Acl, b: &Acl| (&a.resource, &a.name, &a.pattern) == (&b.resource, &b.name, &b.pattern);
    for of_resource in acls.chunk_by(have_one_resource) {
        *out += &format!("{verb} ACLs for resource `{}`:\n", heading(&of_resource[0]));
        for acl in of_resource {
            *out += &format!(
                "\t(principal={}, host={}, operation={}, permissionType={})\n",
                printable(&acl.principal),
                printable(&acl.host),
                java_constant(&acl.operation),
                java_constant(&acl.permission),
            );
        }
        out.push('\n');
    }
}

/// Turns `TransactionalId` into `TRANSACTIONAL_ID`.
fn java_constant(word: &str) -> String {
    let mut constant = String::new();
    for letter in word.chars() {
        if letter.is_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    constant
}
