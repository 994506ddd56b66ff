//! Helps to decide whether a fetch has enough data to be answered (rules 45 and 46 of
//! `wire/PROTOCOL.md`).

use ringlog_machines::partition::Isolation;
use ringlog_wire::batch::end_offset;

use crate::api::fetch::{Fetched, PartitionFetch, Tiered};

/// The bytes of a partition that count towards `min_bytes`: those available, up to its limit. This
/// can exceed `fetched`, which holds only whole batches, so a consumer never waits for bytes that
/// would not fit.
pub(super) fn bytes_available(
    fetch: &PartitionFetch,
    fetched: &Fetched,
    isolation: Isolation,
) -> usize {
    let bytes = fetched.bytes();
    let upto = end_of(fetched).unwrap_or(fetch.offset);
    let is_readable = fetched.error.is_none() && fetched.tiered != Tiered::Awaited;
    match is_readable && upto < fetched.readable(isolation) {
        true => bytes.max(fetch.bytes_max),
        false => bytes,
    }
}

/// The offset after the last batch that was fetched.
pub(super) fn end_of(fetched: &Fetched) -> Option<i64> {
    end_offset(fetched.slices.iter().map(|slice| &slice[..]))
}
