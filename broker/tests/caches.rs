//! The caches of written and of read records fill `--memory` and are evicted when the memory is
//! needed. Indexes stay within their budget.

use std::ops::Range;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};

use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{self, batch, batch_of_size};
use crate::common::{Broker, Options, eventually};
use crate::deleting::delete;

const BATCH_BYTES: usize = 1_000_000;

fn start(options: Options) -> (Broker, Client) {
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", has_journal: false, ..options });
    let client = broker.client();
    (broker, client)
}

/// Appends `batches` batches to each of the partitions.
fn fill(client: &mut Client, topic: &Topic, partitions: Range<i32>, batches: usize) {
    let records = batch_of_size(BATCH_BYTES);
    for _ in 0..batches {
        client.append_to_all(topic, partitions.clone(), &records);
    }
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

fn read_cache_bytes(broker: &Broker) -> f64 {
    scrape_fresh(broker).sum("ringlog_memory_used_bytes", &[("use", "read_cache")])
}

/// Restarts the broker, which empties its caches.
fn restart(broker: Broker) -> (Broker, Client) {
    let broker = broker.restart();
    let client = broker.client();
    (broker, client)
}

#[test]
#[ignore = "takes seconds"]
fn with_the_default_memory_even_a_busy_shard_keeps_its_recent_records() {
    let (broker, mut client) = start(Options { memory: "", ..Options::default() });
    let topic = client.create("t", 4);
    fill(&mut client, &topic, 0..4, 60);
    for index in 0..4 {
        consume(&mut client, &topic, index, 0..60);
    }
    assert_eq!(bytes_read(&broker), 0.0);
}

#[test]
fn what_was_read_from_the_disk_serves_every_later_fetch_within_its_limits() {
    let (broker, mut client) = start(Options::default());
    let topic = client.create("t", 1);
    let values: Vec<_> = (0..100).map(|n| vec![n; 10_000]).collect();
    for pair in values.chunks(2) {
        client.append(&topic, 0, batch(&[&pair[0], &pair[1]]));
    }
    let (broker, mut client) = restart(broker);
    let mut fetch = |from: usize, bytes_max| {
        let mut request = fetch_request(&topic, &[(0, from as i64)]);
        request.topics[0].partitions[0].partition_max_bytes = bytes_max;
        records::values(&client.fetch_as(12, &request).records.unwrap())
    };
    let mut next = 0;
    while next < values.len() {
        next += fetch(next, 50_000).len();
    }
    let first_pass = bytes_read(&broker);
    assert!(first_pass > 1_000_000.0 && read_cache_bytes(&broker) > 1_000_000.0);
    for (bytes_max, batches) in [(1, 1), (70_000, 3), (1 << 20, 50)] {
        for from in 0..values.len() {
            let expected = values[from / 2 * 2..].iter().take(2 * batches);
            assert!(fetch(from, bytes_max).iter().eq(expected), "{bytes_max} bytes at {from}");
        }
    }
    assert_eq!(bytes_read(&broker), first_pass);
}

#[test]
fn consumers_of_the_same_records_share_their_disk_reads() {
    // The log is twice as large as the memory, so the consumers cannot all find it cached.
    const BATCHES: i64 = 64;
    let (broker, mut client) = start(Options { memory: "32M", ..Options::default() });
    let topic = client.create("t", 1);
    fill(&mut client, &topic, 0..1, BATCHES as usize);
    let broker = broker.restart();
    let mut clients: Vec<_> = (0..8).map(|_| broker.client()).collect();
    for offset in 0..BATCHES {
        let request = fetch_request(&topic, &[(0, offset)]);
        let ids: Vec<_> = clients.iter_mut().map(|it| it.send(&fetch::API, 12, &request)).collect();
        for (client, id) in clients.iter_mut().zip(ids) {
            let response: FetchResponse = client.receive(&fetch::API, 12, id);
            let batch = response.responses[0].partitions[0].records.as_ref().unwrap();
            // A slow disk may cut a fetch short.
            assert!(records::read(batch).iter().all(|record| record.offset == offset));
        }
    }
    let ratio = bytes_read(&broker) / (BATCHES as f64 * BATCH_BYTES as f64);
    assert!((0.9..1.1).contains(&ratio), "the log was read {ratio} times");
}

#[test]
fn a_long_scan_evicts_neither_recent_writes_nor_what_is_read_repeatedly() {
    let (broker, mut client) = start(Options { memory: "32M", ..Options::default() });
    let [old, popular, live] = ["old", "popular", "live"].map(|name| client.create(name, 1));
    fill(&mut client, &old, 0..1, 60);
    fill(&mut client, &popular, 0..1, 3);
    let (broker, mut client) = restart(broker);
    fill(&mut client, &live, 0..1, 30);
    for _ in 0..2 {
        consume(&mut client, &popular, 0, 0..3);
    }
    consume(&mut client, &old, 0, 0..60);
    let after_the_scan = bytes_read(&broker);
    consume(&mut client, &popular, 0, 0..3);
    consume(&mut client, &live, 0, 24..30);
    assert_eq!(bytes_read(&broker), after_the_scan);
    // New records need the memory more than records that nobody has read for a long time.
    fill(&mut client, &live, 0..1, 30);
    assert_eq!(read_cache_bytes(&broker), 0.0);
}

#[test]
fn deleted_records_leave_the_read_cache() {
    let (broker, mut client) = start(Options::default());
    let topic = client.create("t", 1);
    for _ in 0..3 {
        client.append_to_all(&topic, 0..1, &batch(&[b"old"]));
    }
    let (broker, mut client) = restart(broker);
    consume(&mut client, &topic, 0, 0..3);
    assert!(read_cache_bytes(&broker) > 0.0);
    assert_eq!(delete(&mut client, &topic, 0, 2), (2, ErrorCode::None));
    assert_eq!(client.fetch(&topic, 0, 1).error_code, ErrorCode::OffsetOutOfRange);
    client.delete("t");
    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"new"]));
    assert_eq!(records::values(&client.fetch(&topic, 0, 0).records.unwrap()), [b"new"]);
    eventually("the memory to be free", || (read_cache_bytes(&broker) == 0.0).then_some(()));
}

#[test]
fn half_of_the_memory_is_consumed_without_the_disk_also_from_closed_segments() {
    for options in [Options::default(), Options::two_shards()] {
        let set = vec!["log.segment.bytes=4194304"];
        let (broker, mut client) = start(Options { memory: "64M", set, ..options });
        let topic = client.create("t", 2);
        fill(&mut client, &topic, 0..2, 17);
        for index in 0..2 {
            consume(&mut client, &topic, index, 0..17);
        }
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
    let large = client.create("large", 1);
    let wide = client.create("wide", 64);
    fill(&mut client, &large, 0..1, 26);
    // Each batch starts a new chunk of 256 KiB, so the request needs almost 4 times its own size.
    client.append_to_all(&wide, 0..64, &batch_of_size(66_000));
    consume(&mut client, &large, 0, 0..3);
    fill(&mut client, &large, 0..1, 10);
}

#[test]
#[ignore = "takes seconds"]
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
