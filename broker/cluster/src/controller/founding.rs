//! The thread that runs in place of the controller while the data directory is empty. It asks the
//! other controllers, answers their questions, and ends when [`founding::decide`] has a verdict.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use ringlog_api as api;
use ringlog_config::Config;
use ringlog_config::cluster::ControllerConfig;
use ringlog_controller::quorum::founding::{FoundingVerdict, PeerStatus};
use ringlog_controller::quorum::{HostPort, founding};
use ringlog_metadata::access::Authorizer;
use ringlog_metrics::status::{ControllerStatus, SharedStatus};
use ringlog_net::link::OutgoingLink;
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::buf::ReadBuf;
use ringlog_shard::{CloseReason, ConnId, Reactor, Service, ShardId};
use ringlog_wire::api::api_versions::{self, ApiVersionsResponse};
use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterRequest, DescribeClusterResponse, ENDPOINTS_CONTROLLERS,
};
use ringlog_wire::api::found_quorum::{self, FoundQuorumRequest, FoundQuorumResponse};
use ringlog_wire::api::{Api, sasl_authenticate, sasl_handshake, vote};
use ringlog_wire::{Address, Uuid};

use super::inbound::{ControllerListener, ParsedRequest};
use super::logins::{ControllerLogins, first_users};

/// How often each controller is asked.
const INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(2);
/// When the wait is first logged, and how often after that.
const FIRST_WARNING_AFTER: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

static SERVED: [&Api; 2] = [&api_versions::API, &found_quorum::API];
/// The APIs that only a login uses.
static OF_LOGINS: [&Api; 2] = [&sasl_handshake::API, &sasl_authenticate::API];

/// The state of the thread.
pub struct FoundingThread {
    own: FoundQuorumResponse,
    listener: String,
    voters: BTreeMap<i32, HostPort>,
    links: BTreeMap<HostPort, OutgoingLink>,
    responses: BTreeMap<HostPort, PeerStatus>,
    inbound: ControllerListener,
    authorizer: Option<Arc<Authorizer>>,
    resolver: AddressResolver,
    status: Arc<SharedStatus>,
    warns_at: Option<Instant>,
    verdicts: Sender<FoundingVerdict>,
}

impl FoundingThread {
    /// A thread for the node whose data directory will get the id `directory_id`. It sends one
    /// verdict, which is not [`FoundingVerdict::Wait`].
    pub fn new(
        config: &Config,
        controller: &ControllerConfig,
        directory_id: Uuid,
        status: Arc<SharedStatus>,
        verdicts: Sender<FoundingVerdict>,
    ) -> FoundingThread {
        let listed: Vec<_> =
            controller.voters.iter().map(|(id, at)| format!("{id}@{at}")).collect();
        let node_id = config.node_id;
        let cluster_id = config.cluster_id.clone();
        let is_own = |it: &Address| {
            *it == controller.advertised || Some(it) == controller.voters.get(&node_id)
        };
        let others =
            controller.voters.values().chain(&controller.bootstrap).filter(|it| !is_own(it));
        let logins = ControllerLogins::new(config, &first_users(config), Arc::clone(&status));
        FoundingThread {
            own: FoundQuorumResponse {
                node_id,
                directory_id,
                voters: listed.join(","),
                cluster_id,
            },
            listener: controller.listener.clone(),
            voters: controller.voters.iter().map(|(id, at)| (*id, at.host_port())).collect(),
            links: others
                .map(|at| (at.host_port(), OutgoingLink::to_controller("founding", node_id)))
                .collect(),
            responses: BTreeMap::new(),
            inbound: ControllerListener::new(config, logins),
            authorizer: config.authorizer.clone(),
            resolver: AddressResolver::new(&config.cluster, None),
            status,
            warns_at: None,
            verdicts,
        }
    }

    fn respond_to_requests(&mut self, reactor: &mut Reactor<()>) {
        for frame in self.inbound.take_frames(reactor) {
            let response = match frame.parse(|key| SERVED.into_iter().find(|api| api.key == key)) {
                Ok(ParsedRequest::Answered(response)) => response,
                Ok(ParsedRequest::Request(it)) if *it.api == found_quorum::API => {
                    // There are no ACLs yet, so only super users have ClusterAction.
                    if self.authorizer.as_ref().is_some_and(|of| !of.is_super_user(it.principal)) {
                        let who = it.principal.to_string();
                        let why = format!("{who:?} must be in super.users to found a cluster");
                        self.inbound.refuse(reactor, frame.conn, &why);
                        continue;
                    }
                    it.response_target().respond(&self.own).bytes
                }
                Ok(ParsedRequest::Request(it)) => {
                    let apis = SERVED.into_iter().chain(OF_LOGINS);
                    let api_keys = apis.map(api::api_versions::range).collect();
                    it.response_target()
                        .respond(&ApiVersionsResponse { api_keys, ..Default::default() })
                        .bytes
                }
                Err(why) => {
                    self.inbound.refuse(reactor, frame.conn, &why);
                    continue;
                }
            };
            self.inbound.respond(reactor, frame.conn, &response);
        }
    }

