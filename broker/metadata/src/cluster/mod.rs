//! A broker's side of a KRaft cluster (`broker/KRAFT.md` C and D). Each machine makes requests and
//! takes responses; the node carries them. The rules of replication are in the crate `partition`.

pub mod admission;
pub mod availability;
pub mod balance;
pub mod changes;
pub mod directories;
pub mod fair_queue;
pub mod holds;
pub mod maintenance;
pub mod membership;
pub mod observer;
pub mod outage;
pub mod reachability;
pub mod retention_check;
#[cfg(test)]
mod tests;
pub mod throttle;
pub mod write_health;
