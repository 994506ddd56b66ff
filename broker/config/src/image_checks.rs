//! Refuses a configuration that would protect less here than it does in one of Kafka's images.

use ringlog_metadata::broker_config;
use ringlog_wire::security::SecurityProtocol;

use crate::environment::{BITNAMI_PREFIX, java_options};
use crate::origin::{ConfigReport, SourcePriority};
use crate::sources::ConfigInputs;
use crate::tls::TlsListeners;
use crate::{listeners, providers};

/// How the options begin that can change whom the JVM's TLS accepts. The last two name files with
/// further options.
const JAVA_TLS_OPTIONS: [&str; 6] = [
    "-Djavax.net.ssl.",
    "-Djdk.tls.",
    "-Dcom.sun.net.ssl.",
    "-Djava.security.properties",
    "-XX:VMOptionsFile",
    "@",
];

/// Refuses the variables that would change a file beside which Kafka ignores them. To obey such a
/// variable may take away what the file gives, and to ignore it may take away what it gives itself.
pub(crate) fn check_variables_agree(sources: &ConfigInputs, report: &mut ConfigReport) {
    let Some(file) = sources.properties_file.as_ref().filter(|_| sources.is_file_complete) else {
        return;
    };
    for setting in sources.effective_settings() {
        let name = setting.name.as_str();
        let has_meaning = broker_config::is_known(name)
            || broker_config::without_listener(name).is_some()
            || providers::is_of_providers(name);
        if setting.given.origin.level != SourcePriority::KafkaVariable || !has_meaning {
            continue;
        }
        let of_file = sources.settings.iter().rfind(|other| {
            other.name == name && other.given.origin.level < SourcePriority::KafkaVariable
        });
        if of_file.is_none_or(|other| other.given.value != setting.given.value) {
            let why = format!(
                "Kafka would ignore this variable, and take {name} only from {}. Remove the \
                 variable. If the broker needs its value, put that into the file first",
                file.path
            );
            report.problem(&setting.given.origin, why);
        }
    }
}

/// Refuses to run TLS that would accept more than it does in Kafka's image.
pub(crate) fn check_tls(sources: &ConfigInputs, tls: &TlsListeners, report: &mut ConfigReport) {
    if tls.listeners().is_empty() {
        return;
    }
    for (variable, option) in java_options(&sources.variables) {
        if JAVA_TLS_OPTIONS.iter().any(|start| option.starts_with(start)) {
            // The value may be a password.
            let name = option.split('=').next().unwrap_or(option);
            let why = format!(
                "{name} can restrict TLS, and Ringlog has no JVM. Give the stores, protocols and \
                 ciphers in Kafka's ssl.* settings, and then remove the option"
            );
            report.problem(variable, why);
        }
    }
    let is_for_bitnami = sources.variables.keys().any(|name| name.starts_with(BITNAMI_PREFIX));
    if !is_for_bitnami || sources.is_file_complete {
        return;
    }
    for listener in tls.listeners() {
        let name = &listener.name;
        if listeners::protocol_of(sources, name) == SecurityProtocol::Ssl
            && sources.setting_of_listener(name, "ssl.client.auth").is_none()
        {
            let why = format!(
                "by default, Bitnami's image demands certificates from the clients of {name}, and \
                 Kafka does not. To keep that protection, set this variable to `required`"
            );
            report.problem("KAFKA_CFG_SSL_CLIENT_AUTH", why);
        }
    }
}
