//! Reading records that are only in the bucket, which is a directory here.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ringlog_bucket::{BucketStore, Done};
use ringlog_client::requests;
use ringlog_partition::tier::bucket::{BucketError, BucketRequest};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse, PartitionData};
use ringlog_wire::api::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST_TIERED, MAX_TIMESTAMP,
};
use ringlog_wire::api::offset_for_leader_epoch::{
    self, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use ringlog_wire::batch::Compression;

use crate::common::cli::Cli;
use crate::common::client::{Client, Topic, fetch_request};
use crate::common::exposition::{get, scrape_fresh};
use crate::common::records::{self, batch_at, compressed};
use crate::common::{Broker, Dir, LONG_MS, Options, eventually, now_ms};
use crate::transactional_log::{End, Producer, produce, transactional, visible};

/// The size of a record's value. A segment has 10 batches of two such records.
const VALUE_BYTES: usize = 50_000;

/// What happens to the requests for records.
#[derive(Default)]
enum Weather {
    #[default]
    Fine,
    Failing,
    Holding(Vec<(BucketRequest, Done)>),
}

/// A directory whose reads of records can fail or hang.
struct Bucket {
    dir: Dir,
    store: Arc<dyn BucketStore>,
    weather: Mutex<Weather>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(out)
    }
}

impl BucketStore for Bucket {
    fn send(&self, request: BucketRequest, done: Done) {
        let is_records = matches!(request, BucketRequest::Get { range: Some(_), .. });
        match &mut *self.weather.lock().unwrap() {
            Weather::Failing if is_records => done(Err(BucketError::Failed("no route".into()))),
            Weather::Holding(held) if is_records => held.push((request, done)),
            _ => self.store.send(request, done),
        }
    }
}

impl Bucket {
    fn new() -> Arc<Bucket> {
        let dir = Dir::empty();
        let url = format!("file://{}", dir.path().display());
        let store = ringlog_bucket::open(&url, &Default::default()).unwrap();
        Arc::new(Bucket { dir, store, weather: Mutex::default() })
    }

