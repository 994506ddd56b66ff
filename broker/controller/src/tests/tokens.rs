//! The controller's limits on delegation tokens, and its index of their secrets.

use ringlog_ids::WallTime;
use ringlog_metadata::access::Principal;
use ringlog_metadata::access::tokens::TokenSettings;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_delegation_token::CreateDelegationTokenRequest;

use super::*;
use crate::decisions::tokens::TokenCaller;

const LIFETIME_MS: i64 = 1000;

/// A controller with tokens that continues `log`.
fn controller_after(log: &[u8]) -> Controller {
    let tokens = Some(TokenSettings {
        key: "key".into(),
        lifetime_ms_max: LIFETIME_MS,
        renewal_ms_max: LIFETIME_MS,
        check_interval_ms: 1,
    });
    let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
    fold.apply_batches(log).expect("the log folds");
    Controller::new(node(), ControllerSettings { tokens, ..settings() }, fold, 2)
}

fn caller(principal: &Principal) -> TokenCaller<'_> {
    TokenCaller { principal, now_ms: NOW_MS, wall_time: WallTime::from_millis(NOW_MS) }
}

#[test]
fn one_requester_cannot_take_all_tokens() {
    let mut controller = controller_after(&serving().1);
    let mut next_id = ids(1);
    let mut create = |requester: &str, owner: String| {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some(owner),
            ..Default::default()
        };
        let requester = Principal::user(requester);
        let out = &mut Batches::new();
        controller.create_token(caller(&requester), &request, next_id(), out).map(drop)
    };
    for number in 0..1000 {
        assert_eq!(create("eve", format!("user-{number}")), Ok(()));
    }
    assert_eq!(create("eve", "eve".into()), Err(ErrorCode::PolicyViolation));
    assert_eq!(create("admin", "eve".into()), Ok(()));
}

#[test]
fn a_new_controller_finds_tokens_by_their_secrets_until_they_are_removed() {
    let alice = Principal::user("alice");
    let log = serving().1;
    let mut out = Batches::new();
    let mut first = controller_after(&log);
    let [removed, lapsed] = [1, 2].map(|number| {
        let request = CreateDelegationTokenRequest::default();
        first.create_token(caller(&alice), &request, id(number), &mut out).expect("a token").1
    });
    let mut second = controller_after(&[log, out.concat()].concat());
    assert_eq!(second.renew_token(caller(&alice), &lapsed, 5, &mut out), Ok(NOW_MS + 5));
    let unknown = second.renew_token(caller(&alice), &lapsed[1..], 5, &mut out);
    assert_eq!(unknown, Err(ErrorCode::DelegationTokenNotFound));
    assert_eq!(second.expire_token(caller(&alice), &removed, -1, &mut out), Ok(NOW_MS));
    second.remove_expired_tokens(NOW_MS, WallTime::from_millis(NOW_MS + LIFETIME_MS), &mut out);
    assert_eq!([removed, lapsed].map(|secret| second.token_ids.find(&secret)), [None, None]);
}
