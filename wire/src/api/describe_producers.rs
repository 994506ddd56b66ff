//! DescribeProducers · key 61 · v0

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 61, name: "DescribeProducers", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Asks for the idempotent and transactional producers that partitions know.
    DescribeProducersRequest, flexible 0 {
        /// One entry for each topic.
        topics: Vec<TopicRequest> => 0+;
    }

    /// One topic of the request.
    TopicRequest, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partition_indexes: Vec<i32> => 0+;
    }

    /// The active producers of each requested partition.
    DescribeProducersResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each topic.
        topics: Vec<TopicResponse> => 0+;
    }

    /// A topic's producers.
    TopicResponse, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResponse> => 0+;
    }

    /// A partition's producers.
    PartitionResponse, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The producers.
        active_producers: Vec<ProducerState> => 0+;
    }

    /// What a partition knows of a producer.
    ProducerState, flexible 0 {
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i32 => 0+;
        /// The sequence number of the producer's last record, or -1.
        last_sequence: i32 => 0+, default -1;
        /// The timestamp of the producer's last batch, or -1.
        last_timestamp: i64 => 0+, default -1;
        /// The epoch of the producer's transaction coordinator, or -1.
        coordinator_epoch: i32 => 0+;
        /// The first offset of the producer's open transaction, or -1.
        current_txn_start_offset: i64 => 0+, default -1;
        /// Ringlog's own field, which Kafka ignores: 1 if the open transaction hangs, and else 0.
        hanging: i8 => 0+ ignorable, tag 10040, default -1;
    }
}
