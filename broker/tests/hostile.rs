//! Malformed and hostile input. The broker must return an error or close the connection, keep
//! serving other clients, and keep its memory use bounded.
//!
//! For a long run, use `RINGLOG_HOSTILE_FRAMES=1000000 cargo test --test hostile`.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.
#![allow(clippy::disallowed_methods, reason = "a test looks at its process from outside")]

mod common;

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use common::client::{Client, Topic, fetch_request, offsets_request, produce_request};
use common::exposition::scrape;
use common::process::Launch;
use common::records::{self, batch, batch_of_size, idempotent};
use common::{Broker, Options, TIMEOUT, eventually};
use fastrand::Rng;
use ringlog_client::requests;
use ringlog_testkit::procfs::Task;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::api_versions::ApiVersionsRequest;
use ringlog_wire::api::fetch::FetchResponse;
use ringlog_wire::api::{self, Api, fetch, produce};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

/// How much the resident memory may grow during a test. This allows for the log cache (1/4 of 64
/// MiB), reusable buffers, and memory that the allocator retains.
const GROWTH_BYTES_MAX: u64 = 40 << 20;

/// The resident memory of this process, in bytes.
fn resident_bytes() -> u64 {
    Task::own().resident_bytes().unwrap()
}

/// The brokers' permanent threads. Pools of helpers are left out, because their size varies.
fn threads() -> Vec<Task> {
    let permanent = [
        "shard-",
        "glommio-idle",
        "controller-",
        "membership-",
        "ringlog-memory",
        "ringlog-http",
        "ringlog-metrics",
    ];
    let counts = |name: String| permanent.iter().any(|it| name.starts_with(it));
    Task::own().threads().unwrap().into_iter().filter(|task| counts(task.read("comm"))).collect()
}

/// Makes the tests in this file run one at a time, because they measure the process's memory.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asserts that a well-behaved client can still produce and fetch.
fn check_service(client: &mut Client, topic: &Topic) {
    let offset = client.append(topic, 0, batch(&[b"good"]));
    let data = client.fetch(topic, 0, offset);
    assert_eq!(records::values(&data.records.unwrap()), [b"good"]);
}

fn frame_of<Q: Message>(api: &Api, version: i16, request: &Q) -> Vec<u8> {
    encode_request(api, version, 1, Some("hostile"), |out| request.write(version, out))
}

/// Encodes a request with default values, for an API that [`good_frames`] has no example of.
fn empty_frame(api: &Api, version: i16) -> Vec<u8> {
    let body = (ringlog_testkit::schema::of(api).request)(version, &mut |_, _| {});
    encode_request(api, version, 1, Some("hostile"), |out| out.extend_from_slice(&body))
}

/// Valid requests for every API and version. None of them creates or deletes a topic.
fn good_frames(topic: &Topic) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let software = ApiVersionsRequest {
        client_software_name: "hostile".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let metadata = requests::metadata(&[&topic.name], true);
    let mut create = requests::create_topic("checked", 3, 1, []);
    create.validate_only = true;
    let delete = requests::delete_topics(&["nope"], 1000);
    let producer = requests::init_producer_id(None, 0);
    let produce = produce_request(1, topic, 0, batch(&[b"one", b"two"]));
    let fetch = fetch_request(topic, &[(0, 0), (1, 0)]);
    let offsets = offsets_request(topic, &[(0, -1), (1, 1000)]);
    for api in api::API_LIST {
        for version in api.versions() {
            frames.push(match api.key {
                0 => frame_of(api, version, &produce),
                1 => frame_of(api, version, &fetch),
                2 => frame_of(api, version, &offsets),
                3 => frame_of(api, version, &metadata),
                18 => frame_of(api, version, &software),
                19 => frame_of(api, version, &create),
                20 => frame_of(api, version, &delete),
                22 => frame_of(api, version, &producer),
                _ => empty_frame(api, version),
            });
        }
    }
    frames
}

