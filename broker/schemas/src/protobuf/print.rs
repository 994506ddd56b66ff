//! Prints a compiled file, with full names and without comments or options of extension ranges.
//!
//! Invariant: message types keep their positions, because payloads name them by index. The types
//! that maps and groups declare have positions too.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, OneofDescriptor, ReflectMessage, ServiceDescriptor, Syntax, Value,
};

use crate::format::{InvalidInput, invalid};

/// The order of imports, fields, enum values and reservations.
#[derive(Clone, Copy)]
pub(super) enum PrintOrder {
    Declared,
    Sorted,
}

impl PrintOrder {
    fn arrange<T, K: Ord>(self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
        let mut items: Vec<T> = items.collect();
        match self {
            PrintOrder::Declared => {}
            PrintOrder::Sorted => items.sort_by_key(key),
        }
        items
    }
}

pub(super) fn file(file: &FileDescriptor, order: PrintOrder) -> Result<String, InvalidInput> {
    let proto = file.file_descriptor_proto();
    let version = if file.syntax() == Syntax::Proto3 { 3 } else { 2 };
    let mut head = format!("syntax = \"proto{version}\";\n");
    if !file.package_name().is_empty() {
        head += &format!("package {};\n", file.package_name());
    }
    let mut imports = String::new();
    for (name, index) in order.arrange(proto.dependency.iter().zip(0..), |it| it.0) {
        let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
        let weak = if proto.weak_dependency.contains(&index) { "weak " } else { "" };
        imports += &format!("import {public}{weak}{};\n", quoted(name));
    }
    let mut parts = vec![Ok(head), Ok(imports), option_lines(&file.options())];
    parts.extend(file.messages().map(|it| message(&it, order)));
    parts.extend(file.enums().map(|it| enumeration(&it, order)));
    parts.extend(file.extensions().map(|it| extension(&it)));
    parts.extend(file.services().map(|it| service(&it)));
    let mut parts = parts.into_iter().collect::<Result<Vec<_>, _>>()?;
    parts.retain(|it| !it.is_empty());
    Ok(parts.join("\n"))
}

fn message(kind: &MessageDescriptor, order: PrintOrder) -> Result<String, InvalidInput> {
    Ok(block(&format!("message {}", kind.name()), &message_body(kind, order)?))
}

fn message_body(kind: &MessageDescriptor, order: PrintOrder) -> Result<String, InvalidInput> {
    let mut body = option_lines(&kind.options())?;
    let ranges = kind.reserved_ranges().map(|it| i64::from(it.start)..=i64::from(it.end) - 1);
    body += &reservations(ranges, kind.reserved_names(), order);
    for range in order.arrange(kind.extension_ranges(), |it| it.start) {
        body += &format!("extensions {} to {};\n", range.start, i64::from(range.end) - 1);
    }

    let declared = kind.descriptor_proto().field.iter();
    let declared = declared.filter_map(|it| kind.get_field_by_name(it.name()));
    let fields = order.arrange(declared, FieldDescriptor::number);
    let implied: Vec<_> = fields.iter().filter_map(implied_type).collect();
    let mut children = kind.child_messages();
    let mut printed_oneofs = Vec::new();
    for first in &fields {
        let oneof = real_oneof(first);
        let members = match &oneof {
            Some(oneof) if printed_oneofs.contains(oneof) => continue,
            Some(oneof) => order.arrange(oneof.fields(), FieldDescriptor::number),
            None => vec![first.clone()],
        };
        let mut lines = String::new();
        for member in &members {
            if implied_type(member).is_some() {
                for child in children.by_ref().take_while(|it| !implied.contains(it)) {
                    body += &message(&child, order)?;
                }
            }
            lines += &field(member, order)?;
        }
        if let Some(oneof) = oneof {
            let options = option_lines(&oneof.options())?;
            lines = block(&format!("oneof {}", oneof.name()), &(options + &lines));
            printed_oneofs.push(oneof);
        }
        body += &lines;
    }

    for child in children {
        body += &message(&child, order)?;
    }
    for child in kind.child_enums() {
        body += &enumeration(&child, order)?;
    }
    for child in kind.child_extensions() {
        body += &extension(&child)?;
    }
    Ok(body)
}

