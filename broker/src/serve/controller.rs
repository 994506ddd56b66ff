//! The start of a node's controller: an empty data directory first gets its cluster, then the
//! metadata log is loaded, and then the controller thread runs.

use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail};
use ringlog_api::topology;
use ringlog_cluster::controller::founding::FoundingThread;
use ringlog_cluster::controller::load::{LoadedMetadataLog, START_EMPTY};
use ringlog_cluster::controller::logins::{ControllerLogins, first_users};
use ringlog_cluster::controller::{ControllerMessage, ControllerThread};
use ringlog_config::cluster::ControllerConfig;
use ringlog_config::{Config, random_uuid};
use ringlog_controller::decisions::{ControllerNode, ControllerSettings, NodeStart};
use ringlog_controller::quorum::founding::FoundingVerdict;
use ringlog_controller::quorum::recovery::FLUSHED_FILE;
use ringlog_controller::quorum::{Quorum, QuorumConfig, ReplicaKey, SUPERSEDED, force};
use ringlog_metadata::cluster::admission;
use ringlog_metadata::{Endpoint, MetadataImage, NodeIdentity, bootstrap, ids};
use ringlog_metrics::clocks::Clocks;
use ringlog_net::own_controller::{BrokerMessage, OwnController};
use ringlog_net::resolver::AddressResolver;
use ringlog_partition::datadir;
use ringlog_partition::datadir::{
    DataDirIdentity, METADATA_DIR, RINGLOG_PROPERTIES, RootFiles, takeover,
};
use ringlog_shard::fs::DataDir;
use ringlog_shard::{EventLoopHost, ReactorBackend, ShardConfig, ShardId, ShardsHandle};
use ringlog_wire::Uuid;

use super::inspect::{DataDirContents, applicant, inspect};
use super::log_dirs::AdditionalLogDirs;
use super::root_files::read_root;
use super::steps::run_steps;
use super::{StartingBroker, in_dir};

/// A thread that has its own ring but no logs, and never spins.
pub(super) fn thread_config(config: &Config, thread_name: &'static str) -> ShardConfig {
    ShardConfig {
        thread_name,
        backend: config.io_backend.demanded(),
        host: EventLoopHost::Bare,
        spin: Duration::ZERO,
        memory: 4 << 20,
        receive_buffers: 4,
        receive_small_buffers: 16,
        ring_entries: 64,
        unordered_helpers: 1,
        disks: 0,
        ..ShardConfig::default()
    }
}

fn listening_thread(config: &Config, controller: &ControllerConfig) -> ShardConfig {
    let thread = thread_config(config, "controller");
    let Some(address) = controller.address else { return thread };
    let listeners = vec![address];
    ShardConfig {
        listeners,
        // The listener has its own limits, which keep room for the cluster's nodes.
        connections_max: usize::MAX,
        receive_small_buffers: 128,
        ring_entries: 256,
        ..thread
    }
}

const CANNOT_START: &str = "the controller cannot start";

/// A thread that is stopped and waited for when this is dropped.
pub(super) struct OwnedThread<M: Send + 'static>(Option<ShardsHandle<M>>);

impl<M: Send + 'static> OwnedThread<M> {
    pub(super) fn new(thread: ShardsHandle<M>) -> OwnedThread<M> {
        OwnedThread(Some(thread))
    }

    /// Waits until the thread has ended by itself.
    pub(super) fn join(&mut self) -> anyhow::Result<()> {
        let joined = self.0.take().map_or(Ok(()), ShardsHandle::join);
        joined.context("a thread that talks to the controllers has failed")
    }
}

impl<M: Send + 'static> Drop for OwnedThread<M> {
    fn drop(&mut self) {
        self.0.iter().for_each(ShardsHandle::stop);
        // The error that has caused the drop is the one to report.
        let _ = self.join();
    }
}

impl OwnedThread<ControllerMessage> {
    /// The handle through which other threads reach the controller with this configuration.
    pub(super) fn handle(&self, controller: &ControllerConfig) -> OwnController {
        let remote = self.0.as_ref().expect("only `join` takes it").remote();
        let post = Arc::new(move |it| remote.post(ShardId(0), ControllerMessage::Broker(it)));
        OwnController { address: controller.advertised.clone(), post }
    }
}

/// This node's identity as a controller. `incarnation` is that of its broker.
fn node(
    config: &Config,
    controller: &ControllerConfig,
    directory: Uuid,
    incarnation: Uuid,
) -> NodeIdentity {
    let name = controller.listener.clone();
    let (host, port) = controller.advertised.host_port();
    NodeIdentity {
        id: config.node_id,
        directory,
        incarnation,
        controller_incarnation: random_uuid(),
        controller_endpoint: Endpoint {
            name,
            host,
            port,
            security_protocol: config.cluster.controller_protocol.id(),
        },
    }
}

