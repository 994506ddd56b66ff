//! Following: finding the leader, and copying its log or its snapshot (`broker/KRAFT.md` C3, E5).

use ringlog_metadata::batches::BATCH_BYTES_MAX;
use ringlog_metadata::download::{DownloadProgress, SnapshotDownload, SnapshotTooLarge};
use ringlog_metadata::names::{METADATA_TOPIC, METADATA_TOPIC_ID};
use ringlog_metadata::snapshot::{SnapshotError, SnapshotId};
use ringlog_metadata::{FoldError, MetadataPosition, snapshot};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{
    self, FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ringlog_wire::api::fetch_snapshot::{FetchSnapshotRequest, FetchSnapshotResponse};

use super::election::STAGGER_MS;
use super::{CommitMode, DiskOp, HostPort, LogEntry, MemoryLog, Quorum, RaftRole, only, rank};

/// The pause after a fetch that did not reach the leader.
const RETRY_MS: i64 = 25;
/// No real snapshot ends above this offset, and offsets below it cannot overflow.
pub const OFFSET_MAX: i64 = 1 << 62;

/// Why a node must not go on following its leader.
#[derive(Debug, thiserror::Error)]
pub enum FollowerError {
    /// The leader lacks a committed record.
    #[error(
        "the metadata log of the leader, node {leader}, lacks record {offset}, which was \
         committed. If that node was restored from a copy or has lost data, stop it, and give it \
         an empty data directory. If this node was restored, or `ringlog force-quorum` has run on \
         another node, move this node's data directory aside instead"
    )]
    LostRecord {
        /// The leader's node id.
        leader: i32,
        /// The record's offset.
        offset: i64,
    },
    /// The snapshot cannot be downloaded.
    #[error(transparent)]
    Download(#[from] SnapshotTooLarge),
    /// The snapshot has a record that this build cannot apply.
    #[error("the leader's snapshot cannot be used: {0}")]
    Snapshot(FoldError),
}

/// A request for the leader's log.
#[derive(Clone, Debug, PartialEq)]
pub enum LogRequest {
    /// Pass the response to [`Quorum::fetched`].
    Fetch(FetchRequest),
    /// Pass the response to [`Quorum::snapshot_fetched`].
    Snapshot(FetchSnapshotRequest),
}

/// A follower's view of its leader.
#[derive(Default)]
pub(super) struct FollowerState {
    /// Where the next fetch goes. `None` means the next of all known controllers.
    target: Option<HostPort>,
    /// Counts the controllers that were tried, so that each gets its turn.
    tried: usize,
    /// Whether `target` has answered as the leader of the current epoch, and is not overdue.
    has_contact: bool,
    /// The last leader that answered, and when.
    last_contact: Option<(i32, i64)>,
    /// The epoch and the log position of the fetch in flight.
    in_flight: Option<(i32, MetadataPosition)>,
    sent_ms: i64,
    not_before_ms: i64,
    download: Option<SnapshotDownload>,
}

impl FollowerState {
    pub fn has_contact(&self) -> bool {
        self.has_contact
    }

    /// The last record that the request in flight confirms to the leader.
    pub fn acknowledged(&self) -> Option<MetadataPosition> {
        self.in_flight.map(|(_, position)| position)
    }

    pub fn confirmed_address(&self) -> Option<HostPort> {
        self.target.clone().filter(|_| self.has_contact)
    }

    /// The leader is overdue. A download goes on, because a part of it may only be slow.
    pub fn doubt(&mut self) {
        self.has_contact = false;
    }

    pub fn lose_contact(&mut self) {
        self.has_contact = false;
        self.download = None;
    }

    /// Sends the next fetch to `address`, unless the leader answers at another address already.
    pub fn redirect(&mut self, address: Option<HostPort>) {
        if !self.has_contact && address.is_some() {
            self.target = address;
        }
    }

    fn try_another(&mut self, now_ms: i64) {
        self.lose_contact();
        self.target = None;
        self.not_before_ms = now_ms + RETRY_MS;
        self.tried += 1;
    }
}

impl Quorum {
    /// Whether this node leads, or its leader has answered recently.
    pub fn has_live_leader(&self) -> bool {
        self.is_leader() || self.following.has_contact
    }

    /// The last other node that this node has fetched from successfully, and when.
    pub fn last_contact(&self) -> Option<(i32, i64)> {
        self.following.last_contact
    }

    /// Where the next fetch goes. A change abandons the fetch in flight.
    pub fn fetch_target(&self) -> Option<HostPort> {
        // The only voter looks for no leader: if there is one, the two logs may only seem to match.
        if self.is_leader()
            || self.following.target.is_some()
            || self.commit_mode != CommitMode::Shared
        {
            return self.following.target.clone().filter(|_| !self.is_leader());
        }
        let mut all: Vec<_> =
            self.voters().iter().filter_map(|it| self.address_of(it.id)).collect();
        all.extend(self.config.bootstrap.iter().cloned());
        all.sort();
        all.dedup();
        all.retain(|address| *address != self.config.address);
        all.get(self.following.tried % all.len().max(1)).cloned()
    }

