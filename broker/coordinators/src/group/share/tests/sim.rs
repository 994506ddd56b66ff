//! Seeded simulation of a share group. Members join, leave, die, lose responses, send stale epochs
//! and change their subscriptions. Topics are created, grown and deleted. An operator alters and
//! deletes offsets and the group. Requests to the share coordinator fail, with or without effect,
//! or take effect late. The coordinator crashes and replays its log.
//!
//! The checks are:
//! * the replay equals the memory, also after compaction, and Apache Kafka could load the log;
//! * no member is told of a partition that has no state;
//! * only an operator's request resets a partition that members have read;
//! * a late initialization never replaces a newer one;
//! * after a quiet period, every subscribed partition has a member;
//! * a deleted group leaves no state behind.
//!
//! The share coordinator's protocol cannot fence a late request across a deletion. So a deletion is
//! never late here, and it ends the late requests for its partition.

use std::collections::BTreeSet;

use ringlog_simulation::{Random, seeds};

use super::*;
use crate::group::tests::compacted;
use crate::share::state::NO_START_OFFSET;

const STEPS: usize = 120;
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Default)]
struct Actor {
    id: String,
    epoch: i32,
    topics: Vec<&'static str>,
    /// Whether the next heartbeat names the topics.
    is_full: bool,
    assigned: Vec<TopicPartition>,
}

struct Sim {
    it: Fixture,
    random: Random,
    actors: Vec<Actor>,
    /// The operator's requests that have no response yet.
    waiting: Vec<RequestTicket>,
    /// Initializations that will still arrive, each with the number of its call.
    late: Vec<(u64, TopicPartition, StateRequest)>,
    /// The number of the call that has initialized each partition last.
    initialized_by: BTreeMap<TopicPartition, u64>,
    /// The partitions that members have read since their topic's offsets were last deleted.
    read: BTreeSet<TopicPartition>,
    calls: u64,
    is_quiet: bool,
}

fn simulate(seed: u64) {
    let mut sim = Sim {
        it: Fixture::new(),
        random: Random::new(seed),
        actors: Vec::new(),
        waiting: Vec::new(),
        late: Vec::new(),
        initialized_by: BTreeMap::new(),
        read: BTreeSet::new(),
        calls: 0,
        is_quiet: false,
    };
    sim.it.topics.share.assignment_interval_ms = [0, 1_000][sim.random.index(2)];
    for _ in 0..STEPS {
        sim.step();
    }
    sim.settle();
    sim.it.restart_unchanged();
    compacted::check(&sim.it.log);
    sim.delete_group();
    sim.it.check_tombstones();
}

impl Sim {
    fn step(&mut self) {
        let actor = self.random.index(self.actors.len().max(1));
        match self.random.below(32) {
            0..=2 if self.actors.len() < 7 => self.add_actor(),
            3 => self.change_topics(),
            4 => self.crash(),
            5 => self.it.pass(self.random.below(50_000) as i64),
            6..=8 => self.it.pass(self.random.below(3_000) as i64),
            9..=12 => self.serve_call(),
            13 | 14 if !self.late.is_empty() => {
                let (call, partition, request) =
                    self.late.swap_remove(self.random.index(self.late.len()));
                _ = self.serve(call, partition, &request);
            }
            15 if self.random.chance(1, 2) => {
                while !self.actors.is_empty() {
                    self.leave(0);
                }
            }
            15 => self.operate(),
            _ if self.actors.is_empty() && self.random.chance(1, 2) => self.operate(),
            _ if self.actors.is_empty() => self.serve_call(),
            16 => drop(self.actors.swap_remove(actor)),
            17 => self.leave(actor),
            18 => self.subscribe(actor),
            19 => self.actors[actor].epoch = (self.actors[actor].epoch - 2).max(0),
            _ => self.beat(actor),
        }
        self.waiting.retain(|ticket| self.it.outcome(*ticket).is_none());
        assert!(self.waiting.len() <= usize::from(self.it.call.is_some()), "a request is lost");
    }

    fn add_actor(&mut self) {
        self.actors.push(Actor { id: format!("m{}", self.it.tickets), ..Actor::default() });
        self.subscribe(self.actors.len() - 1);
        self.beat(self.actors.len() - 1);
    }

    fn subscribe(&mut self, actor: usize) {
        let topics = 1 + self.random.index(7);
        let names = NAMES.into_iter().enumerate().filter(|(bit, _)| (topics >> bit) & 1 == 1);
        self.actors[actor].topics = names.map(|(_, name)| name).collect();
        self.actors[actor].is_full = true;
    }

    fn leave(&mut self, actor: usize) {
        let Actor { id, .. } = self.actors.swap_remove(actor);
        self.it.beat(&id, -1, &[]);
    }

