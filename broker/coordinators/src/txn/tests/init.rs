//! InitProducerId.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;

#[test]
fn rule_30_a_producer_without_transactional_id_gets_a_new_id_always() {
    let mut fixture = Fixture::new();
    let request = |producer_id, producer_epoch| {
        TxnEvent::InitProducerId(
            TICKET,
            InitProducerId {
                version: 5,
                request: InitProducerIdRequest {
                    transactional_id: None,
                    transaction_timeout_ms: 0,
                    producer_id,
                    producer_epoch,
                },
            },
        )
    };
    assert_eq!(fixture.step(request(-1, -1)), "InitProducerId NONE 200/0");
    assert_eq!(fixture.step(request(-1, -1)), "InitProducerId NONE 201/0");
    assert_eq!(fixture.step(request(200, 4)), "InitProducerId NONE 202/0");
    assert_eq!(fixture.step(request(200, -1)), "InitProducerId INVALID_REQUEST -1/-1");
    assert_eq!(fixture.step(request(-1, 0)), "InitProducerId INVALID_REQUEST -1/-1");
    fixture.ids.clear();
    let none = "InitProducerId COORDINATOR_LOAD_IN_PROGRESS -1/-1";
    assert_eq!(fixture.step(request(-1, -1)), none);
}

#[test]
fn rule_30_the_first_and_the_next_epoch() {
    let mut fixture = Fixture::new();
    let first = "t: Empty 200/0 [] v0; InitProducerId NONE 200/0";
    assert_eq!(fixture.init(0, None), first);
    assert_eq!(fixture.init(0, None), "t: Empty 200/1 [] v0; InitProducerId NONE 200/1");
    fixture.ids.clear();
    assert_eq!(fixture.init(0, None), "t: Empty 200/2 [] v0; InitProducerId NONE 200/2");
    let mut fixture = Fixture::new();
    fixture.ids.clear();
    assert_eq!(fixture.init(0, None), "InitProducerId COORDINATOR_LOAD_IN_PROGRESS -1/-1");
    assert!(fixture.machine.is_empty(), "nothing was begun");
}

#[test]
fn rule_32_what_is_asked_for_wrongly() {
    let cases = [
        ("", 60_000, "INVALID_REQUEST"),
        ("t", 0, "INVALID_TRANSACTION_TIMEOUT"),
        ("t", -1, "INVALID_TRANSACTION_TIMEOUT"),
        ("t", 15 * 60_000 + 1, "INVALID_TRANSACTION_TIMEOUT"),
        ("t", i32::MAX, "INVALID_TRANSACTION_TIMEOUT"),
        ("", 0, "INVALID_REQUEST"),
    ];
    for (id, transaction_timeout_ms, code) in cases {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let told = Fixture::new()
            .step(TxnEvent::InitProducerId(TICKET, InitProducerId { version: 5, request }));
        assert_eq!(told, format!("InitProducerId {code} -1/-1"), "{id:?} {transaction_timeout_ms}");
    }
}

#[test]
fn rule_32_a_new_instance_fences_aborts_and_waits() {
    let given = "t: Empty 100/6 [] v0; InitProducerId NONE 100/6";
    let waits = "InitProducerId CONCURRENT_TRANSACTIONS -1/-1";
    let aborts = "t: PrepareAbort 100/6 [a-0] v2; markers abort t 100/6 v2 [a-0]; \
                  InitProducerId CONCURRENT_TRANSACTIONS -1/-1";
    let table = [
        (TxnState::Empty, given),
        (TxnState::Ongoing, aborts),
        (TxnState::PrepareCommit, waits),
        (TxnState::PrepareAbort, waits),
        (TxnState::CompleteCommit, given),
        (TxnState::CompleteAbort, given),
    ];
    check(&table, at, |fixture| fixture.init(5, None));
    // Repeat with the producer's current id and epoch in the request.
    check(&table, at, |fixture| fixture.init(5, Some((PID, 5))));
}

#[test]
fn rule_32_the_client_that_waited_gets_the_epoch_after_the_abort() {
    let mut fixture = Fixture::of(at(TxnState::Ongoing));
    fixture.init(5, None);
    assert_eq!(fixture.init(5, None), "InitProducerId CONCURRENT_TRANSACTIONS -1/-1");
    let done = fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    assert_eq!(done, "t: CompleteAbort 100/6 [] v2");
    assert_eq!(fixture.init(5, None), "t: Empty 100/7 [] v2; InitProducerId NONE 100/7");
    // Every request of the previous instance is fenced.
    assert_eq!(fixture.init(5, Some((PID, 5))), "InitProducerId PRODUCER_FENCED -1/-1");
    assert_eq!(fixture.end(5, producer(PID, 5), true), "EndTxn PRODUCER_FENCED -1/-1");
    assert_eq!(fixture.end(4, producer(PID, 5), true), "EndTxn PRODUCER_FENCED -1/-1");
    assert_eq!(fixture.add(3, producer(PID, 5), &[("a", 0)]), "AddPartitions a-0:PRODUCER_FENCED");
    assert_eq!(fixture.verify(producer(PID, 5), &[("a", 0)], true), "Verify a-0:PRODUCER_FENCED");
}

#[test]
fn rule_32_under_the_first_transaction_version_the_fence_is_the_bump() {
    let mut fixture = Fixture::with(TxnConfig { transaction_version: 1, ..TxnConfig::default() });
    fixture.know("t", at(TxnState::Ongoing));
    let aborts = "t: PrepareAbort 100/6 [a-0] v0; markers abort t 100/6 v0 [a-0]; \
                  InitProducerId CONCURRENT_TRANSACTIONS -1/-1";
    assert_eq!(fixture.init(5, None), aborts);
}

