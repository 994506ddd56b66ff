//! ListGroups, DescribeGroups, DeleteGroups, OffsetDelete (rule 74 of `wire/PROTOCOL.md`).

use std::collections::BTreeSet;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_groups::DeletableGroupResult;
use ringlog_wire::api::describe_groups::{DescribedGroup, DescribedGroupMember};
use ringlog_wire::api::list_groups::ListGroupsResponse;
use ringlog_wire::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

use super::classic::{ClassicGroup, ClassicGroupMember, ClassicGroupState};
use super::event::{GroupFilters, GroupOutput, GroupResponse};
use super::kind::Group;
use super::records::{self, GroupRecord};
use super::{EventContext, GroupCoordinator};
use crate::{RequestTicket, TopicsView};

/// From this DescribeGroups version on, an unknown group gives GROUP_ID_NOT_FOUND instead of the
/// state "Dead".
const DESCRIBE_VERSION_NOT_FOUND: i16 = 6;

impl GroupCoordinator {
    pub(super) fn list(&self, filters: &GroupFilters) -> ListGroupsResponse {
        let mut states = NameFilter::new(&filters.states);
        let mut kinds = NameFilter::new(&filters.kinds);
        let groups = self.groups.iter().filter(|(_, group)| {
            kinds.passes(|| group.any().kind()) && states.passes(|| group.any().state_name())
        });
        let groups = groups.map(|(id, group)| group.listed(id)).collect();
        ListGroupsResponse { groups, ..Default::default() }
    }

    pub(super) fn describe(&self, version: i16, group_id: String) -> DescribedGroup {
        match self.groups.get(group_id.as_str()) {
            Some(Group::Classic(group)) => describe_classic(group_id, group),
            Some(_) => not_described(
                version,
                format!("Group {group_id} is not a classic group."),
                group_id,
            ),
            None => not_described(version, format!("Group {group_id} not found."), group_id),
        }
    }

    /// Handles one group of a DeleteGroups.
    pub(super) fn delete_any(
        &mut self,
        context: EventContext<'_>,
        to: RequestTicket,
        id: String,
        out: &mut GroupOutput,
    ) {
        if let Some(Group::Share(_)) = self.groups.get(id.as_str()) {
            return self.delete_share_group(context, to, &id, out);
        }
        let response = self.delete(id, out);
        out.respond(to, GroupResponse::DeleteGroup(response));
    }

    /// Deletes an empty group and its offsets.
    pub(super) fn delete(
        &mut self,
        group_id: String,
        out: &mut GroupOutput,
    ) -> DeletableGroupResult {
        let told = |error_code| DeletableGroupResult {
            group_id: group_id.clone(),
            error_code,
            error_message: None,
        };
        let group = match self.groups.get(group_id.as_str()).map(Group::any) {
            Some(group) if group.is_empty() => group.tombstones(),
            Some(_) => return told(ErrorCode::NonEmptyGroup),
            None => return told(ErrorCode::GroupIdNotFound),
        };
        let mut keys: BTreeSet<(String, i32)> = BTreeSet::new();
        for (topic, partitions) in self.offsets.of_group(&group_id).into_iter().flatten() {
            keys.extend(partitions.keys().map(|at| (topic.to_string(), *at)));
        }
        for (topic, partitions) in self.offsets.open_of_group(&group_id).into_iter().flatten() {
            keys.extend(partitions.keys().map(|at| (topic.to_string(), *at)));
        }
        let available = self.config.batch_bytes_max.saturating_sub(records::BATCH_OVERHEAD);
        let mut bytes = 0;
        let mut take = |record: GroupRecord| {
            bytes += records::bytes(&record);
            (bytes <= available).then_some(record)
        };
        let tombstones =
            keys.iter().map(|(topic, at)| records::offset(&group_id, topic, *at, None));
        let all = keys.len() + group.len();
        let tombstones: Vec<_> = tombstones.chain(group).map_while(&mut take).collect();
        // Offsets that do not fit into one batch are deleted when the client retries.
        let complete = tombstones.len() == all;
        self.decide(tombstones, out);
        told(if complete { ErrorCode::None } else { ErrorCode::CoordinatorNotAvailable })
    }

