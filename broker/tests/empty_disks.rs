//! A broker that starts while a volume is not mounted does not take its partitions for empty.

use std::fs;
use std::path::{Path, PathBuf};

use ringlog_client::requests;
use ringlog_testkit::http;
use ringlog_wire::api::create_topics::{self, CreateTopicsRequest, CreateTopicsResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchResponse};

use crate::cluster::on_broker_2;
use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::process::Signal;
use crate::common::records::batch;
use crate::common::{eventually, wait_until};
use crate::monitoring::commit_all;

/// Starts a controller, and broker 2 with these folders as its volumes.
fn start(volumes: &[&str]) -> (Cluster, Vec<PathBuf>) {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    let volumes = Vec::from_iter(volumes.iter().map(|name| cluster.dir.path().join(name)));
    let listed = Vec::from_iter(volumes.iter().map(|path| path.display().to_string()));
    cluster.log_dirs = Some(listed.join(",").into());
    cluster.start_broker(2);
    (cluster, volumes)
}

/// Creates a topic whose only replica is on broker 2.
fn create(cluster: &Cluster, name: &str) -> Topic {
    let request = CreateTopicsRequest { topics: vec![on_broker_2(name)], ..Default::default() };
    let response: CreateTopicsResponse = cluster.client(1).call(&create_topics::API, 7, &request);
    Topic { name: name.into(), id: response.topics[0].topic_id }
}

/// The offset at which broker 2 acknowledges a write.
fn try_write(cluster: &Cluster, topic: &Topic) -> Option<i64> {
    let response = cluster.client(2).produce(topic, 0, batch(&[b"record"]));
    response.error_code.is_none().then_some(response.base_offset)
}

fn write(cluster: &Cluster, topic: &Topic) -> i64 {
    eventually("a write", || try_write(cluster, topic))
}

fn stop(cluster: &mut Cluster) {
    assert!(cluster.running.remove(&2).unwrap().stop(Signal::TERM).success());
}

/// Starts broker 2, and waits until the controller has let it in.
fn start_again(cluster: &mut Cluster, flags: &str) {
    cluster.spawn(&format!("--roles broker {flags}"), 2, &[1]);
    cluster
        .await_status("the broker's return", |status| status["brokers"][1]["is_fenced"] == false);
    wait_until("the broker's start", || health(cluster).is_some_and(|it| !it.contains("starting")));
}

fn health(cluster: &Cluster) -> Option<String> {
    http::get(cluster.http_address(2), "/health").ok().map(|(_, body)| body)
}

/// Leaves an empty mount point.
fn unmount(volume: &Path) {
    fs::rename(volume, volume.with_extension("away")).unwrap();
    fs::create_dir(volume).unwrap();
}

fn mount(volume: &Path) {
    fs::remove_dir_all(volume).unwrap();
    fs::rename(volume.with_extension("away"), volume).unwrap();
}

#[track_caller]
fn assert_awaited(cluster: &Cluster, topic: &Topic) {
    wait_until("the report", || health(cluster).is_some_and(|it| it.contains("--lost-dirs")));
    assert_eq!(try_write(cluster, topic), None);
    assert!(cluster.client(2).fetch(topic, 0, 0).error_code != ringlog_wire::ErrorCode::None);
    assert!(!cluster.tool("status").0, "the cluster counts as healthy");
}

#[test]
#[ignore = "takes seconds"]
fn the_only_replica_waits_for_its_volume_or_for_the_operators_word() {
    let (mut cluster, volumes) = start(&["volume"]);
    let topic = create(&cluster, "orders");
    assert_eq!(write(&cluster, &topic), 0);
    stop(&mut cluster);
    unmount(&volumes[0]);
    // The first start formats the mount point, and the second must not trust it for that.
    for _ in 0..2 {
        start_again(&mut cluster, "");
        assert_awaited(&cluster, &topic);
        stop(&mut cluster);
    }
    mount(&volumes[0]);
    start_again(&mut cluster, "");
    assert_eq!(write(&cluster, &topic), 1);

    stop(&mut cluster);
    unmount(&volumes[0]);
    start_again(&mut cluster, "");
    let log = cluster.log(2);
    let word = log.split_whitespace().find(|word| word.starts_with("--lost-dirs=")).unwrap();
    stop(&mut cluster);
    start_again(&mut cluster, word);
    assert_eq!(write(&cluster, &topic), 0);
    cluster.expect("status --wait 60", "is healthy");
}

#[test]
#[ignore = "takes seconds"]
fn a_coordinator_does_not_answer_from_an_empty_volume() {
    let (mut cluster, volumes) = start(&["volume"]);
    create(&cluster, "__consumer_offsets");
    cluster.client(1).create("orders", 1);
    wait_until("a commit", || commit_all(&mut cluster.client(2), "billing", "orders", 1, 7));
    let committed = |cluster: &Cluster| {
        let request = requests::offset_fetch("billing");
        let told: OffsetFetchResponse = cluster.client(2).call(&offset_fetch::API, 5, &request);
        let offsets = told.topics.iter().map(|topic| topic.partitions[0].committed_offset);
        told.error_code.is_none().then(|| Vec::from_iter(offsets))
    };
    stop(&mut cluster);
    unmount(&volumes[0]);
    start_again(&mut cluster, "");
    wait_until("the report", || health(&cluster).is_some_and(|it| it.contains("--lost-dirs")));
    assert_eq!(committed(&cluster), None);
    assert!(!commit_all(&mut cluster.client(2), "billing", "orders", 1, 0));
    stop(&mut cluster);
    mount(&volumes[0]);
    start_again(&mut cluster, "");
    assert_eq!(eventually("the offsets", || committed(&cluster)), [7]);
}

#[test]
#[ignore = "takes seconds"]
fn no_replica_begins_empty_whichever_of_two_volumes_are_missing() {
    let (mut cluster, volumes) = start(&["first", "second"]);
    let topics = ["a", "b"].map(|name| create(&cluster, name));
    topics.iter().for_each(|topic| _ = write(&cluster, topic));
    let homes = topics.each_ref().map(|topic| {
        volumes.iter().position(|volume| volume.join(format!("{}-0", topic.name)).exists()).unwrap()
    });
    assert_ne!(homes[0], homes[1]);
    for (end, missing) in (1..).zip([&[0, 1][..], &[0], &[1]]) {
        stop(&mut cluster);
        missing.iter().for_each(|at| unmount(&volumes[*at]));
        if missing == [0] {
            // The second volume shows that the first had the metadata.
            cluster.spawn("--roles broker", 2, &[1]);
            assert!(cluster.running.remove(&2).unwrap().refusal().contains("Mount that disk"));
        } else {
            start_again(&mut cluster, "");
            for (topic, _) in topics.iter().zip(homes).filter(|(_, home)| missing.contains(home)) {
                assert_awaited(&cluster, topic);
            }
            stop(&mut cluster);
        }
        missing.iter().for_each(|at| mount(&volumes[*at]));
        start_again(&mut cluster, "");
        assert_eq!(topics.each_ref().map(|topic| write(&cluster, topic)), [end; 2]);
    }
}
