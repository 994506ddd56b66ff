//! What the metadata says about mirrors. A mirror copies topics of another cluster, its *source*,
//! with the same bytes at the same offsets. `broker/docs/reference/mirroring.md` has the design.
//!
//! The metadata log must stay in Kafka's format, so all state is kept in settings:
//!
//! | state | where it is |
//! |--|--|
//! | [`Mirror`] | the cluster's setting `ringlog.mirror.NAME` |
//! | [`MirrorTopic`] | the topic's setting `ringlog.mirror` |
//!
//! Invariants:
//! - Only a [`MirrorChange`] writes these settings, and none of them holds a password.
//! - While a mirror exists, every registered broker knows mirrors. Any other broker would take
//!   writes to a mirror topic.

mod change;
mod difference;
pub(crate) mod phase;
mod report;

use std::collections::{BTreeMap, BTreeSet};

pub use change::{ImportedCredential, MirrorChange, MirrorOptions, TopicOfSource, TopicProgress};
pub use difference::{Difference, DifferenceKind};
pub use phase::TopicPhase;
pub use report::{AgentReport, BrokerReport, PartitionReport, TopicEntry};
use ringlog_wire::Address;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config_value::check_value;
use crate::image::{MetadataImage, RESOURCE_BROKER, RESOURCE_TOPIC};
use crate::{features, topic_config};

/// The topic setting that holds a [`MirrorTopic`].
pub const TOPIC_SETTING: &str = "ringlog.mirror";
/// The cluster's setting with this prefix and a mirror's name holds the [`Mirror`].
const MIRROR_PREFIX: &str = "ringlog.mirror.";

/// A mirror's partition begins this many leader epochs above its source. A client that moves here
/// would take a lower epoch for outdated metadata.
pub const EPOCH_GAP: i32 = 100_000;
/// A copied batch's epoch lies at least this far below the partition's own. That tells copied
/// batches from later ones, also after the mirror was deleted.
pub const EPOCH_GAP_MIN: i32 = EPOCH_GAP / 2;

/// Each new mirror moves the cluster's producer ids to a later range of this size, because both
/// clusters count from 0. A log would take two producers with one id for the same producer.
pub const PRODUCER_ID_RANGE: i64 = 1 << 40;

/// The topic settings that follow the source. The others, such as `min.insync.replicas`, describe
/// the cluster and not the data.
pub const FOLLOWED_SETTINGS: [&str; 13] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.ms",
];

/// A copy takes these settings only if its source has a limit there, and never loses them. So a
/// source without one does not weaken what this cluster's operator has chosen.
pub const FLUSH_SETTINGS: [&str; 2] = ["flush.messages", "flush.ms"];

/// What a copy has where its source tells no value. These settings delete nothing.
const CAUTIOUS_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// The most bytes in the value of a followed setting. A valid value is far shorter.
const VALUE_BYTES_MAX: usize = 64;

/// The definition of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// Some brokers of the source, as `HOST:PORT,HOST:PORT`.
    pub source: String,
    /// The path of a Kafka client's properties file, which every broker has.
    pub source_config: Option<String>,
    /// The source's cluster id. It is known from the first topic on, and never changes.
    pub source_cluster_id: Option<String>,
    /// A regular expression that matches the whole names of the topics to copy.
    pub topics: String,
    /// The same for the groups whose offsets are copied.
    pub groups: String,
    /// The replicas of each new topic, or `None` for `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The most bytes per second that each broker copies, or `None` for no limit.
    pub rate: Option<i64>,
    /// Whether the mirror leaves the source alone.
    pub is_paused: bool,
    /// Whether the whole mirror was promoted or failed over.
    pub is_ending: bool,
    /// Whether the promotion of the whole mirror still waits for the agent's last comparison.
    #[serde(default)]
    pub is_draining: bool,
    /// The names of the [differences](Difference) that the waiting promotion accepts.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// The number of the last comparison that an operator has asked for.
    #[serde(default)]
    pub check_asked: u64,
    /// A regular expression for the topics whose records that comparison reads, or `None` for all.
    #[serde(default)]
    pub check_topics: Option<String>,
    /// The number of the last comparison that has ended.
    #[serde(default)]
    pub check_done: u64,
}