/// Formats the empty directory of a single node, which has nobody to agree with.
pub(super) fn format_alone(
    starting: &StartingBroker,
    controller: &ControllerConfig,
) -> anyhow::Result<Option<DataDirContents>> {
    let StartingBroker { config, data, clocks, .. } = starting;
    let DataDirIdentity { cluster_id, directory } = DataDirIdentity::draw(&mut random_uuid);
    let cluster_id = config.cluster_id.clone().unwrap_or(cluster_id);
    let node = node(config, controller, directory, Uuid::ZERO);
    run_steps(data, &datadir::format_steps((clocks.wall_ms)(), &node, &cluster_id))
        .context("cannot be formatted")
        .map_err(in_dir(config))?;
    tracing::info!(cluster_id, "formatted a new data directory");
    inspect(data, config).map_err(in_dir(config))
}

/// A controller with an empty data directory that waits for the other controllers.
pub(super) struct FoundingController {
    thread: OwnedThread<()>,
    verdicts: Receiver<FoundingVerdict>,
    directory: Uuid,
}

impl FoundingController {
    pub(super) fn begin(
        starting: &StartingBroker,
        controller: &ControllerConfig,
    ) -> anyhow::Result<FoundingController> {
        let ours = starting.data.read_file(RINGLOG_PROPERTIES).unwrap_or_default();
        let directory = datadir::promised_directory(&ours);
        let directory = directory.unwrap_or_else(|| ids::draw(&mut random_uuid, |_| false));
        run_steps(&starting.data, &[datadir::founding_step(directory)])
            .map_err(in_dir(&starting.config))?;
        let (report, verdicts) = channel();
        let config = starting.config.clone();
        let own = controller.clone();
        let status = Arc::clone(&starting.status);
        let make = move |_| {
            FoundingThread::new(&config, &own, directory, Arc::clone(&status), report.clone())
        };
        let thread = ringlog_shard::run(listening_thread(&starting.config, controller), make)
            .context(CANNOT_START)?;
        Ok(FoundingController { thread: OwnedThread::new(thread), verdicts, directory })
    }

    /// Formats the data directory once its cluster is known, and returns its contents. Returns
    /// `None` if the cluster is not known yet and the call must not block.
    pub(super) fn finish(
        &mut self,
        starting: &StartingBroker,
        may_block: bool,
    ) -> anyhow::Result<Option<DataDirContents>> {
        let verdict = if may_block {
            self.verdicts.recv().map_err(|_| TryRecvError::Disconnected)
        } else {
            self.verdicts.try_recv()
        };
        let (cluster_id, voters) = match verdict {
            Err(TryRecvError::Empty) => return Ok(None),
            Err(TryRecvError::Disconnected) => bail!("the controller thread has ended"),
            Ok(FoundingVerdict::Refuse(why) | FoundingVerdict::Wait(why)) => bail!(why),
            Ok(FoundingVerdict::Join(id)) => (id, Vec::new()),
            Ok(FoundingVerdict::Found(voters, id)) => {
                (id.unwrap_or_else(|| DataDirIdentity::draw(&mut random_uuid).cluster_id), voters)
            }
        };
        self.thread.join()?;
        let StartingBroker { config, data, clocks, .. } = starting;
        let identity =
            DataDirIdentity { cluster_id: cluster_id.clone(), directory: self.directory };
        let steps =
            datadir::controller_format_steps((clocks.wall_ms)(), config.node_id, identity, &voters);
        run_steps(data, &steps).map_err(in_dir(config))?;
        tracing::info!(
            cluster_id,
            is_founder = !voters.is_empty(),
            "formatted a new data directory"
        );
        inspect(data, config).map_err(in_dir(config))
    }
}

fn quorum_config(config: &Config, controller: &ControllerConfig, root: &RootFiles) -> QuorumConfig {
    let voter = |(id, at): (&i32, &ringlog_wire::Address)| {
        bootstrap::voter(*id, Uuid::ZERO, &controller.listener, &at.host, at.port)
    };
    // A single node also takes over a lone Apache node whose log names no voters.
    let own = config.is_own_quorum().then_some((&config.node_id, &controller.advertised));
    QuorumConfig {
        cluster_id: root.cluster_id.clone(),
        me: ReplicaKey { id: config.node_id, directory: root.directory },
        listener: controller.listener.clone(),
        address: controller.advertised.host_port(),
        bootstrap: controller
            .voters
            .values()
            .chain(&controller.bootstrap)
            .map(|it| it.host_port())
            .collect(),
        static_voters: controller.voters.iter().chain(own).map(voter).collect(),
        fetch_timeout_ms: config.defaults.number("controller.quorum.fetch.timeout.ms"),
        election_timeout_ms: config.defaults.number("controller.quorum.election.timeout.ms"),
    }
}

