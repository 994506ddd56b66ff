//! Runs a command of Ringlog or a tool of Kafka.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use ringlog_testkit::Failure;
use ringlog_testkit::process::{Child, tail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::broker::{Broker, Programs};
use super::connection::TIMEOUT;
use super::scenario::{CommandCall, Input};
use super::template::Variables;

/// Runs a command against `broker`, checks its exit code, and returns its standard output. Input
/// and output are files in `folder`, so that this program needs no CPU time while the command runs.
pub fn run(
    call: &CommandCall,
    programs: &Programs,
    broker: &Broker<'_>,
    folder: &Path,
    variables: &mut Variables,
) -> Result<String, Failure> {
    let tool = call.kafka_command.as_ref().filter(|_| broker.is_kafka());
    let line = tool.unwrap_or(&call.command).text(variables)?;
    let words = shlex::split(&line).ok_or_else(|| format!("`{line}` has an open quote"))?;
    let (first, rest) = words.split_first().ok_or("the command is empty")?;
    let mut command = if tool.is_some() {
        programs.kafka.tool(first)
    } else {
        let mut command = Command::new(&programs.ringlog);
        command.arg(first);
        command
    };
    command.args(rest).current_dir(folder);
    command.env("RINGLOG_BOOTSTRAP_SERVER", broker.addresses.plain.to_string());
    command.env("RINGLOG_HTTP_LISTEN", broker.addresses.http.to_string());
    command.env_remove("RINGLOG_COMMAND_CONFIG").env_remove("RINGLOG_SCHEMA_REGISTRY");

    let [stdin, stdout, stderr] = [".stdin", ".stdout", ".stderr"].map(|name| folder.join(name));
    command.stdin(Stdio::null()).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
    if let Some(input) = &call.input {
        fs::write(&stdin, text_of(input, variables)?)?;
        command.stdin(File::open(&stdin)?);
    }
    let mut child = Child(command.spawn()?);
    let ended = pidfd_open(Pid::from_child(&child.0), PidfdFlags::empty())?;
    if poll(&mut [PollFd::new(&ended, PollFlags::IN)], Some(&Timespec::try_from(TIMEOUT)?))? == 0 {
        return Err(format!("`{line}` has not ended after {TIMEOUT:?}").into());
    }
    let status = child.0.wait()?;
    let output = String::from_utf8_lossy_owned(fs::read(&stdout)?);
    if status.code() != Some(call.exit) {
        let complaint = tail(&String::from_utf8_lossy(&fs::read(&stderr)?));
        return Err(format!("`{line}` has ended ({status}):\n{}{complaint}", tail(&output)).into());
    }
    Ok(output)
}

/// The text of an `input`.
pub fn text_of(input: &Input, variables: &mut Variables) -> Result<String, Failure> {
    let Some(lines) = &input.lines else { return input.text.text(variables) };
    let mut text = String::new();
    for j in 0..lines.value(variables)? {
        variables.j = j;
        text.push_str(&input.text.text(variables)?);
        text.push('\n');
    }
    variables.j = 0;
    Ok(text)
}