    fn start(self: &Arc<Bucket>, dir: Dir, shards: usize, set: &[&'static str]) -> Broker {
        let common = [
            "remote.log.storage.system.enable=true",
            "remote.log.manager.task.interval.ms=500",
            "transaction.partition.verification.enable=false",
            "log.segment.bytes=1048576",
        ];
        let set = [&common, set].concat();
        let options = Options { shards, set, http: "127.0.0.1:0", ..Options::default() };
        Broker::start_changed(dir, options, |config| config.tier.store = Some(self.clone()))
    }

    fn change(&self, weather: Weather) {
        let before = std::mem::replace(&mut *self.weather.lock().unwrap(), weather);
        if let Weather::Holding(held) = before {
            for (request, done) in held {
                self.send(request, done);
            }
        }
    }

    fn held(&self) -> usize {
        if let Weather::Holding(held) = &*self.weather.lock().unwrap() { held.len() } else { 0 }
    }

    /// The first part of the segment of partition 0 that begins at `offset`.
    fn part(&self, topic: &Topic, offset: i64) -> PathBuf {
        let folders = std::fs::read_dir(self.dir.path().join(format!("{}/0", topic.id))).unwrap();
        let mut folders = folders.map(|entry| entry.unwrap().path());
        let name = format!("/{offset:020}-");
        folders.find(|path| path.to_str().unwrap().contains(&name)).unwrap().join("0.log")
    }
}

/// Creates a topic that keeps only its active segments on the disk.
fn create(client: &mut Client, partitions: i32, more: &[(&str, &str)]) -> Topic {
    let tiered = [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
    client.try_create_with("tiered", partitions, &[&tiered, more].concat()).unwrap()
}

fn value(offset: i64) -> Vec<u8> {
    vec![offset as u8; VALUE_BYTES]
}

/// Writes the offsets below `end`. The record at each offset has the timestamp `time + offset`.
fn fill(client: &mut Client, topic: &Topic, index: i32, time: i64, end: i64) {
    for offset in (0..end).step_by(2) {
        client.append(topic, index, batch_at(time + offset, &[&value(offset), &value(offset + 1)]));
    }
}

/// Waits until ListOffsets answers `question` with `offset`.
fn await_offset(client: &mut Client, topic: &Topic, index: i32, question: i64, offset: i64) {
    eventually(&format!("offset {offset} for timestamp {question}"), || {
        (client.offset_as(11, topic, index, question).offset == offset).then_some(())
    });
}

/// A fetch that is answered before the test's timeout only if something wakes it.
fn waiting(topic: &Topic, from: &[(i32, i64)]) -> FetchRequest {
    FetchRequest { max_wait_ms: LONG_MS, ..fetch_request(topic, from) }
}

fn fetch(client: &mut Client, topic: &Topic, offset: i64) -> PartitionData {
    client.fetch_as(12, &waiting(topic, &[(0, offset)]))
}

/// The offsets of the fetched records, whose values are checked.
fn offsets(data: &PartitionData) -> Vec<i64> {
    assert_eq!(data.error_code, ErrorCode::None);
    let records = records::read(data.records.as_deref().unwrap_or_default());
    assert!(records.iter().all(|record| record.value == value(record.offset)));
    records.iter().map(|record| record.offset).collect()
}

fn delete_records(client: &mut Client, topic: &Topic, offset: i64) {
    let request = requests::delete_records(&topic.name, [(0, offset)], LONG_MS);
    let response: DeleteRecordsResponse = client.call(&delete_records::API, 2, &request);
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset, "{response:?}");
}

#[test]
fn a_session_reads_many_partitions_from_their_beginning_on_all_shards() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 2, &[]);
    let mut client = broker.client();
    let topic = create(&mut client, 4, &[]);
    for index in 0..4 {
        fill(&mut client, &topic, index, now_ms(), 44);
    }
    for index in 0..4 {
        await_offset(&mut client, &topic, index, EARLIEST_LOCAL, 40);
    }

    let mut next = [0; 4];
    let mut session_id = 0;
    let mut changed = Vec::from_iter(0..4);
    for session_epoch in 0.. {
        let from: Vec<_> = changed.drain(..).map(|it| (it, next[it as usize])).collect();
        let request = FetchRequest {
            session_id,
            session_epoch,
            max_bytes: 350_000,
            ..waiting(&topic, &from)
        };
        let response: FetchResponse = client.call(&fetch::API, 12, &request);
        session_id = response.session_id;
        let mut count = 0;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let found = offsets(data);
            let next = &mut next[data.partition_index as usize];
            assert_eq!(found, Vec::from_iter(*next..*next + found.len() as i64));
            *next += found.len() as i64;
            count += found.len();
            changed.push(data.partition_index);
        }
        assert!(count <= 6 && session_id != 0, "{count} records exceed max_bytes");
        if next == [44; 4] {
            break;
        }
    }
    let page = scrape_fresh(&broker);
    let served = page.sum("kafka_server_brokertopicmetrics_remotefetchbytes_total", &[]);
    assert_eq!(served as usize / VALUE_BYTES, 4 * 40);
    assert_eq!(page.sum("ringlog_tier_downloaded_bytes_total", &[]), served);
}

