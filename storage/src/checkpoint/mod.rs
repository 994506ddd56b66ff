//! The small files beside the logs, as Kafka writes them: parse and render, nothing else.
//!
//! Invariants: whatever the input, no parser panics, loops forever or allocates beyond the input's
//! size. A rendered file parses back to the same value. A malformed file gives an error that names
//! the line. Kafka takes a whole log directory offline for a malformed file, so each file is
//! replaced atomically (temporary file, fsync, rename, fsync of the directory).

pub mod clean_shutdown;
pub mod meta;
pub mod offsets;
pub mod partition;
pub mod quorum;
pub mod text;

pub use clean_shutdown::CleanShutdown;
pub use meta::MetaProperties;
pub use offsets::OffsetCheckpoint;
pub use partition::PartitionMetadata;
pub use quorum::QuorumState;

/// The largest file, in bytes, that these parsers accept.
pub const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

/// What a small file should have held and what was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at {at}: {what}, found {found:?}")]
pub struct CheckpointError {
    /// The line, from 1.
    pub at: usize,
    /// What was expected, or is wrong.
    pub what: &'static str,
    /// What was found there, cut short.
    pub found: String,
}

impl CheckpointError {
    /// Most characters of a file quoted in an error.
    const FOUND_CHARS_MAX: usize = 60;

    pub(crate) fn at(at: usize, what: &'static str, found: &str) -> Self {
        Self { at, what, found: found.chars().take(Self::FOUND_CHARS_MAX).collect() }
    }
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, CheckpointError> {
    if bytes.len() > CHECKPOINT_BYTES_MAX {
        return Err(CheckpointError::at(0, "the file is too large", ""));
    }
    std::str::from_utf8(bytes)
        .map_err(|error| CheckpointError::at(error.valid_up_to(), "the file is not UTF-8", ""))
}

/// Reads a file that holds one JSON object. Keys that `T` does not have are ignored.
fn json_object<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, CheckpointError> {
    let text = utf8(bytes)?;
    // serde would also fill a struct from an array of its values.
    if !text.trim_start().starts_with('{') {
        return Err(CheckpointError::at(1, "the file must hold a JSON object", text));
    }
    serde_json::from_str(text).map_err(|error| {
        CheckpointError::at(error.line(), "the JSON object is not valid", &error.to_string())
    })
}

#[cfg(test)]
mod tests;
