//! Decides what a client may do, as Kafka's `StandardAuthorizer` does (KIP-801).
//!
//! 1. A super user may do everything.
//! 2. An ACL that denies the operation wins over every ACL that allows it.
//! 3. Allowing Read, Write, Delete or Alter also allows Describe, and allowing AlterConfigs also
//!    allows DescribeConfigs. A denial implies nothing.
//! 4. A resource that no ACL covers follows `allow.everyone.if.no.acl.found`.

use std::net::IpAddr;
use std::sync::Arc;

use super::acls::{AclMatches, Acls};
use super::principal::Principal;
use super::resource::{AclOperation, Resource, ResourceKind};
use crate::InvalidSetting;
use crate::defaults::BrokerDefaults;

/// The only value of `authorizer.class.name` that turns authorization on.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Kafka asks for a topic of this name to learn whether a client may write to topics at large.
const ANY_TOPIC: &str = "hardcode";

/// The static settings of a node's authorizer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authorizer {
    /// `super.users`.
    pub super_users: Vec<Principal>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_unprotected: bool,
}

/// Parses `super.users`, which is a list of principals with `;` between them.
///
/// # Errors
/// A message for the operator, if an entry has no principal type.
pub fn super_users(text: &str) -> Result<Vec<Principal>, InvalidSetting> {
    let parse = |entry: &str| match entry.split_once(':') {
        Some((kind, name)) => {
            Ok(Principal { kind: kind.to_owned().into(), ..Principal::user(name) })
        }
        None => Err(InvalidSetting(format!("{entry} is not a principal. Write User:{entry}"))),
    };
    text.split(';').map(str::trim).filter(|entry| !entry.is_empty()).map(parse).collect()
}

impl Authorizer {
    /// The authorizer that a node's checked settings ask for, if any.
    pub fn configured(settings: &BrokerDefaults) -> Option<Authorizer> {
        let text = |name| settings.text(name).trim().to_owned();
        (!text("authorizer.class.name").is_empty()).then(|| Authorizer {
            super_users: super_users(&text("super.users")).unwrap_or_default(),
            allows_unprotected: text("allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true"),
        })
    }

    /// Whether `super.users` lists the principal. A delegation token counts as its owner.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.iter().any(|it| it.name == principal.name && it.kind == principal.kind)
    }
}

/// The identity and the address against which ACLs are matched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclSubject {
    /// Who the client is.
    pub principal: Principal,
    /// The client's address.
    pub host: IpAddr,
}

/// The rights of one client under one set of ACLs.
#[derive(Clone, Copy, Debug)]
pub struct ClientRights<'a> {
    /// The node's settings.
    pub authorizer: &'a Authorizer,
    /// The cluster's ACLs.
    pub acls: &'a Acls,
    /// Who the client is.
    pub principal: &'a Principal,
    /// The client's address. An IPv4 address must not be mapped into IPv6.
    pub host: IpAddr,
}

impl ClientRights<'_> {
    /// Whether the client may do `operation` on `resource`.
    pub fn allows(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        self.operations(resource) & operation.bit() != 0
    }

    /// Whether any ACL names `resource`, so that `allow.everyone.if.no.acl.found` does not apply.
    pub fn is_protected(&self, resource: Resource<'_>) -> bool {
        self.acls.find(resource, self.principal, self.host).is_protected
    }

    /// The [`AclOperation::bit`] of all that the client may do on `resource`.
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        if self.authorizer.is_super_user(self.principal) || *self.principal == Principal::OWN_NODE {
            return !0;
        }
        let AclMatches { is_protected, mut allowed, denied } =
            self.acls.find(resource, self.principal, self.host);
        // Unlike in Kafka, no default lets a client make or read a token of another user.
        let is_identity =
            matches!(resource.kind, ResourceKind::User | ResourceKind::DelegationToken);
        if !is_protected && !is_identity && self.authorizer.allows_unprotected {
            return !0;
        }
        if allowed & (Read.bit() | Write.bit() | Delete.bit() | Alter.bit()) != 0 {
            allowed |= Describe.bit();
        }
        if allowed & AlterConfigs.bit() != 0 {
            allowed |= DescribeConfigs.bit();
        }
        allowed & !denied
    }

    /// Whether the client may write to any topic at all. That lets it have a producer id (KIP-679).
    pub fn allows_some_write(&self) -> bool {
        self.allows(AclOperation::Write, Resource::topic(ANY_TOPIC))
            || self.acls.allows_some_write(self.principal, self.host)
    }
}

/// A client's [`ClientRights`] at one moment, in a form that can go to another shard.
#[derive(Clone, Debug, PartialEq)]
pub struct RightsSnapshot {
    /// The node's settings.
    pub authorizer: Arc<Authorizer>,
    /// The cluster's ACLs at that moment.
    pub acls: Arc<Acls>,
    /// The client.
    pub subject: AclSubject,
}

impl RightsSnapshot {
    /// As [`ClientRights::allows`].
    pub fn allows(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        let RightsSnapshot { authorizer, acls, subject: AclSubject { principal, host } } = self;
        ClientRights { authorizer, acls, principal, host: *host }.allows(operation, resource)
    }
}
