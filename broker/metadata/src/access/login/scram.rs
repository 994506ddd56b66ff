//! The mechanisms SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, KIP-84), for users and for delegation
//! tokens (KIP-48).
//!
//! Invariant: a client cannot tell an unknown user from a wrong password. An unknown user gets a
//! made-up salt, and fails at the proof.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::scram::{ITERATIONS, ScramHash, ScramKeys};

use super::exchange::{
    AuthenticatedIdentity, ListenerCredentials, LoginContext, LoginRefusal, SaslProgress,
    check_authorization_id, quoted, split_header, unescape,
};
use crate::access::{Principal, tokens};

/// The longest message, in bytes. It bounds what a connection holds between the two messages.
const MESSAGE_BYTES_MAX: usize = 4096;

/// What the server remembers between the client's two messages.
pub(super) struct ScramChallenge {
    hash: ScramHash,
    /// `None` if there is no such user.
    user: Option<(AuthenticatedIdentity, ScramKeys)>,
    /// The name of the user, or the id of the token.
    name: String,
    /// The GS2 header in base64, which the client has to repeat.
    binding: String,
    client_nonce: String,
    /// The client's nonce, followed by the server's.
    nonce: String,
    /// The two messages so far, as they enter the proof.
    transcript: String,
}

impl fmt::Debug for ScramChallenge {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = self.user.as_ref().map(|(identity, _)| identity);
        out.debug_struct("Challenge").field("identity", &identity).finish_non_exhaustive()
    }
}

/// The client's first message.
struct ClientFirstMessage<'a> {
    header: &'a str,
    /// The message without its header.
    bare: &'a str,
    authorization_id: String,
    name: String,
    nonce: &'a str,
    is_token: bool,
}

impl ClientFirstMessage<'_> {
    fn parse(message: &[u8]) -> Option<ClientFirstMessage<'_>> {
        let text = text_of(message)?;
        let (authorization_id, bare) = split_header(text)?;
        let mut attributes = bare.split(',');
        let name = unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=").filter(|it| !it.is_empty())?;
        let is_token = attributes.any(|it| it.eq_ignore_ascii_case("tokenauth=true"));
        let header = text.strip_suffix(bare)?;
        Some(ClientFirstMessage { header, bare, authorization_id, name, nonce, is_token })
    }
}

fn text_of(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)
}

/// Every refusal gives the client the same text.
fn refusal(hash: ScramHash, why: impl Into<String>) -> LoginRefusal {
    let text = format!("Invalid credentials with SASL mechanism {}", SaslMechanism::Scram(hash));
    LoginRefusal { for_log: why.into(), ..LoginRefusal::public(&text) }
}

/// Answers the client's first message.
pub(super) fn begin(
    credentials: &ListenerCredentials,
    context: &mut LoginContext<'_>,
    hash: ScramHash,
    message: &[u8],
) -> Result<(Box<ScramChallenge>, Vec<u8>), LoginRefusal> {
    let first = ClientFirstMessage::parse(message);
    let first = first.ok_or_else(|| refusal(hash, "the first message is malformed"))?;
    check_authorization_id(&first.authorization_id, &first.name)?;
    // This is computed for every name, so that the time of the answer tells nothing either.
    let made_up = made_up_salt(context, hash, &first.name);
    let (user, salt, iterations) = if first.is_token {
        let token = context.security.token(&first.name);
        let token = token.filter(|it| !tokens::has_expired(it, context.wall_time));
        let (token, key) = token.zip(credentials.token_key.as_ref()).ok_or_else(|| {
            refusal(hash, "the delegation token is unknown or has expired, or tokens are off")
        })?;
        let principal = Principal { is_token: true, ..tokens::principal(&token.owner) };
        let identity =
            AuthenticatedIdentity { principal, expires_ms: Some(token.expiration_timestamp) };
        let keys = context.token_keys.get(key, &token.token_id, hash);
        (Some((identity, keys)), token.token_id.as_bytes(), tokens::ITERATIONS as i32)
    } else if let Some(user) = context.security.scram_credential(&first.name, hash.id()) {
        let keys =
            ScramKeys { stored_key: user.stored_key.clone(), server_key: user.server_key.clone() };
        let identity =
            AuthenticatedIdentity { principal: Principal::user(&user.name), expires_ms: None };
        (Some((identity, keys)), &user.salt[..], user.iterations)
    } else {
        (None, &made_up.0[..], made_up.1)
    };
    let nonce = format!("{}{:032x}", first.nonce, u128::from_be_bytes((context.random)().0));
    let response = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
    let challenge = ScramChallenge {
        hash,
        user,
        name: first.name,
        binding: STANDARD.encode(first.header),
        client_nonce: first.nonce.into(),
        nonce,
        transcript: format!("{},{response}", first.bare),
    };
    Ok((Box::new(challenge), response.into_bytes()))
}

/// The salt and the iterations for a user who does not exist. They look like those of the first
/// real user, and are the same on every node and after a restart.
///
/// The key is the cluster's id, which no client learns before its login. A key that depends on a
/// password would let attackers test guesses of that password offline.
fn made_up_salt(context: &LoginContext<'_>, hash: ScramHash, name: &str) -> (Vec<u8>, i32) {
    let message = format!("{} {name}", hash.id());
    let mut salt = ScramHash::Sha512.hmac(context.cluster_id.as_bytes(), message.as_bytes());
    let model = context.security.scram_credentials().next();
    salt.truncate(model.map_or(16, |it| it.salt.len()));
    // Kafka's tools write a salt as a number in base 36.
    if model.is_some_and(|it| it.salt.iter().all(u8::is_ascii_alphanumeric)) {
        let digits = b"0123456789abcdefghijklmnopqrstuvwxyz";
        for byte in &mut salt {
            *byte = digits[usize::from(*byte) % digits.len()];
        }
    }
    (salt, model.map_or(*ITERATIONS.start() as i32, |it| it.iterations))
}

impl ScramChallenge {
    /// Checks the client's second message.
    pub(super) fn check(
        self,
        context: &LoginContext<'_>,
        message: &[u8],
    ) -> Result<SaslProgress, LoginRefusal> {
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
        // An unknown name is not logged, because it may be a password in the wrong field.
        let (identity, keys) =
            self.user.ok_or_else(|| refusal(hash, "the user has no such credential"))?;
        let is_current = if identity.principal.is_token {
            context.security.token(&self.name).is_some()
        } else {
            (context.security.scram_credential(&self.name, hash.id()))
                .is_some_and(|it| it.stored_key == keys.stored_key)
        };
        if !is_current {
            return Err(refusal(hash, "the credential was changed or deleted during the login"));
        }
        if !hash.is_proof(&proof, &keys.stored_key, &transcript) {
            let name = quoted(&identity.principal.name);
            let what = if identity.principal.is_token { "token" } else { "password" };
            return Err(refusal(hash, format!("the {what} of {name} is wrong")));
        }
        let signature = STANDARD.encode(hash.hmac(&keys.server_key, &transcript));
        Ok(SaslProgress::Done(identity, format!("v={signature}").into_bytes()))
    }
}
