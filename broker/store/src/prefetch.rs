//! Prefetches the logs that are about to get records; see [`PrefetchStage`].

use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::prefetch;
use ringlog_storage::PrefetchStage;
use ringlog_wire::batch::BatchHeader;
use smallvec::SmallVec;

use crate::table::OpenLogs;

/// The most logs that are prefetched at a time. Together they fit into a core's own cache.
pub const APPENDS_MAX: usize = 64;
/// The most bytes of records whose place is prefetched. The CPU detects a longer copy by itself.
pub const BYTES_MAX: usize = 1024;
/// The most batches of one append whose producers are prefetched.
const BATCHES_MAX: usize = 16;

/// The keys of logs, each with the unchecked records that it is about to get.
pub type Appends<'a> = SmallVec<(LogKey, &'a [u8]), APPENDS_MAX>;

/// Prefetches all that these appends will touch.
pub(crate) fn for_appends(logs: &OpenLogs, appends: &Appends<'_>) {
    let replica = || appends.iter().filter_map(|(key, records)| Some((logs.get(*key)?, *records)));
    for (replica, _) in replica() {
        prefetch(replica);
    }
    for step in [PrefetchStage::Segment, PrefetchStage::Tail, PrefetchStage::Entries] {
        for (replica, _) in replica() {
            replica.partition.log.prefetch(step);
        }
    }
    for (replica, records) in replica() {
        let log = &replica.partition.log;
        log.prefetch(PrefetchStage::FreeSpace(records.len().min(BYTES_MAX)));
        for producer_id in producer_ids(records).take(BATCHES_MAX) {
            log.prefetch(PrefetchStage::Producer(producer_id));
        }
    }
}

fn producer_ids(mut records: &[u8]) -> impl Iterator<Item = i64> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(records).ok()?;
        records = records.get(header.size()..).unwrap_or_default();
        Some(header.producer_id)
    })
}
