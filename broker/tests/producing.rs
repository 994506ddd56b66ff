//! Produce over the wire: offsets, epochs, headers, internal topics, and the guarantees for
//! idempotent producers (rules 11, 16, 23, 24, 28 to 31, 58 of `wire/PROTOCOL.md`). Batch
//! validation is tested in `records.rs`, which also shows how the single-shard tests were checked
//! against Apache Kafka 4.3.1.

use std::time::Duration;

use crate::common::cli::Cli;
use crate::common::client::{Client, Topic, produce_request};
use crate::common::exposition::get;
use crate::common::oracle::{Target, case, check};
use crate::common::records::{self, batch, batch_of_size, compressed, idempotent, reheaded};
use crate::common::{Broker, Options, eventually, now_ms, wait_until};
use ringlog_wire::ErrorCode::{
    InvalidProducerEpoch, InvalidRequest, InvalidRequiredAcks, InvalidTopicException,
    OutOfOrderSequenceNumber, UnknownServerError, UnknownTopicOrPartition,
};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::api::produce::{self, PartitionProduceData, ProduceRequest, ProduceResponse};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs, Compression};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Reader, Uuid, header};

/// Starts a broker with 2 shards and a broker with 4 shards.
fn brokers() -> Vec<Broker> {
    let four = Options { shards: 4, memory: "128M", ..Options::default() };
    let options = [Options::two_shards(), four];
    options.into_iter().map(Broker::start_with).collect()
}

fn codes(response: &ProduceResponse) -> Vec<ErrorCode> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.map(|data| data.error_code).collect()
}

// --- acks = 0 --------------------------------------------------------------------------------

/// Builds a Produce request with one batch for each of these partitions.
fn produce_to(acks: i16, topic: &Topic, parts: &[(i32, Vec<u8>)]) -> ProduceRequest {
    let mut request = produce_request(acks, topic, 0, Vec::new());
    let data = |(index, records): &(i32, Vec<u8>)| PartitionProduceData {
        index: *index,
        records: Some(records.clone()),
    };
    request.topic_data[0].partition_data = parts.iter().map(data).collect();
    request
}

#[test]
fn rule_11_acks_0_ends_the_connection_whichever_shard_refuses() {
    for broker in brokers() {
        let mut good = broker.client();
        let topic = good.create("t", 8);
        // Try every partition, to cover both the connection's own shard and the other shards.
        for index in 0..8 {
            let mut client = broker.client();
            client.send(&produce::API, 7, &produce_request(0, &topic, index, batch(&[b"heard"])));
            // The acks=0 request gets no response, so the next response belongs to this request.
            assert_eq!(client.append(&topic, index, batch(&[b"loud"])), 1);
            client.send(&produce::API, 7, &produce_request(0, &topic, index, vec![1, 2]));
            assert!(client.is_closed(), "partition {index} of {}", broker.options.shards);
            // A gap in an idempotent producer's sequence is an error like any other.
            let mut client = broker.client();
            for (sequence, is_good) in [(0, true), (1, true), (5, false)] {
                let records = idempotent(9000 + i64::from(index), 0, sequence, 1);
                client.send(&produce::API, 7, &produce_request(0, &topic, index, records));
                if is_good {
                    let end = client.offset_as(4, &topic, index, -1).error_code;
                    assert_eq!(end, ErrorCode::None, "still open");
                }
            }
            assert!(client.is_closed(), "partition {index} of {}", broker.options.shards);
        }
        // Batches fail on all shards at once. The request's one valid batch is still appended.
        let mut client = broker.client();
        let mut parts: Vec<_> = (0..7).map(|index| (index, vec![1, 2])).collect();
        parts.push((7, batch(&[b"good"])));
        client.send(&produce::API, 9, &produce_to(0, &topic, &parts));
        assert!(client.is_closed());
        eventually("the good part is written", || {
            (good.offset_as(4, &topic, 7, -1).offset == 5).then_some(())
        });
        for index in 0..8 {
            assert!(good.append(&topic, index, batch(&[b"v"])) >= 4, "others go on");
        }
    }
}

// --- What is stored --------------------------------------------------------------------------

fn fetched(client: &mut Client, topic: &Topic, offset: i64) -> Vec<u8> {
    client.fetch(topic, 0, offset).records.expect("rule 44")
}

