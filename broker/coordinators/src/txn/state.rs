//! The stored state of one transactional id, and its transitions.
//!
//! ```text
//! EMPTY ──add──▶ ONGOING ──end──▶ PREPARE_COMMIT ──markers──▶ COMPLETE_COMMIT ─┐
//!   ▲  ▲            ▲  └──end, fence, timeout──▶ PREPARE_ABORT ──▶ COMPLETE_ABORT ─┤
//!   └──┴──init──────┴──add──────────────────────────────────────────────────────┘
//! ```
//!
//! Invariants: a transition creates a new [`Transaction`] and changes nothing in place. A
//! transaction has partitions only while ONGOING or PREPARE_*. A producer id's epoch never
//! decreases.

use std::collections::{BTreeMap, BTreeSet};

/// The value that means "no producer id".
pub const NO_PRODUCER_ID: i64 = -1;
/// The value that means "no producer epoch".
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// A producer at this epoch or above gets a new producer id, because the last epoch is reserved for
/// fencing.
pub const EPOCH_EXHAUSTED: i16 = i16::MAX - 1;
/// From this transaction version on, each transaction has an epoch of its own (KIP-890).
pub const EPOCH_BUMP_SINCE: i16 = 2;

/// Partitions by topic.
pub type TopicPartitions = BTreeMap<String, BTreeSet<i32>>;

/// A transaction's state. The numbers are those of Kafka's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum TxnState {
    /// The producer has not begun a transaction yet.
    Empty = 0,
    /// The transaction is open.
    Ongoing = 1,
    /// The commit is decided, and its markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and its markers are being written.
    PrepareAbort = 3,
    /// The transaction is committed, and all markers are written.
    CompleteCommit = 4,
    /// The transaction is aborted, and all markers are written.
    CompleteAbort = 5,
    /// The id is expiring. Never stored, because expiration is a single step here.
    Dead = 6,
    /// The producer is being fenced. Never stored, because fencing is a single step here.
    PrepareEpochFence = 7,
}

impl TxnState {
    /// Every state.
    pub const ALL: [TxnState; 8] = [
        TxnState::Empty,
        TxnState::Ongoing,
        TxnState::PrepareCommit,
        TxnState::PrepareAbort,
        TxnState::CompleteCommit,
        TxnState::CompleteAbort,
        TxnState::Dead,
        TxnState::PrepareEpochFence,
    ];

    /// The state that this number represents in Kafka's records.
    pub fn from_id(id: i8) -> Option<TxnState> {
        TxnState::ALL.into_iter().find(|&state| state as i8 == id)
    }

    /// The state with this name, as Kafka's tools spell it.
    pub fn from_name(name: &str) -> Option<TxnState> {
        TxnState::ALL.into_iter().find(|state| state.name() == name)
    }

    /// The name that tools show.
    pub const fn name(self) -> &'static str {
        match self {
            TxnState::Empty => "Empty",
            TxnState::Ongoing => "Ongoing",
            TxnState::PrepareCommit => "PrepareCommit",
            TxnState::PrepareAbort => "PrepareAbort",
            TxnState::CompleteCommit => "CompleteCommit",
            TxnState::CompleteAbort => "CompleteAbort",
            TxnState::Dead => "Dead",
            TxnState::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// True while no transaction is in progress.
    pub const fn is_idle(self) -> bool {
        !matches!(self, TxnState::Ongoing) && !self.is_prepared()
    }

    /// True while markers are being written.
    pub const fn is_prepared(self) -> bool {
        matches!(self, TxnState::PrepareCommit | TxnState::PrepareAbort)
    }
}

/// The stored state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transaction's state.
    pub state: TxnState,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer id before the last transition. It usually equals `producer_id`, and is -1 at
    /// first.
    pub previous_producer_id: i64,
    /// The id that the producer gets when the markers are written; -1 when it keeps its own.
    pub next_producer_id: i64,
    /// The producer's epoch, or the markers' epoch during PREPARE_*. It is -1 until the first
    /// InitProducerId is answered.
    pub producer_epoch: i16,
    /// The previous epoch, while a producer may still retry with it, or else -1. As in Kafka, it is
    /// not stored in the log, so a retry that spans a restart is fenced.
    pub last_producer_epoch: i16,
    /// `transaction.timeout.ms` of the producer.
    pub timeout_ms: i32,
    /// The partitions of the transaction.
    pub partitions: TopicPartitions,
    /// When the transaction began, in milliseconds. -1 before the first transaction.
    pub start_ms: i64,
    /// When the state last changed, in milliseconds.
    pub update_ms: i64,
    /// The transaction version (0 or 2) with which partitions were last added or the last end was
    /// decided.
    pub client_version: i16,
}

impl Transaction {
    /// The initial state of a new transactional id.
    pub fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Transaction {
        Transaction {
            state: TxnState::Empty,
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            timeout_ms,
            partitions: TopicPartitions::new(),
            start_ms: -1,
            update_ms: now_ms,
            client_version: 0,
        }
    }

    /// True when the producer must get a new id for its next epoch.
    pub fn is_exhausted(&self) -> bool {
        self.producer_epoch >= EPOCH_EXHAUSTED
    }