/// Corrupts a frame. The size prefix may or may not match the result.
fn mutate(frame: &mut Vec<u8>, random: &mut Rng) {
    match random.usize(..16) {
        // Replace the whole content with random bytes.
        0 => {
            let bytes = random.usize(..200);
            frame.splice(4.., std::iter::repeat_with(|| random.u8(..)).take(bytes));
        }
        1 | 2 => frame.truncate(4 + random.usize(..frame.len() - 4)),
        3 => frame.extend(std::iter::repeat_n(random.u8(..), random.usize(..100))),
        // Write an extreme value somewhere, in the hope of hitting a count, length or offset.
        4..=7 => {
            const NUMBERS: [u32; 8] =
                [0, 1, u32::MAX, 1 << 31, i32::MAX as u32, 0x7fff_fff0, 0xffff, 0x7fff_0000];
            let at = 4 + random.usize(..frame.len() - 8);
            let number = NUMBERS[random.usize(..NUMBERS.len())];
            frame[at..at + 4].copy_from_slice(&number.to_be_bytes());
        }
        // Duplicate or remove a range of bytes.
        8 | 9 => {
            let at = 4 + random.usize(..frame.len() - 4);
            let to = 4 + random.usize(..frame.len() - 4);
            let piece = frame[at.min(to)..at.max(to)].to_vec();
            match random.usize(..2) {
                0 => frame.splice(at..at, piece).for_each(drop),
                _ => frame.drain(at.min(to)..at.max(to)).for_each(drop),
            }
        }
        _ => {
            for _ in 0..1 + random.usize(..4) {
                let at = 4 + random.usize(..frame.len() - 4);
                frame[at] ^= 1 << random.usize(..8);
            }
        }
    }
    let size = frame.len() as i32 - 4;
    let told = match random.usize(..64) {
        0 => -1,
        1 => i32::MAX,
        2 => size + 1,
        3 => size - 1,
        _ => size,
    };
    frame[..4].copy_from_slice(&told.to_be_bytes());
}

/// A Produce request whose batch is corrupted at random positions but has a valid CRC.
fn sealed_frame(topic: &Topic, random: &mut Rng) -> Vec<u8> {
    let mut bytes = batch(&[b"one", b"two", b"three"]);
    for _ in 0..1 + random.usize(..3) {
        let at = random.usize(..bytes.len());
        match random.usize(..3) {
            0 => bytes[at] ^= 1 << random.usize(..8),
            1 => bytes[at] = random.u8(..),
            _ => bytes[at] = 0xff,
        }
    }
    records::seal(&mut bytes);
    let version = 3 + random.usize(..11) as i16;
    frame_of(&produce::API, version, &produce_request(1, topic, 0, bytes))
}

/// Sends `frame`, followed by a valid request. Returns whether the connection is still usable.
fn throw(stream: &mut TcpStream, frame: &[u8], id: i32, read: &mut Vec<u8>) -> bool {
    let api = &api::api_versions::API;
    let ping = encode_request(api, 0, id, None, |_| {});
    if stream.write_all(&[frame, &ping].concat()).is_err() {
        return false;
    }
    loop {
        let mut size = [0; 4];
        if stream.read_exact(&mut size).is_err() {
            return false;
        }
        read.resize(i32::from_be_bytes(size) as usize, 0);
        if stream.read_exact(read).is_err() {
            return false;
        }
        if read[..4] == id.to_be_bytes() {
            return true;
        }
    }
}

fn open(broker: &Broker) -> TcpStream {
    let stream = TcpStream::connect(broker.address()).expect("it listens");
    // The timeout ends the wait when a frame overstates its size or is a fetch with a long wait.
    stream.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
    stream.set_nodelay(true).expect("no delay");
    stream
}

#[test]
fn malformed_frames_do_no_harm() {
    let _alone = alone();
    let frames_max: u64 = std::env::var("RINGLOG_HOSTILE_FRAMES")
        .map_or(20_000, |text| text.parse().expect("a number of frames"));
    // On a busy machine, threads of an earlier test's broker may not have ended yet.
    let earlier = threads();
    let threads = || threads().iter().filter(|it| !earlier.contains(it)).count();
    let options = Options { set: vec!["auto.create.topics.enable=false"], ..Options::two_shards() };
    let broker = Broker::start_with(options);
    let mut good = broker.client();
    let topic = good.create("t", 2);
    check_service(&mut good, &topic);
    let frames = good_frames(&topic);
    let mut random = Rng::with_seed(20_261_121);
    let mut stream = open(&broker);
    let mut refused = 0;
    let mut read = Vec::new();
    let mut before = 0;
    let mut threads_before = 0;
    for n in 0..frames_max {
        if n == frames_max / 10 {
            before = resident_bytes();
            threads_before = threads();
        }
        let frame = match random.usize(..16) {
            0 => sealed_frame(&topic, &mut random),
            _ => {
                let mut frame = frames[random.usize(..frames.len())].clone();
                mutate(&mut frame, &mut random);
                frame
            }
        };
        if !throw(&mut stream, &frame, 1_000_000_000 + n as i32, &mut read) {
            refused += 1;
            stream = open(&broker);
        }
        if n % 1000 == 0 {
            check_service(&mut good, &topic);
        }
    }
    check_service(&mut good, &topic);
    let grown = resident_bytes().saturating_sub(before);
    println!("{frames_max} frames, {refused} connections ended, memory grew by {grown} bytes");
    assert!(grown < GROWTH_BYTES_MAX, "memory grew by {grown} bytes");
    assert!(threads_before >= 2, "two shards at least");
    assert_eq!(threads(), threads_before, "no thread died");
    assert!(refused > frames_max / 10, "the frames were bad indeed");
}

