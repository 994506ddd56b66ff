//! Which clients may commit and fetch offsets.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;
use crate::group::any::OffsetCommitter;

#[test]
fn rule_75_commits_are_checked_against_epochs() {
    let mut fixture = Fixture::new();
    let who = |member_id, generation, transactional, version| OffsetCommitter {
        member_id,
        instance_id: None,
        generation,
        transactional,
        version,
    };
    assert!(fixture.group.check_commit(who("", -1, false, 9)).is_ok(), "an empty group");
    fixture.good(&join("m", &["a"]));
    fixture.good(&join("n", &["a"]));
    let kept = fixture.list(&[("a", &[0, 1])]);
    fixture.good(&owning("m", 2, fixture.list(&[("a", &[0, 1])])));
    fixture.good(&owning("m", 2, kept));
    fixture.good(&alive("n", 3));
    let topic = fixture.topic("a");
    let group = &fixture.group;
    // (member, epoch, transactional, version) -> error
    let cases = [
        ("m", 3, false, 9, None),
        ("m", 4, false, 9, Some(ErrorCode::StaleMemberEpoch)),
        ("m", 3, false, 8, Some(ErrorCode::UnsupportedVersion)),
        ("m", 3, true, 4, None),
        ("", -1, true, 4, None),
        ("", -1, false, 9, Some(ErrorCode::UnknownMemberId)),
        ("x", 3, false, 9, Some(ErrorCode::UnknownMemberId)),
    ];
    for (member, epoch, transactional, version, error) in cases {
        let checked = group.check_commit(who(member, epoch, transactional, version));
        assert_eq!(checked.err(), error, "{member} {epoch}");
    }
    // With its previous epoch, a member may commit the partitions that it already had then.
    let stale = Err(ErrorCode::StaleMemberEpoch);
    for (member, partition, result) in [("m", 0, Ok(())), ("m", 2, stale), ("n", 2, stale)] {
        let behind = who(member, 2, false, 9);
        assert_eq!(group.check_commit(behind), Ok(()));
        assert_eq!(group.check_commit_of(behind, "a", topic, partition), result, "{member}");
    }
    assert_eq!(group.members["n"].held_since(topic, 2), Some(3));
}

#[test]
fn rule_75_fetches_are_checked_against_epochs() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let code = |member, epoch| fixture.group.check_fetch(member, epoch).err();
    assert_eq!(code(None, -1), None);
    assert_eq!(code(Some("m"), 2), None);
    assert_eq!(code(Some("m"), 1), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(code(Some("m"), 3), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(code(Some("x"), 2), Some(ErrorCode::UnknownMemberId));
    assert_eq!(code(None, 2), Some(ErrorCode::UnknownMemberId));
}
