//! A librdkafka client that checks a broker.
//!
//! ```text
//! build: cargo build --release --locked        (in this folder; a workspace of its own)
//! start: client-rdkafka --bootstrap HOST:PORT --prefix PREFIX [--only CHECK,CHECK]
//!        client-rdkafka --attempts FILE        (see broker/tests/clients/README.md)
//! ```
//!
//! The program prints one line per check: `{"check","result","detail","answer"}`. The answer
//! contains nothing specific to a broker or a run, so the answers of two brokers can be compared.
//! The program creates all its topics with librdkafka's admin client, and their names begin with
//! the prefix. The exit status is 0 even if checks fail. Features that the `rdkafka` crate does not
//! expose are not tested (the offset of the largest timestamp, IncrementalAlterConfigs).

#![forbid(unsafe_code)]
// This lint is meant for the broker's state machines. This program runs in real time.
#![allow(clippy::disallowed_methods)]

mod admin;
mod attempts;
mod broker;
mod failures;
mod flow;
mod groups;
mod records;
mod transactions;

use std::process::ExitCode;
use std::time::Instant;

use broker::Broker;

type Failure = Box<dyn std::error::Error>;

/// The result of a check: the broker's answer, or an error.
type Answer = Result<String, Failure>;

#[derive(Clone, Copy)]
struct Check {
    name: &'static str,
    run: fn(&Broker) -> Answer,
}

/// Returns `answer` if it equals `wanted`, and an error otherwise.
fn expect(answer: String, wanted: &str) -> Answer {
    if answer == wanted {
        Ok(answer)
    } else {
        Err(format!("answered {answer:?}, expected {wanted:?}").into())
    }
}

fn run(check: &Check, broker: &Broker) {
    let began = Instant::now();
    let (result, detail, answer) = match (check.run)(broker) {
        Ok(answer) => ("pass", format!("{} ms", began.elapsed().as_millis()), answer),
        Err(failure) => ("fail", failure.to_string(), String::new()),
    };
    let name = check.name;
    let line = serde_json::json!({
        "check": name, "result": result, "detail": detail, "answer": answer,
    });
    println!("{line}");
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str| {
        let at = arguments.iter().position(|argument| argument == name)?;
        arguments.get(at + 1).cloned()
    };
    if let Some(path) = value("--attempts") {
        attempts::play(&path);
        return ExitCode::SUCCESS;
    }
    let (Some(bootstrap), Some(prefix)) = (value("--bootstrap"), value("--prefix")) else {
        eprintln!("usage: client-rdkafka --bootstrap HOST:PORT --prefix PREFIX [--only CHECK,...]");
        return ExitCode::FAILURE;
    };
    let only = value("--only").unwrap_or_default();
    let chosen: Vec<&str> = only.split(',').filter(|name| !name.is_empty()).collect();
    let broker = match Broker::new(bootstrap, prefix) {
        Ok(broker) => broker,
        Err(error) => {
            eprintln!("client-rdkafka: {error}");
            return ExitCode::FAILURE;
        }
    };
    let checks =
        [records::CHECKS, admin::CHECKS, failures::CHECKS, groups::CHECKS, transactions::CHECKS];
    for check in checks.concat() {
        if chosen.is_empty() || chosen.contains(&check.name) {
            run(&check, &broker);
        }
    }
    ExitCode::SUCCESS
}
