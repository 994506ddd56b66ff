//! The settings for logins: which of them stop the start, and where PLAIN users come from.

use ringlog_config::{Config, ConfigError, Flags, ListenerId};

use super::{OAUTH, SASL, configure};
use crate::common::Dir;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn resolve(file: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
    configure(
        &format!("listeners=IN://127.0.0.1:1\nlog.dirs=/data\n{file}"),
        variables,
        Flags::default(),
    )
}

#[test]
fn a_misspelled_or_unsupported_setting_stops_the_start_and_shows_no_secret() {
    let jaas = "listener.name.in.plain.sasl.jaas.config";
    let oauth = format!("{OAUTH}sasl.oauthbearer.jwks.endpoint.url=file:/keys\n");
    let handler = "listener.name.in.oauthbearer.sasl.server.callback.handler.class";
    for (more, advice) in [
        ("sasl.enabled.mechanisms=".into(), "default mechanism is Kerberos"),
        ("sasl.enabled.mechanisms=PLAIN,GSSAPI".into(), "does not support Kerberos"),
        ("listener.name.in.sasl.enabled.mechanisms=plain".into(), "does not support plain"),
        ("sasl.enabled.mechanism=PLAIN".into(), "no broker setting of this name"),
        ("delegation.token.secret=x-secret".into(), "no broker setting of this name"),
        ("connections.max.reauth=5".into(), "no broker setting of this name"),
        ("connections.max.reauth.ms=-1".into(), "expected a number"),
        ("listener.name.in.plian.sasl.jaas.config=x-secret".into(), "no broker setting"),
        ("listener.name.IN.sasl.enabled.mechanisms=PLAIN".into(), "lower case"),
        ("listener.name.inn.sasl.enabled.mechanisms=PLAIN".into(), "no such listener"),
        ("listener.name.in.plain.sasl.server.callback.handler.class=a.B".into(), "Java classes"),
        (format!("{jaas}=a.B required user_a=\"x-secret\";"), "only the module"),
        (format!("{jaas}={PLAIN} user_a=\"x-secret;"), "does not end"),
        (format!("{jaas}={PLAIN} password=\"x-secret\";"), "has no users"),
        (format!("{oauth}{handler}="), "unsigned tokens"),
        (format!("{oauth}sasl.oauthbearer.expected.audience="), "needs this setting"),
        (format!("{oauth}sasl.oauthbearer.jwks.endpoint.url=ftp://a:x-secret@b"), "https:"),
    ] {
        let error = resolve(&format!("{SASL}{more}"), &[]).map(drop).expect_err(&more).to_string();
        assert!(error.contains(advice) && !error.contains("-secret"), "{more}: {error}");
    }
    let config = resolve(&format!("{SASL}delegation.token.secret.key=x-secret"), &[]).unwrap();
    assert!(!format!("{config:?}").contains("-secret"));
    assert_eq!(config.warnings, [""; 0]);
    resolve(&format!("{SASL}{oauth}"), &[]).unwrap();
}

#[test]
fn settings_that_no_listener_uses_are_a_mistake_unless_they_were_written_for_kafka() {
    let line = "sasl.enabled.mechanisms=PLAIN";
    let warnings = configure(line, &[], Flags::default()).unwrap().warnings;
    assert!(warnings[0].contains("has no effect"), "{warnings:?}");
    assert!(configure("", &[], Flags { set: vec![line.into()], ..Flags::default() }).is_err());
    let without_password = Flags { add_user: Some("a".into()), ..Flags::default() };
    assert!(
        configure("", &[], without_password)
            .map(drop)
            .unwrap_err()
            .to_string()
            .contains("password")
    );
}

#[test]
fn plain_users_can_come_from_kafkas_static_jaas_file() {
    let dir = Dir::empty();
    let path = dir.path().join("jaas.conf");
    let options = format!("-Xmx1G -Djava.security.auth.login.config={}", path.display());
    let users = |jaas: &str| {
        std::fs::write(&path, jaas).unwrap();
        let file =
            "listener.security.protocol.map=IN:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN";
        let config = resolve(file, &[("KAFKA_OPTS", &options)])?;
        let passwords = &config.logins.of(ListenerId(0)).unwrap().credentials.passwords;
        Ok::<_, ConfigError>(passwords.keys().cloned().collect::<Vec<_>>().join(","))
    };
    let shared = format!(
        "Client {{ a.B required; }};\n// users\nKafkaServer{{\n{PLAIN}\n\
         user_a=\"1\" user_b=\"}}\";}};"
    );
    assert_eq!(users(&shared).as_deref(), Ok("a,b"));
    let own = format!("{shared} in.KafkaServer {{ {PLAIN} user_c=\"3\"; }};");
    assert_eq!(users(&own).as_deref(), Ok("c"));
    assert!(
        users("KafkaServer { a.Krb5LoginModule required; };")
            .unwrap_err()
            .to_string()
            .contains("Kerberos")
    );
    assert!(
        users("KafkaServer { a.B required;").unwrap_err().to_string().contains("expected sections")
    );
}
