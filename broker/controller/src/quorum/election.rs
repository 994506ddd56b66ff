//! Elections: campaigns, votes, and the announcements that begin and end an epoch
//! (`broker/KRAFT.md` E2 to E4).

use ringlog_metadata::MetadataPosition;
use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_wire::api::begin_quorum_epoch::{Begin, BeginQuorumEpochRequest, BeginTopic};
use ringlog_wire::api::end_quorum_epoch::{Candidate, End, EndQuorumEpochRequest, EndTopic};
use ringlog_wire::api::quorum::{EpochResponse, EpochResult, EpochTopic, Listener, NodeEndpoint};
use ringlog_wire::api::vote::{
    Ballot, BallotTopic, VoteRequest, VoteResponse, VoteResult, VoteTopic,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{DiskOp, ElectionState, HostPort, Quorum, RaftRole, ReplicaKey, only, rank};

/// How soon a request of an election is repeated if it has not succeeded.
const RETRY_MS: i64 = 50;
/// When the leader is known to be gone, the voters campaign one after another at this interval, so
/// that they do not split the vote.
pub(super) const STAGGER_MS: i64 = 75;

/// An epoch above this one is believed only if it is at most [`EPOCH_JUMP_MAX`] ahead. So a single
/// corrupt message cannot use up all epochs.
const EPOCH_TRUSTED_MAX: i32 = 1 << 30;
const EPOCH_JUMP_MAX: i32 = 1 << 16;

/// A request to another voter.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerRequest {
    /// Pass the response to [`Quorum::vote_answered`].
    Vote(VoteRequest),
    /// Pass the response to [`Quorum::epoch_answered`].
    Begin(BeginQuorumEpochRequest),
    /// Pass the response to [`Quorum::epoch_answered`].
    End(EndQuorumEpochRequest),
}

impl Quorum {
    /// A random wait of 0.15 to 0.35 election timeouts, which is enough for an election to finish.
    pub(super) fn short_wait_ms(&mut self) -> i64 {
        self.config.election_timeout_ms * self.random.i64(150..350) / 1000
    }

    /// A random wait of 1 to 2 election timeouts.
    pub(super) fn long_wait_ms(&mut self) -> i64 {
        self.config.election_timeout_ms * self.random.i64(1000..2000) / 1000
    }

    pub(super) fn store(&mut self, election: ElectionState) {
        self.election = election;
        self.disk.push(DiskOp::Store(election));
    }

    /// Takes note of an epoch and its leader (-1 if unknown) that another node has named.
    pub(super) fn learn(&mut self, now_ms: i64, epoch: i32, leader: i32, at: Option<HostPort>) {
        if epoch > EPOCH_TRUSTED_MAX && epoch - EPOCH_JUMP_MAX > self.election.epoch {
            return;
        }
        let leader = Some(leader).filter(|id| *id >= 0);
        let is_newer = epoch > self.election.epoch;
        let names_leader =
            epoch == self.election.epoch && self.election.leader.is_none() && leader.is_some();
        if is_newer || names_leader {
            if self.is_leader() {
                self.deadline_ms = now_ms + self.long_wait_ms();
            }
            self.store(ElectionState {
                epoch,
                leader,
                voted: self.election.voted.filter(|_| !is_newer),
            });
            self.set_role(now_ms, RaftRole::Follower);
            self.following.lose_contact();
            if leader.is_some() {
                self.deadline_ms = now_ms + self.config.fetch_timeout_ms;
            }
        }
        if let Some(leader) = self.leader().filter(|id| Some(*id) == leader && !self.is_leader())
            && epoch == self.election.epoch
        {
            let address = at.or_else(|| self.address_of(leader));
            self.following.redirect(address);
        }
    }

    fn may_campaign(&self) -> bool {
        // A leader that has removed itself may have the only copy of that record. If it did not
        // campaign, it could keep the remaining voters from electing anyone.
        let replaced = self.voters.being_replaced(self.high_watermark).unwrap_or_default();
        (self.is_voter() || replaced.iter().any(|voter| voter.is(self.config.me)))
            && self.lost_until.is_none()
            && !self.is_stopping
            && self.election.epoch < i32::MAX
    }

    pub(super) fn begin_campaign(&mut self, now_ms: i64) {
        self.following.doubt();
        let has_failed = matches!(self.role, RaftRole::Candidate { .. });
        self.uses_configured_addresses = has_failed && !self.uses_configured_addresses;
        if self.may_campaign() {
            return self.ask_for_votes(now_ms, true);
        }
        self.set_role(now_ms, RaftRole::Follower);
        self.deadline_ms = now_ms + self.long_wait_ms();
    }

