//! The test fixture of all kinds of group: a clock, topics, ids, a log and the pending requests.

mod backup;
mod both;
pub(super) mod compacted;
pub(super) mod consumers;
mod expire;
mod hash;
mod heartbeat;
mod join;
mod junk;
mod limits;
mod migrate;
mod offsets;
mod replay;
mod sim;
mod statics;
mod streams_sim;
mod sync;
mod txn;

use std::collections::BTreeMap;

use ringlog_metadata::access::{AclSubject, Principal};
use ringlog_wire::api::heartbeat::HeartbeatRequest;
use ringlog_wire::api::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ringlog_wire::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_wire::api::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
};
use ringlog_wire::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ringlog_wire::api::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::classic::ClassicGroup;
use super::kind::Group;
use super::records::GroupMetadataValue;
use super::*;
use crate::group::{JoinGroup, SyncGroup};
pub(super) use crate::test_topics::{TestTopics, uuid};

/// Sends the event of this name, and returns the response of the same name, which must come at
/// once.
macro_rules! ask {
    ($bench:expr, $name:ident { $($fields:tt)* }) => {
        match $bench.ask(|to| {
            $crate::group::GroupEvent::$name(to, $crate::group::$name { $($fields)* })
        }) {
            $crate::group::GroupResponse::$name(response) => response,
            other => panic!("{other:?} answers another request"),
        }
    };
}
pub(super) use ask;

/// The session timeout, in milliseconds.
pub(super) const SESSION: i32 = 10_000;
/// The rebalance timeout, in milliseconds.
pub(super) const REBALANCE: i32 = 60_000;

/// An entry of the log: a record or a transaction marker.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Entry {
    Record(Box<GroupRecord>, Option<(i64, i16)>),
    Marker(i64, bool),
}

impl Entry {
    pub fn record(record: GroupRecord, producer: Option<(i64, i16)>) -> Entry {
        Entry::Record(Box::new(record), producer)
    }
}

/// Replays a whole log.
pub(super) fn read(config: &GroupConfig, log: &[Entry]) -> GroupCoordinator {
    read_at(config, log, 0..log.len())
}

/// Replays only the log entries at `offsets`.
fn read_at(
    config: &GroupConfig,
    log: &[Entry],
    offsets: impl IntoIterator<Item = usize>,
) -> GroupCoordinator {
    let mut groups = GroupCoordinator::new(config.clone(), &Default::default());
    for offset in offsets {
        match log[offset].clone() {
            Entry::Record(record, producer) => groups.replay(*record, producer, offset as i64),
            Entry::Marker(producer_id, committed) => {
                groups.replay_marker(producer_id, committed, offset as i64);
            }
        }
    }
    groups
}

/// Returns the durable state of each classic group, or `None` for a group that is rebalancing.
pub(super) fn written(groups: &GroupCoordinator) -> BTreeMap<String, Option<GroupMetadataValue>> {
    let tell = |group: &Group| match group {
        Group::Classic(group) => {
            let told = matches!(group.state().name(), "Empty" | "Stable");
            Some((group.id.to_string(), told.then(|| group.written())))
        }
        _ => None,
    };
    groups.groups.values().filter_map(tell).collect()
}

/// Returns the durable state of each group that is not classic, as text.
pub(super) fn durable_states(groups: &GroupCoordinator) -> BTreeMap<String, String> {
    let tell = |group: &Group| match group {
        Group::Streams(group) => Some((group.id.to_string(), group.durable())),
        Group::Consumer(group) => Some((group.id.to_string(), group.durable())),
        Group::Share(group) => Some((group.id.to_string(), group.durable())),
        _ => None,
    };
    groups.groups.values().filter_map(tell).collect()
}

impl<P: membership::GroupProtocol> ModernGroup<P> {
    /// Formats the common state that survives a restart, together with `own`.
    pub fn durable_with(&self, own: impl std::fmt::Debug) -> String {
        let epochs = (self.epoch, self.metadata_hash, self.target_epoch, self.target_ms);
        format!("{:?}", (epochs, &self.members, &self.target, self.bytes, own))
    }
}

/// The request and the response of a command that must be a reply.
pub(super) fn response_of(command: GroupCommand) -> (RequestTicket, GroupResponse) {
    match command {
        GroupCommand::Respond { to, response } => (to, response),
        other => panic!("{other:?} is not a reply"),
    }
}

