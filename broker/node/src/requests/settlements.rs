//! Watches the open transactions of the partitions that this shard leads, and asks the coordinators
//! about them by the rules of [`ringlog_coordinators::txn::settle`].
//!
//! A transaction is asked about when it has been open for a while. That happens at once if a new
//! leader inherits it, if it is in the way of its producer, or if an operator wants to end it.
//!
//! Invariant: a shard has one round of questions in flight, and ignores answers to earlier rounds.

use std::collections::BTreeMap;
use std::time::Instant;

use ringlog_coordinators::txn::settle::{HangingTxnCandidate, LeaderLog, OpenTxnFinding};
use ringlog_coordinators::{CoordinatorResponse, TypedRequest, transaction_config, txn};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::internal_topics::TRANSACTIONS_TOPIC;
use ringlog_partition::replica::{AckRecipient, AckWaiter, Acks, Partition, PartitionProgress};
use ringlog_partition::slab::{LogKey, PartitionCallKey};
use ringlog_storage::transaction::TxnMarker;
use ringlog_store::{LogMemory, LogSet, PoolMemory};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_transactions::{QUESTIONS_MAX, Question};

use super::PARTS_WAIT_MAX;
use crate::context::{Context, LogStore};
use crate::coordinators::Coordinators;
use crate::message::event::{ShardEvent, TxnInquiry};
use crate::message::{BusMessage, CoordinatorCaller, RoutedPartitionResponse};

/// The milliseconds between two looks at all logs.
const LOOK_INTERVAL_MS: i64 = 5000;
/// For how many milliseconds `/health` mentions a settled transaction.
const MENTION_MS: i64 = 600_000;

/// An entry of a request that waits for a marker.
#[derive(Clone, Copy)]
pub struct MarkerCaller {
    pub call_key: PartitionCallKey,
    pub entry: u32,
    /// Whether it asks for a commit.
    pub committed: bool,
}

impl MarkerCaller {
    fn refuse(self, cx: &mut Context<'_>, code: ErrorCode) {
        let responses = vec![RoutedPartitionResponse { entry: self.entry, result: Err(code) }];
        cx.post(
            cx.metadata.shard,
            BusMessage::PartitionResponses { request: self.call_key, responses },
        );
    }
}

/// Appends a marker. The `callers` are answered once it is replicated.
pub fn append_marker(
    cx: &mut Context<'_>,
    coordinators: &mut Coordinators,
    log_key: LogKey,
    marker: &TxnMarker,
    version: i8,
    callers: &[MarkerCaller],
) -> Result<(), ErrorCode> {
    cx.store().reclaim_for_records(0);
    let wall_time = cx.reactor.wall_time();
    let partition = cx.logs.get_mut(log_key).ok_or(ErrorCode::NotLeaderOrFollower)?.partition_mut();
    let memory = &mut PoolMemory(cx.reactor.pool());
    let mut advanced = PartitionProgress::default();
    let appended = partition.append_marker(wall_time, memory, marker, version, &mut advanced)?;
    for caller in callers {
        let waiter = AckWaiter {
            what: AckRecipient::Marker(caller.call_key),
            shard: cx.metadata.shard,
            entry: caller.entry,
            base_offset: appended.base_offset,
            log_append_time: -1,
        };
        partition.wait(Acks::All, appended.last_offset + 1, waiter);
    }
    // A group coordinator learns of a marker in its log before it can append anything else.
    for (marker, _) in &advanced.ended {
        coordinators.marker_appended(cx, log_key, marker);
    }
    cx.logs.touch(log_key);
    Ok(())
}

/// The partition `log_key`, if this shard leads it. A mirror's partition does not count, because
/// its transactions belong to the coordinators of its source.
fn led(logs: &LogStore, log_key: LogKey) -> Option<&Partition<LogMemory>> {
    let replica = logs.live(log_key)?;
    let partition = replica.partition();
    (partition.is_leader() && !partition.rules.is_read_only).then_some(partition)
}

/// What the rules need to know of the partition `log_key`, if this shard leads it.
pub fn leader_log<'a>(logs: &'a LogStore, log_key: LogKey) -> Option<LeaderLog<'a>> {
    let Partition { log, topic, index, leader_epoch, .. } = led(logs, log_key)?;
    Some(LeaderLog {
        topic: &topic.name,
        partition: TopicPartition { topic: topic.id, index: *index },
        leader_epoch: *leader_epoch,
        producers: log.producers(),
        epochs: log.epochs(),
    })
}