    /// Whether this is a commit that its epoch identifies. No abort is, because the coordinator's
    /// own aborts begin a new epoch for producers of any version.
    pub(super) fn is_commit_of_version_2(&self) -> bool {
        matches!(self.state, TxnState::PrepareCommit | TxnState::CompleteCommit)
            && self.client_version >= EPOCH_BUMP_SINCE
    }

    /// The number of partitions in the transaction.
    pub fn partition_count(&self) -> usize {
        self.partitions.values().map(BTreeSet::len).sum()
    }

    fn moved(&self, state: TxnState, now_ms: i64) -> Transaction {
        let previous_producer_id = self.producer_id;
        Transaction { state, previous_producer_id, update_ms: now_ms, ..self.clone() }
    }

    /// The state after InitProducerId has assigned a producer id and epoch.
    pub(super) fn initialized(
        &self,
        given: AssignedProducerId,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Transaction {
        Transaction {
            producer_id: given.producer_id,
            producer_epoch: given.producer_epoch,
            last_producer_epoch: given.last_producer_epoch,
            timeout_ms,
            partitions: TopicPartitions::new(),
            start_ms: -1,
            ..self.moved(TxnState::Empty, now_ms)
        }
    }

    /// The state after partitions are added. The first partitions begin a transaction.
    pub(super) fn with_partitions(
        &self,
        added: &TopicPartitions,
        version: i16,
        now_ms: i64,
    ) -> Transaction {
        let mut new = self.moved(TxnState::Ongoing, now_ms);
        if self.state != TxnState::Ongoing {
            new.start_ms = now_ms;
        }
        new.client_version = version;
        for (topic, indexes) in added {
            new.partitions.entry(topic.clone()).or_default().extend(indexes);
        }
        new
    }

    /// The PREPARE_* state for `end`. `next_producer_id` is -1 unless the epochs are used up.
    pub(super) fn prepared(
        &self,
        end: TxnEnding,
        next_producer_id: i64,
        now_ms: i64,
    ) -> Transaction {
        let state = if end.committed { TxnState::PrepareCommit } else { TxnState::PrepareAbort };
        let mut new = self.moved(state, now_ms);
        if end.version >= EPOCH_BUMP_SINCE {
            new.last_producer_epoch = self.producer_epoch;
            new.producer_epoch = self.producer_epoch.saturating_add(1);
        } else if end.fence {
            new.last_producer_epoch = NO_PRODUCER_EPOCH;
            new.producer_epoch = self.producer_epoch.saturating_add(1);
        }
        if self.state != TxnState::Ongoing {
            // Aborting an empty transaction still needs a start time.
            new.start_ms = now_ms;
        }
        new.next_producer_id = next_producer_id;
        new.client_version = if end.version >= EPOCH_BUMP_SINCE { end.version } else { 0 };
        new
    }

    /// The COMPLETE_* state, after every marker is written.
    pub(super) fn completed(&self, now_ms: i64) -> Transaction {
        assert!(self.state.is_prepared(), "only a decided transaction completes");
        let state = match self.state {
            TxnState::PrepareCommit => TxnState::CompleteCommit,
            _ => TxnState::CompleteAbort,
        };
        let mut new = self.moved(state, now_ms);
        (new.producer_id, new.producer_epoch) = self.identity_after();
        new.next_producer_id = NO_PRODUCER_ID;
        new.partitions = TopicPartitions::new();
        new
    }

    /// The current producer id and epoch.
    pub(super) fn identity(&self) -> (i64, i16) {
        (self.producer_id, self.producer_epoch)
    }

    /// The producer id and epoch that the producer has once the markers are written.
    pub(super) fn identity_after(&self) -> (i64, i16) {
        if self.client_version >= EPOCH_BUMP_SINCE && self.next_producer_id != NO_PRODUCER_ID {
            (self.next_producer_id, 0)
        } else {
            self.identity()
        }
    }
}

/// The producer id and epochs that InitProducerId assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AssignedProducerId {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) last_producer_epoch: i16,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TxnEnding {
    pub(super) committed: bool,
    /// The transaction version: from 2 on, each transaction has an epoch of its own.
    pub(super) version: i16,
    /// Whether the coordinator initiated the end, which fences the producer in any version.
    pub(super) fence: bool,
}

/// Flattens partitions into sorted pairs of topic name and index.
pub fn pairs(partitions: &TopicPartitions) -> Vec<(String, i32)> {
    let of_topic = |(topic, indexes): (&String, &BTreeSet<i32>)| {
        indexes.iter().map(|&index| (topic.clone(), index)).collect::<Vec<_>>()
    };
    partitions.iter().flat_map(of_topic).collect()
}

/// Groups pairs of topic name and index by topic.
pub fn by_topic(pairs: impl IntoIterator<Item = (String, i32)>) -> TopicPartitions {
    let mut partitions = TopicPartitions::new();
    for (topic, index) in pairs {
        partitions.entry(topic).or_default().insert(index);
    }
    partitions
}

/// Removes one partition. Returns whether it was present.
pub(super) fn take(partitions: &mut TopicPartitions, topic: &str, index: i32) -> bool {
    let Some(indexes) = partitions.get_mut(topic) else { return false };
    let was_there = indexes.remove(&index);
    if indexes.is_empty() {
        partitions.remove(topic);
    }
    was_there
}
