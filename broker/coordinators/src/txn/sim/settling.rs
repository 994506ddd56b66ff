//! Seeded simulation of leaders that [settle](crate::txn::settle) transactions. It runs the
//! production coordinator, producer tables and cases. Leaders ask at any moment, as they do for an
//! operator. Markers, questions and answers are delayed, and deposed coordinators answer too.
//! Deposed leaders go on asking, and records have arbitrary timestamps.
//!
//! Invariants:
//! - A transaction is settled only if its marker or its coordinator's state was lost.
//! - A leader commits only what a producer has asked to commit. After a leader's abort, the
//!   producer cannot commit.
//! - A commit stays a commit, if Ringlog's coordinator has lost nothing. In version 1, the
//!   partition must have lost only the marker, and one coordinator must have sent all markers.
//! - No question fences a producer while no log has lost anything.
//! - In the end, no transaction is open.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::TopicPartition;
use ringlog_simulation::{Random, seeds};
use ringlog_storage::epochs::EpochCache;
use ringlog_storage::producer::{ProducerBatch, ProducerTable};
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::api::list_transactions::Question;
use ringlog_wire::{ErrorCode, Uuid};

use super::partitions::{PARTITIONS, Write};
use super::producers::{Producer, What};
use super::world::read;
use crate::RequestTicket;
use crate::txn::settle::{HangingTxnCandidate, LeaderLog, OpenTxnFinding};
use crate::txn::{
    DescribeTransaction, MarkerWritten, QueryTxnOutcomes, TransactionCoordinator,
    TransactionRecord, TxnCommand, TxnConfig, TxnEvent, TxnMarkers, TxnOutput, TxnResponse,
};

const PRODUCERS: usize = 2;
const STEPS: usize = 1000;
/// The ticket of a leader's question. The other tickets are the indexes of producers.
const LEADER: RequestTicket = RequestTicket(u64::MAX);

#[derive(Clone)]
enum Batch {
    Records(ProducerBatch, usize),
    Marker(TxnMarker),
}

/// The progress of a leader's question.
enum Asking {
    Idle,
    Sent(Question),
    /// The answer, and how often the coordinator had lost state until then.
    Answered(OpenTxnFinding, usize),
}

struct Leader {
    epoch: i32,
    epochs: EpochCache,
    log: Vec<Batch>,
    table: ProducerTable,
    cases: BTreeMap<i64, (HangingTxnCandidate, Asking)>,
    /// The latest transaction in the log, by producer id.
    latest: BTreeMap<i64, usize>,
}

impl Leader {
    fn new(epoch: i32, epochs: EpochCache) -> Leader {
        Leader {
            epoch,
            epochs,
            log: Vec::new(),
            table: ProducerTable::new(1000),
            cases: BTreeMap::new(),
            latest: BTreeMap::new(),
        }
    }

    /// The next leader, which has the first `kept` batches.
    fn successor(&self, kept: usize) -> Leader {
        let mut leader = Leader::new(self.epoch + 1, self.epochs.clone());
        leader.epochs.assign(leader.epoch, kept as i64);
        for batch in &self.log[..kept] {
            leader.append(batch.clone());
        }
        leader
    }

    /// The view of this leader, if its partition has the index `at` in [`PARTITIONS`].
    fn view(&self, at: usize) -> LeaderLog<'_> {
        let (topic, index) = PARTITIONS[at];
        LeaderLog {
            topic,
            partition: TopicPartition { topic: Uuid([at as u8; 16]), index },
            leader_epoch: self.epoch,
            producers: &self.table,
            epochs: &self.epochs,
        }
    }

    fn append(&mut self, batch: Batch) {
        match &batch {
            Batch::Records(records, txn) => {
                self.table.update(records);
                self.latest.insert(records.producer_id, *txn);
            }
            Batch::Marker(it) => _ = self.table.update_marker(it, self.log.len() as i64, 0),
        }
        self.log.push(batch);
    }

    fn must_settle_first(&mut self, producer_id: i64, epoch: i16) -> bool {
        let is_open = self.table.is_open_before(producer_id, epoch);
        if let Some((case, _)) = self.cases.get_mut(&producer_id) {
            case.is_superseded |= is_open;
        }
        is_open
    }
}

