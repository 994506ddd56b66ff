//! DescribeQuorum · key 55 · v0–2.  v1: timestamps.  v2: error messages, directories, endpoints.
//!
//! The controller answers ([`ringlog_machines::metadata`]): it alone knows the end of the metadata
//! log.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_wire::api::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};

use super::outcome::error_of;
use super::{Outcome, Request};

/// Passes a DescribeQuorum request to the controller.
pub fn handle(request: &Request<'_>) -> Outcome {
    let view = match DescribeQuorumRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let partitions = view.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>();
    let Some(bytes) = request.bytes_with(view.topics.len() + partitions) else {
        return Outcome::too_many_elements(request.api);
    };
    let subrequest = ControllerRequest::DescribeQuorum(view);
    request.call_controller(subrequest, bytes, |_, answer| match answer {
        Ok(Reply::DescribeQuorum(response)) => response,
        other => DescribeQuorumResponse { error_code: error_of(other), ..Default::default() },
    })
}
