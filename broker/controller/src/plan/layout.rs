//! Where a plan has put the replicas so far, and what a change would do to each of its goals.
//!
//! Brokers and racks are named by their positions. One topic at a time is *selected*, and its
//! partitions are named by their positions too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use ringlog_metadata::cluster::balance::{
    AMPLE_BYTES, BalancingTask, DiskCapacity, FREE_SHARE_MIN, FREE_SHARE_WANTED,
};

use super::measures::{BalancingGoal, Cost, Weight, WeightKind};
use super::{BYTES_MIN, BrokerModel, PartitionModel, TopicModel};

/// Load moves between two brokers only if they differ by more than this part of a fair share.
const TOLERANCE: f64 = 0.05;
/// Two partitions trade brokers only if one has this many times the bytes or the traffic of the
/// other. Otherwise two copies would gain next to nothing.
const TRADE_RATIO_MIN: f64 = 1.5;
/// The traffic does not count while all partitions together get fewer bytes per second than this.
const TRAFFIC_MIN: f64 = 1e6;
/// A change must gain more than this rounding error, or two brokers could trade for ever.
const GAIN_MIN: f64 = 1e-13;
/// Judging a change takes about as long as this many comparisons of two brokers.
pub const JUDGING_WORK: u64 = 20;

/// Two brokers change places in one partition, or in two. If a partition has only one of them, that
/// replica moves. If it has both, only their order changes.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaSwap {
    from: usize,
    to: usize,
    partition: usize,
    partner: Option<usize>,
}

impl ReplicaSwap {
    fn partitions(self) -> impl Iterator<Item = usize> {
        std::iter::once(self.partition).chain(self.partner)
    }
}

/// No broker can take a replica that the task demands.
pub struct Unplaced {
    /// The id of the broker that the operator has chosen for it, if any.
    pub chosen: Option<i32>,
}

/// A broker in the plan.
#[derive(Default)]
struct PlannedBroker {
    id: i32,
    rack: usize,
    may_lead: bool,
    /// Whether it takes new replicas.
    is_open: bool,
    has_bucket: bool,
    /// What it has of the selected topic.
    replicas: f64,
    leaders: f64,
    /// What it has of all topics.
    carried: Weight,
    /// The inverse of its fair share, or 0 for a kind of weight that does not count.
    scale: Weight,
    /// The most bytes that it can carry without lacking room.
    bytes_wanted: f64,
    /// The most bytes that it may be given.
    bytes_max: f64,
    /// The bytes that leave it. They make no room in this round, because their moves may end last.
    leaving_bytes: f64,
}

impl PlannedBroker {
    /// The room that it would lack with these further bytes.
    fn shortage(&self, bytes: f64) -> f64 {
        (self.carried.bytes + bytes - self.bytes_wanted).max(0.0)
    }

    /// Whether it carries so much more of a kind of weight than `other` that a change is justified.
    fn exceeds(&self, other: &PlannedBroker, kind: WeightKind) -> bool {
        self.carried[kind] * self.scale[kind] - other.carried[kind] * other.scale[kind] > TOLERANCE
    }
}

/// A partition in the plan.
struct PlannedAssignment {
    current: Vec<usize>,
    target: Vec<usize>,
    /// Those of `current` that are not in sync.
    lagging: Vec<usize>,
    /// How many replicas it must have.
    factor: usize,
    bytes: f64,
    traffic: f64,
    is_fixed: bool,
    is_tiered: bool,
}

impl PlannedAssignment {
    fn position(&self, node: usize) -> Option<usize> {
        self.target.iter().position(|it| *it == node)
    }

    /// The weight of the replica at this position.
    fn weight(&self, position: Option<usize>) -> Weight {
        let stored =
            Weight { replicas: 1.0, bytes: self.bytes, traffic: self.traffic, ..Weight::default() };
        match position {
            Some(0) => Weight { leaders: 1.0, led_traffic: self.traffic, ..stored },
            Some(_) => stored,
            None => Weight::default(),
        }
    }

    /// Adds the partition to its brokers, or with the `sign` -1 takes it off them.
    fn count(&self, nodes: &mut [PlannedBroker], sign: f64) {
        for (position, node) in self.target.iter().enumerate() {
            let node = &mut nodes[*node];
            let weight = self.weight(Some(position));
            node.replicas += sign;
            node.leaders += sign * weight.leaders;
            node.carried.add(sign, weight);
        }
        for node in self.current.iter().filter(|it| !self.target.contains(it)) {
            nodes[*node].leaving_bytes += sign * self.bytes;
        }
    }

