//! The test fixture: a group, its log and its topics. After every step, replaying the log must
//! reproduce the group (rule 76 of `wire/PROTOCOL.md`).

mod actor;
mod classic;
mod epochs;
mod heartbeat;
mod migrate;
mod offsets;
mod resolve;
mod sim;
mod statics;

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use ringlog_wire::records::group::GroupRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::step::ConsumerGroupContext;
use super::{ConsumerGroup, ConsumerGroupConfig, GroupOutcome, routing};
use crate::TopicsView;
use crate::group::any::AnyGroup;
use crate::group::membership::GroupMember;
use crate::group::tests::consumers::{alive, first as join, kinds};
use crate::group::tests::{Entry, TestTopics, client, read};

/// One group with its log, topics, settings and clock.
struct Fixture {
    group: ConsumerGroup,
    log: Vec<GroupRecord>,
    world: TestTopics,
    config: ConsumerGroupConfig,
    now_ms: i64,
    ids: u8,
    steps: usize,
    /// The log is replayed and compared with the group after this many steps.
    read_back_steps: usize,
}

impl Fixture {
    /// Creates a new group, topic "a" with 4 partitions and topic "b" with 2. The assignment
    /// interval is 0, so target assignments are computed without delay.
    fn new() -> Fixture {
        let world = TestTopics::of(&[("a", 4), ("b", 2)]);
        let config = ConsumerGroupConfig { assignment_interval_ms: 0, ..Default::default() };
        let group = ConsumerGroup::new("g");
        Fixture {
            group,
            log: Vec::new(),
            world,
            config,
            now_ms: 1_000_000,
            ids: 0,
            steps: 0,
            read_back_steps: 1,
        }
    }

    fn step<R>(
        &mut self,
        step: impl FnOnce(
            &mut ConsumerGroup,
            &ConsumerGroupContext<'_>,
            &mut dyn FnMut() -> Uuid,
        ) -> GroupOutcome<R>,
    ) -> GroupOutcome<R> {
        let at =
            ConsumerGroupContext { now_ms: self.now_ms, topics: &self.world, config: &self.config };
        let mut ids = || {
            self.ids += 1;
            Uuid([self.ids; 16])
        };
        let response = step(&mut self.group, &at, &mut ids);
        self.log.extend(response.records.iter().cloned());
        self.steps += 1;
        if response.downgrade.is_none() && self.steps.is_multiple_of(self.read_back_steps) {
            assert_eq!(self.group.durable(), read_back(&self.log).durable(), "rule 76");
        }
        response
    }

    fn heartbeat(
        &mut self,
        version: i16,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> GroupOutcome<ConsumerGroupHeartbeatResponse> {
        self.step(|group, at, ids| {
            ConsumerGroup::check_heartbeat(version, request, at.config)
                .and_then(|()| group.heartbeat(at, &client(), request, ids))
                .unwrap_or_else(|error| GroupOutcome::only(routing::refused(error)))
        })
    }

    /// Whether a coordinator that loads the log has the group.
    fn is_recorded(&self) -> bool {
        let log = Vec::from_iter(self.log.iter().map(|it| Entry::record(it.clone(), None)));
        read(&Default::default(), &log).groups.contains_key("g")
    }

    fn beat(&mut self, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let response = self.heartbeat(1, request);
        assert!(response.downgrade.is_none(), "the group stays a consumer group");
        response.response
    }

    /// Sends a heartbeat and asserts that it succeeds.
    fn good(&mut self, request: &ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let response = self.beat(request);
        assert_eq!(response.error_message, None);
        assert_eq!(response.error_code, ErrorCode::None);
        response
    }

    /// Sends a heartbeat, asserts that it is rejected without any effect, and returns the error.
    fn bad(&mut self, request: &ConsumerGroupHeartbeatRequest) -> (ErrorCode, String) {
        let before = (self.group.durable(), self.log.len());
        let response = self.beat(request);
        assert_eq!((self.group.durable(), self.log.len()), before, "a refusal changes nothing");
        (response.error_code, response.error_message.expect("an error has its words"))
    }

    fn timer(&mut self) -> Vec<GroupRecord> {
        self.step(|group, at, _| group.timer(at)).records
    }

    fn topic(&self, name: &str) -> Uuid {
        self.world.named(name).expect("a topic").0
    }

    /// Builds a list of partitions in the form that heartbeats use.
    fn list(&self, topics: &[(&str, &[i32])]) -> Vec<TopicPartitions> {
        let one = |(name, partitions): &(&str, &[i32])| TopicPartitions {
            topic_id: self.topic(name),
            partitions: partitions.to_vec(),
        };
        topics.iter().map(one).collect()
    }
}

fn owning(member: &str, epoch: i32, owned: Vec<TopicPartitions>) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned), ..alive(member, epoch) }
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> Vec<TopicPartitions> {
    response.assignment.clone().expect("an assignment").topic_partitions
}

fn read_back(log: &[GroupRecord]) -> ConsumerGroup {
    let mut group = ConsumerGroup::new("g");
    for record in log {
        group.replay(record);
    }
    group
}

impl ConsumerGroup {
    /// Formats the state that survives a restart, so that tests can compare it.
    pub(crate) fn durable(&self) -> String {
        let own = &self.own;
        self.durable_with((
            (own.has_partition_metadata, &own.resolved, &own.static_members),
            (BTreeMap::from_iter(&own.owners), &own.topics, &own.regexes, &own.assignors),
            (own.classic_members, &own.classic_protocols),
        ))
    }
}

/// Asserts that no partition belongs to two members.
fn check_owners(group: &ConsumerGroup) {
    let mut seen = BTreeSet::new();
    for member in group.members.values() {
        for (topic, of_topic) in member.assigned.iter().chain(&member.revoking) {
            for partition in of_topic.keys() {
                assert!(seen.insert((*topic, *partition)), "{} has what another has", member.id);
            }
        }
    }
}
