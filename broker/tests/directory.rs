//! The data directory: its identity, and its contents after shutdown and at startup.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use crate::common::cli::{outputs, ringlog};
use crate::common::client::fetch_request;
use crate::common::records::{self, batch, idempotent};
use crate::common::{Broker, Dir, Options};
use ringlog_wire::ErrorCode::{InvalidProducerEpoch, OutOfOrderSequenceNumber};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::batch::{Batch, Compression};
use ringlog_wire::{ErrorCode, Uuid};

#[test]
fn a_second_broker_is_refused() {
    let broker = Broker::start();
    let path = broker.dir().path().display().to_string();
    // The second broker must be a separate process, because Kafka's lock file is held per process.
    let flags = "--listen 127.0.0.1:0 --shards 1 --memory 64M --data-dir";
    let (code, _, why) = outputs(ringlog(flags).arg(&path));
    assert_ne!(code, 0);
    assert!(why.contains("another broker") && why.contains(&path), "{why}");
    // The first broker still works.
    let mut client = broker.client();
    let topic = client.create("t", 1);
    assert_eq!(client.append(&topic, 0, batch(&[b"v"])), 0);
}

/// The name and content of each file.
type Files<'a> = &'a [(&'a str, &'a str)];

#[test]
fn directories_of_others_are_refused_untouched() {
    let kafka = "version=1\ncluster.id=4L6g3nShT-eMCtK--X86sw\nnode.id=1\n";
    // (files in the directory, texts that the error message must contain)
    let cases: [(Files, &[&str]); 5] = [
        (&[("holiday/1.jpg", "photo")], &["holiday", "Nothing was touched"]),
        (&[("t-0/00000000000000000000.log", "")], &["t-0", "Nothing was touched"]),
        (&[("meta.properties", kafka)], &["Apache broker", "Nothing was touched"]),
        (
            &[("meta.properties", kafka), ("t-0/00000000000000000000.log", ""), (".lock", "")],
            &["Apache broker", "--config"],
        ),
        (&[("ringlog.properties", "format.version=99\nstate=ready\n")], &["99", "version"]),
    ];
    for (files, words) in cases {
        let dir = Dir::fresh();
        for (name, content) in files {
            dir.write(name, content);
        }
        let before = dir.contents();
        let why = Broker::refusal(dir.path());
        for word in words {
            assert!(why.contains(word), "{files:?}: expected {word:?} in {why:?}");
        }
        assert_eq!(dir.contents(), before, "{files:?}");
    }
}

#[test]
fn what_is_no_directory_is_refused() {
    let dir = Dir::fresh();
    std::fs::write(dir.path(), "a file").unwrap();
    let why = Broker::refusal(dir.path());
    assert!(why.contains("--data-dir"), "{why}");
    std::fs::remove_file(dir.path()).unwrap();
}

#[test]
fn another_nodes_directory_is_refused() {
    let dir = Broker::start().stop();
    let path = dir.path().join("meta.properties");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("node.id=1", "node.id=8")).unwrap();
    let why = Broker::refusal(dir.path());
    assert!(why.contains("node.id 8"), "{why}");
}

/// The parts of the metadata that a restart must not change: topic names, ids and partition counts.
fn shape(response: &MetadataResponse) -> Vec<(Option<&str>, Uuid, usize)> {
    let topics = response.topics.iter();
    topics.map(|t| (t.name.as_deref(), t.topic_id, t.partitions.len())).collect()
}

#[test]
fn a_restart_finds_everything() {
    for shards in [1, 2] {
        let options = Options { shards, ..Options::default() };
        let broker = Broker::start_with(options);
        let mut client = broker.client();
        let topic = client.create("kept", 4);
        let empty = client.create("empty", 2);
        for index in 0..4 {
            for n in 0..3 {
                let value = format!("{index} {n}").into_bytes();
                client.append(&topic, index, batch(&[&value, b"more"]));
            }
            client.append(&topic, index, idempotent(4711, 3, 0, 2));
        }
        let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let before: MetadataResponse = client.call(&metadata::API, 12, &all);
        let broker = broker.restart();
        let mut client = broker.client();
        let after: MetadataResponse = client.call(&metadata::API, 12, &all);
        assert_eq!(after.cluster_id, before.cluster_id);
        assert_eq!(shape(&after), shape(&before), "names, ids, partitions");
        for partition in after.topics.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!((partition.leader_id, &partition.isr_nodes), (1, &vec![1]));
            assert_eq!(partition.leader_epoch, 2, "Kafka's stop and start are an epoch each");
        }
        for index in 0..4 {
            assert_eq!(client.offset_as(4, &topic, index, -1).offset, 8);
            let data = client.fetch_as(13, &fetch_request(&topic, &[(index, 0)]));
            let read = records::read(&data.records.unwrap());
            assert!(read.iter().map(|record| record.offset).eq(0..8));
            assert_eq!(read[4].value, format!("{index} 2").into_bytes());
            // The producer's state has survived too.
            for (case, epoch, sequence, code, offset) in [
                ("duplicate", 3, 0, ErrorCode::None, 6),
                ("next sequence", 3, 2, ErrorCode::None, 8),
                ("gap", 3, 9, OutOfOrderSequenceNumber, -1),
                ("old epoch", 2, 0, InvalidProducerEpoch, -1),
            ] {
                let records = idempotent(4711, epoch, sequence, 2);
                let response = client.produce(&topic, index, records);
                assert_eq!((response.error_code, response.base_offset), (code, offset), "{case}");
            }
        }
        assert_eq!(client.append(&empty, 1, batch(&[b"first"])), 0);
    }
}