/// The quorum of a moved log whose only voter is the directory that the log has come from. A node
/// with other voters gets its vote back from them, as after the replacement of its disk.
fn moved_quorum(
    config: &Config,
    controller: &ControllerConfig,
    contents: &DataDirContents,
    loaded: &LoadedMetadataLog,
) -> Option<Quorum> {
    // A node that was fetching the log of a grown cluster may have only its beginning.
    if controller.voters.len() > 1 || !controller.bootstrap.is_empty() {
        return None;
    }
    let me = ReplicaKey { id: config.node_id, directory: contents.moved_from? };
    let former = QuorumConfig { me, ..quorum_config(config, controller, &contents.root) };
    let quorum = Quorum::new(0, former, loaded.stored.clone(), 0);
    (quorum.is_dynamic() && quorum.is_only_voter()).then_some(quorum)
}

/// Reads the metadata log, and refuses one that this controller must not run on.
pub(super) fn load(
    config: &Config,
    controller: &ControllerConfig,
    data: &DataDir,
    contents: &DataDirContents,
    additional: &AdditionalLogDirs,
) -> anyhow::Result<LoadedMetadataLog> {
    let root = &contents.root;
    let loaded = LoadedMetadataLog::read(data, root)?;
    let quorum = moved_quorum(config, controller, contents, &loaded).unwrap_or_else(|| {
        Quorum::new(0, quorum_config(config, controller, root), loaded.stored.clone(), 0)
    });
    if quorum.is_superseded() {
        bail!(SUPERSEDED);
    }
    let is_empty = loaded.stored.log.last().offset < 0 && !quorum.has_lost_records();
    let has_vanished = contents.has_own_log && loaded.repairs.is_empty();
    // `kafka-storage format` prepares the same files for a broker and for any static voter.
    let is_meant_alone = quorum.is_dynamic()
        || root.quorum_state.is_some()
        || config.defaults.set.contains_key("process.roles");
    let mut found = additional.usable.iter().map(|it| &it.found).chain([&contents.found]);
    let has_replicas = found.any(|it| !it.partitions.is_empty());
    if config.is_own_quorum() && (has_vanished || is_empty && (has_replicas || !is_meant_alone))
        || quorum.is_only_voter() && is_empty && has_replicas
    {
        bail!(
            "{METADATA_DIR} is missing or has no records. If this is a broker of a cluster, start \
             it with --join. Otherwise restore a backup. Nothing was touched"
        );
    }
    if has_vanished || loaded.stored.has_lost_votes() && !quorum.is_only_voter() {
        bail!(
            "{METADATA_DIR}/quorum-state is missing or damaged, so this controller could vote \
             twice. {START_EMPTY} Nothing was touched"
        );
    }
    let is_alone =
        quorum.is_only_voter() || quorum.voters().is_empty() && controller.voters.len() == 1;
    if quorum.has_lost_records() && is_alone {
        let damaged = loaded.repairs.damaged.first().map(|name| format!(" ({name} is damaged)"));
        let damaged = damaged.unwrap_or_default();
        bail!(
            "{METADATA_DIR} lacks records that were flushed{damaged}, and names no other voter to \
             fetch them from. List the other voters in --voters, if there are any. {START_EMPTY} \
             Otherwise restore a backup. As a last resort, `ringlog force-quorum` gives the \
             records up, and with them the topics that they have created. Nothing was touched"
        );
    }
    if is_alone && let Some(snapshot) = loaded.repairs.snapshot_beyond_log() {
        bail!(
            "{METADATA_DIR}/{} lies beyond the end of the log, and no other voter can have sent \
             it. Give it its old name, or move it out of the directory. If it should replace the \
             log, remove {METADATA_DIR}/{FLUSHED_FILE}. Nothing was touched",
            snapshot.file_name()
        );
    }
    // A log that names its voters may have gained some that the configuration does not list.
    let has_grown = quorum.is_dynamic() && !quorum.is_only_voter();
    if config.is_single_node() || config.is_own_quorum() && !has_grown {
        let image = loaded.final_image()?;
        check_alone(config, &quorum, &image, contents, additional)?;
    }
    Ok(loaded)
}

