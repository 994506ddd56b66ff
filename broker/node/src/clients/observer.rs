//! Observes what a shard's clients get: the latency of each response, and once a second the errors
//! and late requests that [`ringlog_metrics::outcomes`] judges.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metrics::outcomes::{FailingRequests, FailureSymptom, LATE, WatchedApi};
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::session::InFlightRequest;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{fetch, produce};

use crate::context::Context;

/// The observations of one shard that are not reported yet.
#[derive(Default)]
pub struct RequestObserver {
    /// The requests whose responses leave at the end of this turn.
    pub leaving: Vec<InFlightRequest>,
    /// The counters of errors at the last tick.
    errors: HashMap<(i16, ErrorCode), u64>,
    /// How often the kernel had failed to accept a connection at the last tick.
    failed_accepts: u64,
}

impl RequestObserver {
    /// Records the latencies of this turn's responses. The turn may have blocked, as in a write to
    /// the journal, so this reads the clock again.
    pub fn end_turn(&mut self, cx: &mut Context<'_>) {
        if self.leaving.is_empty() {
            return;
        }
        let now = cx.reactor.read_clock();
        for started in self.leaving.drain(..) {
            cx.counters.answered(started.key, started.latency(now));
        }
    }

    /// Reports what has gone wrong since the last tick. `fetch_deadline` is the earliest deadline
    /// of a waiting fetch.
    pub fn tick(
        &mut self,
        cx: &mut Context<'_>,
        unanswered: impl Iterator<Item = InFlightRequest>,
        fetch_deadline: Option<Instant>,
    ) {
        let now = cx.reactor.now();
        let late = unanswered.filter(|it| now >= it.at + LATE);
        let late = late.filter_map(|it| WatchedApi::find(it.key)).filter(|it| it.is_prompt);
        let mut late = BTreeSet::from_iter(late.map(|it| it.api.name));
        if fetch_deadline.is_some_and(|at| now >= at + LATE) {
            late.insert(fetch::API.name);
        }
        // A producer whose batches are costly to check, or begin many segments, causes its own
        // wait. So do producers that are faster than a volume.
        let is_saturated = cx.shared.dirs.open.iter().any(|dir| dir.condition.load.is_saturated());
        if is_saturated || cx.shared.outcomes().are_producers_excused(now) {
            late.remove(produce::API.name);
        }
        let late =
            late.into_iter().map(|api| FailingRequests { api, symptom: FailureSymptom::Late });
        for failing in late.chain(self.new_errors(cx)) {
            cx.shared.outcomes().note(now, failing);
        }
        let failed_accepts = cx.reactor.stats().connections_refused;
        for _ in std::mem::replace(&mut self.failed_accepts, failed_accepts)..failed_accepts {
            cx.refused(
                ExhaustedResource::Descriptors,
                ResponsibleParty::Broker,
                &"new connections",
            );
        }
    }

    /// The errors since the last call that are the broker's fault, in any order.
    fn new_errors(&mut self, cx: &Context<'_>) -> Vec<FailingRequests> {
        let before = std::mem::replace(&mut self.errors, cx.counters.errors.clone());
        let has_topic = |kind: CoordinatorKind| cx.metadata.topics.named(kind.topic()).is_some();
        let risen = self.errors.iter().filter(|(error, count)| before.get(error) != Some(count));
        let failing = risen.filter_map(|(&(key, code), _)| {
            let watched =
                WatchedApi::find(key).filter(|it| it.is_brokers_fault(code, has_topic))?;
            Some(FailingRequests { api: watched.api.name, symptom: FailureSymptom::Error(code) })
        });
        failing.collect()
    }
}