    fn ask_for_votes(&mut self, now_ms: i64, is_pre_vote: bool) {
        if !is_pre_vote {
            let epoch = self.election.epoch + 1;
            let voted = Some(self.config.me);
            self.store(ElectionState { epoch, leader: None, voted });
            self.following.lose_contact();
        }
        let granted = self.is_voter().then_some(self.config.me.id).into_iter().collect();
        self.set_role(now_ms, RaftRole::Candidate { is_pre_vote, granted });
        self.deadline_ms = now_ms + self.long_wait_ms();
        self.count_votes(now_ms);
    }

    fn count_votes(&mut self, now_ms: i64) {
        let RaftRole::Candidate { is_pre_vote, granted } = &self.role else { return };
        let votes = self.voters().iter().filter(|voter| granted.contains(&voter.id)).count();
        match (votes > self.voters().len() / 2, is_pre_vote) {
            (false, _) => {}
            (true, true) => self.ask_for_votes(now_ms, false),
            (true, false) => self.become_leader(now_ms, &granted.clone()),
        }
    }

    /// Whether [`Quorum::peer_request`] has a request for this voter now.
    pub fn is_due(&self, now_ms: i64, voter: i32) -> bool {
        self.may_send() && self.due_ms.get(&voter).is_some_and(|at| *at <= now_ms)
    }

    /// The request that is due for another voter. Call it when the connection to that voter is
    /// free.
    pub fn peer_request(&mut self, now_ms: i64, voter_id: i32) -> Option<PeerRequest> {
        let voter = self.voters().iter().find(|it| it.id == voter_id && self.is_due(now_ms, it.id));
        let voter_directory_id = voter?.directory;
        let me = self.config.me;
        let cluster_id = Some(self.config.cluster_id.clone());
        let topic_name = METADATA_TOPIC.into();
        let leader_id = me.id;
        let leader_epoch = self.election.epoch;
        let partition_index = 0;
        let leader_endpoints = vec![self.own_listener()];
        let shared_commit = self.shared_commit();
        let pause_ms = if self.is_leader() { self.config.fetch_timeout_ms / 2 } else { RETRY_MS };
        self.due_ms.insert(voter_id, now_ms + pause_ms);
        Some(match &self.role {
            RaftRole::Follower => return None,
            RaftRole::Candidate { is_pre_vote, .. } => {
                let partitions = vec![Ballot {
                    partition_index,
                    replica_epoch: self.election.epoch,
                    replica_id: me.id,
                    replica_directory_id: me.directory,
                    voter_directory_id,
                    last_offset_epoch: self.log.last().epoch,
                    last_offset: self.log.end_offset(),
                    pre_vote: *is_pre_vote,
                }];
                let topics = vec![BallotTopic { topic_name, partitions }];
                PeerRequest::Vote(VoteRequest { cluster_id, voter_id, topics, shared_commit })
            }
            RaftRole::Leader(_) => {
                let begin = Begin { partition_index, voter_directory_id, leader_id, leader_epoch };
                let topics = vec![BeginTopic { topic_name, partitions: vec![begin] }];
                let request = BeginQuorumEpochRequest {
                    cluster_id,
                    voter_id,
                    topics,
                    leader_endpoints,
                    shared_commit,
                };
                PeerRequest::Begin(request)
            }
            RaftRole::Resigned { successors } => {
                let candidate = |it: &ReplicaKey| Candidate {
                    candidate_id: it.id,
                    candidate_directory_id: it.directory,
                };
                let preferred_candidates = successors.iter().map(candidate).collect();
                let end = End { partition_index, leader_id, leader_epoch, preferred_candidates };
                let topics = vec![EndTopic { topic_name, partitions: vec![end] }];
                PeerRequest::End(EndQuorumEpochRequest { cluster_id, topics, leader_endpoints })
            }
        })
    }

    /// This node's listener, as requests name it.
    pub fn own_listener(&self) -> Listener {
        let (host, port) = self.config.address.clone();
        Listener { name: self.config.listener.clone(), host, port }
    }

