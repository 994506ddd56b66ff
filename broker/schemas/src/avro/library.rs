//! Gives a schema to `apache-avro`, without the parts that it treats differently than Java:
//!
//! - It gets full names, and neither splits nor checks them.
//! - It would refuse some valid defaults, and take an alias for a definition. So both travel as
//!   properties.
//! - It would change or refuse some values of logical types, such as a `uuid` in capitals. So it
//!   sees only decimals in `bytes`.

use std::collections::BTreeMap;
use std::sync::Once;

use apache_avro::schema::{RecordField, ResolvedSchema};
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
};
use apache_avro::{AvroResult, Schema};
use serde_json::{Map, Value};

use super::decimal::DecimalDigits;
use super::document::split_name;
use crate::format::InvalidInput;

/// The property that holds a field's default.
const DEFAULT: &str = "field-default";
/// The property that holds the aliases of a type or a field.
const ALIASES: &str = "other-names";

/// Parses a schema that has full names, and defines each type at its first use.
pub(super) fn parse(schema: &Value) -> Result<Schema, InvalidInput> {
    static CONFIGURE: Once = Once::new();
    CONFIGURE.call_once(|| {
        assert!(validator::set_schema_name_validator(Box::new(AnyName)).is_ok());
        assert!(validator::set_record_field_name_validator(Box::new(AnyName)).is_ok());
        assert!(validator::set_enum_symbol_name_validator(Box::new(AnyName)).is_ok());
    });
    Ok(Schema::parse(reduced_type(schema))?)
}

fn reduced_type(schema: &Value) -> Value {
    let object = match schema {
        Value::Object(object) => object,
        Value::Array(branches) => return branches.iter().map(reduced_type).collect(),
        name => return name.clone(),
    };
    let is_decimal = schema["logicalType"] == "decimal"
        && DecimalDigits::from_json(object.get("precision"), object.get("scale")).is_some();
    let entries = object.iter().filter_map(|(key, value)| {
        let value = match key.as_str() {
            "aliases" => return Some((ALIASES, value.clone())),
            "type" if value == "error" => "record".into(),
            "type" | "name" | "symbols" | "size" => value.clone(),
            "default" if value.is_string() => value.clone(),
            "precision" | "scale" if is_decimal => value.clone(),
            "logicalType" if is_decimal && schema["type"] == "bytes" => value.clone(),
            "items" | "values" => reduced_type(value),
            "fields" => value.as_array()?.iter().map(reduced_field).collect(),
            _ => return None,
        };
        Some((key.as_str(), value))
    });
    entries.collect()
}

fn reduced_field(field: &Value) -> Value {
    let entries = field.as_object().into_iter().flat_map(Map::iter);
    let entries = entries.filter_map(|(key, value)| match key.as_str() {
        "type" => Some(("type", reduced_type(value))),
        "default" => Some((DEFAULT, value.clone())),
        "aliases" => Some((ALIASES, value.clone())),
        "name" => Some(("name", value.clone())),
        _ => None,
    });
    entries.collect()
}

struct AnyName;

impl SchemaNameValidator for AnyName {
    /// Returns the length of the namespace.
    fn validate(&self, _: &str) -> AvroResult<usize> {
        Ok(0)
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl From<apache_avro::Error> for InvalidInput {
    fn from(error: apache_avro::Error) -> InvalidInput {
        InvalidInput::new(error)
    }
}

/// The named types of a schema, by their full names.
pub(super) struct NamedTypes<'a>(pub BTreeMap<&'a str, &'a Schema>);

impl<'a> NamedTypes<'a> {
    pub fn of(root: &'a Schema) -> Self {
        let resolved = ResolvedSchema::new(root).expect("each type is defined at its first use");
        NamedTypes(resolved.get_names().values().map(|&it| (type_name(it), it)).collect())
    }

    /// The definition that `schema` refers to, or else `schema`.
    pub fn resolve(&self, schema: &'a Schema) -> &'a Schema {
        if let Schema::Ref { name } = schema { self.0[name.name()] } else { schema }
    }
}

/// The name that tells a type from the other branches of a union.
pub(super) fn type_name(schema: &Schema) -> &str {
    schema.name().map_or_else(|| kind(schema), |name| name.name())
}

/// The type's name without its namespace.
pub(super) fn short_name(schema: &Schema) -> &str {
    split_name(type_name(schema)).1
}

/// What a definition has as its `type`.
pub(super) fn kind(schema: &Schema) -> &'static str {
    match schema {
        Schema::Null => "null",
        Schema::Boolean => "boolean",
        Schema::Int => "int",
        Schema::Long => "long",
        Schema::Float => "float",
        Schema::Double => "double",
        Schema::Bytes | Schema::Decimal(_) => "bytes",
        Schema::String => "string",
        Schema::Array(_) => "array",
        Schema::Map(_) => "map",
        Schema::Union(_) => "union",
        Schema::Record(_) => "record",
        Schema::Enum(_) => "enum",
        Schema::Fixed(_) => "fixed",
        _ => "type",
    }
}

pub(super) fn default_of(field: &RecordField) -> Option<&Value> {
    field.custom_attributes.get(DEFAULT)
}

/// The aliases among the properties of a type or a field.
pub(super) fn aliases(properties: &BTreeMap<String, Value>) -> impl Iterator<Item = &str> {
    let aliases = properties.get(ALIASES).and_then(Value::as_array);
    aliases.into_iter().flatten().filter_map(Value::as_str)
}

pub(super) fn has_alias(schema: &Schema, full_name: &str) -> bool {
    schema.custom_attributes().is_some_and(|it| aliases(it).any(|alias| alias == full_name))
}
