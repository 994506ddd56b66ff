//! Plans where the replicas of partitions should be. It weighs their number, their bytes and their
//! traffic. A broker with larger disks gets more bytes.
//!
//! The commands `cluster balance` and `cluster decommission` use it, and so does the controller
//! when it balances by itself. A partition is named by its position in the list of a [`Plan`].
//!
//! Invariants of balancing:
//! - No partition uses fewer racks than before, and no broker gets more bytes than it has room for.
//! - A replica moves only to relieve or to fill a broker that is beyond the [`TOLERANCE`].

use std::collections::BTreeMap;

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
    /// The size of their volumes. It is 0 if the broker takes no new replicas.
    pub total_bytes: f64,
    /// The free space of their volumes.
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
/// The position of the traffic in a [`Weight`].
const TRAFFIC: usize = 2;

/// What one broker carries, and which part of the whole it should carry.
struct Load {
    carried: Weight,
    /// For each kind of weight, the shares of all brokers add up to 1.
    share: Weight,
}

/// What it means for a broker to take a weight, or to give it up.
struct Offer {
    id: i32,
    /// How much more uneven the loads get. This is the change in the sum of the squared levels,
    /// each times its share.
    cost: f64,
    /// Whether the broker is beyond the [`TOLERANCE`], in a way that the change remedies.
    is_needed: bool,
}

/// The loads of all brokers.
struct Loads {
    by_broker: BTreeMap<i32, Load>,
    totals: Weight,
}

impl Loads {
    /// Adds up what each of the `carried` weights puts on its broker.
    fn new(
        shares: impl Iterator<Item = (i32, Weight)>,
        carried: impl Iterator<Item = (i32, Weight)>,
    ) -> Loads {
        let empty = shares.map(|(id, share)| (id, Load { carried: Weight::default(), share }));
        let mut loads = Loads { by_broker: empty.collect(), totals: Weight::default() };
        carried.for_each(|(id, weight)| loads.add(id, weight, 1.0));
        loads
    }

    fn add(&mut self, id: i32, weight: Weight, sign: f64) {
        let Some(load) = self.by_broker.get_mut(&id) else { return };
        for (kind, amount) in weight.into_iter().enumerate() {
            load.carried[kind] += sign * amount;
            self.totals[kind] += sign * amount;
        }
    }

    /// The kinds of weight that count.
    fn kinds(&self) -> impl Iterator<Item = usize> {
        (0..self.totals.len()).filter(|kind| self.totals[*kind] > 0.0)
    }

    /// An amount of one kind on a broker, as a multiple of that broker's share.
    fn level(&self, load: &Load, kind: usize, amount: f64) -> f64 {
        amount / (load.share[kind] * self.totals[kind])
    }

    /// The offer of a broker to take `weight`, or with the `sign` -1 to give it up.
    fn offer(&self, id: i32, weight: Weight, sign: f64) -> Option<Offer> {
        let load = self.by_broker.get(&id)?;
        let mut offer = Offer { id, cost: 0.0, is_needed: false };
        for kind in self.kinds() {
            let before = self.level(load, kind, load.carried[kind]);
            let after = before + sign * self.level(load, kind, weight[kind]);
            offer.cost += (after * after - before * before) * load.share[kind];
            offer.is_needed |= weight[kind] > 0.0 && sign * (1.0 - before) > TOLERANCE;
        }
        Some(offer)
    }

    /// Moves `weight` from one of the `givers` to one of the `takers`, if such a move is needed and
    /// allowed. It chooses the pair that helps most.
    fn shift(
        &mut self,
        weight: Weight,
        (givers, takers): (&[i32], &[i32]),
        is_allowed: impl Fn(i32, i32) -> bool,
    ) -> Option<(i32, i32)> {
        let takers: Vec<_> = takers.iter().filter_map(|id| self.offer(*id, weight, 1.0)).collect();
        // A move must gain more than a rounding error, or two brokers could trade a replica
        // forever.
        let (mut best, mut lowest_cost) = (None, -1e-13);
        for from in givers.iter().filter_map(|id| self.offer(*id, weight, -1.0)) {
            for to in takers.iter().filter(|to| from.is_needed || to.is_needed) {
                if from.cost + to.cost < lowest_cost && is_allowed(from.id, to.id) {
                    (best, lowest_cost) = (Some((from.id, to.id)), from.cost + to.cost);
                }
            }
        }
        let (from, to) = best?;
        self.add(from, weight, -1.0);
        self.add(to, weight, 1.0);
        best
    }
}

/// How far [`Plan::spread`] has come. It goes over all partitions until a pass changes nothing,
/// first for their replicas and then for their leaders.
#[derive(Default)]
struct Progress {
    /// The position in [`Plan::order`] of the next partition.
    next: usize,
    has_changed: bool,
    /// What the brokers lead, once the replicas are spread.
    leaders: Option<Loads>,
}