/// The group coordinator of one partition, without a broker around it.
pub(super) struct Bench {
    pub groups: GroupCoordinator,
    pub topics: TestTopics,
    pub now_ms: i64,
    pub log: Vec<Entry>,
    pub responses: BTreeMap<RequestTicket, GroupResponse>,
    /// A share group's call to the share coordinator that is in flight.
    pub call: Option<share::ShareStateCall>,
    /// The requests of streams groups for their internal topics.
    pub creations: Vec<streams::TopicCreation>,
    pub tickets: u64,
    ids: u128,
}

impl Bench {
    pub fn new() -> Bench {
        Bench::with(GroupConfig::default())
    }

    pub fn with(config: GroupConfig) -> Bench {
        let mut bench = Bench {
            groups: GroupCoordinator::new(config, &Default::default()),
            topics: TestTopics::new(),
            now_ms: 1_000_000,
            log: Vec::new(),
            responses: BTreeMap::new(),
            call: None,
            creations: Vec::new(),
            tickets: 0,
            ids: 0,
        };
        let out = bench.groups.loaded(bench.now_ms, &bench.topics);
        bench.take(out);
        bench
    }

    /// A coordinator whose memory has this limit.
    pub fn limited(bytes: usize) -> Bench {
        let bench = Bench::new();
        bench.groups.meter.memory.set_limit(bytes);
        bench
    }

    fn take(&mut self, out: GroupOutput) {
        let producer = out.transactional;
        assert!(producer.is_none() || !out.records.is_empty(), "a transaction of nothing");
        assert!(records::fit(&out.records, self.groups.config.batch_bytes_max));
        self.log.extend(out.records.into_iter().map(|record| Entry::record(record, producer)));
        assert_eq!(self.groups.position, self.log.len() as i64 - 1);
        for command in out.commands {
            match command {
                GroupCommand::CallState(call) => assert_eq!(self.call.replace(call), None),
                GroupCommand::CreateTopics(creation) => self.creations.push(creation),
                GroupCommand::Respond { to, response } => {
                    assert!(to.0 <= self.tickets, "{to:?} was never given out");
                    assert_eq!(
                        self.responses.insert(to, response),
                        None,
                        "{to:?} is answered twice"
                    );
                }
            }
        }
        self.check();
    }

    /// Checks the invariants that must hold between any two steps.
    pub fn check(&self) {
        self.groups.offsets.check();
        for (id, group) in &self.groups.groups {
            if let Group::Classic(group) = group {
                group.check_size();
            }
            assert_eq!(self.groups.share_groups.contains(id), matches!(group, Group::Share(_)));
        }
        let bytes: usize = self.groups.groups.values().map(|group| group.any().bytes()).sum();
        assert_eq!(bytes + self.groups.offsets.bytes(), self.groups.bytes(), "groups are weighed");
    }

    pub fn ticket(&mut self) -> RequestTicket {
        self.tickets += 1;
        RequestTicket(self.tickets)
    }

    pub fn step(&mut self, event: GroupEvent) {
        if let GroupEvent::EndTransaction { producer_id, committed, .. } = event {
            self.log.push(Entry::Marker(producer_id, committed));
        }
        let Bench { groups, topics, now_ms, ids, .. } = self;
        let mut ids = || {
            *ids += 1;
            uuid(*ids)
        };
        let out = groups.step(*now_ms, event, topics, &mut ids);
        self.take(out);
    }

    /// Sends a request that may have to wait.
    pub fn send(&mut self, event: impl FnOnce(RequestTicket) -> GroupEvent) -> RequestTicket {
        let to = self.ticket();
        self.step(event(to));
        to
    }

    /// Sends a request that must be answered at once.
    pub fn ask(&mut self, event: impl FnOnce(RequestTicket) -> GroupEvent) -> GroupResponse {
        let to = self.send(event);
        self.responses.remove(&to).expect("the request is answered at once")
    }

    /// The records from position `from` on, in a log without transactions.
    pub fn records_since(&self, from: usize) -> Vec<GroupRecord> {
        let record = |entry: &Entry| match entry {
            Entry::Record(record, _) => (**record).clone(),
            Entry::Marker(..) => panic!("no transaction writes here"),
        };
        self.log[from..].iter().map(record).collect()
    }

