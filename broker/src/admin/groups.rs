//! Lists, describes and deletes groups. Classic groups and those of KIP-848 look the same here.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_machines::metadata::names::check_topic_name;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::consumer_group_describe::{
    self, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::describe_groups::{self, DescribeGroupsRequest, DescribeGroupsResponse};
use ringlog_wire::api::find_coordinator::{
    self, FindCoordinatorRequest, FindCoordinatorResponse, KEY_GROUP,
};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::list_offsets::LATEST;
use ringlog_wire::api::offset_fetch::{
    self, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use ringlog_wire::consumer_protocol::{ConsumerProtocolAssignment, PROTOCOL_TYPE};
use serde::Serialize;

use super::client::address;
use super::error::{Error, Result, check, only};
use super::handle::{Admin, PartitionKey, by_topic};

/// The versions that take many groups at once (KIP-699).
const FIND_COORDINATOR: Api = Api { min: 4, ..find_coordinator::API };
/// The versions that take many groups at once (KIP-709), and give the names of the topics.
const OFFSET_FETCH: Api = Api { min: 8, max: 9, ..offset_fetch::API };
/// The most groups that one request names.
const GROUPS_PER_REQUEST_MAX: usize = 500;
/// The most bytes of memory that the assignments in one answer may cause. A classic group's leader
/// chooses its assignments freely, and each 4 bytes of them become a row with names.
const ASSIGNMENTS_BYTES_MAX: usize = 64 << 20;
/// The bytes that an assigned partition takes on its way to the answer, without its names.
const ROW_BYTES: usize = 700;
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The state that older versions of DescribeGroups give for a group that does not exist.
const DEAD: &str = "Dead";
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";

/// A group in a list.
#[derive(Clone, Debug, Serialize)]
pub struct GroupSummary {
    /// The group id.
    pub name: String,
    /// Kafka's name for the state, such as `Stable` or `Empty`.
    pub state: String,
    /// The group's type: `classic`, or `consumer` for KIP-848. Apache Kafka has further types.
    pub kind: String,
    /// What the members do, such as `consumer` or `connect`. It is empty if none has ever joined.
    pub protocol_type: String,
    /// The id of the broker that coordinates the group.
    pub coordinator: i32,
}

/// A group with its members and its lag.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Group {
    /// The group id.
    pub name: String,
    /// As in [`GroupSummary`].
    pub state: String,
    /// As in [`GroupSummary`].
    pub kind: String,
    /// As in [`GroupSummary`].
    pub protocol_type: String,
    /// The id of the broker that coordinates the group.
    pub coordinator: i32,
    /// The strategy that assigns the partitions. It may be empty while there are no members.
    pub assignor: String,
    /// The members, sorted by id.
    pub members: Vec<Member>,
    /// The partitions that are assigned or have a committed offset, sorted.
    pub partitions: Vec<GroupPartition>,
    /// The sum of the lags that are known, if there are any.
    pub lag: Option<i64>,
    /// Why the group could not be described, or why an end offset is not known.
    pub problem: Option<String>,
}

/// A member of a group.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member has connected.
    pub host: String,
    /// The member's partitions, by topic.
    pub assignment: BTreeMap<String, Vec<i32>>,
}

/// How far a group has read a partition.
#[derive(Clone, Debug, Serialize)]
pub struct GroupPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offset that the group reads next, if it has committed one.
    pub committed: Option<i64>,
    /// The partition's high watermark, if its leader has answered.
    pub end_offset: Option<i64>,
    /// The end offset minus the committed offset. It is negative for a commit beyond the end.
    pub lag: Option<i64>,
    /// The id of the member that the partition is assigned to.
    pub member: Option<String>,
}

/// The result for each group that was asked for.
type ByGroup<T> = BTreeMap<String, Result<T>>;

fn missing(group: &str) -> Error {
    Error::not_found(format!("group {group} does not exist; `ringlog group list` shows all groups"))
}

/// Like [`check`], for an operation on a group.
pub(super) fn check_group(group: &str, code: ErrorCode, message: &Option<String>) -> Result<()> {
    let error = match code {
        ErrorCode::GroupIdNotFound => return Err(missing(group)),
        // The second is the answer to a commit from outside an active group.
        ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId => {
            Err(Error::refused("it has members. Stop its consumers first"))
        }
        _ => check(code, message),
    };
    error.map_err(|error| error.about(format_args!("group {group}")))
}

