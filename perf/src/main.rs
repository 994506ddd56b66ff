//! `cargo perf`: experiments that run brokers as processes and observe them from outside.
//!
//! | command | what it does |
//! |--|--|
//! | `run`, `first`, `quick` | run benchmarks from files, compared with Apache Kafka |
//! | `compare` | compares the latencies of configurations on one page, or two results |
//! | `report` | regenerates the reports of a folder of results |
//!
//! This crate is only a client. The only Ringlog code that it calls is `loadgen` and `wire`.

#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. Experiments need real time,
// files and sockets.
#![allow(clippy::disallowed_methods)]

mod bench;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ringlog_testkit::place;

/// Benchmarks for Ringlog.
#[derive(Parser)]
#[command(name = "perf", version)]
struct Arguments {
    /// Folder for data directories [default: target/perf]
    #[arg(long, global = true)]
    work: Option<PathBuf>,
    /// Folder with prebuilt `ringlog` and helper programs [default: build them]
    #[arg(long, global = true)]
    binaries: Option<PathBuf>,
    #[command(subcommand)]
    experiment: Experiment,
}

#[derive(Subcommand)]
enum Experiment {
    /// Run experiments from files in perf/experiments
    Run(bench::RunArguments),
    /// Compare Ringlog, Apache Kafka and a bare server that shows this machine's limit
    First(bench::Options),
    /// Compare throughput and p99.9 latency with Apache Kafka, in about three minutes
    Quick(bench::Options),
    /// Regenerate the reports of a folder of results
    Report(bench::ReportArguments),
    /// Compare the latencies of configurations (--vary) or of histogram logs on one page
    Compare(bench::CompareArguments),
}

fn main() -> ExitCode {
    ringlog_loadgen::abort_on_panic();
    let arguments = Arguments::parse();
    let place = place::Place::find(arguments.work, arguments.binaries);
    let outcome = place.and_then(|place| match arguments.experiment {
        Experiment::Run(arguments) => bench::run(&place, &arguments),
        Experiment::First(options) => bench::run_named(&place, "first", &options),
        Experiment::Quick(options) => bench::run_quick(&place, &options),
        Experiment::Report(arguments) => bench::run_report(&arguments),
        Experiment::Compare(arguments) => bench::run_compare(&place, &arguments),
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("perf: {failure}");
            ExitCode::FAILURE
        }
    }
}
