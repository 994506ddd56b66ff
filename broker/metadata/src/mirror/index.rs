//! Finds and counts the topics of mirrors. A topic's state is decoded once, when it changes.

use super::{MirrorTopic, TopicPhase, decode};
use crate::image::MetadataImage;

impl MetadataImage {
    /// The state of a topic that a mirror has created, until that mirror is deleted.
    pub fn mirror_topic(&self, topic: &str) -> Option<&MirrorTopic> {
        self.indexes.mirror_topics.get(topic)?.as_ref()
    }

    /// The topics of the mirror `name`, ascending by their names. This passes the topics of all
    /// mirrors, so it is too slow for work that is repeated for each topic.
    pub fn topics_of_mirror(&self, name: &str) -> impl Iterator<Item = (&str, &MirrorTopic)> {
        self.indexes.mirror_topics.iter().filter_map(move |(topic, state)| {
            Some((topic.as_str(), state.as_ref().filter(|state| state.mirror == name)?))
        })
    }

    /// How many topics of the mirror `name` are in this phase.
    pub fn mirror_topic_count(&self, name: &str, phase: TopicPhase) -> usize {
        self.indexes.mirror_topic_counts.get(&(name.to_string(), phase)).copied().unwrap_or(0)
    }

    /// How many topics all mirrors have together.
    pub fn mirror_topic_total(&self) -> usize {
        self.indexes.mirror_topics.len()
    }

    /// How many partitions the topics of the mirror `name` have together.
    pub fn mirror_partition_count(&self, name: &str) -> usize {
        self.indexes.mirror_partition_counts.get(name).copied().unwrap_or(0)
    }

    /// Whether a topic takes no writes, because it is a copy. A state that a later version has
    /// written, and that this one cannot read, counts as a copy.
    pub fn is_read_only(&self, topic: &str) -> bool {
        match self.indexes.mirror_topics.get(topic) {
            None => false,
            Some(None) => true,
            Some(Some(state)) => state.phase != TopicPhase::Promoted,
        }
    }

    /// Follows a change of the setting that holds the state of `topic`.
    pub(crate) fn index_mirror_topic(&mut self, topic: &str, value: Option<&str>) {
        self.count_mirror_topic(topic, -1);
        match value {
            Some(value) => self.indexes.mirror_topics.insert(topic.into(), decode(value)),
            None => self.indexes.mirror_topics.remove(topic),
        }
        self.count_mirror_topic(topic, 1);
    }

    /// Follows a change in the number of partitions of `topic`.
    pub(crate) fn count_mirror_partitions(&mut self, topic: &str, change: isize) {
        if let Some(state) = self.mirror_topic(topic) {
            self.indexes.mirror_partition_counts.count(state.mirror.clone(), change);
        }
    }

    /// Adds a topic to the counts of its mirror if `sign` is 1, and takes it away if that is -1.
    fn count_mirror_topic(&mut self, topic: &str, sign: isize) {
        let Some(state) = self.mirror_topic(topic) else { return };
        self.indexes.mirror_topic_counts.count((state.mirror.clone(), state.phase), sign);
        let partitions = self.topic_named(topic).map_or(0, |topic| topic.partitions.len());
        self.count_mirror_partitions(topic, sign * partitions.cast_signed());
    }
}
