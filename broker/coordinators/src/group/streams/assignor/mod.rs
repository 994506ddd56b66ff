//! The sticky assignor of KIP-1071, which computes a streams group's target assignment.
//!
//! The result is a deterministic function of the tasks, the members' order and their previous
//! targets. It has the properties of Kafka's assignor, but it may choose other members.
//!
//! Invariants of every assignment:
//! - Each task is active on exactly one member, and the members' numbers of active tasks differ by
//!   at most one. No assignment with this balance moves fewer active tasks.
//! - A stateful task has as many standbys as were asked for, if there are enough processes. No
//!   process has a task twice, because the members of a process share one state directory.
//! - A standby stays where it was, unless it can move to a member with at least two tasks fewer.

mod load;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use load::TaskLoad;

/// A set of tasks: partition indexes by subtopology id. A subtopology without tasks has no entry.
pub type Tasks = BTreeMap<String, BTreeSet<i32>>;

/// The most rounds in which standbys move to less loaded members. Each round takes linear time, and
/// two or three are usually enough.
const LEVELLING_ROUNDS_MAX: usize = 16;

/// What the assignor knows of a subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskCount {
    /// The number of tasks, which is the largest partition count of the subtopology's inputs.
    pub tasks: i32,
    /// Whether the subtopology has a changelog topic. Only stateful tasks get standbys.
    pub stateful: bool,
}

/// What the assignor knows of a member.
#[derive(Clone, Copy, Debug)]
pub struct MemberSpec<'a> {
    /// The id of the application instance in which the member is a thread.
    pub process_id: &'a str,
    /// The active tasks of the member's previous target. Unknown tasks are ignored.
    pub active: &'a Tasks,
    /// The standby tasks of the member's previous target. Unknown tasks are ignored.
    pub standby: &'a Tasks,
}

/// The target of one member. Like Kafka's assignor, this one gives no warm-up tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskAssignment {
    /// The tasks that the member runs.
    pub active: Tasks,
    /// The tasks whose state the member copies.
    pub standby: Tasks,
}

/// Computes the target of each member, in the order of `members`.
pub fn assign(
    subtopologies: &BTreeMap<String, TaskCount>,
    members: &[MemberSpec<'_>],
    standby_replicas: usize,
) -> Vec<TaskAssignment> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut plan =
        AssignmentPlan { tasks: list_tasks(subtopologies, members), load: TaskLoad::new(members) };
    plan.place_actives(members.len());
    let replicas = standby_replicas.min(plan.load.processes() - 1);
    let mut standbys = plan.place_standbys(members.len(), replicas);
    for _ in 0..LEVELLING_ROUNDS_MAX {
        if !plan.level_standbys(&mut standbys) {
            break;
        }
    }
    let mut assignments = vec![TaskAssignment::default(); members.len()];
    for task in &plan.tasks {
        task.add_to(&mut assignments[task.holders[0]].active);
        for &member in &task.holders[1..] {
            task.add_to(&mut assignments[member].standby);
        }
    }
    assignments
}

/// One task. Members are named by their positions.
struct AssignableTask<'a> {
    subtopology: &'a str,
    partition: i32,
    stateful: bool,
    was_active: Option<usize>,
    was_standby: Vec<usize>,
    /// The member that runs the task, followed by its standbys.
    holders: Vec<usize>,
}

impl AssignableTask<'_> {
    fn add_to(&self, tasks: &mut Tasks) {
        match tasks.get_mut(self.subtopology) {
            Some(partitions) => partitions.insert(self.partition),
            None => tasks.entry(self.subtopology.to_owned()).or_default().insert(self.partition),
        };
    }
}

/// All tasks with their previous members, sorted by subtopology and partition.
fn list_tasks<'a>(
    subtopologies: &'a BTreeMap<String, TaskCount>,
    members: &[MemberSpec<'_>],
) -> Vec<AssignableTask<'a>> {
    let mut tasks = Vec::new();
    let mut ranges = BTreeMap::new();
    for (id, count) in subtopologies {
        ranges.insert(id, (tasks.len(), count.tasks.max(0)));
        tasks.extend((0..count.tasks).map(|partition| AssignableTask {
            subtopology: id,
            partition,
            stateful: count.stateful,
            was_active: None,
            was_standby: Vec::new(),
            holders: Vec::new(),
        }));
    }
    let positions = |set: &Tasks| {
        let mut positions = Vec::new();
        for (id, partitions) in set {
            let Some(&(first, count)) = ranges.get(id) else { continue };
            positions.extend(partitions.range(0..count).map(|index| first + *index as usize));
        }
        positions
    };
    for (member, spec) in members.iter().enumerate() {
        for task in positions(spec.active) {
            tasks[task].was_active.get_or_insert(member);
        }
        for task in positions(spec.standby) {
            tasks[task].was_standby.push(member);
        }
    }
    tasks
}