/// The nested type that a map or a group declares.
fn implied_type(field: &FieldDescriptor) -> Option<MessageDescriptor> {
    let kind = field.kind().as_message()?.clone();
    let is_nested = kind.parent_message().as_ref() == Some(field.parent_message());
    (is_nested && (field.is_map() || field.is_group())).then_some(kind)
}

/// A field's oneof, unless the compiler has made it up for an `optional` field.
pub(super) fn real_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|it| !it.is_synthetic())
}

/// A field's label as it is written, with a space, or nothing.
pub(super) fn label(field: &FieldDescriptorProto, file: &FileDescriptor) -> &'static str {
    let needs_label = file.syntax() == Syntax::Proto2 && field.oneof_index.is_none();
    match field.label() {
        Label::Required => "required ",
        Label::Repeated => "repeated ",
        Label::Optional if needs_label || field.proto3_optional() => "optional ",
        Label::Optional => "",
    }
}

fn field(field: &FieldDescriptor, order: PrintOrder) -> Result<String, InvalidInput> {
    let proto = field.field_descriptor_proto();
    let name = field.name();
    let mut options = options(&field.options())?;
    if proto.default_value.is_some() {
        options.push(format!("default = {}", literal(&field.default_value(), &field.kind())?));
    }
    if field.json_name() != camel_case(name) {
        options.push(format!("json_name = {}", quoted(field.json_name())));
    }
    let label = label(proto, &field.parent_file());
    let end = format!("= {}{}", field.number(), bracketed(&options));
    Ok(match implied_type(field) {
        Some(group) if field.is_group() => {
            block(&format!("{label}group {} {end}", group.name()), &message_body(&group, order)?)
        }
        Some(entry) => {
            let types: Vec<_> = entry.fields().map(|it| type_name(&it.kind())).collect();
            format!("map<{}> {name} {end};\n", types.join(", "))
        }
        None => format!("{label}{} {name} {end};\n", type_name(&field.kind())),
    })
}

fn extension(field: &ExtensionDescriptor) -> Result<String, InvalidInput> {
    let proto = field.field_descriptor_proto();
    let name = field.name();
    if field.is_group() {
        return Err(invalid!("the extension {name} is a group, which is not supported"));
    }
    let mut options = options(&field.options())?;
    if proto.default_value.is_some() {
        options.push(format!("default = {}", literal(&field.default_value(), &field.kind())?));
    }
    let label = label(proto, &field.parent_file());
    let kind = type_name(&field.kind());
    let line = format!("{label}{kind} {name} = {}{};", field.number(), bracketed(&options));
    Ok(block(&format!("extend .{}", field.containing_message().full_name()), &line))
}

fn enumeration(kind: &EnumDescriptor, order: PrintOrder) -> Result<String, InvalidInput> {
    let mut body = option_lines(&kind.options())?;
    let ranges = kind.reserved_ranges().map(|it| i64::from(*it.start())..=i64::from(*it.end()));
    body += &reservations(ranges, kind.reserved_names(), order);
    let declared = kind.enum_descriptor_proto().value.iter();
    let declared = declared.filter_map(|it| kind.get_value_by_name(it.name()));
    // The first value is the default, so it stays first.
    for value in order.arrange(declared, |it| (*it != kind.default_value(), it.number())) {
        let options = bracketed(&options(&value.options())?);
        body += &format!("{} = {}{options};\n", value.name(), value.number());
    }
    Ok(block(&format!("enum {}", kind.name()), &body))
}

fn service(service: &ServiceDescriptor) -> Result<String, InvalidInput> {
    let argument = |kind: MessageDescriptor, is_stream| {
        format!("({}.{})", if is_stream { "stream " } else { "" }, kind.full_name())
    };
    let mut body = option_lines(&service.options())?;
    for method in service.methods() {
        let input = argument(method.input(), method.is_client_streaming());
        let output = argument(method.output(), method.is_server_streaming());
        let head = format!("rpc {}{input} returns {output}", method.name());
        body += &block(&head, &option_lines(&method.options())?);
    }
    Ok(block(&format!("service {}", service.name()), &body))
}

