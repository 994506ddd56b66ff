//! Runs `ringlog produce`, `consume` and `group` as users do, and `ringlog-client` below them.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlog_client::{
    Admin, BootstrapServers, ConfigScope, NewMessage, ReadOptions, SettingSource,
};
use ringlog_testkit::procfs::Task;
use ringlog_tools::{output, time};
use ringlog_wire::api::consumer_group_heartbeat::{
    self, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ringlog_wire::api::leave_group::{self, LeaveGroupRequest, LeaveGroupResponse};
use ringlog_wire::api::produce;
use ringlog_wire::api::sync_group::{
    self, SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ringlog_wire::batch::Compression;
use ringlog_wire::consumer_protocol::{ConsumerProtocolAssignment, TopicPartition};
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::records::{batch, batch_at, batch_of_size, compressed, rebodied};
use crate::common::{Broker, Dir, Options, eventually, free_ports, now_ms};
use crate::groups::{coordinator, join_new};

fn start(set: &[&'static str]) -> (Broker, Cli) {
    let set = [set, &["offsets.topic.num.partitions=2", "group.initial.rebalance.delay.ms=0"]];
    let broker = Broker::start_with(Options { set: set.concat(), ..Options::two_shards() });
    let cli = Cli::of(&broker);
    (broker, cli)
}

#[test]
fn messages_keep_their_bytes_with_every_codec_and_through_json() {
    let (_broker, cli) = start(&[]);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let words = format!("produce --topic t --key-separator = --header by={codec}");
        let told = cli.feed(&format!("{words} --compression {codec}"), b"a=1\n=b=2");
        assert_eq!(told, "wrote 2 messages to topic t\n");
        let read = cli.out("consume --topic t --last 2 --print key,headers,value");
        assert_eq!(read, format!("a\tby={codec}\t1\n\tby={codec}\tb=2\n"));
    }
    let told = cli.feed("produce --topic t --input whole --json", b"\xff\n\x00");
    assert_eq!(told, "{\"partition\":0,\"offset\":10}\n");
    cli.feed("produce --topic t --input json", br#"{"key":"\u009b","value":null,"timestamp":5}"#);
    assert_eq!(cli.json("consume --topic t --offset 10 --max-messages 1")["value_base64"], "/woA");
    let tombstone = cli.out("consume --topic t --offset 11 --json");
    let expected = r#""offset":11,"timestamp":5,"key":"\u009b","value":null,"headers":[]}"#;
    assert!(tombstone.trim_end().ends_with(expected), "{tombstone}");

    let all = cli.out("consume --topic t --json");
    cli.feed("produce --topic copy --input json", all.as_bytes());
    assert_eq!(cli.out("consume --topic copy --json"), all);
    let cut = cli.out("consume --topic t --json --max-bytes 2");
    let (code, _, err) = cli.run("produce --topic copy --input json", cut.as_bytes());
    assert!(code == 2 && err.contains("line 1: the message was cut"), "{err}");
    let (code, _, err) = cli.run("produce --topic copy --input json", br#" [0, 0, 5, "a"]"#);
    assert!(code == 2 && err.contains("found an array"), "{err}");
    let (code, out, err) = cli.run("produce --topic t --key-separator =", b"a=1\nb\nc=3\n");
    assert_eq!((code, &*out), (2, "wrote 1 message to topic t\n"));
    assert!(err.contains("line 2"), "{err}");
}

#[test]
fn a_key_goes_to_the_partition_that_kafkas_java_client_chooses() {
    let (_broker, cli) = start(&["num.partitions=13"]);
    for (key, hash) in [("21", -973_932_308), ("abc", 479_470_107), ("foobar", -790_332_482)] {
        let told = cli.feed(&format!("produce --topic t --key {key} --json"), b"x");
        let told: Value = serde_json::from_str(&told).expect("JSON");
        assert_eq!(told["partition"], (hash & i32::MAX) % 13, "{key}");
    }
}

#[test]
fn batches_shrink_to_the_topics_limit_and_keep_their_order() {
    let (_broker, cli) = start(&[]);
    cli.out("topic create --topic t --config max.message.bytes=2000");
    let lines: String = (0..3000).map(|number| format!("{number}\n")).collect();
    cli.feed("produce --topic t", lines.as_bytes());
    assert_eq!(cli.out("consume --topic t"), lines);
    let (code, _, err) = cli.run("produce --topic t", &[b'x'; 3000]);
    assert!(code == 7 && err.contains("max.message.bytes"), "{err}");
}

#[test]
fn reading_begins_at_an_offset_a_time_or_the_newest_messages() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 3);
    broker.client().append(&topic, 0, batch_at(1000, &[b"a", b"b", b"c"]));
    broker.client().append(&topic, 1, batch_at(2000, &[b"d", b"e"]));
    for (flags, expected) in [
        ("--partition 0 --offset 1", "bc"),
        ("--offset 2", "c"),
        ("--offset 99", ""),
        ("--since 1970-01-01T00:00:02.001Z", "e"),
        ("--since 1h", ""),
        ("--last 3", "cde"),
        ("--last 9", "abcde"),
        ("--last 0", ""),
        ("--partition 0 --max-messages 2", "ab"),
    ] {
        assert_eq!(cli.out(&format!("consume --topic t {flags}")).replace('\n', ""), expected);
    }
    let line = cli.out("consume --topic t --last 1 --print partition,offset,time,key");
    assert_eq!(line, "1\t1\t1970-01-01T00:00:02.001Z\tnull\n");
    let described = &cli.json("topic describe --topic t")[0]["partitions"][1];
    assert_eq!((&described["start_offset"], &described["end_offset"]), (&json!(0), &json!(2)));
    assert_eq!(described["size_bytes"], batch(&[b"d", b"e"]).len());
    assert_eq!(cli.json("topic list")[0]["messages"], 5);
    assert_eq!(cli.out("topic describe --unhealthy"), "All partitions are healthy.\n");
}

#[test]
fn a_follower_sees_new_messages_and_partitions_and_ends_quietly_when_its_pipe_closes() {
    let (_broker, cli) = start(&[]);
    cli.feed("produce --topic t", b"older\nold\n");
    let mut follower = cli.follow("consume --topic t --last 1 --follow");
    assert_eq!(follower.line(), "old");
    cli.feed("produce --topic t", b"new\n");
    assert_eq!(follower.line(), "new");
    cli.out("topic alter --topic t --partitions 2");
    cli.feed("produce --topic t --partition 1", b"added\n");
    assert_eq!(follower.line(), "added");
    follower.out = None;
    let status = eventually("the end", || follower.child.0.try_wait().expect("our child"));
    let err = std::io::read_to_string(follower.child.0.stderr.take().expect("a pipe"));
    assert_eq!((status.code(), &*err.expect("text")), (Some(0), ""));
}

#[test]
fn a_huge_message_and_a_compression_bomb_take_little_memory() {
    const BYTES: usize = 99 << 20;
    let broker = Broker::start_with(Options { memory: "1G", ..Options::default() });
    let cli = Cli::of(&broker);
    let topic = broker.client().create("t", 1);
    cli.out("topic alter --topic t --config max.message.bytes=104857600");
    let huge = batch_of_size(BYTES);
    for records in [compressed(&huge, Compression::Zstd, 1), huge, batch(&[b"end"])] {
        broker.client().append(&topic, 0, records);
    }
    let mut follower = cli.follow("consume --topic t --follow --max-bytes 4");
    assert_eq!([follower.line(), follower.line(), follower.line()], ["xxxx", "xxxx", "end"]);
    let peak = Task::of(follower.child.0.id()).peak_data_bytes().unwrap();
    assert!(peak < BYTES as u64 / 8, "{peak}");
}

#[test]
fn a_batch_that_cannot_be_read_is_reported_and_passed_over() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 1);
    cli.out("topic alter --topic t --config ringlog.validation=header");
    let damaged = rebodied(&batch(&[b"b", b"c"]), Compression::Gzip, b"this is not gzip at all");
    for records in [batch(&[b"a"]), damaged, batch(&[b"d"])] {
        broker.client().append(&topic, 0, records);
    }
    let (code, out, err) = cli.run("consume --topic t", b"");
    assert_eq!((code, &*out), (1, "a\nd\n"));
    assert!(err.contains("partition 0: offsets 1 to 2 cannot be read"), "{err}");
}

