//! How a client reaches a secured listener: `--command-config`.

use std::fmt::Display;
use std::sync::Arc;

use ringlog_shard::tls::ClientTls;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::security::ClientProperties;

use crate::error::{Error, Result};

/// What protects a connection. The default is Kafka's PLAINTEXT.
#[derive(Clone, Debug, Default)]
pub struct SecurityConfig {
    /// How to encrypt, if at all.
    pub tls: Option<ClientTls>,
    /// What to log in with, if at all.
    pub credentials: Option<Arc<SaslCredentials>>,
}

impl SecurityConfig {
    /// Reads a Kafka client's properties file, and tells `warn` of settings that have no effect.
    ///
    /// # Errors
    /// The file or a store that it names cannot be used.
    #[allow(clippy::disallowed_methods, reason = "a client runs no shard")]
    pub fn read(path: &str, warn: impl FnOnce(String)) -> Result<SecurityConfig> {
        let bytes = std::fs::read(path).map_err(invalid)?;
        let file = ClientProperties::parse(&bytes, |path| std::fs::read(path)).map_err(invalid)?;
        SecurityConfig::of(file, warn)
    }

    /// Like [`SecurityConfig::read`], for settings that have been parsed.
    ///
    /// # Errors
    /// A store that they name cannot be used.
    pub fn of(file: ClientProperties, warn: impl FnOnce(String)) -> Result<SecurityConfig> {
        if let Some(warning) = file.warning() {
            warn(warning);
        }
        let tls = file.protocol.has_tls().then(|| ClientTls::from_settings(&|name| file.get(name)));
        Ok(SecurityConfig { tls: tls.transpose().map_err(invalid)?, credentials: file.credentials })
    }
}

fn invalid(why: impl Display) -> Error {
    Error::invalid(why.to_string())
}
