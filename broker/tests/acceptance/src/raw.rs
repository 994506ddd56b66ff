//! Builds single request frames, for experiments that manage their own sockets.

use ringlog_client::requests;
use ringlog_wire::api::{self, api_versions, fetch, produce};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::message::Message;
use ringlog_wire::{client, header};

/// It differs from the load generator's own, so that the two can have different quotas.
const CLIENT_ID: &str = "ringlog-raw";
/// The versions of Produce and Fetch to use. Both still identify topics by name, not by id.
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;

/// The frame of any request.
pub fn frame<M: Message>(
    api: &api::Api,
    version: i16,
    correlation_id: i32,
    request: &M,
) -> Vec<u8> {
    client::encode_request(api, version, correlation_id, Some(CLIENT_ID), |out| {
        request.write(version, out);
    })
}

/// An ApiVersions request of version 0, which every broker answers.
pub fn api_versions(correlation_id: i32) -> Vec<u8> {
    let request = api_versions::ApiVersionsRequest::default();
    frame(&api_versions::API, 0, correlation_id, &request)
}

/// A Produce request (acks = 1) of `records` records of `bytes` bytes each.
pub fn produce(topic: &str, partition: i32, records: usize, bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let value = vec![b'.'; bytes];
    for _ in 0..records {
        builder.push(0, None, Some(&value), &[]);
    }
    let request = requests::produce(topic, [(partition, builder.finish())], 1, 30_000);
    frame(&produce::API, PRODUCE_VERSION, 1, &request)
}

/// The first partition's error code in the response to `produce`. `content` is the frame without
/// its size prefix. Returns `None` if the response cannot be parsed.
pub fn produce_error(content: &[u8]) -> Option<i16> {
    let (_, body) = header::parse_response(&produce::API, PRODUCE_VERSION, content).ok()?;
    let answer = produce::ProduceResponse::decode(PRODUCE_VERSION, body).ok()?;
    Some(answer.responses.first()?.partition_responses.first()?.error_code.code())
}

/// A Fetch request for the partitions `0..partitions`, from offset 0.
pub fn fetch(topic: &str, partitions: i32, bytes_max: i32) -> Vec<u8> {
    let request = fetch::FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: bytes_max,
        ..requests::fetch(topic, (0..partitions).map(|index| (index, 0)), bytes_max)
    };
    frame(&fetch::API, FETCH_VERSION, 1, &request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_whole_and_readable() {
        for bytes in [api_versions(7), produce("t", 0, 2, 100), fetch("t", 3, 1 << 20)] {
            let size = ringlog_wire::frame::frame_size(&bytes, 1 << 20);
            assert_eq!(size, Ok(Some(bytes.len())));
            let prefix = header::parse_prefix(&bytes[4..]).unwrap();
            let api = api::find(prefix.key).unwrap();
            assert!(api.serves(prefix.version));
            let (_, body) = header::RequestHeader::parse(api, &bytes[4..]).unwrap();
            if *api == produce::API {
                let view = produce::RequestView::parse(prefix.version, body).unwrap();
                assert_eq!((view.acks(), view.topics().len()), (1, 1));
            }
        }
        assert_eq!(produce_error(&[0; 3]), None);
    }
}
