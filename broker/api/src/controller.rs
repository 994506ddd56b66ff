//! The handlers of the controller listener. Each decodes a request, lets the quorum or the active
//! controller decide, and encodes the response. The rules are in [`ringlog_controller::quorum`] and
//! [`ringlog_controller::decisions`].

use std::collections::BTreeMap;

use ringlog_controller::decisions::alter::{AlterConfigOp, ConfigChanges, ResourceChange};
use ringlog_controller::decisions::users::NodeUsers;
use ringlog_controller::decisions::{Batches, Controller, ControllerNode};
use ringlog_controller::quorum::{ReplicaKey, VoterChange};
use ringlog_ids::WallTime;
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_metadata::image::Voter;
use ringlog_metadata::{MetadataError, bootstrap};
use ringlog_shard::panics::{self, CaughtPanic};
use ringlog_wire::api::add_raft_voter::AddRaftVoterRequest;
use ringlog_wire::api::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ringlog_wire::api::alter_configs::AlterConfigsRequest;
use ringlog_wire::api::alter_partition::AlterPartitionResponse;
use ringlog_wire::api::assign_replicas_to_dirs::AssignReplicasToDirsResponse;
use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ringlog_wire::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ringlog_wire::api::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, ENDPOINTS_CONTROLLERS,
};
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::api::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ringlog_wire::api::quorum::{Listener, StatusResponse};
use ringlog_wire::api::remove_raft_voter::RemoveRaftVoterRequest;
use ringlog_wire::api::unregister_broker::UnregisterBrokerRequest;
use ringlog_wire::api::unregister_controller::UnregisterControllerRequest;
use ringlog_wire::api::update_raft_voter::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};
use ringlog_wire::message::Message;
use ringlog_wire::{DecodeError, ErrorCode, Uuid, throttle};

use super::{Request, config_results};
use crate::guard::AccessPolicy;

/// The most listeners that a voter may have.
const VOTER_LISTENERS_MAX: usize = 64;
/// The longest listener name and host name of a voter.
const NAME_BYTES_MAX: usize = 255;

/// What a handler works with, and what it has learned about brokers.
pub struct ControllerCall<'a> {
    /// Handlers change it only through [`ControllerCall::try_decide`] and
    /// [`ControllerCall::change_quorum`], which know what a panic leaves behind.
    node: &'a mut ControllerNode,
    /// What clients may do, according to the committed ACLs.
    pub policy: AccessPolicy<'a>,
    /// Collects the SCRAM users that nodes need.
    pub(crate) node_users: &'a dyn Fn() -> NodeUsers,
    now_ms: i64,
    /// The wall clock.
    pub(crate) wall_time: WallTime,
    pub(crate) new_uuid: fn() -> Uuid,
    /// A broker that has sent a valid heartbeat.
    pub alive: Option<i32>,
    /// A broker whose id another process has tried to register.
    pub suspect: Option<i32>,
    /// The error codes in the response to an administrative request, with the request's API.
    pub errors: Option<(&'static ringlog_wire::api::Api, Vec<ErrorCode>)>,
    /// The panic of a decision, until [`ControllerCall::contain`] takes it.
    failed_decision: Option<CaughtPanic>,
}

/// The result of a handler. The responses are whole frames.
pub enum ControllerOutcome {
    /// Send this response.
    Now(Vec<u8>),
    /// Send this response when the log is committed up to its present end.
    WhenCommitted(Vec<u8>),
    /// Hold this fetch until the quorum has an answer for it.
    Fetch(Box<FetchRequest>),
    /// The request is one that brokers forward, and this node is not the active controller.
    NotActive,
}

/// A handler's answer, or why its request cannot be decoded.
pub type Handled = Result<ControllerOutcome, DecodeError>;

