//! The partitions of this node that take no writes, and why. The shard that owns a partition keeps
//! its entry; every shard reads them to answer Metadata.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI8, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::write_health::WriteHealth;
use ringlog_storage::{DiskError, DiskErrorKind, LogFailure, OpenError};
use ringlog_wire::Uuid;

/// Why a partition takes no writes, by what the operator has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OfflineCause {
    /// The volume is full, or a quota is reached.
    DiskFull,
    /// The limit of open files is reached.
    NoDescriptors,
    /// The volume is read-only, or permissions are missing.
    Denied,
    /// Any other error of the disk.
    Io,
    /// A flush failed. It is never retried: a second one could succeed without the lost data.
    FlushFailed,
    /// A replica's reopened log lacks records that it had written.
    RecordsLost,
    /// A closed log has records in a journal that could not be written to its segments.
    Stranded,
    /// The directory holds something else than this partition's log.
    BadDirectory,
    /// The replica is in none of the log directories that could be opened, and may be in another.
    DirectoryAbsent,
    /// The replica is new, and no log directory takes logs at the moment.
    NoDirectory,
    /// A part of the log is, or may come to be, in Apache Kafka's tiered storage.
    Tiered,
}

impl OfflineCause {
    /// The cause of an open log's failure.
    pub fn of_failure(failure: &LogFailure) -> OfflineCause {
        if failure.is_flush() {
            OfflineCause::FlushFailed
        } else {
            OfflineCause::of_error(failure.error)
        }
    }

    /// The cause of a failure to open a log.
    pub fn of_open_error(error: &OpenError) -> OfflineCause {
        match error {
            OpenError::Disk { error, .. } => OfflineCause::of_error(*error),
            OpenError::RecordsLost { .. } => OfflineCause::RecordsLost,
            OpenError::Stranded => OfflineCause::Stranded,
            OpenError::Flush { .. } => OfflineCause::FlushFailed,
            _ => OfflineCause::BadDirectory,
        }
    }

    /// The cause of any disk error but that of a flush.
    pub fn of_error(error: DiskError) -> OfflineCause {
        match error.kind {
            DiskErrorKind::NoSpace => OfflineCause::DiskFull,
            DiskErrorKind::NoDescriptors => OfflineCause::NoDescriptors,
            DiskErrorKind::Denied => OfflineCause::Denied,
            DiskErrorKind::NotFound | DiskErrorKind::Exists | DiskErrorKind::Io => OfflineCause::Io,
        }
    }

    /// Whether this replica may have lost records that it had acknowledged.
    pub fn may_be_loss(self) -> bool {
        matches!(self, OfflineCause::FlushFailed | OfflineCause::RecordsLost)
    }

    /// What is wrong and what to do, for the log and `/health`.
    pub fn advice(self) -> &'static str {
        match self {
            OfflineCause::DiskFull => "disk full: free space, writing resumes by itself",
            OfflineCause::NoDescriptors => {
                "too many open files: raise the limit (ulimit -n), writing resumes by itself"
            }
            OfflineCause::Denied => {
                "writing is not permitted: check the mount and the owner. The broker keeps trying. \
                 If disk errors have made the file system read-only (dmesg), stop the broker, and \
                 unmount, check and mount the file system"
            }
            OfflineCause::Io => {
                "disk error: check the disk (dmesg). The broker keeps trying. If the error stays \
                 although the disk works, stop the broker, and unmount, check and mount the file \
                 system"
            }
            OfflineCause::FlushFailed => {
                "a flush failed, so unflushed records may be lost: check the disk (dmesg), stop \
                 the broker, and unmount, check and mount the file system, then restart the broker"
            }
            OfflineCause::RecordsLost => {
                "records are missing: check the disk, then restart the broker"
            }
            OfflineCause::Stranded => {
                "records wait in the journal: free space or check the disk; restart if it lasts"
            }
            OfflineCause::BadDirectory => {
                "unusable directory: see the broker's log, repair the directory, then restart the \
                 broker"
            }
            OfflineCause::DirectoryAbsent => {
                "the replica may be in a log directory that is absent: bring that disk back and \
                 restart the broker. If the disk is lost for good, start once with the --lost-dirs \
                 that the broker's log names"
            }
            OfflineCause::NoDirectory => {
                "no log directory takes new replicas: check the disks, the replica is created by \
                 itself"
            }
            OfflineCause::Tiered => {
                "the topic uses tiered storage, and this broker cannot read its remote segments, \
                 so this replica stays offline and untouched: give the broker its cluster's \
                 --remote-storage. If Apache Kafka has tiered the topic, move the replica to an \
                 Apache broker, or give the remote segments up with remote.storage.enable=false \
                 and remote.log.delete.on.disable=true"
            }
        }
    }
}

/// The table of offline partitions. It is never locked on the data path.
#[derive(Debug, Default)]
pub struct OfflinePartitions {
    partitions: Mutex<BTreeMap<TopicPartition, OfflineCause>>,
    write_health: AtomicI8,
}

impl OfflinePartitions {
    /// Records why a partition is offline, or with `None` that it no longer is.
    pub fn set(&self, topic_partition: TopicPartition, cause: Option<OfflineCause>) {
        match cause {
            Some(cause) => self.lock().insert(topic_partition, cause),
            None => self.lock().remove(&topic_partition),
        };
    }

    /// Why a partition is offline, if it is.
    pub fn cause(&self, topic: Uuid, index: i32) -> Option<OfflineCause> {
        self.lock().get(&TopicPartition { topic, index }).copied()
    }

    /// All offline partitions.
    pub fn all(&self) -> BTreeMap<TopicPartition, OfflineCause> {
        self.lock().clone()
    }

    /// Whether the broker as a whole can write.
    pub fn write_health(&self) -> WriteHealth {
        WriteHealth::of_code(self.write_health.load(Ordering::Relaxed))
    }

    /// Records the membership thread's judgement of that.
    pub fn set_write_health(&self, write_health: WriteHealth) {
        self.write_health.store(write_health as i8, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, OfflineCause>> {
        self.partitions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
