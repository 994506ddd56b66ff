//! Reads Kafka's `ssl.*` settings, and the stores that they name.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

use super::certificate::Certificate;
use super::stores::{self, StoreContents, StoreError, StorePasswords};
use super::trust::TrustedCertificates;
use super::{failure, version_1};
use crate::seam;

const CIPHER_SUITES: &str = "ssl.cipher.suites";
const CLIENT_AUTH: &str = "ssl.client.auth";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
const KEY_PASSWORD: &str = "ssl.key.password";
const KEY_STORE: &str = "ssl.keystore.location";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const INLINE_KEY: &str = "ssl.keystore.key";
const INLINE_CHAIN: &str = "ssl.keystore.certificate.chain";
const TRUST_STORE: &str = "ssl.truststore.location";
const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";
const INLINE_TRUSTED: &str = "ssl.truststore.certificates";

const STORE_TYPES: &[&str] = &["JKS", "PKCS12", "PEM"];
const DEFAULT_ENGINE: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";

/// The settings that [`TlsMaterial::load`] reads, each with its valid values unless it takes any.
/// The settings that choose parts of Java are valid only with values that change nothing here.
pub const SETTINGS: [(&str, &[&str]); 20] = [
    (CIPHER_SUITES, &[]),
    (CLIENT_AUTH, &["required", "requested", "none"]),
    (PROTOCOLS, &[]),
    (HOST_CHECK, &["https"]),
    ("ssl.engine.factory.class", &[DEFAULT_ENGINE]),
    (KEY_PASSWORD, &[]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    (INLINE_CHAIN, &[]),
    (INLINE_KEY, &[]),
    (KEY_STORE, &[]),
    (KEY_STORE_PASSWORD, &[]),
    ("ssl.keystore.type", STORE_TYPES),
    ("ssl.protocol", &["TLSv1.3", "TLSv1.2", "TLS"]),
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.secure.random.implementation", &[]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunX509"]),
    (INLINE_TRUSTED, &[]),
    (TRUST_STORE, &[]),
    (TRUST_STORE_PASSWORD, &[]),
    ("ssl.truststore.type", STORE_TYPES),
];

/// Returns the value of a setting, if it is set.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Whether a server asks its clients for certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

/// The keys, certificates and choices of one side of TLS connections.
pub struct TlsMaterial {
    /// This side's certificate, followed by its issuers. It is empty without a key store.
    pub chain: Vec<Certificate>,
    /// The certificates of the trust store. It is empty without a trust store.
    pub trusted: Vec<Certificate>,
    pub(super) key: Option<Arc<SingleCertAndKey>>,
    pub(super) trust: Option<Arc<TrustedCertificates>>,
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) checks_host: bool,
    pub(super) client_auth: ClientAuth,
}

/// A TLS setting, or a file that it names, cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{setting}: {why}")]
pub struct SettingError {
    /// The name of the setting, without a listener's prefix.
    pub setting: &'static str,
    /// What is wrong. The text quotes no secret.
    pub why: String,
    /// The same without the path of the setting's file, for readers who have not logged in.
    pub why_without_path: String,
}

impl SettingError {
    /// An error whose text has no path.
    pub fn new(setting: &'static str, why: String) -> SettingError {
        SettingError { setting, why_without_path: why.clone(), why }
    }

    fn of_store(setting: &'static str, error: &StoreError) -> SettingError {
        SettingError { setting, why: error.to_string(), why_without_path: error.without_path() }
    }
}

/// Why a TLS setting cannot have a value.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message describes its variant")]
pub enum ValueError {
    #[error(
        "expected PEM text up to its END line. In a properties file, end each line of the value \
         but the last with a backslash"
    )]
    IncompletePem,
    #[error("Ringlog supports only {}, found {value:?}", .valid.join(", "))]
    Unsupported { valid: &'static [&'static str], value: String },
    #[error("expected TLSv1.2 or TLSv1.3, found {name:?}")]
    UnknownVersion { name: String },
    #[error("Ringlog needs TLSv1.2 or TLSv1.3")]
    NoVersion,
    #[error("{name:?} is unknown. Ringlog has {supported}")]
    UnknownSuite { name: String, supported: String },
    #[error("Ringlog has none of these. It has {supported}")]
    NoSuite { supported: String },
}

