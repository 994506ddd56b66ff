//! Client quotas: which quota applies to a client, and for how long the client is throttled.
//!
//! [`Quotas`] is the table of quotas in the metadata. It finds the [`Limit`] for a user and client
//! id, or for an address. [`Buckets`] gives all clients that share a limit the same [`Bucket`], in
//! which they record their use. [`Meter`] holds the buckets of one connection, and decides how
//! each of its requests is throttled (KIP-13, KIP-124, KIP-219).
//!
//! Invariant: a bucket is one atomic number, so several shards can use it without a lock.

mod bucket;
mod buckets;
mod entity;
mod meter;
mod mutations;
mod table;
#[cfg(test)]
mod tests;

pub use self::bucket::{Bucket, Window};
pub use self::buckets::{Buckets, Limit};
pub use self::entity::{CLIENT_ID, Entity, IP, Quota, USER};
pub use self::meter::{Meter, Throttle};
pub use self::mutations::Mutations;
pub use self::table::Quotas;