#[test]
fn offsets_cover_both_tiers_also_after_a_restart_and_a_deletion() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 1, &[]);
    let mut client = broker.client();
    let time = now_ms() - 10_000;
    let topic = create(&mut client, 1, &[]);
    let ask = |client: &mut Client, questions: &[i64]| -> Vec<i64> {
        let responses = questions.iter().map(|it| client.offset_as(11, &topic, 0, *it));
        responses
            .inspect(|it| assert_eq!(it.error_code, ErrorCode::None))
            .map(|it| it.offset)
            .collect()
    };
    let special = [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, MAX_TIMESTAMP];
    assert_eq!(ask(&mut client, &special), [0, 0, -1, -1, -1]);
    client.append(&topic, 0, compressed(&batch_at(time + 900, &[b"a", b"b"]), Compression::Lz4, 1));
    assert_eq!(ask(&mut client, &special), [0, 0, -1, 0, 1]);
    for offset in (2..46).step_by(2) {
        client.append(&topic, 0, batch_at(time + offset, &[&value(offset), &value(offset + 1)]));
    }
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 42);

    let broker = bucket.start(broker.stop(), 1, &[]);
    let mut client = broker.client();
    await_offset(&mut client, &topic, 0, EARLIEST, 0);
    assert_eq!(ask(&mut client, &special), [0, 42, 41, 42, 1]);
    assert_eq!(ask(&mut client, &[0, time + 901, time + 902]), [0, 1, -1]);
    let epochs = special.map(|it| client.offset_as(11, &topic, 0, it).leader_epoch);
    assert_eq!(epochs, [0; 5]);

    delete_records(&mut client, &topic, 25);
    assert_eq!(ask(&mut client, &special), [25, 42, 41, 42, 45]);
    let times = [0, 27, 41, 42, 43, 46].map(|offset| time + offset);
    assert_eq!(ask(&mut client, &times), [25, 27, 41, 42, 43, -1]);
    assert_eq!(fetch(&mut client, &topic, 24).error_code, ErrorCode::OffsetOutOfRange);
    assert_eq!(offsets(&fetch(&mut client, &topic, 25))[..2], [24, 25]);

    let request = DescribeLogDirsRequest { topics: None, include_growth: false };
    let dirs: DescribeLogDirsResponse = client.call(&describe_log_dirs::API, 4, &request);
    let size = dirs.results[0].topics[0].partitions[0].partition_size;
    assert_eq!(size as usize / VALUE_BYTES, 4, "only the local records count");
}

#[test]
fn an_epoch_that_is_only_in_the_bucket_has_an_end() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 1, &[]);
    let topic = create(&mut broker.client(), 1, &[]);
    fill(&mut broker.client(), &topic, 0, now_ms(), 4);
    let broker = bucket.start(broker.stop(), 1, &[]);
    let mut client = broker.client();
    await_offset(&mut client, &topic, 0, EARLIEST, 0);
    fill(&mut client, &topic, 0, now_ms(), 20);
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 20);

    let partitions = vec![OffsetForLeaderPartition { leader_epoch: 0, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: topic.name.clone(), partitions }];
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    let response: OffsetForLeaderEpochResponse =
        client.call(&offset_for_leader_epoch::API, 4, &request);
    let end = &response.topics[0].partitions[0];
    assert_eq!((end.leader_epoch, end.end_offset), (0, 4));
    let epochs =
        [EARLIEST, LATEST_TIERED].map(|it| client.offset_as(11, &topic, 0, it).leader_epoch);
    assert!(epochs[0] == 0 && epochs[1] > 0, "{epochs:?}");
}

#[test]
fn read_committed_hides_a_transaction_whose_marker_is_still_local() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 1, &[]);
    let mut client = broker.client();
    let topic = create(&mut client, 1, &[]);
    for offset in 0..24 {
        let records = transactional(
            Producer { id: offset % 2, epoch: 0 },
            offset as i32 / 2,
            &[&value(offset)],
        );
        assert_eq!(produce(&mut client, &topic, 0, records), Ok(offset));
    }
    End::abort(Producer { id: 0, epoch: 0 }).write(&mut client, &topic, &[0]);
    End::commit(Producer { id: 1, epoch: 0 }).write(&mut client, &topic, &[0]);
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 20);

    let mut request = FetchRequest { isolation_level: 1, ..waiting(&topic, &[(0, 0)]) };
    request.topics[0].partitions[0].partition_max_bytes = 3 * VALUE_BYTES as i32;
    let mut seen = Vec::new();
    for from in (0..24).step_by(2) {
        request.topics[0].partitions[0].fetch_offset = from;
        seen.extend(visible(&client.fetch_as(12, &request)).into_iter().map(|(offset, _)| offset));
    }
    assert_eq!(seen, Vec::from_iter((1..24).step_by(2)));
}

