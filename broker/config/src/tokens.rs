//! Keeps the OAUTHBEARER tokens of mirrors fresh.
//!
//! All connections with the same login share its credentials, and a thread replaces the token in
//! them. So a shard never waits for an identity provider when a broker demands a new login.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlog_metadata::access::jwt::claimed_expiry;
use ringlog_shard::blocking::{self, Thread, now, wall_ms};
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::sasl::{SaslMechanism, Secret};
use ringlog_wire::security::{ClientCredentials, TokenLogin, TokenSource};
use serde_json::Value;

use crate::error::{InvalidValue, invalid};
use crate::web;

/// How long an identity provider may take. A mirror waits as long for its source.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of its response.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// The longest lifetime of a token whose provider names none. The token's own claim can only
/// shorten it, because that depends on two clocks.
const LIFETIME_DEFAULT: Duration = Duration::from_mins(2);
const LIFETIME_MAX: Duration = Duration::from_hours(24);
/// A token is replaced after half of its lifetime. A connection logs in again after three quarters
/// of what was left, and so always finds a newer token.
const RENEWALS_PER_LIFETIME: u32 = 2;
/// The least pause between two renewals. A file is read this often.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Reads the file with this path.
type ReadFile = fn(&str) -> io::Result<Vec<u8>>;

/// A login whose thread runs.
struct RenewedLogin {
    login: TokenLogin,
    credentials: Arc<SaslCredentials>,
    read: ReadFile,
    state: Mutex<TokenState>,
}

/// What is known about a login's token until some time.
struct TokenState {
    /// Why there is no valid token, if there is none.
    failure: Option<String>,
    until: Instant,
}

static LOGINS: Mutex<Vec<Arc<RenewedLogin>>> = Mutex::new(Vec::new());

/// The credentials of a login, whose token is renewed for as long as somebody has them. This
/// blocks if there is no valid token.
pub(crate) fn credentials(
    login: TokenLogin,
    read: ReadFile,
) -> Result<Arc<SaslCredentials>, InvalidValue> {
    let mut logins = LOGINS.lock().unwrap_or_else(PoisonError::into_inner);
    let renewed = match logins.iter().find(|renewed| renewed.login == login) {
        Some(renewed) => Arc::clone(renewed),
        None => {
            let blank = SaslCredentials::of_token(Secret::default());
            let credentials = Arc::new(blank.with_extensions(&login.extensions));
            let state = Mutex::new(TokenState { failure: None, until: now() });
            let renewed = Arc::new(RenewedLogin { login, credentials, read, state });
            let of_thread = Arc::clone(&renewed);
            Thread::spawn("ringlog-token", move || of_thread.keep_fresh())
                .map_err(InvalidValue::new)?;
            logins.push(Arc::clone(&renewed));
            renewed
        }
    };
    let credentials = Arc::clone(&renewed.credentials);
    drop(logins);
    // The lock makes the other shards wait for this request, and not send their own.
    let mut state = renewed.state();
    if state.until <= now() {
        *state = renewed.renew();
    }
    state.failure.clone().map_or(Ok(credentials), |why| Err(InvalidValue::new(why)))
}

impl RenewedLogin {
    fn state(&self) -> MutexGuard<'_, TokenState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn keep_fresh(self: &Arc<Self>) {
        // The first token is on its way.
        blocking::sleep(PAUSE_MIN);
        loop {
            // After a failure, the attempts get denser while the old token lasts.
            let left = self.state().until.saturating_duration_since(now());
            blocking::sleep((left / RENEWALS_PER_LIFETIME).max(PAUSE_MIN));
            let mut logins = LOGINS.lock().unwrap_or_else(PoisonError::into_inner);
            if Arc::strong_count(&self.credentials) == 1 {
                return logins.retain(|renewed| !Arc::ptr_eq(renewed, self));
            }
            drop(logins);
            // Once the token has expired, `credentials` reports the failure.
            let renewed = self.renew();
            if renewed.failure.is_none() {
                *self.state() = renewed;
            }
        }
    }

    fn renew(&self) -> TokenState {
        match self.replace_token() {
            Ok(until) => TokenState { failure: None, until },
            Err(why) => TokenState { failure: Some(why.to_string()), until: now() + PAUSE_MIN },
        }
    }

    /// Returns until when the new token is known to be valid.
    fn replace_token(&self) -> Result<Instant, InvalidValue> {
        let asked_at = now();
        let (token, lifetime) = match &self.login.source {
            TokenSource::File(path) => {
                let token = ringlog_wire::security::read_token(path, self.read);
                (token.map_err(InvalidValue::new)?, Duration::ZERO)
            }
            TokenSource::Provider(client) => request_token(client)
                .map_err(|why| invalid!("the identity provider gives no token: {why}"))?,
        };
        self.credentials.replace_token(token);
        Ok(asked_at + lifetime)
    }
}

/// Asks an identity provider for a token. Returns it with its lifetime.
fn request_token(client: &ClientCredentials) -> Result<(Secret, Duration), InvalidValue> {
    let encode = |text: &str| -> String {
        if client.is_encoded {
            form_urlencoded::byte_serialize(text.as_bytes()).collect()
        } else {
            text.into()
        }
    };
    let secret = encode(client.secret.expose()).into();
    let basic = SaslCredentials::of_password(SaslMechanism::Plain, &encode(&client.id), secret);
    let authorization = basic.http_authorization().expect("a password has a header");
    let scope = client.scope.as_deref().map(|scope| ("scope", scope));
    let form = [("grant_type", "client_credentials")].into_iter().chain(scope);

    let url = client.url.expose();
    let request = web::agent(url, TIMEOUT).post(url).config().http_status_as_error(false).build();
    let failed = |error| InvalidValue::new(web::explain(error));
    let mut response = request
        .header("Authorization", authorization.expose())
        .header("Accept", "application/json")
        .send_form(form)
        .map_err(failed)?;
    let status = response.status();
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    let body: Value = serde_json::from_slice(&body.map_err(failed)?).unwrap_or_default();
    let token = body["access_token"].as_str().or(body["id_token"].as_str());
    let is_token = |text: &&str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic());
    let Some(token) = token.filter(is_token).filter(|_| status.is_success()) else {
        // The error's description is free text, which may quote the request.
        let code = body["error"].as_str().unwrap_or("no access_token");
        return Err(invalid!("it answers {status}, with {code:.40}"));
    };
    // Some providers send the number as a string.
    let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let lifetime = seconds.map_or_else(|| claimed_lifetime(token), Duration::from_secs);
    Ok((token.into(), lifetime.min(LIFETIME_MAX)))
}

fn claimed_lifetime(token: &str) -> Duration {
    let seconds = claimed_expiry(token).map(|expiry| expiry - wall_ms() as f64 / 1000.0);
    let lifetime = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
    lifetime.unwrap_or(LIFETIME_DEFAULT).clamp(PAUSE_MIN, LIFETIME_DEFAULT)
}
