//! The start of a broker in a cluster: the control thread registers it and fetches the metadata,
//! and only then is the data directory formatted or opened. One that is refused stays as it was.

use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_machines::cluster::membership::Membership;
use ringlog_machines::datadir::{self, Identity, Root};
use ringlog_machines::metadata::{Image, features, ids};
use ringlog_shard::{Handle, Host, ShardConfig};
use ringlog_wire::Uuid;
use ringlog_wire::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};

use super::{Clocks, Server, Starting, in_dir, read_root, run_steps};
use crate::api::topology;
use crate::config::Config;
use crate::node::{Cluster, Control, ControlStart, ControlThread, random_uuid};

const ENDED: &str = "the control thread has ended";

type Reports = Receiver<Result<Arc<Image>, String>>;

/// The control thread, which stops when this is dropped.
pub(super) struct ControlHandle {
    thread: Option<Handle<Control>>,
    /// Behind a lock only so that threads can share a [`Server`].
    reports: Mutex<Reports>,
}

impl ControlHandle {
    fn reports(&mut self) -> &Reports {
        self.reports.get_mut().expect("it is never locked")
    }

    /// Waits for its end. The error is why it has stopped the broker.
    pub(super) fn join(mut self) -> Result<(), String> {
        self.thread
            .take()
            .map_or(Ok(()), Handle::join)
            .map_err(|error| format!("{ENDED}: {error}"))?;
        self.reports().try_iter().try_for_each(|report| report.map(drop))
    }
}

impl Drop for ControlHandle {
    fn drop(&mut self) {
        self.thread.iter().for_each(Handle::stop);
    }
}

/// A broker that waits for the controllers.
pub struct Joining {
    /// `None` once it serves or has failed.
    waiting: Option<(Starting, ControlHandle)>,
    /// `None` for a blank directory.
    root: Option<Root>,
    directory: Uuid,
    cluster: Arc<Cluster>,
}

/// Takes the data directory and begins to contact the controllers of `--join`.
///
/// # Errors
/// One sentence: what is in the way, and what to do about it.
pub fn join(config: Config, clocks: Clocks) -> Result<Joining, String> {
    let settings = config.cluster.clone().ok_or("--join: it is missing")?;
    let starting = Starting::new(config, clocks)?;
    let Starting { config, data, .. } = &starting;
    let root = (!starting.is_blank).then(|| read_root(data, config));
    let root = root.transpose().map_err(in_dir(config))?;
    let found = root.as_ref().map(|root| &root.cluster_id);
    let cluster_id = found.or(config.cluster_id.as_ref()).cloned();
    let directory =
        root.as_ref().map_or_else(|| ids::draw(&mut random_uuid, |_| false), |it| it.directory);

    // Only the marker of a clean stop names a broker epoch.
    let previous_epoch = root.as_ref().and_then(|root| root.clean);
    let registration = BrokerRegistrationRequest {
        previous_broker_epoch: previous_epoch.unwrap_or(-1),
        ..registration(config, directory)
    };
    let interval_ms = settings.heartbeat_interval_ms;

    let (cluster, (report, reports)) = (Arc::new(Cluster::new(settings)), channel());
    let start = ControlStart {
        cluster: Arc::clone(&cluster),
        node_id: config.node_id,
        shards: config.shards,
        directory,
        cluster_id,
        status: Arc::clone(&starting.status),
        reports: report,
    };
    let make = move |_| {
        ControlThread::new(start.clone(), Membership::new(registration.clone(), interval_ms))
    };
    let thread = ringlog_shard::run(thread_config(), make).map_err(|error| error.to_string())?;
    cluster.attach(thread.remote());
    let control = ControlHandle { thread: Some(thread), reports: Mutex::new(reports) };
    Ok(Joining { waiting: Some((starting, control)), root, directory, cluster })
}

/// The control thread has four connections and no logs, and never spins.
fn thread_config() -> ShardConfig {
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

fn registration(config: &Config, directory: Uuid) -> BrokerRegistrationRequest {
    let features = features::supported_as_broker().into_iter().map(|range| Feature {
        name: range.name,
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    let listeners = topology::endpoints(config).into_iter().map(|endpoint| Listener {
        name: endpoint.name,
        host: endpoint.host,
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    BrokerRegistrationRequest {
        broker_id: config.node_id,
        incarnation_id: random_uuid(),
        listeners: listeners.collect(),
        features: features.collect(),
        rack: config.rack.clone(),
        log_dirs: vec![directory],
        ..BrokerRegistrationRequest::default()
    }
}

impl Joining {
    /// Waits, for as long as it takes, until the broker is registered. Then opens its logs.
    ///
    /// # Errors
    /// Why the broker cannot be a member of the cluster, or cannot use its directory.
    pub fn wait(mut self) -> Result<Server, String> {
        let image = self.waiting.as_mut().ok_or(ENDED)?.1.reports().recv().map_err(|_| ENDED)??;
        self.serve(&image)
    }

    /// Like [`Joining::wait`], but returns `None` instead of waiting.
    ///
    /// # Errors
    /// As [`Joining::wait`].
    pub fn poll(&mut self) -> Result<Option<Server>, String> {
        match self.waiting.as_mut().ok_or(ENDED)?.1.reports().try_recv() {
            Err(TryRecvError::Empty) => Ok(None),
            report => self.serve(&report.map_err(|_| ENDED)??).map(Some),
        }
    }

    fn serve(&mut self, image: &Arc<Image>) -> Result<Server, String> {
        let (starting, control) = self.waiting.take().ok_or(ENDED)?;
        let root = self.open_directory(&starting, image).map_err(in_dir(&starting.config))?;
        let server = starting.serve(root, image, None, Some(Arc::clone(&self.cluster)))?;
        Ok(Server { control: Some(control), ..server })
    }

    fn open_directory(&mut self, starting: &Starting, image: &Image) -> Result<Root, String> {
        let (data, node_id) = (&starting.data, starting.config.node_id);
        let Some(root) = self.root.take() else {
            let identity =
                Identity { cluster_id: image.cluster_id.to_string(), directory: self.directory };
            run_steps(data, &datadir::member_format_steps(node_id, identity))?;
            tracing::info!(cluster_id = &*image.cluster_id, "formatted a new data directory");
            return read_root(data, &starting.config);
        };
        run_steps(data, &root.steps)?;
        Ok(root)
    }
}
