//! A producer's batches appear in the log once and in order, however often they were retried.

use std::collections::BTreeMap;

use crate::history::History;

pub fn check(history: &History) {
    for (partition, reads) in &history.reads {
        // Use only the reads after the last allowed data loss.
        let reads =
            reads.iter().filter(|it| !history.may_lose(it.span.start..history.final_reads_from));
        let log: BTreeMap<_, _> =
            reads.flat_map(|read| &read.batches).map(|it| (it.header.base_offset, it)).collect();
        // A producer may be forgotten together with its deleted records.
        let start = history.deleted_before(partition.topic, partition.index);
        let is_whole = start == 0
            && !history.has_retention()
            && !history.tiering.given_up.contains(partition.topic)
            && history.final_partitions.contains(partition)
            && !history.may_have_lost(history.final_reads_from);
        let mut latest = BTreeMap::new();
        for (offset, batch) in log.range(start..).filter(|(_, it)| it.header.has_producer_id()) {
            let Some(id) = batch.id else { continue };
            let before = latest.insert((batch.header.producer_id, batch.header.producer_epoch), id);
            assert!(
                before.is_some() || batch.header.base_sequence == 0 || !is_whole,
                "idempotence: batch {id} at offset {offset} of {partition:?} overtakes the first"
            );
            assert!(
                before < Some(id),
                "idempotence: batch {id}, first sent at {:?}, follows batch {before:?} at offset \
                 {offset} of {partition:?}",
                history.batches[id].first_sent
            );
        }
    }
}
