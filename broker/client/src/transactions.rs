//! Finds the open transactions of partitions, and aborts those that hang (KIP-664).
//!
//! A transaction *hangs* in a partition if no coordinator will ever end it there. Readers with
//! `read_committed` then stand still at its first offset.
//!
//! Invariant: only a hanging transaction is aborted. Aborting a live one in a single partition
//! would break its atomicity.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_producers::{
    self, DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ringlog_wire::api::describe_transactions::{
    self, DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ringlog_wire::api::list_transactions::{
    self, ListTransactionsRequest, ListTransactionsResponse,
};
use ringlog_wire::api::write_txn_markers::{
    self, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use serde::Serialize;

use crate::error::{Error, ErrorKind, Result, check, check_topic};
use crate::handle::{Admin, PartitionKey, by_topic, name_of, wall_ms};

/// The most partitions, producers or transactional ids that one request names.
const PER_REQUEST_MAX: usize = 1000;

/// The default of `transaction.max.timeout.ms`. No live transaction is silent for longer.
pub const HANGS_AFTER_MS: i64 = 15 * 60_000;

/// A transaction that is open in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct OpenTransaction {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The transaction's first offset in the partition.
    pub start_offset: i64,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i32,
    /// The timestamp of the producer's last message there, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// The producer's transactional id, if a coordinator knows it and the user may describe it.
    pub transactional_id: Option<String>,
    /// Whether no coordinator has the partition in a transaction of this producer, and the producer
    /// has been silent there for the given time.
    pub is_hanging: bool,
    #[serde(skip)]
    coordinator_epoch: i32,
}

impl OpenTransaction {
    fn key(&self) -> (PartitionKey, i64) {
        ((self.topic.clone(), self.partition), self.start_offset)
    }

    fn is_part_of(&self, state: &TransactionState) -> bool {
        let mut topics = state.topics.iter();
        topics.any(|it| it.topic == self.topic && it.partitions.contains(&self.partition))
    }
}

impl Admin {
    /// The open transactions of one topic, or of all topics that the user may read. A transaction
    /// hangs only after `silent_ms` without a message. None is called hanging if the user may not
    /// see what all coordinators know. Partitions without a leader are left out.
    ///
    /// # Errors
    /// The topic does not exist, or a running broker does not answer.
    pub fn open_transactions(
        &mut self,
        topic: Option<&str>,
        silent_ms: i64,
    ) -> Result<Vec<OpenTransaction>> {
        self.retrying(|admin| {
            let topics = match topic {
                Some(name) => vec![admin.topic_metadata(name, false)?],
                None => admin.metadata(None)?,
            };
            let keys = topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| (name_of(topic).to_string(), it.partition_index))
            });
            let mut open = admin.open_in(keys.collect())?;
            let sees_all = match open.is_empty() {
                true => false,
                false => match admin.require_all_coordinators() {
                    Err(error) if error.kind == ErrorKind::NotAuthorized => false,
                    checked => checked.map(|()| true)?,
                },
            };
            let states = admin.states_of(open.iter().map(|it| it.producer_id).collect())?;
            // A transaction that has ended meanwhile is unknown to its coordinator too.
            let still_open = admin.open_in(open.iter().map(|it| it.key().0).collect())?;
            let still_open: BTreeSet<_> = still_open.iter().map(OpenTransaction::key).collect();
            open.retain(|it| still_open.contains(&it.key()));
            for it in &mut open {
                let state = states.get(&it.producer_id);
                it.transactional_id = state.map(|state| state.transactional_id.clone());
                it.is_hanging = sees_all
                    && !state.is_some_and(|state| it.is_part_of(state))
                    && wall_ms().saturating_sub(it.last_timestamp) >= silent_ms;
            }
            open.sort_by_key(OpenTransaction::key);
            Ok(open)
        })
    }

    /// Aborts the hanging transaction that begins at this offset of a partition. `silent_ms` is as
    /// for [`Admin::open_transactions`].
    ///
    /// # Errors
    /// No transaction begins there, or it does not hang. The user needs Alter on the cluster, and
    /// Describe on all transactional ids and on `__transaction_state`.
    pub fn abort_transaction(
        &mut self,
        (topic, partition, start_offset): (&str, i32, i64),
        silent_ms: i64,
    ) -> Result<()> {
        self.retrying(Admin::require_all_coordinators)?;
        let mut open = self.open_transactions(Some(topic), silent_ms)?.into_iter();
        let place = format!("offset {start_offset} of {topic}-{partition}");
        let found = open.find(|it| (it.partition, it.start_offset) == (partition, start_offset));
        let missing = || Error::not_found(format!("no open transaction begins at {place}"));
        let found = found.ok_or_else(missing)?;
        if !found.is_hanging {
            return Err(Error::refused(format!(
                "the transaction at {place} does not hang: its coordinator will end it, or its \
                 producer has written recently"
            )));
        }
        let partition_indexes = vec![partition];
        let marker = WritableTxnMarker {
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch as i16,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes }],
            coordinator_epoch: found.coordinator_epoch.max(0),
            transaction_version: 0,
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let response: WriteTxnMarkersResponse =
            self.call_at(self.leader(topic, partition)?, &write_txn_markers::API, &request)?;
        let topics = response.markers.iter().flat_map(|it| &it.topics);
        topics.flat_map(|it| &it.partitions).try_for_each(|it| check(it.error_code, &None))
    }

    /// Asks the leaders of these partitions for their open transactions.
    fn open_in(&mut self, keys: BTreeSet<PartitionKey>) -> Result<Vec<OpenTransaction>> {
        let mut by_leader = BTreeMap::<i32, Vec<&PartitionKey>>::new();
        for key in &keys {
            if let Ok(leader) = self.leader(&key.0, key.1) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        let mut open = Vec::new();
        for (leader, keys) in by_leader {
            for keys in keys.chunks(PER_REQUEST_MAX) {
                let topics = by_topic(keys.iter().map(|key| (&key.0, key.1)))
                    .map(|(name, partition_indexes)| TopicRequest { name, partition_indexes });
                let request = DescribeProducersRequest { topics: topics.collect() };
                open.extend(open_of(self.call_at(leader, &describe_producers::API, &request)?)?);
            }
        }
        Ok(open)
    }

    /// What the coordinators know about these producers, by producer id.
    fn states_of(&mut self, ids: BTreeSet<i64>) -> Result<BTreeMap<i64, TransactionState>> {
        let (ids, mut states) = (Vec::from_iter(ids), BTreeMap::new());
        for broker in self.brokers.keys().copied().collect::<Vec<_>>() {
            for ids in ids.chunks(PER_REQUEST_MAX) {
                let request = ListTransactionsRequest {
                    producer_id_filters: ids.into(),
                    ..Default::default()
                };
                let listed: ListTransactionsResponse =
                    self.call_at(broker, &list_transactions::API, &request)?;
                check(listed.error_code, &None)?;
                let names = listed.transaction_states.into_iter().map(|it| it.transactional_id);
                let request = DescribeTransactionsRequest { transactional_ids: names.collect() };
                let described: DescribeTransactionsResponse =
                    self.call_at(broker, &describe_transactions::API, &request)?;
                for state in described.transaction_states {
                    if state.error_code != ErrorCode::TransactionalIdNotFound {
                        check(state.error_code, &None)?;
                        states.insert(state.producer_id, state);
                    }
                }
            }
        }
        Ok(states)
    }

    /// Fails if a transaction coordinator is down, or hides transactional ids from this user. Those
    /// transactions would seem to hang.
    fn require_all_coordinators(&mut self) -> Result<()> {
        const STATE_TOPIC: &str = "__transaction_state";
        // Only a right on all ids covers this one. A broker checks the right before anything else.
        let transactional_ids = vec![format!("{}-probe", wall_ms())];
        let probe = DescribeTransactionsRequest { transactional_ids };
        let probed: DescribeTransactionsResponse =
            self.call(&describe_transactions::API, &probe)?;
        let topics = self.metadata(Some(&[STATE_TOPIC.into()]))?;
        let codes = probed.transaction_states.iter().map(|it| it.error_code);
        let refusals =
            [ErrorCode::TransactionalIdAuthorizationFailed, ErrorCode::TopicAuthorizationFailed];
        if codes.chain(topics.iter().map(|it| it.error_code)).any(|it| refusals.contains(&it)) {
            let why = format!("you need Describe on all transactional ids and on {STATE_TOPIC}");
            return Err(Error::new(ErrorKind::NotAuthorized, why));
        }
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|it| self.leader(STATE_TOPIC, it.partition_index).map(drop))
    }
}

fn open_of(response: DescribeProducersResponse) -> Result<Vec<OpenTransaction>> {
    let mut open = Vec::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            if partition.error_code != ErrorCode::TopicAuthorizationFailed {
                check_topic(&topic.name, partition.error_code, &partition.error_message)?;
            }
            let producers = partition.active_producers.iter();
            open.extend(producers.filter(|it| it.current_txn_start_offset >= 0).map(|it| {
                OpenTransaction {
                    topic: topic.name.clone(),
                    partition: partition.partition_index,
                    start_offset: it.current_txn_start_offset,
                    producer_id: it.producer_id,
                    producer_epoch: it.producer_epoch,
                    last_timestamp: it.last_timestamp,
                    transactional_id: None,
                    is_hanging: false,
                    coordinator_epoch: it.coordinator_epoch,
                }
            }));
        }
    }
    Ok(open)
}
