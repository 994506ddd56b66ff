//! SCRAM users and delegation tokens: their APIs, their rights, and `ringlog user`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_testkit::process::everything_of;
use ringlog_wire::ErrorCode::{self, *};
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use ringlog_wire::api::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ringlog_wire::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use ringlog_wire::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ringlog_wire::api::{self, Api};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::scram::ScramHash::{Sha256, Sha512};

use super::sockets::CONTROLLER;
use super::{Node, can_log_in, scram};
use crate::common::cli::Cli;
use crate::common::{Broker, Client, Dir, eventually};

const TOKENS: &str = "delegation.token.secret.key=key\n";
const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:root\n";
static RENEW: &Api = &api::renew_delegation_token::API;
static EXPIRE: &Api = &api::expire_delegation_token::API;

pub(super) fn alter(
    client: &mut Client,
    deleted: &[&str],
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<ErrorCode> {
    let deletion = |name: &&str| ScramCredentialDeletion { name: name.to_string(), mechanism: 1 };
    let deletions = deleted.iter().map(deletion).collect();
    let request = AlterUserScramCredentialsRequest { deletions, upsertions };
    let response: AlterUserScramCredentialsResponse =
        client.call(&api::alter_user_scram_credentials::API, 0, &request);
    response.results.iter().map(|it| it.error_code).collect()
}

pub(super) fn user(name: &str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::new(name, Sha256, &"new".into(), b"salt")
}

#[test]
fn each_user_of_a_request_gets_its_own_result_and_needs_the_right() {
    let (_dir, node) = Node::start(ACLS);
    let upsertions = vec![
        user(""),
        user("b"),
        user("c"),
        user("c"),
        ScramCredentialUpsertion { iterations: 4095, ..user("d") },
        ScramCredentialUpsertion { iterations: 16_385, ..user("e") },
        ScramCredentialUpsertion { mechanism: 3, ..user("f") },
        user("first"),
    ];
    let expected = [
        UnacceptableCredential,
        ResourceNotFound,
        None,
        DuplicateResource,
        UnacceptableCredential,
        UnacceptableCredential,
        UnsupportedSaslMechanism,
        DuplicateResource,
    ];
    assert_eq!(alter(&mut node.as_user("root"), &["a", "first"], upsertions), expected);
    assert!(can_log_in(node.client(), Sha256, "b", "new"));
    assert!(!can_log_in(node.client(), Sha512, "b", "new"));
    assert!(!can_log_in(node.client(), Sha256, "c", "new"));
    assert_eq!(
        alter(&mut node.as_user("bob"), &[], vec![user("root")]),
        [ClusterAuthorizationFailed]
    );
}

#[test]
fn a_restart_does_not_bring_the_first_user_back() {
    let dir = Dir::fresh();
    let node = Node::start_in(&dir, CONTROLLER, true);
    assert_eq!(alter(&mut node.as_user("root"), &["first"], vec![user("second")]), [None; 2]);
    let check = |node: Node| {
        for connect in [Node::client, Node::controller] {
            assert!(!can_log_in(connect(&node), Sha256, "first", "first-secret"));
            assert!(can_log_in(connect(&node), Sha256, "second", "new"));
        }
    };
    check(node);
    check(Node::start_in(&dir, CONTROLLER, true));
}

#[test]
fn users_are_managed_from_the_command_line() {
    let broker = Broker::start();
    let run = |words: &str, password: &str| {
        let mut command = Cli::of(&broker).command(&format!("user {words}"));
        everything_of(command.env("RINGLOG_USER_PASSWORD", password)).unwrap()
    };
    for (words, password, is_success, text) in [
        ("add alice", "", false, "there is no password"),
        ("password alice", "x", false, "there is no user alice"),
        ("add alice", "x", true, "Added the user alice."),
        ("add alice", "y", false, "exists"),
        ("password alice", "y", true, "Changed"),
        ("list", "", true, "alice  SCRAM-SHA-256, SCRAM-SHA-512\n"),
        ("delete alice", "", true, "Deleted"),
        ("delete alice", "", false, "there is no user alice"),
    ] {
        let told = run(words, password);
        assert!(told.0 == is_success && told.1.contains(text), "{words}: {told:?}");
    }
}

/// Asks for a token of `owner` that `bob` may renew.
fn create(client: &mut Client, owner: &str, max_lifetime_ms: i64) -> CreateDelegationTokenResponse {
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some(owner.into()),
        renewers: vec![CreatableRenewers {
            principal_type: "User".into(),
            principal_name: "bob".into(),
        }],
        max_lifetime_ms,
    };
    client.call(&api::create_delegation_token::API, 3, &request)
}

/// Renews or expires a token. The two APIs have the same layout.
fn change(client: &mut Client, api: &Api, hmac: &[u8], renew_period_ms: i64) -> (ErrorCode, i64) {
    let request = RenewDelegationTokenRequest { hmac: hmac.into(), renew_period_ms };
    let response: RenewDelegationTokenResponse = client.call(api, 2, &request);
    (response.error_code, response.expiry_timestamp_ms)
}

fn describe(client: &mut Client) -> DescribeDelegationTokenResponse {
    let request = DescribeDelegationTokenRequest { owners: Option::None };
    client.call(&api::describe_delegation_token::API, 3, &request)
}

fn log_in(node: &Node, token: &CreateDelegationTokenResponse) -> Option<Client> {
    let mut client = node.client();
    let password = STANDARD.encode(&token.hmac);
    let response = scram(&mut client, Sha512, &token.token_id, &password, ",tokenauth=true");
    (response.session_lifetime_ms > 0).then_some(client)
}

