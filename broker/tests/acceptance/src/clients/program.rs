//! Runs client programs with a time limit and parses their results.
//!
//! `PROGRAM --bootstrap HOST:PORT --prefix PREFIX` must run the checks in [`CHECKS`] and print one
//! JSON [`Line`] for each. Its topic names must begin with the prefix. It must exit with status 0
//! even if checks fail. A check that the program does not report counts as failed.
//!
//! A program may also run those checks in [`MORE`] that its library supports. Kafka's command line
//! tools have their own checks instead, named `cli/TOOL/CASE`. The programs that `perf cluster`
//! runs read their topics' replication factor from the variable `REPLICATION_FACTOR` (default: 1).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

use ringlog_testkit::process::{Signal, Subprocess};
use ringlog_testkit::{Failure, process};
use rustix::process::{Pid, kill_process_group};
use serde::{Deserialize, Serialize};

use super::secure;

/// A program that runs longer than this is considered stuck and is killed.
const TIME_MAX: Duration = Duration::from_secs(240);

/// The mandatory checks, in report order. The part of a name before the slash is its family.
pub const CHECKS: [&str; 33] = [
    "codec/none",
    "codec/gzip",
    "codec/snappy",
    "codec/lz4",
    "codec/zstd",
    "acks/0",
    "acks/1",
    "acks/all",
    "idempotence",
    "headers",
    "nulls",
    "sizes",
    "partitions/1",
    "partitions/64",
    "seek/offset",
    "seek/timestamp",
    "seek/ends",
    "admin/create",
    "admin/describe",
    "admin/configs",
    "admin/partitions",
    "admin/offsets",
    "admin/delete-records",
    "admin/delete",
    "admin/cluster",
    "errors/unknown-topic",
    "errors/too-large",
    "errors/invalid-name",
    "errors/exists",
    "errors/out-of-range",
    "errors/bad-config",
    "errors/bad-partitions",
    "groups/eager",
];

/// The optional checks, which only some clients have an API for, in report order.
pub const MORE: [&str; 26] = [
    "admin/describe-many",
    "admin/configs-whole",
    "admin/configs-broker",
    "admin/config-resources",
    "admin/leader-epochs",
    "admin/log-dirs",
    "admin/producers",
    "admin/elect-leaders",
    "admin/reassignments",
    "admin/features",
    "admin/metadata-quorum",
    "groups/cooperative",
    "groups/static",
    "groups/consumer",
    "groups/consumer-range",
    "groups/consumer-static",
    "groups/migration",
    "groups/pattern",
    "groups/admin",
    "groups/admin-consumer",
    "transactions/commit",
    "transactions/abort",
    "transactions/offsets",
    "transactions/fencing",
    "transactions/timeout",
    "transactions/admin",
];

/// The name prefix of the checks of Kafka's command line tools.
pub const TOOLS: &str = "cli/";

/// The name of the failed check that is added when a program passes its checks but then fails.
const END: &str = "end";

/// A set of checks that has a broker, answers and results of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Suite {
    /// [`CHECKS`], [`MORE`] and the checks of Kafka's tools, without security.
    #[default]
    Open,
    /// The checks of [`secure`].
    Secure,
}

impl Suite {
    /// The names of the checks in report order, without those of Kafka's tools.
    pub fn checks(self) -> Vec<&'static str> {
        match self {
            Suite::Open => CHECKS.into_iter().chain(MORE).collect(),
            Suite::Secure => secure::checks().collect(),
        }
    }

    /// The suite that a check belongs to.
    pub fn of(check: &str) -> Suite {
        if Suite::Secure.checks().contains(&check) { Suite::Secure } else { Suite::Open }
    }

    /// What the names of the suite's files and tables end with.
    pub fn suffix(self) -> &'static str {
        match self {
            Suite::Open => "",
            Suite::Secure => "-secure",
        }
    }
}

/// Whether this is a valid name of a check.
pub fn is_known(check: &str) -> bool {
    CHECKS.contains(&check) || MORE.contains(&check) || check.starts_with(TOOLS)
}

