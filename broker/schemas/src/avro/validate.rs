//! What only a new schema must obey. Registries have not always checked these rules, so a stored
//! schema that breaks them still decodes, and can get a next version.

use apache_avro::Schema;
use serde_json::Value;

use super::library::{NamedTypes, default_of, short_name};
use crate::format::{InvalidInput, invalid};

/// The most levels of a default. One that lacks a field takes that field's default, which may be
/// itself.
const DEPTH_MAX: usize = 256;

/// Checks names and defaults. Like Java before 1.12, it allows any namespace.
pub(super) fn names_and_defaults(types: &NamedTypes<'_>) -> Result<(), InvalidInput> {
    for (name, &schema) in &types.0 {
        check_name(short_name(schema))?;
        if let Schema::Enum(it) = schema {
            it.symbols.iter().try_for_each(|symbol| check_name(symbol))?;
        }
        let Schema::Record(record) = schema else { continue };
        for field in &record.fields {
            check_name(&field.name)?;
            if let Some(default) = default_of(field).filter(|it| !fits(types, &field.schema, it, 0))
            {
                let field = &field.name;
                return Err(invalid!(
                    "the type of {name}.{field} cannot have the default {default}"
                ));
            }
        }
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), InvalidInput> {
    let begins_well = name.starts_with(|it: char| it.is_alphabetic() || it == '_');
    if begins_well && name.chars().all(|it| it.is_alphanumeric() || it == '_') {
        Ok(())
    } else {
        Err(invalid!(
            "the name {name:?} must consist of letters, digits and _, with no digit first"
        ))
    }
}

/// Like Java, this takes any string for an enum or a fixed type.
fn fits<'a>(types: &NamedTypes<'a>, schema: &'a Schema, default: &Value, depth: usize) -> bool {
    let inner = |schema, value| depth < DEPTH_MAX && fits(types, schema, value, depth + 1);
    match (types.resolve(schema), default) {
        (Schema::Null, Value::Null) | (Schema::Boolean, Value::Bool(_)) => true,
        (Schema::Int, _) => default.as_i64().is_some_and(|it| i32::try_from(it).is_ok()),
        (Schema::Long, _) => default.is_i64(),
        (Schema::Float | Schema::Double, Value::String(text)) => text.parse::<f64>().is_ok(),
        (Schema::Float | Schema::Double, _) => default.is_number(),
        (Schema::String | Schema::Enum(_), _) => default.is_string(),
        (Schema::Bytes | Schema::Decimal(_) | Schema::Fixed(_), _) => default.is_string(),
        (Schema::Array(array), Value::Array(items)) => {
            items.iter().all(|it| inner(&array.items, it))
        }
        (Schema::Map(map), Value::Object(entries)) => {
            entries.values().all(|it| inner(&map.types, it))
        }
        (Schema::Union(union), _) => union.variants().iter().any(|it| inner(it, default)),
        (Schema::Record(record), Value::Object(given)) => {
            record.fields.iter().all(|field| match given.get(&field.name) {
                Some(value) => inner(&field.schema, value),
                None => default_of(field).is_some_and(|it| inner(&field.schema, it)),
            })
        }
        _ => false,
    }
}
