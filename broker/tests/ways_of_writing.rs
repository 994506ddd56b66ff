//! With `io = auto`, small batches go through the journal and large ones past it, and the data must
//! read back unchanged. With `io = direct`, more logs write at the same time than the disk
//! scheduler admits.

use ringlog_wire::api::produce::{self, PartitionProduceData, ProduceRequest, ProduceResponse};

use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{self, batch};
use crate::common::{Broker, Options};

/// The record size in the busy phases. It is too large for the journal of these brokers.
const LARGE_BYTES: usize = 900_000;

/// The value of record `n`. All of its bytes depend on `n`, so that misplaced data is detected.
fn value(n: i64, bytes: usize) -> Vec<u8> {
    let mut value: Vec<u8> = (0..bytes).map(|at| (at as i64 * 31 + n * 7) as u8).collect();
    value[..8].copy_from_slice(&n.to_be_bytes());
    value
}

/// The size of record `n`. Runs of large records alternate with runs of sizes around a disk block.
fn size_of(n: i64) -> usize {
    match n % 40 {
        0..=9 => LARGE_BYTES,
        small => 10 + 397 * small as usize,
    }
}

fn append(client: &mut Client, topic: &Topic, range: std::ops::Range<i64>) {
    for n in range {
        assert_eq!(client.append(topic, 0, batch(&[&value(n, size_of(n))])), n);
    }
}

fn check(client: &mut Client, topic: &Topic, end: i64) {
    let mut next = 0;
    while next < end {
        let data = client.fetch_as(12, &fetch_request(topic, &[(0, next)]));
        assert!(data.error_code.is_none(), "offset {next}: {:?}", data.error_code);
        let read = records::read(&data.records.unwrap());
        assert!(!read.is_empty(), "offset {next} of {end} is lost");
        for record in read {
            assert_eq!(record.offset, next);
            assert!(record.value == value(next, size_of(next)), "record {next} is not as it was");
            next += 1;
        }
    }
}

/// The bytes written to segments, and the bytes written to the journal.
fn written(broker: &Broker) -> (f64, f64) {
    let page = scrape_fresh(broker);
    let of = |op| page.sum("ringlog_disk_bytes_total", &[("op", op)]);
    (of("write"), of("journal"))
}

/// Starts a broker with these settings, and writes to it in alternating busy and quiet phases.
fn mixed(set: Vec<&'static str>) -> (Broker, Client, Topic) {
    let options = Options { set, memory: "32M", http: "127.0.0.1:0", ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 1);
    append(&mut client, &topic, 0..130);
    (broker, client, topic)
}

#[test]
#[ignore = "takes seconds"]
fn small_batches_go_through_the_journal_and_large_ones_past_it() {
    let (broker, mut client, topic) = mixed(vec![]);
    let (direct, journaled) = written(&broker);
    assert!(direct > 20e6, "the large ones go past the journal: {direct}");
    assert!(journaled > 100e3, "small ones go through it: {journaled}");
    // A large record takes several writes. If they end in different turns, the journal takes the
    // rest once that is small enough: at most 512 KiB of each of the 40, which have 36 MB together.
    assert!(journaled < 23e6, "and no large one as a whole: {journaled}");
    check(&mut client, &topic, 130);
}

#[test]
#[ignore = "takes seconds"]
fn small_and_large_writes_meet_in_one_file() {
    // With segments of 8 MiB, the log rolls at different points of the phases.
    let set = vec!["log.segment.bytes=8388608"];
    let (mut broker, mut client, topic) = mixed(set);
    check(&mut client, &topic, 130);
    for end in [150, 170] {
        // After a restart, the records that were cached are read from the disk.
        broker = broker.restart();
        client = broker.client();
        check(&mut client, &topic, end - 20);
        append(&mut client, &topic, end - 20..end);
        check(&mut client, &topic, end);
    }
}

/// Several times the number of logs that may start a write at once (`node/src/disk/scheduler.rs`).
const LOGS: i32 = 100;

/// Builds a request that produces record `n` to every partition.
fn to_all(topic: &Topic, n: i64) -> ProduceRequest {
    let mut request = produce_request(-1, topic, 0, Vec::new());
    let data = |index| {
        let value = value(n * i64::from(LOGS) + i64::from(index), 300);
        PartitionProduceData { index, records: Some(batch(&[&value])) }
    };
    request.topic_data[0].partition_data = (0..LOGS).map(data).collect();
    request
}

/// Reads the response for record `n`, and asserts that every partition accepted the record.
fn all_took(client: &mut Client, id: i32, n: i64) {
    let response: ProduceResponse = client.receive(&produce::API, 10, id);
    let told = &response.responses[0].partition_responses;
    assert_eq!(told.len(), LOGS as usize);
    assert!(told.iter().all(|it| it.error_code.is_none() && it.base_offset == n), "{n}: {told:?}");
}

/// Asserts that each partition has its records without gaps. Returns the shortest one's length.
fn shortest(client: &mut Client, topic: &Topic) -> i64 {
    let lengths = (0..LOGS).map(|index| {
        let data = client.fetch(topic, index, 0);
        let read = records::read(&data.records.unwrap());
        for (n, record) in (0..).zip(&read) {
            assert_eq!(record.offset, n);
            let expected = value(n * i64::from(LOGS) + i64::from(index), 300);
            assert!(record.value == expected, "record {n} of {index} is not as it was");
        }
        read.len() as i64
    });
    lengths.min().unwrap()
}

#[test]
#[ignore = "takes seconds"]
fn logs_that_wait_for_the_disk_all_have_their_turn() {
    let mut broker = Broker::start_with(Options { has_journal: false, ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("stays", LOGS);
    let mut n = 0;
    for _ in 0..3 {
        let gone = client.create("goes", LOGS);
        let mut other = broker.client();
        let id = other.send(&produce::API, 10, &to_all(&gone, 0));
        all_took(&mut other, id, 0);
        // Pipeline writes to one topic, while the other topic is deleted during its own writes.
        let ids: Vec<i32> =
            (n..n + 20).map(|n| client.send(&produce::API, 10, &to_all(&topic, n))).collect();
        let id = other.send(&produce::API, 10, &to_all(&gone, 1));
        broker.client().delete("goes");
        let told: ProduceResponse = other.receive(&produce::API, 10, id);
        assert_eq!(told.responses[0].partition_responses.len(), LOGS as usize);
        for id in ids {
            all_took(&mut client, id, n);
            n += 1;
        }
        // Restart the broker while writes are queued. All acknowledged records must survive.
        let id = client.send(&produce::API, 10, &to_all(&topic, n));
        all_took(&mut client, id, n);
        client.send(&produce::API, 10, &to_all(&topic, n + 1));
        broker = broker.restart();
        client = broker.client();
        let there = shortest(&mut client, &topic);
        assert!(there > n, "{there} of {} acknowledged", n + 1);
        n = there;
    }
}
