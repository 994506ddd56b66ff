//! One connection to a broker of the source, with its fetch session (KIP-227).
//!
//! The fetcher asks again as soon as a response is appended, so the source sends the next one while
//! this cluster stores and replicates the last few megabytes. It never gets further ahead. So a
//! first copy holds little memory, and goes only as fast as the disks and the followers allow.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use ringlog_ids::WallTime;
use ringlog_metadata::cluster::throttle::ReplicationThrottle;
use ringlog_metadata::{TopicPartition, by_topic};
use ringlog_net::link::ResponseFrame;
use ringlog_partition::mirror::{MirrorProblem, Question, TRUST_MS};
use ringlog_partition::replica::session::{ReplicaFetchSession, with_session};
use ringlog_partition::replica::{FetchPosition, WRITE_WAIT_MAX};
use ringlog_shard::CloseReason;
use ringlog_wire::Uuid;
use ringlog_wire::api::fetch::{self, FetchRequest, ResponseView};
use ringlog_wire::api::list_offsets::{
    self, EARLIEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ringlog_wire::api::{Api, metadata};

use super::connection::{SourceConnection, TIMEOUT};
use super::partitions::CopiedPartitions;
use crate::context::Context;

/// The versions that name topics. Sources before Kafka 3.1 have no others.
static FETCH_BY_NAME: Api = Api { max: 12, ..fetch::API };
/// The versions in which a leader cannot send its client to another replica (KIP-392).
static FETCH_FROM_LEADER: Api = Api { max: 10, ..fetch::API };
/// How long the source may hold a fetch that finds nothing. This is a consumer's default.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// How soon the fetcher looks again at whatever it waits for in this broker.
const RECHECK: Duration = Duration::from_millis(10);
/// How often all partitions of the session learn that the source has no news for them.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(250);
/// The limits of a response in bytes. A larger response would hold the shard up for several
/// milliseconds.
const RESPONSE_BYTES_MIN: usize = 16 << 10;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A response may have this many bytes for each millisecond of the round trip, rounded up. A nearby
/// source answers all fetchers within one turn, and large responses would make that turn long.
const RESPONSE_BYTES_PER_MS: usize = 512 << 10;
/// With a limit for the rate, a response has at most the bytes of 1/8 of a second.
const RESPONSES_PER_SECOND: i64 = 8;

/// What limits the fetches of a mirror.
pub struct FetchLimits<'a> {
    /// The memory for one response, in bytes.
    pub memory_bytes: usize,
    /// The bytes per second for this broker, if there is a limit.
    pub rate: Option<i64>,
    pub throttle: &'a ReplicationThrottle,
    /// The shortest time in which the source has answered.
    pub round_trip: Duration,
}

/// The log ends that a response has led to, which are not known to be committed yet.
struct UncommittedResponse {
    ends: Vec<(TopicPartition, i64)>,
    /// The bytes of its records, but at least [`RESPONSE_BYTES_PER_MS`]. That minimum limits how
    /// many small responses can be uncommitted.
    bytes: usize,
    /// From this time on, the other partitions go on without those that are still not committed.
    awaited_until: Instant,
}

pub struct SourceFetcher {
    pub connection: SourceConnection,
    /// Whether the broker on this connection has named the source's cluster id.
    is_identified: bool,
    /// Whether that broker has named another replica in place of the records. Only the leader knows
    /// where the log ends, so the fetcher stays with it.
    was_redirected: bool,
    /// The partitions that are routed here.
    members: BTreeSet<TopicPartition>,
    /// Those of them whose question may differ from what the session has.
    due: BTreeSet<TopicPartition>,
    session: ReplicaFetchSession,
    /// Whether the next fetch has to begin a new session.
    is_session_outdated: bool,
    /// Our topic ids by the name or the id under which the session knows the topics.
    own_ids: OwnTopicIds,
    /// The partitions of the ListOffsets request in flight.
    lookups: Vec<TopicPartition>,
    asked_at: WallTime,
    answered_ms: i64,
    confirm_at: Option<Instant>,
    uncommitted: VecDeque<UncommittedResponse>,
    /// When to look again at what the next fetch waits for.
    pub recheck_at: Option<Instant>,
}

