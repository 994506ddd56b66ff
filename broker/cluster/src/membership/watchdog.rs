//! Finds out whether this broker [can write](WriteHealth) to each of its log directories, and if
//! not, which other brokers can.
//!
//! The other brokers are asked directly, with DescribeLogDirs, so this also works under Apache
//! controllers. An Apache broker counts as fit if it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringlog_dirs::blocking::disk_error;
use ringlog_dirs::log_dirs::{DOWN, LogDirs};
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::MetadataImage;
use ringlog_metadata::cluster::directories::FitBrokers;
use ringlog_metadata::cluster::write_health::{
    ClientDisconnection, SymptomTimers, WriteHealth, WriteProgress,
};
use ringlog_net::link::{LinkDestination, OutgoingLink};
use ringlog_partition::datadir::RESERVE;
use ringlog_shard::fs::DataDir;
use ringlog_shard::process::ThreadInfo;
use ringlog_shard::{CloseReason, ConnId, JobQueue, ShardSender};
use ringlog_storage::DiskErrorKind;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_wire::{Address, Uuid};

use crate::membership::handle::{
    ClusterHandle, ClusterNotice, MembershipMessage, MembershipReactor, TICK,
};

/// A broker that takes longer to answer does not count as fit.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another broker that is being asked.
struct ProbedPeer {
    link: OutgoingLink,
    is_fit: bool,
    unfit_dirs: Vec<Uuid>,
}

/// What is known about one log directory.
struct WatchedDisk {
    symptoms: SymptomTimers,
    is_probing: bool,
    /// The kernel's count of the device's writes at the last tick.
    device_writes: Option<u64>,
    write_health: WriteHealth,
}

/// The write health of this broker and of the others.
pub struct WriteHealthWatchdog {
    node_id: i32,
    /// By log directory.
    disks: Vec<WatchedDisk>,
    /// The number under which a disk's probe sends its pulses. The shards have the lower ones.
    probe: usize,
    threads: BTreeMap<ShardId, ThreadInfo>,
    peers: BTreeMap<i32, ProbedPeer>,
    disconnection: ClientDisconnection,
    /// Whether more partitions may be ready to be handed over before the next tick.
    pub has_news: bool,
}

impl WriteHealthWatchdog {
    pub fn new(node_id: i32, shards: usize, dirs: usize) -> WriteHealthWatchdog {
        let symptoms = || SymptomTimers::new(shards + 1);
        let disk = |_| WatchedDisk {
            symptoms: symptoms(),
            is_probing: false,
            device_writes: None,
            write_health: WriteHealth::Fit,
        };
        let disks = (0..dirs).map(disk).collect();
        WriteHealthWatchdog {
            node_id,
            disks,
            probe: shards,
            threads: BTreeMap::new(),
            peers: BTreeMap::new(),
            disconnection: ClientDisconnection::new(shards),
            has_news: false,
        }
    }

    /// The write health of each log directory.
    pub fn of_dirs(&self) -> impl Iterator<Item = WriteHealth> {
        self.disks.iter().map(|disk| disk.write_health)
    }

    /// The broker is as fit as its best directory.
    pub fn write_health(&self) -> WriteHealth {
        self.of_dirs().min_by_key(|it| *it as i8).unwrap_or_default()
    }

    /// Whether any directory cannot be written.
    pub fn has_problem(&self) -> bool {
        self.of_dirs().any(|it| it.problem().is_some())
    }

    /// Takes a shard's pulse.
    pub fn pulse(&mut self, shard: ShardId, thread: ThreadInfo, writes: &[WriteProgress]) {
        self.threads.insert(shard, thread);
        self.disconnection.pulse(shard);
        for (disk, writes) in self.disks.iter_mut().zip(writes) {
            disk.symptoms.pulse(shard.index(), *writes);
        }
    }

    /// Takes a probe's pulse.
    pub fn probed(&mut self, dir: DirIndex, writes: WriteProgress) {
        self.disks[dir].is_probing = false;
        self.disks[dir].symptoms.pulse(self.probe, writes);
    }

