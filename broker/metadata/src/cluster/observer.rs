//! Follows the controllers' metadata log as an observer (`broker/KRAFT.md` C3).
//!
//! Invariants:
//! - Only committed records reach the image, and the image never goes back.
//! - Fetches carry this broker's id only after the leader was asked whether a voter has that id.
//!   The leader would count them as that voter's acknowledgements.
//!
//! Absent on purpose: a copy of the log on disk. A broker cannot start without a controller anyway,
//! and a start fetches only the newest snapshot and the records behind it.

use std::collections::VecDeque;

use ringlog_wire::api::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionAsked, TopicAsked,
};
use ringlog_wire::api::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ringlog_wire::api::fetch_snapshot::{FetchSnapshotRequest, FetchSnapshotResponse};
use ringlog_wire::batch::{Batch, BatchError};
use ringlog_wire::{ErrorCode, Uuid};

use crate::batches::BATCH_BYTES_MAX;
use crate::download::{DownloadProgress, SnapshotDownload, SnapshotTooLarge};
use crate::names::{METADATA_TOPIC, METADATA_TOPIC_ID};
use crate::snapshot::{SnapshotError, SnapshotId};
use crate::{FoldError, ImageBuilder, MetadataDelta, MetadataImage, MetadataPosition, snapshot};

/// How many milliseconds the leader may hold a fetch that finds no new records. Kafka's brokers use
/// the same value.
const FETCH_WAIT_MS: i32 = 500;

/// The most bytes of uncommitted batches that are held in memory.
const HELD_BYTES_MAX: usize = 1 << 30;

/// The result of handling a controller's response.
#[derive(Debug, PartialEq)]
pub enum ObserverOutcome {
    /// The response came from the active controller. The delta has the newly committed changes, if
    /// any.
    Leader(Option<MetadataDelta>),
    /// Send the next request to the same controller, for example after a newer epoch or a failed
    /// snapshot download.
    Again,
    /// The leader is at this host and port.
    Redirect(String, u16),
    /// Try another controller: this one refused with the code.
    Refused(ErrorCode),
}

/// The replica id of a fetch that does not say who sends it.
const ANONYMOUS: i32 = -1;

/// How far the observer is with checking that no controller has this broker's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeIdCheck {
    /// Only the leader describes the quorum, and a fetch has to find it first.
    FindingLeader,
    /// The next request asks the leader for the voters.
    AskingLeader,
    /// The broker may use its id.
    Passed,
    /// The broker's own process is the controller with this id. Its fetches stay anonymous.
    Shared,
}

