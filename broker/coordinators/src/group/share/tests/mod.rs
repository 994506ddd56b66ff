//! The test fixture: a group coordinator with its log, its topics and a model of the share
//! coordinator.

mod assignor;
mod members;
mod offsets;
mod sim;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use ringlog_metadata::TopicPartition;
use ringlog_wire::api::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{
    AlterOffsets, DeleteOffsets, ShareGroup, ShareGroupEvent, ShareGroupResponse, ShareHeartbeat,
    StateResults,
};
use crate::group::kind::Group;
use crate::group::tests::{Bench, client, uuid};
use crate::group::{self, GroupRecord};
use crate::share::state::{StateError, StateRequest};
use crate::{RequestTicket, TopicsView};

const NONE: ErrorCode = ErrorCode::None;
const UNAVAILABLE: ErrorCode = ErrorCode::CoordinatorNotAvailable;

impl ShareGroup {
    /// Formats the state that survives a restart, so that tests can compare it.
    pub(crate) fn durable(&self) -> String {
        self.durable_with((&self.own.states, &self.own.subscribers))
    }
}

/// The coordinator of the group `g`. Topic `a` has 4 partitions, and topic `b` has 1.
struct Fixture {
    bench: Bench,
    /// The share coordinator's state epoch and start offset of each partition.
    states: BTreeMap<TopicPartition, (i32, i64)>,
}

impl Deref for Fixture {
    type Target = Bench;

    fn deref(&self) -> &Bench {
        &self.bench
    }
}

impl DerefMut for Fixture {
    fn deref_mut(&mut self) -> &mut Bench {
        &mut self.bench
    }
}

impl Fixture {
    fn new() -> Fixture {
        let mut bench = Bench::new();
        bench.topics.share.assignment_interval_ms = 0;
        Fixture { bench, states: BTreeMap::new() }
    }

