//! DescribeQuorum · key 55 · v0–2
//!
//! v1: when each replica last fetched and was caught up.  v2: error messages, directories, the
//! voters' endpoints (KIP-853).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 55, name: "DescribeQuorum", min: 0, max: 2, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Asks for the state of the KRaft quorum.
    DescribeQuorumRequest, flexible 0 {
        /// The topics to describe. Only the metadata log's topic has a quorum.
        topics: Vec<TopicAsked> => 0+;
    }

    /// One topic of the request.
    TopicAsked, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionAsked> => 0+;
    }

    /// One partition of the request.
    PartitionAsked, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
    }

    /// The state of the KRaft quorum.
    DescribeQuorumResponse, flexible 0 {
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 2+ ignorable, null 2+, default Some(String::new());
        /// One entry for each topic.
        topics: Vec<TopicData> => 0+;
        /// Where the voters are reached.
        nodes: Vec<Node> => 2+;
    }

    /// A topic.
    TopicData, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<PartitionData> => 0+;
    }

    /// A partition.
    PartitionData, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 2+ ignorable, null 2+, default Some(String::new());
        /// The leader's node id, or -1.
        leader_id: i32 => 0+;
        /// The leader epoch.
        leader_epoch: i32 => 0+;
        /// The offset below which the log is committed, or -1.
        high_watermark: i64 => 0+;
        /// The voters.
        current_voters: Vec<ReplicaState> => 0+;
        /// The replicas that follow the log without voting.
        observers: Vec<ReplicaState> => 0+;
    }

    /// The replication progress of one replica.
    ReplicaState, flexible 0 {
        /// The replica's node id.
        replica_id: i32 => 0+;
        /// The id of the replica's log directory.
        replica_directory_id: Uuid => 2+;
        /// The replica's log end offset, or -1.
        log_end_offset: i64 => 0+;
        /// When the replica last fetched, in milliseconds by the leader's clock, or -1.
        last_fetch_timestamp: i64 => 1+ ignorable, default -1;
        /// When the replica was last caught up, in milliseconds by the leader's clock, or -1.
        last_caught_up_timestamp: i64 => 1+ ignorable, default -1;
    }

    /// A voter.
    Node, flexible 0 {
        /// The node id.
        node_id: i32 => 2+;
        /// The addresses of the node's listeners.
        listeners: Vec<Listener> => 2+;
    }

    /// An address of a voter.
    Listener, flexible 0 {
        /// The listener's name.
        name: String => 2+;
        /// Host or address.
        host: String => 2+;
        /// Port.
        port: u16 => 2+;
    }
}
