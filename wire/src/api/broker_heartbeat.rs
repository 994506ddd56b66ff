//! BrokerHeartbeat · key 63 · v0–2
//!
//! Broker to controller (KIP-631).  v1: failed directories.  v2: cordoned directories.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 63, name: "BrokerHeartbeat", min: 0, max: 2, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Keeps a broker's session alive.
    BrokerHeartbeatRequest, flexible 0 {
        /// The id of the broker that sends the request.
        broker_id: i32 => 0+;
        /// The broker epoch of the sender's registration.
        broker_epoch: i64 => 0+, default -1;
        /// The offset of the last metadata record that the broker has applied.
        current_metadata_offset: i64 => 0+;
        /// Whether the broker wants to be fenced, so that it leads no partitions.
        want_fence: bool => 0+;
        /// Whether the broker wants to shut down.
        want_shut_down: bool => 0+;
        /// The ids of the broker's failed log directories.
        offline_log_dirs: Vec<Uuid> => 1+, tag 0;
        /// The ids of the directories that take no new replicas, once the broker knows them.
        cordoned_log_dirs: Option<Vec<Uuid>> => 2+, null 2+, tag 1;
        /// Ringlog's own field, which Kafka ignores: the broker's replicas of the partitions whose
        /// in-sync replicas have all crashed.
        log_ends: Vec<LogEnd> => 0+ ignorable, tag 10000;
        /// Ringlog's own field, which Kafka ignores: what the controller needs to balance the
        /// cluster. It is present only now and then, during a plan, while a disk is nearly
        /// full, or while another broker has not answered.
        usage: BrokerUsage => 0+ ignorable, tag 10001, default BrokerUsage::default();
        /// Ringlog's own field: the SCRAM user as whom the broker logs in to other brokers, if any.
        scram_user: String => 0+ ignorable, tag 10040;
    }

    /// How much a broker stores and receives.
    BrokerUsage, flexible 0 {
        /// Whether the next three fields have values.
        is_present: bool => 0+;
        /// The size of the log directories that take new replicas, in bytes, or -1 if unknown.
        total_bytes: i64 => 0+;
        /// The bytes that would be free if all those directories were as full as the fullest.
        free_bytes: i64 => 0+;
        /// The partitions that the broker leads, or copies for a move. Empty ones are left out.
        partitions: Vec<PartitionUsage> => 0+;
        /// Whether the broker asks for a plan, because one of its disks is nearly full.
        is_nearly_full: bool => 0+, tag 0;
        /// The running brokers that have not answered the broker at their advertised addresses.
        unreached_brokers: Vec<UnreachedBroker> => 0+, tag 1;
    }

    /// A broker that has not answered another one.
    UnreachedBroker, flexible 0 {
        /// Its id.
        broker_id: i32 => 0+;
        /// The broker epoch of its registration.
        broker_epoch: i64 => 0+;
        /// Whether a connection to it has failed. Otherwise it has yet to be asked.
        has_failed: bool => 0+;
    }

    /// How much a partition stores and receives.
    PartitionUsage, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition's index.
        partition_index: i32 => 0+;
        /// The size of the broker's log.
        bytes: i64 => 0+;
        /// What producers have written in the last seconds.
        bytes_per_second: i64 => 0+;
    }

    /// Where the log of a replica without a leader ends.
    LogEnd, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition's index.
        partition_index: i32 => 0+;
        /// The leader epoch in which the partition has no leader.
        leader_epoch: i32 => 0+;
        /// The leader epoch of the last record, or -1.
        last_epoch: i32 => 0+;
        /// The offset after the last record.
        end_offset: i64 => 0+;
        /// Whether recovery has cut off more than unwritten space, or has found records missing.
        is_damaged: bool => 0+;
        /// The leader epoch of the last record that the replica knows to be committed, or -1.
        committed_epoch: i32 => 0+, tag 10020, default -1;
        /// The ends of the leader epochs from `committed_epoch` on, without the last epoch.
        epoch_ends: Vec<EpochEnd> => 0+, tag 10021;
    }

    /// Where the records of one leader epoch end in a log.
    EpochEnd, flexible 0 {
        /// The leader epoch.
        epoch: i32 => 0+;
        /// The offset after its last record.
        end_offset: i64 => 0+;
    }

    /// The broker's state at the controller.
    BrokerHeartbeatResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// Whether the broker has applied its own registration record.
        is_caught_up: bool => 0+;
        /// Whether the broker is fenced.
        is_fenced: bool => 0+, default true;
        /// Whether the broker may shut down now.
        should_shut_down: bool => 0+;
    }
}