#[test]
fn rule_16_offset_and_epoch_are_set_in_place_and_the_crc_stays() {
    let target = Target::start();
    let topic = target.topic(&[]);
    let mut client = target.client();
    let plain = batch(&[b"one", b"two", b"three"]);
    let mut sent = vec![plain.clone()];
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        sent.push(compressed(&plain, codec, 3));
    }
    // A client may send any partition leader epoch. The CRC does not cover that field.
    for epoch in [-1, 0, 77, i32::MIN] {
        sent.push(reheaded(&plain, |header| header.partition_leader_epoch = epoch));
    }
    for (count, sent) in (0..).zip(&sent) {
        let offset = 3 * count;
        assert_eq!(client.append(&topic, 0, sent.clone()), offset);
        let stored = fetched(&mut client, &topic, offset);
        assert_eq!(stored[..8], offset.to_be_bytes(), "the base offset");
        assert_eq!(stored[8..12], sent[8..12], "the length");
        assert_eq!(stored[12..16], [0; 4], "the leader's epoch");
        assert_eq!(stored[16..], sent[16..], "magic, CRC and all that it covers");
        let (batch, rest) = Batch::parse(&stored).expect("one batch");
        assert!(rest.is_empty());
        batch.verify_crc().expect("the client's CRC");
    }
}

#[test]
fn rule_16_a_later_epoch_stands_in_later_batches_only() {
    let mut broker = Broker::start_with(Options::two_shards());
    let topic = broker.client().create("t", 2);
    for epoch in [0, 2, 4] {
        let mut client = broker.client();
        for index in 0..2 {
            client.append(&topic, index, batch(&[b"v"]));
            let stored = client.fetch(&topic, index, 0).records.unwrap();
            let mut rest = &stored[..];
            let mut epochs = Vec::new();
            while !rest.is_empty() {
                let (batch, after) = Batch::parse(rest).unwrap();
                batch.verify_crc().unwrap();
                epochs.push(batch.header().partition_leader_epoch);
                rest = after;
            }
            let expected: Vec<_> = (0..=epoch).step_by(2).collect();
            assert_eq!(epochs, expected, "Kafka's stop and start are an epoch each");
        }
        broker = broker.restart();
    }
}

/// The compared fields of a record: timestamp, key, value and headers.
type Told = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Option<Vec<u8>>)>);

fn records_of(bytes: &[u8]) -> Vec<Told> {
    let (batch, _) = Batch::parse(bytes).expect("a batch");
    let mut codecs = Codecs::new();
    let (_, header) =
        batch.recompress(&mut codecs, Compression::None, 0, 1 << 20).expect("good records");
    let plain = [&header.encode()[..], codecs.body()].concat();
    let (batch, _) = Batch::parse(&plain).expect("a batch");
    let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
    let told = batch.records().map(|record| {
        let record = record.expect("a good record");
        let headers = record
            .headers()
            .map(|(name, value)| (String::from_utf8(name.to_vec()).expect("text"), owned(value)));
        let time = header.base_timestamp + record.timestamp_delta;
        (time, owned(record.key), owned(record.value), headers.collect())
    });
    told.collect()
}

#[test]
fn rule_23_time_deltas_are_varlongs_and_headers_may_be_null() {
    let target = Target::start();
    let now = now_ms();
    // Neighbouring timestamps are decades apart, so the deltas need more than 32 bits and a sign.
    let times = [now, 0, 1 << 40, 1, now - (1 << 33), now];
    let long = vec![b'h'; 70_000];
    type Headers<'a> = &'a [(&'a str, Option<&'a [u8]>)];
    let headers: [Headers<'_>; 6] = [
        &[],
        &[("null", None)],
        &[("empty", Some(b"")), ("null", None), ("null", Some(b"twice"))],
        &[("", Some(b"no name"))],
        &[("long", Some(&long))],
        &[("a", None), ("b", None), ("c", None), ("d", None)],
    ];
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (at, time) in times.iter().enumerate() {
        let key: Option<&[u8]> = [None, Some(&b""[..]), Some(b"key")][at % 3];
        let value: Option<&[u8]> = [Some(&b"value"[..]), None][at % 2];
        builder.push(*time, key, value, headers[at]);
    }
    let plain = builder.finish();
    let expected = records_of(&plain);
    assert_eq!(expected.iter().map(|told| told.0).collect::<Vec<_>>(), times);
    for kind in ["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"] {
        let topic = target.topic(&[("compression.type", kind)]);
        let mut client = target.client();
        for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
            let offset = client.append(&topic, 0, compressed(&plain, codec, 3));
            let stored = fetched(&mut client, &topic, offset);
            assert_eq!(records_of(&stored), expected, "{codec:?} to a topic of {kind}");
        }
        // A timestamp lookup returns the first record whose timestamp is at or after the target.
        for (time, offset) in [(0, 0), (2, 0), (now + 1, -1), (1 << 50, -1)] {
            assert_eq!(client.offset_as(7, &topic, 0, time).offset, offset, "{kind}: {time}");
        }
    }
}

