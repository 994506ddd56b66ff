//! Requests about ACLs, SASL, tokens and credentials, sent to a broker without these
//! features. The expected codes are those of Apache Kafka 4.3.1 (see `RINGLOG_ORACLE`).

use ringlog_wire::ErrorCode::{
    self, DelegationTokenRequestNotAllowed, DuplicateResource, IllegalSaslState, InvalidRequest,
    InvalidTopicException, LogDirNotFound, ResourceNotFound, SecurityDisabled, UnsupportedVersion,
};
use ringlog_wire::api::{self, Api};
use ringlog_wire::message::Message;

use crate::common::Client;
use crate::common::oracle::Target;

/// Matches everything, in each field of an ACL filter.
const ANY: i8 = 1;

/// Sends the request in every version on one connection, and compares the errors of each answer.
/// Returns the last answer.
#[track_caller]
fn check<R: Message>(
    client: &mut Client,
    api: &Api,
    request: &impl Message,
    errors: &[ErrorCode],
) -> R {
    let mut response = R::default();
    for version in api.versions() {
        response = client.call(api, version, request);
        assert_eq!(response.errors(), errors, "{} v{version}", api.name);
    }
    response
}

#[test]
fn describing_acls_is_security_disabled() {
    use api::describe_acls::*;
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    check::<DescribeAclsResponse>(
        &mut Target::start().client(),
        &API,
        &request,
        &[SecurityDisabled],
    );
}

#[test]
fn each_created_acl_is_security_disabled() {
    use api::create_acls::*;
    let alice_reads_topic = AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let request = CreateAclsRequest { creations: vec![alice_reads_topic; 2] };
    check::<CreateAclsResponse>(
        &mut Target::start().client(),
        &API,
        &request,
        &[SecurityDisabled; 2],
    );
}

#[test]
fn each_acl_filter_to_delete_is_security_disabled() {
    use api::delete_acls::*;
    let filter = DeleteAclsFilter {
        resource_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let request = DeleteAclsRequest { filters: vec![filter; 3] };
    check::<DeleteAclsResponse>(
        &mut Target::start().client(),
        &API,
        &request,
        &[SecurityDisabled; 3],
    );
}

#[test]
fn sasl_and_tokens_are_refused_on_a_plaintext_connection() {
    let target = Target::start();
    let mut client = target.client();
    macro_rules! refused {
        ($($module:ident $request:ident $response:ident => $code:ident;)*) => {$(
            let api = &api::$module::API;
            let request = api::$module::$request::default();
            check::<api::$module::$response>(&mut client, api, &request, &[$code]);
        )*};
    }
    refused! {
        sasl_handshake SaslHandshakeRequest SaslHandshakeResponse => IllegalSaslState;
        sasl_authenticate SaslAuthenticateRequest SaslAuthenticateResponse => IllegalSaslState;
        create_delegation_token CreateDelegationTokenRequest CreateDelegationTokenResponse
            => DelegationTokenRequestNotAllowed;
        renew_delegation_token RenewDelegationTokenRequest RenewDelegationTokenResponse
            => DelegationTokenRequestNotAllowed;
        expire_delegation_token ExpireDelegationTokenRequest ExpireDelegationTokenResponse
            => DelegationTokenRequestNotAllowed;
        describe_delegation_token DescribeDelegationTokenRequest DescribeDelegationTokenResponse
            => DelegationTokenRequestNotAllowed;
    }
}

#[test]
fn a_quota_filter_is_checked_and_matches_nothing() {
    use api::describe_client_quotas::*;
    let target = Target::start();
    let any = |kind: &str| ComponentData { entity_type: kind.into(), match_type: 2, r#match: None };
    let user = |match_type, name: Option<&str>| ComponentData {
        match_type,
        r#match: name.map(String::from),
        ..any("user")
    };
    for (case, components, error) in [
        ("everything", vec![], None),
        ("one user's clients", vec![user(0, Some("alice")), any("client-id")], None),
        ("an empty type", vec![any("")], Some(InvalidRequest)),
        ("an unknown type", vec![any("rack")], Some(UnsupportedVersion)),
        ("a type twice", vec![any("user"), any("user")], Some(InvalidRequest)),
        ("user and address", vec![any("user"), any("ip")], Some(InvalidRequest)),
        ("exact without a name", vec![user(0, None)], Some(InvalidRequest)),
        ("default with a name", vec![user(1, Some("alice"))], Some(InvalidRequest)),
        ("an unknown match type", vec![user(7, None)], Some(InvalidRequest)),
    ] {
        let request = DescribeClientQuotasRequest { components, strict: false };
        let response: DescribeClientQuotasResponse = target.client().call(&API, 1, &request);
        assert_eq!(response.errors(), error.as_slice(), "{case}");
        assert_eq!(response.entries, error.is_none().then(Vec::new), "{case}");
    }
}

#[test]
fn no_user_has_a_scram_credential() {
    use api::describe_user_scram_credentials::*;
    let target = Target::start();
    let check = check::<DescribeUserScramCredentialsResponse>;
    let all = DescribeUserScramCredentialsRequest { users: None };
    assert_eq!(check(&mut target.client(), &API, &all, &[]).results, []);
    let users = ["a", "b", "b"].map(|name| UserName { name: name.into() });
    let named = DescribeUserScramCredentialsRequest { users: Some(users.into()) };
    check(&mut target.client(), &API, &named, &[ResourceNotFound, DuplicateResource]);
}

/// Whoever could reach the port of Ringlog 0.5.0 could end its process with 107 times `é`.
#[test]
fn a_replica_of_a_topic_with_a_long_foreign_name_cannot_be_moved() {
    use api::alter_replica_log_dirs::*;
    let target = Target::start();
    let mut client = target.client();
    // Kafka counts the characters of the directory's name. Ringlog counts its bytes, as a file
    // system does.
    let in_between = if target.is_kafka() { LogDirNotFound } else { InvalidTopicException };
    for (name, error) in [
        ("é".repeat(100), LogDirNotFound),
        ("é".repeat(107), in_between),
        (format!("x{}", "é".repeat(107)), in_between),
        ("é".repeat(16_000), InvalidTopicException),
    ] {
        let request = ringlog_client::requests::move_replica(&name, 0, "/nowhere");
        check::<AlterReplicaLogDirsResponse>(&mut client, &API, &request, &[error]);
    }
}