/// Expands a list of check names and family names into check names.
pub fn named(asked: &[String]) -> Result<Vec<String>, Failure> {
    let known = [Suite::Open, Suite::Secure].map(Suite::checks).concat();
    let mut names = Vec::new();
    for name in asked {
        let is_meant = |check: &&&str| *check == name || family_of(check) == name;
        let meant: Vec<_> = known.iter().filter(is_meant).collect();
        names.extend(meant.iter().map(ToString::to_string));
        match (meant.is_empty(), is_known(name)) {
            (true, true) => names.push(name.clone()),
            (true, false) => return Err(format!("no such check: {name}").into()),
            _ => {}
        }
    }
    Ok(names)
}

/// The family of a check.
pub fn family_of(check: &str) -> &str {
    check.split_once('/').map_or(check, |(family, _)| family)
}

/// How a check ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The check passed.
    Pass,
    /// The client has no such feature.
    Absent,
    /// The check failed.
    Fail,
}

/// A client's report on one check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Line {
    /// The name of the check.
    pub check: String,
    /// The outcome of the check.
    pub result: Outcome,
    /// A description for people of the missing feature or the failure.
    pub detail: String,
    /// The broker's answer, in a form that is identical for any two correct brokers.
    pub answer: String,
}

/// One client's reports, by the name of the check.
pub type CheckResults = BTreeMap<String, Line>;

/// A client program and how to start it.
pub struct Program {
    /// The client's name in reports.
    pub name: &'static str,
    /// The client library's version.
    pub version: String,
    /// The program and its first arguments. Empty for kcat, which the harness drives itself.
    pub command: Vec<String>,
    /// Whether the program runs [`CHECKS`]. Kafka's command line tools do not.
    pub has_scenario: bool,
    /// Whether the program changes broker-wide settings, and so must run alone.
    pub is_alone: bool,
}

/// The parameters of a client run: the broker, a scratch folder and the selected checks.
pub struct Visit<'a> {
    /// The broker's first address.
    pub address: SocketAddr,
    /// A folder for files.
    pub folder: &'a Path,
    /// The checks to run. Empty means all.
    pub only: &'a [String],
}

impl Visit<'_> {
    /// Whether a check is selected.
    pub fn wants(&self, check: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|name| name == check)
    }
}

/// Runs a client program to its end and returns a line for each wanted check.
pub fn run(program: &Program, visit: &Visit<'_>) -> CheckResults {
    let mut reported = CheckResults::new();
    let ended = play(program, visit, &mut reported);
    let trouble = ended.as_ref().err().map_or("said nothing of it".into(), ToString::to_string);
    for check in CHECKS.iter().filter(|check| program.has_scenario && visit.wants(check)) {
        reported.entry((*check).to_string()).or_insert_with(|| failed(check, &trouble));
    }
    if ended.is_err() && !reported.values().any(|line| line.result == Outcome::Fail) {
        reported.insert(END.to_string(), failed(END, &trouble));
    }
    reported
}

/// Creates the report of a failed check.
pub fn failed(check: &str, detail: &str) -> Line {
    let check = check.to_string();
    let detail = detail.to_string();
    Line { check, result: Outcome::Fail, detail, answer: String::new() }
}

fn play(program: &Program, visit: &Visit<'_>, reported: &mut CheckResults) -> Result<(), Failure> {
    let mut command = program.command.clone();
    let arguments = ["--bootstrap", &visit.address.to_string(), "--prefix", program.name];
    command.extend(arguments.map(String::from));
    if !visit.only.is_empty() {
        command.extend(["--only".into(), visit.only.join(",")]);
    }
    let (text, ended) = output_of(program.name, &command, visit.folder)?;
    for line in text.lines().filter(|line| line.starts_with('{')) {
        let line: Line = serde_json::from_str(line).map_err(|error| format!("{line}: {error}"))?;
        if !is_known(&line.check) {
            return Err(format!("speaks of an unknown check: {}", line.check).into());
        }
        if reported.insert(line.check.clone(), line.clone()).is_some() {
            return Err(format!("speaks twice of {}", line.check).into());
        }
    }
    ended
}

