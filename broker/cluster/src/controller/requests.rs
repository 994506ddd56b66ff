//! Takes the requests of the controller listener, and holds each response back until it may be
//! sent.

use std::sync::Arc;

use ringlog_api::audit::AuditedRequest;
use ringlog_api::controller::{ControllerCall, ControllerOutcome};
use ringlog_api::guard::{AccessPolicy, AuthorizationAudit};
use ringlog_api::{ResponseTarget, forward};
use ringlog_config::random_uuid;
use ringlog_controller::decisions::ControllerNode;
use ringlog_metadata::access::Authorizer;
use ringlog_metadata::cluster::admission;
use ringlog_metadata::{MetadataImage, MetadataPosition};
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::status::SharedStatus;
use ringlog_net::link::OutgoingLink;
use ringlog_shard::ConnId;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials;
use ringlog_wire::api::fetch::FetchRequest;
use rustc_hash::FxHashMap;

use super::ControllerReactor;
use super::inbound::{ControllerListener, ParsedRequest};
use super::probes::{LivenessProbes, ProbeReason};
use super::runner::{RequestError, RequestRunner, Sender, spec_of};

/// The longest time that a fetch of the metadata log is held, in milliseconds.
const FETCH_WAIT_MS_MAX: i64 = 30_000;

/// What a request in progress waits for.
enum DelayedRequest {
    /// This response is sent as soon as the quorum may send.
    Ready(Vec<u8>),
    /// This response is sent when the log is committed up to this record.
    Commit(MetadataPosition, Vec<u8>),
    /// This fetch is answered when there is news, or at this time.
    Fetch(ResponseTarget, Box<FetchRequest>, i64),
}

impl DelayedRequest {
    fn response_bytes(&self) -> usize {
        match self {
            DelayedRequest::Ready(response) | DelayedRequest::Commit(_, response) => response.len(),
            DelayedRequest::Fetch(..) => 0,
        }
    }
}

pub struct ControllerRequests {
    pub inbound: ControllerListener,
    waiting: FxHashMap<ConnId, DelayedRequest>,
    /// The broker whose heartbeats arrive on each connection.
    heartbeats: FxHashMap<ConnId, i32>,
    authorizer: Option<Arc<Authorizer>>,
    /// Whether ACLs that this controller does not enforce have to be reported.
    pub reports_acls: bool,
    /// The report, while the cluster has such ACLs.
    pub unenforced_acls: Option<String>,
    pub audit: AuthorizationAudit,
    /// The changes whose audit lines wait until the log is committed up to a record. They do not
    /// belong to a connection, or a client could escape them by closing it.
    unaudited: Vec<(MetadataPosition, AuditedRequest, Vec<u8>)>,
    status: Arc<SharedStatus>,
}

impl ControllerRequests {
    pub fn new(
        inbound: ControllerListener,
        authorizer: Option<Arc<Authorizer>>,
        status: Arc<SharedStatus>,
    ) -> ControllerRequests {
        ControllerRequests {
            inbound,
            waiting: FxHashMap::default(),
            heartbeats: FxHashMap::default(),
            authorizer,
            reports_acls: false,
            unenforced_acls: None,
            audit: AuthorizationAudit::default(),
            unaudited: Vec::new(),
            status,
        }
    }

    /// Logs it when the cluster gets ACLs that this controller does not enforce.
    pub fn watch_acls(&mut self, image: &MetadataImage) {
        let problem = admission::unenforced_acls(image, !self.reports_acls);
        if let (None, Some(problem)) = (&self.unenforced_acls, &problem) {
            tracing::error!("{problem}");
        }
        self.unenforced_acls = problem;
    }

