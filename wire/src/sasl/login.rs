//! The client's side of a SASL login, without I/O.
//!
//! The login uses SaslHandshake and SaslAuthenticate in [`VERSION`], which Kafka has had since 2.2.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use super::jaas::LoginModule;
use super::scram::{self, ScramHash};
use super::{SaslMechanism, Secret};
use crate::api::Api;
use crate::api::sasl_authenticate::{self, SaslAuthenticateRequest, SaslAuthenticateResponse};
use crate::api::sasl_handshake::{self, SaslHandshakeRequest, SaslHandshakeResponse};
use crate::codec::DecodeError;
use crate::message::Message;

/// The version of both requests of a login.
pub const VERSION: i16 = 1;

/// Random bytes for one login. They must come from a cryptographically secure source.
pub type Nonce = [u8; 24];

/// A login module lacks an option that the mechanism needs.
#[derive(Debug, thiserror::Error)]
#[error("a login with {mechanism} needs the option {name}")]
pub struct MissingOption {
    mechanism: SaslMechanism,
    name: &'static str,
}

/// Why a login has failed.
#[derive(Debug, thiserror::Error)]
#[error("the login with {mechanism} failed: {failure}")]
pub struct LoginError {
    mechanism: SaslMechanism,
    failure: LoginFailure,
}

/// What is wrong with a broker's response.
#[derive(Debug, thiserror::Error)]
enum LoginFailure {
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("the listener does not use SASL")]
    NoSasl,
    #[error("the listener offers only {}", .0.join(", "))]
    OtherMechanisms(Vec<String>),
    /// The broker's own reason.
    #[error("{0}")]
    Refused(String),
    #[error("the broker's challenge is not valid")]
    Challenge,
    #[error("the broker has not proved that it knows the password")]
    Signature,
    #[error("the broker answered {0:.200}")]
    Unexpected(String),
}

/// What a client logs in with.
pub struct SaslCredentials {
    mechanism: SaslMechanism,
    /// Empty for OAUTHBEARER.
    user: String,
    /// Empty for OAUTHBEARER.
    secret: Secret,
    /// The token of OAUTHBEARER. The connections that share it use its successor from their next
    /// login on.
    token: Mutex<Secret>,
    /// The extensions of OAUTHBEARER as they are sent.
    extensions: String,
    /// Whether `user` and `secret` are the id and the HMAC of a delegation token.
    is_delegation_token: bool,
    /// The last result of PBKDF2, which takes milliseconds. All brokers name the same salt.
    salted: Mutex<Option<SaltedPassword>>,
}

struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    password: Vec<u8>,
}

