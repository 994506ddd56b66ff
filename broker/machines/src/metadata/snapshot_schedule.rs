//! When the metadata log gets a snapshot, and when old snapshots and the records before them are
//! deleted: the rules of Kafka's `SnapshotGenerator` and `KafkaRaftLog.maybeClean`.
//!
//! Invariants: the newest snapshot is never deleted, and the log is kept from the oldest one on.

use std::collections::VecDeque;

use super::snapshot::SnapshotId;

/// Kafka's settings.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotSettings {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub bytes_between: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 switches snapshots by time off.
    pub interval_ms: i64,
    /// `metadata.max.retention.bytes`, for the log and all snapshots; negative is no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative is no limit.
    pub retention_ms: i64,
}

/// A durable snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotFile {
    /// Which one.
    pub id: SnapshotId,
    /// Its size.
    pub bytes: u64,
    /// When it was written, by the wall clock.
    pub written_ms: i64,
}

/// The snapshots of one metadata log. All times are wall clock milliseconds.
#[derive(Debug)]
pub struct SnapshotSchedule {
    settings: SnapshotSettings,
    /// Oldest first.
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

    /// The log has so many more bytes that are in no snapshot.
    pub fn appended(&mut self, bytes: u64) {
        self.new_bytes += bytes;
    }

    /// Whether the snapshot `id` is to be written now. If so, [`SnapshotSchedule::ended`] follows.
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

    /// The snapshot is durable, or could not be written (`None`) and is still due.
    pub fn ended(&mut self, file: Option<SnapshotFile>) {
        let covered = self.writing.take().expect("a snapshot was begun");
        match file {
            Some(file) => self.files.push_back(file),
            None => self.new_bytes += covered,
        }
    }

    /// Gives up the oldest snapshot if it is too old, or if all of them and a log of `log_bytes`
    /// are too large together.
    pub fn take_expired(&mut self, now_ms: i64, log_bytes: u64) -> Option<SnapshotId> {
        let oldest = self.files.front().filter(|_| self.files.len() > 1)?;
        let bytes = log_bytes + self.files.iter().map(|file| file.bytes).sum::<u64>();
        let exceeds = |value: i64, limit: i64| limit >= 0 && value > limit;
        let has_expired = exceeds(bytes as i64, self.settings.retention_bytes)
            || exceeds(now_ms - oldest.written_ms, self.settings.retention_ms);
        has_expired.then(|| self.files.pop_front()).flatten().map(|file| file.id)
    }

    /// The offset below which the log may be deleted.
    pub fn log_start_offset(&self) -> i64 {
        self.files.front().map_or(0, |oldest| oldest.id.end_offset)
    }

    /// The newest snapshot.
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.files.back().copied()
    }
}
