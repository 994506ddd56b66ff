//! The state machine of a login, with simulated time: written attacks, and seeded random ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jsonwebtoken::{Algorithm, EncodingKey};
use ringlog_controller::decisions::users::first_user;
use ringlog_ids::WallTime;
use ringlog_metadata::access::Principal;
use ringlog_metadata::access::jwt::{JwtRules, SigningKeys};
use ringlog_metadata::access::login::{
    ListenerCredentials, LoginContext, LoginEvent, LoginOutcome, LoginSettings, ServerLogin,
};
use ringlog_metadata::access::tokens::TokenKeys;
use ringlog_metadata::security::SecurityImage;
use ringlog_simulation::seeds;
use ringlog_wire::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ringlog_wire::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::scram::ScramHash;
use ringlog_wire::{ErrorCode, Uuid};
use serde_json::{Value, json};

use super::{Provider, bearer, claims, plain, scram_proof, unsigned};

const SCRAM: &str = "SCRAM-SHA-256";
/// The wall clock at which each connection begins, in seconds.
const START: i64 = 1_000_000;

fn counter() -> Uuid {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    Uuid(u128::from(NEXT.fetch_add(1, Ordering::Relaxed)).to_be_bytes())
}

fn rules(provider: &Provider) -> JwtRules {
    let keys = Arc::<SigningKeys>::default();
    assert_eq!(keys.replace(provider.key_set().as_bytes()), Ok(1));
    let issuer = "issuer".into();
    let audiences = vec!["kafka".into()];
    JwtRules { keys, issuer, audiences, subject_claim: "sub".into(), clock_skew_ms: 30_000 }
}

/// A listener with all mechanisms. Each password is `NAME-secret`.
struct Listener {
    settings: Arc<LoginSettings>,
    security: SecurityImage,
    cluster_id: &'static str,
    provider: Provider,
}

impl Listener {
    fn new(lifetime_ms: Option<i64>) -> Listener {
        let provider = Provider::new();
        let passwords =
            ["alice", "bob"].map(|it| (it.into(), format!("{it}-secret").into())).into();
        let settings = Arc::new(LoginSettings {
            listener: "IN".into(),
            mechanisms: SaslMechanism::ALL.into(),
            lifetimes_ms: SaslMechanism::ALL
                .iter()
                .filter_map(|it| Some((*it, lifetime_ms?)))
                .collect(),
            frame_bytes_max: 1000,
            failure_delay_ms: 100,
            login_ms_max: 30_000,
            credentials: ListenerCredentials {
                passwords,
                token_key: None,
                jwt: Some(rules(&provider)),
            },
        });
        let users = ["alice", "a,b=c"].map(|it| first_user(it, &"alice-secret".into(), counter));
        let security = SecurityImage::of_users(&users.concat());
        Listener { settings, security, cluster_id: "one", provider }
    }

    fn connect(&self) -> Connection<'_> {
        Connection {
            listener: self,
            login: ServerLogin::new(Arc::clone(&self.settings)),
            now_ms: 0,
        }
    }

    fn with(&self, mechanism: &str) -> Connection<'_> {
        let mut connection = self.connect();
        assert!(!connection.step(&handshake(1, mechanism)).closes);
        connection
    }
}

struct Connection<'a> {
    listener: &'a Listener,
    login: ServerLogin,
    now_ms: i64,
}

impl Connection<'_> {
    /// Returns `None` if the frame goes to its API.
    fn send(&mut self, frame: &[u8]) -> Option<LoginOutcome> {
        if self.login.admits(self.now_ms, frame) {
            self.login.served(frame);
            return None;
        }
        let mut context = LoginContext {
            now_ms: self.now_ms,
            wall_time: WallTime::from_millis(START * 1000 + self.now_ms),
            security: &self.listener.security,
            cluster_id: self.listener.cluster_id,
            token_keys: &mut TokenKeys::default(),
            random: counter,
        };
        Some(self.login.advance(&mut context, frame))
    }

    fn step(&mut self, frame: &[u8]) -> LoginOutcome {
        self.send(frame).expect("the frame is not admitted")
    }

    fn say(&mut self, message: impl AsRef<[u8]>) -> (SaslAuthenticateResponse, Option<LoginEvent>) {
        let step = self.step(&token(message.as_ref()));
        let response = SaslAuthenticateResponse::read(1, &step.response[8..]).unwrap();
        assert_eq!(step.closes, response.error_code == ErrorCode::SaslAuthenticationFailed);
        assert!(!format!("{:?}", step.event).contains("-secret"), "{:?}", step.event);
        (response, step.event)
    }

    /// Runs SCRAM as `name`, and lets `nonce` change the nonce of the second message.
    fn scram(
        &mut self,
        name: &str,
        nonce: impl Fn(&str) -> String,
    ) -> (String, Option<LoginEvent>) {
        let bare = format!("n={name},r=client");
        let challenge = self.say(format!("n,,{bare}")).0.auth_bytes;
        let proof = scram_proof(ScramHash::Sha256, "alice-secret", &bare, &challenge, nonce);
        (proof.clone(), self.say(proof).1)
    }
}

