//! The security settings in a Kafka client's properties file, as Kafka's own tools take it with
//! `--command-config`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::SecurityProtocol;
use crate::properties;
use crate::sasl::jaas::LoginModule;
use crate::sasl::login::Credentials;
use crate::sasl::{Mechanism, Secret};

const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// What a client's properties file says about reaching a secured listener.
#[derive(Debug)]
pub struct ClientProperties {
    /// The file's `security.protocol`.
    pub protocol: SecurityProtocol,
    /// What to log in with, if the protocol has SASL.
    pub credentials: Option<Arc<Credentials>>,
    settings: BTreeMap<String, Secret>,
}

impl ClientProperties {
    /// Reads a file's content. `read` is called for the file that holds an OAUTHBEARER token.
    ///
    /// # Errors
    /// A message that names the setting, and never quotes a secret.
    pub fn parse(
        bytes: &[u8],
        read: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<ClientProperties, String> {
        let mut settings = BTreeMap::new();
        for (line, pair) in properties::parse(bytes) {
            let (name, value) = pair.map_err(|why| format!("line {line}: {why}"))?;
            settings.insert(name, Secret::from(value.trim()));
        }
        let protocol = settings.get(PROTOCOL).map_or("PLAINTEXT", Secret::expose);
        let protocol = SecurityProtocol::named(protocol).ok_or_else(|| {
            let names = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
            format!("{PROTOCOL}: expected one of {names}")
        })?;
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
    ) -> Result<Credentials, String> {
        let mechanism = self.get(MECHANISM).and_then(|name| Mechanism::named(&name));
        let mechanism = mechanism.ok_or_else(|| {
            let names = Mechanism::ALL.map(Mechanism::name).join(", ");
            format!("{MECHANISM}: expected one of {names}. Kerberos is not supported")
        })?;
        if mechanism != Mechanism::OAuthBearer {
            let text = self.get(JAAS).ok_or(format!("{JAAS} is missing"))?;
            let module = LoginModule::parse(&text);
            let credentials = module.and_then(|module| Credentials::of_module(mechanism, &module));
            return credentials.map_err(|why| format!("{JAAS}: {why}"));
        }
        let url = self.get(TOKEN_URL).unwrap_or_default();
        let path = url.strip_prefix("file://").or(url.strip_prefix("file:")).ok_or(format!(
            "{TOKEN_URL}: expected file:PATH. Fetch a token from your identity provider, and save \
             it in that file"
        ))?;
        let token = read(path).map_err(|error| format!("{TOKEN_URL}: {path}: {error}"))?;
        Ok(Credentials::of_token(String::from_utf8_lossy(&token).trim().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientProperties, String> {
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
            assert!(why.contains(named), "{why}");
        }
    }
}
