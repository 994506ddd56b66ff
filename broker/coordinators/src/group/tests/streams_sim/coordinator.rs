//! Runs the coordinator as a shard would: keeps its log, fires its timers, and restarts it.

use ringlog_wire::api::streams_group_describe::DescribedGroup;
use ringlog_wire::records::streams_group::MEMBER_UNREVOKED_TASKS;

use super::thread::{Stored, Thread};
use super::{GROUP, REBALANCE_MS, SESSION_MS, Sim};
use crate::RequestTicket;
use crate::group::tests::{Entry, compacted, durable_states, read_at};
use crate::group::{
    GroupCommand, GroupCoordinator, GroupEvent, GroupOutput, GroupRecord, GroupResponse, streams,
};

impl Sim {
    /// Handles an event, makes its records durable, and returns the response.
    pub(super) fn send(&mut self, event: GroupEvent) -> Option<GroupResponse> {
        let out = self.decide(event);
        self.store(out)
    }

    /// Handles an event in memory.
    pub(super) fn decide(&mut self, event: GroupEvent) -> GroupOutput {
        self.groups.step(self.now_ms, event, &self.world, &mut || panic!("nothing needs an id"))
    }

    /// Makes a step's records durable, runs its commands, and returns its response.
    pub(super) fn store(&mut self, out: GroupOutput) -> Option<GroupResponse> {
        let bytes: usize = self.groups.groups.values().map(|group| group.any().bytes()).sum();
        assert_eq!(bytes + self.groups.offsets.bytes(), self.groups.bytes(), "groups are weighed");
        // After a load, the reserve comes on top of the loaded state.
        let reachable = |limit: usize| {
            let reserve = crate::memory::with_reserve(limit) - limit;
            (self.loaded_bytes.max(limit) + reserve).min(2 * limit)
        };
        let bytes_max = self.memory_limit.map_or(32 << 20, reachable);
        assert!(self.groups.bytes() <= bytes_max, "memory is bounded");
        for record in out.records {
            self.observe(&record);
            self.log.push(Entry::record(record, None));
        }
        let mut outcome = None;
        for command in out.commands {
            if let GroupCommand::Respond { response, .. } = command {
                assert!(outcome.replace(response).is_none(), "a request is answered once");
            } else if let GroupCommand::CreateTopics(creation) = command {
                self.creations.insert(0, creation);
            }
        }
        outcome
    }

    fn thread(&mut self, id: &str) -> Option<&mut Thread> {
        self.threads.iter_mut().find(|thread| thread.id == id)
    }

    /// Follows the log, to know who is a member. A thread that leaves is gone before its records.
    fn observe(&mut self, record: &GroupRecord) {
        let now_ms = self.now_ms;
        match record {
            GroupRecord::StreamsGroupTopology { value: None, .. } => self.app = None,
            GroupRecord::StreamsGroupCurrentMemberAssignment { key, value: Some(value) } => {
                let Some(thread) = self.thread(&key.member_id) else { return };
                thread.stored = Some(Stored {
                    epoch: value.member_epoch,
                    previous_epoch: value.previous_member_epoch,
                    revoking_since_ms: (value.state == MEMBER_UNREVOKED_TASKS).then_some(now_ms),
                });
            }
            GroupRecord::StreamsGroupMemberMetadata { key, value: None } => {
                let Some(thread) = self.thread(&key.member_id) else { return };
                assert!(deadline_ms(thread, 0) <= Some(now_ms), "{thread:?} is removed too early");
                thread.stored = None;
            }
            _ => {}
        }
    }

    /// Advances the clock, and runs each timer at its deadline.
    pub(super) fn pass(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        while let Some(due_ms) = self.groups.next_deadline_ms().filter(|due_ms| *due_ms <= end_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            let out = self.groups.timer(self.now_ms, &self.world);
            self.store(out);
        }
        self.now_ms = end_ms;
        for thread in &self.threads {
            let deadline_ms = deadline_ms(thread, self.loaded_ms);
            assert!(deadline_ms.is_none_or(|it| it > end_ms), "{thread:?} is not removed");
        }
    }

    /// Restarts a coordinator whose records are all durable, and checks that nothing has changed.
    pub(super) fn restart(&mut self) {
        let state = |groups: &GroupCoordinator| (durable_states(groups), groups.offsets.all());
        let before = state(&self.groups);
        self.load();
        assert_eq!(state(&self.groups), before, "the log reproduces the state");
    }

    /// Replaces the coordinator with one that loads a randomly compacted log.
    pub(super) fn load(&mut self) {
        let offsets = compacted::sample(&self.log, &mut self.random);
        self.groups = read_at(&self.config, &self.log, offsets);
        self.groups.meter.memory.set_limit(self.memory_limit.unwrap_or(usize::MAX));
        // New records follow the whole log, also if its last records have expired.
        self.groups.position = self.log.len() as i64 - 1;
        self.loaded_ms = self.now_ms;
        let out = self.groups.loaded(self.now_ms, &self.world);
        self.loaded_bytes = self.groups.bytes();
        self.store(out);
    }

    pub(super) fn describe(&mut self) -> DescribedGroup {
        let request = streams::DescribeStreamsGroup { group_id: GROUP.to_owned() };
        match self.send(GroupEvent::Streams(streams::StreamsGroupEvent::Describe(
            RequestTicket(0),
            request,
        ))) {
            Some(GroupResponse::StreamsDescribe(group)) => group,
            other => panic!("a description is answered at once, not {other:?}"),
        }
    }
}

/// When a member's first timeout ends, if no timeout has begun before `loaded_ms`.
fn deadline_ms(thread: &Thread, loaded_ms: i64) -> Option<i64> {
    let session_ms = thread.heard_ms.max(loaded_ms) + SESSION_MS;
    let revocation_ms = thread.stored?.revoking_since_ms.map(|it| it.max(loaded_ms) + REBALANCE_MS);
    Some(revocation_ms.map_or(session_ms, |it| it.min(session_ms)))
}