impl<'a> ControllerCall<'a> {
    /// A call at `now_ms` on the steady clock, which is `wall_time` on the wall clock.
    pub fn new(
        node: &'a mut ControllerNode,
        policy: AccessPolicy<'a>,
        node_users: &'a dyn Fn() -> NodeUsers,
        now_ms: i64,
        wall_time: WallTime,
        new_uuid: fn() -> Uuid,
    ) -> ControllerCall<'a> {
        ControllerCall {
            node,
            policy,
            node_users,
            now_ms,
            wall_time,
            new_uuid,
            alive: None,
            suspect: None,
            errors: None,
            failed_decision: None,
        }
    }

    /// The controller.
    pub fn node(&self) -> &ControllerNode {
        self.node
    }

    /// Runs the code for one request, and survives a panic in it unless the quorum was changing.
    ///
    /// # Errors
    /// The code has panicked. It has appended no record.
    pub fn contain<R>(&mut self, code: impl FnOnce(&mut Self) -> R) -> Result<R, CaughtPanic> {
        let result = panics::contain(|| code(self));
        self.failed_decision.take().map_or(result, Err)
    }

    /// Changes the node's part in the quorum. Votes and the log cannot be built again from anything
    /// else, so a panic here aborts the process.
    fn change_quorum<R>(&mut self, change: impl FnOnce(&mut ControllerNode, i64) -> R) -> R {
        panics::uncontained(|| change(self.node, self.now_ms))
    }

    /// Runs a decision of the active controller that can fail.
    fn try_decide<R>(
        &mut self,
        decision: impl FnOnce(&mut Controller, i64, &mut Batches) -> Result<R, ErrorCode>,
    ) -> Result<R, ErrorCode> {
        let decided = self.change_quorum(|node, now_ms| {
            node.decide(now_ms, |controller, out| {
                let result = panics::contain(|| decision(controller, now_ms, out));
                if result.is_err() {
                    out.clear();
                }
                result
            })
        });
        match decided {
            None => Err(ErrorCode::NotController),
            Some(Ok(result)) => result,
            Some(Err(panic)) => {
                // The active controller may be half changed. The next one starts from the log.
                self.change_quorum(ControllerNode::resign);
                self.failed_decision = Some(panic);
                Err(ErrorCode::UnknownServerError)
            }
        }
    }

    /// The answer for a response that may depend on uncommitted records.
    fn decided(&self, request: &Request<'_>, response: &impl Message) -> Handled {
        let frame = request.response_target().respond(response).bytes;
        Ok(if self.node.active().is_some() {
            ControllerOutcome::WhenCommitted(frame)
        } else {
            ControllerOutcome::Now(frame)
        })
    }

    /// Runs a request that brokers forward.
    pub(crate) fn administer<Q: Message, R: Message>(
        &mut self,
        request: &Request<'_>,
        decision: impl FnOnce(&mut Controller, i64, &Q, &mut Batches) -> R,
    ) -> Handled {
        let body = read(request)?;
        match self.try_decide(|it, now_ms, out| Ok(decision(it, now_ms, &body, out))) {
            Ok(response) => {
                self.errors = Some((request.api, response.errors()));
                self.decided(request, &response)
            }
            Err(_) => Ok(ControllerOutcome::NotActive),
        }
    }

    /// Runs a request that creates or deletes partitions, under its client's mutation quota. From
    /// version `refuses_from` on, the client understands THROTTLING_QUOTA_EXCEEDED (KIP-599).
    fn mutate<Q: Message, R: Message>(
        &mut self,
        request: &Request<'_>,
        refuses_from: i16,
        decision: impl FnOnce(&mut Controller, i64, &Q, &mut Batches) -> R,
    ) -> Handled {
        let user = &*request.principal.name;
        let client_id = request.client_id.unwrap_or_default();
        let may_refuse = request.version >= refuses_from;
        let mut throttle_ms = 0;
        let mut outcome = self.administer(request, |it, now_ms, asked, out| {
            let decide = |it: &mut Controller| decision(it, now_ms, asked, out);
            let (response, ms) =
                it.with_mutation_quota(now_ms, user, client_id, may_refuse, decide);
            throttle_ms = ms;
            response
        })?;
        if let ControllerOutcome::WhenCommitted(frame) = &mut outcome
            && let Some(field) = throttle::field(request.api, request.version, frame)
        {
            *field = throttle_ms.to_be_bytes();
        }
        Ok(outcome)
    }

    fn change_voters(
        &mut self,
        cluster_id: Option<String>,
        change: VoterChange,
    ) -> Result<(), MetadataError> {
        if cluster_id.is_some_and(|id| id != self.node.quorum.config().cluster_id) {
            let text = "The cluster has another id.";
            return Err(MetadataError::new(ErrorCode::InconsistentClusterId, text));
        }
        if let VoterChange::Add(it) | VoterChange::Replace(it) | VoterChange::Update(it) = &change {
            let is_reachable =
                it.endpoints.iter().any(|end| end.0 == self.node.quorum.config().listener);
            if it.id < 0
                || it.directory == Uuid::ZERO
                || !is_reachable
                || it.endpoints.len() > VOTER_LISTENERS_MAX
                || it.endpoints.iter().any(|end| end.0.len().max(end.1.len()) > NAME_BYTES_MAX)
            {
                let text = "A voter needs a node id, a directory id, and an address for the \
                            controllers' listener.";
                return Err(MetadataError::new(ErrorCode::InvalidRequest, text));
            }
        }
        self.change_quorum(|node, now_ms| node.change_voters(now_ms, change))
    }
}

