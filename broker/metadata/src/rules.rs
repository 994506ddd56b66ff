//! A topic's effective settings, parsed once per metadata change so that the data path only
//! compares numbers.
//!
//! Values in the image were checked when they were set ([`topic_config::check`]). If an older or
//! foreign log holds a value that cannot be parsed, the default is used.

use ringlog_storage::cleaner::CleanerLimits;
use ringlog_storage::{
    CleanupPolicy, CompactionConfig, Durability, FlushPolicy, LogConfig, RetentionConfig,
    TieringConfig,
};
use ringlog_wire::batch::{Compression, TimestampType};

use crate::config_value::{is_true, trim};
use crate::defaults::BrokerDefaults;
use crate::image::{Configs, RESOURCE_TOPIC};
use crate::internal_topics::{CoordinatorKind, SCHEMAS_TOPIC};
use crate::topic_config::{ConfigSources, InheritedValues};
use crate::{broker_config, tiering, topic_config};

const FLUSH_MESSAGES: &str = "flush.messages";

/// Whether a produced batch is recompressed before it is stored (`compression.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecompressionMode {
    /// `producer`: the batch is stored as it was sent.
    Never,
    /// The batch is stored with this codec. A batch with another codec is recompressed at this
    /// level.
    To(Compression, i32),
}

/// How thoroughly a compressed batch is validated before it is appended (`ringlog.validation`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchValidation {
    /// Check every record, as Kafka does.
    Records,
    /// Check only the header and the CRC. This is for producers that are trusted to send valid
    /// batches.
    Header,
}

/// The default of `max.decompressed.message.bytes`, which is the size of Java's largest array.
const INFLATED_RECORD_BYTES_DEFAULT: i64 = 2_147_483_639;

/// The rules for a partition's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicRules {
    /// `max.message.bytes`: the maximum size in bytes of a batch as the producer sent it.
    pub message_bytes_max: usize,
    /// `max.decompressed.message.bytes`: the maximum size in bytes of a record in a compressed
    /// batch, after its decompression.
    pub inflated_record_bytes_max: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a record's time may lie in the past.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a record's time may lie in the future.
    pub timestamp_after_max_ms: i64,
    /// `compression.type` and its level.
    pub recompress: RecompressionMode,
    /// `cleanup.policy` contains `compact`: every record needs a key.
    pub compacted: bool,
    /// `ringlog.validation`.
    pub validation: BatchValidation,
    /// The broker's `transaction.partition.verification.enable`: a transaction's coordinator is
    /// asked before its first batch is appended.
    pub verifies_transactions: bool,
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// Whether a produced batch may name the offset at which the log has to end.
    pub takes_conditions: bool,
    /// Whether the topic is a mirror's copy, to which only its source's batches are appended.
    pub is_read_only: bool,
    /// Only producer ids below this one may occur in another cluster's batches too. It is 0 unless
    /// this cluster has had a mirror.
    pub producer_id_floor: i64,
}

impl Default for TopicRules {
    /// No limits; used for internal logs.
    fn default() -> TopicRules {
        TopicRules {
            message_bytes_max: usize::MAX,
            inflated_record_bytes_max: usize::MAX,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: i64::MAX,
            recompress: RecompressionMode::Never,
            compacted: false,
            validation: BatchValidation::Records,
            verifies_transactions: true,
            min_isr: 1,
            takes_conditions: false,
            is_read_only: false,
            producer_id_floor: 0,
        }
    }
}

/// One topic's effective settings.
struct TopicConfigValues<'a> {
    sources: ConfigSources<'a>,
    topic: &'a str,
    own: Option<&'a Configs>,
    inherited: InheritedValues<'a>,
}

