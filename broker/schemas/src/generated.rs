//! Properties of generated schemas in all three formats.

use fastrand::Rng;
use ringlog_registry::SchemaFormat;
use ringlog_simulation::seeds;
use serde_json::{Value, json};

use crate::avro::AvroSchema;
use crate::format::ParsedSchema;
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::resolved;

/// Checks that a schema reads itself, in each text in which it can be stored.
fn reads_itself<S: ParsedSchema>(format: SchemaFormat, generate: fn(&mut Rng) -> String) {
    seeds::run(seeds::chosen(300), |seed| {
        let text = generate(&mut Rng::with_seed(seed));
        let parse = |text: &str| S::parse(&resolved(format, text, &[])).expect(text);
        let sent = parse(&text);
        let texts = sent.texts().unwrap();
        for stored in [texts.stored, texts.normalized] {
            let served = parse(&stored.text);
            assert_eq!(served.check(&sent), [], "{text}");
            assert_eq!(sent.check(&served), [], "{text}");
            assert_eq!(served.texts().unwrap().stored.meaning, stored.meaning, "{text}");
        }
    });
}

#[test]
fn over_many_seeds_an_avro_schema_reads_itself() {
    reads_itself::<AvroSchema>(SchemaFormat::Avro, |rng| avro(rng, 4, &mut 0).to_string());
}

#[test]
fn over_many_seeds_a_json_schema_reads_itself() {
    reads_itself::<JsonSchema>(SchemaFormat::Json, |rng| json_schema(rng, 4).to_string());
}

#[test]
fn over_many_seeds_a_protobuf_schema_reads_itself() {
    reads_itself::<ProtobufSchema>(SchemaFormat::Protobuf, |rng| protobuf(rng).text);
}

/// `names` counts the named types. Their short names repeat in different namespaces.
fn avro(rng: &mut Rng, depth: u32, names: &mut u32) -> Value {
    let mut named = |kind: &str| {
        *names += 1;
        json!({"type": kind, "name": format!("n{names}.T{}", *names % 2), "aliases": ["n1.T1"]})
    };
    match rng.u32(0..if depth == 0 { 3 } else { 8 }) {
        0 => json!(rng.choice(["int", "long", "double", "string", "bytes"])),
        1 => with(named("fixed"), "size", json!(rng.u32(1..3))),
        2 => with(named("enum"), "symbols", json!(["A", format!("S{}", rng.u32(0..3))])),
        3 => json!({"type": "array", "items": avro(rng, depth - 1, names)}),
        4 => json!({"type": "map", "values": avro(rng, depth - 1, names)}),
        5 => {
            let mut branches = vec![json!("null")];
            for _ in 0..3 {
                branches
                    .extend(Some(avro(rng, depth - 1, names)).filter(|it| it["name"].is_string()));
            }
            branches.into()
        }
        _ => {
            let record = named("record");
            let own = json!({"name": "next", "type": ["null", record["name"]]});
            let fields = (0..rng.u32(0..4)).map(|index| {
                let aliases = [format!("f{}", rng.u32(0..6))];
                let kind = avro(rng, depth - 1, names);
                json!({"name": format!("f{index}"), "aliases": aliases, "type": kind})
            });
            with(record, "fields", fields.chain([own]).collect())
        }
    }
}

fn with(mut object: Value, key: &str, value: Value) -> Value {
    object[key] = value;
    object
}

fn json_schema(rng: &mut Rng, depth: u32) -> Value {
    const TYPES: [&str; 6] = ["null", "integer", "number", "string", "array", "object"];
    if rng.u32(0..12) == 0 {
        return rng.bool().into();
    }
    let mut schema = json!({});
    for _ in 0..rng.u32(0..4) {
        let inner = |rng: &mut Rng| json_schema(rng, depth - 1);
        let list = |rng: &mut Rng| (0..rng.u32(1..4)).map(|_| inner(rng)).collect();
        let pick = |rng: &mut Rng, words: &'static str| {
            rng.choice(Vec::from_iter(words.split(' '))).unwrap()
        };
        let (keyword, value) = match rng.u32(0..if depth == 0 { 5 } else { 11 }) {
            0 => ("type", json!(rng.choice(TYPES))),
            1 => ("type", json!(TYPES[rng.usize(0..3)..rng.usize(3..6)])),
            2 => (pick(rng, "enum required"), json!(["a", "b"][rng.usize(0..2)..])),
            3 => (pick(rng, "minimum maxLength multipleOf minItems const"), json!(rng.u32(1..4))),
            4 => ("additionalProperties", json!({"$ref": "#"})),
            5..=7 => (pick(rng, "oneOf oneOf anyOf allOf prefixItems"), list(rng)),
            8 => (pick(rng, "not if items additionalProperties"), inner(rng)),
            _ => (
                pick(rng, "properties patternProperties dependentSchemas"),
                json!({"a": inner(rng)}),
            ),
        };
        schema[keyword] = value;
    }
    schema
}

/// A generated file, with the names that its paths of indexes lead to.
#[derive(Default)]
pub(crate) struct GeneratedProto {
    pub text: String,
    /// Each declared type, with its path. Java's serializer counts the entry types that a text
    /// declares, but not with `normalize`, which gives the second path.
    pub types: Vec<(String, [Vec<usize>; 2])>,
}

pub(crate) fn protobuf(rng: &mut Rng) -> GeneratedProto {
    let mut file = GeneratedProto { text: "syntax = 'proto3';\n".into(), types: Vec::new() };
    for index in 0..rng.usize(1..3) {
        file.message(rng, "", &format!("M{index}"), [vec![index], vec![index]]);
    }
    file
}

impl GeneratedProto {
    fn message(&mut self, rng: &mut Rng, scope: &str, name: &str, paths: [Vec<usize>; 2]) {
        let full = format!("{scope}.{name}");
        self.text += &format!("message {name} {{\n");
        let mut counts = [0, 0];
        let mut numbers = Vec::from_iter(1..rng.u32(1..7));
        rng.shuffle(&mut numbers);
        for n in numbers {
            let kind = rng.choice(["int32", "string", "M0", &full]).unwrap();
            match rng.u32(0..if paths[0].len() < 3 { 8 } else { 6 }) {
                0 => self.text += &format!("map<string, {kind}> m{n} = {n};\n"),
                1 => {
                    self.text += &format!(
                        "repeated M{n}Entry m{n} = {n};
                        message M{n}Entry {{ option map_entry = true;
                            string key = 1; {kind} value = 2; }}\n"
                    );
                    counts[0] += 1;
                }
                2 => {
                    self.text += &format!("oneof o{n} {{ {kind} a{n} = {n}; bool b{n} = 1{n}; }}\n")
                }
                3 => self.text += &format!("optional {kind} f{n} = {n} [(rule).min = {n}];\n"),
                4 => self.text += &format!("repeated {kind} f{n} = {n}; bool _f{n} = 1{n};\n"),
                5 => self.text += &format!("enum E{n} {{ A{n} = 0; }} E{n} e{n} = {n};\n"),
                _ => {
                    let inner = [0, 1].map(|it| [&paths[it][..], &[counts[it]]].concat());
                    self.message(rng, &full, &format!("N{n}"), inner);
                    counts = counts.map(|it| it + 1);
                }
            }
        }
        self.text += "}\n";
        self.types.push((full, paths));
    }
}