fn frame(api: &Api, version: i16, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    encode_request(api, version, 7, None, body).split_off(4)
}

fn handshake(version: i16, mechanism: &str) -> Vec<u8> {
    let request = SaslHandshakeRequest { mechanism: mechanism.into() };
    frame(&api::sasl_handshake::API, version, |out| request.write(version, out))
}

fn token(message: &[u8]) -> Vec<u8> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into() };
    frame(&api::sasl_authenticate::API, 1, |out| request.write(1, out))
}

fn metadata() -> Vec<u8> {
    frame(&api::metadata::API, 1, |out| out.extend([0; 4]))
}

fn logged_in(name: &str) -> Option<LoginEvent> {
    Some(LoginEvent::LoggedIn(Principal::user(name)))
}

fn has_failed(event: Option<LoginEvent>) -> bool {
    matches!(event, Some(LoginEvent::Failed(_)))
}

#[test]
fn before_the_handshake_only_one_api_versions_request_is_admitted() {
    let listener = Listener::new(None);
    let versions = |version| frame(&api::api_versions::API, version, |_| {});
    let others = api::API_LIST.iter().filter(|it| ![17, 18].contains(&it.key));
    for api in others.map(|it| Api { ..*it }).chain([ringlog_wire::link::API]) {
        let step = listener.connect().step(&frame(&api, api.max, |_| {}));
        assert!(step.closes && step.response.is_empty() && has_failed(step.event), "{}", api.name);
    }
    let mut connection = listener.connect();
    let mut unserved = versions(0);
    unserved[3] = 99;
    assert_eq!((connection.send(&unserved), connection.send(&versions(0))), (None, None));
    assert!(connection.step(&versions(0)).closes);
    assert!(connection.step(&handshake(1, "PLAIN")).closes, "there is no second attempt");
}

#[test]
fn an_unknown_mechanism_gets_the_list_and_an_interrupted_login_is_an_illegal_state() {
    let listener = Listener::new(None);
    let response = |step: LoginOutcome| {
        assert!(step.closes);
        SaslHandshakeResponse::read(1, &step.response[8..]).unwrap()
    };
    let unknown = response(listener.connect().step(&handshake(1, "GSSAPI")));
    assert_eq!(unknown.error_code, ErrorCode::UnsupportedSaslMechanism);
    assert_eq!(unknown.mechanisms, SaslMechanism::ALL.map(SaslMechanism::name));
    let second = response(listener.with("PLAIN").step(&handshake(1, "PLAIN")));
    assert_eq!(second.error_code, ErrorCode::IllegalSaslState);
    assert!(listener.with("PLAIN").step(&metadata()).closes);
}

#[test]
fn plain_refuses_wrong_passwords_and_other_identities_without_naming_users() {
    let listener = Listener::new(None);
    let say = |message: &str| listener.with("PLAIN").say(message);
    assert_eq!(say("alice\0alice\0alice-secret").1, logged_in("alice"));
    assert_eq!(say("\0alice\0bob-secret").0, say("\0nobody\0bob-secret").0);
    for message in [
        "bob\0alice\0alice-secret",
        "\0alice\0alice-secret\0",
        "\0alice\0alice-secre",
        "\0alice-secret\0alice",
        "\0nobody\0",
        "\0\0",
        "",
    ] {
        assert!(has_failed(say(message).1), "{message:?}");
    }
}

