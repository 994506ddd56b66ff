//! SASL logins, SCRAM users and delegation tokens. This file has what the tests share.

mod machine;
mod mirror;
mod processes;
mod registry;
mod settings;
mod sockets;
mod users;

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey};
use ringlog_config::{Config, ConfigError, ConfigInputs, Flags, MachineResources};
use ringlog_testkit::http;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::sasl_authenticate::{
    self, SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ringlog_wire::api::sasl_handshake::{self, SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::scram::ScramHash;
use serde_json::{Value, json};

use crate::common::{Client, Dir, Embedded, free_ports};

/// The settings of a listener `IN` with PLAIN and SCRAM. Each PLAIN password is `NAME-secret`.
const SASL: &str = "listener.security.protocol.map=IN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.in.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
required user_root=\"root-secret\" user_alice=\"alice-secret\" user_bob=\"bob-secret\" \
username=\"root\" password=\"root-secret\";
";

/// The settings for OAUTHBEARER that follow [`SASL`], but for the address of the keys.
const OAUTH: &str = "sasl.enabled.mechanisms=OAUTHBEARER
listener.name.in.oauthbearer.sasl.server.callback.handler.class=\
org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
listener.name.in.oauthbearer.sasl.oauthbearer.expected.issuer=issuer
sasl.oauthbearer.expected.audience=other,kafka
";

fn configure(file: &str, variables: &[(&str, &str)], flags: Flags) -> Result<Config, ConfigError> {
    let mut sources = ConfigInputs::default();
    sources.add_file("server.properties", file.as_bytes());
    sources.add_environment(variables.iter().map(|(name, value)| (name.into(), value.into())));
    let cpus = Some("none".into());
    let memory = Some("64M".into());
    sources.add_flags(Flags { cpus, memory, shards: Some(1), ..flags });
    let machine = MachineResources {
        cpus: vec![0],
        siblings: vec![],
        limits: Default::default(),
        memory_bytes: 4 << 30,
        dirty_bytes_max: u64::MAX,
    };
    Config::from_sources(sources, &machine)
}

/// A node whose first SCRAM user is `first`, with the password `first-secret`.
struct Node {
    server: Embedded,
    /// The controller listener, if there is one, has the next port.
    address: SocketAddr,
}

impl Node {
    /// Starts a node with [`SASL`] and then `more`. With `has_voters`, its controller listens.
    fn start_in(dir: &Dir, more: &str, has_voters: bool) -> Node {
        let (server, config) = Embedded::start(|| {
            let address = free_ports(2);
            let flags = Flags {
                data_dir: Some(dir.path().into()),
                listen: Some(format!("IN://{address}")),
                voters: has_voters.then(|| format!("1@127.0.0.1:{}", address.port() + 1)),
                http_listen: Some("127.0.0.1:0".into()),
                add_user: Some("first".into()),
                node_id: Some(1),
                ..Flags::default()
            };
            let variables = [("RINGLOG_ADD_USER_PASSWORD", "first-secret")];
            configure(&format!("{SASL}{more}"), &variables, flags).unwrap()
        });
        Node { server, address: config.listeners[0].address }
    }

    /// Starts a single node. Keep the directory for as long as the node runs.
    fn start(more: &str) -> (Dir, Node) {
        let dir = Dir::fresh();
        let node = Node::start_in(&dir, more, false);
        (dir, node)
    }

    fn client(&self) -> Client {
        Client::connect(self.address)
    }

    fn controller(&self) -> Client {
        Client::connect(SocketAddr::new(self.address.ip(), self.address.port() + 1))
    }

    /// A connection that has logged in with PLAIN.
    fn as_user(&self, name: &str) -> Client {
        let mut client = self.client();
        assert_eq!(shake_hands(&mut client, 1, "PLAIN").error_code, ErrorCode::None);
        assert_eq!(authenticate(&mut client, &plain(name)).error_code, ErrorCode::None);
        client
    }

    fn get(&self, path: &str) -> String {
        http::get(self.server.http(), path).unwrap().1
    }
}

fn plain(name: &str) -> Vec<u8> {
    format!("\0{name}\0{name}-secret").into_bytes()
}

fn shake_hands(client: &mut Client, version: i16, mechanism: &str) -> SaslHandshakeResponse {
    client.call(
        &sasl_handshake::API,
        version,
        &SaslHandshakeRequest { mechanism: mechanism.into() },
    )
}

fn authenticate(client: &mut Client, bytes: &[u8]) -> SaslAuthenticateResponse {
    client.call(&sasl_authenticate::API, 2, &SaslAuthenticateRequest { auth_bytes: bytes.into() })
}

/// The second message of a SCRAM client that has sent `n,,BARE` and has got `challenge`. `nonce`
/// can change the nonce that the client repeats.
fn scram_proof(
    hash: ScramHash,
    password: &str,
    bare: &str,
    challenge: &[u8],
    nonce: impl Fn(&str) -> String,
) -> String {
    let challenge = str::from_utf8(challenge).unwrap();
    let parts: Vec<_> = challenge.split(',').map(|part| &part[2..]).collect();
    let salt = STANDARD.decode(parts[1]).unwrap();
    let iterations = parts[2].parse().unwrap();
    let salted = hash.salt_password(password.as_bytes(), &salt, iterations);
    let proved = format!("c=biws,r={}", nonce(parts[0]));
    let proof = hash.proof(&salted, format!("{bare},{challenge},{proved}").as_bytes());
    format!("{proved},p={}", STANDARD.encode(proof))
}

/// Logs in with SCRAM, and returns the last response. `extension` may be `,tokenauth=true`.
fn scram(
    client: &mut Client,
    hash: ScramHash,
    name: &str,
    password: &str,
    extension: &str,
) -> SaslAuthenticateResponse {
    assert_eq!(
        shake_hands(client, 1, SaslMechanism::Scram(hash).name()).error_code,
        ErrorCode::None
    );
    let bare = format!("n={name},r=client{extension}");
    let first = authenticate(client, format!("n,,{bare}").as_bytes());
    if first.error_code != ErrorCode::None {
        return first;
    }
    let proof = scram_proof(hash, password, &bare, &first.auth_bytes, str::to_string);
    authenticate(client, proof.as_bytes())
}

fn can_log_in(mut client: Client, hash: ScramHash, name: &str, password: &str) -> bool {
    scram(&mut client, hash, name, password, "").error_code == ErrorCode::None
}

/// An identity provider with one P-256 key.
struct Provider(rcgen::KeyPair);

impl Provider {
    fn new() -> Provider {
        Provider(rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn key_set(&self) -> String {
        let (x, y) = self.0.public_key_raw()[1..].split_at(32);
        let x = URL_SAFE_NO_PAD.encode(x);
        let y = URL_SAFE_NO_PAD.encode(y);
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "one", "x": x, "y": y}]}).to_string()
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = unsigned(header, claims);
        let key = self.0.serialize_der();
        let key = EncodingKey::from_ec_der(&key);
        let signature = jsonwebtoken::crypto::sign(signed.as_bytes(), &key, Algorithm::ES256);
        format!("{signed}.{}", signature.unwrap())
    }

    /// A valid token of `alice` that expires at this second.
    fn token(&self, expires: i64) -> String {
        self.sign(&json!({"alg": "ES256", "kid": "one"}), &claims(expires))
    }
}

fn claims(expires: i64) -> Value {
    json!({"sub": "alice", "iss": "issuer", "aud": "kafka", "iat": 0, "exp": expires})
}

fn unsigned(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

fn bearer(token: &str) -> Vec<u8> {
    format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
}
