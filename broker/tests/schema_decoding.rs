//! How `ringlog consume` finds the schemas of keys and values, with an outside registry that a
//! thread plays.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::{Broker, Options};

/// Serves an object whose keys are paths.
fn serve(responses: Value) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match responses.get(head[0].split([' ', '?']).nth(1).unwrap()) {
                Some(body) => (200, body.clone()),
                None => (404, json!({"error_code": 40403, "message": "Schema not found"})),
            };
            let _ = write!(stream, "HTTP/1.0 {status} -\r\n\r\n{body}");
        }
    });
    address
}

/// Writes the messages to the topic `t`, and returns what `consume --json` makes of them.
fn decoded(responses: Value, messages: &[Value]) -> Vec<Value> {
    let broker = Broker::start_with(Options::two_shards());
    let cli = Cli::of(&broker);
    let lines: Vec<_> = messages.iter().map(Value::to_string).collect();
    cli.feed("produce --topic t --input json", lines.join("\n").as_bytes());
    let shown = cli.out(&format!("consume t --json --schema-registry http://{}", serve(responses)));
    assert_eq!(shown.lines().count(), messages.len());
    shown.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn with_id(id: u8, data: &[u8]) -> String {
    STANDARD.encode([&[0, 0, 0, 0, id], data].concat())
}

#[test]
fn keys_that_only_look_like_ids_are_left_alone_and_stop_no_value() {
    let responses = json!({
        "/schemas/ids/1": {"schema": "\"string\""},
        "/schemas/ids/1/subjects": ["t-key"],
        "/schemas/ids/2": {"schema": "\"string\""},
        "/schemas/ids/2/subjects": ["t-value", "other-key"],
    });
    let longs = (1..30).map(|id| with_id(id, b"\x04ab"));
    let binary = (30..60).map(|id| with_id(id, b""));
    let mut messages: Vec<_> =
        longs.chain(binary).map(|it| json!({"key_base64": it, "value": null})).collect();
    messages.push(json!({"value_base64": with_id(2, b"\x02v")}));
    let shown = decoded(responses, &messages);
    assert_eq!(shown[0]["key_decoded"], "ab");
    for line in &shown[1..29] {
        assert!(line["key_decoded"].is_null() && line["problem"].is_null(), "{line}");
    }
    assert_eq!(shown[59]["value_decoded"], "v");
}

#[test]
fn headers_name_schemas_by_id_or_by_guid() {
    let responses = json!({
        "/schemas/ids/1": {
            "schema": "\"Size\"",
            "references": [{"name": "Size", "subject": "a b", "version": 2}],
        },
        "/subjects/a%20b/versions/2": {
            "subject": "a b", "version": 2, "id": 2,
            "schema": r#"{"type": "enum", "name": "Size", "symbols": ["S", "M"]}"#,
        },
        "/schemas/guids/01010101-0101-0101-0101-010101010101": {
            "schemaType": "PROTOBUF",
            "schema": "syntax = \"proto3\"; message A {} message B { int32 b = 1; }",
        },
    });
    let guid_and_second_message = STANDARD.encode([&[1u8; 17][..], &[2, 2]].concat());
    let headers = json!([
        {"name": "__key_schema_id", "value_base64": with_id(1, b"")},
        {"name": "__value_schema_id", "value_base64": guid_and_second_message},
    ]);
    let shown =
        decoded(responses, &[json!({"key": "\x02", "value": "\x08\x07", "headers": headers})]);
    assert_eq!(shown[0]["key_decoded"], "M", "{shown:?}");
    assert_eq!(shown[0]["value_decoded"], json!({"b": 7}), "{shown:?}");
}

#[test]
fn a_hostile_schema_or_value_costs_only_its_own_messages() {
    let record = |name: &str, next: Value| {
        let fields = json!([{"name": "next", "type": next}]);
        json!({"type": "record", "name": name, "fields": fields})
    };
    let list = record("L", json!(["null", "L"]));
    // The full names in this schema take 500 MB.
    let bomb = record(&format!("{}.L", "n".repeat(100_000)), vec!["L"; 5000].into());
    let responses = json!({
        "/schemas/ids/1": {"schema": bomb.to_string()},
        "/schemas/ids/2": {"schema": list.to_string()},
    });
    let values = [with_id(1, b""), with_id(1, b""), with_id(2, &[2; 100_000]), with_id(2, b"\0")];
    let shown = decoded(responses, &values.map(|it| json!({"value_base64": it})));
    let problems = ["too much time or memory", "schema 1 cannot be used", "nested more than 64"];
    for (line, words) in shown.iter().zip(problems) {
        assert!(line["problem"].to_string().contains(words), "{}", line["problem"]);
    }
    assert_eq!(shown[3]["value_decoded"], json!({"next": null}));
}

#[test]
fn many_messages_keep_their_order_through_many_schemas_and_large_results() {
    // More schemas than a child keeps, and results of which only a few fit into one answer.
    let mut responses = json!({
        "/schemas/ids/100": {"schema": json!({"type": "array", "items": "null"}).to_string()},
    });
    for id in 1..100 {
        let schema = json!({"type": "enum", "name": "E", "symbols": [format!("s{id}")]});
        responses[format!("/schemas/ids/{id}")] = json!({"schema": schema.to_string()});
    }
    let id_of = |number: usize| (number / 10 % 99 + 1) as u8;
    let message = |number: usize| match number % 300 {
        0 => json!({"value": format!("plain {number}")}),
        1 => json!({"value_base64": with_id(1, b"\x02")}),
        2 | 3 if number < 1000 => {
            let nulls = with_id(100, b"\x80\x80\x40\x00");
            json!({"key_base64": nulls, "value_base64": with_id(id_of(number), b"\0")})
        }
        _ => json!({"value_base64": with_id(id_of(number), b"\0")}),
    };
    let shown = decoded(responses, &Vec::from_iter((0..2500).map(message)));
    for (number, line) in shown.iter().enumerate() {
        match number % 300 {
            0 => assert_eq!(line["value"], format!("plain {number}")),
            1 => assert!(line["problem"].to_string().contains("with the index 1"), "{line}"),
            _ => assert_eq!(line["value_decoded"], format!("s{}", id_of(number)), "{number}"),
        }
    }
    assert_eq!(shown[903]["key_decoded"].as_array().map(Vec::len), Some(1 << 19));
}
