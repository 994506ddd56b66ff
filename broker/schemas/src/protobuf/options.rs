//! The options of a file. A declared option has one form, however it was written or encoded. One
//! that no import declares stays as it was written, and only a text can hold it.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, ReflectMessage, Value};

use super::file::ProtoFile;
use super::types::{candidates, scope_of};
use crate::format::InvalidInput;

/// The options of each element, by the element's path in the descriptor.
pub(super) struct FileOptionTable {
    pool: DescriptorPool,
    elements: HashMap<Vec<i32>, ElementOptions>,
}

struct ElementOptions {
    declared: DynamicMessage,
    /// Each has the form `name = value`.
    undeclared: Vec<String>,
}

impl FileOptionTable {
    /// `pool` has the declarations of the custom options.
    pub fn read(file: &ProtoFile, pool: DescriptorPool) -> Result<FileOptionTable, InvalidInput> {
        let scope = scope_of(&file.proto);
        let mut elements = HashMap::new();
        visit(&mut decode(&pool, &file.encoded)?, &mut Vec::new(), &mut |path, options| {
            let mut element = ElementOptions { declared: options.clone(), undeclared: Vec::new() };
            let written = element.declared.take_field_by_name("uninterpreted_option");
            let written = written.iter().filter_map(Value::as_list).flatten();
            for option in written.filter_map(|it| it.as_message()?.transcode_to().ok()) {
                if interpret(&option, &scope, &mut element.declared).is_none() {
                    element.undeclared.push(as_written(&option));
                }
            }
            elements.insert(path.to_vec(), element);
        });
        Ok(FileOptionTable { pool, elements })
    }

    /// The file's descriptor with the declared options. Unlike `file`, it can hold custom ones.
    pub fn apply_to(&self, file: &FileDescriptorProto) -> Result<DynamicMessage, InvalidInput> {
        let mut descriptor = decode(&self.pool, &file.encode_to_vec())?;
        visit(&mut descriptor, &mut Vec::new(), &mut |path, options| {
            *options = self.elements[path].declared.clone();
        });
        Ok(descriptor)
    }

    /// An element's options as `name = value`. A repeated option occurs once for each value.
    pub fn of(&self, path: &[i32]) -> Vec<String> {
        let Some(element) = self.elements.get(path) else { return Vec::new() };
        let mut options = Vec::new();
        for (name, values) in assignments(&element.declared, |name| format!("({name})")) {
            options.extend(values.iter().map(|value| format!("{name} = {value}")));
        }
        [options, element.undeclared.clone()].concat()
    }
}

fn decode(pool: &DescriptorPool, encoded: &[u8]) -> Result<DynamicMessage, InvalidInput> {
    let kind = pool.get_message_by_name("google.protobuf.FileDescriptorProto");
    let kind = kind.expect("each pool has the well-known types");
    DynamicMessage::decode(kind, encoded).map_err(InvalidInput::new)
}

/// Calls `each` with the path and the options of every element that has some.
fn visit(
    element: &mut DynamicMessage,
    path: &mut Vec<i32>,
    each: &mut dyn FnMut(&[i32], &mut DynamicMessage),
) {
    for (field, value) in element.fields_mut() {
        match value {
            Value::Message(options) if field.name() == "options" => each(path, options),
            Value::List(items) => {
                for (index, child) in (0..).zip(items.iter_mut().filter_map(Value::as_message_mut))
                {
                    path.extend([field.number() as i32, index]);
                    visit(child, path, each);
                    path.truncate(path.len() - 2);
                }
            }
            _ => {}
        }
    }
}

/// Sets an option, if it is declared and its value fits.
fn interpret(option: &UninterpretedOption, scope: &str, into: &mut DynamicMessage) -> Option<()> {
    let kind = into.descriptor();
    let is_declared =
        |name: &String| kind.parent_pool().get_extension_by_name(&name[1..]).is_some();
    let mut text = written_value(option);
    for (depth, part) in option.name.iter().enumerate().rev() {
        text = match part.is_extension {
            true => {
                format!("[{}]: {text}", &candidates(scope, &part.name_part).find(is_declared)?[1..])
            }
            false => format!("{}: {text}", part.name_part),
        };
        if depth > 0 {
            text = format!("{{{text}}}");
        }
    }
    let parsed = DynamicMessage::parse_text_format(kind, &text).ok()?;
    into.merge(&*parsed.encode_to_vec()).ok()
}

fn as_written(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|it| match it.is_extension {
        true => format!("({})", it.name_part.trim_start_matches('.')),
        false => it.name_part.clone(),
    });
    format!("{} = {}", parts.collect::<Vec<_>>().join("."), written_value(option))
}

fn written_value(option: &UninterpretedOption) -> String {
    let forms = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|it| it.to_string()),
        option.negative_int_value.map(|it| it.to_string()),
        option.double_value.map(|it| format!("{it:?}")),
        option.string_value.as_ref().map(|bytes| match str::from_utf8(bytes) {
            Ok(text) => quoted(text),
            Err(_) => format!("\"{}\"", bytes.escape_ascii()),
        }),
        option.aggregate_value.as_ref().map(|it| format!("{{{it}}}")),
    ];
    forms.into_iter().flatten().next().unwrap_or_default()
}

/// The names of the known fields that are set in `message`, with their values.
fn assignments(
    message: &DynamicMessage,
    extension_name: fn(&str) -> String,
) -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::new();
    for (field, value) in message.fields() {
        all.insert(field.name().to_string(), literals(value, &field.kind()));
    }
    for (field, value) in message.extensions() {
        all.insert(extension_name(field.full_name()), literals(value, &field.kind()));
    }
    all
}

/// The elements of a list or a map, or else the one value.
fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    match (value, kind) {
        (Value::List(items), _) => items.iter().map(|it| literal(it, kind)).collect(),
        (Value::Map(map), Kind::Message(entry)) => {
            let mut entries = Vec::new();
            for (key, value) in BTreeMap::from_iter(map) {
                let key = literal(&key.clone().into(), &entry.map_entry_key_field().kind());
                let value = literal(value, &entry.map_entry_value_field().kind());
                entries.push(format!("{{key: {key}, value: {value}}}"));
            }
            entries
        }
        _ => vec![literal(value, kind)],
    }
}

/// The library's own text would list a map's entries in random order.
fn literal(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Message(message) => {
            let fields = assignments(message, |name| format!("[{name}]"));
            let fields = fields.iter().map(|(name, values)| match &values[..] {
                [value] => format!("{name}: {value}"),
                values => format!("{name}: [{}]", values.join(", ")),
            });
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|it| it.get_value(*number));
            named.map_or_else(|| number.to_string(), |it| it.name().to_string())
        }
        Value::String(text) => quoted(text),
        // The language spells NaN in lower case.
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        _ => value.to_string(),
    }
}

pub(super) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|it| match u8::try_from(it) {
        Ok(byte) if byte.is_ascii() => byte.escape_ascii().to_string(),
        _ => it.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