/// Passes requests to the broker, and hangs up in place of the first 3 responses to Produce.
fn lose_responses(mut client: TcpStream, to: SocketAddr, produced: &AtomicUsize) -> Option<()> {
    let frame = |from: &mut TcpStream| {
        let body = ringlog_client::read_frame(from, u32::MAX).ok()?;
        Some([&(body.len() as u32).to_be_bytes()[..], &body].concat())
    };
    let mut broker = TcpStream::connect(to).ok()?;
    loop {
        let request = frame(&mut client)?;
        broker.write_all(&request).ok()?;
        let response = frame(&mut broker)?;
        let is_produce = request[4..6] == produce::API.key.to_be_bytes();
        if is_produce && produced.fetch_add(1, Ordering::Relaxed) < 3 {
            return None;
        }
        client.write_all(&response).ok()?;
    }
}

#[test]
fn a_retry_after_a_lost_response_writes_nothing_twice() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let advertised = format!("advertised.listeners=PLAINTEXT://{}", proxy.local_addr().unwrap());
    let (broker, cli) = start(&[advertised.leak()]);
    let to = broker.address();
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&produced);
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            let counter = Arc::clone(&counter);
            std::thread::spawn(move || lose_responses(client, to, &counter));
        }
    });
    cli.feed("produce --topic t", b"a\nb\n");
    assert!(produced.load(Ordering::Relaxed) > 3);
    assert_eq!(cli.out("consume --topic t"), "a\nb\n");
}

