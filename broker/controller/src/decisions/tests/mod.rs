//! The active controller of a cluster: brokers, elections, placement and moves. The tests of topics
//! and settings are in `crate::tests`.

mod balance;
mod mirrors;
mod outage;
mod seeds;

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{ImageBuilder, MetadataImage, PartitionImage, bootstrap, features};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition::{
    AlterPartitionRequest, BrokerState, PartitionProposal, TopicProposal,
};
use ringlog_wire::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ringlog_wire::api::broker_registration::{BrokerRegistrationRequest, Feature};
use ringlog_wire::api::controller_registration::ControllerRegistrationRequest;
use ringlog_wire::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use ringlog_wire::api::elect_leaders::{ELECTION_UNCLEAN, ElectLeadersRequest};
use ringlog_wire::records::FeatureLevelRecord;

use super::alter::{AlterConfigOp, ConfigChanges, ResourceChange};
use super::{Batches, Controller, ControllerSettings};
use crate::tests::{id, ids, node, settings};

/// A controller with `min.insync.replicas=2`, and the batches that it has written.
struct Cluster {
    controller: Controller,
    out: Batches,
    now_ms: i64,
    starts: u128,
}

impl Cluster {
    /// A cluster at this metadata version, with an unfenced broker in each of these racks.
    fn with(level: i16, racks: &[&str]) -> Cluster {
        let statics = BTreeMap::from([("min.insync.replicas".into(), "2".into())]);
        let settings =
            ControllerSettings { num_partitions: 1, replication_factor: 3, statics, ..settings() };
        let controller =
            Controller::new(node(), settings, ImageBuilder::new(MetadataImage::new("cluster")), 1);
        let mut cluster = Cluster { controller, out: Vec::new(), now_ms: 0, starts: 0 };
        let old =
            FeatureLevelRecord { name: features::METADATA_VERSION.into(), feature_level: level };
        let initial =
            if level == 30 { bootstrap::feature_levels().collect() } else { vec![old.into()] };
        cluster.controller.prepare_log(0, initial, &mut cluster.out);
        let own = ControllerRegistrationRequest { controller_id: node().id, ..Default::default() };
        let _ = cluster.controller.register_controller(0, own, &mut cluster.out);
        for (id, rack) in (1..).zip(racks) {
            cluster.register(id, |it| it.rack = Some(rack.to_string())).unwrap();
            cluster.heartbeat(id, false);
        }
        cluster
    }

