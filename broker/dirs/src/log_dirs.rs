//! The broker's log directories, which all shards share (KIP-858).
//!
//! Each directory has its own lock, journals, checkpoint files, free space, helper threads and, on
//! each shard, its own scheduler. So a disk that fails, fills or hangs costs only its own replicas.
//! Elsewhere, a variable `dir` of type `usize` is a position in [`LogDirs::open`].

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::balance::FREE_SHARE_MIN;
use ringlog_metadata::cluster::directories::is_cordoned;
use ringlog_metadata::cluster::throttle::ReplicationThrottle;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metrics::snapshot::LogDirMetrics;
use ringlog_partition::datadir::assignments::{CandidateDir, DirAssignments};
use ringlog_shard::fs::{DataDir, FileLock, Volume};
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_wire::Uuid;

use crate::blocking::BlockingDisk;
use crate::deleted_dirs::DeletedDirs;
use crate::scheduler::VolumeLoad;
use crate::space::DiskSpace;

/// How the file of a segment grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileGrowth {
    /// `fallocate` reserves space ahead of the writes.
    Allocated,
    /// The file system lacks `fallocate`, so the file's size is set ahead of the writes.
    Resized,
    /// The writes extend the file. This is for tmpfs, where `fallocate` saves no later work, and
    /// blocks all writes to the file while it allocates each page.
    ByWrites,
}

/// A log directory that the broker has opened.
pub struct LogDir {
    /// Its `directory.id`.
    pub id: Uuid,
    /// Its position in `log.dirs`, which is also the number of its helper threads' disk.
    pub disk: usize,
    /// Its absolute path, as clients see it.
    pub path: String,
    /// Its files.
    pub data: DataDir,
    /// Its volume. It is opened before the first write, so that flushing it reports every
    /// write-back error since then.
    pub volume: Arc<Volume>,
    /// How segments grow on its file system.
    pub growth: FileGrowth,
    /// The size of each of its journals in bytes. With 0, there is no journal.
    pub journal_size: u64,
    /// How many bytes of the page cache each journal may keep dirty before Linux writes it back.
    pub journal_dirty_bytes_max: u64,
    /// The free space of its volume.
    pub space: Arc<DiskSpace>,
    /// Removes the directories of deleted partitions.
    pub deleted: Arc<DeletedDirs>,
    /// What changes while the broker runs.
    pub condition: DiskCondition,
    /// Keeps other processes out.
    pub lock: Arc<FileLock>,
}

/// How well a directory's disk works.
#[derive(Debug, Default)]
pub struct DiskCondition {
    /// The disk's queue.
    pub load: Arc<VolumeLoad>,
    /// The sum of the backlogs of its logs, as each shard has last counted them.
    pub backlog_bytes: AtomicU64,
    is_down: AtomicBool,
    is_unfit: AtomicBool,
    /// How many shards have gone on with the metadata, although they could not yet create or remove
    /// a log here. A new log could get the name of one that is still to be removed.
    lagging_shards: AtomicUsize,
    /// Each clone is a [`CrossDiskPermit`].
    visits: Arc<()>,
}

/// How many helper threads of other directories may work in one directory at a time. If its disk
/// hangs, they are lost to their own directories.
const VISITS_MAX: usize = 4;

/// The permission for a helper thread of one directory to work in another one.
pub struct CrossDiskPermit {
    _count: Arc<()>,
}

impl LogDir {
    /// The bytes that the volume can take until only `free_share` of it is free.
    pub fn available(&self, free_share: f64) -> u64 {
        let space = self.space.metrics();
        space.free_bytes.saturating_sub((free_share * space.total_bytes as f64) as u64)
    }

    /// Its files, for the storage crate.
    pub fn blocking(&self) -> BlockingDisk {
        BlockingDisk(self.data.clone())
    }

    /// Fails if the disk has been unmounted, so that nothing is created in its place. This blocks.
    ///
    /// # Errors
    /// The OS error.
    pub fn check_mounted(&self) -> std::io::Result<()> {
        self.data.size(META_PROPERTIES).map(drop)
    }

    /// Whether the disk hangs or fails, while another one works. It then takes no records.
    #[inline]
    pub fn is_down(&self) -> bool {
        self.condition.is_down.load(Relaxed)
    }

    /// Records the membership thread's judgement of that, and returns whether it has changed.
    pub fn set_down(&self, is_down: bool) -> bool {
        self.condition.is_down.swap(is_down, Relaxed) != is_down
    }

    /// Whether the disk has had no symptom lately, so that other brokers may rely on it.
    pub fn is_fit(&self) -> bool {
        !self.condition.is_unfit.load(Relaxed)
    }

