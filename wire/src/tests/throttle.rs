//! Checks [`crate::throttle`] against the declarations of all responses.

use fastrand::Rng;

use super::arbitrary::{self, Arbitrary};
use crate::api::*;
use crate::message::Message;
use crate::value::Value;
use crate::{frame, header, throttle};

const THROTTLE_MS: i32 = 0x1234_5678;

/// The fields of a response, and separately its throttle time if it declares one.
fn split(response: &impl Message) -> (Vec<Value<'_>>, Option<Value<'_>>) {
    let Value::Struct(fields) = response.describe() else { panic!("a message is a struct") };
    let time = fields.iter().find(|field| field.0 == "throttle_time_ms").map(|it| it.1.clone());
    let others = fields.into_iter().filter(|field| field.0 != "throttle_time_ms");
    (others.map(|field| field.1).collect(), time)
}

fn check<R: Message + Arbitrary>(api: &Api) -> i16 {
    let mut rng = Rng::with_seed(api.key as u64);
    for version in api.versions().flat_map(|version| [version; 20]) {
        let mut bytes = Vec::new();
        let start = header::begin_response(api, version, 7, &mut bytes);
        let body_at = bytes.len();
        arbitrary::message::<R>(version, &mut rng).write(version, &mut bytes);
        frame::end(&mut bytes, start, 0);
        let before = R::read(version, &bytes[body_at..]).unwrap();
        let expected = match throttle::field(api, version, &mut bytes) {
            Some(field) => {
                *field = THROTTLE_MS.to_be_bytes();
                Some(THROTTLE_MS.into())
            }
            // A version without the field always has the default.
            None => split(&before).1.map(|_| 0.into()),
        };
        let after = R::read(version, &bytes[body_at..]).unwrap();
        assert_eq!(split(&after), (split(&before).0, expected), "{} v{version}", api.name);
    }
    api.key
}

macro_rules! responses {
    ($($module:ident $response:ty,)*) => {
        #[test]
        fn the_throttle_time_is_found_in_every_version_that_has_it() {
            let checked = [$(check::<$response>(&$module::API)),*];
            assert!(API_LIST.iter().map(|api| api.key).eq(checked));
        }
    };
}

