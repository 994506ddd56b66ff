//! One interface over the three kinds of coordinator, so that one runtime drives them all.

use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::internal_topics::Kind;
use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::records::share::ShareRecord;
use ringlog_wire::records::txn::TransactionRecord;
use ringlog_wire::{ErrorCode, Uuid};

use crate::group::{self, Groups};
use crate::memory::Memory;
use crate::replay::{Read, Replayed, UnreadableRecord};
use crate::request::wrong_answer;
use crate::share::coordinator::{Environment, ShareStates};
use crate::share::state::{ShareKey, StateError, StateRequest, StateResult};
use crate::txn::{self, Markers, Transactions};
use crate::{Clock, ImageView, Ticket, group_config, share_config, transaction_config};

/// A request to a coordinator, which becomes an event once it has a [`Ticket`].
pub enum CoordinatorRequest {
    /// For a group coordinator.
    Group(Box<dyn FnOnce(Ticket) -> group::Event + Send>),
    /// For a transaction coordinator.
    Transaction(Box<dyn FnOnce(Ticket) -> txn::Event + Send>),
    /// For a share coordinator.
    Share(ShareKey, StateRequest),
}

/// An input to a coordinator.
#[derive(Clone, Debug)]
pub enum Event {
    /// For a group coordinator.
    Group(group::Event),
    /// For a transaction coordinator.
    Transaction(txn::Event),
    /// A request to a share coordinator.
    Share(Ticket, ShareKey, StateRequest),
    /// Tells a share coordinator that these topics were deleted.
    SharedTopicsDeleted(Vec<Uuid>),
}

/// A kind of request that changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    /// A request that lists all groups or all transactions.
    List,
    /// A request about one group, transaction or share partition.
    Lookup,
}

impl Event {
    /// Whether handling this event takes time in proportion to the coordinator's whole state.
    pub fn visits_everything(&self) -> bool {
        match self {
            Event::Transaction(txn::Event::Inquire(_, txn::Inquire { questions, .. })) => {
                questions.iter().any(|it| it.is_abandoned)
            }
            _ => self.query() == Some(QueryKind::List),
        }
    }

    /// The kind of query that this event is, if it changes nothing.
    pub fn query(&self) -> Option<QueryKind> {
        use group::Event::{ConsumerDescribe, Describe, Fetch, List};
        match self {
            Event::Group(group::Event::Streams(group::streams::Event::Describe(..))) => {
                Some(QueryKind::Lookup)
            }
            Event::Group(List(..)) | Event::Transaction(txn::Event::List(..)) => {
                Some(QueryKind::List)
            }
            Event::Group(Describe(..) | ConsumerDescribe(..) | Fetch(..))
            | Event::Share(_, _, StateRequest::Summary)
            | Event::Transaction(txn::Event::Describe(..)) => Some(QueryKind::Lookup),
            Event::Group(group::Event::Share(it)) if it.is_query() => Some(QueryKind::Lookup),
            _ => None,
        }
    }
}

impl CoordinatorRequest {
    /// The event whose response will carry `ticket`.
    pub fn event(self, ticket: Ticket) -> Event {
        match self {
            CoordinatorRequest::Group(event) => Event::Group(event(ticket)),
            CoordinatorRequest::Transaction(event) => Event::Transaction(event(ticket)),
            CoordinatorRequest::Share(key, request) => Event::Share(ticket, key, request),
        }
    }
}

/// A coordinator's answer.
#[derive(Clone, Debug)]
pub enum CoordinatorResponse {
    /// From a group coordinator.
    Group(group::Response),
    /// From a transaction coordinator.
    Transaction(txn::Response),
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
    pub fn state_result(answer: Result<CoordinatorResponse, ErrorCode>) -> StateResult {
        match answer {
            Ok(CoordinatorResponse::Share(result)) => result,
            Ok(CoordinatorResponse::Group(_) | CoordinatorResponse::Transaction(_)) => {
                wrong_answer("StateRequest")
            }
            Err(code) => Err(StateError { code, message: None }),
        }
    }
}

/// A coordinator's environment for one step: the time, the topics and the sources of ids.
pub struct StepContext<'a> {
    /// What time it is.
    pub clock: Clock,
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
pub enum Command {
    /// Ask the controller for the internal topics of a streams group.
    CreateTopics(group::streams::TopicCreation),
    /// Send a response.
    Respond {
        /// The request to answer.
        to: Ticket,
        /// The response.
        answer: CoordinatorResponse,
    },
    /// Markers go to the partitions of a transaction.
    WriteMarkers(Markers),
    /// The records below this offset are no longer needed.
    Prune(i64),
    /// A share group's requests go to the share coordinator.
    CallState(group::share::StateCall),
}

/// The output of one coordinator step: records to append, and commands to run once they are
/// durable.
#[derive(Debug, Default)]
pub struct Decision {
    /// Keys and values for the log, one batch.
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The producer's id and epoch, if the records belong to a transaction.
    pub transactional: Option<(i64, i16)>,
    /// The commands to run, in this order, once the records are durable.
    pub commands: Vec<Command>,
}

