//! Honest clients that reach a limit wait, and get no error.

use std::io::{Read, Write};
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchRequest};
use ringlog_wire::api::metadata;
use ringlog_wire::api::produce::{self, ProduceResponse};

use crate::acls::connect;
use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::process::{Launch, Signal};
use crate::common::records::{self, batch_at, batch_of_size};
use crate::common::{Broker, Options, TIMEOUT, eventually, now_ms, wait_until};

fn start(options: Options) -> Broker {
    Broker::start_with(Options { http: "127.0.0.1:0", ..options })
}

fn closed_connections(broker: &Broker) -> f64 {
    scrape_fresh(broker).sum("ringlog_refusals_total", &[])
}

/// Sends all `batches` without waiting, as librdkafka does. They must get the offsets from `first`.
pub fn pipeline(
    client: &mut Client,
    topic: &Topic,
    index: i32,
    acks: i16,
    first: i64,
    batches: impl Iterator<Item = Vec<u8>>,
) {
    let requests = batches.map(|batch| produce_request(acks, topic, index, batch));
    let ids: Vec<_> = requests.map(|request| client.send(&produce::API, 9, &request)).collect();
    for (id, offset) in ids.into_iter().zip(first..).filter(|_| acks != 0) {
        let response: ProduceResponse = client.receive(&produce::API, 9, id);
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (ErrorCode::None, offset));
    }
}

