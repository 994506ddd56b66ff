//! Registration, heartbeats and controlled shutdown.

use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ringlog_wire::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ringlog_wire::records::{BrokerEndpoint, RegisterBrokerRecord};

use super::*;
use crate::cluster::membership::{
    BrokerLifecycle, BrokerPhase, LifecycleRequest, RegistrationError,
};
use crate::ids::next_incarnation;

const OWN: Uuid = Uuid([1; 16]);
const PREDECESSOR: Uuid = Uuid([2; 16]);
const OTHER: Uuid = Uuid([3; 16]);
const PREVIOUS_EPOCH: i64 = 5;
const EPOCH: i64 = 9;
const INTERVAL_MS: i64 = 2000;
const APPLIED: i64 = 20;

fn unfenced(incarnation_id: Uuid) -> RegisterBrokerRecord {
    let end_points =
        vec![BrokerEndpoint { host: "there".into(), port: 9092, ..Default::default() }];
    RegisterBrokerRecord {
        broker_id: NODE,
        broker_epoch: EPOCH,
        incarnation_id,
        end_points,
        fenced: false,
        ..Default::default()
    }
}

fn fenced() -> RegisterBrokerRecord {
    RegisterBrokerRecord { fenced: true, ..unfenced(OWN) }
}

fn leaving(incarnation: Uuid) -> RegisterBrokerRecord {
    RegisterBrokerRecord { in_controlled_shutdown: true, ..unfenced(incarnation) }
}

fn caught_up() -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse { is_caught_up: true, is_fenced: false, ..Default::default() }
}

struct Broker {
    membership: BrokerLifecycle,
    image: MetadataImage,
    now_ms: i64,
}

impl Broker {
    fn restarted(records: &[MetadataRecord]) -> Broker {
        let registration = BrokerRegistrationRequest {
            broker_id: NODE,
            incarnation_id: OWN,
            previous_broker_epoch: PREVIOUS_EPOCH,
            ..Default::default()
        };
        let membership = BrokerLifecycle::new(registration, INTERVAL_MS);
        Broker { membership, image: image_of(records), now_ms: 0 }
    }

    fn loading() -> Broker {
        let mut broker = Broker::restarted(&[]);
        broker.register(ErrorCode::None).unwrap();
        broker.heartbeat(caught_up());
        broker.see(fenced()).unwrap();
        broker
    }

    fn running() -> Broker {
        let mut broker = Broker::loading();
        assert!(!broker.membership.loaded(true));
        assert!(!broker.heartbeat(caught_up()).want_fence);
        broker.see(unfenced(OWN)).unwrap();
        broker
    }

    /// Answers the pending registration. Returns the request's incarnation id and previous epoch.
    fn register(&mut self, error_code: ErrorCode) -> Result<(Uuid, i64), RegistrationError> {
        let LifecycleRequest::Register(sent) =
            self.membership.request(self.now_ms, &self.image, APPLIED)
        else {
            panic!("a registration is due")
        };
        let response =
            BrokerRegistrationResponse { error_code, broker_epoch: EPOCH, ..Default::default() };
        self.membership.registered(self.now_ms, &self.image, &response)?;
        Ok((sent.incarnation_id, sent.previous_broker_epoch))
    }

    fn heartbeat(&mut self, response: BrokerHeartbeatResponse) -> BrokerHeartbeatRequest {
        let LifecycleRequest::Heartbeat(sent) =
            self.membership.request(self.now_ms, &self.image, APPLIED)
        else {
            panic!("a heartbeat is due")
        };
        self.membership.heartbeat_answered(response);
        sent
    }

    fn see(
        &mut self,
        registration: RegisterBrokerRecord,
    ) -> Result<BrokerPhase, RegistrationError> {
        self.image = image_of(&[registration.into()]);
        self.membership.observe(&self.image).map(|()| self.membership.phase())
    }
}

#[test]
fn logs_are_opened_only_when_the_metadata_shows_the_broker_fenced() {
    let mut broker = Broker::restarted(&[]);
    assert_eq!(broker.register(ErrorCode::None), Ok((OWN, PREVIOUS_EPOCH)));
    assert!(broker.heartbeat(caught_up()).want_fence);
    assert_eq!(broker.see(unfenced(OWN)), Ok(BrokerPhase::Starting));
    assert_eq!(broker.see(fenced()), Ok(BrokerPhase::Loading));
    assert!(broker.heartbeat(caught_up()).want_fence);
}

#[test]
fn another_session_under_the_same_id_is_waited_for_and_then_named() {
    for holder in [unfenced(OTHER), unfenced(PREDECESSOR), leaving(PREDECESSOR)] {
        let mut broker = Broker::restarted(&[holder.into()]);
        for _ in 0..2 {
            assert_eq!(
                broker.register(ErrorCode::DuplicateBrokerRegistration),
                Ok((OWN, PREVIOUS_EPOCH))
            );
            broker.now_ms += 30_000;
        }
        let refused = broker.register(ErrorCode::DuplicateBrokerRegistration);
        assert_fails(refused, "node id 4 is in use by another broker at there:9092");
    }
}

