//! Static members, whose instance id stays the same while their member id changes.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;

fn static_join(member: &str, instance: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        instance_id: Some(instance.to_string()),
        ..join(member, &["a"])
    }
}

fn static_alive(member: &str, epoch: i32, instance: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        instance_id: Some(instance.to_string()),
        ..alive(member, epoch)
    }
}

#[test]
fn rule_75_a_static_member_comes_back_to_its_partitions() {
    let mut fixture = Fixture::new();
    let first = assigned(&fixture.good(&static_join("m", "i")));
    assert_eq!(
        fixture.bad(&static_join("n", "i")),
        (
            ErrorCode::UnreleasedInstanceId,
            "Static member n with instance id i cannot join the group because the instance id is \
             owned by m member."
                .to_string()
        )
    );
    let left = fixture.good(&static_alive("m", -2, "i"));
    assert_eq!((left.member_epoch, left.member_id.as_deref()), (-2, Some("m")));
    assert_eq!(fixture.group.epoch, 2, "nothing is rebalanced");

    let request = static_join("n", "i");
    let response = fixture.heartbeat(1, &request);
    let expected = ["-current", "-target", "-member", "member", "target", "current", "current"];
    assert_eq!(kinds(&response.records), expected);
    assert_eq!(assigned(&response.response), first);
    assert_eq!((response.response.member_epoch, fixture.group.epoch), (2, 2));
    assert_eq!(
        fixture.bad(&static_alive("m", 2, "i")),
        (
            ErrorCode::FencedInstanceId,
            "Static member m with instance id i was fenced by member n.".to_string()
        )
    );
    assert_eq!(fixture.bad(&static_alive("m", -2, "i")).0, ErrorCode::FencedInstanceId);
}

#[test]
fn rule_75_unknown_instances_are_told() {
    let mut fixture = Fixture::new();
    fixture.good(&static_join("m", "i"));
    for epoch in [2, -1, -2] {
        assert_eq!(
            fixture.bad(&static_alive("m", epoch, "j")),
            (ErrorCode::UnknownMemberId, "Instance id j is unknown.".to_string())
        );
    }
    // A static member that leaves permanently (epoch -1) frees its place in the group.
    fixture.good(&static_alive("m", -1, "i"));
    assert!(fixture.group.is_empty());
}

#[test]
fn rule_75_who_is_away_keeps_its_partitions_until_its_session_ends() {
    let mut fixture = Fixture::new();
    fixture.good(&static_join("m", "i"));
    fixture.good(&static_alive("m", -2, "i"));
    let other = fixture.good(&join("n", &["a"]));
    assert_eq!(assigned(&other), Vec::new());
    fixture.now_ms += 44_999;
    fixture.good(&alive("n", 3));
    assert_eq!(fixture.timer(), []);
    fixture.now_ms += 1;
    assert_eq!(kinds(&fixture.timer()), ["-current", "-target", "-member", "epoch"]);
    assert_eq!(assigned(&fixture.good(&alive("n", 3))), fixture.list(&[("a", &[0, 1, 2, 3])]));
}

#[test]
fn rule_75_a_replacement_may_want_something_else() {
    let mut fixture = Fixture::new();
    fixture.good(&static_join("m", "i"));
    fixture.good(&static_alive("m", -2, "i"));
    let mut request = static_join("n", "i");
    request.subscribed_topic_names = Some(vec!["b".to_string()]);
    let told = fixture.good(&request);
    // The replacement reports no partitions, so the old assignment is released at once.
    assert_eq!((told.member_epoch, assigned(&told)), (3, fixture.list(&[("b", &[0, 1])])));
    assert_eq!(fixture.group.members.len(), 1);
}

/// An existing member replaces a static member and inherits its target assignment. The log must
/// record the new target, even if the assignor gives the member the partitions that it had before.
#[test]
fn who_takes_the_place_of_another_is_given_its_target_in_the_log_too() {
    let mut fixture = Fixture::new();
    fixture.world.create("t", 3);
    fixture.world.create("u", 1);
    let asks = |request: ConsumerGroupHeartbeatRequest, topics: &[&str], assignor: &str| {
        ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(topics.iter().map(ToString::to_string).collect()),
            server_assignor: Some(assignor.to_string()),
            ..request
        }
    };
    fixture.good(&asks(static_join("s0", "i0"), &["t"], "range"));
    fixture.good(&asks(static_join("a", "i9"), &["t"], "range"));
    fixture.good(&asks(join("x", &[]), &["t"], "range"));
    fixture.good(&static_alive("a", -2, "i9"));
    fixture.good(&asks(static_join("x", "i9"), &["t", "u"], "uniform"));
    let epoch = fixture.group.epoch;
    fixture.good(&asks(static_alive("s0", 2, "i0"), &["t", "u"], "uniform"));
    assert_eq!(fixture.group.epoch, epoch + 1);
}
