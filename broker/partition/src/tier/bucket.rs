//! The requests that a bucket answers. Keys are relative to the prefix in `--remote-storage`.
//!
//! A request that has failed may have been applied, or may still be applied later.

use std::fmt;
use std::ops::Range;

/// Identifies one content of an object: an ETag, or the generation number of GCS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectVersion(pub String);

impl ObjectVersion {
    /// A version that is a hash of the object's content, for a store that has none of its own.
    pub fn of(bytes: &[u8]) -> ObjectVersion {
        ObjectVersion(format!("{:016x}-{}", twox_hash::XxHash3_64::oneshot(bytes), bytes.len()))
    }
}

/// When a put takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutCondition {
    /// In any case.
    Always,
    /// Only if the key has no object (If-None-Match).
    Absent,
    /// Only if the object still has this version (If-Match).
    Unchanged(ObjectVersion),
}

/// A request to the bucket.
#[derive(Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant says what its fields are for")]
pub enum BucketRequest {
    /// Reads an object, or a range of its bytes. The response is [`BucketResponse::Object`].
    Get { key: String, range: Option<Range<u64>> },
    /// Writes an object, atomically and durably. The response is [`BucketResponse::Stored`].
    Put { key: String, bytes: Vec<u8>, condition: PutCondition },
    /// Lists what lies directly under a prefix, which is empty or ends with a slash. The response
    /// is [`BucketResponse::Names`].
    List { prefix: String },
    /// Deletes the object with this key, which need not exist. The response is
    /// [`BucketResponse::Deleted`].
    Delete { key: String },
    /// Deletes all objects whose keys begin with a prefix that ends with a slash, in any order. The
    /// response is [`BucketResponse::Deleted`].
    DeleteAll { prefix: String },
}

impl BucketRequest {
    /// Reads a whole object.
    pub fn get(key: String) -> BucketRequest {
        BucketRequest::Get { key, range: None }
    }

    /// Writes an object without a condition.
    pub fn put(key: String, bytes: Vec<u8>) -> BucketRequest {
        BucketRequest::Put { key, bytes, condition: PutCondition::Always }
    }
}

impl fmt::Debug for BucketRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BucketRequest::Get { key, range } => write!(out, "get {key} {range:?}"),
            BucketRequest::Put { key, condition, .. } => write!(out, "put {key} {condition:?}"),
            BucketRequest::List { prefix } => write!(out, "list {prefix}"),
            BucketRequest::Delete { key } => write!(out, "delete {key}"),
            BucketRequest::DeleteAll { prefix } => write!(out, "delete {prefix}*"),
        }
    }
}

/// The result of a request that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketResponse {
    /// The bytes that were read, and the object's version. A range that reaches beyond the end of
    /// the object gives fewer bytes. A part of a segment never changes, so its version means
    /// nothing.
    Object(Vec<u8>, ObjectVersion),
    /// The version of the object that was written.
    Stored(ObjectVersion),
    /// The names under the prefix, without the prefix, in any order. A name that has objects under
    /// it ends with a slash.
    Names(Vec<String>),
    /// The objects are gone.
    Deleted,
}

impl BucketResponse {
    /// The names of a listing. Any other response has none.
    pub fn into_names(self) -> Vec<String> {
        match self {
            BucketResponse::Names(names) => names,
            _ => Vec::new(),
        }
    }
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketError {
    /// The key of a get has no object.
    NotFound,
    /// The condition of a put does not hold. The cause may be an earlier attempt of the same put.
    ConditionFailed,
    /// Anything else, in words for the operator and without credentials.
    Failed(String),
}

impl fmt::Display for BucketError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            BucketError::NotFound => "there is no such object",
            BucketError::ConditionFailed => "the object has changed since it was read",
            BucketError::Failed(why) => why,
        })
    }
}

/// The bucket's answer to a request.
pub type BucketResult = Result<BucketResponse, BucketError>;

/// The object in the answer to a get, with its version, or `None` if the key has no object.
///
/// # Errors
/// The request has failed.
pub fn object_in(response: BucketResult) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
    match response {
        Ok(BucketResponse::Object(bytes, version)) => Ok(Some((bytes, version))),
        Ok(_) | Err(BucketError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}
