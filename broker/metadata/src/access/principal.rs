//! The identity under which a connection sends its requests.

use std::borrow::Cow;
use std::fmt;

use ringlog_wire::codec::{Reader, Writer};

/// Kafka's `KafkaPrincipal`. ACLs name it as `KIND:NAME`, for example `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    /// `User` for clients, unless an Apache broker with a plugin has forwarded the request.
    pub kind: Cow<'static, str>,
    /// The name from the SASL login or from the client's certificate.
    pub name: Cow<'static, str>,
    /// Whether the client logged in with a delegation token (KIP-48). `name` is then its owner.
    pub is_token: bool,
}

impl Principal {
    /// The principal of a connection that has neither a login nor a certificate.
    pub const ANONYMOUS: Principal = Principal {
        kind: Cow::Borrowed("User"),
        name: Cow::Borrowed("ANONYMOUS"),
        is_token: false,
    };

    /// The principal of a connection from the broker's own process. It has all rights. No login and
    /// no certificate gives it, because their principals are of the kind `User` or have `is_token`.
    pub const OWN_NODE: Principal =
        Principal { kind: Cow::Borrowed("Ringlog"), name: Cow::Borrowed("node"), is_token: false };

    /// The user with this name.
    pub fn user(name: impl Into<String>) -> Principal {
        Principal { name: Cow::Owned(name.into()), ..Principal::ANONYMOUS }
    }

    /// The principal as an envelope carries it: version 0 of Kafka's `DefaultPrincipalData`.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i16(0);
        out.put_string(true, Some(&self.kind));
        out.put_string(true, Some(&self.name));
        out.put_bool(self.is_token);
        out.put_uvarint(0);
        out
    }

    /// Reads what [`Principal::encode`] or an Apache broker has written.
    pub fn decode(bytes: &[u8]) -> Option<Principal> {
        let mut input = Reader::new(bytes);
        input.i16().ok().filter(|version| *version == 0)?;
        let kind = input.string(true).ok()?.to_owned().into();
        let name = input.string(true).ok()?.to_owned().into();
        let is_token = input.bool().ok()?;
        input.skip_tags().ok()?;
        Some(Principal { kind, name, is_token })
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.kind, self.name)
    }
}
