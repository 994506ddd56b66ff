//! Decides when a fetch reads, what it waits for, and when it responds. Nothing here does I/O.
//!
//! ```text
//!             begin_pass            after_pass
//! any state ────────────▶ Reading ────────────▶ a response, Paused, or Awaiting…
//!
//!              wake
//! Awaiting… ────────▶ Ready, or Paused
//! ```
//!
//! Invariant: a fetch is in one state, which has at most one time ([`FetchState::wake_at`]).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ringlog_partition::slab::FetchKey;

use crate::requests::opening::READ_WAIT_MAX;

/// The least time that a pass gets for its disk reads and other shards, even after the fetch's
/// deadline. Without it, a fetch with `max_wait_ms` = 0 would never get records from the disk.
pub const PASS_WAIT_MIN: Duration = Duration::from_millis(500);
/// How much longer than for its own disk reads a pass waits for other shards.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(SHARD_WAIT_MAX.as_secs() > READ_WAIT_MAX.as_secs());
/// The pause after a pass that has lacked memory or an open log.
pub(super) const BACKOFF: Duration = Duration::from_millis(20);
/// A fetch with more partitions than this pauses after each pass. Otherwise it would read all
/// partitions whenever one of them changes.
const PARTITIONS_AT_ONCE: usize = 1000;
/// That pause, for each partition. It is several times what a pass takes.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(1);
/// A fetch whose response found no memory waits 1 ms longer for every this many bytes of it, which
/// is several times what it takes to read them again.
const REREAD_BYTES_PER_MS: usize = 100_000;

/// What a fetch is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchState {
    /// A pass begins in this turn.
    Ready,
    /// There is something to read, but the last pass was too recent.
    Paused { until: Instant },
    /// A pass is under way.
    Reading(RunningFetchPass),
    /// The fetch has too few records, and watches its partitions.
    AwaitingRecords { until: Instant },
    /// There was no memory for the records. Freed memory sends no signal, so this state polls.
    AwaitingMemory { retry_at: Instant },
    /// A log is being opened, or is changing its shard.
    AwaitingLog { give_up_at: Instant },
}

/// The progress of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RunningFetchPass {
    /// When the pass stops waiting for the disk, if it ever does.
    timeout_at: Option<Instant>,
    /// How many other shards have not responded yet.
    pub open_shards: usize,
    /// Whether a watched partition has changed since the pass began.
    pub is_stale: bool,
    /// Whether a read has found no memory, on any shard.
    pub lacks_memory: bool,
}

impl RunningFetchPass {
    /// Whether the pass has used up its time for the disk.
    pub fn is_late(&self, now: Instant) -> bool {
        self.timeout_at.is_some_and(|at| at <= now)
    }
}

impl FetchState {
    /// When the state ends without any event. A pass is then cut short, and otherwise one begins.
    fn wake_at(self) -> Option<Instant> {
        match self {
            FetchState::Ready => None,
            FetchState::Reading(pass) if pass.open_shards == 0 => pass.timeout_at,
            FetchState::Reading(pass) => pass.timeout_at.map(|at| at + SHARD_WAIT_MAX),
            FetchState::Paused { until: at }
            | FetchState::AwaitingRecords { until: at }
            | FetchState::AwaitingMemory { retry_at: at }
            | FetchState::AwaitingLog { give_up_at: at } => Some(at),
        }
    }
}

/// Whether a pass has missed logs that are worth waiting for. The greatest value counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MissedLogs {
    #[default]
    None,
    /// They have been opened meanwhile.
    Open,
    /// One of them is still being opened or moved.
    Opening,
}

/// What a complete pass has found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FetchPassSummary {
    pub missed_logs: MissedLogs,
    /// Whether there is any record or error to report.
    pub has_content: bool,
    /// Whether that is enough for a response before the deadline.
    pub is_enough: bool,
    /// Whether a download from the bucket is worth a short wait even so.
    pub awaits_bucket: bool,
    /// Whether a partition of this shard has changed since the pass read it.
    pub is_stale: bool,
}

/// What the owner of a fetch has to do after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum FetchDecision {
    Respond,
    /// Drop the records, and watch the partitions.
    Watch,
    /// Drop the records. The next pass is scheduled.
    Retry,
}

/// The state and the time limits of one fetch.
#[derive(Debug)]
pub(super) struct FetchMachine {
    state: FetchState,
    began_at: Instant,
    /// The end of `max_wait_ms`.
    deadline: Instant,
    /// The end of the wait for memory.
    memory_deadline: Instant,
    /// The end of the wait for logs, once the fetch has missed one.
    log_deadline: Option<Instant>,
    /// No event starts a pass before this time.
    next_pass_at: Instant,
}

impl FetchMachine {
    /// A fetch that waits for up to `max_wait`. A consumer waits for memory for at least
    /// [`PASS_WAIT_MIN`], because an empty response would make it retry in a busy loop.
    pub fn new(now: Instant, max_wait: Duration, is_consumer: bool) -> FetchMachine {
        let memory_wait = if is_consumer { max_wait.max(PASS_WAIT_MIN) } else { max_wait };
        FetchMachine {
            state: FetchState::Ready,
            began_at: now,
            deadline: now + max_wait,
            memory_deadline: now + memory_wait,
            log_deadline: None,
            next_pass_at: now,
        }
    }

