//! The topics in which coordinators keep their state, and the part of that state that backups have.

use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig};
use ringlog_wire::batch::Compression;
use serde::{Deserialize, Serialize};

use crate::MetadataImage;
use crate::broker_config::HIGHEST_SCHEMA_ID;
use crate::defaults::BrokerDefaults;
use crate::names::SHARE_STATE_TOPIC;

/// The topic that stores groups and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that stores the state of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic of the schema registry. It has no coordinator, and clients see an ordinary topic.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The highest id that the schema registry may have given out, or 0.
pub fn highest_schema_id(image: &MetadataImage) -> i32 {
    image.cluster_config(HIGHEST_SCHEMA_ID).and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// What is lost with the records of a topic in which the cluster keeps its own state.
pub fn dependents_of(topic: &str) -> Option<&'static str> {
    Some(match topic {
        OFFSETS_TOPIC => "the committed offsets of all groups, whose consumers would start anew",
        TRANSACTIONS_TOPIC => "the state of all transactions, which could no longer be committed",
        SHARE_STATE_TOPIC => "the progress of all share groups, which would start anew",
        SCHEMAS_TOPIC => {
            "all schemas of the schema registry, without which their messages cannot be decoded"
        }
        _ => return None,
    })
}

/// The topic of the schema registry, with as many replicas as committed offsets have.
pub fn schemas_topic(defaults: &BrokerDefaults) -> CreatableTopic {
    let replicas = defaults.number("offsets.topic.replication.factor") as i16;
    let settings = [
        ("cleanup.policy", "compact"),
        ("min.insync.replicas", if replicas < 3 { "1" } else { "2" }),
        ("unclean.leader.election.enable", "false"),
    ];
    let configs = settings
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    CreatableTopic {
        name: SCHEMAS_TOPIC.into(),
        num_partitions: 1,
        replication_factor: replicas,
        configs: configs.into(),
        ..CreatableTopic::default()
    }
}

/// What a coordinator coordinates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CoordinatorKind {
    /// Groups and their offsets.
    Groups,
    /// Transactions.
    Transactions,
    /// The states of share partitions.
    Shares,
}

impl CoordinatorKind {
    /// All kinds.
    pub const ALL: [CoordinatorKind; 3] =
        [CoordinatorKind::Groups, CoordinatorKind::Transactions, CoordinatorKind::Shares];

    /// The internal topic that stores the state of this kind of coordinator.
    pub const fn topic(self) -> &'static str {
        match self {
            CoordinatorKind::Groups => OFFSETS_TOPIC,
            CoordinatorKind::Transactions => TRANSACTIONS_TOPIC,
            CoordinatorKind::Shares => SHARE_STATE_TOPIC,
        }
    }

    /// The name of the broker setting for this coordinator's topic that ends with `suffix`.
    pub fn setting(self, suffix: &str) -> String {
        let prefix = match self {
            CoordinatorKind::Groups => "offsets.topic",
            CoordinatorKind::Transactions => "transaction.state.log",
            CoordinatorKind::Shares => "share.coordinator.state.topic",
        };
        format!("{prefix}.{suffix}")
    }

    /// The codec of this coordinator's batches. Kafka has no such setting for transactions.
    pub fn compression(self, defaults: &BrokerDefaults) -> Compression {
        if self == CoordinatorKind::Transactions {
            return Compression::None;
        }
        let id = defaults.number(&self.setting("compression.codec"));
        Compression::from_id(id as i16).expect("the setting was checked")
    }

    /// The kind of coordinator that uses this topic, if any.
    pub fn of_topic(name: &str) -> Option<CoordinatorKind> {
        CoordinatorKind::ALL.into_iter().find(|kind| kind.topic() == name)
    }
}

/// The offsets that one group has committed in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommittedOffsets {
    /// The group id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// The topic's id.
    pub topic_id: String,
    /// The index of each partition, with its offset and the string that the client stored with it.
    pub partitions: Vec<(i32, i64, String)>,
}

impl CommittedOffsets {
    /// Appends `entries` to the body of a backup.
    pub fn append(entries: &[CommittedOffsets], body: &mut Vec<u8>) {
        for entry in entries {
            serde_json::to_writer(&mut *body, entry).expect("plain data can be written as JSON");
            body.push(b'\n');
        }
    }
}
