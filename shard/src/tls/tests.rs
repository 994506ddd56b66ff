//! Tests of stores, names and handshakes, without sockets. The files in `tests/data` were made by
//! `openssl` and `keytool`. Their keys protect nothing.

use std::io::Write;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use rustls::Connection;

use super::channel::{TlsChannel, open};
use super::*;

fn params(common_name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|host| host.to_string()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

/// The key store and the trust store of a new authority's only node. Ed25519 signatures have a
/// fixed size, so that a seed replays its simulation.
pub(super) fn stores(common_name: &str, hosts: &[&str]) -> [String; 2] {
    let key = || KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let mut root = params("root", &[]);
    let own_key = key();
    let mut middle = params("middle", &[]);
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    middle.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = CertifiedIssuer::self_signed(root, key()).unwrap();
    let middle = CertifiedIssuer::signed_by(middle, key(), &root).unwrap();
    let own = params(common_name, hosts).signed_by(&own_key, &middle).unwrap();
    // The order does not matter, and neither do the line breaks.
    [(middle.pem() + &own_key.serialize_pem() + &own.pem()).replace('\n', " "), root.pem()]
}

fn load(settings: &[(&str, &str)]) -> Result<TlsMaterial, SettingError> {
    TlsMaterial::load(&|name| settings.iter().rfind(|it| it.0 == name).map(|it| it.1.to_string()))
}

/// Both sides, which demand each other's certificates.
pub(super) fn sides([own, trusted]: &[String; 2], more: &[(&str, &str)]) -> (ClientTls, ServerTls) {
    let settings = [
        ("ssl.keystore.key", own.as_str()),
        ("ssl.keystore.certificate.chain", own),
        ("ssl.truststore.certificates", trusted),
        ("ssl.client.auth", "required"),
    ];
    let material = load(&[&settings, more].concat()).unwrap();
    (ClientTls::new(&material).unwrap(), ServerTls::new(&material).unwrap())
}

/// Lets the client send "hello". `meddle` may change each flight, given its number. Returns what
/// the server has read.
fn talk(
    client: &ClientTls,
    server: &ServerTls,
    host: &str,
    mut meddle: impl FnMut(usize, &mut Vec<u8>),
) -> Result<Vec<u8>, &'static str> {
    let mut from = Connection::from(client.connection(host).unwrap());
    let mut to = Connection::from(server.connection().unwrap());
    let mut read = Vec::new();
    from.writer().write_all(b"hello").unwrap();
    for number in 0..5 {
        let mut flight = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut flight).unwrap();
        }
        meddle(number, &mut flight);
        open(&mut to, &flight, |plaintext| read.extend_from_slice(plaintext))?;
        std::mem::swap(&mut from, &mut to);
    }
    Ok(read)
}

