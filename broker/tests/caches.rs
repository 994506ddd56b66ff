//! The cache of written records fills `--memory` and is evicted when the memory is needed. Indexes
//! stay within their budget.

use std::ops::Range;

use ringlog_broker::config::Io;
use ringlog_wire::api::produce::{self, ProduceResponse};

use crate::common::client::{Client, Topic, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{self, batch, batch_of_size};
use crate::common::{Broker, Options, eventually};

const BATCH_BYTES: usize = 1_000_000;

fn start(options: Options) -> (Broker, Client) {
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", io: Io::Direct, ..options });
    let client = broker.client();
    (broker, client)
}

/// Appends `batches` batches to each of the partitions.
fn fill(client: &mut Client, topic: &Topic, partitions: Range<i32>, batches: usize) {
    let records = batch_of_size(BATCH_BYTES);
    (0..batches).for_each(|_| client.append_to_all(topic, partitions.clone(), &records));
}

fn consume(client: &mut Client, topic: &Topic, index: i32, offsets: Range<i64>) {
    for offset in offsets {
        let read = records::read(&client.fetch(topic, index, offset).records.unwrap());
        assert_eq!(read.first().map(|record| record.offset), Some(offset));
    }
}

fn bytes_read(broker: &Broker) -> f64 {
    scrape_fresh(broker).sum("ringlog_disk_bytes_total", &[("op", "read")])
}

#[test]
fn half_of_the_memory_is_consumed_without_the_disk_also_from_closed_segments() {
    for options in [Options::default(), Options::two_shards()] {
        let set = vec!["log.segment.bytes=4194304"];
        let (broker, mut client) = start(Options { memory: "64M", set, ..options });
        let topic = client.create("t", 2);
        fill(&mut client, &topic, 0..2, 17);
        (0..2).for_each(|index| consume(&mut client, &topic, index, 0..17));
        assert_eq!(bytes_read(&broker), 0.0);
    }
}

#[test]
fn the_oldest_records_go_first_whichever_partition_has_them() {
    let (broker, mut client) = start(Options { memory: "32M", ..Options::default() });
    let topic = client.create("t", 3);
    fill(&mut client, &topic, 1..2, 20);
    fill(&mut client, &topic, 0..1, 1);
    fill(&mut client, &topic, 2..3, 10);
    consume(&mut client, &topic, 0, 0..1);
    consume(&mut client, &topic, 2, 0..10);
    consume(&mut client, &topic, 1, 18..20);
    assert_eq!(bytes_read(&broker), 0.0);
    consume(&mut client, &topic, 1, 0..4);
    assert!(bytes_read(&broker) >= 4.0 * BATCH_BYTES as f64);
}

#[test]
fn a_full_cache_gives_way_to_chunks_of_other_sizes() {
    let (_broker, mut client) = start(Options { memory: "32M", ..Options::default() });
    let (large, wide) = (client.create("large", 1), client.create("wide", 64));
    fill(&mut client, &large, 0..1, 26);
    // Each batch starts a new chunk of 256 KiB, so the request needs almost 4 times its own size.
    client.append_to_all(&wide, 0..64, &batch_of_size(66_000));
    consume(&mut client, &large, 0, 0..3);
    fill(&mut client, &large, 0..1, 10);
}

#[test]
fn indexes_beyond_their_budget_are_given_up_and_loaded_again() {
    // With an entry for each batch, both indexes grow to 3 MiB here; the budget is 2 MiB.
    const BATCHES: i64 = 66_000;
    const IN_FLIGHT: i64 = 500;
    let set = vec!["log.index.interval.bytes=0"];
    let (broker, mut client) = start(Options { memory: "32M", set, ..Options::default() });
    let topic = client.create("t", 1);
    for first in (0..BATCHES).step_by(IN_FLIGHT as usize) {
        let send = |timestamp| {
            let request = produce_request(1, &topic, 0, records::batch_at(timestamp, &[b"v"]));
            client.send(&produce::API, 9, &request)
        };
        for id in (first..first + IN_FLIGHT).map(send).collect::<Vec<_>>() {
            let _: ProduceResponse = client.receive(&produce::API, 9, id);
        }
    }
    eventually("the indexes to be given up", || {
        let used = scrape_fresh(&broker).sum("ringlog_memory_used_bytes", &[("use", "indexes")]);
        let is_closed = broker.dir().path().join("t-0/00000000000000000000.timeindex").exists();
        (is_closed && used < 100_000.0).then_some(())
    });
    assert_eq!(client.offset_as(7, &topic, 0, 12_345).offset, 12_345);
    assert_eq!(client.append(&topic, 0, batch(&[b"v"])), BATCHES);
}
