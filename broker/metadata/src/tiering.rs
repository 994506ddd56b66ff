//! Recognises the partitions that have segments in a remote store which this broker cannot read:
//! in that of Apache Kafka's tiered storage (KIP-405), or in a bucket that it was not given.
//!
//! If the broker opened such a replica, it would take the first local
//! segment for the start of the log. Once it had led, the other replicas would adopt that start,
//! and the next Apache leader would delete the remote segments. So the replica stays closed.

use std::collections::BTreeMap;

use ringlog_storage::epochs::EpochCache;

use crate::config_value::is_true;
use crate::image::MetadataImage;
use crate::internal_topics::CoordinatorKind;
use crate::{InvalidSetting, features};

/// The broker setting with which a controller lets topics be tiered.
pub const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
/// The value of a `local.retention.*` setting that stands for the topic's `retention.*` setting.
pub const AS_TOTAL: i64 = -2;
/// The topic in which Apache Kafka records its remote segments.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";
/// How the names of the settings of Kafka's plugin for tiered storage begin by default.
pub const PLUGIN_PREFIX: &str = "rsm.config.";

/// Whether a setting makes the plugin whose settings have this `prefix` encrypt its objects, or
/// ask the store to do so.
pub fn is_for_encryption(prefix: &str, name: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| {
        rest.ends_with("encryption.enabled") || rest.split('.').any(|it| it == "sse" || it == "kms")
    })
}

/// Whether the topic has tiered storage switched on. That includes a topic whose uploads are
/// paused with `remote.log.copy.disable`.
pub fn is_enabled(image: &MetadataImage, topic: &str) -> bool {
    image.topic_config(topic, "remote.storage.enable").is_some_and(is_true)
}

/// Whether [`is_enabled`] or [`is_given_up`] can hold for any topic. This reads an index, and not
/// the topics.
pub fn is_configured(image: &MetadataImage) -> bool {
    let settings = ["remote.storage.enable", "remote.log.delete.on.disable"];
    settings.iter().any(|setting| image.topic_config_values(setting).any(is_true))
}

/// Checks that the topic's tiering may become what the settings `next` say.
///
/// # Errors
/// A message for the user.
pub fn check_switch(
    image: &MetadataImage,
    topic: &str,
    next: &BTreeMap<&str, &str>,
) -> Result<(), InvalidSetting> {
    let is_set = |name: &str| next.get(name).is_some_and(|value| is_true(value));
    match (is_enabled(image, topic), is_set("remote.storage.enable")) {
        (_, true) if CoordinatorKind::of_topic(topic).is_some() => Err(InvalidSetting(format!(
            "The topic {topic} cannot use tiered storage, because a coordinator reads it from the \
             disk."
        ))),
        (true, false) if !is_set("remote.log.delete.on.disable") => Err(InvalidSetting(
            "It is invalid to disable remote storage without deleting remote data. If you want \
                 to keep the remote data and turn to read only, please set \
                 `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable \
                 remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`."
                .into(),
        )),
        (false, true) => {
            let partitions =
                image.topic_named(topic).into_iter().flat_map(|it| it.partitions.values());
            check_brokers(image, partitions.flat_map(|it| &it.replicas))
        }
        _ => Ok(()),
    }
}

/// Checks that none of these brokers would [withhold](is_withheld) a replica of a tiered topic.
///
/// # Errors
/// A message for the user.
pub fn check_brokers<'a>(
    image: &MetadataImage,
    ids: impl Iterator<Item = &'a i32>,
) -> Result<(), InvalidSetting> {
    let has_apache_tiering = image.topic_named(REMOTE_LOG_METADATA).is_some();
    for broker in ids.filter_map(|id| image.brokers.get(id)) {
        let is_ringlog = features::has_log_ends(&broker.features);
        let why = if is_ringlog && has_apache_tiering {
            "it runs Ringlog, and the cluster has Apache Kafka's tiered storage"
        } else if features::has_no_bucket(&broker.features) {
            "it was started without --remote-storage"
        } else {
            continue;
        };
        return Err(InvalidSetting(format!(
            "Broker {} cannot have a replica of a tiered topic: {why}.",
            broker.id
        )));
    }
    Ok(())
}

/// Whether this broker's replicas of the topic stay closed. `has_bucket` says whether the broker
/// has `--remote-storage`. The two kinds of tiering never mix in one cluster.
pub fn is_withheld(image: &MetadataImage, topic: &str, has_bucket: bool) -> bool {
    is_enabled(image, topic) && (!has_bucket || image.topic_named(REMOTE_LOG_METADATA).is_some())
}

/// Whether the operator has switched tiered storage off and has asked Kafka to delete the remote
/// segments. The log then starts with its first local segment on an Apache broker too.
pub fn is_given_up(image: &MetadataImage, topic: &str) -> bool {
    let deletes = image.topic_config(topic, "remote.log.delete.on.disable");
    !is_enabled(image, topic) && deletes.is_some_and(is_true)
}

/// Whether the topic may have remote segments from an earlier time. Before Kafka 3.9, an operator
/// could switch tiered storage off and keep them. [`starts_remotely`] decides for each replica.
pub fn may_have_remains(image: &MetadataImage, topic: &str) -> bool {
    image.topic_named(REMOTE_LOG_METADATA).is_some() && !is_given_up(image, topic)
}

/// Whether a replica's log starts before its first local segment, which has the base offset
/// `first_segment`. `epochs` is the content of its `leader-epoch-checkpoint`, from which brokers
/// remove everything below the start of the log.
pub fn starts_remotely(epochs: &[u8], first_segment: i64) -> bool {
    let first_epoch = EpochCache::parse(epochs).ok().and_then(|it| it.entries().first().copied());
    first_epoch.is_some_and(|epoch| epoch.start_offset < first_segment)
}
