//! A command does what it says, or fails and changes nothing.

use ringlog_wire::ErrorCode;
use ringlog_wire::batch::Compression::{Gzip, Lz4, Snappy, Zstd};
use serde_json::Value;

use crate::common::cli::Cli;
use crate::common::process::Launch;
use crate::common::records::{batch, batch_of_size, compressed};
use crate::common::{Broker, Options};
use crate::transactions::{init, settled};

fn start(set: &[&'static str]) -> (Broker, Cli) {
    let small = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"];
    let broker = Broker::start_with(Options { set: [set, &small].concat(), ..Options::default() });
    let cli = Cli::of(&broker);
    (broker, cli)
}

#[test]
fn a_name_that_no_broker_setting_has_is_refused() {
    let (_broker, cli) = start(&[]);
    for scope in ["--cluster", "--broker 1"] {
        let list = format!("settings list {scope} --all");
        let before = cli.out(&list);
        for (settings, advice) in [
            ("retention.ms=-1", "log.retention.ms"),
            ("cleanup.policy=compact", "log.cleanup.policy"),
            ("no.such.setting=1", "no.such.setting"),
            ("log.retention.bytes=123456789 retention.ms=-1", "log.retention.ms"),
        ] {
            let (code, out, err) = cli.run(&format!("settings set {scope} {settings}"), b"");
            assert!(code != 0 && err.contains(advice), "{scope} {settings}: {code}: {out}{err}");
            assert_eq!(cli.out(&list), before, "{scope} {settings}");
        }
        cli.out(&format!("settings set {scope} log.retention.ms=-1"));
    }
}

#[test]
fn a_mirror_is_not_switched_in_a_script_without_yes() {
    let (_source, old) = start(&[]);
    let (_target, new) = start(&[]);
    old.feed("produce orders", b"a\n");
    new.out(&format!("mirror create old --source {} --topics orders", old.0));
    new.attempt("mirror status old --wait").unwrap();
    for words in ["mirror failover old", "mirror promote old"] {
        let (code, out, err) = new.run(words, b"");
        assert!(code != 0 && err.contains("--yes"), "{words}: {code}: {out}{err}");
        assert_eq!(new.json("mirror status old")["state"], "mirroring", "{words}");
        new.fails("produce orders", 7, "read-only");
    }
}

#[test]
fn a_copy_through_json_has_no_aborted_record() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("orders", 1);
    let mut producer = init(&broker, "shop");
    for (value, is_committed, end) in [("a", true, 2), ("aborted", false, 4), ("b", true, 6)] {
        assert_eq!(producer.produce(&broker, 12, &topic, 0, value), ErrorCode::None);
        assert_eq!(producer.end(&broker, 5, is_committed), ErrorCode::None);
        settled(&broker, &topic, 0, end);
    }
    let lines = cli.attempt("consume --topic orders --json").unwrap();
    let (code, _, err) = cli.run("produce --topic copy --input json", lines.as_bytes());
    assert_eq!(code, 0, "{err}");
    assert_eq!(cli.out("consume --topic copy"), "a\nb\n");
}

#[test]
fn a_value_is_not_decoded_by_the_schema_of_another_topic() {
    let node = Launch { flags: "--shards 1 --memory 256M", ..Launch::default() }.start();
    let cli = Cli(node.address.to_string());
    let order = br#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
    cli.feed("schema register orders-value - --format avro", order);
    // These bytes are also a zero, the schema id 1, and the Avro long 8576.
    let long = 25_200_129_i64.to_be_bytes();
    cli.feed("produce orders --input whole", &long);
    cli.feed("produce counts --input whole", &long);

    assert_eq!(cli.out("consume orders"), "{\"id\":8576}\n");
    let printed = cli.attempt("consume counts").unwrap();
    assert_eq!(printed, String::from_utf8_lossy(&long) + "\n");
    let line: Value = cli.attempt("consume counts --json").unwrap().parse().unwrap();
    assert!(line["value_decoded"].is_null(), "{line}");
}

/// As in Kafka, the limit is for each record of a compressed batch, and not for their sum.
#[test]
fn a_record_above_max_decompressed_message_bytes_is_refused() {
    let (broker, _) = start(&["max.decompressed.message.bytes=50000"]);
    let mut client = broker.client();
    let inherits = client.create("inherits", 1);
    let own = client.try_create_with("own", 1, &[("max.decompressed.message.bytes", "5000")]);
    for (topic, limit) in [(inherits, 50_000), (own.unwrap(), 5000)] {
        let small = vec![b'x'; limit - 100];
        for (codec, end) in [(Gzip, 0), (Snappy, 2), (Lz4, 4), (Zstd, 6)] {
            let told = client.produce(&topic, 0, compressed(&batch_of_size(limit + 1), codec, 1));
            assert_eq!(told.error_code, ErrorCode::InvalidRecord, "{} {codec:?}", topic.name);
            let two_small = compressed(&batch(&[&small, &small]), codec, 1);
            assert_eq!(client.append(&topic, 0, two_small), end);
        }
    }
}

#[test]
fn users_acls_and_quotas_are_listed_as_json() {
    let (_broker, cli) = start(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ]);
    for (list, add, names) in [
        ("user list", "user add alice", ["alice", "SCRAM-SHA-512"]),
        (
            "acl list",
            "acl add --allow-principal User:bob --operation read --topic orders",
            ["User:bob", "orders"],
        ),
        (
            "quota list",
            "quota set --client shop producer_byte_rate=1000",
            ["shop", "producer_byte_rate"],
        ),
    ] {
        assert_eq!(cli.json(list), Value::Array(Vec::new()), "{list}");
        cli.feed(add, b"password\n");
        let listed = cli.json(list);
        assert!(listed[0].is_object(), "{listed}");
        assert!(names.iter().all(|name| listed.to_string().contains(name)), "{listed}");
    }
}
