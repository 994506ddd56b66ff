//! Where a client's properties say that the token for OAUTHBEARER comes from.

use std::collections::BTreeMap;

use crate::sasl::Secret;

pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Since Kafka 4.1, these settings take the place of the login module's options.
const CLIENT_ID: (&str, &str) = ("sasl.oauthbearer.client.credentials.client.id", "clientId");
const CLIENT_SECRET: (&str, &str) =
    ("sasl.oauthbearer.client.credentials.client.secret", "clientSecret");
const SCOPE: (&str, &str) = ("sasl.oauthbearer.scope", "scope");
const URL_ENCODE: &str = "sasl.oauthbearer.header.urlencode";
/// An option of the login module with this prefix is a SASL extension (KIP-342).
const EXTENSION: &str = "extension_";

/// Why the settings for a token cannot be used. The message never quotes a secret.
#[derive(Debug, thiserror::Error)]
pub enum TokenSettingsError {
    /// The address is missing or has another scheme.
    #[error("{URL}: expected file:PATH, or the https:// address of an identity provider")]
    Url,
    /// The client's id or its secret is missing.
    #[error("an identity provider needs {0}, or the option {1} in sasl.jaas.config")]
    Missing(&'static str, &'static str),
    /// The switch has another value.
    #[error("{URL_ENCODE}: expected true or false")]
    UrlEncode,
    /// The extension with this name is malformed.
    #[error(
        "sasl.jaas.config: {EXTENSION}{0:.100} needs a name of letters other than auth, and a \
         value of printable ASCII"
    )]
    Extension(String),
}

/// A login with OAUTHBEARER, without its token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenLogin {
    /// Where the token is.
    pub source: TokenSource,
    /// What is sent with the token, such as Confluent's `logicalCluster`.
    pub extensions: BTreeMap<String, String>,
}

/// Where a token is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    /// In the file with this path.
    File(String),
    /// An identity provider issues it.
    Provider(ClientCredentials),
}

/// The request for a token in RFC 6749, section 4.4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCredentials {
    /// The address of the token endpoint, which may hold a password.
    pub url: Secret,
    /// The client's id.
    pub id: String,
    /// The client's secret.
    pub secret: Secret,
    /// The rights that the client asks for.
    pub scope: Option<String>,
    /// Whether the id and the secret are form-encoded. The RFC demands that, and Kafka's default
    /// does not.
    pub is_encoded: bool,
}

impl TokenLogin {
    /// Reads a client's `settings`, and the `options` of its login module.
    pub(super) fn new(
        settings: &BTreeMap<String, Secret>,
        options: &BTreeMap<String, Secret>,
    ) -> Result<TokenLogin, TokenSettingsError> {
        let url = settings.get(URL).map_or("", Secret::expose);
        let source = match url.strip_prefix("file://").or(url.strip_prefix("file:")) {
            Some(path) => TokenSource::File(path.into()),
            None => TokenSource::Provider(ClientCredentials::new(url, settings, options)?),
        };
        let mut extensions = BTreeMap::new();
        for (option, value) in options {
            let Some(name) = option.strip_prefix(EXTENSION) else { continue };
            if !is_extension(name, value.expose()) {
                return Err(TokenSettingsError::Extension(name.into()));
            }
            extensions.insert(name.into(), value.expose().into());
        }
        Ok(TokenLogin { source, extensions })
    }
}

fn is_extension(name: &str, value: &str) -> bool {
    !matches!(name, "" | "auth")
        && name.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !value.is_empty()
        && value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

impl ClientCredentials {
    fn new(
        url: &str,
        settings: &BTreeMap<String, Secret>,
        options: &BTreeMap<String, Secret>,
    ) -> Result<ClientCredentials, TokenSettingsError> {
        if !url.starts_with("https://") && !url.starts_with("http://") {
            return Err(TokenSettingsError::Url);
        }
        let find = |(setting, option)| {
            let values = settings.get(setting).into_iter().chain(options.get(option));
            let value = values.map(Secret::expose).find(|value| !value.is_empty());
            value.ok_or(TokenSettingsError::Missing(setting, option))
        };
        let is_encoded = settings.get(URL_ENCODE).map_or("false", Secret::expose).to_lowercase();
        Ok(ClientCredentials {
            url: url.into(),
            id: find(CLIENT_ID)?.into(),
            secret: find(CLIENT_SECRET)?.into(),
            scope: find(SCOPE).ok().map(String::from),
            is_encoded: is_encoded.parse().map_err(|_| TokenSettingsError::UrlEncode)?,
        })
    }
}