#[test]
fn rule_12_impossible_sizes_end_the_connection() {
    let _alone = alone();
    let broker = Broker::start();
    for size in [-1, i32::MIN, i32::MAX, (100 << 20) + 1, 0, 1, 7] {
        let mut client = broker.client();
        client.stream.write_all(&i32::to_be_bytes(size)).unwrap();
        // The broker detects a frame that is too short for a header once the frame has arrived.
        client.stream.write_all(&[0; 7]).unwrap_or(());
        assert!(client.is_closed(), "size {size}");
    }
    broker.client().create("t", 1);
}

#[test]
fn rule_12_counts_are_believed_only_with_their_bytes() {
    let _alone = alone();
    let broker = Broker::start();
    let before = resident_bytes();
    for api in api::API_LIST {
        for version in api.versions() {
            for fill in [0xff, 0x7f, 0xfe] {
                let frame = encode_request(api, version, 1, None, |out| out.extend([fill; 200]));
                let mut client = broker.client();
                client.stream.write_all(&frame).unwrap();
                client.stream.socket.shutdown(Shutdown::Write).unwrap();
                // The broker must respond or close the connection. It must not hang.
                let _ = client.frame();
            }
        }
    }
    broker.client().create("t", 1);
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "memory grew by {grown} bytes");
}

#[test]
fn rule_12_promises_of_large_frames_cost_nothing() {
    let _alone = alone();
    let broker = Broker::start();
    let before = resident_bytes();
    let mut held = Vec::new();
    for _ in 0..300 {
        let mut client = broker.client();
        client.stream.write_all(&i32::to_be_bytes(100 << 20)).unwrap();
        client.stream.write_all(&[0; 100]).unwrap();
        held.push(client);
    }
    let mut good = broker.client();
    let topic = good.create("t", 1);
    check_service(&mut good, &topic);
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "memory grew by {grown} bytes");
}

#[test]
fn unfinished_frames_are_bounded_together() {
    // The broker gets a process of its own. After other tests have freed large blocks in this one,
    // glibc would keep the old copies of a growing buffer.
    let _alone = alone();
    let broker = Launch { flags: "--shards 1 --memory 64M", ..Launch::default() }.start();
    let resident_bytes = || broker.task().resident_bytes().unwrap();
    let mut good = broker.client();
    let topic = good.create("t", 1);
    check_service(&mut good, &topic);
    let before = eventually("the pool is prefaulted", || {
        let earlier = resident_bytes();
        std::thread::sleep(Duration::from_millis(500));
        // Each pool has such a thread. On a busy machine, it can wait long for a core, or pause
        // in the middle of its work.
        let mut threads = broker.task().threads().unwrap();
        threads.retain(|thread| thread.read("comm").trim() == "ringlog-memory");
        let is_done = threads.iter().all(|thread| {
            thread.read("stat").contains(") S ") && !thread.read("wchan").contains("nanosleep")
        });
        (is_done && resident_bytes() < earlier + (1 << 20)).then_some(earlier)
    });
    // 40 connections each send 4 MiB of a frame that never ends. Only one is read at a time.
    let begun = vec![1; 4 << 20];
    let mut held = Vec::new();
    for _ in 0..40 {
        let mut client = broker.client();
        client.stream.write_all(&i32::to_be_bytes(90 << 20)).unwrap();
        client.stream.socket.set_write_timeout(Some(Duration::from_millis(50))).unwrap();
        _ = client.stream.write_all(&begun);
        held.push(client);
    }
    check_service(&mut good, &topic);
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < 24 << 20, "{grown} bytes");
}

