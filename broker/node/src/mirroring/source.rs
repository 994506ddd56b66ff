//! One mirror's source, as one shard sees it. The shard asks the source's metadata for the leaders
//! of its partitions, and gives each partition a [fetcher](super::fetcher) for its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_client_core::{BrokerAddresses, Leader, advertised_address};
use ringlog_metadata::cluster::throttle::ReplicationThrottle;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::mirror::{Mirror, MirrorTopic, PartitionReport};
use ringlog_metadata::{MetadataDelta, TopicPartition};
use ringlog_net::resolver::ListenerSecurity;
use ringlog_partition::mirror::MirrorProblem;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::api::metadata::{MetadataResponse, MetadataResponseTopic};
use ringlog_wire::{Address, ErrorCode, Uuid};

use super::connection::SourceConnection;
use super::fetcher::{FetchLimits, SourceFetcher};
use super::partitions::{CopiedPartitions, CopiedTopic, FetcherId, Route};
use crate::context::Context;
use crate::message::JobCompletion;

/// How often the leaders and the ids of all topics are checked.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How often the file with the login is read again, so that a new password needs no restart.
const SECURITY_INTERVAL: Duration = Duration::from_secs(10);
/// A broker's shards together have one connection to each broker of the source for each millisecond
/// of the round trip, within these limits. With Kafka's default send buffer, a connection carries
/// only about 130 KB in each round trip. So these connections carry about 130 MB/s.
const FETCHERS_MIN: usize = 4;
const FETCHERS_MAX: usize = 64;
/// The most brokers of the source that stand in for its bootstrap addresses.
const KNOWN_BROKERS_MAX: usize = 16;
/// The longest name that DNS allows, in bytes.
const HOST_BYTES_MAX: usize = 253;

/// A Metadata request that was sent.
struct LeaderLookup {
    sent_at: Instant,
    /// The ids of this cluster's topics that wait for the response.
    topics: BTreeSet<Uuid>,
    /// Whether those are all topics.
    is_refresh: bool,
}

pub struct SourceCluster {
    name: String,
    mirror: Mirror,
    /// The TLS and the login, or why the file with them cannot be used. It is `None` until the
    /// file was read.
    security: Option<Result<ListenerSecurity, String>>,
    /// When to read that file again. It is `None` while a helper thread reads it.
    read_security_at: Option<Instant>,
    throttle: Arc<ReplicationThrottle>,
    /// The connection for the metadata.
    metadata: SourceConnection,
    /// Where that connection may go.
    addresses: BrokerAddresses<Address>,
    asked: Option<LeaderLookup>,
    /// When to ask about all topics again. Until then, only the topics without a route are named.
    refresh_at: Instant,
    /// The shortest time in which the source has answered such a request.
    round_trip: Duration,
    copied: CopiedPartitions,
    fetchers: BTreeMap<FetcherId, SourceFetcher>,
    fetched_bytes: u64,
}

impl SourceCluster {
    pub fn new(cx: &Context<'_>, name: &str, mirror: Mirror) -> SourceCluster {
        SourceCluster {
            name: name.into(),
            security: mirror.source_config.is_none().then(|| Ok(ListenerSecurity::default())),
            addresses: BrokerAddresses::new(mirror.source_addresses().unwrap_or_default()),
            mirror,
            read_security_at: Some(cx.reactor.now()),
            throttle: cx.shared.mirrors.throttle(name),
            metadata: SourceConnection::new(),
            asked: None,
            refresh_at: cx.reactor.now(),
            round_trip: Duration::MAX,
            copied: CopiedPartitions::default(),
            fetchers: BTreeMap::new(),
            fetched_bytes: 0,
        }
    }

    /// Adds a partition that this shard now leads.
    pub fn add(&mut self, cx: &Context<'_>, log_key: LogKey, state: MirrorTopic) {
        self.copied.add(cx, log_key, state);
        self.tell_fetchers();
    }

    /// Removes the partitions that have lost their routes from their fetchers.
    fn tell_fetchers(&mut self) {
        for (id, topic_partition) in self.copied.unrouted.drain(..) {
            if let Some(fetcher) = self.fetchers.get_mut(&id) {
                fetcher.remove(topic_partition);
            }
        }
    }

