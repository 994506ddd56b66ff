//! Renders the shards' metrics as the page that Prometheus scrapes.
//!
//! Metric names follow the usual rules of the Prometheus JMX exporter for Kafka's MBeans, so that
//! Kafka dashboards work. [`crate::exporter_names`] adds the names on which rules differ. Metrics
//! that Kafka lacks begin with `ringlog_`. As in Kafka, each `brokertopicmetrics` family has one
//! sample per topic, plus an unlabelled sum of all topics.

use std::collections::BTreeMap;

use ringlog_metadata::quota::QuotaType;
use ringlog_shard::process::ProcessStats;
use ringlog_wire::api;
use ringlog_wire::error::ErrorCode;

use super::{DisconnectReason, DiskOpCategory, Histogram, ShardSnapshot};
use crate::counters::{ApiCounters, DiskCounters, TopicCounters};
use crate::log_dirs;
use crate::refusals::ResponsibleParty;
use crate::resources::ExhaustedResource;
use crate::snapshot::{PartitionMetrics, ShardMetrics, shortages};
use crate::status::{ControllerStatus, HealthFindings, ProcessStatus};
use crate::text::{MetricKind, OTHER, PrometheusText, Row, SeriesNames};

/// The most topics that get their own series, in order of name. The remaining topics are summed
/// under [`OTHER`].
pub const TOPICS_MAX: usize = 10_000;
/// The most partitions that get their own series, in order of topic and index.
pub const PARTITIONS_MAX: usize = 10_000;

/// The process-wide values that the page shows in addition to the shards' metrics.
#[derive(Clone, Debug)]
pub struct ProcessInfo {
    /// The process, as the kernel sees it.
    pub process: ProcessStats,
    /// When it started, seconds since 1970.
    pub started_seconds: f64,
    /// The broker's id.
    pub node_id: i32,
    /// What `/health` says.
    pub findings: HealthFindings,
    /// What the process knows outside its shards.
    pub status: ProcessStatus,
}

/// Renders the metrics page. `snapshots` has one entry for each shard that answered.
pub fn page(snapshots: &[ShardSnapshot], info: &ProcessInfo, names: SeriesNames) -> String {
    let mut text = PrometheusText::new(names);
    let help = "1 if this page lacks the series that name topics, groups and mirrors, because its \
                reader has not logged in.";
    let is_incomplete = names == SeriesNames::Hidden && !snapshots.is_empty();
    text.gauge("ringlog_metrics_names_hidden", help, u8::from(is_incomplete));
    let shards: Vec<LabelledShard<'_>> = snapshots
        .iter()
        .filter_map(|snapshot| {
            let metrics = snapshot.metrics.as_deref()?;
            Some(LabelledShard { name: snapshot.shard.to_string(), metrics })
        })
        .collect();
    topics(&mut text, &shards);
    requests(&mut text, &shards);
    fetches(&mut text, &shards);
    connections(&mut text, &shards);
    crate::tls::families(&mut text, &info.status.tls);
    crate::bucket::families(&mut text, info.status.bucket.as_ref());
    logins(&mut text, &info.status);
    crate::backups::families(&mut text, &info.status);
    crate::mirrors::families(&mut text, &info.status.mirrors);
    console(&mut text, &info.status);
    crate::registry::families(&mut text, &info.status.registry);
    refusals(&mut text, snapshots, &info.status);
    hanging_transactions(&mut text, snapshots);
    let tier_reads: Vec<_> = shards.iter().map(|shard| shard.metrics.tier_reads).collect();
    text.sums(&crate::tier_reads::SUMS, &tier_reads);
    let spare_memory: Vec<_> = shards.iter().map(|shard| shard.metrics.spare_memory).collect();
    text.sums(&crate::spare_memory::SUMS, &spare_memory);
    let shares: Vec<_> = shards.iter().map(|shard| shard.metrics.shares).collect();
    crate::shares::report(&mut text, &shares);
    quotas(&mut text, &shards);
    crate::quotas::families(&mut text, &info.status.activity.quotas);
    partitions(&mut text, &shards, info);
    replicas(&mut text, &shards);
    let share_state = Vec::from_iter(shards.iter().map(|it| it.metrics.share_state));
    text.sums(&crate::share_state::SUMS, &share_state);
    crate::internal_errors::report(&mut text, &info.status.internal_errors);
    crate::audit::families(&mut text, info.status.audit);
    text.sums(&crate::tier::SUMS, &Vec::from_iter(shards.iter().map(|it| it.metrics.tier)));
    membership(&mut text, snapshots, &info.status);
    if let Some(controller) = &info.status.controller {
        quorum(&mut text, controller);
    }
    cleaner(&mut text, &shards);
    sends(&mut text, &shards);
    loops(&mut text, &shards);
    shard_copies(&mut text, &shards);
    shard_memory(&mut text, &shards);
    waits(&mut text, snapshots);
    disks(&mut text, &shards);
    if let Some(snapshot) = snapshots.first() {
        log_dirs::write(&mut text, &snapshot.log_dirs);
    }
    process(&mut text, info);
    crate::cpu_limit::report(&mut text, &info.status.cpu_limit);
    crate::exporter_names::repeat(&mut text);
    text.finish()
}

