//! The rules by which the leader of a mirror's partition copies its source.
//! `broker/docs/reference/mirroring.md` explains them, and `node/mirroring` carries the requests.
//!
//! The leader fetches like a consumer that reads uncommitted records, and appends the batches as
//! they are. The end of its log is its only position, so a new leader needs nothing from the old.
//!
//! ```text
//! ReadingLastBatch ─► Verifying ─► Copying ─► FindingStart ─► Seeking
//!                         ▲           │ ▲                        │
//!                         └─ an error ┘ └────────────────────────┘
//! ```
//!
//! Invariants:
//! - A batch is appended only if the source is known to continue this log. After every error and
//!   every pause, the source has to show that it still has the copy's last batch.
//! - The copy's start follows that of a source which continues it. No other answer removes a
//!   record. The log restarts at a later offset only if it has never begun, or if the operator has
//!   allowed that.
//! - The copy has no gap that the source did not have, and misses no marker. Where compaction may
//!   hide a missed tombstone or another history, the report asks the agent for a comparison.
//! - A copy that has diverged appends nothing until the operator says so.

mod batches;
mod problem;

use ringlog_ids::WallTime;
use ringlog_metadata::mirror::{
    CompleteAt, Divergence, EPOCH_GAP_MIN, MirrorTopic, PartitionReport,
};
use ringlog_storage::{AppendError, ChunkAllocator};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::PartitionDataView;
use ringlog_wire::batch::{Batch, BatchHeader};

use self::batches::{Comparison, OFFSET_MAX, SourceEntry, compare, missing_records, next_entry};
pub use self::problem::MirrorProblem;
use crate::replica::Partition;

/// After this many milliseconds without a fetch, a source that is asked by the topic's name has to
/// show the last batch again. It could have replaced the topic meanwhile.
pub const TRUST_MS: i64 = 2000;
/// A transient problem is reported once it has lasted this many milliseconds. That is longer than
/// Kafka needs to replace a leader that has died.
const PATIENCE_MS: i64 = 20_000;
/// For how many milliseconds a source may send nothing before its end. Kafka answers without
/// records after 500 while it reads a bucket. A later batch takes the report back.
const SILENCE_MS_MAX: i64 = 10_000;

/// What the leader needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// The header of the batch at this offset of its own log, for [`PartitionCopier::own_batch`].
    OwnBatch(i64),
    /// The source's batches, for [`PartitionCopier::fetched`].
    Records {
        /// The first offset.
        offset: i64,
        /// The epoch that the source must have before that offset (KIP-595), or -1.
        last_epoch: i32,
    },
    /// The source's log start offset, for [`PartitionCopier::found_start`].
    LogStart,
    /// Nothing until the replicas have stored more of what was copied.
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyStep {
    /// A new leader reads the last batch of its log.
    ReadingLastBatch,
    /// The source is asked for the batch that has the copy's last offset.
    Verifying,
    /// The source is asked for the batches after the copy's end. `last_epoch` is -1 unless the last
    /// batch could not be compared, so that only the leader epochs can show a divergence.
    Copying { last_epoch: i32 },
    /// The source has found this offset out of range.
    FindingStart { refused: i64 },
    /// The source cannot continue the copy before this offset, which lies after the copy's end.
    Seeking { offset: i64 },
}

/// The time at which a call happens.
#[derive(Clone, Copy, Debug)]
pub struct CopyTime {
    /// Milliseconds of the steady clock.
    pub steady_ms: i64,
    /// The wall clock.
    pub wall: WallTime,
}

/// The state of copying one partition. It lasts for as long as one leader has the log open.
#[derive(Debug)]
pub struct PartitionCopier {
    step: CopyStep,
    last_batch: Option<BatchHeader>,
    /// Whether the source has confirmed this copy since the last problem.
    is_attached: bool,
    /// The source's high watermark in its last answer.
    source_end: Option<i64>,
    /// A high watermark of the source that the copy has yet to reach, with the time at which it was
    /// asked for. A busy partition never has everything, but it reaches each of these.
    goal: Option<(i64, WallTime)>,
    /// Present once this leader has reached a goal.
    complete_at: Option<CompleteAt>,
    /// When the source has last answered, on the steady clock.
    answered_ms: i64,
    /// Where the log ended before the last answer was appended.
    previous_end: i64,
    /// The highest log start offset that the source has had while it continued the copy.
    source_start: i64,
    /// Whether the source's last answer had the copy's last batch, and no room for another.
    is_just_verified: bool,
    /// See [`PartitionReport::unbroken_since_ms`].
    unbroken_since_ms: i64,
    /// Whether the copy has gone on after a break with records of its own, and is still behind.
    has_resumed: bool,
    /// See [`PartitionReport::needs_comparison`].
    needs_comparison: bool,
    /// A divergence that this leader has found, until the metadata has it.
    unsaved_divergence: Option<Divergence>,
    /// Since when, on the steady clock, the source sends nothing although it ends after the copy.
    silent_since_ms: Option<i64>,
    problem: Option<MirrorProblem>,
    /// When the problems began, on the steady clock. Only progress ends them, because a source can
    /// show the last batch between any two failures of the next one.
    failing_since_ms: Option<i64>,
}

