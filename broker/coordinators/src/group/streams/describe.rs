//! A group as StreamsGroupDescribe shows it.

use ringlog_wire::api::streams_group_describe::{
    self, Assignment, DescribedGroup, KeyValue, Subtopology, TaskIds,
};

use super::StreamsGroup;
use super::member::Member;
use crate::group::any::AnyGroup;

impl StreamsGroup {
    /// The group, its topology, its members, and their current and target assignments.
    pub(super) fn describe(&self) -> DescribedGroup {
        let topology =
            self.own.topology.as_ref().map(|it| it.describe(self.own.configured.as_ref()));
        DescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            topology,
            members: self.members.iter().map(|(id, member)| self.described(id, member)).collect(),
            ..DescribedGroup::default()
        }
    }

    fn described(&self, id: &str, member: &Member) -> streams_group_describe::Member {
        let assignment = |[active_tasks, standby_tasks, warmup_tasks]: [Vec<TaskIds>; 3]| {
            Assignment { active_tasks, standby_tasks, warmup_tasks }
        };
        let metadata = member.metadata.clone();
        streams_group_describe::Member {
            member_id: id.to_owned(),
            member_epoch: member.current.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: metadata.user_endpoint,
            client_tags: metadata.client_tags,
            assignment: assignment(member.current.assigned.lists()),
            target_assignment: assignment(self.target_of(id).lists()),
            ..Default::default()
        }
    }
}

/// The approximate memory use of a description, in bytes.
pub(crate) fn described_bytes(group: &DescribedGroup) -> usize {
    let subtopologies = group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
    subtopologies.map(subtopology_bytes).chain(group.members.iter().map(member_bytes)).sum()
}

fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| size_of::<String>() + text.len()).sum()
}

fn pair_bytes(pairs: &[KeyValue]) -> usize {
    text_bytes(pairs.iter().flat_map(|pair| [&pair.key, &pair.value]))
}

fn subtopology_bytes(it: &Subtopology) -> usize {
    let internal = it.state_changelog_topics.iter().chain(&it.repartition_source_topics);
    let internal =
        internal.map(|it| size_of_val(it) + it.name.len() + pair_bytes(&it.topic_configs));
    let names = text_bytes(it.source_topics.iter().chain(&it.repartition_sink_topics));
    size_of_val(it) + it.subtopology_id.len() + names + internal.sum::<usize>()
}

fn member_bytes(it: &streams_group_describe::Member) -> usize {
    let lists = [&it.assignment, &it.target_assignment].into_iter();
    let lists = lists.flat_map(|it| [&it.active_tasks, &it.standby_tasks, &it.warmup_tasks]);
    let tasks = lists
        .flatten()
        .map(|it| size_of_val(it) + it.subtopology_id.len() + 4 * it.partitions.len());
    let texts = [&it.member_id, &it.client_id, &it.client_host, &it.process_id].into_iter();
    let texts = texts.chain(&it.rack_id).chain(it.user_endpoint.iter().map(|it| &it.host));
    size_of_val(it) + text_bytes(texts) + pair_bytes(&it.client_tags) + tasks.sum::<usize>()
}
