//! FetchSnapshot · key 59 · v0
//!
//! To the leader of the metadata log (KIP-630).  Left out: v1, whose additions matter to voters.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 59, name: "FetchSnapshot", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Asks for a part of a snapshot.
    FetchSnapshotRequest, flexible 0 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+, tag 0;
        /// The id of the node that sends the request.
        replica_id: i32 => 0+, default -1;
        /// The most bytes that the response may have.
        max_bytes: i32 => 0+, default i32::MAX;
        /// The metadata topic.
        topics: Vec<TopicRequest> => 0+;
    }

    /// A topic whose snapshots are wanted.
    TopicRequest, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionRequest> => 0+;
    }

    /// The requested part of one partition's snapshot.
    PartitionRequest, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The leader epoch that the sender knows.
        current_leader_epoch: i32 => 0+;
        /// The snapshot.
        snapshot_id: SnapshotId => 0+;
        /// The byte position in the snapshot from which to read.
        position: i64 => 0+;
    }

    /// Identifies a snapshot of the metadata log.
    SnapshotId, flexible 0 {
        /// The offset after the last record that it covers.
        end_offset: i64 => 0+;
        /// The epoch of the snapshot's last record.
        epoch: i32 => 0+;
    }

    /// A part of a snapshot.
    FetchSnapshotResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The metadata topic.
        topics: Vec<TopicResponse> => 0+;
    }

    /// The parts of one topic.
    TopicResponse, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResponse> => 0+;
    }

    /// The returned part of one partition's snapshot.
    PartitionResponse, flexible 0 {
        /// The partition index.
        index: i32 => 0+;
        /// Why no bytes are returned, if none are.
        error_code: ErrorCode => 0+;
        /// The snapshot.
        snapshot_id: SnapshotId => 0+;
        /// The leader as the responder knows it.
        current_leader: CurrentLeader => 0+, tag 0, default CurrentLeader::default();
        /// The size of the whole snapshot in bytes.
        size: i64 => 0+;
        /// The byte position of this part in the snapshot.
        position: i64 => 0+;
        /// The bytes of this part, which need not begin or end at a batch boundary.
        unaligned_records: Vec<u8> => 0+;
    }

    /// The leader of the metadata log.
    CurrentLeader, flexible 0 {
        /// The leader's node id, or -1.
        leader_id: i32 => 0+;
        /// The leader epoch.
        leader_epoch: i32 => 0+;
    }
}
