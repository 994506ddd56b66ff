//! Runs ListOffsets requests. Searches by time go to the cache of the bucket and to the disk
//! reader. They end early if their client's connection closes or their request times out.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ringlog_api::ResponseTarget;
use ringlog_api::outcome::Respond;
use ringlog_api::partitions::{Found, OffsetLookup, OffsetLookupResult};
use ringlog_ids::ShardId;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::gather::{ByShard, FanOutRequests};
use ringlog_partition::slab::{LogKey, OffsetLookupKey, ShareOffsetsKey, SharePartitionKey};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_storage::ReadPlan;
use ringlog_store::{ColdRead, ReadPurpose, StoreEvent};
use ringlog_wire::api::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST, MAX_TIMESTAMP};
use ringlog_wire::error::ErrorCode;
use rustc_hash::FxHashMap;

use crate::context::outbox::Responder;
use crate::context::{Context, LogStore};
use crate::message::BusMessage;
use crate::message::event::{EndOffsetLookup, ShareEvent};
use crate::requests::{PARTS_WAIT_MAX, opening};
use crate::tier::reads;
use crate::tier::reads::{RemoteReadObstacle, TimestampSearchStep};

/// The requester of a lookup. The reference is alive for as long as the client is connected.
enum OffsetLookupOrigin {
    Client(ResponseTarget, Respond<Vec<OffsetLookupResult>>, Arc<()>),
    Shard(ShardId, OffsetLookupKey, Weak<()>),
    /// The share partition with this key, on this shard.
    Share(SharePartitionKey),
    /// A DescribeShareGroupOffsets request, which needs no search.
    Lag(ShareOffsetsKey),
}

/// A ListOffsets request, or another shard's part of one.
struct PendingOffsets {
    origin: OffsetLookupOrigin,
    lookups: Vec<OffsetLookup>,
    /// Each lookup's result. It is REQUEST_TIMED_OUT until the real one arrives.
    results: Vec<OffsetLookupResult>,
    /// For each lookup, the error that a search reports if it finds no record.
    if_not_found: Vec<ErrorCode>,
}

/// A request that has not begun, because one of its logs may be [opening].
struct PostponedLookup {
    origin: OffsetLookupOrigin,
    lookups: Vec<OffsetLookup>,
    locations: Vec<Result<PartitionLocation, ErrorCode>>,
    until: Instant,
}

/// The most lookups that a shard postpones. Further ones get NOT_LEADER_OR_FOLLOWER at once.
const POSTPONED_MAX: usize = 100_000;

/// The lookups in progress on one shard.
#[derive(Default)]
pub struct OffsetLookups {
    pending: FanOutRequests<OffsetLookupKey, PendingOffsets>,
    /// The searches that wait for the bucket, by the key of their log.
    waiting: FxHashMap<LogKey, Vec<ColdRead>>,
    postponed: Vec<PostponedLookup>,
    /// The number of lookups in `postponed`.
    postponed_count: usize,
}

