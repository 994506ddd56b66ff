//! One shard of the broker: it runs the state machines of the other crates on io_uring.
//!
//! The modules are layers. Each one imports only those below it, and the test `tidy` checks that
//! against this table.
//!
//! | module | what it has |
//! |--|--|
//! | `service` | the callbacks of the shard's loop, the list of periodic work, and the shutdown |
//! | `clients` | connections, frames, backpressure and quotas |
//! | `components` | the routing of requests, messages and events; the balancing of the shards |
//! | `shares` | share sessions, share fetches, and the share partitions of this shard's logs |
//! | `requests` | produces, fetches and the other requests that take more than one turn |
//! | `mirroring` | the copying of other clusters' partitions |
//! | `peers` | connections to other brokers: transaction markers, and one follower for each |
//! | `replication` | both ends of replication, by Fetch or over peer links; repair |
//! | `tier` | uploads to the bucket, and reads from it |
//! | `coordinators` | the group and transaction coordinators of this shard's partitions |
//! | `logs` | opening, checkpointing, moving and closing logs; retention and compaction |
//! | `context` | what all components above share, such as the [store](ringlog_store) of logs |
//! | `message` | what the components tell each other, within a shard and between threads |
//! | `memory` | what slow consumers and waiting producers may hold; loans between shards |
//!
//! A component that has something to tell a higher layer emits an event, and `components` delivers
//! it.
//!
//! A produce request goes from `clients/frames.rs` through `Components::request` to
//! `requests/produce.rs`, which checks and appends each batch on the shard that owns its log. At
//! the end of the turn, `Components::commit` (see the table in `service/periodic.rs`) passes the
//! batch to the store's journal, and the store writes the segment later. A log that bypasses the
//! journal writes its segment at once. With acks = all, the acknowledgement also waits for the
//! in-sync replicas.
//!
//! A large request may be received straight into pool memory (`clients/direct_receive.rs`),
//! which a log can adopt, or another shard can read, without a copy.
#![forbid(unsafe_code)]

mod clients;
mod components;
mod context;
mod coordinators;
mod logs;
mod memory;
mod message;
mod mirroring;
mod peers;
mod replication;
mod requests;
mod service;
mod shares;
mod tier;

pub use self::context::shared::{ClosedLog, ProcessState, SharedMirrors, StoppedShard};
pub use self::logs::closing::close_logs;
pub use self::logs::lifecycle::{OpenedLog, open_at_start};
pub use self::memory::loans::MemoryLoans;
pub use self::memory::spare::{pool_address_bytes, spare_bytes_max, spare_bytes_of_host};
pub use self::message::ShardMessage;
pub use self::service::{ShardStartup, run_shards};
