//! The two ways in which Kafka's scripts write a SCRAM password. No error quotes the password.

use std::collections::BTreeMap;

use ringlog_client::{Error, Result};
use ringlog_wire::api::alter_user_scram_credentials::ScramCredentialUpsertion;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::scram::{ITERATIONS, ScramHash};

use crate::user;

/// The hash of the mechanism with this name, such as SCRAM-SHA-256.
pub fn hash_named(name: &str) -> Option<ScramHash> {
    let Some(SaslMechanism::Scram(hash)) = SaslMechanism::named(name) else { return None };
    Some(hash)
}

/// Reads `iterations=8192,password=secret`, as `kafka-configs` does. The iterations are optional,
/// and the password is all that follows.
pub fn of_setting(name: &str, hash: ScramHash, text: &str) -> Result<ScramCredentialUpsertion> {
    let with_iterations = text.strip_prefix("iterations=").and_then(|it| it.split_once(','));
    let (iterations, rest) = with_iterations.map_or((None, text), |(it, rest)| (Some(it), rest));
    let expected = || Error::invalid("expected [password=TEXT] or [iterations=N,password=TEXT]");
    salted(name, hash, rest.strip_prefix("password=").ok_or_else(expected)?, iterations)
}

/// Reads `SCRAM-SHA-256=[name=alice,password=secret]`, as `kafka-storage` does. Values may be in
/// double quotes, and `iterations` is optional.
pub fn of_format(text: &str) -> Result<(ScramHash, ScramCredentialUpsertion)> {
    let expected = || {
        let form = "SCRAM-SHA-256=[name=NAME,password=TEXT,iterations=N], or SCRAM-SHA-512";
        Error::invalid(format!("--add-scram: expected {form}. The iterations are optional"))
    };
    let (mechanism, list) = text.trim().split_once("=[").ok_or_else(expected)?;
    let hash = hash_named(mechanism).ok_or_else(expected)?;
    let mut fields = BTreeMap::new();
    for field in list.strip_suffix(']').ok_or_else(expected)?.split(',') {
        let (key, value) = field.split_once('=').ok_or_else(expected)?;
        let unquoted = value.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
        fields.insert(key, unquoted.unwrap_or(value));
    }
    match ["name", "password", "iterations"].map(|key| fields.remove(key)) {
        [Some(name), Some(password), iterations] if fields.is_empty() => {
            Ok((hash, salted(name, hash, password, iterations)?))
        }
        _ => Err(expected()),
    }
}

fn salted(
    name: &str,
    hash: ScramHash,
    password: &str,
    iterations: Option<&str>,
) -> Result<ScramCredentialUpsertion> {
    if name.is_empty() || password.is_empty() {
        return Err(Error::invalid("a user needs a name and a password"));
    }
    let (least, most) = ITERATIONS.into_inner();
    let iterations = iterations.map_or(Some(least), |it| it.parse().ok());
    let iterations = iterations
        .filter(|it| ITERATIONS.contains(it))
        .ok_or_else(|| Error::invalid(format!("expected {least} to {most} iterations")))?;
    let salt = user::salt()?;
    Ok(ScramCredentialUpsertion::with_iterations(name, hash, &password.into(), &salt, iterations))
}
