//! `cargo acceptance clients`: runs every Kafka client against each configuration of Ringlog.
//!
//! Each configuration gets a fresh broker. The brokers run in parallel, because the clients mostly
//! wait. The client programs run the same scenario, two at a time, each on its own topics. Programs
//! that change broker settings run alone. Then the broker is stopped cleanly, and `kafka-dump-log`
//! checks its files.
//!
//! Apache Kafka passes the scenario (`--server kafka`), which validates it. Ringlog must give the
//! same answers as Kafka, except for the differences that are listed with their reasons.
//!
//! With `--secure`, the clients run the checks of [`secure`] against a secured broker.

mod answers;
pub mod install;
mod kcat;
mod kcat_group;
pub mod program;
mod report;
mod secure;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::anyhow;
use clap::ValueEnum;
use program::{CheckResults, Line, Outcome, Program, Suite, Visit};
use report::Results;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use crate::broker::{Kind, Setup};
use crate::dump;
use crate::kcat::{CODECS, MESSAGES};

const PARTITIONS: &str = "num.partitions=4";
/// Small segments, so that files are rolled, indexed and snapshotted; the largest record fits.
const SEGMENT: &str = "log.segment.bytes=2097152";
const PERF_RECORDS: u64 = 200_000;
const PERF_RECORD_BYTES: u64 = 100;
/// Broker settings that shorten the default delays of groups and transactions.
const PACE: [&str; 4] = [
    "group.initial.rebalance.delay.ms=300",
    "group.consumer.min.heartbeat.interval.ms=300",
    "group.consumer.heartbeat.interval.ms=300",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=500",
];
/// How many client programs run against one broker at the same time.
const PROGRAMS_AT_ONCE: usize = 2;
/// Prefixes of the partition directories for which the expected number of records is known.
const COUNTED: [&str; 2] = ["kcat-codec-", "perf-"];

/// The options of `cargo acceptance clients`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Shard counts to test, with one broker for each
    #[arg(long, value_delimiter = ',', default_value = "1,2")]
    shards: Vec<u16>,
    /// The broker to test; with `kafka`, its answers are saved as the expected ones
    #[arg(long, default_value = "ringlog")]
    server: ServerName,
    /// Check TLS, SASL and refusals, in place of the usual checks
    #[arg(long)]
    secure: bool,
    /// Only these clients
    #[arg(long, value_delimiter = ',')]
    client: Vec<String>,
    /// Only these checks, or families of checks
    #[arg(long, value_delimiter = ',')]
    check: Vec<String>,
    /// Save the results, and regenerate the table in broker/tests/clients/README.md from them
    #[arg(long, conflicts_with_all = ["client", "check"])]
    write_readme: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ServerName {
    Ringlog,
    Kafka,
}

impl Arguments {
    fn suite(&self) -> Suite {
        if self.secure { Suite::Secure } else { Suite::Open }
    }

    /// Whether all clients run all checks, with no filter.
    fn is_whole(&self) -> bool {
        self.client.is_empty() && self.check.is_empty()
    }
}

/// The results for one broker configuration.
struct Shown {
    reported: BTreeMap<String, CheckResults>,
    /// What went wrong with the broker itself or its files.
    problems: Vec<String>,
}

struct Clients<'a> {
    workspace: &'a Workspace,
    kafka: &'a Kafka,
    programs: Vec<Program>,
    suite: Suite,
    only: Vec<String>,
}

/// A run of all clients against one broker configuration.
struct Combination<'a> {
    clients: &'a Clients<'a>,
    kind: &'a Kind,
    /// The position among the combinations, which names the broker's folder.
    index: usize,
}

