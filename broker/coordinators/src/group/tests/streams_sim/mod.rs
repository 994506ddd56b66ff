//! Seeded simulation of a streams group. Stream threads join, leave, stall, vanish, lose responses,
//! send wrong epochs and contradicting topologies, and commit offsets. Topics are created, grown
//! and deleted. The coordinator crashes, and loads what compaction has left of its log.
//!
//! A thread holds a task from the response that assigns it until it gives the task up, or until the
//! coordinator removes the thread. What must hold:
//!
//! - *one owner*: no two threads hold one active task, and no process holds a task twice;
//! - *fencing*: a commit of the owner is accepted, and one with an old epoch for another thread's
//!   task is refused; a member is removed when one of its timeouts ends, and not before;
//! - *replay*: loading the log, whole or compacted, reproduces the state;
//! - *memory*: the coordinator stays within its limit, and a deleted group leaves nothing behind;
//! - *convergence*: after the faults end, every task has its owner and its standbys, and every
//!   thread knows the endpoints of all tasks.

mod coordinator;
mod requests;
mod thread;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use ringlog_simulation::{Random, seeds};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::STATUS_STALE_TOPOLOGY;
use thread::{Role, Task, Thread};
use world::App;

use super::{Entry, TestTopics};
use crate::RequestTicket;
use crate::group::streams::{self, TopicCreation};
use crate::group::{
    DeleteGroup, DeletedTopic, GroupConfig, GroupCoordinator, GroupEvent, GroupResponse,
};

const GROUP: &str = "g";
const STEPS: usize = 250;
const THREADS_MAX: usize = 7;
const SESSION_MS: i64 = 20_000;
const REBALANCE_MS: i64 = 12_000;
const HEARTBEAT_MS: i64 = 3_000;
/// The group must be stable after this many heartbeats of each thread without faults.
const QUIET_ROUNDS_MAX: usize = 25;

struct Sim {
    random: Random,
    world: TestTopics,
    now_ms: i64,
    config: GroupConfig,
    /// The limit of the memory in bytes, while it is short.
    memory_limit: Option<usize>,
    /// The size of the state at the latest load.
    loaded_bytes: usize,
    groups: GroupCoordinator,
    /// The durable records.
    log: Vec<Entry>,
    loaded_ms: i64,
    /// The requests for internal topics that the controller has not handled yet.
    creations: Vec<TopicCreation>,
    /// The application whose topology the group has stored.
    app: Option<App>,
    /// The application that most new threads run.
    usual_app: App,
    threads: Vec<Thread>,
    started: u32,
    has_faults: bool,
}

fn simulate(seed: u64) {
    let mut sim = Sim::new(seed);
    for _ in 0..STEPS {
        sim.step();
    }
    sim.settle();
    sim.check_tasks();
    sim.check_endpoints();
    sim.restart();
    sim.end_application();
    assert_eq!(sim.groups.bytes(), 0, "a deleted group takes no memory");
    sim.restart();
}

impl Sim {
    fn new(seed: u64) -> Sim {
        let mut random = Random::new(seed);
        let config = GroupConfig { offsets_retention_check_ms: 30_000, ..Default::default() };
        let memory_limit = random.chance(1, 5).then(|| random.range(12_000..44_000) as usize);
        let mut sim = Sim {
            world: world::new(&mut random),
            usual_app: App::random(&mut random),
            random,
            now_ms: 1_000_000,
            groups: GroupCoordinator::new(config.clone(), &Default::default()),
            config,
            memory_limit,
            loaded_bytes: 0,
            log: Vec::new(),
            loaded_ms: 0,
            creations: Vec::new(),
            app: None,
            threads: Vec::new(),
            started: 0,
            has_faults: true,
        };
        sim.restart();
        sim
    }

