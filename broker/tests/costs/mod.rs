//! One client must not be able to take the memory or the time of all others.
//!
//! Apart from the whole [`sweep`], no test here compares CPU time with a fixed duration.

mod long;
mod node;
mod partitions;
mod sweep;

use std::io::Write;

use ringlog_client::requests;
use ringlog_wire::api::produce::ProduceResponse;
use ringlog_wire::api::{self, Api};
use ringlog_wire::batch::{BatchOptions, Compression};
use ringlog_wire::client::encode_request;
use ringlog_wire::edit::Field;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid, Writer};

use self::node::{Node, REQUEST_BYTES_MAX, exchange, frame, last};
use crate::common::client::produce_request;
use crate::common::process::Launch;
use crate::common::{Broker, Client, Options, records, wait_until};
use crate::configs;

/// The type of a topic in the APIs for settings.
const TOPIC: i8 = 2;

/// A request whose array `name` has `length` equal elements.
fn repeating(node: &Node, api: &Api, name: &str, length: usize) -> Vec<u8> {
    frame(api, api.max, &mut |path, field| match field {
        Field::Length(it) if last(path) == name => *it = length,
        field => node.fill(path, field),
    })
}

/// A Metadata request for `count` different names of `bytes` each, which all have the id `id`.
fn metadata(count: usize, bytes: usize, id: Uuid) -> Vec<u8> {
    let mut number = 0;
    frame(&api::metadata::API, 12, &mut |_, field| match field {
        Field::IsPresent(it) => *it = true,
        Field::Length(it) => *it = count,
        Field::Id(it) => *it = id,
        Field::Text(it) => {
            number += 1;
            *it = format!("{number:06}{}", "x".repeat(bytes - 6));
        }
        _ => {}
    })
}

#[test]
fn repeated_names_do_not_multiply_a_response() {
    let node = Node::start(true);
    let requests = [
        metadata(5000, 6, node.topic.id),
        repeating(&node, &api::offset_fetch::API, "groups", 5000),
        repeating(&node, &api::offset_fetch::API, "partition_indexes", 5000),
    ];
    let sizes = requests.map(|it| exchange(&mut node.process.client(), &it).unwrap().len());
    assert!(sizes.iter().all(|bytes| *bytes < 100_000), "{sizes:?}");
}

#[test]
fn a_request_with_a_million_elements_is_refused_before_it_is_decoded() {
    let node = Node::start(true);
    // Each request is what precedes an array, and one element of that array.
    let cases: [(_, _, _, &[u8], &[u8]); 3] = [
        (node.process.address, api::list_groups::API, 4, b"", b"\x02a"),
        (node.process.address, api::offset_fetch::API, 6, b"\x02t", b"\x03ab\x01\0"),
        (node.controller, api::vote::API, 1, b"\0\0\0\0\x01", b"\x03ab\x01\0"),
    ];
    let is_answered = cases.map(|(address, api, version, head, element)| {
        let request = encode_request(&api, version, 1, None, |out| {
            out.put(head);
            out.put_count(true, Some(1_500_000));
            out.put(&element.repeat(1_500_000));
            out.put_uvarint(0);
        });
        exchange(&mut Client::connect(address), &request).is_some()
    });
    assert_eq!(is_answered, [false; 3]);
    assert!(node.peak_bytes() < 64 << 20, "{}", node.peak_bytes());
}

#[test]
fn a_refusal_at_a_fixed_limit_shows_in_health_and_in_the_log() {
    let node = Node::start(true);
    let mistake = frame(&api::consumer_group_heartbeat::API, 1, &mut |_, _| {});
    exchange(&mut node.process.client(), &mistake).expect("an error");
    let states = repeating(&node, &api::list_groups::API, "states_filter", 40_000);
    let partitions = repeating(&node, &api::offset_fetch::API, "partition_indexes", 100_001);
    for (request, warning) in
        [(states, "ListGroups request has more than"), (partitions, "OffsetFetch names more than")]
    {
        wait_until(warning, || {
            exchange(&mut node.process.client(), &request);
            let (status, health) = node.process.get("/health");
            status == 200 && health.contains(warning)
        });
    }
    wait_until("a line", || !node.process.lines_with("at a fixed limit").is_empty());
    assert!(node.process.lines_with("ConsumerGroupHeartbeat").is_empty(), "a mistake is no limit");
}

#[test]
fn the_controller_reports_its_fixed_limits_too() {
    let node = Node::start(true);
    let request = requests::create_topic("large", 10_001, 1, []);
    let large = encode_request(&api::create_topics::API, 7, 1, None, |out| request.write(7, out));
    wait_until("a warning", || {
        exchange(&mut Client::connect(node.controller), &large);
        node.process.get("/health").1.contains("CreateTopics with POLICY_VIOLATION")
    });
}

