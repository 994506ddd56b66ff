//! The changes of a mirror, also late and repeated ones.

use ringlog_metadata::mirror::{
    EPOCH_GAP, MirrorChange, MirrorOptions, PRODUCER_ID_RANGE, TopicOfSource, TopicPhase,
};

use super::*;

fn with_mirrors(request: &mut BrokerRegistrationRequest) {
    request.features.push(features::mirrors().into());
}

/// The source's topic `t`, with this id and these leader epochs.
fn follow(id: &str, epochs: &[i32], retention_ms: &str) -> MirrorChange {
    let settings = Some([("retention.ms".into(), retention_ms.into())].into());
    let topic = TopicOfSource {
        name: "t".into(),
        id: Some(id.into()),
        epochs: epochs.into(),
        settings,
        ..Default::default()
    };
    MirrorChange::Follow { cluster_id: "source".into(), topic }
}

fn create() -> MirrorChange {
    let source = Some("kafka:9092".into());
    MirrorChange::Create(MirrorOptions { source, topics: Some("t".into()), ..Default::default() })
}

impl Cluster {
    /// Three brokers with the mirror `old`, which copies the topic `t`.
    fn mirroring() -> Cluster {
        let mut cluster = Cluster::with(30, &[]);
        let features = vec![features::mirrors().into()];
        let own = ControllerRegistrationRequest {
            controller_id: node().id,
            features,
            ..Default::default()
        };
        cluster.controller.register_controller(0, own, &mut cluster.out).unwrap();
        for id in 1..=3 {
            cluster.register(id, with_mirrors).unwrap();
            cluster.heartbeat(id, false);
        }
        cluster.change_mirror(create()).unwrap();
        cluster.change_mirror(follow("first", &[7], "1000")).unwrap();
        cluster
    }

    fn change_mirror(&mut self, change: MirrorChange) -> Result<(), ErrorCode> {
        let out = &mut self.out;
        let result = self.controller.alter_mirror(0, 0, "old", &change, &mut ids(900), out);
        result.map_err(|error| error.code)
    }

    fn phase(&self) -> TopicPhase {
        self.controller.image().mirror_topic("t").unwrap().phase
    }
}

#[test]
fn a_copy_begins_above_the_epochs_and_the_producer_ids_of_its_source() {
    let mut cluster = Cluster::mirroring();
    assert_eq!(cluster.partition().leader_epoch, 7 + EPOCH_GAP);
    assert!(cluster.controller.image().producer_id_floor() >= PRODUCER_ID_RANGE);
    cluster.change_mirror(follow("first", &[9, i32::MAX], "1000")).unwrap();
    let added = cluster.controller.image().partition(id(900), 1).unwrap();
    assert_eq!(added.leader_epoch, i32::MAX / 2 + EPOCH_GAP);
}

#[test]
fn a_repeated_change_writes_nothing() {
    let mut cluster = Cluster::mirroring();
    let written = cluster.out.len();
    for change in [create(), follow("first", &[7], "1000"), MirrorChange::Resume] {
        cluster.change_mirror(change).unwrap();
    }
    assert_eq!(cluster.out.len(), written);
}

#[test]
fn the_settings_of_another_topic_do_not_reach_the_copy() {
    let mut cluster = Cluster::mirroring();
    let refusal = cluster.change_mirror(follow("second", &[0], "1"));
    assert_eq!(refusal, Err(ErrorCode::InconsistentTopicId));
    assert_eq!(cluster.controller.image().topic_config("t", "retention.ms"), Some("1000"));
}

#[test]
fn a_topic_only_moves_forward_once_it_is_sealing() {
    use MirrorChange::{Failover, Finish, Promote, Resume, Seal};
    use TopicPhase::{Copying, Draining, Promoted, Sealing};
    let seal = || Seal(vec![(id(900).to_string(), 0)]);
    let finish = || Finish(id(900).to_string());
    let promote = || Promote { topics: Vec::new(), left_out: Vec::new() };
    let mut cluster = Cluster::mirroring();
    for (change, is_accepted, phase) in [
        (seal(), false, Copying),
        (promote(), true, Draining),
        (finish(), false, Draining),
        (Resume, true, Copying),
        (seal(), false, Copying),
        (promote(), true, Draining),
        (seal(), true, Sealing),
        (Resume, true, Sealing),
        (promote(), true, Sealing),
        (follow("first", &[7, 7], "1"), false, Sealing),
        (finish(), true, Promoted),
        (finish(), false, Promoted),
        (Failover(vec![]), true, Promoted),
    ] {
        let is_ok = cluster.change_mirror(change.clone()).is_ok();
        assert_eq!((is_ok, cluster.phase()), (is_accepted, phase), "{change:?}");
        for counted in [Copying, Draining, Sealing, Promoted] {
            let count = cluster.controller.image().mirror_topic_count("old", counted);
            assert_eq!(count, usize::from(counted == phase), "{change:?}");
        }
    }
    assert_eq!(
        cluster.partition().leader_epoch,
        8 + EPOCH_GAP,
        "writes have an epoch of their own"
    );
}

