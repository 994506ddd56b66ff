//! From a configuration to a serving broker, and to a clean stop: everything that happens before
//! the shards run and after they have ended, on the main thread, blocking.
//!
//! A start has these steps:
//!
//! 1. Lock and inspect the data directory (`inspect`).
//! 2. Start this node's controller, if it has one (`controller`).
//! 3. Start the membership thread, and wait until the broker is registered and fenced (`join`).
//! 4. Replay the `journals` that a crash has left.
//! 5. Open the log of every partition, several at a time, and run the shards. They serve clients
//!    once the controller has unfenced the broker.
//!
//! The stop is Kafka's (`broker/KRAFT.md` A5): the logs are closed, the checkpoints are written,
//! and the marker of a clean stop comes last.

mod certificates;
mod controller;
mod dry_run;
mod inspect;
mod join;
mod journals;
mod progress;
mod signing_keys;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_config::{Config, FetchPath, Io, Listener};
use ringlog_console::Http;
use ringlog_console::health::Survey;
use ringlog_metadata::cluster::admission;
use ringlog_metadata::placement::Placement;
use ringlog_metadata::quota::{Buckets, Window};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{Image, TopicPartition};
pub use ringlog_node::clocks::Clocks;
use ringlog_node::connections::Connections;
use ringlog_node::status::SharedStatus;
use ringlog_node::{
    BrokerMessage, ClosedLog, Cluster, DeletedDirs, DiskSpace, Growth, MembershipMessage, Message,
    NodeShard, OpenedLog, Shared, Startup, carry_out, connections, random_uuid,
};
use ringlog_partition::datadir;
use ringlog_partition::datadir::{PRODUCER_HISTORIES, PartitionEnd, Root, Step};
use ringlog_shard::fs::{DataDir, Lock, Volume};
use ringlog_shard::probe::{self, Level};
use ringlog_shard::{Backend, ShardConfig, ShardId, ZeroCopy};
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_storage::producer::{ProducerHistory, history};
use ringlog_storage::{Log, LookBack, OpenError, RecoveryHint};
use ringlog_wire::Uuid;
use ringlog_wire::records::PartitionChangeRecord;

use self::certificates::Watcher;
pub use self::certificates::security_warnings;
pub use self::controller::{ControllerServer, force_quorum};
pub use self::dry_run::{DryRun, dry_run};
use self::inspect::{Contents, inspect, list};
pub use self::join::{Joining, join};
use self::journals::Replayed;
use self::progress::{CountingDisk, Progress};

/// File descriptors that are neither connections' nor segments': the HTTP port and its console,
/// the membership and controller threads, and the files that helper threads open for a moment.
const DESCRIPTORS_FIXED: u64 = 144;
/// The descriptors reserved for each shard: its rings, journals and wake-up descriptors. Each
/// listener adds one.
const DESCRIPTORS_PER_SHARD: u64 = 17;

/// Logs that are opened at a time, where there are no more shards than that. After a crash each of
/// them flushes a few files, and its thread mostly waits for the disk.
const OPENING_THREADS_MIN: usize = 8;

/// Bytes of all logs together that are read once more at a start for what the snapshots of their
/// producers leave out: a second or two. A clean stop leaves a file that says it.
const LOOK_BACK_BYTES_MAX: u64 = 1 << 30;

/// By topic and partition.
type Histories = HashMap<(Uuid, i32), ProducerHistory>;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A broker that serves.
pub struct Server {
    handle: ringlog_shard::Handle<Message>,
    shared: Arc<Shared>,
    http: Option<Http>,
    status: Arc<SharedStatus>,
    membership: join::MembershipHandle,
    _watcher: Option<Watcher>,
}

/// Starts serving. This waits until a controller has registered the broker, and its logs are open.
///
/// # Errors
/// One sentence: what is in the way, and what to do about it.
pub fn start(config: Config, clocks: Clocks) -> Result<Server, String> {
    join(config, clocks)?.wait()
}

/// Attributes an error to the data directory.
fn in_dir<E: Display>(config: &Config) -> impl Fn(E) -> String {
    |error| format!("--data-dir {}: {error}", config.data_dir.display())
}

