//! Certificates for tests, and a [`Client`] that speaks TLS.

use std::io;
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, Issuer,
    KeyPair, PublicKeyData, SigningKey,
};
use ringlog_shard::tls::ClientTls;
use ringlog_shard::tls::rustls::ClientConnection;

use super::{Client, TIMEOUT};

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["localhost".into(), "127.0.0.1".into()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        let mut params = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A trust store in PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A key store in PEM for `CN=name` on this machine, which is valid until `last_year` begins.
    pub fn issue(&self, name: &str, last_year: i32) -> String {
        let mut params = named(name);
        let key = KeyPair::generate().unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        key.serialize_pem() + &params.signed_by(&key, &self.0).unwrap().pem()
    }

    /// A key store in PEM with a certificate of X.509 version 1. `issuer` is this authority's name.
    pub fn issue_version_1(&self, issuer: &str, name: &str) -> String {
        let key = KeyPair::generate().unwrap();
        key.serialize_pem() + &version_1(issuer, self.0.key(), name, &key)
    }

    /// A further authority, whose certificate this one has signed.
    pub fn subordinate(&self, name: &str) -> Authority {
        let mut params = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority(
            CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &self.0).unwrap(),
        )
    }

    /// A key store in PEM with the authority's own certificate.
    pub fn key_store(&self) -> String {
        self.0.key().serialize_pem() + &self.pem()
    }

    /// A client that trusts this authority, and shows the certificate of `key_store`.
    pub fn client(&self, key_store: Option<&str>) -> ClientTls {
        let setting = |name: &str| match name {
            "ssl.truststore.certificates" => Some(self.pem()),
            "ssl.keystore.key" | "ssl.keystore.certificate.chain" => key_store.map(String::from),
            _ => None,
        };
        ClientTls::from_settings(&setting).unwrap()
    }
}

/// One value of ASN.1 in DER, with less than 64 KiB of content.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match (content.len() as u16).to_be_bytes() {
        [0, low @ ..128] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// A certificate of X.509 version 1 in PEM, built by hand because rcgen writes only version 3.
fn version_1(issuer: &str, signer: &KeyPair, subject: &str, key: &KeyPair) -> String {
    const SEQUENCE: u8 = 0x30;
    let name = |text: &str| {
        let common_name = der(SEQUENCE, &[&[6, 3, 85, 4, 3], &der(12, &[text.as_bytes()])]);
        der(SEQUENCE, &[&der(0x31, &[&common_name])])
    };
    let ecdsa_with_sha_384 = der(SEQUENCE, &[&[6, 8, 42, 134, 72, 206, 61, 4, 3, 3]]);
    let validity = der(SEQUENCE, &[&der(23, &[b"200101000000Z"]), &der(24, &[b"29990101000000Z"])]);
    let serial = [2, 1, 1];
    let issuer = name(issuer);
    let own = name(subject);
    let public_key = key.subject_public_key_info();
    let fields =
        der(SEQUENCE, &[&serial, &ecdsa_with_sha_384, &issuer, &validity, &own, &public_key]);
    let signature = der(3, &[&[0], &signer.sign(&fields).unwrap()]);
    let text = STANDARD.encode(der(SEQUENCE, &[&fields, &ecdsa_with_sha_384, &signature]));
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

/// Returns a certificate of X.509 version 1 for `CN=subject`, and a key store for `CN=admin` that
/// was signed with its key. Both are in PEM.
pub fn version_1_and_its_offspring(issuer: &str, subject: &str) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    (version_1(issuer, &key, subject, &key), offspring(subject, key))
}

/// A key store for `CN=admin` that `CN=issuer` has signed with its `key`.
pub fn offspring(issuer: &str, key: KeyPair) -> String {
    let signer = Issuer::new(named(issuer), key);
    let admin = KeyPair::generate().unwrap();
    admin.serialize_pem() + &named("admin").signed_by(&admin, &signer).unwrap().pem()
}

/// Connects, and completes the client's side of the handshake. With TLS 1.3 the broker judges the
/// client's certificate only after that.
pub fn handshake(to: SocketAddr, tls: &ClientTls) -> io::Result<(ClientConnection, TcpStream)> {
    let mut session = tls.connection("localhost").unwrap();
    let mut stream = ringlog_shard::net::connect(to, TIMEOUT)?;
    session.complete_io(&mut stream)?;
    Ok((session, stream))
}

/// A client whose bytes go through TLS.
pub fn connect(to: SocketAddr, tls: &ClientTls) -> Client {
    Client::over(
        ringlog_client::open_stream(to, "localhost", Some(tls), TIMEOUT).expect("a handshake"),
    )
}
