//! Share groups (KIP-932), which read a topic as a queue. Three state machines take part:
//!
//! - The [group coordinator](crate::group) knows the members, and assigns partitions to them.
//! - A [share partition](partition) runs on the leader of a partition, once for each group. It
//!   hands records out under a lock, and takes the acknowledgements.
//! - The [share coordinator](coordinator) stores the [state] of share partitions in the topic
//!   `__share_group_state`, so that it outlives a change of the leader.

pub mod coordinator;
pub mod letters;
pub mod partition;
pub mod session;
pub mod state;
#[cfg(test)]
mod tests;
