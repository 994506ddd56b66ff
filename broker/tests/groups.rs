//! Classic groups and committed offsets on a real broker, tested with raw protocol requests.

use crate::common::client::{Topic, produce_request};
use crate::common::process::{Launch, Signal};
use crate::common::{Broker, Client, Options, TIMEOUT, eventually, eventually_within};
use ringlog_client::requests;
use ringlog_wire::Uuid;
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::describe_groups::{self, DescribeGroupsRequest, DescribeGroupsResponse};
use ringlog_wire::api::find_coordinator::KEY_GROUP;
use ringlog_wire::api::heartbeat::{self, HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::api::join_group::{
    self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::leave_group::{self, LeaveGroupRequest, LeaveGroupResponse};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitRequest, OffsetCommitResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::sync_group::{
    self, SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::error::ErrorCode;

/// Disables the initial rebalance delay, so that the first member's join completes immediately.
pub const AT_ONCE: &str = "group.initial.rebalance.delay.ms=0";

fn options(shards: usize) -> Options {
    Options { shards, set: vec![AT_ONCE], ..Options::default() }
}

/// Connects to the group's coordinator. The lookup creates `__consumer_offsets` if necessary.
pub fn coordinator(broker: &Broker, group: &str) -> Client {
    let mut client = broker.client().coordinator(KEY_GROUP, group);
    // This returns only when the coordinator has loaded its log.
    committed(&mut client, group);
    client
}

fn join(client: &mut Client, group: &str, member: &str) -> JoinGroupResponse {
    join_within(client, group, member, 10_000)
}

fn join_within(client: &mut Client, group: &str, member: &str, millis: i32) -> JoinGroupResponse {
    let request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: millis,
        rebalance_timeout_ms: millis,
        member_id: member.into(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: b"what I can".to_vec(),
        }],
        ..JoinGroupRequest::default()
    };
    // A coordinator may still be reading its log.
    eventually("an answer", || {
        let told: JoinGroupResponse = client.call(&join_group::API, 5, &request);
        (told.error_code != ErrorCode::CoordinatorLoadInProgress).then_some(told)
    })
}

/// Joins as a new member, which takes 2 JoinGroup requests (rule 68 of `wire/PROTOCOL.md`).
pub fn join_new(client: &mut Client, group: &str) -> JoinGroupResponse {
    let first = join(client, group, "");
    assert_eq!(first.error_code, ErrorCode::MemberIdRequired);
    join(client, group, &first.member_id)
}

pub fn sync(client: &mut Client, group: &str, joined: &JoinGroupResponse) -> SyncGroupResponse {
    let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
        member_id: member.member_id.clone(),
        assignment: format!("part of {}", member.member_id).into_bytes(),
    });
    let request = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: assignments.collect(),
        ..SyncGroupRequest::default()
    };
    client.call(&sync_group::API, 3, &request)
}

fn send_heartbeat(client: &mut Client, group: &str, joined: &JoinGroupResponse) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..HeartbeatRequest::default()
    };
    let told: HeartbeatResponse = client.call(&heartbeat::API, 3, &request);
    told.error_code
}

pub fn commit(
    client: &mut Client,
    group: &str,
    member: Option<&JoinGroupResponse>,
    offset: i64,
) -> ErrorCode {
    let request = OffsetCommitRequest {
        generation_id_or_member_epoch: member.map_or(-1, |member| member.generation_id),
        member_id: member.map_or_else(String::new, |member| member.member_id.clone()),
        ..requests::offset_commit(group, "t", [0], offset, "note")
    };
    let told: OffsetCommitResponse = client.call(&offset_commit::API, 7, &request);
    told.topics[0].partitions[0].error_code
}

/// Returns the committed offset of partition `t-0`, its metadata and the error code.
pub fn committed(client: &mut Client, group: &str) -> (i64, Option<String>, ErrorCode) {
    let request = requests::offset_fetch_of(group, "t", 0);
    let group = eventually("an answer", || {
        let told: OffsetFetchResponse = client.call(&offset_fetch::API, 8, &request);
        let group = told.groups.into_iter().next().expect("one was asked for");
        (group.error_code != ErrorCode::CoordinatorLoadInProgress).then_some(group)
    });
    match group.topics.into_iter().next() {
        Some(topic) => {
            let partition = topic.partitions.into_iter().next().expect("one was asked for");
            (partition.committed_offset, partition.metadata, partition.error_code)
        }
        None => (-1, None, group.error_code),
    }
}

