//! The connections on which a controller sends its own requests: one to each other voter for
//! elections, one for fetches, and one on which it tells the active controller about itself.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringlog_controller::decisions::{ControllerNode, OwnRequest};
use ringlog_controller::quorum::{FollowerError, HostPort, LogRequest, PeerRequest, Quorum};
use ringlog_metrics::quorum::LinkTraffic;
use ringlog_net::link::{LinkDestination, OutgoingLink};
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::api::fetch::FetchResponse;
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::vote::VoteResponse;
use ringlog_wire::api::{
    add_raft_voter, begin_quorum_epoch, controller_registration, end_quorum_epoch, fetch,
    fetch_snapshot, update_raft_voter, vote,
};
use ringlog_wire::{Address, ErrorCode};

use super::ControllerReactor;

/// The pause between two requests in which a controller tells the active one about itself.
const OWN_REQUEST_INTERVAL: Duration = Duration::from_millis(500);

pub struct VoterLinks {
    node_id: i32,
    /// The link to each other voter, with the request in flight.
    voters: BTreeMap<i32, (OutgoingLink, Option<PeerRequest>)>,
    fetches: OutgoingLink,
    own: OutgoingLink,
    /// Where a leader has last answered a fetch.
    leader: Option<LinkDestination>,
    /// The IP address of that leader.
    pub leader_ip: Option<IpAddr>,
    /// What the operator has to do about the last refusal of this node, if anything.
    pub refusal: Option<String>,
}

fn address(it: Option<HostPort>) -> Option<Address> {
    it.map(|(host, port)| Address { host, port })
}

impl VoterLinks {
    pub fn new(node_id: i32) -> VoterLinks {
        let fetches = OutgoingLink::to_controller("quorum-fetch", node_id);
        let own = OutgoingLink::to_controller("quorum-self", node_id);
        VoterLinks {
            node_id,
            voters: BTreeMap::new(),
            fetches,
            own,
            leader: None,
            leader_ip: None,
            refusal: None,
        }
    }

    pub fn deadlines(&self) -> impl Iterator<Item = Instant> {
        let links = self.voters.values().map(|(link, _)| link).chain([&self.fetches, &self.own]);
        links.filter_map(OutgoingLink::deadline)
    }

    /// What has passed over these connections since the last call.
    pub fn take_traffic(&mut self) -> LinkTraffic {
        let mut sum = LinkTraffic::default();
        let voters = self.voters.values_mut();
        let links = voters.map(|(link, _)| link).chain([&mut self.fetches, &mut self.own]);
        for link in links {
            sum.add(std::mem::take(&mut link.traffic));
        }
        sum
    }

    /// Sends the requests that are due. A node that is not `working` only announces its
    /// resignation.
    pub fn poll(
        &mut self,
        reactor: &mut ControllerReactor,
        resolver: &AddressResolver,
        node: &mut ControllerNode,
        is_working: bool,
    ) {
        let timeout = Duration::from_millis(node.quorum.config().fetch_timeout_ms as u64);
        self.poll_voters(reactor, resolver, &mut node.quorum, timeout);
        if !is_working {
            return self.fetches.set_address(reactor, None);
        }
        self.poll_fetches(reactor, resolver, &mut node.quorum, timeout);
        let link = &mut self.own;
        let request = node.own_request().filter(|_| !node.quorum.is_leader());
        if request.is_none() && node.quorum.has_live_leader() {
            self.refusal = None;
        }
        link.set_destination(
            reactor,
            self.leader.clone().filter(|_| node.quorum.has_live_leader()),
        );
        let is_ready = link.poll(reactor, resolver, request.is_some());
        if !is_ready {
            return;
        }
        let Some(request) = request else { return };
        match request {
            OwnRequest::Register(it) => {
                link.send(reactor, &controller_registration::API, timeout, |_| it)
            }
            OwnRequest::Join(it) => link.send(reactor, &add_raft_voter::API, timeout, |_| it),
            OwnRequest::Update(it) => link.send(reactor, &update_raft_voter::API, timeout, |_| it),
        }
        link.pause(reactor.now() + OWN_REQUEST_INTERVAL);
    }

    fn poll_voters(
        &mut self,
        reactor: &mut ControllerReactor,
        resolver: &AddressResolver,
        quorum: &mut Quorum,
        timeout: Duration,
    ) {
        let now_ms = reactor.steady_ms();
        let node_id = self.node_id;
        for voter in quorum.voters().iter().filter(|voter| voter.id != node_id) {
            self.voters
                .entry(voter.id)
                .or_insert_with(|| (OutgoingLink::to_controller("quorum", node_id), None));
        }
        for (&id, (link, in_flight)) in &mut self.voters {
            let voter = |at| LinkDestination::node(at, &quorum.config().cluster_id, id);
            link.set_destination(reactor, address(quorum.address_of(id)).map(voter));
            if !link.poll(reactor, resolver, quorum.is_due(now_ms, id)) {
                continue;
            }
            *in_flight = quorum.peer_request(now_ms, id);
            match in_flight.clone() {
                // A controller of Kafka 3.9 knows no pre-votes, and would take this for a vote.
                Some(PeerRequest::Vote(it))
                    if it.topics[0].partitions[0].pre_vote
                        && link.version(&vote::API) == Some(1) =>
                {
                    quorum.assume_pre_vote(now_ms, id);
                }
                Some(PeerRequest::Vote(it)) => link.send(reactor, &vote::API, timeout, |_| it),
                Some(PeerRequest::Begin(it)) => {
                    link.send(reactor, &begin_quorum_epoch::API, timeout, |_| it)
                }
                Some(PeerRequest::End(it)) => {
                    link.send(reactor, &end_quorum_epoch::API, timeout, |_| it)
                }
                None => {}
            }
        }
        self.voters.retain(|_, (link, _)| link.address().is_some() || !link.is_down());
    }

