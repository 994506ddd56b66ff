//! Plans where the replicas of partitions should be. It weighs their number, their bytes and their
//! traffic. A broker with larger disks gets more bytes.
//!
//! Invariants of balancing:
//! - No partition uses fewer racks than before, and no broker gets more bytes than it has room for.
//! - A replica moves only to relieve or to fill a broker that is beyond the [`TOLERANCE`].

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::view::Partition;

/// By which part of its share a broker's load may differ before anything is moved for it.
const TOLERANCE: f64 = 0.03;
/// The bytes do not count while all partitions together have fewer than this.
pub const BYTES_MIN: f64 = 100e6;
/// The traffic does not count while all partitions together get fewer bytes per second than this.
const TRAFFIC_MIN: f64 = 1e6;
/// The part of a broker's disks that a plan leaves free.
const FREE_SHARE_MIN: f64 = 0.1;

/// The log directories of one broker that take new replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disks {
    pub total_bytes: f64,
    pub free_bytes: f64,
}

/// What is known about a cluster's load. Each list is empty, or has an entry for each partition.
#[derive(Debug, Default)]
pub struct Usage {
    /// The size of one replica.
    pub bytes: Vec<f64>,
    /// The bytes that are written in a second.
    pub traffic: Vec<f64>,
    /// By broker.
    pub disks: BTreeMap<i32, Disks>,
}

/// A number of replicas, their bytes, and their traffic.
type Weight = [f64; 3];
/// The position of the bytes in a [`Weight`].
const BYTES: usize = 1;

/// What the brokers carry, and which parts of the whole they should carry.
struct Loads {
    loads: BTreeMap<i32, Weight>,
    /// For each kind of weight, the shares of all brokers add up to 1.
    shares: BTreeMap<i32, Weight>,
    totals: Weight,
}

impl Loads {
    /// Adds up what each of the `carried` weights puts on its broker.
    fn new(shares: BTreeMap<i32, Weight>, carried: impl Iterator<Item = (i32, Weight)>) -> Loads {
        let loads = shares.keys().map(|id| (*id, Weight::default())).collect();
        let mut loads = Loads { loads, shares, totals: Weight::default() };
        carried.for_each(|(id, weight)| loads.add(id, weight, 1.0));
        loads
    }

    fn add(&mut self, id: i32, weight: Weight, sign: f64) {
        let Some(load) = self.loads.get_mut(&id) else { return };
        for kind in 0..weight.len() {
            load[kind] += sign * weight[kind];
            self.totals[kind] += sign * weight[kind];
        }
    }

    /// The kinds of weight that count.
    fn kinds(&self) -> impl Iterator<Item = usize> {
        (0..self.totals.len()).filter(|kind| self.totals[*kind] > 0.0)
    }

    /// A broker's load of one kind with `extra` more, as a multiple of its share.
    fn level(&self, id: i32, kind: usize, extra: f64) -> f64 {
        (self.loads[&id][kind] + extra) / (self.shares[&id][kind] * self.totals[kind])
    }

    /// How much more uneven the loads get if a broker takes `weight`, or gives it up with the
    /// `sign` -1. This is the change in the sum of the squared levels, each times its share.
    fn cost(&self, id: i32, weight: Weight, sign: f64) -> f64 {
        let of_kind = |kind: usize| {
            let [before, after] = [0.0, sign * weight[kind]].map(|it| self.level(id, kind, it));
            (after * after - before * before) * self.shares[&id][kind]
        };
        self.kinds().map(of_kind).sum()
    }

    /// Of the `moves` from one broker to another, makes the one that helps most, if any is needed.
    fn shift(&mut self, weight: Weight, moves: Vec<(i32, i32)>) -> Option<(i32, i32)> {
        let is_needed = |&(from, to): &(i32, i32)| {
            let is_beyond = |kind: usize| {
                let (over, under) =
                    (self.level(from, kind, 0.0) - 1.0, 1.0 - self.level(to, kind, 0.0));
                weight[kind] > 0.0 && over.max(under) > TOLERANCE
            };
            self.kinds().any(is_beyond)
        };
        let cost =
            |(from, to)| (self.cost(from, weight, -1.0) + self.cost(to, weight, 1.0), (from, to));
        let costs = moves.into_iter().filter(is_needed).map(cost);
        // A move must gain more than a rounding error, or two brokers could trade a replica
        // forever.
        let (_, (from, to)) =
            costs.min_by(|a, b| a.0.total_cmp(&b.0)).filter(|it| it.0 < -1e-13)?;
        self.add(from, weight, -1.0);
        self.add(to, weight, 1.0);
        Some((from, to))
    }
}

