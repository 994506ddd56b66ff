//! The metrics of groups, and the files of `deploy/monitoring`. `cargo acceptance cluster
//! monitoring` tries both with a real Prometheus.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_client::requests;
use ringlog_coordinators::group::{GroupSummary, TopicOffsets};
use ringlog_metadata::TopicPartition;
use ringlog_metrics::groups;
use ringlog_metrics::groups::EndOffsets;
use ringlog_testkit::http;
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid};

use crate::common::cluster::Cluster;
use crate::common::exposition::{Page, scrape, scrape_at};
use crate::common::process::{Launch, Signal};
use crate::common::records::batch;
use crate::common::{Broker, Client, Options, eventually};
use crate::groups::{AT_ONCE, commit, coordinator, join_new, sync};

const LAG: &str = "ringlog_group_lag";
const NOT_LISTED: &str = "ringlog_group_series_not_listed";

/// Commits `offset` in the first partitions of a topic. Returns whether that has succeeded.
pub fn commit_all(client: &mut Client, group: &str, topic: &str, count: i32, offset: i64) -> bool {
    // The lookup creates `__consumer_offsets`.
    let lookup = FindCoordinatorRequest { key: group.into(), ..Default::default() };
    let _: FindCoordinatorResponse = client.call(&find_coordinator::API, 3, &lookup);
    let request = requests::offset_commit(group, topic, 0..count, offset, "");
    let response: OffsetCommitResponse = client.call(&offset_commit::API, 7, &request);
    response.errors().iter().all(|code| code.is_none())
}

fn start() -> Broker {
    let set = vec![AT_ONCE, "offsets.topic.num.partitions=4"];
    Broker::start_with(Options { http: "127.0.0.1:0", set, ..Options::two_shards() })
}

pub fn await_page(broker: &Broker, what: &str, check: impl Fn(&Page) -> bool) -> Page {
    eventually(what, || Some(scrape(broker)).filter(&check))
}

#[test]
fn the_metrics_follow_a_group_until_its_topic_is_deleted() {
    let broker = start();
    let topic = broker.client().create("t", 1);
    broker.client().append(&topic, 0, batch(&[b"value".as_slice(); 10]));
    let mut client = coordinator(&broker, "g");
    let joined = join_new(&mut client, "g");
    sync(&mut client, "g", &joined);
    assert_eq!(commit(&mut client, "g", Some(&joined), 3), ErrorCode::None);
    let labels = [("group", "g"), ("topic", "t")];
    let page = await_page(&broker, "the lag", |page| page.get(LAG, &labels) == Some(7.0));
    assert_eq!(page.get("ringlog_group_committed_offsets", &labels), Some(3.0));
    assert_eq!(page.get("ringlog_group_lag_unknown_partitions", &[]), Some(0.0));
    assert_eq!(page.get("ringlog_healthy", &[]), Some(1.0));
    assert_eq!(page.sum("ringlog_groups", &[]), 1.0);
    // On a slow machine the member's session may have ended, which is one more rebalance.
    let value = |name| page.sum(name, &labels[..1]);
    let is_stable = page.sum("ringlog_group_state", &[labels[0], ("state", "Stable")]) > 0.0;
    let expected = if is_stable { (1.0, 1.0) } else { (0.0, 2.0) };
    assert_eq!((value("ringlog_group_members"), value("ringlog_group_rebalances_total")), expected);

    broker.client().delete("t");
    broker.client().create("t", 1);
    await_page(&broker, "no lag in the new topic", |page| page.get(LAG, &labels).is_none());
}

#[test]
#[ignore = "takes seconds"]
fn groups_that_need_several_pages_are_each_counted_once() {
    const PARTITIONS: i32 = 50;
    const GROUPS: usize = 300;
    let broker = start();
    let topic = broker.client().create("t", PARTITIONS);
    broker.client().append_to_all(&topic, 0..PARTITIONS, &batch(&[b"value".as_slice(); 3]));
    let mut client = broker.client();
    for group in (0..GROUPS).map(|at| format!("group-{at}")) {
        eventually("a commit", || {
            commit_all(&mut client, &group, "t", PARTITIONS, 1).then_some(())
        });
    }
    let all = GROUPS as f64 * f64::from(2 * PARTITIONS);
    let page = await_page(&broker, "all groups", |page| page.sum(LAG, &[]) == all);
    assert_eq!(page.get("ringlog_groups", &[("state", "Empty")]), Some(GROUPS as f64));
    assert_eq!(page.get(NOT_LISTED, &[]), Some(0.0));
}

