//! Logins, their renewal (KIP-368), and peers that must not get the secret.

use ringlog_wire::api::produce::{self, ProduceRequest};

use super::broker::{CLUSTER_ID, PASSWORD};
use super::client::Client;
use super::ms;
use crate::Readiness::{Busy, Ready};

const REFUSAL: &str = "the login with PLAIN failed: wrong password";

/// A client with the right password, which has not connected yet.
fn client(lifetime_ms: i64) -> Client {
    let mut client = Client::of_one_broker();
    client.set_password(PASSWORD);
    let broker = client.cluster.broker(1);
    broker.password = Some(PASSWORD);
    broker.login_lifetime_ms = lifetime_ms;
    broker.set_versions(&produce::API, 9, 9);
    client
}

/// A client that has logged in at time 0, for one second.
fn logged_in() -> Client {
    let mut client = client(1000);
    client.connect_quietly();
    client
}

#[test]
fn a_login_is_renewed_after_three_quarters_of_its_lifetime_on_the_same_connection() {
    let mut client = client(1000);
    client.connect();
    for _ in 0..2 {
        client.cluster.advance(ms(749));
        client.call(&produce::API);
        client.cluster.advance(ms(1));
        client.call(&produce::API);
    }
    assert_eq!(
        client.cluster.take_timeline(),
        [
            "0: look up broker-1",
            "0: connect to 10.0.0.1",
            "0: ApiVersions v3",
            "0: SaslHandshake v1",
            "0: SaslAuthenticate v1",
            "749: Produce v9",
            "750: SaslHandshake v1",
            "750: SaslAuthenticate v1",
            "750: Produce v9",
            "1499: Produce v9",
            "1500: SaslHandshake v1",
            "1500: SaslAuthenticate v1",
            "1500: Produce v9",
        ]
    );
}

#[test]
fn a_login_without_an_end_is_never_renewed() {
    for lifetime_ms in [0, i64::MAX] {
        let mut client = client(lifetime_ms);
        client.connect_quietly();
        client.cluster.advance(ms(365 * 24 * 3_600_000));
        client.call(&produce::API);
        assert_eq!(client.cluster.take_events(""), ["Produce v9"]);
    }
}

#[test]
fn a_renewal_waits_until_the_pipelined_requests_have_their_responses() {
    let mut client = logged_in();
    client.cluster.broker(1).response_time = ms(100);
    client.cluster.advance(ms(700));
    client.send(&produce::API);
    client.cluster.advance(ms(40));
    client.send(&produce::API);
    client.cluster.advance(ms(10));
    for _ in 0..2 {
        assert_eq!(client.poll(), Busy);
        assert!(client.receive().unwrap().is_some(), "the owner gets its response");
    }
    for _ in 0..2 {
        // A further poll does not begin a second login.
        assert_eq!([client.poll(), client.poll()], [Busy, Busy]);
        assert!(client.receive().unwrap().is_none(), "the owner gets no step of the login");
    }
    assert_eq!(client.poll(), Ready);
    assert_eq!(
        client.cluster.take_timeline(),
        ["700: Produce v9", "740: Produce v9", "840: SaslHandshake v1", "840: SaslAuthenticate v1"]
    );
}

#[test]
fn requests_without_responses_neither_hold_up_nor_disturb_a_renewal() {
    let mut client = logged_in();
    client.send_request(&produce::API, &ProduceRequest { acks: 0, ..Default::default() });
    client.protocol().expect_no_responses();
    client.cluster.advance(ms(750));
    assert_eq!(client.poll(), Busy);
    client.protocol().expect_no_responses();
    client.call(&produce::API);
    assert_eq!(
        client.cluster.take_timeline(),
        ["0: Produce v9", "750: SaslHandshake v1", "750: SaslAuthenticate v1", "750: Produce v9"]
    );
}

#[test]
fn a_renewal_waits_for_the_end_of_a_pause_and_precedes_the_next_request() {
    let mut client = logged_in();
    client.cluster.broker(1).throttle_times_ms = vec![2000];
    client.call(&produce::API);
    client.cluster.advance(ms(800));
    assert_eq!(client.pause(), ms(1200));
    client.call(&produce::API);
    assert_eq!(
        client.cluster.take_timeline(),
        [
            "0: Produce v9",
            "2000: SaslHandshake v1",
            "2000: SaslAuthenticate v1",
            "2000: Produce v9"
        ]
    );
}

#[test]
fn a_refused_login_fails_the_connection() {
    let mut client = client(1000);
    client.set_password("typo");
    assert_eq!(client.try_connect().unwrap_err().to_string(), REFUSAL);
    assert_eq!(client.poll(), Busy);
    assert_eq!(client.cluster.take_events("Sasl"), ["Handshake v1", "Authenticate v1"]);
}

#[test]
fn a_refused_renewal_fails_the_connection() {
    let mut client = logged_in();
    client.cluster.broker(1).password = Some("changed");
    client.cluster.advance(ms(750));
    assert_eq!(client.await_readiness().unwrap_err().to_string(), REFUSAL);
    assert_eq!(client.poll(), Busy);
}

#[test]
fn no_login_begins_with_another_node_or_another_cluster() {
    for (cluster_id, node_id, reason) in [
        (CLUSTER_ID, 2, "node 2 answers at its address"),
        (CLUSTER_ID, 0, "node 0 answers at its address"),
        ("theirs", 1, "a node of another cluster answers at its address"),
    ] {
        let mut client = client(1000);
        client.greeting.cluster_id = Some(CLUSTER_ID.into());
        client.greeting.node_id = Some(1);
        client.cluster.broker(1).cluster_id = cluster_id;
        client.cluster.broker(1).told_id = node_id;
        assert_eq!(client.try_connect().unwrap_err().to_string(), reason);
        assert_eq!(client.poll(), Busy);
        assert_eq!(
            client.cluster.take_events(""),
            ["look up broker-1", "connect to 10.0.0.1", "ApiVersions v3"]
        );
    }
}

#[test]
fn the_expected_node_and_one_that_tells_no_id_get_the_login() {
    for (node_id, is_identified) in [(1, true), (-1, false)] {
        let mut client = client(1000);
        client.greeting.cluster_id = Some(CLUSTER_ID.into());
        client.greeting.node_id = Some(1);
        client.cluster.broker(1).told_id = node_id;
        client.try_connect().unwrap();
        assert_eq!(client.protocol().is_identified(), is_identified);
        assert_eq!(client.cluster.take_events("Sasl"), ["Handshake v1", "Authenticate v1"]);
    }
}
