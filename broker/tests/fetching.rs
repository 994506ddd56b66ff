//! Fetch in detail: long polls, size limits, epochs, cold data, and partitions of other shards.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{self, batch, batch_of_size};
use crate::common::{Broker, LONG_MS, Options, eventually, wait_until};
use ringlog_wire::ErrorCode;
use ringlog_wire::ErrorCode::{FencedLeaderEpoch, OffsetOutOfRange, UnknownLeaderEpoch};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::list_offsets::ListOffsetsResponse;
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::message::Message;

fn waiting(topic: &Topic, from: &[(i32, i64)], bytes_min: i32, wait_ms: i32) -> FetchRequest {
    let request = fetch_request(topic, from);
    FetchRequest { min_bytes: bytes_min, max_wait_ms: wait_ms, ..request }
}

/// The size in bytes of each partition's records in a response.
fn sizes(response: &FetchResponse) -> Vec<usize> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|data| data.records.as_ref().expect("rule 44").len()).collect()
}

// --- Waiting ---------------------------------------------------------------------------------

/// A waiting client must see no difference between one shard and two.
fn brokers() -> Vec<Broker> {
    vec![Broker::start(), Broker::start_with(Options::two_shards())]
}

#[test]
fn rule_45_a_fetch_that_waits_is_woken_by_a_produce() {
    for broker in brokers() {
        let mut reader = broker.client();
        let mut writer = broker.client();
        let topic = writer.create("t", 2);
        for index in 0..2 {
            let request = waiting(&topic, &[(0, 0), (1, 0)], 1, LONG_MS);
            let request = match index {
                0 => request,
                _ => waiting(&topic, &[(0, 1), (1, 0)], 1, LONG_MS),
            };
            let id = reader.send(&fetch::API, 12, &request);
            std::thread::sleep(Duration::from_millis(100));
            writer.append(&topic, index, batch(&[b"woken"]));
            let response: FetchResponse = reader.receive(&fetch::API, 12, id);
            let data = &response.responses[0].partitions[index as usize];
            assert_eq!(records::values(data.records.as_ref().unwrap()), [b"woken"]);
        }
    }
}

#[test]
fn rule_45_a_fetch_waits_for_its_min_bytes() {
    for broker in brokers() {
        let mut reader = broker.client();
        let mut writer = broker.client();
        let topic = writer.create("t", 2);
        let one = batch_of_size(1000);
        let request = waiting(&topic, &[(0, 0), (1, 0)], 3 * one.len() as i32, LONG_MS);
        let id = reader.send(&fetch::API, 12, &request);
        for index in [0, 1] {
            writer.append(&topic, index, one.clone());
            reader.stream.socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            let early = reader.stream.socket.peek(&mut [0]);
            assert!(early.is_err(), "not before min_bytes");
        }
        reader.stream.socket.set_read_timeout(Some(crate::common::TIMEOUT)).unwrap();
        writer.append(&topic, 0, one.clone());
        let response: FetchResponse = reader.receive(&fetch::API, 12, id);
        assert_eq!(sizes(&response), [2 * one.len(), one.len()]);
    }
}

#[test]
fn rule_45_a_wait_ends_with_what_there_is() {
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", 2);
        let one = batch(&[b"little"]);
        client.append(&topic, 1, one.clone());
        // (min bytes, fetch offset, expected bytes)
        let cases = [(1, 1, 0), (1_000_000, 0, one.len())];
        for (bytes_min, from, bytes) in cases {
            let begun = Instant::now();
            let request = waiting(&topic, &[(0, 0), (1, from)], bytes_min, 300);
            let response: FetchResponse = client.call(&fetch::API, 12, &request);
            let took = begun.elapsed();
            assert!(took >= Duration::from_millis(290), "{took:?}");
            assert_eq!(sizes(&response), [0, bytes]);
        }
        // A fetch returns immediately if a partition has an error (rule 45 of `wire/PROTOCOL.md`),
        // or if the request leaves nothing to wait for.
        for request in [
            waiting(&topic, &[(0, 0), (0, 99)], 1, LONG_MS),
            waiting(&topic, &[(0, 0), (7, 0)], 1, LONG_MS),
            waiting(&topic, &[], 1, LONG_MS),
            waiting(&topic, &[(0, 0)], 1, 0),
            waiting(&topic, &[(0, 0)], 1, -5),
            waiting(&topic, &[(0, 0)], 0, LONG_MS),
        ] {
            let _: FetchResponse = client.call(&fetch::API, 12, &request);
        }
    }
}

