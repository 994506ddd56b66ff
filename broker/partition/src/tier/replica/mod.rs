//! The tiered storage of one replica, as a state machine. [`Tier::poll`] begins the next task,
//! and [`Tier::answered`] continues it. `leader.rs` and `follower.rs` have the rules of each role.
//!
//! Invariants: a replica works on one task at a time. Only two things run beside it: the deletion
//! of objects that no manifest can name any more, and the checks of `freeing.rs`. After a task has
//! failed, a leader claims the manifest anew, because that is the only way to learn the outcome of
//! a put and to keep a late put from taking effect.

mod follower;
mod freeing;
mod leader;
mod problem;
mod state;

pub use self::problem::Problem;
pub use self::state::{Command, Purpose, Reconciliation, ReplicaRole, Ticket, Tier, TierContext};

use ringlog_storage::{Log, Memory};

use self::state::{Replica, Task};
use super::bucket::BucketResult;

impl Tier {
    /// Begins whatever is due. Call it about once a second, and after each answer.
    pub fn poll<M: Memory>(
        &mut self,
        context: &TierContext,
        log: &mut Log<M>,
        high_watermark: i64,
        out: &mut Vec<Command>,
    ) {
        let mut replica = Replica { tier: self, context, log, high_watermark, out };
        if replica.tier.role.leads { replica.poll_leader() } else { replica.poll_follower() }
    }

    /// Takes the bucket's answer to a [`Command::Ask`].
    pub fn answered<M: Memory>(
        &mut self,
        context: &TierContext,
        log: &mut Log<M>,
        high_watermark: i64,
        ticket: Ticket,
        answer: BucketResult,
        out: &mut Vec<Command>,
    ) {
        let leads = self.role.leads;
        let mut replica = Replica { tier: self, context, log, high_watermark, out };
        match ticket.purpose {
            Purpose::Deletion => self.deleted(context, answer),
            Purpose::Check => {
                replica.check_answered(ticket, answer);
                // A leader frees its disk in each poll.
                if !leads && replica.tier.problem.is_none() {
                    replica.free_as_follower();
                }
            }
            Purpose::Task if ticket.serial != replica.tier.serial => {}
            Purpose::Task => {
                let task = std::mem::replace(&mut replica.tier.task, Task::None);
                let result = if leads {
                    replica.continue_leader(task, answer)
                } else {
                    replica.continue_follower(task, answer)
                };
                if let Err(problem) = result {
                    self.fail(context, problem);
                }
            }
        }
    }
}
