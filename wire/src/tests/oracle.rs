//! Checks every API in every version, and the quorum's control records, against the
//! `kafka-protocol` crate. Ringlog encodes a message, the crate decodes it, and the fields are
//! compared. The crate then encodes it, the bytes are compared, and Ringlog decodes it again.
//!
//! `kafka-protocol` trusts its input, so it is given nothing but our own well-formed bytes.

use std::fmt::Debug;

use fastrand::Rng;
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable};
use ringlog_simulation::seeds;

use super::arbitrary::{self, Arbitrary};
use super::tree::{NEWER, UNSPOKEN, tree};
use crate::api::*;
use crate::message::Message;
use crate::records::control;

const SEEDS: u64 = 20;
/// The tagged fields that only Ringlog has.
const OWN: &[&str] = &[
    "metadata_offset",
    "log_ends",
    "write_health",
    "unfit_dirs",
    "shards",
    "unreachable_brokers",
    "reached_brokers",
    "is_audited",
    "shard",
    "scram_user",
    "problems",
    "warnings",
    "expected_cluster_id",
    "node_id",
    "shared_commit",
    "usage",
    "include_plan",
    "plan",
    "questions",
    "coordinators",
    "findings",
    "hanging",
    "sender",
    "fingerprint",
    "include_http",
    "http_address",
    "http_has_tls",
    "include_growth",
    "producer_bytes",
    "growth",
    "lacks_controller",
];

fn check<Ours, Theirs>(version: i16)
where
    Ours: Message + Arbitrary + Debug + PartialEq,
    Theirs: Decodable + Encodable + Debug,
{
    check_with::<Ours, Theirs>(version, |_| {});
}

fn check_with<Ours, Theirs>(version: i16, prepare: impl Fn(&mut Ours))
where
    Ours: Message + Arbitrary + Debug + PartialEq,
    Theirs: Decodable + Encodable + Debug,
{
    for seed in seeds::chosen(SEEDS) {
        let mut ours: Ours =
            arbitrary::message(version, &mut Rng::with_seed(seed << 16 | version as u64));
        prepare(&mut ours);
        let mut bytes = Vec::new();
        ours.write(version, &mut bytes);

        let mut rest = bytes.as_slice();
        let read = Theirs::decode(&mut rest, version).expect("the oracle reads what we write");
        assert!(rest.is_empty(), "the oracle reads all of it");
        let mut their_tree = tree(&read);
        let mut our_tree = tree(&ours);
        our_tree.leave_out(&NEWER, &their_tree);
        our_tree.leave_out(OWN, &their_tree);
        if std::any::type_name::<Ours>().contains("FetchSnapshot") {
            their_tree.leave_out(&UNSPOKEN, &our_tree);
        }
        if std::any::type_name::<Ours>().contains("ApiVersionsRequest") {
            // These are the fields of v5, which Ringlog does not support.
            their_tree.leave_out(&["cluster_id", "node_id"], &our_tree);
        }
        assert_eq!(their_tree, our_tree, "v{version} seed {seed}");

        let mut written = Vec::new();
        read.encode(&mut written, version).expect("the oracle writes what it has read");
        assert_eq!(written, bytes, "v{version} seed {seed}: {ours:?}");
        assert_eq!(Ours::read(version, &written), Ok(ours), "v{version} seed {seed}");
    }
}

#[test]
fn api_versions_agrees() {
    use api_versions::{API, ApiVersionsRequest, ApiVersionsResponse};
    for version in API.versions() {
        check_with::<ApiVersionsRequest, theirs::ApiVersionsRequest>(version, |it| {
            it.expected_cluster_id.clear()
        });
        check_with::<ApiVersionsResponse, theirs::ApiVersionsResponse>(version, |it| {
            it.node_id = -1
        });
    }
}

