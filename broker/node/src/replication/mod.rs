//! Runs replication on a shard. The rules are in [`ringlog_partition::replica`].
//!
//! | file | side | what it does |
//! |--|--|--|
//! | [`follower`] | follower | connects to one leader, and chooses the transport |
//! | [`followed`] | follower | applies the leader's answers to the logs, for both transports |
//! | [`fetching`] | follower | the transport with Kafka's Fetch requests |
//! | [`receiving`] | follower | the transport with a peer link |
//! | [`links`] | leader | the connections of peer links, on the shard that accepted them |
//! | [`pushing`] | leader | reads the records to push, on the shard that owns the partition |
//! | [`upkeep`] | leader | changes of the ISR, and checkpoints of high watermarks |
//! | [`repair`] | both | replaces damaged batches with another replica's |
//!
//! A leader serves Fetch requests from followers like those from consumers, in
//! `node/requests/fetch.rs`.

mod fetching;
mod followed;
pub mod follower;
mod growing_lag;
pub mod links;
pub mod pushing;
mod receiving;
pub mod repair;
pub mod upkeep;

pub use followed::charge_disk;

/// The parts of replication that do not belong to one connection to a leader.
#[derive(Default)]
pub struct ReplicationState {
    pub lag_checks: upkeep::LagChecks,
    pub growing_lag: growing_lag::GrowingLag,
    pub links: links::ReplicationLinks,
    pub pushing: pushing::PushSender,
    pub repairs: repair::LogRepairs,
}
