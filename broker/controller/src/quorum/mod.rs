//! One controller's part in the KRaft quorum that replicates the metadata log (`broker/KRAFT.md`
//! E; KIP-595, KIP-853, KIP-996).
//!
//! ```text
//!             timeout              majority           majority
//! Follower ───────────► pre-vote ───────────► vote ───────────► Leader ───► Resigned
//!    ▲                     │                    │                  │            │
//!    └─────────────────────┴────────────────────┴──────────────────┴────────────┘
//!                 it hears from a leader, or learns of a newer epoch
//! ```
//!
//! A follower that is not a voter is an observer. A follower that knows no leader looks for one.
//!
//! The caller carries the requests and responses, and carries out [`Quorum::take_disk_work`]. All
//! times are milliseconds on the steady clock.
//!
//! Invariants:
//! - The caller sends nothing while [`Quorum::may_send`] is false. So a vote is durable before
//!   anyone learns of it.
//! - A replica counts towards the high watermark only with records that it has flushed.
//! - A node whose log has lost flushed records votes as if it still had them, and is no candidate
//!   until it has them again.
//! - A node never gives up a record that it knew to be committed, even after a restart. It stops
//!   instead.
//! - Timeouts decide only how soon a leader is replaced. Safety never depends on them.

mod commit_mode;
mod disk;
mod election;
mod follower;
pub mod force;
pub mod founding;
mod ids;
mod invariants;
mod leader;
mod log;
pub mod recovery;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_metadata::image::Voter;
use ringlog_metadata::snapshot::SnapshotId;
use ringlog_metadata::{MetadataImage, MetadataPosition};

pub use self::commit_mode::SUPERSEDED;
pub use self::disk::{DiskOp, DiskWork};
pub use self::election::PeerRequest;
pub use self::follower::{FollowerError, LogRequest, OFFSET_MAX};
pub use self::ids::{CommitMode, CommitState, ElectionState, HostPort, ReplicaKey};
pub use self::leader::VoterChange;
pub use self::log::{LogEntry, MemoryLog};
use self::voters::VoterHistory;

/// What the configuration and the data directory say about a node.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// The cluster's id.
    pub cluster_id: String,
    /// This node.
    pub me: ReplicaKey,
    /// The name of the listener on which controllers reach each other.
    pub listener: String,
    /// The address at which the others reach this node.
    pub address: HostPort,
    /// Where to look for the leader, in addition to the addresses of the voters.
    pub bootstrap: Vec<HostPort>,
    /// The configured voters, without directory ids. They count only under `kraft.version` 0.
    /// Otherwise only their addresses are used, if those in the log do not answer.
    pub static_voters: Vec<Voter>,
    /// `controller.quorum.fetch.timeout.ms`: how long a follower waits for its leader.
    pub fetch_timeout_ms: i64,
    /// `controller.quorum.election.timeout.ms`: an election may take 1 to 2 times this long.
    pub election_timeout_ms: i64,
}

/// What a node has found on its disk.
#[derive(Clone, Debug, Default)]
pub struct StoredRaftState {
    /// The content of `quorum-state`, or `None` if the file is missing or damaged.
    pub election: Option<ElectionState>,
    /// The newest snapshot, with its bytes.
    pub snapshot: Option<(SnapshotId, Arc<[u8]>)>,
    /// The voters in that snapshot, or else in the bootstrap snapshot.
    pub voters: Vec<Voter>,
    /// The batches after the snapshot.
    pub log: MemoryLog,
    /// The last record that the node is known to have flushed. The log may have lost it.
    pub flushed: Option<MetadataPosition>,
    /// What the node knew about commits.
    pub commits: CommitState,
    /// Whether `kafka-storage format` has prepared the directory. Only then may a node with an
    /// empty log rely on [`QuorumConfig::static_voters`]: otherwise two nodes with wiped disks
    /// could elect one of themselves.
    pub is_preformatted: bool,
}

