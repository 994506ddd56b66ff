//! ElectLeaders · key 43 · v0–2
//!
//! v1: unclean elections; a top-level error code.  v2: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 43, name: "ElectLeaders", min: 0, max: 2, advertised_min: 0, flexible_from: 2 };

/// The `election_type` that elects the preferred leader, which is the first replica.
pub const ELECTION_PREFERRED: i8 = 0;
/// The `election_type` that may elect any replica, even a replica that lacks records.
pub const ELECTION_UNCLEAN: i8 = 1;

messages! {
    /// Triggers leader elections.
    ElectLeadersRequest, flexible 2 {
        /// `ELECTION_PREFERRED` (0) or `ELECTION_UNCLEAN` (1).
        election_type: i8 => 1+;
        /// The partitions to elect leaders for; null means all.
        topic_partitions: Option<Vec<TopicPartitions>> => 0+, null 0+, default Some(Vec::new());
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+, default 60_000;
    }

    /// Partitions of a topic.
    TopicPartitions, flexible 2 {
        /// The topic's name.
        topic: String => 0+;
        /// The partition indexes.
        partitions: Vec<i32> => 0+;
    }

    /// The response to an ElectLeaders request.
    ElectLeadersResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 1+;
        /// One entry for each topic.
        replica_election_results: Vec<ReplicaElectionResult> => 0+;
    }

    /// The result for one topic.
    ReplicaElectionResult, flexible 2 {
        /// The topic's name.
        topic: String => 0+;
        /// One entry for each partition.
        partition_result: Vec<PartitionResult> => 0+;
    }

    /// The result for one partition.
    PartitionResult, flexible 2 {
        /// The partition index.
        partition_id: i32 => 0+;
        /// Why there was no election.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}
