//! The tiered storage of one replica, as a state machine. [`TieringState::poll`] begins the next
//! task, and [`TieringState::answered`] continues it. `leader.rs` and `follower.rs` have the rules
//! of each role.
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

pub use self::problem::TierProblem;
pub use self::state::{
    ManifestReconciliation, ReplicaRole, TierCommand, TierContext, TierRequestPurpose,
    TierRequestTicket, TieringState,
};

use ringlog_storage::{ChunkAllocator, Log};

use self::state::{TierTask, TieringReplica};
use super::bucket::BucketResult;

impl TieringState {
    /// Begins whatever is due. Call it about once a second, and after each answer.
    pub fn poll<M: ChunkAllocator>(
        &mut self,
        context: &TierContext,
        log: &mut Log<M>,
        high_watermark: i64,
        out: &mut Vec<TierCommand>,
    ) {
        let mut replica = TieringReplica { tier: self, context, log, high_watermark, out };
        if replica.tier.role.leads { replica.poll_leader() } else { replica.poll_follower() }
    }

    /// Takes the bucket's answer to a [`TierCommand::Ask`].
    pub fn answered<M: ChunkAllocator>(
        &mut self,
        context: &TierContext,
        log: &mut Log<M>,
        high_watermark: i64,
        ticket: TierRequestTicket,
        response: BucketResult,
        out: &mut Vec<TierCommand>,
    ) {
        let leads = self.role.leads;
        let mut replica = TieringReplica { tier: self, context, log, high_watermark, out };
        match ticket.purpose {
            TierRequestPurpose::Deletion => self.deleted(context, response),
            TierRequestPurpose::Check => {
                replica.check_answered(ticket, response);
                // A leader frees its disk in each poll.
                if !leads && replica.tier.problem.is_none() {
                    replica.free_as_follower();
                }
            }
            TierRequestPurpose::Task if ticket.serial != replica.tier.serial => {}
            TierRequestPurpose::Task => {
                let task = std::mem::replace(&mut replica.tier.task, TierTask::None);
                let result = if leads {
                    replica.continue_leader(task, response)
                } else {
                    replica.continue_follower(task, response)
                };
                if let Err(problem) = result {
                    self.fail(context, problem);
                }
            }
        }
    }
}
