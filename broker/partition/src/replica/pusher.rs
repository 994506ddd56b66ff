//! The leader's side of peer links ([`ringlog_wire::link`]): what to push to which follower next.
//!
//! A stream starts when the follower's log is known to agree with the leader's. From then on the
//! leader pushes batches as it appends them, without waiting for its own write or for the follower.
//! What the follower confirms goes through [`Partition::follower_fetched`], like a Fetch request.
//!
//! Unconfirmed bytes are limited by a window. A link has one window for its in-sync replicas and
//! another for those that catch up, so a reassignment cannot use up the window of the others. One
//! stream may fill only half of a window, so a slow partition leaves room for the others. Each
//! shard of the leader may use what the other shards leave of a window, and at least an equal part.
//! Replicas that catch up also wait for the follower's [`CatchUpWindow`].
//!
//! A push costs both brokers about the same, whether it has one small batch or ten. So while a
//! follower is busy, a stream *gathers*: it holds its new batches back until its last push is
//! confirmed. They would only have waited in the follower's socket.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_ids::ShardId;
use ringlog_metadata::{BrokerImage, TopicPartition};
use ringlog_storage::{ChunkAllocator, Log, LogCursor};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::BatchRun;
use ringlog_wire::link::{LeaderPush, LinkTerms, ReportEntry, StreamAction, StreamId};
use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

use super::catch_up::{CatchUpClaim, CatchUpWindow};
use super::{FetchPosition, FollowerFetch, Partition};
use crate::slab::LogKey;

/// A follower counts as busy only if at least this many pushes are unconfirmed.
pub(super) const BUSY_PUSHES: usize = 32;

/// A shard tells the others its use of a window in multiples of this many bytes, so that small
/// pushes touch no shared cache line.
pub(super) const PORTION_BYTES: usize = 64 << 10;

/// The indexes of a link's windows.
const CATCHING_UP: usize = 0;
const IN_SYNC: usize = 1;

/// What the shards that push to one link share.
#[derive(Debug, Default)]
pub struct SharedLink {
    shards: AtomicUsize,
    /// For each window, the sum of the shards' [`FlowWindow::published_bytes`].
    unconfirmed_bytes: [AtomicUsize; 2],
    catch_up: Arc<CatchUpWindow>,
}

impl SharedLink {
    /// A new link to the follower that has this window.
    pub fn new(catch_up: Arc<CatchUpWindow>) -> SharedLink {
        SharedLink { catch_up, ..SharedLink::default() }
    }

    /// How many more bytes the in-sync replicas have on their way than the others, if that is over
    /// a portion. The others may send as many without waiting. Otherwise producers that fill the
    /// link by themselves would keep them from ever catching up.
    fn lead_of_producers(&self) -> Option<usize> {
        let [catching_up, in_sync] = self.unconfirmed_bytes.each_ref().map(|it| it.load(Relaxed));
        in_sync.checked_sub(catching_up).filter(|lead| *lead > PORTION_BYTES)
    }
}

/// Identifies a link within a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The shard that has the connection.
    pub shard: ShardId,
    /// The connection's number on that shard.
    pub conn: u64,
}

/// A push that the follower has not confirmed.
#[derive(Debug)]
struct UnconfirmedPush {
    /// The offset after its records.
    end: i64,
    bytes: usize,
    /// The index of the window that counts its bytes.
    window: usize,
    sent_ms: i64,
    /// Present until the follower has received a push that waited for the catch-up window.
    claim: Option<CatchUpClaim>,
}

