//! The dead-letter topics of share groups (KIP-1191). `cargo acceptance queues` compares the
//! letters with Apache Kafka's.

use ringlog_coordinators::share::letters::{DeadLetter, DeadLetterBatch, DeadLetterCause};
use ringlog_coordinators::share::state::{ARCHIVING, StateRequest, StoredState};
use ringlog_ids::WallTime;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsRequest, CreateTopicsResponse};
use ringlog_wire::api::share_fetch::{ACK_ACCEPT, ACK_REJECT, ACK_RELEASE};
use ringlog_wire::batch::Compression;
use serde_json::Value;

use crate::cluster::on_broker_2;
use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::exposition::{get, scrape_fresh};
use crate::common::records::{batch, batch_at, compressed, values};
use crate::common::{Broker, eventually, now_ms, wait_until};
use crate::share_fetching::{GROUP, Worker, delivery, initialize, start};
use crate::share_state;

const TOPIC: &str = "errors.deadletterqueue.topic.name=dlq.jobs";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable=true";
const CREATE: &str = "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true";

/// Waits for this many letters. Returns the value of each, followed by the values of its headers.
fn letters(cli: &Cli, count: usize) -> Vec<String> {
    let summary = |line: &str| {
        let letter: Value = serde_json::from_str(line).expect("JSON");
        let headers = letter["headers"].as_array().expect("headers").iter().map(|it| &it["value"]);
        let words = [&letter["value"]].into_iter().chain(headers);
        words.map(|it| it.as_str().unwrap_or("null")).collect::<Vec<_>>().join(" ")
    };
    eventually("the letters", || {
        let lines = cli.attempt("consume dlq.jobs --json").ok()?;
        Some(lines.lines().map(summary).collect::<Vec<_>>()).filter(|all| all.len() >= count)
    })
}

/// Waits until the share partition has nothing in flight.
fn await_rest(broker: &Broker) {
    wait_until("no record is in flight", || {
        scrape_fresh(broker).sum("ringlog_share_records_in_flight", &[]) == 0.0
    });
}

#[test]
fn rejected_and_poisonous_records_get_letters_and_a_large_one_is_not_copied() {
    let (broker, mut client, topic) = start(1, &[TOPIC, COPIES, "share.delivery.count.limit=2"]);
    let cli = Cli::of(&broker);
    cli.out(&format!("{CREATE} --config max.message.bytes=500"));
    client.append(&topic, 0, batch_at(now_ms(), &[b"good", b"bad", &[b'x'; 400], b"poison"]));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    assert_eq!(ann.take(4), delivery(1, 0..4));
    let verdicts = [ACK_ACCEPT, ACK_REJECT, ACK_REJECT, ACK_RELEASE];
    assert_eq!(ann.acknowledge(&[(0..4, &verdicts)]), ErrorCode::None);
    assert_eq!(ann.take(1), delivery(2, [3]));
    assert_eq!(ann.acknowledge(&[(3..4, &[ACK_RELEASE])]), ErrorCode::None);
    await_rest(&broker);
    let expected = [
        "bad jobs 0 1 workers 1 Offset rejected by client.",
        "null jobs 0 2 workers 1 Offset rejected by client.",
        "poison jobs 0 3 workers 2 Offset delivery count exceeded the threshold.",
    ];
    assert_eq!(letters(&cli, 3), expected);
    let written = [("event", "dead_lettered")];
    assert_eq!(scrape_fresh(&broker).sum("ringlog_share_records_total", &written), 3.0);
}

