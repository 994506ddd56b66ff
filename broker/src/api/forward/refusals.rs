//! The error responses to forwarded requests, for when no controller answers them.

use ringlog_shard::buf::Slice;
use ringlog_wire::api::Api;
use ringlog_wire::api::alter_configs::{self, AlterConfigsRequest};
use ringlog_wire::api::alter_partition_reassignments::{
    self, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ringlog_wire::api::create_partitions::{
    self, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{
    self, DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumResponse};
use ringlog_wire::api::elect_leaders::{
    self, ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    TopicPartitions,
};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsRequest};
use ringlog_wire::api::list_partition_reassignments::{
    self, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ringlog_wire::api::update_features::{self, UpdateFeaturesRequest, UpdateFeaturesResponse};
use ringlog_wire::codec::DecodeError;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid};

use crate::api::config_results::{self, Resource};
use crate::api::{Reply, ReplyTo};

/// Makes the reply in which everything that was asked for fails with this code and message.
type Refuse = Box<dyn FnOnce(ReplyTo, ErrorCode, Option<String>) -> Reply<Slice>>;

/// What a broker needs to know about a request that it forwards.
pub(in crate::api) struct Forwardable {
    /// How long the client is willing to wait, if the request says so.
    pub timeout_ms: Option<i32>,
    /// How many results its error response has.
    pub results: usize,
    pub refuse: Refuse,
}

impl Forwardable {
    fn new<R: Message>(
        timeout_ms: Option<i32>,
        results: usize,
        refuse: impl FnOnce(ErrorCode, Option<String>) -> R + 'static,
    ) -> Forwardable {
        let refuse = Box::new(|to: ReplyTo, code, message| to.answer(&refuse(code, message)));
        Forwardable { timeout_ms, results, refuse }
    }

    /// Decodes the body of a request of any API that is forwarded.
    pub(in crate::api) fn decode(
        api: &Api,
        version: i16,
        body: &[u8],
    ) -> Result<Forwardable, DecodeError> {
        Ok(match *api {
            create_topics::API => of_create_topics(Message::read(version, body)?),
            create_partitions::API => of_create_partitions(Message::read(version, body)?),
            delete_topics::API => of_delete_topics(Message::read(version, body)?),
            elect_leaders::API => of_elect_leaders(Message::read(version, body)?),
            alter_configs::API => {
                let resources = AlterConfigsRequest::read(version, body)?.resources.into_iter();
                of_configs(resources.map(|it| (it.resource_type, it.resource_name)).collect())
            }
            incremental_alter_configs::API => {
                let request = IncrementalAlterConfigsRequest::read(version, body)?;
                let resources = request.resources.into_iter();
                of_configs(resources.map(|it| (it.resource_type, it.resource_name)).collect())
            }
            alter_partition_reassignments::API => {
                let request = AlterPartitionReassignmentsRequest::read(version, body)?;
                Forwardable::new(Some(request.timeout_ms), 0, |error_code, error_message| {
                    let empty = AlterPartitionReassignmentsResponse::default();
                    AlterPartitionReassignmentsResponse { error_code, error_message, ..empty }
                })
            }
            list_partition_reassignments::API => {
                let request = ListPartitionReassignmentsRequest::read(version, body)?;
                Forwardable::new(Some(request.timeout_ms), 0, |error_code, error_message| {
                    let empty = ListPartitionReassignmentsResponse::default();
                    ListPartitionReassignmentsResponse { error_code, error_message, ..empty }
                })
            }
            update_features::API => {
                let request = UpdateFeaturesRequest::read(version, body)?;
                Forwardable::new(Some(request.timeout_ms), 0, |error_code, error_message| {
                    UpdateFeaturesResponse { error_code, error_message, ..Default::default() }
                })
            }
            describe_quorum::API => Forwardable::new(None, 0, |error_code, error_message| {
                DescribeQuorumResponse { error_code, error_message, ..Default::default() }
            }),
            _ => unreachable!("{} is not forwarded", api.name),
        })
    }
}

fn of_create_topics(request: CreateTopicsRequest) -> Forwardable {
    Forwardable::new(Some(request.timeout_ms), request.topics.len(), |error_code, message| {
        let result = |topic: CreatableTopic| CreatableTopicResult {
            name: topic.name,
            error_code,
            error_message: message.clone(),
            ..Default::default()
        };
        let topics = request.topics.into_iter().map(result).collect();
        CreateTopicsResponse { throttle_time_ms: 0, topics }
    })
}

fn of_create_partitions(request: CreatePartitionsRequest) -> Forwardable {
    Forwardable::new(Some(request.timeout_ms), request.topics.len(), |error_code, message| {
        let result = |topic: CreatePartitionsTopic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code,
            error_message: message.clone(),
        };
        let results = request.topics.into_iter().map(result).collect();
        CreatePartitionsResponse { throttle_time_ms: 0, results }
    })
}

fn of_delete_topics(request: DeleteTopicsRequest) -> Forwardable {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Uuid::ZERO));
    let by_state = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    let topics: Vec<_> = by_name.chain(by_state).collect();
    Forwardable::new(Some(request.timeout_ms), topics.len(), |error_code, message| {
        let result = |(name, topic_id)| DeletableTopicResult {
            name,
            topic_id,
            error_code,
            error_message: message.clone(),
        };
        let responses = topics.into_iter().map(result).collect();
        DeleteTopicsResponse { throttle_time_ms: 0, responses }
    })
}

fn of_elect_leaders(request: ElectLeadersRequest) -> Forwardable {
    let topics = request.topic_partitions.unwrap_or_default();
    let partitions = topics.iter().map(|topic| topic.partitions.len()).sum();
    Forwardable::new(Some(request.timeout_ms), partitions, |error_code, message| {
        let of_partition = |partition_id| PartitionResult {
            partition_id,
            error_code,
            error_message: message.clone(),
        };
        let of_topic = |asked: TopicPartitions| ReplicaElectionResult {
            topic: asked.topic,
            partition_result: asked.partitions.into_iter().map(of_partition).collect(),
        };
        let replica_election_results = topics.into_iter().map(of_topic).collect();
        ElectLeadersResponse { throttle_time_ms: 0, error_code, replica_election_results }
    })
}

/// For AlterConfigs and IncrementalAlterConfigs.
fn of_configs(resources: Vec<Resource>) -> Forwardable {
    let results = resources.len();
    let refuse = Box::new(|to, code, message: Option<String>| {
        let refusal = Err((code, message.unwrap_or_default()));
        config_results::reply(to, resources.into_iter().map(|resource| (resource, refusal.clone())))
    });
    Forwardable { timeout_ms: None, results, refuse }
}
