//! A streams group as offset commits, fetches, listing, deletion and expiration see it.

use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::member::Current;
use super::tasks::{Role, Task};
use super::topology::Topology;
use super::{StreamsGroup, records};
use crate::group::any::{AnyGroup, Committer, Retention};
use crate::group::rules::{self, COMMIT_WITH_EPOCH_VERSION};

impl AnyGroup for StreamsGroup {
    fn kind(&self) -> &'static str {
        "streams"
    }

    fn state_name(&self) -> &'static str {
        let validated = self.metadata.validated_topology_epoch;
        if self.members.is_empty() {
            "Empty"
        } else if self.topology.as_ref().is_none_or(|topology| topology.epoch() != validated) {
            "NotReady"
        } else if self.epoch() > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(|it| it.current.is_reconciled_to(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn protocol_type(&self) -> &str {
        "streams"
    }

    fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn gives_way_to_classic(&self) -> bool {
        self.members.is_empty()
    }

    fn reads(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.subtopology_reading(topic).is_some()
    }

    fn check_commit(&self, who: Committer) -> Result<(), ErrorCode> {
        self.stale_committer(who).map(drop)
    }

    fn check_commit_of(
        &self,
        who: Committer,
        (topic, _): (&str, Uuid),
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let Some(member) = self.stale_committer(who)? else { return Ok(()) };
        let task = |subtopology| Task { role: Role::Active, subtopology, partition };
        match self.subtopology_reading(topic).and_then(|it| member.held_since(task(it))) {
            Some(since) if since <= who.generation => Ok(()),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match member_id.and_then(|id| self.members.get(id)) {
            None if member_id.is_none() && epoch < 0 => Ok(()),
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.current.epoch == epoch => Ok(()),
            Some(_) => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn check_delete(&self) -> Result<(), ErrorCode> {
        if self.members.is_empty() { Ok(()) } else { Err(ErrorCode::NonEmptyGroup) }
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        records::remove_group(self)
    }

    fn retention(&self) -> Option<Retention> {
        Some(Retention::SinceCommit)
    }

    fn bytes(&self) -> usize {
        let topology = self.topology.as_ref().map_or(0, Topology::bytes);
        size_of::<StreamsGroup>() + 2 * self.id.len() + topology + self.bytes
    }
}

impl StreamsGroup {
    fn subtopology_reading(&self, topic: &str) -> Option<&str> {
        self.topology.as_ref()?.subtopology_reading(topic)
    }

    /// Checks who commits. Returns the member if it has sent an older epoch than its own: then it
    /// may commit only for the active tasks that it has held since that epoch.
    fn stale_committer(&self, who: Committer) -> Result<Option<&Current>, ErrorCode> {
        if rules::needs_no_member(who, self.members.is_empty()) {
            return Ok(None);
        }
        let member = &self.members.get(who.member_id).ok_or(ErrorCode::UnknownMemberId)?.current;
        if !who.transactional && who.version < COMMIT_WITH_EPOCH_VERSION {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if who.generation > member.epoch {
            return Err(ErrorCode::StaleMemberEpoch);
        }
        Ok((who.generation < member.epoch).then_some(member))
    }
}
