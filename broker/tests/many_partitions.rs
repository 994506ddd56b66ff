//! Requests that name many partitions of many shards: each partition is answered once, in the order
//! asked, and an error in one does not affect the others.
//!
//! `RINGLOG_PARTITIONS` sets the number of partitions in the largest test (default: 10,000). Use
//! `--ignored --nocapture` to see the timings.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.
#![allow(clippy::disallowed_methods, reason = "these tests measure how long an answer takes")]

mod common;

use std::collections::HashSet;
use std::path::Path;
use std::time::Instant;

use common::client::{Client, Topic, fetch_request, offsets_request, produce_request};
use common::records::{self, batch};
use common::{Broker, Dir, Options};
use ringlog_client::requests;
use ringlog_testkit::procfs::Task;
use ringlog_wire::Uuid;
use ringlog_wire::api::create_partitions::{self, CreatePartitionsResponse};
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::list_offsets::{self, ListOffsetsResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::offset_for_leader_epoch::{
    self, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use ringlog_wire::api::produce::{self, PartitionProduceData, ProduceResponse};

/// The most partitions to create per request. Kafka limits this because it writes them as 1 batch.
const CREATED_MAX: usize = 9000;
const OK: i16 = 0;
const OUT_OF_RANGE: i16 = 1;
const CORRUPT: i16 = 2;
const UNKNOWN_PARTITION: i16 = 3;
const UNKNOWN_EPOCH: i16 = 75;
const UNKNOWN_ID: i16 = 100;

/// A client, a topic with many partitions, and the topic's expected state.
struct Bench {
    client: Client,
    topic: Topic,
    /// The expected log end offset of each partition.
    ends: Vec<i64>,
}

fn grow(client: &mut Client, name: &str, count: i32) {
    let request = requests::create_partitions(name, count, 10_000);
    let response: CreatePartitionsResponse = client.call(&create_partitions::API, 3, &request);
    assert_eq!(response.results[0].error_code.code(), OK, "{response:?}");
}

/// Runs `work` and prints how long it took.
fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let result = work();
    println!("{what}: {:.1} ms", begun.elapsed().as_secs_f64() * 1000.0);
    result
}

/// The partition indexes 0 to `count` - 1 in a scrambled order, mixed with indexes that do not
/// exist in a topic with `there_are` partitions.
fn asked(count: usize, there_are: usize) -> Vec<i32> {
    // 7919 is prime, so each index appears once unless `count` is a multiple of it.
    let mixed = (0..count).map(|n| (n * 7919 + 3) % count);
    let mut indexes = Vec::new();
    for (n, index) in mixed.enumerate() {
        indexes.push(index as i32);
        match n % 50 {
            0 => indexes.push((there_are + n) as i32),
            25 => indexes.push(-1 - n as i32),
            _ => {}
        }
    }
    assert_eq!(indexes.iter().collect::<HashSet<_>>().len(), indexes.len());
    indexes
}

impl Bench {
    fn new(broker: &Broker, partitions: usize) -> Bench {
        let mut client = broker.client();
        let name = format!("many-{partitions}");
        let topic = timed("create", || client.create(&name, partitions.min(CREATED_MAX) as i32));
        if partitions > CREATED_MAX {
            timed("grow", || grow(&mut client, &name, partitions as i32));
        }
        let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let told: MetadataResponse = timed("metadata", || client.call(&metadata::API, 12, &all));
        let told = told.topics.iter().find(|told| told.topic_id == topic.id).expect("told");
        let indexes = told.partitions.iter().map(|partition| partition.partition_index);
        assert!(indexes.eq(0..partitions as i32), "each once, in order");
        Bench { client, topic, ends: vec![0; partitions] }
    }

    /// The expected error code for a valid request to this partition.
    fn code(&self, index: i32) -> i16 {
        if (0..self.ends.len() as i32).contains(&index) { OK } else { UNKNOWN_PARTITION }
    }

    fn code_or(&self, index: i32, wrong: Option<i16>) -> i16 {
        match (self.code(index), wrong) {
            (OK, Some(code)) => code,
            (code, _) => code,
        }
    }

    /// Produces to all of these partitions. Some of the batches are corrupt.
    fn produce(&mut self, version: i16, indexes: &[i32]) {
        let is_corrupt = |index: i32| index % 7 == 3;
        let mut request = produce_request(-1, &self.topic, 0, Vec::new());
        let data = |index: &i32| {
            let mut records = batch(&[index.to_string().as_bytes()]);
            if is_corrupt(*index) {
                *records.last_mut().expect("bytes") ^= 1;
            }
            PartitionProduceData { index: *index, records: Some(records) }
        };
        request.topic_data[0].partition_data = indexes.iter().map(data).collect();
        let absent = produce::TopicProduceData {
            name: "absent".into(),
            topic_id: Uuid([7; 16]),
            partition_data: request.topic_data[0].partition_data[..1].to_vec(),
        };
        request.topic_data.insert(0, absent.clone());
        request.topic_data.push(absent);
        request.timeout_ms = 10_000;
        let what = format!("produce v{version} to {}", indexes.len());
        let response: ProduceResponse =
            timed(&what, || self.client.call(&produce::API, version, &request));
        let [before, told, after] = &response.responses[..] else { panic!("three topics") };
        for absent in [before, after] {
            let code = absent.partition_responses[0].error_code.code();
            assert_eq!(code, if version >= 13 { UNKNOWN_ID } else { UNKNOWN_PARTITION });
            assert_eq!(absent.partition_responses.len(), 1);
        }
        let told: Vec<_> = told
            .partition_responses
            .iter()
            .map(|told| (told.index, told.error_code.code(), told.base_offset))
            .collect();
        let mut expected = Vec::new();
        for &index in indexes {
            let code = self.code_or(index, is_corrupt(index).then_some(CORRUPT));
            let mut offset = -1;
            if code == OK {
                offset = self.ends[index as usize];
                self.ends[index as usize] += 1;
            }
            expected.push((index, code, offset));
        }
        assert_eq!(told, expected);
    }

    /// Sends a full fetch for these partitions, some with an invalid offset or an unknown epoch.
    fn fetch(&mut self, version: i16, indexes: &[i32]) {
        let far = |index: i32| index % 5 == 4;
        let new = |index: i32| index % 5 == 3;
        let from = |index: &i32| (*index, if far(*index) { 99 } else { 0 });
        let mut request = fetch_request(&self.topic, &indexes.iter().map(from).collect::<Vec<_>>());
        for partition in &mut request.topics[0].partitions {
            partition.current_leader_epoch = i32::from(new(partition.partition));
        }
        let absent = fetch::FetchTopic {
            topic: "absent".into(),
            topic_id: Uuid([7; 16]),
            partitions: request.topics[0].partitions[..1].to_vec(),
        };
        request.topics.insert(0, absent);
        // The error ends the wait. Until this deadline, the broker waits for a slow shard's part.
        request.max_wait_ms = 60_000;
        let what = format!("fetch v{version} of {}", indexes.len());
        let response: FetchResponse =
            timed(&what, || self.client.call(&fetch::API, version, &request));
        let [absent, told] = &response.responses[..] else { panic!("two topics") };
        let code = absent.partitions[0].error_code.code();
        assert_eq!(code, if version >= 13 { UNKNOWN_ID } else { UNKNOWN_PARTITION });
        assert_eq!(told.partitions.len(), indexes.len());
        for (told, &index) in told.partitions.iter().zip(indexes) {
            let wrong = match index {
                _ if new(index) => Some(UNKNOWN_EPOCH),
                _ if far(index) => Some(OUT_OF_RANGE),
                _ => None,
            };
            let code = self.code_or(index, wrong);
            assert_eq!((told.partition_index, told.error_code.code()), (index, code));
            let values = records::values(told.records.as_ref().expect("rule 44"));
            let end = if code == OK { self.ends[index as usize] } else { -1 };
            assert_eq!(told.high_watermark, end, "partition {index}");
            let expected = vec![index.to_string().into_bytes(); end.max(0) as usize];
            assert_eq!(values, expected, "partition {index}");
        }
    }

    fn incremental(&mut self, what: &str, request: &FetchRequest) -> Vec<(i32, i16, usize)> {
        let what = format!("{what} of {}", self.ends.len());
        let response: FetchResponse = timed(&what, || self.client.call(&fetch::API, 12, request));
        assert_eq!((response.error_code.code(), response.session_id), (OK, request.session_id));
        let told = response.responses.iter().flat_map(|topic| &topic.partitions);
        let told = told.map(|data| {
            let bytes = data.records.as_ref().expect("rule 44").len();
            (data.partition_index, data.error_code.code(), bytes)
        });
        told.collect()
    }

    /// Opens a fetch session for these partitions, and then appends to a few of them.
    fn session(&mut self, indexes: &[i32]) {
        let at_end = |&index: &i32| {
            let end = usize::try_from(index).ok().and_then(|index| self.ends.get(index));
            (index, end.copied().unwrap_or(0))
        };
        let from: Vec<_> = indexes.iter().map(at_end).collect();
        let mut request = fetch_request(&self.topic, &from);
        request.session_id = 0;
        request.session_epoch = 0;
        let what = format!("fetch that begins a session of {}", indexes.len());
        let response: FetchResponse = timed(&what, || self.client.call(&fetch::API, 12, &request));
        assert!(response.session_id > 0, "there is room for a session");
        let told: Vec<_> = response.responses[0]
            .partitions
            .iter()
            .map(|told| (told.partition_index, told.error_code.code()))
            .collect();
        let expected: Vec<_> = indexes.iter().map(|index| (*index, self.code(*index))).collect();
        assert_eq!(told, expected);
        let mut request = fetch_request(&self.topic, &[]);
        request.session_id = response.session_id;
        request.session_epoch = 1;
        // Every incremental response repeats the partitions with errors, and omits the idle ones.
        let mut expected = expected;
        expected.retain(|(_, code)| *code != OK);
        let wrong: Vec<_> = expected.into_iter().map(|(index, code)| (index, code, 0)).collect();
        assert_eq!(self.incremental("first incremental fetch", &request), wrong);
        request.session_epoch += 1;
        assert_eq!(self.incremental("idle incremental fetch", &request), wrong);
        let moving: Vec<_> = [0, indexes.len() / 2, indexes.len() - 1]
            .map(|at| indexes[at])
            .into_iter()
            .filter(|index| self.code(*index) == OK)
            .collect::<HashSet<_>>()
            .into_iter()
            .collect();
        let size = |index: i32| batch(&[index.to_string().as_bytes()]).len();
        for index in &moving {
            let offset =
                self.client.append(&self.topic, *index, batch(&[index.to_string().as_bytes()]));
            assert_eq!(offset, self.ends[*index as usize]);
            self.ends[*index as usize] += 1;
        }
        request.session_epoch += 1;
        let mut told = self.incremental("incremental fetch with news", &request);
        let mut expected: Vec<_> = wrong.clone();
        expected.extend(moving.iter().map(|index| (*index, OK, size(*index))));
        expected.sort_unstable();
        told.sort_unstable();
        assert_eq!(told, expected);
    }

    fn offsets(&mut self, indexes: &[i32]) {
        let new = |index: i32| index % 5 == 3;
        let asks: Vec<_> = indexes.iter().map(|index| (*index, -1)).collect();
        let mut request = offsets_request(&self.topic, &asks);
        for partition in &mut request.topics[0].partitions {
            partition.current_leader_epoch = i32::from(new(partition.partition_index));
        }
        let what = format!("list offsets of {}", indexes.len());
        let response: ListOffsetsResponse =
            timed(&what, || self.client.call(&list_offsets::API, 7, &request));
        let told = response.topics[0].partitions.iter();
        let told: Vec<_> =
            told.map(|told| (told.partition_index, told.error_code.code(), told.offset)).collect();
        assert_eq!(told, self.expected_ends(indexes, new));
    }

    /// The expected (index, error code, end offset) of each partition. `new` selects the partitions
    /// that were requested with a future leader epoch.
    fn expected_ends(&self, asked: &[i32], new: impl Fn(i32) -> bool) -> Vec<(i32, i16, i64)> {
        let expected = asked.iter().map(|&index| {
            let code = self.code_or(index, new(index).then_some(UNKNOWN_EPOCH));
            let offset = if code == OK { self.ends[index as usize] } else { -1 };
            (index, code, offset)
        });
        expected.collect()
    }

    fn epochs(&mut self, indexes: &[i32]) {
        let new = |index: i32| index % 5 == 3;
        let partition = |&partition: &i32| OffsetForLeaderPartition {
            partition,
            current_leader_epoch: i32::from(new(partition)),
            leader_epoch: 0,
        };
        let partitions = indexes.iter().map(partition).collect();
        let topics = vec![OffsetForLeaderTopic { topic: self.topic.name.clone(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -2, topics };
        let what = format!("epochs of {}", indexes.len());
        let response: OffsetForLeaderEpochResponse =
            timed(&what, || self.client.call(&offset_for_leader_epoch::API, 4, &request));
        let told = response.topics[0].partitions.iter();
        let told: Vec<_> =
            told.map(|told| (told.partition, told.error_code.code(), told.end_offset)).collect();
        assert_eq!(told, self.expected_ends(indexes, new));
    }

    /// Sends DeleteRecords with offset 0 for most partitions, and an offset past the end for some.
    fn delete(&mut self, indexes: &[i32]) {
        let far = |index: i32| index % 5 == 4;
        let before = indexes.iter().map(|&index| (index, if far(index) { 99 } else { 0 }));
        let request = requests::delete_records(&self.topic.name, before, 1000);
        let what = format!("delete records of {}", indexes.len());
        let response: DeleteRecordsResponse =
            timed(&what, || self.client.call(&delete_records::API, 2, &request));
        let told = response.topics[0].partitions.iter();
        let told: Vec<_> = told
            .map(|told| (told.partition_index, told.error_code.code(), told.low_watermark))
            .collect();
        let expected: Vec<_> = indexes
            .iter()
            .map(|&index| {
                let code = self.code_or(index, far(index).then_some(OUT_OF_RANGE));
                (index, code, if code == OK { 0 } else { -1 })
            })
            .collect();
        assert_eq!(told, expected);
    }

    fn all(&mut self, count: usize) {
        let indexes = asked(count, self.ends.len());
        for version in [9, 13] {
            self.produce(version, &indexes);
        }
        for version in [12, 13, 18] {
            self.fetch(version, &indexes);
        }
        self.session(&indexes);
        self.offsets(&indexes);
        self.epochs(&indexes);
        self.delete(&indexes);
    }
}

/// A data directory in `/dev/shm`, unless that is small, as in a container. On a disk, creating
/// each partition costs milliseconds of flushes, which these tests are not about.
fn dir(name: &str) -> Dir {
    let memory = Path::new("/dev/shm");
    if rustix::fs::statvfs(memory).is_ok_and(|it| it.f_bavail * it.f_frsize >= 1 << 30) {
        Dir::at(memory.join(format!("ringlog-test-{name}-{}", std::process::id())))
    } else {
        Dir::fresh()
    }
}

fn resident_bytes() -> u64 {
    Task::own().resident_bytes().unwrap()
}

#[test]
#[ignore = "takes seconds"]
fn every_partition_is_answered_once_in_the_order_asked() {
    for shards in [1, 2, 4] {
        let options = Options { shards, memory: "256M", ..Options::default() };
        println!("{shards} shards");
        let broker = Broker::start_on(dir("many"), options);
        let mut bench = Bench::new(&broker, 1000);
        for count in [1, 100, 1000] {
            bench.all(count);
        }
    }
}

/// A waiting fetch with this many partitions does not recheck all of them after every append. It
/// must still wake up when enough data has arrived.
fn wakes_though_it_rests(reader: &mut Client, bench: &mut Bench) {
    for round in 0..3 {
        let from: Vec<_> = (0..).zip(bench.ends.iter().copied()).collect();
        let count = from.len() as i32;
        let mut request = fetch_request(&bench.topic, &from);
        // A single append is smaller than `min_bytes`. It takes several to complete the fetch.
        request.max_wait_ms = common::LONG_MS;
        request.min_bytes = 300;
        let id = reader.send(&fetch::API, 12, &request);
        for index in [7, 3000, 9999, 5000].map(|index| index % count) {
            bench.client.append(&bench.topic, index, batch(&[&[round; 100]]));
            bench.ends[index as usize] += 1;
        }
        let response: FetchResponse = reader.receive(&fetch::API, 12, id);
        let told = response.responses[0].partitions.iter();
        let bytes: usize = told.filter_map(|it| it.records.as_ref()).map(Vec::len).sum();
        assert!(bytes >= 300, "{bytes}");
    }
}

#[test]
#[ignore = "takes seconds"]
fn ten_thousand_partitions_in_one_request() {
    let count = std::env::var("RINGLOG_PARTITIONS").map_or(10_000, |text| text.parse().unwrap());
    let options = Options { memory: "256M", ..Options::two_shards() };
    let broker = Broker::start_on(dir("ten-thousand"), options);
    let before = resident_bytes();
    let mut bench = Bench::new(&broker, count);
    let created = resident_bytes();
    let per = |after: u64, before: u64| after.saturating_sub(before) / count as u64;
    println!("{} bytes of memory a partition", per(created, before));
    bench.all(count);
    println!("{} bytes of memory a partition with records", per(resident_bytes(), before));
    timed("wake", || wakes_though_it_rests(&mut broker.client(), &mut bench));
    timed("stop", || broker.stop());
}
