//! The operations and resources that ACLs name, with Kafka's numbers (KIP-140).

use std::fmt;

use ringlog_wire::ErrorCode;

/// Kafka's `AclOperation`, without the values that only filters use.
#[allow(missing_docs, reason = "these are Kafka's names, and the guide to ACLs explains them")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclOperation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

impl AclOperation {
    /// Every operation, ascending by its number.
    pub const EACH: [AclOperation; 14] = {
        use AclOperation::*;
        [
            All,
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
            CreateTokens,
            DescribeTokens,
            TwoPhaseCommit,
        ]
    };

    /// The operation with this number.
    pub fn from_code(code: i8) -> Option<AclOperation> {
        AclOperation::EACH.into_iter().find(|it| *it as i8 == code)
    }

    /// The operation's bit in a response's field of authorized operations (KIP-430).
    pub const fn bit(self) -> i32 {
        1 << self as i32
    }
}

/// Kafka's `ResourceType`, without the values that only filters use.
#[allow(missing_docs, reason = "these are Kafka's names, and the guide to ACLs explains them")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

impl ResourceKind {
    /// Every kind, ascending by its number.
    pub const EACH: [ResourceKind; 6] = {
        use ResourceKind::*;
        [Topic, Group, Cluster, TransactionalId, DelegationToken, User]
    };

    /// The kind with this number.
    pub fn from_code(code: i8) -> Option<ResourceKind> {
        ResourceKind::EACH.into_iter().find(|it| *it as i8 == code)
    }

    /// The kind's name, as Kafka's tools print it.
    pub fn name(self) -> &'static str {
        match self {
            ResourceKind::Topic => "Topic",
            ResourceKind::Group => "Group",
            ResourceKind::Cluster => "Cluster",
            ResourceKind::TransactionalId => "TransactionalId",
            ResourceKind::DelegationToken => "DelegationToken",
            ResourceKind::User => "User",
        }
    }

    /// The kind with this [name](ResourceKind::name).
    pub fn named(name: &str) -> Option<ResourceKind> {
        ResourceKind::EACH.into_iter().find(|kind| kind.name() == name)
    }

    /// The operations that apply to resources of this kind.
    pub fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            ResourceKind::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            ResourceKind::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceKind::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            ResourceKind::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            ResourceKind::DelegationToken => &[Describe],
            ResourceKind::User => &[CreateTokens, DescribeTokens],
        }
    }

    /// The error for a client that lacks a right on a resource of this kind.
    pub fn refusal(self) -> ErrorCode {
        match self {
            ResourceKind::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceKind::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceKind::Cluster => ErrorCode::ClusterAuthorizationFailed,
            ResourceKind::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ResourceKind::DelegationToken | ResourceKind::User => {
                ErrorCode::DelegationTokenAuthorizationFailed
            }
        }
    }
}

/// Something that a request acts on. It need not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// What it is.
    pub kind: ResourceKind,
    /// Its name or id. The name of a user is the whole principal, such as `User:alice`.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster, which has the same name everywhere.
    pub const CLUSTER: Resource<'static> =
        Resource { kind: ResourceKind::Cluster, name: "kafka-cluster" };

    /// The topic with this name.
    pub fn topic(name: &'a str) -> Resource<'a> {
        Resource { kind: ResourceKind::Topic, name }
    }

    /// The group with this id.
    pub fn group(name: &'a str) -> Resource<'a> {
        Resource { kind: ResourceKind::Group, name }
    }

    /// This transactional id.
    pub fn transactional_id(name: &'a str) -> Resource<'a> {
        Resource { kind: ResourceKind::TransactionalId, name }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.kind.name(), self.name)
    }
}
