use ringlog_registry::SchemaFormat;
use serde_json::{Value, json};

use super::*;
use crate::{resolved, rule_table};

fn parse(text: &str, imports: &[(&str, &str)]) -> Result<JsonSchema, InvalidInput> {
    JsonSchema::parse(&resolved(SchemaFormat::Json, text, imports))
}

fn schema(text: &str) -> JsonSchema {
    parse(text, &[]).expect(text)
}

#[test]
fn the_documented_rules_hold() {
    rule_table::run(include_str!("rules.txt"), schema);
}

#[test]
fn limits_may_only_loosen() {
    for (kind, min, max) in [
        ("number", "minimum", "maximum"),
        ("integer", "exclusiveMinimum", "exclusiveMaximum"),
        ("string", "minLength", "maxLength"),
        ("array", "minItems", "maxItems"),
        ("array", "minContains", "maxContains"),
        ("object", "minProperties", "maxProperties"),
    ] {
        let narrow = schema(&json!({"type": kind, min: 2, max: 3}).to_string());
        for wide in [json!({"type": kind, min: 1, max: 4}), json!({"type": kind})] {
            let wide = schema(&wide.to_string());
            assert_eq!(wide.check(&narrow), []);
            let found = narrow.check(&wide);
            assert!(found[0].reason.contains(min) && found[1].reason.contains(max), "{found:?}");
        }
    }
}

/// There are 2^60 ways to the last definition.
#[test]
fn shared_definitions_are_compared_once() {
    let [integer, number] = ["integer", "number"].map(|kind| {
        let mut all = json!({"60": {"type": kind}});
        for level in 0..60 {
            let next = json!({"$ref": format!("#/$defs/{}", level + 1)});
            all[level.to_string()] = json!({"properties": {"a": next, "b": next}});
        }
        schema(&json!({"$ref": "#/$defs/0", "$defs": all}).to_string())
    });
    assert_eq!(number.check(&integer), []);
    assert_eq!(integer.check(&number)[0].path, format!("${}", ".a".repeat(60)));
}

/// Trying all pairs would take gigabytes.
#[test]
fn long_lists_of_alternatives_are_compared_in_order() {
    let [older, newer] = [10_000, 10_001].map(|count| {
        let branches = Value::from_iter((0..count).map(|it| json!({ "const": it })));
        schema(&json!({ "oneOf": branches }).to_string())
    });
    assert_eq!(newer.check(&older), []);
}

