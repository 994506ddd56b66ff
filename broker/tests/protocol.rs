//! The protocol as clients see it: version negotiation, all API versions, and Kafka's behaviour.
//! Numbered rules are those of `wire/PROTOCOL.md`.

use crate::common::client::{Topic, fetch_request, offsets_request, produce_request};
use crate::common::records::{self, batch, batch_at, idempotent};
use crate::common::{Broker, Client, Options, eventually};
use ringlog_client::requests;
use ringlog_wire::ErrorCode::{
    CoordinatorNotAvailable, CorruptMessage, InvalidConfig, InvalidPartitions,
    InvalidProducerEpoch, InvalidRecord, InvalidReplicationFactor, InvalidRequest,
    InvalidRequiredAcks, InvalidTopicException, MessageTooLarge, OffsetOutOfRange,
    OutOfOrderSequenceNumber, PolicyViolation, TopicAlreadyExists, UnknownLeaderEpoch,
    UnknownTopicId, UnknownTopicOrPartition, UnsupportedCompressionType,
};
use ringlog_wire::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{
    DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::api::init_producer_id::InitProducerIdResponse;
use ringlog_wire::api::list_offsets::{ListOffsetsResponse, MAX_TIMESTAMP};
use ringlog_wire::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ringlog_wire::api::{
    self, api_versions, create_topics, delete_topics, fetch, init_producer_id, list_offsets,
    metadata, produce,
};
use ringlog_wire::batch::Compression;
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid};
use std::io::Write;

/// Builds a request frame around `body`, without checking the API key or version.
fn raw_frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend_from_slice(&(8 + body.len() as i32).to_be_bytes());
    frame.extend_from_slice(&key.to_be_bytes());
    frame.extend_from_slice(&version.to_be_bytes());
    frame.extend_from_slice(&7i32.to_be_bytes());
    frame.extend_from_slice(body);
    frame
}

// --- Negotiation -----------------------------------------------------------------------------

#[test]
fn rule_1_api_versions_of_any_version_is_answered() {
    let broker = Broker::start();
    let mut client = broker.client();
    for version in [5, 99, i16::MAX, -1, i16::MIN] {
        client.stream.write_all(&raw_frame(18, version, b"no body we know")).unwrap();
        let response = client.frame().expect("rule 1: answered, in version 0");
        let expected = [&[0, 0, 0, 7, 0, 35, 0, 0, 0, 1][..], &[0, 18, 0, 0, 0, 4]].concat();
        assert_eq!(response, expected, "version {version}");
    }
    // The connection is still usable.
    client.create("t", 1);
}

#[test]
fn rules_3_to_7_api_versions_tell_what_is_served() {
    let broker = Broker::start();
    let mut client = broker.client();
    let request = ApiVersionsRequest {
        client_software_name: "ringlog-test".into(),
        client_software_version: "1.0".into(),
        ..Default::default()
    };
    for version in api_versions::API.versions() {
        let response: ApiVersionsResponse = client.call(&api_versions::API, version, &request);
        let told: Vec<_> = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, api.min_version, api.max_version))
            .collect();
        let served: Vec<_> = api::API_LIST
            .iter()
            .map(|api| (api.key, if api.key == 0 { 0 } else { api.min }, api.max))
            .collect();
        assert_eq!(told, served, "rule 5: Produce is told from 0 on");
        for required in [(0, 0, 13), (1, 4, 18), (3, 0, 13), (18, 0, 4), (22, 0, 5), (75, 0, 0)] {
            assert!(told.contains(&required), "{required:?}");
        }
        assert!(!told.iter().any(|(key, ..)| [71, 72].contains(key)), "rule 7: no telemetry");
        if version >= 3 {
            assert!(response.finalized_features_epoch >= 0, "rule 6");
            let features = &response.supported_features;
            assert!(version >= 4 || features.iter().all(|f| f.min_version > 0), "rule 4");
        }
    }
    let bad = ApiVersionsRequest { client_software_name: "a b".into(), ..request };
    let response: ApiVersionsResponse = client.call(&api_versions::API, 3, &bad);
    assert_eq!(response.error_code, ErrorCode::InvalidRequest, "rule 3");
}

#[test]
fn rule_2_api_versions_header_is_v0() {
    let broker = Broker::start();
    let mut client = broker.client();
    let id = client.send(
        &api_versions::API,
        3,
        &ApiVersionsRequest {
            client_software_name: "a".into(),
            client_software_version: "1".into(),
            ..Default::default()
        },
    );
    let response = client.frame().unwrap();
    assert_eq!(response[..4], id.to_be_bytes());
    assert_eq!(response[4..6], [0, 0], "rule 2: the error code, no tagged fields before it");
    assert_eq!(usize::from(response[6]), api::API_LIST.len() + 1, "as a compact count");
}

