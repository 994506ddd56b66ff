//! Replays the metadata log of a real Apache Kafka 4.3.1. That node was formatted `--standalone`,
//! got three topics of which one was deleted, and was restarted. It then got a fourth topic and an
//! idempotent producer, and was killed, started and stopped.

use ringlog_metadata::MetadataPosition;

use super::*;

const LOG: &[u8] = include_bytes!("kafka-4.3.1.log");

#[test]
fn a_log_of_kafka_4_3_1_folds() {
    let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
    fold.apply_batches(LOG).expect("the log folds");
    assert!(!fold.in_transaction());
    let image = fold.published();
    assert_eq!(image.applied, MetadataPosition { offset: 126, epoch: 3 });
    let topics: Vec<(&str, usize)> =
        image.topics_by_name().map(|topic| (&*topic.name, topic.partitions.len())).collect();
    assert_eq!(topics, [("conf", 2), ("first", 3), ("third", 1)]);
    assert_eq!(image.topic_config("conf", "retention.ms"), Some("60000"));
    assert_eq!(image.cluster_config("min.insync.replicas"), Some("1"));
    assert_eq!(image.features.get("share.version"), Some(&1));
    assert_eq!((image.metadata_version(), image.features.len()), (Some(30), 6));
    assert_eq!(image.next_producer_id, 1000);
    let broker = &image.brokers[&1];
    assert_eq!((broker.epoch, broker.fenced, broker.in_controlled_shutdown), (99, true, true));
    assert_eq!((image.quorum.kraft_version, image.quorum.leader), (Some(1), Some(1)));
    // The leader changed five times: at the stop, start, kill, start and stop. Topic `third` was
    // created after the first start, so its leader changed three times.
    let first = image.topic_named("first").expect("there");
    let partition = &first.partitions[&2];
    assert_eq!((partition.leader, partition.leader_epoch, partition.partition_epoch), (-1, 5, 6));
    assert_eq!((&partition.elr[..], &partition.last_known_elr[..]), (&[1][..], &[1][..]));
    assert_eq!(partition.leader_recovery_state, 1);
    let third = &image.topic_named("third").expect("there").partitions[&0];
    assert_eq!((third.leader_epoch, third.partition_epoch), (3, 4));
}

/// Every record that Kafka wrote is decoded, and must encode to the same bytes again.
#[test]
fn records_are_written_as_kafka_writes_them() {
    let mut log = LOG;
    let mut records = 0;
    while !log.is_empty() {
        let (batch, rest) = Batch::parse(log).expect("a batch");
        log = rest;
        batch.verify_crc().expect("its CRC is right");
        for record in batch.records().map(|record| record.expect("a record")) {
            let value = record.value.expect("a value");
            let mut again = Vec::new();
            if batch.header().is_control() {
                let key = record.key.expect("a key");
                let control = ControlRecord::decode(key, value).expect("known");
                assert_eq!(control.key().encode(), key);
                control.encode_value(&mut again);
            } else {
                let (record, version) = MetadataRecord::decode_value(value).expect("known");
                assert_eq!(version, ringlog_metadata::batches::version_of(&record, 30));
                record.encode_value(version, &mut again);
            }
            assert_eq!(again, value);
            records += 1;
        }
    }
    assert_eq!(records, 127);
}

/// Ringlog's controller can continue a metadata log that Kafka wrote.
#[test]
fn a_controller_starts_on_kafkas_log() {
    let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
    fold.apply_batches(LOG).expect("the log folds");
    let mut controller = Controller::new(node(), settings(), fold, 4);
    let mut out = Batches::new();
    controller.prepare_log(NOW_MS, bootstrap::feature_levels().collect(), &mut out);
    assert_eq!(controller.producer_ids(NOW_MS, 1, 99, &mut out), Ok(1000..2000));
    assert_eq!(dump(&out.concat()), ["127 v0 ProducerIds 2000", "| epoch 4"]);
}
