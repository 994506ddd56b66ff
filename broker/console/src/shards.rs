//! The thread that answers `/metrics`, `/health`, `/ready` and `/caught-up` from a snapshot of each
//! shard.
//!
//! Invariant: results are cached for [`CACHE_TIME`], so HTTP requests cannot flood the shards
//! with snapshot requests, and concurrent scrapes share one copy of the page.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hyper::StatusCode;
use hyper::body::Bytes;
use ringlog_config::Config;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::recent::RecentSamples;
use ringlog_metrics::report::{PARTITIONS_MAX, ProcessInfo};
use ringlog_metrics::snapshot::{CACHE_TIME, SNAPSHOT_TIMEOUT};
use ringlog_metrics::status::SharedStatus;
use ringlog_metrics::text::SeriesNames;
use ringlog_metrics::{MetricsDetail, ShardQuery, ShardSnapshot, report};
use ringlog_shard::{ShardId, ShardSender, process};
use tokio::sync::oneshot;

use crate::audience::Audience;
use crate::health;
use crate::health::{BrokerSnapshot, HealthVerdict};
use crate::lag::GroupMetrics;
use crate::paths::DirectoryNames;
use crate::response::{HttpResponse, JSON, build_response};

/// The most requests that may wait for the thread. Only a flood at a silent shard reaches it.
const WAITING_MAX: usize = 256;

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The paths that answer without a login. What they tell depends on their [`Audience`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MonitoringEndpoint {
    Metrics,
    Health,
    Ready,
    CaughtUp,
}

impl MonitoringEndpoint {
    pub(crate) fn at(path: &str) -> Option<MonitoringEndpoint> {
        match path {
            "/metrics" => Some(MonitoringEndpoint::Metrics),
            "/health" => Some(MonitoringEndpoint::Health),
            "/ready" => Some(MonitoringEndpoint::Ready),
            "/caught-up" => Some(MonitoringEndpoint::CaughtUp),
            _ => None,
        }
    }
}

/// What an endpoint answers.
pub(crate) struct EndpointResponse {
    /// Whether the HTTP status is 200. Otherwise it is 503.
    is_good: bool,
    kind: &'static str,
    pub body: Bytes,
}

impl EndpointResponse {
    fn of_silent_shard() -> EndpointResponse {
        EndpointResponse { is_good: false, kind: TEXT, body: "a shard does not answer\n".into() }
    }
}

impl From<EndpointResponse> for HttpResponse {
    fn from(EndpointResponse { is_good, kind, body }: EndpointResponse) -> HttpResponse {
        build_response(
            if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE },
            kind,
            body,
        )
    }
}

/// A handle to the thread, which ends with the last clone.
#[derive(Clone)]
pub(crate) struct MonitoringEndpoints(SyncSender<EndpointRequest>);

struct EndpointRequest {
    endpoint: MonitoringEndpoint,
    audience: Audience,
    to: oneshot::Sender<EndpointResponse>,
}

impl MonitoringEndpoints {
    pub(crate) fn start(mut shards: ShardQuerier) -> io::Result<MonitoringEndpoints> {
        let (sender, requests) = sync_channel::<EndpointRequest>(WAITING_MAX);
        std::thread::Builder::new().name("ringlog-metrics".into()).spawn(move || {
            for EndpointRequest { endpoint, audience, to } in requests {
                // The connection may have been closed before the answer, or while it was made.
                if !to.is_closed() {
                    let _ = to.send(shards.answer(endpoint, audience));
                }
            }
        })?;
        Ok(MonitoringEndpoints(sender))
    }

    pub(crate) async fn get(
        &self,
        endpoint: MonitoringEndpoint,
        audience: Audience,
    ) -> EndpointResponse {
        let (to, response) = oneshot::channel();
        // If the queue is full, `to` is dropped, and that ends the wait below.
        let _ = self.0.try_send(EndpointRequest { endpoint, audience, to });
        response.await.unwrap_or_else(|_| EndpointResponse::of_silent_shard())
    }
}

/// A cached result and the time when it was collected.
struct CachedResult<T> {
    at: Instant,
    value: T,
}

/// Queries the shards, and caches their answers.
pub(crate) struct ShardQuerier {
    remote: Arc<OnceLock<ShardSender<ShardQuery>>>,
    status: Arc<SharedStatus>,
    clocks: Clocks,
    node_id: i32,
    started_seconds: f64,
    /// The last page of metrics for each [`Audience`]. Most nodes have only one of them.
    pages: [Option<CachedResult<Bytes>>; Audience::COUNT],
    /// The facts for the last verdict, also for each audience.
    broker_snapshots: [Option<CachedResult<BrokerSnapshot>>; Audience::COUNT],
    was_ready: bool,
    has_caught_up: bool,
    recent: RecentSamples,
    groups: Option<GroupMetrics>,
    directory_names: DirectoryNames,
}

impl ShardQuerier {
    pub(crate) fn new(
        remote: Arc<OnceLock<ShardSender<ShardQuery>>>,
        status: Arc<SharedStatus>,
        config: &Config,
        clocks: Clocks,
    ) -> ShardQuerier {
        let started_seconds = (clocks.wall_ms)() as f64 / 1e3;
        let node_id = config.node_id;
        let groups = GroupMetrics::start(config, clocks);
        ShardQuerier {
            remote,
            status,
            clocks,
            node_id,
            started_seconds,
            pages: Default::default(),
            broker_snapshots: Default::default(),
            was_ready: false,
            has_caught_up: false,
            recent: RecentSamples::new((clocks.now)()),
            groups,
            directory_names: DirectoryNames::new(config),
        }
    }