#[test]
fn a_rebalance_answers_more_members_than_one_turn_has_time_for() {
    const FOLLOWERS: usize = 300;
    const NEVER_MS: i32 = 600_000;
    let broker = Broker::start_with(options(2));
    let join_as_new = |client: &mut Client| {
        let id = join_within(client, "large", "", NEVER_MS).member_id;
        join_within(client, "large", &id, NEVER_MS)
    };
    let mut leader = coordinator(&broker, "large");
    let first = join_as_new(&mut leader);
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..FOLLOWERS).map(|_| broker.client()));
        let followers = clients.into_iter().map(|mut client| {
            scope.spawn(move || {
                let joined = join_as_new(&mut client);
                (sync(&mut client, "large", &joined), joined)
            })
        });
        let followers = Vec::from_iter(followers);
        let request = DescribeGroupsRequest { groups: vec!["large".into()], ..Default::default() };
        eventually("all members", || {
            let told: DescribeGroupsResponse = leader.call(&describe_groups::API, 5, &request);
            (told.groups[0].members.len() == 1 + FOLLOWERS).then_some(())
        });
        let second = join_within(&mut leader, "large", &first.member_id, NEVER_MS);
        assert_eq!(sync(&mut leader, "large", &second).error_code, ErrorCode::None);
        for follower in followers {
            let (synced, joined) = follower.join().unwrap();
            assert_eq!(joined.generation_id, 2);
            assert_eq!(synced.assignment, format!("part of {}", joined.member_id).into_bytes());
        }
    });
}

#[test]
fn a_group_lives_on_one_shard_and_on_two() {
    for shards in [1, 2] {
        let broker = Broker::start_with(options(shards));
        broker.client().create("t", 1);
        // These names put groups on both shards.
        for group in ["a", "b", "c", "d"] {
            let mut one = coordinator(&broker, group);
            let first = join_new(&mut one, group);
            assert_eq!((first.error_code, first.generation_id), (ErrorCode::None, 1));
            assert_eq!((&first.leader, first.members.len()), (&first.member_id, 1));
            let synced = sync(&mut one, group, &first);
            let mine = format!("part of {}", first.member_id).into_bytes();
            assert_eq!((synced.error_code, synced.assignment), (ErrorCode::None, mine));
            assert_eq!(send_heartbeat(&mut one, group, &first), ErrorCode::None);
            assert_eq!(commit(&mut one, group, Some(&first), 7), ErrorCode::None);
            assert_eq!(committed(&mut one, group), (7, Some("note".into()), ErrorCode::None));
            // A non-member may not commit.
            assert_eq!(commit(&mut one, group, None, 9), ErrorCode::UnknownMemberId);
        }
    }
}

#[test]
fn rule_70_a_second_member_has_the_first_join_again() {
    let broker = Broker::start_with(options(1));
    let mut one = coordinator(&broker, "g");
    let first = join_new(&mut one, "g");
    sync(&mut one, "g", &first);
    let mut two = broker.client();
    let id = join(&mut two, "g", "").member_id;
    let second = std::thread::spawn(move || {
        let joined = join(&mut two, "g", &id);
        let synced = sync(&mut two, "g", &joined);
        (joined, synced)
    });
    eventually("the rebalance", || {
        (send_heartbeat(&mut one, "g", &first) == ErrorCode::RebalanceInProgress).then_some(())
    });
    let again = join(&mut one, "g", &first.member_id);
    assert_eq!((again.error_code, again.generation_id), (ErrorCode::None, 2));
    assert_eq!(again.members.len(), 2, "the leader stays, and is told of all");
    sync(&mut one, "g", &again);
    let (joined, synced) = second.join().expect("the second member");
    assert_eq!((joined.generation_id, joined.members.len()), (2, 0));
    assert_eq!(synced.assignment, format!("part of {}", joined.member_id).into_bytes());
    assert_eq!(send_heartbeat(&mut one, "g", &first), ErrorCode::IllegalGeneration);
}