    /// When the next fetch may be sent, if the connection is free.
    pub fn fetch_due_ms(&self) -> Option<i64> {
        // A fetch acknowledges the log below its offset, so it normally waits for the flush. If the
        // flush is slow, a fetch from the old offset tells the leader that this voter is alive.
        let FollowerState { sent_ms, not_before_ms, .. } = self.following;
        let at = if self.disk.durable == self.log.last() {
            not_before_ms
        } else {
            not_before_ms.max(sent_ms + self.config.fetch_timeout_ms / 8)
        };
        (!self.is_leader() && self.may_send()).then_some(at)
    }

    /// The next request to [`Quorum::fetch_target`]. `version` is the version of Fetch to use.
    pub fn log_request(&mut self, now_ms: i64, version: i16) -> LogRequest {
        let cluster_id = self.config.cluster_id.clone();
        let me = self.config.me;
        let epoch = self.election.epoch;
        let durable = self.disk.durable;
        self.following.in_flight = Some((epoch, durable));
        self.following.sent_ms = now_ms;
        if let Some(download) = &self.following.download {
            return LogRequest::Snapshot(download.request(cluster_id, me.id, epoch));
        }
        let partitions = vec![FetchPartition {
            current_leader_epoch: epoch,
            fetch_offset: durable.offset + 1,
            last_fetched_epoch: durable.epoch,
            replica_directory_id: me.directory,
            high_watermark: self.high_watermark,
            ..FetchPartition::default()
        }];
        let topic =
            FetchTopic { topic: METADATA_TOPIC.into(), topic_id: METADATA_TOPIC_ID, partitions };
        LogRequest::Fetch(FetchRequest {
            cluster_id: Some(cluster_id),
            max_wait_ms: (self.config.fetch_timeout_ms / 4).min(500) as i32,
            max_bytes: if durable == self.log.last() { BATCH_BYTES_MAX as i32 } else { 1 },
            topics: vec![topic],
            shared_commit: self.shared_commit(),
            ..FetchRequest::of_replica(version, me.id, -1)
        })
    }

    /// The connection to [`Quorum::fetch_target`] has failed. If the leader's machine has
    /// `refused` it, the leader's process is gone, and the election begins without a timeout.
    pub fn fetch_failed(&mut self, now_ms: i64, refused: bool) {
        if self.following.has_contact && !refused {
            return;
        }
        if self.following.has_contact {
            let rivals = self.voters().iter().filter(|it| Some(it.id) != self.election.leader);
            let turn = rivals.filter(|it| it.id < self.config.me.id).count() as i64;
            self.deadline_ms = self.deadline_ms.min(now_ms + turn * STAGGER_MS);
        }
        self.following.try_another(now_ms);
    }

    /// Takes the response to a [`LogRequest::Fetch`].
    ///
    /// # Errors
    /// The leader lacks a committed record. This node must not go on.
    pub fn fetched(&mut self, now_ms: i64, response: &FetchResponse) -> Result<(), FollowerError> {
        let Some((epoch, from)) = self.following.in_flight.take() else { return Ok(()) };
        if self.is_leader() {
            return Ok(());
        }
        let Some(data) = only(&response.responses).and_then(|it| only(&it.partitions)) else {
            self.following.try_another(now_ms);
            return Ok(());
        };
        let leader = &data.current_leader;
        if !data.error_code.is_none() {
            if epoch == self.election.epoch {
                self.following.try_another(now_ms);
            }
            let named = response.node_endpoints.iter().find(|it| it.node_id == leader.leader_id);
            let address = named.and_then(|it| Some((it.host.clone(), it.port.try_into().ok()?)));
            self.learn(now_ms, leader.leader_epoch, leader.leader_id, address);
            return Ok(());
        }
        if epoch != self.election.epoch {
            return Ok(());
        }
        let address = self.fetch_target();
        self.learn(now_ms, leader.leader_epoch, leader.leader_id, None);
        if self.leader() != Some(leader.leader_id) || leader.leader_epoch != epoch {
            self.following.try_another(now_ms);
            return Ok(());
        }
        self.following.target = address;
        self.heard_from_leader(now_ms, leader.leader_id);
        if from != self.log.last() {
            // The records are in the log already, and wait for the disk.
            return Ok(());
        }
        self.copy(now_ms, data)
    }

    fn heard_from_leader(&mut self, now_ms: i64, leader: i32) {
        self.set_role(now_ms, RaftRole::Follower);
        self.deadline_ms = now_ms + self.config.fetch_timeout_ms;
        self.following.has_contact = true;
        self.following.last_contact = Some((leader, now_ms));
    }

