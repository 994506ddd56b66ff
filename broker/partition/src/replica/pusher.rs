//! The leader's side of peer links ([`ringlog_wire::link`]): what to push to which follower next.
//!
//! A stream starts when the follower's log is known to agree with the leader's. From then on the
//! leader pushes batches as it appends them, without waiting for its own write or for the follower.
//! What the follower confirms goes through [`Partition::follower_fetched`], like a Fetch request.
//!
//! Unconfirmed bytes are limited by a window. A link has one window for its in-sync replicas and
//! another for those that catch up, so a reassignment cannot use up the window of the others. One
//! stream may fill only half of a window, so a slow partition leaves room for the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use ringlog_ids::ShardId;
use ringlog_metadata::{BrokerImage, TopicPartition};
use ringlog_storage::Memory;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::Run;
use ringlog_wire::link::{Action, Entry, Push, StreamId, Terms};

use super::{FetchPosition, FollowerFetch, Partition};
use crate::slab::LogKey;

/// Identifies a link within a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId {
    /// The shard that has the connection.
    pub shard: ShardId,
    /// The connection's number on that shard.
    pub conn: u64,
}

/// A push that the follower has not confirmed.
#[derive(Clone, Copy, Debug)]
struct Unconfirmed {
    /// The offset after its records.
    end: i64,
    bytes: usize,
    /// The index of the window that counts its bytes.
    window: usize,
}

#[derive(Debug)]
struct Stream {
    id: StreamId,
    /// The key of the log that the stream reads. A reopened log has another key.
    log_key: LogKey,
    leader_epoch: i32,
    /// The offset of the next push.
    next: i64,
    /// The unconfirmed pushes, oldest first.
    unconfirmed: VecDeque<Unconfirmed>,
    unconfirmed_bytes: usize,
    /// The high watermark and the log start offset in the last push.
    sent_high_watermark: i64,
    sent_log_start: i64,
    is_in_sync: bool,
    is_single: bool,
    state: State,
    /// Whether the next step sends the leader's offsets even without records.
    must_tell: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    /// The caller is reading records. The last entry of `unconfirmed` reserves their bytes.
    Reading,
    /// The stream has sent its single push, and waits for the follower to stop it.
    Over,
}

#[derive(Debug, Default)]
struct Window {
    /// The streams that may have something to push.
    waiting: BTreeSet<TopicPartition>,
    /// The stream that had the last turn. The turns go round in the order of the partitions.
    last: Option<TopicPartition>,
    unconfirmed_bytes: usize,
}

impl Window {
    /// Takes the stream whose turn it is, unless `bytes_max` bytes are unconfirmed.
    fn next_turn(&mut self, bytes_max: u32) -> Option<TopicPartition> {
        if self.unconfirmed_bytes >= bytes_max as usize {
            return None;
        }
        let later =
            self.last.and_then(|last| self.waiting.range((Excluded(last), Unbounded)).next());
        let next = *later.or(self.waiting.first())?;
        self.last = self.waiting.take(&next);
        self.last
    }
}

#[derive(Debug, Default)]
struct Link {
    terms: Terms,
    /// The window of the replicas that catch up, and the window of the in-sync replicas.
    windows: [Window; 2],
    /// The streams that have news which can wait for the next keepalive.
    quiet_news: BTreeSet<TopicPartition>,
}

/// What the caller has to do for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Send this header, which has no records.
    Send(Push),
    /// Read whole batches, at least one, and pass the result to [`Pusher::read_done`].
    Read {
        /// The first offset.
        from: i64,
        /// The offset below which the batches must lie.
        upto: i64,
        /// The most bytes, unless the first batch is larger.
        bytes_max: usize,
    },
}

/// The streams of all partitions that one shard leads.
#[derive(Debug, Default)]
pub struct Pusher {
    streams: BTreeMap<(TopicPartition, LinkId), Stream>,
    links: BTreeMap<LinkId, Link>,
    /// The links that may have a waiting stream and room in its window.
    ready: BTreeSet<LinkId>,
}

