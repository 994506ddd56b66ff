//! What the shards of a broker share with its membership thread.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ringlog_api::outcome::{EnvelopedRequest, ForwardFailure};
use ringlog_config::cluster::ClusterConfig;
use ringlog_dirs::log_dirs::LogDirs;
use ringlog_ids::DirIndex;
use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::cluster::throttle::ReplicationThrottle;
use ringlog_metadata::cluster::write_health::WriteProgress;
use ringlog_metadata::placement::ShardPlacement;
use ringlog_metadata::{MetadataDelta, MetadataImage, TopicPartition};
use ringlog_metrics::offline::OfflinePartitions;
use ringlog_net::own_controller::{BrokerMessage, OwnController};
use ringlog_net::resolver::AddressResolver;
use ringlog_partition::replica::IsrChange;
use ringlog_partition::slab::ForwardKey;
use ringlog_shard::{ShardId, ShardSender};
use ringlog_wire::api::broker_heartbeat::{LogEnd, PartitionUsage};

/// The interval of the membership thread's housekeeping, and of its retries.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The membership thread's ring and clocks.
pub type MembershipReactor = ringlog_shard::Reactor<MembershipMessage>;

/// A client's request on its way to the controller.
pub struct ForwardedRequest {
    /// The shard that has the client's connection.
    pub shard: ShardId,
    /// The key under which that shard waits for the response.
    pub key: ForwardKey,
    /// The request in its envelope.
    pub wrapped: EnvelopedRequest,
}

/// A message from the membership thread to a shard.
pub enum ClusterNotice {
    /// The controller has allocated this block of producer ids to the shard.
    ProducerIds(Range<i64>),
    /// The cluster's metadata has changed.
    Delta(Arc<MetadataDelta>),
    /// The broker is unfenced for the first time, and every shard knows it. Serve clients.
    Ready,
    /// The retention check of the other brokers' settings has changed which deletions are held
    /// back.
    Holds(Arc<RetentionHolds>),
    /// The controller has refused a leader's proposal.
    IsrChangeRefused(TopicPartition, IsrChange),
    /// The request that was forwarded under this key, and the controller's response to it.
    Forwarded(ForwardKey, Box<EnvelopedRequest>, Result<Vec<u8>, ForwardFailure>),
    /// Write what is dirty, close the logs, and stop.
    Stop,
}

/// A message for the membership thread.
pub enum MembershipMessage {
    /// The shards have started.
    Serve {
        /// Posts messages to the shards.
        shards: ShardSender<ClusterNotice>,
        /// The replicas that this broker cannot serve.
        offline: Arc<OfflinePartitions>,
        /// The log directories, in the order of their registered ids.
        dirs: Arc<LogDirs>,
        /// False if a log lacks records that it was known to have.
        is_intact: bool,
        /// The function to call when the shards begin to serve clients.
        on_ready: Box<dyn FnOnce() + Send>,
    },
    /// A shard has applied the last delta.
    DeltaApplied,
    /// A shard is running.
    Pulse {
        /// The shard.
        shard: ShardId,
        /// Its thread.
        thread: ringlog_shard::process::ThreadInfo,
        /// What has become of its writes since its last pulse, by log directory.
        writes: Vec<WriteProgress>,
    },
    /// The probe of this log directory has ended.
    Probed(DirIndex, WriteProgress),
    /// The probe of this log directory has met an error of the disk.
    ProbeFailed(DirIndex, std::io::Error),
    /// A replica is in another log directory now.
    Moved(TopicPartition),
    /// A leader proposes a new ISR.
    ChangeIsr(TopicPartition, IsrChange),
    /// Where a log ends whose partition has no leader.
    LogEnd(LogEnd),
    /// What the controller needs to know about a shard to balance the cluster.
    Usage {
        /// The shard's number.
        shard: ShardId,
        /// The partitions that it leads.
        partitions: Vec<PartitionUsage>,
    },
    /// This shard needs a block of producer ids.
    WantProducerIds(ShardId),
    /// A client's request for the controller.
    Forward(ForwardedRequest),
    /// The helper thread has written the file of the retention check.
    RetentionReportsSaved(io::Result<()>),
    /// Stop the shards at once, and exit with this reason.
    Fail(String),
    /// Hand the leaderships over, then stop the shards.
    Stop,
}

/// The process's membership in its cluster. A single node is a cluster of one.
pub struct ClusterHandle {
    /// The settings for connections to controllers and to other brokers.
    pub settings: ClusterConfig,
    /// Finds the addresses of other nodes.
    pub resolver: AddressResolver,
    /// Which shard owns each partition.
    pub placement: Arc<ShardPlacement>,
    /// Limits the bytes of throttled replicas that this broker sends.
    pub leader_throttle: ReplicationThrottle,
    /// Limits the bytes of throttled replicas that this broker fetches.
    pub follower_throttle: ReplicationThrottle,
    membership: OnceLock<ShardSender<MembershipMessage>>,
    broker_epoch: AtomicI64,
    stalled_image: Mutex<Option<Arc<MetadataImage>>>,
}

impl ClusterHandle {
    /// Builds the state of an unregistered broker. `own` is the controller of its process.
    pub fn new(
        settings: ClusterConfig,
        own: Option<OwnController>,
        placement: ShardPlacement,
    ) -> ClusterHandle {
        ClusterHandle {
            resolver: AddressResolver::new(&settings, own),
            settings,
            placement: Arc::new(placement),
            leader_throttle: ReplicationThrottle::default(),
            follower_throttle: ReplicationThrottle::default(),
            membership: OnceLock::new(),
            broker_epoch: AtomicI64::new(-1),
            stalled_image: Mutex::default(),
        }
    }

    /// The membership thread has started.
    pub fn attach(&self, membership: ShardSender<MembershipMessage>) {
        self.membership.get_or_init(|| membership);
    }

    /// Sends the membership thread a message.
    pub fn post(&self, message: MembershipMessage) {
        self.membership.get().expect("it starts before the shards").post(ShardId(0), message);
    }

    /// Sends a message to the controller of this process, if it has one.
    pub fn tell_own_controller(&self, message: BrokerMessage) {
        if let Some(own) = self.resolver.own_controller() {
            (own.post)(message);
        }
    }

    /// The epoch under which this broker fetches, while it is registered.
    pub fn broker_epoch(&self) -> Option<i64> {
        Some(self.broker_epoch.load(Ordering::Relaxed)).filter(|epoch| *epoch >= 0)
    }

    /// The newest metadata, while the broker is stalled. Its shards may get no deltas then.
    pub fn stalled_image(&self) -> MutexGuard<'_, Option<Arc<MetadataImage>>> {
        self.stalled_image.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_broker_epoch(&self, epoch: Option<i64>) {
        self.broker_epoch.store(epoch.unwrap_or(-1), Ordering::Relaxed);
    }
}
