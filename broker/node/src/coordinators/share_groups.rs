//! Sends the requests of share groups to the share coordinators, and gives each group all results
//! of its call at once.

use ringlog_coordinators::group::share;
use ringlog_coordinators::group::share::{ShareStateCall, StateResults};
use ringlog_coordinators::share::state::{ShareKey, StateResult};
use ringlog_coordinators::{CoordinatorEvent, group};
use ringlog_metadata::TopicPartition;
use ringlog_partition::slab::{GroupCallKey, LogKey};

use super::{Coordinators, GroupCall};
use crate::context::Context;
use crate::message::event;
use crate::message::event::ShareStateCaller;

impl Coordinators {
    pub(super) fn call_state(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        call: ShareStateCall,
    ) {
        let Some(incarnation) = self.incarnation_of(log_key) else { return };
        let ShareStateCall { group, requests } = call;
        let call = self.group_calls.insert(GroupCall {
            log_key,
            incarnation,
            group_id: group.clone(),
            outstanding: requests.len(),
            results: StateResults::new(),
        });
        for (id, request) in requests {
            let key = ShareKey { group: group.clone(), topic: id.topic, partition: id.index };
            cx.emit(event::ShardEvent::AskShareState(
                ShareStateCaller::Group(call, id),
                key,
                request,
            ));
        }
    }

    /// Whether `caller` is a share group whose coordinator has been unloaded since its call.
    pub fn has_abandoned(&self, caller: ShareStateCaller) -> bool {
        let ShareStateCaller::Group(key, _) = caller else { return false };
        let coordinator = self.group_calls.get(key).map(|call| call.incarnation);
        coordinator.is_none_or(|incarnation| !self.is_running(incarnation))
    }

    /// A share coordinator has answered for one partition of a share group's call.
    pub fn state_answered(
        &mut self,
        cx: &mut Context<'_>,
        key: GroupCallKey,
        partition: TopicPartition,
        result: StateResult,
    ) {
        let Some(call) = self.group_calls.get_mut(key) else { return };
        call.results.insert(partition, result.map(drop));
        call.outstanding -= 1;
        if call.outstanding > 0 {
            return;
        }
        let Some(call) = self.group_calls.remove(key) else { return };
        let GroupCall { log_key, incarnation, group_id, results, .. } = call;
        if !self.is_running(incarnation) {
            // The coordinator was reloaded meanwhile, and its log says what is unfinished.
            return;
        }
        if let Some(error) = results.values().find_map(|it| it.as_ref().err())
            && cx.log_limiter.allow()
        {
            tracing::warn!(
                group = &*group_id,
                code = %error.code,
                why = error.message.as_deref(),
                "the state of a share group's partitions cannot be initialized or deleted"
            );
        }
        let event =
            group::GroupEvent::Share(share::ShareGroupEvent::StateAnswered { group_id, results });
        self.decide(cx, log_key, |machine, context| {
            machine.step(CoordinatorEvent::Group(event), context)
        });
    }
}
