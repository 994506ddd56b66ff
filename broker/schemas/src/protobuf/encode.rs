//! Writes JSON in Protobuf's binary encoding while the JSON is parsed.
//!
//! Invariant: fields are written in the order of their numbers, as Java's serializer writes them.
//! The bytes of a key decide its partition, so they must not depend on the order of the JSON's
//! fields. A map's entries keep their order, as they do in Java.

use std::fmt;
use std::ops::Range;

use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;

use super::layout::{Cardinality, FieldLayout, JsonForm, Layouts, MessageLayout};
use super::scalar::ScalarWriter;
use crate::format::InvalidInput;

/// Appends the encoding of the JSON in `text` to `out`.
pub(super) fn from_json(
    layouts: &Layouts,
    layout: &MessageLayout,
    text: &str,
    out: &mut Vec<u8>,
) -> Result<(), InvalidInput> {
    let mut input = serde_json::Deserializer::from_str(text);
    MessageWriter { layouts, layout, out }.deserialize(&mut input)?;
    Ok(input.end()?)
}

/// Appends what `write` writes, with its length in front.
fn delimited<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    // Most lengths fit into one byte, and then nothing has to move.
    let at = out.len();
    out.push(0);
    let result = write(out);
    match out.len() - at - 1 {
        length @ ..0x80 => out[at] = length as u8,
        length => {
            let mut prefix = Vec::new();
            encode_varint(length as u64, &mut prefix);
            out.splice(at..=at, prefix);
        }
    }
    result
}

/// Writes the fields of a message.
struct MessageWriter<'a> {
    layouts: &'a Layouts,
    layout: &'a MessageLayout,
    out: &'a mut Vec<u8>,
}

/// A field that the JSON has set.
struct WrittenField {
    /// The index in [`MessageLayout::fields`].
    index: usize,
    /// Where the output has the field. It is empty for a default that needs no bytes.
    bytes: Range<usize>,
}

/// Most messages have so few fields that this needs no allocation.
type WrittenFields = SmallVec<WrittenField, 16>;

impl<'de> DeserializeSeed<'de> for MessageWriter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        match self.layout.form {
            JsonForm::Object => input.deserialize_map(self),
            JsonForm::Wrapper | JsonForm::WellKnown => {
                let message = DynamicMessage::deserialize(self.layout.descriptor.clone(), input)?;
                message.encode_raw(self.out);
                Ok(())
            }
        }
    }
}

impl<'de> Visitor<'de> for MessageWriter<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "an object of the type {}", self.layout.descriptor.full_name())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let MessageWriter { layouts, layout, out } = self;
        let mut written = WrittenFields::new();
        while let Some(index) = object.next_key_seed(FieldName(layout))? {
            let start = out.len();
            if object.next_value_seed(FieldWriter { layouts, field: &layout.fields[index], out })? {
                written.push(WrittenField { index, bytes: start..out.len() });
            }
        }
        if !written.is_sorted_by(|earlier, later| earlier.index < later.index) {
            sort_fields(&mut written, out);
        }
        check_fields(layout, &written).map_err(Error::custom)
    }
}

/// Puts the fields into the order of their numbers. Of a repeated name, the last value counts.
fn sort_fields(written: &mut WrittenFields, out: &mut Vec<u8>) {
    let start = written[0].bytes.start;
    let unsorted = out.split_off(start);
    written.reverse();
    written.sort_by_key(|field| field.index);
    written.dedup_by_key(|field| field.index);
    for WrittenField { bytes, .. } in written.iter() {
        out.extend_from_slice(&unsorted[bytes.start - start..bytes.end - start]);
    }
}

/// Refuses a message that consumers would refuse, or of which they would drop a field.
fn check_fields(layout: &MessageLayout, written: &[WrittenField]) -> Result<(), String> {
    let kind = layout.descriptor.full_name();
    for index in &layout.required {
        if written.binary_search_by_key(index, |field| field.index).is_err() {
            let name = &layout.fields[*index].name;
            return Err(format!("the required field {kind}.{name} is missing"));
        }
    }
    let mut chosen: Vec<Option<&str>> = vec![None; layout.oneof_count];
    for field in written {
        let FieldLayout { name, oneof, .. } = &layout.fields[field.index];
        if let Some(other) = oneof.and_then(|oneof| chosen[oneof].replace(name)) {
            return Err(format!("{kind} may have only one of the fields {other} and {name}"));
        }
    }
    Ok(())
}

