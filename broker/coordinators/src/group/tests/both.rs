//! Seeded simulation of a group with members of both protocols. The group is upgraded and
//! downgraded, members stall, leave and die, and the coordinator restarts. The checks are:
//!
//! - *replay*: replaying the log, whole or compacted, reproduces the state;
//! - *one answer*: every ticket is answered once ([`Bench`] checks this);
//! - *epochs grow*: a group with members never goes back to an earlier generation, whatever its
//!   kind, except for generations that a restart loses;
//! - *it settles*: without further faults, every member joins and each partition has one owner.

use ringlog_simulation::{Random, seeds};
use ringlog_wire::api::consumer_group_heartbeat::TopicPartitions;
use ringlog_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

use super::consumers::{alive, first, given};
use super::*;

/// Only some seeds downgrade their group, and any range of this many has to include one.
const SEEDS: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Out,
    Joins(RequestTicket),
    Syncs(RequestTicket),
    In,
}

#[derive(Debug)]
struct Actor {
    id: String,
    classic: bool,
    epoch: i32,
    phase: Phase,
    owned: Vec<i32>,
}

#[derive(Debug, Default)]
struct Seen {
    upgrades: u32,
    downgrades: u32,
    restarts: u32,
}

struct Sim {
    bench: Bench,
    random: Random,
    actors: Vec<Actor>,
    names: u32,
    seen: Seen,
    /// The group's kind and its generation or epoch at the last check, if it had members.
    last: Option<(&'static str, i32)>,
}

fn subscription(owned: &[i32]) -> Vec<u8> {
    let owned_partitions =
        vec![TopicPartition { topic: "a".to_owned(), partitions: owned.to_vec() }];
    let topics = vec!["a".to_owned()];
    ConsumerProtocolSubscription { topics, owned_partitions, ..Default::default() }.to_bytes(1)
}

/// Each member gets its share of topic `a`.
fn assign(told: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let count = told.members.len() as i32;
    let part = |(place, member): (i32, &String)| {
        let partitions = (0..4).filter(|at| at % count == place).collect();
        let assigned_partitions = vec![TopicPartition { topic: "a".to_owned(), partitions }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        SyncGroupRequestAssignment { member_id: member.clone(), assignment: assignment.to_bytes(1) }
    };
    (0..).zip(told.members.iter().map(|member| &member.member_id)).map(part).collect()
}

impl Actor {
    fn reset(&mut self) {
        self.epoch = 0;
        self.phase = Phase::Out;
        self.owned.clear();
        if self.classic {
            self.id.clear();
        }
    }
}

impl Sim {
    fn new(seed: u64) -> Sim {
        let mut bench = Bench::of_consumers();
        bench.groups.config.initial_rebalance_delay_ms = 0;
        let actors = Vec::new();
        let seen = Seen::default();
        Sim { bench, random: Random::new(seed), actors, names: 0, seen, last: None }
    }

    fn run(mut self) -> Seen {
        for _ in 0..300 {
            self.step();
            self.check();
        }
        self.add();
        for _ in 0..60 {
            for who in 0..self.actors.len() {
                self.act(who);
                self.check();
            }
            self.bench.pass(2_000);
        }
        self.bench.check_log();
        compacted::check(&self.bench.log);
        let mut all: Vec<i32> = self.actors.iter().flat_map(|actor| actor.owned.clone()).collect();
        all.sort_unstable();
        assert_eq!(all, [0, 1, 2, 3], "each partition has an owner: {:?}", self.actors);
        assert!(self.actors.iter().all(|actor| actor.phase == Phase::In), "{:?}", self.actors);
        self.seen
    }

    fn step(&mut self) {
        match self.random.below(40) {
            0..=1 if self.actors.len() < 4 => self.add(),
            2 if !self.actors.is_empty() => {
                let who = self.random.index(self.actors.len());
                let gone = self.actors.swap_remove(who);
                if !gone.classic && gone.epoch > 0 && self.random.chance(1, 2) {
                    self.bench.beat(&alive(&gone.id, -1));
                }
            }
            3 => self.restart(),
            4..=9 => {
                let ms = self.random.pick(&[100, 3_000, 20_000]);
                self.bench.pass(ms);
            }
            _ if !self.actors.is_empty() => {
                let who = self.random.index(self.actors.len());
                self.act(who);
            }
            _ => self.add(),
        }
    }

    fn add(&mut self) {
        self.names += 1;
        let classic = self.random.chance(1, 2);
        let id = if classic { String::new() } else { format!("m{}", self.names) };
        self.actors.push(Actor { id, classic, epoch: 0, phase: Phase::Out, owned: Vec::new() });
    }

    fn restart(&mut self) {
        self.seen.restarts += 1;
        self.bench.check_log();
        compacted::check(&self.bench.log);
        self.bench.restart();
        self.last = None;
        for actor in &mut self.actors {
            if let Phase::Joins(ticket) | Phase::Syncs(ticket) = actor.phase
                && self.bench.waits(ticket)
            {
                actor.phase = Phase::Out;
            }
        }
    }

    fn check(&mut self) {
        let now = self.bench.groups.groups.get("g").filter(|group| !group.any().is_empty());
        let now = now.map(|group| match group {
            Group::Classic(group) => ("classic", group.written().generation),
            Group::Consumer(group) => ("consumer", group.epoch),
            other => panic!("nobody joins {other:?}"),
        });
        if let (Some(last), Some(now)) = (self.last, now) {
            assert!(now.1 >= last.1, "epochs grow: {last:?}, {now:?}");
            self.seen.upgrades += u32::from(last.0 < now.0);
            self.seen.downgrades += u32::from(last.0 > now.0);
        }
        self.last = now;
        if self.random.chance(1, 5) {
            self.bench.check_log();
        }
    }

    fn act(&mut self, who: usize) {
        if self.actors[who].classic { self.act_classic(who) } else { self.act_consumer(who) }
    }

    fn act_consumer(&mut self, who: usize) {
        let actor = &mut self.actors[who];
        let mut request = match actor.epoch {
            0 => first(&actor.id, &["a"]),
            epoch => alive(&actor.id, epoch),
        };
        if actor.epoch > 0 {
            let topic_id = uuid(1);
            let partitions = actor.owned.clone();
            request.topic_partitions = Some(vec![TopicPartitions { topic_id, partitions }]);
        }
        let told = self.bench.beat(&request);
        match told.error_code {
            ErrorCode::None => {
                actor.epoch = told.member_epoch;
                actor.phase = Phase::In;
                if told.assignment.is_some() {
                    actor.owned = given(&told);
                }
            }
            // A group whose members hold assignments of different generations is not upgraded.
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => actor.reset(),
            other => panic!("{other}: {:?}", told.error_message),
        }
    }

    fn act_classic(&mut self, who: usize) {
        let actor = &mut self.actors[who];
        match actor.phase {
            Phase::Out => {
                let asks = asks(&actor.id)
                    .with(|request| request.protocols[0].metadata = subscription(&actor.owned));
                actor.phase = Phase::Joins(self.bench.join(asks));
            }
            Phase::Joins(ticket) if !self.bench.waits(ticket) => {
                let told = self.bench.joined(ticket);
                match told.error_code {
                    ErrorCode::MemberIdRequired => {
                        actor.id = told.member_id;
                        actor.phase = Phase::Out;
                    }
                    ErrorCode::None => {
                        actor.epoch = told.generation_id;
                        let ticket = self.bench.sync_of(SyncGroupRequest {
                            group_id: "g".to_owned(),
                            generation_id: told.generation_id,
                            member_id: told.member_id.clone(),
                            assignments: assign(&told),
                            ..Default::default()
                        });
                        actor.phase = Phase::Syncs(ticket);
                    }
                    error => actor.failed(error),
                }
            }
            Phase::Syncs(ticket) if !self.bench.waits(ticket) => {
                let told = self.bench.synced(ticket);
                if !told.error_code.is_none() {
                    return actor.failed(told.error_code);
                }
                let part = ConsumerProtocolAssignment::from_bytes(&told.assignment);
                let topics = part.expect("a part").assigned_partitions.into_iter();
                actor.owned = topics.flat_map(|topic| topic.partitions).collect();
                actor.phase = Phase::In;
            }
            Phase::Joins(_) | Phase::Syncs(_) => {}
            Phase::In => {
                let member_id = actor.id.clone();
                let generation_id = actor.epoch;
                let who = JoinGroupResponse { member_id, generation_id, ..Default::default() };
                let error = self.bench.heartbeat(&who);
                if !error.is_none() {
                    actor.failed(error);
                }
            }
        }
    }
}

impl Actor {
    fn failed(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress => self.phase = Phase::Out,
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => self.reset(),
            other => panic!("{other}"),
        }
    }
}

#[test]
fn seeds() {
    let chosen = seeds::fraction(SEEDS, 3);
    let mut total = Seen::default();
    seeds::run(chosen.clone(), |seed| {
        let seen = Sim::new(seed).run();
        total.upgrades += seen.upgrades;
        total.downgrades += seen.downgrades;
        total.restarts += seen.restarts;
    });
    let is_short = chosen.end - chosen.start < SEEDS;
    let all = [total.upgrades, total.downgrades, total.restarts];
    assert!(is_short || all.iter().all(|count| *count > 0), "never happens: {total:?}");
}
