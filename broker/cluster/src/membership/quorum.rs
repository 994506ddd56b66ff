//! Finds the active controller and fetches the metadata log from it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_metadata::MetadataDelta;
use ringlog_metadata::cluster::observer::{MetadataObserver, ObserverError, ObserverOutcome};
use ringlog_metrics::status::{ControllerOutage, SharedStatus};
use ringlog_net::link::{LinkDestination, OutgoingLink, ResponseFrame, backoff};
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::CloseReason;
use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterRequest, DescribeClusterResponse, ENDPOINTS_CONTROLLERS,
};
use ringlog_wire::api::{broker_heartbeat, describe_quorum, fetch, fetch_snapshot};
use ringlog_wire::{Address, ErrorCode, Uuid};

use crate::membership::handle::MembershipReactor;

/// If a controller does not respond for this long, the next controller is tried. The value is
/// Kafka's `controller.quorum.fetch.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(2);

/// For how long a controller that has not answered is left out. The other controllers may still
/// name it as the leader, and each attempt would cost another timeout.
const AVOIDED_FOR: Duration = Duration::from_secs(2);

/// How often a starting broker looks whether the controller of its process is ready.
pub const OWN_CONTROLLER_POLL: Duration = Duration::from_millis(5);

/// When the lack of an active controller is first reported, and how often it is logged after that.
const FIRST_WARNING_AFTER: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The connection on which the metadata log arrives.
pub struct MetadataFetcher {
    pub link: OutgoingLink,
    /// The controllers given with `--join`, plus any others that were later found to be the leader.
    controllers: Vec<Address>,
    node_id: i32,
    /// The id of the directory that has the broker's metadata.
    directory: Uuid,
    /// Whether this node is a controller too, or has been one.
    is_controller: bool,
    /// The address of that controller, if it runs in this process.
    pub own: Option<Address>,
    /// `None` until the cluster's id is known.
    observer: Option<MetadataObserver>,
    /// The controller that last answered as the leader.
    pub active: Option<Address>,
    /// Where that controller has answered. Its name may lead to another controller by now.
    pub reached: Option<LinkDestination>,
    /// How many controllers have been tried since the active controller was last found.
    misses: usize,
    next_try: Option<Instant>,
    /// A controller that has just failed to answer, and until when it is not tried again.
    silent: Option<(Address, Instant)>,
    next_warning: Option<Instant>,
    status: Arc<SharedStatus>,
}

fn observer(
    cluster_id: &str,
    node_id: i32,
    directory: Uuid,
    is_controller: bool,
) -> MetadataObserver {
    let observer = MetadataObserver::new(cluster_id, node_id, directory);
    if is_controller { observer.beside_controller() } else { observer }
}

impl MetadataFetcher {
    /// Without a `cluster_id`, the first controller that answers is asked for it.
    pub fn new(
        controllers: Vec<Address>,
        cluster_id: Option<&str>,
        node_id: i32,
        directory: Uuid,
        is_controller: bool,
        status: Arc<SharedStatus>,
    ) -> MetadataFetcher {
        MetadataFetcher {
            link: OutgoingLink::to_controller("metadata", node_id),
            controllers,
            node_id,
            directory,
            is_controller,
            own: None,
            silent: None,
            observer: cluster_id.map(|id| observer(id, node_id, directory, is_controller)),
            active: None,
            reached: None,
            misses: 0,
            next_try: None,
            next_warning: None,
            status,
        }
    }

    /// Whether the deltas returned so far cover all metadata that is known to be committed.
    pub fn is_caught_up(&self) -> bool {
        self.observer.as_ref().is_some_and(MetadataObserver::is_caught_up)
    }

