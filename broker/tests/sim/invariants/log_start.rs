//! The log start offset advances only through DeleteRecords or retention. In particular, a topic
//! does not inherit the log start offset of an older topic with the same name. An acknowledged
//! DeleteRecords is never undone on a single node. In a cluster, as in Kafka, a replica that was
//! down may become the leader before it learns of the deletion.
//!
//! A fetch gets OFFSET_OUT_OF_RANGE for a committed offset only if the log may start after it.

use std::ops::Range;
use std::time::Duration;

use crate::history::{History, Partition, RecordDeletion, SentBatch, Span};

/// The size of a transaction marker.
const MARKER_BYTES: u64 = 78;
/// How many markers a leader may have counted that an election has removed later.
const MARKERS_UNCOMMITTED: i64 = 2;

pub fn check(history: &History) {
    for (partition, read) in history.all_reads() {
        let start = read.log_start;
        let at = &read.span;
        assert!(
            may_begin_at(history, partition, start, at),
            "log_start: {partition:?} begins at {start} at {at:?}"
        );
        for deletion in deletions(history, partition).filter(|it| it.is_topic_certain) {
            assert!(
                start >= deletion.before
                    || history.is_replicated
                    || deletion.acknowledged.is_none_or(|it| it > at.start),
                "log_start: {partition:?} begins at {start} at {at:?}, though records before {} \
                 were deleted",
                deletion.before
            );
        }
    }
    for refusal in &history.tiering.refusals {
        let partition = &refusal.partition;
        let offset = refusal.fetch_offset;
        let at = &refusal.span;
        // A deposed leader may refuse an offset beyond its own log's end.
        let had_offset = history.reads.get(partition).into_iter().flatten().any(|read| {
            (read.port == refusal.port && read.high_watermark > offset)
                && read.span.end <= at.start
                && !history.may_lose(read.span.start..at.end)
        });
        assert!(
            !had_offset || may_begin_at(history, partition, offset + 1, at),
            "log_start: offset {offset} of {partition:?} is out of range at {at:?}"
        );
    }
}

/// The DeleteRecords requests that may have reached the partition.
fn deletions<'a>(history: &'a History, of: &Partition) -> impl Iterator<Item = &'a RecordDeletion> {
    history.record_deletions.iter().filter(move |it| {
        if it.is_topic_certain {
            it.partition == *of
        } else {
            (it.partition.topic, it.partition.index) == (of.topic, of.index)
        }
    })
}

/// Whether the records below `start` may be gone for a request with the span `at`.
fn may_begin_at(history: &History, partition: &Partition, start: i64, at: &Span) -> bool {
    let asked = deletions(history, partition).map(|it| it.before).max().unwrap_or(0);
    start <= asked
        || history.tiering.given_up.contains(partition.topic)
        || has_expired(history, partition, asked..start, at)
        || has_overflowed(history, partition, start, at)
}

/// Whether `retention.bytes` may have deleted the records below `start`. It leaves at least that
/// many bytes, so this adds up everything that may lie at or above `start`.
fn has_overflowed(history: &History, partition: &Partition, start: i64, at: &Span) -> bool {
    let Some(limit) = history.tiering.retention_bytes else { return false };
    let reads = history.reads.get(partition).into_iter().flatten();
    let end = reads.map(|read| read.high_watermark).max().unwrap_or(start);
    // Each offset without an acknowledged batch may hold a marker.
    let mut bytes = 0;
    let mut markers = end - start + MARKERS_UNCOMMITTED;
    for batch in history.batches.iter().filter(|batch| batch.partition == *partition) {
        let offset = batch.acknowledged.as_ref().map(|(offset, _)| *offset);
        if offset.is_some_and(|offset| (start..end).contains(&offset)) {
            markers -= i64::from(batch.header.last_offset_delta) + 1;
        }
        if batch.first_sent <= at.end && offset.is_none_or(|offset| offset >= start) {
            bytes += batch.header.size() as u64;
        }
    }
    bytes + markers.max(0) as u64 * MARKER_BYTES >= limit || history.may_have_lost(Duration::MAX)
}

/// Whether `retention.ms` may have deleted the acknowledged batches with these offsets.
fn has_expired(history: &History, partition: &Partition, offsets: Range<i64>, at: &Span) -> bool {
    let Some(retention) = history.retention else { return false };
    let leads = history.clock_leads.iter().filter(|(since, _)| *since <= at.end);
    let clock = at.end + leads.map(|(_, lead)| *lead).max().unwrap_or(Duration::ZERO);
    let is_gone = |batch: &&SentBatch| {
        batch.acknowledged.as_ref().is_some_and(|(offset, request)| {
            let span = request.start.min(at.start)..request.end.max(at.end);
            // As in `acknowledged`: after a loss, the broker may mistake this batch for a retry.
            let is_doubtful = batch.transaction.is_some() && history.may_have_lost(request.end);
            offsets.contains(offset) && !history.may_lose(span) && !is_doubtful
        })
    };
    let batches = history.batches.iter().filter(|batch| batch.partition == *partition);
    batches.filter(is_gone).all(|batch| batch.first_sent + retention <= clock)
}
