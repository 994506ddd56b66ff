//! The topics and group settings that the tests of all coordinators work with.

use std::cell::Cell;
use std::collections::BTreeMap;

use ringlog_metadata::group_config::{ShareSettings, StreamsSettings};
use ringlog_wire::Uuid;

use crate::TopicsView;

#[derive(Default)]
pub struct TestTopics {
    /// The id and the partition count of each topic.
    pub by_name: BTreeMap<String, (Uuid, i32)>,
    /// Every partition's replicas are in these racks.
    pub racks: Vec<&'static str>,
    pub share: ShareSettings,
    pub streams: StreamsSettings,
    /// How often the racks were asked for, which a hash does for each partition.
    pub rack_lookups: Cell<usize>,
    version: i64,
    created_version: i64,
}

pub fn uuid(number: u128) -> Uuid {
    Uuid(number.to_be_bytes())
}

impl TestTopics {
    /// Topic `a` has id 1 and 4 partitions. Topic `b` has id 2 and 1 partition.
    pub fn new() -> TestTopics {
        TestTopics::of(&[("a", 4), ("b", 1)])
    }

    /// Topics with these names and partition counts, and with the ids 1, 2 and so on.
    pub fn of(counts: &[(&str, i32)]) -> TestTopics {
        let mut topics = TestTopics::default();
        for (name, count) in counts {
            topics.create(name, *count);
        }
        topics
    }

    /// Creates or replaces a topic, with a new id.
    pub fn create(&mut self, name: &str, partitions: i32) {
        self.put(name, uuid(self.version as u128 + 1), partitions);
    }

    pub fn put(&mut self, name: &str, id: Uuid, partitions: i32) {
        self.version += 1;
        self.created_version = self.version;
        self.by_name.insert(name.to_owned(), (id, partitions));
    }

    pub fn grow(&mut self, name: &str, more: i32) {
        self.version += 1;
        self.by_name.get_mut(name).expect("the topic exists").1 += more;
    }

    pub fn delete(&mut self, name: &str) -> Uuid {
        self.version += 1;
        self.by_name.remove(name).expect("the topic exists").0
    }

    pub fn partitions(&self, name: &str) -> Option<i32> {
        self.named(name).map(|(_, count)| count)
    }
}

impl TopicsView for TestTopics {
    fn named(&self, name: &str) -> Option<(Uuid, i32)> {
        self.by_name.get(name).copied()
    }

    fn with_id(&self, id: Uuid) -> Option<(&str, i32)> {
        let mut all = self.by_name.iter();
        all.find(|(_, (known, _))| *known == id).map(|(name, (_, count))| (name.as_str(), *count))
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(self.by_name.keys().map(String::as_str))
    }

    fn version(&self) -> i64 {
        self.version
    }

    fn created_version(&self) -> i64 {
        self.created_version
    }

    fn visit_racks(&self, topic: Uuid, visit: &mut dyn FnMut(i32, &[&str])) {
        for index in 0..self.with_id(topic).map_or(0, |(_, count)| count) {
            self.rack_lookups.update(|count| count + 1);
            visit(index, &self.racks);
        }
    }

    fn share_settings(&self, _: &str) -> ShareSettings {
        self.share
    }

    fn streams_settings(&self, _: &str) -> StreamsSettings {
        self.streams
    }
}