impl OffsetLookups {
    /// Begins a client's lookup.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        to: ResponseTarget,
        lookups: Vec<(OffsetLookup, Result<PartitionLocation, ErrorCode>)>,
        respond: Respond<Vec<OffsetLookupResult>>,
    ) {
        let (lookups, locations) = lookups.into_iter().unzip();
        self.look_up_offsets(
            cx,
            OffsetLookupOrigin::Client(to, respond, Arc::new(())),
            lookups,
            locations,
        );
    }

    /// Begins a lookup in the log `log_key` for a share partition, which gets the result by an
    /// event.
    pub fn find_for_share(
        &mut self,
        cx: &mut Context<'_>,
        share: SharePartitionKey,
        lookup: OffsetLookup,
        log_key: LogKey,
    ) {
        self.look_up_offsets(
            cx,
            OffsetLookupOrigin::Share(share),
            vec![lookup],
            vec![Ok(PartitionLocation::Leader(log_key))],
        );
    }

    /// Looks up the high watermarks of partitions that this broker leads.
    pub fn find_ends(
        &mut self,
        cx: &mut Context<'_>,
        EndOffsetLookup { call, partitions }: EndOffsetLookup,
    ) {
        let lookups = (0..).zip(partitions).map(|(entry, (_, topic_partition))| OffsetLookup {
            entry,
            topic_partition,
            leader_epoch: -1,
            timestamp: LATEST,
            isolation: IsolationLevel::Uncommitted,
            is_for_any_replica: false,
            timeout: None,
        });
        self.place_and_look_up(cx, OffsetLookupOrigin::Lag(call), lookups.collect());
    }

    /// Whether that lookup is still in progress.
    pub fn contains(&self, key: OffsetLookupKey) -> bool {
        self.pending.get(key).is_some()
    }

    /// Whether no lookup of this partition is in progress.
    pub fn is_drained(&self, partition: TopicPartition) -> bool {
        let names_it =
            |it: &PendingOffsets| it.lookups.iter().any(|it| it.topic_partition == partition);
        self.pending.keys_where(names_it).is_empty()
    }

    /// A connection has ended: its lookups are dropped.
    pub fn disconnected(&mut self, conn: ConnId) {
        let is_of_conn = |it: &PendingOffsets| match it.origin {
            OffsetLookupOrigin::Client(to, ..) => to.conn == conn,
            _ => false,
        };
        for key in self.pending.keys_where(is_of_conn) {
            self.pending.remove(key);
        }
    }

    /// Answers the requests whose time is up. Call it once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for key in self.pending.overdue(cx.reactor.now()) {
            self.respond(cx, key);
        }
        self.resume_postponed(cx);
        // This ends the searches whose request or log is gone.
        for read in std::mem::take(&mut self.waiting).into_values().flatten() {
            cx.emit(StoreEvent::Search(read));
        }
    }

    /// Looks at the requests again that wait for a log to be opened or moved.
    pub fn resume_postponed(&mut self, cx: &mut Context<'_>) {
        self.postponed_count = 0;
        for mut request in std::mem::take(&mut self.postponed) {
            let is_own = !matches!(request.origin, OffsetLookupOrigin::Shard(..));
            for (lookup, location) in request.lookups.iter().zip(&mut request.locations) {
                if !(is_own && opening::follow_move(cx.metadata, lookup.topic_partition, location))
                {
                    opening::refresh_location(cx, lookup.topic_partition, location);
                }
            }
            self.begin_or_postpone(cx, request);
        }
    }

    fn look_up_offsets(
        &mut self,
        cx: &mut Context<'_>,
        origin: OffsetLookupOrigin,
        lookups: Vec<OffsetLookup>,
        locations: Vec<Result<PartitionLocation, ErrorCode>>,
    ) {
        let until = cx.reactor.now() + opening::READ_WAIT_MAX;
        self.begin_or_postpone(cx, PostponedLookup { origin, lookups, locations, until });
    }

    fn begin_or_postpone(&mut self, cx: &mut Context<'_>, request: PostponedLookup) {
        let mut entries = request.lookups.iter().zip(&request.locations);
        let is_own = !matches!(request.origin, OffsetLookupOrigin::Shard(..));
        if entries.any(|(&OffsetLookup { topic_partition, .. }, location)| {
            (is_own && cx.metadata.moving == Some(topic_partition))
                || (*location == Ok(PartitionLocation::Opening)
                    && opening::will_lead(cx, topic_partition))
        }) && cx.reactor.now() < request.until
            && self.postponed_count < POSTPONED_MAX
        {
            self.postponed_count += request.lookups.len();
            self.postponed.push(request);
            return;
        }
        let PostponedLookup { origin, lookups, locations, .. } = request;
        let timed_out = |lookup| OffsetLookupResult::error(lookup, ErrorCode::RequestTimedOut);
        let mut results: Vec<_> = lookups.iter().map(timed_out).collect();
        let mut if_not_found = vec![ErrorCode::None; lookups.len()];
        let mut remote = ByShard::default();
        let mut searches = Vec::new();
        for (at, (lookup, location)) in lookups.iter().zip(&locations).enumerate() {
            match *location {
                Err(code) => results[at] = OffsetLookupResult::error(lookup, code),
                Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                    match self.offset_here(cx, lookup, log_key) {
                        Ok(Ok(found)) => results[at] = OffsetLookupResult::of(lookup, found),
                        Ok(Err(search)) => {
                            if lookup.timestamp >= 0 && hides_committed(cx.logs, lookup, log_key) {
                                if_not_found[at] = ErrorCode::OffsetNotAvailable;
                            }
                            searches.push((at, log_key, search));
                        }
                        Err(code) => results[at] = OffsetLookupResult::error(lookup, code),
                    }
                }
                Ok(PartitionLocation::OtherShard(shard)) => remote.push(shard, *lookup),
                Ok(PartitionLocation::Opening | PartitionLocation::NoReplica) => {
                    results[at] = OffsetLookupResult::error(lookup, ErrorCode::NotLeaderOrFollower);
                }
                Ok(PartitionLocation::Failed) => {
                    results[at] = OffsetLookupResult::error(lookup, ErrorCode::KafkaStorageError);
                }
            }
        }
        let wanted = match &origin {
            OffsetLookupOrigin::Client(.., wanted) => Arc::downgrade(wanted),
            OffsetLookupOrigin::Shard(.., wanted) => Weak::clone(wanted),
            OffsetLookupOrigin::Share(_) | OffsetLookupOrigin::Lag(_) => Weak::new(),
        };
        let wait = lookups.first().and_then(|it| it.timeout).unwrap_or(Duration::MAX);
        let wait = wait.min(PARTS_WAIT_MAX);
        let key = self.pending.insert(PendingOffsets { origin, lookups, results, if_not_found });
        if remote.shards() == 0 && searches.is_empty() {
            return self.respond(cx, key);
        }
        self.pending.add_parts(key, remote.shards() + searches.len());
        self.pending.set_deadline(key, cx.reactor.now() + wait);
        for (shard, lookups) in remote.into_groups() {
            let wanted = Weak::clone(&wanted);
            cx.post(shard, BusMessage::Offsets { request: key, lookups, wanted });
        }
        for (at, log_key, (target, from, upto)) in searches {
            let purpose = ReadPurpose::Offsets { request: key, at, target, from, upto };
            cx.emit(StoreEvent::Search(ColdRead { log_key, purpose, plan: ReadPlan::Empty }));
        }
    }

    /// Returns the offset if it is known without a search. Otherwise returns the search to run, as
    /// (timestamp, start offset, end offset).
    #[allow(clippy::type_complexity)]
    fn offset_here(
        &self,
        cx: &Context<'_>,
        lookup: &OffsetLookup,
        log_key: LogKey,
    ) -> Result<Result<Found, (i64, i64, i64)>, ErrorCode> {
        let replica = cx.logs.get(log_key).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let partition = replica.partition();
        let leads = match partition.check_epoch(lookup.leader_epoch) {
            // A stalled broker resigns before its partitions learn of the new leader.
            Ok(()) => {
                cx.metadata.location(replica.topic_partition())
                    != Some(PartitionLocation::Follower(log_key))
            }
            Err(ErrorCode::NotLeaderOrFollower) => false,
            Err(code) => return Err(code),
        };
        if !leads && !lookup.is_for_any_replica {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if [LATEST, MAX_TIMESTAMP].contains(&lookup.timestamp)
            && hides_committed(cx.logs, lookup, log_key)
        {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let start = partition.earliest_offset();
        let local_start = partition.log.local_start_offset();
        let high = partition.readable_offset(lookup.isolation);
        Ok(match lookup.timestamp {
            LATEST if !leads => Ok(log_end(cx.logs, log_key)),
            LATEST => Ok(Some((high, -1, partition.leader_epoch))),
            EARLIEST => Ok(with_epoch(cx.logs, log_key, start)),
            EARLIEST_LOCAL => Ok(with_epoch(cx.logs, log_key, local_start)),
            target => Err((target, start, high)),
        })
    }

    /// Takes the next step of a search: in the bucket's part of the log, or else on the disk. Each
    /// step decides that anew, because local segments may be deleted at any time.
    pub fn search(&mut self, cx: &mut Context<'_>, mut read: ColdRead) {
        let ReadPurpose::Offsets { request, at, target, from, .. } = &mut read.purpose else {
            return;
        };
        let request = *request;
        let at = *at;
        let found = match reads::search(cx, read.log_key, *target, *from) {
            Ok(TimestampSearchStep::Batch(timestamp, batch)) => {
                *target = timestamp;
                return cx.store().search_batch(read, batch);
            }
            Ok(TimestampSearchStep::Local(timestamp)) => {
                *target = timestamp;
                return cx.store().search(read);
            }
            Ok(TimestampSearchStep::Offset(offset)) => {
                Ok(offset.and_then(|it| with_epoch(cx.logs, read.log_key, it)))
            }
            Err(RemoteReadObstacle::Loading) => {
                return self.waiting.entry(read.log_key).or_default().push(read);
            }
            // Clients of every version retry on this error code.
            Err(RemoteReadObstacle::Unavailable) => Err(ErrorCode::LeaderNotAvailable),
            Err(RemoteReadObstacle::Refused(code)) => Err(code),
        };
        self.offset_search_done(cx, request, at, found);
    }

    /// Continues the searches that wait for the bucket, in the log `log_key`.
    pub fn resume_searches(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        for read in self.waiting.remove(&log_key).unwrap_or_default() {
            cx.emit(StoreEvent::Search(read));
        }
    }

    /// Whether the client that asked is still there.
    pub fn is_wanted(&self, request: OffsetLookupKey) -> bool {
        match self.pending.get(request).map(|pending| &pending.origin) {
            Some(
                OffsetLookupOrigin::Client(..)
                | OffsetLookupOrigin::Share(_)
                | OffsetLookupOrigin::Lag(_),
            ) => true,
            Some(OffsetLookupOrigin::Shard(_, _, wanted)) => wanted.strong_count() > 0,
            None => false,
        }
    }

    /// A search by time has ended.
    pub fn offset_search_done(
        &mut self,
        cx: &mut Context<'_>,
        request: OffsetLookupKey,
        at: usize,
        found: Result<Found, ErrorCode>,
    ) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        let lookup = &pending.lookups[at];
        pending.results[at] = match found {
            Ok(None) => OffsetLookupResult::error(lookup, pending.if_not_found[at]),
            Ok(found) => OffsetLookupResult::of(lookup, found),
            Err(code) => OffsetLookupResult::error(lookup, code),
        };
        self.offset_part_done(cx, request);
    }

    fn offset_part_done(&mut self, cx: &mut Context<'_>, request: OffsetLookupKey) {
        if self.pending.part_done(request) {
            self.respond(cx, request);
        }
    }

    fn respond(&mut self, cx: &mut Context<'_>, request: OffsetLookupKey) {
        let Some(PendingOffsets { origin, lookups, results, .. }) = self.pending.remove(request)
        else {
            return;
        };
        match origin {
            OffsetLookupOrigin::Shard(shard, request, _) => {
                cx.post(shard, BusMessage::OffsetsFound { request, results });
            }
            OffsetLookupOrigin::Share(share) => cx.emit(ShareEvent::StartFound(share, results[0])),
            OffsetLookupOrigin::Client(to, respond, _) => {
                cx.build_and_respond(Responder { to, respond }, results)
            }
            OffsetLookupOrigin::Lag(request) => {
                let end = |it: OffsetLookupResult| {
                    if it.error.is_none() { Ok(it.offset) } else { Err(it.error) }
                };
                let ends =
                    lookups.iter().map(|it| it.topic_partition).zip(results.into_iter().map(end));
                cx.post(cx.metadata.shard, BusMessage::EndsFound { request, ends: ends.collect() });
            }
        }
    }

    /// Another shard asks for offsets of partitions of this one.
    pub fn serve_shard(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        request: OffsetLookupKey,
        wanted: Weak<()>,
        lookups: Vec<OffsetLookup>,
    ) {
        self.place_and_look_up(cx, OffsetLookupOrigin::Shard(from, request, wanted), lookups);
    }

    fn place_and_look_up(
        &mut self,
        cx: &mut Context<'_>,
        origin: OffsetLookupOrigin,
        lookups: Vec<OffsetLookup>,
    ) {
        let location = |lookup: &OffsetLookup| {
            let location = cx
                .metadata
                .location(lookup.topic_partition)
                .ok_or(ErrorCode::UnknownTopicOrPartition)?;
            if matches!(origin, OffsetLookupOrigin::Shard(..)) {
                location.if_owned()
            } else {
                Ok(location)
            }
        };
        let locations = lookups.iter().map(location).collect();
        self.look_up_offsets(cx, origin, lookups, locations);
    }

    /// Another shard has found its part.
    pub fn offsets_found(
        &mut self,
        cx: &mut Context<'_>,
        request: OffsetLookupKey,
        results: Vec<OffsetLookupResult>,
    ) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        for result in results {
            let entry = result.entry as usize;
            pending.results[entry] = result;
        }
        self.offset_part_done(cx, request);
    }
}

/// An offset of a log, with its leader epoch.
fn with_epoch(logs: &LogStore, log_key: LogKey, offset: i64) -> Found {
    let partition = logs.get(log_key)?.partition();
    let epoch = match partition.log.epochs().epoch_for_offset(offset) {
        // The present epoch begins at the end of the log, with or without a record.
        None if offset == partition.log.end_offset() => partition.leader_epoch,
        epoch => epoch.unwrap_or(-1),
    };
    Some((offset, -1, epoch))
}

/// The end of a log, with the leader epoch of its last record.
fn log_end(logs: &LogStore, log_key: LogKey) -> Found {
    let log = &logs.get(log_key)?.partition().log;
    let end = log.end_offset();
    Some((end, -1, log.epochs().epoch_for_offset(end - 1).unwrap_or(-1)))
}

/// Whether a client may have seen more records at the previous leader than it can here (KIP-207).
fn hides_committed(logs: &LogStore, lookup: &OffsetLookup, log_key: LogKey) -> bool {
    lookup.isolation != IsolationLevel::Replica
        && logs.get(log_key).is_some_and(|it| it.partition().is_high_watermark_stale())
}
