//! Bounds the time that a shard spends on decompressing and compressing produced batches.
//!
//! *Work* is measured in decompressed bytes, times [`validate::effort`]. A batch that does not fit
//! into its request's [`REQUEST_WORK`] is checked on a helper thread.
//!
//! Invariants: a partition's batches are appended in arrival order, because later ones wait behind
//! a slow one. The partitions take turns at the helper. [`WAITING_BYTES_MAX`] bounds the waiting
//! batches, and each of them is answered exactly once.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_metadata::TopicPartition;
use ringlog_metadata::rules::TopicRules;
use ringlog_partition::replica::Waiter;
use ringlog_partition::topics::Place;
use ringlog_partition::validate;
use ringlog_partition::validate::{BatchContext, ProduceError};
use ringlog_wire::batch::{Batch, BatchHeader, Codecs, INFLATED_BYTES_MAX};
use ringlog_wire::error::ErrorCode;

use super::{Produces, Stage, Terms};
use crate::context::Context;
use crate::message::{CheckedBatch, Completion};
use crate::metrics::snapshot::MemoryUse;

/// The work that one request may cause on a shard, which takes 10 to 30 ms.
pub const REQUEST_WORK: u64 = 16 << 20;
/// After this much work, further requests wait for the end of the turn.
pub const TURN_WORK: u64 = 8 << 20;
/// Setting up a codec takes about as long as this many bytes.
const SETUP_BYTES: u64 = 4 << 10;
/// The most bytes of batches that wait on one shard, unless there is only one batch.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The most checks of all shards at a time. The other unordered helpers stay free for the logs.
const JOBS_MAX: usize = 8;

/// What the batches of one request may still cost on this shard.
pub struct Allowance {
    /// The work on the shard itself.
    pub work: u64,
    /// The bytes that may be decompressed, once a batch of the request has had to wait.
    inflatable: Option<Rc<Cell<u64>>>,
    /// The effort and the allowed bytes of the check in progress.
    granted: Option<Granted>,
    /// The bytes that have been decompressed.
    pub inflated: u64,
}

struct Granted {
    effort: u64,
    bytes: u64,
}

impl Allowance {
    pub const WHOLE: Allowance =
        Allowance { work: REQUEST_WORK, inflatable: None, granted: None, inflated: 0 };

    /// Checks a batch on the shard. Returns `None` if that takes too long.
    /// [`Allowance::settle`] must follow.
    #[inline]
    pub fn check<'a>(
        &mut self,
        records: &'a [u8],
        context: BatchContext<'_>,
        codecs: &'a mut Codecs,
    ) -> Result<Option<Batch<'a>>, ProduceError> {
        if let Some(effort) = validate::effort(records, context.rules) {
            let least = (records.len() as u64 + SETUP_BYTES) * effort;
            let Some(work) = self.work.checked_sub(least) else { return Ok(None) };
            let bytes = (work / effort).min(self.inflatable.as_ref().map_or(work, |it| it.get()));
            (self.work, self.granted) = (work, Some(Granted { effort, bytes }));
            codecs.allow(bytes);
        }
        match validate::check(Some(records), context, codecs) {
            Err(refusal) if refusal.is_over_allowance() => {
                (self.work, self.granted) = (0, None);
                Ok(None)
            }
            checked => checked.map(Some),
        }
    }

    /// Subtracts what the last check has used.
    #[inline]
    pub fn settle(&mut self, codecs: &Codecs) {
        let Some(Granted { effort, bytes }) = self.granted.take() else { return };
        let used = bytes - codecs.left();
        self.work -= used * effort;
        self.count(used);
    }

    fn count(&mut self, inflated: u64) {
        self.inflated += inflated;
        if let Some(left) = &self.inflatable {
            left.set(left.get().saturating_sub(inflated));
        }
    }

    fn inflatable(&mut self) -> &Rc<Cell<u64>> {
        self.inflatable.get_or_insert_with(|| Rc::new((INFLATED_BYTES_MAX - self.inflated).into()))
    }
}

/// A batch that is slow, or that came after a slow one.
struct Waiting {
    records: Arc<[u8]>,
    rules: TopicRules,
    terms: Terms,
    waiter: Waiter,
}

fn memory_of(records: &[u8]) -> usize {
    records.len() + 2 * size_of::<Waiting>()
}

#[derive(Default)]
struct Queue {
    batches: VecDeque<Waiting>,
    bytes: usize,
}

/// The waiting batches of one shard.
#[derive(Default)]
pub struct SlowChecks {
    queues: BTreeMap<TopicPartition, Queue>,
    /// The partitions whose first batch waits for the helper.
    turns: VecDeque<TopicPartition>,
    is_running: bool,
    bytes: usize,
}

impl SlowChecks {
    /// Whether a new batch for partition `of` has to wait behind others.
    #[inline]
    pub fn has_queue(&self, of: TopicPartition) -> bool {
        self.queues.contains_key(&of)
    }

    /// Whether a batch waits for a helper, and this shard has none.
    pub fn needs_helper(&self) -> bool {
        !self.is_running && !self.turns.is_empty()
    }

