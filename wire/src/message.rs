//! The `messages!` macro. A message is declared once as a table of fields, from which its encoder
//! and decoder are generated.
//!
//! ```text
//! messages! {
//!     /// What it is.
//!     ExampleRequest, flexible 3 {
//!         /// What it means.
//!         name: Option<String> => 0+, null 2+;             versions 0 and later, null from 2 on
//!         old: i32 => 0-2, default -1;                     versions 0 to 2
//!         extra: i64 => 4+ ignorable, tag 0, default -1;   a tagged field of versions 4 and later
//!     }
//! }
//! ```
//!
//! Fields are listed in wire order, and tagged fields in ascending tag order. The macro generates a
//! struct with these fields, a `Default` with the declared defaults, [`Wire`] to encode and decode
//! it, and [`Message`] to use it as a whole body.
//!
//! Invariants: a field that a version lacks is not written, and is read as its default. If such a
//! field is not `ignorable` and differs from its default, Kafka treats that as an error, and
//! [`Wire::fits`] is false. A caller that must not lose the field checks that first. A tagged field
//! is written only when it differs from its default, but see [`Wire::IS_ALWAYS_TAGGED`]. `None` is
//! written as empty in a version that does not allow null.

use std::borrow::Cow;

use compact_str::CompactString;

use crate::codec::{DecodeError, Reader, Result, Writer};
use crate::error::ErrorCode;
use crate::uuid::Uuid;
use crate::value::Value;

/// How one field is written in one version.
#[derive(Clone, Copy, Debug)]
pub struct FieldEncoding {
    /// The message's version.
    pub version: i16,
    /// Whether the version uses compact lengths and tagged fields.
    pub flexible: bool,
    /// Whether the field may be null in this version.
    pub nullable: bool,
}

/// A type that can be a field of a message, or an element of an array.
pub trait Wire: Sized {
    /// Whether a tagged field of this type is written even if it has its default value.
    const IS_ALWAYS_TAGGED: bool = false;

    /// Appends the value to `out`.
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>);

    /// Reads a value.
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self>;

    /// Reads past a value without building it. It has the errors of [`Wire::decode`], and counts as
    /// much against the reader's limits.
    fn skip(form: FieldEncoding, input: &mut Reader<'_>) -> Result<()> {
        input.is_skipping = true;
        let result = Self::decode(form, input).map(drop);
        input.is_skipping = false;
        result
    }

    /// The value as a tree of named fields, for printing.
    fn describe(&self) -> Value<'_>;

    /// False if encoding in `version` would drop a non-default field that is not `ignorable`.
    fn fits(&self, version: i16) -> bool {
        let _ = version;
        true
    }

    /// Calls `tell` with each error code in the value, except for `ErrorCode::None`.
    fn visit_errors(&self, tell: &mut dyn FnMut(ErrorCode)) {
        let _ = tell;
    }
}

/// A field type that has an encoding for null.
pub trait Nullable: Wire {
    /// Whether a tagged field of this type is written even if it is null.
    const IS_NULL_TAGGED: bool = false;
    /// Appends null to `out`.
    fn encode_null(form: FieldEncoding, out: &mut Vec<u8>);
    /// Reads a value or null.
    fn decode_or_null(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Option<Self>>;
    /// Appends a non-null value in a nullable field.
    fn encode_some(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        self.encode(form, out);
    }
}

/// The complete body of a request, a response or a record.
pub trait Message: Wire + Default {
    /// The first version with compact lengths and tagged fields.
    const FLEXIBLE_FROM: i16;

    /// How the body is written in `version`.
    fn form(version: i16) -> FieldEncoding {
        FieldEncoding { version, flexible: version >= Self::FLEXIBLE_FROM, nullable: false }
    }

    /// Appends the body to `out`, encoded in `version`.
    fn write(&self, version: i16, out: &mut Vec<u8>) {
        self.encode(Self::form(version), out);
    }

    /// Reads a body that the bytes begin with. Bytes after it are ignored, as Kafka ignores them.
    fn read(version: i16, bytes: &[u8]) -> Result<Self> {
        Self::read_from(version, &mut Reader::new(bytes))
    }

    /// Like [`Message::read`], for a sender that is not trusted. The body may have at most
    /// `elements_max` array elements, which bounds the memory of the result.
    fn read_at_most(version: i16, bytes: &[u8], elements_max: usize) -> Result<Self> {
        Self::read_from(version, &mut Reader::limited(bytes, elements_max))
    }

