//! The state of a [`TieringState`], and the steps that leaders and followers share.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_ids::WallTime;
use ringlog_storage::producer::ProducerTable;
use ringlog_storage::remote_index::RemoteIndex;
use ringlog_storage::transaction::TxnMarker;
use ringlog_storage::{
    ChunkAllocator, Log, RemoteLogState, SegmentUpload, UploadError, UploadPiece,
};

use super::problem::TierProblem;
use crate::tier::bucket::{
    BucketError, BucketRequest, BucketResult, ObjectVersion, PutCondition, object_in,
};
use crate::tier::layout::ObjectKeys;
use crate::tier::manifest::{self, Manifest, ManifestPage, RemoteSegment};
use crate::tier::reader::{ManifestRead, ManifestReader};

/// The pause after the first failure, in milliseconds. It doubles up to the task interval.
pub(super) const PAUSE_MS_MIN: i64 = 250;
/// The longest pause of a leader that does not serve yet, in milliseconds.
const RECONCILING_PAUSE_MS_MAX: i64 = 1000;

/// What a replica needs to know of its broker.
#[derive(Clone, Copy, Debug)]
pub struct TierContext {
    /// The steady clock, in milliseconds.
    pub now_ms: i64,
    /// The wall clock.
    pub wall_time: WallTime,
    /// The generation with which this cluster owns the bucket.
    pub generation: u32,
    /// The offset up to which the shard has applied the metadata log.
    pub metadata_offset: i64,
    /// `remote.log.manager.task.interval.ms`.
    pub interval_ms: i64,
    /// How many entries a page of a manifest has.
    pub page_segments: usize,
    /// A new random number, for the name of a segment or a page.
    pub random: u64,
}

/// What the metadata says about a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaRole {
    /// The partition's leader epoch.
    pub leader_epoch: i32,
    /// Whether this replica is the leader.
    pub leads: bool,
    /// Whether this replica is in the ISR.
    pub is_in_sync: bool,
}

/// How far a new leader has come in reconciling its log with the manifest (rule T4).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ManifestReconciliation {
    /// Nothing is left to reconcile. Only in this state does a leader serve.
    #[default]
    Done,
    /// The log may lack records that the bucket has, so the leader waits for the manifest.
    Required,
    /// The log was recovered after a crash, which has probably cost no records. The leader asks for
    /// the manifest, but serves anyway if the bucket does not answer.
    BestEffort,
    /// The leader has yet to append these markers. They end transactions whose outcome only the
    /// bucket knows.
    Finishing(Vec<TxnMarker>),
}

/// Connects an answer with its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierRequestTicket {
    pub(super) serial: u64,
    /// What the request is for.
    pub purpose: TierRequestPurpose,
}

/// What a request is for. A replica has at most one deletion and one check in flight, and the
/// caller may put both off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierRequestPurpose {
    /// The replica's present task, such as a claim or an upload.
    Task,
    /// It deletes objects that nobody needs.
    Deletion,
    /// It checks a segment's objects, before the segment leaves the disk.
    Check,
}

/// What the caller has to do for a [`TieringState`].
#[derive(Debug)]
pub enum TierCommand {
    /// Send the request, and pass its answer to [`TieringState::answered`].
    Ask(TierRequestTicket, BucketRequest),
    /// Replace the log with an empty one that continues where the bucket's records end.
    Resume(Arc<RemoteLogState>),
}

/// The latest problem in a series of failures, and the steady time at which the series began.
#[derive(Debug)]
pub(super) struct TierFailure {
    pub problem: TierProblem,
    pub since_ms: i64,
}

/// The upload of one segment.
#[derive(Debug)]
pub(super) struct UploadProgress {
    pub name: String,
    /// `None` while a helper thread reads the next part, and after the last one.
    pub upload: Option<Box<SegmentUpload>>,
    pub puts_in_flight: usize,
    /// The entry for the manifest, once all objects are on their way.
    pub segment: Option<RemoteSegment>,
}

