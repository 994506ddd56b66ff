//! `ringlog top`, `client list`, the series of quotas and the forecast of a disk. A measurement
//! covers a few seconds, so each test keeps its clients busy until one has seen them.

use ringlog_wire::api;
use ringlog_wire::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::fetch::FetchResponse;
use ringlog_wire::api::produce::ProduceResponse;
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::client::{Topic, fetch_request, produce_request};
use crate::common::exposition::scrape;
use crate::common::records::batch_of_size;
use crate::common::{Broker, Client, Options, eventually, wait_until};

fn start(set: &[&'static str]) -> (Broker, Cli) {
    let options = Options { set: set.to_vec(), http: "127.0.0.1:0", ..Options::two_shards() };
    let broker = Broker::start_with(options);
    let cli = Cli::of(&broker);
    (broker, cli)
}

fn produce(client: &mut Client, id: &str, topic: &Topic, index: i32, records: Vec<u8>) {
    let request = produce_request(-1, topic, index, records);
    let sent = client.send_as(id, &api::produce::API, 10, &request);
    let _: ProduceResponse = client.receive(&api::produce::API, 10, sent);
}

fn greet(client: &mut Client, id: &str) {
    let request = ApiVersionsRequest {
        client_software_name: "shop".into(),
        client_software_version: "1.2".into(),
        ..Default::default()
    };
    let sent = client.send_as(id, &api::api_versions::API, 3, &request);
    let _: ApiVersionsResponse = client.receive(&api::api_versions::API, 3, sent);
}

/// The JSON of a command, also while the broker has no measurement yet.
fn json_of(cli: &Cli, words: &str) -> Value {
    serde_json::from_str(&cli.run(&format!("{words} --json"), b"").1).unwrap()
}

fn first<'a>(top: &'a Value, kind: &str) -> &'a Value {
    &top[kind]["busiest"][0]
}

#[test]
fn each_figure_names_its_own_worst_client_and_partition() {
    let (broker, cli) = start(&[]);
    let [orders, logs] = ["orders", "logs"].map(|name| broker.client().create(name, 4));
    broker.client().append(&orders, 1, batch_of_size(50_000));
    let [mut flood, mut reader, mut broken] = [(); 3].map(|()| broker.client());
    let mut work = || {
        // With two shards, some of these partitions are not on their connection's shard.
        produce(&mut flood, "flood", &logs, 2, batch_of_size(200_000));
        let sent =
            reader.send_as("reader", &api::fetch::API, 12, &fetch_request(&orders, &[(1, 0)]));
        let _: FetchResponse = reader.receive(&api::fetch::API, 12, sent);
        let mut damaged = batch_of_size(100);
        damaged[90] ^= 1;
        produce(&mut broken, "bro\u{1b}ken", &orders, 3, damaged);
    };
    for (sort, id, figure, partition) in [
        ("bytes", "flood", "bytes_in", json!(["logs", 2])),
        ("out", "reader", "bytes_out", json!(["orders", 1])),
        ("errors", "bro\u{1b}ken", "errors", json!(["orders", 3])),
    ] {
        let top = eventually(sort, || {
            work();
            let top = json_of(&cli, &format!("top --limit 2 --sort {sort}"));
            let busiest = first(&top, "partitions");
            let is_named = first(&top, "clients")["client_id"] == id
                && json!([busiest["topic"], busiest["partition"]]) == partition;
            is_named.then_some(top)
        });
        assert_eq!(first(&top, "topics")["topic"], partition[0]);
        assert_eq!(first(&top, "users")["user"], "ANONYMOUS");
        for kind in ["users", "clients", "topics", "partitions"] {
            assert!(first(&top, kind)[figure].as_f64() > Some(0.0), "{top}");
            assert!(top[kind]["busiest"].as_array().unwrap().len() <= 2, "{top}");
        }
    }
    let text = eventually("the tables", || {
        work();
        Some(cli.run("top", b"").1).filter(|text| text.contains("ken"))
    });
    assert!(text.contains(r"bro\u{1b}ken") && !text.contains('\u{1b}'), "{text}");
}

#[test]
fn a_connection_is_listed_until_it_closes() {
    let (broker, cli) = start(&[]);
    let mut client = broker.client();
    greet(&mut client, "till");
    let listed = || json_of(&cli, "client list --client till");
    let open = eventually("the connection", || listed().get(0).cloned());
    assert_eq!([&open["user"], &open["software"]], ["ANONYMOUS", "shop 1.2"]);
    assert!(open["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{open}");
    wait_until("a higher age", || listed()[0]["age_ms"].as_i64() > open["age_ms"].as_i64());
    assert_eq!(json_of(&cli, "client list --user ann"), json!([]));
    drop(client);
    wait_until("its end", || listed() == json!([]));
}

#[test]
fn a_stranger_sees_no_client_and_only_its_own_topics() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (broker, cli) = start(&[authorizer, "allow.everyone.if.no.acl.found=true"]);
    let [open, secret] = ["open", "secret"].map(|name| broker.client().create(name, 1));
    cli.out("acl add --allow-principal User:other --topic secret --operation Read");
    cli.out("acl add --allow-principal User:other --cluster --operation Describe");
    let mut client = broker.client();
    let top = eventually("the traffic", || {
        for topic in [&secret, &open] {
            produce(&mut client, "shop", topic, 0, batch_of_size(100));
        }
        Some(json_of(&cli, "top")).filter(|top| first(top, "topics")["topic"] == "open")
    });
    assert_eq!([&top["topics"]["active"], &top["clients"]["active"]], [1, 0]);
    assert!(top["gaps"].to_string().contains("Describe on the cluster"), "{top}");
    assert_eq!(json_of(&cli, "client list"), json!([]));
}

