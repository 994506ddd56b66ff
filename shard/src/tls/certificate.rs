//! The facts about an X.509 certificate that names, metrics and warnings need.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{self, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};
use x509_cert::name::Name;

const COMMON_NAME: &str = "2.5.4.3";
/// The attributes that RFC 2253 has a keyword for.
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A parsed certificate. Parsing does not verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject as Java's `X500Principal.getName` writes it (RFC 2253). ACLs compare this text.
    pub subject: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The end of its validity, in seconds since 1970.
    pub expires_seconds: i64,
    /// Its alternative names, as `DNS:name` or `IP:address`. Other kinds are left out.
    pub hosts: Vec<String>,
    /// Whether it may sign other certificates. Version 1 cannot say so, and counts as in Java.
    pub(super) is_authority: bool,
    pub(super) issuer: String,
    /// The most specific common name.
    common_name: Option<String>,
    /// The public key with its algorithm, in DER.
    pub(super) public_key: Vec<u8>,
    pub(super) der: Vec<u8>,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> der::Result<Certificate> {
        let parsed = x509_cert::Certificate::from_der(der)?;
        let fields = parsed.tbs_certificate();
        let names = fields.get_extension::<SubjectAltName>()?;
        let common_names = fields.subject().iter().filter(|it| it.oid.to_string() == COMMON_NAME);
        let is_version_1 = fields.version() == x509_cert::Version::V1;
        // Version 1 cannot say that it is an authority. One that another has signed is a leaf.
        let is_old_root = is_version_1 && fields.issuer() == fields.subject();
        let constraints = fields.get_extension::<BasicConstraints>()?;
        Ok(Certificate {
            subject: rfc_2253(fields.subject())?,
            serial: hex::encode(fields.serial_number().as_bytes()),
            expires_seconds: fields.validity().not_after.to_unix_duration().as_secs() as i64,
            hosts: names.iter().flat_map(|(_, names)| &names.0).filter_map(host).collect(),
            is_authority: constraints.map_or(is_old_root, |(_, it)| it.ca),
            issuer: rfc_2253(fields.issuer())?,
            common_name: common_names.last().and_then(text),
            public_key: fields.subject_public_key_info().to_der()?,
            der: der.to_vec(),
        })
    }

    /// Whether its validity has ended, by the process's wall clock.
    pub fn has_expired(&self) -> bool {
        self.expires_seconds < crate::seam::wall_ms() / 1000
    }

    /// Whether the certificate names `host` in its common name. As in Java, that counts only if
    /// the certificate has no DNS name among its alternative names.
    pub(super) fn has_only_common_name(&self, host: &str) -> bool {
        let Some(name) = &self.common_name else { return false };
        let is_match = match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
            _ => name.eq_ignore_ascii_case(host),
        };
        is_match && !self.hosts.iter().any(|it| it.starts_with("DNS:"))
    }
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(format!("DNS:{}", name.as_str().to_ascii_lowercase())),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(std::net::IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(std::net::IpAddr::from);
            v4.or(v6).ok().map(|address| format!("IP:{address}"))
        }
        _ => None,
    }
}

/// Writes a name with its last part first. The library's own text differs from Java's in its
/// keywords and escapes.
fn rfc_2253(name: &Name) -> der::Result<String> {
    let mut parts = Vec::new();
    for part in name.iter_rdn() {
        parts.push(part.iter().map(attribute).collect::<der::Result<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue) -> der::Result<String> {
    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    Ok(match keyword.zip(text(attribute)) {
        Some((keyword, text)) => format!("{keyword}={}", escape(&text)),
        None => format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(attribute.value.to_der()?)),
    })
}

/// The value of an attribute, if it is a well-formed string. Nothing is replaced, because two
/// different names must never get the same text.
fn text(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    match attribute.value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::GeneralString => {
            Some(bytes.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, rest) = bytes.as_chunks();
            let units: Vec<u16> = units.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(&units).ok().filter(|_| rest.is_empty())
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let mut escaped = String::new();
    for (at, next) in text.char_indices() {
        match next {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(next) || !inner.contains(&at) => {
                escaped.extend(['\\', next]);
            }
            _ => escaped.push(next),
        }
    }
    escaped
}
