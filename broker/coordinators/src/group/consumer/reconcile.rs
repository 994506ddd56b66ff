//! Reconciliation: moves a member's current assignment one step towards its target.
//!
//! ```text
//! STABLE ── target moved, nothing to give up ─→ STABLE / UNRELEASED_PARTITIONS, target's epoch
//!   │                                                       ↑
//!   └── something to give up ─→ UNREVOKED_PARTITIONS ── no longer listed by the member
//!                               (its old epoch)
//! ```
//!
//! Invariant: a member is given a partition only when no other member owns the partition.

use std::collections::BTreeSet;

use ringlog_wire::api::consumer_group_heartbeat::TopicPartitions;
use ringlog_wire::{ErrorCode, Uuid};

use super::GroupError;
use super::member::{ConsumerGroupMember, Epochs, MemberState};
use crate::group::assignor::Partitions;

/// The inputs for reconciling one member.
pub(super) struct ReconciliationInput<'a> {
    /// The target's epoch.
    pub epoch: i32,
    /// The member's part of the target.
    pub target: &'a Partitions,
    /// The existing topics that the member subscribes to.
    pub subscribed: BTreeSet<Uuid>,
    /// Whether the member's subscription changed in this step.
    pub subscription_changed: bool,
    /// The partitions that the member reports as owned; `None` means unchanged.
    pub owned: Option<&'a [TopicPartitions]>,
    /// Tells whether any member owns a given partition.
    pub is_held: &'a dyn Fn(Uuid, i32) -> bool,
}

impl ReconciliationInput<'_> {
    /// Reconciles a member that is behind its target or has changed its subscription. Fails with
    /// FENCED_MEMBER_EPOCH if its state is unknown and it still owns partitions.
    pub fn reconcile(
        &self,
        member: &ConsumerGroupMember,
    ) -> Result<ConsumerGroupMember, GroupError> {
        Ok(match member.state {
            MemberState::Stable if member.epoch != self.epoch => self.next(member),
            MemberState::Stable => self.drop_unsubscribed(member),
            MemberState::UnrevokedPartitions if self.owns_any(&member.revoking) => {
                if self.subscription_changed {
                    self.drop_unsubscribed(member)
                } else {
                    member.clone()
                }
            }
            MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => {
                self.next(member)
            }
            MemberState::Unknown if self.owned.is_none_or(|owned| !owned.is_empty()) => {
                return Err(GroupError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The consumer group member is in a unknown state. The member must abandon \
                     all its partitions and rejoin.",
                ));
            }
            MemberState::Unknown => {
                let mut known = member.clone();
                known.epoch = self.epoch;
                let mut next = self.next(&known);
                // The previous epoch must be the last epoch that the member was told.
                next.previous_epoch = member.epoch;
                next
            }
        })
    }

    /// Whether the member may still own any of these partitions.
    fn owns_any(&self, partitions: &Epochs) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|topic| {
            let of_topic = partitions.get(&topic.topic_id);
            of_topic.is_some_and(|of| topic.partitions.iter().any(|p| of.contains_key(p)))
        })
    }

    /// Revokes the partitions of topics that the member no longer subscribes to. All other changes
    /// wait for the next target.
    fn drop_unsubscribed(&self, member: &ConsumerGroupMember) -> ConsumerGroupMember {
        let mut next = member.clone();
        next.assigned.retain(|topic, of| {
            let subscribed = self.subscribed.contains(topic);
            if !subscribed {
                next.revoking.entry(*topic).or_default().extend(of.iter());
            }
            subscribed
        });
        if next.assigned == member.assigned {
            return member.clone();
        }
        next.enter_epoch(member.epoch);
        if self.owns_any(&next.revoking) {
            next.state = MemberState::UnrevokedPartitions;
        } else {
            // The member has already released these partitions.
            next.revoking = member.revoking.clone();
        }
        next
    }

    fn next(&self, member: &ConsumerGroupMember) -> ConsumerGroupMember {
        let none = BTreeSet::new();
        let mut keeps = Epochs::new();
        let mut gives_up = Epochs::new();
        for (topic, of_topic) in &member.assigned {
            let subscribed = self.subscribed.contains(topic);
            let target = if subscribed { self.target.get(topic) } else { None };
            for (&partition, &epoch) in of_topic {
                let stays = target.unwrap_or(&none).contains(&partition);
                let side = if stays { &mut keeps } else { &mut gives_up };
                side.entry(*topic).or_default().insert(partition, epoch);
            }
        }
        let mut next = member.clone();
        if !gives_up.is_empty() && self.owns_any(&gives_up) {
            next.state = MemberState::UnrevokedPartitions;
            next.enter_epoch(member.epoch);
            next.assigned = keeps;
            next.revoking = gives_up;
            return next;
        }
        let waits = self.take_free(member, &mut keeps);
        next.state = if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable };
        next.enter_epoch(self.epoch);
        next.assigned = keeps;
        next.revoking.clear();
        next
    }

    /// Assigns the member's target partitions that are free; returns whether others remain.
    fn take_free(&self, member: &ConsumerGroupMember, assigned: &mut Epochs) -> bool {
        let mut waits = false;
        for (topic, partitions) in self.target {
            if !self.subscribed.contains(topic) {
                continue;
            }
            for &partition in partitions {
                if assigned.get(topic).is_some_and(|of| of.contains_key(&partition)) {
                    continue;
                }
                // A member may take back partitions that it was itself revoking.
                let own = member.revoking.get(topic).is_some_and(|of| of.contains_key(&partition));
                if (self.is_held)(*topic, partition) && !own {
                    waits = true;
                } else {
                    assigned.entry(*topic).or_default().insert(partition, self.epoch);
                }
            }
        }
        waits
    }
}
