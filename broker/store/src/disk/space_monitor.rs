//! Keeps the [free space](ringlog_dirs::space) up to date: once a second, and sooner the faster the
//! volume fills. Shard 0 tells the operator when producers are refused and when they resume.

use std::sync::Arc;

use ringlog_dirs::log_dirs::LogDir;
use ringlog_dirs::space::Preallocation;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_storage::{DiskOp, DiskOpKind};

use crate::context::Context;
use crate::message::{StoreJob, StoreMessage};
use crate::pool::LogWrite;

/// A segment is preallocated only if this many bytes remain for producers. On a fuller volume, one
/// partition could hold unused space while other partitions are refused.
pub const PREALLOCATION_KEEP_BYTES: u64 = 1 << 30;
/// The volume is measured early once the shards have used 1/8 of the available space.
const MEASURE_SHARE: u64 = 8;
/// A space shortage is logged as over after this many ticks without one, so that a volume that
/// hovers at the limit causes only one log line.
const QUIET_TICKS: u32 = 3;

/// One shard's state for measuring the free space of one log directory.
#[derive(Debug)]
pub struct SpaceMonitor {
    dir: DirIndex,
    is_measuring: bool,
    /// Ticks until the logged shortage counts as over; 0 if there is none.
    shortage_ticks: u32,
}

impl SpaceMonitor {
    pub fn new(dir: DirIndex) -> SpaceMonitor {
        SpaceMonitor { dir, is_measuring: false, shortage_ticks: 0 }
    }

    /// Once a second.
    pub fn tick(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        let is_full = cx.dirs.open[self.dir].space.is_full();
        if is_full {
            cx.disk.dirs[self.dir].deleted_files.hurry();
        }
        settle(cx, self.dir);
        if cx.reactor.shard() == ShardId::FIRST {
            self.report(cx, is_full);
            self.measure(cx, is_full);
        }
    }

    /// At the end of a turn: measures early if this shard has used much of what is left.
    pub fn poll(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        let recent = cx.disk.dirs[self.dir].space.recent;
        let used = recent * MEASURE_SHARE * cx.settings.shards as u64;
        if used > 0 && !self.is_measuring && used > cx.dirs.open[self.dir].space.available() {
            settle(cx, self.dir);
            self.measure(cx, false);
        }
    }

    /// A measurement has ended.
    pub fn measured(&mut self) {
        self.is_measuring = false;
    }

    fn measure(&mut self, cx: &mut Context<'_, impl StoreMessage>, may_resume: bool) {
        if cx.is_stopping || self.is_measuring {
            return;
        }
        self.is_measuring = true;
        let dirs = Arc::clone(cx.dirs);
        let dir = self.dir;
        cx.spawn(dir, JobQueue::Unordered, move || {
            let log_dir = &dirs.open[dir];
            // The reserve must not be created where a disk was unmounted.
            if !dirs.are_several() || log_dir.check_mounted().is_ok() {
                log_dir.deleted.retry();
                log_dir.space.measure(may_resume);
            }
            StoreJob::SpaceMeasured(dir)
        });
    }

    fn report(&mut self, cx: &Context<'_, impl StoreMessage>, is_full: bool) {
        let LogDir { path: dir, space, .. } = &cx.dirs.open[self.dir];
        let free_bytes = space.metrics().free_bytes;
        let advice = OfflineCause::DiskFull.advice();
        match (is_full, self.shortage_ticks) {
            (true, 0) => tracing::error!(free_bytes, dir, "producers are refused: {advice}"),
            (false, 1) => {
                tracing::info!(free_bytes, dir, "there is disk space for producers again")
            }
            _ => {}
        }
        let left = self.shortage_ticks.saturating_sub(1);
        self.shortage_ticks = if is_full { QUIET_TICKS } else { left };
    }
}

fn settle(cx: &mut Context<'_, impl StoreMessage>, dir: DirIndex) {
    let account = &mut cx.disk.dirs[dir].space;
    if account.is_settled() {
        return;
    }
    cx.logs.review();
    let log = |log_key| cx.logs.get(log_key).filter(|it| it.dir == dir).map(|it| &it.partition.log);
    let unwritten = cx.logs.by_dir[dir].unwritten_bytes;
    account.preallocations.retain(|it| log(it.log_key).is_some_and(|log| log.is_in_flight(it.id)));
    account.settle(&cx.dirs.open[dir].space, unwritten);
}

/// Charges the space that `op` preallocates, if any. Returns false if there is not enough space.
pub fn may_preallocate(
    cx: &mut Context<'_, impl StoreMessage>,
    log_key: LogKey,
    op: &DiskOp<LogWrite>,
) -> bool {
    let bytes = match op.kind {
        DiskOpKind::Create { size, .. } => size,
        DiskOpKind::Allocate { from, to } => to - from,
        _ => return true,
    };
    let wanted = Preallocation { log_key, id: op.id, bytes };
    let space = &cx.log_dir(log_key).space;
    cx.disk.dirs[cx.logs.dir_of(log_key)].space.preallocate(space, wanted, PREALLOCATION_KEEP_BYTES)
}