fn data(name: &str) -> String {
    format!("{}/tests/data/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn load_pem(key: &str, certificate: &str, password: &str) -> Result<TlsMaterial, SettingError> {
    let [key, chain] = [key, certificate].map(|it| std::fs::read_to_string(data(it)).unwrap());
    let names = ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.password"];
    load(&[(names[0], &key), (names[1], &chain), (names[2], password)])
}

#[test]
fn a_subject_is_written_as_java_writes_it() {
    let from_java = concat!(
        "CN=alice,1.2.840.113549.1.9.1=#16056140622e63,2.5.4.5=#13023132,UID=al,OU=a+OU=b,",
        r#"O=Shop\, Inc. \<a\=b\>\;\"x\",STREET=A \#1,L=\ München\ ,ST=Bayern,C=DE,DC=org"#
    );
    assert_eq!(load_pem("sec1.key", "odd-subject.crt", "").unwrap().chain[0].subject, from_java);
}

#[test]
fn the_stores_of_openssl_and_keytool_are_read_with_their_password_only() {
    for key in ["aes.key", "3des.key"] {
        assert_eq!(load_pem(key, "version-1.crt", "sesame").unwrap().chain.len(), 1);
        let error = load_pem(key, "version-1.crt", "hunter2").map(drop).unwrap_err().to_string();
        assert!(error.contains("cannot be decrypted") && !error.contains("hunter2"), "{error}");
    }
    let keys = data("openssl.p12");
    let trusted = data("keytool-trust.jks");
    let with = |password| {
        load(&[
            ("ssl.keystore.location", &keys),
            ("ssl.keystore.password", password),
            ("ssl.truststore.location", &trusted),
            ("ssl.truststore.password", password),
        ])
    };
    let material = with("sesame").unwrap();
    assert!(material.chain.len() == 1 && material.chain == material.trusted);
    assert!(with("other").map(drop).unwrap_err().to_string().contains("password is wrong"));
}

/// `java.jks` has a key with its chain, and a trusted certificate. Its passwords are not ASCII.
#[test]
fn a_jks_store_is_read_with_its_two_passwords() {
    let path = data("java.jks");
    let with = |store, key| {
        let passwords = [("ssl.keystore.password", store), ("ssl.key.password", key)];
        let places = [("ssl.keystore.location", &*path), ("ssl.truststore.location", &*path)];
        load(&[passwords, places].concat())
    };
    let material = with("sésame", "schlüssel").unwrap();
    let subjects = |all: &[Certificate]| Vec::from_iter(all.iter().map(|it| it.subject.clone()));
    assert_eq!(subjects(&material.chain), ["CN=broker", "CN=authority"]);
    assert_eq!(subjects(&material.trusted), ["CN=authority", "CN=broker"]);
    assert!(
        with("other", "schlüssel").map(drop).unwrap_err().to_string().contains("password is wrong")
    );
    assert!(
        with("sésame", "").map(drop).unwrap_err().to_string().contains("ssl.key.password is wrong")
    );
    let file = std::fs::read(&path).unwrap();
    assert!((0..file.len()).all(|end| super::jks::read(&file[..end], "").is_err()));
}

#[test]
fn a_store_that_cannot_work_is_refused_with_advice() {
    let [own, _] = stores("a", &[]);
    let [_, other] = stores("b", &[]);
    let key = own.split("-----BEGIN ").nth(2).map(|it| format!("-----BEGIN {it}")).unwrap();
    let java = data("java.jceks");
    let mismatched = [("ssl.keystore.key", &*key), ("ssl.keystore.certificate.chain", &other)];
    let trustless =
        [(mismatched[0].0, &*own), (mismatched[1].0, &own), ("ssl.client.auth", "requested")];
    for (settings, advice) in [
        (&[("ssl.truststore.location", &*java)][..], "keytool -importkeystore -srckeystore"),
        (&mismatched, "no certificate belongs to the private key"),
        (&trustless, "this needs ssl.truststore.location"),
    ] {
        let error = load(settings).and_then(|it| ServerTls::new(&it)).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn host_names_are_checked_as_in_java_and_the_authority_always() {
    const UNCHECKED: [(&str, &str); 1] = [("ssl.endpoint.identification.algorithm", "")];
    for (common_name, hosts, host, is_accepted) in [
        ("x", &["a.example", "10.0.0.1"][..], "a.example", true),
        ("x", &["a.example", "10.0.0.1"], "10.0.0.1", true),
        ("b.example", &["a.example"], "b.example", false),
        ("b.example", &[], "B.example", true),
        ("*.example", &[], "b.example", true),
        ("*.example", &[], "a.b.example", false),
        ("10.0.0.1", &[], "10.0.0.1", false),
    ] {
        let stores = stores(common_name, hosts);
        let (client, server) = sides(&stores, &[]);
        assert_eq!(talk(&client, &server, host, |_, _| {}).is_ok(), is_accepted, "{host}");
        assert_eq!(
            talk(&sides(&stores, &UNCHECKED).0, &server, host, |_, _| {}).unwrap(),
            b"hello"
        );
    }
    let (client, _) = sides(&stores("a", &[]), &UNCHECKED);
    let (_, server) = sides(&stores("a", &[]), &[]);
    assert!(talk(&client, &server, "a", |_, _| {}).unwrap_err().contains("not signed by"));
}

#[test]
fn versions_and_suites_that_are_not_listed_are_refused() {
    let stores = stores("a", &[]);
    let suites = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (name, one, other) in [
        ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1", "TLSv1.3"),
        ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384"),
        ("ssl.cipher.suites", suites, "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    ] {
        let (client, server) = sides(&stores, &[(name, one)]);
        assert_eq!(talk(&client, &server, "a", |_, _| {}).unwrap(), b"hello");
        let (client, _) = sides(&stores, &[(name, other)]);
        assert!(talk(&client, &server, "a", |_, _| {}).unwrap_err().contains("in common"));
    }
}

#[test]
fn an_incomplete_record_is_counted_wherever_it_is_cut() {
    let (_, server) = sides(&stores("a", &[]), &[]);
    let records =
        [&[23, 3, 3, 1, 0][..], &[9; 256], &[23, 3, 3, 0, 0, 23, 3, 3, 0, 9, 1, 2]].concat();
    for step in 1..records.len() {
        let mut channel = TlsChannel::new(server.connection().unwrap().into(), None);
        channel.stage = channel::TlsStage::Established;
        for bytes in records.chunks(step) {
            channel.note_received(bytes);
        }
        assert_eq!(channel.held_bytes(), 7, "{step}");
    }
}

/// Damages `bytes` in one of several ways. `state` is that of a xorshift generator.
fn damage(bytes: &mut Vec<u8>, state: &mut u64) {
    let mut below = |end: usize| {
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        (*state >> 8) as usize % end.max(1)
    };
    let at = below(bytes.len());
    let length = bytes.len();
    match below(6) {
        _ if bytes.is_empty() => bytes.extend([22, 3, 3, 0, below(9) as u8, 1, 0, 0, 0]),
        0 => bytes.truncate(at),
        1 => bytes.extend_from_within(at..),
        2 => drop(bytes.drain(at..length.min(at + below(40)))),
        3 => bytes[at] = [0, 0x7f, 0x80, 0xff][below(4)],
        _ => bytes[at] ^= 1 << below(8),
    }
}

#[test]
fn damaged_handshakes_and_certificates_cause_no_panic_and_deliver_no_other_bytes() {
    let rounds = std::env::var("RINGLOG_HOSTILE_HANDSHAKES").map_or(500, |it| it.parse().unwrap());
    let stores = stores("a", &["a"]);
    let both = ["TLSv1.2", "TLSv1.3"].map(|it| sides(&stores, &[("ssl.enabled.protocols", it)]));
    let certificate = load_pem("sec1.key", "odd-subject.crt", "").unwrap().chain.remove(0).der;
    let mut state = 0x9e37_79b9_7f4a_7c15;
    let mut refused = 0;
    for round in 0..rounds {
        let (client, server) = &both[round % 2];
        let read = talk(client, server, "a", |number, flight| {
            if number == round / 2 % 4 {
                damage(flight, &mut state);
            }
        });
        assert!(read.iter().all(|read| read.is_empty() || read == b"hello"), "{round}");
        refused += usize::from(read.is_err());
        let mut der = certificate.clone();
        damage(&mut der, &mut state);
        let _ = Certificate::parse(&der);
    }
    assert!(refused > rounds / 4, "the damage reaches the handshakes: {refused}");
}