#[derive(Default)]
struct OwnTopicIds {
    by_name: BTreeMap<String, Uuid>,
    by_source_id: BTreeMap<Uuid, Uuid>,
}

impl SourceFetcher {
    pub fn new() -> SourceFetcher {
        SourceFetcher {
            connection: SourceConnection::new(),
            is_identified: false,
            was_redirected: false,
            members: BTreeSet::new(),
            due: BTreeSet::new(),
            session: ReplicaFetchSession::default(),
            is_session_outdated: false,
            own_ids: OwnTopicIds::default(),
            lookups: Vec::new(),
            asked_at: WallTime::from_millis(0),
            answered_ms: 0,
            confirm_at: None,
            uncommitted: VecDeque::new(),
            recheck_at: None,
        }
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Adds a partition. The session does not know it before the next fetch.
    pub fn add(&mut self, topic_partition: TopicPartition) {
        self.members.insert(topic_partition);
        self.due.insert(topic_partition);
    }

    /// Removes a partition. If it returns, the response in flight is not applied to it.
    pub fn remove(&mut self, topic_partition: TopicPartition) {
        self.members.remove(&topic_partition);
        self.due.remove(&topic_partition);
        self.lookups.retain(|asked| *asked != topic_partition);
        self.is_session_outdated |= self.session.forget(topic_partition);
    }

    /// Takes the routes of all partitions away.
    pub fn fail_all(
        &self,
        cx: &Context<'_>,
        copied: &mut CopiedPartitions,
        problem: &MirrorProblem,
    ) {
        for topic_partition in &self.members {
            copied.fail(cx, *topic_partition, problem.clone());
        }
    }

    /// Sends the next request, if it is time for one.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        copied: &mut CopiedPartitions,
        limits: &FetchLimits<'_>,
    ) {
        self.recheck_at = None;
        match self.connection.poll(cx, !self.members.is_empty() && !cx.metadata.stopping) {
            Ok(true) => {}
            Ok(false) => return,
            Err(problem) => return self.fail_all(cx, copied, &problem),
        }
        if !self.is_identified {
            return self.connection.ask_metadata(cx, std::iter::empty());
        }
        let of_rate = limits.rate.map_or(usize::MAX, |rate| (rate / RESPONSES_PER_SECOND) as usize);
        let window_bytes =
            limits.memory_bytes.min(of_rate).clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        let round_trip_ms = limits.round_trip.min(TIMEOUT).as_millis() as usize + 1;
        let bytes_max = window_bytes.min(round_trip_ms * RESPONSE_BYTES_PER_MS);
        let steady_ms = cx.reactor.steady_ms();
        let is_throttled =
            limits.rate.is_some_and(|rate| limits.throttle.is_exceeded(steady_ms, rate));
        let may_fetch = !is_throttled
            && self.has_stored(cx, copied, window_bytes)
            && cx.store().reclaim_for_records(bytes_max);
        if !may_fetch || !self.send(cx, copied, bytes_max) {
            self.recheck_at = Some(cx.reactor.now() + RECHECK);
        }
    }

    /// Whether the next fetch may be sent. One response may be uncommitted, or several that have at
    /// most `window_bytes` together. A response that was awaited long enough no longer counts.
    fn has_stored(
        &mut self,
        cx: &Context<'_>,
        copied: &CopiedPartitions,
        window_bytes: usize,
    ) -> bool {
        while self.uncommitted.len() > 1 {
            let oldest = &mut self.uncommitted[0];
            while oldest
                .ends
                .pop_if(|(partition, end)| copied.has_committed(cx.logs, *partition, *end))
                .is_some()
            {}
            if !oldest.ends.is_empty() && cx.reactor.now() < oldest.awaited_until {
                let bytes: usize = self.uncommitted.iter().map(|response| response.bytes).sum();
                return bytes <= window_bytes;
            }
            self.uncommitted.pop_front();
        }
        true
    }

