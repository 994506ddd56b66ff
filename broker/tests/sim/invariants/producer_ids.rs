//! No producer id is issued twice, even across crashes.

use std::collections::BTreeSet;

use crate::history::History;

pub fn check(history: &History) {
    let transactional = history.batches.iter().filter(|batch| batch.transaction.is_some());
    let mut taken: BTreeSet<i64> = transactional.map(|batch| batch.header.producer_id).collect();
    for id in &history.producer_ids {
        assert!(taken.insert(*id), "producer_ids: {id} was given to two producers");
    }
}
