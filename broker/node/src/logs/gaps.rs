//! Decides whether readers wait at a gap between two segments, or skip it.

use std::ops::Range;

use ringlog_partition::slab::LogKey;

use crate::context::Context;

/// Whether a reader has to wait at a gap between two segments, because it may be refilled.
pub fn must_fill(cx: &mut Context<'_>, log_key: LogKey, gap: Range<i64>) -> bool {
    let is_suspect =
        cx.logs.get(log_key).is_some_and(|it| it.partition().log.is_gap_suspect(gap.end));
    if is_suspect && other_replicas(cx, log_key).is_empty() {
        give_up(cx, log_key, gap);
        return false;
    }
    is_suspect
}

/// Lets readers skip offsets that no replica has.
pub fn give_up(cx: &mut Context<'_>, log_key: LogKey, offsets: Range<i64>) {
    let Some(log) = cx.logs.get_mut(log_key).map(|it| &mut it.partition_mut().log) else { return };
    log.accept_gap(offsets.end);
    cx.counters.faults.corrupt_reads += 1;
    tracing::error!(
        partition = %log.dir().display(),
        ?offsets,
        "no replica has these offsets, so readers skip them. Unless the topic was once compacted, \
         a segment was lost"
    );
}

/// The other replicas of the log `log_key`.
pub fn other_replicas(cx: &Context<'_>, log_key: LogKey) -> Vec<i32> {
    let topic_partition = cx.logs.get(log_key).map(|replica| replica.topic_partition());
    let partition = topic_partition.and_then(|topic_partition| {
        cx.metadata.image.partition(topic_partition.topic, topic_partition.index)
    });
    let replicas = partition.iter().flat_map(|partition| &partition.replicas);
    replicas.copied().filter(|id| *id != cx.shared.config.node_id).collect()
}
