//! Creating a topic costs about the same with 10,000 partitions as with 10: from the request to the
//! delta, and everything that a shard computes from the delta.
//!
//! The fastest of many alternating runs is compared. A run is much shorter than a time slice and
//! other load can only slow it down, so the result holds on a busy machine.
#![allow(clippy::disallowed_methods, reason = "these tests measure time")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::topic_config::DURABILITY;
use ringlog_metadata::{DeltaQueue, MetadataDelta, no_effect, rules};
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ringlog_wire::api::delete_topics::DeleteTopicsRequest;

use super::*;

const RUNS: usize = 300;

/// A controller, and the metadata of a broker that follows its log.
struct Cluster {
    controller: Controller,
    broker: ImageBuilder,
}

impl Cluster {
    fn commit<R>(
        &mut self,
        decision: impl FnOnce(&mut Controller, &mut Batches) -> R,
    ) -> MetadataDelta {
        let mut out = Batches::new();
        decision(&mut self.controller, &mut out);
        self.broker.apply_batches(&out.concat()).expect("the log folds");
        self.broker.take_delta().expect("something has changed")
    }
}

/// Creates a topic that enters every index, because its name can collide and it sets a durability.
fn create(cluster: &mut Cluster, number: u128, num_partitions: i32) -> MetadataDelta {
    let config = CreatableTopicConfig { name: DURABILITY.into(), value: Some("written".into()) };
    let topic = CreatableTopic {
        name: format!("topic.{number}"),
        num_partitions,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    cluster.commit(|it, out| it.create_topics(NOW_MS, &request, &mut ids(number), out))
}

fn cluster(topics: u128, partitions_each: i32) -> Cluster {
    let (controller, log) = serving();
    let mut broker = ImageBuilder::new(MetadataImage::new("cluster"));
    broker.apply_batches(&log).expect("the log folds");
    let mut cluster = Cluster { controller, broker: broker.with_deltas() };
    for number in 1..=topics {
        create(&mut cluster, number, partitions_each);
    }
    cluster
}

fn time_one_more_topic(cluster: &mut Cluster) -> Duration {
    let start = Instant::now();
    let delta = create(cluster, 0, 1);
    let delta = DeltaQueue::new(1, delta.old.applied.offset).publish(delta).expect("it is idle");
    assert_eq!((delta.changed_topics().count(), delta.deleted_topics().count()), (1, 0));
    black_box((delta.reconfigured_topics(1), no_effect::warnings(&delta)));
    for topic in ["topic.0", "__consumer_offsets"] {
        black_box(rules::TopicRules::of(cluster.controller.config_sources(), topic));
        black_box(rules::log_config(
            cluster.controller.config_sources(),
            &BrokerDefaults::default(),
            topic,
        ));
    }
    drop(delta);
    let elapsed = start.elapsed();
    let request = DeleteTopicsRequest { topic_names: vec!["topic.0".into()], ..Default::default() };
    cluster.commit(|it, out| it.delete_topics(NOW_MS, &request, out));
    elapsed
}

fn assert_at_most_twice_the_cost(mut large: Cluster) {
    let mut small = cluster(10, 1);
    let mut with_few = Duration::MAX;
    let mut with_many = Duration::MAX;
    for _ in 0..RUNS {
        with_few = with_few.min(time_one_more_topic(&mut small));
        with_many = with_many.min(time_one_more_topic(&mut large));
    }
    println!("{with_few:?} with 10 partitions, {with_many:?} with 10,000");
    assert!(with_many <= 2 * with_few);
}

#[test]
#[ignore = "takes seconds"]
fn one_more_topic_among_ten_thousand_topics() {
    assert_at_most_twice_the_cost(cluster(10_000, 1));
}

#[test]
fn one_more_topic_among_a_few_large_topics() {
    assert_at_most_twice_the_cost(cluster(4, 2500));
}
