//! CreateAcls · key 30 · v1–3
//!
//! KIP-140.  v2: flexible.  v3: users as resources.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 30, name: "CreateAcls", min: 1, max: 3, advertised_min: 1, flexible_from: 2 };

messages! {
    /// Adds ACLs.
    CreateAclsRequest, flexible 2 {
        /// The ACLs to add.
        creations: Vec<AclCreation> => 0+;
    }

    /// An ACL to add.
    AclCreation, flexible 2 {
        /// Kafka's number for the type of resource.
        resource_type: i8 => 0+;
        /// The name of the resource, or a prefix of names.
        resource_name: CompactString => 0+;
        /// The pattern type: 3 means that the name is literal, 4 that it is a prefix.
        resource_pattern_type: i8 => 1+, default 3;
        /// Whom the ACL applies to, such as `User:alice`.
        principal: CompactString => 0+;
        /// The client's host, or `*`.
        host: CompactString => 0+;
        /// Kafka's number for the operation; in a filter, 1 matches any.
        operation: i8 => 0+;
        /// The permission type: 2 denies, 3 allows. In a filter, 1 matches both.
        permission_type: i8 => 0+;
    }

    /// The answer to a [`CreateAclsRequest`].
    CreateAclsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each item of the request.
        results: Vec<AclCreationResult> => 0+;
    }

    /// Whether an ACL was added.
    AclCreationResult, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}
