//! Tests of single decisions, and their shared fixture: one node with its clock and ids.

mod acls;
mod alter;
mod controller;
mod cost;
mod create;
mod delete;
mod golden;
mod grow;
mod quotas;
mod tokens;
mod upgrade;

use std::collections::BTreeMap;

use ringlog_metadata::bootstrap::NodeIdentity;
use ringlog_metadata::fold::ImageBuilder;
use ringlog_metadata::image::{Endpoint, MetadataImage};
use ringlog_metadata::{bootstrap, features};
use ringlog_wire::Uuid;
use ringlog_wire::api::broker_heartbeat::BrokerHeartbeatRequest;
use ringlog_wire::api::broker_registration::{BrokerRegistrationRequest, Feature};
use ringlog_wire::api::controller_registration::ControllerRegistrationRequest;
use ringlog_wire::batch::Batch;
use ringlog_wire::records::{ControlRecord, MetadataRecord};

use crate::decisions::{Batches, Controller, ControllerSettings};

/// The wall clock of every test.
pub const NOW_MS: i64 = 1_800_000_000_000;
/// The node's directory.
pub const DIRECTORY: Uuid = id(0xd1);

/// An id that Kafka does not reserve.
pub const fn id(number: u128) -> Uuid {
    Uuid((1u128 << 64 | number).to_be_bytes())
}

/// Returns a generator of consecutive ids that starts at `id(first)`.
pub fn ids(first: u128) -> impl FnMut() -> Uuid {
    let mut next = first;
    move || {
        next += 1;
        id(next - 1)
    }
}

pub fn node() -> NodeIdentity {
    let name = "CONTROLLER".into();
    let host = "127.0.0.1".into();
    NodeIdentity {
        id: 1,
        directory: DIRECTORY,
        incarnation: Uuid([0xb1; 16]),
        controller_incarnation: id(0xc1),
        controller_endpoint: Endpoint { name, host, port: 9093, security_protocol: 0 },
    }
}

pub fn settings() -> ControllerSettings {
    ControllerSettings {
        tokens: None,
        num_partitions: 3,
        replication_factor: 1,
        delete_topic_enable: true,
        statics: BTreeMap::new(),
    }
}

/// Starts a controller on `log`, and registers and unfences the broker of its process, which did
/// not stop cleanly. Also returns the batches that this has appended.
pub fn start(log: &[u8], epoch: i32) -> (Controller, Vec<u8>) {
    let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
    let mut out = Batches::new();
    fold.apply_batches(log).expect("the log folds");
    let incarnation = Uuid([0xb0 + epoch as u8; 16]);
    let mut controller =
        Controller::new(NodeIdentity { incarnation, ..node() }, settings(), fold, epoch);
    let quorum = [bootstrap::kraft_version(), bootstrap::voters(&[node().as_voter()])];
    for record in [bootstrap::leader_change(1, &[1], [1].into_iter())].into_iter().chain(quorum) {
        controller.append_control(NOW_MS, record, &mut out);
    }
    controller.prepare_log(NOW_MS, bootstrap::feature_levels().collect(), &mut out);
    controller.inherit_sessions(NOW_MS, None);
    let features = features::supported().into_iter().map(Feature::from);
    let own = ControllerRegistrationRequest {
        controller_id: 1,
        features: features.clone().collect(),
        ..Default::default()
    };
    controller.register_controller(NOW_MS, own, &mut out).unwrap();
    let registration = BrokerRegistrationRequest {
        broker_id: 1,
        cluster_id: "cluster".into(),
        incarnation_id: incarnation,
        features: features.collect(),
        log_dirs: vec![DIRECTORY],
        ..Default::default()
    };
    let broker_epoch = controller.register_broker(NOW_MS, registration, &mut out).unwrap();
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch,
        current_metadata_offset: broker_epoch,
        ..Default::default()
    };
    assert!(!controller.heartbeat(NOW_MS, &heartbeat, &mut out).unwrap().0.is_fenced);
    (controller, out.concat())
}

/// Like [`start`], on an empty log.
pub fn serving() -> (Controller, Vec<u8>) {
    start(&[], 1)
}

/// Runs a decision. Returns its result, and the [`dump`] of the records that it has written.
pub fn decide<R>(decision: impl FnOnce(&mut Batches) -> R) -> (R, Vec<String>) {
    let mut out = Batches::new();
    (decision(&mut out), dump(&out.concat()))
}

/// Formats each record as a line `offset version record`. A line with `|` separates batches.
pub fn dump(mut log: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    while !log.is_empty() {
        let (batch, rest) = Batch::parse(log).expect("a batch");
        batch.verify_crc().expect("its CRC is right");
        log = rest;
        let header = *batch.header();
        for record in batch.records().map(|record| record.expect("a record")) {
            let offset = header.base_offset + i64::from(record.offset_delta);
            let value = record.value.expect("a value");
            lines.push(if header.is_control() {
                let key = record.key.expect("a key");
                let record = ControlRecord::decode(key, value).expect("a control record");
                format!("{offset} control {:?}", record.key())
            } else {
                let (record, version) = MetadataRecord::decode_value(value).expect("known");
                format!("{offset} v{version} {}", brief(&record))
            });
        }
        lines.push(format!("| epoch {}", header.partition_leader_epoch));
    }
    lines
}

fn brief(record: &MetadataRecord) -> String {
    let debug = format!("{record:?}");
    let open = debug.find('(').expect("a variant has a record");
    match record {
        MetadataRecord::FeatureLevel(feature) => {
            format!("FeatureLevel {} {}", feature.name, feature.feature_level)
        }
        MetadataRecord::Config(config) => format!(
            "Config {}:{} {}={:?}",
            config.resource_type, config.resource_name, config.name, config.value
        ),
        MetadataRecord::Topic(topic) => format!("Topic {}", topic.name),
        MetadataRecord::Partition(partition) => format!(
            "Partition {} replicas {:?} leader {} epoch {}",
            partition.partition_id, partition.replicas, partition.leader, partition.leader_epoch
        ),
        MetadataRecord::PartitionChange(change) => format!(
            "PartitionChange {} leader {} isr {:?} elr {:?} {:?}",
            change.partition_id,
            change.leader,
            change.isr,
            change.eligible_leader_replicas,
            change.last_known_elr
        ),
        MetadataRecord::RegisterBroker(broker) => {
            format!("RegisterBroker epoch {} fenced {}", broker.broker_epoch, broker.fenced)
        }
        MetadataRecord::BrokerRegistrationChange(change) => format!(
            "BrokerRegistrationChange epoch {} fenced {} stopping {}",
            change.broker_epoch, change.fenced, change.in_controlled_shutdown
        ),
        MetadataRecord::ProducerIds(ids) => format!("ProducerIds {}", ids.next_producer_id),
        _ => ringlog_wire::text::prefix(&debug, open).to_string(),
    }
}
