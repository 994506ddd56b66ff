//! Collects the figures of all parts of a shard for `/metrics` and `/health`.
//!
//! Invariant: a topic's counters are stored with its open partitions, so the hot path needs no
//! lookup. Counts without an open partition are kept separately until the topic is deleted.

use std::collections::HashMap;

use ringlog_budgets::account::MemoryCategory;
use ringlog_ids::ShardId;
use ringlog_metadata::cluster::availability::UnavailablePartitions;
use ringlog_metadata::cluster::maintenance::is_in_maintenance;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_metrics::groups::GroupQuery;
use ringlog_metrics::snapshot::{
    MemoryUse, ReplicaCounts, ReplicaSize, ShardMetrics, StalledConnections,
};
use ringlog_metrics::{
    DiskOpCategory, MetricsDetail, PartitionMetrics, ShardSnapshot, ShardTotals, TopicCounters,
    TopicMetrics,
};
use ringlog_partition::topics::PartitionLocation;
use ringlog_store::{LogSet, READING_SHARE};
use ringlog_wire::Uuid;
use ringlog_wire::api::{fetch, produce};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::{Context, LogStore};
use crate::logs::outages::DiskOutages;
use crate::tier::replicas::{damaged_objects, stalled_tiers};

/// The health of this shard, and its figures if `detail` asks for them.
pub fn snapshot(
    cx: &mut Context<'_>,
    clients: &ClientConnections,
    components: &mut Components,
    detail: MetricsDetail,
) -> ShardSnapshot {
    // This also reviews the logs, on which the other sets below rely.
    let failed = cx.logs.in_set(LogSet::Failed);
    let [mut logs_opening, mut logs_failed, mut logs_lost, mut logs_open] = [0; 4];
    for id in cx.metadata.topics.ids() {
        let Some(topic) = cx.metadata.topics.with_id(id) else { continue };
        for location in &topic.locations {
            match location {
                PartitionLocation::Opening => logs_opening += 1,
                PartitionLocation::Failed => logs_failed += 1,
                // The log will be reopened soon, and serves no requests until then.
                PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)
                    if failed.binary_search(log_key).is_ok() =>
                {
                    logs_failed += 1;
                    let log = cx.logs.get(*log_key).map(|replica| &replica.partition().log);
                    let failure = log.and_then(|log| log.failure());
                    let is_lost = failure.is_some_and(|failure| failure.is_flush());
                    *(if is_lost { &mut logs_lost } else { &mut logs_open }) += 1;
                }
                PartitionLocation::Leader(_) | PartitionLocation::Follower(_) => logs_open += 1,
                PartitionLocation::OtherShard(_) | PartitionLocation::NoReplica => {}
            }
        }
    }
    let unavailable = match cx.metadata.shard {
        ShardId::FIRST => UnavailablePartitions::find(cx.metadata.config_sources()),
        _ => UnavailablePartitions::default(),
    };
    let stalled = stalled_tiers(cx).map(|(why, dir)| (why.clone(), dir.display().to_string()));
    let stalled_tiers = Vec::from_iter(stalled);
    let metrics = match detail {
        MetricsDetail::Health => None,
        MetricsDetail::All { partitions_max } => {
            let mut metrics = metrics(cx, clients, components, partitions_max);
            metrics.partitions_offline += logs_opening + logs_failed;
            metrics.replication.leaderless = unavailable.leaderless.partitions.count() as u64;
            metrics.tier.stalled = stalled_tiers.len() as u64;
            Some(Box::new(metrics))
        }
    };
    let own = cx.metadata.image.brokers.get(&cx.shared.config.node_id);
    let is_first = cx.metadata.shard == ShardId::FIRST;
    ShardSnapshot {
        refusals: cx.metadata.audit.refusals(),
        shard: cx.metadata.shard.index(),
        stopping: cx.metadata.stopping,
        is_fenced: own.is_none_or(|broker| broker.fenced),
        is_leaving: own.is_some_and(|broker| broker.in_controlled_shutdown),
        is_in_maintenance: is_in_maintenance(&cx.metadata.image, cx.shared.config.node_id),
        logs_opening,
        logs_failed,
        logs_lost,
        logs_open,
        offline: components.lifecycle.outages.offline_partitions(cx.metadata),
        unrepaired: components.replication.repairs.unrepaired(cx),
        missing_topics: components.coordinators.missing_topics(cx),
        coordinator_warning: components.coordinators.memory_warning(cx),
        partitions_warning: partitions_warning(cx),
        compaction_warning: components.cleaner.warning(cx),
        outdated_leaders: outdated_leaders(cx.logs),
        stalled_tiers,
        stalled_shares: components.shares.partitions.stalled(),
        stuck_letters: components.shares.partitions.stuck_letters(),
        lacks_journal: cx.logs.lacks_journal(),
        load: components.balancer.load.clone(),
        coordinators_load: components.balancer.coordinators_load.clone(),
        waits: super::waits::list(cx, clients, components),
        lag_warning: components.replication.growing_lag.warning.clone(),
        unavailable,
        configuration_problems: cx.metadata.configuration_problems(),
        log_dirs: cx.shared.dirs.metrics(),
        damaged_objects: damaged_objects(cx),
        shortages: cx.counters.refusals.metrics(cx.reactor.steady_ms()),
        failing: if is_first { cx.shared.outcomes().lasting(cx.reactor.now()) } else { Vec::new() },
        connection_warnings: if is_first { cx.shared.connections.warnings() } else { Vec::new() },
        hanging_transactions: components.partition_calls.settlements.hanging(cx),
        recently_settled: components.partition_calls.settlements.recently_settled(cx),
        recently_forgotten: components.partition_calls.settlements.recently_forgotten(cx),
        on_low_space: on_low_space(cx),
        metrics,
    }
}

