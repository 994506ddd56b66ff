//! How much a cluster can still take: its disks and when they will be full, and what it can lose.

use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};
use serde::Serialize;

use crate::cluster::ClusterStatus;
use crate::error::{ErrorKind, Result, check};
use crate::forecast::{DAY_MS, GrowingReplica, Outlook, gain_after, outlook};
use crate::gaps::GapKind;
use crate::handle::Admin;
use crate::losses::{BrokerFacts, ClusterFacts, Loss, PartitionFacts};
use crate::view::describe_brokers;
use crate::words::counted;

/// A disk that will be full within this many days gets a warning.
const WARNING_DAYS: f64 = 7.0;

/// The disks of a cluster, and what it can lose.
#[derive(Clone, Debug, Serialize)]
pub struct Capacity {
    /// The log directories of the brokers that have answered.
    pub disks: Vec<Disk>,
    /// A sentence about each disk that will soon be full.
    pub warnings: Vec<String>,
    /// Each thing that can fail. It is `None` if too little is known to judge them.
    pub losses: Option<Vec<Loss>>,
}

/// A log directory.
#[derive(Clone, Debug, Serialize)]
pub struct Disk {
    /// The broker's id.
    pub broker: i32,
    /// The directory's path.
    pub path: String,
    /// Whether the broker cannot use it.
    pub is_offline: bool,
    /// Whether it takes no new replicas.
    pub is_cordoned: bool,
    /// The size of its volume, if the broker tells it.
    pub total_bytes: Option<i64>,
    /// The free space of its volume, if the broker tells it.
    pub free_bytes: Option<i64>,
    /// The number of its replicas.
    pub replicas: usize,
    /// What its replicas have gained in an average second of late, before retention.
    pub written_bytes_per_second: Option<i64>,
    /// What they will gain in the next 24 hours at that rate, after retention. It may be negative.
    pub growth_bytes_per_day: Option<i64>,
    /// When it will be full.
    #[serde(flatten)]
    pub outlook: Outlook,
}

/// A replica in a log directory.
#[derive(Clone, Debug, Serialize)]
pub struct DiskReplica {
    /// The broker's id.
    pub broker: i32,
    /// The directory's path.
    pub path: String,
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The size of its log.
    pub size_bytes: i64,
    /// Whether it is the copy that a move between the broker's directories is making.
    pub is_arriving: bool,
}

/// The directories of each broker that has answered.
type LogDirs = BTreeMap<i32, Vec<DescribeLogDirsResult>>;

fn if_known(bytes: i64) -> Option<i64> {
    (bytes >= 0).then_some(bytes)
}

impl Disk {
    fn of(broker: i32, dir: &DescribeLogDirsResult) -> Disk {
        let replicas = dir.topics.iter().flat_map(|topic| &topic.partitions);
        let replicas = Vec::from_iter(replicas.map(|replica| GrowingReplica {
            bytes: replica.partition_size as f64,
            growth: replica.growth.clone(),
        }));
        // Only a broker that tells the room tells the growth.
        let room = if_known(dir.producer_bytes);
        let written: f64 = replicas.iter().map(|replica| replica.growth.bytes_per_second).sum();
        Disk {
            broker,
            path: dir.log_dir.clone(),
            is_offline: !dir.error_code.is_none(),
            is_cordoned: dir.is_cordoned,
            total_bytes: if_known(dir.total_bytes),
            free_bytes: if_known(dir.usable_bytes),
            replicas: replicas.len(),
            written_bytes_per_second: room.map(|_| written as i64),
            growth_bytes_per_day: room.map(|_| gain_after(&replicas, DAY_MS) as i64),
            outlook: room.map_or(Outlook::Unknown, |room| outlook(&replicas, room as f64)),
        }
    }

    fn warning(&self) -> Option<String> {
        let Outlook::Fills(days) = self.outlook else { return None };
        // The broker's own /health speaks of a disk that is full already.
        (days > 0.0 && days < WARNING_DAYS).then(|| {
            format!(
                "At the present rate, the disk {} of broker {} is full in {}. Lower a retention, \
                 set quotas or add space. `ringlog top` shows who writes.",
                self.path, self.broker, self.outlook
            )
        })
    }
}

impl std::fmt::Display for Outlook {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Outlook::Fills(days) = *self else {
            return out.write_str(if *self == Outlook::Lasts { "never" } else { "-" });
        };
        let text = match (days * DAY_MS / 60_000.0).ceil() as i64 {
            0 => "now".into(),
            minutes @ ..120 => counted(minutes, "minute", "minutes"),
            minutes @ ..2880 => format!("{} hours", minutes / 60),
            minutes => format!("{} days", minutes / 1440),
        };
        out.write_str(&text)
    }
}

impl Admin {
    /// The capacity of the cluster whose `status` was just read.
    ///
    /// # Errors
    /// No broker answers, or the user lacks Describe on the cluster.
    pub fn capacity(&mut self, status: &ClusterStatus) -> Result<Capacity> {
        let dirs = self.log_dirs(true)?;
        self.note_stopped(status.brokers.iter().filter(|it| it.is_fenced).map(|it| it.id));
        let mut disks = Vec::new();
        for (broker, dirs) in &dirs {
            disks.extend(dirs.iter().map(|dir| Disk::of(*broker, dir)));
        }
        let warnings = disks.iter().filter_map(Disk::warning).collect();
        let losses = self.facts(status, &dirs)?.map(|facts| facts.losses());
        Ok(Capacity { disks, warnings, losses })
    }

