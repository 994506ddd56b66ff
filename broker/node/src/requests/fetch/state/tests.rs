//! The transitions of a fetch. Times are milliseconds since it began.
#![allow(clippy::disallowed_methods, reason = "any moment will do")]

use std::sync::LazyLock;

use super::FetchDecision::{Respond, Retry, Watch};
use super::FetchState::{AwaitingLog, AwaitingMemory, AwaitingRecords, Paused, Ready};
use super::*;

const NOTHING: FetchPassSummary = FetchPassSummary {
    missed_logs: MissedLogs::None,
    has_content: false,
    is_enough: false,
    awaits_bucket: false,
    is_stale: false,
};
const LITTLE: FetchPassSummary = FetchPassSummary { has_content: true, ..NOTHING };
const ENOUGH: FetchPassSummary = FetchPassSummary { is_enough: true, ..LITTLE };
const OPENING: FetchPassSummary = FetchPassSummary { missed_logs: MissedLogs::Opening, ..ENOUGH };

fn at(ms: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_millis(ms)
}

/// A consumer's fetch in its first pass.
fn reading(max_wait_ms: u64, partitions: usize) -> FetchMachine {
    let mut fetch = FetchMachine::new(at(0), Duration::from_millis(max_wait_ms), true);
    fetch.begin_pass(at(0), partitions, 0, None);
    fetch
}

#[test]
fn a_pass_leads_to_a_response_or_to_one_wait() {
    let downloading = FetchPassSummary { awaits_bucket: true, ..ENOUGH };
    let unchanged = reading(2000, 1).state;
    for (now, found, next, state) in [
        (0, ENOUGH, Respond, unchanged),
        (0, LITTLE, Watch, AwaitingRecords { until: at(2000) }),
        (2000, NOTHING, Respond, unchanged),
        (0, FetchPassSummary { is_stale: true, ..NOTHING }, Retry, Ready),
        (0, downloading, Watch, AwaitingRecords { until: at(500) }),
        (500, downloading, Respond, unchanged),
        (2000, OPENING, Retry, AwaitingLog { give_up_at: at(6000) }),
        (0, FetchPassSummary { missed_logs: MissedLogs::Open, ..ENOUGH }, Retry, Ready),
    ] {
        let mut fetch = reading(2000, 1);
        assert_eq!(fetch.after_pass(at(now), found), next, "{found:?} at {now}");
        assert_eq!(fetch.state, state, "{found:?} at {now}");
    }
}

#[test]
fn records_that_arrive_during_a_pass_cause_another_one() {
    for (max_wait_ms, partitions, state) in [
        (500, 1000, Ready),
        (500, 9000, Paused { until: at(9) }),
        (5, 9000, Paused { until: at(5) }),
    ] {
        let mut fetch = reading(max_wait_ms, partitions);
        fetch.wake(at(1));
        assert_eq!(fetch.after_pass(at(2), NOTHING), Retry);
        assert_eq!(fetch.state, state);
    }
}

#[test]
fn only_a_consumer_with_nothing_to_report_waits_for_memory_beyond_its_deadline() {
    for (is_consumer, now, found, retry_at) in [
        (true, 0, NOTHING, Some(20)),
        (true, 490, NOTHING, Some(500)),
        (true, 500, NOTHING, None),
        (true, 0, LITTLE, None),
        (false, 0, NOTHING, None),
    ] {
        let mut fetch = FetchMachine::new(at(0), Duration::ZERO, is_consumer);
        fetch.begin_pass(at(0), 1, 0, None);
        fetch.read_lacked_memory();
        assert_eq!(fetch.after_pass(at(now), found) == Respond, retry_at.is_none());
        assert_eq!(fetch.state.wake_at(), retry_at.map(at));
    }
}

#[test]
fn new_records_do_not_hasten_a_response_that_found_no_memory() {
    let mut fetch = reading(500, 1);
    assert_eq!(fetch.response_lacked_memory(at(0), 5_000_000), Retry);
    assert_eq!(fetch.state, AwaitingMemory { retry_at: at(70) });
    fetch.wake(at(1));
    assert_eq!(fetch.state.wake_at(), Some(at(70)));
}

#[test]
fn a_hurried_fetch_waits_neither_for_records_nor_for_memory() {
    let mut fetch = reading(500, 1);
    fetch.read_lacked_memory();
    fetch.hurry(at(1));
    assert_eq!(fetch.after_pass(at(1), NOTHING), Respond);
    assert_eq!(fetch.response_lacked_memory(at(1), 1), Respond);
}

#[test]
fn further_passes_do_not_prolong_the_wait_for_a_log() {
    let mut fetch = reading(500, 1);
    for (now, next) in [(0, Retry), (3000, Retry), (4000, Respond)] {
        assert_eq!(fetch.after_pass(at(now), OPENING), next);
        if next == Retry {
            fetch.begin_pass(at(now), 1, 0, None);
        }
    }
}

#[test]
fn a_fetch_has_one_timer_and_leaves_nothing_behind() {
    let key = FetchKey::default();
    let mut queues = FetchQueues::default();
    let mut fetch = FetchMachine::new(at(0), PASS_WAIT_MIN, true);
    let mut check = |event: fn(&mut FetchMachine), timer: Option<u64>, sets: [usize; 2]| {
        queues.apply(key, &mut fetch, event);
        assert_eq!(queues.timers, BTreeSet::from_iter(timer.map(|ms| (at(ms), key))));
        assert_eq!([queues.ready.len(), queues.awaiting_log.len()], sets);
    };
    check(|it| it.begin_pass(at(0), 2, 1, Some(at(500))), Some(5500), [0, 0]);
    check(FetchMachine::shard_responded, Some(500), [0, 0]);
    check(|it| _ = it.after_pass(at(0), OPENING), Some(4000), [0, 1]);
    check(|it| it.wake(at(1)), Some(20), [0, 0]);
    check(|it| it.wake(at(20)), None, [1, 0]);
    check(|it| it.begin_pass(at(20), 2, 0, None), None, [0, 0]);
    check(|it| _ = it.after_pass(at(20), NOTHING), Some(500), [0, 0]);
    queues.remove(key, &fetch);
    assert!(queues.timers.is_empty());
}