    fn may_go_to(&self, node: &PlannedBroker) -> bool {
        let fits = node.carried.bytes + self.bytes <= node.bytes_max;
        node.is_open && fits && (node.has_bucket || !self.is_tiered)
    }

    fn count_in_rack(&self, nodes: &[PlannedBroker], rack: usize) -> f64 {
        self.target.iter().filter(|it| nodes[**it].rack == rack).count() as f64
    }

    /// What it costs [`BalancingGoal::Racks`] if a replica goes from one rack to another.
    fn rack_cost(&self, nodes: &[PlannedBroker], from: usize, to: usize) -> f64 {
        if from == to {
            return 0.0;
        }
        pairs_cost(self.count_in_rack(nodes, from), self.count_in_rack(nodes, to), 1.0)
    }
}

/// How many more pairs there are within two groups after `moved` members have changed over.
fn pairs_cost(from: f64, to: f64, moved: f64) -> f64 {
    moved * (to - from + moved)
}

/// The brokers and the partitions of a plan.
pub struct ReplicaLayout {
    nodes: Vec<PlannedBroker>,
    racks: usize,
    /// The broker that is being decommissioned.
    leaving: Option<usize>,
    /// The replicas that the operator has chosen for the one partition that is not fixed.
    chosen: Option<Vec<usize>>,
    topics: Vec<Vec<PlannedAssignment>>,
    selected: usize,
    /// The inverse of the whole cluster's weight, or 0 for a kind that does not count.
    scale: Weight,
    /// Whether a good change was left out, because its space is free only after this round.
    pub has_postponed: bool,
    /// The effort so far, in comparisons of two brokers.
    pub work: u64,
}

impl ReplicaLayout {
    pub fn new(
        task: &BalancingTask,
        brokers: &[BrokerModel],
        topics: &[TopicModel],
    ) -> ReplicaLayout {
        let mut racks = BTreeMap::new();
        let mut nodes = Vec::new();
        for BrokerModel { id, rack, is_running, has_bucket, disks } in brokers {
            let new_rack = racks.len();
            let may_lead = *is_running && task.leaving() != Some(*id);
            nodes.push(PlannedBroker {
                id: *id,
                rack: *racks.entry(rack).or_insert(new_rack),
                may_lead,
                is_open: may_lead && disks.is_none_or(|it| it.total_bytes > 0),
                has_bucket: *has_bucket,
                ..PlannedBroker::default()
            });
        }
        let open = nodes.iter().filter(|it| it.is_open).count();
        let mut positions: BTreeMap<i32, usize> = nodes.iter().map(|it| it.id).zip(0..).collect();
        // A replica can be on a broker that is no longer registered. These share a further rack.
        let mut position = |id: &i32| {
            *positions.entry(*id).or_insert_with(|| {
                nodes.push(PlannedBroker {
                    id: *id,
                    rack: racks.len(),
                    ..PlannedBroker::default()
                });
                nodes.len() - 1
            })
        };
        let chosen = match task {
            BalancingTask::Move { to, .. } => Some(Vec::from_iter(to.iter().map(&mut position))),
            _ => None,
        };
        let mut assign = |topic: &TopicModel, it: &PartitionModel| {
            let current: Vec<usize> = it.replicas.iter().map(&mut position).collect();
            let is_concerned = task.concerns(&topic.name, it.index, &it.replicas);
            let factor = match task.chosen_count() {
                Some((_, count)) if is_concerned => count,
                _ => task.replicas_min(&topic.name).min(open).max(current.len()),
            };
            PlannedAssignment {
                factor,
                lagging: it.lagging.iter().map(&mut position).collect(),
                target: current.clone(),
                current,
                // An empty replica has to leave a full disk too, or it could take no writes.
                bytes: it.bytes.max(1) as f64,
                traffic: it.bytes_per_second.max(0) as f64,
                is_fixed: it.is_fixed || it.replicas.is_empty() || !is_concerned,
                is_tiered: topic.is_tiered,
            }
        };
        let of_topic =
            |topic: &TopicModel| topic.partitions.iter().map(|it| assign(topic, it)).collect();
        let topics: Vec<Vec<_>> = topics.iter().map(of_topic).collect();
        for it in topics.iter().flatten() {
            it.count(&mut nodes, 1.0);
        }
        let mut layout = ReplicaLayout {
            leaving: task.leaving().and_then(|id| positions.get(&id).copied()),
            chosen,
            nodes,
            racks: racks.len() + 1,
            topics,
            selected: 0,
            scale: Weight::default(),
            has_postponed: false,
            work: 0,
        };
        layout.set_shares(brokers);
        layout
    }

