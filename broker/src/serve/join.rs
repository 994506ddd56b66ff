//! The start of a broker: the membership thread registers it and fetches the metadata,
//! and only then is the data directory formatted or opened. One that is refused stays as it was.
//!
//! If the node is a controller too, its controller starts first, because the broker may need it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail};
use ringlog_api::topology;
use ringlog_cluster::controller::ControllerMessage;
use ringlog_cluster::membership::handle::{ClusterHandle, MembershipMessage};
use ringlog_cluster::membership::{MembershipError, MembershipStart, MembershipThread};
use ringlog_config::{Config, random_uuid};
use ringlog_metadata::cluster::admission;
use ringlog_metadata::cluster::membership::BrokerLifecycle;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_metadata::{MetadataImage, features, ids};
use ringlog_metrics::status::{ControllerOutage, SharedStatus};
use ringlog_net::own_controller::OwnController;
use ringlog_partition::datadir;
use ringlog_partition::datadir::{DataDirIdentity, RootFiles};
use ringlog_shard::ShardConfig;
use ringlog_shard::fs::{DataDir, FileLock};
use ringlog_wire::Uuid;
use ringlog_wire::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};

use super::controller::{self, FoundingController, OwnedThread, thread_config};
use super::inspect::{DataDirContents, applicant};
use super::log_dirs::AdditionalLogDirs;
use super::root_files::read_root;
use super::steps::run_steps;
use super::{Clocks, Server, StartingBroker, in_dir};

const ENDED: &str = "the membership thread has ended";

/// How long `ringlog check` tries to reach a controller. It waits on while metadata arrives.
const DRY_RUN_WAIT: Duration = Duration::from_secs(5);

type Reports = Receiver<Result<Arc<MetadataImage>, MembershipError>>;

/// The process that registers as a broker. A dry run has none.
#[derive(Default)]
struct BrokerProcess {
    incarnation_id: Uuid,
    /// The controller that runs in the same process.
    controller: Option<OwnController>,
}

/// The membership thread and the controller of this process. Both stop when this is dropped.
pub(super) struct MembershipHandle {
    thread: OwnedThread<MembershipMessage>,
    /// Behind a lock only so that threads can share a [`Server`].
    reports: Mutex<Reports>,
    /// The membership thread stops it when the broker has left.
    controller: Option<OwnedThread<ControllerMessage>>,
    /// This is the last field, so that it is released after both threads have ended.
    lock: Arc<FileLock>,
}

impl MembershipHandle {
    fn reports(&mut self) -> &Reports {
        self.reports.get_mut().expect("it is never locked")
    }

    /// The lock of the data directory.
    pub(super) fn lock(&self) -> Arc<FileLock> {
        Arc::clone(&self.lock)
    }

    /// Waits for the end of both threads. The error is why the broker had to stop.
    pub(super) fn join(mut self) -> anyhow::Result<()> {
        self.thread.join()?;
        self.controller.as_mut().map_or(Ok(()), OwnedThread::join)?;
        for report in self.reports().try_iter() {
            report?;
        }
        Ok(())
    }
}

/// A membership thread that has just been started.
struct StartedMembership {
    thread: OwnedThread<MembershipMessage>,
    reports: Reports,
    cluster: Arc<ClusterHandle>,
    /// The id of the data directory, which is new for a blank one.
    directory: Uuid,
}

/// A broker that waits for the controllers.
pub struct JoiningNode {
    /// `None` once it serves or has failed.
    starting: Option<StartingBroker>,
    /// Present while this node's controller does not know its cluster.
    founding: Option<FoundingController>,
    /// Present from then on.
    registering: Option<RegisteringBroker>,
}

/// A broker whose membership thread runs.
struct RegisteringBroker {
    membership: MembershipHandle,
    /// `None` for a blank directory.
    root: Option<RootFiles>,
    directory: Uuid,
    cluster: Arc<ClusterHandle>,
}

/// Takes the data directory and begins to contact the controllers.
///
/// # Errors
/// One sentence: what is in the way, and what to do about it.
pub fn join(config: Config, clocks: Clocks) -> anyhow::Result<JoiningNode> {
    let (starting, mut contents) = StartingBroker::new(config, clocks)?;
    let alone = starting.config.controller.as_ref().filter(|_| starting.config.is_own_quorum());
    if let (Some(own), None) = (alone, &contents) {
        contents = controller::format_alone(&starting, own)?;
    }
    let (founding, registering) = match (&starting.config.controller, contents) {
        (Some(own), None) => (Some(FoundingController::begin(&starting, own)?), None),
        (_, contents) => (None, Some(RegisteringBroker::begin(&starting, contents)?)),
    };
    Ok(JoiningNode { starting: Some(starting), founding, registering })
}

