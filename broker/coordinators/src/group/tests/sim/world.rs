//! The simulated coordinator, its log, its clients and the injected faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::{Context, Result, anyhow, bail};
use ringlog_simulation::Random;
use ringlog_wire::ErrorCode;

use super::member::{Member, PARTITIONS, Phase};
use super::model::Model;
use crate::RequestTicket;
use crate::group::tests::{Entry, TestTopics, compacted, read, response_of, uuid, written};
use crate::group::{
    GroupCommand, GroupConfig, GroupCoordinator, GroupEvent, GroupOutput, GroupResponse,
};

/// Counts the events of a simulation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tally {
    pub parts: u64,
    pub commits: u64,
    pub transactions: u64,
    pub fetches: u64,
    pub crashes: u64,
    pub lost: u64,
    pub fenced: u64,
    pub deleted: u64,
    pub records: u64,
}

impl Tally {
    pub fn add(&mut self, other: &Tally) {
        self.parts += other.parts;
        self.commits += other.commits;
        self.transactions += other.transactions;
        self.fetches += other.fetches;
        self.crashes += other.crashes;
        self.lost += other.lost;
        self.fenced += other.fenced;
        self.deleted += other.deleted;
        self.records += other.records;
    }
}

/// The request that a ticket belongs to.
#[derive(Clone, Debug)]
pub(super) enum Wait {
    Member(usize),
    Heartbeat(usize, i32),
    /// A heartbeat from a client that pretends to belong to a member's group.
    Impostor(usize, i32),
    Commit((String, i32), i64, bool),
    Fetch(String),
    Other,
}

/// A transaction with one offset.
#[derive(Clone, Debug)]
pub(super) struct Open {
    pub producer_id: i64,
    pub place: (String, i32),
    pub offset: i64,
    pub at: usize,
}

pub struct World {
    pub(super) random: Random,
    pub(super) config: GroupConfig,
    pub(super) topics: TestTopics,
    pub(super) groups: GroupCoordinator,
    pub(super) now_ms: i64,
    pub(super) log: Vec<Entry>,
    /// Steps that are not durable yet: the end of each step's records, and its pending replies.
    pub(super) flight: VecDeque<(usize, Vec<GroupCommand>)>,
    /// Where the durable part of the log ends.
    pub(super) durable: usize,
    pub(super) waits: BTreeMap<RequestTicket, Wait>,
    pub(super) members: Vec<Member>,
    pub(super) open: Vec<Open>,
    pub(super) model: Model,
    pub(super) numbers: u64,
    pub(super) offset: i64,
    pub(super) figures: Tally,
}