#[test]
fn scram_refuses_other_nonces_replays_truncations_and_other_identities() {
    let listener = Listener::new(None);
    let (proof, event) = listener.with(SCRAM).scram("alice", str::to_string);
    assert_eq!(event, logged_in("alice"));
    assert_eq!(listener.with(SCRAM).scram("a=2Cb=3Dc", str::to_string).1, logged_in("a,b=c"));
    let like_librdkafka = |nonce: &str| format!("client{nonce}");
    assert_eq!(listener.with(SCRAM).scram("alice", like_librdkafka).1, logged_in("alice"));
    // Each of these proofs is right for the nonce that it names.
    let changes: [fn(&str) -> String; 3] =
        [|_| "client".into(), |nonce| format!("x{nonce}"), |nonce| format!("{nonce}x")];
    for change in changes {
        assert!(has_failed(listener.with(SCRAM).scram("alice", change).1));
    }
    for length in 0..=proof.len() {
        let mut connection = listener.with(SCRAM);
        connection.say("n,,n=alice,r=client");
        assert!(has_failed(connection.say(&proof[..length]).1), "{length}");
    }
    let long = format!("n,,n=alice,r={}", "x".repeat(5000));
    for first in
        ["n,a=bob,n=alice,r=c", "p=tls,,n=alice,r=c", "n,,n=alice,r=c,tokenauth=true", &long]
    {
        assert!(has_failed(listener.with(SCRAM).say(first).1), "{first}");
    }
}

#[test]
fn scram_refuses_a_password_that_was_replaced_during_the_login() {
    // The second listener has another salt for the same user.
    let before = Listener::new(None);
    let after = Listener::new(None);
    let mut connection = before.with(SCRAM);
    let bare = "n=alice,r=client";
    let challenge = connection.say(format!("n,,{bare}")).0.auth_bytes;
    connection.listener = &after;
    let proof = scram_proof(ScramHash::Sha256, "alice-secret", bare, &challenge, str::to_string);
    assert!(has_failed(connection.say(proof).1));
}

#[test]
fn scram_treats_an_unknown_user_like_a_wrong_password() {
    let attempt = |listener: &Listener, name: &str| {
        let mut connection = listener.with(SCRAM);
        let bare = format!("n={name},r=client");
        let (first, event) = connection.say(format!("n,,{bare}"));
        assert_eq!((first.error_code, event), (ErrorCode::None, None));
        let proof =
            scram_proof(ScramHash::Sha256, "wrong", &bare, &first.auth_bytes, str::to_string);
        let (refusal, event) = connection.say(proof);
        assert!(has_failed(event));
        let challenge = String::from_utf8(first.auth_bytes).unwrap();
        (challenge.split_once(",s=").unwrap().1.to_string(), refusal)
    };
    let listener = Listener::new(None);
    let real = attempt(&listener, "alice");
    let made_up = attempt(&listener, "nobody-secret");
    assert_eq!((made_up.0.len(), &made_up.1), (real.0.len(), &real.1));
    assert_eq!(attempt(&Listener::new(None), "nobody-secret"), made_up, "another node agrees");
    assert_ne!(attempt(&listener, "somebody").0, made_up.0);
    let elsewhere = Listener { cluster_id: "two", ..Listener::new(None) };
    assert_ne!(attempt(&elsewhere, "nobody-secret").0, made_up.0);
}

#[test]
fn a_session_ends_unless_the_same_principal_renews_it_with_the_same_mechanism() {
    let listener = Listener::new(Some(5000));
    let begin = || {
        let mut connection = listener.with("PLAIN");
        assert_eq!(connection.say(plain("alice")).0.session_lifetime_ms, 5000);
        connection.now_ms = 4999;
        assert_eq!(connection.send(&metadata()), None);
        connection.now_ms = 5000;
        connection
    };
    assert_eq!(
        begin().step(&metadata()).event,
        Some(LoginEvent::SessionExpired(Principal::user("alice")))
    );
    let renew = |mechanism, message: &[u8]| {
        let mut connection = begin();
        assert!(!connection.step(&handshake(1, mechanism)).closes);
        assert!(!connection.login.admits(5000, &metadata()));
        assert_eq!(connection.login.frame_bytes_max(), Some(1000));
        (connection.say(message).1.unwrap(), connection)
    };
    assert!(matches!(renew("PLAIN", &plain("bob")).0, LoginEvent::RenewalFailed(_)));
    assert!(matches!(renew(SCRAM, b"n,,n=alice,r=c").0, LoginEvent::RenewalFailed(_)));
    let (event, connection) = renew("PLAIN", &plain("alice"));
    assert_eq!(event, LoginEvent::Renewed);
    assert!(connection.login.admits(9999, &metadata()));
    // The handler of an admitted handshake answers ILLEGAL_SASL_STATE.
    assert!(connection.login.admits(5999, &handshake(1, "PLAIN")), "it is too early");
    assert!(!connection.login.admits(6000, &handshake(1, "PLAIN")));
}

