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
use crate::gaps::GapKind;
use crate::handle::{Admin, PartitionKey, by_topic, name_of, or_empty};

/// The most partitions, producers or transactional ids that one request names.
const PER_REQUEST_MAX: usize = 1000;
/// The state of a transaction that its producer has not ended yet.
const ONGOING: &str = "Ongoing";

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

/// Whose open transaction it is. The optional facts need Describe on the transactional id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionOwner {
    pub producer_id: i64,
    pub transactional_id: Option<String>,
    /// When the transaction began by its coordinator's clock, in milliseconds since 1970.
    pub began_ms: Option<i64>,
    /// The age at which the coordinator aborts the transaction.
    pub timeout_ms: Option<i32>,
    pub is_hanging: bool,
}

/// A transactional id, and the broker that coordinates it.
struct CoordinatedId {
    transactional_id: String,
    coordinator: i32,
}

impl Admin {
    /// The open transactions of one topic, or of all topics that the user may read. Partitions
    /// without a leader that answers are left out, which is a [gap](crate::Gaps).
    ///
    /// # Errors
    /// The topic does not exist, or no broker answers.
    pub fn open_transactions(&mut self, topic: Option<&str>) -> Result<Vec<OpenTransaction>> {
        let text = "The transactions of a broker that does not answer are missing.";
        self.gathering((GapKind::Transactions, text), |admin| {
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
                it.transactional_id =
                    ids.get(&it.producer_id).map(|id| id.transactional_id.clone());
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
        let missing = || match self.gaps.get(GapKind::Transactions) {
            Some(gap) => Error::new(ErrorKind::Unavailable, gap),
            None => Error::not_found(format!("no open transaction begins at {place}")),
        };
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

    /// The owners of the transactions that begin at these offsets, in the topics that the user may
    /// read. The caller must have read the metadata of the topics.
    pub(crate) fn transaction_owners(
        &mut self,
        start_offsets: &BTreeMap<PartitionKey, i64>,
    ) -> Result<BTreeMap<PartitionKey, TransactionOwner>> {
        let mut open = self.open_in(start_offsets.keys().cloned().collect())?;
        open.retain(|found| start_offsets.get(&found.key().0) == Some(&found.start_offset));
        // Without its coordinator, a transaction still has a producer id.
        let producer_ids = open.iter().map(|found| found.producer_id).collect();
        let states = self.transaction_states(producer_ids).unwrap_or_default();
        let mut owners = BTreeMap::new();
        for found in open {
            let state = states.get(&found.producer_id);
            // The times of a transaction that hangs are lost. The state has those of a later one.
            let is_hanging = found.is_hanging == Some(true);
            let ongoing = state.filter(|state| state.transaction_state == ONGOING && !is_hanging);
            let owner = TransactionOwner {
                producer_id: found.producer_id,
                transactional_id: state.map(|state| state.transactional_id.clone()),
                began_ms: ongoing.map(|state| state.transaction_start_time_ms),
                timeout_ms: ongoing.map(|state| state.transaction_timeout_ms),
                is_hanging,
            };
            owners.insert((found.topic, found.partition), owner);
        }
        Ok(owners)
    }

    /// What the coordinators know of these producers, by producer id.
    fn transaction_states(
        &mut self,
        producer_ids: BTreeSet<i64>,
    ) -> Result<BTreeMap<i64, TransactionState>> {
        let mut by_coordinator = BTreeMap::<i32, Vec<String>>::new();
        for id in self.ids_of(producer_ids)?.into_values() {
            by_coordinator.entry(id.coordinator).or_default().push(id.transactional_id);
        }
        let mut states = BTreeMap::new();
        for (coordinator, ids) in by_coordinator {
            for ids in ids.chunks(PER_REQUEST_MAX) {
                let request = DescribeTransactionsRequest { transactional_ids: ids.into() };
                let response: DescribeTransactionsResponse =
                    self.call_at(coordinator, &describe_transactions::API, &request)?;
                for state in response.transaction_states {
                    if state.error_code.is_none() {
                        states.insert(state.producer_id, state);
                    }
                }
            }
        }
        Ok(states)
    }

    /// Asks the leaders of these partitions for their open transactions.
    fn open_in(&mut self, keys: BTreeSet<PartitionKey>) -> Result<Vec<OpenTransaction>> {
        let mut by_leader = BTreeMap::<i32, Vec<&PartitionKey>>::new();
        let mut leaderless = Vec::new();
        for key in &keys {
            match self.leader(&key.0, key.1) {
                Ok(leader) => by_leader.entry(leader).or_default().push(key),
                Err(_) => leaderless.push(key),
            }
        }
        let effect = "transactions that are open there are missing";
        self.gaps.note_partitions(GapKind::Transactions, &leaderless, effect);
        let mut open = Vec::new();
        for (leader, keys) in by_leader {
            for keys in keys.chunks(PER_REQUEST_MAX) {
                let topics = by_topic(keys.iter().map(|key| (&key.0, key.1)))
                    .map(|(name, partition_indexes)| TopicRequest { name, partition_indexes });
                let request = DescribeProducersRequest { topics: topics.collect() };
                let response = self.call_at(leader, &describe_producers::API, &request);
                let is_answered = response.is_ok();
                open.extend(open_of(or_empty(response)?)?);
                if !is_answered {
                    break;
                }
            }
        }
        Ok(open)
    }

    /// The transactional ids of these producers, as far as the user may describe them.
    fn ids_of(&mut self, ids: BTreeSet<i64>) -> Result<BTreeMap<i64, CoordinatedId>> {
        let ids = Vec::from_iter(ids);
        let mut names = BTreeMap::new();
        for broker in self.broker_ids() {
            for ids in ids.chunks(PER_REQUEST_MAX) {
                let request = ListTransactionsRequest {
                    producer_id_filters: ids.into(),
                    ..Default::default()
                };
                let listed: ListTransactionsResponse =
                    or_empty(self.call_at(broker, &list_transactions::API, &request))?;
                check(listed.error_code, &None)?;
                for state in listed.transaction_states {
                    let transactional_id = state.transactional_id.into();
                    let id = CoordinatedId { transactional_id, coordinator: broker };
                    names.insert(state.producer_id, id);
                }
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