/// A producer in a log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ProducerInLog {
    log_key: LogKey,
    producer_id: i64,
}

struct WatchedTransaction {
    case: HangingTxnCandidate,
    leader_epoch: i32,
    /// The operators' requests to end the transaction.
    callers: Vec<MarkerCaller>,
}

impl WatchedTransaction {
    /// The transaction's partition, unless the transaction or the leadership has ended.
    fn partition<'a>(
        &self,
        logs: &'a LogStore,
        log_key: LogKey,
    ) -> Option<&'a Partition<LogMemory>> {
        led(logs, log_key).filter(|it| {
            it.leader_epoch == self.leader_epoch && self.case.entry(it.log.producers()).is_some()
        })
    }

    fn refuse(&mut self, cx: &mut Context<'_>, code: ErrorCode) {
        for it in self.callers.drain(..) {
            it.refuse(cx, code);
        }
    }
}

struct InquiryRound {
    /// Each question's subject, and its greatest finding so far.
    findings: Vec<(ProducerInLog, OpenTxnFinding)>,
    outstanding: usize,
    deadline: Instant,
}

/// The open transactions of one shard.
#[derive(Default)]
pub struct HangingTxnResolver {
    watched: BTreeMap<ProducerInLog, WatchedTransaction>,
    round: Option<InquiryRound>,
    /// The number of the latest round.
    rounds: u64,
    /// Whether a question may be due.
    has_work: bool,
    next_look_ms: i64,
    /// When a transaction was last settled, and in which partition.
    last_settled: Option<(i64, String)>,
    /// The same for a transaction whose outcome was unknown.
    last_forgotten: Option<(i64, String)>,
}

