//! Bad heartbeats and limits. A refused heartbeat changes nothing.

use ErrorCode::{
    CoordinatorNotAvailable, FencedMemberEpoch, GroupIdNotFound, GroupMaxSizeReached,
    InvalidRequest, StreamsInvalidTopology, UnknownMemberId, UnknownServerError,
};

use super::*;

#[test]
fn malformed_heartbeats_get_kafkas_messages() {
    let mut bench = Fixture::new();
    type Change = fn(&mut Request);
    let changes: [(Change, &str); 14] = [
        (|it| it.instance_id = Some("i".into()), "Static membership"),
        (|it| it.task_offsets = Some(Vec::new()), "TaskOffsets are not"),
        (|it| it.task_end_offsets = Some(Vec::new()), "TaskEndOffsets are not"),
        (|it| it.warmup_tasks = Some(vec![TaskIds::default()]), "WarmupTasks are not"),
        (|it| it.member_id.clear(), "MemberId can't be empty"),
        (|it| it.group_id = " ".into(), "GroupId can't be empty"),
        (|it| it.process_id = Some("p".repeat(2_000)), "ProcessId can't be longer"),
        (|it| it.client_tags = Some(vec![KeyValue::default(); 1_001]), "ClientTags can't"),
        (|it| it.rebalance_timeout_ms = -1, "RebalanceTimeoutMs must"),
        (|it| it.standby_tasks = None, "StandbyTasks must be empty"),
        (|it| it.topology = None, "Topology must be non-null"),
        (|it| it.member_epoch = -3, "MemberEpoch is -3"),
        (|it| it.member_epoch = 1, "Topology can only be provided"),
        (
            |it| {
                it.member_epoch = 1;
                it.active_tasks = None;
            },
            "If one task-type",
        ),
    ];
    for (change, start) in changes {
        let mut request = Thread::new("x").request();
        change(&mut request);
        let (code, message) = bench.refusal(request);
        assert!(code == InvalidRequest && message.starts_with(start), "{start}: {code} {message}");
    }
    let mut x = Thread::new("x");
    x.topology.subtopologies[0].state_changelog_topics[0].partitions = 4;
    assert_eq!(bench.refusal(x.request()).0, StreamsInvalidTopology);
    assert_eq!(bench.describe().error_code, GroupIdNotFound);
}

#[test]
fn unknown_members_stale_epochs_and_unknown_tasks_are_refused() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    let unknown = Thread { epoch: 3, ..Thread::new("z") };
    assert_eq!(bench.refusal(unknown.request()).0, GroupIdNotFound);
    bench.settle(&mut all);
    let [x, y] = all;
    assert_eq!(bench.refusal(unknown.request()).0, UnknownMemberId);
    assert_eq!(bench.refusal(unknown.leave()).0, UnknownMemberId);
    for epoch in [x.epoch + 1, x.epoch - 2] {
        assert_eq!(bench.refusal(Thread { epoch, ..x.clone() }.request()).0, FencedMemberEpoch);
    }
    let previous = Thread { epoch: x.epoch - 1, ..x.clone() };
    assert_eq!(bench.send(previous.request()).member_epoch, x.epoch);
    assert_eq!(
        bench.refusal(Thread { active: y.active, ..previous }.request()).0,
        FencedMemberEpoch
    );
    for (subtopology, partition) in [("0", 4), ("0", -1), ("1", 0)] {
        let ids = TaskIds { subtopology_id: subtopology.into(), partitions: vec![partition] };
        let request = Thread { standby: vec![ids], ..x.clone() }.request();
        assert_eq!(bench.refusal(request).0, InvalidRequest);
    }
}

#[test]
fn a_full_group_takes_only_its_own_members_back() {
    let mut bench = Fixture::new();
    bench.topics.streams.max_size = 1;
    bench.beat(&mut Thread::new("x"));
    assert_eq!(bench.refusal(Thread::new("y").request()).0, GroupMaxSizeReached);
    assert!(bench.beat(&mut Thread::new("x")).active_tasks.is_some());
}

#[test]
fn tasks_that_do_not_fit_into_the_memory_or_a_batch_wait_while_the_member_stays() {
    for (memory_bytes_max, batch_bytes_max, limit) in
        [(1 << 20, 1 << 20, "memory limit"), (32 << 20, 100_000, "batch size")]
    {
        let mut bench = Fixture::with(GroupConfig { batch_bytes_max, ..Default::default() });
        bench.groups.meter.memory.set_limit(memory_bytes_max);
        let mut x = Thread::new("x");
        x.topology.subtopologies[0].state_changelog_topics.clear();
        bench.beat(&mut x);
        bench.topics.create("a", 10_000);
        for _ in 0..3 {
            let status = bench.beat(&mut x).status.unwrap().remove(0);
            assert!(status.status_detail.contains(limit), "{status:?}");
            assert_eq!(x.active().len(), 4);
            bench.pass(30_000);
        }
        bench.topics.create("a", 3_000);
        bench.beat(&mut x);
        assert_eq!(x.active().len(), 3_000);
    }
}

#[test]
fn a_member_that_does_not_fit_into_a_batch_is_refused() {
    let mut bench = Fixture::with(GroupConfig { batch_bytes_max: 10_000, ..Default::default() });
    let request = Request { rack_id: Some("r".repeat(10_000)), ..Thread::new("x").request() };
    assert_eq!((bench.refusal(request).0, bench.groups.bytes()), (UnknownServerError, 0));
}

#[test]
fn new_members_are_refused_at_the_memory_limit_and_known_ones_go_on() {
    let mut bench = Fixture::with(GroupConfig::default());
    bench.groups.meter.memory.set_limit(150_000);
    let mut x = Thread::new("x");
    bench.beat(&mut x);
    let tags = vec![KeyValue { key: "k".into(), value: "v".repeat(10_000) }];
    let refused = (0..100).map(|number| {
        let request = Thread::new(&format!("y{number}")).request();
        bench.send(Request { client_tags: Some(tags.clone()), ..request }).error_code
    });
    assert_eq!(refused.last(), Some(CoordinatorNotAvailable));
    assert!(bench.groups.bytes() <= crate::memory::with_reserve(150_000));
    assert!(statuses(&bench.beat(&mut x)).is_empty());
}
