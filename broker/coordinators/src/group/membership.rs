//! The membership that consumer, share and streams groups have in common. The members of all three
//! send one kind of heartbeat, and the coordinator computes their assignments.
//!
//! Three epochs only ever increase. The group epoch advances when something changes that the
//! assignment depends on. The target epoch follows when the assignor has run. A member's epoch
//! follows when the member has revoked what the target takes from it.
//!
//! Each [`GroupProtocol`] has its own records, assignor and reconciliation, because Kafka's differ.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::consumer_group_heartbeat::EPOCH_JOIN;

use super::any::OffsetCommitter;
use super::counts::NameCounts;
use super::deadlines::{MemberDeadlines, MemberTimerKind};
use super::hash;
use super::records::ModernGroupKind;
use super::rules::GroupError;
use crate::TopicsView;
use crate::memory::release_if_empty;

/// The first OffsetCommit version that carries a member epoch.
const COMMIT_WITH_EPOCH_VERSION: i16 = 9;
/// The bytes that a tombstone takes in a batch, excluding the names in its key.
const TOMBSTONE_BYTES: usize = 48;

/// The state that only one kind of group has, including its indexes of the members.
pub(super) trait GroupProtocol: Default {
    const KIND: ModernGroupKind;
    type Member: GroupMember + Debug;
    /// One member's part of the target assignment.
    type Target: Debug;

    /// Adds a member to the indexes.
    fn index(&mut self, id: &str, member: &Self::Member);
    /// Removes a member from the indexes.
    fn unindex(&mut self, id: &str, member: &Self::Member);
    /// The approximate memory use of a member's target, in bytes.
    fn target_bytes(id: &str, target: &Self::Target) -> usize;
}

/// What the common rules need to know of a member.
pub(super) trait GroupMember {
    /// A member without metadata or assignment.
    fn new(id: &str) -> Self;
    fn progress(&self) -> ReconciliationProgress;
    /// The approximate memory use in bytes, including the copies in the group's indexes.
    fn bytes(&self, id: &str) -> usize;
    /// Whether the member uses the classic protocol.
    fn is_classic(&self) -> bool {
        false
    }
    /// The regular expression that the member subscribes to, if it has one.
    fn regex(&self) -> Option<&str> {
        None
    }
    /// Whether the member is stable at `target_epoch`.
    fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.progress().is_stable && self.progress().epoch == target_epoch
    }
    /// The error for a commit or fetch that has the wrong epoch.
    fn stale_epoch(&self) -> ErrorCode {
        if self.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }
}

/// How far a member has come towards its target.
pub(super) struct ReconciliationProgress {
    pub epoch: i32,
    pub previous_epoch: i32,
    /// Whether the member has exactly the assignment of its epoch.
    pub is_stable: bool,
    /// The member's rebalance timeout, if it has to revoke partitions or tasks.
    pub revoke_within_ms: Option<i32>,
}

/// A consumer, share or streams group.
#[derive(Debug)]
pub(super) struct ModernGroup<P: GroupProtocol> {
    pub id: Arc<str>,
    pub epoch: i32,
    /// The hash of the group's topics when the group epoch began.
    pub metadata_hash: i64,
    pub target_epoch: i32,
    /// When the target assignment was computed, in milliseconds. 0 means never.
    pub target_ms: i64,
    pub members: BTreeMap<String, P::Member>,
    pub target: BTreeMap<String, P::Target>,
    /// The approximate memory use of the members, targets and indexes, in bytes.
    pub bytes: usize,
    /// The state that only this kind of group has.
    pub own: P,

    // State that is not stored in the log.
    /// The version of the topic metadata with which the group was last compared.
    pub compared_version: Option<i64>,
    pub deadlines: MemberDeadlines,
}

impl<P: GroupProtocol> ModernGroup<P> {
    /// Creates an empty group that has no records in the log yet.
    pub fn new(id: &str) -> Self {
        ModernGroup {
            id: id.into(),
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_ms: 0,
            members: BTreeMap::new(),
            target: BTreeMap::new(),
            bytes: 0,
            own: P::default(),
            compared_version: None,
            deadlines: MemberDeadlines::default(),
        }
    }

    /// The next group epoch. A log may hold any epoch, so it saturates.
    pub fn next_epoch(&self) -> i32 {
        self.epoch.saturating_add(1)
    }

