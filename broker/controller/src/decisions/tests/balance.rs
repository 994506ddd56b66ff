//! The controller carries out an operator's plans, and those for a new broker or a full disk.

use ringlog_metadata::broker_config::MAINTENANCE;
use ringlog_metadata::cluster::balance::{self, BalancingTask};
use ringlog_metadata::cluster::throttle::{self, ThrottleSide};
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_TOPIC};
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage, UnreachedBroker};

use super::*;
use crate::decisions::{BalancingObstacle, OperatorNotice};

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
        self.report_with_full(seconds, reporting, &[]);
    }

    /// The same, but the disks of the `full` brokers have no space.
    fn report_with_full(&mut self, seconds: i64, reporting: &[i32], full: &[i32]) {
        self.report_edited(seconds, reporting, |broker, usage| {
            if full.contains(&broker) {
                (usage.is_nearly_full, usage.free_bytes) = (true, 0);
            }
        });
    }

    /// All brokers report, and those in `by` have not reached broker 4.
    fn report_unreached(&mut self, seconds: i64, by: &[i32], has_failed: bool) {
        let fourth = UnreachedBroker { broker_id: 4, broker_epoch: self.epoch(4), has_failed };
        self.report_edited(seconds, ALL, |broker, usage| {
            usage.unreached_brokers.extend(by.contains(&broker).then(|| fourth.clone()));
        });
    }

    fn report_edited(
        &mut self,
        seconds: i64,
        reporting: &[i32],
        edit: impl Fn(i32, &mut BrokerUsage),
    ) {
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
                let mut usage = BrokerUsage {
                    is_present: true,
                    total_bytes: 1 << 30,
                    free_bytes: 1 << 40,
                    partitions: partitions.collect(),
                    ..BrokerUsage::default()
                };
                edit(*broker, &mut usage);
                self.controller.note_usage(self.now_ms, *broker, &usage, &mut self.out);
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
            let broker_id = it.leader;
            let broker_epoch = self.epoch(it.leader);
            let request = AlterPartitionRequest { broker_id, broker_epoch, topics };
            self.controller.alter_partitions(0, &request, &mut self.out);
        }
    }

    /// Another controller takes over, which knows only the log.
    fn fail_over(&mut self) {
        let settings = self.controller.settings.clone();
        let fold = self.controller.staged.clone();
        self.controller = Controller::new(node(), settings, fold, 2);
        self.controller.inherit_sessions(self.now_ms, None);
    }

    /// How many replicas a broker has, and how many partitions it leads.
    fn share(&self, broker: i32) -> (usize, usize) {
        let own = self.partitions().filter(|(_, it)| it.replicas.contains(&broker));
        (own.count(), self.partitions().filter(|(_, it)| it.leader == broker).count())
    }

    fn is_at_rest(&self) -> bool {
        !balance::is_active(self.controller.image()) && self.controller.balancing().is_none()
    }

    fn moving(&self) -> Option<usize> {
        self.controller.balancing().map(|it| it.moving_partitions)
    }

    fn obstacle(&self) -> Option<BalancingObstacle> {
        self.controller.balancing()?.obstacle
    }

    /// Asks for a plan as the commands do, or cancels it. Returns whether that is accepted.
    fn ask(&mut self, job: Option<&str>) -> bool {
        let op = if job.is_some() { AlterConfigOp::Set } else { AlterConfigOp::Delete };
        let changes = vec![(balance::PLAN.into(), op, job.map(String::from))];
        let resources =
            vec![ResourceChange { kind: RESOURCE_BROKER, name: Ok("".into()), changes }];
        let changes = ConfigChanges { resources, ..ConfigChanges::default() };
        self.controller.alter_configs(0, &changes, &mut self.out)[0].is_ok()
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
        assert_eq!(cluster.moving(), Some(0));
        pass(&mut cluster, 15);
        pass(&mut cluster, 2);
        assert_eq!(cluster.moving(), Some(18));

        let (index, _) = cluster.partitions().find(|(_, it)| it.adding == [4]).unwrap();
        let image = cluster.controller.image();
        let rate = |follower| throttle::rate(image, ThrottleSide::Leader, 1, "t", index, follower);
        assert_eq!([rate(4), rate(2)], [Some(RATE + 18 * TRAFFIC), None]);

        cluster.catch_up();
        pass(&mut cluster, 13);
        assert!(ALL.iter().all(|id| cluster.share(*id) == (18, 6)) && cluster.is_at_rest());
    }
}

