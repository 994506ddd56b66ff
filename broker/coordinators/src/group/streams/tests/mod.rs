//! The test fixture: a coordinator with its log, and members that behave like Kafka Streams.

mod assignment;
mod junk;
mod offsets;
mod refusals;
mod topics;

use std::collections::BTreeMap;

use ringlog_metadata::access::{Principal, Subject};
use ringlog_metadata::group_config::StreamsSettings;
use ringlog_wire::api::streams_group_describe::DescribedGroup;
use ringlog_wire::api::streams_group_heartbeat::*;
use ringlog_wire::{ErrorCode, Uuid};

use super::{Event, Heartbeat, TopicCreation};
use crate::group::tests::{Entry, Topics, compacted, durable_states, read, uuid};
use crate::group::{self, Client, Command, GroupConfig, Groups, Output, Response};
use crate::{Ticket, TopicsView};

type Request = StreamsGroupHeartbeatRequest;
type Answer = StreamsGroupHeartbeatResponse;

/// The rebalance timeout of all members, in milliseconds.
const REBALANCE_MS: i32 = 20_000;

struct Metadata {
    topics: Topics,
    settings: StreamsSettings,
}

impl TopicsView for Metadata {
    fn named(&self, name: &str) -> Option<(Uuid, i32)> {
        self.topics.named(name)
    }

    fn with_id(&self, id: Uuid) -> Option<(&str, i32)> {
        self.topics.with_id(id)
    }

    fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        self.topics.names()
    }

    fn version(&self) -> i64 {
        self.topics.version()
    }

    fn created_version(&self) -> i64 {
        self.topics.created_version()
    }

    fn streams_settings(&self, _: &str) -> StreamsSettings {
        self.settings
    }
}

/// A coordinator whose groups assign without delay. It has the topics `a` (4 partitions), `b` (1)
/// and `store` (4).
struct Bench {
    groups: Groups,
    metadata: Metadata,
    now_ms: i64,
    log: Vec<Entry>,
    creations: Vec<TopicCreation>,
}

impl Bench {
    fn new() -> Bench {
        Bench::with(GroupConfig::default())
    }

    fn with(config: GroupConfig) -> Bench {
        let settings = StreamsSettings {
            initial_rebalance_delay_ms: 0,
            assignment_interval_ms: 0,
            ..StreamsSettings::default()
        };
        let metadata = Metadata { topics: Topics::new(), settings };
        let (groups, log, creations) = (Groups::new(config), Vec::new(), Vec::new());
        let mut bench = Bench { groups, metadata, now_ms: 1_000_000, log, creations };
        bench.create("store", 4);
        bench.restart();
        bench
    }

    fn create(&mut self, name: &str, partitions: i32) {
        let id = uuid(100 + self.metadata.topics.0.len() as u128);
        self.metadata.topics.0.insert(name.into(), (id, partitions));
    }

    /// Replaces the coordinator with one that replays the log, and checks that nothing is lost.
    fn restart(&mut self) {
        let before = durable_states(&self.groups);
        self.groups = read(&self.groups.config, &self.log);
        let out = self.groups.loaded(self.now_ms, &self.metadata);
        self.take(out);
        assert_eq!(durable_states(&self.groups), before);
        compacted::check(&self.log);
    }

    fn take(&mut self, out: Output) -> Option<Response> {
        assert!(group::records::fit(&out.records, self.groups.config.batch_bytes_max));
        self.log.extend(out.records.into_iter().map(|it| Entry::record(it, out.transactional)));
        assert_eq!(self.groups.position, self.log.len() as i64 - 1);
        let bytes: usize = self.groups.groups.values().map(|group| group.any().bytes()).sum();
        assert_eq!(bytes, self.groups.groups_bytes);
        let mut answer = None;
        for command in out.commands {
            match command {
                Command::CreateTopics(creation) => self.creations.push(creation),
                other => answer = Some(group::tests::reply(other).1),
            }
        }
        answer
    }

    fn step(&mut self, event: group::Event) -> Option<Response> {
        let out = self.groups.step(self.now_ms, event, &self.metadata, &mut || uuid(7));
        self.take(out)
    }

    /// Advances the clock, and runs each timer at its deadline.
    fn pass(&mut self, ms: impl Into<i64>) {
        let end_ms = self.now_ms + ms.into();
        while let Some(due_ms) = self.groups.next_deadline_ms().filter(|it| *it <= end_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            let out = self.groups.timer(self.now_ms, &self.metadata);
            self.take(out);
        }
        self.now_ms = end_ms;
    }

