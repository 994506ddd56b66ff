//! Removes members that leave or time out.

use ringlog_wire::records::group::{GroupRecord, StreamsGroupMetadataValue};

use super::{StreamsGroup, StreamsGroupContext, records};
use crate::group::{GroupError, rules};

impl StreamsGroup {
    /// Takes members out of the group, with one new group epoch. Returns the applied records.
    pub(super) fn fence<'a>(
        &mut self,
        at: &StreamsGroupContext<'_>,
        ids: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        let mut all: Vec<_> =
            ids.into_iter().flat_map(|id| records::remove_member(&self.id, id)).collect();
        let metadata = StreamsGroupMetadataValue { epoch: self.next_epoch(), ..self.metadata() };
        all.push(records::group(&self.id, Some(metadata)));
        rules::check_batch(&all, at.batch_bytes_max)?;
        for record in &all {
            self.replay(record);
        }
        Ok(all)
    }

    /// Fences the members whose timers have expired, and returns the applied records. Members whose
    /// records do not fit into one batch stay due for the next call.
    pub(super) fn timer(&mut self, at: &StreamsGroupContext<'_>) -> Vec<GroupRecord> {
        let due = self.expired(at.now_ms, at.batch_bytes_max);
        if due.is_empty() {
            return Vec::new();
        }
        self.fence(at, due.keys()).unwrap_or_else(|_| {
            self.deadlines.retry(at.now_ms, &due);
            Vec::new()
        })
    }
}