    /// Runs the requests that have arrived.
    pub fn serve(
        &mut self,
        reactor: &mut ControllerReactor,
        node: &mut ControllerNode,
        probes: &mut LivenessProbes,
    ) {
        let now_ms = reactor.steady_ms();
        self.inbound.logins.follow(node.image());
        if node.is_loaded() {
            // Peers log in again at once, so this is no fault.
            for conn in self.inbound.logins.take_outdated() {
                self.inbound.forget(conn);
                reactor.abort(conn);
            }
        }
        for frame in self.inbound.take_frames(reactor) {
            let parsed = frame.parse(|key| spec_of(key).map(|spec| spec.api));
            let waiting = parsed.map_err(RequestError::from).and_then(|parsed| {
                let request = match parsed {
                    ParsedRequest::Request(request) => request,
                    ParsedRequest::Answered(response) => {
                        return Ok(DelayedRequest::Ready(response));
                    }
                };
                let authorizer = self.authorizer.as_ref();
                let acls = &Arc::clone(&node.image().acls);
                let policy = AccessPolicy { authorizer, acls, audit: &self.audit };
                let users = || self.inbound.logins.node_users(|conn| self.inbound.is_node(conn));
                let mut call = ControllerCall::new(
                    node,
                    policy,
                    &users,
                    now_ms,
                    reactor.wall_time(),
                    random_uuid,
                );
                let sender = if self.inbound.trusted.contains(&frame.conn) {
                    Sender::OwnBroker
                } else {
                    Sender::Peer
                };
                let mut runner = RequestRunner {
                    status: &self.status,
                    unaudited: &mut self.unaudited,
                    now: reactor.now(),
                };
                let outcome = runner.run(&mut call, &request, sender)?;
                let ControllerCall { alive, suspect, errors, .. } = call;
                // The only policy protects the nodes' logins. All other cases are fixed limits.
                if let Some((api, codes)) = errors
                    && *api != alter_user_scram_credentials::API
                    && codes.contains(&ErrorCode::PolicyViolation)
                {
                    let why = format_args!("{} with POLICY_VIOLATION", api.name);
                    self.inbound.report(now_ms, frame.conn, ExhaustedResource::FixedLimit, &why);
                }
                self.heartbeats.extend(alive.map(|broker| (frame.conn, broker)));
                let client_id = request.client_id.filter(|_| self.inbound.is_node(frame.conn));
                probes.identify(frame.conn, alive.or(client_id.and_then(OutgoingLink::node_of)));
                probes.locate(alive, Some(frame.peer));
                probes.acquit(alive);
                probes.suspect(node, suspect, ProbeReason::Replaced);
                Ok(match outcome {
                    ControllerOutcome::Now(response) => DelayedRequest::Ready(response),
                    ControllerOutcome::WhenCommitted(response) => {
                        DelayedRequest::Commit(node.quorum.log().last(), response)
                    }
                    ControllerOutcome::NotActive => {
                        DelayedRequest::Ready(forward::not_controller(&request)?)
                    }
                    ControllerOutcome::Fetch(fetch) => {
                        let until_ms = now_ms + i64::from(fetch.max_wait_ms).min(FETCH_WAIT_MS_MAX);
                        DelayedRequest::Fetch(request.response_target(), fetch, until_ms)
                    }
                })
            });
            match waiting {
                Ok(it) if !self.may_hold(frame.conn, &it) => {
                    let why = "too many responses wait for the disk";
                    self.inbound.refuse_for_memory(reactor, frame.conn, why);
                }
                Ok(waiting) => drop(self.waiting.insert(frame.conn, waiting)),
                Err(RequestError::Body(why)) if why.is_too_large() => {
                    self.inbound.refuse_for(
                        reactor,
                        frame.conn,
                        ExhaustedResource::FixedLimit,
                        &why.to_string(),
                    );
                }
                Err(why) => self.inbound.refuse(reactor, frame.conn, &why),
            }
        }
    }

    /// Whether there is room for one more response. Nodes and clients each have their own limit.
    fn may_hold(&self, conn: ConnId, waiting: &DelayedRequest) -> bool {
        let is_node = self.inbound.is_node(conn);
        let alike = self.waiting.iter().filter(|(it, _)| self.inbound.is_node(**it) == is_node);
        let held = || alike.map(|(_, it)| it.response_bytes()).sum();
        self.inbound.has_capacity_for(conn, waiting.response_bytes(), held)
    }

    /// Sends the responses that may be sent now.
    pub fn release(&mut self, reactor: &mut ControllerReactor, node: &ControllerNode) {
        self.write_audit_lines(node);
        if !node.quorum.may_send() {
            return;
        }
        self.waiting.retain(|conn, waiting| {
            match waiting {
                DelayedRequest::Ready(response) => self.inbound.respond(reactor, *conn, response),
                DelayedRequest::Commit(last, response) => match node.is_committed(*last) {
                    Some(true) => self.inbound.respond(reactor, *conn, response),
                    Some(false) => return true,
                    // The outcome is unknown. The sender repeats its request at the next leader.
                    None => reactor.abort(*conn),
                },
                DelayedRequest::Fetch(to, request, until_ms) => {
                    let may_wait = reactor.steady_ms() < *until_ms;
                    let Some(response) =
                        node.quorum.respond_to_fetch(reactor.steady_ms(), request, may_wait)
                    else {
                        return true;
                    };
                    self.inbound.respond(reactor, *conn, &to.respond(&response).bytes);
                }
            }
            false
        });
    }

    /// Writes the audit lines of the changes that are committed, or whose outcome this controller
    /// will never learn.
    fn write_audit_lines(&mut self, node: &ControllerNode) {
        let settled =
            self.unaudited.extract_if(.., |(last, ..)| node.is_committed(*last) != Some(false));
        for (last, audited, response) in settled {
            let is_committed = node.is_committed(last).is_some();
            audited.finish(is_committed.then_some(&response));
        }
    }

    /// The times at which held fetches, failed logins and queued requests have to be answered.
    pub fn deadlines_ms(&self, now_ms: i64) -> impl Iterator<Item = i64> {
        let fetches = self.waiting.values().filter_map(move |waiting| match waiting {
            DelayedRequest::Fetch(.., until_ms) if *until_ms > now_ms => Some(*until_ms),
            _ => None,
        });
        let backlog = self.inbound.has_backlog().then_some(now_ms + 1);
        fetches.chain(self.inbound.logins.deadline_ms()).chain(backlog)
    }

    /// A connection has ended. Returns the broker whose heartbeats it carried.
    pub fn closed(&mut self, conn: ConnId) -> Option<i32> {
        self.inbound.forget(conn);
        self.waiting.remove(&conn);
        self.heartbeats.remove(&conn)
    }

    pub fn close_all(&mut self, reactor: &mut ControllerReactor) {
        self.inbound.close_all(reactor);
        self.waiting.clear();
    }
}
