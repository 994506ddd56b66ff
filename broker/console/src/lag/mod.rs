//! Collects the metrics of the groups that this broker coordinates.
//!
//! ```text
//! scrape ──► thread "ringlog-lag" ──1. groups and committed offsets──► this broker's shards
//!                                 ──2. the progress of share groups──► shards ──► coordinators
//!                                 ──3. high watermarks───────────────► this broker's shards
//!                                 ──3. ListOffsets───────────────────► the other leaders
//! ```
//!
//! Invariants: nothing runs unless somebody scrapes. One collection runs at a time, and it asks for
//! one bounded piece at a time. A scrape waits at most [`WAIT_MAX`], so a leader that is silent
//! cannot make it fail.

mod leaders;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use ringlog_config::Config;
use ringlog_coordinators::group::GroupSummary;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::groups::{EndOffsets, GroupQuery};
use ringlog_metrics::text::PrometheusText;
use ringlog_metrics::{ShardQuery, groups};
use ringlog_shard::{ShardId, ShardSender};

use self::leaders::LeaderConnections;
use self::shares::ShareLagCache;

/// How long a scrape waits for the collection that it has begun. Then it gets the previous one.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The least time between the beginnings of two collections.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// An older collection is not shown any more. Prometheus forgets a sample after the same time.
const AGE_MAX: Duration = Duration::from_secs(5 * 60);
/// How long a shard may take to answer one question. After that the collection is abandoned.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);
/// The most partitions in one question to a shard or a leader, so that none is kept busy for long.
const PARTITIONS_PER_QUESTION: usize = 1000;

/// The scraping side's handle to the collecting thread. Dropping it ends the thread.
pub struct GroupMetrics {
    clocks: Clocks,
    requests: Sender<ShardSender<ShardQuery>>,
    /// One for each request; `None` if the collection was abandoned.
    results: Receiver<Option<String>>,
    /// When the last collection began.
    begun: Option<Instant>,
    is_collecting: bool,
    /// The newest complete collection, and when it began.
    latest: Option<(String, Instant)>,
}

impl GroupMetrics {
    /// Starts the thread, unless `--group-series` is 0 or the node is not a broker.
    pub fn start(config: &Config, clocks: Clocks) -> Option<GroupMetrics> {
        if config.group_series == 0 || !config.is_broker {
            return None;
        }
        let mut collector = LagCollector {
            node_id: config.node_id,
            series_max: config.group_series,
            leaders: LeaderConnections::new(&config.cluster, clocks),
            ends: EndOffsets::new(),
            shares: ShareLagCache::default(),
        };
        let (requests, asked) = channel();
        let (response, results) = channel();
        let run = move || {
            for remote in asked {
                // If the handle is gone, the loop ends next.
                let _ = response.send(collector.collect(&remote));
            }
        };
        if let Err(error) = std::thread::Builder::new().name("ringlog-lag".into()).spawn(run) {
            tracing::warn!(%error, "a thread cannot be started, so /metrics will show no groups");
            return None;
        }
        Some(GroupMetrics {
            clocks,
            requests,
            results,
            begun: None,
            is_collecting: false,
            latest: None,
        })
    }

    /// The part of `/metrics` about groups. This blocks for at most [`WAIT_MAX`].
    pub fn page(&mut self, remote: &ShardSender<ShardQuery>) -> String {
        self.receive(Duration::ZERO);
        let now = (self.clocks.now)();
        if !self.is_collecting && self.begun.is_none_or(|begun| begun + INTERVAL_MIN <= now) {
            self.begun = Some(now);
            self.is_collecting = self.requests.send(remote.clone()).is_ok();
            self.receive(WAIT_MAX);
        }
        self.latest.take_if(|(_, begun)| *begun + AGE_MAX < now);
        let Some((page, begun)) = &self.latest else { return String::new() };
        let mut text = PrometheusText::default();
        let help = "How long ago the metrics of groups were collected.";
        let age = now - *begun;
        text.gauge("ringlog_group_metrics_age_seconds", help, age.as_secs_f64());
        text.finish() + page
    }

