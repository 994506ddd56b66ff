//! A group as plain data. Groups of all four types are converted to the same form.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_share_group_offsets::DescribeShareGroupOffsetsResponseGroup;
use ringlog_wire::api::streams_group_describe::{self, TaskIds};
use ringlog_wire::api::{consumer_group_describe, describe_groups, share_group_describe};
use ringlog_wire::consumer_protocol::{ConsumerProtocolAssignment, PROTOCOL_TYPE};
use ringlog_wire::names::check_topic_name;
use serde::{Serialize, Serializer};

use crate::error::{Error, Result, check};
use crate::handle::PartitionKey;
use crate::lag::LagCause;

/// The most bytes of memory that the assignments in one answer may cause. A classic group's leader
/// chooses its assignments freely, and each 4 bytes of them become a row with names.
pub(crate) const ASSIGNMENTS_BYTES_MAX: usize = 64 << 20;
/// The bytes that an assigned partition takes on its way to the answer, without its names.
const ROW_BYTES: usize = 700;
/// The state that older versions of DescribeGroups give for a group that does not exist.
const DEAD: &str = "Dead";
pub(crate) const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
const SHARE: &str = "share";
const STREAMS: &str = "streams";

/// A group in a list.
#[derive(Clone, Debug, Serialize)]
pub struct GroupSummary {
    /// The group id.
    pub name: String,
    /// Kafka's name for the state, such as `Stable` or `Empty`.
    pub state: String,
    /// The group's type: `classic`, `consumer` (KIP-848), `share` or `streams`.
    pub kind: String,
    /// What the members do, such as `consumer` or `connect`. It is empty if none has ever joined.
    pub protocol_type: String,
    /// The id of the broker that coordinates the group.
    pub coordinator: i32,
}

/// A group with its members and its lag.
#[derive(Clone, Debug, Default, Serialize)]
pub struct GroupDescription {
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
    pub members: Vec<MemberDescription>,
    /// The partitions that are assigned or have a committed offset, sorted.
    pub partitions: Vec<GroupPartition>,
    /// The lag in all partitions.
    #[serde(flatten)]
    pub lag: TotalLag,
    /// Why the group could not be described, or why an end offset is not known.
    pub problem: Option<String>,
    /// Why the group lags. Only [`Admin::explain_lag`](crate::Admin::explain_lag) fills this in.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lag_causes: Vec<LagCause>,
    /// Whether the members' assignments are left out, because they are too large or are not in the
    /// format of consumers.
    #[serde(skip)]
    pub lacks_assignments: bool,
    /// Whether the coordinator has not described the group, so that it only seems to be empty.
    #[serde(skip)]
    pub is_undescribed: bool,
    /// The topics with a partition whose lag could not be found out.
    #[serde(skip)]
    pub unmeasured_topics: BTreeSet<String>,
}

/// The sum of a group's lags. It is serialized as the field `lag`, which is null unless the sum is
/// exact, and for a partial sum also as `lag_at_least`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TotalLag {
    /// No partition has a known lag.
    #[default]
    Unknown,
    /// The sum has all partitions with a committed offset.
    Exact(i64),
    /// The sum lacks partitions that have not answered.
    AtLeast(i64),
}

impl TotalLag {
    pub(crate) fn of(lags: impl Iterator<Item = i64>, is_complete: bool) -> TotalLag {
        match lags.reduce(i64::saturating_add) {
            Some(sum) if is_complete => TotalLag::Exact(sum),
            Some(sum) => TotalLag::AtLeast(sum),
            None => TotalLag::Unknown,
        }
    }
}

impl fmt::Display for TotalLag {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TotalLag::Unknown => write!(out, "-"),
            TotalLag::Exact(sum) => write!(out, "{sum}"),
            TotalLag::AtLeast(sum) => write!(out, ">={sum}"),
        }
    }
}

impl Serialize for TotalLag {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match *self {
            TotalLag::Unknown => serializer.collect_map([("lag", None::<i64>)]),
            TotalLag::Exact(sum) => serializer.collect_map([("lag", sum)]),
            TotalLag::AtLeast(sum) => {
                serializer.collect_map([("lag", None), ("lag_at_least", Some(sum))])
            }
        }
    }
}