impl<'a> TopicConfigValues<'a> {
    fn new(sources: ConfigSources<'a>, topic: &'a str) -> TopicConfigValues<'a> {
        let own = sources.image.configs_of(RESOURCE_TOPIC, topic).map(|own| &**own);
        TopicConfigValues { sources, topic, own, inherited: sources.inherited() }
    }

    fn text(&self, name: &str) -> String {
        let setting = topic_config::find(name).expect("named in this file");
        trim(&self.inherited.effective(self.own, setting).0).to_string()
    }

    fn number(&self, name: &str) -> i64 {
        let default = || topic_config::find(name).and_then(|s| s.default.parse().ok());
        self.text(name).parse().ok().or_else(default).unwrap_or(0)
    }

    fn recompress(&self) -> RecompressionMode {
        let level = |name: &str| i32::try_from(self.number(name)).unwrap_or(0);
        match self.text("compression.type").as_str() {
            "uncompressed" => RecompressionMode::To(Compression::None, 0),
            "gzip" => RecompressionMode::To(Compression::Gzip, level("compression.gzip.level")),
            "snappy" => RecompressionMode::To(Compression::Snappy, 0),
            "lz4" => RecompressionMode::To(Compression::Lz4, level("compression.lz4.level")),
            "zstd" => RecompressionMode::To(Compression::Zstd, level("compression.zstd.level")),
            _ => RecompressionMode::Never,
        }
    }

    /// Retention never applies to a coordinator's log, whatever its topic says, because it would
    /// lose state. A share coordinator prunes its log itself, and the others are compacted.
    fn cleanup(&self) -> CleanupPolicy {
        if let Some(kind) = CoordinatorKind::of_topic(self.topic) {
            return CleanupPolicy { delete: false, compact: kind != CoordinatorKind::Shares };
        }
        let policy = self.text("cleanup.policy");
        let has = |word: &str| policy.split(',').any(|part| trim(part) == word);
        CleanupPolicy { delete: has("delete"), compact: has("compact") }
    }

    /// Reads a limit. A negative value or `i64::MAX` means no limit, and gives `None`.
    fn limit(&self, name: &str) -> Option<i64> {
        Some(self.number(name)).filter(|limit| (0..i64::MAX).contains(limit))
    }

    /// A coordinator reads its log only from the disk, so that log is never tiered.
    fn tiering(&self) -> Option<TieringConfig> {
        // A broker's default may exceed the topic's total limit. The value -2 stands for that
        // limit.
        let local = |name, total| self.limit(name).into_iter().chain(self.limit(total)).min();
        let is_tiered = tiering::is_enabled(self.sources.image, self.topic);
        (is_tiered && CoordinatorKind::of_topic(self.topic).is_none()).then(|| TieringConfig {
            local_ms: local("local.retention.ms", "retention.ms"),
            local_bytes: local("local.retention.bytes", "retention.bytes").map(|it| it as u64),
            is_paused: is_true(&self.text("remote.log.copy.disable")),
        })
    }

    /// The durability that the topic requests, through Ringlog's setting or Kafka's
    /// `flush.messages=1`.
    fn own_durability(&self) -> Durability {
        match self.number(FLUSH_MESSAGES) {
            1 => Durability::Synced,
            _ => durability_of(&self.text(topic_config::DURABILITY)),
        }
    }

    /// The effective durability. A coordinator's log is as durable as the most durable topic,
    /// because losing a commit would lose the data that it acknowledged.
    fn durability(&self) -> Durability {
        // The id of a lost schema would be given to another schema. This is not left to the topic's
        // `flush.messages`, because that would make the coordinators flush every commit too.
        if self.topic == SCHEMAS_TOPIC {
            return Durability::Synced;
        }
        let own = self.own_durability();
        if CoordinatorKind::of_topic(self.topic).is_none() {
            return own;
        }
        let default = TopicConfigValues { own: None, ..*self }.own_durability();
        let own = own.max(default);
        let image = self.sources.image;
        let asks_for_flushes = |value: &str| value.parse().is_ok_and(|count: i64| count == 1);
        if image.topic_config_values(FLUSH_MESSAGES).any(asks_for_flushes) {
            return Durability::Synced;
        }
        let set = image.topic_config_values(topic_config::DURABILITY).map(durability_of);
        set.fold(own, Durability::max)
    }
}

/// The effective durability of `topic`. That of a coordinator's log depends on all other topics.
pub fn durability(sources: ConfigSources<'_>, topic: &str) -> Durability {
    TopicConfigValues::new(sources, topic).durability()
}

fn durability_of(value: &str) -> Durability {
    match value {
        "synced" => Durability::Synced,
        _ => Durability::Written,
    }
}

