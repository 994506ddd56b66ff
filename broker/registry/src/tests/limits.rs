//! The limits on schemas, references and the state.

use serde_json::json;

use super::{ANYBODY, Log, Node};
use crate::{Registry, RegistryErrorCode, RegistryUser};

fn register(subject: usize, bytes: usize) -> String {
    format!(r#"POST /subjects/{subject}/versions {{"schema":"{subject}{}"}}"#, "x".repeat(bytes))
}

#[test]
fn a_schema_must_fit_a_batch() {
    let error = Node::default().call(&mut Log::default(), &register(0, 1_000_000)).unwrap_err();
    assert_eq!(error.code, RegistryErrorCode::TooLarge);
    assert_eq!(error.status(), 422);
}

#[test]
fn a_chain_of_references_has_at_most_100_steps() {
    let log = &mut Log::default();
    let mut node = Node::default();
    node.call(log, &register(0, 1)).unwrap();
    for step in 1..=101 {
        let previous = (step - 1).to_string();
        let reference = json!({ "name": previous, "subject": previous, "version": 1 });
        let body = json!({ "schema": "x", "references": [reference] });
        let response = node.call(log, &format!("POST /subjects/{step}/versions {body}"));
        assert_eq!(
            response.err().map(|it| it.code),
            (step == 101).then_some(RegistryErrorCode::TooLarge)
        );
    }
}

#[test]
fn a_full_registry_has_room_again_after_a_deletion() {
    let log = &mut Log::default();
    let mut node = Node { registry: Registry::new(10_000), end: 0 };
    node.call(log, &register(0, 10_000)).unwrap();
    assert_eq!(node.call(log, &register(1, 1)).unwrap_err().code, RegistryErrorCode::NotPermitted);
    node.call(log, "DELETE /subjects/0").unwrap();
    node.call(log, "DELETE /subjects/0?permanent=true").unwrap();
    node.call(log, &register(1, 1)).unwrap();
}

#[test]
fn a_topic_that_does_not_fit_serves_only_the_ids_that_were_read() {
    let log = &mut Log::default();
    for subject in 0..3 {
        Node::default().call(log, &register(subject, 10_000)).unwrap();
    }
    let mut node = Node { registry: Registry::new(10_000), end: 0 };
    node.call(log, "GET /schemas/ids/2").unwrap();
    for line in ["GET /schemas/ids/3", "GET /subjects", "DELETE /subjects/0"] {
        assert_eq!(node.call(log, line).unwrap_err().code, RegistryErrorCode::Store, "{line}");
    }
}

#[test]
fn a_user_who_fills_the_registry_does_not_shut_out_another() {
    let [greedy, honest] =
        ["User:a", "User:b"].map(|it| RegistryUser { principal: Some(it), ..ANYBODY });
    let configure = |subject: usize, _| format!(r#"PUT /config/{subject} {{"normalize":true}}"#);
    for change in [register, configure] {
        let log = &mut Log::default();
        let mut node = Node { registry: Registry::new(100_000), end: 0 };
        let refusal = (1..).find_map(|it| node.call_as(log, &change(it, 1000), greedy).err());
        assert!(refusal.unwrap().message.contains("is full"));
        assert!((100_000..105_000).contains(&node.registry.statistics().bytes));

        // Another node knows who has written what.
        log.compact(log.end);
        let mut node = Node { registry: Registry::new(100_000), end: 0 };
        node.call_as(log, &change(0, 1), greedy).unwrap_err();
        node.call_as(log, &change(0, 1), honest).unwrap();
        for subject in 1..10 {
            for line in ["subjects/N", "subjects/N?permanent=true", "config/N"] {
                let line = format!("DELETE /{}", line.replace('N', &subject.to_string()));
                _ = node.call_as(log, &line, greedy);
            }
        }
        node.call_as(log, &change(1, 1), greedy).unwrap();
    }
}