#[test]
fn final_refusals_are_explained_and_others_retried() {
    let refuse = |code| Broker::restarted(&[feature("future.version", 1)]).register(code);
    assert_fails(refuse(ErrorCode::InconsistentClusterId), "another cluster");
    assert_fails(refuse(ErrorCode::InvalidRegistration), "a copy of another broker's");
    assert_fails(refuse(ErrorCode::UnsupportedVersion), "does not support: future.version=1.");
    assert!(refuse(ErrorCode::NotController).is_ok());
}

#[test]
fn missing_records_withdraw_the_claim_to_the_previous_epoch() {
    let mut broker = Broker::loading();
    assert!(broker.membership.loaded(false));
    assert_eq!(broker.register(ErrorCode::None), Ok((next_incarnation(OWN), -1)));
}

#[test]
fn a_stale_epoch_or_a_new_metadata_version_renews_the_registration() {
    let mut broker = Broker::running();
    broker.heartbeat(BrokerHeartbeatResponse {
        error_code: ErrorCode::StaleBrokerEpoch,
        ..Default::default()
    });
    assert_eq!(broker.membership.epoch(), None);
    assert_eq!(broker.register(ErrorCode::None), Ok((OWN, -1)));
    broker.image = image_of(&[feature("metadata.version", 30)]);
    assert_eq!(broker.register(ErrorCode::None), Ok((OWN, -1)));
}

#[test]
fn a_broker_whose_id_is_taken_stops() {
    let usurper = RegisterBrokerRecord { broker_epoch: EPOCH + 1, ..unfenced(OTHER) };
    assert_fails(Broker::running().see(usurper), "node id 4 is in use");
}

#[test]
fn a_starting_broker_registers_again_after_its_predecessors_late_registration() {
    let mut broker = Broker::restarted(&[]);
    broker.register(ErrorCode::None).unwrap();
    let late =
        RegisterBrokerRecord { broker_epoch: EPOCH + 1, incarnation_id: PREDECESSOR, ..fenced() };
    assert_eq!(broker.see(late), Ok(BrokerPhase::Starting));
    assert_eq!(broker.register(ErrorCode::None), Ok((OWN, -1)));
}

#[test]
fn a_shutdown_that_was_not_asked_for_is_ended_by_a_new_incarnation() {
    let mut broker = Broker::running();
    broker.see(leaving(OWN)).unwrap();
    assert_eq!(broker.register(ErrorCode::None), Ok((next_incarnation(OWN), EPOCH)));
}

#[test]
fn progress_is_reported_at_once_while_another_broker_shuts_down() {
    let Broker { membership, image, .. } = Broker::running();
    assert_eq!(membership.due_ms(&image, APPLIED + 1), INTERVAL_MS);
    let image = image_of(&[RegisterBrokerRecord { broker_id: NODE + 1, ..leaving(OTHER) }.into()]);
    assert_eq!(membership.due_ms(&image, APPLIED), INTERVAL_MS);
    assert!(membership.due_ms(&image, APPLIED + 1) < 100);
}

#[test]
fn a_shutdown_ends_when_it_is_granted_and_the_metadata_shows_it() {
    let mut broker = Broker::running();
    broker.membership.shut_down();
    assert!(!broker.membership.may_stop(&image_of(&[fenced().into()])));
    broker.heartbeat(BrokerHeartbeatResponse::default());
    let granted = BrokerHeartbeatResponse { should_shut_down: true, ..Default::default() };
    assert!(broker.heartbeat(granted).want_shut_down);
    assert!(!broker.membership.may_stop(&broker.image));
    assert!(broker.membership.may_stop(&image_of(&[fenced().into()])));
}

#[test]
fn a_shutdown_pauses_for_clients_after_its_first_heartbeat_and_again_after_the_grant() {
    let mut broker = Broker::running();
    let due_ms = |broker: &Broker| broker.membership.due_ms(&broker.image, APPLIED);
    broker.membership.shut_down();
    assert!(due_ms(&broker) < 100);
    broker.heartbeat(BrokerHeartbeatResponse::default());
    assert!(due_ms(&broker) < 100, "without another broker, clients have nowhere to go");
    let other = RegisterBrokerRecord { broker_id: NODE + 1, ..unfenced(OTHER) };
    broker.image = image_of(&[unfenced(OWN).into(), other.into()]);
    assert_eq!(due_ms(&broker), INTERVAL_MS);
    broker.heartbeat(BrokerHeartbeatResponse::default());
    assert!(due_ms(&broker) < 100);
    broker.heartbeat(BrokerHeartbeatResponse { should_shut_down: true, ..Default::default() });
    assert_eq!(due_ms(&broker), INTERVAL_MS);
}

#[test]
fn a_directory_of_another_generation_is_noticed() {
    let unvouched = |last: RegisterBrokerRecord| {
        let broker = Broker::restarted(&[last.into()]);
        broker.membership.unvouched_epoch(&broker.image)
    };
    assert_eq!(unvouched(unfenced(OTHER)), Some(EPOCH));
    let known = RegisterBrokerRecord { broker_epoch: PREVIOUS_EPOCH, ..unfenced(PREDECESSOR) };
    assert_eq!(unvouched(known), None);
    assert_eq!(unvouched(unfenced(OWN)), None, "only the response to this registration was lost");
}
