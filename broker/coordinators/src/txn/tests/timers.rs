//! Timeouts and expiry.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;

#[test]
fn rule_42_a_transaction_that_is_not_ended_is_aborted() {
    let mut fixture = Fixture::of(second(TxnState::Ongoing));
    let aborts = "t: PrepareAbort 100/6 [a-0] v2; markers abort t 100/6 v2 [a-0]";
    assert_eq!(fixture.ring(), aborts);
    // The abort happens at the first check after the timeout. Checks run every 10 seconds.
    assert_eq!(fixture.now_ms, START_MS + 70_000);
    // In transaction version 2, the producer may continue with the epoch that the abort set.
    assert_eq!(fixture.end(5, producer(PID, 5), true), "EndTxn CONCURRENT_TRANSACTIONS -1/-1");
    fixture.written(producer(PID, 6), "a", 0, ErrorCode::None);
    assert_eq!(fixture.end(5, producer(PID, 5), true), "EndTxn INVALID_TXN_STATE -1/-1");
    assert_eq!(fixture.end(5, producer(PID, 5), false), "EndTxn NONE 100/6");
    let goes_on = "t: Empty 100/6 [] v2; InitProducerId NONE 100/6";
    assert_eq!(fixture.init(5, Some((PID, 5))), goes_on);
}

#[test]
fn rule_42_a_client_of_the_first_version_is_shut_out_by_the_timeout() {
    for (transaction_version, version) in [(2, 2), (1, 0), (0, 0)] {
        let config = TxnConfig { transaction_version, ..TxnConfig::default() };
        let mut fixture = Fixture::with(config);
        fixture.know("t", at(TxnState::Ongoing));
        let aborts = format!(
            "t: PrepareAbort 100/6 [a-0] v{version}; markers abort t 100/6 v{version} [a-0]"
        );
        assert_eq!(fixture.ring(), aborts);
        assert_eq!(fixture.end(4, producer(PID, 5), true), "EndTxn PRODUCER_FENCED -1/-1");
        assert_eq!(
            fixture.add(3, producer(PID, 5), &[("a", 0)]),
            "AddPartitions a-0:PRODUCER_FENCED"
        );
    }
}

#[test]
fn rule_42_the_timeout_counts_from_the_first_partition() {
    let mut fixture = Fixture::of(at(TxnState::Empty));
    fixture.now_ms += 30_000;
    fixture.add(3, producer(PID, 5), &[("a", 0)]);
    fixture.now_ms += 30_000;
    fixture.add(3, producer(PID, 5), &[("a", 1)]);
    assert_eq!(fixture.machine.next_deadline_ms(), Some(START_MS + 100_000));
    // The transaction can still be committed just before the check that would abort it.
    fixture.now_ms = START_MS + 99_999;
    assert_eq!(fixture.ring_now(), "");
    assert!(fixture.end(4, producer(PID, 5), true).ends_with("EndTxn NONE -1/-1"));
}

#[test]
fn rule_42_an_abort_without_a_producer_id_at_hand_is_tried_again() {
    let last = i16::MAX - 1;
    let mut fixture =
        Fixture::of(Transaction { producer_epoch: last, ..second(TxnState::Ongoing) });
    fixture.ids.clear();
    assert_eq!(fixture.ring(), "");
    let before_ms = fixture.now_ms;
    assert_eq!(fixture.machine.next_deadline_ms(), Some(before_ms + 100));
    fixture.ids.push(200);
    let aborts = "t: PrepareAbort 100/32767 [a-0] v2 next 200; markers abort t 100/32767 v2 [a-0]";
    assert_eq!(fixture.ring(), aborts);
}

#[test]
fn rule_42_the_very_last_epoch_is_not_passed() {
    let mut fixture = Fixture::with(TxnConfig { transaction_version: 0, ..TxnConfig::default() });
    fixture.know("t", Transaction { producer_epoch: i16::MAX, ..at(TxnState::Ongoing) });
    let aborts = "t: PrepareAbort 100/32767 [a-0] v0; markers abort t 100/32767 v0 [a-0]";
    assert_eq!(fixture.ring(), aborts);
}

