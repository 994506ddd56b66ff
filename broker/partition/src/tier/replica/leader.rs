//! A leader claims the manifest, uploads segments, expires them, and deletes orphans.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_storage::ChunkAllocator;
use ringlog_storage::transaction::{AbortedTxn, TxnMarker};

use super::problem::TierProblem;
use super::state::{
    ManifestReconciliation, ManifestRelation, TierCommand, TierRequestPurpose, TierRequestTicket,
    TierTask, TieringReplica, UploadProgress, producers_in,
};
use crate::tier::bucket::{
    BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};
use crate::tier::layout;
use crate::tier::manifest::{self, Manifest, ManifestPage};
use crate::tier::reader::ManifestRead;
use crate::tier::settings::{SECOND_SWEEP_INTERVALS, SWEEP_INTERVALS};

/// The most missing keys that a leader remembers for the log and `/health`.
const MISSING_KEYS_MAX: usize = 8;

impl<M: ChunkAllocator> TieringReplica<'_, M> {
    pub(super) fn poll_leader(&mut self) {
        let claimed = self.tier.manifest.clone().zip(self.tier.claim.clone());
        let claimed = claimed.filter(|_| self.tier.reconciliation == ManifestReconciliation::Done);
        if let Some((manifest, _)) = &claimed {
            self.log.advance_log_start(manifest.log_start.min(self.high_watermark));
            self.free_local(manifest);
            self.log.roll_for_upload(self.context.wall_time, self.high_watermark);
        }
        if !self.tier.deletions.is_in_flight
            && let Some(name) = self.tier.deletions.names.pop_front()
        {
            self.tier.deletions.is_in_flight = true;
            let ticket =
                TierRequestTicket { purpose: TierRequestPurpose::Deletion, ..self.tier.ticket() };
            let prefix = self.tier.keys.folder(&name);
            self.out.push(TierCommand::Ask(ticket, BucketRequest::DeleteAll { prefix }));
        }
        match claimed {
            _ if !self.is_free()
                || matches!(self.tier.reconciliation, ManifestReconciliation::Finishing(_)) => {}
            Some((manifest, version)) => self.begin_task(&manifest, version),
            None => self.begin_reading(),
        }
    }

    /// Begins the most urgent task of a leader that has claimed `manifest`.
    fn begin_task(&mut self, manifest: &Manifest, version: ObjectVersion) {
        let context = self.context;
        let epoch = self.tier.role.leader_epoch;
        let log_start = self.log.log_start_offset().max(self.expired_below(manifest));
        let stable = self.log.last_stable_offset(self.high_watermark);
        let is_paused = self.log.config().tiering.is_none_or(|tiering| tiering.is_paused);
        if self.tier.uploaded.is_some() || log_start > manifest.log_start {
            self.write_changes(manifest.clone(), log_start, PutCondition::Unchanged(version));
        } else if self.tier.deletions.next_sweep_ms <= context.now_ms {
            let request = BucketRequest::List { prefix: self.tier.keys.prefix() };
            self.ask(TierTask::ListOrphans(context.now_ms), request);
        } else if manifest.recent.len() > context.page_segments {
            let segments = &manifest.recent[..context.page_segments];
            let name = layout::new_name(segments[0].base_offset, epoch, context.random);
            let request =
                BucketRequest::put(self.tier.keys.page(&name), manifest::encode(segments));
            self.ask(TierTask::WritePage(ManifestPage::new(name, segments.into())), request);
        } else if !is_paused && let Some(upload) = self.log.plan_upload(manifest.end_offset, stable)
        {
            let name = layout::new_name(manifest.end_offset, epoch, context.random);
            let upload = Some(Box::new(upload));
            let uploading = UploadProgress { name, upload, puts_in_flight: 0, segment: None };
            self.tier.task = TierTask::Upload(Box::new(uploading));
        } else {
            self.tier.note_progress();
        }
    }

    /// The offset below which `retention.*` lets the segments expire, once in each task interval.
    fn expired_below(&mut self, manifest: &Manifest) -> i64 {
        let config = self.log.config();
        if self.context.now_ms < self.tier.next_expiry_ms || !config.cleanup.delete {
            return manifest.log_start;
        }
        self.tier.next_expiry_ms = self.context.now_ms + self.context.interval_ms;
        // A local segment that is partly uploaded does not count, so that no byte counts twice
        // (KAFKA-20732).
        let mut bytes = manifest.bytes() + self.log.bytes_from(manifest.end_offset);
        let expired = manifest.segments().take_while(|segment| {
            bytes -= segment.bytes;
            let age_ms = self.context.wall_time.millis().saturating_sub(segment.age_timestamp);
            config.retention.bytes.is_some_and(|limit| bytes >= limit)
                || config.retention.ms.is_some_and(|limit| age_ms > limit)
        });
        expired.last().map_or(manifest.log_start, |last| last.end_offset)
    }

    /// Writes a manifest that agrees with the log, with the uploaded segment and `log_start`.
    fn write_changes(&mut self, mut manifest: Manifest, log_start: i64, condition: PutCondition) {
        // If the segment does not fit, an earlier put has added it already, or it is an orphan.
        self.tier.uploaded.take_if(|segment| segment.base_offset != manifest.end_offset);
        if let Some(segment) = self.tier.uploaded.clone() {
            manifest.push(segment, self.log.epochs());
        }
        let gone = manifest.advance_log_start(log_start);
        self.write(manifest, gone, condition);
    }

    pub(super) fn continue_leader(
        &mut self,
        task: TierTask,
        response: BucketResult,
    ) -> Result<(), TierProblem> {
        match (task, response) {
            (TierTask::ReadManifest(reader), response) => match self.read_on(reader, response)? {
                ManifestRead::More => {}
                ManifestRead::Missing if self.log.starts_remotely() => {
                    return Err(TierProblem::NoManifest);
                }
                ManifestRead::Missing => self.ask(
                    TierTask::ProveEmpty,
                    BucketRequest::List { prefix: self.tier.keys.prefix() },
                ),
                ManifestRead::Found(manifest, version) => self.claim(manifest, version)?,
            },
            (TierTask::ProveEmpty, Ok(BucketResponse::Names(names))) => {
                if names.iter().any(|entry| layout::parse_folder(entry).is_some()) {
                    return Err(TierProblem::NoManifest);
                }
                let manifest = Manifest::starting_at(self.log.local_start_offset());
                self.write(manifest, Vec::new(), PutCondition::Absent);
            }
            (TierTask::WriteManifest(manifest, gone), Ok(BucketResponse::Stored(version))) => {
                self.written(Arc::from(manifest), version, gone)
            }
            (TierTask::WritePage(page), Ok(_)) => {
                if let Some((manifest, version)) =
                    self.tier.manifest.clone().zip(self.tier.claim.clone())
                {
                    let mut manifest = Manifest::clone(&manifest);
                    manifest.recent.drain(..page.segments.len());
                    manifest.pages.push(page);
                    self.write(manifest, Vec::new(), PutCondition::Unchanged(version));
                }
            }
            (TierTask::ListOrphans(asked_ms), Ok(BucketResponse::Names(names))) => {
                if !names.iter().any(|entry| entry == layout::MANIFEST) {
                    return Err(TierProblem::NoManifest);
                }
                self.sweep(&names, asked_ms)
            }
            (TierTask::ListOrphans(_), Err(error)) => {
                self.tier.postpone_deletions(self.context, error)
            }
            (TierTask::Upload(mut uploading), Ok(_)) => {
                uploading.puts_in_flight -= 1;
                if uploading.puts_in_flight == 0 && uploading.segment.is_some() {
                    self.tier.uploaded = uploading.segment;
                } else {
                    self.tier.task = TierTask::Upload(uploading);
                }
            }
            (TierTask::ReadProducers, response) => {
                // A partition without its producers is better than one that stays offline.
                let producers = producers_in(response)?;
                let manifest = self.tier.manifest.clone();
                if let Some(manifest) = manifest
                    && self.is_reconciling()
                {
                    self.resume_after(&manifest, producers);
                } else {
                    self.tier.claim = None;
                }
            }
            (TierTask::ReadIndex, response) => self.read_outcomes(response)?,
            (_, Err(error)) => return Err(error.into()),
            (task, Ok(_)) => unreachable!("the bucket's response does not fit {task:?}"),
        }
        Ok(())
    }

    fn is_reconciling(&self) -> bool {
        matches!(
            self.tier.reconciliation,
            ManifestReconciliation::Required | ManifestReconciliation::BestEffort
        )
    }

    /// Rule T1: writes this leader's epoch into the manifest that it has just read.
    fn claim(&mut self, manifest: Manifest, version: ObjectVersion) -> Result<(), TierProblem> {
        // Readers may use the manifest even if this leader may not change it.
        self.tier.manifest = Some(Arc::new(manifest.clone()));
        if manifest.leader_epoch > self.tier.role.leader_epoch {
            return Err(TierProblem::Superseded(manifest.leader_epoch));
        }
        if manifest.was_given_up && manifest.end_offset == manifest.log_start {
            // A janitor may be deleting the objects of an upload from before this claim.
            self.tier.uploaded = None;
        }
        let condition = PutCondition::Unchanged(version);
        if self.relation(&manifest) != ManifestRelation::Agrees {
            // A leader has served since the last claim, so this log may have acknowledged records
            // that are newer than the bucket's. Nothing may replace those.
            let last_epoch = self.log.epochs().epoch_for_offset(self.log.end_offset() - 1);
            if !self.is_reconciling() || last_epoch > Some(manifest.leader_epoch) {
                return Err(TierProblem::Diverged(manifest.end_offset));
            }
            // The log is known to be wrong now, so it must not serve even if the bucket fails.
            self.tier.reconciliation = ManifestReconciliation::Required;
            self.write(manifest, Vec::new(), condition);
            return Ok(());
        }
        let mut log_start = self.log.log_start_offset();
        let local_start = self.log.local_start_offset();
        if manifest.end_offset.max(log_start) < local_start {
            // Either the records in between are lost, or they were deleted while the topic was not
            // tiered.
            if self.log.starts_remotely() && !manifest.was_given_up {
                return Err(TierProblem::Gap(manifest.end_offset));
            }
            log_start = local_start;
        }
        self.write_changes(manifest, log_start, condition);
        Ok(())
    }

    fn written(&mut self, manifest: Arc<Manifest>, version: ObjectVersion, gone: Vec<String>) {
        if self.tier.claim.replace(version).is_none() {
            let deletions = &mut self.tier.deletions;
            deletions.next_sweep_ms = i64::MIN;
            deletions.settled_ms =
                self.context.now_ms + SECOND_SWEEP_INTERVALS * self.context.interval_ms;
        }
        if self.tier.uploaded.take().is_some() {
            self.tier.note_progress();
        }
        self.tier.deletions.names.extend(gone);
        self.tier.manifest = Some(Arc::clone(&manifest));
        if self.is_reconciling() {
            self.reconcile(&manifest);
        }
    }

    /// Rule T4. No earlier leader can change the claimed `manifest` any more.
    fn reconcile(&mut self, manifest: &Manifest) {
        if self.relation(manifest) != ManifestRelation::Agrees {
            if !self.ask_for_producers(manifest) {
                self.resume_after(manifest, None);
            }
            return;
        }
        // All transactions in the bucket had ended before their upload. If one of them is open in
        // this log, its marker is lost.
        let open = self.log.producers().first_unstable_offset();
        match manifest.segments().next_back() {
            Some(last) if open.is_some_and(|first| first < manifest.end_offset) => {
                self.ask(TierTask::ReadIndex, BucketRequest::get(self.tier.keys.index(&last.name)))
            }
            _ => self.tier.reconciliation = ManifestReconciliation::Finishing(Vec::new()),
        }
    }

    fn read_outcomes(&mut self, response: BucketResult) -> Result<(), TierProblem> {
        let manifest = self.tier.manifest.clone().filter(|_| self.is_reconciling());
        let Some(last) = manifest.as_ref().and_then(|it| it.segments().next_back()) else {
            return Ok(());
        };
        let index = self.index_in(last, response)?;
        let producers = self.log.producers();
        let lost = producers.open_transactions().filter(|(first, _)| *first < last.end_offset);
        let markers = lost.filter_map(|(first_offset, producer_id)| {
            let entry = producers.get(producer_id)?;
            let is_this = |it: &AbortedTxn| {
                it.producer_id == producer_id && it.overlaps(first_offset, first_offset + 1)
            };
            Some(TxnMarker {
                producer_id,
                producer_epoch: entry.epoch,
                committed: !index.aborted.iter().any(is_this),
                coordinator_epoch: entry.coordinator_epoch.max(0),
            })
        });
        self.tier.reconciliation = ManifestReconciliation::Finishing(markers.collect());
        Ok(())
    }

    /// Rule T6. This leader's last put has succeeded, so no put of an earlier task can name one of
    /// the listed objects any more.
    fn sweep(&mut self, entries: &[String], listed_ms: i64) {
        let Some(manifest) = &self.tier.manifest else { return };
        let named = BTreeSet::from_iter(manifest.names());
        let epoch = self.tier.role.leader_epoch;
        let folders = entries.iter().filter_map(|entry| layout::parse_folder(entry));
        let orphans =
            folders.filter(|(name, its_epoch)| *its_epoch <= epoch && !named.contains(name));
        // Without this report, a loss would show only when somebody needs the records. By then the
        // bucket may have dropped their old versions.
        let missing = manifest.names_missing_in(entries).take(MISSING_KEYS_MAX);
        self.tier.missing = missing.map(|name| self.tier.keys.folder(name)).collect();
        let deletions = &mut self.tier.deletions;
        deletions.names = orphans.map(|(name, _)| name.to_string()).collect();
        deletions.problem.take_if(|_| deletions.names.is_empty());
        let is_whole = self.tier.missing.is_empty();
        let intervals = if is_whole { SWEEP_INTERVALS } else { SECOND_SWEEP_INTERVALS };
        deletions.next_sweep_ms = if listed_ms < deletions.settled_ms {
            deletions.settled_ms
        } else {
            listed_ms + intervals * self.context.interval_ms
        };
    }
}
