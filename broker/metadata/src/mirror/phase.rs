//! How far a mirror topic has come on its way to a promotion.

use serde::{Deserialize, Serialize};

/// The steps of a mirror topic's life. It passes them in this order, and only
/// [`TopicPhase::Draining`] can be skipped or taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicPhase {
    /// The leaders copy the source's batches.
    Copying,
    /// They go on copying, and the topic is promoted once nothing is missing.
    Draining,
    /// They copy no more, and abort the source's open transactions.
    Sealing,
    /// The topic takes writes like any other.
    Promoted,
}

impl TopicPhase {
    /// Whether the source's batches are appended in this phase.
    pub fn copies(self) -> bool {
        matches!(self, TopicPhase::Copying | TopicPhase::Draining)
    }
}
