//! The share coordinator of one partition of `__share_group_state` (KIP-932).
//!
//! ```text
//! machine     the requests, and the timers for cold snapshots and for pruning
//! stored      one share partition's state, and its records
//! batches     merges the states of ranges of offsets
//! ```
//!
//! A share partition's state is its last snapshot plus the updates that follow it. The topic is not
//! compacted, because an update does not replace the one before it. The coordinator instead prunes
//! the log up to the oldest snapshot that is still in use.
//!
//! Invariant: replaying the log gives the coordinator's state, from any offset up to the last
//! [`MaintenanceActions::prune_before`]. `broker/KRAFT.md` describes the records.

mod batches;
mod machine;
#[cfg(test)]
mod sim;
mod stored;
#[cfg(test)]
pub(super) mod tests;

pub use machine::{
    MaintenanceActions, ShareCoordinator, ShareCoordinatorConfig, ShareCoordinatorContext,
};
