//! The secured broker that the clients visit: its listeners, keys, user and ACLs.
//!
//! | port | listener | who gets in |
//! |--|--|--|
//! | first | PLAINTEXT | the harness, as the super user `ANONYMOUS` |
//! | +1 | CONTROLLER | only Apache Kafka has it |
//! | +2 | ENCRYPTED | everyone who speaks TLS, also as `ANONYMOUS` |
//! | +3 | MUTUAL | [`USER`], with a certificate |
//! | +4 | LOGINS | [`USER`], with TLS and any SASL mechanism |

use std::fs;
use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringlog_client::{BootstrapServers, BrokerClient};
use ringlog_loadgen::net::control::check;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, eventually, now_ms};
use ringlog_wire::api::{alter_user_scram_credentials as users, create_acls as acls};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::scram::ScramHash;
use serde_json::json;

use crate::authority::Authority;
use crate::broker::Kind;

pub const USER: &str = "alice";
pub const PASSWORD: &str = "alice-secret";
/// The files of two tokens with the provider's signature. The second is for another audience.
pub const VALID_TOKEN: &str = "valid.jwt";
pub const FOREIGN_TOKEN: &str = "foreign.jwt";
const PACKAGE: &str = "org.apache.kafka.common.security";

/// How a client proves who it is.
#[derive(Clone, Copy)]
pub enum Login {
    Anonymous,
    Certificate,
    /// The mechanism, the user and the password.
    Password(&'static str, &'static str, &'static str),
    /// The file with the token.
    Token(&'static str),
}

/// What [`USER`] may do with the topic and the group of a check.
#[derive(Clone, Copy)]
pub enum Rights {
    All,
    NoTopic,
    DescribeTopic,
    NoGroup,
}

impl Rights {
    /// The names of a topic and of a group, with the prefixes that give these rights.
    pub fn topic_and_group(self, name: &str) -> (String, String) {
        let (topic, group) = match self {
            Rights::All => ("open", "open"),
            Rights::NoTopic => ("closed", "open"),
            Rights::DescribeTopic => ("shown", "open"),
            Rights::NoGroup => ("open", "closed"),
        };
        (format!("{topic}-{name}"), format!("{group}-{name}"))
    }
}

/// The files of one secured broker and of its clients.
pub struct Site {
    pub kind: Kind,
    port: u16,
    authority: Authority,
}

impl Site {
    /// Makes the certificates and the tokens for a broker whose first port is `port`.
    pub fn new(workspace: &Workspace, kind: &Kind, port: u16) -> Result<Site, Failure> {
        let authority = Authority::new(workspace.work(), &format!("secrets-{port}"))?;
        for name in ["node", USER] {
            authority.issue(name, "IP:127.0.0.1")?;
        }
        let site = Site { kind: *kind, port, authority };
        site.issue_tokens()?;
        Ok(site)
    }

    /// Plays an identity provider with an RSA key.
    fn issue_tokens(&self) -> Result<(), Failure> {
        let files = &self.authority;
        files.openssl("genrsa -out provider.key 2048")?;
        let modulus = files.openssl("rsa -in provider.key -noout -modulus")?;
        let digits = modulus.trim().trim_start_matches("Modulus=");
        let bytes =
            (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..][..2], 16));
        let modulus = URL_SAFE_NO_PAD.encode(bytes.collect::<Result<Vec<_>, _>>()?);
        let key = json!({"kty": "RSA", "kid": "one", "alg": "RS256", "n": modulus, "e": "AQAB"});
        files.write("keys.json", &json!({"keys": [key]}).to_string())?;
        let header = json!({"alg": "RS256", "kid": "one"});
        let now = now_ms() / 1000;
        for (file, audience) in [(VALID_TOKEN, "kafka"), (FOREIGN_TOKEN, "other")] {
            let claims = json!({
                "sub": USER, "iss": "issuer", "aud": audience, "iat": now, "exp": now + 7200
            });
            let signed = [&header, &claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
            files.write("signed", &signed.join("."))?;
            files.openssl("dgst -sha256 -sign provider.key -out signature signed")?;
            let signature = URL_SAFE_NO_PAD.encode(fs::read(files.file("signature"))?);
            files.write(file, &format!("{}.{signature}", signed.join(".")))?;
        }
        Ok(())
    }

    fn address(&self, offset: u16) -> SocketAddr {
        ([127, 0, 0, 1], self.port + offset).into()
    }

    /// The broker's settings, which are the same for Ringlog and for Kafka but for the controller.
    pub fn settings(&self) -> Vec<String> {
        let names = ["PLAINTEXT", "CONTROLLER", "ENCRYPTED", "MUTUAL", "LOGINS"];
        let listeners = (0..).zip(names).filter(|it| it.0 != 1 || self.kind == Kind::Kafka);
        let listeners =
            listeners.map(|(offset, name)| format!("{name}://{}", self.address(offset)));
        let listeners = listeners.collect::<Vec<_>>().join(",");
        let [node, ca, keys] =
            ["node.pem", "ca.pem", "keys.json"].map(|it| self.authority.file(it));
        let own = "listener.name.logins";
        let oauth = format!("{PACKAGE}.oauthbearer.OAuthBearer");
        let text = format!(
            "listeners={listeners}
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,\
                 ENCRYPTED:SSL,MUTUAL:SSL,LOGINS:SASL_SSL
             ssl.keystore.type=PEM
             ssl.keystore.location={node}
             ssl.truststore.type=PEM
             ssl.truststore.location={ca}
             ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/,DEFAULT
             listener.name.mutual.ssl.client.auth=required
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
             {own}.plain.sasl.jaas.config={PACKAGE}.plain.PlainLoginModule required \
                 user_{USER}=\"{PASSWORD}\";
             {own}.scram-sha-256.sasl.jaas.config={PACKAGE}.scram.ScramLoginModule required;
             {own}.scram-sha-512.sasl.jaas.config={PACKAGE}.scram.ScramLoginModule required;
             {own}.oauthbearer.sasl.jaas.config={oauth}LoginModule required;
             {own}.oauthbearer.sasl.server.callback.handler.class={oauth}ValidatorCallbackHandler
             sasl.oauthbearer.jwks.endpoint.url=file:{keys}
             sasl.oauthbearer.expected.issuer=issuer
             sasl.oauthbearer.expected.audience=kafka
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:ANONYMOUS
             group.initial.rebalance.delay.ms=0
             offsets.topic.num.partitions=2"
        );
        text.lines().map(|line| line.trim().to_string()).collect()
    }

    /// Creates the SCRAM user and the ACLs. A broker has them once it serves a later topic.
    pub fn admit_user(&self) -> Result<(), Failure> {
        let address = self.address(0).to_string();
        let mut admin =
            eventually(|| Ok(BrokerClient::connect(&BootstrapServers::new(&address))?))?;
        let mut errors = Vec::new();
        for hash in [ScramHash::Sha256, ScramHash::Sha512] {
            let user = users::ScramCredentialUpsertion::new(USER, hash, &PASSWORD.into(), b"salt");
            let deletions = Vec::new();
            let upsertions = vec![user];
            let request = users::AlterUserScramCredentialsRequest { deletions, upsertions };
            let response: users::AlterUserScramCredentialsResponse =
                admin.call(&users::API, &request)?;
            errors.extend(response.errors());
        }
        let topic = 2;
        let group = 3;
        let all = 2;
        let describe = 8;
        let prefixed = 4;
        let allow = 3;
        let acl = |(resource_type, prefix, operation): (i8, &str, i8)| acls::AclCreation {
            resource_type,
            resource_name: prefix.into(),
            resource_pattern_type: prefixed,
            principal: format!("User:{USER}").into(),
            host: "*".into(),
            operation,
            permission_type: allow,
        };
        let rights = [(topic, "open-", all), (group, "open-", all), (topic, "shown-", describe)];
        let request = acls::CreateAclsRequest { creations: rights.map(acl).into() };
        errors.extend(admin.call::<_, acls::CreateAclsResponse>(&acls::API, &request)?.errors());
        Ok(errors.into_iter().try_for_each(|code| check(code, || "admit the user".into()))?)
    }

    /// Writes a client's settings, with Java's names or else librdkafka's. Returns the file's path.
    pub fn client_file(&self, name: &str, login: Login, is_java: bool) -> Result<String, Failure> {
        let (offset, protocol) = match login {
            Login::Anonymous => (2, "SSL"),
            Login::Certificate => (3, "SSL"),
            Login::Password(..) | Login::Token(_) => (4, "SASL_SSL"),
        };
        let address = self.address(offset);
        let own = if is_java { self.for_java(login) } else { self.for_others(login)? };
        let text = format!("bootstrap.servers={address}\nsecurity.protocol={protocol}\n{own}");
        self.authority.write(&format!("{name}.properties"), &text)
    }

    fn for_java(&self, login: Login) -> String {
        let [ca, own] = ["ca.pem", &format!("{USER}.pem")].map(|it| self.authority.file(it));
        let login = match login {
            Login::Anonymous => String::new(),
            Login::Certificate => format!("ssl.keystore.type=PEM\nssl.keystore.location={own}\n"),
            Login::Password(mechanism, user, password) => {
                let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
                format!(
                    "sasl.mechanism={mechanism}\nsasl.jaas.config={PACKAGE}.{module}LoginModule \
                     required username=\"{user}\" password=\"{password}\";\n"
                )
            }
            Login::Token(file) => format!(
                "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={0}LoginModule required;\n\
                 sasl.login.callback.handler.class={0}LoginCallbackHandler\n\
                 sasl.oauthbearer.token.endpoint.url=file:{1}\n",
                format_args!("{PACKAGE}.oauthbearer.OAuthBearer"),
                self.authority.file(file)
            ),
        };
        format!("ssl.truststore.type=PEM\nssl.truststore.location={ca}\n{login}")
    }

    fn for_others(&self, login: Login) -> Result<String, Failure> {
        let [ca, own] = ["ca.pem", &format!("{USER}.pem")].map(|it| self.authority.file(it));
        let sasl = |mechanism: &str, user: &str, password: &str| {
            format!("sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={password}\n")
        };
        let login = match login {
            Login::Anonymous => String::new(),
            Login::Certificate => {
                format!("ssl.certificate.location={own}\nssl.key.location={own}\n")
            }
            Login::Password(mechanism, user, password) => sasl(mechanism, user, password),
            Login::Token(file) => {
                sasl("OAUTHBEARER", USER, &fs::read_to_string(self.authority.file(file))?)
            }
        };
        Ok(format!("ssl.ca.location={ca}\n{login}"))
    }
}
