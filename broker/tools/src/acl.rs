//! The commands of `ringlog acl`. Their flags follow those of `kafka-acls`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand, ValueEnum};
use ringlog_client::{Advice, BrokerClient, Error};
use ringlog_metadata::access::acls::{ALLOW, ANY, DENY, LITERAL, MATCH, PREFIXED, WILDCARD};
use ringlog_metadata::access::{AclOperation, Resource, ResourceKind};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_acls::{self, AclCreation, CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::delete_acls::{
    self, DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse,
};
use ringlog_wire::api::describe_acls::{self, DescribeAclsRequest, DescribeAclsResponse};
use serde::{Deserialize, Serialize};

use crate::connect::ConnectArgs;
use crate::names::check_spaces;
use crate::output::{check_complete, json_line, json_with_gaps, warn};
use crate::table;

const HEAD: [&str; 7] =
    ["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"];

/// Which broker, and what to do.
#[derive(Args, Clone, Debug)]
pub struct AclArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// What to do
    #[command(subcommand)]
    pub command: AclCommand,
}

/// The subcommands of `ringlog acl`.
#[derive(Subcommand, Clone, Debug)]
pub enum AclCommand {
    /// Allow or deny operations to principals
    Add(AclSelection),
    /// List all ACLs, or those that apply to the named resources
    List {
        /// List only the ACLs that name this principal, such as User:alice
        #[arg(long, value_parser = principal)]
        principal: Option<String>,
        /// The resources whose ACLs are listed.
        #[command(flatten)]
        resources: AclResources,
    },
    /// Delete the ACLs that `add` creates with the same flags. A flag that is left out matches
    /// everything, except that names are literal. The exit code is 6 if nothing matches
    Delete(AclSelection),
}

/// The resources of a command.
#[derive(Args, Clone, Debug, Default)]
pub struct AclResources {
    /// The name of a topic, or * for all. You can repeat this flag
    #[arg(long)]
    topic: Vec<String>,
    /// The id of a group, or * for all. You can repeat this flag
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id, or * for all. You can repeat this flag
    #[arg(long)]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
    /// The id of a delegation token, or * for all. You can repeat this flag
    #[arg(long)]
    delegation_token: Vec<String>,
    /// The owner of delegation tokens, such as User:alice. You can repeat this flag
    #[arg(long)]
    user_principal: Vec<String>,
}

/// How a name is compared with the names of resources.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternType {
    /// The name is the whole name
    Literal,
    /// The name is the beginning of names
    Prefixed,
}

/// The ACLs that `add` creates or `delete` removes.
#[derive(Args, Clone, Debug)]
pub struct AclSelection {
    /// Allow the operations to this principal, such as User:alice, or User:* for everyone. You can
    /// repeat this flag
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    pub(crate) allow_principal: Vec<String>,
    /// Deny the operations to this principal. You can repeat this flag
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    pub(crate) deny_principal: Vec<String>,
    /// Apply only to clients with this IP address, or in a range such as 10.0.0.0/8. You can repeat
    /// this flag
    #[arg(long, value_parser = host)]
    pub(crate) host: Vec<String>,
    /// An operation, such as Read, Write, Describe or All. You can repeat this flag
    #[arg(long, value_parser = operation)]
    pub(crate) operation: Vec<AclOperation>,
    /// What a producer needs: Write, Describe and Create on each --topic, and Write and Describe on
    /// each --transactional-id
    #[arg(long, requires = "topic", conflicts_with = "operation")]
    pub(crate) producer: bool,
    /// What a consumer needs: Read and Describe on each --topic, and Read on each --group
    #[arg(long, requires_all = ["topic", "group"], conflicts_with = "operation")]
    pub(crate) consumer: bool,
    #[command(flatten)]
    pub(crate) resources: AclResources,
    /// How the names of the resources are meant [default: literal]
    #[arg(long, value_name = "TYPE")]
    pub(crate) resource_pattern_type: Option<PatternType>,
}

pub(crate) fn principal(text: &str) -> Result<String, Error> {
    if text.contains(':') {
        Ok(text.into())
    } else {
        Err(Error::invalid(format!("a principal has a type. Write User:{text}")))
    }
}

