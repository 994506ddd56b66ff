//! Checks the messages and records of share groups and streams groups against bytes that the
//! classes of Kafka 4.3.1 have written.
//!
//! Each line of the samples has a schema's name, its API key or record type, a version, the bytes,
//! and the values of all fields in order. Each field has a value of its own. A schema with nullable
//! or tagged fields has a second line, in which they are null or absent.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::arbitrary;
use super::golden::hex;
use crate::api::*;
use crate::message::Message;
use crate::records::{GroupRecord, ShareRecord};
use crate::value::{Fields, Value};

struct Sample {
    number: i16,
    version: i16,
    bytes: Vec<u8>,
    fields: &'static str,
}

fn samples(name: &str) -> Vec<Sample> {
    let lines = include_str!("data/kafka-4.3.1-groups.txt").lines();
    let sample = |line: &'static str| {
        let words: Vec<_> = line.strip_prefix(name)?.strip_prefix(' ')?.splitn(4, ' ').collect();
        let number = words[0].parse().unwrap();
        let version = words[1].parse().unwrap();
        Some(Sample { number, version, bytes: hex(words[2]), fields: words[3] })
    };
    let found: Vec<_> = lines.filter_map(sample).collect();
    assert!(!found.is_empty(), "{name} has no sample");
    found
}

/// The scalar fields in the form of the samples.
fn leaves(name: &str, value: &Value<'_>) -> String {
    let join = |parts: Vec<String>| parts.join(" ");
    match value {
        Value::Null => format!("{name}=null"),
        Value::Bool(it) => format!("{name}={it}"),
        Value::Integer(it) => format!("{name}={it}"),
        Value::Float(it) => format!("{name}={it}"),
        Value::Text(it) => format!("{name}={it}"),
        Value::Bytes(it) => format!("{name}={}", it.escape_ascii()),
        Value::List(all) => join(all.iter().map(|it| leaves(name, it)).collect()),
        Value::Struct(all) => join(all.iter().map(|(name, it)| leaves(name, it)).collect()),
    }
}

fn check<M: Message>(api: &Api, side: &str) {
    let samples = samples(&format!("{}{side}", api.name));
    let versions: BTreeSet<_> = samples.iter().map(|it| it.version).collect();
    assert!(api.versions().eq(versions), "{} has the versions of Kafka", api.name);
    for Sample { number, version, bytes, fields } in samples {
        let message = M::read(version, &bytes).expect(api.name);
        assert_eq!((api.key, &*leaves("", &message.describe())), (number, fields));
        let mut again = Vec::new();
        message.write(version, &mut again);
        assert_eq!(again, bytes, "{}{side} v{version}", api.name);
    }
}

macro_rules! apis {
    ($($module:ident $request:ident $response:ident;)*) => {
        #[test]
        fn messages_are_written_as_by_kafka() {$(
            check::<$module::$request>(&$module::API, "Request");
            check::<$module::$response>(&$module::API, "Response");
        )*}
    };
}

apis! {
    share_group_heartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse;
    share_group_describe ShareGroupDescribeRequest ShareGroupDescribeResponse;
    share_fetch ShareFetchRequest ShareFetchResponse;
    share_acknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse;
    initialize_share_group_state InitializeShareGroupStateRequest InitializeShareGroupStateResponse;
    read_share_group_state ReadShareGroupStateRequest ReadShareGroupStateResponse;
    write_share_group_state WriteShareGroupStateRequest WriteShareGroupStateResponse;
    delete_share_group_state DeleteShareGroupStateRequest DeleteShareGroupStateResponse;
    read_share_group_state_summary
        ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse;
    streams_group_heartbeat StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse;
    streams_group_describe StreamsGroupDescribeRequest StreamsGroupDescribeResponse;
    describe_share_group_offsets DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse;
    alter_share_group_offsets AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse;
    delete_share_group_offsets DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse;
}

/// Checks the samples of one record type. `recode` decodes a key and a value, shows the fields to
/// its last argument, and encodes the record again.
fn check_record(
    name: &str,
    recode: impl Fn(&[u8], &[u8], &dyn Fn(Fields<'_>)) -> (Vec<u8>, Vec<u8>),
) {
    let key = samples(&format!("{name}Key")).remove(0);
    let key_bytes = [&key.number.to_be_bytes()[..], &key.bytes].concat();
    for value in samples(&format!("{name}Value")) {
        let value_bytes = [&value.version.to_be_bytes()[..], &value.bytes].concat();
        let again = recode(&key_bytes, &value_bytes, &|fields| {
            let expected = format!("type={name} {} {}", key.fields, value.fields);
            assert_eq!(leaves("", &Value::Struct(fields)), expected);
        });
        assert_eq!(again, (key_bytes.clone(), value_bytes), "{name}");
    }
}

#[test]
fn records_are_written_as_by_kafka() {
    macro_rules! each {
        ($($record:ident)*) => {$(
            for (_, name, _) in $record::TYPES.iter().filter(|it| it.1.starts_with('S')) {
                check_record(name, |key, value, show| {
                    let record = $record::decode(key, Some(value)).expect(name);
                    show(record.describe());
                    let mut again = (Vec::new(), Vec::new());
                    record.encode(&mut again.0, &mut again.1);
                    again
                });
            }
        )*};
    }
    each!(GroupRecord ShareRecord);
}

#[test]
fn the_writer_of_share_fetch_responses_agrees_with_the_message() {
    use share_fetch::{API, PartitionResult, ResponseWriter, ShareFetchResponse};
    let mut rng = Rng::with_seed(78);
    for version in API.versions().flat_map(|version| [version; 100]) {
        let response = ShareFetchResponse {
            error_code: crate::ErrorCode::None,
            error_message: None,
            ..arbitrary::message(version, &mut rng)
        };
        let ShareFetchResponse { throttle_time_ms, responses: topics, .. } = &response;
        let lock_ms = response.acquisition_lock_timeout_ms;
        let mut out = vec![];
        let mut holes = vec![];
        let mut writer =
            ResponseWriter::new(version, *throttle_time_ms, lock_ms, topics.len(), &mut out);
        for topic in topics {
            writer.topic(topic.topic_id, topic.partitions.len());
            for it in &topic.partitions {
                let leader = &it.current_leader;
                let result = PartitionResult {
                    index: it.partition_index,
                    error_code: it.error_code,
                    error_message: it.error_message.as_deref(),
                    acknowledge_error_code: it.acknowledge_error_code,
                    acknowledge_error_message: it.acknowledge_error_message.as_deref(),
                    current_leader: Some((leader.leader_id, leader.leader_epoch)),
                    acquired_records: &it.acquired_records,
                };
                holes.push((writer.partition(&result, it.records.len()), &it.records));
            }
        }
        let size = writer.finish(&response.node_endpoints) + out.len();
        for (at, records) in holes.into_iter().rev() {
            out.splice(at..at, records.iter().copied());
        }
        let mut expected = Vec::new();
        response.write(version, &mut expected);
        assert_eq!((size, out), (expected.len(), expected));
    }
}