#[derive(Debug)]
struct PushStream {
    link: LinkId,
    id: StreamId,
    /// The key of the log that the stream reads. A reopened log has another key.
    log_key: LogKey,
    leader_epoch: i32,
    /// The offset of the next push.
    next: i64,
    /// The place of `next` in the log, if the last push has taken all that the log had.
    cursor: Option<LogCursor>,
    /// The unconfirmed pushes, oldest first.
    unconfirmed: VecDeque<UnconfirmedPush>,
    unconfirmed_bytes: usize,
    /// The place of the next push in the catch-up window.
    claim: Option<CatchUpClaim>,
    /// The high watermark and the log start offset in the last push.
    sent_high_watermark: i64,
    sent_log_start: i64,
    is_in_sync: bool,
    /// Whether producers wait for the follower. This chooses the window.
    is_awaited: bool,
    is_single: bool,
    state: StreamState,
    /// Whether the next step sends the leader's offsets even without records.
    must_tell: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamState {
    Idle,
    /// The caller is reading records. The last entry of `unconfirmed` reserves their bytes.
    Reading,
    /// The stream has sent its single push, and waits for the follower to stop it.
    Over,
}

/// The streams of each partition. One lookup finds all of them.
#[derive(Debug, Default)]
struct PushStreams(FxHashMap<TopicPartition, SmallVec<PushStream, 2>>);

impl PushStreams {
    fn get_mut(
        &mut self,
        topic_partition: TopicPartition,
        link: LinkId,
    ) -> Option<&mut PushStream> {
        self.0.get_mut(&topic_partition)?.iter_mut().find(|stream| stream.link == link)
    }

    fn remove(&mut self, topic_partition: TopicPartition, link: LinkId) -> Option<PushStream> {
        let streams = self.0.get_mut(&topic_partition)?;
        let stream = streams.remove(streams.iter().position(|stream| stream.link == link)?);
        if streams.is_empty() {
            self.0.remove(&topic_partition);
        }
        Some(stream)
    }
}

#[derive(Debug, Default)]
struct FlowWindow {
    /// The streams that may have something to push, in the order of their turns.
    queue: VecDeque<TopicPartition>,
    /// The members of `queue`.
    queued: FxHashSet<TopicPartition>,
    unconfirmed_bytes: usize,
    /// The part of `unconfirmed_bytes` that the other shards know of.
    published_bytes: usize,
    unconfirmed_pushes: usize,
    /// The milliseconds from a push to its confirmation: the last such time, and the shortest.
    last_delay_ms: i64,
    least_delay_ms: Option<i64>,
}

impl FlowWindow {
    fn note_delay(&mut self, delay_ms: i64) {
        self.last_delay_ms = delay_ms;
        self.least_delay_ms = Some(self.least_delay_ms.map_or(delay_ms, |it| it.min(delay_ms)));
    }

    /// Whether pushes wait for the follower longer than they travel. A distant follower has many
    /// unconfirmed pushes too, and gathering would cost it a round trip.
    fn is_busy(&self) -> bool {
        self.unconfirmed_pushes >= BUSY_PUSHES
            && self.least_delay_ms.is_some_and(|least| self.last_delay_ms > 2 * least.max(1))
    }

    /// Takes the stream whose turn it is, unless `bytes_max` bytes are unconfirmed.
    fn next_turn(&mut self, bytes_max: usize) -> Option<TopicPartition> {
        if self.unconfirmed_bytes >= bytes_max {
            return None;
        }
        self.queued.take(&self.queue.pop_front()?)
    }
}

#[derive(Debug, Default)]
struct FollowerLink {
    terms: LinkTerms,
    shared: Arc<SharedLink>,
    /// The window of the replicas that catch up, and the window of the in-sync replicas.
    windows: [FlowWindow; 2],
}

/// What the caller has to do for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushAction {
    /// Nothing.
    Wait,
    /// Call [`ReplicaPusher::wake_admitted`] from time to time.
    Poll,
    /// Send this header, which has no records.
    Send(LeaderPush),
    /// Read whole batches, at least one, and pass the result to [`ReplicaPusher::read_done`].
    Read {
        /// The first offset.
        from: i64,
        /// The offset below which the batches must lie.
        upto: i64,
        /// The most bytes, unless the first batch is larger.
        bytes_max: usize,
        /// The place of `from`, if it is known and the read may go to the end of the log.
        cursor: Option<LogCursor>,
    },
}