/// The sums of this shard. This visits no partition.
pub fn totals(cx: &mut Context<'_>, components: &Components) -> ShardTotals {
    let counters = &cx.counters;
    let reactor = cx.reactor.stats();
    let of_api = |key: i16| counters.apis[key as usize].latency.clone();
    let mut writes = counters.disk[DiskOpCategory::Write as usize].latency.clone();
    writes.add(&counters.disk[DiskOpCategory::Journal as usize].latency);
    ShardTotals {
        shard: cx.metadata.shard.index(),
        traffic: counters.traffic,
        latencies: [of_api(produce::API.key), of_api(fetch::API.key), writes],
        cpu: reactor.cpu,
        load: components.balancer.load.clone(),
        connections: reactor.connections,
        memory_used: (cx.reactor.pool().used_bytes() + cx.account.charged()) as u64,
        memory_budget: cx.account.total() as u64,
    }
}

/// Answers a question for the metrics of groups. The thread that asks may have given up waiting.
pub fn respond_about_groups(cx: &mut Context<'_>, components: &mut Components, query: GroupQuery) {
    match query {
        GroupQuery::Groups(after, to) => {
            let _ = to.send(components.coordinators.page_of_groups(cx, after.as_ref()));
        }
        GroupQuery::Shares(keys, to) => components.coordinators.ask_progress(cx, keys, &to),
        GroupQuery::Ends(partitions, to) => {
            let ends = partitions.into_iter().filter_map(|topic_partition| {
                Some((topic_partition, end_offset(cx, topic_partition)?))
            });
            let _ = to.send(ends.collect());
        }
    }
}

/// The end of a partition as ListOffsets tells it to a consumer, if this shard leads it.
fn end_offset(cx: &Context<'_>, topic_partition: TopicPartition) -> Option<i64> {
    let PartitionLocation::Leader(log_key) = cx.metadata.location(topic_partition)? else {
        return None;
    };
    let partition = cx.logs.get(log_key)?.partition();
    let is_known = !partition.is_high_watermark_stale();
    is_known.then(|| partition.readable_offset(IsolationLevel::Uncommitted))
}

fn outdated_leaders(logs: &LogStore) -> Vec<String> {
    let outdated = logs.reviewed_in(LogSet::OutdatedLeader);
    outdated.map(|it| it.partition().log.dir().display().to_string()).collect()
}

fn partitions_warning(cx: &Context<'_>) -> Option<String> {
    (!cx.account.has_capacity(MemoryCategory::Partitions, 0)).then(|| {
        format!(
            "The {} replicas of shard {} take {} of its {} MiB of memory, so the broker may exceed \
             --memory. Raise --memory, add brokers, or delete unused topics.",
            cx.logs.count(),
            cx.metadata.shard,
            cx.account.used(MemoryCategory::Partitions) >> 20,
            cx.account.total() >> 20
        )
    })
}

fn on_low_space(cx: &Context<'_>) -> Vec<ReplicaSize> {
    let is_low = Vec::from_iter(cx.shared.dirs.open.iter().map(|dir| dir.space.metrics().is_low()));
    if !is_low.contains(&true) {
        return Vec::new();
    }
    let replica = cx.logs.keys().filter_map(|log_key| cx.logs.get(log_key));
    let sizes =
        replica.filter(|it| is_low[it.dir()] && !it.state().is_removing()).map(|it| ReplicaSize {
            dir: it.dir(),
            topic: it.partition().topic.clone(),
            bytes: it.partition().log.size_bytes(),
        });
    sizes.collect()
}

