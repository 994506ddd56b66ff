//! The topics of a run and their leaders, which all workers share.
//!
//! The partitions of all topics are numbered consecutively, and the rest of this crate knows a
//! partition by that *number*. With one topic, it equals the partition's index.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard};

use ringlog_client::{SecurityConfig, requests};
use ringlog_client_core::{BrokerAddresses, Leaders, TopicNews, advertised_address};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::{ErrorCode, Uuid};

use crate::error::Error;
use crate::net::control::{ControlConnection, check};
use crate::options::{IsolationLevel, RunOptions};

pub mod topics;
pub mod watch;

/// The leader of a partition that has none.
pub const NO_LEADER: i32 = -1;

/// A topic of the run.
#[derive(Debug)]
pub struct RunTopic {
    pub name: String,
    /// The topic's id. It is zero if the broker does not know ids.
    pub id: Uuid,
    /// The numbers of its partitions.
    pub partitions: Range<usize>,
    pub replicas: usize,
}

impl RunTopic {
    /// Kafka's index of the partition with this number.
    pub fn index(&self, partition: usize) -> i32 {
        (partition - self.partitions.start) as i32
    }

    /// The number of the partition with this index, if the topic had it at the start.
    pub fn number(&self, index: i32) -> Option<usize> {
        self.partitions.clone().nth(usize::try_from(index).ok()?)
    }
}

/// What can change during a run.
#[derive(Debug, Default)]
pub struct LeaderView {
    /// The leader of each partition, by its number.
    pub leaders: Vec<i32>,
    /// What the brokers have told, from which `leaders` follows.
    told: Leaders,
    pub addresses: BrokerAddresses<String>,
    /// Why the run has to stop, if a watcher has found a reason.
    pub failure: Option<String>,
    /// How often workers have asked for new metadata.
    refreshes_wanted: u64,
    is_over: bool,
}

/// The brokers and topics of a run.
#[derive(Debug, Default)]
pub struct Cluster {
    pub security: SecurityConfig,
    pub topics: Vec<RunTopic>,
    by_name: HashMap<String, usize>,
    by_id: HashMap<Uuid, usize>,
    view: Mutex<LeaderView>,
    /// Wakes the watchers.
    wanted: Condvar,
    /// Counts the changes of leaders, so that workers can notice them without the lock.
    changes: AtomicU64,
}

impl Cluster {
    /// A cluster of which only the bootstrap addresses are known.
    pub fn new(options: &RunOptions) -> Cluster {
        let bootstrap = options.bootstrap_server.split(',').map(|address| address.trim().into());
        let addresses = BrokerAddresses::new(bootstrap.collect());
        Cluster {
            view: Mutex::new(LeaderView { addresses, ..LeaderView::default() }),
            security: options.command_config.clone().unwrap_or_default(),
            ..Cluster::default()
        }
    }

