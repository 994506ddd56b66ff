//! Finds the open transactions of partitions, and aborts those that hang (KIP-664).
//!
//! A transaction *hangs* in a partition if no coordinator will ever end it there. Readers with
//! `read_committed` then stand still at its first offset.
//!
//! Only the partition's leader judges that, because ACLs can hide a live transaction from a client.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_producers::{
    self, DescribeProducersRequest, DescribeProducersResponse, TopicRequest,
};
use ringlog_wire::api::list_transactions::{
    self, ListTransactionsRequest, ListTransactionsResponse,
};
use ringlog_wire::api::write_txn_markers::{
    self, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use serde::Serialize;

use crate::error::{Error, Result, check, check_topic};
use crate::handle::{Admin, PartitionKey, by_topic, name_of};

/// The most partitions, producers or transactional ids that one request names.
const PER_REQUEST_MAX: usize = 1000;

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
    /// Whether the partition's leader says that it hangs. An Apache broker does not say.
    pub is_hanging: Option<bool>,
    #[serde(skip)]
    coordinator_epoch: i32,
}

impl OpenTransaction {
    fn key(&self) -> (PartitionKey, i64) {
        ((self.topic.clone(), self.partition), self.start_offset)
    }
}

impl Admin {
    /// The open transactions of one topic, or of all topics that the user may read. Partitions
    /// without a leader are left out.
    ///
    /// # Errors
    /// The topic does not exist, or a running broker does not answer.
    pub fn open_transactions(&mut self, topic: Option<&str>) -> Result<Vec<OpenTransaction>> {
        self.retrying(|admin| {
            let topics = match topic {
                Some(name) => vec![admin.topic_metadata(name, false)?],
                None => admin.metadata(None)?,
            };
            let keys = topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| (name_of(topic).to_string(), it.partition_index))
            });
            let mut open = admin.open_in(keys.collect())?;
            let ids = admin.ids_of(open.iter().map(|it| it.producer_id).collect())?;
            for it in &mut open {
                it.transactional_id = ids.get(&it.producer_id).cloned();
            }
            open.sort_by_key(OpenTransaction::key);
            Ok(open)
        })
    }

    /// Asks a partition's leader to abort the transaction that begins at this offset.
    ///
    /// # Errors
    /// No transaction begins there, or the leader finds that the abort is not safe. The user needs
    /// Alter on the cluster.
    pub fn abort_transaction(
        &mut self,
        topic: &str,
        partition: i32,
        start_offset: i64,
    ) -> Result<()> {
        let mut open = self.open_transactions(Some(topic))?.into_iter();
        let place = format!("offset {start_offset} of {topic}-{partition}");
        let found = open.find(|it| (it.partition, it.start_offset) == (partition, start_offset));
        let missing = || Error::not_found(format!("no open transaction begins at {place}"));
        let found = found.ok_or_else(missing)?;
        let refused = |why| Err(Error::refused(format!("the transaction at {place} {why}")));
        if found.is_hanging.is_none() {
            return refused(
                "has a leader that would not check the abort: let a current Ringlog lead",
            );
        }
        let partition_indexes = vec![partition];
        let marker = WritableTxnMarker {
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch as i16,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes }],
            coordinator_epoch: found.coordinator_epoch.max(0),
            transaction_version: 0,
            sender: write_txn_markers::SENDER_OPERATOR,
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let response: WriteTxnMarkersResponse =
            self.call_at(self.leader(topic, partition)?, &write_txn_markers::API, &request)?;
        let topics = response.markers.iter().flat_map(|it| &it.topics);
        topics.flat_map(|it| &it.partitions).try_for_each(|it| match it.error_code {
            ErrorCode::ConcurrentTransactions => refused("may still be ended by its coordinator"),
            ErrorCode::InvalidTxnState => refused("has ended as its coordinator had decided"),
            ErrorCode::CoordinatorNotAvailable => refused("cannot be checked: a broker is missing"),
            code => check(code, &None),
        })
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

    /// The transactional ids of these producers, as far as the user may describe them.
    fn ids_of(&mut self, ids: BTreeSet<i64>) -> Result<BTreeMap<i64, String>> {
        let ids = Vec::from_iter(ids);
        let mut names = BTreeMap::new();
        for broker in self.brokers.keys().copied().collect::<Vec<_>>() {
            for ids in ids.chunks(PER_REQUEST_MAX) {
                let request = ListTransactionsRequest {
                    producer_id_filters: ids.into(),
                    ..Default::default()
                };
                let listed: ListTransactionsResponse =
                    self.call_at(broker, &list_transactions::API, &request)?;
                check(listed.error_code, &None)?;
                let listed = listed.transaction_states.into_iter();
                names.extend(listed.map(|it| (it.producer_id, it.transactional_id)));
            }
        }
        Ok(names)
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
                    is_hanging: (it.hanging >= 0).then_some(it.hanging > 0),
                    coordinator_epoch: it.coordinator_epoch,
                }
            }));
        }
    }
    Ok(open)
}