    /// Gives each broker its fair share and its limits. Larger disks get a larger share of bytes.
    fn set_shares(&mut self, brokers: &[BrokerModel]) {
        let sum =
            |of: fn(&PlannedAssignment) -> f64| self.topics.iter().flatten().map(of).sum::<f64>();
        let inverse = |counts: bool, total: f64| if counts { 1.0 / total } else { 0.0 };
        let bytes = sum(|it| it.bytes);
        let traffic = sum(|it| it.traffic);
        self.scale = Weight {
            replicas: 1.0 / sum(|it| it.factor as f64),
            bytes: inverse(bytes >= BYTES_MIN as f64, sum(|it| it.bytes * it.factor as f64)),
            traffic: inverse(traffic >= TRAFFIC_MIN, sum(|it| it.traffic * it.factor as f64)),
            leaders: 1.0 / sum(|_| 1.0),
            led_traffic: inverse(traffic >= TRAFFIC_MIN, traffic),
        };
        let size = |broker: &BrokerModel| broker.disks.map(|it| it.total_bytes as f64);
        let open = || brokers.iter().zip(&self.nodes).filter(|(_, node)| node.is_open);
        let all_disks: Option<f64> = open().map(|(broker, _)| size(broker)).sum();
        let open = open().count() as f64;
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let disks = brokers.get(at).and_then(|it| it.disks).filter(|_| node.is_open);
            node.scale.add(open, self.scale);
            if let Some((own, all)) = disks.zip(all_disks) {
                node.scale.bytes = self.scale.bytes * all / own.total_bytes as f64;
            }
            let limit = |free_share: f64| match disks {
                Some(DiskCapacity { total_bytes, free_bytes }) => {
                    let kept = (free_share * total_bytes as f64).min(bytes + AMPLE_BYTES as f64);
                    node.carried.bytes + free_bytes as f64 - kept.round()
                }
                None => f64::INFINITY,
            };
            node.bytes_wanted = limit(FREE_SHARE_WANTED);
            node.bytes_max = limit(FREE_SHARE_MIN);
        }
    }

    /// Selects a topic.
    pub fn select(&mut self, topic: usize) {
        self.selected = topic;
        self.work += self.nodes.len() as u64;
        for node in &mut self.nodes {
            node.replicas = 0.0;
            node.leaders = 0.0;
        }
        for it in &self.topics[topic] {
            for node in &it.target {
                self.nodes[*node].replicas += 1.0;
            }
            for node in it.target.iter().take(1) {
                self.nodes[*node].leaders += 1.0;
            }
        }
    }

    fn partition(&self, at: usize) -> &PlannedAssignment {
        &self.topics[self.selected][at]
    }

    fn edit(&mut self, at: usize, edit: impl FnOnce(&mut Vec<usize>)) {
        let it = &mut self.topics[self.selected][at];
        it.count(&mut self.nodes, -1.0);
        edit(&mut it.target);
        it.count(&mut self.nodes, 1.0);
    }

    /// Gives a partition the replicas that the operator has chosen. Or else replaces its replica on
    /// the leaving broker, and drops or adds replicas until it has their right number.
    pub fn place(&mut self, at: usize) -> Result<(), Unplaced> {
        if self.partition(at).is_fixed {
            return Ok(());
        }
        if let Some(chosen) = self.chosen.clone() {
            return self.place_on(at, chosen);
        }
        while self.partition(at).target.len() > self.partition(at).factor {
            let position = self.least_needed(at);
            self.edit(at, |target| _ = target.remove(position));
        }
        let vacated = self.leaving.and_then(|node| self.partition(at).position(node));
        if let Some(position) = vacated {
            self.edit(at, |target| _ = target.remove(position));
        }
        while self.partition(at).target.len() < self.partition(at).factor {
            self.work += JUDGING_WORK * self.nodes.len() as u64;
            let it = self.partition(at);
            let position = vacated.unwrap_or(it.target.len());
            let weight = it.weight(Some(position));
            let cost = |node: &PlannedBroker| Cost {
                racks: it.count_in_rack(&self.nodes, node.rack),
                free_space: node.shortage(it.bytes) - node.shortage(0.0),
                replicas: node.replicas,
                leaders: node.leaders * weight.leaders,
                load: WeightKind::STORED
                    .iter()
                    .map(|&kind| self.load_cost(node, kind, weight[kind]))
                    .sum(),
            };
            let takers = self.nodes.iter().enumerate();
            let takers = takers.filter(|(to, node)| !it.target.contains(to) && it.may_go_to(node));
            let to = cheapest(takers.map(|(to, node)| (cost(node), to)));
            let to = to.ok_or(Unplaced { chosen: None })?;
            self.edit(at, |target| target.insert(position, to));
        }
        Ok(())
    }

    fn place_on(&mut self, at: usize, chosen: Vec<usize>) -> Result<(), Unplaced> {
        let partition = self.partition(at);
        for node in chosen.iter().filter(|node| !partition.current.contains(node)) {
            let node = &self.nodes[*node];
            if !partition.may_go_to(node) {
                return Err(Unplaced { chosen: Some(node.id) });
            }
        }
        self.edit(at, |target| *target = chosen);
        Ok(())
    }

    /// The position of the replica that a partition can best do without.
    fn least_needed(&self, at: usize) -> usize {
        let partition = self.partition(at);
        let dispensability = |position: &usize| {
            let index = partition.target[*position];
            let node = &self.nodes[index];
            (
                partition.lagging.contains(&index),
                partition.count_in_rack(&self.nodes, node.rack) as usize,
                // Keeping the preferred leader saves an election, and keeps the leaders even.
                *position > 0,
                node.shortage(0.0) as u64,
                node.replicas as usize,
            )
        };
        (0..partition.target.len()).max_by_key(dispensability).expect("it has too many replicas")
    }

    /// The changes of one partition that may serve `goal`, or any goal if that is the load. This is
    /// where a plan spends its time, so it only compares, and leaves the judging to others.
    pub fn candidates(&mut self, partition: usize, goal: BalancingGoal) -> Vec<ReplicaSwap> {
        let it = &self.topics[self.selected][partition];
        let nodes = &self.nodes[..];
        let mut found = Vec::new();
        if it.is_fixed {
            return found;
        }
        let mut add = |from, to| found.push(ReplicaSwap { from, to, partition, partner: None });
        if goal >= BalancingGoal::Leaders {
            for to in &it.target[1..] {
                add(it.target[0], *to);
            }
        }
        let mut rack_costs = Vec::new();
        for &from in &it.target {
            let giver = &nodes[from];
            let is_crowded = giver.shortage(0.0) > 0.0;
            let may_give = match goal {
                BalancingGoal::Racks => it.count_in_rack(nodes, giver.rack) > 1.0,
                BalancingGoal::FreeSpace => is_crowded,
                // If others gave first, they would have to be refilled with further copies.
                BalancingGoal::Replicas => {
                    let has_more =
                        |it: &PlannedBroker| it.replicas > giver.replicas && it.rack == giver.rack;
                    giver.replicas > 1.0 && !nodes.iter().any(|it| it.is_open && has_more(it))
                }
                BalancingGoal::Leaders => false,
                BalancingGoal::Load => true,
            };
            if !may_give {
                continue;
            }
            self.work += (nodes.len() + self.racks) as u64;
            rack_costs.clear();
            rack_costs.extend((0..self.racks).map(|rack| it.rack_cost(nodes, giver.rack, rack)));
            for (to, taker) in nodes.iter().enumerate() {
                let surplus = giver.replicas - taker.replicas;
                let may_gain = if rack_costs[taker.rack] != 0.0 || goal == BalancingGoal::Racks {
                    rack_costs[taker.rack] < 0.0
                } else if is_crowded || surplus > 1.0 {
                    true
                } else {
                    goal == BalancingGoal::Load
                        && surplus == 1.0
                        && WeightKind::STORED.iter().any(|&kind| giver.exceeds(taker, kind))
                };
                if may_gain && !it.target.contains(&to) {
                    add(from, to);
                }
            }
        }
        found
    }

    /// The ways in which two partitions can trade brokers.
    pub fn trades(&self, partition: usize, partner: usize) -> impl Iterator<Item = ReplicaSwap> {
        let one = self.partition(partition);
        let other = self.partition(partner);
        let is_larger = one.bytes > TRADE_RATIO_MIN * other.bytes;
        let is_busier = one.traffic > TRADE_RATIO_MIN * other.traffic;
        let may_gain = move |it: &ReplicaSwap| {
            let exceeds = |kind| self.nodes[it.from].exceeds(&self.nodes[it.to], kind);
            is_larger && exceeds(WeightKind::Bytes)
                || is_busier
                    && (exceeds(WeightKind::Traffic)
                        || WeightKind::LED.iter().copied().any(exceeds))
        };
        let may_trade = (is_larger || is_busier) && !one.is_fixed && !other.is_fixed;
        let pairs = one.target.iter().zip(&other.target).take_while(move |_| may_trade);
        let partner = Some(partner);
        pairs.map(move |(&from, &to)| ReplicaSwap { from, to, partition, partner }).filter(may_gain)
    }

    /// Makes the best of the changes that serve `goal` or a higher one. Returns false if none does.
    pub fn make_best(&mut self, candidates: &[ReplicaSwap], goal: BalancingGoal) -> bool {
        self.work += JUDGING_WORK * candidates.len() as u64;
        let mut is_any_good = false;
        let good = candidates.iter().filter_map(|it| Some((self.judge(*it, goal)?, *it)));
        let good = good.inspect(|_| is_any_good = true);
        let best = cheapest(good.filter(|(_, it)| self.fits_in_round(*it)));
        match best {
            Some(best) => self.make(best),
            None => self.has_postponed |= is_any_good,
        }
        best.is_some()
    }

    fn make(&mut self, exchange: ReplicaSwap) {
        let ReplicaSwap { from, to, .. } = exchange;
        for at in exchange.partitions() {
            self.edit(at, |target| {
                for node in target.iter_mut().filter(|it| [from, to].contains(it)) {
                    *node = if *node == from { to } else { from };
                }
            });
        }
    }

    /// The cost of a change, if it is allowed and serves `goal` or a higher one.
    fn judge(&self, exchange: ReplicaSwap, goal: BalancingGoal) -> Option<Cost> {
        let from = &self.nodes[exchange.from];
        let to = &self.nodes[exchange.to];
        let mut flow = Weight::default();
        let mut racks = 0.0;
        let mut copies = false;
        for it in exchange.partitions().map(|at| self.partition(at)) {
            let given = it.weight(it.position(exchange.from));
            let taken = it.weight(it.position(exchange.to));
            flow.add(1.0, given);
            flow.add(-1.0, taken);
            if given.replicas != taken.replicas {
                let [giver, taker] = if given.replicas > 0.0 { [from, to] } else { [to, from] };
                let cost = it.rack_cost(&self.nodes, giver.rack, taker.rack);
                // No partition pays for the racks of another, and no broker for another's room.
                let is_harmless = cost == 0.0 && giver.is_open && taker.shortage(it.bytes) == 0.0;
                if !it.may_go_to(taker) || !(cost < 0.0 || is_harmless) {
                    return None;
                }
                racks += cost;
                copies = true;
            } else if !from.may_lead || !to.may_lead {
                return None;
            }
        }
        let mut load = 0.0;
        let mut is_uneven = false;
        for &kind in if copies { WeightKind::STORED } else { WeightKind::LED } {
            load += self.load_cost(from, kind, -flow[kind]) + self.load_cost(to, kind, flow[kind]);
            is_uneven |= flow[kind] > 0.0 && from.exceeds(to, kind);
        }
        let shortage = |bytes: f64| from.shortage(-bytes) + to.shortage(bytes);
        let cost = Cost {
            racks,
            free_space: shortage(flow.bytes) - shortage(0.0),
            replicas: pairs_cost(from.replicas, to.replicas, flow.replicas),
            leaders: pairs_cost(from.leaders, to.leaders, flow.leaders),
            load,
        };
        let (deciding, amount) = cost.deciding()?;
        // Leaders can be spread without copying, so they alone justify no copy.
        let lowest_reason = if copies { BalancingGoal::Replicas } else { BalancingGoal::Leaders };
        let is_justified = deciding <= lowest_reason.min(goal)
            || goal == BalancingGoal::Load && is_uneven && load < -GAIN_MIN;
        (amount < 0.0 && is_justified).then_some(cost)
    }

    /// What it costs [`BalancingGoal::Load`] if a broker gets this amount of a kind of weight.
    fn load_cost(&self, node: &PlannedBroker, kind: WeightKind, amount: f64) -> f64 {
        amount * (2.0 * node.carried[kind] + amount) * node.scale[kind] * self.scale[kind]
    }

    /// Whether the new replicas also fit beside those that are about to leave.
    fn fits_in_round(&self, exchange: ReplicaSwap) -> bool {
        let fits = |it: &PlannedAssignment, at: usize| {
            let node = &self.nodes[at];
            node.carried.bytes + node.leaving_bytes + it.bytes <= node.bytes_max
                || it.target.contains(&at)
                || it.current.contains(&at)
        };
        let mut partitions = exchange.partitions().map(|at| self.partition(at));
        partitions.all(|it| fits(it, exchange.from) && fits(it, exchange.to))
    }

    /// Passes a leadership of the selected topic along a chain of brokers, to one that leads at
    /// least two fewer than the first. That helps where those two share no partition. Returns false
    /// if there is no such chain, and then no order of the replicas would be more even.
    pub fn pass_leadership_on(&mut self) -> bool {
        let nodes = &self.nodes;
        let leading = || (0..nodes.len()).filter(|at| nodes[*at].may_lead);
        let fewest = leading().map(|at| nodes[at].leaders).fold(f64::INFINITY, f64::min);
        let mut starts = Vec::from_iter(leading().filter(|at| nodes[*at].leaders > fewest + 1.0));
        if starts.is_empty() {
            return false;
        }
        starts.sort_by_key(|at| Reverse(nodes[*at].leaders as u64));
        let partitions = &self.topics[self.selected];
        self.work += JUDGING_WORK * partitions.len() as u64;
        let mut led = vec![Vec::new(); nodes.len()];
        for (at, it) in partitions.iter().enumerate().filter(|(_, it)| !it.is_fixed) {
            led[it.target[0]].push(at);
        }
        // What a broker with more leaders has reached in vain is of no use to the later ones.
        let mut is_seen = vec![false; nodes.len()];
        let mut reached_by: Vec<Option<ReplicaSwap>> = vec![None; nodes.len()];
        for start in starts {
            let is_new = !std::mem::replace(&mut is_seen[start], true);
            let mut queue = VecDeque::from_iter(is_new.then_some(start));
            while let Some(from) = queue.pop_front() {
                if nodes[from].leaders + 1.0 < nodes[start].leaders {
                    let chain = std::iter::successors(reached_by[from], |it| reached_by[it.from]);
                    for it in chain {
                        self.make(it);
                    }
                    return true;
                }
                for &partition in &led[from] {
                    for &to in &partitions[partition].target {
                        if nodes[to].may_lead && !is_seen[to] {
                            is_seen[to] = true;
                            reached_by[to] =
                                Some(ReplicaSwap { from, to, partition, partner: None });
                            queue.push_back(to);
                        }
                    }
                }
            }
        }
        false
    }

    /// The node ids that each partition of a topic should have.
    pub fn targets(&self, topic: usize) -> impl Iterator<Item = Vec<i32>> {
        self.topics[topic].iter().map(|it| it.target.iter().map(|at| self.nodes[*at].id).collect())
    }

    /// How many partitions would be better spread over the racks with another open broker.
    pub fn uneven_partitions(&self) -> usize {
        let mut open = vec![Vec::new(); self.racks];
        for (at, node) in self.nodes.iter().enumerate().filter(|(_, it)| it.is_open) {
            open[node.rack].push(at);
        }
        let is_uneven = |it: &&PlannedAssignment| {
            let count = |rack| it.count_in_rack(&self.nodes, rack);
            let most = it.target.iter().map(|at| count(self.nodes[*at].rack)).fold(0.0, f64::max);
            let has_taker = |rack: usize| open[rack].iter().any(|at| !it.target.contains(at));
            most > 1.0 && (0..self.racks).any(|rack| count(rack) + 1.0 < most && has_taker(rack))
        };
        self.topics.iter().flatten().filter(is_uneven).count()
    }

    /// The ids of the brokers that lack room.
    pub fn crowded_brokers(&self) -> Vec<i32> {
        self.nodes.iter().filter(|it| it.shortage(0.0) > 0.0).map(|it| it.id).collect()
    }
}

fn cheapest<T>(choices: impl Iterator<Item = (Cost, T)>) -> Option<T> {
    choices.reduce(|best, it| if it.0 < best.0 { it } else { best }).map(|(_, choice)| choice)
}