#[test]
fn rule_58_offsets_are_dense_and_the_end_is_the_last_plus_1() {
    let target = Target::start();
    let topic = target.topic(&[]);
    let mut client = target.client();
    let mut end = 0;
    for count in [1, 2, 100, 1, 7] {
        for (acks, codec) in
            [(1, Compression::None), (-1, Compression::Lz4), (0, Compression::Zstd)]
        {
            let plain = batch(&vec![b"v".as_slice(); count]);
            let request = produce_request(acks, &topic, 0, compressed(&plain, codec, 1));
            let id = client.send(&produce::API, 9, &request);
            if acks != 0 {
                let response: ProduceResponse = client.receive(&produce::API, 9, id);
                assert_eq!(response.responses[0].partition_responses[0].base_offset, end);
            }
            // A rejected batch leaves no gap in the offsets.
            let bad = client.produce(&topic, 0, reheaded(&plain, |header| header.crc = 1));
            assert_eq!(bad.error_code, ErrorCode::None, "a header's CRC is made right");
            let bad = client.produce(&topic, 0, idempotent(1, 0, -5, 1));
            assert!(!bad.error_code.is_none());
            end += 2 * count as i64;
            let told = client.offset_as(4, &topic, 0, -1).offset;
            assert_eq!(told, end, "the latest offset");
            let data = client.fetch(&topic, 0, end - 1);
            assert_eq!((data.high_watermark, data.last_stable_offset), (end, end));
        }
    }
    let mut next = 0;
    let mut codecs = Codecs::new();
    while next < end {
        let bytes = fetched(&mut client, &topic, next);
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (found, after) = Batch::parse(rest).expect("whole batches");
            let header = *found.header();
            assert_eq!(header.base_offset, next);
            assert_eq!(header.records_count, header.last_offset_delta + 1);
            found.recompress(&mut codecs, Compression::None, 0, 1 << 20).expect("good records");
            next += i64::from(header.records_count);
            rest = after;
        }
    }
    assert_eq!(next, end);
}

// --- The coordinators' topics ------------------------------------------------------------------

/// Sends a Produce request with `name` as the client id.
fn produce_named(
    client: &mut Client,
    name: Option<&str>,
    version: i16,
    request: &ProduceRequest,
) -> ProduceResponse {
    use std::io::Write;
    let frame = encode_request(&produce::API, version, 77, name, |out| request.write(version, out));
    client.stream.write_all(&frame).expect("the broker reads");
    client.receive(&produce::API, version, 77)
}

/// Creates an internal topic with 2 partitions, and waits until the broker serves it.
fn internal_topic(client: &mut Client, name: &str) -> Topic {
    let topic = client.create(name, 2);
    eventually("the topic is served", || {
        (client.offset_as(4, &topic, 0, -1).error_code == ErrorCode::None).then_some(())
    });
    topic
}

