//! AddPartitionsToTxn, AddOffsetsToTxn, Verify.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use std::time::{Duration, Instant};

use super::super::Refused;
use super::*;

#[test]
fn rule_33_partitions_are_added_by_request() {
    let begins = "t: Ongoing 100/5 [a-0] v0; AddPartitions a-0:NONE";
    let there = "AddPartitions a-0:NONE";
    let waits = "AddPartitions a-0:CONCURRENT_TRANSACTIONS";
    let table = [
        (TxnState::Empty, begins),
        (TxnState::Ongoing, there),
        (TxnState::PrepareCommit, waits),
        (TxnState::PrepareAbort, waits),
        (TxnState::CompleteCommit, begins),
        (TxnState::CompleteAbort, begins),
    ];
    check(&table, at, |fixture| fixture.add(3, producer(PID, 5), &[("a", 0)]));
    let more = "t: Ongoing 100/5 [a-0 a-1 b-7] v0; AddPartitions a-0:NONE a-1:NONE b-7:NONE";
    let wanted = [("b", 7), ("a", 1), ("a", 0), ("a", 1)];
    assert_eq!(Fixture::of(at(TxnState::Ongoing)).add(3, producer(PID, 5), &wanted), more);
}

#[test]
fn rule_33_who_is_not_the_producer_adds_nothing() {
    for state in ALL {
        for (claim, code) in [
            (producer(PID + 1, 5), "INVALID_PRODUCER_ID_MAPPING"),
            (producer(PID, 4), "PRODUCER_FENCED"),
            (producer(PID, 6), "PRODUCER_FENCED"),
        ] {
            let mut fixture = Fixture::of(at(state));
            let told = fixture.add(3, claim, &[("a", 0)]);
            assert_eq!(told, format!("AddPartitions a-0:{code}"), "{state:?}");
            assert_eq!(fixture.add_offsets(3, claim), format!("AddOffsets {code}"), "{state:?}");
            let told = fixture.verify(claim, &[("a", 0)], true);
            assert_eq!(told, format!("Verify a-0:{code}"), "{state:?}");
            let told = fixture.verify(claim, &[("a", 0)], false);
            assert_eq!(told, format!("Verify a-0:{code}"), "{state:?}");
        }
    }
    let told = Fixture::new().add(3, producer(PID, 5), &[("a", 0)]);
    assert_eq!(told, "AddPartitions a-0:INVALID_PRODUCER_ID_MAPPING");
    let mut request = adding(3, producer(PID, 5), &[("a", 0)], false);
    request.transaction.transactional_id.clear();
    let told = Fixture::new().step(TxnEvent::AddPartitions(TICKET, request));
    assert_eq!(told, "AddPartitions a-0:INVALID_REQUEST");
}

#[test]
fn rule_33_a_leader_looks_whether_its_partition_was_added() {
    let absent = "Verify a-0:TRANSACTION_ABORTABLE a-1:TRANSACTION_ABORTABLE";
    let waits = "Verify a-0:CONCURRENT_TRANSACTIONS a-1:CONCURRENT_TRANSACTIONS";
    let table = [
        (TxnState::Empty, absent),
        (TxnState::Ongoing, "Verify a-0:NONE a-1:TRANSACTION_ABORTABLE"),
        (TxnState::PrepareCommit, waits),
        (TxnState::PrepareAbort, waits),
        (TxnState::CompleteCommit, absent),
        (TxnState::CompleteAbort, absent),
    ];
    check(&table, at, |fixture| fixture.verify(producer(PID, 5), &[("a", 0), ("a", 1)], false));
    let by_request = |fixture: &mut Fixture| {
        let request = adding(4, producer(PID, 5), &[("a", 0), ("a", 1)], true);
        let told = fixture.step(TxnEvent::AddPartitions(TICKET, request));
        told.replace("AddPartitions", "Verify")
    };
    check(&table, at, by_request);
}

#[test]
fn rule_34_a_leader_adds_its_partition() {
    let begins = "t: Ongoing 100/5 [a-0] v2; Verify a-0:NONE";
    let waits = "";
    let table = [
        (TxnState::Empty, begins),
        (TxnState::Ongoing, "Verify a-0:NONE"),
        (TxnState::PrepareCommit, waits),
        (TxnState::PrepareAbort, waits),
        (TxnState::CompleteCommit, begins),
        (TxnState::CompleteAbort, begins),
    ];
    check(&table, second, |fixture| fixture.verify(producer(PID, 5), &[("a", 0)], true));
    let told = Fixture::of(at(TxnState::Empty)).add(4, producer(PID, 5), &[("a", 0)]);
    assert_eq!(told, "t: Ongoing 100/5 [a-0] v2; AddPartitions a-0:NONE");
}

#[test]
fn rule_34_a_leader_that_came_early_waits_for_the_markers() {
    let mut fixture = Fixture::of(second(TxnState::Ongoing));
    fixture.end(5, producer(PID, 5), true);
    assert_eq!(fixture.verify(producer(PID, 6), &[("b", 0), ("b", 1)], true), "");
    let told = fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    let goes_on = "t: CompleteCommit 100/6 [] v2; t: Ongoing 100/6 [b-0 b-1] v2; \
                   Verify b-0:NONE b-1:NONE";
    assert_eq!(told, goes_on);
    // A waiting request times out.
    fixture.end(5, producer(PID, 6), true);
    assert_eq!(fixture.verify(producer(PID, 7), &[("b", 0)], true), "");
    let before_ms = fixture.now_ms;
    assert_eq!(fixture.ring(), "Verify b-0:CONCURRENT_TRANSACTIONS");
    assert_eq!(fixture.now_ms, before_ms + 100, "add.partitions.to.txn.retry.backoff.max.ms");
    // Unloading the partition returns the waiting requests.
    fixture.verify(producer(PID, 7), &[("b", 0)], true);
    assert_eq!(fixture.machine.unload(), [TICKET]);
    assert!(fixture.machine.is_empty());
    assert_eq!(fixture.machine.next_deadline_ms(), None);
}

