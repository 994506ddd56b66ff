//! The scheduler's rules, on a clock that the tests move.
#![allow(clippy::disallowed_methods, reason = "any moment will do")]

use std::collections::VecDeque;

use super::IoClass::{Background, Behind, CatchUp, Commit, Load, Read};
use super::*;

const MIB: usize = 1 << 20;
const MS: Duration = Duration::from_millis(1);

/// A scheduler whose requests are their classes.
struct Bench {
    queue: IoScheduler<IoClass>,
    now: Instant,
}

impl Bench {
    fn new() -> Bench {
        Bench { queue: IoScheduler::new(DirIndex::FIRST, Arc::default()), now: Instant::now() }
    }

    fn push(&mut self, class: IoClass) {
        self.queue.push(self.now, class, class);
    }

    fn pop(&mut self) -> Option<IoClass> {
        self.queue.pop(self.now)
    }

    fn begin(&mut self, class: IoClass) -> IoTicket {
        self.queue.begin(self.now, class, if matches!(class, Load | Read) { MIB } else { 1 })
    }

    fn end(&mut self, ticket: IoTicket, bytes: usize) {
        self.queue.end(self.now, ticket, bytes as u64);
    }

    /// Moves 1 MiB for `class` while `other` moves `bytes`; both take as long.
    fn run_beside(&mut self, class: IoClass, other: IoClass, bytes: usize, took: Duration) {
        let ours = self.begin(class);
        let theirs = self.begin(other);
        self.now += took;
        self.end(theirs, bytes);
        self.end(ours, MIB);
    }

    /// How long a new request of the class waits if nothing else happens.
    fn wait_of(&mut self, class: IoClass) -> Duration {
        let since = self.now;
        self.push(class);
        while self.pop().is_none() {
            let deadline = self.queue.deadline(self.now).expect("a timer is set");
            assert!(deadline > self.now, "the shard would spin");
            self.now = deadline;
        }
        self.now - since
    }
}

#[test]
fn commits_beyond_the_limit_wait_and_are_not_overtaken() {
    let mut bench = Bench::new();
    let tickets: Vec<_> = (0..COMMITS_MAX).map(|_| bench.begin(Commit)).collect();
    bench.push(Commit);
    assert_eq!(bench.pop(), None);
    bench.end(tickets[0], 1);
    assert!(!bench.queue.is_free(bench.now, Commit));
    assert_eq!(bench.pop(), Some(Commit));
    assert!(bench.queue.is_free(bench.now, Commit));
}

#[test]
fn reads_are_bounded_only_beside_writes() {
    let mut bench = Bench::new();
    bench.queue.begin(bench.now, Read, READING_BYTES_MAX);
    assert!(bench.queue.is_free(bench.now, Read));
    bench.queue.note_write(bench.now);
    assert!(!bench.queue.is_free(bench.now, Read));
    assert!(bench.queue.is_free(bench.now + WRITING_SPAN, Read));
}

#[test]
fn reads_get_twice_the_bytes_of_the_writes_in_flight_unless_commits_run() {
    for (writes, has_committed, expected) in [(0, false, 1), (2, false, 4), (2, true, 1)] {
        let mut bench = Bench::new();
        if has_committed {
            let commit = bench.begin(Commit);
            bench.end(commit, 1);
        }
        bench.queue.note_write(bench.now);
        for _ in 0..writes {
            bench.queue.begin(bench.now, Behind, MIB);
        }
        let mut reads = 0;
        while bench.queue.ready_at(bench.now, Read, bench.now).is_some() {
            bench.begin(Read);
            reads += 1;
        }
        assert_eq!(reads, expected, "beside {writes} writes, has committed: {has_committed}");
    }
}

#[test]
fn a_class_pauses_only_beyond_its_share_and_for_more_urgent_ones() {
    let pause = |class, other, bytes, took| {
        let mut bench = Bench::new();
        bench.run_beside(class, other, bytes, took);
        bench.wait_of(class)
    };
    assert_eq!(pause(Read, Commit, MIB / 4, MS), MS * PAUSE_FACTOR);
    assert_eq!(pause(Read, Commit, MIB / 2, MS), Duration::ZERO, "twice what is written");
    assert_eq!(pause(Read, Commit, 1, 900 * MS), PAUSE_MAX, "a stall");
    assert_eq!(pause(Background, Commit, 4 * MIB, MS), Duration::ZERO, "a quarter of it");
    assert_eq!(pause(Background, Commit, MIB, MS), MS * PAUSE_FACTOR);
    assert_eq!(pause(Background, Read, MIB, MS), MS * PAUSE_FACTOR);
    assert_eq!(pause(Read, Background, 1, MS), Duration::ZERO);
    assert_eq!(pause(Load, Commit, 1, MS), Duration::ZERO);
    assert_eq!(pause(Commit, Read, 1, MS), Duration::ZERO);
}

