//! The commands with which an operator places replicas and leaders by hand. The controller's unit
//! tests have the rules.

use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::{Dir, eventually, wait_until};

/// One field of each partition of a topic.
fn layout(cli: &Cli, topic: &str, field: &str) -> Vec<Value> {
    let topics = cli.json(&format!("topic describe {topic}"));
    topics[0]["partitions"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

#[test]
#[ignore = "takes seconds"]
fn replicas_go_where_the_operator_says_unless_that_is_unsafe() {
    let cluster = Cluster::of_three();
    let cli = cluster.cli(1);
    cli.out("topic create t --partitions 3 --replication-factor 2 --config min.insync.replicas=2");
    cli.feed("produce t --partition 0", b"a\nb\n");
    let before = layout(&cli, "t", "replicas");
    for (words, code, why) in [
        ("move t 0 --to 1", 7, "min.insync.replicas=2"),
        ("replication-factor t 1", 7, "min.insync.replicas=2"),
        ("replication-factor t 4", 2, "only 3 brokers"),
        ("move t 0 --to 1,1", 2, "twice"),
        ("move t 0 --to 1,9", 6, "no broker 9"),
        ("move t 7 --to 1,2", 6, "no such partition"),
        ("move u 0 --to 1,2", 6, "does not exist"),
    ] {
        cli.fails(&format!("cluster {words} --yes"), code, why);
    }
    cli.fails("cluster replication-factor t 3", 9, "--yes");
    assert_eq!(layout(&cli, "t", "replicas"), before);
    assert!(cli.out("cluster status").contains("would fall below min.insync.replicas"));

    let kept = before[0][1].clone();
    let new = (1..=3).find(|id| !before[0].as_array().unwrap().contains(&json!(id))).unwrap();
    cli.out(&format!("cluster move t 0 --to {new},{kept} --yes"));
    assert_eq!(
        layout(&cli, "t", "replicas"),
        [json!([new, kept]), before[1].clone(), before[2].clone()]
    );
    wait_until("the new leader", || layout(&cli, "t", "leader")[0] == new);
    assert_eq!(cli.out("consume t"), "a\nb\n");

    cli.out("cluster replication-factor t 3 --yes");
    assert!(layout(&cli, "t", "isr").iter().all(|isr| isr.as_array().unwrap().len() == 3));
    assert!(cli.out("cluster status").contains("The cluster can lose any one node."));
}

#[test]
#[ignore = "takes seconds"]
fn a_broker_in_maintenance_leads_nothing_also_after_a_restart() {
    let mut cluster = Cluster::of_three();
    let cli = cluster.cli(1);
    cli.out("topic create t --partitions 6 --replication-factor 3");
    cli.out("topic create alone --partitions 3 --replication-factor 1");
    cli.fails("cluster maintenance 2", 7, "such as alone-");
    cli.out("topic delete alone");
    let led = |topic| layout(&cli, topic, "leader").iter().filter(|id| **id == 2).count();
    assert_eq!(led("t"), 2);

    assert!(cli.out("cluster maintenance 2").contains("leads nothing"));
    cli.out("topic create new --partitions 6 --replication-factor 3");
    assert_eq!([led("t"), led("new")], [0, 0]);
    cluster.kill(2);
    cluster.start(2, &[1, 2, 3]);
    cluster.await_healthy(3);
    assert_eq!([led("t"), led("new")], [0, 0]);
    wait_until("the warning", || {
        cli.run("cluster status", b"").1.contains("Broker 2: This broker is in maintenance")
    });

    cli.out("cluster maintenance 2 --end");
    wait_until("the leaders' return", || [led("t"), led("new")] == [2, 2]);
}

#[test]
fn a_replica_moves_to_another_disk() {
    let root = Dir::empty();
    let paths = ["a", "b"].map(|name| root.path().join(name).display().to_string());
    let mut cluster = Cluster::new();
    cluster.log_dirs = Some(paths.join(",").into());
    cluster.start(1, &[]);
    cluster.await_healthy(1);
    let cli = cluster.cli(1);
    cli.feed("produce t", b"a\nb\n");
    let replicas = || cli.json("cluster replicas --broker 1");
    let from = eventually("the replica", || replicas()[0]["path"].as_str().map(String::from));
    let to = paths.iter().find(|path| **path != from).unwrap();
    cli.fails("cluster move-to-disk t 0 /nowhere", 6, to);
    cli.fails(&format!("cluster move-to-disk t 5 {to}"), 6, "no replica of t-5");
    cli.out(&format!("cluster move-to-disk t 0 {to}/"));
    let moved = replicas();
    assert_eq!((moved.as_array().unwrap().len(), &moved[0]["path"]), (1, &json!(to)));
    assert_eq!(cli.out("consume t"), "a\nb\n");
}
