//! The course of one run: prepare the topics, start the workers, collect, and clean up.
//!
//! Invariant: all workers start at the same instant, after the last one has connected.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Barrier};

use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cluster::Cluster;
use crate::cluster::topics::TemporaryResources;
use crate::cluster::watch::LogDirectory;
use crate::consume::Consumer;
use crate::consume::reader::{MessageChecks, PartitionReader};
use crate::error::Error;
use crate::machine::on_cpus;
use crate::measure::arrivals::EndToEndTracker;
use crate::measure::collector::{ClosedInterval, IntervalCollector};
use crate::measure::conditions::CpuSampler;
use crate::measure::emulation;
use crate::measure::hdr_log::HdrLog;
use crate::measure::settings::ReportedSettings;
use crate::measure::usage::UsageProbe;
use crate::net::control::retry;
use crate::options::{RunOptions, StartPosition};
use crate::produce::Producer;
use crate::produce::batches::BatchGenerator;
use crate::report::{RunCounts, RunReport};
use crate::verify::ack_log::AckCheck;
use crate::worker::{SharedRunState, Worker};

/// Runs a load with checked `options`.
///
/// # Errors
/// The run could not start. A later failure is in the report, beside what was measured until then.
pub fn run(options: &RunOptions) -> Result<RunReport, Error> {
    options.check_tls()?;
    crate::interrupt::watch()?;
    // A run that exceeds even the hard limit fails with the system's message.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    match &options.cpus {
        // The collector and the watchers must also keep off the broker's CPUs.
        Some(cpus) => on_cpus(&cpus.0, || with_topics(options)),
        None => {
            let workers = options.workers.or_else(|| Some(options.default_workers()));
            with_topics(&RunOptions { workers, ..options.clone() })
        }
    }
}

/// The shards of all brokers together, or 0 if they are unknown.
pub fn count_shards(options: &RunOptions) -> usize {
    let cluster = Cluster::new(options);
    // The run itself reports a broker that does not answer.
    let _ = cluster.connect_to_any().and_then(|mut control| cluster.ask(&mut control, &[]));
    UsageProbe::find(&cluster, &cluster.directories(), options.metrics_port).shards()
}

fn new_id() -> u64 {
    RandomState::new().hash_one(()) >> 24
}

/// A new name for temporary topics and groups.
pub(crate) fn new_name() -> String {
    format!("loadgen-{:010x}", new_id())
}

fn with_topics(options: &RunOptions) -> Result<RunReport, Error> {
    let message_bytes = BatchGenerator::new(options, 1)?.bytes_per_message();
    let name = new_name();
    let mut cluster = Cluster::new(options);
    let mut made = TemporaryResources::default();
    let opened = cluster.open_topics(options, &name, &mut made);
    let cluster = Arc::new(cluster);
    let result = opened.and_then(|()| {
        let groups = 0..partition_sets(options, &cluster).len() * options.consuming.groups;
        let groups: Vec<String> = groups.map(|number| format!("{name}-group-{number}")).collect();
        if options.consuming.commit_ms > 0 {
            made.groups.clone_from(&groups);
        }
        prepare_and_measure(options, &cluster, groups, message_bytes)
    });
    cluster.stop_watching();
    cluster.clean_up(&name, &made);
    result
}

/// The sets of partitions that each have their own producers and groups.
fn partition_sets(options: &RunOptions, cluster: &Cluster) -> Vec<Range<usize>> {
    if options.topics.per_topic {
        cluster.topics.iter().map(|topic| topic.partitions.clone()).collect()
    } else {
        std::iter::once(0..cluster.partitions()).collect()
    }
}

/// What was found out before the measurement.
#[derive(Default)]
struct RunPlan {
    groups: Vec<String>,
    /// Where the groups begin in each partition.
    starts: Vec<i64>,
    /// Where the groups end or begin again, if that is known in advance.
    ends: Option<Vec<i64>>,
    /// The messages of `--backlog`.
    backlog: u64,
    probe: UsageProbe,
    warnings: Vec<String>,
}

