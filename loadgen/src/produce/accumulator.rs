//! The batches of one producer that wait to be sent, and the rules for sending them again. Here, a
//! partition is known by its position among the producer's partitions.
//!
//! As in Kafka's Java producer, a request to a broker is due when any of its partitions has a batch
//! that is full or has lingered. The request then takes the oldest batch of each of them.
//!
//! Invariants:
//! - The batches that a partition has in flight all went to one broker.
//! - After a failure, a partition sends nothing until it has no batch in flight. It then repeats
//!   the failed batches in their order and with their sequence numbers.

use std::collections::VecDeque;

use crate::cluster::NO_LEADER;
use crate::measure::meter::{DueTimes, NEVER, Nanos};
use crate::net::link::RETRY_PAUSE;

/// The description of a batch. Its bytes are made each time that it is sent.
#[derive(Debug)]
pub struct ProducerBatch {
    pub partition: usize,
    /// How many messages the producer had made for this partition before.
    pub first: u64,
    pub due: DueTimes,
    /// When the batch was begun.
    pub begun_at: Nanos,
    /// Kafka's sequence number, which the batch gets when it is first sent.
    pub sequence: Option<i32>,
    /// The size with which it was sent.
    pub bytes: u64,
    /// Whether it takes no more messages.
    is_closed: bool,
}

#[derive(Default)]
struct PartitionQueue {
    waiting: VecDeque<ProducerBatch>,
    messages: u64,
    next_sequence: i32,
    leader: i32,
    in_flight: u32,
    /// The broker that has the batches in flight.
    sent_to: i32,
    /// The position of the destination that lists this partition.
    listed_in: Option<usize>,
    /// When failed batches may be sent again.
    retry_at: Option<Nanos>,
}

/// A broker, and the partitions that have a batch for it.
pub struct DestinationBroker {
    pub broker: i32,
    partitions: VecDeque<usize>,
    /// When the next request is due.
    pub due_at: Nanos,
}

/// The sizes and times that decide how messages are batched.
#[derive(Clone, Copy)]
pub struct BatchingLimits {
    pub batch_messages: u64,
    /// Whether one message alone exceeds `batch.size`. Otherwise Kafka's producer only notices that
    /// a batch is full when the next message does not fit.
    pub is_oversized: bool,
    pub linger: Nanos,
    pub request_batches: usize,
    pub request_messages: u64,
}

/// The waiting batches of one producer.
pub struct RecordAccumulator {
    limits: BatchingLimits,
    partitions: Vec<PartitionQueue>,
    /// The brokers that lead a partition or have done so. The list only grows.
    pub destinations: Vec<DestinationBroker>,
    /// The messages that wait or are in flight.
    pub unacknowledged: u64,
    /// The batches that were sent at least once, and are not acknowledged.
    pub unsettled: usize,
    /// When [`RecordAccumulator::route`] has to be called, because a partition could not be listed.
    pub route_at: Nanos,
}

impl RecordAccumulator {
    /// Creates an empty accumulator for partitions with these leaders.
    pub fn new(limits: BatchingLimits, leaders: &[i32]) -> RecordAccumulator {
        let partitions = leaders.iter().map(|_| PartitionQueue::default()).collect();
        let mut new = RecordAccumulator {
            limits,
            partitions,
            destinations: Vec::new(),
            unacknowledged: 0,
            unsettled: 0,
            route_at: 0,
        };
        new.route(0, leaders);
        new
    }

    /// The number of partitions.
    pub fn partitions(&self) -> usize {
        self.partitions.len()
    }

    /// Sorts the waiting batches by these leaders.
    pub fn route(&mut self, now: Nanos, leaders: &[i32]) {
        self.route_at = NEVER;
        for destination in &mut self.destinations {
            destination.partitions.clear();
            destination.due_at = NEVER;
        }
        // A random start keeps the first partitions from always being served first.
        let start = fastrand::usize(..leaders.len());
        for partition in (start..leaders.len()).chain(0..start) {
            let broker = leaders[partition];
            if broker != NO_LEADER && self.destinations.iter().all(|it| it.broker != broker) {
                self.destinations.push(DestinationBroker {
                    broker,
                    partitions: VecDeque::new(),
                    due_at: NEVER,
                });
            }
            self.partitions[partition].leader = broker;
            self.partitions[partition].listed_in = None;
            self.list(now, partition);
        }
    }