#[test]
fn a_token_logs_its_owner_in_until_it_is_expired_and_leads_to_no_other_token() {
    let (_dir, node) = Node::start(TOKENS);
    let mut alice = node.as_user("alice");
    let mut bob = node.as_user("bob");
    let mut root = node.as_user("root");
    let token = create(&mut alice, "", 3_600_000);
    assert_eq!((token.error_code, &*token.principal_name), (None, "alice"));
    assert_eq!(token.hmac, Sha512.hmac(b"key", token.token_id.as_bytes()));
    assert!(!can_log_in(node.client(), Sha512, &token.token_id, &STANDARD.encode(&token.hmac)));
    assert!(
        log_in(&node, &CreateDelegationTokenResponse { hmac: vec![1], ..token.clone() }).is_none()
    );

    let with_token = &mut log_in(&node, &token).unwrap();
    let refusal = create(with_token, "", -1);
    assert_eq!(refusal.token_requester_principal_name, "alice");
    for code in [
        refusal.error_code,
        change(with_token, RENEW, &token.hmac, 1).0,
        change(with_token, EXPIRE, &token.hmac, 1).0,
        describe(with_token).error_code,
    ] {
        assert_eq!(code, DelegationTokenRequestNotAllowed);
    }
    assert_eq!(change(&mut bob, RENEW, &token.hmac, i64::MAX), (None, token.max_timestamp_ms));
    assert_eq!(change(&mut bob, EXPIRE, &token.hmac, i64::MAX), (None, token.max_timestamp_ms));
    assert_eq!(change(&mut root, RENEW, &token.hmac, 1).0, DelegationTokenOwnerMismatch);
    assert_eq!(change(&mut root, EXPIRE, &token.hmac, -1).0, DelegationTokenOwnerMismatch);
    assert_eq!(change(&mut alice, EXPIRE, &token.hmac, -1).0, None);
    assert_eq!(change(&mut alice, RENEW, &token.hmac, 1).0, DelegationTokenNotFound);
    assert!(log_in(&node, &token).is_none());

    // The controller's first check may remove an expired token. The next check is an hour later.
    let mut stays_after_expiry = || {
        let brief = create(&mut alice, "", 1);
        let mut renew = || change(&mut alice, RENEW, &brief.hmac, 1000).0;
        let refusal = eventually("the expiry", || Some(renew()).filter(|code| *code != None));
        assert!(log_in(&node, &brief).is_none());
        refusal == DelegationTokenExpired && describe(&mut alice).tokens.len() == 1
    };
    assert!(stays_after_expiry() || stays_after_expiry());
}

#[test]
fn expired_tokens_are_removed_and_tokens_need_a_key() {
    let (_dir, node) = Node::start(&format!("{TOKENS}delegation.token.expiry.check.interval.ms=1"));
    let mut alice = node.as_user("alice");
    let [_, lasting] = [1, -1].map(|lifetime_ms| create(&mut alice, "", lifetime_ms));
    let left =
        eventually("the removal", || Some(describe(&mut alice).tokens).filter(|it| it.len() == 1));
    assert_eq!((&left[0].token_id, &left[0].hmac), (&lasting.token_id, &lasting.hmac));

    let (_dir, node) = Node::start("");
    assert_eq!(create(&mut node.as_user("alice"), "", -1).error_code, DelegationTokenAuthDisabled);
    assert_eq!(describe(&mut node.as_user("alice")).error_code, DelegationTokenAuthDisabled);
}

#[test]
fn the_tokens_of_others_need_rights_also_at_the_controller() {
    const TOKEN: i8 = 6;
    const USER: i8 = 7;
    let dir = Dir::fresh();
    let node = Node::start_in(&dir, &format!("{CONTROLLER}{TOKENS}{ACLS}"), true);
    let mut root = node.as_user("root");
    let mut alice = node.as_user("alice");
    let allow = |resource_type, name: &str, operation| {
        let creations = vec![AclCreation {
            resource_type,
            resource_name: name.into(),
            resource_pattern_type: 3,
            principal: "User:alice".into(),
            host: "*".into(),
            operation,
            permission_type: 3,
        }];
        let response: CreateAclsResponse =
            node.as_user("root").call(&api::create_acls::API, 3, &CreateAclsRequest { creations });
        assert_eq!(response.errors(), []);
    };
    let mut direct = node.controller();
    scram(&mut direct, Sha256, "first", "first-secret", "");
    for client in [&mut alice, &mut direct] {
        assert_eq!(create(client, "root", -1).error_code, DelegationTokenAuthorizationFailed);
    }
    let [of_carol, _] = ["carol", "dave"].map(|owner| create(&mut root, owner, -1));
    assert_eq!(describe(&mut node.as_user("bob")).tokens.len(), 2, "bob is their renewer");
    assert_eq!(describe(&mut alice).tokens.len(), 0);
    allow(TOKEN, &of_carol.token_id, 8);
    assert_eq!(describe(&mut alice).tokens.len(), 1);
    allow(USER, "User:dave", 14);
    assert_eq!(describe(&mut alice).tokens.len(), 2);
    assert_eq!(create(&mut alice, "dave", -1).error_code, DelegationTokenAuthorizationFailed);
    allow(USER, "User:dave", 13);
    assert_eq!(create(&mut alice, "dave", -1).error_code, None);
}
