//! A `read_committed` consumer gets nothing beyond the last stable offset, and no record of a
//! transaction that its producer has not asked to commit.

use crate::history::History;

pub fn check(history: &History) {
    for (partition, read) in history.all_reads().filter(|(_, read)| read.read_committed) {
        for batch in &read.batches {
            let offset = batch.header.base_offset;
            let at = read.span.end;
            assert!(
                offset < read.last_stable,
                "isolation: the unstable offset {offset} of {partition:?} is read at {at:?}"
            );
            let Some(transaction) = batch.id.and_then(|id| history.batches[id].transaction) else {
                continue;
            };
            let requested = history.transactions[transaction].commit_requested;
            assert!(
                batch.is_aborted
                    || requested.is_some_and(|it| it <= at)
                    || history.may_have_lost(at),
                "isolation: offset {offset} of {partition:?}, of the uncommitted transaction \
                 {transaction}, is delivered at {at:?}"
            );
        }
    }
}
