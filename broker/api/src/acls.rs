//! DescribeAcls · key 29, CreateAcls · key 30, DeleteAcls · key 31 · v1–3 (KIP-140)
//!
//! A node lists the ACLs of its own image, and the controller changes them. A node without an
//! authorizer answers SECURITY_DISABLED, as Kafka does. Tools such as MirrorMaker 2 take that code
//! as the sign to leave ACLs alone.

use std::sync::Arc;

use ringlog_metadata::MetadataError;
use ringlog_metadata::access::acls::{Acl, Acls};
use ringlog_metadata::access::filter;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_acls::DeleteAclsFilter;
use ringlog_wire::api::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use ringlog_wire::message::Message;
use rustc_hash::FxHashMap;

use super::{HandlerOutcome, MetadataCache, Request, forward};
use crate::controller::{ControllerCall, ControllerOutcome, Handled};
use crate::guard::AccessPolicy;

const NO_AUTHORIZER: &str = "No Authorizer is configured.";
/// The usual bytes of an ACL in a DescribeAcls response.
const DESCRIPTION_BYTES: usize = 64;

/// Answers a DescribeAcls request.
pub fn describe(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: DescribeAclsRequest,
) -> HandlerOutcome {
    let asked = match filter_of(metadata.policy(), body) {
        Ok(asked) => asked,
        Err(refusal) => {
            return HandlerOutcome::Respond(request.response_target().respond(&refusal));
        }
    };
    let acls = Arc::clone(&metadata.image.acls);
    let response_bytes = DESCRIPTION_BYTES * acls.candidate_count(&asked);
    request.respond_off_shard(response_bytes, move || list(&acls, &asked))
}

/// Like [`describe`], on the controller listener.
pub(crate) fn describe_on_controller(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    let response = match filter_of(call.policy, Message::read(request.version, request.body)?) {
        Ok(asked) => list(call.policy.acls, &asked),
        Err(refusal) => refusal,
    };
    Ok(ControllerOutcome::Now(request.response_target().respond(&response).bytes))
}

/// A request's filter, or the response that refuses it.
fn filter_of(
    policy: AccessPolicy<'_>,
    request: DescribeAclsRequest,
) -> Result<DeleteAclsFilter, DescribeAclsResponse> {
    let asked = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let text = "No Authorizer is configured on the broker";
    let disabled = || MetadataError::new(ErrorCode::SecurityDisabled, text);
    match policy.authorizer.ok_or_else(disabled).and(filter::check(&asked)) {
        Ok(()) => Ok(asked),
        Err(error) => Err(DescribeAclsResponse {
            error_code: error.code,
            error_message: Some(error.message),
            ..Default::default()
        }),
    }
}

fn list(acls: &Acls, asked: &DeleteAclsFilter) -> DescribeAclsResponse {
    // An ACL's texts are rarely in the CPU's cache, so each is visited only once.
    let mut resources = Vec::new();
    let mut positions = FxHashMap::default();
    for acl in acls.candidates(asked).into_iter().filter(|acl| filter::matches(asked, acl)) {
        let Acl { resource_type, pattern_type, operation, permission_type, .. } = *acl;
        let pattern = (resource_type, &acl.resource_name, pattern_type);
        let position = *positions.entry(pattern).or_insert(resources.len());
        if position == resources.len() {
            let resource_name = acl.resource_name.clone();
            let acls = Vec::with_capacity(1);
            resources.push(DescribeAclsResource {
                resource_type,
                resource_name,
                pattern_type,
                acls,
            });
        }
        let (principal, host) = (acl.principal.clone(), acl.host.clone());
        resources[position].acls.push(AclDescription {
            principal,
            host,
            operation,
            permission_type,
        });
    }
    DescribeAclsResponse { resources, ..Default::default() }
}

/// Forwards a CreateAcls or DeleteAcls request, if this broker has an authorizer.
pub fn change(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    match metadata.config.authorizer {
        Some(_) => forward::handle(request),
        None => forward::refusal(request, ErrorCode::SecurityDisabled, NO_AUTHORIZER)
            .map_or_else(HandlerOutcome::from, HandlerOutcome::Respond),
    }
}

/// The answer of a controller without an authorizer, if this is one.
fn disabled(call: &ControllerCall<'_>, request: &Request<'_>) -> Option<Handled> {
    call.policy.authorizer.is_none().then(|| {
        let response = forward::refusal(request, ErrorCode::SecurityDisabled, NO_AUTHORIZER);
        Ok(ControllerOutcome::Now(
            response.expect("the controller has checked the request's form").bytes,
        ))
    })
}

pub(crate) fn create(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let mut ids = call.new_uuid;
    disabled(call, request).unwrap_or_else(|| {
        call.administer(request, |it, now_ms, asked, out| {
            it.create_acls(now_ms, asked, &mut ids, out)
        })
    })
}

pub(crate) fn delete(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    disabled(call, request).unwrap_or_else(|| {
        call.administer(request, |it, now_ms, asked, out| it.delete_acls(now_ms, asked, out))
    })
}