/// A coordinator of one partition.
#[derive(Debug)]
pub struct Machine {
    state: State,
    /// The time of the last event, or of creation.
    clock: Clock,
}

#[derive(Debug)]
enum State {
    /// A group coordinator.
    Groups(Box<Groups>),
    /// A transaction coordinator.
    Transactions(Box<Transactions>),
    /// A share coordinator.
    Shares(Box<ShareStates>),
}

impl Machine {
    /// An empty coordinator, ready to replay its log.
    pub fn new(kind: Kind, defaults: &BrokerDefaults, clock: Clock, memory: &Memory) -> Machine {
        let state = match kind {
            Kind::Groups => State::Groups(Box::new(Groups::new(group_config(defaults), memory))),
            Kind::Transactions => {
                let config = transaction_config(defaults);
                State::Transactions(Box::new(Transactions::new(config, memory)))
            }
            Kind::Shares => {
                State::Shares(Box::new(ShareStates::new(share_config(defaults), memory)))
            }
        };
        Machine { state, clock }
    }

    /// What this coordinator manages.
    pub fn kind(&self) -> Kind {
        match &self.state {
            State::Groups(_) => Kind::Groups,
            State::Transactions(_) => Kind::Transactions,
            State::Shares(_) => Kind::Shares,
        }
    }

    /// The groups, if this coordinator manages groups.
    pub fn groups(&self) -> Option<&Groups> {
        match &self.state {
            State::Groups(groups) => Some(groups),
            State::Transactions(_) | State::Shares(_) => None,
        }
    }

    /// Whether the event may be answered only after a [`group::Event::ConfirmLeadership`].
    pub fn needs_confirmed_leadership(&self, event: &Event) -> bool {
        let Event::Group(group::Event::Fetch(_, fetch)) = event else { return false };
        let group_id = &fetch.group.group_id;
        fetch.require_stable && self.groups().is_some_and(|it| it.uses_transactions(group_id))
    }

    /// The approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        match &self.state {
            State::Groups(groups) => groups.bytes(),
            State::Transactions(transactions) => transactions.bytes(),
            State::Shares(shares) => shares.bytes(),
        }
    }

    /// See [`Groups::limit_batches`]. It does nothing for other kinds of coordinator.
    pub fn limit_batches(&mut self, bytes_max: usize) {
        if let State::Groups(groups) = &mut self.state {
            groups.limit_batches(bytes_max);
        }
    }

    /// Suspends or resumes the expiration of committed offsets or of transactional ids.
    pub fn suspend_expiration(&mut self, is_suspended: bool) {
        match &mut self.state {
            State::Groups(groups) => groups.suspend_expiration(is_suspended),
            State::Transactions(transactions) => transactions.suspend_expiration(is_suspended),
            State::Shares(_) => {}
        }
    }

    /// Ends the replay and starts serving in the partition's leader epoch.
    pub fn loaded(&mut self, context: StepContext<'_>, leader_epoch: i32) -> Decision {
        self.clock = context.clock;
        let now_ms = self.clock.now_ms;
        match &mut self.state {
            State::Groups(groups) => of_groups(groups.loaded(now_ms, &context.topics), self.clock),
            State::Transactions(transactions) => {
                of_transactions(transactions.loaded(now_ms, leader_epoch), self.clock)
            }
            State::Shares(shares) => {
                let StepContext { clock, end_offset, topics, .. } = context;
                shares.loaded(Environment { clock, end_offset, topics: &topics });
                Decision::default()
            }
        }
    }

    /// Handles one event.
    pub fn step(&mut self, event: Event, context: StepContext<'_>) -> Decision {
        let StepContext { clock, end_offset, topics, new_uuid, next_producer_id } = context;
        self.clock = clock;
        match (&mut self.state, event) {
            (State::Groups(groups), Event::Group(event)) => {
                of_groups(groups.step(clock.now_ms, event, &topics, new_uuid), clock)
            }
            (State::Transactions(transactions), Event::Transaction(mut event)) => {
                if let txn::Event::Inquire(_, inquire) = &mut event {
                    inquire.look_up_leaders(topics.metadata.image);
                }
                transactions.follow_features(topics.metadata.image);
                of_transactions(transactions.step(clock.now_ms, event, next_producer_id), clock)
            }
            (State::Shares(shares), Event::Share(to, key, request)) => {
                let env = Environment { clock, end_offset, topics: &topics };
                let (record, result) = shares.request(env, &key, request);
                let reply = Command::Respond { to, answer: CoordinatorResponse::Share(result) };
                of_shares(record.as_slice(), Some(reply))
            }
            (State::Shares(shares), Event::SharedTopicsDeleted(topics)) => {
                of_shares(&shares.topics_deleted(&topics), None)
            }
            (_, event) => panic!("{:?} is not asked {event:?}", self.kind()),
        }
    }

    /// Answers a [`QueryKind`]. The replay need not have ended: the answer is as of its last
    /// record.
    pub fn query(
        &mut self,
        event: Event,
        clock: Clock,
        topics: ImageView<'_>,
    ) -> CoordinatorResponse {
        assert!(event.query().is_some(), "only a query may come before the end of the replay");
        let new_uuid = &mut Uuid::default;
        let next_producer_id = &mut || None;
        let context = StepContext { clock, end_offset: -1, topics, new_uuid, next_producer_id };
        let mut decision = self.step(event, context);
        assert!(decision.records.is_empty(), "a query changes nothing");
        match decision.commands.pop() {
            Some(Command::Respond { answer, .. }) => answer,
            other => unreachable!("a query is answered at once, not with {other:?}"),
        }
    }

    /// Handles expired timers.
    pub fn timer(&mut self, context: StepContext<'_>) -> Decision {
        let StepContext { clock, end_offset, topics, next_producer_id, .. } = context;
        self.clock = clock;
        match &mut self.state {
            State::Groups(groups) => of_groups(groups.timer(clock.now_ms, &topics), clock),
            State::Transactions(transactions) => {
                transactions.follow_features(topics.metadata.image);
                of_transactions(transactions.timer(clock.now_ms, next_producer_id), clock)
            }
            State::Shares(shares) => {
                let upkeep = shares.timer(Environment { clock, end_offset, topics: &topics });
                of_shares(&upkeep.records, upkeep.prune_before.map(Command::Prune))
            }
        }
    }

    /// When [`Machine::timer`] has something to do, on the steady clock, milliseconds.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        match &self.state {
            State::Groups(groups) => groups.next_deadline_ms(),
            State::Transactions(transactions) => transactions.next_deadline_ms(),
            State::Shares(shares) => shares.next_deadline_ms(),
        }
    }
}

