//! DeleteAcls · key 31 · v1–3
//!
//! KIP-140.  v2: flexible.  v3: users as resources.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 31, name: "DeleteAcls", min: 1, max: 3, advertised_min: 1, flexible_from: 2 };

messages! {
    /// Removes the ACLs that match filters.
    DeleteAclsRequest, flexible 2 {
        /// An ACL is removed if it matches any of these.
        filters: Vec<DeleteAclsFilter> => 0+;
    }

    /// Selects ACLs to remove.
    DeleteAclsFilter, flexible 2 {
        /// The type of resource; 1 matches any.
        resource_type_filter: i8 => 0+;
        /// The name of the resource; null matches any.
        resource_name_filter: Option<String> => 0+, null 0+, default Some(String::new());
        /// The pattern type to match: 1 any, 2 patterns that cover the name, 3 literal, 4 prefixed.
        pattern_type_filter: i8 => 1+, default 3;
        /// The principal; null matches any.
        principal_filter: Option<String> => 0+, null 0+, default Some(String::new());
        /// The client's host; null matches any.
        host_filter: Option<String> => 0+, null 0+, default Some(String::new());
        /// Kafka's number for the operation; in a filter, 1 matches any.
        operation: i8 => 0+;
        /// The permission type: 2 denies, 3 allows. In a filter, 1 matches both.
        permission_type: i8 => 0+;
    }

    /// The answer to a [`DeleteAclsRequest`].
    DeleteAclsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each filter, in the request's order.
        filter_results: Vec<DeleteAclsFilterResult> => 0+;
    }

    /// What one filter removed.
    DeleteAclsFilterResult, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The ACLs that the filter matched.
        matching_acls: Vec<DeleteAclsMatchingAcl> => 0+;
    }

    /// An ACL that matched, and whether it was removed.
    DeleteAclsMatchingAcl, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// Kafka's number for the type of resource.
        resource_type: i8 => 0+;
        /// The name of the resource, or a prefix of names.
        resource_name: CompactString => 0+;
        /// The pattern type: 3 means that the name is literal, 4 that it is a prefix.
        pattern_type: i8 => 1+, default 3;
        /// Whom the ACL applies to, such as `User:alice`.
        principal: CompactString => 0+;
        /// The client's host, or `*`.
        host: CompactString => 0+;
        /// Kafka's number for the operation; in a filter, 1 matches any.
        operation: i8 => 0+;
        /// The permission type: 2 denies, 3 allows. In a filter, 1 matches both.
        permission_type: i8 => 0+;
    }
}