/// The streams of all partitions that one shard leads.
#[derive(Debug, Default)]
pub struct ReplicaPusher {
    streams: PushStreams,
    links: BTreeMap<LinkId, FollowerLink>,
    /// The links that may have a waiting stream and room in its window.
    ready: BTreeSet<LinkId>,
    /// The streams that wait for a catch-up window, with the tickets of their claims.
    waiting: BTreeMap<LinkId, VecDeque<(u64, TopicPartition)>>,
    /// The streams that have news which can wait for [`ReplicaPusher::send_quiet_news`].
    quiet_news: FxHashSet<(TopicPartition, LinkId)>,
}

/// The push that ends a stream with `code`. `partition` is the replica, if its log is open.
fn refusal<M: ChunkAllocator>(
    stream: StreamId,
    code: ErrorCode,
    partition: Option<&Partition<M>>,
) -> LeaderPush {
    let (log_start, log_end) =
        partition.map_or((-1, -1), |it| (it.log.log_start_offset(), it.log.end_offset()));
    LeaderPush::Refused { stream, error_code: code.code(), log_start, log_end }
}

impl PushStream {
    /// The header for the `records` from the stream's next offset, if there are any.
    fn header<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        records: Option<BatchRun>,
    ) -> LeaderPush {
        self.sent_high_watermark = partition.high_watermark();
        self.sent_log_start = partition.log.log_start_offset();
        let wants_response = std::mem::take(&mut self.must_tell) || self.claim.is_some();
        LeaderPush::Records {
            stream: self.id,
            from: self.next,
            bytes: records.map_or(0, |it| it.bytes as u32),
            headers_crc: records.map_or(0, |it| it.headers_crc),
            high_watermark: self.sent_high_watermark,
            log_start: self.sent_log_start,
            wants_confirmation: wants_response && !self.is_in_sync,
        }
    }

    /// The follower has received the records below `offset`.
    fn received(&mut self, now_ms: i64, offset: i64) {
        for push in self.unconfirmed.iter_mut().take_while(|push| push.end <= offset) {
            if let Some(claim) = push.claim.take() {
                claim.received(now_ms, push.sent_ms, push.bytes);
            }
        }
    }
}

impl FollowerLink {
    /// Queues a stream for a turn.
    fn wake(&mut self, stream: &PushStream) {
        let window = &mut self.windows[usize::from(stream.is_awaited)];
        if stream.state == StreamState::Idle && window.queued.insert(stream.id.into()) {
            window.queue.push_back(stream.id.into());
        }
    }

    /// Whether a stream may push records before more of its earlier ones are confirmed.
    fn may_push(&self, stream: &PushStream) -> bool {
        let window = usize::from(stream.is_awaited);
        let is_busy = self.windows[window].is_busy();
        // A stream that is behind has full pushes, and nothing to gain.
        let gathers = is_busy && stream.cursor.is_some() && !stream.unconfirmed.is_empty();
        !gathers && stream.unconfirmed_bytes * 2 < self.bytes_max(window)
    }

    /// The most bytes of a stream's next push, or `None` while it waits for the catch-up window.
    fn push_bytes<M: ChunkAllocator>(
        &self,
        now_ms: i64,
        stream: &mut PushStream,
        log: &Log<M>,
    ) -> Option<usize> {
        let bytes_max = self.terms.push_bytes_max as usize;
        let unclaimed =
            if stream.is_awaited { Some(bytes_max) } else { self.shared.lead_of_producers() };
        if let Some(bytes) = unclaimed {
            stream.claim = None;
            return Some(bytes.min(bytes_max));
        }
        let claim = stream.claim.get_or_insert_with(|| {
            let offsets = (log.end_offset() - log.local_start_offset()).max(1);
            let part = (log.end_offset() - stream.next) as f64 / offsets as f64;
            self.shared.catch_up.claim((part * log.size_bytes() as f64) as usize)
        });
        let bytes = claim.granted_bytes(now_ms)?;
        // A throttled stream has one push in each round trip, so small ones would slow it down.
        Some(if stream.is_single { bytes_max } else { bytes.min(bytes_max) })
    }

