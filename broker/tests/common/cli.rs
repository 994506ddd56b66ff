//! Runs the `ringlog` program as users do. Set `RINGLOG_BINARY` to test a different binary, such as
//! a release build.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};

use ringlog_testkit::process::Child;
use serde_json::Value;

use super::Broker;

/// The path of the program.
pub fn program() -> String {
    std::env::var("RINGLOG_BINARY").unwrap_or(env!("CARGO_BIN_EXE_ringlog").into())
}

/// A command without the shell's variables that `ringlog` would take for settings.
pub fn clean_command(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("KAFKA_") || text.starts_with("RINGLOG_") || text == "CLUSTER_ID" {
            command.env_remove(&name);
        }
    }
    command
}

/// The program with the arguments in `words`.
pub fn ringlog(words: &str) -> Command {
    let mut command = clean_command(&program());
    command.args(words.split_whitespace());
    command
}

/// Runs a command to its end. Returns the exit code, stdout and stderr.
pub fn outputs(command: &mut Command) -> (i32, String, String) {
    decode(&command.output().expect("it runs"))
}

/// How a command has ended.
pub struct Printed {
    pub code: i32,
    /// Its stdout, followed by its stderr.
    pub text: String,
}

/// Runs a command to its end.
pub fn printed(command: &mut Command) -> Printed {
    let (code, out, err) = outputs(command);
    Printed { code, text: out + &err }
}

fn decode(output: &Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().expect("no signal"), text(&output.stdout), text(&output.stderr))
}

/// The `ringlog` program, aimed at a cluster.
pub struct Cli(pub String);

impl Cli {
    pub fn of(broker: &Broker) -> Cli {
        Cli(broker.address().to_string())
    }

    pub fn command(&self, words: &str) -> Command {
        let mut command = clean_command(&program());
        command.args(words.split(' ')).args(["--bootstrap-server", &self.0]);
        command
    }

    fn spawn(&self, words: &str) -> std::process::Child {
        let mut command = self.command(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("it runs")
    }

    /// Runs a command. Returns its output, or its error message.
    pub fn attempt(&self, words: &str) -> anyhow::Result<String> {
        let (code, out, err) = self.run(words, b"");
        anyhow::ensure!(code == 0, err);
        Ok(out)
    }

    /// Runs a command with this input. Returns the exit code, stdout and stderr.
    pub fn run(&self, words: &str, input: &[u8]) -> (i32, String, String) {
        let mut child = self.spawn(words);
        let mut stdin = child.stdin.take().expect("a pipe");
        let output = std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(input));
            child.wait_with_output().expect("it ends")
        });
        decode(&output)
    }

    #[track_caller]
    pub fn feed(&self, words: &str, input: &[u8]) -> String {
        let (code, out, err) = self.run(words, input);
        assert_eq!((code, &*err), (0, ""), "{words}");
        out
    }

    #[track_caller]
    pub fn out(&self, words: &str) -> String {
        self.feed(words, b"")
    }

    #[track_caller]
    pub fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.out(&format!("{words} --json"))).expect("JSON")
    }

    #[track_caller]
    pub fn fails(&self, words: &str, expected: i32, advice: &str) {
        let (code, _, err) = self.run(words, b"x\n");
        assert!(code == expected && err.contains(advice), "{words}: {code}: {err}");
    }

    /// Starts a command that goes on running.
    pub fn follow(&self, words: &str) -> Follower {
        let mut child = self.spawn(words);
        Follower { out: child.stdout.take().map(BufReader::new), child: Child(child) }
    }
}

/// A running command, which is killed when this is dropped.
pub struct Follower {
    pub child: Child,
    pub out: Option<BufReader<std::process::ChildStdout>>,
}

impl Follower {
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.out.as_mut().expect("it is open").read_line(&mut line).expect("text");
        line.trim_end().into()
    }
}
