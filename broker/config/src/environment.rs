//! Translates `KAFKA_*` variables into broker settings, as Kafka's container image does.
//!
//! Invariant: a variable with which one of Kafka's images protects clients or records is obeyed, or
//! the node does not start.

use std::collections::BTreeMap;

use ringlog_wire::properties;

use crate::origin::{ConfigDialect, ConfigOrigin, ConfigReport, GivenSetting, SourcePriority};

/// The process's environment.
type Variables = BTreeMap<String, String>;

/// The prefix of the broker settings in Bitnami's image.
pub(crate) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// The variable with which Bitnami's image takes a further directory of mounted files.
pub(crate) const DIRECTORY_VARIABLE: &str = "KAFKA_MOUNTED_CONF_DIR";

/// The variables whose words become options of Kafka's JVM. Later options override earlier ones.
const JAVA_VARIABLES: [&str; 10] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// Variables that configure the JVM, log4j or Kafka's scripts. They are not broker settings.
const NOT_SETTINGS: &[&str] = &[
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    DIRECTORY_VARIABLE,
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// The variables in which container images take the id that they format a new directory with.
pub(crate) const CLUSTER_ID_VARIABLES: [&str; 3] =
    ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// The variable that holds the password for `--add-user`.
pub(crate) const PASSWORD_VARIABLE: &str = "RINGLOG_ADD_USER_PASSWORD";

/// The broker settings that the variables give. Of several with one name, the last counts.
pub(crate) fn settings(variables: &Variables, report: &mut ConfigReport) -> Vec<GivenSetting> {
    let mut settings = Vec::<GivenSetting>::new();
    let (mut weaker, mut stronger) = (Vec::new(), Vec::new());
    for (variable, value) in variables {
        if let Some(remedy) = remedy_of_unsupported(variable, value) {
            let why = "Ringlog does not have this variable of Kafka's images, and does not start \
                       without what it gives";
            report.problem(variable, format!("{why}. {remedy}, and then remove the variable"));
            continue;
        }
        let Some(name) = setting_name(variable, value) else { continue };
        let origin = ConfigOrigin::new(variable, SourcePriority::KafkaVariable);
        if let Some((name, value)) = secret_file(variable, value) {
            let list = if image_uses(variable, variables) { &mut stronger } else { &mut weaker };
            list.push(GivenSetting::new(&name, &value, origin, ConfigDialect::Kafka));
            continue;
        }
        // The images write each variable into a properties file.
        let Some(value) = report.check(variable, properties::parse_value(value)) else { continue };
        let setting = GivenSetting::new(&name, &value, origin, ConfigDialect::Kafka);
        // The images disagree about whether KAFKA_NAME or KAFKA_CFG_NAME counts.
        if let Some(other) = settings.iter().find(|other| other.name == name)
            && other.given.value != setting.given.value
        {
            let why = format!("this conflicts with {}. Remove one of them", other.given.origin);
            report.problem(variable, why);
        }
        settings.push(setting);
    }
    [weaker, settings, stronger].concat()
}

/// The name of the broker setting that a variable stands for, if it is meant as one.
///
/// One underscore is a dot, two are an underscore and three are a dash. Bitnami's image has the
/// prefix `KAFKA_CFG_`, and some older names.
pub(crate) fn setting_name(variable: &str, value: &str) -> Option<String> {
    let name = match variable {
        "KAFKA_LOGS_DIRS" => "LOG_DIRS",
        "KAFKA_SEGMENT_BYTES" => "LOG_SEGMENT_BYTES",
        _ => variable.strip_prefix(BITNAMI_PREFIX).or(variable.strip_prefix("KAFKA_"))?,
    };
    let is_setting = !NOT_SETTINGS.contains(&variable)
        && !CLUSTER_ID_VARIABLES.contains(&variable)
        && !is_service_link(variable, value);
    is_setting.then(|| name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_"))
}

/// What to do instead of giving a variable that only the start script of another image understands.
fn remedy_of_unsupported(variable: &str, value: &str) -> Option<&'static str> {
    if value.trim().is_empty() {
        return None;
    }
    // Bitnami's image takes the value of NAME from the file that NAME_FILE names.
    let name = variable.strip_suffix("_FILE").unwrap_or(variable);
    let remedy = match name {
        "KAFKA_CLIENT_USERS"
        | "KAFKA_CLIENT_PASSWORDS"
        | "KAFKA_BROKER_USER"
        | "KAFKA_BROKER_PASSWORD"
        | "KAFKA_INTER_BROKER_USER"
        | "KAFKA_INTER_BROKER_PASSWORD"
        | "KAFKA_CONTROLLER_USER"
        | "KAFKA_CONTROLLER_PASSWORD" => {
            "Set KAFKA_CFG_SASL_ENABLED_MECHANISMS, give the users in \
             /bitnami/kafka/config/kafka_jaas.conf or with RINGLOG_ADD_USER"
        }
        "KAFKA_TLS_TYPE"
        | "KAFKA_TLS_TRUSTSTORE"
        | "KAFKA_TLS_TRUSTSTORE_FILE"
        | "KAFKA_CERTIFICATE_PASSWORD" => {
            "Give the stores in KAFKA_CFG_SSL_KEYSTORE_LOCATION and \
             KAFKA_CFG_SSL_TRUSTSTORE_LOCATION, each with its _TYPE and _PASSWORD"
        }
        "KAFKA_TLS_CLIENT_AUTH" => "Give the value in KAFKA_CFG_SSL_CLIENT_AUTH",
        _ if name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH") => {
            "Give the value in KAFKA_CFG_LISTENER_NAME_<LISTENER>_SSL_CLIENT_AUTH"
        }
        "KAFKA_OPTS"
        | "JAVA_TOOL_OPTIONS"
        | "KAFKA_CFG_SASL_ENABLED_MECHANISMS"
        | "KAFKA_CLUSTER_ID"
        | "KAFKA_KRAFT_CLUSTER_ID"
        | DIRECTORY_VARIABLE
            if name != variable =>
        {
            "Give the file's content in the variable whose name lacks _FILE"
        }
        "KAFKA_EXTRA_FLAGS"
        | "CUSTOM_INIT_SCRIPT"
        | "KAFKA_NODE_ID_COMMAND"
        | "KAFKA_BROKER_ID_COMMAND"
        | "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND" => {
            "Give the settings that it makes as KAFKA_* variables"
        }
        // Clients would create such a topic with the policy `delete`.
        "KAFKA_CREATE_TOPICS" if value.contains("compact") => {
            "Create the topics with `kafka-topics --create --config cleanup.policy=compact`"
        }
        _ => return None,
    };
    Some(remedy)
}