#[test]
fn each_kind_of_failure_has_its_exit_code_and_reading_creates_nothing() {
    let (_broker, cli) = start(&[]);
    cli.out("topic create --topic t");
    cli.fails("consume --topic typo", 6, "`ringlog topic list`");
    cli.fails("consume --topic typo --last 1 --follow", 6, "does not exist");
    cli.fails("topic describe --topic typo", 6, "does not exist");
    cli.fails("group describe --group typo", 6, "`ringlog group list`");
    cli.fails("group delete --group typo", 6, "does not exist");
    cli.fails("group reset --group g --topic typo --to-latest", 6, "topic typo");
    cli.fails("consume --topic t --partition 1", 6, "no partition 1");
    cli.fails("produce --topic t --partition 1", 6, "no partition 1");
    cli.fails("consume --topic t --since yesterday", 2, "15m");
    cli.fails("group reset --group g --topic t", 2, "--to-earliest");
    cli.out("group list");
    assert_eq!(cli.out("topic list"), "t\n");
    Cli(free_ports(1).to_string()).fails("group list", 3, "--bootstrap-server");

    let dir = Dir::empty();
    let file = dir.path().join("client.properties");
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                 sasl.jaas.config=A required username=\"ann\" password=\"x\";";
    std::fs::write(&file, login).expect("a file");
    cli.fails(&format!("group list --command-config {}", file.display()), 4, "login");

    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (_broker, cli) = start(&[authorizer]);
    for words in ["consume --topic t", "produce --topic t", "group describe --group g", "acl list"]
    {
        cli.fails(words, 5, "AUTHORIZATION_FAILED");
    }
}

