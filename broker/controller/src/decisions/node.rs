//! A node's controller: a member of the quorum that replays the committed log, and that
//! becomes the active controller when the quorum makes it the leader.
//!
//! Invariant: the active controller decides on records that are not committed yet. So its caller
//! holds each response back until [`ControllerNode::is_committed`], and drops the response if the
//! controller is no longer active in the same epoch.

use ringlog_metadata::features::CONTROLLERS_FROM;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{
    Endpoint, FoldError, ImageBuilder, MetadataError, MetadataImage, MetadataPosition,
    NodeIdentity, bootstrap, features,
};
use ringlog_wire::api::add_raft_voter::AddRaftVoterRequest;
use ringlog_wire::api::broker_registration::{Feature, Listener};
use ringlog_wire::api::controller_registration::ControllerRegistrationRequest;
use ringlog_wire::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData,
};
use ringlog_wire::api::update_raft_voter::UpdateRaftVoterRequest;
use ringlog_wire::records::MetadataRecord;
use ringlog_wire::records::control::KRaftVersionFeature;
use ringlog_wire::{ErrorCode, Uuid};

use super::brokers::{CHECK_INTERVAL_MS, CUT_OFF_MS};
use super::describe_quorum;
use super::machine::{Batches, Controller, ControllerSettings};
use super::sessions::OperatorNotice;
use crate::quorum::{Quorum, SUPERSEDED, VoterChange};

/// Why a controller must not go on with its log.
#[derive(Debug, thiserror::Error)]
pub enum AdvanceError {
    /// The log is an old copy.
    #[error("{SUPERSEDED}")]
    Superseded,
    /// A record cannot be applied.
    #[error(transparent)]
    Fold(#[from] FoldError),
    /// The cluster has features that this build lacks, as [`features::unsupported`] explains.
    #[error("{0}")]
    Features(String),
}

/// What a controller starts with, apart from its quorum.
#[derive(Clone, Debug)]
pub struct NodeStart {
    /// The node's ids and its controller listener.
    pub node: NodeIdentity,
    /// The defaults for topics, and the static settings.
    pub settings: ControllerSettings,
    /// The image of the snapshot that the quorum's log continues.
    pub image: MetadataImage,
    /// The records with which a new cluster begins.
    pub initial: Vec<MetadataRecord>,
    /// Whether the node asks to become a voter if it has never been one.
    pub joins_voters: bool,
}

/// A request in which a controller tells the active controller about itself.
#[derive(Clone, Debug, PartialEq)]
pub enum OwnRequest {
    /// The metadata lacks this process's registration.
    Register(ControllerRegistrationRequest),
    /// The node should be a voter.
    Join(AddRaftVoterRequest),
    /// The log has an old address for this voter.
    Update(UpdateRaftVoterRequest),
}

/// A controller of a cluster.
pub struct ControllerNode {
    /// Its part in the quorum. Call [`ControllerNode::advance`] after using it.
    pub quorum: Quorum,
    node: NodeIdentity,
    settings: ControllerSettings,
    initial: Vec<MetadataRecord>,
    joins_voters: bool,
    committed: ImageBuilder,
    is_loaded: bool,
    active: Option<Controller>,
}

impl ControllerNode {
    /// A controller that is not active yet.
    pub fn new(quorum: Quorum, start: NodeStart) -> ControllerNode {
        let NodeStart { node, settings, image, initial, joins_voters } = start;
        let committed = ImageBuilder::new(image);
        ControllerNode {
            quorum,
            node,
            settings,
            initial,
            joins_voters,
            committed,
            is_loaded: false,
            active: None,
        }
    }

    /// The committed metadata, as far as this node knows it.
    pub fn image(&self) -> &MetadataImage {
        self.committed.published()
    }

    /// Whether [`ControllerNode::image`] has been up to date at some time since the start. Before
    /// that it may lack ACLs.
    pub fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// Whether the quorum should have this node's vote, and cannot rely on it yet.
    pub fn is_vote_missing(&self) -> bool {
        let quorum = &self.quorum;
        let should_vote = quorum.voters().iter().any(|it| it.id == self.node.id)
            || self.joins_voters && !quorum.is_or_was_voter();
        !self.is_loaded || quorum.has_lost_records() || should_vote && !quorum.is_committed_voter()
    }

    /// The settings of this node and of the committed metadata.
    pub fn config_sources(&self) -> ConfigSources<'_> {
        ConfigSources {
            image: self.image(),
            statics: &self.settings.statics,
            node_id: self.node.id,
        }
    }

    /// The active controller, if this node is it.
    pub fn active(&self) -> Option<&Controller> {
        self.active
            .as_ref()
            .filter(|it| self.quorum.is_leader() && it.epoch() == self.quorum.epoch())
    }