fn read<Q: Message>(request: &Request<'_>) -> Result<Q, DecodeError> {
    Q::read(request.version, request.body)
}

fn now(request: &Request<'_>, response: &impl Message) -> Handled {
    Ok(ControllerOutcome::Now(request.response_target().respond(response).bytes))
}

pub(crate) fn status(result: Result<(), MetadataError>) -> StatusResponse {
    let (error_code, error_message) = MetadataError::fields(result);
    StatusResponse { throttle_time_ms: 0, error_code, error_message }
}

fn code_of<T>(result: &Result<T, ErrorCode>) -> ErrorCode {
    result.as_ref().err().copied().unwrap_or_default()
}

pub(crate) fn fetch(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let mut fetch = read(request)?;
    call.change_quorum(|node, now_ms| node.quorum.fetch_arrived(now_ms, &mut fetch));
    Ok(ControllerOutcome::Fetch(Box::new(fetch)))
}

pub(crate) fn fetch_snapshot(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    now(
        request,
        &call.change_quorum(|node, now_ms| node.quorum.respond_to_fetch_snapshot(now_ms, &asked)),
    )
}

pub(crate) fn vote(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    now(request, &call.change_quorum(|node, now_ms| node.quorum.vote(now_ms, &asked)))
}

pub(crate) fn begin_epoch(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    now(request, &call.change_quorum(|node, now_ms| node.quorum.begin_epoch(now_ms, &asked)))
}

pub(crate) fn end_epoch(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    now(request, &call.change_quorum(|node, now_ms| node.quorum.end_epoch(now_ms, &asked)))
}

pub(crate) fn describe_quorum(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let mut response = call.node.describe_quorum(call.now_ms, &read(request)?);
    if request.version < 2 {
        response.nodes.clear();
    }
    now(request, &response)
}

fn voter(id: i32, directory: Uuid, listeners: Vec<Listener>) -> Voter {
    let endpoints = listeners.into_iter().map(|it| (it.name, it.host, it.port)).collect();
    Voter { id, directory, endpoints, kraft_versions: 0..=bootstrap::KRAFT_VERSION_MAX }
}

/// The voters log in at a new voter's address. So only a node may choose that address freely, and
/// an administrator has to give the one with which that controller has registered.
fn check_own_address(
    call: &ControllerCall<'_>,
    request: &Request<'_>,
    voter: &Voter,
) -> Result<(), MetadataError> {
    let guard = call.policy.guard(request);
    if guard.allows(AclOperation::ClusterAction, Resource::CLUSTER) {
        return Ok(());
    }
    let image = call.node.image();
    let registered = image.controllers.get(&voter.id).map_or(&[][..], |it| &it.endpoints);
    let is_registered = |(_, host, port): &(String, String, u16)| {
        registered.iter().any(|endpoint| endpoint.host == *host && endpoint.port == *port)
    };
    if voter.endpoints.iter().all(is_registered) {
        return Ok(());
    }
    let text = format!(
        "Controller {} has not registered with these addresses. Start it, and give the addresses \
         that it advertises. Other addresses need ClusterAction on the cluster.",
        voter.id
    );
    Err(MetadataError::new(ErrorCode::InvalidRequest, text))
}

pub(crate) fn add_voter(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: AddRaftVoterRequest = read(request)?;
    let voter = voter(asked.voter_id, asked.voter_directory_id, asked.listeners);
    if let Err(refusal) = check_own_address(call, request, &voter) {
        return now(request, &status(Err(refusal)));
    }
    // Only a Ringlog controller that asks for itself repeats the request until it is a voter.
    let own_prefix = format!("ringlog-{}-", voter.id);
    let change = if request.client_id.is_some_and(|id| id.starts_with(&own_prefix)) {
        VoterChange::Replace(voter)
    } else {
        VoterChange::Add(voter)
    };
    let response = status(call.change_voters(asked.cluster_id, change));
    if asked.ack_when_committed {
        call.decided(request, &response)
    } else {
        now(request, &response)
    }
}

