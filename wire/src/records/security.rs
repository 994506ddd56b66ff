//! Metadata records for access control and quotas.

use crate::CompactString;
use crate::message::messages;
use crate::uuid::Uuid;

messages! {
    /// An access control entry.
    AccessControlEntryRecord, flexible 0 {
        /// The id of the access control entry.
        id: Uuid => 0+;
        /// Kafka's number for the type of resource.
        resource_type: i8 => 0+;
        /// The name of the resource, or a prefix of names.
        resource_name: CompactString => 0+;
        /// The pattern type: 3 means that the name is literal, 4 that it is a prefix.
        pattern_type: i8 => 0+;
        /// The principal that the ACL applies to.
        principal: CompactString => 0+;
        /// The client host that the ACL applies to, or `*`.
        host: CompactString => 0+;
        /// Kafka's number for the operation that the ACL allows or denies.
        operation: i8 => 0+;
        /// The permission type: 2 denies, 3 allows.
        permission_type: i8 => 0+;
    }

    /// An access control entry is deleted.
    RemoveAccessControlEntryRecord, flexible 0 {
        /// The id of the access control entry.
        id: Uuid => 0+;
    }

    /// A quota.
    ClientQuotaRecord, flexible 0 {
        /// The parts that identify the entity to which the quota applies.
        entity: Vec<EntityData> => 0+;
        /// The name of the quota.
        key: String => 0+;
        /// The limit, in the quota's own unit.
        value: f64 => 0+;
        /// Whether the quota is removed instead of set.
        remove: bool => 0+;
    }

    /// One part of the entity to which a quota applies.
    EntityData, flexible 0 {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String => 0+;
        /// The entity's name. Null means the default entity of the type.
        entity_name: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// A delegation token.
    DelegationTokenRecord, flexible 0 {
        /// The principal that owns the token.
        owner: String => 0+;
        /// The principal that requested the token.
        requester: String => 0+;
        /// The principals that may renew the token.
        renewers: Vec<String> => 0+;
        /// When the token was issued, in milliseconds since 1970.
        issue_timestamp: i64 => 0+;
        /// Until when the token can be renewed, in milliseconds since 1970.
        max_timestamp: i64 => 0+;
        /// When the token expires, in milliseconds since 1970.
        expiration_timestamp: i64 => 0+;
        /// The token's id.
        token_id: String => 0+;
    }

    /// A delegation token is deleted.
    RemoveDelegationTokenRecord, flexible 0 {
        /// The token's id.
        token_id: String => 0+;
    }

    /// A user's SCRAM credential.
    UserScramCredentialRecord, flexible 0 {
        /// The user's name.
        name: String => 0+;
        /// The mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8 => 0+;
        /// The salt.
        salt: Vec<u8> => 0+;
        /// The stored key.
        stored_key: Vec<u8> => 0+;
        /// The server's key.
        server_key: Vec<u8> => 0+;
        /// The number of rounds of the password hash.
        iterations: i32 => 0+;
    }

    /// A user's SCRAM credential is deleted.
    RemoveUserScramCredentialRecord, flexible 0 {
        /// The user's name.
        name: String => 0+;
        /// The mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8 => 0+;
    }
}
