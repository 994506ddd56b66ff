//! The controller's interface to the node: settings in, commands and replies out.

use std::collections::BTreeMap;
use std::fmt;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_partitions::CreatePartitionsResponse;
use ringlog_wire::api::create_topics::CreateTopicsResponse;
use ringlog_wire::api::delete_topics::DeleteTopicsResponse;
use ringlog_wire::api::describe_quorum::DescribeQuorumResponse;
use ringlog_wire::api::update_features::UpdateFeaturesResponse;

use crate::metadata::Delta;
use crate::metadata::image::Voter;

pub use crate::metadata::MetadataError;

/// What the broker's configuration says about topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// The static broker configuration, which gives topics their defaults.
    pub statics: BTreeMap<String, String>,
}

/// A batch for the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The offset of the batch's first record.
    pub base_offset: i64,
    /// The offset after the batch's last record.
    pub next_offset: i64,
    /// The raft epoch, which the batch header also carries.
    pub epoch: i32,
    /// The whole batch.
    pub batch: Vec<u8>,
}

/// A block of producer ids that is allocated exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIds {
    /// The first id.
    pub first: i64,
    /// The number of ids.
    pub count: i64,
}

/// The controller's response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The reply to [`super::Controller::create_topics`].
    CreateTopics(CreateTopicsResponse),
    /// The reply to [`super::Controller::create_partitions`].
    CreatePartitions(CreatePartitionsResponse),
    /// The reply to [`super::Controller::delete_topics`].
    DeleteTopics(DeleteTopicsResponse),
    /// The reply to [`super::Controller::alter_configs`], with a result for each resource.
    AlterConfigs(Vec<Result<(), MetadataError>>),
    /// The reply to [`super::Controller::describe_quorum`].
    DescribeQuorum(DescribeQuorumResponse),
    /// The reply to [`super::Controller::update_features`].
    UpdateFeatures(UpdateFeaturesResponse),
    /// The reply to [`super::Controller::allocate_producer_ids`].
    ProducerIds(Result<ProducerIds, ErrorCode>),
    /// The reply to a change of one partition. The image shows whether the change was made.
    PartitionChanged,
}

/// An action for the node. Commands are executed in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Append the batch to the metadata log, flush it, then call [`super::Controller::committed`].
    Append(Append),
    /// Publish this committed change to the shards.
    Publish(Delta),
    /// Send this reply to the request that has this token.
    Reply(u64, Reply),
    /// Every record of [`super::Controller::stop`] is durable. The value is the broker epoch to
    /// write into the clean-shutdown marker.
    Stopped(i64),
}

/// Why a node cannot be the controller of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartError {
    /// This node, with its directory id, is not the only voter that the log lists.
    Voters {
        /// The voters according to the log.
        voters: Vec<Voter>,
        /// This node as a voter.
        node: Voter,
    },
    /// The log uses static voters.
    KraftVersion(i16),
    /// The log has a metadata.version that this controller does not write.
    MetadataVersion(i16),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Voters { voters, node } => {
                let name = |voter: &Voter| format!("{}@{}", voter.id, voter.directory);
                let voters: Vec<String> = voters.iter().map(name).collect();
                write!(
                    f,
                    "the metadata log belongs to the voters {}, but this node is {}: check \
                     --node-id and --data-dir",
                    voters.join(", "),
                    name(node)
                )
            }
            StartError::MetadataVersion(level) => {
                write!(f, "metadata.version {level} is too new for this version of Ringlog")
            }
            StartError::KraftVersion(version) => {
                write!(
                    f,
                    "the metadata log has kraft.version {version}; this version of Ringlog needs 1"
                )
            }
        }
    }
}

impl std::error::Error for StartError {}

impl Reply {
    /// The same answer with every success turned into an error.
    pub(super) fn refused(self, code: ErrorCode) -> Reply {
        match self {
            Reply::ProducerIds(_) => Reply::ProducerIds(Err(code)),
            // These replies do not report a change.
            Reply::DescribeQuorum(_) | Reply::PartitionChanged => self,
            Reply::UpdateFeatures(mut response) => {
                if response.error_code.is_none() {
                    response = UpdateFeaturesResponse { error_code: code, ..Default::default() };
                }
                Reply::UpdateFeatures(response)
            }
            Reply::CreateTopics(mut response) => {
                for topic in response.topics.iter_mut().filter(|topic| topic.error_code.is_none()) {
                    topic.error_code = code;
                }
                Reply::CreateTopics(response)
            }
            Reply::CreatePartitions(mut response) => {
                for topic in response.results.iter_mut().filter(|topic| topic.error_code.is_none())
                {
                    topic.error_code = code;
                }
                Reply::CreatePartitions(response)
            }
            Reply::AlterConfigs(mut results) => {
                for result in results.iter_mut().filter(|result| result.is_ok()) {
                    *result = Err((code, code.name().to_string()));
                }
                Reply::AlterConfigs(results)
            }
            Reply::DeleteTopics(mut response) => {
                for topic in
                    response.responses.iter_mut().filter(|topic| topic.error_code.is_none())
                {
                    topic.error_code = code;
                }
                Reply::DeleteTopics(response)
            }
        }
    }
}
