//! `cargo acceptance commands`: checks that Ringlog's commands give the same facts as Kafka's own
//! tools, on Ringlog and on Apache Kafka.
//!
//! Each comparison turns the output of both sides into sorted lines of the same form.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::Child;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, process, wait_until};
use serde_json::Value;

use crate::broker::{Kind, Setup};
use crate::kcat::CODECS;
use crate::promises::Promises;

const SETTINGS: [&str; 2] =
    ["offsets.topic.num.partitions=4", "group.initial.rebalance.delay.ms=0"];
/// How many messages each of the two topics gets with each codec.
const MESSAGES: usize = 40;
const CONSUMER: &str = "consumer.ConsoleConsumer";
const GROUPS: &str = "consumer.group.ConsumerGroupCommand";

/// Runs the experiment. Returns an error if a fact differs.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    let kafka = Kafka::fetch(workspace)?;
    let kinds = [Kind::Ringlog { shards: 2 }, Kind::Kafka];
    let mut promises = Promises::default();
    for (kind, name) in kinds.into_iter().zip(["on Ringlog", "on Apache Kafka"]) {
        println!("{name}");
        promises.part = name;
        let temporary = TemporaryFolder::new(workspace.work(), "commands")?;
        let folder = temporary.path();
        let arguments = &["--http-listen", "none", "--memory", "256M"];
        let setup = Setup::new(workspace, kind, folder);
        let setup = Setup { settings: &SETTINGS, arguments, is_measured: false, ..setup };
        let server = setup.start()?;
        let ringlog = workspace.binaries().join("ringlog");
        let address = setup.address().to_string();
        let mut suite = Suite { kafka: &kafka, ringlog, address, folder, promises: &mut promises };
        let time = suite.messages()?;
        suite.topics(time)?;
        suite.groups()?;
        suite.resets(time)?;
        server.stop()?;
    }
    promises.report(workspace, &machine, "commands")
}

struct Suite<'a> {
    kafka: &'a Kafka,
    ringlog: PathBuf,
    address: String,
    folder: &'a Path,
    promises: &'a mut Promises,
}

/// A JSON value as Kafka's tools print it.
fn word(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        Value::Array(all) => all.iter().map(word).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// The named fields of a JSON object, separated by spaces.
fn fields(object: &Value, names: &[&str]) -> String {
    names.iter().map(|name| word(&object[*name])).collect::<Vec<_>>().join(" ")
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// For each partition of each topic or group: its owner's name and the named fields.
fn partitions(owners: &Value, names: &[&str]) -> Vec<String> {
    let lines = items(owners).flat_map(|owner| {
        items(&owner["partitions"])
            .map(|it| format!("{} {}", word(&owner["name"]), fields(it, names)))
    });
    lines.collect()
}

/// These columns of the lines of a table, without its headings.
fn columns(table: &str, wanted: &[usize]) -> Vec<String> {
    let rows = table.lines().filter(|line| !line.starts_with("GROUP")).filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let cells: Option<Vec<&str>> = wanted.iter().map(|at| words.get(*at).copied()).collect();
        Some(cells?.join(" "))
    });
    rows.collect()
}