#[test]
fn a_waiting_promotion_does_not_get_the_exceptions_of_another() {
    let mut cluster = Cluster::mirroring();
    let whole = MirrorChange::Promote { topics: Vec::new(), left_out: Vec::new() };
    cluster.change_mirror(whole).unwrap();
    let part = MirrorChange::Promote { topics: vec!["t".into()], left_out: vec!["groups".into()] };
    assert_eq!(cluster.change_mirror(part), Err(ErrorCode::InvalidRequest));
}

#[test]
fn a_broker_that_would_write_to_a_copy_and_a_mirror_exclude_each_other() {
    let mut cluster = Cluster::mirroring();
    assert!(cluster.register(4, |_| {}).is_err());
    cluster.change_mirror(MirrorChange::Delete { with_topics: true }).unwrap();
    assert_eq!(cluster.controller.image().mirror_topic_count("old", TopicPhase::Copying), 0);
    cluster.register(4, |_| {}).unwrap();
    assert_eq!(cluster.change_mirror(create()), Err(ErrorCode::InvalidRequest));
}

/// A new topic of the source.
fn follow_new(name: &str, partitions: usize) -> MirrorChange {
    let topic =
        TopicOfSource { name: name.into(), epochs: vec![0; partitions], ..Default::default() };
    MirrorChange::Follow { cluster_id: "source".into(), topic }
}

#[test]
fn a_new_topic_joins_a_promotion_until_the_mirror_has_ended() {
    let mut cluster = Cluster::mirroring();
    let promote = MirrorChange::Promote { topics: Vec::new(), left_out: Vec::new() };
    cluster.change_mirror(promote).unwrap();
    cluster.change_mirror(follow_new("late", 1)).unwrap();
    let late = cluster.controller.image().mirror_topic("late").unwrap();
    assert_eq!(late.phase, TopicPhase::Draining);
    cluster.change_mirror(MirrorChange::Failover(Vec::new())).unwrap();
    assert_eq!(cluster.change_mirror(follow_new("later", 1)), Err(ErrorCode::InvalidRequest));
}

#[test]
fn the_limit_on_partitions_counts_all_topics_of_the_mirror_and_no_others() {
    let mut cluster = Cluster::mirroring();
    let of_other = &follow_new("other", 5);
    for change in [&create(), of_other] {
        let out = &mut cluster.out;
        cluster.controller.alter_mirror(0, 0, "new", change, &mut ids(800), out).unwrap();
    }
    // With the partition of `t`, these are the 30,000 that three brokers allow.
    for (name, partitions) in [("a", 7500), ("b", 7500), ("c", 7500), ("d", 7499)] {
        cluster.change_mirror(follow_new(name, partitions)).unwrap();
    }
    assert_eq!(cluster.change_mirror(follow_new("d", 7499)), Ok(()), "it counts only once");
    assert_eq!(cluster.change_mirror(follow_new("e", 1)), Err(ErrorCode::PolicyViolation));
}

#[test]
fn a_mirror_cannot_change_the_topic_of_another() {
    let mut cluster = Cluster::mirroring();
    let mut change = |change: MirrorChange| {
        let out = &mut cluster.out;
        let result = cluster.controller.alter_mirror(0, 0, "new", &change, &mut ids(800), out);
        result.map_err(|error| error.code)
    };
    change(create()).unwrap();
    assert_eq!(change(follow("first", &[7], "1")), Err(ErrorCode::TopicAlreadyExists));
    assert_eq!(change(MirrorChange::Finish(id(900).to_string())), Err(ErrorCode::UnknownTopicId));
}
