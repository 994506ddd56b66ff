//! Tiered storage (KIP-405): the rules by which sealed segments go to a bucket and leave the disk.
//!
//! ```text
//! TOPIC_ID/PARTITION/manifest             what the bucket holds of the partition
//! TOPIC_ID/PARTITION/NAME/0.log …         a segment's batches, in parts of 8 MiB
//! TOPIC_ID/PARTITION/NAME/index           its chunks and its aborted transactions
//! TOPIC_ID/PARTITION/NAME/producers       the producer snapshot at its end
//! TOPIC_ID/PARTITION/NAME/page            older entries of the manifest, under a NAME of their own
//! ```
//!
//! A NAME is `BASE_OFFSET-LEADER_EPOCH-RANDOM`, and nothing under it is ever rewritten. Each part
//! is an object of its own. That takes no more requests than a multipart upload, and an interrupted
//! upload leaves nothing that a listing does not show.
//!
//! The rules:
//!
//! - T1: A manifest changes only by a conditional put. A new leader *claims* it by writing its
//!   epoch into it. A leader that finds a higher epoch stops.
//! - T2: The objects are written first, then the manifest, and local segments are deleted last. To
//!   expire records, the leader writes the log start offset first, and deletes objects afterwards.
//! - T3: A replica deletes only those local segments that it has seen in a manifest whose leader
//!   epochs agree with its own, and whose index and parts it has just found in the bucket.
//! - T4: The bucket's history is never taken back. A leader that may lack a part of it claims
//!   before it serves, and continues at the manifest's end if its own log does not reach or match
//!   that. But a log with records of a later epoch than the last claim is never replaced.
//! - T5: A follower that lacks more of the bucket's bytes than it has on its disk skips ahead to
//!   the manifest's end, and copies only the rest.
//! - T6: A leader deletes the objects that its manifest does not name, unless a later leader has
//!   written them. The [`janitor`] deletes those of topics that are gone or no longer tiered.
//! - T7: A broker uses the bucket only while its cluster is the [`owner`].

pub mod backup;
pub mod bucket;
pub mod janitor;
pub mod layout;
pub mod manifest;
#[cfg(test)]
pub(crate) mod memory;
pub mod owner;
pub mod read_cache;
pub mod reader;
pub mod replica;
pub mod restore;
pub mod settings;
#[cfg(test)]
mod upkeep_tests;
