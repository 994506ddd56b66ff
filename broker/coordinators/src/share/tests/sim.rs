//! Random histories of one share partition and its coordinator, checked against the [`Model`].
//! `RINGLOG_SEEDS` sets their number, and `RINGLOG_SEED` replays one.
//!
//! The simulator calls the share partition as a node does. When the faults end, one member must be
//! able to empty the queue.

use std::ops::Range;

use fastrand::Rng;
use ringlog_metadata::IsolationLevel;
use ringlog_metadata::group_config::ShareSettings;
use ringlog_simulation::seeds;

use super::log::{BATCH_OFFSETS_MAX, Log};
use super::model::Model;
use super::store::{Store, Write};
use crate::share::partition::{
    AcknowledgeType, Acknowledgement, AcquiredOffsets, AcquisitionLockHolder, DeliveryCounts,
    FetchDemand, LogBatch, SharePartition, SharePartitionContext,
};
use crate::share::state::NO_START_OFFSET;

const FAULTY_STEPS: usize = 600;
/// The longest lock, in milliseconds.
const LOCK_MS_MAX: i32 = 5000;

struct Leader {
    machine: SharePartition,
    /// The write that is under way.
    write: Option<Write>,
    /// The acknowledgements that wait for the write with this number.
    unconfirmed: Vec<(u64, Vec<Acknowledgement>)>,
    /// Whether the leader knows that a start offset is stored.
    has_start: bool,
}

struct Member {
    holder: AcquisitionLockHolder,
    /// What it has got and not acknowledged, in ascending order. The locks may be gone.
    records: Vec<Range<i64>>,
}

