//! Writing transaction markers, and handling the results.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;

/// A committed transaction of three partitions whose markers are in flight.
fn committed() -> Fixture {
    let mut fixture = Fixture::of(second(TxnState::Ongoing));
    fixture.verify(producer(PID, 5), &[("a", 1), ("b", 0)], true);
    let told = fixture.end(5, producer(PID, 5), true);
    assert!(told.contains("markers commit t 100/6 v2 [a-0 a-1 b-0]"), "{told}");
    fixture
}

#[test]
fn rule_35_every_partition_answers_before_it_is_complete() {
    let mut fixture = committed();
    assert_eq!(fixture.machine.next_deadline_ms(), None, "there is nothing to do but wait");
    assert_eq!(fixture.written(producer(PID, 6), "a", 1, ErrorCode::None), "");
    assert_eq!(fixture.written(producer(PID, 6), "a", 1, ErrorCode::None), "", "told twice");
    assert_eq!(fixture.written(producer(PID, 6), "a", 0, ErrorCode::None), "");
    let done = fixture.written(producer(PID, 6), "b", 0, ErrorCode::None);
    assert_eq!(done, "t: CompleteCommit 100/6 [] v2");
    assert_eq!(fixture.written(producer(PID, 6), "b", 0, ErrorCode::None), "", "it is over");
}

#[test]
fn rule_35_what_failed_is_tried_again_until_it_is_written() {
    let mut fixture = committed();
    for code in [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::NotEnoughReplicasAfterAppend,
        ErrorCode::RequestTimedOut,
        ErrorCode::KafkaStorageError,
        ErrorCode::UnknownServerError,
    ] {
        assert_eq!(fixture.written(producer(PID, 6), "a", 0, code), "");
        assert_eq!(fixture.written(producer(PID, 6), "b", 0, code), "");
        let before_ms = fixture.now_ms;
        assert_eq!(fixture.ring(), "markers commit t 100/6 v2 [a-0 b-0]", "{code}");
        assert_eq!(fixture.now_ms, before_ms + 50);
        assert_eq!(fixture.machine.next_deadline_ms(), None);
    }
    fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    fixture.written(producer(PID, 6), "b", 0, ErrorCode::RequestTimedOut);
    fixture.written(producer(PID, 6), "a", 1, ErrorCode::None);
    assert_eq!(fixture.ring(), "markers commit t 100/6 v2 [b-0]");
    let done = fixture.written(producer(PID, 6), "b", 0, ErrorCode::None);
    assert_eq!(done, "t: CompleteCommit 100/6 [] v2");
}

#[test]
fn rule_35_what_can_never_be_written_counts_as_done() {
    for code in [
        ErrorCode::InvalidProducerEpoch,
        ErrorCode::UnsupportedForMessageFormat,
        ErrorCode::UnsupportedVersion,
    ] {
        let mut fixture = committed();
        fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
        fixture.written(producer(PID, 6), "a", 1, ErrorCode::None);
        let done = fixture.written(producer(PID, 6), "b", 0, code);
        assert_eq!(done, "t: CompleteCommit 100/6 [] v2", "{code}");
    }
}

#[test]
fn rule_35_a_marker_that_is_fenced_is_tried_again() {
    let mut fixture = committed();
    fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    fixture.written(producer(PID, 6), "a", 1, ErrorCode::None);
    let fenced = ErrorCode::TransactionCoordinatorFenced;
    assert_eq!(fixture.written(producer(PID, 6), "b", 0, fenced), "");
    assert!(fixture.machine.next_deadline_ms().is_some());
    assert_eq!(fixture.init(5, None), "InitProducerId CONCURRENT_TRANSACTIONS -1/-1");
}

#[test]
fn a_partition_whose_topic_is_gone_needs_no_marker() {
    let mut fixture = committed();
    fixture.written(producer(PID, 6), "b", 0, ErrorCode::None);
    let topics = vec!["a".to_owned(), "c".to_owned()];
    let done = fixture.step(TxnEvent::TopicsDeleted { topics });
    assert_eq!(done, "t: CompleteCommit 100/6 [] v2");
    // No deletion was announced, so the first failure may come from a shard with stale metadata.
    let mut fixture = committed();
    fixture.written(producer(PID, 6), "b", 0, ErrorCode::None);
    fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(fixture.written(producer(PID, 6), "a", 1, unknown), "");
    assert_eq!(fixture.ring(), "markers commit t 100/6 v2 [a-1]");
    assert_eq!(fixture.written(producer(PID, 6), "a", 1, ErrorCode::RequestTimedOut), "");
    assert_eq!(fixture.ring(), "markers commit t 100/6 v2 [a-1]");
    assert_eq!(fixture.written(producer(PID, 6), "a", 1, unknown), "", "not twice in a row");
    assert_eq!(fixture.ring(), "markers commit t 100/6 v2 [a-1]");
    let done = fixture.written(producer(PID, 6), "a", 1, unknown);
    assert_eq!(done, "t: CompleteCommit 100/6 [] v2");
}

#[test]
fn markers_of_another_transaction_say_nothing() {
    let mut fixture = committed();
    for claim in [producer(PID, 5), producer(PID, 7), producer(PID + 1, 6)] {
        for (topic, index) in [("a", 0), ("a", 1), ("b", 0)] {
            assert_eq!(fixture.written(claim, topic, index, ErrorCode::None), "", "{claim:?}");
        }
    }
    // Results of the previous coordinator's markers do not count.
    for (topic, index) in [("a", 0), ("a", 1), ("b", 0)] {
        assert_eq!(fixture.written_by(6, producer(PID, 6), topic, index, ErrorCode::None), "");
    }
    assert_eq!(fixture.written(producer(PID, 6), "c", 0, ErrorCode::None), "");
    assert_eq!(Fixture::new().written(producer(PID, 6), "a", 0, ErrorCode::None), "");
    assert_eq!(fixture.init(5, None), "InitProducerId CONCURRENT_TRANSACTIONS -1/-1");
}

#[test]
fn rule_35_a_restart_sends_every_marker_again() {
    let first = Transaction { client_version: 0, ..at(TxnState::PrepareAbort) };
    let cases = [
        (second(TxnState::PrepareCommit), "markers commit t 100/5 v2 [a-0]"),
        (second(TxnState::PrepareAbort), "markers abort t 100/5 v2 [a-0]"),
        (first, "markers abort t 100/5 v0 [a-0]"),
        (second(TxnState::Ongoing), ""),
        (second(TxnState::CompleteCommit), ""),
    ];
    for (transaction, expected) in cases {
        let mut fixture = Fixture::new();
        let record = record_of("t", &transaction);
        fixture.log.push(record.clone());
        fixture.machine.replay(record).expect("a state");
        let output = fixture.machine.loaded(START_MS, 7);
        assert_eq!(fixture.tell(output), expected, "{transaction:?}");
    }
    // A prepared transaction without partitions completes at the next run of the timer.
    let nothing = Transaction { partitions: Default::default(), ..second(TxnState::PrepareAbort) };
    assert_eq!(Fixture::of(nothing).ring_now(), "t: CompleteAbort 100/5 [] v2");
}