    /// Reads a body and leaves what follows it.
    fn read_from(version: i16, input: &mut Reader<'_>) -> Result<Self> {
        Self::decode(Self::form(version), input)
    }

    /// All error codes in the message, including repeats. Empty if nothing failed.
    fn errors(&self) -> Vec<ErrorCode> {
        let mut errors = Vec::new();
        self.visit_errors(&mut |code| errors.push(code));
        errors
    }
}

// The codecs of single fields are not inlined. Thousands of fields use them, and the data path has
// codecs of its own.
macro_rules! wire_fixed {
    ($($kind:ty: $put:ident $get:ident;)*) => {$(
        impl Wire for $kind {
            #[inline(never)]
            fn encode(&self, _form: FieldEncoding, out: &mut Vec<u8>) {
                out.$put(*self);
            }
            #[inline(never)]
            fn decode(_form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
                input.$get()
            }
            fn describe(&self) -> Value<'_> {
                Value::from(*self)
            }
        }
    )*};
}

wire_fixed! {
    bool: put_bool bool;
    i8: put_i8 i8;
    i16: put_i16 i16;
    u16: put_u16 u16;
    i32: put_i32 i32;
    i64: put_i64 i64;
    f64: put_f64 f64;
    Uuid: put_uuid uuid;
}

impl Wire for ErrorCode {
    fn describe(&self) -> Value<'_> {
        self.name().into()
    }
    #[inline(never)]
    fn encode(&self, _form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_i16(self.code());
    }
    #[inline(never)]
    fn decode(_form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        Ok(ErrorCode::from_code(input.i16()?))
    }
    fn visit_errors(&self, tell: &mut dyn FnMut(ErrorCode)) {
        if !self.is_none() {
            tell(*self);
        }
    }
}

impl Wire for String {
    fn describe(&self) -> Value<'_> {
        self.as_str().into()
    }
    #[inline(never)]
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_string(form.flexible, Some(self));
    }
    #[inline(never)]
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        Self::decode_or_null(form, input)?.ok_or(DecodeError::Null)
    }
}

/// A string in a list that can have thousands of entries. It needs no allocation if it has up to 24
/// bytes, or is a constant.
impl Wire for CompactString {
    fn describe(&self) -> Value<'_> {
        self.as_str().into()
    }
    #[inline(never)]
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_string(form.flexible, Some(self));
    }
    #[inline(never)]
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        decode_text(form, input)?.map(CompactString::from).ok_or(DecodeError::Null)
    }
}

/// Reads a string or null, and charges it to the reader's limits.
#[inline]
fn decode_text<'a>(form: FieldEncoding, input: &mut Reader<'a>) -> Result<Option<Cow<'a, str>>> {
    let Some(text) = input.any_string_or_null(form.flexible)? else { return Ok(None) };
    input.charge(text.len(), 1)?;
    input.name_bytes = input.name_bytes.map(|bytes| bytes + text.len() as u32);
    Ok(Some(if input.is_skipping { Cow::Borrowed("") } else { text }))
}

impl Nullable for String {
    fn encode_null(form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_string(form.flexible, None);
    }
    #[inline(never)]
    fn decode_or_null(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Option<Self>> {
        Ok(decode_text(form, input)?.map(Cow::into_owned))
    }
}

/// Bytes, and records.
impl Wire for Vec<u8> {
    fn describe(&self) -> Value<'_> {
        Value::Bytes(self)
    }
    #[inline(never)]
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_bytes(form.flexible, Some(self));
    }
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        Self::decode_or_null(form, input)?.ok_or(DecodeError::Null)
    }
}

