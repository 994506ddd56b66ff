//! Sends the same requests to a cluster under Apache Kafka's controller and to one under Ringlog's.
//! After each step, Kafka's own classes build the metadata image from the controller's log. The two
//! images must be equal, apart from random ids and from offsets in the log.

use std::collections::BTreeSet;

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::harness::{
    Cluster, FIRST_CONTROLLER, Kind, Options, Partition, Quorum, Topology, require,
};
use super::tools::{self, CONFIGS, ELECTION, FEATURES, TOPICS};
use crate::promises::Promises;

type MetadataStep = (&'static str, fn(&mut Cluster<'_>) -> Result<(), Failure>);

/// The fields whose values differ between any two clusters.
const RANDOM_FIELDS: [&str; 5] =
    ["topicId=", "incarnationId=", "brokerEpoch=", "logDirs=[", "directories=["];

const STEPS: [MetadataStep; 14] = [
    ("brokers register", |_| Ok(())),
    ("topics are created", |it| {
        it.create_topic("a", "--replica-assignment 1:2:3,2:3:1,3:1:2")?;
        it.create_topic("b", "--replica-assignment 3:2 --config cleanup.policy=compact")?;
        it.create_topic("gone", "--partitions 4 --config retention.ms=5000")?;
        call(it, TOPICS, "--delete --topic gone")
    }),
    ("a topic grows", |it| {
        call(it, TOPICS, "--alter --topic b --partitions 2 --replica-assignment 3:2,1:2")
    }),
    ("settings change", |it| {
        call(it, CONFIGS, "--alter --topic a --add-config retention.ms=9000000,segment.ms=60000")?;
        call(it, CONFIGS, "--alter --topic a --delete-config segment.ms")?;
        call(it, CONFIGS, "--alter --broker-defaults --add-config log.retention.bytes=123456789")?;
        call(it, CONFIGS, "--alter --broker 2 --add-config log.cleaner.backoff.ms=9000")?;
        call(it, CONFIGS, "--alter --group g --add-config consumer.session.timeout.ms=50000")
    }),
    ("features change", |it| {
        call(it, FEATURES, "downgrade --feature transaction.version=1")?;
        call(it, FEATURES, "disable --feature group.version")?;
        call(it, FEATURES, "upgrade --feature transaction.version=2")
    }),
    ("a producer gets an id", |it| {
        let file = it.folder().join("record");
        let address = it.address(1).to_string();
        process::write_file(&file, b"one\n")?;
        let options = ["-P", "-t", "a", "-p", "0", "-X", "enable.idempotence=true", "-b", &address];
        process::output_of(std::process::Command::new("kcat").args(options).arg("-l").arg(file))
            .map(drop)
    }),
    ("a replica moves", |it| {
        it.reassign(|it| {
            if (it.topic.as_str(), it.index) == ("b", 1) {
                it.replicas = vec![3, 1];
            }
        })
    }),
    ("a broker stops", |it| it.stop_broker(3).map(drop)),
    ("it returns", |it| {
        it.start_broker(3, Kind::Ringlog).and_then(|_| it.await_full_isrs()).map(drop)
    }),
    ("the preferred replicas lead again", |it| it.elect_preferred()),
    ("a broker is killed", |it| {
        it.kill_broker(2)?;
        await_metadata(it, |partition| !partition.isr.contains(&2))
    }),
    ("the last replica in sync stops", |it| it.stop_broker(3).map(drop)),
    ("an unclean election", |it| {
        it.start_broker(2, Kind::Ringlog)?;
        await_metadata(it, |partition| partition.topic != "a" || partition.isr.contains(&2))?;
        call(it, ELECTION, "--election-type UNCLEAN --topic b --partition 0")
    }),
    ("a broker is unregistered", |it| {
        let arguments = format!("unregister --bootstrap-server {} --id 3", it.address(1));
        it.plain_tool(tools::CLUSTER, &arguments).map(drop)
    }),
];

fn call(cluster: &mut Cluster<'_>, class: &str, arguments: &str) -> Result<(), Failure> {
    // An Apache controller answers before the brokers know of the change, so a tool may have to
    // try again.
    cluster.wait_until(arguments, |cluster| cluster.tool(class, arguments).map(drop)).map(drop)
}

fn await_metadata(
    cluster: &mut Cluster<'_>,
    is_done: fn(&Partition) -> bool,
) -> Result<(), Failure> {
    let check = |it: &mut Cluster<'_>| require(it.partitions_at(1)?.iter().all(is_done), "not yet");
    cluster.wait_until("the in-sync replicas change", check).map(drop)
}

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "image";
    let theirs = play(workspace, Quorum::Apache)?;
    let ours = play(workspace, Quorum::Ringlog)?;
    for (((step, _), theirs), ours) in STEPS.iter().zip(theirs).zip(ours) {
        for record in theirs.difference(&ours) {
            println!("  {step}, only Apache:  {record}");
        }
        for record in ours.difference(&theirs) {
            println!("  {step}, only Ringlog: {record}");
        }
        let what = format!("records of {} that differ after: {step}", theirs.len());
        promises.exactly(&what, theirs.symmetric_difference(&ours).count() as u64, 0);
    }
    Ok(())
}

/// Runs all steps, and returns the image after each.
fn play(workspace: &Workspace, quorum: Quorum) -> Result<Vec<BTreeSet<String>>, Failure> {
    let topology = Topology { quorum, ..Topology::of(&[Kind::Ringlog; 3]) };
    let mut cluster = Cluster::start(workspace, &topology, Options::default())?;
    let log = cluster.data(FIRST_CONTROLLER).join("__cluster_metadata-0");
    let mut images = Vec::new();
    for (name, step) in STEPS {
        step(&mut cluster).map_err(|failure| format!("{quorum:?}: {name}: {failure}"))?;
        images.push(comparable(&cluster.plain_tool(tools::IMAGE, &log.display().to_string())?));
    }
    let first = log.join(format!("{:020}.log", 0));
    let arguments = format!("--cluster-metadata-decoder --files {}", first.display());
    let dump = cluster.plain_tool(tools::DUMP_LOG, &arguments)?;
    require(dump.contains("REGISTER_BROKER_RECORD") && !dump.contains("rror"), dump)?;
    Ok(images)
}

/// The records of an image without their random parts. A partition gets its topic's name. The
/// registration of the controller is left out, because it describes the program.
fn comparable(text: &str) -> BTreeSet<String> {
    let mut text = text.to_string();
    for line in text.clone().lines() {
        let topic =
            line.strip_prefix("TopicRecord(name='").and_then(|it| it.split_once("', topicId="));
        if let Some((name, id)) = topic {
            text = text.replace(
                &format!("topicId={}", id.trim_end_matches(')')),
                &format!("topic={name}"),
            );
        }
    }
    let blank = |line: &str| {
        RANDOM_FIELDS.iter().fold(line.to_string(), |line, field| {
            let Some((before, rest)) = line.split_once(field) else { return line };
            let end = if field.ends_with('[') { rest.find(']') } else { rest.find([',', ')']) };
            format!("{before}{field}{}", &rest[end.unwrap_or(0)..])
        })
    };
    text.lines().filter(|line| !line.starts_with("RegisterControllerRecord")).map(blank).collect()
}