/// Reads a partition until it has given `count` records. Each must begin with its offset.
pub fn assert_numbered(client: &mut Client, topic: &Topic, index: i32, count: i64) {
    let mut next = 0;
    while next < count {
        let read = || client.fetch(topic, index, next).records.filter(|it| !it.is_empty());
        for value in records::values(&eventually("the next records", read)) {
            assert_eq!(value[..8], next.to_be_bytes());
            next += 1;
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_backfill_that_begins_a_segment_with_each_batch_keeps_its_order() {
    const MORE_THAN_A_WEEK_MS: i64 = 8 * 86_400_000;
    let broker = start(Options::two_shards());
    let mut client = broker.client();
    for acks in [-1, 0] {
        // One of the partitions is on another shard than the connection.
        let topic = client.create(&format!("acks{acks}"), 2);
        for index in 0..2 {
            let batches = (0..200).map(|n| batch_at(n * MORE_THAN_A_WEEK_MS, &[&n.to_be_bytes()]));
            pipeline(&mut client, &topic, index, acks, 0, batches);
            assert_numbered(&mut client, &topic, index, 200);
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn huge_messages_arrive_together_and_stay_readable_on_smaller_shards() {
    let options = Options { memory: "192M", ..Options::two_shards() };
    let broker = start(options.clone());
    let settings = [("max.message.bytes", "50000000")];
    let topic = broker.client().try_create_with("t", 2, &settings).unwrap();
    let huge = batch_of_size(45_000_000);
    let at_once = |broker: &Broker, work: &(dyn Fn(Client, i32) + Sync)| {
        thread::scope(|scope| {
            for (number, client) in (0..4).map(|number| (number, broker.client())) {
                scope.spawn(move || work(client, number));
            }
        })
    };
    at_once(&broker, &|mut client, number| _ = client.append(&topic, number % 2, huge.clone()));

    let broker = Broker::start_on(broker.stop(), Options { shards: 6, ..options });
    at_once(&broker, &|mut client, number| {
        let read = eventually("the message", || {
            let data = client.fetch(&topic, number % 2, i64::from(number / 2));
            data.records.filter(|records| !records.is_empty())
        });
        assert!(read[16..] == huge[16..]);
    });
    broker.client().append(&topic, 0, huge);
}

/// A broker whose only partition has 96 MB on the disk, in batches of 200 KB.
fn cold_backlog(memory: &'static str) -> (Broker, Topic) {
    let broker = start(Options { memory, ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 1);
    pipeline(&mut client, &topic, 0, 1, 0, std::iter::repeat_n(batch_of_size(200_000), 480));
    (broker.restart(), topic)
}

fn large_fetch(topic: &Topic, offset: i64) -> FetchRequest {
    let mut request = fetch_request(topic, &[(0, offset)]);
    request.max_bytes = 50 << 20;
    request.topics[0].partitions[0].partition_max_bytes = 8_100_000;
    request
}

#[test]
#[ignore = "takes seconds"]
fn a_read_from_the_disk_gives_as_much_as_the_consumer_allows() {
    let (broker, topic) = cold_backlog("256M");
    let mut client = broker.client();
    // A slow machine ends a pass early, and gets further each time.
    wait_until("a full response", || {
        let read = records::read(&client.fetch_as(12, &large_fetch(&topic, 7)).records.unwrap());
        assert!(read.iter().zip(7..).all(|(record, offset)| record.offset == offset));
        assert!(read.len() <= 40);
        read.len() == 40
    });
}

/// Whether a fetch with `max_wait_ms` = 0 gets the records that exist at `offset`. If it does not,
/// it must have waited for them, because the consumer would otherwise ask in a busy loop.
fn gets_records(client: &mut Client, topic: &Topic, offset: i64) -> bool {
    let began = Instant::now();
    let has_records = !client.fetch(topic, 0, offset).records.unwrap().is_empty();
    assert!(has_records || began.elapsed() > Duration::from_millis(250), "it did not wait");
    has_records
}

#[test]
fn a_fetch_that_does_not_wait_for_new_records_still_waits_for_memory() {
    let broker = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.try_create_with("t", 1, &[("max.message.bytes", "30000000")]).unwrap();
    client.append(&topic, 0, batch_of_size(16_000_000));
    let patient = FetchRequest { max_wait_ms: 60_000, ..large_fetch(&topic, 0) };
    let mut deaf = Vec::from_iter((0..8).map(|_| broker.client()));
    deaf.iter_mut().for_each(|it| _ = it.send(&fetch::API, 12, &patient));
    wait_until("the shortage has closed a connection", || {
        gets_records(&mut client, &topic, 0);
        broker.metrics().sum("ringlog_refusals_total", &[]) > 0.0
    });
    drop(deaf);
    wait_until("records", || gets_records(&mut client, &topic, 0));
}

#[test]
fn consumers_on_every_shard_wait_for_a_read_buffer() {
    let mut broker = Launch { flags: "--shards 2 --memory 64M", ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = &client.create("t", 1);
    pipeline(&mut client, topic, 0, 1, 0, std::iter::repeat_n(batch_of_size(900_000), 100));
    broker.restart(Signal::TERM);
    let clients = Vec::from_iter((0..100).map(|_| broker.client()));
    let all_ready = &Barrier::new(clients.len());
    thread::scope(|scope| {
        for (mut client, offset) in clients.into_iter().zip(0..) {
            scope.spawn(move || {
                all_ready.wait();
                wait_until("records", || gets_records(&mut client, topic, offset));
            });
        }
    });
}

/// The bytes that the kernel holds for the peer of each connection to this local port.
fn send_queues(port: u16) -> Vec<usize> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let own = rows.filter(|row| row[1].ends_with(&format!(":{port:04X}")));
    own.map(|row| usize::from_str_radix(&row[4][..8], 16).unwrap()).collect()
}

#[test]
#[ignore = "takes seconds"]
fn consumers_that_read_slowly_or_not_at_all_stay_connected_and_hold_nobody_up() {
    let (broker, topic) = cold_backlog("64M");
    let ask_for_much = |first| {
        let mut client = broker.client();
        (first..first + 60)
            .for_each(|at| _ = client.send(&fetch::API, 12, &large_fetch(&topic, at)));
        client
    };
    let _idle = Vec::from_iter((0..20).map(|number| ask_for_much(20 * number)));
    let mut slow = ask_for_much(0);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            // It reads 300 KB/s, for longer than a stuck reader is tolerated.
            let read = (0..80).try_for_each(|_| {
                thread::sleep(Duration::from_millis(100));
                slow.stream.read_exact(&mut [0; 30_000])
            });
            is_over.store(true, Relaxed);
            read.expect("the slow consumer stays connected");
        });
        let mut client = broker.client();
        for offset in (0..480).step_by(7).cycle().take_while(|_| !is_over.load(Relaxed)) {
            wait_until("records", || gets_records(&mut client, &topic, offset));
            thread::sleep(Duration::from_millis(20));
        }
    });
    let copied = scrape_fresh(&broker).sum("ringlog_memory_used_bytes", &[("use", "slow_readers")]);
    assert!(copied > 0.0, "the readers have used up what they may pin");
    // A last packet may exceed `socket.send.buffer.bytes`. Without a limit, Linux holds megabytes.
    let queues = send_queues(broker.address().port());
    assert!(queues.iter().filter(|bytes| **bytes > 0).count() >= 20, "{queues:?}");
    assert!(queues.iter().all(|bytes| *bytes < 500_000), "{queues:?}");
    assert_eq!(closed_connections(&broker), 0.0);
}

#[test]
fn a_client_that_fills_the_memory_for_requests_does_not_hold_up_another() {
    let broker = start(Options::default());
    let settings = [("max.message.bytes", "7000000")];
    let topic = broker.client().try_create_with("t", 1, &settings).unwrap();
    let mut senders = Vec::from_iter((0..20).map(|_| broker.client()));
    for sender in &mut senders {
        sender.stream.write_all(&i32::to_be_bytes(5 << 20)).unwrap();
        sender.stream.write_all(&vec![1; 500_000]).unwrap();
        sender.stream.socket.set_nonblocking(true).unwrap();
    }
    // They send just fast enough to stay connected, and would need minutes.
    let mut trickle = || {
        senders.iter_mut().for_each(|sender| _ = sender.stream.write(&[1; 3000]));
        thread::sleep(Duration::from_millis(100));
    };
    wait_until("a waiting request", || {
        trickle();
        scrape_fresh(&broker).sum("ringlog_waiting", &[("reason", "request_memory")]) > 0.0
    });
    let mut other = connect([127, 0, 0, 2].into(), broker.address());
    let request = thread::spawn(move || other.append(&topic, 0, batch_of_size(6_000_000)));
    wait_until("the other client's response", || {
        trickle();
        request.is_finished()
    });
    assert_eq!(request.join().unwrap(), 0);
}

#[test]
fn a_large_request_stays_in_its_socket_while_its_connection_cannot_start_it() {
    let broker = start(Options { memory: "512M", ..Options::default() });
    let topic = broker.client().create("t", 1);
    let waiting =
        FetchRequest { min_bytes: 1, max_wait_ms: 60_000, ..fetch_request(&topic, &[(0, 0)]) };
    let mut parked = Vec::from_iter((0..10).map(|_| broker.client()));
    for client in &mut parked {
        // No request of a connection begins while its Fetch waits.
        client.send(&fetch::API, 12, &waiting);
        client.stream.write_all(&i32::to_be_bytes(5 << 20)).unwrap();
        client.stream.socket.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
        // The kernel's buffers may take all of this, or only a part. The last byte is missing,
        // because the broker would refuse the whole request, and free its memory.
        let _ = client.stream.write_all(&vec![1; (5 << 20) - 1]);
    }
    let held = scrape_fresh(&broker).sum("ringlog_memory_used_bytes", &[("use", "requests")]);
    // Before a pause takes effect, the kernel can fill the ring's 2 MiB of buffers.
    assert!(held < parked.len() as f64 * 2.5e6, "{held} bytes");
    assert_eq!(closed_connections(&broker), 0.0);
}

#[test]
#[ignore = "takes seconds"]
fn a_client_that_waits_for_its_own_responses_costs_no_other_client_its_connection() {
    let (broker, topic) = cold_backlog("128M");
    // This consumer is busy with other work for longer than a stuck reader is tolerated.
    let mut consumer = connect([127, 0, 0, 2].into(), broker.address());
    let fetched = consumer.send(&fetch::API, 12, &large_fetch(&topic, 0));
    let names = Vec::from_iter((0..10_000).map(|number| format!("{number:0>200}")));
    let mut deaf = Vec::from_iter((0..40).map(|_| broker.client()));
    thread::scope(|scope| {
        for client in &mut deaf {
            let frame = requests::metadata(&names, false);
            scope.spawn(move || client.send(&metadata::API, 12, &frame));
        }
    });
    wait_until("a closed connection", || closed_connections(&broker) > 0.0);
    thread::sleep(Duration::from_secs(2));
    let response: fetch::FetchResponse = consumer.receive(&fetch::API, 12, fetched);
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::None);
}

#[test]
#[ignore = "takes seconds"]
fn an_idle_broker_gives_a_consumer_the_large_minimum_that_it_asks_for() {
    let broker = start(Options { memory: "256M", ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 1);
    pipeline(&mut client, &topic, 0, 1, 0, std::iter::repeat_n(batch_of_size(200_000), 150));
    let mut request = large_fetch(&topic, 0);
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    request.min_bytes = 20_000_000;
    let bytes = client.fetch_as(12, &request).records.unwrap().len();
    assert!(bytes >= 20_000_000, "{bytes} bytes");
}

#[test]
fn an_oversized_request_behind_unread_responses_gives_up_its_turn() {
    let broker = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    let settings = [("max.message.bytes", "30000000")];
    let topic = broker.client().try_create_with("t", 1, &settings).unwrap();
    broker.client().append(&topic, 0, batch_of_size(12_000_000));
    let mut deaf = broker.client();
    deaf.send(&fetch::API, 12, &large_fetch(&topic, 0));
    deaf.try_send("test", &fetch::API, 12, |body| body.extend(vec![0; 20_000_000])).unwrap();
    let mut honest = broker.client();
    honest.stream.socket.set_write_timeout(Some(TIMEOUT)).unwrap();
    honest.append(&topic, 0, batch_of_size(20_000_000));
}

#[test]
#[ignore = "takes seconds"]
fn the_cache_gives_its_memory_to_a_request_and_gets_it_back() {
    const MIB: f64 = (1 << 20) as f64;
    let mut broker = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let numbered = |n: i64| batch_at(now_ms(), &[&n.to_be_bytes().repeat(120_000)]);
    pipeline(&mut client, &topic, 0, 1, 0, (0..150).map(numbered));
    let mib = |name, labels: &[_]| broker.metrics().sum(name, labels) / MIB;
    wait_until("a full cache", || mib("ringlog_memory_used_bytes", &[("use", "chunks")]) > 110.0);
    let before = mib("process_resident_memory_bytes", &[]);

    let mut sender = broker.client();
    sender.stream.write_all(&i32::to_be_bytes(90 << 20)).unwrap();
    sender.stream.write_all(&vec![1; 80 << 20]).unwrap();
    wait_until("the request", || mib("ringlog_memory_used_bytes", &[("use", "requests")]) >= 80.0);
    wait_until("a smaller cache", || mib("process_resident_memory_bytes", &[]) < before + 25.0);
    drop(sender);
    wait_until("its budget", || mib("ringlog_memory_budget_bytes", &[("use", "chunks")]) > 120.0);

    // These records go to the disk from pages that the pool has released and taken again.
    pipeline(&mut client, &topic, 0, 1, 150, (150..300).map(numbered));
    broker.restart(Signal::TERM);
    assert_numbered(&mut broker.client(), &topic, 0, 300);
}