#[test]
fn rule_34_the_new_id_waits_too() {
    let ongoing = Transaction { producer_epoch: i16::MAX - 1, ..second(TxnState::Ongoing) };
    let mut fixture = Fixture::of(ongoing);
    let ends = fixture.end(5, producer(PID, i16::MAX - 1), true);
    assert!(ends.ends_with("EndTxn NONE 200/0"), "{ends}");
    assert_eq!(fixture.verify(producer(200, 0), &[("b", 0)], true), "");
    let told = fixture.written(producer(PID, i16::MAX), "a", 0, ErrorCode::None);
    let goes_on = "t: CompleteCommit 200/0 [] v2 before 100; t: Ongoing 200/0 [b-0] v2; \
                   Verify b-0:NONE";
    assert_eq!(told, goes_on);
}

#[test]
fn rule_37_one_bad_partition_and_none_is_added() {
    let mut fixture = Fixture::of(at(TxnState::Empty));
    let request = adding(3, producer(PID, 5), &[("a", 0), ("a", 1), ("b", 0)], false);
    let refused = Refused::from([
        ("a".to_owned(), [(1, ErrorCode::UnknownTopicOrPartition)].into()),
        ("b".to_owned(), [(0, ErrorCode::TopicAuthorizationFailed)].into()),
    ]);
    let told = fixture.step(TxnEvent::AddPartitions(TICKET, AddPartitions { refused, ..request }));
    let expected = "AddPartitions a-0:OPERATION_NOT_ATTEMPTED a-1:UNKNOWN_TOPIC_OR_PARTITION \
                    b-0:TOPIC_AUTHORIZATION_FAILED";
    assert_eq!(told, expected);
}

/// The request has the maximum number of unknown partitions and the longest topic name. Each lookup
/// must be fast, and the name must not be copied for each partition.
#[test]
#[allow(clippy::disallowed_methods, reason = "what takes minutes is told from what takes none")]
fn rule_37_many_bad_partitions_take_no_time() {
    let name = "a".repeat(i16::MAX as usize);
    let indexes = 0..100_000;
    let mut fixture = Fixture::of(at(TxnState::Empty));
    let mut request = adding(3, producer(PID, 5), &[], false);
    let AddPartitions { transaction, refused, .. } = &mut request;
    let partitions = indexes.clone().collect();
    transaction.topics = vec![AddPartitionsToTxnTopic { name: name.clone(), partitions }];
    let code = ErrorCode::UnknownTopicOrPartition;
    refused.insert(name, indexes.clone().map(|index| (index, code)).collect());
    let began = Instant::now();
    let output =
        fixture
            .machine
            .step(fixture.now_ms, TxnEvent::AddPartitions(TICKET, request), &mut || None);
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    let [TxnCommand::Respond { response: TxnResponse::AddPartitions(told), .. }] =
        &output.commands[..]
    else {
        panic!("{output:?}")
    };
    let [topic] = &told.topic_results[..] else { panic!("one topic") };
    let told = topic
        .results_by_partition
        .iter()
        .map(|told| (told.partition_index, told.partition_error_code));
    assert!(told.eq(indexes.map(|index| (index, code))));
}

#[test]
fn rule_40_a_groups_offsets_are_a_partition_of_the_transaction() {
    let begins = "t: Ongoing 100/5 [__consumer_offsets-12] v0; AddOffsets NONE";
    let more = "t: Ongoing 100/5 [__consumer_offsets-12 a-0] v0; AddOffsets NONE";
    let waits = "AddOffsets CONCURRENT_TRANSACTIONS";
    let table = [
        (TxnState::Empty, begins),
        (TxnState::Ongoing, more),
        (TxnState::PrepareCommit, waits),
        (TxnState::PrepareAbort, waits),
        (TxnState::CompleteCommit, begins),
        (TxnState::CompleteAbort, begins),
    ];
    check(&table, at, |fixture| fixture.add_offsets(3, producer(PID, 5)));
    // The offsets partition gets a marker like any other, after a commit, an abort or a timeout.
    let all = "[__consumer_offsets-12 a-0]";
    let mut fixture = Fixture::of(at(TxnState::Ongoing));
    fixture.add_offsets(3, producer(PID, 5));
    let told = fixture.end(4, producer(PID, 5), true);
    assert!(told.contains(&format!("markers commit t 100/5 v0 {all}")));
    let mut fixture = Fixture::of(at(TxnState::Ongoing));
    fixture.add_offsets(3, producer(PID, 5));
    let told = fixture.end(4, producer(PID, 5), false);
    assert!(told.contains(&format!("markers abort t 100/5 v0 {all}")));
    let mut fixture = Fixture::of(at(TxnState::Ongoing));
    fixture.add_offsets(3, producer(PID, 5));
    assert!(fixture.ring().contains(&format!("markers abort t 100/6 v2 {all}")));
}

#[test]
fn rule_42_old_clients_know_no_producer_fenced() {
    for (version, code) in [(1, "INVALID_PRODUCER_EPOCH"), (2, "PRODUCER_FENCED")] {
        let mut fixture = Fixture::of(at(TxnState::Empty));
        let told = fixture.add(version, producer(PID, 4), &[("a", 0)]);
        assert_eq!(told, format!("AddPartitions a-0:{code}"));
        assert_eq!(fixture.add_offsets(version, producer(PID, 4)), format!("AddOffsets {code}"));
    }
}