    /// Advances the clock in one step, so that timers expire together.
    fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
        self.bench.pass(0);
    }

    /// Creates a topic, or sets its number of partitions.
    fn set_topic(&mut self, name: &str, count: i32) {
        match self.topics.partitions(name) {
            Some(before) => self.topics.grow(name, count - before),
            None => self.topics.create(name, count),
        }
    }

    /// Deletes a topic. The group coordinator `hears` of it, unless it is loading.
    fn delete_topic(&mut self, name: &str, hears: bool) {
        let id = self.topics.delete(name);
        self.states.retain(|partition, _| partition.topic != id);
        if hears {
            let name = name.to_owned();
            self.step(group::GroupEvent::TopicsDeleted(vec![group::DeletedTopic { name, id }]));
            self.pass(0);
        }
    }

    fn group(&self) -> Option<&ShareGroup> {
        match self.groups.groups.get("g")? {
            Group::Share(group) => Some(group),
            _ => None,
        }
    }

    /// Sends a heartbeat. Empty `topics` stand for an unchanged subscription.
    fn beat(&mut self, member: &str, epoch: i32, topics: &[&str]) -> ShareGroupHeartbeatResponse {
        let names = topics.iter().map(|name| (*name).to_owned());
        self.beat_with(ShareGroupHeartbeatRequest {
            subscribed_topic_names: (!topics.is_empty()).then(|| names.collect()),
            ..heartbeat(member, epoch)
        })
    }

    fn beat_with(&mut self, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        let client = client();
        let written = self.log.len();
        match self.ask(|to| {
            group::GroupEvent::Share(ShareGroupEvent::Heartbeat(
                to,
                ShareHeartbeat { client, request },
            ))
        }) {
            group::GroupResponse::Share(ShareGroupResponse::Heartbeat(response)) => {
                let is_refused = !response.error_code.is_none();
                assert!(!is_refused || self.log.len() == written, "a refusal changes nothing");
                response
            }
            other => panic!("{other:?}"),
        }
    }

    fn alter(&mut self, offsets: &[(TopicPartition, i64)]) -> RequestTicket {
        let group_id = "g".into();
        let offsets = offsets.iter().copied().collect();
        self.send(|to| {
            group::GroupEvent::Share(ShareGroupEvent::AlterOffsets(
                to,
                AlterOffsets { group_id, offsets },
            ))
        })
    }

    fn delete_offsets(&mut self, topics: &[Uuid]) -> RequestTicket {
        let group_id = "g".into();
        let topics = topics.to_vec();
        self.send(|to| {
            group::GroupEvent::Share(ShareGroupEvent::DeleteOffsets(
                to,
                DeleteOffsets { group_id, topics },
            ))
        })
    }

    fn delete_group(&mut self) -> RequestTicket {
        self.send(|to| {
            group::GroupEvent::DeleteGroup(to, group::DeleteGroup { group_id: "g".into() })
        })
    }

    /// The first error in the response to an operator, or `None` while the request waits.
    fn outcome(&mut self, ticket: RequestTicket) -> Option<ErrorCode> {
        Some(match self.responses.remove(&ticket)? {
            group::GroupResponse::DeleteGroup(result) => result.error_code,
            group::GroupResponse::Share(ShareGroupResponse::Offsets(Err(error))) => error.code,
            group::GroupResponse::Share(ShareGroupResponse::Offsets(Ok(results))) => {
                results.into_values().find_map(Result::err).map_or(NONE, |error| error.code)
            }
            other => panic!("{other:?}"),
        })
    }

    /// Does what the share coordinator does with one request.
    fn serve(
        &mut self,
        partition: TopicPartition,
        request: &StateRequest,
    ) -> Result<(), ErrorCode> {
        self.topics.with_id(partition.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        match *request {
            StateRequest::Initialize { state_epoch, start_offset } => {
                if self.states.get(&partition).is_some_and(|(epoch, _)| *epoch > state_epoch) {
                    return Err(ErrorCode::FencedStateEpoch);
                }
                self.states.insert(partition, (state_epoch, start_offset));
            }
            StateRequest::Delete => drop(self.states.remove(&partition)),
            _ => panic!("a group does not send {request:?}"),
        }
        Ok(())
    }

    fn respond(&mut self, results: Vec<(TopicPartition, Result<(), ErrorCode>)>) {
        let error = |code| StateError { code, message: None };
        let results: StateResults =
            results.into_iter().map(|(partition, it)| (partition, it.map_err(error))).collect();
        self.step(group::GroupEvent::Share(ShareGroupEvent::StateAnswered {
            group_id: "g".into(),
            results,
        }));
    }

    /// Serves the call in flight, except that the requests for the partitions `failing` fail.
    fn finish(&mut self, failing: &[TopicPartition]) {
        let requests = self.call.take().expect("a call").requests.into_iter();
        let results = requests.map(|(partition, request)| {
            if failing.contains(&partition) {
                (partition, Err(UNAVAILABLE))
            } else {
                (partition, self.serve(partition, &request))
            }
        });
        let results = results.collect();
        self.respond(results);
    }

    /// The type of each record from position `from` on. A tombstone's type is negative.
    fn types_since(&self, from: usize) -> Vec<i16> {
        let record_type = |record: &GroupRecord| {
            let mut key = Vec::new();
            let sign = if record.encode(&mut key, &mut Vec::new()) { 1 } else { -1 };
            sign * i16::from_be_bytes([key[0], key[1]])
        };
        self.records_since(from).iter().map(record_type).collect()
    }

    /// Asserts what Apache Kafka demands of a tombstone when it loads the log.
    fn check_tombstones(&self) {
        let mut group = ShareGroup::new("g");
        for record in self.records_since(0) {
            match &record {
                GroupRecord::ShareGroupMemberMetadata { key, value: None } => {
                    assert_eq!(group.members[&key.member_id].current.epoch, -1);
                    assert!(!group.target.contains_key(&key.member_id));
                }
                GroupRecord::ShareGroupTargetAssignmentMetadata { value: None, .. } => {
                    assert!(group.target.is_empty());
                }
                GroupRecord::ShareGroupMetadata { value: None, .. } => {
                    assert!(group.members.is_empty() && group.target_epoch == -1);
                    group = ShareGroup::new("g");
                }
                _ => {}
            }
            group.replay(record);
        }
    }
}

fn heartbeat(member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let group_id = "g".into();
    let member_id = member.into();
    ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, ..Default::default() }
}

/// The partitions in a response, if it has an assignment.
fn assigned(response: &ShareGroupHeartbeatResponse) -> Option<Vec<TopicPartition>> {
    let topics = response.assignment.as_ref()?.topic_partitions.iter();
    Some(
        topics
            .flat_map(|it| {
                it.partitions.iter().map(|&index| TopicPartition { topic: it.topic_id, index })
            })
            .collect(),
    )
}

/// A partition of the topic `a`.
fn a(index: i32) -> TopicPartition {
    TopicPartition { topic: uuid(1), index }
}

/// The partition of the topic `b`.
fn b() -> TopicPartition {
    TopicPartition { topic: uuid(2), index: 0 }
}
