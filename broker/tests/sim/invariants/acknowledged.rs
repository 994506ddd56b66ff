//! An acknowledged batch is visible at its acknowledged offset to every fetch that is sent later.

use crate::history::History;

pub fn check(history: &History) {
    for (id, batch) in history.batches.iter().enumerate() {
        let Some((offset, request)) = &batch.acknowledged else { continue };
        // After an allowed loss, a coordinator may issue the same epoch twice. The broker then
        // mistakes a new batch for a retry of an old one.
        if batch.transaction.is_some() && history.may_have_lost(request.end) {
            continue;
        }
        let reads = history.reads.get(&batch.partition).into_iter().flatten();
        for read in reads.filter(|read| read.span.start >= request.end) {
            let found = read.batch_at(*offset).map(|it| (it.id, it.header.base_offset));
            let is_there = (read.high_watermark > *offset || history.may_be_stale(read))
                && found.is_none_or(|found| found == (Some(id), *offset));
            assert!(
                is_there || history.may_lose(request.start..read.span.end),
                "acknowledged: batch {id} got offset {offset} of {:?} at {request:?}, and is not \
                 there at {:?}",
                batch.partition,
                read.span
            );
        }
    }
}