#[test]
fn envelope_agrees() {
    check_with::<envelope::EnvelopeRequest, theirs::EnvelopeRequest>(0, |request| {
        request.is_audited = false;
    });
    let without_own_field = |it: &mut envelope::EnvelopeResponse| it.metadata_offset = -1;
    check_with::<_, theirs::EnvelopeResponse>(0, without_own_field);
}

#[test]
fn broker_heartbeat_agrees() {
    let without_own_fields = |it: &mut broker_heartbeat::BrokerHeartbeatRequest| {
        (it.log_ends, it.usage) = Default::default();
        it.scram_user.clear();
    };
    for version in 0..=1 {
        check_with::<_, theirs::BrokerHeartbeatRequest>(version, without_own_fields);
        check::<broker_heartbeat::BrokerHeartbeatResponse, theirs::BrokerHeartbeatResponse>(
            version,
        );
    }
}

#[test]
fn fetch_agrees() {
    let without_own_field = |it: &mut fetch::FetchRequest| it.shared_commit = Default::default();
    for version in fetch::API.versions() {
        check_with::<_, theirs::FetchRequest>(version, without_own_field);
        check::<fetch::FetchResponse, theirs::FetchResponse>(version);
    }
}

#[test]
fn list_partition_reassignments_agrees() {
    use list_partition_reassignments::{
        ListPartitionReassignmentsRequest as Request,
        ListPartitionReassignmentsResponse as Response,
    };
    check_with::<Request, theirs::ListPartitionReassignmentsRequest>(0, |it| {
        it.include_plan = false
    });
    check_with::<Response, theirs::ListPartitionReassignmentsResponse>(0, |it| {
        it.plan = Default::default()
    });
}

#[test]
fn describe_cluster_agrees() {
    use describe_cluster::*;
    for version in API.versions() {
        check_with::<DescribeClusterRequest, theirs::DescribeClusterRequest>(version, |it| {
            it.include_http = false;
        });
        check_with::<DescribeClusterResponse, theirs::DescribeClusterResponse>(version, |it| {
            it.http_address.clear();
            it.http_has_tls = false;
        });
    }
}

#[test]
fn describe_producers_agrees() {
    use describe_producers::*;
    check::<DescribeProducersRequest, theirs::DescribeProducersRequest>(0);
    check_with::<DescribeProducersResponse, theirs::DescribeProducersResponse>(0, |it| {
        let partitions = it.topics.iter_mut().flat_map(|it| &mut it.partitions);
        for it in partitions.flat_map(|it| &mut it.active_producers) {
            it.hanging = -1;
        }
    });
}

#[test]
fn list_transactions_agrees() {
    use list_transactions::*;
    for version in API.versions() {
        check_with::<ListTransactionsRequest, theirs::ListTransactionsRequest>(version, |it| {
            it.questions.clear();
            it.coordinators.clear();
        });
        check_with::<ListTransactionsResponse, theirs::ListTransactionsResponse>(version, |it| {
            it.findings.clear();
        });
    }
}

#[test]
fn write_txn_markers_agrees() {
    use write_txn_markers::*;
    check_with::<WriteTxnMarkersRequest, theirs::WriteTxnMarkersRequest>(1, |it| {
        for it in &mut it.markers {
            it.sender = 0;
        }
    });
    check_with::<WriteTxnMarkersResponse, theirs::WriteTxnMarkersResponse>(1, |it| {
        let topics = it.markers.iter_mut().flat_map(|it| &mut it.topics);
        for it in topics.flat_map(|it| &mut it.partitions) {
            it.fingerprint = 0;
        }
    });
}

#[test]
fn alter_replica_log_dirs_agrees() {
    use alter_replica_log_dirs::*;
    for version in API.versions() {
        check_with::<AlterReplicaLogDirsRequest, theirs::AlterReplicaLogDirsRequest>(
            version,
            |it| it.shard = -1,
        );
        check::<AlterReplicaLogDirsResponse, theirs::AlterReplicaLogDirsResponse>(version);
    }
}