#[test]
fn rule_24_clients_do_not_write_to_the_coordinators_topics() {
    for options in [Options::default(), Options::two_shards()] {
        let target = Target::start_with(options);
        let mut client = target.client();
        for name in ["__consumer_offsets", "__transaction_state"] {
            let ask = |topic: &Topic| {
                let mut builder = BatchBuilder::new(BatchOptions::default());
                builder.push(now_ms(), Some(b"key"), Some(b"value"), &[]);
                let records = builder.finish();
                produce_to(1, topic, &[(0, records.clone()), (1, records.clone()), (9, records)])
            };
            // An internal topic that does not exist gets the same error as any unknown topic.
            let absent = Topic { name: name.into(), id: Uuid([9; 16]) };
            let response = produce_named(&mut client, Some("any"), 9, &ask(&absent));
            assert_eq!(
                codes(&response),
                [UnknownTopicOrPartition, UnknownTopicOrPartition, UnknownTopicOrPartition],
                "{name}"
            );
            let topic = internal_topic(&mut client, name);
            for version in produce::API.versions() {
                for who in [Some("any"), Some(""), Some("__admin_client2"), None] {
                    let response = produce_named(&mut client, who, version, &ask(&topic));
                    assert_eq!(
                        codes(&response),
                        [InvalidTopicException, InvalidTopicException, UnknownTopicOrPartition],
                        "v{version} as {who:?}"
                    );
                }
            }
            assert_eq!(client.offset_as(4, &topic, 0, -1).offset, 0, "nothing was written");
            let response = produce_named(&mut client, Some("__admin_client"), 9, &ask(&topic));
            assert_eq!(
                codes(&response),
                [ErrorCode::None, ErrorCode::None, UnknownTopicOrPartition]
            );
            assert_eq!(client.offset_as(4, &topic, 0, -1).offset, 1);
            // Any client may read an internal topic.
            assert!(!fetched(&mut client, &topic, 0).is_empty());
            let mut silent = target.client();
            silent.send(&produce::API, 9, &produce_request(0, &topic, 0, batch(&[b"v"])));
            assert!(silent.is_closed(), "acks = 0: rule 11");
            client.delete(name);
        }
    }
}

// --- Idempotence -------------------------------------------------------------------------------

/// The error codes that the test of rule 28 must provoke.
const EXPECTED_CODES: [ErrorCode; 10] = [
    ErrorCode::None,
    ErrorCode::CorruptMessage,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::MessageTooLarge,
    ErrorCode::InvalidRequiredAcks,
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::UnsupportedCompressionType,
    ErrorCode::InvalidRecord,
    ErrorCode::UnknownTopicId,
];

/// Asserts that the response has no `UNKNOWN_SERVER_ERROR`, and adds its error codes to `seen`.
fn check_codes(seen: &mut Vec<ErrorCode>, response: &ProduceResponse) {
    for code in codes(response) {
        assert_ne!(code, UnknownServerError, "rule 28: {response:?}");
        if !seen.contains(&code) {
            seen.push(code);
        }
    }
}

/// Valid, out-of-sequence and malformed batches, mostly of producer 5.
fn idempotent_batches() -> Vec<Vec<u8>> {
    let good = |n| idempotent(5, 0, n, 1);
    let large = reheaded(&batch_of_size(1_100_000), |header| {
        header.producer_id = 5;
        header.producer_epoch = 0;
        header.base_sequence = 0;
    });
    vec![
        good(0),
        good(0),
        good(7),
        good(-3),
        records::rebodied(&good(1), Compression::Lz4, b"no frame"),
        [&good(1)[..60], &[0x55; 40]].concat(),
        idempotent(5, 1, 3, 1),
        idempotent(5, 3, 0, 1),
        idempotent(5, 2, 0, 1),
        idempotent(5, -1, 0, 1),
        idempotent(i64::MAX, i16::MAX, i32::MAX, 3),
        good(0)[..40].to_vec(),
        compressed(&good(1), Compression::Zstd, 1),
        reheaded(&good(1), |header| header.attributes |= 16),
        reheaded(&good(1), |header| header.attributes |= 32),
        reheaded(&good(1), |header| header.records_count = 9),
        large,
    ]
}

