//! Certificates and settings that encrypt every connection of a temporary cluster on this machine.
//! They suit both Ringlog and Apache Kafka.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::error::Error;

/// What the nodes and the clients of one cluster need.
pub struct TlsSetup {
    /// The broker settings of each node, as `KEY=VALUE`.
    pub node_settings: Vec<String>,
    /// The file for `--command-config`.
    pub client_file: PathBuf,
}

impl TlsSetup {
    /// Makes a new authority and a certificate for 127.0.0.1, and writes their files to `folder`.
    ///
    /// # Errors
    /// A file exists already, or cannot be written.
    pub fn create(folder: &Path) -> Result<TlsSetup, Error> {
        let stores = PemStores::generate().map_err(io::Error::other);
        let written = stores.and_then(|stores| stores.write(&std::path::absolute(folder)?));
        written.map_err(|it| Error::io(format!("make certificates in {}", folder.display()), it))
    }
}

/// A trust store and a key store, in PEM.
struct PemStores {
    trust: String,
    key: String,
}

impl PemStores {
    fn generate() -> Result<PemStores, rcgen::Error> {
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "ringlog-loadgen");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;

        let mut node = CertificateParams::new(["127.0.0.1".into()])?;
        node.distinguished_name.push(DnType::CommonName, "node");
        let key = KeyPair::generate()?;
        let certificate = node.signed_by(&key, &authority)?;
        Ok(PemStores { trust: authority.pem(), key: key.serialize_pem() + &certificate.pem() })
    }

    fn write(&self, folder: &Path) -> io::Result<TlsSetup> {
        let write = |name: &str, text: &str| {
            let path = folder.join(name);
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
            file.write_all(text.as_bytes()).map(|()| path)
        };
        let node_settings = vec![
            // The listeners keep their default names, and only their protocol changes.
            "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:SSL".into(),
            "inter.broker.listener.name=PLAINTEXT".into(),
            "controller.listener.names=CONTROLLER".into(),
            "ssl.keystore.type=PEM".into(),
            format!("ssl.keystore.location={}", write("node.pem", &self.key)?.display()),
            "ssl.truststore.type=PEM".into(),
            format!("ssl.truststore.location={}", write("authority.pem", &self.trust)?.display()),
        ];
        let client = format!(
            "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.certificates={}\n",
            self.trust.replace('\n', "\\n")
        );
        Ok(TlsSetup { node_settings, client_file: write("client.properties", &client)? })
    }
}
