//! A follower only reads the bucket: to delete local segments (rule T3), to skip ahead (rule T5),
//! and for its consumers.

use std::sync::Arc;

use ringlog_storage::ChunkAllocator;

use super::problem::TierProblem;
use super::state::{ManifestRelation, TierTask, TieringReplica, producers_in};
use crate::tier::bucket::BucketResult;
use crate::tier::manifest::Manifest;
use crate::tier::reader::ManifestRead;

impl<M: ChunkAllocator> TieringReplica<'_, M> {
    pub(super) fn poll_follower(&mut self) {
        self.log.roll_for_upload(self.context.wall_time, self.high_watermark);
        if !self.is_free() {
            return;
        }
        let has_excess =
            self.log.local_excess(self.context.wall_time, self.high_watermark).is_some();
        if !has_excess {
            self.tier.checks.forget();
        }
        let wants_to_free = has_excess && self.tier.checks.in_flight.is_none();
        if wants_to_free || !self.tier.role.is_in_sync || self.tier.wants_manifest {
            self.begin_reading();
        } else if !has_excess {
            self.tier.note_progress();
        }
    }

    pub(super) fn continue_follower(
        &mut self,
        task: TierTask,
        response: BucketResult,
    ) -> Result<(), TierProblem> {
        match task {
            TierTask::ReadManifest(reader) => match self.read_on(reader, response)? {
                ManifestRead::More => return Ok(()),
                ManifestRead::Missing if self.log.starts_remotely() => {
                    return Err(TierProblem::NoManifest);
                }
                ManifestRead::Missing => self.tier.problem = None,
                ManifestRead::Found(manifest, _) => self.follow(&Arc::new(manifest)),
            },
            TierTask::ReadProducers => {
                // Without the producers, this replica could not recognise duplicates as a leader.
                let found = self.tier.manifest.clone().zip(producers_in(response)?);
                if let Some((manifest, producers)) = found.filter(|(it, _)| self.may_skip(it)) {
                    self.resume_after(&manifest, Some(producers));
                }
            }
            task => unreachable!("a follower never waits for {task:?}"),
        }
        self.tier.pause(self.context);
        Ok(())
    }

    fn follow(&mut self, manifest: &Arc<Manifest>) {
        let before = self.tier.manifest.replace(Arc::clone(manifest));
        self.tier.wants_manifest = false;
        self.tier.problem = None;
        self.free_as_follower();
        if before.is_none_or(|before| before.counter != manifest.counter) {
            self.tier.note_progress();
        }
        if self.may_skip(manifest) {
            self.ask_for_producers(manifest);
        }
    }

    /// Frees the disk. The caller has just read the manifest, or checked one of its segments.
    pub(super) fn free_as_follower(&mut self) {
        if let Some(manifest) = self.tier.manifest.clone()
            && self.relation(&manifest) == ManifestRelation::Agrees
            && self.free_local(&manifest)
        {
            self.tier.note_progress();
        }
    }

    /// Only the present leader's claim proves that its log continues the bucket's. Without that
    /// proof, the leader might have the follower truncate again after each skip.
    fn may_skip(&self, manifest: &Manifest) -> bool {
        self.relation(manifest) == ManifestRelation::Behind
            && !self.tier.role.is_in_sync
            && manifest.leader_epoch == self.tier.role.leader_epoch
            && self.lacks_more_than_it_has(manifest)
    }

    /// A skip discards all local segments. Without this condition, a rolling restart could empty
    /// the disks, and consumers of recent records would have to read them from the bucket.
    fn lacks_more_than_it_has(&self, manifest: &Manifest) -> bool {
        manifest.bytes_from(self.log.end_offset()) > self.log.size_bytes()
    }
}
