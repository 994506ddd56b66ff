//! Peer links: what they gain over Fetch, and what happens when one end fails or misbehaves.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_config::{Flags, ReplicationMode};
use ringlog_console::health;
use ringlog_shard::sim::{self, DiskFault, Listener, Stream};
use ringlog_wire::api::api_versions::{self, ApiVersion, ApiVersionsResponse};
use ringlog_wire::api::{Api, fetch};
use ringlog_wire::batch::{BatchBuilder, BatchOptions, BatchRun};
use ringlog_wire::client::encode_request;
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::link::{
    self, FollowerReport, LeaderPush, LinkTerms, PushDecoder, ReportEntry, StreamAction, StreamId,
};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame};

use super::health::{assert_logged, broker_snapshot, tell_with_log};
use super::records::record;
use super::{LONG_SESSIONS, Setup, Story, seconds, tell};

/// The long sessions keep a paused or impersonated broker in the cluster.
const PAIR: Setup = Setup { brokers: 2, controller_settings: LONG_SESSIONS, ..Setup::DEFAULT };
const PUSHED: &str = "ringlog_replication_pushed_bytes_total";

/// Creates the topic `orders`, which broker 1 leads, with one record.
async fn orders(story: &Story, replicas: &[i32]) {
    story.create_topic("orders", 1, replicas, &[]).await;
    story.produce("orders", "first").await;
}

async fn restart_with(story: &Story, id: i32, change: impl FnOnce(&mut Flags)) {
    story.stop(id).await;
    change(&mut story.broker(id).flags.borrow_mut());
    story.start(id).await;
}

#[test]
fn a_link_is_used_only_if_both_brokers_want_it() {
    for (fetching, is_pushed) in [(None, true), (Some(1), false), (Some(2), false)] {
        tell(PAIR, async move |story| {
            if let Some(id) = fetching {
                restart_with(&story, id, |flags| flags.replication = Some(ReplicationMode::Fetch))
                    .await;
            }
            orders(&story, &[1, 2]).await;
            assert_eq!(story.stored(2, "orders-0"), ["first"]);
            assert_eq!(story.metric(1, PUSHED).await > 0, is_pushed, "{fetching:?}");
            assert_eq!(story.metric(2, "ringlog_replication_links").await, u64::from(is_pushed));
        });
    }
}

/// The leader's and the follower's writes overlap, and no write waits for the one before it.
#[test]
fn overlapping_writes_take_one_round_trip_each() {
    tell(Setup { round_trip: Duration::from_millis(80), ..PAIR }, async |story| {
        orders(&story, &[1, 2]).await;
        let longest = Rc::new(Cell::new(Duration::ZERO));
        for _ in 0..400 {
            let story = story.clone();
            let longest = longest.clone();
            sim::spawn(async move {
                let took = story.produce("orders", "next").await;
                longest.set(longest.get().max(took));
            });
            sim::sleep(Duration::from_millis(10)).await;
        }
        sim::sleep(seconds(1)).await;
        assert_eq!(story.stored(2, "orders-0").len(), 401);
        assert!(longest.get() < Duration::from_millis(100), "a write took {:?}", longest.get());
    });
}

/// Writes `batches` of 50 KB to a topic's first partition, without waiting for followers.
async fn write_backlog(story: &Story, topic: &str, batches: usize) {
    let batch = record(None, Some(&"x".repeat(50_000)));
    for _ in 0..batches {
        assert_eq!(story.try_produce(1, topic, &[0], 1, &batch).await, [ErrorCode::None]);
    }
}