#[test]
fn reads_hardly_pause_on_a_disk_where_they_delay_no_commit() {
    let mut bench = Bench::new();
    let read = bench.begin(Read);
    bench.now += 10 * MS;
    let commit = bench.begin(Commit);
    bench.now += MS / 50;
    bench.end(commit, 1);
    bench.end(read, MIB);
    assert_eq!(bench.wait_of(Read), MS / 50 * PAUSE_FACTOR);
}

#[test]
fn a_request_that_has_waited_long_skips_the_pause() {
    let mut bench = Bench::new();
    bench.push(Read);
    bench.run_beside(Read, Commit, 1, WAIT_MAX - MS);
    assert_eq!(bench.pop(), None);
    bench.now += MS;
    assert_eq!(bench.pop(), Some(Read));
}

#[test]
fn busy_classes_are_served_by_their_shares_however_long_one_was_alone() {
    let mut bench = Bench::new();
    let mut serve = |classes: &[IoClass], count| {
        let mut served = [0; CLASSES.len()];
        for class in classes {
            bench.push(*class);
        }
        for _ in 0..count {
            let class = bench.pop().expect("the disk is idle");
            let ticket = bench.begin(class);
            bench.end(ticket, MIB);
            bench.push(class);
            served[class as usize] += 1;
        }
        [Load, Read, Background].map(|class| served[class as usize])
    };
    serve(&[Read], 10_000);
    let [_, reads, _] = serve(&[Load, Background], 100);
    assert!(reads > 0, "the credit of the others is bounded");
    assert_eq!(serve(&[], 410), [320, 80, 10]);
}

#[test]
fn a_background_job_that_hangs_holds_up_only_the_next_one() {
    let mut bench = Bench::new();
    bench.queue.note_write(bench.now);
    bench.begin(Background);
    bench.push(Background);
    bench.push(Read);
    assert_eq!([bench.pop(), bench.pop()], [Some(Read), None]);
}

#[test]
fn the_latency_estimate_rises_at_once_and_falls_slowly() {
    let Bench { queue: IoScheduler { volume, .. }, now } = Bench::new();
    volume.observe(now, 100 * MS);
    volume.observe(now, MS);
    assert_eq!(volume.latency(now), 100 * MS);
    assert_eq!(volume.latency(now + Duration::from_secs(60)), 40 * MS);
    assert_eq!(volume.latency(now + Duration::from_secs(200)), Duration::ZERO);
}

#[test]
fn background_work_leaves_the_cpu_only_to_a_shard_that_writes() {
    let Bench { mut queue, now, .. } = Bench::new();
    assert_eq!(queue.cpu_pause(now, MS), Duration::ZERO);
    queue.note_write(now);
    assert_eq!(queue.cpu_pause(now + MS, MS), 5 * MS);
    assert_eq!(queue.cpu_pause(now + MS, 1000 * MS), PAUSE_MAX);
    assert_eq!(queue.cpu_pause(now + WRITING_SPAN, MS), Duration::ZERO);
}

/// What a volume has done in the last 6 s of a run of 40 s.
struct Served {
    /// For each shard.
    mib_per_second: Vec<u32>,
    slowest: Duration,
    is_saturated: bool,
}

