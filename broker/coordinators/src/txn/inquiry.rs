//! The coordinator's answers to a leader that wants to [settle](super::settle) a transaction.
//!
//! A producer has often begun its next transaction when the question arrives, so the coordinator
//! remembers its latest decisions. A load finds those again that compaction has left in the log.
//!
//! A commit of transaction version 2 is recognised by its epoch. Any other decision is recognised
//! by the [fingerprints](super::settle::Fingerprint) with which leaders acknowledged its markers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_wire::api::list_transactions::Question;
use twox_hash::XxHash3_64;

use super::ProducerIds;
use super::command::TxnOutput;
use super::config::DECISIONS_BYTES_MAX;
use super::event::QueryTxnOutcomes;
use super::machine::{ActiveTransaction, TransactionCoordinator};
use super::record::tombstone;
use super::settle::OpenTxnFinding;
use super::state::{EPOCH_EXHAUSTED, Transaction, TxnEnding, TxnState};
use crate::memory::heap_bytes;

#[derive(Debug)]
enum TxnDecision {
    /// A commit of version 2, with the [`hash`] of each partition.
    ByEpoch {
        producer_id: i64,
        marker_epoch: i16,
        partitions: Box<[u64]>,
    },
    ByFingerprint {
        committed: bool,
        fingerprints: Box<[i64]>,
    },
}

impl TxnDecision {
    fn bytes(&self) -> usize {
        let list_bytes = match self {
            TxnDecision::ByEpoch { partitions, .. } => size_of_val(&**partitions),
            TxnDecision::ByFingerprint { fingerprints, .. } => size_of_val(&**fingerprints),
        };
        size_of::<TxnDecision>() + heap_bytes(list_bytes)
    }
}

fn hash(topic: &str, partition: i32) -> u64 {
    XxHash3_64::oneshot(topic.as_bytes()) ^ partition as u64
}

/// By how much `epoch` is newer than that of the open transaction.
fn lead(epoch: i16, question: &Question) -> i32 {
    i32::from(epoch) - i32::from(question.producer_epoch)
}

/// The latest decisions of one coordinator, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentTxnDecisions {
    latest: VecDeque<TxnDecision>,
    bytes: usize,
}

impl RecentTxnDecisions {
    /// Remembers a transaction that is in progress, if it is a commit of version 2.
    pub fn prepared(&mut self, transaction: &Transaction) {
        if !transaction.is_commit_of_version_2() {
            return;
        }
        let topics = transaction.partitions.iter();
        let hashes = topics.flat_map(|(topic, all)| all.iter().map(|index| hash(topic, *index)));
        self.push(TxnDecision::ByEpoch {
            producer_id: transaction.producer_id,
            marker_epoch: transaction.producer_epoch,
            partitions: hashes.collect(),
        });
    }

    /// Remembers a completed transaction, if it has fingerprints.
    pub fn completed(&mut self, transaction: &Transaction, fingerprints: &[i64]) {
        if !fingerprints.is_empty() {
            let committed = transaction.state == TxnState::CompleteCommit;
            self.push(TxnDecision::ByFingerprint { committed, fingerprints: fingerprints.into() });
        }
    }

    fn push(&mut self, decision: TxnDecision) {
        while self.bytes > DECISIONS_BYTES_MAX
            && let Some(oldest) = self.latest.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        self.bytes += decision.bytes();
        self.latest.push_back(decision);
    }

    /// Whether the transaction was committed, if that is known. `current` is its producer's state.
    fn outcome(&self, question: &Question, current: Option<&Transaction>) -> Option<bool> {
        for decision in &self.latest {
            match decision {
                TxnDecision::ByFingerprint { committed, fingerprints } => {
                    if fingerprints.contains(&question.fingerprint) {
                        return Some(*committed);
                    }
                }
                TxnDecision::ByEpoch { producer_id, marker_epoch, partitions } => {
                    if *producer_id == question.producer_id && lead(*marker_epoch, question) == 1 {
                        // A coordinator that has lost records can give an epoch out twice.
                        let partition = hash(&question.topic, question.partition);
                        return partitions.contains(&partition).then_some(true);
                    }
                }
            }
        }
        let last = current.filter(|it| lead(it.producer_epoch, question) == 1)?;
        last.is_commit_of_version_2().then_some(true)
    }
}

