//! Bounds the time that a shard spends on decompressing and compressing produced batches.
//!
//! *Work* is measured in decompressed bytes, times [`validate::effort`]. A batch that does not fit
//! into its request's [`REQUEST_WORK`] [waits](super::waiting) to be checked on a helper thread.

use ringlog_partition::validate;
use ringlog_partition::validate::{BatchContext, ProduceError};
use ringlog_wire::batch::{Batch, Codecs};

/// The work that one request may cause on a shard, which takes 10 to 30 ms.
pub const REQUEST_WORK: u64 = 16 << 20;
/// Setting up a codec takes about as long as this many bytes.
const SETUP_BYTES: u64 = 4 << 10;

/// What the batches of one request may still cost on this shard.
pub struct CodecAllowance {
    /// The work on the shard itself.
    pub work: u64,
    /// The effort and the allowed bytes of the check in progress.
    granted: Option<GrantedCodecWork>,
    /// The bytes that have been decompressed.
    pub inflated: u64,
}

struct GrantedCodecWork {
    effort: u64,
    bytes: u64,
}

impl CodecAllowance {
    pub const WHOLE: CodecAllowance =
        CodecAllowance { work: REQUEST_WORK, granted: None, inflated: 0 };

    /// Checks a batch on the shard. Returns `None` if that takes too long.
    /// [`CodecAllowance::settle`] must follow.
    #[inline]
    pub fn check<'a>(
        &mut self,
        records: &'a [u8],
        context: BatchContext<'_>,
        codecs: &'a mut Codecs,
    ) -> Result<Option<Batch<'a>>, ProduceError> {
        if let Some(effort) = validate::effort(records, context.rules) {
            let least = (records.len() as u64 + SETUP_BYTES) * effort;
            let Some(work) = self.work.checked_sub(least) else { return Ok(None) };
            let bytes = work / effort;
            self.work = work;
            self.granted = Some(GrantedCodecWork { effort, bytes });
            codecs.allow(bytes);
        }
        match validate::check(Some(records), context, codecs) {
            Err(refusal) if refusal.is_over_allowance() => {
                self.work = 0;
                self.granted = None;
                Ok(None)
            }
            checked => checked.map(Some),
        }
    }

    /// Subtracts what the last check has used.
    #[inline]
    pub fn settle(&mut self, codecs: &Codecs) {
        let Some(GrantedCodecWork { effort, bytes }) = self.granted.take() else { return };
        let used = bytes - codecs.left();
        self.work -= used * effort;
        self.inflated += used;
    }
}

/// The bytes of a checked batch.
pub fn copy(batch: &Batch<'_>) -> Vec<u8> {
    [&batch.header().encode()[..], batch.body()].concat()
}
