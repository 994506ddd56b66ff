//! Kafka's four security protocols. Each listener has one of them.

mod client;
mod token;

use std::fmt;

pub use self::client::{ClientProperties, ClientPropertiesError, read_token};
pub use self::token::{ClientCredentials, TokenLogin, TokenSettingsError, TokenSource};

/// Says whether the connections of a listener use TLS, and whether they log in with SASL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    #[default]
    Plaintext = 0,
    /// TLS. A client certificate, if there is one, names the client.
    Ssl = 1,
    /// A SASL login without encryption.
    SaslPlaintext = 2,
    /// A SASL login inside TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// All protocols, ascending by id.
    pub const ALL: [SecurityProtocol; 4] =
        [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// The protocol with this name, in capitals or not.
    pub fn named(name: &str) -> Option<SecurityProtocol> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// The name in Kafka's settings.
    pub fn name(self) -> &'static str {
        ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"][self as usize]
    }

    /// The number by which a registration names the protocol.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// Whether connections begin with a TLS handshake.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether connections must log in before their first request.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}