    fn is_fresh<T>(&self, cached: &CachedResult<T>) -> bool {
        (self.clocks.now)().saturating_duration_since(cached.at) < CACHE_TIME
    }

    fn answer(&mut self, endpoint: MonitoringEndpoint, audience: Audience) -> EndpointResponse {
        let verdict = match endpoint {
            MonitoringEndpoint::Metrics => return self.metrics(audience),
            MonitoringEndpoint::Health => health::health(self.fresh_snapshot(audience)),
            MonitoringEndpoint::Ready => self.ready(audience),
            MonitoringEndpoint::CaughtUp => self.caught_up(audience),
        };
        let verdict = if audience == Audience::Stranger { verdict.nameless() } else { verdict };
        EndpointResponse { is_good: verdict.is_good, kind: JSON, body: verdict.line().into() }
    }

    fn metrics(&mut self, audience: Audience) -> EndpointResponse {
        if let Some(cached) = &self.pages[audience as usize]
            && self.is_fresh(cached)
        {
            return EndpointResponse { is_good: true, kind: TEXT, body: cached.value.clone() };
        }
        // Drop the old page first, so that it is not in memory beside the new one.
        self.pages[audience as usize] = None;
        let broker_snapshot =
            self.take_snapshot(MetricsDetail::All { partitions_max: PARTITIONS_MAX }, audience);
        if broker_snapshot.snapshots.len() < broker_snapshot.shards {
            // Sums that lack one shard would look like counters that were reset.
            return EndpointResponse::of_silent_shard();
        }
        let info = ProcessInfo {
            process: process::stats(),
            started_seconds: self.started_seconds,
            node_id: self.node_id,
            findings: health::findings(&broker_snapshot),
            status: broker_snapshot.status,
        };
        let names = match audience {
            Audience::Operator | Audience::Monitor => SeriesNames::Shown,
            Audience::Stranger => SeriesNames::Hidden,
        };
        let snapshots = &broker_snapshot.snapshots;
        let mut page = report::page(snapshots, &info, names);
        page += &self.recent.page((self.clocks.now)(), snapshots, &info.status, names);
        if let (Some(groups), Some(remote), SeriesNames::Shown) =
            (&mut self.groups, self.remote.get(), names)
        {
            page += &groups.page(remote);
        }
        let page: Bytes = page.into();
        self.pages[audience as usize] =
            Some(CachedResult { at: (self.clocks.now)(), value: page.clone() });
        EndpointResponse { is_good: true, kind: TEXT, body: page }
    }

    fn ready(&mut self, audience: Audience) -> HealthVerdict {
        let verdict = health::ready(self.fresh_snapshot(audience));
        self.was_ready |= verdict.is_good;
        verdict
    }

    /// Once the broker has caught up, this answers like `/ready`. Otherwise a burst that makes all
    /// followers lag would take all brokers out of service.
    fn caught_up(&mut self, audience: Audience) -> HealthVerdict {
        let ready = self.ready(audience);
        if self.has_caught_up {
            return ready;
        }
        let verdict = health::caught_up(self.fresh_snapshot(audience));
        self.has_caught_up = verdict.is_good;
        verdict
    }

    /// How many shards run.
    fn shards(&self) -> usize {
        self.remote.get().map_or(0, ShardSender::shards)
    }

    fn fresh_snapshot(&mut self, audience: Audience) -> &BrokerSnapshot {
        let shards = self.shards();
        let last = self.broker_snapshots[audience as usize].take();
        let cached = last.filter(|last| self.is_fresh(last) && last.value.shards == shards);
        let cached = cached.unwrap_or_else(|| {
            let value = self.take_snapshot(MetricsDetail::Health, audience);
            CachedResult { at: (self.clocks.now)(), value }
        });
        &self.broker_snapshots[audience as usize].insert(cached).value
    }

    fn take_snapshot(&self, detail: MetricsDetail, audience: Audience) -> BrokerSnapshot {
        let shards = self.shards();
        let mut snapshots = self.ask(detail);
        if audience != Audience::Operator {
            self.directory_names.replace_paths(&mut snapshots);
        }
        let mut status = self.status.lock().clone();
        status.expire((self.clocks.now)());
        BrokerSnapshot { shards, snapshots, status, was_ready: self.was_ready }
    }

    /// Collects the snapshots of the shards that answer in time, sorted by shard.
    fn ask(&self, detail: MetricsDetail) -> Vec<ShardSnapshot> {
        let Some(remote) = self.remote.get() else { return Vec::new() };
        let responses = request_snapshots(remote, detail);
        let until = (self.clocks.now)() + SNAPSHOT_TIMEOUT;
        let mut found = Vec::new();
        while found.len() < remote.shards() {
            let left = until.saturating_duration_since((self.clocks.now)());
            match responses.recv_timeout(left) {
                Ok(snapshot) => found.push(snapshot),
                Err(_) => break,
            }
        }
        found.sort_by_key(|snapshot: &ShardSnapshot| snapshot.shard);
        found
    }
}

/// Asks every shard for a snapshot. The answers arrive in any order.
pub(crate) fn request_snapshots(
    remote: &ShardSender<ShardQuery>,
    detail: MetricsDetail,
) -> Receiver<ShardSnapshot> {
    let (to, responses) = channel();
    for shard in ShardId::all(remote.shards()) {
        remote.post(shard, ShardQuery::Snapshot { detail, to: to.clone() });
    }
    responses
}