    fn poll_fetches(
        &mut self,
        reactor: &mut ControllerReactor,
        resolver: &AddressResolver,
        quorum: &mut Quorum,
        timeout: Duration,
    ) {
        let link = &mut self.fetches;
        let now_ms = reactor.steady_ms();
        link.set_address(reactor, address(quorum.fetch_target()));
        let failures = link.failures();
        if link.poll(reactor, resolver, quorum.fetch_due_ms().is_some_and(|at| at <= now_ms)) {
            match quorum.log_request(now_ms, link.version(&fetch::API).unwrap_or_default()) {
                LogRequest::Fetch(it) => link.send(reactor, &fetch::API, timeout, |_| it),
                LogRequest::Snapshot(it) => {
                    link.send(reactor, &fetch_snapshot::API, timeout, |_| it)
                }
            }
        } else if link.failures() > failures {
            // The host name is not resolved.
            quorum.fetch_failed(now_ms, false);
        }
    }

    /// Takes bytes of one of these connections.
    ///
    /// # Errors
    /// Why this controller must not go on.
    pub fn received(
        &mut self,
        reactor: &mut ControllerReactor,
        quorum: &mut Quorum,
        conn: ConnId,
        bytes: &[u8],
    ) -> Result<(), FollowerError> {
        if self.fetches.owns(conn) {
            return self.fetched(reactor, quorum, bytes).unwrap_or(Ok(()));
        }
        if self.own.owns(conn) {
            self.own_answered(reactor, bytes);
        }
        let now_ms = reactor.steady_ms();
        for (&id, (link, in_flight)) in self.voters.iter_mut().filter(|(_, it)| it.0.owns(conn)) {
            let Some(response) = link.received(reactor, bytes) else { continue };
            match in_flight.take() {
                Some(PeerRequest::Vote(request)) => {
                    let response: Option<VoteResponse> = link.decode(reactor, &response);
                    if let Some(it) = &response {
                        quorum.vote_answered(now_ms, &request, it);
                    }
                }
                Some(request) => {
                    let response = link.decode(reactor, &response);
                    if let Some(it) = &response {
                        quorum.epoch_answered(now_ms, &request, id, it);
                    }
                }
                None => {}
            }
        }
        Ok(())
    }

    fn fetched(
        &mut self,
        reactor: &mut ControllerReactor,
        quorum: &mut Quorum,
        bytes: &[u8],
    ) -> Option<Result<(), FollowerError>> {
        let response = self.fetches.received(reactor, bytes)?;
        let now_ms = reactor.steady_ms();
        if response.api == fetch_snapshot::API {
            return Some(
                quorum.snapshot_fetched(now_ms, &self.fetches.decode(reactor, &response)?),
            );
        }
        let response: FetchResponse = self.fetches.decode(reactor, &response)?;
        if response.error_code == ErrorCode::InconsistentClusterId {
            self.note_refusal(format!(
                "The controller at {} belongs to another cluster than this node's data directory. \
                 Check --voters and --data-dir.",
                self.fetches.address()?
            ));
        }
        let epoch = quorum.epoch();
        let result = quorum.fetched(now_ms, &response);
        if quorum.last_contact().is_some_and(|(_, at_ms)| at_ms == now_ms) {
            self.leader = self.fetches.reached(&quorum.config().cluster_id);
            self.leader_ip = self.fetches.socket().map(|it| it.ip());
        } else if quorum.epoch() == epoch && !quorum.has_live_leader() {
            // The leader's name may have led to another node, which refers to that name again.
            self.fetches.abort(reactor, None);
        }
        Some(result)
    }

    fn own_answered(&mut self, reactor: &mut ControllerReactor, bytes: &[u8]) -> Option<()> {
        let response =
            self.own.received(reactor, bytes).filter(|it| it.api == add_raft_voter::API)?;
        let response: StatusResponse = self.own.decode(reactor, &response)?;
        if response.error_code == ErrorCode::DuplicateVoter {
            self.note_refusal(format!(
                "Node id {} belongs to a voter with another data directory, so this controller \
                 does not vote. If that voter is gone, a Ringlog leader replaces it within \
                 seconds; with an Apache leader, run kafka-metadata-quorum.sh remove-controller. \
                 If it runs, give this node another id.",
                self.node_id
            ));
        }
        Some(())
    }

    fn note_refusal(&mut self, text: String) {
        if self.refusal.is_none() {
            tracing::warn!("{text}");
        }
        self.refusal = Some(text);
    }

    /// The leader that this node follows, if `conn` leads to it.
    pub fn leader_at(&self, conn: ConnId, quorum: &Quorum) -> Option<i32> {
        let is_to_leader = self.fetches.owns(conn) || self.own.owns(conn);
        quorum.leader().filter(|_| is_to_leader && quorum.has_live_leader())
    }

    /// A connection has ended, possibly because the peer's machine has refused it.
    pub fn closed(
        &mut self,
        reactor: &mut ControllerReactor,
        quorum: &mut Quorum,
        conn: ConnId,
        why: CloseReason,
        is_refused: bool,
    ) {
        if self.fetches.owns(conn) && self.fetches.closed(reactor.now(), why).is_some() {
            quorum.fetch_failed(reactor.steady_ms(), is_refused);
        }
        let links = self.voters.values_mut().map(|(link, _)| link).chain([&mut self.own]);
        for link in links.filter(|link| link.owns(conn)) {
            link.closed(reactor.now(), why);
        }
    }
}
