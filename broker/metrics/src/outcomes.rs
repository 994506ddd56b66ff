//! Decides from the outcomes of requests whether the broker fails its clients, whatever the cause.
//!
//! Invariant: nothing counts that a client can bring about on a healthy broker. So
//! REQUEST_TIMED_OUT does not count, because the client chooses the timeout, but a long wait does.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::ErrorCode;

use crate::resources::ExhaustedResource;
use ringlog_wire::api::{self, Api};

/// A request is late once it has waited this much longer than it asked for. Shards look once a
/// second, so they also see the requests of a client that gives up after 5 s.
pub const LATE: Duration = Duration::from_secs(4);
/// A symptom is reported once it has lasted this long. A failover takes less.
const LASTING: Duration = Duration::from_secs(15);
/// A symptom has ended after this long without a case. Consumers commit every 5 s by default.
const QUIET: Duration = Duration::from_secs(8);

/// How a request has gone wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureSymptom {
    /// It was answered with this error.
    Error(ErrorCode),
    /// It is [`LATE`].
    Late,
}

impl FailureSymptom {
    /// Whether this is also what a client gets that is refused for `resource`. Only the refusal can
    /// tell whose fault that is.
    pub fn may_come_from(self, resource: ExhaustedResource) -> bool {
        use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotEnoughReplicas};
        match self {
            // A producer gets the second code if its transaction cannot grow.
            FailureSymptom::Error(CoordinatorNotAvailable | NotEnoughReplicas) => {
                resource == ExhaustedResource::CoordinatorMemory
            }
            FailureSymptom::Error(CoordinatorLoadInProgress) => {
                resource == ExhaustedResource::CallMemory
            }
            FailureSymptom::Error(_) | FailureSymptom::Late => false,
        }
    }
}

/// An API on which running applications depend.
pub struct WatchedApi {
    /// The API.
    pub api: &'static Api,
    /// The kind of coordinator that answers it.
    pub coordinator: Option<CoordinatorKind>,
    /// Whether its requests never wait for other clients or for new records.
    pub is_prompt: bool,
}

const fn prompt(api: &'static Api, coordinator: Option<CoordinatorKind>) -> WatchedApi {
    WatchedApi { api, coordinator, is_prompt: true }
}

const fn waiting(api: &'static Api, coordinator: Option<CoordinatorKind>) -> WatchedApi {
    WatchedApi { api, coordinator, is_prompt: false }
}

const GROUPS: Option<CoordinatorKind> = Some(CoordinatorKind::Groups);
const TRANSACTIONS: Option<CoordinatorKind> = Some(CoordinatorKind::Transactions);

const WATCHED: &[WatchedApi] = &[
    prompt(&api::produce::API, None),
    waiting(&api::fetch::API, None),
    prompt(&api::list_offsets::API, None),
    prompt(&api::find_coordinator::API, None),
    waiting(&api::share_fetch::API, None),
    prompt(&api::share_acknowledge::API, None),
    prompt(&api::write_txn_markers::API, None),
    prompt(&api::offset_commit::API, GROUPS),
    prompt(&api::offset_fetch::API, GROUPS),
    waiting(&api::join_group::API, GROUPS),
    waiting(&api::sync_group::API, GROUPS),
    prompt(&api::heartbeat::API, GROUPS),
    prompt(&api::consumer_group_heartbeat::API, GROUPS),
    prompt(&api::share_group_heartbeat::API, GROUPS),
    prompt(&api::streams_group_heartbeat::API, GROUPS),
    prompt(&api::txn_offset_commit::API, TRANSACTIONS),
    prompt(&api::init_producer_id::API, TRANSACTIONS),
    prompt(&api::add_partitions_to_txn::API, TRANSACTIONS),
    prompt(&api::add_offsets_to_txn::API, TRANSACTIONS),
    prompt(&api::end_txn::API, TRANSACTIONS),
];

