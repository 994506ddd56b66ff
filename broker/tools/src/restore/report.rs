//! Tells the operator what a restore brings back, and what is lost.

use std::collections::BTreeSet;

use ringlog_metadata::internal_topics::{CoordinatorKind, OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ringlog_metadata::{TopicImage, TopicPartition};
use ringlog_partition::tier::backup::settings;
use ringlog_partition::tier::restore::{NewCluster, RemoteLog, is_restored};

use super::inventory::{BucketContents, FoundOffsets};
use crate::output::{numbers, or_dash};
use crate::{table, time};

/// `wall_ms` is the present time, in milliseconds since 1970.
pub(super) fn render(found: &BucketContents, new: &NewCluster, wall_ms: i64) -> String {
    let BucketContents { metadata, seed, offsets, .. } = found;
    let users: BTreeSet<_> = seed.security.scram_credentials().map(|it| &it.name).collect();
    let kept = || offsets.iter().filter(|it| has_place(found, it));
    let groups: BTreeSet<_> = kept().flat_map(|it| &it.entries).map(|it| &it.group).collect();
    let offsets_ms = kept().filter_map(|it| it.taken_ms).max();
    let mut out = format!(
        "Backup of the metadata of cluster {}: {}\n  topics {}, ACLs {}, users {}, quotas {}\n\
         Latest backup of committed offsets: {}\n  groups {}\nBrokers that get replicas: {}\n\n",
        metadata.cluster_id,
        moment(metadata.taken_ms, wall_ms),
        topics(found).count(),
        seed.acls.count(),
        users.len(),
        seed.quotas.records().count(),
        offsets_ms.map_or("none".into(), |taken_ms| moment(taken_ms, wall_ms)),
        groups.len(),
        numbers(&new.brokers),
    );
    if let Some(schemas) = &found.schemas {
        let taken = moment(schemas.head.taken_ms, wall_ms);
        out = format!("{}\nBackup of the schemas: {taken}\n\n", out.trim_end());
    }
    out += &table::render(&["TOPIC", "PARTITION", "START", "END", "LAST RECORD"], &rows(found));
    if !found.defaults.is_empty() {
        out += "\nThe new cluster gets these dynamic defaults, so that it keeps the restored \
                records. They override the nodes' own settings:\n";
        out.extend(found.defaults.iter().map(|(name, value)| format!("- {name}={value}\n")));
    }
    out += "\nWhat is lost:\n";
    let always = [
        "The records of each partition from its END on. New records get their offsets.",
        "Changes of the metadata, commits of offsets and schemas that came after their backups.",
        "The atomicity of the last transactions: they may be in some of their partitions only.",
        "The last deletions of records, if they had not reached the bucket. Those records return.",
    ];
    let lines = always.map(String::from).into_iter().chain(losses(found, new));
    let lines = lines.chain(avoidable_losses(found));
    out.extend(lines.map(|line| format!("- {line}\n")));
    out
}

/// A time, and how long ago it was.
fn moment(time_ms: i64, wall_ms: i64) -> String {
    let seconds = wall_ms.saturating_sub(time_ms).max(0) / 1000;
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (size, unit) = units.into_iter().find(|it| seconds >= 2 * it.0).unwrap_or((1, "s"));
    format!("{} ({} {unit} ago)", time::format(time_ms), seconds / size)
}

/// Whether the new cluster has the partition of `__consumer_offsets` that these offsets are from.
fn has_place(found: &BucketContents, offsets: &FoundOffsets) -> bool {
    let topic = found.seed.topic_named(OFFSETS_TOPIC);
    topic.is_some_and(|topic| topic.partitions.contains_key(&offsets.index))
}

/// The topics of the new cluster, without those of the coordinators.
fn topics(found: &BucketContents) -> impl Iterator<Item = &TopicImage> {
    found
        .seed
        .topics_by_name()
        .map(|it| &**it)
        .filter(|it| CoordinatorKind::of_topic(&it.name).is_none())
}

/// One row for each tiered partition.
fn rows(found: &BucketContents) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for topic in topics(found).filter(|it| is_restored(&found.seed, it.id)) {
        for &index in topic.partitions.keys() {
            let manifest = match found.remote_logs.get(&TopicPartition { topic: topic.id, index }) {
                Some(RemoteLog::Manifest(manifest)) => Some(manifest),
                Some(RemoteLog::Unreadable) | None => None,
            };
            let last_ms = manifest.and_then(|it| it.recent.last()).map(|it| it.max_timestamp);
            rows.push(vec![
                topic.name.to_string(),
                index.to_string(),
                or_dash(manifest.map(|it| it.log_start)),
                or_dash(manifest.map(|it| it.end_offset)),
                or_dash(last_ms.filter(|it| *it >= 0).map(time::format)),
            ]);
        }
    }
    rows
}

