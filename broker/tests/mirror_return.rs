//! After a promotion: the source's defaults, and the way back. One Ringlog has mirrored another, as
//! in `mirroring.rs`, and the tests play MirrorMaker.

use serde_json::Value;

use crate::common::cli::Cli;
use crate::common::client::Topic;
use crate::common::process::Launch;
use crate::common::wait_until;
use crate::mirroring::{await_status, create, start, start_source, status};

/// The differences that `check-back` finds.
fn differences(cli: &Cli) -> Vec<String> {
    let (code, out, err) = cli.run("mirror check-back old --json", b"");
    let found: Value = serde_json::from_str(&out).expect(&err);
    let differences: Vec<String> = serde_json::from_value(found["differences"].clone()).unwrap();
    assert_eq!(code, i32::from(!differences.is_empty()));
    differences
}

#[track_caller]
fn assert_differs(cli: &Cli, text: &str) {
    let found = differences(cli);
    assert!(found.len() == 1 && found[0].contains(text), "{found:?}");
}

#[test]
fn the_way_back_is_complete_once_the_source_has_each_new_record() {
    let (_source, old) = start_source();
    old.out("topic create orders-table --partitions 1 --config cleanup.policy=compact");
    old.feed("produce orders-table --key-separator =", b"k=1\n");
    let (_target, new) = start();
    create(&new, &old);
    new.fails("mirror check-back old", 7, "none of these topics is promoted");
    new.out("mirror promote old --yes");
    assert_eq!(differences(&new), [""; 0]);

    new.feed("produce orders", b"d\ne\n");
    assert_differs(&new, "orders-0 lacks in the source the record at offset 3");
    old.feed("produce orders", b"d\n");
    assert_differs(&new, "the record at offset 4");
    old.feed("produce orders", b"e\n");
    new.feed("produce orders-table --key-separator =", b"k=2\nk=3\n");
    assert_differs(&new, "orders-table-0 has 1 key with another latest record");
    old.feed("produce orders-table --key-separator =", b"k=3\n");
    new.out("topic create orders-new --partitions 1");
    new.feed("produce orders-new", b"x\n");
    assert_differs(&new, "orders-new-0 is missing in the source");
    old.out("topic create orders-new --partitions 1");
    old.feed("produce orders-new", b"x\n");
    assert_eq!(differences(&new), [""; 0]);

    // Each side has deleted more than the other in turn.
    new.feed("produce orders", b"f\n");
    old.feed("produce orders", b"f\n");
    old.out("topic delete-records orders --before-offset 4 --yes");
    assert_differs(&new, "has 1 new record here that the source has already deleted");
    new.out("topic delete-records orders --before-offset 5 --yes");
    assert_eq!(differences(&new), [""; 0]);
    old.feed("produce orders", b"forgotten\n");
    assert_differs(&new, "has 1 further record in the source");
}

#[test]
fn status_tells_the_way_back_from_a_forgotten_producer() {
    let (_source, old) = start_source();
    for topic in ["orders-early", "orders-late"] {
        old.out(&format!("topic create {topic} --partitions 1"));
    }
    old.out("topic alter orders-early --config cleanup.policy=compact");
    let (_target, new) = start();
    create(&new, &old);
    new.out("mirror promote old --yes");
    for (topic, written_back) in
        [("orders", "d\n"), ("orders-early", "forgotten\n"), ("orders-late", "d\ne\nforgotten\n")]
    {
        new.feed(&format!("produce {topic} --key k"), b"d\ne\n");
        old.feed(&format!("produce {topic} --key k"), written_back.as_bytes());
    }
    await_status(&new, "warnings", "topic orders-late has got records in the source");
    let warnings = status(&new)["warnings"].to_string();
    assert!(warnings.contains("orders-early") && !warnings.contains("topic orders "), "{warnings}");
}

