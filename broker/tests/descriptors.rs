//! File descriptor exhaustion: the broker recovers from it, and clients cannot cause it.

use std::thread::sleep;
use std::time::Duration;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_topics::{self, DeleteTopicsRequest};

use crate::common::eventually;
use crate::common::process::{Launch, Signal};
use crate::common::records::{self, batch, batch_of_size};

#[test]
fn a_moment_without_descriptors_stops_nothing() {
    let flags = "--shards 1 --memory 64M --set log.segment.bytes=1048576 \
                 --set log.flush.offset.checkpoint.interval.ms=1000";
    let broker = Launch { flags, descriptors: Some(1024), ..Launch::default() }.start();
    let mut client = broker.client();
    let mut admin = broker.client();
    let topic = admin.create("rolled", 3);
    for _ in 0..2 {
        client.append_to_all(&topic, 0..3, &batch_of_size(700_000));
    }
    broker.limit_descriptors(3);
    for _ in 0..30 {
        client.append_to_all(&topic, 0..3, &batch(&[b"open segments take records"]));
        sleep(Duration::from_millis(100));
    }
    // Generating a topic id does not need a file descriptor either.
    admin.create("meanwhile", 1);
    std::thread::scope(|scope| {
        scope.spawn(|| client.append_to_all(&topic, 0..3, &batch_of_size(700_000)));
        sleep(Duration::from_millis(500));
        broker.limit_descriptors(1024);
    });
    assert_eq!(client.append(&topic, 0, batch(&[b"after a roll that had to wait"])), 33);
    assert_eq!(broker.lines_with("The node lacks file descriptors").len(), 1);
    assert!(broker.lines_with("too many open files: raise").len() <= 1, "for the new topic");
}

#[test]
#[ignore = "takes seconds"]
fn a_consumer_of_many_segments_leaves_descriptors_to_others() {
    const PARTITIONS: i32 = 20;
    const SEGMENTS: i64 = 9;
    let flags = "--shards 1 --memory 64M --set log.roll.ms=1";
    let mut broker = Launch { flags, descriptors: Some(160), ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("long", PARTITIONS);
    for segment in 0..SEGMENTS {
        client.append_to_all(&topic, 0..PARTITIONS, &records::batch_at(segment * 10, &[b"old"]));
    }
    broker.restart(Signal::TERM);
    let mut client = broker.client();
    for (index, offset) in (0..PARTITIONS).flat_map(|p| (0..SEGMENTS).map(move |o| (p, o))) {
        let data = client.fetch(&topic, index, offset);
        assert_eq!(data.error_code, ErrorCode::None);
        assert_eq!(records::values(&data.records.unwrap()), [b"old"], "one in each segment");
    }
    let open = broker.task().descriptors().unwrap();
    assert!(open < 70, "{open} are open");
    client.append_to_all(&topic, 0..PARTITIONS, &batch(&[b"new"]));
}

#[test]
#[ignore = "takes seconds"]
fn more_partitions_than_descriptors_take_records() {
    const PARTITIONS: i32 = 150;
    for flags in ["--shards 1 --memory 64M", "--shards 2 --memory 128M --io buffered"] {
        let mut broker = Launch { flags, descriptors: Some(140), ..Launch::default() }.start();
        let mut client = broker.client();
        let topic = client.create("wide", PARTITIONS);
        for value in [b"one", b"two"] {
            client.append_to_all(&topic, 0..PARTITIONS, &batch(&[value]));
        }
        assert_eq!(broker.lines_with("ERROR"), [""; 0]);
        broker.restart(Signal::KILL);
        let mut client = broker.client();
        for index in 0..PARTITIONS {
            let data = client.fetch(&topic, index, 0);
            assert_eq!(records::values(&data.records.unwrap()), [b"one", b"two"], "{flags}");
        }
    }
}

#[test]
fn a_stop_does_not_wait_for_a_deletion_that_has_no_descriptors() {
    let mut broker = Launch { flags: "--shards 1 --memory 64M", ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("deleted", 1);
    client.append(&topic, 0, batch(&[b"old"]));
    broker.limit_descriptors(3);
    let request = DeleteTopicsRequest { topic_names: vec![topic.name], ..Default::default() };
    client.send(&delete_topics::API, 5, &request);
    eventually("the failure", || broker.lines_with("checkpoint files cannot be written").pop());
    broker.restart(Signal::TERM);
    let topic = broker.client().create("deleted", 1);
    assert_eq!(broker.client().append(&topic, 0, batch(&[b"new"])), 0);
}

#[test]
fn connections_get_the_descriptors_that_partitions_only_might_need() {
    const PARTITIONS: i32 = 150;
    let flags = "--shards 1 --memory 64M --set log.roll.ms=1";
    let broker = Launch { flags, descriptors: Some(1024), ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("wide", PARTITIONS);
    let mut others = Vec::from_iter((0..400).map(|_| broker.client()));
    for other in &mut others {
        assert_eq!(other.fetch(&topic, 0, 0).error_code, ErrorCode::None);
    }
    // All logs roll at once, although the connections have most of the descriptors.
    for timestamp in [0, 10, 20] {
        client.append_to_all(&topic, 0..PARTITIONS, &records::batch_at(timestamp, &[b"value"]));
    }
    assert_eq!(broker.lines_with("ERROR"), [""; 0]);
}