    pub fn began_at(&self) -> Instant {
        self.began_at
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// After this time a pass starts no further read, so that it ends before it is cut short.
    pub fn last_read_at(&self) -> Instant {
        self.next_pass_at + PASS_WAIT_MIN / 2
    }

    /// The pass that is under way.
    pub fn pass(&self) -> Option<RunningFetchPass> {
        if let FetchState::Reading(pass) = self.state { Some(pass) } else { None }
    }

    /// A pass over this many `partitions` begins, and has asked `open_shards` other shards.
    pub fn begin_pass(
        &mut self,
        now: Instant,
        partitions: usize,
        open_shards: usize,
        timeout_at: Option<Instant>,
    ) {
        assert!(self.pass().is_none(), "a fetch has one pass at a time");
        self.next_pass_at = now;
        if partitions > PARTITIONS_AT_ONCE {
            self.next_pass_at += PAUSE_PER_PARTITION * partitions as u32;
        }
        self.state =
            FetchState::Reading(RunningFetchPass { timeout_at, open_shards, ..Default::default() });
    }

    /// Another shard has responded.
    pub fn shard_responded(&mut self) {
        if let FetchState::Reading(pass) = &mut self.state {
            pass.open_shards -= 1;
        }
    }

    /// A read has found no memory. That does not change when the fetch wakes.
    pub fn read_lacked_memory(&mut self) {
        if let FetchState::Reading(pass) = &mut self.state {
            pass.lacks_memory = true;
        }
    }

    /// The pass is complete. If the fetch is to respond, the pass stays [readable](Self::pass).
    pub fn after_pass(&mut self, now: Instant, found: FetchPassSummary) -> FetchDecision {
        let pass = self.pass().expect("a pass has begun");
        if found.missed_logs != MissedLogs::None {
            let give_up_at = *self.log_deadline.get_or_insert(now + READ_WAIT_MAX);
            if now < give_up_at {
                self.state = FetchState::AwaitingLog { give_up_at };
                if found.missed_logs == MissedLogs::Open {
                    self.wake(now);
                } else {
                    self.next_pass_at = self.next_pass_at.max(now + BACKOFF);
                }
                return FetchDecision::Retry;
            }
        } else {
            self.log_deadline = None;
        }
        if pass.lacks_memory && !found.has_content && now < self.memory_deadline {
            return self.await_memory(now);
        }
        let bucket_deadline = self.deadline.min(self.began_at + PASS_WAIT_MIN);
        let until = if found.awaits_bucket && now < bucket_deadline {
            bucket_deadline
        } else if found.is_enough || self.deadline <= now {
            return FetchDecision::Respond;
        } else {
            self.deadline
        };
        self.state = FetchState::AwaitingRecords { until };
        if pass.is_stale || found.is_stale {
            self.wake(now);
            return FetchDecision::Retry;
        }
        FetchDecision::Watch
    }

    /// The response has found no memory for its `bytes` of records.
    pub fn response_lacked_memory(&mut self, now: Instant, bytes: usize) -> FetchDecision {
        if self.memory_deadline <= now {
            return FetchDecision::Respond;
        }
        let rereading = Duration::from_millis((bytes / REREAD_BYTES_PER_MS) as u64);
        self.next_pass_at = now + BACKOFF + rereading;
        self.await_memory(now)
    }

    fn await_memory(&mut self, now: Instant) -> FetchDecision {
        let retry_at = self.next_pass_at.max(now + BACKOFF).min(self.memory_deadline);
        self.state = FetchState::AwaitingMemory { retry_at };
        FetchDecision::Retry
    }

    /// Something has happened that another pass would see.
    pub fn wake(&mut self, now: Instant) {
        if let FetchState::Reading(pass) = &mut self.state {
            pass.is_stale = true;
        } else if let Some(at) = self.state.wake_at() {
            let until = at.min(self.next_pass_at);
            self.state = if now < until { FetchState::Paused { until } } else { FetchState::Ready };
        }
    }

    /// Ends the waits for records and for memory, from the end of the next pass on.
    pub fn hurry(&mut self, now: Instant) {
        self.deadline = now;
        self.memory_deadline = now;
    }
}

/// The fetches of a shard by what they wait for. It follows from their states.
#[derive(Default)]
pub(super) struct FetchQueues {
    pub timers: BTreeSet<(Instant, FetchKey)>,
    pub ready: BTreeSet<FetchKey>,
    pub awaiting_log: BTreeSet<FetchKey>,
}

impl FetchQueues {
    /// Applies an `event` to a fetch, and queues the fetch by its new state.
    pub fn apply<T>(
        &mut self,
        key: FetchKey,
        machine: &mut FetchMachine,
        event: impl FnOnce(&mut FetchMachine) -> T,
    ) -> T {
        let before = machine.state;
        let result = event(machine);
        if machine.state != before {
            self.leave(key, before);
            self.timers.extend(machine.state.wake_at().map(|at| (at, key)));
            if let Some(set) = self.set_of(machine.state) {
                set.insert(key);
            }
        }
        result
    }

    /// Forgets a fetch that has ended.
    pub fn remove(&mut self, key: FetchKey, machine: &FetchMachine) {
        self.leave(key, machine.state);
    }

    fn leave(&mut self, key: FetchKey, state: FetchState) {
        if let Some(at) = state.wake_at() {
            self.timers.remove(&(at, key));
        }
        if let Some(set) = self.set_of(state) {
            set.remove(&key);
        }
    }

    fn set_of(&mut self, state: FetchState) -> Option<&mut BTreeSet<FetchKey>> {
        match state {
            FetchState::Ready => Some(&mut self.ready),
            FetchState::AwaitingLog { .. } => Some(&mut self.awaiting_log),
            FetchState::Paused { .. }
            | FetchState::Reading(_)
            | FetchState::AwaitingRecords { .. }
            | FetchState::AwaitingMemory { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests;
