//! Subscriptions by regular expression.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;
use crate::group::consumer::MemberState;

fn regex_join(member: &str, regex: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(regex.to_string()),
        ..join(member, &[])
    }
}

#[test]
fn rule_75_the_broker_resolves_expressions() {
    let mut fixture = Fixture::new();
    let request = regex_join("m", "a|x.*");
    let response = fixture.heartbeat(1, &request);
    // The expression matches no topic until it is resolved, so the group stays in epoch 1.
    assert_eq!(kinds(&response.records), ["member", "current"]);
    assert_eq!((response.response.member_epoch, assigned(&response.response)), (1, Vec::new()));
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms));
    assert_eq!(kinds(&fixture.timer()), ["regex", "epoch"]);
    assert!(fixture.group.reads("a") && !fixture.group.reads("b"));
    let told = fixture.good(&alive("m", 1));
    assert_eq!((told.member_epoch, assigned(&told)), (2, fixture.list(&[("a", &[0, 1, 2, 3])])));

    // A second member with the same expression need not wait.
    let joined = fixture.good(&regex_join("n", "a|x.*"));
    assert_eq!((joined.member_epoch, fixture.group.epoch), (3, 3));
    assert_eq!(fixture.group.members["n"].state, MemberState::UnreleasedPartitions);
}

#[test]
fn rule_75_new_topics_are_found_at_most_every_ten_seconds() {
    let mut fixture = Fixture::new();
    fixture.good(&regex_join("m", "x.*"));
    assert_eq!(kinds(&fixture.timer()), ["regex"], "nothing matches, nobody is rebalanced");
    fixture.world.create("x1", 2);
    fixture.now_ms += 10_000;
    fixture.good(&alive("m", 1));
    assert_eq!(fixture.timer(), []);
    fixture.now_ms += 1;
    fixture.good(&alive("m", 1));
    assert_eq!(kinds(&fixture.timer()), ["regex", "epoch"]);
    assert_eq!(assigned(&fixture.good(&alive("m", 1))), fixture.list(&[("x1", &[0, 1])]));
    // Deleting a topic changes the topic hash, but the expression is not resolved again.
    fixture.world.delete("x1");
    fixture.good(&alive("m", 2));
    assert_eq!((fixture.group.epoch, fixture.timer()), (3, vec![]));
    // After the refresh interval the expression is resolved again, even without a change.
    fixture.good(&owning("m", 2, Vec::new()));
    fixture.now_ms += 600_001;
    fixture.good(&alive("m", 3));
    assert_eq!(kinds(&fixture.timer()), ["regex", "epoch"]);
    assert!(!fixture.group.reads("x1"));
}

#[test]
fn rule_75_expressions_change_and_go_with_their_last_member() {
    let mut fixture = Fixture::new();
    fixture.good(&regex_join("m", "a"));
    fixture.timer();
    fixture.good(&alive("m", 1));
    fixture.now_ms += 20_000;
    let mut request = alive("m", 2);
    request.subscribed_topic_regex = Some("b".to_string());
    let response = fixture.heartbeat(1, &request);
    assert_eq!(kinds(&response.records), ["member", "-regex", "current"]);
    assert_eq!(assigned(&response.response), Vec::new());
    assert_eq!(kinds(&fixture.timer()), ["regex", "epoch"]);
    let told = fixture.good(&owning("m", 2, Vec::new()));
    assert_eq!((told.member_epoch, assigned(&told)), (3, fixture.list(&[("b", &[0, 1])])));
    // An empty expression cancels the subscription.
    request.member_epoch = 3;
    request.subscribed_topic_regex = Some(String::new());
    fixture.good(&request);
    assert!(!fixture.group.reads("b"));
    fixture.good(&owning("m", 3, Vec::new()));
    fixture.good(&regex_join("n", "b"));
    fixture.now_ms += 20_000;
    let response = fixture.heartbeat(1, &alive("n", -1));
    assert_eq!(kinds(&response.records), ["-current", "-target", "-member", "-regex", "epoch"]);
}

#[test]
fn rule_75_an_expression_that_matches_nothing_ends_the_target_of_the_one_before() {
    let mut fixture = Fixture::new();
    fixture.good(&regex_join("m", "a"));
    fixture.timer();
    fixture.good(&alive("m", 1));
    fixture.now_ms += 20_000;
    let mut request = alive("m", 2);
    request.subscribed_topic_regex = Some("nothing".to_string());
    fixture.heartbeat(1, &request);
    assert_eq!(kinds(&fixture.timer()), ["regex", "epoch"]);
}

#[test]
fn rule_75_what_is_no_expression_is_refused() {
    let mut fixture = Fixture::new();
    let (code, message) = fixture.bad(&regex_join("m", "a("));
    assert_eq!(code, ErrorCode::InvalidRegularExpression);
    let start = "SubscribedTopicRegex `a(` is not a valid regular expression: ";
    assert!(message.starts_with(start), "{message}");
    assert!(message.ends_with('.') && message.len() > start.len() + 3, "{message}");
}

#[test]
fn rule_75_many_topics_are_resolved_in_turns() {
    let mut fixture = Fixture::new();
    for number in 0..15_000 {
        fixture.world.create(&format!("t{number}"), 1);
    }
    fixture.good(&regex_join("m", "a"));
    fixture.good(&regex_join("n", "t1"));
    fixture.good(&regex_join("o", "b"));
    let (_, kinds_told) = resolved(&mut fixture);
    assert_eq!(kinds_told, ["regex", "epoch"], "what was there when it was asked for");
    fixture.now_ms += 20_000;
    fixture.good(&alive("m", 1));
    let (turns, kinds_told) = resolved(&mut fixture);
    assert_eq!(kinds_told, ["regex", "regex", "regex", "epoch"]);
    assert!((2..10).contains(&turns), "{turns}");
    assert!(fixture.group.reads("t1") && !fixture.group.reads("t2"));
}

/// Runs the timer until it writes records. Returns the number of runs and the records' kinds.
fn resolved(fixture: &mut Fixture) -> (usize, Vec<&'static str>) {
    for turn in 1.. {
        assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms), "there is more to do");
        let records = fixture.timer();
        if !records.is_empty() {
            return (turn, kinds(&records));
        }
    }
    unreachable!("a turn without end")
}

/// The slowest expressions take milliseconds to match one long topic name.
#[test]
fn rule_75_a_costly_expression_is_held_against_few_topics_in_a_turn() {
    let mut fixture = Fixture::new();
    for number in 0..40 {
        fixture.world.create(&format!("{}{number:02}", "a".repeat(247)), 1);
    }
    fixture.good(&regex_join("m", &format!(r"{}\d+", "a?".repeat(1_000))));
    // A topic created during resolution is found by the next resolution at the latest.
    assert_eq!(fixture.timer(), []);
    fixture.world.create("aaa1", 1);
    let (turns, _) = resolved(&mut fixture);
    assert!((10..40).contains(&turns), "{turns}");
    fixture.now_ms += 20_000;
    fixture.good(&alive("m", 1));
    resolved(&mut fixture);
    assert!(fixture.group.reads("aaa1"));
    assert!(fixture.group.reads(&format!("{}31", "a".repeat(247))));
}
