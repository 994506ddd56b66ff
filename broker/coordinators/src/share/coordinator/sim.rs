//! Seeded simulation of the share coordinator, against a model that keeps one state per offset.
//!
//! Requests come with stale and new epochs, with overlapping batches, and again much later. The
//! coordinator crashes and loses records that were not replicated. It then loads its log from any
//! offset up to the log start offset, because a replica may not have pruned as far as its leader.
//!
//! Invariants: every response is the model's. After a load, the state is the model's as of the last
//! record that has survived, which includes all that was acknowledged. When the requests end, the
//! log shrinks to one snapshot for each share partition.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use ringlog_simulation::seeds;
use ringlog_wire::ErrorCode;

use super::machine::weight;
use super::tests::{Bench, INTERVAL_MS, TOPICS, batch};
use crate::TopicsView;
use crate::share::state::{
    ACKNOWLEDGED, ARCHIVED, AVAILABLE, ShareKey, StateBatch, StateRequest, StoredState,
};

const STEPS: usize = 250;
/// The offsets of a partition are below this number.
const OFFSETS: usize = 48;

/// What a share partition should be.
#[derive(Clone, Copy)]
struct Expected {
    state_epoch: i32,
    leader_epoch: i32,
    start_offset: i64,
    complete: i32,
    /// The delivery count and the state of each offset.
    offsets: [Option<(i16, i8)>; OFFSETS],
}

const NOTHING: Expected = Expected {
    state_epoch: 0,
    leader_epoch: 0,
    start_offset: -1,
    complete: -1,
    offsets: [None; OFFSETS],
};

type Model = BTreeMap<ShareKey, Expected>;

impl Expected {
    fn summary(&self) -> StoredState {
        let Expected { state_epoch, leader_epoch, start_offset, complete, .. } = *self;
        let delivery_complete_count = complete;
        let batches = Vec::new();
        StoredState { state_epoch, leader_epoch, start_offset, delivery_complete_count, batches }
    }

    fn batches(&self) -> Vec<StateBatch> {
        let mut batches = Vec::new();
        let mut first = 0;
        for run in self.offsets.chunk_by(|a, b| a == b) {
            let last = first + run.len() as i64 - 1;
            batches.extend(run[0].map(|(count, state)| batch(first, last, state, count)));
            first = last + 1;
        }
        batches
    }

    fn write(&mut self, change: &StoredState) {
        if change.start_offset == -1 || change.start_offset >= self.start_offset {
            self.complete = change.delivery_complete_count;
        }
        self.start_offset = self.start_offset.max(change.start_offset);
        for batch in &change.batches {
            for offset in batch.first_offset..=batch.last_offset {
                let held = &mut self.offsets[offset as usize];
                *held = (*held).max(Some((batch.delivery_count, batch.delivery_state)));
            }
        }
        self.offsets[..self.start_offset.max(0) as usize].fill(None);
    }
}

