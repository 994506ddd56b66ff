//! Snapshots: their bytes, and when they are taken and deleted.

use ringlog_wire::batch::Batch;
use ringlog_wire::records::*;

use super::{NOW_MS, id};
use crate::snapshot::SnapshotId;
use crate::snapshot_schedule::{SnapshotFile, SnapshotSchedule, SnapshotSettings};
use crate::{ImageBuilder, MetadataImage, MetadataPosition, snapshot};

/// The snapshot that Kafka 4.3.1 wrote for three topics that Ringlog had created.
const KAFKAS: &[u8] = include_bytes!("data/kafka-4.3.1.checkpoint");
const ID: SnapshotId = SnapshotId { end_offset: 4712, epoch: 2 };

fn kafkas_image() -> MetadataImage {
    snapshot::decode("cluster", ID, KAFKAS).expect("it decodes")
}

/// Returns the record values without the header, which contains a timestamp. They are sorted
/// because Kafka writes them in hash map order.
fn sorted_values(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    while let Ok((batch, rest)) = Batch::parse(bytes) {
        values.extend(batch.records().map(|record| record.unwrap().value.unwrap().to_vec()));
        bytes = rest;
    }
    values.remove(0);
    values.sort();
    values
}

#[test]
fn kafkas_snapshot_is_read_and_written_back_with_the_same_records() {
    let image = kafkas_image();
    assert_eq!((SnapshotId::of(&image), image.topics.len()), (ID, 3));
    for name in ["a", "b", "c"] {
        assert_eq!(image.topic_named(name).expect(name).partitions.len(), 3);
        assert_eq!(image.topic_config(name, "max.message.bytes"), Some("2000000"));
    }
    assert_eq!(sorted_values(&snapshot::encode(&image, NOW_MS)), sorted_values(KAFKAS));
}

#[test]
fn what_ringlog_does_not_serve_survives_a_snapshot_unless_it_was_removed() {
    let quota = |types: [&str; 2], key: &str, remove| {
        let entity =
            types.map(|it| EntityData { entity_type: it.into(), entity_name: None }).into();
        MetadataRecord::from(ClientQuotaRecord { entity, key: key.into(), value: 1.0, remove })
    };
    let one_of_each = |number: i8| -> [MetadataRecord; 4] {
        [
            quota(["client-id", "user"], &number.to_string(), false),
            AccessControlEntryRecord { id: id(number as u128), ..Default::default() }.into(),
            UserScramCredentialRecord { mechanism: number, ..Default::default() }.into(),
            DelegationTokenRecord { token_id: number.to_string(), ..Default::default() }.into(),
        ]
    };
    let removals = [
        quota(["user", "client-id"], "2", true),
        RemoveAccessControlEntryRecord { id: id(2) }.into(),
        RemoveUserScramCredentialRecord { mechanism: 2, ..Default::default() }.into(),
        RemoveDelegationTokenRecord { token_id: "2".into() }.into(),
    ];
    let mut fold = ImageBuilder::new(kafkas_image());
    for (offset, record) in
        (ID.end_offset..).zip([one_of_each(1), one_of_each(2), removals].concat())
    {
        fold.apply(&record, MetadataPosition { offset, epoch: 3 }).expect("it applies");
    }
    let image = fold.published();
    let quotas = image.quotas.records().map(MetadataRecord::from);
    let acls = image.acls.all().cloned().map(MetadataRecord::from);
    let records = quotas.chain(acls).chain(image.security.records());
    assert_eq!(records.collect::<Vec<_>>(), one_of_each(1));
    let bytes = snapshot::encode(image, NOW_MS);
    assert_eq!(snapshot::decode("cluster", SnapshotId::of(image), &bytes).as_ref(), Ok(image));
}

#[test]
fn a_snapshot_that_is_cut_or_damaged_is_refused() {
    for at in 1..KAFKAS.len() {
        assert!(snapshot::decode("cluster", ID, &KAFKAS[..at]).is_err(), "up to {at}");
        assert!(snapshot::decode("cluster", ID, &KAFKAS[at..]).is_err(), "from {at}");
    }
    let mut damaged = KAFKAS.to_vec();
    damaged[KAFKAS.len() / 2] ^= 1;
    assert!(snapshot::decode("cluster", ID, &damaged).is_err());
}

#[test]
fn only_finished_snapshots_have_an_id() {
    assert_eq!(SnapshotId::parse("00000000000000004712-0000000002.checkpoint"), Some(ID));
    for name in [&(ID.file_name() + ".part"), "4712-2.checkpoint", "leader-epoch-checkpoint"] {
        assert_eq!(SnapshotId::parse(name), None, "{name}");
    }
}

const SETTINGS: SnapshotSettings = SnapshotSettings {
    bytes_between: 100,
    interval_ms: 50,
    retention_bytes: 1000,
    retention_ms: 500,
};

fn file(end_offset: i64) -> SnapshotFile {
    SnapshotFile { id: SnapshotId { end_offset, epoch: 1 }, bytes: 100, written_ms: NOW_MS }
}

#[test]
fn a_snapshot_is_due_by_size_or_by_time_if_something_has_changed() {
    let mut schedule = SnapshotSchedule::new(SETTINGS, vec![file(0)]);
    schedule.appended(99);
    assert!(!schedule.begin(NOW_MS + 49, file(1).id));
    schedule.appended(1);
    assert!(schedule.begin(NOW_MS, file(2).id), "by size");
    assert!(!schedule.begin(NOW_MS + 50, file(2).id), "one at a time");
    schedule.ended(None);
    assert!(schedule.begin(NOW_MS, file(2).id), "again after a failure");
    schedule.ended(Some(file(2)));
    assert!(!schedule.begin(NOW_MS + 50, file(2).id), "nothing has changed");
    assert!(schedule.begin(NOW_MS + 50, file(3).id), "by time");
}

#[test]
fn old_snapshots_expire_by_size_or_by_time_but_the_newest_stays() {
    let mut schedule = SnapshotSchedule::new(SETTINGS, vec![file(0), file(10), file(20)]);
    assert_eq!(schedule.take_expired(NOW_MS + 500, 700), None);
    assert_eq!(schedule.take_expired(NOW_MS, 701), Some(file(0).id));
    assert_eq!(schedule.log_start_offset(), 10);
    assert_eq!(schedule.take_expired(NOW_MS + 501, 0), Some(file(10).id));
    assert_eq!(schedule.take_expired(NOW_MS + 501, 5000), None);
}
