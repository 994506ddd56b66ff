//! Recognises sequential readers by their offsets, and decides how far to read ahead of each.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_metadata::TopicPartition;

/// The most bytes that are read ahead of one reader. With 30 ms for each request, that is enough
/// for about 500 MB/s.
const AHEAD_BYTES_MAX: usize = 16 << 20;
/// A reader gets at most this many times the bytes that it has read in order. So a client that only
/// samples a topic causes few requests.
const AHEAD_FACTOR: usize = 4;
/// How long a reader that has stopped keeps its share, in milliseconds.
const IDLE_MS_MAX: i64 = 5000;
/// The most readers that are tracked.
const READERS_MAX: usize = 4096;

#[derive(Debug)]
struct SequentialReader {
    /// Where its last read began. A fetch may discard that read and repeat it.
    from: i64,
    /// The bytes that it has read in order before its last read, and in that read.
    earlier_bytes: usize,
    last_bytes: usize,
    used_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct SequentialReaders {
    /// By the offset at which each is expected next.
    all: BTreeMap<(TopicPartition, i64), SequentialReader>,
    /// How many of them have continued a read.
    sequential: usize,
}

impl SequentialReaders {
    /// Notes a read of `bytes` at these `offsets`, which are empty after a miss. Returns how many
    /// bytes to read ahead, if all readers together may have `shared_bytes`.
    pub fn note(
        &mut self,
        now_ms: i64,
        topic_partition: TopicPartition,
        offsets: Range<i64>,
        bytes: usize,
        shared_bytes: usize,
    ) -> usize {
        let next =
            self.all.range((topic_partition, offsets.start)..=(topic_partition, i64::MAX)).next();
        let known = next.filter(|(_, it)| it.from <= offsets.start).map(|(key, _)| *key);
        let earlier_bytes = match known
            .and_then(|(topic_partition, offset)| self.remove(topic_partition, offset))
        {
            Some(it) if it.from < offsets.start => it.earlier_bytes.saturating_add(it.last_bytes),
            Some(it) => it.earlier_bytes,
            None if bytes == 0 || self.all.len() >= READERS_MAX => return 0,
            None => 0,
        };
        self.remove(topic_partition, offsets.end);
        let reader = SequentialReader {
            from: offsets.start,
            earlier_bytes,
            last_bytes: bytes,
            used_ms: now_ms,
        };
        self.all.insert((topic_partition, offsets.end), reader);
        self.sequential += usize::from(earlier_bytes > 0);
        let share = shared_bytes / self.sequential.max(1);
        earlier_bytes.saturating_mul(AHEAD_FACTOR).min(AHEAD_BYTES_MAX).min(share)
    }

    fn remove(&mut self, topic_partition: TopicPartition, offset: i64) -> Option<SequentialReader> {
        let reader = self.all.remove(&(topic_partition, offset))?;
        self.sequential -= usize::from(reader.earlier_bytes > 0);
        Some(reader)
    }

    pub fn expire(&mut self, now_ms: i64) {
        self.all.retain(|_, reader| now_ms - reader.used_ms < IDLE_MS_MAX);
        self.sequential = self.all.values().filter(|reader| reader.earlier_bytes > 0).count();
    }
}