    fn beat(&mut self, at: usize) {
        let actor = &mut self.actors[at];
        let topics = if actor.is_full || actor.epoch == 0 { &actor.topics[..] } else { &[] };
        let written = self.it.log.len();
        let had_call = self.it.call.is_some();
        let response = self.it.beat(&actor.id, actor.epoch, topics);
        actor.is_full = true;
        if !self.is_quiet && self.random.chance(1, 10) {
            if self.random.chance(1, 3) {
                // The records were not durable, so neither the response nor a new call was sent.
                self.it.log.truncate(written);
                self.it.call.take_if(|_| !had_call);
                self.lose_call();
                self.it.restart();
            }
            return;
        }
        match response.error_code {
            NONE => {
                actor.epoch = response.member_epoch;
                actor.is_full = false;
            }
            ErrorCode::CoordinatorLoadInProgress => assert!(!self.waiting.is_empty()),
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => actor.epoch = 0,
            other => panic!("{other}: {:?}", response.error_message),
        }
        let Some(partitions) = assigned(&response) else { return };
        for partition in &partitions {
            let Some((name, _)) = self.it.topics.with_id(partition.topic) else { continue };
            assert!(actor.topics.contains(&name), "{name} is not subscribed");
            assert!(self.it.states.contains_key(partition), "{partition:?} has no state");
            self.read.insert(*partition);
        }
        actor.assigned = partitions;
    }

    fn change_topics(&mut self) {
        let name = NAMES[self.random.index(NAMES.len())];
        match self.it.topics.named(name) {
            Some(_) if self.random.chance(1, 3) => {
                self.it.delete_topic(name, self.random.chance(3, 4))
            }
            known => self.it.set_topic(name, known.map_or(2, |(_, count)| count + 1)),
        }
    }

    fn operate(&mut self) {
        let Some((topic, count)) = self.it.topics.named(NAMES[self.random.index(3)]) else {
            return;
        };
        let partition = TopicPartition { topic, index: self.random.index(count as usize) as i32 };
        self.waiting.push(match self.random.below(4) {
            0 => self.it.delete_group(),
            1 => self.it.delete_offsets(&[topic]),
            _ => self.it.alter(&[(partition, 7)]),
        });
    }

    fn crash(&mut self) {
        self.lose_call();
        self.it.restart_unchanged();
    }

    /// The coordinator is gone, but its requests may still take effect.
    fn lose_call(&mut self) {
        self.waiting.clear();
        self.serve_requests();
    }

    fn serve_call(&mut self) {
        if let Some(results) = self.serve_requests() {
            self.it.respond(results);
        }
    }

    /// Serves the requests of the call in flight, with faults.
    fn serve_requests(&mut self) -> Option<Vec<(TopicPartition, Result<(), ErrorCode>)>> {
        let requests = self.it.call.take()?.requests;
        self.calls += 1;
        let is_faulty = !self.is_quiet && self.random.chance(1, 2);
        let results = requests.into_iter().map(|(partition, request)| {
            if request == StateRequest::Delete {
                self.read.remove(&partition);
            }
            let result = match if is_faulty { self.random.below(5) } else { 4 } {
                0 if request != StateRequest::Delete => {
                    self.late.push((self.calls, partition, request));
                    Err(UNAVAILABLE)
                }
                0 | 1 => Err(UNAVAILABLE),
                2 => self.serve(self.calls, partition, &request).and(Err(UNAVAILABLE)),
                _ => self.serve(self.calls, partition, &request),
            };
            (partition, result)
        });
        Some(results.collect())
    }

    fn serve(
        &mut self,
        call: u64,
        id: TopicPartition,
        request: &StateRequest,
    ) -> Result<(), ErrorCode> {
        self.it.serve(id, request)?;
        if let StateRequest::Initialize { start_offset, .. } = request {
            let is_reset = matches!(*start_offset, NO_START_OFFSET | 0) && self.read.contains(&id);
            assert!(!is_reset, "the members' progress in {id:?} is lost");
            let before = self.initialized_by.insert(id, call);
            assert!(before < Some(call), "a late request has replaced the state of {id:?}");
        } else {
            self.late.retain(|(_, partition, _)| *partition != id);
        }
        Ok(())
    }

    /// Runs without faults for longer than a session and the longest pause, and checks the result.
    fn settle(&mut self) {
        self.is_quiet = true;
        self.add_actor();
        for _ in 0..8 {
            self.serve_call();
            for actor in 0..self.actors.len() {
                self.beat(actor);
            }
            self.it.pass(15_000);
        }
        assert_eq!(self.it.group().map(|it| it.members.len()), Some(self.actors.len()));
        for (name, (topic, count)) in &self.it.topics.by_name {
            let subscribers = self.actors.iter().filter(|it| it.topics.contains(&name.as_str()));
            for partition in (0..*count).map(|index| TopicPartition { topic: *topic, index }) {
                let is_read = self.actors.iter().any(|it| it.assigned.contains(&partition));
                assert_eq!(is_read, subscribers.clone().next().is_some(), "{name} {partition:?}");
            }
            assert!(subscribers.into_iter().all(|it| !it.assigned.is_empty()), "a member is idle");
        }
    }

    fn delete_group(&mut self) {
        self.it.pass(45_000);
        let ticket = self.it.delete_group();
        self.serve_call();
        assert_eq!(self.it.outcome(ticket), Some(NONE));
        assert_eq!((self.it.groups.bytes(), &self.it.states), (0, &BTreeMap::new()));
    }
}

#[test]
fn simulated_share_groups_violate_no_invariant() {
    seeds::run(seeds::chosen(100), simulate);
}
