//! Tests which changes of settings cause a warning.

use super::describe::image;
use crate::image::{RESOURCE_BROKER as BROKER, RESOURCE_GROUP as GROUP, RESOURCE_TOPIC as TOPIC};
use crate::{MetadataDelta, MetadataImage, no_effect};

fn warnings(old: &MetadataImage, new: &MetadataImage) -> Vec<String> {
    no_effect::warnings(&MetadataDelta::between(old.clone().into(), new.clone().into()))
}

#[test]
fn a_setting_without_effect_is_named_when_it_is_set_or_changed() {
    for (kind, resource, name, start) in [
        (TOPIC, "t", "preallocate", "of topic \"t\": has no effect"),
        (BROKER, "", "log.preallocate", "of every broker: has no effect"),
        (BROKER, "1", "num.io.threads", "of broker \"1\": has no effect in this broker"),
        (BROKER, "1", "listener.name.a.ssl.key.pasword", "of broker \"1\": has no effect: Kafka"),
        (BROKER, "1", "num.io.treads", "of broker \"1\": has no effect: Kafka 4.4 has no"),
        (BROKER, "1", "rsm.config.dir", "of broker \"1\": has no effect: tiered storage needs no"),
    ] {
        let with = |value| image(&[(kind, resource, name, value)]);
        let lines = warnings(&image(&[]), &with("55555"));
        assert_eq!(lines.len(), 1, "{name}");
        assert!(lines[0].starts_with(&format!("{name} {start}")), "{lines:?}");
        assert!(!lines[0].contains("55555"), "a value may be a secret");
        assert_eq!(warnings(&with("1"), &with("2")), lines);
        assert!(warnings(&with("1"), &with("1")).is_empty(), "{name} is unchanged");
    }
}

#[test]
fn settings_that_are_obeyed_are_not_named() {
    let new = image(&[
        (TOPIC, "t", "segment.ms", "5"),
        (TOPIC, "t", "retention.ms", "5"),
        (TOPIC, "t", "local.retention.ms", "5"),
        (BROKER, "", "remote.log.manager.copy.max.bytes.per.second", "5"),
        (TOPIC, "__consumer_offsets", "cleanup.policy", "compact"),
        (BROKER, "", "min.insync.replicas", "1"),
        (BROKER, "1", "max.connections", "5"),
        (GROUP, "g", "share.session.timeout.ms", "50000"),
        (BROKER, "", "group.streams.assignment.interval.ms", "5"),
        (GROUP, "g", "consumer.session.timeout.ms", "50000"),
    ]);
    assert_eq!(warnings(&image(&[]), &new), [""; 0]);
}

#[test]
fn a_thousand_topics_make_one_line() {
    let names: Vec<String> = (0..1000).map(|number| format!("t{number}")).collect();
    let configs: Vec<_> =
        names.iter().map(|name| (TOPIC, &**name, "preallocate", "true")).collect();
    let lines = warnings(&image(&[]), &image(&configs));
    assert!(matches!(&lines[..], [line] if line.contains(" and 990 more: ")), "{lines:?}");
}

#[test]
fn a_stored_value_that_is_retired_is_named() {
    for kind in [TOPIC, BROKER] {
        let with = |value| image(&[(kind, "1", "ringlog.durability", value)]);
        let lines = warnings(&image(&[]), &with("memory"));
        assert!(lines[0].contains("\"1\": `memory` is retired"), "{lines:?}");
        assert!(warnings(&with("memory"), &with("written")).is_empty());
    }
}

#[test]
fn a_groups_setting_without_effect_is_reported() {
    let set = image(&[(GROUP, "g", "streams.num.warmup.replicas", "1")]);
    let line = r#"streams.num.warmup.replicas of group "g": has no effect in this broker"#;
    assert_eq!(warnings(&image(&[]), &set), [line]);
}
