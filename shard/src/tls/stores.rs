//! Reads key stores and trust stores. The first bytes of a store tell its format, and
//! `ssl.keystore.type` does not: Java's `keytool` writes PKCS12 into files named `.jks`.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as Pkcs12Error;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Encode, Tag, TagNumber};
use pkcs8::{EncryptedPrivateKeyInfoRef, ObjectIdentifier};
use rustls::pki_types::PrivateKeyDer;

use super::jks;

/// The size of the largest store in bytes. A bundle of all public authorities has 250 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The first bytes of Java's rare format JCEKS.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
const PEM_DASHES: &str = "-----";
const PEM_BEGIN: &str = "-----BEGIN ";
const CONVERT_KEY: &str = "Convert it with: openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW";

/// The contents of a store. All certificates are in DER.
#[derive(Default)]
pub(super) struct StoreContents {
    pub keys: Vec<PrivateKeyDer<'static>>,
    pub certificates: Vec<Vec<u8>>,
    /// The certificates that count if this is a trust store.
    pub trusted: Vec<Vec<u8>>,
}

/// The passwords of a store. An empty one is the same as none.
#[derive(Clone, Copy, Default)]
pub(super) struct StorePasswords<'a> {
    /// Opens a JKS or PKCS12 file and its keys.
    pub store: &'a str,
    /// Opens an encrypted key in a PEM or JKS file. `None` means that keys are skipped.
    pub key: Option<&'a str>,
}

/// Why a key store or a trust store cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("{path} cannot be read: {error}")]
    Unreadable { path: String, error: io::Error },
    #[error("{path} is not a file of at most {} MiB", FILE_BYTES_MAX >> 20)]
    NotASmallFile { path: String },
    #[error(
        "{path} is in Java's format JCEKS, which Ringlog cannot read. Apache Kafka also reads the \
         file that this line makes: keytool -importkeystore -srckeystore {path} -srcstoretype \
         JCEKS -destkeystore {path}.p12 -deststoretype PKCS12"
    )]
    Jceks { path: String },
    #[error("{path}: {why}")]
    InFile { path: String, why: Box<StoreError> },
    #[error("a PEM section has no END line")]
    PemWithoutEnd,
    #[error("a PEM section is not valid Base64")]
    PemNotBase64,
    #[error("the key has OpenSSL's old encryption. {CONVERT_KEY}")]
    PemOldEncryption,
    #[error(
        "the key cannot be decrypted. Either ssl.key.password is wrong or missing, or the key's \
         encryption is not supported. {CONVERT_KEY}"
    )]
    PemKeyPassword,
    #[error("the key cannot be decrypted. ssl.key.password is wrong or missing")]
    JksKeyPassword,
    #[error("the store's password is wrong or missing")]
    Pkcs12Password,
    #[error("an entry cannot be decrypted. The key must have the password of the store")]
    Pkcs12KeyPassword,
    #[error("this PKCS12 file uses an algorithm that is not supported")]
    Pkcs12Algorithm,
    #[error("this is not a PEM file, a JKS file or a complete PKCS12 file")]
    UnknownFormat,
    #[error("this JKS file is damaged or incomplete")]
    JksMalformed,
    #[error("the store's password is wrong, or the file is damaged")]
    JksPassword,
    #[error("the store has no usable certificate")]
    NoCertificate,
    #[error("a certificate is malformed: {0}")]
    MalformedCertificate(x509_cert::der::Error),
    #[error("the store has no private key")]
    NoKey,
    #[error(
        "the private key is malformed, or is not one of RSA (2048 to 8192 bits), ECDSA (P-256, \
         P-384, P-521) and Ed25519"
    )]
    UnusableKey,
    #[error("no certificate belongs to the private key")]
    KeyWithoutCertificate,
    #[error("give either this or {0}, not both")]
    ConflictsWith(&'static str),
    #[error("this needs {0}")]
    Needs(&'static str),
}

impl StoreError {
    /// The message without the file's path.
    pub fn without_path(&self) -> String {
        match self {
            StoreError::Unreadable { error, .. } => format!("the file cannot be read: {error}"),
            StoreError::NotASmallFile { .. } => {
                format!("it is not a file of at most {} MiB", FILE_BYTES_MAX >> 20)
            }
            StoreError::Jceks { .. } => {
                "the file is in Java's format JCEKS. The log says how to convert it".into()
            }
            StoreError::InFile { why, .. } => why.without_path(),
            other => other.to_string(),
        }
    }
}

/// Reads a regular file of a bounded size. A pipe or a device could block for ever.
pub(super) fn read_file(path: &str) -> Result<Vec<u8>, StoreError> {
    let unreadable = |error| StoreError::Unreadable { path: path.into(), error };
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(StoreError::NotASmallFile { path: path.into() });
    }
    std::fs::read(path).map_err(unreadable)
}

impl StoreContents {
    pub fn of_file(path: &str, passwords: StorePasswords<'_>) -> Result<StoreContents, StoreError> {
        let bytes = read_file(path)?;
        if bytes.starts_with(&JCEKS_MAGIC) {
            return Err(StoreError::Jceks { path: path.into() });
        }
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
        let store = if bytes.starts_with(&jks::MAGIC) {
            StoreContents::of_jks(&bytes, passwords)
        } else if text.contains(PEM_BEGIN) {
            StoreContents::of_pem(&text, passwords)
        } else {
            StoreContents::of_pkcs12(&bytes, passwords.store)
        };
        store.map_err(|why| StoreError::InFile { path: path.into(), why: Box::new(why) })
    }