fn prepare_and_measure(
    options: &RunOptions,
    cluster: &Arc<Cluster>,
    groups: Vec<String>,
    message_bytes: f64,
) -> Result<RunReport, Error> {
    let consuming = &options.consuming;
    let offsets = |at| retry(options.timeout(), || cluster.offsets(at, consuming.isolation));
    // This also waits until each leader of a new topic knows its role.
    let starts = offsets(if options.start() == StartPosition::Latest { LATEST } else { EARLIEST })?;
    let directories = cluster.directories();
    let probe = UsageProbe::find(cluster, &directories, options.metrics_port);
    let mut plan = RunPlan { groups, starts, probe, ..RunPlan::default() };
    let partitions = cluster.partitions();
    let shards = plan.probe.shards();
    if partitions < shards {
        plan.warnings.push(format!(
            "At most {partitions} of the brokers' {shards} shards led a partition. Give more \
             --partitions."
        ));
    }
    if let Some(wanted) = options.topics.replication_factor
        && let Some(topic) = cluster.topics.iter().find(|it| it.replicas != wanted as usize)
    {
        let found = topic.replicas;
        plan.warnings.push(format!("A topic's replication factor was {found}, not {wanted}."));
    }
    let mut keep_free = if options.writes() { options.keep_free } else { 0 };
    if keep_free > 0 && directories.iter().all(|directory| directory.free.is_none()) {
        keep_free = 0;
        plan.warnings
            .push("The brokers do not tell their free space, so it was not watched.".into());
    } else if keep_free > 0 {
        let volumes = if plan.probe.has_one_device() { &directories[..1] } else { &directories };
        check_space(options, cluster.topics[0].replicas, message_bytes, volumes)?;
    }
    cluster.watch(keep_free);
    if consuming.backlog > 0 {
        plan.backlog = write_backlog(options, cluster, message_bytes)?;
    }
    if consuming.repeat || options.seconds().is_none() && options.messages.is_none() {
        plan.ends = Some(offsets(LATEST)?);
    }
    if consuming.repeat && plan.ends.as_ref() == Some(&plan.starts) {
        return Err(Error::Usage("--repeat: the topic has no messages to read".into()));
    }
    measure(options, cluster, plan)
}

/// Refuses a run that is known to write more than the `volumes` can take. The watchers stop the
/// other runs in time: those at full load, those of a search, which end as soon as they miss their
/// goal, and those whose retention may delete something.
fn check_space(
    options: &RunOptions,
    replicas: usize,
    message_bytes: f64,
    volumes: &[LogDirectory],
) -> Result<(), Error> {
    let is_open_ended = options.producing.rate == 0 || options.search.p99_goal.is_some();
    let may_end_earlier = is_open_ended && options.seconds().is_some();
    let messages = if may_end_earlier { 0 } else { options.messages_max().unwrap_or(0) };
    let may_delete = |key: &String| key.contains("retention") || key == "cleanup.policy";
    let topics = &options.topics;
    let stays = !topics.append && !topics.topic_config.iter().any(|(key, _)| may_delete(key));
    let written = if stays && options.has_producers() { messages as f64 } else { 0.0 };
    let needed = (written * message_bytes + options.consuming.backlog as f64) * replicas as f64;
    let free = volumes.iter().filter_map(|volume| volume.free);
    let available = free.map(|free| free.saturating_sub(options.keep_free) as f64).sum::<f64>();
    if needed < available {
        return Ok(());
    }
    Err(Error::Broker(format!(
        "the disk would fill: the run needs at least {:.1} GB, and the brokers have {:.1} GB \
         beyond the {:.1} GB of --keep-free",
        needed / 1e9,
        available / 1e9,
        options.keep_free as f64 / 1e9
    )))
}

