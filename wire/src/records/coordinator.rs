//! How the records of the coordinators' topics are framed, and the macro that declares them.
//!
//! ```text
//! key    | i16 type    | message in version 0, never flexible |
//! value  | i16 version | message |                              null: the key is gone
//! ```
//!
//! Invariants: a record of a type that this build does not know is kept as raw bytes, so the
//! records of other group types are not lost. A value version that this build does not know is
//! [`DecodeError::Unknown`], never a guess. As in Kafka, bytes after a message are ignored.

use crate::codec::{DecodeError, Reader, Result};
use crate::message::Message;

/// The version in which every key is encoded. The number before a key is its type, not a version.
pub(super) const KEY_VERSION: i16 = 0;

/// Reads a value: its version, then the message.
pub(super) fn read_value<M: Message>(kind: i16, version_max: i16, value: &[u8]) -> Result<M> {
    let mut input = Reader::new(value);
    let version = input.i16()?;
    if !(0..=version_max).contains(&version) {
        return Err(DecodeError::Unknown { key: kind as u32, version });
    }
    M::read_from(version, &mut input)
}

/// Declares an enum of records. Each row gives the type number, the variant's name, its key and
/// value types, the readable value versions, and the version to write.
macro_rules! coordinator_records {
    (
        $(#[$doc:meta])*
        $name:ident {$(
            $(#[$variant_doc:meta])*
            $kind:literal $variant:ident($key:ident, $value:ident) 0-$max:literal,
                written $version:expr;
        )*}
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name {
            $(
                $(#[$variant_doc])*
                $variant {
                    /// The record's key, which identifies what the record describes.
                    key: $key,
                    /// The new state for the key. `None` is a tombstone, which deletes the key.
                    value: Option<$value>,
                },
            )*
            /// A record of a type that this build does not know.
            Unknown {
                /// The record's key.
                key: Vec<u8>,
                /// The record's value.
                value: Option<Vec<u8>>,
            },
        }

        impl $name {
            /// Every type: its number, its name, its value's last version.
            pub const TYPES: &[(i16, &str, i16)] = &[$(($kind, stringify!($variant), $max)),*];

            /// Reads a record. Fails if the key or value is malformed for its type, or if the value
            /// has a version that this build does not know.
            pub fn decode(key: &[u8], value: Option<&[u8]>) -> $crate::codec::Result<$name> {
                use $crate::message::Message as _;
                use $crate::records::coordinator::{KEY_VERSION, read_value};
                let mut input = $crate::codec::Reader::new(key);
                match input.i16()? {
                    $($kind => {
                        let key = $key::read_from(KEY_VERSION, &mut input)?;
                        let value = value.map(|bytes| read_value::<$value>($kind, $max, bytes));
                        Ok($name::$variant { key, value: value.transpose()? })
                    })*
                    _ => Ok($name::Unknown { key: key.to_vec(), value: value.map(<[u8]>::to_vec) }),
                }
            }

            /// The record's `key` and `value`, after its `type` if that is known.
            pub fn describe(&self) -> $crate::value::Fields<'_> {
                use $crate::message::Wire;
                match self {
                    $($name::$variant { key, value } => vec![
                        ("type", stringify!($variant).into()),
                        ("key", key.describe()),
                        ("value", value.as_ref().map(Wire::describe).into()),
                    ],)*
                    $name::Unknown { key, value } => {
                        vec![("key", key.describe()), ("value", value.describe())]
                    }
                }
            }

            /// Appends the record's key and value, in the version that Kafka 4.3 writes. Returns
            /// false for a tombstone, which has no value.
            pub fn encode(&self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
                use $crate::codec::Writer as _;
                use $crate::records::coordinator::KEY_VERSION;
                match self {
                    $($name::$variant { key: subject, value: content } => {
                        key.put_i16($kind);
                        subject.encode(KEY_VERSION, key);
                        let Some(content) = content else { return false };
                        let version: fn(&$value) -> i16 = $version;
                        value.put_i16(version(content));
                        content.encode(version(content), value);
                        true
                    })*
                    $name::Unknown { key: subject, value: content } => {
                        key.put(subject);
                        value.put(content.as_deref().unwrap_or_default());
                        content.is_some()
                    }
                }
            }
        }
    };
}

pub(super) use coordinator_records;
