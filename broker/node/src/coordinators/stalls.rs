//! What a coordinator does while its log cannot be replicated.
//!
//! A coordinator applies a decision in memory at once, so its state is uncommitted for as long as
//! the replicas lack the records. When that lasts, the log is *stalled*: the coordinator is dropped
//! and loaded again. A load reads only up to the high watermark, so it rebuilds exactly the
//! committed state, and then waits for the replicas. Meanwhile that state answers queries, no
//! session expires, and all other requests get a retriable error.
//!
//! Invariant: a query about one group or transaction sees every change that a client was told of.
//! A new leader cannot be sure of that until its high watermark has passed the records that it had
//! at its election. Until then it only contributes to lists, which would otherwise hide the groups
//! and transactions of all other partitions too. As in Kafka, a leader that has not learned of its
//! successor still answers queries from its own committed state. The stable offsets of a group
//! with transactions are the exception: they need a
//! [replicated write](group::GroupEvent::ConfirmLeadership), so a stalled log has none.

use ringlog_coordinators::{
    CoordinatorEvent, CoordinatorQueryKind, CoordinatorResponse, RequestTicket, group,
};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_partition::slab::{CallerKey, LogKey};
use ringlog_shard::panics::contain;
use ringlog_wire::error::ErrorCode;

use super::{Coordinators, clock};
use crate::context::{Context, LogStore};

/// How long a transaction coordinator waits for replicas, in milliseconds. It is longer than the
/// controller needs to fence a dead follower, because a reload forgets which epoch a producer had
/// last, and so fences a producer that repeats its InitProducerId.
const TRANSACTIONS_WAIT_MS: i64 = 15_000;

/// Records that are durable on this broker and wait for the other replicas.
#[derive(Clone, Copy)]
pub(super) struct UnreplicatedRecords {
    /// The offset after the last of these records.
    end: i64,
    /// When the log counts as stalled, in milliseconds of the steady clock.
    deadline_ms: i64,
}

impl Coordinators {
    /// Whether a coordinator's log has records that are not going to be committed soon.
    fn is_stalled(&self, cx: &Context<'_>, log_key: LogKey) -> bool {
        let Some((coordinator, replica)) = self.by_log.get(&log_key).zip(cx.logs.get(log_key))
        else {
            return false;
        };
        let committed = replica.partition().high_watermark();
        let is_late = |it: UnreplicatedRecords| {
            committed < it.end && it.deadline_ms <= cx.reactor.steady_ms()
        };
        committed < replica.partition().log.end_offset()
            && (replica.partition().is_under_min_isr()
                || coordinator.unreplicated.is_some_and(is_late))
    }

    /// Starts a timeout for the records that wait for replicas, unless one runs for older records.
    /// Without a controller, dead followers stay in the ISR, so only this timeout ends the wait.
    pub(super) fn watch_replication(&mut self, cx: &Context<'_>, log_key: LogKey) {
        let Some((coordinator, replica)) = self.by_log.get_mut(&log_key).zip(cx.logs.get(log_key))
        else {
            return;
        };
        let committed = replica.partition().high_watermark();
        let end = replica.partition().log.durable_offset();
        coordinator.unreplicated.take_if(|it| it.end <= committed);
        if committed < end && coordinator.unreplicated.is_none() {
            let defaults = &cx.shared.config.defaults;
            let wait_ms = match coordinator.machine.kind() {
                CoordinatorKind::Groups => defaults.number("offsets.commit.timeout.ms"),
                CoordinatorKind::Transactions => TRANSACTIONS_WAIT_MS,
                CoordinatorKind::Shares => defaults.number("share.coordinator.write.timeout.ms"),
            };
            let deadline_ms = cx.reactor.steady_ms() + wait_ms;
            coordinator.unreplicated = Some(UnreplicatedRecords { end, deadline_ms });
        }
    }

