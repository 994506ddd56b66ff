//! Runs the stories in `stories/`. An empty line starts a new story. The other lines are:
//!
//! ```text
//! METHOD /path body -> JSON      the answer, whose objects may have more fields
//! METHOD /path body -> !40401    the error's code, and optionally a part of its message
//! record KEY VALUE               another registry appends a record, or without a value a tombstone
//! wrote KEY VALUE                the log has exactly these bytes
//! limitations WORDS; WORDS       the registry reports exactly so many, and each has its words
//! compact                        the log is compacted, and replayed from its start
//! rights Read("a") ...           the user has only these rights on topics from now on
//! ```

use serde_json::Value;

use super::{ANYBODY, Log, Node, Words};
use crate::{ParserResults, RegistryRecord, RegistryRight, RegistryUser, topic_of};

fn record(text: &str) -> RegistryRecord {
    match text.split_once(' ') {
        Some((key, value)) => RegistryRecord { key: key.into(), value: Some(value.into()) },
        None => RegistryRecord { key: text.into(), value: None },
    }
}

fn fits(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, value)| fits(&actual[name], value))
        }
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len() && actual.iter().zip(expected).all(|(a, b)| fits(a, b))
        }
        _ => actual == expected,
    }
}

/// The lines of a story that do not hold.
fn failures(story: &str) -> Vec<String> {
    let mut log = Log::default();
    let mut node = Node::default();
    let mut rights: Option<&str> = None;
    let mut failures = Vec::new();
    for line in story.lines() {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("#", _) => {}
            ("record", text) => log.append(vec![record(text)]),
            ("wrote", text) if log.records.values().any(|it| *it == record(text)) => {}
            ("wrote", _) => failures.push(line.to_owned()),
            ("rights", list) => rights = Some(list),
            ("limitations", list) => {
                node.read(&log, log.end);
                let mut findings = ParserResults::default();
                while let Some(question) = node.registry.audit(&findings) {
                    findings.learn(question, &mut Words).unwrap();
                }
                let found = node.registry.limitations();
                let expected = Vec::from_iter(list.split_terminator("; "));
                if found.len() != expected.len()
                    || found.iter().zip(expected).any(|(text, words)| !text.contains(words))
                {
                    failures.push(format!("{line}\n    but got {found:?}"));
                }
            }
            ("compact", _) => {
                log.compact(log.end);
                node = Node::default();
            }
            _ => {
                let (call, expected) = line.split_once(" -> ").expect(line);
                let allows = |right: RegistryRight<'_>| {
                    let mut text = format!("{right:?}");
                    if let Some(subject) = text.split('"').nth(1) {
                        text = text
                            .replace(&format!("{subject:?}"), &format!("{:?}", topic_of(subject)));
                    }
                    rights.is_none_or(|all| all.contains(&text))
                };
                let actual =
                    node.call_as(&mut log, call, RegistryUser { allows: &allows, ..ANYBODY });
                let (code, words) = expected.split_once(' ').unwrap_or((expected, ""));
                let holds = match &actual {
                    Ok(response) => expected.parse::<Value>().is_ok_and(|it| fits(response, &it)),
                    Err(it) => code == format!("!{}", it.code as u16) && it.message.contains(words),
                };
                if !holds {
                    failures.push(format!("{line}\n    but got {actual:?}"));
                }
            }
        }
    }
    failures
}

fn check(stories: &str) {
    let failures: Vec<String> = stories.split("\n\n").flat_map(failures).collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn requests() {
    check(include_str!("stories/requests.txt"));
}

#[test]
fn records() {
    check(include_str!("stories/records.txt"));
}
