//! The leader's side of replication: how far each follower has come, and which of them are in sync
//! (`broker/KRAFT.md` D2, D4, D5).
//!
//! Invariants:
//! - A follower's offset counts only if it was reported in this leader epoch, by a log that has not
//!   diverged.
//! - The high watermark waits for every replica that the controller may have in the in-sync set
//!   (ISR): those of the metadata, and those of an undecided proposal.
//! - The high watermark does not move while the ISR is below `min.insync.replicas`, so the replicas
//!   that left last remain eligible leaders (KIP-966).
//! - A follower joins the ISR only when it has deleted what DeleteRecords has confirmed, and has no
//!   record whose tombstone it has missed.
//! - An offset that was pushed to a follower never names another record in the same leader epoch,
//!   even if the leader's own write of that record fails.

use ringlog_ids::WallTime;
use ringlog_metadata::cluster::directories::DIRECTORY_LOST;
use ringlog_metadata::rules::TopicRules;
use ringlog_metadata::{BrokerImage, PartitionImage};
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{AppendError, ChunkAllocator, Log, ReadPlan};
use ringlog_wire::batch::Batch;
use ringlog_wire::error::ErrorCode;

use super::{FetchPosition, Partition, RoleState};

/// An offset or broker epoch of a follower that has not fetched in this leader epoch.
const UNKNOWN: i64 = -1;

/// Milliseconds for which the high watermark waits for a follower that is about to join the ISR but
/// has stopped catching up. This is twice the default wait of a follower's fetch.
const JOINING_MS_MAX: i64 = 1000;

/// A leader pushes records before it has written them only while it has at most this many unwritten
/// bytes. This limits what it has to keep if the write fails.
const UNWRITTEN_PUSHED_BYTES_MAX: u64 = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CatchUpGoal {
    set_ms: i64,
    offset: i64,
}

/// What the leader knows of one follower.
#[derive(Clone, Copy, Debug)]
pub struct RemoteReplica {
    /// The follower's node id.
    pub id: i32,
    /// Whether the follower is in the ISR according to the metadata.
    pub is_in_sync: bool,
    /// The follower holds everything below this offset durably. -1 before its first fetch.
    pub durable_offset: i64,
    /// The follower's log start offset, or -1 before its first fetch.
    pub log_start: i64,
    broker_epoch: i64,
    /// Whether the follower keeps up but is not in the ISR yet. The high watermark waits for such a
    /// follower, which could otherwise never reach the high watermark under a steady load.
    is_joining: bool,
    /// Whether its broker has reported the replica as lost. It may not join the ISR then, although
    /// it keeps up for as long as there is nothing to write.
    is_lost: bool,
    /// When the follower last had all of the leader's records.
    caught_up_ms: Option<i64>,
    /// An earlier time, and the leader's durable offset at that time, which the follower has yet to
    /// reach. It is kept until then, because a link has many pushes in flight.
    goal: Option<CatchUpGoal>,
}

impl RemoteReplica {
    fn new(id: i32) -> RemoteReplica {
        RemoteReplica {
            id,
            is_in_sync: false,
            durable_offset: UNKNOWN,
            log_start: UNKNOWN,
            broker_epoch: UNKNOWN,
            is_joining: false,
            is_lost: false,
            caught_up_ms: None,
            goal: None,
        }
    }

    fn fetched(&mut self, now_ms: i64, fetch: &FollowerFetch<'_>, leader_end: i64) {
        let FetchPosition { offset, log_start, .. } = fetch.position;
        let is_same_log = self.is_in_sync && self.broker_epoch == fetch.broker_epoch;
        if is_same_log && offset < self.durable_offset {
            // A late request from a connection that the follower has given up.
            return;
        }
        if !self.is_in_sync && self.broker_epoch != fetch.broker_epoch {
            // A broker that has restarted has to show again that it keeps up.
            (self.caught_up_ms, self.goal) = (None, None);
        }
        if offset >= leader_end {
            self.caught_up_ms = Some(now_ms);
            self.goal = None;
        } else if self.goal.is_none_or(|goal| offset >= goal.offset) {
            let reached = self.goal.replace(CatchUpGoal { set_ms: now_ms, offset: leader_end });
            self.caught_up_ms = self.caught_up_ms.max(reached.map(|goal| goal.set_ms));
        }
        self.is_joining = self.may_join(fetch) && self.keeps_up(now_ms);
        self.durable_offset = offset;
        self.log_start = log_start;
        self.broker_epoch = fetch.broker_epoch;
    }

