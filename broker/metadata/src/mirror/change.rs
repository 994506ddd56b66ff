//! The changes of a mirror that the controller decides on. AlterMirror carries them as JSON.
//!
//! Invariant: a change may arrive twice, or late. It then has no effect, or is refused.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Divergence;

/// The options that an operator gives a mirror. `None` keeps the present value, or the default.
/// [`Mirror`](super::Mirror) explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "they are the fields of a mirror")]
pub struct MirrorOptions {
    pub source: Option<String>,
    /// An empty path removes the file.
    pub source_config: Option<String>,
    pub topics: Option<String>,
    pub groups: Option<String>,
    pub replication_factor: Option<i16>,
    /// 0 removes the limit.
    pub rate: Option<i64>,
}

/// A topic as the source describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicOfSource {
    /// The topic's name.
    pub name: String,
    /// The topic's id as Kafka prints it, if the source has topic ids.
    pub id: Option<String>,
    /// The leader epoch of each partition, or -1 if the source names none.
    pub epochs: Vec<i32>,
    /// The effective values of the [followed settings](super::FOLLOWED_SETTINGS), if they are
    /// known.
    pub settings: Option<BTreeMap<String, String>>,
    /// The names of those settings that are only defaults of the source's brokers.
    #[serde(default)]
    pub defaults: BTreeSet<String>,
}

/// What all leaders of a mirror topic have reached. The fields are those of
/// [`MirrorTopic`](super::MirrorTopic).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicProgress {
    /// The id of this cluster's topic. A new copy under the same name has made no progress.
    pub id: String,
    /// So many partitions have found the start of their source.
    pub begun: i32,
    /// Whether no partition has to skip lost records any more.
    pub has_skipped: bool,
    /// The copy has all that the source had at this time, in milliseconds since 1970.
    pub complete_at_ms: Option<i64>,
}

/// The SCRAM keys of one of the source's users. They verify a password, but do not reveal it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "they are the fields of Kafka's UserScramCredentialRecord")]
pub struct ImportedCredential {
    pub name: String,
    pub mechanism: i8,
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: i32,
}

/// A change of one mirror. Where it has a list of topics, an empty list means all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorChange {
    /// Creates the mirror.
    Create(MirrorOptions),
    /// Changes its options.
    Alter(MirrorOptions),
    /// Stops all requests to the source.
    Pause,
    /// Ends a pause, and calls off a promotion that still waits.
    Resume,
    /// Lets the partitions of these topics restart after records that the source no longer has.
    SkipLost(Vec<String>),
    /// Lets the diverged partitions of these topics test their source again.
    Retry(Vec<String>),
    /// Asks the agent for a comparison.
    Check {
        /// The comparison's number.
        number: u64,
        /// A regular expression for the topics whose records are compared, or `None` for all.
        topics: Option<String>,
    },
    /// Adds the credentials that this cluster lacks, and replaces none.
    ImportUsers(Vec<ImportedCredential>),
    /// Promotes topics once a comparison finds no difference.
    Promote {
        /// The topics.
        topics: Vec<String>,
        /// The names of the differences that the operator accepts.
        left_out: Vec<String>,
    },
    /// Promotes these topics with the records that they have.
    Failover(Vec<String>),
    /// Deletes the mirror. Its promoted topics stay.
    Delete {
        /// Whether the topics that are not promoted are deleted. Otherwise they prevent the change.
        with_topics: bool,
    },
    /// From the agent: creates a mirror topic, or gives it new partitions and settings.
    Follow {
        /// The id of the cluster that has described the topic.
        cluster_id: String,
        /// The topic.
        topic: TopicOfSource,
    },
    /// From the agent: saves what a topic's leaders have reached.
    Progress(TopicProgress),
    /// From the agent: the comparison with this number has ended.
    Checked(u64),
    /// From the agent: stops partitions until the operator decides.
    Diverged {
        /// The id of this cluster's topic.
        id: String,
        /// The reasons, by the indexes of the partitions.
        partitions: BTreeMap<i32, Divergence>,
    },
    /// From the agent: the registry must not give out the ids up to this one.
    ReserveSchemaIds(i32),
    /// From the agent: these draining topics lack nothing. Each has the id of this cluster's topic,
    /// and the sum of the source's end offsets.
    Seal(Vec<(String, i64)>),
    /// From the agent: all replicas of the sealing topic with this id have ended their copy.
    Finish(String),
}

impl MirrorChange {
    /// Reads a change, unless it is malformed or a later version has added it.
    pub fn decode(json: &[u8]) -> Option<MirrorChange> {
        serde_json::from_slice(json).ok()
    }
}