#[test]
fn describe_log_dirs_agrees() {
    let without_own_fields = |it: &mut describe_log_dirs::DescribeLogDirsResponse| {
        (it.write_health, it.problems, it.warnings) = Default::default();
        it.unfit_dirs.clear();
        it.shards.clear();
        it.unreachable_brokers.clear();
        it.reached_brokers.clear();
        for result in &mut it.results {
            result.producer_bytes = -1;
            let partitions = result.topics.iter_mut().flat_map(|it| &mut it.partitions);
            partitions.for_each(|it| it.growth = Default::default());
        }
    };
    // The oracle's schemas end at 4; version 5 is in `golden`.
    for version in 1..=4 {
        check_with::<describe_log_dirs::DescribeLogDirsRequest, theirs::DescribeLogDirsRequest>(
            version,
            |it| it.include_growth = false,
        );
        check_with::<_, theirs::DescribeLogDirsResponse>(version, without_own_fields);
    }
}

#[test]
fn metadata_agrees() {
    use metadata::*;
    for version in API.versions() {
        check::<MetadataRequest, theirs::MetadataRequest>(version);
        check_with::<MetadataResponse, theirs::MetadataResponse>(version, |it| {
            it.lacks_controller = false;
        });
    }
}

macro_rules! apis {
    ($($test:ident: $module:ident $request:ident $response:ident $versions:expr;)*) => {$(
        #[test]
        fn $test() {
            for version in $versions {
                assert!($module::API.serves(version));
                check::<$module::$request, theirs::$request>(version);
                check::<$module::$response, theirs::$response>(version);
            }
        }
    )*};
}

