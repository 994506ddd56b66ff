//! The acceptance suite `schema-formats` also compares generated data with Google's library.

use ringlog_registry::SchemaFormat;

use super::*;
use crate::format::SchemaCodec;
use crate::{resolved, rule_table};

fn parse(text: &str, imports: &[(&str, &str)]) -> Result<ProtobufSchema, InvalidInput> {
    ProtobufSchema::parse(&resolved(SchemaFormat::Protobuf, text, imports))
}

/// The syntax is proto3, unless a field is required.
fn schema(body: &str) -> ProtobufSchema {
    let version = if body.contains("required") { 2 } else { 3 };
    parse(&format!("syntax = 'proto{version}'; {body}"), &[]).expect(body)
}

#[track_caller]
fn refuses<T>(result: Result<T, InvalidInput>, words: &str) {
    let reason = result.err().expect(words).to_string();
    assert!(reason.contains(words), "{reason}");
}

#[test]
fn the_documented_rules_hold() {
    rule_table::run(include_str!("rules.txt"), schema);
}

#[test]
fn imported_types_are_compared() {
    for main in ["import 'p'; message M { optional Price p = 1; }", "import public 'p';"] {
        let [int32, int64, string] = ["int32", "int64", "string"].map(|kind| {
            let price = schema(&format!("message Price {{ {kind} cents = 1; }}"));
            parse(main, &[("p", &price.serialized())]).unwrap()
        });
        assert_eq!(int64.check(&int32), []);
        assert_eq!(string.check(&int32)[0].path, "Price.cents");
    }
}

#[test]
fn the_whole_language_survives_as_text_and_as_descriptor() {
    let text = include_str!("printed.proto");
    let descriptor = parse(text, &[]).unwrap().serialized();
    let texts = parse(&descriptor, &[]).unwrap().texts().unwrap();
    assert_eq!(texts.stored, text);
    let normalized = parse(&texts.normalized, &[]).unwrap();
    assert_eq!(normalized.texts().unwrap().stored, texts.normalized);
    assert_eq!(normalized.0.enums().next().unwrap().default_value().name(), "LARGE");
}

#[test]
fn equal_schemas_have_one_text() {
    let [plain, spelled_out, reordered] = [
        "message M { optional M a = 1; map<string, bool> b = 2; }",
        "message M{ /* As Confluent stores a descriptor. */ optional .M a=0x1 [json_name='a'];
            repeated BEntry b = 2;
            message BEntry { option map_entry = true; string key = 1; bool value = 2; } }",
        "message M { map<string, bool> b = 2; optional M a = 1; }",
    ]
    .map(|it| schema(it).texts().unwrap());
    assert_eq!(plain.stored, spelled_out.stored);
    assert_ne!(plain.stored, reordered.stored);
    assert_eq!(plain.normalized, reordered.normalized);
}

#[test]
fn invalid_schemas_are_refused() {
    let odd = FileDescriptorProto { package: Some("a b".into()), ..Default::default() };
    for (text, words) in [
        ("message M {\n optional N n = 1; }", ":2:11: name 'N' is not defined"),
        ("message M {", "end of file"),
        ("edition = '2023';", "edition"),
        ("import 'Cargo.toml';", "not found"),
        ("import 'circle';", "cycle"),
        ("nonsense", "failed to decode"),
        (&STANDARD.encode(odd.encode_to_vec()), "no valid text"),
        (&("message M {".repeat(33) + &"}".repeat(33)), "recursion limit"),
    ] {
        refuses(parse(text, &[("circle", "import 'circle';")]).and_then(|it| it.texts()), words);
    }
}

const DATA: &str = "package shop;
    import 'confluent/types/decimal.proto'; import 'google/type/date.proto';
    import 'google/protobuf/any.proto';
    message Plain { bool is_paid = 1; optional int32 tip = 2;
        int64 count = 3 [(confluent.field_meta).doc = 'needs no import']; }
    message Prices { map<string, confluent.type.Decimal> by_name = 1;
        message Day { google.type.Date date = 1; }
        message List { repeated confluent.type.Decimal all = 1; } }
    message Deep { Deep next = 1; google.protobuf.Any any = 2; }";

#[test]
fn data_is_decoded_and_encoded() {
    let schema = schema(DATA);
    let cases: [(_, &[u8], _); 5] = [
        (None, b"\0", r#"{"is_paid":false,"count":0}"#),
        (None, b"\0\x08\x01\x10\0", r#"{"is_paid":true,"tip":0,"count":0}"#),
        (
            Some("shop.Prices"),
            b"\x02\x02\x0a\x0c\x0a\x01a\x12\x07\x0a\x01\xf6\x10\x02\x18\x03",
            r#"{"by_name":{"a":"-0.010"}}"#,
        ),
        (
            Some("Prices.Day"),
            b"\x04\x02\x02\x0a\x04\x10\x05\x18\x11",
            r#"{"date":{"year":0,"month":5,"day":17}}"#,
        ),
        (
            Some("Prices.List"),
            b"\x04\x02\x04\x0a\x07\x0a\x01\x07\x10\x01\x18\x64",
            r#"{"all":["7E-100"]}"#,
        ),
    ];
    for (message, data, json) in cases {
        assert_eq!(schema.decode(data).unwrap(), json);
        assert_eq!(schema.encode(json, message).unwrap(), data, "{json}");
    }
    assert_eq!(schema.decode(b"\x04\x02\0").unwrap(), "{}", "JavaScript's path to Day");
}

#[test]
fn wrapped_floats_may_be_infinite() {
    let schema = schema(
        "import 'google/protobuf/wrappers.proto'; message M {
            repeated google.protobuf.FloatValue a = 1;
            map<int32, google.protobuf.DoubleValue> b = 2; }",
    );
    let json = r#"{"a":[0.5,"NaN"],"b":{"7":"-Infinity"}}"#;
    assert_eq!(schema.decode(&schema.encode(json, None).unwrap()).unwrap(), json);
}

/// Puts nothing into a length-delimited field, 200 times. `head` ends with that field's tag.
fn nested(head: &[u8]) -> Vec<u8> {
    (0..200).fold(Vec::new(), |inner, _| delimited(head, &inner))
}

fn delimited(head: &[u8], body: &[u8]) -> Vec<u8> {
    let mut data = head.to_vec();
    prost_reflect::prost::encoding::encode_varint(body.len() as u64, &mut data);
    [&data, body].concat()
}

#[test]
fn wrong_data_is_refused() {
    let list = schema("message M { required int32 a = 1; repeated M more = 2; }");
    refuses(list.encode(r#"{"a": 1, "more": [{}]}"#, None), "M.a is missing");
    let schema = schema(DATA);
    refuses(schema.encode(r#"{"typo": 1}"#, None), "typo");
    refuses(schema.encode("{} {}", None), "trailing");
    refuses(schema.encode("{}", Some("google.type.Date")), "no message type");
    refuses(schema.encode(r#"{"all": ["x"]}"#, Some("Prices.List")), "not a decimal");
    refuses(schema.decode(&[2, 8]), "a message type that the schema lacks");
    refuses(schema.decode(b"\0\x20\x01"), "no field with the number 4");
    refuses(schema.decode(&delimited(b"\x02\x04\x0a", &nested(b"\x0a"))), "recursion limit");
    let anys = nested(b"\x0a\x27type.googleapis.com/google.protobuf.Any\x12");
    refuses(schema.decode(&delimited(b"\x02\x04\x12", &anys)), "nested more than 64 deep");
}