    /// Four brokers, and the topic `t` with one partition on the first three.
    fn new(level: i16) -> Cluster {
        let mut cluster = Cluster::with(level, &["a"; 4]);
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1, 2, 3] }];
        cluster.create(CreatableTopic { num_partitions: -1, assignments, ..Default::default() });
        cluster
    }

    fn create(&mut self, topic: CreatableTopic) {
        let topics = vec![CreatableTopic { name: "t".into(), replication_factor: -1, ..topic }];
        let request = CreateTopicsRequest { topics, ..Default::default() };
        self.controller.create_topics(0, &request, &mut ids(900), &mut self.out);
    }

    /// Registers a new process of a broker that has not stopped cleanly, unless `edit` says so.
    fn register(
        &mut self,
        broker_id: i32,
        edit: impl FnOnce(&mut BrokerRegistrationRequest),
    ) -> Result<i64, ErrorCode> {
        self.starts += 1;
        let ranges = features::supported().into_iter().chain([features::fast_heartbeats()]);
        let features = ranges.map(Feature::from);
        let mut request = BrokerRegistrationRequest {
            broker_id,
            cluster_id: "cluster".into(),
            incarnation_id: id(self.starts),
            features: features.collect(),
            log_dirs: vec![id(broker_id as u128)],
            ..Default::default()
        };
        edit(&mut request);
        self.controller.register_broker(self.now_ms, request, &mut self.out)
    }

    fn epoch(&self, broker: i32) -> i64 {
        self.controller.image().brokers[&broker].epoch
    }

    fn heartbeat(&mut self, broker_id: i32, want_shut_down: bool) -> BrokerHeartbeatResponse {
        let broker_epoch = self.epoch(broker_id);
        let current_metadata_offset = self.controller.next_offset() - 1;
        let request = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch,
            current_metadata_offset,
            want_shut_down,
            ..Default::default()
        };
        let (response, _) =
            self.controller.heartbeat(self.now_ms, &request, &mut self.out).unwrap();
        self.controller.committed_end = self.controller.next_offset();
        response
    }

    fn kill(&mut self, broker: i32) {
        self.controller.end_session(self.now_ms, broker, "test", &mut self.out);
    }

    fn restart(&mut self, broker: i32, is_clean: bool) {
        let epoch = if is_clean { self.epoch(broker) } else { -1 };
        self.register(broker, |it| it.previous_broker_epoch = epoch).unwrap();
        self.heartbeat(broker, false);
    }

    /// Lets time pass, with heartbeats from these brokers.
    fn wait(&mut self, span_ms: i64, alive: &[i32]) {
        for _ in 0..span_ms / 100 {
            self.now_ms += 100;
            for id in alive {
                self.heartbeat(*id, false);
            }
            self.controller.check_sessions(self.now_ms, &mut self.out);
            self.controller.rebalance(self.now_ms, &mut self.out);
            self.controller.balance(self.now_ms, &mut self.out);
        }
    }

    /// The partition, after checking that the log's bytes give the controller's own image.
    fn partition(&self) -> PartitionImage {
        let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
        fold.apply_batches(&self.out.concat()).unwrap();
        assert_eq!(fold.staged(), self.controller.image());
        fold.staged().topic_named("t").unwrap().partitions[&0].clone()
    }

    fn state(&self) -> (i32, Vec<i32>, Vec<i32>) {
        let PartitionImage { leader, isr, elr, .. } = self.partition();
        (leader, isr, elr)
    }

    /// Has the leader propose an ISR. `edit` may spoil the proposal.
    fn propose(&mut self, isr: &[i32], edit: impl FnOnce(&mut PartitionProposal)) -> ErrorCode {
        let mut request = self.proposal(isr);
        edit(&mut request.topics[0].partitions[0]);
        self.controller.alter_partitions(0, &request, &mut self.out).topics[0].partitions[0]
            .error_code
    }

    fn set_min_isr(&mut self, value: &str) {
        let changes = vec![("min.insync.replicas".into(), AlterConfigOp::Set, Some(value.into()))];
        let resources =
            vec![ResourceChange { kind: RESOURCE_TOPIC, name: Ok("t".into()), changes }];
        let changes = ConfigChanges { resources, ..ConfigChanges::default() };
        self.controller.alter_configs(0, &changes, &mut self.out);
    }

    fn latest(&self) -> &PartitionImage {
        self.controller.image().partition(id(900), 0).unwrap()
    }

    fn proposal(&self, isr: &[i32]) -> AlterPartitionRequest {
        let PartitionImage { leader, leader_epoch, partition_epoch, .. } = *self.latest();
        let member = |id: &i32| BrokerState { broker_id: *id, broker_epoch: self.epoch(*id) };
        let new_isr_with_epochs = isr.iter().map(member).collect();
        let proposal = PartitionProposal {
            leader_epoch,
            partition_epoch,
            new_isr_with_epochs,
            ..Default::default()
        };
        let topics = vec![TopicProposal { topic_id: id(900), partitions: vec![proposal] }];
        AlterPartitionRequest { broker_id: leader, broker_epoch: self.epoch(leader), topics }
    }

    fn reassign(&mut self, replicas: Option<Vec<i32>>) -> ErrorCode {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas }];
        let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        self.controller.reassign(0, &request, &mut self.out).responses[0].partitions[0].error_code
    }
}

#[test]
fn a_silent_broker_is_fenced_after_two_seconds_unless_it_is_an_apache_broker() {
    let mut cluster = Cluster::new(30);
    cluster.kill(4);
    cluster.register(4, |it| drop(it.features.pop())).unwrap();
    cluster.heartbeat(4, false);
    cluster.wait(1900, &[2, 3]);
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
    cluster.wait(100, &[2, 3]);
    assert_eq!(cluster.state(), (2, vec![2, 3], vec![]));
    cluster.wait(6900, &[2, 3]);
    assert!(!cluster.controller.image().brokers[&4].fenced);
    cluster.wait(100, &[2, 3]);
    assert!(cluster.controller.image().brokers[&4].fenced);
}

