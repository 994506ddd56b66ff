//! The contests.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::join_group::{
    self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::api::share_fetch::{self, ShareFetchRequest, ShareFetchResponse};
use ringlog_wire::batch::BatchOptions;

use super::{CONTESTED, Call, Contest, batch, plain_batch};

const DEFAULT: Contest = Contest {
    name: "",
    exhausts: &[],
    memory: "32M",
    setting: None,
    span: Duration::from_secs(30),
    parties: 8,
    reconnects: false,
    has_slow_disk: false,
    partitions: 8,
    topic_setting: None,
    first_batch_bytes: 1,
    rate: None,
    burst_bytes: 0,
    pause: Duration::ZERO,
    ordinary_user: "ordinary",
    ordinary_bytes: 100_000,
    restarts: 0,
    request: write::<1_000_000>,
};

/// Every contest.
pub static CONTESTS: &[Contest] = &[
    Contest {
        name: "slow-senders",
        exhausts: &["request_memory"],
        memory: "128M",
        span: Duration::from_secs(100),
        parties: 250,
        rate: Some(50_000),
        ordinary_user: "party",
        ordinary_bytes: 900_000,
        ..DEFAULT
    },
    Contest {
        name: "silent-senders",
        exhausts: &["request_memory"],
        memory: "128M",
        parties: 80,
        reconnects: true,
        rate: Some(4),
        burst_bytes: 900_000,
        ordinary_bytes: 900_000,
        ..DEFAULT
    },
    Contest {
        name: "silent-pipelines",
        memory: "128M",
        parties: 43,
        ordinary_user: "party",
        ordinary_bytes: 900_000,
        request: write_behind_waiting_requests,
        ..DEFAULT
    },
    Contest {
        name: "slow-large-senders",
        exhausts: &["request_memory"],
        memory: "128M",
        parties: 6,
        rate: Some(20_000),
        burst_bytes: 7_000_000,
        ordinary_user: "party",
        request: write::<12_000_000>,
        ..DEFAULT
    },
    Contest {
        name: "oversized-senders",
        exhausts: &["oversized_request"],
        parties: 4,
        rate: Some(1_500_000),
        request: write::<5_000_000>,
        ..DEFAULT
    },
    Contest {
        name: "fast-senders",
        exhausts: &["request_memory", "record_memory"],
        parties: 80,
        has_slow_disk: true,
        topic_setting: Some(("flush.messages", "1")),
        pause: Duration::from_millis(100),
        request: write::<500_000>,
        ..DEFAULT
    },
    Contest {
        name: "slow-readers",
        exhausts: &["fetch_memory"],
        parties: 60,
        first_batch_bytes: 900_000,
        rate: Some(200_000),
        request: |_, _| Call::fetch(CONTESTED, 1 << 20),
        ..DEFAULT
    },
    Contest {
        name: "compression",
        parties: 16,
        topic_setting: Some(("compression.type", "gzip")),
        pause: Duration::from_secs(10),
        ..DEFAULT
    },
    Contest {
        name: "rolls",
        exhausts: &["roll"],
        parties: 3,
        has_slow_disk: true,
        topic_setting: Some(("segment.ms", "1")),
        pause: Duration::from_secs(5),
        request: begin_segments::<10>,
        ..DEFAULT
    },
    Contest {
        name: "topic-backlog",
        exhausts: &["topic"],
        span: Duration::from_secs(15),
        parties: 6,
        has_slow_disk: true,
        topic_setting: Some(("segment.ms", "1")),
        request: begin_segments::<40_000>,
        ..DEFAULT
    },
    Contest {
        name: "groups",
        exhausts: &["coordinator_memory"],
        pause: Duration::from_millis(500),
        request: join,
        ..DEFAULT
    },
    Contest {
        name: "transactional-ids",
        exhausts: &["coordinator_memory"],
        pause: Duration::from_millis(100),
        request: new_transactional_id,
        ..DEFAULT
    },
    Contest {
        name: "restarts",
        exhausts: &["coordinator_memory"],
        span: Duration::from_secs(5),
        restarts: 4,
        pause: Duration::from_millis(100),
        request: new_transactional_id,
        ..DEFAULT
    },
    Contest {
        name: "commits",
        exhausts: &["call_memory"],
        parties: 60,
        partitions: 100,
        has_slow_disk: true,
        topic_setting: Some(("flush.messages", "1")),
        pause: Duration::from_secs(10),
        request: large_commit,
        ..DEFAULT
    },
    Contest {
        name: "fetch-sessions",
        partitions: 100,
        pause: Duration::from_millis(300),
        request: new_fetch_session,
        ..DEFAULT
    },
    Contest {
        name: "producers",
        exhausts: &["producer_memory"],
        partitions: 100,
        pause: Duration::from_millis(400),
        request: |party, number| new_producer(100, party, number),
        ..DEFAULT
    },
    Contest {
        name: "unknown-partitions",
        exhausts: &["refused_batches"],
        pause: Duration::from_secs(3),
        request: |party, number| new_producer(2000, party, number),
        ..DEFAULT
    },
    Contest {
        name: "administration",
        pause: Duration::from_millis(100),
        request: |party, number| {
            Call::configure(CONTESTED, "delete.retention.ms", &format!("{number}{party}"))
        },
        ..DEFAULT
    },
    Contest {
        name: "share-sessions",
        exhausts: &["share_sessions"],
        pause: Duration::from_millis(100),
        request: new_share_session::<10>,
        ..DEFAULT
    },
    Contest {
        name: "large-share-sessions",
        exhausts: &["session_memory"],
        pause: Duration::from_millis(300),
        request: new_share_session::<30_000>,
        ..DEFAULT
    },
    Contest {
        name: "large-responses",
        exhausts: &["response_memory"],
        parties: 40,
        rate: Some(500_000),
        pause: Duration::from_secs(1),
        request: large_metadata,
        ..DEFAULT
    },
    Contest {
        name: "connections",
        exhausts: &["connections"],
        setting: Some("max.connections=8"),
        ..VISITORS
    },
    Contest {
        name: "address-connections",
        exhausts: &["address_connections"],
        setting: Some("max.connections.per.ip=8"),
        ..VISITORS
    },
    Contest {
        name: "connection-rate",
        setting: Some("max.connection.creation.rate=20"),
        ..VISITORS
    },
];

