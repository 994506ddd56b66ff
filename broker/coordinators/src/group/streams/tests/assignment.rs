//! Members come and go, and their tasks move.

use ringlog_wire::records::group::GroupRecord;

use super::*;

#[test]
fn a_task_moves_only_after_its_owner_has_released_it() {
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    let mut y = Thread::new("y");
    bench.beat(&mut x);
    assert_eq!((x.epoch, x.active()), (2, vec![0, 1, 2, 3]));
    bench.beat(&mut y);
    assert_eq!((y.epoch, y.active()), (3, vec![]));
    let unreleased = x.request();
    bench.beat(&mut x);
    assert_eq!((x.epoch, x.active().len()), (2, 2));
    let silent =
        Request { active_tasks: None, standby_tasks: None, warmup_tasks: None, ..x.request() };
    for request in [unreleased, silent] {
        assert_eq!(bench.send(request).member_epoch, 2);
        bench.restart();
        assert_eq!(bench.beat(&mut y).active_tasks, None);
        assert_eq!(bench.describe().group_state, "Reconciling");
    }
    bench.beat(&mut x);
    bench.beat(&mut y);
    assert_eq!((x.epoch, y.active().len(), bench.describe().group_state), (3, 2, "Stable".into()));
    let written = bench.log.len();
    assert_eq!(bench.beat(&mut x).status, Some(Vec::new()));
    assert_eq!(bench.log.len(), written, "a heartbeat without news writes nothing");
}

#[test]
fn standby_tasks_follow_the_setting_and_take_over() {
    let mut bench = Fixture::new();
    let mut all = ["x1", "x2", "y1"].map(Thread::new);
    bench.settle(&mut all);
    bench.topics.streams.num_standby_replicas = 1;
    bench.settle(&mut all);
    assert_eq!(all.iter().map(|it| it.standby().len()).sum::<usize>(), 4);
    bench.restart();
    assert_eq!(bench.send(all[2].leave()).member_epoch, EPOCH_LEAVE);
    bench.settle(&mut all[..2]);
    let tasks = all[..2].iter().map(|it| (it.active().len(), it.standby().len()));
    assert_eq!(tasks.collect::<Vec<_>>(), [(2, 0); 2]);
    bench.restart();
}

#[test]
fn a_member_that_rejoins_from_another_process_loses_what_that_process_has() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    bench.topics.streams.num_standby_replicas = 1;
    bench.settle(&mut all);
    bench.topics.streams.assignment_interval_ms = 1_000;
    let mut moved = Thread { process: "x".into(), ..Thread::new("y") };
    bench.beat(&mut moved);
    assert_eq!((moved.active(), moved.standby()), (vec![], vec![]));
}

#[test]
fn the_first_assignment_waits_for_more_members_and_later_ones_for_the_interval() {
    let mut bench = Fixture::new();
    let [mut x, mut y, mut z] = ["x", "y", "z"].map(Thread::new);
    bench.topics.streams = StreamsSettings::default();
    assert_eq!(statuses(&bench.beat(&mut x)), [STATUS_ASSIGNMENT_DELAYED]);
    bench.pass(2_999);
    assert_eq!(statuses(&bench.beat(&mut y)), [STATUS_ASSIGNMENT_DELAYED]);
    assert_eq!((x.epoch, y.epoch, bench.describe().group_state), (1, 1, "Assigning".into()));
    bench.pass(1);
    assert_eq!((statuses(&bench.beat(&mut x)), statuses(&bench.beat(&mut y))), (vec![], vec![]));
    assert_eq!((x.active().len(), y.active().len()), (2, 2));
    assert_eq!(statuses(&bench.beat(&mut z)), [STATUS_ASSIGNMENT_DELAYED]);
    bench.pass(1_000);
    bench.settle(&mut [x, y, z]);
}

#[test]
fn a_member_that_has_missed_a_response_gets_its_tasks_again() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    bench.settle(&mut all);
    let [mut x, y] = all;
    bench.send(y.leave());
    assert!(bench.send(x.request()).active_tasks.is_some());
    bench.beat(&mut x);
    assert_eq!(x.active(), [0, 1, 2, 3]);
}

