//! The transactional ids of one partition, and their deadlines.
//!
//! Invariants: an id is in `deadlines` exactly when its entry has a deadline, and both hold the
//! same time. An id has an entry while it is ONGOING or PREPARE_*, and is in `idle` otherwise. An
//! entry has markers exactly while it is PREPARE_*.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_metadata::MetadataImage;
use ringlog_metadata::features::TRANSACTION_VERSION;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::records::TransactionRecord;

use super::ProducerIds;
use super::command::{TxnOutput, TxnResponse};
use super::config::{
    ENTRY_BYTES, PARTITION_BYTES, PRODUCER_ID_RETRY_MS, TIMER_BYTES_MAX, TIMER_IDS_MAX,
    TOPIC_BYTES, TxnConfig,
};
use super::event::{
    AddOffsets, AddPartitions, DescribeTransaction, EndTxn, InitProducerId, ListTransactions,
    TxnEvent,
};
use super::idle::{IdleTransactionalIds, idle_bytes};
use super::inquiry::RecentTxnDecisions;
use super::markers::PendingMarkers;
use super::record::{ReplayError, record_of, tombstone, transaction_of};
use super::state::{Transaction, TxnEnding};
use crate::RequestTicket;
use crate::memory::{CoordinatorMemory, MemoryMeter};

/// The coordinator of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionCoordinator {
    pub(super) config: TxnConfig,
    /// The partition's leader epoch, which fences the markers of earlier coordinators.
    pub(super) coordinator_epoch: i32,
    pub(super) entries: BTreeMap<Arc<str>, ActiveTransaction>,
    deadlines: BTreeSet<(i64, Arc<str>)>,
    idle: IdleTransactionalIds,
    pub(super) decisions: RecentTxnDecisions,
    /// The sweep of idle ids does not go on before this time.
    sweep_from_ms: i64,
    pub(super) meter: MemoryMeter,
    /// Whether idle ids stay beyond [`TxnConfig::transactional_id_expiration_ms`].
    is_expiration_suspended: bool,
}

/// A transactional id with a transaction in progress.
#[derive(Debug)]
pub(super) struct ActiveTransaction {
    pub(super) transaction: Transaction,
    /// In PREPARE_*, the outstanding markers and the requests waiting for them.
    pub(super) markers: Option<PendingMarkers>,
    deadline_ms: Option<i64>,
    bytes: usize,
}

impl TransactionCoordinator {
    /// Creates an empty coordinator, ready to replay its log.
    pub fn new(config: TxnConfig, memory: &CoordinatorMemory) -> TransactionCoordinator {
        TransactionCoordinator {
            config,
            coordinator_epoch: 0,
            entries: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            idle: IdleTransactionalIds::default(),
            decisions: RecentTxnDecisions::default(),
            sweep_from_ms: i64::MIN,
            meter: MemoryMeter::new(CoordinatorKind::Transactions, memory),
            is_expiration_suspended: false,
        }
    }

    /// Replays the log's next record. Compaction may have removed earlier records with the same
    /// key.
    ///
    /// # Errors
    ///
    /// The record is invalid. Nothing was changed; the partition should not be served.
    pub fn replay(&mut self, record: TransactionRecord) -> Result<(), ReplayError> {
        // Ignore record types of later versions.
        let TransactionRecord::TransactionLog { key, value } = record else { return Ok(()) };
        let id = key.transactional_id;
        match value {
            Some(value) => {
                let transaction = transaction_of(&id, &value)?;
                self.decisions.completed(&transaction, &value.fingerprints);
                self.put(&Arc::from(&*id), transaction, None);
            }
            None => self.forget(&id),
        }
        Ok(())
    }

    /// Ends the replay: sets the deadlines, and sends the markers of decided transactions again.
    /// `coordinator_epoch` is the leader epoch of the partition.
    pub fn loaded(&mut self, now_ms: i64, coordinator_epoch: i32) -> TxnOutput {
        self.coordinator_epoch = coordinator_epoch;
        self.meter.loaded();
        let mut out = TxnOutput::default();
        let ids: Vec<Arc<str>> = self.entries.keys().cloned().collect();
        for id in ids {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if entry.transaction.state.is_prepared() {
                entry.markers = Some(PendingMarkers::of(&entry.transaction));
                self.send_markers(&id, None, &mut out);
            }
            self.set_deadline(&id, now_ms);
        }
        out
    }

