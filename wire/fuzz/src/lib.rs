//! The checks that must hold for any input, with one function for each fuzz target.
//! `tests/corpus.rs` runs the same functions over the whole corpus under `cargo test`.
//!
//! ```text
//! cargo fuzz run --fuzz-dir wire/fuzz TARGET -- -max_total_time=600 -rss_limit_mb=512 -timeout=5
//! cargo fuzz cmin --fuzz-dir wire/fuzz TARGET
//! ```
//!
//! | target     | input |
//! |------------|--------------------------------------------------------------|
//! | `frame`    | a connection's bytes |
//! | `request`  | a request frame's content: key i16, version i16, … |
//! | `response` | key i16, version i16, then a response frame's content |
//! | `batch`    | record batches, one after the other |
//! | `link`     | a peer link's report, one header without its checksum, or a run of pushes |
//! | `records`  | first byte 0: a metadata record's value; n: a control record of type n - 1; |
//! |            | [`GROUP`] or [`TRANSACTION`]: a coordinator record (u8 key length, key, value); |
//! |            | [`SUBSCRIPTION`] or [`ASSIGNMENT`]: a message of the consumer protocol |
//!
//! Invariants: nothing panics. A decoded value can be encoded, and decodes to the same value again.
//! The borrowed and the owned forms accept the same inputs and return the same values.
#![forbid(unsafe_code)]

mod batches;
pub mod bodies;
mod views;

pub use batches::batch;
pub use bodies::Side;

use ringlog_wire::api::{self, Api};
use ringlog_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, VERSION_MAX,
};
use ringlog_wire::frame::{FRAME_BYTES_MAX, SIZE_BYTES, frame_size};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::link::{ENTRIES_MAX, FollowerReport, LeaderPush, PushDecoder};
use ringlog_wire::records::{
    ControlRecord, GroupRecord, MetadataRecord, ShareRecord, TransactionRecord,
};
use ringlog_wire::{DecodeError, Reader};

/// Decodes the bytes as each kind of input that a peer link has.
pub fn link(bytes: &[u8]) {
    let mut out = Vec::new();
    if let Ok(report) = FollowerReport::decode(bytes) {
        assert!(report.entries.len() <= ENTRIES_MAX);
        report.encode(&mut out);
        assert_eq!(FollowerReport::decode(&out), Ok(report));
    }
    // A fuzzer cannot guess checksums, so a header is also tried without one.
    if let Ok(push) = LeaderPush::decode(bytes) {
        out.clear();
        push.encode(&mut out);
        assert_eq!(PushDecoder::default().next(&mut &out[..]), Ok(Some(push)));
    }
    let mut decoder = PushDecoder::default();
    let mut rest = bytes;
    while let Ok(Some(_)) = decoder.next(&mut rest) {}
}

/// Splits a connection's bytes into frames as the broker does, and checks their headers.
pub fn frame(bytes: &[u8]) {
    let mut rest = bytes;
    while let Ok(Some(size)) = frame_size(rest, FRAME_BYTES_MAX) {
        let Some((whole, after)) = rest.split_at_checked(size) else { return };
        rest = after;
        let content = &whole[SIZE_BYTES..];
        let Ok(prefix) = header::parse_prefix(content) else { continue };
        // Headers of unsupported versions are parsed too, because ApiVersions must answer them.
        let Some(api) = api::find(prefix.key) else { continue };
        if let Ok((head, body)) = RequestHeader::parse(api, content) {
            assert_eq!(head.correlation_id, prefix.correlation_id);
            let mut out = Vec::new();
            head.encode(api.is_flexible(head.version), &mut out);
            assert_eq!(RequestHeader::parse(api, &out), Ok((head, &[][..])));
            assert!(body.len() < content.len());
        }
        for version in api.versions() {
            let _ = header::parse_response(api, version, content);
        }
    }
}

/// Checks the header and the body of a request frame's content.
pub fn request(content: &[u8]) {
    let Some((api, version, body)) = request_parts(content) else { return };
    let _ = bodies::recode(Side::Request, api.key, version, body);
    views::request(api, version, body);
}

/// Splits a request frame's content into API, version and body, if the broker supports them.
pub fn request_parts(content: &[u8]) -> Option<(&'static Api, i16, &[u8])> {
    let prefix = header::parse_prefix(content).ok()?;
    let api = api::find(prefix.key).filter(|api| api.serves(prefix.version))?;
    let (_, body) = RequestHeader::parse(api, content).ok()?;
    Some((api, prefix.version, body))
}

