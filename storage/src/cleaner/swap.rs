//! Replaces segments with their cleaned copy, by the renames that Kafka makes, so that either
//! broker can finish what the other began (`broker/KRAFT.md` A3).
//!
//! ```text
//! 1. new files  .cleaned -> .swap     committed once no .cleaned file is left
//! 2. old files           -> .deleted
//! 3. new log    .swap    -> its name  recovery no longer deletes what the log covers
//! 4. new indexes .swap   -> their names
//! ```
//!
//! Invariant: each step is durable before the next begins.

use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::index::TimeEntry;
use crate::ops::{Disk, DiskError, DiskErrorKind};
use crate::segment::file_name;

/// The suffix of a file that the cleaner is writing.
pub(crate) const CLEANED: &str = ".cleaned";
/// The suffix of a complete file that is to replace others.
pub(crate) const SWAP: &str = ".swap";

/// The path of a segment's file of some `kind`, such as `log`, with a suffix added.
pub(crate) fn staged(dir: &Path, base_offset: i64, kind: &str, suffix: &str) -> PathBuf {
    dir.join(file_name(base_offset, &format!("{kind}{suffix}")))
}

/// A cleaned segment that is durable under its `.cleaned` names.
#[derive(Clone, Debug)]
pub struct SegmentSwap {
    pub(crate) dir: PathBuf,
    /// The base offsets of the segments that it replaces, ascending.
    pub(crate) replaced: Vec<i64>,
    pub(crate) replaced_bytes: u64,
    /// From its base offset to the end of its last batch.
    pub(crate) offsets: Range<i64>,
    pub(crate) size: u64,
    pub(crate) first_timestamp: i64,
    pub(crate) max_timestamp: TimeEntry,
    pub(crate) modified_ms: i64,
    pub(crate) has_aborted: bool,
    /// The log end offset when the round began. The log must be flushed to this offset before the
    /// swap, because markers and later batches in the active segment decided what was dropped.
    pub(crate) needs_flushed: i64,
}

impl SegmentSwap {
    /// By how many bytes the swap shrinks its log.
    pub fn removed_bytes(&self) -> u64 {
        self.replaced_bytes.saturating_sub(self.size)
    }

    /// Renames the files; blocks. Call it between [`Log::begin_swap`](crate::Log::begin_swap) and
    /// [`Log::finish_swap`](crate::Log::finish_swap). Returns the `.deleted` files, which the
    /// caller removes later.
    ///
    /// # Errors
    /// A disk error. The next opening of the log finishes or discards the swap.
    pub fn run(&self, disk: &mut dyn Disk) -> Result<Vec<PathBuf>, DiskError> {
        let path = |kind, suffix| staged(&self.dir, self.offsets.start, kind, suffix);
        let indexes = ["index", "timeindex"].into_iter();
        let indexes = indexes.chain(self.has_aborted.then_some("txnindex"));
        for kind in indexes.clone().chain(["log"]) {
            disk.rename(&path(kind, CLEANED), &path(kind, SWAP))?;
        }
        // This flush commits the swap.
        disk.sync_dir(&self.dir)?;
        let deleted = replace_logs(disk, &self.dir, &self.offsets, &self.replaced)?;
        for kind in indexes {
            disk.rename(&path(kind, SWAP), &path(kind, ""))?;
        }
        disk.sync_dir(&self.dir)?;
        Ok(deleted)
    }
}

/// Steps 2 and 3, for the `.log.swap` that holds `offsets`. Returns the `.deleted` files.
pub(crate) fn replace_logs(
    disk: &mut dyn Disk,
    dir: &Path,
    offsets: &Range<i64>,
    replaced: &[i64],
) -> Result<Vec<PathBuf>, DiskError> {
    let mut deleted = Vec::new();
    for &base in replaced {
        // The producer state at the new segment's base offset is still true.
        let snapshot = (base != offsets.start).then_some("snapshot");
        for kind in ["log", "index", "timeindex", "txnindex"].into_iter().chain(snapshot) {
            let target = staged(dir, base, kind, ".deleted");
            match disk.rename(&staged(dir, base, kind, ""), &target) {
                Ok(()) => deleted.push(target),
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            // Recovery keeps old segments that lie after the new segment's last batch. They must be
            // removed strictly oldest first, or a value could outlive its tombstone.
            if kind == "log" && base > offsets.start && base >= offsets.end {
                disk.sync_dir(dir)?;
            }
        }
    }
    disk.sync_dir(dir)?;
    disk.rename(&staged(dir, offsets.start, "log", SWAP), &staged(dir, offsets.start, "log", ""))?;
    disk.sync_dir(dir)?;
    Ok(deleted)
}
