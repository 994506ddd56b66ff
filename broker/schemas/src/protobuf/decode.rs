//! Writes Protobuf's binary encoding as JSON. Values stay slices of the data until they are
//! written, so the limits of the JSON also bound the depth of the recursion.
//!
//! The encoding allows a field in any place, and more than once. Then the last scalar counts,
//! messages are merged, and lists are joined.

use indexmap::IndexMap;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, key_len, skip_field,
};
use prost_reflect::prost::{DecodeError, Message};
use prost_reflect::{DynamicMessage, Kind, SerializeOptions};
use serde::ser::{Error, SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};

use super::layout::{Cardinality, FieldLayout, JsonForm, Layouts, MessageLayout};
use crate::format::{InvalidInput, invalid};
use crate::json;

/// The options with which the library writes the well-known types.
pub(super) const LIBRARY_OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(false)
    .skip_default_fields(false);

/// Appends the JSON of `data` to `out`.
pub(super) fn to_json(
    layouts: &Layouts,
    layout: &MessageLayout,
    data: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), InvalidInput> {
    let parts = [Encoded { field: 0, wire_type: WireType::LengthDelimited, bytes: data }];
    let message = SplitMessage::read(layouts, layout, &parts)?;
    if let Some(number) = message.unknown_number {
        return Err(invalid!("the schema has no field with the number {number}"));
    }
    Ok(json::append(out, &message)?)
}

impl From<DecodeError> for InvalidInput {
    fn from(error: DecodeError) -> InvalidInput {
        // The text begins with the path of every enclosing field, and ends with the cause.
        InvalidInput::new(error.to_string().rsplit(": ").next().unwrap_or_default())
    }
}

fn to_serde<E: Error>(error: impl Into<InvalidInput>) -> E {
    E::custom(error.into())
}

/// One occurrence of a field in the data.
#[derive(Clone, Copy)]
struct Encoded<'a> {
    /// The index in [`MessageLayout::fields`].
    field: usize,
    wire_type: WireType,
    /// The value without its key, its length, or the key that ends a group.
    bytes: &'a [u8],
}

/// Takes the value of field `number` off the front of `data`.
fn take_value<'a>(
    data: &mut &'a [u8],
    number: u32,
    wire_type: WireType,
) -> Result<&'a [u8], DecodeError> {
    let start = *data;
    skip_field(wire_type, number, data, DecodeContext::default())?;
    let mut value = &start[..start.len() - data.len()];
    match wire_type {
        WireType::LengthDelimited => _ = decode_varint(&mut value)?,
        WireType::StartGroup => value = &value[..value.len() - key_len(number)],
        _ => {}
    }
    Ok(value)
}

/// Whether an occurrence of `field` with this wire type holds several numbers.
fn is_packed(field: &FieldLayout, wire_type: WireType) -> bool {
    let is_number = !matches!(field.wire_type, WireType::LengthDelimited | WireType::StartGroup);
    is_number && field.cardinality == Cardinality::List && wire_type == WireType::LengthDelimited
}

/// A message whose fields have been found, but not decoded.
struct SplitMessage<'a> {
    layouts: &'a Layouts,
    layout: &'a MessageLayout,
    /// The occurrences of the message itself.
    parts: &'a [Encoded<'a>],
    /// Sorted by field, and in the order of the data within a field.
    values: Vec<Encoded<'a>>,
    /// The first field that the schema lacks.
    unknown_number: Option<u32>,
}

impl<'a> SplitMessage<'a> {
    fn read(
        layouts: &'a Layouts,
        layout: &'a MessageLayout,
        parts: &'a [Encoded<'a>],
    ) -> Result<SplitMessage<'a>, InvalidInput> {
        /// Most messages then need one allocation.
        const USUAL_VALUE_COUNT: usize = 16;
        let mut values = Vec::with_capacity(USUAL_VALUE_COUNT);
        let mut unknown_number = None;
        for part in parts {
            let mut data = part.bytes;
            while !data.is_empty() {
                let (number, wire_type) = decode_key(&mut data)?;
                let bytes = take_value(&mut data, number, wire_type)?;
                let Ok(field) = layout.fields.binary_search_by_key(&number, |field| field.number)
                else {
                    unknown_number.get_or_insert(number);
                    continue;
                };
                let declared = &layout.fields[field];
                if wire_type != declared.wire_type && !is_packed(declared, wire_type) {
                    return Err(invalid!("the field {} has another type", declared.name));
                }
                values.push(Encoded { field, wire_type, bytes });
            }
        }
        if layout.oneof_count > 0 {
            drop_replaced_choices(layout, &mut values);
        }
        values.sort_by_key(|value| value.field);
        Ok(SplitMessage { layouts, layout, parts, values, unknown_number })
    }

    /// Every field of the type, with its occurrences.
    fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        let mut rest = &self.values[..];
        self.layout.fields.iter().enumerate().map(move |(index, layout)| {
            let count = rest.iter().take_while(|value| value.field == index).count();
            let values = rest.split_off(..count).expect("the values were counted");
            Field { layouts: self.layouts, layout, values }
        })
    }

    /// The key and the value of a map's entry.
    fn key_and_value(&self) -> Result<(Field<'_>, Field<'_>), InvalidInput> {
        let mut fields = self.fields();
        match (fields.next(), fields.next()) {
            (Some(key), Some(value)) if key.layout.message.is_none() => Ok((key, value)),
            _ => Err(invalid!("a map's entry needs a scalar key and a value")),
        }
    }
}

