//! The hash that detects changes to a group's topics (KIP-1101). It must match Kafka's, so that
//! moving a log between Kafka and Ringlog causes no rebalance.
//!
//! ```text
//! topic  XXH3-64 of | 0 u8 | id, two longs | name | partitions i32 |, then for each partition
//!                   | index i32 |, then for each of its racks, sorted | length i32 | rack |
//! group  XXH3-64 of each topic's hash, by the topic's name; 0 when there is no topic
//! ```
//!
//! Numbers are little-endian. The topic id is read as two big-endian longs, which are then hashed
//! as little-endian. A name is hashed as its little-endian UTF-16 units, followed by their count as
//! an i32.

use ringlog_wire::Uuid;
use twox_hash::XxHash3_64;

use crate::TopicsView;

/// The properties of a topic that go into the hash.
pub(super) struct HashedTopic<'a> {
    pub id: Uuid,
    pub name: &'a str,
    pub partitions: i32,
    /// The metadata, which supplies the racks of the topic's replicas.
    pub view: &'a dyn TopicsView,
}

impl HashedTopic<'_> {
    /// `bytes` is a buffer that the topics of a group share.
    fn hash(&self, bytes: &mut Vec<u8>) -> u64 {
        bytes.clear();
        bytes.push(0);
        let (most, least) = self.id.as_bytes().split_at(8);
        bytes.extend(most.iter().rev());
        bytes.extend(least.iter().rev());
        put_string(bytes, self.name);
        bytes.extend(self.partitions.to_le_bytes());
        self.view.visit_racks(self.id, &mut |partition, racks| {
            bytes.extend(partition.to_le_bytes());
            for rack in racks {
                let units = rack.encode_utf16().count() as i32;
                bytes.extend(units.to_le_bytes());
                put_string(bytes, rack);
            }
        });
        XxHash3_64::oneshot(bytes)
    }
}

fn put_string(bytes: &mut Vec<u8>, text: &str) {
    let before = bytes.len();
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    let units = (bytes.len() - before) / 2;
    bytes.extend((units as i32).to_le_bytes());
}

/// The hash of a group's topics. `topics` must be sorted by name.
pub(super) fn of_group<'a>(topics: impl Iterator<Item = HashedTopic<'a>>) -> i64 {
    let mut bytes = Vec::new();
    let mut of_topic = Vec::new();
    for topic in topics {
        bytes.extend(topic.hash(&mut of_topic).to_le_bytes());
    }
    if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes) as i64 }
}

/// The hash of those of the named topics that exist. `names` must be sorted.
pub(super) fn of_existing<'a>(names: impl Iterator<Item = &'a str>, view: &dyn TopicsView) -> i64 {
    of_group(names.filter_map(|name| {
        let (id, partitions) = view.named(name)?;
        Some(HashedTopic { id, name, partitions, view })
    }))
}
