//! From a configuration to a serving broker, and to a clean stop: everything that happens before
//! the shards run and after they have ended, on the main thread, blocking.
//!
//! A start has these steps:
//!
//! 1. Lock and inspect the data directory (`inspect`), and the further `log_dirs`.
//! 2. Start this node's controller, if it has one (`controller`).
//! 3. Start the membership thread, and wait until the broker is registered and fenced (`join`).
//! 4. Replay the `journals` that a crash has left.
//! 5. Open the `logs`, several at a time, and run the shards. They serve clients once the
//!    controller has unfenced the broker.
//!
//! The stop is Kafka's (`broker/KRAFT.md` A5): the logs are closed, the checkpoints are written,
//! and the marker of a clean stop comes last.

mod address;
mod certificates;
mod controller;
mod copies;
mod cpu_limit;
mod dry_run;
mod identity;
mod inspect;
mod join;
mod journals;
mod late_writes;
mod log_dirs;
mod logs;
mod moved;
mod progress;
mod root_files;
mod signing_keys;
mod steps;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use anyhow::Context;
use ringlog_cluster::membership::handle::{ClusterHandle, MembershipMessage};
use ringlog_config::{Config, FetchPath, HttpListen, Listener, MirrorLogins};
use ringlog_console::HttpServer;
use ringlog_console::health::BrokerSnapshot;
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::DirIndex;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::cluster::{admission, directories};
use ringlog_metadata::mirror::Mirror;
use ringlog_metadata::quota::{QuotaBuckets, QuotaWindow};
use ringlog_metadata::topic_config::ConfigSources;
pub use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_mirror::Agents;
use ringlog_net::connections;
use ringlog_net::connections::ConnectionQuotas;
use ringlog_net::own_controller::BrokerMessage;
use ringlog_net::resolver::ListenerSecurity;
use ringlog_node::{
    ClosedLog, ProcessState, ShardMessage, ShardStartup, SharedMirrors, close_logs,
};
use ringlog_partition::datadir;
use ringlog_partition::datadir::{FileOperation, PRODUCER_HISTORIES, RootFiles};
use ringlog_shard::fs::{DataDir, FileLock, Volume};
use ringlog_shard::{ReactorBackend, ShardConfig, ZeroCopy, locked_memory, probe};
use ringlog_storage::DiskError;
use ringlog_storage::producer::history;
use ringlog_wire::records::PartitionChangeRecord;

use self::certificates::CertificateWatcher;
pub use self::certificates::security_warnings;
pub use self::controller::{ControllerServer, force_quorum};
pub use self::dry_run::{DryRun, dry_run};
use self::inspect::{DataDirContents, inspect};
pub use self::join::{JoiningNode, join};
use self::log_dirs::{AdditionalLogDirs, LOCKED};
use self::logs::{LockedDir, OpenedLogs};
use self::progress::LogLoadingProgress;
use self::steps::run_steps;

/// File descriptors that are neither connections' nor segments': those of the console, the schema
/// registry, the membership and controller threads, and the files that helpers open for a moment.
const DESCRIPTORS_FIXED: u64 = 104;
/// The descriptors reserved for each shard: its rings, journals and wake-up descriptors, and the
/// files of its reads. Each listener adds one, and each further log directory six.
const DESCRIPTORS_PER_SHARD: u64 = 21;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A broker that serves.
pub struct Server {
    handle: ringlog_shard::ShardsHandle<ShardMessage>,
    shared: Arc<ProcessState>,
    http: Option<HttpServer>,
    status: Arc<SharedStatus>,
    membership: join::MembershipHandle,
    _watcher: Option<CertificateWatcher>,
    _mirror_agents: Agents,
}

/// Starts serving. This waits until a controller has registered the broker, and its logs are open.
///
/// # Errors
/// One sentence: what is in the way, and what to do about it.
pub fn start(config: Config, clocks: Clocks) -> anyhow::Result<Server> {
    join(config, clocks)?.wait()
}

/// A start has failed because of its data directory.
#[derive(Debug, thiserror::Error)]
#[error("--data-dir {message}")]
pub struct DataDirError {
    message: String,
    /// Present if the operating system has refused something there.
    pub os_error: Option<io::ErrorKind>,
}

