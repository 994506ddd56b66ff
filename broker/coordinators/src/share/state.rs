//! The stored state of a share partition, and the requests with which brokers read and change it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use ringlog_wire::api::share_state::StateBatch as WireBatch;
use ringlog_wire::{ErrorCode, Uuid};

/// The start offset of a share partition from which nobody has fetched yet.
pub const NO_START_OFFSET: i64 = -1;

/// Names a share partition: one partition of a topic, as one group sees it. Keys are ordered by
/// their topic first, so that those of a deleted topic are neighbours.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition index.
    pub partition: i32,
    /// The group id.
    pub group: Arc<str>,
}

/// The form `GROUP:TOPIC_ID:PARTITION`, whose hash selects the share coordinator.
impl fmt::Display for ShareKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}

impl FromStr for ShareKey {
    type Err = ErrorCode;

    /// Parses a key of FindCoordinator. The group id may contain colons.
    fn from_str(text: &str) -> Result<ShareKey, ErrorCode> {
        let mut parts = text.rsplitn(3, ':');
        let mut parse = || {
            let partition = parts.next()?.parse().ok()?;
            let topic = parts.next()?.parse().ok()?;
            let group = parts.next().filter(|it| !it.trim().is_empty())?;
            Some(ShareKey { group: group.into(), topic, partition })
        };
        parse().ok_or(ErrorCode::InvalidRequest)
    }
}

/// The `delivery_state` of records that a member may acquire.
pub const AVAILABLE: i8 = 0;
/// The `delivery_state` of records that a member has accepted.
pub const ACKNOWLEDGED: i8 = 2;
/// The `delivery_state` of records that wait for their dead letters to be written (KIP-1191).
pub const ARCHIVING: i8 = 3;
/// The `delivery_state` of records that were rejected, or delivered too often.
pub const ARCHIVED: i8 = 4;

/// The stored state of a range of offsets. Locks are never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// [`AVAILABLE`], [`ACKNOWLEDGED`], [`ARCHIVING`] or [`ARCHIVED`].
    pub delivery_state: i8,
    /// How often each of the records was delivered.
    pub delivery_count: i16,
}

impl From<WireBatch> for StateBatch {
    fn from(batch: WireBatch) -> Self {
        let WireBatch { first_offset, last_offset, delivery_state, delivery_count } = batch;
        Self { first_offset, last_offset, delivery_state, delivery_count }
    }
}

impl From<StateBatch> for WireBatch {
    fn from(batch: StateBatch) -> Self {
        let StateBatch { first_offset, last_offset, delivery_state, delivery_count } = batch;
        Self { first_offset, last_offset, delivery_state, delivery_count }
    }
}

/// Converts batches to their form in messages and records, or back.
pub fn converted<A: Clone, B: From<A>>(batches: &[A]) -> Vec<B> {
    batches.iter().cloned().map(B::from).collect()
}

/// The state of a share partition, or a change to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// Rises when the group coordinator initializes the state or resets its offset.
    pub state_epoch: i32,
    /// The leader epoch of the partition's leader.
    pub leader_epoch: i32,
    /// All records below this offset are done. It may be [`NO_START_OFFSET`].
    pub start_offset: i64,
    /// How many records from the start offset on are done, or -1 if that is unknown (KIP-1226).
    pub delivery_complete_count: i32,
    /// The states of offsets from the start offset on, in ascending order.
    pub batches: Vec<StateBatch>,
}

/// A request to the share coordinator about one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateRequest {
    /// InitializeShareGroupState: creates the state, or resets it to this start offset.
    Initialize {
        /// The new state epoch.
        state_epoch: i32,
        /// The new start offset, or [`NO_START_OFFSET`].
        start_offset: i64,
    },
    /// ReadShareGroupState: returns the state, and fences the leaders of earlier epochs.
    Read {
        /// The leader epoch of the caller.
        leader_epoch: i32,
    },
    /// WriteShareGroupState: merges these batches into the state.
    Write(StoredState),
    /// ReadShareGroupStateSummary: returns the state without its batches.
    Summary,
    /// DeleteShareGroupState: removes the state.
    Delete,
}

/// Why a [`StateRequest`] has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateError {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// The error message for the client, if there is one.
    pub message: Option<String>,
}

/// The answer to a [`StateRequest`]. Only `Read` and `Summary` fill the state in.
pub type StateResult = Result<StoredState, StateError>;