#[test]
fn rule_76_a_restart_forgets_nothing() {
    let broker = Broker::start_with(options(2));
    broker.client().create("t", 1);
    let mut client = coordinator(&broker, "simple");
    for offset in 0..100 {
        assert_eq!(commit(&mut client, "simple", None, offset), ErrorCode::None);
    }
    let mut one = coordinator(&broker, "g");
    let first = join_new(&mut one, "g");
    sync(&mut one, "g", &first);
    assert_eq!(commit(&mut one, "g", Some(&first), 5), ErrorCode::None);
    let broker = broker.restart();
    let mut client = coordinator(&broker, "simple");
    assert_eq!(committed(&mut client, "simple").0, 99);
    let mut one = coordinator(&broker, "g");
    assert_eq!(committed(&mut one, "g").0, 5);
    // The member keeps its id and generation across the restart.
    assert_eq!(send_heartbeat(&mut one, "g", &first), ErrorCode::None);
    assert_eq!(commit(&mut one, "g", Some(&first), 6), ErrorCode::None);
}

/// An admin client can write arbitrary records to `__consumer_offsets`.
#[test]
fn rule_76_what_cannot_be_read_costs_no_group() {
    let broker = Broker::start_with(options(1));
    broker.client().create("t", 1);
    let mut client = coordinator(&broker, "g");
    assert_eq!(commit(&mut client, "g", None, 7), ErrorCode::None);
    let key = b"\0\x01\0\x01g\0\x01t\0\0\0\0";
    let mut junk = BatchBuilder::new(BatchOptions::default());
    // The records are: an unknown version, a truncated value, a key without a type, a share group's
    // record, and invalid group metadata.
    for (key, value) in [
        (&key[..], &b"\0\x63\0\0\0\0\0\0\0\x08"[..]),
        (key, b"\0\x03\0\0"),
        (b"?", b"?"),
        (b"\0\x0b\0\x01s", b"\0\0?"),
        (b"\0\x02\0\x01g", b"\0\x03?"),
    ] {
        junk.push(0, Some(key), Some(value), &[]);
    }
    let topic = Topic { name: "__consumer_offsets".into(), id: Uuid::ZERO };
    // Group "g" belongs to partition 3: its hash is 103, and there are 50 partitions.
    let request = produce_request(-1, &topic, 3, junk.finish());
    let id = client.send_as("__admin_client", &produce::API, 9, &request);
    let told: ProduceResponse = client.receive(&produce::API, 9, id);
    let told = told.responses[0].partition_responses[0].error_code;
    assert_eq!(told, ErrorCode::None);
    let broker = broker.restart();
    let mut client = coordinator(&broker, "g");
    assert_eq!(committed(&mut client, "g").0, 7, "what stood before holds");
    assert_eq!(commit(&mut client, "g", None, 9), ErrorCode::None);
    let broker = broker.restart();
    assert_eq!(committed(&mut coordinator(&broker, "g"), "g").0, 9);
}

#[test]
fn rule_74_groups_are_listed_described_and_deleted() {
    let broker = Broker::start_with(options(2));
    broker.client().create("t", 1);
    let mut one = coordinator(&broker, "g");
    let first = join_new(&mut one, "g");
    sync(&mut one, "g", &first);
    assert_eq!(commit(&mut one, "simple", None, 3), ErrorCode::None);
    let list: ListGroupsResponse = one.call(&list_groups::API, 5, &ListGroupsRequest::default());
    let mut names: Vec<_> = list.groups.iter().map(|group| group.group_id.as_str()).collect();
    names.sort_unstable();
    assert_eq!((list.error_code, names), (ErrorCode::None, vec!["g", "simple"]));
    let request = DescribeGroupsRequest {
        groups: vec!["g".into(), "none".into()],
        ..DescribeGroupsRequest::default()
    };
    let told: DescribeGroupsResponse = one.call(&describe_groups::API, 6, &request);
    assert_eq!((told.groups[0].group_state.as_str(), told.groups[0].members.len()), ("Stable", 1));
    assert_eq!(told.groups[1].error_code, ErrorCode::GroupIdNotFound);
    let old: DescribeGroupsResponse = one.call(&describe_groups::API, 5, &request);
    assert_eq!(old.groups[1].group_state, "Dead");

    let delete = DeleteGroupsRequest { groups_names: vec!["g".into(), "simple".into()] };
    let told: DeleteGroupsResponse = one.call(&delete_groups::API, 2, &delete);
    let codes: Vec<_> = told.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [ErrorCode::NonEmptyGroup, ErrorCode::None]);
    let leave = LeaveGroupRequest {
        group_id: "g".into(),
        member_id: first.member_id.clone(),
        ..LeaveGroupRequest::default()
    };
    let told: LeaveGroupResponse = one.call(&leave_group::API, 2, &leave);
    assert_eq!(told.error_code, ErrorCode::None);
    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()] };
    let told: DeleteGroupsResponse = one.call(&delete_groups::API, 2, &delete);
    assert_eq!(told.results[0].error_code, ErrorCode::None);
    let broker = broker.restart();
    let mut one = coordinator(&broker, "g");
    let list: ListGroupsResponse = eventually("the list", || {
        let list: ListGroupsResponse =
            one.call(&list_groups::API, 5, &ListGroupsRequest::default());
        list.error_code.is_none().then_some(list)
    });
    assert_eq!(list.groups, []);
}