/// The options of Kafka's JVM in their order, each with the variable that gives it.
pub(crate) fn java_options(variables: &Variables) -> Vec<(&'static str, &str)> {
    let mut options = Vec::new();
    for variable in JAVA_VARIABLES {
        let Some(words) = variables.get(variable) else { continue };
        for word in words.split_whitespace() {
            options.push((variable, word.trim_matches(['"', '\''])));
        }
    }
    options
}

/// The path of Kafka's static JAAS file, and the variable that names it.
pub(crate) fn jaas_file(variables: &Variables) -> Option<(String, &'static str)> {
    for (variable, option) in java_options(variables).into_iter().rev() {
        if let Some(path) = option.strip_prefix("-Djava.security.auth.login.config=") {
            // Java takes a second equals sign to mean that no other file counts.
            return Some((path.trim_start_matches(['=', '"', '\'']).into(), variable));
        }
    }
    None
}

/// Whether the images of Apache and Confluent let a variable of [`secret_file`] override the
/// variable that has the name of its setting.
fn image_uses(variable: &str, variables: &Variables) -> bool {
    let has = |name: &str, part: &str| variables.get(name).is_some_and(|text| text.contains(part));
    let asks_for_certificates =
        has("KAFKA_SSL_CLIENT_AUTH", "required") || has("KAFKA_SSL_CLIENT_AUTH", "requested");
    has("KAFKA_ADVERTISED_LISTENERS", "SSL://")
        && (asks_for_certificates || !variable.contains("TRUSTSTORE"))
}

/// Kafka's container image has variables that name files in its directory of secrets. This returns
/// the setting and the value that such a variable stands for.
fn secret_file(variable: &str, file: &str) -> Option<(String, String)> {
    const SECRETS: &str = "/etc/kafka/secrets";
    let path = format!("{SECRETS}/{file}");
    let content = format!("${{directory:{SECRETS}:{file}}}");
    let (name, value) = match variable.strip_prefix("KAFKA_SSL_")? {
        "KEYSTORE_FILENAME" => ("ssl.keystore.location", path),
        "TRUSTSTORE_FILENAME" => ("ssl.truststore.location", path),
        "KEY_CREDENTIALS" => ("ssl.key.password", content),
        "KEYSTORE_CREDENTIALS" => ("ssl.keystore.password", content),
        "TRUSTSTORE_CREDENTIALS" => ("ssl.truststore.password", content),
        _ => return None,
    };
    Some((name.into(), value))
}

/// Kubernetes gives each pod variables for all services of its namespace. A service named `kafka`
/// or `kafka-ui` leads to `KAFKA_SERVICE_HOST`, `KAFKA_UI_PORT`, `KAFKA_PORT_9092_TCP` and others.
fn is_service_link(variable: &str, value: &str) -> bool {
    let names_a_port = |(_, rest): (&str, &str)| rest.starts_with(|it: char| it.is_ascii_digit());
    variable.ends_with("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || variable.ends_with("_PORT") && value.contains("://")
        || variable.rsplit_once("_PORT_").is_some_and(names_a_port)
}

#[cfg(test)]
mod tests {
    use super::setting_name;

    #[test]
    fn underscores_stand_for_dots_underscores_and_dashes() {
        for (variable, name) in [
            ("KAFKA_LOG_RETENTION_HOURS", "log.retention.hours"),
            ("KAFKA_CFG_NUM_PARTITIONS", "num.partitions"),
            ("KAFKA_A__B___C_D", "a_b-c.d"),
            ("KAFKA_SASL_KERBEROS_SERVICE_NAME", "sasl.kerberos.service.name"),
            ("KAFKA_PORT", "port"),
        ] {
            assert_eq!(setting_name(variable, "1").as_deref(), Some(name));
        }
    }

    #[test]
    fn variables_of_the_jvm_and_of_kubernetes_are_not_settings() {
        for (variable, value) in [
            ("PATH", "/bin"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_UI_PORT", "tcp://10.0.0.1:80"),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("KAFKA_0_EXTERNAL_SERVICE_PORT_TCP_CLIENT", "9092"),
        ] {
            assert_eq!(setting_name(variable, value), None, "{variable}");
        }
    }
}
