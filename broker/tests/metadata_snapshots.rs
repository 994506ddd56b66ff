//! Snapshots of the metadata log: trimming the log, and starting from intact or damaged snapshots.

use std::fs;
use std::path::PathBuf;

use crate::common::client::Topic;
use crate::common::records::batch;
use crate::common::{Broker, Dir, Options, eventually};
use crate::deleting::bases;

const METADATA: &str = "__cluster_metadata-0";
const KEEP_ALL: &str = "metadata.max.retention.bytes=-1";
const KEEP_NEWEST: &str = "metadata.max.retention.bytes=0";

/// The files in the metadata directory that have this extension, oldest first.
fn files(dir: &Dir, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.path().join(METADATA)).unwrap().flatten().map(|it| it.path());
    let mut found: Vec<_> =
        paths.filter(|it| it.extension().is_some_and(|it| it == extension)).collect();
    found.sort();
    found
}

/// Starts a broker that has 1 metadata snapshot. The snapshot includes a topic with 1 record.
fn snapshotted(retention: &'static str) -> (Broker, Topic) {
    let broker = Broker::start();
    let topic = broker.client().create("before", 1);
    broker.client().append(&topic, 0, batch(&[b"a"]));
    let set = vec!["metadata.log.max.record.bytes.between.snapshots=1000", retention];
    let broker = Broker::start_on(broker.stop(), Options { set, ..Options::default() });
    eventually("a snapshot and its roll", || {
        bases(broker.dir().path(), METADATA).pop().filter(|base| *base > 0)
    });
    (broker, topic)
}

fn await_trimming(dir: &Dir) {
    let counts = || ["log", "checkpoint"].map(|extension| files(dir, extension).len());
    eventually("one segment and one snapshot", || (counts() == [1, 1]).then_some(()));
}

fn damage_newest_snapshot(dir: &Dir) -> PathBuf {
    let path = files(dir, "checkpoint").pop().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[300] ^= 1;
    fs::write(&path, bytes).unwrap();
    path
}

/// Starts a broker, and checks that it knows the topic and its record.
fn start_with_topic(dir: Dir, topic: &Topic) -> Broker {
    let broker = Broker::start_on(dir, Options::default());
    assert_eq!(broker.client().append(topic, 0, batch(&[b"b"])), 1);
    broker
}

#[test]
fn a_trimmed_log_starts_from_its_snapshot_and_not_without_it() {
    let (broker, before) = snapshotted(KEEP_NEWEST);
    await_trimming(broker.dir());
    let after = broker.client().create("after", 1);
    let broker = start_with_topic(broker.stop(), &before);
    assert_eq!(broker.client().append(&after, 0, batch(&[b"b"])), 0);
    let dir = broker.stop();
    damage_newest_snapshot(&dir);
    let refusal = Broker::refusal(dir.path());
    assert!(refusal.contains(".checkpoint is damaged"), "{refusal}");
}

#[test]
fn a_damaged_snapshot_is_passed_over_while_the_log_has_its_records() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let dir = broker.stop();
    let damaged = damage_newest_snapshot(&dir);
    let _broker = start_with_topic(dir, &topic);
    assert!(!damaged.exists(), "the log must never be trimmed up to it");
}

#[test]
fn a_snapshot_with_an_impossible_offset_is_passed_over() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let dir = broker.stop();
    let newest = files(&dir, "checkpoint").pop().unwrap();
    let name = format!("{:020}-0000000003.checkpoint", i64::MAX);
    fs::copy(&newest, newest.with_file_name(name)).unwrap();
    start_with_topic(dir, &topic);
}

#[test]
fn a_snapshot_under_a_later_name_is_refused() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let dir = broker.stop();
    let newest = files(&dir, "checkpoint").pop().unwrap();
    let (_, epoch) = newest.to_str().unwrap().rsplit_once('-').unwrap();
    let later = newest.with_file_name(format!("{:020}-{epoch}", 9999));
    fs::copy(&newest, &later).unwrap();
    assert!(Broker::refusal(dir.path()).contains("one of them is a copy"));
    fs::remove_file(&newest).unwrap();
    assert!(Broker::refusal(dir.path()).contains("lies beyond the end of the log"));
    // A snapshot whose batches have another epoch than its name is passed over.
    fs::rename(&later, newest.to_str().unwrap().replace(epoch, "0000000077.checkpoint")).unwrap();
    start_with_topic(dir, &topic);
}

#[test]
fn a_log_with_damage_in_flushed_records_is_refused_and_not_cut() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let broker = Broker::start_on(broker.stop(), Options::default());
    broker.client().create("after", 1);
    let dir = broker.stop();
    let path = files(&dir, "log").pop().unwrap();
    let intact = fs::read(&path).unwrap();
    for at in [70, intact.len() - 2] {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        fs::write(&path, &damaged).unwrap();
        let refusal = Broker::refusal(dir.path());
        assert!(refusal.contains("is damaged"), "{refusal}");
        assert!(fs::read(&path).unwrap() == damaged, "the file is left as it was");
    }
    fs::write(&path, intact).unwrap();
    assert!(start_with_topic(dir, &topic).dir().path().join("after-0").is_dir());
}

#[test]
fn a_snapshot_that_is_ahead_of_the_log_replaces_it_unless_later_records_were_flushed() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let dir = broker.stop();
    for path in &files(&dir, "log") {
        fs::remove_file(path).unwrap();
    }
    assert!(Broker::refusal(dir.path()).contains("lacks records that were flushed"));
    fs::remove_file(dir.path().join(METADATA).join("ringlog.flushed")).unwrap();
    start_with_topic(dir, &topic).restart();
}

/// Before a single node had a quorum, it preallocated the segments of its metadata log, and noted
/// how far they were flushed only in the names of producer snapshots.
#[test]
fn the_metadata_log_of_an_older_single_node_opens_unless_it_is_damaged() {
    let (broker, topic) = snapshotted(KEEP_ALL);
    let dir = broker.stop();
    let metadata = dir.path().join(METADATA);
    fs::remove_file(metadata.join("ringlog.flushed")).unwrap();
    fs::remove_file(files(&dir, "checkpoint").pop().unwrap()).unwrap();
    let segments = files(&dir, "log");
    let first_size = fs::metadata(&segments[0]).unwrap().len();
    for path in &segments {
        fs::File::options().write(true).open(path).unwrap().set_len(1 << 20).unwrap();
    }
    let ahead = metadata.join(format!("{:020}.snapshot", 9999));
    fs::write(&ahead, []).unwrap();
    assert!(Broker::refusal(dir.path()).contains("is damaged"));
    fs::remove_file(ahead).unwrap();
    let _broker = start_with_topic(dir, &topic);
    assert_eq!(fs::metadata(&segments[0]).unwrap().len(), first_size);
}
