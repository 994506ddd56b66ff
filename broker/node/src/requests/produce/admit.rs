//! Takes a client's request apart, and refuses what the client may not write or what does not
//! exist.

use std::sync::Arc;
use std::time::Duration;

use ringlog_api::produce::{ProduceResponseEntry, acks_of, refuse_all, refuse_transaction};
use ringlog_api::{MetadataCache, PARTITIONS_MAX, Request, produce};
use ringlog_budgets::account::MemoryCategory;
use ringlog_budgets::turn::TurnTask;
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_metadata::{TopicPartition, names};
use ringlog_partition::refused::RequestedTopic;
use ringlog_partition::replica::{Acks, TopicName};
use ringlog_partition::topics::Topic;
use ringlog_partition::validate::ProduceError;
use ringlog_wire::Uuid;
use ringlog_wire::api::produce::{RequestView, TopicView};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::header::RequestHeader;
use smallvec::SmallVec;

use super::crossing::PooledProduceData;
use super::slow::REQUEST_WORK;
use super::{
    AppendParams, PendingProduce, PendingProduces, ProduceRequester, RequestError, RequestState,
    TOPIC_ID_VERSION, prefetch,
};
use crate::context::Context;
use crate::memory::congestion;
use crate::message::ProduceOrigin;

pub(super) fn topic_of<'a>(
    metadata: &'a MetadataCache,
    view: &TopicView<'_>,
    version: i16,
) -> Option<&'a Arc<Topic>> {
    if version >= TOPIC_ID_VERSION {
        metadata.topics.with_id(view.topic_id)
    } else {
        metadata.topics.named(view.name)
    }
}

/// The first [congested](crate::memory::congestion) topic that a Produce request names.
/// `pooled_body` is the request's body if that is not in its `frame`.
#[cold]
pub fn congested_topic(cx: &Context<'_>, frame: &[u8], pooled_body: Option<&[u8]>) -> Option<Uuid> {
    let api = &ringlog_wire::api::produce::API;
    let (header, body) = RequestHeader::parse(api, frame).ok()?;
    let version = header.version;
    if !api.serves(version) {
        return None;
    }
    let view = RequestView::parse(version, pooled_body.unwrap_or(body)).ok()?;
    let topics = view
        .topics()
        .take(PARTITIONS_MAX)
        .filter_map(|topic| topic_of(cx.metadata, &topic, version));
    cx.shared.pressure.congestion.first_of(topics.map(|topic| topic.name.id))
}