/// Writes the `--backlog` at full speed, and returns the number of its messages.
fn write_backlog(
    options: &RunOptions,
    cluster: &Arc<Cluster>,
    message_bytes: f64,
) -> Result<u64, Error> {
    let backlog = options.consuming.backlog as f64;
    say!("Writing a backlog of {:.2} GB.", backlog / 1e9);
    let mut filling = options.clone();
    filling.messages = Some((backlog / message_bytes) as u64);
    filling.duration = None;
    filling.warmup = 0.0;
    filling.hdr_log = None;
    filling.json = true;
    filling.producing.producers = options.producing.producers.max(1);
    filling.producing.rate = 0;
    filling.consuming.groups = 0;
    let report = measure(&filling, cluster, RunPlan::default())?;
    match report.counts.failure {
        Some(why) => Err(Error::Broker(format!("writing the backlog: {why}"))),
        None => Ok(report.messages_total),
    }
}

fn measure(
    options: &RunOptions,
    cluster: &Arc<Cluster>,
    plan: RunPlan,
) -> Result<RunReport, Error> {
    let workers = options.workers();
    let groups = options.consuming.groups;
    let producers = partition_sets(options, cluster).len() * options.producing.producers;
    let shared = &SharedRunState {
        options,
        cluster: Arc::clone(cluster),
        id: new_id(),
        start: Default::default(),
        arrivals: (producers * groups > 0)
            .then(|| EndToEndTracker::new(cluster.partitions(), groups)),
        producers_running: producers.into(),
        workers_running: workers.into(),
        messages_read: 0.into(),
        has_failed: false.into(),
    };
    let log = options.hdr_log.as_deref().map(HdrLog::create).transpose()?;
    let mut collector = IntervalCollector::new(options, log);
    collector.backlog = plan.backlog;
    let flushed = if options.sync_disks { plan.probe.flush() } else { None };
    let connected = Barrier::new(workers + 1);
    let work = |index: usize, sender: Sender<ClosedInterval>| {
        if let Some(cpus) = &options.cpus {
            // `run` has shown that the kernel allows these CPUs.
            ringlog_shard::placement::pin(cpus.0[index]);
        }
        let worker = open_worker(shared, &plan, index, sender);
        shared.has_failed.fetch_or(worker.is_err(), Ordering::Relaxed);
        connected.wait();
        worker.map(Worker::run)
    };
    let (counts, usage) = std::thread::scope(|scope| {
        let (sender, seconds) = channel();
        let senders = std::iter::repeat_n(sender, workers).enumerate();
        let threads: Vec<_> = senders.map(|it| scope.spawn(move || work(it.0, it.1))).collect();
        connected.wait();
        let mut before = plan.probe.read();
        let mut cpu = CpuSampler::new(&plan.probe, before.broker_cpu_seconds);
        let mut is_warm = false;
        for closed in seconds {
            if closed.number == -1 && !is_warm {
                is_warm = true;
                before = plan.probe.read();
                cpu = CpuSampler::new(&plan.probe, before.broker_cpu_seconds);
            }
            collector.take(closed);
            cpu.fill(&mut collector.conditions);
            shared.has_failed.fetch_or(collector.has_missed_goal(), Ordering::Relaxed);
        }
        let ended = threads.into_iter().map(|it| it.join().expect("a panic ends the process"));
        (ended.collect::<Result<Vec<RunCounts>, Error>>(), plan.probe.read().since(before))
    });
    let mut counts = counts?.into_iter().reduce(RunCounts::plus).expect("a run has a worker");
    counts.failure = cluster.view().failure.clone().or(counts.failure);
    // A flush can take minutes, and says nothing about a run that did not come to its end.
    let is_complete = counts.failure.is_none() && !shared.must_stop();
    let disk_cost = match flushed {
        Some(start) if is_complete => plan.probe.disk_cost(start),
        _ => None,
    };
    let mut report = RunReport::new(shared, &collector, counts, usage, disk_cost);
    if let Some(why) = &plan.probe.metrics_failure {
        report.warnings.push(format!(
            "The brokers' CPU time and shards are unknown: {why}. See their --http-listen, and \
             --metrics-port."
        ));
    } else if plan.probe.asks_brokers() && usage.broker_cpu_seconds.is_none() {
        let text = "The brokers' CPU time is unknown, because a node was restarted or was silent.";
        report.warnings.push(text.into());
    }
    report.warnings.extend(plan.warnings);
    if collector.log.is_some() && report.is_success() {
        read_back(options, cluster, &plan.probe, &mut report);
    }
    emulation::complete(&mut report, &plan.probe);
    if let Some(mut log) = collector.log {
        log.write_conditions(&collector.conditions);
        if let Err(error) = log.finish(&report) {
            report.counts.failure.get_or_insert(error.to_string());
        }
    }
    Ok(report)
}

