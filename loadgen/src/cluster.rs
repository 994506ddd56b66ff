//! The partition leaders of one topic, from Metadata; refreshed when leadership moves.
//!
//! These requests block. They run before the load starts and after errors, so they never pause an
//! error-free run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_client::{Security, requests};
use ringlog_wire::api;
use ringlog_wire::{ErrorCode, Uuid};

use api::create_topics::CreateTopicsResponse;
use api::metadata::MetadataResponse;

use crate::control::{CONTROL_TIMEOUT, Control, SETTLE_PAUSE, check};
use crate::error::Error;
use crate::options::{Common, Isolation};

/// The minimum interval between Metadata refreshes, however many connections fail at once.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(20);
/// How long a run retries at startup while the broker refuses connections.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of partitions of a new topic if `--partitions` is not given.
pub const PARTITIONS_DEFAULT: i32 = 4;

/// What Metadata says of one topic.
#[derive(Clone, Debug)]
pub struct Cluster {
    bootstrap: Vec<String>,
    security: Security,
    topic: String,
    topic_id: Uuid,
    leaders: Vec<i32>,
    brokers: BTreeMap<i32, String>,
    refreshed: Option<Instant>,
    /// Only the partitions whose index leaves this remainder when divided by `workers` are used.
    worker: usize,
    workers: usize,
}

impl Cluster {
    /// Asks for the topic, and creates it when it does not exist.
    pub fn open(common: &Common) -> Result<Cluster, Error> {
        Cluster::find(common, true)
    }

    /// Asks for a topic that must exist. A reader uses this, so that a mistyped name creates
    /// nothing.
    pub fn open_existing(common: &Common) -> Result<Cluster, Error> {
        Cluster::find(common, false)
    }

    fn find(common: &Common, may_create: bool) -> Result<Cluster, Error> {
        let bootstrap = common.bootstrap.split(',').map(|address| address.trim().to_owned());
        let mut cluster = Cluster {
            bootstrap: bootstrap.collect(),
            security: common.security.clone().unwrap_or_default(),
            topic: common.topic.clone(),
            topic_id: Uuid::ZERO,
            leaders: Vec::new(),
            brokers: BTreeMap::new(),
            refreshed: None,
            worker: 0,
            workers: 1,
        };
        let begun = Instant::now();
        let deadline = begun + common.timeout();
        let mut created = false;
        loop {
            let pending = match cluster.ask() {
                // The leaders of a new topic may not know their role yet.
                Ok(None) if created && cluster.ask_leaders().is_err() => {
                    ErrorCode::NotLeaderOrFollower
                }
                Ok(None) => return Ok(cluster),
                Ok(Some(ErrorCode::UnknownTopicOrPartition)) if !may_create => {
                    return Err(Error::Broker(format!(
                        "topic {} does not exist; check its name, or write to it first",
                        common.topic
                    )));
                }
                Ok(Some(ErrorCode::UnknownTopicOrPartition)) if !created => {
                    created = true;
                    cluster.create(common)?;
                    continue;
                }
                Ok(Some(code)) if code == ErrorCode::LeaderNotAvailable || created => code,
                Ok(Some(code)) => {
                    return Err(Error::Broker(format!("topic {}: {code}", common.topic)));
                }
                // The broker may have been started just now, and may not listen yet.
                Err(error) if error.is_refusal() && begun.elapsed() < START_TIMEOUT => {
                    std::thread::sleep(SETTLE_PAUSE);
                    continue;
                }
                Err(error) => return Err(error),
            };
            if Instant::now() > deadline {
                return Err(Error::Broker(format!(
                    "topic {} has no leaders after {} s: {pending}",
                    common.topic, common.timeout
                )));
            }
            std::thread::sleep(SETTLE_PAUSE);
        }
    }

    /// Checks that the leader of each partition tells its end offset.
    pub fn ask_leaders(&self) -> Result<(), Error> {
        let (latest, isolation) = (api::list_offsets::LATEST, Isolation::ReadUncommitted);
        for (leader, partitions) in self.by_leader() {
            self.connect(leader)?.offsets(&self.topic, &partitions, latest, isolation)?;
        }
        Ok(())
    }

    /// The topic's name.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The topic's id; zero when the broker does not know ids.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// How many partitions the topic has.
    pub fn partitions(&self) -> usize {
        self.leaders.len()
    }

    /// The same topic with only the partitions of worker `index` of `count`.
    pub fn share(&self, index: usize, count: usize) -> Result<Cluster, Error> {
        if self.partitions() < count {
            return Err(Error::Usage(format!(
                "--cores {count} needs at least {count} partitions to read, and {} has {}",
                self.topic,
                self.partitions()
            )));
        }
        Ok(Cluster { worker: index, workers: count, ..self.clone() })
    }

