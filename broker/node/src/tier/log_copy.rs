//! Copies the committed batches of a small log into memory, for its backup in the bucket.

use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::backup::OFFSETS_BYTES_MAX;
use ringlog_shard::buf::Slice;
use ringlog_storage::ReadPlan;
use ringlog_store::{ColdRead, READ_BYTES_MAX, ReadPurpose, within_a_read};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::Batch;

use crate::context::Context;
use crate::message::event::ShardEvent;

/// A copy that is under way.
pub(super) struct LogCopy {
    pub log_key: LogKey,
    batches: Vec<u8>,
}

/// How far a copy has come.
pub(super) enum CopyProgress {
    /// It waits for a read. Pass the result to [`LogCopy::read_done`].
    Reading(LogCopy),
    /// These are all batches below the high watermark.
    Complete(Vec<u8>),
    /// The log does not fit into a backup.
    TooLarge,
    /// The log is gone, cannot be read, or has no memory for a read.
    Failed,
}

impl LogCopy {
    pub fn begin(cx: &mut Context<'_>, log_key: LogKey) -> CopyProgress {
        LogCopy { log_key, batches: Vec::new() }.read(cx, 0)
    }

    /// Takes the batches from the offset `from` on.
    pub fn read_done(
        mut self,
        cx: &mut Context<'_>,
        from: i64,
        slices: &Result<Vec<Slice>, ErrorCode>,
    ) -> CopyProgress {
        match slices.as_ref().ok().and_then(|slices| self.append(slices)) {
            Some(next) if next > from => self.read(cx, next),
            _ => CopyProgress::Failed,
        }
    }

    fn read(mut self, cx: &mut Context<'_>, mut from: i64) -> CopyProgress {
        let log_key = self.log_key;
        while self.batches.len() <= OFFSETS_BYTES_MAX {
            let Some(replica) = cx.logs.get(log_key) else { break };
            let log = &replica.partition().log;
            // Compaction may have removed a record in favour of one that came during the copy. So
            // the copy follows the high watermark.
            let upto = replica.partition().high_watermark();
            from = from.max(log.log_start_offset());
            if from >= upto {
                return CopyProgress::Complete(self.batches);
            }
            match log.read(from, upto, READ_BYTES_MAX, true) {
                Ok(ReadPlan::Empty) => return CopyProgress::Complete(self.batches),
                Ok(ReadPlan::Memory { slices, .. }) => match self.append(&slices) {
                    Some(next) if next > from => from = next,
                    _ => break,
                },
                Ok(plan) => {
                    let purpose = ReadPurpose::Backup { log_key, from, upto };
                    let plan = within_a_read(plan);
                    cx.emit(ShardEvent::Read(ColdRead { log_key, purpose, plan }));
                    return CopyProgress::Reading(self);
                }
                Err(_) => break,
            }
        }
        if self.batches.len() > OFFSETS_BYTES_MAX {
            CopyProgress::TooLarge
        } else {
            CopyProgress::Failed
        }
    }

    /// Adds whole batches. Returns the offset behind them, unless there are none.
    fn append(&mut self, slices: &[Slice]) -> Option<i64> {
        let start = self.batches.len();
        for slice in slices {
            self.batches.extend_from_slice(slice);
        }
        let mut rest = &self.batches[start..];
        let mut next = None;
        while let Ok((batch, after)) = Batch::parse(rest) {
            next = Some(batch.header().next_offset());
            rest = after;
        }
        let end = self.batches.len() - rest.len();
        self.batches.truncate(end);
        next
    }
}
