//! What may hold up the disk for seconds, and where records go meanwhile.
//!
//! A disk that is a file on its host ends a flush or a discard when the host has written all that
//! it kept, and does nothing else until then. So with `--io auto` a log's flushes and cuts begin
//! when no write past the page cache is in flight; from when one is wanted until it has ended all
//! shards write through the page cache, into files that get no space ahead, and the kernel is not
//! asked to write back: each of these would wait for the disk. `perf/DECISIONS.md` has the figures.
//!
//! Logs with `durability=synced` take no part: whoever writes to them waits for flushes.
//!
//! Invariant: what waits here is an operation in flight for its log, and begins within a second.

use std::sync::atomic::{AtomicUsize, Ordering};

use ringlog_machines::slab::Key;
use ringlog_storage::{DiskKind, DiskOp, Durability};

use super::segment_file::Way;
use super::{ShardCore, Shell};
use crate::config::Io;
use crate::memory::LogWrite;

/// What the shards tell each other of it.
#[derive(Debug, Default)]
pub struct DiskUse {
    /// Operations that may hold up the disk, wanted or under way.
    hold_ups: AtomicUsize,
    /// Writes past the page cache under way.
    direct_writes: AtomicUsize,
}

/// What a log's operation is to others while it is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Nothing.
    None,
    /// A write past the page cache: a hold-up would keep it waiting.
    Write,
    /// It may hold up the disk.
    HoldUp,
}

/// Operations of this shard's logs that wait to begin.
pub(super) type HoldUps = Vec<(Key, DiskOp<LogWrite>)>;

fn may_hold_up(kind: &DiskKind<LogWrite>) -> bool {
    match kind {
        DiskKind::Sync { .. }
        | DiskKind::Truncate { .. }
        | DiskKind::Replace { .. }
        | DiskKind::Retire { .. } => true,
        DiskKind::Create { .. }
        | DiskKind::Allocate { .. }
        | DiskKind::Write { .. }
        | DiskKind::Close
        | DiskKind::Remove { .. } => false,
    }
}

/// Has an operation ask for no space ahead: writes take what they need. Says whether it has more to
/// do.
pub(super) fn take_no_space(kind: &mut DiskKind<LogWrite>) -> bool {
    if let DiskKind::Create { size, .. } = kind {
        *size = 0;
    }
    !matches!(kind, DiskKind::Allocate { .. })
}

impl Shell {
    /// What an operation of a log is to others, unless it is a write through the page cache.
    pub(super) fn part(&self, kind: &DiskKind<LogWrite>, durability: Durability) -> Part {
        match kind {
            _ if self.shared.config.io != Io::Auto || durability == Durability::Synced => {
                Part::None
            }
            DiskKind::Write { .. } => Part::Write,
            kind if may_hold_up(kind) => Part::HoldUp,
            _ => Part::None,
        }
    }

    /// Whether the disk is held up, or about to be.
    pub(super) fn disk_is_held_up(&self) -> bool {
        self.shared.disk_use.hold_ups.load(Ordering::Relaxed) > 0
    }

    /// An operation that may hold up the disk is wanted.
    pub(super) fn hold_up(&mut self, slot: Key, op: DiskOp<LogWrite>) {
        self.shared.disk_use.hold_ups.fetch_add(1, Ordering::Relaxed);
        self.hold_ups.push((slot, op));
    }

    /// Those that wait begin if nobody waits for the disk.
    pub(super) fn begin_hold_ups(&mut self, core: &mut ShardCore) {
        if self.shared.disk_use.direct_writes.load(Ordering::Relaxed) == 0 {
            self.begin_hold_ups_now(core);
        }
    }

    /// They begin in any case: some logs cannot write through the page cache.
    pub(super) fn begin_hold_ups_now(&mut self, core: &mut ShardCore) {
        for (slot, op) in std::mem::take(&mut self.hold_ups) {
            self.submit_op(core, slot, op, Way::Main, Part::HoldUp, false);
        }
    }

    /// A write of that kind begins.
    pub(super) fn part_begun(&self, part: Part) {
        if part == Part::Write {
            self.shared.disk_use.direct_writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// An operation has ended.
    pub(super) fn part_ended(&self, part: Part) {
        let counter = match part {
            Part::None => return,
            Part::Write => &self.shared.disk_use.direct_writes,
            Part::HoldUp => &self.shared.disk_use.hold_ups,
        };
        counter.fetch_sub(1, Ordering::Relaxed);
    }
}
