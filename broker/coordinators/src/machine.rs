//! One interface over the three kinds of coordinator, so that one runtime drives them all.

use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::records::share::ShareRecord;
use ringlog_wire::records::txn::TransactionRecord;
use ringlog_wire::{ErrorCode, Uuid};

use crate::group::{self, GroupCoordinator};
use crate::memory::CoordinatorMemory;
use crate::replay::{ReplayOutcome, ReplayTarget, UnreadableRecord};
use crate::request::wrong_response;
use crate::share::coordinator::{ShareCoordinator, ShareCoordinatorContext};
use crate::share::state::{ShareKey, StateError, StateRequest, StateResult};
use crate::txn::{self, TransactionCoordinator, TxnMarkers};
use crate::{
    ClockReadings, ImageView, RequestTicket, group_config, share_config, transaction_config,
};

/// A request to a coordinator, which becomes an event once it has a [`RequestTicket`].
pub enum CoordinatorRequest {
    /// For a group coordinator.
    Group(Box<dyn FnOnce(RequestTicket) -> group::GroupEvent + Send>),
    /// For a transaction coordinator.
    Transaction(Box<dyn FnOnce(RequestTicket) -> txn::TxnEvent + Send>),
    /// For a share coordinator.
    Share(ShareKey, StateRequest),
}

/// An input to a coordinator.
#[derive(Clone, Debug)]
pub enum CoordinatorEvent {
    /// For a group coordinator.
    Group(group::GroupEvent),
    /// For a transaction coordinator.
    Transaction(txn::TxnEvent),
    /// A request to a share coordinator.
    Share(RequestTicket, ShareKey, StateRequest),
    /// Tells a share coordinator that these topics were deleted.
    SharedTopicsDeleted(Vec<Uuid>),
}

/// A kind of request that changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorQueryKind {
    /// A request that lists all groups or all transactions.
    List,
    /// A request about one group, transaction or share partition.
    Lookup,
}

impl CoordinatorEvent {
    /// Whether handling this event takes time in proportion to the coordinator's whole state.
    pub fn visits_everything(&self) -> bool {
        match self {
            CoordinatorEvent::Transaction(txn::TxnEvent::Inquire(
                _,
                txn::QueryTxnOutcomes { questions, .. },
            )) => questions.iter().any(|it| it.is_abandoned),
            _ => self.query() == Some(CoordinatorQueryKind::List),
        }
    }

    /// The kind of query that this event is, if it changes nothing.
    pub fn query(&self) -> Option<CoordinatorQueryKind> {
        use group::GroupEvent::{
            ConsumerDescribe, DescribeGroup, FetchCommittedOffsets, ListGroups,
        };
        match self {
            CoordinatorEvent::Group(group::GroupEvent::Streams(
                group::streams::StreamsGroupEvent::Describe(..),
            )) => Some(CoordinatorQueryKind::Lookup),
            CoordinatorEvent::Group(ListGroups(..))
            | CoordinatorEvent::Transaction(txn::TxnEvent::List(..)) => {
                Some(CoordinatorQueryKind::List)
            }
            CoordinatorEvent::Group(
                DescribeGroup(..) | ConsumerDescribe(..) | FetchCommittedOffsets(..),
            )
            | CoordinatorEvent::Share(_, _, StateRequest::Summary)
            | CoordinatorEvent::Transaction(txn::TxnEvent::Describe(..)) => {
                Some(CoordinatorQueryKind::Lookup)
            }
            CoordinatorEvent::Group(group::GroupEvent::Share(it)) if it.is_query() => {
                Some(CoordinatorQueryKind::Lookup)
            }
            _ => None,
        }
    }
}

impl CoordinatorRequest {
    /// The event whose response will carry `ticket`.
    pub fn event(self, ticket: RequestTicket) -> CoordinatorEvent {
        match self {
            CoordinatorRequest::Group(event) => CoordinatorEvent::Group(event(ticket)),
            CoordinatorRequest::Transaction(event) => CoordinatorEvent::Transaction(event(ticket)),
            CoordinatorRequest::Share(key, request) => {
                CoordinatorEvent::Share(ticket, key, request)
            }
        }
    }
}

/// A coordinator's answer.
#[derive(Clone, Debug)]
pub enum CoordinatorResponse {
    /// From a group coordinator.
    Group(group::GroupResponse),
    /// From a transaction coordinator.
    Transaction(txn::TxnResponse),
    /// From a share coordinator.
    Share(StateResult),
}

