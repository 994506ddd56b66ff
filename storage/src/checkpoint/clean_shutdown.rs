//! `.kafka_cleanshutdown`: the last thing a clean stop writes and the first thing an open removes.
//!
//! `{"version":0,"brokerEpoch":17}`, no newline.

use serde::Deserialize;

use super::{CheckpointError, json_object};

/// The file's name at the root of the data directory.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// The file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The epoch under which the broker was registered when it stopped, or -1.
    pub broker_epoch: i64,
}

/// The keys of the JSON object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CleanShutdownJson {
    version: i64,
    broker_epoch: i64,
}

impl CleanShutdown {
    /// The file's bytes.
    pub fn render(&self) -> String {
        format!("{{\"version\":0,\"brokerEpoch\":{}}}", self.broker_epoch)
    }

    /// Reads a file's bytes.
    ///
    /// # Errors
    /// The bytes are not the expected JSON object, or the version is not 0.
    pub fn parse(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let CleanShutdownJson { version, broker_epoch } = json_object(bytes)?;
        if version != 0 {
            return Err(CheckpointError::at(0, "the version must be 0", &version.to_string()));
        }
        Ok(Self { broker_epoch })
    }
}