/// One shard's figures, and its number as a label.
struct LabelledShard<'a> {
    name: String,
    metrics: &'a ShardMetrics,
}

fn total(shards: &[LabelledShard<'_>], figure: impl Fn(&ShardMetrics) -> u64) -> u64 {
    shards.iter().map(|shard| figure(shard.metrics)).sum()
}

fn hanging_transactions(text: &mut PrometheusText, snapshots: &[ShardSnapshot]) {
    let hanging = snapshots.iter().map(|it| it.hanging_transactions.len() as u64).sum::<u64>();
    let help = "Hanging transactions that could not be settled so far.";
    text.gauge("ringlog_transactions_hanging", help, hanging);
}

fn refusals(text: &mut PrometheusText, snapshots: &[ShardSnapshot], status: &ProcessStatus) {
    let of_controller = status.controller.as_ref().map_or(0, |it| it.refusals);
    let help = "Rights that this node's broker and controller have refused to clients.";
    let count = snapshots.iter().map(|shard| shard.refusals).sum::<u64>() + of_controller;
    text.counter("ringlog_authorization_refusals_total", help, count);
    let all = ExhaustedResource::REFUSING.iter().flat_map(|resource| {
        [(*resource, ResponsibleParty::Broker), (*resource, ResponsibleParty::Client)]
    });
    let mut counts = BTreeMap::from_iter(all.map(|kind| (kind, 0)));
    for it in shortages(snapshots, status) {
        *counts.entry((it.resource, it.fault)).or_default() += it.count;
    }
    let help = "Refusals for lack of a resource. The fault is the client's if others are served.";
    text.family("ringlog_refusals_total", MetricKind::Counter, help);
    for ((resource, fault), count) in counts {
        text.sample(&[("resource", resource.description().label), ("fault", fault.label())], count);
    }
}

fn console(text: &mut PrometheusText, ProcessStatus { console, .. }: &ProcessStatus) {
    let help = "Users' sessions in the console.";
    text.gauge("ringlog_console_sessions", help, console.sessions);
    let help = "Requests of browsers for which the console has asked the cluster.";
    text.counter("ringlog_console_requests_total", help, console.requests);
    let help = "Requests to the console from another site, for an unknown host, or over a limit.";
    text.counter("ringlog_console_refusals_total", help, console.refused);
}

/// The figures of a node that has a controller.
fn quorum(text: &mut PrometheusText, it: &ControllerStatus) {
    let help = "1 if this node is the active controller.";
    text.gauge(
        "kafka_controller_kafkacontroller_activecontrollercount",
        help,
        u64::from(it.is_active),
    );
    let help = "Registered brokers that are fenced.";
    text.gauge("kafka_controller_kafkacontroller_fencedbrokercount", help, it.fenced_brokers);
    let help = "Registered brokers that are not fenced.";
    text.gauge("kafka_controller_kafkacontroller_activebrokercount", help, it.active_brokers);
    crate::quorum::report(text, &it.metrics, it.leader);
    let help = "Topics of the cluster.";
    text.gauge("kafka_controller_kafkacontroller_globaltopiccount", help, it.topics);
    let help = "Partitions of the cluster.";
    text.gauge("kafka_controller_kafkacontroller_globalpartitioncount", help, it.partitions);
    let help = "Size of the newest metadata snapshot.";
    text.gauge(
        "kafka_server_snapshotemitter_latestsnapshotgeneratedbytes",
        help,
        it.snapshot_bytes,
    );
    let help = "The quorum's epoch. It rises with each election.";
    text.gauge("kafka_server_raft_current_epoch", help, it.epoch as u64);
    let help = "The offset below which the metadata log is committed.";
    text.gauge("kafka_server_raft_high_watermark", help, it.high_watermark as u64);
    let help = "The offset after the last record of this node's metadata log.";
    text.gauge("kafka_server_raft_log_end_offset", help, it.end_offset as u64);
    let help = "The voters of the quorum.";
    text.gauge("kafka_server_raft_number_of_voters", help, it.voters);
    let help = "1 while this controller knows the quorum's leader.";
    text.gauge("ringlog_quorum_has_leader", help, u64::from(it.leader.is_some()));
    let help = "1 while this controller is a voter and has not failed.";
    text.gauge("ringlog_quorum_is_voting", help, u64::from(it.is_voter && !it.has_failed));
    let plan = it.balancing.clone().unwrap_or_default();
    let is_pending = plan.task.is_some() && plan.moving_partitions == 0;
    let help = "1 while the active controller prepares the moves of a plan, or has to wait.";
    text.gauge("ringlog_balance_pending", help, u64::from(is_pending));
    let help = "Partitions that are being moved for the active controller's plan.";
    text.gauge("ringlog_balance_moving_partitions", help, plan.moving_partitions);
    let help = "What the running moves of the active controller's plan still have to copy.";
    text.gauge("ringlog_balance_remaining_bytes", help, plan.bytes_left as u64);
    let help = "What each broker may send and receive in a second for a plan's moves, or 0.";
    text.gauge("ringlog_balance_throttle_bytes", help, plan.throttle.unwrap_or(0) as u64);
    let help = "1 while the active controller's plan makes no progress.";
    text.gauge("ringlog_balance_stalled", help, u64::from(plan.obstacle.is_some()));
}

/// The broker's place in its cluster, and the progress of its start.
fn membership(text: &mut PrometheusText, snapshots: &[ShardSnapshot], status: &ProcessStatus) {
    let help = "1 while this broker cannot reach an active controller.";
    text.gauge(
        "ringlog_cluster_controller_missing",
        help,
        u64::from(status.controller_outage.is_some()),
    );
    let help = "The running brokers that this broker cannot reach at their advertised addresses.";
    text.gauge("ringlog_cluster_unreachable_brokers", help, status.unreachable_brokers.len());
    let help = "2 while the broker starts, 3 while it runs, 6 while it hands its partitions over, \
                and 7 while it stops.";
    let state = match snapshots.first() {
        Some(shard) if shard.stopping => 7,
        Some(shard) if shard.is_leaving => 6,
        Some(_) => 3,
        None => 2,
    };
    if !status.controller.as_ref().is_some_and(|it| it.is_alone) {
        text.gauge("kafka_server_kafkaserver_brokerstate", help, state);
    }
    let help = "1 while this broker is fenced.";
    text.gauge(
        "ringlog_cluster_broker_fenced",
        help,
        u64::from(snapshots.iter().any(|shard| shard.is_fenced)),
    );
    let help =
        "1 while a full, frozen or failed disk or a stuck shard keeps this broker from writing.";
    text.gauge(
        "ringlog_cluster_broker_cannot_write",
        help,
        u64::from(status.write_health.problem().is_some()),
    );
    let help = "Connections that were closed to send their clients away from a stuck shard.";
    text.counter("ringlog_stuck_shard_disconnects_total", help, status.disconnected_from_stuck);
    let help = "1 while this node waits for DNS caches to learn its new IP address.";
    text.gauge("ringlog_cluster_address_is_new", help, u64::from(status.new_address.is_some()));
    let help = "Problems in /health about missing retention settings or unenforced ACLs.";
    text.gauge(
        "ringlog_configuration_problems",
        help,
        snapshots.first().map_or(0, |shard| shard.configuration_problems.len() as u64),
    );
    let help = "Logs that the starting broker has not opened yet.";
    text.gauge(
        "kafka_log_logmanager_remaininglogstorecover",
        help,
        (status.opening.logs - status.opening.logs_done) as u64,
    );
}

fn logins(text: &mut PrometheusText, status: &ProcessStatus) {
    let help = "SASL logins that have succeeded.";
    text.counter(
        "kafka_server_socketservermetrics_successful_authentication_total",
        help,
        status.logins.successful,
    );
    let help = "SASL logins that have failed or have taken too long.";
    text.counter(
        "kafka_server_socketservermetrics_failed_authentication_total",
        help,
        status.logins.failed,
    );
    let help = "Re-authentications that have succeeded.";
    text.counter(
        "kafka_server_socketservermetrics_successful_reauthentication_total",
        help,
        status.logins.renewed,
    );
    let help = "Re-authentications that have failed.";
    text.counter(
        "kafka_server_socketservermetrics_failed_reauthentication_total",
        help,
        status.logins.renewals_failed,
    );
    let help = "Connections closed because their SASL session ended without a re-authentication.";
    text.counter(
        "kafka_server_socketservermetrics_expired_connections_killed_total",
        help,
        status.logins.lapsed,
    );
    let help = "Key sets for OAUTHBEARER whose last fetch has failed.";
    text.gauge("ringlog_signing_key_sets_failing", help, status.key_problems.len());
}

fn topics(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let mut all = TopicCounters::default();
    let mut by_name: BTreeMap<&str, TopicCounters> = BTreeMap::new();
    for shard in shards {
        all.add(&shard.metrics.gone);
        for topic in &shard.metrics.topics {
            all.add(&topic.counters);
            by_name.entry(&topic.name.name).or_default().add(&topic.counters);
        }
    }
    let mut named: Vec<(&str, TopicCounters)> = by_name.into_iter().collect();
    if named.len() > TOPICS_MAX {
        let mut other = TopicCounters::default();
        for (_, counters) in named.drain(TOPICS_MAX..) {
            other.add(&counters);
        }
        named.push((OTHER, other));
    }
    type Figure = fn(&TopicCounters) -> u64;
    let families: [(&'static str, &'static str, Figure); 7] = [
        ("kafka_server_brokertopicmetrics_messagesin_total", "Records appended.", |counters| {
            counters.messages_in
        }),
        (
            "kafka_server_brokertopicmetrics_bytesin_total",
            "Bytes of record batches appended.",
            |counters| counters.bytes_in,
        ),
        (
            "kafka_server_brokertopicmetrics_bytesout_total",
            "Bytes of record batches sent to consumers.",
            |counters| counters.bytes_out,
        ),
        (
            "kafka_server_brokertopicmetrics_totalproducerequests_total",
            "Partitions written by produce requests.",
            |counters| counters.produce_requests,
        ),
        (
            "kafka_server_brokertopicmetrics_failedproducerequests_total",
            "Partitions refused in produce requests.",
            |counters| counters.produce_failed,
        ),
        (
            "kafka_server_brokertopicmetrics_totalfetchrequests_total",
            "Partitions read by fetch requests.",
            |counters| counters.fetch_requests,
        ),
        (
            "kafka_server_brokertopicmetrics_failedfetchrequests_total",
            "Partitions answered with an error in fetch requests.",
            |counters| counters.fetch_failed,
        ),
    ];
    for (name, help, figure) in families {
        text.counter(name, help, figure(&all));
        for (topic, counters) in &named {
            text.sample(&[("topic", topic)], figure(counters));
        }
    }
}

fn cleaner(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let rows: [Row<ShardMetrics>; 7] = [
        (
            "ringlog_cleaner_rounds_total",
            MetricKind::Counter,
            "Completed rounds of log compaction.",
            |it| it.cleanup.rounds,
        ),
        (
            "ringlog_cleaner_failed_rounds_total",
            MetricKind::Counter,
            "Rounds abandoned because of a full disk, an I/O error or a corrupt file.",
            |it| it.cleanup.rounds_failed,
        ),
        (
            "ringlog_cleaner_read_bytes_total",
            MetricKind::Counter,
            "Bytes read by compaction.",
            |it| it.cleanup.traffic.read,
        ),
        (
            "ringlog_cleaner_written_bytes_total",
            MetricKind::Counter,
            "Bytes written by compaction.",
            |it| it.cleanup.traffic.written,
        ),
        (
            "ringlog_cleaner_uncleanable_partitions",
            MetricKind::Gauge,
            "Partitions that are not compacted because a file is corrupt.",
            |it| it.cleanup.uncleanable,
        ),
        (
            "ringlog_cleaner_dirty_bytes",
            MetricKind::Gauge,
            "Bytes of compacted partitions that are not compacted yet, with their newest segments.",
            |it| it.cleanup.dirty_bytes,
        ),
        (
            "ringlog_cleaner_shards_falling_behind",
            MetricKind::Gauge,
            "Shards on which compaction does not keep up with the writes.",
            |it| it.cleanup.is_falling_behind.into(),
        ),
    ];
    for (name, kind, help, figure) in rows {
        text.family(name, kind, help);
        text.sample(&[], total(shards, figure));
    }
    let percent = shards.iter().map(|it| it.metrics.cleanup.dirty_percent).max().unwrap_or(0);
    let help = "Dirty share of the dirtiest log that is due for compaction.";
    text.gauge("kafka_log_logcleanermanager_max_dirty_percent", help, percent);
}

fn requests(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let of_api = |key: i16| {
        let mut sum = ApiCounters::default();
        for shard in shards {
            let Some(counters) = shard.metrics.apis.get(key as usize) else { continue };
            sum.latency.add(&counters.latency);
            for (into, from) in sum.requests.iter_mut().zip(&counters.requests) {
                *into += from;
            }
        }
        sum
    };
    let apis: Vec<_> = api::API_LIST.iter().map(|api| (api, of_api(api.key))).collect();
    text.family(
        "kafka_network_requestmetrics_requests_total",
        MetricKind::Counter,
        "Requests read, by API and version.",
    );
    for (api, counters) in &apis {
        for (version, count) in counters.requests.iter().enumerate().filter(|(_, n)| **n > 0) {
            text.sample(&[("request", api.name), ("version", &version.to_string())], count);
        }
    }
    let help = "Requests read, by API. Each Fetch also counts as FetchConsumer or FetchFollower.";
    text.family("kafka_network_requestmetrics_requestspersec", MetricKind::Untyped, help);
    for (api, counters) in &apis {
        let count: u64 = counters.requests.iter().sum();
        text.sample(&[("request", api.name)], count);
        if api.key == api::fetch::API.key {
            let of_followers = total(shards, |metrics| metrics.fetches.of_followers);
            text.sample(&[("request", "FetchConsumer")], count.saturating_sub(of_followers));
            text.sample(&[("request", "FetchFollower")], of_followers);
        }
    }
    let mut errors: BTreeMap<(i16, ErrorCode), u64> = BTreeMap::new();
    for (key, count) in shards.iter().flat_map(|shard| &shard.metrics.errors) {
        *errors.entry(*key).or_default() += count;
    }
    text.family(
        "kafka_network_requestmetrics_errors_total",
        MetricKind::Counter,
        "Errors answered, by API and Kafka's name for the error.",
    );
    for ((key, code), count) in errors {
        let name = api::find(key).map_or("unknown", |api| api.name);
        text.sample(&[("request", name), ("error", code.name())], count);
    }
    text.family(
        "kafka_network_requestmetrics_totaltime_seconds",
        MetricKind::Histogram,
        "Time from reading a request to answering it.",
    );
    for (api, counters) in apis.iter().filter(|(_, counters)| counters.latency.count() > 0) {
        text.histogram(&[("request", api.name)], &counters.latency);
    }
    text.gauge(
        "ringlog_requests_waiting",
        "Requests whose answer waits for a disk, another shard or more records.",
        total(shards, |metrics| metrics.requests_waiting as u64),
    );
}

fn fetches(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let sessions = total(shards, |metrics| metrics.fetches.sessions);
    let name = "kafka_server_fetchsessioncache_numincrementalfetchsessions";
    text.gauge(name, "Fetch sessions.", sessions);
    let evictions = total(shards, |metrics| metrics.fetches.evictions);
    let name = "kafka_server_fetchsessioncache_incrementalfetchsessionevictionspersec";
    text.untyped(name, "Counts the fetch sessions that were evicted for others.", evictions);
    let help = "Always 0, because records are never converted to or from older formats.";
    text.untyped("kafka_server_brokertopicmetrics_producemessageconversionspersec", help, 0);
    text.untyped("kafka_server_brokertopicmetrics_fetchmessageconversionspersec", help, 0);
}

fn connections(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let labelled = Vec::from_iter(shards.iter().map(|shard| (&*shard.name, shard.metrics)));
    crate::connections::report(text, &labelled);
    let each: [Row<ShardMetrics>; 4] = [
        (
            "kafka_server_socketservermetrics_connection_creation_total",
            MetricKind::Counter,
            "Connections accepted.",
            |metrics| metrics.connections.by_listener.iter().map(|(_, it)| it.opened).sum(),
        ),
        (
            "kafka_server_socketservermetrics_connection_close_total",
            MetricKind::Counter,
            "Connections that have ended.",
            |metrics| metrics.connections_closed.all,
        ),
        (
            "ringlog_connections_idle_closed_total",
            MetricKind::Counter,
            "Connections closed after being idle for connections.max.idle.ms.",
            |metrics| metrics.connections_closed.idle,
        ),
        (
            "ringlog_connections_stalled",
            MetricKind::Gauge,
            "Connections whose next request waits for memory or for their turn.",
            |metrics| metrics.held_back.stalled as u64,
        ),
    ];
    for (name, kind, help, figure) in each {
        text.family(name, kind, help);
        for shard in shards {
            let labels = [("networkprocessor", &*shard.name)];
            text.sample(&labels, figure(shard.metrics));
        }
    }
    text.family(
        "ringlog_connections_refused_total",
        MetricKind::Counter,
        "Connections refused or closed by the broker, by reason.",
    );
    for (at, why) in DisconnectReason::ALL.into_iter().enumerate() {
        let count = total(shards, |metrics| metrics.connections_refused[at]);
        text.sample(&[("reason", why.name())], count);
    }
    let count = total(shards, |metrics| metrics.reactor.connections_refused);
    text.sample(&[("reason", "resources")], count);
}

fn quotas(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let help = "Connections that are not read now because of a quota.";
    let count = total(shards, |metrics| metrics.held_back.throttled as u64);
    text.gauge("ringlog_connections_throttled", help, count);
    let help = "Requests and new connections that were throttled, by quota.";
    text.family("ringlog_throttled_total", MetricKind::Counter, help);
    for quota in QuotaType::ALL {
        let count = total(shards, |metrics| metrics.held_back.by_quota[quota as usize].count);
        text.sample(&[("quota", quota.name())], count);
    }
    let help = "The sum of the throttle times that clients were given, by quota.";
    text.family("ringlog_throttled_seconds_total", MetricKind::Counter, help);
    for quota in QuotaType::ALL {
        let ms = total(shards, |metrics| metrics.held_back.by_quota[quota as usize].ms);
        text.sample(&[("quota", quota.name())], ms as f64 / 1000.0);
    }
}

fn partitions(text: &mut PrometheusText, shards: &[LabelledShard<'_>], info: &ProcessInfo) {
    let mut all: Vec<&PartitionMetrics> =
        shards.iter().flat_map(|shard| &shard.metrics.partitions).collect();
    all.sort_by(|a, b| (&a.topic.name, a.index).cmp(&(&b.topic.name, b.index)));
    all.truncate(PARTITIONS_MAX);
    let online = total(shards, |metrics| metrics.partitions_online as u64);
    type Figure = fn(&PartitionMetrics) -> i64;
    let families: [(&'static str, &'static str, Figure); 4] = [
        ("kafka_log_log_logendoffset", "The offset of the next record.", |p| p.end_offset),
        ("kafka_log_log_logstartoffset", "The first offset.", |p| p.start_offset),
        ("kafka_log_log_size", "Bytes of all batches.", |p| p.size_bytes as i64),
        ("kafka_log_log_numlogsegments", "Segments.", |p| p.segments as i64),
    ];
    for (name, help, figure) in families {
        text.family(name, MetricKind::Gauge, help);
        for partition in &all {
            let index = partition.index.to_string();
            let labels = [("topic", &*partition.topic.name), ("partition", &*index)];
            text.sample(&labels, figure(partition));
        }
    }
    crate::replication::report_each(text, &all);
    if let Some(image) = &info.status.image {
        let has_controller = info.status.controller_outage.is_none();
        crate::topic_state::report_brokers(text, image, info.node_id, has_controller);
        crate::topic_state::report(text, image, info.node_id, &all);
    }
    text.gauge(
        "ringlog_partitions_not_listed",
        "Partitions left out of the per-partition metrics, because there are too many.",
        online.saturating_sub(all.len() as u64),
    );
}

fn replicas(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let replication: Vec<_> = shards.iter().map(|shard| shard.metrics.replication).collect();
    crate::replication::report(text, &replication);
    let online = total(shards, |metrics| metrics.partitions_online as u64);
    let offline = total(shards, |metrics| metrics.partitions_offline as u64);
    text.gauge(
        "kafka_server_replicamanager_partitioncount",
        "Partitions that have a replica here.",
        online + offline,
    );
    text.gauge(
        "kafka_server_replicamanager_offlinereplicacount",
        "Replicas here whose log cannot be used.",
        offline,
    );
    let failures = total(shards, |metrics| metrics.faults.failures);
    let help = "Logs that failed, or could not be opened.";
    text.counter("ringlog_log_failures_total", help, failures);
    let failed = total(shards, |metrics| metrics.faults.moves_failed);
    let help = "Moves between log directories that were given up after an error.";
    text.counter("ringlog_log_dir_moves_failed_total", help, failed);
    let corrupt = total(shards, |metrics| metrics.faults.corrupt_reads);
    let help = "Reads that found a damaged segment.";
    text.counter("ringlog_corrupt_reads_total", help, corrupt);
    let settled = total(shards, |metrics| metrics.faults.transactions_settled);
    let help = "Hanging transactions that the leader of a partition has ended there.";
    text.counter("ringlog_transactions_settled_total", help, settled);
    let forgotten = total(shards, |metrics| metrics.faults.transactions_forgotten);
    let help = "Settled transactions that were aborted because no coordinator knew their outcome.";
    text.counter("ringlog_transactions_forgotten_total", help, forgotten);
    let segments =
        total(shards, |metrics| metrics.cleanup.expired.by_size + metrics.cleanup.expired.by_time);
    let help = "Segments deleted by retention.ms or retention.bytes.";
    text.counter("ringlog_retention_deleted_segments_total", help, segments);
    let bytes = total(shards, |metrics| metrics.cleanup.expired.bytes);
    let help = "Bytes of the segments deleted by retention.";
    text.counter("ringlog_retention_deleted_bytes_total", help, bytes);
    let evicted = total(shards, |metrics| metrics.producers_evicted);
    let help = "Idempotent producers evicted for lack of memory. Their retries can be duplicated.";
    text.counter("ringlog_producers_evicted_total", help, evicted);
    let rounds = total(shards, |metrics| metrics.cleanup.rounds_keeping_tombstones);
    let help = "Rounds of compaction that kept all tombstones because a replica was not in sync.";
    text.counter("ringlog_cleaner_rounds_keeping_tombstones_total", help, rounds);
}

fn sends(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let help = "Bytes sent to clients and other brokers: with a copy in the kernel, without one, \
                with a copy although the broker asked for none, or spliced for a receiver on this \
                host.";
    text.family("ringlog_sent_bytes_total", MetricKind::Counter, help);
    let sent = || shards.iter().map(|shard| shard.metrics.reactor.sent);
    for (path, bytes) in [
        ("copy", sent().map(|it| it.copy).sum::<u64>()),
        ("zerocopy", sent().map(|it| it.zero_copy).sum()),
        ("zerocopy_copied", sent().map(|it| it.zero_copy_copied).sum()),
        ("splice", sent().map(|it| it.spliced).sum()),
    ] {
        text.sample(&[("path", path)], bytes);
    }
    let held = total(shards, |metrics| metrics.reactor.held_bytes as u64);
    let help = "Memory that has left the cache, but that receivers on this host still hold.";
    text.gauge("ringlog_spliced_held_bytes", help, held);
    let retired = total(shards, |metrics| metrics.reactor.retired_bytes as u64);
    let help = "Spliced memory that the cache cannot use again until the rest of its page is free.";
    text.gauge("ringlog_spliced_retired_bytes", help, retired);
}

fn loops(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    text.family(
        "ringlog_shard_cpu_seconds_total",
        MetricKind::Counter,
        "Processor time of the shard's thread.",
    );
    for shard in shards {
        text.sample(&[("shard", &shard.name)], shard.metrics.reactor.cpu.as_secs_f64());
    }
    let help = "The estimated processor time of the shard's partitions and connections.";
    text.family("ringlog_shard_work_seconds_total", MetricKind::Counter, help);
    for shard in shards {
        text.sample(&[("shard", &shard.name)], shard.metrics.balance.work_micros as f64 / 1e6);
    }
    let each: [Row<ShardMetrics>; 10] = [
        (
            "ringlog_shard_moves_total",
            MetricKind::Counter,
            "Partitions that the shard has taken over from other shards.",
            |metrics| metrics.balance.moves,
        ),
        (
            "ringlog_shard_moves_failed_total",
            MetricKind::Counter,
            "Moves to other shards that were given up. The partitions stayed on this shard.",
            |metrics| metrics.balance.moves_failed,
        ),
        (
            "ringlog_shard_turns_total",
            MetricKind::Counter,
            "Iterations of the shard's event loop.",
            |f| f.reactor.turns,
        ),
        (
            "ringlog_shard_turns_busy_total",
            MetricKind::Counter,
            "Iterations of the event loop that found work.",
            |metrics| metrics.reactor.turns_busy,
        ),
        (
            "ringlog_shard_submissions_total",
            MetricKind::Counter,
            "System calls that submitted work to io_uring, or waited in io_uring or in epoll.",
            |metrics| metrics.reactor.submissions,
        ),
        (
            "ringlog_shard_bus_messages_total",
            MetricKind::Counter,
            "Messages from other shards and from outside.",
            |metrics| metrics.reactor.messages,
        ),
        (
            "ringlog_shard_bus_wakeups_total",
            MetricKind::Counter,
            "Times that the shard woke a sleeping shard to deliver messages.",
            |metrics| metrics.reactor.wakeups,
        ),
        (
            "ringlog_shard_bus_waiting",
            MetricKind::Gauge,
            "Messages from other shards that wait to be processed.",
            |metrics| metrics.reactor.messages_waiting as u64,
        ),
        (
            "ringlog_shard_leaders",
            MetricKind::Gauge,
            "Partitions that the shard leads.",
            |metrics| metrics.replication.leaders,
        ),
        (
            "ringlog_shard_bus_held",
            MetricKind::Gauge,
            "Messages for other shards held back by a full queue.",
            |metrics| metrics.messages_held as u64,
        ),
    ];
    for (name, kind, help, figure) in each {
        text.family(name, kind, help);
        for shard in shards {
            text.sample(&[("shard", &shard.name)], figure(shard.metrics));
        }
    }
}

fn shard_copies(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let help = "Bytes of requests that were copied in memory, apart from the journal's copies.";
    text.family("ringlog_shard_copied_bytes_total", MetricKind::Counter, help);
    for shard in shards {
        let ShardMetrics { copied, reactor, .. } = shard.metrics;
        let to_buffer = copied.to_buffer + reactor.copied;
        for (to, bytes) in [("buffer", to_buffer), ("bus", copied.for_bus), ("log", copied.to_log)]
        {
            text.sample(&[("shard", &shard.name), ("to", to)], bytes);
        }
    }
}

fn waits(text: &mut PrometheusText, snapshots: &[ShardSnapshot]) {
    let all = snapshots.iter().flat_map(|shard| &shard.waits);
    let with = |reason: ExhaustedResource| all.clone().filter(move |it| it.reason == reason);
    let help = "Connections and partitions whose requests wait for a resource, by reason.";
    text.family("ringlog_waiting", MetricKind::Gauge, help);
    for reason in ExhaustedResource::AWAITED {
        let count: u64 = with(reason).map(|it| it.count as u64).sum();
        text.sample(&[("reason", reason.description().label)], count);
    }
    let help = "The longest current wait for a resource, by reason.";
    text.family("ringlog_waiting_seconds", MetricKind::Gauge, help);
    for reason in ExhaustedResource::AWAITED {
        let longest = with(reason).map(|it| it.longest).max().unwrap_or_default();
        text.sample(&[("reason", reason.description().label)], longest.as_secs_f64());
    }
}

fn shard_memory(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    for (name, help) in [
        ("ringlog_memory_used_bytes", "Memory that a shard uses, by purpose."),
        ("ringlog_memory_budget_bytes", "Memory that a shard may use, by purpose."),
    ] {
        text.family(name, MetricKind::Gauge, help);
        for shard in shards {
            for share in &shard.metrics.memory {
                let is_used = name == "ringlog_memory_used_bytes";
                let value = if is_used { share.used } else { share.budget };
                text.sample(&[("shard", &shard.name), ("use", share.name)], value);
            }
        }
    }
}

fn disks(text: &mut PrometheusText, shards: &[LabelledShard<'_>]) {
    let families: [Row<DiskCounters>; 4] = [
        (
            "ringlog_disk_operations_total",
            MetricKind::Counter,
            "Disk operations completed.",
            |disk| disk.latency.count(),
        ),
        (
            "ringlog_disk_operations_failed_total",
            MetricKind::Counter,
            "Disk operations that ended with an error.",
            |disk| disk.failed,
        ),
        ("ringlog_disk_bytes_total", MetricKind::Counter, "Bytes read or written.", |disk| {
            disk.bytes
        }),
        (
            "ringlog_disk_operations_in_flight",
            MetricKind::Gauge,
            "Disk operations submitted and not yet completed.",
            |disk| disk.begun.saturating_sub(disk.latency.count()),
        ),
    ];
    for (name, kind, help, figure) in families {
        text.family(name, kind, help);
        for shard in shards {
            for (of, disk) in DiskOpCategory::ALL.into_iter().zip(&shard.metrics.disk) {
                text.sample(&[("shard", &shard.name), ("op", of.name())], figure(disk));
            }
        }
    }
    text.family(
        "ringlog_disk_latency_seconds",
        MetricKind::Histogram,
        "Time from submitting a disk operation until the shard sees its completion.",
    );
    for (at, of) in DiskOpCategory::ALL.into_iter().enumerate() {
        let mut sum = Histogram::default();
        for shard in shards {
            sum.add(&shard.metrics.disk[at].latency);
        }
        text.histogram(&[("op", of.name())], &sum);
    }
}

fn process(text: &mut PrometheusText, info: &ProcessInfo) {
    let process = &info.process;
    let mut gauge = |name, help, value: Option<u64>| {
        if let Some(value) = value {
            text.gauge(name, help, value);
        }
    };
    gauge("process_resident_memory_bytes", "Resident memory.", process.resident_bytes);
    gauge("process_virtual_memory_bytes", "Virtual memory.", process.virtual_bytes);
    gauge("process_open_fds", "Open file descriptors.", process.open_files);
    gauge("process_max_fds", "The limit on open file descriptors.", process.open_files_max);
    gauge("process_threads", "Threads.", process.threads);
    let help = "Bytes that the process has read from disks since its start.";
    gauge("kafka_server_kafkaserver_linux_disk_read_bytes", help, process.disk_read_bytes);
    let help = "Bytes that the process has written to disks since its start.";
    gauge("kafka_server_kafkaserver_linux_disk_write_bytes", help, process.disk_written_bytes);
    if let Some(seconds) = process.cpu_seconds {
        let help = "Processor time of all threads.";
        text.counter("process_cpu_seconds_total", help, seconds);
    }
    let help = "1 while /health reports no problem.";
    text.gauge("ringlog_healthy", help, u8::from(info.findings.problems.is_empty()));
    let help = "The warnings in /health.";
    text.gauge("ringlog_health_warnings", help, info.findings.warnings.len());
    let help = "When the process started, seconds since 1970.";
    text.gauge("process_start_time_seconds", help, info.started_seconds);
    if let Some(backend) = info.status.io_backend {
        let help = "Always 1. The label says whether the node uses io_uring or epoll.";
        text.family("ringlog_io_backend_info", MetricKind::Gauge, help);
        text.sample(&[("backend", backend.name())], 1);
    }
    text.family(
        "ringlog_build_info",
        MetricKind::Gauge,
        "Always 1. The labels describe the build.",
    );
    let node = info.node_id.to_string();
    text.sample(&[("version", env!("CARGO_PKG_VERSION")), ("node_id", &node)], 1);
}
