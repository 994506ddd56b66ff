//! The rules for the replicas of one broker, as state machines that do no I/O.
//!
//! - [`replica`]: one partition's log, its replication, its high watermark and its waiters.
//! - [`validate`]: what a batch must satisfy before it is appended.
//! - [`refused`]: how an idempotent producer's batches stay in order after a refusal.
//! - [`tier`]: how segments go to a bucket and leave the disk.
//! - [`fetch_session`]: incremental fetches (KIP-227).
//! - [`topics`], [`gather`]: which shard has a partition, and requests that need several shards.
//! - [`datadir`]: the steps that open and close a data directory.
//! - [`space`]: which writers may use the last free bytes of a volume.
//! - [`slab`]: the keys of a shard's logs and pending requests.
#![forbid(unsafe_code)]

pub mod condition;
pub mod datadir;
pub mod fetch_session;
pub mod gather;
pub mod mirror;
pub mod refused;
pub mod replica;
pub mod slab;
pub mod space;
pub mod tier;
pub mod topics;
pub mod validate;
