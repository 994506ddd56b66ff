//! Brings each batch to the shard that owns its partition.

use bytes::Bytes;
use ringlog_api::produce::ProduceResponseEntry;
use ringlog_budgets::turn::TurnTask;
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::Acks;
use ringlog_partition::slab::ProduceKey;
use ringlog_partition::topics::PartitionLocation;

use super::slow::REQUEST_WORK;
use super::{
    AppendParams, IncomingBatch, PendingProduces, RequestState, count_refusal, crossing, prefetch,
};
use crate::context::Context;
use crate::message::{ForwardedProduce, ProduceOrigin, ProducePart};

impl PendingProduces {
    /// Appends one partition's records, forwards them to the owning shard, or refuses them.
    pub(super) fn produce_partition(
        &mut self,
        cx: &mut Context<'_>,
        state: &mut RequestState<'_>,
        location: PartitionLocation,
        to: TopicPartition,
        records: Option<&[u8]>,
    ) -> ProduceResponseEntry {
        let entry = state.pending.entries.len() as u32;
        let owner = match location {
            PartitionLocation::OtherShard(shard) => shard,
            _ => cx.metadata.shard,
        };
        if owner != cx.metadata.shard || cx.metadata.moving == Some(to) {
            let records = Self::records_for_shard(cx, state, records);
            let AppendParams { on_behalf, version, is_overtaking, .. } = state.params;
            let transactional_id = state.params.transactional_id.clone();
            let request = ForwardedProduce { on_behalf, version, transactional_id };
            let part = ProducePart { request, entry, to, records, is_overtaking };
            self.forward(cx, owner, part);
        } else {
            let incoming = IncomingBatch::received(to, cx.metadata.shard, state.key, entry);
            if let Err(refusal) =
                self.append_or_queue(cx, incoming, Some(location), &mut state.params, records)
            {
                count_refusal(cx, to);
                return ProduceResponseEntry::refused_for(to.index, refusal);
            }
        }
        match state.pending.acks {
            Acks::None => ProduceResponseEntry::done(to.index),
            Acks::Leader | Acks::All => ProduceResponseEntry::waiting(to.index),
        }
    }

    /// One partition's records, for the shard that owns it.
    fn records_for_shard(
        cx: &mut Context<'_>,
        state: &mut RequestState<'_>,
        records: Option<&[u8]>,
    ) -> Bytes {
        // A lent request is charged by its length, which does not cover a part that is larger than
        // its records. Such records are copied, because a copy's charge includes the part.
        let Some(records) = records.filter(|records| records.len() >= size_of::<ProducePart>())
        else {
            return crossing::copy(cx, state.params.records(records).unwrap_or_default());
        };
        if state.shared_body.is_none() {
            state.shared_body = crossing::lend(cx, state.body);
        }
        let start = records.as_ptr().addr() - state.body.as_ptr().addr();
        match &state.shared_body {
            Some(body) => body.slice(start..start + records.len()),
            None => crossing::copy(cx, records),
        }
    }

    /// Handles records that another shard has forwarded for partitions of this shard.
    pub fn serve_shard(&mut self, cx: &mut Context<'_>, from: ShardId, parts: Vec<ProducePart>) {
        if self.forwarded.is_empty() {
            prefetch::for_parts(cx, &parts);
        }
        self.forwarded.push_back((from, parts.into_iter()));
        self.resume_backlog(cx);
    }

    /// Appends other shards' records as far as there is memory for them. At a stop, it passes all
    /// of them on to their partitions.
    pub fn resume_backlog(&mut self, cx: &mut Context<'_>) {
        while let Some((from, mut parts)) = self.forwarded.pop_front() {
            while let Some(of_request) =
                parts.as_slice().chunk_by(ProducePart::is_continued_by).next()
            {
                let bytes = of_request.iter().map(|part| part.records.len()).sum();
                let must_wait = !cx.turn.has_time(TurnTask::ForwardedBatches)
                    || !self.try_free_memory(cx, bytes);
                if must_wait && !cx.metadata.stopping {
                    self.forwarded.push_front((from, parts));
                    return;
                }
                let request = of_request[0].request.clone();
                let count = of_request.len();
                self.append_forwarded(cx, from, request, parts.by_ref().take(count));
            }
            if let Some((_, next)) = self.forwarded.front() {
                prefetch::for_parts(cx, next.as_slice());
            }
        }
    }

    /// Whether records of other shards wait for memory or for the next turn, or a batch waits for
    /// its partition.
    pub fn has_backlog(&self) -> bool {
        !self.forwarded.is_empty() || self.queues.needs_polling()
    }

    pub(super) fn append_forwarded(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        forwarded: ForwardedProduce,
        parts: impl Iterator<Item = ProducePart>,
    ) {
        let ForwardedProduce { on_behalf, version, transactional_id } = forwarded;
        let request = match on_behalf {
            ProduceOrigin::Request(request, _) => request,
            ProduceOrigin::AcksZero(_) => ProduceKey::default(),
        };
        let mut params = AppendParams::new(on_behalf, version, transactional_id);
        let mut has_refused = false;
        for ProducePart { entry, to, records, is_overtaking, .. } in parts {
            params.is_overtaking = is_overtaking;
            let location = cx.metadata.location(to);
            let incoming = IncomingBatch::received(to, from, request, entry);
            if let Err(refusal) =
                self.append_or_queue(cx, incoming, location, &mut params, Some(&records))
            {
                // With acks=0, the first refusal closes the connection.
                match on_behalf {
                    ProduceOrigin::AcksZero(_) if has_refused => count_refusal(cx, to),
                    _ => self.refuse_later(cx, on_behalf, incoming, refusal),
                }
                has_refused = true;
            }
        }
        self.verify(cx, &mut params);
        cx.turn.spend(TurnTask::ForwardedBatches, (REQUEST_WORK - params.allowance.work) as usize);
    }
}
