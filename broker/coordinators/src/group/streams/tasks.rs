//! Sets of tasks in their three roles, and the index of who holds each task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_wire::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, TaskIds};
use ringlog_wire::records::streams_group::OwnedTaskIds;

use super::assignor::Tasks;

/// The memory overhead in bytes of a map with few entries, excluding its key's contents.
const MAP_BYTES: usize = 256;
/// The memory in bytes of one task in a target.
const TARGET_TASK_BYTES: usize = 12;
/// The memory in bytes of one held task: its epoch and its entry in [`TaskHolders`].
const HELD_TASK_BYTES: usize = 128;

/// What a member does with a task. The order is that of the lists in Kafka's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) enum Role {
    /// The member processes the task's records.
    Active,
    /// The member keeps a copy of the task's state.
    Standby,
    /// The member builds a copy of the state before the task moves to it.
    Warmup,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
}

/// One task in one role.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Task<'a> {
    pub role: Role,
    pub subtopology: &'a str,
    pub partition: i32,
}

/// The tasks that a heartbeat reports as owned, by role.
#[derive(Clone, Copy)]
pub(super) struct OwnedTasks<'a>([&'a [TaskIds]; 3]);

impl<'a> OwnedTasks<'a> {
    /// The tasks of a request, or `None` if it says that they have not changed.
    pub fn of(request: &'a StreamsGroupHeartbeatRequest) -> Option<OwnedTasks<'a>> {
        let active = request.active_tasks.as_ref()?;
        let standby = request.standby_tasks.as_ref()?;
        Some(OwnedTasks([active, standby, request.warmup_tasks.as_ref()?]))
    }

    pub fn iter(self) -> impl Iterator<Item = Task<'a>> {
        let lists = Role::ALL.into_iter().zip(self.0);
        lists.flat_map(|(role, list)| {
            list.iter().flat_map(move |ids| {
                let subtopology = ids.subtopology_id.as_str();
                ids.partitions.iter().map(move |&partition| Task { role, subtopology, partition })
            })
        })
    }
}

/// A member's part of the target assignment, by role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Target(pub [Tasks; 3]);

/// The target of a member that has none.
pub(super) static NO_TARGET: Target = Target([Tasks::new(), Tasks::new(), Tasks::new()]);

impl Target {
    pub fn from_lists(lists: [&[TaskIds]; 3]) -> Target {
        let mut target = Target::default();
        for Task { role, subtopology, partition } in OwnedTasks(lists).iter() {
            entry(&mut target.0[role as usize], subtopology).insert(partition);
        }
        target
    }

    pub fn lists(&self) -> [Vec<TaskIds>; 3] {
        let ids = |(id, of): (&String, &BTreeSet<i32>)| TaskIds {
            subtopology_id: id.clone(),
            partitions: of.iter().copied().collect(),
        };
        self.0.each_ref().map(|tasks| tasks.iter().map(ids).collect())
    }

    pub fn contains(&self, task: Task<'_>) -> bool {
        let of = self.0[task.role as usize].get(task.subtopology);
        of.is_some_and(|of| of.contains(&task.partition))
    }

    pub fn iter(&self) -> impl Iterator<Item = Task<'_>> {
        Role::ALL.into_iter().zip(&self.0).flat_map(|(role, tasks)| {
            tasks.iter().flat_map(move |(subtopology, of)| {
                of.iter().map(move |&partition| Task { role, subtopology, partition })
            })
        })
    }

    /// The approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        let all = self.0.iter().flatten();
        all.map(|(id, of)| MAP_BYTES + id.len() + TARGET_TASK_BYTES * of.len()).sum()
    }
}

/// The tasks that a member holds: by role, subtopology and partition, the member epoch at which an
/// active task was assigned. Other roles have no such epoch, and get 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HeldTasks(pub [BTreeMap<String, BTreeMap<i32, i32>>; 3]);

impl HeldTasks {
    /// Reads a record's lists. Those of older Kafka versions have no epochs, so the member epoch is
    /// used instead.
    pub fn from_record(lists: [&[OwnedTaskIds]; 3], member_epoch: i32) -> HeldTasks {
        let mut held = HeldTasks::default();
        for (role, list) in Role::ALL.into_iter().zip(lists) {
            for OwnedTaskIds { subtopology_id: subtopology, partitions, assignment_epochs } in list
            {
                let epochs = assignment_epochs.as_ref().filter(|it| it.len() == partitions.len());
                for (index, &partition) in partitions.iter().enumerate() {
                    let epoch = epochs.map_or(member_epoch, |epochs| epochs[index]);
                    held.insert(Task { role, subtopology, partition }, epoch);
                }
            }
        }
        held
    }

