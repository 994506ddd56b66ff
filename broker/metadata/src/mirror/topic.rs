//! The state of one topic of a mirror.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::phase::TopicPhase;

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