/// Why the broker cannot follow the metadata log of this cluster.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ObserverError {
    /// A controller has this broker's id.
    #[error(
        "node id {0} belongs to a controller: give this broker an id that no controller and no \
         other broker has (--node-id)"
    )]
    IdOfController(i32),
    /// The controllers do not have this cluster id, which is the broker's.
    #[error(
        "the controllers do not belong to cluster {0}, as this broker does: check --join, \
         --cluster-id and --data-dir"
    )]
    OtherCluster(String),
    /// The leader lacks the committed record at this offset.
    #[error(
        "the active controller lacks metadata record {0}, which was committed: the controllers \
         have lost data"
    )]
    LostRecord(i64),
    /// A record cannot be applied.
    #[error(transparent)]
    Fold(#[from] FoldError),
    /// The snapshot cannot be downloaded.
    #[error(transparent)]
    Download(#[from] SnapshotTooLarge),
    /// The snapshot cannot be read.
    #[error("the controller's snapshot: {0}")]
    Snapshot(SnapshotError),
}

/// The metadata log as far as this broker has fetched it.
pub struct MetadataObserver {
    node_id: i32,
    id_check: NodeIdCheck,
    directory: Uuid,
    fold: ImageBuilder,
    /// The newest epoch of the quorum that any controller has named.
    epoch: i32,
    /// The leader's high watermark, or -1 until the leader has reported one.
    high_watermark: i64,
    /// Batches above the high watermark, each with the position of its last record.
    uncommitted: VecDeque<(MetadataPosition, Vec<u8>)>,
    download: Option<SnapshotDownload>,
}

impl MetadataObserver {
    /// An observer that has fetched nothing yet.
    pub fn new(cluster_id: &str, node_id: i32, directory: Uuid) -> MetadataObserver {
        MetadataObserver {
            node_id,
            id_check: NodeIdCheck::FindingLeader,
            directory,
            fold: ImageBuilder::new(MetadataImage::new(cluster_id)).with_deltas(),
            epoch: 0,
            high_watermark: -1,
            uncommitted: VecDeque::new(),
            download: None,
        }
    }

    /// For a broker that is also a controller, and so shares its id with one.
    pub fn beside_controller(self) -> MetadataObserver {
        MetadataObserver { id_check: NodeIdCheck::Shared, ..self }
    }

    /// Whether the image has everything that the leader last reported as committed, and the
    /// broker may use its id.
    pub fn is_caught_up(&self) -> bool {
        let image = self.fold.published();
        [NodeIdCheck::Passed, NodeIdCheck::Shared].contains(&self.id_check)
            && image.metadata_version().is_some()
            && (0..=image.applied.offset + 1).contains(&self.high_watermark)
    }

    fn last_fetched(&self) -> MetadataPosition {
        self.uncommitted.back().map_or(self.fold.staged().applied, |(last, _)| *last)
    }

    /// The id of the cluster whose log this is.
    pub fn cluster_id(&self) -> String {
        self.fold.staged().cluster_id.to_string()
    }

    fn replica_id(&self) -> i32 {
        if self.id_check == NodeIdCheck::Passed { self.node_id } else { ANONYMOUS }
    }

    /// The request for the quorum's voters, if it is the next one. It comes before all others.
    pub fn voters_request(&mut self) -> Option<DescribeQuorumRequest> {
        if self.id_check != NodeIdCheck::AskingLeader {
            return None;
        }
        // If no answer comes, another controller may lead by then.
        self.id_check = NodeIdCheck::FindingLeader;
        let partitions = vec![PartitionAsked { partition_index: 0 }];
        let topics = vec![TopicAsked { topic_name: METADATA_TOPIC.into(), partitions }];
        Some(DescribeQuorumRequest { topics })
    }

    /// Takes the response to [`MetadataObserver::voters_request`].
    ///
    /// # Errors
    /// A controller has this broker's id.
    pub fn voters_described(
        &mut self,
        response: &DescribeQuorumResponse,
    ) -> Result<ObserverOutcome, ObserverError> {
        let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
        let voters = quorum.into_iter().flat_map(|it| &it.current_voters);
        self.check_id(voters.map(|voter| voter.replica_id))?;
        match quorum.map_or(response.error_code, |it| it.error_code) {
            code @ ErrorCode::NotLeaderOrFollower => Ok(ObserverOutcome::Refused(code)),
            // A broker may lack the permission to describe the quorum, and has to work without it.
            _ => {
                self.id_check = NodeIdCheck::Passed;
                Ok(ObserverOutcome::Again)
            }
        }
    }

    fn check_id(&self, controllers: impl IntoIterator<Item = i32>) -> Result<(), ObserverError> {
        match controllers
            .into_iter()
            .find(|id| *id == self.node_id && self.id_check != NodeIdCheck::Shared)
        {
            Some(id) => Err(ObserverError::IdOfController(id)),
            None => Ok(()),
        }
    }

    /// The next Fetch request, unless [`MetadataObserver::snapshot_request`] has one.
    pub fn fetch_request(&self, version: i16) -> FetchRequest {
        let last = self.last_fetched();
        let partition = FetchPartition {
            current_leader_epoch: self.epoch,
            fetch_offset: last.offset + 1,
            last_fetched_epoch: last.epoch,
            replica_directory_id: self.directory,
            high_watermark: self.high_watermark.min(last.offset + 1),
            ..FetchPartition::default()
        };
        let topic = METADATA_TOPIC.into();
        let partitions = vec![partition];
        let image = self.fold.staged();
        FetchRequest {
            shared_commit: image.applied.as_shared_commit(&image.quorum.voters),
            cluster_id: Some(self.cluster_id()),
            max_wait_ms: FETCH_WAIT_MS,
            max_bytes: BATCH_BYTES_MAX as i32,
            topics: vec![FetchTopic { topic, topic_id: METADATA_TOPIC_ID, partitions }],
            ..FetchRequest::of_replica(version, self.replica_id(), -1)
        }
    }

    /// The request for the next part of the snapshot that is being downloaded, if one is.
    pub fn snapshot_request(&self) -> Option<FetchSnapshotRequest> {
        Some(self.download.as_ref()?.request(self.cluster_id(), self.replica_id(), self.epoch))
    }

    /// Takes the response to [`MetadataObserver::fetch_request`].
    ///
    /// # Errors
    /// Why the broker cannot be a member of this cluster, for the operator.
    pub fn fetched(&mut self, response: &FetchResponse) -> Result<ObserverOutcome, ObserverError> {
        // Once the right cluster is known to exist, an address of another cluster is only skipped.
        let knows_cluster = self.epoch > 0 || self.id_check == NodeIdCheck::Shared;
        if response.error_code == ErrorCode::InconsistentClusterId && !knows_cluster {
            return Err(ObserverError::OtherCluster(self.cluster_id()));
        }
        let Some(data) = response.responses.first().and_then(|it| it.partitions.first()) else {
            return Ok(ObserverOutcome::Refused(response.error_code));
        };
        let leader = &data.current_leader;
        if (0..self.epoch).contains(&leader.leader_epoch) {
            return Ok(ObserverOutcome::Refused(ErrorCode::UnknownLeaderEpoch));
        }
        self.check_id([leader.leader_id])?;
        let is_news = leader.leader_epoch > self.epoch;
        self.epoch = self.epoch.max(leader.leader_epoch);
        if !data.error_code.is_none() {
            let named = response.node_endpoints.iter().find(|it| it.node_id == leader.leader_id);
            return Ok(match named.and_then(|it| Some((it, u16::try_from(it.port).ok()?))) {
                _ if is_news => ObserverOutcome::Again,
                Some((endpoint, port)) => ObserverOutcome::Redirect(endpoint.host.clone(), port),
                None => ObserverOutcome::Refused(data.error_code),
            });
        }
        if self.id_check == NodeIdCheck::FindingLeader {
            self.id_check = NodeIdCheck::AskingLeader;
        }
        if data.diverging_epoch.end_offset >= 0 {
            return self.diverged();
        }
        if data.snapshot_id.end_offset >= 0 {
            let end_offset = data.snapshot_id.end_offset;
            let epoch = data.snapshot_id.epoch;
            if end_offset <= self.fold.staged().applied.offset + 1 {
                return self.diverged();
            }
            self.download = Some(SnapshotDownload::new(SnapshotId { end_offset, epoch }));
            return Ok(ObserverOutcome::Leader(None));
        }
        if self.append(data.records.as_deref().unwrap_or_default()).is_none() {
            self.uncommitted.clear();
            return Ok(ObserverOutcome::Refused(ErrorCode::CorruptMessage));
        }
        self.high_watermark = self.high_watermark.max(data.high_watermark);
        while self.uncommitted.front().is_some_and(|(last, _)| last.offset < data.high_watermark) {
            let (_, batch) = self.uncommitted.pop_front().expect("just seen");
            self.fold.apply_batches(&batch)?;
        }
        Ok(ObserverOutcome::Leader(self.fold.take_delta()))
    }

    /// Drops the uncommitted batches after a divergence. Those that the leader has are fetched
    /// again.
    fn diverged(&mut self) -> Result<ObserverOutcome, ObserverError> {
        if std::mem::take(&mut self.uncommitted).is_empty() {
            return Err(ObserverError::LostRecord(self.last_fetched().offset));
        }
        Ok(ObserverOutcome::Leader(None))
    }

    /// Keeps the whole batches in `bytes`. `None` if they are damaged or do not continue the log.
    fn append(&mut self, mut bytes: &[u8]) -> Option<()> {
        let held: usize = self.uncommitted.iter().map(|(_, batch)| batch.len()).sum();
        loop {
            let (batch, rest) = match Batch::parse(bytes) {
                Err(BatchError::Truncated { .. }) => return (held <= HELD_BYTES_MAX).then_some(()),
                parsed => parsed.ok()?,
            };
            batch.verify_crc().ok()?;
            let header = batch.header();
            if header.base_offset != self.last_fetched().offset + 1 {
                return None;
            }
            let last = MetadataPosition {
                offset: header.last_offset(),
                epoch: header.partition_leader_epoch,
            };
            self.uncommitted.push_back((last, bytes[..header.size()].to_vec()));
            bytes = rest;
        }
    }

    /// Takes the response to [`MetadataObserver::snapshot_request`]. After an error the download is
    /// given up, and the next fetch names the leader and its newest snapshot.
    ///
    /// # Errors
    /// As [`MetadataObserver::fetched`].
    pub fn snapshot_fetched(
        &mut self,
        response: &FetchSnapshotResponse,
    ) -> Result<ObserverOutcome, ObserverError> {
        let Some(download) = self.download.take() else { return Ok(ObserverOutcome::Again) };
        let (id, bytes) = match download.received(response)? {
            DownloadProgress::Failed(code) if response.topics.is_empty() => {
                return Ok(ObserverOutcome::Refused(code));
            }
            DownloadProgress::Failed(_) => return Ok(ObserverOutcome::Again),
            DownloadProgress::More(download) => {
                self.download = Some(download);
                return Ok(ObserverOutcome::Leader(None));
            }
            DownloadProgress::Whole(id, bytes) => (id, bytes),
        };
        let snapshot =
            snapshot::decode(&self.cluster_id(), id, &bytes).map_err(ObserverError::Snapshot)?;
        self.uncommitted.clear();
        Ok(ObserverOutcome::Leader(self.fold.skip_to(snapshot)))
    }
}
