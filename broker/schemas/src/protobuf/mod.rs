//! Protobuf. Confluent's clients for Java and Go exchange a schema as text, and those for Python
//! and JavaScript as a descriptor in Base64.
//!
//! Like Confluent's registry, this one parses a schema and resolves its type names, but does not
//! compile it. Only data and the values of custom options need the library's stricter linker.
//!
//! Invariant: message types keep their positions, because payloads name them by index. In a text,
//! only the declared types count, and not the entries of `map<>`. Not all clients count so.
//! Therefore a text in which that matters is stored as it was sent, and only the others are printed
//! anew.

mod built_in;
mod compatibility;
mod data;
mod decimals;
mod decode;
mod encode;
mod file;
mod layout;
mod link;
mod options;
mod print;
mod scalar;
#[cfg(test)]
mod tests;
mod types;

use std::cell::OnceCell;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use ringlog_registry::{ResolvedSchema, SchemaMeaning, SchemaText, SchemaTexts};

use self::file::{MAIN_FILE, ProtoFile};
use self::layout::Layouts;
use self::options::FileOptionTable;
use self::print::PrintStyle;
use crate::format::{Incompatibility, InvalidInput, ParsedSchema, invalid};

/// A parsed file with its imports.
pub(crate) struct ProtobufSchema {
    /// Each file comes after those that it imports, so the last one is the schema's own.
    files: Vec<ProtoFile>,
    /// The first type name that leads nowhere.
    undefined: Option<String>,
    pool: OnceCell<Result<DescriptorPool, InvalidInput>>,
    layouts: OnceCell<Layouts>,
}

impl ParsedSchema for ProtobufSchema {
    fn parse(schema: &ResolvedSchema) -> Result<Self, InvalidInput> {
        let mut files = file::load(schema)?;
        let undefined = types::resolve(&mut files);
        Ok(ProtobufSchema { files, undefined, pool: OnceCell::new(), layouts: OnceCell::new() })
    }

    fn texts(&self) -> Result<SchemaTexts, InvalidInput> {
        let main = self.main();
        let options = self.options()?;
        let print = |style| print::file(&main.proto, &options, style);
        let sorted = print(PrintStyle::Sorted);
        let meaning = SchemaMeaning::of(&sorted);
        let printed = print(PrintStyle::Declared);
        // A descriptor can hold what the language forbids, such as a name with a space.
        let keeps_positions = ProtoFile::read(MAIN_FILE, &printed)
            .map(|it| types::positions(&it.proto) == types::positions(&main.proto));
        let text = match (&main.text, keeps_positions) {
            (Some(text), _) if types::nests_types_beside_maps(&main.proto) => text,
            (_, Ok(true)) => &printed,
            (Some(text), _) => text,
            (None, Ok(false)) => {
                return Err(invalid!("no text has the descriptor's order of groups"));
            }
            (None, Err(error)) => {
                return Err(invalid!("the descriptor has no valid text: {error}"));
            }
        };
        let stored = SchemaText { text: text.clone(), meaning };
        // Python's client sends a descriptor, and counts its entry types even with `normalize`.
        let text = if main.text.is_some() { print(PrintStyle::Normalized) } else { sorted };
        let normalized = SchemaText { meaning: SchemaMeaning::of(&text), text };
        Ok(SchemaTexts { stored, normalized, flaw: self.undefined.clone() })
    }

    fn check(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::check(self, writer)
    }
}

impl ProtobufSchema {
    /// The descriptor in Base64, for `format=serialized`. It lacks the imports that no reference
    /// provides, and their options, because a client could not load them.
    pub(crate) fn serialized(&self) -> Result<String, InvalidInput> {
        let main = &self.main().proto;
        let mut proto = main.clone();
        proto.dependency.retain(|name| self.file(name).is_some());
        for indexes in [&mut proto.public_dependency, &mut proto.weak_dependency] {
            let moved = |&index: &i32| {
                let name = main.dependency.get(index as usize)?;
                proto.dependency.iter().position(|it| it == name).map(|it| it as i32)
            };
            *indexes = indexes.iter().filter_map(moved).collect();
        }
        Ok(STANDARD.encode(self.options()?.apply_to(&proto)?.encode_to_vec()))
    }

    fn main(&self) -> &ProtoFile {
        self.files.last().expect("the schema's own file is loaded")
    }

    fn file(&self, name: &str) -> Option<&FileDescriptorProto> {
        self.files.iter().map(|it| &it.proto).find(|it| it.name() == name)
    }

    /// The file with the message types. A file with only an `import public` stands for that import.
    fn declaring_file(&self) -> &FileDescriptorProto {
        let mut file = &self.main().proto;
        for import in self.files.iter().rev().map(|it| &it.proto) {
            if let ([], &[index]) = (&file.message_type[..], &file.public_dependency[..])
                && file.dependency.get(index as usize) == import.name.as_ref()
            {
                file = import;
            }
        }
        file
    }

    fn pool(&self) -> Result<&DescriptorPool, InvalidInput> {
        self.pool.get_or_init(|| link::link(&self.files)).as_ref().map_err(InvalidInput::clone)
    }

    fn options(&self) -> Result<FileOptionTable, InvalidInput> {
        let pool = self.pool().map_or_else(|_| DescriptorPool::global(), DescriptorPool::clone);
        FileOptionTable::read(self.main(), pool)
    }
}
