//! What all shards of a process share. Nothing in it is locked on the data path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use ringlog_cluster::membership::handle::ClusterHandle;
use ringlog_config::{Config, MirrorLogins};
use ringlog_coordinators::share::session::ShareSessions;
use ringlog_dirs::log_dirs::LogDirs;
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::throttle::ReplicationThrottle;
use ringlog_metadata::mirror::Mirror;
use ringlog_metadata::placement::balance::ShardWork;
use ringlog_metadata::quota::QuotaBuckets;
use ringlog_metrics::ShardSnapshot;
use ringlog_metrics::bucket::BucketTraffic;
use ringlog_metrics::limiter::CommonLogLines;
use ringlog_metrics::offline::OfflinePartitions;
use ringlog_metrics::outcomes::RequestFailures;
use ringlog_metrics::status::{HealthFindings, ProcessStatus, SharedStatus};
use ringlog_net::connections::ConnectionQuotas;
use ringlog_net::resolver::ListenerSecurity;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::replica::catch_up::CatchUpWindows;
use ringlog_shard::blocking::Thread;
use ringlog_storage::producer::ProducerHistory;
use ringlog_store::LocalReplica;

use crate::memory::congestion::CongestedTopics;
use crate::memory::loans::MemoryLoans;

/// The state of the process.
pub struct ProcessState {
    /// The configuration.
    pub config: Config,
    /// When the first shard has started, in milliseconds of the steady clock.
    pub started_ms: OnceLock<i64>,
    /// What the shards share with the membership thread.
    pub cluster: Arc<ClusterHandle>,
    /// What `/health` and `/metrics` show beside the shards' own figures.
    pub status: Arc<SharedStatus>,
    /// Judges this many shards as `/health` does, from the snapshots of those that have answered.
    pub diagnose: fn(usize, Vec<ShardSnapshot>, ProcessStatus) -> HealthFindings,
    /// The requests that keep failing. A shard adds to them once a second.
    pub outcomes: Mutex<RequestFailures>,
    /// The log directories.
    pub dirs: Arc<LogDirs>,
    /// The connections of all shards, and their limits.
    pub connections: ConnectionQuotas,
    /// The use of quotas. A connection keeps its buckets, and records its use without this lock.
    pub quota_buckets: Mutex<QuotaBuckets>,
    /// The balancing of the shards.
    pub balance: Mutex<SharedBalance>,
    /// The memory that the shards lend each other.
    pub loans: MemoryLoans,
    /// What the shards are short of.
    pub pressure: ResourcePressure,
    /// How much the shards may push to each follower's replicas that are not in sync.
    pub catch_up: CatchUpWindows,
    /// Which shard logs each problem that all shards have.
    pub common_lines: CommonLogLines,
    /// How many shards are in a round of compaction.
    pub cleaning_shards: AtomicUsize,
    /// The partitions that take no writes.
    pub offline: Arc<OfflinePartitions>,
    /// How many shards may still forward records to other shards. A shutdown waits for this to
    /// reach 0.
    pub answering: AtomicUsize,
    /// The state of tiered storage.
    pub tier: SharedTier,
    /// What the shards share for mirrors.
    pub mirrors: SharedMirrors,
    /// The producer ids that the logs knew at the start, although the metadata had not given them
    /// out. There are such ids after the metadata was restored from a backup.
    pub taken_producer_ids: BTreeSet<i64>,
    /// The share sessions. A connection keeps its session, and uses it without the table's lock.
    pub share_sessions: ShareSessions,
    /// The logs that each shard hands over when it stops.
    pub stopped: Mutex<Vec<StoppedShard>>,
}