apis! {
    produce_agrees: produce ProduceRequest ProduceResponse produce::API.versions();
    // The oracle's schemas end at 10; version 11 is in `golden`.
    list_offsets_agrees: list_offsets ListOffsetsRequest ListOffsetsResponse 1..=10;
    broker_registration_agrees: broker_registration
        BrokerRegistrationRequest BrokerRegistrationResponse
        broker_registration::API.versions();
    alter_partition_agrees: alter_partition
        AlterPartitionRequest AlterPartitionResponse
        alter_partition::API.versions();
    allocate_producer_ids_agrees: allocate_producer_ids
        AllocateProducerIdsRequest AllocateProducerIdsResponse
        allocate_producer_ids::API.versions();
    fetch_snapshot_agrees: fetch_snapshot
        FetchSnapshotRequest FetchSnapshotResponse
        fetch_snapshot::API.versions();
    assign_replicas_to_dirs_agrees: assign_replicas_to_dirs
        AssignReplicasToDirsRequest AssignReplicasToDirsResponse
        assign_replicas_to_dirs::API.versions();
    create_topics_agrees: create_topics CreateTopicsRequest CreateTopicsResponse
        create_topics::API.versions();
    delete_topics_agrees: delete_topics DeleteTopicsRequest DeleteTopicsResponse
        delete_topics::API.versions();
    init_producer_id_agrees: init_producer_id InitProducerIdRequest InitProducerIdResponse
        init_producer_id::API.versions();
    describe_configs_agrees: describe_configs DescribeConfigsRequest DescribeConfigsResponse
        describe_configs::API.versions();
    alter_configs_agrees: alter_configs AlterConfigsRequest AlterConfigsResponse
        alter_configs::API.versions();
    incremental_alter_configs_agrees: incremental_alter_configs IncrementalAlterConfigsRequest
        IncrementalAlterConfigsResponse incremental_alter_configs::API.versions();
    list_config_resources_agrees: list_config_resources ListConfigResourcesRequest
        ListConfigResourcesResponse list_config_resources::API.versions();
    create_partitions_agrees: create_partitions CreatePartitionsRequest CreatePartitionsResponse
        create_partitions::API.versions();
    describe_topic_partitions_agrees: describe_topic_partitions
        DescribeTopicPartitionsRequest
        DescribeTopicPartitionsResponse
        describe_topic_partitions::API.versions();
    find_coordinator_agrees: find_coordinator FindCoordinatorRequest FindCoordinatorResponse
        find_coordinator::API.versions();
    describe_quorum_agrees: describe_quorum DescribeQuorumRequest DescribeQuorumResponse
        describe_quorum::API.versions();
    update_features_agrees: update_features UpdateFeaturesRequest UpdateFeaturesResponse
        update_features::API.versions();
    sasl_handshake_agrees: sasl_handshake SaslHandshakeRequest SaslHandshakeResponse
        sasl_handshake::API.versions();
    sasl_authenticate_agrees: sasl_authenticate SaslAuthenticateRequest SaslAuthenticateResponse
        sasl_authenticate::API.versions();
    describe_acls_agrees: describe_acls DescribeAclsRequest DescribeAclsResponse
        describe_acls::API.versions();
    create_acls_agrees: create_acls CreateAclsRequest CreateAclsResponse
        create_acls::API.versions();
    delete_acls_agrees: delete_acls DeleteAclsRequest DeleteAclsResponse
        delete_acls::API.versions();
    create_delegation_token_agrees: create_delegation_token CreateDelegationTokenRequest
        CreateDelegationTokenResponse create_delegation_token::API.versions();
    renew_delegation_token_agrees: renew_delegation_token RenewDelegationTokenRequest
        RenewDelegationTokenResponse renew_delegation_token::API.versions();
    expire_delegation_token_agrees: expire_delegation_token ExpireDelegationTokenRequest
        ExpireDelegationTokenResponse expire_delegation_token::API.versions();
    describe_delegation_token_agrees: describe_delegation_token DescribeDelegationTokenRequest
        DescribeDelegationTokenResponse describe_delegation_token::API.versions();
    describe_client_quotas_agrees: describe_client_quotas DescribeClientQuotasRequest
        DescribeClientQuotasResponse describe_client_quotas::API.versions();
    alter_client_quotas_agrees: alter_client_quotas AlterClientQuotasRequest
        AlterClientQuotasResponse alter_client_quotas::API.versions();
    describe_user_scram_credentials_agrees: describe_user_scram_credentials
        DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse
        describe_user_scram_credentials::API.versions();
    alter_user_scram_credentials_agrees: alter_user_scram_credentials
        AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse
        alter_user_scram_credentials::API.versions();
    elect_leaders_agrees: elect_leaders ElectLeadersRequest ElectLeadersResponse
        elect_leaders::API.versions();
    alter_partition_reassignments_agrees: alter_partition_reassignments
        AlterPartitionReassignmentsRequest
        AlterPartitionReassignmentsResponse
        alter_partition_reassignments::API.versions();
    delete_records_agrees: delete_records DeleteRecordsRequest DeleteRecordsResponse
        delete_records::API.versions();
    offset_for_leader_epoch_agrees: offset_for_leader_epoch OffsetForLeaderEpochRequest
        OffsetForLeaderEpochResponse offset_for_leader_epoch::API.versions();
    join_group_agrees: join_group JoinGroupRequest JoinGroupResponse join_group::API.versions();
    sync_group_agrees: sync_group SyncGroupRequest SyncGroupResponse sync_group::API.versions();
    heartbeat_agrees: heartbeat HeartbeatRequest HeartbeatResponse heartbeat::API.versions();
    leave_group_agrees: leave_group LeaveGroupRequest LeaveGroupResponse
        leave_group::API.versions();
    list_groups_agrees: list_groups ListGroupsRequest ListGroupsResponse
        list_groups::API.versions();
    describe_groups_agrees: describe_groups DescribeGroupsRequest DescribeGroupsResponse
        describe_groups::API.versions();
    offset_delete_agrees: offset_delete OffsetDeleteRequest OffsetDeleteResponse
        offset_delete::API.versions();
    consumer_group_heartbeat_agrees: consumer_group_heartbeat ConsumerGroupHeartbeatRequest
        ConsumerGroupHeartbeatResponse consumer_group_heartbeat::API.versions();
    consumer_group_describe_agrees: consumer_group_describe ConsumerGroupDescribeRequest
        ConsumerGroupDescribeResponse consumer_group_describe::API.versions();
    add_partitions_to_txn_agrees: add_partitions_to_txn AddPartitionsToTxnRequest
        AddPartitionsToTxnResponse add_partitions_to_txn::API.versions();
    add_offsets_to_txn_agrees: add_offsets_to_txn AddOffsetsToTxnRequest AddOffsetsToTxnResponse
        add_offsets_to_txn::API.versions();
    end_txn_agrees: end_txn EndTxnRequest EndTxnResponse end_txn::API.versions();
    describe_transactions_agrees: describe_transactions DescribeTransactionsRequest
        DescribeTransactionsResponse describe_transactions::API.versions();
    // The oracle's schemas end here; the versions after them are in `kafka` and `golden`.
    offset_commit_agrees: offset_commit OffsetCommitRequest OffsetCommitResponse 2..=9;
    offset_fetch_agrees: offset_fetch OffsetFetchRequest OffsetFetchResponse 1..=9;
    delete_groups_agrees: delete_groups DeleteGroupsRequest DeleteGroupsResponse 0..=2;
    txn_offset_commit_agrees: txn_offset_commit TxnOffsetCommitRequest TxnOffsetCommitResponse
        0..=5;
}

