//! Measures the latency from the producers to each consumer group.
//!
//! Nothing is written into the messages. Instead, an acknowledgement and a read are matched by
//! their offsets, in whichever order and on whichever workers they arrive. This works with
//! compressed batches, and the consumers need not parse any record.
//!
//! Invariants: each acknowledged message becomes one sample for each group. Memory is bounded: if a
//! group is very far behind, the oldest messages are given up with the time that they have waited.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use super::meter::{DueTimes, Nanos, TrafficMeter};

/// The most batches of all partitions that wait for a group. They take less than 400 MB.
const BATCHES_MAX: usize = 1 << 21;
/// The most reads that are remembered, of all partitions. Only those made while a batch was in
/// flight are needed.
const READS_MAX: usize = 1 << 16;
/// Each partition may keep this many of both, however many partitions there are.
const KEPT_MIN: usize = 64;

/// The batches that are on their way from the producers to the groups.
pub struct EndToEndTracker(Vec<Mutex<TrackedPartition>>);

/// An acknowledged batch.
struct ProducedBatch {
    /// The offset that follows the batch.
    end: i64,
    due: DueTimes,
    bytes: u64,
    groups_missing: usize,
}

/// A group had read everything before the offset `end` at the time `at`.
#[derive(Clone, Copy)]
struct ReadPosition {
    end: i64,
    at: Nanos,
}

/// The state of one partition.
pub struct TrackedPartition {
    /// The batches that some group has not read, in the order of their offsets.
    unread: VecDeque<ProducedBatch>,
    /// The latest reads of each group.
    reads: Vec<VecDeque<ReadPosition>>,
    /// The offset that follows the last acknowledged message.
    pub end: i64,
    given_up: u64,
    batches_max: usize,
    reads_max: usize,
}

impl EndToEndTracker {
    /// Creates the state for partitions that are each read by `groups` groups.
    pub fn new(partitions: usize, groups: usize) -> EndToEndTracker {
        let partition = |_| TrackedPartition {
            unread: VecDeque::new(),
            reads: vec![VecDeque::new(); groups],
            end: 0,
            given_up: 0,
            batches_max: KEPT_MIN.max(BATCHES_MAX / partitions),
            reads_max: KEPT_MIN.max(READS_MAX / partitions),
        };
        EndToEndTracker((0..partitions).map(partition).map(Mutex::new).collect())
    }

    /// Locks the partition with this number.
    pub fn of(&self, partition: usize) -> MutexGuard<'_, TrackedPartition> {
        self.0[partition].lock().expect("a panic ends the process")
    }

    /// Gives up what is still unread. Returns how many samples of the whole run were given up.
    pub fn finish(&self, now: Nanos, meter: &mut TrafficMeter) -> u64 {
        let finish = |number| {
            let mut partition = self.of(number);
            partition.keep_at_most(0, now, meter);
            partition.given_up
        };
        (0..self.0.len()).map(finish).sum()
    }
}

impl TrackedPartition {
    /// The broker has acknowledged a batch of `bytes` at `base_offset`.
    ///
    /// The offset is -1 if the broker had taken the batch in an earlier attempt, and no longer
    /// knows where. No read can be matched with such a batch, so it counts as read `now`.
    pub fn acknowledged(
        &mut self,
        now: Nanos,
        base_offset: i64,
        due: DueTimes,
        bytes: u64,
        meter: &mut TrafficMeter,
    ) {
        if base_offset < 0 {
            self.reads.iter().for_each(|_| meter.arrived(now, &due, bytes));
            return;
        }
        let end = base_offset.saturating_add_unsigned(due.count());
        self.end = self.end.max(end);
        let mut groups_missing = 0;
        for reads in &self.reads {
            if reads.back().is_some_and(|last| last.end >= end) {
                meter.arrived(reads[reads.partition_point(|read| read.end < end)].at, &due, bytes);
            } else {
                groups_missing += 1;
            }
        }
        if groups_missing > 0 {
            // Only batches that were in flight together can be out of order.
            let earlier = self.unread.iter().rposition(|batch| batch.end <= end);
            let position = earlier.map_or(0, |earlier| earlier + 1);
            self.unread.insert(position, ProducedBatch { end, due, bytes, groups_missing });
            self.keep_at_most(self.batches_max, now, meter);
        }
    }

