//! Elections after all in-sync replicas have crashed.

use ringlog_wire::api::broker_heartbeat::{EpochEnd, LogEnd};
use ringlog_wire::records::PartitionChangeRecord;

use super::*;

/// A cluster whose three replicas have crashed. Broker 1 was the last leader, in epoch 3, and
/// broker 3 was out of sync.
fn crashed() -> Cluster {
    let mut cluster = Cluster::new(30);
    for leader_epoch in 0..3 {
        let topic_id = id(900);
        let leader = 1;
        let change =
            PartitionChangeRecord { topic_id, partition_id: 0, leader, ..Default::default() };
        assert_eq!(cluster.latest().leader_epoch, leader_epoch);
        cluster.controller.change_partition(0, change, &mut cluster.out);
    }
    for id in [3, 2, 1] {
        cluster.kill(id);
    }
    for id in 1..=3 {
        let name = features::log_ends().name;
        let feature = Feature { name, min_supported_version: 0, max_supported_version: 1 };
        cluster.register(id, |it| it.features.push(feature)).unwrap();
    }
    cluster
}

fn log(last_epoch: i32, end_offset: i64, is_damaged: bool) -> LogEnd {
    LogEnd { topic_id: id(900), last_epoch, end_offset, is_damaged, ..LogEnd::default() }
}

/// Sends a heartbeat with the end of a broker's log, and returns the partition's leader.
fn report(cluster: &mut Cluster, broker_id: i32, log: LogEnd) -> i32 {
    let end = LogEnd { leader_epoch: cluster.latest().leader_epoch, ..log };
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
    let cases = [
        ([log(2, 50, false), log(2, 50, false), log(2, 40, false)], 1),
        ([log(2, 50, false), log(2, 60, false), log(2, 70, false)], 3),
        ([log(2, 10, true), log(2, 50, false), log(2, 40, false)], 2),
        ([log(1, 10, true), log(1, 90, false), log(2, 50, false)], 3),
        // The last leader's files were deleted, which leaves no sign of damage.
        ([log(-1, 0, false), log(0, 12, false), log(0, 8, false)], 2),
        // A flipped bit has raised the epoch of the last leader's last batch.
        ([log(64, 50, false), log(2, 50, false), log(2, 40, false)], 2),
        // These longer logs end with records that were never committed.
        ([log(2, 50, true), log(1, 90, false), log(2, 50, false)], 1),
        ([log(1, 50, false), log(1, 50, false), log(2, 90, false)], 1),
    ];
    for (ends, expected) in cases {
        let mut cluster = crashed();
        let leaders = [1, 2, 3].map(|id| report(&mut cluster, id, ends[id as usize - 1].clone()));
        assert_eq!(leaders, [-1, -1, expected], "{ends:?}");
    }
}

#[test]
fn only_an_undamaged_last_leader_stops_waiting_for_an_absent_replica() {
    for (is_damaged, expected) in [(false, 2), (true, -1)] {
        let mut cluster = crashed();
        report(&mut cluster, 1, log(2, 10, is_damaged));
        cluster.now_ms += 9000;
        assert_eq!(report(&mut cluster, 2, log(2, 50, false)), -1);
        cluster.now_ms += 1000;
        assert_eq!(report(&mut cluster, 1, log(2, 10, is_damaged)), expected);
    }
}

#[test]
fn a_report_of_an_earlier_process_does_not_count() {
    let mut cluster = crashed();
    report(&mut cluster, 2, log(2, 50, false));
    cluster.kill(2);
    cluster.restart(2, false);
    report(&mut cluster, 3, log(2, 40, false));
    assert_eq!(report(&mut cluster, 1, log(2, 10, true)), -1);
}

#[test]
fn a_last_leader_waits_for_the_replica_that_was_in_sync_with_it() {
    let mut cluster = crashed();
    report(&mut cluster, 1, log(2, 10, false));
    report(&mut cluster, 3, log(2, 10, false));
    cluster.now_ms += 3_600_000;
    assert_eq!(report(&mut cluster, 1, log(2, 10, false)), -1, "its files may be an old copy");
    assert_eq!(report(&mut cluster, 2, log(2, 50, false)), 2);
}

#[test]
fn a_restored_last_leader_loses_to_a_log_of_a_newer_epoch() {
    let old = log(1, 20, false);
    let new = log(2, 91, false);
    let after =
        |end_offset| LogEnd { epoch_ends: vec![EpochEnd { epoch: 1, end_offset }], ..new.clone() };
    let cases = [
        ("1", [old.clone(), after(20)], 3),
        // In the other cases, the old copy ends with records that the newer log does not have.
        ("1", [old.clone(), LogEnd { committed_epoch: 2, ..new.clone() }], 3),
        ("1", [old.clone(), log(3, 19, false)], 3),
        ("2", [after(15), after(15)], 3),
        ("2", [after(15), old.clone()], 2),
        // Here the last leader can have committed those records.
        ("2", [old.clone(), after(15)], 1),
        ("1", [after(15), after(15)], -1),
        ("1", [after(15), old.clone()], -1),
    ];
    for (case, (min_isr, [second, third], expected)) in cases.into_iter().enumerate() {
        let mut cluster = crashed();
        cluster.set_min_isr(min_isr);
        report(&mut cluster, 1, old.clone());
        report(&mut cluster, 2, second);
        assert_eq!(report(&mut cluster, 3, third), expected, "case {case}");
    }
}