/// The target assignment of all partitions.
pub struct Plan {
    /// The replicas that each partition has now.
    current: Vec<Vec<i32>>,
    /// The replicas that each partition should have.
    targets: Vec<Vec<i32>>,
    /// The weight of one replica of each partition.
    weights: Vec<Weight>,
    /// The partitions that may change, the heaviest first. The light ones can then even out what
    /// those leave.
    order: Vec<usize>,
    /// The rack of each broker that may have replicas.
    racks: BTreeMap<i32, Option<String>>,
    /// What those brokers have in `targets`, except for those whose directories are all cordoned.
    replicas: Loads,
    /// How many further bytes a broker may get, if that is known. A replica that leaves makes no
    /// room, because its move may be the last to end.
    room: BTreeMap<i32, f64>,
    progress: Progress,
}

impl Plan {
    /// A plan that changes nothing yet. `current` has the replicas of each partition, and `racks`
    /// has the brokers that may get replicas.
    pub fn new(
        current: Vec<Vec<i32>>,
        racks: BTreeMap<i32, Option<String>>,
        usage: &Usage,
    ) -> Plan {
        let counted = |values: &[f64], sum_min: f64| match values.iter().sum::<f64>() >= sum_min {
            true => values.to_vec(),
            false => vec![0.0; current.len()],
        };
        let (bytes, traffic) =
            (counted(&usage.bytes, BYTES_MIN), counted(&usage.traffic, TRAFFIC_MIN));
        let weights: Vec<_> = bytes.into_iter().zip(traffic).map(|(a, b)| [1.0, a, b]).collect();

        let size = |id: &i32| usage.disks.get(id).map(|it| it.total_bytes);
        let open: Vec<i32> = racks.keys().copied().filter(|id| size(id) != Some(0.0)).collect();
        let (even, all_disks) =
            (1.0 / open.len() as f64, open.iter().map(size).sum::<Option<f64>>());
        let share = |id: &i32| size(id).zip(all_disks).map_or(even, |(own, all)| own / all);
        let carried = current.iter().zip(&weights);
        let carried = carried.flat_map(|(ids, weight)| ids.iter().map(|id| (*id, *weight)));
        let replicas = Loads::new(open.iter().map(|id| (*id, [even, share(id), even])), carried);

        let room = |it: &Disks| (it.free_bytes - FREE_SHARE_MIN * it.total_bytes).max(0.0);
        let room = usage.disks.iter().map(|(id, disks)| (*id, room(disks))).collect();
        let part = |weight: &Weight| -> f64 {
            replicas.kinds().map(|kind| weight[kind] / replicas.totals[kind]).sum()
        };
        let mut order: Vec<(f64, usize)> = weights.iter().map(part).zip(0..).collect();
        order.sort_by(|a, b| b.0.total_cmp(&a.0));
        let order = order.into_iter().map(|(_, at)| at).collect();
        let (targets, progress) = (current.clone(), Progress::default());
        Plan { current, targets, weights, order, racks, replicas, room, progress }
    }

    /// Leaves the partitions as they are for which `is_fixed` is true. Their load still counts.
    pub fn fix(&mut self, is_fixed: impl Fn(usize) -> bool) {
        self.order.retain(|at| !is_fixed(*at));
    }

    /// The brokers that could take a further replica of a partition.
    fn takers(&self, at: usize) -> Vec<i32> {
        let may_take = |id: &i32| {
            let has_room = || self.room.get(id).is_none_or(|it| self.weights[at][BYTES] <= *it);
            !self.targets[at].contains(id) && (self.current[at].contains(id) || has_room())
        };
        self.replicas.by_broker.keys().copied().filter(may_take).collect()
    }

    /// Counts the copy of a partition against a broker's room, or with the `sign` -1 no longer.
    fn use_room(&mut self, at: usize, id: i32, sign: f64) {
        if let Some(room) = self.room.get_mut(&id).filter(|_| !self.current[at].contains(&id)) {
            *room -= sign * self.weights[at][BYTES];
        }
    }