impl StoredRaftState {
    /// Whether the node has taken part in the quorum, but has forgotten its epoch and its vote. It
    /// could then vote twice, or follow a deposed leader. So it may run only as the only voter.
    pub fn has_lost_votes(&self) -> bool {
        self.election.is_none() && (self.log.last().offset >= 0 || self.flushed.is_some())
    }
}

enum RaftRole {
    Follower,
    Candidate { is_pre_vote: bool, granted: BTreeSet<i32> },
    Leader(leader::LeaderState),
    Resigned { successors: Vec<ReplicaKey> },
}

/// One node's state in the quorum.
pub struct Quorum {
    config: QuorumConfig,
    election: ElectionState,
    role: RaftRole,
    /// When a node that does not lead begins its next campaign.
    deadline_ms: i64,
    /// When each other voter gets the next request of this node's role.
    due_ms: BTreeMap<i32, i64>,
    voters: VoterHistory,
    log: MemoryLog,
    snapshot: Option<(SnapshotId, Arc<[u8]>)>,
    /// The image of a snapshot that came from the leader, until the caller takes it.
    installed: Option<MetadataImage>,
    /// All records below this offset are committed. It never lies inside a batch.
    high_watermark: i64,
    /// The last record that this node knew to be committed when it started.
    committed_at_start: MetadataPosition,
    commit_mode: CommitMode,
    /// Whether a leader has lacked a committed record.
    has_refused_leader: bool,
    /// Whether this node has reached a leader's high watermark since its start.
    was_caught_up: bool,
    /// The last record that this node had flushed before its log was damaged, while the log has not
    /// reached it again.
    lost_until: Option<MetadataPosition>,
    is_stopping: bool,
    /// Whether this campaign, or the leadership that it has won, uses the configured addresses. The
    /// log's addresses cannot be updated without a leader, so failed campaigns try both in turn.
    uses_configured_addresses: bool,
    disk: disk::DiskQueue,
    following: follower::FollowerState,
    random: fastrand::Rng,
}

/// Orders logs by their last records, as elections do: first by epoch and then by offset.
fn rank(last: MetadataPosition) -> (i32, i64) {
    (last.epoch, last.offset)
}

impl Quorum {
    /// Starts a node as a follower. `seed` drives its random timeouts.
    pub fn new(now_ms: i64, config: QuorumConfig, stored: StoredRaftState, seed: u64) -> Quorum {
        let StoredRaftState { election, snapshot, voters, log, flushed, commits, is_preformatted } =
            stored;
        let last = log.last();
        let mut history = VoterHistory::new(&config.static_voters, is_preformatted);
        history.reset(log.start().offset, voters);
        for entry in log.entries_from(0) {
            history.appended(entry);
        }
        let current = election.filter(|it| it.epoch >= last.epoch);
        let mut quorum = Quorum {
            election: current
                .unwrap_or(ElectionState { epoch: last.epoch, ..ElectionState::default() }),
            role: RaftRole::Follower,
            deadline_ms: now_ms,
            due_ms: BTreeMap::new(),
            voters: history,
            high_watermark: log.start().offset + 1,
            // A damaged log may have lost that record, or may have a wrong epoch in it.
            committed_at_start: if log.has(commits.last) {
                commits.last
            } else {
                log.last_below(commits.last.offset)
            },
            commit_mode: commits.commit_mode,
            has_refused_leader: false,
            lost_until: flushed.filter(|it| rank(*it) > rank(last)),
            was_caught_up: false,
            is_stopping: false,
            uses_configured_addresses: false,
            disk: disk::DiskQueue::new(last, commits),
            following: follower::FollowerState::default(),
            random: fastrand::Rng::with_seed(seed),
            installed: None,
            config,
            log,
            snapshot,
        };
        quorum.update_commit_mode();
        if !quorum.is_only_voter() {
            // An early campaign is harmless, because a healthy quorum refuses the pre-vote.
            quorum.deadline_ms += quorum.short_wait_ms();
        } else if last.offset >= 0 && quorum.config.bootstrap.windows(2).any(|it| it[0] != it[1]) {
            // If the other controllers have a leader, it gets time to stop this node before the
            // node serves anyone. It calls an absent voter twice in each fetch timeout.
            quorum.deadline_ms += quorum.config.fetch_timeout_ms * 3 / 4;
        }
        quorum
    }

