//! A group of any type, and how classic and consumer groups implement [`AnyGroup`].

use ringlog_wire::api::list_groups::ListedGroup;
use ringlog_wire::consumer_protocol::PROTOCOL_TYPE;
use ringlog_wire::{ErrorCode, Uuid};

use super::any::{AnyGroup, Committer, Retention};
use super::classic::{ClassicGroup, State};
use super::consumer::{CommitCheck, ConsumerGroup, GroupState};
use super::records::{self, GroupRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;

/// A group of any type.
#[allow(clippy::large_enum_variant, reason = "most groups are classic: a box for each costs more")]
#[derive(Debug)]
pub(crate) enum Group {
    /// A classic group, or a group that only stores offsets.
    Classic(Box<ClassicGroup>),
    /// A streams group (KIP-1071).
    Streams(Box<StreamsGroup>),
    /// A consumer group (KIP-848); some members may use the classic protocol.
    Consumer(Box<ConsumerGroup>),
    /// A share group (KIP-932).
    Share(Box<ShareGroup>),
}

impl Group {
    /// The group, whatever its kind.
    pub fn any(&self) -> &dyn AnyGroup {
        match self {
            Group::Streams(group) => &**group,
            Group::Classic(group) => &**group,
            Group::Consumer(group) => &**group,
            Group::Share(group) => &**group,
        }
    }

    /// The group's id.
    pub fn id(&self) -> &str {
        match self {
            Group::Streams(group) => group.id(),
            Group::Classic(group) => &group.id,
            Group::Consumer(group) => group.id(),
            Group::Share(group) => group.id(),
        }
    }

    /// The group's entry in a ListGroups response.
    pub fn listed(&self) -> ListedGroup {
        let any = self.any();
        ListedGroup {
            group_id: self.id().to_owned(),
            protocol_type: any.protocol_type().to_owned(),
            group_state: any.state_name().to_owned(),
            group_type: any.kind().to_owned(),
        }
    }
}

impl AnyGroup for ClassicGroup {
    fn kind(&self) -> &'static str {
        "classic"
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn protocol_type(&self) -> &str {
        self.protocol_type().unwrap_or_default()
    }

    fn is_empty(&self) -> bool {
        self.state() == State::Empty
    }

    fn reads(&self, topic: &str) -> bool {
        self.reads(topic)
    }

    fn check_commit(&self, who: Committer) -> Result<(), ErrorCode> {
        self.check_commit(who.member_id, who.instance_id, who.generation, who.transactional)
    }

    fn check_fetch(&self, _member_id: Option<&str>, _epoch: i32) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        // Subscriptions are known only for the protocol type "consumer".
        if AnyGroup::is_empty(self) || self.is_consumers() {
            return Ok(());
        }
        Err(ErrorCode::NonEmptyGroup)
    }

    fn check_delete(&self) -> Result<(), ErrorCode> {
        if AnyGroup::is_empty(self) { Ok(()) } else { Err(ErrorCode::NonEmptyGroup) }
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        vec![records::group(&self.id, None)]
    }

    fn retention(&self) -> Option<Retention> {
        if self.protocol_type().is_none() {
            return Some(Retention::SinceCommit);
        }
        match self.state() {
            State::Empty => {
                Some(self.state_since_ms().map_or(Retention::SinceCommit, Retention::Since))
            }
            State::Stable if self.is_consumers() && self.knows_topics() => {
                Some(Retention::SinceCommit)
            }
            _ => None,
        }
    }

    fn bytes(&self) -> usize {
        self.bytes()
    }
}

impl AnyGroup for ConsumerGroup {
    fn kind(&self) -> &'static str {
        "consumer"
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn protocol_type(&self) -> &str {
        PROTOCOL_TYPE
    }

    fn is_empty(&self) -> bool {
        self.state() == GroupState::Empty
    }

    fn gives_way_to_classic(&self) -> bool {
        self.members().is_empty()
    }

    fn reads(&self, topic: &str) -> bool {
        self.is_subscribed_to(topic)
    }

    fn check_commit(&self, who: Committer) -> Result<(), ErrorCode> {
        self.check_committer(who).map(|_| ())
    }

    fn check_commit_of(
        &self,
        who: Committer,
        (name, id): (&str, Uuid),
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let checked = self.check_committer(who)?.partition(name, id, partition);
        checked.map_err(|refusal| refusal.code)
    }

    fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        self.check_fetch(member_id, epoch).map_err(|refusal| refusal.code)
    }

    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn check_delete(&self) -> Result<(), ErrorCode> {
        if AnyGroup::is_empty(self) { Ok(()) } else { Err(ErrorCode::NonEmptyGroup) }
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        self.tombstones()
    }

    fn retention(&self) -> Option<Retention> {
        // Offsets expire even while the group has members, except those of subscribed topics.
        Some(Retention::SinceCommit)
    }

    fn bytes(&self) -> usize {
        self.memory_bytes()
    }
}

impl ConsumerGroup {
    fn check_committer(&self, who: Committer) -> Result<CommitCheck<'_>, ErrorCode> {
        let Committer { member_id, instance_id, generation, transactional, version } = who;
        let checked = self.check_commit(member_id, instance_id, generation, transactional, version);
        checked.map_err(|refusal| refusal.code)
    }
}