impl TlsMaterial {
    /// Reads the settings and their files. This blocks, so a shard must not call it.
    ///
    /// # Errors
    /// A value is not valid, or a store cannot be read.
    pub fn load(setting: &dyn Fn(&str) -> Option<String>) -> Result<TlsMaterial, SettingError> {
        let given = |name: &str| setting(name).filter(|value| !value.is_empty());
        for (name, _) in SETTINGS {
            check_setting(name, &given(name).unwrap_or_default()).map_err(about(name))?;
        }
        let provider = Arc::new(CryptoProvider {
            cipher_suites: cipher_suites(&given(CIPHER_SUITES).unwrap_or_default())
                .map_err(about(CIPHER_SUITES))?,
            signature_verification_algorithms: version_1::algorithms(),
            ..aws_lc_rs::default_provider()
        });
        let mut versions =
            versions(&given(PROTOCOLS).unwrap_or_default()).map_err(about(PROTOCOLS))?;
        versions.retain(|it| provider.cipher_suites.iter().any(|suite| suite.version() == *it));
        if versions.is_empty() {
            return Err(about(CIPHER_SUITES)(format!("none of these fits {PROTOCOLS}")));
        }
        let (chain, key) = key_store(&given, &provider)?.unzip();
        let (trusted, trust) = trust_store(&given)?.unzip();
        Ok(TlsMaterial {
            chain: chain.unwrap_or_default(),
            trusted: trusted.unwrap_or_default(),
            key: key.map(|key| Arc::new(key.into())),
            trust: trust.map(Arc::new),
            provider,
            versions,
            checks_host: setting(HOST_CHECK).is_none_or(|value| !value.is_empty()),
            client_auth: match given(CLIENT_AUTH).map(|it| it.to_lowercase()).as_deref() {
                Some("required") => ClientAuth::Required,
                Some("requested") => ClientAuth::Requested,
                _ => ClientAuth::None,
            },
        })
    }

    /// A number that changes when a setting or the content of a store changes. This blocks.
    pub fn fingerprint(setting: &dyn Fn(&str) -> Option<String>) -> u64 {
        let mut hasher = DefaultHasher::new();
        SETTINGS.map(|(name, _)| setting(name)).hash(&mut hasher);
        let read = |name| {
            setting(name).map(|path| stores::read_file(&path).map_err(|why| why.to_string()))
        };
        [KEY_STORE, TRUST_STORE].map(read).hash(&mut hasher);
        hasher.finish()
    }

