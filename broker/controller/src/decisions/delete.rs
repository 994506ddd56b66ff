//! DeleteTopics: by name (v1-5) or by name or id (v6), with Kafka's codes and messages.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::MetadataError;
use ringlog_wire::api::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::records::{MetadataRecord, RemoveTopicRecord};
use ringlog_wire::{ErrorCode, Uuid};

use super::machine::{Batches, Controller};

/// How a request identifies a topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TopicNameOrId {
    Name(String),
    Id(Uuid),
}

impl Controller {
    /// Deletes topics.
    pub fn delete_topics(
        &mut self,
        now_ms: i64,
        request: &DeleteTopicsRequest,
        out: &mut Batches,
    ) -> DeleteTopicsResponse {
        let mut records = Vec::new();
        let mut responses = Vec::new();
        let targets: Vec<_> = targets(request).collect();
        let twice = self.meant_twice(&targets);
        for (state, target) in targets {
            // A topic that is listed both by id and by name is refused once, under its name.
            if matches!(target, Ok(TopicNameOrId::Id(id)) if twice.contains(&id)) {
                continue;
            }
            let found = target.and_then(|target| self.find_deletable(&target, &twice));
            responses.push(match found {
                Err(refusal) => {
                    let known = state.name.as_deref().and_then(|name| self.id_of(name));
                    let topic_id = known.filter(|id| twice.contains(id)).unwrap_or(state.topic_id);
                    refused(&DeleteTopicState { topic_id, ..state }, &refusal)
                }
                Ok((name, topic_id)) => {
                    records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id }));
                    DeletableTopicResult {
                        name: Some(name),
                        topic_id,
                        error_code: ErrorCode::None,
                        error_message: None,
                    }
                }
            });
        }
        if !records.is_empty() && self.append_atomic(now_ms, records, out).is_err() {
            let text = "Unable to perform excessively large batch operation.";
            let refusal = MetadataError::new(ErrorCode::PolicyViolation, text);
            responses = request_states(request).map(|state| refused(&state, &refusal)).collect();
        }
        DeleteTopicsResponse { responses, throttle_time_ms: 0 }
    }

    fn id_of(&self, name: &str) -> Option<Uuid> {
        Some(self.image().topic_named(name)?.id)
    }

    /// Topics that the request lists both by id and by name.
    fn meant_twice(
        &self,
        targets: &[(DeleteTopicState, Result<TopicNameOrId, MetadataError>)],
    ) -> BTreeSet<Uuid> {
        let meant = || targets.iter().filter_map(|(_, target)| target.as_ref().ok());
        let by_id: BTreeSet<Uuid> = meant()
            .filter_map(|target| match target {
                TopicNameOrId::Id(id) => Some(*id),
                TopicNameOrId::Name(_) => None,
            })
            .collect();
        let by_name = meant().filter_map(|target| match target {
            TopicNameOrId::Name(name) => self.id_of(name),
            TopicNameOrId::Id(_) => None,
        });
        by_name.filter(|id| by_id.contains(id)).collect()
    }

    fn find_deletable(
        &self,
        target: &TopicNameOrId,
        twice: &BTreeSet<Uuid>,
    ) -> Result<(String, Uuid), MetadataError> {
        let image = self.image();
        let refuse = |code: ErrorCode, text: &str| Err(MetadataError::new(code, text));
        if !self.settings.delete_topic_enable {
            return refuse(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.");
        }
        let (topic, code, text) = match target {
            TopicNameOrId::Name(name) => (
                image.topic_named(name),
                ErrorCode::UnknownTopicOrPartition,
                "This server does not host this topic-partition.",
            ),
            TopicNameOrId::Id(id) => (
                image.topic(*id),
                ErrorCode::UnknownTopicId,
                "This server does not host this topic ID.",
            ),
        };
        let Some(topic) = topic else { return refuse(code, text) };
        if twice.contains(&topic.id) {
            return refuse(
                ErrorCode::InvalidRequest,
                "The provided topic name maps to an ID that was already supplied.",
            );
        }
        self.mutations.admit(topic.partitions.len())?;
        Ok((topic.name.to_string(), topic.id))
    }
}

fn request_states(request: &DeleteTopicsRequest) -> impl Iterator<Item = DeleteTopicState> {
    let named = |name: &String| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO };
    request.topic_names.iter().map(named).chain(request.topics.iter().cloned())
}

/// Yields each distinct name and id once. An entry is refused if it is a duplicate, has both a name
/// and an id, or has neither.
fn targets(
    request: &DeleteTopicsRequest,
) -> impl Iterator<Item = (DeleteTopicState, Result<TopicNameOrId, MetadataError>)> {
    let refuse = |text: &str| Err(MetadataError::new(ErrorCode::InvalidRequest, text));
    let target = move |state: &DeleteTopicState| match (&state.name, state.topic_id) {
        (None, Uuid::ZERO) => refuse("Neither topic name nor id were specified."),
        (None, id) => Ok(TopicNameOrId::Id(id)),
        (Some(name), Uuid::ZERO) => Ok(TopicNameOrId::Name(name.clone())),
        (Some(_), _) => refuse("You may not specify both topic name and topic id."),
    };
    let states: Vec<_> = request_states(request).map(|state| (target(&state), state)).collect();
    let mut times = BTreeMap::<TopicNameOrId, usize>::new();
    for target in states.iter().filter_map(|(target, _)| target.as_ref().ok()) {
        *times.entry(target.clone()).or_default() += 1;
    }
    states.into_iter().filter_map(move |(target, state)| match target {
        Err(refusal) => Some((state, Err(refusal))),
        Ok(target) => match (times.remove(&target)?, &target) {
            (1, _) => Some((state, Ok(target))),
            (_, TopicNameOrId::Name(_)) => Some((state, refuse("Duplicate topic name."))),
            (_, TopicNameOrId::Id(_)) => Some((state, refuse("Duplicate topic id."))),
        },
    })
}

fn refused(state: &DeleteTopicState, refusal: &MetadataError) -> DeletableTopicResult {
    DeletableTopicResult {
        name: state.name.clone(),
        topic_id: state.topic_id,
        error_code: refusal.code,
        error_message: Some(refusal.message.clone()),
    }
}
