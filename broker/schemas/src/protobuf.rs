//! Decodes Protobuf into its JSON mapping, with the field names of the schema.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions,
};
use serde::{Serialize, Serializer};

use crate::error::{DataError, SchemaError};
use crate::json;

/// The name of the file that a message names by its id. No import has this name.
const MAIN_FILE: &str = "(main)";

/// Builds a file from its descriptor in Base64, as registries send it with `format=serialized`.
/// `imports` are the names and descriptors of the files that it needs, each after its own imports.
pub(crate) fn parse(text: &str, imports: &[(&str, &str)]) -> Result<FileDescriptor, SchemaError> {
    // This pool has Google's well-known types, which registries leave out.
    let mut pool = DescriptorPool::global();
    for (name, text) in imports.iter().chain([&(MAIN_FILE, text)]) {
        let bytes = STANDARD.decode(text.trim());
        let bytes = bytes.map_err(|_| SchemaError::NotSerialized)?;
        let file = FileDescriptorProto::decode(&*bytes)?;
        // Registries also leave out Confluent's own files, which mostly define options.
        for import in &file.dependency {
            add(&mut pool, import, FileDescriptorProto::default())?;
        }
        add(&mut pool, name, file)?;
    }
    pool.get_file_by_name(MAIN_FILE).ok_or(SchemaError::ImportsItself)
}

/// Adds a file, unless the pool has one of this name.
fn add(
    pool: &mut DescriptorPool,
    name: &str,
    file: FileDescriptorProto,
) -> Result<(), SchemaError> {
    if pool.get_file_by_name(name).is_some() {
        return Ok(());
    }
    let file = FileDescriptorProto { name: Some(name.into()), ..file };
    Ok(pool.add_file_descriptor_proto(file)?)
}

/// The JSON of one message. `data` begins with the path to its type in `file`.
pub(crate) fn decode(file: &FileDescriptor, mut data: &[u8]) -> Result<String, DataError> {
    let kind = kind_at(file, &mut data).ok_or(DataError::UnknownMessage)?;
    let message = DynamicMessage::decode(kind, data).map_err(|error| {
        // The text begins with the path of every enclosing field, and ends with the cause.
        DataError::Protobuf(error.to_string().rsplit(": ").next().unwrap_or_default().to_string())
    })?;
    if let Some(field) = message.unknown_fields().next() {
        return Err(DataError::UnknownField(field.number()));
    }
    Ok(json::write(&WithOwnNames(&message))?)
}

/// Reads a count and that many indexes, all as zigzag varints. Each index selects a nested type,
/// and no index at all stands for the file's first type.
fn kind_at(file: &FileDescriptor, data: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut number = || {
        let zigzag = decode_varint(data).ok().filter(|it| it % 2 == 0)?;
        usize::try_from(zigzag / 2).ok()
    };
    let count = number()?;
    let mut kind = file.messages().nth(if count == 0 { 0 } else { number()? })?;
    for _ in 1..count {
        let child = kind.child_messages().nth(number()?)?;
        kind = child;
    }
    Some(kind)
}

struct WithOwnNames<'a>(&'a DynamicMessage);

impl Serialize for WithOwnNames<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let options = SerializeOptions::new().use_proto_field_name(true);
        self.0.serialize_with_options(serializer, &options.stringify_64_bit_integers(false))
    }
}
