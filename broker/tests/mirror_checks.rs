//! A promotion succeeds only if a comparison finds no difference. One Ringlog mirrors another, as
//! in `mirroring.rs`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::client::Topic;
use crate::common::process::{Launch, Process, Signal};
use crate::common::{Dir, wait_until};
use crate::mirroring::{await_status, commit, committed, create, start, start_source, status};

/// The exit code of a refusal.
const REFUSED: i32 = 7;

/// The differences that need the operator, as their texts by their names.
fn lasting(cli: &Cli) -> BTreeMap<String, String> {
    let found: Value = serde_json::from_str(&cli.run("mirror check old --json", b"").1).unwrap();
    let differences = found["differences"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let lasting = differences.filter(|difference| difference["is_passing"] == false);
    lasting.map(|difference| (text(&difference["name"]), text(&difference["text"]))).collect()
}

fn await_equal(cli: &Cli) {
    wait_until("no difference", || cli.attempt("mirror check old").is_ok());
}

/// Reads `count` records as a member of the group `billing`, which commits them as it leaves.
fn consume_as_billing(cli: &Cli, count: usize) {
    let words =
        "kafka-script kafka-console-consumer --topic orders --group billing --from-beginning";
    assert_eq!(cli.run(&format!("{words} --max-messages {count}"), b"").0, 0);
}

#[test]
fn taken_names_and_a_used_group_are_all_listed_and_refused_until_they_are_left_out() {
    let (source, old) = start_source();
    let (target, new) = start();
    // These are more than a status has warnings.
    for number in 0..60 {
        source.client().create(&format!("orders-{number}"), 1);
        target.client().create(&format!("orders-{number}"), 1);
    }
    commit(&old, 1);
    create(&new, &old);
    wait_until("the offset", || committed(&new) == 1);
    consume_as_billing(&new, 2);

    let found = lasting(&new);
    assert_eq!(found.len(), 61, "{found:?}");
    assert!(found["group:billing"].contains("it has had members here"), "{found:?}");
    new.fails("mirror promote old --yes", REFUSED, "nothing was promoted, because of 61");
    new.fails("mirror promote old --yes --leave-out topics", REFUSED, "because of 1 difference");
    new.fails("mirror promote old --yes --topics orders", REFUSED, "because of 1 difference");
    new.fails("mirror promote old --yes --leave-out billing", 2, "expected a name");
    new.fails("produce orders", REFUSED, "read-only");

    new.out("group delete billing");
    new.out("mirror promote old --yes --leave-out topics");
    assert_eq!(committed(&new), 1);
    new.feed("produce orders", b"d\n");
}

#[test]
fn a_promotion_waits_for_a_member_that_has_not_committed() {
    let (_source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    let never = "--consumer-property enable.auto.commit=false";
    let words =
        "kafka-script kafka-console-consumer --topic orders --group billing --from-beginning";
    let mut member = old.follow(&format!("{words} {never}"));
    assert_eq!(member.line(), "a");
    let _promotion = new.follow("mirror promote old --yes");
    await_status(&new, "waits_for", "group billing still reads in the source");
}

#[test]
fn a_topic_that_is_deleted_during_the_promotion_is_copied_again() {
    let (_source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    // A member that is behind holds the promotion up for as long as the test needs.
    commit(&old, 1);
    let never = "--consumer-property enable.auto.commit=false";
    let mut member = old.follow(&format!(
        "kafka-script kafka-console-consumer --topic orders --group billing {never}"
    ));
    assert_eq!(member.line(), "b");
    std::thread::scope(|scope| {
        let promotion = scope.spawn(|| new.run("mirror promote old --yes", b""));
        await_status(&new, "waits_for", "still reads");
        new.out("topic delete orders");
        member.child.signal(Signal::TERM).unwrap();
        let (code, out, err) = promotion.join().unwrap();
        assert_eq!(code, 0, "{out}{err}");
    });
    new.feed("produce orders", b"d\n");
    assert_eq!(new.out("consume orders"), "a\nb\nc\nd\n");
}

#[test]
fn a_source_that_is_down_is_a_refusal() {
    let (source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    drop(source);
    let (code, out, err) = new.run("mirror promote old --yes", b"");
    assert!(code == REFUSED && out.contains("cannot be compared: the source"), "{out}{err}");
    assert_eq!(new.out("consume orders"), "a\nb\nc\n");
    new.out("mirror failover old --yes");
    new.fails("mirror promote old --yes", REFUSED, "after a failover");
}

#[test]
fn the_copy_deletes_what_the_source_has_deleted_and_nothing_else() {
    let (_source, old) = start_source();
    let checks = "--set log.retention.check.interval.ms=100 --set log.initial.task.delay.ms=0";
    let flags = format!("--shards 1 --memory 128M {checks}").leak();
    let target = Launch { flags, ..Launch::default() }.start();
    let new = Cli(target.address.to_string());
    // A topic of this cluster shows when retention has run.
    new.out("topic create own --partitions 1 --config retention.ms=7");
    old.out("topic alter orders --config retention.ms=7 --config flush.messages=1");
    create(&new, &old);
    assert!(new.out("settings list --topic orders --json").contains("flush.messages"));
    new.feed("produce own", b"x\n");
    wait_until("retention", || new.out("consume own").is_empty());
    assert_eq!(new.out("consume orders"), "a\nb\nc\n");

    old.out("topic delete-records orders --before-offset 2 --yes");
    wait_until("the new start", || new.out("consume orders") == "c\n");
    await_equal(&new);
}

#[test]
fn schemas_keep_their_ids_and_a_share_group_keeps_its_start() {
    // Only a process can start the children that parse schemas.
    let flags = "--shards 1 --memory 128M --set offsets.topic.num.partitions=1 --set \
                 share.coordinator.state.topic.num.partitions=1";
    let [source, target] = [(); 2].map(|()| Launch { flags, ..Launch::default() }.start());
    let [old, new] = [&source, &target].map(|node| Cli(node.address.to_string()));
    old.out("topic create orders --partitions 1");
    old.feed("produce orders", b"a\nb\nc\n");
    let register = |cli: &Cli, subject: &str, schema: &str| {
        cli.feed(&format!("schema register {subject} - --format avro"), schema.as_bytes())
    };
    assert!(register(&old, "orders-value", r#""long""#).ends_with("id 1\n"));
    old.out("group reset queue --share --topic orders --to-offset 1 --yes");
    create(&new, &old);
    assert!(register(&new, "own-value", r#""string""#).ends_with("id 1000002\n"));
    let found = lasting(&new);
    assert!(found.len() == 1 && found["schema:orders-value"].contains("missing"), "{found:?}");

    old.out("settings set --group queue share.isolation.level=read_committed");
    assert!(lasting(&new).contains_key("group-settings:queue"));
    assert!(new.out("mirror copy-access old --yes").ends_with("added 1 setting\n"));
    new.fails("mirror copy-schemas old", 9, "Nothing was changed");
    assert!(new.out("mirror copy-schemas old --yes").starts_with("copied 1 of 1 version"));
    old.out("group reset queue --share --topic orders --to-offset 2 --yes");
    let key = r#"{"keytype":"SCHEMA","subject":":.eu:a","version":1,"magic":1}"#;
    let value = r#"{"subject":":.eu:a","version":1,"id":9,"schema":"\"int\""}"#;
    old.feed("produce _schemas --key-separator =", format!("{key}={value}\n").as_bytes());
    assert_eq!(Vec::from_iter(lasting(&new).into_keys()), ["schema:9"]);
    new.out("mirror promote old --yes --leave-out schema:9");
    let group = &new.json("group describe queue")[0];
    assert_eq!(
        (&group["kind"], &group["partitions"][0]["committed"]),
        (&json!("share"), &json!(2))
    );
}

#[test]
fn records_that_only_the_copy_has_compacted_count_once_the_source_stops_compacting() {
    let source = RestorableSource::start_with("--set log.cleaner.backoff.ms=3600000", "");
    let flags = "--shards 1 --memory 128M --set log.cleaner.backoff.ms=100";
    let target = Launch { flags, ..Launch::default() }.start();
    let (old, new) = (&source.cli, &Cli(target.address.to_string()));
    old.out("topic alter orders --config segment.ms=1");
    create(new, old);
    for value in ["1", "2", "3"] {
        old.feed("produce orders --key k", value.as_bytes());
        await_equal(new);
    }
    old.out("topic alter orders --config cleanup.policy=compact");
    wait_until("the copy's compaction", || !new.out("consume orders").starts_with('1'));
    old.out("topic alter orders --config cleanup.policy=delete");
    wait_until("the difference", || lasting(new).contains_key("old-records:orders"));
    new.fails("mirror promote old --yes", REFUSED, "1 difference");
}

/// A source that can be restored from a backup.
struct RestorableSource {
    node: Process,
    cli: Cli,
    dir: Dir,
}

impl RestorableSource {
    fn start(settings: &str) -> RestorableSource {
        RestorableSource::start_with("--set log.cleaner.backoff.ms=100", settings)
    }

    fn start_with(flags: &str, settings: &str) -> RestorableSource {
        let dir = Dir::empty();
        let flags =
            format!("--shards 1 --memory 128M --set offsets.topic.num.partitions=1 {flags}").leak();
        let node =
            Launch { flags, data: Some(dir.path().join("data")), ..Launch::default() }.start();
        let cli = Cli(node.address.to_string());
        cli.out(format!("topic create orders --partitions 1 {settings}").trim_end());
        RestorableSource { node, cli, dir }
    }

    /// Writes a batch that has the same bytes whenever it has the same record.
    fn write(&self, key: &str, value: Option<&str>) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(1000, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        let topic = Topic { name: "orders".into(), id: Default::default() };
        self.node.client().append(&topic, 0, builder.finish());
    }

    /// Copies one of the folders `data` and `backup` to the other, while the node is down. The node
    /// then has another port, which the mirror in `target` gets.
    fn copy(&mut self, from: &str, to: &str, target: &Cli) {
        self.node.stop(Signal::TERM);
        let [from, to] = [from, to].map(|name| self.dir.path().join(name));
        if Path::exists(&to) {
            std::fs::remove_dir_all(&to).unwrap();
        }
        assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
        self.node.start_again();
        self.cli = Cli(self.node.address.to_string());
        target.out(&format!("mirror alter old --source {}", self.cli.0));
    }
}

#[test]
fn another_history_with_the_same_last_batch_stops_the_copy_for_good() {
    let mut source = RestorableSource::start("");
    let (mut target, mut new) = start();
    source.write("a", Some("first"));
    create(&new, &source.cli);
    source.copy("data", "backup", &new);
    source.write("b", Some("lost"));
    source.write("c", Some("retried"));
    await_equal(&new);

    new.out("mirror pause old");
    source.copy("backup", "data", &new);
    source.write("b", Some("other"));
    source.write("c", Some("retried"));
    new.out("mirror resume old");
    let (code, out, err) = new.run("mirror promote old --yes", b"");
    assert!(
        code == REFUSED && out.contains("other records") | out.contains("offset 1"),
        "{out}{err}"
    );

    source.write("d", Some("later"));
    new.out("mirror pause old");
    target = target.restart();
    new = Cli::of(&target);
    new.out("mirror resume old");
    await_status(&new, "problems", "The source has other records than the copy");
    assert_eq!(new.out("consume orders"), "first\nlost\nretried\n");

    new.out("mirror retry old --yes");
    wait_until("the next record", || new.out("consume orders").ends_with("later\n"));
    assert!(!lasting(&new).is_empty());
    new.out("topic delete orders");
    await_equal(&new);
    assert_eq!(new.out("consume orders"), source.cli.out("consume orders"));
}

/// The latest value of each key, and the group's offset, as the commands read them.
fn contents(cli: &Cli) -> (BTreeMap<String, String>, Value) {
    let mut latest = BTreeMap::new();
    for line in cli.out("consume orders --print key,offset,value").lines() {
        let (key, rest) = line.split_once('\t').unwrap();
        latest.insert(key.to_string(), rest.to_string());
    }
    latest.retain(|_, rest| !rest.ends_with("null"));
    (latest, committed(cli))
}

/// Does random things to both sides, and then tries a promotion. Returns whether that has worked.
fn promote_after_accidents(seed: u64) -> bool {
    let mut random = fastrand::Rng::with_seed(seed);
    let compacted = "--config cleanup.policy=compact,delete --config segment.ms=1 --config \
                     retention.ms=-1 --config delete.retention.ms=100 --config \
                     min.cleanable.dirty.ratio=0.01";
    let mut source = RestorableSource::start(if random.bool() { compacted } else { "" });
    let (mut target, mut new) = start();
    source.write("first", Some("first"));
    create(&new, &source.cli);
    source.copy("data", "backup", &new);
    for step in 0..25 {
        match random.u8(..20) {
            0 => source.copy("data", "backup", &new),
            1 => source.copy("backup", "data", &new),
            2 => {
                target = target.restart();
                new = Cli::of(&target);
            }
            3 | 4 => _ = new.out("mirror pause old"),
            5..8 => _ = new.out("mirror resume old"),
            8 => _ = source.cli.attempt("group reset billing --topic orders --to-latest --yes"),
            9 => _ = source.cli.attempt("topic delete-records orders --before-offset 1 --yes"),
            10 => _ = new.attempt("mirror check old"),
            _ => {
                for _ in 0..3 {
                    let unique = step.to_string();
                    let value = random.choice([None, Some("same"), Some(&*unique)]);
                    source.write(&random.u8(..4).to_string(), value.unwrap());
                }
            }
        }
    }
    new.out("mirror resume old");
    let (code, out, err) = new.run("mirror promote old --yes", b"");
    assert!(code == 0 || code == REFUSED, "seed {seed}: {out}{err}");
    if code == 0 {
        assert_eq!(contents(&new), contents(&source.cli), "seed {seed}");
    } else {
        assert_ne!(status(&new)["state"], "promoted", "seed {seed}");
    }
    code == 0
}

#[test]
#[ignore = "slow"]
fn whenever_a_promotion_succeeds_both_sides_are_equal() {
    let outcomes = std::thread::scope(|scope| {
        let run = |first: u64| {
            scope.spawn(move || Vec::from_iter((first..first + 6).map(promote_after_accidents)))
        };
        [0, 6, 12, 18].map(run).map(|thread| thread.join().unwrap()).concat()
    });
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}