#[test]
fn a_limit_of_zero_keeps_groups_private() {
    let process = Launch { flags: "--group-series 0", ..Launch::default() }.start();
    let mut client = process.client();
    client.create("t", 1);
    eventually("a commit", || commit_all(&mut client, "secret", "t", 1, 0).then_some(()));
    let (_, text) = eventually("a page", || Some(process.get("/metrics")).filter(|it| it.0 == 200));
    assert!(!text.contains("ringlog_group") && !text.contains("secret"), "{text}");
}

/// A group that has committed these offsets in the topic `t`.
fn group(id: &str, is_active: bool, offsets: &[i64]) -> GroupSummary {
    let offsets = (0..).zip(offsets.iter().copied()).collect();
    let topics = vec![TopicOffsets { name: Arc::from("t"), id: Uuid::ZERO, offsets }];
    GroupSummary {
        id: id.into(),
        kind: "classic",
        state: "Empty",
        members: 0,
        epoch: 0,
        is_active,
        topics,
        share_partitions: Vec::new(),
    }
}

/// The page of these groups. Partitions 0 and 1 of `t` end at offset 100, and others are unknown.
fn page_of(groups: &[GroupSummary], series_max: usize) -> Page {
    let ends = [0, 1].map(|index| (TopicPartition { topic: Uuid::ZERO, index }, 100));
    Page::read(&groups::page(groups, &EndOffsets::from(ends), 0, series_max))
}

/// The label `group` of each series that has one.
fn named(page: &Page) -> Vec<&str> {
    page.samples.keys().filter_map(|(_, labels)| labels.get("group").map(String::as_str)).collect()
}

#[test]
fn the_limit_keeps_the_active_groups_with_the_largest_lag() {
    let groups = [
        group("abandoned", false, &[0]),
        group("current", true, &[100]),
        group("late", true, &[10]),
        group("slow", true, &[50]),
    ];
    let order = ["late", "slow", "current", "abandoned"];
    for series_max in 1..=33 {
        let page = page_of(&groups, series_max);
        let named = named(&page);
        let fitting = series_max / 8;
        assert_eq!(named.len(), 5 * fitting);
        let of_exporter = page.samples.keys().filter(|key| key.1.contains_key("consumergroup"));
        assert!(named.len() + of_exporter.count() <= series_max);
        assert_eq!(BTreeSet::from_iter(named), order[..fitting].iter().copied().collect());
        assert_eq!(page.get(NOT_LISTED, &[]), Some((32 - 8 * fitting) as f64));
        assert_eq!(page.sum("ringlog_groups", &[]), 4.0);
    }
}

#[test]
fn the_partitions_with_the_largest_lag_get_the_series_that_the_groups_leave() {
    let groups = [group("g", true, &[90, 10])];
    let lags = |series_max| {
        let page = page_of(&groups, series_max);
        let labels = |index| [("consumergroup", "g"), ("topic", "t"), ("partition", index)];
        let lags = ["0", "1"].map(|index| page.get("kafka_consumergroup_lag", &labels(index)));
        (lags, page.sum("ringlog_group_partitions_not_listed", &[]))
    };
    assert_eq!(lags(12), ([Some(10.0), Some(90.0)], 0.0));
    assert_eq!(lags(11), ([None, Some(90.0)], 1.0));
    assert_eq!(lags(9), ([None, None], 2.0));
}

#[test]
fn offsets_beyond_the_end_and_unknown_ends_add_no_lag() {
    let groups = [group("beyond", true, &[i64::MAX, 90, i64::MAX])];
    assert_eq!(page_of(&groups, 100).sum(LAG, &[]), 10.0);
    let unknown = Page::read(&groups::page(&groups, &EndOffsets::new(), 3, 100));
    assert_eq!(unknown.get(LAG, &[("group", "beyond"), ("topic", "t")]), None);
}