/// Requests pile up behind a waiting fetch as they do behind a slow disk.
#[test]
fn clients_whose_requests_pile_up_are_slowed_down_and_not_closed() {
    let _alone = alone();
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", ..Options::default() });
    let idle = broker.client().create("idle", 1);
    let topic = broker.client().create("t", 1);
    let waits = fetch::FetchRequest { max_wait_ms: 2000, ..fetch_request(&idle, &[(0, 0)]) };
    let request = produce_request(1, &topic, 0, batch_of_size(50_000));
    let clients = 200;
    let requests = 20;
    let frames = frame_of(&produce::API, 13, &request).repeat(requests);
    let frames = [frame_of(&fetch::API, 12, &waits), frames].concat();
    let mut held_max = 0.0_f64;
    std::thread::scope(|scope| {
        let start = |_| {
            let mut client = broker.client();
            let frames = &frames;
            client.stream.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            scope.spawn(move || {
                client.stream.write_all(frames).expect("nobody is refused");
                for _ in 0..=requests {
                    client.frame().expect("each is answered");
                }
            })
        };
        let threads: Vec<_> = (0..clients).map(start).collect();
        while !threads.iter().all(|thread| thread.is_finished()) {
            let held = scrape(&broker).sum("ringlog_memory_used_bytes", &[("use", "requests")]);
            held_max = held_max.max(held);
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    assert_eq!(broker.client().offset_as(4, &topic, 0, -1).offset, (clients * requests) as i64);
    // Allow twice the 8 MiB budget, one shard turn's receive buffers, and 32 KiB per connection.
    let bound = (16 << 20) + (6 << 20) + clients * (32 << 10);
    assert!(held_max > f64::from(8 << 20), "the budget was reached: {held_max}");
    assert!(held_max <= bound as f64, "{held_max} bytes were held");
}

/// Whether the broker has closed the connection. Does not block or consume any response.
fn has_ended(client: &Client) -> bool {
    client.stream.socket.set_nonblocking(true).unwrap();
    let ended = match client.stream.socket.peek(&mut [0]) {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    };
    client.stream.socket.set_nonblocking(false).unwrap();
    ended
}

#[test]
fn requests_wait_for_memory_and_slow_ones_give_it_up() {
    let _alone = alone();
    let broker = Broker::start();
    let mut good = broker.client();
    let topic = good.create("t", 1);
    let request = produce_request(1, &topic, 0, batch_of_size(1_000_000));
    let frame = frame_of(&produce::API, 13, &request);
    let (begin, end) = frame.split_at(600_000);
    // Incomplete requests may use 1/8 of 64 MiB, and requests that wait for memory another 1/8.
    let begun = |count: usize| -> Vec<Client> {
        let client = |_| {
            let mut client = broker.client();
            client.stream.write_all(begin).unwrap();
            client
        };
        (0..count).map(client).collect()
    };
    let mut clients = begun(16);
    check_service(&mut good, &topic);
    for client in &mut clients {
        client.stream.write_all(end).expect("nobody is refused");
    }
    for client in &mut clients {
        assert!(!client.is_closed(), "each is answered");
    }
    // 4 of these requests are received into log memory. The others use up both budgets.
    let silent = begun(24);
    good.append(&topic, 0, batch_of_size(1_000_000));
    good.append(&topic, 0, batch_of_size(1_000_000));
    eventually("somebody who had the time is refused", || silent.iter().find(|it| has_ended(it)));
}

#[test]
fn connections_that_break_off_are_forgotten() {
    let _alone = alone();
    let broker = Broker::start();
    let mut good = broker.client();
    let topic = good.create("t", 1);
    let frame = frame_of(&produce::API, 9, &produce_request(1, &topic, 0, batch(&[b"v"])));
    for cut in (0..frame.len()).step_by(3) {
        let mut client = broker.client();
        client.stream.write_all(&frame[..cut]).unwrap();
        match cut % 2 {
            // Close the connection fully or for writing only. The broker must not respond.
            0 => drop(client),
            _ => {
                client.stream.socket.shutdown(Shutdown::Write).unwrap();
                assert!(client.is_closed());
            }
        }
    }
    assert_eq!(good.offset_as(4, &topic, 0, -1).offset, 0, "half a request is none");
    // These clients disconnect before their responses are ready.
    for _ in 0..20 {
        let mut client = broker.client();
        let waits = fetch::FetchRequest { max_wait_ms: 200, ..fetch_request(&topic, &[(0, 0)]) };
        client.send(&fetch::API, 12, &waits);
        client.send(&produce::API, 9, &produce_request(-1, &topic, 0, batch(&[b"v"])));
    }
    eventually("the requests before the end are done", || {
        (good.offset_as(4, &topic, 0, -1).offset == 20).then_some(())
    });
    check_service(&mut good, &topic);
}

#[test]
fn requests_may_come_in_any_pieces() {
    let _alone = alone();
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let request = |n: i32| {
        let request = produce_request(-1, &topic, 0, idempotent(1, 0, n, 1));
        encode_request(&produce::API, 9, n, None, |out| request.write(9, out))
    };
    let receive = |client: &mut Client, n: i32| {
        let response: produce::ProduceResponse = client.receive(&produce::API, 9, n);
        let data = &response.responses[0].partition_responses[0];
        assert_eq!((data.error_code, data.base_offset), (ErrorCode::None, i64::from(n)));
    };
    for byte in request(0) {
        client.stream.write_all(&[byte]).unwrap();
    }
    receive(&mut client, 0);
    // Send 3 requests in 2 writes, split at every possible position.
    let mut n = 1;
    for cut in 0..3 * request(1).len() {
        let three = [request(n), request(n + 1), request(n + 2)].concat();
        let (head, tail) = three.split_at(cut);
        client.stream.write_all(head).unwrap();
        client.stream.write_all(tail).unwrap();
        for _ in 0..3 {
            receive(&mut client, n);
            n += 1;
        }
    }
}

/// A client pipelines far more requests than a shard handles for one connection in one turn.
#[test]
fn pipelined_requests_are_answered_in_order_beside_others() {
    let _alone = alone();
    let broker = Broker::start();
    let mut good = broker.client();
    let mut greedy = broker.client();
    let topic = good.create("t", 1);
    let mut writer = greedy.stream.socket.try_clone().unwrap();
    let requests = 10_000;
    let writing = std::thread::spawn(move || {
        let question = |n| encode_request(&api::api_versions::API, 0, n, None, |_| {});
        let all: Vec<u8> = (0..requests).flat_map(question).collect();
        writer.write_all(&all).unwrap();
    });
    for n in 0..requests {
        let response = greedy.frame().expect("an answer to each");
        assert_eq!(response[..4], n.to_be_bytes(), "in the order of the requests");
        if n % 1_000 == 0 {
            check_service(&mut good, &topic);
        }
    }
    writing.join().unwrap();
}

/// A producer with acks=0 may disconnect as soon as it has sent everything. The broker must still
/// process all of its requests, including those left for later turns of the shard.
#[test]
fn pipelined_requests_are_handled_though_their_client_leaves() {
    let _alone = alone();
    let broker = Broker::start();
    let mut good = broker.client();
    let topic = good.create("t", 1);
    for round in 1..=5 {
        let mut impatient = broker.client();
        let request = produce_request(0, &topic, 0, batch(&[b"unanswered"]));
        let one = encode_request(&produce::API, 9, 1, None, |out| request.write(9, out));
        impatient.stream.write_all(&one.repeat(2_000)).unwrap();
        drop(impatient);
        eventually("all of it is in the log", || {
            let end = good.offset_as(5, &topic, 0, -1);
            (end.offset == round * 2_000).then_some(())
        });
    }
}

#[test]
fn a_client_that_does_not_read_holds_nobody_up() {
    let _alone = alone();
    let broker = Broker::start();
    let mut good = broker.client();
    let mut lazy = broker.client();
    let topic = good.create("t", 1);
    good.append(&topic, 0, batch_of_size(1_000_000));
    let before = resident_bytes();
    let request = fetch_request(&topic, &[(0, 0)]);
    let ids: Vec<i32> = (0..150).map(|_| lazy.send(&fetch::API, 12, &request)).collect();
    for _ in 0..10 {
        check_service(&mut good, &topic);
    }
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "memory grew by {grown} bytes");
    for id in ids {
        let response: FetchResponse = lazy.receive(&fetch::API, 12, id);
        let bytes = response.responses[0].partitions[0].records.as_ref().unwrap().len();
        assert!(bytes >= 1_000_000);
    }
}

#[test]
fn connections_are_bounded() {
    let _alone = alone();
    let broker =
        Broker::start_with(Options { set: vec!["max.connections=8"], ..Options::default() });
    let mut held: Vec<Client> = (0..8).map(|_| broker.client()).collect();
    let topic = held[0].create("t", 1);
    for client in &mut held {
        check_service(client, &topic);
    }
    let mut one_more = broker.client();
    let _ = one_more.stream.write_all(&[0; 4]);
    assert!(one_more.is_closed(), "the ninth is refused");
    check_service(&mut held[7], &topic);
    held.truncate(4);
    eventually("there is room again", || {
        let mut client = broker.client();
        client
            .stream
            .write_all(&frame_of(&api::api_versions::API, 0, &ApiVersionsRequest::default()))
            .ok()?;
        client.frame()
    });
}