    /// Excuses the sources that cannot send a pulse because they wait for a busy disk.
    fn note_waits(&mut self, dirs: &LogDirs) {
        for (disk, log_dir) in self.disks.iter_mut().zip(&dirs.open) {
            // All of this broker's writes may wait behind those of the kernel or another process.
            let device_writes = log_dir.volume.completed_writes();
            if std::mem::replace(&mut disk.device_writes, device_writes) < device_writes {
                disk.symptoms.written();
            }
            disk.symptoms.waiting(self.probe);
        }
        // Nothing tells for which disk a thread waits, so all of them have to be alive.
        for (shard, thread) in &self.threads {
            let may_wait =
                |disk: &WatchedDisk| disk.symptoms.is_silent_beside_writes(shard.index());
            if self.disks.iter().all(may_wait) && thread.waits_for_disk() {
                for disk in &mut self.disks {
                    disk.symptoms.waiting(shard.index());
                }
            }
        }
    }

    /// A probe has met an error of the disk.
    pub fn probe_failed(&mut self, dirs: &LogDirs, dir: DirIndex, error: &io::Error) {
        self.disks[dir].is_probing = false;
        if self.disks[dir].symptoms.error(self.probe) {
            tracing::warn!(dir = dirs.open[dir].path, %error, "a probe of the disk has failed");
        }
    }

    /// Judges this broker, and probes its disks. `full` has the directories in which a log has
    /// failed for lack of space. Call it once a second.
    pub fn tick(
        &mut self,
        reactor: &mut MembershipReactor,
        dirs: &Arc<LogDirs>,
        image: &MetadataImage,
        full: &BTreeSet<DirIndex>,
    ) {
        let before = self.write_health();
        self.note_waits(dirs);
        // An idle broker writes nothing if no other broker or disk could take its place.
        let writes = image.brokers.len() > 1 || dirs.are_several();
        for (dir, (disk, log_dir)) in DirIndex::enumerate(self.disks.iter_mut().zip(&dirs.open)) {
            disk.write_health = disk.symptoms.tick(log_dir.space.is_full() || full.contains(&dir));
            log_dir.set_fit(disk.write_health == WriteHealth::Fit);
            // Without the probe, a disk that has nothing to write would look fit.
            if !disk.is_probing {
                disk.is_probing = true;
                let dirs = Arc::clone(dirs);
                let job = Box::new(move || match probe(&dirs.open[dir].data, writes) {
                    Err(error) if !is_shortage(&error) => {
                        MembershipMessage::ProbeFailed(dir, error)
                    }
                    Ok(()) if writes => MembershipMessage::Probed(dir, WriteProgress::Completed),
                    _ => MembershipMessage::Probed(dir, WriteProgress::Idle),
                });
                reactor.blocking_on_disk(log_dir.disk, JobQueue::Unordered, job);
            }
        }
        let write_health = self.write_health();
        match write_health.problem() {
            same if same == before.problem() => {}
            Some(why) => tracing::warn!(
                why,
                "this broker cannot write: it hands its partitions to the replicas that can"
            ),
            None => tracing::info!("this broker can write again"),
        }
        // If all directories are stalled, the cause may be a shard, and none is worse than another.
        for (own, log_dir) in self.of_dirs().zip(&dirs.open) {
            let is_down = own.is_down() && !write_health.is_down();
            let dir = &log_dir.path;
            match (log_dir.set_down(is_down), is_down) {
                (true, true) => tracing::error!(dir, "a log directory is offline: {DOWN}"),
                (true, false) => tracing::info!(dir, "a log directory takes records again"),
                (false, _) => {}
            }
        }
    }

    /// Closes the clients' connections if stuck shards would keep them waiting. Call it after
    /// [`WriteHealthWatchdog::tick`]. Returns how many it has closed.
    pub fn disconnect_clients(
        &mut self,
        shards: &ShardSender<ClusterNotice>,
        image: &MetadataImage,
    ) -> usize {
        let can_leave = self.write_health().is_down() && !self.fit_brokers().is_empty();
        let led_partitions = can_leave.then(|| {
            let partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
            partitions.filter(|partition| partition.leader == self.node_id).count()
        });
        let Some(stuck) = self.disconnection.tick(led_partitions) else { return 0 };
        let connections = shards.disconnect_clients(&stuck);
        tracing::warn!(
            stuck_shards = stuck.len(),
            connections,
            "this broker has closed its connections, so that its clients find the new leaders"
        );
        connections
    }

