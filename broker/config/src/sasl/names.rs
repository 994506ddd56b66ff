//! Checks the names of all settings for logins, so that a misspelled or unsupported one stops the
//! start. If the node uses SASL, that also holds in a `server.properties` file, where Kafka would
//! ignore such a setting.

use ringlog_metadata::broker_config;
use ringlog_wire::sasl::SaslMechanism;

use crate::listeners;
use crate::origin::{ConfigDialect, ConfigReport, GivenSetting};
use crate::sources::ConfigInputs;

const OAUTH_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
/// The classes in [`OAUTH_PACKAGE`] that check a token against a key set.
const VALIDATORS: [&str; 2] =
    ["OAuthBearerValidatorCallbackHandler", "secured.OAuthBearerValidatorCallbackHandler"];

/// The class with which Kafka checks SCRAM logins by default.
const SCRAM_HANDLER: &str =
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler";

/// Splits `listener.name.LISTENER.MECHANISM.BASE`, in which both prefixes are optional.
fn split(name: &str) -> (Option<&str>, Option<&str>, &str) {
    let prefixed = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let Some((listener, rest)) = prefixed else { return (None, None, name) };
    let is_mechanism =
        |it: &str| it == "gssapi" || SaslMechanism::named(&it.to_uppercase()).is_some();
    match rest.split_once('.').filter(|(first, _)| is_mechanism(first)) {
        Some((mechanism, base)) => (Some(listener), Some(mechanism), base),
        None => (Some(listener), None, rest),
    }
}

/// Whether a setting is about SASL or delegation tokens, so that [`check`] is responsible for it.
pub(crate) fn is_for_logins(name: &str) -> bool {
    let (listener, mechanism, base) = split(name);
    let starts = ["sasl.", "delegation.token.", "connections.max.reauth", "connection.failed.auth"];
    // `sasl.mechanism` is a client's setting, which the files of many brokers have too.
    starts.iter().any(|start| base.starts_with(start)) && name != "sasl.mechanism"
        || mechanism.is_some()
        || listener.is_some() && base.contains("sasl.")
}

/// Whether `class` is Kafka's handler that checks OAUTHBEARER tokens against a key set.
pub(super) fn is_validator(class: &str) -> bool {
    class.strip_prefix(OAUTH_PACKAGE).is_some_and(|name| VALIDATORS.contains(&name))
}

/// Checks every setting for logins. `is_used` says whether this node uses SASL at all.
pub(super) fn check(sources: &ConfigInputs, is_used: bool, report: &mut ConfigReport) {
    for GivenSetting { name, given, written_for } in sources.effective_settings() {
        if !is_for_logins(name) || given.value.is_empty() {
            continue;
        }
        let (listener, mechanism, base) = split(name);
        let listener = listener.map(str::to_uppercase);
        let protocol = listener.as_ref().map(|name| listeners::protocol_of(sources, name));
        let has_capitals = name.chars().any(char::is_uppercase);
        if !broker_config::is_known(base) || has_capitals {
            let why = "Kafka 4.4 has no broker setting of this name. The names of listeners and \
                       mechanisms are written in lower case here. Correct or remove the setting";
            match written_for {
                ConfigDialect::Kafka if !is_used => report.warn(&given.origin, why),
                _ => report.problem(&given.origin, why),
            }
        } else if listener.as_ref().is_some_and(|it| !listeners::all_names(sources).contains(it)) {
            let why = format!(
                "listener.security.protocol.map has no such listener. Correct the name, or start \
                 with --set {name}="
            );
            report.problem(&given.origin, why);
        } else if base.starts_with("delegation.token.") {
            if listener.is_some() {
                report.problem(
                    &given.origin,
                    "this setting cannot belong to one listener. Remove its prefix",
                );
            }
        } else if !is_used || protocol.is_some_and(|it| !it.has_sasl()) {
            let why = "has no effect without a listener whose protocol is SASL_PLAINTEXT or \
                       SASL_SSL. Clients of other listeners do not log in";
            match written_for {
                ConfigDialect::Ringlog if !is_used => report.problem(&given.origin, why),
                _ => report.warn(&given.origin, why),
            }
        } else if base.ends_with(".class") && !is_built_in(base, &given.value) {
            let why = "Ringlog cannot run Java classes, and has no equivalent of this one. Remove \
                       the setting to use Ringlog's own logins";
            report.problem(&given.origin, why);
        } else if base.starts_with("sasl.kerberos.") || mechanism == Some("gssapi") {
            report.warn(&given.origin, "has no effect: Ringlog does not support Kerberos");
        } else if base == "sasl.jaas.config" && mechanism.is_none() {
            let why = "has no effect, as in Kafka, without the prefix \
                       listener.name.LISTENER.MECHANISM.";
            report.warn(&given.origin, why);
        }
    }
}

/// Whether Ringlog behaves as this class of Kafka's would in the setting `base`.
fn is_built_in(base: &str, class: &str) -> bool {
    let is_one_of =
        |names: &[&str]| class.strip_prefix(OAUTH_PACKAGE).is_some_and(|it| names.contains(&it));
    match base {
        "sasl.server.callback.handler.class" => is_validator(class) || class == SCRAM_HANDLER,
        "sasl.oauthbearer.jwt.validator.class" => {
            is_one_of(&["DefaultJwtValidator", "BrokerJwtValidator"])
        }
        // Kafka's brokers need these to fetch a token of their own, even if they never use it.
        "sasl.login.callback.handler.class" => is_one_of(&[
            "OAuthBearerLoginCallbackHandler",
            "secured.OAuthBearerLoginCallbackHandler",
        ]),
        "sasl.oauthbearer.jwt.retriever.class" => class.starts_with(OAUTH_PACKAGE),
        _ => false,
    }
}