    fn send(&mut self, request: Request) -> Answer {
        let subject = Subject { principal: Principal::ANONYMOUS, host: [127, 0, 0, 1].into() };
        let client = Client { id: "app".into(), host: "/127.0.0.1".into(), rights: None };
        let event = Event::Heartbeat(Ticket(0), Box::new(Heartbeat { client, subject, request }));
        match self.step(group::Event::Streams(event)) {
            Some(Response::StreamsHeartbeat(answer)) => answer,
            other => panic!("a heartbeat is answered at once, not with {other:?}"),
        }
    }

    /// Sends a heartbeat that must be refused without any change. Returns the error.
    fn refusal(&mut self, request: Request) -> (ErrorCode, String) {
        let before = (self.log.len(), durable_states(&self.groups));
        let answer = self.send(request);
        assert_eq!((self.log.len(), durable_states(&self.groups)), before);
        (answer.error_code, answer.error_message.expect("a refusal has a reason"))
    }

    /// Sends the member's next heartbeat, and lets the member follow the answer.
    fn beat(&mut self, member: &mut Thread) -> Answer {
        let answer = self.send(member.request());
        assert_eq!((answer.error_code, &answer.error_message), (ErrorCode::None, &None));
        member.epoch = answer.member_epoch;
        member.endpoints_epoch = answer.endpoint_information_epoch;
        if let (Some(active), Some(standby)) = (&answer.active_tasks, &answer.standby_tasks) {
            (member.active, member.standby) = (active.clone(), standby.clone());
        }
        answer
    }

    /// Lets the members send heartbeats until the group is stable. Checks after each that no task
    /// is active twice, or twice in one process.
    fn settle(&mut self, members: &mut [Thread]) {
        for index in (0..members.len()).cycle().take(6 * members.len()) {
            self.beat(&mut members[index]);
            let mut seen = BTreeMap::new();
            for member in &*members {
                let active = member.active().into_iter().map(|task| (task, None));
                let all = [member.active(), member.standby()].concat().into_iter();
                for key in active.chain(all.map(|task| (task, Some(&member.process)))) {
                    assert_eq!(seen.insert(key, &member.id), None, "{key:?} is held twice");
                }
            }
        }
        assert_eq!(self.describe().group_state, "Stable");
    }

    fn describe(&mut self) -> DescribedGroup {
        match self.step(group::Event::Streams(Event::Describe(Ticket(0), "g".into()))) {
            Some(Response::StreamsDescribe(group)) => group,
            other => panic!("{other:?}"),
        }
    }
}

/// A stream thread of group `g`. Its topology reads `a`, and has the changelog topic `store`.
#[derive(Clone)]
struct Thread {
    id: String,
    process: String,
    topology: Topology,
    endpoint: Option<Endpoint>,
    epoch: i32,
    endpoints_epoch: i32,
    active: Vec<TaskIds>,
    standby: Vec<TaskIds>,
}

impl Thread {
    /// A thread of the process whose id is the first letter of `id`.
    fn new(id: &str) -> Thread {
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["a".into()],
            state_changelog_topics: vec![TopicInfo { name: "store".into(), ..Default::default() }],
            ..Default::default()
        };
        Thread {
            id: id.into(),
            process: id[..1].into(),
            topology: Topology { epoch: 0, subtopologies: vec![subtopology] },
            endpoint: None,
            epoch: EPOCH_JOIN,
            endpoints_epoch: -1,
            active: Vec::new(),
            standby: Vec::new(),
        }
    }

    fn request(&self) -> Request {
        let request = Request {
            group_id: "g".into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            endpoint_information_epoch: self.endpoints_epoch,
            active_tasks: Some(self.active.clone()),
            standby_tasks: Some(self.standby.clone()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        if self.epoch != EPOCH_JOIN {
            return request;
        }
        Request {
            rebalance_timeout_ms: REBALANCE_MS,
            topology: Some(self.topology.clone()),
            process_id: Some(self.process.clone()),
            user_endpoint: self.endpoint.clone(),
            ..request
        }
    }

    fn leave(&self) -> Request {
        Request { member_epoch: EPOCH_LEAVE, ..self.request() }
    }

    fn active(&self) -> Vec<i32> {
        self.active.iter().flat_map(|ids| ids.partitions.clone()).collect()
    }

    fn standby(&self) -> Vec<i32> {
        self.standby.iter().flat_map(|ids| ids.partitions.clone()).collect()
    }
}

fn statuses(answer: &Answer) -> Vec<i8> {
    answer.status.iter().flatten().map(|status| status.status_code).collect()
}

impl super::StreamsGroup {
    /// Formats the state that survives a restart, so that tests can compare it.
    pub(crate) fn durable(&self) -> String {
        let own = &self.own;
        self.durable_with((self.metadata(), &own.topology, &own.holders, own.endpoints_hash))
    }
}