struct World {
    random: Rng,
    now_ms: i64,
    settings: ShareSettings,
    /// The highest `partition_max_record_locks` so far.
    locks_max: usize,
    log: Log,
    store: Store,
    model: Model,
    tally: DeliveryCounts,
    leader: Option<Leader>,
    leader_epoch: i32,
    members: Vec<Member>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Rng::with_seed(seed);
        let member = |id: u8| Member {
            holder: AcquisitionLockHolder { member: id.to_string().into(), session: 0 },
            records: Vec::new(),
        };
        let mut world = World {
            now_ms: 0,
            settings: ShareSettings::default(),
            locks_max: 0,
            log: Log::default(),
            store: Store::new([0, 3, 500][random.usize(..3)]),
            model: Model::new(NO_START_OFFSET, 0),
            tally: DeliveryCounts::default(),
            leader: None,
            leader_epoch: 0,
            members: (0..random.u8(1..5)).map(member).collect(),
            random,
        };
        world.change_settings();
        world.store.initialize(NO_START_OFFSET);
        world
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }

    fn change_settings(&mut self) {
        self.settings = ShareSettings {
            record_lock_duration_ms: self.pick(&[300, 1000, LOCK_MS_MAX]),
            delivery_count_limit: self.pick(&[2, 3, 5, 10]),
            partition_max_record_locks: self.pick(&[5, 30, 150]),
            renew_acknowledge_enable: self.random.u8(..4) > 0,
            isolation_level: self.pick(&[IsolationLevel::Committed, IsolationLevel::Uncommitted]),
            ..self.settings
        };
        self.locks_max = self.locks_max.max(self.settings.partition_max_record_locks);
    }

    /// Runs `change` on the share partition, if there is a leader.
    fn run<T>(
        &mut self,
        change: impl FnOnce(&mut SharePartition, &mut SharePartitionContext) -> T,
    ) -> Option<T> {
        let mut context = SharePartitionContext {
            now_ms: self.now_ms,
            settings: &self.settings,
            tally: &mut self.tally,
        };
        Some(change(&mut self.leader.as_mut()?.machine, &mut context))
    }

    /// Checks what must hold after each step, and begins a write if one is needed.
    fn settle(&mut self) {
        let Some(Leader { machine, write, .. }) = &mut self.leader else { return };
        self.model.follow(machine.in_flight(), self.log.start);
        assert_eq!(self.tally, self.model.tally);
        if let Some(at_ms) = self.model.next_expiry_ms() {
            assert!(machine.expiry_ms().is_some_and(|it| it <= at_ms), "a lock has no timer");
            assert!(!machine.is_at_rest());
        }
        let runs_max = 2 * (self.locks_max + BATCH_OFFSETS_MAX as usize);
        assert!(machine.run_count() <= runs_max, "{} runs", machine.run_count());
        if let Some(state) = machine.begin_write(self.leader_epoch) {
            assert!(write.replace(Write(state, self.model.begin_write())).is_none(), "S4");
        }
    }

    /// Loads the share partition, unless it is loaded.
    fn load(&mut self) {
        if self.leader.is_some() {
            return;
        }
        let stored = self.store.read(self.leader_epoch);
        assert_eq!(stored.start_offset, self.model.stored_start);
        let has_start = stored.start_offset != NO_START_OFFSET;
        let chosen = self.pick(&[self.log.start, self.log.end]);
        let (start, machine) = if has_start {
            (stored.start_offset, SharePartition::load(&stored))
        } else {
            (chosen, SharePartition::starting_at(stored.state_epoch, chosen))
        };
        self.model.load(start);
        self.leader = Some(Leader { machine, write: None, unconfirmed: Vec::new(), has_start });
    }

    /// Drops the share partition. A node does that without a new leader epoch after some errors.
    fn crash(&mut self, has_new_epoch: bool) {
        self.store.late.extend(self.leader.take().and_then(|leader| leader.write));
        self.leader_epoch += i32::from(has_new_epoch);
    }

    /// An operator resets the group's offset.
    fn reset(&mut self) {
        self.crash(false);
        let anywhere = self.random.i64(0..=self.log.end);
        let start = self.pick(&[anywhere, NO_START_OFFSET]);
        self.store.initialize(start);
        self.model = Model::new(start, self.log.end);
        self.tally = DeliveryCounts::default();
    }

    fn end_write(&mut self, succeeds: bool) {
        let Some(leader) = &mut self.leader else { return };
        let Some(write) = leader.write.take() else { return };
        if succeeds {
            self.store.apply(write, &mut self.model);
            self.model.end_write();
            leader.has_start = true;
        } else {
            self.store.fail(write, &mut self.model, &mut self.random);
        }
        let ended = leader.machine.end_write(succeeds);
        for (_, all) in leader.unconfirmed.extract_if(.., |(write, _)| *write <= ended) {
            for (offsets, verdict) in all.iter().filter(|_| succeeds) {
                self.model.confirm(offsets, *verdict);
            }
        }
    }

    fn wait(&mut self, ms: i64) {
        self.now_ms += ms;
        self.store.wait(ms);
        let now_ms = self.now_ms;
        let expire = |machine: &mut SharePartition, context: &mut SharePartitionContext| {
            if machine.expiry_ms().is_some_and(|at_ms| at_ms <= now_ms) {
                machine.expire(context);
            }
            assert!(machine.expiry_ms().is_none_or(|at_ms| at_ms > now_ms), "the timer spins");
        };
        if self.run(expire).is_some() {
            let expired = self.model.release(&self.settings, |(_, until_ms)| *until_ms <= now_ms);
            self.model.tally.expired += expired;
        }
    }

    /// The offset from which to read. Checks that nothing is held back without a reason.
    fn next_offset(&mut self) -> Option<i64> {
        let Leader { machine, has_start, .. } = self.leader.as_mut()?;
        let next = machine.next_offset(&self.settings);
        let in_flight = machine.in_flight();
        let has_capacity = in_flight.clone().count() < self.settings.partition_max_record_locks;
        if let Some(due) = self.model.first_due().or(has_capacity.then_some(in_flight.end)) {
            assert!(!*has_start || next.is_some_and(|it| it <= due), "{due} waits behind {next:?}");
        }
        next.filter(|next| *next < self.log.end)
    }

    fn fetch(&mut self, member: usize) {
        let Some(from) = self.next_offset() else { return };
        if from < self.log.start {
            let log_start = self.log.start;
            self.run(|machine, _| machine.skip_to(log_start));
            return;
        }
        let count = self.pick(&[1, 3, 20, 300]);
        let batches = self.log.read(from, count, self.settings.isolation_level);
        let asked = FetchDemand {
            records: self.pick(&[1, 4, 20, 500]),
            is_exact: self.random.bool(),
            range_records: 10,
        };
        let holder = self.members[member].holder.clone();
        let mut acquired = Vec::new();
        let flights = self.run(|machine, context| {
            let before = machine.in_flight();
            let read = batches.iter().cloned();
            machine.acquire(context, &holder, &mut { asked }, from, read, &mut acquired);
            (before.end, machine.in_flight())
        });
        let (new_from, in_flight) = flights.expect("there is a leader");
        self.model.saw(from, &batches);
        let until_ms = self.now_ms + i64::from(self.settings.record_lock_duration_ms);
        for it in &acquired {
            self.model.deliver(it, &holder, until_ms);
        }
        let full_at = in_flight.start + self.settings.partition_max_record_locks as i64;
        check_amount(&acquired, &batches, asked, new_from, full_at);
        self.model.follow(in_flight, self.log.start);
        match acquired.last() {
            Some(last) => {
                let skipped = self.model.first_due().filter(|due| *due < last.offsets.end);
                assert_eq!(skipped, None, "{acquired:?}");
            }
            None => assert!(!batches[0].is_deliverable || batches[0].offsets.start > from),
        }
        let records = &mut self.members[member].records;
        records.retain(|old| {
            acquired.iter().all(|new| new.offsets.end <= old.start || old.end <= new.offsets.start)
        });
        records.extend(acquired.into_iter().map(|it| it.offsets));
        records.sort_by_key(|offsets| offsets.start);
    }

    /// Cuts some of a member's records into pieces, and gives most of those one of the verdicts.
    fn judge(&mut self, member: usize, verdicts: &[AcknowledgeType]) -> Vec<Acknowledgement> {
        let mut all = Vec::new();
        let piece_max = self.pick(&[1, 3, 100]);
        let kept_percent = self.pick(&[0, 0, 30, 80]);
        for mut offsets in std::mem::take(&mut self.members[member].records) {
            while !offsets.is_empty() {
                let end = offsets.end.min(offsets.start + self.random.i64(1..=piece_max));
                let piece = std::mem::replace(&mut offsets.start, end)..end;
                let verdict = (self.random.u8(..100) >= kept_percent).then(|| self.pick(verdicts));
                if verdict.is_none_or(|verdict| verdict == AcknowledgeType::Renew) {
                    self.members[member].records.push(piece.clone());
                }
                all.extend(verdict.map(|verdict| (piece, verdict)));
            }
        }
        all
    }

    /// Acknowledgements of any offsets near those in flight, in any order.
    fn junk(&mut self) -> Vec<Acknowledgement> {
        let near = self.run(|machine, _| machine.in_flight()).unwrap_or(0..0);
        let count = self.random.u8(1..3);
        let any = |_| {
            let first = self.random.i64((near.start - 3).max(0)..near.end + 3);
            let verdict = self.pick(&[
                AcknowledgeType::Accept,
                AcknowledgeType::Release,
                AcknowledgeType::Renew,
            ]);
            (first..first + self.pick(&[1, 1, 2, 10]), verdict)
        };
        (0..count).map(any).collect()
    }

    fn acknowledge(&mut self, member: usize, all: Vec<Acknowledgement>) {
        let id = self.members[member].holder.member.clone();
        let result = self.run(|machine, context| machine.acknowledge(context, &id, &all));
        let (Some(result), Some(leader)) = (result, &mut self.leader) else { return };
        let is_allowed = self.model.allows(&id, &all, &self.settings);
        assert_eq!(result.is_ok(), is_allowed, "S1: {all:?} of {id} get {result:?}");
        let Ok(write) = result else { return };
        for (offsets, verdict) in &all {
            self.model.acknowledge(offsets, *verdict, &self.settings, self.now_ms);
        }
        if leader.machine.is_stored(write) {
            for (offsets, verdict) in &all {
                self.model.confirm(offsets, *verdict);
            }
        } else {
            leader.unconfirmed.push((write, all))
        }
    }

    /// A member opens a new session. The end of one of its earlier sessions may be reported now.
    fn reopen(&mut self, member: usize) {
        let mut ended = self.members[member].holder.clone();
        self.members[member].holder.session += 1;
        ended.session = ended.session.saturating_sub(self.pick(&[0, 0, 1]));
        if self.random.bool()
            && self.run(|it, context| it.release_session(context, &ended)).is_some()
        {
            let released = self.model.release(&self.settings, |(holder, _)| {
                holder.member == ended.member && holder.session <= ended.session
            });
            self.model.tally.released += released;
        }
    }

    /// Something that happens every day.
    fn work(&mut self, verdicts: &[AcknowledgeType], failing_percent: u8) {
        let member = self.random.usize(..self.members.len());
        match self.random.u8(..20) {
            0..2 => {
                self.log.append(&mut self.random);
                self.model.grow(self.log.end);
            }
            2..8 => self.fetch(member),
            8..12 => {
                let all = self.judge(member, verdicts);
                self.acknowledge(member, all);
            }
            12..17 => {
                let succeeds = self.random.u8(..100) >= failing_percent;
                self.end_write(succeeds);
            }
            17 => {
                let ms = self.pick(&[1, 100, 300, 700]);
                self.wait(ms);
            }
            _ => self.load(),
        }
    }

    fn strike(&mut self, kind: u8) {
        let member = self.random.usize(..self.members.len());
        let start = self.run(|machine, _| machine.in_flight().start).unwrap_or(0);
        match kind {
            0 | 1 => self.crash(kind == 0),
            2 if self.run(|machine, _| machine.is_at_rest()) == Some(true) => {
                assert!(self.leader.take().is_some_and(|it| it.write.is_none()));
            }
            3 => self.store.crash(),
            4 | 5 if !self.store.late.is_empty() => {
                let write = self.store.late.swap_remove(self.random.usize(..self.store.late.len()));
                self.store.apply(write, &mut self.model);
            }
            6 => self.reopen(member),
            7 => self.members[member].records.clear(),
            8 | 9 => {
                let all = self.junk();
                self.acknowledge(member, all);
            }
            10 => self.log.compact(&mut self.random, start),
            11 => {
                let offset = start + self.random.i64(-20..20);
                self.log.start = offset.clamp(self.log.start, self.log.end);
            }
            12 => self.change_settings(),
            13 if self.random.u8(..4) == 0 => self.reset(),
            _ => {}
        }
    }

    /// Accepts all records, and checks that the next leader has none left.
    fn drain(&mut self) {
        self.load();
        self.settle();
        self.wait(LOCK_MS_MAX.into());
        self.members[0].records.clear();
        for round in 0.. {
            self.settle();
            let state = self.run(|machine, _| (machine.in_flight().start, machine.is_at_rest()));
            if state == Some((self.log.end, true)) {
                break;
            }
            assert!(round < self.log.end + 10, "the queue stays at {state:?}");
            self.end_write(true);
            self.fetch(0);
            self.settle();
            let records = std::mem::take(&mut self.members[0].records);
            self.acknowledge(
                0,
                records.into_iter().map(|it| (it, AcknowledgeType::Accept)).collect(),
            );
        }
        self.crash(true);
        self.store.crash();
        self.load();
        assert_eq!(self.run(|machine, _| machine.in_flight().start), Some(self.log.end));
    }
}

