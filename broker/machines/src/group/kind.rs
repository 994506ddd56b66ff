//! The interface that all group types offer to offset commits, fetches, listing, deletion and
//! expiration.

use ringlog_wire::api::list_groups::ListedGroup;
use ringlog_wire::consumer_protocol::PROTOCOL_TYPE;
use ringlog_wire::{ErrorCode, Uuid};

use super::classic::{ClassicGroup, State};
use super::consumer::{CommitCheck, ConsumerGroup, GroupState};
use super::records::{self, GroupRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;

/// The identity that an offset commit claims.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committer<'a> {
    /// The member's id; empty for none.
    pub member_id: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The classic generation or the member epoch. A negative value means none.
    pub generation: i32,
    /// Whether the commit is part of a transaction.
    pub transactional: bool,
    /// The request's version.
    pub version: i16,
}

/// The time at which an offset's retention period starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retention {
    /// The period starts when the offset is committed.
    SinceCommit,
    /// The period starts at this time, in milliseconds since 1970.
    Since(i64),
}

/// The operations common to all group types.
pub(crate) trait AnyGroup {
    /// Kafka's name for the group type.
    fn kind(&self) -> &'static str;
    /// Kafka's name of the state.
    fn state_name(&self) -> &'static str;
    /// The protocol type; empty without one.
    fn protocol_type(&self) -> &str;
    /// Whether the group has no members.
    fn is_empty(&self) -> bool;
    /// Whether a JoinGroup replaces this group with a classic one.
    fn gives_way_to_classic(&self) -> bool {
        false
    }
    /// Whether any member subscribes to the topic.
    fn reads(&self, topic: &str) -> bool;
    /// Checks that the client may commit to this group.
    fn check_commit(&self, who: Committer) -> Result<(), ErrorCode>;
    /// Checks that the client may commit this partition of the topic with this name and id.
    fn check_commit_of(&self, _: Committer, _: (&str, Uuid), _: i32) -> Result<(), ErrorCode> {
        Ok(())
    }
    /// Checks that the client may fetch offsets. `epoch` is -1 for a classic-protocol member.
    fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode>;
    /// Checks that individual offsets of the group may be deleted.
    fn check_delete_offsets(&self) -> Result<(), ErrorCode>;
    /// Checks that the group may be deleted.
    fn check_delete(&self) -> Result<(), ErrorCode>;
    /// The tombstones that delete the group, excluding its offsets.
    fn tombstones(&self) -> Vec<GroupRecord>;
    /// When the retention of the group's offsets starts, or `None` if they cannot expire now.
    fn retention(&self) -> Option<Retention>;
    /// The approximate memory use of the group, in bytes.
    fn bytes(&self) -> usize;
}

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