impl Nullable for Vec<u8> {
    fn encode_null(form: FieldEncoding, out: &mut Vec<u8>) {
        out.put_bytes(form.flexible, None);
    }
    #[inline(never)]
    fn decode_or_null(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Option<Self>> {
        let Some(bytes) = input.bytes_or_null(form.flexible)? else { return Ok(None) };
        input.charge(bytes.len(), 1)?;
        Ok(Some(if input.is_skipping { Vec::new() } else { bytes.to_owned() }))
    }
}

#[inline(never)]
fn encode_count(form: FieldEncoding, count: Option<usize>, out: &mut Vec<u8>) {
    out.put_count(form.flexible, count);
}

/// Reads the count of an array, and charges its elements to the reader's limits.
#[inline(never)]
fn decode_count(
    form: FieldEncoding,
    input: &mut Reader<'_>,
    element_bytes: usize,
) -> Result<Option<usize>> {
    let Some(count) = input.count_or_null(form.flexible)? else { return Ok(None) };
    // Single bytes, such as the acknowledgements of records, get no answers of their own.
    input.weigh(if element_bytes == 1 { count / 8 } else { count })?;
    input.charge(count, element_bytes)?;
    Ok(Some(count))
}

impl<T: Wire> Wire for Vec<T> {
    fn describe(&self) -> Value<'_> {
        Value::List(self.iter().map(T::describe).collect())
    }
    #[inline(never)]
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        encode_count(form, Some(self.len()), out);
        for element in self {
            element.encode(FieldEncoding { nullable: false, ..form }, out);
        }
    }
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        Self::decode_or_null(form, input)?.ok_or(DecodeError::Null)
    }
    fn fits(&self, version: i16) -> bool {
        self.iter().all(|element| element.fits(version))
    }
    fn visit_errors(&self, tell: &mut dyn FnMut(ErrorCode)) {
        for element in self {
            element.visit_errors(tell);
        }
    }
}

impl<T: Wire> Nullable for Vec<T> {
    fn encode_null(form: FieldEncoding, out: &mut Vec<u8>) {
        encode_count(form, None, out);
    }
    #[inline(never)]
    fn decode_or_null(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Option<Self>> {
        let Some(count) = decode_count(form, input, size_of::<T>())? else { return Ok(None) };
        let mut elements = Vec::with_capacity(if input.is_skipping { 0 } else { count });
        let name_bytes = input.name_bytes;
        for _ in 0..count {
            let element = T::decode(FieldEncoding { nullable: false, ..form }, input)?;
            if !input.is_skipping {
                elements.push(element);
            }
            input.name_bytes = name_bytes;
        }
        Ok(Some(elements))
    }
}

impl<T: Nullable + Default> Wire for Option<T> {
    const IS_ALWAYS_TAGGED: bool = T::IS_NULL_TAGGED;

    fn describe(&self) -> Value<'_> {
        self.as_ref().map_or(Value::Null, T::describe)
    }
    #[inline(never)]
    fn encode(&self, form: FieldEncoding, out: &mut Vec<u8>) {
        match self {
            Some(value) if form.nullable => value.encode_some(form, out),
            Some(value) => value.encode(form, out),
            None if form.nullable => T::encode_null(form, out),
            None => T::default().encode(form, out),
        }
    }
    #[inline(never)]
    fn decode(form: FieldEncoding, input: &mut Reader<'_>) -> Result<Self> {
        match T::decode_or_null(form, input)? {
            None if !form.nullable => Err(DecodeError::Null),
            value => Ok(value),
        }
    }
    fn fits(&self, version: i16) -> bool {
        self.as_ref().is_none_or(|value| value.fits(version))
    }
    fn visit_errors(&self, tell: &mut dyn FnMut(ErrorCode)) {
        if let Some(value) = self {
            value.visit_errors(tell);
        }
    }
}

/// Appends the number of a struct's tagged fields.
#[doc(hidden)]
#[inline(never)]
pub fn encode_tag_count(count: u32, out: &mut Vec<u8>) {
    out.put_uvarint(count);
}

/// Appends a tagged field.
#[doc(hidden)]
#[inline(never)]
pub fn encode_tagged(tag: u32, value: &impl Wire, form: FieldEncoding, out: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    value.encode(form, &mut bytes);
    out.put_uvarint(tag);
    out.put_bytes_sized(&bytes);
}

/// Skips the tagged fields of a struct that declares none.
#[doc(hidden)]
#[inline(never)]
pub fn skip_tagged(input: &mut Reader<'_>) -> Result<()> {
    input.skip_tags()
}

/// True for versions from `first` to `last`.
#[doc(hidden)]
#[inline]
pub const fn within(version: i16, first: i16, last: i16) -> bool {
    version >= first && version <= last
}

/// True when each tag is larger than the one before it.
#[doc(hidden)]
pub const fn ascend(tags: &[u32]) -> bool {
    let mut place = 1;
    while place < tags.len() {
        if tags[place - 1] >= tags[place] {
            return false;
        }
        place += 1;
    }
    true
}

