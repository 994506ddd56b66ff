//! Prefetches the logs of a request that has many partitions; see [`Prefetch`].

use ringlog_partition::topics::Place;
use ringlog_shard::buf::prefetch;
use ringlog_storage::Prefetch;
use ringlog_wire::api::produce::RequestView;
use ringlog_wire::batch::BatchHeader;
use smallvec::SmallVec;

use crate::context::Context;

/// How many partitions of a request are prefetched. Together they fit into a core's own cache.
const PARTITIONS_MAX: usize = 64;
/// The most bytes of a batch whose place is prefetched. The CPU detects a longer copy by itself.
const BYTES_MAX: usize = 1024;

pub(super) fn logs_of(cx: &Context<'_>, view: &RequestView<'_>, version: i16) {
    let mut slots = SmallVec::<[_; PARTITIONS_MAX]>::new();
    for named in view.topics().take(PARTITIONS_MAX) {
        if view.topics().len() * named.partitions().len() == 1 {
            return;
        }
        let Some(topic) = super::topic_of(cx, &named, version) else { return };
        for partition in named.partitions().take(PARTITIONS_MAX - slots.len()) {
            if let Some(Place::Leader(slot)) = topic.place(partition.index) {
                slots.push((slot, partition.records.unwrap_or_default()));
            }
        }
    }
    let Some(Ok(first)) = slots.first().map(|(_, it)| BatchHeader::parse(it)) else { return };
    let logs =
        slots.iter().filter_map(|(slot, records)| Some((cx.logs.get(*slot)?, records.len())));
    let logs: SmallVec<[_; PARTITIONS_MAX]> = logs.collect();
    logs.iter().for_each(|(hosted, _)| prefetch(*hosted));
    for step in [Prefetch::Segment, Prefetch::Tail, Prefetch::Entries(first.producer_id)] {
        logs.iter().for_each(|(hosted, _)| hosted.partition.log.prefetch(step));
    }
    for (hosted, bytes) in logs {
        hosted.partition.log.prefetch(Prefetch::Room(bytes.min(BYTES_MAX)));
    }
}
