//! Runs ListOffsets requests. Searches by time go to the disk reader, and end with their client's
//! connection.

use std::sync::{Arc, Weak};

use ringlog_machines::partition::Isolation;
use ringlog_machines::slab::{Key, Slab};
use ringlog_machines::topics::Place;
use ringlog_shard::ConnId;
use ringlog_storage::ReadPlan;
use ringlog_wire::api::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use ringlog_wire::error::ErrorCode;

use crate::api::ReplyTo;
use crate::api::outcome::Respond;
use crate::api::partitions::{Found, OffsetAsk, OffsetFound};
use crate::node::context::Context;
use crate::node::disk::read::{ColdRead, ReadFor};
use crate::node::event::Event;
use crate::node::message::Message;

/// The requester of a lookup. The reference is alive for as long as the client is connected.
enum Origin {
    Client(ReplyTo, Respond<Vec<OffsetFound>>, Arc<()>),
    Shard(usize, Key, Weak<()>),
}

/// A ListOffsets request, or another shard's part of one.
struct PendingOffsets {
    origin: Origin,
    asks: Vec<OffsetAsk>,
    results: Vec<OffsetFound>,
    outstanding: usize,
}

/// The lookups in progress on one shard.
#[derive(Default)]
pub struct OffsetLookups {
    pending: Slab<PendingOffsets>,
}

