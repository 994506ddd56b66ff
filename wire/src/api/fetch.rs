//! Fetch · key 1 · v4–18
//!
//! v4: isolation level.  v5: log start offset.  v7: sessions.  v9: leader epoch.  v10: zstd.
//! v11: rack, preferred read replica.  v12: flexible; diverging epochs.  v13: topics by id.
//! v15: replica state as a tagged field.  v16: endpoints of the leaders named.  v17: directory ids.
//! v18: the follower's high watermark.
//!
//! Two forms: owned structs for clients and tests, and for the data path [`RequestView`],
//! [`ResponseWriter`] and [`ResponseView`], which borrow, and allocate nothing per partition.

use super::Api;
pub use super::leader::{LeaderIdAndEpoch, NodeEndpoint};
use super::quorum::SharedCommit;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

mod arriving;
mod response_view;
mod view;
mod write;

pub use arriving::{ArrivingRecords, ArrivingResponse};
pub use response_view::{PartitionDataIter, PartitionDataView, ResponseTopicIter};
pub use response_view::{ResponseTopicView, ResponseView};
pub use view::{ForgottenIter, ForgottenView, IndexIter, PartitionIter, PartitionView};
pub use view::{RequestView, TopicIter, TopicView};
pub use write::{PartitionResult, ResponseWriter};

/// The API's key and versions.
pub const API: Api =
    Api { key: 1, name: "Fetch", min: 4, max: 18, advertised_min: 4, flexible_from: 12 };

/// The session epoch that follows `epoch`. Epochs wrap around to 1.
pub fn next_session_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

impl FetchRequest {
    /// An empty request of a replica, which names itself in the field that `version` has for it.
    pub fn of_replica(version: i16, replica_id: i32, replica_epoch: i64) -> FetchRequest {
        let replica_state = ReplicaState { replica_id, replica_epoch };
        match version {
            ..15 => FetchRequest { replica_id, ..FetchRequest::default() },
            _ => FetchRequest { replica_state, ..FetchRequest::default() },
        }
    }
}