fn reservations<'a>(
    ranges: impl Iterator<Item = RangeInclusive<i64>>,
    names: impl Iterator<Item = &'a str>,
    order: PrintOrder,
) -> String {
    let ranges = order.arrange(ranges, |it| *it.start()).into_iter();
    let ranges = ranges.map(|range| match range.into_inner() {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first} to {last}"),
    });
    let names = order.arrange(names, |it| *it).into_iter().map(quoted);
    ranges.chain(names).map(|it| format!("reserved {it};\n")).collect()
}

/// Each option as `name = value`. A repeated option occurs once for each value.
fn options(set: &DynamicMessage) -> Result<Vec<String>, InvalidInput> {
    let mut options = Vec::new();
    for (name, values) in assignments(set, |name| format!("(.{name})"))? {
        options.extend(values.iter().map(|value| format!("{name} = {value}")));
    }
    Ok(options)
}

fn option_lines(set: &DynamicMessage) -> Result<String, InvalidInput> {
    Ok(options(set)?.iter().map(|it| format!("option {it};\n")).collect())
}

/// The names of the fields that are set in `message`, with their values.
fn assignments(
    message: &DynamicMessage,
    extension_name: fn(&str) -> String,
) -> Result<BTreeMap<String, Vec<String>>, InvalidInput> {
    if let Some(field) = message.unknown_fields().next() {
        let kind = message.descriptor();
        return Err(invalid!("no import declares option {} of {}", field.number(), kind.name()));
    }
    let mut all = BTreeMap::new();
    for (field, value) in message.fields() {
        all.insert(field.name().to_string(), literals(value, &field.kind())?);
    }
    for (field, value) in message.extensions() {
        all.insert(extension_name(field.full_name()), literals(value, &field.kind())?);
    }
    Ok(all)
}

/// The elements of a list or a map, or else the one value.
fn literals(value: &Value, kind: &Kind) -> Result<Vec<String>, InvalidInput> {
    match (value, kind) {
        (Value::List(items), _) => items.iter().map(|it| literal(it, kind)).collect(),
        (Value::Map(map), Kind::Message(entry)) => {
            let mut entries = Vec::new();
            for (key, value) in BTreeMap::from_iter(map) {
                let key = literal(&key.clone().into(), &entry.map_entry_key_field().kind())?;
                let value = literal(value, &entry.map_entry_value_field().kind())?;
                entries.push(format!("{{key: {key}, value: {value}}}"));
            }
            Ok(entries)
        }
        _ => Ok(vec![literal(value, kind)?]),
    }
}

/// The library's own text would list a map's entries in random order.
fn literal(value: &Value, kind: &Kind) -> Result<String, InvalidInput> {
    Ok(match value {
        Value::Message(message) => {
            let fields = assignments(message, |name| format!("[{name}]"))?;
            let fields = fields.iter().map(|(name, values)| match &values[..] {
                [value] => format!("{name}: {value}"),
                values => format!("{name}: [{}]", values.join(", ")),
            });
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|it| it.get_value(*number));
            named.ok_or_else(|| invalid!("{kind:?} has no value {number}"))?.name().to_string()
        }
        Value::String(text) => quoted(text),
        // The language spells NaN in lower case.
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        _ => value.to_string(),
    })
}

fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(_) | Kind::Enum(_) => format!(".{kind:?}"),
        _ => format!("{kind:?}"),
    }
}

/// The name that a field has in JSON by default.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap_or_default().to_string();
    for mut letters in words.map(str::chars) {
        result.extend(letters.next().map(|it| it.to_ascii_uppercase()));
        result.extend(letters);
    }
    result
}

fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|it| match u8::try_from(it) {
        Ok(byte) if byte.is_ascii() => byte.escape_ascii().to_string(),
        _ => it.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn block(head: &str, body: &str) -> String {
    let body: String = body.lines().map(|line| format!("  {line}\n")).collect();
    format!("{head} {{\n{body}}}\n")
}