/// Commits offsets for 200 partitions, each with 4,000 bytes of metadata. Returns the error codes.
fn try_to_commit_much(client: &mut Client, group: &str, offset: i64) -> Vec<ErrorCode> {
    let request = requests::offset_commit(group, "wide", 0..200, offset, &"x".repeat(4000));
    let told: OffsetCommitResponse = client.call(&offset_commit::API, 7, &request);
    told.topics[0].partitions.iter().map(|partition| partition.error_code).collect()
}

fn commit_much(client: &mut Client, offset: i64) {
    let codes = try_to_commit_much(client, "wide", offset);
    assert!(codes.iter().all(|code| code.is_none()), "{codes:?}");
}

/// All 50 coordinators share one memory limit, which is the same for all names.
#[test]
#[ignore = "takes seconds"]
fn leftover_groups_keep_a_new_one_out_only_at_the_limit_and_then_health_fails() {
    const LIMIT_BYTES: usize = 32 << 20;
    let flags = format!("--shards 1 --memory 64M --set {AT_ONCE}").leak();
    let mut process = Launch { flags, ..Launch::default() }.start();
    process.client().create("wide", 200);
    process.client().create("t", 1);
    let loaded = |mut client: Client| {
        let mut client = client.coordinator(KEY_GROUP, "any");
        eventually("all coordinators", || {
            let list: ListGroupsResponse =
                client.call(&list_groups::API, 5, &ListGroupsRequest::default());
            list.error_code.is_none().then_some(())
        });
        client
    };
    let mut client = loaded(process.client());
    let leftover = |number: usize| format!("prod-eu1-cache-{number}");
    let fits = |client: &mut Client, group: &str| {
        try_to_commit_much(client, group, 1).iter().all(|code| code.is_none())
    };
    // These take about 95 % of the limit.
    assert!((0..38).all(|number| fits(&mut client, &leftover(number))));
    assert_eq!(commit(&mut client, "prod-eu1-search", None, 1), ErrorCode::None);
    eventually("the log's warning", || process.lines_with("groups named prod-*. At").pop());
    eventually("a warning that leaves the broker healthy", || {
        let (status, health) = process.get("/health");
        (status == 200 && health.contains("groups named prod-*. At")).then_some(())
    });
    assert!(!(38..LIMIT_BYTES / (200 * 4000)).all(|number| fits(&mut client, &leftover(number))));
    assert!(fits(&mut client, "prod-eu1-search"), "an existing group grows into the reserve");
    for round in 0..2 {
        let old = &leftover(round);
        let joined = join_new(&mut client, old);
        assert_eq!(sync(&mut client, old, &joined).error_code, ErrorCode::None);
        assert_eq!(commit(&mut client, old, Some(&joined), 1), ErrorCode::None);
        eventually("a failing health check", || {
            assert_eq!(commit(&mut client, "orders", None, 1), ErrorCode::CoordinatorNotAvailable);
            let (status, health) = process.get("/health");
            (status == 503 && health.contains("memory for the group orders")).then_some(())
        });
        eventually("the log's line", || process.lines_with("lacks coordinator memory").pop());
        if round == 0 {
            process.restart(Signal::TERM);
            client = loaded(process.client());
        }
    }
}

#[test]
fn a_commit_that_exceeds_a_segment_does_not_unload_its_coordinator() {
    let set = vec!["message.max.bytes=2000000", "offsets.topic.segment.bytes=1048576"];
    let broker = Broker::start_with(Options { set, ..options(1) });
    broker.client().create("wide", 300);
    let request = requests::offset_commit("g", "wide", 0..300, 1, &"x".repeat(4000));
    let told: OffsetCommitResponse =
        coordinator(&broker, "g").call(&offset_commit::API, 7, &request);
    assert_eq!(told.topics[0].partitions[299].error_code, ErrorCode::UnknownServerError);
}