pub(crate) fn remove_voter(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let RemoveRaftVoterRequest { cluster_id, voter_id, voter_directory_id } = read(request)?;
    let change = VoterChange::Remove(ReplicaKey { id: voter_id, directory: voter_directory_id });
    let response = status(call.change_voters(cluster_id, change));
    call.decided(request, &response)
}

pub(crate) fn update_voter(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: UpdateRaftVoterRequest = read(request)?;
    let levels = asked.k_raft_version_feature;
    let voter = Voter {
        kraft_versions: levels.min_supported_version..=levels.max_supported_version,
        ..voter(asked.voter_id, asked.voter_directory_id, asked.listeners)
    };
    let error_code = match call.change_voters(asked.cluster_id, VoterChange::Update(voter)) {
        // Apache controllers also send this under `kraft.version` 0, where nothing has to change.
        Ok(()) | Err(MetadataError { code: ErrorCode::UnsupportedVersion, .. }) => ErrorCode::None,
        Err(error) => error.code,
    };
    now(request, &UpdateRaftVoterResponse { throttle_time_ms: 0, error_code })
}

pub(crate) fn describe_cluster(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: DescribeClusterRequest = read(request)?;
    let quorum = &call.node.quorum;
    let endpoint_type = ENDPOINTS_CONTROLLERS;
    let mut response = DescribeClusterResponse { endpoint_type, ..Default::default() };
    if asked.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.policy.guard(request).cluster_operations();
    }
    if asked.endpoint_type != endpoint_type {
        response.error_code = ErrorCode::MismatchedEndpointType;
        response.error_message = Some("This is a controller's listener, not a broker's.".into());
        return now(request, &response);
    }
    let registered = call.node.image().controllers.values();
    let registered = registered.filter_map(|it| Some((it.id, it.endpoints.first()?)));
    let mut all: BTreeMap<_, _> =
        registered.map(|(id, it)| (id, (it.host.clone(), it.port))).collect();
    all.extend(quorum.voters().iter().filter_map(|it| Some((it.id, quorum.address_of(it.id)?))));
    let controller = |(broker_id, (host, port)): (i32, (String, u16))| DescribeClusterBroker {
        broker_id,
        host,
        port: port.into(),
        ..Default::default()
    };
    response.brokers = all.into_iter().map(controller).collect();
    response.cluster_id.clone_from(&quorum.config().cluster_id);
    response.controller_id = quorum.leader().unwrap_or(-1);
    now(request, &response)
}

pub(crate) fn register_broker(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: BrokerRegistrationRequest = read(request)?;
    let id = asked.broker_id;
    let epoch = call.try_decide(|it, now_ms, out| it.register_broker(now_ms, asked, out));
    call.suspect = (epoch == Err(ErrorCode::DuplicateBrokerRegistration)).then_some(id);
    let error_code = code_of(&epoch);
    let broker_epoch = epoch.unwrap_or(-1);
    call.decided(
        request,
        &BrokerRegistrationResponse { throttle_time_ms: 0, error_code, broker_epoch },
    )
}

pub(crate) fn heartbeat(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: BrokerHeartbeatRequest = read(request)?;
    match call.try_decide(|it, now_ms, out| it.heartbeat(now_ms, &asked, out)) {
        Ok((response, waits)) => {
            call.alive = Some(asked.broker_id);
            if waits { call.decided(request, &response) } else { now(request, &response) }
        }
        Err(error_code) => {
            call.decided(request, &BrokerHeartbeatResponse { error_code, ..Default::default() })
        }
    }
}

pub(crate) fn unregister_broker(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let UnregisterBrokerRequest { broker_id } = read(request)?;
    let done = call.try_decide(|it, now_ms, out| it.unregister_broker(now_ms, broker_id, out));
    call.decided(request, &status(done.map_err(|code| MetadataError::new(code, code.name()))))
}

pub(crate) fn unregister_controller(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    let UnregisterControllerRequest { controller_id: id } = read(request)?;
    let is_voter = call.node.quorum.voters().iter().any(|voter| voter.id == id);
    let done =
        call.try_decide(|it, now_ms, out| it.unregister_controller(now_ms, id, is_voter, out));
    let explained = |code: ErrorCode| match code {
        ErrorCode::InvalidRequest => {
            MetadataError::new(code, "Remove the controller from the voters first.")
        }
        _ => MetadataError::new(code, code.name()),
    };
    call.decided(request, &status(done.map_err(explained)))
}

