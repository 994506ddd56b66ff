//! Reads are repeatable: the high watermark never decreases, and the batch at an offset never
//! changes. After an allowed loss, a batch that reuses an offset has a different leader epoch.

use std::collections::BTreeMap;

use crate::history::History;

pub fn check(history: &History) {
    for (partition, reads) in &history.reads {
        let mut seen = BTreeMap::new();
        for (index, read) in reads.iter().enumerate() {
            let at = &read.span;
            if let Some(earlier) = reads[..index].iter().rfind(|it| it.span.end <= at.start) {
                let from = earlier.high_watermark;
                let to = read.high_watermark;
                assert!(
                    from <= to
                        || history.may_be_stale(read)
                        || history.may_lose(earlier.span.start..at.end),
                    "repeatable_reads: the high watermark of {partition:?} goes back from {from} \
                     to {to} at {at:?}"
                );
            }
            for header in read.batches.iter().map(|batch| &batch.header) {
                let offset = header.base_offset;
                let Some((old, since)) = seen.insert(offset, (header, at.start)) else { continue };
                let is_excused = || {
                    old.partition_leader_epoch != header.partition_leader_epoch
                        && history.may_lose(since.min(at.start)..at.end)
                };
                assert!(
                    old == header || is_excused(),
                    "repeatable_reads: offset {offset} of {partition:?} has changed between \
                     {since:?} and {at:?}"
                );
            }
        }
    }
}