#[test]
fn members_are_fenced_when_they_are_silent_or_do_not_revoke() {
    let mut bench = Fixture::new();
    let [mut x, mut y] = ["x", "y"].map(Thread::new);
    bench.beat(&mut x);
    bench.beat(&mut y);
    bench.send(x.request());
    bench.restart();
    bench.pass(i64::from(REBALANCE_MS) - 1);
    assert_eq!(bench.send(x.request()).error_code, ErrorCode::None);
    bench.pass(1);
    assert_eq!(bench.refusal(x.request()).0, ErrorCode::UnknownMemberId);
    bench.beat(&mut y);
    assert_eq!(y.active().len(), 4);
    bench.0.pass(i64::from(bench.topics.streams.session_timeout_ms - 1));
    assert_eq!(bench.describe().members.len(), 1);
    bench.pass(1);
    assert_eq!(bench.describe().group_state, "Empty");
    bench.restart();
}

#[test]
fn many_members_that_time_out_together_leave_in_several_batches() {
    let mut bench = Fixture::with(GroupConfig { batch_bytes_max: 4_000, ..GroupConfig::default() });
    for number in 0..100 {
        bench.beat(&mut Thread::new(&format!("x{number}")));
    }
    bench.0.pass(i64::from(bench.topics.streams.session_timeout_ms));
    assert_eq!(bench.describe().group_state, "Empty");
}

#[test]
fn a_request_to_shut_down_holds_until_the_group_is_empty() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    bench.settle(&mut all);
    let [x, mut y] = all;
    bench.send(Request { shutdown_application: true, ..x.leave() });
    let status = bench.beat(&mut y).status.unwrap().remove(0);
    assert_eq!(status.status_code, STATUS_SHUTDOWN_APPLICATION);
    assert!(status.status_detail.contains("member x "), "{status:?}");
    bench.send(Request { shutdown_application: true, ..y.leave() });
    assert!(statuses(&bench.beat(&mut Thread::new("z"))).is_empty());
}

#[test]
fn members_learn_each_change_of_the_endpoints_once() {
    let mut bench = Fixture::new();
    let mut all = ["x1", "x2", "y1"].map(Thread::new).map(|mut it| {
        it.topology.subtopologies[0].source_topics.push("b".into());
        Thread { endpoint: Some(Endpoint { host: it.process.clone(), port: 80 }), ..it }
    });
    bench.settle(&mut all);
    bench.restart();
    assert_eq!(bench.beat(&mut all[0]).partitions_by_user_endpoint, None);
    // Until the next assignment, only the leave itself changes the endpoints.
    bench.topics.streams.assignment_interval_ms = 1_000;
    bench.send(all[2].leave());
    let endpoints = bench.beat(&mut all[0]).partitions_by_user_endpoint.unwrap();
    let mut partitions = [all[0].active(), all[1].active()].concat();
    partitions.sort_unstable();
    let mut expected = vec![TopicPartition { topic: "a".into(), partitions: partitions.clone() }];
    if partitions.contains(&0) {
        expected.push(TopicPartition { topic: "b".into(), partitions: vec![0] });
    }
    let shown: Vec<_> =
        endpoints.iter().map(|it| (&*it.user_endpoint.host, &it.active_partitions)).collect();
    assert_eq!(shown, [("x", &expected)]);
}

#[test]
fn warm_up_tasks_and_unknown_states_of_a_later_kafka_are_given_up() {
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    bench.beat(&mut x);
    let Some(Entry::Record(last, _)) = bench.log.last_mut() else { panic!("a record") };
    let GroupRecord::StreamsGroupCurrentMemberAssignment { value: Some(value), .. } = &mut **last
    else {
        panic!("the assignment comes last");
    };
    value.state = 9;
    value.warmup_tasks = std::mem::take(&mut value.active_tasks);
    bench.groups = read(&GroupConfig::default(), &bench.log);
    assert_eq!(bench.describe().members[0].assignment.warmup_tasks, x.active);
    assert_eq!(bench.refusal(x.request()).0, ErrorCode::FencedMemberEpoch);
    let response = bench.beat(&mut Thread::new("x"));
    assert_eq!((response.active_tasks, response.warmup_tasks), (Some(x.active), Some(Vec::new())));
}
