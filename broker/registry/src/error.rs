//! The API's errors.

use serde_json::json;

/// The `error_code` of an answer. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryErrorCode {
    /// The body or a parameter is malformed.
    BadRequest = 400,
    /// The API has no such method and path.
    NotFound = 404,
    /// The login is missing or wrong.
    Unauthorized = 40101,
    /// The user lacks a right.
    Forbidden = 40301,
    /// The subject does not exist.
    SubjectNotFound = 40401,
    /// The subject has no such version.
    VersionNotFound = 40402,
    /// The schema is not registered.
    SchemaNotFound = 40403,
    /// The subject is already soft-deleted.
    SubjectSoftDeleted = 40404,
    /// The subject must be soft-deleted first.
    SubjectNotSoftDeleted = 40405,
    /// The version is already soft-deleted.
    VersionSoftDeleted = 40406,
    /// The version must be soft-deleted first.
    VersionNotSoftDeleted = 40407,
    /// The subject has no configuration of its own.
    ConfigNotFound = 40408,
    /// The subject has no mode of its own.
    ModeNotFound = 40409,
    /// The schema violates the compatibility level.
    Incompatible = 40901,
    /// The schema or one of its references is invalid.
    InvalidSchema = 42201,
    /// The version is neither a positive number nor `latest`.
    InvalidVersion = 42202,
    /// The compatibility level is unknown.
    InvalidLevel = 42203,
    /// The mode is unknown.
    InvalidMode = 42204,
    /// The registry's state forbids the request, or the feature is not supported.
    NotPermitted = 42205,
    /// Another schema refers to the version.
    Referenced = 42206,
    /// The subject's name is invalid.
    InvalidSubject = 42208,
    /// The request or its answer exceeds a limit.
    TooLarge = 42209,
    /// The topic cannot be used, or something else has failed in the server.
    Store = 50001,
    /// The request did not end in time. A change may have been stored nevertheless.
    Timeout = 50002,
    /// The server cannot take the request now.
    Unavailable = 50301,
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The reason, for programs.
    pub code: RegistryErrorCode,
    /// The reason, for people.
    pub message: String,
}

impl Error {
    /// An error with a message in whole sentences.
    pub fn new(code: RegistryErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn unsupported(feature: &str) -> Self {
        Self::new(
            RegistryErrorCode::NotPermitted,
            format!("Ringlog's registry does not support {feature}."),
        )
    }

    /// The answer's HTTP status.
    pub fn status(&self) -> u16 {
        let code = self.code as u16;
        if code < 1000 { code } else { code / 100 }
    }

    /// The answer's body.
    pub fn body(&self) -> String {
        json!({ "error_code": self.code as u16, "message": self.message }).to_string()
    }
}

/// Returns an [`Error`] with the given [`RegistryErrorCode`] and a formatted message.
macro_rules! refuse {
    ($code:ident, $($message:tt)+) => {
        return Err(
            $crate::Error::new($crate::RegistryErrorCode::$code, format!($($message)+)).into()
        )
    };
}
pub(crate) use refuse;
