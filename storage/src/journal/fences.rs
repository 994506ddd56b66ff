//! Knows which partitions need a [`JournalFence`] before their logs are truncated or opened again.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_wire::{TopicPartition, Uuid};

use super::{JournalFence, LeftoverEntries};

/// The fences of one partition, by their eras.
#[derive(Default)]
struct PartitionFences {
    /// The fence behind all of the partition's entries. It may not be durable yet.
    current: Option<u64>,
    previous: Option<u64>,
}

/// The partitions of a shard that have had entries in its journals.
#[derive(Default)]
pub struct JournalFences {
    era: u64,
    /// The closed logs whose segments lack records that are in a journal. Without a copy of those
    /// records, a log stays closed until a restart replays the journal.
    pub stranded: BTreeMap<TopicPartition, Option<Arc<LeftoverEntries>>>,
    partitions: BTreeMap<TopicPartition, PartitionFences>,
}

impl JournalFences {
    /// The era of the next frame.
    #[inline]
    pub(super) fn era(&self) -> u64 {
        self.era
    }

    /// Notes that a partition has entries behind its last fence.
    pub(super) fn note_entries(&mut self, of: TopicPartition) {
        let eras = self.partitions.entry(of).or_default();
        eras.previous = eras.current.take().or(eras.previous);
    }

    /// The fence that must be written before a closed log's files change, if it needs one, and the
    /// era of the fence that this one replaces.
    pub fn next(&mut self, of: TopicPartition) -> Option<(JournalFence, Option<u64>)> {
        let eras = self.partitions.get_mut(&of)?;
        let era = *eras.current.get_or_insert_with(|| {
            self.era += 1;
            self.era
        });
        Some((JournalFence { topic: of.topic, partition: of.index, era }, eras.previous))
    }

    /// Like [`JournalFences::next`], for a log that is removed. A stranded log may also have
    /// entries in the journals of an earlier run, and it makes no new entries until a restart.
    pub fn for_removal(&mut self, of: TopicPartition) -> Option<(JournalFence, Option<u64>)> {
        let last = JournalFence::last(of.topic, of.index);
        self.next(of).or(self.stranded.contains_key(&of).then_some((last, None)))
    }

    /// Takes out what the next owner of a partition must know. The old entries may stay in this
    /// shard's journals, because a replay of them does no harm until a fence is needed.
    pub fn hand_over(&mut self, of: TopicPartition) -> JournalFences {
        let partitions = self.partitions.remove_entry(&of).into_iter().collect();
        JournalFences { era: self.era, partitions, ..JournalFences::default() }
    }

    /// Takes in the result of another shard's [`JournalFences::hand_over`]. A fence applies to the
    /// journals of all shards, so the era must not fall behind that of the previous owner.
    pub fn take_over(&mut self, mut handed: JournalFences) {
        self.era = self.era.max(handed.era);
        self.partitions.append(&mut handed.partitions);
    }

    /// Forgets a deleted topic. Its entries need no fence, because its id is never used again.
    pub fn forget(&mut self, topic: Uuid) {
        self.stranded.retain(|of, _| of.topic != topic);
        self.partitions.retain(|of, _| of.topic != topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF: TopicPartition = TopicPartition { topic: Uuid([1; 16]), index: 0 };

    #[test]
    fn only_new_entries_need_a_new_fence() {
        let mut fences = JournalFences::default();
        assert_eq!(fences.next(OF), None);
        for (era, previous) in [(1, None), (2, Some(1))] {
            let fence = JournalFence { topic: OF.topic, partition: OF.index, era };
            fences.note_entries(OF);
            assert_eq!(fences.next(OF), Some((fence, previous)));
            assert_eq!(fences.next(OF), Some((fence, previous)), "its write may have failed");
            assert_eq!(fences.era(), era);
        }
    }

    #[test]
    fn a_stranded_log_is_fenced_for_good_unless_its_topic_is_deleted() {
        let mut fences = JournalFences::default();
        fences.stranded.insert(OF, None);
        assert_eq!(fences.for_removal(OF), Some((JournalFence::last(OF.topic, OF.index), None)));
        fences.forget(OF.topic);
        assert_eq!(fences.for_removal(OF), None);
    }
}