#[test]
fn rule_30_kip_360_a_producer_goes_on_after_an_error() {
    let bumped = "t: Empty 100/6 [] v0; InitProducerId NONE 100/6";
    let fenced = "InitProducerId PRODUCER_FENCED -1/-1";
    let mut fixture = Fixture::of(at(TxnState::CompleteAbort));
    assert_eq!(fixture.init(5, Some((PID, 4))), fenced, "an epoch of before");
    assert_eq!(fixture.init(5, Some((PID, 6))), fenced, "an epoch that nobody was given");
    assert_eq!(fixture.init(5, Some((PID + 1, 5))), fenced, "somebody else's id");
    assert_eq!(fixture.init(5, Some((PID, 5))), bumped);
    assert_eq!(fixture.init(5, Some((PID, 5))), bumped, "the answer was lost");
    assert_eq!(fixture.init(5, Some((PID, 4))), fenced);
    // Once another instance has initialized, the previous epoch is fenced.
    assert_eq!(fixture.init(5, None), "t: Empty 100/7 [] v0; InitProducerId NONE 100/7");
    assert_eq!(fixture.init(5, Some((PID, 6))), fenced);
    // If the transactional id is unknown, the producer gets a new producer id.
    let fresh = "t: Empty 200/0 [] v0; InitProducerId NONE 200/0";
    assert_eq!(Fixture::new().init(5, Some((PID, 5))), fresh);
}

/// kafka-python asks for the next epoch when it learns that it is fenced.
#[test]
fn rule_32_a_fenced_instance_leaves_the_transaction_of_the_next_alone() {
    let fenced = "InitProducerId PRODUCER_FENCED -1/-1";
    let ongoing = Transaction { last_producer_epoch: 4, ..at(TxnState::Ongoing) };
    let mut fixture = Fixture::of(Transaction { previous_producer_id: 99, ..ongoing });
    for stale in [(PID, 3), (PID, 4), (PID, 6), (99, i16::MAX - 1), (99, i16::MAX)] {
        assert_eq!(fixture.init(5, Some(stale)), fenced, "{stale:?}");
    }
    let ends = "t: PrepareCommit 100/6 [a-0] v2; markers commit t 100/6 v2 [a-0]";
    assert!(fixture.end(5, producer(PID, 5), true).starts_with(ends));
}

#[test]
fn rule_30_used_up_epochs_give_a_new_id() {
    let exhausted = |state| Transaction { producer_epoch: i16::MAX - 1, ..at(state) };
    let rotated = "t: Empty 200/0 [] v0 before 100; InitProducerId NONE 200/0";
    let last = i16::MAX - 1;
    for expected in [None, Some((PID, last))] {
        let mut fixture = Fixture::of(exhausted(TxnState::CompleteCommit));
        assert_eq!(fixture.init(5, expected), rotated);
    }
    // The response with the new id was lost. A retry gets that id unless another instance started.
    let mut fixture = Fixture::of(exhausted(TxnState::Empty));
    assert_eq!(fixture.init(5, Some((PID, last))), rotated);
    let again = "t: Empty 200/0 [] v0; InitProducerId NONE 200/0";
    assert_eq!(fixture.init(5, Some((PID, last))), again);
    assert_eq!(fixture.init(5, Some((PID, 3))), "InitProducerId PRODUCER_FENCED -1/-1");
    let mut fixture = Fixture::of(exhausted(TxnState::Empty));
    assert_eq!(fixture.init(5, None), rotated);
    assert_eq!(fixture.init(5, Some((PID, last))), "InitProducerId PRODUCER_FENCED -1/-1");
    // If no producer id is available, the request fails and changes nothing.
    let mut fixture = Fixture::of(exhausted(TxnState::Empty));
    fixture.ids.clear();
    assert_eq!(fixture.init(5, None), "InitProducerId COORDINATOR_LOAD_IN_PROGRESS -1/-1");
    // 32766 is the last epoch that a producer gets. 32767 is reserved for fencing that producer.
    let mut fixture =
        Fixture::of(Transaction { producer_epoch: i16::MAX - 2, ..at(TxnState::Empty) });
    let max = "t: Empty 100/32766 [] v0; InitProducerId NONE 100/32766";
    assert_eq!(fixture.init(5, None), max);
}

#[test]
fn rule_32_a_fence_at_the_last_epoch_rotates_the_id() {
    let ongoing = Transaction { producer_epoch: i16::MAX - 1, ..second(TxnState::Ongoing) };
    let mut fixture = Fixture::of(ongoing);
    let aborts = "t: PrepareAbort 100/32767 [a-0] v2 next 200; \
                  markers abort t 100/32767 v2 [a-0]; \
                  InitProducerId CONCURRENT_TRANSACTIONS -1/-1";
    assert_eq!(fixture.init(5, None), aborts);
    let done = fixture.written(producer(PID, i16::MAX), "a", 0, ErrorCode::None);
    assert_eq!(done, "t: CompleteAbort 200/0 [] v2 before 100");
    // The aborted producer sends a late request, and receives the new id and epoch.
    assert_eq!(fixture.end(5, producer(PID, i16::MAX - 1), false), "EndTxn NONE 200/0");
    let goes_on = "t: Empty 200/0 [] v2; InitProducerId NONE 200/0";
    assert_eq!(fixture.init(5, Some((PID, i16::MAX - 1))), goes_on);
}

#[test]
fn rule_42_old_clients_know_no_producer_fenced() {
    for (version, code) in [(3, "INVALID_PRODUCER_EPOCH"), (4, "PRODUCER_FENCED")] {
        let told = Fixture::of(at(TxnState::Empty)).init(version, Some((PID, 1)));
        assert_eq!(told, format!("InitProducerId {code} -1/-1"));
    }
}