/// A member's partitions by topic, sorted. Names that no topic can have are left out.
fn assignment(topics: impl Iterator<Item = (String, Vec<i32>)>) -> BTreeMap<String, Vec<i32>> {
    let topics =
        topics.filter(|(name, indexes)| !indexes.is_empty() && check_topic_name(name).is_ok());
    let mut all: BTreeMap<_, _> = topics.collect();
    all.values_mut().for_each(|indexes| indexes.sort_unstable());
    all
}

impl Group {
    fn of_classic(found: describe_groups::DescribedGroup) -> Result<Group> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        if found.group_state == DEAD {
            return Err(missing(&found.group_id));
        }
        let members = found.members.into_iter().map(|it| {
            let parsed = ConsumerProtocolAssignment::from_bytes(&it.member_assignment).ok();
            let parsed = parsed.filter(|_| found.protocol_type == PROTOCOL_TYPE);
            let topics = parsed.into_iter().flat_map(|it| it.assigned_partitions);
            Member {
                id: it.member_id,
                instance_id: it.group_instance_id,
                client_id: it.client_id,
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics.map(|it| (it.topic, it.partitions))),
            }
        });
        Ok(Group {
            members: members.collect(),
            name: found.group_id,
            state: found.group_state,
            kind: CLASSIC.into(),
            protocol_type: found.protocol_type,
            assignor: found.protocol_data,
            ..Group::default()
        })
    }

    fn of_consumer(found: consumer_group_describe::DescribedGroup) -> Result<Group> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        let members = found.members.into_iter().map(|it| {
            let topics = it.assignment.topic_partitions.into_iter();
            Member {
                id: it.member_id,
                instance_id: it.instance_id,
                client_id: it.client_id,
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics.map(|it| (it.topic_name, it.partitions))),
            }
        });
        Ok(Group {
            members: members.collect(),
            name: found.group_id,
            state: found.group_state,
            kind: CONSUMER.into(),
            protocol_type: PROTOCOL_TYPE.into(),
            assignor: found.assignor_name,
            ..Group::default()
        })
    }

    /// Takes the memory for the assignments from `room`, or else drops them. A group gets at most
    /// half of the room, so that it cannot take the place of all others.
    fn within(mut self, room: &mut usize) -> Group {
        let of_member = |member: &Member| -> usize {
            let row = |topic: &String| ROW_BYTES + 5 * topic.len() + 3 * member.id.len();
            member.assignment.iter().map(|(topic, all)| all.len() * row(topic)).sum()
        };
        let bytes: usize = self.members.iter().map(of_member).sum();
        if bytes <= *room / 2 {
            *room -= bytes;
        } else {
            self.members.iter_mut().for_each(|member| member.assignment.clear());
            self.problem =
                Some(format!("The assignments of group {} are too large to show.", self.name));
        }
        self
    }

    /// Fills `partitions` from the members' assignments and the committed offsets.
    fn with_commits(mut self, commits: BTreeMap<PartitionKey, i64>) -> Group {
        self.members.sort_by(|one, other| one.id.cmp(&other.id));
        let mut owners: BTreeMap<_, _> = commits.keys().map(|key| (key.clone(), None)).collect();
        for member in &self.members {
            for (topic, indexes) in &member.assignment {
                let owned = |index: &i32| ((topic.clone(), *index), Some(member.id.clone()));
                owners.extend(indexes.iter().map(owned));
            }
        }
        let partitions = owners.into_iter().map(|(key, member)| GroupPartition {
            committed: commits.get(&key).copied(),
            topic: key.0,
            partition: key.1,
            end_offset: None,
            lag: None,
            member,
        });
        Group { partitions: partitions.collect(), ..self }
    }
}

impl Admin {
    /// The groups that the user may describe, sorted by name.
    ///
    /// # Errors
    /// A running broker has not answered in time, so that the list would be incomplete.
    pub fn list_groups(&mut self) -> Result<Vec<GroupSummary>> {
        self.retrying(|admin| {
            admin.metadata(Some(&[]))?;
            let mut all = BTreeMap::new();
            for id in admin.brokers.keys().copied().collect::<Vec<_>>() {
                all.extend(admin.ask_for_groups(id)?.into_iter().map(|it| (it.name.clone(), it)));
            }
            Ok(all.into_values().collect())
        })
    }

    /// The groups that one broker coordinates, sorted by name.
    ///
    /// # Errors
    /// The broker is not running, or is still loading groups.
    pub fn list_groups_at(&mut self, broker_id: i32) -> Result<Vec<GroupSummary>> {
        self.metadata(Some(&[]))?;
        self.ask_for_groups(broker_id)
    }