    /// Lists a partition with its leader, if it has a batch that may be sent.
    fn list(&mut self, now: Nanos, partition: usize) {
        let own = &mut self.partitions[partition];
        let Some(oldest) = own.waiting.front() else { return };
        if own.listed_in.is_none() {
            own.retry_at.take_if(|at| *at <= now && own.in_flight == 0);
            if own.retry_at.is_none() && (own.in_flight == 0 || own.sent_to == own.leader) {
                own.listed_in = self.destinations.iter().position(|it| it.broker == own.leader);
            }
            match own.listed_in {
                Some(at) => self.destinations[at].partitions.push_back(partition),
                None => self.route_at = self.route_at.min(now + RETRY_PAUSE),
            }
        }
        if let Some(destination) = own.listed_in.map(|at| &mut self.destinations[at]) {
            let is_full = oldest.is_closed || own.waiting.len() > 1;
            let due_at = if is_full { 0 } else { oldest.due.first + self.limits.linger };
            destination.due_at = destination.due_at.min(due_at);
        }
    }

    /// Whether the partition has a batch that is not known to be full.
    pub fn has_open_batch(&self, partition: usize) -> bool {
        self.partitions[partition].waiting.back().is_some_and(|batch| !batch.is_closed)
    }

    /// Adds one message. Returns whether it has begun a new batch.
    pub fn append(&mut self, now: Nanos, partition: usize, due: Nanos) -> bool {
        let own = &mut self.partitions[partition];
        match own.waiting.back_mut() {
            Some(last) if !last.is_closed && last.due.count() < self.limits.batch_messages => {
                last.due.push(due);
                own.messages += 1;
                self.unacknowledged += 1;
                false
            }
            _ => {
                self.begin(now, partition, DueTimes::at(due, 1), self.limits.is_oversized);
                true
            }
        }
    }

    /// Adds a full batch.
    pub fn append_full(&mut self, now: Nanos, partition: usize, due: Nanos) {
        self.begin(now, partition, DueTimes::at(due, self.limits.batch_messages), true);
    }

    fn begin(&mut self, begun_at: Nanos, partition: usize, due: DueTimes, is_closed: bool) {
        let own = &mut self.partitions[partition];
        let first = own.messages;
        own.messages += due.count();
        self.unacknowledged += due.count();
        let batch =
            ProducerBatch { partition, first, due, begun_at, sequence: None, bytes: 0, is_closed };
        own.waiting.push_back(batch);
        self.list(begun_at, partition);
    }

    /// Takes the batches of one request to the destination at this position, in the order of their
    /// partitions. `allows` can hold back a batch that was never sent.
    pub fn drain(
        &mut self,
        now: Nanos,
        destination: usize,
        mut allows: impl FnMut(usize) -> bool,
    ) -> Vec<ProducerBatch> {
        let DestinationBroker { broker, partitions, due_at } = &mut self.destinations[destination];
        let broker = *broker;
        let listed = partitions.len();
        let was_due_at = *due_at;
        *due_at = NEVER;
        let mut request = Vec::with_capacity(listed.min(self.limits.request_batches));
        let mut messages = 0;
        for _ in 0..listed {
            let DestinationBroker { partitions, due_at, .. } = &mut self.destinations[destination];
            let next =
                self.partitions[partitions[0]].waiting.front().map_or(0, |it| it.due.count());
            if request.len() == self.limits.request_batches
                || (messages > 0 && messages + next > self.limits.request_messages)
            {
                *due_at = was_due_at;
                break;
            }
            let partition = partitions.pop_front().expect("so many were listed");
            let own = &mut self.partitions[partition];
            own.listed_in = None;
            let may_go = |batch: &ProducerBatch| batch.sequence.is_some() || allows(partition);
            if own.retry_at.is_none() && own.waiting.front().is_some_and(may_go) {
                let mut batch = own.waiting.pop_front().expect("it was just seen");
                if batch.sequence.is_none() {
                    batch.sequence = Some(own.next_sequence);
                    batch.is_closed = true;
                    // Kafka's sequence numbers begin at 0 again after 2^31 - 1.
                    own.next_sequence =
                        own.next_sequence.wrapping_add(batch.due.count() as i32) & i32::MAX;
                    self.unsettled += 1;
                }
                own.in_flight += 1;
                own.sent_to = broker;
                messages += batch.due.count();
                request.push(batch);
            }
            self.list(now, partition);
        }
        request.sort_unstable_by_key(|batch| batch.partition);
        request
    }

