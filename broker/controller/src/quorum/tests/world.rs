//! Several simulated controllers and the network between them.
//!
//! After every step it checks that:
//! - no epoch has two leaders, and no node leads an epoch twice;
//! - all nodes commit the same batches;
//! - every new leader has all batches that were committed in earlier epochs;
//! - when a batch is committed, no node that lacks it could win an election.

use std::collections::BTreeMap;

use ringlog_metadata::batches::{BatchStamp, control_batch, data_batch};
use ringlog_metadata::{MetadataPosition, bootstrap};
use ringlog_wire::records::{MetadataRecord, NoOpRecord};

use super::node::{Body, Disk, Message, Node};
use crate::quorum::*;
use crate::tests::id;

pub const STEP_MS: i64 = 10;

pub struct World {
    pub now_ms: i64,
    pub random: fastrand::Rng,
    /// The nodes with the ids 1, 2, 3 and so on.
    pub nodes: Vec<Node>,
    /// Until when messages from one node to another are lost.
    pub cuts: BTreeMap<(i32, i32), i64>,
    /// The longest time that a message needs.
    pub delay_ms_max: i64,
    network: Vec<(i64, Message)>,
    next_call: u64,
    /// Each epoch's leader, with the offset at which its leadership began.
    leaders: BTreeMap<i32, (ReplicaKey, u64)>,
    /// Counts the starts of each node's process.
    starts: BTreeMap<i32, u64>,
    /// Each committed batch by its base offset, with the epoch in which it was first seen
    /// committed.
    committed: BTreeMap<i64, (LogEntry, i32)>,
}

impl World {
    /// Starts `nodes` nodes. Node 1 has founded a quorum of the first `voters` of them.
    pub fn new(seed: u64, nodes: i32, voters: usize) -> World {
        let node = |number: i32| Node {
            key: ReplicaKey { id: number, directory: id(number as u128) },
            disk: Disk::default(),
            process: None,
            disk_ms: 0,
            paused_until_ms: 0,
            static_voters: Vec::new(),
        };
        let mut world = World {
            now_ms: 0,
            random: fastrand::Rng::with_seed(seed),
            nodes: (1..=nodes).map(node).collect(),
            cuts: BTreeMap::new(),
            delay_ms_max: 0,
            network: Vec::new(),
            next_call: 0,
            leaders: BTreeMap::new(),
            starts: BTreeMap::new(),
            committed: BTreeMap::new(),
        };
        world.nodes[0].disk.stored.voters =
            world.nodes[..voters].iter().map(Node::as_voter).collect();
        for id in 1..=nodes {
            world.start(id);
        }
        world
    }

    pub fn node(&mut self, id: i32) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub fn quorum(&self, id: i32) -> &Quorum {
        &self.nodes[id as usize - 1].process.as_ref().expect("the node runs").quorum
    }

    pub fn running(&self) -> impl Iterator<Item = &Quorum> {
        self.nodes.iter().filter_map(|node| Some(&node.process.as_ref()?.quorum))
    }

    /// Starts a node's process, unless it runs.
    pub fn start(&mut self, id: i32) {
        let now_ms = self.now_ms;
        let count = self.nodes.len() as i32;
        let seed = self.random.u64(..);
        if self.node(id).process.is_none() {
            self.node(id).start(now_ms, count, seed);
            *self.starts.entry(id).or_default() += 1;
        }
    }

    pub fn kill(&mut self, id: i32) {
        let kept = self.random.usize(0..3);
        self.node(id).crash(kept);
    }

    /// Kills a node, and gives it an empty disk.
    pub fn wipe(&mut self, number: i32) {
        self.kill(number);
        let directory = id(self.random.u64(100..).into());
        self.node(number).key.directory = directory;
        self.node(number).disk = Disk::default();
    }

    /// Kills a node, and removes its log from `offset` on, as a damaged disk would.
    pub fn damage(&mut self, id: i32, offset: i64) {
        self.node(id).crash(0);
        self.node(id).disk.stored.log.truncate(offset);
    }

    /// Cuts a node off from all others for `span_ms`.
    pub fn isolate(&mut self, id: i32, span_ms: i64) {
        for other in 1..=self.nodes.len() as i32 {
            self.cuts.extend([(id, other), (other, id)].map(|it| (it, self.now_ms + span_ms)));
        }
    }

    /// The established leader of the newest epoch that has one.
    pub fn leader(&self) -> Option<i32> {
        let leaders = self.running().filter(|it| it.is_established());
        leaders.max_by_key(|it| it.epoch()).map(|it| it.config().me.id)
    }

    /// Has a node append a record if it leads. Returns the record's position.
    pub fn append(&mut self, id: i32) -> Option<MetadataPosition> {
        let now_ms = self.now_ms;
        let quorum = &mut self.node(id).process.as_mut().filter(|it| it.quorum.is_leader())?.quorum;
        let stamp = BatchStamp {
            base_offset: quorum.log().end_offset(),
            epoch: quorum.epoch(),
            timestamp_ms: now_ms,
        };
        quorum.append(now_ms, &data_batch(stamp, &[MetadataRecord::NoOp(NoOpRecord::default())]));
        Some(quorum.log().last())
    }

    /// Asks a running node to change the voters.
    pub fn change(&mut self, id: i32, change: VoterChange) -> Result<(), ringlog_wire::ErrorCode> {
        let now_ms = self.now_ms;
        let quorum = &mut self.node(id).process.as_mut().expect("the node runs").quorum;
        let voters = quorum.plan_voters(now_ms, change).map_err(|error| error.code)?;
        let stamp = BatchStamp {
            base_offset: quorum.log().end_offset(),
            epoch: quorum.epoch(),
            timestamp_ms: now_ms,
        };
        quorum.append(now_ms, &control_batch(stamp, &[bootstrap::voters(&voters)]));
        Ok(())
    }

