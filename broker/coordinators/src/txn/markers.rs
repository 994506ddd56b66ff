//! Sends and retries the commit or abort markers of a decided transaction.
//!
//! COMPLETE_* is written only when every partition has its marker or is known to be deleted. Failed
//! markers are collected and retried after a pause, without a limit on the attempts.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_wire::error::ErrorCode;

use super::command::{TxnCommand, TxnMarkers, TxnOutput, TxnResponse};
use super::config::{MARKER_RETRY_MS, PARKED_PER_TRANSACTION_MAX};
use super::event::MarkerWritten;
use super::machine::TransactionCoordinator;
use super::record::record_with_fingerprints;
use super::state::{TopicPartitions, Transaction, TxnState, pairs, take};
use crate::RequestTicket;

/// What is left to do for a decided transaction.
#[derive(Debug, Default)]
pub(super) struct PendingMarkers {
    /// Partitions that have no marker yet.
    pub(super) left: TopicPartitions,
    /// What the markers have ended so far, unless the epoch identifies the transaction.
    pub(super) fingerprints: Vec<i64>,
    /// The partitions whose marker must be retried.
    failed: TopicPartitions,
    /// The partitions that were unknown at the last attempt. A partition counts as deleted only
    /// after two such attempts in a row, because its shard may not have learned of it yet.
    unknown: TopicPartitions,
    retry_at_ms: Option<i64>,
    /// The requests waiting for the transaction to complete, oldest first.
    parked: VecDeque<DelayedAddPartitions>,
}

/// A partition leader's request to add partitions to the next transaction. It waits until the
/// current transaction's markers are written.
#[derive(Debug)]
pub(super) struct DelayedAddPartitions {
    pub(super) to: RequestTicket,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) partitions: Vec<(String, i32)>,
    pub(super) until_ms: i64,
}

impl PendingMarkers {
    pub(super) fn of(transaction: &Transaction) -> PendingMarkers {
        PendingMarkers { left: transaction.partitions.clone(), ..PendingMarkers::default() }
    }

    pub(super) fn into_tickets(self) -> impl Iterator<Item = RequestTicket> {
        self.parked.into_iter().map(|parked| parked.to)
    }

    pub(super) fn deadline_ms(&self, now_ms: i64) -> Option<i64> {
        if self.left.is_empty() {
            return Some(now_ms);
        }
        let waits_until_ms = self.parked.front().map(|parked| parked.until_ms);
        [self.retry_at_ms, waits_until_ms].into_iter().flatten().min()
    }

    fn done(&mut self, topic: &str, partition: i32) {
        for set in [&mut self.left, &mut self.failed, &mut self.unknown] {
            take(set, topic, partition);
        }
    }
}

fn insert(partitions: &mut TopicPartitions, topic: &str, partition: i32) -> bool {
    partitions.entry(topic.to_owned()).or_default().insert(partition)
}

impl TransactionCoordinator {
    /// Sends markers to the partitions in `only`, or else to all partitions that still need one.
    pub(super) fn send_markers(
        &mut self,
        id: &Arc<str>,
        only: Option<&TopicPartitions>,
        out: &mut TxnOutput,
    ) {
        let Some(entry) = self.entries.get(id) else { return };
        let Some(markers) = &entry.markers else { return };
        let partitions = pairs(only.unwrap_or(&markers.left));
        if partitions.is_empty() {
            return;
        }
        out.commands.push(TxnCommand::WriteMarkers(TxnMarkers {
            transactional_id: id.to_string(),
            producer_id: entry.transaction.producer_id,
            producer_epoch: entry.transaction.producer_epoch,
            coordinator_epoch: self.coordinator_epoch,
            committed: entry.transaction.state == TxnState::PrepareCommit,
            transaction_version: entry.transaction.client_version as i8,
            partitions,
        }));
    }

