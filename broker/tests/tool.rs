//! Runs the `ringlog` binary as users do, to test `ringlog topic`, log lines and the HTTP address.

use std::io::Read;
use std::net::TcpListener;
use std::process::Command;

use crate::common::cli::{Cli, outputs, ringlog};
use crate::common::process::{Program, Signal};
use crate::common::{Broker, Dir, Options, free_ports};

/// Runs `ringlog topic …` against a broker. Returns the exit code, stdout and stderr.
fn topic(broker: &Broker, args: &[&str]) -> (i32, String, String) {
    outputs(Cli::of(broker).command("topic").args(args))
}

#[test]
fn topics_are_looked_after_from_the_command_line() {
    let broker = Broker::start_with(Options { shards: 2, ..Options::default() });
    let good = |args: &[&str], expected: &str| {
        let (code, out, err) = topic(&broker, args);
        assert_eq!((code, &*err), (0, ""), "{args:?}");
        assert_eq!(out, expected, "{args:?}");
    };
    let bad = |args: &[&str], exit_code: i32, expected: &str| {
        let (code, out, err) = topic(&broker, args);
        assert_eq!((code, &*out), (exit_code, ""), "{args:?}: {err}");
        assert!(err.contains(expected), "{args:?}: {err}");
    };
    good(&["list"], "");
    let setting = "max.message.bytes=2000";
    let create = ["create", "--topic", "orders", "--partitions", "2", "--config", setting];
    good(&create, "created topic orders with 2 partitions of 1 replica\n");
    bad(&create, 7, "TOPIC_ALREADY_EXISTS");
    good(&[&create[..], &["--if-not-exists"]].concat(), "topic orders exists already\n");
    bad(&["create", "--topic", "b@d"], 2, "INVALID_TOPIC_EXCEPTION");
    bad(&["create", "--topic", "x", "--config", "no.such=1"], 2, "INVALID_CONFIG");
    bad(&["create", "--topic", "x", "--config", "nothing"], 2, "KEY=VALUE");
    bad(&["create", "--topic", "x", "--replication-factor", "3"], 2, "INVALID_REPLICATION_FACTOR");
    good(
        &["create", "--topic", "another"],
        "created topic another with 1 partition of 1 replica\n",
    );
    good(&["list"], "another\norders\n");
    good(&["alter", "--topic", "orders", "--partitions", "3"], "topic orders has 3 partitions\n");
    bad(&["alter", "--topic", "orders", "--partitions", "1"], 2, "INVALID_PARTITIONS");
    bad(&["alter", "--topic", "nope", "--partitions", "1"], 6, "ringlog topic list");
    bad(&["alter", "--topic", "orders"], 2, "--partitions");
    let (code, out, _) = topic(&broker, &["describe", "--topic", "orders"]);
    let lines: Vec<&str> = out.lines().collect();
    assert_eq!((code, lines.len()), (0, 6), "{out}");
    assert!(lines[0].starts_with("topic orders  id ") && lines[0].contains("partitions 3"));
    assert!(lines[2].contains("PARTITION") && lines[2].contains("LEADER"), "{out}");
    assert!(lines[5].trim_start().starts_with("2 "), "{out}");
    bad(&["describe", "--topic", "nope"], 6, "does not exist");
    let altered = "updated the settings of topic orders\n";
    good(&["alter", "--topic", "orders", "--config", "retention.ms=60000"], altered);
    let own = |expected: &[&str]| {
        let (_, out, _) = topic(&broker, &["describe", "--topic", "orders"]);
        let own: Vec<&str> = out.lines().map(str::trim).filter(|line| line.contains('=')).collect();
        assert_eq!(own, expected, "{out}");
    };
    own(&[setting, "retention.ms=60000"]);
    good(&["alter", "--topic", "orders", "--delete-config", "max.message.bytes"], altered);
    own(&["retention.ms=60000"]);
    bad(&["alter", "--topic", "orders", "--config", "retention.ms=soon"], 2, "INVALID_CONFIG");
    bad(&["alter", "--topic", "nope", "--config", "retention.ms=1"], 6, "does not exist");
    bad(&["alter", "--topic", "orders", "--config", "nothing"], 2, "KEY=VALUE");
    own(&["retention.ms=60000"]);
    let (code, out, err) = topic(&broker, &["delete", "--topic", "another", "--topic", "nope"]);
    assert_eq!((code, &*out), (6, "deleted topic another\n"));
    assert!(err.contains("nope does not exist"), "{err}");
    good(&["delete", "--topic", "nope", "--if-exists"], "topic nope does not exist\n");
    good(&["list"], "orders\n");
}

