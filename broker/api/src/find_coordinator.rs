//! FindCoordinator · key 10 · v0–6.  v1: transactions.  v4: many keys at once.  v6: share groups.
//!
//! The coordinator of a group, transactional id or share partition is the broker that leads its
//! partition of the coordinators' topic. The first request creates that topic before it is
//! answered. Unknown key types are refused, as in Kafka.

use ringlog_config::{Config, ListenerId};
use ringlog_coordinators::share::state::ShareKey;
use ringlog_metadata::access::AclOperation;
use ringlog_metadata::access::AclOperation::{ClusterAction, Describe};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig};
use ringlog_wire::api::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse, KEY_GROUP, KEY_SHARE,
    KEY_TRANSACTION,
};
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request, forward};
use crate::forward::AutoTopicCreator;
use crate::guard::message_of;
use crate::view::resource_of;

/// Kafka's error message for INVALID_REQUEST.
const MALFORMED: &str = "This most likely occurs because of a request being malformed by the \
                         client library or the message was sent to an incompatible broker. See \
                         the broker logs for more details.";
/// Kafka's message for a coordinator that cannot be found.
const NOT_AVAILABLE: &str = "The coordinator is not available.";
/// The error message of a successful response, up to version 3.
const NO_ERROR: &str = "NONE";

/// Answers a FindCoordinator request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: FindCoordinatorRequest,
) -> HandlerOutcome {
    let to = request.response_target();
    let keys = match request.version {
        ..4 => std::slice::from_ref(&body.key),
        _ => &body.coordinator_keys[..],
    };
    if let Some(kind) = kind_of(body.key_type, request.version)
        && !view.has_coordinators(kind)
        && !view.is_stopping()
        && keys.iter().any(|key| view.guard.allows(right_of(kind), resource_of(kind, key)))
        && keys.iter().any(|key| kind != CoordinatorKind::Shares || key.parse::<ShareKey>().is_ok())
    {
        // If the topic could not be created, there is no coordinator, and the answer says so.
        let respond = view.later(request, move |view, _| {
            build_response(to.version, body, &mut locator(*view, to.listener))
        });
        let topic = topic_of(view.config(), kind);
        // Only an envelope lets the response wait for the topic, so use one if any client may.
        let creator =
            if view.guard.is_on() { AutoTopicCreator::Broker } else { AutoTopicCreator::Client };
        return forward::create_on_first_use(request, creator, topic, |metadata| {
            respond(metadata, ())
        });
    }
    let response = build_response(request.version, body, &mut locator(*view, to.listener));
    HandlerOutcome::Respond(to.respond(&response))
}

/// Only brokers ask for the coordinator of a share partition.
fn right_of(kind: CoordinatorKind) -> AclOperation {
    if kind == CoordinatorKind::Shares { ClusterAction } else { Describe }
}

fn kind_of(key_type: i8, version: i16) -> Option<CoordinatorKind> {
    match key_type {
        KEY_GROUP => Some(CoordinatorKind::Groups),
        KEY_TRANSACTION => Some(CoordinatorKind::Transactions),
        KEY_SHARE if version >= 6 => Some(CoordinatorKind::Shares),
        _ => None,
    }
}

/// The coordinators' topic, as Kafka creates it.
pub fn topic_of(config: &Config, kind: CoordinatorKind) -> CreatableTopic {
    let defaults = &config.defaults;
    let (cleanup, compression) = match kind {
        CoordinatorKind::Groups => ("compact", "producer"),
        CoordinatorKind::Transactions => ("compact", "uncompressed"),
        CoordinatorKind::Shares => ("delete", "producer"),
    };
    let number = |name| defaults.number(&kind.setting(name));
    let mut configs = vec![
        ("cleanup.policy", cleanup.to_string()),
        ("compression.type", compression.to_string()),
        ("segment.bytes", number("segment.bytes").to_string()),
    ];
    let min_isr = || ("min.insync.replicas", number("min.isr").to_string());
    match kind {
        CoordinatorKind::Groups => {}
        CoordinatorKind::Transactions => {
            configs.extend([min_isr(), ("unclean.leader.election.enable", "false".to_string())])
        }
        CoordinatorKind::Shares => configs.extend([min_isr(), ("retention.ms", "-1".to_string())]),
    }
    let config =
        |(name, value): (&str, _)| CreatableTopicConfig { name: name.into(), value: Some(value) };
    CreatableTopic {
        name: kind.topic().into(),
        num_partitions: i32::try_from(number("num.partitions")).expect("the setting was checked"),
        replication_factor: i16::try_from(number("replication.factor"))
            .expect("the setting was checked"),
        configs: configs.into_iter().map(config).collect(),
        ..CreatableTopic::default()
    }
}

