//! The acceptance suite `schema-formats` also compares generated data with Google's library.

use std::collections::BTreeMap;

use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use ringlog_registry::SchemaFormat;
use ringlog_simulation::seeds;
use serde_json::Value;

use super::*;
use crate::format::SchemaCodec;
use crate::{generated, resolved, rule_table};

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
            parse(main, &[("p", &price.serialized().unwrap())]).unwrap()
        });
        assert_eq!(int64.check(&int32), []);
        assert_eq!(string.check(&int32)[0].path, "Price.cents");
    }
}

#[test]
fn the_whole_language_survives_as_text_and_as_descriptor() {
    let text = include_str!("printed.proto");
    let descriptor = parse(text, &[]).unwrap().serialized().unwrap();
    let texts = parse(&descriptor, &[]).unwrap().texts().unwrap();
    assert_eq!(texts.stored.text, text);
    let normalized = parse(&texts.normalized.text, &[]).unwrap();
    assert_eq!(normalized.texts().unwrap().normalized, texts.normalized);
    assert_eq!(normalized.main().proto.enum_type[0].value[0].name(), "LARGE");
}

fn meaning(body: &str) -> SchemaMeaning {
    schema(body).texts().unwrap().stored.meaning
}

#[test]
fn equal_schemas_have_one_meaning() {
    let plain = meaning(
        "message M { optional M a = 1 [(confluent.field_meta).doc = 'd'];
            map<string, bool> b = 2; }",
    );
    let [equal, other] = ["d", "e"].map(|doc| {
        meaning(&format!(
            "message M{{ /* As Confluent stores a descriptor. */ repeated BEntry b = 2;
            optional .M a=0x1 [json_name='a', (confluent.field_meta) = {{ doc: '{doc}' }}];
            message BEntry {{ option map_entry = true; string key = 1; bool value = 2; }} }}"
        ))
    });
    assert_eq!(plain, equal);
    assert_ne!(plain, other);
    let [one, other] =
        ["message M { M a = 1; }", "message M{.M a=1;} // b"].map(|it| schema(it).texts());
    assert_eq!(one, other);
    let with_rule = |min| meaning(&format!("message M {{ int32 a = 1 [(rule).min = {min}]; }}"));
    assert_ne!(with_rule(1), with_rule(2));
}