#[test]
fn the_operators_rate_applies_in_place_of_the_controllers() {
    let mut cluster = joined(3, RATE);
    cluster.report(20, ALL);
    let changes =
        vec![("leader.replication.throttled.rate".into(), AlterConfigOp::Set, Some("7".into()))];
    let resources = vec![ResourceChange { kind: RESOURCE_BROKER, name: Ok("1".into()), changes }];
    let changes = ConfigChanges { resources, ..ConfigChanges::default() };
    cluster.controller.alter_configs(0, &changes, &mut cluster.out);

    let (index, _) = cluster.partitions().find(|(_, it)| it.adding == [4]).unwrap();
    let rate = |(side, id)| throttle::rate(cluster.controller.image(), side, id, "t", index, 4);
    let of_controller = Some(RATE + 18 * TRAFFIC);
    let sides = [(ThrottleSide::Leader, 1), (ThrottleSide::Leader, 2), (ThrottleSide::Follower, 4)];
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
    assert_eq!(cluster.obstacle(), Some(BalancingObstacle::Unreported(3)));
    cluster.wait(15_000, &[1, 2, 4]);
    let notices = cluster.controller.sessions.notices.iter();
    let waits: Vec<_> = notices.filter(|it| matches!(it, OperatorNotice::PlanStalls(_))).collect();
    let expected = [BalancingObstacle::Unreported, BalancingObstacle::Absent];
    let expected = expected.map(|obstacle| OperatorNotice::PlanStalls(obstacle(3)));
    assert_eq!((waits, cluster.share(4)), (expected.iter().collect(), (0, 0)));
    cluster.report(15, ALL);
    assert_eq!(cluster.moving(), Some(18));
}

#[test]
fn a_partition_that_would_refuse_writes_during_its_move_stays() {
    let mut cluster = joined(1, RATE);
    cluster.report(20, ALL);
    assert!(cluster.share(4) == (0, 0) && cluster.is_at_rest());
}

#[test]
#[ignore = "takes seconds"]
fn a_large_plan_is_carried_out_in_rounds() {
    let mut cluster = joined_with(8000, 3, RATE);
    let mut rounds = 0;
    while rounds == 0 || !cluster.is_at_rest() {
        cluster.report(13, ALL);
        assert!(matches!(cluster.moving(), Some(1..=5000)));
        cluster.catch_up();
        cluster.report(2, ALL);
        rounds += 1;
    }
    let (replicas, leaders) = cluster.share(4);
    assert!(rounds == 2 && replicas == 6000 && leaders == 2000);
}

#[test]
fn a_decommission_and_its_throttle_end_whichever_records_survive_a_failover() {
    let mut whole = joined(3, 0);
    whole.report(1, ALL);
    assert!(whole.ask(Some("decommission 1 at 1000")));
    let asked = whole.out.len();
    whole.report(3, ALL);
    whole.catch_up();
    whole.report(2, ALL);
    assert_eq!(whole.controller.plan_status().completed.as_deref(), Some("decommission 1"));
    for survivors in asked..=whole.out.len() {
        let mut cluster = joined(3, 0);
        cluster.controller.staged = ImageBuilder::new(MetadataImage::new("cluster"));
        cluster.controller.staged.apply_batches(&whole.out[..survivors].concat()).unwrap();
        cluster.fail_over();
        for _ in 0..2 {
            for (index, _) in cluster.partitions().filter(|(_, it)| it.adding == [4]) {
                let image = cluster.controller.image();
                let rate = |id| throttle::rate(image, ThrottleSide::Follower, id, "t", index, id);
                assert!(rate(4).is_some() && rate(2).is_none());
            }
            cluster.report(13, ALL);
        }
        cluster.catch_up();
        cluster.report(13, ALL);
        assert!(cluster.share(1) == (0, 0) && cluster.share(4) == (24, 8) && cluster.is_at_rest());
    }
}

#[test]
fn a_running_plan_can_get_another_rate_or_be_cancelled_but_not_replaced() {
    let mut cluster = joined(3, 0);
    assert!(!cluster.ask(Some("decommission 1")) && cluster.ask(Some("decommission 1 at 1000")));
    cluster.report(3, ALL);
    let placed = cluster.controller.place_replicas(3, 8, 0).unwrap();
    assert!(!placed.concat().contains(&1));
    assert!(!cluster.ask(Some("balance at 1000")) && cluster.ask(Some("decommission 1 at 9000")));
    cluster.report(1, ALL);
    assert_eq!(balance::throttle(cluster.controller.image()), Some(9000 + 24 * TRAFFIC));
    assert!(cluster.ask(None));
    cluster.report(1, ALL);
    assert_eq!(cluster.controller.plan_status().task.as_deref(), Some("cancelled"));
    cluster.catch_up();
    cluster.report(1, ALL);
    assert!(cluster.is_at_rest() && cluster.controller.plan_status().completed.is_none());
}