impl Mirror {
    /// Whether both reach the same addresses with the same login. A login is checked together with
    /// its addresses, so it must not be kept when only they change.
    pub fn has_same_source(&self, other: &Mirror) -> bool {
        (&self.source, &self.source_config) == (&other.source, &other.source_config)
    }

    /// The addresses in [`Mirror::source`], or `None` if one of them is invalid.
    pub fn source_addresses(&self) -> Option<Vec<Address>> {
        self.source.split(',').map(|address| Address::parse(address.trim())).collect()
    }
}

/// A time at which a copy lacked nothing, and for how long that protects it from compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteAt {
    /// The copy has all that the source had at this time, in milliseconds since 1970. For a new
    /// copy it is the time of its creation, because an empty log needs no earlier tombstone.
    pub time_ms: i64,
    /// The topic's `delete.retention.ms` at that time. Raising it later brings no tombstone back.
    pub delete_retention_ms: i64,
}

/// How a partition's source has turned out to have another history than the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Divergence {
    /// The source lacks the copy's last records, or has others at their offsets.
    Truncated,
    /// The source's topic has another id.
    Recreated,
    /// The source may have dropped the marker of a transaction that is open in the copy.
    Markers,
    /// A comparison has found other records.
    Records,
}

/// In [`MirrorTopic::diverged`], this index stands for all partitions.
const ALL_PARTITIONS: i32 = -1;
/// With more diverged partitions, the whole topic stops. Its state has to fit into a setting.
const DIVERGED_MAX: usize = 1000;

/// The state of a topic that a mirror has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// The mirror's name.
    pub mirror: String,
    /// The id of the source's topic as Kafka prints it, if the source has topic ids.
    pub source_id: Option<String>,
    /// How far the topic has come.
    pub phase: TopicPhase,
    /// The partitions below this index have found the start of their source. Only the others may
    /// begin at a later offset, because no record can have expired unnoticed there.
    pub begun: i32,
    /// Whether the operator has allowed partitions to restart after records that the source no
    /// longer has.
    pub skips_lost: bool,
    /// What a new leader may assume about all partitions.
    pub complete_at: CompleteAt,
    /// After a planned promotion, the sum of the end offsets that the source then had.
    pub promoted_at: Option<i64>,
    /// The partitions that copy nothing until the operator decides. The source could later lose
    /// the evidence, for example by compaction.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub diverged: BTreeMap<i32, Divergence>,
    /// The names of the topic's settings that were only defaults of the source's brokers, and that
    /// nobody has changed here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub defaults: BTreeSet<String>,
}

impl MirrorTopic {
    /// Why the partition `index` stays stopped, if it does.
    pub fn divergence(&self, index: i32) -> Option<Divergence> {
        self.diverged.get(&index).or(self.diverged.get(&ALL_PARTITIONS)).copied()
    }

    /// Stops a partition. Its first reason stays.
    pub fn diverge(&mut self, index: i32, why: Divergence) {
        if self.divergence(index).is_none() {
            let is_full = self.diverged.len() >= DIVERGED_MAX;
            self.diverged.insert(if is_full { ALL_PARTITIONS } else { index }, why);
        }
    }
}

pub(crate) fn decode<T: DeserializeOwned>(value: &str) -> Option<T> {
    serde_json::from_str(value).ok()
}

/// A state, a change or a report as JSON.
pub fn encode(state: &impl Serialize) -> String {
    serde_json::to_string(state).expect("its maps have strings as keys")
}

/// The name of the cluster's setting that holds the mirror `name`.
pub fn setting_of(name: &str) -> String {
    format!("{MIRROR_PREFIX}{name}")
}

/// Whether a setting of a topic or of the cluster holds the state of a mirror.
pub fn is_state(setting: &str) -> bool {
    setting == TOPIC_SETTING || setting.starts_with(MIRROR_PREFIX)
}

/// Whether a mirror topic takes this setting from its source. An older Kafka may allow a value that
/// is invalid here.
pub fn is_followed(setting: &str, value: &str) -> bool {
    let is_listed = FOLLOWED_SETTINGS.contains(&setting) || FLUSH_SETTINGS.contains(&setting);
    let known = topic_config::find(setting).filter(|_| is_listed);
    value.len() <= VALUE_BYTES_MAX
        && known.is_some_and(|known| check_value(setting, known.kind, value).is_ok())
}