impl Suite<'_> {
    fn our_command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.ringlog);
        command.args(words.split_whitespace()).args(["--bootstrap-server", &self.address]);
        command
    }

    fn their_command(&self, class: &str, words: &str) -> Command {
        let mut command = self.kafka.tool(&format!("org.apache.kafka.tools.{class}"));
        command.args(["--bootstrap-server", &self.address]).args(words.split_whitespace());
        command
    }

    /// Runs one of Ringlog's commands, and returns its lines of JSON as one array.
    fn our_lines(&self, words: &str) -> Result<Value, Failure> {
        let text = process::output_of(self.our_command(words).arg("--json"))?;
        Ok(Value::Array(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?))
    }

    fn ours(&self, words: &str) -> Result<Value, Failure> {
        Ok(self.our_lines(words)?[0].clone())
    }

    fn theirs(&self, class: &str, words: &str) -> Result<String, Failure> {
        process::output_of(&mut self.their_command(class, words))
    }

    fn feed(&self, mut command: Command, input: &str) -> Result<(), Failure> {
        let path = self.folder.join("input");
        File::create(&path)?.write_all(input.as_bytes())?;
        let status = command.stdin(File::open(&path)?).stdout(Stdio::null()).status()?;
        if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
    }

    fn same(&mut self, what: &str, mut ours: Vec<String>, mut theirs: Vec<String>) {
        ours.sort();
        theirs.sort();
        let is_same = ours == theirs && !ours.is_empty();
        if !is_same {
            println!("Ringlog's command: {ours:#?}\nKafka's tool: {theirs:#?}");
        }
        let found = format!("{} lines", ours.len());
        self.promises.row(what, found, format!("the same {} lines", theirs.len()), is_same);
    }

    /// Writes the same messages with both producers, and reads them with both consumers. Returns a
    /// time between the messages.
    fn messages(&mut self) -> Result<i64, Failure> {
        for topic in ["ours", "theirs"] {
            let create = format!("topic create --topic {topic} --partitions 5 --if-not-exists");
            eventually(|| self.ours(&format!("{create} --config retention.ms=7200000")))?;
        }
        let mut for_theirs = String::new();
        for codec in CODECS {
            let line = |index| format!("{}{index}=välue {index} {codec}\n", "k".repeat(index % 9));
            let lines: Vec<String> = (0..MESSAGES).map(line).collect();
            let flags = format!("--key-separator = --header by={codec} --compression {codec}");
            self.feed(self.our_command(&format!("produce --topic ours {flags}")), &lines.concat())?;
            for_theirs.extend(lines.iter().map(|line| format!("by:{codec}\t{line}")));
        }
        let flags = "--topic theirs --compression-codec lz4 --reader-property parse.key=true \
                     --reader-property key.separator== --reader-property parse.headers=true";
        self.feed(self.their_command("ConsoleProducer", flags), &for_theirs)?;
        let ours = self.our_lines("consume --topic ours")?;
        let theirs = self.our_lines("consume --topic theirs")?;
        let placed = |all: &Value| {
            let names = ["partition", "offset", "key", "value", "headers"];
            items(all).map(|it| fields(it, &names)).collect()
        };
        self.same("the partition and offset of each message", placed(&ours), placed(&theirs));

        let shown = ["timestamp", "partition", "offset", "headers", "key"];
        let shown = shown.map(|it| format!("--formatter-property print.{it}=true")).join(" ");
        let count = 2 * MESSAGES * CODECS.len();
        let flags =
            format!("--include ours|theirs --from-beginning --max-messages {count} {shown}");
        let printed =
            self.theirs(CONSUMER, &format!("{flags} --group done --timeout-ms 120000"))?;
        let read = items(&ours).chain(items(&theirs)).map(|it| {
            let [time, partition, offset, key, value] =
                ["timestamp", "partition", "offset", "key", "value"].map(|name| word(&it[name]));
            let header = fields(&it["headers"][0], &["name", "value"]).replace(' ', ":");
            let workspace = format!("Partition:{partition}\tOffset:{offset}");
            format!("CreateTime:{time}\t{workspace}\t{header}\t{key}\t{value}")
        });
        let printed = printed.lines().filter(|line| line.starts_with("CreateTime"));
        self.same(
            "the messages that are read",
            read.collect(),
            printed.map(String::from).collect(),
        );
        let middle = items(&ours).find(|it| word(&it["value"]).ends_with("snappy"));
        Ok(middle.and_then(|it| it["timestamp"].as_i64()).ok_or("a message is missing")?)
    }

    fn topics(&mut self, time: i64) -> Result<(), Failure> {
        let path = self.folder.join("trim.json");
        let trim = r#"{"version":1,"partitions":[{"topic":"ours","partition":1,"offset":3}]}"#;
        process::write_file(&path, trim.as_bytes())?;
        let mut trim = self.their_command("DeleteRecordsCommand", "--offset-json-file");
        process::output_of(trim.arg(&path))?;

        let topics = self.ours("topic describe")?;
        let described = self.theirs("TopicCommand", "--describe")?;
        let (of_topics, of_partitions): (Vec<_>, Vec<_>) =
            described.lines().partition(|line| line.contains("TopicId:"));
        let ours = partitions(&topics, &["partition", "leader", "replicas", "isr"]);
        self.same(
            "leaders and replicas",
            ours,
            columns(&of_partitions.join("\n"), &[1, 3, 5, 7, 9]),
        );
        let summaries = self.ours("topic list")?;
        let names = ["name", "id", "partitions", "replication_factor"];
        let ours = items(&summaries).map(|it| fields(it, &names)).collect();
        self.same("topics", ours, columns(&of_topics.join("\n"), &[1, 3, 5, 7]));

        let offsets = |suite: &Self, flags: &str| -> Result<Vec<String>, Failure> {
            let text = suite.theirs("GetOffsetShell", flags)?;
            Ok(text.lines().map(|line| line.replace(':', " ")).collect())
        };
        for (field, flags) in [("start_offset", "--time earliest"), ("end_offset", "--time latest")]
        {
            let theirs = offsets(self, flags)?;
            self.same(&field.replace('_', " "), partitions(&topics, &["partition", field]), theirs);
        }
        let mut first = Vec::new();
        for index in 0..5 {
            let flags = format!("--partition {index} --since {time} --max-messages 1");
            let message = self.ours(&format!("consume --topic ours {flags}"))?;
            first.push(format!("ours {}", fields(&message, &["partition", "offset"])));
        }
        let theirs = offsets(self, &format!("--topic ours --time {time}"))?;
        self.same("the first offset after a time", first, theirs);

        let text = self.theirs("LogDirsCommand", "--describe")?;
        let sizes: Value = serde_json::from_str(text.lines().last().unwrap_or_default())?;
        let sizes = items(&sizes["brokers"][0]["logDirs"][0]["partitions"]);
        let sizes = sizes.map(|it| fields(it, &["partition", "size"]).replace('-', " "));
        self.same("sizes", partitions(&topics, &["partition", "size_bytes"]), sizes.collect());
        Ok(())
    }

    /// Compares a group of each protocol that has a member, and a group that lags.
    fn groups(&mut self) -> Result<(), Failure> {
        self.ours("group reset --group late --topic ours --topic theirs:0,2 --to-offset 7 --yes")?;
        let mut members = Vec::new();
        for protocol in ["classic", "consumer"] {
            let flags = format!(
                "--topic ours --from-beginning --group {protocol} --command-property \
                 group.protocol={protocol} --command-property auto.commit.interval.ms=200"
            );
            let mut command = self.their_command(CONSUMER, &flags);
            members.push(Child(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?));
            wait_until(&format!("the group {protocol} has read everything"), || {
                let group = &self.ours(&format!("group describe --group {protocol}"))?[0];
                Ok(items(&group["partitions"]).filter(|it| it["lag"] == 0).count() == 5)
            })?;
        }
        let groups = self.ours("group list")?;
        let ours = items(&groups).map(|it| fields(it, &["name", "kind", "state"]).to_lowercase());
        let theirs = columns(&self.theirs(GROUPS, "--list --type --state")?, &[0, 1, 2]);
        self.same("groups", ours.collect(), theirs.iter().map(|it| it.to_lowercase()).collect());
        let ours = partitions(
            &groups,
            &["topic", "partition", "committed", "end_offset", "lag", "member"],
        );
        let theirs = self.theirs(GROUPS, "--describe --all-groups")?;
        let theirs = theirs.lines().filter(|line| !line.contains("no active members"));
        let theirs = columns(&theirs.collect::<Vec<_>>().join("\n"), &[0, 1, 2, 3, 4, 5, 6]);
        self.same("committed offsets, lag and owners", ours, theirs);
        let ours = items(&groups).flat_map(|group| items(&group["members"])).map(|it| {
            let count = items(&it["assignment"]["ours"]).count();
            format!("{} /{} {count}", word(&it["id"]), fields(it, &["host", "client_id"]))
        });
        let theirs =
            self.theirs(GROUPS, "--describe --members --group classic --group consumer")?;
        self.same("members", ours.collect(), columns(&theirs, &[1, 2, 3, 4]));
        Ok(())
    }

    fn resets(&mut self, time: i64) -> Result<(), Failure> {
        let message = format!("consume --topic ours --since {time} --max-messages 1 --print time");
        let date = process::output_of(&mut self.our_command(&message))?;
        let by_date = format!("--to-datetime {}", date.trim());
        for target in ["--to-earliest", "--to-latest", "--to-offset 40", "--shift-by -5", &by_date]
        {
            // Without --yes, the command prints its plan and fails.
            let mut preview =
                self.our_command(&format!("group reset --group late {target} --json"));
            let plan: Value = serde_json::from_slice(&preview.output()?.stdout)?;
            let ours = items(&plan["partitions"])
                .map(|it| fields(it, &["topic", "partition", "new_offset"]));
            let flags = format!("--reset-offsets --group late --all-topics --dry-run {target}");
            let theirs = columns(&self.theirs(GROUPS, &flags)?, &[1, 2, 3]);
            let what = format!("a reset with {}", target.split(' ').next().unwrap_or(target));
            self.same(&what, ours.collect(), theirs);
        }
        self.ours("group delete --group late")?;
        let left = ["classic", "consumer", "done"].map(String::from).to_vec();
        let theirs = columns(&self.theirs(GROUPS, "--list")?, &[0]);
        self.same("the groups after a deletion", left, theirs);
        Ok(())
    }
}