#[test]
fn moves_stall_only_while_nothing_is_copied() {
    let mut cluster = joined(3, 0);
    cluster.ask(Some("decommission 1 at 1000"));
    cluster.report(35, ALL);
    assert_eq!(cluster.obstacle(), Some(BalancingObstacle::NotCopying([4].into())));
    for bytes in 1..4 {
        let partitions = vec![PartitionUsage { topic_id: id(900), bytes, ..Default::default() }];
        let usage = BrokerUsage { is_present: true, partitions, ..Default::default() };
        cluster.controller.note_usage(cluster.now_ms, 4, &usage, &mut cluster.out);
        cluster.report(20, &[1, 2, 3]);
        let status = cluster.controller.plan_status();
        assert_eq!((status.problem, status.bytes_left), (None, (24 << 24) - bytes));
    }
}

#[test]
fn the_minimum_of_in_sync_replicas_rises_only_after_the_replicas_have_arrived() {
    let mut cluster = joined(1, 0);
    cluster.ask(Some("balance replicas 4 min-isr 3 at 1000"));
    for expected in ["2", "3"] {
        cluster.report(3, ALL);
        assert_eq!(
            cluster.controller.image().cluster_config("min.insync.replicas"),
            Some(expected)
        );
        cluster.catch_up();
    }
    assert!(cluster.share(4) == (24, 6) && cluster.is_at_rest());
}

#[test]
fn a_full_disk_begins_a_plan_only_with_the_setting_and_not_again_at_once() {
    let mut cluster = joined(3, 0);
    cluster.report_with_full(3, ALL, &[1]);
    assert!(cluster.is_at_rest());
    cluster.controller.settings.statics.insert(balance::RATE.into(), RATE.to_string());
    cluster.report_with_full(4, ALL, &[1]);
    assert_eq!(cluster.controller.balancing().unwrap().task, Some(BalancingTask::Relieve));
    cluster.catch_up();
    cluster.report_with_full(60, ALL, &[1]);
    // A fifth of the disk holds 12.8 replicas.
    assert!(cluster.share(1).0 == 11 && cluster.share(4).0 == 13 && cluster.is_at_rest());
}

#[test]
fn new_partitions_avoid_a_full_disk_unless_their_racks_need_it() {
    let mut cluster = Cluster::with(30, &["a", "a", "b", "c"]);
    cluster.controller.settings.replication_factor = 1;
    cluster.create(CreatableTopic { num_partitions: 1, ..Default::default() });
    let used = |cluster: &Cluster, factor| {
        let placed = cluster.controller.place_replicas(factor, 8, 0).unwrap().concat();
        Vec::from_iter(ALL.iter().copied().filter(|id| placed.contains(id)))
    };
    cluster.report_with_full(1, ALL, &[1, 4]);
    assert_eq!(used(&cluster, 2), [2, 3]);
    assert_eq!(used(&cluster, 3), [2, 3, 4]);
    assert_eq!(used(&cluster, 4), ALL);
    cluster.report(20, ALL);
    assert_eq!(used(&cluster, 2), ALL);
}

#[test]
fn a_broker_that_joins_during_a_decommission_gets_its_plan_after_the_removal() {
    let mut cluster = joined(3, RATE);
    cluster.ask(Some("decommission 1 at 1000"));
    cluster.report(13, ALL);
    cluster.register(5, |it| it.rack = Some("a".into())).unwrap();
    cluster.catch_up();
    cluster.report(30, ALL);
    assert!(cluster.is_at_rest() && cluster.share(5) == (0, 0));
    cluster.controller.unregister_broker(cluster.now_ms, 1, &mut cluster.out).unwrap();
    assert_eq!(cluster.controller.balancing().unwrap().task, Some(BalancingTask::Grow));
}

#[test]
fn nothing_moves_to_a_broker_until_all_others_have_reached_it() {
    for has_failed in [false, true] {
        let mut cluster = joined(3, RATE);
        cluster.report_unreached(60, &[2], has_failed);
        let obstacle = BalancingObstacle::Unreached { broker: 4, by: 2, has_failed };
        assert_eq!((cluster.obstacle(), cluster.share(4)), (Some(obstacle), (0, 0)));
        cluster.report(15, ALL);
        assert_eq!(cluster.moving(), Some(18));
    }
}

#[test]
fn a_broker_that_nobody_reaches_can_be_decommissioned() {
    let mut cluster = joined(3, 0);
    assert!(cluster.ask(Some("decommission 4 at 1000")));
    cluster.report_unreached(20, &[1, 2, 3], true);
    assert_eq!(cluster.controller.plan_status().completed.as_deref(), Some("decommission 4"));
}

