//! The requests about groups and their offsets, in the versions that Kafka has had since 2.8.

use std::collections::BTreeMap;

use ringlog_client::{Error, Result, check};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::alter_share_group_offsets::{
    self, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use ringlog_wire::api::describe_share_group_offsets::{
    self, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use ringlog_wire::api::find_coordinator::{
    self, FindCoordinatorRequest, FindCoordinatorResponse, KEY_GROUP,
};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse, ListedGroup};
use ringlog_wire::api::offset_commit::{
    self, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use ringlog_wire::api::offset_fetch::{
    self, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use ringlog_wire::message::Message;

use crate::cluster::Cluster;

/// The versions that take many groups at once (KIP-709), and give the names of the topics.
const FETCH_MANY: Api = Api { min: 8, max: 9, ..offset_fetch::API };
/// The version that takes one group, and can wait for transactions (KIP-447).
pub const FETCH_ONE: Api = Api { min: 7, max: 7, ..offset_fetch::API };
/// The versions that take many groups at once (KIP-699).
const FIND_COORDINATORS: Api = Api { min: 4, ..find_coordinator::API };
/// The versions that name topics.
const COMMIT: Api = Api { max: 9, ..offset_commit::API };

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commit {
    pub offset: i64,
    /// The leader epoch of the record before the offset, or -1.
    pub leader_epoch: i32,
    pub metadata: String,
}

/// A group's offsets, by topic and partition. An offset is `None` while a transaction is about to
/// change it.
pub type GroupOffsets = BTreeMap<(String, i32), Option<Commit>>;

/// The groups that a broker coordinates. Unlike FindCoordinator, this never makes a cluster create
/// its offsets topic.
pub fn list(cluster: &mut impl Cluster, broker: i32) -> Result<Vec<ListedGroup>> {
    let response: ListGroupsResponse =
        cluster.ask(Some(broker), &list_groups::API, &ListGroupsRequest::default())?;
    check(response.error_code, &None).map(|()| response.groups)
}

/// The named groups by the ids of their coordinators.
pub fn coordinators(
    cluster: &mut impl Cluster,
    groups: Vec<String>,
) -> Result<BTreeMap<i32, Vec<String>>> {
    let request = FindCoordinatorRequest {
        key: String::new(),
        key_type: KEY_GROUP,
        coordinator_keys: groups,
    };
    let response: FindCoordinatorResponse = cluster.ask(None, &FIND_COORDINATORS, &request)?;
    let mut by_broker = BTreeMap::<i32, Vec<String>>::new();
    for coordinator in response.coordinators {
        check(coordinator.error_code, &coordinator.error_message)?;
        by_broker.entry(coordinator.node_id).or_default().push(coordinator.key);
    }
    Ok(by_broker)
}

/// The two kinds of groups whose positions have requests of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupKind {
    /// A group with committed offsets, whatever its protocol.
    Consumer,
    /// A share group. Its start offsets stand in for commits, so records after them that were
    /// acknowledged in the source are delivered again.
    Share,
}

impl GroupKind {
    pub fn of(group: &ListedGroup) -> GroupKind {
        if group.protocol_type == "share" { GroupKind::Share } else { GroupKind::Consumer }
    }

    /// The offsets of the named groups, in the partitions that `is_wanted` chooses. Every group
    /// gets a result.
    pub fn offsets(
        self,
        cluster: &mut impl Cluster,
        coordinator: i32,
        groups: &[String],
        is_wanted: impl Fn(&str, i32) -> bool,
    ) -> Result<BTreeMap<String, Result<GroupOffsets>>> {
        let missing = || Err(Error::from("the response lacks the group"));
        let mut found = BTreeMap::from_iter(groups.iter().map(|id| (id.clone(), missing())));
        match self {
            GroupKind::Consumer => read_commits(cluster, coordinator, &mut found, is_wanted)?,
            GroupKind::Share => read_starts(cluster, coordinator, &mut found, is_wanted)?,
        }
        Ok(found)
    }

    /// Sets offsets from outside of the group, which its coordinator refuses while it has members.
    /// The offsets are sorted by topic.
    pub fn commit(
        self,
        cluster: &mut impl Cluster,
        coordinator: i32,
        group: &str,
        offsets: Vec<((String, i32), Commit)>,
    ) -> Result<()> {
        match self {
            GroupKind::Consumer => commit(cluster, coordinator, group, offsets),
            GroupKind::Share => set_starts(cluster, coordinator, group, &offsets),
        }
    }
}

fn read_starts(
    cluster: &mut impl Cluster,
    coordinator: i32,
    found: &mut BTreeMap<String, Result<GroupOffsets>>,
    is_wanted: impl Fn(&str, i32) -> bool,
) -> Result<()> {
    let all_topics =
        |id: &String| DescribeShareGroupOffsetsRequestGroup { group_id: id.clone(), topics: None };
    let request =
        DescribeShareGroupOffsetsRequest { groups: found.keys().map(all_topics).collect() };
    let response: DescribeShareGroupOffsetsResponse =
        cluster.ask(Some(coordinator), &describe_share_group_offsets::API, &request)?;
    for group in response.groups {
        let Some(result) = found.get_mut(&group.group_id) else { continue };
        let mut offsets = GroupOffsets::new();
        let mut outcome = check(group.error_code, &group.error_message);
        for topic in &group.topics {
            for partition in topic
                .partitions
                .iter()
                .filter(|it| is_wanted(&topic.topic_name, it.partition_index))
            {
                outcome = outcome.and(check(partition.error_code, &partition.error_message));
                // A partition from which the group has not fetched yet has no start.
                if partition.start_offset >= 0 {
                    let key = (topic.topic_name.clone(), partition.partition_index);
                    let metadata = String::new();
                    let start =
                        Commit { offset: partition.start_offset, leader_epoch: -1, metadata };
                    offsets.insert(key, Some(start));
                }
            }
        }
        *result = outcome.map(|()| offsets);
    }
    Ok(())
}

fn set_starts(
    cluster: &mut impl Cluster,
    coordinator: i32,
    group: &str,
    offsets: &[((String, i32), Commit)],
) -> Result<()> {
    let mut topics = Vec::new();
    for of_topic in offsets.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
        let partitions =
            of_topic.iter().map(|((_, index), start)| AlterShareGroupOffsetsRequestPartition {
                partition_index: *index,
                start_offset: start.offset,
            });
        let topic_name = of_topic[0].0.0.clone();
        topics.push(AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions: partitions.collect(),
        });
    }
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
    let response: AlterShareGroupOffsetsResponse =
        cluster.ask(Some(coordinator), &alter_share_group_offsets::API, &request)?;
    response.errors().into_iter().try_for_each(|code| check(code, &None))
}

