//! Collects the results of a request's partitions, and answers it.

use std::time::Duration;

use ringlog_api::{EncodedResponse, ResponseTarget, produce};
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metrics::DisconnectReason;
use ringlog_partition::replica::{AckWaiter, Acks};
use ringlog_partition::slab::{LogKey, ProduceKey};
use ringlog_shard::ConnId;
use ringlog_wire::error::ErrorCode;

use super::{PendingProduce, PendingProduces, ProduceRequester};
use crate::context::Context;
use crate::context::outbox::ConnectionAction;
use crate::message::ProducedPartition;
use crate::message::event::ShareEvent;

/// Closes the connection after a produce with acks = 0 has failed. The client has no other way to
/// learn of the error.
pub fn fail_unacked(cx: &mut Context<'_>, conn: ConnId, error: ErrorCode) {
    cx.counters.error(ringlog_wire::api::produce::API.key, error);
    let why = format!("a produce with acks = 0 failed: {}", error.name());
    cx.outbox
        .to_clients
        .push_back((conn, ConnectionAction::Close(DisconnectReason::UnackedFailed, why)));
}

fn send_response(cx: &mut Context<'_>, pending: &PendingProduce) {
    let to = match pending.to {
        ProduceRequester::Client(to) => to,
        ProduceRequester::Share(key) => {
            return cx.emit(ShareEvent::DeadLettersWritten(key, pending.entries[0].error));
        }
    };
    let mut has_failed_partition = false;
    for entry in pending.entries.iter().filter(|entry| !entry.error.is_none()) {
        cx.counters.error(to.api.key, entry.error);
        has_failed_partition = true;
    }
    let bytes = produce::build_response(cx.metadata, to, &pending.topics, &pending.entries);
    cx.respond(to, EncodedResponse { has_failed_partition, ..bytes.into() });
}

/// Whether a client's request needs no follower, and no disk that hangs. As in Kafka, its timeout
/// does not apply then. The producer would repeat the batches, and add to the disk's load.
fn waits_only_for_working_disks(cx: &Context<'_>, pending: &PendingProduce) -> bool {
    if !matches!(pending.to, ProduceRequester::Client(_))
        || cx.metadata.offline.write_health().is_down()
    {
        return false;
    }
    let ids = pending.topics.iter().flat_map(|(name, count)| std::iter::repeat_n(name.id, *count));
    ids.zip(&pending.entries).filter(|(_, entry)| !entry.done).all(|(topic, entry)| {
        let Some(partition) = cx.metadata.image.partition(topic, entry.index) else { return false };
        let needs_followers = pending.acks == Acks::All && partition.replicas.len() != 1;
        let dir = cx.shared.dirs.dir_of(TopicPartition { topic, index: entry.index });
        !needs_followers && dir.is_some_and(|dir| !cx.shared.dirs.open[dir].is_down())
    })
}

impl PendingProduces {
    /// Lets the request wait, or answers it when nothing is left to wait for.
    pub(super) fn park(
        &mut self,
        cx: &mut Context<'_>,
        pending: PendingProduce,
        key: ProduceKey,
        timeout: Duration,
    ) {
        let waiting = pending.entries.iter().filter(|entry| !entry.done).count();
        if pending.acks == Acks::None
            && let ProduceRequester::Client(ResponseTarget { conn, sequence, .. }) = pending.to
        {
            match pending.entries.iter().find(|entry| !entry.error.is_none()) {
                Some(entry) => fail_unacked(cx, conn, entry.error),
                None => cx
                    .outbox
                    .to_clients
                    .push_back((conn, ConnectionAction::Respond(sequence, None))),
            }
        } else if waiting == 0 {
            send_response(cx, &pending);
        } else {
            let inserted = self.pending.insert(pending);
            assert!(inserted == key, "nothing was parked while the request was taken apart");
            self.pending.add_parts(key, waiting);
            self.pending.set_deadline(key, cx.reactor.now() + timeout);
        }
    }

    /// The partition `log_key` has acknowledged a batch, or has failed with `error`.
    pub fn acknowledged(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        request: ProduceKey,
        waiter: AckWaiter,
        error: ErrorCode,
    ) {
        let AckWaiter { shard, entry, base_offset, log_append_time, .. } = waiter;
        let log_start =
            cx.logs.get(log_key).map_or(-1, |replica| replica.partition().log.log_start_offset());
        let result = if error.is_none() {
            ProducedPartition {
                entry,
                error,
                refusal: None,
                base_offset,
                log_append_time,
                log_start,
            }
        } else {
            ProducedPartition::failed(entry, error, None)
        };
        self.respond(cx, shard, request, result);
    }

    /// Gives a partition's result to the request that waits on `shard`.
    pub(super) fn respond(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        request: ProduceKey,
        result: ProducedPartition,
    ) {
        if shard == cx.metadata.shard {
            self.produced(cx, request, result)
        } else {
            cx.outbox.produced.push(shard, (request, result))
        }
    }

    /// Records the result for a partition of a waiting request, and sends the response once all
    /// partitions have one.
    pub fn produced(
        &mut self,
        cx: &mut Context<'_>,
        request: ProduceKey,
        result: ProducedPartition,
    ) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        let entry = &mut pending.entries[result.entry as usize];
        assert!(!entry.done, "a partition is acknowledged once");
        entry.done = true;
        entry.error = result.error;
        entry.refusal = result.refusal;
        entry.base_offset = result.base_offset;
        entry.log_append_time = result.log_append_time;
        entry.log_start = result.log_start;
        if self.pending.part_done(request) {
            self.respond_to_produce(cx, request);
        }
    }

    fn respond_to_produce(&mut self, cx: &mut Context<'_>, request: ProduceKey) {
        let Some(pending) = self.pending.remove(request) else { return };
        send_response(cx, &pending);
    }

    /// Answers requests whose timeout has passed. Their unacknowledged records may still become
    /// durable.
    pub fn expire(&mut self, cx: &mut Context<'_>) {
        if self.queues.has_client_caused_wait(cx.reactor.now()) {
            cx.shared.outcomes().excuse_producers(cx.reactor.now());
        }
        self.expire_refusals(cx);
        for key in self.pending.overdue(cx.reactor.now()) {
            let Some(pending) = self.pending.get_mut(key) else { continue };
            if waits_only_for_working_disks(cx, pending) {
                // The next tick looks again, because the disk may hang by then.
                self.pending.set_deadline(key, cx.reactor.now());
                continue;
            }
            for entry in pending.entries.iter_mut().filter(|entry| !entry.done) {
                entry.error = ErrorCode::RequestTimedOut;
                entry.done = true;
            }
            self.respond_to_produce(cx, key);
        }
    }
}