/// Attributes an error to the data directory.
fn in_dir<E: Into<anyhow::Error>>(config: &Config) -> impl Fn(E) -> anyhow::Error {
    |error| {
        let error = error.into();
        let os_code = error.chain().find_map(|cause| match cause.downcast_ref::<io::Error>() {
            Some(error) => error.raw_os_error(),
            None => cause.downcast_ref::<DiskError>()?.os_code,
        });
        let message = format!("{}: {error:#}", config.data_dir.display());
        let os_error = os_code.map(|code| io::Error::from_raw_os_error(code).kind());
        DataDirError { message, os_error }.into()
    }
}

/// A broker that has its data directory and its HTTP port, and no metadata yet.
struct StartingBroker {
    config: Config,
    clocks: Clocks,
    begun: Instant,
    http: Option<HttpServer>,
    status: Arc<SharedStatus>,
    data: DataDir,
    /// Whether this start has to format the data directory.
    was_blank: bool,
    additional: AdditionalLogDirs,
    volume: Arc<Volume>,
    space: Arc<DiskSpace>,
    /// Each thread that writes to the directory holds the lock until it has ended.
    lock: Arc<FileLock>,
    watcher: Option<CertificateWatcher>,
}

impl StartingBroker {
    /// Also returns the contents of the directory, or `None` if it has to be formatted.
    fn new(
        mut config: Config,
        clocks: Clocks,
    ) -> anyhow::Result<(StartingBroker, Option<DataDirContents>)> {
        let begun = (clocks.now)();
        let status = Arc::<SharedStatus>::default();
        let http = ringlog_console::start(&config, clocks, &status)?;
        // Clients are told this address, so it must be the one that the node has really got.
        let bound = config.http_listen.zip(http.as_ref().map(HttpServer::address));
        config.http_listen = bound.map(|(listen, address)| HttpListen { address, ..listen });
        signing_keys::start(&config, &status)?;
        cpu_limit::watch(&config, clocks, &status)?;
        if ringlog_node::spare_bytes_max(&config) < config.spare_memory {
            tracing::warn!("vm.overcommit_memory is 2, so the node uses no --spare-memory");
        }
        let data = create_directory(&config)?;
        let volume = data.volume().map(Arc::new).map_err(in_dir(&config))?;
        let (lock, contents, additional) = take_directory(&data, &config)?;
        if contents.is_none() {
            steps::run_steps(&data, &[datadir::blank_step()]).map_err(in_dir(&config))?;
        }
        config.logins.formatted_users = inspect::formatted_users(&data).map_err(in_dir(&config))?;
        let lock = Arc::new(lock);
        let space = Arc::new(DiskSpace::new(data.clone()));
        space.release_if_short();
        let watcher = CertificateWatcher::start(&config.tls, clocks, &status)?;
        let starting = StartingBroker {
            config,
            clocks,
            begun,
            http,
            status,
            data,
            was_blank: contents.is_none(),
            additional,
            volume,
            space,
            lock,
            watcher,
        };
        Ok((starting, contents))
    }