/// What a replica waits for.
#[derive(Debug)]
pub(super) enum TierTask {
    None,
    ReadManifest(ManifestReader),
    /// A listing must show that the partition has no objects, before its manifest is created.
    ProveEmpty,
    /// The manifest is being written. The objects with these names may be deleted afterwards.
    WriteManifest(Box<Manifest>, Vec<String>),
    WritePage(ManifestPage),
    /// The listing for a sweep, which was asked for at this time.
    ListOrphans(i64),
    Upload(Box<UploadProgress>),
    /// The producer snapshot of the last segment, for a log that has to continue there.
    ReadProducers,
    /// The index of the last segment, for the outcome of open transactions.
    ReadIndex,
}

/// The deletion of objects that no manifest can name any more.
#[derive(Debug, Default)]
pub(super) struct ObjectDeletions {
    pub names: VecDeque<String>,
    pub is_in_flight: bool,
    /// When the leader next lists its prefix to find orphans.
    pub next_sweep_ms: i64,
    /// When the puts that were sent before the claim can no longer arrive.
    pub settled_ms: i64,
    pub problem: Option<TierProblem>,
}

/// The check that the bucket still has a segment, before its records leave the disk.
#[derive(Debug)]
pub(super) struct RemoteSegmentCheck {
    pub ticket: TierRequestTicket,
    pub segment: RemoteSegment,
    /// The number of its parts, once the index is read.
    pub parts: Option<u32>,
}

/// The progress of a replica's checks.
#[derive(Debug, Default)]
pub(super) struct RemoteSegmentChecks {
    pub in_flight: Option<RemoteSegmentCheck>,
    /// The segments below this offset have just passed their checks.
    pub passed_below: i64,
    /// No check begins before this time.
    pub resumes_ms: i64,
    /// The failures since a segment has left the disk.
    pub problem: Option<TierFailure>,
}

impl RemoteSegmentChecks {
    /// Nothing is left to delete. The results would be outdated by the time of the next deletion.
    pub fn forget(&mut self) {
        self.passed_below = 0;
        self.problem = None;
    }
}

/// The tiered storage of one replica.
#[derive(Debug)]
pub struct TieringState {
    pub(super) keys: ObjectKeys,
    pub(super) role: ReplicaRole,
    pub(super) reconciliation: ManifestReconciliation,
    pub(super) manifest: Option<Arc<Manifest>>,
    /// The version of the manifest that this leader has written last, unless it must claim again.
    pub(super) claim: Option<ObjectVersion>,
    pub(super) task: TierTask,
    /// Answers with another serial number belong to a task that was abandoned.
    pub(super) serial: u64,
    /// Whether the replica has not been polled in its present role yet.
    is_new: bool,
    /// No task begins before this time.
    pub(super) resumes_ms: i64,
    /// How many pauses there have been since the last progress.
    pub(super) pauses: u32,
    /// The failures since the last progress.
    pub(super) problem: Option<TierFailure>,
    /// A segment whose objects are complete, and that the manifest may not name yet.
    pub(super) uploaded: Option<RemoteSegment>,
    pub(super) deletions: ObjectDeletions,
    pub(super) checks: RemoteSegmentChecks,
    pub(super) missing: Vec<String>,
    pub(super) next_expiry_ms: i64,
    /// Whether a reader has found a follower's manifest outdated.
    pub(super) wants_manifest: bool,
}

impl TieringState {
    /// The state of a replica that has not read its manifest yet. `number` must differ from that of
    /// any earlier `TieringState` whose answers may still arrive.
    pub fn new(keys: ObjectKeys, number: u32) -> TieringState {
        TieringState {
            keys,
            role: ReplicaRole { leader_epoch: -1, ..ReplicaRole::default() },
            reconciliation: ManifestReconciliation::Done,
            manifest: None,
            claim: None,
            task: TierTask::None,
            serial: u64::from(number) << 32,
            is_new: true,
            resumes_ms: i64::MIN,
            pauses: 0,
            problem: None,
            uploaded: None,
            deletions: ObjectDeletions::default(),
            checks: RemoteSegmentChecks::default(),
            missing: Vec::new(),
            next_expiry_ms: i64::MIN,
            wants_manifest: false,
        }
    }

    /// The keys of the partition's objects.
    pub fn keys(&self) -> &ObjectKeys {
        &self.keys
    }

    /// The manifest as this replica has last seen it. It may be outdated on a follower.
    pub fn manifest(&self) -> Option<&Arc<Manifest>> {
        self.manifest.as_ref()
    }