#[test]
fn rule_8_what_is_not_served_ends_the_connection() {
    let broker = Broker::start();
    let mut frames = vec![];
    for key in [-1, 4, 7, 95, i16::MAX] {
        frames.push((format!("unknown key {key}"), raw_frame(key, 0, &[0, 0])));
    }
    for api in api::API_LIST.iter().filter(|api| api.key != 18) {
        for version in [api.min - 1, api.max + 1] {
            let text = format!("{} v{version}", api.name);
            frames.push((text, raw_frame(api.key, version, &[0, 0])));
        }
    }
    for (what, frame) in frames {
        let mut client = broker.client();
        client.stream.write_all(&frame).unwrap();
        assert!(client.is_closed(), "rule 8: {what}");
    }
    broker.client().create("t", 1);
}

#[test]
fn rule_11_pipelined_requests_are_answered_in_order() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    let topic = client.create("t", 2);
    // Send more requests than may be in flight, with fast ones behind ones that wait for the disk.
    let mut ids = Vec::new();
    for n in 0..200 {
        let request = produce_request(-1, &topic, n % 2, batch(&[b"v"]));
        ids.push((true, client.send(&produce::API, 9, &request)));
        ids.push((false, client.send(&metadata::API, 9, &MetadataRequest::default())));
    }
    for (is_produce, id) in ids {
        if is_produce {
            let response: produce::ProduceResponse = client.receive(&produce::API, 9, id);
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!(partition.error_code, ErrorCode::None);
        } else {
            let _: MetadataResponse = client.receive(&metadata::API, 9, id);
        }
    }
    for index in 0..2 {
        assert_eq!(client.offset_as(1, &topic, index, -1).offset, 100);
    }
}

// --- Produce and Fetch -----------------------------------------------------------------------

#[test]
fn every_produce_version_is_read_by_every_fetch_version() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let mut end = 0;
    for produce_version in produce::API.versions() {
        for acks in [1, -1] {
            let value = format!("by v{produce_version}");
            let sent = batch(&[value.as_bytes(), b"and another"]);
            let response = client.produce_as(produce_version, acks, &topic, 0, sent.clone());
            let log_start = if produce_version >= 5 { 0 } else { -1 };
            assert_eq!(response.error_code, ErrorCode::None);
            assert_eq!((response.base_offset, response.log_append_time_ms), (end, -1));
            assert_eq!(response.log_start_offset, log_start);
            for version in fetch::API.versions() {
                let data = client.fetch_as(version, &fetch_request(&topic, &[(0, end)]));
                let bytes = data.records.expect("rule 44");
                assert_eq!(bytes[16..], sent[16..], "the bytes that were sent");
                let read = records::read(&bytes);
                assert_eq!(read[0].value, value.as_bytes());
                assert_eq!((read.len(), read[0].offset), (2, end));
                assert_eq!((data.high_watermark, data.last_stable_offset), (end + 2, end + 2));
                assert_eq!(data.aborted_transactions, None, "rule 39: read uncommitted");
            }
            end += 2;
        }
    }
}

#[test]
fn rules_44_and_49b_records_are_empty_never_null_and_nothing_asked_for_is_missing() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"v"]));
    let cases = [
        ("at the end", 0, 1, ErrorCode::None),
        ("past the end", 0, 9, OffsetOutOfRange),
        ("no such partition", 7, 0, UnknownTopicOrPartition),
    ];
    for version in fetch::API.versions() {
        for (case, index, offset, code) in cases {
            let data = client.fetch_as(version, &fetch_request(&topic, &[(index, offset)]));
            assert_eq!(data.error_code, code, "v{version}: {case}");
            assert_eq!(data.records, Some(Vec::new()), "rule 44, v{version}: {case}");
        }
        // A read_committed fetch gets an empty list of aborted transactions, not a null one.
        for (isolation_level, aborted) in [(0, None), (1, Some(0))] {
            let request = fetch_request(&topic, &[(0, 0)]);
            let request = fetch::FetchRequest { isolation_level, ..request };
            let data = client.fetch_as(version, &request);
            assert_eq!(data.aborted_transactions.map(|list| list.len()), aborted, "v{version}");
        }
        // Every partition asked for is in the answer (rule 49b of `wire/PROTOCOL.md`).
        let request = fetch_request(&topic, &[(0, 0), (5, 0), (6, 1)]);
        let response: fetch::FetchResponse = client.call(&fetch::API, version, &request);
        assert_eq!(response.responses[0].partitions.len(), 3);
    }
}