impl SaslCredentials {
    /// Takes the `username` and `password` of a login module, for PLAIN or SCRAM.
    ///
    /// # Errors
    /// The module lacks one of the two options.
    pub fn of_module(
        mechanism: SaslMechanism,
        module: &LoginModule,
    ) -> Result<SaslCredentials, MissingOption> {
        let option = |name: &'static str| {
            let value = module.options.get(name).filter(|value| !value.expose().is_empty());
            value.ok_or(MissingOption { mechanism, name })
        };
        let is_true = |value: &Secret| value.expose().eq_ignore_ascii_case("true");
        let user = option("username")?.expose();
        Ok(SaslCredentials {
            is_delegation_token: option("tokenauth").is_ok_and(is_true),
            ..SaslCredentials::of_password(mechanism, user, option("password")?.clone())
        })
    }

    /// Credentials for PLAIN or SCRAM.
    pub fn of_password(mechanism: SaslMechanism, user: &str, password: Secret) -> SaslCredentials {
        SaslCredentials {
            mechanism,
            user: user.into(),
            secret: password,
            token: Mutex::default(),
            extensions: String::new(),
            is_delegation_token: false,
            salted: Mutex::default(),
        }
    }

    /// Credentials for OAUTHBEARER.
    pub fn of_token(token: Secret) -> SaslCredentials {
        let blank = SaslCredentials::of_password(SaslMechanism::OAuthBearer, "", Secret::default());
        SaslCredentials { token: Mutex::new(token), ..blank }
    }

    /// Adds the extensions that a login with OAUTHBEARER sends (KIP-342).
    #[must_use]
    pub fn with_extensions(self, extensions: &BTreeMap<String, String>) -> SaslCredentials {
        let pairs = extensions.iter().map(|(name, value)| format!("{name}={value}\x01"));
        SaslCredentials { extensions: pairs.collect(), ..self }
    }

    /// Gives all later logins with OAUTHBEARER another token.
    pub fn replace_token(&self, token: Secret) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }

    fn bearer(&self) -> String {
        format!("Bearer {}", self.token.lock().unwrap_or_else(PoisonError::into_inner).expose())
    }

    /// The name and the password, if these are the credentials of a SCRAM user.
    pub fn scram_user(&self) -> Option<(&str, &Secret)> {
        let is_user =
            matches!(self.mechanism, SaslMechanism::Scram(_)) && !self.is_delegation_token;
        is_user.then_some((&self.user, &self.secret))
    }

    /// The same login as the value of HTTP's `Authorization` header. A delegation token has none.
    pub fn http_authorization(&self) -> Option<Secret> {
        let value = if self.mechanism == SaslMechanism::OAuthBearer {
            self.bearer()
        } else {
            format!("Basic {}", STANDARD.encode(format!("{}:{}", self.user, self.secret.expose())))
        };
        (!self.is_delegation_token).then(|| value.into())
    }

    fn salted_password(&self, hash: ScramHash, salt: Vec<u8>, iterations: u32) -> Vec<u8> {
        let last = || self.salted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(same) =
            last().as_ref().filter(|it| (&it.salt, it.iterations) == (&salt, iterations))
        {
            return same.password.clone();
        }
        let password = hash.salt_password(self.secret.expose().as_bytes(), &salt, iterations);
        *last() = Some(SaltedPassword { salt, iterations, password: password.clone() });
        password
    }
}

impl fmt::Debug for SaslCredentials {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} as {:?}", self.mechanism, self.user)
    }
}

/// What the client has to do next.
pub enum ClientLoginStep {
    /// Send a request with this body, and pass the response's body to [`ClientLogin::advance`].
    Call(&'static Api, Vec<u8>),
    /// The client is logged in. The broker ends the session after this time, if there is one.
    Done(Option<Duration>),
}

/// The response that a login waits for.
enum AwaitedResponse {
    Handshake,
    /// SCRAM's challenge to this first message.
    Challenge(ScramHash, String),
    /// SCRAM's last message, which must be this text.
    Signature(String),
    /// An empty message.
    Success,
}

/// One login in progress.
pub struct ClientLogin {
    credentials: Arc<SaslCredentials>,
    nonce: String,
    awaited: AwaitedResponse,
}

impl ClientLogin {
    /// Begins a login, and returns its first step.
    pub fn begin(
        credentials: &Arc<SaslCredentials>,
        nonce: Nonce,
    ) -> (ClientLogin, ClientLoginStep) {
        let request = SaslHandshakeRequest { mechanism: credentials.mechanism.name().into() };
        let credentials = Arc::clone(credentials);
        let nonce = URL_SAFE_NO_PAD.encode(nonce);
        let login = ClientLogin { credentials, nonce, awaited: AwaitedResponse::Handshake };
        (login, call(&sasl_handshake::API, &request))
    }

    /// Takes the body of the response to the last step.
    ///
    /// # Errors
    /// The broker has refused the login, or has not proved that it knows the password.
    pub fn advance(&mut self, body: &[u8]) -> Result<ClientLoginStep, LoginError> {
        let step = match std::mem::replace(&mut self.awaited, AwaitedResponse::Success) {
            AwaitedResponse::Handshake => self.after_handshake(body),
            awaited => self.after_message(awaited, body),
        };
        step.map_err(|failure| LoginError { mechanism: self.credentials.mechanism, failure })
    }