pub(crate) fn register_controller(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    let done = call.try_decide(|it, now_ms, out| it.register_controller(now_ms, asked, out));
    call.decided(request, &status(done.map_err(|code| MetadataError::new(code, code.name()))))
}

pub(crate) fn alter_partition(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    let response = call.try_decide(|it, now_ms, out| Ok(it.alter_partitions(now_ms, &asked, out)));
    let refused = |error_code| AlterPartitionResponse { error_code, ..Default::default() };
    call.decided(request, &response.unwrap_or_else(refused))
}

pub(crate) fn assign_directories(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked = read(request)?;
    let response =
        call.try_decide(|it, now_ms, out| Ok(it.assign_directories(now_ms, &asked, out)));
    let refused = |error_code| AssignReplicasToDirsResponse { error_code, ..Default::default() };
    call.decided(request, &response.unwrap_or_else(refused))
}

pub(crate) fn producer_ids(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let AllocateProducerIdsRequest { broker_id, broker_epoch } = read(request)?;
    let block =
        call.try_decide(|it, now_ms, out| it.producer_ids(now_ms, broker_id, broker_epoch, out));
    let (producer_id_start, producer_id_len) =
        block.clone().map_or((0, 0), |it| (it.start, (it.end - it.start) as i32));
    let error_code = code_of(&block);
    call.decided(
        request,
        &AllocateProducerIdsResponse {
            throttle_time_ms: 0,
            error_code,
            producer_id_start,
            producer_id_len,
        },
    )
}

pub(crate) fn elect_leaders(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.administer(request, Controller::elect_leaders)
}

pub(crate) fn reassign(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.administer(request, Controller::reassign)
}

pub(crate) fn list_moves(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.administer(request, |controller, _, asked, _| controller.list_moves(asked))
}

pub(crate) fn create_topics(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let mut ids = call.new_uuid;
    call.mutate(request, 6, |it, now_ms, asked, out| it.create_topics(now_ms, asked, &mut ids, out))
}

pub(crate) fn create_partitions(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.mutate(request, 3, Controller::create_partitions)
}

pub(crate) fn delete_topics(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.mutate(request, 5, Controller::delete_topics)
}

pub(crate) fn alter_client_quotas(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    call.administer(request, Controller::alter_client_quotas)
}

pub(crate) fn update_features(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let version = request.version;
    call.administer(request, |it, now_ms, asked, out| {
        it.update_features(now_ms, version, asked, out)
    })
}

pub(crate) fn replace_configs(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: AlterConfigsRequest = read(request)?;
    let resources = asked.resources.into_iter().map(|it| {
        let changes =
            it.configs.into_iter().map(|it| (it.name, AlterConfigOp::Set, it.value)).collect();
        ResourceChange { kind: it.resource_type, name: Ok(it.resource_name), changes }
    });
    let resources = resources.collect();
    let validate_only = asked.validate_only;
    alter_configs(call, request, ConfigChanges { resources, replace: true, validate_only })
}

pub(crate) fn change_configs(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let asked: IncrementalAlterConfigsRequest = read(request)?;
    let resources = asked.resources.into_iter().map(|it| {
        let changes = it.configs.into_iter();
        let changes =
            changes.map(|it| (it.name, AlterConfigOp::from_code(it.config_operation), it.value));
        ResourceChange {
            kind: it.resource_type,
            name: Ok(it.resource_name),
            changes: changes.collect(),
        }
    });
    let resources = resources.collect();
    let validate_only = asked.validate_only;
    alter_configs(call, request, ConfigChanges { resources, replace: false, validate_only })
}

fn alter_configs(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
    changes: ConfigChanges,
) -> Handled {
    let named = |it: &ResourceChange| (it.kind, it.name.clone().unwrap_or_default());
    let named: Vec<_> = changes.resources.iter().map(named).collect();
    let results = call
        .try_decide(|controller, now_ms, out| Ok(controller.alter_configs(now_ms, &changes, out)));
    let Ok(results) = results else { return Ok(ControllerOutcome::NotActive) };
    let response =
        config_results::build_response(request.response_target(), named.into_iter().zip(results));
    call.errors = Some((request.api, response.errors));
    Ok(ControllerOutcome::WhenCommitted(response.bytes))
}
