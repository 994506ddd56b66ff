//! A shard's journals. They turn the appends of all logs in one turn of the event loop into one
//! write, for which the acknowledgements wait. The logs write their segments later, in large
//! pieces.
//!
//! A shard has up to two journals in each log directory. The *cached* one is written to the page
//! cache, and serves logs with the durability `written`. The *flushed* one is written to the disk
//! and flushed, and serves logs with `synced`.
//!
//! Each journal has a [`JournalPolicy`](ringlog_storage::journal::JournalPolicy), which decides
//! what is journaled and when room is reclaimed. This module tells it the shard's state, and
//! [`writing`] does the writes that it asks for.

mod writing;

use std::io;
use std::time::Instant;

use ringlog_dirs::log_dirs::LogDirs;
use ringlog_dirs::scheduler::IoClass;
use ringlog_ids::DirIndex;
use ringlog_partition::slab::LogKey;
use ringlog_shard::fs::File;
use ringlog_storage::journal::{
    BypassReason, FileJob, JournalConditions, JournalKind, JournalName, WriteRoute,
};

use self::writing::Journal;
use crate::context::Context;
use crate::disk::space_monitor::PREALLOCATION_KEEP_BYTES;
use crate::message::StoreMessage;
use crate::table::OpenLogs;

/// The journals of a shard, by their log directory and their [`JournalKind`].
#[derive(Default)]
pub struct Journals(Vec<[Option<Journal>; 2]>);

impl Journals {
    /// No journals yet, for this many log directories.
    pub fn new(dirs: usize) -> Journals {
        Journals((0..dirs).map(|_| Default::default()).collect())
    }

    /// Begins to use an empty journal.
    pub fn open(&mut self, dirs: &LogDirs, dir: DirIndex, name: JournalName, file: File) {
        self.0[dir][name.kind as usize] = Some(Journal::new(dirs, dir, name, file));
    }

    fn all(&self) -> impl Iterator<Item = &Journal> {
        self.0.iter().flatten().flatten()
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Journal> {
        self.0.iter_mut().flatten().flatten()
    }

    /// Before the logs of a turn are committed: journals their new records, so that the same commit
    /// can acknowledge them.
    pub fn begin_commit(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        // In a shortage, a journal makes its logs write their segments, which frees memory.
        // Unwritten records cannot be evicted, and requests and reads need the other half.
        let is_short_of_memory = std::mem::take(&mut cx.disk.is_short_of_memory)
            || cx.logs.held_bytes > cx.reactor.pool().budget_bytes() as u64 / 2;
        for (dir, journals) in DirIndex::enumerate(&mut self.0) {
            let available = cx.dirs.open[dir].space.available();
            let scheduler = &cx.disk.dirs[dir].scheduler;
            let has_queued_writes = scheduler.queued(IoClass::Behind).next().is_some();
            let now = cx.reactor.now();
            let policies = journals.iter().flatten().map(|journal| &journal.policy);
            let wanted = policies.map(|policy| policy.input_bytes_wanted(now)).max().unwrap_or(0);
            let conditions = JournalConditions {
                is_stopping: cx.is_stopping,
                has_stranded_logs: !cx.disk.dirs[dir].fences.stranded.is_empty(),
                spare_disk_bytes: available.saturating_sub(PREALLOCATION_KEEP_BYTES),
                is_volume_behind: scheduler.is_behind(now),
                has_queued_writes,
                waiting_input_bytes: cx.reactor.waiting_input_bytes(wanted),
                has_other_disks: cx.dirs.are_several(),
                shards: cx.settings.shards as u64,
                is_short_of_memory: is_short_of_memory
                    || cx.logs.by_dir[dir].held_bytes > cx.memory_per_dir() / 2,
            };
            for journal in journals.iter_mut().flatten() {
                journal.policy.begin_turn(now, cx.logs, &conditions);
                if journal.policy.is_gathering() {
                    cx.disk.dirs[dir].scheduler.note_backpressure(now);
                }
                if !cx.is_stopping {
                    journal.rotate(cx);
                }
            }
        }
        // The logs stay marked, because their commits follow.
        for index in 0..cx.logs.dirty().len() {
            cx.logs.prefetch_ahead(cx.logs.dirty()[index..].iter());
            self.offer(cx, cx.logs.dirty()[index]);
        }
        self.write(cx);
    }

    /// Tells a log whether its new records go into a journal, or straight into their segment.
    pub fn offer(&mut self, cx: &mut Context<'_, impl StoreMessage>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        // A log that is leaving must get its records into its segments anyway. Nobody waits for the
        // acknowledgements of a follower that is far behind. A journal would only add a write.
        let is_awaited = !replica.is_leaving() && !replica.is_far_behind();
        let log = &mut replica.partition.log;
        let kind = log.journal_kind() as usize;
        let route = match &mut self.0[replica.dir][kind] {
            Some(journal) => {
                journal.policy.route(log_key, log, &mut replica.journals[kind], is_awaited)
            }
            None => WriteRoute::Segment(BypassReason::NoJournal),
        };
        log.write_behind(route.is_write_behind());
    }

    /// Writes what was offered, unless it has to wait. Returns whether anything was done.
    pub fn write(&mut self, cx: &mut Context<'_, impl StoreMessage>) -> bool {
        let mut has_written = false;
        for journal in self.all_mut() {
            has_written |= journal.write(cx);
        }
        has_written
    }

    /// A submitted write or a flush of a journal has ended.
    pub fn disk_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        dir: DirIndex,
        kind: JournalKind,
        result: io::Result<()>,
    ) {
        let journal = self.0[dir][kind as usize].as_mut().expect("it began the operation");
        journal.disk_done(cx, result);
    }

    /// A job on a file of a journal has ended.
    pub fn file_job_done(
        &mut self,
        cx: &Context<'_, impl StoreMessage>,
        dir: DirIndex,
        kind: JournalKind,
        job: FileJob,
        result: io::Result<Option<File>>,
    ) {
        let journal = self.0[dir][kind as usize].as_mut().expect("it began the job");
        journal.file_job_done(cx, job, result);
    }

    /// When a journal needs the next commit even if nothing happens.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.all().filter_map(|journal| journal.policy.deadline(now)).min()
    }

    /// Once a second.
    pub fn tick(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        for journal in self.all_mut() {
            journal.policy.tick(cx.reactor.now(), cx.logs);
        }
    }

    /// Asserts the invariants of every journal.
    pub fn check_invariants(&self, logs: &OpenLogs) {
        for journal in self.all() {
            journal.policy.check_invariants(logs);
        }
    }

    /// The bytes of the fullest journal that cannot be reused yet.
    pub fn used_bytes(&self) -> u64 {
        self.all().map(|journal| journal.policy.used_bytes()).max().unwrap_or(0)
    }

    /// Whether every log directory has journals, and their last writes have succeeded.
    pub fn is_sound(&self) -> bool {
        self.0.iter().all(|of_dir| of_dir.iter().any(Option::is_some))
            && self.all().all(|journal| !journal.policy.has_failed())
    }
}
