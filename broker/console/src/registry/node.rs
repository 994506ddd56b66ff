//! What the registry knows about the node on which it runs.

use std::sync::{Arc, OnceLock};

use ringlog_config::Config;
use ringlog_metadata::Image;
use ringlog_metadata::access::{Operation, Resource, Rights, Subject};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metrics::Query;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_registry::{Code, Error, Right};
use ringlog_shard::Remote;

pub(super) struct Node {
    pub config: Config,
    pub clocks: Clocks,
    pub status: Arc<SharedStatus>,
    pub shards: Arc<OnceLock<Remote<Query>>>,
}

impl Node {
    /// The cluster's metadata. Until the broker serves, it may have outdated users and ACLs.
    pub fn image(&self) -> Result<Arc<Image>, Error> {
        let status = self.status.lock();
        let image = status.image.clone().filter(|_| status.has_served);
        image.ok_or_else(|| Error::new(Code::Unavailable, "The broker is starting."))
    }

    pub fn settings<'a>(&'a self, image: &'a Image) -> ConfigSources<'a> {
        ConfigSources { image, statics: &self.config.statics, node_id: self.config.node_id }
    }

    /// Whether the ACLs give `user` this right.
    pub fn allows(&self, image: &Image, user: &Subject, right: Right<'_>) -> bool {
        use Operation::{AlterConfigs, Delete, Read, Write};
        let Some(authorizer) = &self.config.authorizer else { return true };
        let host = user.host.to_canonical();
        let rights = Rights { authorizer, acls: &image.acls, principal: &user.principal, host };
        let may = |operation, topic| rights.allows(operation, Resource::topic(topic));
        match right {
            Right::Read(topic) => may(Read, topic) || may(Write, topic),
            Right::Write(topic) => may(Write, topic),
            Right::Delete(topic) => may(Delete, topic),
            Right::Configure(topic) => may(AlterConfigs, topic),
            Right::ConfigureCluster => rights.allows(AlterConfigs, Resource::CLUSTER),
        }
    }
}
