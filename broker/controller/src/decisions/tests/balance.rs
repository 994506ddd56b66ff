//! The controller balances the cluster when a broker joins.

use ringlog_metadata::cluster::balance;
use ringlog_metadata::cluster::throttle::{self, Side};
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage};

use super::*;
use crate::decisions::{Balancing, Notice, Obstacle};

const ALL: &[i32] = &[1, 2, 3, 4];
const RATE: i64 = 1_000_000;
/// What producers write to each partition in a second.
const TRAFFIC: i64 = 100_000;

/// Three brokers have 24 partitions with this many replicas, and a fourth has just joined.
fn joined(replicas: i16, rate: i64) -> Cluster {
    joined_with(24, replicas, rate)
}

fn joined_with(num_partitions: i32, replicas: i16, rate: i64) -> Cluster {
    let mut cluster = Cluster::with(30, &["a"; 3]);
    cluster.controller.settings.statics.insert(balance::RATE.into(), rate.to_string());
    cluster.controller.settings.replication_factor = replicas;
    cluster.create(CreatableTopic { num_partitions, ..Default::default() });
    cluster.register(4, |it| it.rack = Some("a".into())).unwrap();
    cluster
}

impl Cluster {
    fn partitions(&self) -> impl Iterator<Item = (i32, &PartitionImage)> {
        self.controller.image().topics[&id(900)].partitions.iter().map(|(index, it)| (*index, it))
    }

    /// Lets time pass, in which all brokers run, and the `reporting` ones report every second.
    fn report(&mut self, seconds: i64, reporting: &[i32]) {
        for _ in 0..seconds {
            self.wait(1000, ALL);
            for broker in reporting {
                let led = self.partitions().filter(|(_, it)| it.leader == *broker);
                let partitions = led.map(|(partition_index, _)| PartitionUsage {
                    topic_id: id(900),
                    partition_index,
                    bytes: 1 << 24,
                    bytes_per_second: TRAFFIC,
                });
                let (total_bytes, partitions) = (1 << 40, partitions.collect());
                let usage =
                    BrokerUsage { is_present: true, total_bytes, free_bytes: 1 << 39, partitions };
                self.controller.sessions.balancer.note_usage(*broker, &usage);
            }
        }
    }

    /// All replicas catch up.
    fn catch_up(&mut self) {
        let behind = self.partitions().filter(|(_, it)| it.isr.len() < it.replicas.len());
        for (partition_index, it) in behind.map(|(at, it)| (at, it.clone())).collect::<Vec<_>>() {
            let member = |id: &i32| BrokerState { broker_id: *id, broker_epoch: self.epoch(*id) };
            let partitions = vec![PartitionProposal {
                partition_index,
                leader_epoch: it.leader_epoch,
                partition_epoch: it.partition_epoch,
                new_isr_with_epochs: it.replicas.iter().map(member).collect(),
                ..Default::default()
            }];
            let topics = vec![TopicProposal { topic_id: id(900), partitions }];
            let (broker_id, broker_epoch) = (it.leader, self.epoch(it.leader));
            let request = AlterPartitionRequest { broker_id, broker_epoch, topics };
            self.controller.alter_partitions(0, &request, &mut self.out);
        }
    }

    /// Another controller takes over, which knows only the log.
    fn fail_over(&mut self) {
        let (settings, fold) = (self.controller.settings.clone(), self.controller.staged.clone());
        self.controller = Controller::new(node(), settings, fold, 2);
        self.controller.inherit_sessions(self.now_ms, None);
    }

    /// How many replicas a broker has, and how many partitions it leads.
    fn share(&self, broker: i32) -> (usize, usize) {
        let own = self.partitions().filter(|(_, it)| it.replicas.contains(&broker));
        (own.count(), self.partitions().filter(|(_, it)| it.leader == broker).count())
    }

    fn is_at_rest(&self) -> bool {
        let image = self.controller.image();
        let has_settings = balance::is_pending(image) || balance::throttle(image).is_some();
        !has_settings && self.controller.balancing().is_none()
    }
}