impl WatchedApi {
    /// The API with this key, if it is watched.
    pub fn find(key: i16) -> Option<&'static WatchedApi> {
        WATCHED.iter().find(|it| it.api.key == key)
    }

    /// Whether an error of this API is the broker's fault. `has_topic` says whether the topic of a
    /// kind of coordinator exists.
    pub fn is_brokers_fault(
        &self,
        code: ErrorCode,
        has_topic: impl Fn(CoordinatorKind) -> bool,
    ) -> bool {
        match code {
            ErrorCode::KafkaStorageError
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::CoordinatorLoadInProgress => true,
            // Without the topic, the client has skipped FindCoordinator, which creates it.
            ErrorCode::CoordinatorNotAvailable => self.coordinator.is_none_or(has_topic),
            // A producer has sent the damage itself.
            ErrorCode::CorruptMessage => *self.api != api::produce::API,
            _ => false,
        }
    }
}

/// One way in which the requests of one API go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailingRequests {
    /// The API's name.
    pub api: &'static str,
    /// What its clients get.
    pub symptom: FailureSymptom,
}

#[derive(Debug)]
struct FailureStreak {
    first: Instant,
    last: Instant,
}

/// The failures of all shards. They are judged together, because a client that reconnects after
/// each failure meets another shard each time.
#[derive(Debug, Default)]
pub struct RequestFailures {
    streaks: BTreeMap<FailingRequests, FailureStreak>,
    producers_excused_until: Option<Instant>,
}

impl RequestFailures {
    /// At least one request has gone wrong in this way in the last second.
    pub fn note(&mut self, now: Instant, failing: FailingRequests) {
        let streak = self.streaks.entry(failing).or_insert(FailureStreak { first: now, last: now });
        if now > streak.last + QUIET {
            streak.first = now;
        }
        streak.last = now;
    }

    /// Some producer is waiting through its own doing, so late writes mean nothing for a moment.
    pub fn excuse_producers(&mut self, now: Instant) {
        self.producers_excused_until = Some(now + LATE);
    }

    /// Whether [`RequestFailures::excuse_producers`] still holds.
    pub fn are_producers_excused(&self, now: Instant) -> bool {
        self.producers_excused_until.is_some_and(|until| now < until)
    }

    /// What has kept going wrong until now.
    pub fn lasting(&self, now: Instant) -> Vec<FailingRequests> {
        let lasts = |it: &FailureStreak| it.last >= it.first + LASTING && now <= it.last + QUIET;
        self.streaks
            .iter()
            .filter(|(_, streak)| lasts(streak))
            .map(|(failing, _)| *failing)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of one minute in which a symptom is reported that occurs at `cases`.
    #[allow(clippy::disallowed_methods, reason = "any time will do")]
    fn reported(cases: &[u64]) -> Vec<u64> {
        let start = Instant::now();
        let mut outcomes = RequestFailures::default();
        let seconds = (0..60).filter(|second| {
            let now = start + Duration::from_secs(*second);
            if cases.contains(second) {
                outcomes
                    .note(now, FailingRequests { api: "Produce", symptom: FailureSymptom::Late });
            }
            !outcomes.lasting(now).is_empty()
        });
        seconds.collect()
    }

    #[test]
    fn only_a_lasting_symptom_is_reported_and_it_ends_soon() {
        assert_eq!(reported(&[0, 5, 10, 15, 20, 40]), Vec::from_iter(15..=28));
        assert!(reported(&Vec::from_iter(0..15)).is_empty(), "a failover");
        assert!(reported(&[0, 10, 20, 30, 40]).is_empty(), "single cases");
    }

    #[test]
    fn a_clients_own_mistake_does_not_count() {
        let counts = |api: Api, code| {
            let has_topic = |kind| kind == CoordinatorKind::Groups;
            WatchedApi::find(api.key).is_some_and(|it| it.is_brokers_fault(code, has_topic))
        };
        for code in [
            ErrorCode::RequestTimedOut,
            ErrorCode::CorruptMessage,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::NotLeaderOrFollower,
        ] {
            assert!(!counts(api::produce::API, code), "{code}");
        }
        assert!(!counts(api::end_txn::API, ErrorCode::CoordinatorNotAvailable));
        assert!(counts(api::join_group::API, ErrorCode::CoordinatorNotAvailable));
        assert!(counts(api::fetch::API, ErrorCode::CorruptMessage));
    }
}