/// Reads a field's name, and gives its index in [`MessageLayout::fields`].
struct FieldName<'a>(&'a MessageLayout);

impl<'de> DeserializeSeed<'de> for FieldName<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<usize, D::Error> {
        input.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName<'_> {
    type Value = usize;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a field's name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<usize, E> {
        let index = self.0.index_by_name.get(name).copied();
        let kind = &self.0.descriptor;
        index.ok_or_else(|| E::custom(format!("{} has no field {name:?}", kind.full_name())))
    }
}

/// Writes all occurrences of a field. The result is false if the JSON leaves the field unset.
struct FieldWriter<'a> {
    layouts: &'a Layouts,
    field: &'a FieldLayout,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for FieldWriter<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        if self.field.cardinality == Cardinality::Single && self.field.has_null_value {
            return self.visit_some(input);
        }
        input.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for FieldWriter<'_> {
    type Value = bool;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = if self.field.cardinality == Cardinality::Map { "an object" } else { "a list" };
        write!(out, "{form} for the field {}", self.field.name)
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        match self.field.cardinality {
            Cardinality::List => input.deserialize_seq(self),
            Cardinality::Map => input.deserialize_map(self),
            Cardinality::Single => {
                let FieldWriter { layouts, field, out } = self;
                let start = out.len();
                let value_start = ItemWriter { layouts, field, out }.deserialize(input)?;
                // Zero, false and an empty string have only zero bytes in every encoding.
                if field.omits_zero && out[value_start..].iter().all(|byte| *byte == 0) {
                    out.truncate(start);
                }
                Ok(true)
            }
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let FieldWriter { layouts, field, out } = self;
        if !field.is_packed {
            while list.next_element_seed(ItemWriter { layouts, field, out })?.is_some() {}
            return Ok(true);
        }
        let start = out.len();
        encode_key(field.number, WireType::LengthDelimited, out);
        let mut is_empty = true;
        delimited(out, |out| {
            while list.next_element_seed(ScalarWriter { field, out })?.is_some() {
                is_empty = false;
            }
            Ok(())
        })?;
        if is_empty {
            out.truncate(start);
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<bool, A::Error> {
        let FieldWriter { layouts, field, out } = self;
        let entry = &layouts.messages[field.message.expect("a map has entries")];
        let [key, value, ..] = &entry.fields[..] else {
            return Err(Error::custom("a map's entry needs a scalar key and a value"));
        };
        while let Some(name) = object.next_key::<String>()? {
            encode_key(field.number, WireType::LengthDelimited, out);
            delimited(out, |out| {
                encode_key(key.number, key.wire_type, out);
                ScalarWriter { field: key, out }.write_map_key(&name)?;
                object.next_value_seed(ItemWriter { layouts, field: value, out })
            })?;
        }
        Ok(true)
    }
}

/// Writes one occurrence of a field, with its key. The result is the position of its value.
struct ItemWriter<'a> {
    layouts: &'a Layouts,
    field: &'a FieldLayout,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for ItemWriter<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<usize, D::Error> {
        let ItemWriter { layouts, field, out } = self;
        encode_key(field.number, field.wire_type, out);
        let value_start = out.len();
        match field.message.map(|index| &layouts.messages[index]) {
            None => ScalarWriter { field, out }.deserialize(input)?,
            Some(layout) if field.wire_type == WireType::StartGroup => {
                MessageWriter { layouts, layout, out }.deserialize(input)?;
                encode_key(field.number, WireType::EndGroup, out);
            }
            Some(layout) => {
                delimited(out, |out| MessageWriter { layouts, layout, out }.deserialize(input))?;
            }
        }
        Ok(value_start)
    }
}
