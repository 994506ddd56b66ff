//! CreatePartitions · key 37 · v0–3.  v3: quota errors (never given).
//!
//! The controller decides ([`ringlog_machines::metadata`]). The response is sent once every shard
//! has opened its new partitions.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use super::outcome::error_of;
use super::{Outcome, Request, World};

/// Passes a CreatePartitions request to the controller.
pub fn handle(_: &World, request: &Request<'_>) -> Outcome {
    let view = match CreatePartitionsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let Some(bytes) = request.bytes_with(elements(&view)) else {
        return Outcome::too_many_elements(request.api);
    };
    let names = view.topics.iter().map(|topic| topic.name.clone()).collect();
    let subrequest = ControllerRequest::CreatePartitions(view);
    request.call_controller(subrequest, bytes, |_, answer| match answer {
        Ok(Reply::CreatePartitions(response)) => response,
        other => refused(names, error_of(other)),
    })
}

fn elements(view: &CreatePartitionsRequest) -> usize {
    let assignments = view.topics.iter().flat_map(|topic| topic.assignments.iter().flatten());
    view.topics.len() + assignments.map(|one| 1 + one.broker_ids.len()).sum::<usize>()
}

fn refused(names: Vec<String>, code: ErrorCode) -> CreatePartitionsResponse {
    let topic = |name| CreatePartitionsTopicResult { name, error_code: code, error_message: None };
    CreatePartitionsResponse {
        throttle_time_ms: 0,
        results: names.into_iter().map(topic).collect(),
    }
}
