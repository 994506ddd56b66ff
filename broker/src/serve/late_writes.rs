//! Waits for the writes of a killed broker.
//!
//! The kernel ends a process, and releases the lock on its directory, while direct writes of that
//! process are still on their way. Such a write ends in zeros. If it landed after the replay of the
//! journal, it would erase acknowledged records.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use ringlog_shard::fs::DataDir;
use ringlog_shard::threads;
use ringlog_storage::journal;

use super::copies::LogDirListing;
use super::progress::DISK_THREADS;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns when no segment and no journal in `data` has a write in flight.
pub(super) fn wait(data: &DataDir, listing: &LogDirListing) {
    let logs = listing.found.partitions.iter().map(|(dir, ..)| dir.as_str());
    threads::map(DISK_THREADS, logs.chain([journal::DIR]).collect(), |dir| {
        // The replay and the recovery report a directory that cannot be read.
        let files = data.list(dir).unwrap_or_default();
        for file in files.iter().filter(|it| dir == journal::DIR || it.name.ends_with(".log")) {
            wait_for_file(data, &Path::new(dir).join(&file.name));
        }
    });
}

fn wait_for_file(data: &DataDir, path: &Path) {
    if !data.has_direct_writer(path) {
        return;
    }
    let what = "waiting for the last writes of the previous process: if this lasts, check the \
                disk, and whether another program has locked the file";
    tracing::warn!(file = %data.path(path).display(), "{what}");
    while data.has_direct_writer(path) {
        sleep(POLL_INTERVAL);
    }
}
