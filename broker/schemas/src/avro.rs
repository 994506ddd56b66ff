//! Decodes Avro's binary encoding. A union shows only its value. A decimal shows its digits, and
//! other logical types show what they are stored as.
//!
//! No library fits: `apache-avro` makes the build much longer, and `serde_avro_fast` has a
//! dependency under the LGPL.

use std::cell::Cell;
use std::collections::HashMap;

use prost_reflect::prost::encoding::decode_varint;
use serde::ser::{Error, SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::error::{DataError, SchemaError};
use crate::json;

const TOO_SHORT: &str = "the data ends too early";

enum Type {
    Null,
    Boolean,
    /// `int` and `long` have the same encoding.
    Long,
    Float,
    Double,
    Text,
    /// `bytes`, or `fixed` with its size. A decimal has a scale.
    Bytes {
        size: Option<u64>,
        scale: Option<u64>,
    },
    Enum(Vec<Value>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<(String, Type)>),
    /// The record, enum or fixed type with this full name.
    Named(String),
}

/// The named types, by their full names.
#[derive(Default)]
struct Names(HashMap<String, Type>);

/// A schema with all the types that it refers to.
pub(crate) struct Avro {
    root: Type,
    names: Names,
}

impl Avro {
    /// Parses a schema. `referenced` are the schemas of the named types that it uses.
    pub fn parse(text: &str, referenced: &[&str]) -> Result<Avro, SchemaError> {
        let mut names = Names::default();
        let mut parse = |text: &str| {
            let schema = serde_json::from_str(text)?;
            names.parse(&schema, "").ok_or(SchemaError::NotAvro)
        };
        referenced.iter().try_for_each(|text| parse(text).map(drop))?;
        Ok(Avro { root: parse(text)?, names })
    }

    /// The JSON of one datum.
    pub fn decode(&self, data: &[u8]) -> Result<String, DataError> {
        let rest = Cell::new(data);
        let json = json::write(&Datum { of: &self.root, names: &self.names, rest: &rest })?;
        match rest.get().len() {
            0 => Ok(json),
            left => Err(DataError::LeftOver(left)),
        }
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').into()
    } else {
        format!("{namespace}.{name}")
    }
}

impl Names {
    /// Reads a schema that lies in `namespace`, and notes the types that it defines.
    fn parse(&mut self, schema: &Value, namespace: &str) -> Option<Type> {
        if let Some(branches) = schema.as_array() {
            let branches = branches.iter().map(|it| self.parse(it, namespace));
            return branches.collect::<Option<_>>().map(Type::Union);
        } else if schema["type"].is_object() || schema["type"].is_array() {
            return self.parse(&schema["type"], namespace);
        }
        let is_decimal = schema["logicalType"] == "decimal";
        let scale = is_decimal.then(|| schema["scale"].as_u64().unwrap_or(0));
        Some(match schema.as_str().or(schema["type"].as_str())? {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" | "long" => Type::Long,
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::Text,
            "bytes" => Type::Bytes { size: None, scale },
            "array" => Type::Array(self.parse(&schema["items"], namespace)?.into()),
            "map" => Type::Map(self.parse(&schema["values"], namespace)?.into()),
            kind @ ("record" | "error" | "enum" | "fixed") if schema.is_object() => {
                let own = schema["namespace"].as_str().unwrap_or(namespace);
                let name = full_name(schema["name"].as_str()?, own);
                let defined = match kind {
                    "enum" => Type::Enum(schema["symbols"].as_array()?.clone()),
                    "fixed" => Type::Bytes { size: Some(schema["size"].as_u64()?), scale },
                    _ => self.record(schema, name.rsplit_once('.').map_or("", |it| it.0))?,
                };
                self.0.insert(name.clone(), defined);
                Type::Named(name)
            }
            name => Type::Named(full_name(name, namespace)),
        })
    }

    fn record(&mut self, schema: &Value, namespace: &str) -> Option<Type> {
        let fields = schema["fields"].as_array()?.iter().map(|field| {
            Some((field["name"].as_str()?.into(), self.parse(&field["type"], namespace)?))
        });
        fields.collect::<Option<_>>().map(Type::Record)
    }

    /// Like Java, this also looks for a name outside of all namespaces.
    fn get(&self, name: &str) -> Option<&Type> {
        self.0.get(name).or_else(|| self.0.get(name.rsplit('.').next()?))
    }
}

/// The next value in `rest`. Serializing it reads it.
#[derive(Clone, Copy)]
struct Datum<'a, 'data> {
    of: &'a Type,
    names: &'a Names,
    rest: &'a Cell<&'data [u8]>,
}

impl<'data> Datum<'_, 'data> {
    fn long<E: Error>(&self) -> Result<i64, E> {
        let mut rest = self.rest.get();
        let zigzag = decode_varint(&mut rest).map_err(|_| E::custom("a number is malformed"))?;
        self.rest.set(rest);
        Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    /// Reads `size` bytes, or else a length and that many bytes.
    fn bytes<E: Error>(&self, size: Option<u64>) -> Result<&'data [u8], E> {
        let size = size.map_or_else(|| self.long().map(|it| it as u64), Ok)?;
        let split = self.rest.get().split_at_checked(size as usize);
        let (bytes, rest) = split.ok_or_else(|| E::custom(TOO_SHORT))?;
        self.rest.set(rest);
        Ok(bytes)
    }

    fn array<const N: usize, E: Error>(&self) -> Result<[u8; N], E> {
        self.bytes(Some(N as u64))?.try_into().map_err(E::custom)
    }

    /// Reads an index, and returns that item.
    fn choose<'a, T, E: Error>(&self, items: &'a [T]) -> Result<&'a T, E> {
        items.get(self.long()? as usize).ok_or_else(|| E::custom("an index is out of range"))
    }

    /// Calls `item` for each item of an array or a map. They come in blocks, each with its count.
    fn items<E: Error>(&self, mut item: impl FnMut() -> Result<(), E>) -> Result<(), E> {
        loop {
            let count = self.long()?;
            match count.signum() {
                0 => return Ok(()),
                // A negative count is followed by the block's size in bytes.
                -1 => _ = self.long()?,
                _ => {}
            }
            (0..count.unsigned_abs()).try_for_each(|_| item())?;
        }
    }
}