    fn may_join(&self, fetch: &FollowerFetch<'_>) -> bool {
        !self.is_in_sync && !self.is_lost && fetch.is_eligible()
    }

    /// Whether the log that `fetch` describes is complete, or is the one that this leader has seen.
    fn is_known(&self, fetch: &FollowerFetch<'_>) -> bool {
        let is_same_log =
            self.broker_epoch == fetch.broker_epoch || fetch.position.offset >= self.durable_offset;
        self.is_in_sync || self.durable_offset != UNKNOWN && is_same_log
    }

    fn keeps_up(&self, now_ms: i64) -> bool {
        self.caught_up_ms.is_some_and(|at_ms| now_ms - at_ms <= JOINING_MS_MAX)
    }
}

/// A follower's fetch of one partition.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch<'a> {
    /// The follower's node id.
    pub replica_id: i32,
    /// The follower's broker epoch (KIP-903), or -1 before Fetch v15.
    pub broker_epoch: i64,
    /// The follower's registration in the leader's metadata.
    pub broker: Option<&'a BrokerImage>,
    /// Where the follower's log ends.
    pub position: FetchPosition,
}

impl FollowerFetch<'_> {
    /// Whether the controller would accept the follower's broker into an ISR.
    fn is_eligible(&self) -> bool {
        self.broker.is_some_and(|broker| {
            let is_current = [UNKNOWN, broker.epoch].contains(&self.broker_epoch);
            is_current && !broker.fenced && !broker.in_controlled_shutdown
        })
    }
}

/// A leader's proposal for a new ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: i32,
    /// Node id and broker epoch of each member besides the leader.
    pub followers: Vec<(i32, i64)>,
    /// A counter that distinguishes this proposal from earlier proposals with the same content.
    attempt: u64,
}

/// A leader's state, for one leader epoch.
#[derive(Debug)]
pub struct LeaderState {
    epoch: i32,
    partition_epoch: i32,
    /// The log's end at the election. Anything below may have been committed by an earlier leader.
    start_offset: i64,
    /// DeleteRecords may have confirmed that the records below this offset are gone.
    deleted_below: i64,
    /// DeleteRecords may have been asked to delete the records below this offset.
    pub(super) deleting_below: i64,
    followers: Vec<RemoteReplica>,
    /// The members of the undecided proposal, if there is one.
    proposed: Option<Vec<(i32, i64)>>,
    /// Whether [`Partition::take_isr_change`] has already returned the proposal.
    is_sent: bool,
    attempts: u64,
    /// Whether the last check has found a follower or a proposal to wait for.
    was_awaiting: bool,
    /// A follower may have been pushed everything below this offset.
    pushed_offset: i64,
    /// While a failed log is reopened: the batches that were pushed, but perhaps not written.
    unwritten: Vec<u8>,
    /// Where the log of a mirror's partition has to restart, because its source begins there.
    pub(super) restart_at: Option<i64>,
    /// Whether a mirror's partition copies a backlog of its source.
    pub(super) is_behind_source: bool,
}

impl LeaderState {
    pub(super) fn new(epoch: i32, deleted_below: i64, start_offset: i64) -> LeaderState {
        LeaderState {
            epoch,
            partition_epoch: -1,
            start_offset,
            deleted_below,
            deleting_below: deleted_below,
            followers: Vec::new(),
            proposed: None,
            is_sent: false,
            attempts: 0,
            was_awaiting: false,
            pushed_offset: 0,
            restart_at: None,
            is_behind_source: false,
            unwritten: Vec::new(),
        }
    }

