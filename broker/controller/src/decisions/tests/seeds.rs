//! Runs the controller against a random history of one partition. Its brokers crash, lose records
//! and return, its leader's proposals arrive late, and an operator moves it.
//!
//! Invariant: a running replica in the ISR or the ELR has every acknowledged record. Only an
//! election that the controller marks as unclean may give records up.

use fastrand::Rng;
use ringlog_metadata::image::RECOVERING;
use ringlog_simulation::seeds;
use ringlog_wire::api::alter_partition::AlterPartitionRequest;

use super::Cluster;

const STEPS: usize = 400;

#[derive(Clone, Copy, Default)]
struct Broker {
    is_down: bool,
    /// Whether it has stopped without flushing its log.
    is_unclean: bool,
    records: u64,
}

struct World {
    cluster: Cluster,
    /// By node id. Node 0 does not exist.
    brokers: [Broker; 5],
    acknowledged: u64,
    in_flight: Vec<AlterPartitionRequest>,
    random: Rng,
}

impl World {
    /// The leader, if its process runs.
    fn leader(&self) -> Option<usize> {
        let leader = usize::try_from(self.cluster.latest().leader).ok();
        leader.filter(|id| !self.brokers[*id].is_down)
    }

    /// Acknowledges a record if every replica that the controller may count as in sync has it.
    fn write(&mut self) {
        let partition = self.cluster.latest();
        let proposals = self.in_flight.iter().map(|it| &it.topics[0].partitions[0]);
        let open = proposals.filter(|it| it.partition_epoch == partition.partition_epoch);
        let proposed = open.flat_map(|it| &it.new_isr_with_epochs).map(|it| it.broker_id);
        let all: Vec<_> =
            partition.isr.iter().copied().chain(proposed).map(|id| id as usize).collect();
        let is_ready = |id: &usize| {
            !self.brokers[*id].is_down && self.brokers[*id].records == self.acknowledged
        };
        if partition.isr.len() >= 2 && all.iter().all(is_ready) {
            self.acknowledged += 1;
            for id in all {
                self.brokers[id].records = self.acknowledged;
            }
        }
    }

    /// Lets the leader propose to add a follower that has caught up, or to remove one.
    fn propose(&mut self, id: i32) {
        let (Some(leader), partition) = (self.leader(), self.cluster.latest()) else { return };
        let mut isr = partition.isr.clone();
        if isr.contains(&id) {
            isr.retain(|it| *it != id || *it == partition.leader);
        } else if partition.replicas.contains(&id) && !self.brokers[id as usize].is_down {
            self.brokers[id as usize].records = self.brokers[leader].records;
            isr.push(id);
        }
        self.in_flight.push(self.cluster.proposal(&isr));
    }

    fn step(&mut self) {
        let id = self.random.i32(1..=4);
        let broker = &mut self.brokers[id as usize];
        match self.random.u32(..20) {
            0 if !broker.is_down => {
                broker.is_down = true;
                broker.is_unclean = self.random.bool();
                broker.records /= if broker.is_unclean { 2 } else { 1 };
            }
            1..=3 if broker.is_down => {
                broker.is_down = false;
                self.cluster.kill(id);
                self.cluster.restart(id, !broker.is_unclean);
            }
            // The controller also fences brokers that are only slow.
            4 => self.cluster.kill(id),
            5..=7 if !broker.is_down => _ = self.cluster.heartbeat(id, false),
            8 if self.random.u32(..4) == 0 => {
                let target = (1..=4).filter(|it| *it != id).collect();
                self.cluster.reassign(self.random.bool().then_some(target));
            }
            9..=12 => self.propose(id),
            13..=16 if !self.in_flight.is_empty() => {
                let request = self.in_flight.swap_remove(self.random.usize(..self.in_flight.len()));
                self.cluster.controller.alter_partitions(0, &request, &mut self.cluster.out);
            }
            _ => self.write(),
        }
    }
}

fn simulate(seed: u64) {
    let cluster = Cluster::new(30);
    let random = Rng::with_seed(seed);
    let mut world = World {
        cluster,
        brokers: Default::default(),
        acknowledged: 0,
        in_flight: Vec::new(),
        random,
    };
    for _ in 0..STEPS {
        world.step();
        let partition = world.cluster.latest();
        if partition.leader_recovery_state == RECOVERING
            && let Some(leader) = world.leader()
        {
            world.acknowledged = world.brokers[leader].records;
        }
        for id in partition.isr.iter().chain(&partition.elr) {
            let broker = world.brokers[*id as usize];
            let is_complete = broker.is_down || broker.records >= world.acknowledged;
            assert!(is_complete, "broker {id} lacks acknowledged records: {partition:?}");
        }
    }
    world.cluster.partition();
}

#[test]
fn simulated_controllers_trust_only_complete_replicas() {
    seeds::run(seeds::chosen(200), simulate);
}