    fn ask(&mut self, reactor: &mut Reactor<()>) {
        for ((host, port), link) in &mut self.links {
            link.set_address(reactor, Some(Address { host: host.clone(), port: *port }));
            if !link.poll(reactor, &self.resolver, true) {
                continue;
            }
            if link.version(&found_quorum::API).is_some() {
                let node_id = self.own.node_id;
                link.send(reactor, &found_quorum::API, TIMEOUT, |_| FoundQuorumRequest { node_id });
            } else if link.version(&vote::API).is_some() {
                let request = DescribeClusterRequest {
                    endpoint_type: ENDPOINTS_CONTROLLERS,
                    ..Default::default()
                };
                link.send(reactor, &describe_cluster::API, TIMEOUT, |_| request);
            } else {
                link.abort(reactor, Some("it is not a controller".into()));
            }
            link.pause(reactor.now() + INTERVAL);
        }
    }

    fn report_wait(&mut self, reactor: &mut Reactor<()>, why: &str) {
        let now = reactor.now();
        let problem = format!("This node belongs to no cluster yet: {why}.");
        if *self.warns_at.get_or_insert(now + FIRST_WARNING_AFTER) <= now {
            self.warns_at = Some(now + WARNING_INTERVAL);
            self.inbound.lines.report();
            tracing::warn!("{problem}");
            // A name may have led to the wrong node, so look all names up again.
            for link in self.links.values_mut() {
                link.abort(reactor, None);
            }
        }
        let status = ControllerStatus { problem: Some(problem), ..ControllerStatus::default() };
        self.status.lock().controller = Some(status);
    }
}

impl Service for FoundingThread {
    type Message = ();

    fn start(&mut self, _: &mut Reactor<()>) {}

    fn accepted(
        &mut self,
        reactor: &mut Reactor<()>,
        conn: ConnId,
        _: usize,
        peer: SocketAddr,
    ) -> bool {
        self.inbound.accept(reactor, conn, peer);
        true
    }

    fn secured(&mut self, reactor: &mut Reactor<()>, conn: ConnId, subject: Option<&str>) {
        self.inbound.secured(reactor, conn, subject);
    }

    fn received(&mut self, reactor: &mut Reactor<()>, conn: ConnId, bytes: &[u8]) {
        self.inbound.received(reactor, conn, bytes);
        for (address, link) in self.links.iter_mut().filter(|(_, link)| link.owns(conn)) {
            let Some(response) = link.received(reactor, bytes) else { continue };
            let member = |it: DescribeClusterResponse| {
                PeerStatus::Member(it.error_code.is_none().then_some(it.cluster_id))
            };
            let outcome = match response.api {
                found_quorum::API => link.decode(reactor, &response).map(PeerStatus::Empty),
                _ => link.decode(reactor, &response).map(member),
            };
            self.responses.extend(outcome.map(|outcome| (address.clone(), outcome)));
        }
    }

    fn drained(&mut self, _: &mut Reactor<()>, _: ConnId) {}

    fn closed(&mut self, reactor: &mut Reactor<()>, conn: ConnId, why: CloseReason) {
        self.inbound.log_tls_failure(reactor.steady_ms(), conn, why);
        self.inbound.forget(conn);
        for (address, link) in self.links.iter_mut().filter(|(_, link)| link.owns(conn)) {
            link.closed(reactor.now(), why);
            self.responses.remove(address);
        }
    }

    fn disk_done(&mut self, _: &mut Reactor<()>, _: u64, _: io::Result<u32>, _: Option<ReadBuf>) {}

    fn message(&mut self, _: &mut Reactor<()>, _: ShardId, (): ()) {}

    fn timer(&mut self, _: &mut Reactor<()>) {}

    fn turn_end(&mut self, reactor: &mut Reactor<()>) {
        self.respond_to_requests(reactor);
        self.ask(reactor);
        match founding::decide(&self.own, &self.listener, &self.voters, &self.responses) {
            FoundingVerdict::Wait(why) => self.report_wait(reactor, &why),
            verdict => {
                // If nobody listens any more, the start has been given up.
                let _ = self.verdicts.send(verdict);
                reactor.stop();
            }
        }
        reactor.wake_at(Some(reactor.now() + INTERVAL));
    }
}
