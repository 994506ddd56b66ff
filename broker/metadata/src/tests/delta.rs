//! The contents of deltas, the order in which shards get them, and the image's indexes.

use std::sync::Arc;

use ringlog_wire::records::{
    ConfigRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

use super::*;
use crate::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::{DeltaQueue, MetadataDelta, MetadataPosition};

const A: Uuid = id(1);
const B: Uuid = id(2);
const NEW: Uuid = id(3);

fn topic(name: &str, topic_id: Uuid) -> MetadataRecord {
    MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id })
}

fn partition(topic_id: Uuid, partition_id: i32) -> MetadataRecord {
    MetadataRecord::Partition(PartitionRecord { topic_id, partition_id, ..Default::default() })
}

fn remove(topic_id: Uuid) -> MetadataRecord {
    MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id })
}

fn config(resource_type: i8, resource: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    let resource_name = resource.into();
    let name = name.into();
    let value = value.map(Into::into);
    MetadataRecord::Config(ConfigRecord { resource_type, resource_name, name, value })
}

fn retention(topic: &str, value: Option<&str>) -> MetadataRecord {
    config(RESOURCE_TOPIC, topic, "retention.ms", value)
}

fn append(fold: &mut ImageBuilder, records: &[MetadataRecord]) {
    for record in records {
        let at = MetadataPosition { offset: fold.staged().applied.offset + 1, epoch: 1 };
        fold.apply(record, at).expect("a valid record");
    }
}

fn commit(fold: &mut ImageBuilder, records: &[MetadataRecord]) -> MetadataDelta {
    append(fold, records);
    fold.take_delta().expect("a delta")
}

/// Topic `a` with two partitions and a config, and topic `b` with one partition.
fn two_topics() -> ImageBuilder {
    let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
    append(
        &mut fold,
        &[topic("a", A), retention("a", Some("1")), partition(A, 0), partition(A, 1)],
    );
    append(&mut fold, &[topic("b", B), partition(B, 0)]);
    fold.with_deltas()
}

fn summary(delta: &MetadataDelta) -> Vec<String> {
    let deleted = delta.deleted_topics().map(|topic| format!("deleted {}", topic.name));
    let changed =
        delta.changed_topics().map(|(topic, indexes)| format!("{} {indexes:?}", topic.name));
    deleted.chain(changed).collect()
}

#[test]
fn a_partition_change_lists_and_copies_that_partition_only() {
    let mut fold = two_topics();
    let change = PartitionChangeRecord { topic_id: A, partition_id: 1, ..Default::default() };
    let delta = commit(&mut fold, &[MetadataRecord::PartitionChange(change)]);
    assert_eq!(summary(&delta), ["a {1}"]);
    let is_shared = |index| {
        std::ptr::eq(delta.old.partition(A, index).unwrap(), delta.new.partition(A, index).unwrap())
    };
    assert!(is_shared(0) && !is_shared(1));
    assert_eq!(fold.take_delta(), None);
}

#[test]
fn a_config_change_lists_the_topics_that_it_affects() {
    let affected =
        |record| Vec::from_iter(commit(&mut two_topics(), &[record]).reconfigured_topics(1));
    let broker = |id, name| config(RESOURCE_BROKER, id, name, Some("2"));
    assert_eq!(affected(retention("a", Some("2"))), [A]);
    assert_eq!(affected(retention("a", None)), [A]);
    assert_eq!(affected(retention("b", Some("2"))), [B]);
    assert_eq!(affected(broker("1", "log.roll.ms")), [A, B]);
    assert_eq!(affected(broker("", "log.roll.ms")), [A, B]);
    assert_eq!(affected(broker("2", "log.roll.ms")), [], "another broker's");
    assert_eq!(affected(broker("1", "nobody.knows")), []);
}

#[test]
fn a_metadata_transaction_is_published_whole_or_not_at_all() {
    let mut fold = two_topics();
    let begin = MetadataRecord::BeginTransaction(Default::default());
    append(&mut fold, &[begin, remove(A), partition(B, 1), topic("c", NEW)]);
    assert_eq!(fold.take_delta(), None);
    let ended = commit(&mut fold.clone(), &[MetadataRecord::EndTransaction(Default::default())]);
    assert_eq!(summary(&ended), ["deleted a", "b {1}", "c {}"]);
    let aborted = commit(&mut fold, &[MetadataRecord::AbortTransaction(Default::default())]);
    assert_eq!(summary(&aborted), ["a {}", "b {}"]);
}

#[test]
fn indexes_follow_creation_and_deletion() {
    let mut fold = two_topics();
    let group = |value| config(RESOURCE_GROUP, "g", "consumer.session.timeout.ms", value);
    append(&mut fold, &[topic("x.y", NEW), partition(NEW, 0), partition(NEW, 0), group(Some("1"))]);
    append(&mut fold, &[retention("x.y", Some("1")), retention("x.y", Some(" 2"))]);
    let image = fold.staged();
    assert_eq!(image.partition_count(), 4);
    assert_eq!(image.indexes.configured_group_count, 1);
    assert_eq!(image.colliding_topic("x_y"), Some("x.y"));
    assert_eq!(image.colliding_topic("x_x"), None);
    assert_eq!(Vec::from_iter(image.topic_config_values("retention.ms")), ["1", "2"]);
    assert_eq!(image.topic_config_values("flush.ms").count(), 0);
    append(&mut fold, &[remove(NEW), group(None), group(None)]);
    assert_eq!(fold.staged().indexes, two_topics().staged().indexes);
}

