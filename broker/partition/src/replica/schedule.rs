//! Which partitions a follower has to ask one leader about, and when. Fetch requests and peer links
//! both take their work from here.
//!
//! A partition that has an error is left out for a while, and the other partitions continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ringlog_metadata::TopicPartition;

use super::FetchPosition;

/// The partitions that a follower has to ask one leader about.
#[derive(Debug, Default)]
pub struct FollowerFetchSchedule {
    /// Partitions whose position the leader may not know.
    due: BTreeSet<TopicPartition>,
    /// Partitions that are left out until `resume_at`.
    delayed: BTreeSet<TopicPartition>,
    resume_at: Option<Instant>,
    /// Failures in a row, by partition.
    failures: BTreeMap<TopicPartition, u32>,
    /// Empty logs whose first batch begins below the leader's log start offset, each with (that
    /// batch's base offset, offset to ask for).
    starts_in_batch: BTreeMap<TopicPartition, (i64, i64)>,
}

impl FollowerFetchSchedule {
    /// Adds a partition that follows this leader in a new epoch, or with a reopened log.
    pub fn add(&mut self, topic_partition: TopicPartition) {
        self.delayed.remove(&topic_partition);
        self.failures.remove(&topic_partition);
        self.due.insert(topic_partition);
    }

    /// Makes a partition due, because its position may have changed.
    pub fn revisit(&mut self, topic_partition: TopicPartition) {
        self.due.insert(topic_partition);
    }

    /// Makes the delayed partitions due if their time has come. Returns whether any is due.
    pub fn has_due(&mut self, now: Instant) -> bool {
        if self.resume_at.take_if(|at| *at <= now).is_some() {
            self.due.append(&mut self.delayed);
        }
        !self.due.is_empty()
    }

    /// Takes the partitions that are due.
    pub fn take_due(&mut self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.due)
    }

    /// When the delayed partitions become due, if there are any.
    pub fn resume_at(&self) -> Option<Instant> {
        self.resume_at
    }

    /// Whether a partition is left out at present.
    pub fn is_delayed(&self, topic_partition: TopicPartition) -> bool {
        self.delayed.contains(&topic_partition)
    }

    /// Leaves a partition out, until `until` at the latest.
    pub fn delay(&mut self, topic_partition: TopicPartition, until: Instant) {
        self.resume_at = Some(self.resume_at.map_or(until, |at| at.min(until)));
        self.delayed.insert(topic_partition);
    }

    /// Counts a failure. Returns how many the partition has had in a row.
    pub fn count_failure(&mut self, topic_partition: TopicPartition) -> u32 {
        let failures = self.failures.entry(topic_partition).or_default();
        *failures = failures.saturating_add(1);
        *failures
    }

    /// Forgets a partition's failures.
    pub fn clear_failures(&mut self, topic_partition: TopicPartition) {
        self.failures.remove(&topic_partition);
    }

    /// Notes that an empty log restarts at `base_offset`, where the leader's batch with `offset`
    /// begins. The leader refuses offsets below its log start, so the follower asks for `offset`.
    pub fn restarts_in_batch(
        &mut self,
        topic_partition: TopicPartition,
        base_offset: i64,
        offset: i64,
    ) {
        self.starts_in_batch.insert(topic_partition, (base_offset, offset.max(base_offset)));
    }

    /// The position to ask for, if the partition's log ends at `end`.
    pub fn position(
        &mut self,
        topic_partition: TopicPartition,
        end: FetchPosition,
    ) -> FetchPosition {
        match self.starts_in_batch.remove(&topic_partition) {
            Some((base_offset, offset)) if base_offset == end.offset => {
                FetchPosition { offset, ..end }
            }
            _ => end,
        }
    }
}