/// What the copier works on.
pub struct CopyTarget<'a, M: ChunkAllocator> {
    /// The leader.
    pub partition: &'a mut Partition<M>,
    /// The topic's state in the metadata.
    pub topic: &'a MirrorTopic,
    /// The present time.
    pub now: CopyTime,
}

impl PartitionCopier {
    /// The state of a new leader.
    pub fn new<M: ChunkAllocator>(partition: &Partition<M>) -> PartitionCopier {
        let has_records = partition.log.log_start_offset() < partition.log.end_offset();
        PartitionCopier {
            step: if has_records { CopyStep::ReadingLastBatch } else { by_epoch(partition) },
            last_batch: None,
            is_attached: false,
            source_end: None,
            goal: None,
            complete_at: None,
            answered_ms: 0,
            previous_end: 0,
            source_start: 0,
            is_just_verified: false,
            unbroken_since_ms: 0,
            has_resumed: false,
            needs_comparison: false,
            unsaved_divergence: None,
            silent_since_ms: None,
            problem: None,
            failing_since_ms: None,
        }
    }

    /// What to ask now. `names_topic_id` says whether the fetch has the id of the source's topic.
    pub fn question<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        steady_ms: i64,
        names_topic_id: bool,
    ) -> Question {
        // Two answers may be unreplicated, so that the source sends one while the other is stored.
        if partition.high_watermark() < self.previous_end
            || partition.log.has_many_unsealed_segments()
            || partition.log.is_failed()
            || partition.requested_truncation().is_some()
        {
            return Question::Wait;
        }
        let is_trusted = self.step == CopyStep::Copying { last_epoch: -1 };
        // Under a limit for the rate, the pause after each large batch exceeds the time of trust.
        // The copy would then fetch its last batch for ever.
        let may_be_replaced = !names_topic_id && !self.is_just_verified;
        if is_trusted && may_be_replaced && steady_ms - self.answered_ms > TRUST_MS {
            self.doubt(partition);
        }
        self.pending(partition)
    }

    /// The question of the present step.
    fn pending<M: ChunkAllocator>(&self, partition: &Partition<M>) -> Question {
        let end = partition.log.end_offset();
        match self.step {
            CopyStep::ReadingLastBatch => Question::OwnBatch(end - 1),
            CopyStep::Verifying => Question::Records { offset: end - 1, last_epoch: -1 },
            CopyStep::Copying { last_epoch } => Question::Records { offset: end, last_epoch },
            CopyStep::FindingStart { .. } => Question::LogStart,
            CopyStep::Seeking { offset } => Question::Records { offset, last_epoch: -1 },
        }
    }

    /// Has the source prove again that it continues the copy.
    fn doubt<M: ChunkAllocator>(&mut self, partition: &Partition<M>) {
        self.step = match (self.step, self.last_batch) {
            (CopyStep::ReadingLastBatch, _) => CopyStep::ReadingLastBatch,
            (_, Some(_)) => CopyStep::Verifying,
            (_, None) => by_epoch(partition),
        };
    }

    /// Notes a break, after which the source may have another history.
    pub fn detach<M: ChunkAllocator>(&mut self, partition: &Partition<M>) {
        self.doubt(partition);
        self.is_attached = false;
        self.goal = None;
        self.silent_since_ms = None;
    }

    /// Why the partition `index` of this topic asks its source nothing, if it has diverged.
    pub fn divergence(&self, topic: &MirrorTopic, index: i32) -> Option<Divergence> {
        topic.divergence(index).or(self.unsaved_divergence).filter(|_| topic.phase.copies())
    }

    /// Takes the topic's new state. Once that has the divergence, only the operator ends it.
    pub fn reconfigure<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        topic: &MirrorTopic,
    ) {
        if topic.divergence(partition.index).is_some() {
            self.detach(partition);
            self.unsaved_divergence = None;
            self.problem = None;
            self.failing_since_ms = None;
        }
    }

    /// Takes the answer to [`Question::OwnBatch`]. It is `None` if the log no longer has the batch.
    pub fn own_batch<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        header: Option<BatchHeader>,
    ) {
        if self.step == CopyStep::ReadingLastBatch {
            self.last_batch = header.filter(|it| it.next_offset() == partition.log.end_offset());
            self.step = CopyStep::Verifying;
            self.doubt(partition);
        }
    }

    /// Notes a problem, also one that this state machine has returned. The caller asks again later.
    pub fn failed<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        steady_ms: i64,
        problem: MirrorProblem,
    ) {
        self.detach(partition);
        self.unsaved_divergence = self.unsaved_divergence.or(problem.divergence());
        self.failing_since_ms.get_or_insert(steady_ms);
        // A lost connection must not hide that the source has lost records.
        let is_lasting = self.problem.as_ref().is_some_and(|present| !present.is_transient());
        if !is_lasting || !problem.is_transient() {
            self.problem = Some(problem);
        }
    }

    /// Notes that the source has had room for the next batch, and has sent none.
    pub fn found_nothing<M: ChunkAllocator>(&mut self, partition: &Partition<M>, steady_ms: i64) {
        let is_asking = self.is_attached && matches!(self.step, CopyStep::Copying { .. });
        if is_asking && self.source_end > Some(partition.log.end_offset()) {
            self.silent_since_ms.get_or_insert(steady_ms);
            self.failing_since_ms = None;
        }
    }

    /// Takes the answer to [`Question::LogStart`].
    ///
    /// # Errors
    /// The source does not continue the copy.
    pub fn found_start<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        start: i64,
    ) -> Result<(), MirrorProblem> {
        let CopyStep::FindingStart { refused } = self.step else { return Ok(()) };
        if !(0..OFFSET_MAX).contains(&start) {
            return Err(MirrorProblem::Refused(ErrorCode::OffsetNotAvailable));
        }
        if refused >= start {
            // So the offset lies after the source's end, or the source does not know the epoch.
            return Err(MirrorProblem::Truncated);
        }
        self.step = if start <= partition.log.end_offset() {
            // The source has deleted the copy's last batch, but nothing after it.
            by_epoch(partition)
        } else {
            CopyStep::Seeking { offset: start }
        };
        Ok(())
    }

    /// Takes the answer to the [`Question::Records`] for `offset`, which was sent at `asked_at`.
    ///
    /// # Errors
    /// Why the copy does not go on. The batches before a refused one stay in the log.
    pub fn fetched<M: ChunkAllocator>(
        &mut self,
        target: &mut CopyTarget<'_, M>,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        (offset, asked_at): (i64, WallTime),
        answer: &PartitionDataView<'_>,
    ) -> Result<(), MirrorProblem> {
        let is_awaited = matches!(
            self.pending(target.partition),
            Question::Records { offset: wanted, .. } if wanted == offset
        );
        // A response may have been on its way when the promotion began.
        let has_diverged = self.divergence(target.topic, target.partition.index).is_some();
        if !is_awaited || has_diverged || !target.topic.phase.copies() {
            return Ok(());
        }
        match answer.error_code {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                self.step = CopyStep::FindingStart { refused: offset };
                return Ok(());
            }
            code => return Err(MirrorProblem::of_code(code)),
        }
        if answer.diverging_epoch.is_some_and(|(epoch, end)| epoch >= 0 && end >= 0) {
            return Err(MirrorProblem::Truncated);
        }
        self.answered_ms = target.now.steady_ms;
        let source_end = Some(answer.high_watermark.clamp(0, OFFSET_MAX));
        if std::mem::replace(&mut self.source_end, source_end) != source_end {
            self.silent_since_ms = None;
        }

        let mut records = answer.records;
        let was_verifying = self.step == CopyStep::Verifying;
        let continues = match self.step {
            CopyStep::Verifying => self.verify(target.partition, &mut records)?,
            CopyStep::Seeking { offset } => self.seek(target, offset, &mut records)?,
            _ => true,
        };
        if !continues {
            return Ok(());
        }
        self.previous_end = target.partition.log.end_offset();
        if !self.is_attached {
            self.has_resumed = target.partition.log.log_start_offset() < self.previous_end;
            self.note_break(target.now);
            // Without the last batch, only the epochs speak for the source. A restore repeats them.
            self.needs_comparison |= self.has_resumed && !was_verifying;
        }
        self.append(target, memory, records)?;
        let end = target.partition.log.end_offset();
        if end > self.previous_end {
            // Kafka reads its high watermark before the records, which may so lie beyond it.
            self.source_end = self.source_end.max(Some(end));
            self.silent_since_ms = None;
        }
        self.check_source_end(target.partition)?;
        if end > self.previous_end || self.source_end == Some(end) {
            self.failing_since_ms = None;
        }
        self.is_just_verified = was_verifying && end == self.previous_end;
        // A start after the offset that was just served cannot be true.
        if answer.log_start_offset <= offset {
            self.source_start = self.source_start.max(answer.log_start_offset);
        }
        self.is_attached = true;
        self.problem = None;
        target
            .partition
            .set_behind_source(self.source_end > Some(target.partition.log.end_offset()));
        self.confirmed(target.partition, target.now.steady_ms, asked_at);
        Ok(())
    }

    /// Makes all earlier comparisons of the records void.
    fn note_break(&mut self, now: CopyTime) {
        self.unbroken_since_ms = now.wall.millis().max(self.unbroken_since_ms + 1);
    }

    /// Fails if the source ends before the copy does.
    fn check_source_end<M: ChunkAllocator>(
        &self,
        partition: &Partition<M>,
    ) -> Result<(), MirrorProblem> {
        if self.source_end < Some(partition.log.end_offset()) {
            // A new leader's high watermark is behind for a moment. If the source has really lost
            // records, its next batch shows that.
            return Err(MirrorProblem::Behind);
        }
        Ok(())
    }

    /// Compares the first batch of `records` with the copy's last one, and takes it away. Returns
    /// whether the remaining batches continue the copy.
    fn verify<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        records: &mut &[u8],
    ) -> Result<bool, MirrorProblem> {
        let own = self.last_batch.expect("this step has a batch to compare");
        let comparison = match next_entry(records)? {
            Some(SourceEntry::Batch(batch)) => {
                compare(&own, batch.header(), partition.log.config().cleanup.compact)
            }
            Some(SourceEntry::OldMessage(_)) => Comparison::Different,
            // The response had no room for this partition, or the source lacks the batch.
            None => return self.check_source_end(partition).map(|()| false),
        };
        self.step = match comparison {
            Comparison::Same => CopyStep::Copying { last_epoch: -1 },
            Comparison::Inconclusive => by_epoch(partition),
            Comparison::Different => return Err(MirrorProblem::Truncated),
        };
        Ok(comparison == Comparison::Same)
    }

    /// Looks for the source's first batch from `offset` on, and restarts the log there if that is
    /// allowed. Returns whether `records` continue the copy as it is.
    fn seek<M: ChunkAllocator>(
        &mut self,
        target: &mut CopyTarget<'_, M>,
        offset: i64,
        records: &mut &[u8],
    ) -> Result<bool, MirrorProblem> {
        let CopyTarget { partition, topic, .. } = target;
        let end = partition.log.end_offset();
        let first = match next_entry(&mut { *records })? {
            Some(SourceEntry::Batch(batch)) => batch.header().base_offset.min(offset),
            Some(SourceEntry::OldMessage(_)) => return Ok(true),
            None if self.source_end == Some(offset) => offset,
            None => return Ok(false),
        };
        if first <= end {
            // DeleteRecords has moved the source's start into the very batch that comes next.
            return Ok(true);
        }
        let has_begun = partition.index < topic.begun || partition.log.epochs().latest().is_some();
        if has_begun && !topic.skips_lost {
            return Err(MirrorProblem::Expired);
        }
        partition.restart_copy_at(first);
        Ok(false)
    }

    fn append<M: ChunkAllocator>(
        &mut self,
        target: &mut CopyTarget<'_, M>,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        mut records: &[u8],
    ) -> Result<(), MirrorProblem> {
        while let Some(entry) = next_entry(&mut records)? {
            let batch = match entry {
                SourceEntry::Batch(batch) => batch,
                SourceEntry::OldMessage(_) if !target.topic.skips_lost => {
                    return Err(MirrorProblem::OldFormat);
                }
                SourceEntry::OldMessage(last) => {
                    let offset = last.max(target.partition.log.end_offset()) + 1;
                    self.step = CopyStep::Seeking { offset };
                    continue;
                }
            };
            let log = &target.partition.log;
            if matches!(self.step, CopyStep::Seeking { .. })
                && batch.header().base_offset > log.end_offset()
            {
                // This is the first batch after the old messages.
                target.partition.restart_copy_at(batch.header().base_offset);
                break;
            }
            self.admit(target, batch.header())?;
            // A log's epochs must not fall. The CRC does not cover the epoch, so it may change.
            let previous = log.epochs().latest().map_or(0, |latest| latest.epoch);
            let partition_leader_epoch = batch.header().partition_leader_epoch.max(previous);
            let header = BatchHeader { partition_leader_epoch, ..*batch.header() };
            let batch = Batch::from_parts(header, batch.body());
            let is_empty = log.log_start_offset() == log.end_offset();
            let has_grown = log.end_offset() > self.previous_end;
            match target.partition.log.append_as_follower(target.now.wall, memory, &batch) {
                Ok(_) => {}
                Err(AppendError::UnexpectedOffset { expected, found })
                    if is_empty && found > expected =>
                {
                    // An empty segment cannot index a batch that lies so far after its start.
                    target.partition.restart_copy_at(header.base_offset);
                    break;
                }
                // The next fetch brings the rest again.
                Err(AppendError::NoMemory) if has_grown => break,
                Err(error) => return Err(MirrorProblem::NotStored(error.to_string())),
            }
            self.last_batch = Some(header);
            self.step = CopyStep::Copying { last_epoch: -1 };
        }
        Ok(())
    }

    /// Checks that a batch may follow the copy's last one.
    fn admit<M: ChunkAllocator>(
        &mut self,
        target: &CopyTarget<'_, M>,
        header: &BatchHeader,
    ) -> Result<(), MirrorProblem> {
        let Partition { log, leader_epoch, .. } = &*target.partition;
        if header.base_offset < log.end_offset() {
            return Err(MirrorProblem::Truncated);
        }
        if header.partition_leader_epoch > leader_epoch - EPOCH_GAP_MIN {
            return Err(MirrorProblem::BadBatch("its leader epoch is too near this cluster's"));
        }
        if header.has_producer_id() && !log.producers().may_take(header.producer_id) {
            return Err(MirrorProblem::BadBatch("too many transactions are open"));
        }
        // The source keeps a tombstone or a marker for `delete.retention.ms` after it was written.
        // Those that the copy lacks were written after the copy was last complete.
        let is_compacted = header.base_offset > log.end_offset() || missing_records(header) > 0;
        let has_records = log.log_start_offset() < log.end_offset();
        if is_compacted && has_records {
            let CompleteAt { time_ms, delete_retention_ms } = self.last_complete(target.topic);
            let kept_ms = delete_retention_ms.min(log.config().compaction.delete_retention_ms);
            let is_late = target.now.wall.millis() - time_ms > kept_ms;
            // A later COMMIT of the same producer would show aborted records to the consumers.
            if is_late && log.producers().open_transactions().next().is_some() {
                return Err(MirrorProblem::MissedMarkers);
            }
            // During a break, the source may have had a shorter `delete.retention.ms`.
            self.needs_comparison |= is_late || self.has_resumed;
            // It may also have one now that the agent has not seen, so no promotion trusts a gap.
            self.note_break(target.now);
        }
        Ok(())
    }

    fn last_complete(&self, topic: &MirrorTopic) -> CompleteAt {
        let own = self.complete_at.filter(|own| own.time_ms > topic.complete_at.time_ms);
        own.unwrap_or(topic.complete_at)
    }

    /// Notes that a fetch which was sent at `asked_at` has found the source's end where this state
    /// machine believes it to be. A fetch session says that by leaving the partition out.
    pub fn confirmed<M: ChunkAllocator>(
        &mut self,
        partition: &Partition<M>,
        answered_ms: i64,
        asked_at: WallTime,
    ) {
        let Some(source_end) = self.source_end.filter(|_| self.is_attached) else { return };
        self.answered_ms = self.answered_ms.max(answered_ms);
        self.is_just_verified &= source_end > partition.log.end_offset();
        // Only committed records count, because another leader may lack the others.
        let committed = partition.high_watermark();
        let newest = (source_end, asked_at);
        let older = self.goal.take_if(|(offset, _)| *offset <= committed);
        let reached = if source_end <= committed { Some(newest) } else { older };
        if let Some((_, time)) = reached {
            self.has_resumed &= source_end > committed;
            let delete_retention_ms = partition.log.config().compaction.delete_retention_ms;
            self.complete_at = Some(CompleteAt { time_ms: time.millis(), delete_retention_ms });
        }
        self.goal.get_or_insert(newest);
    }

    /// Whether [`PartitionCopier::maintain`] may have something to do.
    pub fn needs_maintenance<M: ChunkAllocator>(
        &self,
        partition: &Partition<M>,
        topic: &MirrorTopic,
    ) -> bool {
        self.source_start > partition.log.log_start_offset() || !topic.phase.copies()
    }

    /// Does the work that needs no answer of the source. Call it about once a second. Returns the
    /// producer id and the first offset of each transaction that it has aborted.
    pub fn maintain<M: ChunkAllocator>(
        &mut self,
        target: &mut CopyTarget<'_, M>,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
    ) -> Vec<(i64, i64)> {
        let partition = &mut *target.partition;
        if partition.requested_truncation().is_none() {
            partition.log.advance_log_start(self.source_start.min(partition.high_watermark()));
        }
        let mut aborted = Vec::new();
        if !target.topic.phase.copies() && partition.requested_truncation().is_none() {
            partition.set_behind_source(false);
            let result = partition.abort_copied_transactions(target.now.wall, memory, &mut aborted);
            self.problem = result.err().map(|error| MirrorProblem::NotStored(error.to_string()));
            let since_ms = self.failing_since_ms.unwrap_or(target.now.steady_ms);
            self.failing_since_ms = self.problem.is_some().then_some(since_ms);
        }
        aborted
    }

    /// The problem of the partition `index` that the operator should know of, at this time of the
    /// steady clock.
    pub fn problem(
        &self,
        topic: &MirrorTopic,
        index: i32,
        steady_ms: i64,
    ) -> Option<MirrorProblem> {
        if let Some(divergence) = self.divergence(topic, index) {
            return Some(MirrorProblem::of_divergence(divergence));
        }
        let has_lasted = steady_ms - self.failing_since_ms? >= PATIENCE_MS;
        self.problem.clone().filter(|problem| has_lasted || !problem.is_transient())
    }

    /// Describes the copy.
    pub fn report<M: ChunkAllocator>(
        &self,
        partition: &Partition<M>,
        topic: &MirrorTopic,
        now: CopyTime,
    ) -> PartitionReport {
        let log = &partition.log;
        let open_transactions = log.producers().open_transactions().count();
        let is_settled = partition.requested_truncation().is_none() && !log.is_failed();
        PartitionReport {
            mirror: topic.mirror.clone(),
            topic: partition.topic.name.to_string(),
            topic_id: partition.topic.id.to_string(),
            partition: partition.index,
            leader_epoch: partition.leader_epoch,
            start: log.log_start_offset(),
            end: partition.high_watermark(),
            source_end: self.source_end,
            complete_at_ms: self.complete_at.map(|complete| complete.time_ms),
            lag_ms: (now.wall.millis() - self.last_complete(topic).time_ms).max(0),
            is_attached: self.is_attached
                && is_settled
                && matches!(self.step, CopyStep::Copying { .. } | CopyStep::Verifying)
                && partition.is_confirmed_by_all(log.log_start_offset()),
            unbroken_since_ms: self.unbroken_since_ms,
            needs_comparison: self.needs_comparison,
            is_source_silent: self
                .silent_since_ms
                .is_some_and(|since_ms| self.answered_ms - since_ms >= SILENCE_MS_MAX),
            unsaved_divergence: self.unsaved_divergence,
            open_transactions,
            is_sealed: !topic.phase.copies()
                && is_settled
                && open_transactions == 0
                && partition.is_confirmed_by_all(log.end_offset()),
            problem: self.problem(topic, partition.index, now.steady_ms).map(|it| it.to_string()),
        }
    }
}

/// The step in which the source checks the copy's last epoch, if the copy has one.
fn by_epoch<M: ChunkAllocator>(partition: &Partition<M>) -> CopyStep {
    let last_epoch = partition.log.epochs().latest().map_or(-1, |latest| latest.epoch);
    CopyStep::Copying { last_epoch }
}