    /// If the log is stalled, reloads the committed state and answers all waiting requests.
    pub(super) fn reload_if_stalled(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(coordinator) = self.by_log.get(&log_key).filter(|it| it.is_serving()) else {
            return;
        };
        if cx.metadata.stopping || !self.is_stalled(cx, log_key) {
            return;
        }
        let unreplicated = coordinator.unreplicated;
        let waiting = self.waiting_for(log_key);
        self.remove(log_key);
        self.load(cx, log_key);
        if let Some(coordinator) = self.by_log.get_mut(&log_key) {
            coordinator.unreplicated = unreplicated;
        }
        for ticket in waiting {
            // A coordinator that has failed meanwhile has answered all of its requests.
            let Some(pending) = self.callers.get_mut(CallerKey::from_u64(ticket.0)) else {
                continue;
            };
            match pending.query.take() {
                Some(query) => self.respond_while_loading(cx, log_key, ticket, *query),
                None => self.respond_to_caller(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable)),
            }
        }
    }

    /// Keeps a copy of a query whose answer has to wait for replicas, so that the committed state
    /// can answer it if the log stalls.
    pub(super) fn keep_query(
        &mut self,
        logs: &LogStore,
        ticket: RequestTicket,
        event: &CoordinatorEvent,
    ) {
        if event.query().is_some()
            && let Some(pending) = self.callers.get_mut(CallerKey::from_u64(ticket.0))
            && let Some(replica) = logs.get(pending.log_key)
            && replica.partition().high_watermark() < replica.partition().log.end_offset()
            && !replica.partition().followers().is_empty()
        {
            pending.query = Some(Box::new(event.clone()));
        }
    }

    /// Answers a request to a coordinator that has not read its whole log.
    pub(super) fn respond_while_loading(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        ticket: RequestTicket,
        event: CoordinatorEvent,
    ) {
        match contain(|| self.ask_committed_state(cx, log_key, event)) {
            Ok(response) => self.respond_to_caller(cx, ticket, response),
            Err(why) => self.panicked(cx, log_key, Some(ticket), &why),
        }
    }

    fn ask_committed_state(
        &mut self,
        cx: &Context<'_>,
        log_key: LogKey,
        event: CoordinatorEvent,
    ) -> Result<CoordinatorResponse, ErrorCode> {
        let is_stalled = self.is_stalled(cx, log_key);
        let topics = self.topics(cx);
        let partition = &cx.logs.get(log_key).ok_or(ErrorCode::NotCoordinator)?.partition();
        let coordinator = self.by_log.get_mut(&log_key).ok_or(ErrorCode::NotCoordinator)?;
        if let Some(reader) = &mut coordinator.reader {
            reader.is_awaited |= !event.visits_everything();
        }
        let read =
            coordinator.reader.as_ref().map(|it| it.next.max(partition.log.log_start_offset()));
        if !is_stalled || read < Some(partition.high_watermark()) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        // With enough in-sync replicas, the stall is a timeout, so this broker may be cut off.
        let may_be_replaced = !partition.is_under_min_isr();
        match (event.query(), &event) {
            (Some(CoordinatorQueryKind::Lookup), _) if partition.is_high_watermark_stale() => {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            _ if coordinator.machine.needs_confirmed_leadership(&event) => {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            (Some(_), _) => Ok(coordinator.machine.query(event, clock(cx), topics)),
            // The Heartbeat handler turns this code into success, so members keep consuming.
            (None, CoordinatorEvent::Group(group::GroupEvent::ClassicHeartbeat(..)))
                if !may_be_replaced =>
            {
                Err(ErrorCode::CoordinatorLoadInProgress)
            }
            (None, _) => Err(ErrorCode::CoordinatorNotAvailable),
        }
    }
}

/// After this many milliseconds, the log names a marker that keeps failing. An election takes less.
const MARKER_REPORTED_MS: i64 = 10_000;

/// Follows one of the markers that fail, so that a lasting failure gets a line every 10 seconds.
#[derive(Default)]
pub(super) struct FailingMarker {
    /// The producer's id, the partition's index and its topic.
    marker: Option<(i64, i32, String)>,
    since_ms: i64,
}

impl FailingMarker {
    /// Takes the result of an attempt to write a marker. Returns whether to report it.
    pub fn lasts(
        &mut self,
        now_ms: i64,
        producer_id: i64,
        partition: i32,
        topic: &str,
        code: ErrorCode,
    ) -> bool {
        let age_ms = now_ms - self.since_ms;
        // The followed marker may have been given up.
        if age_ms >= 2 * MARKER_REPORTED_MS {
            self.marker = None;
        }
        let is_followed = matches!(&self.marker,
            Some((id, index, name)) if (*id, *index, &**name) == (producer_id, partition, topic));
        let is_due = is_followed && !code.is_none() && age_ms >= MARKER_REPORTED_MS;
        if is_due || is_followed && code.is_none() {
            self.marker = None;
        } else if self.marker.is_none() && !code.is_none() {
            self.marker = Some((producer_id, partition, topic.into()));
            self.since_ms = now_ms;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marker_that_keeps_failing_is_reported() {
        let mut failing = FailingMarker::default();
        let mut lasts = |seconds: i64, id, code| failing.lasts(1000 * seconds, id, 0, "t", code);
        let error = ErrorCode::NotEnoughReplicas;
        assert!(!lasts(0, 1, error) && !lasts(1, 1, ErrorCode::None) && !lasts(11, 1, error));
        assert!(!lasts(20, 1, error) && !lasts(21, 2, error) && lasts(21, 1, error));
        assert!(!lasts(22, 1, error) && !lasts(50, 2, error) && lasts(60, 2, error));
    }
}
