//! The keys of a partition's objects. The [module above](super) shows them.

use ringlog_wire::Uuid;

/// The manifest's entry in the listing of a partition.
pub const MANIFEST: &str = "manifest";

/// The keys of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectKeys(String);

impl ObjectKeys {
    /// The keys of partition `index` of the topic with this id.
    pub fn new(topic: Uuid, index: i32) -> ObjectKeys {
        ObjectKeys(format!("{topic}/{index}/"))
    }

    /// The prefix of all keys of the partition.
    pub fn prefix(&self) -> String {
        self.0.clone()
    }

    /// The manifest.
    pub fn manifest(&self) -> String {
        format!("{}{MANIFEST}", self.0)
    }

    /// The prefix of the objects of a segment or a page.
    pub fn folder(&self, name: &str) -> String {
        format!("{}{name}/", self.0)
    }

    /// One part of a segment's batches.
    pub fn part(&self, name: &str, number: u32) -> String {
        format!("{}{name}/{number}.log", self.0)
    }

    /// A segment's [`RemoteIndex`](ringlog_storage::remote_index::RemoteIndex).
    pub fn index(&self, name: &str) -> String {
        format!("{}{name}/index", self.0)
    }

    /// The producer snapshot at a segment's end, in Kafka's format.
    pub fn producers(&self, name: &str) -> String {
        format!("{}{name}/producers", self.0)
    }

    /// A page of the manifest.
    pub fn page(&self, name: &str) -> String {
        format!("{}{name}/page", self.0)
    }
}

/// The prefix of all keys of the topic with this id.
pub fn topic_prefix(topic: Uuid) -> String {
    format!("{topic}/")
}

/// The topic id in an entry of the root's listing, or `None` if the entry is something else.
pub fn parse_topic(entry: &str) -> Option<Uuid> {
    entry.strip_suffix('/')?.parse().ok()
}

/// The partition in an entry of a topic's listing, or `None` if the entry is something else.
pub fn parse_partition(entry: &str) -> Option<i32> {
    let index = entry.strip_suffix('/')?.parse().ok()?;
    (index >= 0 && format!("{index}/") == entry).then_some(index)
}

/// Whether `key` is that of a part of a segment.
pub fn is_part(key: &str) -> bool {
    key.ends_with(".log")
}

/// The name for a new segment or page that a leader writes in `leader_epoch`.
pub fn new_name(base_offset: i64, leader_epoch: i32, random: u64) -> String {
    format!("{base_offset:020}-{leader_epoch}-{random:016x}")
}

/// The base offset in a name that [`new_name`] has made.
pub fn base_offset(name: &str) -> Option<i64> {
    name.split_once('-')?.0.parse().ok()
}

/// The name in an entry of a partition's listing, with the leader epoch in which it was written.
/// Returns `None` for an entry that is not a segment or a page.
pub fn parse_folder(entry: &str) -> Option<(&str, i32)> {
    let name = entry.strip_suffix('/')?;
    let (base_offset, rest) = name.split_once('-')?;
    let (epoch, random) = rest.split_once('-')?;
    let epoch = epoch.parse().ok()?;
    let random = u64::from_str_radix(random, 16).ok()?;
    (new_name(base_offset.parse().ok()?, epoch, random) == name).then_some((name, epoch))
}
