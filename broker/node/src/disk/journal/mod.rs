//! A shard's journals. They turn the appends of all logs in a turn into one write, for which the
//! acknowledgements wait. The logs write their segments later, in large pieces.
//!
//! A journal only saves time. Whenever it cannot take a log's records, the log writes them at once,
//! and the acknowledgements wait for that write. [`Journals::offer`] has all reasons for this.
//!
//! [`ringlog_storage::journal`] has the format and the replay. Here, [`writing`] writes a journal,
//! [`room`] decides when its space is reused, and [`fences`] makes outdated entries void.

pub mod room;
mod writing;

use std::io;
use std::time::Instant;

use ringlog_dirs::log_dirs::LogDir;
use ringlog_ids::DirIndex;
use ringlog_metrics::DiskKindOf;
use ringlog_partition::slab::LogKey;
use ringlog_shard::fs::File;
use ringlog_storage::journal::{Kind, Name};

use self::writing::Journal;
use crate::context::Context;
use crate::disk::space_monitor::PREALLOCATION_KEEP_BYTES;

/// Each second, this many logs are written because they have waited longest. So a quiet broker's
/// segments are complete within a second.
const LOGS_PER_TICK: usize = 16;
/// With more waiting logs than this, those writes would never catch up. The logs are then left to
/// the round of checkpoints, so that each costs one write in a minute.
const QUIET_LOGS_MAX: u64 = 128;

/// The journals of a shard, by their log directory and their [`Kind`].
#[derive(Default)]
pub struct Journals(Vec<[Option<Journal>; 2]>);

impl Journals {
    /// No journals yet, for this many log directories.
    pub fn new(dirs: usize) -> Journals {
        Journals((0..dirs).map(|_| Default::default()).collect())
    }

    /// Begins to use an empty journal.
    pub fn open(&mut self, cx: &Context<'_>, dir: DirIndex, name: Name, file: File) {
        self.0[dir][name.kind as usize] = Some(Journal::new(&cx.shared.dirs, dir, name, file));
    }

    fn all(&self) -> impl Iterator<Item = &Journal> {
        self.0.iter().flatten().flatten()
    }

    fn each(&mut self) -> impl Iterator<Item = &mut Journal> {
        self.0.iter_mut().flatten().flatten()
    }

    /// Before the logs of a turn are committed: journals their new records, so that the same commit
    /// can acknowledge them.
    pub fn begin_commit(&mut self, cx: &mut Context<'_>) {
        let is_short = std::mem::take(&mut cx.disk.is_short_of_memory)
            || cx.logs.held_bytes > cx.core.pool().budget_bytes() as u64 / 2;
        for (dir, journals) in DirIndex::enumerate(&mut self.0) {
            let LogDir { journal_bytes, space, .. } = &cx.shared.dirs.open[dir];
            let is_short = is_short || cx.logs.by_dir[dir].held_bytes > cx.memory_per_dir() / 2;
            // Without preallocation, another process could take the space of acknowledged records.
            // The files of all journals may also still grow.
            let growth = 2 * journal_bytes * cx.shared.config.shards as u64;
            let has_space = space.available() > PREALLOCATION_KEEP_BYTES + growth;
            // No pin keeps the entries of a stranded log from being overwritten.
            let may_write = !cx.world.stopping && cx.disk.dirs[dir].fences.stranded.is_empty();
            for journal in journals.iter_mut().flatten() {
                journal.prepare(cx, may_write && has_space && !is_short);
            }
        }
        for index in 0..cx.logs.dirty().len() {
            cx.logs.prefetch_ahead(cx.logs.dirty()[index..].iter());
            self.offer(cx, cx.logs.dirty()[index]);
        }
        self.write(cx);
    }

    /// Decides whether a log's new records go into a journal, or straight into their segment.
    pub fn offer(&mut self, cx: &mut Context<'_>, slot: LogKey) {
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        // A log can leave the table only when its segments have all records.
        let is_leaving = hosted.deleted
            || hosted.is_switching()
            || hosted.partition.requested_truncation().is_some();
        let log = &hosted.partition.log;
        let journal = self.0[hosted.dir][log.journal_kind() as usize].as_mut();
        let journal = journal.filter(|_| !is_leaving && !log.is_failed());
        let is_behind = journal.is_some_and(|journal| journal.accepts(slot, hosted));
        hosted.partition.log.write_behind(is_behind);
    }

    /// Writes what was offered, unless it has to wait. Returns whether anything was done.
    pub fn write(&mut self, cx: &mut Context<'_>) -> bool {
        self.each().fold(false, |has_written, journal| journal.write(cx) | has_written)
    }

    /// An operation of a journal on the ring has ended.
    pub fn disk_done(
        &mut self,
        cx: &mut Context<'_>,
        (dir, kind): (DirIndex, Kind),
        operation: DiskKindOf,
        result: io::Result<()>,
    ) {
        let journal = self.0[dir][kind as usize].as_mut().expect("it began the operation");
        journal.disk_done(cx, operation, result);
    }

    /// When [`Journals::write`] has something to do.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        self.all().filter_map(|journal| journal.deadline(cx)).min()
    }

    /// Once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for journal in self.each().filter(|it| it.room.waiting_pins() <= QUIET_LOGS_MAX) {
            journal.room.demand(cx.logs, u64::MAX, LOGS_PER_TICK);
        }
    }

    /// The bytes of the fullest journal that cannot be reused yet.
    pub fn used_bytes(&self) -> u64 {
        self.all().map(|journal| journal.room.used()).max().unwrap_or(0)
    }

    /// Whether every log directory has journals, and their last writes have succeeded.
    pub fn is_sound(&self) -> bool {
        self.0.iter().all(|it| it.iter().any(Option::is_some))
            && self.all().all(|it| !it.has_failed)
    }
}
