//! A group as ConsumerGroupDescribe and ListGroups show it.

use std::collections::BTreeMap;

use ringlog_wire::api::consumer_group_describe::{
    DescribedGroup, MEMBER_CLASSIC, MEMBER_CONSUMER, Member as DescribedMember,
};

use super::ConsumerGroup;
use super::ConsumerGroupContext;
use super::member::ConsumerGroupMember;
use crate::group::assignor::Partitions;
use crate::group::membership::GroupMember;
use crate::group::rules::described_assignment;

impl ConsumerGroup {
    /// The group, its members, and their current and target assignments. Topics that are gone are
    /// left out.
    pub fn describe(&self, at: &ConsumerGroupContext<'_>) -> DescribedGroup {
        let default = *at.config.assignors.first().expect("there is at least one assignor");
        DescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state().to_string(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: self.assignor_name(default).to_string(),
            members: self.members.values().map(|member| self.described(member, at)).collect(),
            ..DescribedGroup::default()
        }
    }

    fn described(
        &self,
        member: &ConsumerGroupMember,
        at: &ConsumerGroupContext<'_>,
    ) -> DescribedMember {
        // Partitions pending revocation still belong to the member.
        let mut held: Partitions = BTreeMap::new();
        for (topic, of_topic) in member.assigned.iter().chain(&member.revoking) {
            held.entry(*topic).or_default().extend(of_topic.keys());
        }
        let nothing = Partitions::new();
        let target = self.target.get(&member.id).unwrap_or(&nothing);
        DescribedMember {
            member_id: member.id.as_str().into(),
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            member_epoch: member.epoch,
            client_id: member.client_id.as_str().into(),
            client_host: member.client_host.as_str().into(),
            subscribed_topic_names: member.topics.iter().map(Into::into).collect(),
            subscribed_topic_regex: member.regex.clone(),
            assignment: described_assignment(&held, at.topics),
            target_assignment: described_assignment(target, at.topics),
            member_type: if member.is_classic() { MEMBER_CLASSIC } else { MEMBER_CONSUMER },
        }
    }
}