    /// The disks and the replicas of one broker, or of all that run. The replicas are sorted by
    /// broker, directory, topic and partition.
    ///
    /// # Errors
    /// As for [`Admin::capacity`], or the one broker does not answer.
    pub fn disks(&mut self, only: Option<i32>) -> Result<(Vec<Disk>, Vec<DiskReplica>)> {
        let all = match only {
            Some(id) => {
                self.running_brokers()?;
                let request = DescribeLogDirsRequest { topics: None, include_growth: false };
                LogDirs::from([(id, checked(self.call_at(id, &describe_log_dirs::API, &request))?)])
            }
            None => {
                let brokers = self.with_any(describe_brokers)?.brokers;
                self.note_stopped(brokers.iter().filter(|it| it.is_fenced).map(|it| it.broker_id));
                self.log_dirs(false)?
            }
        };
        let mut disks = Vec::new();
        let mut replicas = Vec::new();
        for (broker, dirs) in all {
            for dir in &dirs {
                disks.push(Disk::of(broker, dir));
                for topic in &dir.topics {
                    replicas.extend(topic.partitions.iter().map(|replica| DiskReplica {
                        broker,
                        path: dir.log_dir.clone(),
                        topic: topic.name.clone(),
                        partition: replica.partition_index,
                        size_bytes: replica.partition_size,
                        is_arriving: replica.is_future_key,
                    }));
                }
            }
        }
        replicas
            .sort_by_cached_key(|it| (it.broker, it.path.clone(), it.topic.clone(), it.partition));
        Ok((disks, replicas))
    }

    fn note_stopped(&mut self, brokers: impl Iterator<Item = i32>) {
        for id in brokers {
            let text = format!("Broker {id} is not running, so its disks are not known.");
            self.gaps.note(GapKind::Disks(id), text);
        }
    }

    fn log_dirs(&mut self, include_growth: bool) -> Result<LogDirs> {
        let request = DescribeLogDirsRequest { topics: None, include_growth };
        let mut dirs = LogDirs::new();
        for (id, result) in self.ask_each(&describe_log_dirs::API, &request)? {
            match checked(result) {
                Ok(results) => _ = dirs.insert(id, results),
                Err(error) if error.kind == ErrorKind::NotAuthorized => return Err(error),
                Err(_) => {
                    let text = format!("Broker {id} has not answered, so its disks are not known.");
                    self.gaps.note(GapKind::Disks(id), text);
                }
            }
        }
        Ok(dirs)
    }

    /// All that decides what the cluster can lose, unless a part of it is stale or hidden.
    fn facts(&mut self, status: &ClusterStatus, dirs: &LogDirs) -> Result<Option<ClusterFacts>> {
        let running = status.brokers.iter().filter(|broker| !broker.is_fenced);
        let Some(quorum) = &status.quorum else { return Ok(None) };
        // The metadata does not know yet that a silent broker is lost.
        if running.clone().any(|broker| !dirs.contains_key(&broker.id)) {
            return Ok(None);
        }
        let mut sizes = BTreeMap::<(&str, i32), i64>::new();
        for topic in dirs.values().flatten().flat_map(|dir| &dir.topics) {
            for replica in &topic.partitions {
                let largest = sizes.entry((&topic.name, replica.partition_index)).or_default();
                *largest = replica.partition_size.max(*largest);
            }
        }
        let topics = self.layout(&[])?;
        let mut names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        // The disks also name the topics that the user may not describe.
        names.extend(sizes.keys().map(|(topic, _)| *topic));
        names.sort_unstable();
        names.dedup();
        let min_isrs = self.min_insync_replicas(&names)?;
        if min_isrs.len() < names.len() || topics.len() < names.len() {
            let text = "What the cluster can lose is not known. That needs Describe and \
                        DescribeConfigs on all topics, and no topic may change meanwhile.";
            self.gaps.note(GapKind::Rights, text);
            return Ok(None);
        }
        let mut facts = ClusterFacts::default();
        facts.voters.extend(quorum.voters.iter().map(|voter| (voter.id, voter.is_reachable)));
        facts.brokers.extend(running.map(|broker| BrokerFacts {
            id: broker.id,
            rack: broker.rack.clone(),
            room_bytes: room_in(&dirs[&broker.id]),
        }));
        for topic in topics {
            for mut partition in topic.partitions {
                partition.isr.retain(|id| !partition.offline_replicas.contains(id));
                facts.partitions.push(PartitionFacts {
                    name: format!("{}-{}", topic.name, partition.partition),
                    bytes: sizes.get(&(&topic.name, partition.partition)).copied().unwrap_or(0),
                    min_isr: min_isrs[&topic.name],
                    replicas: partition.replicas,
                    in_sync: partition.isr,
                });
            }
        }
        Ok(Some(facts))
    }
}

fn checked(result: Result<DescribeLogDirsResponse>) -> Result<Vec<DescribeLogDirsResult>> {
    let response = result?;
    let is_refused = response.error_code == ErrorCode::ClusterAuthorizationFailed;
    let why = is_refused.then(|| "the disks need the right Describe on the cluster".into());
    check(response.error_code, &why).map(|()| response.results)
}

/// The free bytes of the directories that take new replicas, if the broker tells them.
fn room_in(dirs: &[DescribeLogDirsResult]) -> Option<i64> {
    let open = dirs.iter().filter(|dir| dir.error_code.is_none() && !dir.is_cordoned);
    open.map(|dir| if_known(dir.producer_bytes).or(if_known(dir.usable_bytes))).sum()
}
