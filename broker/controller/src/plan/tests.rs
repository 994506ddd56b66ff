//! Plans for written and for random clusters. The measures here share no code with the planner.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::*;

const MB: i64 = 1_000_000;
const BALANCE: BalancingTask = BalancingTask::Balance { replicas: 0, min_isr: 0 };

/// The position of a broker is its id, and the name of a topic is its position.
#[derive(Clone)]
struct Cluster {
    brokers: Vec<BrokerModel>,
    topics: Vec<TopicModel>,
}

impl Cluster {
    /// A broker for each letter, which names its rack.
    fn new(racks: &str) -> Cluster {
        let broker = |(id, rack): (i32, char)| BrokerModel {
            id,
            rack: Some(rack.into()),
            is_running: true,
            has_bucket: true,
            disks: None,
        };
        Cluster { brokers: (0..).zip(racks.chars()).map(broker).collect(), topics: Vec::new() }
    }

    /// Adds a topic whose partitions go round the `first` brokers.
    fn add(&mut self, count: i32, factor: i32, first: i32) -> &mut [PartitionModel] {
        let start = self.topics.len() as i32 * count;
        let partition = |index| PartitionModel {
            index,
            replicas: (0..factor).map(|it| (start + index + it) % first).collect(),
            ..PartitionModel::default()
        };
        let partitions = (0..count).map(partition).collect();
        let name = self.topics.len().to_string();
        self.topics.push(TopicModel { name, is_tiered: false, partitions });
        &mut self.topics.last_mut().unwrap().partitions
    }

    fn set_disk(&mut self, id: i32, total_bytes: i64) {
        let free_bytes = total_bytes - self.bytes(id);
        self.brokers[id as usize].disks = Some(DiskCapacity { total_bytes, free_bytes });
    }