/// Checks that a fetch has got offsets of deliverable batches, in ascending order, and no more than
/// its demand and S6 allow. Offsets from `new_from` on are new, and there is room below `full_at`.
fn check_amount(
    acquired: &[AcquiredOffsets],
    batches: &[LogBatch],
    asked: FetchDemand,
    new_from: i64,
    full_at: i64,
) {
    assert!(acquired.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start), "{acquired:?}");
    let mut previous_batch = None;
    let offsets = acquired.iter().flat_map(|it| it.offsets.clone());
    for (taken, offset) in (0..).zip(offsets) {
        let batch = &batches[batches.partition_point(|it| it.offsets.end <= offset)];
        assert!(batch.is_deliverable && batch.offsets.contains(&offset), "{offset} has no record");
        let begins_batch = previous_batch.replace(batch.offsets.start) != Some(batch.offsets.start);
        if asked.is_exact || begins_batch {
            assert!(taken < asked.records, "{acquired:?} exceeds {asked:?}");
        }
        if offset >= new_from && (asked.is_exact || begins_batch || offset == new_from) {
            assert!(offset < full_at, "S6: {offset} is delivered, and {full_at} is the limit");
        }
    }
}

fn simulate(seed: u64) {
    use AcknowledgeType::*;
    let mut world = World::new(seed);
    let kinds: Vec<u8> = (0..14).filter(|_| world.random.u8(..3) > 0).collect();
    let fault_percent = world.pick(&[2, 10, 25]);
    let failing_percent = world.pick(&[0, 10, 50]);
    let verdicts = world.pick::<&[AcknowledgeType]>(&[
        &[Accept, Accept, Accept, Accept, Accept, Release, Reject, Renew, Gap],
        &[Accept, Release, Reject, Renew],
        &[Accept, Release, Release, Release, Release],
        &[Release],
    ]);
    for _ in 0..FAULTY_STEPS {
        match world.random.choice(&kinds).filter(|_| world.random.u8(..100) < fault_percent) {
            Some(kind) => world.strike(*kind),
            None => world.work(verdicts, failing_percent),
        }
        world.settle();
    }
    world.drain();
}

#[test]
fn simulated_share_partitions_violate_no_invariant() {
    seeds::run(seeds::chosen(100), simulate);
}
