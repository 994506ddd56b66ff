//! Checks the rights of a request's client, and records each refusal.

use std::cell::Cell;
use std::net::IpAddr;
use std::sync::Arc;

use ringlog_metadata::access::acls::{Acls, host_text};
use ringlog_metadata::access::{
    AclOperation, AclSubject, Authorizer, ClientRights, Principal, Resource, RightsSnapshot,
};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;

use crate::request::Request;

/// The most audit lines that one thread writes per second. The limit is separate from that of other
/// lines, so that malformed requests cannot push refusals out of the log.
const LINES_PER_TICK_MAX: u64 = 20;
/// The most characters of a name in an audit line. A topic's name has at most 249.
const NAME_CHARACTERS_MAX: usize = 300;

/// Counts and logs the refusals of one thread.
#[derive(Debug, Default)]
pub struct AuthorizationAudit {
    refusals: Cell<u64>,
    /// The value of `refusals` at the last tick.
    at_tick: Cell<u64>,
}

impl AuthorizationAudit {
    /// How many rights were refused since the start.
    pub fn refusals(&self) -> u64 {
        self.refusals.get()
    }

    /// Says how many refusals of the last second were not logged. Call it once a second.
    pub fn tick(&self) {
        let recent = self.refusals() - self.at_tick.replace(self.refusals());
        if recent > LINES_PER_TICK_MAX {
            let suppressed = recent - LINES_PER_TICK_MAX;
            tracing::warn!(suppressed, "refusals of access were not logged because of their rate");
        }
    }

    fn record(
        &self,
        rights: &ClientRights<'_>,
        api: &Api,
        operation: AclOperation,
        resource: Resource<'_>,
    ) {
        self.refusals.set(self.refusals() + 1);
        if self.refusals() - self.at_tick.get() <= LINES_PER_TICK_MAX {
            // The `Debug` form of a string is quoted, and escapes control characters.
            let cut = |text: String| text.chars().take(NAME_CHARACTERS_MAX).collect::<String>();
            tracing::warn!(
                principal = ?cut(rights.principal.to_string()),
                host = %host_text(rights.host),
                ?operation,
                resource = ?cut(resource.to_string()),
                api = %api.name,
                "access refused"
            );
        }
    }
}

/// What a thread needs in order to judge any client.
#[derive(Clone, Copy, Debug)]
pub struct AccessPolicy<'a> {
    /// The node's authorizer. Without one, everything is allowed.
    pub authorizer: Option<&'a Arc<Authorizer>>,
    /// The cluster's ACLs.
    pub acls: &'a Arc<Acls>,
    /// Where refusals are recorded.
    pub audit: &'a AuthorizationAudit,
}

impl<'a> AccessPolicy<'a> {
    /// Judges the client of a request.
    #[inline]
    pub fn guard(self, request: &Request<'a>) -> AccessGuard<'a> {
        self.guard_of(request.api, request.principal, request.peer)
    }

    /// Judges a client whose request is not at hand.
    #[inline]
    pub fn guard_of(
        self,
        api: &'static Api,
        principal: &'a Principal,
        host: IpAddr,
    ) -> AccessGuard<'a> {
        AccessGuard { policy: self, api, principal, host }
    }
}

/// The rights of one client, for one request.
#[derive(Clone, Copy, Debug)]
pub struct AccessGuard<'a> {
    policy: AccessPolicy<'a>,
    api: &'static Api,
    principal: &'a Principal,
    host: IpAddr,
}

impl<'a> AccessGuard<'a> {
    #[inline]
    fn rights(&self) -> Option<ClientRights<'a>> {
        let authorizer = self.policy.authorizer?;
        let acls = self.policy.acls;
        Some(ClientRights {
            authorizer,
            acls,
            principal: self.principal,
            host: self.host.to_canonical(),
        })
    }

    /// Whether anything can be refused.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.policy.authorizer.is_some()
    }

    /// A guard that allows everything, for a client whose right on the cluster covers the request.
    pub fn lifted(self) -> AccessGuard<'a> {
        AccessGuard { policy: AccessPolicy { authorizer: None, ..self.policy }, ..self }
    }

    /// Whether the client has a right. Nothing is recorded, so use this only to filter a list, or
    /// when another right may do instead.
    #[inline]
    pub fn allows(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        self.rights().is_none_or(|rights| rights.allows(operation, resource))
    }

    /// Demands a right, and records a refusal.
    ///
    /// # Errors
    /// Kafka's authorization error for this kind of resource.
    #[inline]
    pub fn check(&self, operation: AclOperation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        match self.rights().filter(|rights| !rights.allows(operation, resource)) {
            None => Ok(()),
            Some(rights) => {
                self.policy.audit.record(&rights, self.api, operation, resource);
                Err(resource.kind.refusal())
            }
        }
    }

    /// Demands a right on a topic, for which the same right on the cluster does too.
    ///
    /// # Errors
    /// TOPIC_AUTHORIZATION_FAILED.
    pub fn check_topic_or_cluster(
        &self,
        operation: AclOperation,
        name: &str,
    ) -> Result<(), ErrorCode> {
        if self.allows(operation, Resource::CLUSTER) {
            Ok(())
        } else {
            self.check(operation, Resource::topic(name))
        }
    }

    /// Demands the right to a producer id that belongs to no transactional id (KIP-679).
    ///
    /// # Errors
    /// CLUSTER_AUTHORIZATION_FAILED.
    pub fn check_idempotent_write(&self) -> Result<(), ErrorCode> {
        let is_writer = |it: ClientRights<'_>| {
            it.allows(AclOperation::IdempotentWrite, Resource::CLUSTER) || it.allows_some_write()
        };
        if self.rights().is_none_or(is_writer) {
            Ok(())
        } else {
            self.check(AclOperation::IdempotentWrite, Resource::CLUSTER)
        }
    }

    /// The authorized operations on a resource, as a response lists them (KIP-430).
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        let defined = resource.kind.operations().iter().fold(0, |all, it| all | it.bit());
        self.rights().map_or(defined, |rights| rights.operations(resource) & defined)
    }

    /// The authorized operations on the cluster. Only a client that may describe it learns them.
    pub fn cluster_operations(&self) -> i32 {
        match self.check(AclOperation::Describe, Resource::CLUSTER) {
            Ok(()) => self.operations(Resource::CLUSTER),
            Err(_) => 0,
        }
    }

    /// The client, for work that must be judged again later. `None` if nothing can be refused.
    #[inline]
    pub fn subject(&self) -> Option<AclSubject> {
        self.rights().map(|it| AclSubject { principal: it.principal.clone(), host: it.host })
    }

    /// The client's present rights, for another shard. `None` if nothing can be refused.
    pub fn kept(&self) -> Option<Arc<RightsSnapshot>> {
        let authorizer = self.policy.authorizer?.clone();
        let acls = self.policy.acls.clone();
        Some(Arc::new(RightsSnapshot { authorizer, acls, subject: self.subject()? }))
    }
}

/// The message that goes with an authorization error.
pub fn message_of(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        _ => "Cluster authorization failed.",
    }
}
