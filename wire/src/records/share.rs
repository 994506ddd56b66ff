//! What the share coordinators write to `__share_group_state` (KIP-932). See [`super::coordinator`]
//! for the framing.

use super::coordinator::coordinator_records;
use crate::message::messages;
use crate::uuid::Uuid;

pub use crate::api::share_state::StateBatch;

coordinator_records! {
    /// One record of `__share_group_state`.
    ShareRecord {
        /// The whole state of a share partition. Its tombstone deletes the state.
        0 ShareSnapshot(SharePartitionKey, ShareSnapshotValue) 0-0, written |_| 0;
        /// A change to the state of a share partition.
        1 ShareUpdate(SharePartitionKey, ShareUpdateValue) 0-0, written |_| 0;
    }
}

messages! {
    /// Identifies a share partition.
    SharePartitionKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition index.
        partition: i32 => 0+;
    }

    /// The whole state of a share partition.
    ShareSnapshotValue, flexible 0 {
        /// The number of the latest snapshot of this share partition.
        snapshot_epoch: i32 => 0+;
        /// The state epoch, which rises when the state is initialized or reset.
        state_epoch: i32 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
        /// The offset below which all records are done, or -1 if there is none yet.
        start_offset: i64 => 0+;
        /// How many records from the start offset on are done, or -1 if that is unknown.
        delivery_complete_count: i32 => 0+, tag 0, default -1;
        /// When the state last changed, in milliseconds since 1970.
        create_timestamp: i64 => 0+;
        /// When this record was written, in milliseconds since 1970.
        write_timestamp: i64 => 0+;
        /// The states of ranges of offsets.
        state_batches: Vec<StateBatch> => 0+;
    }

    /// A change to the latest snapshot of a share partition.
    ShareUpdateValue, flexible 0 {
        /// The number of the latest snapshot of this share partition.
        snapshot_epoch: i32 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
        /// The new start offset, or -1 to keep the stored one.
        start_offset: i64 => 0+;
        /// How many records from the start offset on are done, or -1 if that is unknown.
        delivery_complete_count: i32 => 0+, tag 0, default -1;
        /// The states of ranges of offsets.
        state_batches: Vec<StateBatch> => 0+;
    }
}
