//! Judges whether this broker can write.
//!
//! Each shard sends a *pulse* once a second, and so does a probe of the disk. A disk is alive while
//! it completes writes, however long its queue is. So a source that waits for the disk is silent
//! only for as long as the disk has completed nobody's write.
//!
//! Silence is counted in the ticks of the membership thread and not in time, so a pause of the
//! whole process counts as one tick.

pub use ringlog_wire::api::describe_log_dirs::WriteHealth;

/// After this many ticks without a pulse, the broker does not offer to take partitions. That is
/// well before [`STALLED_TICKS`], so brokers that stall together know of each other.
const DOUBTFUL_TICKS: u32 = 3;
/// After this many ticks without a pulse, the broker is stalled.
const STALLED_TICKS: u32 = 6;
/// After this many ticks in which a probe has met only errors, the disk has failed.
const FAILED_TICKS: u32 = DOUBTFUL_TICKS + 1;
/// After this many ticks without space, the disk counts as full. Retention may help before that.
const FULL_TICKS: u32 = 4;
/// After this many ticks without a symptom, the broker is fit again.
const RECOVERY_TICKS: u32 = 5;
/// The same after a full disk. A broker whose logs have failed counts as full for 3 seconds longer
/// than the others, and must not hand its partitions to them in that time.
const FULL_RECOVERY_TICKS: u32 = RECOVERY_TICKS + 3;

/// What has become of a source's writes between two of its pulses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteProgress {
    /// The disk has completed some of them.
    Completed,
    /// The disk has completed none of them, and records wait for that.
    Waiting,
    /// Nothing has needed the disk.
    Idle,
}

/// Counts for how long each symptom has lasted.
pub struct SymptomTimers {
    /// For each source of pulses, the ticks since its last one.
    silent_ticks: Vec<u32>,
    /// The ticks since the disk has last completed a write.
    ticks_since_write: u32,
    /// The source that has met an error of the disk since its last pulse.
    failing: Option<usize>,
    full_ticks: u32,
    /// How many more ticks must pass without a symptom.
    recovery_ticks: u32,
}

impl SymptomTimers {
    /// A fit broker with this many sources of pulses.
    pub fn new(sources: usize) -> SymptomTimers {
        SymptomTimers {
            silent_ticks: vec![0; sources],
            ticks_since_write: 0,
            failing: None,
            full_ticks: 0,
            recovery_ticks: 0,
        }
    }

    /// Takes a pulse.
    pub fn pulse(&mut self, source: usize, writes: WriteProgress) {
        match writes {
            WriteProgress::Completed => self.written(),
            WriteProgress::Waiting => return self.waiting(source),
            WriteProgress::Idle => {}
        }
        self.silent_ticks[source] = 0;
        self.failing.take_if(|it| *it == source);
    }

    /// Notes that the disk has completed a write.
    pub fn written(&mut self) {
        self.ticks_since_write = 0;
    }

    /// Notes that a source is waiting for the disk.
    pub fn waiting(&mut self, source: usize) {
        if self.failing != Some(source) {
            self.silent_ticks[source] = self.silent_ticks[source].min(self.ticks_since_write);
        }
    }

    /// Whether the disk has completed a write since a source has fallen silent.
    pub fn is_silent_beside_writes(&self, source: usize) -> bool {
        self.ticks_since_write < self.silent_ticks[source]
    }

    /// Takes an error of the disk in place of a pulse. Returns whether it is the first in a row.
    pub fn error(&mut self, source: usize) -> bool {
        self.failing.replace(source).is_none()
    }

    /// Judges the broker. Call it once a second.
    pub fn tick(&mut self, is_full: bool) -> WriteHealth {
        for ticks in &mut self.silent_ticks {
            *ticks += 1;
        }
        self.ticks_since_write += 1;
        self.full_ticks = if is_full { self.full_ticks + 1 } else { 0 };
        let silent_ticks = self.silent_ticks.iter().copied().max().unwrap_or(0);
        let needed = if is_full {
            FULL_RECOVERY_TICKS
        } else if silent_ticks >= DOUBTFUL_TICKS {
            RECOVERY_TICKS
        } else {
            0
        };
        self.recovery_ticks = needed.max(self.recovery_ticks.saturating_sub(1));
        let failing_ticks = self.failing.map_or(0, |source| self.silent_ticks[source]);
        match self.recovery_ticks {
            0 => WriteHealth::Fit,
            _ if failing_ticks >= FAILED_TICKS => WriteHealth::Failed,
            _ if silent_ticks >= STALLED_TICKS => WriteHealth::Stalled,
            _ if self.full_ticks >= FULL_TICKS => WriteHealth::Full,
            _ => WriteHealth::Doubtful,
        }
    }
}
