//! `ringlog schema`, and `produce` and `consume` with the built-in registry. No command is told the
//! HTTP port. Their logins are tested in `logins/registry.rs`.

use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::process::{Launch, Process};
use crate::common::rest::Rest;
use crate::common::{Broker, Options};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const SIZE: &str = r#"{"type":"enum","name":"Size","symbols":["S","M"]}"#;
const SIZES: &str = r#"{"type":"array","items":"Size"}"#;

fn start() -> Process {
    Launch { flags: "--shards 1 --memory 256M", ..Launch::default() }.start()
}

/// Runs commands. Each has its input, its exit code, and a part of what it prints.
#[track_caller]
fn check(broker: &Process, steps: &[(&str, &str, i32, &str)]) {
    for &(words, input, expected, text) in steps {
        let (code, out, err) = Cli(broker.address.to_string()).run(words, input.as_bytes());
        let printed = out + &err;
        assert!(code == expected && printed.contains(text), "{words}: {code}: {printed}");
    }
}

#[test]
fn a_subject_is_registered_checked_shown_and_deleted() {
    let renamed = &*ORDER.replace("id", "number");
    let register = "schema register a/b% - --format avro";
    let compare = "schema check a/b% - --format avro";
    let steps = [
        (compare, ORDER, 0, "has no version yet"),
        (register, ORDER, 0, "version 1 of subject a/b%, with id 1"),
        (register, ORDER, 0, "version 1 of subject a/b%, with id 1"),
        (compare, ORDER, 0, "is compatible with subject a/b% at the level BACKWARD"),
        (compare, renamed, 7, "Order.number: the writer lacks this field"),
        (register, renamed, 7, "Order.number: the writer lacks this field"),
        (compare, "{", 2, "EOF"),
        ("schema check a -", ORDER, 2, "give --format"),
        ("schema check a /dev/zero --format avro", "", 2, "too large"),
        ("schema compatibility a/b% --set none", "", 0, "NONE"),
        (register, renamed, 0, "version 2"),
        ("schema compatibility a/b% --unset", "", 0, "BACKWARD"),
        ("schema list --long", "", 0, "a/b%     AVRO          2   2"),
        ("schema show a/b%", "", 0, "\n      \"name\": \"number\",\n"),
        ("schema delete a/b%", "", 9, "Nothing was changed"),
        ("schema delete a/b% --version 1 --yes", "", 0, "deleted version 1"),
        ("schema show --id 1", "", 0, "versions 2  deleted 1\nversion 1  id 1"),
        ("schema delete a/b% --yes", "", 0, "deleted subject"),
        ("schema list --json", "", 0, "[]"),
        ("schema list --deleted", "", 0, "a/b%\n"),
        ("schema delete a/b% --permanent --yes", "", 0, "permanently"),
        ("schema show --id 1", "", 6, "not found"),
        ("schema mode --set readonly", "", 0, "READONLY"),
        (register, ORDER, 7, "READONLY"),
        ("schema list --schema-registry http://a:b@127.0.0.1:1", "", 3, " http://127.0.0.1:1: "),
    ];
    check(&start(), &steps);
}

