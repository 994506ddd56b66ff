//! Tests of whole configurations as operators write them: a file, variables and flags.

use clap::{Args, Command, FromArgMatches};
use ringlog_metadata::topic_config::DURABILITY;

use super::*;

/// A combined node as Kafka's sample has it. It has 6 lines.
const COMBINED: &str = "process.roles=broker,controller
node.id=7
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
advertised.listeners=PLAINTEXT://kafka-7:9092
log.dirs=/data
";

/// Resolves a `server.properties` (if not empty), and words that are variables or flags.
fn resolve(file: &str, words: &str) -> Result<Config, ConfigError> {
    resolve_with("server.properties", file, words)
}

fn resolve_with(path: &str, file: &str, words: &str) -> Result<Config, ConfigError> {
    let mut sources = ConfigInputs::new(HostNetwork {
        host_name: "box.example".into(),
        ..HostNetwork::default()
    });
    if !file.is_empty() {
        sources.add_file(path, file.as_bytes());
    }
    let (flags, variables): (Vec<_>, Vec<_>) =
        words.split_whitespace().partition(|word| word.starts_with("--"));
    let variables = variables.iter().map(|word| word.split_once('=').unwrap());
    sources.add_environment(variables.map(|(name, value)| (name.into(), value.into())));
    for flag in &flags {
        sources.note_option(flag.trim_start_matches('-').split('=').next().unwrap(), None);
    }
    let command = Flags::augment_args(Command::new("ringlog").no_binary_name(true));
    sources.add_flags(Flags::from_arg_matches(&command.get_matches_from(flags)).unwrap());
    Config::from_sources(
        sources,
        &MachineResources {
            cpus: vec![0],
            siblings: vec![],
            limits: Default::default(),
            memory_bytes: 1 << 30,
            dirty_bytes_max: u64::MAX,
        },
    )
}

/// Asserts that there is exactly one problem, and that it has this start and these words.
#[track_caller]
fn assert_refused(file: &str, words: &str, start: &str, advice: &str) {
    let error = resolve(file, words).map(drop).unwrap_err().to_string();
    let is_expected = error.starts_with(start) && error.contains(advice);
    assert!(is_expected && error.lines().count() == 1, "{error}");
}

#[track_caller]
fn listeners(file: &str, words: &str) -> Vec<String> {
    let listeners = resolve(file, words).unwrap().listeners.into_iter();
    listeners.map(|it| format!("{} {} {}", it.name, it.address, it.advertised)).collect()
}

