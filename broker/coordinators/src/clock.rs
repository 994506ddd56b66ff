//! Coordinators measure time with a steady clock, so that no session expires when the wall clock is
//! set. Their logs and their clients get wall-clock time, which another process or Apache Kafka
//! compares with its own. Timestamps are converted on their way into the log and out of it.

use ringlog_ids::WallTime;
use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::records::txn::TransactionRecord;

use crate::group;
use crate::txn;

/// Readings of the steady clock and the wall clock, taken at the same moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockReadings {
    /// The steady clock, milliseconds.
    pub now_ms: i64,
    /// The wall clock at the same moment.
    pub wall_time: WallTime,
}

/// A coordinator is reloaded if the wall clock is set back by at least this many milliseconds. So a
/// loaded timestamp can seem too old by at most this much.
const STEP_MS_MIN: i64 = 10_000;

impl ClockReadings {
    /// Whether the wall clock was set back since `earlier`. Timestamps that were read then seem
    /// older than they are, and would expire early.
    pub fn was_set_back_since(self, earlier: ClockReadings) -> bool {
        (self.now_ms - earlier.now_ms) - (self.wall_time.millis() - earlier.wall_time.millis())
            >= STEP_MS_MIN
    }

    /// Converts a steady-clock time to wall-clock time. Values of 0 and below mean "not set".
    fn to_wall(self, time_ms: &mut i64) {
        if *time_ms > 0 {
            *time_ms = time_ms.saturating_add(self.wall_time.millis() - self.now_ms);
        }
    }

    /// Converts the wall-clock time of a past event to the steady clock. A time in the future came
    /// from a process with a wrong clock, and is treated as now.
    fn of_past(self, time_ms: &mut i64) {
        self.of_wall(time_ms);
        *time_ms = (*time_ms).min(self.now_ms);
    }

    fn of_wall(self, time_ms: &mut i64) {
        if *time_ms > 0 {
            // A time before the steady clock's origin must not turn into "not set".
            *time_ms = time_ms.saturating_sub(self.wall_time.millis() - self.now_ms).max(1);
        }
    }

    /// Converts the timestamps of outgoing group records to wall-clock time.
    pub fn stamp_groups(self, output: &mut group::GroupOutput) {
        for record in &mut output.records {
            let (past, future) = times_of_group(record);
            for time_ms in past.into_iter().chain(future) {
                self.to_wall(time_ms);
            }
        }
    }

    /// Converts the timestamps of a replayed group record to the steady clock.
    pub fn read_group(self, record: &mut GroupRecord) {
        let (past, future) = times_of_group(record);
        if let Some(time_ms) = past {
            self.of_past(time_ms);
        }
        if let Some(time_ms) = future {
            self.of_wall(time_ms);
        }
    }

    /// Converts the timestamps of outgoing transaction records to wall-clock time.
    pub fn stamp_transactions(self, output: &mut txn::TxnOutput) {
        for record in &mut output.records {
            for at in times_of_transaction(record).into_iter().flatten() {
                self.to_wall(at);
            }
        }
        for command in &mut output.commands {
            if let txn::TxnCommand::Respond {
                response: txn::TxnResponse::Describe(described),
                ..
            } = command
            {
                self.to_wall(&mut described.transaction_start_time_ms);
            }
        }
    }

    /// Converts the timestamps of a replayed transaction record to the steady clock.
    pub fn read_transaction(self, record: &mut TransactionRecord) {
        for at in times_of_transaction(record).into_iter().flatten() {
            self.of_past(at);
        }
    }
}

/// A record's event time and its expiration time.
fn times_of_group(record: &mut GroupRecord) -> (Option<&mut i64>, Option<&mut i64>) {
    match record {
        GroupRecord::OffsetCommit { value: Some(value), .. }
        | GroupRecord::LegacyOffsetCommit { value: Some(value), .. } => {
            (Some(&mut value.commit_timestamp), Some(&mut value.expire_timestamp))
        }
        GroupRecord::GroupMetadata { value: Some(value), .. } => {
            (Some(&mut value.current_state_timestamp), None)
        }
        GroupRecord::StreamsGroupTargetAssignmentMetadata { value: Some(value), .. } => {
            (Some(&mut value.assignment_timestamp), None)
        }
        GroupRecord::ConsumerGroupTargetAssignmentMetadata { value: Some(value), .. } => {
            (Some(&mut value.assignment_timestamp), None)
        }
        GroupRecord::ShareGroupTargetAssignmentMetadata { value: Some(value), .. } => {
            (Some(&mut value.assignment_timestamp), None)
        }
        GroupRecord::ConsumerGroupRegularExpression { value: Some(value), .. } => {
            (Some(&mut value.timestamp), None)
        }
        _ => (None, None),
    }
}

fn times_of_transaction(record: &mut TransactionRecord) -> [Option<&mut i64>; 2] {
    match record {
        TransactionRecord::TransactionLog { value: Some(value), .. } => [
            Some(&mut value.transaction_start_timestamp_ms),
            Some(&mut value.transaction_last_update_timestamp_ms),
        ],
        _ => [None, None],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3600 * 1000;
    const NOW_MS: i64 = 20_000 * DAY_MS;

    #[test]
    fn the_log_has_the_wall_clocks_time_however_wrong_it_was_at_the_start() {
        for ahead_ms in [-10 * DAY_MS, 0, DAY_MS] {
            // The process started with a clock that was wrong by so much, and was set right.
            let clock = ClockReadings {
                now_ms: NOW_MS + ahead_ms,
                wall_time: WallTime::from_millis(NOW_MS),
            };
            let mut none = -1;
            let mut now = clock.now_ms;
            let mut later = clock.now_ms + 5;
            for time_ms in [&mut none, &mut now, &mut later] {
                clock.to_wall(time_ms);
            }
            assert_eq!((none, now, later), (-1, NOW_MS, NOW_MS + 5));
            for time_ms in [&mut none, &mut now] {
                clock.of_past(time_ms);
            }
            assert_eq!((none, now), (-1, clock.now_ms));
            clock.of_wall(&mut later);
            assert_eq!(later, clock.now_ms + 5);
        }
    }

    #[test]
    fn nothing_has_happened_in_the_future() {
        let clock = ClockReadings { now_ms: NOW_MS, wall_time: WallTime::from_millis(NOW_MS) };
        let mut begun_ms = NOW_MS + DAY_MS;
        clock.of_past(&mut begun_ms);
        assert_eq!(begun_ms, NOW_MS);
    }
}