/// Returns a function that finds the coordinator of a key.
fn locator(
    view: AuthorizedView<'_>,
    listener: ListenerId,
) -> impl FnMut(CoordinatorKind, &str) -> Result<NodeEndpoint, ErrorCode> {
    let brokers = view.brokers(listener);
    move |kind, key| {
        let metadata = view.open(right_of(kind), resource_of(kind, key))?;
        let of = match kind {
            CoordinatorKind::Shares => metadata.coordinator_of(kind, key.parse::<ShareKey>()?)?,
            _ => metadata.coordinator_of(kind, key)?,
        };
        let leader = metadata.newest().partition(of.topic, of.index).map(|it| it.leader);
        let found = brokers.iter().find(|broker| Some(broker.node_id) == leader);
        found.cloned().ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}

fn build_response(
    version: i16,
    body: FindCoordinatorRequest,
    locate: &mut dyn FnMut(CoordinatorKind, &str) -> Result<NodeEndpoint, ErrorCode>,
) -> FindCoordinatorResponse {
    let kind = kind_of(body.key_type, version);
    if version < 4 {
        let (found, error_code, text) = match kind.map(|kind| locate(kind, &body.key)) {
            Some(Ok(found)) => (found, ErrorCode::None, NO_ERROR),
            Some(Err(code @ ErrorCode::CoordinatorNotAvailable)) => {
                (nowhere(), code, NOT_AVAILABLE)
            }
            Some(Err(code)) => (nowhere(), code, message_of(code)),
            None => (nowhere(), ErrorCode::InvalidRequest, MALFORMED),
        };
        return FindCoordinatorResponse {
            error_code,
            error_message: Some(text.into()),
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        };
    }
    let mut one = |key: String| {
        let (found, error_code, text) = match kind.map(|kind| locate(kind, &key)) {
            Some(Ok(found)) => (found, ErrorCode::None, ""),
            Some(Err(code)) => (nowhere(), code, ""),
            None if body.key_type == KEY_SHARE => (nowhere(), ErrorCode::InvalidRequest, ""),
            None => (nowhere(), ErrorCode::InvalidRequest, MALFORMED),
        };
        let NodeEndpoint { node_id, host, port, .. } = found;
        Coordinator { key, node_id, host, port, error_code, error_message: Some(text.into()) }
    };
    let coordinators = body.coordinator_keys.into_iter().map(&mut one).collect();
    FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() }
}

fn nowhere() -> NodeEndpoint {
    NodeEndpoint { node_id: -1, host: String::new(), port: -1, rack: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_key_has_kafkas_code() {
        use ErrorCode::{CoordinatorNotAvailable as Absent, InvalidRequest as Invalid};
        let share = "g:AAAAAAAAAAAAAAAAAAAAAA:0";
        for (version, key_type, key, code) in [
            (0, KEY_GROUP, "g", Absent),
            (1, KEY_TRANSACTION, "t", Absent),
            (3, KEY_GROUP, "", Absent),
            (3, KEY_SHARE, share, Invalid),
            (3, 3, "g", Invalid),
            (2, -1, "g", Invalid),
            (4, KEY_GROUP, "g", Absent),
            (4, KEY_TRANSACTION, "t", Absent),
            (5, KEY_SHARE, share, Invalid),
            (6, KEY_SHARE, share, Absent),
            (6, 3, "g", Invalid),
        ] {
            let request = FindCoordinatorRequest {
                key: key.into(),
                key_type,
                coordinator_keys: vec![key.into(), key.into()],
            };
            let response = build_response(version, request, &mut |_, _| Err(Absent));
            if version < 4 {
                assert_eq!(response.error_code, code, "v{version} {key_type} {key}");
                assert_eq!((response.node_id, response.port), (-1, -1));
                continue;
            }
            assert_eq!(response.coordinators.len(), 2);
            for told in response.coordinators {
                assert_eq!((told.key.as_str(), told.error_code), (key, code), "v{version}");
                assert_eq!((told.node_id, told.port), (-1, -1));
            }
        }
        let none = build_response(6, FindCoordinatorRequest::default(), &mut |_, _| Err(Absent));
        assert_eq!((none.error_code, none.coordinators), (ErrorCode::None, vec![]));
    }

    #[test]
    fn a_coordinator_is_told_with_its_place() {
        let found = NodeEndpoint { node_id: 7, host: "h".into(), port: 9, rack: None };
        let mut locate = |kind, key: &str| {
            assert_eq!((kind, key), (CoordinatorKind::Transactions, "t"));
            Ok(found.clone())
        };
        let request = FindCoordinatorRequest {
            key: "t".into(),
            key_type: KEY_TRANSACTION,
            coordinator_keys: vec!["t".into()],
        };
        let old = build_response(3, request.clone(), &mut locate);
        assert_eq!((old.node_id, old.host.as_str(), old.port), (7, "h", 9));
        assert_eq!((old.error_code, old.error_message.as_deref()), (ErrorCode::None, Some("NONE")));
        let new = &build_response(4, request, &mut locate).coordinators[0];
        assert_eq!((new.node_id, new.host.as_str(), new.port), (7, "h", 9));
        assert_eq!((new.error_code, new.error_message.as_deref()), (ErrorCode::None, Some("")));
    }
}
