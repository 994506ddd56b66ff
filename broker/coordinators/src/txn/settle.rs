//! How a partition's leader settles a transaction that no coordinator is going to end, for example
//! because a power cut has taken its marker or its coordinator's state.
//!
//! A partition knows no transactional ids, so its leader asks all coordinators:
//!
//! 1. Does any of them still run the transaction? That question is cheap, and changes nothing.
//! 2. If none does and the transaction is still open, how did it end? A coordinator answers that
//!    only after a write to its log, which a deposed coordinator cannot complete.
//!
//! Invariants:
//! - An answer counts only for the transaction that was open when the leader asked. A coordinator
//!   stops running a transaction in a partition only after the marker was written. So if that
//!   transaction is still open after the answer, one of the two logs has lost records.
//! - A transaction is committed only if a coordinator remembers that decision.
//! - An Apache coordinator can only describe its current state, which may be outdated or hidden by
//!   ACLs. Unless that state shows a later epoch, the leader waits out the longest timeout.

use ringlog_storage::producer::{ProducerEntry, ProducerTable};
use ringlog_storage::transaction::Marker;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_transactions::TransactionState;
use ringlog_wire::api::list_transactions::Question;

use super::config::TxnConfig;
use super::state::State;

/// The milliseconds until the first question about an open transaction, and between later ones.
const ASK_INTERVAL_MS: i64 = 10_000;
/// The milliseconds until a question without an answer is repeated.
const RETRY_MS: i64 = 500;
/// How many milliseconds the markers of a timed-out transaction may take.
const MARKERS_MS: i64 = 15_000;
/// A transaction hangs if no coordinator has claimed to run it for this many milliseconds.
const UNCLAIMED_MS_MAX: i64 = 60_000;
/// We assume that a producer takes this many milliseconds from a record to a transaction after its
/// restart. Nothing else tells that transaction from the record's own at an Apache coordinator.
pub(super) const RESTART_MS_MIN: i64 = 150;

/// What a coordinator says about an open transaction. The greatest of all coordinators' findings
/// counts. The numbers go over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum Finding {
    /// It does not run the transaction. For the second question, it does not know the producer.
    Unknown = 0,
    /// It does not seem to run the transaction, but that is not certain.
    Unproven = 1,
    /// It is unreachable, loading or busy.
    NoAnswer = 2,
    /// It does not know the outcome, and the producer cannot commit in that epoch any more.
    Forgotten = 3,
    /// It has aborted the transaction.
    Aborted = 4,
    /// It has committed the transaction.
    Committed = 5,
    /// It will send a marker.
    Running = 6,
}

impl Finding {
    /// The finding with this number. A number of a later version counts as no answer.
    pub fn from_id(id: i8) -> Finding {
        use Finding::*;
        let all = [Unknown, Unproven, Forgotten, Aborted, Committed, Running];
        all.into_iter().find(|it| *it as i8 == id).unwrap_or(NoAnswer)
    }

    /// What the answer to an [`Inquire`](super::Inquire) says about the question at this position.
    pub fn in_answer(answer: &Result<Vec<Finding>, ErrorCode>, at: usize) -> Finding {
        answer.as_ref().ok().and_then(|all| all.get(at)).copied().unwrap_or(Finding::NoAnswer)
    }

    /// What follows from an Apache coordinator's description of the producer's transactional id.
    pub fn of_description(question: &Question, described: &TransactionState) -> Finding {
        let state = State::from_name(&described.transaction_state);
        let Some(state) = state.filter(|_| described.producer_id == question.producer_id) else {
            return Finding::NoAnswer;
        };
        let mut topics = described.topics.iter().filter(|it| it.topic == question.topic);
        let has_partition = topics.any(|it| it.partitions.contains(&question.partition));
        // In transaction version 1, a commit in the next epoch is that of a restarted producer.
        let had_begun = described.transaction_start_time_ms
            <= question.timestamp.saturating_add(RESTART_MS_MIN);
        match (i32::from(described.producer_epoch) - i32::from(question.producer_epoch), state) {
            (0, _) if has_partition => Finding::Running,
            (1, State::PrepareCommit | State::PrepareAbort) => Finding::Running,
            // Kafka shows the next epoch already while it tries to fence a producer.
            (..=0, _) | (1, State::Ongoing | State::PrepareEpochFence) => Finding::Unproven,
            (1, State::CompleteCommit) if had_begun => Finding::Committed,
            _ => Finding::Forgotten,
        }
    }
}

/// A leader's knowledge of one open transaction. It is valid within one leader epoch.
#[derive(Clone, Debug)]
pub struct Case {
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
    /// The producer's last offset when the question in flight was asked.
    asked_at: Option<i64>,
}

/// For how many milliseconds a working coordinator can leave a transaction open.
fn lifetime_ms(config: &TxnConfig) -> i64 {
    i64::from(config.transaction_max_timeout_ms)
        + config.transaction_abort_timed_out_transaction_cleanup_interval_ms
        + MARKERS_MS
}

impl Case {
    /// The case of the producer's open transaction, if it has one.
    pub fn open(now_ms: i64, producers: &ProducerTable, producer_id: i64) -> Option<Case> {
        let entry = producers.get(producer_id)?;
        Some(Case {
            producer_id,
            producer_epoch: entry.epoch,
            first_offset: entry.transaction_first_offset?,
            due_ms: now_ms + ASK_INTERVAL_MS,
            is_superseded: false,
            seen_ms: now_ms,
            claimed_ms: now_ms,
            abandoned_ms: None,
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
    pub fn ask(
        &mut self,
        producers: &ProducerTable,
        topic: &str,
        partition: i32,
    ) -> Option<Question> {
        let entry = self.entry(producers)?;
        self.asked_at = Some(entry.heard_at);
        Some(Question {
            topic: topic.into(),
            partition,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            timestamp: entry.timestamp,
            is_abandoned: self.abandoned_ms.is_some(),
        })
    }

    /// Takes the greatest of the coordinators' findings. Returns the marker that settles the
    /// transaction. It must be appended at once or never, by the rules of transaction version 1.
    pub fn answered(
        &mut self,
        now_ms: i64,
        producers: &ProducerTable,
        finding: Finding,
        config: &TxnConfig,
    ) -> Option<Marker> {
        let entry = self.entry(producers)?;
        // In transaction version 1, newer records may belong to the producer's next transaction.
        let has_written = self.asked_at.take()? != entry.heard_at;
        self.due_ms = now_ms + RETRY_MS;
        let is_settled = match (finding, self.abandoned_ms.take()) {
            (Finding::Running, _) => {
                self.claimed_ms = now_ms;
                self.due_ms = now_ms + ASK_INTERVAL_MS;
                false
            }
            (Finding::NoAnswer, _) => false,
            (Finding::Unknown | Finding::Unproven, None) => {
                self.abandoned_ms = Some(now_ms);
                self.due_ms = now_ms;
                false
            }
            (Finding::Unproven, Some(since_ms)) => {
                self.abandoned_ms = Some(since_ms);
                self.due_ms = now_ms + ASK_INTERVAL_MS;
                self.is_superseded || !has_written && now_ms - since_ms > lifetime_ms(config)
            }
            (Finding::Unknown, Some(_)) | (Finding::Forgotten, _) => true,
            (Finding::Aborted | Finding::Committed, _) => !has_written,
        };
        is_settled.then_some(Marker {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed: finding == Finding::Committed,
            coordinator_epoch: entry.coordinator_epoch.max(0),
        })
    }
}
