//! What the registry knows about the node on which it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ringlog_config::Config;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::{AclOperation, AclSubject, ClientRights, Principal, Resource};
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::SharedStatus;
use ringlog_registry::{Error, RegistryErrorCode, RegistryRight, RegistryUser, topics_of};
use ringlog_shard::ShardSender;
use ringlog_shard::panics::contain;

use crate::response::INTERNAL_ERROR;

const NEEDS_LOGIN: &str = "This broker takes changes only from clients with a login or a \
                           certificate. To let everyone make them, start it with --registry open \
                           (RINGLOG_REGISTRY=open).";
const NEEDS_ACL: &str = "ACLs guard the topic _schemas, so a change needs an ACL that allows it, \
                         in spite of allow.everyone.if.no.acl.found.";

/// Who has sent a request.
pub(super) struct RegistryClient {
    pub subject: AclSubject,
    /// Whether `--registry` lets this client make changes at all.
    pub may_change: bool,
}

pub(super) struct NodeContext {
    pub config: Config,
    pub clocks: Clocks,
    pub status: Arc<SharedStatus>,
    pub shards: Arc<OnceLock<ShardSender<ShardQuery>>>,
    pub has_had_request: AtomicBool,
}

impl NodeContext {
    /// Wraps `work` that changes no state, so that its panic fails only its own request.
    pub fn contained<T, W: FnOnce() -> Result<T, Error>>(
        self: &Arc<Self>,
        work: W,
    ) -> impl FnOnce() -> Result<T, Error> + use<T, W> {
        let node = Arc::clone(self);
        move || {
            contain(work).unwrap_or_else(|panic| {
                let now = (node.clocks.now)();
                node.status.lock().internal_errors.add_request(now, "registry", &panic);
                Err(Error::new(RegistryErrorCode::Store, INTERNAL_ERROR))
            })
        }
    }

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

    pub fn is_used(&self) -> bool {
        self.has_had_request.load(Ordering::Relaxed)
    }

    /// The name under which a client's records count. Without logins and ACLs, there are no
    /// tenants.
    pub fn author(&self, client: &RegistryClient) -> Option<String> {
        let principal = &client.subject.principal;
        let is_tenant = self.config.authorizer.is_some() || *principal != Principal::ANONYMOUS;
        is_tenant.then(|| principal.to_string())
    }

    /// Calls `decide` with the client's rights under the present ACLs.
    pub fn with_user<T>(
        &self,
        image: &MetadataImage,
        client: &RegistryClient,
        decide: impl FnOnce(RegistryUser<'_>) -> T,
    ) -> T {
        use AclOperation::{AlterConfigs, Delete, Read, Write};
        let AclSubject { principal, host } = &client.subject;
        let rights = self.config.authorizer.as_deref().map(|authorizer| ClientRights {
            authorizer,
            acls: &image.acls,
            principal,
            host: host.to_canonical(),
        });
        let may = |operation, resource: Resource<'_>| {
            rights.as_ref().is_none_or(|it| it.allows(operation, resource))
        };
        // A change writes to `_schemas`. A default that lets everyone in must not get past its
        // ACLs.
        let needs_acl = rights.as_ref().is_some_and(|it| it.authorizer.allows_unprotected)
            && !may(Write, Resource::topic(SCHEMAS_TOPIC));
        let is_protected =
            |resource: Resource<'_>| rights.as_ref().is_none_or(|it| it.is_protected(resource));
        // If ACLs name one of the resources, a default for the other does not count.
        let may_any = |operation, resources: &[Resource<'_>], needs_acl: bool| {
            let needs_acl = needs_acl || resources.iter().any(|it| is_protected(*it));
            resources.iter().any(|it| may(operation, *it) && (!needs_acl || is_protected(*it)))
        };
        let may_change = |operation, resources: &[Resource<'_>]| {
            client.may_change && may_any(operation, resources, needs_acl)
        };
        let allows = |right: RegistryRight<'_>| {
            let topics = |subject| topics_of(subject).map(Resource::topic);
            match right {
                RegistryRight::Read(subject) => {
                    [Read, Write].into_iter().any(|it| may_any(it, &topics(subject), false))
                }
                RegistryRight::Write(subject) => may_change(Write, &topics(subject)),
                RegistryRight::Delete(subject) => may_change(Delete, &topics(subject)),
                RegistryRight::Configure(subject) => may_change(AlterConfigs, &topics(subject)),
                RegistryRight::ConfigureCluster => may_change(AlterConfigs, &[Resource::CLUSTER]),
            }
        };
        let advice = match (client.may_change, needs_acl) {
            (false, _) => NEEDS_LOGIN,
            (true, true) => NEEDS_ACL,
            (true, false) => "",
        };
        decide(RegistryUser { principal: self.author(client).as_deref(), allows: &allows, advice })
    }
}