    /// Takes the mirror's definition, which is `None` if it was deleted, and the changed states of
    /// its topics.
    pub fn reconfigure(
        &mut self,
        cx: &mut Context<'_>,
        mirror: Option<Mirror>,
        delta: &MetadataDelta,
    ) {
        for (_, name) in delta.changed_configs().iter().filter(|(kind, _)| *kind == RESOURCE_TOPIC)
        {
            // Only the old image has a topic that was deleted.
            let mut images = [&delta.new, &delta.old].into_iter();
            if let Some(&id) = images.find_map(|image| image.topic_ids.get(name.as_str()))
                && self.copied.topics.contains_key(&id)
            {
                self.copied.reconfigure_topic(cx, id, delta.new.mirror_topic(name).cloned());
            }
        }
        let new = mirror.unwrap_or(Mirror { is_paused: true, ..Mirror::default() });
        let old = std::mem::replace(&mut self.mirror, new);
        let has_same_source = old.has_same_source(&self.mirror);
        if !has_same_source {
            self.security =
                self.mirror.source_config.is_none().then(|| Ok(ListenerSecurity::default()));
            self.read_security_at = Some(cx.reactor.now());
        }
        let must_reconnect = !has_same_source || old.is_paused != self.mirror.is_paused;
        if must_reconnect {
            for topic_partition in Vec::from_iter(self.copied.partitions.keys().copied()) {
                self.copied.interrupt(cx, topic_partition);
            }
        }
        self.tell_fetchers();
        if must_reconnect {
            self.addresses =
                BrokerAddresses::new(self.mirror.source_addresses().unwrap_or_default());
            self.round_trip = Duration::MAX;
            self.disconnect_unused(cx, true);
        }
    }

    /// Closes the connections of the fetchers without partitions, and perhaps that for the
    /// metadata.
    fn disconnect_unused(&mut self, cx: &mut Context<'_>, with_metadata: bool) {
        if with_metadata {
            self.metadata.disconnect(cx);
        }
        self.fetchers.retain(|_, fetcher| {
            if fetcher.member_count() == 0 {
                fetcher.connection.disconnect(cx);
            }
            // A link stays until the shard has reported the end of its connection.
            fetcher.member_count() > 0 || !fetcher.connection.link.is_down()
        });
    }

    /// Whether the source is needed.
    fn is_active(&self) -> bool {
        !self.mirror.is_paused && self.copied.has_copying_topic()
    }

