//! Creating a topic costs about the same with 10,000 partitions as with 10: from the request to the
//! delta, and everything that a shard computes from the delta. `broker/tests/metadata_changes.rs`
//! measures the same on a real broker.
//!
//! The fastest of many alternating runs is compared. A run is much shorter than a time slice and
//! other load can only slow it down, so the result holds on a busy machine.
#![allow(clippy::disallowed_methods, reason = "these tests measure time")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ringlog_wire::api::delete_topics::DeleteTopicsRequest;

use super::*;
use crate::defaults::BrokerDefaults;
use crate::metadata::topic_config::DURABILITY;
use crate::metadata::{Delta, DeltaQueue, no_effect};
use crate::rules;

const RUNS: usize = 300;

fn commit(controller: &mut Controller, commands: &[Command]) -> Delta {
    match controller.committed(end_of(commands)).remove(0) {
        Command::Publish(delta) => delta,
        other => panic!("{other:?}"),
    }
}

/// Creates a topic that enters every index, because its name can collide and it sets a durability.
fn create(controller: &mut Controller, number: u128, num_partitions: i32) -> Delta {
    let config = CreatableTopicConfig { name: DURABILITY.into(), value: Some("memory".into()) };
    let topic = CreatableTopic {
        name: format!("topic.{number}"),
        num_partitions,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let commands = controller.create_topics(NOW_MS, 0, &request, &mut ids(number));
    commit(controller, &commands)
}

fn cluster(topics: u128, partitions_each: i32) -> Controller {
    let (mut controller, _) = serving();
    (1..=topics).for_each(|number| drop(create(&mut controller, number, partitions_each)));
    controller
}

fn time_one_more_topic(controller: &mut Controller) -> Duration {
    let start = Instant::now();
    let delta = create(controller, 0, 1);
    let delta = DeltaQueue::new(1, delta.old.applied.offset).publish(delta).expect("it is idle");
    assert_eq!((delta.changed_topics().count(), delta.deleted_topics().count()), (1, 0));
    black_box((delta.reconfigured_topics(1), no_effect::warnings(&delta)));
    for topic in ["topic.0", "__consumer_offsets"] {
        black_box(rules::TopicRules::of(controller.config_sources(), topic));
        black_box(rules::log_config(
            controller.config_sources(),
            &BrokerDefaults::default(),
            topic,
        ));
    }
    drop(delta);
    let elapsed = start.elapsed();
    let request = DeleteTopicsRequest { topic_names: vec!["topic.0".into()], ..Default::default() };
    let commands = controller.delete_topics(NOW_MS, 0, &request);
    commit(controller, &commands);
    elapsed
}

fn assert_at_most_twice_the_cost(mut large: Controller) {
    let mut small = cluster(10, 1);
    let (mut with_few, mut with_many) = (Duration::MAX, Duration::MAX);
    for _ in 0..RUNS {
        with_few = with_few.min(time_one_more_topic(&mut small));
        with_many = with_many.min(time_one_more_topic(&mut large));
    }
    println!("{with_few:?} with 10 partitions, {with_many:?} with 10,000");
    assert!(with_many <= 2 * with_few);
}

#[test]
fn one_more_topic_among_ten_thousand_topics() {
    assert_at_most_twice_the_cost(cluster(10_000, 1));
}

#[test]
fn one_more_topic_among_a_few_large_topics() {
    assert_at_most_twice_the_cost(cluster(4, 2500));
}