    pub(super) fn delete_offsets(
        &mut self,
        request: OffsetDeleteRequest,
        topics: &dyn TopicsView,
        out: &mut GroupOutput,
    ) -> OffsetDeleteResponse {
        let group_id = request.group_id.as_str();
        let failed = |error_code| OffsetDeleteResponse { error_code, ..Default::default() };
        if group_id.is_empty() {
            return failed(ErrorCode::InvalidGroupId);
        }
        let Some(group) = self.groups.get(group_id) else {
            return failed(ErrorCode::GroupIdNotFound);
        };
        if let Err(error) = group.any().check_delete_offsets() {
            return failed(error);
        }
        let mut asked = request.topics;
        // Kafka reports unknown topics first.
        asked.sort_by_key(|topic| topics.named(&topic.name).is_some());
        let mut told = Vec::new();
        let mut tombstones = Vec::new();
        let available = self.config.batch_bytes_max.saturating_sub(records::BATCH_OVERHEAD);
        let mut bytes = 0;
        for topic in asked {
            let count = topics.named(&topic.name).map_or(0, |(_, count)| count);
            let is_subscribed = group.any().reads(&topic.name);
            let mut partitions = Vec::new();
            for at in topic.partitions.iter().map(|asked| asked.partition_index) {
                let error_code = if !(0..count).contains(&at) {
                    ErrorCode::UnknownTopicOrPartition
                } else if is_subscribed {
                    ErrorCode::GroupSubscribedToTopic
                } else {
                    ErrorCode::None
                };
                let has_offset = self.offsets.get(group_id, &topic.name, at).is_some()
                    || self.offsets.is_open(group_id, &topic.name, at);
                if error_code.is_none() && has_offset {
                    let end = records::offset(group_id, &topic.name, at, None);
                    bytes += records::bytes(&end);
                    if bytes > available {
                        return failed(ErrorCode::UnknownServerError);
                    }
                    tombstones.push(end);
                }
                partitions.push(OffsetDeleteResponsePartition { partition_index: at, error_code });
            }
            told.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
        }
        self.decide(tombstones, out);
        OffsetDeleteResponse { topics: told, ..Default::default() }
    }
}

/// One filter of ListGroups. Groups have few different states and types, so each is judged once.
struct NameFilter<'a> {
    /// The names in lower case. If there are none, all pass.
    wanted: &'a BTreeSet<String>,
    verdicts: Vec<(&'static str, bool)>,
}

impl<'a> NameFilter<'a> {
    fn new(wanted: &'a BTreeSet<String>) -> Self {
        NameFilter { wanted, verdicts: Vec::new() }
    }

    fn passes(&mut self, name: impl FnOnce() -> &'static str) -> bool {
        if self.wanted.is_empty() {
            return true;
        }
        let name = name();
        if let Some((_, verdict)) = self.verdicts.iter().find(|(known, _)| *known == name) {
            return *verdict;
        }
        let verdict = self.wanted.contains(&name.to_lowercase());
        self.verdicts.push((name, verdict));
        verdict
    }
}

fn not_described(version: i16, message: String, group_id: String) -> DescribedGroup {
    let mut told = DescribedGroup { group_id, group_state: "Dead".into(), ..Default::default() };
    if version >= DESCRIBE_VERSION_NOT_FOUND {
        told.error_code = ErrorCode::GroupIdNotFound;
        told.error_message = Some(message);
    }
    told
}

fn describe_classic(group_id: String, group: &ClassicGroup) -> DescribedGroup {
    let protocol = match group.state() {
        ClassicGroupState::Stable => group.protocol_name(),
        _ => None,
    };
    let tell = |member: &ClassicGroupMember| DescribedGroupMember {
        member_id: member.id.to_string(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client_id.as_str().into(),
        client_host: member.client_host.as_str().into(),
        member_metadata: protocol.map_or_else(Vec::new, |name| member.metadata(name).to_vec()),
        member_assignment: member.assignment.clone(),
    };
    DescribedGroup {
        group_id,
        group_state: group.state().name().into(),
        protocol_type: group.protocol_type().unwrap_or_default().into(),
        protocol_data: protocol.unwrap_or_default().into(),
        members: group.members().map(tell).collect(),
        ..Default::default()
    }
}
