//! An admin client can write arbitrary records to the log. They may give a useless streams group,
//! but must not cause a panic.

use ringlog_simulation::Random;
use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::records::streams_group::*;

use super::super::records;
use super::super::tasks::Target;
use super::{Entry, Fixture, Request, Thread};

const SEEDS: u64 = 200;

fn number(random: &mut Random) -> i32 {
    random.pick(&[i32::MIN, -2, -1, 0, 1, 2, 3, i32::MAX - 1, i32::MAX])
}

fn tasks(random: &mut Random) -> Vec<OwnedTaskIds> {
    let count = random.below(3);
    let epochs = random.index(3);
    let ids = |_| OwnedTaskIds {
        subtopology_id: random.pick(&["0", "0", "9"]).into(),
        partitions: vec![number(random), number(random)],
        assignment_epochs: Some(vec![number(random); epochs]),
    };
    (0..count).map(ids).collect()
}

fn record(random: &mut Random) -> GroupRecord {
    let id = random.pick(&["x", "y", ""]);
    let has_value = random.chance(5, 6);
    let epoch = number(random);
    match random.below(7) {
        0 => {
            let value = StreamsGroupMetadataValue { epoch, ..Default::default() };
            records::group("g", has_value.then_some(value))
        }
        1 => {
            let mut subtopologies = Thread::new("x").topology.subtopologies;
            subtopologies[0].source_topics.truncate(random.index(4));
            let epoch = random.pick(&[0, 0, epoch]);
            let value = StreamsGroupTopologyValue { epoch, subtopologies };
            records::topology("g", has_value.then_some(value))
        }
        2 => {
            let value = StreamsGroupMemberMetadataValue {
                rebalance_timeout_ms: number(random),
                topology_epoch: epoch,
                user_endpoint: Some(Endpoint::default()),
                ..Default::default()
            };
            records::member("g", id, has_value.then_some(value))
        }
        3 => {
            let time_ms = random.pick(&[i64::MIN, 0, 1_000_000, i64::MAX]);
            records::target_epoch("g", has_value.then_some((epoch, time_ms)))
        }
        4 => {
            let ids = [TaskIds { subtopology_id: "0".into(), partitions: vec![epoch, 1] }];
            let target = Target::from_lists([&ids, &ids, &ids]);
            records::target("g", id, has_value.then_some(&target))
        }
        _ => GroupRecord::StreamsGroupCurrentMemberAssignment {
            key: StreamsGroupCurrentMemberAssignmentKey {
                group_id: "g".into(),
                member_id: id.into(),
            },
            value: has_value.then(|| StreamsGroupCurrentMemberAssignmentValue {
                member_epoch: epoch,
                previous_member_epoch: number(random),
                state: random.pick(&[0, 1, 2, 3, 127]),
                active_tasks: tasks(random),
                warmup_tasks: tasks(random),
                active_tasks_pending_revocation: tasks(random),
                ..Default::default()
            }),
        },
    }
}

#[test]
fn whatever_a_log_says_about_a_streams_group_nothing_breaks() {
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let mut bench = Fixture::new();
        bench.log = (0..30).map(|_| Entry::record(record(&mut random), None)).collect();
        bench.0.restart();
        for member in bench.describe().members {
            let member_id = member.member_id;
            let member_epoch = member.member_epoch;
            let known = Thread { epoch: 1, ..Thread::new("x") }.request();
            bench.send(Request { member_id, member_epoch, ..known });
        }
        for id in ["x", "y", "z"] {
            bench.send(Thread::new(id).request());
            bench.pass(1_000);
        }
        bench.0.pass(i64::from(bench.topics.streams.session_timeout_ms));
        assert!(bench.describe().members.is_empty(), "seed {seed}");
    }
}
