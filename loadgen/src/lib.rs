//! A fast Kafka client that generates load, measures latency and verifies what it reads.
//!
//! Each of its [`workers`] is a thread with non-blocking sockets. Requests are built before the
//! run, unless the options ask to build them as a producer does. The workloads are
//! [`produce::run`], [`consume::run`], [`end_to_end::run`], [`mix::run`] and [`sweep::run`]. They
//! take the [`options`] of the command line, and return a [`report::Report`] or a [`sweep::Sweep`].
//! A consumer checks ([`checker`]) what a producer has stamped into its messages ([`payload`]).
#![forbid(unsafe_code)]
// This program is a client, so it uses clocks, sockets and files directly.
#![allow(clippy::disallowed_methods)]

use ringlog_wire::ErrorCode;

pub mod ack_log;
pub mod arrivals;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod collector;
pub mod consume;
pub mod control;
pub mod drive;
pub mod end_to_end;
pub mod error;
pub mod hdr_log;
pub mod interrupt;
pub mod keys;
pub mod lane;
pub mod live;
pub mod machine;
pub mod meter;
pub mod mix;
pub mod options;
pub mod payload;
pub mod produce;
pub mod rate;
pub mod report;
pub mod sweep;
pub mod tally;
pub mod workers;

pub use error::Error;
pub use ringlog_shard::panics::abort_on_panic;

/// Whether the same request may succeed later, perhaps at another broker.
pub fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
    )
}
