//! The rules for Protobuf in `docs/reference/schema-compatibility.md`.

use std::collections::{BTreeMap, HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto};

use super::ProtobufSchema;
use super::types::{self, MessageType, is_map_entry, label, real_oneof, scope_of, type_name};
use crate::format::Incompatibility;

/// The message types of a schema and its imports, by their full names.
type MessageTypes<'a> = HashMap<String, MessageType<'a>>;

pub(super) fn check(reader: &ProtobufSchema, writer: &ProtobufSchema) -> Vec<Incompatibility> {
    let [readers, writers] = [reader, writer].map(|schema| {
        let all = schema.files.iter().flat_map(|it| types::messages(&it.proto));
        all.map(|it| (it.name.clone(), it)).collect::<MessageTypes<'_>>()
    });
    let mut check = CompatibilityCheck {
        readers: &readers,
        writers: &writers,
        seen: HashSet::new(),
        found: Vec::new(),
    };
    let [reader, writer] = [reader, writer].map(ProtobufSchema::declaring_file);
    if reader.package() != writer.package() {
        check.differs("package", reader.package(), writer.package());
    }
    check.declarations(&scope_of(reader), &scope_of(writer), &writer.message_type);
    check.found
}

/// A field with the message type that has it, and the one that it holds.
struct MessageField<'a> {
    proto: &'a FieldDescriptorProto,
    owner: &'a MessageType<'a>,
    held: Option<&'a MessageType<'a>>,
}

impl MessageField<'_> {
    fn path(&self) -> String {
        format!("{}.{}", self.owner.name, self.proto.name())
    }

    fn is_map(&self) -> bool {
        self.held.is_some_and(|it| is_map_entry(it.proto))
    }

    fn is_required(&self) -> bool {
        self.proto.label() == Label::Required
    }

    fn label(&self) -> &'static str {
        label(self.proto, self.owner.file)
    }

    fn oneof(&self) -> Option<&str> {
        Some(self.owner.proto.oneof_decl.get(real_oneof(self.proto)? as usize)?.name())
    }

    fn described(&self) -> String {
        let kind = type_name(self.proto);
        if self.is_map() {
            "map".into()
        } else {
            format!("{}{}", self.label(), kind.trim_start_matches('.'))
        }
    }
}

/// A message's fields by their numbers.
fn fields<'a>(
    owner: &'a MessageType<'a>,
    all: &'a MessageTypes<'a>,
) -> BTreeMap<i32, MessageField<'a>> {
    let field = |proto: &'a FieldDescriptorProto| MessageField {
        proto,
        owner,
        held: all.get(proto.type_name()),
    };
    owner.proto.field.iter().map(|it| (it.number(), field(it))).collect()
}

struct CompatibilityCheck<'a> {
    readers: &'a MessageTypes<'a>,
    writers: &'a MessageTypes<'a>,
    /// The full names of the pairs of types that have been reached. Types may contain themselves.
    seen: HashSet<[&'a str; 2]>,
    found: Vec<Incompatibility>,
}

impl<'a> CompatibilityCheck<'a> {
    /// Compares the types that the writer declares in a scope with those in the reader's.
    fn declarations(
        &mut self,
        reader_scope: &str,
        writer_scope: &str,
        written: &[DescriptorProto],
    ) {
        for name in written.iter().filter(|it| !is_map_entry(it)).map(DescriptorProto::name) {
            let Some(writer) = self.writers.get(&format!("{writer_scope}.{name}")) else {
                continue;
            };
            match self.readers.get(&format!("{reader_scope}.{name}")) {
                Some(reader) => self.message(reader, writer),
                None => self.report(&writer.name, "the reader lacks this message type"),
            }
        }
    }

    fn message(&mut self, reader: &'a MessageType<'a>, writer: &'a MessageType<'a>) {
        if !self.seen.insert([&reader.name, &writer.name]) {
            return;
        }
        let read = fields(reader, self.readers);
        let written = fields(writer, self.writers);
        // The first of the writer's fields that each of the reader's oneofs has.
        let mut firsts: HashMap<&str, &MessageField<'_>> = HashMap::new();
        for (number, field) in &read {
            let Some(source) = written.get(number) else {
                if field.is_required() {
                    self.report(&field.path(), "the writer lacks this required field");
                }
                continue;
            };
            self.field(field, source);
            let Some(oneof) = field.oneof() else { continue };
            if let Some(first) = firsts.get(oneof)
                && (first.oneof().is_none() || first.oneof() != source.oneof())
            {
                let both = format!("{} and {}", first.proto.name(), source.proto.name());
                let reason = format!("the writer may set both {both}, but the reader keeps one");
                self.report(&format!("{}.{oneof}", reader.name), &reason);
            }
            firsts.entry(oneof).or_insert(source);
        }
        let kept = written.iter().filter(|(number, _)| read.contains_key(number));
        let oneofs: HashSet<_> =
            kept.map(|(_, it)| it).chain(read.values()).filter_map(MessageField::oneof).collect();
        for (_, field) in written.iter().filter(|(number, _)| !read.contains_key(number)) {
            if field.is_required() {
                self.report(&field.path(), "the reader lacks this required field");
            } else if field.oneof().is_some_and(|it| oneofs.contains(it)) {
                self.report(&field.path(), "the reader lacks this field of a oneof");
            }
        }
        self.declarations(&reader.name, &writer.name, &writer.proto.nested_type);
    }

    fn field(&mut self, reader: &MessageField<'a>, writer: &MessageField<'a>) {
        let is_compatible = match (reader.held, writer.held, [reader, writer].map(encoding)) {
            (Some(read), Some(written), _) => {
                let is_same_shape = reader.is_map() == writer.is_map();
                if is_same_shape && (reader.is_map() || read.local_name() == written.local_name()) {
                    return self.message(read, written);
                }
                false
            }
            // Nothing is known about a type that is not defined.
            (_, _, [None, _] | [_, None] | [Some(Type::Bytes), Some(Type::Bytes)]) => true,
            (_, _, [read, written]) => {
                let has_labels = !reader.label().is_empty() && !writer.label().is_empty();
                read == written && (!has_labels || reader.label() == writer.label())
            }
        };
        if !is_compatible {
            self.differs(&reader.path(), &reader.described(), &writer.described());
        }
    }

    fn differs(&mut self, path: &str, read: &str, written: &str) {
        self.report(path, &format!("the reader has `{read}`, but the writer has `{written}`"));
    }

    fn report(&mut self, path: &str, reason: &str) {
        let path = path.trim_start_matches('.').into();
        self.found.push(Incompatibility { path, reason: reason.into() });
    }
}

/// One type for each group of types that can read each other's data.
fn encoding(field: &MessageField<'_>) -> Option<Type> {
    field.proto.r#type?;
    Some(match field.proto.r#type() {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        other => other,
    })
}
