//! The group waits for its topics, has internal topics created, and follows their changes.

use super::*;

fn detail(response: &HeartbeatResponse) -> &str {
    &response.status.as_ref().unwrap()[0].status_detail
}

fn end_creation(bench: &mut Fixture, failures: Vec<(String, String)>) {
    let event = StreamsGroupEvent::TopicsCreated { group_id: "g".into(), failures };
    bench.step(group::GroupEvent::Streams(event));
    assert!(bench.responses.is_empty());
}

#[test]
fn tasks_come_and_go_with_the_topics() {
    let mut bench = Fixture::new();
    let mut x = [Thread::new("x")];
    bench.topics.by_name.clear();
    assert_eq!(statuses(&bench.beat(&mut x[0])), [STATUS_MISSING_SOURCE_TOPICS]);
    assert_eq!((bench.describe().group_state, bench.creations.len()), ("NotReady".into(), 0));
    bench.topics.create("a", 3);
    assert_eq!(statuses(&bench.beat(&mut x[0])), [STATUS_MISSING_INTERNAL_TOPICS]);
    let asked = &bench.creations[0].topics[0];
    assert_eq!((&*asked.name, asked.num_partitions), ("store", 3));
    bench.topics.create("store", 3);
    bench.settle(&mut x);
    assert_eq!(x[0].active(), [0, 1, 2]);
    let described = bench.describe().topology.unwrap().subtopologies.unwrap();
    assert_eq!(described[0].state_changelog_topics[0].partitions, 3);
    bench.restart();

    bench.topics.create("a", 2);
    bench.topics.create("store", 2);
    bench.settle(&mut x);
    assert_eq!(x[0].active(), [0, 1]);
    bench.topics.create("a", 5);
    assert_eq!(statuses(&bench.beat(&mut x[0])), [STATUS_INCORRECTLY_PARTITIONED_TOPICS]);
    assert!(x[0].active().is_empty());
    bench.restart();
}

#[test]
fn one_creation_is_in_flight_and_a_failed_one_is_reported_and_repeated_after_a_pause() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    bench.topics.delete("store");
    for _ in 0..3 {
        for member in &mut all {
            bench.beat(member);
        }
        bench.pass(5_000);
    }
    assert_eq!(bench.creations.len(), 1);
    end_creation(&mut bench, (1..=5).map(|it| (format!("t{it}"), "no".into())).collect());
    bench.0.pass(i64::from(2 * bench.topics.streams.heartbeat_interval_ms - 1));
    let response = bench.beat(&mut all[0]);
    let end = "; Creation failed: t1 (no), t2 (no), t3 (no) and 2 more.";
    assert!(detail(&response).ends_with(end), "{response:?}");
    assert_eq!(bench.creations.len(), 1);
    bench.pass(1);
    bench.beat(&mut all[1]);
    assert_eq!(bench.creations.len(), 2);
    end_creation(&mut bench, Vec::new());
    assert!(!detail(&bench.beat(&mut all[0])).contains("failed"));
}

#[test]
fn more_partitions_than_a_controller_creates_at_once_take_several_requests() {
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    let stores = (0..5).map(|it| TopicInfo { name: format!("s{it}"), ..Default::default() });
    x.topology.subtopologies[0].state_changelog_topics = stores.collect();
    bench.topics.create("a", 2_000);
    for count in [2, 2, 1] {
        bench.beat(&mut x);
        let topics = bench.creations.pop().unwrap().topics;
        assert_eq!(topics.len(), count);
        for topic in &topics {
            bench.topics.create(&topic.name, topic.num_partitions);
        }
        end_creation(&mut bench, Vec::new());
        bench.pass(500);
    }
    bench.beat(&mut x);
    assert_eq!(x.active().len(), 2_000);
}

#[test]
fn only_a_member_with_an_older_epoch_may_bring_another_topology() {
    let mut bench = Fixture::new();
    let with = |id, epoch, topic: &str| {
        let mut member = Thread::new(id);
        member.topology.epoch = epoch;
        member.topology.subtopologies[0].source_topics = vec![topic.into()];
        member
    };
    bench.beat(&mut with("x", 1, "a"));
    for other in [with("y", 1, "b"), with("y", 2, "a")] {
        let refusal = (ErrorCode::InvalidRequest, "Topology updates are not supported yet.".into());
        assert_eq!(bench.refusal(other.request()), refusal);
    }
    assert_eq!(statuses(&bench.beat(&mut with("y", 0, "b"))), [STATUS_STALE_TOPOLOGY]);
}
