//! What a broker has to know about each API that it forwards: the request's size and timeout, and
//! the error response for when no controller answers.

use std::collections::BTreeSet;

use ringlog_metadata::MetadataError;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::add_raft_voter::{self, AddRaftVoterRequest};
use ringlog_wire::api::alter_client_quotas::{
    self, AlterClientQuotasRequest, AlterClientQuotasResponse, EntryData, EntryResult,
};
use ringlog_wire::api::alter_configs::{self, AlterConfigsRequest};
use ringlog_wire::api::alter_partition_reassignments::{
    self, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ringlog_wire::api::alter_user_scram_credentials::{
    self, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use ringlog_wire::api::create_acls::{
    self, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use ringlog_wire::api::create_delegation_token::{
    self, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ringlog_wire::api::create_partitions::{
    self, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_acls::{
    self, DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use ringlog_wire::api::delete_topics::{
    self, DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::api::describe_quorum::{self, DescribeQuorumRequest, DescribeQuorumResponse};
use ringlog_wire::api::elect_leaders::{
    self, ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    TopicPartitions,
};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsRequest};
use ringlog_wire::api::list_partition_reassignments::{
    self, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::remove_raft_voter::{self, RemoveRaftVoterRequest};
use ringlog_wire::api::renew_delegation_token::{
    self, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ringlog_wire::api::unregister_broker::{self, UnregisterBrokerRequest};
use ringlog_wire::api::unregister_controller::{self, UnregisterControllerRequest};
use ringlog_wire::api::update_features::{self, UpdateFeaturesRequest, UpdateFeaturesResponse};
use ringlog_wire::api::{Api, expire_delegation_token};
use ringlog_wire::codec::DecodeError;
use ringlog_wire::message::Message;
use ringlog_wire::mirror::{self, AlterMirrorRequest};
use ringlog_wire::{ErrorCode, Uuid};

use crate::{EncodedResponse, ResponseTarget, config_results};

/// Makes the reply in which everything that was asked for fails with this code and message.
type Refuse = Box<dyn FnOnce(ResponseTarget, ErrorCode, Option<String>) -> EncodedResponse<Slice>>;

/// What a broker needs to know about a request that it forwards.
pub struct ForwardableRequest {
    /// How long the client is willing to wait, if the request says so.
    pub timeout_ms: Option<i32>,
    /// How many topics, partitions, replicas and settings the request names together.
    pub elements: usize,
    pub refuse: Refuse,
    /// Finds the error codes in a response of this version, for the metrics.
    pub errors: fn(i16, &[u8]) -> Vec<ErrorCode>,
}

impl ForwardableRequest {
    fn new<R: Message>(
        timeout_ms: Option<i32>,
        elements: usize,
        refuse: impl FnOnce(ErrorCode, Option<String>) -> R + 'static,
    ) -> ForwardableRequest {
        let refuse =
            Box::new(|to: ResponseTarget, code, message| to.respond(&refuse(code, message)));
        let errors =
            |version, body: &[u8]| R::read(version, body).map_or(Vec::new(), |it| it.errors());
        ForwardableRequest { timeout_ms, elements, refuse, errors }
    }

    /// Decodes the body of a request of any API that is forwarded.
    ///
    /// # Errors
    /// The body is malformed for this API and version.
    pub fn decode(api: &Api, version: i16, body: &[u8]) -> Result<ForwardableRequest, DecodeError> {
        Ok(match *api {
            create_topics::API => of_create_topics(Message::read(version, body)?),
            create_partitions::API => of_create_partitions(Message::read(version, body)?),
            delete_topics::API => of_delete_topics(Message::read(version, body)?),
            create_acls::API => of_create_acls(Message::read(version, body)?),
            delete_acls::API => of_delete_acls(Message::read(version, body)?),
            elect_leaders::API => of_elect_leaders(Message::read(version, body)?),
            alter_client_quotas::API => of_quotas(Message::read(version, body)?),
            alter_configs::API => {
                let resources = AlterConfigsRequest::read(version, body)?.resources.into_iter();
                of_configs(
                    resources.map(|it| (it.resource_type, it.resource_name, it.configs.len())),
                )
            }
            incremental_alter_configs::API => {
                let request = IncrementalAlterConfigsRequest::read(version, body)?;
                let resources = request.resources.into_iter();
                of_configs(
                    resources.map(|it| (it.resource_type, it.resource_name, it.configs.len())),
                )
            }
            alter_partition_reassignments::API => of_reassignments(Message::read(version, body)?),
            list_partition_reassignments::API => {
                let request = ListPartitionReassignmentsRequest::read(version, body)?;
                let topics = request.topics.iter().flatten();
                let elements = topics.map(|it| 1 + it.partition_indexes.len()).sum();
                ForwardableRequest::new(
                    Some(request.timeout_ms),
                    elements,
                    |error_code, error_message| {
                        let empty = ListPartitionReassignmentsResponse::default();
                        ListPartitionReassignmentsResponse { error_code, error_message, ..empty }
                    },
                )
            }
            update_features::API => {
                let request = UpdateFeaturesRequest::read(version, body)?;
                let elements = request.feature_updates.len();
                ForwardableRequest::new(
                    Some(request.timeout_ms),
                    elements,
                    |error_code, error_message| UpdateFeaturesResponse {
                        error_code,
                        error_message,
                        ..Default::default()
                    },
                )
            }
            describe_quorum::API => {
                let topics = DescribeQuorumRequest::read(version, body)?.topics;
                let elements = topics.iter().map(|it| 1 + it.partitions.len()).sum();
                ForwardableRequest::new(None, elements, |error_code, error_message| {
                    DescribeQuorumResponse { error_code, error_message, ..Default::default() }
                })
            }
            alter_user_scram_credentials::API => of_users(Message::read(version, body)?),
            create_delegation_token::API => of_new_token(Message::read(version, body)?),
            // The requests of these two APIs have the same layout, and so have their responses.
            renew_delegation_token::API | expire_delegation_token::API => {
                of_token(Message::read(version, body)?)
            }
            unregister_broker::API => with_status(UnregisterBrokerRequest::read(version, body)?),
            unregister_controller::API => {
                with_status(UnregisterControllerRequest::read(version, body)?)
            }
            add_raft_voter::API => with_status(AddRaftVoterRequest::read(version, body)?),
            remove_raft_voter::API => with_status(RemoveRaftVoterRequest::read(version, body)?),
            mirror::ALTER => with_status(AlterMirrorRequest::read(version, body)?),
            _ => unreachable!("{} is not forwarded", api.name),
        })
    }
}

/// For a request whose response is only an error code and a message.
fn with_status(_: impl Message) -> ForwardableRequest {
    ForwardableRequest::new(None, 0, |error_code, error_message| StatusResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
    })
}

fn of_users(request: AlterUserScramCredentialsRequest) -> ForwardableRequest {
    let elements = request.deletions.len() + request.upsertions.len();
    ForwardableRequest::new(None, elements, |error_code, message| {
        let deleted = request.deletions.into_iter().map(|it| it.name);
        let users: BTreeSet<_> =
            deleted.chain(request.upsertions.into_iter().map(|it| it.name)).collect();
        let result = |user| AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message: message.clone(),
        };
        let results = users.into_iter().map(result).collect();
        AlterUserScramCredentialsResponse { throttle_time_ms: 0, results }
    })
}

fn of_new_token(request: CreateDelegationTokenRequest) -> ForwardableRequest {
    ForwardableRequest::new(None, request.renewers.len(), |error_code, _| {
        CreateDelegationTokenResponse { error_code, ..Default::default() }
    })
}

fn of_token(_: RenewDelegationTokenRequest) -> ForwardableRequest {
    ForwardableRequest::new(None, 0, |error_code, _| RenewDelegationTokenResponse {
        error_code,
        ..Default::default()
    })
}

fn of_quotas(request: AlterClientQuotasRequest) -> ForwardableRequest {
    let elements = request.entries.iter().map(|it| 1 + it.entity.len() + it.ops.len()).sum();
    ForwardableRequest::new(None, elements, |error_code, message| {
        let result = |entry: EntryData| EntryResult {
            error_code,
            error_message: message.clone(),
            entity: entry.entity,
        };
        let entries = request.entries.into_iter().map(result).collect();
        AlterClientQuotasResponse { throttle_time_ms: 0, entries }
    })
}

fn of_reassignments(request: AlterPartitionReassignmentsRequest) -> ForwardableRequest {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let replicas: usize = partitions.map(|it| 1 + it.replicas.as_ref().map_or(0, Vec::len)).sum();
    let elements = request.topics.len() + replicas;
    ForwardableRequest::new(Some(request.timeout_ms), elements, |error_code, error_message| {
        AlterPartitionReassignmentsResponse { error_code, error_message, ..Default::default() }
    })
}

/// For CreateTopics.
pub fn of_create_topics(request: CreateTopicsRequest) -> ForwardableRequest {
    let assignments = request.topics.iter().flat_map(|topic| &topic.assignments);
    let assigned: usize = assignments.map(|it| 1 + it.broker_ids.len()).sum();
    let elements = request.topics.iter().map(|it| 1 + it.configs.len()).sum::<usize>() + assigned;
    ForwardableRequest::new(Some(request.timeout_ms), elements, |error_code, message| {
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

fn of_create_partitions(request: CreatePartitionsRequest) -> ForwardableRequest {
    let assignments = request.topics.iter().flat_map(|topic| topic.assignments.iter().flatten());
    let elements =
        request.topics.len() + assignments.map(|it| 1 + it.broker_ids.len()).sum::<usize>();
    ForwardableRequest::new(Some(request.timeout_ms), elements, |error_code, message| {
        let result = |topic: CreatePartitionsTopic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code,
            error_message: message.clone(),
        };
        let results = request.topics.into_iter().map(result).collect();
        CreatePartitionsResponse { throttle_time_ms: 0, results }
    })
}

fn of_delete_topics(request: DeleteTopicsRequest) -> ForwardableRequest {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Uuid::ZERO));
    let by_state = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    let topics: Vec<_> = by_name.chain(by_state).collect();
    ForwardableRequest::new(Some(request.timeout_ms), topics.len(), |error_code, message| {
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

fn of_create_acls(request: CreateAclsRequest) -> ForwardableRequest {
    let count = request.creations.len();
    ForwardableRequest::new(None, count, move |error_code, error_message| {
        let results = vec![AclCreationResult { error_code, error_message }; count];
        CreateAclsResponse { throttle_time_ms: 0, results }
    })
}

fn of_delete_acls(request: DeleteAclsRequest) -> ForwardableRequest {
    let count = request.filters.len();
    ForwardableRequest::new(None, count, move |error_code, error_message| {
        let result =
            DeleteAclsFilterResult { error_code, error_message, matching_acls: Vec::new() };
        DeleteAclsResponse { throttle_time_ms: 0, filter_results: vec![result; count] }
    })
}

fn of_elect_leaders(request: ElectLeadersRequest) -> ForwardableRequest {
    let topics = request.topic_partitions.unwrap_or_default();
    let partitions = topics.iter().map(|topic| topic.partitions.len().max(1)).sum();
    ForwardableRequest::new(Some(request.timeout_ms), partitions, |error_code, message| {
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

/// For AlterConfigs and IncrementalAlterConfigs. Each resource has its type, its name and the
/// number of its settings.
fn of_configs(resources: impl Iterator<Item = (i8, String, usize)>) -> ForwardableRequest {
    let resources: Vec<_> = resources.collect();
    let elements = resources.iter().map(|(.., settings)| 1 + settings).sum();
    let refuse = Box::new(|to, code, message: Option<String>| {
        let refusal = Err(MetadataError::new(code, message.unwrap_or_default()));
        let refused = |(kind, name, _)| ((kind, name), refusal.clone());
        config_results::build_response(to, resources.into_iter().map(refused))
    });
    ForwardableRequest { timeout_ms: None, elements, refuse, errors: |_, _| Vec::new() }
}