#[test]
fn rule_45_a_deleted_topic_ends_the_wait() {
    let broker = Broker::start();
    let mut reader = broker.client();
    let mut admin = broker.client();
    let topic = admin.create("t", 1);
    let id = reader.send(&fetch::API, 12, &waiting(&topic, &[(0, 0)], 1, LONG_MS));
    std::thread::sleep(Duration::from_millis(50));
    admin.delete("t");
    let response: FetchResponse = reader.receive(&fetch::API, 12, id);
    let code = response.responses[0].partitions[0].error_code;
    assert!(!code.is_none(), "there is nothing to read any more");
}

#[test]
fn a_waiting_fetch_does_not_delay_a_stop() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.send(&fetch::API, 12, &waiting(&topic, &[(0, 0)], 1, LONG_MS));
    std::thread::sleep(Duration::from_millis(50));
    let begun = Instant::now();
    broker.stop();
    assert!(begun.elapsed().as_millis() < LONG_MS as u128 / 2);
}

#[test]
fn rule_46_a_reader_whose_limits_are_full_does_not_wait() {
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", 2);
        let one = batch_of_size(1000);
        let size = one.len() as i32;
        for index in [0, 1] {
            for _ in 0..10 {
                client.append(&topic, index, one.clone());
            }
        }
        let both = [(0, 0), (1, 0)];
        let end = [(0, 10), (1, 8)];
        // (case, from, min bytes, max bytes, partition max bytes, whether it waits, batches)
        let cases = [
            // min_bytes is capped at max_bytes, even if whole batches cannot fill it exactly.
            ("max_bytes reached", both, i32::MAX, 5 * size + 1, 1 << 20, false, 5),
            ("first batch too large", both, i32::MAX, size / 2, 1 << 20, false, 1),
            // A partition counts toward min_bytes only up to its own limit.
            ("partition limits met", both, 5 * size, 1 << 20, 2 * size + size / 2, false, 4),
            ("one byte more", both, 5 * size + 1, 1 << 20, 2 * size + size / 2, true, 4),
            ("exact limits met", both, 10 * size, 1 << 20, 5 * size, false, 10),
            ("one byte more, exact", both, 10 * size + 1, 1 << 20, 5 * size, true, 10),
            // Near the log end, only the remaining data counts.
            ("all remaining data", end, 2 * size, 1 << 20, 5 * size, false, 2),
            ("more than remains", end, 2 * size + 1, 1 << 20, 5 * size, true, 2),
        ];
        for (case, from, bytes_min, bytes_max, partition_bytes_max, waits, batches) in cases {
            let mut request = waiting(&topic, &from, bytes_min, if waits { 400 } else { LONG_MS });
            request.max_bytes = bytes_max;
            for partition in &mut request.topics[0].partitions {
                partition.partition_max_bytes = partition_bytes_max;
            }
            let begun = Instant::now();
            let response: FetchResponse = client.call(&fetch::API, 12, &request);
            let took = begun.elapsed();
            assert!(!waits || took > Duration::from_millis(350), "{case}: {took:?}");
            let bytes: usize = sizes(&response).into_iter().sum();
            assert_eq!(bytes as i32, batches * size, "{case}");
        }
    }
}

// --- Bounds ----------------------------------------------------------------------------------

