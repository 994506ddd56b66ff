//! Decides the changes to a share group's states: their initialization, new start offsets, and
//! their deletion.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::TopicPartition;
use ringlog_wire::{ErrorCode, Uuid};

use super::heartbeat::ShareGroupChange;
use super::{ShareGroup, StateCallPurpose, StateResults, records};
use crate::TopicsView;
use crate::group::{EventContext, GroupError, GroupRecord, rules};
use crate::share::state::StateRequest;

/// Milliseconds before a failed initialization is repeated. Each attempt writes records, so the
/// pause doubles with each failure in a row, up to `group.share.initialize.retry.interval.ms`.
const RETRY_MS: i64 = 1_000;

/// The most bytes that the copies of a group's id may take in the share coordinator, which stores
/// the id once for each partition. An id of 40 bytes allows 100,000 partitions.
const ID_COPIES_BYTES_MAX: usize = 4 << 20;

/// An error after which all clients send their request again.
fn try_again(message: &str) -> GroupError {
    GroupError::new(ErrorCode::CoordinatorLoadInProgress, message)
}

impl ShareGroup {
    /// Fails while an operator's request waits for the share coordinator.
    pub(super) fn check_no_operator(&self) -> Result<(), GroupError> {
        let message = "The offsets of the group are being changed.";
        self.waiting().map_or(Ok(()), |_| Err(try_again(message)))
    }

    /// Checks that an operator may change the states now.
    fn check_idle(&self) -> Result<(), GroupError> {
        if !self.members.is_empty() {
            return Err(GroupError::new(ErrorCode::NonEmptyGroup, "The group is not empty."));
        }
        let message = "The group is waiting for the share coordinator.";
        self.own.in_flight.map_or(Ok(()), |_| Err(try_again(message)))
    }

    /// Whether an earlier request to initialize one of these partitions may still arrive at the
    /// share coordinator. The next request then needs a new group epoch.
    pub(super) fn is_unfinished(&self, partitions: &[TopicPartition]) -> bool {
        partitions.iter().any(|it| self.own.states.is_initializing(*it))
    }

    /// Begins to give existing partitions a new state with these start offsets.
    pub(super) fn initialize(
        &self,
        view: &dyn TopicsView,
        state_epoch: i32,
        offsets: impl Iterator<Item = (TopicPartition, i64)>,
        change: &mut ShareGroupChange,
    ) -> Result<(), GroupError> {
        let mut states = self.own.states.clone();
        for (partition, start_offset) in offsets {
            let (name, _) = view.with_id(partition.topic).expect("the topic was looked up");
            states.begin_initializing(name, partition);
            change
                .requests
                .push((partition, StateRequest::Initialize { state_epoch, start_offset }));
        }
        let count = states.count();
        if count > self.own.states.count() && count * self.id.len() > ID_COPIES_BYTES_MAX {
            return Err(rules::invalid(&format!("GroupId is too long for {count} partitions.")));
        }
        change.set_states(self, &states);
        Ok(())
    }

    /// Decides an AlterShareGroupOffsets.
    pub(super) fn alter_offsets(
        &self,
        view: &dyn TopicsView,
        offsets: BTreeMap<TopicPartition, i64>,
    ) -> Result<ShareGroupChange, GroupError> {
        self.check_idle()?;
        let exists =
            |it: &TopicPartition| view.with_id(it.topic).is_some_and(|(_, count)| it.index < count);
        if !offsets.keys().all(exists) {
            // The shard that has checked the request has older or newer metadata.
            return Err(try_again("A topic is being created or deleted."));
        }
        let mut change = ShareGroupChange::default();
        let epoch = self.epoch_after(offsets.keys().copied().collect(), &mut change);
        self.initialize(view, epoch, offsets.into_iter(), &mut change)?;
        Ok(change)
    }

    /// A group epoch that is higher than that of any unfinished initialization of `partitions`.
    fn epoch_after(&self, partitions: Vec<TopicPartition>, change: &mut ShareGroupChange) -> i32 {
        if !self.is_unfinished(&partitions) {
            return self.epoch;
        }
        change
            .records
            .push(records::epoch(&self.id, Some((self.next_epoch(), self.metadata_hash))));
        self.next_epoch()
    }

    /// Decides to delete the states of these topics. The requests cover all partitions of a topic,
    /// because the record of a deletion that has failed does not list them.
    pub(super) fn delete_states(
        &self,
        view: &dyn TopicsView,
        topics: BTreeSet<Uuid>,
    ) -> Result<ShareGroupChange, GroupError> {
        self.check_idle()?;
        let mut change = ShareGroupChange::default();
        let mut states = self.own.states.clone();
        for topic in topics {
            if let Some((_, count)) = view.with_id(topic)
                && states.begin_deleting(topic)
            {
                let partitions = (0..count).map(|index| TopicPartition { topic, index });
                change.requests.extend(partitions.map(|it| (it, StateRequest::Delete)));
            }
        }
        // The new states no longer say which initializations are unfinished.
        self.epoch_after(change.requests.iter().map(|(it, _)| *it).collect(), &mut change);
        change.set_states(self, &states);
        Ok(change)
    }

    /// Ends the call in flight. Returns its purpose and the records that note its results.
    pub(super) fn end_call(
        &mut self,
        context: EventContext<'_>,
        results: &StateResults,
    ) -> Option<(StateCallPurpose, Vec<GroupRecord>)> {
        let purpose = self.own.in_flight.take()?;
        let mut change = ShareGroupChange::default();
        let mut states = self.own.states.clone();
        let failed: BTreeSet<Uuid> = results
            .iter()
            .filter(|(_, it)| it.is_err())
            .map(|(topic_partition, _)| topic_partition.topic)
            .collect();
        for (partition, _) in results.iter().filter(|(_, result)| result.is_ok()) {
            match purpose {
                // A topic starts as a whole. Otherwise the next attempt would take the failed
                // partitions for added ones, and the group would get all their old records.
                StateCallPurpose::Subscription
                    if failed.contains(&partition.topic)
                        && !states.has_started(partition.topic) => {}
                StateCallPurpose::Subscription | StateCallPurpose::AlterOffsets(_) => {
                    states.end_initializing(*partition)
                }
                _ if failed.contains(&partition.topic) => {}
                StateCallPurpose::DeleteOffsets(_) | StateCallPurpose::DeleteGroup(_) => {
                    states.forget(partition.topic);
                }
            }
        }
        self.compared_version = None;
        if purpose == StateCallPurpose::Subscription && !failed.is_empty() {
            let most_ms = context.topics.share_settings(&self.id).initialize_retry_interval_ms;
            let pause_ms = (RETRY_MS << self.own.failures.min(32)).min(most_ms.into());
            self.own.retry_ms = Some(context.now_ms + pause_ms);
            self.own.failures = self.own.failures.saturating_add(1);
        } else {
            self.own.retry_ms = None;
            self.own.failures = 0;
        }
        change.set_states(self, &states);
        Some((purpose, change.records))
    }

    /// The record that drops the topics which were deleted, if there are any.
    pub fn forget_deleted_topics(&self, view: &dyn TopicsView) -> Vec<GroupRecord> {
        let mut change = ShareGroupChange::default();
        // The share coordinator deletes the states of these topics by itself.
        let mut deleted =
            self.own.states.topics().filter(|id| view.with_id(*id).is_none()).peekable();
        if deleted.peek().is_some() {
            let mut states = self.own.states.clone();
            deleted.for_each(|topic| _ = states.forget(topic));
            change.set_states(self, &states);
        }
        change.records
    }
}
