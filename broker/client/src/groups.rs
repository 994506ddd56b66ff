//! Lists, describes and deletes groups of every type.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::consumer_group_describe::{
    self, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ringlog_wire::api::delete_groups::{self, DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_wire::api::describe_groups::{self, DescribeGroupsRequest, DescribeGroupsResponse};
use ringlog_wire::api::describe_share_group_offsets::{
    self, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use ringlog_wire::api::find_coordinator::{
    self, FindCoordinatorRequest, FindCoordinatorResponse, KEY_GROUP,
};
use ringlog_wire::api::list_groups::{self, ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::api::list_offsets::LATEST;
use ringlog_wire::api::metadata::MetadataResponseTopic;
use ringlog_wire::api::offset_fetch::{
    self, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use ringlog_wire::api::share_group_describe::{
    self, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ringlog_wire::api::streams_group_describe::{
    self, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use crate::batching::{ByName, NAMES_PER_REQUEST_MAX, Repeat};
use crate::client::address;
use crate::error::{Error, ErrorKind, Result, check, only};
use crate::gaps::GapKind;
use crate::group::{
    ASSIGNMENTS_BYTES_MAX, CLASSIC, ConsumingGroup, GroupDescription, GroupPartition,
    GroupProgress, GroupSummary, TotalLag, check_group, missing,
};
use crate::handle::{Admin, by_topic, name_of, or_empty};
use crate::view::describe_brokers;

/// The versions that take many groups at once (KIP-699).
const FIND_COORDINATOR: Api = Api { min: 4, ..find_coordinator::API };
/// The versions that take many groups at once (KIP-709), and give the names of the topics.
const OFFSET_FETCH: Api = Api { min: 8, max: 9, ..offset_fetch::API };
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Described groups. Each is converted only when it is taken, so that its size can be limited.
type Described = Box<dyn Iterator<Item = (String, Result<GroupDescription>)>>;

/// Asks a coordinator for the named groups as groups of one type.
type Describe = fn(&mut Admin, i32, Vec<String>) -> Result<Described>;

/// One function for each type of group. A request finds only the groups of its own type.
const DESCRIBES: [Describe; 4] = [
    |admin, coordinator, group_ids| {
        let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        let ConsumerGroupDescribeResponse { groups, .. } =
            admin.call_at(coordinator, &consumer_group_describe::API, &request)?;
        Ok(Box::new(
            groups.into_iter().map(|it| (it.group_id.clone(), GroupDescription::of_consumer(it))),
        ))
    },
    |admin, coordinator, groups| {
        let request = DescribeGroupsRequest { groups, ..Default::default() };
        let DescribeGroupsResponse { groups, .. } =
            admin.call_at(coordinator, &describe_groups::API, &request)?;
        Ok(Box::new(
            groups.into_iter().map(|it| (it.group_id.clone(), GroupDescription::of_classic(it))),
        ))
    },
    |admin, coordinator, group_ids| {
        let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
        let ShareGroupDescribeResponse { groups, .. } =
            admin.call_at(coordinator, &share_group_describe::API, &request)?;
        Ok(Box::new(
            groups.into_iter().map(|it| (it.group_id.clone(), GroupDescription::of_share(it))),
        ))
    },
    |admin, coordinator, group_ids| {
        let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
        let StreamsGroupDescribeResponse { groups, .. } =
            admin.call_at(coordinator, &streams_group_describe::API, &request)?;
        Ok(Box::new(
            groups.into_iter().map(|it| (it.group_id.clone(), GroupDescription::of_streams(it))),
        ))
    },
];

impl Admin {
    /// The groups that the user may describe, sorted by name. Those without a coordinator that
    /// answers are left out, which is a [gap](crate::Gaps).
    ///
    /// # Errors
    /// No broker answers, or one is still loading its groups.
    pub fn list_groups(&mut self) -> Result<Vec<GroupSummary>> {
        let gap = (GapKind::Groups, "The groups of a broker that does not answer are missing.");
        self.gathering(gap, |admin| {
            let offsets_topic = admin.metadata(Some(&[OFFSETS_TOPIC.into()]))?;
            let mut all = BTreeMap::new();
            for id in admin.broker_ids() {
                let groups = or_empty(admin.ask_for_groups(id))?;
                all.extend(groups.into_iter().map(|it| (it.name.clone(), it)));
            }
            admin.note_missing_coordinators(only(offsets_topic)?);
            Ok(all.into_values().collect())
        })
    }

    fn note_missing_coordinators(&mut self, offsets_topic: MetadataResponseTopic) {
        if offsets_topic.error_code == ErrorCode::TopicAuthorizationFailed {
            // Without the partitions, only a broker that is down hints at missing coordinators.
            let brokers = self.with_any(describe_brokers).unwrap_or_default().brokers;
            if let Some(fenced) = brokers.iter().find(|broker| broker.is_fenced) {
                let id = fenced.broker_id;
                let text = format!(
                    "Broker {id} is not running. Groups are missing if no other broker has taken \
                     them over."
                );
                self.gaps.note(GapKind::Rights, text);
            }
        }
        let leaderless = offsets_topic.partitions.iter().filter(|it| it.leader_id < 0);
        let keys = Vec::from_iter(leaderless.map(|it| (OFFSETS_TOPIC.into(), it.partition_index)));
        let effect = "the groups that are stored there are missing";
        self.gaps.note_partitions(GapKind::Groups, &Vec::from_iter(&keys), effect);
    }

    fn ask_for_groups(&mut self, coordinator: i32) -> Result<Vec<GroupSummary>> {
        let mut response: ListGroupsResponse =
            self.call_at(coordinator, &list_groups::API, &ListGroupsRequest::default())?;
        check(response.error_code, &None)?;
        response.groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
        let groups = response.groups.into_iter().map(|it| GroupSummary {
            name: it.group_id.into(),
            state: it.group_state.into(),
            kind: if it.group_type.is_empty() {
                CLASSIC.into()
            } else {
                it.group_type.to_lowercase().into()
            },
            protocol_type: it.protocol_type.into(),
            coordinator,
        });
        Ok(groups.collect())
    }

    /// Describes a group with its members and its lag.
    ///
    /// # Errors
    /// The group does not exist, the user lacks Describe on it, or it has no coordinator.
    pub fn describe_group(&mut self, name: &str) -> Result<GroupDescription> {
        let mut group = self.group_without_lag(name)?;
        self.add_lag(vec![&mut group])?;
        Ok(group)
    }

    /// Like [`Admin::describe_group`], for many groups.
    ///
    /// # Errors
    /// No broker answers.
    pub fn describe_groups(&mut self, names: &[String]) -> Result<ByName<GroupDescription>> {
        let mut groups = self.in_batches(names, Repeat::UntilTimeout, |admin, names| {
            admin.if_groups_exist(names, |admin| {
                let mut available = ASSIGNMENTS_BYTES_MAX;
                admin.read_groups(names, &mut available)
            })
        });
        for (name, group) in &mut groups {
            // The groups of a request share the room for its response and for its assignments.
            let lacks_room = match group {
                Ok(group) => group.lacks_assignments && group.problem.is_some(),
                Err(error) => error.code == Some(ErrorCode::UnknownServerError),
            };
            if lacks_room {
                *group = self.group_without_lag(name);
            }
        }
        self.add_lag(groups.values_mut().flatten().collect())?;
        Ok(groups)
    }

    /// Describes a group with its members and its committed offsets.
    pub(crate) fn group_without_lag(&mut self, name: &str) -> Result<GroupDescription> {
        let names = [name.into()];
        self.retrying(|admin| {
            let mut available = ASSIGNMENTS_BYTES_MAX;
            let found = admin.if_groups_exist(&names, |it| it.read_groups(&names, &mut available));
            only(found?.into_values().collect())?
        })
    }

    /// Describes many groups with their members and their lag. A group that cannot be described
    /// keeps the facts of its summary, and has a `problem`.
    ///
    /// # Errors
    /// No broker answers.
    pub fn describe_listed(&mut self, listed: Vec<GroupSummary>) -> Result<Vec<GroupDescription>> {
        let mut found = ByName::new();
        let mut available = ASSIGNMENTS_BYTES_MAX;
        for chunk in listed.chunks(NAMES_PER_REQUEST_MAX) {
            let names: Vec<String> = chunk.iter().map(|it| it.name.clone()).collect();
            found.extend(self.read_groups(&names, &mut available)?);
        }
        let groups = listed.into_iter().map(|it| {
            let GroupSummary { name, state, kind, protocol_type, coordinator } = it;
            found.remove(&name).unwrap_or(Err(Error::incomplete())).unwrap_or_else(|error| {
                let problem = Some(match error.kind {
                    ErrorKind::NotFound => format!(
                        "group {name} was just deleted, or the type {kind} is switched off or \
                         unknown to Ringlog"
                    ),
                    _ => error.to_string(),
                });
                GroupDescription {
                    name,
                    state,
                    kind,
                    protocol_type,
                    coordinator,
                    problem,
                    is_undescribed: true,
                    ..GroupDescription::default()
                }
            })
        });
        let mut groups: Vec<GroupDescription> = groups.collect();
        if let Some(group) = groups.iter().find(|group| group.is_undescribed) {
            let why = group.problem.as_deref().unwrap_or_default();
            let text = format!("The members and the lag of some groups are not known: {why}.");
            self.gaps.note(GapKind::GroupDetails, text);
        }
        self.add_lag(groups.iter_mut().collect())?;
        Ok(groups)
    }

    /// The groups that read a topic, among those that the user may describe, sorted by name.
    ///
    /// # Errors
    /// The topic does not exist, or a running broker does not answer.
    pub fn readers_of(&mut self, topic: &str) -> Result<Vec<ConsumingGroup>> {
        self.topic_metadata(topic, false)?;
        let mut readers = Vec::new();
        for listed in self.list_groups()?.chunks(NAMES_PER_REQUEST_MAX) {
            let groups = self.describe_listed(listed.to_vec())?;
            readers.extend(groups.into_iter().filter_map(|group| ConsumingGroup::of(group, topic)));
        }
        Ok(readers)
    }

    /// Deletes a group and its committed offsets.
    ///
    /// # Errors
    /// The group does not exist or has members, or the user lacks Delete on it.
    pub fn delete_group(&mut self, name: &str) -> Result<()> {
        only(self.delete_groups(&[name.into()]).into_values().collect())?
    }

    /// Like [`Admin::delete_group`], for many groups.
    pub fn delete_groups(&mut self, names: &[String]) -> ByName<()> {
        self.in_batches(names, Repeat::UntilTimeout, |admin, names| {
            admin.if_groups_exist(names, |admin| admin.at_coordinators(names, Admin::delete_at))
        })
    }

    fn delete_at(&mut self, coordinator: i32, names: &[String]) -> Result<ByName<()>> {
        let request = DeleteGroupsRequest { groups_names: names.to_vec() };
        let response: DeleteGroupsResponse =
            self.call_at(coordinator, &delete_groups::API, &request)?;
        let results = response.results.into_iter().map(|result| {
            let deleted = check_group(&result.group_id, result.error_code, &result.error_message);
            (result.group_id, deleted)
        });
        Ok(results.collect())
    }

    /// Calls `ask`, unless the cluster has never had a group. To ask for a coordinator would then
    /// create the offsets topic.
    fn if_groups_exist<T>(
        &mut self,
        names: &[String],
        ask: impl FnOnce(&mut Admin) -> Result<ByName<T>>,
    ) -> Result<ByName<T>> {
        match only(self.metadata(Some(&[OFFSETS_TOPIC.into()]))?)?.error_code {
            ErrorCode::UnknownTopicOrPartition => {
                Ok(names.iter().map(|name| (name.clone(), Err(missing(name)))).collect())
            }
            _ => ask(self),
        }
    }

    /// The id of the broker that coordinates a group.
    pub(crate) fn coordinator(&mut self, name: &str) -> Result<i32> {
        only(self.coordinators(&[name.into()])?.into_values().collect())?
    }

    fn coordinators(&mut self, names: &[String]) -> Result<ByName<i32>> {
        let coordinator_keys = names.to_vec();
        let request =
            FindCoordinatorRequest { key: String::new(), key_type: KEY_GROUP, coordinator_keys };
        let response: FindCoordinatorResponse = self.call(&FIND_COORDINATOR, &request)?;
        let found = response.coordinators.into_iter().map(|it| {
            let id = check_group(&it.key, it.error_code, &it.error_message).map(|()| it.node_id);
            self.addresses.extend(id.iter().map(|id| (*id, address(&it.host, it.port))));
            (it.key, id)
        });
        Ok(found.collect())
    }

    /// Asks the coordinators once for the members and the committed offsets of the groups.
    /// `available` is what is left of [`ASSIGNMENTS_BYTES_MAX`].
    fn read_groups(
        &mut self,
        names: &[String],
        available: &mut usize,
    ) -> Result<ByName<GroupDescription>> {
        self.at_coordinators(names, |admin, id, names| admin.read_at(id, names, available))
    }

    /// Calls `ask` with the id of each coordinator, and with its groups among `names`.
    fn at_coordinators<T>(
        &mut self,
        names: &[String],
        mut ask: impl FnMut(&mut Admin, i32, &[String]) -> Result<ByName<T>>,
    ) -> Result<ByName<T>> {
        let mut groups = ByName::new();
        let mut by_coordinator = BTreeMap::<i32, Vec<_>>::new();
        for (name, coordinator) in self.coordinators(names)? {
            match coordinator {
                Ok(id) => by_coordinator.entry(id).or_default().push(name),
                Err(error) => drop(groups.insert(name, Err(error))),
            }
        }
        for (id, names) in by_coordinator {
            match ask(self, id, &names) {
                Ok(found) => groups.extend(found),
                Err(error) => groups.extend(names.into_iter().map(|it| (it, Err(error.clone())))),
            }
        }
        Ok(groups)
    }

    fn read_at(
        &mut self,
        coordinator: i32,
        names: &[String],
        available: &mut usize,
    ) -> Result<ByName<GroupDescription>> {
        let groups = self.members(coordinator, names, available)?;
        let names = |is_share: bool| -> Vec<String> {
            let found = groups.values().flatten().filter(|it| it.is_share() == is_share);
            found.map(|it| it.name.clone()).collect()
        };
        let mut progress = self.commits(coordinator, &names(false))?;
        progress.extend(self.start_offsets(coordinator, names(true))?);
        let groups = groups.into_iter().map(|(name, group)| {
            let progress = progress.remove(&name).unwrap_or(Err(Error::incomplete()));
            (
                name,
                group.and_then(|it| {
                    Ok(GroupDescription { coordinator, ..it }.with_progress(progress?))
                }),
            )
        });
        Ok(groups.collect())
    }

    /// Describes groups that [`Admin::running_brokers`] and ListGroups have found at a coordinator,
    /// without their offsets. This also works with Kafka 2.8.
    ///
    /// # Errors
    /// The coordinator does not answer.
    pub fn members_at(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<ByName<GroupDescription>> {
        self.members(coordinator, names, &mut { ASSIGNMENTS_BYTES_MAX })
    }

    /// Asks for the groups as groups of each type in turn, until all are found.
    fn members(
        &mut self,
        coordinator: i32,
        names: &[String],
        available: &mut usize,
    ) -> Result<ByName<GroupDescription>> {
        let is_other_type = |error: &Error| {
            error.kind == ErrorKind::NotFound || error.code == Some(ErrorCode::UnsupportedVersion)
        };
        let mut all = ByName::new();
        let mut rest = names.to_vec();
        for describe in DESCRIBES {
            if rest.is_empty() {
                break;
            }
            let found = match describe(self, coordinator, rest.clone()) {
                Err(error) if is_other_type(&error) => continue,
                found => found?.filter(|(_, group)| !group.as_ref().is_err_and(is_other_type)),
            };
            all.extend(found.map(|(name, group)| (name, group.map(|it| it.within(available)))));
            rest.retain(|name| !all.contains_key(name));
        }
        all.extend(rest.iter().map(|name| (name.clone(), Err(missing(name)))));
        Ok(all)
    }

    /// The start offsets and lags of share groups.
    fn start_offsets(
        &mut self,
        coordinator: i32,
        names: Vec<String>,
    ) -> Result<ByName<GroupProgress>> {
        if names.is_empty() {
            return Ok(ByName::new());
        }
        let group = |group_id| DescribeShareGroupOffsetsRequestGroup { group_id, topics: None };
        let request =
            DescribeShareGroupOffsetsRequest { groups: names.into_iter().map(group).collect() };
        let response: DescribeShareGroupOffsetsResponse =
            self.call_at(coordinator, &describe_share_group_offsets::API, &request)?;
        let found = response.groups.into_iter();
        Ok(found.map(|it| (it.group_id.clone(), GroupProgress::of_share(it))).collect())
    }

    pub(crate) fn commits(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<ByName<GroupProgress>> {
        if names.is_empty() {
            return Ok(ByName::new());
        }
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
            let commits = checked
                .map(|()| GroupProgress { offsets: commits.collect(), ..GroupProgress::default() });
            (group.group_id, commits)
        });
        Ok(found.collect())
    }

    /// Adds the end offsets and the lags. The ends are read after the commits, so that a consumer
    /// that keeps up has no negative lag.
    fn add_lag(&mut self, mut groups: Vec<&mut GroupDescription>) -> Result<()> {
        let key = |it: &GroupPartition| (it.topic.clone(), it.partition);
        let keys = |groups: &[&mut GroupDescription]| -> BTreeSet<_> {
            groups.iter().flat_map(|it| &it.partitions).map(key).collect()
        };
        let all = keys(&groups);
        let topics = by_topic(all.iter().map(|key| (&key.0, ()))).map(|(name, _)| name);
        let topics = self.metadata(Some(&topics.collect::<Vec<_>>()))?;
        let counts = topics.iter().filter(|it| it.error_code.is_none());
        let counts = counts.map(|it| (name_of(it), it.partitions.len() as i32)).collect();
        for group in &mut groups {
            group.drop_absent_inputs(&counts);
        }
        let ends = self.offsets(&Vec::from_iter(keys(&groups)), LATEST, false);
        for group in groups {
            for it in &mut group.partitions {
                match &ends[&key(it)] {
                    Ok(end) => it.end_offset = Some(*end),
                    Err(why) => {
                        group.problem = Some(format!("The lag is incomplete: {why}"));
                        group.unmeasured_topics.insert(it.topic.clone());
                    }
                }
                let behind =
                    it.end_offset.zip(it.committed).map(|(end, at)| end.saturating_sub(at));
                it.lag = it.lag.or(behind);
            }
            let lags = group.partitions.iter().filter_map(|partition| partition.lag);
            group.lag = TotalLag::of(lags, group.unmeasured_topics.is_empty());
        }
        Ok(())
    }
}
