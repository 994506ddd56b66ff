//! ListOffsets over the wire (rules 55 to 57 of `wire/PROTOCOL.md`), with plain and compressed
//! batches. The expected responses were recorded from Apache Kafka 4.3.1, as in `records.rs`.

use crate::common::client::{Topic, offsets_request};
use crate::common::oracle::Target;
use crate::common::records::compressed;
use ringlog_wire::ErrorCode;
use ringlog_wire::ErrorCode::{
    FencedLeaderEpoch, InvalidRequest, UnknownLeaderEpoch, UnknownTopicOrPartition,
};
use ringlog_wire::api::list_offsets::{self, ListOffsetsResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions, Compression};

fn records_at(timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for timestamp in timestamps {
        builder.push(*timestamp, None, Some(b"value"), &[]);
    }
    builder.finish()
}

/// Creates a topic that has offsets 0 to 9 in 3 batches, compressed with `codec`.
fn filled(target: &Target, codec: Compression) -> Topic {
    let topic = target.topic(&[]);
    let mut client = target.client();
    for timestamps in [&[100, 300, 200, 300][..], &[250, 900, 400], &[900, 50, 60]] {
        client.append(&topic, 0, compressed(&records_at(timestamps), codec, 3));
    }
    topic
}

fn ask(target: &Target, version: i16, topic: &Topic, timestamp: i64) -> String {
    let response = target.client().offset_as(version, topic, 0, timestamp);
    let code = response.error_code.name();
    let epoch = response.leader_epoch;
    format!("{code} @{} at {} of {epoch}", response.offset, response.timestamp)
}

#[test]
fn rule_56_the_first_record_not_the_batch() {
    let target = Target::start();
    let codecs = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    for codec in codecs {
        let topic = filled(&target, codec);
        let cases = [
            (0, "NONE @0 at 100 of 0"),
            (100, "NONE @0 at 100 of 0"),
            (101, "NONE @1 at 300 of 0"),
            (300, "NONE @1 at 300 of 0"),
            (301, "NONE @5 at 900 of 0"),
            (900, "NONE @5 at 900 of 0"),
            (901, "NONE @-1 at -1 of -1"),
            (i64::MAX, "NONE @-1 at -1 of -1"),
            (list_offsets::MAX_TIMESTAMP, "NONE @5 at 900 of 0"),
            (list_offsets::LATEST, "NONE @10 at -1 of 0"),
            (list_offsets::EARLIEST, "NONE @0 at -1 of 0"),
            (list_offsets::EARLIEST_LOCAL, "NONE @0 at -1 of 0"),
            (list_offsets::LATEST_TIERED, "NONE @-1 at -1 of -1"),
            (list_offsets::EARLIEST_PENDING_UPLOAD, "NONE @-1 at -1 of -1"),
            (-7, "UNSUPPORTED_VERSION @-1 at -1 of -1"),
            (i64::MIN, "UNSUPPORTED_VERSION @-1 at -1 of -1"),
        ];
        for (timestamp, expected) in cases {
            let found = ask(&target, 11, &topic, timestamp);
            assert_eq!(found, expected, "{codec:?}: {timestamp}");
        }
    }
}

#[test]
fn rule_55_special_values_by_version() {
    let target = Target::start();
    let topic = filled(&target, Compression::None);
    for version in list_offsets::API.versions() {
        for (timestamp, from) in [
            (list_offsets::LATEST, 1),
            (list_offsets::EARLIEST, 1),
            (list_offsets::MAX_TIMESTAMP, 7),
            (list_offsets::EARLIEST_LOCAL, 8),
            (list_offsets::LATEST_TIERED, 9),
            (list_offsets::EARLIEST_PENDING_UPLOAD, 11),
            (-7, 99),
        ] {
            let found = ask(&target, version, &topic, timestamp);
            let refused = found.starts_with("UNSUPPORTED_VERSION ");
            assert_eq!(refused, version < from, "v{version} {timestamp}: {found}");
        }
    }
    let empty = target.topic(&[]);
    for (timestamp, expected) in [
        (list_offsets::LATEST, "NONE @0 at -1 of 0"),
        (list_offsets::EARLIEST, "NONE @0 at -1 of 0"),
        (list_offsets::MAX_TIMESTAMP, "NONE @-1 at -1 of -1"),
        (list_offsets::EARLIEST_LOCAL, "NONE @0 at -1 of 0"),
        (0, "NONE @-1 at -1 of -1"),
    ] {
        assert_eq!(ask(&target, 11, &empty, timestamp), expected, "empty: {timestamp}");
    }
}

#[test]
fn rule_57_twice_named_and_epochs() {
    let target = Target::start();
    let topic = filled(&target, Compression::None);
    let mut client = target.client();
    let twice = offsets_request(&topic, &[(0, -1), (0, -2), (1, -1)]);
    let response: ListOffsetsResponse = client.call(&list_offsets::API, 6, &twice);
    let mut codes: Vec<_> = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|told| (told.partition_index, told.error_code))
        .collect();
    codes.sort_unstable();
    assert_eq!(codes, [(0, InvalidRequest), (1, UnknownTopicOrPartition)], "told once");
    for (epoch, code) in [
        (-1, ErrorCode::None),
        (0, ErrorCode::None),
        (1, UnknownLeaderEpoch),
        (-2, FencedLeaderEpoch),
    ] {
        for timestamp in [-1, -2, -3, 100] {
            let mut request = offsets_request(&topic, &[(0, timestamp)]);
            request.topics[0].partitions[0].current_leader_epoch = epoch;
            let response: ListOffsetsResponse = client.call(&list_offsets::API, 7, &request);
            let found = response.topics[0].partitions[0].error_code;
            assert_eq!(found, code, "epoch {epoch}, timestamp {timestamp}");
        }
    }
    for isolation in [0, 1] {
        let mut request = offsets_request(&topic, &[(0, -1)]);
        request.isolation_level = isolation;
        let response: ListOffsetsResponse = client.call(&list_offsets::API, 7, &request);
        assert_eq!(response.topics[0].partitions[0].offset, 10, "isolation {isolation}");
    }
}