/// Runs all clients against all configurations. Returns an error if anything failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let suite = arguments.suite();
    let only = program::named(&arguments.check)?;
    if let Some(check) = only.iter().find(|check| Suite::of(check) != suite) {
        return Err(format!("--secure runs all checks of security and no others: {check}").into());
    }
    let kinds = kinds_of(arguments);
    let kafka = Kafka::fetch(workspace)?;
    let programs = install::programs(workspace, &kafka, &arguments.client)?;
    let clients = Clients { workspace, kafka: &kafka, programs, suite, only };
    let mut problems = Vec::new();
    let mut runs = Vec::new();
    for (kind, shown) in kinds.iter().zip(clients.all_combinations(&kinds)) {
        let shown = shown.map_err(|failure| format!("{kind}: {failure}"))?;
        let of_kind = |text: &String| format!("{kind}: {text}");
        problems.extend(shown.problems.iter().map(of_kind));
        runs.push(shown.reported);
    }
    match arguments.server {
        ServerName::Kafka => answers::keep(workspace, suite, &runs[0], arguments.check.is_empty())?,
        ServerName::Ringlog => problems.extend(compared(workspace, arguments, &kinds, &runs)?),
    }
    let names = kinds.iter().map(ToString::to_string).collect();
    let results = Results::of(suite, &clients.programs, names, &runs);
    println!("\n{}", results.markdown());
    match (arguments.server, arguments.write_readme) {
        (ServerName::Kafka, _) => problems.extend(results.regressions(&Results::default())),
        (ServerName::Ringlog, true) => results.write(workspace)?,
        (ServerName::Ringlog, false) => {
            problems.extend(results.regressions(&Results::listed(workspace, suite)?));
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(format!("{} problems:\n  {}", problems.len(), problems.join("\n  ")).into())
}

fn kinds_of(arguments: &Arguments) -> Vec<Kind> {
    if arguments.server == ServerName::Kafka {
        return vec![Kind::Kafka];
    }
    arguments.shards.iter().map(|&shards| Kind::Ringlog { shards }).collect()
}

/// The broker settings that the clients' scenario expects.
pub fn settings() -> Vec<&'static str> {
    let mut settings = vec![PARTITIONS, SEGMENT];
    settings.extend(PACE);
    settings
}

/// Returns a message for each unexpected difference between Ringlog's answers and Kafka's.
fn compared(
    workspace: &Workspace,
    arguments: &Arguments,
    kinds: &[Kind],
    runs: &[BTreeMap<String, CheckResults>],
) -> Result<Vec<String>, Failure> {
    let of_kafka = answers::of_kafka(workspace, arguments.suite())?;
    let listed = answers::differences(workspace, arguments.suite())?;
    let mut is_seen = vec![false; listed.len()];
    let mut problems = Vec::new();
    for (kind, reported) in kinds.iter().zip(runs) {
        let has_all = arguments.check.is_empty();
        let found = answers::compare(&of_kafka, &listed, &mut is_seen, reported, has_all);
        problems.extend(found.iter().map(|text| format!("{kind}: {text}")));
    }
    if arguments.is_whole() {
        problems.extend(answers::stale(&listed, &is_seen));
    }
    Ok(problems)
}

impl Clients<'_> {
    fn all_combinations(&self, kinds: &[Kind]) -> Vec<anyhow::Result<Shown>> {
        std::thread::scope(|scope| {
            let begin = |(index, kind)| {
                let combination = Combination { clients: self, kind, index };
                let run = move || match self.suite {
                    Suite::Open => combination.run(),
                    Suite::Secure => combination.run_secure(),
                };
                scope.spawn(move || run().map_err(|failure| anyhow!("{failure}")))
            };
            let begun: Vec<_> = kinds.iter().enumerate().map(begin).collect();
            begun.into_iter().map(|thread| thread.join().expect("no thread panicked")).collect()
        })
    }
}

