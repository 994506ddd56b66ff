//! Compares the answers that clients get from Ringlog with those from Apache Kafka.
//!
//! `cargo acceptance clients --server kafka` writes `broker/tests/clients/answers-kafka.json`.
//! Intended differences are listed with their reasons in `broker/tests/clients/differences.toml`.
//! An unlisted difference fails the run, and so does a listed difference that no longer occurs.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};
use serde::{Deserialize, Serialize};

use super::program::{CheckResults, Outcome, Suite};

/// How a check ended, and the broker's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The outcome of the check.
    pub result: Outcome,
    /// The broker's answer.
    pub answer: String,
}

/// The answers by client and check.
pub type Answers = BTreeMap<String, BTreeMap<String, Answer>>;

/// An intended difference between Ringlog and Kafka.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Difference {
    check: String,
    client: String,
    kafka: String,
    ringlog: String,
    why: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct DifferenceFile {
    #[serde(default)]
    difference: Vec<Difference>,
}

fn answers_path(workspace: &Workspace, suite: Suite) -> PathBuf {
    workspace.root().join(format!("broker/tests/clients/answers-kafka{}.json", suite.suffix()))
}

/// Loads Kafka's saved answers.
pub fn of_kafka(workspace: &Workspace, suite: Suite) -> Result<Answers, Failure> {
    let path = answers_path(workspace, suite);
    if !path.exists() {
        return Ok(Answers::new());
    }
    Ok(serde_json::from_str(&fs::read_to_string(path)?)?)
}

/// Saves Kafka's answers from this run, and keeps the saved answers to checks that did not run.
/// With `is_whole`, a client's saved answers are replaced, which drops its obsolete checks.
pub fn keep(
    workspace: &Workspace,
    suite: Suite,
    reported: &BTreeMap<String, CheckResults>,
    is_whole: bool,
) -> Result<(), Failure> {
    let mut answers = of_kafka(workspace, suite)?;
    for (client, reported) in reported {
        let kept = answers.entry(client.clone()).or_default();
        if is_whole {
            kept.clear();
        }
        for (check, line) in reported {
            let answer = Answer { result: line.result, answer: line.answer.clone() };
            kept.insert(check.clone(), answer);
        }
    }
    let text = serde_json::to_string_pretty(&answers)? + "\n";
    process::write_file(&answers_path(workspace, suite), text.as_bytes())
}

/// Loads the intended differences of a suite.
pub fn differences(workspace: &Workspace, suite: Suite) -> Result<Vec<Difference>, Failure> {
    let path = workspace.root().join("broker/tests/clients/differences.toml");
    let file: DifferenceFile = toml::from_str(&fs::read_to_string(path)?)?;
    Ok(file.difference.into_iter().filter(|it| Suite::of(&it.check) == suite).collect())
}

/// Returns the answers of one run that differ from Kafka's, except the known differences. It marks
/// the known differences that it has seen. After a run of all checks, it also reports each answer
/// of Kafka's that the run never asked for. Failed checks are reported elsewhere.
pub fn compare(
    kafka: &Answers,
    listed: &[Difference],
    is_seen: &mut [bool],
    reported: &BTreeMap<String, CheckResults>,
    is_whole: bool,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (client, reported) in reported {
        let of_kafka = kafka.get(client);
        let is_unsaid = |check: &&String| is_whole && !reported.contains_key(*check);
        for check in of_kafka.into_iter().flat_map(BTreeMap::keys).filter(is_unsaid) {
            problems.push(format!("{client} {check}: said nothing of it"));
        }
        for line in reported.values().filter(|line| line.result != Outcome::Fail) {
            let workspace = format!("{client} {}", line.check);
            let Some(answer) = of_kafka.and_then(|reported| reported.get(&line.check)) else {
                problems.push(format!("{workspace}: Kafka was not asked (--server kafka)"));
                continue;
            };
            if (answer.result, &answer.answer) == (line.result, &line.answer) {
                continue;
            }
            let is_this = |one: &Difference| {
                one.check == line.check
                    && one.client == *client
                    && one.kafka == answer.answer
                    && one.ringlog == line.answer
            };
            match listed.iter().position(is_this) {
                Some(index) => is_seen[index] = true,
                None => problems.push(format!(
                    "{workspace}: Kafka: {:?} {:?}; Ringlog: {:?} {:?}",
                    answer.result, answer.answer, line.result, line.answer
                )),
            }
        }
    }
    problems
}

/// Returns a message for each listed difference that a full run did not see or that has no reason.
pub fn stale(listed: &[Difference], is_seen: &[bool]) -> Vec<String> {
    let mut problems = Vec::new();
    for (difference, is_seen) in listed.iter().zip(is_seen) {
        let workspace = format!("differences.toml: {} {}", difference.client, difference.check);
        if !is_seen {
            problems.push(format!("{workspace}: this difference no longer occurs"));
        }
        if difference.why.trim().is_empty() {
            problems.push(format!("{workspace}: no reason given"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::program::Line;

    fn reported(answer: &str) -> BTreeMap<String, CheckResults> {
        let line = Line {
            check: "nulls".into(),
            result: Outcome::Pass,
            detail: String::new(),
            answer: answer.into(),
        };
        BTreeMap::from([("kcat".to_string(), CheckResults::from([("nulls".to_string(), line)]))])
    }

    fn kafka(answer: &str) -> Answers {
        let answer = Answer { result: Outcome::Pass, answer: answer.into() };
        Answers::from([("kcat".to_string(), BTreeMap::from([("nulls".to_string(), answer)]))])
    }

    const LISTED: &str = "[[difference]]\ncheck = \"nulls\"\nclient = \"kcat\"\nkafka = \"a\"\n\
                          ringlog = \"b\"\nwhy = \"x\"\n";

    #[test]
    fn only_listed_differences_are_borne_and_must_be_seen() {
        let listed = toml::from_str::<DifferenceFile>(LISTED).unwrap().difference;
        for (of_kafka, of_ringlog, problems, stale_count) in
            [("a", "b", 0, 0), ("a", "a", 0, 1), ("a", "c", 1, 1), ("c", "b", 1, 1)]
        {
            let mut is_seen = [false];
            let found =
                compare(&kafka(of_kafka), &listed, &mut is_seen, &reported(of_ringlog), true);
            let workspace = format!("{of_kafka} {of_ringlog}");
            assert_eq!(found.len(), problems, "{workspace}: {found:?}");
            assert_eq!(stale(&listed, &is_seen).len(), stale_count, "{workspace}");
        }
    }

    #[test]
    fn what_kafka_was_not_asked_is_a_complaint() {
        let found = compare(&Answers::new(), &[], &mut [], &reported("a"), true);
        assert!(found[0].contains("not asked"), "{found:?}");
    }

    #[test]
    fn what_only_kafka_was_asked_is_a_complaint() {
        let nothing = BTreeMap::from([("kcat".to_string(), CheckResults::new())]);
        assert_eq!(compare(&kafka("a"), &[], &mut [], &nothing, false).len(), 0);
        let found = compare(&kafka("a"), &[], &mut [], &nothing, true);
        assert_eq!(found, ["kcat nulls: said nothing of it"]);
    }
}