    /// Takes a voter's response to `request`.
    pub fn vote_answered(&mut self, now_ms: i64, request: &VoteRequest, response: &VoteResponse) {
        let Some(result) = only(&response.topics).and_then(|it| only(&it.partitions)) else {
            return;
        };
        let address = address_in(&response.node_endpoints, result.leader_id);
        self.learn(now_ms, result.leader_epoch, result.leader_id, address);
        let ballot = &request.topics[0].partitions[0];
        let RaftRole::Candidate { is_pre_vote, granted } = &mut self.role else { return };
        if (ballot.replica_epoch, ballot.pre_vote) != (self.election.epoch, *is_pre_vote) {
            return;
        }
        if result.vote_granted && result.error_code.is_none() {
            granted.insert(request.voter_id);
            self.due_ms.remove(&request.voter_id);
            self.count_votes(now_ms);
        } else if !*is_pre_vote {
            // The vote may be split. A refused pre-vote is repeated instead, because the voter may
            // be about to notice that the leader is gone.
            self.due_ms.remove(&request.voter_id);
            self.deadline_ms = self.deadline_ms.min(now_ms + self.short_wait_ms());
        }
    }

    /// Counts a pre-vote for a voter that is too old to be asked for one.
    pub fn assume_pre_vote(&mut self, now_ms: i64, voter: i32) {
        if let RaftRole::Candidate { is_pre_vote: true, granted } = &mut self.role {
            granted.insert(voter);
            self.due_ms.remove(&voter);
            self.count_votes(now_ms);
        }
    }

    /// Takes a voter's response to BeginQuorumEpoch or EndQuorumEpoch.
    pub fn epoch_answered(
        &mut self,
        now_ms: i64,
        sent: &PeerRequest,
        from: i32,
        it: &EpochResponse,
    ) {
        if matches!((sent, &self.role), (PeerRequest::End(_), RaftRole::Resigned { .. })) {
            self.due_ms.remove(&from);
        }
        // EndQuorumEpoch carries no shared commit, so a superseded node may have answered it.
        if matches!(sent, PeerRequest::Begin(_))
            && let Some(result) = only(&it.topics).and_then(|it| only(&it.partitions))
        {
            let address = address_in(&it.node_endpoints, result.leader_id);
            self.learn(now_ms, result.leader_epoch, result.leader_id, address);
        }
    }

    /// Whether a request names this node. Under `kraft.version` 0 it names no directory.
    fn is_addressed(&self, id: i32, directory: Uuid) -> bool {
        let me = self.config.me;
        // The first candidate of a new static quorum needs the votes of nodes without a log.
        let is_voter = self.is_voter() || self.voters.is_new_quorum(me.id);
        id == me.id && (directory == me.directory || directory == Uuid::ZERO && is_voter)
    }

    /// Answers a Vote request.
    pub fn vote(&mut self, now_ms: i64, request: &VoteRequest) -> VoteResponse {
        self.check_shared_commit(&request.cluster_id, &request.shared_commit);
        let ballot = only(&request.topics).and_then(|it| only(&it.partitions));
        let ballot = match self.check_request(&request.cluster_id, ballot) {
            Ok(ballot) => ballot,
            Err(error_code) => return VoteResponse { error_code, ..Default::default() },
        };
        let decision = self.decide_vote(now_ms, request.voter_id, ballot);
        let partitions = vec![VoteResult {
            partition_index: 0,
            error_code: decision.err().unwrap_or_default(),
            leader_id: self.leader().unwrap_or(-1),
            leader_epoch: self.election.epoch,
            vote_granted: decision == Ok(true),
        }];
        let topics = vec![VoteTopic { topic_name: METADATA_TOPIC.into(), partitions }];
        VoteResponse { error_code: ErrorCode::None, topics, node_endpoints: self.leader_endpoint() }
    }

    fn decide_vote(&mut self, now_ms: i64, voter: i32, ballot: &Ballot) -> Result<bool, ErrorCode> {
        let epoch = ballot.replica_epoch;
        let last_epoch = ballot.last_offset_epoch;
        let is_too_new = last_epoch > epoch || last_epoch == epoch && !ballot.pre_vote;
        if ballot.last_offset < 0 || last_epoch < 0 || ballot.replica_id < 0 || is_too_new {
            return Err(ErrorCode::InvalidRequest);
        }
        if epoch < self.election.epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        self.learn(now_ms, epoch, -1, None);
        if epoch != self.election.epoch {
            return Err(ErrorCode::InvalidRequest);
        }
        self.voters.note_log_end(ballot.replica_id, ballot.last_offset);
        if !self.is_addressed(voter, ballot.voter_directory_id) {
            return Err(ErrorCode::InvalidVoterKey);
        }
        let own_last = self.lost_until.unwrap_or(self.log.last());
        if rank(MetadataPosition { offset: ballot.last_offset - 1, epoch: last_epoch })
            < rank(own_last)
        {
            return Ok(false);
        }
        if ballot.pre_vote {
            let has_leader = self.is_leader() || self.following.has_contact();
            if !has_leader && !matches!(self.role, RaftRole::Candidate { is_pre_vote: false, .. }) {
                // Give the other candidate time to win, instead of splitting the vote.
                if matches!(self.role, RaftRole::Candidate { .. }) {
                    self.set_role(now_ms, RaftRole::Follower);
                    self.deadline_ms = now_ms;
                }
                self.deadline_ms = self.deadline_ms.max(now_ms + self.short_wait_ms());
            }
            return Ok(!has_leader);
        }
        let candidate =
            ReplicaKey { id: ballot.replica_id, directory: ballot.replica_directory_id };
        if self.election.voted.is_none() && self.election.leader.is_none() {
            self.store(ElectionState { voted: Some(candidate), ..self.election });
            self.set_role(now_ms, RaftRole::Follower);
            self.deadline_ms = now_ms + self.long_wait_ms();
        }
        Ok(self.election.voted == Some(candidate))
    }

