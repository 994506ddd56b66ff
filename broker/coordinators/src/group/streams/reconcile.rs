//! Reconciliation: moves a member's tasks one step towards its target.
//!
//! ```text
//! STABLE ── target moved, nothing to give up ─→ STABLE / UNRELEASED_TASKS, target's epoch
//!   │                                                       ↑
//!   └── something to give up ─→ UNREVOKED_TASKS ── no longer listed by the member
//!                               (its old epoch)
//! ```
//!
//! A task that changes its role is first revoked in the old role, and then assigned in the new one.

use ringlog_wire::ErrorCode;
use ringlog_wire::records::streams_group::{
    MEMBER_STABLE, MEMBER_UNRELEASED_TASKS, MEMBER_UNREVOKED_TASKS,
};

use super::StreamsGroup;
use super::member::CurrentAssignment;
use super::tasks::{HeldTasks, OwnedTasks, Role, Target, Task};
use crate::group::GroupError;

/// The inputs for reconciling one member.
pub(super) struct ReconciliationInput<'a> {
    pub group: &'a StreamsGroup,
    pub member_id: &'a str,
    pub process_id: &'a str,
    /// Whether the member had another process id before this heartbeat.
    pub has_moved: bool,
    /// Whether there is room for more tasks. Tasks are revoked also without room.
    pub may_grow: bool,
    /// The target's epoch.
    pub epoch: i32,
    /// The member's part of the target.
    pub target: &'a Target,
    /// The tasks that the member reports as owned; `None` means unchanged.
    pub owned: Option<OwnedTasks<'a>>,
}

impl ReconciliationInput<'_> {
    /// The member's next state, or `None` if it stays as it is. Fails with FENCED_MEMBER_EPOCH if
    /// its state is unknown and it may still own tasks.
    pub fn reconcile(
        &self,
        member: &CurrentAssignment,
    ) -> Result<Option<CurrentAssignment>, GroupError> {
        let epoch_while_revoking = match member.state {
            MEMBER_STABLE if member.epoch == self.epoch && !self.has_moved => return Ok(None),
            MEMBER_STABLE | MEMBER_UNRELEASED_TASKS => member.epoch,
            MEMBER_UNREVOKED_TASKS if self.owns_any(&member.revoking) => return Ok(None),
            // The member has done what its epoch asked for, so a further revocation is a new epoch.
            MEMBER_UNREVOKED_TASKS if member.epoch < self.epoch => member.epoch + 1,
            MEMBER_UNREVOKED_TASKS => member.epoch,
            _ if self.owned.is_some_and(|owned| owned.iter().next().is_none()) => self.epoch,
            _ => {
                return Err(GroupError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The streams group member is in a unknown state. The member must abandon all \
                     its tasks and rejoin.",
                ));
            }
        };
        Ok(Some(self.next(member, epoch_while_revoking)).filter(|next| next != member))
    }

    /// Whether the member may still own any of these tasks.
    fn owns_any(&self, tasks: &HeldTasks) -> bool {
        self.owned.is_none_or(|owned| owned.iter().any(|task| tasks.contains(task)))
    }

    fn next(&self, member: &CurrentAssignment, epoch_while_revoking: i32) -> CurrentAssignment {
        let mut next =
            CurrentAssignment { previous_epoch: member.epoch, ..CurrentAssignment::default() };
        for (task, since) in member.assigned.iter() {
            let stays = self.target.contains(task) && (!self.has_moved || self.is_free(task));
            (if stays { &mut next.assigned } else { &mut next.revoking }).insert(task, since);
        }
        if !next.revoking.is_empty() && self.owns_any(&next.revoking) {
            return CurrentAssignment {
                epoch: epoch_while_revoking,
                state: MEMBER_UNREVOKED_TASKS,
                ..next
            };
        }
        for task in self.target.iter() {
            if next.assigned.contains(task) {
                continue;
            }
            if self.may_grow && self.is_free(task) {
                next.assigned.insert(task, self.epoch)
            } else {
                next.state = MEMBER_UNRELEASED_TASKS;
            }
        }
        CurrentAssignment { epoch: self.epoch, revoking: HeldTasks::default(), ..next }
    }

    /// Whether no other member stands in the way of this member's taking the task. The member's own
    /// entries do not count, because it has just been found to have released them.
    fn is_free(&self, task: Task<'_>) -> bool {
        let mut others = self.group.own.holders.of(task).filter(|(_, id)| *id != self.member_id);
        !others.any(|(role, id)| {
            let shares_process = self.group.members[id].metadata.process_id == self.process_id;
            (role == Role::Active && task.role == Role::Active) || shares_process
        })
    }
}