impl OffsetLookups {
    /// Begins a client's lookup.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        to: ReplyTo,
        asks: Vec<(OffsetAsk, Result<Place, ErrorCode>)>,
        respond: Respond<Vec<OffsetFound>>,
    ) {
        let (asks, places) = asks.into_iter().unzip();
        self.look_up_offsets(cx, Origin::Client(to, respond, Arc::new(())), asks, places);
    }

    /// Whether that lookup is still in progress.
    pub fn contains(&self, key: Key) -> bool {
        self.pending.get(key).is_some()
    }

    /// A connection has ended: its lookups are dropped.
    pub fn disconnected(&mut self, conn: ConnId) {
        let is_its = |key: &Key| {
            let origin = self.pending.get(*key).map(|pending| &pending.origin);
            matches!(origin, Some(Origin::Client(to, ..)) if to.conn == conn)
        };
        let keys = self.pending.keys().take(self.pending.len());
        for key in keys.filter(is_its).collect::<Vec<_>>() {
            self.pending.remove(key);
        }
    }

    fn look_up_offsets(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        asks: Vec<OffsetAsk>,
        places: Vec<Result<Place, ErrorCode>>,
    ) {
        let mut results: Vec<_> =
            asks.iter().map(|ask| OffsetFound::error(ask, ErrorCode::None)).collect();
        let mut remote: Vec<(usize, Vec<OffsetAsk>)> = Vec::new();
        let mut searches = Vec::new();
        for (at, (ask, place)) in asks.iter().zip(&places).enumerate() {
            match *place {
                Err(code) => results[at] = OffsetFound::error(ask, code),
                Ok(Place::Open(slot)) => match self.offset_here(cx, ask, slot) {
                    Ok(Ok(found)) => results[at] = OffsetFound::of(ask, found),
                    Ok(Err(search)) => {
                        if hides_committed(cx, ask, slot) {
                            results[at].error = ErrorCode::OffsetNotAvailable;
                        }
                        searches.push((at, slot, search));
                    }
                    Err(code) => results[at] = OffsetFound::error(ask, code),
                },
                Ok(Place::Remote(shard)) => {
                    match remote.iter_mut().find(|(other, _)| *other == shard) {
                        Some((_, asks)) => asks.push(*ask),
                        None => remote.push((shard, vec![*ask])),
                    }
                }
                Ok(Place::Opening | Place::Follower(_) | Place::Elsewhere) => {
                    results[at] = OffsetFound::error(ask, ErrorCode::NotLeaderOrFollower);
                }
                Ok(Place::Failed) => {
                    results[at] = OffsetFound::error(ask, ErrorCode::KafkaStorageError);
                }
            }
        }
        // Count one extra part, so that a part that completes at once cannot trigger the reply
        // early.
        let outstanding = remote.len() + searches.len() + 1;
        let wanted = match &origin {
            Origin::Client(.., wanted) => Arc::downgrade(wanted),
            Origin::Shard(.., wanted) => Weak::clone(wanted),
        };
        let key = self.pending.insert(PendingOffsets { origin, asks, results, outstanding });

        for (shard, asks) in remote {
            let wanted = Weak::clone(&wanted);
            cx.post(shard, Message::Offsets { request: key, asks, wanted });
        }
        for (at, slot, (target, from, upto)) in searches {
            let purpose = ReadFor::Offsets { request: key, at, target, from, upto };
            cx.emit(Event::Search(ColdRead { slot, purpose, plan: ReadPlan::Empty }));
        }
        self.offset_part_done(cx, key);
    }

    /// Returns the offset if it is known without a search. Otherwise returns the search to run, as
    /// (timestamp, start offset, end offset).
    #[allow(clippy::type_complexity)]
    fn offset_here(
        &self,
        cx: &Context<'_>,
        ask: &OffsetAsk,
        slot: Key,
    ) -> Result<Result<Found, (i64, i64, i64)>, ErrorCode> {
        let hosted = cx.logs.get(slot).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let partition = &hosted.partition;
        partition.check_epoch(ask.leader_epoch)?;
        if [LATEST, MAX_TIMESTAMP].contains(&ask.timestamp) && hides_committed(cx, ask, slot) {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let start = partition.log.log_start_offset();
        let high = partition.readable_offset(ask.isolation);
        let high_watermark = partition.readable_offset(Isolation::Uncommitted);
        // The present epoch begins at the end of the log, with or without a record.
        let epoch_at = |offset| match partition.log.epochs().epoch_for_offset(offset) {
            None if offset == partition.log.end_offset() => partition.leader_epoch,
            epoch => epoch.unwrap_or(-1),
        };
        Ok(match ask.timestamp {
            LATEST => Ok(Some((high, -1, partition.leader_epoch))),
            EARLIEST | EARLIEST_LOCAL => Ok(Some((start, -1, epoch_at(start)))),
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(None),
            // Take the largest timestamp of all replicated records, whatever the isolation level.
            // If an open transaction hides that record, the search below `high` finds nothing, as
            // in Kafka.
            MAX_TIMESTAMP => match partition.log.max_timestamp(start, high_watermark) {
                Some(largest) => Err((largest, start, high)),
                None => Ok(None),
            },
            target => Err((target, start, high)),
        })
    }

    /// Whether the client that asked is still there.
    pub fn is_wanted(&self, request: Key) -> bool {
        match self.pending.get(request).map(|pending| &pending.origin) {
            Some(Origin::Client(..)) => true,
            Some(Origin::Shard(_, _, wanted)) => wanted.strong_count() > 0,
            None => false,
        }
    }

    /// A search by time has ended.
    pub fn offset_search_done(
        &mut self,
        cx: &mut Context<'_>,
        request: Key,
        at: usize,
        found: Result<Found, ErrorCode>,
    ) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        let ask = &pending.asks[at];
        pending.results[at] = match found {
            // The error code for an empty result was chosen when the search began.
            Ok(None) => OffsetFound::error(ask, pending.results[at].error),
            Ok(found) => OffsetFound::of(ask, found),
            Err(code) => OffsetFound::error(ask, code),
        };
        self.offset_part_done(cx, request);
    }

    fn offset_part_done(&mut self, cx: &mut Context<'_>, request: Key) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        pending.outstanding -= 1;
        if pending.outstanding > 0 {
            return;
        }
        let Some(PendingOffsets { origin, results, .. }) = self.pending.remove(request) else {
            return;
        };
        match origin {
            Origin::Shard(shard, request, _) => {
                cx.post(shard, Message::OffsetsFound { request, results });
            }
            Origin::Client(to, respond, _) => cx.respond((to, respond), results),
        }
    }

    /// Another shard asks for offsets of partitions of this one.
    pub fn serve_shard(
        &mut self,
        cx: &mut Context<'_>,
        from: usize,
        (request, wanted): (Key, Weak<()>),
        asks: Vec<OffsetAsk>,
    ) {
        let place = |ask: &OffsetAsk| {
            let place = cx.world.place(ask.of);
            place.ok_or(ErrorCode::UnknownTopicOrPartition)
        };
        let places = asks.iter().map(place).collect();
        self.look_up_offsets(cx, Origin::Shard(from, request, wanted), asks, places);
    }

    /// Another shard has found its part.
    pub fn offsets_found(&mut self, cx: &mut Context<'_>, request: Key, results: Vec<OffsetFound>) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        for result in results {
            let entry = result.entry as usize;
            pending.results[entry] = result;
        }
        self.offset_part_done(cx, request);
    }
}

/// Whether a client may have seen more records at the previous leader than it can here (KIP-207).
fn hides_committed(cx: &Context<'_>, ask: &OffsetAsk, slot: Key) -> bool {
    ask.isolation != Isolation::Replica
        && cx.logs.get(slot).is_some_and(|it| it.partition.is_high_watermark_stale())
}