impl Combination<'_> {
    fn print(&self, text: &str) {
        println!("{}: {text}", self.kind);
    }

    fn folder(&self) -> Result<TemporaryFolder, Failure> {
        TemporaryFolder::new(self.clients.workspace.work(), &format!("clients-{}", self.index))
    }

    /// Like [`Combination::run`], for the checks of [`secure`].
    fn run_secure(&self) -> Result<Shown, Failure> {
        let workspace = self.clients.workspace;
        let folder = self.folder()?;
        let setup = Setup::new(workspace, *self.kind, folder.path());
        let site = secure::Site::new(workspace, self.kind, setup.port)?;
        let settings = site.settings();
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let setup = Setup { settings: &settings, is_measured: false, ..setup };
        let server = setup.start()?;
        site.admit_user()?;
        let visit =
            Visit { address: setup.address(), folder: folder.path(), only: &self.clients.only };
        let reported = self.run_programs(|program| secure::run(workspace, &site, program, &visit));
        server.stop()?;
        Ok(Shown { reported, problems: Vec::new() })
    }

    /// Runs all checks against one broker. Returns an error only if the broker fails to start or
    /// dies. Failed checks are part of the result.
    fn run(&self) -> Result<Shown, Failure> {
        let folder = self.folder()?;
        let settings = settings();
        let setup = Setup::new(self.clients.workspace, *self.kind, folder.path());
        let setup = Setup { settings: &settings, ..setup };
        let mut server = setup.start()?;
        let mut problems = Vec::new();
        let mut note = |name: &str, result: Result<String, Failure>| match result {
            Ok(detail) => self.print(&format!("pass  {name}: {detail}")),
            Err(failure) => {
                self.print(&format!("FAIL  {name}: {failure}"));
                problems.push(format!("{name}: {failure}"));
            }
        };
        let visit =
            Visit { address: setup.address(), folder: folder.path(), only: &self.clients.only };
        let mut reported = self.run_programs(|program| {
            if program.command.is_empty() {
                kcat::run(self.clients.kafka, &visit)
            } else {
                program::run(program, &visit)
            }
        });
        server.check_alive()?;
        note("kcat -L", brokers_shown(&setup));
        let mut sent = reported.get(kcat::PREFIX).map_or(0, sent_by_kcat);
        if let Some(tools) = self.tools_of(&mut reported) {
            self.tell(tools, "kafka-producer-perf-test/many", self.producer_perf(&setup));
            self.tell(tools, "kafka-get-offsets/many", self.offsets(&setup));
            sent += PERF_RECORDS;
        }
        server.check_alive()?;
        let log = server.log.clone();
        note("clean stop", server.stop().map(|()| "done".to_string()));
        if let Some(tools) = self.tools_of(&mut reported) {
            for name in dump::CHECK_NAMES {
                let expected = (name == "log").then_some(sent);
                let check = format!("kafka-dump-log/{}", name.replace(' ', "-"));
                self.tell(tools, &check, self.dump(&setup.data(), name, expected));
            }
        }
        if !problems.is_empty() || reported.values().flat_map(CheckResults::values).any(is_failed) {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            self.print(&format!("the end of the broker's log:\n{}", process::tail(&text)));
        }
        Ok(Shown { reported, problems })
    }

    /// The results to which the tool checks in this file are added. `None` if they are not wanted.
    fn tools_of<'b>(
        &self,
        reported: &'b mut BTreeMap<String, CheckResults>,
    ) -> Option<&'b mut CheckResults> {
        reported.get_mut(install::KAFKA_CLI).filter(|_| self.clients.only.is_empty())
    }

    /// Records the result of a Kafka tool. Its output varies, so only success is compared.
    fn tell(&self, reported: &mut CheckResults, name: &str, result: Result<String, Failure>) {
        let check = format!("{}{name}", program::TOOLS);
        let line = match result {
            Ok(detail) => {
                self.print(&format!("pass  {name}: {detail}"));
                let check = check.clone();
                let answer = "well".to_string();
                Line { check, result: Outcome::Pass, detail, answer }
            }
            Err(failure) => {
                self.print(&format!("FAIL  {name}: {failure}"));
                program::failed(&check, &failure.to_string())
            }
        };
        reported.insert(check, line);
    }

    /// Runs all client programs: first in parallel, then those that need exclusive use, one by one.
    fn run_programs(
        &self,
        play: impl Fn(&Program) -> CheckResults + Sync,
    ) -> BTreeMap<String, CheckResults> {
        let all = Mutex::new(BTreeMap::new());
        for (is_alone, at_once) in [(false, PROGRAMS_AT_ONCE), (true, 1)] {
            let programs = &self.clients.programs;
            let these = programs.iter().filter(|program| program.is_alone == is_alone);
            let waiting: Mutex<VecDeque<&Program>> = Mutex::new(these.collect());
            let next = || waiting.lock().expect("no thread panicked").pop_front();
            let work = || {
                while let Some(program) = next() {
                    let reported = self.played(program, &play);
                    all.lock()
                        .expect("no thread panicked")
                        .insert(program.name.to_string(), reported);
                }
            };
            std::thread::scope(|scope| {
                for _ in 0..at_once {
                    scope.spawn(work);
                }
            });
        }
        all.into_inner().expect("no thread panicked")
    }

    fn played(&self, program: &Program, play: impl Fn(&Program) -> CheckResults) -> CheckResults {
        let began = Instant::now();
        let reported = play(program);
        let count = |outcome| reported.values().filter(|line| line.result == outcome).count();
        let passed = count(Outcome::Pass);
        let absent = count(Outcome::Absent);
        let mut text = format!("{}: {passed} pass, {absent} absent", program.name);
        text += &format!(" ({:.1} s)", began.elapsed().as_secs_f64());
        for line in reported.values().filter(|line| is_failed(line)) {
            text += &format!("\n  FAIL  {} {}: {}", program.name, line.check, line.detail);
        }
        self.print(&text);
        reported
    }

    fn producer_perf(&self, setup: &Setup<'_>) -> Result<String, Failure> {
        let mut command = self.clients.kafka.tool("org.apache.kafka.tools.ProducerPerformance");
        command.args(["--bootstrap-server", &setup.address().to_string(), "--topic", "perf"]);
        command.args(["--num-records", &PERF_RECORDS.to_string(), "--throughput", "-1"]);
        command.args(["--record-size", &PERF_RECORD_BYTES.to_string()]);
        command.args(["--command-property", "acks=all"]);
        let (is_success, text) = process::everything_of(&mut command)?;
        let summary = text.lines().rfind(|line| line.contains(" records sent, "));
        let wanted = format!("{PERF_RECORDS} records sent, ");
        match summary {
            Some(line) if is_success && line.starts_with(&wanted) && !has_errors(&text) => {
                Ok(line.to_string())
            }
            _ => Err(format!("unexpected output:\n{}", process::tail(&text)).into()),
        }
    }

    /// The offsets that the broker lists must add up to what the performance test sent.
    fn offsets(&self, setup: &Setup<'_>) -> Result<String, Failure> {
        let mut command = self.clients.kafka.tool("org.apache.kafka.tools.GetOffsetShell");
        command.args(["--bootstrap-server", &setup.address().to_string(), "--topic", "perf"]);
        let text = process::output_of(&mut command)?;
        let end_of = |line: &str| line.rsplit(':').next().and_then(|end| end.parse::<u64>().ok());
        let sum: u64 = text.lines().filter_map(end_of).sum();
        if sum == PERF_RECORDS {
            Ok(format!("end offsets add up to {sum}"))
        } else {
            Err(format!("end offsets add up to {sum}, sent were {PERF_RECORDS}:\n{text}").into())
        }
    }

    fn dump(&self, data: &Path, name: &str, records: Option<u64>) -> Result<String, Failure> {
        let dumped = dump::check(self.clients.kafka, data, name, &COUNTED)?;
        match records {
            Some(sent) if sent != dumped.records => {
                Err(format!("{} records on disk, sent were {sent}", dumped.records).into())
            }
            Some(sent) => Ok(format!("{} files, {sent} records counted", dumped.files)),
            None => Ok(format!("{} files", dumped.files)),
        }
    }
}

fn is_failed(line: &Line) -> bool {
    line.result == Outcome::Fail
}

/// The number of records that kcat wrote in the codec checks that passed.
fn sent_by_kcat(reported: &CheckResults) -> u64 {
    let is_sent = |codec: &&&str| {
        reported.get(&format!("codec/{codec}")).is_some_and(|line| line.result == Outcome::Pass)
    };
    CODECS.iter().filter(is_sent).count() as u64 * MESSAGES
}

fn brokers_shown(setup: &Setup<'_>) -> Result<String, Failure> {
    let shown = crate::kcat::list(setup.address())?;
    if shown == 1 {
        Ok(format!("brokers shown: {shown}"))
    } else {
        Err(format!("brokers shown: {shown}, expected: 1").into())
    }
}

/// Whether a Kafka tool printed an error, which it can do and still exit with status 0. The warning
/// about a topic that is being auto-created is ignored, because the tool retries.
fn has_errors(text: &str) -> bool {
    let is_error = |line: &str| ["Exception", "ERROR", "WARN"].iter().any(|w| line.contains(w));
    text.lines().any(|line| is_error(line) && !line.contains("reported a recoverable issue"))
}