impl Serialize for Datum<'_, '_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let part = |of| Datum { of, ..*self };
        match self.of {
            Type::Null => out.serialize_unit(),
            Type::Boolean => match self.array()? {
                [byte @ (0 | 1)] => out.serialize_bool(byte == 1),
                _ => Err(Error::custom("a boolean is neither 0 nor 1")),
            },
            Type::Long => out.serialize_i64(self.long()?),
            Type::Float => out.serialize_f32(f32::from_le_bytes(self.array()?)),
            Type::Double => out.serialize_f64(f64::from_le_bytes(self.array()?)),
            Type::Text => {
                out.serialize_str(str::from_utf8(self.bytes(None)?).map_err(Error::custom)?)
            }
            Type::Bytes { size, scale } => {
                let bytes = self.bytes(*size)?;
                match scale.and_then(|scale| decimal(bytes, scale)) {
                    Some(digits) => out.serialize_str(&digits),
                    None => out.serialize_bytes(bytes),
                }
            }
            Type::Enum(symbols) => self.choose(symbols)?.serialize(out),
            Type::Union(branches) => part(self.choose(branches)?).serialize(out),
            Type::Array(item) => {
                let mut array = out.serialize_seq(None)?;
                self.items(|| array.serialize_element(&part(item)))?;
                array.end()
            }
            Type::Map(value) => {
                let mut map = out.serialize_map(None)?;
                self.items(|| map.serialize_entry(&part(&Type::Text), &part(value)))?;
                map.end()
            }
            Type::Record(fields) => {
                out.collect_map(fields.iter().map(|(name, of)| (name, part(of))))
            }
            Type::Named(name) => match self.names.get(name) {
                Some(of) => part(of).serialize(out),
                None => Err(Error::custom(format!("the type {name} is not defined"))),
            },
        }
    }
}

/// The digits of a signed number in big endian, with `scale` of them after the point. It is `None`
/// for a number of more than 128 bits.
fn decimal(bytes: &[u8], scale: u64) -> Option<String> {
    let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= 16 && scale <= 38)?;
    let number = rest.iter().fold(i128::from(*first as i8), |sum, it| sum << 8 | i128::from(*it));
    let sign = if number < 0 { "-" } else { "" };
    let scale = scale as usize;
    let digits = format!("{:01$}", number.unsigned_abs(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    Some(format!("{sign}{whole}.{fraction}").trim_end_matches('.').into())
}