    /// Advances the clock by `ms`, and runs each timer at its deadline.
    pub fn pass(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        while let Some(due_ms) = self.groups.next_deadline_ms().filter(|due_ms| *due_ms <= end_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            let out = self.groups.timer(self.now_ms, &self.topics);
            self.take(out);
        }
        self.now_ms = end_ms;
    }

    /// Replaces the coordinator with a new one that replays the log.
    pub fn restart(&mut self) {
        self.groups = read(&self.groups.config, &self.log);
        self.call = None;
        let out = self.groups.loaded(self.now_ms, &self.topics);
        self.take(out);
    }

    /// Restarts, and asserts that the log reproduces the groups that are not classic.
    pub fn restart_unchanged(&mut self) {
        let before = durable_states(&self.groups);
        self.restart();
        assert_eq!(durable_states(&self.groups), before, "the replay equals the memory");
    }

    pub fn join(&mut self, JoinBuilder { version, request }: JoinBuilder) -> RequestTicket {
        self.send(|to| GroupEvent::JoinGroup(to, JoinGroup { client: client(), version, request }))
    }

    /// The answer to a JoinGroup.
    pub fn joined(&mut self, ticket: RequestTicket) -> JoinGroupResponse {
        match self.responses.remove(&ticket) {
            Some(GroupResponse::JoinGroup(response)) => response,
            other => panic!("{ticket:?} waits for its generation, and has {other:?}"),
        }
    }

    pub fn join_error(&mut self, asks: JoinBuilder) -> ErrorCode {
        let ticket = self.join(asks);
        self.joined(ticket).error_code
    }

    pub fn waits(&self, ticket: RequestTicket) -> bool {
        !self.responses.contains_key(&ticket)
    }

    pub fn sync(&mut self, who: &JoinGroupResponse, parts: &[(&str, &str)]) -> RequestTicket {
        let part = |(id, part): &(&str, &str)| SyncGroupRequestAssignment {
            member_id: (*id).to_owned(),
            assignment: part.as_bytes().to_vec(),
        };
        self.sync_of(SyncGroupRequest {
            group_id: "g".to_owned(),
            generation_id: who.generation_id,
            member_id: who.member_id.clone(),
            assignments: parts.iter().map(part).collect(),
            ..Default::default()
        })
    }

    pub fn sync_of(&mut self, request: SyncGroupRequest) -> RequestTicket {
        self.send(|to| GroupEvent::Sync(to, SyncGroup { request }))
    }

    /// The answer to a SyncGroup.
    pub fn synced(&mut self, ticket: RequestTicket) -> SyncGroupResponse {
        match self.responses.remove(&ticket) {
            Some(GroupResponse::Sync(response)) => response,
            other => panic!("{ticket:?} waits for its part, and has {other:?}"),
        }
    }

    /// Joins a new member with JoinGroup version 3, which needs no second request.
    pub fn newcomer(&mut self) -> RequestTicket {
        self.join(asks("").version(3))
    }

    /// Creates a stable group `g` of `count` members. Returns their join responses, leader first.
    pub fn stable(&mut self, count: usize) -> Vec<JoinGroupResponse> {
        let tickets: Vec<RequestTicket> = (0..count).map(|_| self.newcomer()).collect();
        self.pass(6_000);
        let mut told: Vec<_> = tickets.into_iter().map(|ticket| self.joined(ticket)).collect();
        told.sort_by_key(|member| member.leader != member.member_id);
        let ids: Vec<String> = told.iter().map(|member| member.member_id.clone()).collect();
        let parts: Vec<_> = ids.iter().map(|id| (id.as_str(), id.as_str())).collect();
        let syncs: Vec<RequestTicket> =
            told.iter().map(|member| self.sync(member, &parts)).collect();
        for (ticket, id) in syncs.into_iter().zip(&ids) {
            assert_eq!(self.synced(ticket).assignment, id.as_bytes());
        }
        assert_eq!(self.state(), "Stable");
        told
    }

    pub fn group(&self) -> &ClassicGroup {
        match &self.groups.groups["g"] {
            Group::Classic(group) => group,
            _ => panic!("g is not a classic group"),
        }
    }

