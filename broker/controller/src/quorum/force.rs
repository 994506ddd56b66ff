//! Makes one surviving controller the only voter, after a majority of the voters is lost for good.
//!
//! This breaks the quorum's guarantee on purpose: the survivor may lack committed records. So the
//! quorum's epoch, the epochs of all partitions and the producer ids jump over everything that
//! those records can have used.

use ringlog_metadata::batches::{BatchStamp, control_batch, data_batch_at};
use ringlog_metadata::image::Voter;
use ringlog_metadata::{FoldError, ImageBuilder, MetadataImage, bootstrap, snapshot};
use ringlog_wire::records::{MetadataRecord, ProducerIdsRecord};

use super::{CommitState, DiskOp, DiskWork, ElectionState, LogEntry, StoredRaftState};

const EPOCHS_SKIPPED: i32 = 1000;
const RECORDS_PER_BATCH: usize = 1000;
const PRODUCER_IDS_SKIPPED: i64 = 10_000_000;

/// Why a node cannot be made the only voter.
#[derive(Debug, thiserror::Error)]
pub enum ForceError {
    /// The log lacks the cluster's first records.
    #[error("its metadata log is empty")]
    EmptyLog,
    /// A record cannot be applied.
    #[error(transparent)]
    Fold(#[from] FoldError),
}

/// The writes after which `survivor` is the only voter of the `stored` log. `start` is the image
/// that this log continues, and `wall_ms` is the wall-clock time.
///
/// # Errors
/// The log cannot be replayed, or it does not even have the cluster's first records.
pub fn sole_voter(
    wall_ms: i64,
    stored: &StoredRaftState,
    start: MetadataImage,
    survivor: Voter,
) -> Result<DiskWork, ForceError> {
    let mut fold = ImageBuilder::new(start);
    let last = stored.log.last();
    for entry in stored.log.entries_from(0) {
        fold.apply_batches(&entry.bytes)?;
    }
    let image = fold.staged();
    let level = image.metadata_version().ok_or(ForceError::EmptyLog)?;
    let known = stored.election.map_or(last.epoch, |it| it.epoch.max(last.epoch));
    let epoch = known.saturating_add(EPOCHS_SKIPPED);
    let next_producer_id = image.next_producer_id.saturating_add(PRODUCER_IDS_SKIPPED);
    let ids = ProducerIdsRecord { broker_id: survivor.id, broker_epoch: -1, next_producer_id };
    let mut records = vec![MetadataRecord::ProducerIds(ids)];
    for record in snapshot::records(image) {
        if let MetadataRecord::Partition(mut it) = record {
            it.leader_epoch = it.leader_epoch.saturating_add(EPOCHS_SKIPPED);
            it.partition_epoch = it.partition_epoch.saturating_add(EPOCHS_SKIPPED);
            records.push(MetadataRecord::Partition(it));
        }
    }
    let stamp = |at: usize| BatchStamp {
        base_offset: last.offset + 1 + at as i64,
        epoch,
        timestamp_ms: wall_ms,
    };
    let changes = records.chunks(RECORDS_PER_BATCH).enumerate();
    let changes = changes.map(|(at, it)| data_batch_at(level, stamp(at * RECORDS_PER_BATCH), it));
    // The voters come last. If the write is interrupted, the command can simply be repeated.
    let voters = [bootstrap::kraft_version(), bootstrap::voters(&[survivor])];
    let batches = changes.chain([control_batch(stamp(records.len()), &voters)]);
    let entries: Vec<_> =
        batches.map(|it| LogEntry::parse(&it).expect("the batch was just encoded")).collect();
    let flushed = entries[entries.len() - 1].last;
    let election = ElectionState { epoch, ..ElectionState::default() };
    let entries = entries.into_iter();
    let ops = [DiskOp::Store(election)].into_iter().chain(entries.map(DiskOp::Append)).collect();
    Ok(DiskWork { ops, flushed, commits: CommitState::default() })
}
