//! DeleteTopics · key 20 · v1–6.  v5: error messages.  v6: topics by id.
//!
//! The controller decides ([`ringlog_machines::metadata`]). The response is sent once every shard
//! has removed the topics' logs.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_wire::api::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::outcome::error_of;
use super::{Outcome, Request};

/// Passes a DeleteTopics request to the controller.
pub fn handle(request: &Request<'_>) -> Outcome {
    let view = match DeleteTopicsRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let Some(bytes) = request.bytes_with(view.topics.len() + view.topic_names.len()) else {
        return Outcome::too_many_elements(request.api);
    };
    let by_name = view.topic_names.iter().map(|name| (Some(name.clone()), Uuid::ZERO));
    let by_state = view.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
    let targets = by_name.chain(by_state).collect();
    let subrequest = ControllerRequest::DeleteTopics(view);
    request.call_controller(subrequest, bytes, |_, answer| match answer {
        Ok(Reply::DeleteTopics(response)) => response,
        other => refused(targets, error_of(other)),
    })
}

fn refused(targets: Vec<(Option<String>, Uuid)>, code: ErrorCode) -> DeleteTopicsResponse {
    let one = |(name, topic_id)| DeletableTopicResult {
        name,
        topic_id,
        error_code: code,
        ..Default::default()
    };
    let responses = targets.into_iter().map(one).collect();
    DeleteTopicsResponse { throttle_time_ms: 0, responses }
}
