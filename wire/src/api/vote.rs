//! Vote · key 52 · v1–2
//!
//! Between controllers (KIP-595). v1 adds directory ids (KIP-853), and v2 pre-votes (KIP-996).
//! Left out: v0, which controllers older than Kafka 3.9 use.

use super::Api;
use super::quorum::{NodeEndpoint, SharedCommit};
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 52, name: "Vote", min: 1, max: 2, advertised_min: 1, flexible_from: 0 };

messages! {
    /// Asks a voter for its vote.
    VoteRequest, flexible 0 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// The node id of the voter that is asked.
        voter_id: i32 => 1+, default -1;
        /// The metadata topic.
        topics: Vec<BallotTopic> => 0+;
        /// Ringlog's own field, which Kafka ignores.
        shared_commit: SharedCommit => 0+ ignorable, tag 10020, default SharedCommit::default();
    }

    /// The metadata topic in a request.
    BallotTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// Its only partition.
        partitions: Vec<Ballot> => 0+;
    }

    /// The candidate and the end of its log.
    Ballot, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The epoch that the candidate wants to lead, or its current epoch in a pre-vote.
        replica_epoch: i32 => 0+;
        /// The candidate's node id.
        replica_id: i32 => 0+;
        /// The candidate's directory id.
        replica_directory_id: Uuid => 1+;
        /// The directory id of the voter that is asked.
        voter_directory_id: Uuid => 1+;
        /// The epoch of the candidate's last record.
        last_offset_epoch: i32 => 0+;
        /// The candidate's log end offset.
        last_offset: i64 => 0+;
        /// Whether the candidate only asks if it would get the vote.
        pre_vote: bool => 2+;
    }

    /// A voter's decision.
    VoteResponse, flexible 0 {
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The metadata topic.
        topics: Vec<VoteTopic> => 0+;
        /// The address of the leader.
        node_endpoints: Vec<NodeEndpoint> => 1+, tag 0;
    }

    /// The metadata topic in a response.
    VoteTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// Its only partition.
        partitions: Vec<VoteResult> => 0+;
    }

    /// The vote, with the leader and epoch that the voter knows.
    VoteResult, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the request was refused, if it was.
        error_code: ErrorCode => 0+;
        /// The leader's node id, or -1.
        leader_id: i32 => 0+;
        /// The voter's epoch.
        leader_epoch: i32 => 0+;
        /// Whether the candidate has the vote.
        vote_granted: bool => 0+;
    }
}