messages! {
    /// Asks for records.
    FetchRequest, flexible 12 {
        /// The cluster's id, for controllers.
        cluster_id: Option<String> => 12+ ignorable, null 12+, tag 0;
        /// The follower's broker id, or -1 for a consumer. From v15 on it is in `replica_state`.
        replica_id: i32 => 0-14, default -1;
        /// The follower's identity.
        replica_state: ReplicaState => 15+, tag 1, default ReplicaState::default();
        /// The most milliseconds that the broker may wait before it responds.
        max_wait_ms: i32 => 0+;
        /// The broker waits until it has at least this many bytes of records to return.
        min_bytes: i32 => 0+;
        /// The most bytes of records that the response should have.
        max_bytes: i32 => 3+ ignorable, default i32::MAX;
        /// The isolation level: 0 is read_uncommitted, 1 is read_committed.
        isolation_level: i8 => 4+ ignorable;
        /// The fetch session id, or 0 for none.
        session_id: i32 => 7+ ignorable;
        /// The fetch session's epoch. 0 asks for a new session, and -1 fetches without a session.
        session_epoch: i32 => 7+ ignorable, default -1;
        /// One entry for each topic.
        topics: Vec<FetchTopic> => 0+;
        /// The partitions to remove from the fetch session.
        forgotten_topics_data: Vec<ForgottenTopic> => 7+;
        /// The consumer's rack.
        rack_id: String => 11+ ignorable;
        /// Ringlog's own field for controllers, which Kafka ignores.
        shared_commit: SharedCommit => 12+ ignorable, tag 10020, default SharedCommit::default();
    }

    /// A follower's identity.
    ReplicaState, flexible 12 {
        /// The follower's broker id, or -1.
        replica_id: i32 => 15+, default -1;
        /// The follower's broker epoch, or -1.
        replica_epoch: i64 => 15+, default -1;
    }

    /// A topic to read.
    FetchTopic, flexible 12 {
        /// The topic's name.
        topic: String => 0-12 ignorable;
        /// The topic's id.
        topic_id: Uuid => 13+ ignorable;
        /// The topic's partitions.
        partitions: Vec<FetchPartition> => 0+;
    }

    /// A partition to read.
    FetchPartition, flexible 12 {
        /// The partition index.
        partition: i32 => 0+;
        /// The leader's epoch as the reader knows it, or -1.
        current_leader_epoch: i32 => 9+ ignorable, default -1;
        /// The first offset wanted.
        fetch_offset: i64 => 0+;
        /// The epoch of the last record read, or -1.
        last_fetched_epoch: i32 => 12+, default -1;
        /// The follower's log start offset, or -1.
        log_start_offset: i64 => 5+ ignorable, default -1;
        /// The most bytes of records to return for this partition.
        partition_max_bytes: i32 => 0+;
        /// The id of the follower's log directory.
        replica_directory_id: Uuid => 17+ ignorable, tag 0;
        /// The high watermark that the follower knows.
        high_watermark: i64 => 18+ ignorable, tag 1, default i64::MAX;
    }

    /// A topic whose partitions are to be removed from the fetch session.
    ForgottenTopic, flexible 12 {
        /// The topic's name.
        topic: String => 7-12 ignorable;
        /// The topic's id.
        topic_id: Uuid => 13+ ignorable;
        /// The topic's partitions.
        partitions: Vec<i32> => 7+;
    }

    /// The response to a Fetch request.
    FetchResponse, flexible 12 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 7+ ignorable;
        /// The fetch session id, or 0 for none.
        session_id: i32 => 7+;
        /// One entry for each topic.
        responses: Vec<FetchableTopicResponse> => 0+;
        /// The addresses of the brokers that the `current_leader` fields name.
        node_endpoints: Vec<NodeEndpoint> => 16+, tag 0;
    }

    /// A topic's records.
    FetchableTopicResponse, flexible 12 {
        /// The topic's name.
        topic: String => 0-12 ignorable;
        /// The topic's id.
        topic_id: Uuid => 13+ ignorable;
        /// The topic's partitions.
        partitions: Vec<PartitionData> => 0+;
    }

    /// A partition's records.
    PartitionData, flexible 12 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The high watermark.
        high_watermark: i64 => 0+;
        /// The last stable offset, below which no transaction is open.
        last_stable_offset: i64 => 4+ ignorable, default -1;
        /// The log start offset.
        log_start_offset: i64 => 5+ ignorable, default -1;
        /// The epoch and offset at which the reader's log diverges from the leader's log.
        diverging_epoch: EpochEndOffset => 12+, tag 0, default EpochEndOffset::default();
        /// The current leader, if it is another broker.
        current_leader: LeaderIdAndEpoch => 12+, tag 1, default LeaderIdAndEpoch::default();
        /// The snapshot to fetch instead.
        snapshot_id: SnapshotId => 12+, tag 2, default SnapshotId::default();
        /// The aborted transactions whose records the consumer must skip. Null for
        /// read_uncommitted.
        aborted_transactions: Option<Vec<AbortedTransaction>> => 4+ ignorable, null 4+,
            default Some(Vec::new());
        /// The id of the broker that the consumer should fetch from instead, or -1.
        preferred_read_replica: i32 => 11+, default -1;
        /// Whole record batches.
        records: Option<Vec<u8>> => 0+, null 0+, default Some(Vec::new());
    }

    /// The end of a leader epoch.
    EpochEndOffset, flexible 12 {
        /// The leader epoch, or -1.
        epoch: i32 => 12+, default -1;
        /// The offset after the epoch's last record, or -1.
        end_offset: i64 => 12+, default -1;
    }

    /// Identifies a snapshot of the metadata log.
    SnapshotId, flexible 12 {
        /// The offset after the snapshot's last record, or -1.
        end_offset: i64 => 0+, default -1;
        /// The epoch of the snapshot's last record, or -1.
        epoch: i32 => 0+, default -1;
    }

    /// An aborted transaction, whose records a read_committed consumer must skip.
    AbortedTransaction, flexible 12 {
        /// The id of the transaction's producer.
        producer_id: i64 => 4+;
        /// The offset of the transaction's first record.
        first_offset: i64 => 4+;
    }
}