fn run_steps(data: &DataDir, steps: &[Step]) -> Result<(), String> {
    steps.iter().try_for_each(|step| {
        carry_out(data, step).map_err(|error| format!("{}: {error}", step.path()))
    })
}

/// A broker that has its data directory and its HTTP port, and no metadata yet.
struct Starting {
    config: Config,
    clocks: Clocks,
    begun: Instant,
    http: Option<Http>,
    status: Arc<SharedStatus>,
    data: DataDir,
    volume: Arc<Volume>,
    space: Arc<DiskSpace>,
    /// Each thread that writes to the directory holds the lock until it has ended.
    lock: Arc<Lock>,
    watcher: Option<Watcher>,
}

impl Starting {
    /// Also returns the contents of the directory, or `None` if it has to be formatted.
    fn new(config: Config, clocks: Clocks) -> Result<(Starting, Option<Contents>), String> {
        let begun = (clocks.now)();
        let status = Arc::<SharedStatus>::default();
        let http = ringlog_console::start(&config, clocks, &status)?;
        signing_keys::start(&config, &status)?;
        let data = create_directory(&config)?;
        let volume = data.volume().map(Arc::new).map_err(in_dir(&config))?;
        let (lock, contents) = take_directory(&data, &config)?;
        let (lock, space) = (Arc::new(lock), Arc::new(DiskSpace::new(data.clone())));
        space.release_if_short();
        let watcher = Watcher::start(&config.tls, clocks, &status)?;
        let starting =
            Starting { config, clocks, begun, http, status, data, volume, space, lock, watcher };
        Ok((starting, contents))
    }

    /// Opens the logs that `image` gives this node and runs the shards.
    fn serve(
        self,
        mut root: Root,
        image: &Arc<Image>,
        cluster: Arc<Cluster>,
        membership: join::MembershipHandle,
    ) -> Result<Server, String> {
        let Starting { mut config, clocks, begun, http, status, data, volume, space, .. } = self;
        // The listeners begin with the stores that dynamic settings name.
        config.tls.reconfigure(image, config.node_id);
        self.watcher.iter().try_for_each(Watcher::refresh)?;
        let warnings = admission::warnings(image, config.node_id, config.has_bucket());
        warnings.iter().for_each(|line| tracing::warn!("{line}"));
        let progress = Progress::new(&status, clocks);
        let deleted_dirs = Arc::new(DeletedDirs::start(data.clone(), Arc::clone(&space)));
        let placement = &cluster.placement;
        let (logs, is_intact) =
            open_logs(&config, &data, &mut root, image, placement, &deleted_dirs, &progress)?;
        let ends = write_recovery_points(&data, &root, image, &logs)?;
        let partitions: usize = logs.iter().map(Vec::len).sum();
        let growth = probe_volume(&mut config, &data);
        space.measure(false);
        let connections = Connections::new(connection_limits(&config));
        let (statics, node_id) = (&config.statics, config.node_id);
        connections.reconfigure(ConfigSources { image, statics, node_id });
        let shared = Arc::new(Shared {
            answering: AtomicUsize::new(config.shards),
            quota_buckets: Buckets::new(Window::of_broker(&config.statics)).into(),
            config,
            cluster,
            status: Arc::clone(&status),
            data,
            volume,
            growth,
            connections,
            slow_checks: Default::default(),
            short_shards: Default::default(),
            cleaning_shards: Default::default(),
            volume_load: Default::default(),
            offline: Default::default(),
            space,
            deleted_dirs,
            tier: Default::default(),
            share_sessions: Default::default(),
            closed: Default::default(),
        });
        let mut startups: Vec<_> =
            logs.into_iter().map(|logs| Startup { logs, ..Startup::default() }).collect();
        startups[0].ends = ends;
        let handle = run_shards(&shared, image, startups)?;
        let backend = handle.backend();
        status.lock().io_backend = Some(backend);
        for (address, listener) in handle.local_addrs().iter().zip(&shared.config.listeners) {
            let Listener { name, advertised, .. } = listener;
            tracing::info!(%address, name, %advertised, "listening");
        }
        if let Some(http) = &http {
            http.serve(handle.remote());
        }
        let (config, serving) = (shared.config.clone(), Arc::clone(&status));
        let on_ready = Box::new(move || {
            log_serving(&config, backend, partitions, (clocks.now)() - begun);
            serving.lock().has_served = true;
        });
        let (shards, offline) = (handle.remote(), Arc::clone(&shared.offline));
        let space = Arc::clone(&shared.space);
        let serve = MembershipMessage::Serve { shards, offline, space, is_intact, on_ready };
        shared.cluster.post(serve);
        Ok(Server { handle, shared, http, status, membership, _watcher: self.watcher })
    }
}