#[test]
fn retention_counts_both_tiers() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 1, &[]);
    let mut client = broker.client();
    let topic = create(&mut client, 1, &[("retention.bytes", "1100000")]);
    fill(&mut client, &topic, 0, now_ms(), 64);
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 60);
    await_offset(&mut client, &topic, 0, EARLIEST, 40);
    assert_eq!(fetch(&mut client, &topic, 39).error_code, ErrorCode::OffsetOutOfRange);
    let data = fetch(&mut client, &topic, 40);
    assert_eq!((offsets(&data)[0], data.log_start_offset), (40, 40));
}

#[test]
fn a_damaged_or_deleted_object_is_reported_until_it_is_back() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 1, &[]);
    let mut client = broker.client();
    let time = now_ms();
    let topic = create(&mut client, 1, &[]);
    fill(&mut client, &topic, 0, time, 64);
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 60);
    let damaged = bucket.part(&topic, 0);
    let deleted = bucket.part(&topic, 20);
    let mut bytes = std::fs::read(&damaged).unwrap();
    let kept = std::fs::read(&deleted).unwrap();
    bytes[1000] ^= 1;
    std::fs::write(&damaged, bytes).unwrap();
    std::fs::remove_file(&deleted).unwrap();

    assert_eq!(fetch(&mut client, &topic, 0).error_code, ErrorCode::CorruptMessage);
    assert_eq!(fetch(&mut client, &topic, 20).error_code, ErrorCode::CorruptMessage);
    assert_eq!(client.offset_as(11, &topic, 0, time + 21).error_code, ErrorCode::CorruptMessage);
    assert_eq!(offsets(&fetch(&mut client, &topic, 40))[0], 40);
    let consume = format!("consume --topic {} --offset 20", topic.name);
    let (code, _, told) = Cli::of(&broker).run(&consume, b"");
    assert!(code == 1 && told.contains("at offset 20 are damaged"), "{code}: {told}");
    Cli::of(&broker).fails("consume --topic tiered --since 1h", 1, "ringlog log verify");
    let (status, text) = get(&broker, "/health");
    assert!(status != 200 && text.contains("(at least 2:") && text.contains("/0.log"), "{text}");

    std::fs::write(&deleted, kept).unwrap();
    delete_records(&mut client, &topic, 20);
    eventually("the read", || fetch(&mut client, &topic, 20).error_code.is_none().then_some(()));
    eventually("the recovery", || (get(&broker, "/health").0 == 200).then_some(()));
}

#[test]
fn the_commands_name_the_offsets_that_are_missing_in_a_wrong_bucket() {
    let broker = Bucket::new().start(Dir::fresh(), 1, &[]);
    let mut client = broker.client();
    let topic = create(&mut client, 1, &[]);
    fill(&mut client, &topic, 0, now_ms(), 24);
    let first = broker.dir().path().join("tiered-0/00000000000000000000.log");
    eventually("the first segment to leave the disk", || (!first.exists()).then_some(()));
    Cli::of(&broker).out("topic describe --unhealthy");

    let broker = Bucket::new().start(broker.stop(), 1, &[]);
    let cli = Cli::of(&broker);
    eventually("the description", || {
        let (code, out, _) = cli.run("topic describe --unhealthy", b"");
        (code == 1 && out.contains("cannot read the offsets 0 to 19")).then_some(())
    });
    eventually("the consumer's error", || {
        let (code, _, told) = cli.run("consume --topic tiered --timeout 2", b"");
        (code == 8 && told.contains("tiered-0 at offset 0")).then_some(())
    });
}

