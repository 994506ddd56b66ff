//! Apache Kafka data directories that a broker must refuse. The broker and `ringlog check` run as
//! processes, and must give the same verdict without changing anything.

use std::fs;

use ringlog_testkit::process::everything_of;

use crate::common::cli::{clean_command, program};
use crate::common::{Broker, Dir};

const META: (&str, &str) = (
    "meta.properties",
    "version=1\ncluster.id=4L6g3nShT-eMCtK--X86sw\nnode.id=1\n\
     directory.id=c29tZS1kaXJlY3RvcnktMQ\n",
);
const MARKER: (&str, &str) = (".kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":17}"#);
const SEGMENT: (&str, &str) = ("orders-0/00000000000000000000.log", "records");
/// No controller listens at this address. The broker refuses the directories before it needs one.
const JOIN: &str = "--join 127.0.0.1:1";
const JOIN_WITH_RETENTION: &str = "--join 127.0.0.1:1 --set log.retention.ms=-1";

fn write(dir: &Dir, files: &[(&str, &str)]) {
    for (name, content) in files {
        dir.write(name, content);
    }
}

/// Runs `ringlog`. Returns whether it succeeded, and its standard output and standard error.
fn run(command: Option<&str>, dir: &Dir, flags: &str) -> (bool, String) {
    let mut ringlog = clean_command("timeout");
    ringlog.args(["60", &program()]).args(command);
    ringlog.arg("--data-dir").arg(dir.path());
    ringlog.args("--listen 127.0.0.1:0 --http-listen none --shards 1 --memory 64M".split(' '));
    everything_of(ringlog.args(flags.split_whitespace())).unwrap()
}

#[track_caller]
fn assert_refused_untouched(dir: &Dir, flags: &str, words: &str) {
    let before = dir.contents();
    for command in [Some("check"), None] {
        let (has_succeeded, text) = run(command, dir, flags);
        assert!(!has_succeeded && text.contains(words), "{command:?}: {words:?} is not in {text}");
        assert!(dir.contents() == before, "{command:?} has changed the directory ({words})");
    }
}

#[test]
fn what_a_broker_cannot_take_over_is_refused_untouched() {
    let zookeeper = ("meta.properties", "version=0\nbroker.id=1\ncluster.id=4L6g3nShT\n");
    let leader = (
        "__cluster_metadata-0/quorum-state",
        r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"clusterId":"","appliedOffset":0,"#
            .to_string()
            + r#""currentVoters":[{"voterId":1}],"data_version":0}"#,
    );
    // KAFKA-16082: the metadata may call this replica current although it was never renamed.
    let future = ("orders-1.0123456789abcdef0123456789abcdef-future/partition.metadata", "");
    for (further_file, flags, words) in [
        (SEGMENT, "", "--config server.properties"),
        (SEGMENT, JOIN, "--config server.properties"),
        (SEGMENT, "--join 127.0.0.1:1 --set log.retention.bytes=9", "--config server.properties"),
        (SEGMENT, "--join 127.0.0.1:1 --node-id 2", "belongs to node.id 1"),
        (SEGMENT, "--join 127.0.0.1:1 --cluster-id other", "belongs to cluster 4L6g"),
        (zookeeper, JOIN_WITH_RETENTION, "ZooKeeper"),
        ((leader.0, &leader.1), JOIN_WITH_RETENTION, "also a controller"),
        (future, JOIN_WITH_RETENTION, "moving between two log.dirs"),
        (("backup/notes", ""), JOIN_WITH_RETENTION, "backup in the data directory is no partition"),
        (("ringlog.survey", "?"), JOIN_WITH_RETENTION, "ringlog.survey in the data directory is"),
    ] {
        let dir = Dir::fresh();
        write(&dir, &[META, MARKER, further_file]);
        assert_refused_untouched(&dir, flags, words);
    }
}

#[test]
fn a_directory_whose_name_only_ends_like_a_deleted_partition_is_not_deleted() {
    let dir = Broker::start().stop();
    write(&dir, &[("do-not-delete/backup.log", "precious")]);
    assert_refused_untouched(&dir, "", "do-not-delete in the data directory is no partition");
}

#[test]
fn check_reads_a_single_nodes_metadata_without_changing_it() {
    let broker = Broker::start();
    broker.client().create("orders", 1);
    let (has_succeeded, text) = run(Some("check"), broker.dir(), "");
    assert!(!has_succeeded && text.contains("another broker has it locked"), "{text}");

    let dir = broker.stop();
    let before = dir.contents();
    let (has_succeeded, text) = run(Some("check"), &dir, "");
    assert!(has_succeeded && dir.contents() == before, "{text}");

    let log = "__cluster_metadata-0/00000000000000000000.log";
    let mut damaged = before[log].clone();
    damaged[100] ^= 1;
    fs::write(dir.path().join(log), damaged).expect("a file");
    assert_refused_untouched(&dir, "", "00000000000000000000.log is damaged");
}

#[test]
fn a_single_node_takes_over_no_directory_that_needs_other_nodes() {
    let flags = "--set log.retention.hours=168";
    let dir = Dir::fresh();
    write(&dir, &[META, MARKER, SEGMENT, (".lock", "")]);
    assert_refused_untouched(&dir, flags, "If this is a broker of a cluster, start it with --join");

    let voters = r#"{"clusterId":"","leaderId":2,"leaderEpoch":3,"votedId":-1,"appliedOffset":0,"#
        .to_string()
        + r#""currentVoters":[{"voterId":1},{"voterId":2},{"voterId":3}],"data_version":0}"#;
    let dir = Dir::fresh();
    write(&dir, &[META, (".lock", ""), ("__cluster_metadata-0/quorum-state", &voters)]);
    assert_refused_untouched(&dir, flags, "a cluster with other nodes ([2, 3])");
}
