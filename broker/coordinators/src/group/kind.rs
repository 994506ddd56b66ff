//! A group of any type, and how classic groups implement [`AnyGroup`].

use std::sync::Arc;

use ringlog_wire::api::list_groups::ListedGroup;
use ringlog_wire::{CompactString, ErrorCode};

use super::any::{AnyGroup, OffsetCommitter, RetentionStart};
use super::classic::{ClassicGroup, ClassicGroupState};
use super::consumer::ConsumerGroup;
use super::records::{self, GroupRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use crate::memory::{heap_bytes, name_bytes, tree_entry_bytes};

/// A group of any type.
#[derive(Debug)]
pub(super) enum Group {
    /// A classic group, or a group that only stores offsets.
    Classic(Box<ClassicGroup>),
    /// A streams group (KIP-1071).
    Streams(Box<StreamsGroup>),
    /// A consumer group (KIP-848); some members may use the classic protocol.
    Consumer(Box<ConsumerGroup>),
    /// A share group (KIP-932).
    Share(Box<ShareGroup>),
}

/// The bytes that an empty group of the type `G` takes, with its id and its entry among the groups.
pub(super) fn empty_bytes<G>(id: &str) -> usize {
    tree_entry_bytes::<(Arc<str>, Group)>() + heap_bytes(size_of::<G>()) + name_bytes(id)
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

    /// The earliest of the group's own deadlines. A classic group uses the coordinator's timers.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        match self {
            Group::Classic(_) => None,
            Group::Consumer(group) => group.next_deadline_ms(),
            Group::Share(group) => group.deadlines.next_ms(),
            Group::Streams(group) => group.deadlines.next_ms(),
        }
    }

    /// The group's entry in a ListGroups response.
    pub fn listed(&self, id: &str) -> ListedGroup {
        let any = self.any();
        ListedGroup {
            group_id: id.into(),
            protocol_type: any.protocol_type().into(),
            group_state: CompactString::const_new(any.state_name()),
            group_type: CompactString::const_new(any.kind()),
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
        self.state() == ClassicGroupState::Empty
    }

    fn reads(&self, topic: &str) -> bool {
        self.reads(topic)
    }

    fn check_commit(&self, who: OffsetCommitter) -> Result<(), ErrorCode> {
        self.check_commit(who.member_id, who.instance_id, who.generation, who.transactional)
    }

    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        // Subscriptions are known only for the protocol type "consumer".
        if AnyGroup::is_empty(self) || self.is_consumers() {
            return Ok(());
        }
        Err(ErrorCode::NonEmptyGroup)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        vec![records::group(&self.id, None)]
    }

    fn retention(&self) -> Option<RetentionStart> {
        if self.protocol_type().is_none() {
            return Some(RetentionStart::SinceCommit);
        }
        match self.state() {
            ClassicGroupState::Empty => Some(
                self.state_since_ms().map_or(RetentionStart::SinceCommit, RetentionStart::Since),
            ),
            ClassicGroupState::Stable if self.is_consumers() && self.knows_topics() => {
                Some(RetentionStart::SinceCommit)
            }
            _ => None,
        }
    }

    fn bytes(&self) -> usize {
        self.bytes()
    }
}
