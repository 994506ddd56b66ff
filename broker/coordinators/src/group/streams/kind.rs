//! A streams group as offset commits, fetches, listing, deletion and expiration see it.

use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::tasks::{Role, Task};
use super::topology::Topology;
use super::{StreamsGroup, records};
use crate::group::any::{AnyGroup, OffsetCommitter};
use crate::group::records::ModernGroupKind;

/// The bytes of the first nodes of a group's trees.
const NODES_BYTES: usize = 4_096;

impl AnyGroup for StreamsGroup {
    fn kind(&self) -> &'static str {
        ModernGroupKind::Streams.name()
    }

    fn state_name(&self) -> &'static str {
        let validated = self.own.validated_topology_epoch.unwrap_or(-1);
        let is_ready = self.own.topology.as_ref().is_some_and(|it| it.epoch() == validated);
        if is_ready || self.members.is_empty() { self.state() } else { "NotReady" }
    }

    fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn reads(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.subtopology_reading(topic).is_some()
    }

    fn check_commit(&self, who: OffsetCommitter) -> Result<(), ErrorCode> {
        self.stale_committer(who).map(drop)
    }

    fn check_commit_of(
        &self,
        who: OffsetCommitter,
        topic: &str,
        _: Uuid,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let task = |subtopology| Task { role: Role::Active, subtopology, partition };
        self.check_holder(who, |it| it.current.held_since(task(self.subtopology_reading(topic)?)))
    }

    fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        self.check_fetcher(member_id, epoch)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        records::remove_group(self)
    }

    fn bytes(&self) -> usize {
        let topology = self.own.topology.as_ref().map_or(0, Topology::bytes);
        size_of::<StreamsGroup>() + NODES_BYTES + 2 * self.id.len() + topology + self.bytes
    }
}

impl StreamsGroup {
    fn subtopology_reading(&self, topic: &str) -> Option<&str> {
        self.own.topology.as_ref()?.subtopology_reading(topic)
    }
}
