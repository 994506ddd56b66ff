//! Runs one script against Apache Kafka with its test plugin `LocalTieredStorage`, and against
//! Ringlog with an S3 server. The answers must be equal, except for Kafka's known mistakes.

mod script;

use std::fs;
use std::net::Ipv4Addr;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, free_ports};
use script::{Script, TRY_AGAIN};

use super::stream;
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology};
use crate::promises::Promises;
use crate::s3::S3;

/// Settings of both brokers.
const SETTINGS: [&str; 5] = [
    stream::SETTING,
    "remote.log.manager.task.interval.ms=200",
    "log.retention.check.interval.ms=200",
    "log.initial.task.delay.ms=0",
    "log.segment.delete.delay.ms=0",
];
const KAFKA_SETTINGS: [&str; 6] = [
    "remote.log.storage.system.enable=true",
    "remote.log.storage.manager.class.name=\
     org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "remote.log.metadata.manager.listener.name=PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "rlmm.config.remote.log.metadata.topic.replication.factor=1",
    "rlmm.config.remote.log.metadata.topic.min.isr=1",
];
/// The questions to which Ringlog gives another answer on purpose, with that answer.
const DIFFERENCES: [(&str, &str); 2] = [
    // Apache Kafka searches only its disk (KAFKA-17552).
    (script::LARGEST_TIMESTAMP, "0"),
    // Apache Kafka answers UNKNOWN_SERVER_ERROR, which its consumers throw at the application.
    (script::WITHOUT_STORE, TRY_AGAIN),
];

/// Runs the part.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    println!("    Apache Kafka");
    let theirs = ask_kafka(workspace)?;
    println!("    Ringlog");
    let ours = ask_ringlog(workspace)?;
    for ((question, found), (_, kafka)) in ours.into_iter().zip(theirs) {
        let (promise, is_kept) = match DIFFERENCES.iter().find(|(known, _)| *known == question) {
            Some((_, ours)) => (format!("{ours}, and not Kafka's {kafka}"), found == *ours),
            None if found == kafka => ("as Kafka".into(), true),
            None => (format!("as Kafka: {kafka}"), false),
        };
        promises.row(&question, found, promise, is_kept);
    }
    Ok(())
}

fn ask_kafka(workspace: &Workspace) -> Result<Vec<(String, String)>, Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "tier-kafka")?;
    let folder = folder.path();
    let plugin = Kafka::fetch_test_plugin(workspace)?;
    let store = folder.join("store");
    let paths = [
        format!("remote.log.storage.manager.class.path={}", plugin.display()),
        format!("rsm.config.dir={}", store.display()),
    ];
    let paths = paths.each_ref().map(String::as_str);
    let settings = [&SETTINGS[..], &KAFKA_SETTINGS, &paths].concat();
    let kafka = Kafka::fetch(workspace)?.unmeasured();
    let server = kafka.start(folder, free_ports(2).port(), "", &settings)?;
    let mut script = Script::new(workspace, server.address, folder.join("data"), store.clone())?;
    script.connection.repeats_lookups = true;
    script.run(|| Ok(fs::rename(&store, folder.join("gone"))?))
}

fn ask_ringlog(workspace: &Workspace) -> Result<Vec<(String, String)>, Failure> {
    let mut s3 = S3::start(workspace, Ipv4Addr::LOCALHOST)?;
    let options =
        Options { settings: SETTINGS.into(), s3: Some(s3.endpoint), ..Options::default() };
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog]) };
    let cluster = Cluster::start(workspace, &topology, options)?;
    Script::new(workspace, cluster.address(1), cluster.data(1), s3.files())?.run(|| s3.kill())
}
