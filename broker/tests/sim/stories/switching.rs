//! A Ringlog broker takes over the data directory and the cluster role of an Apache Kafka broker.

use ringlog_client::requests;
use ringlog_console::health;
use ringlog_shard::sim;
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchRequest, OffsetFetchResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::records::PartitionChangeRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::health::broker_snapshot;
use super::{Setup, Story, seconds, tell, tell_with_model};

const DAY_MS: i64 = 24 * 3_600_000;
const FREQUENT_CHECKS: &[&str] = &[
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=100",
    "offsets.retention.check.interval.ms=1000",
];
const TWO_WEEKS: &str = "log.retention.hours=336";

async fn health_of(story: &Story, id: i32) -> String {
    health::health(&broker_snapshot(story, id).await).line()
}

/// Starts a stopped broker with frequent retention checks and these additional settings.
async fn start_with(story: &Story, id: i32, settings: &[&str]) {
    set(story, id, settings);
    story.start(id).await;
}

fn set(story: &Story, id: i32, settings: &[&str]) {
    let all = FREQUENT_CHECKS.iter().chain(settings);
    story.broker(id).flags.borrow_mut().set = all.map(ToString::to_string).collect();
}

async fn restart_with(story: &Story, id: i32, settings: &[&str]) {
    story.stop(id).await;
    start_with(story, id, settings).await;
}

/// Stops a broker, and starts it on an empty disk with the default retention.
async fn replace_by_a_new_one(story: &Story, id: i32) {
    story.stop(id).await;
    story.broker(id).wipe();
    start_with(story, id, &[]).await;
}

/// Sets a retention of 2 weeks on these brokers, and writes a 10-day-old record to `orders`.
async fn keep_two_weeks(story: &Story, replicas: &[i32]) {
    for &id in replicas {
        restart_with(story, id, &[TWO_WEEKS]).await;
    }
    story.create_topic("orders", 1, replicas, &[]).await;
    let mut old = BatchBuilder::new(BatchOptions::default());
    old.push(sim::wall_ms() - 10 * DAY_MS, None, Some(b"ten days old"), &[]);
    story.produce_batch("orders", &old.finish()).await;
}

/// Makes a broker the leader of `orders` for many retention checks. Returns the remaining records.
async fn kept_by(story: &Story, id: i32) -> Vec<String> {
    let replicas = story.partitions("orders").remove(0).replicas;
    story.wait_for_isr("orders", &replicas).await;
    story.elect("orders", id).await;
    sim::sleep(seconds(5)).await;
    story.stored(id, "orders-0")
}

#[test]
fn a_new_broker_deletes_nothing_by_a_default_that_keeps_less_than_the_others() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        keep_two_weeks(&story, &[1, 2]).await;
        replace_by_a_new_one(&story, 2).await;
        assert_eq!(kept_by(&story, 2).await, ["ten days old"]);
        let said = health_of(&story, 2).await;
        assert!(said.contains("Broker 1 has log.retention.hours=336"), "{said}");

        // Replace the last broker that has the setting. Its replacement learns it from broker 2.
        replace_by_a_new_one(&story, 1).await;
        assert_eq!(kept_by(&story, 1).await, ["ten days old"]);

        // Both brokers remember the retention across restarts, although neither has the setting.
        story.stop(1).await;
        restart_with(&story, 2, &[]).await;
        start_with(&story, 1, &[]).await;
        assert_eq!(kept_by(&story, 2).await, ["ten days old"]);

        restart_with(&story, 2, &["log.retention.hours=168"]).await;
        assert_eq!(kept_by(&story, 2).await, [""; 0], "an explicit retention applies");
        assert!(health_of(&story, 2).await.contains("healthy"));
    });
}

#[test]
fn a_broker_that_is_down_is_waited_for() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.stop(1).await;
        replace_by_a_new_one(&story, 2).await;
        story.create_topic("shared", 1, &[2, 1], &[]).await;
        story.create_topic("orders", 1, &[2], &[("min.insync.replicas", "1")]).await;
        sim::sleep(seconds(2)).await;
        let mut old = BatchBuilder::new(BatchOptions::default());
        old.push(sim::wall_ms() - 10 * DAY_MS, None, Some(b"ten days old"), &[]);
        story.produce_batch("orders", &old.finish()).await;
        assert_eq!(kept_by(&story, 2).await, ["ten days old"]);

        story.start(1).await;
        assert_eq!(kept_by(&story, 2).await, [""; 0], "broker 1 has the defaults too");
    });
}

async fn committed_offsets(story: &Story) -> usize {
    let request = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    let response: OffsetFetchResponse =
        story.call(2, &offset_fetch::API, 7, &request).await.expect("an answer");
    assert_eq!(response.error_code, ErrorCode::None);
    response.topics.len()
}

