//! The members and offsets of share groups (KIP-932) on a real broker, with raw protocol requests.

use std::net::SocketAddr;

use ringlog_wire::api::Api;
use ringlog_wire::api::alter_share_group_offsets::{
    self as alter, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::delete_share_group_offsets::{
    self as delete, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse,
};
use ringlog_wire::api::describe_share_group_offsets::{
    self as offsets, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::share_group_describe::{
    self, DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ringlog_wire::api::share_group_heartbeat::{
    self, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ringlog_wire::api::update_features::{
    self, FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::message::Message;

use crate::common::{Broker, Client, Options, eventually, records};

const GROUP: &str = "workers";
const NONE: ErrorCode = ErrorCode::None;
const UNKNOWN: ErrorCode = ErrorCode::UnknownTopicOrPartition;

fn start() -> Broker {
    let set = vec![
        "offsets.topic.num.partitions=2",
        "share.coordinator.state.topic.num.partitions=4",
        "group.share.assignment.interval.ms=0",
    ];
    let broker = Broker::start_with(Options { set, ..Options::two_shards() });
    let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
    call::<FindCoordinatorResponse>(&mut broker.client(), &find_coordinator::API, 3, &request);
    broker
}

/// Repeats a request while a coordinator is not ready for it.
fn call<R: Message>(client: &mut Client, api: &Api, version: i16, request: &impl Message) -> R {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let early = [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator];
    eventually(api.name, || {
        let response: R = client.call(api, version, request);
        response.errors().iter().all(|code| !early.contains(code)).then_some(response)
    })
}

/// Sends a heartbeat that subscribes to the topic `jobs`.
fn beat(client: &mut Client, member: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch,
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    };
    call(client, &share_group_heartbeat::API, 1, &request)
}

/// Joins until the member has `count` partitions, and returns its epoch.
fn join(client: &mut Client, member: &str, count: usize) -> i32 {
    eventually("an assignment", || {
        let response = beat(client, member, 0);
        let topics = response.assignment.expect("a join has one").topic_partitions;
        let assigned: usize = topics.iter().map(|it| it.partitions.len()).sum();
        (assigned == count).then_some(response.member_epoch)
    })
}

fn describe(client: &mut Client) -> DescribedGroup {
    let request = ShareGroupDescribeRequest { group_ids: vec![GROUP.into()], ..Default::default() };
    let mut response: ShareGroupDescribeResponse =
        call(client, &share_group_describe::API, 1, &request);
    response.groups.remove(0)
}

/// The start offset and the lag of the partitions of one topic, or of all that have a state.
fn lags(client: &mut Client, topic: Option<(&str, &[i32])>) -> Result<Vec<(i64, i64)>, ErrorCode> {
    let topics = topic.map(|(name, partitions)| {
        let topic_name = name.into();
        let partitions = partitions.to_vec();
        vec![DescribeShareGroupOffsetsRequestTopic { topic_name, partitions }]
    });
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics }];
    let response: DescribeShareGroupOffsetsResponse =
        call(client, &offsets::API, 1, &DescribeShareGroupOffsetsRequest { groups });
    response.errors().first().map_or(Ok(()), |code| Err(*code))?;
    let partitions = response.groups[0].topics.iter().flat_map(|it| &it.partitions);
    Ok(partitions.map(|it| (it.start_offset, it.lag)).collect())
}

fn alteration(topic: &str, offsets: &[(i32, i64)]) -> AlterShareGroupOffsetsRequest {
    let partitions = offsets.iter().map(|&(partition_index, start_offset)| {
        AlterShareGroupOffsetsRequestPartition { partition_index, start_offset }
    });
    let topic_name = topic.into();
    let partitions = partitions.collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }];
    AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }
}

/// Sets start offsets, and returns the group's error or else that of each partition.
fn alter(client: &mut Client, topic: &str, offsets: &[(i32, i64)]) -> Vec<ErrorCode> {
    let request = alteration(topic, offsets);
    let response: AlterShareGroupOffsetsResponse = call(client, &alter::API, 0, &request);
    match response.responses.first() {
        Some(topic) => topic.partitions.iter().map(|it| it.error_code).collect(),
        None => vec![response.error_code],
    }
}

fn delete_offsets(client: &mut Client, topic: &str) -> ErrorCode {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics };
    let response: DeleteShareGroupOffsetsResponse = call(client, &delete::API, 0, &request);
    response.responses.first().map_or(response.error_code, |it| it.error_code)
}

fn delete_group(client: &mut Client) -> ErrorCode {
    let request = DeleteGroupsRequest { groups_names: vec![GROUP.into()] };
    call::<DeleteGroupsResponse>(client, &delete_groups::API, 2, &request).results[0].error_code
}

/// Lets a group start at the beginning of a topic's three partitions. Waits until every node of a
/// cluster reports `lag`, for which it has to ask the others.
pub fn await_lag_on_all(nodes: &[SocketAddr], topic: &str, lag: i64) {
    let request = alteration(topic, &[(0, 0), (1, 0), (2, 0)]);
    let alters = |node: &SocketAddr| {
        let response: AlterShareGroupOffsetsResponse =
            Client::connect(*node).call(&alter::API, 0, &request);
        response.errors().is_empty()
    };
    eventually("the coordinator", || nodes.iter().any(alters).then_some(()));
    for node in nodes {
        eventually("the lag", || {
            let lags = lags(&mut Client::connect(*node), Some((topic, &[0, 1, 2]))).ok()?;
            (lags.iter().map(|it| it.1).sum::<i64>() == lag).then_some(())
        });
    }
}