#[test]
#[ignore = "takes seconds"]
fn rule_28_no_idempotent_batch_is_answered_with_an_unknown_error() {
    let mut seen = Vec::new();
    let options = Options::two_shards();
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    let topic = client.create("t", 4);
    let batches = idempotent_batches();
    let good = |n| idempotent(5, 0, n, 1);
    for version in produce::API.versions() {
        for records in &batches {
            for (index, acks) in [(0, -1), (1, 1), (2, -1), (3, 1), (9, 1), (0, 7)] {
                let mut request = produce_request(acks, &topic, index, records.clone());
                request.timeout_ms = index - 1;
                let response = client.call(&produce::API, version, &request);
                check_codes(&mut seen, &response);
            }
        }
    }
    // Produce while the topic is repeatedly created and deleted.
    for round in 0..20 {
        let topic = client.create("gone", 4);
        let mut ids = Vec::new();
        let mut admin = broker.client();
        for n in 0..40 {
            if n == 20 {
                admin.delete("gone");
            }
            let request = produce_request(-1, &topic, n % 4, good(n / 4));
            let version = if round % 2 == 0 { 9 } else { 13 };
            ids.push((version, client.send(&produce::API, version, &request)));
        }
        for (version, id) in ids {
            check_codes(&mut seen, &client.receive(&produce::API, version, id));
        }
    }
    // Produce while the broker is short of memory.
    let value = vec![b'x'; 900_000];
    let mut ids = Vec::new();
    for n in 0..60 {
        let options = BatchOptions {
            producer_id: 6,
            producer_epoch: 0,
            base_sequence: n / 4,
            ..BatchOptions::default()
        };
        let records = records::build(options, 1000, &[&value]);
        let request = produce_request(-1, &topic, n % 4, records);
        ids.push(client.send(&produce::API, 9, &request));
    }
    for id in ids {
        check_codes(&mut seen, &client.receive(&produce::API, 9, id));
    }
    for expected in EXPECTED_CODES {
        assert!(seen.contains(&expected), "{expected} was to be seen: {seen:?}");
    }
}

fn delete_before(client: &mut Client, topic: &Topic, before: i64) {
    assert_eq!(client.delete_records(topic, 0, before).error_code, ErrorCode::None);
}

/// Checks the state of the producer in `rule_29_…`, which has written sequences 0 to 5, the last at
/// `offset`. Only that batch is retried, because Kafka's snapshots keep only the last batch.
fn check_remembered(broker: &Broker, topic: &Topic, offset: i64, what: &str) {
    let mut client = broker.client();
    for (case, epoch, sequence, expected) in [
        ("duplicate", 2, 5, (ErrorCode::None, offset)),
        ("too old", 2, 0, (OutOfOrderSequenceNumber, -1)),
        ("gap", 2, 8, (OutOfOrderSequenceNumber, -1)),
        ("old epoch", 1, 6, (InvalidProducerEpoch, -1)),
    ] {
        let response = client.produce(topic, 0, idempotent(31, epoch, sequence, 1));
        let told = (response.error_code, response.base_offset);
        assert_eq!(told, expected, "{what}: {case}");
    }
}

#[test]
fn rule_29_producers_are_remembered_over_restarts_crashes_and_deletions() {
    let options = Options { set: vec!["log.segment.bytes=1048576"], ..Options::default() };
    let mut broker = Broker::start_with(options.clone());
    let mut client = broker.client();
    let topic = client.create("t", 1);
    for sequence in 0..6 {
        let offset = client.append(&topic, 0, idempotent(31, 2, sequence, 1));
        assert_eq!(offset, i64::from(sequence));
    }
    check_remembered(&broker, &topic, 5, "at first");
    broker = broker.restart();
    check_remembered(&broker, &topic, 5, "after a stop");
    let crash = |broker: Broker| {
        let dir = broker.stop();
        std::fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
        Broker::start_on(dir, options.clone())
    };
    broker = crash(broker);
    check_remembered(&broker, &topic, 5, "after a crash");
    // Fill several more segments, then delete the segment that has the producer's records.
    let mut client = broker.client();
    for _ in 0..8 {
        client.append(&topic, 0, batch_of_size(400_000));
    }
    check_remembered(&broker, &topic, 5, "segments later");
    delete_before(&mut client, &topic, 12);
    let first = || broker.dir().path().join("t-0/00000000000000000000.log");
    eventually("its segment leaves the disk", || (!first().exists()).then_some(()));
    check_remembered(&broker, &topic, 5, "after a deletion");
    broker = broker.restart();
    check_remembered(&broker, &topic, 5, "after a deletion and a stop");
    broker = crash(broker);
    check_remembered(&broker, &topic, 5, "after a deletion and a crash");
    // Delete all records.
    let mut client = broker.client();
    delete_before(&mut client, &topic, -1);
    check_remembered(&broker, &topic, 5, "without a record");
    broker = broker.restart();
    check_remembered(&broker, &topic, 5, "without a record, after a stop");
    assert_eq!(broker.client().append(&topic, 0, idempotent(31, 2, 6, 1)), 14);
}