/// Brokers compare hosts as text, so an address is stored in the one form that can match.
pub(crate) fn host(text: &str) -> Result<String, Error> {
    match text.parse() {
        Ok(address) => Ok(ringlog_metadata::access::acls::host_text(address)),
        // The controller checks a range.
        Err(_) if text == WILDCARD || text.contains('/') => Ok(text.into()),
        Err(_) => Err(Error::invalid(
            "expected an IP address, a range or *. A host name would never match",
        )),
    }
}

pub(crate) fn operation(text: &str) -> Result<AclOperation, Error> {
    let wanted = text.replace(['-', '_'], "");
    let names = AclOperation::EACH.map(|it| format!("{it:?}"));
    let at = names.iter().position(|name| name.eq_ignore_ascii_case(&wanted));
    at.map(|at| AclOperation::EACH[at])
        .ok_or_else(|| Error::invalid(format!("expected one of {}", names.join(", "))))
}

/// The names without the spaces around them, as Kafka's script takes them.
pub(crate) fn trimmed(names: &[String]) -> Vec<String> {
    names.iter().map(|name| name.trim().into()).collect()
}

impl AclResources {
    /// The same resources with [`trimmed`] names.
    pub(crate) fn trimmed(&self) -> AclResources {
        AclResources {
            topic: trimmed(&self.topic),
            group: trimmed(&self.group),
            transactional_id: trimmed(&self.transactional_id),
            cluster: self.cluster,
            delegation_token: trimmed(&self.delegation_token),
            user_principal: trimmed(&self.user_principal),
        }
    }

    pub(crate) fn of_cluster() -> AclResources {
        AclResources { cluster: true, ..AclResources::default() }
    }

    pub(crate) fn each(&self) -> Vec<Resource<'_>> {
        let lists = [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
            (ResourceKind::DelegationToken, &self.delegation_token),
            (ResourceKind::User, &self.user_principal),
        ];
        let named = lists
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| Resource { kind, name }));
        named.chain(self.cluster.then_some(Resource::CLUSTER)).collect()
    }
}

/// The values, or one `None` if there are no values.
fn or_any<T>(values: Vec<T>) -> Vec<Option<T>> {
    if values.is_empty() { vec![None] } else { values.into_iter().map(Some).collect() }
}

fn check_operation(kind: ResourceKind, operation: AclOperation) -> Result<(), Error> {
    if operation == AclOperation::All || kind.operations().contains(&operation) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the operation {operation:?} does not apply to a resource of type {kind:?}"
    )))
}

