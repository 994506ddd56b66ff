//! Changes any message field by field. Tests use this to build requests of every API.

use compact_str::CompactString;

use crate::error::ErrorCode;
use crate::uuid::Uuid;

/// One value in a message, which an [`Editor`] may change.
#[derive(Debug)]
pub enum Field<'a> {
    /// A boolean.
    Bool(&'a mut bool),
    /// An integer of any width. The new value is clamped to that width.
    Integer(&'a mut i64),
    /// A floating-point number.
    Float(&'a mut f64),
    /// An id.
    Id(&'a mut Uuid),
    /// An error code.
    Error(&'a mut ErrorCode),
    /// A string.
    Text(&'a mut String),
    /// Opaque bytes, or records.
    Bytes(&'a mut Vec<u8>),
    /// The length of an array. Its elements are visited next. New ones start with their defaults.
    Length(&'a mut usize),
    /// Whether a nullable field has a value. If so, that value is visited next.
    IsPresent(&'a mut bool),
}

/// A function that is called with each value, and with the names of the fields that lead to it.
pub type Editor<'a> = dyn FnMut(&[&'static str], Field<'_>) + 'a;

/// A message, or the type of one of its fields.
pub trait Edit {
    /// Shows `editor` every value that `version` has, in order. `path` leads to `self`.
    fn edit(&mut self, version: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>);
}

macro_rules! leaves {
    ($($kind:ty: $variant:ident),*; $($narrow:ty),*) => {
        $(impl Edit for $kind {
            fn edit(&mut self, _: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>) {
                editor(path, Field::$variant(self));
            }
        })*
        $(impl Edit for $narrow {
            fn edit(&mut self, _: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>) {
                let mut wide = i64::from(*self);
                editor(path, Field::Integer(&mut wide));
                *self = wide.clamp(Self::MIN.into(), Self::MAX.into()) as Self;
            }
        })*
    };
}

leaves! {
    bool: Bool, i64: Integer, f64: Float, Uuid: Id, ErrorCode: Error, String: Text, Vec<u8>: Bytes;
    i8, i16, u16, i32
}

impl Edit for CompactString {
    fn edit(&mut self, version: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>) {
        let mut text = self.to_string();
        text.edit(version, path, editor);
        *self = text.into();
    }
}

impl<T: Edit + Default> Edit for Vec<T> {
    fn edit(&mut self, version: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>) {
        let mut length = self.len();
        editor(path, Field::Length(&mut length));
        self.truncate(length);
        for at in 0..length {
            if at == self.len() {
                self.push(T::default());
            }
            self[at].edit(version, path, editor);
        }
    }
}

impl<T: Edit + Default> Edit for Option<T> {
    fn edit(&mut self, version: i16, path: &mut Vec<&'static str>, editor: &mut Editor<'_>) {
        let mut is_present = self.is_some();
        editor(path, Field::IsPresent(&mut is_present));
        if is_present {
            self.get_or_insert_default().edit(version, path, editor)
        } else {
            *self = None;
        }
    }
}