impl Replayed for Machine {
    fn record(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        producer: Option<(i64, i16)>,
        offset: i64,
    ) -> Result<Read, UnreadableRecord> {
        let is_unknown;
        match &mut self.state {
            State::Groups(groups) => {
                let mut record = GroupRecord::decode(key, value)?;
                is_unknown = matches!(record, GroupRecord::Unknown { .. });
                self.clock.read_group(&mut record);
                groups.replay(record, producer, offset);
            }
            State::Transactions(transactions) => {
                let mut record = TransactionRecord::decode(key, value)?;
                is_unknown = matches!(record, TransactionRecord::Unknown { .. });
                self.clock.read_transaction(&mut record);
                transactions.replay(record)?;
            }
            State::Shares(shares) => {
                let record = ShareRecord::decode(key, value)?;
                is_unknown = matches!(record, ShareRecord::Unknown { .. });
                shares.replay(record, offset);
            }
        }
        Ok(if is_unknown { Read::OfUnknownType } else { Read::Known })
    }

    fn marker(&mut self, producer_id: i64, committed: bool, offset: i64) {
        if let State::Groups(groups) = &mut self.state {
            groups.replay_marker(producer_id, committed, offset);
        }
    }
}

fn of_groups(mut output: group::Output, clock: Clock) -> Decision {
    clock.stamp_groups(&mut output);
    let group::Output { records, transactional, commands } = output;
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    let commands = commands.into_iter().map(|command| match command {
        group::Command::CreateTopics(creation) => Command::CreateTopics(creation),
        group::Command::Respond { to, response } => {
            Command::Respond { to, answer: CoordinatorResponse::Group(response) }
        }
        group::Command::CallState(call) => Command::CallState(call),
    });
    Decision { records: records.collect(), transactional, commands: commands.collect() }
}

fn of_transactions(mut output: txn::Output, clock: Clock) -> Decision {
    clock.stamp_transactions(&mut output);
    let txn::Output { records, commands } = output;
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    let commands = commands.into_iter().map(|command| match command {
        txn::Command::Respond { to, response } => {
            Command::Respond { to, answer: CoordinatorResponse::Transaction(response) }
        }
        txn::Command::WriteMarkers(markers) => Command::WriteMarkers(markers),
    });
    Decision { records: records.collect(), transactional: None, commands: commands.collect() }
}

fn of_shares(records: &[ShareRecord], command: Option<Command>) -> Decision {
    let records = records.iter().map(|record| encoded(|key, value| record.encode(key, value)));
    Decision { records: records.collect(), transactional: None, commands: Vec::from_iter(command) }
}

/// A record's key and value; `encode` says whether there is a value.
fn encoded(encode: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>) -> bool) -> (Vec<u8>, Option<Vec<u8>>) {
    // Most records fit, so that encoding does not reallocate.
    let mut key = Vec::with_capacity(64);
    let mut value = Vec::with_capacity(96);
    let has_value = encode(&mut key, &mut value);
    (key, has_value.then_some(value))
}