#[test]
fn rule_47_bytes_are_bounded_but_the_first_batch_always_comes() {
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", 3);
        let one = batch_of_size(1000);
        let size = one.len();
        for index in [1, 2] {
            for _ in 0..3 {
                client.append(&topic, index, one.clone());
            }
        }
        let all = [(0, 0), (1, 0), (2, 0)];
        // (max bytes, partition max bytes, sizes): rule 47 of `wire/PROTOCOL.md`.
        let cases = [
            (i32::MAX, i32::MAX, [0, 3 * size, 3 * size]),
            (1, i32::MAX, [0, size, 0]),
            (i32::MAX, 1, [0, size, 0]),
            (i32::MAX, 2 * size as i32, [0, 2 * size, 2 * size]),
            (3 * size as i32, i32::MAX, [0, 3 * size, 0]),
        ];
        for (bytes_max, partition_bytes_max, expected) in cases {
            let mut request = fetch_request(&topic, &all);
            request.max_bytes = bytes_max;
            for partition in &mut request.topics[0].partitions {
                partition.partition_max_bytes = partition_bytes_max;
            }
            let response: FetchResponse = client.call(&fetch::API, 12, &request);
            let told = sizes(&response);
            assert_eq!(told, expected, "{bytes_max} {partition_bytes_max}");
        }
    }
}

#[test]
fn rule_48_whole_batches_come_and_offsets_have_bounds() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"0", b"1", b"2"]));
    // (case, fetch offset, error code, first offset returned): rule 48 of `wire/PROTOCOL.md`.
    let cases = [
        ("start of the batch", 0, ErrorCode::None, Some(0)),
        ("inside the batch", 2, ErrorCode::None, Some(0)),
        ("log end", 3, ErrorCode::None, None),
        ("past the end", 4, OffsetOutOfRange, None),
        ("negative", -1, OffsetOutOfRange, None),
    ];
    for (case, from, code, first) in cases {
        let data = client.fetch(&topic, 0, from);
        assert_eq!(data.error_code, code, "{case}");
        let read = records::read(&data.records.unwrap());
        assert_eq!(read.first().map(|record| record.offset), first, "{case}");
    }
}