    /// Asks a follower to read the manifest again, because a reader has missed a segment.
    pub fn refresh_manifest(&mut self) {
        self.wants_manifest = true;
        if self.problem.is_none() {
            self.resumes_ms = i64::MIN;
        }
    }

    /// Whether this leader has written the latest manifest, as far as it knows.
    pub fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// What has failed since the replica last made progress, with the steady time in milliseconds
    /// at which the failures began.
    pub fn problem(&self) -> Option<(&TierProblem, i64)> {
        let deletion = self.deletions.problem.as_ref().map(|problem| (problem, i64::MIN));
        let failure = self.problem.as_ref().or(self.checks.problem.as_ref());
        failure.map(|it| (&it.problem, it.since_ms)).or(deletion)
    }

    /// The first few prefixes that this leader's last listing has lacked. Something other
    /// than Ringlog has deleted them, for example a lifecycle rule.
    pub fn missing(&self) -> &[String] {
        &self.missing
    }

    /// Whether an elected leader may serve.
    pub fn reconciliation(&self) -> &ManifestReconciliation {
        &self.reconciliation
    }

    /// Lets the leader serve. The caller has appended the markers, or has given up waiting for a
    /// [best-effort](ManifestReconciliation::BestEffort) reconciliation.
    pub fn finish_reconciliation(&mut self) {
        assert!(
            self.reconciliation != ManifestReconciliation::Required,
            "the manifest must be read"
        );
        self.reconciliation = ManifestReconciliation::Done;
    }

    /// Takes the replica's role from the metadata. A new role or epoch abandons the present task,
    /// and a leader then begins the reconciliation that `needed` returns.
    pub fn set_role(&mut self, role: ReplicaRole, needed: impl FnOnce() -> ManifestReconciliation) {
        let before = std::mem::replace(&mut self.role, role);
        if (before.leader_epoch, before.leads) != (role.leader_epoch, role.leads) {
            self.abandon();
            self.reconciliation = if role.leads { needed() } else { ManifestReconciliation::Done };
            self.resumes_ms = i64::MIN;
            self.pauses = 0;
            self.problem = None;
            self.uploaded = None;
            self.deletions.problem = None;
            self.deletions.names.clear();
            self.missing.clear();
            self.is_new = true;
        }
    }