    /// Handles one event.
    pub fn step(&mut self, now_ms: i64, event: TxnEvent, ids: ProducerIds<'_>) -> TxnOutput {
        let mut out = TxnOutput::default();
        match event {
            TxnEvent::InitProducerId(to, InitProducerId { version, request }) => {
                self.init_producer_id(now_ms, to, version, request, ids, &mut out);
            }
            TxnEvent::AddPartitions(to, AddPartitions { version, transaction, refused }) => {
                self.add_partitions(now_ms, to, version, transaction, refused, &mut out);
            }
            TxnEvent::AddOffsets(to, AddOffsets { version, request, offsets_partition }) => {
                self.add_offsets(now_ms, to, version, request, offsets_partition, &mut out);
            }
            TxnEvent::EndTxn(to, EndTxn { version, request }) => {
                self.end_txn(now_ms, to, version, request, ids, &mut out);
            }
            TxnEvent::Verify(to, request) => self.verify(now_ms, to, request, &mut out),
            TxnEvent::MarkerWritten(written) => self.marker_written(now_ms, written, &mut out),
            TxnEvent::Describe(to, DescribeTransaction { transactional_id }) => {
                self.describe(to, transactional_id, &mut out);
            }
            TxnEvent::List(to, ListTransactions { filters }) => {
                self.list(now_ms, to, &filters, &mut out)
            }
            TxnEvent::Inquire(to, request) => {
                let findings = self.inquire(now_ms, &request, ids, &mut out);
                out.respond(to, TxnResponse::Findings(findings));
            }
            TxnEvent::TopicsDeleted { topics } => self.topics_deleted(now_ms, &topics, &mut out),
        }
        out
    }

