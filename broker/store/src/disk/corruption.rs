//! Logs where a read has found a damaged segment: once for each place, however often it is read.

use ringlog_partition::slab::LogKey;
use ringlog_storage::ReadError;
use rustc_hash::FxHashSet;

use crate::context::Context;
use crate::message::StoreMessage;

/// How many corrupt positions a shard remembers. Further positions are logged at a limited rate
/// instead of once.
const PLACES_MAX: usize = 1024;

/// The places that were logged: log, base offset of the segment, position.
#[derive(Debug, Default)]
pub struct LoggedCorruptions(FxHashSet<(LogKey, i64, u64)>);

impl LoggedCorruptions {
    /// A read of the log `log_key` has failed with `error`, which need not mean damage.
    pub fn report(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        error: &ReadError,
    ) {
        let (base_offset, position, bytes, what) = match *error {
            ReadError::Corrupt { base_offset, position } => {
                (base_offset, position, format!("{position}.."), "no valid batch at this position")
            }
            ReadError::BadBatch { base_offset, position, end, what } => {
                (base_offset, position, format!("{position}..{end}"), what)
            }
            _ => return,
        };
        cx.counters.faults.corrupt_reads += 1;
        let location = (log_key, base_offset, position);
        let is_news = if self.0.len() < PLACES_MAX {
            self.0.insert(location)
        } else {
            !self.0.contains(&location) && cx.log_limiter.allow()
        };
        if !is_news {
            return;
        }
        let Some(replica) = cx.logs.get(log_key) else { return };
        let dir = cx.log_dir(log_key).data.path(replica.partition.log.dir());
        let file = format!("{}/{base_offset:020}.log", dir.display());
        tracing::error!(
            file,
            bytes,
            "corrupt segment: {what}; readers get CORRUPT_MESSAGE unless it can be repaired"
        );
    }
}
