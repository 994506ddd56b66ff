//! Why a schema or a payload cannot be read.

use prost_reflect::DescriptorError;
use prost_reflect::prost::DecodeError;

/// Why a schema that the registry has sent cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SchemaError {
    #[error("it has the unknown type {0}")]
    UnknownType(String),
    #[error("it is not valid Avro")]
    NotAvro,
    #[error("the registry does not support format=serialized")]
    NotSerialized,
    #[error("it imports itself")]
    ImportsItself,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Encoding(#[from] DecodeError),
    #[error(transparent)]
    Descriptor(#[from] DescriptorError),
}

/// Why a payload does not fit its schema.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DataError {
    #[error("{0} bytes are left over")]
    LeftOver(usize),
    #[error("it names a message type that the schema lacks")]
    UnknownMessage,
    #[error("the schema has no field with the number {0}")]
    UnknownField(u32),
    #[error("{0}")]
    Protobuf(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}