/// The offsets of one group in an OffsetFetch response, whose two forms have the same fields.
macro_rules! offsets_in {
    ($error_code:expr, $topics:expr, $is_wanted:expr) => {{
        let mut offsets = GroupOffsets::new();
        let mut result = check($error_code, &None);
        for topic in $topics {
            for partition in topic.partitions {
                if !$is_wanted(&topic.name, partition.partition_index) {
                    continue;
                }
                let key = (topic.name.clone(), partition.partition_index);
                let commit = Commit {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata.unwrap_or_default(),
                };
                match partition.error_code {
                    ErrorCode::None if commit.offset < 0 => {}
                    ErrorCode::None => drop(offsets.insert(key, Some(commit))),
                    ErrorCode::UnstableOffsetCommit => drop(offsets.insert(key, None)),
                    code => result = check(code, &None),
                }
            }
        }
        result.map(|()| offsets)
    }};
}

fn read_commits(
    cluster: &mut impl Cluster,
    coordinator: i32,
    found: &mut BTreeMap<String, Result<GroupOffsets>>,
    is_wanted: impl Fn(&str, i32) -> bool,
) -> Result<()> {
    let all_topics = |id: &String| OffsetFetchRequestGroup {
        group_id: id.clone(),
        topics: None,
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: found.keys().map(all_topics).collect(),
        require_stable: true,
        ..Default::default()
    };
    match cluster.ask::<OffsetFetchResponse>(Some(coordinator), &FETCH_MANY, &request) {
        Ok(response) => {
            for group in response.groups {
                if let Some(result) = found.get_mut(&group.group_id) {
                    *result = offsets_in!(group.error_code, group.topics, is_wanted);
                }
            }
        }
        Err(error) if error.code == Some(ErrorCode::UnsupportedVersion) => {
            for (id, result) in found {
                let request = OffsetFetchRequest {
                    group_id: id.clone(),
                    topics: None,
                    groups: Vec::new(),
                    require_stable: true,
                };
                let response: OffsetFetchResponse =
                    cluster.ask(Some(coordinator), &FETCH_ONE, &request)?;
                *result = offsets_in!(response.error_code, response.topics, is_wanted);
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

fn commit(
    cluster: &mut impl Cluster,
    coordinator: i32,
    group: &str,
    offsets: Vec<((String, i32), Commit)>,
) -> Result<()> {
    let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
    for ((name, partition_index), commit) in offsets {
        if topics.last().is_none_or(|topic| topic.name != name) {
            topics.push(OffsetCommitRequestTopic { name, ..Default::default() });
        }
        topics.last_mut().expect("it was just added").partitions.push(
            OffsetCommitRequestPartition {
                partition_index,
                committed_offset: commit.offset,
                committed_leader_epoch: commit.leader_epoch,
                committed_metadata: Some(commit.metadata),
            },
        );
    }
    let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
    let response: OffsetCommitResponse = cluster.ask(Some(coordinator), &COMMIT, &request)?;
    response.errors().into_iter().try_for_each(|code| check(code, &None))
}
