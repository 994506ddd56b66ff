//! Runs one script of Kafka's tools against an Apache broker with three log directories, against a
//! Ringlog that has taken them over, and against Apache Kafka again. All answers must be the same.
//! The metadata has a fourth directory, and each broker stops in the middle of a move.

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};
use serde_json::{Value, json};

use super::harness::{Cluster, Kind, Options, Topology, require, words};
use super::tools;
use crate::promises::Promises;

const ID: u8 = 1;
const PARTITIONS: usize = 6;
const RECORDS: u64 = 64_000;
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "log directories";
    let options = Options { further_log_dirs: 2, has_metadata_dir: true, ..Options::default() };
    let mut cluster = Cluster::start(workspace, &Topology::of(&[Kind::Kafka]), options)?;
    cluster.create_topic("moved", &format!("--partitions {PARTITIONS} --replication-factor 1"))?;
    let produce = format!("--topic moved --verify --messages {RECORDS}");
    cluster.loadgen.run("produce", cluster.any_address(), &words(&produce))?;
    let expected = script(&mut cluster)?;
    for (kind, name) in [(Kind::Ringlog, "Ringlog"), (Kind::Kafka, "Apache Kafka again")] {
        stop_during_moves(&mut cluster)?;
        cluster.start_broker(ID, kind)?;
        cluster.await_full_isrs()?;
        cluster.tool(tools::CONFIGS, &format!("--alter --broker {ID} --delete-config {RATE}"))?;
        for ((step, found), (_, expected)) in script(&mut cluster)?.iter().zip(&expected) {
            let is_same = found == expected;
            let text = if is_same { "the same".into() } else { format!("{found} for {expected}") };
            promises.row(&format!("{name}: {step}"), text, "as Apache Kafka".into(), is_same);
        }
        let consume = words("--topic moved --verify");
        let read = cluster.loadgen.run("consume", cluster.any_address(), &consume)?;
        promises.exactly(&format!("{name}: records kept"), read.messages, RECORDS);
    }
    Ok(())
}

/// Begins moves that are too slow to end, and stops the broker, which must leave a copy behind.
fn stop_during_moves(cluster: &mut Cluster<'_>) -> Result<(), Failure> {
    let dirs = cluster.log_dirs(ID);
    write_plan(cluster, (0..PARTITIONS).map(|index| &*dirs[(index + 2) % dirs.len()]))?;
    cluster.tool(tools::CONFIGS, &format!("--alter --broker {ID} --add-config {RATE}=1"))?;
    reassign(cluster, "--execute");
    let has_copy = || {
        let mut entries = dirs.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let found = entries.any(|it| it.file_name().to_string_lossy().ends_with("-future"));
        require(found, "no log directory has a -future copy")
    };
    cluster.wait_until("a move has begun", |_| has_copy())?;
    cluster.stop_broker(ID)?;
    has_copy()
}

/// Returns the name and the answer of each step. The replicas end in the same places each time.
fn script(cluster: &mut Cluster<'_>) -> Result<Vec<(&'static str, String)>, Failure> {
    let dirs = cluster.log_dirs(ID);
    let mut answers = Vec::new();
    // The first run begins with the places that Apache Kafka has chosen.
    for shift in [0, 1, 0] {
        write_plan(cluster, (0..PARTITIONS).map(|index| &*dirs[(index + shift) % dirs.len()]))?;
        let executed = reassign(cluster, "--execute");
        cluster.wait_until("the moves end", |cluster| {
            let text = reassign(cluster, "--verify");
            require(text.matches("completed successfully").count() == PARTITIONS, text)
        })?;
        if shift == 1 {
            answers.push(("--execute", executed));
            answers.push(("--verify", reassign(cluster, "--verify")));
            answers.push(("kafka-log-dirs", describe(cluster)?));
        }
    }
    write_plan(cluster, ["/nowhere"])?;
    answers.push(("an unknown directory", reassign(cluster, "--execute")));

    answers.push(("a cordon of an unknown directory", configure(cluster, "/nowhere")));
    answers.push(("a cordon", configure(cluster, &dirs[2])));
    write_plan(cluster, [&*dirs[2]])?;
    answers.push(("a move to a cordoned directory", reassign(cluster, "--execute")));
    let remove = format!("--alter --broker {ID} --delete-config cordoned.log.dirs");
    cluster.tool(tools::CONFIGS, &remove)?;
    answers.push(("kafka-log-dirs at the end", describe(cluster)?));
    Ok(answers)
}

/// Writes a plan that gives the partitions from 0 on these directories.
fn write_plan<'a>(
    cluster: &Cluster<'_>,
    dirs: impl IntoIterator<Item = &'a str>,
) -> Result<(), Failure> {
    let entry = |(index, dir): (usize, &str)| {
        let dirs = [dir];
        json!({"topic": "moved", "partition": index, "replicas": [ID], "log_dirs": dirs})
    };
    let entries: Vec<_> = dirs.into_iter().enumerate().map(entry).collect();
    let plan = json!({"version": 1, "partitions": entries});
    process::write_file(&cluster.folder().join("plan.json"), plan.to_string().as_bytes())
}

/// The output of a tool, whether it has failed or not, without Java's stack traces.
fn answer(result: Result<String, Failure>) -> String {
    let text = result.unwrap_or_else(|failure| failure.to_string());
    let lines = text.lines().filter(|line| !line.starts_with('\t'));
    lines.collect::<Vec<_>>().join("\n")
}

fn reassign(cluster: &mut Cluster<'_>, action: &str) -> String {
    answer(cluster.tool(tools::REASSIGN, &format!("--reassignment-json-file plan.json {action}")))
}

fn configure(cluster: &mut Cluster<'_>, cordoned: &str) -> String {
    let arguments = format!("--alter --broker {ID} --add-config cordoned.log.dirs={cordoned}");
    let text = answer(cluster.tool(tools::CONFIGS, &arguments));
    // The broker's own words after the exception's name may differ.
    let exceptions = text.split([' ', ':']).filter(|word| word.ends_with("Exception"));
    format!("{:?}, {:?}", text.contains("Completed"), exceptions.collect::<Vec<_>>())
}

/// The answer of `kafka-log-dirs`, sorted, because Kafka's order is that of a hash map.
fn describe(cluster: &mut Cluster<'_>) -> Result<String, Failure> {
    let text = cluster.tool(tools::LOG_DIRS, "--describe --topic-list moved")?;
    let mut answer: Value = serde_json::from_str(text.lines().last().unwrap_or_default())?;
    let dirs = answer["brokers"][0]["logDirs"].as_array_mut().ok_or("no directories")?;
    dirs.sort_by_key(|dir| dir["logDir"].to_string());
    for partitions in dirs.iter_mut().filter_map(|dir| dir["partitions"].as_array_mut()) {
        partitions.sort_by_key(Value::to_string);
    }
    Ok(answer.to_string())
}
