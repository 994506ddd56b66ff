//! The free space of one directory's volume, shared by all shards, and its reserve file. The sizes
//! are decided in [`ringlog_partition::space`].
//!
//! A measurement is out of date at once. So bytes are *charged* when they are admitted, and
//! *settled* when the file system has allocated them. Each measurement sets the limit for charges
//! to the bytes settled before it plus the free bytes that it found.
//!
//! Invariant: an outdated measurement may refuse producers too early, but never admits too many
//! bytes.

use std::io;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_metrics::snapshot::SpaceMetrics;
use ringlog_partition::datadir::{RESERVE, SPARE};
use ringlog_partition::slab::LogKey;
use ringlog_partition::space::VolumeUsage;
use ringlog_shard::fs::{DataDir, FileOpenMode, VolumeSpace};

/// Bytes that a shard charges ahead, so that small batches do not touch the shared counter.
const CREDIT_BYTES: u64 = 64 << 10;
/// Bytes of the reserve file that are released after each attempt that finds the disk full.
const RELEASE_BYTES: u64 = 1 << 20;

/// The state of the volume. The methods that block say so.
#[derive(Debug)]
pub struct DiskSpace {
    data: DataDir,
    /// The bytes charged since startup. The module documentation explains `charged`, `settled` and
    /// `limit`.
    charged: AtomicU64,
    settled: AtomicU64,
    limit: AtomicU64,
    is_full: AtomicBool,
    /// The free bytes at the last measurement.
    free: AtomicU64,
    total: AtomicU64,
    reserved: AtomicU64,
    /// Held while the volume is measured or the reserve is resized, never by a shard.
    resizing: Mutex<()>,
}

impl DiskSpace {
    /// A volume that admits nothing until it is measured; blocks.
    pub fn new(data: DataDir) -> DiskSpace {
        // A start places replicas by these figures before the first measurement.
        let space = data.space().unwrap_or(VolumeSpace { total: 0, usable: 0 });
        DiskSpace {
            data,
            charged: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            limit: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            free: AtomicU64::new(space.usable),
            total: AtomicU64::new(space.total),
            reserved: AtomicU64::new(0),
            resizing: Mutex::new(()),
        }
    }

    /// Whether producers are refused.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// The bytes that may still be charged.
    pub fn available(&self) -> u64 {
        self.limit.load(Relaxed).saturating_sub(self.charged.load(Relaxed))
    }

    /// The state for `/metrics` and `/health`.
    pub fn metrics(&self) -> SpaceMetrics {
        SpaceMetrics {
            is_full: self.is_full(),
            free_bytes: self.free.load(Relaxed),
            total_bytes: self.total.load(Relaxed),
            available_bytes: self.available(),
            reserve_bytes: self.reserved.load(Relaxed),
        }
    }

    /// Charges `bytes` if at least `keep` stay available.
    fn charge(&self, bytes: u64, keep: u64) -> bool {
        let limit = self.limit.load(Relaxed);
        let add = |charged: u64| (charged + bytes + keep <= limit).then_some(charged + bytes);
        self.charged.try_update(Relaxed, Relaxed, add).is_ok()
    }

    /// Measures the volume and adjusts the reserve; blocks. Refused producers resume only if
    /// `may_resume`. On a volume that cannot be measured, the writes find out whether they fit.
    pub fn measure(&self, may_resume: bool) {
        let _resizing = self.lock();
        if let Some(usage) = self.usage().filter(|it| it.reserve_wanted() != it.reserved) {
            // The next measurement tries again; the metrics show a reserve that is too small.
            let _ = self.resize_reserve(usage.reserve_wanted());
        }
        if !self.data.exists(SPARE).unwrap_or(true) {
            // The next measurement tries again.
            let _ = self.data.open_buffered(SPARE, FileOpenMode::Create);
        }
        let settled = self.settled.load(Acquire);
        let unlimited = VolumeUsage { total: 0, free: i64::MAX as u64, reserved: 0 };
        let usage = self.usage().unwrap_or(unlimited);
        self.free.store(usage.free, Relaxed);
        self.total.store(usage.total, Relaxed);
        self.reserved.store(usage.reserved, Relaxed);
        self.limit.store(settled.saturating_add(usage.for_producers()), Relaxed);
        if usage.for_producers() == 0 {
            self.is_full.store(true, Relaxed);
        } else if may_resume && self.available() >= usage.resume_bytes() {
            self.is_full.store(false, Relaxed);
        }
    }