impl World {
    pub fn run(seed: u64) -> Result<Tally> {
        let mut world = World::new(seed);
        let steps = world.random.range(100..500);
        for _ in 0..steps {
            world.act()?;
            if world.random.chance(1, 2) {
                world.settle()?;
            }
            if world.random.chance(1, 10) {
                world.compare()?;
            }
        }
        world.crash()?;
        world.compare()?;
        compacted::check(&world.log);
        world.figures.records = world.log.len() as u64;
        Ok(world.figures)
    }

    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let config = GroupConfig {
            initial_rebalance_delay_ms: random.pick(&[0, 100, 3_000]),
            members_max: random.pick(&[2, 4, 1_000]),
            offsets_retention_ms: random.pick(&[20_000, 600_000, 1 << 40]),
            offsets_retention_check_ms: random.pick(&[5_000, 600_000]),
            ..GroupConfig::default()
        };
        let mut topics = TestTopics::new();
        topics.put("a", uuid(1), PARTITIONS);
        let count = random.range(2..10) as usize;
        let members = (0..count).map(|number| Member {
            number,
            group: random.pick(&["g", "g", "g", "h"]).to_owned(),
            instance_id: random.chance(1, 3).then(|| format!("i{}", random.below(3))),
            version: random.pick(&[3, 5, 8, 9]),
            protocols: random.pick(&[&["x"][..], &["x", "y"], &["y", "x"]]).to_vec(),
            session_ms: random.pick(&[6_000, 30_000]),
            id: String::new(),
            generation: -1,
            phase: Phase::Out,
            partitions: Vec::new(),
            stalls_until_ms: 0,
        });
        let members = members.collect();
        let mut groups = GroupCoordinator::new(config.clone(), &Default::default());
        groups.loaded(1_000_000, &topics);
        World {
            random,
            config,
            topics,
            groups,
            now_ms: 1_000_000,
            log: Vec::new(),
            flight: VecDeque::new(),
            durable: 0,
            waits: BTreeMap::new(),
            members,
            open: Vec::new(),
            model: Model::default(),
            numbers: 0,
            offset: 0,
            figures: Tally::default(),
        }
    }

    pub(super) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn ticket(&mut self, wait: Wait) -> RequestTicket {
        let ticket = RequestTicket(self.number());
        self.waits.insert(ticket, wait);
        ticket
    }

    pub(super) fn step(&mut self, event: GroupEvent) {
        if let GroupEvent::EndTransaction { producer_id, committed, .. } = event {
            self.log.push(Entry::Marker(producer_id, committed));
        }
        let World { groups, topics, now_ms, numbers, .. } = self;
        let mut ids = || {
            *numbers += 1;
            uuid(u128::from(*numbers))
        };
        let out = groups.step(*now_ms, event, topics, &mut ids);
        self.decided(out);
    }

    pub(super) fn decided(&mut self, out: GroupOutput) {
        let at = self.log.len();
        let producer = out.transactional;
        self.log.extend(out.records.into_iter().map(|record| Entry::record(record, producer)));
        self.figures.deleted += self.model.appended(at, &self.log[at..]) as u64;
        self.flight.push_back((self.log.len(), out.commands));
        self.groups.offsets.check();
    }

    /// Makes some of the pending steps durable and delivers their replies.
    pub(super) fn settle(&mut self) -> Result<()> {
        for _ in 0..self.random.below(self.flight.len() as u64 + 1) {
            let Some((end, commands)) = self.flight.pop_front() else { break };
            self.durable = end;
            for (to, response) in commands.into_iter().map(response_of) {
                let wait = self.waits.remove(&to);
                let wait = wait.with_context(|| format!("one answer: {to:?} is answered twice"))?;
                self.told(end, wait, response)?;
            }
        }
        Ok(())
    }

    pub(super) fn told(&mut self, end: usize, wait: Wait, response: GroupResponse) -> Result<()> {
        match (wait, response) {
            (Wait::Member(who), GroupResponse::JoinGroup(told)) => {
                self.figures.fenced += u64::from(told.error_code == ErrorCode::FencedInstanceId);
                self.members[who].joined(told);
            }
            (Wait::Member(who), GroupResponse::Sync(told)) => {
                let member = &mut self.members[who];
                member.synced(&told);
                if told.error_code.is_none() {
                    self.figures.parts += 1;
                    let log = &self.log[..end];
                    let owner = member.owner();
                    let Member { group, generation, partitions, .. } = member;
                    self.model.part(log, group, *generation, &owner, partitions)?;
                }
            }
            (Wait::Heartbeat(who, generation), GroupResponse::ClassicHeartbeat(told)) => {
                let member = &mut self.members[who];
                if told.error_code.is_none() {
                    self.model.alive(&self.log[..end], &member.group, generation)?;
                } else if member.phase == Phase::In && member.generation == generation {
                    member.failed(told.error_code);
                }
            }
            (Wait::Impostor(who, generation), GroupResponse::ClassicHeartbeat(told)) => {
                if told.error_code.is_none() {
                    let group = &self.members[who].group;
                    self.model.alive(&self.log[..end], group, generation)?;
                }
            }
            (Wait::Commit(place, offset, false), GroupResponse::CommitOffsets(committed)) => {
                let told = committed.response;
                if told.topics[0].partitions[0].error_code.is_none() {
                    self.figures.commits += 1;
                    self.model.acked(end, &place, offset);
                }
            }
            (Wait::Commit(place, offset, true), GroupResponse::TxnCommit(told)) => {
                if !told.topics[0].partitions[0].error_code.is_none() {
                    self.open.retain(|open| open.place != place || open.offset != offset);
                }
            }
            (Wait::Fetch(group), GroupResponse::FetchCommittedOffsets(told)) => {
                self.figures.fetches += 1;
                for told in told.topics.into_iter().flat_map(|topic| topic.partitions) {
                    if told.error_code.is_none() {
                        let place = (group.clone(), told.partition_index);
                        self.model.read(&place, told.committed_offset)?;
                    }
                }
            }
            (Wait::Other, _) => {}
            (wait, response) => bail!("one answer: {wait:?} is told {response:?}"),
        }
        Ok(())
    }

    /// Performs one random action.
    fn act(&mut self) -> Result<()> {
        match self.random.below(100) {
            0..60 => self.member_acts(),
            60..68 => self.pass(),
            68..76 => self.fetch(),
            76..80 => self.commit_of_nobody(),
            80..86 => self.transaction(),
            86..90 => self.end_transaction()?,
            90..94 => self.impostor(),
            94..96 => self.admin(),
            96..98 => self.member_dies(),
            _ => self.crash()?,
        }
        Ok(())
    }

    pub(super) fn pass(&mut self) {
        let ms = self.random.pick(&[10, 1_000, 3_000, 7_000, 31_000, 61_000]);
        self.now_ms += self.random.below(ms) as i64;
        for _ in 0..1_000 {
            let due_ms = self.groups.next_deadline_ms();
            if due_ms.is_none_or(|due_ms| due_ms > self.now_ms) {
                return;
            }
            let out = self.groups.timer(self.now_ms, &self.topics);
            self.decided(out);
        }
        panic!("timers without end");
    }

    /// Crashes the coordinator. Some non-durable records survive, but their replies are lost.
    pub(super) fn crash(&mut self) -> Result<()> {
        self.figures.crashes += 1;
        let mut left: BTreeSet<RequestTicket> = BTreeSet::new();
        let mut left_twice = |ticket: RequestTicket| {
            if left.insert(ticket) {
                Ok(())
            } else {
                Err(anyhow!("one answer: {ticket:?} is handed out twice"))
            }
        };
        self.groups.unload().into_iter().try_for_each(&mut left_twice)?;
        let flight = std::mem::take(&mut self.flight);
        let kept = self.random.below(flight.len() as u64 + 1) as usize;
        let mut end = self.durable;
        for (place, (upto, commands)) in flight.into_iter().enumerate() {
            if place < kept {
                end = upto;
            }
            let tickets = commands.into_iter().map(|command| response_of(command).0);
            tickets.into_iter().try_for_each(&mut left_twice)?;
        }
        self.figures.lost += (self.log.len() - end) as u64;
        self.log.truncate(end);
        self.durable = end;
        self.model.cut(end);
        self.open.retain(|open| open.at <= end);
        if !left.iter().eq(self.waits.keys()) {
            bail!("one answer: {left:?} are left of {:?}", self.waits.keys());
        }
        for wait in std::mem::take(&mut self.waits).into_values() {
            if let Wait::Member(who) = wait {
                self.members[who].failed(ErrorCode::NotCoordinator);
            }
        }
        self.groups = read(&self.config, &self.log);
        let out = self.groups.loaded(self.now_ms, &self.topics);
        self.decided(out);
        Ok(())
    }

    pub(super) fn compare(&self) -> Result<()> {
        let again = read(&self.config, &self.log);
        if again.offsets.all() != self.groups.offsets.all() {
            bail!("replay: the log has other offsets");
        }
        let here = written(&self.groups);
        let there = written(&again);
        if !here.keys().eq(there.keys()) {
            bail!("replay: {:?} here, {:?} there", here.keys(), there.keys());
        }
        for (group, here) in here {
            let there = &there[&group];
            if here.is_some() && here != *there {
                bail!("replay: {here:?} here, {there:?} there");
            }
        }
        Ok(())
    }
}