#[test]
fn rule_51_leader_epochs_are_checked() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"v"]));
    // Rule 51 of `wire/PROTOCOL.md`; the epoch of a new partition is 0.
    for (epoch, code) in [
        (-1, ErrorCode::None),
        (0, ErrorCode::None),
        (1, UnknownLeaderEpoch),
        (i32::MAX, UnknownLeaderEpoch),
        (-2, FencedLeaderEpoch),
    ] {
        let mut request = fetch_request(&topic, &[(0, 0)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        let data = client.fetch_as(12, &request);
        assert_eq!(data.error_code, code, "epoch {epoch}");
    }
    // The last fetched epoch and the fetch offset match the log, so no diverging epoch is reported.
    let mut request = fetch_request(&topic, &[(0, 1)]);
    request.topics[0].partitions[0].last_fetched_epoch = 0;
    let data = client.fetch_as(12, &request);
    assert_eq!((data.diverging_epoch.epoch, data.diverging_epoch.end_offset), (-1, -1));
}

// --- Cold data -------------------------------------------------------------------------------

/// Reads a whole partition, with a limit of `bytes_max` per fetch.
fn read_all(client: &mut Client, topic: &Topic, index: i32, bytes_max: i32) -> Vec<records::Read> {
    let mut found: Vec<records::Read> = Vec::new();
    loop {
        let next = found.last().map_or(0, |record| record.offset + 1);
        let mut request = fetch_request(topic, &[(index, next)]);
        request.topics[0].partitions[0].partition_max_bytes = bytes_max;
        let data = client.fetch_as(12, &request);
        assert_eq!(data.error_code, ErrorCode::None, "{data:?}");
        if next >= data.high_watermark {
            return found;
        }
        let read = records::read(&data.records.unwrap());
        assert!(!read.is_empty(), "there is more at {next}");
        found.extend(read.into_iter().filter(|record| record.offset >= next));
    }
}

#[test]
#[ignore = "takes seconds"]
fn cold_records_are_those_that_were_produced() {
    let options =
        Options { memory: "32M", set: vec!["log.segment.bytes=1048576"], ..Options::default() };
    let mut broker = Broker::start_with(options);
    let topic = broker.client().create("t", 1);
    // Write about 6 MiB into 1 MiB segments, in batches of many sizes, in 2 rounds with restarts.
    let mut expected: Vec<Vec<u8>> = Vec::new();
    for round in 0..2 {
        let mut client = broker.client();
        for n in 0..60 {
            let size = [10, 3000, 60_000, 150_000][n % 4];
            let value = format!("{round} {n} ").into_bytes().repeat(size / 5);
            let count = 1 + n % 3;
            expected.extend(std::iter::repeat_n(value.clone(), count));
            client.append(&topic, 0, batch(&vec![value.as_slice(); count]));
        }
        broker = broker.restart();
        let mut client = broker.client();
        for bytes_max in [1, 100_000, 1 << 20, 8 << 20] {
            let read = read_all(&mut client, &topic, 0, bytes_max);
            let offsets: Vec<_> = read.iter().map(|record| record.offset).collect();
            assert!(offsets.iter().copied().eq(0..expected.len() as i64));
            assert!(read.iter().map(|record| &record.value).eq(&expected), "{bytes_max}");
        }
    }
    let segments = broker
        .dir()
        .files()
        .into_iter()
        .filter(|(name, _)| name.starts_with("t-0/") && name.ends_with(".log"));
    assert!(segments.count() >= 6, "the log rolled");
}

/// The number of disk reads so far, and the number of bytes read.
fn disk_reads(broker: &Broker) -> (f64, f64) {
    let page = scrape_fresh(broker);
    let of = |name| page.sum(name, &[("op", "read")]);
    (of("ringlog_disk_operations_total"), of("ringlog_disk_bytes_total"))
}

/// Starts a broker with `count` partitions of 2 MB each, in batches of 50 KB. Nothing is cached.
fn cold_partitions(count: i32) -> (Broker, Topic) {
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", count);
    for index in (0..count).flat_map(|index| [index; 40]) {
        client.append(&topic, index, batch(&[&[b'x'; 50_000]]));
    }
    (broker.restart(), topic)
}

#[test]
fn the_disk_reads_no_more_than_an_answer_takes() {
    let (broker, topic) = cold_partitions(4);
    let mut client = broker.client();
    let mut request = fetch_request(&topic, &[(0, 0), (1, 0), (2, 0), (3, 0)]);
    request.max_bytes = 120_000;
    let response: FetchResponse = client.call(&fetch::API, 12, &request);
    assert!(sizes(&response)[0] > 100_000, "two batches of the first partition");
    assert_eq!(sizes(&response)[1..], [0, 0, 0]);
    let (reads, bytes) = disk_reads(&broker);
    assert_eq!(reads, 1.0);
    assert!(bytes < 140_000.0, "{bytes}");
}

#[test]
fn a_sequential_reader_is_read_ahead_and_nothing_is_read_twice() {
    let (broker, topic) = cold_partitions(1);
    let mut client = broker.client();
    let mut fetch = |from| {
        let mut request = fetch_request(&topic, &[(0, from)]);
        request.topics[0].partitions[0].partition_max_bytes = 210_000;
        let read = records::read(&client.fetch_as(12, &request).records.unwrap());
        assert!(read.len() <= 4 && read[0].offset == from, "{} from {from}", read.len());
        from + read.len() as i64
    };
    assert_eq!(fetch(0), 4);
    assert_eq!(disk_reads(&broker).0, 1.0, "one read is no reader who catches up");
    assert_eq!(fetch(4), 8);
    eventually("the next part to be read", || (disk_reads(&broker).0 == 3.0).then_some(()));
    let mut next = 8;
    while next < 40 {
        next = fetch(next);
    }
    // Each read of 256 KiB holds 5 batches, and begins in the block where the last batch ended.
    let (reads, bytes) = disk_reads(&broker);
    assert!(reads == 9.0 && bytes < 2_150_000.0, "{reads} reads of {bytes} bytes");
}

/// The lazy clients keep asking. So they use up the read memory, however many replies the kernel's
/// socket buffers take first.
#[test]
#[ignore = "takes seconds"]
fn readers_who_read_nothing_leave_the_disk_to_others() {
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", ..Options::default() });
    let topic = broker.client().create("t", 60);
    // A response has at least one batch, so the broker cannot send these clients less at a time.
    (0..60)
        .for_each(|it| _ = broker.client().append(&topic, it, records::batch_of_size(1_000_000)));
    let broker = broker.restart();
    // Clients that read the same partitions would share their memory.
    let requests = (0..60).map(|index| fetch_request(&topic, &[(index, 0)]));
    let mut lazy = Vec::from_iter(requests.map(|request| (broker.client(), request)));
    wait_until("the end of a connection that holds the read memory", || {
        for (client, request) in &mut lazy {
            // Sending fails once the broker has closed the connection.
            _ = client.try_send("test", &fetch::API, 12, |out| request.write(12, out));
        }
        let labels = [("resource", "response_memory")];
        scrape_fresh(&broker).sum("ringlog_refusals_total", &labels) > 0.0
    });
    let mut client = broker.client();
    eventually("a cold read", || {
        let records = client.fetch_as(12, &fetch_request(&topic, &[(3, 0)])).records;
        records.filter(|records| !records.is_empty())
    });
}

#[test]
fn what_is_read_ahead_for_one_is_no_answer_to_an_offset_before_it() {
    // Every batch has an index entry, so several entries point into the same disk block.
    let set = vec!["log.index.interval.bytes=0"];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 1);
    for _ in 0..200 {
        client.append(&topic, 0, batch(&[&[b'x'; 1000]]));
    }
    let broker = broker.restart();
    let mut client = broker.client();
    let mut fetch = |from| {
        let mut request = fetch_request(&topic, &[(0, from)]);
        request.topics[0].partitions[0].partition_max_bytes = 20_000;
        let read = records::read(&client.fetch_as(12, &request).records.unwrap());
        assert_eq!(read[0].offset, from);
        read.last().unwrap().offset + 1
    };
    let mut next = fetch(0);
    for _ in 0..6 {
        next = fetch(next);
        // Read-ahead for `next` is done or in flight. Fetch an offset just before it.
        fetch(next - 1);
    }
}

