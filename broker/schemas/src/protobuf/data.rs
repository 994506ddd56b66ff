//! Converts between Protobuf and its JSON mapping, with the field names of the schema.
//!
//! The data begins with the path to its message type: a count and that many indexes, all as zigzag
//! varints. Each index selects a nested type, and an empty path stands for the file's first type.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::layout::Layouts;
use super::{ProtobufSchema, decimals, decode, encode};
use crate::format::{Converter, InvalidInput, SchemaCodec, invalid};
use crate::json;
use crate::tree::Json;

impl SchemaCodec for ProtobufSchema {
    fn decoder(&self) -> Result<Converter<'_>, InvalidInput> {
        let file = self.linked_file()?;
        let has_decimals = decimals::is_known(&file);
        let layouts = self.layouts.get_or_init(|| Layouts::new(file.parent_pool()));
        Ok(Box::new(move |mut data, out| {
            let kind = read_path(&file, &mut data)
                .ok_or_else(|| invalid!("it names a message type that the schema lacks"))?;
            let start = out.len();
            decode::to_json(layouts, layouts.of(&kind), data, out)?;
            if has_decimals {
                let mut tree = tree_of(&out.split_off(start))?;
                decimals::convert(&mut tree, &kind, decimals::to_digits)?;
                json::append(out, &tree)?;
            }
            Ok(())
        }))
    }

    fn encoder(&self, message: Option<&str>) -> Result<Converter<'_>, InvalidInput> {
        let file = self.linked_file()?;
        let mut kinds = file.parent_pool().all_messages().filter(|it| it.parent_file() == file);
        let kind = match message {
            Some(name) => kinds
                .find(|it| it.full_name() == name || local_name(it) == name)
                .ok_or_else(|| invalid!("the schema has no message type {name}"))?,
            None => kinds.next().ok_or_else(|| invalid!("the schema has no message type"))?,
        };
        let has_decimals = decimals::is_known(&file);
        let layouts = self.layouts.get_or_init(|| Layouts::new(file.parent_pool()));
        let layout = layouts.of(&kind);
        let path = path_of(&kind);
        Ok(Box::new(move |text, out| {
            json::check_limits(text)?;
            let mut converted = Vec::new();
            if has_decimals {
                let mut tree = tree_of(text)?;
                decimals::convert(&mut tree, &kind, decimals::from_digits)?;
                json::append(&mut converted, &tree)?;
            }
            let text = str::from_utf8(if has_decimals { &converted } else { text });
            out.extend_from_slice(&path);
            encode::from_json(layouts, layout, text.map_err(InvalidInput::new)?, out)
        }))
    }
}

fn tree_of(text: &[u8]) -> Result<Json, InvalidInput> {
    str::from_utf8(text).map_err(InvalidInput::new)?.parse()
}

impl ProtobufSchema {
    fn linked_file(&self) -> Result<FileDescriptor, InvalidInput> {
        let file = self.pool()?.get_file_by_name(self.declaring_file().name());
        Ok(file.expect("all files are linked"))
    }
}

/// A type's name without its package.
fn local_name(kind: &MessageDescriptor) -> &str {
    kind.full_name()[kind.package_name().len()..].trim_start_matches('.')
}

fn read_path(file: &FileDescriptor, data: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut number = || {
        let zigzag = decode_varint(data).ok().filter(|it| it % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let count = number()?;
    let mut kind = file.messages().nth(if count == 0 { 0 } else { number()? })?;
    for _ in 1..count {
        let index = number()?;
        let mut child = kind.child_messages().nth(index)?;
        // No payload is a map's entry, so its client has counted the entry types in another way.
        // JavaScript leaves out those that a schema declares, and Go counts those of `map<>`.
        if child.is_map_entry() {
            let declared = Vec::from_iter(kind.child_messages().filter(|it| !it.is_map_entry()));
            child = declared.get(if declared.len() == 1 { 0 } else { index })?.clone();
        }
        kind = child;
    }
    Some(kind)
}

fn path_of(kind: &MessageDescriptor) -> Vec<u8> {
    // In a descriptor's path, each index follows the number of a field.
    let indexes: Vec<u64> = kind.path().iter().skip(1).step_by(2).map(|&it| it as u64).collect();
    if indexes == [0] {
        return vec![0];
    }
    let mut path = Vec::new();
    for number in [indexes.len() as u64].into_iter().chain(indexes) {
        encode_varint(2 * number, &mut path);
    }
    path
}