impl RegisteringBroker {
    fn begin(
        starting: &StartingBroker,
        contents: Option<DataDirContents>,
    ) -> anyhow::Result<RegisteringBroker> {
        let StartingBroker { config, data, additional, status, lock, .. } = starting;
        let incarnation = random_uuid();
        let own = config.controller.as_ref().zip(contents.as_ref());
        let run = |(own, contents)| controller::run(starting, own, contents, incarnation);
        let controller = own.map(run).transpose()?;
        let handle = controller.as_ref().zip(own).map(|(thread, (own, _))| thread.handle(own));
        let StartedMembership { thread, reports, cluster, directory } = start_membership(
            config,
            data,
            additional,
            contents.as_ref(),
            status,
            Some(BrokerProcess { incarnation_id: incarnation, controller: handle }),
        )?;
        let reports = Mutex::new(reports);
        let lock = Arc::clone(lock);
        let membership = MembershipHandle { thread, reports, controller, lock };
        Ok(RegisteringBroker { membership, root: contents.map(|it| it.root), directory, cluster })
    }

    fn open_directory(
        &mut self,
        starting: &StartingBroker,
        image: &MetadataImage,
    ) -> anyhow::Result<RootFiles> {
        let data = &starting.data;
        let node_id = starting.config.node_id;
        let Some(root) = self.root.take() else {
            let identity = DataDirIdentity {
                cluster_id: image.cluster_id.to_string(),
                directory: self.directory,
            };
            run_steps(data, &datadir::member_format_steps(node_id, identity))?;
            tracing::info!(cluster_id = &*image.cluster_id, "formatted a new data directory");
            return read_root(data, &starting.config);
        };
        run_steps(data, &root.steps)?;
        Ok(root)
    }
}

/// Fetches the cluster's metadata and decides whether the broker may join, without registering it.
/// Returns the warnings. A lack of controllers is one of them, because a start would wait.
///
/// # Errors
/// Why the broker may not join.
pub(super) fn dry_run(
    config: &Config,
    data: &DataDir,
    additional: &AdditionalLogDirs,
    contents: Option<&DataDirContents>,
) -> anyhow::Result<Vec<String>> {
    let status = Arc::<SharedStatus>::default();
    let membership = start_membership(config, data, additional, contents, &status, None)?;
    loop {
        match membership.reports.recv_timeout(DRY_RUN_WAIT) {
            Ok(image) => {
                let image = image?;
                return Ok(admission::warnings(&image, config.node_id, config.has_bucket()));
            }
            Err(RecvTimeoutError::Disconnected) => bail!(ENDED),
            Err(RecvTimeoutError::Timeout) => {}
        }
        if let Some(ControllerOutage { last_tried, why }) = &status.lock().controller_outage {
            return Ok(vec![format!(
                "the cluster was NOT checked, because no active controller can be reached (last \
                 tried {last_tried}: {why}). A start would wait for one"
            )]);
        }
    }
}

