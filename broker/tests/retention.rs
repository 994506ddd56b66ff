//! Retention by time and by size, the removal of deleted files, and `flush.ms`.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::EARLIEST;

use crate::common::client::{Client, Topic};
use crate::common::exposition::scrape_fresh;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, batch_at, idempotent};
use crate::common::{Broker, Options, eventually, now_ms};
use crate::deleting::{bases, create_with, delete};

const DAY_MS: i64 = 24 * 3600 * 1000;

fn start() -> Broker {
    let set = vec!["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=20"];
    Broker::start_with(Options { set, http: "127.0.0.1:0", ..Options::two_shards() })
}

fn await_start(client: &mut Client, topic: &Topic, offset: i64) {
    let has_moved =
        || Some(client.offset_as(4, topic, 0, EARLIEST).offset).filter(|at| *at >= offset);
    assert_eq!(eventually("a retention check", has_moved), offset);
}

fn deleted_files(broker: &Broker) -> usize {
    let entries = std::fs::read_dir(broker.dir().path().join("t-0")).expect("a directory");
    entries.flatten().filter(|it| it.path().extension().is_some_and(|it| it == "deleted")).count()
}

fn set_cluster_default(client: &mut Client, name: &str, value: &str) {
    const BROKER: i8 = 4;
    crate::configs::set(client, BROKER, "", &[&format!("{name}={value}")]);
}

#[test]
fn by_default_segments_expire_after_seven_days_and_their_files_wait() {
    let broker = start();
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", &[("segment.ms", "1000")]);
    // The 30-day-old record does not expire, because it shares a segment with the 6-day-old one.
    for age_days in [9, 8, 6, 30] {
        client.append(&topic, 0, batch_at(now_ms() - age_days * DAY_MS, &[b"v"]));
    }
    await_start(&mut client, &topic, 2);
    assert_eq!(client.fetch(&topic, 0, 1).error_code, ErrorCode::OffsetOutOfRange);
    eventually("the renamed log of each segment", || (deleted_files(&broker) == 2).then_some(()));
    let deleted = scrape_fresh(&broker).sum("ringlog_retention_deleted_segments_total", &[]);
    assert_eq!(deleted, 2.0);
    let broker = broker.restart();
    assert_eq!(deleted_files(&broker), 0, "a start removes them");
    assert_eq!(bases(broker.dir().path(), "t-0"), [2]);
}

#[test]
fn a_log_that_has_expired_whole_keeps_its_end_offset_and_its_producers() {
    let broker = start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, idempotent(7, 0, 0, 3));
    eventually("an empty log", || (bases(broker.dir().path(), "t-0") == [3]).then_some(()));
    assert_eq!(client.append(&topic, 0, idempotent(7, 0, 0, 3)), 0, "a duplicate");
    let broker = broker.restart();
    assert_eq!(broker.client().append(&topic, 0, idempotent(7, 0, 3, 1)), 3);
}

#[test]
fn a_changed_size_limit_frees_files_and_descriptors_at_the_next_check() {
    let broker = start();
    let mut client = broker.client();
    let settings = [("internal.segment.bytes", "16384"), ("file.delete.delay.ms", "10")];
    let topic = create_with(&mut client, "t", &settings);
    for _ in 0..10 {
        client.append(&topic, 0, batch_at(now_ms(), &[&[0; 10_000]]));
    }
    // After a restart, a fetch has to open the segment.
    let broker = broker.restart();
    let mut client = broker.client();
    assert_eq!(client.fetch(&topic, 0, 0).error_code, ErrorCode::None);
    set_cluster_default(&mut client, "log.retention.bytes", "25000");
    await_start(&mut client, &topic, 7);
    let root = broker.dir().path();
    eventually("the removal", || {
        (bases(root, "t-0") == [7, 8, 9] && deleted_files(&broker) == 0).then_some(())
    });
    let descriptors = std::fs::read_dir("/proc/self/fd").expect("Linux").flatten();
    for file in descriptors.filter_map(|it| std::fs::read_link(it.path()).ok()) {
        assert!(
            !file.starts_with(root) || !file.to_string_lossy().contains(".deleted"),
            "{file:?}"
        );
    }
}

#[test]
fn flush_ms_flushes_a_log_that_has_gone_quiet() {
    let broker = start();
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", &[("flush.ms", "50")]);
    let flushes = || scrape_fresh(&broker).sum("ringlog_disk_operations_total", &[("op", "flush")]);
    let before = flushes();
    client.append(&topic, 0, batch_at(now_ms(), &[b"v"]));
    eventually("a flush", || (flushes() > before).then_some(()));
}

#[test]
fn a_kill_does_not_undo_an_acknowledged_delete_records() {
    let mut process = Launch { flags: "--shards 2 --memory 128M", ..Launch::default() }.start();
    let mut client = process.client();
    let topic = client.create("t", 2);
    for index in 0..2 {
        client.append(&topic, index, batch(&[b"a", b"b", b"c"]));
        assert_eq!(delete(&mut client, &topic, index, 2), (2, ErrorCode::None));
    }
    process.restart(Signal::KILL);
    for index in 0..2 {
        assert_eq!(process.client().offset_as(4, &topic, index, EARLIEST).offset, 2);
    }
}
