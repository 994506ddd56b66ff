//! The threads' requests, with their faults, and the answers that each may get.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::{
    EPOCH_JOIN, EPOCH_LEAVE, StreamsGroupHeartbeatRequest,
};

use super::thread::{Role, Task, Thread};
use super::{GROUP, Sim};
use crate::RequestTicket;
use crate::group::tests::{commit_of, streams_heartbeat};
use crate::group::{CommitOffsets, GroupCommand, GroupEvent, GroupOutput, GroupResponse};

impl Sim {
    /// Lets the coordinator decide a heartbeat. Returns `None` if it crashes before the records are
    /// durable.
    fn decide_heartbeat(&mut self, request: StreamsGroupHeartbeatRequest) -> Option<GroupOutput> {
        let out = self.decide(streams_heartbeat(RequestTicket(0), request));
        if !out.records.is_empty() && self.fault(1, 30) {
            self.load();
            return None;
        }
        Some(out)
    }

    /// A thread leaves the group, and ends without waiting for the response.
    pub(super) fn leave(&mut self, index: usize) {
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.threads.swap_remove(index).id,
            member_epoch: EPOCH_LEAVE,
            ..Default::default()
        };
        if let Some(out) = self.decide_heartbeat(request) {
            self.store(out);
        }
    }

    /// A thread sends a heartbeat. If the error is fatal for a client, the thread ends.
    pub(super) fn heartbeat(&mut self, index: usize) {
        if !self.fault(1, 3) {
            self.threads[index].revoke();
        }
        // The Java client never rejoins from another process, but the protocol allows it.
        if self.threads[index].epoch == EPOCH_JOIN && self.fault(1, 4) {
            self.threads[index].process = self.random.range(1..4) as u16;
        }
        let mut request = self.threads[index].request();
        if request.member_epoch != EPOCH_JOIN && self.fault(1, 40) {
            request.member_epoch = (request.member_epoch + self.random.pick(&[-2, -1, 1])).max(1);
        }
        let epoch = request.member_epoch;
        let out = self.decide_heartbeat(request);
        let is_lost = out.is_none() || self.fault(1, 10);
        let response = out.map(|out| self.store_heartbeat(index, epoch, out));
        let thread = &mut self.threads[index];
        let Some(GroupResponse::StreamsHeartbeat(response)) = response.filter(|_| !is_lost) else {
            thread.reported = None;
            return;
        };
        match response.error_code {
            ErrorCode::None => thread.accept(response),
            ErrorCode::CoordinatorNotAvailable => thread.reported = None,
            ErrorCode::InvalidRequest | ErrorCode::GroupMaxSizeReached => {
                self.threads.remove(index);
            }
            _ => thread.fenced(),
        }
        self.check_owners();
    }

    /// Checks the decision about a heartbeat with this epoch, and makes it durable.
    fn store_heartbeat(&mut self, index: usize, epoch: i32, out: GroupOutput) -> GroupResponse {
        let thread = &self.threads[index];
        let app = self.app.unwrap_or(thread.app);
        let mut is_accepted = false;
        for command in &out.commands {
            if let GroupCommand::Respond {
                response: GroupResponse::StreamsHeartbeat(response),
                ..
            } = command
            {
                let code = response.error_code;
                let message = &response.error_message;
                let is_right = self.may_respond(thread, epoch, code);
                assert!(is_right, "{thread:?} sends epoch {epoch}, and gets {code}: {message:?}");
                is_accepted = code == ErrorCode::None;
            } else if let GroupCommand::CreateTopics(creation) = command {
                let mut missing = app.internal_topics(&self.world);
                missing.retain(|(name, _)| self.world.partitions(name).is_none());
                missing.sort_unstable();
                let asked = creation.topics.iter().map(|it| (it.name.as_str(), it.num_partitions));
                assert_eq!(asked.collect::<Vec<_>>(), missing, "the topics to create");
            }
        }
        assert!(is_accepted || out.records.is_empty(), "a refused heartbeat writes nothing");
        if is_accepted {
            self.app = Some(app);
            self.threads[index].heard_ms = self.now_ms;
        }
        self.store(out).expect("a heartbeat is answered at once")
    }

    /// Whether `code` is a right answer to a heartbeat with this epoch.
    fn may_respond(&self, thread: &Thread, epoch: i32, code: ErrorCode) -> bool {
        let joins = epoch == EPOCH_JOIN;
        let contradicts = joins && self.app.is_some_and(|app| thread.app.contradicts(app));
        let is_current = thread.stored.is_some_and(|it| it.epoch == epoch);
        let is_previous = thread.stored.is_some_and(|it| it.previous_epoch == epoch);
        match code {
            ErrorCode::None => !contradicts && (joins || is_current || is_previous),
            ErrorCode::InvalidRequest => contradicts,
            ErrorCode::GroupMaxSizeReached => joins && thread.stored.is_none() && self.has_faults,
            ErrorCode::CoordinatorNotAvailable => self.is_memory_short(),
            ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound => {
                !joins && thread.stored.is_none()
            }
            ErrorCode::FencedMemberEpoch => !joins && !is_current,
            _ => false,
        }
    }

    fn is_memory_short(&self) -> bool {
        self.memory_limit.is_some()
    }

    /// A thread commits the offset of some input partition, sometimes with an old epoch.
    pub(super) fn commit(&mut self, index: usize) {
        let Some(app) = self.app else { return };
        let subtopology = self.random.index(app.parts().len());
        let topic = self.random.pick(&app.parts()[subtopology].inputs().collect::<Vec<_>>());
        let Some(count) = self.world.partitions(topic) else { return };
        let partition = self.random.below(count as u64) as i32;
        let epoch = (self.threads[index].epoch - self.random.pick(&[0, 0, 1, 3])).max(0);
        let mut request = commit_of(&self.threads[index].id, epoch, topic, partition);
        request.topics[0].partitions[0].committed_offset = self.now_ms;
        let code = match self.send(GroupEvent::CommitOffsets(
            RequestTicket(0),
            CommitOffsets { version: 9, request },
        )) {
            Some(GroupResponse::CommitOffsets(committed)) => {
                let response = committed.response;
                response.topics[0].partitions[0].error_code
            }
            other => panic!("a commit is answered at once, not {other:?}"),
        };
        let thread = &self.threads[index];
        let task = Task { role: Role::Active, subtopology, partition };
        let owner =
            self.threads.iter().position(|it| it.stored.is_some() && it.owned.contains(&task));
        let is_accepted = code == ErrorCode::None
            || (code == ErrorCode::CoordinatorNotAvailable && self.is_memory_short());
        let is_right = match thread.stored {
            None => code == ErrorCode::UnknownMemberId,
            Some(stored) if stored.epoch == epoch => is_accepted,
            Some(_) if owner == Some(index) && epoch == thread.epoch => is_accepted,
            Some(_) if owner.is_some_and(|it| it != index) => code == ErrorCode::StaleMemberEpoch,
            Some(_) => is_accepted || code == ErrorCode::StaleMemberEpoch,
        };
        assert!(is_right, "{thread:?} commits {task:?} with epoch {epoch}, and gets {code}");
    }
}