/// Runs a client's command with a time limit. Returns what it printed, and how it ended.
pub fn output_of(
    name: &str,
    words: &[String],
    folder: &Path,
) -> Result<(String, Result<(), Failure>), Failure> {
    let [output, errors] = ["out", "err"].map(|ending| folder.join(format!("{name}.{ending}")));
    File::create(&output).and(File::create(&errors))?;
    let mut command = process::tethered("");
    let client = Subprocess::spawn(name, command.args(words).process_group(0), &output, &errors)?;
    let group = Pid::from_raw(client.id() as i32).expect("a process id is positive");
    let ended = client.finish(TIME_MAX).map(drop);
    if ended.is_err() {
        // The client may have left processes of its own.
        let _ = kill_process_group(group, Signal::KILL);
    }
    Ok((fs::read_to_string(&output)?, ended))
}

#[cfg(test)]
mod tests {
    use ringlog_testkit::TemporaryFolder;

    use super::*;

    fn results_of(name: &'static str, script: &str) -> CheckResults {
        let folder = TemporaryFolder::empty();
        let command = ["sh", "-c", script, "sh"].map(String::from).to_vec();
        let version = String::new();
        let has_scenario = true;
        let is_alone = false;
        let program = Program { name, version, command, has_scenario, is_alone };
        let only = ["nulls".to_string(), "sizes".to_string()];
        let address = ([127, 0, 0, 1], 1).into();
        run(&program, &Visit { address, folder: folder.path(), only: &only })
    }

    const NULLS: &str =
        r#"echo '{"check":"nulls","result":"pass","detail":"","answer":"a"}'; echo noise"#;

    #[test]
    fn what_a_program_does_not_say_has_failed() {
        let reported = results_of("says-one", NULLS);
        assert_eq!(reported["nulls"].result, Outcome::Pass);
        assert_eq!(reported["sizes"], failed("sizes", "said nothing of it"));
        assert_eq!(reported.len(), 2);
        let reported = results_of("dies", &format!("{NULLS}; echo last words >&2; exit 3"));
        assert_eq!(reported["nulls"].result, Outcome::Pass);
        assert!(reported["sizes"].detail.contains("last words"), "{reported:?}");
    }

    #[test]
    fn checks_are_named_alone_or_by_their_family() {
        let asked = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            named(&names).map_err(|failure| failure.to_string())
        };
        assert_eq!(asked(&["nulls", "seek/ends"]).unwrap(), ["nulls", "seek/ends"]);
        assert_eq!(asked(&["acks"]).unwrap(), ["acks/0", "acks/1", "acks/all"]);
        assert!(asked(&["groups"]).unwrap().contains(&"groups/static".to_string()));
        assert_eq!(asked(&["cli/kafka-topics/list"]).unwrap(), ["cli/kafka-topics/list"]);
        assert_eq!(asked(&["naughts"]).unwrap_err(), "no such check: naughts");
    }

    #[test]
    fn a_bad_end_after_all_is_said_is_a_failure() {
        let sizes = NULLS.replace("nulls", "sizes");
        let reported = results_of("ends-well", &format!("{NULLS}; {sizes}"));
        assert_eq!(reported.len(), 2, "{reported:?}");
        let reported = results_of("ends-badly", &format!("{NULLS}; {sizes}; exit 3"));
        assert_eq!(reported[END].result, Outcome::Fail);
    }

    #[test]
    fn what_nobody_asked_for_is_a_failure() {
        let reported = results_of("says-other", &NULLS.replace("nulls", "naughts"));
        assert!(reported["nulls"].detail.contains("unknown check: naughts"));
        let reported = results_of("says-twice", &format!("{NULLS}; {NULLS}"));
        assert!(reported["sizes"].detail.contains("twice"));
    }
}