#[track_caller]
fn controllers(file: &str, words: &str) -> Option<String> {
    let config = resolve(file, words).unwrap();
    let addresses = (!config.is_single_node()).then_some(config.cluster.controllers)?;
    Some(addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

#[test]
fn flags_win_over_variables_and_variables_over_the_file() {
    let properties = "node.id=1\nlog.dirs=/file\nnum.partitions=1";
    let toml = "node-id = 1\ndata-dir = '/file'\n[kafka]\nnum.partitions = 1";
    let variables = "KAFKA_NODE_ID=2 KAFKA_LOG_DIRS=/variable KAFKA_NUM_PARTITIONS=2";
    let flags = format!("{variables} --node-id=3 --data-dir=/flag --set=num.partitions=3");
    // Without a telling extension, the content decides what a file is.
    for (path, file) in
        [("a.properties", properties), ("a.toml", toml), ("a", properties), ("a", toml)]
    {
        for (words, number, dir) in
            [("", 1, "/file"), (variables, 2, "/variable"), (&flags, 3, "/flag")]
        {
            let config = resolve_with(path, file, words).unwrap();
            assert_eq!((config.node_id, config.defaults.num_partitions), (number, number));
            assert_eq!(config.data_dir, PathBuf::from(dir));
        }
    }
    assert_refused(
        "",
        "--node-id=1 --set=node.id=2",
        "--set node.id: ",
        "conflicts with --node-id",
    );
    assert_refused("memory=1G", "", "server.properties:1: memory: ", "as flags");
}

#[test]
fn older_names_count_as_in_kafka() {
    let config = resolve("broker.id=4\nlog.dir=/one", "").unwrap();
    assert_eq!((config.node_id, config.data_dir), (4, "/one".into()));
    let config = resolve("broker.id=-1\nnode.id=5\nlog.dirs=/two\nlog.dir=/one", "").unwrap();
    assert_eq!((config.node_id, config.data_dir), (5, "/two".into()));
    assert_eq!(resolve("node.id=1", "").unwrap().data_dir, PathBuf::from("/tmp/kafka-logs"));
    assert_refused("broker.id=4\nnode.id=5", "", "server.properties:1: broker.id: ", "the same");
    assert_refused("broker.id=-2", "", "server.properties:1: broker.id: ", "at least -1");
    assert_refused("node.id=-2", "", "server.properties:1: node.id: ", "at least 0");
}

#[test]
fn all_problems_are_reported_at_once_with_their_sources() {
    let file = "num.partitions=0\nlisteners=TLS://:1\nlog.dirs=a,a\nx=\\u1\nlog.roll.ms=soon\n\
                log.cleaner.min.compaction.lag.ms=9\nlog.cleaner.max.compaction.lag.ms=5";
    let words = "KAFKA_AUTHORIZER_CLASS_NAME=x --memory=lots --shards=0 --set=a.b=1";
    let error = resolve(file, words).unwrap_err().to_string();
    let mut places: Vec<_> = error.lines().map(|it| it.split(": ").next().unwrap()).collect();
    places.sort_unstable();
    let lines = (1..=6).map(|line| format!("server.properties:{line}"));
    let others = ["--memory", "--set a.b", "--shards", "KAFKA_AUTHORIZER_CLASS_NAME"];
    assert_eq!(places, others.map(String::from).into_iter().chain(lines).collect::<Vec<_>>());
    let toml = "io = 'fast'\nshards = 'x'\ncolour = 1\n[kafka]\nnum.partitions = 0";
    assert_eq!(resolve_with("a.toml", toml, "").unwrap_err().to_string().lines().count(), 4);
}

#[test]
fn what_has_no_effect_is_named_in_a_warning_without_its_value() {
    let file = "log.dirs=/a\nnum.io.threads=8\nssl.key.password=secret\nlog.retention.ms=5";
    let words = "KAFKA_TYPO=secret KAFKA_LOG_RETENTION_HOURS=-1 KAFKA_HEAP_OPTS=-Xmx1G";
    let warnings = resolve(file, words).unwrap().warnings.join("\n");
    for origin in ["2: num.io.threads", "3: ssl.key.password", "KAFKA_TYPO", "RETENTION_HOURS"] {
        assert!(warnings.contains(origin), "{origin}: {warnings}");
    }
    assert!(!warnings.contains("secret") && !warnings.contains("HEAP"), "{warnings}");
    assert_eq!(resolve(COMBINED, "").unwrap().warnings, [""; 0]);
}

#[test]
fn placeholders_are_resolved_once_and_only_as_their_providers_allow() {
    const CLASS: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let rack = |file: &str, words| resolve(file, words).unwrap().rack.unwrap();
    assert_eq!(rack("broker.rack=${env:A}-${x:y}-${env:B}", "A=1 B=${env:A}"), "1-${x:y}-${env:A}");
    assert_eq!(rack("broker.rack=${env:UNSET}", "KAFKA_BROKER_RACK=b"), "b");
    assert_refused("broker.rack=${env:A}", "", "server.properties:1: broker.rack: ", "not set");
    let own = format!(
        "broker.rack=${{e:A}}\nconfig.providers=e\nconfig.providers.e.class={CLASS}\n\
         config.providers.e.param.allowlist.pattern=A|Z"
    );
    assert_eq!(rack(&own, "A=1"), "1");
    assert_refused(&own.replace("e:A", "e:AB"), "AB=1", "server.properties:1: ", "allowlist");
    assert_refused(&own.replace(CLASS, "Vault"), "", "server.properties:3: ", "supports only");
    let limited = "broker.rack=${file:/a/../b:k}\nconfig.providers.file.param.allowed.paths=/a";
    assert_refused(limited, "", "server.properties:1: ", "allowed.paths");
    let image = "KAFKA_SSL_KEY_CREDENTIALS=none";
    assert_refused("", image, "KAFKA_SSL_KEY_CREDENTIALS: ", "/etc/kafka/secrets:none");
}

#[test]
fn a_tls_setting_that_is_misspelled_or_unsupported_stops_the_start() {
    for (line, advice) in [
        ("ssl.client.authentication=required\nlisteners=SSL://:1", "no TLS setting"),
        ("ssl.client.auth=true", "required, requested, none"),
        ("listener.name.extrnal.ssl.client.auth=required", "lower case"),
        ("listener.name.SSL.ssl.client.auth=required", "lower case"),
        ("ssl.enabled.protocols=TLSv1.1", "needs TLSv1.2"),
        ("ssl.cipher.suites=TLS_AES_128_GCM_SHA265", "is unknown"),
        ("ssl.principal.mapping.rules=RULE:a/b", "RULE:pattern"),
        ("ssl.engine.factory.class=my.Own", "supports only"),
        ("ssl.keystore.key=-----BEGIN PRIVATE KEY-----", "backslash"),
        ("principal.builder.class=my.Own", "Java classes"),
    ] {
        assert_refused(line, "", "server.properties:1: ", advice);
    }
    let keyless = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SSL";
    assert_refused(COMBINED, keyless, "ssl.keystore.location: ", "needs a key store");
    assert_refused("", "--set=ssl.keystore.location=/x", "--set ssl.", "no listener uses TLS");
    assert_refused(COMBINED, "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL", "KAFKA_SEC", "not among");
    assert!(
        !resolve("", "--set=ssl.key.password:secret").unwrap_err().to_string().contains("secret")
    );
}

#[test]
fn only_broker_settings_make_a_configuration_of_kafkas() {
    let has = |file, words| resolve(file, words).unwrap().has_kafka_configuration;
    assert!(has("# nothing", "") && has("", "KAFKA_NUM_PARTITIONS=2"));
    assert!(!has("", "KAFKA_HEAP_OPTS=-Xmx1G KAFKA_PORT=tcp://a:1 KAFKA_BROKERS=a:1"));
    assert!(!has("", "--set=num.partitions=2"));
    let id = |words| resolve("", words).unwrap().cluster_id;
    assert_eq!(id("CLUSTER_ID=production"), None);
    assert_eq!(id("CLUSTER_ID=abc KAFKA_NODE_ID=1").as_deref(), Some("abc"));
    assert_eq!(id("CLUSTER_ID=abc KAFKA_NODE_ID=1 --cluster-id=d").as_deref(), Some("d"));
}

#[test]
fn security_that_is_asked_for_stops_the_start_and_a_mention_does_not() {
    const MAP: &str = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
    let logins = format!("{MAP}=PLAINTEXT:SASL_PLAINTEXT");
    assert!(resolve(COMBINED, &logins).is_err(), "Kerberos is Kafka's default mechanism");
    let misspelled =
        format!("{MAP}=CONTROLER:SSL KAFKA_CONTROLLER_QUORUM_VOTERS=7@a:9093,8@b:9093");
    assert_refused(COMBINED, &misspelled, "server.properties:3: ", "no security protocol");
    assert_refused("listeners=TLS://:1", "", "server.properties:1: ", "no security protocol");
    let mentions = format!(
        "{MAP}=SSL:SSL,OTHER:SASL_SSL KAFKA_AUTHORIZER_CLASS_NAME= KAFKA_SSL_CLIENT_AUTH=none \
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN KAFKA_SECURITY_INTER_BROKER_PROTOCOL=PLAINTEXT"
    );
    resolve(COMBINED, &mentions).unwrap();
}

#[test]
fn a_combined_node_runs_alone_only_as_the_only_controller() {
    const VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS";
    const SERVERS: &str = "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS";
    for words in [
        format!("{VOTERS}=7@anywhere:1"),
        format!("{VOTERS}=7@localhost:9093 --node-id=9"),
        format!("{SERVERS}=localhost:9093"),
        format!("{SERVERS}=kafka-7:9093"),
        format!("{SERVERS}=box:9093"),
    ] {
        let config = resolve(COMBINED, &words).unwrap();
        assert!(config.is_own_quorum() && !config.is_single_node(), "{words}");
    }
    for words in [
        format!("{VOTERS}=7@a:9093,8@b:9093,9@c:9093 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3"),
        format!("{SERVERS}=kafka-7:9093,kafka-8:9093"),
        format!("{SERVERS}=kafka-8:9093"),
        format!("{SERVERS}=localhost:9094"),
        format!("{SERVERS}=kafka-8:9093 {VOTERS}=7@kafka-7:9093"),
    ] {
        let config = resolve(COMBINED, &words).unwrap();
        assert!(config.controller.is_some() && !config.is_own_quorum(), "{words}");
    }
    assert_eq!(controllers(COMBINED, "--join=c:1").as_deref(), Some("c:1"));
}

#[test]
fn the_list_of_voters_is_enough_to_configure_a_node() {
    const VOTERS: &str = "--voters=1@127.0.0.1:9093,2@127.0.0.2:9093,3@127.0.0.3:9093";
    let config = resolve("", &format!("{VOTERS} --node-id=2")).unwrap();
    assert_eq!(config.controller.unwrap().address.unwrap().to_string(), "127.0.0.2:9093");
    assert_eq!(config.listeners[0].address.to_string(), "127.0.0.2:9092");
    assert_eq!(config.defaults.number("default.replication.factor"), 3);
    assert_eq!(config.defaults.number("min.insync.replicas"), 2);

    let config = resolve("", &format!("{VOTERS} --node-id=2 --roles=controller")).unwrap();
    assert!(!config.is_broker && config.listeners.is_empty());
    let config = resolve("", &format!("{VOTERS} --node-id=4 --roles=broker")).unwrap();
    assert!(config.controller.is_none());

    for wrong in [
        "--node-id=4",
        "--node-id=2 --roles=broker",
        "--node-id=2 --roles=voter",
        "--node-id=2 --listen=127.0.0.2:9093",
    ] {
        assert_refused("", &format!("{VOTERS} {wrong}"), "--", "");
    }
}

#[test]
fn an_option_and_its_setting_mean_the_same() {
    const THREE: &str = "1@127.0.0.1:9093,2@127.0.0.2:9093,3@127.0.0.3:9093";
    let meaning = |words: String| {
        let it = resolve("", &words).unwrap();
        let replicas = it.defaults.default_replication_factor;
        let node = (it.node_id, it.is_broker, it.log_dirs, it.listeners, it.durability);
        format!("{node:?} {:?} {:?} {replicas}", it.controller, it.cluster)
    };
    for (option, setting, value, more) in [
        ("voters", "controller.quorum.voters", THREE, "--node-id=2"),
        ("voters", "controller.quorum.voters", THREE, "--node-id=2 --roles=controller"),
        ("voters", "controller.quorum.voters", THREE, "--node-id=4 --roles=broker"),
        ("voters", "controller.quorum.voters", "1@127.0.0.1:9093", "--node-id=1"),
        ("join", "controller.quorum.bootstrap.servers", "a:1", "--node-id=4"),
        ("roles", "process.roles", "controller", "--node-id=1 --voters=1@127.0.0.1:9093"),
        ("node-id", "node.id", "5", ""),
        ("data-dir", "log.dirs", "/a,/b", ""),
        ("listen", "listeners", "PLAINTEXT://:5", ""),
        ("durability", DURABILITY, "synced", ""),
    ] {
        let of_option = meaning(format!("--{option}={value} {more}"));
        assert_eq!(meaning(format!("--set={setting}={value} {more}")), of_option);
    }
    let config = resolve(COMBINED, "KAFKA_CONTROLLER_QUORUM_VOTERS=7@a:1,8@b:1,9@c:1").unwrap();
    assert!(config.controller.unwrap().joins_voters);
    assert_eq!(config.defaults.default_replication_factor, 1, "Kafka's files keep its defaults");
}

#[test]
fn a_members_settings_never_start_a_single_node() {
    let member = "process.roles=broker\nnode.id=2\n";
    let of = |words| controllers(member, words).unwrap();
    assert_eq!(of("KAFKA_CONTROLLER_QUORUM_VOTERS=5@a:1,6@[::1]:2"), "a:1,[::1]:2");
    assert_eq!(of("--set=controller.quorum.bootstrap.servers=a:1"), "a:1");
    assert_eq!(of("KAFKA_CONTROLLER_QUORUM_VOTERS=5@a:1 --join=b:2"), "b:2");
    assert_refused(member, "", "server.properties:1: process.roles: ", "needs its controllers");
    assert_refused(member, "KAFKA_CONTROLLER_QUORUM_VOTERS=2@a:1", "KAFKA_", "a controller's id");
    assert_refused(member, "KAFKA_CONTROLLER_QUORUM_VOTERS=a:1", "KAFKA_", "ID@HOST:PORT");
    assert_refused(
        "process.roles=broker",
        "--set=controller.quorum.voters=5@a:1",
        "server.",
        "node.id",
    );
    assert_refused("", "--set=controller.quorum.voters=5@a:1", "--set ", "needs its own id");
    assert_refused("", "KAFKA_CONTROLLER_QUORUM_VOTERS=5@a:1", "KAFKA_", "needs its own id");
    assert_refused("", "KAFKA_ZOOKEEPER_CONNECT=zk:2181", "KAFKA_ZOOKEEPER_CONNECT: ", "KRaft");
    assert_refused("process.roles=brokers", "", "server.properties:1: ", "broker,controller");
    assert_refused("default.replication.factor=3", "", "server.properties:1: ", "single node");
}

#[test]
fn log_directories_must_lie_apart_and_be_named_in_full() {
    for (file, words, start, why) in [
        ("", "--data-dir=a,./a/", "--data-dir: ", "is given twice"),
        ("", "KAFKA_LOG_DIR=/a/b,/a", "KAFKA_LOG_DIR: ", "/a/b lies inside /a"),
        ("log.dirs=/a,/b", "--data-dir=/b/", "server.properties:1: log.dirs: ", "only a part"),
        ("metadata.log.dir=/a/m", "--data-dir=/a", "server.properties:1: ", "lies inside"),
        ("cordoned.log.dirs=/c", "--data-dir=/a", "server.properties:1: ", "/c"),
    ] {
        assert_refused(file, words, start, why);
    }
    let config = resolve("log.dirs=/a, /b\nmetadata.log.dir=/b/", "").unwrap();
    assert_eq!((config.data_dir, config.log_dirs), ("/b".into(), vec!["/a".into(), "/b".into()]));
    assert_eq!(resolve("log.dirs=/a,/b", "--data-dir=/c").unwrap().data_dir, PathBuf::from("/c"));
    assert_eq!(resolve("log.dirs=/a,", "").unwrap().data_dir, PathBuf::from("/a"));
}

#[test]
fn each_listener_has_an_address_to_bind_and_one_to_advertise() {
    assert_eq!(listeners("", "--listen=:9092"), ["PLAINTEXT 0.0.0.0:9092 box.example:9092"]);
    assert_eq!(listeners("", "KAFKA_NODE_ID=1"), ["PLAINTEXT 127.0.0.1:9092 127.0.0.1:9092"]);
    assert_eq!(listeners("node.id=1", ""), ["PLAINTEXT 0.0.0.0:9092 box.example:9092"]);
    assert_eq!(listeners(COMBINED, ""), ["PLAINTEXT 0.0.0.0:9092 kafka-7:9092"]);
    assert_eq!(listeners(COMBINED, "--advertised-host=h"), ["PLAINTEXT 0.0.0.0:9092 h:9092"]);
    assert_eq!(listeners(COMBINED, "--listen=[::1]:5"), ["PLAINTEXT [::1]:5 [::1]:5"]);
    let implied = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1,out://b:2 \
                   KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=OUT:PLAINTEXT";
    assert_eq!(listeners("", implied), ["PLAINTEXT 0.0.0.0:1 a:1", "OUT 0.0.0.0:2 b:2"]);
    let named = "--join=localhost:1 --set=inter.broker.listener.name=inside";
    assert_eq!(listeners("", named), ["INSIDE 127.0.0.1:9092 127.0.0.1:9092"]);
}

#[test]
fn listeners_that_cannot_work_are_refused() {
    let file =
        "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\ncontroller.listener.names=C";
    for (words, advice) in [
        ("KAFKA_LISTENERS=:9092", "expected NAME://HOST:PORT"),
        ("KAFKA_LISTENERS=A://:70000", "expected NAME://HOST:PORT"),
        ("KAFKA_LISTENERS=A://:1,a://:2", "two listeners have the name A"),
        ("KAFKA_LISTENERS=A://:1,PLAINTEXT://127.0.0.1:1", "the same port"),
        ("KAFKA_LISTENERS=A://:1,B://:2", "set inter.broker.listener.name"),
        ("KAFKA_LISTENERS=A://:1 KAFKA_INTER_BROKER_LISTENER_NAME=B", "B is not among"),
        ("KAFKA_LISTENERS=A://:1 KAFKA_ADVERTISED_LISTENERS=B://h:1", "B is not among"),
        ("KAFKA_LISTENERS=A://0.0.0.0:1", "clients cannot connect"),
        ("KAFKA_LISTENERS=A://:1 KAFKA_ADVERTISED_LISTENERS=A://[::]:1", "clients cannot connect"),
        ("KAFKA_LISTENERS=C://:1", "controller.listener.names"),
    ] {
        assert_refused(file, words, "KAFKA_", advice);
    }
    let words = "--listen=PLAINTEXT://:1,A://:2 --advertised-port=3";
    assert_refused(file, words, "--advertised-port: ", "several listeners");
}

#[test]
fn a_pod_is_known_by_its_full_name() {
    let hosts = "# kafka-0\n127.0.0.1 localhost\n10.1.2.3\tkafka-0.kafka.svc kafka-0\n";
    assert_eq!(canonical_host_name("kafka-0", hosts), "kafka-0.kafka.svc");
    assert_eq!(canonical_host_name("other", hosts), "other");
}

#[test]
fn an_authorizer_that_would_not_work_as_written_stops_the_start() {
    for (variable, value, why) in [
        ("KAFKA_AUTHORIZER_CLASS_NAME", "kafka.security.authorizer.AclAuthorizer", "Standard"),
        ("KAFKA_CFG_AUTHORIZER_CLASS_NAME", "x", "Standard"),
        ("KAFKA_AUTHORIZER_CLASSNAME", "x", "no broker setting"),
        ("KAFKA_SUPER_USER", "User:a", "no broker setting"),
        ("KAFKA_SUPER_USERS", "admin", "User:admin"),
        ("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "yes", "true or false"),
    ] {
        assert_refused(COMBINED, &format!("{variable}={value}"), variable, why);
    }
}

#[test]
fn a_quota_plugin_and_a_bad_connection_rate_stop_the_start() {
    assert_refused("client.quota.callback.class=a.B", "", "server.properties:1: ", "plugins");
    let rate = "listener.name.plaintext.max.connection.creation.rate=fast";
    assert_refused(rate, "", "server.properties:1: ", "Not a number");
}

#[test]
fn a_policy_stops_the_nodes_that_would_have_to_enforce_it() {
    for name in ["create.topic.policy.class.name", "alter.config.policy.class.name"] {
        let file = format!("{name}=a.B");
        for words in ["", "--node-id=1 --voters=1@127.0.0.1:1 --roles=controller"] {
            assert_refused(&file, words, "server.properties:1: ", "plugins");
        }
        assert!(resolve(&file, "--join=a:1").unwrap().warnings[0].contains(name));
        resolve(&format!("{name}="), "").unwrap();
    }
}

#[test]
fn what_protects_nothing_does_not_stop_the_start() {
    for name in [
        "replica.selector.class",
        "ssl.enabled",
        "sasl.username",
        "ssl.secure.random.implementation",
    ] {
        let config = resolve(&format!("{COMBINED}{name}=other"), "").unwrap();
        assert!(config.warnings[0].contains(name) && !config.cluster.selects_by_rack);
    }
    resolve("replica.fetch.wait.max.ms=30000", "").unwrap();
}

#[test]
fn a_slip_in_the_security_settings_leaves_no_port_open() {
    let sasl = "sasl.enabled.mechanisms=SCRAM-SHA-512\nlisteners=SASL_PLAINTEXT://:9092\n";
    for (more, words, advice) in [
        ("", "--listen=0.0.0.0:9092", "would replace the protected listeners"),
        ("", "--node-id=1 --voters=1@a:9093", "CONTROLLER has no security protocol"),
        ("listener.name.controller.ssl.client.auth=required", "", "has no TLS"),
        ("SSL_client_auth=required", "", "no broker setting of this name"),
        ("listener.security.protocol.maps=CONTROLLER:SSL", "", "no broker setting of this name"),
    ] {
        let error = resolve(&format!("{sasl}{more}"), words).map(drop).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
    assert!(resolve(sasl, "").is_ok());
}

#[test]
fn the_bucket_comes_from_any_source_and_lets_topics_be_tiered() {
    const ENABLE: &str = "remote.log.storage.system.enable";
    for config in [
        resolve("ringlog.remote.storage=file:///b", "--remote-storage=file:///a"),
        resolve("ringlog.remote.storage=file:///a", ""),
        resolve_with("my.toml", "remote-storage = 'file:///a'", ""),
    ] {
        let config = config.unwrap();
        assert!(config.has_bucket());
        assert_eq!([&config.tier.url, &config.statics[ENABLE]], ["file:///a", "true"]);
    }
    assert_refused("", "--remote-storage=/a", "--remote-storage: ", "file:///DIRECTORY");
    let off = format!("{ENABLE}=false");
    let flag = "--remote-storage=file:///a";
    assert_refused(&off, flag, "server.properties:1: ", "conflicts with --remote-storage");
    let plugin = format!("{ENABLE}=true\nremote.log.storage.manager.class.name=a.B");
    let warnings = resolve(&plugin, "").unwrap().warnings.join("\n");
    assert!(warnings.contains("needs no plugin") && warnings.contains("has no --remote-storage"));
}
