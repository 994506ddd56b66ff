//! Log compaction in a running broker. The storage crate tests which individual records are kept.

use std::collections::BTreeMap;
use std::fs;

use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};

use crate::common::client::{Client, Topic};
use crate::common::exposition::scrape;
use crate::common::process::Launch;
use crate::common::{Broker, Options, now_ms, records, wait_until};
use crate::configs::set;
use crate::deleting::{create_with, delete};

pub const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const UNCLEANABLE: &str = "ringlog_cleaner_uncleanable_partitions";
/// Pauses the cleaner for a minute after its first read.
const STALLED: &str = "log.cleaner.io.max.bytes.per.second=1";

fn start(settings: &[&'static str]) -> Broker {
    let eager = ["log.cleaner.backoff.ms=0", "log.cleaner.min.cleanable.ratio=0"];
    let set = [&eager, settings].concat();
    Broker::start_with(Options { set, http: "127.0.0.1:0", ..Options::two_shards() })
}

fn checkpoint(broker: &Broker) -> String {
    fs::read_to_string(broker.dir().path().join("cleaner-offset-checkpoint")).unwrap_or_default()
}

fn wait_for_a_round_to_begin(broker: &Broker) {
    wait_until("a round", || scrape(broker).sum("ringlog_cleaner_read_bytes_total", &[]) > 0.0);
}

/// A topic with 1 partition, in which every batch starts a new segment.
struct Table {
    client: Client,
    topic: Topic,
    timestamp: i64,
    end: i64,
}

impl Table {
    fn create(broker: &Broker, name: &str, policy: &str) -> Table {
        let mut client = broker.client();
        let configs =
            [("cleanup.policy", policy), ("segment.ms", "1"), ("file.delete.delay.ms", "0")];
        let topic = create_with(&mut client, name, &configs);
        Table { client, topic, timestamp: now_ms(), end: 0 }
    }

    /// Appends a batch with one record per character. The character is the record's key and value,
    /// except that `-` produces a record without a key.
    fn put(&mut self, keys: &str) {
        self.timestamp += 2;
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for key in keys.as_bytes().chunks(1) {
            builder.push(self.timestamp, Some(key).filter(|key| *key != b"-"), Some(key), &[]);
        }
        self.end = self.client.append(&self.topic, 0, builder.finish()) + keys.len() as i64;
    }

    fn put_all(&mut self, batches: &[&str]) {
        for keys in batches {
            self.put(keys);
        }
    }

    /// Returns one character per offset from `start`: the record's value, or a dot if it is gone.
    fn read(&mut self, start: i64) -> String {
        let mut from = start;
        let mut values = BTreeMap::new();
        while from < self.end {
            let data = self.client.fetch(&self.topic, 0, from);
            assert_eq!(data.error_code, ErrorCode::None, "at offset {from}");
            let mut rest = &data.records.unwrap_or_default()[..];
            assert!(!rest.is_empty(), "the consumer is stuck at offset {from}");
            values.extend(records::read(rest).iter().map(|it| (it.offset, it.value[0] as char)));
            while let Ok((batch, after)) = Batch::parse(rest) {
                from = batch.header().next_offset();
                rest = after;
            }
        }
        (start..self.end).map(|offset| values.get(&offset).unwrap_or(&'.')).collect()
    }

    fn wait_for(&mut self, expected: &str) {
        wait_until(expected, || self.read(0) == expected);
    }

    fn set_policy(&mut self, policy: &str) {
        set(&mut self.client, TOPIC, &self.topic.name, &[&format!("cleanup.policy={policy}")]);
    }
}

#[test]
fn rule_67_the_latest_values_stay_in_merged_segments_across_a_restart() {
    let broker = start(&[]);
    let mut table = Table::create(&broker, "t", "compact");
    table.put_all(&["aa", "bca", "ab", "a"]);
    wait_until("the checkpoint", || checkpoint(&broker) == "0\n1\nt 0 7\n");
    assert_eq!(table.read(0), "...c.aba", "the active segment is left alone");
    assert_eq!(table.client.offset_as(4, &table.topic, 0, 1).offset, 3, "the first by time");
    wait_until("the removal of the old segments", || {
        let files = broker.dir().files().into_iter();
        files.filter(|(name, _)| name.starts_with("t-0/") && name.contains(".log")).count() == 2
    });
    let broker = broker.restart();
    table.client = broker.client();
    assert_eq!(checkpoint(&broker), "0\n1\nt 0 7\n");
    assert_eq!(table.read(0), "...c.aba");
    table.client.delete("t");
    assert_eq!(checkpoint(&broker), "0\n0\n", "a new topic of that name starts dirty");
}

#[test]
fn the_read_cache_does_not_bring_compacted_records_back() {
    let broker = start(&[]);
    let mut table = Table::create(&broker, "t", "delete");
    table.put_all(&["aa", "bca", "ab", "a"]);
    let broker = broker.restart();
    table.client = broker.client();
    assert_eq!(table.read(0), "aabcaaba", "the read cache now has every record");
    table.set_policy("compact");
    wait_until("the checkpoint", || checkpoint(&broker) == "0\n1\nt 0 7\n");
    assert_eq!(table.read(0), "...c.aba");
}

#[test]
fn a_reader_sees_every_key_while_a_small_map_cleans_in_passes() {
    let broker = start(&["log.cleaner.dedupe.buffer.size=100"]);
    let mut table = Table::create(&broker, "t", "compact");
    table.put_all(&["abcdefgh", "abcdefgh", "abcdefgh", "z"]);
    wait_until("the last pass", || {
        let read = table.read(0);
        assert!(read.ends_with("abcdefghz"), "{read}");
        read == "................abcdefghz"
    });
    wait_until("eight passes", || scrape(&broker).sum("ringlog_cleaner_rounds_total", &[]) >= 8.0);
}

#[test]
fn a_change_of_policy_cancels_the_round_and_keyless_records_go_with_the_next() {
    let broker = start(&[STALLED]);
    let mut table = Table::create(&broker, "t", "compact");
    table.put_all(&["aab", "a"]);
    wait_for_a_round_to_begin(&broker);
    table.set_policy("delete");
    set(&mut table.client, BROKER, "", &["log.cleaner.io.max.bytes.per.second=1e9"]);
    table.put_all(&["-c", "z"]);
    assert_eq!(table.read(0), "aaba-cz");
    table.set_policy("compact");
    table.wait_for("..ba.cz");
}

#[test]
fn records_are_deleted_during_a_round() {
    let broker = start(&["log.cleaner.io.max.bytes.per.second=300"]);
    let mut table = Table::create(&broker, "t", "compact,delete");
    table.put_all(&["xy", "waba", "z"]);
    wait_for_a_round_to_begin(&broker);
    assert_eq!(delete(&mut table.client, &table.topic, 0, 3), (3, ErrorCode::None));
    wait_until("the end of the round", || table.read(3) == ".baz");
    let broker = broker.restart();
    table.client = broker.client();
    assert_eq!(table.client.fetch(&table.topic, 0, 2).error_code, ErrorCode::OffsetOutOfRange);
    assert_eq!(table.read(3), ".baz");
}

#[test]
fn a_stop_and_the_deletion_of_the_topic_cancel_a_round() {
    let broker = start(&[STALLED]);
    Table::create(&broker, "t", "compact").put_all(&["aab", "z"]);
    wait_for_a_round_to_begin(&broker);
    let broker = broker.restart();
    wait_for_a_round_to_begin(&broker);
    broker.client().delete("t");
    set(&mut broker.client(), BROKER, "", &["log.cleaner.io.max.bytes.per.second=1e9"]);
    let mut table = Table::create(&broker, "t", "compact");
    table.put_all(&["xyy", "z"]);
    table.wait_for("x.yz");
}

#[test]
fn a_corrupt_partition_is_uncleanable_and_the_others_are_cleaned() {
    let broker = start(&[]);
    let mut corrupt = Table::create(&broker, "corrupt", "delete");
    corrupt.put_all(&["aa", "b", "z"]);
    let broker = broker.restart();
    let path = broker.dir().path().join(format!("corrupt-0/{:020}.log", 0));
    let mut bytes = fs::read(&path).unwrap();
    bytes[66] ^= 1;
    fs::write(&path, &bytes).unwrap();
    corrupt.client = broker.client();
    corrupt.set_policy("compact");
    wait_until("the metric", || scrape(&broker).sum(UNCLEANABLE, &[]) == 1.0);
    let mut sound = Table::create(&broker, "sound", "compact");
    sound.put_all(&["aa", "z"]);
    sound.wait_for(".az");
    corrupt.put("c");
    assert_eq!(corrupt.read(2), "bzc", "it is still served");
    assert_eq!(fs::read(&path).unwrap(), bytes);
}

#[test]
fn a_map_that_the_memory_makes_smaller_than_its_setting_is_reported() {
    let flags = "--shards 1 --memory 64M --set log.cleaner.backoff.ms=0 \
                 --set log.cleaner.dedupe.buffer.size=1000000000";
    let process = Launch { flags, ..Launch::default() }.start();
    let mut client = process.client();
    let topic =
        create_with(&mut client, "t", &[("cleanup.policy", "compact"), ("segment.ms", "1")]);
    Table { client, topic, timestamp: now_ms(), end: 0 }.put_all(&["aa", "a"]);
    wait_until("the warning", || process.lines_with("--memory limits log.cleaner").len() == 1);
}
