//! `ringlog kafka-script`. The expected output is that of the scripts of Kafka 4.4.0.

use std::io::{BufRead, BufReader};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::cli::{Cli, Follower, outputs, ringlog};
use crate::common::cluster::Cluster;
use crate::common::process::Launch;
use crate::common::{Broker, Dir, Options, free_ports, wait_until};

fn start() -> (Broker, Cli) {
    let set = vec!["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"];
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
        (
            "kafka-topics --create --topic b --replica-assignment 1 --partitions 1",
            "`ringlog topic`",
        ),
        ("kafka-topics --delete --topic a --partitions 1", "`ringlog topic`"),
        ("kafka-topics --alter --topic a --partitions 2 --config x=1", "`ringlog topic`"),
        ("kafka-topics --delete", "--topic"),
        ("kafka-configs --alter --entity-type clients --entity-name a", "`ringlog quota`"),
        ("kafka-configs --alter --user a --topic b --add-config x=1", "`ringlog quota`"),
        ("kafka-configs --alter --user a --add-config SCRAM-SHA-256=[x]", "`ringlog user`"),
        ("kafka-configs --alter --user a --add-config SCRAM-SHA-256=[password=x],y=1", "both"),
        (
            "kafka-configs --alter --user a --add-config SCRAM-SHA-256=[password=x] \
             --delete-config SCRAM-SHA-512",
            "call of its own",
        ),
        (
            "kafka-acls --add --allow-principal User:a --cluster --resource-pattern-type prefixed",
            "prefixed",
        ),
        ("kafka-acls --remove --force --topic a", "`ringlog acl`"),
        ("kafka-acls --add --topic a", "--allow-principal"),
        ("kafka-configs --alter --topic a --add-config cleanup.policy=[compact", "] is missing"),
        ("kafka-console-producer.sh --topic b --property null.marker=x", "`ringlog produce TOPIC`"),
        ("kafka-console-producer.sh --topic b --producer-property acks=0", "`ringlog produce"),
        ("kafka-console-consumer.sh --topic a --formatter my.Own", "`ringlog consume TOPIC"),
        ("kafka-console-consumer --topic a --property print.epoch=true", "`ringlog consume"),
        ("kafka-console-consumer --topic a --group g --partition 0", "cannot choose"),
        ("kafka-console-consumer --topic a --offset 0", "--partition"),
        ("kafka-consumer-groups --reset-offsets --group g --from-file x", "`ringlog group`"),
        ("kafka-consumer-groups --delete --group g --topic a", "`ringlog group`"),
        ("kafka-consumer-groups --delete --group g --dry-run", "`ringlog group`"),
        ("kafka-get-offsets --topic missing", "no partition matches"),
        ("kafka-run-class kafka.Kafka", "`ringlog --help`"),
    ] {
        cli.fails(&format!("kafka-script {form}"), 1, advice);
    }
    assert_eq!(topics(&cli, "--list"), "a\n");
    assert_eq!(cli.out("kafka-script kafka-configs --describe --user a"), "");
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

#[test]
fn the_users_of_a_format_can_log_in_to_the_new_cluster() {
    let dir = Dir::empty();
    let data = dir.path().join("data");
    let format = |users: &str| {
        let mut command =
            ringlog(&format!("kafka-script kafka-storage format -t id -c none {users}"));
        outputs(command.env("KAFKA_LOG_DIRS", &data))
    };
    for users in ["-S SCRAM-SHA-256=[name=a,password=hush,salt=x]", "-S PLAIN=[password=hush]"] {
        let (code, _, error) = format(&format!("-S SCRAM-SHA-256=[name=a,password=b] {users}"));
        assert!(code == 1 && error.contains("--add-user") && !error.contains("hush"), "{error}");
        assert!(!data.exists());
    }
    let users = "--add-scram SCRAM-SHA-512=[name=\"admin\",password=\"a=b\"] \
                 -S SCRAM-SHA-256=[name=bob,password=c,iterations=8192]";
    assert_eq!(format(users).0, 0);
    assert!(format("-S SCRAM-SHA-256=[name=a,password=b]").2.contains("formatted already"));
    let flags = "--shards 1 --memory 64M --set sasl.enabled.mechanisms=SCRAM-SHA-512 \
                 --set listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    let broker = Launch { flags, data: Some(data.clone()), ..Launch::default() }.start();
    let login = dir.path().join("admin.properties");
    let settings = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
        username=\"admin\" password=\"a=b\";";
    std::fs::write(&login, settings).unwrap();
    let describe = format!("--describe --user bob --command-config {}", login.display());
    assert_eq!(
        Cli(broker.address.to_string()).out(&format!("kafka-script kafka-configs {describe}")),
        "SCRAM credential configs for user-principal 'bob' are SCRAM-SHA-256=iterations=8192\n"
    );
    assert!(format(users).2.contains("formatted already"));
}

