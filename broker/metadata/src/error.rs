//! The errors whose messages go to the client or the operator who has asked for a change.

use std::fmt::Display;

use ringlog_wire::ErrorCode;

/// The error code and message with which a change is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct MetadataError {
    /// The response's `error_code`.
    pub code: ErrorCode,
    /// The response's `error_message`.
    pub message: String,
}

impl MetadataError {
    /// An error with this code and message.
    pub fn new(code: ErrorCode, message: impl Display) -> MetadataError {
        MetadataError { code, message: message.to_string() }
    }

    /// The `error_code` and the `error_message` with which a response reports `result`.
    pub fn fields(result: Result<(), MetadataError>) -> (ErrorCode, Option<String>) {
        match result {
            Ok(()) => (ErrorCode::None, None),
            Err(error) => (error.code, Some(error.message)),
        }
    }
}

/// Why a setting or a quota is refused. The caller chooses the error code, because Kafka's code
/// depends on the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSetting(pub String);

impl InvalidSetting {
    /// The setting `name` cannot have this `value`. The message has Kafka's form.
    pub(crate) fn value(name: &str, value: impl Display, why: impl Display) -> InvalidSetting {
        InvalidSetting(format!("Invalid value {value} for configuration {name}: {why}"))
    }
}