#[test]
fn rule_29_a_producer_that_is_silent_for_long_is_forgotten() {
    let set = vec!["producer.id.expiration.ms=300", "log.flush.offset.checkpoint.interval.ms=100"];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, idempotent(31, 2, 0, 1));
    let gap = client.produce(&topic, 0, idempotent(31, 2, 9, 1));
    assert_eq!(gap.error_code, ErrorCode::OutOfOrderSequenceNumber);
    // The broker keeps a producer for at least 10 expiration checks, which are at least 1 s apart.
    std::thread::sleep(Duration::from_secs(8));
    // Once the producer is forgotten, the broker accepts any sequence and epoch from it (rule 26 of
    // `wire/PROTOCOL.md`).
    eventually("it is forgotten", || {
        client.produce(&topic, 0, idempotent(31, 0, 9, 1)).error_code.is_none().then_some(())
    });
}

#[test]
fn rule_30_producer_ids_are_new_whatever_the_producer_has() {
    let target = Target::start();
    let mut client = target.client();
    let mut seen = std::collections::BTreeSet::new();
    let mut ask = |version, producer_id, producer_epoch| {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 1000,
            producer_id,
            producer_epoch,
        };
        let told: InitProducerIdResponse = client.call(&init_producer_id::API, version, &request);
        (told.error_code, told.producer_id, told.producer_epoch)
    };
    // Just after startup, Kafka has not allocated a block of producer ids yet.
    eventually("there are ids", || (ask(5, -1, -1).0 == ErrorCode::None).then_some(()));
    for version in init_producer_id::API.versions() {
        let (code, first, epoch) = ask(version, -1, -1);
        assert_eq!((code, epoch), (ErrorCode::None, 0));
        assert!(seen.insert(first), "{first} is new");
        if version < 3 {
            continue;
        }
        // Without a transactional id, Kafka does not bump the epoch. It returns a new producer id.
        for (id, epoch) in [(first, 0), (first, 5), (first, i16::MAX), (0, 0), (1 << 60, 3)] {
            let (code, new, new_epoch) = ask(version, id, epoch);
            assert_eq!((code, new_epoch), (ErrorCode::None, 0), "v{version} {id} {epoch}");
            assert!(seen.insert(new), "{new} is new");
        }
        // A producer id without an epoch is invalid, and so is an epoch without an id.
        for (id, epoch) in [(first, -1), (-1, 0), (-1, 7)] {
            assert_eq!(
                ask(version, id, epoch),
                (InvalidRequest, -1, -1),
                "v{version} {id} {epoch}"
            );
        }
    }
}

#[test]
fn rule_31_a_pipeline_is_appended_in_its_order_on_every_shard() {
    const ROUNDS: i32 = 150;
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", 6);
        // Each request has one batch per partition, with varying sizes and record counts. Responses
        // are read `lag` requests behind, which for producer 1 means after everything is sent.
        for (producer, lag) in [(1, ROUNDS as usize), (2, 7), (3, 64)] {
            let mut ids = std::collections::VecDeque::new();
            let mut sequences = [0; 6];
            let read = |client: &mut Client, (version, id)| {
                let response: ProduceResponse = client.receive(&produce::API, version, id);
                assert_eq!(codes(&response), [ErrorCode::None; 6], "producer {producer}");
            };
            for round in 0..ROUNDS {
                let count = [1, 5, 2, 40][round as usize % 4];
                let part = |index: i32| {
                    let sequence = sequences[index as usize];
                    (index, idempotent(producer, 0, sequence, count))
                };
                let parts: Vec<_> = [3, 0, 5, 1, 4, 2].map(part).into();
                for sequence in &mut sequences {
                    *sequence += count as i32;
                }
                let (version, acks) = [(9, -1), (9, 1), (13, -1)][round as usize % 3];
                let id = client.send(&produce::API, version, &produce_to(acks, &topic, &parts));
                ids.push_back((version, id));
                if ids.len() > lag {
                    read(&mut client, ids.pop_front().unwrap());
                }
            }
            for id in ids {
                read(&mut client, id);
            }
        }
        for index in 0..6 {
            let mut expected = 0;
            let mut next = 0;
            let end = client.offset_as(4, &topic, index, -1).offset;
            while next < end {
                let bytes = client.fetch(&topic, index, next).records.unwrap();
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let (found, after) = Batch::parse(rest).unwrap();
                    let header = found.header();
                    assert_eq!(header.base_offset, next);
                    if header.base_sequence == 0 {
                        expected = 0;
                    }
                    assert_eq!(header.base_sequence, expected);
                    expected += header.records_count;
                    next += i64::from(header.records_count);
                    rest = after;
                }
            }
        }
    }
}

