//! Compares the measured latencies with the delays and pauses that the broker was told to make.

use std::time::Duration;

use crate::{Broker, run};

/// Measures a pause that begins at `start`, as a fraction of the run, and lasts a fifth of the run.
/// Returns the measured p50, p99 and p99.9 of both latencies, each divided by the true value.
fn measure(partitions: usize, start: f64, seconds: f64) -> Vec<f64> {
    let broker = Broker::start(1);
    let delay = 0.2;
    let pause = seconds / 5.0;
    let [from, to] = [0.0, pause].map(|it| Duration::from_secs_f64(start * seconds + it));
    broker.state().delay = Duration::from_secs_f64(delay);
    broker.state().pause = from..to;
    let load = "--rate 4000 --batch-messages 20 --inflight 1000 --groups 1 --drain 600";
    let report = run(&broker, &format!("{load} --partitions {partitions} --duration {seconds}"));
    // The messages that are due during the pause wait evenly from nothing to all of it.
    let truth = [0.5, 0.99, 0.999].map(|it: f64| delay + (pause - (1.0 - it) * seconds).max(0.0));
    let ratios =
        [report.work.latency.unwrap(), report.end_to_end_latency.unwrap()].map(|latency| {
            assert_eq!(latency.count, (4000.0 * seconds) as u64, "each message is one sample");
            let measured = [latency.p50_us, latency.p99_us, latency.p999_us];
            [0, 1, 2].map(|it| measured[it] / 1e6 / truth[it])
        });
    println!("{partitions} partitions, pause from {start}: {ratios:.3?}");
    ratios.concat()
}

/// A busy machine can only add to the latencies, so this test has no upper limit.
#[test]
fn known_delays_and_pauses_are_never_understated() {
    for (partitions, start) in [(64, 0.0), (1, 0.4)] {
        assert!(measure(partitions, start, 2.0).iter().all(|ratio| *ratio > 0.95));
    }
}

#[test]
#[ignore = "needs a quiet machine"]
fn known_delays_and_pauses_come_out_within_5_percent() {
    for partitions in [1, 64, 1000] {
        for start in [0.0, 0.4, 0.8] {
            assert!(measure(partitions, start, 4.0).iter().all(|it| (0.95..1.05).contains(it)));
        }
    }
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_known_capacity_is_found_within_10_percent() {
    for (capacity, options) in [
        (3000, "--p99-goal 100ms --duration 2"),
        (7700, "--p99-goal 100ms --duration 2 --groups 1 --keys uniform:100"),
        (5200, "--p99-goal 1m --duration 5"),
    ] {
        assert!((0.9..1.1).contains(&crate::search::share_found(capacity, options).unwrap()));
    }
}

#[test]
fn messages_that_were_due_count_even_if_they_are_never_sent() {
    // The broker comes back in time, comes back too late for the backlog, or stays away.
    for (pause, options) in [(2, "--drain 600"), (2, "--drain 0"), (9999, "--timeout 2")] {
        let broker = Broker::start(1);
        broker.state().pause = Duration::ZERO..Duration::from_secs(pause);
        let line = format!("--rate 1000 --batch-messages 1 --duration 1 --groups 2 {options}");
        let report = crate::try_run(&broker, &line).unwrap();
        let latency = report.work.latency.unwrap();
        let counts = &report.counts;
        assert_eq!((latency.count, report.end_to_end_latency.unwrap().count), (1000, 2000));
        assert_eq!(report.work.messages + counts.unsent + counts.unanswered, 1000);
        assert_eq!(
            (counts.unsent == 0, report.is_success()),
            (options == "--drain 600", pause == 2)
        );
        assert!(latency.p50_us > 1.45e6 && report.is_rate_missed, "{}", report.text());
    }
}

#[test]
fn a_rate_far_beyond_the_buffers_is_counted_in_full() {
    let line = "--rate 1G --batch-messages 100 --duration 0.5 --drain 0";
    let report = run(&Broker::start(1), line);
    assert_eq!(report.work.latency.unwrap().count, 500_000_000);
    assert!(report.is_rate_missed);
}

/// A fetch that waits for other partitions would hold a message back for a minute.
#[test]
fn no_fetch_waits_behind_another() {
    let line =
        "--partitions 64 --messages 20 --rate 50 --groups 1 --max-wait-ms 60000 --timeout 30";
    assert_eq!(run(&Broker::start(1), line).fetch.unwrap().messages, 20);
}

#[test]
fn a_consumer_that_is_left_waiting_says_so() {
    let broker = Broker::start(1);
    // Fixed batches reach each partition. A consumer whose partitions are empty would not wait.
    run(&broker, "--topic t --messages 2000 --batch-messages 10");
    broker.state().pause = Duration::ZERO..Duration::from_secs(9999);
    let line = format!("{} --repeat --duration 2 --consumers 2 --max-wait-ms 50", crate::CONSUME);
    let report = run(&broker, &line);
    assert_eq!((report.counts.unanswered, report.work.latency.unwrap().count), (2, 2));
}

#[test]
fn slow_consumers_do_not_lower_the_producers_rate_and_fail_a_verification() {
    let line = "--partitions 1 --messages 9 --batch-messages 1 --groups 1 --verify --drain 0 \
                --min-bytes 999999 --max-wait-ms 3000 --partition-max-bytes 1";
    let report = crate::try_run(&Broker::start(1), line).unwrap();
    assert!(report.work.duration < report.counts.seconds && report.counts.unread > 0);
    assert!(report.are_consumers_behind);
    assert!(report.consumer_lag >= Some(report.counts.unread));
    assert_eq!(report.end_to_end_latency.unwrap().count, 9);
    crate::assert_has(&report.counts.failure.unwrap(), "were not read in time");
}