#[test]
#[ignore = "takes seconds"]
fn idle_shards_leave_their_part_of_the_window_to_a_busy_partition() {
    let round_trip = Duration::from_millis(60);
    let settings = &["replica.fetch.response.max.bytes=1000000"];
    for shards in [1, 8, 32] {
        tell(Setup { shards, round_trip, settings, ..PAIR }, async move |story| {
            // The follower's only link reaches all shards of the leader.
            restart_with(&story, 2, |flags| flags.shards = Some(1)).await;
            story.create_topic("idle", shards as i32, &[1, 2], &[]).await;
            orders(&story, &[1, 2]).await;
            let began = sim::elapsed();
            write_backlog(&story, "orders", 60).await;
            story.produce("orders", "last").await;
            let took = sim::elapsed() - began;
            assert!(took < 8 * round_trip, "6 half windows took {took:?} with {shards} shards");
        });
    }
}

/// A link of this many bytes a second carries the catch-ups.
const LINK_BYTES: u64 = 2_500_000;

/// Lets broker 2 return over a narrow link, after each of these partitions of `backlog` has got
/// these batches.
async fn begin_catch_up(story: &Story, partitions: i32, batches: usize, batch_bytes: usize) {
    orders(story, &[1, 2]).await;
    story.create_topic("backlog", partitions, &[1, 2], &[("min.insync.replicas", "1")]).await;
    story.stop(2).await;
    // The high watermark waits for a follower that was in sync a second ago.
    sim::sleep(seconds(2)).await;
    let all = Vec::from_iter(0..partitions);
    let batch = record(None, Some(&"x".repeat(batch_bytes)));
    for _ in 0..batches {
        let codes = story.try_produce(1, "backlog", &all, 1, &batch).await;
        assert!(codes.iter().all(|code| code.is_none()), "{codes:?}");
    }
    sim::set_bandwidth(story.broker(1).machine.ip(), story.broker(2).machine.ip(), LINK_BYTES);
    story.start(2).await;
}