#[test]
fn new_partitions_avoid_a_broker_that_most_others_cannot_reach() {
    let mut cluster = joined(3, 0);
    let is_used = |cluster: &Cluster| {
        cluster.controller.place_replicas(3, 8, 0).unwrap().concat().contains(&4)
    };
    cluster.report_unreached(1, &[1], true);
    assert!(is_used(&cluster));
    cluster.report_unreached(1, &[1, 2], true);
    assert!(!is_used(&cluster));
    cluster.report(15, ALL);
    assert!(is_used(&cluster));
}

impl Cluster {
    /// Changes one setting. Returns whether that is accepted.
    fn set(&mut self, kind: i8, resource: &str, name: &str, value: &str) -> bool {
        let changes = vec![(name.into(), AlterConfigOp::Set, Some(value.into()))];
        let resources = vec![ResourceChange { kind, name: Ok(resource.into()), changes }];
        let changes = ConfigChanges { resources, ..ConfigChanges::default() };
        self.controller.alter_configs(0, &changes, &mut self.out)[0].is_ok()
    }

    fn topic_name(&self) -> String {
        self.controller.image().topics[&id(900)].name.to_string()
    }

    /// Has a task carried out to its end, although the controller fails over on the way.
    fn carry_out(&mut self, task: &str) {
        assert!(self.ask(Some(&format!("{task} at {RATE}"))), "{task}");
        self.report(15, ALL);
        self.fail_over();
        self.catch_up();
        self.report(15, ALL);
        assert!(self.is_at_rest(), "{task}: {:?}", self.obstacle());
    }

    fn assignments(&self) -> Vec<Vec<i32>> {
        self.partitions().map(|(_, it)| it.replicas.clone()).collect()
    }
}

#[test]
fn a_chosen_move_changes_its_partition_and_no_other() {
    let mut cluster = joined(3, 0);
    let topic = cluster.topic_name();
    let mut expected = cluster.assignments();
    for to in [vec![4, 1, 2], vec![2, 4, 1], vec![3, 1]] {
        let ids = Vec::from_iter(to.iter().map(i32::to_string)).join(",");
        cluster.carry_out(&format!("move {topic} 5 to {ids}"));
        assert_eq!(cluster.partitions().nth(5).unwrap().1.leader, to[0]);
        expected[5] = to;
        assert_eq!(cluster.assignments(), expected);
    }
}

#[test]
fn a_topic_gets_more_and_fewer_replicas_but_not_fewer_than_its_minimum() {
    let mut cluster = joined(2, 0);
    let topic = cluster.topic_name();
    let leaders = |cluster: &Cluster| Vec::from_iter(cluster.partitions().map(|(_, it)| it.leader));
    let before = leaders(&cluster);
    cluster.carry_out(&format!("replication-factor {topic} 4"));
    assert_eq!(ALL.iter().map(|id| cluster.share(*id).0).collect::<Vec<_>>(), [24; 4]);
    assert!(cluster.set(RESOURCE_TOPIC, &topic, "min.insync.replicas", "2"));
    assert!(!cluster.ask(Some(&format!("replication-factor {topic} 1 at {RATE}"))));
    assert!(!cluster.ask(Some(&format!("move {topic} 0 to 1 at {RATE}"))));
    cluster.carry_out(&format!("replication-factor {topic} 2"));
    assert!(cluster.assignments().iter().all(|replicas| replicas.len() == 2));
    assert!(ALL.iter().all(|id| (11..=13).contains(&cluster.share(*id).0)));
    assert_eq!(leaders(&cluster), before);
}

#[test]
fn a_chosen_move_does_not_fill_a_disk() {
    let mut cluster = joined(3, 0);
    let before = cluster.assignments();
    assert!(cluster.ask(Some(&format!("move {} 0 to 4,1,2 at {RATE}", cluster.topic_name()))));
    cluster.report_with_full(15, ALL, &[4]);
    let Some(BalancingObstacle::Refused(why)) = cluster.obstacle() else { panic!("it moves") };
    assert!(why.contains("cannot go to broker 4"), "{why}");
    assert_eq!(cluster.assignments(), before);
}

#[test]
fn a_broker_in_maintenance_leads_only_what_no_other_can() {
    let mut cluster = joined(3, 0);
    assert!(!cluster.set(RESOURCE_BROKER, "", MAINTENANCE, "true"), "it is no default");
    assert!(cluster.set(RESOURCE_BROKER, "1", MAINTENANCE, "true"));
    assert_eq!(cluster.share(1), (24, 0));
    // The periodic return to the preferred leaders passes it by.
    cluster.report(400, &[]);
    assert_eq!(cluster.share(1), (24, 0));
    cluster.wait(30_000, &[1, 4]);
    assert_eq!(cluster.share(1), (24, 24), "the others are fenced");
}
