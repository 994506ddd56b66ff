//! The start of a node's controller: an empty data directory first gets its cluster, then the
//! metadata log is loaded, and then the controller thread runs.

use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_machines::controller::{ControllerNode, NodeStart};
use ringlog_machines::datadir::{self, Identity, METADATA_DIR, RINGLOG_PROPERTIES, Root};
use ringlog_machines::metadata::{Endpoint, Node, bootstrap, ids};
use ringlog_machines::quorum::founding::Verdict;
use ringlog_machines::quorum::{Quorum, QuorumConfig, ReplicaKey, force};
use ringlog_shard::{Handle, Host, ShardConfig, ShardId};
use ringlog_wire::Uuid;

use super::inspect::{Contents, inspect};
use super::{Starting, controller_settings, in_dir, node, run_steps};
use crate::clocks::Clocks;
use crate::config::Config;
use crate::config::cluster::ControllerConfig;
use crate::control::founding::FoundingThread;
use crate::control::load::Loaded;
use crate::control::{ControllerMessage, ControllerThread};
use crate::node::random_uuid;

/// A thread that has its own io_uring but no logs, and never spins.
pub(super) fn thread_config() -> ShardConfig {
    ShardConfig {
        host: Host::Bare,
        spin: Duration::ZERO,
        memory: 4 << 20,
        receive_buffers: 4,
        receive_small_buffers: 16,
        ring_entries: 64,
        registered_bytes_max: 0,
        ..ShardConfig::default()
    }
}

fn listening_thread(controller: &ControllerConfig) -> ShardConfig {
    let listeners = vec![controller.address];
    ShardConfig { listeners, receive_small_buffers: 128, ring_entries: 256, ..thread_config() }
}

fn cannot_listen<E: std::fmt::Display>(error: E) -> String {
    format!("the controller cannot start: {error}")
}

/// A thread that is stopped when this is dropped.
pub(super) struct Owned<M: Send + 'static>(Option<Handle<M>>);

impl<M: Send + 'static> Owned<M> {
    /// Waits until the thread has ended.
    pub(super) fn join(mut self) -> Result<(), String> {
        let joined = self.0.take().map_or(Ok(()), Handle::join);
        joined.map_err(|error| format!("the controller thread has failed: {error}"))
    }
}

impl<M: Send + 'static> Drop for Owned<M> {
    fn drop(&mut self) {
        self.0.iter().for_each(Handle::stop);
    }
}

impl Owned<ControllerMessage> {
    /// Returns a function that begins a clean stop of the controller.
    pub(super) fn stopper(&self) -> Arc<dyn Fn() + Send + Sync> {
        let remote = self.0.as_ref().expect("only `join` takes it").remote();
        Arc::new(move || remote.post(ShardId(0), ControllerMessage::Stop))
    }
}

/// A controller with an empty data directory that waits for the other controllers.
pub(super) struct Founding {
    thread: Option<Owned<()>>,
    verdicts: Receiver<Verdict>,
    directory: Uuid,
}

impl Founding {
    pub(super) fn begin(
        starting: &Starting,
        controller: &ControllerConfig,
    ) -> Result<Founding, String> {
        let ours = starting.data.read_file(RINGLOG_PROPERTIES).unwrap_or_default();
        let directory = datadir::promised_directory(&ours);
        let directory = directory.unwrap_or_else(|| ids::draw(&mut random_uuid, |_| false));
        run_steps(&starting.data, &[datadir::founding_step(directory)])
            .map_err(in_dir(&starting.config))?;
        let (report, verdicts) = channel();
        let (config, own, status) =
            (starting.config.clone(), controller.clone(), Arc::clone(&starting.status));
        let make = move |_| {
            FoundingThread::new(&config, &own, directory, Arc::clone(&status), report.clone())
        };
        let thread =
            ringlog_shard::run(listening_thread(controller), make).map_err(cannot_listen)?;
        Ok(Founding { thread: Some(Owned(Some(thread))), verdicts, directory })
    }