impl CoordinatorResponse {
    /// The approximate bytes of memory that the response takes. Only responses that can be large
    /// are measured.
    pub fn bytes(&self) -> usize {
        match self {
            CoordinatorResponse::Group(response) => response.bytes(),
            CoordinatorResponse::Transaction(response) => response.bytes(),
            CoordinatorResponse::Share(result) => {
                result.as_ref().map_or(0, |it| size_of_val(&*it.batches))
            }
        }
    }

    /// The response of a share coordinator, or the error that kept it from answering.
    pub fn state_result(response: Result<CoordinatorResponse, ErrorCode>) -> StateResult {
        match response {
            Ok(CoordinatorResponse::Share(result)) => result,
            Ok(CoordinatorResponse::Group(_) | CoordinatorResponse::Transaction(_)) => {
                wrong_response("StateRequest")
            }
            Err(code) => Err(StateError { code, message: None }),
        }
    }
}

/// A coordinator's environment for one step: the time, the topics and the sources of ids.
pub struct StepContext<'a> {
    /// What time it is.
    pub clock: ClockReadings,
    /// The offset that the step's first record gets.
    pub end_offset: i64,
    /// The topics.
    pub topics: ImageView<'a>,
    /// Random ids.
    pub new_uuid: &'a mut dyn FnMut() -> Uuid,
    /// Allocates a producer id; `None` if none is available yet.
    pub next_producer_id: &'a mut dyn FnMut() -> Option<i64>,
}

/// An action that runs once a decision's records are durable.
#[derive(Debug)]
pub enum CoordinatorCommand {
    /// Ask the controller for the internal topics of a streams group.
    CreateTopics(group::streams::TopicCreation),
    /// Send a response.
    Respond {
        /// The request to answer.
        to: RequestTicket,
        /// The response.
        response: CoordinatorResponse,
    },
    /// Markers go to the partitions of a transaction.
    WriteMarkers(TxnMarkers),
    /// The records below this offset are no longer needed.
    Prune(i64),
    /// A share group's requests go to the share coordinator.
    CallState(group::share::ShareStateCall),
}

/// The output of one coordinator step: records to append, and commands to run once they are
/// durable.
#[derive(Debug, Default)]
pub struct CoordinatorResult {
    /// Keys and values for the log, one batch.
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The producer's id and epoch, if the records belong to a transaction.
    pub transactional: Option<(i64, i16)>,
    /// The commands to run, in this order, once the records are durable.
    pub commands: Vec<CoordinatorCommand>,
}

/// A coordinator of one partition.
#[derive(Debug)]
pub struct CoordinatorMachine {
    state: CoordinatorState,
    /// The time of the last event, or of creation.
    clock: ClockReadings,
}

#[derive(Debug)]
enum CoordinatorState {
    /// A group coordinator.
    Groups(Box<GroupCoordinator>),
    /// A transaction coordinator.
    Transactions(Box<TransactionCoordinator>),
    /// A share coordinator.
    Shares(Box<ShareCoordinator>),
}

impl CoordinatorMachine {
    /// An empty coordinator, ready to replay its log.
    pub fn new(
        kind: CoordinatorKind,
        defaults: &BrokerDefaults,
        clock: ClockReadings,
        memory: &CoordinatorMemory,
    ) -> CoordinatorMachine {
        let state =
            match kind {
                CoordinatorKind::Groups => CoordinatorState::Groups(Box::new(
                    GroupCoordinator::new(group_config(defaults), memory),
                )),
                CoordinatorKind::Transactions => {
                    let config = transaction_config(defaults);
                    CoordinatorState::Transactions(Box::new(TransactionCoordinator::new(
                        config, memory,
                    )))
                }
                CoordinatorKind::Shares => CoordinatorState::Shares(Box::new(
                    ShareCoordinator::new(share_config(defaults), memory),
                )),
            };
        CoordinatorMachine { state, clock }
    }

    /// What this coordinator manages.
    pub fn kind(&self) -> CoordinatorKind {
        match &self.state {
            CoordinatorState::Groups(_) => CoordinatorKind::Groups,
            CoordinatorState::Transactions(_) => CoordinatorKind::Transactions,
            CoordinatorState::Shares(_) => CoordinatorKind::Shares,
        }
    }

    /// The groups, if this coordinator manages groups.
    pub fn groups(&self) -> Option<&GroupCoordinator> {
        match &self.state {
            CoordinatorState::Groups(groups) => Some(groups),
            CoordinatorState::Transactions(_) | CoordinatorState::Shares(_) => None,
        }
    }

