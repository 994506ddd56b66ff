//! Sends every API in every version, as clients with different rights, and compares the answers
//! with those of Apache Kafka 4.4.0.
//!
//! `cargo acceptance oracle` checks the recorded answers against a real Kafka. With the variable
//! `UPDATE_REFERENCE`, it records them again.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use ringlog_api::table::{ListenerKind, TABLE};
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::acls::{ALLOW, DENY};
use ringlog_metadata::access::{Resource, ResourceKind};
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::create_acls::AclCreation;
use ringlog_wire::message::Message;
use ringlog_wire::value::Value;

use super::cases::{self, Case, SECRETS, Scene};
use super::{acl, close_to_others, connect, create, start};
use crate::common::{Client, eventually};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/kafka-4.4.0-rights.txt");

const LISTENERS: [ListenerKind; 2] = [ListenerKind::Broker, ListenerKind::Controller];

/// What a response shows about rights: its errors if any of them is a refusal, the names that the
/// scene keeps secret, and the authorized operations.
pub fn summary(response: &impl Message) -> String {
    let errors = BTreeSet::from_iter(response.errors());
    let is_refused = errors.iter().any(|code| code.name().ends_with("AUTHORIZATION_FAILED"));
    let mut words: Vec<String> = if is_refused {
        errors.iter().map(|code| code.name().into()).collect()
    } else {
        vec!["no refusal".into()]
    };
    let mut shown = BTreeSet::new();
    collect("", &response.describe(), &mut shown);
    words.extend(shown);
    words.join(" ")
}

fn collect(field: &str, value: &Value<'_>, shown: &mut BTreeSet<String>) {
    match value {
        Value::Text(text) if SECRETS.contains(&&**text) => _ = shown.insert(text.to_string()),
        Value::Integer(bits) if field.ends_with("authorized_operations") && *bits >= 0 => {
            shown.insert(format!("{field}={bits:#x}"));
        }
        Value::List(items) => items.iter().for_each(|item| collect(field, item, shown)),
        Value::Struct(fields) => fields.iter().for_each(|(name, it)| collect(name, it, shown)),
        _ => {}
    }
}

/// The clients of a case, each with its name, its address and its ACLs. The client with exactly the
/// needed rights comes last, because its request may change something.
fn clients(number: usize, case: &Case) -> Vec<(String, Ipv4Addr, Vec<AclCreation>)> {
    let allowed: Vec<_> = case.needs.iter().map(|need| (ALLOW, *need)).collect();
    let kinds = [ResourceKind::Topic, ResourceKind::Group, ResourceKind::TransactionalId];
    let all = kinds.map(|kind| Resource { kind, name: "*" }).into_iter().chain([Resource::CLUSTER]);
    let mut clients = vec![
        ("no rights".to_string(), Vec::new()),
        ("Describe only".to_string(), all.map(|it| (ALLOW, (Describe, it))).collect()),
    ];
    for need @ (operation, resource) in &case.needs {
        let name = format!("{operation:?} on {resource} denied");
        clients.push((name, [&allowed[..], &[(DENY, *need)]].concat()));
    }
    clients.push(("the needed rights".to_string(), allowed));
    let placed = clients.into_iter().zip(1..).map(|((name, rights), last)| {
        let host = Ipv4Addr::new(127, 1, u8::try_from(number).expect("few cases"), last);
        let acls = rights.into_iter().map(|(how, (operation, of))| acl(host, how, operation, of));
        (name, host, acls.collect())
    });
    placed.collect()
}

/// One client's answers in all versions. A version is listed only if its answer is a new one.
fn responses(client: &mut Client, scene: &Scene, case: &Case, newest: i16) -> String {
    let versions = case.api.versions().filter(|it| case.versions.contains(it));
    let versions = versions.filter(|it| *it <= newest);
    let mut all: Vec<_> = versions.map(|it| (it, (case.call)(client, scene, it))).collect();
    all.dedup_by(|later, earlier| later.1 == earlier.1);
    let all = all.iter().map(|(version, response)| format!("from v{version}: {response}"));
    all.collect::<Vec<_>>().join("; ")
}