#[test]
fn large_commits_follow_the_message_limit_and_are_not_refused_for_each_other() {
    let set = vec!["message.max.bytes=2000000"];
    let broker = Broker::start_with(Options { set, ..options(1) });
    broker.client().create("wide", 300);
    let mut clients = [(); 4].map(|()| coordinator(&broker, "g"));
    let request = requests::offset_commit("g", "wide", 0..300, 1, &"x".repeat(4000));
    let ids = clients.each_mut().map(|client| client.send(&offset_commit::API, 7, &request));
    for (client, id) in clients.iter_mut().zip(ids) {
        let told: OffsetCommitResponse = client.receive(&offset_commit::API, 7, id);
        assert_eq!(told.topics[0].partitions[299].error_code, ErrorCode::None);
    }
    let broker = broker.restart();
    let request = requests::offset_fetch("g");
    let told: OffsetFetchResponse = coordinator(&broker, "g").call(&offset_fetch::API, 8, &request);
    assert_eq!(told.groups[0].topics[0].partitions.len(), 300);
}

/// As in Kafka, `max.message.bytes` applies to the compressed records of a group.
#[test]
fn a_codec_lets_a_large_group_sync() {
    const ASSIGNMENT_BYTES: usize = 1_500_000;
    let sync_large = |broker: &Broker, group: &str| {
        let mut client = coordinator(broker, group);
        let JoinGroupResponse { member_id, generation_id, .. } = join_new(&mut client, group);
        let assignment = vec![7; ASSIGNMENT_BYTES];
        let request = SyncGroupRequest {
            assignments: vec![SyncGroupRequestAssignment {
                member_id: member_id.clone(),
                assignment,
            }],
            group_id: group.into(),
            generation_id,
            member_id,
            ..SyncGroupRequest::default()
        };
        client.call::<_, SyncGroupResponse>(&sync_group::API, 3, &request).error_code
    };
    let with = |codec| Options {
        set: vec![AT_ONCE, "offsets.topic.num.partitions=1", codec],
        http: "127.0.0.1:0",
        ..options(1)
    };
    let mut broker = Broker::start_with(with("offsets.topic.compression.codec=0"));
    assert_eq!(sync_large(&broker, "plain"), ErrorCode::UnknownServerError);
    let (_, health) = ringlog_testkit::http::get(broker.http(), "/health").unwrap();
    assert!(health.contains("set offsets.topic.compression.codec"), "{health}");
    for codec in [
        "offsets.topic.compression.codec=1",
        "offsets.topic.compression.codec=2",
        "offsets.topic.compression.codec=3",
        "offsets.topic.compression.codec=4",
    ] {
        broker = Broker::start_on(broker.stop(), with(codec));
        assert_eq!(sync_large(&broker, codec), ErrorCode::None);
        broker = broker.restart();
        let request = DescribeGroupsRequest { groups: vec![codec.into()], ..Default::default() };
        let described: DescribeGroupsResponse =
            coordinator(&broker, codec).call(&describe_groups::API, 5, &request);
        assert_eq!(described.groups[0].members[0].member_assignment.len(), ASSIGNMENT_BYTES);
    }
    let log = broker.stop();
    let segment = log.path().join("__consumer_offsets-0/00000000000000000000.log");
    assert!(segment.metadata().unwrap().len() < ASSIGNMENT_BYTES as u64 / 4);
}

#[test]
fn lists_that_are_requested_together_are_all_complete() {
    let broker = Broker::start_with(options(2));
    broker.client().create("t", 1);
    // These names put a group on each coordinator.
    let mut clients = Vec::from_iter(('A'..).take(50).map(String::from).map(|group| {
        let mut client = coordinator(&broker, &group);
        assert_eq!(commit(&mut client, &group, None, 1), ErrorCode::None);
        client
    }));
    let request = ListGroupsRequest::default();
    let ids = Vec::from_iter(clients.iter_mut().map(|it| it.send(&list_groups::API, 5, &request)));
    for (client, id) in clients.iter_mut().zip(ids) {
        let list: ListGroupsResponse = client.receive(&list_groups::API, 5, id);
        assert_eq!(list.groups.len(), 50);
    }
}