/// Applies a request to the model, and returns the response.
fn expect(
    model: &mut Model,
    key: &ShareKey,
    has_topic: bool,
    request: &StateRequest,
) -> Result<StoredState, ErrorCode> {
    let known = model.get(key).copied();
    let mut it = known.unwrap_or(NOTHING);
    let (needs_state, leader_epoch, state_epoch) = match request {
        StateRequest::Initialize { state_epoch, .. } => (false, -1, *state_epoch),
        StateRequest::Read { leader_epoch } => (true, *leader_epoch, -1),
        StateRequest::Write(change) => (true, change.leader_epoch, change.state_epoch),
        StateRequest::Summary | StateRequest::Delete => (false, -1, -1),
    };
    let is_ahead = needs_state && state_epoch != -1 && state_epoch > it.state_epoch;
    let refusals = [
        (needs_state && known.is_none(), ErrorCode::InvalidRequest),
        ((0..it.leader_epoch).contains(&leader_epoch), ErrorCode::FencedLeaderEpoch),
        (is_ahead || (0..it.state_epoch).contains(&state_epoch), ErrorCode::FencedStateEpoch),
        (!has_topic, ErrorCode::UnknownTopicOrPartition),
    ];
    refusals.iter().try_for_each(|(applies, code)| if *applies { Err(*code) } else { Ok(()) })?;
    let mut response = StoredState::default();
    match *request {
        StateRequest::Summary => return Ok(it.summary()),
        StateRequest::Delete => {
            model.remove(key);
            return Ok(response);
        }
        StateRequest::Initialize { start_offset, .. } => {
            let state_epoch = known.map_or(state_epoch, |it| it.state_epoch.max(state_epoch));
            let complete = start_offset.min(0) as i32;
            it = Expected { state_epoch, start_offset, complete, offsets: NOTHING.offsets, ..it };
        }
        StateRequest::Read { .. } => {
            response = Expected { leader_epoch: 0, complete: -1, ..it }.summary();
            response.batches = it.batches();
            it.leader_epoch = it.leader_epoch.max(leader_epoch);
        }
        StateRequest::Write(ref change) => it.write(change),
    }
    model.insert(key.clone(), it);
    Ok(response)
}

struct World {
    random: Rng,
    bench: Bench,
    model: Model,
    /// The log end offset and the model after each decision, from the last replicated one on.
    decisions: VecDeque<(i64, Model)>,
    /// The offsets to prune to, each with the log end offset that must be replicated first.
    prunings: Vec<(i64, i64)>,
    log_start: i64,
    /// Requests that may arrive again.
    sent: Vec<(ShareKey, StateRequest)>,
}

impl World {
    fn epoch_near(&mut self, epoch: i32) -> i32 {
        [-1, epoch - 1, epoch + 1].get(self.random.usize(..9)).map_or(epoch, |it| (*it).max(-1))
    }

    fn draw_batch(&mut self, start: i64) -> StateBatch {
        let random = &mut self.random;
        let last = OFFSETS as i64 - 1;
        let first = (start + random.i64(-3..20)).clamp(0, last);
        let state = [AVAILABLE, ACKNOWLEDGED, ARCHIVED][random.usize(..3)];
        batch(first, (first + random.i64(-1..6)).min(last), state, random.i16(1..4))
    }

    fn draw_request(&mut self) -> (ShareKey, StateRequest) {
        let group = ["a", "b"][self.random.usize(..2)];
        let topic = TOPICS[self.random.usize(..2)];
        let key = ShareKey { group: group.into(), topic, partition: 0 };
        let known = self.model.get(&key).copied();
        let it = known.unwrap_or(NOTHING);
        let state_epoch = self.epoch_near(it.state_epoch);
        let leader_epoch = self.epoch_near(it.leader_epoch);
        let request = match self.random.u8(..if known.is_some() { 40 } else { 5 }) {
            0 | 1 => StateRequest::Initialize { state_epoch, start_offset: self.random.i64(-1..5) },
            2 => StateRequest::Delete,
            3 => StateRequest::Summary,
            5..14 => StateRequest::Read { leader_epoch },
            _ => StateRequest::Write(StoredState {
                state_epoch,
                leader_epoch,
                start_offset: (it.start_offset + self.random.i64(-2..4)).clamp(-1, OFFSETS as i64),
                delivery_complete_count: self.random.i32(-1..9),
                batches: Vec::from_iter(
                    (0..self.random.u8(..5)).map(|_| self.draw_batch(it.start_offset)),
                ),
            }),
        };
        (key, request)
    }

    fn ask(&mut self, key: ShareKey, request: StateRequest) {
        let has_topic = self.bench.topics.with_id(key.topic).is_some();
        let expected = expect(&mut self.model, &key, has_topic, &request);
        let response = self.bench.ask(&key, request.clone()).map_err(|error| error.code);
        assert_eq!(response, expected, "{key} {request:?}");
        self.sent.push((key, request));
        self.decided();
    }