    /// When [`MetadataFetcher::poll`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        self.next_try.or(self.link.deadline())
    }

    /// Sends the next request, if it is time for one.
    pub fn poll(&mut self, reactor: &mut MembershipReactor, resolver: &AddressResolver) {
        self.next_try.take_if(|at| *at <= reactor.now());
        if self.own.is_some() && self.status.lock().controller.is_none() {
            self.next_try = Some(reactor.now() + OWN_CONTROLLER_POLL);
        }
        if self.next_try.is_some() {
            return;
        }
        self.silent.take_if(|(_, until)| *until <= reactor.now());
        if self.link.address().is_none() {
            let count = self.controllers.len();
            self.misses += usize::from(self.is_silent(&self.controllers[self.misses % count]));
            let next = &self.controllers[self.misses % count];
            self.link.set_address(reactor, Some(next.clone()));
            self.link.attempt = self.misses / self.controllers.len();
        }
        if !self.link.poll(reactor, resolver, true) {
            if self.link.is_down() {
                self.miss(reactor, "its name cannot be resolved, or no socket can be opened", None);
            }
            return;
        }
        if self.link.version(&broker_heartbeat::API).is_none() {
            return self.miss(
                reactor,
                "it is a broker: --join takes the controllers' listeners",
                None,
            );
        }
        let Some(observer) = &mut self.observer else {
            let request = DescribeClusterRequest {
                endpoint_type: ENDPOINTS_CONTROLLERS,
                ..Default::default()
            };
            return self.link.send(reactor, &describe_cluster::API, TIMEOUT, |_| request);
        };
        if let Some(request) = observer.voters_request() {
            return self.link.send(reactor, &describe_quorum::API, TIMEOUT, |_| request);
        }
        // A starting broker knows no committed record yet, but its own controller does.
        let known = self.status.lock().controller.as_ref().map(|it| it.shared_commit.clone());
        let fetch = |version| {
            let mut request = observer.fetch_request(version);
            if request.shared_commit.offset < 0 {
                request.shared_commit = known.unwrap_or_default();
            }
            request
        };
        match observer.snapshot_request() {
            Some(request) => self.link.send(reactor, &fetch_snapshot::API, TIMEOUT, |_| request),
            None => self.link.send(reactor, &fetch::API, TIMEOUT, fetch),
        }
    }

    fn is_silent(&self, address: &Address) -> bool {
        self.silent.as_ref().is_some_and(|(silent, _)| silent == address)
    }

    /// Abandons the current controller and tries `next`, or else the next controller in the list.
    fn miss(&mut self, reactor: &mut MembershipReactor, why: &str, next: Option<Address>) {
        let now = reactor.now();
        let rounds = self.misses / self.controllers.len();
        if *self.next_warning.get_or_insert(now + FIRST_WARNING_AFTER) <= now {
            self.next_warning = Some(now + WARNING_INTERVAL);
            let last_tried = self.link.address().map(Address::to_string).unwrap_or_default();
            tracing::warn!(last_tried, why, "no active controller can be reached: still trying");
            self.status.lock().controller_outage =
                Some(ControllerOutage { last_tried, why: why.into() });
        }
        self.misses += usize::from(next.is_none());
        self.next_try = Some(now + backoff(rounds as u32) / self.controllers.len() as u32);
        self.link.set_address(reactor, next);
    }

    /// Takes bytes from a controller. Returns what they have added to the metadata.
    ///
    /// # Errors
    /// Why this broker cannot be a member of the cluster.
    pub fn received(
        &mut self,
        reactor: &mut MembershipReactor,
        bytes: &[u8],
    ) -> Result<Option<MetadataDelta>, ObserverError> {
        let Some(response) = self.link.received(reactor, bytes) else { return Ok(None) };
        match self.observe(reactor, &response).transpose()? {
            Some(ObserverOutcome::Leader(delta)) => {
                self.reached =
                    self.observer.as_ref().and_then(|it| self.link.reached(&it.cluster_id()));
                let address = self.link.address();
                if self.next_warning.take().is_some() || self.active.as_ref() != address {
                    self.active = address.cloned();
                    self.misses = 0;
                    self.status.lock().controller_outage = None;
                    self.controllers
                        .extend(address.filter(|it| !self.controllers.contains(it)).cloned());
                    // A controller of this process has logged that it is active.
                    if let Some(address) = address.filter(|it| Some(*it) != self.own.as_ref()) {
                        tracing::info!(%address, "found the active controller");
                    }
                }
                return Ok(delta);
            }
            Some(ObserverOutcome::Redirect(host, port)) => {
                let named = Some(Address { host, port })
                    .filter(|it| Some(it) != self.link.address() && !self.is_silent(it));
                self.miss(reactor, "it is not the leader", named);
            }
            Some(ObserverOutcome::Refused(ErrorCode::UnknownLeaderEpoch)) => {
                self.miss(reactor, "it reports an older epoch than another controller did", None);
            }
            Some(ObserverOutcome::Refused(code)) => self.miss(reactor, code.name(), None),
            Some(ObserverOutcome::Again) | None => {}
        }
        Ok(None)
    }

    fn observe(
        &mut self,
        reactor: &mut MembershipReactor,
        response: &ResponseFrame,
    ) -> Option<Result<ObserverOutcome, ObserverError>> {
        Some(match &mut self.observer {
            Some(it) if response.api.key == fetch::API.key => {
                it.fetched(&self.link.decode(reactor, response)?)
            }
            Some(it) if response.api.key == describe_quorum::API.key => {
                it.voters_described(&self.link.decode(reactor, response)?)
            }
            Some(it) => it.snapshot_fetched(&self.link.decode(reactor, response)?),
            None => {
                let cluster: DescribeClusterResponse = self.link.decode(reactor, response)?;
                if cluster.error_code.is_none() {
                    self.observer = Some(observer(
                        &cluster.cluster_id,
                        self.node_id,
                        self.directory,
                        self.is_controller,
                    ));
                } else {
                    let why = "it does not report the cluster id; below metadata.version 3.7, give \
                        --cluster-id";
                    self.miss(reactor, why, None);
                }
                Ok(ObserverOutcome::Again)
            }
        })
    }

    /// The connection has ended.
    pub fn closed(&mut self, reactor: &mut MembershipReactor, why: CloseReason) {
        let has_timed_out = matches!(why, CloseReason::Local);
        if let Some(why) = self.link.closed(reactor.now(), why) {
            if has_timed_out && self.controllers.len() > 1 {
                self.silent =
                    self.link.address().map(|it| (it.clone(), reactor.now() + AVOIDED_FOR));
            }
            self.miss(reactor, &why, None);
        }
    }
}