    /// How many bytes [`Partition::restore_pushed`] appends at most.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten.len()
    }

    /// Has an undecided proposal sent again, because its refusal may be missed.
    pub(super) fn repeat_proposal(&mut self) {
        self.is_sent = false;
    }

    /// Takes the replicas and the ISR from the metadata. Followers that stay keep their offsets.
    pub(super) fn set_replicas(&mut self, metadata: &PartitionImage) {
        let replica = |&id: &i32| {
            let is_in_sync = metadata.isr.contains(&id);
            let known = self.followers.iter().find(|follower| follower.id == id);
            // A follower that has left the ISR may return with fewer records, so forget its offset.
            let known = known.filter(|known| is_in_sync || !known.is_in_sync);
            let mut directories = metadata.replicas.iter().zip(&metadata.directories);
            let is_lost = directories.any(|it| it == (&id, &DIRECTORY_LOST));
            RemoteReplica {
                is_in_sync,
                is_lost,
                ..known.copied().unwrap_or(RemoteReplica::new(id))
            }
        };
        let followers = metadata.replicas.iter().filter(|id| **id != metadata.leader);
        self.followers = followers.map(replica).collect();
        if metadata.partition_epoch != self.partition_epoch {
            // The controller has accepted the proposal, or will refuse it for its stale epoch.
            self.partition_epoch = metadata.partition_epoch;
            self.proposed = None;
        }
    }

    #[inline]
    fn is_below(&self, min_isr: usize) -> bool {
        let in_sync = self.followers.iter().filter(|follower| follower.is_in_sync).count();
        1 + in_sync < min_isr.min(1 + self.followers.len())
    }

    #[inline]
    fn is_proposed(&self, id: i32) -> bool {
        self.proposed.iter().flatten().any(|(member, _)| *member == id)
    }

    /// How far the high watermark may move, given the leader's own durable offset.
    #[inline]
    pub(super) fn replicated_offset(&self, own_durable: i64, min_isr: usize) -> i64 {
        if self.is_below(min_isr) {
            return UNKNOWN;
        }
        let awaited = self.followers.iter().filter(|it| self.awaits(it));
        awaited.map(|it| it.durable_offset).fold(own_durable, i64::min)
    }

    #[inline]
    fn awaits(&self, follower: &RemoteReplica) -> bool {
        follower.is_in_sync || follower.is_joining || self.is_proposed(follower.id)
    }

    /// The leader's part of [`Partition::check_invariants`].
    pub(super) fn check_invariants<M: ChunkAllocator>(
        &self,
        leader_epoch: i32,
        rules: &TopicRules,
        log: &Log<M>,
    ) {
        let end = log.end_offset();
        assert_eq!(self.epoch, leader_epoch, "a leader's state lasts for one epoch");
        assert!(self.start_offset <= end, "a leader keeps what it had at its election");
        assert!(self.pushed_offset <= end, "a leader keeps what it has pushed");
        // A mirror's batches keep the epochs of their source.
        if self.start_offset.max(log.log_start_offset()) < end && !rules.is_read_only {
            let epoch = log.epochs().epoch_for_offset(end - 1);
            assert_eq!(epoch, Some(self.epoch), "a leader's records have its epoch");
        }
        for follower in &self.followers {
            assert!(
                follower.durable_offset <= end,
                "a follower confirms only the leader's records"
            );
        }
        for (member, _) in self.proposed.iter().flatten() {
            let is_replica = self.followers.iter().any(|follower| follower.id == *member);
            assert!(is_replica, "the high watermark can wait for every proposed member");
        }
    }

    /// Proposes the followers that satisfy `is_member` as the ISR, if that is a change.
    fn propose(&mut self, is_member: impl Fn(&RemoteReplica) -> bool) {
        if self.proposed.is_none() && self.followers.iter().any(|it| is_member(it) != it.is_in_sync)
        {
            let members = self.followers.iter().filter(|it| is_member(it));
            self.proposed = Some(members.map(|it| (it.id, it.broker_epoch)).collect());
            self.is_sent = false;
        }
    }
}

impl<M: ChunkAllocator> Partition<M> {
    /// The other replicas, if this node leads.
    pub fn followers(&self) -> &[RemoteReplica] {
        match &self.state {
            RoleState::Leader(leader) => &leader.followers,
            RoleState::Follower(_) => &[],
        }
    }

