//! The types that the files of a schema declare, and the names by which fields refer to them.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use super::file::ProtoFile;

/// A message type. Its `name` is the full one, which begins with a dot.
pub(super) struct MessageType<'a> {
    pub name: String,
    pub proto: &'a DescriptorProto,
    pub file: &'a FileDescriptorProto,
    /// The indexes by which a payload names it.
    position: Vec<usize>,
}

impl MessageType<'_> {
    /// The name without the package.
    pub fn local_name(&self) -> &str {
        &self.name[scope_of(self.file).len() + 1..]
    }
}

/// A file's message types at all levels.
pub(super) fn messages(file: &FileDescriptorProto) -> Vec<MessageType<'_>> {
    let mut found = Vec::new();
    let mut pending = vec![(scope_of(file), Vec::new(), &file.message_type)];
    while let Some((scope, outer, children)) = pending.pop() {
        for (index, proto) in children.iter().enumerate() {
            let name = format!("{scope}.{}", proto.name());
            let position = [&outer[..], &[index]].concat();
            pending.push((name.clone(), position.clone(), &proto.nested_type));
            found.push(MessageType { name, proto, file, position });
        }
    }
    found
}

/// The full name of the type at each position that a payload can name.
pub(super) fn positions(file: &FileDescriptorProto) -> BTreeMap<Vec<usize>, String> {
    let declared = messages(file).into_iter().filter(|it| !is_map_entry(it.proto));
    declared.map(|it| (it.position, it.name)).collect()
}

/// Whether some message has both the entry type of a map and another nested type.
pub(super) fn nests_types_beside_maps(file: &FileDescriptorProto) -> bool {
    messages(file).iter().any(|message| {
        let children = &message.proto.nested_type;
        children.iter().any(is_map_entry) && !children.iter().all(is_map_entry)
    })
}

/// Calls `change` with each message type and its full name, the outer ones first.
pub(super) fn change_messages(
    file: &mut FileDescriptorProto,
    change: &mut dyn FnMut(&mut DescriptorProto, &str),
) {
    let mut pending = vec![(scope_of(file), &mut file.message_type)];
    while let Some((scope, children)) = pending.pop() {
        for message in children {
            let name = format!("{scope}.{}", message.name());
            change(message, &name);
            pending.push((name, &mut message.nested_type));
        }
    }
}

/// The package with a leading dot, or nothing.
pub(super) fn scope_of(file: &FileDescriptorProto) -> String {
    if file.package().is_empty() { String::new() } else { format!(".{}", file.package()) }
}

/// The full names that `name` can stand for in `scope`, the innermost first.
pub(super) fn candidates<'a>(scope: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let (scope, name) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
    let scopes = std::iter::successors(Some(scope), |it| Some(it.rsplit_once('.')?.0));
    scopes.map(move |scope| format!("{scope}.{name}"))
}

/// Gives all fields and methods full type names. Returns a complaint about the first name that is
/// not defined. A field with such a name has no `type`.
pub(super) fn resolve(files: &mut [ProtoFile]) -> Option<String> {
    let mut resolver = NameResolver::default();
    for ProtoFile { proto: file, .. } in &*files {
        let mut scopes = vec![(scope_of(file), &file.enum_type)];
        for message in messages(file) {
            resolver.kinds.insert(message.name.clone(), Type::Message);
            scopes.push((message.name, &message.proto.enum_type));
        }
        for (scope, enums) in scopes {
            let named = enums.iter().map(|it| (format!("{scope}.{}", it.name()), Type::Enum));
            resolver.kinds.extend(named);
        }
    }
    for ProtoFile { proto: file, .. } in files {
        let scope = scope_of(file);
        change_messages(file, &mut |message, scope| {
            let fields = message.field.iter_mut().chain(&mut message.extension);
            fields.for_each(|field| resolver.field(field, scope));
        });
        file.extension.iter_mut().for_each(|field| resolver.field(field, &scope));
        for method in file.service.iter_mut().flat_map(|it| &mut it.method) {
            resolver.name(&mut method.input_type, &scope);
            resolver.name(&mut method.output_type, &scope);
        }
    }
    resolver.undefined
}

#[derive(Default)]
struct NameResolver {
    kinds: HashMap<String, Type>,
    undefined: Option<String>,
}

impl NameResolver {
    fn field(&mut self, field: &mut FieldDescriptorProto, scope: &str) {
        field.json_name = field.json_name.take().or_else(|| Some(camel_case(field.name())));
        self.name(&mut field.extendee, scope);
        if field.type_name().is_empty() {
            return;
        }
        let kind = self.name(&mut field.type_name, scope);
        if kind.is_none() {
            let (name, field) = (field.type_name(), field.name());
            let place = format!("{scope}.{field}");
            let complaint = format!("the type '{name}' of {} is not defined", &place[1..]);
            self.undefined.get_or_insert(complaint);
        }
        if field.r#type() != Type::Group {
            field.r#type = kind.map(i32::from);
        }
    }

    fn name(&self, name: &mut Option<String>, scope: &str) -> Option<Type> {
        let full = candidates(scope, name.as_ref()?).find(|it| self.kinds.contains_key(it))?;
        Some(self.kinds[&*name.insert(full)])
    }
}

pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|it| it.map_entry())
}

/// The index of a field's oneof, unless the compiler has made that up for an `optional` field.
pub(super) fn real_oneof(field: &FieldDescriptorProto) -> Option<i32> {
    field.oneof_index.filter(|_| !field.proto3_optional())
}

/// A field's label as it is written, with a space, or nothing.
pub(super) fn label(field: &FieldDescriptorProto, file: &FileDescriptorProto) -> &'static str {
    let needs_label = file.syntax() != "proto3" && field.oneof_index.is_none();
    match field.label() {
        Label::Required => "required ",
        Label::Repeated => "repeated ",
        Label::Optional if needs_label || field.proto3_optional() => "optional ",
        Label::Optional => "",
    }
}

/// A field's type as it is written.
pub(super) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.into(),
    }
}

/// The name that a field has in JSON by default.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap_or_default().to_string();
    for mut letters in words.map(str::chars) {
        result.extend(letters.next().map(|it| it.to_ascii_uppercase()));
        result.extend(letters);
    }
    result
}