#[test]
fn offsets_are_reset_after_a_preview() {
    let (broker, cli) = start(&[]);
    let topic = broker.client().create("t", 2);
    broker.client().append(&topic, 0, batch_at(1000, &[b"a", b"b", b"c", b"d"]));
    broker.client().append(&topic, 1, batch_at(2000, &[b"e"]));
    let (code, preview, err) = cli.run("group reset --group g --topic t --to-earliest", b"");
    assert!(code == 9 && preview.contains("creates it") && err.contains("Nothing was changed"));
    cli.fails("group describe --group g", 6, "does not exist");
    cli.fails("group reset --group g --topic t --shift-by 1", 2, "no committed offset");
    for (flags, offsets) in [
        ("--topic t --to-earliest --yes", [0, 0]),
        ("--to-latest", [0, 0]),
        ("--to-latest --json", [0, 0]),
        ("--to-offset 3 --yes", [3, 1]),
        ("--shift-by -2 --yes", [1, 0]),
        ("--topic t:1 --to-latest --execute", [1, 1]),
        ("--to-time 1970-01-01T00:00:01.002Z --yes", [2, 0]),
        ("--to-time 1s --yes", [4, 1]),
    ] {
        let is_confirmed = flags.ends_with("--yes") || flags.ends_with("--execute");
        let (code, _, err) = cli.run(&format!("group reset --group g {flags}"), b"");
        assert_eq!(code, if is_confirmed { 0 } else { 9 }, "{flags}: {err}");
        let group = &cli.json("group describe --group g")[0];
        let committed = [0, 1].map(|index| group["partitions"][index]["committed"].clone());
        assert_eq!(committed, offsets.map(|offset| json!(offset)), "{flags}");
        assert_eq!(group["lag"], 5 - offsets[0] - offsets[1], "{flags}");
    }
    assert_eq!(cli.out("group delete --group g"), "deleted group g\n");
    assert_eq!(cli.json("group list"), json!([]));
}

