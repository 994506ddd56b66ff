//! The life of an open log on its shard: its states, and what the shard does next in each.
//! `logs/lifecycle.rs` of the crate `node` carries the actions out.
//!
//! ```text
//! Serving ◄──► Moving ────► leaves for another directory or shard
//!    │           │
//!    └─────┬─────┘
//!          ├────► Recovering ──► leaves, to be opened again
//!          ▼        │
//!       Removing ◄──┘
//!          └───────────────► leaves for good
//! ```
//!
//! The *table* is the shard's [`LogStore`](crate::LogStore). A log that leaves it is closed,
//! unless it changes its shard.
//!
//! A follower also leaves the table for a truncation. Its partition asks for that, so the request
//! is one of the [`LogFacts`], and no state.
//!
//! Invariants:
//! - A log leaves the table only when nothing of it is in flight.
//! - A log whose files stay does not leave while a journal has the only copy of some of its
//!   records, unless the journal is told to keep them.

use ringlog_partition::replica::lifecycle::REOPEN_AFTER_MS;
use ringlog_storage::Truncation;

/// The state of a log that is in its shard's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    /// The log takes records.
    Serving,
    /// The log is in the last steps of a move. Clients' batches wait meanwhile.
    Moving(LogMoveStep),
    /// The shard has noticed that the log has failed, and is going to open it again.
    Recovering(Recovery),
    /// The log's topic was deleted, its replica was reassigned, or its topic has become tiered in
    /// a way that this broker cannot serve. The log can have failed before, or can fail now.
    Removing(Option<Recovery>),
}

/// The last steps of a log that moves to another directory or shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogMoveStep {
    /// The log moves to another directory, and waits until its batches are acknowledged.
    Settling,
    /// The log is about to be closed, so that its copy in the other directory can take its place.
    Switching,
    /// The log is about to leave for another shard, and stays open.
    ChangingShard,
}

/// How far the shard has come with a log that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// When the shard noticed the failure, in milliseconds of the steady clock.
    since_ms: i64,
    /// Whether a helper thread is writing the records that only a journal has. This is called a
    /// *rescue*, and comes before the log is opened again.
    is_being_rescued: bool,
}

/// What the next action depends on, besides the state.
#[derive(Clone, Debug, Default)]
pub struct LogFacts {
    /// Whether none of the partition's disk operations is in flight.
    pub is_quiet: bool,
    /// Whether acknowledged records are in a journal, and not yet in the segments.
    pub needs_journal: bool,
    /// Whether the files of a log that is being removed stay. They do if its topic is tiered.
    pub keeps_files: bool,
    /// The truncation that a follower asks for.
    pub truncation: Option<Truncation>,
    /// Whether the broker is stopping. The stop closes all logs that are in the table.
    pub is_stopping: bool,
}

/// Why a log leaves the table after a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogDeparture {
    /// The log goes for good.
    Remove,
    /// The same, but its files stay and lack records. The journal has to keep those records.
    Strand,
    /// A helper thread truncates the log.
    Truncate(Truncation),
    /// A helper thread completes the log's move to another directory.
    SwitchDirectory,
}

/// What the shard does next with a log that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedLogAction {
    /// Nothing, for now.
    Wait,
    /// Have the records written that only a journal has.
    Rescue,
    /// Open the log again.
    Reopen,
}

impl LogState {
    /// Whether the log is on its way out for good. Requests treat such a log as absent.
    #[inline]
    pub fn is_removing(self) -> bool {
        matches!(self, LogState::Removing(_))
    }

    /// Whether the log is about to leave the table for the last step of its move.
    #[inline]
    pub fn is_switching(self) -> bool {
        matches!(self, LogState::Moving(LogMoveStep::Switching | LogMoveStep::ChangingShard))
    }

    /// Whether a helper thread is writing the failed log's records.
    pub(crate) fn is_being_rescued(self) -> bool {
        self.recovery().is_some_and(|recovery| recovery.is_being_rescued)
    }

    fn recovery(self) -> Option<Recovery> {
        match self {
            LogState::Serving | LogState::Moving(_) => None,
            LogState::Recovering(recovery) => Some(recovery),
            LogState::Removing(recovery) => recovery,
        }
    }

    pub(crate) fn is_recovering(self) -> bool {
        self.recovery().is_some()
    }

    pub(crate) fn advance_move(&mut self, step: LogMoveStep) {
        if let LogState::Serving | LogState::Moving(_) = self {
            *self = LogState::Moving(step);
        }
    }

    pub(crate) fn abandon_move(&mut self) {
        if let LogState::Moving(_) = self {
            *self = LogState::Serving;
        }
    }

    /// The shard has noticed that the log has failed. That ends its move.
    pub(crate) fn begin_recovery(&mut self, now_ms: i64) {
        let first = Recovery { since_ms: now_ms, is_being_rescued: false };
        let recovery = self.recovery().unwrap_or(first);
        *self = match self {
            LogState::Serving | LogState::Moving(_) | LogState::Recovering(_) => {
                LogState::Recovering(recovery)
            }
            LogState::Removing(_) => LogState::Removing(Some(recovery)),
        };
    }

    pub(crate) fn begin_removal(&mut self) {
        *self = LogState::Removing(self.recovery());
    }

    pub(crate) fn set_rescue(&mut self, is_running: bool) {
        let (LogState::Recovering(recovery) | LogState::Removing(Some(recovery))) = self else {
            panic!("only a log that has failed is rescued");
        };
        recovery.is_being_rescued = is_running;
    }