#[test]
fn an_entry_type_that_is_written_out_has_a_position() {
    let types = "message Paid { int32 paid = 1; } message Refunded { int32 refunded = 1; }";
    let from_java = format!(
        "message Event {{ repeated .Event.TagsEntry tags = 1; message TagsEntry {{
            option map_entry = true; string key = 1; string value = 2; }} {types} }}"
    );
    let from_file = format!("message Event {{ map<string, string> tags = 1; {types} }}");
    let payload = b"\x04\0\x02\x08\x07";
    let stored = schema(&from_java).texts().unwrap().stored;
    assert_eq!(parse(&stored.text, &[]).unwrap().decode(payload).unwrap(), r#"{"paid":7}"#);
    assert_eq!(schema(&from_file).decode(payload).unwrap(), r#"{"refunded":7}"#);
    assert_ne!(stored.meaning, meaning(&from_file));
    assert_eq!(schema(&from_java).texts().unwrap().normalized.meaning, meaning(&from_file));
}

/// The paths in a text as Java's deserializer counts them: each `message` has a position.
fn declared_paths(text: &str) -> BTreeMap<Vec<usize>, String> {
    let spaced = text.replace('{', " { ").replace('}', " } ");
    let words = Vec::from_iter(spaced.split_whitespace());
    // Each open block, with its name, its path and the number of its types.
    let mut open = vec![(String::new(), Vec::new(), 0)];
    let mut paths = BTreeMap::new();
    for window in words.windows(3) {
        let (scope, path, count) = open.last_mut().unwrap();
        match window {
            ["message", name, "{"] => {
                let (name, path) = (format!("{scope}.{name}"), [&path[..], &[*count]].concat());
                *count += 1;
                paths.insert(path.clone(), name.clone());
                open.push((name, path, 0));
            }
            [_, _, "{"] => open.push(Default::default()),
            [_, _, "}"] => _ = open.pop(),
            _ => {}
        }
    }
    paths.retain(|_, name| !name.ends_with("Entry"));
    paths
}

#[test]
fn over_many_seeds_each_path_names_the_same_type_in_all_that_is_served() {
    seeds::run(seeds::chosen(200), |seed| {
        let sent = generated::protobuf(&mut fastrand::Rng::with_seed(seed));
        let [expected, normalized] = [0, 1].map(|it| {
            BTreeMap::from_iter(
                sent.types.iter().map(|(name, paths)| (paths[it].clone(), name.clone())),
            )
        });
        let descriptor = parse(&sent.text, &[]).unwrap().serialized().unwrap();
        let decoded = FileDescriptorProto::decode(&*STANDARD.decode(&descriptor).unwrap()).unwrap();
        assert_eq!(types::positions(&decoded), expected, "{}", sent.text);
        for (form, normalized) in [(&sent.text, &normalized), (&descriptor, &expected)] {
            let texts = parse(form, &[]).unwrap().texts().unwrap();
            assert_eq!(declared_paths(&texts.stored.text), expected, "{}", texts.stored.text);
            assert_eq!(
                declared_paths(&texts.normalized.text),
                *normalized,
                "{}",
                texts.normalized.text
            );
        }
    });
}

#[test]
fn what_only_a_compiler_refuses_is_accepted_served_and_compared() {
    for body in [
        "message M { int32 id = 1; int32 _id = 2; bool __deleted = 3; bool deleted = 4; }",
        "package my-db.public; message M { int32 id = 1; .my-db.public.M next = 2; }",
        "package db.2024; message M { int32 id = 1; string first-name = 2 [json_name = 'a-b']; }",
        "package db.1st; message M { int32 id = 1; bool 2fa = 2; enum E { 1A = 0; } }",
        "option (owner) = 'a'; option unknown = -1.5; message M { int32 id = 1 [(pii) = true]; }",
        "import 'validate/validate.proto'; import public 'google/protobuf/empty.proto';
            message M { int32 id = 1 [(validate.rules).int32 = { gt: 0, in: [7] }]; }",
        "import 'Cargo.toml'; import 'default'; message M { int32 id = 1; }",
        "message M { int32 id = 1; reserved 1; enum E { A = 1; B = 1; } }",
        "message M { int32 id = 1; } service S { rpc Get(Unknown) returns (M); }",
    ] {
        let sent = schema(body);
        let texts = sent.texts().unwrap();
        assert_eq!(texts.flaw, None, "{body}");
        assert_eq!(parse(&texts.stored.text, &[]).unwrap().texts().unwrap(), texts, "{body}");
        for word in ["(pii) = true", "validate/validate.proto", "gt", "unknown = -1.5"] {
            assert_eq!(texts.stored.text.contains(word), body.contains(word), "{body}");
        }
        let descriptor = parse(&sent.serialized().unwrap(), &[]).unwrap();
        assert!(descriptor.main().proto.dependency.iter().all(|it| !it.contains("validate")));
        assert_eq!(descriptor.check(&sent), [], "{body}");
        assert!(descriptor.decode(b"\0\x08\x07").unwrap().contains(r#""id":7"#), "{body}");
        let changed = schema(&body.replace("int32 id", "string id"));
        assert!(changed.check(&sent)[0].path.ends_with("M.id"), "{body}");
    }
    let clashing = schema("message M { enum A { NONE = 0; } enum B { NONE = 0; } }");
    assert_eq!(clashing.texts().unwrap().flaw, None);
}

#[test]
fn an_undefined_type_is_a_flaw_that_does_not_block_the_next_version() {
    let inherited = schema("import 'gone.proto'; message M { gone.N n = 1; }");
    assert_eq!(inherited.texts().unwrap().flaw.unwrap(), "the type 'gone.N' of M.n is not defined");
    inherited.serialized().unwrap();
    assert_eq!(schema("message M { N n = 1; } message N {}").check(&inherited), []);
}

#[test]
fn invalid_schemas_are_refused() {
    let odd = FileDescriptorProto { package: Some("a b".into()), ..Default::default() };
    for (text, words) in [
        ("message M {\n optional int32 n; }", ":2:18: expected '='"),
        ("message M {", "end of file"),
        ("edition = '2023';", "edition"),
        ("nonsense", "failed to decode"),
        (&STANDARD.encode(odd.encode_to_vec()), "no valid text"),
        (&("message M {".repeat(200) + &"}".repeat(200)), "recursion limit"),
    ] {
        refuses(parse(text, &[]).and_then(|it| it.texts()), words);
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
            b"\x04\x02\0\x0a\x04\x10\x05\x18\x11",
            r#"{"date":{"year":0,"month":5,"day":17}}"#,
        ),
        (
            Some("Prices.List"),
            b"\x04\x02\x02\x0a\x07\x0a\x01\x07\x10\x01\x18\x64",
            r#"{"all":["7E-100"]}"#,
        ),
    ];
    for (message, data, json) in cases {
        assert_eq!(schema.decode(data).unwrap(), json);
        assert_eq!(schema.encode(json, message).unwrap(), data, "{json}");
    }
}

#[test]
fn a_path_to_an_entry_type_was_counted_in_another_way() {
    let inner = "message N { int32 n = 1; }";
    let from_go = schema(&format!("message M {{ map<bool, bool> a = 1; {inner} }}"));
    assert_eq!(from_go.decode(b"\x04\0\x02").unwrap(), r#"{"n":0}"#);
    let from_javascript = schema(&format!(
        "message M {{ message AEntry {{ option map_entry = true; }} {inner} message O {{}} }}"
    ));
    assert_eq!(from_javascript.decode(b"\x04\0\0").unwrap(), r#"{"n":0}"#);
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
    encode_varint(body.len() as u64, &mut data);
    [&data, body].concat()
}

#[test]
fn wrong_data_is_refused() {
    let list = schema("message M { required int32 a = 1; repeated M more = 2; }");
    refuses(list.encode(r#"{"a": 1, "more": [{}]}"#, None), "M.a is missing");
    let odd_map = schema(
        "message M { repeated E m = 1;
            message E { option map_entry = true; M key = 1; string value = 2; } }",
    );
    refuses(odd_map.decode(&delimited(b"\0\x0a", &nested(b"\x0a"))), "a scalar key");
    let schema = schema(DATA);
    refuses(schema.encode(r#"{"typo": 1}"#, None), "typo");
    refuses(schema.encode("{} {}", None), "trailing");
    refuses(schema.encode("{}", Some("google.type.Date")), "no message type");
    refuses(schema.encode(r#"{"all": ["x"]}"#, Some("Prices.List")), "not a decimal");
    refuses(schema.decode(&[2, 8]), "a message type that the schema lacks");
    refuses(schema.decode(b"\0\x20\x01"), "no field with the number 4");
    refuses(schema.decode(b"\0\x0a\0"), "the field is_paid has another type");
    refuses(schema.decode(b"\x02\x04\x0a\x05\x0a"), "buffer underflow");
    refuses(schema.decode(&delimited(b"\x02\x04\x0a", &nested(b"\x0a"))), "more than 64 deep");
    let anys = nested(b"\x0a\x27type.googleapis.com/google.protobuf.Any\x12");
    refuses(schema.decode(&delimited(b"\x02\x04\x12", &anys)), "nested more than 64 deep");
}

const EVERY_KIND: &str = "import 'google/protobuf/duration.proto';
    import 'google/protobuf/wrappers.proto';
    message M {
        LABEL bool a = 1; LABEL int32 b = 2; LABEL int64 c = 3; LABEL uint32 d = 4;
        LABEL uint64 e = 5; LABEL sint32 f = 6; LABEL sint64 g = 7; LABEL fixed32 h = 8;
        LABEL fixed64 i = 9; LABEL sfixed32 j = 10; LABEL sfixed64 k = 11; LABEL float l = 12;
        LABEL double m = 13; LABEL string n = 14; LABEL bytes o = 15; LABEL E p = 16;
        LABEL M q = 17; LABEL google.protobuf.Int64Value r = 18;
        LABEL google.protobuf.Duration s = 19;
        map<string, M> t = 20; map<sint32, E> u = 21; map<bool, bytes> v = 22;
        oneof w { int32 w1 = 23; M w2 = 24; string w3 = 25; }
        oneof x { bool x1 = 26; E x2 = 27; }
        enum E { ZERO = 0; ONE = 1; }";
const ONLY_PROTO2: &str = "LABEL group Group = 28 { LABEL M inner = 1; } extensions 40 to 50; }
    extend M { LABEL sint32 extra = 41;";

/// Valid data in which the fields come in any order and any number of times.
fn random_data(random: &mut fastrand::Rng, kind: &MessageDescriptor, depth: u32) -> Vec<u8> {
    let fields = kind.fields().map(|it| (it.number(), it.kind(), it.is_list(), it.is_group()));
    let extensions = kind.extensions().map(|it| (it.number(), it.kind(), it.is_list(), false));
    let fields = Vec::from_iter(fields.chain(extensions));
    let mut data = Vec::new();
    if kind.name() == "Duration" {
        return vec![8, random.u8(..100)];
    }
    for _ in 0..random.usize(..=40 >> depth) {
        let (number, kind, is_list, is_group) = random.choice(&fields).unwrap().clone();
        let mut value = Vec::new();
        match (&kind, kind.wire_type()) {
            (Kind::Message(inner), _) => value = random_data(random, inner, depth + 2),
            (_, WireType::Varint) => encode_varint(random.u64(..) >> random.u32(..64), &mut value),
            (_, WireType::ThirtyTwoBit) => value.extend(random.u32(..).to_le_bytes()),
            (_, WireType::SixtyFourBit) => value.extend(random.u64(..).to_le_bytes()),
            _ => value.extend(random.choice(["", "a", "é\"\n"]).unwrap().bytes()),
        }
        let is_number = kind.wire_type() != WireType::LengthDelimited;
        if is_group {
            encode_key(number, WireType::StartGroup, &mut data);
            data.extend(value);
            encode_key(number, WireType::EndGroup, &mut data);
        } else if is_number && (!is_list || random.bool()) {
            encode_key(number, kind.wire_type(), &mut data);
            data.extend(value);
        } else {
            encode_key(number, WireType::LengthDelimited, &mut data);
            data = delimited(&data, &value.repeat(if is_number { 3 } else { 1 }));
        }
    }
    data
}

fn json_of_library(kind: &MessageDescriptor, data: &[u8]) -> Value {
    let mut json = serde_json::Serializer::new(Vec::new());
    let message = DynamicMessage::decode(kind.clone(), data).unwrap();
    message.serialize_with_options(&mut json, &decode::LIBRARY_OPTIONS).unwrap();
    serde_json::from_slice(&json.into_inner()).unwrap()
}

const JSON_FORMS: &str = "import 'google/protobuf/struct.proto';
    message M {
        int32 the_int = 1; uint64 big = 2; float real = 3; bytes raw = 4; E choice = 5;
        optional int32 maybe = 6; repeated sint32 packed = 7; map<bool, int32> flags = 8;
        repeated int32 loose = 9 [packed = false]; google.protobuf.Value any = 10;
        repeated google.protobuf.NullValue nulls = 11; oneof o { int32 x = 12; int32 y = 13; }
        int64 long = 14; M inner = 15;
        enum E { ZERO = 0; ONE = 1; }
    }";

#[test]
fn each_form_of_the_json_mapping_has_its_bytes() {
    let schema = schema(JSON_FORMS);
    for (json, data) in [
        (r#"{"theInt": "7"}"#, &b"\x08\x07"[..]),
        (r#"{"the_int": 1e2, "big": "300"}"#, b"\x08\x64\x10\xac\x02"),
        (r#"{"big": 1, "the_int": 2, "theInt": 3}"#, b"\x08\x03\x10\x01"),
        (r#"{"the_int": 2, "the_int": 0}"#, b""),
        (r#"{"the_int": 0, "raw": "", "choice": "ZERO", "packed": [], "inner": null}"#, b""),
        (r#"{"maybe": 0, "inner": {}}"#, b"\x30\0\x7a\0"),
        (r#"{"real": -0.0}"#, b"\x1d\0\0\0\x80"),
        (r#"{"real": 3.4028235e38}"#, b"\x1d\xff\xff\x7f\x7f"),
        (r#"{"real": "-Infinity"}"#, b"\x1d\0\0\x80\xff"),
        (r#"{"raw": "-_8"}"#, b"\x22\x02\xfb\xff"),
        (r#"{"raw": "+/8=", "choice": 5}"#, b"\x22\x02\xfb\xff\x28\x05"),
        (r#"{"packed": [-1, "1"], "loose": [0, 1]}"#, b"\x3a\x02\x01\x02\x48\0\x48\x01"),
        (r#"{"flags": {"false": 0}}"#, b"\x42\x04\x08\0\x10\0"),
        (r#"{"any": null, "nulls": [null]}"#, b"\x52\x02\x08\0\x5a\x01\0"),
        (r#"{"x": null, "y": 0}"#, b"\x68\0"),
    ] {
        assert_eq!(schema.encode(json, None).unwrap()[1..], *data, "{json}");
    }
}

#[test]
fn an_enum_keeps_a_zero_that_is_not_its_default() {
    let main = "syntax = 'proto3'; import 'old.proto'; message M { E e = 1; }";
    let schema = parse(main, &[("old.proto", "enum E { FIRST = 1; ZERO = 0; }")]).unwrap();
    assert_eq!(schema.encode(r#"{"e": "ZERO"}"#, None).unwrap(), b"\0\x08\0");
}

#[test]
fn json_that_would_lose_something_is_refused() {
    let schema = schema(JSON_FORMS);
    for (json, words) in [
        (r#"{"the_int": 2147483648}"#, "the type int32 for the field the_int"),
        (r#"{"the_int": 1.5}"#, "the field the_int"),
        (r#"{"the_int": true}"#, "the field the_int"),
        (r#"{"big": -1}"#, "the field big"),
        (r#"{"big": 18446744073709551616}"#, "the field big"),
        (r#"{"long": -9223372036854775809}"#, "the field long"),
        (r#"{"real": 1e39}"#, "the field real"),
        (r#"{"real": "1e999"}"#, "the field real"),
        (r#"{"raw": "!"}"#, "the field raw"),
        (r#"{"choice": "TWO"}"#, "the field choice"),
        (r#"{"packed": [null]}"#, "the field packed"),
        (r#"{"packed": 1}"#, "a list for the field packed"),
        (r#"{"flags": {"yes": 1}}"#, "the type bool"),
        (r#"{"inner": []}"#, "an object of the type M"),
        (r#"{"y": 0, "x": 0}"#, "only one of the fields x and y"),
    ] {
        refuses(schema.encode(json, None), words);
    }
}

#[test]
fn over_many_seeds_data_is_converted_as_by_the_library() {
    let forms = [(3, ""), (3, "optional"), (3, "repeated"), (2, "optional"), (2, "repeated")];
    let schemas = forms.map(|(version, label)| {
        let rest = if version == 2 { ONLY_PROTO2 } else { "" };
        let text = format!("syntax = 'proto{version}'; {EVERY_KIND} {rest} }}");
        parse(&text.replace("LABEL", label), &[]).unwrap()
    });
    seeds::run(seeds::chosen(100), |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        for schema in &schemas {
            let kind = schema.pool().unwrap().get_message_by_name("M").unwrap();
            let data = random_data(&mut random, &kind, 0);
            let expected = json_of_library(&kind, &data);
            let mut payload = [&[0], &data[..]].concat();
            let found: Value = serde_json::from_str(&schema.decode(&payload).unwrap()).unwrap();
            assert_eq!(found, expected, "seed {seed}");

            // The keys of a `Value` are sorted by name, which is not the order of their numbers.
            let encoded = schema.encode(&expected.to_string(), None).unwrap();
            assert_eq!(json_of_library(&kind, &encoded[1..]), expected, "seed {seed}");
            let in_order = schema.encode(&schema.decode(&encoded).unwrap(), None).unwrap();
            assert_eq!(encoded, in_order, "seed {seed}");

            // Damaged data gives an error or valid JSON.
            let position = random.usize(..payload.len());
            payload[position] = random.u8(..);
            if let Ok(json) = schema.decode(&payload) {
                serde_json::from_str::<Value>(&json).unwrap();
            }
        }
    });
}
