//! Measures how long a group with many members and partitions takes to rebalance, on the broker
//! under test and on Apache Kafka. It covers the classic protocol (eager and cooperative) and the
//! consumer protocol. The members are Java consumers, all in one process.

use std::time::Duration;

use ringlog_testkit::Failure;
use ringlog_testkit::process::Subprocess;
use serde::Deserialize;

use super::broker::Broker;
use super::harness::Harness;
use crate::broker::Kind;
use crate::cluster::harness::words;

const PROTOCOLS: [(&str, &str); 3] = [
    ("eager", "classic, eager"),
    ("cooperative", "classic, cooperative"),
    ("consumer", "consumer protocol"),
];
const HEAP_MIB: u32 = 1024;
/// The time limit of the Java program, which makes three group changes with their own timeouts.
const END_WAIT_MAX: Duration = Duration::from_secs(400);

/// The Java program's report on one change of the group's membership.
#[derive(Debug, Deserialize)]
struct Change {
    change: String,
    /// From the change until the group is settled.
    seconds: f64,
    /// Partitions with another owner than before.
    moved: u64,
    /// How often a partition was given to a member while another had it.
    shared: u64,
}

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let mut kinds = vec![harness.kind];
    if harness.kind != Kind::Kafka {
        kinds.push(Kind::Kafka);
    }
    for kind in kinds {
        run_on(harness, &kind)?;
    }
    Ok(())
}

fn run_on(harness: &mut Harness<'_>, kind: &Kind) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let folder = folder.path();
    let mut broker = Broker::start(harness, *kind, folder)?;
    let address = broker.setup.address();
    let members = harness.pace.members;
    let partitions = harness.pace.partitions;
    let name = if *kind == Kind::Kafka { kind.to_string() } else { "Ringlog".to_string() };
    harness.promises.note(
        &format!("{name}: group"),
        format!("{members} members, {partitions} partitions, on {kind}"),
    );
    for (protocol, title) in PROTOCOLS {
        let topic = format!("wide-{protocol}");
        harness.programs.create(address, folder, &[&format!("{topic}:{partitions}")])?;
        let line = format!(
            "--group {protocol} --protocol {protocol} --topic {topic} --members {members} \
             --partitions {partitions}"
        );
        let arguments = words(&line);
        let command = harness.programs.ours(HEAP_MIB, folder, "rebalance", address, &arguments);
        let text = Subprocess::start(protocol, &command, folder)?.finish(END_WAIT_MAX)?;
        broker.check_alive()?;
        let mut shared = 0;
        for line in text.lines() {
            let change: Change = serde_json::from_str(line)?;
            shared = change.shared;
            let found = format!("{:.2} s, {} partitions moved", change.seconds, change.moved);
            harness.promises.note(&format!("{name}: {title}: {}", change.change), found);
        }
        let what = format!("{name}: {title}: partitions with two owners at a time");
        harness.promises.exactly(&what, shared, 0);
    }
    broker.finish(&mut harness.promises)
}
