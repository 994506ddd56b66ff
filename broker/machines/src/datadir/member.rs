//! The data directory of a broker in a cluster. It has no metadata log, and one more private file.

use ringlog_storage::checkpoint::MetaProperties;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_wire::Uuid;

use super::{
    Identity, MEMBER_FORMAT_VERSION, RINGLOG_PROPERTIES, Step, properties, ringlog_properties,
};

/// The file of [`BrokerSession`].
pub const BROKER_SESSION: &str = "ringlog.broker";

/// A running broker's registration, for its successor after a crash. The file exists only while the
/// logs hold all that the broker has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSession {
    /// The broker epoch.
    pub epoch: i64,
    /// The incarnation that it was granted to.
    pub incarnation: Uuid,
    /// Identifies boot and mount. Under any other, unflushed writes may be gone.
    pub mount: String,
}

impl BrokerSession {
    /// Reads the file; `None` if it is damaged.
    pub fn parse(bytes: &[u8]) -> Option<BrokerSession> {
        let mut keys = properties(bytes);
        Some(BrokerSession {
            epoch: keys.get("broker.epoch")?.parse().ok()?,
            incarnation: keys.get("incarnation.id")?.parse().ok()?,
            mount: keys.remove("mount")?,
        })
    }

    /// Writes the file.
    pub fn step(&self) -> Step {
        let BrokerSession { epoch, incarnation, mount } = self;
        let text = format!("broker.epoch={epoch}\nincarnation.id={incarnation}\nmount={mount}\n");
        Step::Replace(BROKER_SESSION.into(), text.into_bytes())
    }
}

/// Makes a blank directory that of broker `node_id` in a cluster.
pub fn member_format_steps(node_id: i32, identity: Identity) -> [Step; 3] {
    let meta = MetaProperties {
        cluster_id: identity.cluster_id,
        node_id,
        directory_id: Some(identity.directory.to_string()),
        others: Default::default(),
    };
    let state = |state| {
        Step::Replace(RINGLOG_PROPERTIES.into(), ringlog_properties(MEMBER_FORMAT_VERSION, state))
    };
    [
        state("formatting"),
        Step::Replace(META_PROPERTIES.into(), meta.render().into_bytes()),
        state("ready"),
    ]
}
