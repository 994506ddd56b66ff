//! Messages with every field filled in, from a seed.

use fastrand::Rng;

use crate::error::ErrorCode;
use crate::message::{FieldEncoding, Message};
use crate::uuid::Uuid;

/// A type that can generate a random value that is valid in a given version.
pub trait Arbitrary {
    fn arbitrary(form: FieldEncoding, rng: &mut Rng) -> Self;
}

/// Generates a random message for `version`.
pub fn message<M: Message + Arbitrary>(version: i16, rng: &mut Rng) -> M {
    let flexible = version >= M::FLEXIBLE_FROM;
    M::arbitrary(FieldEncoding { version, flexible, nullable: false }, rng)
}

macro_rules! integers {
    ($($kind:ty)*) => {$(
        impl Arbitrary for $kind {
            fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> $kind {
                match rng.usize(..8) {
                    0 => 0,
                    1 => <$kind>::MAX,
                    2 => <$kind>::MIN,
                    _ => rng.u64(..) as $kind,
                }
            }
        }
    )*};
}

integers! { i8 i16 u16 i32 i64 }

impl Arbitrary for bool {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> bool {
        rng.usize(..2) == 1
    }
}

impl Arbitrary for f64 {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> f64 {
        rng.u64(..) as i32 as f64 / 16.0
    }
}

impl Arbitrary for Uuid {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> Uuid {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&rng.u64(..).to_be_bytes());
        bytes[8..].copy_from_slice(&rng.u64(..).to_be_bytes());
        Uuid(bytes)
    }
}

impl Arbitrary for ErrorCode {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> ErrorCode {
        ErrorCode::ALL[rng.usize(..ErrorCode::ALL.len())]
    }
}

impl Arbitrary for String {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> String {
        // Some strings are long enough to need a 2-byte varint length.
        let length = if rng.usize(..16) == 0 { 100 + rng.usize(..200) } else { rng.usize(..12) };
        (0..length).map(|_| ['a', 'Z', '0', '.', '_', '-', 'é', '✓'][rng.usize(..8)]).collect()
    }
}

impl Arbitrary for crate::CompactString {
    fn arbitrary(form: FieldEncoding, rng: &mut Rng) -> Self {
        String::arbitrary(form, rng).into()
    }
}

impl Arbitrary for Vec<u8> {
    fn arbitrary(_form: FieldEncoding, rng: &mut Rng) -> Vec<u8> {
        (0..rng.usize(..200)).map(|_| rng.u8(..)).collect()
    }
}

impl<T: Arbitrary> Arbitrary for Vec<T> {
    fn arbitrary(form: FieldEncoding, rng: &mut Rng) -> Vec<T> {
        let form = FieldEncoding { nullable: false, ..form };
        (0..rng.usize(..4)).map(|_| T::arbitrary(form, rng)).collect()
    }
}

impl<T: Arbitrary> Arbitrary for Option<T> {
    fn arbitrary(form: FieldEncoding, rng: &mut Rng) -> Option<T> {
        if form.nullable && rng.usize(..3) == 0 { None } else { Some(T::arbitrary(form, rng)) }
    }
}
