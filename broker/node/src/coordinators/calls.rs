//! Sends the entries of one client request to their coordinators, and gathers the responses in
//! request order.
//!
//! A small request can cause a huge response: an id takes only a few bytes, and duplicates are
//! answered twice, as in Kafka. So entries with large responses are sent a few at a time, and
//! sending stops once the responses reach [`GATHERED_BYTES_MAX`]. The remaining ids get
//! UNKNOWN_SERVER_ERROR, which clients do not retry. Only one request of a shard at a time goes on
//! gathering beyond [`SMALL_BYTES_MAX`]. Otherwise each connection could reach the full limit.
//!
//! A list of all groups or transactions has to be complete, so it has no such limit. A shard
//! gathers one list at a time.

use std::collections::VecDeque;

use ringlog_api::ResponseTarget;
use ringlog_api::outcome::{CoordinatorCall, CoordinatorCallWeight, CoordinatorResponses};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_budgets::turn::TurnTask;
use ringlog_coordinators::memory::Owner;
use ringlog_coordinators::{CoordinatorRequest, CoordinatorResponse, RESPONSE_BYTES_MAX};
use ringlog_metadata::TopicPartition;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::slab::{CoordinatorCallKey, Slab};
use ringlog_wire::error::ErrorCode;

use super::share_calls::ShareStateCalls;
use super::share_offsets::ShareOffsetCalls;
use crate::context::Context;
use crate::context::outbox::Responder;
use crate::message::CoordinatorCaller;

/// Bytes of memory that the responses for one request may take. The response that crosses this
/// limit is still kept.
const GATHERED_BYTES_MAX: usize = RESPONSE_BYTES_MAX;
/// A request whose responses have more bytes than this is large.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// How many entries with large responses one request may have in flight.
const LARGE_AT_ONCE: usize = 4;
/// The same for slow entries, so that they cannot pile up on the coordinator's shard.
const SLOW_AT_ONCE: usize = 16;
/// A request pauses when its own entries have cost a whole turn. So an ordinary request never does,
/// and no later one of its connection overtakes it.
const STEP_UNITS: usize = TurnTask::CoordinatorCalls.units_per_turn();
/// The most requests of one kind that wait for their turn on a shard. A request stays in its queue
/// when its connection closes, so nothing else bounds their number.
pub(super) const QUEUED_MAX: usize = 1024;

/// A request to a coordinator, with the coordinator's partition or the error from looking it up.
type RoutedRequest = (Result<TopicPartition, ErrorCode>, CoordinatorRequest);

/// The entries of one client request and the responses gathered so far.
struct ResponseCollector {
    subrequests: VecDeque<RoutedRequest>,
    responses: Vec<Result<CoordinatorResponse, ErrorCode>>,
    /// The number of entries that were sent and are not answered yet.
    outstanding: usize,
    at_once: usize,
    /// Bytes that answers may still take.
    available: usize,
    /// Whether entries get an error because there was no room for their answers.
    is_cut: bool,
}

impl ResponseCollector {
    fn new(subrequests: VecDeque<RoutedRequest>, at_once: usize, available: usize) -> Self {
        let responses = vec![Err(ErrorCode::UnknownServerError); subrequests.len()];
        ResponseCollector {
            subrequests,
            responses,
            outstanding: 0,
            at_once,
            available,
            is_cut: false,
        }
    }

    /// The next entry to send, with its position. Returns `None` if nothing may be sent now.
    fn next(&mut self) -> Option<(usize, RoutedRequest)> {
        if self.outstanding >= self.at_once {
            return None;
        }
        let entry = self.responses.len() - self.subrequests.len();
        let subrequest = self.subrequests.pop_front()?;
        self.outstanding += 1;
        Some((entry, subrequest))
    }

    fn take(&mut self, entry: usize, response: Result<CoordinatorResponse, ErrorCode>) {
        self.outstanding -= 1;
        if self.available == 0 {
            return;
        }
        self.available =
            self.available.saturating_sub(response.as_ref().map_or(0, CoordinatorResponse::bytes));
        self.responses[entry] = response;
        if self.available == 0 && !self.is_done() {
            self.is_cut = true;
            self.subrequests.clear();
        }
    }

    /// Whether the responses so far exceed [`SMALL_BYTES_MAX`]. Only requests of
    /// [`CoordinatorCallWeight::LargeResponses`] can be large.
    fn is_large(&self) -> bool {
        self.available < GATHERED_BYTES_MAX - SMALL_BYTES_MAX
    }

