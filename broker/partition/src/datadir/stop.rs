//! Clean shutdown, in Kafka's order (`broker/KRAFT.md` A5): write high watermarks, close every log,
//! write recovery points and log start offsets, and write the marker last. This module also names
//! the directories of deleted partitions.
//!
//! Invariant: the marker is written only if every log closed without an error, because Kafka and
//! Ringlog skip recovery when they find it.

use ringlog_storage::RecoveryHint;
use ringlog_storage::checkpoint::clean_shutdown::CLEAN_SHUTDOWN;
use ringlog_storage::checkpoint::offsets::{
    CLEANER_OFFSET, HIGH_WATERMARK, LOG_START, RECOVERY_POINT,
};
use ringlog_storage::checkpoint::{CleanShutdown, OffsetCheckpoint};
use ringlog_wire::Uuid;

use super::FileOperation;

/// The suffix of a deleted partition's directory.
pub const DELETE_SUFFIX: &str = "-delete";
/// The suffix of a directory that belongs to no partition of this node.
pub const STRAY_SUFFIX: &str = "-stray";
/// The suffix of a copy that is on its way between two directories of one broker.
pub const FUTURE_SUFFIX: &str = "-future";
/// The longest name that a directory can have, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// A partition's offsets, as written to the checkpoint files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The high watermark.
    pub high_watermark: i64,
    /// The recovery point: all records below it are flushed. After a clean stop it is the log end
    /// offset.
    pub flushed: i64,
    /// The log's first offset.
    pub log_start: i64,
    /// The log start offset that the log would have without a checkpoint.
    pub implied_start: i64,
    /// The log is compacted below this offset; 0 if it never was.
    pub cleaner_offset: i64,
}

impl PartitionEnd {
    /// Lowers the offsets for a truncation to `offset`, and returns them as a start would read
    /// them.
    pub fn lower_to(&mut self, offset: i64) -> RecoveryHint {
        let PartitionEnd { high_watermark, flushed, log_start, cleaner_offset, .. } = self;
        let [high_watermark, recovery_point, log_start, cleaner_offset] =
            [high_watermark, flushed, log_start, cleaner_offset].map(|it| {
                *it = offset.min(*it);
                *it
            });
        RecoveryHint { clean: false, high_watermark, recovery_point, log_start, cleaner_offset }
    }

    /// The entry for a log that could not be opened: it keeps its previous checkpoint values.
    pub fn unopened(topic: &str, partition: i32, hint: RecoveryHint) -> PartitionEnd {
        PartitionEnd {
            topic: topic.into(),
            partition,
            high_watermark: hint.high_watermark,
            flushed: hint.recovery_point,
            log_start: hint.log_start,
            // The first segment is unknown, so always record the log start offset.
            implied_start: 0,
            cleaner_offset: hint.cleaner_offset,
        }
    }
}

/// The files of a clean stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopPlan {
    /// The steps to run before the logs are closed.
    pub before_close: Vec<FileOperation>,
    /// The steps to run after every log is closed.
    pub after_close: Vec<FileOperation>,
}

/// Plans the files that a clean stop writes. `histories` writes the producer state that snapshots
/// leave out. `broker_epoch` is `None` if a log has failed or was not fully loaded, and then no
/// clean-shutdown marker is written.
pub fn stop_plan(
    ends: &[PartitionEnd],
    histories: FileOperation,
    broker_epoch: Option<i64>,
) -> StopPlan {
    let [high_watermarks, recovery_points, log_starts, cleaner_offsets] = checkpoint_steps(ends);
    let mut after_close = vec![recovery_points, log_starts, cleaner_offsets, histories];
    if let Some(broker_epoch) = broker_epoch {
        let marker = CleanShutdown { broker_epoch }.render();
        after_close.push(FileOperation::Replace(CLEAN_SHUTDOWN.into(), marker.into_bytes()));
    }
    StopPlan { before_close: vec![high_watermarks], after_close }
}

/// The checkpoints: high watermarks, recovery points, log starts, cleaner offsets. Also written
/// while running.
pub fn checkpoint_steps(ends: &[PartitionEnd]) -> [FileOperation; 4] {
    let step = |name: &str, offset: &dyn Fn(&PartitionEnd) -> Option<i64>| {
        let line = |end: &PartitionEnd| Some(((end.topic.clone(), end.partition), offset(end)?));
        let checkpoint = OffsetCheckpoint { offsets: ends.iter().filter_map(line).collect() };
        FileOperation::Replace(name.into(), checkpoint.render().into_bytes())
    };
    let inside_segment =
        |end: &PartitionEnd| (end.log_start > end.implied_start).then_some(end.log_start);
    [
        step(HIGH_WATERMARK, &|end| Some(end.high_watermark)),
        step(RECOVERY_POINT, &|end| Some(end.flushed)),
        step(LOG_START, &inside_segment),
        step(CLEANER_OFFSET, &|end| Some(end.cleaner_offset).filter(|offset| *offset > 0)),
    ]
}

/// The name under which a deleted topic's directory waits for its removal.
pub fn delete_dir(topic: &str, partition: i32, id: Uuid) -> String {
    set_aside(topic, partition, id, DELETE_SUFFIX)
}

/// The name under which a directory is kept that belongs to no partition of this node.
pub fn stray_dir(topic: &str, partition: i32, id: Uuid) -> String {
    set_aside(topic, partition, id, STRAY_SUFFIX)
}

/// `topic-partition.<32 hex>suffix`, the topic cut so that the name stays a file name.
fn set_aside(topic: &str, partition: i32, id: Uuid, suffix: &str) -> String {
    let tail = format!("-{partition}.{:032x}{suffix}", u128::from_be_bytes(id.0));
    let head = ringlog_wire::text::prefix(topic, NAME_BYTES_MAX - tail.len());
    format!("{head}{tail}")
}