/// Checks a response frame's content, which is preceded by the API key and the version.
pub fn response(bytes: &[u8]) {
    let Some((api, version, body)) = response_parts(bytes) else { return };
    let _ = bodies::recode(Side::Response, api.key, version, body);
    views::response(api, version, body);
}

/// The API, the version and the body of a response.
pub fn response_parts(bytes: &[u8]) -> Option<(&'static Api, i16, &[u8])> {
    let mut input = Reader::new(bytes);
    let key = input.i16().ok()?;
    let version = input.i16().ok()?;
    let api = api::find(key).filter(|api| api.serves(version))?;
    let (_, body) = header::parse_response(api, version, input.rest()).ok()?;
    Some((api, version, body))
}

/// Selects a `__consumer_offsets` record in `records`. An empty value makes it a tombstone.
pub const GROUP: u8 = 0xf0;
/// Selects a `__transaction_state` record in `records`. An empty value makes it a tombstone.
pub const TRANSACTION: u8 = 0xf1;
/// Selects a group member's subscription in `records`.
pub const SUBSCRIPTION: u8 = 0xf2;
/// Selects a group member's assignment in `records`.
pub const ASSIGNMENT: u8 = 0xf3;
/// Selects a `__share_group_state` record in `records`. An empty value makes it a tombstone.
pub const SHARE: u8 = 0xf4;

/// Checks a metadata, control or coordinator record, or a consumer protocol message.
pub fn records(bytes: &[u8]) {
    let Some((&kind, value)) = bytes.split_first() else { return };
    match kind {
        GROUP => coordinator_record(value, GroupRecord::decode, GroupRecord::encode),
        SHARE => coordinator_record(value, ShareRecord::decode, ShareRecord::encode),
        TRANSACTION => {
            coordinator_record(value, TransactionRecord::decode, TransactionRecord::encode);
        }
        SUBSCRIPTION => {
            let Ok(message) = ConsumerProtocolSubscription::from_bytes(value) else { return };
            let out = message.to_bytes(VERSION_MAX);
            again(ConsumerProtocolSubscription::from_bytes(&out), message);
        }
        ASSIGNMENT => {
            let Ok(message) = ConsumerProtocolAssignment::from_bytes(value) else { return };
            let out = message.to_bytes(VERSION_MAX);
            again(ConsumerProtocolAssignment::from_bytes(&out), message);
        }
        kind => quorum_record(kind, value),
    }
}

/// Asserts that a re-encoded value decodes unchanged. The only permitted error is an exceeded
/// memory allowance, because the allowance shrinks with the input.
fn again<T: PartialEq + std::fmt::Debug>(read: Result<T, DecodeError>, wrote: T) {
    match read {
        Ok(read) => assert_eq!(read, wrote),
        Err(error) => assert_eq!(error, DecodeError::Allowance),
    }
}

fn coordinator_record<R: PartialEq + std::fmt::Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8], Option<&[u8]>) -> Result<R, DecodeError>,
    encode: impl Fn(&R, &mut Vec<u8>, &mut Vec<u8>) -> bool,
) {
    let Some((&length, rest)) = bytes.split_first() else { return };
    let Some((key, value)) = rest.split_at_checked(length.into()) else { return };
    let Ok(record) = decode(key, Some(value).filter(|value| !value.is_empty())) else { return };
    let mut key = Vec::new();
    let mut value = Vec::new();
    let there = encode(&record, &mut key, &mut value);
    again(decode(&key, there.then_some(&value[..])), record);
}

fn quorum_record(kind: u8, value: &[u8]) {
    let mut out = Vec::new();
    if kind == 0 {
        let Ok((record, version)) = MetadataRecord::decode_value(value) else { return };
        record.encode_value(version, &mut out);
        match MetadataRecord::decode_value(&out) {
            // A quota may be NaN, which is not equal to itself.
            Ok(again) => assert_eq!(format!("{again:?}"), format!("{:?}", (record, version))),
            Err(error) => assert_eq!(error, DecodeError::Allowance),
        }
    } else {
        let key = [0, 0, 0, kind - 1];
        let Ok(record) = ControlRecord::decode(&key, value) else { return };
        record.encode_value(&mut out);
        match ControlRecord::decode(&key, &out) {
            Ok(again) => assert_eq!(again, record),
            Err(error) => assert_eq!(error, DecodeError::Allowance),
        }
    }
}
