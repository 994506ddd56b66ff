//! Produce · key 0 · v3–13, advertised from 0
//!
//! v3: transactional id.  v5: log start offset.  v7: zstd.  v8: record errors, error message.
//! v9: flexible.  v10: current leader and its endpoint.
//! v11, v12: transaction errors and one round trip less.  v13: topics by id.
//!
//! Two forms: owned structs for clients and tests, and for the data path [`RequestView`],
//! [`ResponseWriter`] and [`ResponseView`], which borrow, and allocate nothing per partition.

use super::Api;
pub use super::leader::{LeaderIdAndEpoch, NodeEndpoint};
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

mod opening;
mod response_view;
mod view;
mod write;

pub use opening::Opening;
pub use response_view::{PartitionResultIter, PartitionResultView, ResponseTopicIter};
pub use response_view::{ResponseTopicView, ResponseView};
pub use view::{PartitionIter, PartitionView, RequestView, TopicIter, TopicView};
pub use write::{PartitionResult, RecordError, ResponseWriter};

/// The API's key and versions.
pub const API: Api =
    Api { key: 0, name: "Produce", min: 3, max: 13, advertised_min: 0, flexible_from: 9 };

messages! {
    /// Records to append.
    ProduceRequest, flexible 9 {
        /// The producer's transactional id, if it has one.
        transactional_id: Option<String> => 3+, null 3+;
        /// The replicas that must acknowledge: 0 none, 1 the leader, -1 every in-sync replica.
        acks: i16 => 0+;
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+;
        /// One entry for each topic.
        topic_data: Vec<TopicProduceData> => 0+;
    }

    /// A topic's records.
    TopicProduceData, flexible 9 {
        /// The topic's name.
        name: String => 0-12 ignorable;
        /// The topic's id.
        topic_id: Uuid => 13+ ignorable;
        /// The topic's partitions.
        partition_data: Vec<PartitionProduceData> => 0+;
    }

    /// A partition's records.
    PartitionProduceData, flexible 9 {
        /// The partition index.
        index: i32 => 0+;
        /// One record batch.
        records: Option<Vec<u8>> => 0+, null 0+, default Some(Vec::new());
    }

    /// The response to a Produce request.
    ProduceResponse, flexible 9 {
        /// One entry for each topic.
        responses: Vec<TopicProduceResponse> => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The addresses of the brokers that the `current_leader` fields name.
        node_endpoints: Vec<NodeEndpoint> => 10+, tag 0;
    }

    /// A topic's answer.
    TopicProduceResponse, flexible 9 {
        /// The topic's name.
        name: String => 0-12 ignorable;
        /// The topic's id.
        topic_id: Uuid => 13+ ignorable;
        /// The topic's partitions.
        partition_responses: Vec<PartitionProduceResponse> => 0+;
    }

    /// A partition's answer.
    PartitionProduceResponse, flexible 9 {
        /// The partition index.
        index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The first record's offset, or -1.
        base_offset: i64 => 0+;
        /// The log append time, or -1 if the records keep the producer's timestamps.
        log_append_time_ms: i64 => 2+ ignorable, default -1;
        /// The log start offset.
        log_start_offset: i64 => 5+ ignorable, default -1;
        /// The records that caused the batch to be refused.
        record_errors: Vec<BatchIndexAndErrorMessage> => 8+ ignorable;
        /// The error message, if any.
        error_message: Option<String> => 8+ ignorable, null 8+;
        /// The current leader, if it is another broker.
        current_leader: LeaderIdAndEpoch => 10+, tag 0, default LeaderIdAndEpoch::default();
    }

    /// A record that caused its batch to be refused.
    BatchIndexAndErrorMessage, flexible 9 {
        /// The record's index in the batch.
        batch_index: i32 => 8+;
        /// What is wrong with the record.
        batch_index_error_message: Option<String> => 8+, null 8+;
    }
}