    /// Asks each other broker once a second, for as long as this one cannot write.
    pub fn poll(
        &mut self,
        reactor: &mut MembershipReactor,
        cluster: &ClusterHandle,
        image: &MetadataImage,
    ) {
        let asks = self.has_problem();
        if asks {
            let new = || ProbedPeer {
                link: OutgoingLink::to_broker("fitness", self.node_id),
                is_fit: false,
                unfit_dirs: Vec::new(),
            };
            for id in image.brokers.keys().filter(|id| **id != self.node_id) {
                self.peers.entry(*id).or_insert_with(new);
            }
        }
        self.peers.retain(|id, ProbedPeer { link, is_fit, .. }| {
            let broker = image.brokers.get(id).filter(|it| asks && it.is_active());
            let endpoint = broker.and_then(|it| it.endpoint(&cluster.settings.listener));
            let address = endpoint.map(|it| Address { host: it.host.clone(), port: it.port });
            link.set_destination(
                reactor,
                address.map(|at| LinkDestination::node(at, &image.cluster_id, *id)),
            );
            *is_fit &= endpoint.is_some();
            if link.poll(reactor, &cluster.resolver, endpoint.is_some()) {
                link.send(reactor, &describe_log_dirs::API, TIMEOUT, |_| {
                    DescribeLogDirsRequest::default()
                });
            }
            asks || !link.is_down()
        });
    }

    /// The other brokers whose last answer was that they can write.
    pub fn fit_brokers(&self) -> FitBrokers {
        let fit = self.peers.iter().filter(|(_, peer)| peer.is_fit);
        fit.map(|(id, peer)| (*id, peer.unfit_dirs.clone())).collect()
    }

    /// The links to the other brokers.
    pub fn links(&self) -> impl Iterator<Item = &OutgoingLink> {
        self.peers.values().map(|peer| &peer.link)
    }

    /// Whether `conn` belongs to one of those links.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.links().any(|link| link.owns(conn))
    }

    /// Takes bytes from another broker.
    pub fn received(&mut self, reactor: &mut MembershipReactor, conn: ConnId, bytes: &[u8]) {
        let Some(peer) = self.peers.values_mut().find(|it| it.link.owns(conn)) else { return };
        let Some(response) = peer.link.received(reactor, bytes) else { return };
        let outcome = peer.link.decode::<_, DescribeLogDirsResponse>(reactor, &response);
        let is_fit = outcome
            .as_ref()
            .is_some_and(|it| WriteHealth::of_code(it.write_health) == WriteHealth::Fit);
        self.has_news |= is_fit != std::mem::replace(&mut peer.is_fit, is_fit);
        peer.unfit_dirs = outcome.unwrap_or_default().unfit_dirs;
        peer.link.pause(reactor.now() + TICK);
    }

    /// The connection to another broker has ended.
    pub fn closed(&mut self, reactor: &mut MembershipReactor, conn: ConnId, why: CloseReason) {
        if let Some(peer) = self.peers.values_mut().find(|it| it.link.owns(conn)) {
            peer.link.closed(reactor.now(), why);
            peer.is_fit = false;
        }
    }
}

/// Reads a block from a log directory's disk, and if it `writes`, writes one too. This blocks.
fn probe(data: &DataDir, writes: bool) -> io::Result<()> {
    // The read also keeps the reserve from being created where a disk was unmounted.
    data.forget(META_PROPERTIES)?;
    data.read_at(META_PROPERTIES, 0, &mut [0])?;
    if writes {
        data.write_at(RESERVE, 0, &[0])?;
        data.write_back(RESERVE)?;
    }
    Ok(())
}

/// Whether an error can also occur on a disk that works.
fn is_shortage(error: &io::Error) -> bool {
    matches!(disk_error(error).kind, DiskErrorKind::NoSpace | DiskErrorKind::NoDescriptors)
}