/// Refuses to add an ACL that can never match. Brokers would store it, and a denial among such ACLs
/// protects nothing.
pub(crate) fn check_can_match(acl: &DeleteAclsFilter) -> Result<(), Error> {
    if let Some((kind, name)) = acl.principal_filter.as_ref().and_then(|it| it.split_once(':')) {
        if kind != "User" && kind.trim().eq_ignore_ascii_case("User") {
            return Err(Error::invalid(format!(
                "the type {kind:?} would never match. Write User:{name}"
            )));
        }
        check_spaces(name)?;
        if name.contains(",User:") || name.contains(";User:") {
            let why = format!("the name {name:?} would never match. An ACL has one principal");
            return Err(Error::invalid(why));
        }
    }
    let kind = ResourceKind::from_code(acl.resource_type_filter);
    let (Some(kind), Some(name)) = (kind, &acl.resource_name_filter) else { return Ok(()) };
    check_spaces(name)?;
    if let Some(operation) = AclOperation::from_code(acl.operation) {
        check_operation(kind, operation)?;
    }
    let is_prefixed = acl.pattern_type_filter == PREFIXED;
    let is_in_topic_names =
        |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let why = match name.as_str() {
        WILDCARD if is_prefixed => "* stands for all names only as a literal name",
        WILDCARD => return Ok(()),
        _ if kind == ResourceKind::Topic && !name.chars().all(is_in_topic_names) => {
            "a topic's name has only letters, digits, '.', '_' and '-'. For all names that begin \
             alike, use the pattern prefixed"
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(format!("{name:?} would never match: {why}")))
}

impl AclSelection {
    /// The numbers of the operations that the flags select on a resource.
    fn operations(&self, kind: Option<ResourceKind>) -> Result<Vec<i8>, Error> {
        use AclOperation::{Create, Describe, Read, Write};
        let (of_producer, of_consumer): (&[_], &[_]) = match kind {
            Some(ResourceKind::Topic) => (&[Write, Describe, Create], &[Read, Describe]),
            Some(ResourceKind::Group) => (&[], &[Read]),
            Some(ResourceKind::TransactionalId) => (&[Write, Describe], &[]),
            _ => (&[], &[]),
        };
        let mut all = self.operation.clone();
        all.extend(of_producer.iter().filter(|_| self.producer));
        all.extend(of_consumer.iter().filter(|_| self.consumer));
        if let Some(kind) = kind {
            all.iter().try_for_each(|operation| check_operation(kind, *operation))?;
            if all.is_empty() && (self.producer || self.consumer) {
                return Err(Error::invalid(format!(
                    "use --operation for a resource of type {kind:?}"
                )));
            }
        }
        Ok(BTreeSet::from_iter(all.into_iter().map(|it| it as i8)).into_iter().collect())
    }

    /// One filter for each combination of the flags' values.
    pub(crate) fn filters(&self) -> Result<Vec<DeleteAclsFilter>, Error> {
        let allowed = self.allow_principal.iter().map(|it| (it, ALLOW));
        let principals = allowed.chain(self.deny_principal.iter().map(|it| (it, DENY)));
        let principals = or_any(principals.collect());
        let hosts = or_any(self.host.clone());
        let mut filters = Vec::new();
        for resource in or_any(self.resources.each()) {
            let kind = resource.map(|it| it.kind);
            let pattern_type_filter = match (kind, self.resource_pattern_type) {
                // The default does not narrow a filter that names no resource.
                (None, None) => ANY,
                (Some(ResourceKind::Cluster), _) | (_, Some(PatternType::Literal) | None) => {
                    LITERAL
                }
                (_, Some(PatternType::Prefixed)) => PREFIXED,
            };
            for operation in or_any(self.operations(kind)?) {
                for principal in &principals {
                    filters.extend(hosts.iter().map(|host| DeleteAclsFilter {
                        resource_type_filter: kind.map_or(ANY, |it| it as i8),
                        resource_name_filter: resource.map(|it| it.name.into()),
                        pattern_type_filter,
                        principal_filter: principal.map(|it| it.0.clone()),
                        host_filter: host.clone(),
                        operation: operation.unwrap_or(ANY),
                        permission_type: principal.map_or(ANY, |it| it.1),
                    }));
                }
            }
        }
        Ok(filters)
    }
}

/// Runs a command, and writes the ACLs that it has added, found or deleted to `out`.
///
/// # Errors
/// One sentence that says what is wrong, and what to do where that is known.
pub fn run(args: &AclArgs, out: &mut String) -> Result<(), Error> {
    let connect = || BrokerClient::connect(&args.connect.bootstrap()?);
    let mut rows = BTreeSet::new();
    let done = match &args.command {
        AclCommand::Add(selection) => {
            let acls = selection.filters()?;
            acls.iter().try_for_each(check_can_match)?;
            if acls.iter().any(|acl| acl.host_filter.as_ref().is_some_and(|it| it != WILDCARD)) {
                warn("with logins and --console auto, an ACL with a host closes the console");
            }
            add(&mut connect()?, acls, &mut rows)
        }
        AclCommand::List { principal, resources } => {
            let read = |client: &mut _| list(client, principal, resources, &mut rows);
            let ((), gaps) = args.connect.read_list(read)?;
            *out += &if args.json { json_with_gaps(&rows, &gaps) } else { table(rows) };
            return check_complete(&gaps);
        }
        AclCommand::Delete(selection) => delete(&mut connect()?, selection.filters()?, &mut rows),
    };
    if done.is_err() && rows.is_empty() {
        return done;
    }
    *out += &if args.json { rows.iter().map(json_line).collect() } else { table(rows) };
    done
}

/// The table in which the commands print ACLs.
pub(crate) fn table(acls: impl IntoIterator<Item = Acl>) -> String {
    table::render(&HEAD, &Vec::from_iter(acls.into_iter().map(Acl::cells)))
}

/// One ACL, in the words of `ringlog acl list`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of the resource, such as `Topic`.
    pub resource: String,
    /// The resource's name, its prefix, or `*`.
    pub name: String,
    /// `literal` or `prefixed`.
    pub pattern: String,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// An IP address, a range of addresses, or `*`.
    pub host: String,
    /// The operation, such as `Read`.
    pub operation: String,
    /// `allow` or `deny`.
    pub permission: String,
}

