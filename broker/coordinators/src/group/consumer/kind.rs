//! Checks whether a client may commit or fetch a consumer group's offsets.

use ringlog_wire::{ErrorCode, Uuid};

use super::member::Member;
use super::{ConsumerGroup, GroupError};
use crate::group::any::Committer;
use crate::group::rules::{self, COMMIT_WITH_EPOCH_VERSION};

/// Which partitions a client may commit.
#[derive(Clone, Copy, Debug)]
pub enum CommitCheck<'a> {
    /// Any partition may be committed.
    Any,
    /// The member's epoch is stale: it may commit only partitions assigned in that epoch or
    /// earlier.
    HeldSince {
        /// The committing member.
        member: &'a Member,
        /// The stale epoch that the member sent.
        epoch: i32,
    },
}

impl CommitCheck<'_> {
    /// Checks that a partition may be committed. Fails with STALE_MEMBER_EPOCH, or with
    /// ILLEGAL_GENERATION for a classic-protocol member.
    pub fn partition(&self, topic: &str, id: Uuid, partition: i32) -> Result<(), GroupError> {
        let CommitCheck::HeldSince { member, epoch } = self else { return Ok(()) };
        let message = match member.held_since(id, partition) {
            Some(since) if *epoch >= since => return Ok(()),
            Some(since) => {
                let what = if member.is_classic() { "generation id" } else { "member epoch" };
                format!(
                    "Received {what} {epoch} is older than assignment epoch {since} for partition \
                     {topic}-{partition}."
                )
            }
            None => format!(
                "Partition {topic}-{partition} is not assigned or pending revocation for member."
            ),
        };
        Err(GroupError::new(stale(member), message))
    }
}

fn stale(member: &Member) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}

impl ConsumerGroup {
    /// Checks that a member may commit offsets with OffsetCommit or TxnOffsetCommit. Fails with
    /// UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION, STALE_MEMBER_EPOCH or ILLEGAL_GENERATION.
    pub fn check_commit(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        epoch: i32,
        transactional: bool,
        version: i16,
    ) -> Result<CommitCheck<'_>, GroupError> {
        let who = Committer { member_id, instance_id, generation: epoch, transactional, version };
        if rules::needs_no_member(who, self.members.is_empty()) {
            return Ok(CommitCheck::Any);
        }
        let member = self.member(member_id)?;
        if !transactional && !member.is_classic() && version < COMMIT_WITH_EPOCH_VERSION {
            return Err(GroupError::new(
                ErrorCode::UnsupportedVersion,
                "OffsetCommit version 9 or above must be used by members using the consumer \
                 group protocol",
            ));
        }
        if epoch == member.epoch {
            return Ok(CommitCheck::Any);
        }
        if epoch < member.epoch {
            return Ok(CommitCheck::HeldSince { member, epoch });
        }
        let what = if member.is_classic() { "generation id" } else { "member epoch" };
        let current = member.epoch;
        let message =
            format!("Received {what} {epoch} is newer than current member epoch {current}.");
        Err(GroupError::new(stale(member), message))
    }

    /// Checks that a member may fetch offsets. A client that sends no member id and a negative
    /// epoch always may. Fails with UNKNOWN_MEMBER_ID, STALE_MEMBER_EPOCH or ILLEGAL_GENERATION.
    pub fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = self.member(member_id.unwrap_or_default())?;
        if epoch == member.epoch {
            return Ok(());
        }
        let what = if member.is_classic() { "generation id" } else { "member epoch" };
        let message = format!(
            "The received {what} {epoch} does not match the expected member epoch {}.",
            member.epoch
        );
        Err(GroupError::new(stale(member), message))
    }
}