    /// Opens the logs that `image` gives this node and runs the shards.
    fn serve(
        self,
        root: RootFiles,
        image: &Arc<MetadataImage>,
        cluster: Arc<ClusterHandle>,
        membership: join::MembershipHandle,
    ) -> anyhow::Result<Server> {
        address::record(&self);
        let StartingBroker {
            config, clocks, begun, http, status, data, volume, space, lock, ..
        } = self;
        // The listeners begin with the stores that dynamic settings name.
        config.tls.reconfigure(image, config.node_id);
        self.watcher.iter().try_for_each(CertificateWatcher::refresh)?;
        let warnings = admission::warnings(image, config.node_id, config.has_bucket());
        let sources = ConfigSources { image, statics: &config.statics, node_id: config.node_id };
        let cordon = directories::cordon_warning(sources, &config.log_dirs);
        for line in warnings.iter().chain(&cordon) {
            tracing::warn!("{line}");
        }
        let progress = LogLoadingProgress::new(&status, clocks);
        let additional = self.additional.usable.iter().map(|dir| dir.data.clone());
        let accepted = Vec::from_iter(additional.chain([data.clone()]));
        let first = LockedDir { data, root, volume, space, lock };
        let OpenedLogs { dirs, logs, ends, is_intact } =
            logs::open(&config, first, self.additional, image, &cluster.placement, &progress)?;
        // Only now are the new directories among them formatted.
        accepted.iter().for_each(identity::record);
        let partitions: usize = logs.iter().map(Vec::len).sum();
        let connections = ConnectionQuotas::new(connection_limits(&config));
        let statics = &config.statics;
        let node_id = config.node_id;
        connections.reconfigure(ConfigSources { image, statics, node_id });
        let shared = Arc::new(ProcessState {
            answering: AtomicUsize::new(config.shards),
            balance: Default::default(),
            started_ms: Default::default(),
            loans: ringlog_node::MemoryLoans::new(&config),
            quota_buckets: QuotaBuckets::new(QuotaWindow::of_broker(&config.statics)).into(),
            config,
            cluster,
            status: Arc::clone(&status),
            diagnose: ringlog_console::health::diagnose,
            outcomes: Default::default(),
            dirs: Arc::new(dirs),
            connections,
            pressure: Default::default(),
            catch_up: Default::default(),
            common_lines: Default::default(),
            cleaning_shards: Default::default(),
            offline: Default::default(),
            tier: Default::default(),
            mirrors: SharedMirrors::new(read_source_security),
            taken_producer_ids: logs::taken_producer_ids(&logs, image),
            share_sessions: Default::default(),
            stopped: Default::default(),
        });
        let mut startups: Vec<_> =
            logs.into_iter().map(|logs| ShardStartup { logs, ..ShardStartup::default() }).collect();
        startups[0].ends = ends;
        let handle = run_shards(&shared, image, startups)?;
        let backend = handle.backend();
        status.lock().io_backend = Some(backend);
        for (address, listener) in handle.local_addrs().iter().zip(&shared.config.listeners) {
            let Listener { name, advertised, .. } = listener;
            tracing::info!(%address, name, %advertised, "listening");
        }
        if let Some(http) = &http {
            http.serve(handle.remote().wrapping(ShardMessage::Query));
        }
        let queries = handle.remote().wrapping(ShardMessage::Query);
        let agents = Agents::start(shared.config.clone(), Arc::clone(&status), queries)
            .context("the thread for mirrors cannot be started")?;
        shared.mirrors.agents.get_or_init(|| agents.thread());
        let config = shared.config.clone();
        let serving = Arc::clone(&status);
        let on_ready = Box::new(move || {
            log_serving(&config, backend, partitions, (clocks.now)() - begun);
            serving.lock().has_served = true;
        });
        let shards = handle.remote().wrapping(ShardMessage::Cluster);
        let offline = Arc::clone(&shared.offline);
        let dirs = Arc::clone(&shared.dirs);
        let serve = MembershipMessage::Serve { shards, offline, dirs, is_intact, on_ready };
        shared.cluster.post(serve);
        Ok(Server {
            handle,
            shared,
            http,
            status,
            membership,
            _watcher: self.watcher,
            _mirror_agents: agents,
        })
    }
}

/// Reads the file with the TLS and the login of a mirror's source.
fn read_source_security(
    logins: &MirrorLogins,
    mirror: &Mirror,
) -> Result<ListenerSecurity, String> {
    let security =
        ringlog_mirror::source::security(logins, mirror).map_err(|error| error.to_string())?;
    Ok(ListenerSecurity { tls: security.tls, credentials: security.credentials })
}

/// Writes the log line that ends a start, which took `elapsed`.
fn log_serving(config: &Config, backend: ReactorBackend, partitions: usize, elapsed: Duration) {
    tracing::info!(
        version = VERSION,
        node_id = config.node_id,
        shards = config.shards,
        io_backend = backend.name(),
        durability = config.durability.name(),
        memory = config.memory_per_shard * config.shards as u64,
        journal_size = config.journal_size,
        partitions,
        elapsed_ms = elapsed.as_millis() as u64,
        data_dir = config.data_dir.display().to_string(),
        "serving"
    );
}

fn create_directory(config: &Config) -> anyhow::Result<DataDir> {
    DataDir::create(&config.data_dir).context("cannot be created").map_err(in_dir(config))
}

fn lock_directory(data: &DataDir, config: &Config) -> anyhow::Result<FileLock> {
    let lock = data.lock(datadir::LOCK).map_err(in_dir(config))?;
    lock.context(LOCKED).map_err(in_dir(config))
}