#[test]
fn shards_may_come_and_go_between_starts() {
    let mut dir = Dir::fresh();
    for (written, shards) in (0..).zip([1, 2, 3, 1]) {
        let options = Options { shards, memory: "96M", ..Options::default() };
        let broker = Broker::start_on(dir, options);
        let mut client = broker.client();
        let topic = match written {
            0 => client.create("t", 5),
            _ => crate::common::client::Topic { name: "t".into(), id: Uuid::ZERO },
        };
        for index in 0..5 {
            assert_eq!(client.append(&topic, index, batch(&[b"v"])), written);
            assert_eq!(client.fetch(&topic, index, 0).high_watermark, written + 1);
        }
        dir = broker.stop();
    }
}

#[test]
fn a_name_may_be_used_again() {
    let mut broker = Broker::start();
    let mut ids = Vec::new();
    for round in 0..6 {
        let mut client = broker.client();
        let topic = client.create("again", 2);
        assert!(!ids.contains(&topic.id), "rule 61: each has an id of its own");
        ids.push(topic.id);
        // The new topic has nothing from the previous topic with this name.
        let data = client.fetch(&topic, 0, 0);
        assert_eq!((data.error_code, data.high_watermark), (ErrorCode::None, 0));
        for sequence in 0..3 {
            let records = idempotent(1, 0, sequence, 1);
            assert_eq!(client.append(&topic, 0, records), i64::from(sequence));
        }
        // Rotate between 3 cases: no restart, a restart before the deletion, and one after it.
        if round % 3 == 1 {
            broker = broker.restart();
        }
        broker.client().delete("again");
        if round % 3 == 2 {
            broker = broker.restart();
        }
    }
    let dir = broker.stop();
    let left: Vec<_> =
        dir.files().into_iter().filter(|(name, _)| name.starts_with("again")).collect();
    assert_eq!(left, [], "deleted partitions leave nothing");
}

#[test]
fn a_clean_stop_leaves_what_kafka_understands() {
    let options = Options { set: vec!["log.segment.bytes=1048576"], ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.create("empty", 1);
    for _ in 0..3 {
        client.append(&topic, 0, records::batch_of_size(600_000));
    }
    client.append(&topic, 0, idempotent(9, 0, 0, 1));
    let running = broker.dir().files();
    assert!(!running.iter().any(|(name, _)| name == ".kafka_cleanshutdown"), "not while it runs");
    let dir = broker.stop();
    let root = [
        ".kafka_cleanshutdown",
        ".lock",
        "bootstrap.checkpoint",
        "cleaner-offset-checkpoint",
        "log-start-offset-checkpoint",
        "meta.properties",
        "recovery-point-offset-checkpoint",
        "replication-offset-checkpoint",
        "ringlog.identity",
        "ringlog.producers",
        "ringlog.properties",
        "ringlog.reserve",
        "ringlog.spare",
    ];
    let partition = ["leader-epoch-checkpoint", "partition.metadata"];
    let endings = [".log", ".index", ".timeindex", ".snapshot", ".checkpoint"];
    for (name, size) in dir.files() {
        let known = match name.split_once('/') {
            None => root.contains(&name.as_str()),
            Some((
                "__cluster_metadata-0",
                "quorum-state" | "ringlog.flushed" | "ringlog.spare",
            )) => true,
            Some((_, file)) => {
                partition.contains(&file) || endings.iter().any(|end| file.ends_with(end))
            }
        };
        assert!(known, "{name} is no file of Kafka's");
        // Files have their true length and contain no preallocated space.
        assert!(size < 1_300_000 || name == "ringlog.reserve", "{name} has {size} bytes");
    }
    let logs: u64 = dir
        .files()
        .iter()
        .filter(|(name, _)| name.starts_with("t-0/") && name.ends_with(".log"))
        .map(|(_, size)| size)
        .sum();
    let batches = 3 * records::batch_of_size(600_000).len() + idempotent(9, 0, 0, 1).len();
    assert_eq!(logs, batches as u64, "batches and nothing else");
    let recovery = std::fs::read_to_string(dir.path().join("recovery-point-offset-checkpoint"));
    assert_eq!(recovery.unwrap(), "0\n2\nempty 0 0\nt 0 4\n");
    let epochs = std::fs::read_to_string(dir.path().join("t-0/leader-epoch-checkpoint"));
    assert_eq!(epochs.unwrap(), "0\n1\n0 0\n");
}

#[test]
fn a_start_after_an_unclean_end_recovers() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    for n in 0..10 {
        assert_eq!(client.append(&topic, 0, idempotent(5, 0, n, 1)), i64::from(n));
    }
    let size = idempotent(5, 0, 0, 1).len();
    // Imitate a crash: no clean shutdown marker, and zeros, garbage or a torn batch at the end.
    let tails: [(&[u8], i64); 4] =
        [(&[0; 5000], 10), (&[7; 100], 10), (&batch(&[b"torn"])[..70], 10), (&[], 10)];
    for (tail, end) in tails {
        let dir = broker.stop();
        std::fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
        let log = dir.path().join("t-0/00000000000000000000.log");
        let mut bytes = std::fs::read(&log).unwrap();
        assert_eq!(bytes.len(), size * end as usize);
        bytes.extend_from_slice(tail);
        std::fs::write(&log, bytes).unwrap();
        broker = Broker::start_on(dir, Options::default());
        let mut client = broker.client();
        assert_eq!(client.offset_as(4, &topic, 0, -1).offset, end);
        let again = client.produce(&topic, 0, idempotent(5, 0, 9, 1));
        assert_eq!((again.error_code, again.base_offset), (ErrorCode::None, 9), "a duplicate");
    }
}