    fn step(&mut self) {
        let index = self.random.index(self.threads.len().max(1));
        match self.random.below(200) {
            0..12 if self.threads.len() < THREADS_MAX => self.start_thread(),
            12..14 => self.change_topic(),
            14..24 => self.repair_topics(),
            24..40 => self.create_topics(),
            40..43 => self.restart(),
            43 => self.world.streams.num_standby_replicas = self.random.index(3),
            44 if self.random.chance(1, 3) => self.end_application(),
            45..47 => {
                let ms = self.random.below(SESSION_MS as u64);
                self.pass(ms as i64);
            }
            47..70 => {
                let ms = self.random.below(HEARTBEAT_MS as u64);
                self.pass(ms as i64);
            }
            _ if self.threads.is_empty() => self.start_thread(),
            70..73 => self.leave(index),
            // The thread vanishes, but the coordinator still counts it as a member.
            73..75 => _ = self.threads.swap_remove(index),
            75..78 => {
                let ms = self.random.below(2 * SESSION_MS as u64);
                self.threads[index].stalled_until_ms = self.now_ms + ms as i64;
            }
            _ if self.threads[index].stalled_until_ms > self.now_ms => {}
            78..98 => self.commit(index),
            _ => self.heartbeat(index),
        }
    }

    fn start_thread(&mut self) {
        let app = if self.has_faults && self.random.chance(1, 6) {
            App::random(&mut self.random)
        } else {
            self.app.unwrap_or(self.usual_app)
        };
        self.started += 1;
        // The assignor visits members by id, so the ids must not follow the order of joining.
        let id = format!("m{}-{}", self.random.below(10), self.started);
        self.threads.push(Thread::new(id, self.random.below(4) as u16, app));
    }

    fn change_topic(&mut self) {
        let name = self.random.pick(&world::TOPICS);
        match self.world.partitions(name) {
            None => self.world.create(name, self.random.range(1..7) as i32),
            Some(_) if self.random.chance(1, 2) => self.world.grow(name, 1),
            Some(_) => self.delete_topic(name),
        }
    }

    fn delete_topic(&mut self, name: &str) {
        let id = self.world.delete(name);
        let deleted = vec![DeletedTopic { name: name.to_owned(), id }];
        self.send(GroupEvent::TopicsDeleted(deleted));
    }

    /// An operator creates the missing source topics, and deletes the internal topics that have the
    /// wrong number of partitions.
    fn repair_topics(&mut self) {
        for name in world::SOURCES {
            if self.world.partitions(name).is_none() {
                self.world.create(name, self.random.range(1..7) as i32);
            }
        }
        for (name, count) in self.app.map_or(Vec::new(), |app| app.internal_topics(&self.world)) {
            if self.world.partitions(name).is_some_and(|found| found != count) {
                self.delete_topic(name);
            }
        }
    }

    /// The controller handles a request for internal topics. It may lose or refuse the request.
    fn create_topics(&mut self) {
        let Some(TopicCreation { group_id, topics, .. }) = self.creations.pop() else { return };
        if self.fault(1, 10) {
            return;
        }
        let mut failures = Vec::new();
        for topic in topics {
            if self.world.partitions(&topic.name).is_some() || self.fault(1, 10) {
                failures.push((topic.name, "refused".to_owned()));
            } else {
                self.world.create(&topic.name, topic.num_partitions);
            }
        }
        self.send(GroupEvent::Streams(streams::StreamsGroupEvent::TopicsCreated {
            group_id,
            failures,
        }));
    }

    /// All threads leave, and an operator deletes the group once the vanished ones have expired.
    fn end_application(&mut self) {
        while !self.threads.is_empty() {
            self.leave(0);
        }
        self.pass(SESSION_MS);
        let Some(GroupResponse::DeleteGroup(result)) = self.send(GroupEvent::DeleteGroup(
            RequestTicket(0),
            DeleteGroup { group_id: GROUP.to_owned() },
        )) else {
            panic!("a deletion is answered at once")
        };
        assert!(matches!(result.error_code, ErrorCode::None | ErrorCode::GroupIdNotFound));
        assert_eq!(self.app, None, "the topology is deleted with its group");
    }