/// Locks the directories if this broker may use them. Returns the contents of the first, or `None`
/// if it has to be formatted. If one is refused, all are left as they were.
fn take_directory(
    data: &DataDir,
    config: &Config,
) -> anyhow::Result<(FileLock, Option<DataDirContents>, AdditionalLogDirs)> {
    let inspect_all = || {
        let contents = inspect(data, config).map_err(in_dir(config))?;
        AdditionalLogDirs::inspect(config, data, contents.as_ref())
            .map(|additional| (contents, additional))
    };
    inspect_all()?;
    let lock = lock_directory(data, config)?;
    // Again, under the lock: someone may have been faster.
    let (contents, mut additional) = inspect_all()?;
    additional.lock(config)?;
    for warning in contents.iter().flat_map(|it| &it.root.warnings) {
        tracing::warn!(warning, "ignoring an unusable checkpoint file");
    }
    Ok((lock, contents, additional))
}

/// Connections that all shards together may have: as configured, but never so many that the logs
/// have no file descriptors left.
fn connection_limits(config: &Config) -> connections::ConnectionLimits {
    let wanted = config.defaults.max_connections as u64;
    let files = probe::raise_open_files();
    let per_shard =
        DESCRIPTORS_PER_SHARD + (config.listeners.len() + 6 * (config.log_dirs.len() - 1)) as u64;
    let fixed = DESCRIPTORS_FIXED + config.tier.descriptors() + per_shard * config.shards as u64;
    let http = |files| ringlog_console::connections_max(files) as u64;
    let available = files.saturating_sub(fixed + http(files)).max(files / 2);
    let spare = (connections::spare_descriptors(config.shards) * config.shards) as u64;
    if available < wanted + spare {
        tracing::warn!(
            connections = available.saturating_sub(spare),
            "the limit of open files, {files}, allows fewer connections than max.connections = \
             {wanted}; raise it to {} plus 3 for each partition (ulimit -n)",
            wanted + spare + fixed + http(u64::MAX)
        );
    }
    connections::ConnectionLimits::new(&config.defaults, available as usize)
}

fn run_shards(
    shared: &Arc<ProcessState>,
    image: &Arc<MetadataImage>,
    mut startups: Vec<ShardStartup>,
) -> anyhow::Result<ringlog_shard::ShardsHandle<ShardMessage>> {
    let config = &shared.config;
    for (dir, log_dir) in DirIndex::enumerate(&shared.dirs.open) {
        for (name, file) in journals::create(&log_dir.data, config) {
            startups[name.shard].journals.push((dir, name, file));
        }
    }
    let mut shard_config = shard_config(config);
    let locked_memory = locked_memory::fit(&mut shard_config);
    let shards =
        ringlog_node::run_shards(shard_config, Arc::clone(shared), Arc::clone(image), startups)?;
    if locked_memory.level != probe::Severity::Ok && shards.backend() == ReactorBackend::IoUring {
        tracing::info!("{locked_memory}");
    }
    Ok(shards)
}

/// How a broker's shards run if no limit of the host is in their way.
pub(crate) fn shard_config(config: &Config) -> ShardConfig {
    // -1 leaves the size to Linux, and so would 0 in place of the smallest size.
    let bytes_of =
        |setting| u32::try_from(config.defaults.number(setting)).ok().map(|it| it.max(1));
    ShardConfig {
        socket_unsent_bytes: bytes_of("socket.send.buffer.bytes"),
        socket_receive_bytes: bytes_of("socket.receive.buffer.bytes").map(|bytes| bytes as usize),
        shards: config.shards,
        cpus: config.cpus.clone(),
        listeners: config.listeners.iter().map(|listener| listener.address).collect(),
        backend: config.io_backend.demanded(),
        spin: config.spin,
        coalesce: config.coalesce,
        memory: ringlog_node::pool_address_bytes(config),
        zero_copy: match config.fetch_path {
            FetchPath::Auto => ZeroCopy::Auto,
            FetchPath::Copy => ZeroCopy::Never,
            FetchPath::Zerocopy => ZeroCopy::Always,
        },
        // The limit is on all shards together (`ProcessState::connections`).
        connections_max: usize::MAX,
        disks: config.log_dirs.len(),
        ..ShardConfig::default()
    }
}

