//! Writes one JSON value as a scalar of Protobuf, without the field's key.
//!
//! Protobuf's JSON mapping allows several forms. Any number may be a string, an integer may have an
//! exponent, an enum's value may be its number, and Base64 may have either alphabet.

use std::fmt;

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::Kind;
use prost_reflect::prost::encoding::encode_varint;
use serde::de::{DeserializeSeed, Deserializer, Error, Unexpected, Visitor};

use super::layout::FieldLayout;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const BASE64_FOR_URLS: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Appends one value to `out`. A method that returns `None` has found that the value does not fit
/// the field.
pub(super) struct ScalarWriter<'a> {
    pub field: &'a FieldLayout,
    pub out: &'a mut Vec<u8>,
}

impl ScalarWriter<'_> {
    /// Writes the key of a map's entry, which is a string in JSON whatever its type.
    pub fn write_map_key<E: Error>(self, text: &str) -> Result<(), E> {
        match (&self.field.kind, text.parse()) {
            (Kind::Bool, Ok(value)) => self.visit_bool(value),
            _ => self.visit_str(text),
        }
    }

    fn integer(&mut self, number: i128) -> Option<()> {
        let out = &mut *self.out;
        let int32 = i32::try_from(number).ok();
        let int64 = i64::try_from(number).ok();
        let uint32 = u32::try_from(number).ok();
        let uint64 = u64::try_from(number).ok();
        match self.field.kind {
            // A negative number has 64 bits in the data, even if its field has 32.
            Kind::Int32 | Kind::Enum(_) => encode_varint(i64::from(int32?) as u64, out),
            Kind::Int64 => encode_varint(int64? as u64, out),
            Kind::Uint32 => encode_varint(uint32?.into(), out),
            Kind::Uint64 => encode_varint(uint64?, out),
            Kind::Sint32 => encode_varint(to_zigzag(int32?.into()), out),
            Kind::Sint64 => encode_varint(to_zigzag(int64?), out),
            Kind::Fixed32 => out.extend(uint32?.to_le_bytes()),
            Kind::Fixed64 => out.extend(uint64?.to_le_bytes()),
            Kind::Sfixed32 => out.extend(int32?.to_le_bytes()),
            Kind::Sfixed64 => out.extend(int64?.to_le_bytes()),
            Kind::Float => out.extend((number as f32).to_le_bytes()),
            Kind::Double => out.extend((number as f64).to_le_bytes()),
            Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => return None,
        }
        Some(())
    }

    fn float(&mut self, number: f64) -> Option<()> {
        match self.field.kind {
            Kind::Double => self.out.extend(number.to_le_bytes()),
            Kind::Float if (number as f32).is_finite() || !number.is_finite() => {
                self.out.extend((number as f32).to_le_bytes());
            }
            Kind::Float => return None,
            // The parser rounds the integers just below the smallest `int64` to that number.
            _ if number.fract() == 0.0 && number > i64::MIN as f64 => {
                self.integer(number as i128)?
            }
            _ => return None,
        }
        Some(())
    }

    fn text(&mut self, text: &str) -> Option<()> {
        match &self.field.kind {
            Kind::String => self.bytes(text.as_bytes()),
            Kind::Bytes => {
                let bytes = BASE64.decode(text).or_else(|_| BASE64_FOR_URLS.decode(text));
                self.bytes(&bytes.ok()?);
            }
            Kind::Enum(kind) => self.integer(kind.get_value_by_name(text)?.number().into())?,
            Kind::Float | Kind::Double => {
                let number: f64 = text.parse().ok()?;
                // The parser turns digits beyond the range into an infinity.
                let has_digits = text.contains(|letter: char| letter.is_ascii_digit());
                if number.is_infinite() && has_digits {
                    return None;
                }
                self.float(number)?;
            }
            _ => self.integer(text.parse().ok()?)?,
        }
        Some(())
    }

    fn bytes(&mut self, bytes: &[u8]) {
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend_from_slice(bytes);
    }
}

fn to_zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

impl<'de> DeserializeSeed<'de> for ScalarWriter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl Visitor<'_> for ScalarWriter<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FieldLayout { kind, name, .. } = self.field;
        write!(out, "a value of the type {kind:?} for the field {name}")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if !self.field.has_null_value {
            return Err(E::invalid_type(Unexpected::Unit, &self));
        }
        self.visit_u64(0)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        if !matches!(self.field.kind, Kind::Bool) {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        }
        self.out.push(value.into());
        Ok(())
    }

    fn visit_i64<E: Error>(mut self, number: i64) -> Result<(), E> {
        let written = self.integer(number.into());
        written.ok_or_else(|| E::invalid_value(Unexpected::Signed(number), &self))
    }

    fn visit_u64<E: Error>(mut self, number: u64) -> Result<(), E> {
        let written = self.integer(number.into());
        written.ok_or_else(|| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_f64<E: Error>(mut self, number: f64) -> Result<(), E> {
        self.float(number).ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<(), E> {
        self.text(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}