#[test]
fn an_automatic_creation_beyond_a_limit_shows_in_health() {
    let flags = "--shards 1 --memory 64M --set num.partitions=20000";
    let broker = Launch { flags, ..Launch::default() }.start();
    let request = frame(&api::metadata::API, 1, &mut |_, field| match field {
        Field::Length(it) => *it = 1,
        Field::Text(it) => *it = "new".into(),
        _ => {}
    });
    wait_until("a warning", || {
        exchange(&mut broker.client(), &request);
        broker.get("/health").1.contains("CreateTopics with POLICY_VIOLATION")
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_client_of_a_big_cluster_is_answered() {
    let node = Node::start(true);
    let offsets = repeating(&node, &api::list_offsets::API, "topics", 75_000);
    for request in [metadata(100_000, 100, Uuid::ZERO), offsets] {
        assert!(exchange(&mut node.process.client(), &request).is_some());
    }
    let mut number = 0;
    let errors = node.errors(&api::describe_configs::API, 4, &mut |path, field| match field {
        Field::Length(it) => *it = 10_000,
        Field::Text(it) => {
            *it = format!("topic-{number}");
            number += 1;
        }
        field => node.fill(path, field),
    });
    assert_eq!(errors, [ErrorCode::UnknownTopicOrPartition; 10_000]);
}

#[test]
#[ignore = "takes seconds"]
fn responses_that_are_never_read_are_bounded_together() {
    let node = Node::start(false);
    let request = metadata(400, 30_000, Uuid::ZERO);
    let send = |address: u8| {
        let mut client = crate::acls::connect([127, 0, 0, address].into(), node.process.address);
        client.stream.write_all(&request).expect("the node reads");
        // This returns when the response begins, or when the connection is closed.
        let _ = client.stream.socket.peek(&mut [0]);
        client
    };
    // The last ones wait, until their client has lost the connections that do not read.
    let _unread: Vec<Client> = (2..40).chain([1, 1, 1]).map(send).collect();
    assert!(node.peak_bytes() < REQUEST_BYTES_MAX, "{}", node.peak_bytes());
    assert!(exchange(&mut node.process.client(), &metadata(100, 100, Uuid::ZERO)).is_some());
}

#[test]
fn costly_requests_that_arrive_together_are_all_answered() {
    let node = Node::start(true);
    let request = repeating(&node, &api::offset_fetch::API, "partition_indexes", 50_000);
    let (begin, end) = request.split_at(request.len() - 1);
    let mut clients: Vec<Client> = (0..20).map(|_| node.process.client()).collect();
    for it in &mut clients {
        it.stream.write_all(begin).unwrap();
    }
    for it in &mut clients {
        it.stream.write_all(end).unwrap();
    }
    assert!(clients.iter_mut().all(|it| it.frame().is_some()), "none of them is refused");
}

#[test]
fn the_downgrade_of_a_group_with_many_protocols_costs_no_more_than_its_joins() {
    let node = Node::start(true);
    let heartbeat = |epoch| {
        let api = &api::consumer_group_heartbeat::API;
        node.errors(api, 1, &mut |path, field| match (last(path), field) {
            ("member_epoch", Field::Integer(it)) => *it = epoch,
            ("topic_partitions", Field::Length(it)) => *it = 0,
            (_, field) => node.fill(path, field),
        })
    };
    assert_eq!(heartbeat(0), []);
    let start = node.shard_cpu();
    for member in ["a", "b"] {
        // The members have only their last protocol in common.
        let mut names = (1..10_000).map(|number| format!("{member}{number}"));
        let errors =
            node.errors(&api::join_group::API, 3, &mut |path, field| match (last(path), field) {
                ("protocols", Field::Length(it)) => *it = 10_000,
                ("name", Field::Text(it)) => *it = names.next().unwrap_or("range".into()),
                ("member_id", _) => {}
                (_, field) => node.fill(path, field),
            });
        assert_eq!(errors, []);
    }
    let joined = node.shard_cpu();
    assert_eq!(heartbeat(-1), []);
    let joins = joined - start;
    let downgrade = node.shard_cpu() - joined;
    assert!(downgrade < 5 * joins, "{downgrade:?} after {joins:?}");
}

#[test]
fn a_long_name_is_not_hashed_for_each_of_its_partitions() {
    let node = Node::start(true);
    let [short, long] = [200, 32_000].map(|bytes| {
        let api = &api::add_partitions_to_txn::API;
        let start = node.shard_cpu();
        let errors = node.errors(api, 3, &mut |path, field| match (last(path), field) {
            ("name", Field::Text(it)) => *it = "x".repeat(bytes),
            ("partitions", Field::Length(it)) => *it = 29_000,
            (_, field) => node.fill(path, field),
        });
        assert_eq!(errors, [ErrorCode::UnknownTopicOrPartition]);
        node.shard_cpu() - start
    });
    assert!(long < 5 * short, "{long:?} against {short:?}");
}

#[test]
fn one_group_leaves_memory_to_the_others() {
    let node = Node::start(true);
    let join = |group: &str, member: usize, topics: usize| {
        let api = &api::consumer_group_heartbeat::API;
        let mut number = 0;
        node.errors(api, 1, &mut |path, field| match (last(path), field) {
            ("group_id", Field::Text(it)) => *it = group.into(),
            ("member_id", Field::Text(it)) => *it = member.to_string(),
            ("topic_partitions", Field::Length(it)) => *it = 0,
            (_, Field::Length(it)) => *it = topics,
            (_, Field::Text(it)) => {
                *it = format!("{number:0240}");
                number += 1;
            }
            (_, field) => node.fill(path, field),
        })
    };
    let mut members = 0..200;
    for topics in [2000, 200, 20, 1] {
        let mut errors = members.by_ref().flat_map(|member| join("greedy", member, topics));
        assert_eq!(errors.next(), Some(ErrorCode::CoordinatorNotAvailable));
    }
    assert_eq!(join("of another user", 0, 100), []);
}

/// A gzip batch of one producer, whose only record has `bytes`.
fn gzip(options: BatchOptions, base_sequence: i32, bytes: usize) -> Vec<u8> {
    let options = BatchOptions { base_sequence, ..options };
    records::compressed(&records::build(options, 1000, &[&vec![7; bytes]]), Compression::Gzip, 1)
}

#[test]
fn a_batch_that_is_slow_to_compress_takes_neither_the_shard_nor_much_memory() {
    let node = Node::start(true);
    let mut client = node.process.client();
    configs::set(&mut client, TOPIC, "t", &["compression.type=zstd", "compression.zstd.level=22"]);
    let batch = gzip(BatchOptions::default(), -1, 32 << 20);
    let all = node.process_cpu();
    let shard = node.shard_cpu();
    client.append(&node.topic, 1, batch);
    let all = node.process_cpu() - all;
    let shard = node.shard_cpu() - shard;
    let peak = node.peak_bytes();
    assert!(shard < all / 2 && peak < REQUEST_BYTES_MAX, "{shard:?} of {all:?}, {peak} bytes");
}

#[test]
fn quick_batches_do_not_overtake_slow_ones() {
    use api::init_producer_id::{self, InitProducerIdResponse};
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    let topic = client.create("t", 2);
    configs::set(&mut client, TOPIC, "t", &["compression.type=zstd", "compression.zstd.level=5"]);
    let lookup = frame(&api::find_coordinator::API, 1, &mut |_, field| match field {
        Field::Integer(kind) => *kind = 1,
        Field::Text(id) => *id = "t".into(),
        _ => {}
    });
    for (round, transactional_id) in [None, Some("t".to_owned())].into_iter().enumerate() {
        let request = requests::init_producer_id(transactional_id.as_deref(), 600_000);
        let InitProducerIdResponse { producer_id, producer_epoch, .. } =
            crate::common::eventually("a producer id", || {
                exchange(&mut client, &lookup);
                let told: InitProducerIdResponse = client.call(&init_producer_id::API, 4, &request);
                told.error_code.is_none().then_some(told)
            });
        let transactional = transactional_id.is_some();
        let options =
            BatchOptions { producer_id, producer_epoch, transactional, ..Default::default() };
        for (index, sizes) in [(0, [9, 2 << 20, 9, 9, 2 << 20]), (1, [2 << 20, 9, 2 << 20, 9, 9])] {
            let batches = [0, 1, 2, 3, 4].map(|at| gzip(options, at as i32, sizes[at]));
            let ids = batches.map(|batch| {
                let mut request = produce_request(-1, &topic, index, batch);
                request.transactional_id.clone_from(&transactional_id);
                client.send(&api::produce::API, 12, &request)
            });
            for (offset, id) in (5 * round as i64..).zip(ids) {
                let told: ProduceResponse = client.receive(&api::produce::API, 12, id);
                let told = &told.responses[0].partition_responses[0];
                assert_eq!((told.error_code, told.base_offset), (ErrorCode::None, offset));
            }
        }
    }
}
