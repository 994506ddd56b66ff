//! Streams groups (KIP-1071) on a real broker, tested with raw protocol requests.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::streams_group_describe::{
    self, DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ringlog_wire::api::streams_group_heartbeat::*;

use crate::common::{Broker, Client, Options, eventually};
use crate::configs::{GROUP, set};
use crate::consumer_groups::coordinator;

/// The id of the group in all tests.
pub const APP: &str = "app";

fn broker(more: &[&'static str]) -> Broker {
    let prompt = [
        "offsets.topic.num.partitions=2",
        "group.streams.initial.rebalance.delay.ms=0",
        "group.streams.assignment.interval.ms=0",
    ];
    Broker::start_with(Options { set: [&prompt, more].concat(), ..Options::two_shards() })
}

/// The first heartbeat of a word count, which reads `text`, and has the internal topics `app-words`
/// and `app-counts`. The second has this `cleanup.policy`.
pub fn joining(member_id: &str, policy: &str) -> StreamsGroupHeartbeatRequest {
    let topic = |name: &str| TopicInfo { name: name.into(), ..Default::default() };
    let topic_configs = vec![KeyValue { key: "cleanup.policy".into(), value: policy.into() }];
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["text".into()],
        repartition_sink_topics: vec!["app-words".into()],
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![topic("app-words")],
        state_changelog_topics: vec![TopicInfo { topic_configs, ..topic("app-counts") }],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: APP.into(),
        member_id: member_id.into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![split, count] }),
        process_id: Some(member_id.into()),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// A member that takes and releases tasks at once.
pub struct Member {
    pub client: Client,
    pub next: StreamsGroupHeartbeatRequest,
}

impl Member {
    fn new(broker: &Broker, id: &str, policy: &str) -> Member {
        Member { client: coordinator(broker, APP), next: joining(id, policy) }
    }

    pub fn beat(&mut self) -> StreamsGroupHeartbeatResponse {
        let told = eventually("a loaded coordinator", || {
            let told: StreamsGroupHeartbeatResponse = self.client.call(&API, 0, &self.next);
            (told.error_code != ErrorCode::CoordinatorLoadInProgress).then_some(told)
        });
        if told.error_code.is_none() {
            let next = &mut self.next;
            next.member_epoch = told.member_epoch;
            next.topology = None;
            next.active_tasks = told.active_tasks.clone().or(next.active_tasks.take());
            next.standby_tasks = told.standby_tasks.clone().or(next.standby_tasks.take());
        }
        told
    }

    /// Sends heartbeats until a status contains `text`, and returns that status.
    pub fn await_status(&mut self, text: &str) -> Status {
        eventually(text, || {
            self.beat().status?.into_iter().find(|it| it.status_detail.contains(text))
        })
    }

    /// The numbers of active and of standby tasks.
    pub fn counts(&self) -> [usize; 2] {
        let lists = [&self.next.active_tasks, &self.next.standby_tasks];
        lists.map(|list| list.iter().flatten().map(|ids| ids.partitions.len()).sum())
    }

    fn describe(&mut self) -> DescribedGroup {
        let request =
            StreamsGroupDescribeRequest { group_ids: vec![APP.into()], ..Default::default() };
        eventually("a loaded coordinator", || {
            let mut told: StreamsGroupDescribeResponse =
                self.client.call(&streams_group_describe::API, 0, &request);
            let group = told.groups.remove(0);
            (group.error_code != ErrorCode::CoordinatorLoadInProgress).then_some(group)
        })
    }
}

fn settle(members: &mut [Member], counts: [usize; 2]) {
    eventually("the assignment", || {
        for it in members.iter_mut() {
            assert_eq!(it.beat().error_code, ErrorCode::None);
        }
        let is_stable = members[0].describe().group_state == "Stable";
        (is_stable && members.iter().all(|it| it.counts() == counts)).then_some(())
    });
}

#[test]
fn the_broker_creates_internal_topics_and_members_keep_their_tasks_over_a_restart() {
    let broker = broker(&["auto.create.topics.enable=false"]);
    let mut members = ["x", "y"].map(|id| Member::new(&broker, id, "compact"));
    assert_eq!(members[0].await_status("text").status_code, STATUS_MISSING_SOURCE_TOPICS);
    broker.client().create("text", 4);
    settle(&mut members, [4, 0]);
    let request = MetadataRequest { topics: None, ..Default::default() };
    let all: MetadataResponse = broker.client().call(&metadata::API, 12, &request);
    let internal =
        all.topics.iter().filter(|it| it.name.as_ref().is_some_and(|it| it.starts_with(APP)));
    assert_eq!(internal.map(|it| it.partitions.len()).collect::<Vec<_>>(), [4, 4]);

    set(&mut broker.client(), GROUP, APP, &["streams.num.standby.replicas=1"]);
    settle(&mut members, [4, 2]);
    let before = members[0].describe();
    let broker = broker.restart();
    for member in &mut members {
        member.client = coordinator(&broker, APP);
        let told = member.beat();
        assert_eq!((told.member_epoch, told.active_tasks), (before.group_epoch, None));
    }
    assert_eq!(members[0].describe(), before);
    members[1].next.member_epoch = EPOCH_LEAVE;
    members[1].beat();
    settle(&mut members[..1], [8, 0]);
}

#[test]
fn the_status_says_why_an_internal_topic_cannot_be_created() {
    let broker = broker(&[]);
    broker.client().create("text", 1);
    let status = Member::new(&broker, "x", "shred").await_status("Creation failed: app-counts (");
    assert_eq!(status.status_code, STATUS_MISSING_INTERNAL_TOPICS);
    assert!(status.status_detail.contains("cleanup.policy"), "{status:?}");
}

#[test]
fn a_topology_may_not_use_kafkas_own_topics_or_invalid_names() {
    let broker = broker(&[]);
    for name in ["__consumer_offsets", "a b"] {
        let mut member = Member::new(&broker, "x", "compact");
        member.next.topology.as_mut().unwrap().subtopologies[0].source_topics = vec![name.into()];
        assert_eq!(member.beat().error_code, ErrorCode::StreamsInvalidTopology);
        assert_eq!(member.describe().error_code, ErrorCode::GroupIdNotFound);
    }
}

#[test]
fn a_heartbeat_that_could_never_be_stored_is_refused_before_it_is_read() {
    let broker = broker(&[]);
    let mut member = Member::new(&broker, "x", "compact");
    let tag = KeyValue { key: "k".into(), value: "v".repeat(30_000) };
    member.next.client_tags = Some(vec![tag; 100]);
    assert_eq!(member.beat().error_code, ErrorCode::InvalidRequest);
}

#[test]
fn both_apis_are_refused_where_the_protocol_is_switched_off() {
    let broker = broker(&["group.coordinator.rebalance.protocols=classic,consumer"]);
    let mut member = Member::new(&broker, "x", "compact");
    assert_eq!(member.beat().error_code, ErrorCode::UnsupportedVersion);
    assert_eq!(member.describe().error_code, ErrorCode::UnsupportedVersion);
}
