//! The security settings in a Kafka client's properties file, as Kafka's own tools take it with
//! `--command-config`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::SecurityProtocol;
use crate::sasl::jaas::{JaasError, LoginModule};
use crate::sasl::login::{MissingOption, SaslCredentials};
use crate::sasl::{SaslMechanism, Secret};
use crate::{properties, text};

const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Why a client's properties cannot be used. The message never quotes a secret.
#[derive(Debug, thiserror::Error)]
pub enum ClientPropertiesError {
    /// The line with this number is malformed.
    #[error("line {0}: {1}")]
    Syntax(usize, properties::InvalidEscape),
    /// The security protocol is unknown.
    #[error(
        "{PROTOCOL}: expected one of {}",
        SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ")
    )]
    Protocol,
    /// The SASL mechanism is missing or unknown.
    #[error(
        "{MECHANISM}: expected one of {}. Kerberos is not supported",
        SaslMechanism::ALL.map(SaslMechanism::name).join(", ")
    )]
    Mechanism,
    /// There is no login module.
    #[error("{JAAS} is missing")]
    NoModule,
    /// The login module is malformed.
    #[error("{JAAS}: {0}")]
    Module(JaasError),
    /// The login module has no user or no password.
    #[error("{JAAS}: {0}")]
    Credentials(MissingOption),
    /// The token is not in a file.
    #[error(
        "{TOKEN_URL}: expected file:PATH. Fetch a token from your identity provider, and save it \
         in that file"
    )]
    TokenUrl,
    /// The token's file, which has this path, cannot be read.
    #[error("{TOKEN_URL}: {0}: {1}")]
    TokenFile(String, io::Error),
}

/// What a client's properties file says about reaching a secured listener.
#[derive(Debug)]
pub struct ClientProperties {
    /// The file's `security.protocol`.
    pub protocol: SecurityProtocol,
    /// What to log in with, if the protocol has SASL.
    pub credentials: Option<Arc<SaslCredentials>>,
    settings: BTreeMap<String, Secret>,
}

impl ClientProperties {
    /// Reads a file's content. `read` is called for the file that holds an OAUTHBEARER token.
    ///
    /// # Errors
    /// The file is malformed, or a setting is missing or invalid.
    pub fn parse(
        bytes: &[u8],
        read: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<ClientProperties, ClientPropertiesError> {
        let mut settings = BTreeMap::new();
        for (line, pair) in properties::parse(bytes) {
            let (name, value) = pair.map_err(|why| ClientPropertiesError::Syntax(line, why))?;
            settings.insert(name, Secret::from(value.trim()));
        }
        let protocol = settings.get(PROTOCOL).map_or("PLAINTEXT", Secret::expose);
        let protocol = SecurityProtocol::named(protocol).ok_or(ClientPropertiesError::Protocol)?;
        let mut file = ClientProperties { protocol, credentials: None, settings };
        if protocol.has_sasl() {
            file.credentials = Some(Arc::new(file.read_credentials(read)?));
        }
        Ok(file)
    }

    /// The value of a setting, which may be empty.
    pub fn get(&self, name: &str) -> Option<String> {
        self.settings.get(name).map(|value| value.expose().to_string())
    }

    /// Removes a setting that the caller obeys, so that the warning does not name it.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.settings.remove(name).map(|value| value.expose().to_string())
    }

    /// A warning that names the settings which have no effect, if there are any.
    pub fn warning(&self) -> Option<String> {
        let is_used = |name: &str| {
            name == PROTOCOL
                || self.protocol.has_tls() && name.starts_with("ssl.")
                || self.protocol.has_sasl() && [MECHANISM, JAAS, TOKEN_URL].contains(&name)
        };
        let names = self.settings.keys().map(String::as_str).filter(|name| !is_used(name));
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("these settings have no effect here: {names}"))
    }

    fn read_credentials(
        &self,
        read: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<SaslCredentials, ClientPropertiesError> {
        let mechanism = self.get(MECHANISM).and_then(|name| SaslMechanism::named(&name));
        let mechanism = mechanism.ok_or(ClientPropertiesError::Mechanism)?;
        if mechanism != SaslMechanism::OAuthBearer {
            let text = self.get(JAAS).ok_or(ClientPropertiesError::NoModule)?;
            let module = LoginModule::parse(&text).map_err(ClientPropertiesError::Module)?;
            return SaslCredentials::of_module(mechanism, &module)
                .map_err(ClientPropertiesError::Credentials);
        }
        let url = self.get(TOKEN_URL).unwrap_or_default();
        let path = url.strip_prefix("file://").or(url.strip_prefix("file:"));
        let path = path.ok_or(ClientPropertiesError::TokenUrl)?;
        let token = read(path).and_then(|bytes| text::read(&bytes[..]));
        let token = token.map_err(|error| ClientPropertiesError::TokenFile(path.into(), error))?;
        Ok(SaslCredentials::of_token(token.trim().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientProperties, ClientPropertiesError> {
        ClientProperties::parse(text.as_bytes(), |_| Err(io::ErrorKind::NotFound.into()))
    }

    #[test]
    fn settings_that_the_protocol_does_not_use_are_reported_and_secrets_are_hidden() {
        let text = "security.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\nssl.key.password=hush\n\
                    sasl.jaas.config=A required username=\"ann\" \\\n password=\"hush\";\nacks=1";
        let file = parse(text).unwrap();
        assert!(file.warning().unwrap().ends_with(": acks, ssl.key.password"));
        let shown = format!("{file:?}");
        assert!(shown.contains("ann") && !shown.contains("hush"), "{shown}");
    }

    #[test]
    fn an_incomplete_login_is_refused_with_the_name_of_the_setting() {
        for (settings, named) in [
            ("", MECHANISM),
            ("sasl.mechanism=GSSAPI", "Kerberos"),
            ("sasl.mechanism=PLAIN", JAAS),
            ("sasl.mechanism=PLAIN\nsasl.jaas.config=A required username=ann;", "password"),
            ("sasl.mechanism=OAUTHBEARER", TOKEN_URL),
        ] {
            let why = parse(&format!("security.protocol=SASL_SSL\n{settings}")).unwrap_err();
            assert!(why.to_string().contains(named), "{why}");
        }
    }
}