    /// Records the membership thread's judgement of that.
    pub fn set_fit(&self, is_fit: bool) {
        self.condition.is_unfit.store(!is_fit, Relaxed);
    }

    /// Counts a shard that begins or ceases to lag behind the metadata in this directory.
    pub fn set_lagging(&self, is_lagging: bool) {
        if is_lagging {
            self.condition.lagging_shards.fetch_add(1, Release);
        } else {
            self.condition.lagging_shards.fetch_sub(1, Release);
        };
    }

    /// Admits a helper thread of another directory, unless there are too many already.
    pub fn visit(&self) -> Option<CrossDiskPermit> {
        let visit = CrossDiskPermit { _count: Arc::clone(&self.condition.visits) };
        (Arc::strong_count(&self.condition.visits) <= 1 + VISITS_MAX).then_some(visit)
    }

    /// Whether a log may be created here, or be moved here.
    pub fn takes_logs(&self) -> bool {
        !self.is_down() && self.condition.lagging_shards.load(Acquire) == 0
    }
}

/// A log directory that could not be opened at the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentDir {
    /// Its absolute path.
    pub path: String,
    /// What is wrong, and what the operator can do.
    pub problem: String,
    /// The same for `/health`, which must not have a path.
    pub problem_without_path: String,
}

/// All log directories, and which of them has each replica.
pub struct LogDirs {
    /// At least one.
    pub open: Vec<LogDir>,
    /// These stay absent until a restart.
    pub absent: Vec<AbsentDir>,
    /// Enforces `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub move_throttle: ReplicationThrottle,
    assignments: Mutex<DirAssignments>,
}

impl LogDirs {
    /// `assignments` has the replicas that were found or created at the start.
    pub fn new(open: Vec<LogDir>, absent: Vec<AbsentDir>, assignments: DirAssignments) -> LogDirs {
        LogDirs {
            open,
            absent,
            move_throttle: ReplicationThrottle::default(),
            assignments: Mutex::new(assignments),
        }
    }

    /// Whether more than one directory is open, so that each must be kept from delaying the others.
    #[inline]
    pub fn are_several(&self) -> bool {
        self.open.len() > 1
    }

    /// Locks the table of replicas. The data path never does that.
    pub fn assignments(&self) -> MutexGuard<'_, DirAssignments> {
        self.assignments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The directory of a replica, if it has one.
    pub fn dir_of(&self, topic_partition: TopicPartition) -> Option<DirIndex> {
        self.assignments().get(topic_partition).map(|assignment| assignment.dir)
    }

    /// Gives a new replica of `shard` a directory, if one takes logs now. A cordoned or full
    /// directory is chosen only if there is no other.
    pub fn choose(
        &self,
        topic_partition: TopicPartition,
        shard: ShardId,
        sources: ConfigSources<'_>,
    ) -> Option<DirIndex> {
        let drawbacks = |dir: &LogDir| (is_cordoned(sources, &dir.path), dir.space.is_full());
        let usable = DirIndex::enumerate(&self.open).filter(|(_, dir)| dir.takes_logs());
        let usable: Vec<_> = usable.map(|(at, dir)| (drawbacks(dir), at)).collect();
        let fewest = usable.iter().min()?.0;
        let candidate = |dir: DirIndex| CandidateDir {
            dir,
            headroom_bytes: self.open[dir].available(FREE_SHARE_MIN),
        };
        let best: Vec<_> =
            usable.iter().filter(|it| it.0 == fewest).map(|it| candidate(it.1)).collect();
        let topic = sources.image.topic(topic_partition.topic).map_or("", |it| &it.name);
        self.assignments().choose(topic_partition, topic, shard, &best)
    }

    /// The state of each directory, for `/metrics`, `/health` and the console.
    pub fn metrics(&self) -> Vec<LogDirMetrics> {
        let assignments = self.assignments();
        let open = DirIndex::enumerate(&self.open).map(|(at, dir)| LogDirMetrics {
            path: dir.path.clone(),
            problem: dir.is_down().then(|| DOWN.into()),
            replicas: assignments.count(at),
            is_saturated: dir.condition.load.is_saturated(),
            backlog_bytes: dir.condition.backlog_bytes.load(Relaxed),
            window_bytes: dir.condition.load.window_bytes(),
            space: dir.space.metrics(),
        });
        let absent = self.absent.iter().map(|dir| LogDirMetrics {
            path: dir.path.clone(),
            problem: Some(dir.problem_without_path.clone()),
            ..LogDirMetrics::default()
        });
        open.chain(absent).collect()
    }
}

/// What is wrong with a directory that [is down](LogDir::is_down).
pub const DOWN: &str = "its writes hang or fail, so it takes no records, and other replicas take \
    over. Check the disk (dmesg). It returns by itself";