    pub fn is_committed(&self, position: MetadataPosition) -> bool {
        self.committed.get(&position.offset).is_some_and(|(entry, _)| entry.last == position)
    }

    pub fn run(&mut self, span_ms: i64) {
        for _ in 0..span_ms / STEP_MS {
            self.step();
        }
    }

    /// Runs until `condition` holds, and returns how long that took. It fails after `limit_ms`.
    pub fn run_until(
        &mut self,
        limit_ms: i64,
        what: &str,
        mut condition: impl FnMut(&mut World) -> bool,
    ) -> i64 {
        let began_ms = self.now_ms;
        while !condition(self) {
            assert!(self.now_ms - began_ms < limit_ms, "liveness: waited in vain until {what}");
            self.step();
        }
        self.now_ms - began_ms
    }

    /// Runs until a new record is committed, and returns how long that took.
    pub fn commit_one(&mut self) -> i64 {
        let mut tried = BTreeMap::new();
        self.run_until(30_000, "a record is committed", |world| {
            if let Some(leader) = world.leader() {
                tried.entry(world.quorum(leader).epoch()).or_insert_with(|| world.append(leader));
            }
            tried.values().flatten().any(|position| world.is_committed(*position))
        })
    }

    pub fn step(&mut self) {
        self.now_ms += STEP_MS;
        let now_ms = self.now_ms;
        let mut sent = Vec::new();
        let is_awake = |id: i32| self.nodes[id as usize - 1].paused_until_ms <= now_ms;
        let due: Vec<_> =
            self.network.extract_if(.., |(at, it)| *at <= now_ms && is_awake(it.to)).collect();
        for (_, message) in due {
            match (&mut self.node(message.to).process, &message.body) {
                (Some(process), _) => process.receive(now_ms, message),
                (None, Body::Peer(_) | Body::Log(_)) => {
                    sent.push(Message {
                        from: message.to,
                        to: message.from,
                        body: Body::Refused,
                        ..message
                    });
                }
                (None, _) => {}
            }
        }
        for at in 0..self.nodes.len() {
            if self.nodes[at].paused_until_ms <= now_ms {
                self.nodes[at].turn(now_ms, &mut self.next_call, &mut sent);
                self.check(at);
            }
        }
        for message in sent {
            if self.cuts.get(&(message.from, message.to)).is_none_or(|until| *until <= now_ms) {
                self.network.push((now_ms + self.random.i64(0..=self.delay_ms_max), message));
            }
        }
    }

    /// Asserts that no voter without the record at `last` would get the votes of a majority.
    fn check_protected(&self, voters: &[Voter], last: MetadataPosition) {
        let rank = |node: &Node| {
            let known = [node.disk.stored.log.last()].into_iter().chain(node.disk.stored.flushed);
            known.map(|it| (it.epoch, it.offset)).max()
        };
        let voting = || self.nodes.iter().filter(|node| voters.iter().any(|it| it.is(node.key)));
        for node in voting() {
            let Some(rival) = node.process.as_ref().map(|it| &it.quorum) else { continue };
            let log = &node.disk.stored.log;
            let lacks =
                log.start().offset < last.offset && !log.has(last) && !rival.log().has(last);
            if lacks && rival.voters() == voters && !rival.has_lost_records() {
                let own = Some((rival.log().last().epoch, rival.log().last().offset));
                let votes = voting().filter(|it| rank(it) <= own).count();
                let is_newer = rival.log().start().offset >= last.offset;
                assert!(
                    is_newer || 2 * votes <= voters.len(),
                    "{:?} could erase {last:?}",
                    node.key
                );
            }
        }
    }

    fn check(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(process) = &mut node.process else { return };
        let quorum = &process.quorum;
        let epoch = process.quorum.epoch();
        quorum.check_invariants();
        assert!(!quorum.has_diverged(), "{:?} takes its log for an old copy", node.key);
        if quorum.is_leader() && quorum.may_send() {
            let leader = (node.key, self.starts[&node.key.id]);
            let is_new = !self.leaders.contains_key(&epoch);
            assert_eq!(
                *self.leaders.entry(epoch).or_insert(leader),
                leader,
                "two leaders of {epoch}"
            );
            for (entry, _) in self.committed.values().filter(|(_, since)| is_new && *since < epoch)
            {
                let is_kept = entry.last.offset <= quorum.log().start().offset
                    || quorum.log().has(entry.last);
                assert!(
                    is_kept,
                    "the leader of epoch {epoch} lacks the committed {:?}",
                    entry.last
                );
            }
        }
        let next = process.fold.staged().applied.offset + 1;
        let mut newly_committed = None;
        for entry in quorum.log().entries_from(next) {
            if entry.last.offset >= quorum.high_watermark() {
                break;
            }
            if !self.committed.contains_key(&entry.base_offset) {
                newly_committed = Some((quorum.voters().to_vec(), entry.last));
            }
            let (known, _) =
                self.committed.entry(entry.base_offset).or_insert((entry.clone(), epoch));
            assert_eq!(known.last, entry.last, "two batches were committed at one offset");
            process.fold.apply_batches(&entry.bytes).unwrap();
        }
        if let Some((voters, last)) = newly_committed {
            self.check_protected(&voters, last);
        }
    }
}