    fn fault(&mut self, of: u64, in_all: u64) -> bool {
        self.has_faults && self.random.chance(of, in_all)
    }

    /// Ends the faults, and lets the threads work until the group is stable.
    fn settle(&mut self) {
        self.has_faults = false;
        self.memory_limit = None;
        self.groups.meter.memory.set_limit(usize::MAX);
        self.world.streams.max_size = usize::MAX;
        let is_stable = (0..QUIET_ROUNDS_MAX).any(|_| {
            self.quiet_round();
            let group = self.describe();
            let has_all = !self.threads.is_empty() && self.threads.iter().all(|it| it.epoch > 0);
            group.group_state == "Stable" && has_all && group.members.len() == self.threads.len()
        });
        assert!(is_stable, "the group does not converge: {:#?}", self.describe());
        // The thread that was reconciled first has yet to hear of the last one's tasks.
        let written = self.log.len();
        self.quiet_round();
        assert_eq!(self.log[written..], [], "a stable group writes nothing");
    }

    fn quiet_round(&mut self) {
        self.pass(HEARTBEAT_MS);
        self.create_topics();
        self.repair_topics();
        if self.threads.is_empty() {
            self.start_thread();
        }
        // A heartbeat may remove its thread, which moves only those behind it.
        for index in (0..self.threads.len()).rev() {
            self.heartbeat(index);
        }
    }

    /// Checks that no task is active twice, and that no process holds a task twice.
    fn check_owners(&self) {
        let mut active = BTreeSet::new();
        let mut held = BTreeSet::new();
        for thread in self.threads.iter().filter(|thread| thread.stored.is_some()) {
            for &Task { role, subtopology, partition } in &thread.owned {
                let task = (subtopology, partition);
                assert!(role != Role::Active || active.insert(task), "{task:?} has two owners");
                assert!(held.insert((thread.process, task)), "a process holds {task:?} twice");
            }
        }
    }

    /// Checks the tasks that the threads of a stable group hold.
    fn check_tasks(&self) {
        let app = self.app.expect("a stable group has a topology");
        let processes: BTreeSet<u16> = self.threads.iter().map(|thread| thread.process).collect();
        let standbys = self.world.streams.num_standby_replicas.min(processes.len() - 1);
        let mut expected = BTreeMap::new();
        for (subtopology, part) in app.parts().iter().enumerate() {
            for partition in 0..app.tasks(subtopology, &self.world) {
                expected.insert(Task { role: Role::Active, subtopology, partition }, 1);
                if part.changelog.is_some() && standbys > 0 {
                    expected.insert(Task { role: Role::Standby, subtopology, partition }, standbys);
                }
            }
        }
        let mut found = BTreeMap::new();
        for thread in &self.threads {
            for task in &thread.owned {
                *found.entry(*task).or_insert(0) += 1;
            }
            let is_stale = thread.app.epoch < app.epoch;
            assert_eq!(thread.statuses, Vec::from_iter(is_stale.then_some(STATUS_STALE_TOPOLOGY)));
        }
        assert_eq!(found, expected, "each task has its owner and its standbys");
    }

    /// Checks that each thread of a stable group knows where the partitions are.
    fn check_endpoints(&self) {
        let app = self.app.expect("a stable group has a topology");
        let mut expected = BTreeSet::new();
        for thread in self.threads.iter().filter(|thread| thread.has_endpoint()) {
            for task in &thread.owned {
                for topic in app.parts()[task.subtopology].inputs() {
                    if Some(task.partition) < self.world.partitions(topic) {
                        expected.insert((thread.process, task.role, topic.into(), task.partition));
                    }
                }
            }
        }
        for thread in &self.threads {
            assert_eq!(thread.endpoints, expected, "the endpoints that {} knows", thread.id);
        }
    }
}

#[test]
fn simulated_streams_groups_violate_no_invariant() {
    seeds::run(seeds::chosen(20), simulate);
}
