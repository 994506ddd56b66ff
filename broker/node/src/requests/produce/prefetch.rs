//! Prefetches the logs of a request that has many partitions.

use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::prefetch;
use ringlog_store::prefetch::{APPENDS_MAX, Appends, BYTES_MAX};
use ringlog_wire::api::produce::RequestView;

use crate::context::Context;
use crate::message::ProducePart;

/// Prefetches this shard's logs that a client's request names.
pub(super) fn for_request(cx: &Context<'_>, view: &RequestView<'_>, version: i16) {
    let mut appends = Appends::new();
    for named in view.topics().take(APPENDS_MAX) {
        if view.topics().len() * named.partitions().len() == 1 {
            return;
        }
        let Some(topic) = super::admit::topic_of(cx.metadata, &named, version) else { return };
        for partition in named.partitions().take(APPENDS_MAX - appends.len()) {
            if let Some(PartitionLocation::Leader(log_key)) = topic.location(partition.index) {
                appends.push((log_key, partition.records.unwrap_or_default()));
            }
        }
    }
    cx.logs.prefetch_for(&appends);
}

/// Prefetches the logs for the parts that another shard has forwarded. It also prefetches their
/// records, which are still in the cache of that shard's core.
pub(super) fn for_parts(cx: &Context<'_>, parts: &[ProducePart]) {
    let mut appends = Appends::new();
    for ProducePart { to, records, .. } in parts.iter().take(APPENDS_MAX) {
        prefetch(&records[..records.len().min(BYTES_MAX)]);
        if let Some(PartitionLocation::Leader(log_key)) = cx.metadata.location(*to) {
            appends.push((log_key, records));
        }
    }
    cx.logs.prefetch_for(&appends);
}