/// Generates message structs, with their encoders and decoders, from tables of fields.
#[doc(hidden)]
#[macro_export]
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $name:ident, flexible $flexible_from:literal {$(
            $(#[$field_doc:meta])*
            $field:ident: $kind:ty => $first:literal $(+)? $(- $last:literal)? $($ignorable:ident)?
                $(, null $null_from:literal +)? $(, tag $tag:literal)? $(, default $default:expr)?;
        )*}
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {$(
            $(#[$field_doc])*
            pub $field: $kind,
        )*}

        impl Default for $name {
            fn default() -> $name {
                $name {$($field: messages!(@default $($default)?),)*}
            }
        }

        const _: () = assert!($crate::message::ascend(&[$($($tag,)?)*]), "tags ascend");

        impl $crate::message::Wire for $name {
            #[allow(unused_variables, unused_mut, unused_assignments)]
            fn encode(&self, form: $crate::message::FieldEncoding, out: &mut Vec<u8>) {
                let version = form.version;
                $(if messages!(@carries version, $first $(- $last)?) {
                    messages!(@plain [$($tag)?]
                        messages!(@form form $($null_from)?), self.$field, out);
                })*
                if form.flexible {
                    let mut tags = 0u32;
                    $(messages!(@if_tag [$($tag)?] {
                        if messages!(@carries version, $first $(- $last)?)
                            && (<$kind as $crate::message::Wire>::IS_ALWAYS_TAGGED
                                || self.$field != messages!(@typed $kind, $($default)?)) {
                            tags += 1;
                        }
                    });)*
                    $crate::message::encode_tag_count(tags, out);
                    $(messages!(@if_tag [$($tag)?] {
                        if messages!(@carries version, $first $(- $last)?)
                            && (<$kind as $crate::message::Wire>::IS_ALWAYS_TAGGED
                                || self.$field != messages!(@typed $kind, $($default)?)) {
                            let tag = messages!(@tag $($tag)?);
                            let form = messages!(@form form $($null_from)?);
                            $crate::message::encode_tagged(tag, &self.$field, form, out);
                        }
                    });)*
                }
            }

            #[allow(unused_variables, unused_mut)]
            fn decode(
                form: $crate::message::FieldEncoding,
                input: &mut $crate::codec::Reader<'_>,
            ) -> $crate::codec::Result<$name> {
                let version = form.version;
                let mut message = $name::default();
                $(messages!(@if_plain [$($tag)?] {
                    if messages!(@carries version, $first $(- $last)?) {
                        let form = messages!(@form form $($null_from)?);
                        message.$field = $crate::message::Wire::decode(form, input)?;
                    }
                });)*
                if form.flexible {
                    messages!(@tags [$($($tag)?)*] input, |tag, input| {
                        $(messages!(@if_tag [$($tag)?] {
                            if tag == messages!(@tag $($tag)?)
                                && messages!(@carries version, $first $(- $last)?) {
                                let form = messages!(@form form $($null_from)?);
                                message.$field = $crate::message::Wire::decode(form, input)?;
                                return Ok(true);
                            }
                        });)*
                        Ok(false)
                    })?;
                }
                Ok(message)
            }

            // Inline, so that code is generated only for the few messages that are printed.
            #[inline]
            fn describe(&self) -> $crate::value::Value<'_> {
                $crate::value::Value::Struct(vec![$(
                    (stringify!($field), $crate::message::Wire::describe(&self.$field)),
                )*])
            }

            #[inline]
            #[allow(unused_variables)]
            fn fits(&self, version: i16) -> bool {
                true $(&& if messages!(@carries version, $first $(- $last)?) {
                    $crate::message::Wire::fits(&self.$field, version)
                } else {
                    messages!(@ignorable $($ignorable)?)
                        || self.$field == messages!(@typed $kind, $($default)?)
                })*
            }

            #[allow(unused_variables)]
            fn visit_errors(&self, tell: &mut dyn FnMut($crate::error::ErrorCode)) {
                $($crate::message::Wire::visit_errors(&self.$field, tell);)*
            }
        }

        impl $crate::edit::Edit for $name {
            // Inline, so that code is generated only in the tests that call it.
            #[inline]
            #[allow(unused_variables)]
            fn edit(
                &mut self,
                version: i16,
                path: &mut Vec<&'static str>,
                editor: &mut $crate::edit::Editor<'_>,
            ) {
                $(if messages!(@carries version, $first $(- $last)?) {
                    path.push(stringify!($field));
                    $crate::edit::Edit::edit(&mut self.$field, version, path, editor);
                    path.pop();
                })*
            }
        }

        #[cfg(test)]
        impl $crate::tests::arbitrary::Arbitrary for $name {
            #[allow(unused_variables)]
            fn arbitrary(
                form: $crate::message::FieldEncoding,
                rng: &mut fastrand::Rng,
            ) -> $name {
                let version = form.version;
                let none = $name::default();
                $name {$($field: if messages!(@carries version, $first $(- $last)?) {
                    let form = messages!(@form form $($null_from)?);
                    $crate::tests::arbitrary::Arbitrary::arbitrary(form, rng)
                } else {
                    none.$field
                },)*}
            }
        }

        impl $crate::message::Message for $name {
            const FLEXIBLE_FROM: i16 = $flexible_from;
        }

        impl $name {
            /// Appends the body to `out`, encoded in `version`.
            #[inline]
            pub fn encode(&self, version: i16, out: &mut Vec<u8>) {
                $crate::message::Message::write(self, version, out);
            }

            /// Reads a body; bytes after it are ignored, as Kafka ignores them.
            #[inline]
            pub fn decode(version: i16, bytes: &[u8]) -> $crate::codec::Result<$name> {
                $crate::message::Message::read(version, bytes)
            }

            /// False if encoding in `version` would drop a non-default field that is not
            /// `ignorable`.
            #[inline]
            pub fn fits(&self, version: i16) -> bool {
                $crate::message::Wire::fits(self, version)
            }
        }
    )*};

    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@typed $kind:ty,) => { <$kind>::default() };
    (@typed $kind:ty, $default:expr) => { $default };
    (@carries $version:ident, $first:literal) => {
        $crate::message::within($version, $first, i16::MAX)
    };
    (@carries $version:ident, $first:literal - $last:literal) => {
        $crate::message::within($version, $first, $last)
    };
    (@form $form:ident) => { $crate::message::FieldEncoding { nullable: false, ..$form } };
    (@form $form:ident $null_from:literal) => {
        $crate::message::FieldEncoding { nullable: $form.version >= $null_from, ..$form }
    };
    (@plain [] $form:expr, $field:expr, $out:ident) => {
        $crate::message::Wire::encode(&$field, $form, $out);
    };
    (@plain [$tag:literal] $form:expr, $field:expr, $out:ident) => {};
    (@if_tag [] $body:block) => {};
    (@if_tag [$tag:literal] $body:block) => { $body };
    (@if_plain [] $body:block) => { $body };
    (@if_plain [$tag:literal] $body:block) => {};
    (@tags [] $input:ident, $each:expr) => { $crate::message::skip_tagged($input) };
    (@tags [$($tag:literal)+] $input:ident, $each:expr) => { $input.tags($each) };
    (@tag $tag:literal) => { $tag };
    (@ignorable) => { false };
    (@ignorable ignorable) => { true };
}