    /// Answers a BeginQuorumEpoch request.
    pub fn begin_epoch(&mut self, now_ms: i64, request: &BeginQuorumEpochRequest) -> EpochResponse {
        self.check_shared_commit(&request.cluster_id, &request.shared_commit);
        let begin = only(&request.topics).and_then(|it| only(&it.partitions));
        let begin = match self.check_request(&request.cluster_id, begin) {
            Ok(begin) => begin,
            Err(error_code) => return EpochResponse { error_code, ..Default::default() },
        };
        let named = request.leader_endpoints.iter().find(|it| it.name == self.config.listener);
        let address = named.map(|it| (it.host.clone(), it.port));
        self.learn(now_ms, begin.leader_epoch, begin.leader_id, address);
        self.epoch_response(if begin.leader_epoch < self.election.epoch {
            ErrorCode::FencedLeaderEpoch
        } else if self.is_addressed(request.voter_id, begin.voter_directory_id) {
            ErrorCode::None
        } else {
            ErrorCode::InvalidVoterKey
        })
    }

    /// Answers an EndQuorumEpoch request.
    pub fn end_epoch(&mut self, now_ms: i64, request: &EndQuorumEpochRequest) -> EpochResponse {
        let end = only(&request.topics).and_then(|it| only(&it.partitions));
        let end = match self.check_request(&request.cluster_id, end) {
            Ok(end) => end,
            Err(error_code) => return EpochResponse { error_code, ..Default::default() },
        };
        if end.leader_epoch < self.election.epoch {
            return self.epoch_response(ErrorCode::FencedLeaderEpoch);
        }
        self.learn(now_ms, end.leader_epoch, end.leader_id, None);
        if self.leader() == Some(end.leader_id) && matches!(self.role, RaftRole::Follower) {
            let successors = &end.preferred_candidates;
            let turn = successors.iter().take_while(|it| it.candidate_id != self.config.me.id);
            self.deadline_ms = self.deadline_ms.min(now_ms + turn.count() as i64 * STAGGER_MS);
            self.following.lose_contact();
        }
        self.epoch_response(ErrorCode::None)
    }

    /// Checks what all requests have in common, and returns the request's only partition.
    pub(super) fn check_request<P>(
        &self,
        cluster_id: &Option<String>,
        partition: Option<P>,
    ) -> Result<P, ErrorCode> {
        if self.is_other_cluster(cluster_id) {
            Err(ErrorCode::InconsistentClusterId)
        } else {
            partition.ok_or(ErrorCode::InvalidRequest)
        }
    }

    fn epoch_response(&self, error_code: ErrorCode) -> EpochResponse {
        let leader_id = self.leader().unwrap_or(-1);
        let leader_epoch = self.election.epoch;
        let result = EpochResult { partition_index: 0, error_code, leader_id, leader_epoch };
        let topics =
            vec![EpochTopic { topic_name: METADATA_TOPIC.into(), partitions: vec![result] }];
        EpochResponse {
            error_code: ErrorCode::None,
            topics,
            node_endpoints: self.leader_endpoint(),
        }
    }

    pub(super) fn leader_endpoint(&self) -> Vec<NodeEndpoint> {
        let known = self.leader().zip(self.leader_address());
        Vec::from_iter(known.map(|(node_id, (host, port))| NodeEndpoint { node_id, host, port }))
    }
}

fn address_in(endpoints: &[NodeEndpoint], id: i32) -> Option<HostPort> {
    endpoints.iter().find(|it| it.node_id == id).map(|it| (it.host.clone(), it.port))
}
