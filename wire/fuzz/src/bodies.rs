//! Dispatches request and response bodies by API key. Each line of [`bodies!`] is one API.
//!
//! Invariant: every API in `api::API_LIST` has a line. `tests/corpus.rs` checks it.

use ringlog_wire::DecodeError;
use ringlog_wire::api;
use ringlog_wire::message::Message;

/// Who sends the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The client.
    Request,
    /// The broker.
    Response,
}

macro_rules! bodies {
    ($($module:ident $request:ident $response:ident;)*) => {
        /// The keys of all listed APIs.
        pub const KEYS: &[i16] = &[$(api::$module::API.key),*];

        /// Decodes a body, encodes it, decodes it again and compares. Returns the encoded bytes.
        pub fn recode(
            side: Side,
            key: i16,
            version: i16,
            body: &[u8],
        ) -> Result<Vec<u8>, DecodeError> {
            match side {
                $(Side::Request if key == api::$module::API.key => {
                    again::<api::$module::$request>(version, body)
                })*
                $(Side::Response if key == api::$module::API.key => {
                    again::<api::$module::$response>(version, body)
                })*
                _ => panic!("API {key} has no line in {}", file!()),
            }
        }

        /// Converts a body to another version, keeping the fields that both have. Without a body,
        /// encodes the default message.
        pub fn convert(side: Side, key: i16, from: Option<(i16, &[u8])>, to: i16) -> Vec<u8> {
            match side {
                $(Side::Request if key == api::$module::API.key => {
                    other::<api::$module::$request>(from, to)
                })*
                $(Side::Response if key == api::$module::API.key => {
                    other::<api::$module::$response>(from, to)
                })*
                _ => panic!("API {key} has no line in {}", file!()),
            }
        }
    };
}