/// Writes the log line that ends a start, which took `elapsed`.
fn log_serving(config: &Config, backend: Backend, partitions: usize, elapsed: Duration) {
    tracing::info!(
        version = VERSION,
        node_id = config.node_id,
        shards = config.shards,
        io_backend = backend.name(),
        durability = config.durability.name(),
        partitions,
        elapsed_ms = elapsed.as_millis() as u64,
        data_dir = config.data_dir.display().to_string(),
        "serving"
    );
}

/// Adapts the way of writing to the file system; says how segments grow on it.
fn probe_volume(config: &mut Config, data: &DataDir) -> Growth {
    journals::fit_to_volume(config, data);
    let findings = probe::directory(data.root());
    if config.io != Io::Buffered && probe::loses_direct_writes(&findings) {
        tracing::warn!("btrfs before Linux 6.14 can lose direct writes: using --io buffered");
        config.io = Io::Buffered;
    }
    if probe::is_in_memory(&findings) {
        Growth::ByWrites
    } else if findings.iter().all(|it| it.name != "fallocate" || it.level == Level::Ok) {
        Growth::Allocated
    } else {
        Growth::Resized
    }
}

fn create_directory(config: &Config) -> Result<DataDir, String> {
    DataDir::create(&config.data_dir)
        .map_err(|error| format!("cannot be created: {error}"))
        .map_err(in_dir(config))
}

fn lock_directory(data: &DataDir, config: &Config) -> Result<Lock, String> {
    let lock = data.lock(datadir::LOCK).map_err(in_dir(config))?;
    lock.ok_or("another broker has it locked; stop that broker or use another directory")
        .map_err(in_dir(config))
}

/// Locks the directory if this broker may use it. Returns its contents, or `None` if it has to be
/// formatted. A directory that is refused is left as it was.
fn take_directory(data: &DataDir, config: &Config) -> Result<(Lock, Option<Contents>), String> {
    inspect(data, config).map_err(in_dir(config))?;
    let lock = lock_directory(data, config)?;
    // Again, under the lock: someone may have been faster.
    let contents = inspect(data, config).map_err(in_dir(config))?;
    for warning in contents.iter().flat_map(|it| &it.root.warnings) {
        tracing::warn!(warning, "ignoring an unusable checkpoint file");
    }
    Ok((lock, contents))
}

