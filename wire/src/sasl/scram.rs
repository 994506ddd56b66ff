//! The arithmetic of SCRAM (RFC 5802, RFC 7677, KIP-84).
//!
//! Like Kafka, and unlike the RFC, Ringlog does not normalise names and passwords.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};

/// The numbers of PBKDF2 iterations that Kafka accepts for a credential.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

/// What a server stores in place of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramKeys {
    /// The digest of the client's key, with which the server checks a proof.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves itself.
    pub server_key: Vec<u8>,
}

impl ScramHash {
    /// The hash of the mechanism that Kafka's requests and records name by this number.
    pub fn with_id(id: i8) -> Option<ScramHash> {
        [ScramHash::Sha256, ScramHash::Sha512].into_iter().find(|hash| hash.id() == id)
    }

    /// The number by which Kafka's requests and records name the mechanism.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// The digest of `bytes`.
    pub fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac_algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    /// The HMAC of `message` under `key`.
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        self.hmac_with(key)(message)
    }

    /// Like [`ScramHash::hmac`], for many messages. Preparing the key is half of the work for a
    /// short message.
    pub fn hmac_with(self, key: &[u8]) -> impl Fn(&[u8]) -> Vec<u8> + use<> {
        let key = hmac::Key::new(self.hmac_algorithm(), key);
        move |message| hmac::sign(&key, message).as_ref().to_vec()
    }

    /// The RFC's `SaltedPassword`. 4,096 iterations take 1 to 3 ms. 0 iterations count as 1.
    pub fn salt_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.hmac_algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    /// The keys that a server stores for a salted password.
    pub fn keys(self, salted_password: &[u8]) -> ScramKeys {
        ScramKeys {
            stored_key: self.digest(&self.client_key(salted_password)),
            server_key: self.hmac(salted_password, b"Server Key"),
        }
    }

    /// The client's proof. `transcript` is the RFC's `AuthMessage`.
    pub fn proof(self, salted_password: &[u8], transcript: &[u8]) -> Vec<u8> {
        let client_key = self.client_key(salted_password);
        xor(&client_key, &self.hmac(&self.digest(&client_key), transcript))
    }

    /// Whether `proof` was made with the password behind `stored_key`.
    pub fn is_proof(self, proof: &[u8], stored_key: &[u8], transcript: &[u8]) -> bool {
        let signature = self.hmac(stored_key, transcript);
        proof.len() == signature.len()
            && are_equal(&self.digest(&xor(proof, &signature)), stored_key)
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    fn hmac_algorithm(self) -> hmac::Algorithm {
        match self {
            ScramHash::Sha256 => hmac::HMAC_SHA256,
            ScramHash::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(one, other)| one ^ other).collect()
}

/// Compares two secrets in a time that depends only on their lengths.
pub fn are_equal(one: &[u8], other: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(one, other).is_ok()
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let hash = ScramHash::Sha256;
        let salt = "W22ZaJ0SNY7soEsUEjb6gQ==";
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let transcript =
            format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}");
        let transcript = transcript.as_bytes();
        let salted = hash.salt_password(b"pencil", &STANDARD.decode(salt).unwrap(), 4096);
        let keys = hash.keys(&salted);
        let proof = hash.proof(&salted, transcript);
        assert_eq!(STANDARD.encode(&proof), "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(
            STANDARD.encode(hash.hmac(&keys.server_key, transcript)),
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        assert!(hash.is_proof(&proof, &keys.stored_key, transcript));
        assert!(!hash.is_proof(&proof, &keys.stored_key, &transcript[1..]));
        assert!(!hash.is_proof(&[&proof[..], &[0]].concat(), &keys.stored_key, transcript));
    }
}
