//! The transactions of one producer: which requests go to its coordinator, and when.
//!
//! Each transaction contains a fixed number of Produce requests. Before transaction version 2, the
//! client sends AddPartitionsToTxn before its first batch to a partition. From version 2 on,
//! Produce adds the partition itself, and every transaction has its own epoch (KIP-890).
//!
//! Invariant: at most one request to the coordinator is in flight, and a transaction is ended only
//! after all its batches are acknowledged.

use std::collections::BTreeSet;

use mio::Token;
use ringlog_client::ProducerIdentity;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::find_coordinator::KEY_TRANSACTION;
use ringlog_wire::api::{Api, add_partitions_to_txn as add, end_txn as end, produce};
use ringlog_wire::message::Message;

use crate::error::Error;
use crate::measure::meter::{DueTimes, Nanos};
use crate::net::SocketReadiness;
use crate::net::control::retry;
use crate::net::dialer::DialTarget;
use crate::net::link::{BrokerLink, RETRY_PAUSE};
use crate::worker::WorkerContext;

/// The APIs in the versions for transactions before version 2.
const OLDER_APIS: &[Api] = &[
    Api { max: 11, ..produce::API },
    Api { max: add::VERSION_OF_CLIENTS_MAX, ..add::API },
    Api { max: end::VERSION_OF_EPOCHS_MIN - 1, ..end::API },
];

/// A request to the coordinator. It is repeated until it succeeds.
enum TxnRequest {
    Add(Vec<usize>),
    End,
}

/// The transactions of one producer.
pub struct TransactionManager {
    pub id: String,
    pub link: BrokerLink,
    /// The APIs, with the versions that suit the cluster's transaction version.
    pub apis: &'static [Api],
    adds_partitions: bool,
    requests_max: u32,
    /// How many Produce requests with new batches the open transaction has.
    pub requests: u32,
    added: BTreeSet<usize>,
    wanted: BTreeSet<usize>,
    /// The request that is not settled, and when it was first made.
    pending: Option<(TxnRequest, Nanos)>,
    retry_at: Nanos,
}

impl TransactionManager {
    /// Connects to the coordinator of `id`, and gets the producer's identity from it.
    pub fn open(
        cx: &WorkerContext<'_>,
        token: Token,
        id: String,
        requests_max: u32,
    ) -> Result<(TransactionManager, ProducerIdentity), Error> {
        let target = DialTarget::Coordinator { key_type: KEY_TRANSACTION, key: id.clone() };
        let (identity, control) = retry(cx.options.timeout(), || {
            let mut control = target.connect(cx.cluster)?;
            Ok((control.init_producer_id(Some(&id))?, control))
        })?;
        let adds_partitions = control.feature("transaction.version") < 2;
        let apis = if adds_partitions { OLDER_APIS } else { &[produce::API, end::API] };
        let mut link = BrokerLink::new(token, target, apis);
        link.attach(cx, control)?;
        let transactions = TransactionManager {
            id,
            link,
            apis,
            adds_partitions,
            requests_max,
            requests: 0,
            added: BTreeSet::new(),
            wanted: BTreeSet::new(),
            pending: None,
            retry_at: 0,
        };
        Ok((transactions, identity))
    }

    /// Whether a new batch may go to `partition` now. If it has to be added first, that is noted.
    pub fn allows(&mut self, partition: usize) -> bool {
        if self.pending.is_some() || self.requests >= self.requests_max {
            return false;
        }
        let is_missing = self.adds_partitions && !self.added.contains(&partition);
        self.wanted.extend(is_missing.then_some(partition));
        !is_missing
    }

    /// Whether a transaction has begun and is not committed.
    pub fn is_open(&self) -> bool {
        self.pending.is_some() || self.requests > 0 || !self.added.is_empty()
    }

    /// Sends what is due. `is_settled` says that every batch that was sent is acknowledged, and
    /// `is_last` that no further batch will follow.
    ///
    /// # Errors
    /// The pending request to the coordinator has timed out.
    pub fn step(
        &mut self,
        cx: &mut WorkerContext<'_>,
        identity: ProducerIdentity,
        is_settled: bool,
        is_last: bool,
    ) -> Result<(), Error> {
        self.link.take_loss();
        let wanted = std::mem::take(&mut self.wanted);
        let is_complete = self.requests >= self.requests_max || is_last;
        if is_complete && is_settled && self.is_open() {
            self.pending.get_or_insert((TxnRequest::End, cx.now));
        } else if !is_complete && !wanted.is_empty() {
            self.pending = Some((TxnRequest::Add(wanted.into_iter().collect()), cx.now));
        }
        let Some((request, since)) = &self.pending else { return Ok(()) };
        cx.check_timeout(*since, "the transaction coordinator did not answer")?;
        if cx.now < self.retry_at {
            cx.wake_at(self.retry_at);
        } else if self.link.waits_since().is_none() && self.link.can_send(cx) {
            send(cx, &mut self.link, self.id.clone(), identity, request);
        }
        self.link.flush(cx);
        Ok(())
    }

    /// Handles an event of the link. Returns the identity for the next transaction, if a commit has
    /// named one.
    pub fn receive(
        &mut self,
        cx: &mut WorkerContext<'_>,
        ready: SocketReadiness,
    ) -> Result<Option<ProducerIdentity>, Error> {
        let mut code = None;
        let mut next = None;
        self.link.receive(cx, ready, |_, sent, body| {
            if sent.api_key == end::API.key {
                let response = end::EndTxnResponse::read(sent.version, body)?;
                let identity =
                    ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch };
                code = Some(response.error_code);
                next = (identity.id >= 0).then_some(identity);
            } else {
                // If one partition fails, the others report OPERATION_NOT_ATTEMPTED.
                let errors = add::AddPartitionsToTxnResponse::read(sent.version, body)?.errors();
                let cause =
                    errors.into_iter().min_by_key(|it| *it == ErrorCode::OperationNotAttempted);
                code = Some(cause.unwrap_or(ErrorCode::None));
            }
            Ok(())
        })?;
        match (code, self.pending.take_if(|_| code == Some(ErrorCode::None))) {
            (_, Some((TxnRequest::Add(partitions), _))) => self.added.extend(partitions),
            (_, Some((TxnRequest::End, since))) => {
                cx.second.commit.arrived(cx.now, &DueTimes::at(since, 1), 0);
                self.requests = 0;
                self.added.clear();
                return Ok(next);
            }
            (Some(code), None) => {
                self.link.refused(cx, &format!("transaction {}", self.id), code)?;
                self.retry_at = cx.now + RETRY_PAUSE;
            }
            (None, None) => {}
        }
        Ok(None)
    }
}

fn send(
    cx: &WorkerContext<'_>,
    link: &mut BrokerLink,
    id: String,
    identity: ProducerIdentity,
    request: &TxnRequest,
) {
    let ProducerIdentity { id: producer_id, epoch: producer_epoch } = identity;
    let TxnRequest::Add(partitions) = request else {
        let request = end::EndTxnRequest {
            transactional_id: id,
            producer_id,
            producer_epoch,
            committed: true,
        };
        return link.send(cx.instant, &end::API, |version, out| request.write(version, out));
    };
    let topics = cx.cluster.by_topic(partitions, |it| *it).map(|(topic, own)| {
        let partitions = own.iter().map(|it| topic.index(*it)).collect();
        add::AddPartitionsToTxnTopic { name: topic.name.clone(), partitions }
    });
    let request = add::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id,
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: topics.collect(),
        ..Default::default()
    };
    link.send(cx.instant, &add::API, |version, out| request.write(version, out));
}
