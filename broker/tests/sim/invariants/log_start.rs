//! The log start offset advances only through DeleteRecords or retention. In particular, a topic
//! does not inherit the log start offset of an older topic with the same name. An acknowledged
//! DeleteRecords is never undone on a single node. In a cluster, as in Kafka, a replica that was
//! down may become the leader before it learns of the deletion.

use std::time::Duration;

use crate::history::{History, Partition, Read, RecordDeletion, SentBatch};

pub fn check(history: &History) {
    for (partition, reads) in &history.reads {
        let applies = |it: &&RecordDeletion| match it.is_topic_certain {
            true => it.partition == *partition,
            false => (it.partition.topic, it.partition.index) == (partition.topic, partition.index),
        };
        let deletions = history.record_deletions.iter().filter(applies);
        let asked = deletions.clone().map(|it| it.before).max().unwrap_or(0);
        for read in reads {
            let (start, at) = (read.log_start, &read.span);
            assert!(
                start <= asked || has_expired(history, partition, asked, read),
                "log_start: {partition:?} begins at {start} at {at:?}; deleted before: {asked}"
            );
            for deletion in deletions.clone().filter(|it| it.is_topic_certain) {
                assert!(
                    start >= deletion.before
                        || history.is_replicated
                        || deletion.acknowledged.is_none_or(|it| it > at.start),
                    "log_start: {partition:?} begins at {start} at {at:?}, though records before \
                     {} were deleted",
                    deletion.before
                );
            }
        }
    }
}

/// Whether retention may have deleted the acknowledged batches from `from` to the read's log start.
fn has_expired(history: &History, partition: &Partition, from: i64, read: &Read) -> bool {
    let Some(retention) = history.retention else { return false };
    let leads = history.clock_leads.iter().filter(|(at, _)| *at <= read.span.end);
    let clock = read.span.end + leads.map(|(_, lead)| *lead).max().unwrap_or(Duration::ZERO);
    let is_gone = |batch: &&SentBatch| {
        batch.acknowledged.as_ref().is_some_and(|(offset, request)| {
            let span = request.start.min(read.span.start)..request.end.max(read.span.end);
            // As in `acknowledged`: after a loss, the broker may mistake this batch for a retry.
            let is_doubtful = batch.transaction.is_some() && history.may_have_lost(request.end);
            (from..read.log_start).contains(offset) && !history.may_lose(span) && !is_doubtful
        })
    };
    let batches = history.batches.iter().filter(|batch| batch.partition == *partition);
    batches.filter(is_gone).all(|batch| batch.first_sent + retention <= clock)
}
