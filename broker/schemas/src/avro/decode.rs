//! Writes Avro's binary encoding as JSON while it reads it. No tree of values is built, so the
//! limits of the JSON also bound the memory, the time and the depth of the recursion.

use std::cell::RefCell;

use apache_avro::Schema;
use apache_avro::schema::UnionSchema;
use serde::ser::{Error, SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};

use super::binary::AvroInput;
use super::decimal::DecimalDigits;
use super::library::{NamedTypes, type_name};
use crate::format::{InvalidInput, invalid};
use crate::json;

/// Appends the JSON of `data` to `out`.
pub(super) fn to_json<'a>(
    root: &'a Schema,
    types: &'a NamedTypes<'a>,
    data: &'a [u8],
    out: &mut Vec<u8>,
) -> Result<(), InvalidInput> {
    // If the whole schema is `bytes`, Confluent's serializers write the bytes without their length.
    if let Schema::Bytes | Schema::Decimal(_) = root {
        return Ok(json::append(out, &Bytes(data, root))?);
    }
    let input = RefCell::new(AvroInput(data));
    json::append(out, &Datum { input: &input, schema: root, types })?;
    match input.into_inner().0.len() {
        0 => Ok(()),
        left => Err(invalid!("{left} bytes are left over")),
    }
}

/// Whether the values of a union are shown with the name of their branch.
pub(super) fn names_branches(union: &UnionSchema) -> bool {
    union.variants().len() - usize::from(union.is_nullable()) > 1
}

/// The next value of the input. Serializing it consumes it.
struct Datum<'a, 'b> {
    input: &'b RefCell<AvroInput<'a>>,
    schema: &'a Schema,
    types: &'a NamedTypes<'a>,
}

impl<'a> Datum<'a, '_> {
    fn read<T, E: Error>(
        &self,
        read: impl FnOnce(&mut AvroInput<'a>) -> Result<T, InvalidInput>,
    ) -> Result<T, E> {
        read(&mut self.input.borrow_mut()).map_err(E::custom)
    }

    /// Calls `item` for each item of an array or a map, which come in blocks.
    fn each_item<E: Error>(&self, mut item: impl FnMut() -> Result<(), E>) -> Result<(), E> {
        while let count @ 1.. = self.read(AvroInput::block_count)? {
            (0..count).try_for_each(|_| item())?;
        }
        Ok(())
    }
}

impl Serialize for Datum<'_, '_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let part = |schema| Datum { schema, ..*self };
        match self.types.resolve(self.schema) {
            Schema::Null => out.serialize_unit(),
            Schema::Boolean => out.serialize_bool(self.read(AvroInput::boolean)?),
            Schema::Int => out.serialize_i32(self.read(AvroInput::int)?),
            Schema::Long => out.serialize_i64(self.read(AvroInput::long)?),
            Schema::Float => match f32::from_le_bytes(self.read(AvroInput::array)?) {
                number if number.is_finite() => out.serialize_f32(number),
                number => out.serialize_str(not_finite(number.into())),
            },
            Schema::Double => match f64::from_le_bytes(self.read(AvroInput::array)?) {
                number if number.is_finite() => out.serialize_f64(number),
                number => out.serialize_str(not_finite(number)),
            },
            Schema::String => out.serialize_str(self.read(AvroInput::string)?),
            Schema::Enum(symbols) => {
                out.serialize_str(self.read(|input| input.one_of(&symbols.symbols))?)
            }
            schema @ (Schema::Bytes | Schema::Decimal(_)) => {
                Bytes(self.read(AvroInput::bytes)?, schema).serialize(out)
            }
            schema @ Schema::Fixed(fixed) => {
                Bytes(self.read(|input| input.take(fixed.size))?, schema).serialize(out)
            }
            Schema::Array(array) => {
                let mut items = out.serialize_seq(None)?;
                self.each_item(|| items.serialize_element(&part(&array.items)))?;
                items.end()
            }
            Schema::Map(map) => {
                let mut entries = out.serialize_map(None)?;
                self.each_item(|| {
                    entries.serialize_entry(self.read(AvroInput::string)?, &part(&map.types))
                })?;
                entries.end()
            }
            Schema::Record(record) => {
                let fields = record.fields.iter();
                out.collect_map(fields.map(|field| (&field.name, part(&field.schema))))
            }
            Schema::Union(union) => {
                let branch = self.read(|input| input.one_of(union.variants()))?;
                if names_branches(union) && !matches!(branch, Schema::Null) {
                    out.collect_map([(type_name(branch), part(branch))])
                } else {
                    part(branch).serialize(out)
                }
            }
            schema => Err(Error::custom(format!("{} is not supported", type_name(schema)))),
        }
    }
}

/// A value of `bytes` or `fixed`, with its type.
struct Bytes<'a>(&'a [u8], &'a Schema);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Bytes(bytes, schema) = *self;
        match DecimalDigits::of(schema) {
            Some(digits) => out.serialize_str(&digits.format(bytes)),
            None => out.serialize_bytes(bytes),
        }
    }
}

fn not_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}
