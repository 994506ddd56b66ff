//! The test fixture: a coordinator with its log, and members that behave like Kafka Streams.

mod assignment;
mod junk;
mod offsets;
mod refusals;
mod topics;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use ringlog_metadata::group_config::StreamsSettings;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_describe::DescribedGroup;
use ringlog_wire::api::streams_group_heartbeat::*;

use super::StreamsGroupEvent;
use crate::group::tests::{Bench, Entry, compacted, durable_states, read, streams_heartbeat};
use crate::group::{self, GroupConfig, GroupResponse};

type Request = StreamsGroupHeartbeatRequest;
type HeartbeatResponse = StreamsGroupHeartbeatResponse;

/// The rebalance timeout of all members, in milliseconds.
const REBALANCE_MS: i32 = 20_000;

/// A coordinator whose groups assign without delay. It has the topics `a` (4 partitions), `b` (1)
/// and `store` (4).
struct Fixture(Bench);

impl Deref for Fixture {
    type Target = Bench;

    fn deref(&self) -> &Bench {
        &self.0
    }
}

impl DerefMut for Fixture {
    fn deref_mut(&mut self) -> &mut Bench {
        &mut self.0
    }
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::with(GroupConfig::default())
    }

    fn with(config: GroupConfig) -> Fixture {
        let mut bench = Bench::with(config);
        bench.topics.streams.initial_rebalance_delay_ms = 0;
        bench.topics.streams.assignment_interval_ms = 0;
        bench.topics.create("store", 4);
        Fixture(bench)
    }

    /// Replaces the coordinator with one that replays the log, and checks that nothing is lost.
    fn restart(&mut self) {
        self.restart_unchanged();
        compacted::check(&self.log);
    }

    fn send(&mut self, request: Request) -> HeartbeatResponse {
        match self.ask(|to| streams_heartbeat(to, request)) {
            GroupResponse::StreamsHeartbeat(response) => response,
            other => panic!("a heartbeat is answered at once, not with {other:?}"),
        }
    }

    /// Sends a heartbeat that must be refused without any change. Returns the error.
    fn refusal(&mut self, request: Request) -> (ErrorCode, String) {
        let before = (self.log.len(), durable_states(&self.groups));
        let response = self.send(request);
        assert_eq!((self.log.len(), durable_states(&self.groups)), before);
        (response.error_code, response.error_message.expect("a refusal has a reason"))
    }

    /// Sends the member's next heartbeat, and lets the member follow the answer.
    fn beat(&mut self, member: &mut Thread) -> HeartbeatResponse {
        let response = self.send(member.request());
        assert_eq!((response.error_code, &response.error_message), (ErrorCode::None, &None));
        member.epoch = response.member_epoch;
        member.endpoints_epoch = response.endpoint_information_epoch;
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            member.active = active.clone();
            member.standby = standby.clone();
        }
        response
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
        let request = super::DescribeStreamsGroup { group_id: "g".into() };
        match self.ask(|to| group::GroupEvent::Streams(StreamsGroupEvent::Describe(to, request))) {
            GroupResponse::StreamsDescribe(group) => group,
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
            process: ringlog_wire::text::prefix(id, 1).into(),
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

fn statuses(response: &HeartbeatResponse) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.status_code).collect()
}

impl super::StreamsGroup {
    /// Formats the state that survives a restart, so that tests can compare it.
    pub(crate) fn durable(&self) -> String {
        let own = &self.own;
        self.durable_with((self.metadata(), &own.topology, &own.holders, own.endpoints_hash))
    }
}
