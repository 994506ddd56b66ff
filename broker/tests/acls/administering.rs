//! Creating, listing and deleting ACLs, and what an operator sees of refusals.

use std::collections::BTreeSet;

use ringlog_metadata::access::AclOperation::Read;
use ringlog_metadata::access::Resource;
use ringlog_metadata::access::acls::{ALLOW, ANY, MATCH};
use ringlog_wire::ErrorCode::{self, InvalidRequest, PolicyViolation};
use ringlog_wire::api::create_acls::{self, AclCreation, CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::delete_acls::{self, DeleteAclsRequest, DeleteAclsResponse};
use ringlog_wire::api::describe_acls::{self, DescribeAclsRequest, DescribeAclsResponse};
use ringlog_wire::api::heartbeat::{self, HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::message::Message;

use super::{GUEST, acl, close_to_others, connect, create, guest, holes, of_guest, start, with};
use crate::common::cli::Cli;
use crate::common::process::Launch;
use crate::common::{Broker, Client, eventually};

fn reader_of(name: &str) -> AclCreation {
    acl(GUEST, ALLOW, Read, Resource::topic(name))
}

fn errors_of(admin: &mut Client, creations: Vec<AclCreation>) -> Vec<ErrorCode> {
    admin
        .call::<_, CreateAclsResponse>(&create_acls::API, 3, &CreateAclsRequest { creations })
        .errors()
}

fn delete_all(admin: &mut Client) -> DeleteAclsResponse {
    admin.call(&delete_acls::API, 3, &DeleteAclsRequest { filters: vec![of_guest()] })
}

#[test]
fn an_invalid_acl_fails_alone_and_an_equal_one_is_stored_once() {
    let broker = start();
    let good = reader_of("t");
    let invalid = [
        AclCreation { resource_type: ANY, ..good.clone() },
        AclCreation { resource_type: 4, ..good.clone() },
        AclCreation { resource_name: "".into(), ..good.clone() },
        AclCreation { resource_pattern_type: MATCH, ..good.clone() },
        AclCreation { principal: "alice".into(), ..good.clone() },
        AclCreation { host: "10.0.0.0/33".into(), ..good.clone() },
        AclCreation { operation: ANY, ..good.clone() },
        AclCreation { permission_type: ANY, ..good.clone() },
    ];
    let creations = [&invalid[..], &[good.clone(), good.clone()]].concat();
    assert_eq!(errors_of(&mut broker.client(), creations), [InvalidRequest; 8]);
    create(&mut broker.client(), vec![good]);
    let broker = broker.restart();
    assert_eq!(delete_all(&mut broker.client()).filter_results[0].matching_acls.len(), 1);
}

#[test]
fn an_acl_applies_to_a_range_of_addresses() {
    let broker = start();
    let topic = broker.client().create("t", 1);
    let may_read = |host: [u8; 4]| {
        connect(host.into(), broker.address()).offset_as(4, &topic, 0, -1).error_code.is_none()
    };
    create(
        &mut broker.client(),
        vec![AclCreation { host: "127.9.0.0/16".into(), ..reader_of("t") }],
    );
    assert_eq!([[127, 9, 200, 1], [127, 8, 0, 1]].map(may_read), [true, false]);
}

#[test]
fn one_request_changes_at_most_10000_acls_and_otherwise_none() {
    let broker = start();
    let mut admin = broker.client();
    let readers = |count| (0..count).map(|number| reader_of(&format!("t{number}"))).collect();
    let topic = admin.create("t7", 1);
    let may_read = || guest(&broker).fetch(&topic, 0, 0).error_code.is_none();
    assert_eq!(errors_of(&mut admin, readers(10_001)), vec![PolicyViolation; 10_001]);
    assert!(!may_read());
    create(&mut admin, readers(10_000));
    create(&mut admin, vec![reader_of("one more")]);
    assert_eq!(delete_all(&mut admin).errors(), [InvalidRequest]);
    assert!(may_read());
}

/// A helper thread builds such a list.
#[test]
fn a_list_of_thousands_of_acls_is_complete_and_keeps_its_place_among_the_responses() {
    let process = Launch { flags: holes::OPEN, ..Launch::default() }.start();
    let mut admin = process.client();
    let names = BTreeSet::from_iter((0..5000).map(|number| format!("t{number}")));
    create(&mut admin, names.iter().map(|name| reader_of(name)).collect());
    let all = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        resource_name_filter: None,
        principal_filter: None,
        host_filter: None,
    };
    let one = DescribeAclsRequest { resource_name_filter: Some("t7".into()), ..all.clone() };
    for _leaves_at_once in 0..20 {
        process.client().send(&describe_acls::API, 3, &all);
    }

    let ids = [&all, &one, &all].map(|request| admin.send(&describe_acls::API, 3, request));
    let lists = ids.map(|id| {
        let response: DescribeAclsResponse = admin.receive(&describe_acls::API, 3, id);
        BTreeSet::from_iter(response.resources.iter().map(|it| it.resource_name.to_string()))
    });
    assert_eq!(lists, [names.clone(), BTreeSet::from(["t7".into()]), names]);
    let held = || process.metrics().sum("ringlog_memory_used_bytes", &[("use", "calls")]);
    eventually("the lists' memory to be free", || (held() == 0.0).then_some(()));
}

#[test]
fn refusals_are_counted_and_logged_at_a_limited_rate_without_control_characters() {
    let process = Launch { flags: holes::OPEN, ..Launch::default() }.start();
    close_to_others(&mut process.client());
    let mut client = connect(GUEST, process.address);
    let request = with!(HeartbeatRequest { group_id: "g\nforged\u{1b}".into() });
    let ids: Vec<_> = (0..500).map(|_| client.send(&heartbeat::API, 4, &request)).collect();
    for id in ids {
        let response: HeartbeatResponse = client.receive(&heartbeat::API, 4, id);
        assert_eq!(response.error_code, ErrorCode::GroupAuthorizationFailed);
    }
    let count = || process.metrics().sum("ringlog_authorization_refusals_total", &[]);
    eventually("the metric", || (count() == 500.0).then_some(()));
    eventually("the count of the others", || process.lines_with("were not logged").pop());
    let lines = process.lines_with("access refused");
    let expected = concat!(
        r#"principal="User:ANONYMOUS" host=127.0.0.2 "#,
        r#"operation=Read resource="Group:g\nforged\u{1b}""#
    );
    assert!(lines[0].contains(expected) && lines[0].contains("api=Heartbeat"), "{}", lines[0]);
    assert!(lines.len() < 500);
}

/// Runs `ringlog acl`. Returns the rows that it prints, or its error.
fn run(broker: &Broker, words: &str) -> anyhow::Result<Vec<String>> {
    let table = Cli::of(broker).attempt(&format!("acl {words}"))?;
    Ok(table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace()).join(" ")).collect())
}

