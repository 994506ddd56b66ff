//! The real share coordinator with its log, behind a network that loses and delays writes.

use fastrand::Rng;

use super::model::{Model, Picture};
use crate::share::coordinator::tests::{Bench, TOPICS};
use crate::share::state::{ShareKey, StateRequest, StateResult, StoredState};

/// A write, and what it must store according to the model.
pub struct Write(pub StoredState, pub Picture);

pub struct Store {
    bench: Bench,
    /// The start offset of the coordinator's log.
    pruned_to: i64,
    state_epoch: i32,
    /// The highest leader epoch that has read the state.
    leader_epoch: i32,
    /// The writes that are still on their way, although nobody waits for them.
    pub late: Vec<Write>,
}

impl Store {
    pub fn new(updates_per_snapshot: u32) -> Store {
        let bench = Bench::new(updates_per_snapshot);
        Store { bench, pruned_to: 0, state_epoch: 0, leader_epoch: 0, late: Vec::new() }
    }

    fn ask(&mut self, request: StateRequest) -> StateResult {
        self.bench.ask(&ShareKey { group: "g".into(), topic: TOPICS[0], partition: 0 }, request)
    }

    /// Creates the state, or resets it.
    pub fn initialize(&mut self, start_offset: i64) {
        self.state_epoch += 1;
        self.ask(StateRequest::Initialize { state_epoch: self.state_epoch, start_offset }).unwrap();
    }

    pub fn read(&mut self, leader_epoch: i32) -> StoredState {
        self.leader_epoch = leader_epoch;
        self.ask(StateRequest::Read { leader_epoch }).unwrap()
    }

    /// Lets time pass, in which the coordinator writes snapshots and prunes its log.
    pub fn wait(&mut self, ms: i64) {
        self.pruned_to = self.bench.wait(ms).unwrap_or(0).max(self.pruned_to);
    }

    /// Replaces the coordinator with one that has replayed the log.
    pub fn crash(&mut self) {
        self.bench.load(self.pruned_to);
    }

    /// The coordinator gets a write, and must take it unless its leader is fenced.
    pub fn apply(&mut self, Write(state, picture): Write, model: &mut Model) {
        let epochs = (state.state_epoch, state.leader_epoch);
        let result = self.ask(StateRequest::Write(state));
        assert_eq!(result.is_ok(), epochs == (self.state_epoch, self.leader_epoch), "{result:?}");
        if result.is_ok() {
            model.store(&picture);
        }
    }

    /// Gives a write one of the fates that its leader sees as an error.
    pub fn fail(&mut self, write: Write, model: &mut Model, random: &mut Rng) {
        match random.u8(..4) {
            0 => self.apply(write, model),
            1 => self.late.push(write),
            // The coordinator crashes before the record is durable.
            2 => {
                let durable = self.bench.log.len();
                self.ask(StateRequest::Write(write.0)).unwrap();
                self.bench.log.truncate(durable);
                self.crash();
            }
            _ => {}
        }
    }
}