#[test]
fn a_broker_that_is_not_there_is_told_with_what_to_do() {
    let free = TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("bound");
    let server = free.to_string();
    let args = ["topic", "list", "--bootstrap-server", &server];
    let (code, out, err) = outputs(ringlog("").args(args));
    assert_eq!((code, &*out), (3, ""));
    assert!(err.contains(&server) && err.contains("--bootstrap-server"), "{err}");
    let (code, ..) = outputs(ringlog("").args(["topic", "destroy"]));
    assert_eq!(code, 2, "a command that is none");
}

/// Runs a broker on a new directory, calls `meanwhile`, and stops the broker cleanly.
/// Returns what it has logged.
fn log_of(command: &mut Command, meanwhile: impl FnOnce(&mut Program)) -> String {
    let dir = Dir::empty();
    command.args(["--cpus", "none", "--memory", "64M", "--data-dir"]).arg(dir.path().join("data"));
    let mut broker = Program::spawn(command, &dir.path().join("log"));
    broker.await_logged("serving");
    meanwhile(&mut broker);
    assert!(broker.stop(Signal::TERM).success());
    broker.log_text()
}

/// The flags of a broker with 1 shard, on a port that the system picks.
const SMALL: &str = "--listen 127.0.0.1:0 --shards 1";

#[test]
fn json_log_lines_are_json() {
    let flags = ["--log-format", "json", "--http-listen", "127.0.0.1:0"];
    let log = log_of(ringlog(SMALL).args(flags), |_| {});
    let all: Vec<&str> = log.lines().collect();
    assert!(all.len() >= 4, "{all:?}");
    for line in &all {
        let json: serde_json::Value = serde_json::from_str(line).expect(line);
        for field in ["timestamp", "level", "fields"] {
            assert!(json.get(field).is_some(), "{line}");
        }
    }
    let line = all.iter().find(|line| line.contains("\"serving\"")).expect("the start");
    let serving: serde_json::Value = serde_json::from_str(line).expect("JSON");
    for field in ["version", "node_id", "shards", "partitions", "data_dir"] {
        assert!(serving["fields"].get(field).is_some(), "{field}: {serving}");
    }
}

#[test]
fn text_log_lines_have_no_colours_in_a_file_and_are_filtered() {
    let log = log_of(ringlog(SMALL).args(["--http-listen", "none"]), |_| {});
    assert!(!log.contains('\u{1b}') && log.contains("stopped cleanly"), "{log}");
    let args = ["--log", "tracing=off,[", "--http-listen", "none"];
    let (code, _, err) = outputs(ringlog("").args(args));
    assert_eq!(code, 1);
    assert!(err.contains("--log"), "{err}");
}

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/ringlog.toml");

/// Writes `text` to `my.toml` in `dir`, and builds the command `ringlog ARGS --config my.toml`.
fn with_file(dir: &Dir, text: &str, args: &[&str]) -> Command {
    dir.write("my.toml", text);
    let mut command = ringlog("");
    command.current_dir(dir.path()).args(args).args(["--config", "my.toml"]);
    command
}

#[track_caller]
fn assert_fails_with(command: &mut Command, start: &str) {
    let (code, _, err) = outputs(command);
    let mut unlogged = err.lines().filter(|line| !line.contains(" INFO "));
    let is_expected =
        unlogged.next().is_some_and(|it| it.starts_with(&format!("ringlog: {start}")));
    assert!(code != 0 && is_expected, "{code}: {err}");
}

#[test]
fn the_sample_configuration_serves_two_shards_as_one_broker_on_a_host_name() {
    let listen = format!("localhost:{}", free_ports(1).port());
    let args = ["--config", SAMPLE, "--http-listen", "localhost:0"];
    let cli = Cli(listen.clone());
    let mut described = String::new();
    log_of(ringlog("--shards 2 --listen").arg(listen).args(args), |_| {
        cli.out("topic create --topic t");
        described = cli.out("topic describe --topic t");
    });
    let rows = described.lines().skip_while(|line| !line.contains("LEADER")).skip(1);
    let leaders: Vec<_> = rows.filter_map(|row| row.split_whitespace().nth(1)).collect();
    assert_eq!(leaders, ["1"; 4], "the sample's num.partitions, all on node 1: {described}");
}

#[test]
fn every_commented_line_of_the_sample_configuration_is_valid() {
    let sample = std::fs::read_to_string(SAMPLE).expect("the sample");
    let lines = sample.lines().filter(|line| !line.starts_with("# "));
    let text = lines.map(|line| line.trim_start_matches('#')).collect::<Vec<_>>().join("\n");
    let args = ["check", "--data-dir", "data", "--cpus", "none"];
    let (code, out, err) = outputs(&mut with_file(&Dir::fresh(), &text, &args));
    assert_eq!(code, 0);
    let expected =
        ["no active controller", "io_uring is not available", "it is bound to 127.0.0.1"];
    assert!(err.lines().all(|line| expected.iter().any(|it| line.contains(it))), "{err}");
    assert!(out.contains("the cluster was NOT checked"), "{out}");
    assert!(out.contains("4 shards with 1024 MiB each"), "{out}");
}

