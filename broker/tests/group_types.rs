//! Share groups and streams groups as `ringlog group` and `/metrics` show them.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_fetch::ACK_ACCEPT;
use ringlog_wire::api::share_group_heartbeat::{
    self, EPOCH_LEAVE, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use serde_json::json;

use crate::common::cli::Cli;
use crate::common::records::batch;
use crate::common::{Broker, Options, eventually};
use crate::groups::coordinator;
use crate::monitoring::await_page;
use crate::share_fetching::Worker;
use crate::streams_groups::{APP, Member, joining};

/// A broker with a topic of 2 partitions, the first of which has 10 records.
fn start(topic: &str) -> (Broker, Cli) {
    let set = vec![
        "offsets.topic.num.partitions=2",
        "share.coordinator.state.topic.num.partitions=2",
        "group.share.assignment.interval.ms=0",
        "group.streams.assignment.interval.ms=0",
        "group.streams.initial.rebalance.delay.ms=0",
    ];
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", set, ..Options::two_shards() });
    let topic = broker.client().create(topic, 2);
    broker.client().append(&topic, 0, batch(&[b"job".as_slice(); 10]));
    let cli = Cli::of(&broker);
    (broker, cli)
}

fn await_metrics(broker: &Broker, [group, kind, topic]: [&str; 3], members: f64, lag: f64) {
    await_page(broker, "the group's metrics", |page| {
        page.get("ringlog_group_lag", &[("group", group), ("topic", topic)]) == Some(lag)
            && page.get("ringlog_group_members", &[("group", group)]) == Some(members)
            && page.sum("ringlog_group_state", &[("group", group), ("type", kind)]) == 1.0
            && page.get("ringlog_group_lag_unknown_partitions", &[]) == Some(0.0)
    });
}

#[test]
fn a_share_group_is_created_shown_reset_and_deleted() {
    let (broker, cli) = start("other");
    let topic = broker.client().create("jobs", 1);
    broker.client().append(&topic, 0, batch(&[b"job".as_slice(); 10]));
    cli.out("group reset --group workers --topic jobs --to-earliest --share --yes");
    let mut client = coordinator(&broker, "workers");
    let mut request = ShareGroupHeartbeatRequest {
        group_id: "workers".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    };
    let mut beat = |request: &ShareGroupHeartbeatRequest| -> ShareGroupHeartbeatResponse {
        client.call(&share_group_heartbeat::API, 1, request)
    };
    eventually("an assignment", || {
        let told = beat(&request);
        request.member_epoch = told.member_epoch;
        told.assignment.filter(|it| !it.topic_partitions.is_empty())
    });
    let mut worker = Worker::new(&broker, "m", &topic, 1);
    worker.take(10);
    let done = worker.acknowledge(&[(0..2, &[ACK_ACCEPT]), (5..8, &[ACK_ACCEPT])]);
    assert_eq!(done, ErrorCode::None);
    let group = &cli.json("group list")[0];
    assert_eq!((&group["kind"], &group["lag"]), (&json!("share"), &json!(5)));
    assert_eq!(group["members"][0]["assignment"], json!({"jobs": [0]}));
    let text = cli.out("group describe --group workers");
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("PARTITION START END LAG jobs 0 2 10 5 MEMBER"), "{text}");
    await_metrics(&broker, ["workers", "share", "jobs"], 1.0, 5.0);
    cli.fails("group reset --group workers --to-latest --yes", 7, "Stop its consumers");
    cli.fails("group delete --group workers", 7, "Stop its consumers");

    beat(&ShareGroupHeartbeatRequest { member_epoch: EPOCH_LEAVE, ..request });
    cli.out("group reset --group workers --shift-by 1 --yes");
    assert_eq!(cli.json("group describe")[0]["partitions"][0]["committed"], 3);
    await_metrics(&broker, ["workers", "share", "jobs"], 0.0, 7.0);
    cli.out("group delete --group workers");
    cli.out("group reset --group workers --topic other --to-latest --yes");
    cli.fails("group reset --group workers --to-latest --share", 2, "not a share group");
}

#[test]
fn a_streams_group_is_shown_with_its_tasks_reset_and_deleted() {
    let (broker, cli) = start("text");
    let mut member = Member { client: coordinator(&broker, APP), next: joining("m", "compact") };
    eventually("the tasks", || {
        member.beat();
        (member.counts() == [4, 0]).then_some(())
    });
    let group = &cli.json("group describe")[0];
    let tasks = json!({"active": {"0": [0, 1], "1": [0, 1]}, "standby": {}, "warmup": {}});
    assert_eq!((&group["kind"], &group["members"][0]["tasks"]), (&json!("streams"), &tasks));
    assert_eq!(group["members"][0]["assignment"], json!({"app-words": [0, 1], "text": [0, 1]}));
    assert_eq!(group["partitions"][3]["member"], "m");
    let text = cli.out("group describe --group app");
    assert!(text.contains("WARM-UP") && text.contains("0:0,1 1:0,1"), "{text}");
    cli.fails("group reset --group app --topic text --to-latest --yes", 7, "Stop its consumers");

    member.next.member_epoch = EPOCH_LEAVE;
    member.beat();
    cli.out("group reset --group app --topic text --to-offset 4 --yes");
    let group = &cli.json("group list")[0];
    assert_eq!((&group["kind"], &group["lag"]), (&json!("streams"), &json!(6)));
    await_metrics(&broker, [APP, "streams", "text"], 0.0, 6.0);
    cli.out("group delete --group app");
    assert_eq!(cli.json("group list"), json!([]));
}