    /// Whether no topic has changed since the group was last compared with the topics.
    pub fn is_compared(&self, topics: &dyn TopicsView) -> bool {
        self.compared_version == Some(topics.version())
    }

    /// The metadata hash of the sorted topics `names`, in a group that subscribes to `current`. The
    /// hash covers every partition, so it is computed only if it can have changed.
    pub fn topics_hash<'a>(
        &self,
        current: &NameCounts,
        names: impl Iterator<Item = &'a str> + Clone,
        view: &dyn TopicsView,
    ) -> i64 {
        if self.is_compared(view) && current.names().eq(names.clone()) {
            return self.metadata_hash;
        }
        hash::of_existing(names, view)
    }

    /// Whether the assignment interval has not yet passed since the target was computed.
    pub fn is_target_fresh(&self, now_ms: i64, interval_ms: i32) -> bool {
        // A timestamp in the future came from a process with a wrong clock.
        let age_ms = now_ms.saturating_sub(self.target_ms);
        self.target_ms != 0 && (0..i64::from(interval_ms)).contains(&age_ms)
    }

    /// Kafka's name for the state of a group whose members reconcile.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Looks up a member. Fails with UNKNOWN_MEMBER_ID.
    pub fn member(&self, id: &str) -> Result<&P::Member, GroupError> {
        self.members.get(id).ok_or_else(|| {
            let message = format!("Member {id} is not a member of group {}.", self.id);
            GroupError::new(ErrorCode::UnknownMemberId, message)
        })
    }

    /// Fails with GROUP_MAX_SIZE_REACHED if the member is new and the group is full.
    pub fn check_capacity(&self, id: &str, members_max: usize) -> Result<(), GroupError> {
        if self.members.len() < members_max || self.members.contains_key(id) {
            return Ok(());
        }
        let kind = P::KIND.name();
        let message =
            format!("The {kind} group has reached its maximum capacity of {members_max} members.");
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// The member that sends a heartbeat with the epoch `received`, or `None` if it is new. Its
    /// previous epoch is accepted if the heartbeat `lists_only_own` partitions or tasks, because a
    /// response may have been lost. Fails with UNKNOWN_MEMBER_ID or FENCED_MEMBER_EPOCH.
    pub fn sender(
        &self,
        id: &str,
        received: i32,
        lists_only_own: impl FnOnce(&P::Member) -> bool,
    ) -> Result<Option<&P::Member>, GroupError> {
        if received == EPOCH_JOIN {
            return Ok(self.members.get(id));
        }
        let member = self.member(id)?;
        let ReconciliationProgress { epoch, previous_epoch, .. } = member.progress();
        let is_previous = received < epoch && received == previous_epoch;
        if received == epoch || (is_previous && lists_only_own(member)) {
            return Ok(Some(member));
        }
        let kind = P::KIND.name();
        let compared = if received > epoch { "greater" } else { "smaller" };
        let message = format!(
            "The {kind} group member has a {compared} member epoch ({received}) than the one known \
             by the group coordinator ({epoch}). The member must abandon all its partitions and \
             rejoin."
        );
        Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
    }

    /// Checks who commits offsets. Returns the member if it has sent an older epoch than its own.
    /// No member is needed while the group is empty, or for a transaction that names none.
    ///
    /// # Errors
    /// The member is unknown, the epoch is above its own, or the request version is too old.
    pub fn stale_committer(&self, who: OffsetCommitter) -> Result<Option<&P::Member>, ErrorCode> {
        let OffsetCommitter { member_id, instance_id, generation, transactional, version } = who;
        let is_nameless = generation == -1 && member_id.is_empty() && instance_id.is_none();
        if (generation < 0 && self.members.is_empty()) || (transactional && is_nameless) {
            return Ok(None);
        }
        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !transactional && !member.is_classic() && version < COMMIT_WITH_EPOCH_VERSION {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match member.progress().epoch {
            epoch if generation > epoch => Err(member.stale_epoch()),
            epoch => Ok((generation < epoch).then_some(member)),
        }
    }

    /// Checks the commit of one partition. With an older epoch, a member may commit only if it has
    /// held the partition since that epoch.
    pub fn check_holder(
        &self,
        who: OffsetCommitter,
        held_since: impl FnOnce(&P::Member) -> Option<i32>,
    ) -> Result<(), ErrorCode> {
        let Some(member) = self.stale_committer(who)? else { return Ok(()) };
        match held_since(member) {
            Some(since) if since <= who.generation => Ok(()),
            _ => Err(member.stale_epoch()),
        }
    }

    /// Checks who fetches offsets. A client without a member id and an epoch always may.
    ///
    /// # Errors
    /// The member is unknown, or `epoch` is not its current epoch.
    pub fn check_fetcher(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match member_id.and_then(|id| self.members.get(id)) {
            None if member_id.is_none() && epoch < 0 => Ok(()),
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.progress().epoch == epoch => Ok(()),
            Some(member) => Err(member.stale_epoch()),
        }
    }

    /// Starts a member's session timeout anew.
    pub fn renew_session(&mut self, now_ms: i64, id: &str, timeout_ms: i32) {
        self.deadlines.set(id, MemberTimerKind::Session, now_ms + i64::from(timeout_ms));
    }

    /// Sets or cancels a member's deadline for revoking partitions or tasks.
    pub fn expect_revocation(&mut self, now_ms: i64, id: &str) {
        let ReconciliationProgress { epoch, revoke_within_ms, .. } = self.members[id].progress();
        let kind = MemberTimerKind::Rebalance { epoch };
        match revoke_within_ms {
            Some(timeout_ms) => self.deadlines.set(id, kind, now_ms + i64::from(timeout_ms)),
            None => self.deadlines.cancel(id, kind),
        }
    }

    /// Takes the members that must be fenced, each with its earliest expired timer, until their
    /// tombstones fill half a batch. The others stay due for the next call.
    pub fn expired(
        &mut self,
        now_ms: i64,
        batch_bytes_max: usize,
    ) -> BTreeMap<String, MemberTimerKind> {
        let tombstone_bytes = |name: &str| TOMBSTONE_BYTES + self.id.len() + name.len();
        let mut due = BTreeMap::new();
        let mut bytes = 0;
        while bytes < batch_bytes_max / 2
            && let Some((id, kind)) = self.deadlines.pop(now_ms)
        {
            let Some(member) = self.members.get(&id) else { continue };
            let applies = match kind {
                MemberTimerKind::Session => true,
                MemberTimerKind::Rebalance { epoch } => member.progress().epoch == epoch,
                MemberTimerKind::Join | MemberTimerKind::Sync => member.is_classic(),
            };
            if applies && !due.contains_key(&id) {
                bytes += 3 * tombstone_bytes(&id) + member.regex().map_or(0, tombstone_bytes);
                due.insert(id, kind);
            }
        }
        due
    }

    /// Applies one of a member's records. A compacted log has them in any order, so each creates
    /// the member if necessary.
    pub fn change_member(&mut self, id: &str, change: impl FnOnce(&mut P::Member)) {
        let mut member = self.take_member(id).unwrap_or_else(|| P::Member::new(id));
        change(&mut member);
        self.bytes += member.bytes(id);
        self.own.index(id, &member);
        self.members.insert(id.to_owned(), member);
    }

    /// Applies the tombstone of a member, which may be unknown.
    pub fn remove_member(&mut self, id: &str) {
        self.take_member(id);
        self.deadlines.cancel_all(id);
        release_if_empty(&mut self.members);
    }

    fn take_member(&mut self, id: &str) -> Option<P::Member> {
        let member = self.members.remove(id)?;
        self.bytes -= member.bytes(id);
        self.own.unindex(id, &member);
        Some(member)
    }

    /// Applies the record of a member's target, or its tombstone.
    pub fn put_target(&mut self, id: &str, target: Option<P::Target>) {
        self.bytes -= self.target.remove(id).map_or(0, |old| P::target_bytes(id, &old));
        if let Some(target) = target {
            self.bytes += P::target_bytes(id, &target);
            self.target.insert(id.to_owned(), target);
        }
        release_if_empty(&mut self.target);
    }

    /// Ends the replay, and starts the members' timers.
    pub fn loaded(&mut self, now_ms: i64, session_timeout_ms: i32) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(now_ms, &id, session_timeout_ms);
            self.expect_revocation(now_ms, &id);
            // If compaction removed the record by which a former owner released a partition, that
            // member's later records have erased the present owner from the index. Restore it.
            self.change_member(&id, |_| {});
        }
    }
}
