//! AlterUserScramCredentials · key 51 · v0
//!
//! KIP-554.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::sasl::Secret;
use crate::sasl::scram::{ITERATIONS, ScramHash};

/// The API's key and versions.
pub const API: Api = Api {
    key: 51,
    name: "AlterUserScramCredentials",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Sets and removes SCRAM credentials.
    AlterUserScramCredentialsRequest, flexible 0 {
        /// The credentials to remove.
        deletions: Vec<ScramCredentialDeletion> => 0+;
        /// The credentials to add or replace.
        upsertions: Vec<ScramCredentialUpsertion> => 0+;
    }

    /// A credential to remove.
    ScramCredentialDeletion, flexible 0 {
        /// The user's name.
        name: String => 0+;
        /// The mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8 => 0+;
    }

    /// A credential to add or replace.
    ScramCredentialUpsertion, flexible 0 {
        /// The user's name.
        name: String => 0+;
        /// The mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8 => 0+;
        /// Rounds of the password hash.
        iterations: i32 => 0+;
        /// The salt that the client chose.
        salt: Vec<u8> => 0+;
        /// The password, salted and hashed.
        salted_password: Vec<u8> => 0+;
    }

    /// The answer to an [`AlterUserScramCredentialsRequest`].
    AlterUserScramCredentialsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each item of the request.
        results: Vec<AlterUserScramCredentialsResult> => 0+;
    }

    /// Whether a user's credentials were changed.
    AlterUserScramCredentialsResult, flexible 0 {
        /// The user's name.
        user: String => 0+;
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}

impl ScramCredentialUpsertion {
    /// Salts a password with 4,096 iterations, which is the default of Kafka's tools. `salt` must
    /// be random.
    pub fn new(name: &str, hash: ScramHash, password: &Secret, salt: &[u8]) -> Self {
        Self::with_iterations(name, hash, password, salt, *ITERATIONS.start())
    }

    /// Like [`ScramCredentialUpsertion::new`], with a number from [`ITERATIONS`].
    pub fn with_iterations(
        name: &str,
        hash: ScramHash,
        password: &Secret,
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        ScramCredentialUpsertion {
            name: name.into(),
            mechanism: hash.id(),
            iterations: iterations as i32,
            salt: salt.to_vec(),
            salted_password: hash.salt_password(password.expose().as_bytes(), salt, iterations),
        }
    }
}