/// Runs every case on each listener that serves its API. Returns one line for each client.
fn transcript(addresses: [SocketAddr; 2]) -> Vec<String> {
    let cases = cases::all();
    let mut admin = Client::connect(addresses[0]);
    let mut scene = Scene::build(&mut admin);
    let all = cases.iter().enumerate().flat_map(|(number, case)| clients(number, case));
    let mut creations: Vec<_> = all.flat_map(|(.., acls)| acls).collect();
    creations.push(acl(super::GUEST, ALLOW, Describe, Resource::topic(SECRETS[0])));
    create(&mut admin, creations);
    let mut probe = connect(super::GUEST, addresses[0]);
    eventually("the ACLs apply", || {
        probe.offset_as(4, &scene.topic, 0, -1).error_code.is_none().then_some(())
    });
    let mut lines = Vec::new();
    for (listener, address) in LISTENERS.into_iter().zip(addresses) {
        let ApiVersionsResponse { api_keys, .. } =
            Client::connect(address).call(&api_versions::API, 0, &ApiVersionsRequest::default());
        for (number, case) in cases.iter().enumerate().filter(|(_, it)| runs_on(it, listener)) {
            let Some(served) = api_keys.iter().find(|it| it.api_key == case.api.key) else {
                continue;
            };
            scene.prepare(&mut admin, case.api);
            let mut found = Vec::new();
            for (name, host, _) in clients(number, case) {
                let responses =
                    responses(&mut connect(host, address), &scene, case, served.max_version);
                let api = case.api.name;
                let what = case.what;
                lines.push(format!("{listener:?} | {api} | {what} | {name} | {responses}"));
                found.push((name, responses));
            }
            let (_, with_rights) = found.pop().expect("there are clients");
            for (name, responses) in found.iter().filter(|(name, _)| name.ends_with("denied")) {
                if *responses == with_rights {
                    lines.push(format!("{} {}: {name} changes nothing", case.api.name, case.what));
                }
            }
        }
    }
    lines
}

fn runs_on(case: &Case, listener: ListenerKind) -> bool {
    case.only_on.is_none_or(|it| it == listener)
}

#[test]
fn every_version_of_every_api_has_a_case() {
    let cases = cases::all();
    for (row, listener) in TABLE.iter().flat_map(|row| LISTENERS.map(|it| (row, it))) {
        for version in row.api.versions().filter(|_| row.is_served_by(listener)) {
            let covers = |it: &Case| {
                it.api == row.api && runs_on(it, listener) && it.versions.contains(&version)
            };
            assert!(cases.iter().any(covers), "{} v{version} on {listener:?}", row.api.name);
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn every_api_refuses_and_allows_as_kafka_does() {
    let found = if let Ok(address) = std::env::var("RINGLOG_ORACLE") {
        let broker: SocketAddr = address.parse().expect("an address");
        close_to_others(&mut Client::connect(broker));
        let lines = transcript([broker, SocketAddr::new(broker.ip(), broker.port() + 1)]);
        if std::env::var_os("UPDATE_REFERENCE").is_some() {
            std::fs::write(RECORDED, lines.join("\n") + "\n").expect("the file can be written");
        }
        lines
    } else {
        let broker = start();
        transcript([broker.address(), broker.options.controller.expect("it has one")])
    };
    let recorded = std::fs::read_to_string(RECORDED).expect("the recorded answers");
    assert!(!recorded.contains("changes nothing"), "a case lists a right that Kafka does not need");
    let head = |line: &str| line.rsplit_once(" | ").map(|(head, _)| head.to_owned());
    let mut wrong = Vec::new();
    for line in &found {
        // Where Kafka's controllers lack an API, Ringlog's must answer as Kafka's brokers do.
        let is_recorded = recorded.lines().any(|it| head(it) == head(line));
        let line =
            &if is_recorded { line.clone() } else { line.replacen("Controller", "Broker", 1) };
        let expected = recorded.lines().find(|it| head(it) == head(line));
        if expected != Some(line) {
            wrong.push(format!("found    {line}\nexpected {}", expected.unwrap_or("nothing")));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
