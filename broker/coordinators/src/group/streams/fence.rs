//! Removes members that leave or time out.

use ringlog_wire::records::group::{GroupRecord, StreamsGroupMetadataValue};
use ringlog_wire::records::streams_group::MEMBER_UNREVOKED_TASKS;

use super::{Context, StreamsGroup, records};
use crate::group::deadlines::{TOMBSTONE_BYTES, TimerKind};
use crate::group::{GroupError, rules};

impl StreamsGroup {
    /// Takes members out of the group, with one new group epoch. Returns the applied records.
    pub(super) fn fence<'a>(
        &mut self,
        at: &Context<'_>,
        ids: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        let mut all: Vec<_> =
            ids.into_iter().flat_map(|id| records::remove_member(&self.id, id)).collect();
        let epoch = self.metadata.epoch.saturating_add(1);
        let metadata = StreamsGroupMetadataValue { epoch, ..self.metadata.clone() };
        all.push(records::group(&self.id, Some(metadata)));
        rules::check_batch(&all, at.batch_bytes_max)?;
        all.iter().for_each(|record| self.replay(record));
        Ok(all)
    }

    /// Sets or cancels the member's deadline for revoking tasks.
    pub(super) fn expect_revocation(&mut self, now_ms: i64, id: &str) {
        let member = &self.members[id];
        let kind = TimerKind::Rebalance { epoch: member.current.epoch };
        if member.current.state == MEMBER_UNREVOKED_TASKS {
            self.deadlines.set(id, kind, now_ms + i64::from(member.metadata.rebalance_timeout_ms));
        } else {
            self.deadlines.cancel(id, kind);
        }
    }

    /// Starts the members' timers after the replay.
    pub fn loaded(&mut self, now_ms: i64, session_timeout_ms: i32) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.deadlines.set(&id, TimerKind::Session, now_ms + i64::from(session_timeout_ms));
            self.expect_revocation(now_ms, &id);
        }
    }

    /// Fences the members whose timers have expired, and returns the applied records. Members whose
    /// records do not fit into one batch stay due for the next call.
    pub(super) fn timer(&mut self, at: &Context<'_>) -> Vec<GroupRecord> {
        let key_bytes = TOMBSTONE_BYTES + self.id.len();
        let bytes = |id: &str, _| Some(3 * (key_bytes + id.len()));
        let due = self.deadlines.pop_due(at.now_ms, at.batch_bytes_max, bytes);
        if due.is_empty() {
            return Vec::new();
        }
        self.fence(at, due.keys()).unwrap_or_else(|_| {
            self.deadlines.retry(at.now_ms, &due);
            Vec::new()
        })
    }
}
