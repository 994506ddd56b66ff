//! Which clients may commit and fetch offsets.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;

#[test]
fn rule_75_commits_are_checked_against_epochs() {
    let mut fixture = Fixture::new();
    assert!(fixture.group.check_commit("", None, -1, false, 9).is_ok(), "an empty group");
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
        let checked = group.check_commit(member, None, epoch, transactional, version);
        assert_eq!(checked.err().map(|refusal| refusal.code), error, "{member} {epoch}");
    }
    // With its previous epoch, a member may commit the partitions that it already had then.
    let behind = group.check_commit("m", None, 2, false, 9).expect("to be seen by partition");
    assert_eq!(behind.partition("a", topic, 0), Ok(()));
    let refused = behind.partition("a", topic, 2).expect_err("another member's");
    assert_eq!(refused.code, ErrorCode::StaleMemberEpoch);
    let newer = group.check_commit("n", None, 2, false, 9).expect("to be seen by partition");
    let refused = newer.partition("a", topic, 2).expect_err("not its own then");
    assert_eq!(
        refused.message,
        "Received member epoch 2 is older than assignment epoch 3 for partition a-2."
    );
}

#[test]
fn rule_75_fetches_are_checked_against_epochs() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let code = |member, epoch| fixture.group.check_fetch(member, epoch).err().map(|r| r.code);
    assert_eq!(code(None, -1), None);
    assert_eq!(code(Some("m"), 2), None);
    assert_eq!(code(Some("m"), 1), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(code(Some("m"), 3), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(code(Some("x"), 2), Some(ErrorCode::UnknownMemberId));
    assert_eq!(code(None, 2), Some(ErrorCode::UnknownMemberId));
}