impl Acl {
    /// All ACLs, sorted.
    ///
    /// # Errors
    /// The cluster has no authorizer, or the caller lacks Describe on the cluster.
    pub fn all(client: &mut BrokerClient) -> Result<Vec<Acl>, Error> {
        Acl::covering(client, &AclResources::default())
    }

    /// The ACLs that apply to any of these resources, sorted. Without resources, these are all.
    pub(crate) fn covering(
        client: &mut BrokerClient,
        resources: &AclResources,
    ) -> Result<Vec<Acl>, Error> {
        let mut rows = Rows::new();
        list(client, &None, resources, &mut rows).map(|()| Vec::from_iter(rows))
    }

    /// Refuses an ACL that can never match.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check(&self) -> Result<(), Error> {
        check_can_match(&self.filter()?)
    }

    /// Adds this ACL.
    ///
    /// # Errors
    /// A field is not valid, or the caller lacks Alter on the cluster.
    pub fn add(&self, client: &mut BrokerClient) -> Result<(), Error> {
        Acl::add_all(client, std::slice::from_ref(self))
    }

    /// Adds ACLs, up to the first request in which one is refused.
    pub(crate) fn add_all(client: &mut BrokerClient, acls: &[Acl]) -> Result<(), Error> {
        /// This is well below the most records that a controller writes at once.
        const ACLS_PER_REQUEST_MAX: usize = 1000;
        for acls in acls.chunks(ACLS_PER_REQUEST_MAX) {
            let mut filters = Vec::new();
            for acl in acls {
                filters.push(DeleteAclsFilter {
                    host_filter: Some(host(&acl.host)?),
                    ..acl.filter()?
                });
            }
            add(client, filters, &mut Rows::new())?;
        }
        Ok(())
    }

    /// Deletes exactly this ACL.
    ///
    /// # Errors
    /// As for [`Acl::add`].
    pub fn delete(&self, client: &mut BrokerClient) -> Result<(), Error> {
        delete(client, vec![self.filter()?], &mut Rows::new())
    }

    fn filter(&self) -> Result<DeleteAclsFilter, Error> {
        let choose = |word: &str, choices: [(&str, i8); 2]| {
            let found = choices.into_iter().find(|(name, _)| *name == word);
            found.map(|it| it.1).ok_or_else(|| Error::invalid(format!("{word:?} is not valid")))
        };
        let kind = ResourceKind::named(&self.resource);
        Ok(DeleteAclsFilter {
            resource_type_filter: kind.ok_or(Error::invalid("the resource has no valid type"))?
                as i8,
            resource_name_filter: Some(self.name.clone()),
            pattern_type_filter: choose(
                &self.pattern,
                [("literal", LITERAL), ("prefixed", PREFIXED)],
            )?,
            principal_filter: Some(principal(&self.principal)?),
            host_filter: Some(self.host.clone()),
            operation: operation(&self.operation)? as i8,
            permission_type: choose(&self.permission, [("allow", ALLOW), ("deny", DENY)])?,
        })
    }

    fn cells(self) -> Vec<String> {
        let Acl { resource, name, pattern, principal, host, operation, permission } = self;
        vec![resource, name, pattern, principal, host, operation, permission]
    }
}

type Rows = BTreeSet<Acl>;

/// One line of the table. `numbers` are the resource type, the pattern type, the operation and the
/// permission, and `texts` are the name, the principal and the host.
pub(crate) fn row(numbers: [i8; 4], texts: [&str; 3]) -> Acl {
    let [kind, pattern_type, code, permission] = numbers;
    let [name, principal, host] = texts.map(String::from);
    Acl {
        resource: ResourceKind::from_code(kind).map_or(kind.to_string(), |kind| kind.name().into()),
        name,
        pattern: if pattern_type == PREFIXED { "prefixed" } else { "literal" }.into(),
        principal,
        host,
        operation: AclOperation::from_code(code).map_or(code.to_string(), |it| format!("{it:?}")),
        permission: if permission == ALLOW { "allow" } else { "deny" }.into(),
    }
}

fn check(code: ErrorCode, message: Option<&str>) -> Result<(), Error> {
    let error = Error::of_code(code, message);
    match code {
        ErrorCode::None => Ok(()),
        ErrorCode::ClusterAuthorizationFailed => Err(error.with_advice(Advice::Other(
            "log in as another user, or ask an administrator for an ACL. Listing ACLs needs \
             Describe on the cluster, and changing them needs Alter",
        ))),
        _ => Err(error),
    }
}

