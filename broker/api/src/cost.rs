//! Bounds what one request may cost, before its handler runs.
//!
//! A handler's memory and time grow with the bytes and the array elements of its request. So a
//! large request is first decoded on trial, under a limit for both. Each row of the API table has a
//! [`RequestCostLimit`], and the build fails for an API whose request is not listed in this file.

use ringlog_wire::api::{self as wire, Api};
use ringlog_wire::codec::{ELEMENT_WEIGHT, REQUEST_ELEMENTS_MAX};
use ringlog_wire::message::Message;
use ringlog_wire::{DecodeError, Reader, activity, link, mirror};

use super::BadRequest;
use crate::Request;

/// The most bytes in the body of most requests. Produce has no such limit.
pub const BODY_BYTES_MAX: usize = 8 << 20;
/// A body of at most this many bytes cannot reach a limit, so it is not decoded on trial.
pub const SMALL_BYTES: usize = 4 << 10;
/// About how many copies of a request's strings exist until the request is answered.
const COPIES: usize = 4;

/// The APIs whose long names must not count for each element. A consumer's regular expression
/// precedes its partitions. Brokers send the other two, with ids that their clients have chosen.
const WITH_LONG_NAMES: [i16; 3] = [
    wire::consumer_group_heartbeat::API.key,
    wire::add_partitions_to_txn::API.key,
    wire::write_share_group_state::API.key,
];

/// The APIs that would hold a shard for about 100 ms with the usual number of elements, and their
/// lower limits. Kafka's controller writes at most 10,000 records for one request, and 30,000
/// leaves three elements for each of them.
const FEWER_ELEMENTS: &[(Api, usize)] = &[
    (wire::add_partitions_to_txn::API, 30_000),
    (wire::add_raft_voter::API, 30_000),
    (wire::alter_client_quotas::API, 30_000),
    (wire::alter_configs::API, 30_000),
    (wire::alter_replica_log_dirs::API, 30_000),
    (wire::alter_user_scram_credentials::API, 30_000),
    (wire::create_acls::API, 30_000),
    (wire::create_delegation_token::API, 30_000),
    (wire::delete_acls::API, 30_000),
    (wire::delete_records::API, 30_000),
    (wire::delete_share_group_offsets::API, 30_000),
    (wire::delete_topics::API, 30_000),
    (wire::describe_client_quotas::API, 30_000),
    (wire::describe_delegation_token::API, 30_000),
    (wire::describe_producers::API, 30_000),
    (wire::describe_user_scram_credentials::API, 30_000),
    (wire::incremental_alter_configs::API, 30_000),
    (wire::join_group::API, 30_000),
    (wire::leave_group::API, 30_000),
    (wire::list_groups::API, 30_000),
    (wire::list_transactions::API, 30_000),
    (wire::share_group_heartbeat::API, 30_000),
    (wire::streams_group_heartbeat::API, 30_000),
    (wire::txn_offset_commit::API, 30_000),
    (wire::create_topics::API, 75_000),
    (wire::offset_commit::API, 75_000),
    (wire::metadata::API, 100_000),
];

const fn elements_max(api: &Api) -> usize {
    let mut rest = FEWER_ELEMENTS;
    while let [(listed, limit), others @ ..] = rest {
        if listed.key == api.key {
            return *limit;
        }
        rest = others;
    }
    REQUEST_ELEMENTS_MAX
}