    /// The best broker for a further replica of a partition: the least loaded one in a rack that
    /// the partition uses least. It is counted as having that replica.
    fn take_broker_for(&mut self, at: usize) -> Option<i32> {
        let rank = |id: i32| {
            let offer = self.replicas.offer(id, self.weights[at], 1.0)?;
            Some((count_in_rack_of(id, &self.targets[at], &self.racks), offer.cost, id))
        };
        let ranks = self.takers(at).into_iter().filter_map(rank);
        let (.., id) = ranks.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)))?;
        self.replicas.add(id, self.weights[at], 1.0);
        self.use_room(at, id, 1.0);
        Some(id)
    }

    /// Adds replicas until each partition has `factor` of them, as far as there are brokers.
    ///
    /// # Errors
    /// The partition for which no further broker has room.
    pub fn replicate(&mut self, factor: impl Fn(usize) -> usize) -> Result<(), usize> {
        for at in self.order.clone() {
            while self.targets[at].len() < factor(at).min(self.replicas.by_broker.len()) {
                let id = self.take_broker_for(at).ok_or(at)?;
                self.targets[at].push(id);
            }
        }
        Ok(())
    }

    /// Replaces the replicas of a broker, which must not be among those that may get replicas.
    ///
    /// # Errors
    /// The partition that no further broker can take.
    pub fn evacuate(&mut self, broker: i32) -> Result<(), usize> {
        for at in self.order.clone() {
            let Some(position) = self.targets[at].iter().position(|id| *id == broker) else {
                continue;
            };
            self.targets[at].remove(position);
            let replacement = self.take_broker_for(at).ok_or(at)?;
            self.targets[at].insert(position, replacement);
        }
        Ok(())
    }

    /// Moves replicas from brokers with much to brokers with little. Then it reorders them, so that
    /// all brokers are the preferred leaders of about as many partitions and as much traffic.
    ///
    /// A call looks at no more than `visits` partitions, each in a time that grows with the number
    /// of brokers. It returns true when the plan is complete, and has to be repeated until then.
    pub fn spread(&mut self, visits: usize) -> bool {
        // Every change lowers the sum of the squared levels, so the passes come to an end.
        for _ in 0..visits {
            if let Some(&at) = self.order.get(self.progress.next) {
                self.progress.next += 1;
                self.progress.has_changed |= match self.progress.leaders {
                    None => self.move_replica(at).is_some(),
                    Some(_) => self.move_leader(at).is_some(),
                };
            } else if std::mem::take(&mut self.progress.has_changed) {
                self.progress.next = 0;
            } else if self.progress.leaders.is_none() {
                (self.progress.next, self.progress.leaders) = (0, Some(self.leaders()));
            } else {
                return true;
            }
        }
        false
    }

    fn move_replica(&mut self, at: usize) -> Option<()> {
        let (takers, replicas, racks) = (self.takers(at), &self.targets[at], &self.racks);
        let keeps_racks = |from, to| {
            count_in_rack_of(from, replicas, racks) > 1
                || count_in_rack_of(to, replicas, racks) == 0
                || racks.get(&from) == racks.get(&to)
        };
        let (from, to) = self.replicas.shift(self.weights[at], (replicas, &takers), keeps_racks)?;
        self.use_room(at, from, -1.0);
        self.use_room(at, to, 1.0);
        self.targets[at].iter_mut().find(|id| **id == from).map(|id| *id = to)
    }

    /// What it means for a broker to lead a partition.
    fn leader_weight(&self, at: usize) -> Weight {
        [1.0, 0.0, self.weights[at][TRAFFIC]]
    }

    /// The partitions and the traffic of which each broker is the preferred leader.
    fn leaders(&self) -> Loads {
        let share = [1.0 / self.racks.len() as f64; 3];
        let led = |at: usize| Some((*self.targets[at].first()?, self.leader_weight(at)));
        let shares = self.racks.keys().map(|id| (*id, share));
        Loads::new(shares, (0..self.targets.len()).filter_map(led))
    }

    fn move_leader(&mut self, at: usize) -> Option<()> {
        let (weight, replicas) = (self.leader_weight(at), &mut self.targets[at]);
        let leaders = self.progress.leaders.as_mut()?;
        let (_, to) = leaders.shift(weight, replicas.split_at_checked(1)?, |_, _| true)?;
        replicas.iter().position(|id| *id == to).map(|position| replicas.swap(0, position))
    }

    /// The partitions that change, each with its new replicas.
    pub fn into_moves(self) -> Vec<(usize, Vec<i32>)> {
        let all = self.targets.into_iter().enumerate();
        all.filter(|(at, target)| self.current[*at] != *target).collect()
    }
}

