//! Large single-partition requests, which are received directly into log memory. The stored bytes
//! must equal the sent ones, however they are fragmented and despite concurrent writers.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use std::io::Write;
use std::thread::sleep;
use std::time::Duration;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::BatchOptions;
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use crate::common::client::{Client, Topic, produce_request};
use crate::common::records::{batch, batch_of_size, build};
use crate::common::{Broker, Options};

/// Encodes a Produce request with acks=all.
fn frame(version: i16, id: i32, topic: &Topic, index: i32, records: Vec<u8>) -> Vec<u8> {
    let request = produce_request(-1, topic, index, records);
    encode_request(&produce::API, version, id, Some("test"), |out| request.write(version, out))
}

fn respond(client: &mut Client, version: i16, id: i32) -> (ErrorCode, i64) {
    let response: ProduceResponse = client.receive(&produce::API, version, id);
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.base_offset)
}

/// A batch of about `bytes` bytes, whose content depends on `seed`.
fn large(bytes: usize, seed: u8) -> Vec<u8> {
    let value: Vec<u8> = (0..bytes).map(|at| (at / 253) as u8 ^ at as u8 ^ seed).collect();
    batch(&[&value, b"and a second record"])
}

/// Asserts that the partition contains exactly the batches in `sent`.
fn check(client: &mut Client, topic: &Topic, index: i32, sent: &[Vec<u8>]) {
    let mut offset = 0;
    for (at, batch) in sent.iter().enumerate() {
        let found = client.fetch(topic, index, offset).records.expect("rule 44");
        assert_eq!(found[..8], offset.to_be_bytes(), "batch {at} has its offset");
        assert!(found[16..batch.len()] == batch[16..], "batch {at} is stored as it was sent");
        offset += i64::from(i32::from_be_bytes(batch[57..61].try_into().expect("a count")));
    }
    assert_eq!(client.offset_as(4, topic, index, -1).offset, offset, "and nothing else");
}

#[test]
#[ignore = "takes seconds"]
fn large_batches_come_in_any_pieces() {
    for has_journal in [true, false] {
        let broker = Broker::start_with(Options { has_journal, ..Options::default() });
        let mut client = broker.client();
        let topic = client.create("t", 1);
        let mut sent = Vec::new();
        let mut offset = 0;
        let mut id = 100;
        for version in [3, 8, 9, 12, 13] {
            for (bytes, first) in
                [(140_000, 20), (250_000, 300), (600_000, 200_000), (1_000_000, 5000)]
            {
                id += 3;
                let records = [large(bytes, id as u8), batch(&[b"small"]), large(bytes, 1)];
                let frames: Vec<_> = (0..).zip(&records).collect();
                let frames = frames
                    .iter()
                    .map(|(at, records)| frame(version, id + at, &topic, 0, records.to_vec()));
                // Send the requests back to back, so that a read can span the boundary between two.
                let bytes = frames.collect::<Vec<_>>().concat();
                for piece in
                    [&bytes[..first], &bytes[first..first + 30_000], &bytes[first + 30_000..]]
                {
                    client.stream.write_all(piece).expect("the broker reads");
                    sleep(Duration::from_millis(2));
                }
                for (at, _) in (0..).zip(&records) {
                    assert_eq!(respond(&mut client, version, id + at), (ErrorCode::None, offset));
                    offset += [2, 1, 2][at as usize];
                }
                sent.extend(records);
            }
        }
        check(&mut client, &topic, 0, &sent);
        let broker = broker.restart();
        check(&mut broker.client(), &topic, 0, &sent);
    }
}

#[test]
fn others_write_while_a_large_batch_comes() {
    let broker = Broker::start_with(Options { memory: "128M", ..Options::two_shards() });
    let mut slow = broker.client();
    let mut other = broker.client();
    let topic = slow.create("t", 2);
    for index in 0..2 {
        let mut sent = Vec::new();
        for round in 0..8 {
            let records = large(900_000, round);
            let frame = frame(10, 1000, &topic, index, records.clone());
            let (first, rest) = frame.split_at(100_000 * usize::from(round));
            slow.stream.write_all(first).expect("the broker reads");
            sleep(Duration::from_millis(2));
            if round % 3 > 0 {
                let records = batch_of_size(100 + 1000 * usize::from(round));
                let response = other.produce(&topic, index, records.clone());
                assert_eq!(response.error_code, ErrorCode::None);
                sent.push(records);
            }
            slow.stream.write_all(rest).expect("the broker reads");
            assert_eq!(respond(&mut slow, 10, 1000).0, ErrorCode::None);
            sent.push(records);
        }
        check(&mut other, &topic, index, &sent);
    }
}

#[test]
fn what_is_wrong_with_a_large_batch_is_told_as_ever() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let nobody = Topic { name: "nobody".into(), id: topic.id };
    let mut broken = large(900_000, 1);
    *broken.last_mut().expect("bytes") ^= 1;
    let transactional = BatchOptions {
        producer_id: 5,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    let transactional = build(transactional, 1, &[&[0; 900_000]]);
    let good = large(900_000, 2);
    let cases = [
        (&topic, 0, broken, ErrorCode::CorruptMessage),
        (&topic, 0, large(1_100_000, 1), ErrorCode::MessageTooLarge),
        (&topic, 0, [good.clone(), good.clone()].concat(), ErrorCode::InvalidRecord),
        (&topic, 0, transactional, ErrorCode::TransactionalIdAuthorizationFailed),
        (&topic, 7, good.clone(), ErrorCode::UnknownTopicOrPartition),
        (&nobody, 0, good.clone(), ErrorCode::UnknownTopicOrPartition),
    ];
    for (topic, index, records, expected) in cases {
        let response = client.produce(topic, index, records);
        assert_eq!(response.error_code, expected, "{response:?}");
    }
    // A few extra bytes after the batch are accepted and not stored.
    let padded = [good.clone(), vec![0; 10]].concat();
    assert_eq!(client.append(&topic, 0, padded), 0);
    assert_eq!(client.append(&topic, 0, good.clone()), 2);
    check(&mut client, &topic, 0, &[good.clone(), good]);
}

#[test]
fn half_sent_batches_keep_nobody_from_sending() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let frame = frame(10, 1, &topic, 0, large(900_000, 1));
    let begin = |bytes: usize| {
        let mut slow = broker.client();
        slow.stream.write_all(&frame[..bytes]).expect("the broker reads");
        slow
    };
    let mut slow: Vec<_> = (0..12).map(|at| begin(70_000 * at + 200)).collect();
    let sent = large(900_000, 2);
    assert_eq!(client.append(&topic, 0, sent.clone()), 0);
    slow.truncate(6);
    assert_eq!(client.append(&topic, 0, sent.clone()), 2);
    // The remaining slow clients finish their requests.
    for (at, mut slow) in slow.into_iter().enumerate() {
        slow.stream.write_all(&frame[70_000 * at + 200..]).expect("the broker reads");
        assert_eq!(respond(&mut slow, 10, 1), (ErrorCode::None, 4 + 2 * at as i64));
    }
    let expected = [vec![sent; 2], vec![large(900_000, 1); 6]].concat();
    check(&mut client, &topic, 0, &expected);
}
