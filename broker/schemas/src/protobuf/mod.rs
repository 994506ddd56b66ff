//! Protobuf. Confluent's clients for Java and Go exchange a schema as text, and those for Python
//! and JavaScript as a descriptor in Base64. Both forms are compiled, and the stored text is
//! printed from the result, so one schema has one text.

mod built_in;
mod compatibility;
mod data;
mod decimals;
mod print;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, FileDescriptor, ReflectMessage};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use ringlog_registry::{ResolvedSchema, SchemaTexts};

use self::print::PrintOrder;
use crate::format::{Incompatibility, InvalidInput, ParsedSchema, invalid};

/// The name of the schema's own file, as in Confluent's descriptors.
const MAIN_FILE: &str = "default";

/// A compiled file with its imports.
pub(crate) struct ProtobufSchema(FileDescriptor);

impl ParsedSchema for ProtobufSchema {
    fn parse(schema: &ResolvedSchema) -> Result<Self, InvalidInput> {
        let imports = schema.imports.iter().map(|it| (it.name.clone(), it.text.clone()));
        let files = imports.chain([(MAIN_FILE.to_string(), schema.text.clone())]);
        let mut compiler = Compiler::with_file_resolver(ProtoFiles(files.collect()));
        compiler.open_file(MAIN_FILE).map_err(|error| match error.file() {
            // This form begins with the file, the line and the column.
            Some(_) => invalid!("{error:?}"),
            None => InvalidInput::new(error),
        })?;
        let pool = compiler.descriptor_pool();
        Ok(ProtobufSchema(pool.get_file_by_name(MAIN_FILE).expect("the file has been compiled")))
    }

    fn texts(&self) -> Result<SchemaTexts, InvalidInput> {
        let stored = print::file(&self.0, PrintOrder::Declared)?;
        // A descriptor can hold what the language forbids, such as a name with a space.
        File::from_source(MAIN_FILE, &stored)
            .map_err(|error| invalid!("the descriptor has no valid text: {error}"))?;
        Ok(SchemaTexts { stored, normalized: print::file(&self.0, PrintOrder::Sorted)? })
    }

    fn check(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::check(&self.declaring_file(), &writer.declaring_file())
    }
}

impl ProtobufSchema {
    /// The descriptor in Base64, for `format=serialized`.
    pub(crate) fn serialized(&self) -> String {
        // Unlike a `FileDescriptorProto`, a dynamic message keeps custom options.
        let kind = FileDescriptorProto::default().descriptor();
        let file = DynamicMessage::decode(kind, &*self.0.encode_to_vec());
        let mut file = file.expect("a compiled descriptor is valid");
        file.clear_field_by_name("source_code_info");
        STANDARD.encode(file.encode_to_vec())
    }

    /// The file with the message types. A file with only an `import public` stands for that import.
    fn declaring_file(&self) -> FileDescriptor {
        let mut file = self.0.clone();
        loop {
            match &file.public_dependencies().collect::<Vec<_>>()[..] {
                [import] if file.messages().len() == 0 => file = import.clone(),
                _ => return file,
            }
        }
    }
}

/// The texts of a schema and its references, by name. The compiler sees no file system.
struct ProtoFiles(HashMap<String, String>);

impl FileResolver for ProtoFiles {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        // The library relies on the fields of the well-known types, so no reference replaces them.
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let text = self.0.get(name).cloned().or_else(|| built_in::text(name));
        let text = text.ok_or_else(|| protox::Error::file_not_found(name))?;
        // Every statement of the language has a character that Base64 lacks.
        match STANDARD.decode(text.trim()) {
            Ok(descriptor) => from_descriptor(name, descriptor),
            Err(_) => from_text(name, &text),
        }
    }
}

fn from_descriptor(name: &str, mut descriptor: Vec<u8>) -> Result<File, protox::Error> {
    FileDescriptorProto::decode(&*descriptor).map_err(protox::Error::new)?;
    // The last value of a field wins, so this renames the file.
    let renaming = FileDescriptorProto { name: Some(name.into()), ..Default::default() };
    descriptor.extend(renaming.encode_to_vec());
    File::decode_file_descriptor_proto(&*descriptor).map_err(protox::Error::new)
}

fn from_text(name: &str, text: &str) -> Result<File, protox::Error> {
    let file = File::from_source(name, text)?;
    // Confluent's registry knows its own options without an import.
    let imports = &file.file_descriptor_proto().dependency;
    if text.contains("(confluent.") && !imports.iter().any(|it| it == built_in::META) {
        return File::from_source(name, &format!("{text}\nimport \"{}\";", built_in::META));
    }
    Ok(file)
}