/// The settings of a copy whose source has these. A value that is invalid here is left out.
pub fn followed_settings(of_source: Option<&BTreeMap<String, String>>) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::from(CAUTIOUS_SETTINGS.map(|(name, it)| (name.into(), it.into())));
    for (name, value) in of_source.into_iter().flatten() {
        if is_followed(name, value) {
            settings.insert(name.clone(), value.clone());
        }
    }
    settings
}

impl MetadataImage {
    /// All mirrors, by name.
    pub fn mirrors(&self) -> BTreeMap<String, Mirror> {
        let mut mirrors = BTreeMap::new();
        for (setting, value) in self.configs_of(RESOURCE_BROKER, "").iter().flat_map(|it| &***it) {
            if let Some(name) = setting.strip_prefix(MIRROR_PREFIX)
                && let Some(mirror) = decode(value)
            {
                mirrors.insert(name.to_string(), mirror);
            }
        }
        mirrors
    }

    /// The state of a topic that a mirror has created, until that mirror is deleted.
    pub fn mirror_topic(&self, topic: &str) -> Option<MirrorTopic> {
        decode(self.topic_config(topic, TOPIC_SETTING)?)
    }

    /// How many topics of the mirror `name` are in this phase.
    pub fn mirror_topic_count(&self, name: &str, phase: TopicPhase) -> usize {
        self.indexes.mirror_topic_counts.get(&(name.to_string(), phase)).copied().unwrap_or(0)
    }

    /// How many topics all mirrors have together.
    pub fn mirror_topic_total(&self) -> usize {
        self.indexes.mirror_topic_counts.values().sum()
    }

    /// The topics of the mirror `name`, by their names. This decodes the states of all mirrors'
    /// topics, so it is too slow for work that is repeated for each topic.
    pub fn topics_of_mirror(&self, name: &str) -> BTreeMap<String, MirrorTopic> {
        let of_topics = self.configs.range((RESOURCE_TOPIC, String::new())..);
        let mut topics = BTreeMap::new();
        for ((_, topic), settings) in of_topics.take_while(|(key, _)| key.0 == RESOURCE_TOPIC) {
            let state = settings.get(TOPIC_SETTING).and_then(|value| decode::<MirrorTopic>(value));
            if let Some(state) = state.filter(|state| state.mirror == name) {
                topics.insert(topic.clone(), state);
            }
        }
        topics
    }

    /// Whether a topic takes no writes, because it is a copy. A state that a later version has
    /// written, and that this one cannot read, counts as a copy.
    pub fn is_read_only(&self, topic: &str) -> bool {
        self.topic_config(topic, TOPIC_SETTING).is_some()
            && self.mirror_topic(topic).is_none_or(|state| state.phase != TopicPhase::Promoted)
    }

    /// The lowest producer id that may be given out. It is 0 unless the cluster has had a mirror.
    pub fn producer_id_floor(&self) -> i64 {
        self.next_producer_id - self.next_producer_id % PRODUCER_ID_RANGE
    }

    /// Says which node keeps this cluster from having mirrors, if one does.
    pub fn mirror_obstacle(&self) -> Option<String> {
        let refusal = |node: String| {
            format!(
                "A mirror needs Ringlog 0.6.0 or later on all nodes, but {node} runs something \
                 else. Upgrade that node, or unregister it if it is gone."
            )
        };
        if let Some(broker) = self.brokers.values().find(|it| !features::has_mirrors(&it.features))
        {
            return Some(refusal(format!("broker {}", broker.id)));
        }
        if self.controllers.is_empty() {
            return Some("A mirror needs metadata.version 3.7-IV0 or later.".into());
        }
        // The registration of a controller that has left the quorum may stay for ever.
        let voters = &self.quorum.voters;
        let votes = |id: i32| voters.is_empty() || voters.iter().any(|voter| voter.id == id);
        let mut controllers = self.controllers.values().filter(|controller| votes(controller.id));
        let other = controllers.find(|controller| !features::has_mirrors(&controller.features))?;
        Some(refusal(format!("controller {}", other.id)))
    }
}
