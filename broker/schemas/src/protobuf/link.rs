//! Gives the library those parts of a schema that its data depends on. The library refuses what
//! `protoc` refuses, and the rest of a schema must not make its data unreadable.

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{
    EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FieldOptions, FileDescriptorProto,
    MessageOptions,
};

use super::file::ProtoFile;
use super::types::{change_messages, is_map_entry};
use crate::format::InvalidInput;

pub(super) fn link(files: &[ProtoFile]) -> Result<DescriptorPool, InvalidInput> {
    let mut pool = DescriptorPool::global();
    // The library skips the well-known files, which the pool has.
    for file in files {
        let dependency = pool.files().map(|it| it.name().to_owned()).collect();
        let mut reduced = FileDescriptorProto { dependency, ..reduced(&file.proto) };
        if pool.add_file_descriptor_proto(reduced.clone()).is_err() {
            // Unlike proto3, proto2 allows `id` beside `_id`, and an enum that lacks a 0.
            reduced.syntax = None;
            change_messages(&mut reduced, &mut |message, _| {
                message.field.iter_mut().for_each(|it| it.json_name = it.name.clone());
            });
            pool.add_file_descriptor_proto(reduced).map_err(InvalidInput::new)?;
        }
    }
    Ok(pool)
}

fn reduced(file: &FileDescriptorProto) -> FileDescriptorProto {
    let mut reduced = FileDescriptorProto {
        name: file.name.clone(),
        package: file.package.clone(),
        syntax: file.syntax.clone().filter(|it| it == "proto3"),
        message_type: file.message_type.clone(),
        enum_type: file.enum_type.clone(),
        extension: file.extension.clone(),
        ..Default::default()
    };
    reduced.enum_type.iter_mut().for_each(reduce_enum);
    reduced.extension.iter_mut().for_each(reduce_field);
    change_messages(&mut reduced, &mut |message, _| {
        let map_entry = Some(is_map_entry(message));
        message.options = Some(MessageOptions { map_entry, ..Default::default() });
        message.reserved_range.clear();
        message.reserved_name.clear();
        message.extension_range.iter_mut().for_each(|it| it.options = None);
        message.oneof_decl.iter_mut().for_each(|it| it.options = None);
        message.enum_type.iter_mut().for_each(reduce_enum);
        message.field.iter_mut().chain(&mut message.extension).for_each(reduce_field);
    });
    reduced
}

fn reduce_field(field: &mut FieldDescriptorProto) {
    let packed = field.options.take().and_then(|it| it.packed);
    field.options = Some(FieldOptions { packed, ..Default::default() });
}

fn reduce_enum(kind: &mut EnumDescriptorProto) {
    kind.options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
    kind.reserved_range.clear();
    kind.reserved_name.clear();
    kind.value.iter_mut().for_each(|it| it.options = None);
}
