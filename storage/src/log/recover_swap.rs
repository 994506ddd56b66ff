//! Finishes or discards a [swap](crate::cleaner::swap) that Ringlog or Kafka began before a crash.
//!
//! As in Kafka, `.swap` files at or above the lowest `.cleaned` file are incomplete and removed.
//! The others replace the segments whose base offsets they cover.
//!
//! Invariant: after a crash during this recovery, the next recovery reaches the same decision.

use std::ops::Range;
use std::path::Path;

use super::open::{OpenError, at};
use super::scan::{ScanStart, SegmentScanner};
use crate::cleaner::swap::{CLEANED, SWAP, replace_logs};
use crate::ops::{DirEntry, Disk};

/// Leaves no `.swap` file of a segment in `dir`. Returns whether there was one.
pub(super) fn recover_swaps(
    disk: &mut dyn Disk,
    dir: &Path,
    entries: &[DirEntry],
) -> Result<bool, OpenError> {
    let ending = |suffix: &'static str| {
        let files = entries.iter().filter(move |it| !it.is_dir && it.name.ends_with(suffix));
        files.filter_map(|entry| Some((base_offset(&entry.name)?, entry)))
    };
    let mut swaps: Vec<_> = ending(SWAP).collect();
    if swaps.is_empty() {
        return Ok(false);
    }
    // A process that was killed may have left the renames unflushed.
    at(dir, disk.sync_dir(dir))?;
    let incomplete_from = ending(CLEANED).map(|(base, _)| base).min().unwrap_or(i64::MAX);
    let is_log = |entry: &DirEntry| entry.name.ends_with(".log.swap");
    swaps.sort_by_key(|&(base, entry)| (!is_log(entry), base, &entry.name));
    for (base, entry) in swaps {
        let path = dir.join(&entry.name);
        if base >= incomplete_from {
            at(&path, disk.remove(&path))?;
        } else if is_log(entry) {
            let offsets = offsets_of(disk, dir, base, entry)?;
            let bases = ending(".log").map(|(old, _)| old);
            let mut covered: Vec<_> =
                bases.filter(|&old| base < old && old < offsets.end).collect();
            covered.push(base);
            covered.sort_unstable();
            at(&path, replace_logs(disk, dir, &offsets, &covered))?;
        } else {
            at(&path, disk.rename(&path, &path.with_extension("")))?;
        }
    }
    at(dir, disk.sync_dir(dir))?;
    Ok(true)
}

fn base_offset(name: &str) -> Option<i64> {
    crate::segment::parse_name(name, name.split_once('.')?.1)
}

/// From a `.log.swap`'s base offset to the end of its last batch.
fn offsets_of(
    disk: &mut dyn Disk,
    dir: &Path,
    base_offset: i64,
    entry: &DirEntry,
) -> Result<Range<i64>, OpenError> {
    let from = ScanStart {
        base_offset,
        position: 0,
        size: entry.size,
        expected: None,
        gaps_below: i64::MAX,
        epoch: -1,
        crc_from: i64::MIN,
        recovery_point: 0,
        are_gaps_flushed: false,
    };
    let path = dir.join(&entry.name);
    let ended = at(&path, SegmentScanner::new(disk).scan(&path, from, |_, _, _| {}))?;
    match ended.cut {
        Some(_) => Err(OpenError::Swap { name: entry.name.clone(), position: ended.position }),
        None => Ok(base_offset..ended.next.unwrap_or(base_offset)),
    }
}