#[test]
fn a_setup_script_gives_a_user_a_password_quotas_and_rights() {
    let set = vec![
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let script = |words: &str| Cli::of(&broker).out(&format!("kafka-script {words}"));
    for change in [
        "--add-config SCRAM-SHA-256=[iterations=8192,password=a,b],SCRAM-SHA-512=[password=c]",
        "--add-config producer_byte_rate=1024,consumer_byte_rate=2048",
        "--delete-config consumer_byte_rate",
        "--delete-config SCRAM-SHA-512",
    ] {
        let alter = format!("kafka-configs --alter --entity-type users --entity-name ann {change}");
        assert_eq!(script(&alter), "Completed updating config for user ann.\n");
    }
    assert_eq!(
        script("kafka-configs --describe --user ann"),
        "Quota configs for user-principal 'ann' are producer_byte_rate=1024.0\n\
         SCRAM credential configs for user-principal 'ann' are SCRAM-SHA-256=iterations=8192\n"
    );

    let added = script("kafka-acls --add --allow-principal User:ann --transactional-id x");
    let of_id = "ACLs for resource `ResourcePattern(resourceType=TRANSACTIONAL_ID, name=x, \
                 patternType=LITERAL)`:\n\t(principal=User:ann, host=*, operation=ALL, \
                 permissionType=ALLOW)\n\n";
    assert_eq!(added, format!("Adding {of_id}"));
    let mut with_spaces = ringlog("kafka-script kafka-acls --add --producer --idempotent");
    with_spaces.args(["--allow-principal", "User:ann ", "--topic", " a", "--bootstrap-server"]);
    assert_eq!(outputs(with_spaces.arg(Cli::of(&broker).0)).0, 0);
    script(
        "kafka-acls --add --allow-principal User:* --deny-principal User:eve --deny-host 10.0.0.1 \
         --operation read --group g --resource-pattern-type PREFIXED",
    );
    assert_eq!(
        script("kafka-acls --list --transactional-id x --group g"),
        format!("Current {of_id}")
    );
    let list = Cli::of(&broker).out("acl list");
    let rows = list.lines().skip(1).map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
    let expected = [
        "Cluster kafka-cluster literal User:ann * IdempotentWrite allow",
        "Group g prefixed User:* * Read allow",
        "Group g prefixed User:eve 10.0.0.1 Read deny",
        "Topic a literal User:ann * Create allow",
        "Topic a literal User:ann * Describe allow",
        "Topic a literal User:ann * Write allow",
        "TransactionalId x literal User:ann * All allow",
    ];
    assert_eq!(Vec::from_iter(rows), expected);
}

#[test]
fn a_setup_script_fills_a_topic() {
    let (_broker, cli) = start();
    let produce = |flags: &str, input: &[u8]| {
        cli.feed(&format!("kafka-script kafka-console-producer.sh --topic a{flags}"), input)
    };
    assert_eq!(produce("", b"a:1\r\n\n"), "");
    produce(" --property parse.key=true --compression-codec", b"b\t2");
    produce(" --property parse.key=true --property key.separator=:", b"c:3:4\n");
    assert_eq!(cli.out("consume a --print key,value"), "null\ta:1\nnull\t\nb\t2\nc\t3:4\n");
    cli.out("kafka-script kafka-configs --alter --topic a --add-config retention.ms=5000");
    let described = cli.out("kafka-script kafka-configs --describe --topic a");
    assert_eq!(
        described,
        "Dynamic configs for topic a are:\n  retention.ms=5000 sensitive=false\n"
    );
}

/// A broker whose topic `a` has four messages in the first of its two partitions.
fn start_with_messages() -> (Broker, Cli) {
    let (broker, cli) = start();
    topics(&cli, "--create --topic a --partitions 2");
    cli.feed("produce a --partition 0 --key k --header h=1", b"one\ntwo\nthree\nfour\n");
    (broker, cli)
}

/// The standard output of a script that ends with the exit code 0.
#[track_caller]
fn script(cli: &Cli, words: &str) -> String {
    let (code, out, error) = cli.run(&format!("kafka-script {words}"), b"");
    assert_eq!(code, 0, "{words}: {error}");
    out
}

#[track_caller]
fn groups(cli: &Cli, flags: &str) -> String {
    script(cli, &format!("kafka-consumer-groups {flags}"))
}

/// Ends a consumer as `docker stop` does, and returns its exit code.
fn terminate(consumer: &mut Follower) -> Option<i32> {
    kill_process(Pid::from_child(&consumer.child.0), Signal::TERM).unwrap();
    consumer.child.0.wait().unwrap().code()
}

#[test]
fn the_console_consumer_prints_what_kafkas_prints() {
    let (_broker, cli) = start_with_messages();
    cli.feed("produce b", b"12345678\n");
    for (flags, expected) in [
        ("--topic a --from-beginning --max-messages 4", "one\ntwo\nthree\nfour\n"),
        ("--topic a --timeout-ms 1", ""),
        ("--topic missing --timeout-ms 1", ""),
        ("--topic a --partition 0 --offset 99 --timeout-ms 1", ""),
        ("--topic a --partition 0 --offset earliest --max-messages 1", "one\n"),
        (
            "--include b|c --consumer-property auto.offset.reset=earliest --max-messages 1",
            "12345678\n",
        ),
        (
            "--topic a --partition 0 --offset 1 --max-messages 1 --property print.key=true \
             --property print.offset=true --property print.partition=true --property \
             print.headers=true --property key.separator=|",
            "Partition:0|Offset:1|h:1|k|two\n",
        ),
        (
            "--topic b --from-beginning --max-messages 1 --formatter-property print.key=true \
             --formatter-property print.headers=true --formatter-property \
             value.deserializer=org.apache.kafka.common.serialization.LongDeserializer",
            "NO_HEADERS\tnull\t3544952156018063160\n",
        ),
    ] {
        assert_eq!(script(&cli, &format!("kafka-console-consumer {flags}")), expected);
    }
    let words = "kafka-script kafka-console-consumer --topic a --from-beginning --max-messages 1";
    let (_, out, error) = cli.run(&format!("{words} --property print.timestamp=true"), b"");
    assert!(out.starts_with("CreateTime:") && out.ends_with("\tone\n"), "{out}");
    assert_eq!(error, "Processed a total of 1 messages\n");
    assert_eq!(topics(&cli, "--list"), "a\nb\n");
}

#[test]
fn a_group_commits_exactly_what_was_printed() {
    let (_broker, cli) = start_with_messages();
    let consume = "kafka-console-consumer --topic a --from-beginning";
    assert_eq!(script(&cli, &format!("{consume} --group g --max-messages 2")), "one\ntwo\n");
    let look = "--group g --max-messages 1 --command-property enable.auto.commit=false";
    assert_eq!(script(&cli, &format!("{consume} {look}")), "three\n");
    let numbers = "value.deserializer=org.apache.kafka.common.serialization.LongDeserializer";
    cli.fails(&format!("kafka-script {consume} --group g --property {numbers}"), 1, "5 bytes");
    let by_setting = "--consumer-property group.id=g --max-messages 1";
    assert_eq!(script(&cli, &format!("{consume} {by_setting}")), "three\n");
    assert_eq!(
        groups(&cli, "--describe --group g"),
        "
GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             \
CONSUMER-ID     HOST            CLIENT-ID
g               a               0          3               4               1               \
-               -               -
g               a               1          0               0               0               \
-               -               -
"
    );
}

#[test]
fn two_consumers_share_a_topic_that_is_created_after_them() {
    let (_broker, cli) = start();
    let consume = "kafka-script kafka-console-consumer --topic a --group g";
    let [mut one, mut other] = [cli.follow(consume), cli.follow(consume)];
    let counts = || {
        let members = groups(&cli, "--describe --group g --members");
        let rows = members.lines().filter(|line| line.contains("/127.0.0.1"));
        String::from_iter(rows.filter_map(|line| line.split(' ').next_back()))
    };
    wait_until("two members", || counts() == "00");
    topics(&cli, "--create --topic a --partitions 2");
    wait_until("a partition for each", || counts() == "11");
    cli.feed("produce a --partition 0", b"0\n");
    cli.feed("produce a --partition 1", b"1\n");
    let (of_one, of_other) = (one.line(), other.line());
    assert_ne!(of_one, of_other);

    let refused = groups(&cli, "--reset-offsets --group g --all-topics --to-earliest --execute");
    assert!(refused.contains("Error: Assignments can only be reset if the group 'g' is inactive"));
    assert!(groups(&cli, "--delete --group g").contains("The group is not empty."));

    // The one that stays goes on behind the message that the other has printed.
    assert_eq!(terminate(&mut one), Some(143));
    cli.feed(&format!("produce a --partition {of_one}"), b"next\n");
    assert_eq!(other.line(), "next");
    assert_eq!(terminate(&mut other), Some(143));
    assert!(groups(&cli, "--describe --group g --state").ends_with("Empty                0\n"));
}

#[test]
fn groups_are_listed_reset_and_deleted() {
    let (_broker, cli) = start_with_messages();
    let head = "\nGROUP           TOPIC           PARTITION  NEW-OFFSET\n";
    for (flags, offset) in [
        ("--topic a:0 --to-latest --execute", 4),
        ("--topic a:0 --to-earliest", 0),
        ("--topic a:0 --by-duration PT1H --dry-run", 0),
        ("--topic a:0 --to-datetime 2200-01-01T00:00:00.000", 4),
        ("--all-topics --shift-by -1 --execute", 3),
        ("--all-topics --to-current", 3),
    ] {
        let expected = format!("{head}g               a               0          {offset}\n");
        assert_eq!(groups(&cli, &format!("--reset-offsets --group g {flags}")), expected);
    }
    for (flags, expected) in [
        ("--reset-offsets --group g --topic a:0 --to-offset 1 --export", "a,0,1\n\n"),
        (
            "--list --state empty --type",
            "GROUP                     TYPE                 STATE\n\
             g                         Classic              Empty\n",
        ),
        ("--list --state stable", "GROUP                     STATE\n"),
        ("--describe --group missing", "\nError: Group missing not found.\n"),
        (
            "--delete-offsets --group g --topic a:0",
            "Request succeeded for deleting offsets from group g.\n\n\
             TOPIC           PARTITION  STATUS\na               0          Successful\n",
        ),
        ("--describe --all-groups", ""),
    ] {
        assert_eq!(groups(&cli, flags), expected, "{flags}");
    }
    groups(&cli, "--reset-offsets --group h --topic a --to-earliest --execute");
    let deleted = groups(&cli, "--delete --group h");
    assert_eq!(deleted, "Deletion of requested consumer groups ('h') was successful.\n");
    assert!(groups(&cli, "--delete --group h").contains("* Group 'h' could not be deleted"));
}

#[test]
fn offsets_and_partitions_are_filtered_as_in_kafka() {
    let (_broker, cli) = start_with_messages();
    topics(&cli, "--create --topic b --replica-assignment 1,1,1");
    for (flags, expected) in [
        ("--topic a", "a:0:4\na:1:0\n"),
        ("--partitions 0 --time -1", "a:0:4\nb:0:0\n"),
        ("--topic-partitions a:0,b.*:1-3 --time earliest", "a:0:0\nb:1:0\nb:2:0\n"),
        ("--topic a --time 99999999999999", ""),
    ] {
        assert_eq!(script(&cli, &format!("kafka-get-offsets {flags}")), expected);
    }
    script(&cli, "kafka-configs --alter --topic a --add-config min.insync.replicas=2");
    assert_eq!(topics(&cli, "--describe --under-min-isr-partitions").lines().count(), 2);
    assert_eq!(topics(&cli, "--describe --at-min-isr-partitions").lines().count(), 3);
    assert!(!topics(&cli, "--describe --topics-with-overrides").contains("Leader"));
}

#[test]
fn brokers_and_clients_have_settings_too() {
    let (_broker, cli) = start();
    let configs = |flags: &str| script(&cli, &format!("kafka-configs {flags}"));
    for (entity, setting, changed, described) in [
        (
            "--entity-type brokers --entity-name 1",
            "log.retention.ms=7000000",
            "config for broker 1",
            "Dynamic configs for broker 1 are:\n  log.retention.ms=7000000 sensitive=false\n",
        ),
        (
            "--entity-type brokers --entity-default",
            "log.retention.ms=5000000",
            "default config for brokers in the cluster",
            "Default configs for brokers in the cluster are:\n  log.retention.ms=5000000 ",
        ),
        (
            "--entity-type clients --entity-name c",
            "producer_byte_rate=1",
            "config for client c",
            "Quota configs for client-id 'c' are producer_byte_rate=1.0\n",
        ),
        (
            "--entity-type users --entity-name u --entity-type clients --entity-default",
            "producer_byte_rate=2",
            "config for user u",
            "Quota configs for user-principal 'u', the default client-id are producer_byte_rate=2",
        ),
        (
            "--entity-type users --entity-default --entity-type clients --entity-name c",
            "producer_byte_rate=3",
            "default config for users in the cluster",
            "Quota configs for the default user-principal, client-id 'c' are producer_byte_rate=3",
        ),
    ] {
        let altered = configs(&format!("--alter {entity} --add-config {setting}"));
        assert_eq!(altered, format!("Completed updating {changed}.\n"));
        let describe = format!("--describe {entity}");
        wait_until(described, || configs(&describe).starts_with(described));
    }
    assert_eq!(configs("--describe --entity-type users"), "");
    assert_eq!(configs("--describe --entity-type users --entity-type clients").lines().count(), 2);
}
