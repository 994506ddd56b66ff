//! Online migration between the two kinds of group (`group.consumer.migration.policy`). A classic
//! group becomes a consumer group when a member joins with the consumer protocol. A consumer group
//! becomes a classic group when the last such member has left.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::access::RightsSnapshot;
use ringlog_wire::ErrorCode;
use ringlog_wire::consumer_protocol::{
    self, ConsumerProtocolAssignment, ConsumerProtocolSubscription, PROTOCOL_TYPE, TopicPartition,
};
use ringlog_wire::records::group::{ClassicMemberMetadata, ClassicProtocol, GroupRecord};

use super::member::{ConsumerGroupMember, Epochs, pairs};
use super::snapshot::{ClassicMember, ClassicSnapshot, DowngradedGroup};
use super::step::ConsumerGroupContext;
use super::{ConsumerGroup, GroupError, records};
use crate::TopicsView;
use crate::group::assignor::Partitions;
use crate::group::counts::NameCounts;
use crate::group::membership::GroupMember;
use crate::group::records::batch_bytes;
use crate::group::{hash, rules};

impl ConsumerGroup {
    /// Upgrades a classic group: returns the consumer group and its records, which must follow the
    /// classic group's tombstone. Pending joins and syncs must be answered with
    /// REBALANCE_IN_PROGRESS. Fails with GROUP_ID_NOT_FOUND if the group cannot be upgraded.
    ///
    /// `rights` are those of the client that causes the upgrade. It must be allowed to describe all
    /// topics that the members name, because the new assignments show which of them exist.
    pub fn from_classic(
        at: &ConsumerGroupContext<'_>,
        rights: Option<&RightsSnapshot>,
        classic: &ClassicSnapshot,
    ) -> Result<(ConsumerGroup, Vec<GroupRecord>), GroupError> {
        check_upgrade(at, classic)?;
        let mut group = ConsumerGroup::new(&classic.group_id);
        for member in &classic.members {
            let member = upgraded(at, rights, classic, member)?;
            if pairs(&member.assigned).any(|(topic, p)| group.owner(topic, p).is_some()) {
                return Err(cannot_upgrade(classic, "a partition is assigned to two members."));
            }
            group.put_target(&member.id, Some(without_epochs(&member.assigned)));
            group.change_member(&member.id.clone(), |new| *new = member);
        }
        let id = &classic.group_id;
        let members = || group.members.values();
        let mut records: Vec<GroupRecord> = members()
            .map(|member| records::member_metadata(id, &member.id, Some(member)))
            .collect();
        let hash = hash::of_existing(group.own.topics.names(), at.topics);
        records.push(records::group_epoch(id, Some((classic.generation, hash))));
        records
            .extend(group.target.iter().map(|(member, of)| records::target(id, member, Some(of))));
        records.push(records::target_epoch(id, Some((classic.generation, 0))));
        records.extend(members().map(|member| records::assignment(id, &member.id, Some(member))));
        group.apply(&records);
        for member in &classic.members {
            group.renew_session(at.now_ms, &member.member_id, member.session_timeout_ms);
        }
        Ok((group, records))
    }

    /// Whether the group must be downgraded when the members `ids` leave: only classic members
    /// remain, and the settings allow the downgrade.
    pub(super) fn becomes_classic_without(
        &self,
        at: &ConsumerGroupContext<'_>,
        ids: &BTreeSet<String>,
    ) -> bool {
        let classic = ids.iter().filter(|id| self.members[*id].is_classic()).count();
        let left = self.members.len() - ids.len();
        left > 0
            && self.own.classic_members - classic == left
            && at.config.migration_policy.allows_downgrade()
            && left <= at.config.classic_members_max
    }

    /// Whether the group must be downgraded when a classic member replaces `replaced`: only classic
    /// members remain, and the settings allow the downgrade.
    pub(super) fn becomes_classic_with(
        &self,
        at: &ConsumerGroupContext<'_>,
        replaced: &ConsumerGroupMember,
    ) -> bool {
        !replaced.is_classic()
            && self.own.classic_members == self.members.len() - 1
            && at.config.migration_policy.allows_downgrade()
            && self.members.len() <= at.config.classic_members_max
    }