#[test]
fn the_index_of_mirrors_follows_states_partitions_and_deletion() {
    let state = |topic, mirror: &str, phase: &str| {
        let value = format!(
            r#"{{"mirror":"{mirror}","phase":"{phase}","begun":0,"skips_lost":false,
                "complete_at":{{"time_ms":0,"delete_retention_ms":0}}}}"#
        );
        config(RESOURCE_TOPIC, topic, "ringlog.mirror", Some(&value))
    };
    let mut fold = two_topics();
    append(&mut fold, &[topic("c", NEW), partition(NEW, 0), state("c", "m", "copying")]);
    append(&mut fold, &[partition(NEW, 1), partition(NEW, 1), state("b", "other", "copying")]);
    let image = fold.staged();
    assert_eq!(Vec::from_iter(image.topics_of_mirror("m").map(|(topic, _)| topic)), ["c"]);
    assert_eq!(image.mirror_partition_count("m"), 2);
    assert_eq!(["a", "b", "c"].map(|topic| image.is_read_only(topic)), [false, true, true]);

    append(&mut fold, &[state("c", "m", "promoted"), state("b", "other", "of a later version")]);
    let image = fold.staged();
    assert_eq!(["m", "other"].map(|mirror| image.mirror_partition_count(mirror)), [2, 0]);
    assert_eq!(["b", "c"].map(|topic| image.is_read_only(topic)), [true, false]);

    append(&mut fold, &[remove(NEW), config(RESOURCE_TOPIC, "b", "ringlog.mirror", None)]);
    assert_eq!(fold.staged().indexes, two_topics().staged().indexes);
}

#[test]
fn every_shard_deletes_a_topic_before_any_creates_its_successor() {
    let mut fold = two_topics();
    let start = fold.staged().applied.offset;
    let mut deltas = DeltaQueue::new(2, start);
    let delta = commit(&mut fold, &[remove(A), topic("a", NEW), partition(NEW, 0)]);
    let deletion = deltas.publish(delta).expect("nothing is in flight");
    assert_eq!(summary(&deletion), ["deleted a"]);
    assert_eq!(deltas.shard_applied(), None);
    let creation = deltas.shard_applied().expect("both shards have deleted it");
    assert_eq!(summary(&creation), ["a {0}"]);
    assert!(Arc::ptr_eq(&deletion.new, &creation.old));
    assert_eq!(deltas.shard_applied(), None);
    assert_eq!(deltas.applied_offset(), start);
    assert_eq!(deltas.shard_applied(), None);
    assert_eq!(deltas.applied_offset(), fold.staged().applied.offset);
}

#[test]
fn the_queue_frees_the_old_image_and_not_a_shard() {
    let mut fold = two_topics();
    let mut deltas = DeltaQueue::new(2, fold.staged().applied.offset);
    let sent = deltas.publish(commit(&mut fold, &[remove(A)])).expect("nothing is in flight");
    let old = Arc::downgrade(&sent.old);
    drop(sent);
    for _shard in 0..2 {
        assert!(old.upgrade().is_some());
        assert_eq!(deltas.shard_applied(), None);
    }
    assert!(old.upgrade().is_none());
}

#[test]
fn the_queue_also_frees_an_image_that_a_request_has_kept_over_several_changes() {
    let mut fold = two_topics();
    let mut deltas = DeltaQueue::new(1, fold.staged().applied.offset);
    let mut change = |record| {
        let sent = deltas.publish(commit(&mut fold, &[record])).expect("nothing is in flight");
        let old = Arc::clone(&sent.old);
        drop(sent);
        assert_eq!(deltas.shard_applied(), None);
        old
    };
    let kept = change(remove(A));
    let unused = Arc::downgrade(&change(remove(B)));
    let old = Arc::downgrade(&kept);
    deltas.free_unused_images();
    assert!(unused.upgrade().is_none());

    drop(kept);
    assert!(old.upgrade().is_some(), "the request is not the last owner");
    deltas.free_unused_images();
    assert!(old.upgrade().is_none());
}

#[test]
fn the_backlog_of_a_stalled_shard_does_not_grow_with_the_number_of_changes() {
    let mut fold = two_topics();
    let mut deltas = DeltaQueue::new(1, fold.staged().applied.offset);
    assert!(deltas.publish(commit(&mut fold, &[remove(A)])).is_some());
    let mut publish = |record| assert_eq!(deltas.publish(commit(&mut fold, &[record])), None);
    publish(partition(B, 1));
    for number in 100..200 {
        let name = format!("short-lived-{number}");
        publish(topic(&name, id(number)));
        publish(retention(&name, Some("1")));
        publish(remove(id(number)));
    }
    publish(partition(B, 2));
    let backlog = deltas.shard_applied().expect("the backlog");
    assert_eq!(summary(&backlog), ["b {1, 2}"]);
    assert_eq!(backlog.keys.topics.len(), 1);
    assert!(backlog.changed_configs().is_empty());
}
