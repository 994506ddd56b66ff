//! CreateTopics · key 19 · v2–7.  v4: -1 for the broker's defaults (KIP-464).  v5: the answer
//! describes the topic. v6: quota errors (never given).  v7: topic ids.
//!
//! The controller decides ([`ringlog_machines::metadata`]); this file carries the request there and
//! the answer back.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{CreateTopicsRequest, CreateTopicsResponse};

use super::outcome::error_of;
use super::{Outcome, Request, World};

/// Passes a CreateTopics request to the controller.
pub fn handle(_: &World, request: &Request<'_>) -> Outcome {
    let view = match CreateTopicsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let Some(bytes) = request.bytes_with(elements(&view)) else {
        return Outcome::too_many_elements(request.api);
    };
    let names = view.topics.iter().map(|topic| topic.name.clone()).collect();
    let subrequest = ControllerRequest::CreateTopics(view);
    request.call_controller(subrequest, bytes, |_, answer| match answer {
        Ok(Reply::CreateTopics(response)) => response,
        other => refused(names, error_of(other)),
    })
}

fn elements(view: &CreateTopicsRequest) -> usize {
    let assignments = view.topics.iter().flat_map(|topic| &topic.assignments);
    let assigned = assignments.map(|one| 1 + one.broker_ids.len()).sum::<usize>();
    view.topics.iter().map(|topic| 1 + topic.configs.len()).sum::<usize>() + assigned
}

fn refused(names: Vec<String>, code: ErrorCode) -> CreateTopicsResponse {
    use ringlog_wire::api::create_topics::CreatableTopicResult;
    let topic = |name| CreatableTopicResult { name, error_code: code, ..Default::default() };
    CreateTopicsResponse { throttle_time_ms: 0, topics: names.into_iter().map(topic).collect() }
}
