//! Checks fairness among thousands of busy connections, with and without one greedy connection.

use ringlog_testkit::load::{Report, Running};
use ringlog_testkit::table::median;
use ringlog_testkit::{Failure, process};

use super::harness::Harness;
use crate::broker::Setup;
use crate::cluster::harness::words;

/// The maximum ratio between the request counts of the best and the worst served connection.
const RATIO_MAX: f64 = 2.0;
/// The fraction of their throughput that the other connections must keep next to a greedy one. The
/// greedy connection pipelines many requests, which may also be larger.
const SHARE_MIN: f64 = 0.5;
/// Each round measures without the greedy client and with each kind of it. The median round counts,
/// because a shared machine is noisy.
const ROUNDS: usize = 3;
/// The name and the load generator arguments of each kind of greedy client.
const GREEDY: [(&str, &str); 2] = [
    ("beside 64 small requests in flight", "--message-bytes 100 --batch-messages 1"),
    ("beside 64 large requests in flight", "--message-bytes 1000 --batch-messages 900"),
];

/// The measurements with one kind of greedy client, one value per round.
#[derive(Debug, Default)]
struct Seen {
    kept: Vec<f64>,
    /// The greedy client's message rate, divided by the average rate of another connection.
    greed: Vec<f64>,
}

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &["--memory", "512M"], &[]);
    let server = setup.start()?;
    let prober = setup.probe(None)?;
    let mut seen: [Seen; GREEDY.len()] = Default::default();
    for _ in 0..ROUNDS {
        let alone = busy(harness, &setup)?;
        told(harness, "alone", &alone)?;
        for ((name, arguments), seen) in GREEDY.iter().zip(&mut seen) {
            let (beside, greedy) = beside(harness, &setup, arguments)?;
            told(harness, name, &beside)?;
            seen.kept.push(beside.messages_per_second / alone.messages_per_second);
            let each = beside.messages_per_second / harness.pace.active_connections as f64;
            seen.greed.push(greedy.messages_per_second / each);
        }
    }
    for ((name, _), seen) in GREEDY.iter().zip(&seen) {
        let [kept, greed] = [&seen.kept, &seen.greed].map(|values| median(values).unwrap_or(0.0));
        harness.promises.of_speed(|promises| {
            promises.at_least(&format!("{name}: throughput kept"), kept, SHARE_MIN, "of it");
            let what = format!("{name}: the greedy one got");
            promises.at_least(&what, greed, 1.0, "times as much as each of them");
        });
    }
    prober.finish(&mut harness.promises)?;
    server.stop()
}

/// Runs the busy connections together with a greedy client. Returns the reports in that order.
fn beside(
    harness: &Harness<'_>,
    setup: &Setup<'_>,
    arguments: &str,
) -> Result<(Report, Report), Failure> {
    let seconds = harness.pace.seconds + 4.0;
    let common = "--topic greedy --partitions 1 --producers 1 --inflight 64";
    let arguments = format!("{common} --duration {seconds} {arguments}");
    let command = harness.loadgen.command("produce", setup.address(), &words(&arguments));
    let greedy = Running::start(&mut process::at_idle_priority(&command))?;
    let beside = busy(harness, setup)?;
    let greedy = greedy.finish()?.ok_or("the greedy client failed")?;
    Ok((beside, greedy))
}

/// Runs many connections, each with one small request in flight.
fn busy(harness: &Harness<'_>, setup: &Setup<'_>) -> Result<Report, Failure> {
    let arguments = format!(
        "--topic busy --partitions 4 --producers {} --inflight 1 --message-bytes 100 \
         --batch-messages 1 --warmup 1 --duration {}",
        harness.pace.active_connections, harness.pace.seconds
    );
    harness.loadgen.run("produce", setup.address(), &words(&arguments))
}

fn told(harness: &mut Harness<'_>, name: &str, report: &Report) -> Result<(), Failure> {
    let least = report.served_least.ok_or("the load generator is too old")?;
    let most = report.served_most.ok_or("the load generator is too old")?;
    let rate = format!("{:.0} messages/s", report.messages_per_second);
    let found = format!("{rate}, {least} to {most} of each");
    harness
        .promises
        .note(&format!("{name}: {} connections", harness.pace.active_connections), found);
    let ratio = most as f64 / (least as f64).max(0.5);
    let what = format!("{name}: best to worst served");
    harness.promises.of_speed(|promises| promises.at_most(&what, ratio, RATIO_MAX, ""));
    Ok(())
}
