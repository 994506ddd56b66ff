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
mod index;
pub(crate) mod phase;
mod report;
pub(crate) mod topic;

use std::collections::BTreeMap;

pub use change::{ImportedCredential, MirrorChange, MirrorOptions, TopicOfSource, TopicProgress};
pub use difference::{Difference, DifferenceKind};
pub use phase::TopicPhase;
pub use report::{AgentReport, BrokerReport, PartitionReport, TopicEntry};
use ringlog_wire::Address;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use topic::{CompleteAt, Divergence, MirrorTopic};

use crate::config_value::check_value;
use crate::image::{MetadataImage, RESOURCE_BROKER};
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