    /// Gives the next batch to a helper, if one is free.
    pub fn start(&mut self, cx: &mut Context<'_>) {
        let take = |jobs| (jobs < JOBS_MAX).then_some(jobs + 1);
        if !self.needs_helper()
            || cx.shared.slow_checks.jobs.fetch_update(Relaxed, Relaxed, take).is_err()
        {
            return;
        }
        self.is_running = true;
        let of = self.turns.pop_front().expect("a partition waits");
        let first = &mut self.queues.get_mut(&of).expect("it has a queue").batches[0];
        let (records, rules, now_ms) = (Arc::clone(&first.records), first.rules, cx.core.wall_ms());
        let Terms { version: produce_version, problems_left: problems_max, .. } = first.terms;
        let allowed = first.terms.allowance.inflatable().get();
        cx.spawn_unordered(move || {
            let context = BatchContext { rules: &rules, produce_version, now_ms, problems_max };
            let mut codecs = Codecs::new();
            codecs.allow(allowed);
            let stored = validate::check(Some(&records), context, &mut codecs).map(|it| copy(&it));
            Completion::BatchChecked(CheckedBatch { of, stored, inflated: allowed - codecs.left() })
        });
    }
}

/// The bytes of a checked batch.
pub fn copy(batch: &Batch<'_>) -> Vec<u8> {
    [&batch.header().encode()[..], batch.body()].concat()
}

impl Produces {
    /// The memory use and budget of the waiting batches.
    pub fn slow_memory(&self) -> MemoryUse {
        let (used, budget) = (self.slow.bytes as u64, WAITING_BYTES_MAX as u64);
        MemoryUse { name: "slow_batches", used, budget }
    }

    /// Lets a batch wait, unless its partition would hold more memory than is left for the others.
    #[cold]
    pub(super) fn park_slow(
        &mut self,
        cx: &Context<'_>,
        (of, rules): (TopicPartition, TopicRules),
        terms: &mut Terms,
        records: &[u8],
        waiter: Waiter,
    ) -> Result<(), ProduceError> {
        let (slow, bytes) = (&mut self.slow, memory_of(records));
        let own = slow.queues.get(&of).map_or(0, |queue| queue.bytes);
        if slow.bytes > 0 && slow.bytes + own + bytes > WAITING_BYTES_MAX {
            if let Ok(header) = BatchHeader::parse(records) {
                self.early.refused(of, &header, cx.core.steady_ms());
            }
            let why = "Too many batches are waiting to be decompressed or compressed.";
            return Err((ErrorCode::RequestTimedOut, why).into());
        }
        let inflatable = Some(Rc::clone(terms.allowance.inflatable()));
        let problems_left = terms.problems_left.min(validate::RECORD_PROBLEMS_MAX);
        terms.problems_left -= problems_left;
        let terms = Terms {
            allowance: Allowance { inflatable, ..Allowance::WHOLE },
            problems_left,
            is_overtaking: terms.is_overtaking,
            ..Terms::new(terms.on_behalf, terms.version, terms.transactional_id.clone())
        };
        if own == 0 {
            slow.turns.push_back(of);
        }
        let queue = slow.queues.entry(of).or_default();
        queue.batches.push_back(Waiting { records: records.into(), rules, terms, waiter });
        queue.bytes += bytes;
        slow.bytes += bytes;
        cx.shared.slow_checks.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Appends or refuses the batch that a helper has checked, and the quick batches behind it.
    pub fn batch_checked(&mut self, cx: &mut Context<'_>, checked: CheckedBatch) {
        let CheckedBatch { of, mut stored, inflated } = checked;
        cx.shared.slow_checks.jobs.fetch_sub(1, Relaxed);
        self.slow.is_running = false;
        let mut queue = self.slow.queues.remove(&of).expect("the batch has waited");
        queue.batches[0].terms.allowance.count(inflated);
        let mut work = TURN_WORK;
        while let Some(batch) = queue.batches.pop_front() {
            let bytes = memory_of(&batch.records);
            queue.bytes -= bytes;
            self.slow.bytes -= bytes;
            cx.shared.slow_checks.bytes.fetch_sub(bytes, Relaxed);
            self.append_waiting(cx, of, batch, stored);
            let Some(next) = queue.batches.front_mut() else { return };
            let context = next.terms.context(&next.rules, cx.core.wall_ms());
            let allowance = &mut next.terms.allowance;
            let Some(left) = work.checked_sub(memory_of(&next.records) as u64) else { break };
            allowance.work = left;
            let quick = allowance.check(&next.records, context, &mut self.codecs).transpose();
            let quick = quick.map(|checked| checked.map(|it| copy(&it)));
            allowance.settle(&self.codecs);
            self.codecs.trim();
            let Some(quick) = quick else { break };
            (stored, work) = (quick, allowance.work);
        }
        self.slow.queues.insert(of, queue);
        self.slow.turns.push_back(of);
    }

    fn append_waiting(
        &mut self,
        cx: &mut Context<'_>,
        of: TopicPartition,
        Waiting { mut terms, waiter, .. }: Waiting,
        stored: Result<Vec<u8>, ProduceError>,
    ) {
        let place = cx.world.place(of);
        let appended = stored.and_then(|stored| match place {
            Some(Place::Leader(slot)) => {
                self.append(cx, slot, &mut terms, Some(&stored), waiter, Stage::Checked)
            }
            _ => Err((self.refuse_early(cx, of, place, Some(&stored)), "").into()),
        });
        self.verify(cx, &mut terms);
        if let Err(refusal) = appended {
            cx.topic_counts(place.unwrap_or(Place::Failed), of.topic).refused();
            self.refuse_later(cx, terms.on_behalf, waiter, refusal);
        }
    }
}