/// What has really happened to a transaction.
#[derive(Default)]
struct Truth {
    is_of_version_2: bool,
    wants_commit: bool,
    is_committed: bool,
    is_aborted_by_leader: bool,
    has_lost_records: bool,
    /// The partitions that have had a marker after its records.
    ended_in: BTreeSet<usize>,
}

struct World {
    rng: Random,
    now_ms: i64,
    config: TxnConfig,
    /// Whether leaders use only what an Apache coordinator would tell them.
    is_apache: bool,
    /// Whether markers are acknowledged without a fingerprint, as repeated ones are.
    loses_fingerprints: bool,
    coordinator: TransactionCoordinator,
    coordinator_epoch: i32,
    deposed: Option<TransactionCoordinator>,
    log: Vec<Vec<TransactionRecord>>,
    state_losses: usize,
    has_lost_batches: bool,
    /// The ids and epochs of the producers whose fingerprints may not have reached the log.
    interrupted: BTreeSet<(i64, i16)>,
    next_producer_id: i64,
    /// Each producer, with its request in flight.
    producers: Vec<(Producer, Option<What>)>,
    /// The markers in flight, each for one partition.
    markers: Vec<TxnMarkers>,
    /// The leader of each partition, followed by the previous leader of each.
    leaders: Vec<Leader>,
    transactions: usize,
    truth: BTreeMap<usize, Truth>,
    settled: Vec<OpenTxnFinding>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Random::new(seed);
        let config = TxnConfig {
            transaction_abort_timed_out_transaction_cleanup_interval_ms: 50,
            transaction_version: if rng.chance(1, 4) { 0 } else { 2 },
            ..TxnConfig::default()
        };
        World {
            is_apache: rng.chance(1, 4),
            loses_fingerprints: rng.chance(1, 4),
            rng,
            now_ms: 1_000_000,
            coordinator: TransactionCoordinator::new(config.clone(), &Default::default()),
            config,
            coordinator_epoch: 0,
            deposed: None,
            log: Vec::new(),
            state_losses: 0,
            has_lost_batches: false,
            interrupted: BTreeSet::new(),
            next_producer_id: 0,
            producers: Vec::new(),
            markers: Vec::new(),
            leaders: (0..2 * PARTITIONS.len()).map(|_| Leader::new(0, EpochCache::new())).collect(),
            transactions: 0,
            truth: BTreeMap::new(),
            settled: Vec::new(),
        }
    }

    /// Returns the finding behind each settlement.
    fn run(mut self) -> Vec<OpenTxnFinding> {
        self.producers = (0..PRODUCERS).map(|id| (self.new_producer(id), None)).collect();
        let loses_markers = self.rng.chance(3, 4);
        let loses_state = self.rng.chance(1, 3);
        for _ in 0..STEPS {
            self.pass(3);
            let partition = self.rng.index(PARTITIONS.len());
            match self.rng.index(200) {
                0..50 => self.producer_acts(),
                50..90 => self.marker_arrives(),
                90..94 => self.change_leader(partition, loses_markers),
                94 => self.fail_over(loses_state),
                95 => self.pass(300),
                96..140 => self.leader_acts(PARTITIONS.len() + partition),
                _ => self.leader_acts(partition),
            }
        }
        self.deposed = None;
        self.leaders.truncate(PARTITIONS.len());
        for _ in 0..100 {
            self.pass(100_000);
            for _ in 0..2 * PARTITIONS.len() {
                self.marker_arrives();
            }
            for partition in 0..PARTITIONS.len() {
                self.leader_acts(partition);
            }
            if self.leaders.iter().all(|it| it.table.first_unstable_offset().is_none()) {
                return self.settled;
            }
        }
        panic!("a transaction hangs for ever");
    }

    fn new_producer(&mut self, id: usize) -> Producer {
        Producer::new(id, self.config.transaction_version == 2 && self.rng.chance(2, 3))
    }

    fn pass(&mut self, span_ms: i64) {
        self.now_ms += span_ms;
        if self.coordinator.next_deadline_ms().is_some_and(|it| it <= self.now_ms) {
            let output = self.coordinator.timer(self.now_ms, &mut || None);
            self.carry_out(output);
        }
    }

    fn change_leader(&mut self, at: usize, loses_batches: bool) {
        let old = &self.leaders[at];
        let lost = if loses_batches { self.rng.index(4) } else { 0 };
        let kept = old.log.len().saturating_sub(lost);
        for batch in &old.log[kept..] {
            self.has_lost_batches = true;
            if let Batch::Records(_, txn) = batch {
                self.truth.entry(*txn).or_default().has_lost_records = true;
            }
        }
        self.leaders[PARTITIONS.len() + at] = old.successor(kept);
        self.leaders.swap(at, PARTITIONS.len() + at);
    }

    fn fail_over(&mut self, loses_state: bool) {
        if loses_state {
            self.log.truncate(self.log.len().saturating_sub(self.rng.index(12)));
            self.state_losses += 1;
            // The lost records may be those that have fenced a producer.
            for it in self.truth.values_mut() {
                it.is_aborted_by_leader = false;
            }
        }
        let mut next = TransactionCoordinator::new(self.config.clone(), &Default::default());
        for it in self.log.iter().flatten() {
            next.replay(it.clone()).expect("a state");
        }
        self.coordinator_epoch += 1;
        let output = next.loaded(self.now_ms, self.coordinator_epoch);
        let deposed = std::mem::replace(&mut self.coordinator, next);
        self.deposed = (!loses_state).then_some(deposed);
        let in_flight = self.markers.drain(..);
        self.interrupted.extend(in_flight.map(|it| (it.producer_id, it.producer_epoch)));
        for (_, request) in &mut self.producers {
            *request = None;
        }
        self.carry_out(output);
    }

    /// Returns the response for a leader, if there is one.
    fn carry_out(&mut self, output: TxnOutput) -> Option<TxnResponse> {
        self.log.extend(Some(output.records).filter(|it| !it.is_empty()));
        let mut for_leader = None;
        for command in output.commands {
            match command {
                TxnCommand::Respond { to: LEADER, response } => for_leader = Some(response),
                TxnCommand::Respond { to, response } => {
                    let (code, identity) = read(response);
                    self.tell(to.0 as usize, code, identity);
                }
                TxnCommand::WriteMarkers(all) => {
                    let each = all.partitions.chunks(1);
                    self.markers
                        .extend(each.map(|it| TxnMarkers { partitions: it.into(), ..all.clone() }));
                }
            }
        }
        for_leader
    }

    fn step(&mut self, event: TxnEvent) -> TxnOutput {
        self.next_producer_id += 1;
        self.coordinator.step(self.now_ms, event, &mut || Some(self.next_producer_id))
    }

    fn producer_acts(&mut self) {
        let who = self.rng.index(PRODUCERS);
        if self.producers[who].1.is_some() {
            return;
        }
        if self.producers[who].0.dead || self.rng.chance(1, 50) {
            self.producers[who].0 = self.new_producer(who);
        }
        let (producer, request) = &mut self.producers[who];
        let what = *request.insert(producer.next(&mut self.rng, &mut self.transactions));
        if let What::Write(write) = what
            && let Some(entry) = self.leaders[write.partition].table.get(write.producer_id)
            && entry.epoch == write.producer_epoch
            && entry.transaction_first_offset.is_some()
        {
            // A leader does not verify a batch of an open transaction.
            return self.tell(who, ErrorCode::None, None);
        }
        let event = producer.event(RequestTicket(who as u64), what);
        let output = self.step(event);
        if let What::End { txn, committed: true } = what {
            let truth = self.truth.entry(txn).or_default();
            truth.wants_commit = true;
            if !output.records.is_empty() {
                assert!(!truth.is_aborted_by_leader, "the live transaction {txn} was aborted");
                truth.is_committed = true;
            }
        }
        self.carry_out(output);
    }

    fn tell(&mut self, who: usize, mut code: ErrorCode, identity: Option<(i64, i16)>) {
        let what = self.producers[who].1.take().expect("a request is in flight");
        if let (What::Write(write), ErrorCode::None) = (what, code) {
            code = self.append(write);
        }
        self.producers[who].0.told(&mut self.rng, what, code, identity);
    }

    fn append(&mut self, write: Write) -> ErrorCode {
        let Write { producer_id, producer_epoch: epoch, .. } = write;
        let leader = &mut self.leaders[write.partition];
        if leader.table.get(producer_id).is_some_and(|it| it.epoch > epoch) {
            return ErrorCode::InvalidProducerEpoch;
        }
        if leader.must_settle_first(producer_id, epoch) {
            return ErrorCode::ConcurrentTransactions;
        }
        let records = ProducerBatch {
            producer_id,
            epoch,
            first_sequence: -1,
            offset_delta: 0,
            base_offset: leader.log.len() as i64,
            timestamp: self.now_ms + self.rng.pick(&[0, -50, -5000, -500_000, 5000]),
            transactional: true,
        };
        leader.append(Batch::Records(records, write.txn));
        self.truth.entry(write.txn).or_default().is_of_version_2 = write.second;
        ErrorCode::None
    }

    fn marker_arrives(&mut self) {
        if self.markers.is_empty() {
            return;
        }
        let mut sent = self.markers.swap_remove(self.rng.index(self.markers.len()));
        let TxnMarkers { producer_id, producer_epoch, coordinator_epoch, committed, .. } = sent;
        let marker = TxnMarker { producer_id, producer_epoch, coordinator_epoch, committed };
        let (topic, partition) = sent.partitions.remove(0);
        let at = PARTITIONS.iter().position(|it| *it == (&*topic, partition)).expect("it exists");
        let leader = &mut self.leaders[at];
        let mut fingerprint = None;
        let result = if leader.must_settle_first(producer_id, producer_epoch - 1) {
            ErrorCode::NotEnoughReplicas
        } else if leader.table.check_marker(&marker, sent.transaction_version).is_err() {
            ErrorCode::InvalidProducerEpoch
        } else {
            let open = leader.table.get(producer_id).and_then(|it| it.transaction_first_offset);
            for batch in open.into_iter().flat_map(|first| &leader.log[first as usize..]) {
                if let Batch::Records(records, txn) = batch
                    && records.producer_id == producer_id
                {
                    self.truth.entry(*txn).or_default().ended_in.insert(at);
                }
            }
            if self.loses_fingerprints {
                self.interrupted.insert((producer_id, producer_epoch));
            } else {
                fingerprint = leader.view(at).fingerprint(producer_id);
            }
            leader.append(Batch::Marker(marker));
            ErrorCode::None
        };
        let output = self.step(TxnEvent::MarkerWritten(MarkerWritten {
            transactional_id: sent.transactional_id,
            producer_id,
            producer_epoch,
            coordinator_epoch,
            topic,
            partition,
            result,
            fingerprint,
        }));
        self.carry_out(output);
    }

    /// Takes the next step for each of a partition's cases.
    fn leader_acts(&mut self, at: usize) {
        let Leader { table, cases, .. } = &mut self.leaders[at];
        for (_, id) in table.open_transactions() {
            let new = || {
                (
                    HangingTxnCandidate::open(self.now_ms, table, id).expect("it is open"),
                    Asking::Idle,
                )
            };
            cases.entry(id).or_insert_with(new);
        }
        for (id, (mut case, asking)) in std::mem::take(cases) {
            let table = &self.leaders[at].table;
            let partition = at % PARTITIONS.len();
            let next = match asking {
                Asking::Idle => case.ask(self.leaders[at].view(partition)).map(Asking::Sent),
                Asking::Sent(question) => {
                    Some(Asking::Answered(self.respond(partition, question), self.state_losses))
                }
                Asking::Answered(finding, losses) => {
                    // A deposed leader's marker is never committed.
                    if let Some(marker) = case.answered(self.now_ms, table, finding, &self.config)
                        && at < PARTITIONS.len()
                    {
                        self.settle(at, &case, marker, finding, losses);
                    }
                    Some(Asking::Idle)
                }
            };
            self.leaders[at].cases.extend(next.map(|next| (id, (case, next))));
        }
    }

    fn respond(&mut self, at: usize, question: Question) -> OpenTxnFinding {
        let deposed = self.deposed.as_mut().filter(|_| self.rng.chance(1, 3));
        let questions = vec![question.clone()];
        let leader_epochs = vec![Some(self.leaders[at].epoch)];
        let mut event = TxnEvent::Inquire(LEADER, QueryTxnOutcomes { questions, leader_epochs });
        if self.is_apache {
            let mut listed = deposed.as_deref().unwrap_or(&self.coordinator).iter();
            match listed.find(|(_, it)| it.producer_id == question.producer_id) {
                // An ACL hides one of the ids.
                None | Some(("t0", _)) => return OpenTxnFinding::Unproven,
                Some((id, _)) => {
                    event = TxnEvent::Describe(
                        LEADER,
                        DescribeTransaction { transactional_id: id.into() },
                    )
                }
            }
        }
        let output = match deposed.map(|it| it.step(self.now_ms, event.clone(), &mut || None)) {
            None => self.step(event),
            Some(output) if output.records.is_empty() => output,
            Some(_) => {
                // Its records are never committed, so it answers nothing any more.
                self.deposed = None;
                return OpenTxnFinding::NoResponse;
            }
        };
        let has_lost = self.has_lost_batches || self.state_losses > 0;
        assert!(output.records.len() <= 1 || has_lost, "{question:?} fences a live producer");
        match self.carry_out(output) {
            Some(TxnResponse::Findings(findings)) => findings[0],
            Some(TxnResponse::Describe(it)) => OpenTxnFinding::of_description(&question, &it),
            other => panic!("a leader gets {other:?}"),
        }
    }

    fn settle(
        &mut self,
        at: usize,
        case: &HangingTxnCandidate,
        marker: TxnMarker,
        finding: OpenTxnFinding,
        losses: usize,
    ) {
        let leader = &mut self.leaders[at];
        // After the loss of a marker, a fenced producer can add a transaction that gets no marker.
        let has_lost_marker = matches!(&leader.log[case.first_offset as usize],
            Batch::Records(_, first) if self.truth[first].ended_in.contains(&at));
        let txn = leader.latest[&marker.producer_id];
        let truth = self.truth.entry(txn).or_default();
        let what = format!("transaction {txn} is settled in partition {at} as {finding:?}");
        // A coordinator that has lost state can itself have sent another transaction's marker.
        let is_repeated = self.state_losses > 0 && truth.ended_in.contains(&at);
        assert!(truth.wants_commit || is_repeated || !marker.committed, "the uncommitted {what}");
        if self.state_losses == 0 {
            assert!(has_lost_marker, "the live {what}");
            assert!(truth.is_committed || !marker.committed, "the aborted {what}");
            let producer = (marker.producer_id, marker.producer_epoch);
            let is_identified = truth.is_of_version_2
                || !truth.has_lost_records && !self.interrupted.contains(&producer);
            let is_known = truth.is_committed && is_identified && !self.is_apache;
            assert!(marker.committed || !is_known, "the committed {what}");
        }
        truth.is_aborted_by_leader |= !marker.committed && losses == self.state_losses;
        assert_eq!(leader.table.check_marker(&marker, 0), Ok(()));
        leader.append(Batch::Marker(marker));
        self.settled.push(finding);
    }
}

#[test]
fn no_live_transaction_is_settled_and_none_hangs() {
    let chosen = seeds::chosen(200);
    let mut counts = BTreeMap::<OpenTxnFinding, u64>::new();
    seeds::run(chosen.clone(), |seed| {
        for it in World::new(seed).run() {
            *counts.entry(it).or_default() += 1;
        }
    });
    println!("{counts:?}");
    assert!(chosen.count() < 200 || counts.len() == 5, "a finding never settles anything");
}