    /// Whether the replica has a new role, and should be polled without delay.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    fn abandon(&mut self) {
        self.task = TierTask::None;
        self.claim = None;
        self.serial += 1;
        self.checks.passed_below = 0;
    }

    pub(super) fn ticket(&self) -> TierRequestTicket {
        TierRequestTicket { serial: self.serial, purpose: TierRequestPurpose::Task }
    }

    pub(super) fn pause(&mut self, context: &TierContext) {
        let longest = if self.reconciliation == ManifestReconciliation::Done {
            i64::MAX
        } else {
            RECONCILING_PAUSE_MS_MAX
        };
        let pause_ms = (PAUSE_MS_MIN << self.pauses.min(30)).min(context.interval_ms).min(longest);
        self.resumes_ms = context.now_ms + pause_ms;
        self.pauses = self.pauses.saturating_add(1);
    }

    pub(super) fn note_progress(&mut self) {
        self.pauses = 0;
        self.problem = None;
    }

    pub(super) fn fail(&mut self, context: &TierContext, problem: TierProblem) {
        self.abandon();
        self.pause(context);
        let is_waiting_in_vain = match problem {
            TierProblem::Bucket(BucketError::ConditionFailed) => false,
            // The log does not continue this manifest, and must not be replaced either.
            TierProblem::NotRestored(_) | TierProblem::Diverged(_) => {
                self.reconciliation != ManifestReconciliation::Done
            }
            _ => self.reconciliation == ManifestReconciliation::BestEffort,
        };
        if is_waiting_in_vain {
            self.reconciliation = ManifestReconciliation::Finishing(Vec::new());
        }
        let since_ms = self.problem.take().map_or(context.now_ms, |it| it.since_ms);
        self.problem = Some(TierFailure { problem, since_ms });
    }

    /// A listing or a deletion has failed. That stops no upload, and the next sweep catches up.
    pub(super) fn postpone_deletions(&mut self, context: &TierContext, error: BucketError) {
        self.deletions.names.clear();
        self.deletions.next_sweep_ms = context.now_ms + context.interval_ms;
        self.deletions.problem = self.role.leads.then(|| error.into());
    }

    pub(super) fn deleted(&mut self, context: &TierContext, response: BucketResult) {
        self.deletions.is_in_flight = false;
        match response {
            Ok(_) => self.deletions.problem = None,
            Err(error) => self.postpone_deletions(context, error),
        }
    }

    /// Whether a segment is being uploaded.
    pub fn is_uploading(&self) -> bool {
        matches!(self.task, TierTask::Upload(_))
    }

    /// Whether [`TieringState::take_upload`] would return something.
    pub fn has_part_to_read(&self) -> bool {
        matches!(&self.task, TierTask::Upload(uploading) if uploading.upload.is_some())
    }

    /// Takes the upload whose next part can be read now. The caller runs [`SegmentUpload::step`] on
    /// a helper thread, and passes the result to [`TieringState::stepped`].
    pub fn take_upload(&mut self) -> Option<(TierRequestTicket, Box<SegmentUpload>)> {
        let ticket = self.ticket();
        let TierTask::Upload(uploading) = &mut self.task else { return None };
        Some((ticket, uploading.upload.take()?))
    }

    /// Takes the result of a step of the upload from [`TieringState::take_upload`]. Returns the
    /// puts that the caller sends with the same `ticket`.
    pub fn stepped(
        &mut self,
        context: &TierContext,
        ticket: TierRequestTicket,
        upload: Box<SegmentUpload>,
        piece: Result<UploadPiece, UploadError>,
    ) -> Vec<BucketRequest> {
        if ticket.serial != self.serial {
            return Vec::new();
        }
        let TierTask::Upload(uploading) = &mut self.task else {
            return Vec::new();
        };
        let mut puts = Vec::new();
        let keys = &self.keys;
        let name = &uploading.name;
        let mut put = |key, bytes| {
            uploading.puts_in_flight += 1;
            puts.push(BucketRequest::put(key, bytes));
        };
        match piece {
            Ok(UploadPiece::Skipped) => uploading.upload = Some(upload),
            Ok(UploadPiece::Part(number, bytes)) => {
                put(keys.part(name, number), bytes);
                uploading.upload = Some(upload);
            }
            Ok(UploadPiece::End(end)) => {
                let chunks = || end.index.chunks.iter();
                uploading.segment = Some(RemoteSegment {
                    name: name.clone(),
                    base_offset: end.index.offsets.start,
                    end_offset: end.index.offsets.end,
                    bytes: chunks().map(|chunk| u64::from(chunk.bytes)).sum(),
                    max_timestamp: chunks().map(|chunk| chunk.max_timestamp).max().unwrap_or(-1),
                    age_timestamp: end.age_timestamp,
                    has_producers: end.producers.is_some(),
                });
                put(keys.index(name), end.index.encode());
                if let Some(bytes) = end.producers {
                    put(keys.producers(name), bytes);
                }
            }
            Err(error) => self.fail(context, TierProblem::Local(error)),
        }
        puts
    }
}

/// How a replica's log relates to a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManifestRelation {
    /// The log continues the records in the bucket.
    Agrees,
    /// The log ends before the manifest does.
    Behind,
    /// The log has another record at the manifest's last offset.
    Diverged,
}

/// A [`TieringState`] with all that it works on during one call.
pub(super) struct TieringReplica<'a, M: ChunkAllocator> {
    pub tier: &'a mut TieringState,
    pub context: &'a TierContext,
    pub log: &'a mut Log<M>,
    pub high_watermark: i64,
    pub out: &'a mut Vec<TierCommand>,
}

