//! The mechanism PLAIN (RFC 4616): `AUTHORIZATION_ID NUL NAME NUL PASSWORD`.

use ringlog_wire::sasl::Secret;

use super::exchange::{
    AuthenticatedIdentity, ListenerCredentials, LoginRefusal, SaslProgress, check_authorization_id,
    quoted,
};
use crate::access::Principal;

/// Checks the client's only message.
pub(super) fn check(
    credentials: &ListenerCredentials,
    message: &[u8],
) -> Result<SaslProgress, LoginRefusal> {
    let parts: Vec<&str> = str::from_utf8(message).unwrap_or_default().splitn(4, '\0').collect();
    let [requested, name, password] = parts[..] else {
        return Err(LoginRefusal::public("The PLAIN message is malformed"));
    };
    let known = credentials.passwords.get(name);
    // The comparison also runs for an unknown user, so that the time does not tell the difference.
    let is_equal = Secret::from(password) == *known.unwrap_or(&Secret::default());
    let for_log = match known {
        // An unknown name is not logged, because it may be a password in the wrong field.
        None => "the user is not in the listener's JAAS setting".into(),
        Some(_) if !is_equal || password.is_empty() => {
            format!("the password of {} is wrong", quoted(name))
        }
        Some(_) => {
            check_authorization_id(requested, name)?;
            let identity =
                AuthenticatedIdentity { principal: Principal::user(name), expires_ms: None };
            return Ok(SaslProgress::Done(identity, Vec::new()));
        }
    };
    Err(LoginRefusal { for_log, ..LoginRefusal::public("Invalid username or password") })
}