/// In a `oneof`, each field replaces what the other fields have set before it.
fn drop_replaced_choices(layout: &MessageLayout, values: &mut Vec<Encoded<'_>>) {
    // For each `oneof`, the position since which only one of its fields has occurred.
    let mut chosen_at: Vec<Option<usize>> = vec![None; layout.oneof_count];
    for (position, value) in values.iter().enumerate() {
        if let Some(oneof) = layout.fields[value.field].oneof
            && chosen_at[oneof].is_none_or(|chosen| values[chosen].field != value.field)
        {
            chosen_at[oneof] = Some(position);
        }
    }
    let mut positions = 0..;
    values.retain(|value| {
        let position = positions.next();
        layout.fields[value.field].oneof.is_none_or(|oneof| position >= chosen_at[oneof])
    });
}

impl Serialize for SplitMessage<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.layout.form {
            JsonForm::Object => {
                let mut object = out.serialize_map(None)?;
                for field in self.fields() {
                    if field.layout.shows_default || !field.values.is_empty() {
                        object.serialize_entry(&field.layout.name, &field)?;
                    }
                }
                object.end()
            }
            JsonForm::Wrapper => self.fields().next().serialize(out),
            JsonForm::WellKnown => {
                let mut message = DynamicMessage::new(self.layout.descriptor.clone());
                for part in self.parts {
                    message.merge(part.bytes).map_err(to_serde)?;
                }
                message.serialize_with_options(out, &LIBRARY_OPTIONS)
            }
        }
    }
}

/// A field with all of its occurrences.
#[derive(Clone, Copy)]
struct Field<'a> {
    layouts: &'a Layouts,
    layout: &'a FieldLayout,
    values: &'a [Encoded<'a>],
}

impl Field<'_> {
    fn write_list<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut list = out.serialize_seq(None)?;
        for value in self.values {
            if !is_packed(self.layout, value.wire_type) {
                list.serialize_element(&Item(Field { values: &[*value], ..*self }))?;
                continue;
            }
            let mut data = value.bytes;
            while !data.is_empty() {
                let FieldLayout { number, wire_type, .. } = *self.layout;
                let bytes = take_value(&mut data, number, wire_type).map_err(to_serde)?;
                let values = &[Encoded { bytes, ..*value }];
                list.serialize_element(&Item(Field { values, ..*self }))?;
            }
        }
        list.end()
    }

    fn write_map<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let entry_layout = &self.layouts.messages[self.layout.message.expect("a map has entries")];
        let read = |parts| SplitMessage::read(self.layouts, entry_layout, parts);
        let mut last_entries = IndexMap::new();
        for parts in self.values.chunks(1) {
            let entry = read(parts).map_err(to_serde)?;
            let (key, _) = entry.key_and_value().map_err(to_serde)?;
            // One key has several encodings, but only one text.
            let text = serde_json::to_vec(&key).map_err(to_serde)?;
            last_entries.insert(Box::<[u8]>::from(&text[..]), parts);
        }
        let mut object = out.serialize_map(None)?;
        for parts in last_entries.into_values() {
            // It is split again, because all split entries together would take much memory.
            let entry = read(parts).map_err(to_serde)?;
            let (key, value) = entry.key_and_value().map_err(to_serde)?;
            object.serialize_entry(&key, &value)?;
        }
        object.end()
    }
}

impl Serialize for Field<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.layout.cardinality {
            Cardinality::Single => Item(*self).serialize(out),
            Cardinality::List => self.write_list(out),
            Cardinality::Map => self.write_map(out),
        }
    }
}

/// The one value that the occurrences of a field amount to.
struct Item<'a>(Field<'a>);

impl Serialize for Item<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Field { layouts, layout, values } = self.0;
        if let Some(index) = layout.message {
            let message = SplitMessage::read(layouts, &layouts.messages[index], values);
            return message.map_err(to_serde)?.serialize(out);
        }
        let bytes = values.last().map_or(&[][..], |value| value.bytes);
        let bits = match layout.wire_type {
            WireType::Varint if !bytes.is_empty() => {
                decode_varint(&mut &*bytes).map_err(to_serde)?
            }
            WireType::ThirtyTwoBit | WireType::SixtyFourBit => {
                bytes.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte))
            }
            _ => 0,
        };
        match &layout.kind {
            Kind::Bool => out.serialize_bool(bits != 0),
            Kind::Int32 | Kind::Sfixed32 => out.serialize_i32(bits as i32),
            Kind::Int64 | Kind::Sfixed64 => out.serialize_i64(bits as i64),
            Kind::Uint32 | Kind::Fixed32 => out.serialize_u32(bits as u32),
            Kind::Uint64 | Kind::Fixed64 => out.serialize_u64(bits),
            Kind::Sint32 => out.serialize_i64(from_zigzag(u64::from(bits as u32))),
            Kind::Sint64 => out.serialize_i64(from_zigzag(bits)),
            Kind::Float => match f32::from_bits(bits as u32) {
                number if number.is_finite() => out.serialize_f32(number),
                number => out.serialize_str(name_of_non_finite(number.into())),
            },
            Kind::Double => match f64::from_bits(bits) {
                number if number.is_finite() => out.serialize_f64(number),
                number => out.serialize_str(name_of_non_finite(number)),
            },
            Kind::String => out.serialize_str(str::from_utf8(bytes).map_err(Error::custom)?),
            Kind::Bytes => out.serialize_bytes(bytes),
            Kind::Enum(_) if layout.has_null_value => out.serialize_none(),
            Kind::Enum(kind) if values.is_empty() => out.serialize_str(kind.default_value().name()),
            Kind::Enum(kind) => match kind.get_value(bits as i32) {
                Some(value) => out.serialize_str(value.name()),
                None => out.serialize_i32(bits as i32),
            },
            Kind::Message(_) => unreachable!("a message type has a layout"),
        }
    }
}

fn from_zigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

/// JSON has no such numbers, so Protobuf's mapping makes them strings.
fn name_of_non_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}
