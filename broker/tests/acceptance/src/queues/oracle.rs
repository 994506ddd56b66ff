//! Runs the same programs against Apache Kafka and against Ringlog, and compares their transcripts.
//! Each line of a transcript has a question, a tab and the answer.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use super::Arguments;
use super::workers::Queue;
use crate::broker::{Kind, Setup};
use crate::clients::install;
use crate::clients::install::Python;
use crate::cluster::tools;
use crate::cluster::tools::Tools;
use crate::exactly_once::programs::Programs;
use crate::promises::Promises;

/// Settings of both brokers. They shorten waits, lower the limits so that a script can reach them,
/// and keep members that send no heartbeats in their groups until the tools have seen them.
const SETTINGS: [&str; 21] = [
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "share.coordinator.state.topic.num.partitions=3",
    "group.initial.rebalance.delay.ms=0",
    "log.cleaner.backoff.ms=500",
    "errors.deadletterqueue.auto.create.topics.enable=true",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.heartbeat.interval.ms=500",
    "group.share.max.session.timeout.ms=600000",
    "group.share.session.timeout.ms=600000",
    "group.share.assignment.interval.ms=0",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.max.size=3",
    "group.share.max.share.sessions=64",
    "group.streams.min.heartbeat.interval.ms=500",
    "group.streams.heartbeat.interval.ms=500",
    "group.streams.max.session.timeout.ms=600000",
    "group.streams.session.timeout.ms=600000",
    "group.streams.assignment.interval.ms=0",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.max.size=3",
];
/// The questions to which Ringlog gives another answer on purpose, with that answer.
const DIFFERENCES: [(&str, &str); 9] = [
    // Apache Kafka also delivers the deleted records of the batch that holds the log's start.
    ("deleted-records: after DeleteRecords before offset 6", "[6x1, 7x1, 8x1, 9x1, 10x1, 11x1]"),
    // Apache Kafka answers UNKNOWN_TOPIC_OR_PARTITION.
    (
        "session-partitions: a deleted topic in the session",
        "lock 30000 [partition 0 UNKNOWN_TOPIC_ID ack NONE]",
    ),
    // Apache Kafka has counted this delivery in some runs, and not in others.
    (
        "disconnect: another member, after the connection has closed",
        "lock 60000 [partition 0 NONE ack NONE batches [0-2] acquired [0-2x2]]",
    ),
    // The others are additions of Kafka 4.4 to streams groups.
    ("streams-requests: an instance id", "INVALID_REQUEST"),
    ("streams-requests: task offsets", "INVALID_REQUEST"),
    ("streams-requests: warm-up tasks", "INVALID_REQUEST"),
    (
        "streams-members: the first member is told to give up tasks",
        "2 active, 0 standby, epoch raised: false",
    ),
    (
        "kafka-streams-groups: 6. --describe --group GROUP --state",
        "GROUP COORDINATOR (ID) ASSIGNOR STATE #MEMBERS | streams-tool ADDRESS (1) Stable 1",
    ),
    (
        "kafka-streams-groups: 7. --describe --group GROUP-idle --state",
        "Error: Streams group 'streams-tool-idle' has no active members. | GROUP COORDINATOR (ID) \
         ASSIGNOR STATE #MEMBERS | streams-tool-idle ADDRESS (1) Empty 0",
    ),
];
/// The calls of both tools. `GROUP` has a member, `GROUP-idle` has none, and both read `TOPIC`.
const TOOL_CALLS: [&str; 14] = [
    "--list",
    "--list --state",
    "--describe --group GROUP",
    "--describe --group GROUP --offsets --verbose",
    "--describe --group GROUP --members",
    "--describe --group GROUP --state",
    "--describe --group GROUP-idle --state",
    "--reset-offsets --group GROUP TOPIC --to-earliest --execute",
    "--reset-offsets --group GROUP-idle TOPIC --to-latest --dry-run",
    "--reset-offsets --group GROUP-idle TOPIC --to-earliest --execute",
    "--describe --group GROUP-idle",
    "--delete-offsets --group GROUP-idle TOPIC",
    "--delete --group GROUP-idle",
    "--list",
];
/// Each tool's name and class, the group that `Queues.java` leaves for it, and its topic option.
const TOOLS: [(&str, &str, &str, &str); 2] = [
    ("kafka-share-groups", tools::SHARE_GROUPS, "share-tool", "--topic"),
    ("kafka-streams-groups", tools::STREAMS_GROUPS, "streams-tool", "--input-topic"),
];
/// The prefix of the topics and groups of `Queues.java`, which it removes from its answers.
const PREFIX: &str = "queues.";
const PROGRAM_WAIT_MAX: Duration = Duration::from_secs(600);

