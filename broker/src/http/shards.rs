//! Collects a snapshot from each shard, with a timeout.

use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ringlog_shard::{Remote, ShardId, process};

use super::SNAPSHOT_KEPT;
use super::health::{self, Survey, Verdict};
use super::request::Response;
use crate::clocks::Clocks;
use crate::metrics::report::{self, PARTITIONS_MAX, ProcessInfo};
use crate::metrics::{Detail, Snapshot};
use crate::node::Message;
use crate::status::SharedStatus;

/// How long to wait for the shards' snapshots. A healthy shard reads its messages in every turn.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const JSON: &str = "application/json";

/// A cached result and the time when it was collected.
struct Kept<T> {
    at: Instant,
    what: T,
}

/// The HTTP thread's handle for querying the shards.
pub(super) struct Shards {
    remote: Arc<OnceLock<Remote<Message>>>,
    status: Arc<SharedStatus>,
    clocks: Clocks,
    node_id: i32,
    started_seconds: f64,
    page: Option<Kept<Arc<str>>>,
    survey: Option<Kept<Survey>>,
    was_ready: bool,
}

impl Shards {
    pub(super) fn new(
        remote: Arc<OnceLock<Remote<Message>>>,
        status: Arc<SharedStatus>,
        node_id: i32,
        clocks: Clocks,
    ) -> Shards {
        let started_seconds = (clocks.wall_ms)() as f64 / 1e3;
        let (page, survey) = (None, None);
        Shards { remote, status, clocks, node_id, started_seconds, page, survey, was_ready: false }
    }

    fn is_fresh<T>(&self, kept: &Kept<T>) -> bool {
        (self.clocks.now)().saturating_duration_since(kept.at) < SNAPSHOT_KEPT
    }

    pub(super) fn metrics(&mut self) -> Response {
        if let Some(kept) = self.page.as_ref().filter(|kept| self.is_fresh(kept)) {
            return Response::new("200 OK", TEXT, kept.what.clone());
        }
        // Drop the old page first, so that two pages are not in memory at once.
        self.page = None;
        let partitions_max = PARTITIONS_MAX;
        let snapshots = self.ask(Detail::All { partitions_max });
        if snapshots.len() < self.shards() {
            // Sums that lack one shard would look like counters that were reset.
            return Response::new(
                "503 Service Unavailable",
                TEXT,
                "a shard does not answer\n".into(),
            );
        }
        let info = ProcessInfo {
            process: process::stats(),
            started_seconds: self.started_seconds,
            node_id: self.node_id,
            status: self.status.lock().clone(),
        };
        let page: Arc<str> = report::page(&snapshots, &info).into();
        self.page = Some(Kept { at: (self.clocks.now)(), what: page.clone() });
        Response::new("200 OK", TEXT, page)
    }

    pub(super) fn health(&mut self) -> Response {
        say(&health::health(self.fresh_survey()))
    }

    pub(super) fn ready(&mut self) -> Response {
        let verdict = health::ready(self.fresh_survey());
        self.was_ready |= verdict.is_good;
        say(&verdict)
    }

    /// How many shards run.
    fn shards(&self) -> usize {
        self.remote.get().map_or(0, Remote::shards)
    }

    fn fresh_survey(&mut self) -> &Survey {
        let shards = self.shards();
        let kept = self.survey.take().filter(|it| self.is_fresh(it) && it.what.shards == shards);
        let kept = kept.unwrap_or_else(|| {
            let snapshots = self.ask(Detail::Health);
            let status = self.status.lock().clone();
            let what = Survey { shards, snapshots, status, was_ready: self.was_ready };
            Kept { at: (self.clocks.now)(), what }
        });
        &self.survey.insert(kept).what
    }

    /// Collects the snapshots of the shards that answer in time, sorted by shard.
    fn ask(&self, detail: Detail) -> Vec<Snapshot> {
        let Some(remote) = self.remote.get() else { return Vec::new() };
        let answers = request_snapshots(remote, detail);
        let until = (self.clocks.now)() + SNAPSHOT_TIMEOUT;
        let mut found = Vec::new();
        while found.len() < remote.shards() {
            let left = until.saturating_duration_since((self.clocks.now)());
            match answers.recv_timeout(left) {
                Ok(snapshot) => found.push(snapshot),
                Err(_) => break,
            }
        }
        found.sort_by_key(|snapshot: &Snapshot| snapshot.shard);
        found
    }
}

/// Asks every shard for a snapshot. The answers arrive in any order.
pub(super) fn request_snapshots(remote: &Remote<Message>, detail: Detail) -> Receiver<Snapshot> {
    let (to, answers) = channel();
    for shard in 0..remote.shards() {
        remote.post(ShardId(shard as u16), Message::Snapshot { detail, to: to.clone() });
    }
    answers
}

fn say(verdict: &Verdict) -> Response {
    let status = if verdict.is_good { "200 OK" } else { "503 Service Unavailable" };
    Response::new(status, JSON, verdict.line().into())
}