#[test]
fn rule_42_an_idle_id_is_forgotten() {
    const WEEK_MS: i64 = 7 * 24 * 3_600_000;
    for state in [TxnState::Empty, TxnState::CompleteCommit, TxnState::CompleteAbort] {
        let mut fixture = Fixture::of(at(state));
        // The expiry check runs every hour.
        let hour_ms = 3_600_000;
        let due_ms = (START_MS + WEEK_MS + hour_ms - 1) / hour_ms * hour_ms;
        fixture.now_ms = due_ms - 1;
        assert_eq!(fixture.ring_now(), "", "{state:?}");
        assert_eq!(fixture.ring(), "t: gone", "{state:?}");
        assert_eq!(fixture.now_ms, due_ms);
        assert!(fixture.machine.is_empty());
        assert_eq!(fixture.machine.next_deadline_ms(), None);
        let unknown = "EndTxn INVALID_PRODUCER_ID_MAPPING -1/-1";
        assert_eq!(fixture.end(4, producer(PID, 5), true), unknown);
        assert_eq!(fixture.init(5, None), "t: Empty 200/0 [] v0; InitProducerId NONE 200/0");
    }
    for state in [TxnState::PrepareCommit, TxnState::PrepareAbort] {
        assert_eq!(Fixture::of(at(state)).machine.next_deadline_ms(), None, "{state:?}");
    }
}

#[test]
fn times_that_cannot_be_are_survived() {
    for at_ms in [i64::MIN, i64::MAX] {
        for state in ALL {
            let strange = Transaction { start_ms: at_ms, update_ms: at_ms, ..at(state) };
            let mut fixture = Fixture::of(strange);
            fixture.ring_now();
            fixture.init(5, None);
        }
    }
}

#[test]
fn a_pass_is_bounded_and_the_next_one_follows_at_once() {
    let mut fixture = Fixture::new();
    for at_id in 0..3000 {
        fixture
            .machine
            .replay(record_of(&format!("t{at_id}"), &at(TxnState::Ongoing)))
            .expect("a state");
    }
    fixture.machine.loaded(START_MS, 7);
    fixture.now_ms += 1_000_000;
    let mut aborted = 0;
    while fixture.machine.next_deadline_ms().is_some_and(|due_ms| due_ms <= fixture.now_ms) {
        let output = fixture.machine.timer(fixture.now_ms, &mut || None);
        let records = output.records.len();
        assert!((1..=super::super::config::TIMER_IDS_MAX).contains(&records));
        aborted += records;
    }
    assert_eq!(aborted, 3000);
}

#[test]
fn an_idle_id_stays_while_expiration_is_suspended() {
    let mut fixture = Fixture::of(at(TxnState::CompleteCommit));
    fixture.machine.suspend_expiration(true);
    assert_eq!([fixture.ring(), fixture.ring()], ["", ""]);
    fixture.machine.suspend_expiration(false);
    assert_eq!(fixture.ring(), "t: gone");
}

#[test]
fn idle_ids_expire_in_bounded_steps_and_each_at_its_time() {
    const DAY_MS: i64 = 24 * 3_600_000;
    let mut machine = Fixture::new().machine;
    for id in 0..20_000 {
        let update_ms = if id % 100 == 0 { 0 } else { DAY_MS };
        let idle = Transaction { update_ms, ..at(TxnState::Empty) };
        machine.replay(record_of(&format!("t{id}"), &idle)).expect("a state");
    }
    machine.loaded(DAY_MS, 7);
    for (due_ms, steps, left) in [(7 * DAY_MS, 3, 19_800), (8 * DAY_MS, 20, 0)] {
        for _ in 0..steps {
            assert_eq!(machine.next_deadline_ms(), Some(due_ms));
            machine.timer(due_ms, &mut || None);
        }
        assert_eq!(machine.len(), left);
    }
    assert_eq!((machine.next_deadline_ms(), machine.bytes()), (None, 0));
}