fn metrics(
    cx: &mut Context<'_>,
    clients: &ClientConnections,
    components: &mut Components,
    partitions_max: usize,
) -> ShardMetrics {
    let counters = &cx.counters;
    let mut metrics = ShardMetrics {
        reactor: cx.reactor.stats(),
        copied: counters.copied,
        balance: counters.balance,
        apis: counters.apis.clone(),
        errors: counters.errors.clone(),
        disk: counters.disk.to_vec(),
        connections: clients.metrics(&cx.shared.config),
        fetches: components.fetches.metrics(),
        connections_closed: counters.connections_closed,
        connections_refused: counters.connections_refused.to_vec(),
        held_back: StalledConnections {
            stalled: clients.stalled_count(),
            throttled: clients.throttles.count(),
            by_quota: counters.throttled.to_vec(),
        },
        requests_waiting: clients.requests_in_flight(),
        messages_held: cx.outbox.messages_held(),
        memory: Vec::new(),
        cleanup: counters.cleanup,
        faults: counters.faults,
        replication: counters.replication,
        tier: counters.tier,
        producers_evicted: counters.producers_evicted,
        share_state: counters.share_state,
        partitions_online: 0,
        partitions_offline: 0,
        tier_reads: counters.tier_reads,
        spare_memory: cx.logs.spare_counters(),
        shares: components.shares.partitions.metrics(cx),
        topics: Vec::new(),
        gone: counters.gone,
        partitions: Vec::new(),
    };
    let cached = walk_logs(cx, &components.lifecycle.outages, &mut metrics, partitions_max);
    metrics.memory = memory(cx, cached);
    metrics
}

/// Adds the figures of every log; says how many bytes of chunks are cache.
fn walk_logs(
    cx: &Context<'_>,
    outages: &DiskOutages,
    metrics: &mut ShardMetrics,
    partitions_max: usize,
) -> u64 {
    let mut cached = 0;
    let mut by_topic: HashMap<Uuid, TopicCounters> = cx.counters.apart.clone();
    for log_key in cx.logs.keys() {
        let Some(replica) = cx.logs.get(log_key) else { continue };
        let partition = replica.partition();
        cached += partition.log.clean_bytes();
        if replica.state().is_removing() {
            metrics.gone.add(replica.counts());
            continue;
        }
        by_topic.entry(replica.topic_partition().topic).or_default().add(replica.counts());
        if partition.log.is_failed() || outages.contains(replica.topic_partition()) {
            metrics.partitions_offline += usize::from(!partition.log.is_failed());
            continue;
        }
        metrics.partitions_online += 1;
        metrics.replication.add(partition);
        metrics.tier.add_replica(partition);
        if metrics.partitions.len() < partitions_max {
            metrics.partitions.push(PartitionMetrics {
                topic: partition.topic.clone(),
                index: partition.index,
                end_offset: partition.log.end_offset(),
                high_watermark: partition.high_watermark(),
                start_offset: partition.log.log_start_offset(),
                size_bytes: partition.log.size_bytes(),
                segments: partition.log.segments_count(),
                replicas: ReplicaCounts::of(partition),
            });
        }
    }
    for (id, counters) in by_topic {
        match cx.metadata.topics.with_id(id) {
            Some(topic) => {
                metrics.topics.push(TopicMetrics { name: topic.name.clone(), counters });
            }
            None => metrics.gone.add(&counters),
        }
    }
    cached
}

/// The uses of the account, followed by the pool and its parts.
fn memory(cx: &mut Context<'_>, cached: u64) -> Vec<MemoryUse> {
    let share = |name, used, budget| MemoryUse { name, used, budget };
    let used = cx.reactor.pool().used_bytes() as u64;
    let budget = cx.reactor.pool().budget_bytes() as u64;
    let reading = cx.reactor.pool().reading_bytes() as u64;
    let spare = cx.reactor.pool().parked_bytes() as u64;
    let reading_budget = budget / READING_SHARE as u64;
    let (downloads, downloads_budget) = cx.downloads.memory();
    let journal_bytes = cx.shared.dirs.open.iter().map(|dir| dir.journal_size).max();
    let account = cx.account;
    let charged = MemoryCategory::ALL
        .map(|it| share(it.name(), account.used(it) as u64, account.limit(it) as u64));
    let records = [
        share("chunks", used, budget),
        share("tail_cache", cached, budget),
        share("journal", cx.logs.journal_bytes(), journal_bytes.unwrap_or(0)),
        share("read_cache", cx.logs.read_cache_bytes() as u64, reading_budget),
        share("bucket_cache", downloads as u64, downloads_budget as u64),
        share("reads", reading, reading_budget),
        share("spare_cache", spare, cx.logs.spare_bytes_max() as u64),
    ];
    charged.into_iter().chain(records).collect()
}
