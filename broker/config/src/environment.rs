//! Translates `KAFKA_*` variables into broker settings, as Kafka's container image does.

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
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// The variables in which container images take the id that they format a new directory with.
pub(crate) const CLUSTER_ID_VARIABLES: [&str; 3] =
    ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// The variable that holds the password for `--add-user`.
pub(crate) const PASSWORD_VARIABLE: &str = "RINGLOG_ADD_USER_PASSWORD";

/// The name of the broker setting that a variable stands for, if it is meant as one.
///
/// One underscore is a dot, two are an underscore and three are a dash. Bitnami's image has the
/// prefix `KAFKA_CFG_`.
pub(crate) fn setting_name(variable: &str, value: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_"))?;
    let is_setting = !NOT_SETTINGS.contains(&variable)
        && !CLUSTER_ID_VARIABLES.contains(&variable)
        && !is_service_link(variable, value);
    is_setting.then(|| name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_"))
}

/// Kafka's container image has variables that name files in its directory of secrets. This returns
/// the setting and the value that such a variable stands for.
pub(crate) fn secret_file(variable: &str, file: &str) -> Option<(String, String)> {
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