#[test]
fn letters_get_smaller_until_their_topic_takes_them() {
    let mut random = fastrand::Rng::with_seed(1);
    let noise = Vec::from_iter((0..4000).map(|_| random.u8(..)));
    let all = vec![DeadLetter { offset: 2, delivery_count: 1, cause: DeadLetterCause::Rejected }];
    let group = GROUP.into();
    let alone = DeadLetterBatch {
        group,
        topic: "jobs".into(),
        partition: 0,
        all,
        wall_time: WallTime::default(),
        batch_bytes_max: 9000,
    };
    let bytes = alone.batch(&batch(&[b"", b"", &noise])).0.len();
    // The second topic would take the letter as it is, but its codec makes the letter larger.
    for settings in [
        "internal.segment.bytes=4096".to_string(),
        format!("max.message.bytes={bytes} compression.type=snappy"),
    ] {
        let (broker, mut client, topic) = start(1, &[TOPIC, COPIES]);
        let cli = Cli::of(&broker);
        cli.out(CREATE);
        cli.out(&format!("settings set --topic dlq.jobs {settings}"));
        client.append(
            &topic,
            0,
            batch_at(now_ms(), &[&[b'a'; 3000], &[b'b'; 3000], &noise, b"last"]),
        );
        let mut ann = Worker::new(&broker, "ann", &topic, 1);
        assert_eq!(ann.take(4), delivery(1, 0..4));
        assert_eq!(ann.acknowledge(&[(0..4, &[ACK_REJECT])]), ErrorCode::None);
        let letters = letters(&cli, 4);
        let starts = Vec::from_iter(letters.iter().map(|letter| &letter[..4]));
        assert_eq!(starts, ["aaaa", "bbbb", "null", "last"], "{settings}");
    }
}

#[test]
fn compressed_records_are_copied_as_far_as_the_batch_has_room() {
    let letter =
        |offset| DeadLetter { offset, delivery_count: 1, cause: DeadLetterCause::Rejected };
    let originals = compressed(&batch(&[b"a", b"b", b"c"]), Compression::Zstd, 3);
    let written = |batch_bytes_max| {
        let group = "g".into();
        let topic = "t".into();
        let all = [1, 2, 7].map(letter).into();
        let letters = DeadLetterBatch {
            group,
            topic,
            partition: 0,
            all,
            wall_time: WallTime::default(),
            batch_bytes_max,
        };
        let (batch, offsets) = letters.batch(&originals);
        (values(&batch).concat(), offsets)
    };
    assert_eq!(written(1000), (b"bc".to_vec(), vec![1, 2, 7]));
    assert_eq!(written(300), (b"b".to_vec(), vec![1]));
}

#[test]
fn letters_wait_over_a_restart_for_a_topic_that_accepts_them() {
    let (broker, mut client, topic) = start(1, &[TOPIC, COPIES]);
    Cli::of(&broker).out("topic create dlq.jobs");
    client.append(&topic, 0, batch_at(now_ms(), &[b"bad"]));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    ann.take(1);
    assert_eq!(ann.acknowledge(&[(0..1, &[ACK_REJECT])]), ErrorCode::None);

    // Now the record has to be read from the disk.
    let broker = broker.restart();
    let cli = Cli::of(&broker);
    let mut bob = Worker::new(&broker, "bob", &topic, 1);
    wait_until("a report", || {
        assert_eq!(bob.glance(), []);
        get(&broker, "/health").1.contains("lacks the setting errors.deadletterqueue.group.enable")
    });
    assert_eq!(get(&broker, "/health").0, 200, "the mistake is one tenant's");
    assert_eq!(cli.out("consume dlq.jobs"), "");
    cli.out("settings set --topic dlq.jobs errors.deadletterqueue.group.enable=true");
    assert_eq!(letters(&cli, 1), ["bad jobs 0 0 workers 1 Offset rejected by client."]);
    wait_until("the report ends", || !get(&broker, "/health").1.contains("dead letters"));
}

#[test]
#[ignore = "takes seconds"]
fn a_reset_of_the_group_ends_letters_that_are_stuck() {
    let (broker, mut client, topic) = start(1, &[TOPIC]);
    client.append(&topic, 0, batch_at(now_ms(), &[b"bad"]));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    ann.take(1);
    assert_eq!(ann.acknowledge(&[(0..1, &[ACK_REJECT])]), ErrorCode::None);
    initialize(&mut client, &topic, 1, 2, 1);
    await_rest(&broker);
}