#[test]
fn an_error_names_the_line_the_variable_or_the_flag_that_gave_the_value() {
    let dir = Dir::fresh();
    for args in [&[][..], &["check"]] {
        let mut command = with_file(&dir, "\nmemory = 'lots'", args);
        assert_fails_with(&mut command, "my.toml:2: memory: expected a size");
        assert_fails_with(command.env("RINGLOG_MEMORY", "more"), "RINGLOG_MEMORY: expected");
        assert_fails_with(command.args(["--memory", "most"]), "--memory: expected");
        assert_fails_with(command.env("RINGLOG_IO", "x"), "the environment has RINGLOG_IO=x");
    }
}

#[test]
fn a_wrong_value_is_refused_with_the_right_ones_wherever_it_is_given() {
    let assert_advises = |command: &mut Command, advice: &str| {
        let (code, _, err) = outputs(command);
        assert!(code != 0 && err.contains(advice), "{code}: {err}");
    };
    let dir = Dir::fresh();
    for (long, value, advice) in [("io", "direct", "buffered"), ("durability", "memory", "synced")]
    {
        let variable = format!("RINGLOG_{}", long.to_uppercase());
        assert_advises(&mut with_file(&dir, &format!("{long} = '{value}'"), &[]), advice);
        assert_advises(&mut with_file(&dir, "", &[&format!("--{long}={value}")]), advice);
        assert_advises(with_file(&dir, "", &[]).env(variable, value), advice);
    }
    let setting = ["--set", "ringlog.durability=memory"];
    assert_advises(&mut with_file(&dir, "", &setting), "written, synced");
}

#[test]
fn an_unwritable_data_directory_gets_the_advice_of_check() {
    let dir = Dir::fresh();
    // Not even root can create a directory in `/sys`.
    let mut command = with_file(&dir, "data-dir = '/sys/ringlog'\nhttp-listen = 'none'", &[]);
    assert_fails_with(&mut command, "my.toml:1: data-dir /sys/ringlog: ");
    assert!(outputs(&mut command).2.contains("give it to the user that runs ringlog"));
}

#[test]
fn sighup_is_logged_and_does_not_count_as_a_request_to_stop() {
    let log = log_of(ringlog(SMALL).args(["--http-listen", "none"]), |broker| {
        broker.signal(Signal::HUP).unwrap();
        broker.await_logged("SIGHUP is ignored");
    });
    assert!(log.contains("stopped cleanly"));
}

#[test]
fn help_says_what_the_program_does_and_lists_only_flags_that_apply() {
    let help = |args: &[&str]| outputs(ringlog("").args(args).arg("--help")).1;
    assert!(help(&[]).starts_with("Ringlog stores streams of events"));
    assert!(help(&["check"]).starts_with("Check whether") && help(&["check"]).contains("--memory"));
    for text in [help(&["topic"]), help(&["topic", "create"])] {
        assert!(text.contains("--bootstrap-server"), "{text}");
        assert!(["--data-dir", "--shards", "--log"].iter().all(|flag| !text.contains(flag)));
    }
}

#[test]
fn help_groups_the_flags_under_headings() {
    let (_, help, _) = outputs(ringlog("").arg("--help"));
    let order = ["\nNetwork:", "--listen <", "\nCluster:", "--join <", "\nStorage:", "--io <"];
    let places = order.map(|text| help.find(text).unwrap_or_else(|| panic!("{text}: {help}")));
    assert!(places.is_sorted(), "{help}");
}

#[test]
fn version_names_the_commit() {
    let version = env!("CARGO_PKG_VERSION");
    let commit = env!("RINGLOG_COMMIT");
    let (code, out, _) = outputs(ringlog("").arg("--version"));
    assert_eq!((code, out), (0, format!("ringlog {version} (commit {commit})\n")));
}

#[test]
fn completions_name_the_commands_and_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, script, _) = outputs(ringlog("").args(["completions", shell]));
        assert_eq!(code, 0, "{shell}");
        for word in ["data-dir", "bootstrap-server", "verify"] {
            assert!(script.contains(word), "the script for {shell} lacks {word}");
        }
    }
}

#[test]
fn a_broker_that_hangs_up_is_reported_in_plain_words() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let bootstrap = listener.local_addr().expect("an address").to_string();
    let peer = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the tool connects");
        stream.shutdown(std::net::Shutdown::Write).expect("it is connected");
        let _ = stream.read_to_end(&mut Vec::new());
    });
    let create = ["topic", "create", "--topic", "orders", "--bootstrap-server", &bootstrap];
    let (code, _, err) = outputs(ringlog("").args(create));
    assert_eq!(code, 3);
    assert!(err.contains("closed the connection without answering"), "{err}");
    peer.join().expect("it does not panic");
}
