//! The application behind one producer: when its messages are due, and for which partitions.
//!
//! An *event* is one message. With `--batch-messages` it is one request's worth of full batches.
//!
//! With a rate, messages are due at random times, as those of independent users are. Requests of
//! `--batch-messages` are evenly spaced, and the producers take turns in sending them.

use fastrand::Rng;
use ringlog_wire::batch::HEADER_BYTES;

use super::accumulator::RecordAccumulator;
use super::batches::BatchGenerator;
use super::keys::KeySampler;
use super::schedule::ArrivalSchedule;
use crate::measure::meter::{DueTimes, NEVER, Nanos, SECOND, TrafficMeter};
use crate::options::RunOptions;

/// The most events that all producers buffer together, which bounds the generator's memory.
const EVENTS_MAX: u64 = 1 << 22;
/// The most events of one call, so that a backlog does not keep a worker from its sockets.
const EVENTS_PER_STEP: u64 = 4096;
/// Events that are given up enter the histogram in at most this many groups.
const GROUPS_MAX: u64 = 2000;

enum Partitioner {
    /// Full batches go to `width` partitions at once. All partitions take turns in a random order.
    Fixed {
        order: Vec<usize>,
        next: usize,
        width: usize,
    },
    Keyed(KeySampler),
    /// Nearly all messages go to the first `busy` of the `topics`. Their keys choose the partition.
    Skewed {
        keys: KeySampler,
        topics: usize,
        busy: usize,
    },
    /// Kafka's choice for messages without keys (KIP-794). It moves on after `batch.size` bytes if
    /// that leaves no open batch behind, and at the latest after twice as many.
    Sticky {
        partition: usize,
        bytes: usize,
        record_bytes: usize,
        batch_bytes: usize,
    },
}

/// The source of one producer's messages.
pub struct MessageSource {
    partitioner: Partitioner,
    random: Rng,
    /// It is `None` at full load.
    schedule: Option<ArrivalSchedule>,
    /// How many events are still to happen.
    remaining: u64,
    event_messages: u64,
    /// No event happens while the producer has this many unacknowledged messages.
    window: u64,
    /// The last time at which the window was full. The wait until then is the broker's doing.
    blocked_at: Nanos,
    is_blocked: bool,
}

impl MessageSource {
    /// The source of producer `number` of `producers`, whose `partitions` have so many `leaders`.
    pub fn new(
        options: &RunOptions,
        batches: &BatchGenerator,
        number: u64,
        producers: u64,
        partitions: usize,
        leaders: usize,
    ) -> MessageSource {
        let producing = &options.producing;
        let mut random = Rng::new();
        let width = producing.partitions_per_request.min(partitions);
        let event_messages =
            producing.batch_messages.map_or(1, |_| batches.capacity * width) as u64;
        let partitioner = match (producing.batch_messages, KeySampler::new(producing.keys)) {
            (Some(_), _) => {
                let mut order: Vec<usize> = (0..partitions).collect();
                random.shuffle(&mut order);
                Partitioner::Fixed { order, next: 0, width }
            }
            (None, Some(keys)) => match options.topics.busy_topics {
                Some(busy) => Partitioner::Skewed { keys, topics: options.topics.count, busy },
                None => Partitioner::Keyed(keys),
            },
            (None, None) => Partitioner::Sticky {
                partition: random.usize(..partitions),
                bytes: 0,
                record_bytes: batches.record_bytes.ceil() as usize,
                batch_bytes: producing.batch_bytes,
            },
        };
        let in_flight = (producing.inflight * leaders) as u64 * event_messages;
        let buffered = ((producing.buffer_bytes as f64 / batches.record_bytes) as u64)
            .min(EVENTS_MAX / producers / width as u64 * event_messages);
        let events = options.messages_max().map_or(u64::MAX, |all| all.div_ceil(event_messages));
        let remaining = events.saturating_sub(number).div_ceil(producers);
        // This is the mean time between two events of the whole run.
        let gap = event_messages as f64 * SECOND as f64 / producing.rate as f64;
        let schedule = match (producing.rate, producing.batch_messages) {
            (0, _) => None,
            (_, Some(_)) => {
                Some(ArrivalSchedule::even(gap * number as f64, gap * producers as f64))
            }
            (_, None) => {
                Some(ArrivalSchedule::random(remaining, gap * events as f64, random.fork()))
            }
        };
        let window = match (producing.rate, producing.batch_messages) {
            (0, Some(_)) => in_flight,
            _ => buffered.max(in_flight),
        };
        MessageSource {
            partitioner,
            random,
            schedule,
            remaining,
            event_messages,
            window,
            blocked_at: 0,
            is_blocked: false,
        }
    }

