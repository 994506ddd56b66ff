//! Measures the latency from a producer to each consumer, when both run in this process.
//!
//! Nothing is written into the messages. Instead, an acknowledgement and a read are matched by the
//! batch's base offset, in whichever order they arrive. This works with prebuilt and compressed
//! batches, and the consumers need not parse any record.
//!
//! Invariant: memory is bounded. The oldest unmatched batches are dropped, such as those of other
//! producers and those that a consumer is very late to read.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::ack_log::Acknowledged;
use crate::meter::{Intended, Meter};

/// The maximum number of unmatched acknowledgements, and of unmatched reads, kept per partition.
pub const BATCHES_MAX: usize = 1 << 16;

/// Batches that are under way from a producer to the consumers.
#[derive(Debug)]
pub struct Arrivals {
    consumers: usize,
    partitions: Vec<Places>,
    /// Each message counts once for each consumer.
    pub meter: Meter,
}

#[derive(Debug, Default)]
struct Places {
    /// Acknowledged batches by base offset: the intended send time, and how many consumers have yet
    /// to read the batch.
    sent: BTreeMap<i64, (Intended, usize)>,
    /// Reads that happened before the batch was acknowledged, by base offset.
    early: BTreeMap<i64, Vec<Read>>,
}

/// A batch that a consumer has read.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// When the batch was read.
    pub at: Instant,
    /// How many messages it has.
    pub messages: u64,
    /// The batch's size in bytes.
    pub bytes: u64,
}

impl Arrivals {
    /// Creates a tracker in which every batch is read by `consumers` consumers.
    pub fn new(consumers: usize) -> Arrivals {
        Arrivals { consumers, partitions: Vec::new(), meter: Meter::default() }
    }

    fn places(&mut self, partition: i32) -> Option<&mut Places> {
        let place = usize::try_from(partition).ok()?;
        if self.partitions.len() <= place {
            self.partitions.resize_with(place + 1, Places::default);
        }
        self.partitions.get_mut(place)
    }

    /// Records that the broker has acknowledged a batch.
    pub fn acknowledged(&mut self, batch: &Acknowledged, intended: &Intended) {
        // A duplicate may be acknowledged without its offset.
        if batch.base_offset < 0 || self.consumers == 0 {
            return;
        }
        let consumers = self.consumers;
        let Some(places) = self.places(batch.partition) else { return };
        let early = places.early.remove(&batch.base_offset).unwrap_or_default();
        if early.len() < consumers {
            places.sent.insert(batch.base_offset, (*intended, consumers - early.len()));
            forget(&mut places.sent);
        }
        for read in early {
            self.meter.arrived(read.at, intended, read.messages, read.bytes);
        }
    }

    /// A consumer has read a batch.
    pub fn read(&mut self, partition: i32, base_offset: i64, read: Read) {
        let Some(places) = self.places(partition) else { return };
        let Some((intended, left)) = places.sent.get_mut(&base_offset) else {
            places.early.entry(base_offset).or_default().push(read);
            forget(&mut places.early);
            return;
        };
        let intended = *intended;
        *left -= 1;
        if *left == 0 {
            places.sent.remove(&base_offset);
        }
        self.meter.arrived(read.at, &intended, read.messages, read.bytes);
    }
}

fn forget<T>(batches: &mut BTreeMap<i64, T>) {
    if batches.len() > BATCHES_MAX {
        batches.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn batch(base_offset: i64) -> Acknowledged {
        Acknowledged { producer: 1, partition: 3, first: 0, last: 9, base_offset }
    }

    #[test]
    fn each_consumer_counts_from_the_intended_time_whatever_comes_first() {
        let start = Instant::now();
        let after = |millis| start + Duration::from_millis(millis);
        let read = |at| Read { at: after(at), messages: 10, bytes: 100 };
        let mut arrivals = Arrivals::new(2);
        arrivals.meter.begin(start);
        arrivals.read(3, 70, read(5));
        arrivals.acknowledged(&batch(70), &Intended::at(after(1)));
        arrivals.read(3, 70, read(9));
        // Batches from another producer or another partition are ignored.
        arrivals.read(3, 80, read(9));
        arrivals.read(4, 70, read(9));
        arrivals.meter.end(after(10), 0);
        let latency = arrivals.meter.latency().unwrap();
        assert_eq!((latency.count, arrivals.meter.measured.messages), (20, 20));
        assert!((latency.max_us - 8_000.0).abs() < 10.0, "{latency:?}");
        assert!((latency.p50_us - 4_000.0).abs() < 10.0, "{latency:?}");
        assert!(arrivals.partitions[3].sent.is_empty());
        assert_eq!(arrivals.partitions[3].early.len(), 1);
    }

    #[test]
    fn what_is_never_matched_is_forgotten() {
        let mut arrivals = Arrivals::new(1);
        let now = Instant::now();
        for offset in 0..BATCHES_MAX as i64 + 10 {
            arrivals.acknowledged(&batch(offset), &Intended::at(now));
            arrivals.read(5, offset, Read { at: now, messages: 1, bytes: 1 });
        }
        assert_eq!(arrivals.partitions[3].sent.len(), BATCHES_MAX);
        assert_eq!(arrivals.partitions[5].early.len(), BATCHES_MAX);
        assert_eq!(arrivals.partitions[5].early.first_key_value().unwrap().0, &10);
    }
}
