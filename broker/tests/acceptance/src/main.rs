//! `cargo acceptance`: suites that check with real processes and real clients that Ringlog keeps
//! its promises, and fail if it does not. The benchmarks, which measure speed, are in `perf`.
//!
//! | command | what it does |
//! |--|--|
//! | `crash` | kills the broker at random moments; no acknowledged record may be lost |
//! | `power-cuts` | cuts the power under transactions; all consumers must go on by themselves |
//! | `hostile` | runs malicious and overloading clients alongside well-behaved ones |
//! | `scarcity` | lets clients compete for memory, a link and the logins; nobody may starve |
//! | `volume` | stalls the volume, and lets it lose writes; memory must go on serving |
//! | `exactly-once` | runs transactions, Kafka Streams and Kafka Connect while killing the broker |
//! | `equality` | checks that compaction and retention give the same logs as in Apache Kafka |
//! | `oracle` | runs the broker's tests of Kafka's answers against Apache Kafka itself |
//! | `commands` | checks that Ringlog's commands give the same facts as Kafka's tools |
//! | `compaction` | compacts 10 million updates and measures a producer's latency |
//! | `documents` | runs the commands of the README and of the getting-started page |
//! | `loadgen` | checks the load generator against real nodes, and beside Kafka's Java clients |
//! | `large-machine` | checks one broker with up to 64 shards, and with throttled or frozen disks |
//! | `devices` | a virtual machine with disks that checksum their writes, and a lossy network |
//! | `soak` | runs for an hour at half load; memory, descriptors and disk use must not grow |
//! | `record` | runs a proxy that saves clients' frames as seeds for the fuzz targets |
//! | `clients` | runs third-party clients and `kafka-dump-log` against each Ringlog configuration |
//! | `cluster` | runs Ringlog and Apache brokers in one KRaft cluster: clients, migration, faults |
//! | `mirror` | mirrors Kafka 2.8, 3.9 and 4.4 under faults, and beside MirrorMaker 2 |
//! | `tier` | runs tiered storage against a real S3 server, and compares it with Apache Kafka's |
//! | `queues` | runs share groups and streams groups with real clients, beside Apache Kafka |
//! | `registry` | runs the schema registry with Confluent's clients, under faults, and at scale |
//! | `schema-formats` | compares verdicts on schemas, and data, with the formats' own libraries |
//! | `year` | plays a year of honest use, sped up; clients may meet only what they meet in Kafka |
#![allow(clippy::string_slice, reason = "a panic fails only the test")]
#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. The suites need real ones.
#![allow(clippy::disallowed_methods)]

mod authority;
mod broker;
mod clients;
mod cluster;
mod commands;
mod compaction;
mod connection;
mod crash;
mod data_dir;
mod devices;
mod documents;
mod dump;
mod equality;
mod exactly_once;
mod hostile;
mod kcat;
mod large_machine;
mod loadgen;
mod mirror;
mod oracle;
mod power_cuts;
mod prober;
mod production;
mod promises;
mod queues;
mod raw;
mod record;
mod registry;
mod s3;
mod scarcity;
mod schema_formats;
mod shard_moves;
mod soak;
mod tier;
mod updates;
mod volume;
mod year;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ringlog_testkit::Failure;
use ringlog_testkit::workspace::Workspace;

/// Acceptance suites for Ringlog.
#[derive(Parser)]
#[command(name = "acceptance", version)]
struct Arguments {
    /// Folder for data directories [default: target/perf]
    #[arg(long, global = true)]
    work: Option<PathBuf>,
    /// Folder with prebuilt `ringlog` and helper programs [default: a release build]
    #[arg(long, global = true)]
    binaries: Option<PathBuf>,
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Subcommand)]
enum Suite {
    /// Kill the broker at random moments under load; no acknowledged record may be lost
    Crash(crash::Arguments),
    /// Cut the power of all nodes under transactions; all consumers must go on (needs root)
    PowerCuts(power_cuts::Arguments),
    /// Run third-party clients and kafka-dump-log against each Ringlog configuration
    Clients(clients::Arguments),
    /// Ringlog and Apache brokers in one cluster, under Apache Kafka's controllers
    #[command(subcommand)]
    Cluster(cluster::Experiment),
    /// Mirror Apache Kafka: equal records, a cut-over, faults on both sides, and speed (needs root)
    Mirror(mirror::Arguments),
    /// Tiered storage with a real S3 server: a small disk, faults, a restore, Kafka's answers
    Tier(tier::Arguments),
    /// Share groups and streams groups: Kafka's answers, a mixed cluster, kills and speed
    Queues(queues::Arguments),
    /// The schema registry: Confluent's clients, ids under faults, and 100,000 versions
    #[command(subcommand)]
    Registry(registry::Part),
    /// Compare verdicts on schemas, and decoded and encoded data, with the formats' own libraries
    SchemaFormats(schema_formats::Arguments),
    /// A year of honest use, sped up: no error, closed connection or stall that Kafka lacks
    Year(year::Arguments),
    /// Run malicious and overloading clients alongside well-behaved ones
    Hostile(hostile::Arguments),
    /// Let clients compete for memory, a link and the logins (needs root)
    Scarcity(scarcity::Arguments),
    /// Stall the volume, count its bytes at a stop, and let it lose writes (needs root)
    Volume(volume::Arguments),
    /// Kill the broker under transactions, Kafka Streams and Kafka Connect; measure rebalances
    ExactlyOnce(exactly_once::Arguments),
    /// Check that compaction and retention give the same logs in Ringlog and Apache Kafka
    Equality(equality::Arguments),
    /// Run the commands of the README and of the getting-started page, and check their output
    Documents,
    /// Follow the guide to production, with each machine in namespaces of its own (needs root)
    Production,
    /// Run the broker's tests of Kafka's answers against Apache Kafka itself
    Oracle,
    /// Check that Ringlog's commands give the same facts as Kafka's tools, on both brokers
    Commands,
    /// Compact ten million updates, and measure a producer's latency meanwhile
    Compaction(compaction::Arguments),
    /// Half load with retention and compaction: memory, descriptors and disk use must not grow
    Soak(soak::Arguments),
    /// Check the load generator against real nodes, and beside Kafka's Java clients
    Loadgen(loadgen::Arguments),
    /// Count what requests cost with up to 64 shards, and write to throttled or frozen disks
    LargeMachine(large_machine::Arguments),
    /// A virtual machine with disks that checksum their writes, and a lossy network (needs root)
    Devices(devices::Arguments),
    /// Record the frames between clients and a broker, as seeds for the fuzz targets
    Record(record::Arguments),
}