    /// As in Kafka, any white space may stand for the line breaks.
    ///
    /// # Errors
    /// A section has no end or is not base64, or a key cannot be decrypted.
    pub fn of_pem(text: &str, passwords: StorePasswords<'_>) -> Result<StoreContents, StoreError> {
        let mut store = StoreContents::default();
        for section in text.split(PEM_BEGIN).skip(1) {
            let parts = section.split_once(PEM_DASHES);
            let parts = parts.and_then(|(label, rest)| Some((label, rest.split_once("-----END")?)));
            let (label, (body, _)) = parts.ok_or(StoreError::PemWithoutEnd)?;
            let der = || {
                let digits: String = body.split_whitespace().collect();
                STANDARD.decode(digits).map_err(|_| StoreError::PemNotBase64)
            };
            let key = match (label, passwords.key) {
                ("CERTIFICATE", _) => {
                    store.certificates.push(der()?);
                    continue;
                }
                (_, None) => continue,
                _ if body.contains("ENCRYPTED") => {
                    return Err(StoreError::PemOldEncryption);
                }
                ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                    PrivateKeyDer::Pkcs8(decrypt(&der()?, password)?.into())
                }
                ("PRIVATE KEY", _) => PrivateKeyDer::Pkcs8(der()?.into()),
                ("RSA PRIVATE KEY", _) => PrivateKeyDer::Pkcs1(der()?.into()),
                ("EC PRIVATE KEY", _) => PrivateKeyDer::Sec1(der()?.into()),
                _ => continue,
            };
            store.keys.push(key);
        }
        store.trusted.clone_from(&store.certificates);
        Ok(store)
    }

    fn of_jks(bytes: &[u8], passwords: StorePasswords<'_>) -> Result<StoreContents, StoreError> {
        let jks::JksEntries { keys, trusted } = jks::read(bytes, passwords.store)?;
        let mut store = StoreContents::default();
        if let (Some((key, _)), Some(own)) = (keys.first(), passwords.key) {
            let key = jks::decrypt(key, if own.is_empty() { passwords.store } else { own });
            store.keys.push(PrivateKeyDer::Pkcs8(key.ok_or(StoreError::JksKeyPassword)?.into()));
        }
        let chains = keys.iter().flat_map(|(_, chain)| chain);
        store.certificates = chains.chain(&trusted).map(|der| der.to_vec()).collect();
        // Java also trusts the first certificate of each key's chain.
        let own = keys.iter().filter_map(|(_, chain)| chain.first());
        store.trusted = trusted.iter().chain(own).map(|der| der.to_vec()).collect();
        Ok(store)
    }

    fn of_pkcs12(bytes: &[u8], password: &str) -> Result<StoreContents, StoreError> {
        let archive = Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| match error {
            Pkcs12Error::MacError(_) => StoreError::Pkcs12Password,
            Pkcs12Error::Pkcs5Error(_) | Pkcs12Error::UnpadError => StoreError::Pkcs12KeyPassword,
            Pkcs12Error::UnsupportedEncryptionScheme | Pkcs12Error::UnsupportedMacAlgorithm => {
                StoreError::Pkcs12Algorithm
            }
            _ => StoreError::UnknownFormat,
        })?;
        // Java does not trust the authorities that are only part of a key's chain. A file of bare
        // certificates, as OpenSSL writes it, can only be meant as a list of trusted ones.
        let is_bare = archive.keys.is_empty() && archive.certs.iter().all(|bag| !bag.trusted);
        let trusted = archive.certs.iter();
        let trusted = trusted.filter(|bag| is_bare || bag.trusted || bag.local_key_id.is_some());
        let keys = archive.keys.iter().map(|bag| bag.key.as_der().to_vec());
        Ok(StoreContents {
            keys: keys.map(|der| PrivateKeyDer::Pkcs8(der.into())).collect(),
            certificates: archive.certs.iter().map(|bag| bag.cert.as_der().to_vec()).collect(),
            trusted: trusted.map(|bag| bag.cert.as_der().to_vec()).collect(),
        })
    }
}

/// Decrypts a PKCS#8 key.
fn decrypt(der: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let current = EncryptedPrivateKeyInfoRef::try_from(der).and_then(|key| key.decrypt(password));
    let older = || {
        let archive = Pkcs12Archive::from_pkcs12(&as_pkcs12(der).ok()?, password).ok()?;
        Some(archive.keys.first()?.key.as_der().to_vec())
    };
    current.ok().map(|key| key.as_bytes().to_vec()).or_else(older).ok_or(StoreError::PemKeyPassword)
}

/// Wraps an encrypted key in a PKCS12 file (RFC 7292). Keys for Kafka are often encrypted with
/// PBE-SHA1-3DES, because older Javas read nothing newer, and only the PKCS12 library has that.
fn as_pkcs12(key: &[u8]) -> pkcs8::der::Result<Vec<u8>> {
    const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
    const KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
    let wrap = |tag, content: &[u8]| AnyRef::new(tag, content)?.to_der();
    let typed = |oid: ObjectIdentifier, content: &[u8]| {
        let explicit = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
        wrap(Tag::Sequence, &[oid.to_der()?, wrap(explicit, content)?].concat())
    };
    let list_of = |item: &[u8]| typed(DATA, &wrap(Tag::OctetString, &wrap(Tag::Sequence, item)?)?);
    let safes = list_of(&list_of(&typed(KEY_BAG, key)?)?)?;
    wrap(Tag::Sequence, &[3_u8.to_der()?, safes].concat())
}