    /// Formats the data directory once its cluster is known, and returns its contents. Returns
    /// `None` if the cluster is not known yet and the call must not block.
    pub(super) fn finish(
        &mut self,
        starting: &Starting,
        may_block: bool,
    ) -> Result<Option<Contents>, String> {
        let verdict = match may_block {
            true => self.verdicts.recv().map_err(|_| TryRecvError::Disconnected),
            false => self.verdicts.try_recv(),
        };
        let (cluster_id, voters) = match verdict {
            Err(TryRecvError::Empty) => return Ok(None),
            Err(TryRecvError::Disconnected) => return Err("the controller thread has ended".into()),
            Ok(Verdict::Refuse(why) | Verdict::Wait(why)) => return Err(why),
            Ok(Verdict::Join(id)) => (id, Vec::new()),
            Ok(Verdict::Found(voters, id)) => {
                (id.unwrap_or_else(|| Identity::draw(&mut random_uuid).cluster_id), voters)
            }
        };
        self.thread.take().map_or(Ok(()), Owned::join)?;
        let Starting { config, data, clocks, .. } = starting;
        let identity = Identity { cluster_id: cluster_id.clone(), directory: self.directory };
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

fn quorum_config(config: &Config, controller: &ControllerConfig, root: &Root) -> QuorumConfig {
    let voter = |(id, at): (&i32, &crate::config::cluster::Address)| {
        bootstrap::voter(*id, Uuid::ZERO, &controller.listener, at.host_port())
    };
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
        static_voters: controller.voters.iter().map(voter).collect(),
        fetch_timeout_ms: config.defaults.number("controller.quorum.fetch.timeout.ms"),
        election_timeout_ms: config.defaults.number("controller.quorum.election.timeout.ms"),
    }
}

/// Reads the metadata log, and refuses one that this controller must not run on.
pub(super) fn load(
    config: &Config,
    controller: &ControllerConfig,
    data: &ringlog_shard::fs::DataDir,
    root: &Root,
) -> Result<Loaded, String> {
    let loaded = Loaded::read(data, root)?;
    let quorum = Quorum::new(0, quorum_config(config, controller, root), loaded.stored.clone(), 0);
    let ours = data.read_file(RINGLOG_PROPERTIES);
    let was_controller = ours.is_ok_and(|it| datadir::controller_steps(Some(&it)).is_empty());
    if was_controller && loaded.repairs.is_empty()
        || loaded.stored.has_lost_votes() && !quorum.is_only_voter()
    {
        return Err(format!(
            "{METADATA_DIR}/quorum-state is missing or damaged, so this controller could vote \
             twice. If a majority of the other controllers is healthy, start this node with an \
             empty data directory. Nothing was touched"
        ));
    }
    let is_alone =
        quorum.is_only_voter() || quorum.voters().is_empty() && controller.voters.len() == 1;
    if quorum.has_lost_records() && is_alone {
        return Err(format!(
            "{METADATA_DIR} lacks records that were flushed, and names no other voter to fetch \
             them from. If the cluster has other voters, list them in --voters and start with an \
             empty data directory. Otherwise restore a backup, or give the records up with \
             `ringlog force-quorum`. Nothing was touched"
        ));
    }
    Ok(loaded)
}

/// Loads the metadata log of a formatted directory, and starts the controller thread.
pub(super) fn run(
    starting: &Starting,
    controller: &ControllerConfig,
    contents: &Contents,
) -> Result<Owned<ControllerMessage>, String> {
    let (Starting { config, data, status, .. }, root) = (starting, &contents.root);
    let loaded = load(config, controller, data, root).map_err(in_dir(config))?;
    let Loaded { stored, image, initial, repairs } = loaded;
    run_steps(data, &contents.controller_steps).map_err(in_dir(config))?;
    let store = repairs.carry_out(data, config);
    let store =
        store.map_err(|error| format!("{METADATA_DIR}: {error}")).map_err(in_dir(config))?;
    let (name, (host, port)) = (controller.listener.clone(), controller.advertised.host_port());
    let controller_endpoint = Endpoint { name, host, port, security_protocol: 0 };
    let node = Node { controller_endpoint, ..node(config, root.directory) };
    let (settings, joins_voters) = (controller_settings(config), controller.joins_voters);
    let start = NodeStart { node, settings, image, initial, joins_voters };
    let parts = Mutex::new(Some((quorum_config(config, controller, root), stored, start, store)));
    let (status, is_alone, wall_ms) =
        (Arc::clone(status), !config.is_broker, starting.clocks.wall_ms);
    let make = move |_| {
        let (quorum, stored, start, store) =
            parts.lock().expect("taken once").take().expect("there is one thread");
        let seed = u128::from_be_bytes(random_uuid().0) as u64;
        // The thread's steady clock begins at the wall clock.
        let node = ControllerNode::new(Quorum::new(wall_ms(), quorum, stored, seed), start);
        ControllerThread::new(node, store, Arc::clone(&status), is_alone)
    };
    let thread = ringlog_shard::run(listening_thread(controller), make).map_err(cannot_listen)?;
    let ControllerConfig { address, advertised, listener: name, .. } = controller;
    tracing::info!(%address, name, %advertised, "listening as a controller");
    Ok(Owned(Some(thread)))
}

/// `ringlog force-quorum`: makes a stopped controller the only voter of its cluster, if
/// `is_confirmed`. Returns what to tell the operator.
///
/// # Errors
/// The node is running or is no controller, or its metadata log cannot be used.
pub fn force_quorum(config: Config, clocks: Clocks, is_confirmed: bool) -> Result<String, String> {
    let controller = config.controller.clone();
    let controller = controller
        .ok_or("give the options with which the controller is started, such as --voters")?;
    let (Starting { config, data, lock: _lock, .. }, contents) =
        Starting::new(Config { http_listen: None, ..config }, clocks)?;
    let Contents { root, controller_steps, .. } =
        contents.ok_or("it is empty".to_string()).map_err(in_dir(&config))?;
    let Loaded { stored, image, repairs, .. } =
        Loaded::read(&data, &root).map_err(in_dir(&config))?;
    let (id, last) = (config.node_id, stored.log.last());
    let survivor = bootstrap::voter(
        id,
        root.directory,
        &controller.listener,
        controller.advertised.host_port(),
    );
    let work =
        force::sole_voter((clocks.wall_ms)(), &stored, image, survivor).map_err(in_dir(&config))?;
    let end = format!(
        "The metadata log of node {id} ends in epoch {} at offset {}.",
        last.epoch, last.offset
    );
    if !is_confirmed {
        return Ok(format!(
            "{end}\nNothing was changed. With --yes, this node becomes the only voter. Changes of \
             the metadata that it has missed are then lost, and the other voters must never start \
             again on their old data directories.\n"
        ));
    }
    run_steps(&data, &controller_steps).map_err(in_dir(&config))?;
    let written = repairs.carry_out(&data, &config).and_then(|mut store| store.write(work));
    written.map_err(|error| format!("{METADATA_DIR}: {error}")).map_err(in_dir(&config))?;
    Ok(format!(
        "{end}\nIt is now the only voter. Start it, and run `ringlog cluster status` before you \
         replace the other nodes.\n"
    ))
}

/// A process that is a controller and has no broker.
pub struct ControllerServer {
    thread: Owned<ControllerMessage>,
    starting: Starting,
}

impl ControllerServer {
    /// Starts the controller. With an empty data directory, this waits for the other controllers.
    ///
    /// # Errors
    /// What is in the way, and what to do about it.
    pub fn start(config: Config, clocks: Clocks) -> Result<ControllerServer, String> {
        let controller = config.controller.clone().ok_or("this node is not a controller")?;
        let (starting, mut contents) = Starting::new(config, clocks)?;
        if contents.is_none() {
            contents = Founding::begin(&starting, &controller)?.finish(&starting, true)?;
        }
        let thread = run(&starting, &controller, &contents.ok_or("the data directory is empty")?)?;
        let data_dir = starting.config.data_dir.display().to_string();
        tracing::info!(
            version = super::VERSION,
            node_id = starting.config.node_id,
            data_dir,
            "serving"
        );
        Ok(ControllerServer { thread, starting })
    }

    /// Returns a function that begins a clean stop, on any thread.
    pub fn stopper(&self) -> Box<dyn Fn() + Send + Sync> {
        let stop = self.thread.stopper();
        Box::new(move || stop())
    }

    /// Waits until the controller has stopped.
    ///
    /// # Errors
    /// Why it has stopped by itself.
    pub fn wait(self) -> Result<(), String> {
        self.thread.join()?;
        let status = self.starting.status.lock().controller.take().filter(|it| it.has_failed);
        status.and_then(|it| it.problem).map_or(Ok(()), Err)?;
        tracing::info!("stopped cleanly");
        Ok(())
    }
}
