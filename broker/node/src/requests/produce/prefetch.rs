//! Prefetches the logs of a request that has many partitions; see [`Prefetch`].

use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::Place;
use ringlog_shard::buf::prefetch;
use ringlog_storage::Prefetch;
use ringlog_wire::api::produce::RequestView;
use ringlog_wire::batch::BatchHeader;
use smallvec::SmallVec;

use crate::context::Context;
use crate::message::ProducePart;

/// How many partitions of a request are prefetched. Together they fit into a core's own cache.
const PARTITIONS_MAX: usize = 64;
/// The most bytes of a batch whose place is prefetched. The CPU detects a longer copy by itself.
const BYTES_MAX: usize = 1024;

/// The keys of logs, each with the records that it is about to get.
type Appends<'a> = SmallVec<[(LogKey, &'a [u8]); PARTITIONS_MAX]>;

/// Prefetches this shard's logs that a client's request names.
pub(super) fn for_request(cx: &Context<'_>, view: &RequestView<'_>, version: i16) {
    let mut appends = Appends::new();
    for named in view.topics().take(PARTITIONS_MAX) {
        if view.topics().len() * named.partitions().len() == 1 {
            return;
        }
        let Some(topic) = super::topic_of(cx, &named, version) else { return };
        for partition in named.partitions().take(PARTITIONS_MAX - appends.len()) {
            if let Some(Place::Leader(log_key)) = topic.place(partition.index) {
                appends.push((log_key, partition.records.unwrap_or_default()));
            }
        }
    }
    logs(cx, &appends);
}

/// Prefetches the logs for the parts that another shard has forwarded. It also prefetches their
/// records, which are still in the cache of that shard's core.
pub(super) fn for_parts(cx: &Context<'_>, parts: &[ProducePart]) {
    let mut appends = Appends::new();
    for ProducePart { to, records, .. } in parts.iter().take(PARTITIONS_MAX) {
        prefetch(&records[..records.len().min(BYTES_MAX)]);
        if let Some(Place::Leader(log_key)) = cx.world.place(*to) {
            appends.push((log_key, records));
        }
    }
    logs(cx, &appends);
}

fn logs(cx: &Context<'_>, appends: &Appends<'_>) {
    let Some(Ok(first)) = appends.first().map(|(_, it)| BatchHeader::parse(it)) else { return };
    let logs = appends
        .iter()
        .filter_map(|(log_key, records)| Some((cx.logs.get(*log_key)?, records.len())));
    let logs: SmallVec<[_; PARTITIONS_MAX]> = logs.collect();
    for (hosted, _) in &logs {
        prefetch(*hosted);
    }
    for step in [Prefetch::Segment, Prefetch::Tail, Prefetch::Entries(first.producer_id)] {
        for (hosted, _) in &logs {
            hosted.partition.log.prefetch(step);
        }
    }
    for (hosted, bytes) in logs {
        hosted.partition.log.prefetch(Prefetch::Room(bytes.min(BYTES_MAX)));
    }
}
