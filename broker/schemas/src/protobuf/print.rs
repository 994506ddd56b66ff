//! Prints a file, with full type names and without comments.
//!
//! Nested types come before the fields. Their positions are then the same for `protoc`, which
//! counts the entry type of each `map<>`, and for Confluent's parser, which does not.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto,
};

use super::options::{FileOptionTable, quoted};
use super::types::{camel_case, is_map_entry, label, real_oneof, scope_of, type_name};

// The numbers of the lists in `descriptor.proto`, which make up an element's path.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const FILE_SERVICES: i32 = 6;
const FILE_EXTENSIONS: i32 = 7;
const FIELDS: i32 = 2;
const NESTED_MESSAGES: i32 = 3;
const NESTED_ENUMS: i32 = 4;
const EXTENSION_RANGES: i32 = 5;
const NESTED_EXTENSIONS: i32 = 6;
const ONEOFS: i32 = 8;
const ENUM_VALUES: i32 = 2;
const METHODS: i32 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PrintStyle {
    /// Fields and enum values keep their order. The entry type of a map is written out if a
    /// declared type follows it.
    Declared,
    /// The same, but fields and enum values are sorted.
    Sorted,
    /// Like `Sorted`, but each map is a `map<>`. Java's serializer expects this with `normalize`,
    /// and then leaves the entry types out of its positions.
    Normalized,
}

/// An element with its path in the descriptor.
struct Element<'a, T> {
    proto: &'a T,
    path: Vec<i32>,
}

fn elements<'a, T>(outer: &[i32], list: i32, items: &'a [T]) -> Vec<Element<'a, T>> {
    let element = |(index, proto)| Element { proto, path: [outer, &[list, index]].concat() };
    (0..).zip(items).map(element).collect()
}

pub(super) fn file(
    file: &FileDescriptorProto,
    options: &FileOptionTable,
    style: PrintStyle,
) -> String {
    let printer = FilePrinter { file, options, style };
    let version = if file.syntax() == "proto3" { 3 } else { 2 };
    let mut head = format!("syntax = \"proto{version}\";\n");
    if !file.package().is_empty() {
        head += &format!("package {};\n", file.package());
    }
    let mut imports = Vec::new();
    for (name, index) in file.dependency.iter().zip(0..) {
        let public = if file.public_dependency.contains(&index) { "public " } else { "" };
        let weak = if file.weak_dependency.contains(&index) { "weak " } else { "" };
        imports.push(format!("import {public}{weak}{};\n", quoted(name)));
    }
    imports.sort();
    let scope = scope_of(file);
    let mut parts = vec![head, imports.concat(), printer.option_lines(&[])];
    let messages = elements(&[], FILE_MESSAGES, &file.message_type);
    parts.extend(messages.iter().map(|it| printer.message(it, &scope)));
    parts.extend(
        elements(&[], FILE_ENUMS, &file.enum_type).iter().map(|it| printer.enumeration(it)),
    );
    parts.extend(
        elements(&[], FILE_EXTENSIONS, &file.extension).iter().map(|it| printer.extension(it)),
    );
    parts.extend(elements(&[], FILE_SERVICES, &file.service).iter().map(|it| printer.service(it)));
    parts.retain(|it| !it.is_empty());
    parts.join("\n")
}

struct FilePrinter<'a> {
    file: &'a FileDescriptorProto,
    options: &'a FileOptionTable,
    style: PrintStyle,
}

type MessageElement<'a> = Element<'a, DescriptorProto>;
type FieldElement<'a> = Element<'a, FieldDescriptorProto>;