#[test]
fn rule_11_acks_0_has_no_answer_and_its_errors_end_the_connection() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    client.send(&produce::API, 7, &produce_request(0, &topic, 0, batch(&[b"silent"])));
    // The next response belongs to the next request (rule 11 of `wire/PROTOCOL.md`).
    assert_eq!(client.append(&topic, 0, batch(&[b"loud"])), 1);
    client.send(&produce::API, 7, &produce_request(0, &topic, 9, batch(&[b"nowhere"])));
    assert!(client.is_closed());
}

#[test]
fn produce_refuses_with_kafkas_codes() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let unknown = Topic { name: "nope".into(), id: Uuid([9; 16]) };
    let corrupt = || {
        let mut bytes = batch(&[b"v"]);
        *bytes.last_mut().unwrap() ^= 1;
        bytes
    };
    let two = || [batch(&[b"a"]), batch(&[b"b"])].concat();
    let zstd = || records::compressed(&batch(&[b"v"]), Compression::Zstd, 3);
    let large = || records::batch_of_size(1_100_000);
    // case, version, acks, topic, index, records, code
    let cases = [
        ("acks=2", 8, 2, &topic, 0, batch(&[b"v"]), InvalidRequiredAcks),
        ("unknown name", 8, 1, &unknown, 0, batch(&[b"v"]), UnknownTopicOrPartition),
        ("unknown id", 13, 1, &unknown, 0, batch(&[b"v"]), UnknownTopicId),
        ("unknown partition", 8, 1, &topic, 1, batch(&[b"v"]), UnknownTopicOrPartition),
        ("negative partition", 8, 1, &topic, -1, batch(&[b"v"]), UnknownTopicOrPartition),
        ("unknown partition, by id", 13, 1, &topic, 1, batch(&[b"v"]), UnknownTopicOrPartition),
        ("bad CRC", 8, 1, &topic, 0, corrupt(), CorruptMessage),
        ("two batches", 8, 1, &topic, 0, two(), InvalidRecord),
        ("no batch", 8, 1, &topic, 0, Vec::new(), InvalidRecord),
        ("zstd before v7", 6, 1, &topic, 0, zstd(), UnsupportedCompressionType),
        ("too large", 8, 1, &topic, 0, large(), MessageTooLarge),
    ];
    for (case, version, acks, topic, index, bytes, code) in cases {
        let response = client.produce_as(version, acks, topic, index, bytes);
        assert_eq!(response.error_code, code, "{case}: {response:?}");
        assert_eq!(response.base_offset, -1);
    }
    assert_eq!(client.append(&topic, 0, zstd()), 0, "nothing was appended; v7 may carry zstd");
}

