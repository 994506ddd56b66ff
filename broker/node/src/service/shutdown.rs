//! The clean shutdown of a shard. It stops taking requests, answers those in flight, and then
//! hands over its logs to be [closed](crate::logs::closing).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringlog_cluster::membership::handle::ClusterNotice;
use ringlog_ids::{DirIndex, ShardId};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;
use crate::context::shared::StoppedShard;
use crate::message::ShardMessage;

/// How long a shutdown waits for clients to read their responses.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The progress of a shard's shutdown.
#[derive(Debug, Default)]
pub struct Shutdown {
    /// Whether all produce requests of this shard's clients are answered. No new ones are accepted.
    has_answered: bool,
    waits_until: Option<Instant>,
    is_done: bool,
}

impl Shutdown {
    /// Begins the shutdown. The shard starts no new work after this.
    pub fn begin(cx: &mut Context<'_>, clients: &ClientConnections, components: &mut Components) {
        if cx.metadata.stopping {
            return;
        }
        cx.metadata.stopping = true;
        cx.shared.balance().is_stopping = true;
        components.fetches.stop(cx);
        components.shares.requests.end_fetches(cx);
        components.coordinators.unload_all(cx);
        for conn in clients.connections() {
            cx.reactor.pause(conn);
        }
        for log_key in cx.logs.keys().collect::<Vec<_>>() {
            cx.logs.touch(log_key);
        }
    }

    /// Records that this shard has answered all produce requests, so it forwards no more records.
    /// The last shard to get here wakes the others, which may be waiting only for this.
    fn note_answered(&mut self, cx: &mut Context<'_>) {
        if self.has_answered {
            return;
        }
        self.has_answered = true;
        if cx.shared.answering.fetch_sub(1, Ordering::AcqRel) == 1 {
            let shard = cx.metadata.shard;
            for other in ShardId::all(cx.shared.config.shards).filter(|&it| it != shard) {
                cx.outbox.post_to_other(
                    cx.reactor,
                    other,
                    ShardMessage::Cluster(ClusterNotice::Stop),
                );
            }
        }
    }

    /// Once nothing is in flight, puts every log into the shared state, and stops the shard.
    pub fn try_to_finish(
        &mut self,
        cx: &mut Context<'_>,
        clients: &ClientConnections,
        components: &mut Components,
    ) {
        let is_settled = DirIndex::all(cx.shared.dirs.open.len())
            .all(|dir| components.lifecycle.is_settled(dir));
        let is_settled = is_settled && !components.lifecycle.has_unclosed_logs();
        let idle = is_settled && cx.logs.is_idle();
        if components.produces.is_empty() && !components.lifecycle.is_switching() {
            self.note_answered(cx);
        }
        // Send pending responses first, because a lost acknowledgement costs the client a retry.
        // The deadline keeps a client that does not read, or a checkpoint that cannot be written,
        // from delaying the shutdown.
        let deadline = *self.waits_until.get_or_insert(cx.reactor.now() + STOP_WAIT_MAX);
        let unsent = cx.shared.answering.load(Ordering::Acquire) > 0
            || components.publisher.is_applying()
            || components.response_jobs.is_busy()
            || components.coordinators.has_unsent()
            || cx.outbox.messages_held() > 0
            || clients
                .connections()
                .any(|it| cx.reactor.queued_bytes(it) + cx.reactor.lent_bytes(it) > 0);
        let unsent = unsent && cx.reactor.now() < deadline;
        if !idle || unsent || self.is_done || cx.shared.balance().is_moving {
            return;
        }
        self.is_done = true;
        let unopened = components.lifecycle.unopened_logs(cx);
        let stopped = StoppedShard { open: cx.store().stop(), unopened };
        cx.shared.stopped.lock().expect("no shard panics while it holds this").push(stopped);
        cx.reactor.stop();
    }
}
