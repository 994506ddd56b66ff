//! What the registry knows about the node on which it runs.

use std::sync::{Arc, OnceLock};

use ringlog_config::Config;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::{AclOperation, AclSubject, ClientRights, Resource};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_registry::{Error, RegistryErrorCode, RegistryRight};
use ringlog_shard::ShardSender;

pub(super) struct NodeContext {
    pub config: Config,
    pub clocks: Clocks,
    pub status: Arc<SharedStatus>,
    pub shards: Arc<OnceLock<ShardSender<ShardQuery>>>,
}

impl NodeContext {
    /// The cluster's metadata. Until the broker serves, it may have outdated users and ACLs.
    ///
    /// # Errors
    /// The broker is still starting.
    pub fn image(&self) -> Result<Arc<MetadataImage>, Error> {
        let status = self.status.lock();
        let image = status.image.clone().filter(|_| status.has_served);
        image.ok_or_else(|| Error::new(RegistryErrorCode::Unavailable, "The broker is starting."))
    }

    pub fn settings<'a>(&'a self, image: &'a MetadataImage) -> ConfigSources<'a> {
        ConfigSources { image, statics: &self.config.statics, node_id: self.config.node_id }
    }

    /// Whether the ACLs give `user` this right.
    pub fn allows(
        &self,
        image: &MetadataImage,
        user: &AclSubject,
        right: RegistryRight<'_>,
    ) -> bool {
        use AclOperation::{AlterConfigs, Delete, Read, Write};
        let Some(authorizer) = &self.config.authorizer else { return true };
        let host = user.host.to_canonical();
        let rights =
            ClientRights { authorizer, acls: &image.acls, principal: &user.principal, host };
        let may = |operation, topic| rights.allows(operation, Resource::topic(topic));
        match right {
            RegistryRight::Read(topic) => may(Read, topic) || may(Write, topic),
            RegistryRight::Write(topic) => may(Write, topic),
            RegistryRight::Delete(topic) => may(Delete, topic),
            RegistryRight::Configure(topic) => may(AlterConfigs, topic),
            RegistryRight::ConfigureCluster => rights.allows(AlterConfigs, Resource::CLUSTER),
        }
    }
}