/// A round trip that grows is also what another sender's queue looks like.
#[test]
#[ignore = "takes seconds"]
fn a_catch_up_fills_a_narrow_link_and_hardly_delays_other_producers() {
    for (partitions, batches, batch_bytes, round_trips_ms) in [
        (4, 50, 50_000, [30, 30]),
        (4, 50, 50_000, [2, 80]),
        (4, 50, 50_000, [30, 130]),
        (4, 50, 50_000, [2, 200]),
        (200, 1, 20_000, [30, 30]),
    ] {
        let [round_trip, later] = round_trips_ms.map(Duration::from_millis);
        tell(Setup { shards: 4, round_trip, ..PAIR }, async move |story| {
            begin_catch_up(&story, partitions, batches, batch_bytes).await;
            let began = sim::elapsed();
            story.wait_for_isr("orders", &[1, 2]).await;
            sim::set_distance(story.broker(1).machine.ip(), story.broker(2).machine.ip(), later);
            while story.partitions("backlog").iter().any(|it| it.isr.len() < 2) {
                let took = story.produce("orders", "next").await;
                assert!(took < later + seconds(1) / 2, "a write took {took:?}");
            }
            let bytes = partitions as usize * batches * batch_bytes;
            let rate = bytes as f64 / (sim::elapsed() - began).as_secs_f64();
            assert!(rate > 0.6 * LINK_BYTES as f64, "{rate} with {round_trips_ms:?}");
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_lag_that_keeps_growing_is_reported_with_its_cause() {
    tell_with_log(PAIR, async |story, log| {
        begin_catch_up(&story, 1, 50, 50_000).await;
        sim::set_bandwidth(story.broker(1).machine.ip(), story.broker(2).machine.ip(), 100_000);
        for _ in 0..45 {
            write_backlog(&story, "backlog", 3).await;
            sim::sleep(seconds(1)).await;
        }
        let words = ["broker 2 keep falling behind", "backlog-0", "waited for the network"];
        assert_logged(&log.take(), &words);
        assert_logged(&health::findings(&broker_snapshot(&story, 1).await).warnings, &words);
        sim::sleep(seconds(20)).await;
        assert_eq!(health::findings(&broker_snapshot(&story, 1).await).warnings, [""; 0]);
    });
}

/// Such a follower's confirmations are always behind the leader's log.
#[test]
#[ignore = "slow"]
fn a_distant_follower_stays_in_sync_under_a_steady_load() {
    let settings = &["replica.lag.time.max.ms=2000"];
    tell(Setup { round_trip: Duration::from_millis(80), settings, ..PAIR }, async |story| {
        orders(&story, &[1, 2]).await;
        for _ in 0..1000 {
            story.try_produce(1, "orders", &[0], 1, &record(None, Some("next"))).await;
            sim::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(story.partitions("orders")[0].partition_epoch, 0, "the ISR has not changed");
    });
}

#[test]
fn a_leader_does_not_reuse_the_offset_of_a_pushed_record_whose_write_failed() {
    tell(Setup::DEFAULT, async |story| {
        // A small write to the page cache would fail before its record is pushed.
        restart_with(&story, 1, |flags| flags.journal_size = Some("0".into())).await;
        orders(&story, &[1, 2, 3]).await;
        // Without a controller, broker 1 stays the leader in the same epoch.
        story.cut_off_controllers(seconds(5));
        story.broker(1).machine.fail_disk(DiskFault::Write, 100, Duration::from_millis(200));
        // A failed write stores some of its first sectors, which could hold all of a short record.
        let pushed = "x".repeat(100_000);
        let codes = story.try_produce(1, "orders", &[0], 1, &record(None, Some(&pushed))).await;
        assert_eq!(codes, [ErrorCode::KafkaStorageError]);
        sim::sleep(Duration::from_millis(300)).await;
        assert_eq!(story.stored(2, "orders-0"), ["first", &pushed]);

        sim::sleep(seconds(2)).await;
        story.produce("orders", "last").await;
        assert_eq!(story.partitions("orders")[0].leader_epoch, 0);
        for id in 1..=3 {
            assert_eq!(story.stored(id, "orders-0"), ["first", &pushed, "last"], "broker {id}");
        }
    });
}

#[test]
fn a_paused_follower_holds_up_no_other_and_catches_up() {
    tell(Setup { brokers: 3, ..PAIR }, async |story| {
        orders(&story, &[1, 2, 3]).await;
        story.broker(3).machine.pause(seconds(5));
        let before = story.metric(1, PUSHED).await;
        let batch = record(None, Some(&"x".repeat(500_000)));
        for _ in 0..40 {
            story.try_produce(1, "orders", &[0], 1, &batch).await;
        }
        sim::sleep(seconds(1)).await;
        assert_eq!(story.stored(2, "orders-0").len(), 41);
        let to_paused = story.metric(1, PUSHED).await - before - 40 * batch.len() as u64;
        assert!(to_paused < 6 << 20, "half a window is 5 MiB, but {to_paused} bytes were pushed");
        story.produce("orders", "last").await;
        assert_eq!(story.stored(3, "orders-0").len(), 42);
    });
}

#[test]
fn a_topic_that_is_deleted_with_a_full_window_does_not_block_its_link() {
    let settings = &["replica.fetch.response.max.bytes=100000"];
    tell(Setup { settings, ..PAIR }, async |story| {
        story.create_topic("orders", 8, &[1, 2], &[]).await;
        story.create_topic("doomed", 8, &[1, 2], &[]).await;
        story.produce("doomed", "first").await;
        story.broker(2).machine.pause(seconds(2));
        let all = Vec::from_iter(0..8);
        let batch = record(None, Some(&"x".repeat(200_000)));
        story.try_produce(1, "doomed", &all, 1, &batch).await;
        story.connect(1).delete_topic(story.topic_id("doomed")).await;
        sim::sleep(seconds(4)).await;
        assert!(story.produce("orders", "afterwards").await < seconds(1));
    });
}

/// Receives the next request. Returns its key and the bytes after its size.
async fn next_request(stream: &Stream, input: &mut Vec<u8>) -> (i16, Vec<u8>) {
    loop {
        let size = frame::frame_size(input, frame::FRAME_BYTES_MAX).expect("a frame");
        if let Some(size) = size.filter(|size| *size <= input.len()) {
            let request: Vec<u8> = input.drain(..size).skip(frame::SIZE_BYTES).collect();
            return (header::parse_prefix(&request).expect("a header").key, request);
        }
        input.extend(stream.receive(seconds(5)).await.expect("the follower sends a request"));
    }
}

/// Kills broker 1 and takes its place. Offers `version` of the link to the next follower. Returns
/// the connection, and the key and the bytes of the follower's next request.
async fn pose_as_leader(story: &Story, version: i16) -> (Stream, i16, Vec<u8>) {
    story.kill_unnoticed(1);
    let stream = Listener::bind(story.broker(1).address).accept(seconds(5)).await;
    let stream = stream.expect("the follower connects");
    let mut input = Vec::new();
    let (_, request) = next_request(&stream, &mut input).await;
    let correlation_id = header::parse_prefix(&request).expect("a header").correlation_id;
    let range = |api: &Api, version| ApiVersion {
        api_key: api.key,
        min_version: version,
        max_version: version,
    };
    let api_keys = vec![range(&fetch::API, fetch::API.max), range(&link::API, version)];
    let mut out = Vec::new();
    let start = header::begin_response(&api_versions::API, 3, correlation_id, &mut out);
    ApiVersionsResponse { api_keys, ..Default::default() }.write(3, &mut out);
    frame::end(&mut out, start, 0);
    stream.send(out);
    let (key, request) = next_request(&stream, &mut input).await;
    (stream, key, request)
}

/// Waits until the peer closes the connection.
async fn wait_for_close(stream: &Stream) {
    let began = sim::elapsed();
    while stream.receive(seconds(60)).await.is_ok() {}
    assert!(sim::elapsed() < began + seconds(40), "the connection stays open");
}

#[test]
fn a_follower_fetches_from_a_leader_with_another_version_of_the_link() {
    tell(PAIR, async |story| {
        orders(&story, &[1, 2]).await;
        assert_eq!(pose_as_leader(&story, link::API.max + 1).await.1, fetch::API.key);
    });
}

/// A push of one record at offset `from`, whose batch has the leader epoch `epoch`.
fn push(stream: StreamId, from: i64, epoch: i32) -> Vec<u8> {
    let options =
        BatchOptions { base_offset: from, partition_leader_epoch: epoch, ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    builder.push(sim::wall_ms(), None, Some(&[7; 100_000]), &[]);
    let batch = builder.finish();
    let mut out = Vec::new();
    let bytes = batch.len() as u32;
    let wants_confirmation = false;
    let headers_crc = BatchRun::of([&batch[..]].into_iter()).expect("a batch").headers_crc;
    LeaderPush::Records {
        stream,
        from,
        bytes,
        headers_crc,
        high_watermark: 1,
        log_start: 0,
        wants_confirmation,
    }
    .encode(&mut out);
    [out, batch].concat()
}

#[test]
fn a_follower_closes_a_bad_link_with_one_log_line_and_catches_up() {
    type Case = (fn(StreamId) -> Vec<u8>, &'static str);
    let cases: [Case; 4] = [
        (|_| vec![0x55; 1000], "wrong checksum"),
        (|stream| push(stream, 2, 0), "offset 2 in place of 1"),
        (|_| Vec::new(), "has sent nothing"),
        (|stream| push(stream, 1, 0)[..50_000].to_vec(), "has sent nothing"),
    ];
    for (bytes, why) in cases {
        let setup = Setup { settings: &["replica.socket.timeout.ms=2000"], ..PAIR };
        tell_with_log(setup, async move |story, log| {
            orders(&story, &[1, 2]).await;
            let (stream, _, request) = pose_as_leader(&story, link::API.max).await;
            let (_, body) = RequestHeader::parse(&link::API, &request).expect("a report");
            let id = FollowerReport::decode(body).expect("a report").entries[0].stream;
            // A valid push ends the outage that the kill began, and a push of an old stream is
            // ignored.
            stream.send(push(StreamId { serial: id.serial + 1, ..id }, 1, 0));
            sim::sleep(Duration::from_millis(100)).await;
            log.take();
            stream.send(bytes(id));
            wait_for_close(&stream).await;
            sim::sleep(seconds(1)).await;
            let lines = log.take();
            assert_logged(&lines, &["cannot replicate from a leader", why]);
            assert_eq!(lines.len(), 1, "{lines:?}");

            story.start(1).await;
            story.produce("orders", "last").await;
            assert_eq!(story.stored(2, "orders-0"), ["first", "last"]);
        });
    }
}

#[test]
fn a_follower_refuses_a_push_with_a_flipped_bit_and_says_so() {
    // These bytes are in the base offset, the length, the leader epoch and the value.
    for at in [7, 10, 15, 5000] {
        tell_with_log(PAIR, async move |story, log| {
            orders(&story, &[1, 2]).await;
            let (stream, _, request) = pose_as_leader(&story, link::API.max).await;
            let (_, body) = RequestHeader::parse(&link::API, &request).expect("a report");
            let mut bytes =
                push(FollowerReport::decode(body).expect("a report").entries[0].stream, 1, 0);
            bytes[link::PUSH_BYTES + at] ^= 2;
            log.take();
            stream.send(bytes);
            sim::sleep(seconds(1)).await;
            assert_logged(&log.take(), &["records from a leader arrived damaged"]);
            assert_eq!(story.stored(2, "orders-0"), ["first"]);
        });
    }
}

fn report_frame(version: i16, body: &[u8]) -> Vec<u8> {
    let api = Api { max: version, ..link::API };
    encode_request(&api, version, 1, Some("ringlog-2-fetcher"), |out| out.extend(body))
}

#[test]
fn a_leader_closes_a_bad_link_with_one_log_line() {
    tell_with_log(PAIR, async |story, log| {
        orders(&story, &[1, 2]).await;
        let mut valid = Vec::new();
        FollowerReport::default().encode(&mut valid);
        for (request, why) in [
            (report_frame(link::API.max, &[0x55; 100]), "malformed"),
            (report_frame(link::API.max + 1, &valid), "is not served"),
            (report_frame(link::API.max, &valid), "stopped reporting"),
        ] {
            log.take();
            let stream = Stream::connect(story.broker(1).address);
            stream.send(request);
            wait_for_close(&stream).await;
            let lines = log.take();
            assert_logged(&lines, &[why]);
            assert_eq!(lines.len(), 1, "{lines:?}");
        }
        story.produce("orders", "last").await;
    });
}

#[test]
fn a_stream_with_a_stale_epoch_is_refused() {
    tell(PAIR, async |story| {
        orders(&story, &[1, 2]).await;
        story.elect("orders", 2).await;
        story.produce("orders", "second").await;
        let id = StreamId { topic: story.topic_id("orders").0, index: 0, serial: 1 };
        for (leader_epoch, broker_epoch, code) in
            [(0, -1, ErrorCode::FencedLeaderEpoch), (1, 0, ErrorCode::NotLeaderOrFollower)]
        {
            let offset = 0;
            let last_epoch = -1;
            let log_start = 0;
            let is_single = false;
            let action =
                StreamAction::Start { leader_epoch, offset, last_epoch, log_start, is_single };
            let terms = LinkTerms { node_id: 1, broker_epoch, ..LinkTerms::default() };
            let entries = vec![ReportEntry { stream: id, action }];
            let mut body = Vec::new();
            FollowerReport { terms, is_keepalive: false, entries }.encode(&mut body);
            let stream = Stream::connect(story.broker(2).address);
            stream.send(report_frame(link::API.max, &body));
            let mut response = Vec::new();
            while response.len() < link::PUSH_BYTES {
                response.extend(stream.receive(seconds(5)).await.expect("an answer"));
            }
            let refusal = LeaderPush::Refused {
                stream: id,
                error_code: code.code(),
                log_start: 0,
                log_end: 2,
            };
            assert_eq!(PushDecoder::default().next(&mut &response[..]), Ok(Some(refusal)));
        }
    });
}