    /// The unconfirmed bytes at which this shard stops pushing into a window.
    fn bytes_max(&self, window: usize) -> usize {
        let whole = self.terms.window_bytes as usize;
        let all = self.shared.unconfirmed_bytes[window].load(Relaxed);
        let others = all - self.windows[window].published_bytes;
        whole.saturating_sub(others).max(whole / self.shared.shards.load(Relaxed)).max(1)
    }

    /// Tells the other shards how much of the windows this one uses.
    fn publish(&mut self) {
        for (window, all) in self.windows.iter_mut().zip(&self.shared.unconfirmed_bytes) {
            let bytes = window.unconfirmed_bytes / PORTION_BYTES * PORTION_BYTES;
            let before = std::mem::replace(&mut window.published_bytes, bytes);
            if bytes != before {
                all.fetch_add(bytes.wrapping_sub(before), Relaxed);
            }
        }
    }

    fn reserve(&mut self, stream: &mut PushStream, end: i64, bytes: usize, sent_ms: i64) {
        let window = usize::from(stream.is_awaited);
        let claim = stream.claim.take();
        stream.unconfirmed.push_back(UnconfirmedPush { end, bytes, window, sent_ms, claim });
        stream.unconfirmed_bytes += bytes;
        self.windows[window].unconfirmed_bytes += bytes;
        self.windows[window].unconfirmed_pushes += 1;
    }

    fn release(
        &mut self,
        stream: &mut PushStream,
        &UnconfirmedPush { bytes, window, .. }: &UnconfirmedPush,
    ) {
        stream.unconfirmed_bytes -= bytes;
        self.windows[window].unconfirmed_bytes -= bytes;
        self.windows[window].unconfirmed_pushes -= 1;
    }
}

impl ReplicaPusher {
    /// Opens a link, or updates its terms. Call it for each report, before the report's entries.
    pub fn open(&mut self, link: LinkId, terms: LinkTerms, shared: Arc<SharedLink>) {
        let join = || {
            shared.shards.fetch_add(1, Relaxed);
            FollowerLink { shared, ..FollowerLink::default() }
        };
        self.links.entry(link).or_insert_with(join).terms = terms;
    }

    /// Forgets a link and its streams.
    pub fn close(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.ready.remove(&link);
        self.waiting.remove(&link);
        self.streams.0.retain(|_, streams| {
            streams.retain(|stream| stream.link != link);
            !streams.is_empty()
        });
    }

