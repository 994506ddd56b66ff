//! The invariants, one per file. A violation panics with a message that starts with the file name.
//!
//! Data loss is allowed only where the node's durability permits it ([`History::may_lose`]).

mod acknowledged;
mod atomicity;
mod committed_offsets;
mod compaction;
mod idempotence;
mod integrity;
mod isolation;
pub mod liveness;
mod log_start;
mod ownership;
mod producer_ids;
pub mod queue;
mod repeatable_reads;
mod topics;

use crate::clients::STABLE_TOPIC;
use crate::history::History;

/// Like [`check`], for the history of a cluster.
pub fn check_cluster(history: &mut History) {
    // A broker with stale metadata may have applied a deletion to an older topic of the same name.
    for deletion in &mut history.record_deletions {
        deletion.is_topic_certain &= deletion.partition.topic == STABLE_TOPIC;
    }
    check(history);
}

/// Checks all invariants except [`liveness`], which needs the running node.
pub fn check(history: &History) {
    integrity::check(history);
    topics::check(history);
    log_start::check(history);
    producer_ids::check(history);
    ownership::check(history);
    acknowledged::check(history);
    repeatable_reads::check(history);
    idempotence::check(history);
    isolation::check(history);
    compaction::check(history);
    atomicity::check(history);
    committed_offsets::check(history);
    queue::check(history);
}
