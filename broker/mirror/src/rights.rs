//! Finds the source's ACLs, quotas and SCRAM users that this cluster lacks.
//!
//! Invariant: rights fail closed. Every denial of the source counts, whatever it names, because a
//! topic that it covers may be created later.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::{Error, ErrorKind, Result, check, counted};
use ringlog_metadata::access::acls::{ALLOW, ANY, PREFIXED, WILDCARD};
use ringlog_metadata::access::{AclOperation, ResourceKind};
use ringlog_metadata::mirror::{Difference, DifferenceKind};
use ringlog_metadata::quota::QuotaEntity;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_acls::{self, DescribeAclsRequest, DescribeAclsResponse};
use ringlog_wire::api::describe_client_quotas::{
    self, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};
use ringlog_wire::api::describe_user_scram_credentials::{
    self, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use crate::cluster::Cluster;
use crate::compare;
use crate::source::explain;
use crate::status::MirrorStatus;

/// One ACL, with Kafka's numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "they are the fields of Kafka's ACLs")]
pub struct AclBinding {
    pub principal: String,
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

/// The value of each quota, by its entity and its name.
pub type Quotas = BTreeMap<(QuotaEntity, String), f64>;

/// Says which right on the source's cluster a refused request needs.
fn of_source(right: &'static str) -> impl Fn(Error) -> Error {
    move |error| match error.kind {
        ErrorKind::NotAuthorized => {
            let reason = format!("the login lacks {right} on the source's cluster");
            Error { reason, advice: None, ..error }
        }
        _ => explain(error),
    }
}

/// A cluster's ACLs, or `None` if it has no authorizer.
fn acls(cluster: &mut impl Cluster) -> Result<Option<BTreeSet<AclBinding>>> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response: DescribeAclsResponse = cluster.ask(None, &describe_acls::API, &request)?;
    if response.error_code == ErrorCode::SecurityDisabled {
        return Ok(None);
    }
    check(response.error_code, &response.error_message)?;
    let mut acls = Vec::new();
    for resource in response.resources {
        acls.extend(resource.acls.into_iter().map(|acl| AclBinding {
            principal: acl.principal.into(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.as_str().into(),
            pattern_type: resource.pattern_type,
            host: acl.host.into(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        }));
    }
    Ok(Some(acls.into_iter().flat_map(without_all_on_cluster).collect()))
}

/// Replaces the right All on the cluster with each of its operations, so that ClusterAction can
/// stay behind.
fn without_all_on_cluster(acl: AclBinding) -> Vec<AclBinding> {
    let everything = (ResourceKind::Cluster as i8, AclOperation::All as i8, ALLOW);
    if (acl.resource_type, acl.operation, acl.permission_type) != everything {
        return vec![acl];
    }
    let operations = ResourceKind::Cluster.operations().iter();
    operations.map(|operation| AclBinding { operation: *operation as i8, ..acl.clone() }).collect()
}

/// Whether an ACL of the source belongs into this cluster. `topics` are those of the mirror.
fn is_needed<T>(acl: &AclBinding, topics: &BTreeMap<String, T>) -> bool {
    let name = &acl.resource_name;
    match ResourceKind::from_code(acl.resource_type) {
        _ if acl.permission_type != ALLOW => true,
        Some(ResourceKind::Topic) if acl.pattern_type == PREFIXED => {
            topics.range(name.clone()..).next().is_some_and(|(topic, _)| topic.starts_with(name))
        }
        Some(ResourceKind::Topic) => name == WILDCARD || topics.contains_key(name),
        // This right would let the source's brokers act as this cluster's.
        Some(ResourceKind::Cluster) => acl.operation != AclOperation::ClusterAction as i8,
        Some(ResourceKind::DelegationToken) | None => false,
        Some(ResourceKind::Group | ResourceKind::TransactionalId | ResourceKind::User) => true,
    }
}

/// The ACLs of the source that the mirror's applications need, and that are missing `here`.
///
/// # Errors
/// A side cannot be read, only the source has an authorizer, or a denial would have no effect here.
pub fn missing_acls(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    status: &MirrorStatus,
) -> Result<Vec<AclBinding>> {
    let Some(mut wanted) = acls(source).map_err(of_source("Describe"))? else {
        return Ok(Vec::new());
    };
    let present = acls(here)?.ok_or_else(|| {
        Error::refused("this cluster has no authorizer, so it serves those whom the source refuses")
    })?;
    let is_foreign = |acl: &&AclBinding| !acl.principal.starts_with("User:");
    if let Some(acl) = wanted.iter().filter(is_foreign).find(|acl| acl.permission_type != ALLOW) {
        return Err(Error::refused(format!(
            "the source has a denial for {:.300}, but this cluster knows only users. Deny its \
             members by name there instead",
            acl.principal
        )));
    }
    wanted.retain(|acl| is_needed(acl, &status.topics) && !present.contains(acl));
    Ok(wanted.into_iter().collect())
}

fn quotas(cluster: &mut impl Cluster) -> Result<Quotas> {
    let request = DescribeClientQuotasRequest::default();
    let response: DescribeClientQuotasResponse =
        cluster.ask(None, &describe_client_quotas::API, &request)?;
    check(response.error_code, &response.error_message)?;
    let mut quotas = Quotas::new();
    for entry in response.entries.unwrap_or_default() {
        let parts = entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref()));
        let entity = QuotaEntity::new(parts);
        quotas
            .extend(entry.values.into_iter().map(|it| ((entity.clone(), it.key.into()), it.value)));
    }
    Ok(quotas)
}

/// The quotas of the source that are missing `here`, or have another value.
///
/// # Errors
/// A side cannot be read.
pub fn missing_quotas(source: &mut impl Cluster, here: &mut impl Cluster) -> Result<Quotas> {
    let mut wanted = quotas(source).map_err(of_source("DescribeConfigs"))?;
    let present = quotas(here)?;
    wanted.retain(|key, value| present.get(key) != Some(value));
    Ok(wanted)
}

/// Each SCRAM user with each of its mechanisms.
fn credentials(cluster: &mut impl Cluster) -> Result<BTreeSet<(String, i8)>> {
    let request = DescribeUserScramCredentialsRequest { users: None };
    let response: DescribeUserScramCredentialsResponse =
        cluster.ask(None, &describe_user_scram_credentials::API, &request)?;
    check(response.error_code, &response.error_message)?;
    let mut credentials = BTreeSet::new();
    for user in response.results {
        check(user.error_code, &user.error_message)?;
        credentials
            .extend(user.credential_infos.iter().map(|it| (user.user.to_string(), it.mechanism)));
    }
    Ok(credentials)
}

/// The SCRAM users of the source that are missing `here`, or lack a mechanism. No request tells
/// whether a user has the same password on both sides.
///
/// # Errors
/// A side cannot be read.
pub fn missing_users(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
) -> Result<BTreeSet<String>> {
    let wanted = credentials(source).map_err(of_source("Describe"))?;
    Ok(wanted.difference(&credentials(here)?).map(|(user, _)| user.clone()).collect())
}

/// The differences in ACLs, quotas and users.
pub(crate) fn differences(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    status: &MirrorStatus,
) -> Vec<Difference> {
    const COPY: &str = "`ringlog mirror copy-access`";
    let mut found = Vec::new();
    match missing_acls(source, here, status) {
        Ok(acls) => {
            for acls in acls.chunk_by(|one, other| one.principal == other.principal) {
                let principal = &acls[0].principal;
                let denials = acls.iter().filter(|acl| acl.permission_type != ALLOW).count();
                let text = format!(
                    "principal {principal} lacks {} here, with {}. {COPY} shows and copies them",
                    counted(acls.len(), "ACL", "ACLs"),
                    counted(denials, "denial", "denials"),
                );
                found.push(Difference::lasting(text).named(DifferenceKind::Acl, principal));
            }
        }
        Err(error) => {
            found.push(compare::unreadable("the ACLs", &error).of_all(DifferenceKind::Acl))
        }
    }
    match missing_quotas(source, here) {
        Ok(quotas) => found.extend(quotas.into_iter().map(|((entity, name), value)| {
            let text = format!("{entity} lacks the quota {name}={value} here. {COPY} copies it");
            Difference::lasting(text).named(DifferenceKind::Quota, &entity.to_string())
        })),
        Err(error) => {
            found.push(compare::unreadable("the quotas", &error).of_all(DifferenceKind::Quota));
        }
    }
    match missing_users(source, here) {
        Ok(users) => found.extend(users.iter().map(|user| {
            let text = format!(
                "user {user} is missing here, or lacks a SCRAM mechanism. {COPY} with --users-from \
                 copies a user that this cluster does not have, so delete one that it has first"
            );
            Difference::lasting(text).named(DifferenceKind::User, user)
        })),
        Err(error) => {
            found.push(compare::unreadable("the users", &error).of_all(DifferenceKind::User));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use ringlog_metadata::access::acls::{DENY, LITERAL};

    use super::*;

    #[test]
    fn every_denial_is_needed_and_a_right_only_if_it_serves_the_mirror() {
        use AclOperation::{ClusterAction, IdempotentWrite, Read};
        use ResourceKind::{Cluster, Group, Topic};
        let topics = BTreeMap::from([("orders".to_string(), ()), ("sales".to_string(), ())]);
        for (kind, name, pattern_type, operation, is_right_needed) in [
            (Topic, "orders", LITERAL, Read, true),
            (Topic, "*", LITERAL, Read, true),
            (Topic, "ord", LITERAL, Read, false),
            (Topic, "ord", PREFIXED, Read, true),
            (Topic, "sales", PREFIXED, Read, true),
            (Topic, "orders-secret", PREFIXED, Read, false),
            (Group, "any", LITERAL, Read, true),
            (Cluster, "kafka-cluster", LITERAL, IdempotentWrite, true),
            (Cluster, "kafka-cluster", LITERAL, ClusterAction, false),
        ] {
            let acl = |permission_type| AclBinding {
                principal: "User:eve".into(),
                resource_type: kind as i8,
                resource_name: name.into(),
                pattern_type,
                host: WILDCARD.into(),
                operation: operation as i8,
                permission_type,
            };
            assert_eq!(is_needed(&acl(ALLOW), &topics), is_right_needed, "{:?}", acl(ALLOW));
            assert!(is_needed(&acl(DENY), &topics), "{:?}", acl(DENY));
        }
    }
}
