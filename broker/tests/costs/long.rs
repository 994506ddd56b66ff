//! Requests that name all topics or groups of a big cluster, which the broker runs in pieces.

use ringlog_api::pieces::ListLayout;
use ringlog_api::table::TABLE;
use ringlog_client::requests;
use ringlog_testkit::schema;
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse};
use ringlog_wire::api::describe_groups::{self, DescribeGroupsRequest, DescribeGroupsResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::edit::Field;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, header};

use super::node::{Node, REQUEST_BYTES_MAX, exchange, frame};
use crate::common::{Broker, Client};
use crate::configs::GROUP;

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("n{number}")).collect()
}

/// Sends a list of `count` different entries, each of whose own lists has `inner` elements. Returns
/// the length of the response's list, and all its errors.
fn ask(
    node: &Node,
    api: &Api,
    version: i16,
    count: usize,
    inner: usize,
) -> (usize, Vec<ErrorCode>) {
    let mut number = 0;
    let request = frame(api, version, &mut |path, field| match field {
        Field::Length(it) => *it = if path.len() == 1 { count } else { inner },
        Field::Text(it) => {
            number += 1;
            *it = format!("n{number}");
        }
        field => node.fill(path, field),
    });
    let response = exchange(&mut node.process.client(), &request).expect(api.name);
    let (_, body) = header::parse_response(api, version, &response).expect("a header");
    let mut length = 0;
    let mut errors = Vec::new();
    (schema::of(api).response)(version, body, &mut |path, field| match field {
        Field::Length(it) if path.len() == 1 => length = *it,
        Field::Error(code) if !code.is_none() => errors.push(*code),
        _ => {}
    });
    (length, errors)
}

#[test]
#[ignore = "takes seconds"]
fn a_long_request_gets_the_same_results_as_a_short_one_in_every_version() {
    for has_rights in [true, false] {
        let node = Node::start(has_rights);
        for api in TABLE.iter().map(|row| row.api).filter(|api| ListLayout::of(api).is_some()) {
            for version in api.versions() {
                let (short, mut expected) = ask(&node, api, version, 1, 1);
                let (long, mut errors) = ask(&node, api, version, 1001, 1);
                expected.dedup();
                errors.dedup();
                assert_eq!((long, errors), (1001 * short, expected), "{} v{version}", api.name);
            }
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_long_request_may_have_more_elements_than_one_turn_could_handle() {
    let node = Node::start(true);
    assert_eq!(ask(&node, &api::list_partition_reassignments::API, 0, 25_000, 6), (0, vec![]));
    assert_eq!(ask(&node, &api::incremental_alter_configs::API, 1, 8000, 3).0, 8000);
    let request = DescribeGroupsRequest { groups: names(20_000), ..Default::default() };
    let response: DescribeGroupsResponse =
        node.process.client().call(&describe_groups::API, 5, &request);
    assert_eq!(response.errors(), []);
    assert!(response.groups.iter().map(|it| &it.group_id).eq(&request.groups));
}

/// Asks for all settings of `count` groups, which need not exist for that.
fn send_describe(client: &mut Client, count: usize) -> i32 {
    let names = names(count);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut request = requests::describe_configs(GROUP, &names, None);
    request.include_documentation = true;
    client.send(&describe_configs::API, 4, &request)
}

#[test]
#[ignore = "takes seconds"]
fn the_settings_of_a_big_cluster_are_described_in_one_response() {
    let node = Node::start(true);
    let mut client = node.process.client();
    send_describe(&mut client, 1);
    let count = (36 << 20) / client.frame().unwrap().len();
    send_describe(&mut client, count);
    assert!(client.frame().expect("a response").len() > 32 << 20);
    assert!(node.peak_bytes() < REQUEST_BYTES_MAX / 3, "{}", node.peak_bytes());
}

#[test]
#[ignore = "takes seconds"]
fn many_long_requests_wait_for_their_turn_and_outlast_those_of_closed_connections() {
    let broker = Broker::start();
    let mut clients: Vec<Client> = (0..30).map(|_| broker.client()).collect();
    send_describe(&mut broker.client(), 5000);
    let ids: Vec<i32> = clients.iter_mut().map(|client| send_describe(client, 600)).collect();
    std::thread::scope(|scope| {
        for (mut client, id) in clients.into_iter().zip(ids) {
            scope.spawn(move || {
                let response: DescribeConfigsResponse =
                    client.receive(&describe_configs::API, 4, id);
                assert_eq!((response.results.len(), response.errors()), (600, vec![]));
            });
        }
    });
}
