//! Logins over real connections, at a broker's listener and at a controller's.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_wire::ErrorCode;
use ringlog_wire::api;
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::describe_cluster::{self, DescribeClusterRequest, DescribeClusterResponse};
use ringlog_wire::api::sasl_authenticate::{
    self, SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ringlog_wire::api::sasl_handshake::{self, SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::sasl::scram::ScramHash;

use super::{Node, OAUTH, Provider, authenticate, bearer, can_log_in, plain, shake_hands};
use crate::common::client::produce_request;
use crate::common::process::Launch;
use crate::common::records::batch;
use crate::common::{Client, Dir, eventually, now_ms};

/// Gives the controller listener PLAIN with the user `alice`, and SCRAM.
pub(super) const CONTROLLER: &str = "listener.name.controller.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\" \
username=\"alice\" password=\"alice-secret\";
sasl.mechanism.controller.protocol=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
";

pub(super) fn is_served(client: &mut Client) -> bool {
    let request = DescribeClusterRequest::default();
    client.send(&describe_cluster::API, 1, &request);
    client.frame().is_some_and(|frame| DescribeClusterResponse::read(1, &frame[5..]).is_ok())
}

fn send_bare(client: &mut Client, message: &[u8]) {
    client.stream.write_all(&[&(message.len() as u32).to_be_bytes(), message].concat()).unwrap();
}

#[test]
fn rule_13_both_kinds_of_listener_demand_a_login() {
    let dir = Dir::fresh();
    let node = Node::start_in(&dir, CONTROLLER, true);
    for connect in [Node::client, Node::controller] {
        assert!(!is_served(&mut connect(&node)));
        assert!(can_log_in(connect(&node), ScramHash::Sha512, "first", "first-secret"));

        let mut client = connect(&node);
        let versions: ApiVersionsResponse =
            client.call(&api_versions::API, 0, &ApiVersionsRequest::default());
        assert_eq!(versions.api_keys.iter().filter(|it| [17, 36].contains(&it.api_key)).count(), 2);
        shake_hands(&mut client, 0, "PLAIN");
        send_bare(&mut client, &plain("alice"));
        assert_eq!(client.frame(), Some(Vec::new()));
        assert_eq!(shake_hands(&mut client, 1, "PLAIN").error_code, ErrorCode::IllegalSaslState);
        assert!(is_served(&mut client));

        let mut client = connect(&node);
        shake_hands(&mut client, 0, "PLAIN");
        send_bare(&mut client, b"\0alice\0wrong");
        assert!(client.is_closed());

        let mut client = connect(&node);
        shake_hands(&mut client, 1, "PLAIN");
        let begun = Instant::now();
        let refusal = authenticate(&mut client, b"\0alice\0wrong");
        assert_eq!(refusal.error_code, ErrorCode::SaslAuthenticationFailed);
        assert!(begun.elapsed() >= Duration::from_millis(50) && client.is_closed());

        let mut client = connect(&node);
        client.stream.write_all(&(600u32 << 10).to_be_bytes()).unwrap();
        assert!(client.is_closed(), "the frame is too large for a stranger");
    }
    let metrics = node.get("/metrics");
    assert!(metrics.contains("successful_authentication_total 4\n"), "{metrics}");
    assert!(metrics.contains("failed_authentication_total 6\n"), "{metrics}");
}

#[test]
fn the_connection_of_a_failed_login_outlasts_the_refusal() {
    let (_dir, node) = Node::start("connection.failed.authentication.delay.ms=300");
    let mut client = node.client();
    shake_hands(&mut client, 1, "PLAIN");
    let begun = Instant::now();
    let refusal = authenticate(&mut client, b"\0alice\0wrong");
    assert_eq!(refusal.error_code, ErrorCode::SaslAuthenticationFailed);
    assert!(client.is_closed() && begun.elapsed() >= Duration::from_millis(550));
}

#[test]
fn a_large_request_right_behind_a_login_counts_only_if_the_login_succeeds() {
    let (_dir, node) = Node::start("");
    let mut admin = node.as_user("root");
    let topic = admin.create("t", 1);
    let produce = produce_request(-1, &topic, 0, batch(&[&vec![7; 600 << 10][..]]));
    for (message, is_right) in [(b"\0alice\0wrong".to_vec(), false), (plain("alice"), true)] {
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        let login = SaslAuthenticateRequest { auth_bytes: message };
        let frames = [
            encode_request(&sasl_handshake::API, 1, 1, None, |out| handshake.write(1, out)),
            encode_request(&sasl_authenticate::API, 1, 2, None, |out| login.write(1, out)),
            encode_request(&api::produce::API, 10, 3, None, |out| produce.write(10, out)),
        ];
        let mut client = node.client();
        // The broker may close the connection before all is written.
        let _ = client.stream.write_all(&frames.concat());
        if is_right {
            let _: SaslHandshakeResponse = client.receive(&sasl_handshake::API, 1, 1);
            let _: SaslAuthenticateResponse = client.receive(&sasl_authenticate::API, 1, 2);
            assert!(client.frame().is_some());
        } else {
            assert!(std::iter::from_fn(|| client.frame()).count() <= 2);
        }
        assert_eq!(admin.fetch(&topic, 0, 0).high_watermark, i64::from(is_right));
    }
}

#[test]
fn a_connection_that_never_logs_in_is_closed_although_it_sends() {
    let dir = Dir::fresh();
    let node = Node::start_in(&dir, &format!("{CONTROLLER}connections.max.idle.ms=1000"), true);
    for mut client in [node.client(), node.controller()] {
        client.stream.write_all(&100_000u32.to_be_bytes()).unwrap();
        eventually("the close", || client.stream.write_all(&[0]).err());
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_flood_of_failed_logins_leaves_few_log_lines_and_no_connections() {
    let flags = "--shards 1 --memory 64M --set sasl.enabled.mechanisms=SCRAM-SHA-256 \
                 --set listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT \
                 --set connection.failed.authentication.delay.ms=0";
    let process = Launch { flags, ..Launch::default() }.start();
    let begun = Instant::now();
    for _ in 0..1000 {
        assert!(!can_log_in(process.client(), ScramHash::Sha256, "mistyped-secret", ""));
    }
    let lines = process.lines_with("login failed").len() as u64;
    assert!((1..=20 * (begun.elapsed().as_secs() + 2)).contains(&lines), "{lines}");
    assert_eq!(process.lines_with("-secret"), [""; 0]);
    assert!(process.get("/metrics").1.contains("failed_authentication_total 1000\n"));
    let none_open = "connection_count{listener=\"PLAINTEXT\"} 0\n";
    eventually("the closes", || process.get("/metrics").1.contains(none_open).then_some(()));
}

#[test]
fn a_session_is_renewed_on_its_connection_or_lapses() {
    let (_dir, node) = Node::start("listener.name.in.plain.connections.max.reauth.ms=200");
    let mut client = node.as_user("alice");
    assert_eq!(shake_hands(&mut client, 1, "PLAIN").error_code, ErrorCode::None);
    assert_eq!(authenticate(&mut client, &plain("alice")).session_lifetime_ms, 200);
    eventually("the end of the session", || (!is_served(&mut client)).then_some(()));
    let metrics = node.get("/metrics");
    assert!(metrics.contains("successful_reauthentication_total 1\n"), "{metrics}");
    assert!(metrics.contains("expired_connections_killed_total 1\n"), "{metrics}");
}

#[test]
fn signing_keys_are_fetched_again_and_health_says_when_that_fails() {
    let http = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = http.local_addr().unwrap();
    let page = Arc::new(Mutex::new(String::new()));
    let served = Arc::clone(&page);
    std::thread::spawn(move || {
        for mut stream in http.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let body = served.lock().unwrap().clone();
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    let (_dir, node) = Node::start(&format!(
        "{OAUTH}sasl.oauthbearer.jwks.endpoint.url=http://{address}/keys
         sasl.oauthbearer.jwks.endpoint.refresh.ms=100
         sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=100"
    ));
    let is_accepted = |provider: &Provider| {
        let mut client = node.client();
        shake_hands(&mut client, 1, "OAUTHBEARER");
        let token = provider.token(now_ms() / 1000 + 3600);
        authenticate(&mut client, &bearer(&token)).session_lifetime_ms > 0
    };
    let complains = || node.get("/health").contains("missing_signing_keys");
    let old = Provider::new();
    let new = Provider::new();
    assert!(complains() && !is_accepted(&old));
    *page.lock().unwrap() = old.key_set();
    eventually("the first keys", || (!complains()).then_some(()));
    page.lock().unwrap().clear();
    eventually("the complaint", || complains().then_some(()));
    assert!(is_accepted(&old), "the keys stay while the provider is down");
    *page.lock().unwrap() = new.key_set();
    eventually("the new keys", || is_accepted(&new).then_some(()));
    assert!(!is_accepted(&old));
}

#[test]
fn a_stranger_cannot_pile_up_responses() {
    let dir = Dir::fresh();
    let node = Node::start_in(&dir, CONTROLLER, true);
    let mut unserved = encode_request(&api_versions::API, 0, 1, None, |_| {});
    unserved[7] = 99;
    for mut client in [node.client(), node.controller()] {
        client.stream.write_all(&unserved.repeat(100)).unwrap();
        assert_eq!(std::iter::from_fn(|| client.frame()).take(100).count(), 8);
    }
}
