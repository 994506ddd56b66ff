//! Runs ListOffsets requests. Searches by time go to the disk reader. They end early if their
//! client's connection closes or their request times out.

use std::sync::{Arc, Weak};

use ringlog_machines::gather::{ByShard, Gathers};
use ringlog_machines::partition::Isolation;
use ringlog_machines::slab::Key;
use ringlog_machines::topics::Place;
use ringlog_shard::ConnId;
use ringlog_storage::ReadPlan;
use ringlog_wire::api::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use ringlog_wire::error::ErrorCode;

use crate::api::ReplyTo;
use crate::api::outcome::Respond;
use crate::api::partitions::{Found, OffsetFound, OffsetLookup};
use crate::node::context::Context;
use crate::node::data::PARTS_WAIT_MAX;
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
    lookups: Vec<OffsetLookup>,
    /// Each lookup's result. It is REQUEST_TIMED_OUT until the real one arrives.
    results: Vec<OffsetFound>,
    /// For each lookup, the error that a search reports if it finds no record.
    if_not_found: Vec<ErrorCode>,
}

/// The lookups in progress on one shard.
#[derive(Default)]
pub struct OffsetLookups {
    pending: Gathers<PendingOffsets>,
}

impl OffsetLookups {
    /// Begins a client's lookup.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        to: ReplyTo,
        lookups: Vec<(OffsetLookup, Result<Place, ErrorCode>)>,
        respond: Respond<Vec<OffsetFound>>,
    ) {
        let (lookups, places) = lookups.into_iter().unzip();
        self.look_up_offsets(cx, Origin::Client(to, respond, Arc::new(())), lookups, places);
    }

    /// Whether that lookup is still in progress.
    pub fn contains(&self, key: Key) -> bool {
        self.pending.get(key).is_some()
    }

    /// A connection has ended: its lookups are dropped.
    pub fn disconnected(&mut self, conn: ConnId) {
        let is_of_conn =
            |it: &PendingOffsets| matches!(it.origin, Origin::Client(to, ..) if to.conn == conn);
        for key in self.pending.keys_where(is_of_conn) {
            self.pending.remove(key);
        }
    }

    /// Answers the requests that have waited for [`PARTS_WAIT_MAX`]. Call it once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for key in self.pending.overdue(cx.core.now()) {
            self.answer(cx, key);
        }
    }

    fn look_up_offsets(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        lookups: Vec<OffsetLookup>,
        places: Vec<Result<Place, ErrorCode>>,
    ) {
        let timed_out = |lookup| OffsetFound::error(lookup, ErrorCode::RequestTimedOut);
        let mut results: Vec<_> = lookups.iter().map(timed_out).collect();
        let mut if_not_found = vec![ErrorCode::None; lookups.len()];
        let mut remote = ByShard::default();
        let mut searches = Vec::new();
        for (at, (lookup, place)) in lookups.iter().zip(&places).enumerate() {
            match *place {
                Err(code) => results[at] = OffsetFound::error(lookup, code),
                Ok(Place::Leader(slot)) => match self.offset_here(cx, lookup, slot) {
                    Ok(Ok(found)) => results[at] = OffsetFound::of(lookup, found),
                    Ok(Err(search)) => {
                        if hides_committed(cx, lookup, slot) {
                            if_not_found[at] = ErrorCode::OffsetNotAvailable;
                        }
                        searches.push((at, slot, search));
                    }
                    Err(code) => results[at] = OffsetFound::error(lookup, code),
                },
                Ok(Place::Follower(slot))
                    if lookup.is_for_any_replica && cx.logs.get(slot).is_some() =>
                {
                    results[at] = OffsetFound::of(lookup, log_end(cx, slot));
                }
                Ok(Place::OtherShard(shard)) => remote.push(shard, *lookup),
                Ok(Place::Opening | Place::Follower(_) | Place::NoReplica) => {
                    results[at] = OffsetFound::error(lookup, ErrorCode::NotLeaderOrFollower);
                }
                Ok(Place::Failed) => {
                    results[at] = OffsetFound::error(lookup, ErrorCode::KafkaStorageError);
                }
            }
        }
        let wanted = match &origin {
            Origin::Client(.., wanted) => Arc::downgrade(wanted),
            Origin::Shard(.., wanted) => Weak::clone(wanted),
        };
        let key = self.pending.insert(PendingOffsets { origin, lookups, results, if_not_found });
        if remote.shards() == 0 && searches.is_empty() {
            return self.answer(cx, key);
        }
        self.pending.add_parts(key, remote.shards() + searches.len());
        self.pending.set_deadline(key, cx.core.now() + PARTS_WAIT_MAX);
        for (shard, lookups) in remote.into_groups() {
            let wanted = Weak::clone(&wanted);
            cx.post(shard, Message::Offsets { request: key, lookups, wanted });
        }
        for (at, slot, (target, from, upto)) in searches {
            let purpose = ReadFor::Offsets { request: key, at, target, from, upto };
            cx.emit(Event::Search(ColdRead { slot, purpose, plan: ReadPlan::Empty }));
        }
    }

    /// Returns the offset if it is known without a search. Otherwise returns the search to run, as
    /// (timestamp, start offset, end offset).
    #[allow(clippy::type_complexity)]
    fn offset_here(
        &self,
        cx: &Context<'_>,
        lookup: &OffsetLookup,
        slot: Key,
    ) -> Result<Result<Found, (i64, i64, i64)>, ErrorCode> {
        let hosted = cx.logs.get(slot).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let partition = &hosted.partition;
        partition.check_epoch(lookup.leader_epoch)?;
        if [LATEST, MAX_TIMESTAMP].contains(&lookup.timestamp) && hides_committed(cx, lookup, slot)
        {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let start = partition.log.log_start_offset();
        let high = partition.readable_offset(lookup.isolation);
        let high_watermark = partition.readable_offset(Isolation::Uncommitted);
        // The present epoch begins at the end of the log, with or without a record.
        let epoch_at = |offset| match partition.log.epochs().epoch_for_offset(offset) {
            None if offset == partition.log.end_offset() => partition.leader_epoch,
            epoch => epoch.unwrap_or(-1),
        };
        Ok(match lookup.timestamp {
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
        let lookup = &pending.lookups[at];
        pending.results[at] = match found {
            Ok(None) => OffsetFound::error(lookup, pending.if_not_found[at]),
            Ok(found) => OffsetFound::of(lookup, found),
            Err(code) => OffsetFound::error(lookup, code),
        };
        self.offset_part_done(cx, request);
    }

    fn offset_part_done(&mut self, cx: &mut Context<'_>, request: Key) {
        if self.pending.part_done(request) {
            self.answer(cx, request);
        }
    }

    fn answer(&mut self, cx: &mut Context<'_>, request: Key) {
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
        lookups: Vec<OffsetLookup>,
    ) {
        let place = |lookup: &OffsetLookup| {
            let place = cx.world.place(lookup.of);
            place.ok_or(ErrorCode::UnknownTopicOrPartition)
        };
        let places = lookups.iter().map(place).collect();
        self.look_up_offsets(cx, Origin::Shard(from, request, wanted), lookups, places);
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

/// The end of a log, with the leader epoch of its last record.
fn log_end(cx: &Context<'_>, slot: Key) -> Found {
    let log = &cx.logs.get(slot)?.partition.log;
    let end = log.end_offset();
    Some((end, -1, log.epochs().epoch_for_offset(end - 1).unwrap_or(-1)))
}

/// Whether a client may have seen more records at the previous leader than it can here (KIP-207).
fn hides_committed(cx: &Context<'_>, lookup: &OffsetLookup, slot: Key) -> bool {
    lookup.isolation != Isolation::Replica
        && cx.logs.get(slot).is_some_and(|it| it.partition.is_high_watermark_stale())
}