/// Without a response, a producer would retry a batch that was appended, and duplicate its records.
#[test]
fn a_clean_stop_answers_all_that_it_has_appended() {
    const PARTITIONS: i32 = 4;
    for broker in brokers() {
        let mut client = broker.client();
        let topic = client.create("t", PARTITIONS);
        let parts: Vec<_> = (0..PARTITIONS).map(|index| (index, batch_of_size(8000))).collect();
        let request = produce_to(-1, &topic, &parts);
        // A socket that is closed with unread input discards its unsent output. The test therefore
        // reads the responses as they arrive.
        let mut reader = Client::of(client.stream.socket.try_clone().unwrap());
        let reading = std::thread::spawn(move || {
            let mut answered = [0; PARTITIONS as usize];
            while let Some(frame) = reader.frame() {
                let (_, body) = header::parse_response(&produce::API, 13, &frame).unwrap();
                let response = ProduceResponse::read_from(13, &mut Reader::new(body)).unwrap();
                for (count, code) in answered.iter_mut().zip(codes(&response)) {
                    *count += i64::from(code == ErrorCode::None);
                }
            }
            answered
        });
        for _ in 0..500 {
            client.send(&produce::API, 13, &request);
        }
        let options = broker.options.clone();
        // The stop discards requests that the shards have not read yet.
        let dir = broker.stop();
        let answered = reading.join().unwrap();
        let broker = Broker::start_on(dir, options);
        let mut client = broker.client();
        let ends = [0, 1, 2, 3].map(|index| client.offset_as(4, &topic, index, -1).offset);
        assert_eq!(ends, answered);
    }
}

#[test]
fn unknown_partitions_come_before_all_other_refusals() {
    let target = Target::start();
    let topic = target.topic(&[]);
    let mut client = target.client();
    let parts = [(0, batch(&[b"v"])), (1, batch(&[b"v"])), (-1, Vec::new())];
    let response: ProduceResponse = client.call(&produce::API, 9, &produce_to(5, &topic, &parts));
    assert_eq!(
        codes(&response),
        [InvalidRequiredAcks, UnknownTopicOrPartition, UnknownTopicOrPartition]
    );
    check(&target, &topic, vec![case("nothing was written", batch(&[b"v"]), "NONE")]);
    assert_eq!(client.offset_as(4, &topic, 0, -1).offset, 1);
}

#[test]
fn the_batches_of_a_request_may_decompress_to_any_sum() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 4);
    let bomb = compressed(&batch(&[&vec![0; 30 << 20]]), Compression::Zstd, 1);
    let mut request = produce_request(-1, &topic, 0, bomb.clone());
    let data = |index| PartitionProduceData { index, records: Some(bomb.clone()) };
    request.topic_data[0].partition_data = (0..4).map(data).collect();
    assert_eq!(codes(&client.call(&produce::API, 9, &request)), [ErrorCode::None; 4]);
}

#[test]
fn a_very_compressible_batch_is_refused_only_where_it_would_be_held_whole() {
    let broker =
        Broker::start_with(Options { memory: "1G", http: "127.0.0.1:0", ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let now = now_ms();
    builder.push(now, Some(b"a"), Some(&vec![0; 101 << 20]), &[]);
    builder.push(now + 1, Some(b"b"), Some(b"end"), &[]);
    let bomb = compressed(&builder.finish(), Compression::Zstd, 1);
    assert_eq!(client.append(&topic, 0, bomb.clone()), 0);
    assert_eq!(client.offset_as(4, &topic, 0, now + 1).offset, 1);
    assert_eq!(Cli::of(&broker).out("consume t --max-bytes 3").lines().last(), Some("end"));
    for (name, settings) in [
        ("compacted", "cleanup.policy=compact"),
        ("converted", "compression.type=uncompressed max.message.bytes=200000000"),
    ] {
        let topic = client.create(name, 1);
        Cli::of(&broker).out(&format!("settings set --topic {name} {settings}"));
        let refused = client.produce_as(9, -1, &topic, 0, bomb.clone());
        assert_eq!(refused.error_code, ErrorCode::MessageTooLarge, "{name}");
    }
    wait_until("a warning", || get(&broker, "/health").1.contains("decompresses to too much"));
}
