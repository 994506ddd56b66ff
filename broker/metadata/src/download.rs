//! Downloads a snapshot from the quorum's leader, part by part (`broker/KRAFT.md` C3b).

use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch_snapshot::{
    self, FetchSnapshotRequest, FetchSnapshotResponse, PartitionRequest, TopicRequest,
};

use crate::batches::BATCH_BYTES_MAX;
use crate::names::METADATA_TOPIC;
use crate::snapshot::SnapshotId;

/// The largest snapshot, in bytes. The metadata of 1 million partitions takes about 1/10 of this.
const SNAPSHOT_BYTES_MAX: i64 = 1 << 30;

/// The leader offers a snapshot that is too large to download.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata snapshot has {bytes} bytes, more than the limit of 1 GiB")]
pub struct SnapshotTooLarge {
    bytes: i64,
}

/// The parts of a snapshot that have arrived.
pub struct SnapshotDownload {
    id: SnapshotId,
    bytes: Vec<u8>,
}

/// The state of a download after a response.
pub enum DownloadProgress {
    /// Request the next part.
    More(SnapshotDownload),
    /// The snapshot is complete.
    Whole(SnapshotId, Vec<u8>),
    /// The download is given up.
    Failed(ErrorCode),
}

impl SnapshotDownload {
    /// Begins to download the snapshot `id`.
    pub fn new(id: SnapshotId) -> SnapshotDownload {
        SnapshotDownload { id, bytes: Vec::new() }
    }

    fn wire_id(&self) -> fetch_snapshot::SnapshotId {
        fetch_snapshot::SnapshotId { end_offset: self.id.end_offset, epoch: self.id.epoch }
    }

    /// The request for the next part. `epoch` is the quorum's epoch as the sender knows it.
    pub fn request(&self, cluster_id: String, replica_id: i32, epoch: i32) -> FetchSnapshotRequest {
        let partitions = vec![PartitionRequest {
            partition: 0,
            current_leader_epoch: epoch,
            snapshot_id: self.wire_id(),
            position: self.bytes.len() as i64,
        }];
        FetchSnapshotRequest {
            cluster_id: Some(cluster_id),
            replica_id,
            max_bytes: BATCH_BYTES_MAX as i32,
            topics: vec![TopicRequest { name: METADATA_TOPIC.into(), partitions }],
        }
    }

    /// Takes the response to [`SnapshotDownload::request`].
    ///
    /// # Errors
    /// The snapshot is too large.
    pub fn received(
        mut self,
        response: &FetchSnapshotResponse,
    ) -> Result<DownloadProgress, SnapshotTooLarge> {
        let Some(part) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
            return Ok(DownloadProgress::Failed(response.error_code));
        };
        let continues =
            part.snapshot_id == self.wire_id() && part.position == self.bytes.len() as i64;
        if !part.error_code.is_none() || !continues || part.unaligned_records.is_empty() {
            return Ok(DownloadProgress::Failed(part.error_code));
        }
        if part.size > SNAPSHOT_BYTES_MAX {
            return Err(SnapshotTooLarge { bytes: part.size });
        }
        self.bytes.extend(&part.unaligned_records);
        Ok(if (self.bytes.len() as i64) < part.size {
            DownloadProgress::More(self)
        } else {
            DownloadProgress::Whole(self.id, self.bytes)
        })
    }
}
