//! The requests that a broker sends to the controller.

use ringlog_wire::api::create_partitions::CreatePartitionsRequest;
use ringlog_wire::api::create_topics::CreateTopicsRequest;
use ringlog_wire::api::delete_topics::DeleteTopicsRequest;
use ringlog_wire::api::describe_quorum::DescribeQuorumRequest;
use ringlog_wire::api::update_features::UpdateFeaturesRequest;
use ringlog_wire::records::PartitionChangeRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::alter::ConfigChanges;
use super::command::{Command, Reply};
use super::machine::Controller;
use crate::partition::TopicPartition;

/// A request from a shard to the controller.
#[derive(Debug)]
pub enum ControllerRequest {
    /// Create topics.
    CreateTopics(CreateTopicsRequest),
    /// Add partitions to topics.
    CreatePartitions(CreatePartitionsRequest),
    /// Delete topics.
    DeleteTopics(DeleteTopicsRequest),
    /// Change settings.
    AlterConfigs(ConfigChanges),
    /// Describe the state of the quorum.
    DescribeQuorum(DescribeQuorumRequest),
    /// Set feature levels. The number is the request's API version.
    UpdateFeatures(i16, UpdateFeaturesRequest),
    /// Allocate a block of unused producer ids.
    ProducerIds,
    /// Start a new leader epoch for this partition.
    LeadAgain(TopicPartition),
    /// Change a partition's leader, replicas or ISR.
    ChangePartition(Box<PartitionChangeRecord>),
}

/// The controller's reply, or an error code if the controller is not accepting requests.
pub type ControlAnswer = Result<Reply, ErrorCode>;

impl ControllerRequest {
    /// Hands the request to the controller, whose [`Command::Reply`] will carry `token`.
    pub fn submit(
        self,
        controller: &mut Controller,
        now_ms: i64,
        token: u64,
        new_uuid: &mut impl FnMut() -> Uuid,
    ) -> Vec<Command> {
        match self {
            ControllerRequest::CreateTopics(create) => {
                controller.create_topics(now_ms, token, &create, new_uuid)
            }
            ControllerRequest::CreatePartitions(create) => {
                controller.create_partitions(now_ms, token, &create)
            }
            ControllerRequest::DeleteTopics(delete) => {
                controller.delete_topics(now_ms, token, &delete)
            }
            ControllerRequest::AlterConfigs(alter) => {
                controller.alter_configs(now_ms, token, &alter)
            }
            ControllerRequest::DescribeQuorum(describe) => {
                controller.describe_quorum(now_ms, token, &describe)
            }
            ControllerRequest::UpdateFeatures(version, update) => {
                controller.update_features(now_ms, token, version, &update)
            }
            ControllerRequest::ChangePartition(change) => {
                controller.change_partition(now_ms, token, *change)
            }
            ControllerRequest::ProducerIds => controller.allocate_producer_ids(now_ms, token),
            ControllerRequest::LeadAgain(TopicPartition { topic, index }) => {
                controller.lead_again(now_ms, token, topic, index)
            }
        }
    }
}