#[test]
fn a_login_has_a_time_limit_and_a_session_without_a_lifetime_has_none() {
    let listener = Listener::new(None);
    let mut slow = listener.with("PLAIN");
    assert_eq!((slow.login.check_time(0), slow.login.check_time(29_999)), (None, None));
    assert!(has_failed(slow.login.check_time(30_000)));
    assert!(slow.step(&token(&plain("alice"))).closes);
    let mut quick = listener.with("PLAIN");
    assert_eq!(quick.login.check_time(0), None);
    assert_eq!(quick.say(plain("alice")).0.session_lifetime_ms, 0);
    assert_eq!(quick.login.check_time(i64::MAX), None);
    assert!(quick.login.admits(i64::MAX, &handshake(1, "PLAIN")));
}

#[test]
fn a_bearer_token_ends_its_session_and_is_refused_in_two_steps() {
    let listener = Listener::new(None);
    let valid = listener.provider.token(START + 60);
    let mut connection = listener.with("OAUTHBEARER");
    let (response, event) = connection.say(bearer(&valid));
    assert_eq!((response.session_lifetime_ms, event), (60_000, logged_in("alice")));
    assert!(!connection.login.admits(60_000, &metadata()));
    let as_bob = format!("n,a=bob,\x01auth=Bearer {valid}\x01\x01");
    assert!(has_failed(listener.with("OAUTHBEARER").say(as_bob).1));

    let mut connection = listener.with("OAUTHBEARER");
    let (response, event) = connection.say(bearer(&listener.provider.token(START - 30)));
    assert!(has_failed(event) && response.auth_bytes.starts_with(b"{\"status\""));
    assert_eq!(response.error_code, ErrorCode::None);
    assert_eq!(connection.say(bearer(&valid)).0.error_code, ErrorCode::SaslAuthenticationFailed);
}

#[test]
fn a_token_needs_the_providers_signature_and_all_of_its_claims() {
    let provider = Provider::new();
    let rules = rules(&provider);
    let good = claims(START + 60);
    let validate = |token: &str| {
        rules.validate(WallTime::from_millis(START * 1000), token).map(|(name, _)| name)
    };
    let with = |name: &str, value: Value| {
        let mut claims = good.clone();
        claims[name] = value;
        validate(&provider.sign(&json!({"alg": "ES256"}), &claims))
    };
    assert_eq!(with("aud", json!(["x", "kafka"])).as_deref(), Ok("alice"));
    assert_eq!(with("exp", json!(START - 29)).as_deref(), Ok("alice"), "within the clock skew");
    for name in ["sub", "iss", "aud", "iat", "exp"] {
        assert!(with(name, Value::Null).is_err(), "{name}");
    }
    for (name, value) in [
        ("sub", json!(" ")),
        ("iss", json!("issuer2")),
        ("aud", json!(["x"])),
        ("exp", json!(START - 30)),
        ("nbf", json!(START + 31)),
        ("nbf", json!("now")),
    ] {
        assert!(with(name, value).is_err(), "{name}");
    }
    let with_public_key = unsigned(&json!({"alg": "HS256", "kid": "one"}), &good);
    let secret = EncodingKey::from_secret(provider.0.public_key_raw()).unwrap();
    let mac = jsonwebtoken::crypto::sign(with_public_key.as_bytes(), &secret, Algorithm::HS256);
    for token in [
        format!("{}.", unsigned(&json!({"alg": "none"}), &good)),
        format!("{}.", unsigned(&json!({"alg": "ES256"}), &good)),
        format!("{with_public_key}.{}", mac.unwrap()),
        Provider::new().token(START + 60),
        provider.sign(&json!({"alg": "RS256"}), &good),
        provider.sign(&json!({"alg": "ES256", "crit": ["x"]}), &good),
    ] {
        assert!(validate(&token).is_err() && !rules.keys.take_missing(), "{token}");
    }
    assert!(validate(&provider.sign(&json!({"alg": "ES256", "kid": "two"}), &good)).is_err());
    assert!(rules.keys.take_missing());
    assert!(rules.keys.replace(br#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#).is_err());
    assert!(validate(&provider.token(START + 60)).is_ok(), "the keys have stayed");
}

fn mutate(random: &mut fastrand::Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..4) {
        let at = random.usize(..=bytes.len());
        let any = random.u8(..);
        let byte = *random.choice(&[0, 1, b',', b'=', b'.', 0x7f, 0xc3, 0xff, any]).unwrap();
        match random.u8(..4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, byte),
            2 if at < bytes.len() => bytes[at] = byte,
            _ => bytes.extend_from_within(at..),
        }
    }
    bytes
}

