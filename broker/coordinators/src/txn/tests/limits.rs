//! The coordinator's limits, and the replay of records that Ringlog did not write.

use ringlog_wire::records::txn::TransactionLogKey;

use super::super::ReplayError;
use super::super::config::{PARKED_PER_TRANSACTION_MAX, PARTITIONS_PER_TRANSACTION_MAX};
use super::*;

#[test]
fn a_coordinator_that_is_full_takes_no_new_id() {
    let full = "InitProducerId COORDINATOR_NOT_AVAILABLE -1/-1";
    let mut fixture = Fixture::new();
    fixture.machine.meter.memory.set_limit(180);
    fixture.know("other", at(TxnState::Empty));
    assert_eq!(fixture.init(5, None), full);
    assert_eq!(fixture.ids.len(), 20, "no producer id was spent");
    let other = TxnEvent::InitProducerId(
        TICKET,
        InitProducerId {
            version: 5,
            request: InitProducerIdRequest {
                transactional_id: Some("other".to_owned()),
                transaction_timeout_ms: 1,
                ..InitProducerIdRequest::default()
            },
        },
    );
    assert_eq!(fixture.step(other), "other: Empty 100/6 [] v0; InitProducerId NONE 100/6");
    // Once an id has expired, there is room again.
    assert_eq!(fixture.ring(), "other: gone");
    assert_eq!(fixture.init(5, None), "t: Empty 200/0 [] v0; InitProducerId NONE 200/0");
}

#[test]
fn the_bytes_of_the_state_are_bounded() {
    let mut fixture = Fixture::of(at(TxnState::Empty));
    fixture.machine.meter.memory.set_limit(100_000);
    let told = fixture.add(3, producer(PID, 5), &[(&"x".repeat(140_000), 0)]);
    assert!(told.ends_with("-0:COORDINATOR_NOT_AVAILABLE"), "{told}");
    let mut is_served = |id: String| {
        let request = InitProducerIdRequest {
            transactional_id: Some(id),
            transaction_timeout_ms: 1,
            ..InitProducerIdRequest::default()
        };
        let event = TxnEvent::InitProducerId(TICKET, InitProducerId { version: 5, request });
        let records = fixture.machine.step(START_MS, event, &mut || Some(1)).records;
        fixture.log.extend(records.clone());
        !records.is_empty()
    };
    let served = (0..1000).filter(|id| is_served(format!("t{id:049}"))).count();
    assert!((670..690).contains(&served), "{served} ids of 50 bytes fill the limit");
    assert!(is_served(format!("t{:049}", 0)) && !is_served("other-1".into()));
    assert!(
        fixture.add(3, producer(PID, 5), &[("c", 0)]).ends_with("c-0:NONE"),
        "a known id goes on"
    );
}

#[test]
fn a_transaction_has_so_many_partitions_and_no_more() {
    let wanted: Vec<(&str, i32)> =
        (0..=PARTITIONS_PER_TRANSACTION_MAX as i32).map(|index| ("a", index)).collect();
    let mut fixture = Fixture::of(at(TxnState::Empty));
    let told = fixture.verify(producer(PID, 5), &wanted, true);
    assert!(told.starts_with("Verify a-0:TRANSACTION_ABORTABLE a-1:TRANSACTION_ABORTABLE"));
    let reported = fixture.machine.meter.memory.take_refusal().map(|it| it.reason);
    assert_eq!(reported, Some(crate::memory::RefusalReason::TooManyPartitions));
    let told = fixture.add(3, producer(PID, 5), &wanted);
    assert!(told.starts_with("AddPartitions a-0:UNKNOWN_SERVER_ERROR"));
    let told = fixture.add(3, producer(PID, 5), &wanted[1..]);
    assert!(told.ends_with("a-50000:NONE"));
    assert_eq!(fixture.add_offsets(3, producer(PID, 5)), "AddOffsets UNKNOWN_SERVER_ERROR");
}

#[test]
fn so_many_wait_for_the_markers_and_no_more() {
    let mut fixture = Fixture::of(second(TxnState::PrepareCommit));
    for _ in 0..PARKED_PER_TRANSACTION_MAX {
        assert_eq!(fixture.verify(producer(PID, 5), &[("a", 0)], true), "");
    }
    let told = fixture.verify(producer(PID, 5), &[("a", 0)], true);
    assert_eq!(told, "Verify a-0:CONCURRENT_TRANSACTIONS");
    assert_eq!(fixture.machine.unload().len(), PARKED_PER_TRANSACTION_MAX);
}

#[test]
fn records_that_cannot_be_are_refused_and_strange_ones_read_over() {
    let mut fixture = Fixture::of(at(TxnState::Ongoing));
    let TransactionRecord::TransactionLog { key, value: Some(mut value) } =
        record_of("t", &at(TxnState::Ongoing))
    else {
        unreachable!("it is one")
    };
    value.transaction_status = 8;
    let record = TransactionRecord::TransactionLog { key, value: Some(value) };
    let error = fixture.machine.replay(record).expect_err("there is no such state");
    let unknown = ReplayError::UnknownState { transactional_id: "t".to_owned(), id: 8 };
    assert_eq!(error, unknown);
    assert_eq!(error.to_string(), "transactional id \"t\" has the unknown state 8");
    fixture.check_replayed();
    let strange = TransactionRecord::Unknown { key: vec![0, 9, 9], value: None };
    assert_eq!(fixture.machine.replay(strange), Ok(()));
    let key = TransactionLogKey { transactional_id: "never seen".to_owned() };
    let gone = TransactionRecord::TransactionLog { key, value: None };
    assert_eq!(fixture.machine.replay(gone), Ok(()));
    fixture.check_replayed();
}

/// The expected bytes are those that Kafka 4.3 writes.
#[test]
fn records_are_kafkas_bytes() {
    let ongoing = Transaction { start_ms: 2, update_ms: 3, ..second(TxnState::Ongoing) };
    let prepared = Transaction {
        state: TxnState::PrepareCommit,
        previous_producer_id: PID,
        next_producer_id: 200,
        ..ongoing
    };
    let mut key = Vec::new();
    let mut value = Vec::new();
    assert!(record_of("t", &prepared).encode(&mut key, &mut value));
    assert_eq!(key, b"\0\0\0\x01t");
    let mut expected = b"\0\x01".to_vec();
    expected.extend(100i64.to_be_bytes());
    expected.extend(5i16.to_be_bytes());
    expected.extend(60_000i32.to_be_bytes());
    expected.push(2);
    expected.extend(b"\x02\x02a\x02\0\0\0\0\0");
    expected.extend(3i64.to_be_bytes());
    expected.extend(2i64.to_be_bytes());
    // Tagged fields: previous producer id, next producer id, client transaction version.
    expected.extend(b"\x03\x00\x08");
    expected.extend(100i64.to_be_bytes());
    expected.extend(b"\x01\x08");
    expected.extend(200i64.to_be_bytes());
    expected.extend(b"\x02\x02\0\x02");
    assert_eq!(value, expected);
    // The partition list is null before the first transaction, and empty after a transaction.
    for (state, partitions) in [(TxnState::Empty, 0), (TxnState::CompleteAbort, 1)] {
        value.clear();
        record_of("t", &at(state)).encode(&mut Vec::new(), &mut value);
        assert_eq!(value[17], partitions, "{state:?}");
    }
}
