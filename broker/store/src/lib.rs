//! The open logs of one shard, with all that stands between them and the disk: the journals, the
//! writer, the reader and the caches.
//!
//! ```text
//! requests, replication, mirroring, coordinators
//!    │ look a log up, append,       │ commit, read, reclaim         ▲ StoreEvent
//!    ▼ touch it                     ▼ memory, complete a job        │
//! LogStore ◄─────────────────────── StoreIo ── borrows ──► StoreHost: the ring, budgets, metrics
//! ```
//!
//! [`LogStore`] owns the state, and has the methods that need no I/O. [`StoreIo`] has the others.
//! Together they list all that can happen to an open log. The store knows no broker: it reports
//! through [`StoreEvent`], and gets its helpers' results back as [`CompletedJob`].
//!
//! Invariants:
//! - A log's own [`Log`](ringlog_storage::Log) says whether it has failed. [`LogState`] only says
//!   what the shard is doing about that.
//! - A log's key is never used again, so a key that has outlived its log finds nothing.
#![forbid(unsafe_code)]

mod caches;
mod context;
mod disk;
mod files;
mod io;
mod log_sets;
mod log_state;
mod message;
mod pool;
pub mod prefetch;
mod replica;
mod store;
mod table;
#[cfg(test)]
mod tests;

pub use self::caches::SMALL_POOL_BYTES;
pub use self::context::{StoreHost, StoreSettings};
pub use self::files::deleted_files::DeletedFiles;
pub use self::files::read::{
    ColdRead, CoordinatorIncarnation, FetchEntry, READ_BYTES_MAX, READING_SHARE, ReadPurpose,
    ReadQueue, within_a_read,
};
pub use self::files::read_cache::SegmentKey;
pub use self::io::{MEMORY_RESERVE, StoreIo};
pub use self::log_sets::LogSet;
pub use self::log_state::{FailedLogAction, LogDeparture, LogFacts, LogMoveStep, LogState};
pub use self::message::{CompletedJob, StoreEvent, StoreMessage};
pub use self::pool::{LogChunk, LogMemory, PoolMemory, piece_sizes};
pub use self::replica::{LocalReplica, LogIdentity, PortableLog};
pub use self::store::{LogStore, ReadDemand};