    pub fn state(&self) -> &'static str {
        self.group().state().name()
    }

    pub fn heartbeat(&mut self, who: &JoinGroupResponse) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".to_owned(),
            generation_id: who.generation_id,
            member_id: who.member_id.clone(),
            ..Default::default()
        };
        ask!(self, ClassicHeartbeat { request }).error_code
    }

    /// Commits offsets and returns the error code of each partition.
    pub fn commit(&mut self, version: i16, request: OffsetCommitRequest) -> Vec<(i32, ErrorCode)> {
        let response = ask!(self, CommitOffsets { version, request }).response;
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|told| (told.partition_index, told.error_code)).collect()
    }

    /// Deletes group `g`.
    pub fn delete(&mut self) -> ErrorCode {
        ask!(self, DeleteGroup { group_id: "g".to_owned() }).error_code
    }

    /// Fetches all offsets of group `g` as the member with this id and epoch.
    pub fn fetch_as(
        &mut self,
        member_id: Option<&str>,
        member_epoch: i32,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let group_id = "g".into();
        let member_id = member_id.map(String::from);
        let group = OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics: None };
        ask!(self, FetchCommittedOffsets { version: 9, require_stable, group })
    }

    /// Fetches the committed offset and the error code of each of `partitions`.
    pub fn fetch(
        &mut self,
        topic: &str,
        partitions: &[i32],
        stable: bool,
    ) -> Vec<(i64, ErrorCode)> {
        let topic = OffsetFetchRequestTopics {
            name: topic.to_owned(),
            partition_indexes: partitions.to_vec(),
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: "g".to_owned(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let response =
            ask!(self, FetchCommittedOffsets { version: 8, require_stable: stable, group });
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|told| (told.committed_offset, told.error_code)).collect()
    }
}

/// Builds a JoinGroup request.
pub(super) struct JoinBuilder {
    pub version: i16,
    pub request: JoinGroupRequest,
}

/// A JoinGroup for group `g` in the latest version, from a consumer that supports `range`.
pub(super) fn asks(member_id: &str) -> JoinBuilder {
    let request = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: SESSION,
        rebalance_timeout_ms: REBALANCE,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        ..Default::default()
    };
    JoinBuilder { version: 9, request }.protocols(&["range"])
}

impl JoinBuilder {
    pub fn version(self, version: i16) -> JoinBuilder {
        JoinBuilder { version, ..self }
    }

    pub fn protocols(mut self, names: &[&str]) -> JoinBuilder {
        let protocol = |name: &&str| JoinGroupRequestProtocol {
            name: (*name).to_owned(),
            metadata: format!("\0\0\0\0\0\x01\0\x01a\0\0\0\0{name}").into_bytes(),
        };
        self.request.protocols = names.iter().map(protocol).collect();
        self
    }

    pub fn instance(mut self, name: &str) -> JoinBuilder {
        self.request.group_instance_id = Some(name.to_owned());
        self
    }

    pub fn with(mut self, change: impl FnOnce(&mut JoinGroupRequest)) -> JoinBuilder {
        change(&mut self.request);
        self
    }
}

/// An OffsetCommit for group `g` from a client that is not a member.
pub(super) fn commits(topic: &str, partitions: &[(i32, i64)]) -> OffsetCommitRequest {
    let partition = |(at, offset): &(i32, i64)| OffsetCommitRequestPartition {
        partition_index: *at,
        committed_offset: *offset,
        ..Default::default()
    };
    let partitions = partitions.iter().map(partition).collect();
    let topic =
        OffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: "g".to_owned(), topics: vec![topic], ..Default::default() }
}

/// A member's commit of offset 7.
pub(super) fn commit_of(member: &str, epoch: i32, topic: &str, at: i32) -> OffsetCommitRequest {
    OffsetCommitRequest {
        generation_id_or_member_epoch: epoch,
        member_id: member.to_owned(),
        ..commits(topic, &[(at, 7)])
    }
}

pub(super) fn client() -> ClientInfo {
    ClientInfo { id: "client".to_owned(), host: "/127.0.0.1".to_owned(), rights: None }
}

pub(super) fn streams_heartbeat(
    to: RequestTicket,
    request: StreamsGroupHeartbeatRequest,
) -> GroupEvent {
    let subject = AclSubject { principal: Principal::ANONYMOUS, host: [127, 0, 0, 1].into() };
    let heartbeat = streams::StreamsHeartbeat { client: client(), subject, request };
    GroupEvent::Streams(streams::StreamsGroupEvent::Heartbeat(to, Box::new(heartbeat)))
}