/// Lets shards, each with endless requests of one class, share a device.
fn share_volume(classes: &[IoClass], mib_per_second: u32, latency: Duration) -> Served {
    let volume = Arc::<VolumeLoad>::default();
    let start = Instant::now();
    let mut shards = Vec::new();
    for class in classes {
        shards.push(IoScheduler::new(DirIndex::FIRST, Arc::clone(&volume)));
        shards.last_mut().unwrap().push(start, *class, *class);
    }
    let mut device = VecDeque::<(Instant, usize, IoTicket)>::new();
    let mut free_at = start;
    let mut requests = vec![0; classes.len()];
    let mut slowest = Duration::ZERO;
    for millis in 0..40_000 {
        let now = start + millis * MS;
        while let Some(&(_, shard, ticket)) = device.front().filter(|it| it.0 <= now) {
            device.pop_front();
            shards[shard].end(now, ticket, MIB as u64 / 4);
            if millis >= 34_000 {
                requests[shard] += 1;
                slowest = slowest.max(now - ticket.begun_at);
            }
        }
        for (shard, queue) in shards.iter_mut().enumerate() {
            while let Some(class) = queue.pop(now) {
                free_at = free_at.max(now) + 250 * MS / mib_per_second;
                device.push_back((free_at + latency, shard, queue.begin(now, class, MIB / 4)));
                queue.push(start, class, class);
            }
            if millis % 1000 == 0 {
                queue.tick();
            }
        }
    }
    let mib_per_second = requests.iter().map(|count| count / 24).collect();
    Served { mib_per_second, slowest, is_saturated: volume.is_saturated() }
}

#[test]
#[ignore = "takes seconds"]
fn any_number_of_shards_share_any_device_evenly_with_a_short_queue() {
    for (shards, rate, latency_ms, slowest_ms) in
        [(1, 125, 1, 15), (32, 128, 1, 15), (8, 16, 1, 70), (4, 2000, 0, 15), (2, 250, 30, 100)]
    {
        let served = share_volume(&vec![Behind; shards as usize], rate, latency_ms * MS);
        let rates = served.mib_per_second;
        assert!(rates.iter().all(|it| *it >= rate * 95 / 100 / shards), "{rates:?} of {rate}");
        assert!(served.slowest <= slowest_ms * MS, "{:?} at {rate}", served.slowest);
        assert!(served.is_saturated);
    }
}

#[test]
fn readers_and_new_replicas_leave_a_full_volume_to_producers_and_still_advance() {
    let rates = share_volume(&[Behind, Read, Read, CatchUp], 125, MS).mib_per_second;
    assert!((100..115).contains(&rates[0]) && rates[1..].iter().sum::<u32>() >= 10, "{rates:?}");
    let alone = share_volume(&[Read, CatchUp], 125, MS);
    assert!(alone.mib_per_second.iter().sum::<u32>() >= 120 && !alone.is_saturated);
}

#[test]
fn a_shard_that_is_stuck_with_the_whole_window_does_not_stop_the_others() {
    let mut bench = Bench::new();
    bench.queue.volume.claim(8 * MIB as u64);
    assert!((MS..100 * MS).contains(&bench.wait_of(Behind)));
}

#[test]
fn a_volume_is_behind_for_a_shard_whose_writes_keep_waiting() {
    let mut bench = Bench::new();
    let start = bench.now;
    let mut device = VecDeque::new();
    (0..100).for_each(|_| bench.push(Behind));
    let mut behind = Vec::new();
    for _ in 0..110 {
        while bench.pop().is_some() {
            device.push_back(bench.queue.begin(bench.now, Behind, MIB));
        }
        behind.extend(bench.queue.is_behind(bench.now).then_some(bench.now - start));
        bench.now += 10 * MS;
        device.pop_front().into_iter().for_each(|ticket| bench.end(ticket, MIB));
    }
    assert_eq!(behind[0], BEHIND_AFTER);
    assert!(!bench.queue.is_behind(bench.now), "it has caught up");
}

#[test]
fn a_volume_that_stands_still_is_behind_for_all_shards_until_it_goes_on() {
    let mut bench = Bench::new();
    let other = IoScheduler::<()>::new(DirIndex::FIRST, bench.queue.volume.clone());
    let ticket = bench.begin(Behind);
    for is_behind in [false, true] {
        bench.now += 40 * MS;
        bench.pop();
        assert_eq!(other.is_behind(bench.now), is_behind);
    }
    bench.end(ticket, 1);
    bench.pop();
    assert!(!other.is_behind(bench.now));
}

#[test]
fn a_shard_that_stops_during_its_reads_leaves_the_window_to_the_others() {
    let mut bench = Bench::new();
    let mut other = IoScheduler::new(DirIndex::FIRST, bench.queue.volume.clone());
    bench.begin(Read);
    bench.push(Read);
    assert_eq!(bench.pop(), None);
    other.push(bench.now, Behind, Behind);
    assert_eq!(other.pop(bench.now), None);
    bench.queue.leave_volume();
    assert_eq!(other.pop(bench.now), Some(Behind));
}
