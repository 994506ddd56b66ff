//! Writes JSON in Avro's binary encoding. A missing field gets its default. The name of a union's
//! branch may always be given, and may be left out if the value fits only one branch.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use apache_avro::Schema;
use apache_avro::schema::{RecordSchema, UnionSchema};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value as Json};

use super::binary::{put_bytes, put_count, put_long};
use super::decimal::DecimalDigits;
use super::decode::names_branches;
use super::library::{NamedTypes, default_of, short_name, type_name};
use crate::format::{InvalidInput, invalid};

/// Appends the encoding of `json` to `out`. After an error, `out` may have a part of it.
pub(super) fn from_json<'a>(
    root: &'a Schema,
    types: &'a NamedTypes<'a>,
    json: &Json,
    out: &mut Vec<u8>,
) -> Result<(), InvalidInput> {
    let encoder = JsonEncoder { types, notation: JsonNotation::Data };
    // If the whole schema is `bytes`, Confluent's serializers write the bytes without their length.
    if let Schema::Bytes | Schema::Decimal(_) = root
        && let Some(bytes) = encoder.bytes(root, json, 0)
    {
        out.extend(bytes);
        return Ok(());
    }
    encoder.value(root, json, Path::Root(root), out)
}

/// Where a value is. It becomes text only for an error.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root(&'a Schema),
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root(schema) => out.write_str(short_name(schema)),
            Path::Field(parent, name) => write!(out, "{parent}.{name}"),
            Path::Item(parent, index) => write!(out, "{parent}[{index}]"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonNotation {
    /// As decoded data is shown.
    Data,
    /// As a schema gives a default: each byte is a character, and the first branch that fits wins.
    Default,
}

#[derive(Clone, Copy)]
struct JsonEncoder<'a> {
    types: &'a NamedTypes<'a>,
    notation: JsonNotation,
}

impl<'a> JsonEncoder<'a> {
    fn value(
        self,
        schema: &'a Schema,
        json: &Json,
        path: Path<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), InvalidInput> {
        match (self.types.resolve(schema), json) {
            (Schema::Array(array), Json::Array(items)) => {
                put_block(items.iter().enumerate(), out, |(index, item), out| {
                    self.value(&array.items, item, Path::Item(&path, index), out)
                })
            }
            (Schema::Map(map), Json::Object(entries)) => {
                put_block(entries.iter(), out, |(key, value), out| {
                    put_bytes(out, key.as_bytes());
                    self.value(&map.types, value, Path::Field(&path, key), out)
                })
            }
            (Schema::Record(record), Json::Object(given)) => self.record(record, given, path, out),
            (Schema::Union(union), _) => self.union(union, json, path, out),
            (schema, _) => self
                .scalar(schema, json, out)
                .ok_or_else(|| invalid!("{path}: expected {}, found {json}", expected(schema))),
        }
    }

    fn record(
        self,
        record: &'a RecordSchema,
        given: &Map<String, Json>,
        path: Path<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), InvalidInput> {
        let defaults = JsonEncoder { notation: JsonNotation::Default, ..self };
        let mut used = 0;
        let written = record.fields.iter().try_for_each(|field| {
            let path = Path::Field(&path, &field.name);
            if let Some(json) = given.get(&field.name) {
                used += 1;
                return self.value(&field.schema, json, path, out);
            }
            match default_of(field) {
                Some(default) => defaults.value(&field.schema, default, path, out),
                None => Err(invalid!("{path}: it is missing, and has no default")),
            }
        });
        // A misspelt name is the better explanation, also for a field that is missing.
        if self.notation == JsonNotation::Data && used < given.len() {
            let names: HashSet<_> = record.fields.iter().map(|field| &field.name).collect();
            if let Some(unknown) = given.keys().find(|name| !names.contains(name)) {
                return Err(invalid!("{path}.{unknown}: the schema has no such field"));
            }
        }
        written
    }

    fn union(
        self,
        union: &'a UnionSchema,
        json: &Json,
        path: Path<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), InvalidInput> {
        let names = || union.variants().iter().map(type_name);
        let no_branch = || {
            let names = Vec::from_iter(names()).join(", ");
            invalid!("{path}: expected one of {names}, found {json}")
        };
        // A branch that does not fit leaves nothing behind.
        let branch = |index: usize, json: &Json, out: &mut Vec<u8>| {
            let start = out.len();
            put_count(out, index);
            self.value(&union.variants()[index], json, path, out)
                .inspect_err(|_| out.truncate(start))
        };
        let named = || {
            let (name, json) = json.as_object().filter(|it| it.len() == 1)?.iter().next()?;
            Some((names().position(|known| known == name)?, json))
        };
        let mut indexes = 0..union.variants().len();

        if json.is_null() {
            let null = names().position(|name| name == "null").ok_or_else(no_branch)?;
            return branch(null, json, out);
        } else if self.notation == JsonNotation::Default {
            let fits = indexes.any(|index| branch(index, json, out).is_ok());
            return if fits { Ok(()) } else { Err(no_branch()) };
        } else if !names_branches(union) {
            let only = names().position(|name| name != "null").ok_or_else(no_branch)?;
            return branch(only, json, out).or_else(|error| match named() {
                Some((index, json)) => branch(index, json, out),
                None => Err(error),
            });
        } else if let Some((index, json)) = named() {
            return branch(index, json, out);
        }
        indexes.find(|index| branch(*index, json, out).is_ok()).ok_or_else(no_branch)?;
        match indexes.find(|index| branch(*index, json, &mut Vec::new()).is_ok()) {
            None => Ok(()),
            Some(second) => Err(invalid!(
                "{path}: several branches fit, so name one, as in {{\"{}\": ...}}",
                type_name(&union.variants()[second])
            )),
        }
    }

    /// Returns `None` if the value does not fit.
    fn scalar(self, schema: &Schema, json: &Json, out: &mut Vec<u8>) -> Option<()> {
        match schema {
            Schema::Null => json.as_null()?,
            Schema::Boolean => out.push(json.as_bool()?.into()),
            Schema::Int => put_long(out, i32::try_from(json.as_i64()?).ok()?.into()),
            Schema::Long => put_long(out, json.as_i64()?),
            Schema::Float => out.extend(self.float::<f32>(json)?.to_le_bytes()),
            Schema::Double => {
                out.extend(json.as_f64().or_else(|| self.float(json))?.to_le_bytes());
            }
            Schema::String => put_bytes(out, json.as_str()?.as_bytes()),
            Schema::Bytes | Schema::Decimal(_) => put_bytes(out, &self.bytes(schema, json, 0)?),
            Schema::Fixed(fixed) => {
                let bytes = self.bytes(schema, json, fixed.size);
                out.extend(bytes.filter(|bytes| bytes.len() == fixed.size)?);
            }
            Schema::Enum(symbols) => {
                put_count(out, symbols.symbols.iter().position(|symbol| json == symbol)?);
            }
            _ => return None,
        }
        Some(())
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

/// Writes the items of an array or a map as one block, and then the empty block that ends it.
fn put_block<T>(
    items: impl ExactSizeIterator<Item = T>,
    out: &mut Vec<u8>,
    mut put: impl FnMut(T, &mut Vec<u8>) -> Result<(), InvalidInput>,
) -> Result<(), InvalidInput> {
    if items.len() > 0 {
        put_count(out, items.len());
    }
    for item in items {
        put(item, out)?;
    }
    put_count(out, 0);
    Ok(())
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