    /// Cancels the events that are not due before `time`, which has passed. Returns how many
    /// messages are due and have not been admitted.
    pub fn stop(&mut self, time: Nanos) -> u64 {
        let due = self.schedule.as_ref().map_or(0, |schedule| schedule.expected_before(time));
        self.remaining = self.remaining.min(due);
        self.remaining * self.event_messages
    }

    /// Whether all events have happened.
    pub fn is_exhausted(&self) -> bool {
        self.remaining == 0
    }

    /// Cancels all events, and returns those that were due before `time`.
    pub fn give_up(&mut self, time: Nanos) -> Vec<DueTimes> {
        self.stop(time);
        let due = std::mem::take(&mut self.remaining);
        let Some(schedule) = &self.schedule else { return Vec::new() };
        let step = due.div_ceil(GROUPS_MAX).max(1);
        let group = |start: u64| {
            let events = step.min(due - start);
            DueTimes::at(schedule.expected_time(start + events / 2), events * self.event_messages)
        };
        (0..due).step_by(step as usize).map(group).collect()
    }

    /// Hands the messages that are due to the accumulator, and returns when to call again. `delay`
    /// gets the time by which this call was late.
    pub fn admit(
        &mut self,
        now: Nanos,
        to: &mut RecordAccumulator,
        delay: &mut TrafficMeter,
    ) -> Nanos {
        if std::mem::take(&mut self.is_blocked) {
            self.blocked_at = now;
        }
        for _ in 0..EVENTS_PER_STEP {
            let due = self.schedule.as_ref().map_or(now, ArrivalSchedule::due);
            self.is_blocked = to.unacknowledged >= self.window;
            if self.is_exhausted() || self.is_blocked {
                return NEVER;
            } else if due > now {
                return due;
            } else if let Some(schedule) = &mut self.schedule {
                schedule.advance();
                delay.waited(now, &DueTimes::at(due.max(self.blocked_at), 1));
            }
            self.remaining -= 1;
            self.place(now, due, to);
        }
        now
    }