    /// Fires timers, replays newly committed records, and activates or deactivates the controller.
    ///
    /// # Errors
    /// This build cannot replay or continue the log, or the log is an old copy. The node must not
    /// go on.
    pub fn advance(&mut self, now_ms: i64) -> Result<(), AdvanceError> {
        if self.quorum.is_superseded() {
            return Err(AdvanceError::Superseded);
        }
        self.quorum.poll(now_ms);
        if self.active().is_none() {
            self.active = None;
        }
        if let Some(image) = self.quorum.take_installed() {
            self.committed = ImageBuilder::new(image);
        }
        let end = self.quorum.high_watermark();
        self.replay_up_to(end)?;
        self.is_loaded |= self.quorum.is_caught_up();
        if self.active.is_none() && self.quorum.is_established() {
            self.activate(now_ms)?;
        }
        let is_cut_off =
            self.quorum.majority_heard_ms().is_some_and(|at| at <= now_ms - CUT_OFF_MS);
        let is_due = self.decide(now_ms, |controller, out| {
            controller.committed_end = end;
            if is_cut_off {
                controller.excuse_silence();
            }
            let is_due = now_ms >= controller.sessions.checked_ms + CHECK_INTERVAL_MS;
            if is_due {
                controller.check_sessions(now_ms, out);
                controller.rebalance(now_ms, out);
                controller.balance(now_ms, out);
            }
            is_due
        });
        if is_due == Some(true) {
            self.serve_own_request(now_ms);
        }
        Ok(())
    }

    /// Brings the committed metadata to the high watermark `end`.
    fn replay_up_to(&mut self, end: i64) -> Result<(), FoldError> {
        let next = self.committed.staged().applied.offset + 1;
        // The active controller has applied these records already. Sharing its image saves the time
        // to apply them again, and the memory of a second image.
        if next < end
            && let Some(active) = self.active()
            && active.next_offset() == end
        {
            self.committed = active.staged.clone();
            return Ok(());
        }
        for entry in self.quorum.log().entries_from(next).take_while(|it| it.last.offset < end) {
            self.committed.apply_batches(&entry.bytes)?;
        }
        Ok(())
    }

    /// Carries out [`ControllerNode::own_request`] on the active controller. A request that fails
    /// is repeated later.
    fn serve_own_request(&mut self, now_ms: i64) {
        match self.own_request() {
            Some(OwnRequest::Register(request)) => {
                self.decide(now_ms, |it, out| it.register_controller(now_ms, request, out));
            }
            Some(OwnRequest::Update(_)) => {
                let _ = self.change_voters(now_ms, VoterChange::Update(self.node.as_voter()));
            }
            Some(OwnRequest::Join(_)) | None => {}
        }
    }

    fn activate(&mut self, now_ms: i64) -> Result<(), AdvanceError> {
        let node = self.node.clone();
        let settings = self.settings.clone();
        let epoch = self.quorum.epoch();
        self.active = Some(Controller::new(node, settings, self.committed.clone(), epoch));
        // If the election was late, the voters could not reach each other either. The silence of
        // the last leader then says nothing about its machine.
        let recent_ms = now_ms - self.quorum.config().fetch_timeout_ms - CUT_OFF_MS;
        let last_contact = self.quorum.last_contact().filter(|(_, at_ms)| *at_ms >= recent_ms);
        let initial = self.initial.clone();
        let registration = self.registration();
        let activated = self.decide(now_ms, |controller, out| {
            controller.prepare_log(now_ms, initial, out);
            if let Some(why) = features::unsupported(controller.image()) {
                out.clear();
                return Err(AdvanceError::Features(why));
            }
            // This fails only at a metadata version in which controllers do not register.
            let _ = controller.register_controller(now_ms, registration, out);
            controller.inherit_sessions(now_ms, last_contact);
            // The previous controller may have written only a part of a large change.
            controller.settle(now_ms, out);
            Ok(())
        });
        activated.expect("the controller has just become active")?;
        self.serve_own_request(now_ms);
        Ok(())
    }

    /// When [`ControllerNode::advance`] has something to do, or a request becomes due. The caller
    /// also calls it once a second.
    pub fn deadlines_ms(&self) -> impl Iterator<Item = i64> {
        let watching = self.active().filter(|it| it.remote_sessions().next().is_some());
        let check_ms = watching.map(|it| it.sessions.checked_ms + CHECK_INTERVAL_MS);
        self.quorum.deadlines_ms().chain(check_ms)
    }

    /// Runs `decision` on the active controller, and appends its records to the log. Returns `None`
    /// if this node is not the active controller.
    pub fn decide<R>(
        &mut self,
        now_ms: i64,
        decision: impl FnOnce(&mut Controller, &mut Batches) -> R,
    ) -> Option<R> {
        self.active()?;
        let mut out = Vec::new();
        let result = decision(self.active.as_mut()?, &mut out);
        for batch in &out {
            self.quorum.append(now_ms, batch);
        }
        Some(result)
    }

    /// Discards the active controller, and gives up the leadership. The winner of the next
    /// election, which may be this node, builds a new controller from the log.
    pub fn resign(&mut self, now_ms: i64) {
        self.active = None;
        self.quorum.resign(now_ms);
    }

    /// Whether the log is committed up to `last`, which this node wrote as the leader. Returns
    /// `None` if it has lost the leadership, so that the outcome is unknown.
    pub fn is_committed(&self, last: MetadataPosition) -> Option<bool> {
        let is_committed = self.quorum.high_watermark() > last.offset;
        (self.quorum.epoch() == last.epoch && (is_committed || self.quorum.is_leader()))
            .then_some(is_committed)
    }