fn run(arguments: Arguments) -> Result<(), Failure> {
    let workspace = Workspace::find(arguments.work, arguments.binaries)?;
    if !matches!(arguments.suite, Suite::Documents | Suite::Oracle | Suite::Record(_)) {
        workspace.build(&["ringlog", "ringlog-loadgen"])?;
    }
    match arguments.suite {
        Suite::Crash(arguments) => crash::run(&workspace, &arguments),
        Suite::PowerCuts(arguments) => power_cuts::run(&workspace, &arguments),
        Suite::Clients(arguments) => clients::run(&workspace, &arguments),
        Suite::Cluster(experiment) => cluster::run(&workspace, &experiment),
        Suite::Mirror(arguments) => mirror::run(&workspace, &arguments),
        Suite::Tier(arguments) => tier::run(&workspace, &arguments),
        Suite::Queues(arguments) => queues::run(&workspace, &arguments),
        Suite::Registry(part) => registry::run(&workspace, &part),
        Suite::SchemaFormats(arguments) => schema_formats::run(&workspace, &arguments),
        Suite::Year(arguments) => year::run(&workspace, &arguments),
        Suite::Hostile(arguments) => hostile::run(&workspace, &arguments),
        Suite::Scarcity(arguments) => scarcity::run(&workspace, &arguments),
        Suite::Volume(arguments) => volume::run(&workspace, &arguments),
        Suite::ExactlyOnce(arguments) => exactly_once::run(&workspace, &arguments),
        Suite::Equality(arguments) => equality::run(&workspace, &arguments),
        Suite::Compaction(arguments) => compaction::run(&workspace, &arguments),
        Suite::Commands => commands::run(&workspace),
        Suite::Documents => documents::run(&workspace),
        Suite::Production => production::run(&workspace),
        Suite::Oracle => oracle::run(&workspace),
        Suite::Loadgen(arguments) => loadgen::run(&workspace, &arguments),
        Suite::LargeMachine(arguments) => large_machine::run(&workspace, &arguments),
        Suite::Devices(arguments) => devices::run(&workspace, &arguments),
        Suite::Soak(arguments) => soak::run(&workspace, &arguments),
        Suite::Record(arguments) => record::run(&arguments),
    }
}

fn main() -> ExitCode {
    ringlog_loadgen::abort_on_panic();
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("acceptance: {failure}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::Arguments;

    const WEEKLY: &str = include_str!("../../../../.ci/weekly");
    /// These commands check nothing, and run until they are interrupted.
    const TOOLS: [&str; 2] = ["acceptance record", "acceptance cluster up"];

    /// Checks the suite that `words` start, or each suite below it.
    fn assert_runs_weekly(words: &str, command: &Command) {
        for inner in command.get_subcommands() {
            assert_runs_weekly(&format!("{words} {}", inner.get_name()), inner);
        }
        if command.has_subcommands() || TOOLS.contains(&words) {
            return;
        }
        let runs_in_full = |line: &str| {
            let is_left_out = ["#", "--parts", "--quick"].iter().any(|it| line.contains(it));
            !is_left_out && format!("{line} ").contains(&format!("{words} "))
        };
        assert!(WEEKLY.lines().any(runs_in_full), ".ci/weekly does not run `{words}` in full");
        if let Some(parts) = command.get_arguments().find(|it| it.get_id() == "parts")
            && let [default] = parts.get_default_values()
        {
            let count = default.to_string_lossy().split(',').count();
            assert_eq!(count, parts.get_possible_values().len(), "`{words}` leaves out a part");
        }
    }

    #[test]
    fn every_suite_runs_weekly_with_all_its_parts() {
        let mut command = Arguments::command().disable_help_subcommand(true);
        command.build();
        assert_runs_weekly("acceptance", &command);
    }
}
