//! A mirror logs in at its source with short-lived tokens.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::common::cli::Cli;
use crate::common::process::{Launch, Process};
use crate::common::wait_until;

/// How long a token of the endpoint is valid, in seconds.
const LIFETIME: i64 = 6;
/// `mirror:a secret` with its space form-encoded, in base64.
const BASIC: &str = "basic bwlycm9yomerc2vjcmv0";

fn token_for(provider: &Provider, seconds: i64) -> String {
    provider.token(ringlog_client::wall_ms() / 1000 + seconds)
}

/// Reads a request. Returns whether it has the mirror's credentials and scope.
fn is_from_mirror(stream: &TcpStream) -> bool {
    let mut input = BufReader::new(stream);
    let lines = input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head = Vec::from_iter(lines.map(|line| line.to_lowercase()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut form = String::new();
    input.take(length.unwrap_or(0)).read_to_string(&mut form).unwrap();
    head.iter().any(|line| line.ends_with(BASIC))
        && form == "grant_type=client_credentials&scope=kafka+read"
}

/// Serves tokens, and counts them.
fn serve_tokens(provider: Arc<Provider>, issued: Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (status, body) = if is_from_mirror(&stream) {
                let mut body = json!({"access_token": token_for(&provider, LIFETIME)});
                // Without this field, only the token tells its lifetime.
                if issued.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                    body["expires_in"] = json!(LIFETIME);
                }
                (200, body)
            } else {
                (401, json!({"error": "invalid_client"}))
            };
            _ = write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}");
        }
    });
    address
}

/// A source that takes only tokens, and a Ringlog that may use the file `mirror` of `dir`.
struct Trial {
    target: Process,
    source: Node,
    dir: Dir,
    _data: Dir,
}

impl Trial {
    fn start(provider: &Provider) -> Trial {
        let dir = Dir::fresh();
        let keys = dir.write("keys", provider.key_set());
        let settings = format!(
            "{OAUTH}sasl.oauthbearer.jwks.endpoint.url=file:{}
             sasl.oauthbearer.clock.skew.seconds=0
             connections.max.reauth.ms=3600000",
            keys.display()
        );
        let data = Dir::fresh();
        let source = Node::start_in(&data, &settings, false);
        let file = dir.path().join("mirror").display().to_string();
        let environment = vec![("RINGLOG_MIRROR_CONFIGS", file)];
        let flags = "--shards 2 --memory 128M";
        let target = Launch { flags, environment, ..Launch::default() }.start();
        let trial = Trial { target, source, dir, _data: data };
        let token = trial.dir.write("own-token", token_for(provider, 3600));
        trial.write_login("own", &format!("file:{}", token.display()), "");
        trial.at_source("topic create orders --partitions 1");
        trial
    }

    fn write_login(&self, name: &str, url: &str, options: &str) {
        let settings = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER
             sasl.oauthbearer.token.endpoint.url={url}\nsasl.oauthbearer.header.urlencode=true
             sasl.jaas.config=OAuthBearerLoginModule required {options};",
            self.source.address
        );
        self.dir.write(name, settings);
    }

    fn at_source(&self, words: &str) {
        let words = format!("{words} --command-config {}/own", self.dir.path().display());
        let (code, _, warnings) = Cli(self.source.address.to_string()).run(&words, b"a\n");
        assert_eq!(code, 0, "{warnings}");
    }

    fn create_line(&self) -> String {
        let source = self.source.address;
        let file = self.dir.path().join("mirror");
        format!(
            "mirror create old --source {source} --topics orders --source-config {}",
            file.display()
        )
    }
}

#[test]
fn a_mirror_renews_its_token_with_client_credentials() {
    let provider = Arc::new(Provider::new());
    let issued = Arc::<AtomicUsize>::default();
    let url = format!("http://{}/token", serve_tokens(provider.clone(), issued.clone()));
    let trial = Trial::start(&provider);
    let new = Cli(trial.target.address.to_string());
    let options = "clientId=mirror scope='kafka read' extension_logicalCluster='lkc-1'";
    trial.write_login("mirror", &url, &format!("{options} clientSecret='a typo'"));
    new.fails(&trial.create_line(), 2, "401 Unauthorized, with invalid_client");

    trial.write_login("mirror", &url, &format!("{options} clientSecret='a secret'"));
    new.out(&trial.create_line());
    // By then the first token has expired.
    wait_until("the renewals", || issued.load(Ordering::Relaxed) >= 4);
    trial.at_source("produce orders");
    wait_until("no difference", || new.attempt("mirror check old --leave-out user:first").is_ok());
    assert_eq!(new.out("consume orders"), "a\n");
    let log = trial.target.log_text();
    assert!(!log.contains("a secret") && !log.contains("a typo"), "{log}");
}

#[test]
fn a_mirror_takes_the_next_token_from_its_file() {
    let provider = Provider::new();
    let trial = Trial::start(&provider);
    let new = Cli(trial.target.address.to_string());
    let expires = ringlog_client::wall_ms() / 1000 + 2 * LIFETIME;
    let token = trial.dir.write("token", provider.token(expires));
    trial.write_login("mirror", &format!("file:{}", token.display()), "");
    new.out(&trial.create_line());
    trial.dir.write("token", token_for(&provider, 3600));
    wait_until("the first token's end", || ringlog_client::wall_ms() / 1000 > expires);
    trial.at_source("produce orders");
    wait_until("the record", || new.out("consume orders") == "a\n");
}

#[test]
fn an_identity_provider_that_hangs_is_named_and_holds_up_nothing_else() {
    // The kernel accepts the connection, and nobody answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let trial = Trial::start(&Provider::new());
    let new = Cli(trial.target.address.to_string());
    let url = format!("http://{}/token", silent.local_addr().unwrap());
    trial.write_login("mirror", &url, "clientId=mirror clientSecret=secret");
    let line = trial.create_line();
    std::thread::scope(|scope| {
        scope.spawn(|| new.fails(&line, 2, "the identity provider gives no token: timeout"));
        let (mut request, _) = silent.accept().unwrap();
        new.out("topic create own --partitions 2");
        new.feed("produce own", b"a\n");
        assert_eq!(new.out("consume own"), "a\n");
        // The connection has to stay open until the mirror gives up.
        _ = std::io::copy(&mut request, &mut std::io::sink());
    });
}
