//! `ringlog kafka-script`. The expected output is that of the scripts of Kafka 4.4.0.

use std::io::{BufRead, BufReader};

use crate::common::cli::{Cli, outputs, ringlog};
use crate::common::cluster::Cluster;
use crate::common::{Broker, Options, free_ports, wait_until};

fn start() -> (Broker, Cli) {
    let set = vec!["offsets.topic.num.partitions=1"];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let cli = Cli::of(&broker);
    (broker, cli)
}

#[track_caller]
fn topics(cli: &Cli, flags: &str) -> String {
    cli.out(&format!("kafka-script /opt/kafka/bin/kafka-topics.sh {flags}"))
}

#[test]
fn an_init_container_sets_up_its_topics() {
    let (_broker, cli) = start();
    assert_eq!(topics(&cli, "--list"), "\n");
    let create = "--create --if-not-exists --topic a --partitions=2 --replication 1 --config \
                  retention.ms=5000 --config segment.ms=70000";
    assert_eq!(topics(&cli, create), "Created topic a.\n");
    assert_eq!(topics(&cli, create), "");
    cli.fails("kafka-script kafka-topics --create --topic a", 1, "Topic 'a' already exists");
    assert_eq!(topics(&cli, "--alter --topic a --partitions 3"), "");
    let altered = cli.out(
        "kafka-script kafka-configs --alter --entity-type topics --entity-name a --add-config \
         cleanup.policy=[compact,delete],min.insync.replicas=1 --delete-config segment.ms",
    );
    assert_eq!(altered, "Completed updating config for topic a.\n");

    let mut expected = format!(
        "Topic: a\tTopicId: {}\tPartitionCount: 3\tReplicationFactor: 1\tConfigs: \
         cleanup.policy=compact,delete,min.insync.replicas=1,retention.ms=5000\n",
        cli.json("topic describe a")[0]["id"].as_str().unwrap()
    );
    for index in 0..3 {
        expected += &format!("\tTopic: a\tPartition: {index}\tLeader: 1\tReplicas: 1\tIsr: 1\n");
    }
    assert_eq!(topics(&cli, "--describe --topic a"), expected);
}

#[test]
fn a_topic_is_a_pattern_for_whole_names() {
    let (_broker, cli) = start();
    for name in ["a", "ab", "b"] {
        topics(&cli, &format!("--create --topic {name}"));
    }
    assert_eq!(topics(&cli, "--list --topic a.*"), "a\nab\n");
    cli.fails("kafka-script kafka-topics --delete --topic a)|(b", 1, "--topic");
    assert_eq!(topics(&cli, "--delete --topic a,b"), "");
    for action in ["--describe", "--delete", "--alter --partitions 2"] {
        cli.fails(&format!("kafka-script kafka-topics {action} --topic a"), 1, "does not exist");
        assert_eq!(topics(&cli, &format!("{action} --topic a --if-exists")), "");
    }
    assert_eq!(topics(&cli, "--list"), "ab\n");
}

#[test]
fn lists_leave_out_share_groups_and_on_request_internal_topics() {
    let (_broker, cli) = start();
    cli.out("topic create a");
    cli.out("group reset billing --topic a --to-earliest --yes");
    assert_eq!(topics(&cli, "--list"), "__consumer_offsets\na\n");
    assert_eq!(topics(&cli, "--list --exclude-internal"), "a\n");
    cli.out("group reset queue --share --topic a --to-earliest --yes");
    assert_eq!(cli.out("kafka-script kafka-consumer-groups --list"), "billing\n");
}