/// Opens the log of every partition of this node, by shard. Also says whether they have all that
/// their checkpoints know of.
fn open_logs(
    config: &Config,
    data: &DataDir,
    root: &mut Root,
    image: &Arc<Image>,
    placement: &Placement,
    deleted_dirs: &DeletedDirs,
    progress: &Progress<'_>,
) -> Result<(Vec<Vec<OpenedLog>>, bool), String> {
    let entries = list(data).map_err(|error| error.to_string())?;
    let mut found = datadir::Found::sort(&entries).map_err(|refusal| refusal.to_string())?;
    let ids = topic_ids(data, &found)?;
    deleted_dirs
        .finish_deletions(&mut found, &ids, image)
        .map_err(|error| format!("the directory of a deleted topic cannot be removed: {error}"))?;
    let replayed = journals::replay(data, root, &found, &ids, |&(topic, index)| {
        image.partition(topic, index).is_some_and(|it| it.replicas.contains(&config.node_id))
    })?;
    let placed = datadir::place(&found, &ids, image, config.node_id, &mut random_uuid);
    for step in &placed.steps {
        tracing::warn!(
            ?step,
            "a directory belongs to no partition of this broker: renaming it to *-stray"
        );
        carry_out(data, step).map_err(|error| format!("{step:?}: {error}"))?;
    }
    let mut is_intact = forget_lost_logs(data, root, &placed.live, &ids, &replayed)?;
    let histories = inspect::read(data, PRODUCER_HISTORIES)?
        .map_or_else(Histories::new, |bytes| history::decode(&bytes));
    let bytes_max = LOOK_BACK_BYTES_MAX / placed.live.len().max(1) as u64;
    let one = LookBack::default();
    let look_back = LookBack { bytes_max: one.bytes_max.min(bytes_max), ..one };
    let known = (&histories, look_back, &replayed);
    let tiered = inspect::tiered_replicas(data, image, &placed.live, config.has_bucket())?;
    let open = |disk: &mut CountingDisk<'_>, live: datadir::LivePartition| {
        open_log(config, disk, root, image, known, &live, tiered.contains(&live.dir))
    };
    let threads = config.shards.max(OPENING_THREADS_MIN);
    let opened = progress.open_all(data, threads, root.clean.is_some(), placed.live, open);
    let mut homes: Vec<Vec<OpenedLog>> = (0..config.shards).map(|_| Vec::new()).collect();
    for log in opened {
        if let Some(Ok((opened, report))) = &log.opened {
            is_intact &=
                !report.lost_below_recovery_point && opened.end_offset() >= log.hint.high_watermark;
            // An epoch that has not begun yet comes from a damaged batch header.
            let known = image.partition(log.of.topic, log.of.index);
            let epochs = opened.epochs().latest().zip(known);
            is_intact &= epochs.is_none_or(|(latest, known)| latest.epoch <= known.leader_epoch);
        }
        let topic = image.topic(log.of.topic).expect("only the logs of the image are opened");
        homes[placement.place(topic)[log.of.index as usize]].push(log);
    }
    Ok((homes, is_intact))
}

/// Drops the checkpoints of partitions that have no directory. Returns false if one had records.
fn forget_lost_logs(
    data: &DataDir,
    root: &mut Root,
    live: &[datadir::LivePartition],
    ids: &BTreeMap<String, Uuid>,
    replayed: &Replayed,
) -> Result<bool, String> {
    for lost in
        live.iter().filter(|it| !it.exists && replayed.logs.contains(&(it.topic_id, it.partition)))
    {
        let what = "a partition has lost its directory, so its records in the journal are dropped";
        tracing::error!(partition = lost.dir, "{what}");
    }
    let is_lost = |live: &datadir::LivePartition| {
        let key = (live.topic.clone(), live.partition);
        !ids.contains_key(&live.dir) && root.high_watermarks.offsets.get(&key) > Some(&0)
    };
    let missing: Vec<_> = live.iter().filter(|it| is_lost(it)).map(|it| &it.dir).collect();
    let rewrites = root.drop_stale_checkpoints(live);
    if !rewrites.is_empty() {
        tracing::warn!(
            ?missing,
            "checkpointed partitions have no directory and start empty: their topic was deleted \
             and created again just before the last stop, or the directory was lost"
        );
    }
    for step in &rewrites {
        carry_out(data, step)
            .map_err(|error| format!("an offset-checkpoint file cannot be rewritten: {error}"))?;
    }
    Ok(missing.is_empty())
}

