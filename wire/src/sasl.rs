//! The parts of SASL that both sides of a login need.
//!
//! * [`SaslMechanism`] names the supported mechanisms, and [`Secret`] keeps passwords out of logs.
//! * [`scram`] has the arithmetic of SCRAM (RFC 5802).
//! * [`login`] is the client's side of a login.
//! * [`jaas`] reads Kafka's setting `sasl.jaas.config`.

pub mod jaas;
pub mod login;
pub mod scram;

use std::fmt;

/// A SASL mechanism that Ringlog supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SaslMechanism {
    /// A name and a password in the clear (RFC 4616).
    Plain,
    /// A proof that the client knows the password (RFC 5802).
    Scram(scram::ScramHash),
    /// A token that an identity provider has signed (RFC 7628).
    OAuthBearer,
}

impl SaslMechanism {
    /// All mechanisms.
    pub const ALL: [SaslMechanism; 4] = [
        Self::Plain,
        Self::Scram(scram::ScramHash::Sha256),
        Self::Scram(scram::ScramHash::Sha512),
        Self::OAuthBearer,
    ];

    /// The mechanism with exactly this name.
    pub fn named(name: &str) -> Option<SaslMechanism> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The name in a SaslHandshake and in Kafka's settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(scram::ScramHash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(scram::ScramHash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

impl fmt::Display for SaslMechanism {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// A password, key or token. Its `Debug` form hides it, and it is compared in constant time.
#[derive(Clone, Default)]
pub struct Secret(String);

impl Secret {
    /// The text itself, which must never reach a log, an error or a metric.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(text: T) -> Secret {
        Secret(text.into())
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        // Digests have equal lengths, so the time does not reveal the secret's length either.
        let digest = |secret: &Secret| scram::ScramHash::Sha256.digest(secret.0.as_bytes());
        scram::are_equal(&digest(self), &digest(other))
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("[hidden]")
    }
}
