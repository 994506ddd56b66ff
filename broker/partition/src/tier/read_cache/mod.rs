//! One shard's cache of what it reads from the bucket: the indexes of segments, and their chunks.
//!
//! A read never waits. If something is missing, the read queues its download and returns a
//! [`CacheMiss`]. The caller runs the [`RemoteDownload`]s, and repeats the read when one of them
//! has ended. Readers of the same chunk share one download, and the cache reads ahead of sequential
//! readers.
//!
//! Invariants: the chunks stay within their [`CacheLimits`], except that one chunk may be larger if
//! it is alone. A chunk stays for at least 2 seconds after its arrival, which is ample for the
//! reader that has waited for it. If no other download needs its memory, it stays for 30 seconds
//! after its last use, or for 10 minutes if that reader has not come back yet.

mod batches;
mod download;
mod entries;
mod readers;
mod reading;
#[cfg(test)]
mod tests;

pub use self::download::{DownloadFault, DownloadedContent, RemoteCacheKey, RemoteDownload};
pub use self::entries::{CacheLimits, CacheMiss, EXPECTED_MS};
pub use self::reading::{ReadingReplica, RemoteReadCache, RemoteRecords};