    fn place(&mut self, now: Nanos, due: Nanos, to: &mut RecordAccumulator) {
        let partitions = to.partitions();
        match &mut self.partitioner {
            Partitioner::Fixed { order, next, width } => {
                for _ in 0..*width {
                    to.append_full(now, order[*next], due);
                    *next = (*next + 1) % partitions;
                }
            }
            Partitioner::Keyed(keys) => {
                to.append(now, (keys.draw(&mut self.random) % partitions as u64) as usize, due);
            }
            Partitioner::Skewed { keys, topics, busy } => {
                let among = if self.random.u8(..100) == 0 { *topics } else { *busy };
                let size = partitions / *topics;
                let index = (keys.draw(&mut self.random) % size as u64) as usize;
                to.append(now, self.random.usize(..among) * size + index, due);
            }
            Partitioner::Sticky { partition, bytes, record_bytes, batch_bytes } => {
                let limit = *batch_bytes * if to.has_open_batch(*partition) { 2 } else { 1 };
                if *bytes >= limit {
                    *partition = self.random.usize(..partitions);
                    *bytes = 0;
                }
                let is_new = to.append(now, *partition, due);
                *bytes += *record_bytes + usize::from(is_new) * HEADER_BYTES;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::MILLISECOND;
    use crate::produce::accumulator::BatchingLimits;

    const PARTITIONS: usize = 100;

    /// The producers of a run with this command line, which has one broker.
    fn producers(line: &str) -> Vec<(MessageSource, RecordAccumulator)> {
        let words: Vec<String> = line.split(' ').map(String::from).collect();
        let options = crate::workload::resolve(&[], &words).unwrap();
        let batches = BatchGenerator::new(&options, PARTITIONS).unwrap();
        let limits = BatchingLimits {
            batch_messages: batches.capacity as u64,
            is_oversized: false,
            linger: 5 * MILLISECOND,
            request_batches: usize::MAX,
            request_messages: u64::MAX,
        };
        let count = options.producing.producers as u64;
        let source = |number| MessageSource::new(&options, &batches, number, count, PARTITIONS, 1);
        (0..count)
            .map(|it| (source(it), RecordAccumulator::new(limits, &[1; PARTITIONS])))
            .collect()
    }

    #[test]
    fn producers_do_not_send_their_requests_in_step() {
        fastrand::seed(1);
        for line in ["sticky --rate 100k", "keyed --rate 50k"] {
            let mut producers = producers(line);
            let mut meter = TrafficMeter::default();
            let mut requests = [0; 500];
            // The producers begin with a backlog, as they do after any pause of the generator.
            for now in (20 * MILLISECOND..500 * MILLISECOND).step_by(50_000) {
                for (source, to) in &mut producers {
                    source.admit(now, to, &mut meter);
                    while to.destinations[0].due_at <= now {
                        for it in &to.drain(now, 0, |_| true) {
                            to.acknowledged(it);
                        }
                        requests[(now / MILLISECOND) as usize] += 1;
                    }
                }
            }
            // A millisecond has 6 or more requests on average.
            let silent = requests[200..].iter().filter(|count| **count == 0).count();
            assert!(silent < 15, "{line}: {silent} of 300 milliseconds had no request");
        }
    }

    #[test]
    fn the_busy_topics_get_nearly_all_messages_and_the_others_a_few() {
        let line = "skewed --topics 10 --partitions 10 --busy-topics 2 --producers 1 --rate 20k";
        let (mut source, mut to) = producers(line).remove(0);
        let mut batches = [0; 10];
        for now in (0..SECOND).step_by(5 * MILLISECOND as usize) {
            source.admit(now, &mut to, &mut TrafficMeter::default());
            while to.destinations[0].due_at <= now {
                for it in &to.drain(now, 0, |_| true) {
                    to.acknowledged(it);
                    batches[it.partition / 10] += 1;
                }
            }
        }
        let (busy, quiet) = batches.split_at(2);
        let is_skewed =
            busy.iter().all(|it| *it > 1000) && quiet.iter().all(|it| (1..60).contains(it));
        assert!(is_skewed, "{batches:?}");
    }

    /// How many messages of a run are due before `time`.
    fn due_before(line: &str, time: Nanos) -> u64 {
        producers(line).iter_mut().map(|(source, _)| source.stop(time)).sum()
    }

    #[test]
    fn the_producers_share_the_messages_and_end_in_time() {
        let sizes = [(1, 7), (2, 100_003), (3, 2), (16, 100), (50, 500), (50, 1049), (51, 100_003)];
        for (count, messages) in sizes {
            let line = format!("--rate 100 --messages {messages} --producers {count}");
            assert_eq!(due_before(&line, NEVER), messages);
            // A later end would count as a rate that the broker has missed.
            assert_eq!(due_before(&line, messages * SECOND / 100), messages);
        }
    }

    #[test]
    fn a_short_run_has_as_many_messages_as_its_rate_and_duration_say() {
        for count in [1, 4, 16, 50] {
            let line = format!("--rate 200 --duration 1 --producers {count}");
            assert_eq!(due_before(&line, SECOND), 200, "with {count} producers");
        }
    }
}
