//! Validates the JSON Web Tokens (RFC 7519) with which OAUTHBEARER clients log in (KIP-768).
//!
//! Invariants:
//! - A token counts only with a signature by one of the identity provider's public keys. Unsigned
//!   tokens, shared secrets and keys that a token brings along are never accepted.
//! - No claim is read before the signature has been verified.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, crypto};
use serde_json::Value;

use ringlog_ids::WallTime;

/// The longest token, in bytes. Tokens that list many groups reach about 16 KiB.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The longest header of a token, in bytes of base64. It is parsed before the login.
const HEADER_BYTES_MAX: usize = 8 << 10;
/// The most keys that are tried for one token. Several fit only if the token has no key id.
const KEYS_TRIED_MAX: usize = 4;
/// The longest subject, in bytes.
const SUBJECT_BYTES_MAX: usize = 4096;

#[derive(Debug)]
struct JwtKey {
    id: Option<String>,
    /// The only algorithm for which the key may be used, if the provider has named one.
    algorithm: Option<String>,
    key: DecodingKey,
}

impl JwtKey {
    /// Returns `None` for a key that is not a public key for signatures.
    fn parse(json: &Value) -> Option<JwtKey> {
        let jwk = serde_json::from_value::<Jwk>(with_standard_numbers(json.clone())).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let text = |name: &str| json[name].as_str().map(str::to_string);
        let signs =
            text("use").is_none_or(|it| it == "sig") && key.family() != AlgorithmFamily::Hmac;
        signs.then(|| JwtKey { id: text("kid"), algorithm: text("alg"), key })
    }
}

/// Gives a key's numbers the lengths that RFC 7518 demands. Providers that use Java's `BigInteger`
/// add a zero byte for the sign, or leave out a coordinate's leading zeros. Kafka accepts both.
fn with_standard_numbers(mut key: Value) -> Value {
    let (names, bytes_min) = match (key["kty"].as_str(), key["crv"].as_str()) {
        (Some("RSA"), _) => (["n", "e"], 0),
        (Some("EC"), Some("P-256")) => (["x", "y"], 32),
        (Some("EC"), Some("P-384")) => (["x", "y"], 48),
        _ => return key,
    };
    for name in names {
        let text = key[name].as_str().unwrap_or_default().trim_end_matches('=');
        let Ok(bytes) = URL_SAFE_NO_PAD.decode(text) else { continue };
        let digits = Vec::from_iter(bytes.into_iter().skip_while(|byte| *byte == 0));
        let padding = vec![0; usize::saturating_sub(bytes_min, digits.len())];
        key[name] = URL_SAFE_NO_PAD.encode([padding, digits].concat()).into();
    }
    key
}

/// The public keys of an identity provider. Logins read them, and another thread replaces them.
#[derive(Debug, Default)]
pub struct SigningKeys {
    /// The lock is held only to copy or replace the pointer.
    keys: Mutex<Arc<[JwtKey]>>,
    is_key_missing: AtomicBool,
}