    /// `group` has now read everything before `end`, which is more than it had read before.
    pub fn read(&mut self, now: Nanos, group: usize, end: i64, meter: &mut TrafficMeter) {
        let reads = &mut self.reads[group];
        let before = reads.back().map_or(0, |last| last.end);
        let first = self.unread.partition_point(|batch| batch.end <= before);
        for batch in self.unread.range_mut(first..).take_while(|batch| batch.end <= end) {
            meter.arrived(now, &batch.due, batch.bytes);
            batch.groups_missing -= 1;
        }
        while self.unread.front().is_some_and(|batch| batch.groups_missing == 0) {
            self.unread.pop_front();
        }
        if reads.len() == self.reads_max {
            reads.pop_front();
        }
        reads.push_back(ReadPosition { end, at: now });
    }

    fn keep_at_most(&mut self, batches: usize, now: Nanos, meter: &mut TrafficMeter) {
        while self.unread.len() > batches
            && let Some(batch) = self.unread.pop_front()
        {
            for _ in 0..batch.groups_missing {
                meter.waited(now, &batch.due);
            }
            self.given_up += batch.groups_missing as u64 * batch.due.count();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::MILLISECOND as MS;

    #[test]
    fn each_group_counts_from_the_due_time_whatever_comes_first() {
        let arrivals = EndToEndTracker::new(2, 3);
        let meter = &mut TrafficMeter::default();
        for (millis, end) in [(3, 70), (5, 80), (6, 90)] {
            arrivals.of(1).read(millis * MS, 0, end, meter);
        }
        arrivals.of(1).acknowledged(7 * MS, 70, DueTimes::at(MS, 10), 100, meter);
        arrivals.of(0).read(8 * MS, 1, 80, meter);
        arrivals.of(1).read(9 * MS, 1, 80, meter);
        arrivals.of(1).read(10 * MS, 1, 90, meter);
        assert_eq!((arrivals.finish(21 * MS, meter), meter.messages), (10, 20));
        let samples = meter.latencies.iter_recorded();
        let samples = samples.map(|it| (it.value_iterated_to() / MS, it.count_at_value()));
        assert_eq!(samples.collect::<Vec<_>>(), [(4, 10), (8, 10), (20, 10)]);
    }

    #[test]
    fn acknowledgements_may_come_in_any_order() {
        let arrivals = EndToEndTracker::new(1, 2);
        let meter = &mut TrafficMeter::default();
        for offset in [2, 0, 3, 1] {
            arrivals.of(0).acknowledged(MS, offset, DueTimes::at(0, 1), 1, meter);
        }
        for (group, end, arrived) in [(0, 2, 2), (1, 1, 3), (0, 4, 5), (1, 4, 8)] {
            arrivals.of(0).read(MS, group, end, meter);
            assert_eq!(meter.messages, arrived);
        }
        assert!(arrivals.of(0).unread.is_empty());
    }

    #[test]
    fn what_is_never_matched_takes_bounded_memory_and_is_still_counted() {
        let arrivals = EndToEndTracker::new(BATCHES_MAX / KEPT_MIN, 1);
        let meter = &mut TrafficMeter::default();
        for offset in 1..=1000 {
            arrivals.of(0).acknowledged(MS, offset, DueTimes::at(0, 1), 1, meter);
            arrivals.of(1).read(MS, 0, offset, meter);
        }
        assert_eq!([arrivals.of(0).unread.len(), arrivals.of(1).reads[0].len()], [KEPT_MIN; 2]);
        assert_eq!((arrivals.finish(MS, meter), meter.latencies.len()), (1000, 1000));
    }
}