/// The target assignment of all partitions.
pub struct Plan<'a> {
    partitions: &'a [Partition],
    /// The weight of one replica of each partition.
    weights: Vec<Weight>,
    /// The replicas that each partition should have.
    targets: Vec<Vec<i32>>,
    /// The rack of each broker that may have replicas.
    racks: BTreeMap<i32, Option<String>>,
    /// What those brokers have in `targets`, except for those whose directories are all cordoned.
    replicas: Loads,
    /// The most bytes that a broker may have, if that is known.
    bytes_max: BTreeMap<i32, f64>,
}

impl<'a> Plan<'a> {
    /// A plan that changes nothing yet. `racks` has the brokers that may get replicas.
    pub fn new(
        partitions: &'a [Partition],
        racks: BTreeMap<i32, Option<String>>,
        usage: &Usage,
    ) -> Plan<'a> {
        let counted = |values: &[f64], sum_min: f64| match values.iter().sum::<f64>() >= sum_min {
            true => values.to_vec(),
            false => vec![0.0; partitions.len()],
        };
        let (bytes, traffic) =
            (counted(&usage.bytes, BYTES_MIN), counted(&usage.traffic, TRAFFIC_MIN));
        let weights: Vec<_> = bytes.into_iter().zip(traffic).map(|(a, b)| [1.0, a, b]).collect();

        let size = |id: &i32| usage.disks.get(id).map(|it| it.total_bytes);
        let open: Vec<i32> = racks.keys().copied().filter(|id| size(id) != Some(0.0)).collect();
        let (even, all_disks) =
            (1.0 / open.len() as f64, open.iter().map(size).sum::<Option<f64>>());
        let share = |id: &i32| size(id).zip(all_disks).map_or(even, |(own, all)| own / all);
        let shares = open.iter().map(|id| (*id, [even, share(id), even])).collect();
        let carried = partitions.iter().zip(&weights);
        let carried = carried.flat_map(|(it, weight)| it.replicas.iter().map(|id| (*id, *weight)));
        let replicas = Loads::new(shares, carried);