    /// Whether this node leads with fewer in-sync replicas than `min.insync.replicas`, or than the
    /// partition has replicas if those are fewer.
    pub fn is_under_min_isr(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leader) if leader.is_below(self.rules.min_isr))
    }

    /// Whether this node leads, and the follower `id` is in the ISR according to the metadata.
    pub fn is_in_sync(&self, id: i32) -> bool {
        self.followers().iter().any(|follower| follower.id == id && follower.is_in_sync)
    }

    /// Whether this node leads, and its high watermark waits for the follower `id`. That begins
    /// before the metadata has the follower in the ISR.
    pub fn awaits(&self, id: i32) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        leader.followers.iter().any(|follower| follower.id == id && leader.awaits(follower))
    }

    /// The log start offset that other replicas or requests may be waiting for. On a leader, this
    /// leaves out what retention has removed since its election.
    pub fn requested_log_start(&self) -> i64 {
        match &self.state {
            RoleState::Leader(leader) => leader.deleting_below.min(self.log.log_start_offset()),
            RoleState::Follower(_) => self.log.log_start_offset(),
        }
    }

    /// Whether a crash or an election could undo [`Partition::requested_log_start`]. `eligible` are
    /// the eligible leader replicas. They may be away for long, so they count only after a request
    /// to this leader: the start that it has inherited may be the work of retention.
    pub fn may_undo_deletion(&mut self, eligible: &[i32]) -> bool {
        let start = self.requested_log_start();
        let is_own = matches!(&self.state, RoleState::Leader(it) if it.deleted_below < start);
        self.saved_log_start < start
            || !self.confirm_deletion(start, |id| is_own && eligible.contains(&id))
    }

    /// Whether this leader may confirm that the records below `offset` are deleted. That needs the
    /// followers that may be in the ISR, and those for which `is_awaited` holds. The other
    /// followers then cannot join the ISR with those records.
    pub fn confirm_deletion(&mut self, offset: i64, is_awaited: impl Fn(i32) -> bool) -> bool {
        let RoleState::Leader(leader) = &mut self.state else { return false };
        let mut behind = leader.followers.iter().filter(|it| it.log_start.max(0) < offset);
        if behind.any(|it| it.is_in_sync || leader.is_proposed(it.id) || is_awaited(it.id)) {
            return false;
        }
        leader.deleted_below = leader.deleted_below.max(offset);
        true
    }

    /// The offset below which records may be pushed to followers.
    pub(super) fn pushable_offset(&self) -> i64 {
        if self.log.unwritten_bytes() <= UNWRITTEN_PUSHED_BYTES_MAX {
            self.log.end_offset()
        } else {
            self.log.written_offset()
        }
    }

    /// Notes that the records below `offset` are on their way to a follower.
    pub(super) fn note_pushed(&mut self, offset: i64) {
        if let RoleState::Leader(leader) = &mut self.state {
            leader.pushed_offset = leader.pushed_offset.max(offset);
        }
    }

    /// Checks that a stream to the follower `id`, which began in `leader_epoch`, may continue at
    /// `offset`. The errors are those of [`Partition::follower_fetched`].
    pub(super) fn check_stream(
        &self,
        leader_epoch: i32,
        id: i32,
        offset: i64,
    ) -> Result<(), ErrorCode> {
        self.check_epoch(leader_epoch)?;
        if !self.followers().iter().any(|follower| follower.id == id) {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else if self.log.is_failed() {
            Err(ErrorCode::KafkaStorageError)
        } else if offset < self.log.log_start_offset() {
            Err(ErrorCode::OffsetOutOfRange)
        } else {
            Ok(())
        }
    }

    /// Whether this leader's high watermark may still be below its predecessor's (KIP-207).
    pub fn is_high_watermark_stale(&self) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        self.high_watermark < leader.start_offset
    }

    /// Notes a follower's fetch, which acknowledges everything below its offset. Returns where the
    /// follower must truncate if its log has diverged; nothing is noted then. Call
    /// [`Partition::advance`] and [`Partition::take_isr_change`] afterwards.
    ///
    /// # Errors
    /// Those of [`Partition::check_epoch`]; NOT_LEADER_OR_FOLLOWER for an outdated broker epoch;
    /// UNKNOWN_LEADER_EPOCH for a node that is no replica; OFFSET_OUT_OF_RANGE for an offset or
    /// last epoch outside the log; KAFKA_STORAGE_ERROR.
    pub fn follower_fetched(
        &mut self,
        now_ms: i64,
        fetch: &FollowerFetch<'_>,
    ) -> Result<Option<(i32, i64)>, ErrorCode> {
        let FetchPosition { leader_epoch, offset, last_epoch, log_start } = fetch.position;
        self.check_epoch(leader_epoch)?;
        let is_epoch_unknown = last_epoch >= 0 && self.end_of_epoch(last_epoch).is_none();
        let diverging = self.diverging(last_epoch, offset);
        let is_outdated =
            fetch.broker.is_some_and(|it| (0..it.epoch).contains(&fetch.broker_epoch));
        if is_outdated {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let RoleState::Leader(leader) = &mut self.state else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        let follower = leader.followers.iter_mut().find(|it| it.id == fetch.replica_id);
        let follower = follower.ok_or(match leader_epoch {
            -1 => ErrorCode::NotLeaderOrFollower,
            _ => ErrorCode::UnknownLeaderEpoch,
        })?;
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let is_beyond = diverging.is_none() && offset > self.log.end_offset();
        if is_epoch_unknown || is_beyond || offset < self.log.log_start_offset() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if diverging.is_some() {
            return Ok(diverging);
        }
        // A new or restored replica may have records whose tombstones this log no longer has. It
        // has to copy the log from its start.
        let start = self.log.log_start_offset();
        if offset < self.purged_below
            && offset > start
            && last_epoch >= 0
            && !follower.is_known(fetch)
        {
            return Ok(Some((last_epoch, start)));
        }
        follower.fetched(now_ms, fetch, self.log.durable_offset());
        let has_all_committed = offset >= self.high_watermark.max(leader.start_offset);
        let has_deleted = log_start == UNKNOWN || log_start >= leader.deleted_below;
        if has_all_committed && has_deleted && follower.may_join(fetch) {
            follower.caught_up_ms = Some(now_ms);
            leader.propose(|it| it.is_in_sync || it.id == fetch.replica_id);
        }
        Ok(None)
    }

    /// Whether [`Partition::check_followers`] has something to do.
    pub fn needs_follower_check(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leader) if leader.was_awaiting)
            || self.awaits_followers()
    }

    /// Whether an in-sync follower lacks records, a follower is joining, or a proposal is open.
    fn awaits_followers(&self) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        let lags =
            |it: &RemoteReplica| it.is_in_sync && it.durable_offset < self.log.durable_offset();
        leader.proposed.is_some() || leader.followers.iter().any(|it| it.is_joining || lags(it))
    }

    /// Makes up for the check at `at_ms`, if that was left out because it had nothing to do.
    pub fn note_skipped_check(&mut self, at_ms: i64) {
        let RoleState::Leader(leader @ LeaderState { was_awaiting: false, .. }) = &mut self.state
        else {
            return;
        };
        for follower in leader.followers.iter_mut().filter(|it| it.is_in_sync) {
            follower.caught_up_ms = follower.caught_up_ms.map(|it| it.max(at_ms));
        }
    }

    /// Proposes to drop the followers from the ISR that have lagged for more than `lag_ms_max`
    /// (`replica.lag.time.max.ms`). Call it about once a second. Returns whether
    /// [`Partition::advance`] and [`Partition::take_isr_change`] may have something new.
    pub fn check_followers(&mut self, now_ms: i64, lag_ms_max: i64) -> bool {
        let is_awaiting = self.awaits_followers();
        let RoleState::Leader(leader) = &mut self.state else { return false };
        leader.was_awaiting = is_awaiting;
        let mut has_changed = false;
        for follower in &mut leader.followers {
            // A fetch session does not look at a partition while its follower has everything.
            let has_all = follower.durable_offset >= self.log.durable_offset();
            if follower.is_in_sync && (has_all || follower.caught_up_ms.is_none()) {
                follower.caught_up_ms = Some(now_ms);
            }
            if follower.is_joining && !follower.keeps_up(now_ms) {
                follower.is_joining = false;
                has_changed = true;
            }
        }
        // Followers of a failed log are not the ones at fault.
        if !self.log.is_failed() {
            leader.propose(|it| it.is_in_sync && it.caught_up_ms >= Some(now_ms - lag_ms_max));
        }
        has_changed || leader.proposed.is_some()
    }

    /// The new proposal for the controller, if there is one.
    pub fn take_isr_change(&mut self) -> Option<IsrChange> {
        let RoleState::Leader(leader) = &mut self.state else { return None };
        if leader.is_sent {
            return None;
        }
        let followers = leader.proposed.clone()?;
        leader.is_sent = true;
        leader.attempts += 1;
        let LeaderState { epoch: leader_epoch, partition_epoch, attempts: attempt, .. } = *leader;
        Some(IsrChange { leader_epoch, partition_epoch, followers, attempt })
    }

    /// The controller has refused a proposal: the ISR stays that of the metadata.
    pub fn isr_change_refused(&mut self, change: &IsrChange) {
        if let RoleState::Leader(leader) = &mut self.state
            && (leader.epoch, leader.attempts) == (change.leader_epoch, change.attempt)
        {
            leader.proposed = None;
        }
    }

    /// The offset below which this log must have all records after it is reopened, because other
    /// replicas rely on them or may have been pushed them.
    pub fn promised_offset(&self) -> i64 {
        let pushed =
            if let RoleState::Leader(leader) = &self.state { leader.pushed_offset } else { 0 };
        self.log.durable_offset().max(pushed.min(self.log.written_offset()))
    }

    /// The log, and a leader's state to carry over its reopening: forgetting an undecided proposal
    /// would let the high watermark pass a member of the ISR. The state includes a copy of the
    /// batches that were pushed but not written.
    pub fn into_parts(self) -> (Log<M>, Option<LeaderState>) {
        let RoleState::Leader(mut leader) = self.state else { return (self.log, None) };
        leader.restart_at = None;
        let mut from = self.log.written_offset();
        // Unwritten batches are always in memory. One read ends with its segment.
        while from < leader.pushed_offset
            && let Ok(ReadPlan::Memory { slices, .. }) =
                self.log.read(from, leader.pushed_offset, u32::MAX as usize, true)
        {
            for slice in &slices {
                leader.unwritten.extend_from_slice(slice.as_ref());
            }
            from = ringlog_wire::batch::end_offset(slices.iter().map(AsRef::as_ref))
                .expect("a read returns whole batches");
        }
        (self.log, Some(leader))
    }

    /// Appends the batches again that the leader `before` had pushed when its log failed, as far as
    /// this reopened log lacks them. Otherwise new records would take their offsets, and followers
    /// could not tell the difference. Call it before [`Partition::resume`], with the present
    /// `leader_epoch`. A new epoch may reuse the offsets, so nothing is appended then.
    ///
    /// # Errors
    /// The log still lacks pushed records. It must not be used then, and has to be opened again.
    pub fn restore_pushed(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        before: &LeaderState,
        leader_epoch: i32,
    ) -> Result<(), AppendError> {
        if leader_epoch != before.epoch {
            return Ok(());
        }
        let mut rest = &before.unwritten[..];
        while let Ok((batch, after)) = Batch::parse(rest) {
            if batch.header().base_offset >= self.log.end_offset() {
                self.log.append_as_follower(wall_time, memory, &batch)?;
            }
            rest = after;
        }
        match self.log.end_offset() {
            end if end < before.pushed_offset => Err(AppendError::Failed),
            _ => Ok(()),
        }
    }

    /// Continues from [`Partition::into_parts`]. Call it before [`Partition::apply_metadata`].
    pub fn resume(&mut self, mut before: LeaderState) {
        self.leader_epoch = before.epoch;
        // Followers may have confirmed an earlier leader's records that were never written here.
        // New records take those offsets, and have to be confirmed again.
        for follower in &mut before.followers {
            follower.durable_offset = follower.durable_offset.min(self.log.end_offset());
        }
        let start_offset = before.start_offset.min(self.log.end_offset());
        // A refusal may have been missed meanwhile, so the proposal is sent again.
        self.state = RoleState::Leader(LeaderState {
            is_sent: false,
            start_offset,
            unwritten: Vec::new(),
            ..before
        });
    }

    /// Checks a fetch at `offset` from a follower whose last record has leader epoch `epoch`
    /// (KIP-595). If the logs diverge, returns the epoch and end offset to truncate to. An `epoch`
    /// of -1 is not checked.
    pub fn diverging(&self, epoch: i32, offset: i64) -> Option<(i32, i64)> {
        if epoch < 0 {
            return None;
        }
        let end = self.end_of_epoch(epoch)?;
        (end.epoch < epoch || end.end_offset < offset).then_some((end.epoch, end.end_offset))
    }

    /// Where the largest epoch at or below `epoch` ends. Returns `None` if there is no such epoch
    /// or `epoch` is too new (rule 52 of `wire/PROTOCOL.md`). The current epoch counts as known
    /// even before its first batch.
    pub fn end_of_epoch(&self, epoch: i32) -> Option<EpochEnd> {
        let end_offset = self.log.end_offset();
        let written = self.log.epochs().latest().map_or(-1, |latest| latest.epoch);
        match epoch {
            e if e == self.leader_epoch => Some(EpochEnd { epoch, end_offset }),
            // The current epoch has no batch yet, so the previous epoch ends at the log's end.
            e if (written + 1..self.leader_epoch).contains(&e) => {
                Some(EpochEnd { epoch: if written < 0 { e } else { written }, end_offset })
            }
            e => self.log.end_offset_for_epoch(e),
        }
    }
}