    fn ask_for_groups(&mut self, coordinator: i32) -> Result<Vec<GroupSummary>> {
        let mut response: ListGroupsResponse =
            self.call_at(coordinator, &list_groups::API, &ListGroupsRequest::default())?;
        check(response.error_code, &None)?;
        response.groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
        let groups = response.groups.into_iter().map(|it| GroupSummary {
            name: it.group_id,
            state: it.group_state,
            kind: if it.group_type.is_empty() {
                CLASSIC.into()
            } else {
                it.group_type.to_lowercase()
            },
            protocol_type: it.protocol_type,
            coordinator,
        });
        Ok(groups.collect())
    }

    /// Describes a group with its members and its lag.
    ///
    /// # Errors
    /// The group does not exist, the user lacks Describe on it, or it has no coordinator.
    pub fn describe_group(&mut self, name: &str) -> Result<Group> {
        let mut group = self.group_without_lag(name)?;
        self.add_lag(std::slice::from_mut(&mut group))?;
        Ok(group)
    }

    /// Describes a group with its members and its committed offsets.
    pub(super) fn group_without_lag(&mut self, name: &str) -> Result<Group> {
        self.expect_groups(name)?;
        self.retrying(|admin| {
            let mut room = ASSIGNMENTS_BYTES_MAX;
            only(admin.read_groups(&[name.into()], &mut room)?.into_values().collect())?
        })
    }

    /// Describes many groups with their members and their lag. A group that cannot be described
    /// keeps the facts of its summary, and has a `problem`.
    ///
    /// # Errors
    /// No broker answers.
    pub fn describe_listed(&mut self, listed: Vec<GroupSummary>) -> Result<Vec<Group>> {
        let (mut found, mut room) = (ByGroup::new(), ASSIGNMENTS_BYTES_MAX);
        for chunk in listed.chunks(GROUPS_PER_REQUEST_MAX) {
            let names: Vec<String> = chunk.iter().map(|it| it.name.clone()).collect();
            found.extend(self.read_groups(&names, &mut room)?);
        }
        let groups = listed.into_iter().map(|it| {
            let GroupSummary { name, state, kind, protocol_type, coordinator } = it;
            found.remove(&name).unwrap_or(Err(Error::incomplete())).unwrap_or_else(|error| {
                let problem = Some(match kind.as_str() {
                    CLASSIC | CONSUMER => error.message,
                    _ => {
                        format!("group {name}: Ringlog cannot describe a group of the type {kind}")
                    }
                });
                Group { name, state, kind, protocol_type, coordinator, problem, ..Group::default() }
            })
        });
        let mut groups: Vec<Group> = groups.collect();
        self.add_lag(&mut groups)?;
        Ok(groups)
    }

    /// Deletes a group and its committed offsets.
    ///
    /// # Errors
    /// The group does not exist or has members, or the user lacks Delete on it.
    pub fn delete_group(&mut self, name: &str) -> Result<()> {
        self.expect_groups(name)?;
        let request = DeleteGroupsRequest { groups_names: vec![name.into()] };
        self.retrying(|admin| {
            let coordinator = admin.coordinator(name)?;
            let response: DeleteGroupsResponse =
                admin.call_at(coordinator, &delete_groups::API, &request)?;
            let result = only(response.results)?;
            check_group(name, result.error_code, &result.error_message)
        })
    }

    /// Fails if the cluster has never had a group. To ask for a coordinator would then create the
    /// offsets topic.
    fn expect_groups(&mut self, name: &str) -> Result<()> {
        match only(self.metadata(Some(&[OFFSETS_TOPIC.into()]))?)?.error_code {
            ErrorCode::UnknownTopicOrPartition => Err(missing(name)),
            _ => Ok(()),
        }
    }

    /// The id of the broker that coordinates a group.
    pub(super) fn coordinator(&mut self, name: &str) -> Result<i32> {
        only(self.coordinators(&[name.into()])?.into_values().collect())?
    }

    fn coordinators(&mut self, names: &[String]) -> Result<ByGroup<i32>> {
        let (key, coordinator_keys) = (String::new(), names.to_vec());
        let request = FindCoordinatorRequest { key, key_type: KEY_GROUP, coordinator_keys };
        let response: FindCoordinatorResponse = self.call(&FIND_COORDINATOR, &request)?;
        let found = response.coordinators.into_iter().map(|it| {
            let id = check_group(&it.key, it.error_code, &it.error_message).map(|()| it.node_id);
            self.brokers.extend(id.iter().map(|id| (*id, address(&it.host, it.port))));
            (it.key, id)
        });
        Ok(found.collect())
    }

