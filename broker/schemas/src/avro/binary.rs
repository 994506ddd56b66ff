//! The primitives of Avro's binary encoding. `apache-avro` offers them only through a tree of
//! values, which copies the name of each field of each message.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

use crate::format::{InvalidInput, invalid};

/// The data that is still to be read.
pub(super) struct AvroInput<'a>(pub &'a [u8]);

fn too_short() -> InvalidInput {
    invalid!("it ends too early")
}

impl<'a> AvroInput<'a> {
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], InvalidInput> {
        self.0.split_off(..length).ok_or_else(too_short)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], InvalidInput> {
        Ok(self.take(N)?.try_into().expect("it has that length"))
    }

    pub fn boolean(&mut self) -> Result<bool, InvalidInput> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [other] => Err(invalid!("{other} is no boolean")),
        }
    }

    pub fn long(&mut self) -> Result<i64, InvalidInput> {
        let zigzag = decode_varint(&mut self.0);
        let zigzag = zigzag.map_err(|_| invalid!("a number is too long or ends too early"))?;
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    pub fn int(&mut self) -> Result<i32, InvalidInput> {
        let number = self.long()?;
        number.try_into().map_err(|_| invalid!("{number} is no int"))
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], InvalidInput> {
        let length = self.long()?;
        self.take(length.try_into().map_err(|_| invalid!("{length} is no length"))?)
    }

    pub fn string(&mut self) -> Result<&'a str, InvalidInput> {
        str::from_utf8(self.bytes()?).map_err(|_| invalid!("a string is not UTF-8"))
    }

    /// The symbol of an enum, or the branch of a union.
    pub fn one_of<'b, T>(&mut self, choices: &'b [T]) -> Result<&'b T, InvalidInput> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
        choice.ok_or_else(|| invalid!("the schema has no symbol or branch with the index {index}"))
    }

    /// The number of items in the next block of an array or a map. The last block is empty.
    pub fn block_count(&mut self) -> Result<u64, InvalidInput> {
        let count = self.long()?;
        if count < 0 {
            // The block's size in bytes follows, for readers that skip it.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }
}

pub(super) fn put_long(out: &mut Vec<u8>, number: i64) {
    encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}

/// Writes a length, a count or an index.
pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_long(out, count as i64);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}
