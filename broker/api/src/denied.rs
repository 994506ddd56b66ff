//! The responses for a client that lacks the right on the cluster that an API needs.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::allocate_producer_ids::AllocateProducerIdsResponse;
use ringlog_wire::api::alter_partition::AlterPartitionResponse;
use ringlog_wire::api::assign_replicas_to_dirs::AssignReplicasToDirsResponse;
use ringlog_wire::api::broker_heartbeat::BrokerHeartbeatResponse;
use ringlog_wire::api::broker_registration::BrokerRegistrationResponse;
use ringlog_wire::api::describe_acls::DescribeAclsResponse;
use ringlog_wire::api::describe_client_quotas::DescribeClientQuotasResponse;
use ringlog_wire::api::describe_cluster::DescribeClusterResponse;
use ringlog_wire::api::describe_log_dirs::DescribeLogDirsResponse;
use ringlog_wire::api::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use ringlog_wire::api::envelope::EnvelopeResponse;
use ringlog_wire::api::fetch::FetchResponse;
use ringlog_wire::api::fetch_snapshot::FetchSnapshotResponse;
use ringlog_wire::api::list_config_resources::ListConfigResourcesResponse;
use ringlog_wire::api::quorum::{EpochResponse, StatusResponse};
use ringlog_wire::api::update_raft_voter::UpdateRaftVoterResponse;
use ringlog_wire::api::vote::VoteResponse;
use ringlog_wire::mirror::DescribeMirrorsResponse;

use super::{HandlerOutcome, Request, forward};
use crate::guard::message_of;

/// The error of all these responses.
pub const CODE: ErrorCode = ErrorCode::ClusterAuthorizationFailed;

fn message() -> Option<String> {
    Some(message_of(CODE).into())
}

/// For an API that brokers forward.
pub fn forwarded(request: &Request<'_>) -> HandlerOutcome {
    forward::refusal(request, CODE, message_of(CODE))
        .map_or_else(HandlerOutcome::from, HandlerOutcome::Respond)
}

/// For an API that has no response.
pub fn close(request: &Request<'_>) -> HandlerOutcome {
    HandlerOutcome::Close(format!("{} needs ClusterAction on the cluster", request.api.name))
}

/// Defines the refusals whose response has one error code for the whole request.
macro_rules! whole {
    ($($name:ident: $response:ident { $($field:ident: $value:expr),* })*) => {$(
        #[doc = concat!("For an API that answers with a [`", stringify!($response), "`].")]
        pub fn $name(request: &Request<'_>) -> HandlerOutcome {
            let response = $response { error_code: CODE, $($field: $value,)* ..Default::default() };
            HandlerOutcome::Respond(request.response_target().respond(&response))
        }
    )*};
}

whole! {
    alter_partition: AlterPartitionResponse {}
    assign_directories: AssignReplicasToDirsResponse {}
    describe_acls: DescribeAclsResponse { error_message: message() }
    describe_cluster: DescribeClusterResponse { error_message: message() }
    describe_log_dirs: DescribeLogDirsResponse {}
    describe_mirrors: DescribeMirrorsResponse {}
    describe_quotas: DescribeClientQuotasResponse { error_message: message(), entries: None }
    envelope: EnvelopeResponse {}
    epoch: EpochResponse {}
    fetch: FetchResponse {}
    fetch_snapshot: FetchSnapshotResponse {}
    heartbeat: BrokerHeartbeatResponse {}
    list_config_resources: ListConfigResourcesResponse {}
    producer_ids: AllocateProducerIdsResponse {}
    register_broker: BrokerRegistrationResponse {}
    status: StatusResponse { error_message: message() }
    update_voter: UpdateRaftVoterResponse {}
    vote: VoteResponse {}
}

/// For DescribeUserScramCredentials. Kafka does not answer a request for all users at all.
pub fn describe_users(request: &Request<'_>) -> HandlerOutcome {
    let count =
        |body: &DescribeUserScramCredentialsRequest| body.users.as_ref().map_or(0, Vec::len);
    request.respond_bounded(count, |body| {
        let users = body.users.into_iter().flatten();
        let results = users.map(|user| DescribeUserScramCredentialsResult {
            user: user.name.into(),
            error_code: CODE,
            error_message: message(),
            credential_infos: Vec::new(),
        });
        DescribeUserScramCredentialsResponse {
            throttle_time_ms: 0,
            error_code: CODE,
            error_message: message(),
            results: results.collect(),
        }
    })
}
