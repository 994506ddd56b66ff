//! Transactions across brokers (`broker/KRAFT.md` F3): a coordinator sends markers to the leaders
//! of partitions, and a leader asks a coordinator whether a partition belongs to a transaction.
//!
//! Invariant: every call is answered exactly once. After a failure, the caller looks the broker up
//! again and retries.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ringlog_api::partitions::PartitionResponse;
use ringlog_coordinators::txn;
use ringlog_coordinators::txn::settle::Fingerprint;
use ringlog_net::link::OutgoingLink;
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::CloseReason;
use ringlog_wire::api::Api;
use ringlog_wire::api::add_partitions_to_txn::{
    self, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use ringlog_wire::api::write_txn_markers::{
    self, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use ringlog_wire::{ErrorCode, message};

use crate::context::Context;
use crate::message::event::{RemoteMarker, TxnVerification};
use crate::message::{BusMessage, RoutedPartitionResponse};

/// How long a response may take. A partition that cannot replicate delays the calls behind it by
/// this much on each attempt, so the timeout is only 1/3 of Kafka's `request.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a call that got CONCURRENT_TRANSACTIONS is retried, and how long retries
/// continue. These are the defaults of Kafka's `add.partitions.to.txn.retry.backoff.ms` and
/// `….max.ms`.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_SPAN: Duration = Duration::from_millis(100);

/// The most calls in one request. With the longest transactional ids, they must fit into
/// [`ringlog_api::cost::BODY_BYTES_MAX`].
const CALLS_MAX: usize = 200;

/// A kind of call to another broker. Many calls are batched into one request.
pub trait PeerCall: Sized {
    const API: &'static Api;
    type Request: message::Message;
    type Response: message::Message;
    type Key: Ord;

    /// The key by which the response identifies this call. A request contains each key at most
    /// once.
    fn key(&self) -> Self::Key;

    fn request(calls: &[&Self]) -> Self::Request;

    /// Whether the response says that the call will succeed in a moment.
    fn is_early(&self, _response: &Self::Response) -> bool {
        false
    }

    /// Passes the result to the caller. A partition that the response omits gets a retriable error.
    fn on_response(self, cx: &mut Context<'_>, response: &Self::Response);

    /// Tells the caller that there is no response.
    fn fail(self, cx: &mut Context<'_>) {
        self.on_response(cx, &Self::Response::default());
    }
}

struct QueuedCall<C> {
    call: C,
    due_at: Instant,
    retries_until: Instant,
}

/// Sends one kind of call to one broker. Calls with the same key are sent in order.
pub struct CallSender<C> {
    pub link: OutgoingLink,
    queued: Vec<QueuedCall<C>>,
    sent: Vec<QueuedCall<C>>,
}

impl<C: PeerCall> CallSender<C> {
    pub fn new(link: OutgoingLink) -> CallSender<C> {
        CallSender { link, queued: Vec::new(), sent: Vec::new() }
    }

    pub fn push(&mut self, now: Instant, call: C) {
        self.queued.push(QueuedCall { call, due_at: now, retries_until: now + RETRY_SPAN });
    }

    /// When the next call is to be repeated.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.queued.iter().map(|it| it.due_at).filter(|at| *at > now).min()
    }

    pub fn poll(&mut self, cx: &mut Context<'_>, resolver: &AddressResolver) {
        if self.link.poll(cx.reactor, resolver, !self.queued.is_empty()) {
            let mut keys = BTreeSet::new();
            let now = cx.reactor.now();
            let due =
                self.queued.extract_if(.., |it| keys.insert(it.call.key()) && it.due_at <= now);
            self.sent = due.take(CALLS_MAX).collect();
            let calls: Vec<_> = self.sent.iter().map(|it| &it.call).collect();
            if !calls.is_empty() {
                self.link.send(cx.reactor, C::API, TIMEOUT, |_| C::request(&calls));
            }
        } else if self.link.is_down() {
            for it in self.queued.drain(..) {
                it.call.fail(cx);
            }
        }
    }

    pub fn received(&mut self, cx: &mut Context<'_>, bytes: &[u8]) {
        if let Some(response) = self.link.received(cx.reactor, bytes)
            && let Some(response) = self.link.decode(cx.reactor, &response)
        {
            let now = cx.reactor.now();
            let early = self
                .sent
                .extract_if(.., |it| now < it.retries_until && it.call.is_early(&response));
            self.queued
                .splice(..0, early.map(|it| QueuedCall { due_at: now + RETRY_BACKOFF, ..it }));
            for it in self.sent.drain(..) {
                it.call.on_response(cx, &response);
            }
        }
    }

    pub fn closed(&mut self, cx: &mut Context<'_>, why: CloseReason) {
        if let Some(why) = self.link.closed(cx.reactor.now(), why) {
            tracing::debug!(api = C::API.name, why, "a connection to a broker has failed");
        }
        for it in self.sent.drain(..) {
            it.call.fail(cx);
        }
    }
}

/// Groups partitions by the names of their topics.
fn by_name<T>(partitions: &[(String, i32)], topic: impl Fn(String, Vec<i32>) -> T) -> Vec<T> {
    let mut sorted: Vec<_> = partitions.iter().collect();
    sorted.sort();
    let groups = sorted.chunk_by(|a, b| a.0 == b.0);
    groups.map(|all| topic(all[0].0.clone(), all.iter().map(|it| it.1).collect())).collect()
}

impl PeerCall for RemoteMarker {
    const API: &'static Api = &write_txn_markers::API;
    type Request = WriteTxnMarkersRequest;
    type Response = WriteTxnMarkersResponse;
    type Key = i64;

    fn key(&self) -> i64 {
        self.markers.producer_id
    }

    fn request(calls: &[&RemoteMarker]) -> WriteTxnMarkersRequest {
        let marker = |RemoteMarker { markers, .. }: &RemoteMarker| WritableTxnMarker {
            producer_id: markers.producer_id,
            producer_epoch: markers.producer_epoch,
            transaction_result: markers.committed,
            topics: by_name(&markers.partitions, |name, partition_indexes| {
                WritableTxnMarkerTopic { name, partition_indexes }
            }),
            coordinator_epoch: markers.coordinator_epoch,
            transaction_version: markers.transaction_version,
            sender: write_txn_markers::SENDER_COORDINATOR,
        };
        WriteTxnMarkersRequest { markers: calls.iter().copied().map(marker).collect() }
    }

    fn on_response(self, cx: &mut Context<'_>, response: &WriteTxnMarkersResponse) {
        let own = response.markers.iter().find(|it| it.producer_id == self.key());
        let outcome = |(name, index): &(String, i32)| {
            let topic = own?.topics.iter().find(|it| it.name == *name)?;
            let found = topic.partitions.iter().find(|it| it.partition_index == *index)?;
            Some((found.error_code, Fingerprint::new(found.fingerprint)))
        };
        let responses = (0..).zip(&self.markers.partitions).map(|(entry, partition)| {
            let result = match outcome(partition) {
                Some((ErrorCode::None, fingerprint)) => {
                    Ok(PartitionResponse::WriteMarker(fingerprint))
                }
                // The leader's metadata may lag, so only this broker's metadata decides that a
                // topic is gone.
                Some((ErrorCode::UnknownTopicOrPartition, _)) | None => {
                    Err(ErrorCode::NotLeaderOrFollower)
                }
                Some((code, _)) => Err(code),
            };
            RoutedPartitionResponse { entry, result }
        });
        cx.post(
            cx.metadata.shard,
            BusMessage::PartitionResponses {
                request: self.call_key,
                responses: responses.collect(),
            },
        );
    }
}

impl PeerCall for TxnVerification {
    const API: &'static Api = &add_partitions_to_txn::API;
    type Request = AddPartitionsToTxnRequest;
    type Response = AddPartitionsToTxnResponse;
    type Key = String;

    fn key(&self) -> String {
        self.transactional_id.clone()
    }

    fn request(calls: &[&TxnVerification]) -> AddPartitionsToTxnRequest {
        let transaction = |call: &TxnVerification| AddPartitionsToTxnTransaction {
            transactional_id: call.key(),
            producer_id: call.producer.0,
            producer_epoch: call.producer.1,
            verify_only: !call.add,
            topics: by_name(&call.partitions, |name, partitions| AddPartitionsToTxnTopic {
                name,
                partitions,
            }),
        };
        let transactions = calls.iter().copied().map(transaction).collect();
        AddPartitionsToTxnRequest { transactions, ..AddPartitionsToTxnRequest::default() }
    }

    /// Apache Kafka's coordinator expects the leader to wait until the previous transaction has
    /// ended (KIP-890). Some clients would pause for seconds if they got the error.
    fn is_early(&self, response: &AddPartitionsToTxnResponse) -> bool {
        let results = response.results_by_transaction.iter();
        let own = results.filter(|it| self.add && it.transactional_id == self.transactional_id);
        own.flat_map(|it| &it.topic_results)
            .flat_map(|it| &it.results_by_partition)
            .any(|it| it.partition_error_code == ErrorCode::ConcurrentTransactions)
    }

    fn on_response(self, cx: &mut Context<'_>, response: &AddPartitionsToTxnResponse) {
        let mut results = response.results_by_transaction.iter();
        let own = results.find(|it| it.transactional_id == self.transactional_id);
        let code = |name: &str, index: i32| {
            let topic = own?.topic_results.iter().find(|it| it.name == name)?;
            let result =
                topic.results_by_partition.iter().find(|it| it.partition_index == index)?;
            // The coordinator's metadata lacks one of the partitions so far.
            let early = [ErrorCode::UnknownTopicOrPartition, ErrorCode::OperationNotAttempted];
            Some(result.partition_error_code).filter(|code| !early.contains(code))
        };
        let codes = self.partitions.into_iter().map(|(name, index)| {
            let code = code(&name, index).unwrap_or(ErrorCode::CoordinatorNotAvailable);
            (name, index, code)
        });
        let outcome = Ok(ringlog_coordinators::CoordinatorResponse::Transaction(
            txn::TxnResponse::Verify(codes.collect()),
        ));
        cx.post(
            cx.metadata.shard,
            BusMessage::Coordinated { caller: self.caller, response: outcome },
        );
    }
}