impl PendingProduces {
    /// Appends the batches of a client's request. Returns how many bytes were decompressed.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        view: &RequestView<'_>,
        pooled: Option<PooledProduceData>,
    ) -> usize {
        let (pooled, shared_body) = match pooled {
            Some(PooledProduceData::Records(records)) => (Some(records), None),
            Some(PooledProduceData::Body(body)) => (None, Some(body)),
            None => (None, None),
        };
        let pending = PendingProduce {
            to: ProduceRequester::Client(request.response_target()),
            acks: acks_of(view.acks()).unwrap_or(Acks::Leader),
            topics: SmallVec::with_capacity(view.topics().len()),
            entries: SmallVec::new(),
        };

        let authorizer = cx.metadata.policy().guard(request);
        let error = match refuse_transaction(&authorizer, view, pooled.as_deref()) {
            Some(refusal) => Some(RequestError::Transaction(refusal)),
            None => refuse_all(view).map(RequestError::Invalid),
        };
        let transactional_id = view.transactional_id().map(Arc::from);
        // Each batch needs the key under which its request will wait, before it is known whether
        // the request has to wait at all. `park` checks that the key is still free.
        let on_behalf = match pending.acks {
            Acks::None => ProduceOrigin::AcksZero(request.conn),
            acks => ProduceOrigin::Request(self.pending.next_key(), acks),
        };
        let mut state = RequestState {
            body: request.body,
            shared_body,
            params: AppendParams {
                pooled,
                ..AppendParams::new(on_behalf, request.version, transactional_id)
            },
            pending,
            key: self.pending.next_key(),
            is_admin: produce::may_write_internal(&authorizer, request.client_id),
            error,
        };
        prefetch::for_request(cx, view, request.version);
        for topic in view.topics() {
            self.produce_topic(cx, request, &mut state, &topic);
        }
        let RequestState { pending, key, mut params, .. } = state;
        let timeout = Duration::from_millis(u64::try_from(view.timeout_ms()).unwrap_or(0));
        self.park(cx, pending, key, timeout);
        // This comes last, because a refusal looks for the waiting request.
        self.verify(cx, &mut params);
        cx.turn.spend(TurnTask::ClientBatches, (REQUEST_WORK - params.allowance.work) as usize);
        params.allowance.inflated as usize
    }

    /// Whether a client's request with `bytes` of records may begin. This frees memory for it.
    pub fn admits(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        cx.turn.has_time(TurnTask::ClientBatches)
            && cx.account.has_capacity(MemoryCategory::Bus, 0)
            && self.try_free_memory(cx, bytes)
    }

    pub(super) fn try_free_memory(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        let is_full = !cx.account.has_capacity(MemoryCategory::Batches, 0)
            && congestion::is_full(&self.queues.backlog, cx.account.limit(MemoryCategory::Batches));
        !is_full && cx.store().reclaim_for_records(bytes)
    }

    fn produce_topic(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        state: &mut RequestState<'_>,
        view: &TopicView<'_>,
    ) {
        let by_id = state.params.version >= TOPIC_ID_VERSION;
        let topic = topic_of(cx.metadata, view, state.params.version).cloned();
        let name = match &topic {
            Some(topic) => Arc::clone(&topic.name),
            None => Arc::new(TopicName { name: view.name.into(), id: view.topic_id }),
        };
        let to = |index| TopicPartition { topic: name.id, index };
        let is_unknown_id = by_id && topic.is_none();
        let is_protected = !state.is_admin && names::is_internal(&name.name);
        state.pending.topics.push((Arc::clone(&name), view.partitions().len()));
        state.pending.entries.reserve(view.partitions().len());
        // An unknown id has no name to judge, and is unknown for every client.
        if !matches!(state.error, Some(RequestError::Transaction(_)))
            && !is_unknown_id
            && let Err(code) = cx
                .metadata
                .policy()
                .guard(request)
                .check(AclOperation::Write, Resource::topic(&name.name))
        {
            let refused = view
                .partitions()
                .map(|partition| ProduceResponseEntry::refused(partition.index, code));
            state.pending.entries.extend(refused);
            return;
        }
        for partition in view.partitions() {
            let index = partition.index;
            let location = topic.as_ref().and_then(|topic| topic.location(index));
            let named =
                RequestedTopic { name: view.name, id: view.topic_id, principal: request.principal };
            let records = state.params.records(partition.records).unwrap_or_default();
            state.params.is_overtaking = self.order.on_received(
                named,
                index,
                location.is_some(),
                records,
                cx.reactor.steady_ms(),
            );
            // The errors are in their order of precedence.
            let entry = match (location, &state.error) {
                (_, Some(RequestError::Transaction(refusal))) => {
                    ProduceResponseEntry::refused_for(index, refusal.clone())
                }
                (None, _) if is_unknown_id => {
                    ProduceResponseEntry::refused(index, ErrorCode::UnknownTopicId)
                }
                (None, _) => {
                    ProduceResponseEntry::refused(index, ErrorCode::UnknownTopicOrPartition)
                }
                (Some(_), Some(RequestError::Invalid(refusal))) => {
                    ProduceResponseEntry::refused_for(index, refusal.clone())
                }
                (Some(_), None) if is_protected => {
                    let why = "Clients may not write to this topic.";
                    let refusal = ProduceError::new(ErrorCode::InvalidTopicException, why);
                    ProduceResponseEntry::refused_for(index, refusal)
                }
                (Some(location), None) => {
                    self.produce_partition(cx, state, location, to(index), partition.records)
                }
            };
            state.pending.entries.push(entry);
        }
    }
}
