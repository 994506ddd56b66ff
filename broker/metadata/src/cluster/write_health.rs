//! Judges whether this broker can write.
//!
//! Each shard sends a *pulse* once a second, and so does a probe of the disk. A disk is alive while
//! it completes writes, however long its queue is. So a source that waits for the disk is silent
//! only for as long as the disk has completed nobody's write.
//!
//! Silence is counted in the ticks of the membership thread and not in time, so a pause of the
//! whole process counts as one tick.

use ringlog_ids::ShardId;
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

/// Decides when a broker with a stuck shard closes the connections of its clients.
///
/// A request that waits for a stuck shard is never answered, and holds up the later requests of its
/// connection. A client looks for the new leaders only when that connection ends. But it would come
/// straight back if the leaders had not moved yet. So the broker closes the connections when its
/// situation has been the same for a whole tick, and again after each change.
#[derive(Debug, Default)]
pub struct ClientDisconnection {
    /// For each shard, the ticks since its last pulse of any kind.
    silent_ticks: Vec<u32>,
    at_last_tick: Option<StuckBroker>,
    at_last_disconnection: Option<StuckBroker>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct StuckBroker {
    shards: Vec<ShardId>,
    led_partitions: usize,
}

impl ClientDisconnection {
    /// A broker whose `shards` all run.
    pub fn new(shards: usize) -> ClientDisconnection {
        ClientDisconnection { silent_ticks: vec![0; shards], ..ClientDisconnection::default() }
    }

    /// Notes that a shard runs.
    pub fn pulse(&mut self, shard: ShardId) {
        self.silent_ticks[shard] = 0;
    }

    /// Call it once a second. `led_partitions` is the number of partitions that the broker still
    /// leads, if it is down and another broker is fit. Otherwise its clients have nowhere to go.
    /// Returns the stuck shards if the connections are to be closed now.
    pub fn tick(&mut self, led_partitions: Option<usize>) -> Option<Vec<ShardId>> {
        let mut shards = Vec::new();
        for (shard, ticks) in ShardId::enumerate(&mut self.silent_ticks) {
            *ticks += 1;
            if *ticks >= STALLED_TICKS {
                shards.push(shard);
            }
        }
        if shards.is_empty() {
            self.at_last_disconnection = None;
        }
        let Some(led_partitions) = led_partitions.filter(|_| !shards.is_empty()) else {
            self.at_last_tick = None;
            return None;
        };
        let now = Some(StuckBroker { shards: shards.clone(), led_partitions });
        let has_settled = std::mem::replace(&mut self.at_last_tick, now.clone()) == now;
        if !has_settled || self.at_last_disconnection == now {
            return None;
        }
        self.at_last_disconnection = now;
        Some(shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ticks, counted from 1, at which a broker whose second shard is silent closes its
    /// connections. `led` has the argument of each tick from the sixth on.
    fn disconnections(led: &[Option<usize>]) -> Vec<usize> {
        let mut rule = ClientDisconnection::new(2);
        let mut ticks = Vec::new();
        for (tick, led) in (1..).zip([None; 5].iter().chain(led)) {
            rule.pulse(ShardId(0));
            if let Some(stuck) = rule.tick(*led) {
                assert_eq!(stuck, [ShardId(1)]);
                ticks.push(tick);
            }
        }
        ticks
    }

    #[test]
    fn clients_are_disconnected_once_after_each_move_of_the_leaders() {
        assert_eq!(disconnections(&[Some(9), Some(0), Some(0), Some(0)]), [8]);
        assert_eq!(disconnections(&[Some(9), Some(9), Some(9), Some(1), Some(1)]), [7, 10]);
        assert_eq!(disconnections(&[None; 20]), [0; 0], "no other broker can serve them");
        assert_eq!(disconnections(&[Some(1), Some(1), None, Some(1), Some(1)]), [7]);
    }

    #[test]
    fn a_broker_whose_shards_run_keeps_its_clients() {
        let mut rule = ClientDisconnection::new(1);
        for _ in 0..20 {
            rule.pulse(ShardId(0));
            assert_eq!(rule.tick(Some(0)), None);
        }
    }
}
