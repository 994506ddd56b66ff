//! Client quotas: which quota applies to a client, and for how long the client is throttled.
//!
//! [`ClientQuotas`] is the table of quotas in the metadata. It finds the [`QuotaLimit`] for a user
//! and client id, or for an address. [`QuotaBuckets`] gives all clients that share a limit the same
//! [`TokenBucket`], in which they record their use. [`QuotaMeter`] holds the buckets of one
//! connection, and decides how each of its requests is throttled (KIP-13, KIP-124, KIP-219).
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

pub use self::bucket::{QuotaWindow, TokenBucket};
pub use self::buckets::{QuotaBuckets, QuotaLimit};
pub use self::entity::{CLIENT_ID, IP, QuotaEntity, QuotaType, USER};
pub use self::meter::{QuotaMeter, ThrottleTime};
pub use self::mutations::MutationQuotas;
pub use self::table::ClientQuotas;
