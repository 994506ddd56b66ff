//! Incremental fetch sessions (KIP-227).

use super::client::Client;
use crate::SessionRequest;

const START: [(i32, Option<i64>); 3] = [(0, Some(10)), (1, Some(20)), (2, Some(30))];

fn request(
    id: i32,
    epoch: i32,
    named: &[(i32, i64)],
    forgotten: &[i32],
) -> SessionRequest<i32, i64> {
    SessionRequest { id, epoch, named: named.into(), forgotten: forgotten.into() }
}

/// A client that has opened the session 101 at [`START`].
fn in_session() -> Client {
    let mut client = Client::of_one_broker();
    client.connect();
    assert_eq!(client.fetch(&START), request(0, 0, &[(0, 10), (1, 20), (2, 30)], &[]));
    client
}

/// The offsets in the broker's session.
fn cached(client: &mut Client) -> Vec<(i32, i64)> {
    let session = client.cluster.broker(1).fetch_session.as_ref().expect("a session");
    session.offsets.clone().into_iter().collect()
}

#[test]
fn only_changes_are_named() {
    let mut client = in_session();
    assert_eq!(client.fetch(&[]), request(101, 1, &[], &[]));
    assert_eq!(client.fetch(&START), request(101, 2, &[], &[]));
    assert_eq!(client.fetch(&[(0, Some(10)), (1, Some(25))]), request(101, 3, &[(1, 25)], &[]));
    assert_eq!(client.fetch(&[(0, None), (3, Some(40))]), request(101, 4, &[(3, 40)], &[0]));
    assert_eq!(client.fetch(&[(0, None), (9, None)]), request(101, 5, &[], &[]));
    assert_eq!(cached(&mut client), [(1, 25), (2, 30), (3, 40)]);
    assert_eq!([0, 1].map(|partition| client.session.position(partition)), [None, Some(25)]);
    assert_eq!(client.fetch(&[(0, Some(10))]), request(101, 6, &[(0, 10)], &[]));
}

#[test]
fn full_requests_rotate_while_the_broker_has_no_room_for_a_session() {
    let mut client = Client::of_one_broker();
    client.cluster.broker(1).has_room_for_fetch_session = false;
    client.connect();
    assert_eq!(client.fetch(&START), request(0, 0, &[(0, 10), (1, 20), (2, 30)], &[]));
    assert_eq!(client.fetch(&[]), request(0, 0, &[(1, 20), (2, 30), (0, 10)], &[]));
    assert_eq!(client.fetch(&[]), request(0, 0, &[(2, 30), (0, 10), (1, 20)], &[]));
    assert_eq!(client.fetch(&[]), request(0, 0, &[(0, 10), (1, 20), (2, 30)], &[]));
    // A full request leaves a partition out, and need not forget it.
    assert_eq!(client.fetch(&[(1, None)]), request(0, 0, &[(0, 10), (2, 30)], &[]));
    client.cluster.broker(1).has_room_for_fetch_session = true;
    assert_eq!(client.fetch(&[]), request(0, 0, &[(2, 30), (0, 10)], &[]));
    assert_eq!(client.fetch(&[]), request(101, 1, &[], &[]));
}

#[test]
fn an_evicted_session_starts_again() {
    let mut client = in_session();
    client.cluster.broker(1).fetch_session = None;
    assert_eq!(client.fetch(&[]), request(101, 1, &[], &[]));
    assert!(client.session.is_empty());
    assert_eq!(client.fetch(&START), request(101, 0, &[(1, 20), (2, 30), (0, 10)], &[]));
    assert_eq!(client.fetch(&START), request(102, 1, &[], &[]));
    assert_eq!(cached(&mut client), [(0, 10), (1, 20), (2, 30)]);
}

#[test]
fn a_reset_returns_the_partitions_and_the_next_request_closes_the_old_session() {
    let mut client = in_session();
    assert_eq!([1, 1].map(|partition| client.session.forget(partition)), [true, false]);
    assert_eq!(Vec::from_iter(client.session.reset()), [0, 2]);
    assert_eq!(client.fetch(&[(2, Some(30))]), request(101, 0, &[(2, 30)], &[]));
    assert_eq!(client.fetch(&[]), request(102, 1, &[], &[]));
    assert_eq!(cached(&mut client), [(2, 30)]);
}

#[test]
fn a_session_may_begin_without_partitions() {
    let mut client = Client::of_one_broker();
    client.connect();
    assert_eq!(client.fetch(&[]), request(0, 0, &[], &[]));
    assert_eq!(client.fetch(&[(0, Some(10))]), request(101, 1, &[(0, 10)], &[]));
}
