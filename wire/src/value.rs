//! Any message as a tree of named fields, for tools that print it.

use std::borrow::Cow;

use crate::uuid::Uuid;

/// The fields of a struct, in their declared order.
pub type Fields<'a> = Vec<(&'static str, Value<'a>)>;

/// A message, or one of its fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// A nullable field without a value.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer of any width.
    Integer(i128),
    /// A floating-point number.
    Float(f64),
    /// A string, an id, or the name of an error code.
    Text(Cow<'a, str>),
    /// Opaque bytes.
    Bytes(&'a [u8]),
    /// An array.
    List(Vec<Value<'a>>),
    /// A struct.
    Struct(Fields<'a>),
}

macro_rules! from {
    ($($variant:ident: $($kind:ty),*;)*) => {$($(
        impl<'a> From<$kind> for Value<'a> {
            fn from(value: $kind) -> Value<'a> {
                Value::$variant(value.into())
            }
        }
    )*)*};
}

from! {
    Bool: bool;
    Integer: i8, i16, u16, i32, u32, i64, u64;
    Float: f64;
    Text: &'a str, String;
    Bytes: &'a [u8];
}

impl From<Uuid> for Value<'_> {
    fn from(id: Uuid) -> Self {
        id.to_string().into()
    }
}

impl<'a, T: Into<Value<'a>>> From<Option<T>> for Value<'a> {
    fn from(value: Option<T>) -> Value<'a> {
        value.map_or(Value::Null, Into::into)
    }
}
