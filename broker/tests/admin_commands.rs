//! The commands that replace Kafka's Java tools: `settings`, `log-level`, `transaction`, and the
//! consumers and the records of a topic.

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse};
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::unregister_controller::{self, UnregisterControllerRequest};
use serde_json::json;

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::records::{batch, batch_at};
use crate::common::tls::Authority;
use crate::common::{Broker, Client, Options, free_ports};
use crate::configs::BROKER;
use crate::transactional_log::{End, Producer, produce, transactional};

fn start(set: &[&'static str]) -> (Broker, Cli) {
    let set = [set, &["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2"]];
    let broker = Broker::start_with(Options { set: set.concat(), ..Options::two_shards() });
    let cli = Cli::of(&broker);
    (broker, cli)
}

/// The rows of a table, with single spaces between the cells.
fn rows(table: &str) -> Vec<String> {
    table.lines().skip(1).map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_setting_is_shown_with_the_strongest_of_its_sources() {
    let (_broker, cli) = start(&["message.max.bytes=5000"]);
    let shown = || rows(&cli.out("settings list --broker 1 message.max.bytes"));
    assert_eq!(shown(), ["message.max.bytes start of the broker at once 5000"]);
    cli.out("settings set --broker 1 message.max.bytes=7000");
    cli.fails("settings set --cluster message.max.bytes=6000", 0, "broker 1 keeps its own value");
    assert_eq!(shown(), ["message.max.bytes broker at once 7000"]);
    cli.out("settings delete --broker 1 message.max.bytes");
    assert_eq!(shown(), ["message.max.bytes cluster at once 6000"]);
    cli.out("settings set --group g share.delivery.count.limit=3");
    let of_group = rows(&cli.out("settings list --group g delivery"));
    assert_eq!(of_group, ["share.delivery.count.limit group at once 3"]);
    cli.fails("settings set --cluster message.max.bytes=much", 2, "message.max.bytes");
    cli.fails("settings list --topic missing", 6, "missing");
}

#[test]
fn log_levels_are_changed_on_all_brokers() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[1]);
    cluster.start_broker(2);
    let cli = cluster.cli(1);
    cli.out("log-level warn");
    cli.out("log-level --broker 2 debug");
    let mut levels = rows(&cli.out("log-level"));
    levels.retain(|row| row.contains(" root "));
    assert_eq!(levels, ["1 root WARN", "2 root DEBUG"]);
    cli.fails("log-level loud", 2, "must be one of");
}

#[test]
fn a_controller_describes_itself_without_secrets_and_a_voter_stays_registered() {
    let mut cluster = Cluster::new();
    let keys = cluster.dir.write("node.pem", Authority::new("ca").issue("node", 2100));
    cluster.listen = Some(format!("PLAINTEXT://{},SSL://{}", cluster.address(1), free_ports(1)));
    let protocols =
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT";
    let location = format!("ssl.keystore.location={}", keys.display());
    cluster.settings = [protocols, &location, "ssl.key.password=sesame", "ssl.client.auth=none"]
        .map(String::from)
        .into();
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let names = ["node.id", "ssl.client.auth", "ssl.key.password"];
    let request = requests::describe_configs(BROKER, &["1"], Some(&names));
    for address in [cluster.address(1), cluster.controller_address(1)] {
        let response: DescribeConfigsResponse =
            Client::connect(address).call(&describe_configs::API, 4, &request);
        let values = response.results[0].configs.iter().map(|it| it.value.as_deref());
        assert_eq!(Vec::from_iter(values), [Some("1"), Some("none"), None]);
    }
    let unregister = |controller_id| {
        let request = UnregisterControllerRequest { controller_id };
        let response: StatusResponse =
            cluster.client(1).call(&unregister_controller::API, 0, &request);
        response.error_code
    };
    let refusals = [ErrorCode::InvalidRequest, ErrorCode::ControllerIdNotRegistered];
    assert_eq!([1, 2].map(unregister), refusals);
}