#[test]
fn members_share_the_partitions_and_survive_a_restart() {
    let broker = start();
    let mut client = broker.client();
    client.create("jobs", 2);
    assert_eq!(describe(&mut client).error_code, ErrorCode::GroupIdNotFound);
    assert_eq!(beat(&mut client, &"m".repeat(37), 0).error_code, ErrorCode::InvalidRequest);
    join(&mut client, "a", 2);
    assert_eq!(lags(&mut client, None), Ok(vec![(-1, -1); 2]));
    let epoch = join(&mut client, "b", 1);
    join(&mut client, "a", 1);
    let before = describe(&mut client);
    assert_eq!((&*before.group_state, &*before.assignor_name), ("Stable", "simple"));
    assert_eq!(before.members[1].assignment.topic_partitions[0].topic_name, "jobs");

    let broker = broker.restart();
    let mut client = broker.client();
    assert_eq!(beat(&mut client, "b", epoch).member_epoch, epoch);
    assert_eq!(describe(&mut client), before);
    let request = ListGroupsRequest { types_filter: vec!["Share".into()], ..Default::default() };
    let listed = call::<ListGroupsResponse>(&mut client, &list_groups::API, 5, &request).groups;
    assert_eq!((&*listed[0].group_type, &*listed[0].protocol_type), ("share", "share"));

    assert_eq!(alter(&mut client, "jobs", &[(0, 0)]), [ErrorCode::NonEmptyGroup]);
    assert_eq!(delete_offsets(&mut client, "jobs"), ErrorCode::NonEmptyGroup);
    assert_eq!(delete_group(&mut client), ErrorCode::NonEmptyGroup);
    assert_eq!(beat(&mut client, "a", -1).error_code, NONE);
    join(&mut client, "b", 2);

    client.delete("jobs");
    client.create("jobs", 3);
    join(&mut client, "b", 3);
    assert_eq!(lags(&mut client, None), Ok(vec![(-1, -1); 3]));
}

#[test]
fn offsets_are_altered_described_and_deleted() {
    let broker = start();
    let mut client = broker.client();
    let jobs = client.create("jobs", 4);
    client.append_to_all(&jobs, 0..4, &records::batch(&[b"a", b"b", b"c"]));
    assert_eq!(delete_offsets(&mut client, "jobs"), ErrorCode::GroupIdNotFound);
    assert_eq!(alter(&mut client, "missing", &[(0, 1)]), [UNKNOWN]);
    let codes = alter(&mut client, "jobs", &[(0, 0), (1, 1), (2, 3), (3, -2), (4, 0), (-1, 0)]);
    assert_eq!(codes, [NONE, NONE, NONE, ErrorCode::InvalidRequest, UNKNOWN, UNKNOWN]);
    assert_eq!(lags(&mut client, None), Ok(vec![(0, 3), (1, 2), (3, 0)]));
    let named = lags(&mut client, Some(("jobs", &[3, 1, 9, -1, 1])));
    assert_eq!(named, Ok(vec![(-1, -1), (1, 2), (-1, -1), (-1, -1)]));
    assert_eq!(lags(&mut client, Some(("missing", &[0]))), Ok(vec![(-1, -1)]));

    join(&mut client, "a", 4);
    beat(&mut client, "a", -1);
    assert_eq!(lags(&mut client, None), Ok(vec![(0, 3), (1, 2), (3, 0), (0, 3)]));
    assert_eq!([(); 2].map(|()| delete_offsets(&mut client, "jobs")), [NONE, UNKNOWN]);
    assert_eq!(lags(&mut client, Some(("jobs", &[1]))), Ok(vec![(-1, -1)]));

    assert_eq!(alter(&mut client, "jobs", &[(1, 2)]), [NONE]);
    assert_eq!([(); 2].map(|()| delete_group(&mut client)), [NONE, ErrorCode::GroupIdNotFound]);
    assert_eq!(lags(&mut client, Some(("jobs", &[1]))), Ok(vec![(-1, -1)]));
}

#[test]
fn nothing_is_served_while_the_feature_is_off() {
    const OFF: ErrorCode = ErrorCode::UnsupportedVersion;
    let broker = start();
    let mut client = broker.client();
    let feature = "share.version".into();
    let update = FeatureUpdateKey { feature, upgrade_type: 2, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let response: UpdateFeaturesResponse = client.call(&update_features::API, 2, &request);
    assert_eq!(response.error_code, NONE);
    assert_eq!(beat(&mut client, "a", 0).error_code, OFF);
    assert_eq!(describe(&mut client).error_code, OFF);
    assert_eq!(lags(&mut client, None), Err(OFF));
    assert_eq!(alter(&mut client, "jobs", &[(0, 0)]), [OFF]);
    assert_eq!(delete_offsets(&mut client, "jobs"), OFF);
}