/// What was recovered is flushed: said at once, so that a crash loop never scans the same bytes
/// twice. What is said of topics that are gone ends here. Returns what the files say now.
fn write_recovery_points(
    data: &DataDir,
    root: &Root,
    image: &Image,
    logs: &[Vec<OpenedLog>],
) -> Result<Vec<(TopicPartition, PartitionEnd)>, String> {
    let end = |opened: &OpenedLog| {
        let topic = &image.topic(opened.of.topic)?.name;
        let Some(Ok((log, _))) = &opened.opened else {
            let end = PartitionEnd::unopened(topic, opened.of.index, opened.hint);
            return Some((opened.of, end));
        };
        let end = PartitionEnd {
            topic: topic.to_string(),
            partition: opened.of.index,
            high_watermark: opened.hint.high_watermark.min(log.end_offset()),
            flushed: log.recovery_point(),
            log_start: log.log_start_offset(),
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        Some((opened.of, end))
    };
    let ends: Vec<_> = logs.iter().flatten().filter_map(end).collect();
    let is_blank = root.recovery_points.offsets.is_empty() && root.log_starts.offsets.is_empty();
    if ends.is_empty() && is_blank {
        return Ok(ends);
    }
    let said: Vec<_> = ends.iter().map(|(_, end)| end.clone()).collect();
    for step in datadir::checkpoint_steps(&said) {
        carry_out(data, &step).map_err(|error| format!("{step:?}: {error}"))?;
    }
    Ok(ends)
}

/// What each directory says of its topic. One that cannot be read is not one that says nothing: its
/// partition would begin anew beside it.
fn topic_ids(data: &DataDir, found: &datadir::Found) -> Result<BTreeMap<String, Uuid>, String> {
    let mut ids = BTreeMap::new();
    for (dir, _, _) in &found.partitions {
        let path = Path::new(dir).join(PARTITION_METADATA);
        let bytes = match data.read_file(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };
        if let Ok(metadata) = PartitionMetadata::parse(&bytes) {
            ids.extend(metadata.topic_id.parse().ok().map(|id: Uuid| (dir.clone(), id)));
        }
    }
    Ok(ids)
}

fn open_log(
    config: &Config,
    disk: &mut CountingDisk<'_>,
    root: &Root,
    image: &Image,
    (histories, look_back, replayed): (&Histories, LookBack<'_>, &Replayed),
    live: &datadir::LivePartition,
    is_tiered: bool,
) -> OpenedLog {
    let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
    let key = (live.topic.clone(), live.partition);
    let hint = RecoveryHint {
        clean: root.clean.is_some() || (is_tiered && !live.exists),
        recovery_point: root.recovery_points.offsets.get(&key).copied().unwrap_or(0),
        high_watermark: root.high_watermarks.offsets.get(&key).copied().unwrap_or(0),
        cleaner_offset: root.cleaner_offsets.offsets.get(&key).copied().unwrap_or(0),
        log_start: root.log_starts.offsets.get(&key).copied().unwrap_or(0),
    };
    let log_config = config.log_config(sources, &live.topic);
    let history = histories.get(&(live.topic_id, live.partition));
    let look_back = LookBack { history, ..look_back };
    let id = live.topic_id;
    let has_copies = image.partition(id, live.partition).is_some_and(|it| it.replicas.len() > 1);
    let open = || {
        if live.exists && has_copies {
            ringlog_node::check_start(disk, &live.dir, &log_config, hint, id)?;
        }
        Log::open_with(disk, &live.dir, log_config, hint, id, look_back)
    };
    let of = TopicPartition { topic: id, index: live.partition };
    let leftover = replayed.stranded.get(&(id, live.partition)).cloned();
    let opened = match leftover {
        Some(_) => Some(Err(OpenError::Stranded)),
        None => (!is_tiered).then(open),
    };
    let is_suspect = replayed.is_damaged;
    OpenedLog { of, hint, opened, leftover: leftover.filter(|_| !is_tiered), is_suspect }
}

/// Connections that all shards together may have: as configured, but never so many that the logs
/// have no file descriptors left.
fn connection_limits(config: &Config) -> connections::Limits {
    let wanted = config.defaults.max_connections as u64;
    let files = probe::raise_open_files();
    let per_shard = DESCRIPTORS_PER_SHARD + config.listeners.len() as u64;
    let fixed = DESCRIPTORS_FIXED + config.tier.descriptors() + per_shard * config.shards as u64;
    let room = files.saturating_sub(fixed).max(files / 2);
    if room < wanted {
        tracing::warn!(
            connections = room,
            "the limit of open files, {files}, allows fewer connections than max.connections = \
             {wanted}; raise it to {} plus 3 for each partition (ulimit -n)",
            wanted + fixed
        );
    }
    connections::Limits::new(&config.defaults, room as usize)
}

fn run_shards(
    shared: &Arc<Shared>,
    image: &Arc<Image>,
    mut startups: Vec<Startup>,
) -> Result<ringlog_shard::Handle<Message>, String> {
    let config = &shared.config;
    for (name, file) in journals::create(&shared.data, config) {
        startups[name.shard].journals.push((name, file));
    }
    let shard_config = ShardConfig {
        shards: config.shards,
        cpus: config.cpus.clone(),
        listeners: config.listeners.iter().map(|listener| listener.address).collect(),
        backend: config.io_backend.demanded(),
        spin: config.spin,
        memory: config.pool_memory_per_shard(),
        zero_copy: match config.fetch_path {
            FetchPath::Auto => ZeroCopy::UntilCopied,
            FetchPath::Copy => ZeroCopy::Never,
            FetchPath::Zerocopy => ZeroCopy::Always,
        },
        // The limit is on all shards together (`Shared::connections`).
        connections_max: usize::MAX,
        ..ShardConfig::default()
    };
    let startups: Vec<_> = startups.into_iter().map(Mutex::new).collect();
    let (shared, image) = (Arc::clone(shared), Arc::clone(image));
    let make = move |shard: ShardId| {
        let startup = std::mem::take(&mut *startups[shard.index()].lock().expect("taken once"));
        NodeShard::new(Arc::clone(&shared), shard.index(), Arc::clone(&image), startup)
    };
    ringlog_shard::run::<NodeShard, _>(shard_config, make).map_err(|error| error.to_string())
}

impl Server {
    /// Returns what does [`Server::stop`] on any thread.
    pub fn stopper(&self) -> Box<dyn Fn() + Send + Sync> {
        let cluster = Arc::clone(&self.shared.cluster);
        Box::new(move || cluster.post(MembershipMessage::Stop))
    }

    /// Whether the broker has been unfenced, and so reads its clients' requests.
    pub fn has_served(&self) -> bool {
        self.status.lock().has_served
    }

    /// Begins a clean stop with a controlled shutdown. [`Server::wait`] completes it.
    pub fn stop(&self) {
        self.stopper()();
    }

    /// Has the controller write and publish a change of a partition, without waiting for it. No
    /// election rule is checked: this is how tests move leadership on a node that has no peers.
    pub fn change_partition(&self, change: PartitionChangeRecord) {
        self.shared.cluster.tell_own_controller(BrokerMessage::ChangePartition(Box::new(change)));
    }

    /// Where the console, /metrics, /health and /ready are.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(Http::address)
    }

    /// Collects what `/health` and `/ready` are decided by, for a test that has no HTTP. Call the
    /// result when the shards have had time to answer.
    pub fn begin_survey(&self) -> impl FnOnce() -> Survey + use<> {
        ringlog_console::begin_survey(&self.handle.remote(), Arc::clone(&self.status))
    }

    /// Waits until the shards have ended (they are asked with [`Message::Stop`]), then leaves the
    /// directory as a cleanly stopped Kafka does.
    ///
    /// # Errors
    /// What went wrong; the directory then has no marker, and the next start recovers.
    pub fn wait(self) -> Result<(), String> {
        self.handle.join().map_err(|error| format!("a shard ended: {error}"))?;
        let closed =
            std::mem::take(&mut *self.shared.closed.lock().expect("the shards have ended"));
        // The lock must outlast the last write.
        let _lock = self.membership.lock();
        self.membership.join().and(finish(&self.shared, closed))
    }
}

/// Writes the checkpoints, and the marker of a clean stop if every shard has `closed` its logs.
fn finish(shared: &Shared, closed: Vec<Vec<ClosedLog>>) -> Result<(), String> {
    let (mut ends, mut histories) = (Vec::new(), Vec::new());
    let mut clean = closed.len() == shared.config.shards;
    let needs_journal = !clean || closed.iter().flatten().any(|log| log.needs_journal);
    // The checkpoints are also written if this fails.
    let removal = if needs_journal { Ok(()) } else { journals::remove(&shared.data) };
    clean &= removal.is_ok();
    for log in closed.into_iter().flatten() {
        clean &= log.clean;
        ends.push(log.end);
        histories.extend(log.history.map(|(of, history)| (of.topic, of.index, history)));
    }
    let broker_epoch = shared.cluster.broker_epoch().unwrap_or(-1);
    let histories = Step::Replace(PRODUCER_HISTORIES.into(), history::encode(&histories));
    let plan = datadir::stop_plan(&ends, histories, clean.then_some(broker_epoch));
    for step in plan.before_close.iter().chain(&plan.after_close) {
        carry_out(&shared.data, step).map_err(|error| format!("{step:?}: {error}"))?;
    }
    // The next start may need the reserve again.
    shared.space.measure(false);
    match clean {
        true => tracing::info!("stopped cleanly"),
        false => tracing::warn!("stopped, but not cleanly: the next start checks the logs"),
    }
    removal
}
