//! Kafka's command line tools, all called in one JVM that stays running.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Stdio};

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::Child;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use crate::clients::install;

pub const ACLS: &str = "org.apache.kafka.tools.AclCommand";
pub const CLUSTER: &str = "org.apache.kafka.tools.ClusterTool";
pub const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
pub const DELETE_RECORDS: &str = "org.apache.kafka.tools.DeleteRecordsCommand";
pub const DUMP_LOG: &str = "org.apache.kafka.tools.DumpLogSegments";
pub const ELECTION: &str = "org.apache.kafka.tools.LeaderElectionCommand";
pub const FEATURES: &str = "org.apache.kafka.tools.FeatureCommand";
pub const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
/// This one is ours, in `broker/tests/clients/kafka-cli`.
pub const IMAGE: &str = "MetadataImageDump";
pub const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
pub const OFFSETS: &str = "org.apache.kafka.tools.GetOffsetShell";
pub const QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";
pub const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
pub const SHARE_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
pub const STORAGE: &str = "kafka.tools.StorageTool";
pub const STREAMS_GROUPS: &str = "org.apache.kafka.tools.streams.StreamsGroupCommand";
pub const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";

/// The JVM process, which runs `KafkaCli --serve`.
pub struct Tools {
    _child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Tools {
    /// Starts the JVM with `folder` as its working directory.
    pub fn start(
        workspace: &Workspace,
        kafka: &Kafka,
        folder: &std::path::Path,
    ) -> Result<Self, Failure> {
        let program = install::programs(workspace, kafka, &[install::KAFKA_CLI.into()])?.remove(0);
        let mut command = process::tethered("");
        command.args(program.command).arg("--serve");
        command.current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let requests = child.stdin.take().expect("it is piped");
        let responses = BufReader::new(child.stdout.take().expect("it is piped"));
        Ok(Self { _child: Child(child), requests, responses })
    }

    /// Calls a tool with arguments that are separated by spaces, and returns its output. An exit
    /// status other than 0 is an error that contains the output.
    pub fn call(&mut self, class: &str, arguments: &str) -> Result<String, Failure> {
        writeln!(self.requests, "{class}\t{}", arguments.replace(' ', "\t"))?;
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        match serde_json::from_str::<(i32, String)>(&line) {
            Ok((0, output)) => Ok(output),
            Ok((status, output)) => {
                Err(format!("{class} {arguments}: exit {status}: {output}").into())
            }
            Err(error) => Err(format!("{class} {arguments}: {error} in {line:?}").into()),
        }
    }
}