#[test]
fn readers_who_take_turns_beside_a_writer_get_everything() {
    let (broker, topic) = cold_partitions(4);
    let is_read = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let written = scope.spawn(|| {
            let mut client = broker.client();
            let live = client.create("live", 1);
            let mut written = 0;
            while !is_read.load(Ordering::Relaxed) {
                written += 1;
                client.append(&live, 0, batch(&[b"x"]));
            }
            written
        });
        let read = |index| {
            let mut client = broker.client();
            // Two large readers and two small ones.
            let bytes_max = if index < 2 { 1 << 20 } else { 100_000 };
            (0..5).all(|_| read_all(&mut client, &topic, index, bytes_max).len() == 40)
        };
        let readers: Vec<_> = (0..4).map(|index| scope.spawn(move || read(index))).collect();
        let complete = readers.into_iter().all(|reader| reader.join().unwrap());
        is_read.store(true, Ordering::Relaxed);
        assert!(complete);
        assert!(written.join().unwrap() > 10, "the writer was not held up");
    });
}

#[test]
fn cold_offsets_are_found_by_time() {
    let options = Options { set: vec!["log.segment.bytes=1048576"], ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let value = vec![b'x'; 50_000];
    for n in 0..100 {
        client.append(&topic, 0, records::batch_at(n * 10, &[&value, &value]));
    }
    let broker = broker.restart();
    let mut client = broker.client();
    for (timestamp, expected) in [
        (0, (0, 0)),
        (1, (1, 1)),
        (2, (2, 10)),
        (505, (102, 510)),
        (991, (199, 991)),
        (992, (-1, -1)),
    ] {
        let found = client.offset_as(7, &topic, 0, timestamp);
        assert_eq!((found.offset, found.timestamp), expected, "at {timestamp}");
    }
    let largest = client.offset_as(7, &topic, 0, -3);
    assert_eq!((largest.offset, largest.timestamp), (199, 991));
}

#[test]
#[ignore = "takes seconds"]
fn a_search_by_time_ends_though_batches_lie() {
    let options = Options { set: vec!["log.segment.bytes=1048576"], ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 1);
    // Write 8 segments. Every batch header falsely claims a maximum timestamp of 9000.
    for _ in 0..16 {
        let mut bytes = batch_of_size(600_000);
        bytes[35..43].copy_from_slice(&9000i64.to_be_bytes());
        records::seal(&mut bytes);
        client.append(&topic, 0, bytes);
    }
    assert_eq!(client.offset_as(7, &topic, 0, 5000).offset, -1, "in memory");
    let broker = broker.restart();
    assert_eq!(broker.client().offset_as(7, &topic, 0, 5000).offset, -1, "from files");
}

#[test]
fn eviction_under_small_memory_loses_nothing() {
    let options =
        Options { memory: "32M", set: vec!["log.segment.bytes=4194304"], ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 4);
    // Produce 48 MiB with pipelined requests to a broker that has 32 MiB of memory.
    let mut ids = Vec::new();
    for n in 0..64 {
        let value = format!("{n:04}").into_bytes().repeat(192 << 10);
        let request = produce_request(1, &topic, n % 4, batch(&[&value]));
        ids.push(client.send(&produce::API, 9, &request));
    }
    for id in ids {
        let response: ProduceResponse = client.receive(&produce::API, 9, id);
        let data = &response.responses[0].partition_responses[0];
        assert_eq!(data.error_code, ErrorCode::None);
    }
    for index in 0..4 {
        let read = read_all(&mut client, &topic, index, 1 << 20);
        let told: Vec<_> = read.iter().map(|record| &record.value[..4]).collect();
        let expected: Vec<_> = (0..16).map(|n| format!("{:04}", n * 4 + index)).collect();
        assert!(told.iter().copied().eq(expected.iter().map(|text| text.as_bytes())));
    }
}

// --- Two shards ------------------------------------------------------------------------------

#[test]
fn any_shard_answers_for_every_partition() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    let topic = client.create("t", 4);
    for index in 0..4 {
        let value = [b'0' + index as u8];
        assert_eq!(client.append(&topic, index, batch(&[&value])), 0);
    }
    let request = fetch_request(&topic, &[(3, 0), (0, 0), (2, 0), (1, 0)]);
    for version in fetch::API.versions() {
        let response: FetchResponse = client.call(&fetch::API, version, &request);
        let told: Vec<_> = response.responses[0]
            .partitions
            .iter()
            .map(|data| (data.partition_index, records::values(data.records.as_ref().unwrap())))
            .collect();
        let expected: Vec<_> = [3, 0, 2, 1].map(|n| (n, vec![vec![b'0' + n as u8]])).into();
        assert_eq!(told, expected, "v{version}");
    }
    let request =
        crate::common::client::offsets_request(&topic, &[(3, -1), (0, -1), (2, 1000), (1, -2)]);
    let response: ListOffsetsResponse =
        client.call(&ringlog_wire::api::list_offsets::API, 7, &request);
    let told: Vec<_> = response.topics[0].partitions.iter().map(|p| p.offset).collect();
    assert_eq!(told, [1, 1, 0, 0]);
    // Produce to all partitions in one request. Two of the 4 batches are invalid.
    let mut request = produce_request(-1, &topic, 0, Vec::new());
    let data = |(index, records)| produce::PartitionProduceData { index, records: Some(records) };
    let good = || batch(&[b"v"]);
    let parts = [(0, good()), (1, vec![1, 2, 3]), (2, good()), (3, vec![1, 2, 3])];
    request.topic_data[0].partition_data = parts.map(data).into();
    let response: ProduceResponse = client.call(&produce::API, 9, &request);
    let told: Vec<_> = response.responses[0]
        .partition_responses
        .iter()
        .map(|p| (p.index, p.error_code.is_none(), p.base_offset))
        .collect();
    assert_eq!(told, [(0, true, 1), (1, false, -1), (2, true, 1), (3, false, -1)]);
}