    /// The lists of a record.
    pub fn record(&self) -> [Vec<OwnedTaskIds>; 3] {
        Role::ALL.map(|role| {
            let ids = |(id, of): (&String, &BTreeMap<i32, i32>)| OwnedTaskIds {
                subtopology_id: id.clone(),
                partitions: of.keys().copied().collect(),
                assignment_epochs: (role == Role::Active).then(|| of.values().copied().collect()),
            };
            self.0[role as usize].iter().map(ids).collect()
        })
    }

    /// The lists of a response.
    pub fn lists(&self) -> [Vec<TaskIds>; 3] {
        let ids = |(id, of): (&String, &BTreeMap<i32, i32>)| TaskIds {
            subtopology_id: id.clone(),
            partitions: of.keys().copied().collect(),
        };
        self.0.each_ref().map(|tasks| tasks.iter().map(ids).collect())
    }

    pub fn insert(&mut self, task: Task<'_>, epoch: i32) {
        let epoch = if task.role == Role::Active { epoch } else { 0 };
        entry(&mut self.0[task.role as usize], task.subtopology).insert(task.partition, epoch);
    }

    /// The epoch at which the task was assigned, if it is held.
    pub fn since(&self, task: Task<'_>) -> Option<i32> {
        self.0[task.role as usize].get(task.subtopology)?.get(&task.partition).copied()
    }

    pub fn contains(&self, task: Task<'_>) -> bool {
        self.since(task).is_some()
    }

    /// Each task with its epoch.
    pub fn iter(&self) -> impl Iterator<Item = (Task<'_>, i32)> {
        Role::ALL.into_iter().zip(&self.0).flat_map(|(role, tasks)| {
            tasks.iter().flat_map(move |(subtopology, of)| {
                let task = move |partition| Task { role, subtopology, partition };
                of.iter().map(move |(&partition, &epoch)| (task(partition), epoch))
            })
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }

    /// The approximate memory use in bytes, including the entries in [`TaskHolders`]. A subtopology
    /// is counted for its assigned and its revoked tasks at once, so that a revocation never needs
    /// more memory. The subtopologies in `counted` are not counted again.
    pub fn bytes(&self, counted: &HeldTasks) -> usize {
        let mut bytes = 0;
        for (tasks, counted) in self.0.iter().zip(&counted.0) {
            for (id, of) in tasks {
                let maps = if counted.contains_key(id) { 0 } else { 3 };
                bytes += maps * (MAP_BYTES + id.len()) + HELD_TASK_BYTES * of.len();
            }
        }
        bytes
    }
}

/// A member that holds the task of a partition.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TaskHolder {
    partition: i32,
    role: Role,
    member: Arc<str>,
}

/// The members that hold each task, also while they revoke it, by subtopology. In the middle of a
/// compacted log a task can have two active holders, so each has an entry of its own.
#[derive(Debug, Default)]
pub(super) struct TaskHolders(BTreeMap<String, BTreeSet<TaskHolder>>);

impl TaskHolders {
    pub fn insert(&mut self, Task { role, subtopology, partition }: Task<'_>, member: &Arc<str>) {
        entry(&mut self.0, subtopology).insert(TaskHolder {
            partition,
            role,
            member: member.clone(),
        });
    }

    pub fn remove(&mut self, Task { role, subtopology, partition }: Task<'_>, member: &Arc<str>) {
        let Some(holders) = self.0.get_mut(subtopology) else { return };
        holders.remove(&TaskHolder { partition, role, member: member.clone() });
        if holders.is_empty() {
            self.0.remove(subtopology);
        }
    }

    /// The role and the member id of each holder of the task, in any role.
    pub fn of(&self, task: Task<'_>) -> impl Iterator<Item = (Role, &str)> {
        let holders = self.0.get(task.subtopology).into_iter();
        let partition = task.partition;
        let first = move || TaskHolder { partition, role: Role::Active, member: Arc::default() };
        let from = holders.flat_map(move |it| it.range(first()..));
        from.take_while(move |it| it.partition == partition).map(|it| (it.role, &*it.member))
    }
}

/// The value at `key`, which is copied only if it is new.
fn entry<'a, V: Default>(map: &'a mut BTreeMap<String, V>, key: &str) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert(key.to_owned(), V::default());
    }
    map.get_mut(key).expect("it was put in")
}