#[test]
fn json_is_encoded_and_decoded_in_each_format() {
    let proto = r#"syntax = "proto3"; message A {} message B { int32 b = 1; }"#;
    let both = "produce t --key-separator = --key-subject t-key --value-subject t-value";
    let steps = [
        ("schema register size - --format avro", SIZE, 0, "id 1"),
        ("schema register t-value - --format avro --reference Size=size:1", SIZES, 0, "id 2"),
        ("schema register proto - --format protobuf", proto, 0, "id 3"),
        ("schema register t-key - --format json", r#"{"type":"integer"}"#, 0, "id 4"),
        ("produce t --value-subject size --value-version 2", "", 6, "no version 2"),
        (both, "7=[\"M\"]\n8=[\"L\"]", 2, "wrote 1 message to topic t\nringlog: line 2: value: "),
        (both, "true=[]", 2, "line 1: key: "),
        ("produce t --value-subject proto --value-message B", r#"{"b": 5}"#, 0, "wrote 1"),
        (
            "produce t --value-subject size --input json",
            r#"{"key":"k","value":null}"#,
            0,
            "wrote 1",
        ),
        ("consume t --print key,value", "", 0, "7\t[\"M\"]\nnull\t{\"b\":5}\nk\tnull\n"),
        ("consume t --raw", "", 0, "\0\0\0\0\x02\x02\x02\0\n\0\0\0\0\x03\x02\x02\x08\x05\n"),
        ("produce binary", "\0abcde", 0, "wrote 1"),
        ("consume binary", "", 0, "\0abcde\nringlog: some data is not decoded"),
    ];
    check(&start(), &steps);
}

#[test]
fn the_port_of_another_broker_is_not_taken_for_the_registry() {
    let broker = Broker::start_with(Options { http: "none", ..Options::two_shards() });
    Cli::of(&broker).fails("schema list", 3, "serves no schema registry");

    let other = start();
    let http = format!("127.0.0.2:{}", other.http().port()).leak();
    let broker = Broker::start_with(Options { http, ..Options::two_shards() });
    Cli::of(&broker).fails("schema list", 3, "belongs to another cluster");
}

fn contents(broker: &Process) -> [Value; 4] {
    let mut rest = Rest::connect(broker.http());
    ["/schemas?deleted=true", "/config", "/config/z", "/mode/z"].map(|path| rest.get(path))
}

#[test]
#[ignore = "takes seconds"]
fn an_import_copies_everything_can_be_repeated_and_refuses_conflicts() {
    let source = start();
    let target = start();
    let import = &*format!("schema import --from http://{}", source.http());
    let run = |broker: &Process, words: &str| check(broker, &[(words, "", 0, "")]);
    let register = |broker: &Process, subject: &str, schema: &str| {
        check(broker, &[(&*format!("schema register {subject} - --format avro"), schema, 0, "")]);
    };

    // The ids and the versions have gaps, and `a` sorts before the subject that it refers to.
    run(&source, "schema compatibility --set none");
    register(&source, "z", ORDER);
    register(&source, "z", SIZE);
    register(&source, "a --reference Size=z:2", SIZES);
    register(&source, "z", r#""int""#);
    run(&source, "schema delete z --version 1 --yes");
    run(&source, "schema delete z --version 1 --permanent --yes");
    run(&source, "schema delete a --yes");
    run(&source, "schema delete z --version 2 --yes");
    run(&source, "schema compatibility z --set backward_transitive");
    run(&source, "schema mode z --set readonly");
    let steps = [
        ("schema mode --set readonly", "", 0, "READONLY"),
        (&*format!("{import} --dry-run"), "", 0, "would copy 3 of 3 versions"),
        (import, "", 0, "copied 3 of 3 versions, 2 deletions and 3 settings"),
        (import, "", 0, "copied 0 of 3 versions, 0 deletions and 0 settings"),
        ("schema mode", "", 0, "READONLY"),
    ];
    check(&target, &steps);
    assert_eq!(contents(&target), contents(&source));

    // The source goes on, and an interrupted run has left the mode IMPORT.
    run(&source, "schema mode z --unset");
    register(&source, "z", r#""long""#);
    run(&source, "schema delete z --version 3 --yes");
    run(&source, "schema mode z --set readonly");
    let mode = json!({"mode": "IMPORT"}).to_string();
    assert_eq!(Rest::connect(target.http()).code("PUT /mode?force=true", &mode), 200);
    check(&target, &[(import, "", 0, "copied 1 of 4 versions, 1 deletion and 0 settings")]);
    assert_eq!(contents(&target), contents(&source));
    check(&target, &[("schema mode", "", 0, "READONLY")]);

    run(&target, "schema mode --set readwrite");
    register(&target, "c", r#""float""#);
    register(&source, "b", r#""double""#);
    register(&source, "c", r#""float""#);
    register(&source, "harmless", r#""bytes""#);
    let before = contents(&target);
    let steps = [
        (import, "", 7, "'b': its id 6 belongs to another schema here"),
        (import, "", 7, "'c': it has the id 7 in the source, but 6 here"),
        ("schema mode", "", 0, "READWRITE"),
    ];
    check(&target, &steps);
    assert_eq!(contents(&target), before);
}

#[test]
fn many_lines_are_encoded_in_order_up_to_the_first_that_does_not_fit() {
    // With its default, a line of a few bytes becomes a message of 100 KB.
    let fields = json!([
        {"name": "n", "type": "int"},
        {"name": "filler", "type": "string", "default": "x".repeat(100_000)},
    ]);
    let schema = json!({"type": "record", "name": "R", "fields": fields}).to_string();
    let line = |number: usize| match number {
        2600 => "2600={}".to_owned(),
        100..200 => format!("{number}={}", json!({"n": number})),
        _ if number.is_multiple_of(7) => String::new(),
        _ => format!("{number}={}", json!({"n": number, "filler": ""})),
    };
    let lines = Vec::from_iter((1..=3000).map(line));
    let written = Vec::from_iter(lines[..2599].iter().filter_map(|line| line.split_once('=')));
    let verdict =
        format!("wrote {} messages to topic t\nringlog: line 2600: value: ", written.len());
    let broker = start();
    let produce = "produce t --key-separator = --key-subject t-key --value-subject t-value";
    let steps = [
        ("schema register t-key - --format avro", r#""long""#, 0, "id 1"),
        ("schema register t-value - --format avro", &schema, 0, "id 2"),
        (produce, &lines.join("\n"), 2, &verdict),
    ];
    check(&broker, &steps);
    let shown = Cli(broker.address.to_string()).out("consume t --print key,value");
    assert_eq!(shown.lines().count(), written.len());
    for (line, (key, _)) in shown.lines().zip(written) {
        assert!(line.starts_with(&format!("{key}\t{{\"n\":{key},")), "{key}: {line:.40}");
    }
}
