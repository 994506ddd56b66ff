//! Kafka's rules as state machines: they take `(now, event)` and return commands.
//!
//! This crate does not depend on `shard`, so nothing here can touch a socket, a file, a clock or a
//! ring. The broker's `node` module runs these machines.
//!
//! - [`partition`]: one partition's log, replicas, high watermark and waiters.
//! - [`metadata`]: the image of Kafka's metadata log.
//! - [`quorum`]: the KRaft protocol, which replicates that log among the controllers.
//! - [`controller`]: the decisions that are written to that log.
//! - [`access`]: who a client is, and what it may do.
//! - [`quota`]: how much a client may do.
//! - [`cluster`]: a broker's side of a cluster.
//! - [`group`], [`txn`], [`share`]: groups, transactions and queues, each with its [`coordinator`].
//! - [`tier`]: how segments go to a bucket and leave the disk.
//! - [`validate`], [`rules`], [`defaults`]: what a batch must satisfy, and the settings behind it.
//! - [`fetch_session`], [`topics`], [`datadir`]: fetch sessions, where partitions are, and the
//!   steps that open and close a data directory.
//! - [`gather`]: requests that wait for answers from several shards.
//! - [`space`]: which writers may use the last free bytes of a volume.
#![forbid(unsafe_code)]

pub mod access;
pub mod cluster;
pub mod controller;
pub mod coordinator;
pub mod datadir;
pub mod defaults;
pub mod fetch_session;
pub mod gather;
pub mod group;
mod isolation;
pub mod metadata;
pub mod partition;
mod planted;
pub mod quorum;
pub mod quota;
pub mod rules;
pub mod share;
pub mod slab;
pub mod space;
pub mod tier;
pub mod topics;
pub mod txn;
pub mod validate;