bodies! {
    produce ProduceRequest ProduceResponse;
    fetch FetchRequest FetchResponse;
    list_offsets ListOffsetsRequest ListOffsetsResponse;
    metadata MetadataRequest MetadataResponse;
    find_coordinator FindCoordinatorRequest FindCoordinatorResponse;
    api_versions ApiVersionsRequest ApiVersionsResponse;
    create_topics CreateTopicsRequest CreateTopicsResponse;
    delete_topics DeleteTopicsRequest DeleteTopicsResponse;
    delete_records DeleteRecordsRequest DeleteRecordsResponse;
    init_producer_id InitProducerIdRequest InitProducerIdResponse;
    offset_for_leader_epoch OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse;
    alter_replica_log_dirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse;
    describe_log_dirs DescribeLogDirsRequest DescribeLogDirsResponse;
    create_partitions CreatePartitionsRequest CreatePartitionsResponse;
    elect_leaders ElectLeadersRequest ElectLeadersResponse;
    alter_partition_reassignments
        AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse;
    list_partition_reassignments
        ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse;
    describe_quorum DescribeQuorumRequest DescribeQuorumResponse;
    update_features UpdateFeaturesRequest UpdateFeaturesResponse;
    sasl_handshake SaslHandshakeRequest SaslHandshakeResponse;
    sasl_authenticate SaslAuthenticateRequest SaslAuthenticateResponse;
    describe_acls DescribeAclsRequest DescribeAclsResponse;
    create_acls CreateAclsRequest CreateAclsResponse;
    delete_acls DeleteAclsRequest DeleteAclsResponse;
    create_delegation_token CreateDelegationTokenRequest CreateDelegationTokenResponse;
    renew_delegation_token RenewDelegationTokenRequest RenewDelegationTokenResponse;
    expire_delegation_token ExpireDelegationTokenRequest ExpireDelegationTokenResponse;
    describe_delegation_token DescribeDelegationTokenRequest DescribeDelegationTokenResponse;
    describe_client_quotas DescribeClientQuotasRequest DescribeClientQuotasResponse;
    alter_client_quotas AlterClientQuotasRequest AlterClientQuotasResponse;
    describe_user_scram_credentials DescribeUserScramCredentialsRequest
        DescribeUserScramCredentialsResponse;
    alter_user_scram_credentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse;
    describe_cluster DescribeClusterRequest DescribeClusterResponse;
    describe_configs DescribeConfigsRequest DescribeConfigsResponse;
    alter_configs AlterConfigsRequest AlterConfigsResponse;
    incremental_alter_configs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse;
    list_config_resources ListConfigResourcesRequest ListConfigResourcesResponse;
    describe_producers DescribeProducersRequest DescribeProducersResponse;
    describe_topic_partitions DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse;
    offset_commit OffsetCommitRequest OffsetCommitResponse;
    offset_fetch OffsetFetchRequest OffsetFetchResponse;
    join_group JoinGroupRequest JoinGroupResponse;
    heartbeat HeartbeatRequest HeartbeatResponse;
    leave_group LeaveGroupRequest LeaveGroupResponse;
    sync_group SyncGroupRequest SyncGroupResponse;
    describe_groups DescribeGroupsRequest DescribeGroupsResponse;
    list_groups ListGroupsRequest ListGroupsResponse;
    add_partitions_to_txn AddPartitionsToTxnRequest AddPartitionsToTxnResponse;
    add_offsets_to_txn AddOffsetsToTxnRequest AddOffsetsToTxnResponse;
    end_txn EndTxnRequest EndTxnResponse;
    write_txn_markers WriteTxnMarkersRequest WriteTxnMarkersResponse;
    txn_offset_commit TxnOffsetCommitRequest TxnOffsetCommitResponse;
    delete_groups DeleteGroupsRequest DeleteGroupsResponse;
    offset_delete OffsetDeleteRequest OffsetDeleteResponse;
    describe_transactions DescribeTransactionsRequest DescribeTransactionsResponse;
    list_transactions ListTransactionsRequest ListTransactionsResponse;
    consumer_group_heartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse;
    consumer_group_describe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse;
    share_group_heartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse;
    share_group_describe ShareGroupDescribeRequest ShareGroupDescribeResponse;
    share_fetch ShareFetchRequest ShareFetchResponse;
    share_acknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse;
    initialize_share_group_state InitializeShareGroupStateRequest InitializeShareGroupStateResponse;
    read_share_group_state ReadShareGroupStateRequest ReadShareGroupStateResponse;
    write_share_group_state WriteShareGroupStateRequest WriteShareGroupStateResponse;
    delete_share_group_state DeleteShareGroupStateRequest DeleteShareGroupStateResponse;
    read_share_group_state_summary
        ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse;
    streams_group_heartbeat StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse;
    streams_group_describe StreamsGroupDescribeRequest StreamsGroupDescribeResponse;
    describe_share_group_offsets DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse;
    alter_share_group_offsets AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse;
    delete_share_group_offsets DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse;
    unregister_broker UnregisterBrokerRequest UnregisterBrokerResponse;
    unregister_controller UnregisterControllerRequest UnregisterControllerResponse;
    add_raft_voter AddRaftVoterRequest AddRaftVoterResponse;
    remove_raft_voter RemoveRaftVoterRequest RemoveRaftVoterResponse;
}

fn again<M: Message + PartialEq + std::fmt::Debug>(
    version: i16,
    body: &[u8],
) -> Result<Vec<u8>, DecodeError> {
    let message = M::read(version, body)?;
    assert!(message.fits(version), "what a version can say fits it");
    let mut out = Vec::new();
    message.write(version, &mut out);
    match M::read(version, &out) {
        Ok(again) if again == message => {}
        // A quota may be NaN, which is not equal to itself.
        Ok(again) => assert_eq!(format!("{again:?}"), format!("{message:?}")),
        // The memory allowance can shrink, since trailing bytes and unknown tags were dropped.
        Err(error) => assert_eq!(error, DecodeError::Allowance),
    }
    Ok(out)
}

fn other<M: Message>(from: Option<(i16, &[u8])>, to: i16) -> Vec<u8> {
    let read = from.and_then(|(version, body)| M::read(version, body).ok());
    let mut out = Vec::new();
    read.unwrap_or_default().write(to, &mut out);
    out
}
