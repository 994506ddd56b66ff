//! A text file means the same, however an editor has saved it. Binary payloads stay untouched.

use anyhow::Result;

use crate::common::cli::Cli;
use crate::common::process::Launch;
use crate::common::tls::Authority;
use crate::common::{Broker, Dir, records};
use crate::kafka_habits::{NodeFolder, OAUTH, PLAIN, TOKEN_LOGIN, key_set_and_token};

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// The ways to save a text, each with its name. The first changes nothing.
fn variants(text: &str) -> [(&'static str, String); 5] {
    [
        ("clean", text.into()),
        ("byte-order-mark", format!("\u{feff}{text}")),
        ("crlf", text.replace('\n', "\r\n")),
        ("empty-last-line", format!("{text}\n")),
        ("all-three", format!("\u{feff}{text}\n").replace('\n', "\r\n")),
    ]
}

/// The names and texts of the files of a secured node and of its clients. The first line of each
/// matters, so that a byte order mark cannot hide in a comment.
fn login_files() -> Vec<(&'static str, String)> {
    let settings = format!(
        "listener.security.protocol.map=IN:SASL_SSL\nssl.keystore.type=PEM\n{OAUTH}\
         ssl.keystore.location=broker.pem\nconfig.providers=file,directory
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.directory.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
sasl.enabled.mechanisms=${{file:provided.properties:mechanisms}}
sasl.oauthbearer.expected.issuer=${{directory:.:issuer}}\n"
    );
    let mut toml = String::from("[kafka]\n");
    for (name, value) in settings.lines().filter_map(|line| line.split_once('=')) {
        toml += &format!("{name:?} = {value:?}\n");
    }
    let tls = "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca.pem";
    let login = |mechanism: &str, module: &str, user: &str| {
        let jaas = format!("{module} \\\n  username={user} password=secret;");
        format!("{tls}\nsasl.mechanism={mechanism}\nsasl.jaas.config={jaas}\n")
    };
    let authority = Authority::new("authority");
    let (keys, token) = key_set_and_token(0);
    vec![
        ("ringlog.toml", toml),
        ("server.properties", settings),
        ("provided.properties", "mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER\n".into()),
        ("issuer", "issuer\n".into()),
        ("jaas.conf", format!("KafkaServer {{\n  {PLAIN}\n  user_ann=\"secret\";\n}};\n")),
        ("password", "secret\n".into()),
        ("broker.pem", authority.issue("broker", 2200)),
        ("ca.pem", authority.pem()),
        ("keys.json", keys),
        ("token", token),
        ("ann", login("PLAIN", PLAIN, "ann")),
        ("first", login("SCRAM-SHA-512", SCRAM, "first")),
        ("second", login("SCRAM-SHA-512", SCRAM, "second")),
        ("bearer", format!("{tls}\n{TOKEN_LOGIN}")),
    ]
}

/// Starts a node, runs `command` as ann with `file` on standard input, and logs in as `client`.
fn log_in(folder: &NodeFolder, file: &str, command: Option<&str>, client: &str) -> Result<String> {
    let config = if file == "ringlog.toml" { file } else { "server.properties" };
    let flags = format!("--config {config} --add-user first --add-user-password-file password");
    let jaas = ("KAFKA_OPTS", "-Djava.security.auth.login.config=jaas.conf");
    let _node = folder.serve(&flags, &[jaas])?;
    if let Some(command) = command {
        folder.run(&format!("{command} --command-config ann"), Some(file))?;
    }
    folder.run(&format!("topic list --command-config {client}"), None)
}

#[test]
#[ignore = "takes seconds"]
fn settings_and_secrets_let_their_users_in() {
    let files = login_files();
    let mut failures = Vec::new();
    for (file, command, client) in [
        ("ringlog.toml", None, "ann"),
        ("server.properties", None, "ann"),
        ("provided.properties", None, "ann"),
        ("issuer", None, "bearer"),
        ("jaas.conf", None, "ann"),
        ("password", None, "first"),
        ("password", Some("user add second"), "second"),
        ("password", Some("user add second --password-file password"), "second"),
        ("broker.pem", None, "ann"),
        ("ca.pem", None, "ann"),
        ("keys.json", None, "bearer"),
        ("token", None, "bearer"),
        ("ann", Some("kafka-script kafka-topics --list"), "ann"),
    ] {
        let (_, text) = files.iter().find(|(name, _)| *name == file).unwrap();
        for (variant, saved) in variants(text) {
            let folder = NodeFolder::new();
            for (name, text) in &files {
                folder.dir.write(name, if *name == file { &saved } else { text });
            }
            if let Err(why) = log_in(&folder, file, command, client) {
                failures.push(format!("{file}, {variant}, {command:?}: {why}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn schemas_and_messages_are_stored_as_from_the_clean_file() {
    const MESSAGES: &str = "consume NAME --raw --print key,value";
    const SCHEMA: &str = "schema show NAME";
    let avro = "{\"type\": \"enum\", \"name\": \"Size\",\n \"symbols\": [\"S\", \"M\"]}\n";
    let proto = "syntax = \"proto3\";\nmessage A {\n  int32 a = 1;\n}\n";
    let json_lines = "{\"key\": \"a\", \"value\": \"1\"}\n{\"value\": \"2\"}\n";
    let script = "kafka-script kafka-console-producer --topic NAME --property parse.key=true";
    let node = Launch { flags: "--shards 1 --memory 256M", ..Launch::default() }.start();
    let folder = NodeFolder { dir: Dir::empty(), address: node.address };
    Cli(node.address.to_string()).feed("schema register size - --format avro", avro.as_bytes());
    let cases = [
        (avro, "schema register NAME file --format avro", SCHEMA),
        (avro, "schema register NAME - --format avro", SCHEMA),
        (proto, "schema register NAME file --format protobuf", SCHEMA),
        ("{\n  \"type\": \"integer\"\n}\n", "schema register NAME file --format json", SCHEMA),
        ("a=1\nb=2\n", "produce NAME --key-separator =", MESSAGES),
        (json_lines, "produce NAME --input json", MESSAGES),
        ("\"S\"\n\"M\"\n", "produce NAME --value-subject size", MESSAGES),
        ("\"S\"\n", "produce NAME --value-subject size --input whole", MESSAGES),
        ("a\t1\nb\t2\n", script, MESSAGES),
    ];
    let mut failures = Vec::new();
    for (number, (text, write, read)) in cases.into_iter().enumerate() {
        let stored = |variant: &str, saved: &str| -> Result<String> {
            let name = format!("{variant}-{number}");
            folder.dir.write("file", saved);
            folder.run(&write.replace("NAME", &name), Some("file"))?;
            Ok(folder.run(&read.replace("NAME", &name), None)?.replace(&name, "NAME"))
        };
        let [(variant, clean), others @ ..] = variants(text);
        let expected = stored(variant, &clean).unwrap();
        for (variant, saved) in others {
            let found = stored(variant, &saved).unwrap_or_else(|why| why.to_string());
            if found != expected {
                failures.push(format!("{write}, {variant}: {found:?} instead of {expected:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn only_the_mark_and_the_line_ends_of_a_text_are_removed() {
    let broker = Broker::start();
    let cli = Cli::of(&broker);
    type Case<'a> = (&'a str, &'a [u8], &'a [&'a [u8]]);
    let cases: [Case; 4] = [
        ("whole", b"\xef\xbb\xbf\xff\r\n\0\r\n\r\n", &[b"\xef\xbb\xbf\xff\r\n\0\r\n\r\n"]),
        ("json", br#"{"value": "\ufeffa\r\n"}"#, &[b"\xef\xbb\xbfa\r\n"]),
        ("lines", b"\xff\r\xfe\n\0\n", &[b"\xff\r\xfe", b"\0"]),
        ("lines", b"\xef\xbb\xbfa\r\n\r\nb\r\n", &[b"a", b"", b"b"]),
    ];
    let mut client = broker.client();
    for (number, (format, input, values)) in cases.into_iter().enumerate() {
        let topic = client.create(&format!("t{number}"), 1);
        cli.feed(&format!("produce {} --input {format}", topic.name), input);
        let stored = client.fetch(&topic, 0, 0).records.unwrap();
        assert_eq!(records::values(&stored), values, "{format}: {}", input.escape_ascii());
    }
}
