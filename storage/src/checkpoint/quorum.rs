//! `quorum-state` of the metadata log: whom this node voted for and in which epoch. Written before
//! a vote is answered; losing it may let a node vote twice in one epoch.
//!
//! The file has 2 versions. A node of a dynamic quorum writes version 0 until it has read the newer
//! quorum version from its log. So Ringlog reads both, and writes version 1.

use serde::Deserialize;

use super::{CheckpointError, json_object};

/// The file's name in the metadata log's directory.
pub const QUORUM_STATE: &str = "quorum-state";
/// The directory id that means "voted for nobody". It is also used for version 0, which has no
/// directory ids.
pub const NO_DIRECTORY: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// The file's content. -1 means "nobody".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    /// The leader of the epoch, or -1.
    pub leader_id: i32,
    /// The epoch.
    pub leader_epoch: i32,
    /// Who got this node's vote in the epoch, or -1.
    pub voted_id: i32,
    /// The directory id of the node that got the vote, in base64url. It is `NO_DIRECTORY` if there
    /// was no vote or the id is unknown.
    pub voted_directory_id: String,
    /// The voters, which only version 0 names.
    pub voters: Option<Vec<i32>>,
}

/// The keys of the JSON object, in both versions.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QuorumStateJson {
    #[serde(rename = "data_version")]
    version: i64,
    leader_id: i32,
    leader_epoch: i32,
    voted_id: i32,
    /// Only version 1 has this key.
    voted_directory_id: Option<String>,
    /// Only version 0 has this key.
    current_voters: Option<Vec<Voter>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Voter {
    voter_id: i32,
}

impl QuorumState {
    /// The bytes of version 1; `voters` has no place there.
    pub fn render(&self) -> String {
        format!(
            "{{\"leaderId\":{},\"leaderEpoch\":{},\"votedId\":{},\
             \"votedDirectoryId\":{},\"data_version\":1}}",
            self.leader_id,
            self.leader_epoch,
            self.voted_id,
            serde_json::Value::from(self.voted_directory_id.as_str())
        )
    }

    /// Reads a file's bytes, version 0 or 1.
    ///
    /// # Errors
    /// The JSON is malformed, lacks a key, or has an invalid version, id or epoch.
    pub fn parse(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let fields: QuorumStateJson = json_object(bytes)?;
        let missing = |key| CheckpointError::at(0, "a key is missing", key);
        let (voted_directory_id, voters) = match fields.version {
            0 => {
                let voters = fields.current_voters.ok_or_else(|| missing("currentVoters"))?;
                (NO_DIRECTORY.to_owned(), Some(voters.iter().map(|it| it.voter_id).collect()))
            }
            1 => (fields.voted_directory_id.ok_or_else(|| missing("votedDirectoryId"))?, None),
            version => {
                let found = version.to_string();
                return Err(CheckpointError::at(0, "the version must be 0 or 1", &found));
            }
        };
        if !super::partition::is_id(&voted_directory_id) {
            let what = "a directory id is 22 characters of base64url";
            return Err(CheckpointError::at(0, what, &voted_directory_id));
        }
        let state = Self {
            leader_id: fields.leader_id,
            leader_epoch: fields.leader_epoch,
            voted_id: fields.voted_id,
            voted_directory_id,
            voters,
        };
        if state.leader_epoch < 0 || state.leader_id < -1 || state.voted_id < -1 {
            return Err(CheckpointError::at(0, "ids are at least -1, epochs at least 0", ""));
        }
        Ok(state)
    }
}