    fn after_handshake(&mut self, body: &[u8]) -> Result<ClientLoginStep, LoginFailure> {
        let response = SaslHandshakeResponse::read(VERSION, body)?;
        if !response.error_code.is_none() {
            return Err(match &response.mechanisms[..] {
                [] => LoginFailure::NoSasl,
                offered => LoginFailure::OtherMechanisms(offered.to_vec()),
            });
        }
        let SaslCredentials { user, secret, extensions, .. } = &*self.credentials;
        Ok(authenticate(match self.credentials.mechanism {
            SaslMechanism::Plain => format!("\0{user}\0{}", secret.expose()),
            SaslMechanism::OAuthBearer => {
                format!("n,,\x01auth={}\x01{extensions}\x01", self.credentials.bearer())
            }
            SaslMechanism::Scram(hash) => {
                let user = user.replace('=', "=3D").replace(',', "=2C");
                let is_token = self.credentials.is_delegation_token;
                let extension = if is_token { ",tokenauth=true" } else { "" };
                let first = format!("n={user},r={}{extension}", self.nonce);
                self.awaited = AwaitedResponse::Challenge(hash, first.clone());
                format!("n,,{first}")
            }
        }))
    }

    fn after_message(
        &mut self,
        awaited: AwaitedResponse,
        body: &[u8],
    ) -> Result<ClientLoginStep, LoginFailure> {
        let response = SaslAuthenticateResponse::read(VERSION, body)?;
        if !response.error_code.is_none() {
            let reason =
                response.error_message.as_deref().map(reason_in).filter(|it| !it.is_empty());
            return Err(LoginFailure::Refused(reason.unwrap_or(response.error_code.name()).into()));
        }
        let message = String::from_utf8_lossy(&response.auth_bytes);
        match awaited {
            AwaitedResponse::Challenge(hash, first) => {
                return self.respond(hash, &first, &message).ok_or(LoginFailure::Challenge);
            }
            AwaitedResponse::Signature(expected) => {
                let found = message.split(',').next().unwrap_or_default();
                if !scram::are_equal(found.as_bytes(), expected.as_bytes()) {
                    return Err(LoginFailure::Signature);
                }
            }
            // OAUTHBEARER refuses with a message in place of an error code.
            _ if !message.is_empty() => return Err(LoginFailure::Unexpected(message.into())),
            _ => {}
        }
        let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        Ok(ClientLoginStep::Done(lifetime_ms.map(Duration::from_millis)))
    }

