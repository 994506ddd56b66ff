//! Parses a schema and the files that it imports. Nothing here sees a file system.

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, ReflectMessage, Value};
use protox::file::File;
use regex::{Captures, Regex};
use ringlog_registry::ResolvedSchema;

use super::{built_in, types};
use crate::format::{InvalidInput, invalid};

/// The name of the schema's own file, as in Confluent's descriptors.
pub(super) const MAIN_FILE: &str = "default";
/// While the library parses, these stand for a dash in a name, and precede a digit that begins one.
const DASH: &str = "_0x2d_";
const BEFORE_DIGIT: &str = "_0x00_";

pub(super) struct ProtoFile {
    pub proto: FileDescriptorProto,
    /// The text, unless the file came as a descriptor.
    pub text: Option<String>,
    /// The descriptor in its encoded form, which also has the custom options.
    pub encoded: Vec<u8>,
}

/// The files that a schema imports, each after its own imports, and then the schema's own file. An
/// import without a reference is left out, because it may only declare options.
pub(super) fn load(schema: &ResolvedSchema) -> Result<Vec<ProtoFile>, InvalidInput> {
    let texts = schema.imports.iter().map(|it| (&*it.name, &*it.text));
    let texts = texts.chain([(MAIN_FILE, &*schema.text)]).collect();
    let mut loader = FileLoader { texts, seen: HashSet::new(), files: Vec::new() };
    loader.load(MAIN_FILE)?;
    Ok(loader.files)
}

struct FileLoader<'a> {
    texts: HashMap<&'a str, &'a str>,
    seen: HashSet<String>,
    files: Vec<ProtoFile>,
}

impl FileLoader<'_> {
    fn load(&mut self, name: &str) -> Result<(), InvalidInput> {
        if !self.seen.insert(name.into()) {
            return Ok(());
        }
        // The library relies on the fields of the well-known types, so no reference replaces them.
        let file = if let Some(file) = DescriptorPool::global().get_file_by_name(name) {
            ProtoFile {
                proto: file.file_descriptor_proto().clone(),
                text: None,
                encoded: Vec::new(),
            }
        } else if let Some(text) = self.texts.get(name) {
            ProtoFile::read(name, text)?
        } else if let Some(text) = built_in::text(name) {
            ProtoFile::read(name, &text)?
        } else {
            return Ok(());
        };
        file.proto.dependency.iter().try_for_each(|import| self.load(import))?;
        self.files.push(file);
        Ok(())
    }
}

impl ProtoFile {
    /// Reads a text, or a descriptor in Base64.
    pub fn read(name: &str, text: &str) -> Result<ProtoFile, InvalidInput> {
        // Every statement of the language has a character that Base64 lacks.
        let mut file = match STANDARD.decode(text.trim()) {
            Ok(encoded) => {
                let proto = FileDescriptorProto::decode(&*encoded).map_err(InvalidInput::new)?;
                if !matches!(proto.syntax(), "" | "proto2" | "proto3") {
                    return Err(invalid!("the syntax '{}' is not supported", proto.syntax()));
                }
                ProtoFile { proto, text: None, encoded }
            }
            Err(_) => {
                let proto = from_text(name, text)?;
                ProtoFile { encoded: proto.encode_to_vec(), proto, text: Some(text.into()) }
            }
        };
        file.proto.name = Some(name.into());
        file.proto.source_code_info = None;
        Ok(file)
    }
}

fn from_text(name: &str, text: &str) -> Result<FileDescriptorProto, InvalidInput> {
    let mut proto = match File::from_source(name, text) {
        Ok(file) => file.into(),
        // This form begins with the file, the line and the column.
        Err(error) => with_odd_names(name, text).ok_or_else(|| invalid!("{error:?}"))?,
    };
    proto.source_code_info = None;
    // Confluent's registry knows its own options without an import.
    if text.contains("(confluent.") && !proto.dependency.iter().any(|it| it == built_in::META) {
        proto.dependency.push(built_in::META.into());
    }
    types::change_messages(&mut proto, &mut |message, _| arrange(message));
    Ok(proto)
}

/// Parses a text with names such as `my-db.2024`, which Kafka Connect takes from topics and tables.
fn with_odd_names(name: &str, text: &str) -> Option<FileDescriptorProto> {
    let skipped = r#""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|//.*|/\*(?s:.)*?\*/"#;
    let tokens = Regex::new(&format!(r"{skipped}|(\b[A-Za-z_][0-9A-Za-z_.-]*|\b[0-9]\w*\s*=)"));
    let escape = |token: &Captures<'_>| {
        let Some(name) = token.get(1) else { return token[0].to_owned() };
        let parts = name.as_str().split('.').map(|part| {
            let prefix = if part.starts_with(char::is_numeric) { BEFORE_DIGIT } else { "" };
            format!("{prefix}{}", part.replace('-', DASH))
        });
        parts.collect::<Vec<_>>().join(".")
    };
    let escaped = tokens.expect("the pattern is valid").replace_all(text, escape);
    let file = File::from_source(name, &escaped).ok()?;
    let mut value = Value::Message(file.file_descriptor_proto().transcode_to_dynamic());
    unescape(&mut value);
    value.as_message()?.transcode_to().ok()
}

fn unescape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace(DASH, "-").replace(BEFORE_DIGIT, ""),
        Value::List(items) => items.iter_mut().for_each(unescape),
        Value::Message(message) => message.fields_mut().for_each(|(_, it)| unescape(it)),
        _ => {}
    }
}

/// Moves the entry types of `map<>` behind the declared types, and interprets the two options that
/// the data depends on.
fn arrange(message: &mut DescriptorProto) {
    message.nested_type.sort_by_key(types::is_map_entry);
    if let Some(options) = &mut message.options {
        take_flag(&mut options.uninterpreted_option, "map_entry", &mut options.map_entry);
    }
    for options in message.field.iter_mut().filter_map(|it| it.options.as_mut()) {
        take_flag(&mut options.uninterpreted_option, "packed", &mut options.packed);
    }
}

fn take_flag(options: &mut Vec<UninterpretedOption>, name: &str, flag: &mut Option<bool>) {
    let is_flag = |option: &mut UninterpretedOption| match &option.name[..] {
        [only] => only.name_part == name && !only.is_extension,
        _ => false,
    };
    for option in options.extract_if(.., is_flag) {
        *flag = Some(option.identifier_value() == "true");
    }
}
