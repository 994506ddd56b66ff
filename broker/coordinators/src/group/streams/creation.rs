//! Has a group's missing internal topics created, under the principal of a member.
//!
//! The members' heartbeats drive the creation, but do not wait for it. However many members a group
//! has, it has one request in flight, and pauses between two requests.

use ringlog_metadata::access::{AclOperation, AclSubject, Resource};
use ringlog_wire::api::create_topics::CreatableTopic;

use super::{StreamsEffects, StreamsHeartbeat};

/// Milliseconds after which a request without a result counts as lost. The runtime gives up sooner.
const IN_FLIGHT_MS_MAX: i64 = 30_000;
/// Milliseconds between a successful request and the next, in which the new topics become known.
const SUCCESS_PAUSE_MS: i64 = 500;
/// The most topics, settings and partitions together in one request. A controller refuses a whole
/// request that would write more than 10,000 records.
const RECORDS_MAX: usize = 5_000;
/// How many failures a status names, as in Kafka.
const FAILURES_NAMED: usize = 3;
/// How many topics a status names that the member may not create.
const FORBIDDEN_NAMED: usize = 10;
/// The most characters of a failure's reason, which may quote a long setting.
const REASON_CHARACTERS_MAX: usize = 300;

/// A request for the controller. The runtime answers with
/// [`super::StreamsGroupEvent::TopicsCreated`].
#[derive(Clone, Debug, PartialEq)]
pub struct TopicCreation {
    /// The group that needs the topics.
    pub group_id: String,
    /// The client whose rights and quota the controller applies.
    pub subject: AclSubject,
    /// That client's `client.id`.
    pub client_id: String,
    /// The topics.
    pub topics: Vec<CreatableTopic>,
}

/// The progress of creating a group's internal topics.
#[derive(Debug, Default)]
pub(super) struct InternalTopicCreation {
    /// The time before which no further request is made, in milliseconds.
    paused_until_ms: Option<i64>,
    /// The end of the status that says why the last request failed, or empty.
    failure: String,
}

impl InternalTopicCreation {
    /// Asks for the `missing` topics, if it is time and the member may create them all. Returns the
    /// end of the status, which says what stands in the way, or is empty.
    pub fn proceed(
        &mut self,
        now_ms: i64,
        StreamsHeartbeat { client, subject, request }: &StreamsHeartbeat,
        missing: &[CreatableTopic],
        effects: &mut StreamsEffects,
    ) -> String {
        if missing.is_empty() {
            return String::new();
        }
        let may_create =
            |what| client.rights.as_ref().is_none_or(|it| it.allows(AclOperation::Create, what));
        if !may_create(Resource::CLUSTER) {
            let names = missing.iter().map(|topic| topic.name.as_str());
            let forbidden: Vec<_> = names.filter(|it| !may_create(Resource::topic(it))).collect();
            if !forbidden.is_empty() {
                let names = first_of(forbidden.into_iter().map(str::to_owned), FORBIDDEN_NAMED);
                return format!("; Unauthorized to CREATE on topics {names}.");
            }
        }
        if self.paused_until_ms.is_none_or(|until_ms| until_ms <= now_ms) {
            self.paused_until_ms = Some(now_ms + IN_FLIGHT_MS_MAX);
            effects.creation = Some(TopicCreation {
                group_id: request.group_id.clone(),
                subject: subject.clone(),
                client_id: client.id.clone(),
                topics: first_request(missing),
            });
        }
        self.failure.clone()
    }

    /// Takes the result of a request: the name and the reason of each topic that was not created.
    /// After a failure, the next request waits for 2 heartbeat intervals, as in Kafka.
    pub fn ended(&mut self, now_ms: i64, interval_ms: i32, failures: &[(String, String)]) {
        let Some(until_ms) = &mut self.paused_until_ms else { return };
        let pause_ms =
            if failures.is_empty() { SUCCESS_PAUSE_MS } else { 2 * i64::from(interval_ms) };
        *until_ms = now_ms + pause_ms;
        let each =
            failures.iter().map(|(name, why)| format!("{name} ({why:.REASON_CHARACTERS_MAX$})"));
        self.failure = match failures {
            [] => String::new(),
            _ => format!("; Creation failed: {}.", first_of(each, FAILURES_NAMED)),
        };
    }
}

/// The first topics that fit into one request, and at least one.
fn first_request(missing: &[CreatableTopic]) -> Vec<CreatableTopic> {
    let mut records = 0;
    let fitting = missing.iter().take_while(|topic| {
        records += 1 + topic.configs.len() + topic.num_partitions.unsigned_abs() as usize;
        records <= RECORDS_MAX
    });
    missing.iter().take(fitting.count().max(1)).cloned().collect()
}

/// Lists the first `max` items, and counts the others.
fn first_of(items: impl ExactSizeIterator<Item = String>, max: usize) -> String {
    let more = items.len().saturating_sub(max);
    let list = items.take(max).collect::<Vec<_>>().join(", ");
    if more == 0 { list } else { format!("{list} and {more} more") }
}
