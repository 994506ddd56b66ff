//! The rules for Protobuf in `docs/reference/schema-compatibility.md`.

use std::collections::HashSet;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::print::{label, real_oneof};
use crate::format::Incompatibility;

pub(super) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<Incompatibility> {
    let mut check = CompatibilityCheck::default();
    if reader.package_name() != writer.package_name() {
        check.differs("package", reader.package_name(), writer.package_name());
    }
    check.declarations(reader.messages().collect(), writer.messages().collect());
    check.found
}

#[derive(Default)]
struct CompatibilityCheck {
    /// The full names of the pairs of types that have been reached. Types may contain themselves.
    seen: HashSet<[String; 2]>,
    found: Vec<Incompatibility>,
}

impl CompatibilityCheck {
    fn declarations(&mut self, readers: Vec<MessageDescriptor>, writers: Vec<MessageDescriptor>) {
        for writer in writers.iter().filter(|it| !it.is_map_entry()) {
            match readers.iter().find(|it| it.name() == writer.name()) {
                Some(reader) => self.message(reader, writer),
                None => self.report(writer.full_name(), "the reader lacks this message type"),
            }
        }
    }

    fn message(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        if !self.seen.insert([reader, writer].map(|it| it.full_name().to_string())) {
            return;
        }
        for field in reader.fields() {
            if let Some(written) = writer.get_field(field.number()) {
                self.field(&field, &written);
            } else if field.is_required() {
                self.report(field.full_name(), "the writer lacks this required field");
            }
        }
        for field in writer.fields().filter(|it| reader.get_field(it.number()).is_none()) {
            let oneof_remains = real_oneof(&field).is_some_and(|oneof| {
                reader.oneofs().any(|it| it.name() == oneof.name())
                    || oneof.fields().any(|it| reader.get_field(it.number()).is_some())
            });
            if field.is_required() {
                self.report(field.full_name(), "the reader lacks this required field");
            } else if oneof_remains {
                self.report(field.full_name(), "the reader lacks this field of a oneof");
            }
        }
        for oneof in reader.oneofs() {
            let mut written = oneof.fields().filter_map(|it| writer.get_field(it.number()));
            let Some(first) = written.next() else { continue };
            let own_oneof = real_oneof(&first);
            if let Some(other) =
                written.find(|it| own_oneof.is_none() || real_oneof(it) != own_oneof)
            {
                let both = format!("{} and {}", first.name(), other.name());
                let reason = format!("the writer may set both {both}, but the reader keeps one");
                self.report(oneof.full_name(), &reason);
            }
        }
        self.declarations(reader.child_messages().collect(), writer.child_messages().collect());
    }

    fn field(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        let [read_label, written_label] = [reader, writer].map(label_of);
        let is_same_shape = reader.is_map() == writer.is_map();
        let is_compatible = match (encoding(reader.kind()), encoding(writer.kind())) {
            (Kind::Message(read), Kind::Message(written))
                if is_same_shape
                    && (reader.is_map() || local_name(&read) == local_name(&written)) =>
            {
                return self.message(&read, &written);
            }
            (Kind::Bytes, Kind::Bytes) => true,
            (read, written) => {
                let has_labels = !read_label.is_empty() && !written_label.is_empty();
                read == written && (!has_labels || read_label == written_label)
            }
        };
        if !is_compatible {
            self.differs(reader.full_name(), &described(reader), &described(writer));
        }
    }

    fn differs(&mut self, path: &str, read: &str, written: &str) {
        self.report(path, &format!("the reader has `{read}`, but the writer has `{written}`"));
    }

    fn report(&mut self, path: &str, reason: &str) {
        self.found.push(Incompatibility { path: path.into(), reason: reason.into() });
    }
}

/// One type for each group of types that can read each other's data.
fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other,
    }
}

/// A type's name without its package.
pub(super) fn local_name(kind: &MessageDescriptor) -> &str {
    kind.full_name()[kind.package_name().len()..].trim_start_matches('.')
}

fn label_of(field: &FieldDescriptor) -> &'static str {
    label(field.field_descriptor_proto(), &field.parent_file())
}

fn described(field: &FieldDescriptor) -> String {
    if field.is_map() { "map".into() } else { format!("{}{:?}", label_of(field), field.kind()) }
}