#[test]
fn references_are_compared_and_validate_data() {
    for (id, name) in [
        ("", "price.json"),
        ("https://shop.example/a/order.json", "types/price.json"),
        ("urn:order", "https://shop.example/price.json"),
    ] {
        let main = json!({"$id": id, "items": {"$ref": format!("{name}#/definitions/a%20b")}});
        let price = r#"{"definitions": {"a b": {"$ref": "cents"}}}"#;
        let [integer, number] = [r#"{"type": "integer"}"#, r#"{"type": "number"}"#]
            .map(|cents| parse(&main.to_string(), &[("cents", cents), (name, price)]).unwrap());
        assert_eq!(number.check(&integer), []);
        assert_eq!(integer.check(&number)[0].path, "$[]");
        assert_eq!(number.encode("[1.50]", None).unwrap(), b"[1.50]");
        let reason = integer.encode("[1.50]", None).unwrap_err().to_string();
        assert!(reason.contains(r#"'/0': the value is not of type "integer""#), "{reason}");
    }
}

#[test]
fn texts_lose_only_their_formatting() {
    let texts =
        schema(r#" { "title": "\u0061", "enum": [ {"b": 1.50, "a": 1} ] } "#).texts().unwrap();
    assert_eq!(texts.stored.text, r#"{"title":"a","enum":[{"b":1.50,"a":1}]}"#);
    assert_eq!(texts.normalized.text, r#"{"enum":[{"a":1,"b":1.50}],"title":"a"}"#);
    let equal = schema(r#"{"enum": [{"a": 1.0, "b": 1.5}], "title": "a"}"#).texts().unwrap();
    assert_eq!(equal.stored.meaning, texts.stored.meaning);
}

#[test]
fn invalid_schemas_are_refused() {
    for (text, words) in [
        ("[]", "# must be a schema"),
        (r#"{"properties": {"a": {"type": "int"}}}"#, "#/properties/a/type: unknown variant `int`"),
        (r#"{"required": "a"}"#, "#/required"),
        (r#"{"minimum": "1"}"#, "#/minimum"),
        (r#"{"oneOf": {}}"#, "#/oneOf must be an array"),
        (r#"{"pattern": "("}"#, "unclosed group"),
        (r##"{"$ref": "#"}"##, "circle"),
        (r##"{"allOf": [{"not": {"$ref": "#"}}]}"##, "circle"),
        (r##"{"$ref": "#/$defs/a"}"##, "is not in the schema"),
        (r#"{"$ref": "http://127.0.0.1/a.json"}"#, "is not in the schema"),
        (&"[".repeat(100_000), "recursion limit"),
    ] {
        let reason = parse(text, &[]).err().expect(text).to_string();
        assert!(reason.contains(words), "{reason}");
    }
}

#[test]
fn the_validator_reads_no_file() {
    let unknown_draft = schema(r#"{"$schema": "file:///etc/passwd", "type": "string"}"#);
    assert!(unknown_draft.encode(r#""a""#, None).is_ok());
    assert!(unknown_draft.encode("1", None).is_err());
    let latest = "https://json-schema.org/draft/2020-12/schema";
    let dynamic = json!({"$schema": latest, "$dynamicRef": "file:///etc/passwd"});
    let reason = schema(&dynamic.to_string()).encode("1", None).unwrap_err().to_string();
    assert!(reason.contains("does not support this schema"), "{reason}");
    assert!(!reason.contains("line 1"), "the file was parsed: {reason}");
}

#[test]
fn data_is_judged_by_the_draft_of_its_schema() {
    let draft_4 = r##""$schema": "http://json-schema.org/draft-04/schema#""##;
    let latest = r#""$schema": "https://json-schema.org/draft/2020-12/schema""#;
    let generated =
        r##"{"$ref": "#/definitions/A«b [c]»"}, "definitions": {"A«b [c]»": {"type": "null"}}"##;
    for (keywords, valid, invalid) in [
        (r#""pattern": "^(?!a)""#.into(), r#""b""#, r#""a""#),
        (r#""pattern": "(?i)^\\{a}$""#.into(), r#""{A}""#, r#""{b}""#),
        (r#""pattern": "\\Aa\\z""#.into(), r#""a""#, r#""ab""#),
        (r#""format": "uuid""#.into(), r#""00000000-0000-4000-8000-000000000000""#, r#""x""#),
        (r#""enum": [{"id": "a b"}]"#.into(), r#"{"id": "a b"}"#, r#"{"id": "a%20b"}"#),
        (format!(r#"{draft_4}, "format": "duration""#), r#""P1D""#, r#""1""#),
        (format!(r#"{draft_4}, "id": "My Schema", "items": {generated}"#), "[null]", "[1]"),
        (format!(r#"{latest}, "type": "string", "format": "uuid""#), r#""x""#, "1"),
        (
            format!(r##"{latest}, "$defs": {{"a": true}}, "$ref": "#/$defs/a", "minimum": 2"##),
            "2",
            "1",
        ),
        (r#""format": "date""#.into(), r#""2027-01-31""#, r#""2027-02-31""#),
        (r#""type": "string", "contentEncoding": "base64""#.into(), r#""!""#, "1"),
        (r#""type": "string", "contentMediaType": "application/json""#.into(), r#""{""#, "1"),
        (r#""items": [{"type": "null"}]"#.into(), "[null, 1]", "[1]"),
        (r#""required": ["a"]"#.into(), r#"{"\u0061": 1}"#, r#"{"a": 1} x"#),
        (format!(r#"{draft_4}, "minimum": 1, "exclusiveMinimum": true"#), "2", "1"),
        (format!(r#"{latest}, "type": "string", "format": "date""#), r#""x""#, "1"),
        (format!(r#"{latest}, "prefixItems": [true], "items": false"#), "[1]", "[1, 2]"),
    ] {
        let schema = schema(&format!("{{{keywords}}}"));
        assert_eq!(schema.encode(valid, None).unwrap(), valid.as_bytes(), "{keywords}");
        assert!(schema.encode(invalid, None).is_err(), "{keywords}");
    }
}

#[test]
fn a_refusal_has_one_line_whatever_the_names_in_the_data() {
    let closed = schema(r#"{"additionalProperties": {"type": "null"}}"#);
    let reason = closed.encode(r#"{"a\nb": 1}"#, None).unwrap_err().to_string();
    assert!(reason.starts_with("at '/a b': "), "{reason}");
}

#[test]
fn data_keeps_its_digits_and_its_depth_is_limited() {
    let decode = |text: &str| schema("{}").decode(text.as_bytes());
    assert_eq!(decode("[\n123456789012345678901234]").unwrap(), "[ 123456789012345678901234]");
    assert!(decode("{} x").is_err());
    assert!(decode(&("[".repeat(65) + &"]".repeat(65))).is_err());
}
