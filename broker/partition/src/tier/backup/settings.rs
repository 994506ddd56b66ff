//! The broker settings in a backup of the metadata, and what a restore makes of them.
//!
//! The metadata log lacks the static settings, by which the lost cluster may have kept records for
//! years. So the backup has *notes* about them. It leaves out the secrets among the dynamic
//! settings, and notes their names. The notes are the settings of broker -1, which no node reads.
//!
//! Invariant: a restored cluster keeps records for at least as long as the lost one, whichever
//! static settings its nodes are started with.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::config_value::{ConfigType, list_items, trim};
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{MetadataImage, broker_config, tiering, topic_config};

type Settings = BTreeMap<String, String>;

/// The broker id under which a backup has its notes.
const NOTES: &str = "-1";
/// How the name of a note about an omitted setting begins.
const OMITTED: &str = "omitted.";

const TIME: &str = "log.retention.ms";
const BYTES: &str = "log.retention.bytes";
const POLICY: &str = "log.cleanup.policy";
const OFFSETS: &str = "offsets.retention.minutes";

/// The value of one of the four settings above, in the unit of `name`.
fn value(sources: ConfigSources<'_>, name: &str) -> String {
    if let Some(setting) = topic_config::with_broker_name(name) {
        return sources.effective(None, setting).value;
    }
    let default = || broker_config::find(name)?.default;
    sources.broker_value(name).or_else(default).expect("the setting has a default").into()
}

/// Orders the values of a setting by how much they keep.
fn amount(name: &str, value: &str) -> i64 {
    match name {
        POLICY => i64::from(list_items(value).iter().all(|it| it != "delete")),
        _ => trim(value).parse().ok().filter(|it| *it >= 0).unwrap_or(i64::MAX),
    }
}

/// The value that keeps the most. Among equals it is the first one.
fn longest(name: &str, first: String, others: impl Iterator<Item = String>) -> String {
    others.fold(first, |best, it| if amount(name, &it) > amount(name, &best) { it } else { best })
}

fn is_set(sources: ConfigSources<'_>, name: &str) -> bool {
    broker_config::synonyms_of(name).iter().any(|name| sources.broker_value(name).is_some())
}

/// The metadata that a broker with these settings backs up. `holds` has what it knows about the
/// settings of the other brokers.
pub fn image_to_back_up(own: ConfigSources<'_>, holds: &RetentionHolds) -> MetadataImage {
    let mut image = own.image.clone();
    let found: Settings =
        holds.findings.values().map(|it| (it.name.to_string(), it.value.clone())).collect();
    let others = ConfigSources { statics: &found, ..own };
    for name in [TIME, BYTES, POLICY, OFFSETS] {
        let theirs = is_set(others, name).then(|| value(others, name));
        let kept = longest(name, value(own, name), theirs.into_iter());
        // A broker that has not answered yet may keep more than the default.
        let is_known = is_set(own, name) || is_set(others, name) || !holds.is_incomplete;
        image.set_config(RESOURCE_BROKER, NOTES, name, is_known.then_some(kept.as_str()));
    }
    for (broker, settings) in of_brokers(own.image) {
        let secrets: BTreeSet<_> =
            settings.keys().filter(|name| is_secret(name)).map(|name| store_of(name)).collect();
        for name in settings.keys().filter(|name| secrets.contains(store_of(name))) {
            image.set_config(RESOURCE_BROKER, broker, name, None);
            image.set_config(RESOURCE_BROKER, NOTES, &format!("{OMITTED}{name}"), Some(""));
        }
    }
    image
}

/// The dynamic settings of each broker id. The empty id has the defaults of the cluster.
fn of_brokers(image: &MetadataImage) -> impl Iterator<Item = (&str, &Settings)> {
    let all =
        image.configs.iter().filter(|((kind, id), _)| *kind == RESOURCE_BROKER && id != NOTES);
    all.map(|((_, id), settings)| (id.as_str(), &**settings))
}

/// An unknown setting could be a password. Certificates are public, although Kafka hides them.
fn is_secret(name: &str) -> bool {
    broker_config::kind_of(name).is_none_or(|kind| kind == ConfigType::Password)
        && !name.ends_with("ssl.truststore.certificates")
}