    /// Call this once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>, reports: &mut Vec<PartitionReport>) {
        let first = reports.len();
        self.copied.tick(cx, reports);
        if self.mirror.is_paused {
            // The operator may have paused the mirror because its source is down.
            for report in &mut reports[first..] {
                report.problem = None;
            }
        }
        self.tell_fetchers();
        self.disconnect_unused(cx, !self.is_active());
    }

    /// Whether the shard has no partition of this mirror any more, and no connection.
    pub fn has_ended(&self) -> bool {
        self.copied.partitions.is_empty() && self.connections().all(|it| it.link.is_down())
    }

    pub fn take_fetched_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.fetched_bytes)
    }

    pub fn fetcher_count(&self) -> usize {
        self.fetchers.len()
    }

    fn connections(&self) -> impl Iterator<Item = &SourceConnection> {
        self.fetchers.values().map(|fetcher| &fetcher.connection).chain([&self.metadata])
    }

    pub fn owns(&self, conn: ConnId) -> bool {
        self.connections().any(|connection| connection.link.owns(conn))
    }

    pub fn buffer_bytes(&self) -> usize {
        self.connections().map(|connection| connection.link.buffer_bytes()).sum()
    }

    /// Closes the connection that holds most memory.
    pub fn drop_largest_response(&mut self, cx: &mut Context<'_>) {
        let fetchers = self.fetchers.values_mut().map(|fetcher| &mut fetcher.connection);
        let largest = fetchers.chain([&mut self.metadata]).max_by_key(|it| it.link.buffer_bytes());
        let why = "its response is too large for this shard's memory: raise --memory";
        largest.expect("there is a connection").link.abort(cx.reactor, Some(why.into()));
    }

    fn metadata_due(&self) -> Instant {
        self.copied.retry_at().map_or(self.refresh_at, |retry_at| retry_at.min(self.refresh_at))
    }

    /// The times at which [`SourceCluster::poll`] has something to do.
    pub fn deadlines(&self) -> impl Iterator<Item = Instant> {
        let of_links = self.connections().map(|connection| connection.link.deadline());
        let of_fetchers = self.fetchers.values().map(|fetcher| fetcher.recheck_at);
        of_links.chain(of_fetchers).flatten().chain([self.metadata_due()])
    }

    /// Sends what is due. Each response may have `memory_bytes`.
    pub fn poll(&mut self, cx: &mut Context<'_>, memory_bytes: usize) {
        let limits = FetchLimits {
            memory_bytes,
            rate: self.mirror.rate,
            throttle: &self.throttle,
            round_trip: self.round_trip,
        };
        for fetcher in self.fetchers.values_mut() {
            fetcher.poll(cx, &mut self.copied, &limits);
        }
        let is_due = self.metadata_due() <= cx.reactor.now() && !cx.metadata.stopping;
        if let Err(problem) = self.poll_metadata(cx, is_due && self.is_active()) {
            self.metadata_failed(cx, &problem);
        }
        self.tell_fetchers();
    }

    fn poll_metadata(&mut self, cx: &mut Context<'_>, is_due: bool) -> Result<(), MirrorProblem> {
        if is_due {
            self.read_security(cx);
            let security = match &self.security {
                None => return Ok(()),
                Some(Err(why)) => return Err(MirrorProblem::UnusableLogin(why.clone())),
                Some(Ok(security)) => security,
            };
            if self.metadata.link.is_down()
                && let Some(address) = self.addresses.candidates().into_iter().next()
            {
                self.metadata.aim(cx, address, security);
                self.metadata.link.attempt = self.addresses.rounds();
            }
        }
        if self.metadata.poll(cx, is_due)? {
            let sent_at = cx.reactor.now();
            let is_refresh = self.refresh_at <= sent_at;
            let mut topics = self.copied.waiting_topics();
            if is_refresh {
                topics.extend(self.copied.topics.keys());
            }
            let named = topics.iter().filter_map(|id| self.copied.topics.get(id));
            let named = named.filter(|topic| topic.state.phase.copies());
            self.metadata.ask_metadata(cx, named.map(|topic| topic.name.as_str()));
            self.asked = Some(LeaderLookup { sent_at, topics, is_refresh });
        }
        Ok(())
    }

    /// Has a helper thread read the file with the login, if that is due.
    fn read_security(&mut self, cx: &mut Context<'_>) {
        if self.mirror.source_config.is_some()
            && self.read_security_at.take_if(|at| *at <= cx.reactor.now()).is_some()
        {
            let name = self.name.clone();
            let mirror = Box::new(self.mirror.clone());
            let read = cx.shared.mirrors.read_security;
            let logins = cx.shared.config.mirror_logins.clone();
            cx.spawn_unordered(move || {
                let security = read(&logins, &mirror);
                JobCompletion::MirrorSecurity { name, mirror, security }
            });
        }
    }

    pub fn security_read(
        &mut self,
        now: Instant,
        mirror: &Mirror,
        security: Result<ListenerSecurity, String>,
    ) {
        if self.mirror.has_same_source(mirror) {
            self.security = Some(security);
            self.read_security_at = Some(now + SECURITY_INTERVAL);
        }
    }

    /// Tells the partitions that wait for a route why they get none. The others go on.
    fn metadata_failed(&mut self, cx: &Context<'_>, problem: &MirrorProblem) {
        self.addresses.failed();
        // Failed requests about single topics must not put off the check of all the others.
        if self.refresh_at <= cx.reactor.now() {
            self.refresh_at = cx.reactor.now() + REFRESH_INTERVAL;
        }
        for topic_partition in self.copied.end_wait(&self.copied.waiting_topics()) {
            let has_route = self.copied.partitions[&topic_partition].route.is_some();
            if !has_route && self.copied.is_copying(topic_partition) {
                self.copied.fail(cx, topic_partition, problem.clone());
            }
        }
    }

    /// Takes bytes from the source.
    pub fn received(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) {
        let cluster_id = self.mirror.source_cluster_id.as_deref();
        if let Some(fetcher) = self.fetchers.values_mut().find(|it| it.connection.link.owns(conn)) {
            let fetched = fetcher.received(cx, &mut self.copied, cluster_id, bytes);
            self.fetched_bytes += fetched as u64;
            if let Some(rate) = self.mirror.rate.filter(|_| fetched > 0) {
                self.throttle.record(cx.reactor.steady_ms(), fetched, rate);
            }
        } else if let Some(frame) = self.metadata.link.received(cx.reactor, bytes) {
            match self.metadata.metadata(cx, &frame, cluster_id) {
                Ok(response) => self.route_all(cx, &response),
                Err(problem) => self.metadata_failed(cx, &problem),
            }
        }
        self.tell_fetchers();
    }

    /// Brings the routes in line with a Metadata response.
    fn route_all(&mut self, cx: &mut Context<'_>, response: &MetadataResponse) {
        let Some(asked) = self.asked.take() else { return };
        self.round_trip = self.round_trip.min(cx.reactor.now() - asked.sent_at);
        if asked.is_refresh {
            self.refresh_at = cx.reactor.now() + REFRESH_INTERVAL;
        }
        let mut brokers = BTreeMap::new();
        for broker in response.brokers.iter().filter(|it| it.host.len() <= HOST_BYTES_MAX) {
            brokers.insert(broker.node_id, advertised_address(&broker.host, broker.port));
        }
        self.addresses.replace(brokers.clone().into_iter().take(KNOWN_BROKERS_MAX));
        let topics = BTreeMap::from_iter(response.topics.iter().map(|it| (it.name.as_deref(), it)));

        for topic_partition in self.copied.end_wait(&asked.topics) {
            let topic = &self.copied.topics[&topic_partition.topic];
            let copied = &self.copied.partitions[&topic_partition];
            if !self.copied.is_copying(topic_partition) || self.mirror.is_paused {
                continue;
            }
            let is_too_early = copied.route.is_none() && copied.retry_at > asked.sent_at;
            if is_too_early {
                self.copied.unroute(topic_partition, copied.retry_at);
                continue;
            }
            let described = topics.get(&Some(topic.name.as_str())).copied();
            match find_leader(topic, topic_partition.index, described, &brokers) {
                Ok((leader, address)) => self.route(cx, topic_partition, leader, address),
                Err(problem) => self.copied.fail(cx, topic_partition, problem),
            }
        }
    }

    fn route(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        leader: Leader,
        address: Address,
    ) {
        let Some(Ok(security)) = &self.security else {
            return self.copied.unroute(topic_partition, cx.reactor.now());
        };
        let fetcher = match self.copied.partitions[&topic_partition].route {
            Some(route) if route.leader() == leader => route.fetcher,
            // A broker with outdated metadata has answered.
            Some(route) if leader.is_older_than(route.leader()) => return,
            // The new leader has to show that it continues the copy.
            Some(_) => {
                let problem = MirrorProblem::Refused(ErrorCode::NotLeaderOrFollower);
                return self.copied.fail(cx, topic_partition, problem);
            }
            None => {
                let of_broker = self.round_trip.as_millis() as usize;
                let count =
                    of_broker.clamp(FETCHERS_MIN, FETCHERS_MAX).div_ceil(cx.shared.config.shards);
                let load =
                    |id: &FetcherId| self.fetchers.get(id).map_or(0, SourceFetcher::member_count);
                let ids = (0..count).map(|number| (leader.id, number));
                let id = ids.min_by_key(load).expect("there is at least one");
                self.copied
                    .route(topic_partition, Route { fetcher: id, leader_epoch: leader.epoch });
                self.fetchers.entry(id).or_insert_with(SourceFetcher::new).add(topic_partition);
                id
            }
        };
        let fetcher = self.fetchers.get_mut(&fetcher).expect("a fetcher with a partition stays");
        fetcher.connection.aim(cx, address, security);
    }

    /// Handles the end of a connection.
    pub fn closed(&mut self, cx: &Context<'_>, conn: ConnId, why: CloseReason) {
        if let Some(fetcher) = self.fetchers.values_mut().find(|it| it.connection.link.owns(conn)) {
            fetcher.closed(cx, &mut self.copied, why);
        } else if let Some(why) = self.metadata.link.closed(cx.reactor.now(), why) {
            self.metadata_failed(cx, &self.metadata.unreachable(&why));
        }
        self.tell_fetchers();
    }

    /// The read of the last batch of the log `log_key` has ended.
    pub fn read_done(
        &mut self,
        cx: &Context<'_>,
        log_key: LogKey,
        slices: &Result<Vec<Slice>, ErrorCode>,
    ) {
        self.copied.read_done(cx, log_key, slices);
        self.tell_fetchers();
    }
}

/// The leader of the partition `index` in the source's description of a topic, with its address.
fn find_leader(
    topic: &CopiedTopic,
    index: i32,
    described: Option<&MetadataResponseTopic>,
    brokers: &BTreeMap<i32, Address>,
) -> Result<(Leader, Address), MirrorProblem> {
    let described = described.ok_or(MirrorProblem::Deleted)?;
    if !described.error_code.is_none() {
        return Err(MirrorProblem::of_code(described.error_code));
    }
    // A source gets topic ids when it is upgraded, but never loses them.
    if !topic.source_id.is_zero() && described.topic_id != topic.source_id {
        return Err(MirrorProblem::Recreated);
    }
    // The partitions are usually in order, which spares a search for each of them.
    let in_place =
        described.partitions.get(index as usize).filter(|it| it.partition_index == index);
    let partition =
        in_place.or_else(|| described.partitions.iter().find(|it| it.partition_index == index));
    let partition = partition.ok_or(MirrorProblem::Deleted)?;
    let address = brokers.get(&partition.leader_id).filter(|_| partition.leader_id >= 0);
    let address = address.ok_or(MirrorProblem::Refused(ErrorCode::LeaderNotAvailable))?;
    Ok((Leader::of(partition), address.clone()))
}