impl ProcessState {
    /// Locks the outcomes of requests.
    pub fn outcomes(&self) -> MutexGuard<'_, RequestFailures> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state of the balancing.
    pub fn balance(&self) -> MutexGuard<'_, SharedBalance> {
        self.balance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the table of quota buckets.
    pub fn buckets(&self) -> MutexGuard<'_, QuotaBuckets> {
        self.quota_buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the shards share to move partitions between them.
#[derive(Debug, Default)]
pub struct SharedBalance {
    /// Each shard's last measurement, with the steady clock's milliseconds at its beginning.
    pub measured: BTreeMap<ShardId, (i64, ShardWork)>,
    /// Whether a handover is under way. No shard ends meanwhile.
    pub is_moving: bool,
    /// Whether any shard has begun to stop. No handover begins after that.
    pub is_stopping: bool,
}

/// What the shards tell each other about their shortages, because one shard's clients use the
/// memory of the others.
#[derive(Debug, Default)]
pub struct ResourcePressure {
    /// The topics whose producers have to wait.
    pub congestion: CongestedTopics,
    /// How many batches are being checked on helper threads.
    pub checks: AtomicUsize,
    /// How many shards had too little free memory in their pool in the last tick.
    pub short_shards: AtomicUsize,
    /// How many of them could not read or append at all.
    pub starved_shards: AtomicUsize,
}

/// Reads the TLS and the login for the source of a mirror. It blocks.
type ReadSecurity = fn(&MirrorLogins, &Mirror) -> Result<ListenerSecurity, String>;

/// What the shards share for mirrors.
pub struct SharedMirrors {
    pub(crate) read_security: ReadSecurity,
    /// The thread that runs the mirrors' agents. It sleeps while the cluster has no mirror.
    pub agents: OnceLock<Thread>,
    throttles: Mutex<BTreeMap<String, Weak<ReplicationThrottle>>>,
}

impl SharedMirrors {
    /// The state of a node that has no mirror yet.
    pub fn new(read_security: ReadSecurity) -> SharedMirrors {
        SharedMirrors { read_security, agents: OnceLock::new(), throttles: Mutex::default() }
    }

    /// The token bucket that enforces the rate of the mirror `name` on this broker.
    pub(crate) fn throttle(&self, name: &str) -> Arc<ReplicationThrottle> {
        let mut throttles = self.throttles.lock().unwrap_or_else(PoisonError::into_inner);
        throttles.retain(|_, throttle| throttle.strong_count() > 0);
        let throttle = throttles.get(name).and_then(Weak::upgrade).unwrap_or_default();
        throttles.insert(name.into(), Arc::downgrade(&throttle));
        throttle
    }
}

/// What the shards share for tiered storage.
#[derive(Debug, Default)]
pub struct SharedTier {
    /// 0 stands for a generation that is not known.
    generation: AtomicU32,
    /// Counts the requests to the bucket.
    pub traffic: Arc<BucketTraffic>,
    /// Enforces `remote.log.manager.copy.max.bytes.per.second`.
    pub upload_throttle: ReplicationThrottle,
    /// Enforces `remote.log.manager.fetch.max.bytes.per.second`.
    pub download_throttle: ReplicationThrottle,
}

impl SharedTier {
    /// The generation with which this cluster owns the bucket, from 1. Until it is known, the
    /// broker neither reads nor writes any partition's objects.
    pub fn generation(&self) -> Option<u32> {
        Some(self.generation.load(Ordering::Relaxed)).filter(|generation| *generation > 0)
    }

    /// Lets the shards use the bucket. `None` after a generation stops them for good.
    pub fn set_generation(&self, generation: Option<u32>) {
        self.generation.store(generation.unwrap_or(0), Ordering::Relaxed);
    }
}

/// The logs of a shard that has stopped.
pub struct StoppedShard {
    /// The logs that are still to be closed. They have no operation in flight.
    pub(crate) open: Vec<LocalReplica>,
    pub(crate) unopened: Vec<ClosedLog>,
}

/// One log that was closed, or could not be.
#[derive(Clone, Debug)]
pub struct ClosedLog {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The offsets to write to the checkpoint files.
    pub end: PartitionEnd,
    /// Whether everything is on disk as a clean stop leaves it.
    pub clean: bool,
    /// Whether acknowledged records of the log are only in a journal.
    pub needs_journal: bool,
    /// The producer history that the log's producer snapshot does not contain.
    pub history: Option<ProducerHistory>,
}