#[test]
fn committed_offsets_do_not_expire_by_a_default_that_keeps_less_than_the_others() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        restart_with(&story, 1, &["offsets.retention.minutes=43200"]).await;
        story.create_topic("orders", 1, &[2], &[]).await;
        story.create_topic("__consumer_offsets", 1, &[2], &[("min.insync.replicas", "1")]).await;
        sim::sleep(seconds(2)).await;
        let request = requests::offset_commit("g", "orders", [0], 0, "");
        let _: OffsetCommitResponse =
            story.call(2, &offset_commit::API, 8, &request).await.expect("an answer");

        story.stop(2).await;
        story.broker(2).machine.set_clock_skew(10 * DAY_MS);
        start_with(&story, 2, &[]).await;
        sim::sleep(seconds(5)).await;
        assert_eq!(committed_offsets(&story).await, 1);

        restart_with(&story, 2, &["offsets.retention.minutes=10080"]).await;
        sim::sleep(seconds(5)).await;
        assert_eq!(committed_offsets(&story).await, 0, "an explicit retention applies");
    });
}

/// Stops a broker, and removes from its directory what an Apache broker would not have written.
async fn make_apache(story: &Story, id: i32) {
    story.stop(id).await;
    let mut files = story.broker(id).copy_files();
    files.retain(|path, _| !path.starts_with("ringlog."));
    story.broker(id).restore_files(&files);
}

/// Asserts that a start fails with an error that contains `words`, and that it changes neither the
/// files nor the broker's registration.
async fn assert_refused(story: &Story, id: i32, words: &str) {
    let registration = || story.image().brokers[&id].clone();
    let files = story.broker(id).copy_files();
    let registered = registration();
    story.broker(id).exit_error.take();
    story.launch(id);
    story.wait_until("the start fails", || story.broker(id).exit_error.borrow().is_some()).await;
    let why = story.broker(id).exit_error.take().expect("it has failed");
    assert!(why.contains(words), "{why}");
    assert_eq!(registration(), registered);
    let now = story.broker(id).copy_files();
    // The reserve and the spare hold no data and are not flushed, so a power loss may change them.
    let paths = files
        .keys()
        .chain(now.keys())
        .filter(|path| !["ringlog.reserve", "ringlog.spare"].contains(&path.as_str()));
    let changed: Vec<_> = paths.filter(|path| files.get(*path) != now.get(*path)).collect();
    assert!(changed.is_empty(), "the start has changed {changed:?}");
}

#[test]
fn a_takeover_needs_to_know_the_retention() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        keep_two_weeks(&story, &[1, 2]).await;
        make_apache(&story, 2).await;
        set(&story, 2, &[]);
        assert_refused(&story, 2, "--set log.retention.hours=").await;

        // The controller assigns this replica to broker 2's directory before it exists there.
        story.create_topic("created-meanwhile", 1, &[1, 2], &[]).await;
        start_with(&story, 2, &[TWO_WEEKS]).await;
        assert_eq!(kept_by(&story, 2).await, ["ten days old"]);
    });
}

#[test]
fn one_of_two_log_directories_is_refused() {
    const OTHER_DISK: Uuid = Uuid([0xd2; 16]);
    let why = "only an Apache broker puts a replica into a second directory";
    tell_with_model(Setup { brokers: 1, ..Setup::DEFAULT }, why, async |story, model| {
        story.create_topic("here", 1, &[1], &[("min.insync.replicas", "1")]).await;
        story.produce("here", "record").await;
        make_apache(&story, 1).await;
        story.create_topic("there", 1, &[1], &[]).await;
        let topic_id = story.topic_id("there");
        model.decide(|controller| {
            controller.topics.get_mut(&topic_id).expect("it exists").partitions[0].directories =
                vec![OTHER_DISK];
            let directories = Some(vec![OTHER_DISK]);
            controller.write(PartitionChangeRecord {
                topic_id,
                partition_id: 0,
                directories,
                ..Default::default()
            });
        });
        set(&story, 1, &[TWO_WEEKS]);
        assert_refused(&story, 1, "not in its log directories: there-0.").await;
    });
}

#[test]
fn a_directory_from_before_directories_had_ids_gets_one() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        keep_two_weeks(&story, &[1, 2]).await;
        make_apache(&story, 2).await;
        let meta =
            || String::from_utf8(story.broker(2).copy_files()["meta.properties"].clone()).unwrap();
        let old = meta().replace("directory.id", "#");
        story
            .broker(2)
            .in_data_dir(|data| data.replace("meta.properties", old.as_bytes()).unwrap());
        story.start(2).await;
        assert!(meta().contains("directory.id="));
        assert_eq!(kept_by(&story, 2).await, ["ten days old"]);
    });
}

#[test]
fn a_cluster_with_acls_is_refused_unless_it_has_no_authorizer() {
    let controller_settings = &[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    tell(Setup { brokers: 1, controller_settings, ..Setup::DEFAULT }, async |story| {
        story.create_acl().await;
        sim::sleep(seconds(1)).await;
        assert!(health_of(&story, 1).await.contains("the cluster has ACLs"));
        story.stop(1).await;
        assert_refused(&story, 1, "the cluster has ACLs").await;
        start_with(&story, 1, &["authorizer.class.name="]).await;
    });
}