#[test]
fn records_are_deleted_after_a_preview_and_a_topic_names_its_consumers() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 2);
    broker.client().append(&topic, 0, batch_at(1000, &[b"a", b"b", b"c"]));
    broker.client().append(&topic, 1, batch_at(2000, &[b"d", b"e"]));
    cli.out("topic create other");
    cli.out("group reset --group billing --topic t --to-offset 1 --yes");
    cli.out("group reset --group audit --topic other --to-earliest --yes");
    assert_eq!(rows(&cli.out("topic consumers t")), ["billing classic Empty 0 3"]);

    let left = || cli.out("consume t --last 9").replace('\n', "");
    assert!(cli.run("topic delete-records t --all", b"").1.contains("OFFSETS TO DELETE"));
    assert_eq!(left(), "abcde", "a script needs --yes");
    let plan = cli.json("topic delete-records t --partition 0 --before-offset 1 --yes");
    assert_eq!(plan, json!([{"partition": 0, "start": 0, "before": 1, "end": 3}]));
    assert_eq!(left(), "bcde");
    cli.out("topic delete-records t --before 1970-01-01T00:00:02.001Z --yes");
    assert_eq!(left(), "e");
    cli.fails("topic delete-records t --partition 2 --all --yes", 6, "partition");
}

#[test]
fn uncommitted_messages_are_marked_and_a_hanging_transaction_is_aborted() {
    let (broker, cli) = start(&["transaction.partition.verification.enable=false"]);
    let mut client = broker.client();
    let topic = client.create("t", 1);
    for (id, end) in [(7, End::abort as fn(_) -> _), (8, End::commit)] {
        let producer = Producer { id, epoch: 0 };
        produce(&mut client, &topic, 0, transactional(producer, 0, &[b"x"])).unwrap();
        end(producer).write(&mut client, &topic, &[0]);
    }
    // No coordinator knows this transaction.
    produce(&mut client, &topic, 0, transactional(Producer { id: 9, epoch: 0 }, 0, &[b"x"]))
        .unwrap();
    client.append(&topic, 0, batch(&[b"x"]));
    let marks = || cli.out("consume t --print offset,transaction").replace(['\t', '\n'], " ");
    assert_eq!(marks(), "0 aborted 2 - 4 undecided 5 - ");
    let (code, _, warning) = cli.run("consume t", b"");
    assert!(code == 0 && warning.contains("2 messages came from aborted or open"), "{warning}");

    let abort = "transaction abort t --partition 0 --start-offset";
    assert_eq!(cli.json("transaction list")[0]["is_hanging"], false, "it has just begun");
    cli.fails(&format!("{abort} 2"), 6, "no open transaction");
    cli.out(&format!("{abort} 4"));
    assert_eq!(marks(), "0 aborted 2 - 4 aborted 5 - ");
    assert_eq!(cli.out("consume t --read-committed --print offset"), "2\n5\n");
}

#[test]
fn names_durations_and_addresses_are_accepted_as_people_type_them() {
    let (broker, cli) = start(&[]);
    cli.feed("produce t", b"x\n");
    assert_eq!(cli.out("consume t --from-beginning --timeout 2m"), "x\n");
    cli.fails("topic list --timeout 0s", 2, "at least 1 second");
    cli.out("cluster status --wait 90s");
    cli.fails("transaction list missing", 6, "missing");
    let listener = Cli(format!("PLAINTEXT://:{}", broker.address().port()));
    assert_eq!(listener.out("topic list"), "t\n");

    cli.out("group reset a --topic t --to-earliest --yes");
    cli.out("group reset --group b --topic t --to-earliest --yes");
    assert_eq!(cli.out("group describe b"), cli.out("group describe --group b"));
    cli.fails("group reset a --group b --to-latest", 2, "cannot be used with");
    cli.fails("group delete", 2, "name the groups");
    assert_eq!(cli.out("group delete a b"), "deleted group a\ndeleted group b\n");
}