    /// Measures whether the cleaner may go on writing; blocks.
    pub fn has_space_for_cleaner(&self) -> bool {
        self.usage().is_none_or(|usage| usage.has_space_for_cleaner())
    }

    /// Gives up the whole reserve if the volume is nearly full, before a start or a stop; blocks.
    pub fn release_if_short(&self) {
        let _resizing = self.lock();
        if self.usage().is_some_and(|it| it.reserved > 0 && it.free < it.reserve_max()) {
            // If this fails, so does the write that needs the space, and that is reported.
            let _ = self.resize_reserve(0);
        }
    }

    /// Runs `job`, and repeats it with more of the reserve for as long as it finds the volume full
    /// and some is left; blocks.
    pub fn with_reserve<T>(&self, mut job: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        loop {
            let error = match job() {
                Err(error) if matches!(error.kind(), QuotaExceeded | StorageFull) => error,
                result => return result,
            };
            let _resizing = self.lock();
            match self.data.size(RESERVE) {
                Ok(0) | Err(_) => return Err(error),
                Ok(size) => self.resize_reserve(size.saturating_sub(RELEASE_BYTES))?,
            }
        }
    }

    fn usage(&self) -> Option<VolumeUsage> {
        let space = self.data.space().ok().filter(|space| space.total > 0)?;
        let reserved = self.data.size(RESERVE).unwrap_or(0);
        Some(VolumeUsage { total: space.total, free: space.usable, reserved })
    }

    fn resize_reserve(&self, bytes: u64) -> io::Result<()> {
        let file = self.data.open_buffered(RESERVE, FileOpenMode::Create)?;
        if file.size()? < bytes {
            return file.allocate(0, bytes);
        }
        file.set_size(bytes)?;
        // A journaling file system reuses freed blocks only after a commit.
        file.sync_data()
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.resizing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A preallocation that may still be in flight.
#[derive(Debug)]
pub struct Preallocation {
    /// The log that preallocates.
    pub log_key: LogKey,
    /// The log's id of the operation.
    pub id: u64,
    /// The size of the preallocation.
    pub bytes: u64,
}

/// One shard's charges, in bytes.
#[derive(Debug, Default)]
pub struct SpaceAccount {
    /// Bytes that are charged but not used yet.
    credit: u64,
    /// Bytes that are used but not settled yet.
    unsettled: u64,
    /// Bytes used since the last settlement.
    pub recent: u64,
    /// The preallocations that may still be in flight.
    pub preallocations: Vec<Preallocation>,
}

impl SpaceAccount {
    /// Whether a producer may append `bytes`. The first refusal stops the producers of all shards.
    /// The room remains for the next batch unless [`SpaceAccount::appended`] uses it.
    pub fn admit(&mut self, space: &DiskSpace, bytes: u64) -> bool {
        if space.is_full() {
            return false;
        }
        if self.credit < bytes {
            let more = (bytes - self.credit).max(CREDIT_BYTES);
            if !space.charge(more, 0) {
                space.is_full.store(true, Relaxed);
                return false;
            }
            self.credit += more;
        }
        true
    }

    /// Notes that a log has taken the `bytes` that were just admitted.
    pub fn appended(&mut self, bytes: u64) {
        self.credit = self.credit.checked_sub(bytes).expect("the bytes were admitted");
        self.used(bytes);
    }

    /// Charges a preallocation if at least `keep` bytes stay available; says whether it did.
    pub fn preallocate(&mut self, space: &DiskSpace, wanted: Preallocation, keep: u64) -> bool {
        let is_charged = space.charge(wanted.bytes, keep);
        if is_charged {
            self.used(wanted.bytes);
            self.preallocations.push(wanted);
        }
        is_charged
    }

    /// Whether [`SpaceAccount::settle`] has nothing to do.
    pub fn is_settled(&self) -> bool {
        self.unsettled == 0 && self.credit <= CREDIT_BYTES
    }

    fn used(&mut self, bytes: u64) {
        self.unsettled += bytes;
        self.recent += bytes;
    }

    /// Settles everything but `unwritten` bytes of records and the preallocations in flight.
    pub fn settle(&mut self, space: &DiskSpace, unwritten: u64) {
        // A large batch that was refused must not keep its room from the other shards.
        let unused = self.credit.saturating_sub(CREDIT_BYTES);
        space.charged.fetch_sub(unused, Relaxed);
        self.credit -= unused;
        let allocating: u64 = self.preallocations.iter().map(|it| it.bytes).sum();
        let done = self.unsettled.saturating_sub(unwritten + allocating);
        space.settled.fetch_add(done, Release);
        self.unsettled -= done;
        self.recent = 0;
    }
}