#[test]
fn a_name_is_escaped_or_left_out() {
    let longest = "x".repeat(255);
    let too_long = "x".repeat(256);
    let shown = [r#"a",topic="b"} 1 \"#, "gruppe-ä", "", &longest];
    let hidden = ["a\nringlog_healthy 0", "\u{1b}[2J", "a\0", "\u{9b}2J", &too_long];
    let groups: Vec<_> = shown.iter().chain(&hidden).map(|id| group(id, true, &[0])).collect();
    let page = page_of(&groups, 1000);
    assert_eq!(BTreeSet::from_iter(named(&page)), BTreeSet::from(shown));
    assert_eq!(page.get(NOT_LISTED, &[]), Some(8.0 * hidden.len() as f64));
}

#[test]
fn the_dashboard_and_the_alerts_name_only_metrics_that_exist() {
    let broker = start();
    let page = await_page(&broker, "the metrics of groups", |page| page.kinds.contains_key(LAG));
    let dashboard = include_str!("../deploy/monitoring/dashboard.json");
    serde_json::from_str::<serde_json::Value>(dashboard).expect("the dashboard is JSON");
    for text in [dashboard, include_str!("../deploy/monitoring/alerts.yml")] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let prefixes = ["ringlog_", "kafka_", "process_"];
        let names = words.filter(|word| prefixes.iter().any(|it| word.starts_with(it)));
        let names: BTreeSet<_> = names.map(|name| name.trim_end_matches("_bucket")).collect();
        let missing: Vec<_> = names.iter().filter(|it| !page.kinds.contains_key(**it)).collect();
        assert!(names.len() > 10 && missing.is_empty(), "{missing:?} of {names:?}");
    }
}

/// The names of a broker's figures that the dashboards and the alerts of Strimzi ask for.
const ASKED_BY_STRIMZI: &str = include_str!("data/strimzi-metrics.txt");

#[test]
fn the_dashboards_and_the_alerts_of_strimzi_find_their_series() {
    let broker = start();
    let mut client = broker.client();
    client.create("t", 1);
    eventually("a commit", || commit_all(&mut client, "g", "t", 1, 0).then_some(()));
    let page =
        await_page(&broker, "the lag", |page| page.samples.keys().any(|(name, _)| name == LAG));
    let served = BTreeSet::from_iter(page.samples.keys().map(|(name, _)| name.as_str()));
    let missing = Vec::from_iter(ASKED_BY_STRIMZI.lines().filter(|it| !served.contains(it)));
    assert_eq!(missing, [""; 0]);
}

/// Each series that kafka_exporter has served about a Ringlog cluster, with its labels.
const SERVED_BY_KAFKA_EXPORTER: &str = include_str!("data/kafka-exporter-1.9.0.txt");

#[test]
fn every_series_of_kafka_exporter_is_served_with_its_labels() {
    let broker = start();
    let mut client = broker.client();
    let topic = client.create("t", 2);
    client.append_to_all(&topic, 0..2, &batch(&[b"value".as_slice(); 10]));
    eventually("a commit", || commit_all(&mut client, "g", "t", 2, 3).then_some(()));
    let page = await_page(&broker, "the lag", |page| page.sum(LAG, &[]) == 14.0);
    let mut missing = BTreeSet::from_iter(SERVED_BY_KAFKA_EXPORTER.lines());
    for (name, labels) in page.samples.keys() {
        let labels = Vec::from_iter(labels.keys().map(String::as_str)).join(",");
        missing.remove(format!("{name}{{{labels}}}").as_str());
    }
    assert_eq!(missing, BTreeSet::new());
    let labels = [("consumergroup", "g"), ("topic", "t")];
    assert_eq!(page.get("kafka_consumergroup_lag_sum", &labels), Some(14.0));
    assert_eq!(page.get("kafka_consumergroup_current_offset_sum", &labels), Some(6.0));
    assert_eq!(page.get("kafka_brokers", &[]), Some(1.0));
}

