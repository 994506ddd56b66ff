//! Tests of the load generator against a cluster in memory. `cargo acceptance loadgen` tests it
//! against real brokers, and beside Kafka's Java clients.
#![allow(clippy::disallowed_methods)]

use ringlog_loadgen::report::RunReport;
use ringlog_loadgen::{Error, workload};

use self::broker::Broker;

mod broker;
mod cli;
mod faults;
mod files;
mod logins;
mod search;
mod truth;
mod workloads;

/// The options that read the topic `t`.
const CONSUME: &str = "--topic t --producers 0 --groups 1";

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(String::from).collect()
}

fn try_run(broker: &Broker, line: &str) -> Result<RunReport, Error> {
    let address = format!("--bootstrap-server={}", broker.addresses[0]);
    ringlog_loadgen::run::run(&workload::resolve(&["--json", &address], &words(line))?)
}

/// Makes a run that must succeed.
fn run(broker: &Broker, line: &str) -> RunReport {
    let report = try_run(broker, line).unwrap();
    assert!(report.is_success(), "{line}: {}", report.text());
    report
}

/// The reason of a run that must fail.
fn failure(broker: &Broker, line: &str) -> String {
    try_run(broker, line)
        .map_or_else(|error| error.to_string(), |it| it.counts.failure.expect(line))
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing in: {text}");
}