impl ActiveTransaction {
    /// Whether the transaction is committed, if it is the one whose markers are being written.
    fn outcome(&self, question: &Question) -> Option<bool> {
        let is_own = self.markers.as_ref()?.fingerprints.contains(&question.fingerprint);
        is_own.then_some(self.transaction.state == TxnState::PrepareCommit)
    }

    /// Whether a marker is still to come for the producer's open transaction.
    fn runs(&self, question: &Question) -> bool {
        let (partitions, lead_max) = match &self.markers {
            Some(markers) => (&markers.left, 1),
            None => (&self.transaction.partitions, 0),
        };
        (0..=lead_max).contains(&lead(self.transaction.producer_epoch, question))
            && partitions.get(&question.topic).is_some_and(|it| it.contains(&question.partition))
    }
}

impl TransactionCoordinator {
    pub(super) fn inquire(
        &mut self,
        now_ms: i64,
        QueryTxnOutcomes { questions, leader_epochs }: &QueryTxnOutcomes,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) -> Vec<OpenTxnFinding> {
        let is_final = questions.iter().any(|it| it.is_abandoned);
        if is_final {
            // The answer waits until this record is committed. No producer has the empty id.
            out.records.push(tombstone(""));
        }
        // The idle ids come last. There may be millions, and they run no transaction.
        let searched = self.iter().take(if is_final { self.len() } else { self.entries.len() });
        let asked = BTreeSet::from_iter(questions.iter().map(|it| it.producer_id));
        let owners = searched.filter(|(_, it)| asked.contains(&it.producer_id));
        let owners = BTreeMap::from_iter(owners.map(|(id, it)| (it.producer_id, Arc::from(id))));
        let findings = questions.iter().zip(leader_epochs).map(|(question, leader_epoch)| {
            if *leader_epoch != Some(question.leader_epoch) {
                // The marker may have gone to another leader.
                return OpenTxnFinding::NoResponse;
            }
            self.judge(now_ms, question, owners.get(&question.producer_id), ids, out)
        });
        findings.collect()
    }

    fn judge(
        &mut self,
        now_ms: i64,
        question: &Question,
        id: Option<&Arc<str>>,
        ids: ProducerIds<'_>,
        out: &mut TxnOutput,
    ) -> OpenTxnFinding {
        let entry = id.and_then(|id| self.entries.get(id));
        if entry.is_some_and(|it| it.runs(question)) {
            return OpenTxnFinding::Running;
        }
        if !question.is_abandoned {
            return OpenTxnFinding::Unknown;
        }
        let current = id.and_then(|id| self.find(id)).map(|(_, it)| it.into_owned());
        // The answer to an earlier question may have used up the producer id.
        let current = current.filter(|it| it.producer_id == question.producer_id);
        let remembered = self.decisions.outcome(question, current.as_ref());
        if let Some(committed) = remembered.or_else(|| entry?.outcome(question)) {
            return if committed { OpenTxnFinding::Committed } else { OpenTxnFinding::Aborted };
        }
        let Some((id, current)) = id.zip(current) else { return OpenTxnFinding::Unknown };
        let producer_epoch = question.producer_epoch.min(EPOCH_EXHAUSTED);
        if current.producer_epoch > producer_epoch {
            return OpenTxnFinding::Forgotten;
        }
        if current.state.is_prepared() {
            return OpenTxnFinding::NoResponse;
        }
        if !question.may_fence {
            return OpenTxnFinding::Unfenced;
        }
        // The producer may believe that the transaction is still running, and must not commit the
        // rest of it. Nor may its epoch be given out again, if this log has lost that too.
        self.change(now_ms, id, Transaction { producer_epoch, ..current }, out);
        let version = self.config.transaction_version;
        match self.end(now_ms, id, TxnEnding { committed: false, version, fence: true }, ids, out) {
            Ok(_) => OpenTxnFinding::Forgotten,
            Err(_) => OpenTxnFinding::NoResponse,
        }
    }
}
