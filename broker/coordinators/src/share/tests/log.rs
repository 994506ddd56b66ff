//! The log from which the simulated share partition reads.

use std::ops::Range;

use fastrand::Rng;
use ringlog_metadata::IsolationLevel;

use crate::share::partition::LogBatch;

/// The most offsets in a batch.
pub const BATCH_OFFSETS_MAX: i64 = 40;

#[derive(Clone, Copy, PartialEq)]
enum Content {
    Records,
    Aborted,
    /// A marker, or a batch that compaction has emptied.
    Nothing,
}

#[derive(Default)]
pub struct Log {
    /// The log start offset, which may lie within a batch.
    pub start: i64,
    pub end: i64,
    batches: Vec<(Range<i64>, Content)>,
}

impl Log {
    /// Appends a few batches, or a long series of aborted transactions.
    pub fn append(&mut self, random: &mut Rng) {
        if random.u8(..40) == 0 {
            for _ in 0..random.u8(..100) {
                self.push(1, Content::Aborted);
                self.push(1, Content::Nothing);
            }
        }
        for _ in 0..random.u8(1..4) {
            let offsets_max = [1, 3, 8, BATCH_OFFSETS_MAX][random.usize(..4)];
            match random.u8(..10) {
                0 => self.push(1, Content::Nothing),
                1 => self.push(random.i64(1..=offsets_max), Content::Aborted),
                _ => self.push(random.i64(1..=offsets_max), Content::Records),
            }
        }
    }

    fn push(&mut self, offsets: i64, content: Content) {
        self.batches.push((self.end..self.end + offsets, content));
        self.end += offsets;
    }

    /// Removes or empties some of the batches from `from` on. The last batch always stays.
    pub fn compact(&mut self, random: &mut Rng, from: i64) {
        let end = self.end;
        let to = from + random.i64(0..200);
        self.batches.retain_mut(|(offsets, content)| {
            if offsets.end <= from || offsets.start >= to || offsets.end == end {
                return true;
            }
            let fate = random.u8(..4);
            if fate == 0 {
                *content = Content::Nothing;
            }
            fate != 1
        });
    }

    /// Up to `count` batches that have offsets from `from` on.
    pub fn read(&self, from: i64, count: usize, isolation: IsolationLevel) -> Vec<LogBatch> {
        let first = self.batches.partition_point(|(offsets, _)| offsets.end <= from);
        let batch = |(offsets, content): &(Range<i64>, Content)| LogBatch {
            offsets: offsets.clone(),
            is_deliverable: match content {
                Content::Records => true,
                Content::Aborted => isolation != IsolationLevel::Committed,
                Content::Nothing => false,
            },
        };
        self.batches[first..].iter().take(count).map(batch).collect()
    }
}