    /// Sends a lookup or a fetch. Returns false if all partitions wait.
    fn send(
        &mut self,
        cx: &mut Context<'_>,
        copied: &mut CopiedPartitions,
        bytes_max: usize,
    ) -> bool {
        if std::mem::take(&mut self.is_session_outdated) {
            drop(self.session.reset());
            self.own_ids = OwnTopicIds::default();
            self.due.clone_from(&self.members);
        }
        if cx.reactor.steady_ms() - self.answered_ms > TRUST_MS {
            // Also the partitions that the session has may want to be verified again.
            self.due.clone_from(&self.members);
        }
        let api = match (self.was_redirected, copied.has_source_ids()) {
            (true, _) => &FETCH_FROM_LEADER,
            (false, true) => &fetch::API,
            (false, false) => &FETCH_BY_NAME,
        };
        let version = self.connection.link.version(api).unwrap_or_default();

        let mut changes = Vec::new();
        let mut waiting = BTreeSet::new();
        for &topic_partition in &self.due {
            let route = copied.partitions.get(&topic_partition).and_then(|it| it.route);
            let leader_epoch = route.map_or(-1, |route| route.leader_epoch);
            match copied.question(cx, topic_partition, version > FETCH_BY_NAME.max) {
                Question::Records { offset, last_epoch } => {
                    let knows_epochs = version >= 12 && leader_epoch >= 0;
                    let last_epoch = if knows_epochs { last_epoch } else { -1 };
                    let position =
                        FetchPosition { leader_epoch, offset, last_epoch, log_start: -1 };
                    changes.push((topic_partition, Some(position)));
                }
                Question::LogStart => self.lookups.push(topic_partition),
                Question::Wait | Question::OwnBatch(_) => {
                    changes.push((topic_partition, None));
                    waiting.insert(topic_partition);
                }
            }
        }
        if !self.lookups.is_empty() {
            self.send_lookups(cx, copied);
            return true;
        }
        self.due = waiting;

        let wait = if self.due.is_empty() { FETCH_WAIT } else { RECHECK };
        let max_bytes = bytes_max as i32;
        let request = FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes,
            ..Default::default()
        };
        let mut request = with_session(request, self.session.request(changes), max_bytes);
        if self.session.is_empty() {
            drop(self.session.reset());
            return false;
        }
        let named = request.topics.iter_mut().map(|topic| (&mut topic.topic, &mut topic.topic_id));
        let forgotten = request.forgotten_topics_data.iter_mut();
        for (name, id) in
            named.chain(forgotten.map(|topic| (&mut topic.topic, &mut topic.topic_id)))
        {
            // The session has this cluster's ids, which mean nothing to the source.
            let topic = &copied.topics[id];
            self.own_ids.by_name.insert(topic.name.clone(), *id);
            self.own_ids.by_source_id.insert(topic.source_id, *id);
            name.clone_from(&topic.name);
            *id = topic.source_id;
        }
        self.asked_at = cx.reactor.wall_time();
        self.connection.link.send(cx.reactor, api, TIMEOUT, |_| request);
        true
    }

    fn send_lookups(&mut self, cx: &mut Context<'_>, copied: &CopiedPartitions) {
        let partitions = self.lookups.iter().map(|topic_partition| {
            let route = copied.partitions[topic_partition].route;
            let partition = ListOffsetsPartition {
                partition_index: topic_partition.index,
                current_leader_epoch: route.map_or(-1, |route| route.leader_epoch),
                timestamp: EARLIEST,
            };
            (*topic_partition, partition)
        });
        let topics = by_topic(partitions, |id, partitions| ListOffsetsTopic {
            name: copied.topics[&id].name.clone(),
            partitions,
        });
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        self.connection.link.send(cx.reactor, &list_offsets::API, TIMEOUT, |_| request);
    }

    /// Takes bytes from the source. Returns how many bytes of records they have completed.
    pub fn received(
        &mut self,
        cx: &mut Context<'_>,
        copied: &mut CopiedPartitions,
        cluster_id: Option<&str>,
        bytes: &[u8],
    ) -> usize {
        let Some(frame) = self.connection.link.received(cx.reactor, bytes) else { return 0 };
        let result = if frame.api.key == metadata::API.key {
            let response = self.connection.metadata(cx, &frame, cluster_id);
            self.is_identified = response.is_ok();
            response.map(|_| 0)
        } else if frame.api.key == list_offsets::API.key {
            self.looked_up(cx, copied, &frame).map(|()| 0)
        } else {
            self.fetched(cx, copied, &frame)
        };
        // Only a large buffer is worth keeping, and only while the next response is large too.
        if frame.body().len() >= RESPONSE_BYTES_PER_MS / 2
            && frame.body().len() <= 2 * RESPONSE_BYTES_MAX
        {
            self.connection.link.recycle(frame);
        }
        result.unwrap_or_else(|problem| {
            self.fail_all(cx, copied, &problem);
            0
        })
    }

    fn looked_up(
        &mut self,
        cx: &mut Context<'_>,
        copied: &mut CopiedPartitions,
        frame: &ResponseFrame,
    ) -> Result<(), MirrorProblem> {
        let response: ListOffsetsResponse = self.connection.decode(cx, frame)?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                found.insert((topic.name.as_str(), partition.partition_index), partition);
            }
        }
        for topic_partition in std::mem::take(&mut self.lookups) {
            let name = copied.topics[&topic_partition.topic].name.as_str();
            let start = match found.get(&(name, topic_partition.index)) {
                Some(partition) if partition.error_code.is_none() => Ok(partition.offset),
                Some(partition) => Err(MirrorProblem::of_code(partition.error_code)),
                None => Err(self.connection.unreachable("its response lacks the partition")),
            };
            copied.found_start(cx, topic_partition, start);
        }
        Ok(())
    }

    fn fetched(
        &mut self,
        cx: &mut Context<'_>,
        copied: &mut CopiedPartitions,
        frame: &ResponseFrame,
    ) -> Result<usize, MirrorProblem> {
        let now = cx.reactor.now();
        let response = ResponseView::parse(frame.version, frame.body()).map_err(|error| {
            self.connection.link.abort(cx.reactor, None);
            self.connection.unreachable(&format!("its response to Fetch is invalid: {error}"))
        })?;
        if !response.error_code().is_none() {
            // Usually the source has evicted the session. If the error lasts, it is reported.
            return Err(MirrorProblem::Refused(response.error_code()));
        }
        self.session.answered(response.session_id());
        self.answered_ms = cx.reactor.steady_ms();

        let mut bytes = 0;
        let mut ends = Vec::new();
        for topic in response.topics() {
            let own_id = match frame.version {
                ..=12 => self.own_ids.by_name.get(topic.name),
                _ => self.own_ids.by_source_id.get(&topic.topic_id),
            };
            let Some(&own_id) = own_id else { continue };
            for answer in topic.partitions() {
                let topic_partition = TopicPartition { topic: own_id, index: answer.index };
                let Some(position) = self.session.position(topic_partition) else { continue };
                self.due.insert(topic_partition);
                if answer.preferred_read_replica >= 0 && answer.records.is_empty() {
                    self.was_redirected = true;
                    self.is_session_outdated = true;
                    continue;
                }
                bytes += answer.records.len();
                let asked = (position.offset, self.asked_at);
                let end = copied.fetched(cx, topic_partition, asked, &answer);
                ends.extend(end.map(|end| (topic_partition, end)));
            }
        }
        self.uncommitted.push_back(UncommittedResponse {
            ends,
            bytes: bytes.max(RESPONSE_BYTES_PER_MS),
            awaited_until: now + WRITE_WAIT_MAX,
        });

        // A throttled response leaves out all partitions, also those that have news.
        if response.throttle_time_ms() <= 0 && self.confirm_at.is_none_or(|at| at <= now) {
            self.confirm_at = Some(now + CONFIRMATION_INTERVAL);
            for topic_partition in self.members.difference(&self.due) {
                copied.confirm(cx, *topic_partition, self.asked_at);
            }
            for &topic_partition in self.members.iter().filter(|_| bytes == 0) {
                if self.session.position(topic_partition).is_some() {
                    copied.found_nothing(cx, topic_partition);
                }
            }
        }
        Ok(bytes)
    }

    /// The connection has ended. Its partitions start again on the next one.
    pub fn closed(&mut self, cx: &Context<'_>, copied: &mut CopiedPartitions, why: CloseReason) {
        let why = self.connection.link.closed(cx.reactor.now(), why);
        let problem = self.connection.unreachable(why.as_deref().unwrap_or("it has a new address"));
        self.is_identified = false;
        self.is_session_outdated = true;
        self.fail_all(cx, copied, &problem);
    }
}
