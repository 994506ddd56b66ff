//! Lets the records of a request reach the shards that own their partitions without a copy.
//!
//! The request stays where it was received, and each owner gets slices of it. The owner copies them
//! into its log, and drops them in the same step, so it never caches another shard's memory.
//!
//! Invariant: memory counts against the receiving shard's budget for the bus until its last slice
//! is dropped. That shard's producers wait while the budget is exceeded, so a slow owner cannot pin
//! more.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ringlog_shard::buf::Landing;

use crate::context::Context;

/// The part of a produce request that was received into pool memory.
pub enum Landed {
    /// The records of its only partition, whose log may adopt the memory.
    Records(Landing),
    /// Its whole body.
    Body(Bytes),
}

/// Memory that is counted in `sum` for as long as it lives.
struct Counted<T> {
    memory: T,
    bytes: usize,
    sum: Arc<AtomicUsize>,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Counted<T> {
    fn as_ref(&self) -> &[u8] {
        self.memory.as_ref()
    }
}

impl<T> Drop for Counted<T> {
    fn drop(&mut self) {
        self.sum.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The memory that one shard has lent to the others.
#[derive(Default)]
pub struct Crossing(Arc<AtomicUsize>);

impl Crossing {
    /// The bytes that are lent now.
    pub fn lent_bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Makes the body of a request shareable that was received into pool memory.
    pub fn share_landed(&self, body: Landing) -> Bytes {
        let chunk = body.into_chunk(&[], &[]);
        self.count(chunk.slice(0..chunk.len()), chunk.capacity())
    }

    /// Makes received bytes shareable, if they lie in a receive buffer that can be lent.
    pub fn lend(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Option<Bytes> {
        cx.core.lend(bytes).map(|lent| self.count(lent, bytes.len()))
    }

    /// Makes a shareable copy of bytes that cannot be lent.
    pub fn copy(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Bytes {
        cx.counters.copied.for_bus += bytes.len() as u64;
        self.count(Box::<[u8]>::from(bytes), bytes.len())
    }

    fn count(&self, memory: impl AsRef<[u8]> + Send + 'static, bytes: usize) -> Bytes {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Bytes::from_owner(Counted { memory, bytes, sum: Arc::clone(&self.0) })
    }
}
