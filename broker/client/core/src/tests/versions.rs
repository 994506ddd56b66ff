//! The greeting, and the choice of versions.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::{api_versions, produce};

use super::client::Client;

#[test]
fn a_greeting_that_is_too_new_is_repeated_in_the_newest_version_of_the_broker() {
    for (newest, asked) in
        [(4, &["4"][..]), (3, &["4", "3"]), (2, &["4", "2"]), (1, &["4", "1"]), (0, &["4", "0"])]
    {
        let mut client = Client::of_one_broker();
        client.greeting.version = 4;
        client.cluster.broker(1).set_versions(&api_versions::API, 0, newest);
        client.try_connect().unwrap();
        assert_eq!(client.cluster.take_events("ApiVersions v"), asked);
        // The refusal has listed only ApiVersions.
        assert_eq!(client.protocol().version(&produce::API), Some(produce::API.max));
    }
}

#[test]
fn a_refusal_that_lists_no_versions_is_followed_by_version_0() {
    let mut client = Client::of_one_broker();
    client.cluster.broker(1).remove_api(&api_versions::API);
    client.try_connect().unwrap_err();
    assert_eq!(client.cluster.take_events("ApiVersions v"), ["3", "0"]);
}

#[test]
fn a_broker_that_refuses_the_greeting_is_asked_at_most_once_in_each_version() {
    for (code, asked) in [
        (ErrorCode::UnsupportedVersion, &["3", "2", "1", "0"][..]),
        (ErrorCode::InvalidRequest, &["3"]),
    ] {
        let mut client = Client::of_one_broker();
        client.cluster.broker(1).greeting_error = code;
        let reason = client.try_connect().unwrap_err().to_string();
        assert_eq!(reason, format!("it answered ApiVersions with {code}"));
        assert_eq!(client.cluster.take_events("ApiVersions v"), asked);
    }
}

#[test]
fn a_request_has_the_newest_version_that_both_sides_support() {
    let api = produce::API;
    for (oldest, newest, chosen) in [
        (0, 7, Some(7)),
        (0, 99, Some(api.max)),
        (0, api.min, Some(api.min)),
        (0, api.min - 1, None),
        (api.max + 1, 99, None),
    ] {
        let mut client = Client::of_one_broker();
        client.cluster.broker(1).set_versions(&api, oldest, newest);
        client.connect();
        assert_eq!(client.protocol().version(&api), chosen, "{oldest} to {newest}");
    }
}

#[test]
fn an_api_that_the_broker_does_not_list_has_no_version() {
    let mut client = Client::of_one_broker();
    client.cluster.broker(1).remove_api(&produce::API);
    client.connect();
    assert_eq!(client.protocol().version(&produce::API), None);
}

#[test]
fn features_are_known_from_version_3_of_the_greeting() {
    for (version, level) in [(2, 0), (3, 2)] {
        let mut client = Client::of_one_broker();
        client.greeting.version = version;
        client.connect();
        assert_eq!(client.protocol().feature("transaction.version"), level);
        assert_eq!(client.protocol().feature("share.version"), 0);
    }
}