    /// Asks the coordinators once for the members and the committed offsets of the groups.
    /// `room` is what is left of [`ASSIGNMENTS_BYTES_MAX`].
    fn read_groups(&mut self, names: &[String], room: &mut usize) -> Result<ByGroup<Group>> {
        let (mut groups, mut by_coordinator) = (ByGroup::new(), BTreeMap::<i32, Vec<_>>::new());
        for (name, coordinator) in self.coordinators(names)? {
            match coordinator {
                Ok(id) => by_coordinator.entry(id).or_default().push(name),
                Err(error) => drop(groups.insert(name, Err(error))),
            }
        }
        for (id, names) in by_coordinator {
            let answers =
                self.members(id, &names, room).and_then(|it| Ok((it, self.commits(id, &names)?)));
            match answers {
                Ok((members, mut commits)) => {
                    groups.extend(members.into_iter().map(|(name, it)| {
                        let commits = commits.remove(&name).unwrap_or(Err(Error::incomplete()));
                        (
                            name,
                            it.and_then(|it| {
                                Ok(Group { coordinator: id, ..it }.with_commits(commits?))
                            }),
                        )
                    }))
                }
                Err(error) => groups.extend(names.into_iter().map(|it| (it, Err(error.clone())))),
            }
        }
        Ok(groups)
    }

    /// Asks for the groups as groups of KIP-848, and then for the others as classic groups.
    fn members(
        &mut self,
        coordinator: i32,
        names: &[String],
        room: &mut usize,
    ) -> Result<ByGroup<Group>> {
        let request =
            ConsumerGroupDescribeRequest { group_ids: names.to_vec(), ..Default::default() };
        let response = match self.call_at(coordinator, &consumer_group_describe::API, &request) {
            Err(Error { code: Some(ErrorCode::UnsupportedVersion), .. }) => {
                ConsumerGroupDescribeResponse::default()
            }
            response => response?,
        };
        let is_classic = [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion];
        let found = response.groups.into_iter().filter(|it| !is_classic.contains(&it.error_code));
        let mut all: ByGroup<_> = found
            .map(|it| (it.group_id.clone(), Group::of_consumer(it).map(|it| it.within(room))))
            .collect();
        let groups: Vec<_> =
            names.iter().filter(|name| !all.contains_key(*name)).cloned().collect();
        if !groups.is_empty() {
            let request = DescribeGroupsRequest { groups, ..Default::default() };
            let response: DescribeGroupsResponse =
                self.call_at(coordinator, &describe_groups::API, &request)?;
            let found = response.groups.into_iter();
            all.extend(
                found.map(|it| {
                    (it.group_id.clone(), Group::of_classic(it).map(|it| it.within(room)))
                }),
            );
        }
        Ok(all)
    }

    fn commits(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<ByGroup<BTreeMap<PartitionKey, i64>>> {
        let group = |name: &String| OffsetFetchRequestGroup {
            group_id: name.clone(),
            topics: None,
            ..Default::default()
        };
        let request =
            OffsetFetchRequest { groups: names.iter().map(group).collect(), ..Default::default() };
        let response: OffsetFetchResponse = self.call_at(coordinator, &OFFSET_FETCH, &request)?;
        let found = response.groups.into_iter().map(|group| {
            let commits = group.topics.iter().flat_map(|topic| {
                let known = topic.partitions.iter().filter(|it| it.committed_offset >= 0);
                known.map(|it| ((topic.name.clone(), it.partition_index), it.committed_offset))
            });
            let checked = check_group(&group.group_id, group.error_code, &None);
            let commits = checked.map(|()| commits.collect());
            (group.group_id, commits)
        });
        Ok(found.collect())
    }

    /// Adds the end offsets and the lags. The ends are read after the commits, so that a consumer
    /// that keeps up has no negative lag.
    fn add_lag(&mut self, groups: &mut [Group]) -> Result<()> {
        let key = |it: &GroupPartition| (it.topic.clone(), it.partition);
        let keys: BTreeSet<_> = groups.iter().flat_map(|it| &it.partitions).map(key).collect();
        let topics = by_topic(keys.iter().map(|key| (&key.0, ()))).map(|(name, _)| name);
        self.metadata(Some(&topics.collect::<Vec<_>>()))?;
        let ends = self.offsets(&Vec::from_iter(keys), LATEST, false);
        for group in groups {
            for it in &mut group.partitions {
                match &ends[&key(it)] {
                    Ok(end) => it.end_offset = Some(*end),
                    Err(why) => group.problem = Some(format!("The lag is incomplete: {why}")),
                }
                it.lag = it.end_offset.zip(it.committed).map(|(end, at)| end.saturating_sub(at));
            }
            group.lag = group.partitions.iter().filter_map(|it| it.lag).reduce(i64::saturating_add);
        }
        Ok(())
    }
}