    /// Handles a bounded number of expired deadlines. If more remain,
    /// [`TransactionCoordinator::next_deadline_ms`] is in the past.
    pub fn timer(&mut self, now_ms: i64, producer_ids: ProducerIds<'_>) -> TxnOutput {
        let mut out = TxnOutput::default();
        let mut bytes = 0;
        for _ in 0..TIMER_IDS_MAX {
            let Some((due_ms, id)) = self.deadlines.first().cloned() else { break };
            if due_ms > now_ms || bytes >= TIMER_BYTES_MAX {
                break;
            }
            // The entry's memory estimate is an upper bound on the size of its record.
            bytes += self.entries[&id].bytes;
            self.due(now_ms, &id, producer_ids, &mut out);
        }
        // A step of the sweep can fill a batch by itself.
        if out.records.is_empty() && self.sweep_due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            self.sweep(now_ms, &mut out);
        }
        out
    }

    /// The first periodic check at which an idle id may have expired.
    fn sweep_due_ms(&self) -> Option<i64> {
        let late =
            self.idle.oldest_ms()?.saturating_add(self.config.transactional_id_expiration_ms);
        let pass = self.config.transaction_remove_expired_transaction_cleanup_interval_ms;
        Some(next_pass(late, pass).max(self.sweep_from_ms))
    }

    /// Deletes a bounded number of expired ids.
    fn sweep(&mut self, now_ms: i64, out: &mut TxnOutput) {
        if self.is_expiration_suspended {
            let pass = self.config.transaction_remove_expired_transaction_cleanup_interval_ms;
            self.sweep_from_ms = next_pass(now_ms.saturating_add(1), pass);
            return;
        }
        self.sweep_from_ms = now_ms;
        let until_ms = now_ms.saturating_sub(self.config.transactional_id_expiration_ms);
        for id in self.idle.sweep(until_ms) {
            out.records.push(tombstone(&id));
            self.forget(&id);
        }
    }

    fn due(&mut self, now_ms: i64, id: &Arc<str>, ids: ProducerIds<'_>, out: &mut TxnOutput) {
        if self.entries[id].transaction.state.is_prepared() {
            return self.markers_due(now_ms, id, out);
        }
        let version = self.config.transaction_version;
        let end = TxnEnding { committed: false, version, fence: true };
        if self.end(now_ms, id, end, ids, out).is_err() {
            self.move_deadline(id, Some(now_ms.saturating_add(PRODUCER_ID_RETRY_MS)));
        }
    }

    /// When [`TransactionCoordinator::timer`] must be called next, on the same clock as the events'
    /// `now_ms`.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let first_ms = self.deadlines.first().map(|(due_ms, _)| *due_ms);
        first_ms.into_iter().chain(self.sweep_due_ms()).min()
    }

    /// Drops all state. Returns the pending requests, which the caller must answer with
    /// NOT_COORDINATOR.
    pub fn unload(&mut self) -> Vec<RequestTicket> {
        let entries = std::mem::take(&mut self.entries);
        self.deadlines.clear();
        self.idle = IdleTransactionalIds::default();
        self.decisions = RecentTxnDecisions::default();
        self.meter.clear();
        let waiting = |entry: ActiveTransaction| {
            entry.markers.into_iter().flat_map(PendingMarkers::into_tickets)
        };
        entries.into_values().flat_map(waiting).collect()
    }

    /// The number of transactional ids.
    pub fn len(&self) -> usize {
        self.entries.len() + self.idle.len()
    }

    /// Whether there are no transactional ids.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Every transactional id with its state. Those with a transaction in progress come first.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Cow<'_, Transaction>)> {
        let busy = self.entries.iter().map(|(id, it)| (&**id, Cow::Borrowed(&it.transaction)));
        busy.chain(self.idle.iter().map(|(id, transaction)| (id, Cow::Owned(transaction))))
    }

    /// The approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.meter.bytes()
    }

    /// Suspends or resumes the expiration of idle transactional ids.
    pub fn suspend_expiration(&mut self, is_suspended: bool) {
        self.is_expiration_suspended = is_suspended;
    }

    /// Takes [`TxnConfig::transaction_version`] from the metadata. At level 0, Apache Kafka could
    /// not write the state that an abort of level 2 leaves.
    pub fn follow_features(&mut self, image: &MetadataImage) {
        self.config.transaction_version = image.feature_level(TRANSACTION_VERSION);
        self.config.producer_id_floor = image.producer_id_floor();
    }

    /// Looks up a transactional id. Returns a shared copy of its name, and its state.
    pub(super) fn find(&self, id: &str) -> Option<(Arc<str>, Cow<'_, Transaction>)> {
        match self.entries.get_key_value(id) {
            Some((id, entry)) => Some((id.clone(), Cow::Borrowed(&entry.transaction))),
            None => self.idle.get(id).map(|transaction| (id.into(), Cow::Owned(transaction))),
        }
    }

    /// Applies a transition and adds its record to the output.
    pub(super) fn change(
        &mut self,
        now_ms: i64,
        id: &Arc<str>,
        transaction: Transaction,
        out: &mut TxnOutput,
    ) {
        out.records.push(record_of(id, &transaction));
        let markers = transaction.state.is_prepared().then(|| PendingMarkers::of(&transaction));
        self.put(id, transaction, markers);
        self.set_deadline(id, now_ms);
    }

    pub(super) fn put(
        &mut self,
        id: &Arc<str>,
        transaction: Transaction,
        markers: Option<PendingMarkers>,
    ) {
        let bytes = state_bytes(id, &transaction);
        match self.take(id) {
            Some(before) => self.meter.resize(id, before, bytes),
            None => self.meter.insert(id, bytes),
        }
        if transaction.state.is_idle() {
            return self.idle.insert(id, &transaction);
        }
        self.decisions.prepared(&transaction);
        self.entries.insert(
            id.clone(),
            ActiveTransaction { transaction, markers, deadline_ms: None, bytes },
        );
    }

    fn forget(&mut self, id: &str) {
        if let Some(bytes) = self.take(id) {
            self.meter.remove(id, bytes);
        }
    }

    /// Removes an id, and returns the bytes that the meter still counts for it.
    fn take(&mut self, id: &str) -> Option<usize> {
        let Some((id, entry)) = self.entries.remove_entry(id) else {
            return self.idle.remove(id).then(|| idle_bytes(id));
        };
        if let Some(due_ms) = entry.deadline_ms {
            self.deadlines.remove(&(due_ms, id));
        }
        Some(entry.bytes)
    }

    /// Sets the next deadline of an id's transaction, if one is in progress.
    pub(super) fn set_deadline(&mut self, id: &Arc<str>, now_ms: i64) {
        let Some(ActiveTransaction { transaction, markers, .. }) = self.entries.get(id) else {
            return;
        };
        let due_ms = if transaction.state.is_prepared() {
            markers.as_ref().and_then(|markers| markers.deadline_ms(now_ms))
        } else {
            let late = transaction.start_ms.saturating_add(i64::from(transaction.timeout_ms));
            let pass = self.config.transaction_abort_timed_out_transaction_cleanup_interval_ms;
            Some(next_pass(late.saturating_add(1), pass))
        };
        self.move_deadline(id, due_ms);
    }

    fn move_deadline(&mut self, id: &Arc<str>, due_ms: Option<i64>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if let Some(before_ms) = std::mem::replace(&mut entry.deadline_ms, due_ms) {
            self.deadlines.remove(&(before_ms, id.clone()));
        }
        if let Some(due_ms) = due_ms {
            self.deadlines.insert((due_ms, id.clone()));
        }
    }
}

/// The approximate memory of a transactional id in bytes. Its log record is smaller than this.
pub(super) fn state_bytes(id: &str, transaction: &Transaction) -> usize {
    if transaction.state.is_idle() {
        return idle_bytes(id);
    }
    let of_topic = |(topic, indexes): (&String, &BTreeSet<i32>)| {
        TOPIC_BYTES + topic.len() + PARTITION_BYTES * indexes.len()
    };
    ENTRY_BYTES + id.len() + transaction.partitions.iter().map(of_topic).sum::<usize>()
}

/// Rounds `at_ms` up to a multiple of `interval_ms`, which is when the periodic checks run.
fn next_pass(at_ms: i64, interval_ms: i64) -> i64 {
    let interval_ms = interval_ms.max(1);
    let over_ms = at_ms.rem_euclid(interval_ms);
    if over_ms == 0 { at_ms } else { at_ms.saturating_add(interval_ms - over_ms) }
}