impl TopicRules {
    /// The rules of `topic`.
    pub fn of(sources: ConfigSources<'_>, topic: &str) -> TopicRules {
        let values = TopicConfigValues::new(sources, topic);
        let inflated_record_bytes_max = values.number("max.decompressed.message.bytes");
        // A limit that somebody has chosen must hold, and only decompression can enforce it.
        let limits_records = inflated_record_bytes_max < INFLATED_RECORD_BYTES_DEFAULT;
        TopicRules {
            message_bytes_max: usize::try_from(values.number("max.message.bytes")).unwrap_or(0),
            inflated_record_bytes_max: usize::try_from(inflated_record_bytes_max).unwrap_or(0),
            timestamp_type: match values.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: values.number("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: values.number("message.timestamp.after.max.ms"),
            recompress: values.recompress(),
            compacted: values.cleanup().compact,
            validation: match values.text(topic_config::VALIDATION).as_str() {
                "header" if !limits_records => BatchValidation::Header,
                _ => BatchValidation::Records,
            },
            min_isr: values.number(topic_config::MIN_INSYNC_REPLICAS).max(1) as usize,
            takes_conditions: topic == SCHEMAS_TOPIC,
            is_read_only: sources.image.is_read_only(topic),
            producer_id_floor: sources.image.producer_id_floor(),
            verifies_transactions: sources
                .broker_value("transaction.partition.verification.enable")
                .is_none_or(|value| trim(value).eq_ignore_ascii_case("true")),
        }
    }
}

/// The settings of a log of `topic`.
pub fn log_config(sources: ConfigSources<'_>, defaults: &BrokerDefaults, topic: &str) -> LogConfig {
    let values = TopicConfigValues::new(sources, topic);
    let at_least = |name: &str, low: i64| values.number(name).max(low) as u64;
    let internal = topic_config::INTERNAL_SEGMENT_BYTES.name;
    let segment_setting =
        sources.image.topic_config(topic, internal).map_or("segment.bytes", |_| internal);
    // A mirror's copy deletes what its source has deleted, and nothing else.
    let is_copy = sources.image.is_read_only(topic);
    let retention = |name: &str| values.limit(name).filter(|_| !is_copy);
    LogConfig {
        segment_bytes: at_least(segment_setting, 4096),
        segment_index_bytes: at_least("segment.index.bytes", 64),
        segment_ms: values.number("segment.ms"),
        index_interval_bytes: at_least("index.interval.bytes", 0),
        durability: values.durability(),
        cleanup: values.cleanup(),
        segment_jitter_ms: values.number("segment.jitter.ms"),
        retention: RetentionConfig {
            ms: retention("retention.ms"),
            bytes: retention("retention.bytes").map(|bytes| bytes as u64),
            file_delete_delay_ms: values.number("file.delete.delay.ms"),
        },
        tiering: values.tiering(),
        compaction: CompactionConfig {
            dirty_ratio_min: double(&values.text("min.cleanable.dirty.ratio"))
                .unwrap_or(CompactionConfig::default().dirty_ratio_min),
            lag_ms_min: values.number("min.compaction.lag.ms"),
            lag_ms_max: values.number("max.compaction.lag.ms"),
            delete_retention_ms: values.number("delete.retention.ms"),
        },
        flush: FlushPolicy {
            messages: values.limit(FLUSH_MESSAGES).filter(|count| *count > 1),
            ms: values.limit("flush.ms"),
        },
        producer_expiration_ms: sources
            .broker_value("producer.id.expiration.ms")
            .and_then(|value| trim(value).parse().ok())
            .unwrap_or(defaults.producer_id_expiration_ms),
        ..LogConfig::default()
    }
}

/// A number as Java reads it, which allows a suffix for its type.
fn double(text: &str) -> Option<f64> {
    trim(text).trim_end_matches(['d', 'D', 'f', 'F']).parse().ok()
}

/// One shard's part of the broker's `log.cleaner.*` settings. A shard is what a cleaner thread is
/// in Kafka.
#[derive(Clone, Copy, Debug)]
pub struct CleanerSettings {
    /// `log.cleaner.enable`.
    pub is_enabled: bool,
    /// `log.cleaner.backoff.ms`: the pause when no log needs cleaning.
    pub backoff_ms: i64,
    /// `log.cleaner.io.max.bytes.per.second`, read and written together; at least 1.
    pub bytes_per_second: f64,
    /// The memory limits of one round of compaction.
    pub limits: CleanerLimits,
}

impl CleanerSettings {
    /// The settings of one shard, when `shards` shards share the cleaner's bandwidth and memory.
    pub fn of(sources: ConfigSources<'_>, shards: usize) -> CleanerSettings {
        let number = |name: &str| {
            let default = || double(broker_config::find(name)?.default?);
            sources.broker_value(name).and_then(double).or_else(default).expect("it has a default")
        };
        let share = |name| number(name) / shards as f64;
        let enable = sources.broker_value("log.cleaner.enable");
        CleanerSettings {
            is_enabled: enable.is_none_or(|value| trim(value).eq_ignore_ascii_case("true")),
            backoff_ms: number("log.cleaner.backoff.ms") as i64,
            bytes_per_second: share("log.cleaner.io.max.bytes.per.second").max(1.0),
            limits: CleanerLimits {
                map_bytes: share("log.cleaner.dedupe.buffer.size") as usize,
                load_factor: number("log.cleaner.io.buffer.load.factor"),
                // Smaller steps would write every block alone, and larger ones delay other disk
                // work.
                step_bytes: (number("log.cleaner.io.buffer.size") as usize).clamp(4096, 4 << 20),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::MetadataImage;

    fn image(settings: &[(&str, &str, &str)]) -> MetadataImage {
        let mut image = MetadataImage::new("cluster");
        for (topic, name, value) in settings {
            image.set_config(RESOURCE_TOPIC, topic, name, Some(value));
        }
        image
    }

    fn config_of(image: &MetadataImage, topic: &str) -> LogConfig {
        let sources = ConfigSources { image, statics: &BTreeMap::new(), node_id: 1 };
        log_config(sources, &BrokerDefaults::default(), topic)
    }

    #[test]
    fn a_coordinators_log_is_compacted_whatever_its_topic_says() {
        let image = image(&[(CoordinatorKind::Groups.topic(), "cleanup.policy", "delete")]);
        for kind in [CoordinatorKind::Groups, CoordinatorKind::Transactions] {
            let cleanup = config_of(&image, kind.topic()).cleanup;
            assert_eq!(cleanup, CleanupPolicy { delete: false, compact: true }, "{kind:?}");
        }
    }

    #[test]
    fn neither_retention_nor_compaction_touches_the_share_coordinators_log() {
        let topic = CoordinatorKind::Shares.topic();
        let image = image(&[(topic, "cleanup.policy", "delete,compact")]);
        let nothing = CleanupPolicy { delete: false, compact: false };
        assert_eq!(config_of(&image, topic).cleanup, nothing);
    }

    #[test]
    fn a_log_may_have_gaps_where_it_is_compacted() {
        let image = image(&[("both", "cleanup.policy", "delete, compact")]);
        assert!(
            config_of(&image, "both").cleanup.compact
                && !config_of(&image, "other").cleanup.compact
        );
    }

    #[test]
    fn kafkas_way_to_ask_for_flushes_is_heard() {
        let image = image(&[("careful", "flush.messages", "1")]);
        assert_eq!(config_of(&image, "careful").durability, Durability::Synced);
        assert_eq!(config_of(&image, "__consumer_offsets").durability, Durability::Synced);
        assert_eq!(config_of(&image, "other").durability, Durability::Written);
    }

    #[test]
    fn schemas_are_flushed_without_slowing_commits_down() {
        let image = image(&[(SCHEMAS_TOPIC, "cleanup.policy", "compact")]);
        assert_eq!(config_of(&image, SCHEMAS_TOPIC).durability, Durability::Synced);
        assert_eq!(config_of(&image, "__consumer_offsets").durability, Durability::Written);
    }

    #[test]
    fn commits_are_as_durable_as_what_they_commit() {
        let durability = topic_config::DURABILITY;
        let image = image(&[
            ("careful", durability, "synced"),
            ("careless", durability, "memory"),
            ("__consumer_offsets", durability, "memory"),
        ]);
        let of = |topic| config_of(&image, topic).durability;
        assert_eq!(of("careful"), Durability::Synced);
        assert_eq!(of("careless"), Durability::Written, "in place of the retired level");
        assert_eq!(of("other"), Durability::Written);
        let coordinators = ["__transaction_state", "__consumer_offsets"];
        assert_eq!(coordinators.map(of), [Durability::Synced; 2]);
        let image = self::image(&[("__consumer_offsets", durability, "memory")]);
        let of = |topic| config_of(&image, topic).durability;
        assert_eq!(coordinators.map(of), [Durability::Written; 2], "as the others");
    }
}