/// Makes the checks of a joining broker before the only controller writes anything.
fn check_alone(
    config: &Config,
    quorum: &Quorum,
    image: &MetadataImage,
    contents: &DataDirContents,
    additional: &AdditionalLogDirs,
) -> anyhow::Result<()> {
    let has_listener = !config.is_single_node();
    takeover::check_alone(&contents.root, image, quorum.voters(), config.node_id, has_listener)?;
    if !quorum.is_only_voter() {
        bail!(
            "{METADATA_DIR} does not name this data directory as its voter. If this is a broker of \
             a cluster, start it with --join. If you have copied the log here, run `ringlog \
             force-quorum` with the same options. Nothing was touched"
        );
    }
    let applicant = applicant(config, contents.root.directory, Some(contents), additional);
    Ok(admission::check(image, &applicant)?)
}

/// Makes the directory to which the only voter's log was moved the voter, and reads the log again.
fn move_vote(
    starting: &StartingBroker,
    controller: &ControllerConfig,
    contents: &DataDirContents,
    loaded: LoadedMetadataLog,
) -> anyhow::Result<LoadedMetadataLog> {
    let StartingBroker { config, data, space, clocks, .. } = starting;
    let voter = node(config, controller, contents.root.directory, Uuid::ZERO).as_voter();
    let work = force::sole_voter((clocks.wall_ms)(), &loaded.stored, loaded.image, voter)?;
    run_steps(data, &contents.controller_steps)?;
    loaded.repairs.carry_out(data, space, config)?.write(work)?;
    tracing::info!("the metadata log was moved, and its new directory is now the voter");
    Ok(LoadedMetadataLog::read(data, &read_root(data, config)?)?)
}

/// Loads the metadata log of a formatted directory, and starts the controller thread. The broker of
/// this process will register with `incarnation`.
pub(super) fn run(
    starting: &StartingBroker,
    controller: &ControllerConfig,
    contents: &DataDirContents,
    incarnation: Uuid,
) -> anyhow::Result<OwnedThread<ControllerMessage>> {
    let StartingBroker { config, data, status, space, .. } = starting;
    let root = &contents.root;
    let mut loaded =
        load(config, controller, data, contents, &starting.additional).map_err(in_dir(config))?;
    if moved_quorum(config, controller, contents, &loaded).is_some() {
        loaded = move_vote(starting, controller, contents, loaded).map_err(in_dir(config))?;
    }
    // The controller writes these records only to a log that has no metadata.
    loaded.initial.extend(first_users(config));
    let mut logins = ControllerLogins::new(config, &loaded.initial, Arc::clone(status));
    // A single node's log has been checked already.
    if !config.is_single_node() {
        let image = loaded.final_image().map_err(in_dir(config))?;
        if let Some(why) = admission::unenforced_acls(&image, config.is_authorizer_decided()) {
            bail!(why);
        }
        logins.follow(&image);
        // The static trust store may hold an authority that was removed later.
        config.tls.reconfigure(&image, config.node_id);
        starting.watcher.iter().try_for_each(super::CertificateWatcher::refresh)?;
    }
    let LoadedMetadataLog { stored, image, initial, repairs } = loaded;
    run_steps(data, &contents.controller_steps).map_err(in_dir(config))?;
    let store = repairs.carry_out(data, space, config);
    let store = store.context(METADATA_DIR).map_err(in_dir(config))?;
    let settings = ControllerSettings {
        num_partitions: config.defaults.num_partitions,
        replication_factor: config.defaults.default_replication_factor,
        delete_topic_enable: config.defaults.delete_topic_enable,
        statics: topology::statics(config),
        tokens: config.logins.tokens.clone(),
    };
    let node = node(config, controller, root.directory, incarnation);
    let joins_voters = controller.joins_voters;
    let start = NodeStart { node, settings, image, initial, joins_voters };
    let quorum = quorum_config(config, controller, root);
    let parts = Mutex::new(Some((quorum, stored, start, store, logins)));
    let status = Arc::clone(status);
    let is_alone = !config.is_broker;
    let wall_ms = starting.clocks.wall_ms;
    let own = config.clone();
    let is_decided = config.is_authorizer_decided();
    let make = move |_| {
        let (quorum, stored, start, store, logins) =
            parts.lock().expect("taken once").take().expect("there is one thread");
        let seed = u128::from_be_bytes(random_uuid().0) as u64;
        // The thread's steady clock begins at the wall clock.
        let node = ControllerNode::new(Quorum::new(wall_ms(), quorum, stored, seed), start);
        let resolver = AddressResolver::new(&own.cluster, None);
        let status = Arc::clone(&status);
        ControllerThread::new(node, store, resolver, status, is_alone, logins, &own)
            .with_authorizer_decided(is_decided)
    };
    let thread =
        ringlog_shard::run(listening_thread(config, controller), make).context(CANNOT_START)?;
    starting.status.lock().io_backend = Some(thread.backend());
    if let ControllerConfig { address: Some(address), advertised, listener: name, .. } = controller
    {
        tracing::info!(%address, name, %advertised, "listening as a controller");
    }
    Ok(OwnedThread::new(thread))
}