/// The push that ends a stream with `code`. `partition` is the replica, if its log is open.
fn refusal<M: Memory>(stream: StreamId, code: ErrorCode, partition: Option<&Partition<M>>) -> Push {
    let (log_start, log_end) =
        partition.map_or((-1, -1), |it| (it.log.log_start_offset(), it.log.end_offset()));
    Push::Refused { stream, error_code: code.code(), log_start, log_end }
}

impl Stream {
    /// The header for the `records` from the stream's next offset, if there are any.
    fn header<M: Memory>(&mut self, partition: &Partition<M>, records: Option<Run>) -> Push {
        self.sent_high_watermark = partition.high_watermark();
        self.sent_log_start = partition.log.log_start_offset();
        Push::Records {
            stream: self.id,
            from: self.next,
            bytes: records.map_or(0, |it| it.bytes as u32),
            headers_crc: records.map_or(0, |it| it.headers_crc),
            high_watermark: self.sent_high_watermark,
            log_start: self.sent_log_start,
            wants_confirmation: std::mem::take(&mut self.must_tell) && !self.is_in_sync,
        }
    }
}

impl Link {
    fn reserve(&mut self, stream: &mut Stream, end: i64, bytes: usize) {
        let window = usize::from(stream.is_in_sync);
        stream.unconfirmed.push_back(Unconfirmed { end, bytes, window });
        stream.unconfirmed_bytes += bytes;
        self.windows[window].unconfirmed_bytes += bytes;
    }

    fn release(&mut self, stream: &mut Stream, Unconfirmed { bytes, window, .. }: Unconfirmed) {
        stream.unconfirmed_bytes -= bytes;
        self.windows[window].unconfirmed_bytes -= bytes;
    }
}

impl Pusher {
    /// Opens a link, or updates its terms. Call it for each report, before the report's entries.
    pub fn open(&mut self, link: LinkId, terms: Terms) {
        self.links.entry(link).or_default().terms = terms;
    }

    /// Forgets a link and its streams.
    pub fn close(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.ready.remove(&link);
        self.streams.retain(|(_, other), _| *other != link);
    }

