//! Reading ahead: while a part of a log's files is sent to a reader who catches up, the disk reads
//! the next one.
//!
//! A reader catches up when a cold read of his begins where another one ended. Each has one part
//! ahead of him, which is what hides the disk behind the network, or the other way round.
//!
//! Invariants: what was read ahead is given back within two seconds if nobody comes for it, and at
//! once if anybody else lacks memory; it never takes more than a share of the pool.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use ringlog_machines::slab::{Key, Slab};
use ringlog_shard::buf::{ReadBuf, Slice};
use ringlog_storage::{DiskPlan, ReadPlan};

use super::reads::{ColdRead, ReadFor, Reader, within_a_read};
use super::{ShardCore, Shell};

/// The part of the pool that may hold what nobody asked for yet: one in this many.
const AHEAD_SHARE: usize = 8;
/// Ends of cold reads that are remembered: as many readers can catch up at the same time.
const ENDS_MAX: usize = 64;
/// How long a part waits for its reader.
const PATIENCE: Duration = Duration::from_secs(1);

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// Where the latest cold reads ended: log and next offset.
    ends: VecDeque<(Key, i64)>,
    parts: Slab<Part>,
}

#[derive(Debug)]
struct Part {
    slot: Key,
    plan: DiskPlan,
    /// What it takes of the pool.
    memory_bytes: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    /// The disk is at it; perhaps somebody waits for it already.
    Reading(Option<ColdRead>),
    Read(Slice, Instant),
}

impl Ahead {
    /// A cold read of a log from `from` on ended at `next`. Says whether it began where another
    /// one had ended.
    fn note_end(&mut self, slot: Key, from: i64, next: i64) -> bool {
        let before = self.ends.iter().position(|end| *end == (slot, from));
        if let Some(at) = before {
            self.ends.remove(at);
        }
        if self.ends.len() == ENDS_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back((slot, next));
        before.is_some()
    }

    fn find(&self, slot: Key, plan: &DiskPlan) -> Option<Key> {
        self.parts.keys().find(|key| {
            let part = self.parts.get(*key).expect("it is listed");
            let (ours, theirs) = (&part.plan, plan);
            part.slot == slot
                && (ours.file, ours.at, ours.skip) == (theirs.file, theirs.at, theirs.skip)
        })
    }

    fn memory_bytes(&self) -> usize {
        let bytes = |key| self.parts.get(key).map_or(0, |part| part.memory_bytes);
        self.parts.keys().map(bytes).sum()
    }

    fn drop_read(&mut self, is_dropped: impl Fn(Instant) -> bool) {
        let keys: Vec<Key> = self.parts.keys().collect();
        for key in keys {
            let part = self.parts.get(key).expect("it is listed");
            if matches!(part.state, State::Read(_, since) if is_dropped(since)) {
                self.parts.remove(key);
            }
        }
    }

    /// Gives back what nobody came for. To be called once a second.
    pub(super) fn expire(&mut self, now: Instant) {
        self.drop_read(|since| now >= since + PATIENCE);
    }

    /// Gives back all that nobody waits for.
    pub(super) fn give_up(&mut self) {
        self.drop_read(|_| true);
    }
}

impl Shell {
    /// Answers a read with what was read ahead, now or when it comes; returns it if there is
    /// nothing for it.
    pub(super) fn find_ahead(
        &mut self,
        core: &mut ShardCore,
        read: ColdRead,
        plan: &DiskPlan,
    ) -> Option<ColdRead> {
        let Some(key) = self.ahead.find(read.slot, plan) else { return Some(read) };
        let part = self.ahead.parts.get_mut(key).expect("it was just found");
        match &mut part.state {
            State::Reading(Some(_)) => return Some(read),
            State::Reading(nobody) => *nobody = Some(read),
            State::Read(whole, _) => {
                let (plan, whole) = (part.plan.clone(), whole.clone());
                self.ahead.parts.remove(key);
                self.read_came(core, read, &plan, &whole, Some(&whole));
            }
        }
        None
    }

    /// A read is about to be answered with records up to `next`: if its reader catches up, what he
    /// will ask for next is read.
    pub(super) fn read_ahead(&mut self, core: &mut ShardCore, read: &ColdRead, next: i64) {
        let ReadFor::Fetch { from, upto, bytes_max, .. } = read.purpose else { return };
        if !self.ahead.note_end(read.slot, from, next) || self.stopping {
            return;
        }
        let Some(hosted) = self.logs.get(read.slot) else { return };
        let plan = hosted.partition.log.read(next, upto, bytes_max, true).map(within_a_read);
        // The first read of another segment opens it.
        let Ok(ReadPlan::Disk(plan)) = plan else { return };
        let Some(file) = self.read_handle(read.slot, plan.file) else { return };
        let is_idle = self.read_turns.is_idle(core.now(), plan.bytes);
        if !is_idle || self.ahead.find(read.slot, &plan).is_some() {
            return;
        }
        let Some(buffer) = core.pool().read_buf(plan.bytes) else { return };
        let memory_bytes = buffer.capacity();
        let allowed = core.pool().budget_bytes() / AHEAD_SHARE;
        if self.ahead.memory_bytes() + memory_bytes > allowed {
            return;
        }
        let (slot, state) = (read.slot, State::Reading(None));
        let part = Part { slot, plan: plan.clone(), memory_bytes, state };
        let by = Reader::Ahead(self.ahead.parts.insert(part));
        self.read_file(core, by, &file, &plan, buffer);
    }

    /// The disk has read a part, or has failed to.
    pub(super) fn ahead_came(
        &mut self,
        core: &mut ShardCore,
        key: Key,
        result: io::Result<u32>,
        buffer: Option<ReadBuf>,
    ) {
        let part = self.ahead.parts.remove(key).expect("parts stay while they are read");
        let State::Reading(waits) = part.state else { panic!("a part is read once") };
        let whole = result.map(|_| buffer.expect("a read on the ring has a buffer").freeze());
        match (whole, waits) {
            (Ok(whole), Some(read)) => {
                self.read_came(core, read, &part.plan, &whole, Some(&whole));
            }
            (Ok(whole), None) => {
                let state = State::Read(whole, core.now());
                self.ahead.parts.insert(Part { state, ..part });
            }
            (Err(error), Some(read)) => self.read_failed(core, &read, &error),
            // Whoever comes for it reads for himself, and is told what is wrong.
            (Err(_), None) => {}
        }
    }
}