#[test]
fn a_request_may_be_larger_than_what_is_free() {
    // A 40 MiB request must get some response, even though the broker has only 32 MiB of memory.
    let broker = Broker::start_with(Options { memory: "32M", ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("t", 40);
    let mut request = produce_request(-1, &topic, 0, Vec::new());
    let partition = |index| produce::PartitionProduceData {
        index,
        records: Some(records::batch_of_size(1 << 20)),
    };
    request.topic_data[0].partition_data = (0..40).map(partition).collect();
    let id = client.send(&produce::API, 9, &request);
    let response: produce::ProduceResponse = client.receive(&produce::API, 9, id);
    assert_eq!(response.responses[0].partition_responses.len(), 40);
}

// --- Metadata --------------------------------------------------------------------------------

fn ask_metadata(
    client: &mut Client,
    version: i16,
    names: &[&str],
    create: bool,
) -> MetadataResponse {
    client.call(&metadata::API, version, &requests::metadata(names, create))
}

/// Has a topic created, and returns the first response that lists it.
fn auto_create(client: &mut Client, version: i16, name: &str) -> MetadataResponse {
    // librdkafka can send two requests together, and show the second response.
    let request = requests::metadata(&[name], true);
    let frame = encode_request(&metadata::API, version, 7, None, |out| request.write(version, out));
    client.stream.write_all(&frame.repeat(2)).unwrap();
    for _ in 0..2 {
        let response: MetadataResponse = client.receive(&metadata::API, version, 7);
        assert_eq!(response.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
    }
    eventually("the topic", || {
        Some(ask_metadata(client, version, &[name], false)).filter(|it| it.errors().is_empty())
    })
}

#[test]
fn metadata_in_every_version_creates_topics() {
    let broker =
        Broker::start_with(Options { set: vec!["num.partitions=3"], ..Options::default() });
    let mut client = broker.client();
    for version in metadata::API.versions() {
        let name = format!("auto-{version}");
        let declined = ask_metadata(&mut client, version.max(4), &[&name], false);
        assert_eq!(declined.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
        let response = auto_create(&mut client, version, &name);
        let topic = &response.topics[0];
        assert_eq!(topic.error_code, ErrorCode::None, "v{version}");
        assert_eq!((topic.name.as_deref(), topic.partitions.len()), (Some(name.as_str()), 3));
        assert_eq!(topic.topic_id == Uuid::ZERO, version < 10);
        for partition in &topic.partitions {
            assert_eq!((partition.leader_id, &partition.isr_nodes), (1, &vec![1]));
            assert_eq!(partition.leader_epoch, if version >= 7 { 0 } else { -1 });
        }
        let broker_told = &response.brokers[0];
        assert_eq!(broker_told.node_id, 1);
        assert_eq!(broker_told.host, "127.0.0.1");
        assert_eq!(broker_told.port, i32::from(broker.address().port()));
        assert_eq!(response.controller_id, if version >= 1 { 1 } else { -1 });
        assert_eq!(response.cluster_id.is_some(), version >= 2);
        // The new topic accepts records immediately.
        let topic = Topic { name, id: topic.topic_id };
        assert_eq!(client.append(&topic, 2, batch(&[b"v"])), 0);
    }
    let bad = ask_metadata(&mut client, 12, &["a b", "", ".."], true);
    for topic in &bad.topics {
        assert_eq!(topic.error_code, ErrorCode::InvalidTopicException, "{topic:?}");
    }
}

/// Internal topics get their own partition count and cleanup policy, even when auto-created.
#[test]
fn metadata_creates_the_coordinators_topics_as_they_are_needed() {
    let broker = Broker::start();
    let mut client = broker.client();
    for name in ["__consumer_offsets", "__transaction_state", "__share_group_state"] {
        let response = auto_create(&mut client, 12, name);
        assert_eq!(response.topics[0].partitions.len(), 50, "{name}");
    }
}

/// librdkafka sends the client id in the system's encoding. Kafka tolerates invalid UTF-8 there.
#[test]
fn a_name_in_another_encoding_is_no_reason_to_leave() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.stream.write_all(&raw_frame(18, 0, &[0, 3, b'B', 0xfc, b'r'])).unwrap();
    assert!(client.frame().is_some());
}

#[test]
fn rule_59_metadata_of_all_of_none_and_by_id() {
    let broker = Broker::start();
    let mut client = broker.client();
    let a = client.create("a", 1);
    let b = client.create("b", 2);
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let none = MetadataRequest::default();
    for version in metadata::API.versions() {
        let response: MetadataResponse = client.call(&metadata::API, version, &none);
        assert_eq!(response.topics.len(), if version == 0 { 2 } else { 0 }, "rule 59");
        let response: MetadataResponse = client.call(&metadata::API, version, &all);
        let names: Vec<_> = response.topics.iter().filter_map(|t| t.name.as_deref()).collect();
        assert_eq!(names, ["a", "b"]);
    }
    let by_id = |id| MetadataRequestTopic { topic_id: id, name: None };
    let request = MetadataRequest {
        topics: Some(vec![by_id(b.id), by_id(a.id), by_id(Uuid([7; 16]))]),
        ..MetadataRequest::default()
    };
    for version in [12, 13] {
        let response: MetadataResponse = client.call(&metadata::API, version, &request);
        let told: Vec<_> =
            response.topics.iter().map(|t| (t.name.as_deref(), t.error_code)).collect();
        let unknown = (None, ErrorCode::UnknownTopicId);
        let expected = [(Some("b"), ErrorCode::None), (Some("a"), ErrorCode::None), unknown];
        assert_eq!(told, expected);
    }
}

#[test]
fn rule_59_metadata_that_contradicts_itself_is_refused_topic_by_topic() {
    let broker = Broker::start();
    let mut client = broker.client();
    let known = client.create("t", 1);
    let topic = |topic_id, name: Option<&str>| MetadataRequestTopic {
        topic_id,
        name: name.map(str::to_string),
    };
    let cases = [
        (10, topic(known.id, Some("t")), InvalidRequest),
        (11, topic(known.id, None), InvalidRequest),
        (11, topic(Uuid::ZERO, None), InvalidRequest),
        (10, topic(Uuid([7; 16]), Some("t")), InvalidRequest),
        (12, topic(Uuid::ZERO, None), InvalidRequest),
        (13, topic(Uuid::ZERO, None), InvalidRequest),
        (12, topic(known.id, Some("other")), ErrorCode::None),
        (12, topic(Uuid([7; 16]), Some("t")), UnknownTopicId),
        (13, topic(Uuid([7; 16]), None), UnknownTopicId),
    ];
    for (version, asked, code) in cases {
        let request = MetadataRequest {
            topics: Some(vec![asked.clone()]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let told: MetadataResponse = client.call(&metadata::API, version, &request);
        let [topic] = &told.topics[..] else { panic!("{told:?}") };
        assert_eq!(topic.error_code, code, "v{version} {asked:?}");
        assert_eq!(told.brokers.is_empty(), code == InvalidRequest);
        assert_eq!(told.error_code.is_none(), version < 13 || code != InvalidRequest);
        let name = match code {
            ErrorCode::None => Some("t"),
            InvalidRequest => Some(asked.name.as_deref().unwrap_or_default()),
            _ => None,
        };
        assert_eq!(topic.name.as_deref(), name, "v{version} {asked:?}");
    }
}

#[test]
fn rule_61_a_topic_that_comes_back_has_another_id() {
    let broker = Broker::start();
    let mut client = broker.client();
    let first = client.create("t", 1);
    let broker = broker.restart();
    let mut client = broker.client();
    let seen = ask_metadata(&mut client, 12, &["t"], false);
    assert_eq!(seen.topics[0].topic_id, first.id, "one incarnation, one id");
    client.append(&first, 0, batch(&[b"v"]));
    client.delete("t");
    let second = client.create("t", 1);
    assert_ne!(second.id, first.id);
    // The new topic is empty, and requests with the old topic id do not reach it.
    assert_eq!(client.offset_as(4, &second, 0, -1).offset, 0);
    let refused = client.produce_as(13, -1, &first, 0, batch(&[b"v"]));
    assert_eq!(refused.error_code, ErrorCode::UnknownTopicId);
    let refused = client.fetch_as(13, &fetch_request(&first, &[(0, 0)]));
    assert_eq!(refused.error_code, ErrorCode::UnknownTopicId);
}

#[test]
fn rules_9_and_10_headers_and_tags_that_we_do_not_know() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("t", 1);
    // Metadata v12: header v2 with a null client id and an unknown tag; unknown tags in the topic
    // and in the body too.
    let header = [&[0xff, 0xff][..], &[1, 9, 2, 0xaa, 0xbb]].concat();
    let topic = [&[0; 16][..], &[2, b't'], &[1, 7, 1, 0xcc]].concat();
    let body = [&header[..], &[2], &topic, &[0, 0], &[2, 5, 0, 200, 1, 1, 0xdd]].concat();
    client.stream.write_all(&raw_frame(3, 12, &body)).unwrap();
    let response = client.frame().expect("what is not known is skipped");
    let (_, body) = ringlog_wire::header::parse_response(&metadata::API, 12, &response).unwrap();
    let told = MetadataResponse::decode(12, body).unwrap();
    assert_eq!((told.topics.len(), told.topics[0].error_code), (1, ErrorCode::None));
    // The broker closes the connection if tags are not ascending or a field overstates its size.
    for tags in [&[2, 5, 0, 5, 0][..], &[1, 5, 9]] {
        let body = [&header[..], &[1, 0, 0], tags].concat();
        let mut client = broker.client();
        client.stream.write_all(&raw_frame(3, 12, &body)).unwrap();
        assert!(client.is_closed(), "{tags:?}");
    }
}

// --- ListOffsets -----------------------------------------------------------------------------

#[test]
fn offsets_by_time_and_special_timestamps() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let empty = client.offset_as(7, &topic, 0, MAX_TIMESTAMP);
    assert_eq!((empty.error_code, empty.offset, empty.timestamp), (ErrorCode::None, -1, -1));
    // Offsets 0-2 have timestamps from 1000, offsets 3-4 from 5000, and offset 5 has 2000.
    client.append(&topic, 0, batch_at(1000, &[b"0", b"1", b"2"]));
    client.append(&topic, 0, batch_at(5000, &[b"3", b"4"]));
    client.append(&topic, 0, batch_at(2000, &[b"5"]));
    // (requested timestamp, first version that supports it, expected offset, expected timestamp)
    let cases = [
        (list_offsets::LATEST, 1, 6, -1),
        (list_offsets::EARLIEST, 1, 0, -1),
        (list_offsets::MAX_TIMESTAMP, 7, 4, 5001),
        (list_offsets::EARLIEST_LOCAL, 8, 0, -1),
        (list_offsets::LATEST_TIERED, 9, -1, -1),
        (list_offsets::EARLIEST_PENDING_UPLOAD, 11, -1, -1),
        (-7, 99, -1, -1),
        (0, 1, 0, 1000),
        (1000, 1, 0, 1000),
        (1001, 1, 1, 1001),
        (1003, 1, 3, 5000),
        (5000, 1, 3, 5000),
        (5001, 1, 4, 5001),
        (5002, 1, -1, -1),
        (i64::MAX, 1, -1, -1),
    ];
    for version in list_offsets::API.versions() {
        for (timestamp, from, offset, found) in cases {
            let response = client.offset_as(version, &topic, 0, timestamp);
            if version < from {
                assert_eq!(response.error_code, ErrorCode::UnsupportedVersion, "rule 55");
                continue;
            }
            let told = (response.error_code, response.offset, response.timestamp);
            assert_eq!(told, (ErrorCode::None, offset, found), "v{version} {timestamp}");
            let epoch = if version >= 4 && offset >= 0 { 0 } else { -1 };
            assert_eq!(response.leader_epoch, epoch, "v{version} {timestamp}");
        }
    }
}

#[test]
fn offsets_refuse_with_kafkas_codes() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let unknown = Topic { name: "nope".into(), id: Uuid::ZERO };
    let cases = [(&unknown, 0), (&topic, 1), (&topic, -1)];
    for (topic, index) in cases {
        let code = client.offset_as(4, topic, index, -1).error_code;
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
    }
    let twice = offsets_request(&topic, &[(0, -1), (0, -2)]);
    let response: ListOffsetsResponse = client.call(&list_offsets::API, 4, &twice);
    let told: Vec<_> = response.topics[0].partitions.iter().map(|it| it.error_code).collect();
    assert_eq!(told, [ErrorCode::InvalidRequest], "rule 57");
    for (epoch, code) in [(-1, ErrorCode::None), (0, ErrorCode::None), (1, UnknownLeaderEpoch)] {
        let mut request = offsets_request(&topic, &[(0, -1)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        let response: ListOffsetsResponse = client.call(&list_offsets::API, 4, &request);
        assert_eq!(response.topics[0].partitions[0].error_code, code);
    }
}

// --- CreateTopics and DeleteTopics -----------------------------------------------------------

fn topic(name: &str, partitions: i32, factor: i16) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: factor,
        ..CreatableTopic::default()
    }
}

fn create(client: &mut Client, version: i16, topics: Vec<CreatableTopic>) -> CreateTopicsResponse {
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    client.call(&create_topics::API, version, &request)
}

#[test]
fn topics_are_created_and_deleted_in_every_version() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    for version in create_topics::API.versions() {
        for delete_version in delete_topics::API.versions() {
            let name = format!("t-{version}-{delete_version}");
            let created = create(&mut client, version, vec![topic(&name, 2, 1)]);
            let told = &created.topics[0];
            assert_eq!(told.error_code, ErrorCode::None, "{told:?}");
            assert_eq!(told.num_partitions, if version >= 5 { 2 } else { -1 });
            assert_eq!(told.topic_id == Uuid::ZERO, version < 7);
            let again = create(&mut client, version, vec![topic(&name, 2, 1)]);
            assert_eq!(again.topics[0].error_code, ErrorCode::TopicAlreadyExists);
            let seen = ask_metadata(&mut client, 12, &[&name], false);
            let id = seen.topics[0].topic_id;
            let state = match delete_version {
                // Alternate between deleting by id and by name.
                6 if version % 2 == 0 => DeleteTopicState { name: None, topic_id: id },
                _ => DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO },
            };
            let request = DeleteTopicsRequest {
                topics: vec![state],
                topic_names: vec![name.clone()],
                timeout_ms: 5000,
            };
            let request = match delete_version {
                6 => DeleteTopicsRequest { topic_names: Vec::new(), ..request },
                _ => DeleteTopicsRequest { topics: Vec::new(), ..request },
            };
            let deleted: DeleteTopicsResponse =
                client.call(&delete_topics::API, delete_version, &request);
            let told = &deleted.responses[0];
            assert_eq!((told.error_code, told.name.as_deref()), (ErrorCode::None, Some(&*name)));
            let seen = ask_metadata(&mut client, 12, &[&name], false);
            assert_eq!(seen.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
        }
    }
}

#[test]
fn rule_62_topics_are_refused_with_kafkas_codes() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("a.b", 1);
    let with_config = |name: &str, value: &str| CreatableTopic {
        configs: vec![CreatableTopicConfig { name: name.into(), value: Some(value.into()) }],
        ..topic("configured", 1, 1)
    };
    let cases = [
        (topic("a.b", 1, 1), TopicAlreadyExists),
        (topic("a_b", 1, 1), InvalidTopicException),
        (topic("", 1, 1), InvalidTopicException),
        (topic("a/b", 1, 1), InvalidTopicException),
        (topic("..", 1, 1), InvalidTopicException),
        (topic(&"x".repeat(250), 1, 1), InvalidTopicException),
        (topic("t", 0, 1), InvalidPartitions),
        (topic("t", -2, 1), InvalidPartitions),
        (topic("t", 20_000, 1), PolicyViolation),
        (topic("t", 1, 0), InvalidReplicationFactor),
        (topic("t", 1, 3), InvalidReplicationFactor),
        (with_config("no.such.setting", "1"), InvalidConfig),
        (with_config("segment.bytes", "few"), InvalidConfig),
        (topic("__cluster_metadata", 1, 1), InvalidRequest),
        (topic(&"x".repeat(249), -1, -1), ErrorCode::None),
    ];
    for (topic, code) in cases {
        let name = topic.name.clone();
        let response = create(&mut client, 7, vec![topic]);
        let told = &response.topics[0];
        assert_eq!((told.name.as_str(), told.error_code), (&*name, code), "{told:?}");
    }
    let twice = create(&mut client, 7, vec![topic("d", 1, 1), topic("d", 2, 1), topic("e", 1, 1)]);
    let told: Vec<_> = twice.topics.iter().map(|t| (&*t.name, t.error_code)).collect();
    assert_eq!(told, [("d", InvalidRequest), ("e", ErrorCode::None)], "rule 62");
    let check = CreateTopicsRequest {
        topics: vec![topic("only-checked", 1, 1)],
        validate_only: true,
        ..CreateTopicsRequest::default()
    };
    let response: CreateTopicsResponse = client.call(&create_topics::API, 7, &check);
    assert_eq!(response.topics[0].error_code, ErrorCode::None);
    let seen = ask_metadata(&mut client, 12, &["only-checked"], false);
    assert_eq!(seen.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn deletions_are_refused_with_kafkas_codes() {
    let broker = Broker::start();
    let mut client = broker.client();
    let a = client.create("a", 1);
    let id = Uuid([3; 16]);
    let named = |name: &str| DeleteTopicState { name: Some(name.into()), topic_id: Uuid::ZERO };
    let cases = [
        (vec![named("nope")], vec![UnknownTopicOrPartition]),
        (vec![DeleteTopicState { name: None, topic_id: id }], vec![UnknownTopicId]),
        (vec![DeleteTopicState { name: None, topic_id: Uuid::ZERO }], vec![InvalidRequest]),
        (vec![DeleteTopicState { name: Some("a".into()), topic_id: a.id }], vec![InvalidRequest]),
        (vec![named("a"), named("a")], vec![InvalidRequest]),
        (vec![named("a")], vec![ErrorCode::None]),
        (vec![named("a")], vec![UnknownTopicOrPartition]),
    ];
    for (topics, codes) in cases {
        let request = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
        let response: DeleteTopicsResponse = client.call(&delete_topics::API, 6, &request);
        let told: Vec<_> = response.responses.iter().map(|t| t.error_code).collect();
        assert_eq!(told, codes, "{response:?}");
    }
    // Produce and Fetch both report the deleted topic as unknown.
    assert_eq!(client.produce(&a, 0, batch(&[b"v"])).error_code, UnknownTopicOrPartition);
    assert_eq!(client.fetch(&a, 0, 0).error_code, UnknownTopicOrPartition);
    assert_eq!(client.fetch_as(13, &fetch_request(&a, &[(0, 0)])).error_code, UnknownTopicId);
}

// --- Producers -------------------------------------------------------------------------------

fn producer_id(
    client: &mut Client,
    version: i16,
    transaction: Option<&str>,
) -> (ErrorCode, i64, i16) {
    let request = requests::init_producer_id(transaction, 1000);
    // A client retries while the broker waits for a block of ids from the controller.
    eventually("a producer id", || {
        let it: InitProducerIdResponse = client.call(&init_producer_id::API, version, &request);
        let is_waiting = it.error_code == ErrorCode::CoordinatorLoadInProgress;
        (!is_waiting).then_some((it.error_code, it.producer_id, it.producer_epoch))
    })
}

#[test]
fn rule_30_producer_ids_are_new_on_every_shard_and_after_a_restart() {
    let mut broker = Broker::start_with(Options::two_shards());
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..2 {
        for version in init_producer_id::API.versions() {
            for _ in 0..4 {
                let mut client = broker.client();
                let (code, id, epoch) = producer_id(&mut client, version, None);
                assert_eq!((code, epoch), (ErrorCode::None, 0));
                assert!(id >= 0 && seen.insert(id), "rule 30: {id} is new");
                assert_eq!(
                    producer_id(&mut client, version, Some("tx")),
                    (CoordinatorNotAvailable, -1, -1)
                );
                assert_eq!(producer_id(&mut client, version, Some("")), (InvalidRequest, -1, -1));
            }
        }
        broker = broker.restart();
    }
}

#[test]
fn rules_25_to_27_the_window_of_five_recognises_duplicates() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let (_, id, _) = producer_id(&mut client, 5, None);
    // (epoch, sequence, records) -> (code, base offset): rules 25 to 27 of `wire/PROTOCOL.md`.
    let cases = [
        ("first batch", (0, 0, 2), (ErrorCode::None, 0)),
        ("second batch", (0, 2, 1), (ErrorCode::None, 2)),
        ("third batch", (0, 3, 1), (ErrorCode::None, 3)),
        ("fourth batch", (0, 4, 1), (ErrorCode::None, 4)),
        ("fifth batch", (0, 5, 1), (ErrorCode::None, 5)),
        ("retry of the first", (0, 0, 2), (ErrorCode::None, 0)),
        ("retry of the third", (0, 3, 1), (ErrorCode::None, 3)),
        ("sixth batch", (0, 6, 1), (ErrorCode::None, 6)),
        ("retry outside the window", (0, 0, 2), (OutOfOrderSequenceNumber, -1)),
        ("gap", (0, 9, 1), (OutOfOrderSequenceNumber, -1)),
        ("new epoch, not from 0", (1, 1, 1), (OutOfOrderSequenceNumber, -1)),
        ("new epoch", (1, 0, 1), (ErrorCode::None, 7)),
        ("old epoch", (0, 7, 1), (InvalidProducerEpoch, -1)),
        ("next in the new epoch", (1, 1, 3), (ErrorCode::None, 8)),
        ("retry in the new epoch", (1, 1, 3), (ErrorCode::None, 8)),
    ];
    for (case, (epoch, sequence, count), expected) in cases {
        let response = client.produce(&topic, 0, idempotent(id, epoch, sequence, count));
        let told = (response.error_code, response.base_offset);
        assert_eq!(told, expected, "{case}: {response:?}");
    }
    assert_eq!(client.offset_as(4, &topic, 0, -1).offset, 11);
}

#[test]
fn rules_27_and_31_sequences_wrap_and_a_pipeline_keeps_its_order() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    let topic = client.create("t", 2);
    let (_, id, _) = producer_id(&mut client, 5, None);
    // An unknown producer may start at any sequence (rule 26 of `wire/PROTOCOL.md`). The sequence
    // wraps from `i32::MAX` to 0 (rule 27).
    assert_eq!(client.append(&topic, 0, idempotent(id, 0, i32::MAX - 1, 2)), 0);
    assert_eq!(client.append(&topic, 0, idempotent(id, 0, 0, 1)), 2);
    assert_eq!(client.append(&topic, 0, idempotent(id, 0, 1, 1)), 3);
    // Order is kept on the connection's shard and on the other one (rule 31 of `wire/PROTOCOL.md`).
    let (_, id, _) = producer_id(&mut client, 5, None);
    let mut ids = Vec::new();
    for sequence in 0..50 {
        for index in 0..2 {
            let records = idempotent(id, 0, sequence, 1);
            ids.push(client.send(&produce::API, 9, &produce_request(-1, &topic, index, records)));
        }
    }
    for id in ids {
        let response: produce::ProduceResponse = client.receive(&produce::API, 9, id);
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, ErrorCode::None);
    }
}
