//! Variables and keys that Apache Kafka accepts mean the same to Ringlog.

use std::fs::File;
use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::json;

use crate::common::cli::{Cli, printed, ringlog};
use crate::common::process::Program;
use crate::common::{Dir, free_ports, now_ms, wait_until};

pub const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// The settings with which the listener `IN` accepts the tokens of the keys in `keys.json`.
pub const OAUTH: &str = "sasl.oauthbearer.jwks.endpoint.url=file:keys.json
sasl.oauthbearer.expected.audience=kafka
listener.name.in.oauthbearer.sasl.server.callback.handler.class=\
org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
";

/// A client's settings for a login with the file `token`.
pub const TOKEN_LOGIN: &str = "sasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=file:token
";

/// A working directory for a node and its commands, and the node's address.
pub struct NodeFolder {
    pub dir: Dir,
    pub address: SocketAddr,
}

impl NodeFolder {
    pub fn new() -> NodeFolder {
        NodeFolder { dir: Dir::empty(), address: free_ports(1) }
    }

    /// Starts a node with the listener `IN`. If the node refuses to run, the error is its log.
    pub fn serve(&self, flags: &str, variables: &[(&str, &str)]) -> Result<Program> {
        let mut command = ringlog(&format!(
            "--shards 1 --cpus none --memory 64M --data-dir data --http-listen none \
             --listen IN://{} {flags}",
            self.address
        ));
        command.current_dir(self.dir.path()).envs(variables.iter().copied());
        let mut node = Program::spawn(&mut command, &self.dir.path().join("log"));
        wait_until("the start or its refusal", || {
            node.log_text().contains("serving") || node.exit_status().unwrap().is_some()
        });
        ensure!(node.exit_status().unwrap().is_none(), node.log_text());
        Ok(node)
    }

    /// Runs a command, and returns what it prints. `input` names the file on its standard input.
    pub fn run(&self, words: &str, input: Option<&str>) -> Result<String> {
        let mut command = Cli(self.address.to_string()).command(words);
        match input {
            Some(name) => command.stdin(File::open(self.dir.path().join(name))?),
            None => command.stdin(Stdio::null()),
        };
        let ended = printed(command.current_dir(self.dir.path()));
        ensure!(ended.code == 0, "{words}: {}", ended.text);
        Ok(ended.text)
    }

    fn log_in(&self, login: &str) -> Result<String> {
        self.dir.write("client.properties", format!("security.protocol=SASL_PLAINTEXT\n{login}"));
        self.run("topic list --command-config client.properties", None)
    }
}

/// A JSON Web Key Set with one new RSA key, and a token that this key has signed. Java's
/// `BigInteger` puts a zero byte before the modulus, which `leading_zeros` can imitate.
pub fn key_set_and_token(leading_zeros: usize) -> (String, String) {
    const PKCS8_HEADER_BYTES: usize = 26;
    /// Where the 2048 bits of the modulus are in the DER of a public key.
    const MODULUS: std::ops::Range<usize> = 9..265;
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let modulus = [&vec![0; leading_zeros], &pair.public_key_raw()[MODULUS]].concat();
    let keys = json!({"keys": [{"kty": "RSA", "n": URL_SAFE_NO_PAD.encode(modulus), "e": "AQAB"}]});
    let expires = now_ms() / 1000 + 3600;
    let claims = json!({"sub": "ann", "iss": "issuer", "aud": "kafka", "iat": 0, "exp": expires});
    let key = EncodingKey::from_rsa_der(&pair.serialize_der()[PKCS8_HEADER_BYTES..]);
    let token = jsonwebtoken::encode(&Header::new(Algorithm::RS256), &claims, &key).unwrap();
    (format!("{keys:#}\n"), token + "\n")
}

/// Kafka's images write each variable into a properties file.
#[test]
fn a_variable_follows_the_rules_of_a_properties_file() {
    let mut failures = Vec::new();
    // A client's file is a properties file too, so its password has the same escapes.
    for (case, mechanisms, users, password) in [
        ("one line", "PLAIN", r#"user_ann="a";"#, "a"),
        ("YAML's |", "PLAIN", "\\\n  user_bob=\"b\" \\\n  user_ann=\"a\";\n", "a"),
        ("YAML's >", "PLAIN", "\\ user_bob=\"b\" \\ user_ann=\"a\";\n", "a"),
        ("backslashes", "PLAIN", r#"user_ann="a\\\\b";"#, r"a\\\\b"),
        ("a code point", "PLAIN", r#"user_ann="\u0061";"#, "a"),
        ("another setting", "SCRAM-SHA-256,\\\n  PLAIN\n", r#"user_ann="a";"#, "a"),
    ] {
        let variables = [
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "IN:SASL_PLAINTEXT"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", mechanisms),
            ("KAFKA_LISTENER_NAME_IN_PLAIN_SASL_JAAS_CONFIG", &format!("{PLAIN} {users}")),
        ];
        let login = format!(
            "sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username=ann password=\"{password}\";"
        );
        let folder = NodeFolder::new();
        if let Err(why) = folder.serve("", &variables).and_then(|_node| folder.log_in(&login)) {
            failures.push(format!("{case}: {why}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn an_rsa_modulus_may_begin_with_a_zero_byte() {
    let settings = "listener.security.protocol.map=IN:SASL_PLAINTEXT
        sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.expected.issuer=issuer";
    for leading_zeros in [0, 1] {
        let (keys, token) = key_set_and_token(leading_zeros);
        let folder = NodeFolder::new();
        folder.dir.write("keys.json", keys);
        folder.dir.write("token", token);
        folder.dir.write("server.properties", format!("{OAUTH}{settings}"));
        let _node = folder.serve("--config server.properties", &[]).unwrap();
        let login = folder.log_in(TOKEN_LOGIN);
        assert!(login.is_ok(), "{leading_zeros} zero bytes: {}", login.unwrap_err());
    }
}
