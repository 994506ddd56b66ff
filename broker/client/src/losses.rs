//! What the loss of any one broker, controller or rack would do to a cluster as it is now.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::words::{counted, size};

/// One thing that can fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// `broker 2`, `controller 5` or `rack a`.
    pub of: String,
    /// Why the cluster cannot lose it, in sentences. It is empty if the cluster can.
    pub problems: Vec<String>,
}

/// A running broker.
pub(crate) struct BrokerFacts {
    pub id: i32,
    pub rack: Option<String>,
    /// The bytes that its disks can still take, if that is known.
    pub room_bytes: Option<i64>,
}

pub(crate) struct PartitionFacts {
    /// `TOPIC-INDEX`.
    pub name: String,
    pub replicas: Vec<i32>,
    /// The replicas that are in sync and online.
    pub in_sync: Vec<i32>,
    /// The topic's `min.insync.replicas`.
    pub min_isr: usize,
    pub bytes: i64,
}

#[derive(Default)]
pub(crate) struct ClusterFacts {
    pub brokers: Vec<BrokerFacts>,
    pub partitions: Vec<PartitionFacts>,
    /// Whether each voter is reachable, by its id.
    pub voters: BTreeMap<i32, bool>,
}

impl ClusterFacts {
    /// The running brokers, the voters that are no brokers, and the racks if there are several.
    pub fn losses(&self) -> Vec<Loss> {
        let mut domains = Vec::new();
        let mut racks = BTreeMap::<&str, BTreeSet<i32>>::new();
        for broker in &self.brokers {
            domains.push((format!("broker {}", broker.id), BTreeSet::from([broker.id])));
            if let Some(rack) = &broker.rack {
                racks.entry(rack).or_default().insert(broker.id);
            }
        }
        for (&id, &is_reachable) in &self.voters {
            if is_reachable && self.brokers.iter().all(|broker| broker.id != id) {
                domains.push((format!("controller {id}"), BTreeSet::from([id])));
            }
        }
        if racks.len() > 1 {
            domains.extend(racks.into_iter().map(|(rack, ids)| (format!("rack {rack}"), ids)));
        }
        let losses = domains.into_iter().map(|(of, lost)| {
            let problems = [self.voter_problem(&lost), self.space_problem(&lost)];
            let mut all = self.partition_problems(&lost);
            all.extend(problems.into_iter().flatten());
            Loss { of, problems: all }
        });
        losses.collect()
    }

    fn partition_problems(&self, lost: &BTreeSet<i32>) -> Vec<String> {
        let mut offline = Vec::new();
        let mut read_only = Vec::new();
        for partition in &self.partitions {
            let left = partition.in_sync.iter().filter(|id| !lost.contains(id)).count();
            // A broker lowers the minimum to the number of replicas.
            let needed = partition.min_isr.min(partition.replicas.len());
            if left == partition.in_sync.len() {
                continue;
            } else if left == 0 {
                offline.push(partition.name.as_str());
            } else if left < needed {
                read_only.push(partition.name.as_str());
            }
        }
        let effects = [
            (offline, "would have no replica in sync"),
            (read_only, "would fall below min.insync.replicas"),
        ];
        let sentences = effects.into_iter().filter_map(|(names, effect)| match names[..] {
            [] => None,
            [name] => Some(format!("The partition {name} {effect}.")),
            [name, ..] => Some(format!("{} partitions {effect}, such as {name}.", names.len())),
        });
        sentences.collect()
    }

    fn voter_problem(&self, lost: &BTreeSet<i32>) -> Option<String> {
        let reachable = self.voters.iter().filter(|(_, is_reachable)| **is_reachable);
        let left = reachable.clone().filter(|(id, _)| !lost.contains(id)).count();
        (left < reachable.count() && 2 * left <= self.voters.len()).then(|| {
            let voters = counted(self.voters.len(), "voter", "voters");
            format!("The quorum would have {left} of its {voters}, which is no majority.")
        })
    }

    /// Whether the other brokers have room for new copies of the lost replicas. A partition that
    /// all of them have already gets no new copy.
    fn space_problem(&self, lost: &BTreeSet<i32>) -> Option<String> {
        let others = Vec::from_iter(self.brokers.iter().filter(|it| !lost.contains(&it.id)));
        let room = others.iter().map(|broker| broker.room_bytes).sum::<Option<i64>>()?;
        let mut needed = 0_i64;
        for partition in &self.partitions {
            let copies = partition.replicas.iter().filter(|id| lost.contains(id)).count();
            if copies > 0 {
                let takers = others.iter().filter(|it| !partition.replicas.contains(&it.id));
                needed += partition.bytes * copies.min(takers.count()) as i64;
            }
        }
        (needed > room).then(|| {
            format!(
                "New copies of its replicas would need {}, and the other brokers have room for {}.",
                size(needed),
                size(room)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four brokers in the racks a, a, b and c. Three of them vote, and have one partition.
    fn cluster() -> ClusterFacts {
        let broker = |(id, rack): (i32, &str)| BrokerFacts {
            id,
            rack: Some(rack.into()),
            room_bytes: Some(100),
        };
        let replicas = vec![1, 3, 4];
        let in_sync = replicas.clone();
        ClusterFacts {
            brokers: (1..).zip(["a", "a", "b", "c"]).map(broker).collect(),
            partitions: vec![PartitionFacts {
                name: "t-0".into(),
                replicas,
                in_sync,
                min_isr: 2,
                bytes: 50,
            }],
            voters: BTreeMap::from([(1, true), (3, true), (4, true)]),
        }
    }

    type Change = fn(&mut ClusterFacts);

    /// Each case has what cannot be lost, and some words of the first problem.
    #[rustfmt::skip]
    const CASES: &[(Change, &[&str], &str)] = &[
        (|_| {}, &[], ""),
        (|facts| facts.partitions[0].in_sync = vec![1, 3],
         &["broker 1", "broker 3", "rack a", "rack b"], "t-0 would fall below min.insync"),
        (|facts| facts.partitions[0].in_sync = vec![4], &["broker 4", "rack c"], "no replica"),
        (|facts| { facts.partitions[0].replicas[2] = 2; facts.partitions[0].in_sync[2] = 2 },
         &["rack a"], "below min.insync"),
        (|facts| _ = facts.voters.insert(4, false),
         &["broker 1", "broker 3", "rack a", "rack b"], "1 of its 3 voters"),
        (|facts| facts.voters = BTreeMap::from([(9, true)]), &["controller 9"], "0 of its 1"),
        (|facts| facts.partitions[0].bytes = 301,
         &["broker 1", "broker 3", "broker 4", "rack b", "rack c"], "need 301 B"),
        (|facts| { facts.partitions[0].bytes = 301; facts.brokers[1].room_bytes = None }, &[], ""),
    ];

    #[test]
    fn each_loss_is_judged_by_replicas_voters_and_space() {
        for (index, (change, names, words)) in CASES.iter().enumerate() {
            let mut facts = cluster();
            change(&mut facts);
            let mut losses = facts.losses();
            losses.retain(|loss| !loss.problems.is_empty());
            assert_eq!(Vec::from_iter(losses.iter().map(|it| &it.of)), *names, "case {index}");
            assert!(losses.first().is_none_or(|it| it.problems[0].contains(words)), "{losses:?}");
        }
    }
}
