//! Routes requests and timers to the streams groups of a partition.
//!
//! A group changes between the classic and the streams type only while it is empty, and keeps its
//! offsets. Kafka 4.3 has no migration of a running application.

use ringlog_wire::api::streams_group_describe::DescribedGroup;
use ringlog_wire::api::streams_group_heartbeat::{EPOCH_JOIN, StreamsGroupHeartbeatResponse};

use super::{
    DescribeStreamsGroup, StreamsEffects, StreamsGroup, StreamsGroupContext, StreamsGroupEvent,
    StreamsHeartbeat, check,
};
use crate::group::any::AnyGroup;
use crate::group::kind::Group;
use crate::group::records::ModernGroupKind;
use crate::group::{
    EventContext, GroupCommand, GroupConfig, GroupCoordinator, GroupError, GroupOutput,
    GroupResponse,
};
use crate::memory::{AllocationPurpose, MemoryMeter};

fn group_context<'a>(
    context: EventContext<'a>,
    id: &str,
    config: &GroupConfig,
    meter: &'a MemoryMeter,
    claim: AllocationPurpose,
) -> StreamsGroupContext<'a> {
    let EventContext { now_ms, topics } = context;
    let settings = topics.streams_settings(id);
    StreamsGroupContext {
        now_ms,
        topics,
        settings,
        batch_bytes_max: config.batch_bytes_max,
        meter,
        claim,
    }
}

impl GroupCoordinator {
    pub(in crate::group) fn streams_step(
        &mut self,
        context: EventContext<'_>,
        event: StreamsGroupEvent,
        out: &mut GroupOutput,
    ) {
        match event {
            StreamsGroupEvent::Heartbeat(to, call) => {
                let response = self.streams_heartbeat(context, &call, out);
                out.respond(to, GroupResponse::StreamsHeartbeat(response));
            }
            StreamsGroupEvent::Describe(to, DescribeStreamsGroup { group_id }) => {
                out.respond(to, GroupResponse::StreamsDescribe(self.describe_streams(group_id)));
            }
            StreamsGroupEvent::TopicsCreated { group_id, failures } => {
                if let Some(Group::Streams(group)) = self.groups.get_mut(group_id.as_str()) {
                    let interval_ms =
                        context.topics.streams_settings(&group_id).heartbeat_interval_ms;
                    group.own.creation.ended(context.now_ms, interval_ms, &failures);
                }
            }
        }
    }

    fn streams_heartbeat(
        &mut self,
        context: EventContext<'_>,
        call: &StreamsHeartbeat,
        out: &mut GroupOutput,
    ) -> StreamsGroupHeartbeatResponse {
        let id = call.request.group_id.as_str();
        let epoch = call.request.member_epoch;
        let response = check::request(&call.request).and_then(|()| match self.groups.get(id) {
            Some(Group::Streams(_)) => self.on_streams(context, id, out, |group, at, effects| {
                group.heartbeat(at, call, effects)
            }),
            Some(old @ Group::Classic(_)) if epoch == EPOCH_JOIN && old.any().is_empty() => {
                let records = old.any().tombstones();
                self.begin_streams(context, call, StreamsEffects { records, creation: None }, out)
            }
            None if epoch == EPOCH_JOIN => {
                self.begin_streams(context, call, StreamsEffects::default(), out)
            }
            _ => Err(self.no_group_for_heartbeat(ModernGroupKind::Streams, id, epoch)),
        });
        response.unwrap_or_else(|GroupError { code, message }| StreamsGroupHeartbeatResponse {
            error_code: code,
            error_message: Some(message),
            status: Some(Vec::new()),
            ..Default::default()
        })
    }

    /// Creates a group for its first member, if the heartbeat is accepted. `effects` has the
    /// tombstone of the classic group that it replaces, if there is one.
    fn begin_streams(
        &mut self,
        context: EventContext<'_>,
        call: &StreamsHeartbeat,
        mut effects: StreamsEffects,
        out: &mut GroupOutput,
    ) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
        let id = &call.request.group_id;
        let mut group = StreamsGroup::new(id);
        let at = group_context(context, id, &self.config, &self.meter, self.claim(id));
        let response = group.heartbeat(&at, call, &mut effects)?;
        self.install(context.now_ms, group.id.clone(), Group::Streams(Box::new(group)), out);
        self.emit(effects, out);
        Ok(response)
    }

    /// Runs a step on an existing streams group, and updates its timer and the memory count.
    fn on_streams<R>(
        &mut self,
        context: EventContext<'_>,
        id: &str,
        out: &mut GroupOutput,
        what: impl FnOnce(&mut StreamsGroup, &StreamsGroupContext<'_>, &mut StreamsEffects) -> R,
    ) -> R {
        let at = group_context(context, id, &self.config, &self.meter, self.claim(id));
        let mut effects = StreamsEffects::default();
        let Some(Group::Streams(group)) = self.groups.get_mut(id) else {
            unreachable!("it was looked up")
        };
        let bytes = group.bytes();
        let result = what(group, &at, &mut effects);
        self.meter.resize(id, bytes, group.bytes());
        self.timers.follow(&group.id, group.deadlines.next_ms());
        self.emit(effects, out);
        result
    }

    fn emit(
        &mut self,
        StreamsEffects { records, creation }: StreamsEffects,
        out: &mut GroupOutput,
    ) {
        self.append(records, out);
        out.commands.extend(creation.map(GroupCommand::CreateTopics));
    }

    /// Handles the timer of an existing streams group.
    pub(in crate::group) fn streams_due(
        &mut self,
        context: EventContext<'_>,
        id: &str,
        out: &mut GroupOutput,
    ) {
        self.on_streams(context, id, out, |group, at, effects| effects.records = group.timer(at));
    }

    /// Describes one group for StreamsGroupDescribe.
    fn describe_streams(&self, group_id: String) -> DescribedGroup {
        if let Some(Group::Streams(group)) = self.groups.get(group_id.as_str())
            && !group_id.is_empty()
        {
            return group.describe();
        }
        let (error_code, error_message) = self.no_description(ModernGroupKind::Streams, &group_id);
        DescribedGroup { group_id, error_code, error_message, ..Default::default() }
    }
}
