//! Keeps direct writes from queueing behind flushes, which can stall a disk for seconds.
//!
//! A virtual disk may serve nothing else while it flushes or discards. So with `--io auto` flushes
//! and truncations begin when no direct write is in flight, or after a second at most. While one is
//! pending, all shards write through the page cache, preallocate nothing and start no write-back.
//! `perf/DECISIONS.md` has the figures.
//!
//! Logs with `durability=synced` are exempt: their producers wait for flushes anyway.

use std::sync::atomic::{AtomicUsize, Ordering};

use ringlog_storage::{DiskKind, Durability};

use crate::config::Io;
use crate::node::memory::LogWrite;

/// How an operation affects others on the same volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpClass {
    /// It affects no other operation.
    Exempt,
    /// A direct write, which a flush would delay.
    DirectWrite,
    /// It flushes or frees blocks, and may stall the disk.
    Flush,
}

impl OpClass {
    /// The class of an operation, unless it is a write that goes through the page cache.
    pub fn of(kind: &DiskKind<LogWrite>, io: Io, durability: Durability) -> OpClass {
        match kind {
            _ if io != Io::Auto || durability == Durability::Synced => OpClass::Exempt,
            DiskKind::Write { .. } => OpClass::DirectWrite,
            DiskKind::Sync { .. }
            | DiskKind::Truncate { .. }
            | DiskKind::Replace { .. }
            | DiskKind::Retire { .. } => OpClass::Flush,
            DiskKind::Create { .. }
            | DiskKind::Allocate { .. }
            | DiskKind::Close
            | DiskKind::Remove { .. } => OpClass::Exempt,
        }
    }
}

/// Counts the operations of all shards by class.
#[derive(Debug, Default)]
pub struct FlushGate {
    /// Waiting or in flight.
    flushes: AtomicUsize,
    /// In flight.
    direct_writes: AtomicUsize,
}

impl FlushGate {
    /// Counts an operation until [`FlushGate::leave`].
    pub fn enter(&self, class: OpClass) {
        if let Some(count) = self.count(class) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// An operation has ended.
    pub fn leave(&self, class: OpClass) {
        if let Some(count) = self.count(class) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether a flush is waiting or in flight.
    pub fn is_flushing(&self) -> bool {
        self.flushes.load(Ordering::Relaxed) > 0
    }

    /// Whether a direct write is in flight.
    pub fn is_writing(&self) -> bool {
        self.direct_writes.load(Ordering::Relaxed) > 0
    }

    fn count(&self, class: OpClass) -> Option<&AtomicUsize> {
        match class {
            OpClass::Exempt => None,
            OpClass::DirectWrite => Some(&self.direct_writes),
            OpClass::Flush => Some(&self.flushes),
        }
    }
}

/// Removes the preallocation from an operation; returns whether any work remains.
pub fn skip_preallocation(kind: &mut DiskKind<LogWrite>) -> bool {
    if let DiskKind::Create { size, .. } = kind {
        *size = 0;
    }
    !matches!(kind, DiskKind::Allocate { .. })
}
