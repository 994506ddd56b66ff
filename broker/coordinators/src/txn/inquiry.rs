//! The coordinator's answers to a leader that wants to [settle](super::settle) a transaction.
//!
//! A producer has often begun its next transaction when the question arrives, so the coordinator
//! remembers its latest decisions. A load finds those again that compaction has left in the log.
//!
//! In transaction version 2, the epoch identifies a transaction. In version 1, nothing does. There,
//! the outcome is known if all decisions for the partition since the record's timestamp agree.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_metadata::internal_topics::OFFSETS_TOPIC;
use ringlog_wire::api::list_transactions::Question;
use twox_hash::XxHash3_64;

use super::ProducerIds;
use super::command::Output;
use super::config::{DECISIONS_BYTES_MAX, RECORD_LEAD_MS_MAX};
use super::machine::{Entry, Transactions};
use super::record::tombstone;
use super::settle::Finding;
use super::state::{EPOCH_BUMP_SINCE, EPOCH_EXHAUSTED, Ending, State, Transaction};
use crate::memory::heap_bytes;

#[derive(Debug)]
struct Decision {
    producer_id: i64,
    marker_epoch: i16,
    committed: bool,
    is_of_version_2: bool,
    start_ms: i64,
    decided_ms: i64,
    /// The [`hash`] of each partition.
    partitions: Box<[u64]>,
}

impl Decision {
    fn bytes(&self) -> usize {
        size_of::<Decision>() + heap_bytes(size_of_val(&*self.partitions))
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
pub(super) struct Decisions {
    latest: VecDeque<Decision>,
    bytes: usize,
}

impl Decisions {
    /// Remembers a transaction that is in a PREPARE_* state.
    pub fn note(&mut self, transaction: &Transaction) {
        while self.bytes > DECISIONS_BYTES_MAX
            && let Some(oldest) = self.latest.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        let topics = transaction.partitions.iter();
        let hashes = topics.flat_map(|(topic, all)| all.iter().map(|index| hash(topic, *index)));
        let decision = Decision {
            producer_id: transaction.producer_id,
            marker_epoch: transaction.producer_epoch,
            committed: transaction.state == State::PrepareCommit,
            is_of_version_2: transaction.client_version >= EPOCH_BUMP_SINCE,
            start_ms: transaction.start_ms,
            decided_ms: transaction.update_ms,
            partitions: hashes.collect(),
        };
        self.bytes += decision.bytes();
        self.latest.push_back(decision);
    }

    /// Whether the transaction was committed, if that is known. `current` is its producer's state.
    fn outcome(&self, question: &Question, current: Option<&Transaction>) -> Option<bool> {
        let mut candidates = Vec::from_iter(self.latest.iter().filter(|it| {
            // The abort that fences a producer of version 1 has the next epoch too.
            it.producer_id == question.producer_id
                && match lead(it.marker_epoch, question) {
                    0 => !it.is_of_version_2,
                    1 => it.is_of_version_2 || !it.committed,
                    _ => false,
                }
        }));
        if candidates.is_empty() {
            let last = current.filter(|it| {
                it.client_version >= EPOCH_BUMP_SINCE && lead(it.producer_epoch, question) == 1
            });
            return last.is_some_and(|it| it.state == State::CompleteCommit).then_some(true);
        }
        let partition = hash(&question.topic, question.partition);
        candidates.retain(|it| it.partitions.contains(&partition));
        if candidates.iter().any(|it| it.is_of_version_2 && it.committed) {
            return Some(true);
        }
        // Times are rounded to milliseconds. A client stamps its record right after the previous
        // decision, and a group coordinator stamps offsets right before their own.
        let rounding_ms = if question.topic == OFFSETS_TOPIC { -2 } else { 1 };
        candidates.retain(|it| it.decided_ms > question.timestamp.saturating_add(rounding_ms));
        let first = candidates.first()?;
        let is_plausible = first.start_ms <= question.timestamp.saturating_add(RECORD_LEAD_MS_MAX);
        let agree = candidates.iter().all(|it| it.committed == first.committed);
        (is_plausible && agree).then_some(first.committed)
    }
}

impl Entry {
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

impl Transactions {
    pub(super) fn inquire(
        &mut self,
        now_ms: i64,
        questions: &[Question],
        ids: ProducerIds<'_>,
        out: &mut Output,
    ) -> Vec<Finding> {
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
        let finding = |it: &Question| self.judge(now_ms, it, owners.get(&it.producer_id), ids, out);
        questions.iter().map(finding).collect()
    }

    fn judge(
        &mut self,
        now_ms: i64,
        question: &Question,
        id: Option<&Arc<str>>,
        ids: ProducerIds<'_>,
        out: &mut Output,
    ) -> Finding {
        if id.and_then(|id| self.entries.get(id)).is_some_and(|it| it.runs(question)) {
            return Finding::Running;
        }
        if !question.is_abandoned {
            return Finding::Unknown;
        }
        let current = id.and_then(|id| self.find(id)).map(|(_, it)| it.into_owned());
        // The answer to an earlier question may have used up the producer id.
        let current = current.filter(|it| it.producer_id == question.producer_id);
        if let Some(committed) = self.decisions.outcome(question, current.as_ref()) {
            return if committed { Finding::Committed } else { Finding::Aborted };
        }
        let Some((id, current)) = id.zip(current) else { return Finding::Unknown };
        let producer_epoch = question.producer_epoch.min(EPOCH_EXHAUSTED);
        if current.producer_epoch > producer_epoch {
            return Finding::Forgotten;
        }
        if current.state.is_prepared() {
            return Finding::NoAnswer;
        }
        // The producer may believe that the transaction is still running, and must not commit the
        // rest of it. Nor may its epoch be given out again, if this log has lost that too.
        self.change(now_ms, id, Transaction { producer_epoch, ..current }, out);
        let version = self.config.transaction_version;
        match self.end(now_ms, id, Ending { committed: false, version, fence: true }, ids, out) {
            Ok(_) => Finding::Forgotten,
            Err(_) => Finding::NoAnswer,
        }
    }
}
