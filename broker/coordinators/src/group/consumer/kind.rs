//! A consumer group as offset commits, fetches, listing, deletion and expiration see it.

use ringlog_wire::{ErrorCode, Uuid};

use super::ConsumerGroup;
use crate::group::any::{AnyGroup, OffsetCommitter};
use crate::group::kind::empty_bytes;
use crate::group::records::{GroupRecord, ModernGroupKind};
use crate::memory::name_bytes;

/// The bytes of the first nodes of the trees that a group with members has.
pub(super) const NODES_BYTES: usize = 7_168;

impl AnyGroup for ConsumerGroup {
    fn kind(&self) -> &'static str {
        ModernGroupKind::Consumer.name()
    }

    fn state_name(&self) -> &'static str {
        self.state()
    }

    fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn reads(&self, topic: &str) -> bool {
        self.own.topics.of(topic) > 0
    }

    fn check_commit(&self, who: OffsetCommitter) -> Result<(), ErrorCode> {
        self.stale_committer(who).map(drop)
    }

    fn check_commit_of(
        &self,
        who: OffsetCommitter,
        _: &str,
        topic: Uuid,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        self.check_holder(who, |member| member.held_since(topic, partition))
    }

    fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        // With an epoch, a null member id counts as the empty id.
        self.check_fetcher(member_id.or((epoch >= 0).then_some("")), epoch)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        self.tombstones_with_replaced(None)
    }

    fn bytes(&self) -> usize {
        let nodes = if self.members.is_empty() { 0 } else { NODES_BYTES };
        empty_bytes::<ConsumerGroup>(&self.id) + name_bytes(&self.id) + nodes + self.bytes
    }
}
