//! The invariants of one node in the quorum, as a function.

use super::{Quorum, RaftRole, rank};

impl Quorum {
    /// Asserts the node's invariants. None of the checks visits the log, so the controller thread
    /// runs them in every turn, before it sends or stores anything.
    ///
    /// # Panics
    /// If an invariant is broken, which is a bug. No message and no file can cause that.
    pub fn check_invariants(&self) {
        let last = self.log.last();
        let durable = self.disk.durable;
        assert!(last.epoch <= self.election.epoch, "no record is from a later epoch");
        assert!(durable.offset <= last.offset, "only records of the log are flushed");
        assert!(self.log.start().offset < self.high_watermark, "a snapshot is committed");
        assert!(self.high_watermark <= self.log.end_offset(), "committed records stay");
        assert!(self.voters.named_at() <= last.offset, "the voters come from the log");
        if let Some(acknowledged) = self.following.acknowledged() {
            assert!(acknowledged.offset <= durable.offset, "a fetch confirms only what is flushed");
        }
        if let Some(lost) = self.lost_until {
            assert!(rank(last) < rank(lost), "the log still lacks what it has lost");
            assert!(
                matches!(self.role, RaftRole::Follower),
                "a node with lost records only follows"
            );
        }
        let me = self.config.me;
        match &self.role {
            RaftRole::Follower => assert!(self.due_ms.is_empty(), "a follower only fetches"),
            RaftRole::Candidate { is_pre_vote: true, .. } | RaftRole::Resigned { .. } => {}
            RaftRole::Candidate { is_pre_vote: false, .. } => {
                assert_eq!(self.election.voted, Some(me), "a candidate has its own vote");
                assert_eq!(self.election.leader, None, "an epoch has one leader");
            }
            RaftRole::Leader(leader) => {
                assert_eq!(self.election.voted, Some(me), "a leader has its own vote");
                assert_eq!(self.election.leader, Some(me.id), "an epoch has one leader");
                assert_eq!(last.epoch, self.election.epoch, "a leader begins with a record");
                assert!(
                    self.is_established() || self.high_watermark == leader.inherited_high_watermark,
                    "a leader commits older records only with one of its own"
                );
            }
        }
    }
}
