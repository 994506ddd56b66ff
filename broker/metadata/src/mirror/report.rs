//! What a broker tells about its mirrors. DescribeMirrors carries it as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Difference, Divergence, FLUSH_SETTINGS, FOLLOWED_SETTINGS, Mirror, MirrorTopic};
use crate::image::{MetadataImage, RESOURCE_TOPIC};
use crate::topic_config::ConfigSources;

/// What the leader of a mirror's partition knows. It is up to a second old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The mirror's name.
    pub mirror: String,
    /// The topic's name.
    pub topic: String,
    /// The id of this cluster's topic, as Kafka prints it.
    pub topic_id: String,
    /// The partition's index.
    pub partition: i32,
    /// The epoch of the leader that reports.
    pub leader_epoch: i32,
    /// The copy's log start offset.
    pub start: i64,
    /// The copy's high watermark.
    pub end: i64,
    /// The source's high watermark, if this leader has heard it.
    pub source_end: Option<i64>,
    /// The copy has all that the source had at this time, in milliseconds since 1970. It is `None`
    /// until this leader has caught up once.
    pub complete_at_ms: Option<i64>,
    /// The milliseconds since `complete_at_ms`, or since the last such time that the metadata has.
    pub lag_ms: i64,
    /// Whether the source is known to continue the copy, and all in-sync replicas have its start.
    pub is_attached: bool,
    /// Since this time, in milliseconds since 1970, the leader has followed the source without a
    /// break. A comparison of the records holds for as long as this stays the same.
    #[serde(default)]
    pub unbroken_since_ms: i64,
    /// Whether compaction in the source may have hidden a difference since that break.
    #[serde(default)]
    pub needs_comparison: bool,
    /// Whether the source has long sent no batch between `end` and `source_end`. Redpanda uses
    /// offsets for batches that it hides.
    #[serde(default)]
    pub is_source_silent: bool,
    /// Present if the leader has found another history in the source, until the metadata has that.
    #[serde(default)]
    pub unsaved_divergence: Option<Divergence>,
    /// How many of the source's transactions are open in the copy.
    pub open_transactions: usize,
    /// Whether the copy has ended, has no open transaction, and is on all in-sync replicas.
    pub is_sealed: bool,
    /// Why nothing is copied, and what to do. It is left out while it is likely to pass.
    pub problem: Option<String>,
}

impl PartitionReport {
    /// Whether the copy is at most a few seconds behind all that the source sends.
    pub fn has_caught_up(&self) -> bool {
        const LAG_MS_MAX: i64 = 10_000;
        self.is_source_silent || (self.complete_at_ms.is_some() && self.lag_ms <= LAG_MS_MAX)
    }

    /// How many offsets the copy lacks, as far as that is known.
    pub fn lag(&self) -> Option<i64> {
        Some(self.source_end?.saturating_sub(self.end).max(0))
    }
}

/// What a mirror's agent has found in its last round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentReport {
    /// Why the round has failed, so that topics, settings and offsets do not follow.
    pub problem: Option<String>,
    /// What is not copied, and why. The list may be cut.
    pub warnings: Vec<String>,
    /// How many groups have offsets that follow the source.
    pub groups: usize,
    /// What a planned promotion still waits for.
    pub waits_for: Vec<String>,
    /// All that the last full comparison has found, if that is recent.
    #[serde(default)]
    pub differences: Option<Vec<Difference>>,
    /// That comparison answers the checks up to this number.
    #[serde(default)]
    pub check_done: u64,
    /// How many partitions wait for the comparison of their records.
    #[serde(default)]
    pub partitions_to_compare: usize,
}

/// A mirror topic in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEntry {
    /// The id of this cluster's topic, as Kafka prints it.
    pub id: String,
    /// The leader epoch of each partition.
    pub epochs: Vec<i32>,
    /// The topic's values of the [`FOLLOWED_SETTINGS`] and the [`FLUSH_SETTINGS`].
    pub settings: BTreeMap<String, String>,
    /// The topic's state.
    pub state: MirrorTopic,
}

impl TopicEntry {
    /// The topics of the mirror `name`, by their names.
    pub fn all_of(image: &MetadataImage, name: &str) -> BTreeMap<String, TopicEntry> {
        let entries = image.topics_of_mirror(name).filter_map(|(topic_name, state)| {
            let topic = image.topic_named(topic_name)?;
            let own = image.configs_of(RESOURCE_TOPIC, topic_name)?;
            let copied = own.iter().filter(|(setting, _)| is_copied(setting));
            let settings = copied.map(|(name, value)| (name.clone(), value.clone())).collect();
            let epochs = topic.partitions.values().map(|it| it.leader_epoch).collect();
            let id = topic.id.to_string();
            Some((topic_name.into(), TopicEntry { id, epochs, settings, state: state.clone() }))
        });
        entries.collect()
    }
}

fn is_copied(setting: &str) -> bool {
    FOLLOWED_SETTINGS.contains(&setting) || FLUSH_SETTINGS.contains(&setting)
}

/// What one broker knows about one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerReport {
    /// The mirror's definition.
    pub mirror: Mirror,
    /// Its topics, by name.
    pub topics: BTreeMap<String, TopicEntry>,
    /// The partitions that the broker leads.
    pub partitions: Vec<PartitionReport>,
    /// Present if the broker runs the mirror's agent.
    pub agent: Option<AgentReport>,
    /// The values that the broker gives a topic without its own, for the settings that are copied.
    #[serde(default)]
    pub defaults: BTreeMap<String, String>,
}

impl BrokerReport {
    /// The value of [`BrokerReport::defaults`].
    pub fn defaults_of(sources: ConfigSources<'_>) -> BTreeMap<String, String> {
        let defaults = sources.effective_all(None).into_iter().filter(|it| is_copied(it.name));
        defaults.map(|setting| (setting.name.into(), setting.value)).collect()
    }
}