impl FilePrinter<'_> {
    fn message(&self, message: &MessageElement<'_>, scope: &str) -> String {
        block(&format!("message {}", message.proto.name()), &self.message_body(message, scope))
    }

    fn message_body(&self, message: &MessageElement<'_>, outer: &str) -> String {
        let Element { proto, path } = message;
        let scope = &format!("{outer}.{}", proto.name());
        let mut body = self.option_lines(path);
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|it| i64::from(it.start())..=i64::from(it.end()) - 1);
        body += &reservations(ranges, &proto.reserved_name);
        for Element { proto: range, path } in
            elements(path, EXTENSION_RANGES, &proto.extension_range)
        {
            let options = bracketed(&self.options.of(&path));
            body += &format!(
                "extensions {} to {}{options};\n",
                range.start(),
                i64::from(range.end()) - 1
            );
        }
        body += &self.types_and_fields(message, scope);
        for child in elements(path, NESTED_ENUMS, &proto.enum_type) {
            body += &self.enumeration(&child);
        }
        for child in elements(path, NESTED_EXTENSIONS, &proto.extension) {
            body += &self.extension(&child);
        }
        body
    }

    fn types_and_fields(&self, message: &MessageElement<'_>, scope: &str) -> String {
        let Element { proto, path } = message;
        let children = elements(path, NESTED_MESSAGES, &proto.nested_type);
        let full_name = |child: &MessageElement<'_>| format!("{scope}.{}", child.proto.name());
        let users: HashMap<_, _> = proto.field.iter().map(|it| (it.type_name(), it)).collect();
        let user_of = |child: &MessageElement<'_>| users.get(&*full_name(child)).copied();
        let is_group = |child: &MessageElement<'_>| {
            user_of(child).is_some_and(|it| it.r#type() == Type::Group)
        };
        let is_map =
            |child: &MessageElement<'_>| user_of(child).is_some_and(|it| is_map(it, child.proto));

        // The types that a field declares, by their full names, and those that are written out.
        let mut implied = HashMap::new();
        let mut declared = Vec::new();
        for child in children.iter().rev() {
            let may_move = declared.is_empty() || self.style == PrintStyle::Normalized;
            if is_map(child) && may_move {
                implied.insert(full_name(child), child);
            } else {
                implied.extend(is_group(child).then(|| (full_name(child), child)));
                declared.push(child);
            }
        }
        // A group has the position of its field, so the types after it have to wait for that field.
        let has_groups = children.iter().any(is_group);
        let mut declared = declared.into_iter().rev().peekable();
        let mut types_after = |groups: usize| {
            let mut text = String::new();
            for passed in 0..=groups {
                if passed > 0 {
                    declared.next();
                }
                while let Some(child) = declared.next_if(|it| !is_group(it)) {
                    text += &self.message(child, scope);
                }
            }
            text
        };

        let mut fields = elements(path, FIELDS, &proto.field);
        if self.style != PrintStyle::Declared && !has_groups {
            fields.sort_by_key(|it| it.proto.number());
        }
        let mut runs: Vec<Vec<&FieldElement<'_>>> = Vec::new();
        let mut oneof_runs = HashMap::new();
        for field in &fields {
            let next = runs.len();
            let run =
                real_oneof(field.proto).map_or(next, |it| *oneof_runs.entry(it).or_insert(next));
            runs.resize_with(next.max(run + 1), Vec::new);
            runs[run].push(field);
        }
        let mut text = types_after(0);
        for run in runs {
            let print = |it: &&FieldElement<'_>| {
                self.field(it, implied.get(it.proto.type_name()).copied(), scope)
            };
            let lines: String = run.iter().map(print).collect();
            text += &match real_oneof(run[0].proto) {
                Some(index) => {
                    let name = proto.oneof_decl.get(index as usize).map_or("", |it| it.name());
                    let options = self.option_lines(&[path, &[ONEOFS, index][..]].concat());
                    block(&format!("oneof {name}"), &(options + &lines))
                }
                None => lines,
            };
            text += &types_after(run.iter().filter(|it| it.proto.r#type() == Type::Group).count());
        }
        text
    }

    /// `implied` is the type that the field declares as a map or a group.
    fn field(
        &self,
        field: &FieldElement<'_>,
        implied: Option<&MessageElement<'_>>,
        scope: &str,
    ) -> String {
        let Element { proto, path } = field;
        let name = proto.name();
        let mut options = self.options.of(path);
        options.extend(default_value(proto).map(|it| format!("default = {it}")));
        if proto.json_name() != camel_case(name) {
            options.push(format!("json_name = {}", quoted(proto.json_name())));
        }
        let label = label(proto, self.file);
        let end = format!("= {}{}", proto.number(), bracketed(&options));
        match implied {
            Some(group) if proto.r#type() == Type::Group => block(
                &format!("{label}group {} {end}", group.proto.name()),
                &self.message_body(group, scope),
            ),
            Some(entry) if is_map(proto, entry.proto) => {
                let types: Vec<_> = entry.proto.field.iter().map(type_name).collect();
                format!("map<{}> {name} {end};\n", types.join(", "))
            }
            _ => format!("{label}{} {name} {end};\n", type_name(proto)),
        }
    }

    fn extension(&self, field: &FieldElement<'_>) -> String {
        block(&format!("extend {}", field.proto.extendee()), &self.field(field, None, ""))
    }

    fn enumeration(&self, kind: &Element<'_, EnumDescriptorProto>) -> String {
        let Element { proto, path } = kind;
        let mut body = self.option_lines(path);
        let ranges =
            proto.reserved_range.iter().map(|it| i64::from(it.start())..=i64::from(it.end()));
        body += &reservations(ranges, &proto.reserved_name);
        let mut values = elements(path, ENUM_VALUES, &proto.value);
        // The first value is the default, so it stays first.
        if self.style != PrintStyle::Declared
            && let [_, others @ ..] = &mut values[..]
        {
            others.sort_by_key(|it| it.proto.number());
        }
        for Element { proto: value, path } in values {
            let options = bracketed(&self.options.of(&path));
            body += &format!("{} = {}{options};\n", value.name(), value.number());
        }
        block(&format!("enum {}", proto.name()), &body)
    }

    fn service(&self, service: &Element<'_, ServiceDescriptorProto>) -> String {
        let argument =
            |name, is_stream| format!("({}{name})", if is_stream { "stream " } else { "" });
        let mut body = self.option_lines(&service.path);
        for Element { proto: method, path } in
            elements(&service.path, METHODS, &service.proto.method)
        {
            let input = argument(method.input_type(), method.client_streaming());
            let output = argument(method.output_type(), method.server_streaming());
            let head = format!("rpc {}{input} returns {output}", method.name());
            body += &block(&head, &self.option_lines(&path));
        }
        block(&format!("service {}", service.proto.name()), &body)
    }

    fn option_lines(&self, path: &[i32]) -> String {
        self.options.of(path).iter().map(|it| format!("option {it};\n")).collect()
    }
}

