//! One case for each rule. `cargo acceptance schema-formats` compares generated cases with Java.
//!
//! The JSON in these tables has ' in place of ".

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use ringlog_registry::SchemaFormat;

use super::AvroSchema;
use crate::format::{InvalidInput, ParsedSchema, SchemaCodec};
use crate::resolved;

/// Every schema here imports this one.
const PAID: &str = "{'type':'record','name':'shop.Paid','fields':[{'name':'id','type':'int'}]}";
const EVENT: &str =
    "['null','shop.Paid',{'type':'record','name':'Sent','fields':[{'name':'id','type':'int'}]}]";
const PRICE: &str =
    "{'type':'fixed','name':'P','size':3,'logicalType':'decimal','precision':6,'scale':3}";
const NEXT: &str = "{'name':'next','type':['null','R']}";

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str) -> Result<AvroSchema, InvalidInput> {
    AvroSchema::parse(&resolved(SchemaFormat::Avro, &json(text), &[("shop.Paid", &json(PAID))]))
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}")
}

#[track_caller]
fn refuses<T>(result: Result<T, InvalidInput>, words: &str) {
    let why = result.err().map(|it| it.to_string()).unwrap_or_default();
    assert!(why.contains(words), "expected {words:?}, found {why:?}");
}

#[test]
fn schemas_are_read_and_stored_as_java_does() {
    let fixed = "{'type':'fixed','name':'F','size':1}";
    let both = |a: &str, b: &str| format!("[{a},{{'type':'map','values':{b}}}]");
    let changed: &[(&str, &str)] = &[
        ("/** a **/ { 'type': 'string', 'doc': 'http://b' } // c", "'string'"),
        (&both("'F'", fixed), &both(fixed, "'F'")),
        (&both(fixed, fixed), &both(fixed, "'F'")),
        (
            "{'aliases':['a.G','.H'],'size':1,'doc':null,'name':'a.F','type':'fixed'}",
            "{'type':'fixed','name':'F','namespace':'a','size':1,'aliases':['G','.H']}",
        ),
    ];
    let kept: [&str; 6] = [
        EVENT,
        &record("{'name':'b','type':'int','aliases':['a']},{'name':'a','type':'int'}"),
        "{'type':'int','z':{'b':1.0E10,'a':2},'logicalType':5}",
        &record("{'name':'größe','type':['null','R'],'default':{'größe':null}}"),
        &record("{'name':'a','type':{'type':'string','logicalType':'uuid'},'default':''}"),
        "{'type':'error','name':'E','namespace':'my-db','fields':[{'name':'a','type':\
         {'type':'fixed','name':'F','namespace':'','size':1}},{'name':'b','type':'F'}]}",
    ];
    for (text, stored) in changed.iter().copied().chain(kept.map(|it| (it, it))) {
        assert_eq!(
            parse(text).and_then(|it| it.texts()).map(|it| it.stored.text),
            Ok(json(stored))
        );
    }
    let texts = parse("{'type':'int','z':1,'a':2}").unwrap().texts().unwrap();
    assert_eq!(texts.normalized.text, json("{'type':'int','a':2,'z':1}"));
}

