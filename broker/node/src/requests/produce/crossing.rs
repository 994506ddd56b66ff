//! Lets the records of a request reach the shards that own their partitions without a copy.
//!
//! The request stays where it was received, and each owner gets slices of it. The owner copies them
//! into its log, and drops them in the same step, so it never caches another shard's memory.
//!
//! Invariant: memory counts against the receiving shard's budget for the bus until its last slice
//! is dropped. That shard's producers wait while the budget is exceeded, so a slow owner cannot pin
//! more.

use bytes::Bytes;
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_shard::buf::ReceiveChunk;

use crate::context::Context;

/// About what a copy and its entry in a message take, apart from the records.
const COPY_OVERHEAD_BYTES: usize = 192;

/// The part of a produce request that was received into pool memory.
pub enum PooledProduceData {
    /// The records of its only partition, whose log may adopt the memory.
    Records(ReceiveChunk),
    /// Its whole body.
    Body(Bytes),
}

/// Memory that the account counts for as long as it lives.
struct ChargedBuffer<T> {
    memory: T,
    _charge: MemoryCharge,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for ChargedBuffer<T> {
    fn as_ref(&self) -> &[u8] {
        self.memory.as_ref()
    }
}

impl PooledProduceData {
    /// Makes the body of a request shareable that was received into pool memory.
    pub fn body(cx: &Context<'_>, body: ReceiveChunk) -> PooledProduceData {
        let chunk = body.into_chunk(&[], &[]);
        PooledProduceData::Body(count(cx, chunk.slice(0..chunk.len()), chunk.capacity()))
    }
}

/// Makes received bytes shareable, if they lie in a receive buffer that can be lent.
pub fn lend(cx: &mut Context<'_>, bytes: &[u8]) -> Option<Bytes> {
    cx.reactor.lend(bytes).map(|lent| count(cx, lent, bytes.len()))
}

/// Makes a shareable copy of bytes that cannot be lent.
pub fn copy(cx: &mut Context<'_>, bytes: &[u8]) -> Bytes {
    cx.counters.copied.for_bus += bytes.len() as u64;
    count(cx, Box::<[u8]>::from(bytes), bytes.len() + COPY_OVERHEAD_BYTES)
}

fn count(cx: &Context<'_>, memory: impl AsRef<[u8]> + Send + 'static, bytes: usize) -> Bytes {
    Bytes::from_owner(ChargedBuffer {
        memory,
        _charge: cx.account.charge(MemoryCategory::Bus, bytes),
    })
}