/// Lets a struct be null: a byte before it says whether it is there (-1 is null, 1 is not).
///
/// In a `tagged` field null is 0, and is written: Kafka reads an absent tag as an empty struct.
macro_rules! nullable_struct {
    ($name:ident) => {
        nullable_struct!($name, tagged: false);
    };
    ($name:ident, tagged: $tagged:literal) => {
        impl $crate::message::Nullable for $name {
            const IS_NULL_TAGGED: bool = $tagged;

            fn encode_null(_form: $crate::message::FieldEncoding, out: &mut Vec<u8>) {
                $crate::codec::Writer::put_i8(out, if $tagged { 0 } else { -1 });
            }
            fn encode_some(&self, form: $crate::message::FieldEncoding, out: &mut Vec<u8>) {
                $crate::codec::Writer::put_i8(out, 1);
                let form = $crate::message::FieldEncoding { nullable: false, ..form };
                $crate::message::Wire::encode(self, form, out);
            }
            fn decode_or_null(
                form: $crate::message::FieldEncoding,
                input: &mut $crate::codec::Reader<'_>,
            ) -> $crate::codec::Result<Option<$name>> {
                if input.i8()? < i8::from($tagged) {
                    return Ok(None);
                }
                let form = $crate::message::FieldEncoding { nullable: false, ..form };
                $crate::message::Wire::decode(form, input).map(Some)
            }
        }
    };
}

pub(crate) use {messages, nullable_struct};