#[test]
fn equal_schemas_have_one_meaning() {
    let meaning = |field: &str| parse(&record(field)).unwrap().texts().unwrap().stored.meaning;
    let typed = |kind: &str| format!("{{'name':'a','type':{kind}}}");
    let double = |rest: &str| format!("{{'name':'a','type':'double',{rest}}}");
    for (one, other) in [
        (
            typed("{'type':'bytes','logicalType':'decimal','precision':4,'scale':2}"),
            typed("{'scale':2,'precision':4,'logicalType':'decimal','type':'bytes'}"),
        ),
        (double("'default':1e3"), double("'default':1000.0")),
        (double("'default':'1.50'"), double("'default':1.5")),
        (double("'p':{'a':1,'b':2}"), double("'p':{'b':2,'a':1}")),
    ] {
        assert_eq!(meaning(&one), meaning(&other), "{one}");
    }
    for other in ["'default':2", "'default':1,'doc':'a'", "'default':1,'aliases':['b']", "'p':1"] {
        assert_ne!(meaning(&double("'default':1")), meaning(&double(other)), "{other}");
    }

    let with_reference = parse(&record(&typed("'shop.Paid'"))).unwrap();
    let written_out = with_reference.resolved().unwrap();
    assert!(written_out.contains(r#""name":"Paid","namespace":"shop""#), "{written_out}");
    let written_out = AvroSchema::parse(&resolved(SchemaFormat::Avro, &written_out, &[])).unwrap();
    let [one, other] = [with_reference, written_out].map(|it| it.texts().unwrap().stored.meaning);
    assert_eq!(one, other);
}

#[test]
fn invalid_schemas_are_refused() {
    let cases: &[(&str, &str)] = &[
        ("{", "line 1 column 1"),
        ("{'type':['int']}", "needs a string"),
        ("'Paid'", "the type Paid is not defined"),
        ("['int','int']", "duplicate"),
        ("{'type':'fixed','name':'shop.Paid','size':1}", "two different definitions"),
        ("{'type':'record','name':'R'}", "fields"),
        (&("[".repeat(300) + &"]".repeat(300)), "nested more than 256 deep"),
    ];
    for (text, words) in cases {
        refuses(parse(text), words);
    }
    for (field, words) in [
        ("{'name':'a','type':'R','default':{}}", "R.a cannot have the default {}"),
        ("{'name':'a-b','type':'int'}", "the name \"a-b\""),
        ("{'name':'a','type':'int','default':null}", "R.a cannot have the default null"),
    ] {
        let flaw = parse(&record(field)).unwrap().texts().unwrap().flaw.expect(field);
        assert!(flaw.contains(words), "{flaw}");
    }
}

#[test]
fn an_incompatibility_names_the_field_and_the_reason() {
    let field = |kind: &str| record(&format!("{{'name':'a','type':{kind}}}"));
    let list = |kind: &str| field(&format!("['null',{{'type':'array','items':'{kind}'}}]"));
    let fixed = |rest: &str| format!("{{'type':'fixed','size':3,{rest}}}");
    let symbols = |rest: &str| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let renamed = record("{'name':'b','type':'int','aliases':['a']}");
    // The reader, the writer, and the beginning of the reason.
    let cases: &[(&str, &str, Option<&str>)] = &[
        (&list("double"), &list("long"), None),
        (
            &list("int"),
            &list("long"),
            Some("R.a[]: the reader's int cannot read the writer's long"),
        ),
        ("['null','bytes']", "'string'", None),
        (&field("'int'"), &field("['int','null']"), Some("R.a: the reader's int cannot read")),
        (
            "['null','shop.Paid']",
            EVENT,
            Some("union: the reader's union lacks the writer's record"),
        ),
        (&record("{'name':'a','type':'null','default':null}"), &record(NEXT), None),
        (&record(NEXT), &record(NEXT), None),
        (&renamed, &field("'int'"), None),
        (&field("'int'"), &renamed, Some("R.a: the writer lacks this field")),
        (&fixed("'name':'moved.P'"), PRICE, None),
        (&fixed("'name':'Q','aliases':['P']"), PRICE, None),
        (&fixed("'name':'a.Q','aliases':['P']"), PRICE, Some("Q: the reader's fixed a.Q cannot")),
        ("{'type':'fixed','name':'P','size':2}", PRICE, Some("P: the reader has 2 bytes")),
        (&symbols("['A'],'default':'A'"), &symbols("['A','B']"), None),
        (&symbols("['A']"), &symbols("['A','B']"), Some("E: the reader's enum has no default")),
    ];
    for (reader, writer, expected) in cases {
        match (&parse(reader).unwrap().check(&parse(writer).unwrap())[..], expected) {
            ([], None) => {}
            ([found], Some(start)) if found.to_string().starts_with(start) => {}
            (found, _) => panic!("{reader} reads {writer}: {found:?}"),
        }
    }
}

#[test]
fn what_is_decoded_is_encoded_to_the_same_bytes() {
    let cases: &[(&str, &[u8], &str)] = &[
        (EVENT, b"\x00", "null"),
        (EVENT, b"\x02\x0e", "{'shop.Paid':{'id':7}}"),
        (EVENT, b"\x04\x0e", "{'Sent':{'id':7}}"),
        (&record(NEXT), b"\x02\x00", "{'next':{'next':null}}"),
        ("'bytes'", b"\xff", "'/w=='"),
        ("['null','bytes']", b"\x02\x02\xff", "'/w=='"),
        (PRICE, b"\xff\xff\xf4", "'-0.012'"),
        ("[{'type':'bytes','logicalType':'decimal','precision':3}]", b"\0\x04\0\xc8", "'200'"),
        ("{'type':'string','logicalType':'uuid'}", b"\x02X", "'X'"),
        ("{'type':'map','values':'boolean'}", b"\x02\x02k\x01\x00", "{'k':true}"),
        ("'float'", &0.1f32.to_le_bytes(), "0.1"),
        ("'double'", &f64::NEG_INFINITY.to_le_bytes(), "'-Infinity'"),
    ];
    for (schema, data, text) in cases {
        let schema = parse(schema).unwrap();
        assert_eq!(schema.decode(data), Ok(json(text)));
        assert_eq!(schema.encode(&json(text), None), Ok(data.to_vec()));
    }
}

#[test]
fn json_may_leave_out_only_what_the_schema_decides() {
    let encode = |schema: &str, text: &str| parse(schema).unwrap().encode(&json(text), None);
    let with_default = record("{'name':'a','type':['bytes','string'],'default':'ÿ'}");
    assert_eq!(encode(&with_default, "{}").unwrap(), b"\x00\x02\xff");
    assert_eq!(encode("['string','int']", "7").unwrap(), b"\x02\x0e");
    assert_eq!(encode("['null','int']", "{'int':7}").unwrap(), b"\x02\x0e");
    for (schema, text, words) in [
        (EVENT, "{'id':7}", "several branches fit"),
        (PAID, "{}", "Paid.id: it is missing"),
        (PAID, "{'id':1,'ID':1}", "Paid.ID: the schema has no such field"),
        (PAID, "{'id':2147483648}", "Paid.id: expected int, found 2147483648"),
        (PRICE, "'0.0001'", "3 after it"),
        (PRICE, "'1000'", "3 digits before the point"),
        ("'float'", "1e39", "expected float"),
    ] {
        refuses(encode(schema, text), words);
    }
}

#[test]
fn data_that_is_wrong_or_huge_is_refused() {
    let decode = |schema: &str, data: &[u8]| parse(schema).unwrap().decode(data);
    refuses(decode("'int'", b"\x00abc"), "3 bytes are left over");
    refuses(decode("'string'", b"\x08Os"), "it ends too early");
    refuses(decode("{'type':'array','items':'null'}", b"\xfe\xff\xff\x7f\x00"), "more than 4 MiB");
    refuses(decode(&record(NEXT), &[2; 100_000]), "nested more than 64 deep");
    refuses(decode("'boolean'", b"\x02"), "2 is no boolean");
    refuses(decode("'int'", b"\x80\x80\x80\x80\x10"), "2147483648 is no int");
    refuses(decode("'long'", &[0xff; 11]), "a number is too long");
    refuses(decode("'string'", b"\x01"), "-1 is no length");
    refuses(decode("'string'", b"\x02\xff"), "not UTF-8");
    refuses(decode(EVENT, b"\x06"), "no symbol or branch with the index 3");
}

#[test]
fn the_binary_encoding_is_that_of_the_library() {
    let fields = "{'name':'longs','type':{'type':'array','items':'long'}},\
        {'name':'ints','type':{'type':'map','values':'int'}},\
        {'name':'none','type':{'type':'array','items':'string'}},\
        {'name':'size','type':{'type':'enum','name':'E','symbols':['S','M']}},\
        {'name':'text','type':['string','null']},{'name':'no','type':['string','null']},\
        {'name':'double','type':'double'},{'name':'float','type':'float'}";
    let text = json(&format!(
        "{{'longs':[0,-1,63,64,-65,{},{}],'ints':{{'ä':{}}},'none':[],'size':'M','text':'{}',\
         'no':null,'double':0.1,'float':-2.5}}",
        i64::MIN,
        i64::MAX,
        i32::MIN,
        "x".repeat(200),
    ));
    let schema = parse(&record(fields)).unwrap();
    let data = schema.encode(&text, None).unwrap();
    let reader = GenericDatumReader::builder(&schema.root).build().unwrap();
    let value = reader.read_value(&mut &data[..]).unwrap();
    let expected: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(serde_json::Value::try_from(value.clone()).unwrap(), expected);
    let writer = GenericDatumWriter::builder(&schema.root).build().unwrap();
    assert_eq!(writer.write_value_to_vec(value).unwrap(), data);
    assert_eq!(schema.decode(&data).unwrap(), text);
    for length in 0..data.len() {
        refuses(schema.decode(&data[..length]), "ends too early");
    }
}

#[test]
fn items_may_come_in_several_blocks_that_name_their_size() {
    let schema = parse("{'type':'array','items':'int'}").unwrap();
    assert_eq!(schema.decode(b"\x03\x04\x02\x04\x02\x06\x00").unwrap(), "[1,2,3]");
}