#[test]
fn many_readers_and_writers_over_the_bus() {
    let broker = Broker::start_with(Options::two_shards());
    let topic = broker.client().create("t", 4);
    std::thread::scope(|scope| {
        for index in 0..4 {
            let topic = &topic;
            let broker = &broker;
            scope.spawn(move || {
                let mut client = broker.client();
                for n in 0..200 {
                    assert_eq!(client.append(topic, index, batch(&[b"v"])), n);
                }
            });
            scope.spawn(move || {
                let mut client = broker.client();
                let mut next = 0;
                eventually("everything is read", || {
                    let request = waiting(topic, &[(index, next)], 1, 500);
                    let read = records::read(&client.fetch_as(12, &request).records.unwrap());
                    assert!(read.iter().map(|r| r.offset).eq(next..next + read.len() as i64));
                    next += read.len() as i64;
                    (next == 200).then_some(())
                });
            });
        }
    });
}

/// Like Kafka, the broker does not process requests that follow a waiting fetch on the same
/// connection. Their responses could not be sent before the fetch's, and would only hold memory.
#[test]
fn a_fetch_that_waits_holds_back_what_is_behind_it() {
    for broker in brokers() {
        let mut reader = broker.client();
        let mut writer = broker.client();
        let topic = writer.create("t", 2);
        let end = |writer: &mut Client| writer.offset_as(5, &topic, 1, -1).offset;
        for round in 0..3 {
            let wait = reader.send(&fetch::API, 12, &waiting(&topic, &[(0, round)], 1, LONG_MS));
            let request = produce_request(-1, &topic, 1, batch(&[b"behind"]));
            let behind: Vec<i32> =
                (0..100).map(|_| reader.send(&produce::API, 9, &request)).collect();
            std::thread::sleep(Duration::from_millis(100));
            assert_eq!(end(&mut writer), round * 100, "nothing behind it is looked at");
            writer.append(&topic, 0, batch(&[b"woken"]));
            let response: FetchResponse = reader.receive(&fetch::API, 12, wait);
            assert!(sizes(&response)[0] > 0);
            for id in behind {
                let _: ProduceResponse = reader.receive(&produce::API, 9, id);
            }
            assert_eq!(end(&mut writer), round * 100 + 100);
        }
    }
}