/// Runs the part `clients`.
pub fn clients(
    workspace: &Workspace,
    arguments: &Arguments,
    found: &mut Promises,
) -> Result<(), Failure> {
    let kafka = Kafka::fetch(workspace)?;
    let programs = install::share_scripts(workspace, &kafka)?;
    compare(workspace, arguments, "answers-kafka.txt", found, |address, folder| {
        let with = |command: &[String], name: &str| {
            [command, &[address.to_string(), name.into()]].concat()
        };
        let commands = [
            ("franz-go", Queue::new(workspace, address, "franz-go")?.command("script")),
            ("confluent-kafka", with(&programs.python, "confluent-kafka")),
            ("java", with(&programs.java, PREFIX)),
        ];
        let mut transcript = String::new();
        for (name, command) in commands {
            transcript += &Subprocess::start(name, &command, folder)?.finish(PROGRAM_WAIT_MAX)?;
        }
        Ok(transcript + &ask_tools(&mut Tools::start(workspace, &kafka, folder)?, address))
    })
}

/// Runs the part `streams`.
pub fn streams(
    workspace: &Workspace,
    arguments: &Arguments,
    found: &mut Promises,
) -> Result<(), Failure> {
    let programs = Programs::install(workspace, Python::CURRENT)?;
    compare(workspace, arguments, "results-kafka.txt", found, |address, folder| {
        let state = folder.join("state").display().to_string();
        let options = ["--application", "shop", "--state", &state];
        let command = programs.ours(512, folder, "protocols", address, &options);
        Subprocess::start("protocols", &command, folder)?.finish(PROGRAM_WAIT_MAX)
    })
}

fn ask_tools(tools: &mut Tools, address: SocketAddr) -> String {
    let mut transcript = String::new();
    for (tool, class, group, topic) in TOOLS {
        for (number, call) in (1..).zip(TOOL_CALLS) {
            let name = format!("{PREFIX}{group}");
            let line = call.replace("GROUP", &name).replace("TOPIC", &format!("{topic} {name}"));
            let output = tools.call(class, &format!("--bootstrap-server {address} {line}"));
            let output = output.unwrap_or_else(|failure| failure.to_string());
            let output = output.replace(&address.to_string(), "ADDRESS").replace(PREFIX, "");
            // The lists also have the groups of the other stories, in no particular order.
            let mut lines: Vec<_> = output.lines().filter(|line| !line.trim().is_empty()).collect();
            if call.starts_with("--list") {
                lines.retain(|line| line.contains(group));
                lines.sort_unstable();
            }
            let text = lines.join(" | ").split_whitespace().collect::<Vec<_>>().join(" ");
            transcript += &format!("{tool}: {number}. {call}\t{text}\n");
        }
    }
    transcript
}

/// Lets `ask` make a transcript on each broker. A quick run takes Apache Kafka's from `file`.
fn compare(
    workspace: &Workspace,
    arguments: &Arguments,
    file: &str,
    promises: &mut Promises,
    ask: impl Fn(SocketAddr, &Path) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let ringlog = Kind::Ringlog { shards: 2 };
    let transcript_of = |kind: Kind, name: &str| -> Result<String, Failure> {
        println!("    {name}");
        let folder = TemporaryFolder::new(workspace.work(), &format!("{}-{name}", promises.part))?;
        let setup = Setup::new(workspace, kind, folder.path());
        let flags = &["--http-listen", "none", "--cpus", "none", "--spin-micros", "0"];
        let setup = Setup { settings: &SETTINGS, arguments: flags, is_measured: false, ..setup };
        let server = setup.start()?;
        let transcript = ask(setup.address(), setup.folder);
        server.stop()?;
        transcript
    };
    let saved = workspace.root().join("broker/tests/clients/queues").join(file);
    let theirs = if arguments.quick && !arguments.save_answers {
        fs::read_to_string(&saved)?
    } else {
        transcript_of(Kind::Kafka, "kafka")?
    };
    if arguments.save_answers {
        process::write_file(&saved, theirs.as_bytes())?;
    }
    let ours = transcript_of(ringlog, "ringlog")?;
    judge(&answers(&theirs)?, &answers(&ours)?, promises);
    Ok(())
}

type Answers<'a> = BTreeMap<&'a str, &'a str>;

fn answers(transcript: &str) -> Result<Answers<'_>, Failure> {
    let mut all = Answers::new();
    for line in transcript.lines() {
        let (question, answer) = line.split_once('\t').ok_or(format!("malformed line: {line}"))?;
        if all.insert(question, answer).is_some() {
            return Err(format!("a transcript has this question twice: {question}").into());
        }
    }
    Ok(all)
}

fn judge(theirs: &Answers<'_>, ours: &Answers<'_>, promises: &mut Promises) {
    let mut equal = 0;
    for question in theirs.keys().chain(ours.keys().filter(|it| !theirs.contains_key(*it))) {
        let [kafka, found] = [theirs, ours].map(|all| *all.get(question).unwrap_or(&"no answer"));
        let (promise, is_kept) = match DIFFERENCES.iter().find(|(known, _)| known == question) {
            Some((_, ours)) => (format!("{ours}, and not Kafka's {kafka}"), found == *ours),
            None if question.ends_with("FAILED") => ("no failure on either broker".into(), false),
            None if found != kafka => (format!("as Kafka: {kafka}"), false),
            None => {
                equal += 1;
                continue;
            }
        };
        promises.row(question, found.into(), promise, is_kept);
    }
    let found = format!("{equal} of {}", theirs.len());
    promises.row("answers equal to Apache Kafka's", found, "all others".into(), equal > 0);
}
