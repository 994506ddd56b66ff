//! Counts the tasks of members and processes, and finds the least loaded member in logarithmic
//! time.

use std::collections::{BTreeMap, BTreeSet};

use super::MemberSpec;

/// The number of tasks of each member. Members are named by their positions, and there is at least
/// one.
pub(super) struct TaskLoad {
    counts: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<ProcessLoad>,
    /// One entry for each process.
    ranking: BTreeSet<ProcessRank>,
}

#[derive(Default)]
struct ProcessLoad {
    tasks: usize,
    /// The task count and the position of each member.
    members: BTreeSet<(usize, usize)>,
}

/// The least loaded member of a process. Of two members with equally many tasks, the one in the
/// less loaded process comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ProcessRank {
    count: usize,
    /// The process's tasks for each of its members, with 32 binary places.
    process_load: u64,
    member: usize,
}

impl ProcessLoad {
    fn rank(&self) -> ProcessRank {
        let &(count, member) = self.members.first().expect("a process has a member");
        let process_load = ((self.tasks as u64) << 32) / self.members.len() as u64;
        ProcessRank { count, process_load, member }
    }
}

impl TaskLoad {
    pub fn new(members: &[MemberSpec<'_>]) -> TaskLoad {
        let mut positions = BTreeMap::new();
        let mut processes: Vec<ProcessLoad> = Vec::new();
        let mut process_of = Vec::with_capacity(members.len());
        for (member, spec) in members.iter().enumerate() {
            let process = *positions.entry(spec.process_id).or_insert_with(|| {
                processes.push(ProcessLoad::default());
                processes.len() - 1
            });
            processes[process].members.insert((0, member));
            process_of.push(process);
        }
        let ranking = processes.iter().map(ProcessLoad::rank).collect();
        TaskLoad { counts: vec![0; members.len()], process_of, processes, ranking }
    }

    pub fn processes(&self) -> usize {
        self.processes.len()
    }

    pub fn of(&self, member: usize) -> usize {
        self.counts[member]
    }

    pub fn add(&mut self, member: usize) {
        self.set(member, self.counts[member] + 1);
    }

    pub fn remove(&mut self, member: usize) {
        self.set(member, self.counts[member] - 1);
    }

    fn set(&mut self, member: usize, count: usize) {
        let before = std::mem::replace(&mut self.counts[member], count);
        let process = &mut self.processes[self.process_of[member]];
        self.ranking.remove(&process.rank());
        process.members.remove(&(before, member));
        process.members.insert((count, member));
        process.tasks = process.tasks + count - before;
        self.ranking.insert(process.rank());
    }

    /// Whether one of `others` is in the process of `member`.
    pub fn shares_process(&self, member: usize, others: &[usize]) -> bool {
        others.iter().any(|other| self.process_of[*other] == self.process_of[member])
    }

    /// The least loaded member.
    pub fn least(&self) -> usize {
        self.least_apart_from(&[])
    }

    /// The least loaded member in the process of `member`.
    pub fn least_beside(&self, member: usize) -> usize {
        self.processes[self.process_of[member]].rank().member
    }

    /// The least loaded member outside the processes of `others`, who must be fewer than the
    /// processes.
    pub fn least_apart_from(&self, others: &[usize]) -> usize {
        let mut members = self.ranking.iter().map(|rank| rank.member);
        members.find(|member| !self.shares_process(*member, others)).expect("a process is left")
    }
}
