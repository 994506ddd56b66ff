//! The security settings in a Kafka client's properties file, as Kafka's own tools take it with
//! `--command-config`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::SecurityProtocol;
use super::token::{TokenLogin, TokenSettingsError, TokenSource, URL as TOKEN_URL};
use crate::sasl::jaas::{JaasError, LoginModule};
use crate::sasl::login::{MissingOption, SaslCredentials};
use crate::sasl::{SaslMechanism, Secret};
use crate::{properties, text};

const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";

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
    /// The settings for a token are incomplete or malformed.
    #[error(transparent)]
    Token(#[from] TokenSettingsError),
    /// There is no token, for this reason.
    #[error("{0}")]
    NoToken(Box<dyn std::error::Error + Send + Sync>),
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

type CredentialsResult = Result<Arc<SaslCredentials>, ClientPropertiesError>;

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
        ClientProperties::parse_with_tokens(bytes, |login| {
            let TokenSource::File(path) = &login.source else {
                return Err(ClientPropertiesError::TokenUrl);
            };
            let credentials = SaslCredentials::of_token(read_token(path, read)?);
            Ok(Arc::new(credentials.with_extensions(&login.extensions)))
        })
    }

    /// Like [`ClientProperties::parse`], for a caller that gets its OAUTHBEARER tokens by itself.
    ///
    /// # Errors
    /// As for [`ClientProperties::parse`], or `get_token` has failed.
    pub fn parse_with_tokens(
        bytes: &[u8],
        get_token: impl FnOnce(TokenLogin) -> CredentialsResult,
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
            file.credentials = Some(file.read_credentials(get_token)?);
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
        get_token: impl FnOnce(TokenLogin) -> CredentialsResult,
    ) -> CredentialsResult {
        let mechanism = self.get(MECHANISM).and_then(|name| SaslMechanism::named(&name));
        let mechanism = mechanism.ok_or(ClientPropertiesError::Mechanism)?;
        let module = self.get(JAAS).filter(|text| !text.is_empty());
        let module = module.map(|text| LoginModule::parse(&text)).transpose();
        let module = module.map_err(ClientPropertiesError::Module)?;
        if mechanism == SaslMechanism::OAuthBearer {
            let options = module.map(|module| module.options).unwrap_or_default();
            return get_token(TokenLogin::new(&self.settings, &options)?);
        }
        let module = module.ok_or(ClientPropertiesError::NoModule)?;
        let credentials = SaslCredentials::of_module(mechanism, &module);
        credentials.map(Arc::new).map_err(ClientPropertiesError::Credentials)
    }
}

/// Has `read` read the token in the file at `path`.
///
/// # Errors
/// The file cannot be read, or is no text.
pub fn read_token(
    path: &str,
    read: impl Fn(&str) -> io::Result<Vec<u8>>,
) -> Result<Secret, ClientPropertiesError> {
    let token = read(path).and_then(|bytes| text::read(&bytes[..]));
    let token = token.map_err(|error| ClientPropertiesError::TokenFile(path.into(), error))?;
    Ok(token.trim().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OAUTH: &str = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url";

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
            (&*format!("{OAUTH}=https://a"), "clientId"),
            (&*format!("{OAUTH}=https://a\n{JAAS}=A required clientId=b;"), "clientSecret"),
            (&*format!("{OAUTH}=file:a\n{JAAS}=A required extension_auth=b;"), "extension_auth"),
            (
                &*format!("{OAUTH}=file:a\n{JAAS}=A required extension_b=\"\\u0001\";"),
                "extension_b",
            ),
        ] {
            let why = parse(&format!("security.protocol=SASL_SSL\n{settings}")).unwrap_err();
            assert!(why.to_string().contains(named), "{why}");
        }
    }
}
