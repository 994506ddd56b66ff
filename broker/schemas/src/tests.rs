//! Decodes hand-made payloads with a registry that a thread plays. The example `schema-registry`
//! covers a real registry and real serializers.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a real HTTP server")]

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use ringlog_client::Undecodable;
use serde_json::{Value, json};

use crate::Registry;

/// Serves these paths, and counts the requests.
fn registry<const N: usize>(paths: [(&str, Value); N]) -> (Registry, Arc<AtomicUsize>) {
    let paths: HashMap<_, _> = paths.map(|(path, body)| (path.to_string(), body)).into();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let registry = Registry::new(&format!("http://{}/", listener.local_addr().unwrap()));
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            counter.fetch_add(1, Ordering::Relaxed);
            let (status, body) = match paths.get(head[0].split(' ').nth(1).unwrap()) {
                Some(body) => (200, body.to_string()),
                None => (404, String::new()),
            };
            let _ = write!(stream, "HTTP/1.0 {status} -\r\n\r\n{body}");
        }
    });
    (registry, requests)
}

fn decode(registry: &Registry, id: u32, data: &[u8]) -> Result<String, Undecodable> {
    registry.decode(id, data).map(|it| it.json)
}

#[track_caller]
fn refuses(result: Result<String, Undecodable>, words: &str) {
    let Undecodable(why) = result.unwrap_err();
    assert!(why.contains(words) && why.len() < 300, "{why}");
}

fn avro(name: &str, fields: Value) -> String {
    json!({"type": "record", "name": name, "namespace": "shop", "fields": fields}).to_string()
}