responses! {
    produce produce::ProduceResponse,
    fetch fetch::FetchResponse,
    list_offsets list_offsets::ListOffsetsResponse,
    metadata metadata::MetadataResponse,
    offset_commit offset_commit::OffsetCommitResponse,
    offset_fetch offset_fetch::OffsetFetchResponse,
    find_coordinator find_coordinator::FindCoordinatorResponse,
    join_group join_group::JoinGroupResponse,
    heartbeat heartbeat::HeartbeatResponse,
    leave_group leave_group::LeaveGroupResponse,
    sync_group sync_group::SyncGroupResponse,
    describe_groups describe_groups::DescribeGroupsResponse,
    list_groups list_groups::ListGroupsResponse,
    sasl_handshake sasl_handshake::SaslHandshakeResponse,
    api_versions api_versions::ApiVersionsResponse,
    create_topics create_topics::CreateTopicsResponse,
    delete_topics delete_topics::DeleteTopicsResponse,
    delete_records delete_records::DeleteRecordsResponse,
    init_producer_id init_producer_id::InitProducerIdResponse,
    offset_for_leader_epoch offset_for_leader_epoch::OffsetForLeaderEpochResponse,
    add_partitions_to_txn add_partitions_to_txn::AddPartitionsToTxnResponse,
    add_offsets_to_txn add_offsets_to_txn::AddOffsetsToTxnResponse,
    end_txn end_txn::EndTxnResponse,
    write_txn_markers write_txn_markers::WriteTxnMarkersResponse,
    txn_offset_commit txn_offset_commit::TxnOffsetCommitResponse,
    describe_acls describe_acls::DescribeAclsResponse,
    create_acls create_acls::CreateAclsResponse,
    delete_acls delete_acls::DeleteAclsResponse,
    describe_configs describe_configs::DescribeConfigsResponse,
    alter_configs alter_configs::AlterConfigsResponse,
    alter_replica_log_dirs alter_replica_log_dirs::AlterReplicaLogDirsResponse,
    describe_log_dirs describe_log_dirs::DescribeLogDirsResponse,
    sasl_authenticate sasl_authenticate::SaslAuthenticateResponse,
    create_partitions create_partitions::CreatePartitionsResponse,
    create_delegation_token create_delegation_token::CreateDelegationTokenResponse,
    renew_delegation_token renew_delegation_token::RenewDelegationTokenResponse,
    expire_delegation_token expire_delegation_token::ExpireDelegationTokenResponse,
    describe_delegation_token describe_delegation_token::DescribeDelegationTokenResponse,
    delete_groups delete_groups::DeleteGroupsResponse,
    elect_leaders elect_leaders::ElectLeadersResponse,
    incremental_alter_configs incremental_alter_configs::IncrementalAlterConfigsResponse,
    alter_partition_reassignments
        alter_partition_reassignments::AlterPartitionReassignmentsResponse,
    list_partition_reassignments list_partition_reassignments::ListPartitionReassignmentsResponse,
    offset_delete offset_delete::OffsetDeleteResponse,
    describe_client_quotas describe_client_quotas::DescribeClientQuotasResponse,
    alter_client_quotas alter_client_quotas::AlterClientQuotasResponse,
    describe_user_scram_credentials
        describe_user_scram_credentials::DescribeUserScramCredentialsResponse,
    alter_user_scram_credentials alter_user_scram_credentials::AlterUserScramCredentialsResponse,
    describe_quorum describe_quorum::DescribeQuorumResponse,
    update_features update_features::UpdateFeaturesResponse,
    describe_cluster describe_cluster::DescribeClusterResponse,
    describe_producers describe_producers::DescribeProducersResponse,
    unregister_broker quorum::StatusResponse,
    describe_transactions describe_transactions::DescribeTransactionsResponse,
    list_transactions list_transactions::ListTransactionsResponse,
    consumer_group_heartbeat consumer_group_heartbeat::ConsumerGroupHeartbeatResponse,
    consumer_group_describe consumer_group_describe::ConsumerGroupDescribeResponse,
    list_config_resources list_config_resources::ListConfigResourcesResponse,
    describe_topic_partitions describe_topic_partitions::DescribeTopicPartitionsResponse,
    share_group_heartbeat share_group_heartbeat::ShareGroupHeartbeatResponse,
    share_group_describe share_group_describe::ShareGroupDescribeResponse,
    share_fetch share_fetch::ShareFetchResponse,
    share_acknowledge share_acknowledge::ShareAcknowledgeResponse,
    add_raft_voter quorum::StatusResponse,
    remove_raft_voter quorum::StatusResponse,
    initialize_share_group_state initialize_share_group_state::InitializeShareGroupStateResponse,
    read_share_group_state read_share_group_state::ReadShareGroupStateResponse,
    write_share_group_state write_share_group_state::WriteShareGroupStateResponse,
    delete_share_group_state delete_share_group_state::DeleteShareGroupStateResponse,
    read_share_group_state_summary
        read_share_group_state_summary::ReadShareGroupStateSummaryResponse,
    streams_group_heartbeat streams_group_heartbeat::StreamsGroupHeartbeatResponse,
    streams_group_describe streams_group_describe::StreamsGroupDescribeResponse,
    describe_share_group_offsets describe_share_group_offsets::DescribeShareGroupOffsetsResponse,
    alter_share_group_offsets alter_share_group_offsets::AlterShareGroupOffsetsResponse,
    delete_share_group_offsets delete_share_group_offsets::DeleteShareGroupOffsetsResponse,
    unregister_controller quorum::StatusResponse,
}