    /// What the active controller wants logged.
    pub fn take_notices(&mut self) -> Vec<OperatorNotice> {
        self.active.as_mut().map(|it| std::mem::take(&mut it.sessions.notices)).unwrap_or_default()
    }

    /// Adds, removes or updates a voter.
    ///
    /// # Errors
    /// See [`Quorum::plan_voters`].
    pub fn change_voters(&mut self, now_ms: i64, change: VoterChange) -> Result<(), MetadataError> {
        let voters = self.quorum.plan_voters(now_ms, change)?;
        let record = (voters != self.quorum.voters()).then(|| bootstrap::voters(&voters));
        let appended = self.decide(now_ms, |controller, out| {
            if let Some(it) = record {
                controller.append_control(now_ms, it, out);
            }
        });
        let text = "The controller is not active yet.";
        appended.ok_or(MetadataError::new(ErrorCode::RequestTimedOut, text))
    }

    /// Answers a DescribeQuorum request.
    pub fn describe_quorum(
        &self,
        now_ms: i64,
        request: &DescribeQuorumRequest,
    ) -> DescribeQuorumResponse {
        let partition = match self.quorum.replica_states(now_ms) {
            Some([current_voters, observers]) => PartitionData {
                leader_id: self.node.id,
                leader_epoch: self.quorum.epoch(),
                high_watermark: self.quorum.reported_high_watermark(),
                current_voters,
                observers,
                ..PartitionData::default()
            },
            None => {
                PartitionData { error_code: ErrorCode::NotLeaderOrFollower, ..Default::default() }
            }
        };
        // The addresses of controllers without a vote let a tool tell them from brokers.
        let mut nodes = self.quorum.voters().to_vec();
        for id in partition.observers.iter().map(|it| it.replica_id) {
            let endpoint = self.image().controllers.get(&id).and_then(|it| it.endpoints.first());
            if let Some(it) = endpoint
                && nodes.iter().all(|node| node.id != id)
            {
                nodes.push(bootstrap::voter(id, Uuid::ZERO, &it.name, &it.host, it.port));
            }
        }
        describe_quorum::response(request, partition, &nodes)
    }

    fn registration(&self) -> ControllerRegistrationRequest {
        let Endpoint { name, host, port, security_protocol } =
            self.node.controller_endpoint.clone();
        let ranges = features::supported()
            .into_iter()
            .chain([features::fast_heartbeats(), features::mirrors()]);
        let features = ranges.map(Feature::from);
        ControllerRegistrationRequest {
            controller_id: self.node.id,
            incarnation_id: self.node.controller_incarnation,
            zk_migration_ready: false,
            listeners: vec![Listener { name, host, port, security_protocol }],
            features: features.collect(),
        }
    }

    /// What this node has to tell the active controller, if anything. Unless this node is
    /// the active controller itself, the caller sends the request until the log shows its effect.
    pub fn own_request(&self) -> Option<OwnRequest> {
        let quorum = &self.quorum;
        let own = self.node.as_voter();
        let image = self.active().map_or(self.image(), Controller::image);
        if !quorum.has_live_leader() || image.metadata_version().is_none() {
            return None;
        }
        let cluster_id = Some(image.cluster_id.to_string());
        let listeners = vec![quorum.own_listener()];
        let voter_id = own.id;
        let voter_directory_id = own.directory;
        let listed = quorum.voters().iter().find(|it| it.is(own.key()));
        // A node whose id belongs to a running broker is about to exit, and would be a dead voter.
        let is_id_taken = (image.brokers.get(&own.id))
            .is_some_and(|it| !it.fenced && it.incarnation != self.node.incarnation);
        if quorum.is_dynamic() && self.joins_voters && !quorum.is_or_was_voter() && !is_id_taken {
            let timeout_ms = quorum.config().fetch_timeout_ms as i32;
            return Some(OwnRequest::Join(AddRaftVoterRequest {
                cluster_id,
                timeout_ms,
                voter_id,
                voter_directory_id,
                listeners,
                ack_when_committed: true,
            }));
        }
        if quorum.is_dynamic() && listed.is_some_and(|it| it.endpoints != own.endpoints) {
            return Some(OwnRequest::Update(UpdateRaftVoterRequest {
                cluster_id,
                current_leader_epoch: quorum.epoch(),
                voter_id,
                voter_directory_id,
                listeners,
                k_raft_version_feature: KRaftVersionFeature {
                    min_supported_version: 0,
                    max_supported_version: bootstrap::KRAFT_VERSION_MAX,
                },
            }));
        }
        // A second process with a voter's id must not keep replacing that voter's registration.
        let is_impostor = listed.is_none() && quorum.voters().iter().any(|it| it.id == own.id);
        let is_registered = image
            .controllers
            .get(&own.id)
            .is_some_and(|it| it.incarnation == self.node.controller_incarnation);
        let must_register =
            !is_registered && !is_impostor && image.written_version() >= CONTROLLERS_FROM;
        must_register.then(|| OwnRequest::Register(self.registration()))
    }
}
