//! What all mechanisms work with, and what they return.

use std::collections::BTreeMap;

use ringlog_ids::WallTime;
use ringlog_wire::Uuid;
use ringlog_wire::sasl::Secret;

use crate::access::Principal;
use crate::access::jwt::JwtRules;
use crate::access::tokens::TokenKeys;
use crate::security::SecurityImage;

/// The most characters of a client's text that a log line repeats.
const QUOTED_CHARS_MAX: usize = 100;

/// The part of a listener's configuration that says who may log in.
#[derive(Clone, Debug, Default)]
pub struct ListenerCredentials {
    /// The passwords for PLAIN, by user name.
    pub passwords: BTreeMap<String, Secret>,
    /// `delegation.token.secret.key`. Without it, nobody can log in with a delegation token.
    pub token_key: Option<Secret>,
    /// The rules for OAUTHBEARER. Without them, every token is refused.
    pub jwt: Option<JwtRules>,
}

/// What a login needs from its caller.
pub struct LoginContext<'a> {
    /// The steady clock, in milliseconds.
    pub now_ms: i64,
    /// The wall clock.
    pub wall_time: WallTime,
    /// The SCRAM credentials and the delegation tokens.
    pub security: &'a SecurityImage,
    /// The cluster's id, from which the salts of unknown SCRAM users are made up.
    pub cluster_id: &'a str,
    /// The caller's cache of the keys of delegation tokens.
    pub token_keys: &'a mut TokenKeys,
    /// Draws 128 bits that nobody can predict.
    pub random: fn() -> Uuid,
}

/// Who has logged in.
#[derive(Debug)]
pub(super) struct AuthenticatedIdentity {
    pub principal: Principal,
    /// When the client's token expires, in milliseconds since 1970.
    pub expires_ms: Option<i64>,
}

/// The result of a message that does not end the connection.
pub(super) enum SaslProgress {
    /// The client has to answer this message.
    Challenge(Vec<u8>),
    /// An OAUTHBEARER token is not valid, for this reason.
    TokenRefused(String),
    /// The client has proved who it is, and gets this last message.
    Done(AuthenticatedIdentity, Vec<u8>),
}

/// Why a login fails.
pub(super) struct LoginRefusal {
    /// This text must not tell whether a user exists.
    pub for_client: String,
    pub for_log: String,
}

impl LoginRefusal {
    /// A refusal whose reason the client may know.
    pub fn public(why: &str) -> LoginRefusal {
        LoginRefusal { for_client: format!("Authentication failed: {why}"), for_log: why.into() }
    }
}

/// Refuses a client that asks to act as somebody else. An empty authorization id asks for nothing.
pub(super) fn check_authorization_id(requested: &str, name: &str) -> Result<(), LoginRefusal> {
    if requested.is_empty() || requested == name {
        Ok(())
    } else {
        Err(LoginRefusal::public("The authorization id differs from the user's name"))
    }
}

/// Reads the GS2 header of RFC 5801, without channel binding. Returns the authorization id, which
/// may be empty, and the rest of the message.
pub(super) fn split_header(message: &str) -> Option<(String, &str)> {
    let rest = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?;
    match rest.split_once(',')? {
        ("", rest) => Some((String::new(), rest)),
        (requested, rest) => Some((unescape(requested.strip_prefix("a=")?)?, rest)),
    }
}

/// Reads a `saslname`, in which `=2C` stands for a comma and `=3D` for an equals sign.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_string();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        plain.push([("2C", ','), ("3D", '=')].into_iter().find(|it| it.0 == code)?.1);
        plain.push_str(rest);
    }
    Some(plain)
}

/// A client's text in a form that is safe in a log line.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.chars().take(QUOTED_CHARS_MAX).collect::<String>().escape_debug())
}