/// Whether a field and its type are exactly what a `map<>` stands for.
fn is_map(field: &FieldDescriptorProto, entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    is_map_entry(entry)
        && field.label() == Label::Repeated
        && entry.name() == camel_case(&format!("_{}", field.name())) + "Entry"
        && [key.number(), value.number()] == [1, 2]
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
}

fn default_value(field: &FieldDescriptorProto) -> Option<String> {
    let text = field.default_value.as_ref()?;
    Some(match (field.r#type(), text.parse::<f64>()) {
        (Type::String, _) => quoted(text),
        // A descriptor has these with their escapes.
        (Type::Bytes, _) => format!("\"{text}\""),
        (Type::Float | Type::Double, Ok(number)) => format!("{number:?}").to_lowercase(),
        _ => text.clone(),
    })
}

fn reservations(ranges: impl Iterator<Item = RangeInclusive<i64>>, names: &[String]) -> String {
    let mut ranges = Vec::from_iter(ranges.map(RangeInclusive::into_inner));
    ranges.sort_unstable();
    let ranges = ranges.into_iter().map(|range| match range {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first} to {last}"),
    });
    let mut names = Vec::from_iter(names.iter().map(|it| quoted(it)));
    names.sort();
    ranges.chain(names).map(|it| format!("reserved {it};\n")).collect()
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn block(head: &str, body: &str) -> String {
    let body: String = body.lines().map(|line| format!("  {line}\n")).collect();
    format!("{head} {{\n{body}}}\n")
}
