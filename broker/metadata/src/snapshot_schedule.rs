//! When the metadata log gets a snapshot, and when old snapshots and the records before them are
//! deleted: the rules of Kafka's `SnapshotGenerator` and `KafkaRaftLog.maybeClean`.
//!
//! Invariants: the newest snapshot is never deleted, and the log is kept from the oldest snapshot's
//! end offset on.

use std::collections::VecDeque;

use crate::snapshot::SnapshotId;

/// Kafka's settings for taking and deleting metadata snapshots.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotSettings {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub bytes_between: u64,
    /// `metadata.log.max.snapshot.interval.ms`. 0 disables time-based snapshots.
    pub interval_ms: i64,
    /// `metadata.max.retention.bytes`, for the log and all snapshots; negative is no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative is no limit.
    pub retention_ms: i64,
}

/// A durable snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotFile {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// When the snapshot was written, in wall-clock milliseconds.
    pub written_ms: i64,
}

/// The snapshots of one metadata log. All times are wall clock milliseconds.
#[derive(Debug)]
pub struct SnapshotSchedule {
    settings: SnapshotSettings,
    /// The durable snapshots, oldest first.
    files: VecDeque<SnapshotFile>,
    /// Bytes appended to the log since the last snapshot was begun.
    new_bytes: u64,
    /// While a snapshot is being written: the `new_bytes` that it covers.
    writing: Option<u64>,
}

impl SnapshotSchedule {
    /// Starts from the snapshots on disk, oldest first.
    pub fn new(settings: SnapshotSettings, files: Vec<SnapshotFile>) -> SnapshotSchedule {
        SnapshotSchedule { settings, files: files.into(), new_bytes: 0, writing: None }
    }

    /// Notes that `bytes` more bytes were appended to the log.
    pub fn appended(&mut self, bytes: u64) {
        self.new_bytes += bytes;
    }

    /// Whether the snapshot `id` must be written now. If so, the caller must call
    /// [`SnapshotSchedule::ended`] afterwards.
    pub fn begin(&mut self, now_ms: i64, id: SnapshotId) -> bool {
        let newest = self.files.back();
        if self.writing.is_some() || newest.is_some_and(|newest| newest.id >= id) {
            return false;
        }
        let SnapshotSettings { bytes_between, interval_ms, .. } = self.settings;
        let is_old = newest.is_none_or(|newest| now_ms - newest.written_ms >= interval_ms);
        if self.new_bytes >= bytes_between || (interval_ms > 0 && is_old) {
            self.writing = Some(std::mem::take(&mut self.new_bytes));
        }
        self.writing.is_some()
    }

    /// Notes that the snapshot is durable. `None` means that writing failed, so a snapshot is still
    /// due.
    pub fn ended(&mut self, file: Option<SnapshotFile>) {
        let covered = self.writing.take().expect("a snapshot was begun");
        match file {
            Some(file) => self.files.push_back(file),
            None => self.new_bytes += covered,
        }
    }

    /// Removes and returns the oldest snapshot if it is too old, or if all snapshots plus a log of
    /// `log_bytes` exceed the size limit. The newest snapshot is never removed.
    pub fn take_expired(&mut self, now_ms: i64, log_bytes: u64) -> Option<SnapshotId> {
        if self.files.len() <= 1 {
            return None;
        }
        let oldest = self.files.front()?;
        let bytes = log_bytes + self.files.iter().map(|file| file.bytes).sum::<u64>();
        let exceeds = |value: i64, limit: i64| limit >= 0 && value > limit;
        let has_expired = exceeds(bytes as i64, self.settings.retention_bytes)
            || exceeds(now_ms - oldest.written_ms, self.settings.retention_ms);
        has_expired.then(|| self.files.pop_front()).flatten().map(|file| file.id)
    }

    /// Notes that a snapshot from the leader has replaced the log. Returns the older snapshots.
    pub fn replace_all(&mut self, file: SnapshotFile) -> Vec<SnapshotId> {
        self.new_bytes = 0;
        let older = std::mem::replace(&mut self.files, [file].into()).into_iter();
        older.map(|old| old.id).filter(|id| *id != file.id).collect()
    }

    /// The offset below which the log may be deleted.
    pub fn log_start_offset(&self) -> i64 {
        self.files.front().map_or(0, |oldest| oldest.id.end_offset)
    }
}