#[test]
#[ignore = "takes seconds"]
fn a_throttled_group_is_told_from_a_slow_one_and_has_kafka_s_series() {
    let (broker, cli) = start(&["offsets.topic.num.partitions=1"]);
    let topic = broker.client().create("t", 1);
    for _ in 0..40 {
        broker.client().append(&topic, 0, batch_of_size(100_000));
    }
    cli.out("group reset g --topic t --to-earliest --yes");
    cli.out("quota set --client slow consumer_byte_rate=10000");
    let mut consumer = cli.follow(
        "kafka-script kafka-console-consumer --topic t --group g \
         --consumer-property client.id=slow",
    );
    let mut output = consumer.out.take().unwrap();
    std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
    let cause = eventually("the cause", || {
        let groups = json_of(&cli, "group describe g");
        let causes = groups[0]["lag_causes"].as_array()?;
        causes.iter().find(|cause| cause["kind"] == "throttled").cloned()
    });
    assert!(cause["text"].as_str().unwrap().contains("consumer_byte_rate"), "{cause}");
    wait_until("the throttled time", || {
        let top = json_of(&cli, "top --sort throttled");
        let busiest = first(&top, "clients");
        busiest["client_id"] == "slow" && busiest["throttled_seconds"].as_f64() > Some(0.5)
    });
    let labels = [("user", ""), ("client_id", "slow")];
    for name in ["kafka_server_fetch_byte_rate", "kafka_server_fetch_throttle_time"] {
        wait_until(name, || scrape(&broker).get(name, &labels) > Some(0.0));
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_hundred_thousand_client_ids_get_few_rows_and_few_series() {
    let (broker, cli) = start(&[]);
    cli.out("quota set --user-defaults --client-defaults consumer_byte_rate=1000000");
    let mut client = broker.client();
    let request = ApiVersionsRequest::default();
    let mut ids = (0..).map(|number| format!("{number:0>150}"));
    let mut flood = || {
        let sent = ids.by_ref().take(50);
        let sent = Vec::from_iter(
            sent.map(|id| client.send_as(&id, &api::api_versions::API, 0, &request)),
        );
        for sent in sent {
            let _: ApiVersionsResponse = client.receive(&api::api_versions::API, 0, sent);
        }
    };
    (0..2000).for_each(|_| flood());
    wait_until("the shared row", || {
        (0..100).for_each(|_| flood());
        let top = json_of(&cli, "top --limit 100000");
        let rows = top["clients"]["busiest"].as_array().unwrap();
        assert!(rows.len() < 2100, "{}", rows.len());
        rows.iter().any(|row| row["client_id"].is_null() && row["user"] == "ANONYMOUS")
    });
    wait_until("the shared series", || {
        (0..100).for_each(|_| flood());
        let (_, page) = crate::common::exposition::get(&broker, "/metrics");
        let series = page.lines().filter(|line| line.starts_with("kafka_server_fetch_byte_rate{"));
        assert!(series.clone().count() <= 1001);
        series.clone().any(|line| line.contains("(other)"))
    });
}

#[test]
fn a_disk_grows_by_its_writes_unless_retention_takes_them() {
    let (broker, cli) = start(&[]);
    cli.out("topic create t --config retention.ms=-1");
    let topic = broker.client().create("kept", 1);
    cli.out("settings set --topic kept retention.ms=-1");
    broker.client().append(&topic, 0, batch_of_size(500_000));
    let disk = || json_of(&cli, "cluster status")["disks"][0].clone();
    let growing = eventually("the growth", || {
        Some(disk()).filter(|disk| disk["written_bytes_per_second"].as_i64() > Some(0))
    });
    let seconds = growing["growth_bytes_per_day"].as_f64().unwrap()
        / growing["written_bytes_per_second"].as_f64().unwrap();
    assert!((86_000.0..87_000.0).contains(&seconds), "{growing}");
    cli.out("settings set --topic kept retention.bytes=1048576 segment.bytes=1048576");
    let limited = eventually("the limit", || {
        Some(disk()).filter(|disk| disk["growth_bytes_per_day"].as_i64() <= Some(2 << 20))
    });
    assert_eq!([&limited["outlook"], &limited["replicas"]], [&json!("lasts"), &json!(2)]);
    let text = cli.out("cluster status");
    assert!(text.contains("never") && text.contains("cannot lose broker 1"), "{text}");
}
