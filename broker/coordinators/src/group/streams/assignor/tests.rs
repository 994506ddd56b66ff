//! Examples of assignments, and the assignor's invariants in random histories of a group.

use std::collections::{BTreeMap, BTreeSet};

use super::{MemberSpec, TaskAssignment, TaskCount, Tasks, assign};

/// A group whose members remember their targets.
#[derive(Clone, Debug, Default)]
struct Group {
    subtopologies: BTreeMap<String, TaskCount>,
    members: Vec<(String, TaskAssignment)>,
    replicas: usize,
}

fn flat(tasks: &Tasks) -> BTreeSet<(&str, i32)> {
    tasks.iter().flat_map(|(id, all)| all.iter().map(|index| (id.as_str(), *index))).collect()
}

fn count(tasks: &Tasks) -> usize {
    tasks.values().map(BTreeSet::len).sum()
}

fn of_zero(partitions: &[i32]) -> Tasks {
    Tasks::from([("0".to_owned(), partitions.iter().copied().collect())])
}

impl Group {
    /// Stateful subtopologies with these task counts, and one member for each letter, which names
    /// its process.
    fn new(tasks: &[i32], processes: &str, replicas: usize) -> Group {
        let mut group = Group { replicas, ..Group::default() };
        for (id, &tasks) in tasks.iter().enumerate() {
            group.subtopologies.insert(id.to_string(), TaskCount { tasks, stateful: true });
        }
        for process in processes.chars() {
            group.join(process);
        }
        group
    }

    fn join(&mut self, process: impl ToString) {
        self.members.push((process.to_string(), TaskAssignment::default()));
    }

    /// Assigns, and returns how many active tasks and how many standbys are new to their members.
    fn rebalance(&mut self) -> (usize, usize) {
        let specs = self.members.iter().map(|(process_id, target)| MemberSpec {
            process_id,
            active: &target.active,
            standby: &target.standby,
        });
        let targets = assign(&self.subtopologies, &specs.collect::<Vec<_>>(), self.replicas);
        assert_eq!(targets.len(), self.members.len());
        let mut moved = (0, 0);
        for ((_, old), new) in self.members.iter_mut().zip(targets) {
            moved.0 += flat(&new.active).difference(&flat(&old.active)).count();
            moved.1 += flat(&new.standby).difference(&flat(&old.standby)).count();
            *old = new;
        }
        moved
    }

    fn actives(&self) -> Vec<usize> {
        self.members.iter().map(|(_, target)| count(&target.active)).collect()
    }

    fn totals(&self) -> Vec<usize> {
        self.members.iter().map(|(_, it)| count(&it.active) + count(&it.standby)).collect()
    }

    /// The fewest active tasks that must get a new member in a balanced assignment.
    fn moves_needed(&self) -> usize {
        let all: usize = self.subtopologies.values().map(|it| it.tasks as usize).sum();
        let each = all / self.members.len();
        let spare = all % self.members.len();
        let exists = |(id, index): &(&str, i32)| {
            self.subtopologies.get(*id).is_some_and(|it| *index < it.tasks)
        };
        let owned =
            |it: &(String, TaskAssignment)| flat(&it.1.active).into_iter().filter(exists).count();
        let counts: Vec<usize> = self.members.iter().map(owned).collect();
        let kept: usize = counts.iter().map(|count| each.min(*count)).sum();
        all - kept - counts.iter().filter(|count| **count > each).count().min(spare)
    }

    fn check(&self) {
        let processes: BTreeSet<&String> = self.members.iter().map(|it| &it.0).collect();
        let mut active = BTreeSet::new();
        let mut holders: BTreeMap<(&str, i32), BTreeSet<&String>> = BTreeMap::new();
        for (process, target) in &self.members {
            for task in flat(&target.active) {
                assert!(active.insert(task), "{task:?} is active twice");
            }
            for task in flat(&target.active).into_iter().chain(flat(&target.standby)) {
                assert!(holders.entry(task).or_default().insert(process), "{task:?} is held twice");
            }
        }
        let mut expected = 0;
        for (id, subtopology) in &self.subtopologies {
            let standbys = if subtopology.stateful { self.replicas } else { 0 };
            for task in (0..subtopology.tasks).map(|index| (id.as_str(), index)) {
                assert!(active.contains(&task));
                assert_eq!(holders[&task].len(), processes.len().min(1 + standbys));
                expected += 1;
            }
        }
        assert_eq!(holders.len(), expected);
        let actives = self.actives();
        let totals = self.totals();
        assert!(actives.iter().max().unwrap() - actives.iter().min().unwrap() <= 1);
        for ((process, target), total) in self.members.iter().zip(&totals) {
            let lighter = self.members.iter().zip(&totals).filter(|it| it.1 + 2 <= *total);
            for ((other, _), _) in lighter {
                for task in flat(&target.standby) {
                    assert!(
                        other != process && holders[&task].contains(other),
                        "{task:?} can move"
                    );
                }
            }
        }
    }
}