impl HangingTxnResolver {
    /// Call it once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>, coordinators: &mut Coordinators) {
        if let Some(round) = self.round.as_mut().filter(|it| it.deadline <= cx.reactor.now()) {
            round.outstanding = 1;
            self.answered(cx, coordinators, self.rounds, Err(ErrorCode::RequestTimedOut));
        }
        if self.next_look_ms <= cx.reactor.steady_ms() {
            self.next_look_ms = cx.reactor.steady_ms() + LOOK_INTERVAL_MS;
            let log_keys = cx.logs.in_set(LogSet::InTransaction);
            let open = log_keys.into_iter().flat_map(|log_key| open_in(cx.logs, log_key));
            for subject in Vec::from_iter(self.watched.keys().copied().chain(open)) {
                self.watch(cx, subject);
            }
        }
        self.has_work = !self.watched.is_empty();
    }

    /// Brings the knowledge of a subject up to date. Returns its open transaction, if it has one.
    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        subject: ProducerInLog,
    ) -> Option<&mut WatchedTransaction> {
        if self
            .watched
            .get(&subject)
            .is_none_or(|it| it.partition(cx.logs, subject.log_key).is_none())
        {
            if let Some(mut ended) = self.watched.remove(&subject) {
                let leads = led(cx.logs, subject.log_key).map(|it| it.leader_epoch);
                if leads == Some(ended.leader_epoch) {
                    ended.refuse(cx, ErrorCode::InvalidTxnState)
                } else {
                    ended.refuse(cx, ErrorCode::NotLeaderOrFollower)
                }
            }
            let Partition { log, leader_epoch, .. } = led(cx.logs, subject.log_key)?;
            let case = HangingTxnCandidate::open(
                cx.reactor.steady_ms(),
                log.producers(),
                subject.producer_id,
            )?;
            let new = WatchedTransaction { case, leader_epoch: *leader_epoch, callers: Vec::new() };
            self.watched.insert(subject, new);
        }
        self.watched.get_mut(&subject)
    }

    fn hasten(
        &mut self,
        cx: &mut Context<'_>,
        subject: ProducerInLog,
    ) -> Option<&mut WatchedTransaction> {
        self.has_work = true;
        let watched = self.watch(cx, subject)?;
        watched.case.due_ms = watched.case.due_ms.min(cx.reactor.steady_ms());
        Some(watched)
    }

    /// Asks about the transactions that a new leader has found in its log.
    pub fn elected(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        for subject in Vec::from_iter(open_in(cx.logs, log_key)) {
            self.hasten(cx, subject);
        }
    }

    /// Whether an operator waits for the end of a transaction in this log.
    pub fn has_callers(&self, log_key: LogKey) -> bool {
        self.watched
            .iter()
            .any(|(subject, it)| subject.log_key == log_key && !it.callers.is_empty())
    }

    /// Asks about a transaction that is in the way of its producer's later one.
    pub fn superseded(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        producer_id: i64,
        epoch: i16,
    ) {
        if led(cx.logs, log_key)
            .is_some_and(|it| it.log.producers().is_open_before(producer_id, epoch))
            && let Some(watched) = self.hasten(cx, ProducerInLog { log_key, producer_id })
        {
            watched.case.is_superseded = true;
        }
    }

    /// Takes an operator's request to end an open transaction. It succeeds only if the transaction
    /// can be settled now, and with that outcome.
    pub fn request(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        producer_id: i64,
        caller: MarkerCaller,
    ) -> Result<(), ErrorCode> {
        let watched = self.hasten(cx, ProducerInLog { log_key, producer_id });
        watched.ok_or(ErrorCode::InvalidTxnState)?.callers.push(caller);
        Ok(())
    }

    /// Whether [`HangingTxnResolver::ask`] may have something to do.
    pub fn has_work(&self) -> bool {
        self.has_work && self.round.is_none()
    }

    /// Begins a round with the questions that have been due longest.
    pub fn ask(&mut self, cx: &mut Context<'_>) {
        if self.round.is_some() || !std::mem::take(&mut self.has_work) || cx.metadata.stopping {
            return;
        }
        let all = self.watched.iter().map(|(subject, it)| (it.case.due_ms, *subject));
        let mut due = Vec::from_iter(all.filter(|(due_ms, _)| *due_ms <= cx.reactor.steady_ms()));
        due.sort_unstable();
        let asked = due.into_iter().filter_map(|(_, subject)| {
            let case = &mut self.watch(cx, subject)?.case;
            Some((
                (subject, OpenTxnFinding::Unknown),
                case.ask(leader_log(cx.logs, subject.log_key)?)?,
            ))
        });
        let (findings, questions): (Vec<_>, Vec<_>) = asked.take(QUESTIONS_MAX).unzip();
        if !questions.is_empty() {
            self.rounds += 1;
            let outstanding = send(cx, CoordinatorCaller::Inquiry(self.rounds), &questions);
            let deadline = cx.reactor.now() + PARTS_WAIT_MAX;
            self.round = Some(InquiryRound { findings, outstanding, deadline });
        }
    }

    /// Takes the answer of a coordinator of this broker, or of all coordinators of another one.
    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        number: u64,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        if number != self.rounds {
            return;
        }
        let Some(round) = self.round.as_mut() else { return };
        let response = response.map(txn::QueryTxnOutcomes::response);
        for (at, (_, finding)) in round.findings.iter_mut().enumerate() {
            *finding = OpenTxnFinding::in_response(&response, at).max(*finding);
        }
        round.outstanding -= 1;
        if let Some(round) = self.round.take_if(|it| it.outstanding == 0) {
            self.has_work = true;
            for (subject, finding) in round.findings {
                self.conclude(cx, coordinators, subject, finding);
            }
        }
    }

    fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        coordinators: &mut Coordinators,
        subject: ProducerInLog,
        mut finding: OpenTxnFinding,
    ) {
        let now_ms = cx.reactor.steady_ms();
        let Some(watched) = self.watch(cx, subject) else { return };
        let Some(partition) = led(cx.logs, subject.log_key) else { return };
        if partition.is_under_min_isr() {
            // This time must not count as waiting, because a coordinator's marker would be refused.
            finding = finding.max(OpenTxnFinding::NoResponse);
        }
        let config = transaction_config(&cx.shared.config.defaults);
        let marker = watched.case.answered(now_ms, partition.log.producers(), finding, &config);
        let Some(marker) = marker else {
            return match finding {
                _ if watched.case.due_ms <= now_ms => {}
                OpenTxnFinding::NoResponse => {
                    watched.refuse(cx, ErrorCode::CoordinatorNotAvailable)
                }
                _ => watched.refuse(cx, ErrorCode::ConcurrentTransactions),
            };
        };
        let name = partition.log.dir().display().to_string();
        let mistaken = watched.callers.extract_if(.., |it| it.committed != marker.committed);
        for it in mistaken {
            it.refuse(cx, ErrorCode::InvalidTxnState);
        }
        let callers = &watched.callers;
        if let Err(code) = append_marker(cx, coordinators, subject.log_key, &marker, 0, callers) {
            return watched.refuse(cx, code);
        }
        let first_offset = watched.case.first_offset;
        let faults = &mut cx.counters.faults;
        faults.transactions_settled += 1;
        let outcome = if marker.committed {
            "committed, as its coordinator had decided"
        } else if finding == OpenTxnFinding::Aborted {
            "aborted, as its coordinator had decided"
        } else {
            faults.transactions_forgotten += 1;
            self.last_forgotten = Some((now_ms, name.clone()));
            "aborted, because no coordinator knows its outcome"
        };
        tracing::warn!(
            partition = name,
            first_offset,
            producer_id = subject.producer_id,
            "settled a hanging transaction: it is {outcome}"
        );
        self.watched.remove(&subject);
        self.last_settled = Some((now_ms, name));
    }

    /// Whether the producer has a hanging transaction in the log.
    pub fn is_hanging(&self, cx: &Context<'_>, log_key: LogKey, producer_id: i64) -> bool {
        let watched = self.watched.get(&ProducerInLog { log_key, producer_id });
        watched.filter(|it| it.partition(cx.logs, log_key).is_some()).is_some_and(|it| {
            it.case
                .is_hanging(cx.reactor.steady_ms(), &transaction_config(&cx.shared.config.defaults))
        })
    }

    /// The partition and the first offset of each hanging transaction.
    pub fn hanging(&self, cx: &Context<'_>) -> Vec<String> {
        let all = self.watched.iter();
        let hanging = all.filter(|(it, _)| self.is_hanging(cx, it.log_key, it.producer_id));
        let named = hanging.filter_map(|(subject, it)| {
            let name = it.partition(cx.logs, subject.log_key)?.log.dir().display();
            Some(format!("{name} at offset {}", it.case.first_offset))
        });
        named.collect()
    }

    /// A partition in which a transaction was settled recently.
    pub fn recently_settled(&self, cx: &Context<'_>) -> Option<String> {
        if_recent(cx, self.last_settled.as_ref()?)
    }

    /// A partition in which a transaction with an unknown outcome was aborted recently.
    pub fn recently_forgotten(&self, cx: &Context<'_>) -> Option<String> {
        if_recent(cx, self.last_forgotten.as_ref()?)
    }
}

