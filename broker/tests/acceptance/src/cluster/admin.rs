//! Runs Kafka's admin tools on replicated topics and checks their effects. In each topic, each of
//! the three brokers leads one partition, so that every broker is tested in every role.

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use ringlog_testkit::{Failure, process};
use serde_json::{Value, json};

use super::harness::{Cluster, FIRST_CONTROLLER, require, words};
use super::tools;
use crate::promises::Promises;

/// The replication throttle, in bytes per second.
const THROTTLE: u64 = 1_000_000;
const RECORD_BYTES: u64 = 1000;
const BATCH_RECORDS: u64 = 50;
const ON_ALL_BROKERS: &str = "--replica-assignment 1:2:3,2:3:1,3:1:2";

/// Runs all checks.
pub fn run(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "admin";
    throttled_reassignment(cluster, promises)?;
    delete_records(cluster, promises)?;
    topic_life(cluster, promises)?;
    nearest_replica(cluster, promises)?;
    quorum_and_features(cluster, promises)?;
    if cluster.quorum().is_combined() { Ok(()) } else { join_by_snapshot(cluster, promises) }
}

/// Writes this many records to each of a topic's first three partitions.
fn produce(cluster: &Cluster<'_>, topic: &str, records: u64) -> Result<(), Failure> {
    (0..3).try_for_each(|partition| produce_to(cluster, topic, partition, records))
}

fn produce_to(
    cluster: &Cluster<'_>,
    topic: &str,
    partition: u64,
    records: u64,
) -> Result<(), Failure> {
    let file = cluster.folder().join("records.txt");
    fs::write(&file, ("x".repeat(RECORD_BYTES as usize) + "\n").repeat(records as usize))?;
    let arguments = format!(
        "-P -b {} -t {topic} -p {partition} -X batch.num.messages={BATCH_RECORDS} \
         -X linger.ms=100 -X message.timeout.ms=60000 -X max.in.flight=1 -l",
        cluster.bootstrap()
    );
    process::output_of(std::process::Command::new("kcat").args(words(&arguments)).arg(file))
        .map(drop)
}