#[test]
fn a_slow_or_dead_bucket_holds_back_no_other_partition() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 2, &[]);
    let mut client = broker.client();
    let time = now_ms();
    let topic = create(&mut client, 3, &[]);
    // One of the two remote partitions is on another shard than the connection.
    for (index, end) in [(0, 44), (1, 44), (2, 2)] {
        fill(&mut client, &topic, index, time, end);
    }
    for index in 0..2 {
        await_offset(&mut client, &topic, index, EARLIEST_LOCAL, 40);
    }
    let fetch_beside_local = |client: &mut Client, from| {
        let request = waiting(&topic, &[(0, from), (1, from), (2, 0)]);
        let response: FetchResponse = client.call(&fetch::API, 12, &request);
        let found: Vec<_> = response.responses[0].partitions.iter().map(offsets).collect();
        assert_eq!(found, [vec![], vec![], vec![0, 1]]);
    };

    for index in 0..2 {
        bucket.change(Weather::Holding(Vec::new()));
        let id = client.send(&fetch::API, 12, &waiting(&topic, &[(index, 0)]));
        eventually("the download", || (bucket.held() > 0).then_some(()));
        bucket.change(Weather::Fine);
        let response: FetchResponse = client.receive(&fetch::API, 12, id);
        assert_eq!(offsets(&response.responses[0].partitions[0])[0], 0, "the arrival wakes it");
    }
    bucket.change(Weather::Holding(Vec::new()));
    fetch_beside_local(&mut client, 20);
    bucket.change(Weather::Failing);
    let error = client.offset_as(11, &topic, 0, time + 20).error_code;
    assert_eq!(error, ErrorCode::LeaderNotAvailable);
    fetch_beside_local(&mut client, 20);
    let id = client.send(&fetch::API, 12, &waiting(&topic, &[(0, 20)]));
    bucket.change(Weather::Fine);
    let response: FetchResponse = client.receive(&fetch::API, 12, id);
    assert_eq!(offsets(&response.responses[0].partitions[0])[0], 20);
}

#[test]
fn a_batch_that_exceeds_the_cache_is_read_and_the_rate_limit_holds_back_the_next() {
    let bucket = Bucket::new();
    let limit = "remote.log.manager.fetch.max.bytes.per.second=1";
    let broker = bucket.start(Dir::fresh(), 2, &[limit]);
    let mut client = broker.client();
    let sizes = [("max.message.bytes", "8000000"), ("segment.bytes", "6500000")];
    let topic = create(&mut client, 1, &sizes);
    let large = vec![7; 6_000_000];
    assert!(large.len() > broker.config.download_cache_bytes());
    for value in [&large[..], &large[..600_000], &large[..]] {
        client.append(&topic, 0, batch_at(now_ms(), &[value]));
    }
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 2);
    assert!(records::values(&fetch(&mut client, &topic, 0).records.unwrap()) == [large]);
    let request = FetchRequest { max_wait_ms: 300, ..fetch_request(&topic, &[(0, 1)]) };
    assert_eq!(offsets(&client.fetch_as(12, &request)), [0; 0]);
}

#[test]
fn a_share_group_starts_at_a_time_in_the_bucket_and_reads_across_the_seam() {
    let bucket = Bucket::new();
    let broker = bucket.start(Dir::fresh(), 2, &["share.coordinator.state.topic.num.partitions=1"]);
    let mut client = broker.client();
    let topic = create(&mut client, 1, &[]);
    fill(&mut client, &topic, 0, now_ms() - 7_200_000, 4);
    fill(&mut client, &topic, 0, now_ms(), 40);
    await_offset(&mut client, &topic, 0, EARLIEST_LOCAL, 40);
    crate::configs::set(&mut client, 32, "workers", &["share.auto.offset.reset=by_duration:PT1H"]);
    crate::share_fetching::initialize(&mut client, &topic, 1, 1, -1);
    let jobs = crate::share_fetching::Worker::new(&broker, "ann", &topic, 1).take(40);
    assert_eq!(jobs, Vec::from_iter((4..44).map(|offset| (0, offset, 1))));
}
