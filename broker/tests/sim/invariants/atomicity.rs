//! A transaction has the same outcome for its producer, in all its partitions, and for its offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::History;

/// The transactions that are known to be committed, each with the time when that was first seen.
pub fn committed(history: &History) -> BTreeMap<usize, Duration> {
    let acknowledged =
        history.transactions.iter().enumerate().filter_map(|(id, it)| Some((id, it.committed?)));
    let fetched = history
        .fetched_offsets
        .iter()
        .filter_map(|it| Some((history.commits.get(it.commit?)?.transaction?, it.span.end)));
    let mut committed = BTreeMap::new();
    for (transaction, at) in acknowledged.chain(fetched).chain(read_as(history, false)) {
        committed.entry(transaction).and_modify(|first| *first = at.min(*first)).or_insert(at);
    }
    committed
}

/// The transactions that `read_committed` consumers saw as aborted (or as committed, if
/// `is_aborted` is false), each with the time of the read.
fn read_as(history: &History, is_aborted: bool) -> impl Iterator<Item = (usize, Duration)> {
    history.all_reads().filter(|(_, read)| read.read_committed).flat_map(move |(_, read)| {
        let batches = read.batches.iter().filter(move |batch| batch.is_aborted == is_aborted);
        batches.filter_map(|batch| Some((history.batches[batch.id?].transaction?, read.span.end)))
    })
}

pub fn check(history: &History) {
    let committed = committed(history);
    for (transaction, aborted_at) in read_as(history, true) {
        let Some(&committed_at) = committed.get(&transaction) else { continue };
        assert!(
            history.may_have_lost(aborted_at.max(committed_at)),
            "atomicity: transaction {transaction} is committed at {committed_at:?} and aborted at \
             {aborted_at:?}"
        );
    }
}
