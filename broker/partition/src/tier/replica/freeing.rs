//! Rule T3: how leaders and followers free their disks.
//!
//! Hours may pass between the upload of a segment and the end of its local retention, and a
//! lifecycle rule or a person may delete objects meanwhile. So each replica checks a segment just
//! before it deletes its own copy: it reads the index, and lists the parts that the index names.
//! Nothing is remembered for long, so a restart or an election cannot undo this protection.

use std::collections::BTreeSet;

use ringlog_storage::ChunkAllocator;

use super::problem::TierProblem;
use super::state::{
    PAUSE_MS_MIN, RemoteSegmentCheck, TierCommand, TierFailure, TierRequestPurpose,
    TierRequestTicket, TieringReplica,
};
use crate::tier::bucket::{BucketRequest, BucketResponse, BucketResult};
use crate::tier::manifest::Manifest;

impl<M: ChunkAllocator> TieringReplica<'_, M> {
    /// Deletes the local segments that have passed their local retention and are checked, and
    /// begins the next check. `manifest` must agree with the log. Returns whether any were deleted.
    pub(super) fn free_local(&mut self, manifest: &Manifest) -> bool {
        let context = self.context;
        let committed = self.high_watermark;
        let uploaded = manifest.end_offset;
        let Some(excess) = self.log.local_excess(context.wall_time, uploaded.min(committed)) else {
            self.tier.checks.forget();
            return false;
        };
        let checks = &self.tier.checks;
        let from = checks.passed_below.max(self.log.local_start_offset());
        let unchecked = manifest.segments_from(from).next().filter(|it| it.base_offset < excess);
        if let Some(segment) = unchecked
            && checks.in_flight.is_none()
            && checks.resumes_ms <= context.now_ms
        {
            let ticket =
                TierRequestTicket { purpose: TierRequestPurpose::Check, ..self.tier.ticket() };
            let request = BucketRequest::get(self.tier.keys.index(&segment.name));
            self.ask_for_check(
                RemoteSegmentCheck { ticket, segment: segment.clone(), parts: None },
                request,
            );
        }
        let checked = unchecked.map_or(excess, |it| it.base_offset);
        let has_freed = self.log.free_local(context.wall_time, checked);
        self.tier.checks.problem.take_if(|_| has_freed);
        has_freed
    }

    fn ask_for_check(&mut self, check: RemoteSegmentCheck, request: BucketRequest) {
        self.out.push(TierCommand::Ask(check.ticket, request));
        self.tier.checks.in_flight = Some(check);
    }

    /// Takes the answer to a request of a check. A failure stops no upload.
    pub(super) fn check_answered(&mut self, ticket: TierRequestTicket, response: BucketResult) {
        if let Some(check) = self.tier.checks.in_flight.take_if(|it| it.ticket == ticket)
            && let Err(problem) = self.continue_check(check, response)
        {
            let checks = &mut self.tier.checks;
            let now_ms = self.context.now_ms;
            let since_ms = checks.problem.take().map_or(now_ms, |it| it.since_ms);
            let pause_ms = (now_ms - since_ms).max(PAUSE_MS_MIN).min(self.context.interval_ms);
            checks.problem = Some(TierFailure { problem, since_ms });
            checks.resumes_ms = now_ms + pause_ms;
            // The failure may last for days, and the earlier results would be outdated by then.
            checks.passed_below = 0;
        }
    }

    fn continue_check(
        &mut self,
        check: RemoteSegmentCheck,
        response: BucketResult,
    ) -> Result<(), TierProblem> {
        let keys = &self.tier.keys;
        let name = &check.segment.name;
        let prefix = keys.folder(name);
        let Some(parts) = check.parts else {
            let index = self.index_in(&check.segment, response)?;
            let parts = Some(index.chunks.last().map_or(0, |last| last.part.saturating_add(1)));
            self.ask_for_check(
                RemoteSegmentCheck { parts, ..check },
                BucketRequest::List { prefix },
            );
            return Ok(());
        };
        let BucketResponse::Names(entries) = response? else {
            unreachable!("a listing gives names")
        };
        let listed = BTreeSet::from_iter(entries.iter().map(|entry| format!("{prefix}{entry}")));
        let mut needed = (0..parts).map(|number| keys.part(name, number));
        if let Some(key) = needed.find(|key| !listed.contains(key)) {
            return Err(TierProblem::Unreadable(key));
        }
        self.tier.checks.passed_below = check.segment.end_offset;
        Ok(())
    }
}
