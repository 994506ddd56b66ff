//! Says in an operator's words why TLS has failed on a connection.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// The reason for `error`, as a clause for a log line. It contains nothing that the peer has sent.
pub fn explain(error: &Error) -> &'static str {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "the peer does not speak TLS. Check its security protocol and the port",
        Error::NoCertificatesPresented => "the peer has shown no certificate, but one is required",
        Error::InvalidCertificate(why) => of_unsupported(error).unwrap_or(of_certificate(why)),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::PeerIncompatible(_) => NOTHING_IN_COMMON,
        Error::DecryptError => "a record from the peer cannot be decrypted",
        _ => "the peer has broken the TLS protocol",
    }
}

const NOTHING_IN_COMMON: &str = "the two sides have no TLS version, cipher suite or signature \
                                 algorithm in common";

const AUTHORITY_AS_LEAF: &str =
    "the certificate is an authority's (CA:TRUE), and is not itself in the trust store";
const WEAK_SIGNATURE: &str =
    "the certificate is signed with an algorithm that Ringlog refuses, such as SHA-1";
const UNREADABLE: &str =
    "the peer's certificate is malformed, or uses an algorithm that is not supported";

/// The reasons for refusing a certificate that Java may accept.
pub(crate) const UNSUPPORTED: [&str; 3] = [AUTHORITY_AS_LEAF, WEAK_SIGNATURE, UNREADABLE];

/// The reason for `error`, if it is about a kind of certificate that Java accepts.
pub(super) fn of_unsupported(error: &Error) -> Option<&'static str> {
    use CertificateError::*;
    let Error::InvalidCertificate(error) = error else { return None };
    match error {
        // rustls passes this error of its verifier on without a variant of its own.
        Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            Some(AUTHORITY_AS_LEAF)
        }
        UnsupportedSignatureAlgorithmContext { .. } => Some(WEAK_SIGNATURE),
        _ => None,
    }
}

fn of_certificate(error: &CertificateError) -> &'static str {
    use CertificateError::*;
    match error {
        Expired | ExpiredContext { .. } => "the peer's certificate has expired",
        NotValidYet | NotValidYetContext { .. } => {
            "the peer's certificate is not valid yet. Check the clocks"
        }
        UnknownIssuer | BadSignature => {
            "the peer's certificate is not signed by an authority in the trust store"
        }
        NotValidForName | NotValidForNameContext { .. } => {
            "the peer's certificate does not name the host that was connected to"
        }
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "the extended key usage of the peer's certificate does not allow this use. A broker's \
             certificate needs both serverAuth and clientAuth"
        }
        _ => UNREADABLE,
    }
}

fn of_alert(alert: AlertDescription) -> &'static str {
    use AlertDescription::*;
    match alert {
        CertificateRequired => "the peer requires a certificate. Set ssl.keystore.location",
        CertificateExpired => "the peer says that the certificate of this side has expired",
        UnknownCA => "the peer does not trust the authority of this side's certificate",
        BadCertificate
        | CertificateUnknown
        | CertificateRevoked
        | UnsupportedCertificate
        | DecryptError
        | AccessDenied => {
            "the peer has refused the certificate of this side. Check its trust store, and the \
             host names in the certificate"
        }
        ProtocolVersion | InsufficientSecurity => NOTHING_IN_COMMON,
        _ => "the peer has given up with an alert. Its log may say why",
    }
}