impl Server {
    /// Returns what does [`Server::stop`] on any thread.
    pub fn stopper(&self) -> Box<dyn Fn() + Send + Sync> {
        let cluster = Arc::clone(&self.shared.cluster);
        Box::new(move || cluster.post(MembershipMessage::Stop))
    }

    /// Whether the broker has begun to read its clients' requests.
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
        self.http.as_ref().map(HttpServer::address)
    }

    /// Collects what `/health` and `/ready` are decided by, for a test that has no HTTP. Call the
    /// result when the shards have had time to answer.
    pub fn request_snapshots(&self) -> impl FnOnce() -> BrokerSnapshot + use<> {
        ringlog_console::request_snapshots(
            &self.handle.remote().wrapping(ShardMessage::Query),
            Arc::clone(&self.status),
        )
    }

    /// Waits until the shards have ended (they are asked with `ClusterNotice::Stop`), then leaves
    /// the directory as a cleanly stopped Kafka does.
    ///
    /// # Errors
    /// What went wrong; the directory then has no marker, and the next start recovers.
    pub fn wait(self) -> anyhow::Result<()> {
        self.handle.join().context("a shard ended")?;
        let shards =
            std::mem::take(&mut *self.shared.stopped.lock().expect("the shards have ended"));
        let is_complete = shards.len() == self.shared.config.shards;
        let logs = close_logs(&self.shared.dirs, shards, is_complete);
        // The lock must outlast the last write.
        let _lock = self.membership.lock();
        self.membership.join().and(finish(&self.shared, &logs, is_complete))
    }
}

/// Leaves every log directory as far as its `logs` are closed.
fn finish(shared: &ProcessState, logs: &[ClosedLog], is_complete: bool) -> anyhow::Result<()> {
    let dirs = DirIndex::all(shared.dirs.open.len());
    let results: Vec<_> = dirs.map(|dir| finish_dir(shared, dir, logs, is_complete)).collect();
    if results.iter().all(|result| matches!(result, Ok(true))) {
        tracing::info!("stopped cleanly");
    } else {
        tracing::warn!("stopped, but not cleanly: the next start checks the logs");
    }
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Writes a directory's checkpoints, and the marker of a clean stop if all of its logs are closed.
/// Returns whether they are. `is_complete` says that every shard has reported its `logs`.
fn finish_dir(
    shared: &ProcessState,
    dir: DirIndex,
    logs: &[ClosedLog],
    is_complete: bool,
) -> anyhow::Result<bool> {
    let log_dir = &shared.dirs.open[dir];
    let assignments = shared.dirs.assignments();
    let in_dir = || log_dir.path.clone();
    log_dir.check_mounted().with_context(in_dir)?;
    // A log without a directory was deleted during the stop.
    let is_here = |log: &&ClosedLog| {
        assignments.get(log.topic_partition).is_none_or(|assignment| assignment.concerns(dir))
    };
    let logs: Vec<_> = logs.iter().filter(is_here).collect();
    let needs_journal = !is_complete || logs.iter().any(|log| log.needs_journal);
    // The checkpoints are also written if this fails.
    let removal = if needs_journal { Ok(()) } else { journals::remove(&log_dir.data) };
    let is_clean = is_complete && removal.is_ok() && logs.iter().all(|log| log.clean);
    let ends: Vec<_> = logs.iter().map(|log| log.end.clone()).collect();
    let history = |log: &&ClosedLog| {
        Some((log.topic_partition.topic, log.topic_partition.index, log.history.clone()?))
    };
    let histories: Vec<_> = logs.iter().filter_map(history).collect();
    let broker_epoch = shared.cluster.broker_epoch().unwrap_or(-1);
    let histories = FileOperation::Replace(PRODUCER_HISTORIES.into(), history::encode(&histories));
    let plan = datadir::stop_plan(&ends, histories, is_clean.then_some(broker_epoch));
    run_steps(&log_dir.data, &[plan.before_close, plan.after_close].concat())
        .with_context(in_dir)?;
    // Shard 0 saves the placement only once a second.
    if dir == DirIndex::FIRST
        && shared.config.shards > 1
        && let Err(error) =
            log_dir.data.replace(datadir::SHARDS, shared.cluster.placement.render().as_bytes())
    {
        tracing::warn!(%error, "the shards of the partitions cannot be saved");
    }
    // The next start may need the reserve again.
    log_dir.space.measure(false);
    removal.map(|()| is_clean).with_context(in_dir)
}