#[test]
fn acls_are_looked_after_from_the_command_line() {
    let broker = start();
    let topic = broker.client().create("orders-eu", 1);
    let who = "--allow-principal User:ANONYMOUS --host 127.0.0.2";
    let consumer =
        format!("{who} --consumer --topic orders- --group g --resource-pattern-type prefixed");
    let rows =
        ["Group g", "Topic orders-", "Topic orders-"].iter().zip(["Read", "Describe", "Read"]);
    let rows: Vec<_> = rows
        .map(|(of, what)| format!("{of} prefixed User:ANONYMOUS 127.0.0.2 {what} allow"))
        .collect();
    assert_eq!(run(&broker, &format!("add {consumer}")).unwrap(), rows);
    assert!(guest(&broker).fetch(&topic, 0, 0).error_code.is_none());
    let listed = run(&broker, "list --topic orders-eu").unwrap();
    assert_eq!(listed[0], "Topic * literal User:ANONYMOUS 127.0.0.1 All allow");
    assert_eq!(listed[1..], rows[1..]);
    assert_eq!(run(&broker, &format!("delete {consumer}")).unwrap(), rows);
    assert!(!guest(&broker).fetch(&topic, 0, 0).error_code.is_none());

    let producer = "add --allow-principal User:p --producer --topic t --transactional-id x";
    assert_eq!(run(&broker, producer).unwrap().len(), 5);
    assert_eq!(run(&broker, "list --principal User:p").unwrap().len(), 5);
    assert_eq!(run(&broker, "delete --allow-principal User:p").unwrap().len(), 5);
    for (words, advice) in [
        ("add --allow-principal p --operation Read --topic t", "User:p"),
        ("add --allow-principal User:p --topic t", "--operation"),
        ("add --allow-principal User:p --operation Read", "--topic"),
        ("add --allow-principal User:p --operation Write --group g", "does not apply"),
        ("add --deny-principal User:p --operation Read --topic t --host a.example", "IP address"),
        ("delete --operation Read", "name a resource or a principal"),
    ] {
        let error = run(&broker, words).unwrap_err().to_string();
        assert!(error.contains(advice), "{words}: {error}");
    }
    let error = run(&Broker::start(), "list").unwrap_err();
    assert!(error.to_string().contains("authorizer.class.name"));
}

#[test]
fn repeated_filters_do_not_multiply_long_acls() {
    let broker = start();
    let mut admin = broker.client();
    create(&mut admin, vec![reader_of(&"t".repeat(30_000))]);
    let request = DeleteAclsRequest { filters: vec![of_guest(); 1000] };
    let response: DeleteAclsResponse = admin.call(&delete_acls::API, 3, &request);
    assert_eq!(response.errors(), [InvalidRequest; 1000]);
    assert_eq!(delete_all(&mut admin).filter_results[0].matching_acls.len(), 1);
}
