//! Three nodes lose their data directories, and `ringlog restore` rebuilds the cluster from the
//! bucket. A consumer group of librdkafka must continue where it had committed.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::process::Command;
use std::time::SystemTime;

use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use crate::cluster::{replicas, tools};
use crate::promises::Promises;
use crate::s3::S3;

const TOPIC: &str = "orders";
/// With a short local retention, even the newest records reach the bucket soon.
const LAYOUT: &str =
    "--partitions 3 --config remote.storage.enable=true --config local.retention.ms=1000";
/// The group reads up to here before the loss. The old cluster has the messages up to `BEFORE`, and
/// the restored one gets the rest.
const COMMITTED: u64 = 4000;
const BEFORE: u64 = 9000;
const ALL: u64 = 10_000;

/// Runs the part.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    let s3 = S3::start(workspace, Ipv4Addr::LOCALHOST)?;
    let settings = vec!["remote.log.manager.task.interval.ms=500"];
    let options = Options { settings, s3: Some(s3.endpoint), ..Options::default() };
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    cluster.create_topic(TOPIC, LAYOUT)?;
    produce(&cluster, 0..BEFORE)?;
    let mut read = consume(&cluster, &format!("-c {COMMITTED}"))?;
    let committed_at = SystemTime::now();
    promises.exactly(
        "messages that the group has read and committed",
        read.len() as u64,
        COMMITTED,
    );
    let described = describe(&mut cluster)?;
    cluster.wait_until("the bucket has all records and the offsets", |cluster| {
        let uploaded = cluster.offsets(TOPIC, "earliest-local")?;
        require(uploaded == cluster.offsets(TOPIC, "latest")?, "records are not uploaded")?;
        cluster.ids().into_iter().try_for_each(|id| has_backups_since(cluster, id, committed_at))
    })?;

    let ids = cluster.ids();
    for id in &ids {
        cluster.kill_broker(*id)?;
        fs::remove_dir_all(cluster.data(*id))?;
    }
    let mut command = cluster.ringlog_command(1);
    let options = command.iter().position(|word| word.starts_with("--")).expect("it has options");
    command.splice(options..options, ["restore".into(), "--yes".into()]);
    println!("{}", process::output_of(Command::new(&command[0]).args(&command[1..]))?);
    ids.iter().rev().try_for_each(|id| cluster.spawn_broker(*id, Kind::Ringlog))?;
    ids.iter().try_for_each(|id| cluster.await_serving(*id).map(drop))?;
    cluster.await_full_isrs()?;

    let found = describe(&mut cluster)?;
    let is_same = found == described;
    promises.row("the topic's id and settings", found, "as before".into(), is_same);
    produce(&cluster, BEFORE..ALL)?;
    read.extend(consume(&cluster, "-e")?);
    let distinct = BTreeSet::from_iter(read.iter().copied());
    let missed = (0..ALL).filter(|number| !distinct.contains(number)).count();
    promises.exactly("messages that the group has missed", missed as u64, 0);
    promises.exactly("messages that it has read twice", (read.len() - distinct.len()) as u64, 0);
    replicas::finish(cluster, promises)?;
    s3.verify(workspace, promises)
}

/// Writes these numbers, with themselves as keys.
fn produce(cluster: &Cluster<'_>, numbers: Range<u64>) -> Result<(), Failure> {
    let file = cluster.folder().join("numbers.txt");
    fs::write(&file, numbers.map(|it| format!("{it}:{it}\n")).collect::<String>())?;
    let line =
        format!("-P -b {} -t {TOPIC} -K : -X enable.idempotence=true -l", cluster.bootstrap());
    process::output_of(Command::new("kcat").args(words(&line)).arg(file)).map(drop)
}

/// Reads in the group until the kcat option `until` ends it. The consumer commits when it leaves.
fn consume(cluster: &Cluster<'_>, until: &str) -> Result<Vec<u64>, Failure> {
    let group = format!("-X auto.offset.reset=earliest {until} -q -G billing {TOPIC}");
    let text =
        process::run("timeout", words(&format!("120 kcat -b {} {group}", cluster.bootstrap())))?;
    Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// The first line of `kafka-topics --describe`.
fn describe(cluster: &mut Cluster<'_>) -> Result<String, Failure> {
    let text = cluster.tool(tools::TOPICS, &format!("--describe --topic {TOPIC}"))?;
    Ok(text.lines().next().unwrap_or_default().replace('\t', " "))
}

/// Fails unless all that this node backs up was in the bucket at some time after `since`.
fn has_backups_since(cluster: &Cluster<'_>, id: u8, since: SystemTime) -> Result<(), Failure> {
    let age_max = since.elapsed()?.as_secs_f64() - 2.0;
    let page = Page::scrape(cluster.http_address(id))?;
    let mut ages =
        page.samples.iter().filter(|((name, _), _)| name == "ringlog_backup_age_seconds");
    ages.try_for_each(|(series, age)| require(*age < age_max, format!("{series:?} is {age}")))
}