        let limit = |(id, disks): (&i32, &Disks)| {
            let room = (disks.free_bytes - FREE_SHARE_MIN * disks.total_bytes).max(0.0);
            Some((*id, replicas.loads.get(id)?[BYTES] + room))
        };
        let bytes_max = usage.disks.iter().filter_map(limit).collect();
        let targets = partitions.iter().map(|it| it.replicas.clone()).collect();
        Plan { partitions, weights, targets, racks, replicas, bytes_max }
    }

    /// The brokers that could take a further replica of a partition.
    fn takers(&self, at: usize) -> impl Iterator<Item = i32> {
        let has_room = move |id: &i32, load: &Weight| {
            self.bytes_max.get(id).is_none_or(|max| load[BYTES] + self.weights[at][BYTES] <= *max)
        };
        let free = self.replicas.loads.iter().filter(move |(id, _)| !self.targets[at].contains(id));
        free.filter(move |(id, load)| has_room(id, load)).map(|(id, _)| *id)
    }

    /// The best broker for a further replica of a partition: the least loaded one in a rack that
    /// the partition uses least. It is counted as having that replica.
    fn take_broker_for(&mut self, at: usize) -> Option<i32> {
        let rank = |id: i32| {
            let rack = self.racks.get(&id);
            let in_rack = self.targets[at].iter().filter(|it| self.racks.get(it) == rack).count();
            (in_rack, self.replicas.cost(id, self.weights[at], 1.0), id)
        };
        let ranks = self.takers(at).map(rank);
        let (.., id) = ranks.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)))?;
        self.replicas.add(id, self.weights[at], 1.0);
        Some(id)
    }

    /// The partitions, the heaviest first. The light ones can then even out what those leave.
    fn by_weight(&self) -> Vec<usize> {
        let totals = self.replicas.totals;
        let part =
            |at: usize| self.replicas.kinds().map(|it| self.weights[at][it] / totals[it]).sum();
        let mut order: Vec<(f64, usize)> =
            (0..self.targets.len()).map(|at| (part(at), at)).collect();
        order.sort_by(|a, b| b.0.total_cmp(&a.0));
        order.into_iter().map(|(_, at)| at).collect()
    }

    /// Adds replicas until each partition has `factor` of them, as far as there are brokers.
    ///
    /// # Errors
    /// The brokers that lack a replica have no room for it.
    pub fn replicate(&mut self, factor: impl Fn(&Partition) -> usize) -> Result<(), String> {
        for at in self.by_weight() {
            let partition = &self.partitions[at];
            while self.targets[at].len() < factor(partition).min(self.replicas.loads.len()) {
                let no_room =
                    || format!("no broker has room for a replica of {}", partition.name());
                let id = self.take_broker_for(at).ok_or_else(no_room)?;
                self.targets[at].push(id);
            }
        }
        Ok(())
    }

    /// Replaces the replicas of a broker, which must not be among those that may get replicas.
    pub fn evacuate(&mut self, broker: i32) -> Result<(), String> {
        for at in self.by_weight() {
            let Some(position) = self.targets[at].iter().position(|id| *id == broker) else {
                continue;
            };
            self.targets[at].remove(position);
            let replacement = self.take_broker_for(at).ok_or_else(|| {
                let (name, count) =
                    (self.partitions[at].name(), self.partitions[at].replicas.len());
                format!(
                    "{name} has {count} replicas, and the other running brokers are too \
                     few, too full or cordoned. Add a broker first"
                )
            })?;
            self.targets[at].insert(position, replacement);
        }
        Ok(())
    }

    fn rack_count(&self, replicas: &[i32]) -> usize {
        replicas.iter().map(|id| self.racks.get(id)).collect::<BTreeSet<_>>().len()
    }

    /// Moves replicas from brokers with much to brokers with little, until no move is needed.
    pub fn spread_replicas(&mut self) {
        let order = self.by_weight();
        // Every move lowers the sum of the squared levels, so the passes come to an end.
        while order.iter().filter(|at| self.move_one_replica(**at)).count() > 0 {}
    }

    fn move_one_replica(&mut self, at: usize) -> bool {
        let old = &self.targets[at];
        let moved = |from: i32, to: i32| -> Vec<i32> {
            old.iter().map(|id| if *id == from { to } else { *id }).collect()
        };
        let held = old.iter().filter(|id| self.replicas.loads.contains_key(id));
        let pairs = held.flat_map(|&from| self.takers(at).map(move |to| (from, to)));
        let racks = self.rack_count(old);
        let pairs =
            pairs.filter(|&(from, to)| self.rack_count(&moved(from, to)) >= racks).collect();
        let Some((from, to)) = self.replicas.shift(self.weights[at], pairs) else { return false };
        self.targets[at] = moved(from, to);
        true
    }

    /// Reorders replicas, so that all brokers are the preferred leaders of about as many partitions
    /// and as much traffic.
    pub fn spread_leaders(&mut self) {
        let order = self.by_weight();
        let weight = |at: usize| [1.0, 0.0, self.weights[at][2]];
        let shares =
            self.racks.keys().map(|id| (*id, [1.0 / self.racks.len() as f64; 3])).collect();
        let led = order.iter().filter_map(|at| Some((*self.targets[*at].first()?, weight(*at))));
        let mut leaders = Loads::new(shares, led);
        let mut lighten = |at: usize| {
            let replicas = &mut self.targets[at];
            let from = *replicas.first().filter(|id| self.racks.contains_key(id))?;
            let others = replicas[1..].iter().filter(|id| self.racks.contains_key(id));
            let (_, to) = leaders.shift(weight(at), others.map(|to| (from, *to)).collect())?;
            let position = replicas.iter().position(|id| *id == to)?;
            replicas.swap(0, position);
            Some(())
        };
        while order.iter().filter_map(|at| lighten(*at)).count() > 0 {}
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
        let mut plan = Plan::new(&partitions, racks(&["a", "b", "a", "b"]), &Usage::default());
        plan.spread_replicas();
        plan.spread_leaders();
        for id in 1..=4 {
            let leads = plan.targets.iter().filter(|it| it[0] == id).count();
            assert!(
                plan.replicas.loads[&id][0] == 30.0 && leads.abs_diff(15) <= 1,
                "broker {id} leads {leads}"
            );
        }
        assert!(plan.targets.iter().all(|it| plan.rack_count(it) == 2));
    }

    /// 200 partitions on brokers 1 to 3. Their sizes differ a hundredfold, and every tenth is busy.
    fn uneven() -> (Vec<Partition>, Usage) {
        let bytes = (0..200).map(|at| f64::from(1 + at * at % 101) * 1e7).collect();
        let traffic = (0..200).map(|at| if at % 10 == 3 { 1e6 } else { 1e4 }).collect();
        (on(&[1, 2, 3], 200), Usage { bytes, traffic, disks: BTreeMap::new() })
    }

    #[test]
    fn a_fourth_broker_gets_its_share_of_everything_and_nothing_else_moves() {
        let (mut partitions, usage) = uneven();
        let mut plan = Plan::new(&partitions, racks(&["a"; 4]), &usage);
        plan.spread_replicas();
        plan.spread_leaders();
        for id in 1..=4 {
            let levels = [0, 1, 2].map(|kind| plan.replicas.level(id, kind, 0.0));
            let leads = plan.targets.iter().filter(|it| it[0] == id).count();
            assert!(levels.iter().all(|it| (it - 1.0).abs() < 0.05), "broker {id}: {levels:?}");
            assert!(leads.abs_diff(50) <= 3, "broker {id} leads {leads}");
        }
        let targets = plan.targets;
        partitions.iter_mut().zip(targets).for_each(|(it, target)| it.replicas = target);
        let mut again = Plan::new(&partitions, racks(&["a"; 4]), &usage);
        again.spread_replicas();
        again.spread_leaders();
        assert_eq!(again.into_moves(), []);
    }

    #[test]
    fn disks_decide_how_many_bytes_a_broker_gets() {
        let (_, mut usage) = uneven();
        let (partitions, all) = (on(&[1], 200), usage.bytes.iter().sum::<f64>());
        let disks =
            |total: f64, free: f64| Disks { total_bytes: total * all, free_bytes: free * all };
        let (large, nearly_full, cordoned) = (disks(4.0, 4.0), disks(2.0, 0.21), disks(0.0, 0.0));
        usage.disks = (1..).zip([disks(2.0, 1.0), large, nearly_full, cordoned]).collect();
        let mut plan = Plan::new(&partitions, racks(&["a"; 4]), &usage);
        plan.spread_replicas();
        let [first, large, nearly_full] = [1, 2, 3].map(|id| plan.replicas.loads[&id][BYTES] / all);
        assert!(large > 1.5 * first && nearly_full <= 0.011, "{first} {large} {nearly_full}");
        assert!(plan.targets.iter().all(|it| !it.contains(&4)));
    }

    #[test]
    fn a_broker_is_emptied_only_if_the_others_can_take_its_replicas() {
        let partitions = on(&[1, 9, 2], 4);
        assert!(Plan::new(&partitions, racks(&["a", "a"]), &Usage::default()).evacuate(9).is_err());
        let mut plan = Plan::new(&partitions, racks(&["a", "a", "a", "b"]), &Usage::default());
        plan.evacuate(9).unwrap();
        assert!(plan.into_moves().iter().all(|(_, target)| *target == [1, 4, 2]));
    }

    #[test]
    fn a_single_nodes_partitions_get_more_replicas() {
        let partitions = on(&[1], 2);
        let mut plan = Plan::new(&partitions, racks(&["a"; 3]), &Usage::default());
        plan.replicate(|it| if it.index == 0 { 5 } else { 0 }).unwrap();
        assert_eq!(plan.into_moves(), [(&partitions[0], vec![1, 2, 3])]);
    }
}
