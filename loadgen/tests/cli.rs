//! Tests the loadgen binary: signals, exit codes, printed output and written files.

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::sink::Sink;

fn loadgen(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringlog-loadgen"));
    command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Starts loadgen against a sink, and sends it `signal` once `after` has passed.
fn signalled(words: &[&str], signal: Signal, after: Duration) -> Output {
    let sink = Sink::start();
    let address = sink.address().to_string();
    let child = loadgen(&[&["produce", "--bare", "--bootstrap", &address], words].concat())
        .spawn()
        .unwrap();
    std::thread::sleep(after);
    kill_process(Pid::from_child(&child), signal).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(sink.stop() > 0, "the load arrived");
    output
}

#[test]
fn a_run_that_is_stopped_reports_what_it_has() {
    for signal in [Signal::INT, Signal::TERM] {
        let path = std::env::temp_dir().join(format!("ringlog-cli-{}", std::process::id()));
        let path = path.to_str().unwrap();
        let words = ["--duration", "60", "--json", "--progress", "--hdr-log", path];
        let began = Instant::now();
        let output = signalled(&words, signal, Duration::from_millis(2_500));
        assert!(began.elapsed() < Duration::from_secs(20));
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{signal:?}: {} {stderr}", output.status);
        let json: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((&json["stopped"], &json["failure"]), (&Value::Bool(true), &Value::Null));
        assert!(json["messages"].as_u64().unwrap() > 0);
        let series = json["series"].as_array().unwrap();
        assert!(series.len() >= 2, "{series:?}");
        let sum: u64 = series.iter().map(|second| second["messages"].as_u64().unwrap()).sum();
        assert_eq!(Some(sum), json["messages"].as_u64());
        assert_eq!(json["latency"]["percentiles"].as_array().unwrap().len(), 61);
        assert!(json["host"]["kernel"].is_string() && json["loadgen"]["commit"].is_string());
        assert!(stderr.contains(" s produce: ") && stderr.contains("  p99.9 "), "{stderr}");
        let log = std::fs::read_to_string(path).unwrap();
        std::fs::remove_file(path).unwrap();
        assert_eq!(log.matches("\nTag=produce,").count(), series.len(), "{log}");
    }
}

#[test]
fn contradictions_are_told_and_exit_with_2() {
    for words in [
        &["produce", "--duration", "1", "--linger-ms", "5"][..],
        &["produce", "--duration", "1", "--keys", "zipf:0"],
        &["produce", "--duration", "1", "--compression", "lzma"],
        &["consume", "--isolation", "serializable"],
        &["mix", "--duration", "1", "--acks", "0"],
        &["sweep", "--rate", "1"],
    ] {
        let output = loadgen(words).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{words:?}: {stderr}");
        assert!(
            stderr.contains(words.iter().rfind(|word| word.starts_with("--")).unwrap()),
            "{stderr}"
        );
    }
}

#[test]
fn a_broker_that_is_not_there_is_a_failure_with_1() {
    let words = ["produce", "--duration", "1", "--bootstrap-server", "127.0.0.1:1"];
    let output = loadgen(&words).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr).unwrap().contains("connect to 127.0.0.1:1"));
}

#[test]
fn a_warmup_that_is_no_duration_is_refused() {
    for warmup in ["--warmup=-0.5", "--warmup=-2", "--warmup=NaN", "--warmup=inf"] {
        let output = loadgen(&["produce", "--bootstrap", "127.0.0.1:1", warmup]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{warmup}");
        assert!(error.contains("--warmup: expected 0 or more seconds"), "{warmup}: {error}");
    }
}