/// Starts a queue with two records, whose stored state says that all possible offsets wait for
/// their letters. A faulty broker could write that. Returns the next start offset that is stored.
fn start_with_endless_letters(settings: &[&str]) -> (Broker, i64) {
    let (broker, mut client, topic) = start(1, settings);
    Cli::of(&broker).out(CREATE);
    client.append(&topic, 0, batch_at(now_ms(), &[b"a", b"b"]));
    let batches = vec![share_state::batch(0, i64::MAX - 1, ARCHIVING)];
    let state = StoredState { state_epoch: 1, batches, ..StoredState::default() };
    let mut ask = |request| share_state::ask_of(GROUP, &mut client, &topic, 0, request).unwrap();
    ask(StateRequest::Write(state));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    let start_offset = eventually("a new start offset", || {
        assert_eq!(ann.glance(), []);
        Some(ask(StateRequest::Summary).start_offset).filter(|it| *it > 0)
    });
    (broker, start_offset)
}

#[test]
fn any_number_of_letters_is_given_up_at_once_if_the_group_has_no_topic_for_them() {
    assert_eq!(start_with_endless_letters(&[]).1, i64::MAX);
}

#[test]
fn offsets_beyond_the_end_of_the_log_get_no_letters() {
    let (broker, start_offset) = start_with_endless_letters(&[TOPIC]);
    assert_eq!(start_offset, 2);
    assert_eq!(letters(&Cli::of(&broker), 2).len(), 2);
}

#[test]
#[ignore = "takes seconds"]
fn a_topic_needs_the_prefix_and_is_created_only_if_the_cluster_allows_it() {
    let (broker, mut client, topic) = start(1, &["errors.deadletterqueue.topic.name=jobs"]);
    let cli = Cli::of(&broker);
    cli.out("settings set --topic jobs errors.deadletterqueue.group.enable=true");
    cli.fails("settings set --group g errors.deadletterqueue.topic.name=__x", 2, "__");
    client.append(&topic, 0, batch_at(now_ms(), &[b"bad"]));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    ann.take(1);
    assert_eq!(ann.acknowledge(&[(0..1, &[ACK_REJECT])]), ErrorCode::None);
    let await_reason = |why| wait_until(why, || get(&broker, "/health").1.contains(why));
    await_reason("does not begin with dlq.");
    cli.out(&format!("settings set --group workers {TOPIC}"));
    await_reason("the topic dlq.jobs does not exist");
    cli.out("settings set --cluster errors.deadletterqueue.auto.create.topics.enable=true");
    assert_eq!(letters(&cli, 1), ["null jobs 0 0 workers 1 Offset rejected by client."]);
    assert_eq!(cli.out("consume jobs"), "bad\n");
}

#[test]
fn letters_go_to_the_broker_that_leads_their_partition() {
    let mut cluster = Cluster::new();
    cluster.settings = vec!["share.coordinator.state.topic.num.partitions=1".into()];
    cluster.start(1, &[1]);
    cluster.await_healthy(1);
    let cli = cluster.cli(1);
    let topic = cluster.client(1).create("jobs", 1);
    initialize(&mut cluster.client(1), &topic, 1, 1, 0);
    cluster.start_broker(2);
    let request =
        CreateTopicsRequest { topics: vec![on_broker_2("dlq.jobs")], ..Default::default() };
    let _: CreateTopicsResponse = cluster.client(1).call(&create_topics::API, 7, &request);
    cli.out("settings set --topic dlq.jobs errors.deadletterqueue.group.enable=true");
    cli.out(&format!("settings set --group workers {TOPIC} {COPIES}"));
    cli.feed("produce jobs", b"first\nsecond\n");
    let mut ann = Worker::over(cluster.client(1), "ann", &topic, 1);
    ann.take(2);
    assert_eq!(ann.acknowledge(&[(0..1, &[ACK_REJECT])]), ErrorCode::None);
    assert_eq!(letters(&cli, 1), ["first jobs 0 0 workers 1 Offset rejected by client."]);

    cluster.running.remove(&2).expect("it runs").terminate().expect("a clean stop");
    assert_eq!(ann.acknowledge(&[(1..2, &[ACK_REJECT])]), ErrorCode::None);
    cluster.start_broker(2);
    wait_until("the second letter", || letters(&cli, 2).iter().any(|it| it.starts_with("second")));
}
