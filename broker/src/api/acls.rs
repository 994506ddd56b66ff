//! DescribeAcls · key 29, CreateAcls · key 30, DeleteAcls · key 31 · v1–3 (KIP-140)
//!
//! There is no authorizer, so everything is SECURITY_DISABLED, as in Kafka without one. Tools such
//! as MirrorMaker 2 take that code as the sign to leave ACLs alone.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use ringlog_wire::api::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

use super::{Outcome, Request};

const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// Answers a DescribeAcls request.
pub fn describe(request: &Request<'_>) -> Outcome {
    request.answer(|_: DescribeAclsRequest| DescribeAclsResponse {
        error_code: ErrorCode::SecurityDisabled,
        error_message: Some("No Authorizer is configured on the broker".into()),
        ..Default::default()
    })
}

/// Answers a CreateAcls request.
pub fn create(request: &Request<'_>) -> Outcome {
    let count = |body: &CreateAclsRequest| body.creations.len();
    request.answer_bounded(count, |body| {
        let refused = AclCreationResult {
            error_code: ErrorCode::SecurityDisabled,
            error_message: Some(NO_AUTHORIZER.into()),
        };
        CreateAclsResponse { throttle_time_ms: 0, results: vec![refused; count(&body)] }
    })
}

/// Answers a DeleteAcls request.
pub fn delete(request: &Request<'_>) -> Outcome {
    let count = |body: &DeleteAclsRequest| body.filters.len();
    request.answer_bounded(count, |body| {
        let refused = DeleteAclsFilterResult {
            error_code: ErrorCode::SecurityDisabled,
            error_message: Some(NO_AUTHORIZER.into()),
            matching_acls: Vec::new(),
        };
        DeleteAclsResponse { throttle_time_ms: 0, filter_results: vec![refused; count(&body)] }
    })
}
