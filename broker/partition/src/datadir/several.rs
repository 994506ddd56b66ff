//! The start of a broker that has several log directories (KIP-858): which of them are absent, and
//! which copy of a replica counts after a move.
//!
//! An empty directory may be a new disk, or the mount point of a disk that is not mounted. To tell
//! the two apart, each directory has a [list](ListedDirectory) of all of them.
//!
//! Invariants:
//! - While a listed directory is absent, no replica that is missing at the start is created anew,
//!   and no `-delete` directory is removed: it may be the only copy after an interrupted move.
//! - A copy replaces its log only if the log's directory was renamed for that very copy.

use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_wire::Uuid;

use super::stop::{DELETE_SUFFIX, FUTURE_SUFFIX, NAME_BYTES_MAX, delete_dir};
use super::{DataDirIdentity, FileOperation};

/// The private file that lists the directories of a broker that has several.
pub const DIRECTORIES: &str = "ringlog.directories";

/// A line in the list of log directories is not an id with a path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed line {0:?}")]
pub struct MalformedLine(String);

/// One line of [`DIRECTORIES`]. The first line is the directory that has the broker's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedDirectory {
    /// The `directory.id`.
    pub id: Uuid,
    /// Where the directory was seen last.
    pub path: String,
}

impl ListedDirectory {
    /// Parses the file.
    ///
    /// # Errors
    /// The line that is malformed.
    pub fn parse(bytes: &[u8]) -> Result<Vec<ListedDirectory>, MalformedLine> {
        let parse = |line: &str| {
            let (id, path) = line.split_once(' ')?;
            Some(ListedDirectory { id: id.parse().ok()?, path: path.into() })
        };
        let or_error = |line: &str| parse(line).ok_or_else(|| MalformedLine(line.into()));
        String::from_utf8_lossy(bytes).lines().map(or_error).collect()
    }

    /// The step that stores the list. A broker with one directory needs none.
    pub fn step(list: &[ListedDirectory]) -> FileOperation {
        let lines = list
            .iter()
            .map(|ListedDirectory { id, path }| format!("{id} {}\n", path.replace('\n', " ")));
        match list {
            [] | [_] => FileOperation::Remove(DIRECTORIES.into()),
            _ => FileOperation::Replace(DIRECTORIES.into(), lines.collect::<String>().into_bytes()),
        }
    }
}

/// The step that formats an empty directory which only holds logs.
pub fn additional_format_step(node_id: i32, identity: DataDirIdentity) -> FileOperation {
    FileOperation::Replace(META_PROPERTIES.into(), identity.meta_properties(node_id))
}

/// The directories of one move. A crash between any two of its steps leaves one complete log.
///
/// ```text
///                                 source              target
/// 1. the move begins              topic-0             future (empty), discarded (filling)
/// 2. the closed log is copied     topic-0             future (complete)
/// 3. the move is decided          discarded           future
/// 4. the log is opened            discarded           topic-0
/// 5. the old log is removed                           topic-0
/// ```
///
/// The unfinished copy has a name that every start removes, also Apache Kafka's. The empty
/// directory beside it makes Ringlog begin the move again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMoveNames {
    /// `topic-0`.
    pub live: String,
    /// `topic-0.<id>-future`.
    pub future: String,
    /// `topic-0.<id>-delete`.
    pub discarded: String,
}

impl LogMoveNames {
    /// The names for a move with a random `id`, or `None` if the topic's name is too long for them.
    pub fn new(topic: &str, partition: i32, id: Uuid) -> Option<LogMoveNames> {
        let live = format!("{topic}-{partition}");
        let future = format!("{live}.{:032x}{FUTURE_SUFFIX}", u128::from_be_bytes(id.0));
        let discarded = delete_dir(topic, partition, id);
        (future.len() <= NAME_BYTES_MAX).then_some(LogMoveNames { live, future, discarded })
    }

    /// A name with which the directory `future` can be removed. It is neither that of the
    /// unfinished copy, nor could a start take it for the log that another copy has replaced.
    pub fn given_up(&self, id: Uuid) -> String {
        format!("{}.{:032x}{DELETE_SUFFIX}", self.live, u128::from_be_bytes(id.0))
    }

    /// The names that belong to the directory `future`.
    pub fn of_future(future: &str) -> Option<LogMoveNames> {
        let stem = future.strip_suffix(FUTURE_SUFFIX)?;
        let live = stem.rsplit_once('.')?.0.into();
        let discarded = format!("{stem}{DELETE_SUFFIX}");
        Some(LogMoveNames { live, future: future.into(), discarded })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_and_the_names_are_read_as_they_were_written() {
        let id = Uuid([7; 16]);
        let list = ["/a", "/with space"].map(|path| ListedDirectory { id, path: path.into() });
        let FileOperation::Replace(_, bytes) = ListedDirectory::step(&list) else {
            panic!("two need a list")
        };
        assert_eq!(ListedDirectory::parse(&bytes).unwrap(), list);
        assert!(ListedDirectory::parse(b"/a\n").is_err());

        let names = LogMoveNames::new("a.b-c", 3, id).unwrap();
        assert_eq!(LogMoveNames::of_future(&names.future), Some(names));
        assert_eq!(LogMoveNames::new(&"x".repeat(214), 0, id), None);
    }
}