    /// Whether a server lets no client in without a certificate.
    pub fn requires_certificates(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// Whether a client with this trust store accepts a server with this key store, apart from
    /// its host name. The nodes of a cluster usually have the same trust store.
    pub fn trusts_itself(&self) -> bool {
        self.judge_itself().is_some_and(|verdict| verdict.is_ok())
    }

    /// Why nodes with this trust store refuse this key store's certificate although Java accepts
    /// it, with the command that mends it.
    pub fn unsupported_certificate(&self) -> Option<SettingError> {
        // The other nodes may have a self-signed certificate in their trust stores.
        self.chain.first().filter(|own| own.issuer != own.subject)?;
        let why = failure::of_unsupported(&self.judge_itself()?.err()?)?;
        Some(about(KEY_STORE)(format!(
            "other nodes would refuse this one: {why}. Sign its request again with `openssl x509 \
             -req -sha256 -copy_extensions copy -extfile <(echo basicConstraints=CA:FALSE) -days \
             365 -CA ca.pem -CAkey ca.key -in node.csr -out node.crt`"
        )))
    }

    fn judge_itself(&self) -> Option<Result<(), rustls::Error>> {
        let chain: Vec<_> = self.chain.iter().map(|it| CertificateDer::from(&it.der[..])).collect();
        let (own, issuers) = chain.split_first()?;
        let algorithms = &self.provider.signature_verification_algorithms;
        Some(self.trust.as_ref()?.check_server(own, issuers, now(), algorithms))
    }
}

/// Checks one of the [`SETTINGS`] without reading a file. An empty value is always valid.
///
/// # Errors
/// What is wrong with the value. The text quotes no secret.
pub fn check_setting(name: &str, value: &str) -> Result<(), ValueError> {
    let valid = SETTINGS.iter().find(|it| it.0 == name).map_or(&[][..], |it| it.1);
    let is_valid = valid.is_empty() || valid.iter().any(|it| it.eq_ignore_ascii_case(value));
    match name {
        _ if value.is_empty() => Ok(()),
        CIPHER_SUITES => cipher_suites(value).map(drop),
        PROTOCOLS => versions(value).map(drop),
        INLINE_KEY | INLINE_CHAIN | INLINE_TRUSTED if !value.contains("-----END") => {
            Err(ValueError::IncompletePem)
        }
        _ if is_valid => Ok(()),
        _ => Err(ValueError::Unsupported { valid, value: value.into() }),
    }
}

/// Attributes an error to a setting.
pub(super) fn about<E: ToString>(setting: &'static str) -> impl Fn(E) -> SettingError {
    move |why| SettingError::new(setting, why.to_string())
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Versions before 1.2 are skipped. Java has them switched off too.
fn versions(list: &str) -> Result<Vec<&'static SupportedProtocolVersion>, ValueError> {
    let mut versions = Vec::new();
    for name in items(if list.is_empty() { "TLSv1.3,TLSv1.2" } else { list }) {
        match name {
            "TLSv1.3" => versions.push(&version::TLS13),
            "TLSv1.2" => versions.push(&version::TLS12),
            "TLSv1.1" | "TLSv1" => {}
            _ => return Err(ValueError::UnknownVersion { name: name.into() }),
        }
    }
    if versions.is_empty() { Err(ValueError::NoVersion) } else { Ok(versions) }
}

/// The list says what is allowed, so Java's older suites, which rustls lacks, are skipped.
fn cipher_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, ValueError> {
    const OLDER: [&str; 5] = ["_CBC_", "TLS_DHE_", "TLS_ECDH_", "TLS_RSA_", "_SCSV"];
    let all = aws_lc_rs::DEFAULT_CIPHER_SUITES;
    if list.is_empty() {
        return Ok(all.to_vec());
    }
    let name_of = |it: &SupportedCipherSuite| format!("{:?}", it.suite()).replace("TLS13", "TLS");
    let supported = || all.iter().map(name_of).collect::<Vec<_>>().join(", ");
    let mut suites = Vec::new();
    for name in items(list) {
        match all.iter().find(|suite| name_of(suite) == name) {
            Some(suite) => suites.push(*suite),
            None if OLDER.iter().any(|part| name.contains(part)) => {}
            None => {
                return Err(ValueError::UnknownSuite { name: name.into(), supported: supported() });
            }
        }
    }
    if suites.is_empty() { Err(ValueError::NoSuite { supported: supported() }) } else { Ok(suites) }
}

fn parse_all(certificates: &[Vec<u8>]) -> Result<Vec<Certificate>, StoreError> {
    let parsed = certificates.iter().map(|der| Certificate::parse(der));
    parsed.collect::<Result<_, _>>().map_err(StoreError::MalformedCertificate)
}

fn key_store(
    given: Lookup<'_>,
    provider: &CryptoProvider,
) -> Result<Option<(Vec<Certificate>, CertifiedKey)>, SettingError> {
    let [store, key] = [KEY_STORE_PASSWORD, KEY_PASSWORD].map(|it| given(it).unwrap_or_default());
    let passwords = StorePasswords { store: &store, key: Some(&key) };
    let (name, store) = match (given(KEY_STORE), given(INLINE_KEY), given(INLINE_CHAIN)) {
        (None, None, None) => return Ok(None),
        (Some(path), None, None) => (KEY_STORE, StoreContents::of_file(&path, passwords)),
        (None, Some(key), Some(chain)) => {
            (INLINE_KEY, StoreContents::of_pem(&(key + &chain), passwords))
        }
        (Some(_), ..) => (KEY_STORE, Err(StoreError::ConflictsWith(INLINE_KEY))),
        (None, Some(_), None) => (INLINE_KEY, Err(StoreError::Needs(INLINE_CHAIN))),
        (None, None, Some(_)) => (INLINE_CHAIN, Err(StoreError::Needs(INLINE_KEY))),
    };
    let store = store.map_err(|error| SettingError::of_store(name, &error))?;
    identity(store, provider).map(Some).map_err(about(name))
}

/// Takes the first key of a store, finds its certificate, and follows that one's issuers.
fn identity(
    store: StoreContents,
    provider: &CryptoProvider,
) -> Result<(Vec<Certificate>, CertifiedKey), StoreError> {
    let key = store.keys.into_iter().next().ok_or(StoreError::NoKey)?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| StoreError::UnusableKey)?;
    let mut others = parse_all(&store.certificates)?;
    let is_own = |it: &Certificate| key.public_key().is_some_and(|own| own[..] == it.public_key);
    let own = others.iter().position(is_own).ok_or(StoreError::KeyWithoutCertificate)?;
    let mut chain = vec![others.remove(own)];
    while let Some(last) = chain.last().filter(|last| last.issuer != last.subject)
        && let Some(issuer) = others.iter().position(|it| it.subject == last.issuer)
    {
        chain.push(others.remove(issuer));
    }
    let key = CertifiedKey::new(chain.iter().map(|it| it.der.clone().into()).collect(), key);
    Ok((chain, key))
}

