//! Reports what has become of the requests for internal topics: those of a streams group, and those
//! in which the coordinators keep their state.

use ringlog_api::forward;
use ringlog_api::forward::ForwardFailure;
use ringlog_coordinators::group::streams;
use ringlog_coordinators::group::streams::TopicCreation;
use ringlog_coordinators::{CoordinatorEvent, group};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_partition::slab::LogKey;

use super::Coordinators;
use crate::context::Context;

/// For this many milliseconds, `/health` shows a refusal, and the log does not repeat it. Clients
/// that wait for the topic ask again every few seconds.
const REFUSAL_MS: i64 = 30_000;

/// The controller has refused to create a coordinator's topic.
pub struct RefusedTopic {
    /// When that has last happened, and when it was last logged, on the steady clock.
    at_ms: i64,
    logged_ms: i64,
    /// The cause and the remedy.
    problem: String,
}

/// The topics that a group has asked the controller for.
pub struct RequestedTopics {
    /// The key of the log of the group's coordinator.
    log_key: LogKey,
    group_id: String,
    names: Vec<String>,
}

impl RequestedTopics {
    pub fn new(log_key: LogKey, creation: &TopicCreation) -> RequestedTopics {
        let names = creation.topics.iter().map(|topic| topic.name.clone()).collect();
        RequestedTopics { log_key, group_id: creation.group_id.clone(), names }
    }
}

impl Coordinators {
    /// Takes the `result` of a request for the topic of this `kind` of coordinator. A controller
    /// that does not answer is reported elsewhere.
    pub fn own_topic_created(
        &mut self,
        cx: &Context<'_>,
        kind: CoordinatorKind,
        result: &Result<Vec<u8>, ForwardFailure>,
    ) {
        let Ok(response) = result else { return };
        let names = vec![kind.topic().into()];
        let Some((topic, why)) = forward::not_created(names, Ok(response.clone())).pop() else {
            return;
        };
        let clients = match kind {
            CoordinatorKind::Groups => "consumer groups",
            CoordinatorKind::Transactions => "transactional producers",
            CoordinatorKind::Shares => "share groups",
        };
        let why = why.trim_end_matches('.');
        let mut problem = format!("The topic {topic} cannot be created, so {clients} wait: {why}.");
        let setting = kind.setting("replication.factor");
        let brokers = cx.metadata.image.brokers.len();
        if cx.metadata.config.defaults.number(&setting) > brokers as i64 {
            problem += &format!(" Start more brokers, or restart with --set {setting}={brokers}.");
        }
        let at_ms = cx.reactor.steady_ms();
        let logged_ms = self.refused_topics.get(&kind).map(|it| it.logged_ms);
        let logged_ms = logged_ms.filter(|ms| at_ms < ms + REFUSAL_MS).unwrap_or_else(|| {
            tracing::warn!("{problem}");
            at_ms
        });
        self.refused_topics.insert(kind, RefusedTopic { at_ms, logged_ms, problem });
    }

    /// Why the topics of coordinators that clients wait for do not exist.
    pub fn missing_topics(&self, cx: &Context<'_>) -> Vec<String> {
        let now_ms = cx.reactor.steady_ms();
        let problem = |kind: &CoordinatorKind| {
            let refusal = self.refused_topics.get(kind)?;
            let is_missing = cx.metadata.topics.named(kind.topic()).is_none();
            (is_missing && now_ms < refusal.at_ms + REFUSAL_MS).then(|| refusal.problem.clone())
        };
        CoordinatorKind::ALL.iter().filter_map(problem).collect()
    }

    /// Passes the controller's response on, if the group's coordinator is still here.
    pub fn topics_created(
        &mut self,
        cx: &mut Context<'_>,
        RequestedTopics { log_key, group_id, names }: RequestedTopics,
        result: Result<Vec<u8>, ForwardFailure>,
    ) {
        let failures = forward::not_created(names, result);
        if let Some((topic, reason)) = failures.first()
            && cx.log_limiter.allow()
        {
            tracing::warn!(
                group = group_id,
                topics = failures.len(),
                first = topic,
                reason,
                "internal topics of a streams group cannot be created, so it gets no tasks"
            );
        }
        let event = group::GroupEvent::Streams(streams::StreamsGroupEvent::TopicsCreated {
            group_id,
            failures,
        });
        self.decide(cx, log_key, |machine, context| {
            machine.step(CoordinatorEvent::Group(event), context)
        });
    }
}