#[test]
fn a_new_broker_gets_its_share_whenever_the_controller_changes() {
    for failover_at in 0..4 {
        let mut cluster = joined(3, RATE);
        let mut steps = 0..;
        let mut pass = |cluster: &mut Cluster, seconds| {
            (steps.next() == Some(failover_at)).then(|| cluster.fail_over());
            cluster.report(seconds, ALL);
        };
        pass(&mut cluster, 5);
        assert_eq!(cluster.controller.balancing(), Some(Balancing::Prepares));
        pass(&mut cluster, 15);
        pass(&mut cluster, 2);
        assert_eq!(cluster.controller.balancing(), Some(Balancing::Moves(18)));

        let (index, _) = cluster.partitions().find(|(_, it)| it.adding == [4]).unwrap();
        let image = cluster.controller.image();
        let rate = |follower| throttle::rate(image, (Side::Leader, 1), ("t", index), follower);
        assert_eq!([rate(4), rate(2)], [Some(RATE + 18 * TRAFFIC), None]);

        cluster.catch_up();
        pass(&mut cluster, 2);
        assert!(ALL.iter().all(|id| cluster.share(*id) == (18, 6)) && cluster.is_at_rest());
    }
}

#[test]
fn the_operators_rate_applies_in_place_of_the_controllers() {
    let mut cluster = joined(3, RATE);
    cluster.report(20, ALL);
    let changes = vec![("leader.replication.throttled.rate".into(), Op::Set, Some("7".into()))];
    let resources = vec![ResourceChange { kind: RESOURCE_BROKER, name: Ok("1".into()), changes }];
    let changes = ConfigChanges { resources, ..ConfigChanges::default() };
    cluster.controller.alter_configs(0, &changes, &mut cluster.out);

    let (index, _) = cluster.partitions().find(|(_, it)| it.adding == [4]).unwrap();
    let rate = |side| throttle::rate(cluster.controller.image(), side, ("t", index), 4);
    let of_controller = Some(RATE + 18 * TRAFFIC);
    let sides = [(Side::Leader, 1), (Side::Leader, 2), (Side::Follower, 4)];
    assert_eq!(sides.map(rate), [Some(7), of_controller, of_controller]);
}

#[test]
fn nothing_moves_without_the_setting_or_for_a_broker_that_returns() {
    let mut cluster = joined(3, 0);
    cluster.report(1, ALL);
    cluster.controller.settings.statics.insert(balance::RATE.into(), RATE.to_string());
    cluster.kill(4);
    cluster.restart(4, false);
    cluster.report(20, ALL);
    assert!(cluster.share(4) == (0, 0) && cluster.is_at_rest());
}

#[test]
fn the_operator_hears_which_broker_is_in_the_way() {
    let mut cluster = joined(3, RATE);
    cluster.report(35, &[1, 2, 4]);
    assert_eq!(cluster.controller.balancing(), Some(Balancing::Waits(Obstacle::Unreported(3))));
    cluster.wait(15_000, &[1, 2, 4]);
    cluster.report(15, ALL);
    let notices = cluster.controller.sessions.notices.iter();
    let waits: Vec<_> = notices.filter(|it| matches!(it, Notice::BalancingWaits(_))).collect();
    let expected = [Obstacle::Unreported, Obstacle::Absent, Obstacle::Behind];
    let expected = expected.map(|obstacle| Notice::BalancingWaits(obstacle(3)));
    assert_eq!((waits, cluster.share(4)), (expected.iter().collect(), (0, 0)));
    cluster.catch_up();
    cluster.report(15, ALL);
    assert_eq!(cluster.controller.balancing(), Some(Balancing::Moves(18)));
}

#[test]
fn a_partition_that_would_refuse_writes_during_its_move_stays() {
    let mut cluster = joined(1, RATE);
    cluster.report(20, ALL);
    assert!(cluster.share(4) == (0, 0) && cluster.is_at_rest());
}

#[test]
fn a_large_plan_is_carried_out_in_rounds() {
    let (mut cluster, mut rounds) = (joined_with(8000, 3, RATE), 0);
    while rounds == 0 || !cluster.is_at_rest() {
        cluster.report(13, ALL);
        assert!(matches!(cluster.controller.balancing(), Some(Balancing::Moves(..=5000))));
        cluster.catch_up();
        cluster.report(2, ALL);
        rounds += 1;
    }
    let (replicas, leaders) = cluster.share(4);
    assert!(rounds == 2 && replicas.abs_diff(6000) < 200 && leaders.abs_diff(2000) < 100);
}
