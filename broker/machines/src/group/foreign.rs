//! Protects the share groups and streams groups that an Apache coordinator has left in the log.
//!
//! Ringlog does not serve these groups. It must not give their ids to groups of its own either,
//! because an Apache coordinator cannot load a log in which one id has two kinds of group. Their
//! committed offsets can be read, and they neither change nor expire here.

use ringlog_wire::ErrorCode;

use super::Groups;
use super::event::Event;

impl Groups {
    /// Notes whether a share or streams group with this id exists.
    pub(super) fn apply_foreign(&mut self, id: &str, exists: bool) {
        match exists {
            true => drop(self.foreign.insert(id.into())),
            false => drop(self.foreign.remove(id)),
        }
    }

    /// If `event` would write records under the id of a share or streams group, returns that id and
    /// the error with which the caller has to refuse the event.
    pub fn foreign_refusal<'a>(&self, event: &'a Event) -> Option<(&'a str, ErrorCode)> {
        let (id, code) = match event {
            Event::Join { request, .. } => {
                (&request.group_id, ErrorCode::InconsistentGroupProtocol)
            }
            Event::ConsumerHeartbeat { request, .. } => {
                (&request.group_id, ErrorCode::GroupIdNotFound)
            }
            Event::Commit { request, .. } => (&request.group_id, ErrorCode::GroupIdNotFound),
            Event::TxnCommit { request, .. } => (&request.group_id, ErrorCode::GroupIdNotFound),
            Event::DeleteOffsets { request, .. } => (&request.group_id, ErrorCode::GroupIdNotFound),
            Event::Delete { group_id, .. } => (group_id, ErrorCode::GroupIdNotFound),
            _ => return None,
        };
        self.foreign.contains(id.as_str()).then_some((id, code))
    }
}