#[test]
fn avro_is_decoded_with_its_references_and_must_match_its_schema() {
    let order = json!([
        {"name": "to", "type": "shop.Address"},
        {"name": "note", "type": ["null", "bytes"]},
    ]);
    let references = json!([{"name": "shop.Address", "subject": "a b", "version": 2}]);
    let address = avro("Address", json!([{"name": "city", "type": "string"}]));
    let (registry, requests) = registry([
        ("/schemas/ids/1", json!({"schema": avro("Order", order), "references": references})),
        ("/subjects/a%20b/versions/2", json!({"schema": address})),
        ("/schemas/ids/2", json!({"schema": "\"long\""})),
    ]);
    let json = decode(&registry, 1, b"\x08Oslo\x02\x02\xff");
    assert_eq!(json.unwrap(), r#"{"to":{"city":"Oslo"},"note":"/w=="}"#);
    refuses(decode(&registry, 1, b"\x08Os"), "Avro schema 1 cannot read it");
    refuses(decode(&registry, 1, b"\xfe\xff\xff\xff\x0f"), "Avro schema 1 cannot read it");
    refuses(decode(&registry, 1, b"\x00\x00abc"), "3 bytes are left over");
    assert_eq!(requests.load(Ordering::Relaxed), 2, "the schema is cached");
    assert_eq!(decode(&registry, 2, &[3]).unwrap(), "-2");
}

/// fastavro 1.14 has written the data.
#[test]
fn every_type_of_avro_is_decoded() {
    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 3});
    let types = [
        ("a", json!("boolean")),
        ("b", json!("float")),
        ("c", json!("double")),
        ("d", json!({"type": "enum", "name": "Size", "symbols": ["S", "M"]})),
        ("e", json!({"type": "map", "values": "Size"})),
        ("f", json!({"type": "fixed", "name": "other.Pair", "size": 2})),
        ("g", json!({"type": "array", "items": price})),
        ("h", json!({"type": "long", "logicalType": "timestamp-millis"})),
    ];
    let fields = types.map(|(name, kind)| json!({"name": name, "type": kind}));
    let (registry, _) = registry([
        ("/schemas/ids/1", json!({"schema": avro("All", json!(fields))})),
        ("/schemas/ids/2", json!({"schema": r#"{"type": "array", "items": "int"}"#})),
    ]);
    let data = STANDARD.decode("AQAAwD8AAAAAAADQvwICAngAAGhpBAL0BhLWRACA0N7o2Wg=").unwrap();
    let expected = concat!(
        r#"{"a":true,"b":1.5,"c":-0.25,"d":"M","e":{"x":"S"},"f":"aGk=","#,
        r#""g":["-0.012","1234.500"],"h":1798761600000}"#
    );
    assert_eq!(decode(&registry, 1, &data).unwrap(), expected);
    let blocks_with_and_without_size = [3, 4, 2, 4, 2, 6, 0];
    assert_eq!(decode(&registry, 2, &blocks_with_and_without_size).unwrap(), "[1,2,3]");
}

#[test]
fn avro_that_is_deep_or_huge_is_refused() {
    let list = avro("List", json!([{"name": "next", "type": ["null", "List"]}]));
    let nulls = json!({"type": "array", "items": {"type": "array", "items": "null"}});
    let (registry, _) = registry([
        ("/schemas/ids/1", json!({"schema": list})),
        ("/schemas/ids/2", json!({"schema": nulls.to_string()})),
        ("/schemas/ids/3", json!({"schema": "[".repeat(500_000)})),
    ]);
    assert_eq!(decode(&registry, 1, &[2, 0]).unwrap(), r#"{"next":{"next":null}}"#);
    refuses(decode(&registry, 1, &[2; 1_000_000]), "cannot read it");
    refuses(decode(&registry, 2, b"\x02\xfe\xff\xff\x7f\x00\x00"), "more than 4 MiB");
    refuses(decode(&registry, 3, &[0]), "schema 3 cannot be used");
}

/// A file with the one message type `name`, which has a single field with the number 1.
fn proto(name: &str, field: &str, kind: &str, imports: &[&str]) -> String {
    let mut field =
        FieldDescriptorProto { name: Some(field.into()), number: Some(1), ..Default::default() };
    field.set_type(if kind.is_empty() { Type::Int64 } else { Type::Message });
    field.type_name = (!kind.is_empty()).then(|| kind.into());
    let message =
        DescriptorProto { name: Some(name.into()), field: vec![field], ..Default::default() };
    let file = FileDescriptorProto {
        dependency: imports.iter().map(ToString::to_string).collect(),
        message_type: vec![message],
        syntax: Some("proto3".into()),
        ..Default::default()
    };
    STANDARD.encode(file.encode_to_vec())
}

/// Puts `data` into a length-delimited field, `depth` times. `head` ends with that field's tag.
fn nested(head: &[u8], depth: usize) -> Vec<u8> {
    let mut reversed = Vec::new();
    for _ in 0..depth {
        let mut outer = head.to_vec();
        encode_varint(reversed.len() as u64, &mut outer);
        reversed.extend(outer.iter().rev());
    }
    reversed.into_iter().rev().collect()
}

#[test]
fn protobuf_is_decoded_with_its_imports_and_its_depth_is_limited() {
    let references = json!([{"name": "price.proto", "subject": "price", "version": 1}]);
    let order = proto("Order", "unit_price", ".Price", &["price.proto", "confluent/meta.proto"]);
    let boxed = proto("Box", "any", ".google.protobuf.Any", &["google/protobuf/any.proto"]);
    let of = |schema| json!({"schemaType": "PROTOBUF", "schema": schema});
    let mut with_references = of(order);
    with_references["references"] = references;
    let (registry, _) = registry([
        ("/schemas/ids/1", with_references),
        ("/subjects/price/versions/1", of("message Price { int64 cents = 1; }".into())),
        ("/subjects/price/versions/1?format=serialized", of(proto("Price", "cents", "", &[]))),
        ("/schemas/ids/2", of(proto("List", "next", ".List", &[]))),
        ("/schemas/ids/3", of(boxed)),
    ]);
    for path in [&[0][..], &[2, 0]] {
        let json = decode(&registry, 1, &[path, b"\x0a\x02\x08\x07"].concat());
        assert_eq!(json.unwrap(), r#"{"unit_price":{"cents":7}}"#);
    }
    refuses(decode(&registry, 1, &[2, 8]), "a message type that the schema lacks");
    refuses(decode(&registry, 1, b"\x00\x10\x01"), "no field with the number 2");
    refuses(decode(&registry, 2, &[vec![0], nested(b"\x0a", 250_000)].concat()), "recursion limit");
    let anys = nested(b"\x0a\x27type.googleapis.com/google.protobuf.Any\x12", 20_000);
    let mut data = vec![0, 0x0a];
    encode_varint(anys.len() as u64, &mut data);
    refuses(decode(&registry, 3, &[data, anys].concat()), "nested more than 64 deep");
}

#[test]
fn json_keeps_its_digits_and_its_depth_is_limited() {
    let (registry, _) = registry([("/schemas/ids/1", json!({"schemaType": "JSON", "schema": ""}))]);
    let json = decode(&registry, 1, b"{\n\"id\": 123456789012345678901234567890}");
    assert_eq!(json.unwrap(), r#"{ "id": 123456789012345678901234567890}"#);
    refuses(decode(&registry, 1, b"{} x"), "JSON Schema 1 cannot read it");
    let deep = "[".repeat(500_000) + &"]".repeat(500_000);
    refuses(decode(&registry, 1, deep.as_bytes()), "nested more than 64 deep");
}

#[test]
fn unknown_ids_and_a_registry_that_is_down_cause_few_requests() {
    let (registry, requests) = registry([]);
    refuses(decode(&registry, 7, &[]), "schema 7 is unknown to the registry");
    let began = ringlog_client::now();
    for id in 0..1000 {
        refuses(decode(&registry, id, &[]), "unknown");
    }
    let periods = 2 + began.elapsed().as_secs() as usize / 10;
    assert!(requests.load(Ordering::Relaxed) <= 20 * periods);

    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let why = decode(&Registry::new(&format!("http://ann:sesame@{closed}")), 1, &[]).unwrap_err();
    assert!(why.0.contains("the schema registry fails") && !why.0.contains("sesame"), "{why}");
}
