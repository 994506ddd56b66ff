//! The states of a share partition's offsets, as ranges.

use crate::share::state::StateBatch;

/// Ranges of offsets in ascending order. They are not empty and do not overlap, and two ranges that
/// touch differ in their state or count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StateBatches(Vec<StateBatch>);

impl StateBatches {
    /// Merges ranges that may be in any order and may overlap, in O(n log n).
    pub fn new(mut batches: Vec<StateBatch>) -> StateBatches {
        batches.retain(|it| it.first_offset <= it.last_offset);
        let is_apart =
            |a: &StateBatch, b: &StateBatch| a.last_offset < b.first_offset && !continues(a, b);
        if batches.is_sorted_by(is_apart) {
            return StateBatches(batches);
        }
        let second = StateBatches::new(batches.split_off(batches.len() / 2));
        StateBatches(merged(&StateBatches::new(batches).0, &second.0))
    }

    pub fn as_slice(&self) -> &[StateBatch] {
        &self.0
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Forgets the offsets below `start_offset`.
    pub fn cut(&mut self, start_offset: i64) {
        self.0.drain(..self.0.partition_point(|it| it.last_offset < start_offset));
        if let Some(first) = self.0.first_mut() {
            first.first_offset = first.first_offset.max(start_offset);
        }
    }

    /// Merges `new` in. Only the ranges that lie within its span, or touch it, are visited.
    pub fn add(&mut self, new: &StateBatches) {
        if let Some((first, last)) = new.0.first().zip(new.0.last()) {
            let low = first.first_offset;
            let high = last.last_offset;
            let from = self.0.partition_point(|it| it.last_offset.saturating_add(1) < low);
            let to = self.0.partition_point(|it| it.first_offset.saturating_sub(1) <= high);
            let middle = merged(&self.0[from..to], &new.0);
            self.0.splice(from..to, middle);
        }
        if self.0.capacity() > 4 * self.0.len().max(8) {
            self.0.shrink_to(2 * self.0.len());
        }
    }
}

/// Where ranges overlap, the higher delivery count wins, and then the higher state. So the result
/// does not depend on the order of the writes, and a repeated write changes nothing.
fn rank(batch: &StateBatch) -> (i16, i8) {
    (batch.delivery_count, batch.delivery_state)
}

/// Whether `next` begins right after `batch`, with the same state and count.
fn continues(batch: &StateBatch, next: &StateBatch) -> bool {
    batch.last_offset.checked_add(1) == Some(next.first_offset) && rank(batch) == rank(next)
}

/// Merges two lists that both keep the invariant of [`StateBatches`], in one pass.
fn merged(old: &[StateBatch], new: &[StateBatch]) -> Vec<StateBatch> {
    let mut out: Vec<StateBatch> = Vec::with_capacity(old.len() + new.len() + 1);
    let mut old = old.iter().copied();
    let mut new = new.iter().copied();
    let mut heads = (old.next(), new.next());
    loop {
        let until = |batch: StateBatch, last: i64| StateBatch {
            last_offset: batch.last_offset.min(last),
            ..batch
        };
        let piece = match heads {
            (None, None) => return out,
            (Some(only), None) | (None, Some(only)) => only,
            (Some(a), Some(b)) if a.first_offset < b.first_offset => until(a, b.first_offset - 1),
            (Some(a), Some(b)) if b.first_offset < a.first_offset => until(b, a.first_offset - 1),
            (Some(a), Some(b)) if rank(&a) > rank(&b) => until(a, b.last_offset),
            (Some(a), Some(b)) => until(b, a.last_offset),
        };
        match out.last_mut() {
            Some(last) if continues(last, &piece) => last.last_offset = piece.last_offset,
            _ => out.push(piece),
        }
        let rest = |head: Option<StateBatch>| {
            let head = head.filter(|it| it.last_offset > piece.last_offset)?;
            Some(StateBatch { first_offset: head.first_offset.max(piece.last_offset + 1), ..head })
        };
        heads = (rest(heads.0).or_else(|| old.next()), rest(heads.1).or_else(|| new.next()));
    }
}