    /// Builds the classic group from the members that stay. `joining` replaces the static member
    /// with the same instance id. `tombstones` must precede the classic group's record in
    /// the batch. Returns `None` if a member's metadata cannot be parsed or the batch would be too
    /// large.
    pub(super) fn downgraded(
        &self,
        at: &ConsumerGroupContext<'_>,
        leaving: &BTreeSet<String>,
        joining: Option<&ConsumerGroupMember>,
        tombstones: &[GroupRecord],
    ) -> Option<DowngradedGroup> {
        let is_replaced = |member: &ConsumerGroupMember| {
            joining.is_some_and(|new| new.instance_id == member.instance_id)
        };
        let staying = self.members.values().filter(|m| !leaving.contains(&m.id) && !is_replaced(m));
        let mut members = Vec::new();
        for member in staying.chain(joining) {
            members.push(classic_member(member)?);
        }
        let protocol = select_protocol(&members)?;
        for member in &mut members {
            let target = match joining.filter(|new| new.id == member.member_id) {
                Some(joining) => self.target_of(joining),
                None => self.target.get(&member.member_id).cloned().unwrap_or_default(),
            };
            let metadata = &member.protocols.iter().find(|own| own.name == protocol)?.metadata;
            let version = consumer_protocol::read_version(metadata).ok()?;
            member.assignment = assignment_bytes(&target, version, at.topics);
        }
        let tombstones = batch_bytes(tombstones) + GROUP_BYTES + 2 * self.id.len();
        if tombstones + members.iter().map(about_bytes).sum::<usize>() > at.config.batch_bytes_max {
            return None;
        }
        let group = ClassicSnapshot {
            group_id: self.id.to_string(),
            generation: self.epoch,
            protocol_type: Some(PROTOCOL_TYPE.to_string()),
            protocol_name: Some(protocol),
            members,
        };
        Some(DowngradedGroup { group, rebalance: true })
    }
}

/// The bytes allowed for a classic group's record, excluding its members and the group id.
const GROUP_BYTES: usize = 256;

/// A generous estimate of a member's bytes in its group's record. It allows for the record also
/// naming this member as the leader, and its protocol as the group's protocol.
fn about_bytes(member: &ClassicMember) -> usize {
    let protocol = |protocol: &ClassicProtocol| protocol.name.len() + protocol.metadata.len();
    let protocols: usize = member.protocols.iter().map(protocol).sum();
    let instance = member.instance_id.as_ref().map_or(0, String::len);
    let names = 2 * member.member_id.len() + instance;
    let names = names + member.client_id.len() + member.client_host.len();
    names + protocols + member.assignment.len() + 64
}

fn check_upgrade(
    at: &ConsumerGroupContext<'_>,
    classic: &ClassicSnapshot,
) -> Result<(), GroupError> {
    let why = if !at.config.migration_policy.allows_upgrade() {
        "online upgrade is disabled."
    } else if classic.protocol_type.as_deref() != Some(PROTOCOL_TYPE) {
        "the group does not use the consumer embedded protocol."
    } else if classic.members.len() > at.config.members_max {
        "the group size exceeds the consumer group maximum size."
    } else {
        return Ok(());
    };
    Err(cannot_upgrade(classic, why))
}

fn cannot_upgrade(classic: &ClassicSnapshot, why: &str) -> GroupError {
    let id = &classic.group_id;
    let message = format!("Cannot upgrade classic group {id} to consumer group because {why}");
    GroupError::new(ErrorCode::GroupIdNotFound, message)
}

fn check_describe(rights: Option<&RightsSnapshot>, topic: &str) -> Result<(), GroupError> {
    if rules::may_see(rights, topic) {
        return Ok(());
    }
    let message = "The classic members of this group name topics that the client may not describe.";
    Err(GroupError::new(ErrorCode::TopicAuthorizationFailed, message))
}