#[test]
fn the_consumer_protocol_agrees() {
    use crate::consumer_protocol::*;
    for version in 0..=VERSION_MAX {
        check::<ConsumerProtocolSubscription, theirs::ConsumerProtocolSubscription>(version);
        check::<ConsumerProtocolAssignment, theirs::ConsumerProtocolAssignment>(version);
    }
}

#[test]
fn control_records_agree() {
    // The oracle reads voters in the version that the message's own field names.
    for version in 0..=1 {
        check_with::<control::LeaderChangeMessage, theirs::LeaderChangeMessage>(version, |ours| {
            ours.version = version;
        });
    }
    check::<control::SnapshotHeaderRecord, theirs::SnapshotHeaderRecord>(0);
    check::<control::SnapshotFooterRecord, theirs::SnapshotFooterRecord>(0);
    check::<control::KRaftVersionRecord, theirs::KRaftVersionRecord>(0);
    check_with::<control::VotersRecord, theirs::VotersRecord>(0, |ours| ours.version = 0);
}

#[test]
fn headers_agree() {
    use crate::header::{RequestHeader, begin_response};
    for api in API_LIST {
        for version in api.versions() {
            let flexible = api.is_flexible(version);
            let header = RequestHeader {
                key: api.key,
                version,
                correlation_id: -7,
                client_id: (version != api.min).then_some("client"),
            };
            let mut bytes = Vec::new();
            header.encode(flexible, &mut bytes);
            let mut rest = bytes.as_slice();
            let read = theirs::RequestHeader::decode(&mut rest, 1 + i16::from(flexible));
            let read = read.expect("the oracle reads our header");
            assert!(rest.is_empty());
            assert_eq!(read.request_api_key, api.key);
            assert_eq!(read.request_api_version, version);
            assert_eq!(read.correlation_id, -7);
            assert_eq!(read.client_id.as_deref(), header.client_id);
            bytes.push(99);
            assert_eq!(RequestHeader::parse(api, &bytes), Ok((header, &[99][..])));

            // The oracle's schemas are older than these APIs.
            if api.name.starts_with("Streams") || api.name == "UnregisterController" {
                continue;
            }
            let key = theirs::ApiKey::try_from(api.key).expect("a key of Kafka's");
            assert_eq!(key.request_header_version(version), 1 + i16::from(flexible));
            let mut bytes = Vec::new();
            begin_response(api, version, 5, &mut bytes);
            let mut rest = &bytes[4..];
            let form = key.response_header_version(version);
            let read = theirs::ResponseHeader::decode(&mut rest, form).expect("our header");
            assert!(rest.is_empty());
            assert_eq!(read.correlation_id, 5);
        }
    }
}