    /// Locks the changing part.
    pub fn view(&self) -> MutexGuard<'_, LeaderView> {
        self.view.lock().expect("a panic ends the process")
    }

    /// A number that grows whenever a leader changes.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Has the watchers ask for the leaders again. It does not wait for them.
    pub fn want_refresh(&self) {
        self.view().refreshes_wanted += 1;
        self.wanted.notify_all();
    }

    /// How many partitions all topics have together.
    pub fn partitions(&self) -> usize {
        self.topics.last().map_or(0, |topic| topic.partitions.end)
    }

    /// The topic of the partition with this number.
    pub fn topic_of(&self, partition: usize) -> &RunTopic {
        &self.topics[self.topics.partition_point(|topic| topic.partitions.end <= partition)]
    }

    /// The partition with this number, as Kafka writes it: `orders-3`.
    pub fn name_of(&self, partition: usize) -> String {
        let topic = self.topic_of(partition);
        format!("{}-{}", topic.name, topic.index(partition))
    }

    /// The topic that a response identifies by its `name` or, if that is empty, by its `id`.
    ///
    /// # Errors
    /// The topic is not one of the run's topics.
    pub fn find(&self, name: &str, id: Uuid) -> Result<&RunTopic, Error> {
        let found = if name.is_empty() { self.by_id.get(&id) } else { self.by_name.get(name) };
        found.map(|at| &self.topics[*at]).ok_or_else(|| Error::protocol("an unknown topic"))
    }

    /// Splits `items` into runs that belong to the same topic.
    pub fn by_topic<'a, T>(
        &'a self,
        mut items: &'a [T],
        partition_of: impl Fn(&T) -> usize + Clone,
    ) -> impl Iterator<Item = (&'a RunTopic, &'a [T])> + Clone {
        std::iter::from_fn(move || {
            let topic = self.topic_of(partition_of(items.first()?));
            let own = items.iter().take_while(|it| topic.partitions.contains(&partition_of(it)));
            Some((topic, items.split_off(..own.count())?))
        })
    }

    /// Opens a blocking connection to the broker with this id.
    ///
    /// # Errors
    /// The broker's address is not known, or connecting or logging in fails.
    pub fn connect(&self, broker: i32) -> Result<ControlConnection, Error> {
        let address = self.view().addresses.advertised().get(&broker).cloned();
        let unknown = || Error::Refused(format!("broker {broker}"), ErrorCode::LeaderNotAvailable);
        self.connect_to(&address.ok_or_else(unknown)?)
    }

    /// Opens a blocking connection to the broker at `address`.
    ///
    /// # Errors
    /// The broker cannot be reached, or it refuses ApiVersions or the login.
    pub fn connect_to(&self, address: &str) -> Result<ControlConnection, Error> {
        ControlConnection::connect(address, &self.security)
    }

    /// Opens a blocking connection to the first broker that answers. The next call begins with that
    /// broker, so that one which hangs costs only one timeout.
    ///
    /// # Errors
    /// No broker can be connected to. The error is that of the first one tried.
    pub fn connect_to_any(&self) -> Result<ControlConnection, Error> {
        let candidates = self.view().addresses.candidates();
        let (first, others) = candidates.split_first().expect("there is a bootstrap address");
        let another = |error| others.iter().find_map(|it| self.connect_to(it).ok()).ok_or(error);
        let control = self.connect_to(first).or_else(another)?;
        self.view().addresses.answered(control.peer().into());
        Ok(control)
    }

    /// Asks for the metadata of these topics, and notes the addresses of the brokers.
    ///
    /// # Errors
    /// The request fails, or the response has an error code.
    pub fn ask(
        &self,
        control: &mut ControlConnection,
        names: &[String],
    ) -> Result<MetadataResponse, Error> {
        let response: MetadataResponse =
            control.call(&metadata::API, &requests::metadata(names, false))?;
        check(response.error_code, || format!("Metadata at {}", control.peer()))?;
        let brokers = response.brokers.iter();
        let addresses =
            brokers.map(|it| (it.node_id, advertised_address(&it.host, it.port).to_string()));
        self.view().addresses.extend(addresses);
        Ok(response)
    }

    /// The ids of the brokers that are known.
    pub fn brokers(&self) -> Vec<i32> {
        self.view().addresses.advertised().keys().copied().collect()
    }

    /// Makes these topics the run's.
    fn adopt(&mut self, topics: &[metadata::MetadataResponseTopic]) {
        for topic in topics {
            let name = topic.name.clone().unwrap_or_default();
            let id = topic.topic_id;
            let partitions = self.partitions()..self.partitions() + topic.partitions.len();
            let replicas = topic.partitions.first().map_or(1, |it| it.replica_nodes.len());
            self.by_name.insert(name.clone(), self.topics.len());
            self.by_id.insert(id, self.topics.len());
            self.topics.push(RunTopic { name, id, partitions, replicas });
        }
        self.view().leaders = vec![NO_LEADER; self.partitions()];
    }

    /// Asks one broker for the leaders.
    fn refresh(&self, control: &mut ControlConnection) -> Result<(), Error> {
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        let response = self.ask(control, &names)?;
        let mut view = self.view();
        for told in response.topics.iter().filter(|told| told.error_code.is_none()) {
            let topic = self.find(told.name.as_deref().unwrap_or_default(), told.topic_id)?;
            if topic.id != told.topic_id {
                view.failure = Some(format!("topic {} was deleted and created again", topic.name));
                continue;
            }
            if view.told.update(told) != TopicNews::Unchanged {
                for number in topic.partitions.clone() {
                    let leader = view.told.get(&topic.name, topic.index(number));
                    view.leaders[number] = leader.map_or(NO_LEADER, |leader| leader.id);
                }
                self.changes.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Asks the leaders for the offset of each partition at a timestamp of ListOffsets.
    ///
    /// # Errors
    /// The error is temporary while a partition has no leader that knows its role.
    pub fn offsets(&self, timestamp: i64, isolation: IsolationLevel) -> Result<Vec<i64>, Error> {
        self.refresh(&mut self.connect_to_any()?)?;
        let mut by_leader = BTreeMap::<i32, Vec<usize>>::new();
        for (partition, leader) in self.view().leaders.iter().enumerate() {
            by_leader.entry(*leader).or_default().push(partition);
        }
        let mut offsets = vec![0; self.partitions()];
        for (leader, partitions) in by_leader {
            let mut control = self.connect(leader)?;
            for (topic, own) in self.by_topic(&partitions, |it| *it) {
                let indexes: Vec<i32> = own.iter().map(|it| topic.index(*it)).collect();
                let found = control.offsets(&topic.name, &indexes, timestamp, isolation)?;
                for it in own {
                    offsets[*it] = found[&topic.index(*it)];
                }
            }
        }
        Ok(offsets)
    }
}