    /// The partitions of each leader, in the order of the leaders' ids.
    pub fn by_leader(&self) -> BTreeMap<i32, Vec<i32>> {
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        let all = self.leaders.iter().enumerate();
        for (partition, leader) in all.skip(self.worker).step_by(self.workers) {
            by_leader.entry(*leader).or_default().push(partition as i32);
        }
        by_leader
    }

    /// Opens a connection to a leader.
    pub fn connect(&self, leader: i32) -> Result<Control, Error> {
        match self.brokers.get(&leader) {
            Some(address) => self.connect_to(address),
            None => Err(Error::protocol(format!(
                "broker {leader} leads a partition of {} and is not among the brokers",
                self.topic
            ))),
        }
    }

    /// The common leader of these partitions, according to recent Metadata.
    ///
    /// A connection's partitions must keep one leader, because its prebuilt requests name them
    /// together. If they move to different leaders, the run fails.
    pub fn leader_of(&mut self, partitions: &[i32]) -> Result<i32, Error> {
        if self.refreshed.is_none_or(|at| at.elapsed() > REFRESH_INTERVAL) {
            let answer = self.ask();
            self.refreshed = Some(Instant::now());
            if let Some(code) = answer? {
                let error = std::io::Error::other(code.name());
                return Err(Error::io(format!("metadata of {}", self.topic), error));
            }
        }
        let leaders = || partitions.iter().filter_map(|&place| self.leaders.get(place as usize));
        match leaders().next() {
            Some(first) if leaders().all(|leader| leader == first) => Ok(*first),
            _ => Err(Error::Broker(format!(
                "partitions {partitions:?} of {} moved to different leaders; start again",
                self.topic
            ))),
        }
    }

    /// Refreshes the metadata from the first reachable broker. `Some` is a topic error, which may
    /// be temporary.
    fn ask(&mut self) -> Result<Option<ErrorCode>, Error> {
        let mut control = self.any()?;
        let request = requests::metadata(&[&self.topic], false);
        let answer: MetadataResponse = control.call(&api::metadata::API, &request)?;
        check(answer.error_code, || format!("Metadata at {}", control.peer()))?;
        let Some(topic) = answer.topics.first() else {
            return Err(Error::protocol(format!(
                "the Metadata response does not contain topic {}",
                self.topic
            )));
        };
        if !topic.error_code.is_none() {
            return Ok(Some(topic.error_code));
        }
        if !self.topic_id.is_zero() && self.topic_id != topic.topic_id {
            return Err(Error::Broker(format!(
                "topic {} was deleted and created again during the run",
                self.topic
            )));
        }
        let mut leaders = vec![-1; topic.partitions.len()];
        for partition in &topic.partitions {
            let place = usize::try_from(partition.partition_index).ok();
            match place.and_then(|place| leaders.get_mut(place)) {
                Some(leader) => *leader = partition.leader_id,
                None => {
                    return Err(Error::protocol(format!(
                        "Metadata of {}: partition {} of {}",
                        self.topic,
                        partition.partition_index,
                        topic.partitions.len()
                    )));
                }
            }
        }
        if leaders.is_empty() || leaders.contains(&-1) {
            return Ok(Some(ErrorCode::LeaderNotAvailable));
        }
        self.topic_id = topic.topic_id;
        self.leaders = leaders;
        let address = |broker: &api::metadata::MetadataResponseBroker| {
            (broker.node_id, format!("{}:{}", broker.host, broker.port))
        };
        self.brokers = answer.brokers.iter().map(address).collect();
        Ok(None)
    }

    fn create(&mut self, common: &Common) -> Result<(), Error> {
        let partitions = common.partitions.unwrap_or(PARTITIONS_DEFAULT);
        let mut request =
            requests::create_topic(&self.topic, partitions, common.replication_factor, []);
        request.timeout_ms = CONTROL_TIMEOUT.as_millis() as i32;
        let mut control = self.any()?;
        let answer: CreateTopicsResponse = control.call(&api::create_topics::API, &request)?;
        for topic in &answer.topics {
            // Another run may have created it since Metadata was asked.
            if !topic.error_code.is_none() && topic.error_code != ErrorCode::TopicAlreadyExists {
                return Err(Error::Broker(format!(
                    "create topic {}: {} {}",
                    topic.name,
                    topic.error_code,
                    topic.error_message.as_deref().unwrap_or_default()
                )));
            }
        }
        Ok(())
    }

    /// Opens a connection to the broker at `address`.
    pub fn connect_to(&self, address: &str) -> Result<Control, Error> {
        Control::connect(address, &self.security)
    }

    /// Opens a connection to the first broker that answers.
    pub fn any(&self) -> Result<Control, Error> {
        let mut last = None;
        for address in self.bootstrap.iter().chain(self.brokers.values()) {
            match self.connect_to(address) {
                Ok(control) => return Ok(control),
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| Error::Usage("--bootstrap-server: expected HOST:PORT".into())))
    }
}
