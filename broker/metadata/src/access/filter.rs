//! The filters with which DescribeAcls and DeleteAcls select ACLs (KIP-140, KIP-290).

use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_acls::DeleteAclsFilter;

use super::acls::{ALLOW, ANY, Acl, LITERAL, MATCH, PREFIXED, WILDCARD};
use super::resource::{AclOperation, ResourceKind};
use crate::MetadataError;

/// Checks that a filter has only numbers that Kafka defines.
///
/// # Errors
/// INVALID_REQUEST.
pub fn check(filter: &DeleteAclsFilter) -> Result<(), MetadataError> {
    let is_known = (filter.resource_type_filter == ANY
        || ResourceKind::from_code(filter.resource_type_filter).is_some())
        && (filter.operation == ANY || AclOperation::from_code(filter.operation).is_some())
        && (ANY..=PREFIXED).contains(&filter.pattern_type_filter)
        && (ANY..=ALLOW).contains(&filter.permission_type);
    let text = "The filter has an unknown resource type, pattern type, operation or permission.";
    if is_known { Ok(()) } else { Err(MetadataError::new(ErrorCode::InvalidRequest, text)) }
}

/// Those of its [candidates](super::acls::Acls::candidates) that a filter selects, ascending by id.
pub fn select<'a>(filter: &DeleteAclsFilter, mut candidates: Vec<&'a Acl>) -> Vec<&'a Acl> {
    candidates.retain(|acl| matches(filter, acl));
    candidates.sort_by_key(|acl| acl.id);
    candidates
}

/// Whether a filter selects an ACL.
pub fn matches(filter: &DeleteAclsFilter, acl: &Acl) -> bool {
    let number = |wanted, found| wanted == ANY || wanted == found;
    let text = |wanted: &Option<String>, found| wanted.as_ref().is_none_or(|it| it == found);
    let name = &acl.resource_name;
    let is_pattern = match (filter.pattern_type_filter, &filter.resource_name_filter) {
        (MATCH, None) => true,
        (MATCH, Some(it)) if acl.pattern_type == LITERAL => it == name || name == WILDCARD,
        (MATCH, Some(it)) => it.starts_with(name.as_str()),
        (pattern_type, wanted) => number(pattern_type, acl.pattern_type) && text(wanted, name),
    };
    is_pattern
        && number(filter.resource_type_filter, acl.resource_type)
        && number(filter.operation, acl.operation)
        && number(filter.permission_type, acl.permission_type)
        && text(&filter.principal_filter, &acl.principal)
        && text(&filter.host_filter, &acl.host)
}
