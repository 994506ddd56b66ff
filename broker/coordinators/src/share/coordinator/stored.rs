//! The state of one share partition in its coordinator, and the records that hold it.

use ringlog_ids::WallTime;
use ringlog_wire::records::share::{
    SharePartitionKey, ShareRecord, ShareSnapshotValue, ShareUpdateValue,
};

use super::batches::StateBatches;
use crate::share::state::{NO_START_OFFSET, ShareKey, StoredState, converted};

/// A share partition's last snapshot, with the later updates applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredShareState {
    /// Counts the snapshots from 0. Nothing depends on it, but Kafka's records have it.
    pub snapshot_epoch: i32,
    /// The offset of the first record that a load needs, which is the last snapshot.
    pub snapshot_offset: i64,
    /// How many updates follow that snapshot.
    pub updates: u32,
    /// When a request last caused a snapshot, in wall-clock milliseconds.
    pub create_timestamp: i64,
    pub state_epoch: i32,
    /// The highest leader epoch that has read the state.
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: StateBatches,
}

/// What an update record changes.
pub(super) struct ShareStateUpdate {
    pub leader_epoch: i32,
    /// [`NO_START_OFFSET`] keeps the start offset.
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: StateBatches,
}

impl StoredShareState {
    /// The state of a share partition before its first record, which is at `offset`.
    pub fn empty(offset: i64) -> StoredShareState {
        StoredShareState {
            snapshot_epoch: -1,
            snapshot_offset: offset,
            updates: 0,
            create_timestamp: 0,
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: NO_START_OFFSET,
            delivery_complete_count: -1,
            batches: StateBatches::default(),
        }
    }

    /// The state without its batches.
    pub fn summary(&self) -> StoredState {
        StoredState {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            batches: Vec::new(),
        }
    }

    /// Applies an update, and cuts it down to the offsets that it has changed.
    pub fn apply(&mut self, update: &mut ShareStateUpdate) {
        if update.start_offset != NO_START_OFFSET {
            self.start_offset = update.start_offset;
        }
        self.leader_epoch = self.leader_epoch.max(update.leader_epoch);
        self.delivery_complete_count = update.delivery_complete_count;
        self.updates = self.updates.saturating_add(1);
        update.batches.cut(self.start_offset);
        self.batches.cut(self.start_offset);
        self.batches.add(&update.batches);
    }

    /// Applies the snapshot at `offset`. Kafka writes the leader epoch 0 when it resets a share
    /// partition, and still fences by the earlier epoch.
    pub fn replace(&mut self, value: &ShareSnapshotValue, offset: i64) {
        *self = StoredShareState {
            snapshot_epoch: value.snapshot_epoch,
            snapshot_offset: offset,
            updates: 0,
            create_timestamp: value.create_timestamp,
            state_epoch: value.state_epoch,
            leader_epoch: self.leader_epoch.max(value.leader_epoch),
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            batches: StateBatches::new(converted(&value.state_batches)),
        };
    }

    /// Makes the next snapshot, which the caller writes at `offset`.
    pub fn snapshot(&mut self, key: &ShareKey, offset: i64, wall_time: WallTime) -> ShareRecord {
        self.snapshot_epoch = self.snapshot_epoch.checked_add(1).unwrap_or(0);
        self.snapshot_offset = offset;
        self.updates = 0;
        let value = ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            create_timestamp: self.create_timestamp,
            write_timestamp: wall_time.millis(),
            state_batches: converted(self.batches.as_slice()),
        };
        ShareRecord::ShareSnapshot { key: record_key(key), value: Some(value) }
    }

    /// The record of the update that was applied last.
    pub fn update_record(&self, key: &ShareKey, update: &ShareStateUpdate) -> ShareRecord {
        let value = ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            state_batches: converted(update.batches.as_slice()),
        };
        ShareRecord::ShareUpdate { key: record_key(key), value: Some(value) }
    }
}

impl ShareStateUpdate {
    pub fn of(value: &ShareUpdateValue) -> ShareStateUpdate {
        ShareStateUpdate {
            leader_epoch: value.leader_epoch,
            start_offset: value.start_offset,
            delivery_complete_count: value.delivery_complete_count,
            batches: StateBatches::new(converted(&value.state_batches)),
        }
    }
}

/// The record that deletes a share partition.
pub(super) fn tombstone(key: &ShareKey) -> ShareRecord {
    ShareRecord::ShareSnapshot { key: record_key(key), value: None }
}

/// The share partition that a record's key names.
pub(super) fn key_of(key: SharePartitionKey) -> ShareKey {
    ShareKey { group: key.group_id.into(), topic: key.topic_id, partition: key.partition }
}

fn record_key(key: &ShareKey) -> SharePartitionKey {
    SharePartitionKey {
        group_id: String::from(&*key.group),
        topic_id: key.topic,
        partition: key.partition,
    }
}