/// The kernel's settings that a report names if the brokers are local. The first two decide when
/// Linux writes the page cache back, and so shape Kafka's tail latency. BBR slows local consumers.
const HOST_SETTINGS: [&str; 3] =
    ["vm.dirty_background_bytes", "vm.dirty_expire_centisecs", "net.ipv4.tcp_congestion_control"];

/// Adds to the report what a comparison has to know about the run's conditions.
fn read_back(options: &RunOptions, cluster: &Cluster, probe: &UsageProbe, report: &mut RunReport) {
    let described = cluster.describe_topic();
    report.settings = ReportedSettings::of(options, cluster, &described);
    let cpus = probe.cpus();
    if !cpus.is_empty() {
        report.settings.set("broker CPUs", cpus.len());
        for name in HOST_SETTINGS {
            let path = format!("/proc/sys/{}", name.replace('.', "/"));
            if let Ok(value) = std::fs::read_to_string(path) {
                report.settings.set(name, value.trim());
            }
        }
    }
    if let shards @ 1.. = probe.shards() {
        report.settings.set("shards of all nodes", shards);
    }
    let mut warn = |text: &str| report.warnings.push(text.into());
    if options.cpus.iter().flat_map(|own| &own.0).any(|cpu| cpus.contains(cpu)) {
        warn("The brokers shared a CPU with the load.");
    }
    if probe.has_shared_cpu() {
        warn("The nodes shared their CPUs with each other.");
    }
    if described.is_empty() {
        warn("The brokers do not tell the topic's settings, so those may differ.");
    }
    if cluster.is_under_replicated().unwrap_or(false) {
        warn("Replicas were out of sync at the end, and acks=all does not wait for those.");
    }
}

/// Creates the worker with this `index`, and connects its share of the clients.
fn open_worker<'a>(
    shared: &'a SharedRunState<'a>,
    plan: &RunPlan,
    index: usize,
    collector: Sender<ClosedInterval>,
) -> Result<Worker<'a>, Error> {
    let RunOptions { producing, consuming, .. } = shared.options;
    let sets = partition_sets(shared.options, &shared.cluster);
    let workers = shared.options.workers();
    let mut worker = Worker::new(shared, index, collector)?;
    let Worker { cx, clients, .. } = &mut worker;
    let producers = sets.len() * producing.producers;
    for number in (index..producers).step_by(workers) {
        crate::interrupt::check()?;
        let partitions = sets[number / producing.producers].clone();
        clients.push(Box::new(Producer::open(cx, clients.len(), number, producers, partitions)?));
    }
    // The consumers begin at the last worker, which has the fewest producers.
    for number in (workers - 1 - index..plan.groups.len() * consuming.consumers).step_by(workers) {
        crate::interrupt::check()?;
        let group = number / consuming.consumers;
        let member = number % consuming.consumers;
        let own = sets[group / consuming.groups].clone().skip(member).step_by(consuming.consumers);
        let end = |partition: usize| plan.ends.as_ref().map(|ends| ends[partition]);
        let readers = own.map(|it| PartitionReader::new(it, plan.starts[it], end(it))).collect();
        let name = &plan.groups[group];
        let group = group % consuming.groups;
        clients.push(Box::new(Consumer::open(cx, clients.len(), name, group, readers)?));
    }
    if shared.options.verify {
        let sees_own_start =
            shared.options.writes() && shared.options.start() == StartPosition::Latest;
        let from_the_start = sees_own_start || plan.starts.iter().all(|start| *start == 0);
        let mut acks = consuming.check_acks.as_deref().map(AckCheck::read).transpose()?;
        cx.checks.resize_with(consuming.groups, || MessageChecks::new(from_the_start, acks.take()));
    }
    Ok(worker)
}
