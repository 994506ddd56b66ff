//! Registrations, sessions, fencing and controlled shutdown (`broker/KRAFT.md` C4 to C7, C9).

use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ringlog_wire::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ringlog_wire::records::{
    BrokerEndpoint, BrokerFeature, BrokerRegistrationChangeRecord, ProducerIdsRecord,
    RegisterBrokerRecord, RemoveTopicRecord,
};

use super::{CLUSTER_ID, Controller, VERSION_OF_DIRECTORIES};

/// `broker.session.timeout.ms` in runs with random faults. The longest faults outlast it.
pub const SESSION_TIMEOUT: Duration = Duration::from_millis(2500);

#[derive(Default)]
pub struct Registration {
    pub record: RegisterBrokerRecord,
    record_offset: i64,
    session_end: Duration,
    /// When the broker was last fenced.
    pub fenced_at: Duration,
    reported_offset: i64,
    /// The metadata offset that all active brokers must apply before this broker may shut down.
    shutdown_offset: Option<i64>,
    /// The offset of the last record that removed this broker as a partition's leader.
    pub(super) deposed_offset: i64,
    /// When the broker first reported that it had applied the record at `deposed_offset`.
    pub informed: Option<Duration>,
}

impl Registration {
    pub fn is_active(&self) -> bool {
        !self.record.fenced && !self.record.in_controlled_shutdown
    }
}

impl Controller {
    pub(super) fn broker(&mut self, id: i32) -> &mut Registration {
        self.brokers.get_mut(&id).expect("it is registered")
    }

    pub(super) fn check_epoch(&self, id: i32, epoch: i64) -> Result<(), ErrorCode> {
        let current = self.brokers.get(&id).filter(|it| it.record.broker_epoch == epoch);
        current.map(drop).ok_or(ErrorCode::StaleBrokerEpoch)
    }

    pub(super) fn register(
        &mut self,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, ErrorCode> {
        assert_eq!(request.cluster_id, CLUSTER_ID, "protocol: the cluster id");
        for (name, level) in self.features() {
            let range = request.features.iter().find(|it| it.name == name);
            range
                .filter(|it| (it.min_supported_version..=it.max_supported_version).contains(&level))
                .ok_or(ErrorCode::UnsupportedVersion)?;
        }
        let BrokerRegistrationRequest { broker_id, incarnation_id, .. } = request;
        let known = self.brokers.get(&broker_id);
        if known.is_none_or(|it| it.record.incarnation_id != incarnation_id) {
            if known.is_some_and(|it| sim::elapsed() < it.session_end) {
                return Err(ErrorCode::DuplicateBrokerRegistration);
            }
            let is_clean = self.check_epoch(broker_id, request.previous_broker_epoch).is_ok();
            let broker_epoch = self.next_offset();
            tracing::info!(broker_id, broker_epoch, is_clean, "registered");
            let record = RegisterBrokerRecord {
                broker_id,
                incarnation_id,
                broker_epoch,
                ..Default::default()
            };
            self.brokers.insert(broker_id, Registration { record, ..Default::default() });
            self.remove_from_isrs(broker_id, is_clean);
        }
        let endpoints = request.listeners.into_iter().map(|it| BrokerEndpoint {
            name: it.name,
            host: it.host,
            port: it.port,
            security_protocol: it.security_protocol,
        });
        let features = request.features.into_iter().map(|it| BrokerFeature {
            name: it.name,
            min_supported_version: it.min_supported_version,
            max_supported_version: it.max_supported_version,
        });
        let has_directories = self.metadata_version >= VERSION_OF_DIRECTORIES;
        let record = RegisterBrokerRecord {
            end_points: endpoints.collect(),
            features: features.collect(),
            rack: request.rack,
            log_dirs: if has_directories { request.log_dirs } else { Vec::new() },
            ..self.broker(broker_id).record.clone()
        };
        let broker_epoch = record.broker_epoch;
        self.broker(broker_id).record_offset = self.next_offset();
        self.broker(broker_id).record = record.clone();
        self.write(record);
        Ok(BrokerRegistrationResponse { broker_epoch, ..Default::default() })
    }

    /// The last metadata offset that all active brokers have reported as applied.
    pub fn offset_known_to_all(&self) -> i64 {
        let active = self.brokers.values().filter(|it| it.is_active());
        active.map(|it| it.reported_offset).min().unwrap_or(i64::MAX)
    }

    pub(super) fn heartbeat(
        &mut self,
        request: BrokerHeartbeatRequest,
    ) -> Result<BrokerHeartbeatResponse, ErrorCode> {
        let id = request.broker_id;
        let offset = request.current_metadata_offset;
        self.check_epoch(id, request.broker_epoch)?;
        assert!(
            offset < self.next_offset(),
            "protocol: broker {id} has applied uncommitted metadata"
        );
        let leads = self.partitions().any(|it| it.leader == id);
        let known_to_all = self.offset_known_to_all();
        let session_end = sim::elapsed() + self.session_timeout;
        let broker = self.broker(id);
        broker.session_end = session_end;
        broker.reported_offset = offset;
        if offset >= broker.deposed_offset {
            broker.informed.get_or_insert(sim::elapsed());
        }
        let is_caught_up = offset >= broker.record_offset;
        let mut should_shut_down = request.want_shut_down;
        if broker.record.fenced {
            if is_caught_up && !request.want_fence && !request.want_shut_down {
                self.set_fenced(id, false);
            }
        } else if let Some(shutdown_offset) = broker.shutdown_offset {
            should_shut_down = known_to_all >= shutdown_offset;
            if should_shut_down {
                self.set_fenced(id, true);
            }
        } else if request.want_shut_down && leads && !request.want_fence {
            broker.record.in_controlled_shutdown = true;
            should_shut_down = false;
            self.write(BrokerRegistrationChangeRecord {
                broker_id: id,
                broker_epoch: request.broker_epoch,
                in_controlled_shutdown: 1,
                ..Default::default()
            });
            self.remove_from_isrs(id, true);
            self.broker(id).shutdown_offset = Some(self.next_offset() - 1);
        } else if request.want_shut_down || request.want_fence {
            self.set_fenced(id, true);
        }
        let is_fenced = self.broker(id).record.fenced;
        Ok(BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced,
            should_shut_down,
            ..Default::default()
        })
    }