/// Converts a classic member into a stable member with its assignment of the last generation.
fn upgraded(
    at: &ConsumerGroupContext<'_>,
    rights: Option<&RightsSnapshot>,
    classic: &ClassicSnapshot,
    old: &ClassicMember,
) -> Result<ConsumerGroupMember, GroupError> {
    let malformed = || cannot_upgrade(classic, "the embedded consumer protocol is malformed.");
    let agreed = classic.protocol_name.as_ref();
    let protocol = agreed.and_then(|name| old.protocols.iter().find(|own| own.name == *name));
    let protocol = protocol.or(old.protocols.first()).ok_or_else(malformed)?;
    let subscription =
        ConsumerProtocolSubscription::from_bytes(&protocol.metadata).map_err(|_| malformed())?;
    subscription.topics.iter().try_for_each(|name| check_describe(rights, name))?;
    let mut assigned = Epochs::new();
    if !old.assignment.is_empty() {
        let assignment =
            ConsumerProtocolAssignment::from_bytes(&old.assignment).map_err(|_| malformed())?;
        if assignment.user_data.is_some_and(|data| !data.is_empty()) {
            return Err(cannot_upgrade(
                classic,
                "an unsupported custom assignor is in use. Please refer to the documentation or \
                 switch to a default assignor before re-attempting the upgrade.",
            ));
        }
        for topic in assignment.assigned_partitions {
            check_describe(rights, &topic.topic)?;
            let Some((id, count)) = at.topics.named(&topic.topic) else { continue };
            let existing = topic.partitions.into_iter().filter(|p| (0..count).contains(p));
            let of_topic: BTreeMap<i32, i32> = existing.map(|p| (p, classic.generation)).collect();
            if !of_topic.is_empty() {
                assigned.insert(id, of_topic);
            }
        }
    }
    let mut member = ConsumerGroupMember::new(&old.member_id);
    member.epoch = classic.generation;
    member.previous_epoch = classic.generation;
    member.instance_id = old.instance_id.clone();
    member.rack_id = subscription.rack_id.filter(|rack| !rack.is_empty());
    member.rebalance_timeout_ms = old.rebalance_timeout_ms;
    member.client_id = old.client_id.clone();
    member.client_host = old.client_host.clone();
    member.topics = subscription.topics.into_iter().collect();
    member.assigned = assigned;
    member.classic = Some(ClassicMemberMetadata {
        session_timeout_ms: old.session_timeout_ms,
        supported_protocols: old.protocols.clone(),
    });
    Ok(member)
}

fn classic_member(member: &ConsumerGroupMember) -> Option<ClassicMember> {
    let classic = member.classic.as_ref()?;
    Some(ClassicMember {
        member_id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.supported_protocols.clone(),
        assignment: Vec::new(),
    })
}

/// The most preferred protocol among those that all members support.
fn select_protocol(members: &[ClassicMember]) -> Option<String> {
    let mut supporters = NameCounts::default();
    let mut votes = NameCounts::default();
    for member in members {
        supporters.add(BTreeSet::from_iter(member.protocols.iter().map(|it| &it.name)));
    }
    for member in members {
        let mut names = member.protocols.iter().map(|protocol| &protocol.name);
        votes.add([names.find(|name| supporters.of(name) == members.len())?]);
    }
    votes.most_common().map(str::to_owned)
}

/// Partitions without the epochs at which a member was given them.
pub(super) fn without_epochs(epochs: &Epochs) -> Partitions {
    epochs.iter().map(|(topic, of)| (*topic, of.keys().copied().collect())).collect()
}

/// Encodes partitions as a classic member's assignment. Deleted topics are left out.
pub(super) fn assignment_bytes(
    partitions: &Partitions,
    version: i16,
    topics: &dyn TopicsView,
) -> Vec<u8> {
    let named = partitions.iter().filter_map(|(id, of)| {
        let (name, _) = topics.with_id(*id)?;
        Some(TopicPartition { topic: name.to_string(), partitions: of.iter().copied().collect() })
    });
    let assigned_partitions = named.collect();
    ConsumerProtocolAssignment { assigned_partitions, user_data: None }.to_bytes(version)
}