#[test]
fn a_controller_that_was_paused_fences_nobody() {
    let mut cluster = Cluster::new(30);
    cluster.now_ms += 60_000;
    cluster.wait(400, &[]);
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn a_controller_that_is_new_or_hears_nobody_waits_nine_seconds_for_a_broker() {
    for is_new in [false, true] {
        let mut cluster = Cluster::new(30);
        if is_new {
            cluster.controller.inherit_sessions(0, None);
        }
        cluster.wait(4000, if is_new { &[2, 3] } else { &[] });
        cluster.wait(4900, &[2, 3]);
        assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
        cluster.wait(100, &[2, 3]);
        assert_eq!(cluster.state(), (2, vec![2, 3], vec![]));
        cluster.wait(2000, &[3]);
        assert_eq!(cluster.state().0, 3, "a broker that was heard has the short session again");
    }
}

#[test]
fn a_registration_is_checked() {
    let mut cluster = Cluster::new(30);
    assert_eq!(cluster.register(1, |_| ()), Err(ErrorCode::DuplicateBrokerRegistration));
    assert_eq!(
        cluster.register(5, |it| it.cluster_id.clear()),
        Err(ErrorCode::InconsistentClusterId)
    );
    assert_eq!(
        cluster.register(5, |it| it.log_dirs = vec![id(1)]),
        Err(ErrorCode::InvalidRegistration)
    );
    assert_eq!(
        cluster.register(5, |it| it.features.truncate(1)),
        Err(ErrorCode::UnsupportedVersion)
    );
    let epoch = cluster.epoch(1);
    assert_eq!(cluster.register(1, |it| it.incarnation_id = id(1)), Ok(epoch));
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn only_a_replica_that_stopped_cleanly_stays_eligible() {
    let mut cluster = Cluster::new(30);
    for id in [3, 2, 1] {
        cluster.kill(id);
    }
    assert_eq!(cluster.state(), (-1, vec![], vec![2, 1]));
    cluster.restart(3, true);
    cluster.restart(1, false);
    assert_eq!(cluster.state(), (-1, vec![], vec![2]));
    cluster.restart(2, true);
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
    assert_eq!(cluster.partition().leader_recovery_state, 0);
}

#[test]
fn the_last_leader_leads_again_after_an_outage_unless_its_disk_is_new() {
    for has_new_disk in [false, true] {
        let mut cluster = Cluster::new(30);
        for id in [3, 2, 1] {
            cluster.kill(id);
        }
        cluster.restart(2, false);
        cluster
            .register(1, |it| it.log_dirs = vec![id(if has_new_disk { 77 } else { 1 })])
            .unwrap();
        cluster.heartbeat(1, false);
        let last_known = cluster.partition().last_known_elr;
        assert_eq!((cluster.state().0, last_known), (if has_new_disk { -1 } else { 1 }, vec![]));

        let request = ElectLeadersRequest {
            election_type: ELECTION_UNCLEAN,
            topic_partitions: None,
            timeout_ms: 0,
        };
        cluster.controller.elect_leaders(0, &request, &mut cluster.out);
        assert_eq!(cluster.state().0, if has_new_disk { 2 } else { 1 });
    }
}

#[test]
fn an_empty_replica_is_the_last_choice_of_any_election() {
    // Version 20 has directories, but no eligible leader replicas.
    for (level, is_unregistered) in [(30, false), (30, true), (20, false)] {
        let mut cluster = Cluster::new(level);
        for id in [3, 2, 1] {
            cluster.kill(id);
        }
        cluster.restart(2, false);
        if is_unregistered {
            cluster.controller.unregister_broker(0, 1, &mut cluster.out).unwrap();
        }
        cluster.register(1, |it| it.log_dirs = vec![id(77)]).unwrap();
        cluster.heartbeat(1, false);
        let PartitionImage { leader, replicas, isr, elr, last_known_elr, .. } = cluster.partition();
        assert_eq!((leader, replicas), (-1, vec![2, 3, 1]), "{level}");
        assert_eq!(isr.len() + elr.len() + last_known_elr.len(), 0, "{level}");
    }
}

#[test]
fn a_new_minimum_isr_does_not_strand_a_partition_without_a_leader() {
    let mut cluster = Cluster::new(30);
    for id in [3, 2, 1] {
        cluster.kill(id);
    }
    cluster.set_min_isr("3");
    cluster.restart(2, true);
    assert_eq!(cluster.state(), (2, vec![2], vec![1]));
}

#[test]
fn a_move_that_gets_a_new_target_drops_the_old_one() {
    let mut cluster = Cluster::new(30);
    cluster.reassign(Some(vec![4, 2, 3]));
    cluster.reassign(Some(vec![2, 3]));
    assert_eq!(cluster.partition().replicas, [2, 3]);
}

#[test]
fn at_old_metadata_versions_the_last_replica_stays_in_the_isr() {
    for level in [7, 14, 17] {
        let mut cluster = Cluster::new(level);
        for id in [3, 2, 1] {
            cluster.kill(id);
        }
        assert_eq!(cluster.state(), (-1, vec![1], vec![]));
        assert_eq!(cluster.partition().leader_epoch, if level < 12 { 3 } else { 1 });
        cluster.restart(1, false);
        assert_eq!(cluster.state(), (1, vec![1], vec![]));
    }
}

/// Among the cases is KAFKA-15221: a fetch from before a follower's restart.
#[test]
fn a_stale_or_invalid_isr_is_refused() {
    let mut cluster = Cluster::new(30);
    cluster.kill(3);
    assert_eq!(cluster.propose(&[1, 2, 3], |_| ()), ErrorCode::IneligibleReplica);
    let old = cluster.epoch(3);
    cluster.restart(3, false);
    let from_before = |it: &mut PartitionProposal| it.new_isr_with_epochs[2].broker_epoch = old;
    assert_eq!(cluster.propose(&[1, 2, 3], from_before), ErrorCode::IneligibleReplica);
    assert_eq!(
        cluster.propose(&[1], |it| it.partition_epoch -= 1),
        ErrorCode::InvalidUpdateVersion
    );
    assert_eq!(cluster.propose(&[1], |it| it.leader_epoch -= 1), ErrorCode::FencedLeaderEpoch);
    for isr in [&[2, 3][..], &[1, 1], &[1, 4]] {
        assert_eq!(cluster.propose(isr, |_| ()), ErrorCode::InvalidRequest);
    }
    assert_eq!(cluster.propose(&[1, 2, 3], |_| ()), ErrorCode::None);
    assert_eq!(cluster.state(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn a_shutdown_ends_when_all_brokers_know_the_new_leader_and_leadership_returns_later() {
    let mut cluster = Cluster::new(30);
    assert!(!cluster.heartbeat(1, true).should_shut_down);
    assert_eq!(cluster.state(), (2, vec![2, 3], vec![]));
    cluster.wait(100, &[2, 3]);
    assert!(!cluster.heartbeat(1, true).should_shut_down);
    cluster.wait(100, &[4]);
    assert!(cluster.heartbeat(1, true).should_shut_down);

    cluster.restart(1, true);
    cluster.propose(&[2, 3, 1], |_| ());
    cluster.wait(300_000, &[1, 2, 3]);
    assert_eq!(cluster.state().0, 1);
}

#[test]
fn a_move_ends_when_the_new_replica_is_in_sync_and_can_be_cancelled_before() {
    let mut cluster = Cluster::new(30);
    assert_eq!(cluster.reassign(None), ErrorCode::NoReassignmentInProgress);
    cluster.reassign(Some(vec![4, 2, 3]));
    let moving = cluster.partition();
    assert_eq!(
        (moving.replicas, moving.adding, moving.removing),
        (vec![4, 2, 3, 1], vec![4], vec![1])
    );
    assert_eq!(cluster.reassign(None), ErrorCode::None);
    assert_eq!(cluster.partition().replicas, [2, 3, 1]);

    cluster.reassign(Some(vec![4, 2, 3]));
    assert_eq!(cluster.propose(&[1, 2, 3, 4], |_| ()), ErrorCode::NewLeaderElected);
    assert_eq!(
        (cluster.partition().replicas, cluster.state()),
        (vec![4, 2, 3], (4, vec![2, 3, 4], vec![]))
    );
}

#[test]
fn replicas_are_spread_over_racks_and_leaders_over_brokers() {
    let mut cluster = Cluster::with(30, &["a", "a", "b", "b", "c", "c", "c"]);
    cluster.kill(7);
    cluster.create(CreatableTopic { num_partitions: 60, ..Default::default() });
    let image = cluster.controller.image();
    let mut leaders = BTreeMap::<i32, usize>::new();
    for partition in image.topic_named("t").unwrap().partitions.values() {
        let racks: BTreeSet<_> =
            partition.replicas.iter().map(|id| &image.brokers[id].rack).collect();
        assert_eq!((racks.len(), partition.isr.len()), (3, 3), "{partition:?}");
        *leaders.entry(partition.leader).or_default() += 1;
    }
    assert_eq!(leaders, (1..=6).map(|id| (id, 10)).collect());
}

#[test]
fn a_late_copy_of_a_refused_proposal_is_refused_too() {
    let mut cluster = Cluster::new(30);
    cluster.kill(3);
    let late = cluster.proposal(&[1, 2, 3]);
    assert_eq!(cluster.propose(&[1, 2, 3], |_| {}), ErrorCode::IneligibleReplica);
    cluster.heartbeat(3, false);
    cluster.controller.alter_partitions(0, &late, &mut cluster.out);
    assert_eq!(cluster.state().1, [1, 2], "the leader no longer waits for broker 3");
    assert_eq!(cluster.propose(&[1, 2, 3], |_| {}), ErrorCode::None);
}