#[test]
fn random_frames_admit_nobody_who_has_not_shown_a_secret() {
    let listener = Listener::new(Some(5000));
    let valid = listener.provider.token(START + 60);
    let messages =
        [plain("alice"), bearer(&valid), b"n,,n=alice,r=c".into(), b"c=biws,r=c,p=AAAA".into()];
    let mut logins = 0;
    for seed in seeds::chosen(5) {
        let random = &mut fastrand::Rng::with_seed(seed);
        for _ in 0..1000 {
            let mut connection = listener.connect();
            let mut is_in = false;
            let mut has_ended = false;
            for round in 0..8 {
                let message = random.choice(&messages).unwrap();
                let mut frame = match if round == 0 { random.u8(..2) } else { random.u8(..8) } {
                    0 | 1 => handshake(
                        random.i16(0..2),
                        random.choice(SaslMechanism::ALL).unwrap().name(),
                    ),
                    2 => metadata(),
                    3 => message.clone(),
                    4 => token(message),
                    _ => token(&mutate(random, message)),
                };
                if random.u8(..4) == 0 {
                    frame = mutate(random, &frame);
                }
                connection.now_ms += random.i64(0..2000);
                let Some(step) = connection.send(&frame) else {
                    let is_allowed = is_in || frame.starts_with(&[0, 18]);
                    assert!(is_allowed && !has_ended, "RINGLOG_SEED={seed}");
                    continue;
                };
                if let Some(LoginEvent::LoggedIn(who)) = &step.event {
                    let has = |secret: &[u8]| frame.windows(secret.len()).any(|it| it == secret);
                    let has_secret = has(b"alice-secret") || has(valid.as_bytes());
                    assert!(who.name == "alice" && has_secret && !has_ended, "RINGLOG_SEED={seed}");
                    is_in = true;
                    logins += 1;
                }
                has_ended |= step.closes;
            }
        }
    }
    assert!(logins > 0, "the frames reach the mechanisms");
}

#[test]
fn no_changed_token_is_valid_and_no_key_set_causes_a_panic() {
    let provider = Provider::new();
    let rules = rules(&provider);
    let valid = provider.token(START + 60);
    let header = json!({"alg": "ES256", "kid": "one"}).to_string();
    for seed in seeds::chosen(5) {
        let random = &mut fastrand::Rng::with_seed(seed);
        for _ in 0..300 {
            let changed = String::from_utf8_lossy(&mutate(random, valid.as_bytes())).into_owned();
            let is_valid = rules.validate(WallTime::from_millis(START * 1000), &changed).is_ok();
            assert_eq!(is_valid, changed == valid, "RINGLOG_SEED={seed}");
            // The provider signs odd headers and claims, and publishes odd keys.
            let keys = Arc::<SigningKeys>::default();
            let _ = keys.replace(&mutate(random, provider.key_set().as_bytes()));
            let mut odd =
                |text: &str| serde_json::from_slice(&mutate(random, text.as_bytes())).ok();
            let odd_claims = odd(&claims(START + 60).to_string()).unwrap_or(claims(i64::MAX));
            let token =
                provider.sign(&odd(&header).unwrap_or(json!({"alg": "ES256"})), &odd_claims);
            let _ = rules.validate(WallTime::from_millis(START * 1000), &token);
            let _ = JwtRules { keys, ..rules.clone() }
                .validate(WallTime::from_millis(START * 1000), &token);
        }
    }
}