/// Waits until the running nodes together serve exactly these samples of a metric.
fn await_samples(cluster: &Cluster, name: &str, labels: &[(&str, &str)], expected: &[f64]) {
    eventually(name, || {
        let pages = cluster.running.keys().map(|id| scrape_at(cluster.http_address(*id)));
        let samples = Vec::from_iter(pages.filter_map(|page| page.get(name, labels)));
        (samples == expected).then_some(())
    });
}

#[test]
#[ignore = "takes seconds"]
fn one_broker_reports_the_brokers_and_the_partitions_without_a_leader() {
    let mut cluster = Cluster::of_three();
    cluster.cli(1).out("topic create t --partitions 3 --replication-factor 1");
    let described = cluster.cli(1).json("topic describe t");
    let partitions = described[0]["partitions"].as_array().unwrap();
    let on_first = partitions.iter().position(|partition| partition["leader"] == 1).unwrap();
    await_samples(&cluster, "kafka_brokers", &[], &[3.0]);

    cluster.running.remove(&1).unwrap().stop(Signal::TERM);
    await_samples(&cluster, "kafka_brokers", &[], &[2.0]);
    await_samples(&cluster, "kafka_topic_partitions", &[("topic", "t")], &[3.0]);
    let labels = [("topic", "t"), ("partition", &on_first.to_string())];
    await_samples(&cluster, "kafka_topic_partition_under_replicated_partition", &labels, &[1.0]);

    // The quorum is gone with this node, so nobody fences it.
    cluster.kill(2);
    await_samples(&cluster, "kafka_brokers", &[], &[1.0]);
}

#[test]
#[ignore = "takes seconds"]
fn the_series_of_kafka_exporter_add_up_over_a_cluster() {
    let mut cluster = Cluster::of_three();
    cluster.cli(1).out("topic create t --partitions 6 --replication-factor 3");
    cluster.cli(1).feed("produce t", b"a\nb\nc\nd\n");
    let await_sums = |cluster: &Cluster, expected: [f64; 6]| {
        let sum_of = |suffix: &str| {
            let pages = cluster.running.keys().map(|id| scrape_at(cluster.http_address(*id)));
            pages
                .map(|it| it.sum(&format!("kafka_topic_partition{suffix}"), &[("topic", "t")]))
                .sum()
        };
        let suffixes = [
            "s",
            "_replicas",
            "_in_sync_replica",
            "_under_replicated_partition",
            "_leader_is_preferred",
            "_current_offset",
        ];
        eventually("the sums", || (suffixes.map::<_, f64>(sum_of) == expected).then_some(()));
    };
    await_sums(&cluster, [6.0, 18.0, 18.0, 0.0, 6.0, 4.0]);
    cluster.running.remove(&3).unwrap().stop(Signal::TERM);
    await_sums(&cluster, [6.0, 18.0, 12.0, 6.0, 4.0, 4.0]);
    let page = scrape_at(cluster.http_address(1));
    assert_eq!(page.sum("kafka_controller_kafkacontroller_activebrokercount", &[]), 2.0);
}

#[test]
fn groups_that_wait_for_their_topic_have_a_cause_in_the_log_and_in_the_health() {
    let mut cluster = Cluster::new();
    cluster.settings = vec!["offsets.topic.replication.factor=2".into()];
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let mut client = cluster.client(1);
    client.create("t", 1);
    let health = |cluster: &Cluster| http::get(cluster.http_address(1), "/health").unwrap();
    let remedy = "Start more brokers, or restart with --set offsets.topic.replication.factor=1.";
    eventually("the cause", || {
        assert!(!commit_all(&mut client, "g", "t", 1, 0));
        health(&cluster).1.contains(remedy).then_some(())
    });
    assert_eq!(health(&cluster).0, 503);
    assert!(
        cluster.log(1).contains("__consumer_offsets cannot be created, so consumer groups wait")
    );
    cluster.spawn("--roles broker", 2, &[1]);
    eventually("health", || {
        commit_all(&mut client, "g", "t", 1, 0);
        (health(&cluster).0 == 200).then_some(())
    });
}
