//! Plans where the replicas of partitions should be. It counts replicas, and not their bytes.
//!
//! Invariant: balancing never makes a partition use fewer racks than before.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::view::Partition;

/// The target assignment of all partitions.
pub struct Plan<'a> {
    partitions: &'a [Partition],
    /// The replicas that each partition should have.
    targets: Vec<Vec<i32>>,
    /// The rack of each broker that may get replicas.
    racks: BTreeMap<i32, Option<String>>,
    /// How many replicas each of those brokers has in `targets`.
    loads: BTreeMap<i32, usize>,
}

impl<'a> Plan<'a> {
    /// A plan that changes nothing yet. `racks` has the brokers that may get replicas.
    pub fn new(partitions: &'a [Partition], racks: BTreeMap<i32, Option<String>>) -> Plan<'a> {
        let targets: Vec<_> = partitions.iter().map(|it| it.replicas.clone()).collect();
        let load = |id: &i32| (*id, targets.iter().filter(|it| it.contains(id)).count());
        Plan { loads: racks.keys().map(load).collect(), partitions, targets, racks }
    }

    /// The best broker to join `replicas`: one in a rack that they use least, with the fewest
    /// replicas. It is counted as having one more.
    fn take_broker_for(&mut self, replicas: &[i32]) -> Option<i32> {
        let in_rack = |id: &i32| {
            replicas.iter().filter(|it| self.racks.get(it) == self.racks.get(id)).count()
        };
        let free = self.loads.iter().filter(|(id, _)| !replicas.contains(id));
        let (&id, _) = free.min_by_key(|(id, load)| (in_rack(id), **load))?;
        *self.loads.entry(id).or_default() += 1;
        Some(id)
    }

    /// Adds replicas until each partition has `factor` of them, as far as there are brokers.
    pub fn replicate(&mut self, factor: impl Fn(&Partition) -> usize) {
        for (at, partition) in self.partitions.iter().enumerate() {
            while self.targets[at].len() < factor(partition)
                && let Some(id) = self.take_broker_for(&self.targets[at].clone())
            {
                self.targets[at].push(id);
            }
        }
    }

    /// Replaces the replicas of a broker, which must not be among those that may get replicas.
    pub fn evacuate(&mut self, broker: i32) -> Result<(), String> {
        for (at, partition) in self.partitions.iter().enumerate() {
            let Some(position) = self.targets[at].iter().position(|id| *id == broker) else {
                continue;
            };
            self.targets[at].remove(position);
            let replacement = self.take_broker_for(&self.targets[at].clone()).ok_or_else(|| {
                let (name, count) = (partition.name(), partition.replicas.len());
                format!(
                    "{name} has {count} replicas, and the other running brokers are too \
                     few. Add a broker first"
                )
            })?;
            self.targets[at].insert(position, replacement);
        }
        Ok(())
    }

    fn rack_count(&self, replicas: &[i32]) -> usize {
        replicas.iter().map(|id| self.racks.get(id)).collect::<BTreeSet<_>>().len()
    }

    /// Moves replicas from brokers with many to brokers with few, until no move helps.
    pub fn spread_replicas(&mut self) {
        // Every move lowers the sum of the squares of the loads, so the passes come to an end.
        while (0..self.targets.len()).filter(|at| self.move_one_replica(*at)).count() > 0 {}
    }

    fn move_one_replica(&mut self, at: usize) -> bool {
        let old = &self.targets[at];
        let moved = |from: i32, to: i32| -> Vec<i32> {
            old.iter().map(|id| if *id == from { to } else { *id }).collect()
        };
        let loads = &self.loads;
        let (held, free): (Vec<i32>, Vec<i32>) = loads.keys().partition(|id| old.contains(id));
        let pairs = held.iter().flat_map(|&from| free.iter().map(move |&to| (from, to)));
        let best = pairs
            .filter(|(from, to)| loads[from] >= loads[to] + 2)
            .filter(|&(from, to)| self.rack_count(&moved(from, to)) >= self.rack_count(old))
            .max_by_key(|(from, to)| loads[from] - loads[to]);
        let Some((from, to)) = best else { return false };
        self.targets[at] = moved(from, to);
        *self.loads.entry(from).or_default() -= 1;
        *self.loads.entry(to).or_default() += 1;
        true
    }

    /// Reorders replicas so that all brokers are the preferred leader about equally often.
    pub fn spread_leaders(&mut self) {
        let count =
            |id: &i32| (*id, self.targets.iter().filter(|it| it.first() == Some(id)).count());
        let mut leaders: BTreeMap<i32, usize> = self.racks.keys().map(count).collect();
        let mut lighten = |replicas: &mut Vec<i32>| {
            let own = *leaders.get(replicas.first()?)?;
            let loads =
                replicas.iter().enumerate().filter_map(|(at, id)| Some((*leaders.get(id)?, at)));
            let (_, at) = loads.min().filter(|(load, _)| load + 2 <= own)?;
            *leaders.entry(replicas[0]).or_default() -= 1;
            *leaders.entry(replicas[at]).or_default() += 1;
            replicas.swap(0, at);
            Some(())
        };
        while self.targets.iter_mut().filter_map(&mut lighten).count() > 0 {}
    }

    /// The partitions that change, each with its new replicas.
    pub fn into_moves(self) -> Vec<(&'a Partition, Vec<i32>)> {
        self.partitions
            .iter()
            .zip(self.targets)
            .filter(|(it, target)| it.replicas != *target)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(replicas: &[i32], count: i32) -> Vec<Partition> {
        (0..count)
            .map(|index| Partition { index, replicas: replicas.into(), ..Default::default() })
            .collect()
    }

    fn racks(names: &[&str]) -> BTreeMap<i32, Option<String>> {
        (1..).zip(names.iter().map(|name| Some(name.to_string()))).collect()
    }

    #[test]
    fn new_brokers_get_their_share_without_costing_a_rack() {
        let partitions = on(&[1, 2], 60);
        let mut plan = Plan::new(&partitions, racks(&["a", "b", "a", "b"]));
        plan.spread_replicas();
        plan.spread_leaders();
        for id in 1..=4 {
            let leads = plan.targets.iter().filter(|it| it[0] == id).count();
            assert!(plan.loads[&id] == 30 && leads.abs_diff(15) <= 1, "broker {id} leads {leads}");
        }
        assert!(plan.targets.iter().all(|it| plan.rack_count(it) == 2));
    }

    #[test]
    fn a_broker_is_emptied_only_if_the_others_can_take_its_replicas() {
        let partitions = on(&[1, 9, 2], 4);
        assert!(Plan::new(&partitions, racks(&["a", "a"])).evacuate(9).is_err());
        let mut plan = Plan::new(&partitions, racks(&["a", "a", "a", "b"]));
        plan.evacuate(9).unwrap();
        assert!(plan.into_moves().iter().all(|(_, target)| *target == [1, 4, 2]));
    }

    #[test]
    fn a_single_nodes_partitions_get_more_replicas() {
        let partitions = on(&[1], 2);
        let mut plan = Plan::new(&partitions, racks(&["a"; 3]));
        plan.replicate(|it| if it.index == 0 { 5 } else { 0 });
        assert_eq!(plan.into_moves(), [(&partitions[0], vec![1, 2, 3])]);
    }
}