    pub(super) fn marker_written(
        &mut self,
        now_ms: i64,
        written: MarkerWritten,
        out: &mut TxnOutput,
    ) {
        let MarkerWritten {
            transactional_id,
            producer_id,
            producer_epoch,
            coordinator_epoch,
            topic,
            partition,
            result,
            fingerprint,
        } = written;
        let Some((id, transaction)) = self.find(&transactional_id) else { return };
        if transaction.identity() != (producer_id, producer_epoch) {
            // The result belongs to a transaction that has already completed.
            return;
        }
        if coordinator_epoch != self.coordinator_epoch {
            return;
        }
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let Some(markers) = &mut entry.markers else { return };
        if !markers.left.get(&topic).is_some_and(|indexes| indexes.contains(&partition)) {
            return;
        }
        if !entry.transaction.is_commit_of_version_2() {
            markers.fingerprints.extend(fingerprint.map(i64::from));
        }
        match result {
            // The partition needs no retry: it has the marker, has seen a newer epoch, or cannot
            // hold transactions.
            ErrorCode::None
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::UnsupportedForMessageFormat
            | ErrorCode::UnsupportedVersion => markers.done(&topic, partition),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId
                if !insert(&mut markers.unknown, &topic, partition) =>
            {
                markers.done(&topic, partition);
            }
            error => {
                if !matches!(error, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
                {
                    take(&mut markers.unknown, &topic, partition);
                }
                insert(&mut markers.failed, &topic, partition);
                markers.retry_at_ms.get_or_insert(now_ms.saturating_add(MARKER_RETRY_MS));
            }
        }
        self.after_markers(now_ms, &id, out);
    }

    pub(super) fn topics_deleted(&mut self, now_ms: i64, topics: &[String], out: &mut TxnOutput) {
        let mut touched = Vec::new();
        for (id, entry) in &mut self.entries {
            let Some(markers) = &mut entry.markers else { continue };
            let before = markers.left.len();
            for topic in topics {
                markers.left.remove(topic);
                markers.failed.remove(topic);
                markers.unknown.remove(topic);
            }
            if markers.left.len() != before {
                touched.push(id.clone());
            }
        }
        for id in touched {
            self.after_markers(now_ms, &id, out);
        }
    }

    fn after_markers(&mut self, now_ms: i64, id: &Arc<str>, out: &mut TxnOutput) {
        let markers = self.entries.get(id).and_then(|entry| entry.markers.as_ref());
        if markers.is_some_and(|markers| markers.left.is_empty()) {
            self.complete(now_ms, id, out)
        } else {
            self.set_deadline(id, now_ms)
        }
    }

    /// Handles the deadline of a PREPARE_* transaction: times out waiting requests and retries
    /// markers.
    pub(super) fn markers_due(&mut self, now_ms: i64, id: &Arc<str>, out: &mut TxnOutput) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(markers) = &mut entry.markers else { return };
        if markers.left.is_empty() {
            return self.complete(now_ms, id, out);
        }
        while markers.parked.front().is_some_and(|parked| parked.until_ms <= now_ms) {
            refuse(markers.parked.pop_front(), out);
        }
        if markers.retry_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            markers.retry_at_ms = None;
            let failed = std::mem::take(&mut markers.failed);
            // `failed` may be empty, if all of its partitions have been completed since.
            self.send_markers(id, Some(&failed), out);
        }
        self.set_deadline(id, now_ms);
    }

    /// Moves to COMPLETE_* once all markers are written, and resumes the waiting requests.
    pub(super) fn complete(&mut self, now_ms: i64, id: &Arc<str>, out: &mut TxnOutput) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let PendingMarkers { parked, fingerprints, .. } = entry.markers.take().unwrap_or_default();
        let completed = entry.transaction.completed(now_ms);
        self.decisions.completed(&completed, &fingerprints);
        out.records.push(record_with_fingerprints(id, &completed, fingerprints));
        self.put(id, completed, None);
        for parked in parked {
            self.add_for(now_ms, id, parked, out);
        }
    }

    /// Queues a partition leader's request until the markers are written.
    pub(super) fn park(
        &mut self,
        now_ms: i64,
        id: &str,
        parked: DelayedAddPartitions,
        out: &mut TxnOutput,
    ) {
        let entry = self.entries.get_key_value(id).map(|(id, _)| id.clone());
        let id = entry.expect("only who waits for a transaction is parked");
        let markers = self.entries.get_mut(&id).and_then(|entry| entry.markers.as_mut());
        let markers = markers.expect("a decided transaction has markers");
        if markers.parked.len() >= PARKED_PER_TRANSACTION_MAX || parked.until_ms <= now_ms {
            return refuse(Some(parked), out);
        }
        markers.parked.push_back(parked);
        self.set_deadline(&id, now_ms);
    }
}

/// Fails a waiting request with a retriable error, after a timeout or when too many wait.
fn refuse(parked: Option<DelayedAddPartitions>, out: &mut TxnOutput) {
    let Some(DelayedAddPartitions { to, partitions, .. }) = parked else { return };
    let code = ErrorCode::ConcurrentTransactions;
    let told = partitions.into_iter().map(|(topic, index)| (topic, index, code)).collect();
    out.respond(to, TxnResponse::Verify(told));
}