/// Records as kcat shows them, with `offset` and the `broker` that served them.
fn consume(cluster: &Cluster<'_>, arguments: &str) -> Result<Vec<Value>, Failure> {
    let command =
        format!("60 kcat -C -J -X fetch.wait.max.ms=50 -b {} {arguments}", cluster.bootstrap());
    let text = process::run("timeout", words(&command))?;
    Ok(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Replicates each broker's partition to the next broker under a throttle, and checks the rate.
fn throttled_reassignment(
    cluster: &mut Cluster<'_>,
    promises: &mut Promises,
) -> Result<(), Failure> {
    const RECORDS: u64 = 10_000;
    let mut targets = cluster.create_topic("throttled", "--replica-assignment 1,2,3")?;
    produce(cluster, "throttled", RECORDS)?;
    for it in &mut targets {
        it.replicas.push(it.replicas[0] % 3 + 1);
    }
    cluster.reassignment(&format!("--execute --throttle {THROTTLE}"), &targets)?;
    let began = Instant::now();
    let mut times = BTreeMap::new();
    cluster.wait_until("the new replicas are in sync", |cluster| {
        for it in cluster.partitions_at(1)? {
            if it.topic == "throttled" && it.isr.len() == 2 {
                times.entry(it.replicas).or_insert(began.elapsed());
            }
        }
        require(times.len() == targets.len(), format!("only {times:?}"))
    })?;
    for (replicas, time) in times {
        let share = (RECORDS * RECORD_BYTES) as f64 / time.as_secs_f64() / THROTTLE as f64;
        let from = cluster.kind(replicas[0]);
        let to = cluster.kind(replicas[1]);
        let what = format!("rate from {from:?} to {to:?}, over the throttle");
        // A slow machine may stay far below the throttle, but none may exceed it.
        promises.at_most(&what, share, 1.5, "×");
    }
    cluster.await_full_isrs()?;
    let verified = cluster.reassignment("--verify", &targets)?;
    require(verified.contains("Clearing broker-level throttles"), verified)
}

/// The log start moves into the middle of a batch; then a new replica copies the log and leads.
fn delete_records(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    const RECORDS: u64 = 4 * BATCH_RECORDS;
    const START: u64 = BATCH_RECORDS + 17;
    cluster.create_topic("trimmed", "--replica-assignment 1:2,2:3,3:1")?;
    produce(cluster, "trimmed", RECORDS)?;
    let partitions =
        [0, 1, 2].map(|it| json!({"topic": "trimmed", "partition": it, "offset": START}));
    fs::write(
        cluster.folder().join("trim.json"),
        json!({"version": 1, "partitions": partitions}).to_string(),
    )?;
    let output = cluster.tool(tools::DELETE_RECORDS, "--offset-json-file trim.json")?;
    require(output.matches(&format!("low_watermark: {START}")).count() == 3, output)?;
    for leader in ["an old follower", "a new replica"] {
        cluster.reassign(|it| {
            if it.topic == "trimmed" {
                it.replicas = (0..3).map(|step| (it.replicas[0] + step) % 3 + 1).collect();
            }
        })?;
        let read = consume(cluster, "-e -t trimmed")?.len() as u64;
        promises.exactly(
            &format!("records after DeleteRecords, from {leader}"),
            read,
            3 * (RECORDS - START),
        );
    }
    Ok(())
}

/// Partitions are added, a setting is changed, and the topic is deleted and created again.
fn topic_life(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    cluster.create_topic("reborn", "--partitions 1")?;
    cluster.tool(tools::TOPICS, "--alter --topic reborn --partitions 3")?;
    cluster.await_partitions("partitions are added", |all| {
        all.iter().filter(|it| it.topic == "reborn").count() == 3
    })?;
    produce(cluster, "reborn", 100)?;
    promises.exactly(
        "records after adding partitions",
        consume(cluster, "-e -t reborn")?.len() as u64,
        300,
    );

    cluster.tool(tools::TOPICS, "--delete --topic reborn")?;
    cluster.create_topic("reborn", ON_ALL_BROKERS)?;
    produce(cluster, "reborn", 50)?;
    promises.exactly(
        "records of a topic created again",
        consume(cluster, "-e -t reborn")?.len() as u64,
        150,
    );

    cluster.tool(tools::CONFIGS, "--alter --topic reborn --add-config max.message.bytes=500")?;
    cluster.wait_until("every leader applies max.message.bytes", |cluster| {
        (0..3).try_for_each(|partition| match produce_to(cluster, "reborn", partition, 1) {
            Ok(()) => Err("a large record is accepted".into()),
            Err(error) => require(error.to_string().contains("too large"), error),
        })
    })?;
    promises.note("a changed topic setting", "applied by every broker".into());
    Ok(())
}

/// KIP-392: a consumer reads all partitions from the broker in its own rack.
fn nearest_replica(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    cluster.create_topic("nearest", ON_ALL_BROKERS)?;
    produce(cluster, "nearest", 50)?;
    for id in cluster.ids() {
        let records = consume(cluster, &format!("-c 150 -t nearest -X client.rack=rack-{id}"))?;
        let near = records.iter().filter(|it| it["broker"] == id).count() as u64;
        promises.exactly(
            &format!("records read in the rack of {:?} {id}", cluster.kind(id)),
            near,
            150,
        );
    }
    Ok(())
}

fn quorum_and_features(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let quorum = cluster.tool(tools::QUORUM, "describe --replication")?;
    promises.exactly(
        "observers of the metadata quorum",
        quorum.matches("Observer").count() as u64,
        if cluster.quorum().is_combined() { 0 } else { 3 },
    );
    let features = cluster.tool(tools::FEATURES, "describe")?;
    let has_level = |(name, level): &(&str, i16)| {
        let finalized = format!("FinalizedVersionLevel: {level}");
        features.lines().any(|it| it.contains(name) && it.contains(&finalized))
    };
    let count =
        [("share.version", 2), ("streams.version", 1)].into_iter().filter(has_level).count();
    promises.exactly("features of share and streams groups at their defaults", count as u64, 2);
    Ok(())
}

/// Restarts a broker with an empty disk. Once the active controller has a snapshot, an observer
/// with an empty metadata log must fetch that snapshot.
fn join_by_snapshot(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    cluster.wait_until("the controller has a snapshot", |cluster| {
        let mut files =
            fs::read_dir(cluster.data(FIRST_CONTROLLER).join("__cluster_metadata-0"))?.flatten();
        let is_snapshot =
            |name: &str| name.ends_with(".checkpoint") && !name.starts_with(&"0".repeat(20));
        require(files.any(|it| is_snapshot(&it.file_name().to_string_lossy())), "it has none")
    })?;
    let kind = cluster.kind(1);
    cluster.stop_broker(1)?;
    // This clears the eligible leader replicas, which bumps the partition epochs that the leaders
    // need to expand the ISRs again.
    cluster.tool(tools::CONFIGS, "--alter --topic throttled --add-config min.insync.replicas=1")?;
    fs::remove_dir_all(cluster.data(1))?;
    let time = cluster.start_broker(1, kind)?;
    cluster.elect_preferred()?;
    promises.note("a broker with an empty disk joins by FetchSnapshot", format!("{time:.1?}"));
    Ok(())
}
