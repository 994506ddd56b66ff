//! Writes snapshots of the metadata log in the background, and deletes the snapshots and segments
//! that [`SnapshotSchedule`] no longer needs.
//!
//! Invariant: a snapshot holds only committed records, and is durable before anything that it
//! replaces is deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_machines::datadir::METADATA_DIR;
use ringlog_machines::metadata::snapshot::{self, SnapshotId};
use ringlog_machines::metadata::snapshot_schedule::{SnapshotFile, SnapshotSchedule};
use ringlog_machines::slab::Key;

use crate::node::context::Context;
use crate::node::message::Completion;

/// The delay in milliseconds before a failed snapshot is tried again.
const RETRY_MS: i64 = 10_000;

/// The snapshots of the metadata log.
pub struct Snapshots {
    schedule: SnapshotSchedule,
    /// The metadata log.
    slot: Key,
    /// When the log's last batch was appended, by the wall clock.
    last_append_ms: i64,
    /// No snapshot is begun before this, on the steady clock.
    retry_ms: i64,
}

impl Snapshots {
    /// Creates the snapshot state for the log in `slot`. Call it after the controller's first
    /// write.
    pub fn new(cx: &Context<'_>, slot: Key, schedule: SnapshotSchedule) -> Snapshots {
        Snapshots { schedule, slot, last_append_ms: cx.core.wall_ms(), retry_ms: 0 }
    }

    /// A batch of that size was appended to the log.
    pub fn appended(&mut self, now_ms: i64, bytes: usize) {
        self.last_append_ms = now_ms;
        self.schedule.appended(bytes as u64);
    }

    /// The size of the newest snapshot.
    pub fn newest_bytes(&self) -> u64 {
        self.schedule.newest().map_or(0, |file| file.bytes)
    }

    /// Once a tick: deletes what has expired, and begins a snapshot if one is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.trim(cx);
        // Leave the remaining space for metadata records and committed offsets.
        if cx.shared.space.is_full() {
            return;
        }
        let (id, written_ms) = (SnapshotId::of(&cx.world.image), cx.core.wall_ms());
        if cx.core.steady_ms() < self.retry_ms || !self.schedule.begin(written_ms, id) {
            return;
        }
        let (image, data) = (Arc::clone(&cx.world.image), cx.shared.data.clone());
        let last_append_ms = self.last_append_ms;
        cx.run_background(self.newest_bytes(), move || {
            let bytes = snapshot::encode(&image, last_append_ms);
            let file = SnapshotFile { id, bytes: bytes.len() as u64, written_ms };
            let written = data.replace(path_of(id), &bytes);
            Completion::SnapshotWritten(written.map(|()| file))
        });
    }

    /// An attempt to write a snapshot has ended.
    pub fn written(&mut self, cx: &mut Context<'_>, result: io::Result<SnapshotFile>) {
        self.schedule.ended(result.as_ref().ok().copied());
        match result {
            Ok(SnapshotFile { id, bytes, .. }) => {
                tracing::info!(end_offset = id.end_offset, bytes, "wrote a metadata snapshot");
                // The next start then skips the older segments, and they can be deleted whole.
                if let Some(hosted) = cx.logs.get_mut(self.slot) {
                    hosted.partition.log.roll_now();
                    cx.logs.touch(self.slot);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a metadata snapshot cannot be written: retrying");
                self.retry_ms = cx.core.steady_ms() + RETRY_MS;
            }
        }
    }

    fn trim(&mut self, cx: &mut Context<'_>) {
        let Some(hosted) = cx.logs.get_mut(self.slot) else { return };
        let log = &mut hosted.partition.log;
        let expired = self.schedule.take_expired(cx.core.wall_ms(), log.size_bytes());
        if self.schedule.log_start_offset() > log.log_start_offset() {
            log.advance_log_start(self.schedule.log_start_offset());
            cx.logs.touch(self.slot);
        }
        if let Some(id) = expired {
            cx.logs.deleted_files.schedule(vec![path_of(id)], cx.core.steady_ms());
        }
    }
}

fn path_of(id: SnapshotId) -> PathBuf {
    Path::new(METADATA_DIR).join(id.file_name())
}
