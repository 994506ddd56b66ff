//! CreateAcls and DeleteAcls (KIP-140, KIP-801).
//!
//! Invariants: the changes of one request are written as one batch, so no client ever sees a part
//! of them. No two ACLs are equal.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

use ringlog_metadata::access::acls::{ALLOW, Acl, DENY, LITERAL, PREFIXED};
use ringlog_metadata::access::{AclOperation, Resource, ResourceKind, filter};
use ringlog_metadata::batches::BATCH_RECORDS_MAX;
use ringlog_metadata::features::ACL_RANGES_FROM;
use ringlog_metadata::{MetadataError, ids};
use ringlog_wire::api::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use ringlog_wire::api::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};
use ringlog_wire::records::{MetadataRecord, RemoveAccessControlEntryRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::create::too_large;
use super::machine::{Batches, Controller};

/// The most pairs of a filter and an ACL that one request may compare. It takes the controller
/// about a second, after which brokers' sessions would be in danger.
const COMPARISONS_MAX: usize = 10_000_000;
/// The most memory for the ACLs that one response lists, in bytes. An ACL appears once for each
/// filter that it matches. This is enough for about 100,000 matches with names of usual lengths.
const MATCHES_BYTES_MAX: usize = 16 << 20;

impl Controller {
    /// Adds ACLs. Adding one that exists succeeds and changes nothing. `ids` supplies random ids.
    pub fn create_acls(
        &mut self,
        now_ms: i64,
        request: &CreateAclsRequest,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Batches,
    ) -> CreateAclsResponse {
        let existing = &self.image().acls;
        let mut planned = HashSet::new();
        let mut planned_ids = HashSet::new();
        let mut records = Vec::new();
        // Only the first id is random. Consecutive ids are neighbours in the trees of the image, so
        // adding, listing and removing the ACLs of one request visits few nodes.
        let mut next_id = None;
        let version = self.image().written_version();
        let mut plan = |creation| {
            let mut acl = checked(creation)?;
            check_host(&acl.host, version)?;
            if records.len() <= BATCH_RECORDS_MAX
                && !existing.has_equal(&acl)
                && planned.insert(identity(creation))
            {
                let source = &mut || next_id.take().unwrap_or_else(&mut *ids);
                acl.id = ids::draw(source, |id| existing.has_id(id) || planned_ids.contains(id));
                next_id = Some(ids::successor(acl.id));
                planned_ids.insert(acl.id);
                records.push(MetadataRecord::from(acl));
            }
            Ok(())
        };
        let mut results: Vec<Result<(), MetadataError>> =
            request.creations.iter().map(&mut plan).collect();
        if !records.is_empty() && self.append_atomic(now_ms, records, out).is_err() {
            for it in results.iter_mut().filter(|it| it.is_ok()) {
                *it = Err(too_large());
            }
        }
        let result = |result: Result<(), MetadataError>| match result {
            Ok(()) => AclCreationResult::default(),
            Err(error) => {
                AclCreationResult { error_code: error.code, error_message: Some(error.message) }
            }
        };
        let results = results.into_iter().map(result).collect();
        CreateAclsResponse { throttle_time_ms: 0, results }
    }

    /// Removes the ACLs that match any of the request's filters.
    pub fn delete_acls(
        &mut self,
        now_ms: i64,
        request: &DeleteAclsRequest,
        out: &mut Batches,
    ) -> DeleteAclsResponse {
        let filter_results = self.try_delete_acls(now_ms, request, out).unwrap_or_else(|| {
            let text = format!(
                "One request may delete at most {BATCH_RECORDS_MAX} ACLs, and list {} MiB of \
                 matches. Use fewer or narrower filters.",
                MATCHES_BYTES_MAX >> 20
            );
            vec![
                refused(MetadataError::new(ErrorCode::InvalidRequest, text));
                request.filters.len()
            ]
        });
        DeleteAclsResponse { throttle_time_ms: 0, filter_results }
    }

    /// Returns `None`, and deletes nothing, if the request exceeds a limit.
    fn try_delete_acls(
        &mut self,
        now_ms: i64,
        request: &DeleteAclsRequest,
        out: &mut Batches,
    ) -> Option<Vec<DeleteAclsFilterResult>> {
        let mut comparisons_left = COMPARISONS_MAX;
        let mut ids = BTreeSet::new();
        let mut results = Vec::new();
        let mut bytes_left = MATCHES_BYTES_MAX;
        for asked in &request.filters {
            if let Err(refusal) = filter::check(asked) {
                results.push(refused(refusal));
                continue;
            }
            let candidates = self.image().acls.candidates(asked);
            comparisons_left = comparisons_left.checked_sub(candidates.len())?;
            let found = filter::select(asked, candidates);
            bytes_left = bytes_left.checked_sub(found.iter().map(|acl| match_bytes(acl)).sum())?;
            ids.extend(found.iter().map(|acl| acl.id));
            let matching_acls = found.into_iter().map(deleted).collect();
            let error_code = ErrorCode::None;
            results.push(DeleteAclsFilterResult { error_code, error_message: None, matching_acls });
        }
        let records = ids.iter().map(|&id| RemoveAccessControlEntryRecord { id }.into()).collect();
        (ids.is_empty() || self.append_atomic(now_ms, records, out).is_ok()).then_some(results)
    }
}

/// Refuses a range of addresses that is malformed, or that this `metadata.version` does not have.
/// Such an ACL would apply to nobody, which is dangerous if it denies something.
fn check_host(host: &str, version: i16) -> Result<(), MetadataError> {
    let Some((address, bits)) = host.split_once('/') else { return Ok(()) };
    if version < ACL_RANGES_FROM {
        let why = "A range of addresses in an ACL needs metadata.version 4.4-IV1 or newer.";
        return Err(MetadataError::new(ErrorCode::UnsupportedVersion, why));
    }
    match (address.parse(), bits.parse::<u32>()) {
        (Ok(IpAddr::V4(_)), Ok(..=32)) | (Ok(IpAddr::V6(_)), Ok(..=128)) => Ok(()),
        _ => {
            let why = "The host is not a valid range of addresses, such as 10.0.0.0/8.";
            Err(MetadataError::new(ErrorCode::InvalidRequest, why))
        }
    }
}

/// All that tells one ACL from another.
fn identity(creation: &AclCreation) -> ([i8; 4], [&str; 3]) {
    let AclCreation {
        resource_type,
        resource_name,
        resource_pattern_type,
        principal,
        host,
        operation,
        permission_type,
    } = creation;
    let numbers = [*resource_type, *resource_pattern_type, *operation, *permission_type];
    (numbers, [resource_name, principal, host])
}

/// The ACL that a request asks for, without an id.
fn checked(creation: &AclCreation) -> Result<Acl, MetadataError> {
    let acl = Acl {
        id: Uuid::ZERO,
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.clone(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: creation.operation,
        permission_type: creation.permission_type,
    };
    let problem = match ResourceKind::from_code(acl.resource_type) {
        None => "The resource type is not valid in an ACL.",
        Some(ResourceKind::Cluster) if acl.resource_name != Resource::CLUSTER.name => {
            "The name of the cluster resource must be kafka-cluster."
        }
        _ if acl.resource_name.is_empty() => "The resource name must not be empty.",
        _ if !matches!(acl.pattern_type, LITERAL | PREFIXED) => {
            "The pattern type must be literal or prefixed."
        }
        _ if AclOperation::from_code(acl.operation).is_none() => {
            "The operation is not valid in an ACL."
        }
        _ if !matches!(acl.permission_type, ALLOW | DENY) => {
            "The permission must be allow or deny."
        }
        _ if !acl.principal.contains(':') => "The principal must have a type, as in User:alice.",
        _ => return Ok(acl),
    };
    Err(MetadataError::new(ErrorCode::InvalidRequest, problem))
}

fn refused(error: MetadataError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult {
        error_code: error.code,
        error_message: Some(error.message),
        matching_acls: Vec::new(),
    }
}

/// The memory that the result of [`deleted`] takes.
fn match_bytes(acl: &Acl) -> usize {
    let names = acl.resource_name.len() + acl.principal.len() + acl.host.len();
    size_of::<DeleteAclsMatchingAcl>() + names
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: ErrorCode::None,
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}