/// Starts the membership thread. `process` has the broker's incarnation id and the controller of
/// its process. Without it, the thread only makes a dry run of a start.
fn start_membership(
    config: &Config,
    data: &DataDir,
    additional: &AdditionalLogDirs,
    contents: Option<&DataDirContents>,
    status: &Arc<SharedStatus>,
    process: Option<BrokerProcess>,
) -> anyhow::Result<StartedMembership> {
    let settings = config.cluster.clone();
    let root = contents.map(|it| &it.root);
    let cluster_id = root.map(|root| &root.cluster_id).or(config.cluster_id.as_ref());
    let cluster_id = cluster_id.or(additional.cluster_id()).cloned();
    let directory = root.map_or_else(|| ids::draw(&mut random_uuid, |_| false), |it| it.directory);
    let applicant = applicant(config, directory, contents, additional);
    let is_dry_run = process.is_none();
    let BrokerProcess { incarnation_id, controller } = process.unwrap_or_default();

    // A directory that a registration leaves out counts as replaced, and its replicas as empty. So
    // an absent one is registered, and then reported as offline.
    let absent: Vec<_> = additional.missing.iter().map(|it| it.id).collect();
    // Only the marker of a clean stop names a broker epoch.
    let previous_epoch = additional.clean_epoch(config, root);
    let registration = BrokerRegistrationRequest {
        incarnation_id,
        previous_broker_epoch: previous_epoch.unwrap_or(-1),
        ..registration(config, [&applicant.directories[..], &absent].concat())
    };
    let interval_ms = settings.heartbeat_interval_ms;

    let placement = ShardPlacement::new(config.node_id, config.shards);
    let cluster = Arc::new(ClusterHandle::new(settings, controller, placement));
    let (report, reports) = channel();
    let start = MembershipStart {
        cluster: Arc::clone(&cluster),
        node_id: config.node_id,
        shards: config.shards,
        directory,
        log_dirs: applicant.directories.clone(),
        statics: config.statics.clone(),
        cluster_id,
        status: Arc::clone(status),
        data: data.clone(),
        applicant: Some(Arc::new(applicant)),
        is_dry_run,
        retention_reports: contents.map(|it| it.retention_reports.clone()).unwrap_or_default(),
        // The leader would take a fetch with a voter's ids for that voter's acknowledgement.
        is_controller: config.controller.is_some() || contents.is_some_and(|it| it.was_controller),
        has_bucket: config.has_bucket(),
        reports: report,
    };
    let login = config.cluster.broker_login.as_ref().and_then(|it| it.scram_user());
    let scram_user = login.map(|(name, _)| name.to_string());
    let make = move |_| {
        let mut membership = BrokerLifecycle::new(registration.clone(), interval_ms);
        membership.offline_dirs.clone_from(&absent);
        membership.scram_user.clone_from(&scram_user);
        MembershipThread::new(start.clone(), membership)
    };
    let threads =
        ShardConfig { disks: config.log_dirs.len(), ..thread_config(config, "membership") };
    let thread = ringlog_shard::run(threads, make)?;
    cluster.attach(thread.remote());
    Ok(StartedMembership { thread: OwnedThread::new(thread), reports, cluster, directory })
}

fn registration(config: &Config, log_dirs: Vec<Uuid>) -> BrokerRegistrationRequest {
    // An operator who has chosen an interval for heartbeats gets that interval.
    let is_fast = !config.statics.contains_key("broker.heartbeat.interval.ms");
    let ranges = features::supported().into_iter().chain([
        features::log_ends(),
        features::marker_sender(),
        features::mirrors(),
    ]);
    let ranges = ranges.chain((!config.has_bucket()).then(features::no_bucket));
    let features = ranges.chain(is_fast.then(features::fast_heartbeats)).map(Feature::from);
    let listeners = topology::endpoints(config).into_iter().map(|endpoint| Listener {
        name: endpoint.name,
        host: endpoint.host,
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    BrokerRegistrationRequest {
        broker_id: config.node_id,
        listeners: listeners.collect(),
        features: features.collect(),
        rack: config.rack.clone(),
        log_dirs,
        ..BrokerRegistrationRequest::default()
    }
}

impl JoiningNode {
    /// Waits, for as long as it takes, until the broker is registered. Then opens its logs.
    ///
    /// # Errors
    /// Why the broker cannot be a member of the cluster, or cannot use its directory.
    pub fn wait(mut self) -> anyhow::Result<Server> {
        self.advance(true)?.context(ENDED)
    }

    /// Like [`JoiningNode::wait`], but returns `None` instead of waiting.
    ///
    /// # Errors
    /// As [`JoiningNode::wait`].
    pub fn poll(&mut self) -> anyhow::Result<Option<Server>> {
        self.advance(false)
    }

    fn advance(&mut self, may_block: bool) -> anyhow::Result<Option<Server>> {
        let starting = self.starting.as_ref().context(ENDED)?;
        if let Some(founding) = &mut self.founding {
            let Some(contents) = founding.finish(starting, may_block)? else { return Ok(None) };
            self.founding = None;
            self.registering = Some(RegisteringBroker::begin(starting, Some(contents))?);
        }
        let reports = self.registering.as_mut().context(ENDED)?.membership.reports();
        let report = match reports.try_recv() {
            Err(TryRecvError::Empty) if may_block => reports.recv().ok(),
            Err(TryRecvError::Empty) => return Ok(None),
            report => report.ok(),
        };
        let image = report.context(ENDED)??;
        let (starting, mut it) =
            self.starting.take().zip(self.registering.take()).context(ENDED)?;
        let root = it.open_directory(&starting, &image).map_err(in_dir(&starting.config))?;
        starting.serve(root, &image, it.cluster, it.membership).map(Some)
    }
}