#[test]
fn what_is_named_twice_is_told_once_as_it_was_named_last() {
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", 40);
        client.append(&topic, 0, batch(&[b"first"]));
        for count in [2, 40] {
            let once: Vec<_> = (0..count).map(|index| (index, 9)).collect();
            let again: Vec<_> = (0..count).map(|index| (index, 0)).collect();
            let mut request = fetch_request(&topic, &[once, again.clone()].concat());
            // Repeat the partitions in a second topic entry, and add an entry without partitions.
            request.topics.extend(fetch_request(&topic, &again).topics);
            request.topics.extend(fetch_request(&topic, &[]).topics);
            for version in [12, 13] {
                let response: FetchResponse = client.call(&fetch::API, version, &request);
                assert_eq!(response.responses.len(), 1);
                let told = response.responses[0].partitions.iter();
                let told: Vec<_> =
                    told.map(|data| (data.partition_index, data.error_code)).collect();
                let expected: Vec<_> = (0..count).map(|index| (index, ErrorCode::None)).collect();
                assert_eq!(told, expected);
                assert!(sizes(&response)[0] > 0);
            }
        }
    }
}

#[test]
fn topics_without_partitions_count_as_well() {
    let broker = Broker::start();
    let topic = broker.client().create("t", 1);
    let none = fetch_request(&topic, &[]).topics.remove(0);
    for (count, is_closed) in [(99_999, false), (100_000, true)] {
        let mut client = broker.client();
        let mut request = fetch_request(&topic, &[(0, 0)]);
        request.topics[0].partitions.clear();
        request.topics.extend(vec![none.clone(); count]);
        client.send(&fetch::API, 13, &request);
        assert_eq!(client.is_closed(), is_closed, "{count} topics to fetch");
        let mut client = broker.client();
        let mut request = produce_request(-1, &topic, 0, batch(&[b"one"]));
        request.topic_data[0].partition_data.clear();
        let none = request.topic_data[0].clone();
        request.topic_data.extend(vec![none; count]);
        client.send(&produce::API, 13, &request);
        assert_eq!(client.is_closed(), is_closed, "{count} topics to produce to");
    }
}
