//! The topics in which coordinators keep their state, and the part of that state that backups have.

use serde::{Deserialize, Serialize};

use crate::names::SHARE_STATE_TOPIC;

/// The topic that stores groups and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that stores the state of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic of the schema registry. It has no coordinator, and clients see an ordinary topic.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// What a coordinator coordinates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CoordinatorKind {
    /// Groups and their offsets.
    Groups,
    /// Transactions.
    Transactions,
    /// The states of share partitions.
    Shares,
}

impl CoordinatorKind {
    /// All kinds.
    pub const ALL: [CoordinatorKind; 3] =
        [CoordinatorKind::Groups, CoordinatorKind::Transactions, CoordinatorKind::Shares];

    /// The internal topic that stores the state of this kind of coordinator.
    pub const fn topic(self) -> &'static str {
        match self {
            CoordinatorKind::Groups => OFFSETS_TOPIC,
            CoordinatorKind::Transactions => TRANSACTIONS_TOPIC,
            CoordinatorKind::Shares => SHARE_STATE_TOPIC,
        }
    }

    /// The kind of coordinator that uses this topic, if any.
    pub fn of_topic(name: &str) -> Option<CoordinatorKind> {
        CoordinatorKind::ALL.into_iter().find(|kind| kind.topic() == name)
    }
}

/// The offsets that one group has committed in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommittedOffsets {
    /// The group id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// The topic's id.
    pub topic_id: String,
    /// The index of each partition, with its offset and the string that the client stored with it.
    pub partitions: Vec<(i32, i64, String)>,
}

impl CommittedOffsets {
    /// Appends `entries` to the body of a backup.
    pub fn append(entries: &[CommittedOffsets], body: &mut Vec<u8>) {
        for entry in entries {
            serde_json::to_writer(&mut *body, entry).expect("plain data can be written as JSON");
            body.push(b'\n');
        }
    }
}