    fn copy(&mut self, now_ms: i64, data: &PartitionData) -> Result<(), FollowerError> {
        if data.diverging_epoch.end_offset >= 0 {
            return self.truncate(now_ms, &data.diverging_epoch);
        }
        let fetch::SnapshotId { end_offset, epoch } = data.snapshot_id;
        if end_offset >= 0 {
            if end_offset > OFFSET_MAX || !(0..=self.election.epoch).contains(&epoch) {
                self.following.try_another(now_ms);
                return Ok(());
            }
            let committed = self.commits().last;
            if end_offset <= committed.offset || epoch < committed.epoch {
                return Err(self.refuse_leader());
            }
            self.following.download = Some(SnapshotDownload::new(SnapshotId { end_offset, epoch }));
            return Ok(());
        }
        // The last batch may be cut off, and the next fetch gets it again.
        let mut bytes = data.records.as_deref().unwrap_or_default();
        let before = self.log.last();
        let has_records = !bytes.is_empty();
        while let Ok(entry) = LogEntry::parse(bytes)
            && entry.follows(self.log.last())
            && entry.last.epoch <= self.election.epoch
        {
            bytes = &bytes[entry.bytes.len()..];
            self.push(entry);
        }
        if has_records && self.log.last() == before {
            self.following.not_before_ms = now_ms + RETRY_MS;
        }
        let committed = self.log.last_below(data.high_watermark).offset + 1;
        self.high_watermark = self.high_watermark.max(committed);
        self.was_caught_up |= committed > 0 && committed == data.high_watermark;
        Ok(())
    }

    fn truncate(
        &mut self,
        now_ms: i64,
        leaders: &fetch::EpochEndOffset,
    ) -> Result<(), FollowerError> {
        let own = self.log.end_of_epoch(leaders.epoch);
        let end_offset = if own.epoch == leaders.epoch {
            leaders.end_offset.min(own.offset + 1)
        } else {
            own.offset + 1
        };
        if end_offset <= self.commits().last.offset || own.epoch > leaders.epoch {
            return Err(self.refuse_leader());
        }
        if end_offset >= self.log.end_offset() {
            self.following.not_before_ms = now_ms + RETRY_MS;
            return Ok(());
        }
        self.log.truncate(end_offset);
        self.voters.truncate(self.log.end_offset());
        self.update_commit_mode();
        let last = self.log.last();
        self.disk.push(DiskOp::Truncate { last, flushed: self.lost_until.unwrap_or(last) });
        Ok(())
    }

    /// Takes the response to a [`LogRequest::Snapshot`]. After a failure, the next fetch names the
    /// leader's newest snapshot again.
    ///
    /// # Errors
    /// The snapshot is too large, or has records that this build does not know.
    pub fn snapshot_fetched(
        &mut self,
        now_ms: i64,
        response: &FetchSnapshotResponse,
    ) -> Result<(), FollowerError> {
        self.following.in_flight = None;
        let (Some(download), Some(leader)) = (self.following.download.take(), self.leader()) else {
            return Ok(());
        };
        let (id, bytes) = match download.received(response)? {
            DownloadProgress::Failed(code) => {
                if code != ErrorCode::SnapshotNotFound {
                    self.following.try_another(now_ms);
                }
                return Ok(());
            }
            DownloadProgress::More(download) => {
                self.heard_from_leader(now_ms, leader);
                self.following.download = Some(download);
                return Ok(());
            }
            DownloadProgress::Whole(id, bytes) => (id, bytes),
        };
        let image = match snapshot::decode(&self.config.cluster_id, id, &bytes) {
            Ok(image) => image,
            Err(SnapshotError::Records(error)) => {
                return Err(FollowerError::Snapshot(error));
            }
            // The leader's file is damaged. A later snapshot or another leader will do.
            Err(_) => {
                self.following.not_before_ms = now_ms + self.config.fetch_timeout_ms / 2;
                return Ok(());
            }
        };
        self.heard_from_leader(now_ms, leader);
        self.log = MemoryLog::after(image.applied);
        self.voters.reset(image.applied.offset, image.quorum.voters.clone());
        self.lost_until.take_if(|lost| rank(*lost) <= rank(image.applied));
        self.update_commit_mode();
        self.high_watermark = id.end_offset;
        let (id, bytes) = self.snapshot.insert((id, bytes.into())).clone();
        self.disk.push(DiskOp::Install(id, bytes));
        self.installed = Some(image);
        Ok(())
    }

    fn refuse_leader(&mut self) -> FollowerError {
        self.has_refused_leader = true;
        FollowerError::LostRecord {
            leader: self.election.leader.unwrap_or(-1),
            offset: self.commits().last.offset,
        }
    }
}