/// As in Kafka, OffsetFetch returns a group's offsets once for each time that the request names the
/// group. Ringlog limits the total size of the response.
#[test]
fn a_group_named_a_thousand_times_has_a_bounded_answer() {
    for shards in [1, 2] {
        let broker = Broker::start_with(options(shards));
        broker.client().create("wide", 200);
        let mut client = coordinator(&broker, "wide");
        commit_much(&mut client, 1);
        let mut ask = |count: usize| {
            let mut request = requests::offset_fetch("wide");
            request.groups = vec![request.groups[0].clone(); count];
            let told: OffsetFetchResponse = client.call(&offset_fetch::API, 8, &request);
            assert_eq!(told.groups.len(), count);
            let full = told.groups.iter().filter(|group| group.error_code.is_none()).count();
            for group in &told.groups {
                let partitions = group.topics.iter().map(|topic| topic.partitions.len());
                match group.error_code {
                    ErrorCode::None => assert_eq!(partitions.sum::<usize>(), 200),
                    code => assert_eq!(code, ErrorCode::UnknownServerError),
                }
            }
            full
        };
        assert_eq!(ask(10), 10);
        assert_eq!(ask(1_000), 10, "each copy takes 800,000 bytes");
        assert_eq!(ask(10), 10);
    }
}

/// Waits until the cleaner has compacted partition 0 of `topic` to at most `bytes_max`.
pub fn await_compaction(broker: &Broker, topic: &str, bytes_max: u64) {
    // The cleaner has a low CPU priority, so other tests can delay it for long.
    eventually_within(2 * TIMEOUT, "the compaction", || {
        let files = std::fs::read_dir(broker.dir().path().join(format!("{topic}-0"))).ok()?;
        let mut logs: Vec<_> = files.flatten().map(|file| file.path()).collect();
        logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        logs.sort();
        // The active segment is not cleaned.
        let (_, closed) = logs.split_last()?;
        let bytes: Option<u64> = closed.iter().map(|log| Some(log.metadata().ok()?.len())).sum();
        (1..=bytes_max).contains(&bytes?).then_some(())
    });
}

/// Settings for 1 group coordinator and 1 transaction coordinator, with logs that are compacted
/// after every MiB.
pub const COMPACT_SOON: [&str; 6] = [
    "offsets.topic.num.partitions=1",
    "offsets.topic.segment.bytes=1048576",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.segment.bytes=1048576",
    "log.cleaner.backoff.ms=10",
    "log.cleaner.min.cleanable.ratio=0",
];

#[test]
fn rule_76_a_compacted_log_restores_members_and_offsets() {
    let set = [&COMPACT_SOON[..], &[AT_ONCE]].concat();
    let broker = Broker::start_with(Options { set, ..Options::default() });
    broker.client().create("t", 1);
    broker.client().create("wide", 200);
    let mut client = coordinator(&broker, "wide");
    assert_eq!(commit(&mut client, "early", None, 5), ErrorCode::None);
    for offset in 1..=6 {
        commit_much(&mut client, offset);
    }
    let member = join_new(&mut client, "joined");
    assert_eq!(sync(&mut client, "joined", &member).error_code, ErrorCode::None);
    commit_much(&mut client, 7);
    await_compaction(&broker, "__consumer_offsets", 900_000);
    let check = |client: &mut Client| {
        assert_eq!(committed(client, "early").0, 5, "it was written once, long ago");
        let request = requests::offset_fetch("wide");
        let told: OffsetFetchResponse = client.call(&offset_fetch::API, 8, &request);
        let partitions = &told.groups[0].topics[0].partitions;
        assert_eq!(partitions.len(), 200);
        assert!(partitions.iter().all(|partition| partition.committed_offset == 7));
        assert_eq!(send_heartbeat(client, "joined", &member), ErrorCode::None);
    };
    check(&mut client);
    let broker = broker.restart();
    check(&mut coordinator(&broker, "wide"));
}

#[test]
fn rule_69_sync_group_v5_needs_protocol_type_and_name() {
    let target = crate::common::oracle::Target::start();
    for (kind, name) in [(None, None), (Some("consumer"), None), (None, Some("range"))] {
        let request = SyncGroupRequest {
            group_id: "g".into(),
            protocol_type: kind.map(String::from),
            protocol_name: name.map(String::from),
            ..SyncGroupRequest::default()
        };
        let response: SyncGroupResponse = target.client().call(&sync_group::API, 5, &request);
        assert_eq!(response.error_code, ErrorCode::InconsistentGroupProtocol, "{request:?}");
    }
}
