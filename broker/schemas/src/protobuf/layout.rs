//! The message types of a schema as plain tables for the decoder and the encoder. The library's
//! descriptors count references at each step, which takes longer than converting a field.

use std::collections::HashMap;

use prost_reflect::prost::encoding::WireType;
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use rustc_hash::FxHashMap;

/// The package of the types that have a form of their own in JSON.
const WELL_KNOWN_PACKAGE: &str = "google.protobuf";

/// All message types of a schema and its imports.
pub(super) struct Layouts {
    pub messages: Vec<MessageLayout>,
    index_by_name: HashMap<String, usize>,
}

pub(super) struct MessageLayout {
    pub descriptor: MessageDescriptor,
    pub form: JsonForm,
    /// The fields and the extensions, in the order of their numbers.
    pub fields: Vec<FieldLayout>,
    /// The index of a field in `fields`, by each name that JSON may give it.
    pub index_by_name: FxHashMap<String, usize>,
    /// The indexes of the `required` fields.
    pub required: Vec<usize>,
    /// How many `oneof`s have several fields.
    pub oneof_count: usize,
}

/// How a message looks in JSON.
pub(super) enum JsonForm {
    Object,
    /// The value of its only field, as with `google.protobuf.Int32Value`.
    Wrapper,
    /// A form that the library knows, such as that of `google.protobuf.Timestamp`.
    WellKnown,
}

pub(super) struct FieldLayout {
    pub number: u32,
    /// The name in JSON.
    pub name: String,
    pub kind: Kind,
    /// The index of the field's type in [`Layouts::messages`], if that is a message type.
    pub message: Option<usize>,
    /// The wire type of one value.
    pub wire_type: WireType,
    pub cardinality: Cardinality,
    /// Whether a list is written as one occurrence with all of its numbers.
    pub is_packed: bool,
    /// Whether `null` is a value of the field's type. Otherwise it leaves the field unset.
    pub has_null_value: bool,
    /// Whether the JSON has the field's default if the data lacks the field.
    pub shows_default: bool,
    /// Whether a zero needs no bytes. An enum from a proto2 file can have another default.
    pub omits_zero: bool,
    /// Which of the message's `oneof`s with several fields it belongs to.
    pub oneof: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cardinality {
    Single,
    List,
    Map,
}

impl Layouts {
    pub fn new(pool: &DescriptorPool) -> Layouts {
        let names = pool.all_messages().map(|message| message.full_name().to_string());
        let index_by_name = names.zip(0..).collect();
        let messages = pool.all_messages().map(|message| layout(message, &index_by_name)).collect();
        Layouts { messages, index_by_name }
    }

    /// The layout of a type from the same pool.
    pub fn of(&self, message: &MessageDescriptor) -> &MessageLayout {
        &self.messages[self.index_by_name[message.full_name()]]
    }
}

fn layout(descriptor: MessageDescriptor, index_by_name: &HashMap<String, usize>) -> MessageLayout {
    // The library's fields and extensions have the same methods, but no common trait.
    macro_rules! field_layout {
        ($field:ident, $name:expr) => {
            FieldLayout {
                number: $field.number(),
                name: $name.to_string(),
                kind: $field.kind(),
                message: $field.kind().as_message().map(|kind| index_by_name[kind.full_name()]),
                wire_type: if $field.is_group() {
                    WireType::StartGroup
                } else {
                    $field.kind().wire_type()
                },
                cardinality: if $field.is_map() {
                    Cardinality::Map
                } else if $field.is_list() {
                    Cardinality::List
                } else {
                    Cardinality::Single
                },
                is_packed: $field.is_packed(),
                has_null_value: has_null_value(&$field.kind()),
                shows_default: false,
                omits_zero: false,
                oneof: None,
            }
        };
    }
    let oneofs = Vec::from_iter(descriptor.oneofs().filter(|oneof| oneof.fields().len() > 1));
    let mut fields = Vec::new();
    for field in descriptor.fields() {
        let own = field.containing_oneof();
        let enum_default = field.kind().as_enum().map_or(0, |kind| kind.default_value().number());
        fields.push(FieldLayout {
            shows_default: !field.supports_presence(),
            omits_zero: !field.supports_presence() && enum_default == 0,
            oneof: own.and_then(|own| oneofs.iter().position(|oneof| *oneof == own)),
            ..field_layout!(field, field.name())
        });
    }
    for extension in descriptor.extensions() {
        fields.push(field_layout!(extension, extension.json_name()));
    }
    fields.sort_by_key(|field| field.number);

    let index_of = |number| fields.partition_point(|field| field.number < number);
    let names = fields.iter().map(|field| field.name.clone());
    let mut index_by_name: FxHashMap<String, usize> = names.zip(0..).collect();
    let mut required = Vec::new();
    for field in descriptor.fields() {
        index_by_name.insert(field.json_name().to_string(), index_of(field.number()));
        if field.is_required() {
            required.push(index_of(field.number()));
        }
    }
    let form = json_form(&descriptor, &fields);
    MessageLayout { descriptor, form, fields, index_by_name, required, oneof_count: oneofs.len() }
}

fn has_null_value(kind: &Kind) -> bool {
    match kind {
        Kind::Message(kind) => kind.full_name() == "google.protobuf.Value",
        Kind::Enum(kind) => kind.full_name() == "google.protobuf.NullValue",
        _ => false,
    }
}

fn json_form(descriptor: &MessageDescriptor, fields: &[FieldLayout]) -> JsonForm {
    if descriptor.package_name() != WELL_KNOWN_PACKAGE {
        return JsonForm::Object;
    }
    match fields {
        [only] if only.name == "value" && only.message.is_none() => JsonForm::Wrapper,
        _ => JsonForm::WellKnown,
    }
}