const VISITORS: Contest =
    Contest { parties: 16, reconnects: true, request: write::<10>, ..DEFAULT };

/// The resources that no contest exhausts in the simulator, each with the reason.
pub const UNCONTESTED: &[(&[&str], &str)] = &[
    (&["fixed_limit", "transactions"], "The limit is for one request or one partition."),
    (&["log", "disk_time"], "A partition waits for its own disk, and nobody holds that."),
    (&["disk_space"], "A full disk refuses all its producers. See `full_disk.rs`."),
    (&["descriptors"], "A simulated process has no such limit. See `descriptors.rs`."),
    (
        &["check", "batch_memory"],
        "A simulated helper needs no time. A real one meets `compression`.",
    ),
    (&["connection_rate"], "The contest of this name makes connections wait, and refuses none."),
    (&["controller_queue"], "`administration` competes for it, but the controller keeps up."),
    (&["controller_connections", "controller_memory"], "The nodes have their own. See `logins/`."),
];

fn write<const BYTES: usize>(party: i32, _: i32) -> Call {
    Call::produce(CONTESTED, [(party % DEFAULT.partitions, plain_batch(BYTES))])
}

/// A fetch that outlasts the contest, as many small requests as a connection may have in flight,
/// and then a large write. The party gets no response, and so falls silent.
fn write_behind_waiting_requests(party: i32, number: i32) -> Call {
    let fetch = requests::fetch(CONTESTED, [(1, 0)], 1 << 20);
    let fetch = FetchRequest { min_bytes: 1, max_wait_ms: 500_000, ..fetch };
    let mut call = Call::new::<FetchResponse>(&fetch::API, 12, &fetch);
    let small =
        Call::new::<MetadataResponse>(&metadata::API, 12, &requests::metadata(&[CONTESTED], false));
    call.frame.extend(small.frame.repeat(63));
    call.frame.extend(write::<3_000_000>(party, number).frame);
    call
}

fn begin_segments<const BYTES: usize>(party: i32, number: i32) -> Call {
    let timestamps = (60 * number..).take(60).map(|it| 2 * i64::from(it));
    Call::produce(
        CONTESTED,
        timestamps.map(|it| (party, batch(BatchOptions::default(), it, BYTES))),
    )
}

/// The later members are smaller, so that they fill the memory to its last kilobyte.
fn join(party: i32, number: i32) -> Call {
    let metadata = vec![0; 900_000 >> (number / 3).min(20)];
    let request = JoinGroupRequest {
        group_id: format!("greedy-{party}-{number}"),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "contest".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "only".into(), metadata }],
        ..JoinGroupRequest::default()
    };
    Call::new::<JoinGroupResponse>(&join_group::API, 3, &request)
}

fn new_transactional_id(party: i32, number: i32) -> Call {
    let id = format!("{party}-{number}-{}", "x".repeat(20_000));
    let request = requests::init_producer_id(Some(&id), 60_000);
    Call::new::<InitProducerIdResponse>(&init_producer_id::API, 4, &request)
}

fn large_commit(_: i32, _: i32) -> Call {
    let request = requests::offset_commit("greedy", CONTESTED, 0..100, 0, &"x".repeat(4000));
    Call::new::<OffsetCommitResponse>(&offset_commit::API, 8, &request)
}

fn new_fetch_session(_: i32, _: i32) -> Call {
    let request = requests::fetch(CONTESTED, (0..100).map(|index| (index, 0)), 1000);
    Call::new::<FetchResponse>(&fetch::API, 12, &FetchRequest { session_epoch: 0, ..request })
}

fn new_producer(partitions: i32, party: i32, number: i32) -> Call {
    let producer_id = i64::from(party) << 32 | i64::from(number);
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    let batch = batch(options, 0, 1);
    Call::produce(CONTESTED, (0..partitions).map(|index| (index, batch.clone())))
}

fn new_share_session<const ID_BYTES: usize>(party: i32, number: i32) -> Call {
    let request = ShareFetchRequest {
        group_id: Some("g".repeat(ID_BYTES)),
        member_id: Some(format!("{party}-{number}")),
        ..ShareFetchRequest::default()
    };
    Call::new::<ShareFetchResponse>(&share_fetch::API, 1, &request)
}

fn large_metadata(_: i32, _: i32) -> Call {
    let names = Vec::from_iter((0..4000).map(|number| format!("{number:0240}")));
    Call::new::<MetadataResponse>(&metadata::API, 12, &requests::metadata(&names, false))
}