    fn set_fenced(&mut self, broker_id: i32, is_fenced: bool) {
        tracing::info!(broker_id, is_fenced);
        let broker = self.broker(broker_id);
        broker.record.fenced = is_fenced;
        broker.shutdown_offset = None;
        let broker_epoch = broker.record.broker_epoch;
        let fenced = if is_fenced { 1 } else { -1 };
        let record = BrokerRegistrationChangeRecord {
            broker_id,
            broker_epoch,
            fenced,
            ..Default::default()
        };
        if is_fenced {
            broker.fenced_at = sim::elapsed();
            self.remove_from_isrs(broker_id, true);
            self.write(record);
        } else {
            self.write(record);
            self.elect_where_leaderless();
        }
    }

    /// Fences one broker whose session has expired.
    pub(super) fn expire_session(&mut self) {
        let has_expired =
            |it: &&Registration| !it.record.fenced && it.session_end <= sim::elapsed();
        if let Some(broker) = self.brokers.values().find(has_expired) {
            self.set_fenced(broker.record.broker_id, true);
        }
    }

    /// Fails over to another controller, which knows only the state in the log. The old leader
    /// keeps serving for `span`. Its uncommitted records delete all topics, so that the test fails
    /// visibly if a broker applies them.
    pub fn fail_over(&mut self, span: Duration) {
        let tail: Vec<_> =
            self.topics.keys().map(|&topic_id| RemoveTopicRecord { topic_id }.into()).collect();
        self.quorum.fail_over(&tail, self.metadata_version, span);
        for broker in self.brokers.values_mut() {
            let session = if broker.record.fenced { Duration::ZERO } else { self.session_timeout };
            broker.session_end = sim::elapsed() + session;
            broker.reported_offset = -1;
            broker.shutdown_offset = None;
        }
    }

    pub(super) fn allocate_producer_ids(
        &mut self,
        request: AllocateProducerIdsRequest,
    ) -> Result<AllocateProducerIdsResponse, ErrorCode> {
        let AllocateProducerIdsRequest { broker_id, broker_epoch } = request;
        self.check_epoch(broker_id, broker_epoch)?;
        let producer_id_start = self.next_producer_id;
        let producer_id_len = 1000;
        self.next_producer_id += i64::from(producer_id_len);
        self.write(ProducerIdsRecord {
            broker_id,
            broker_epoch,
            next_producer_id: self.next_producer_id,
        });
        Ok(AllocateProducerIdsResponse { producer_id_start, producer_id_len, ..Default::default() })
    }
}