    fn is_done(&self) -> bool {
        self.outstanding == 0 && self.subrequests.is_empty()
    }
}

struct PendingCall {
    gathering: ResponseCollector,
    /// What the request has taken of the turns' budgets since it began or was last paused.
    spent_units: usize,
    /// What each entry takes.
    entry_units: usize,
    is_listing: bool,
    requester: Option<Owner>,
    /// The memory of the request and of the answers so far.
    charge: MemoryCharge,
    client: Responder<CoordinatorResponses>,
}

/// The requests of one shard that wait for coordinators.
#[derive(Default)]
pub struct CoordinatorCalls {
    calls: Slab<CoordinatorCallKey, PendingCall>,
    /// The requests that go on in a later turn. They have sent all entries that one turn allows, or
    /// have waited for another large request.
    paused: VecDeque<CoordinatorCallKey>,
    /// The large requests, in the order in which they became large. Only the first sends entries.
    large: VecDeque<CoordinatorCallKey>,
    /// The requests for lists, in order. Only the first sends entries.
    listings: VecDeque<CoordinatorCallKey>,
    /// The shard's own calls to share coordinators.
    pub share_state: ShareStateCalls,
    /// The DescribeShareGroupOffsets requests.
    pub share_offsets: ShareOffsetCalls,
}

impl CoordinatorCalls {
    /// Starts sending a client's request to its coordinators.
    pub fn begin(&mut self, cx: &mut Context<'_>, to: ResponseTarget, call: CoordinatorCall) {
        let all = usize::MAX;
        let (at_once, entry_units, available, bytes) = match call.weight {
            CoordinatorCallWeight::Light => (all, 1, all, 0),
            CoordinatorCallWeight::LargeResponses => (LARGE_AT_ONCE, 1, GATHERED_BYTES_MAX, 0),
            CoordinatorCallWeight::Commit(bytes) => (all, 1, all, bytes),
            CoordinatorCallWeight::SlowCommit(bytes) => {
                (SLOW_AT_ONCE, STEP_UNITS / SLOW_AT_ONCE, all, bytes)
            }
            CoordinatorCallWeight::Listing(bytes) => (SLOW_AT_ONCE, STEP_UNITS, all, bytes),
        };
        let is_listing = matches!(call.weight, CoordinatorCallWeight::Listing(_));
        if is_listing && self.listings.len() >= QUEUED_MAX {
            cx.refused(
                ExhaustedResource::CallMemory,
                ResponsibleParty::Broker,
                &"a list of groups or transactions",
            );
            let refused = vec![Err(ErrorCode::CoordinatorLoadInProgress); call.subrequests.len()];
            return cx.build_and_respond(Responder { to, respond: call.respond }, refused);
        }
        let gathering = ResponseCollector::new(call.subrequests.into(), at_once, available);
        let key = self.calls.insert(PendingCall {
            gathering,
            spent_units: 0,
            entry_units,
            is_listing,
            requester: call.requester,
            charge: cx.account.charge(MemoryCategory::Calls, bytes),
            client: Responder { to, respond: call.respond },
        });
        if is_listing {
            self.listings.push_back(key);
        }
        self.proceed(cx, key);
    }

