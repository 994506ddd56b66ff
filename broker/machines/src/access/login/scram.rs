//! The mechanisms SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, KIP-84), for users and for delegation
//! tokens (KIP-48).

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_wire::sasl::Mechanism;
use ringlog_wire::sasl::scram::{Hash, Keys};

use super::exchange::{
    Credentials, Identity, Progress, Refusal, Surroundings, check_authorization_id, quoted,
    split_header, unescape,
};
use crate::access::{Principal, tokens};

/// The longest message, in bytes. It bounds what a connection holds between the two messages.
const MESSAGE_BYTES_MAX: usize = 4096;

/// What the server remembers between the client's two messages.
pub(super) struct Challenge {
    hash: Hash,
    keys: Keys,
    identity: Identity,
    /// The GS2 header in base64, which the client has to repeat.
    binding: String,
    client_nonce: String,
    /// The client's nonce, followed by the server's.
    nonce: String,
    /// The two messages so far, as they enter the proof.
    transcript: String,
}

impl fmt::Debug for Challenge {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Challenge").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The client's first message.
struct First<'a> {
    header: &'a str,
    /// The message without its header.
    bare: &'a str,
    authorization_id: String,
    name: String,
    nonce: &'a str,
    is_token: bool,
}

impl First<'_> {
    fn parse(message: &[u8]) -> Option<First<'_>> {
        let text = text_of(message)?;
        let (authorization_id, bare) = split_header(text)?;
        let mut attributes = bare.split(',');
        let name = unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=").filter(|it| !it.is_empty())?;
        let is_token = attributes.any(|it| it.eq_ignore_ascii_case("tokenauth=true"));
        let header = &text[..text.len() - bare.len()];
        Some(First { header, bare, authorization_id, name, nonce, is_token })
    }
}

fn text_of(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)
}

/// Every refusal gives the client the same text.
fn refusal(hash: Hash, why: impl Into<String>) -> Refusal {
    let text = format!("Invalid credentials with SASL mechanism {}", Mechanism::Scram(hash));
    Refusal { for_log: why.into(), ..Refusal::openly(&text) }
}

/// Answers the client's first message.
pub(super) fn begin(
    credentials: &Credentials,
    around: &mut Surroundings<'_>,
    hash: Hash,
    message: &[u8],
) -> Result<(Box<Challenge>, Vec<u8>), Refusal> {
    let first = First::parse(message);
    let first = first.ok_or_else(|| refusal(hash, "the first message is malformed"))?;
    check_authorization_id(&first.authorization_id, &first.name)?;
    let (identity, keys, salt, iterations) = if first.is_token {
        let token = around.security.token(&first.name);
        let token = token.filter(|it| !tokens::has_expired(it, around.wall_ms));
        let (token, key) = token.zip(credentials.token_key.as_ref()).ok_or_else(|| {
            refusal(hash, "the delegation token is unknown or has expired, or tokens are off")
        })?;
        let principal = Principal { is_token: true, ..tokens::principal(&token.owner) };
        let identity = Identity { principal, expires_ms: Some(token.expiration_timestamp) };
        let keys = around.token_keys.get(key, &token.token_id, hash);
        (identity, keys, token.token_id.as_bytes(), tokens::ITERATIONS as i32)
    } else {
        // An unknown name is not logged, because it may be a password in the wrong field.
        let user = around.security.scram_credential(&first.name, hash.id());
        let user = user.ok_or_else(|| refusal(hash, "the user has no such credential"))?;
        let keys =
            Keys { stored_key: user.stored_key.clone(), server_key: user.server_key.clone() };
        let identity = Identity { principal: Principal::user(&user.name), expires_ms: None };
        (identity, keys, &user.salt[..], user.iterations)
    };
    let nonce = format!("{}{:032x}", first.nonce, u128::from_be_bytes((around.random)().0));
    let reply = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
    let challenge = Challenge {
        hash,
        keys,
        identity,
        binding: STANDARD.encode(first.header),
        client_nonce: first.nonce.into(),
        nonce,
        transcript: format!("{},{reply}", first.bare),
    };
    Ok((Box::new(challenge), reply.into_bytes()))
}

impl Challenge {
    /// Checks the client's second message.
    pub(super) fn check(self, message: &[u8]) -> Result<Progress, Refusal> {
        let hash = self.hash;
        let parse = || {
            let (proved, proof) = text_of(message)?.rsplit_once(",p=")?;
            let mut attributes = proved.split(',');
            let binding = attributes.next()?.strip_prefix("c=")?;
            let nonce = attributes.next()?.strip_prefix("r=")?;
            Some((proved, binding, nonce, STANDARD.decode(proof).ok()?))
        };
        let (proved, binding, nonce, proof) =
            parse().ok_or_else(|| refusal(hash, "the second message is malformed"))?;
        // librdkafka before 2.6.1 puts its own part in front of the nonce once more.
        let is_ours =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if !is_ours || binding != self.binding {
            return Err(refusal(hash, "the second message does not belong to this exchange"));
        }
        let transcript = format!("{},{proved}", self.transcript).into_bytes();
        if !hash.is_proof(&proof, &self.keys.stored_key, &transcript) {
            let name = quoted(&self.identity.principal.name);
            let what = if self.identity.principal.is_token { "token" } else { "password" };
            return Err(refusal(hash, format!("the {what} of {name} is wrong")));
        }
        let signature = STANDARD.encode(hash.hmac(&self.keys.server_key, &transcript));
        Ok(Progress::Done(self.identity, format!("v={signature}").into_bytes()))
    }
}