    /// Whether the log leaves the table now, and why. The shard asks after each commit.
    pub fn departure(self, facts: LogFacts) -> Option<LogDeparture> {
        if !facts.is_quiet || self.is_being_rescued() {
            return None;
        }
        match self {
            // Nobody needs the records of files that are about to be deleted.
            LogState::Removing(_) if !facts.keeps_files || !facts.needs_journal => {
                Some(LogDeparture::Remove)
            }
            LogState::Removing(Some(_)) => Some(LogDeparture::Strand),
            // The log is still writing those records. The end of that write brings another commit.
            LogState::Removing(None) => None,
            LogState::Recovering(_) => None,
            LogState::Serving | LogState::Moving(_) if facts.needs_journal || facts.is_stopping => {
                None
            }
            // A truncation comes before a move, whose copy would have the diverged records.
            LogState::Serving | LogState::Moving(_) if facts.truncation.is_some() => {
                facts.truncation.map(LogDeparture::Truncate)
            }
            LogState::Moving(LogMoveStep::Switching) => Some(LogDeparture::SwitchDirectory),
            // A handover takes its log out by itself, when all shards have paused.
            LogState::Serving
            | LogState::Moving(LogMoveStep::Settling | LogMoveStep::ChangingShard) => None,
        }
    }

    /// What to do with a log that may have failed, and whose partition is ready to be opened again.
    /// The shard asks once a second.
    pub fn after_failure(self, now_ms: i64, facts: &LogFacts) -> FailedLogAction {
        let Some(recovery) = self.recovery() else { return FailedLogAction::Wait };
        // The pause keeps a disk that stays full from causing a busy loop.
        if recovery.is_being_rescued || now_ms < recovery.since_ms + REOPEN_AFTER_MS {
            return FailedLogAction::Wait;
        }
        match facts.needs_journal {
            // The next start replays the journal.
            true if facts.is_stopping => FailedLogAction::Wait,
            true => FailedLogAction::Rescue,
            false if self.is_removing() => FailedLogAction::Wait,
            false => FailedLogAction::Reopen,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LogMoveStep::{ChangingShard, Settling, Switching};
    use super::LogState::{Moving, Recovering, Removing, Serving};
    use super::*;

    const WAITING: Recovery = Recovery { since_ms: 0, is_being_rescued: false };
    const RESCUE: Recovery = Recovery { is_being_rescued: true, ..WAITING };
    const TRUNCATION: Truncation = Truncation::To(7);

    /// The facts of a quiet log, changed as the words say.
    fn facts(words: &str) -> LogFacts {
        LogFacts {
            is_quiet: !words.contains("busy"),
            needs_journal: words.contains("journaled"),
            keeps_files: words.contains("tiered"),
            truncation: words.contains("diverged").then_some(TRUNCATION),
            is_stopping: words.contains("stopping"),
        }
    }

    #[test]
    fn a_log_leaves_only_when_that_loses_nothing() {
        use LogDeparture::{Remove, Strand, SwitchDirectory, Truncate};
        for (state, words, expected) in [
            (Serving, "", None),
            (Serving, "diverged", Some(Truncate(TRUNCATION))),
            (Serving, "diverged busy", None),
            (Serving, "diverged journaled", None),
            (Serving, "diverged stopping", None),
            (Moving(Settling), "", None),
            (Moving(ChangingShard), "", None),
            (Moving(Switching), "", Some(SwitchDirectory)),
            (Moving(Switching), "journaled", None),
            (Moving(Switching), "diverged", Some(Truncate(TRUNCATION))),
            (Recovering(WAITING), "diverged", None),
            (Removing(None), "journaled stopping", Some(Remove)),
            (Removing(None), "busy", None),
            (Removing(None), "tiered", Some(Remove)),
            (Removing(None), "tiered journaled", None),
            (Removing(Some(WAITING)), "journaled", Some(Remove)),
            (Removing(Some(WAITING)), "tiered journaled", Some(Strand)),
            (Removing(Some(RESCUE)), "", None),
        ] {
            assert_eq!(state.departure(facts(words)), expected, "{state:?} {words}");
        }
    }

    #[test]
    fn a_failed_log_is_rescued_before_it_is_opened_again() {
        use FailedLogAction::{Reopen, Rescue, Wait};
        for (state, now_ms, words, expected) in [
            (Serving, REOPEN_AFTER_MS, "", Wait),
            (Recovering(WAITING), REOPEN_AFTER_MS - 1, "", Wait),
            (Recovering(WAITING), REOPEN_AFTER_MS, "", Reopen),
            (Recovering(WAITING), REOPEN_AFTER_MS, "journaled", Rescue),
            (Recovering(WAITING), REOPEN_AFTER_MS, "journaled stopping", Wait),
            (Recovering(RESCUE), REOPEN_AFTER_MS, "journaled", Wait),
            (Removing(Some(WAITING)), REOPEN_AFTER_MS, "", Wait),
        ] {
            assert_eq!(state.after_failure(now_ms, &facts(words)), expected, "{state:?} {words}");
        }
    }

    #[test]
    fn a_failure_ends_a_move_and_outlasts_a_removal() {
        let mut state = Moving(Switching);
        state.begin_recovery(0);
        state.abandon_move();
        state.advance_move(Settling);
        state.begin_recovery(9);
        assert_eq!(state, Recovering(WAITING));
        state.set_rescue(true);
        state.begin_removal();
        assert_eq!(state, Removing(Some(RESCUE)));
    }
}
