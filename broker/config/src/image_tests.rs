//! Tests of the files and variables that were written for one of Kafka's container images.
#![allow(clippy::disallowed_methods, reason = "the tests make the files of a container")]

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

use super::*;

const APACHE: &str = "mnt/shared/config/server.properties";
const BITNAMI: &str = "bitnami/kafka/config/server.properties";
const FOREVER: &str = "log.dirs=/file\nlog.retention.hours=-1";

/// How a container is started.
#[derive(Clone, Copy)]
enum Start {
    /// With the image's own file of defaults.
    Default,
    /// With `RINGLOG_CONFIG` naming this file.
    Named(&'static str),
    /// By `kafka-server-start` with this file and these overrides.
    ByScript(&'static str, &'static [&'static str]),
    /// On a host, outside of the image.
    Host,
}

/// Resolves the configuration of a container with these files and variables.
fn resolve(start: Start, files: &[(&str, &str)], variables: &str) -> Result<Config, String> {
    static CONTAINERS: AtomicU32 = AtomicU32::new(0);
    let number = CONTAINERS.fetch_add(1, Ordering::Relaxed);
    let root = std::env::temp_dir().join(format!("ringlog-image-{}-{number}", std::process::id()));
    fs::create_dir_all(&root).unwrap();
    for (path, text) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let mut sources = ConfigInputs::default();
    let mut flags = Flags::default();
    match start {
        Start::Default | Start::Host => {
            sources.add_file("container.toml", b"data-dir = '/own'\nlisten = ':9092'");
        }
        Start::Named(path) | Start::ByScript(path, _) => {
            sources.add_file(path, &fs::read(root.join(path)).unwrap());
        }
    }
    if let Start::ByScript(_, overrides) = start {
        sources.set_file_complete();
        flags.set = overrides.iter().map(ToString::to_string).collect();
    }
    if !matches!(start, Start::Host) {
        sources.set_image_root(root.clone());
    }
    let variables = variables.replace("$ROOT", &root.display().to_string());
    let pairs = variables.split_whitespace().map(|word| word.split_once('=').unwrap());
    sources.add_environment(pairs.map(|(name, value)| (name.into(), value.into())));
    sources.add_flags(flags);
    let limits = CgroupLimits::default();
    let machine = MachineResources {
        cpus: vec![0],
        siblings: vec![],
        limits,
        memory_bytes: 1 << 30,
        dirty_bytes_max: u64::MAX,
    };
    let config = Config::from_sources(sources, &machine);
    fs::remove_dir_all(&root).unwrap();
    config.map_err(|error| error.to_string())
}

/// The data directory and the hours of retention.
#[track_caller]
fn outcome(start: Start, files: &[(&str, &str)], variables: &str) -> String {
    let config = resolve(start, files, variables).unwrap();
    let hours = config.statics.get("log.retention.hours").map_or("default", String::as_str);
    format!("{} {hours}", config.data_dir.display())
}

#[test]
fn a_file_at_the_place_of_an_older_image_is_obeyed_or_refused() {
    for place in ["opt/bitnami/kafka/conf", "bitnami/kafka/conf"] {
        let path = format!("{place}/server.properties");
        assert_eq!(outcome(Start::Default, &[(&path, FOREVER)], ""), "/file -1");
    }
    for place in ["opt/kafka_2.13-2.8.1/config", "opt/bitnami/kafka/config/kraft", "config"] {
        let path = format!("{place}/server.properties");
        assert_refused(Start::Default, &[(&path, FOREVER)], "", "RINGLOG_CONFIG=");
    }
}

#[track_caller]
fn assert_refused(start: Start, files: &[(&str, &str)], variables: &str, advice: &str) {
    let error = resolve(start, files, variables).map(drop).unwrap_err();
    assert!(error.contains(advice), "{variables}: {error}");
}

#[test]
fn apaches_file_is_above_the_defaults_and_below_the_variables() {
    let files = [(APACHE, FOREVER)];
    for (variables, expected) in [
        ("", "/file -1"),
        ("KAFKA_LOG_DIRS=/variable", "/variable -1"),
        ("KAFKA_LOG_RETENTION_HOURS=5", "/file 5"),
    ] {
        assert_eq!(outcome(Start::Default, &files, variables), expected);
        assert_eq!(outcome(Start::Named(APACHE), &files, variables), expected);
    }
    assert_eq!(outcome(Start::Default, &[(APACHE, "log.retention.hours=-1")], ""), "/own -1");
    assert_refused(Start::Default, &files, "KAFKA_LOG_RETENTION_HOURS=", "KAFKA_LOG_RETENTION");
    let config = resolve(Start::Default, &files, "CLUSTER_ID=abc").unwrap();
    assert_eq!(config.cluster_id.as_deref(), Some("abc"));
}

#[test]
fn a_host_ignores_the_files_of_its_own_kafka() {
    let files = [(APACHE, FOREVER), ("etc/kafka/server.properties", FOREVER)];
    assert_eq!(outcome(Start::Host, &files, ""), "/own default");
}

#[test]
fn variables_cannot_change_a_file_beside_which_kafka_ignores_them() {
    for (start, path, more) in [
        (Start::Default, BITNAMI, ""),
        (Start::Default, "opt/bitnami/kafka/config/server.properties", ""),
        (Start::Default, "other/server.properties", "KAFKA_MOUNTED_CONF_DIR=/other"),
        (Start::Named(BITNAMI), BITNAMI, ""),
        (Start::ByScript("own", &[]), "own", ""),
    ] {
        let files = [(path, FOREVER)];
        let agreeing = format!("KAFKA_CFG_LOG_DIRS=/file KAFKA_ENABLE_KRAFT=yes {more}");
        assert_eq!(outcome(start, &files, &agreeing), "/file -1");
        for variable in [
            "KAFKA_CFG_LOG_RETENTION_HOURS=1",
            "KAFKA_LOG_RETENTION_MS=1",
            "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true",
        ] {
            assert_refused(start, &files, &format!("{variable} {more}"), "would ignore this");
        }
    }
    // Start commands pass variables on like this.
    let start = Start::ByScript("own", &["log.dirs=/passed"]);
    let files = [("own", FOREVER), (APACHE, "log.retention.hours=1")];
    assert_eq!(outcome(start, &files, "KAFKA_LOG_DIRS=/passed"), "/passed -1");
}

#[test]
fn a_doubt_about_a_file_stops_the_start_until_the_operator_names_one() {
    for path in [
        "etc/kafka/docker/server.properties",
        "etc/kafka/kafka.properties",
        "etc/kafka/server.properties",
        "opt/kafka/config/server.properties",
        "opt/kafka/config/kraft/server.properties",
    ] {
        let files = [(path, FOREVER)];
        assert_refused(Start::Default, &files, "KAFKA_LOG_DIRS=/variable", "set RINGLOG_CONFIG=");
        assert_eq!(outcome(Start::Named(path), &files, "KAFKA_LOG_DIRS=/variable"), "/variable -1");
    }
    assert_refused(Start::Default, &[(APACHE, FOREVER), (BITNAMI, "")], "", "differs from");
    assert_refused(Start::Named("own"), &[(APACHE, FOREVER), ("own", "")], "", "differs from");
    assert_refused(Start::Default, &[("etc/kafka/docker/configure", "")], "", "cannot run it");
    let utf16 = String::from_iter(FOREVER.chars().flat_map(|letter| [letter, '\0']));
    assert_refused(Start::Default, &[(APACHE, &utf16)], "", "Save it as UTF-8");
    // Docker makes a directory if the file that it should mount is missing.
    assert_refused(Start::Default, &[(&format!("{APACHE}/x"), "")], "", "cannot be read");
}

#[test]
fn variables_that_protect_and_are_not_understood_stop_the_start() {
    for (variables, advice) in [
        ("KAFKA_CLIENT_USERS=ann", "kafka_jaas.conf"),
        ("KAFKA_CLIENT_PASSWORDS_FILE=/secret", "kafka_jaas.conf"),
        ("KAFKA_TLS_TRUSTSTORE_FILE=/trust", "KAFKA_CFG_SSL_TRUSTSTORE_LOCATION"),
        ("KAFKA_TLS_CLIENT_AUTH=required", "KAFKA_CFG_SSL_CLIENT_AUTH"),
        ("KAFKA_TLS_OUTSIDE_CLIENT_AUTH=required", "<LISTENER>"),
        ("KAFKA_OPTS_FILE=/options", "lacks _FILE"),
        ("KAFKA_EXTRA_FLAGS=--override=log.retention.ms=-1", "as KAFKA_* variables"),
        ("KAFKA_CREATE_TOPICS=users:1:1:compact", "cleanup.policy=compact"),
        ("KAFKA_LOG_RETENTION_DAYS=365", "no broker setting"),
        ("KAFKA_RETENTION_MS=-1", "no broker setting"),
        ("KAFKA_CLEANUP_POLICY=compact", "no broker setting"),
        ("KAFKA_CFG_LOG_RETENTION_HOURS=-1 KAFKA_LOG_RETENTION_HOURS=1", "conflicts with"),
    ] {
        assert_refused(Start::Default, &[], variables, advice);
    }
    let harmless = "KAFKA_CLIENT_USERS= KAFKA_CREATE_TOPICS=a:1:1 KAFKA_LOGS_DIRS=/old";
    assert_eq!(outcome(Start::Default, &[], harmless), "/old default");
}

#[test]
fn the_jaas_file_is_the_one_that_the_jvm_would_read() {
    let jaas = |user: &str| {
        format!(
            "KafkaServer {{ org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_{user}=\"x\"; }};"
        )
    };
    let [one, two, bitnami] = ["one", "two", "bitnami"].map(jaas);
    let files = [("one", &*one), ("two", &two), ("bitnami/kafka/config/kafka_jaas.conf", &bitnami)];
    for (count, variables, user) in [
        (2, "JAVA_TOOL_OPTIONS=@one", "one"),
        (2, "JAVA_TOOL_OPTIONS=@one KAFKA_OPTS=@two", "two"),
        (2, "EXTRA_ARGS=@one KAFKA_OPTS=@two", "one"),
        (3, "KAFKA_OPTS=@two", "bitnami"),
    ] {
        let variables = variables.replace('@', "-Djava.security.auth.login.config=$ROOT/")
            + " KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_SASL_ENABLED_MECHANISMS=PLAIN";
        let config = resolve(Start::Default, &files[..count], &variables).unwrap();
        let passwords = &config.logins.of(ListenerId(0)).unwrap().credentials.passwords;
        assert_eq!(Vec::from_iter(passwords.keys()), [user]);
    }
}

#[test]
fn a_file_name_overrides_a_location_where_it_does_in_apaches_image() {
    for (more, expected) in [
        ("KAFKA_SSL_CLIENT_AUTH=required", "/etc/kafka/secrets/name"),
        ("KAFKA_SSL_CLIENT_AUTH=none", "/location"),
    ] {
        let words = format!(
            "KAFKA_ADVERTISED_LISTENERS=SSL://a:1 KAFKA_SSL_TRUSTSTORE_FILENAME=name \
             KAFKA_SSL_TRUSTSTORE_LOCATION=/location {more}"
        );
        let pairs = words.split(' ').map(|word| word.split_once('=').unwrap());
        let mut sources = ConfigInputs::default();
        sources.add_environment(pairs.map(|(name, value)| (name.into(), value.into())));
        assert_eq!(sources.setting("ssl.truststore.location").unwrap().value, expected);
    }
}
