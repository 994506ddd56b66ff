//! A command says what its answer lacks, in its text and in its JSON. `browser/failures.js` checks
//! the same for the console.

use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::process::Signal;
use crate::common::{Broker, eventually};

/// The exit code, the JSON and the standard error of a command.
fn answer(cli: &Cli, words: &str) -> (i32, Value, String) {
    let (code, out, error) = cli.run(&format!("{words} --json --timeout 5"), b"");
    (code, serde_json::from_str(&out).unwrap_or_default(), error)
}

#[test]
#[ignore = "takes seconds"]
fn answers_say_what_dead_brokers_keep_from_them() {
    let mut cluster = Cluster::new();
    cluster.settings =
        vec!["offsets.topic.num.partitions=1".into(), "offsets.topic.replication.factor=3".into()];
    for id in 1..=3 {
        cluster.start(id, &[1, 2, 3]);
    }
    cluster.await_healthy(3);
    let cli = cluster.cli(1);
    cli.out("topic create t --partitions 3 --replication-factor 1");
    for partition in 0..3 {
        cli.feed(&format!("produce t --partition {partition}"), b"a\nb\n");
    }
    cli.out("group reset g --topic t --to-earliest --yes");
    let (code, groups, error) = answer(&cli, "group list");
    assert_eq!(
        (code, &groups[0]["lag"], &groups[0]["gaps"], &*error),
        (0, &json!(6), &Value::Null, "")
    );

    cluster.running.remove(&3).unwrap().stop(Signal::TERM);
    for words in ["group list", "topic consumers t"] {
        let (code, groups, error) = eventually(words, || {
            Some(answer(&cli, words)).filter(|(_, groups, _)| groups[0]["lag_at_least"] == 4)
        });
        assert_eq!((code, &groups[0]["lag"]), (0, &Value::Null));
        assert!(groups[0]["gaps"].to_string().contains("No leader answers for t-"), "{groups}");
        assert!(error.contains("No leader answers for t-"), "{error}");
    }
    assert!(cli.run("group list", b"").1.contains(">=4"));
    let (code, open, error) = answer(&cli, "transaction list");
    assert_eq!((code, open), (8, json!([])));
    assert!(error.contains("transactions that are open there are missing"), "{error}");

    let (code, _, error) = answer(&cli, "cluster replicas");
    assert!(code == 8 && error.contains("Broker 3 is not running"), "{error}");

    // Without a majority, nobody takes broker 2 out of the metadata.
    cluster.kill(2);
    let status = eventually("the lost quorum", || {
        Some(answer(&cli, "cluster status").1)
            .filter(|status| status["gaps"].to_string().contains("controller"))
    });
    let answering = status["brokers"].as_array().unwrap().iter().map(|it| &it["is_answering"]);
    assert_eq!(Vec::from_iter(answering), [true, false, false]);
    assert_eq!(status["losses"], Value::Null);
    let (code, top, _) = answer(&cli, "top");
    assert!(code == 8 && top["gaps"].to_string().contains("Broker 2 has not answered"), "{top}");
    eventually("the mark on the metadata", || {
        cli.run("topic list", b"").2.contains("may be out of date").then_some(())
    });
    for words in ["topic list", "settings list --topic t", "quota list", "user list"] {
        let (code, _, error) = answer(&cli, words);
        assert!(code == 8 && error.contains("may be out of date"), "{words}: {error}");
    }
    for words in ["group list", "transaction list", "log-level"] {
        let (code, list, error) = answer(&cli, words);
        assert!(code == 8 && list.is_array(), "{words}: {error}");
        assert!(error.contains("Broker 2 has not answered"), "{words}: {error}");
    }
    let (code, topics, _) = answer(&cli, "topic describe t --unhealthy");
    assert!(code == 1 && topics.to_string().contains(r#""health":"unknown""#), "{topics}");
}

#[test]
fn previews_say_what_they_leave_and_what_they_leave_out() {
    let broker = Broker::start();
    let cli = Cli::of(&broker);
    cli.out("topic create t --partitions 2");
    let at =
        |timestamp: i64| format!("{{\"partition\":0,\"value\":\"v\",\"timestamp\":{timestamp}}}\n");
    let now = crate::common::now_ms();
    cli.feed("produce t --input json", [now - 9000, now, now - 9000].map(at).concat().as_bytes());
    let preview = |words: &str| cli.run(words, b"").1;
    let by_time = preview(&format!("topic delete-records t --before {now}"));
    assert!(
        by_time.contains("1-2") && by_time.contains("even those with older times"),
        "{by_time}"
    );
    let beyond = preview("topic delete-records t --before-offset 99");
    assert!(beyond.contains("No message will remain in 1 partition."), "{beyond}");

    cli.out("group reset g --topic t:0 --to-latest --yes");
    let reset = preview("group reset g --to-earliest");
    assert!(
        reset.contains("leaves out 1 partition without a committed offset, such as t-1"),
        "{reset}"
    );
    assert!(!preview("group reset g --topic t --to-earliest").contains("leaves out"));

    cli.out("settings set --broker 1 message.max.bytes=2000000");
    for change in ["set --cluster message.max.bytes=3000000", "delete --cluster message.max.bytes"]
    {
        let (_, changed, error) = answer(&cli, &format!("settings {change}"));
        for said in [changed["overrides"].to_string(), error] {
            assert!(said.contains("broker 1 keeps its own"), "{said}");
        }
    }
}

#[test]
fn consume_chooses_messages_by_key_header_and_text() {
    let broker = Broker::start();
    let cli = Cli::of(&broker);
    let large = format!("{}needle", "x".repeat(200_000));
    let lines = [
        json!({"key": "ann", "value": r#"{"city": "K\u00f6ln"}"#}),
        json!({"key": "anna", "value": large, "headers": [{"name": "shop", "value": "north"}]}),
        json!({"key": "ann", "value": "KÖLN", "headers": [{"name": "shop", "value": "south"}]}),
    ];
    cli.feed("produce t --input json", lines.map(|line| format!("{line}\n")).concat().as_bytes());
    for (filter, offsets) in [
        ("--key ann", "0\n2\n"),
        ("--header shop", "1\n2\n"),
        ("--header shop=north", "1\n"),
        ("--contains köln", "0\n2\n"),
        ("--contains needle", "1\n"),
        ("--key ann --header shop", "2\n"),
        ("--header shop --max-messages 1", "1\n"),
        ("--key bob", ""),
    ] {
        assert_eq!(cli.out(&format!("consume t --print offset {filter}")), offsets, "{filter}");
    }
    cli.fails("consume t --contains needle --max-bytes 1K", 2, "--max-bytes");
}
