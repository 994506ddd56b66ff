//! Protects the share groups and streams groups that an Apache coordinator has left in the log.
//!
//! Ringlog does not serve these groups. It must not give their ids to groups of its own either,
//! because an Apache coordinator cannot load a log in which one id has two kinds of group. Their
//! committed offsets can be read, and they neither change nor expire here.

use ringlog_wire::ErrorCode;

use super::Groups;
use super::event::Event;

/// The record types that say that a group exists: ShareGroupMetadata and StreamsGroupMetadata.
const GROUP_RECORD_TYPES: [i16; 2] = [11, 17];

/// The group id in the key of such a record: the type, the id's length, and the id.
fn group_of_key(key: &[u8]) -> Option<&str> {
    let (record_type, rest) = key.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let id = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    str::from_utf8(id)
        .ok()
        .filter(|_| GROUP_RECORD_TYPES.contains(&i16::from_be_bytes(*record_type)))
}

impl Groups {
    /// Applies a record of an unknown type. `exists` is false for a tombstone.
    pub(super) fn apply_foreign(&mut self, key: &[u8], exists: bool) {
        match group_of_key(key) {
            Some(id) if exists => drop(self.foreign.insert(id.into())),
            Some(id) => drop(self.foreign.remove(id)),
            None => {}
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