    /// Stores a coordinator's response for entry `entry` of request `key`.
    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        key: CoordinatorCallKey,
        entry: usize,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        let Some(call) = self.calls.get_mut(key) else { return };
        let was_large = call.gathering.is_large();
        let available = call.gathering.available;
        call.gathering.take(entry, response);
        call.charge.set(call.charge.bytes() + (available - call.gathering.available));
        if call.gathering.is_large() && !was_large {
            self.large.push_back(key);
        }
        self.proceed(cx, key);
    }

    /// Whether a request waits for [`CoordinatorCalls::resume`].
    pub fn has_paused(&self) -> bool {
        !self.paused.is_empty() || self.share_offsets.may_start()
    }

    /// Lets one paused request go on.
    pub fn resume(&mut self, cx: &mut Context<'_>) {
        self.share_offsets.start_next(cx);
        let Some(key) = self.paused.pop_front() else { return };
        let Some(call) = self.calls.get_mut(key) else { return };
        call.spent_units = 0;
        self.proceed(cx, key);
    }

    /// Sends the entries that may be sent now, and replies to the client once all are answered.
    fn proceed(&mut self, cx: &mut Context<'_>, key: CoordinatorCallKey) {
        let Some(call) = self.calls.get_mut(key) else { return };
        let is_queued = call.is_listing || call.gathering.is_large();
        let queue = if call.is_listing { &mut self.listings } else { &mut self.large };
        let may_send = !is_queued || queue.front() == Some(&key);
        while may_send
            && call.spent_units < STEP_UNITS
            && let Some((entry, (topic_partition, subrequest))) = call.gathering.next()
        {
            call.spent_units += call.entry_units;
            cx.turn.spend(TurnTask::CoordinatorCalls, call.entry_units);
            if call.spent_units >= STEP_UNITS {
                self.paused.push_back(key);
            }
            let caller = CoordinatorCaller::Client(key, entry);
            cx.call_coordinator(caller, call.requester.clone(), topic_partition, subrequest);
        }
        if call.gathering.is_done()
            && let Some(call) = self.calls.remove(key)
        {
            if is_queued {
                queue.retain(|it| *it != key);
                if may_send {
                    self.paused.extend(queue.front());
                }
            }
            if call.gathering.is_cut {
                let whom = "a request that describes too many groups or transactions at once";
                cx.refused(ExhaustedResource::ResponseMemory, ResponsibleParty::Client, &whom);
            }
            cx.build_and_respond(call.client, call.gathering.responses);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_coordinators::TypedRequest;
    use ringlog_coordinators::group::{DescribeGroup, GroupResponse};
    use ringlog_wire::api::offset_fetch::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
    };

    use super::*;

    fn gathering(count: usize, available: usize) -> ResponseCollector {
        let request = DescribeGroup { version: 0, group_id: String::new() };
        let subrequest = || (Err(ErrorCode::NotCoordinator), request.clone().untyped());
        let subrequests = (0..count).map(|_| subrequest()).collect();
        ResponseCollector::new(subrequests, 4, available)
    }

    fn of_bytes(bytes: usize) -> Result<CoordinatorResponse, ErrorCode> {
        let metadata = Some("m".repeat(bytes));
        let partition = OffsetFetchResponsePartitions { metadata, ..Default::default() };
        let topic = OffsetFetchResponseTopics { partitions: vec![partition], ..Default::default() };
        let group = OffsetFetchResponseGroup { topics: vec![topic], ..Default::default() };
        Ok(CoordinatorResponse::Group(GroupResponse::FetchCommittedOffsets(group)))
    }

    #[test]
    fn the_same_group_named_ten_thousand_times_is_asked_until_the_answers_are_full() {
        let mut gathering = gathering(10_000, 1 << 20);
        let mut asked = VecDeque::new();
        let mut most = 0;
        let mut told = 0;
        loop {
            while let Some((entry, _)) = gathering.next() {
                asked.push_back(entry);
            }
            most = most.max(asked.len());
            let Some(entry) = asked.pop_front() else { break };
            gathering.take(entry, of_bytes(64 << 10));
            told += 1;
        }
        assert!(gathering.is_done());
        assert_eq!(most, 4);
        assert!(told <= 16 + 4, "{told} were asked");
        let full = gathering.responses.iter().take_while(|response| response.is_ok()).count();
        assert!((10..=16).contains(&full), "{full} have answers");
        assert!(
            gathering.responses[full..]
                .iter()
                .all(|a| { a.as_ref().is_err_and(|code| *code == ErrorCode::UnknownServerError) })
        );
    }

    #[test]
    fn one_answer_has_room_however_large_it_is() {
        let mut gathering = gathering(1, 1 << 10);
        let (entry, _) = gathering.next().expect("a question");
        gathering.take(entry, of_bytes(1 << 20));
        assert!(gathering.is_done() && gathering.responses[0].is_ok());
    }

    #[test]
    fn all_small_answers_come_in_their_order() {
        let mut gathering = gathering(10, 1 << 20);
        while let Some((entry, _)) = gathering.next() {
            gathering.take(entry, Err(ErrorCode::NotCoordinator));
        }
        assert!(gathering.is_done());
        let told = |a: &Result<CoordinatorResponse, ErrorCode>| {
            matches!(a, Err(ErrorCode::NotCoordinator))
        };
        assert!(gathering.responses.iter().all(told));
    }
}
