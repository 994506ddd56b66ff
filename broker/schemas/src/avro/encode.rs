//! Reads JSON as a value of a schema. A missing field gets its default. The name of a union's
//! branch may always be given, and may be left out if the value fits only one branch.

use std::collections::HashSet;
use std::str::FromStr;

use apache_avro::schema::{RecordSchema, UnionSchema};
use apache_avro::types::Value;
use apache_avro::{Decimal, Schema};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value as Json};

use super::decimal::DecimalDigits;
use super::decode::names_branches;
use super::library::{NamedTypes, default_of, short_name, type_name};
use crate::format::{InvalidInput, invalid};

pub(super) fn from_json(root: &Schema, json: &Json) -> Result<Value, InvalidInput> {
    let types = NamedTypes::of(root);
    JsonReader { types: &types, notation: JsonNotation::Data }.value(root, json, short_name(root))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonNotation {
    /// As decoded data is shown.
    Data,
    /// As a schema gives a default: each byte is a character, and the first branch that fits wins.
    Default,
}

#[derive(Clone, Copy)]
struct JsonReader<'a> {
    types: &'a NamedTypes<'a>,
    notation: JsonNotation,
}

impl<'a> JsonReader<'a> {
    fn value(self, schema: &'a Schema, json: &Json, path: &str) -> Result<Value, InvalidInput> {
        match (self.types.resolve(schema), json) {
            (Schema::Array(array), Json::Array(items)) => {
                let items = items.iter().enumerate().map(|(index, item)| {
                    self.value(&array.items, item, &format!("{path}[{index}]"))
                });
                items.collect::<Result<_, _>>().map(Value::Array)
            }
            (Schema::Map(map), Json::Object(entries)) => {
                let entries = entries.iter().map(|(key, value)| {
                    Ok((key.clone(), self.value(&map.types, value, &format!("{path}.{key}"))?))
                });
                entries.collect::<Result<_, InvalidInput>>().map(Value::Map)
            }
            (Schema::Record(record), Json::Object(given)) => self.record(record, given, path),
            (Schema::Union(union), _) => self.union(union, json, path),
            (schema, _) => self
                .scalar(schema, json)
                .ok_or_else(|| invalid!("{path}: expected {}, found {json}", expected(schema))),
        }
    }

    fn record(
        self,
        record: &'a RecordSchema,
        given: &Map<String, Json>,
        path: &str,
    ) -> Result<Value, InvalidInput> {
        let names: HashSet<_> = record.fields.iter().map(|it| &it.name).collect();
        if self.notation == JsonNotation::Data
            && let Some(unknown) = given.keys().find(|it| !names.contains(it))
        {
            return Err(invalid!("{path}.{unknown}: the schema has no such field"));
        }
        let defaults = JsonReader { notation: JsonNotation::Default, ..self };
        let mut values = Vec::new();
        for field in &record.fields {
            let path = format!("{path}.{}", field.name);
            let value = match (given.get(&field.name), default_of(field)) {
                (Some(json), _) => self.value(&field.schema, json, &path)?,
                (None, Some(default)) => defaults.value(&field.schema, default, &path)?,
                (None, None) => return Err(invalid!("{path}: it is missing, and has no default")),
            };
            values.push((field.name.clone(), value));
        }
        Ok(Value::Record(values))
    }

    fn union(self, union: &'a UnionSchema, json: &Json, path: &str) -> Result<Value, InvalidInput> {
        let names: Vec<_> = union.variants().iter().map(type_name).collect();
        let branch = |index: usize, json: &Json| {
            let value = self.value(&union.variants()[index], json, path);
            value.map(|it| Value::Union(index as u32, Box::new(it)))
        };
        let named = || {
            let (name, json) = json.as_object().filter(|it| it.len() == 1)?.iter().next()?;
            Some(branch(names.iter().position(|it| it == name)?, json))
        };
        let no_branch = || invalid!("{path}: expected one of {}, found {json}", names.join(", "));
        let mut fitting = (0..names.len()).filter_map(|index| branch(index, json).ok());

        if self.notation == JsonNotation::Default || json.is_null() {
            return fitting.next().ok_or_else(no_branch);
        } else if !names_branches(union) {
            let only = names.iter().position(|it| *it != "null").ok_or_else(no_branch)?;
            return branch(only, json).or_else(|error| named().unwrap_or(Err(error)));
        }
        named().unwrap_or_else(|| match (fitting.next(), fitting.next()) {
            (_, Some(Value::Union(index, _))) => Err(invalid!(
                "{path}: several branches fit, so name one, as in {{\"{}\": ...}}",
                names[index as usize]
            )),
            (first, _) => first.ok_or_else(no_branch),
        })
    }

    fn scalar(self, schema: &Schema, json: &Json) -> Option<Value> {
        Some(match schema {
            Schema::Null if json.is_null() => Value::Null,
            Schema::Boolean => Value::Boolean(json.as_bool()?),
            Schema::Int => Value::Int(json.as_i64()?.try_into().ok()?),
            Schema::Long => Value::Long(json.as_i64()?),
            Schema::Float => Value::Float(self.float(json)?),
            Schema::Double => Value::Double(self.float(json)?),
            Schema::String => Value::String(json.as_str()?.into()),
            Schema::Bytes => Value::Bytes(self.bytes(schema, json, 0)?),
            Schema::Decimal(_) => Value::Decimal(Decimal::new(self.bytes(schema, json, 0)?).ok()?),
            Schema::Fixed(fixed) => {
                let bytes = self.bytes(schema, json, fixed.size);
                Value::Fixed(fixed.size, bytes.filter(|it| it.len() == fixed.size)?)
            }
            Schema::Enum(it) => {
                let index = it.symbols.iter().position(|symbol| json == symbol)?;
                Value::Enum(index as u32, it.symbols[index].clone())
            }
            _ => return None,
        })
    }

    /// Reads the number from its digits, because narrowing an `f64` would round a second time.
    fn float<T: FromStr + Copy + Into<f64>>(self, json: &Json) -> Option<T> {
        match json.as_str() {
            Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
            Some(text) if self.notation == JsonNotation::Default => text.parse().ok(),
            _ => {
                let number: T = json.as_number()?.to_string().parse().ok()?;
                f64::is_finite(number.into()).then_some(number)
            }
        }
    }

    /// A decimal is extended to `size` bytes.
    fn bytes(self, schema: &Schema, json: &Json, size: usize) -> Option<Vec<u8>> {
        let text = json.as_str()?;
        match (self.notation, DecimalDigits::of(schema)) {
            (JsonNotation::Default, _) => text.chars().map(|it| u8::try_from(it).ok()).collect(),
            (JsonNotation::Data, Some(digits)) => digits.parse(text, size),
            (JsonNotation::Data, None) => STANDARD.decode(text).ok(),
        }
    }
}

fn expected(schema: &Schema) -> String {
    if let Some(DecimalDigits { precision, scale }) = DecimalDigits::of(schema) {
        let whole = precision - scale;
        return format!("a string with up to {whole} digits before the point and {scale} after it");
    }
    match schema {
        Schema::Bytes => "bytes in Base64".into(),
        Schema::Fixed(it) => format!("{} bytes in Base64", it.size),
        Schema::Enum(it) => format!("one of {}", it.symbols.join(", ")),
        _ => type_name(schema).into(),
    }
}