    /// Applies one entry of a report, and returns the push that answers it, if any. `replica` is
    /// the partition with the key of its log, or the reason why there is none. `broker` is the
    /// follower's registration. Call [`Partition::advance`] and
    /// [`ReplicaPusher::partition_changed`] afterwards.
    pub fn apply<M: ChunkAllocator>(
        &mut self,
        now_ms: i64,
        link: LinkId,
        entry: ReportEntry,
        replica: Result<(LogKey, &mut Partition<M>), ErrorCode>,
        broker: Option<&BrokerImage>,
    ) -> Option<LeaderPush> {
        let ReportEntry { stream: id, action } = entry;
        let topic_partition = TopicPartition::from(id);
        let known = self.streams.get_mut(topic_partition, link).filter(|stream| stream.id == id);
        let position = match (action, known) {
            (StreamAction::Start { leader_epoch, offset, last_epoch, log_start, .. }, _) => {
                self.end(topic_partition, link);
                FetchPosition { leader_epoch, offset, last_epoch, log_start }
            }
            // The logs agreed at the start, and the follower has only got this log's batches since.
            (
                StreamAction::Confirm { offset, log_start },
                Some(&mut PushStream { leader_epoch, .. }),
            ) => FetchPosition { leader_epoch, offset, last_epoch: -1, log_start },
            (StreamAction::Received { offset }, Some(stream)) => {
                stream.received(now_ms, offset.min(stream.next));
                return None;
            }
            (StreamAction::Stop, Some(_)) => {
                self.end(topic_partition, link);
                return None;
            }
            _ => return None,
        };
        let (log_key, partition) = match replica {
            Ok(replica) => replica,
            Err(code) => {
                self.end(topic_partition, link);
                return Some(refusal::<M>(id, code, None));
            }
        };
        let LinkTerms { node_id: replica_id, broker_epoch, .. } = self.links[&link].terms;
        let fetch = FollowerFetch { replica_id, broker_epoch, broker, position };
        let noted = match self.streams.get_mut(topic_partition, link) {
            Some(stream) if stream.log_key != log_key => Err(ErrorCode::KafkaStorageError),
            Some(stream) if position.offset > stream.next => Err(ErrorCode::InvalidRequest),
            _ => partition.follower_fetched(now_ms, &fetch),
        };
        match (noted, action) {
            (Ok(None), StreamAction::Start { is_single, .. }) => {
                let is_in_sync = partition.is_in_sync(replica_id);
                self.start(link, id, log_key, position, is_in_sync, is_single);
            }
            (Ok(None), _) => self.confirm(now_ms, topic_partition, link, position.offset),
            (Ok(Some((epoch, end_offset))), _) => {
                return Some(LeaderPush::Diverged { stream: id, epoch, end_offset });
            }
            (Err(code), _) => {
                self.end(topic_partition, link);
                return Some(refusal(id, code, Some(partition)));
            }
        }
        None
    }

    fn start(
        &mut self,
        link: LinkId,
        id: StreamId,
        log_key: LogKey,
        position: FetchPosition,
        is_in_sync: bool,
        is_single: bool,
    ) {
        let stream = PushStream {
            link,
            id,
            log_key,
            leader_epoch: position.leader_epoch,
            next: position.offset,
            cursor: None,
            unconfirmed: VecDeque::new(),
            unconfirmed_bytes: 0,
            claim: None,
            sent_high_watermark: -1,
            sent_log_start: -1,
            is_in_sync,
            is_awaited: is_in_sync,
            is_single,
            state: StreamState::Idle,
            must_tell: false,
        };
        self.streams.0.entry(id.into()).or_default().push(stream);
        self.wake(id.into(), link);
    }

    fn confirm(
        &mut self,
        now_ms: i64,
        topic_partition: TopicPartition,
        link_id: LinkId,
        offset: i64,
    ) {
        let (Some(stream), Some(link)) =
            (self.streams.get_mut(topic_partition, link_id), self.links.get_mut(&link_id))
        else {
            return;
        };
        // A follower of link version 1 sends no receipts.
        stream.received(now_ms, offset);
        while stream.unconfirmed.front().is_some_and(|it| it.end <= offset)
            && let Some(oldest) = stream.unconfirmed.pop_front()
        {
            link.release(stream, &oldest);
            link.windows[oldest.window].note_delay(now_ms - oldest.sent_ms);
        }
        self.ready.insert(link_id);
    }

    /// Removes a stream, and returns its bytes to the windows.
    fn end(&mut self, topic_partition: TopicPartition, link_id: LinkId) {
        let (Some(mut stream), Some(link)) =
            (self.streams.remove(topic_partition, link_id), self.links.get_mut(&link_id))
        else {
            return;
        };
        for push in std::mem::take(&mut stream.unconfirmed) {
            link.release(&mut stream, &push);
        }
        self.ready.insert(link_id);
    }

    /// Ends all streams of a partition that leaves this shard. Returns the pushes that make their
    /// followers start again.
    pub fn end_streams(&mut self, topic_partition: TopicPartition) -> Vec<(LinkId, LeaderPush)> {
        let error_code = ErrorCode::NotLeaderOrFollower.code();
        let streams = self.streams.0.get(&topic_partition).into_iter().flatten();
        let refusals = Vec::from_iter(streams.map(|&PushStream { link, id: stream, .. }| {
            (link, LeaderPush::Refused { stream, error_code, log_start: -1, log_end: -1 })
        }));
        for (link, _) in &refusals {
            self.end(topic_partition, *link);
        }
        refusals
    }