#[test]
fn members_of_both_protocols_are_shown_and_hostile_names_are_escaped() {
    const HOSTILE: &str = "old\u{1b}[2J\u{9b}\n";
    let (broker, cli) = start(&["group.consumer.session.timeout.ms=60000"]);
    let topic = broker.client().create("t", 2);
    broker.client().append(&topic, 1, batch(&[b"a", b"b", b"c"]));
    cli.out("group reset --group new --topic t --to-earliest --yes");
    let mut client = coordinator(&broker, "new");
    let mut request = ConsumerGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    eventually("an assignment", || {
        let told: ConsumerGroupHeartbeatResponse =
            client.call(&consumer_group_heartbeat::API, 1, &request);
        request.member_epoch = told.member_epoch;
        told.assignment.filter(|it| !it.topic_partitions.is_empty())
    });
    let new = &cli.json("group describe --group new")[0];
    assert_eq!((&new["kind"], &new["lag"]), (&json!("consumer"), &json!(3)));
    assert_eq!(new["members"][0]["assignment"], json!({"t": [0, 1]}));
    assert_eq!(new["partitions"][1]["member"], "m");
    cli.fails("group reset --group new --to-latest --yes", 7, "Stop its consumers");
    cli.fails("group delete --group new", 7, "Stop its consumers");

    let mut client = coordinator(&broker, HOSTILE);
    // The member's session is short, so it joins again if a slow machine has let it expire.
    eventually("the classic member", || {
        let joined = join_new(&mut client, HOSTILE);
        let assigned_partitions = vec![TopicPartition { topic: "t".into(), partitions: vec![1] }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        let member_id = joined.member_id.clone();
        let assignment = assignment.to_bytes(0);
        let request = SyncGroupRequest {
            group_id: HOSTILE.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            assignments: vec![SyncGroupRequestAssignment { member_id, assignment }],
            ..Default::default()
        };
        let _: SyncGroupResponse = client.call(&sync_group::API, 3, &request);
        let old = cli.json("group list")[1].clone();
        assert_eq!((&old["name"], &old["kind"]), (&json!(HOSTILE), &json!("classic")));
        (old["members"][0]["assignment"] == json!({"t": [1]})).then_some(())
    });
    for words in ["group list", "group describe", "group list --json"] {
        let text = cli.out(words);
        assert!(text.contains("old\\u") && !text.contains(['\u{1b}', '\u{9b}']), "{text:?}");
    }
}

#[test]
fn a_huge_assignment_is_bounded_and_breaks_no_table() {
    let (broker, cli) = start(&[]);
    let mut client = coordinator(&broker, "g");
    let mut describe = |topic: String, count: i32| {
        let assigned_partitions = vec![TopicPartition { topic, partitions: (0..count).collect() }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        let joined = join_new(&mut client, "g");
        let member_id = joined.member_id.clone();
        let assignment = assignment.to_bytes(0);
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            assignments: vec![SyncGroupRequestAssignment { member_id, assignment }],
            ..Default::default()
        };
        let _: SyncGroupResponse = client.call(&sync_group::API, 3, &request);
        let (code, out, err) = cli.run("group describe --group g", b"");
        let leave = LeaveGroupRequest {
            group_id: "g".into(),
            member_id: request.member_id,
            ..Default::default()
        };
        let _: LeaveGroupResponse = client.call(&leave_group::API, 2, &leave);
        assert_eq!(code, 0, "{err}");
        (out.lines().count(), err)
    };
    // The member's session is short, so it joins again if a slow machine has let it expire.
    eventually("a wide cell", || (describe("t".into(), 14_000).0 > 14_000).then_some(()));
    assert!(describe("t".repeat(32_000), 100).0 < 20, "no topic has such a name");
    let lines = eventually("the bound", || {
        let (lines, err) = describe("t".repeat(249), 100_000);
        err.contains("too large to show").then_some(lines)
    });
    assert!(lines < 20);
}

#[test]
fn the_console_gets_settings_with_their_meaning_and_messages_that_are_cut() {
    let (_broker, cli) = start(&[]);
    cli.out("topic create --topic t --config retention.ms=5000000");
    let mut admin = Admin::connect(&BootstrapServers::new(&cli.0)).expect("a connection");
    let settings = admin.settings(&ConfigScope::Topic("t".into())).expect("settings");
    let own: Vec<_> = settings.iter().filter(|it| it.source == SettingSource::Topic).collect();
    assert!(matches!(own[..], [it] if it.name == "retention.ms" && it.documentation.is_some()));
    let headers = vec![("ab".into(), Some(b"cd".to_vec())), ("e".into(), None)];
    let key = Some(vec![0xff]);
    let value = Some("äöü".into());
    let message = NewMessage { key, value, headers, ..NewMessage::default() };
    assert!(admin.produce("typo", message.clone()).is_err());
    admin.produce("t", message).expect("it is written");
    let read = admin.last_messages(&ReadOptions { bytes_max: 3, ..ReadOptions::new("t") }, 5);
    let read = &json!(read.expect("messages"))[0];
    assert_eq!(read["key"], json!({"size": 1, "is_cut": false, "hex": "ff"}));
    assert_eq!(read["value"], json!({"size": 6, "is_cut": true, "text": "ä"}));
    assert_eq!(read["headers"][0]["value"]["text"], "c");
    assert_eq!(read["headers_omitted"], 1);
    assert_eq!(admin.topic_names(true), Ok(vec!["t".into()]));
}

#[test]
fn times_are_read_and_written() {
    for (text, ms) in [
        ("1970-01-01T00:00:00.000Z", 0),
        ("2000-02-29T23:59:59.999Z", 951_868_799_999),
        ("2026-12-31T18:30:00.500Z", 1_798_741_800_500),
        ("2100-03-01T00:00:00.000Z", 4_107_542_400_000),
    ] {
        assert_eq!((time::parse(text).unwrap(), &*time::format(ms)), (ms, text));
    }
    assert_eq!(time::parse("2026-12-31 20:00:00.5+01:30").unwrap(), 1_798_741_800_500);
    assert_eq!(time::parse("2100-03-01").unwrap(), 4_107_542_400_000);
    let before = now_ms();
    let ago = time::parse("2h").expect("a duration");
    assert!((before..=now_ms()).contains(&(ago + 7_200_000)));
    for bad in ["2100-02-29", "2026-13-01", "2026-01-01T24:00", "-5", "h", "", "5M"] {
        assert!(time::parse(bad).is_err(), "{bad}");
    }
    assert_eq!([time::format(-1), time::format(i64::MAX)], ["-1", "9223372036854775807"]);
}

#[test]
fn a_terminal_gets_escapes_in_place_of_control_characters() {
    let shown = output::printable("\x1b]0;x\x07 ä\n\u{202e}");
    assert_eq!(shown, r"\u{1b}]0;x\u{7} ä\n\u{202e}");
}