/// How many active tasks a member may have: `each`, and `spare` members may have one more.
struct TaskQuota {
    each: usize,
    spare: usize,
}

impl TaskQuota {
    /// Whether a member that has `count` tasks gets another.
    fn grant(&mut self, count: usize) -> bool {
        if count == self.each && self.spare > 0 {
            self.spare -= 1;
            return true;
        }
        count < self.each
    }
}

/// An assignment in the making.
struct AssignmentPlan<'a> {
    tasks: Vec<AssignableTask<'a>>,
    load: TaskLoad,
}

impl AssignmentPlan<'_> {
    fn give(&mut self, task: usize, member: usize) {
        self.tasks[task].holders.push(member);
        self.load.add(member);
    }

    /// Gives each task to its previous member, else to a member that has its state, else to the
    /// least loaded member.
    fn place_actives(&mut self, members: usize) {
        let count = self.tasks.len();
        let mut quota = TaskQuota { each: count / members, spare: count % members };
        // In this order, a member that has too many tasks gives up some of each subtopology.
        let mut by_partition: Vec<usize> = (0..count).collect();
        by_partition.sort_by_key(|task| self.tasks[*task].partition);
        for task in by_partition {
            let previous = self.tasks[task].was_active;
            if let Some(member) = previous.filter(|member| quota.grant(self.load.of(*member))) {
                self.give(task, member);
            }
        }
        // A standby has the state in memory. Another member of its process, or of the previous
        // member's process, finds the state on the disk.
        self.place_near(&mut quota, |task, load| {
            task.was_standby.iter().copied().min_by_key(|member| load.of(*member))
        });
        self.place_near(&mut quota, |task, load| {
            let previous = task.was_active.iter().chain(&task.was_standby);
            previous.map(|member| load.least_beside(*member)).min_by_key(|member| load.of(*member))
        });
        // Dealing the rest in this order spreads each subtopology over the members.
        for task in 0..count {
            if self.tasks[task].holders.is_empty() {
                self.give(task, self.load.least());
            }
        }
    }

    /// Gives each task that has no member yet to the member that `choose` names, within the quota.
    fn place_near(
        &mut self,
        quota: &mut TaskQuota,
        choose: fn(&AssignableTask<'_>, &TaskLoad) -> Option<usize>,
    ) {
        for task in 0..self.tasks.len() {
            if self.tasks[task].holders.is_empty()
                && let Some(member) = choose(&self.tasks[task], &self.load)
                && quota.grant(self.load.of(member))
            {
                self.give(task, member);
            }
        }
    }

    /// Gives each stateful task `replicas` standbys, first on members that have its state. Returns
    /// each member's standbys. Those whose state the member lacks come last.
    fn place_standbys(&mut self, members: usize, replicas: usize) -> Vec<Vec<usize>> {
        let mut standbys = vec![Vec::new(); members];
        let stateful: Vec<usize> =
            (0..self.tasks.len()).filter(|task| self.tasks[*task].stateful).collect();
        for &task in &stateful {
            let previous = std::mem::take(&mut self.tasks[task].was_standby);
            for member in previous.into_iter().chain(self.tasks[task].was_active) {
                let holders = &self.tasks[task].holders;
                if holders.len() <= replicas && !self.load.shares_process(member, holders) {
                    self.give(task, member);
                    standbys[member].push(task);
                }
            }
        }
        for task in stateful {
            while self.tasks[task].holders.len() <= replicas {
                let member = self.load.least_apart_from(&self.tasks[task].holders);
                self.give(task, member);
                standbys[member].push(task);
            }
        }
        standbys
    }

    /// Offers each standby once to a member with at least two tasks fewer. The most loaded member
    /// always offers next, so that few standbys move. Returns whether any has moved.
    fn level_standbys(&mut self, standbys: &mut [Vec<usize>]) -> bool {
        let mut offered = Vec::new();
        let mut has_moved = false;
        let mut givers: BinaryHeap<_> =
            (0..standbys.len()).map(|member| (self.load.of(member), member)).collect();
        while let Some((_, giver)) = givers.pop() {
            let count = self.load.of(giver);
            if count < self.load.of(self.load.least()) + 2 {
                continue;
            }
            let Some(task) = standbys[giver].pop() else { continue };
            self.tasks[task].holders.retain(|member| *member != giver);
            let least = self.load.least_apart_from(&self.tasks[task].holders);
            let taker = if self.load.of(least) + 2 <= count { least } else { giver };
            self.tasks[task].holders.push(taker);
            if taker != giver {
                self.load.remove(giver);
                self.load.add(taker);
                has_moved = true;
            }
            offered.push((taker, task));
            givers.push((self.load.of(giver), giver));
        }
        for (member, task) in offered.into_iter().rev() {
            standbys[member].push(task);
        }
        has_moved
    }
}
