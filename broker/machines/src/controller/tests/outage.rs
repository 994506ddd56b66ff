//! Elections after all in-sync replicas have crashed.

use ringlog_wire::api::broker_heartbeat::LogEnd;
use ringlog_wire::records::PartitionChangeRecord;

use super::*;

/// The last epoch, the end offset, and whether the log is damaged.
type End = (i32, i64, bool);

/// A cluster whose three replicas have crashed. Broker 1 was the last leader, in epoch 3.
fn crashed() -> Cluster {
    let mut cluster = Cluster::new(30);
    for leader_epoch in 0..3 {
        let (topic_id, leader) = (id(900), 1);
        let change =
            PartitionChangeRecord { topic_id, partition_id: 0, leader, ..Default::default() };
        assert_eq!(cluster.latest().leader_epoch, leader_epoch);
        cluster.controller.change_partition(0, change, &mut cluster.out);
    }
    [3, 2, 1].into_iter().for_each(|id| cluster.kill(id));
    for id in 1..=3 {
        let name = features::log_ends().name;
        let feature = Feature { name, min_supported_version: 0, max_supported_version: 1 };
        cluster.register(id, |it| it.features.push(feature)).unwrap();
    }
    cluster
}

/// Sends a heartbeat with the end of a broker's log, and returns the partition's leader.
fn report(cluster: &mut Cluster, broker_id: i32, (last_epoch, end_offset, is_damaged): End) -> i32 {
    let leader_epoch = cluster.latest().leader_epoch;
    let end = LogEnd {
        topic_id: id(900),
        partition_index: 0,
        leader_epoch,
        last_epoch,
        end_offset,
        is_damaged,
    };
    let request = BrokerHeartbeatRequest {
        broker_id,
        broker_epoch: cluster.epoch(broker_id),
        current_metadata_offset: cluster.controller.next_offset() - 1,
        log_ends: vec![end],
        ..Default::default()
    };
    cluster.controller.heartbeat(cluster.now_ms, &request, &mut cluster.out).unwrap();
    cluster.state().0
}

#[test]
fn a_log_that_continues_the_last_leaders_log_is_elected() {
    let cases: [([End; 3], i32); 8] = [
        ([(2, 50, false), (2, 50, false), (2, 40, false)], 1),
        ([(2, 50, false), (2, 60, false), (2, 70, false)], 3),
        ([(2, 10, true), (2, 50, false), (2, 40, false)], 2),
        ([(1, 10, true), (1, 90, false), (2, 50, false)], 3),
        // The last leader's files were deleted, which leaves no sign of damage.
        ([(-1, 0, false), (0, 12, false), (0, 8, false)], 2),
        // A flipped bit has raised the epoch of the last leader's last batch.
        ([(64, 50, false), (2, 50, false), (2, 40, false)], 2),
        // These longer logs end with records that were never committed.
        ([(2, 50, true), (1, 90, false), (2, 50, false)], 1),
        ([(1, 50, false), (2, 90, false), (1, 50, false)], 1),
    ];
    for (ends, expected) in cases {
        let mut cluster = crashed();
        let leaders = [1, 2, 3].map(|id| report(&mut cluster, id, ends[id as usize - 1]));
        assert_eq!(leaders, [-1, -1, expected], "{ends:?}");
    }
}

#[test]
fn only_an_undamaged_last_leader_stops_waiting_for_an_absent_replica() {
    for (is_damaged, expected) in [(false, 2), (true, -1)] {
        let mut cluster = crashed();
        report(&mut cluster, 1, (2, 10, is_damaged));
        cluster.now_ms += 9000;
        assert_eq!(report(&mut cluster, 2, (2, 50, false)), -1);
        cluster.now_ms += 1000;
        assert_eq!(report(&mut cluster, 1, (2, 10, is_damaged)), expected);
    }
}

#[test]
fn a_report_of_an_earlier_process_does_not_count() {
    let mut cluster = crashed();
    report(&mut cluster, 2, (2, 50, false));
    cluster.kill(2);
    cluster.restart(2, false);
    report(&mut cluster, 3, (2, 40, false));
    assert_eq!(report(&mut cluster, 1, (2, 10, true)), -1);
}
