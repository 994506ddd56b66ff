//! Answers the Kafka requests that ask what `/health` says. They work without the HTTP port.
//!
//! Invariant: all waiting requests share one snapshot, and its result is reused for [`CACHE_TIME`].
//! So clients cannot flood the shards with requests for snapshots.

use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use ringlog_ids::ShardId;
use ringlog_metrics::snapshot::{CACHE_TIME, SNAPSHOT_TIMEOUT};
use ringlog_metrics::status::HealthFindings;
use ringlog_metrics::{MetricsDetail, ShardQuery, ShardSnapshot};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;
use crate::message::ShardMessage;
use crate::service::snapshot::snapshot;

/// A snapshot of all shards that is in progress.
struct PendingDiagnosis {
    responses: Receiver<ShardSnapshot>,
    snapshots: Vec<ShardSnapshot>,
    deadline: Instant,
}

impl PendingDiagnosis {
    fn begin(
        cx: &mut Context<'_>,
        clients: &ClientConnections,
        components: &mut Components,
    ) -> PendingDiagnosis {
        let (to, responses) = channel();
        let own = cx.metadata.shard;
        for shard in ShardId::all(cx.shared.config.shards).filter(|shard| *shard != own) {
            let query = ShardQuery::Snapshot { detail: MetricsDetail::Health, to: to.clone() };
            cx.outbox.post_to_other(cx.reactor, shard, ShardMessage::Query(query));
        }
        let snapshots = vec![snapshot(cx, clients, components, MetricsDetail::Health)];
        PendingDiagnosis { responses, snapshots, deadline: cx.reactor.now() + SNAPSHOT_TIMEOUT }
    }
}

/// One shard's view of the whole broker's health.
#[derive(Default)]
pub struct HealthDiagnosis {
    pending: Option<PendingDiagnosis>,
    findings: HealthFindings,
    fresh_until: Option<Instant>,
}

impl HealthDiagnosis {
    /// Answers the waiting requests if it can. Nothing signals that a snapshot has arrived.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        clients: &mut ClientConnections,
        components: &mut Components,
    ) {
        if cx.outbox.undiagnosed.is_empty() {
            return;
        }
        let now = cx.reactor.now();
        if self.fresh_until.is_none_or(|until| now >= until) {
            let shards = cx.shared.config.shards;
            let mut pending = self
                .pending
                .take()
                .unwrap_or_else(|| PendingDiagnosis::begin(cx, clients, components));
            pending.snapshots.extend(pending.responses.try_iter());
            if pending.snapshots.len() < shards && now < pending.deadline {
                self.pending = Some(pending);
                return;
            }
            pending.snapshots.sort_by_key(|it| it.shard);
            let status = cx.shared.status.lock().clone();
            self.findings = (cx.shared.diagnose)(shards, pending.snapshots, status);
            self.fresh_until = Some(cx.reactor.read_clock() + CACHE_TIME);
        }
        for request in std::mem::take(&mut cx.outbox.undiagnosed) {
            cx.build_and_respond(request, self.findings.clone());
        }
        clients.send_responses(cx);
    }
}