/// What the names of all settings of one key store or trust store begin with. Without its secret,
/// the rest of a store's settings would only break the store of the static configuration.
fn store_of(name: &str) -> &str {
    let end = ["ssl.key", "ssl.trust"].iter().find_map(|it| Some(name.rfind(it)? + it.len()));
    ringlog_wire::text::prefix(name, end.unwrap_or(name.len()))
}

/// The names of the dynamic settings that the backup with the image `old` has left out.
pub fn omitted(old: &MetadataImage) -> impl Iterator<Item = &str> {
    let notes = old.configs_of(RESOURCE_BROKER, NOTES).into_iter();
    notes.flat_map(|it| it.keys()).filter_map(|name| name.strip_prefix(OMITTED))
}

/// A setting that the operator has to give before a backup can be restored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingNeeded {
    /// The backup lacks the default retention time.
    #[error(
        "it does not say for how long the lost cluster kept the records of topics such as \
         {topic}. State that, for example with --set log.retention.hours=168, or with -1 for no \
         limit"
    )]
    Retention {
        /// A tiered topic that inherits the default.
        topic: String,
    },
    /// The retention of committed offsets cannot be set dynamically.
    #[error(
        "the lost cluster kept committed offsets for longer than the default. Give this command \
         and all new nodes --set {OFFSETS}={minutes}"
    )]
    OffsetsRetention {
        /// The lost cluster's value.
        minutes: String,
    },
}

/// The dynamic defaults that the cluster needs which is restored from `old`. `statics` are the
/// settings that the restore was given.
///
/// # Errors
/// The operator has to give a setting, because the backup lacks it or it cannot be dynamic.
pub fn defaults_to_restore(
    old: &MetadataImage,
    statics: &Settings,
) -> Result<Settings, SettingNeeded> {
    let mut image = old.clone();
    let none = Settings::new();
    let notes = old.configs_of(RESOURCE_BROKER, NOTES).map_or(&none, |it| &**it);
    image.configs.remove(&(RESOURCE_BROKER, NOTES.to_string()));
    let given = ConfigSources { image: &image, statics, node_id: -1 };
    let noted = ConfigSources { statics: notes, ..given };
    let bare = ConfigSources { statics: &none, ..given };
    let inherits = |topic: &str| {
        tiering::is_enabled(old, topic) && old.topic_config(topic, "retention.ms").is_none()
    };
    if !is_set(noted, TIME)
        && !is_set(given, TIME)
        && let Some(topic) = old.topics_by_name().find(|it| inherits(&it.name))
    {
        return Err(SettingNeeded::Retention { topic: topic.name.to_string() });
    }
    let minutes = value(noted, OFFSETS);
    if !is_set(given, OFFSETS) && amount(OFFSETS, &minutes) > amount(OFFSETS, &value(bare, OFFSETS))
    {
        return Err(SettingNeeded::OffsetsRetention { minutes });
    }
    let needed = [TIME, BYTES, POLICY].into_iter().filter_map(|name| {
        let brokers = old.brokers.keys().map(|&node_id| ConfigSources { node_id, ..noted });
        let lost = brokers.chain([noted]).filter(|it| is_set(*it, name));
        let kept = longest(name, value(given, name), lost.map(|it| value(it, name)));
        let keeps_less = |sources| amount(name, &value(sources, name)) < amount(name, &kept);
        (keeps_less(given) || keeps_less(bare)).then(|| (name.to_string(), kept.clone()))
    });
    Ok(needed.collect())
}

/// Removes the notes from the `image` of a backup, and makes `defaults` apply to all brokers.
pub fn restore(image: &mut MetadataImage, defaults: &Settings) {
    image.configs.remove(&(RESOURCE_BROKER, NOTES.to_string()));
    let brokers: Vec<String> = of_brokers(image).map(|(id, _)| id.to_string()).collect();
    for (name, value) in defaults {
        for id in &brokers {
            image.set_config(RESOURCE_BROKER, id, name, None);
        }
        image.set_config(RESOURCE_BROKER, "", name, Some(value));
    }
}

