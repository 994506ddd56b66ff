//! The controller and the broker of its own process, on a new log and after a crash.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{CreatableTopic, CreateTopicsRequest};

use super::*;

/// A controller with the topic `t` of 2 partitions, and its log.
fn with_topic() -> (Controller, Vec<u8>) {
    let (mut controller, log) = serving();
    let mut out = Batches::new();
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: 2,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    controller.create_topics(NOW_MS, &request, &mut ids(1), &mut out);
    (controller, [log, out.concat()].concat())
}

fn leader_epochs(controller: &Controller) -> [i32; 2] {
    [0, 1].map(|index| controller.image().partition(id(1), index).unwrap().leader_epoch)
}

#[test]
fn a_new_log_begins_as_kafkas_does() {
    let mut lines = dump(&serving().1);
    lines.retain(|line| !line.starts_with('|'));
    assert_eq!(
        lines[3..],
        [
            "3 v0 BeginTransaction",
            "4 v0 FeatureLevel metadata.version 33",
            "5 v0 FeatureLevel eligible.leader.replicas.version 1",
            "6 v0 FeatureLevel group.version 1",
            "7 v0 FeatureLevel share.version 2",
            "8 v0 FeatureLevel streams.version 1",
            "9 v0 FeatureLevel transaction.version 2",
            "10 v0 Config 4: min.insync.replicas=Some(\"1\")",
            "11 v0 EndTransaction",
            "12 v0 RegisterController",
            "13 v4 RegisterBroker epoch 13 fenced true",
            "14 v0 BrokerRegistrationChange epoch 13 fenced -1 stopping 0",
        ]
    );
}

#[test]
fn a_node_starts_on_a_log_that_was_cut_after_any_batch() {
    let (_, whole) = with_topic();
    let mut rest = &whole[..];
    while let Ok((_, after)) = Batch::parse(rest) {
        let log = &whole[..whole.len() - rest.len()];
        let (controller, appended) = start(log, 2);
        assert_eq!(controller.image().cluster_config("min.insync.replicas"), Some("1"));
        let mut reader = ImageBuilder::new(MetadataImage::new("cluster"));
        reader.apply_batches(&[log, &appended].concat()).expect("the log folds");
        assert_eq!(reader.published(), controller.image());
        rest = after;
    }
}

#[test]
fn after_a_crash_the_own_broker_registers_at_once_and_leads_in_new_epochs() {
    let (controller, _) = start(&with_topic().1, 2);
    let partition = controller.image().partition(id(1), 0).unwrap();
    assert_eq!((partition.leader, partition.leader_recovery_state), (1, 0));
    assert_eq!(leader_epochs(&controller), [2, 2]);
}

#[test]
fn the_own_brokers_session_never_expires_and_no_other_process_takes_its_id() {
    let (mut controller, _) = serving();
    let mut out = Batches::new();
    for tick in 1..1000 {
        controller.check_sessions(NOW_MS + 100 * tick, &mut out);
    }
    assert!(out.is_empty());
    let other = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: "cluster".into(),
        incarnation_id: id(5),
        ..Default::default()
    };
    let refused = controller.register_broker(NOW_MS, other, &mut out);
    assert_eq!(refused, Err(ErrorCode::DuplicateBrokerRegistration));
}

#[test]
fn no_block_of_producer_ids_is_given_out_twice() {
    let block = |controller: &mut Controller, out: &mut Batches| {
        let epoch = controller.image().brokers[&1].epoch;
        controller.producer_ids(NOW_MS, 1, epoch, out).unwrap()
    };
    let (mut controller, log) = serving();
    let mut out = Batches::new();
    assert_eq!([(); 2].map(|()| block(&mut controller, &mut out)), [0..1000, 1000..2000]);
    let (mut controller, _) = start(&[log, out.concat()].concat(), 2);
    assert_eq!(block(&mut controller, &mut out), 2000..3000);
}