/// A member of a group.
#[derive(Clone, Debug, Serialize)]
pub struct MemberDescription {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member has connected.
    pub host: String,
    /// The member's partitions, by topic. In a streams group, they are the input partitions of the
    /// member's active tasks.
    pub assignment: BTreeMap<String, Vec<i32>>,
    /// The tasks of a member of a streams group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<StreamsTasks>,
}

/// The tasks of a member of a streams group. Each map has the partition indexes by subtopology.
#[derive(Clone, Debug, Serialize)]
pub struct StreamsTasks {
    /// The tasks that process records.
    pub active: BTreeMap<String, Vec<i32>>,
    /// The tasks that keep a copy of another member's state.
    pub standby: BTreeMap<String, Vec<i32>>,
    /// The tasks that build up state before they become active.
    pub warmup: BTreeMap<String, Vec<i32>>,
}

/// How far a group has read a partition.
#[derive(Clone, Debug, Serialize)]
pub struct GroupPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offset that the group reads next, if it has committed one. For a share group, this is
    /// the start offset, below which all records are done.
    pub committed: Option<i64>,
    /// The partition's high watermark, if its leader has answered.
    pub end_offset: Option<i64>,
    /// The end offset minus the committed offset. It is negative for a commit beyond the end.
    /// A share group's lag leaves out the records behind its start offset that are done.
    pub lag: Option<i64>,
    /// The id of the member that the partition is assigned to. The partitions of a share group have
    /// no single owner.
    pub member: Option<String>,
}

/// A group that reads a certain topic.
#[derive(Clone, Debug, Serialize)]
pub struct ConsumingGroup {
    /// The group id.
    pub name: String,
    /// The group's state, such as `Stable`.
    pub state: String,
    /// The group's type, such as `consumer`.
    pub kind: String,
    /// How many members have partitions of the topic.
    pub members: usize,
    /// The group's lag in the topic.
    #[serde(flatten)]
    pub lag: TotalLag,
}

impl ConsumingGroup {
    /// The group as a reader of `topic`, if it has offsets or assignments there.
    pub(crate) fn of(group: GroupDescription, topic: &str) -> Option<ConsumingGroup> {
        let members = group.members.iter().filter(|it| it.assignment.contains_key(topic)).count();
        let mut partitions = group.partitions.iter().filter(|it| it.topic == topic).peekable();
        let is_reader = members > 0 || partitions.peek().is_some();
        let lags = partitions.filter_map(|it| Some(it.lag?.max(0)));
        let lag = TotalLag::of(lags, !group.unmeasured_topics.contains(topic));
        let GroupDescription { name, state, kind, .. } = group;
        is_reader.then_some(ConsumingGroup { name, state, kind, members, lag })
    }
}

/// What a coordinator says of a group's progress.
#[derive(Default)]
pub(crate) struct GroupProgress {
    /// The committed offsets, or the start offsets of a share group.
    pub offsets: BTreeMap<PartitionKey, i64>,
    /// The lags, which only the coordinator of a share group tells.
    pub lags: BTreeMap<PartitionKey, i64>,
    /// Why a partition's offset is not known.
    pub problem: Option<String>,
    /// The topics of such partitions.
    pub unmeasured_topics: BTreeSet<String>,
}

impl GroupProgress {
    pub(crate) fn of_share(found: DescribeShareGroupOffsetsResponseGroup) -> Result<GroupProgress> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        let mut progress = GroupProgress::default();
        for topic in &found.topics {
            for it in &topic.partitions {
                let name = &topic.topic_name;
                let index = it.partition_index;
                if let Err(why) = check(it.error_code, &it.error_message) {
                    progress.problem =
                        Some(format!("The lag is incomplete: {name}-{index}: {why}"));
                    progress.unmeasured_topics.insert(name.clone());
                } else if it.start_offset >= 0 {
                    progress.offsets.insert((name.clone(), index), it.start_offset);
                    progress.lags.extend((it.lag >= 0).then(|| ((name.clone(), index), it.lag)));
                }
            }
        }
        Ok(progress)
    }
}

pub(crate) fn missing(group: &str) -> Error {
    Error::not_found(format!("group {group} does not exist; `ringlog group list` shows all groups"))
}