    /// Gives a stream another turn.
    pub fn wake(&mut self, topic_partition: TopicPartition, link_id: LinkId) {
        if let Some(stream) = self.streams.get_mut(topic_partition, link_id)
            && let Some(link) = self.links.get_mut(&link_id)
        {
            link.wake(stream);
            self.ready.insert(link_id);
        }
    }

    /// Gives the streams a turn that their catch-up windows have admitted. Returns whether others
    /// still wait.
    pub fn wake_admitted(&mut self, now_ms: i64) -> bool {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|link_id, streams| {
            let admitted_below = self.links[link_id].shared.catch_up.admit(now_ms);
            let admitted = streams.partition_point(|(ticket, _)| *ticket < admitted_below);
            for (_, topic_partition) in streams.drain(..admitted) {
                self.wake(topic_partition, *link_id);
            }
            !streams.is_empty()
        });
        self.waiting = waiting;
        !self.waiting.is_empty()
    }

    /// Gives the streams of a partition a turn, because its log or its metadata may have changed.
    pub fn partition_changed(&mut self, topic_partition: TopicPartition) {
        for stream in self.streams.0.get(&topic_partition).into_iter().flatten() {
            self.links.get_mut(&stream.link).expect("a closed link has no streams").wake(stream);
            self.ready.insert(stream.link);
        }
    }

    /// Whether [`ReplicaPusher::send_quiet_news`] may have something to send.
    pub fn has_quiet_news(&self) -> bool {
        !self.quiet_news.is_empty()
    }

    /// Makes the streams send the news that they have held back. A high watermark usually
    /// travels with the next records, which saves the follower a wake-up for every write.
    pub fn send_quiet_news(&mut self) {
        for (topic_partition, link_id) in std::mem::take(&mut self.quiet_news) {
            if let Some(stream) = self.streams.get_mut(topic_partition, link_id) {
                stream.must_tell = true;
                self.wake(topic_partition, link_id);
            }
        }
    }

    /// Whether [`ReplicaPusher::next_turn`] may return a stream.
    pub fn has_turns(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next stream for [`ReplicaPusher::step`], with the key of its log and its follower's node
    /// id.
    pub fn next_turn(&mut self) -> Option<(LinkId, StreamId, LogKey, i32)> {
        while let Some(&link_id) = self.ready.first() {
            let link = self.links.get_mut(&link_id).expect("a closed link is not ready");
            link.publish();
            let next = [IN_SYNC, CATCHING_UP].into_iter().find_map(|window| {
                let bytes_max = link.bytes_max(window);
                link.windows[window].next_turn(bytes_max)
            });
            let Some(topic_partition) = next else {
                self.ready.remove(&link_id);
                continue;
            };
            // The stream may have ended since it began to wait.
            if let Some(stream) = self.streams.get_mut(topic_partition, link_id)
                && stream.state == StreamState::Idle
            {
                return Some((link_id, stream.id, stream.log_key, link.terms.node_id));
            }
        }
        None
    }

    /// Decides what the stream from [`ReplicaPusher::next_turn`] does. `partition` is `None` if its
    /// log is gone. If consumers read from followers, the high watermark `is_urgent`.
    pub fn step<M: ChunkAllocator>(
        &mut self,
        now_ms: i64,
        link_id: LinkId,
        id: StreamId,
        partition: Option<&Partition<M>>,
        is_urgent: bool,
    ) -> PushAction {
        let topic_partition = TopicPartition::from(id);
        let (Some(stream), Some(link)) =
            (self.streams.get_mut(topic_partition, link_id), self.links.get_mut(&link_id))
        else {
            return PushAction::Wait;
        };
        let follower = link.terms.node_id;
        let checked = partition.ok_or(ErrorCode::NotLeaderOrFollower).and_then(|partition| {
            partition.check_stream(stream.leader_epoch, follower, stream.next).map(|()| partition)
        });
        let partition = match checked {
            Ok(partition) => partition,
            Err(code) => {
                self.end(topic_partition, link_id);
                return PushAction::Send(refusal(id, code, partition));
            }
        };
        stream.is_in_sync = partition.is_in_sync(follower);
        stream.is_awaited = stream.is_in_sync || partition.awaits(follower);
        let has_new_high_watermark = stream.sent_high_watermark != partition.high_watermark();
        if has_new_high_watermark || !stream.is_in_sync {
            self.quiet_news.insert((topic_partition, link_id));
        }
        let from = stream.next;
        let upto = partition.pushable_offset();
        if from < upto && link.may_push(stream) {
            let earlier_ticket = stream.claim.as_ref().map(|claim| claim.ticket);
            let Some(bytes_max) = link.push_bytes(now_ms, stream, &partition.log) else {
                let ticket = stream.claim.as_ref().expect("the stream waits").ticket;
                if earlier_ticket == Some(ticket) {
                    return PushAction::Wait;
                }
                self.waiting.entry(link_id).or_default().push_back((ticket, topic_partition));
                return PushAction::Poll;
            };
            link.reserve(stream, i64::MAX, bytes_max, 0);
            stream.state = StreamState::Reading;
            let cursor = stream.cursor.filter(|_| upto == partition.log.end_offset());
            return PushAction::Read { from, upto, bytes_max, cursor };
        }
        stream.claim = None;
        let has_news = (stream.must_tell && !stream.is_in_sync)
            || (has_new_high_watermark && (stream.must_tell || is_urgent))
            || stream.sent_log_start != partition.log.log_start_offset();
        if has_news {
            return PushAction::Send(stream.header(partition, None));
        }
        stream.must_tell = false;
        PushAction::Wait
    }

    /// Ends a [`PushAction::Read`], and returns the header to send before the records. If `read` is
    /// `Ok(None)`, nothing could be read, and the caller must [wake](ReplicaPusher::wake) the
    /// stream later.
    pub fn read_done<M: ChunkAllocator>(
        &mut self,
        now_ms: i64,
        link_id: LinkId,
        id: StreamId,
        partition: Option<&mut Partition<M>>,
        read: Result<Option<BatchRun>, ErrorCode>,
    ) -> Option<LeaderPush> {
        let topic_partition = TopicPartition::from(id);
        let is_reading = |it: &&mut PushStream| it.id == id && it.state == StreamState::Reading;
        let stream = self.streams.get_mut(topic_partition, link_id).filter(is_reading)?;
        let link = self.links.get_mut(&link_id)?;
        let reserved = stream.unconfirmed.pop_back().expect("a read reserves its bytes");
        link.release(stream, &reserved);
        stream.state = StreamState::Idle;
        self.ready.insert(link_id);
        let Some(partition) = partition else {
            self.end(topic_partition, link_id);
            return Some(refusal::<M>(id, ErrorCode::NotLeaderOrFollower, None));
        };
        let checked = partition.check_stream(stream.leader_epoch, link.terms.node_id, stream.next);
        let records @ BatchRun { end_offset: end, bytes, .. } = match checked.and(read) {
            Ok(read) => read?,
            Err(code) => {
                self.end(topic_partition, link_id);
                return Some(refusal(id, code, Some(partition)));
            }
        };
        partition.note_pushed(end);
        stream.claim = reserved.claim.inspect(|claim| claim.sent(now_ms, bytes));
        let header = stream.header(partition, Some(records));
        link.reserve(stream, end, bytes, now_ms);
        stream.next = end;
        stream.cursor = (end == partition.log.end_offset()).then(|| partition.log.cursor());
        if stream.is_single {
            stream.state = StreamState::Over;
        } else if end < partition.pushable_offset() {
            self.wake(topic_partition, link_id);
        }
        Some(header)
    }
}