#[cfg(test)]
mod tests {
    use ringlog_metadata::cluster::holds::{GuardedRetentionSetting, RetentionMismatch};
    use ringlog_metadata::image::RESOURCE_TOPIC;
    use ringlog_metadata::{ImageBuilder, MetadataPosition};
    use ringlog_wire::Uuid;
    use ringlog_wire::records::{FeatureLevelRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    fn parse(text: &str) -> Settings {
        let pairs = text.split(' ').filter_map(|it| it.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// A cluster with a tiered topic, in which broker 1 has these `dynamic` settings.
    fn cluster(dynamic: &str) -> MetadataImage {
        let mut fold = ImageBuilder::new(MetadataImage::new("old"));
        let version = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 27 };
        fold.apply(&version.into(), MetadataPosition { offset: 0, epoch: 1 }).unwrap();
        let broker = RegisterBrokerRecord { broker_id: 1, ..Default::default() };
        fold.apply(&broker.into(), MetadataPosition { offset: 1, epoch: 1 }).unwrap();
        let at = MetadataPosition { offset: fold.staged().applied.offset + 1, epoch: 1 };
        fold.apply(&TopicRecord { name: "t".into(), topic_id: Uuid([1; 16]) }.into(), at).unwrap();
        let mut image = fold.published().clone();
        image.set_config(RESOURCE_TOPIC, "t", "remote.storage.enable", Some("true"));
        for (name, value) in parse(dynamic) {
            image.set_config(RESOURCE_BROKER, "1", &name, Some(&value));
        }
        image
    }

    /// The backup that broker 2 takes.
    fn backup(dynamic: &str, statics: &str, holds: &RetentionHolds) -> MetadataImage {
        let image = &cluster(dynamic);
        let statics = &parse(statics);
        image_to_back_up(ConfigSources { image, statics, node_id: 2 }, holds)
    }

    #[test]
    fn a_restored_cluster_keeps_at_least_as_much_as_the_lost_one() {
        for (dynamic, lost, given, expected) in [
            ("", "", "", ""),
            ("", "log.retention.hours=1", "log.retention.hours=1", ""),
            ("", "log.retention.hours=-1", "log.retention.hours=168", "log.retention.ms=-1"),
            ("", "log.retention.hours=-1", "log.retention.hours=-1", "log.retention.ms=-1"),
            ("", "log.retention.hours=1000", "", "log.retention.ms=3600000000"),
            ("", "log.retention.hours=1000", "log.retention.hours=-1", "log.retention.ms=-1"),
            ("", "", "log.retention.bytes=5", "log.retention.bytes=-1"),
            ("", "log.cleanup.policy=", "", "log.cleanup.policy="),
            ("log.retention.ms=-1", "", "", "log.retention.ms=-1"),
        ] {
            let old = backup(dynamic, lost, &RetentionHolds::default());
            assert_eq!(defaults_to_restore(&old, &parse(given)), Ok(parse(expected)), "{lost}");
        }
        let finding =
            RetentionMismatch { broker: 1, name: "log.retention.hours", value: "-1".into() };
        let findings = [(GuardedRetentionSetting::RetentionTime, finding)].into();
        let old = backup("", "", &RetentionHolds { findings, ..RetentionHolds::default() });
        assert_eq!(defaults_to_restore(&old, &parse("")), Ok(parse("log.retention.ms=-1")));
    }

    #[test]
    fn a_restore_demands_the_settings_that_it_cannot_bring_back() {
        let offsets = "offsets.retention.minutes=99999";
        for (old, setting) in [
            (cluster(""), "log.retention.hours=168"),
            (backup("", "", &RetentionHolds::before_check()), "log.retention.hours=168"),
            (backup("", offsets, &RetentionHolds::default()), offsets),
        ] {
            assert!(
                defaults_to_restore(&old, &parse("")).unwrap_err().to_string().contains(setting)
            );
            assert_eq!(defaults_to_restore(&old, &parse(setting)), Ok(parse("")));
        }
    }

    #[test]
    fn a_store_with_a_secret_is_left_out_whole() {
        let kept = "listener.name.a.ssl.client.auth=required \
                    listener.name.a.ssl.truststore.certificates=x \
                    listener.name.b.ssl.keystore.location=x";
        let secret = "listener.name.a.ssl.key.password=x listener.name.a.ssl.keystore.type=JKS \
                      listener.name.a.plain.sasl.jaas.config=x";
        let mut old = backup(&format!("{kept} {secret}"), "", &RetentionHolds::default());
        assert!(omitted(&old).eq(parse(secret).keys().map(String::as_str)));
        restore(&mut old, &parse(""));
        assert_eq!(old.configs, cluster(kept).configs);
    }
}
