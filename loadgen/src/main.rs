//! `ringlog-loadgen`: generates load for any Kafka-compatible broker and verifies what it reads.
#![forbid(unsafe_code)]
// This program is a client, so it uses clocks, sockets and files directly.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ringlog_loadgen::machine::VERSION;
use ringlog_loadgen::options::{
    Common, ConsumeOptions, EndToEndOptions, MixOptions, ProduceOptions, SweepOptions,
};
use ringlog_loadgen::report::Report;
use ringlog_loadgen::{Error, consume, end_to_end, mix, produce, sweep};
use serde::Serialize;

/// Generates load for a Kafka-compatible broker, measures latency, and verifies what it reads.
///
/// The exit code is 0 on success, 1 if the run or a check failed, and 2 if the options are invalid.
#[derive(Parser)]
#[command(name = "ringlog-loadgen", version = VERSION)]
struct Cli {
    #[command(subcommand)]
    workload: Workload,
}

#[derive(Subcommand)]
enum Workload {
    /// Write messages and measure how long their acknowledgements take
    Produce(ProduceOptions),
    /// Read messages, measure how long fetches take, and check what is read
    Consume(ConsumeOptions),
    /// Write and read at the same time, and measure how long messages take to arrive
    EndToEnd(EndToEndOptions),
    /// Write and read in one run: producers, consumers at the tail, and readers of older data
    Mix(MixOptions),
    /// Write at rising rates until the broker cannot keep up or latency exceeds a limit
    Sweep(SweepOptions),
}

fn main() -> ExitCode {
    ringlog_shard::panics::abort_on_panic();
    match Cli::parse().workload {
        Workload::Produce(options) => run(&options.common, produce::run(&options)),
        Workload::Consume(options) => run(&options.common, consume::run(&options)),
        Workload::Mix(options) => run(&options.common, mix::run(&options)),
        Workload::EndToEnd(options) => run(&options.common, end_to_end::run(&options)),
        Workload::Sweep(options) => find_knee(&options),
    }
}

fn run<Options: Serialize>(common: &Common, workload: Result<Report<Options>, Error>) -> ExitCode {
    match workload {
        Ok(report) => {
            tell(if common.json { report.json() } else { report.text() }, report.is_success())
        }
        Err(error) => refuse(&error),
    }
}

fn find_knee(options: &SweepOptions) -> ExitCode {
    let common = &options.produce.common;
    match sweep::run(options) {
        Ok(sweep) => {
            tell(if common.json { sweep.json() } else { sweep.text() }, sweep.is_success())
        }
        Err(error) => refuse(&error),
    }
}

fn tell(text: String, is_success: bool) -> ExitCode {
    println!("{text}");
    if is_success { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

fn refuse(error: &Error) -> ExitCode {
    eprintln!("ringlog-loadgen: {error}");
    ExitCode::from(if matches!(error, Error::Usage(_)) { 2 } else { 1 })
}