fn trust_store(
    given: Lookup<'_>,
) -> Result<Option<(Vec<Certificate>, TrustedCertificates)>, SettingError> {
    let password = given(TRUST_STORE_PASSWORD).unwrap_or_default();
    let passwords = StorePasswords { store: &password, key: None };
    let (name, store) = match (given(TRUST_STORE), given(INLINE_TRUSTED)) {
        (None, None) => return Ok(None),
        (Some(path), None) => (TRUST_STORE, StoreContents::of_file(&path, passwords)),
        (None, Some(text)) => (INLINE_TRUSTED, StoreContents::of_pem(&text, passwords)),
        _ => (TRUST_STORE, Err(StoreError::ConflictsWith(INLINE_TRUSTED))),
    };
    let store = store.map_err(|error| SettingError::of_store(name, &error))?;
    let trusted = certificates_of(&store);
    let trust = TrustedCertificates::new(&trusted).map_err(about(name))?;
    Ok(Some((trusted, trust)))
}

/// Large bundles have a few certificates that cannot be parsed. Those are not trusted.
fn certificates_of(store: &StoreContents) -> Vec<Certificate> {
    store.trusted.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

/// The authorities that the operating system trusts.
pub(super) fn system_certificates() -> Result<Vec<Certificate>, SettingError> {
    const BUNDLES: [&str; 4] = [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",
        "/etc/ssl/cert.pem",
    ];
    let read = |path| {
        Some(certificates_of(&StoreContents::of_file(path, StorePasswords::default()).ok()?))
    };
    BUNDLES.into_iter().filter_map(read).find(|found| !found.is_empty()).ok_or_else(|| {
        about(TRUST_STORE)(format!("this is needed, because the system has no {}", BUNDLES[0]))
    })
}

pub(super) fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(seam::wall_ms().max(0) as u64))
}

/// Gives rustls the process's wall clock, which tests can simulate.
#[derive(Debug)]
pub(super) struct WallClock;

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(now())
    }
}