type Decode = fn(i16, &mut Reader<'_>) -> Result<(), DecodeError>;

/// What the requests of one API may cost.
#[derive(Clone, Copy, Debug)]
pub struct RequestCostLimit {
    decode: Decode,
    elements_max: usize,
    bytes_max: usize,
}

impl RequestCostLimit {
    /// The limit for most APIs.
    pub const fn of(api: &Api) -> RequestCostLimit {
        RequestCostLimit {
            decode: decoder(api),
            elements_max: elements_max(api),
            bytes_max: BODY_BYTES_MAX,
        }
    }

    /// The limit for a request in which a broker can name all its replicas. An Apache broker puts
    /// all of its ISR changes into one request, and would repeat a refused one for ever.
    pub const fn for_all_replicas(api: &Api) -> RequestCostLimit {
        RequestCostLimit { elements_max: 1_000_000, ..RequestCostLimit::of(api).twice_the_bytes() }
    }

    /// For an API whose requests can name all topics of a cluster, or carry opaque bytes.
    pub const fn twice_the_bytes(self) -> RequestCostLimit {
        RequestCostLimit { bytes_max: 2 * self.bytes_max, ..self }
    }

    /// Returns the request's *cost*: about the bytes of memory that it takes until it is answered.
    /// Its time is proportional to that.
    ///
    /// # Errors
    /// Why the connection has to be closed.
    pub fn check(&self, request: &Request<'_>) -> Result<usize, BadRequest> {
        let Request { api, version, body, .. } = *request;
        if body.len() <= SMALL_BYTES {
            return Ok(COPIES * body.len());
        }
        if body.len() > self.bytes_max {
            return Err(BadRequest::TooLong { api: api.name, bytes_max: self.bytes_max });
        }
        let mut input = Reader::limited(body, self.elements_max);
        if !WITH_LONG_NAMES.contains(&api.key) {
            input.weigh_names();
        }
        match (self.decode)(version, &mut input) {
            Ok(()) => {
                Ok(COPIES * body.len() + self.elements_max * ELEMENT_WEIGHT - input.weight_left())
            }
            Err(DecodeError::TooHeavy) => {
                Err(BadRequest::TooHeavy { api: api.name, elements_max: self.elements_max })
            }
            Err(error) => Err(BadRequest::Malformed { api: api.name, error }),
        }
    }
}

fn decode<Q: Message>(version: i16, input: &mut Reader<'_>) -> Result<(), DecodeError> {
    Q::skip(Q::form(version), input)
}

macro_rules! requests {
    ($($module:ident $request:ident)*) => {
        const fn decoder(api: &Api) -> Decode {
            $(if api.key == wire::$module::API.key {
                return decode::<wire::$module::$request>;
            })*
            if api.key == mirror::ALTER.key {
                return decode::<mirror::AlterMirrorRequest>;
            } else if api.key == mirror::DESCRIBE.key {
                return decode::<mirror::DescribeMirrorsRequest>;
            } else if api.key == activity::API.key {
                return decode::<activity::DescribeActivityRequest>;
            }
            // The parsers of these two count the elements themselves.
            let limits_itself = api.key == wire::produce::API.key || api.key == link::API.key;
            assert!(limits_itself, "the request of each API must be listed in api/cost.rs");
            |_, _| Ok(())
        }
    };
}

requests! {
    fetch FetchRequest
    list_offsets ListOffsetsRequest
    metadata MetadataRequest
    offset_commit OffsetCommitRequest
    offset_fetch OffsetFetchRequest
    find_coordinator FindCoordinatorRequest
    join_group JoinGroupRequest
    heartbeat HeartbeatRequest
    leave_group LeaveGroupRequest
    sync_group SyncGroupRequest
    describe_groups DescribeGroupsRequest
    list_groups ListGroupsRequest
    sasl_handshake SaslHandshakeRequest
    api_versions ApiVersionsRequest
    create_topics CreateTopicsRequest
    delete_topics DeleteTopicsRequest
    delete_records DeleteRecordsRequest
    init_producer_id InitProducerIdRequest
    offset_for_leader_epoch OffsetForLeaderEpochRequest
    add_partitions_to_txn AddPartitionsToTxnRequest
    add_offsets_to_txn AddOffsetsToTxnRequest
    end_txn EndTxnRequest
    write_txn_markers WriteTxnMarkersRequest
    txn_offset_commit TxnOffsetCommitRequest
    describe_acls DescribeAclsRequest
    create_acls CreateAclsRequest
    delete_acls DeleteAclsRequest
    describe_configs DescribeConfigsRequest
    alter_configs AlterConfigsRequest
    alter_replica_log_dirs AlterReplicaLogDirsRequest
    describe_log_dirs DescribeLogDirsRequest
    sasl_authenticate SaslAuthenticateRequest
    create_partitions CreatePartitionsRequest
    create_delegation_token CreateDelegationTokenRequest
    renew_delegation_token RenewDelegationTokenRequest
    expire_delegation_token ExpireDelegationTokenRequest
    describe_delegation_token DescribeDelegationTokenRequest
    delete_groups DeleteGroupsRequest
    elect_leaders ElectLeadersRequest
    incremental_alter_configs IncrementalAlterConfigsRequest
    alter_partition_reassignments AlterPartitionReassignmentsRequest
    list_partition_reassignments ListPartitionReassignmentsRequest
    offset_delete OffsetDeleteRequest
    describe_client_quotas DescribeClientQuotasRequest
    alter_client_quotas AlterClientQuotasRequest
    describe_user_scram_credentials DescribeUserScramCredentialsRequest
    alter_user_scram_credentials AlterUserScramCredentialsRequest
    describe_quorum DescribeQuorumRequest
    update_features UpdateFeaturesRequest
    describe_cluster DescribeClusterRequest
    describe_producers DescribeProducersRequest
    unregister_broker UnregisterBrokerRequest
    describe_transactions DescribeTransactionsRequest
    list_transactions ListTransactionsRequest
    consumer_group_heartbeat ConsumerGroupHeartbeatRequest
    consumer_group_describe ConsumerGroupDescribeRequest
    list_config_resources ListConfigResourcesRequest
    describe_topic_partitions DescribeTopicPartitionsRequest
    share_group_heartbeat ShareGroupHeartbeatRequest
    share_group_describe ShareGroupDescribeRequest
    share_fetch ShareFetchRequest
    share_acknowledge ShareAcknowledgeRequest
    add_raft_voter AddRaftVoterRequest
    remove_raft_voter RemoveRaftVoterRequest
    initialize_share_group_state InitializeShareGroupStateRequest
    read_share_group_state ReadShareGroupStateRequest
    write_share_group_state WriteShareGroupStateRequest
    delete_share_group_state DeleteShareGroupStateRequest
    read_share_group_state_summary ReadShareGroupStateSummaryRequest
    streams_group_heartbeat StreamsGroupHeartbeatRequest
    streams_group_describe StreamsGroupDescribeRequest
    describe_share_group_offsets DescribeShareGroupOffsetsRequest
    alter_share_group_offsets AlterShareGroupOffsetsRequest
    delete_share_group_offsets DeleteShareGroupOffsetsRequest
    unregister_controller UnregisterControllerRequest
    vote VoteRequest
    begin_quorum_epoch BeginQuorumEpochRequest
    end_quorum_epoch EndQuorumEpochRequest
    alter_partition AlterPartitionRequest
    envelope EnvelopeRequest
    fetch_snapshot FetchSnapshotRequest
    broker_registration BrokerRegistrationRequest
    broker_heartbeat BrokerHeartbeatRequest
    allocate_producer_ids AllocateProducerIdsRequest
    controller_registration ControllerRegistrationRequest
    assign_replicas_to_dirs AssignReplicasToDirsRequest
    update_raft_voter UpdateRaftVoterRequest
}
