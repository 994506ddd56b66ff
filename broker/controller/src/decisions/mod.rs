//! The controller: it decides every change of the cluster's metadata, and writes the change as
//! records to the metadata log (`broker/KRAFT.md` B and C).
//!
//! [`Controller`] is the active controller. Its methods are spread over this folder by subject:
//!
//! | subject | files |
//! |--|--|
//! | brokers: registration, heartbeats, fencing | `brokers`, `sessions` |
//! | partitions: leaders, in-sync replicas, moves | `elections`, `leaders`, `outage`, `reassign` |
//! | plans that move replicas | `balance`, `balancer` |
//! | topics | `create`, `grow`, `delete`, `placement` |
//! | settings and features | `alter`, `upgrade` |
//! | SCRAM users and delegation tokens | `users`, `tokens` |
//! | ACLs and quotas | `acls`, `quotas` |
//! | mirrors of other clusters | `mirrors` |
//!
//! [`ControllerNode`] is one member of the quorum. It runs a [`Controller`] while its
//! [`Quorum`](crate::quorum::Quorum) leads. A single node is a quorum with one member.
//!
//! Invariants:
//! - Everything here is pure. Time and random ids are arguments, and actions are returned.
//! - A request is answered only after the records that its answer depends on are committed.

mod acls;
pub mod alter;
mod balance;
mod balancer;
mod brokers;
mod create;
mod delete;
mod describe_quorum;
mod elections;
mod grow;
mod leaders;
mod machine;
mod mirrors;
mod node;
pub(crate) mod outage;
mod placement;
mod quotas;
mod reassign;
mod sessions;
#[cfg(test)]
mod tests;
pub mod tokens;
mod upgrade;
pub mod users;

pub use balancer::{BalancingObstacle, BalancingStatus};
pub use machine::{Batches, Controller, ControllerSettings};
pub use node::{AdvanceError, ControllerNode, NodeStart, OwnRequest};
pub use sessions::OperatorNotice;