/// A `kill -9` while the broker replaces a file leaves the new file behind under its `.tmp` name.
#[test]
fn half_written_files_of_a_crash_are_no_obstacle() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, idempotent(5, 0, 0, 3));
    let dir = broker.stop();
    std::fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
    for partition in ["t-0", "__cluster_metadata-0"] {
        for name in ["00000000000000000000.index", "leader-epoch-checkpoint", "partition.metadata"]
        {
            std::fs::write(dir.path().join(partition).join(format!("{name}.tmp")), b"half")
                .unwrap();
        }
    }
    let broker = Broker::start_on(dir, Options::default());
    assert_eq!(broker.client().offset_as(4, &topic, 0, -1).offset, 3, "served at once");
    let left = broker.dir().files();
    assert!(!left.iter().any(|(name, _)| name.ends_with(".tmp")), "{left:?}");
}

#[test]
fn rule_58_gaps_in_a_log_that_was_compacted_are_normal() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let sent = [(2, 1000), (3, 2000), (3, 3000)].map(|(count, time)| {
        let batch = records::batch_at(time, &vec![b"v".as_slice(); count]);
        client.append(&topic, 0, batch.clone());
        batch.len()
    });
    // Imitate compaction: remove the second batch and the middle record of the third batch.
    let dir = broker.stop();
    let log = dir.path().join("t-0/00000000000000000000.log");
    let bytes = std::fs::read(&log).unwrap();
    let first = &bytes[..sent[0]];
    let third = &bytes[sent[0] + sent[1]..];
    let (parsed, _) = Batch::parse(third).unwrap();
    let record = parsed.body().len() / 3;
    let body = [&parsed.body()[..record], &parsed.body()[2 * record..]].concat();
    let third = records::rebodied(third, Compression::None, &body);
    let third = records::reheaded(&third, |header| header.records_count = 2);
    std::fs::write(&log, [first, &third].concat()).unwrap();
    for file in ["index", "timeindex"] {
        let _ = std::fs::remove_file(log.with_extension(file));
    }
    let recovery = dir.path().join("recovery-point-offset-checkpoint");
    assert_eq!(std::fs::read_to_string(&recovery).unwrap(), "0\n1\nt 0 8\n");
    let broker = Broker::start_on(dir, Options::default());
    let mut client = broker.client();
    assert_eq!(client.offset_as(4, &topic, 0, -1).offset, 8, "the end is where it was");
    for (from, expected) in
        [(0, &[0, 1, 5, 7][..]), (2, &[5, 7]), (4, &[5, 7]), (6, &[5, 7]), (8, &[])]
    {
        let data = client.fetch(&topic, 0, from);
        assert_eq!((data.error_code, data.high_watermark), (ErrorCode::None, 8), "from {from}");
        let read = records::read(&data.records.unwrap());
        assert!(read.iter().map(|record| &record.offset).eq(expected), "from {from}: {read:?}");
    }
    for (time, offset) in [(1001, 1), (1002, 5), (3001, 7), (3003, -1)] {
        assert_eq!(client.offset_as(7, &topic, 0, time).offset, offset, "at {time}");
    }
    assert_eq!(client.append(&topic, 0, batch(&[b"next"])), 8);
}

#[test]
fn a_partition_that_cannot_be_looked_at_is_not_set_aside() {
    let broker = Broker::start();
    broker.client().create("t", 1);
    let dir = broker.stop();
    let path = dir.path().join("t-0/partition.metadata");
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    let why = Broker::refusal(dir.path());
    assert!(why.contains("partition.metadata"), "{why}");
    assert!(path.exists(), "its directory has its name");
}