    /// Whether the event may be answered only after a [`group::GroupEvent::ConfirmLeadership`].
    pub fn needs_confirmed_leadership(&self, event: &CoordinatorEvent) -> bool {
        let CoordinatorEvent::Group(group::GroupEvent::FetchCommittedOffsets(_, fetch)) = event
        else {
            return false;
        };
        let group_id = &fetch.group.group_id;
        fetch.require_stable && self.groups().is_some_and(|it| it.uses_transactions(group_id))
    }

    /// The approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        match &self.state {
            CoordinatorState::Groups(groups) => groups.bytes(),
            CoordinatorState::Transactions(transactions) => transactions.bytes(),
            CoordinatorState::Shares(shares) => shares.bytes(),
        }
    }

    /// See [`GroupCoordinator::limit_batches`]. It does nothing for other kinds of coordinator.
    pub fn limit_batches(&mut self, bytes_max: usize) {
        if let CoordinatorState::Groups(groups) = &mut self.state {
            groups.limit_batches(bytes_max);
        }
    }

    /// Suspends or resumes the expiration of committed offsets or of transactional ids.
    pub fn suspend_expiration(&mut self, is_suspended: bool) {
        match &mut self.state {
            CoordinatorState::Groups(groups) => groups.suspend_expiration(is_suspended),
            CoordinatorState::Transactions(transactions) => {
                transactions.suspend_expiration(is_suspended)
            }
            CoordinatorState::Shares(_) => {}
        }
    }

    /// Ends the replay and starts serving in the partition's leader epoch.
    pub fn loaded(&mut self, context: StepContext<'_>, leader_epoch: i32) -> CoordinatorResult {
        self.clock = context.clock;
        let now_ms = self.clock.now_ms;
        match &mut self.state {
            CoordinatorState::Groups(groups) => {
                of_groups(groups.loaded(now_ms, &context.topics), self.clock)
            }
            CoordinatorState::Transactions(transactions) => {
                of_transactions(transactions.loaded(now_ms, leader_epoch), self.clock)
            }
            CoordinatorState::Shares(shares) => {
                let StepContext { clock, end_offset, topics, .. } = context;
                shares.loaded(ShareCoordinatorContext { clock, end_offset, topics: &topics });
                CoordinatorResult::default()
            }
        }
    }

    /// Handles one event.
    pub fn step(&mut self, event: CoordinatorEvent, context: StepContext<'_>) -> CoordinatorResult {
        let StepContext { clock, end_offset, topics, new_uuid, next_producer_id } = context;
        self.clock = clock;
        match (&mut self.state, event) {
            (CoordinatorState::Groups(groups), CoordinatorEvent::Group(event)) => {
                of_groups(groups.step(clock.now_ms, event, &topics, new_uuid), clock)
            }
            (
                CoordinatorState::Transactions(transactions),
                CoordinatorEvent::Transaction(mut event),
            ) => {
                if let txn::TxnEvent::Inquire(_, inquire) = &mut event {
                    inquire.look_up_leaders(topics.metadata.image);
                }
                transactions.follow_features(topics.metadata.image);
                of_transactions(transactions.step(clock.now_ms, event, next_producer_id), clock)
            }
            (CoordinatorState::Shares(shares), CoordinatorEvent::Share(to, key, request)) => {
                let env = ShareCoordinatorContext { clock, end_offset, topics: &topics };
                let (record, result) = shares.request(env, &key, request);
                let command = CoordinatorCommand::Respond {
                    to,
                    response: CoordinatorResponse::Share(result),
                };
                of_shares(record.as_slice(), Some(command))
            }
            (CoordinatorState::Shares(shares), CoordinatorEvent::SharedTopicsDeleted(topics)) => {
                of_shares(&shares.topics_deleted(&topics), None)
            }
            (_, event) => panic!("{:?} is not asked {event:?}", self.kind()),
        }
    }

    /// Answers a [`CoordinatorQueryKind`]. The replay need not have ended: the answer is as of its
    /// last record.
    pub fn query(
        &mut self,
        event: CoordinatorEvent,
        clock: ClockReadings,
        topics: ImageView<'_>,
    ) -> CoordinatorResponse {
        assert!(event.query().is_some(), "only a query may come before the end of the replay");
        let new_uuid = &mut Uuid::default;
        let next_producer_id = &mut || None;
        let context = StepContext { clock, end_offset: -1, topics, new_uuid, next_producer_id };
        let mut decision = self.step(event, context);
        assert!(decision.records.is_empty(), "a query changes nothing");
        match decision.commands.pop() {
            Some(CoordinatorCommand::Respond { response, .. }) => response,
            other => unreachable!("a query is answered at once, not with {other:?}"),
        }
    }

    /// Handles expired timers.
    pub fn timer(&mut self, context: StepContext<'_>) -> CoordinatorResult {
        let StepContext { clock, end_offset, topics, next_producer_id, .. } = context;
        self.clock = clock;
        match &mut self.state {
            CoordinatorState::Groups(groups) => {
                of_groups(groups.timer(clock.now_ms, &topics), clock)
            }
            CoordinatorState::Transactions(transactions) => {
                transactions.follow_features(topics.metadata.image);
                of_transactions(transactions.timer(clock.now_ms, next_producer_id), clock)
            }
            CoordinatorState::Shares(shares) => {
                let upkeep =
                    shares.timer(ShareCoordinatorContext { clock, end_offset, topics: &topics });
                of_shares(&upkeep.records, upkeep.prune_before.map(CoordinatorCommand::Prune))
            }
        }
    }

    /// When [`CoordinatorMachine::timer`] has something to do, on the steady clock, milliseconds.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        match &self.state {
            CoordinatorState::Groups(groups) => groups.next_deadline_ms(),
            CoordinatorState::Transactions(transactions) => transactions.next_deadline_ms(),
            CoordinatorState::Shares(shares) => shares.next_deadline_ms(),
        }
    }
}