fn too_large(group: &str) -> String {
    format!("The assignments of group {group} are too large to show.")
}

/// Like [`check`], for an operation on a group.
pub(crate) fn check_group(group: &str, code: ErrorCode, message: &Option<String>) -> Result<()> {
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
    for indexes in all.values_mut() {
        indexes.sort_unstable();
    }
    all
}

fn by_subtopology(tasks: Vec<TaskIds>) -> BTreeMap<String, Vec<i32>> {
    let sorted = tasks.into_iter().filter(|it| !it.partitions.is_empty()).map(|mut it| {
        it.partitions.sort_unstable();
        (it.subtopology_id, it.partitions)
    });
    sorted.collect()
}

impl GroupDescription {
    /// Whether this is a share group (KIP-932).
    pub fn is_share(&self) -> bool {
        self.kind == SHARE
    }

    /// Whether this is a streams group (KIP-1071).
    pub fn is_streams(&self) -> bool {
        self.kind == STREAMS
    }

    pub(crate) fn of_classic(found: describe_groups::DescribedGroup) -> Result<GroupDescription> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        if found.group_state == DEAD {
            return Err(missing(&found.group_id));
        }
        let members = found.members.into_iter().map(|it| {
            let parsed = ConsumerProtocolAssignment::from_bytes(&it.member_assignment).ok();
            let parsed = parsed.filter(|_| found.protocol_type == PROTOCOL_TYPE);
            let topics = parsed.into_iter().flat_map(|it| it.assigned_partitions);
            MemberDescription {
                id: it.member_id,
                instance_id: it.group_instance_id,
                client_id: it.client_id.into(),
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics.map(|it| (it.topic, it.partitions))),
                tasks: None,
            }
        });
        Ok(GroupDescription {
            members: members.collect(),
            lacks_assignments: found.protocol_type != PROTOCOL_TYPE,
            name: found.group_id,
            state: found.group_state.into(),
            kind: CLASSIC.into(),
            protocol_type: found.protocol_type.into(),
            assignor: found.protocol_data.into(),
            ..GroupDescription::default()
        })
    }

    pub(crate) fn of_consumer(
        found: consumer_group_describe::DescribedGroup,
    ) -> Result<GroupDescription> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        let members = found.members.into_iter().map(|it| {
            let topics = it.assignment.topic_partitions.into_iter();
            MemberDescription {
                id: it.member_id.into(),
                instance_id: it.instance_id,
                client_id: it.client_id.into(),
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics.map(|it| (it.topic_name.into(), it.partitions))),
                tasks: None,
            }
        });
        Ok(GroupDescription {
            members: members.collect(),
            name: found.group_id,
            state: found.group_state,
            kind: CONSUMER.into(),
            protocol_type: PROTOCOL_TYPE.into(),
            assignor: found.assignor_name,
            ..GroupDescription::default()
        })
    }

    pub(crate) fn of_share(
        found: share_group_describe::DescribedGroup,
    ) -> Result<GroupDescription> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        let members = found.members.into_iter().map(|it| {
            let topics = it.assignment.topic_partitions.into_iter();
            MemberDescription {
                id: it.member_id,
                instance_id: None,
                client_id: it.client_id,
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics.map(|it| (it.topic_name.into(), it.partitions))),
                tasks: None,
            }
        });
        Ok(GroupDescription {
            members: members.collect(),
            name: found.group_id,
            state: found.group_state,
            kind: SHARE.into(),
            protocol_type: SHARE.into(),
            assignor: found.assignor_name,
            ..GroupDescription::default()
        })
    }

    pub(crate) fn of_streams(
        found: streams_group_describe::DescribedGroup,
    ) -> Result<GroupDescription> {
        check_group(&found.group_id, found.error_code, &found.error_message)?;
        let subtopologies = found.topology.and_then(|it| it.subtopologies).into_iter().flatten();
        let inputs = subtopologies.map(|mut it| {
            it.source_topics.extend(it.repartition_source_topics.into_iter().map(|it| it.name));
            (it.subtopology_id, it.source_topics)
        });
        let inputs: BTreeMap<String, Vec<String>> = inputs.collect();
        let topics_of =
            |subtopology: &String| inputs.get(subtopology).map_or(&[][..], Vec::as_slice);
        // Each task is repeated for each input topic, so a small response can stand for many rows.
        let active = found.members.iter().flat_map(|it| &it.assignment.active_tasks);
        let rows = active.map(|it| it.partitions.len() * topics_of(&it.subtopology_id).len());
        let fits = rows.sum::<usize>() <= ASSIGNMENTS_BYTES_MAX / ROW_BYTES;
        let members = found.members.into_iter().map(|it| {
            let tasks = StreamsTasks {
                active: by_subtopology(it.assignment.active_tasks),
                standby: by_subtopology(it.assignment.standby_tasks),
                warmup: by_subtopology(it.assignment.warmup_tasks),
            };
            let topics = tasks.active.iter().filter(|_| fits).flat_map(|(id, indexes)| {
                topics_of(id).iter().map(|topic| (topic.clone(), indexes.clone()))
            });
            MemberDescription {
                id: it.member_id,
                instance_id: it.instance_id,
                client_id: it.client_id,
                host: it.client_host.trim_start_matches('/').into(),
                assignment: assignment(topics),
                tasks: Some(tasks),
            }
        });
        Ok(GroupDescription {
            members: members.collect(),
            lacks_assignments: !fits,
            problem: (!fits).then(|| too_large(&found.group_id)),
            name: found.group_id,
            state: found.group_state,
            kind: STREAMS.into(),
            protocol_type: STREAMS.into(),
            ..GroupDescription::default()
        })
    }

    /// Drops the inputs of a streams group's tasks that do not exist. A subtopology has as many
    /// tasks as its largest topic has partitions. `counts` has the partitions of each known topic.
    pub(crate) fn drop_absent_inputs(&mut self, counts: &BTreeMap<&str, i32>) {
        if !self.is_streams() {
            return;
        }
        let exists = |topic: &str, index: i32| counts.get(topic).is_none_or(|count| index < *count);
        self.partitions.retain(|it| it.committed.is_some() || exists(&it.topic, it.partition));
        for member in &mut self.members {
            member.assignment.retain(|topic, indexes| {
                indexes.retain(|index| exists(topic, *index));
                !indexes.is_empty()
            });
        }
    }

    /// Takes the memory for the assignments from `available`, or else drops them. A group gets at
    /// most half of the room, so that it cannot take the place of all others.
    pub(crate) fn within(mut self, available: &mut usize) -> GroupDescription {
        let of_member = |member: &MemberDescription| -> usize {
            let row = |topic: &String| ROW_BYTES + 5 * topic.len() + 3 * member.id.len();
            member.assignment.iter().map(|(topic, all)| all.len() * row(topic)).sum()
        };
        let bytes: usize = self.members.iter().map(of_member).sum();
        if bytes <= *available / 2 {
            *available -= bytes;
        } else {
            for member in &mut self.members {
                member.assignment.clear();
            }
            self.lacks_assignments = true;
            self.problem = Some(too_large(&self.name));
        }
        self
    }

    /// Fills `partitions` from the members' assignments and the committed offsets.
    pub(crate) fn with_progress(mut self, progress: GroupProgress) -> GroupDescription {
        let GroupProgress { offsets: commits, lags, problem, unmeasured_topics } = progress;
        self.unmeasured_topics = unmeasured_topics;
        self.problem = self.problem.or(problem);
        self.members.sort_by(|one, other| one.id.cmp(&other.id));
        let mut owners: BTreeMap<_, _> = commits.keys().map(|key| (key.clone(), None)).collect();
        for member in &self.members {
            let owner = (!self.is_share()).then_some(&member.id);
            for (topic, indexes) in &member.assignment {
                let owned = |index: &i32| ((topic.clone(), *index), owner.cloned());
                owners.extend(indexes.iter().map(owned));
            }
        }
        let partitions = owners.into_iter().map(|(key, member)| GroupPartition {
            committed: commits.get(&key).copied(),
            lag: lags.get(&key).copied(),
            topic: key.0,
            partition: key.1,
            end_offset: None,
            member,
        });
        GroupDescription { partitions: partitions.collect(), ..self }
    }
}