/// `ringlog force-quorum`: makes a stopped controller the only voter of its cluster, if
/// `is_confirmed`. Returns what to tell the operator.
///
/// # Errors
/// The node is running or is no controller, or its metadata log cannot be used.
pub fn force_quorum(config: Config, clocks: Clocks, is_confirmed: bool) -> anyhow::Result<String> {
    let controller = config.controller.clone();
    let controller = controller
        .context("give the options with which the controller is started, such as --voters")?;
    let (StartingBroker { config, data, space, lock: _lock, .. }, contents) =
        StartingBroker::new(Config { http_listen: None, ..config }, clocks)?;
    let DataDirContents { root, controller_steps, .. } =
        contents.context("it is empty").map_err(in_dir(&config))?;
    let LoadedMetadataLog { stored, image, repairs, .. } =
        LoadedMetadataLog::read(&data, &root).map_err(in_dir(&config))?;
    let id = config.node_id;
    let last = stored.log.last();
    let survivor = bootstrap::voter(
        id,
        root.directory,
        &controller.listener,
        &controller.advertised.host,
        controller.advertised.port,
    );
    let work =
        force::sole_voter((clocks.wall_ms)(), &stored, image, survivor).map_err(in_dir(&config))?;
    let end = format!(
        "The metadata log of node {id} ends in epoch {} at offset {}.",
        last.epoch, last.offset
    );
    if !is_confirmed {
        return Ok(format!(
            "{end}\nWith --yes, this node becomes the only voter. Changes of \
             the metadata that it has missed are then lost. The brokers no longer serve the topics \
             and moved replicas of those changes, and rename their directories to `…-stray`. The \
             other voters must never start again on their old data directories.\n"
        ));
    }
    run_steps(&data, &controller_steps).map_err(in_dir(&config))?;
    let written = repairs.carry_out(&data, &space, &config).and_then(|mut store| store.write(work));
    written.context(METADATA_DIR).map_err(in_dir(&config))?;
    Ok(format!(
        "{end}\nIt is now the only voter. Start it, and run `ringlog cluster status` before you \
         replace the other nodes.\n"
    ))
}

/// A process that is a controller and has no broker.
pub struct ControllerServer {
    thread: OwnedThread<ControllerMessage>,
    handle: OwnController,
    starting: StartingBroker,
}

impl ControllerServer {
    /// Starts the controller. With an empty data directory, this waits for the other controllers.
    ///
    /// # Errors
    /// What is in the way, and what to do about it.
    pub fn start(config: Config, clocks: Clocks) -> anyhow::Result<ControllerServer> {
        let controller = config.controller.clone().context("this node is not a controller")?;
        let (starting, mut contents) = StartingBroker::new(config, clocks)?;
        if contents.is_none() {
            contents =
                FoundingController::begin(&starting, &controller)?.finish(&starting, true)?;
        }
        let contents = contents.context("the data directory is empty")?;
        super::address::record(&starting);
        let thread = run(&starting, &controller, &contents, random_uuid())?;
        super::identity::record(&starting.data);
        let data_dir = starting.config.data_dir.display().to_string();
        let io_backend = starting.status.lock().io_backend.map(ReactorBackend::name);
        tracing::info!(
            version = super::VERSION,
            node_id = starting.config.node_id,
            io_backend,
            data_dir,
            "serving"
        );
        Ok(ControllerServer { handle: thread.handle(&controller), thread, starting })
    }

    /// Returns a function that begins a clean stop, on any thread.
    pub fn stopper(&self) -> Box<dyn Fn() + Send + Sync> {
        let post = Arc::clone(&self.handle.post);
        Box::new(move || post(BrokerMessage::Stop))
    }

    /// Waits until the controller has stopped.
    ///
    /// # Errors
    /// Why it has stopped by itself.
    pub fn wait(mut self) -> anyhow::Result<()> {
        self.thread.join()?;
        let status = self.starting.status.lock().controller.take().filter(|it| it.has_failed);
        if let Some(problem) = status.and_then(|it| it.problem) {
            bail!(problem);
        }
        tracing::info!("stopped cleanly");
        Ok(())
    }
}