impl SigningKeys {
    /// Replaces the keys with those of a JSON Web Key Set (RFC 7517). Returns their number.
    ///
    /// # Errors
    /// The text is not such a set, or has no usable key. The keys then stay as they are.
    pub fn replace(&self, json: &[u8]) -> Result<usize, &'static str> {
        let json = ringlog_wire::text::unmarked(json);
        let set: Value = serde_json::from_slice(&json).map_err(|_| "the content is not JSON")?;
        let listed = set["keys"].as_array().ok_or("the content is not a JSON Web Key Set")?;
        let keys: Arc<[JwtKey]> = listed.iter().filter_map(JwtKey::parse).collect();
        let count = keys.len();
        if count == 0 {
            return Err("the key set has no RSA, EC or Ed25519 key for signatures");
        }
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys;
        Ok(count)
    }

    /// Whether a token has named an unknown key since the last call.
    pub fn take_missing(&self) -> bool {
        self.is_key_missing.swap(false, Ordering::Relaxed)
    }

    /// Verifies the token's signature, and returns its claims.
    fn verify(&self, token: &str) -> Result<Value, &'static str> {
        const MALFORMED: &str = "the token is not a JSON Web Token";
        let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
        if token.len() > TOKEN_BYTES_MAX || header.len() > HEADER_BYTES_MAX {
            return Err("the token is too long");
        }
        let header = decode(header).ok_or(MALFORMED)?;
        let name = header["alg"].as_str().unwrap_or_default();
        let algorithm = name.parse::<Algorithm>().ok();
        let algorithm = algorithm.filter(|it| it.family() != AlgorithmFamily::Hmac);
        let algorithm = algorithm.ok_or("the token is not signed with a public-key algorithm")?;
        if !header["crit"].is_null() {
            return Err("the token has a critical extension");
        }
        let keys = Arc::clone(&self.keys.lock().unwrap_or_else(PoisonError::into_inner));
        let id = header["kid"].as_str();
        let mut named = keys.iter().filter(|it| id.is_none() || it.id.as_deref() == id).peekable();
        if named.peek().is_none() {
            self.is_key_missing.store(true, Ordering::Relaxed);
            return Err("the token's key is not among the identity provider's keys");
        }
        let fits = |it: &&JwtKey| {
            it.key.family() == algorithm.family()
                && it.algorithm.as_ref().is_none_or(|it| it == name)
        };
        let has_signed = |it: &JwtKey| {
            crypto::verify(signature, signed.as_bytes(), &it.key, algorithm).unwrap_or(false)
        };
        if !named.filter(fits).take(KEYS_TRIED_MAX).any(has_signed) {
            return Err("the token's signature is wrong");
        }
        decode(claims).ok_or(MALFORMED)
    }
}

/// When a token says that it expires, in seconds since 1970. Nothing is verified.
pub fn claimed_expiry(token: &str) -> Option<f64> {
    decode(token.split('.').nth(1)?)?["exp"].as_f64()
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object)
}

/// Which tokens a listener accepts: its `sasl.oauthbearer.*` settings.
#[derive(Clone, Debug)]
pub struct JwtRules {
    /// The keys from `sasl.oauthbearer.jwks.endpoint.url`.
    pub keys: Arc<SigningKeys>,
    /// The value that the claim `iss` must have.
    pub issuer: String,
    /// The claim `aud` must name at least one of these.
    pub audiences: Vec<String>,
    /// The name of the claim that holds the user's name.
    pub subject_claim: String,
    /// By how many milliseconds the provider's clock may differ from this node's.
    pub clock_skew_ms: i64,
}

impl JwtRules {
    /// Returns the token's subject and its expiry. Both times are in milliseconds since 1970.
    ///
    /// # Errors
    /// Why the token is not valid, for the log.
    pub fn validate(
        &self,
        wall_time: WallTime,
        token: &str,
    ) -> Result<(String, i64), &'static str> {
        let claims = self.keys.verify(token)?;
        let time_ms = |name: &str| claims[name].as_f64().map(|seconds| (seconds * 1000.0) as i64);
        let (expires_ms, _) =
            time_ms("exp").zip(time_ms("iat")).ok_or("the token lacks the claim exp or iat")?;
        if expires_ms.saturating_add(self.clock_skew_ms) <= wall_time.millis() {
            return Err("the token has expired");
        }
        let has_begun =
            |from_ms: i64| from_ms.saturating_sub(self.clock_skew_ms) <= wall_time.millis();
        if !claims["nbf"].is_null() && !time_ms("nbf").is_some_and(has_begun) {
            return Err("the token is not valid yet");
        }
        if claims["iss"].as_str() != Some(&self.issuer) {
            return Err("the token's issuer is not sasl.oauthbearer.expected.issuer");
        }
        let audience = &claims["aud"];
        let named = audience.as_array().map_or(std::slice::from_ref(audience), Vec::as_slice);
        if !named.iter().any(|named| self.audiences.iter().any(|ours| named == ours)) {
            return Err("the token's audience is not in sasl.oauthbearer.expected.audience");
        }
        let subject = claims[&self.subject_claim].as_str();
        let subject = subject.filter(|it| !it.trim().is_empty() && it.len() <= SUBJECT_BYTES_MAX);
        Ok((subject.ok_or("the token has no subject")?.into(), expires_ms))
    }
}
