//! What the model source has beside its records: settings, groups, ACLs, quotas and users.

use std::collections::BTreeMap;

use ringlog_metadata::access::acls::{DENY, PREFIXED};
use ringlog_metadata::access::{AclOperation, ResourceKind};
use ringlog_metadata::topic_config::ConfigSource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_acls::*;
use ringlog_wire::api::describe_client_quotas::*;
use ringlog_wire::api::describe_configs::*;
use ringlog_wire::api::describe_groups::*;
use ringlog_wire::api::describe_share_group_offsets::*;
use ringlog_wire::api::describe_user_scram_credentials::*;
use ringlog_wire::api::list_groups::*;
use ringlog_wire::api::offset_fetch::*;
use ringlog_wire::consumer_protocol::{ConsumerProtocolAssignment, TopicPartition};

use super::TOPIC;

pub const GROUP: &str = "billing";
pub const SHARE_GROUP: &str = "queue";
/// The user whom the ACL, the quota and the credentials are about.
pub const USER: &str = "eve";

/// Both groups have broker 0 as their coordinator, and read only the first partition.
#[derive(Default)]
pub struct Installation {
    /// The topic's own settings.
    pub settings: BTreeMap<&'static str, &'static str>,
    pub committed: Option<i64>,
    /// Whether [`GROUP`] has a member.
    pub has_member: bool,
    pub share_start: Option<i64>,
    /// While this is set, no broker knows of the groups.
    pub lacks_coordinator: bool,
    /// The prefixes of the topics that the user may not read. `None` stands for no authorizer.
    pub denials: Option<Vec<String>>,
    /// The user's `producer_byte_rate`.
    pub quota: Option<f64>,
    /// Whether the user has SCRAM credentials.
    pub has_user: bool,
}

impl Installation {
    pub fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let mut settings = BTreeMap::from([
            ("cleanup.policy", "delete"),
            ("delete.retention.ms", "86400000"),
            ("retention.ms", "-1"),
        ]);
        settings.extend(&self.settings);
        let configs = settings.iter().map(|(&name, &value)| {
            let is_own = self.settings.contains_key(name);
            DescribeConfigsResourceResult {
                name: name.into(),
                value: Some(value.into()),
                config_source: if is_own { ConfigSource::Topic } else { ConfigSource::Default }
                    as i8,
                ..Default::default()
            }
        });
        let results = request.resources.into_iter().map(|resource| DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: configs.clone().collect(),
            ..Default::default()
        });
        DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }

    pub fn list_groups(&self, broker: i32) -> ListGroupsResponse {
        let mut groups = Vec::new();
        let mut add = |id: &str, protocol_type: &str, has_member: bool| {
            groups.push(ListedGroup {
                group_id: id.into(),
                protocol_type: protocol_type.into(),
                group_state: if has_member { "Stable" } else { "Empty" }.into(),
                ..Default::default()
            });
        };
        if self.committed.is_some() || self.has_member {
            add(GROUP, "consumer", self.has_member);
        }
        if self.share_start.is_some() {
            add(SHARE_GROUP, "share", false);
        }
        groups.retain(|_| broker == 0 && !self.lacks_coordinator);
        ListGroupsResponse { groups, ..Default::default() }
    }

    fn coordinator_error(&self) -> ErrorCode {
        if self.lacks_coordinator { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::None }
    }

    pub fn offset_fetch(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let committed = self.committed.filter(|_| request.group_id == GROUP);
        let partitions = committed.map(|committed_offset| OffsetFetchResponsePartition {
            committed_offset,
            ..Default::default()
        });
        let partitions = Vec::from_iter(partitions);
        let topics = vec![OffsetFetchResponseTopic { name: TOPIC.into(), partitions }];
        OffsetFetchResponse { topics, error_code: self.coordinator_error(), ..Default::default() }
    }

    pub fn describe_groups(&self) -> DescribeGroupsResponse {
        let assigned_partitions = vec![TopicPartition { topic: TOPIC.into(), partitions: vec![0] }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        let member = DescribedGroupMember {
            member_assignment: assignment.to_bytes(0),
            ..Default::default()
        };
        let group = DescribedGroup {
            error_code: self.coordinator_error(),
            group_id: GROUP.into(),
            group_state: if self.has_member { "Stable" } else { "Empty" }.into(),
            protocol_type: "consumer".into(),
            members: if self.has_member { vec![member] } else { Vec::new() },
            ..Default::default()
        };
        DescribeGroupsResponse { groups: vec![group], ..Default::default() }
    }

    pub fn share_offsets(&self) -> DescribeShareGroupOffsetsResponse {
        let partitions = vec![DescribeShareGroupOffsetsResponsePartition {
            start_offset: self.share_start.unwrap_or(-1),
            ..Default::default()
        }];
        let topic = DescribeShareGroupOffsetsResponseTopic {
            topic_name: TOPIC.into(),
            partitions,
            ..Default::default()
        };
        let group = DescribeShareGroupOffsetsResponseGroup {
            group_id: SHARE_GROUP.into(),
            topics: vec![topic],
            error_code: self.coordinator_error(),
            error_message: None,
        };
        DescribeShareGroupOffsetsResponse { groups: vec![group], ..Default::default() }
    }

    pub fn describe_acls(&self) -> DescribeAclsResponse {
        let Some(denials) = &self.denials else {
            let error_code = ErrorCode::SecurityDisabled;
            return DescribeAclsResponse { error_code, ..Default::default() };
        };
        let denial = AclDescription {
            principal: format!("User:{USER}").into(),
            host: "*".into(),
            operation: AclOperation::Read as i8,
            permission_type: DENY,
        };
        let resources = denials.iter().map(|prefix| DescribeAclsResource {
            resource_type: ResourceKind::Topic as i8,
            resource_name: prefix.as_str().into(),
            pattern_type: PREFIXED,
            acls: vec![denial.clone()],
        });
        DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
    }

    pub fn describe_quotas(&self) -> DescribeClientQuotasResponse {
        let entry = self.quota.map(|value| EntryData {
            entity: vec![EntityData { entity_type: "user".into(), entity_name: Some(USER.into()) }],
            values: vec![ValueData { key: "producer_byte_rate".into(), value }],
        });
        DescribeClientQuotasResponse { entries: Some(Vec::from_iter(entry)), ..Default::default() }
    }

    pub fn describe_users(&self) -> DescribeUserScramCredentialsResponse {
        let user = DescribeUserScramCredentialsResult {
            user: USER.into(),
            credential_infos: vec![CredentialInfo { mechanism: 1, iterations: 4096 }],
            ..Default::default()
        };
        let results = if self.has_user { vec![user] } else { Vec::new() };
        DescribeUserScramCredentialsResponse { results, ..Default::default() }
    }
}
