//! What all simulators share. Only tests use this crate, and it depends on no other crate of the
//! workspace.
//!
//! - [`seeds`] selects the seeds of a test, and [`Random`] draws choices from one.
//! - [`Volume`] is the model of a disk: it decides what survives a power loss or a failed flush.
//!   `ringlog_storage::sim` puts it behind the log's operations, and `ringlog_shard::sim` behind a
//!   machine's system calls.
#![forbid(unsafe_code)]

mod inode;
mod random;
pub mod seeds;
mod volume;

pub use inode::{DirNode, FileNode, Inode, NameOrder, SECTOR_BYTES};
pub use random::Random;
pub use volume::Volume;