    fn ids(&self) -> std::ops::Range<i32> {
        0..self.brokers.len() as i32
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionModel> {
        self.topics.iter().flat_map(|it| &it.partitions)
    }

    fn bytes(&self, id: i32) -> i64 {
        self.partitions().filter(|it| it.replicas.contains(&id)).map(|it| it.bytes).sum()
    }

    /// How often each broker is among the `first` replicas of a topic's partitions.
    fn spread(&self, topic: &TopicModel, first: usize) -> Vec<usize> {
        let all = || topic.partitions.iter().flat_map(|it| it.replicas.iter().take(first));
        self.ids().map(|id| all().filter(|it| **it == id).count()).collect()
    }

    /// How many replicas a partition loses with each of its racks, the worst first.
    fn losses(&self, partition: &PartitionModel) -> Vec<usize> {
        let racks = partition.replicas.iter().map(|id| &self.brokers[*id as usize].rack);
        let count = |rack| racks.clone().filter(|it| *it == rack).count();
        let mut losses = Vec::from_iter(BTreeSet::from_iter(racks.clone()).into_iter().map(count));
        losses.sort_by_key(|it| Reverse(*it));
        losses
    }

    /// For each goal above the load, a figure for each partition, broker or topic. Less is better.
    fn measures(&self) -> [Vec<usize>; 4] {
        let squares = |counts: Vec<usize>| counts.iter().map(|it| it * it).sum();
        let missing = |it: DiskCapacity| (it.total_bytes / 5 - it.free_bytes).max(0) as usize;
        [
            self.partitions().map(|it| squares(self.losses(it))).collect(),
            self.brokers.iter().map(|it| it.disks.map_or(0, missing)).collect(),
            self.topics.iter().map(|it| squares(self.spread(it, usize::MAX))).collect(),
            self.topics.iter().map(|it| squares(self.spread(it, 1))).collect(),
        ]
    }

    fn plan(&self, task: BalancingTask) -> Result<ReassignmentRound, NoBroker> {
        ReassignmentPlanner::new(&task, &self.brokers, self.topics.clone()).complete()
    }

    /// Makes the moves in the worst order for the disks: all copies end before any replica leaves.
    fn apply(&mut self, moves: &[PartitionMove]) {
        let mut freed = Vec::new();
        for it in moves {
            let topic = &mut self.topics[it.topic.parse::<usize>().unwrap()];
            let partition = &mut topic.partitions[it.index as usize];
            assert!(!partition.is_fixed && BTreeSet::from_iter(&it.to).len() == it.to.len());
            partition.replicas.clone_from(&it.to);
            for id in it.added() {
                let broker = &mut self.brokers[id as usize];
                assert!(broker.is_running && (broker.has_bucket || !topic.is_tiered));
                if let Some(DiskCapacity { total_bytes, free_bytes }) = &mut broker.disks {
                    *free_bytes -= partition.bytes;
                    assert!(*total_bytes > 0 && *free_bytes >= *total_bytes / 10, "{id} is full");
                }
            }
            let left = it.from.iter().filter(|id| !it.to.contains(id));
            freed.extend(left.map(|id| (*id as usize, partition.bytes)));
        }
        for (id, bytes) in freed {
            if let Some(it) = &mut self.brokers[id].disks {
                it.free_bytes += bytes;
            }
        }
    }

    /// Carries out all rounds of a plan, and checks that a second plan is empty.
    fn run(&mut self, task: BalancingTask) -> Vec<ReassignmentRound> {
        let mut rounds = Vec::<ReassignmentRound>::new();
        while rounds.last().is_none_or(|it| !it.is_last) {
            assert!(rounds.len() < 10, "the rounds do not end");
            let round = self.plan(task.clone()).unwrap();
            self.apply(&round.moves);
            rounds.push(round);
        }
        assert_eq!(self.plan(task).unwrap().moves, [], "the second plan");
        rounds
    }
}

fn copies(rounds: &[ReassignmentRound]) -> usize {
    rounds.iter().flat_map(|it| &it.moves).flat_map(PartitionMove::added).count()
}

fn range(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn a_fourth_broker_gets_a_quarter_of_each_topic_with_the_fewest_copies() {
    for factor in 1..=3 {
        let mut cluster = Cluster::new("aaaa");
        (0..4).for_each(|_| _ = cluster.add(12, factor, 3));
        assert_eq!(copies(&cluster.run(BALANCE)), 12 * factor as usize);
        for topic in &cluster.topics {
            assert_eq!(cluster.spread(topic, 1), [3; 4]);
            assert_eq!(cluster.spread(topic, 3), [3 * factor as usize; 4]);
        }
    }
}

#[test]
fn two_replicas_in_each_of_two_racks_stay_so() {
    let mut cluster = Cluster::new("aabba");
    cluster.add(30, 4, 4);
    cluster.run(BALANCE);
    assert!(cluster.partitions().all(|it| cluster.losses(it) == [2, 2]));
    assert_eq!(cluster.spread(&cluster.topics[0], 4), [20, 20, 30, 30, 20]);
    assert_eq!(cluster.spread(&cluster.topics[0], 1), [6; 5]);
}

#[test]
fn a_topic_gets_the_rack_that_was_away_or_the_plan_says_that_it_cannot() {
    let mut cluster = Cluster::new("ababcc");
    cluster.add(600, 3, 6);
    cluster.run(BALANCE);
    cluster.add(4, 3, 4);
    let mut full = cluster.clone();
    cluster.run(BALANCE);
    assert!(cluster.partitions().all(|it| cluster.losses(it) == [1, 1, 1]));

    let disks = Some(DiskCapacity { total_bytes: 1000 * MB, free_bytes: 0 });
    for it in &mut full.brokers[4..] {
        it.disks = disks;
    }
    let round = full.plan(BALANCE).unwrap();
    assert_eq!((round.uneven_partitions, round.crowded_brokers), (4, vec![4, 5]));
}

/// Gives partitions sizes that differ a hundredfold, and makes every tenth busy.
fn make_uneven(partitions: &mut [PartitionModel]) {
    for (at, it) in (0..).zip(partitions) {
        it.bytes = (1 + at * at % 101) * 10 * MB;
        it.bytes_per_second = if at % 10 == 3 { MB } else { MB / 100 };
    }
}

#[test]
fn bytes_and_traffic_are_evened_out_within_an_even_topic() {
    let mut cluster = Cluster::new("aaaa");
    make_uneven(cluster.add(200, 3, 3));
    assert_eq!(copies(&cluster.run(BALANCE)), 150);
    let traffic = |id, first| -> i64 {
        let own = cluster.partitions().filter(|it| it.replicas[..first].contains(&id));
        own.map(|it| it.bytes_per_second).sum()
    };
    let loads = [0, 1, 2, 3].map(|id| [cluster.bytes(id), traffic(id, 3), traffic(id, 1)]);
    for amounts in [0, 1, 2].map(|kind| loads.map(|it| it[kind] as usize)) {
        assert!(range(&amounts) < amounts[0] / 16, "{loads:?}");
    }
}

#[test]
fn disks_decide_how_many_bytes_a_broker_gets() {
    let mut cluster = Cluster::new("aaaa");
    make_uneven(cluster.add(200, 1, 1));
    let all = cluster.bytes(0);
    for (id, size) in (0..).zip([2 * all, 4 * all, all / 100, 0]) {
        cluster.set_disk(id, size);
    }
    cluster.run(BALANCE);
    let [first, large, small, cordoned] = [0, 1, 2, 3].map(|id| cluster.bytes(id));
    assert!(
        2 * large > 3 * first && small <= all / 125 && cordoned == 0,
        "{first} {large} {small}"
    );
}

#[test]
fn a_relief_moves_only_what_a_full_disk_has_too_much() {
    let mut cluster = Cluster::new("aaa");
    for it in cluster.add(200, 1, 2).iter_mut() {
        it.bytes = MB / 10;
    }
    for (id, size) in (0..).zip([10, 100, 100]) {
        cluster.set_disk(id, size * MB);
    }
    cluster.run(BalancingTask::Relieve);
    assert_eq!(cluster.spread(&cluster.topics[0], 1), [80, 100, 20]);
}

#[test]
fn empty_replicas_leave_a_full_disk() {
    let mut cluster = Cluster::new("aaa");
    cluster.add(6, 2, 3);
    cluster.brokers[0].disks = Some(DiskCapacity { total_bytes: 1000 * MB, free_bytes: 0 });
    cluster.run(BALANCE);
    assert_eq!(cluster.spread(&cluster.topics[0], 2), [0, 6, 6]);
}

#[test]
fn a_broker_is_emptied_only_if_the_others_can_take_its_replicas() {
    let mut cluster = Cluster::new("aaaab");
    cluster.add(6, 3, 3);
    let mut small = cluster.clone();
    small.brokers.truncate(3);
    assert!(small.plan(BalancingTask::Decommission(1)).is_err());
    cluster.run(BalancingTask::Decommission(1));
    assert_eq!(cluster.spread(&cluster.topics[0], 3), [6, 0, 6, 0, 6]);
    assert_eq!(cluster.spread(&cluster.topics[0], 1), [2, 0, 2, 0, 2]);
}

#[test]
fn a_single_nodes_partitions_get_more_replicas() {
    let mut cluster = Cluster::new("aaa");
    cluster.add(6, 1, 1);
    cluster.run(BalancingTask::Balance { replicas: 5, min_isr: 0 });
    assert_eq!(cluster.spread(&cluster.topics[0], 5), [6; 3]);
}

/// Up to 9 brokers in up to this many `racks`, with topics on some of them.
fn random_cluster(random: &mut Rng, racks: u8) -> Cluster {
    let brokers = random.i32(2..10);
    let racks = String::from_iter((0..brokers).map(|_| char::from(b'a' + random.u8(..racks))));
    let mut cluster = Cluster::new(&racks);
    for _ in 0..random.u8(1..6) {
        let first = random.i32(1..=brokers);
        let size = random.i64(1..50) * MB;
        for it in cluster.add(random.i32(1..25), random.i32(1..=first.min(4)), first) {
            it.replicas = random.choose_multiple(0..first, it.replicas.len());
            it.bytes = random.i64(0..size);
            it.bytes_per_second = random.i64(0..1000).pow(2);
        }
    }
    cluster
}

#[test]
#[ignore = "takes seconds"]
fn a_plan_never_worsens_a_higher_goal_and_a_second_plan_is_empty() {
    let mut deciding_goals = BTreeSet::new();
    let mut rounds_max = 0;
    for seed in 0..600 {
        let random = &mut Rng::with_seed(seed);
        let mut cluster = random_cluster(random, 1 + seed as u8 % 4);
        for id in cluster.ids() {
            let free = random.i64(1..50).pow(2);
            cluster.set_disk(id, (cluster.bytes(id) / MB + free) * MB);
            let broker = &mut cluster.brokers[id as usize];
            match random.u8(..30) {
                0 => broker.disks = Some(DiskCapacity::default()),
                1 => broker.is_running = false,
                2 => broker.has_bucket = false,
                _ => {}
            }
        }
        cluster.topics[0].is_tiered = true;
        cluster.topics[0].partitions[0].is_fixed = random.bool();
        // The later plans begin with the higher goals met, and are tempted to give them up.
        for turn in 0..3 {
            let before = cluster.measures();
            rounds_max = rounds_max.max(cluster.run(BALANCE).len());
            let after = cluster.measures();
            let goal = (0..4).find(|goal| before[*goal] != after[*goal]);
            if let Some(goal) = goal {
                let is_worse = before[goal].iter().zip(&after[goal]).any(|(old, new)| new > old);
                assert!(!is_worse, "seed {seed}, goal {goal}: {before:?} became {after:?}");
            }
            deciding_goals.insert(goal);
            for it in cluster.topics.iter_mut().flat_map(|it| &mut it.partitions) {
                it.bytes_per_second = random.i64(0..1000).pow(2);
                it.replicas.rotate_left(turn % 2);
            }
        }
    }
    assert!(deciding_goals.len() == 5 && rounds_max > 1, "the seeds miss a case");
}

#[test]
fn with_enough_room_a_plan_reaches_its_goals() {
    for seed in 0..300 {
        let racks = 1 + seed as u8 % 3;
        let mut cluster = random_cluster(&mut Rng::with_seed(seed), racks);
        cluster.run(BALANCE);
        let all =
            cluster.losses(&PartitionModel { replicas: cluster.ids().collect(), ..<_>::default() });
        for it in cluster.partitions() {
            let losses = cluster.losses(it);
            let with_less: usize = all.iter().map(|brokers| (losses[0] - 1).min(*brokers)).sum();
            assert!(with_less < it.replicas.len(), "seed {seed}: {losses:?} of {all:?}");
            assert_eq!(losses.len(), all.len().min(it.replicas.len()), "seed {seed}");
        }
        for topic in cluster.topics.iter().filter(|_| racks == 1) {
            assert!([1, 4].iter().all(|it| range(&cluster.spread(topic, *it)) <= 1), "seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_plan_for_100_brokers_and_100_000_partitions_takes_bounded_work() {
    for topics in [1, 1000, 100_000] {
        let random = &mut Rng::with_seed(1);
        let mut cluster = Cluster::new(&("abc".repeat(33) + "a"));
        for _ in 0..topics {
            let size = random.i64(1..100).pow(2) * MB;
            for it in cluster.add(100_000 / topics, 3, 90) {
                it.bytes = random.i64(0..size);
                it.bytes_per_second = random.i64(0..300).pow(2);
            }
        }
        let mut plan = ReassignmentPlanner::new(&BALANCE, &cluster.brokers, cluster.topics.clone());
        assert_eq!(plan.advance(400_000_000), Ok(true), "{topics} topics");
        let copies = copies(&[plan.round()]);
        assert!((27_000..32_000).contains(&copies), "{topics} topics: {copies} copies");
    }
}
