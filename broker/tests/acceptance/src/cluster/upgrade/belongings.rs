//! What a cluster has beside its logs: a tiered topic, the schemas of its records, and a mirror.
//! Each gets something new whenever a node has changed its version, and must keep all the rest.

use std::path::{Path, PathBuf};
use std::process::Command;

use ringlog_testkit::process::{self, Plan, Server};
use ringlog_testkit::{Failure, free_ports};
use serde_json::{Value, json};

use crate::cluster::harness::{Cluster, require, words};
use crate::promises::Promises;

/// Each record begins a segment, and the one before it leaves the disks.
const TIERED: &str = "topic create tiered --partitions 1 --config remote.storage.enable=true \
                      --config segment.ms=1 --config local.retention.bytes=1";
/// The settings with which the brokers upload and delete promptly.
pub const SETTINGS: [&str; 3] = [
    "remote.log.manager.task.interval.ms=500",
    "log.retention.check.interval.ms=500",
    "log.initial.task.delay.ms=0",
];

pub struct Belongings {
    /// The old program, whose commands must work with both versions.
    program: PathBuf,
    /// The mirror's source.
    source: Server,
    /// The records so far. Each has a schema of its own.
    records: Vec<Value>,
}

impl Belongings {
    /// Starts a source for the mirror, and gives the cluster its first belongings.
    pub fn create(cluster: &mut Cluster<'_>, program: &Path) -> Result<Belongings, Failure> {
        let address = free_ports(1);
        let flags = format!("--listen {address} --http-listen none --shards 1 --memory 128M");
        let mut command = vec![program.display().to_string()];
        command.extend(words(&flags).into_iter().map(String::from));
        command
            .extend(["--data-dir".into(), cluster.folder().join("source").display().to_string()]);
        let log = cluster.folder().join("source.log");
        let source = Server::start(Plan { name: "source", command, cpus: "", address, log })?;
        let mut belongings = Belongings { program: program.into(), source, records: Vec::new() };
        belongings.run(&address.to_string(), "topic create mirrored --partitions 1", "")?;
        let mirror = format!("mirror create old --source {address} --topics mirrored");
        for line in [TIERED, &mirror] {
            belongings.run(&cluster.bootstrap(), line, "")?;
        }
        belongings.extend(cluster)?;
        Ok(belongings)
    }

    /// Runs a command with one line of `input`.
    fn run(&self, bootstrap: &str, line: &str, input: &str) -> Result<String, Failure> {
        let mut command = Command::new("sh");
        command.args(["-c", r#"printf '%s\n' "$0" | "$@""#, input]).arg(&self.program);
        process::output_of(command.args(words(line)).args(["--bootstrap-server", bootstrap]))
    }

    /// Adds a schema, and a record to both topics. Waits until all of them can be read.
    pub fn extend(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Failure> {
        let field = format!("field{}", self.records.len());
        let fields = json!([{"name": field, "type": "int", "default": 0}]);
        let schema = json!({"type": "record", "name": "Step", "fields": fields}).to_string();
        let record = json!({field: 1});
        let brokers = cluster.bootstrap();
        self.run(&brokers, "schema register tiered-value - --format avro", &schema)?;
        self.run(&brokers, "produce tiered --value-subject tiered-value", &record.to_string())?;
        self.run(&self.source.address.to_string(), "produce mirrored", &record.to_string())?;
        self.records.push(record);
        cluster.wait_until("only the bucket has the older records", |_| {
            let text = self.run(&brokers, "topic describe tiered --json", "")?;
            let topics: Value = serde_json::from_str(&text)?;
            let local_start = &topics[0]["partitions"][0]["local_start_offset"];
            require(*local_start == self.records.len() - 1, text)
        })?;
        for topic in ["tiered", "mirrored"] {
            cluster.wait_until(&format!("{topic} has all records"), |_| {
                let text = self.run(&brokers, &format!("consume {topic}"), "")?;
                let found =
                    text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();
                require(found? == self.records, text)
            })?;
        }
        Ok(())
    }

    /// Notes how much the last [`Belongings::extend`] has found.
    pub fn report(&self, promises: &mut Promises) {
        let what = "records that the bucket, their schemas and the mirror have kept";
        promises.note(what, self.records.len().to_string());
    }
}