    fn decided(&mut self) {
        if self.decisions.back().is_some_and(|(end, _)| *end == self.bench.end()) {
            self.decisions.pop_back();
        }
        self.decisions.push_back((self.bench.end(), self.model.clone()));
    }

    fn wait(&mut self, ms: i64) {
        let before = self.bench.wait(ms);
        self.prunings.extend(before.map(|before| (self.bench.end(), before)));
        // The timer may delete the states of deleted topics.
        let Bench { topics, machine, .. } = &self.bench;
        self.model.retain(|key, _| {
            topics.with_id(key.topic).is_some() || machine.states.contains_key(key)
        });
        self.decided();
    }

    fn delete_topic(&mut self) {
        self.bench.topics.by_name.remove(&TOPICS[1].to_string());
        // A coordinator that is loading at that time is not told.
        if self.random.bool() {
            self.bench.log.extend(self.bench.machine.topics_deleted(&TOPICS[1..]));
            self.model.retain(|key, _| key.topic == TOPICS[0]);
            self.decided();
        }
    }

    /// Moves the high watermark past `count` decisions, and prunes as far as that allows.
    fn replicate(&mut self, count: usize) {
        self.decisions.drain(..count);
        let high_watermark = self.decisions[0].0;
        for (_, before) in self.prunings.extract_if(.., |(end, _)| *end <= high_watermark) {
            self.log_start = self.log_start.max(before);
        }
    }

    fn crash(&mut self) {
        self.decisions.truncate(self.random.usize(1..=self.decisions.len()));
        let (end, model) = self.decisions.back().expect("one is left").clone();
        self.bench.log.truncate(end as usize);
        self.model = model;
        self.prunings = Vec::new();
        let behind = if self.random.bool() { 0 } else { self.random.i64(0..=self.log_start) };
        self.bench.load(self.log_start - behind);
        self.check();
    }

    fn check(&self) {
        let machine = &self.bench.machine;
        let states = machine.states.iter();
        let held = states.map(|(key, it)| (key, it.summary(), it.batches.as_slice().to_vec()));
        let expected = self.model.iter().map(|(key, it)| (key, it.summary(), it.batches()));
        assert_eq!(Vec::from_iter(held), Vec::from_iter(expected));
        let bytes = self.model.iter().map(|(key, it)| weight(key, it.batches().len()));
        assert_eq!(machine.bytes(), bytes.sum::<usize>());
    }

    fn step(&mut self) {
        match self.random.u16(..400) {
            0 => self.delete_topic(),
            1..16 => self.crash(),
            16..60 => {
                let ms = self.random.i64(0..INTERVAL_MS);
                self.wait(ms);
            }
            60..120 => {
                let count = self.random.usize(..self.decisions.len());
                self.replicate(count);
            }
            120..145 if !self.sent.is_empty() => {
                let (key, request) = self.sent[self.random.usize(..self.sent.len())].clone();
                self.ask(key, request);
            }
            _ => {
                let (key, request) = self.draw_request();
                self.ask(key, request);
            }
        }
    }
}

fn simulate(seed: u64) {
    let mut random = Rng::with_seed(seed);
    let mut world = World {
        bench: Bench::new([0, 1, 3, 10, 500][random.usize(..5)]),
        random,
        model: Model::new(),
        decisions: VecDeque::from([(0, Model::new())]),
        prunings: Vec::new(),
        log_start: 0,
        sent: Vec::new(),
    };
    for _ in 0..STEPS {
        world.step();
    }
    world.check();
    for _ in 0..4 {
        world.wait(INTERVAL_MS);
    }
    world.replicate(world.decisions.len() - 1);
    assert!(world.model.keys().all(|key| world.bench.topics.with_id(key.topic).is_some()));
    assert_eq!(world.bench.end() - world.log_start, world.model.len() as i64, "garbage is left");
    world.crash();
}

#[test]
fn seeded_histories_keep_every_state() {
    seeds::run(seeds::chosen(100), simulate);
}
