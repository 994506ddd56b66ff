//! How a partition's leader settles a transaction that no coordinator is going to end, for example
//! because a power cut has taken its marker or its coordinator's state.
//!
//! A partition knows no transactional ids, so its leader asks all coordinators:
//!
//! 1. Does any of them still run the transaction? That question is cheap, and changes nothing.
//! 2. If none does and the transaction is still open, how did it end? A coordinator answers that
//!    only after a write to its log, which a deposed coordinator cannot complete.
//! 3. If the outcome is unknown and the transaction is still open, the coordinator fences the
//!    producer, and the leader aborts.
//!
//! Invariants:
//! - An answer counts only for the transaction that was open when the leader asked. A coordinator
//!   stops running a transaction in a partition only after the marker was written. So if that
//!   transaction is still open after the answer, one of the two logs has lost records.
//! - That holds only for the current leader, so a coordinator answers no other.
//! - A transaction is committed only if a coordinator remembers that decision. It is recognised by
//!   what brokers have written, and never by a timestamp, which belongs to the application.
//! - An Apache coordinator can only describe its current state, which may be outdated or hidden by
//!   ACLs. Unless that state shows a later epoch, the leader waits out the longest timeout.

use std::num::NonZeroI64;

use ringlog_metadata::TopicPartition;
use ringlog_storage::epochs::EpochCache;
use ringlog_storage::producer::{ProducerEntry, ProducerTable};
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_transactions::TransactionState;
use ringlog_wire::api::list_transactions::Question;
use twox_hash::XxHash3_64;

use super::config::TxnConfig;
use super::state::TxnState;

/// The milliseconds until the first question about an open transaction, and between later ones.
const ASK_INTERVAL_MS: i64 = 10_000;
/// The milliseconds until a question without an answer is repeated.
const RETRY_MS: i64 = 500;
/// How many milliseconds the markers of a timed-out transaction may take.
const MARKERS_MS: i64 = 15_000;
/// A transaction hangs if no coordinator has claimed to run it for this many milliseconds.
const UNCLAIMED_MS_MAX: i64 = 60_000;

/// Identifies the records of one transaction in one partition. A leader acknowledges a marker with
/// it, so the coordinator recognises the transaction if the partition loses that marker.
pub type Fingerprint = NonZeroI64;

/// A partition as its leader knows it.
#[derive(Clone, Copy)]
pub struct LeaderLog<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id and the partition's index.
    pub partition: TopicPartition,
    /// The epoch in which this broker leads.
    pub leader_epoch: i32,
    /// The log's producers.
    pub producers: &'a ProducerTable,
    /// The leader epochs of the log's records.
    pub epochs: &'a EpochCache,
}

impl LeaderLog<'_> {
    /// The fingerprint of the producer's open transaction, if it has one.
    ///
    /// A log that has lost records goes on in a new leader epoch. So the epoch of the last batch
    /// changes if another transaction takes the same offsets, or joins one without a marker.
    pub fn fingerprint(&self, producer_id: i64) -> Option<Fingerprint> {
        let entry = self.producers.get(producer_id)?;
        let first_offset = entry.transaction_first_offset?;
        let last_epoch = self.epochs.epoch_for_offset(entry.heard_at.max(first_offset));
        let fields: [&[u8]; _] = [
            &self.partition.topic.0,
            &self.partition.index.to_be_bytes(),
            &producer_id.to_be_bytes(),
            &first_offset.to_be_bytes(),
            &last_epoch.unwrap_or(-1).to_be_bytes(),
        ];
        Fingerprint::new(XxHash3_64::oneshot(&fields.concat()) as i64 | 1)
    }
}

/// What a coordinator says about an open transaction. The greatest of all coordinators' findings
/// counts. The numbers go over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum OpenTxnFinding {
    /// It does not run the transaction. For the second question, it does not know the producer.
    Unknown = 0,
    /// It does not seem to run the transaction, but that is not certain.
    Unproven = 1,
    /// It is unreachable, loading or busy, or knows of another leader epoch.
    NoResponse = 2,
    /// It does not know the outcome, and the producer could still commit in that epoch.
    Unfenced = 3,
    /// It does not know the outcome, and the producer cannot commit in that epoch any more.
    Forgotten = 4,
    /// It has aborted the transaction.
    Aborted = 5,
    /// It has committed the transaction.
    Committed = 6,
    /// It will send a marker.
    Running = 7,
}

impl OpenTxnFinding {
    /// The finding with this number. A number of a later version counts as no answer.
    pub fn from_id(id: i8) -> OpenTxnFinding {
        use OpenTxnFinding::*;
        let all = [Unknown, Unproven, Unfenced, Forgotten, Aborted, Committed, Running];
        all.into_iter().find(|it| *it as i8 == id).unwrap_or(NoResponse)
    }

    /// What the answer to a [`QueryTxnOutcomes`](super::QueryTxnOutcomes) says about the question
    /// at this position.
    pub fn in_response(
        response: &Result<Vec<OpenTxnFinding>, ErrorCode>,
        at: usize,
    ) -> OpenTxnFinding {
        response
            .as_ref()
            .ok()
            .and_then(|all| all.get(at))
            .copied()
            .unwrap_or(OpenTxnFinding::NoResponse)
    }