#[test]
fn a_group_without_members_or_tasks_gets_nothing() {
    assert_eq!(Group::new(&[3], "", 1).rebalance(), (0, 0));
    assert_eq!(Group::new(&[], "ab", 1).rebalance(), (0, 0));
}

#[test]
fn each_subtopology_is_spread_over_the_members() {
    let mut group = Group::new(&[4, 4, 4], "ab", 0);
    for members in [2, 4] {
        group.rebalance();
        for (_, target) in &group.members {
            assert_eq!(target.active.len(), 3, "{group:?}");
            assert!(target.active.values().all(|partitions| partitions.len() == 4 / members));
        }
        for process in "cd".chars() {
            group.join(process);
        }
    }
}

#[test]
fn few_tasks_are_spread_over_the_processes_by_their_sizes() {
    let mut group = Group::new(&[3], "aaaabb", 0);
    group.rebalance();
    assert_eq!(group.actives(), [1, 1, 0, 0, 1, 0]);
}

#[test]
fn a_standby_takes_over_from_a_member_that_has_left() {
    let mut group = Group::new(&[2], "ab", 1);
    group.members[0].1.standby = of_zero(&[1]);
    group.members[1].1.standby = of_zero(&[0]);
    group.rebalance();
    assert_eq!(
        group.members[0].1,
        TaskAssignment { active: of_zero(&[1]), standby: of_zero(&[0]) }
    );
}

#[test]
fn a_task_that_must_move_stays_in_its_process() {
    let mut group = Group::new(&[3], "aba", 0);
    group.members[0].1.active = of_zero(&[0, 1]);
    group.rebalance();
    assert_eq!(group.members[2].1.active, of_zero(&[1]));
}

#[test]
fn the_previous_member_becomes_the_standby() {
    let mut group = Group::new(&[3], "abc", 1);
    group.members[2].1.active = of_zero(&[0, 2]);
    group.members[1].1.active = of_zero(&[1]);
    group.rebalance();
    assert_eq!(
        group.members[2].1,
        TaskAssignment { active: of_zero(&[0]), standby: of_zero(&[2]) }
    );
}

#[test]
fn previous_targets_that_contradict_each_other_or_the_topology_do_no_harm() {
    let mut group = Group::new(&[4], "aab", 1_000_000);
    for (_, target) in &mut group.members {
        target.active = of_zero(&[i32::MIN, -1, 0, 1, 4, i32::MAX]);
        target.active.insert("unknown".to_owned(), BTreeSet::from([0]));
        target.standby = target.active.clone();
    }
    group.rebalance();
    group.check();
}

#[test]
fn a_new_member_of_a_large_group_takes_only_its_share() {
    let mut group = Group::new(&[500; 20], "", 2);
    for member in 0..499 {
        group.join(member / 4);
    }
    group.rebalance();
    group.join("new");
    let (active, standby) = group.rebalance();
    assert_eq!(active, 20);
    assert!((40..=60).contains(&standby), "{standby} standbys have moved");
    group.check();
}

#[test]
fn random_histories_keep_the_invariants() {
    for seed in 0..150 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut group = Group::new(&[], "a", random.usize(0..3));
        let processes = random.u8(1..7);
        for _ in 0..20 {
            for _ in 0..random.usize(1..4) {
                let id = random.u8(0..4).to_string();
                match random.u8(0..10) {
                    0..4 => group.join(random.u8(0..processes)),
                    4..6 if group.members.len() > 1 => {
                        group.members.remove(random.usize(0..group.members.len()));
                    }
                    6 => group.replicas = random.usize(0..4),
                    7 => _ = group.subtopologies.remove(&id),
                    _ => {
                        let count = TaskCount { tasks: random.i32(1..12), stateful: random.bool() };
                        group.subtopologies.insert(id, count);
                    }
                }
            }
            let needed = group.moves_needed();
            assert_eq!(group.rebalance().0, needed, "seed {seed}");
            group.check();
            assert_eq!(group.rebalance(), (0, 0), "seed {seed}: nothing has changed");
        }
    }
}
