//! The data directory of a broker in a cluster. It has no metadata log.

use ringlog_storage::checkpoint::MetaProperties;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;

use super::{Identity, MEMBER_FORMAT_VERSION, RINGLOG_PROPERTIES, Step, ringlog_properties};

/// The steps that format an empty directory for broker `node_id` in a cluster.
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
