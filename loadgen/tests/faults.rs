//! Brokers that fail or refuse, and runs that would do harm.

use ringlog_wire::ErrorCode;

use crate::broker::Failure;
use crate::{Broker, CONSUME, assert_has, failure, run, try_run, words};

#[test]
fn the_load_is_even_and_follows_the_leaders_when_a_node_dies_or_hangs() {
    let line = "--topic t --messages 4800 --batch-messages 5 --partitions-per-request 4 --groups 2 \
                --verify --drain 600";
    for fault in [None, Some(Failure::Dies), Some(Failure::Hangs)] {
        let broker = Broker::start(3);
        broker.state().failure = fault.map(|fault| (300, fault));
        let report = run(&broker, line);
        assert_eq!(report.counts.verification.unwrap().verified, 9600);
        assert_eq!(report.end_to_end_latency.unwrap().count, 9600);
        assert_eq!(report.counts.retries > 0, fault.is_some());
        let state = broker.state();
        assert_eq!(state.topic.as_ref().unwrap().replication_factor, 3);
        assert_eq!(state.accepted.values().all(|batches| *batches == 320), fault.is_none());
    }
}

#[test]
fn what_was_refused_is_sent_again_in_order() {
    for more in ["", "--transactional 3"] {
        let broker = Broker::start(1);
        let error =
            |number| if number % 7 == 3 { ErrorCode::NotEnoughReplicas } else { ErrorCode::None };
        broker.state().batch_errors = (0..70).map(error).collect();
        broker.state().commit_errors =
            [ErrorCode::ConcurrentTransactions, ErrorCode::NotCoordinator].into();
        let line = "--partitions 2 --messages 400 --batch-messages 2 --partitions-per-request 2";
        let counts = run(&broker, &format!("{line} --groups 1 --verify {more}")).counts;
        assert_eq!(
            (counts.verification.unwrap().verified, counts.errors["NOT_ENOUGH_REPLICAS"]),
            (400, 10)
        );
        assert_eq!(counts.reconnections, u64::from(!more.is_empty()));
    }
}

#[test]
fn a_batch_that_is_acknowledged_without_an_offset_has_a_latency_for_each_group() {
    let broker = Broker::start(1);
    broker.state().batch_errors = [ErrorCode::DuplicateSequenceNumber].into();
    let report =
        run(&broker, "--partitions 1 --messages 50 --batch-messages 5 --groups 2 --verify");
    assert_eq!(report.counts.verification.unwrap().verified, 100);
    assert_eq!(report.end_to_end_latency.unwrap().count, 100);
}

#[test]
fn errors_that_no_retry_can_mend_end_the_run() {
    let broker = Broker::start(1);
    broker.state().batch_errors = [ErrorCode::OutOfOrderSequenceNumber].into();
    assert_has(&failure(&broker, "--messages 1"), "OUT_OF_ORDER_SEQUENCE_NUMBER");
    broker.state().commit_errors = [ErrorCode::ProducerFenced].into();
    assert_has(&failure(&broker, "--messages 1 --transactional 1"), "PRODUCER_FENCED");
}

#[test]
fn a_broker_that_goes_away_for_good_leaves_what_was_measured() {
    let broker = Broker::start(1);
    broker.state().failure = Some((50, Failure::Dies));
    let report = try_run(&broker, "--batch-messages 1 --inflight 1 --timeout 3").unwrap();
    assert_has(&report.counts.failure.unwrap(), "was not acknowledged within 3 s. The last error");
    assert_eq!((report.work.messages, report.counts.unanswered), (50, 4));
}

#[test]
fn only_what_the_run_has_made_is_written_to_or_deleted() {
    let broker = Broker::start(1);
    assert_has(&failure(&broker, CONSUME), "does not exist");
    run(&broker, "--messages 10");
    assert!(broker.state().topic.is_none());
    run(&broker, "--messages 10 --topic t");
    assert_has(&failure(&broker, "--messages 10 --topic t"), "exists already. Add --append");
    run(&broker, "--messages 10 --topic t --append");
    assert_eq!(run(&broker, &format!("{CONSUME} --consumers 20")).work.messages, 20);
    let line = format!("{CONSUME} --messages 21 --timeout 3 --max-wait-ms 50 --commit-ms 100");
    let counts = try_run(&broker, &line).unwrap().counts;
    assert_has(&counts.failure.unwrap(), "no message followed the first 20");
    assert!(counts.offset_commits > 0 && broker.state().groups.is_empty());
}

#[test]
fn a_disk_is_not_filled() {
    let broker = Broker::start(1);
    broker.state().free_bytes = 2_000_100_000;
    assert_has(&failure(&broker, "--rate 1k --duration 1"), "the disk would fill");
    assert!(broker.state().batches.is_empty());
    let report = try_run(&broker, "--batch-messages 1 --duration 600").unwrap();
    assert_has(&report.counts.failure.unwrap(), "stopped before the disk fills");
    assert!(report.work.messages > 0 && broker.state().topic.is_none());
}

#[test]
fn a_run_of_a_search_begins_although_only_its_first_part_fits_the_disk() {
    let broker = Broker::start(1);
    broker.state().free_bytes = 2_000_100_000;
    let line = format!("--bootstrap-server={} --duration 600 --p99-goal 1m", broker.addresses[0]);
    let mut options = ringlog_loadgen::workload::resolve(&["--json"], &words(&line)).unwrap();
    options.producing.rate = 1000;
    let report = ringlog_loadgen::run::run(&options).unwrap();
    assert_has(&report.counts.failure.unwrap(), "stopped before the disk fills");
}

#[test]
fn a_bootstrap_address_that_hangs_is_tried_only_once() {
    let broker = Broker::start(1);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = format!("{},{}", silent.local_addr().unwrap(), broker.addresses[0]);
    run(&broker, &format!("--messages 9 --bootstrap-server {addresses}"));
    silent.set_nonblocking(true).unwrap();
    assert_eq!(silent.incoming().map_while(Result::ok).count(), 1);
}
