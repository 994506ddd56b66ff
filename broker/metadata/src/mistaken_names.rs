//! Recognises the unknown names of broker settings that are mistakes. Kafka ignores an unknown
//! name, so `retention.ms=-1` for a broker ends with deleted records.

use crate::{InvalidSetting, broker_config, topic_config};

/// How the letters of a name begin that was meant to guard access or records.
const GUARDED_STARTS: [&str; 8] = [
    "authorizer",
    "authoriser",
    "superuser",
    "alloweveryone",
    "logretention",
    "retention",
    "logcleanup",
    "cleanuppolicy",
];

/// Whether this is no broker setting, but was meant to guard access or records.
pub fn is_misspelled_guard(name: &str) -> bool {
    let plain: String = name.to_lowercase().chars().filter(|it| it.is_alphabetic()).collect();
    let is_guard = GUARDED_STARTS.iter().any(|start| plain.starts_with(start))
        || ["clientauth", "protocolmap"].iter().any(|part| plain.contains(part));
    is_guard && !broker_config::is_known(broker_config::without_listener(name).unwrap_or(name))
}

/// Says that no broker setting has this name, and what to write instead.
pub fn explain(name: &str) -> String {
    let advice = match topic_config::find(name).and_then(|setting| setting.brokers.first()) {
        Some((default, _)) => format!("It is a topic's setting, whose default is {default}"),
        None => "Correct or remove it".into(),
    };
    format!("Kafka 4.4 has no broker setting of this name. {advice}")
}

/// Checks the names that a request sets for brokers. Other unknown names pass, because they may be
/// those of a plugin in an Apache broker.
///
/// # Errors
/// A name is a misspelled guard, or that of a topic's setting.
pub fn check(names: &[&str]) -> Result<(), InvalidSetting> {
    for name in names.iter().filter(|name| !broker_config::is_known(name)) {
        if is_misspelled_guard(name) || topic_config::find(name).is_some() {
            return Err(InvalidSetting(format!("{name:.100}: {}.", explain(name))));
        }
    }
    Ok(())
}