/// How many of the `replicas` are in the rack of the broker `id`.
fn count_in_rack_of(id: i32, replicas: &[i32], racks: &BTreeMap<i32, Option<String>>) -> usize {
    replicas.iter().filter(|it| racks.get(it) == racks.get(&id)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(replicas: &[i32], count: usize) -> Vec<Vec<i32>> {
        vec![replicas.into(); count]
    }

    fn racks(names: &[&str]) -> BTreeMap<i32, Option<String>> {
        (1..).zip(names.iter().map(|name| Some(name.to_string()))).collect()
    }

    fn spread(current: Vec<Vec<i32>>, names: &[&str], usage: &Usage) -> Plan {
        let mut plan = Plan::new(current, racks(names), usage);
        while !plan.spread(7) {}
        plan
    }

    fn leads(plan: &Plan, id: i32) -> usize {
        plan.targets.iter().filter(|it| it[0] == id).count()
    }

    #[test]
    fn new_brokers_get_their_share_without_costing_a_rack() {
        let plan = spread(on(&[1, 2], 60), &["a", "b", "a", "b"], &Usage::default());
        for (id, load) in &plan.replicas.by_broker {
            let leads = leads(&plan, *id);
            assert!(load.carried[0] == 30.0 && leads.abs_diff(15) <= 1, "{id} leads {leads}");
        }
        assert!(plan.targets.iter().all(|it| plan.racks[&it[0]] != plan.racks[&it[1]]));
    }

    /// The usage of 200 partitions. Their sizes differ a hundredfold, and every tenth is busy.
    fn uneven() -> Usage {
        let bytes = (0..200).map(|at| f64::from(1 + at * at % 101) * 1e7).collect();
        let traffic = (0..200).map(|at| if at % 10 == 3 { 1e6 } else { 1e4 }).collect();
        Usage { bytes, traffic, disks: BTreeMap::new() }
    }

    #[test]
    fn a_fourth_broker_gets_its_share_of_everything_and_nothing_else_moves() {
        let plan = spread(on(&[1, 2, 3], 200), &["a"; 4], &uneven());
        for (id, load) in &plan.replicas.by_broker {
            let levels = [0, 1, 2].map(|kind| plan.replicas.level(load, kind, load.carried[kind]));
            assert!(levels.iter().all(|it| (it - 1.0).abs() < 0.05), "broker {id}: {levels:?}");
            assert!(leads(&plan, *id).abs_diff(50) <= 3, "{id} leads {}", leads(&plan, *id));
        }
        assert_eq!(spread(plan.targets, &["a"; 4], &uneven()).into_moves(), []);
    }

    #[test]
    fn disks_decide_how_many_bytes_a_broker_gets() {
        let mut usage = uneven();
        let all = usage.bytes.iter().sum::<f64>();
        let disks =
            |total: f64, free: f64| Disks { total_bytes: total * all, free_bytes: free * all };
        let (large, nearly_full, cordoned) = (disks(4.0, 4.0), disks(2.0, 0.21), disks(0.0, 0.0));
        usage.disks = (1..).zip([disks(2.0, 1.0), large, nearly_full, cordoned]).collect();
        let plan = spread(on(&[1], 200), &["a"; 4], &usage);
        let [first, large, nearly_full] =
            [1, 2, 3].map(|id| plan.replicas.by_broker[&id].carried[BYTES] / all);
        assert!(large > 1.5 * first && nearly_full <= 0.011, "{first} {large} {nearly_full}");
        assert!(plan.targets.iter().all(|it| !it.contains(&4)));
    }

    #[test]
    fn the_replicas_that_leave_a_broker_make_no_room_for_those_that_arrive() {
        let bytes: Vec<f64> = (0..104).map(|at| if at < 4 { 200e9 } else { 4e9 }).collect();
        let disks = |free_bytes| Disks { total_bytes: 1e12, free_bytes };
        let disks = BTreeMap::from([(1, disks(150e9)), (2, disks(600e9))]);
        let usage = Usage { bytes: bytes.clone(), traffic: Vec::new(), disks };
        let moves = spread([on(&[1], 4), on(&[2], 100)].concat(), &["a"; 2], &usage).into_moves();
        let arriving: f64 = moves.iter().filter(|it| it.1 == [1]).map(|it| bytes[it.0]).sum();
        assert!(arriving > 0.0 && arriving <= 50e9, "{arriving}");
    }

    #[test]
    fn a_broker_is_emptied_only_if_the_others_can_take_its_replicas() {
        let plan = |names| Plan::new(on(&[1, 9, 2], 4), racks(names), &Usage::default());
        assert_eq!(plan(&["a", "a"]).evacuate(9), Err(0));
        let mut plan = plan(&["a", "a", "a", "b"]);
        plan.evacuate(9).unwrap();
        assert!(plan.into_moves().iter().all(|(_, target)| *target == [1, 4, 2]));
    }

    #[test]
    fn a_single_nodes_partitions_get_more_replicas() {
        let mut plan = Plan::new(on(&[1], 2), racks(&["a"; 3]), &Usage::default());
        plan.replicate(|at| if at == 0 { 5 } else { 0 }).unwrap();
        assert_eq!(plan.into_moves(), [(0, vec![1, 2, 3])]);
    }
}