fn if_recent(cx: &Context<'_>, (at_ms, partition): &(i64, String)) -> Option<String> {
    (cx.reactor.steady_ms() - at_ms < MENTION_MS).then(|| partition.clone())
}

fn open_in<'a>(
    logs: &'a LogStore,
    log_key: LogKey,
) -> impl Iterator<Item = ProducerInLog> + use<'a> {
    let open = led(logs, log_key).into_iter().flat_map(|it| it.log.producers().open_transactions());
    open.map(move |(_, producer_id)| ProducerInLog { log_key, producer_id })
}

/// Sends the questions to all coordinators, and returns how many answers `caller` will get.
fn send(cx: &mut Context<'_>, caller: CoordinatorCaller, questions: &[Question]) -> usize {
    let Some(topic) = cx.metadata.image.topic_named(TRANSACTIONS_TOPIC).cloned() else {
        // This broker's metadata may lag.
        cx.post(
            cx.metadata.shard,
            BusMessage::findings(caller, vec![OpenTxnFinding::Unproven; questions.len()]),
        );
        return 1;
    };
    let mut remote = BTreeMap::<i32, Vec<i32>>::new();
    let mut count = 0;
    for &index in topic.partitions.keys() {
        let topic_partition = TopicPartition { topic: topic.id, index };
        if let Some(broker) = cx.metadata.remote_leader(topic_partition) {
            remote.entry(broker).or_default().push(index);
            continue;
        }
        let request = txn::QueryTxnOutcomes::new(questions.to_vec());
        cx.call_coordinator(caller, None, Ok(topic_partition), request.untyped());
        count += 1;
    }
    count += remote.len();
    for (broker, coordinators) in remote {
        let questions = questions.to_vec();
        cx.emit(ShardEvent::SendInquiry(TxnInquiry { caller, broker, coordinators, questions }));
    }
    count
}
