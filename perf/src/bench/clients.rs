//! Runs `ringlog-loadgen` and reads its report.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command as Process;

use ringlog_testkit::load::Running;
use ringlog_testkit::place::Place;
use ringlog_testkit::{Failure, process};
use serde_json::Value;

use super::figures::{self, Figures, Moved};
use super::spec::{Broker, Command, Kind, Workload};

/// The result of one run of the load generator.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The figures extracted from the report.
    pub figures: Figures,
    /// The amount of data transferred, if the report gives it.
    pub moved: Option<Moved>,
    /// The load generator's JSON report.
    pub report: Value,
    /// The command line.
    pub command: String,
}

/// How long a run is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pace {
    /// Seconds of warm-up before the measurement.
    pub warmup: f64,
    /// Seconds measured.
    pub seconds: f64,
}

/// The broker and topic that a client uses, and the cores that it runs on.
pub struct Target<'a> {
    /// The broker.
    pub address: SocketAddr,
    /// The topic.
    pub topic: &'a str,
    /// The client's cores, in `taskset -c` syntax. Empty means no pinning.
    pub cpus: &'a str,
    /// Where [`Clients::run`] writes an HdrHistogram log, if it should.
    pub hdr_log: Option<&'a Path>,
}

/// Runs the load generator, which must already be built.
pub struct Clients<'a> {
    /// Where programs are.
    pub place: &'a Place,
}

impl Clients<'_> {
    /// Runs a workload to its end.
    pub fn run(
        &self,
        broker: &Broker,
        workload: &Workload,
        target: &Target<'_>,
        pace: Pace,
    ) -> Result<Outcome, Failure> {
        let name = workload.command.loadgen().ok_or("this workload runs no load generator")?;
        let mut words = words_of(&format!("{} {}", workload.options, broker.load));
        if let Some(path) = target.hdr_log {
            words.extend(["--hdr-log".into(), path.display().to_string()]);
        }
        // Add no duration to a sweep, which times its own steps, or to a run with `--messages`.
        let is_counted = words.iter().any(|word| word == "--messages");
        if workload.command != Command::Sweep && !is_counted {
            words.extend(timed(pace));
        }
        self.loadgen(name, &for_kind(words, broker), target)
    }

    /// Fills the topic before a run. `line` holds the options for `ringlog-loadgen produce`.
    pub fn prepare(&self, broker: &Broker, line: &str, target: &Target<'_>) -> Result<(), Failure> {
        self.loadgen("produce", &for_kind(words_of(line), broker), target).map(drop)
    }

    /// Runs the load generator.
    fn loadgen(
        &self,
        name: &str,
        words: &[String],
        target: &Target<'_>,
    ) -> Result<Outcome, Failure> {
        let mut command = self.loadgen_command(name, words, target, false);
        let text = process::output_of(&mut command)?;
        let unreadable = |error| format!("the load generator's JSON: {error}\n{text}");
        let report: Value = serde_json::from_str(text.trim()).map_err(unreadable)?;
        let moved = Moved::of_loadgen(&report);
        if moved.is_none() && report.get("steps").is_none() {
            return Err(format!("{} transferred no messages:\n{text}", shown(&command)).into());
        }
        let figures = figures::of_loadgen(&report);
        Ok(Outcome { figures, moved, report, command: shown(&command) })
    }

    /// Starts a background load that lasts for the workload's warm-up and measurement. Call this
    /// from the main thread only; see [`process`].
    pub fn start_beside(
        &self,
        line: &str,
        target: &Target<'_>,
        pace: Pace,
    ) -> Result<Running, Failure> {
        let mut words = words_of(line);
        if words.is_empty() {
            return Err("expected a workload of the load generator".into());
        }
        let name = words.remove(0);
        words.extend(timed(Pace { warmup: 0.0, seconds: pace.warmup + pace.seconds }));
        Running::start(&mut self.loadgen_command(&name, &words, target, true))
    }

    fn loadgen_command(
        &self,
        name: &str,
        words: &[String],
        target: &Target<'_>,
        is_idle: bool,
    ) -> Process {
        let program = self.place.binaries().join("ringlog-loadgen");
        let mut command = pinned(target.cpus, is_idle);
        command.arg(program).arg(name).args(["--bootstrap", &target.address.to_string(), "--json"]);
        if !words.iter().any(|word| word == "--topic") {
            command.args(["--topic", target.topic]);
        }
        command.args(words);
        command
    }
}

/// Adds the load generator arguments that this kind of broker needs.
fn for_kind(mut words: Vec<String>, broker: &Broker) -> Vec<String> {
    if broker.kind == Kind::Ceiling {
        words.push("--bare".into());
    }
    words
}

/// A command prefix that applies `cpus` and idle priority, and kills the client when `perf` exits.
fn pinned(cpus: &str, is_idle: bool) -> Process {
    let mut command = process::tethered(cpus);
    if is_idle {
        command.args(["chrt", "--idle", "0"]);
    }
    command
}

/// Splits a command line at whitespace. Quotes are not supported.
pub fn words_of(text: &str) -> Vec<String> {
    text.split_whitespace().map(String::from).collect()
}

fn timed(pace: Pace) -> Vec<String> {
    words_of(&format!("--warmup {} --duration {}", pace.warmup, pace.seconds))
}

/// Formats a command as a person would type it, without the `setpriv` wrapper.
fn shown(command: &Process) -> String {
    let words = command.get_args().map(|word| word.to_string_lossy());
    let words: Vec<_> = words.skip_while(|word| word == "--pdeathsig" || word == "KILL").collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_shown_as_they_are_typed() {
        let mut command = pinned("1", true);
        command.args(["ringlog-loadgen", "produce"]);
        assert_eq!(shown(&command), "taskset -c 1 chrt --idle 0 ringlog-loadgen produce");
    }
}