    /// The broker has accepted a batch.
    pub fn acknowledged(&mut self, batch: &ProducerBatch) {
        self.partitions[batch.partition].in_flight -= 1;
        self.unacknowledged -= batch.due.count();
        self.unsettled -= 1;
    }

    /// Takes back a batch that has to be sent again.
    pub fn failed(&mut self, now: Nanos, batch: ProducerBatch) {
        let own = &mut self.partitions[batch.partition];
        own.in_flight -= 1;
        own.retry_at = Some(now + RETRY_PAUSE);
        own.waiting.insert(own.waiting.partition_point(|it| it.first < batch.first), batch);
        self.route_at = self.route_at.min(now + RETRY_PAUSE);
    }

    /// Whether a batch of this partition has failed, so that those behind it are out of sequence.
    pub fn is_retrying(&self, partition: usize) -> bool {
        self.partitions[partition].retry_at.is_some()
    }

    /// Lets the sequence numbers begin at 0, for a new epoch. No batch may be unsettled.
    pub fn begin_epoch(&mut self) {
        for partition in &mut self.partitions {
            partition.next_sequence = 0;
        }
    }

    /// When the oldest waiting batch was begun.
    pub fn waits_since(&self) -> Option<Nanos> {
        self.partitions.iter().filter_map(|it| Some(it.waiting.front()?.begun_at)).min()
    }

    /// Removes the waiting batches that were never sent, or `all` waiting batches.
    pub fn give_up(&mut self, all: bool, mut each: impl FnMut(ProducerBatch)) {
        for PartitionQueue { waiting, .. } in &mut self.partitions {
            let kept = waiting.partition_point(|batch| !all && batch.sequence.is_some());
            for batch in waiting.drain(kept..) {
                self.unacknowledged -= batch.due.count();
                each(batch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BatchingLimits = BatchingLimits {
        batch_messages: 2,
        is_oversized: false,
        linger: 50,
        request_batches: 9,
        request_messages: 99,
    };

    fn drain(waiting: &mut RecordAccumulator, now: Nanos, broker: i32) -> Vec<ProducerBatch> {
        let at = waiting.destinations.iter().position(|it| it.broker == broker).unwrap();
        waiting.drain(now, at, |_| true)
    }

    #[test]
    fn a_full_batch_takes_the_lingering_batches_of_its_broker_along() {
        let mut waiting = RecordAccumulator::new(LIMITS, &[7, 7]);
        let due = [(10, 1), (20, 0), (30, 0), (40, 0)].map(|(now, partition)| {
            waiting.append(now, partition, now);
            waiting.destinations[0].due_at
        });
        assert_eq!(due, [60, 60, 60, 0]);
        let request = drain(&mut waiting, 40, 7);
        assert_eq!(request.iter().map(|it| it.due.count()).collect::<Vec<_>>(), [2, 1]);
        assert_eq!(waiting.destinations[0].due_at, 90);
    }

    #[test]
    fn only_its_first_batch_may_make_a_request_too_large() {
        for (request_messages, batches) in [(1, 1), (3, 1), (4, 2)] {
            let mut waiting =
                RecordAccumulator::new(BatchingLimits { request_messages, ..LIMITS }, &[7; 3]);
            for partition in [0, 0, 1, 1, 2, 2] {
                waiting.append(0, partition, 0);
            }
            assert_eq!(drain(&mut waiting, 50, 7).len(), batches);
        }
    }

    #[test]
    fn a_new_leader_gets_the_failed_batches_first_and_only_when_none_is_in_flight() {
        let mut waiting = RecordAccumulator::new(LIMITS, &[7]);
        waiting.partitions[0].next_sequence = i32::MAX - 2;
        for _ in 0..3 {
            waiting.append_full(0, 0, 0);
        }
        let sent = [(); 2].map(|()| drain(&mut waiting, 0, 7).remove(0));
        for batch in sent {
            waiting.route(RETRY_PAUSE, &[8]);
            assert!(drain(&mut waiting, RETRY_PAUSE, 8).is_empty());
            waiting.failed(0, batch);
        }
        waiting.route(waiting.route_at, &[8]);
        let again = [(); 3].map(|()| drain(&mut waiting, RETRY_PAUSE, 8).remove(0));
        let numbers = again.map(|batch| (batch.first, batch.sequence.unwrap()));
        assert_eq!(numbers, [(0, i32::MAX - 2), (2, i32::MAX), (4, 1)]);
    }
}