/// The losses that may come from a damaged bucket, and that the operator can then still prevent.
pub(super) fn avoidable_losses(found: &BucketContents) -> Vec<String> {
    let mut lines = Vec::new();
    if !found.absent.is_empty() {
        let named = found.absent.iter().filter_map(|TopicPartition { topic, index }| {
            Some(format!("{}-{index} ({topic}/{index}/)", found.old.topic(*topic)?.name))
        });
        lines.push(format!(
            "All records of these tiered partitions, which have nothing in the bucket and come \
             back empty: {}. Unless their topics were just created or deleted, put their folders \
             back and restore then.",
            Vec::from_iter(named).join(", ")
        ));
    }
    if let Some(first) = found.vanished.first() {
        lines.push(format!(
            "The records of objects that a manifest names, but that are missing or damaged ({} \
             found, such as {first}). They cannot be read until the objects are put back. \
             `ringlog log verify` lists them.",
            found.vanished.len()
        ));
    }
    if !found.beyond.is_empty() {
        lines.push(format!(
            "The records in these segments, which lie beyond the END in their manifest: {}. The \
             new cluster DELETES them when it starts. If the manifest is an old version, put the \
             latest one back and restore then. Otherwise copy the folders to keep them.",
            found.beyond.join(", ")
        ));
    }
    lines
}

/// The losses that not every restore has.
fn losses(found: &BucketContents, new: &NewCluster) -> Vec<String> {
    let BucketContents { old, seed, remote_logs, offsets, .. } = found;
    let mut lines = Vec::new();
    let mut list = |text: &str, names: BTreeSet<String>| {
        let names = Vec::from_iter(names).join(", ");
        lines.extend((!names.is_empty()).then(|| format!("{text}: {names}.")));
    };
    let has_backup = |topic: &TopicImage| &*topic.name == SCHEMAS_TOPIC && found.schemas.is_some();
    let untiered = topics(found).filter(|it| !is_restored(seed, it.id) && !has_backup(it));
    let text = "All records of the topics that are compacted or not tiered, which come back empty";
    list(text, untiered.map(|it| it.name.to_string()).collect());
    let unreadable = remote_logs.iter().filter(|(_, it)| **it == RemoteLog::Unreadable);
    let unreadable =
        unreadable.filter(|(topic_partition, _)| is_restored(seed, topic_partition.topic));
    let text = "The partitions in these folders stay offline until their missing or damaged \
                manifests are put back";
    list(
        text,
        unreadable
            .map(|(topic_partition, _)| {
                format!("{}/{}/", topic_partition.topic, topic_partition.index)
            })
            .collect(),
    );
    let has_records =
        |held: &RemoteLog| matches!(held, RemoteLog::Manifest(it) if it.log_start < it.end_offset);
    let left = remote_logs.iter().filter(|(topic_partition, it)| {
        has_records(it) && !is_restored(seed, topic_partition.topic)
    });
    let text = "The backup has no tiered topic for these folders, which stay in the bucket until \
                you delete them";
    list(text, left.map(|(topic_partition, _)| format!("{}/", topic_partition.topic)).collect());
    let is_cut = |it: &&TopicImage| {
        it.partitions.values().any(|it| it.replicas.len() > it.removing.len() + new.brokers.len())
    };
    let cut = old.topics_by_name().map(|it| &**it).filter(is_cut);
    let text = "Replicas of these topics, because the new cluster has too few brokers";
    list(text, cut.map(|it| it.name.to_string()).collect());
    let text = "These dynamic broker settings, because a backup holds no keys and no passwords. \
                The nodes' own settings apply until you set them again";
    list(text, settings::omitted(old).map(|it| it.escape_debug().to_string()).collect());
    let is_lost = |it: &&FoundOffsets| {
        if has_place(found, it) { it.taken_ms.is_none() } else { !it.entries.is_empty() }
    };
    let lost: Vec<i32> = offsets.iter().filter(is_lost).map(|it| it.index).collect();
    lines.extend((!lost.is_empty()).then(|| {
        format!(
            "The committed offsets in these partitions of {OFFSETS_TOPIC}, which the backups lack: \
             {}.",
            numbers(&lost)
        )
    }));
    lines.extend(old.topic_named(CoordinatorKind::Shares.topic()).map(|_| {
        "The progress of share groups. They start anew as share.auto.offset.reset says: with \
         latest, which is the default, they SKIP the restored records."
            .into()
    }));
    let lowered: usize = offsets.iter().map(|it| it.lowered).sum();
    lines.extend((lowered > 0).then(|| {
        format!("Committed offsets beyond the end of their partition move to that end ({lowered}).")
    }));
    lines
}