    fn receive(&mut self, timeout: Duration) {
        if let Ok(result) = self.results.recv_timeout(timeout) {
            self.is_collecting = false;
            self.latest = result.zip(self.begun).or(self.latest.take());
        }
    }
}

/// The state of the collecting thread.
struct LagCollector {
    node_id: i32,
    series_max: usize,
    leaders: LeaderConnections,
    /// The last known end of each partition. It stands in while the partition has no leader that
    /// answers, so that an election does not make the lag drop and reset an alert.
    ends: EndOffsets,
    shares: ShareLagCache,
}

impl LagCollector {
    /// Renders the metrics. Returns `None` if a shard does not answer.
    fn collect(&mut self, remote: &ShardSender<ShardQuery>) -> Option<String> {
        // A group can appear twice if its coordinator is reloaded between two pages.
        let mut by_id = BTreeMap::new();
        let mut metadata = None;
        for shard in ShardId::all(remote.shards()) {
            let mut after = None;
            loop {
                let page = ask(remote, shard, |to| GroupQuery::Groups(after.take(), to))?;
                by_id.extend(page.groups.into_iter().map(|group| (group.id.clone(), group)));
                after = page.next;
                metadata = Some((page.image, page.placement));
                if after.is_none() {
                    break;
                }
            }
        }
        let (image, placement) = metadata?;
        let mut groups: Vec<_> = by_id.into_values().collect();
        let unknown = self.shares.fill_in(remote, &image, &mut groups);
        let wanted = partitions_of(&groups);
        let found = self.find_ends(remote, &image, &placement, &wanted)?;
        let unanswered =
            wanted.iter().filter(|topic_partition| !found.contains_key(*topic_partition)).count();
        self.ends.extend(found);
        self.ends.retain(|topic_partition, _| wanted.contains(topic_partition));
        Some(groups::page(&groups, &self.ends, unanswered + unknown, self.series_max))
    }

    /// Asks the leaders of `wanted` for their high watermarks.
    fn find_ends(
        &mut self,
        remote: &ShardSender<ShardQuery>,
        image: &MetadataImage,
        placement: &ShardPlacement,
        wanted: &BTreeSet<TopicPartition>,
    ) -> Option<EndOffsets> {
        let mut by_shard: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        let mut by_broker: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for &topic_partition in wanted {
            match image
                .partition(topic_partition.topic, topic_partition.index)
                .map(|partition| partition.leader)
            {
                Some(leader) if leader == self.node_id => {
                    let Some(shard) =
                        placement.shard_of(topic_partition.topic, topic_partition.index)
                    else {
                        continue;
                    };
                    by_shard.entry(shard).or_default().push(topic_partition);
                }
                Some(leader) => by_broker.entry(leader).or_default().push(topic_partition),
                None => {}
            }
        }
        let mut found = EndOffsets::new();
        for (shard, partitions) in by_shard {
            for piece in partitions.chunks(PARTITIONS_PER_QUESTION) {
                found.extend(ask(remote, shard, |to| GroupQuery::Ends(piece.to_vec(), to))?);
            }
        }
        for (broker, partitions) in by_broker {
            for piece in partitions.chunks(PARTITIONS_PER_QUESTION) {
                let Some(ends) = self.leaders.ends(image, broker, piece) else { break };
                found.extend(ends);
            }
        }
        Some(found)
    }
}

/// The partitions in which any of the groups has committed an offset.
fn partitions_of(groups: &[GroupSummary]) -> BTreeSet<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for topic in groups.iter().flat_map(|group| &group.topics) {
        let indexes = topic.offsets.iter().map(|(index, _)| *index);
        partitions.extend(indexes.map(|index| TopicPartition { topic: topic.id, index }));
    }
    partitions
}

/// Asks one shard and waits for its answer.
fn ask<T>(
    remote: &ShardSender<ShardQuery>,
    shard: ShardId,
    query: impl FnOnce(Sender<T>) -> GroupQuery,
) -> Option<T> {
    let (to, response) = channel();
    remote.post(shard, ShardQuery::Groups(Box::new(query(to))));
    response.recv_timeout(SHARD_TIMEOUT).ok()
}
