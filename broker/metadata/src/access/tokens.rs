//! Delegation tokens (KIP-48). The metadata log holds a token's id, owner and times. Its secret is
//! stored nowhere: every node computes it from the id and `delegation.token.secret.key`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_ids::WallTime;
use ringlog_wire::api::create_delegation_token::CreateDelegationTokenRequest;
use ringlog_wire::records::DelegationTokenRecord;
use ringlog_wire::sasl::Secret;
use ringlog_wire::sasl::scram::{self, ScramHash, ScramKeys};

use super::Principal;

/// The PBKDF2 iterations of a token's SCRAM credential.
pub const ITERATIONS: u32 = *scram::ITERATIONS.start();
/// The most entries of a [`TokenKeys`]. Each takes about 300 bytes.
const CACHED_KEYS_MAX: usize = 4096;

/// The `delegation.token.*` settings of a node that has a secret key. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    /// `delegation.token.secret.key`.
    pub key: Secret,
    /// `delegation.token.max.lifetime.ms`: no renewal extends a token beyond this age.
    pub lifetime_ms_max: i64,
    /// `delegation.token.expiry.time.ms`: how long a token lasts without a renewal.
    pub renewal_ms_max: i64,
    /// `delegation.token.expiry.check.interval.ms`: how often expired tokens are removed.
    pub check_interval_ms: i64,
}

/// The secret of the token `id`. In base64 it is the password of a login with that token.
pub fn hmac(key: &Secret, id: &str) -> Vec<u8> {
    hmac_with(key)(id.as_bytes())
}

/// Like [`hmac`], for the ids of many tokens.
pub fn hmac_with(key: &Secret) -> impl Fn(&[u8]) -> Vec<u8> + use<> {
    ScramHash::Sha512.hmac_with(key.expose().as_bytes())
}

/// Reads a principal as a token's record has it: `KIND:NAME`.
pub fn principal(text: &str) -> Principal {
    let (kind, name) = text.split_once(':').unwrap_or(("", text));
    Principal { kind: kind.to_string().into(), ..Principal::user(name) }
}

/// Whether the token has expired at `wall_time`.
pub fn has_expired(token: &DelegationTokenRecord, wall_time: WallTime) -> bool {
    token.expiration_timestamp.min(token.max_timestamp) < wall_time.millis()
}

/// The principals that may see a token without any ACL: its owner, requester and renewers.
pub fn holders(token: &DelegationTokenRecord) -> impl Iterator<Item = &String> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers)
}

/// The owner of the token that `requester` asks for.
pub fn owner(request: &CreateDelegationTokenRequest, requester: &Principal) -> Principal {
    let Some(name) = request.owner_principal_name.as_ref().filter(|name| !name.is_empty()) else {
        return requester.clone();
    };
    let kind = request.owner_principal_type.clone().unwrap_or_default().into();
    Principal { kind, ..Principal::user(name) }
}

/// Finds a token's id by its secret. The keys are digests of the secrets, so the time of a search
/// tells nothing about a secret.
#[derive(Default)]
pub struct TokenIds(BTreeMap<Vec<u8>, String>);

impl TokenIds {
    /// Adds the token `id`.
    pub fn insert(&mut self, key: &Secret, id: &str) {
        self.0.insert(ScramHash::Sha256.digest(&hmac(key, id)), id.into());
    }

    /// Removes the token `id`.
    pub fn remove(&mut self, key: &Secret, id: &str) {
        self.0.remove(&ScramHash::Sha256.digest(&hmac(key, id)));
    }

    /// The id of the token with this secret.
    pub fn find(&self, secret: &[u8]) -> Option<&str> {
        self.0.get(&ScramHash::Sha256.digest(secret)).map(String::as_str)
    }
}

/// Caches the SCRAM keys of tokens. Deriving them takes 1 to 3 ms, and an attacker who has seen a
/// token's id must not be able to cause that work with each attempt.
#[derive(Default)]
pub struct TokenKeys(BTreeMap<(String, ScramHash), ScramKeys>);

impl TokenKeys {
    /// The keys of the token `id`, whose salt is that id. `key` must be the same in all calls.
    pub(super) fn get(&mut self, key: &Secret, id: &str, hash: ScramHash) -> ScramKeys {
        let entry = (id.to_string(), hash);
        if self.0.len() >= CACHED_KEYS_MAX && !self.0.contains_key(&entry) {
            self.0.pop_first();
        }
        let derive = || {
            let password = STANDARD.encode(hmac(key, id));
            hash.keys(&hash.salt_password(password.as_bytes(), id.as_bytes(), ITERATIONS))
        };
        self.0.entry(entry).or_insert_with(derive).clone()
    }
}
