//! Command lines of the Java and Python client programs, and helpers that run them.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringlog_testkit::Failure;
use ringlog_testkit::process::{Signal, Subprocess};
use ringlog_testkit::workspace::Workspace;

use super::follower::{self, Follower};
use crate::clients::install;
use crate::clients::install::ExactlyOnce;
use crate::promises::Promises;

/// How long to wait for a program to exit.
const END_WAIT_MAX: Duration = Duration::from_secs(90);

/// The installed programs.
pub struct Programs(ExactlyOnce);

impl Programs {
    /// Installs the programs.
    pub fn install(workspace: &Workspace, python: install::Python) -> Result<Self, Failure> {
        Ok(Self(install::exactly_once(workspace, python)?))
    }

    /// The command that runs a Java class. The JVM unpacks native libraries into `temporary`.
    pub fn java(
        &self,
        heap_mib: u32,
        temporary: &Path,
        class: &str,
        arguments: &[&str],
    ) -> Vec<String> {
        let mut command = vec!["java".to_string(), format!("-Xmx{heap_mib}m")];
        command.extend(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"].map(String::from));
        command.push("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn".into());
        command.push("-Dorg.slf4j.simpleLogger.showDateTime=true".into());
        command.push("-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS".into());
        command.push(format!("-Djava.io.tmpdir={}", temporary.display()));
        command.extend(["-cp".to_string(), self.0.class_path.clone(), class.to_string()]);
        command.extend(arguments.iter().map(|text| (*text).to_string()));
        command
    }

    /// The command that runs one of the programs in `ExactlyOnce.java`.
    pub fn ours(
        &self,
        heap_mib: u32,
        temporary: &Path,
        program: &str,
        bootstrap: impl ToString,
        arguments: &[&str],
    ) -> Vec<String> {
        let bootstrap = bootstrap.to_string();
        let arguments = [&[program, "--bootstrap", &bootstrap], arguments].concat();
        self.java(heap_mib, temporary, "ringlog.ExactlyOnce", &arguments)
    }

    /// The command that runs one of the programs in `exactly_once.py`.
    pub fn python(
        &self,
        program: &str,
        bootstrap: impl ToString,
        arguments: &[&str],
    ) -> Vec<String> {
        let mut command = self.0.python.clone();
        command.extend([program.to_string(), "--bootstrap".into(), bootstrap.to_string()]);
        command.extend(arguments.iter().map(|text| (*text).to_string()));
        command
    }

    /// Creates topics, each `NAME:PARTITIONS`.
    pub fn create(
        &self,
        bootstrap: SocketAddr,
        folder: &Path,
        topics: &[&str],
    ) -> Result<(), Failure> {
        let arguments = [&["--topic"], topics].concat();
        let command = self.python("create", bootstrap, &arguments);
        Subprocess::start("create", &command, folder)?.finish(END_WAIT_MAX).map(drop)
    }

    /// Starts a librdkafka consumer that reads the committed records of a topic.
    pub fn follow(
        &self,
        bootstrap: SocketAddr,
        folder: &Path,
        topic: &str,
    ) -> Result<Follower, Failure> {
        let command = self.python("follow", bootstrap, &["--topic", topic]);
        Ok(Follower::new(Subprocess::start("follow", &command, folder)?))
    }

    /// Starts a producer that sends the lines of a file at a fixed rate.
    pub fn produce(
        &self,
        bootstrap: SocketAddr,
        folder: &Path,
        topic: &str,
        file: &Path,
        lines_per_second: u64,
    ) -> Result<Subprocess, Failure> {
        let file = file.display().to_string();
        let rate = lines_per_second.to_string();
        let arguments = ["--topic", topic, "--file", &file, "--rate", &rate];
        Subprocess::start("produce", &self.python("produce", bootstrap, &arguments), folder)
    }

    /// Stops a producer from [`Programs::produce`] and returns the number of acknowledged lines.
    pub fn stop_producing(&self, producer: Subprocess) -> Result<u64, Failure> {
        producer.signal(Signal::TERM)?;
        let text = producer.finish(END_WAIT_MAX)?;
        Ok(text.trim().parse().map_err(|_| format!("bad producer output: {text:?}"))?)
    }

    /// Reads a topic again with librdkafka and with the Java consumer, and checks that both read
    /// the same records as in `followed`. Returns the Java consumer's output.
    pub fn read_again(
        &self,
        bootstrap: SocketAddr,
        folder: &Path,
        topic: &str,
        followed: &str,
        promises: &mut Promises,
    ) -> Result<String, Failure> {
        let arguments = ["--topic", topic];
        let librdkafka = self.python("read", bootstrap, &arguments);
        let librdkafka = Subprocess::start("read-rdkafka", &librdkafka, folder)?;
        let librdkafka = librdkafka.finish(END_WAIT_MAX)?;
        let java = self.ours(256, folder, "read", bootstrap, &arguments);
        let java = Subprocess::start("read-java", &java, folder)?.finish(END_WAIT_MAX)?;
        for (reader, text) in [("librdkafka", &librdkafka), ("Java", &java)] {
            promises.row(
                &format!("read again by {reader}"),
                format!("{} records", text.lines().count()),
                "the same as while they came".into(),
                follower::is_alike(followed, text),
            );
        }
        Ok(java)
    }
}