    /// Answers SCRAM's `challenge`, unless it is malformed, replayed, or asks for a number of
    /// iterations that would weaken the password or stall this thread.
    fn respond(
        &mut self,
        hash: ScramHash,
        first: &str,
        challenge: &str,
    ) -> Option<ClientLoginStep> {
        let mut parts = challenge.split(',');
        let mut part = |name: &str| parts.next()?.strip_prefix(name);
        let nonce = part("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(part("s=")?).ok()?;
        let iterations = part("i=")?.parse().ok().filter(|it| scram::ITERATIONS.contains(it))?;
        let salted = self.credentials.salted_password(hash, salt, iterations);
        let last = format!("c=biws,r={nonce}");
        let transcript = format!("{first},{challenge},{last}").into_bytes();
        let signature = hash.hmac(&hash.keys(&salted).server_key, &transcript);
        self.awaited = AwaitedResponse::Signature(format!("v={}", STANDARD.encode(signature)));
        Some(authenticate(format!(
            "{last},p={}",
            STANDARD.encode(hash.proof(&salted, &transcript))
        )))
    }
}

/// A broker's refusal without the words that only repeat that a login with a mechanism has failed.
fn reason_in(message: &str) -> &str {
    let openings =
        ["Authentication failed: ", "Authentication failed during authentication due to "];
    let reason = openings.iter().find_map(|it| message.strip_prefix(it)).unwrap_or(message);
    reason.split_once(" with SASL mechanism ").map_or(reason, |(reason, _)| reason)
}

fn authenticate(message: String) -> ClientLoginStep {
    call(&sasl_authenticate::API, &SaslAuthenticateRequest { auth_bytes: message.into_bytes() })
}

fn call(api: &'static Api, request: &impl Message) -> ClientLoginStep {
    let mut body = Vec::new();
    request.write(VERSION, &mut body);
    ClientLoginStep::Call(api, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn body(response: &impl Message) -> Vec<u8> {
        let mut body = Vec::new();
        response.write(VERSION, &mut body);
        body
    }

    /// Gives the login a message of the server. Returns its answer, or "" if it is done.
    fn tell(login: &mut ClientLogin, message: &str) -> Result<String, LoginError> {
        let response =
            SaslAuthenticateResponse { auth_bytes: message.into(), ..Default::default() };
        Ok(match login.advance(&body(&response))? {
            ClientLoginStep::Call(_, body) => {
                let request = SaslAuthenticateRequest::read(VERSION, &body).unwrap();
                String::from_utf8(request.auth_bytes).unwrap()
            }
            ClientLoginStep::Done(_) => String::new(),
        })
    }

    /// The login of RFC 7677's example, which waits for its challenge.
    fn example() -> ClientLogin {
        let module = LoginModule::parse("A required username=user password=pencil;").unwrap();
        let credentials =
            SaslCredentials::of_module(SaslMechanism::Scram(ScramHash::Sha256), &module).unwrap();
        let (mut login, _) = ClientLogin::begin(&Arc::new(credentials), Nonce::default());
        login.nonce = NONCE.into();
        assert!(login.advance(&body(&SaslHandshakeResponse::default())).is_ok());
        login
    }

    fn challenge(nonce: &str, iterations: u32) -> String {
        format!("r={nonce}{SERVER_NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}")
    }

    #[test]
    fn scram_ends_only_with_the_servers_true_signature() {
        for (signature, is_accepted) in [
            ("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", true),
            ("v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", false),
            ("", false),
        ] {
            let mut login = example();
            let response = tell(&mut login, &challenge(NONCE, 4096)).unwrap();
            assert!(response.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
            assert_eq!(tell(&mut login, signature).is_ok(), is_accepted, "{signature}");
        }
    }

    #[test]
    fn a_login_sends_the_latest_token_with_the_extensions() {
        let pairs = [("identityPoolId", "pool-1"), ("logicalCluster", "lkc-2")];
        let extensions = pairs.map(|(name, value)| (name.into(), value.into())).into();
        let credentials = SaslCredentials::of_token("old".into()).with_extensions(&extensions);
        let credentials = Arc::new(credentials);
        let (mut login, _) = ClientLogin::begin(&credentials, Nonce::default());
        credentials.replace_token("new".into());
        let step = login.advance(&body(&SaslHandshakeResponse::default()));
        let Ok(ClientLoginStep::Call(_, request)) = step else { panic!("there is no message") };
        assert_eq!(
            SaslAuthenticateRequest::read(VERSION, &request).unwrap().auth_bytes,
            b"n,,\x01auth=Bearer new\x01identityPoolId=pool-1\x01logicalCluster=lkc-2\x01\x01"
        );
    }

    #[test]
    fn a_refusal_names_the_failure_and_the_mechanism_once() {
        for opening in
            ["Authentication failed: ", "Authentication failed during authentication due to "]
        {
            let response = SaslAuthenticateResponse {
                error_code: crate::ErrorCode::SaslAuthenticationFailed,
                error_message: Some(format!("{opening}a typo with SASL mechanism SCRAM-SHA-256")),
                ..Default::default()
            };
            let why = example().advance(&body(&response)).err().map(|error| error.to_string());
            assert_eq!(why.as_deref(), Some("the login with SCRAM-SHA-256 failed: a typo"));
        }
    }

    #[test]
    fn a_replayed_weak_or_endless_challenge_gets_no_proof() {
        for bad in [challenge("old", 4096), challenge(NONCE, 1), challenge(NONCE, 1 << 30)] {
            assert!(tell(&mut example(), &bad).is_err(), "{bad}");
        }
        assert!(tell(&mut example(), "").is_err());
    }
}