    /// Applies one entry of a report, and returns the push that answers it, if any. `replica` is
    /// the partition with the key of its log, or the reason why there is none. `broker` is the
    /// follower's registration. Call [`Partition::advance`] afterwards.
    pub fn apply<M: Memory>(
        &mut self,
        now_ms: i64,
        link: LinkId,
        entry: Entry,
        replica: Result<(LogKey, &mut Partition<M>), ErrorCode>,
        broker: Option<&BrokerImage>,
    ) -> Option<Push> {
        let Entry { stream: id, action } = entry;
        let topic_partition = TopicPartition::from(id);
        let known = self.streams.get(&(topic_partition, link)).filter(|stream| stream.id == id);
        let position = match (action, known) {
            (Action::Start { leader_epoch, offset, last_epoch, log_start, .. }, _) => {
                self.end(topic_partition, link);
                FetchPosition { leader_epoch, offset, last_epoch, log_start }
            }
            // The logs agreed at the start, and the follower has only got this log's batches since.
            (Action::Confirm { offset, log_start }, Some(&Stream { leader_epoch, .. })) => {
                FetchPosition { leader_epoch, offset, last_epoch: -1, log_start }
            }
            (Action::Stop, Some(_)) => {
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
        let Terms { node_id: replica_id, broker_epoch, .. } = self.links[&link].terms;
        let fetch = FollowerFetch { replica_id, broker_epoch, broker, position };
        let noted = match self.streams.get(&(topic_partition, link)) {
            Some(stream) if stream.log_key != log_key => Err(ErrorCode::KafkaStorageError),
            Some(stream) if position.offset > stream.next => Err(ErrorCode::InvalidRequest),
            _ => partition.follower_fetched(now_ms, &fetch),
        };
        match (noted, action) {
            (Ok(None), Action::Start { is_single, .. }) => {
                let is_in_sync = partition.is_in_sync(replica_id);
                self.start(link, id, log_key, position, is_in_sync, is_single);
            }
            (Ok(None), _) => self.confirm(topic_partition, link, position.offset),
            (Ok(Some((epoch, end_offset))), _) => {
                return Some(Push::Diverged { stream: id, epoch, end_offset });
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
        let stream = Stream {
            id,
            log_key,
            leader_epoch: position.leader_epoch,
            next: position.offset,
            unconfirmed: VecDeque::new(),
            unconfirmed_bytes: 0,
            sent_high_watermark: -1,
            sent_log_start: -1,
            is_in_sync,
            is_single,
            state: State::Idle,
            must_tell: false,
        };
        self.streams.insert((id.into(), link), stream);
        self.wake(id.into(), link);
    }

    fn confirm(&mut self, topic_partition: TopicPartition, link_id: LinkId, offset: i64) {
        let (Some(stream), Some(link)) =
            (self.streams.get_mut(&(topic_partition, link_id)), self.links.get_mut(&link_id))
        else {
            return;
        };
        while let Some(&oldest) = stream.unconfirmed.front().filter(|it| it.end <= offset) {
            stream.unconfirmed.pop_front();
            link.release(stream, oldest);
        }
        self.ready.insert(link_id);
        self.wake(topic_partition, link_id);
    }

    /// Removes a stream, and returns its bytes to the windows.
    fn end(&mut self, topic_partition: TopicPartition, link_id: LinkId) {
        let (Some(mut stream), Some(link)) =
            (self.streams.remove(&(topic_partition, link_id)), self.links.get_mut(&link_id))
        else {
            return;
        };
        for push in std::mem::take(&mut stream.unconfirmed) {
            link.release(&mut stream, push);
        }
        self.ready.insert(link_id);
    }

    /// Gives a stream another turn.
    pub fn wake(&mut self, topic_partition: TopicPartition, link_id: LinkId) {
        if let Some(stream) = self.streams.get_mut(&(topic_partition, link_id))
            && let Some(link) = self.links.get_mut(&link_id)
            && stream.state == State::Idle
        {
            link.windows[usize::from(stream.is_in_sync)].waiting.insert(topic_partition);
            self.ready.insert(link_id);
        }
    }

    /// Gives the streams of a partition a turn, because its log or its metadata may have changed.
    pub fn partition_changed(&mut self, topic_partition: TopicPartition) {
        let mut from = LinkId::default();
        while let Some((&(_, link), _)) = self
            .streams
            .range((topic_partition, from)..)
            .next()
            .filter(|((other, _), _)| *other == topic_partition)
        {
            self.wake(topic_partition, link);
            from = LinkId { conn: link.conn + 1, ..link };
        }
    }

    /// Makes a link's streams send the news that they have held back. A high watermark usually
    /// travels with the next records, which saves the follower a wake-up for every write.
    pub fn send_quiet_news(&mut self, link_id: LinkId) {
        let Some(link) = self.links.get_mut(&link_id) else { return };
        for topic_partition in std::mem::take(&mut link.quiet_news) {
            if let Some(stream) = self.streams.get_mut(&(topic_partition, link_id)) {
                stream.must_tell = true;
                self.wake(topic_partition, link_id);
            }
        }
    }

    /// Whether [`Pusher::next_turn`] may return a stream.
    pub fn has_turns(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next stream for [`Pusher::step`], with the key of its log and its follower's node id.
    pub fn next_turn(&mut self) -> Option<(LinkId, StreamId, LogKey, i32)> {
        while let Some(&link_id) = self.ready.first() {
            let link = self.links.get_mut(&link_id).expect("a closed link is not ready");
            let bytes_max = link.terms.window_bytes;
            let next = link.windows.iter_mut().rev().find_map(|it| it.next_turn(bytes_max));
            let Some(topic_partition) = next else {
                self.ready.remove(&link_id);
                continue;
            };
            // The stream may have ended since it began to wait.
            if let Some(stream) = self.streams.get(&(topic_partition, link_id))
                && stream.state == State::Idle
            {
                return Some((link_id, stream.id, stream.log_key, link.terms.node_id));
            }
        }
        None
    }

    /// Decides what the stream from [`Pusher::next_turn`] does. `partition` is `None` if its log is
    /// gone. If consumers read from followers, the high watermark `is_urgent`.
    pub fn step<M: Memory>(
        &mut self,
        link_id: LinkId,
        id: StreamId,
        partition: Option<&Partition<M>>,
        is_urgent: bool,
    ) -> Step {
        let topic_partition = TopicPartition::from(id);
        let (Some(stream), Some(link)) =
            (self.streams.get_mut(&(topic_partition, link_id)), self.links.get_mut(&link_id))
        else {
            return Step::Wait;
        };
        let follower = link.terms.node_id;
        let checked = partition.ok_or(ErrorCode::NotLeaderOrFollower).and_then(|partition| {
            partition.check_stream(stream.leader_epoch, follower, stream.next).map(|()| partition)
        });
        let partition = match checked {
            Ok(partition) => partition,
            Err(code) => {
                self.end(topic_partition, link_id);
                return Step::Send(refusal(id, code, partition));
            }
        };
        stream.is_in_sync = partition.is_in_sync(follower);
        let has_new_high_watermark = stream.sent_high_watermark != partition.high_watermark();
        if has_new_high_watermark || !stream.is_in_sync {
            link.quiet_news.insert(topic_partition);
        }
        let from = stream.next;
        let upto = partition.pushable_offset();
        if from < upto && stream.unconfirmed_bytes * 2 < link.terms.window_bytes as usize {
            let bytes_max = link.terms.push_bytes_max as usize;
            link.reserve(stream, i64::MAX, bytes_max);
            stream.state = State::Reading;
            return Step::Read { from, upto, bytes_max };
        }
        let has_news = (stream.must_tell && !stream.is_in_sync)
            || (has_new_high_watermark && (stream.must_tell || is_urgent))
            || stream.sent_log_start != partition.log.log_start_offset();
        if has_news {
            return Step::Send(stream.header(partition, None));
        }
        stream.must_tell = false;
        Step::Wait
    }

    /// Ends a [`Step::Read`], and returns the header to send before the records. If `read` is
    /// `Ok(None)`, nothing could be read, and the caller must [wake](Pusher::wake) the stream
    /// later.
    pub fn read_done<M: Memory>(
        &mut self,
        link_id: LinkId,
        id: StreamId,
        partition: Option<&mut Partition<M>>,
        read: Result<Option<Run>, ErrorCode>,
    ) -> Option<Push> {
        let topic_partition = TopicPartition::from(id);
        let is_reading = |it: &&mut Stream| it.id == id && it.state == State::Reading;
        let stream = self.streams.get_mut(&(topic_partition, link_id)).filter(is_reading)?;
        let link = self.links.get_mut(&link_id)?;
        let reserved = stream.unconfirmed.pop_back().expect("a read reserves its bytes");
        link.release(stream, reserved);
        stream.state = State::Idle;
        self.ready.insert(link_id);
        let Some(partition) = partition else {
            self.end(topic_partition, link_id);
            return Some(refusal::<M>(id, ErrorCode::NotLeaderOrFollower, None));
        };
        let checked = partition.check_stream(stream.leader_epoch, link.terms.node_id, stream.next);
        let records @ Run { end_offset: end, bytes, .. } = match checked.and(read) {
            Ok(read) => read?,
            Err(code) => {
                self.end(topic_partition, link_id);
                return Some(refusal(id, code, Some(partition)));
            }
        };
        partition.note_pushed(end);
        let header = stream.header(partition, Some(records));
        link.reserve(stream, end, bytes);
        stream.next = end;
        if stream.is_single {
            stream.state = State::Over;
        } else if end < partition.pushable_offset() {
            self.wake(topic_partition, link_id);
        }
        Some(header)
    }
}