impl ReplayTarget for CoordinatorMachine {
    fn record(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        producer: Option<(i64, i16)>,
        offset: i64,
    ) -> Result<ReplayOutcome, UnreadableRecord> {
        let is_unknown;
        match &mut self.state {
            CoordinatorState::Groups(groups) => {
                let mut record = GroupRecord::decode(key, value)?;
                is_unknown = matches!(record, GroupRecord::Unknown { .. });
                self.clock.read_group(&mut record);
                groups.replay(record, producer, offset);
            }
            CoordinatorState::Transactions(transactions) => {
                let mut record = TransactionRecord::decode(key, value)?;
                is_unknown = matches!(record, TransactionRecord::Unknown { .. });
                self.clock.read_transaction(&mut record);
                transactions.replay(record)?;
            }
            CoordinatorState::Shares(shares) => {
                let record = ShareRecord::decode(key, value)?;
                is_unknown = matches!(record, ShareRecord::Unknown { .. });
                shares.replay(record, offset);
            }
        }
        Ok(if is_unknown { ReplayOutcome::OfUnknownType } else { ReplayOutcome::Known })
    }

    fn marker(&mut self, producer_id: i64, committed: bool, offset: i64) {
        if let CoordinatorState::Groups(groups) = &mut self.state {
            groups.replay_marker(producer_id, committed, offset);
        }
    }
}

fn of_groups(mut output: group::GroupOutput, clock: ClockReadings) -> CoordinatorResult {
    clock.stamp_groups(&mut output);
    let group::GroupOutput { records, transactional, commands } = output;
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    let commands = commands.into_iter().map(|command| match command {
        group::GroupCommand::CreateTopics(creation) => CoordinatorCommand::CreateTopics(creation),
        group::GroupCommand::Respond { to, response } => {
            CoordinatorCommand::Respond { to, response: CoordinatorResponse::Group(response) }
        }
        group::GroupCommand::CallState(call) => CoordinatorCommand::CallState(call),
    });
    CoordinatorResult { records: records.collect(), transactional, commands: commands.collect() }
}

fn of_transactions(mut output: txn::TxnOutput, clock: ClockReadings) -> CoordinatorResult {
    clock.stamp_transactions(&mut output);
    let txn::TxnOutput { records, commands } = output;
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    let commands = commands.into_iter().map(|command| match command {
        txn::TxnCommand::Respond { to, response } => {
            CoordinatorCommand::Respond { to, response: CoordinatorResponse::Transaction(response) }
        }
        txn::TxnCommand::WriteMarkers(markers) => CoordinatorCommand::WriteMarkers(markers),
    });
    CoordinatorResult {
        records: records.collect(),
        transactional: None,
        commands: commands.collect(),
    }
}

fn of_shares(records: &[ShareRecord], command: Option<CoordinatorCommand>) -> CoordinatorResult {
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    CoordinatorResult {
        records: records.collect(),
        transactional: None,
        commands: Vec::from_iter(command),
    }
}

/// A record's key and value; `encode` says whether there is a value.
fn encoded(encode: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>) -> bool) -> (Vec<u8>, Option<Vec<u8>>) {
    // Most records fit, so that encoding does not reallocate.
    let mut key = Vec::with_capacity(64);
    let mut value = Vec::with_capacity(96);
    let has_value = encode(&mut key, &mut value);
    (key, has_value.then_some(value))
}
