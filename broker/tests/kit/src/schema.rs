//! Builds requests and reads responses of every API, from the schemas in `wire`.

use ringlog_wire::Reader;
use ringlog_wire::api::quorum::{EpochResponse, StatusResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::edit::{Edit, Editor};
use ringlog_wire::message::Message;

/// An API and its messages.
pub struct Schema {
    /// The API's key, name and versions.
    pub api: &'static Api,
    /// Encodes the body of a request in a version, after the editor has changed its defaults.
    pub request: fn(i16, &mut Editor<'_>) -> Vec<u8>,
    /// Decodes the body of a response in a version, and shows its fields to the editor.
    pub response: fn(i16, &[u8], &mut Editor<'_>),
}

/// The schema of `api`.
pub fn of(api: &Api) -> &'static Schema {
    let found = ALL.iter().find(|it| it.api.key == api.key);
    found.unwrap_or_else(|| panic!("{} needs a row in {}", api.name, file!()))
}

fn request<M: Message + Edit>(version: i16, editor: &mut Editor<'_>) -> Vec<u8> {
    let mut message = M::default();
    let mut body = Vec::new();
    message.edit(version, &mut Vec::new(), editor);
    message.write(version, &mut body);
    body
}

fn response<M: Message + Edit>(version: i16, body: &[u8], editor: &mut Editor<'_>) {
    let mut input = Reader::new(body);
    let mut message = M::read_from(version, &mut input).expect("a response in its version");
    assert_eq!(input.remaining(), 0, "the response has bytes after its end");
    message.edit(version, &mut Vec::new(), editor);
}

macro_rules! schemas {
    ($($module:ident $request:ident $response:ident)*) => {
        /// The APIs of brokers, and then those that only controllers serve.
        pub const ALL: &[Schema] = &[$({
            use api::$module::*;
            Schema { api: &API, request: request::<$request>, response: response::<$response> }
        }),*];
    };
}

schemas! {
    produce ProduceRequest ProduceResponse
    fetch FetchRequest FetchResponse
    list_offsets ListOffsetsRequest ListOffsetsResponse
    metadata MetadataRequest MetadataResponse
    offset_commit OffsetCommitRequest OffsetCommitResponse
    offset_fetch OffsetFetchRequest OffsetFetchResponse
    find_coordinator FindCoordinatorRequest FindCoordinatorResponse
    join_group JoinGroupRequest JoinGroupResponse
    heartbeat HeartbeatRequest HeartbeatResponse
    leave_group LeaveGroupRequest LeaveGroupResponse
    sync_group SyncGroupRequest SyncGroupResponse
    describe_groups DescribeGroupsRequest DescribeGroupsResponse
    list_groups ListGroupsRequest ListGroupsResponse
    sasl_handshake SaslHandshakeRequest SaslHandshakeResponse
    api_versions ApiVersionsRequest ApiVersionsResponse
    create_topics CreateTopicsRequest CreateTopicsResponse
    delete_topics DeleteTopicsRequest DeleteTopicsResponse
    delete_records DeleteRecordsRequest DeleteRecordsResponse
    init_producer_id InitProducerIdRequest InitProducerIdResponse
    offset_for_leader_epoch OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse
    add_partitions_to_txn AddPartitionsToTxnRequest AddPartitionsToTxnResponse
    add_offsets_to_txn AddOffsetsToTxnRequest AddOffsetsToTxnResponse
    end_txn EndTxnRequest EndTxnResponse
    write_txn_markers WriteTxnMarkersRequest WriteTxnMarkersResponse
    txn_offset_commit TxnOffsetCommitRequest TxnOffsetCommitResponse
    describe_acls DescribeAclsRequest DescribeAclsResponse
    create_acls CreateAclsRequest CreateAclsResponse
    delete_acls DeleteAclsRequest DeleteAclsResponse
    describe_configs DescribeConfigsRequest DescribeConfigsResponse
    alter_configs AlterConfigsRequest AlterConfigsResponse
    alter_replica_log_dirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse
    describe_log_dirs DescribeLogDirsRequest DescribeLogDirsResponse
    sasl_authenticate SaslAuthenticateRequest SaslAuthenticateResponse
    create_partitions CreatePartitionsRequest CreatePartitionsResponse
    create_delegation_token CreateDelegationTokenRequest CreateDelegationTokenResponse
    renew_delegation_token RenewDelegationTokenRequest RenewDelegationTokenResponse
    expire_delegation_token ExpireDelegationTokenRequest ExpireDelegationTokenResponse
    describe_delegation_token DescribeDelegationTokenRequest DescribeDelegationTokenResponse
    delete_groups DeleteGroupsRequest DeleteGroupsResponse
    elect_leaders ElectLeadersRequest ElectLeadersResponse
    incremental_alter_configs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse
    alter_partition_reassignments AlterPartitionReassignmentsRequest
        AlterPartitionReassignmentsResponse
    list_partition_reassignments ListPartitionReassignmentsRequest
        ListPartitionReassignmentsResponse
    offset_delete OffsetDeleteRequest OffsetDeleteResponse
    describe_client_quotas DescribeClientQuotasRequest DescribeClientQuotasResponse
    alter_client_quotas AlterClientQuotasRequest AlterClientQuotasResponse
    describe_user_scram_credentials DescribeUserScramCredentialsRequest
        DescribeUserScramCredentialsResponse
    alter_user_scram_credentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse
    describe_quorum DescribeQuorumRequest DescribeQuorumResponse
    update_features UpdateFeaturesRequest UpdateFeaturesResponse
    describe_cluster DescribeClusterRequest DescribeClusterResponse
    describe_producers DescribeProducersRequest DescribeProducersResponse
    unregister_broker UnregisterBrokerRequest UnregisterBrokerResponse
    describe_transactions DescribeTransactionsRequest DescribeTransactionsResponse
    list_transactions ListTransactionsRequest ListTransactionsResponse
    consumer_group_heartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse
    consumer_group_describe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse
    list_config_resources ListConfigResourcesRequest ListConfigResourcesResponse
    describe_topic_partitions DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse
    share_group_heartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse
    share_group_describe ShareGroupDescribeRequest ShareGroupDescribeResponse
    share_fetch ShareFetchRequest ShareFetchResponse
    share_acknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse
    add_raft_voter AddRaftVoterRequest AddRaftVoterResponse
    remove_raft_voter RemoveRaftVoterRequest RemoveRaftVoterResponse
    initialize_share_group_state InitializeShareGroupStateRequest InitializeShareGroupStateResponse
    read_share_group_state ReadShareGroupStateRequest ReadShareGroupStateResponse
    write_share_group_state WriteShareGroupStateRequest WriteShareGroupStateResponse
    delete_share_group_state DeleteShareGroupStateRequest DeleteShareGroupStateResponse
    read_share_group_state_summary ReadShareGroupStateSummaryRequest
        ReadShareGroupStateSummaryResponse
    streams_group_heartbeat StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse
    streams_group_describe StreamsGroupDescribeRequest StreamsGroupDescribeResponse
    describe_share_group_offsets DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
    alter_share_group_offsets AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse
    delete_share_group_offsets DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse
    unregister_controller UnregisterControllerRequest UnregisterControllerResponse
    vote VoteRequest VoteResponse
    begin_quorum_epoch BeginQuorumEpochRequest EpochResponse
    end_quorum_epoch EndQuorumEpochRequest EpochResponse
    alter_partition AlterPartitionRequest AlterPartitionResponse
    envelope EnvelopeRequest EnvelopeResponse
    fetch_snapshot FetchSnapshotRequest FetchSnapshotResponse
    broker_registration BrokerRegistrationRequest BrokerRegistrationResponse
    broker_heartbeat BrokerHeartbeatRequest BrokerHeartbeatResponse
    allocate_producer_ids AllocateProducerIdsRequest AllocateProducerIdsResponse
    controller_registration ControllerRegistrationRequest StatusResponse
    assign_replicas_to_dirs AssignReplicasToDirsRequest AssignReplicasToDirsResponse
    update_raft_voter UpdateRaftVoterRequest UpdateRaftVoterResponse
    found_quorum FoundQuorumRequest FoundQuorumResponse
}