impl<M: ChunkAllocator> TieringReplica<'_, M> {
    /// Whether a new task may begin.
    pub fn is_free(&mut self) -> bool {
        self.tier.is_new = false;
        matches!(self.tier.task, TierTask::None)
            && self.tier.resumes_ms <= self.context.now_ms
            && !self.log.is_failed()
    }

    pub fn ask(&mut self, task: TierTask, request: BucketRequest) {
        self.tier.task = task;
        self.out.push(TierCommand::Ask(self.tier.ticket(), request));
    }

    pub fn begin_reading(&mut self) {
        let reader = ManifestReader::new(self.tier.keys.clone(), self.tier.manifest.as_deref());
        let request = reader.request();
        self.ask(TierTask::ReadManifest(reader), request);
    }

    /// Takes an answer for `reader`, and sends its next request if it needs one.
    ///
    /// # Errors
    /// The manifest is unreadable, of a later generation, or marked as not restored.
    pub fn read_on(
        &mut self,
        mut reader: ManifestReader,
        response: BucketResult,
    ) -> Result<ManifestRead, TierProblem> {
        let read = reader.answered(response)?;
        match &read {
            ManifestRead::More => {
                let request = reader.request();
                self.ask(TierTask::ReadManifest(reader), request);
            }
            ManifestRead::Found(found, _) if found.generation > self.context.generation => {
                return Err(TierProblem::Restored);
            }
            ManifestRead::Found(found, _) if found.metadata_offset == manifest::NOT_RESTORED => {
                return Err(TierProblem::NotRestored(self.tier.keys.prefix()));
            }
            ManifestRead::Found(..) | ManifestRead::Missing => {}
        }
        Ok(read)
    }

    /// Two logs that have the same leader epoch at an offset are equal up to that offset.
    pub fn relation(&self, manifest: &Manifest) -> ManifestRelation {
        let own = self.log.epochs().epoch_for_offset(manifest.end_offset - 1);
        match own.zip(manifest.last_epoch()) {
            _ if self.log.end_offset() < manifest.end_offset => ManifestRelation::Behind,
            Some((own, last)) if own != last => ManifestRelation::Diverged,
            _ => ManifestRelation::Agrees,
        }
    }

    /// Decodes the answer to a request for the index of `segment`.
    ///
    /// # Errors
    /// The request has failed, or the index is missing or cannot be decoded.
    pub fn index_in(
        &self,
        segment: &RemoteSegment,
        response: BucketResult,
    ) -> Result<RemoteIndex, TierProblem> {
        let offsets = segment.base_offset..segment.end_offset;
        let index =
            object_in(response)?.and_then(|(bytes, _)| RemoteIndex::decode(offsets, &bytes));
        index.ok_or_else(|| TierProblem::Unreadable(self.tier.keys.index(&segment.name)))
    }

    /// Asks for the producer snapshot at the end of `manifest`. Returns false if it has none.
    pub fn ask_for_producers(&mut self, manifest: &Manifest) -> bool {
        let last = manifest.segments().next_back().filter(|last| last.has_producers);
        let key = last.map(|last| self.tier.keys.producers(&last.name));
        key.map(|key| self.ask(TierTask::ReadProducers, BucketRequest::get(key))).is_some()
    }

    /// Has the log replaced with one that continues `manifest`. This `TieringState` ends with the
    /// old log.
    pub fn resume_after(&mut self, manifest: &Manifest, producers: Option<Vec<u8>>) {
        let offsets = manifest.log_start..manifest.end_offset;
        let resume = RemoteLogState { offsets, epochs: manifest.epoch_cache(), producers };
        self.out.push(TierCommand::Resume(Arc::new(resume)));
        self.tier.pause(self.context);
    }

    /// Writes `manifest` as the successor of the version in `condition`.
    pub fn write(&mut self, mut manifest: Manifest, gone: Vec<String>, condition: PutCondition) {
        manifest.generation = self.context.generation;
        manifest.leader_epoch = self.tier.role.leader_epoch;
        manifest.counter = manifest.counter.wrapping_add(1);
        manifest.metadata_offset = self.context.metadata_offset;
        let key = self.tier.keys.manifest();
        let bytes = manifest::encode(&manifest);
        self.ask(
            TierTask::WriteManifest(manifest.into(), gone),
            BucketRequest::Put { key, bytes, condition },
        );
    }
}

/// The producer snapshot in `response`, or `None` if the object is missing or damaged.
pub(super) fn producers_in(response: BucketResult) -> Result<Option<Vec<u8>>, TierProblem> {
    let bytes = object_in(response)?.map(|(bytes, _)| bytes);
    Ok(bytes.filter(|bytes| ProducerTable::decode_snapshot(bytes, 1).is_ok()))
}