    /// What follows from an Apache coordinator's description of the producer's transactional id.
    pub fn of_description(question: &Question, described: &TransactionState) -> OpenTxnFinding {
        let state = TxnState::from_name(&described.transaction_state);
        let Some(state) = state.filter(|_| described.producer_id == question.producer_id) else {
            return OpenTxnFinding::NoResponse;
        };
        let mut topics = described.topics.iter().filter(|it| it.topic == question.topic);
        let has_partition = topics.any(|it| it.partitions.contains(&question.partition));
        match (i32::from(described.producer_epoch) - i32::from(question.producer_epoch), state) {
            (0, _) if has_partition => OpenTxnFinding::Running,
            (1, TxnState::PrepareCommit | TxnState::PrepareAbort) => OpenTxnFinding::Running,
            // Kafka shows the next epoch already while it tries to fence a producer.
            (..=0, _) | (1, TxnState::Ongoing | TxnState::PrepareEpochFence) => {
                OpenTxnFinding::Unproven
            }
            // A commit in the next epoch may be that of a restarted producer of version 1.
            _ => OpenTxnFinding::Forgotten,
        }
    }
}

/// A leader's knowledge of one open transaction. It is valid within one leader epoch.
#[derive(Clone, Debug)]
pub struct HangingTxnCandidate {
    producer_id: i64,
    producer_epoch: i16,
    /// The transaction's first offset.
    pub first_offset: i64,
    /// When the next question is due, on the steady clock. It may be asked at any earlier time.
    pub due_ms: i64,
    /// Whether a coordinator has shown this leader that the producer is in a later transaction.
    pub is_superseded: bool,
    seen_ms: i64,
    claimed_ms: i64,
    /// Since when no coordinator has claimed the transaction, although all have answered.
    abandoned_ms: Option<i64>,
    /// Whether the last finding was [`OpenTxnFinding::Unfenced`].
    may_fence: bool,
    /// The producer's last offset when the question in flight was asked.
    asked_at: Option<i64>,
}

/// For how many milliseconds a working coordinator can leave a transaction open.
fn lifetime_ms(config: &TxnConfig) -> i64 {
    i64::from(config.transaction_max_timeout_ms)
        + config.transaction_abort_timed_out_transaction_cleanup_interval_ms
        + MARKERS_MS
}

impl HangingTxnCandidate {
    /// The case of the producer's open transaction, if it has one.
    pub fn open(
        now_ms: i64,
        producers: &ProducerTable,
        producer_id: i64,
    ) -> Option<HangingTxnCandidate> {
        let entry = producers.get(producer_id)?;
        Some(HangingTxnCandidate {
            producer_id,
            producer_epoch: entry.epoch,
            first_offset: entry.transaction_first_offset?,
            due_ms: now_ms + ASK_INTERVAL_MS,
            is_superseded: false,
            seen_ms: now_ms,
            claimed_ms: now_ms,
            abandoned_ms: None,
            may_fence: false,
            asked_at: None,
        })
    }

    /// The producer's entry, if this transaction is still open.
    pub fn entry<'a>(&self, producers: &'a ProducerTable) -> Option<&'a ProducerEntry> {
        producers.get(self.producer_id).filter(|it| {
            it.epoch == self.producer_epoch
                && it.transaction_first_offset == Some(self.first_offset)
        })
    }

    /// Whether the transaction should have ended or been settled by now.
    pub fn is_hanging(&self, now_ms: i64, config: &TxnConfig) -> bool {
        now_ms - self.claimed_ms > UNCLAIMED_MS_MAX || now_ms - self.seen_ms > lifetime_ms(config)
    }

    /// The question for all coordinators, unless the transaction has ended. The answers to earlier
    /// questions must be dropped.
    pub fn ask(&mut self, log: LeaderLog<'_>) -> Option<Question> {
        self.asked_at = Some(self.entry(log.producers)?.heard_at);
        Some(Question {
            topic: log.topic.into(),
            topic_id: log.partition.topic,
            partition: log.partition.index,
            leader_epoch: log.leader_epoch,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            fingerprint: log.fingerprint(self.producer_id)?.get(),
            is_abandoned: self.abandoned_ms.is_some(),
            may_fence: self.may_fence,
        })
    }

    /// Takes the greatest of the coordinators' findings. Returns the marker that settles the
    /// transaction. It must be appended at once or never, by the rules of transaction version 1.
    pub fn answered(
        &mut self,
        now_ms: i64,
        producers: &ProducerTable,
        finding: OpenTxnFinding,
        config: &TxnConfig,
    ) -> Option<TxnMarker> {
        let entry = self.entry(producers)?;
        // In transaction version 1, newer records may belong to the producer's next transaction.
        let has_written = self.asked_at.take()? != entry.heard_at;
        self.due_ms = now_ms + RETRY_MS;
        self.may_fence = finding == OpenTxnFinding::Unfenced;
        let is_settled = match (finding, self.abandoned_ms.take()) {
            (OpenTxnFinding::Running, _) => {
                self.claimed_ms = now_ms;
                self.due_ms = now_ms + ASK_INTERVAL_MS;
                false
            }
            (OpenTxnFinding::NoResponse, _) => false,
            (OpenTxnFinding::Unknown | OpenTxnFinding::Unproven, None)
            | (OpenTxnFinding::Unfenced, _) => {
                self.abandoned_ms = Some(now_ms);
                self.due_ms = now_ms;
                false
            }
            (OpenTxnFinding::Unproven, Some(since_ms)) => {
                self.abandoned_ms = Some(since_ms);
                self.due_ms = now_ms + ASK_INTERVAL_MS;
                self.is_superseded || !has_written && now_ms - since_ms > lifetime_ms(config)
            }
            (OpenTxnFinding::Unknown, Some(_)) | (OpenTxnFinding::Forgotten, _) => true,
            (OpenTxnFinding::Aborted | OpenTxnFinding::Committed, _) => !has_written,
        };
        is_settled.then_some(TxnMarker {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed: finding == OpenTxnFinding::Committed,
            coordinator_epoch: entry.coordinator_epoch.max(0),
        })
    }
}