pub(crate) fn add(
    client: &mut BrokerClient,
    filters: Vec<DeleteAclsFilter>,
    rows: &mut Rows,
) -> Result<(), Error> {
    let creation = |it: DeleteAclsFilter| {
        Ok(AclCreation {
            resource_type: it.resource_type_filter,
            resource_name: it
                .resource_name_filter
                .ok_or("name a resource, such as --topic")?
                .into(),
            resource_pattern_type: it.pattern_type_filter,
            principal: it
                .principal_filter
                .ok_or("give --allow-principal or --deny-principal")?
                .into(),
            host: it.host_filter.as_deref().unwrap_or(WILDCARD).into(),
            operation: Some(it.operation)
                .filter(|operation| *operation != ANY)
                .ok_or("give --operation, --producer or --consumer")?,
            permission_type: it.permission_type,
        })
    };
    let creations: Result<_, &str> = filters.into_iter().map(creation).collect();
    let request = CreateAclsRequest { creations: creations.map_err(Error::invalid)? };
    let response: CreateAclsResponse = client.call(&create_acls::API, &request)?;
    let results = request.creations.iter().zip(&response.results);
    for (it, _) in results.filter(|(_, result)| result.error_code.is_none()) {
        let numbers =
            [it.resource_type, it.resource_pattern_type, it.operation, it.permission_type];
        rows.insert(row(numbers, [&it.resource_name, &it.principal, &it.host]));
    }
    response.results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
}

fn list(
    client: &mut BrokerClient,
    principal: &Option<String>,
    resources: &AclResources,
    rows: &mut Rows,
) -> Result<(), Error> {
    for resource in or_any(resources.each()) {
        let request = DescribeAclsRequest {
            resource_type_filter: resource.map_or(ANY, |it| it.kind as i8),
            resource_name_filter: resource.map(|it| it.name.into()),
            pattern_type_filter: resource.map_or(ANY, |_| MATCH),
            principal_filter: principal.clone(),
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response: DescribeAclsResponse = client.call(&describe_acls::API, &request)?;
        check(response.error_code, response.error_message.as_deref())?;
        for of in &response.resources {
            rows.extend(of.acls.iter().map(|it| {
                let numbers = [of.resource_type, of.pattern_type, it.operation, it.permission_type];
                row(numbers, [&of.resource_name, &it.principal, &it.host])
            }));
        }
    }
    Ok(())
}

fn delete(
    client: &mut BrokerClient,
    filters: Vec<DeleteAclsFilter>,
    rows: &mut Rows,
) -> Result<(), Error> {
    if filters.iter().any(|it| it.resource_name_filter.is_none() && it.principal_filter.is_none()) {
        return Err(Error::invalid("name a resource or a principal whose ACLs are to be deleted"));
    }
    let response: DeleteAclsResponse =
        client.call(&delete_acls::API, &DeleteAclsRequest { filters })?;
    let matching = response.filter_results.iter().flat_map(|it| &it.matching_acls);
    for it in matching.clone().filter(|it| it.error_code.is_none()) {
        let numbers = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
        rows.insert(row(numbers, [&it.resource_name, &it.principal, &it.host]));
    }
    let of_filters = response.filter_results.iter().map(|it| (it.error_code, &it.error_message));
    let mut errors = of_filters.chain(matching.map(|it| (it.error_code, &it.error_message)));
    errors.try_for_each(|(code, message)| check(code, message.as_deref()))?;
    if rows.is_empty() {
        return Err(Error::not_found(
            "no ACL matches, so none was deleted. `ringlog acl list` shows the ACLs, and a prefix \
             needs --resource-pattern-type prefixed",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn deleting_the_prefixed_acls_of_a_principal_spares_its_literal_ones() {
        let words = ["delete", "--deny-principal=User:eve", "--resource-pattern-type=prefixed"];
        let matches = AclSelection::augment_args(Command::new("delete")).get_matches_from(words);
        let filters = AclSelection::from_arg_matches(&matches).unwrap().filters().unwrap();
        assert!(filters.iter().map(|it| it.pattern_type_filter).eq([PREFIXED]));
    }
}