    /// The node's configuration.
    pub fn config(&self) -> &QuorumConfig {
        &self.config
    }

    /// The newest epoch that this node knows.
    pub fn epoch(&self) -> i32 {
        self.election.epoch
    }

    /// The leader of that epoch, as far as this node knows.
    pub fn leader(&self) -> Option<i32> {
        self.election.leader.filter(|id| *id != self.config.me.id || self.is_leader())
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, RaftRole::Leader(_))
    }

    /// Kafka's word for this node's role.
    pub fn state_name(&self) -> &'static str {
        match self.role {
            RaftRole::Leader(_) => "leader",
            RaftRole::Resigned { .. } => "resigned",
            RaftRole::Candidate { is_pre_vote: true, .. } => "prospective",
            RaftRole::Candidate { .. } => "candidate",
            RaftRole::Follower if !self.is_voter() => "observer",
            RaftRole::Follower if self.leader().is_none() => "unattached",
            RaftRole::Follower => "follower",
        }
    }

    /// The node id of the candidate that has this node's vote in the present epoch.
    pub fn voted(&self) -> Option<i32> {
        self.election.voted.map(|candidate| candidate.id)
    }

    /// Whether this node leads, and has committed a record of its own epoch. Only then does it know
    /// everything that earlier leaders have committed.
    pub fn is_established(&self) -> bool {
        matches!(&self.role, RaftRole::Leader(leader) if self.high_watermark > leader.epoch_start)
    }

    /// The voters according to the end of the log. A change counts before it is committed.
    pub fn voters(&self) -> &[Voter] {
        self.voters.current()
    }

    /// Whether this node is among [`Quorum::voters`].
    pub fn is_voter(&self) -> bool {
        self.voters().iter().any(|voter| voter.is(self.config.me))
    }

    /// Whether this node alone is the quorum.
    pub fn is_only_voter(&self) -> bool {
        self.voters().len() == 1 && self.is_voter()
    }

    /// Whether this node's log lacks records that it once flushed.
    pub fn has_lost_records(&self) -> bool {
        self.lost_until.is_some()
    }

    /// The offset below which all records are committed.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// Whether this node leads, or has followed a leader up to the end of the committed log.
    pub fn is_caught_up(&self) -> bool {
        self.was_caught_up || self.is_established()
    }

    /// The log, including the records that are not flushed or not committed yet.
    pub fn log(&self) -> &MemoryLog {
        &self.log
    }

    /// The size of the newest snapshot in bytes, or 0 if there is none.
    pub fn snapshot_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |(_, bytes)| bytes.len())
    }

    /// The image of a snapshot that has replaced the log since the last call.
    pub fn take_installed(&mut self) -> Option<MetadataImage> {
        self.installed.take()
    }

    /// Whether requests and responses may be sent now. They may not while a new epoch or a vote is
    /// on its way to the disk, and a superseded node never sends again.
    pub fn may_send(&self) -> bool {
        !self.disk.is_storing_election() && self.commit_mode != CommitMode::Superseded
    }

    /// Does what is due.
    pub fn poll(&mut self, now_ms: i64) {
        if self.is_leader() {
            self.check_leadership(now_ms);
        } else if now_ms >= self.deadline_ms && self.may_send() {
            self.begin_campaign(now_ms);
        }
    }

    /// When [`Quorum::poll`] has something to do, or a request becomes due.
    pub fn deadlines_ms(&self) -> impl Iterator<Item = i64> {
        let own = self.leadership_deadline_ms().unwrap_or(self.deadline_ms);
        self.due_ms.values().copied().chain([own]).chain(self.fetch_due_ms())
    }

    /// Hands over the next writes, unless earlier ones are still running. The caller reports their
    /// end with [`Quorum::disk_done`].
    pub fn take_disk_work(&mut self) -> Option<DiskWork> {
        let commits = self.commits();
        self.disk.take(self.log.last(), self.lost_until, commits)
    }

    /// The writes of [`Quorum::take_disk_work`] are durable.
    pub fn disk_done(&mut self, now_ms: i64) {
        if self.disk.done() {
            // The time that the disk has taken must not count against an election.
            self.deadline_ms = self.deadline_ms.max(now_ms + self.short_wait_ms());
        }
        self.advance_high_watermark();
    }

    /// This node has written a snapshot. The log keeps the batches since the previous snapshot in
    /// memory, so that a follower that lags a little does not need the whole snapshot.
    pub fn snapshot_written(&mut self, id: SnapshotId, bytes: Arc<[u8]>) {
        let previous = self.snapshot.as_ref().map(|(id, _)| *id);
        if previous < Some(id) {
            self.log.drop_before(previous.map_or(0, |it| it.end_offset));
            self.snapshot = Some((id, bytes));
        }
    }

    /// Stops taking part in elections. A leader asks the others to elect its successor at once.
    pub fn stop(&mut self, now_ms: i64) {
        self.is_stopping = true;
        match self.role {
            RaftRole::Leader(_) => self.resign(now_ms),
            RaftRole::Candidate { .. } => self.set_role(now_ms, RaftRole::Follower),
            RaftRole::Follower | RaftRole::Resigned { .. } => {}
        }
    }

    /// Whether this node has resigned, and some voter has not confirmed that yet.
    pub fn is_handing_over(&self) -> bool {
        matches!(self.role, RaftRole::Resigned { .. }) && !self.due_ms.is_empty()
    }

    fn set_role(&mut self, now_ms: i64, role: RaftRole) {
        let others = self.voters.current().iter().filter(|voter| voter.id != self.config.me.id);
        let has_requests = !matches!(role, RaftRole::Follower);
        self.due_ms = others.filter(|_| has_requests).map(|voter| (voter.id, now_ms)).collect();
        self.role = role;
    }

    fn push(&mut self, entry: LogEntry) {
        self.voters.appended(&entry);
        self.disk.push(DiskOp::Append(entry.clone()));
        self.log.push(entry);
        self.lost_until.take_if(|lost| rank(*lost) <= rank(self.log.last()));
        self.update_commit_mode();
    }

    /// The address of a controller, if this node knows it.
    pub fn address_of(&self, id: i32) -> Option<HostPort> {
        if id == self.config.me.id {
            return Some(self.config.address.clone());
        }
        let logged = self.voters().iter().find(|voter| voter.id == id)?;
        let configured = self.config.static_voters.iter().find(|voter| voter.id == id);
        let is_used = self.uses_configured_addresses && !matches!(self.role, RaftRole::Follower);
        let endpoints = &configured.filter(|_| is_used).unwrap_or(logged).endpoints;
        let named = endpoints.iter().find(|(name, ..)| *name == self.config.listener);
        named.or(endpoints.first()).map(|(_, host, port)| (host.clone(), *port))
    }

    /// The address of the leader, if this node knows one.
    pub fn leader_address(&self) -> Option<HostPort> {
        let leader = self.leader()?;
        self.following.confirmed_address().or_else(|| self.address_of(leader))
    }

    fn is_other_cluster(&self, cluster_id: &Option<String>) -> bool {
        cluster_id.as_ref().is_some_and(|id| *id != self.config.cluster_id)
    }
}

/// The only item of a list. Every request of the quorum names one topic with one partition.
fn only<T>(items: &[T]) -> Option<&T> {
    if let [item] = items { Some(item) } else { None }
}
