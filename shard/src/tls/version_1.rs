//! Lets rustls verify a peer's certificate of X.509 version 1, which `openssl x509 -req` makes.
//!
//! Such a certificate is one of version 3 without extensions, except that it lacks the field
//! `version`. rustls demands that field. So [`with_version`] adds it, and [`algorithms`] take it
//! out again to check the issuer's signature. rustls still validates the whole chain.
//!
//! Invariant: apart from that field, the issuer has signed every byte that rustls judges.

use std::sync::LazyLock;

use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::{AnyRef, Decode, Encode, Tag, Tagged};

/// The field `version` of a certificate of version 3, in DER.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// Version 1 has a serial number, an algorithm, an issuer, a validity, a subject and a key.
const FIELDS: usize = 6;

/// The certificate as rustls can read it. Only one of version 1 is changed.
pub(super) fn with_version<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    add_version(certificate).map_or(certificate.as_ref().into(), CertificateDer::from)
}

fn add_version(certificate: &[u8]) -> Option<Vec<u8>> {
    let [signed, algorithm, signature] = fields_of(certificate)?;
    if !is_version_1(&signed.to_der().ok()?) {
        return None;
    }
    let fields = [VERSION_3, signed.value()].concat();
    let signed = AnyRef::new(Tag::Sequence, &fields).ok()?;
    Vec::from([signed, algorithm, signature]).to_der().ok()
}

/// The signed part of a certificate as it was before [`with_version`], if that can have changed it.
fn remove_version(signed: &[u8]) -> Option<Vec<u8>> {
    let fields = AnyRef::from_der(signed).ok()?.value().strip_prefix(VERSION_3)?;
    AnyRef::new(Tag::Sequence, fields).ok()?.to_der().ok().filter(|it| is_version_1(it))
}

fn is_version_1(signed: &[u8]) -> bool {
    fields_of::<FIELDS>(signed).is_some_and(|fields| fields[0].tag() == Tag::Integer)
}

fn fields_of<const COUNT: usize>(sequence: &[u8]) -> Option<[AnyRef<'_>; COUNT]> {
    Vec::<AnyRef<'_>>::from_der(sequence).ok()?.try_into().ok()
}

/// The algorithms of rustls. Those for chains know of [`with_version`], and those for the
/// signatures of handshakes are unchanged.
pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    fn of_rustls() -> WebPkiSupportedAlgorithms {
        aws_lc_rs::default_provider().signature_verification_algorithms
    }
    static WRAPPED: LazyLock<Vec<ChainAlgorithm>> =
        LazyLock::new(|| of_rustls().all.iter().copied().map(ChainAlgorithm).collect());
    static ALL: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> =
        LazyLock::new(|| WRAPPED.iter().map(|it| it as _).collect());
    WebPkiSupportedAlgorithms { all: &ALL, ..of_rustls() }
}

#[derive(Debug)]
struct ChainAlgorithm(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for ChainAlgorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verify = |bytes: &[u8]| self.0.verify_signature(key, bytes, signature);
        verify(signed).or_else(|error| verify(&remove_version(signed).ok_or(error)?))
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
