//! The mechanism OAUTHBEARER (RFC 7628, KIP-255). A refusal takes two steps: the client gets
//! [`REFUSAL`] as a challenge, confirms it, and then gets the error.

use ringlog_ids::WallTime;

use super::exchange::{
    AuthenticatedIdentity, ListenerCredentials, LoginRefusal, SaslProgress, check_authorization_id,
    split_header,
};
use crate::access::Principal;

/// What the client is told about any token that is not valid.
pub(super) const REFUSAL: &str = r#"{"status":"invalid_token"}"#;

/// Checks the client's first message.
pub(super) fn check(
    credentials: &ListenerCredentials,
    wall_time: WallTime,
    message: &[u8],
) -> Result<SaslProgress, LoginRefusal> {
    let (requested, token) = parse(message)
        .ok_or_else(|| LoginRefusal::public("The OAUTHBEARER message is malformed"))?;
    let rules = credentials.jwt.as_ref().ok_or("the listener has no keys");
    match rules.and_then(|rules| rules.validate(wall_time, token)) {
        Err(why) => Ok(SaslProgress::TokenRefused(why.into())),
        Ok((subject, expires_ms)) => {
            check_authorization_id(&requested, &subject)?;
            let principal = Principal::user(subject);
            let expires_ms = Some(expires_ms);
            Ok(SaslProgress::Done(AuthenticatedIdentity { principal, expires_ms }, Vec::new()))
        }
    }
}

/// Returns the authorization id and the token. Extensions (KIP-342) are ignored.
fn parse(message: &[u8]) -> Option<(String, &str)> {
    let (requested, rest) = split_header(str::from_utf8(message).ok()?)?;
    let mut pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01');
    let (scheme, token) = pairs.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (requested, token.trim_start_matches(' ')))
}
