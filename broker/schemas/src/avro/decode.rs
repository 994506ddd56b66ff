//! Writes a decoded value as JSON.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::schema::UnionSchema;
use apache_avro::types::Value;
use serde::ser::Error;
use serde::{Serialize, Serializer};

use super::decimal::DecimalDigits;
use super::library::{NamedTypes, type_name};

/// A value with the type that it was read with.
pub(super) struct Datum<'a> {
    pub value: &'a Value,
    pub schema: &'a Schema,
    pub types: &'a NamedTypes<'a>,
}

/// Whether the values of a union are shown with the name of their branch.
pub(super) fn names_branches(union: &UnionSchema) -> bool {
    union.variants().len() - usize::from(union.is_nullable()) > 1
}

impl Serialize for Datum<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let part = |value, schema| Datum { value, schema, types: self.types };
        match (self.value, self.types.resolve(self.schema)) {
            (Value::Null, _) => out.serialize_unit(),
            (Value::Boolean(it), _) => out.serialize_bool(*it),
            (Value::Int(it), _) => out.serialize_i32(*it),
            (Value::Long(it), _) => out.serialize_i64(*it),
            (Value::Float(it), _) if it.is_finite() => out.serialize_f32(*it),
            (Value::Float(it), _) => out.serialize_str(not_finite(f64::from(*it))),
            (Value::Double(it), _) if it.is_finite() => out.serialize_f64(*it),
            (Value::Double(it), _) => out.serialize_str(not_finite(*it)),
            (Value::String(it) | Value::Enum(_, it), _) => out.serialize_str(it),
            (Value::Bytes(it) | Value::Fixed(_, it), schema) => bytes(it, schema, out),
            (Value::Decimal(it), schema) => {
                bytes(&Vec::<u8>::try_from(it).map_err(S::Error::custom)?, schema, out)
            }
            (Value::Array(items), Schema::Array(array)) => {
                out.collect_seq(items.iter().map(|it| part(it, &*array.items)))
            }
            (Value::Map(entries), Schema::Map(map)) => {
                let entries = entries.iter().map(|(key, it)| (key, part(it, &*map.types)));
                entries.collect::<BTreeMap<_, _>>().serialize(out)
            }
            (Value::Record(values), Schema::Record(record)) => {
                let fields = values.iter().zip(&record.fields);
                out.collect_map(fields.map(|((name, it), field)| (name, part(it, &field.schema))))
            }
            (Value::Union(index, value), Schema::Union(union)) => {
                let branch = union.get_variant(*index as usize).map_err(S::Error::custom)?;
                let datum = part(value.as_ref(), branch);
                if names_branches(union) && !matches!(branch, Schema::Null) {
                    out.collect_map([(type_name(branch), datum)])
                } else {
                    datum.serialize(out)
                }
            }
            (_, schema) => Err(Error::custom(format!("a value is no {}", type_name(schema)))),
        }
    }
}

fn bytes<S: Serializer>(bytes: &[u8], schema: &Schema, out: S) -> Result<S::Ok, S::Error> {
    match DecimalDigits::of(schema) {
        Some(digits) => out.serialize_str(&digits.format(bytes)),
        None => out.serialize_bytes(bytes),
    }
}

fn not_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}