#[test]
fn new_schemas_avoid_the_ids_of_an_unseen_registry_and_go_back() {
    // Only a process can start the children that parse schemas.
    let flags = "--shards 1 --memory 128M --set offsets.topic.num.partitions=1";
    let [source, target] = [(); 2].map(|()| Launch { flags, ..Launch::default() }.start());
    let [old, new] = [&source, &target].map(|node| Cli(node.address.to_string()));
    old.out("topic create orders --partitions 1");
    create(&new, &old);
    new.out("mirror promote old --yes");
    let registered = new.feed("schema register orders-value - --format avro", br#""long""#);
    assert!(registered.ends_with("id 1000001\n"), "{registered}");
    assert_differs(&new, "with the id 1000001 is missing in the source");
    old.out(&format!("schema import --from http://{}", target.http()));
    assert_eq!(differences(&new), [""; 0]);
}

#[test]
fn the_defaults_of_the_source_are_released_and_nothing_else() {
    let flags =
        "--shards 1 --memory 128M --set log.retention.ms=111111111 --set log.roll.ms=2222222";
    let source = Launch { flags, ..Launch::default() }.start();
    let old = Cli(source.address.to_string());
    old.out("topic create orders --partitions 1 --config retention.bytes=333333333");
    let (_target, new) = start();
    create(&new, &old);
    // The value stays, but is the topic's own from now on.
    old.out("topic alter orders --config segment.ms=2222222");
    let (code, out, _) = new.run("mirror release-defaults old --yes", b"");
    assert!(code == 7 && out.contains("111111111") && out.contains("604800000"), "{out}");

    assert!(new.out("mirror promote old --yes").contains("release-defaults old"));
    new.out("topic alter orders --config max.message.bytes=444444");
    new.fails("mirror release-defaults old", 9, "Nothing was changed");
    new.fails("mirror release-defaults old --keep retention", 2, "expected a setting");
    new.out("mirror release-defaults old --yes --keep cleanup.policy");
    let own_settings = || {
        let mut settings = new.json("settings list --topic orders").as_array().unwrap().clone();
        settings.retain(|it| it["source"] == "topic" && it["name"] != "ringlog.mirror");
        Vec::from_iter(settings.iter().map(|it| it["name"].as_str().unwrap().to_string()))
    };
    let kept = ["cleanup.policy", "max.message.bytes", "retention.bytes", "segment.ms"];
    wait_until("the release", || own_settings() == kept);
    assert!(new.out("mirror release-defaults old --yes").ends_with("released 1 setting\n"));
    assert!(new.out("mirror release-defaults old --yes").starts_with("No setting"));
}

#[test]
fn an_open_transaction_does_not_hide_the_records_behind_it() {
    let (_source, old) = start_source();
    let (target, new) = start();
    create(&new, &old);
    new.out("mirror promote old --yes");
    let topic = Topic { name: "orders".into(), id: Default::default() };
    let mut producer = crate::transactions::init(&target, "killed");
    assert!(producer.produce(&target, 12, &topic, 0, "undecided").is_none());
    new.feed("produce orders", b"d\n");
    assert_differs(&new, "a transaction is open here at offset 3");
}

#[test]
fn a_source_with_other_partitions_or_another_topic_differs() {
    let (_source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    new.out("mirror promote old --yes");
    new.fails("mirror check-back old --topics typo", 6, "no topic that matches typo");
    old.out("topic alter orders --partitions 2");
    assert_differs(&new, "topic orders has 2 partitions in the source, and 1 here");
    old.out("topic delete orders");
    old.out("topic create orders --partitions 1");
    old.feed("produce orders", b"x\ny\nz\n");
    assert_differs(&new, "topic orders was deleted and created again in the source");
    new.out("topic create orders-new --partitions 1");
    new.fails("mirror check-back old --topics orders-new", 1, "found 1 difference");
}

#[test]
fn new_records_are_found_at_lower_offsets_after_the_first_ones_are_deleted() {
    let (_source, old) = start_source();
    let (target, new) = start();
    create(&new, &old);
    new.out("mirror promote old --yes");
    let topic = Topic { name: "orders".into(), id: Default::default() };
    let mut producer = crate::transactions::init(&target, "shop");
    // With their markers, these have the offsets 3, 5 and 7 here, and 3 to 5 in the source.
    for value in ["d", "e", "f"] {
        assert!(producer.produce(&target, 12, &topic, 0, value).is_none());
        assert!(producer.end(&target, 5, true).is_none());
    }
    wait_until("the markers", || {
        new.json("topic describe orders")[0]["partitions"][0]["end_offset"] == 9
    });
    let lines = new.out("consume orders --offset 3 --read-committed --json");
    old.feed("produce orders --input json", lines.as_bytes());
    for first_kept in [5, 7, 9] {
        new.out(&format!("topic delete-records orders --before-offset {first_kept} --yes"));
        let found = new.json("mirror check-back old");
        assert_eq!(found["partly_compared"][0], "orders-0", "{found}");
    }
    new.feed("produce orders", b"late\n");
    assert_differs(&new, "lacks in the source the record at offset 9");
}