#[test]
fn health_checks_pass_only_with_a_broker() {
    let (_broker, cli) = start();
    let status = cli.json("cluster status");
    let id = status["cluster_id"].as_str().unwrap();
    assert_eq!(cli.out("kafka-script kafka-cluster cluster-id"), format!("Cluster ID: {id}\n"));
    let quorum = cli.out("kafka-script kafka-metadata-quorum describe --status");
    let head = format!("ClusterId:              {id}\nLeaderId:               1\n");
    assert!(quorum.starts_with(&head) && quorum.contains("[{\"id\": 1"), "{quorum}");
    let versions = cli.out("kafka-script kafka-broker-api-versions");
    let head = format!("{} (id: 1 rack: null isFenced: false) -> (\n\tProduce(0): 0 to ", cli.0);
    assert!(versions.starts_with(&head), "{versions}");
    cli.out("kafka-script cub kafka-ready 1 60");
    cli.fails("kafka-script cub kafka-ready 2 1", 1, "waiting for up to 1 s");
    cli.fails("kafka-script kafka-cluster cluster-id --config /missing", 1, "/missing");

    let nobody = Cli(free_ports(1).to_string());
    nobody.fails("kafka-script kafka-broker-api-versions", 1, "no broker answers");
}

#[test]
fn a_script_waits_for_a_broker_that_starts_later() {
    let mut cluster = Cluster::new();
    let mut script = cluster.cli(1).follow("kafka-script kafka-topics --create --topic a");
    let mut warnings = BufReader::new(script.child.0.stderr.take().unwrap()).lines();
    assert!(warnings.next().unwrap().unwrap().contains("waiting for up to 60 s"));
    cluster.start(1, &[1]);
    assert_eq!(script.line(), "Created topic a.");
}

#[test]
fn the_filters_show_the_partitions_of_a_dead_broker() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    let cli = cluster.cli(1);
    cli.attempt("kafka-script cub kafka-ready 2 60").unwrap();
    topics(&cli, "--create --topic one --partitions 2 --replication-factor 1");
    topics(&cli, "--create --topic two --partitions 1 --replication-factor 2");
    let unavailable = || topics(&cli, "--describe --unavailable-partitions");
    let under_replicated = || topics(&cli, "--describe --under-replicated-partitions");
    assert_eq!(unavailable() + &under_replicated(), "");
    cluster.kill(2);
    wait_until("a smaller ISR", || under_replicated().contains("\tTopic: two\t"));
    wait_until("a lost leader", || unavailable().contains("\tLeader: none\tReplicas: 2\t"));
    assert_eq!(unavailable().lines().count(), 1);
}

#[test]
fn other_forms_change_nothing_and_name_the_command_to_use() {
    let (_broker, cli) = start();
    topics(&cli, "--create --topic a");
    for (form, advice) in [
        ("kafka-topics --create --topic b --replica-assignment 1", "`ringlog topic`"),
        ("kafka-topics --delete --topic a --partitions 1", "`ringlog topic`"),
        ("kafka-topics --alter --topic a --partitions 2 --config x=1", "`ringlog topic`"),
        ("kafka-topics --delete", "--topic"),
        ("kafka-configs --alter --entity-type users --entity-name a", "`ringlog user`"),
        ("kafka-configs --alter --topic a --add-config cleanup.policy=[compact", "] is missing"),
        ("kafka-storage format -t id -c file --add-scram x", "'--add-scram'"),
        ("kafka-console-producer.sh --topic b", "`ringlog produce TOPIC`"),
        ("kafka-run-class kafka.Kafka", "`ringlog --help`"),
    ] {
        cli.fails(&format!("kafka-script {form}"), 1, advice);
    }
    assert_eq!(topics(&cli, "--list"), "a\n");
    assert!(topics(&cli, "--help").contains("--if-not-exists"));
}

#[test]
fn formatting_succeeds_and_says_that_it_has_no_effect() {
    let (_, id, _) = outputs(&mut ringlog("kafka-script kafka-storage random-uuid"));
    assert_eq!(id.trim_end().len(), 22);
    let format = format!("kafka-script kafka-storage format --ignore-formatted -t {id} -c file");
    let (code, _, warning) = outputs(&mut ringlog(&format));
    assert!(code == 0 && warning.contains("has no effect"), "{code}: {warning}");
}
