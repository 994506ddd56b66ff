//! A Kafka Connect cluster: its workers, and the two connectors that it is asked to run.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::{Failure, free_ports, http, process};
use serde_json::{Value, json};

use super::broker::Broker;
use super::harness::Harness;

/// The maximum number of lines that the source connector reads for one transaction.
pub const BATCH_LINES: u64 = 500;
const HEAP_MIB: u32 = 384;
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// A worker of the cluster.
pub struct Worker {
    /// The process.
    pub server: Server,
    index: u16,
}

impl Worker {
    /// Starts a worker, and returns when its REST interface is listening.
    pub fn start(harness: &Harness<'_>, broker: &Broker<'_>, index: u16) -> Result<Self, Failure> {
        Self::start_at(harness, broker, index, free_ports(1))
    }

    fn start_at(
        harness: &Harness<'_>,
        broker: &Broker<'_>,
        index: u16,
        address: SocketAddr,
    ) -> Result<Self, Failure> {
        let folder = broker.setup.folder;
        let settings = folder.join(format!("worker-{index}.properties"));
        let text = settings_text(broker.setup.address(), address);
        process::write_file(&settings, text.as_bytes())?;
        let settings = settings.display().to_string();
        let class = "org.apache.kafka.connect.cli.ConnectDistributed";
        let server = Server::start(Plan {
            name: "a worker of Kafka Connect",
            command: harness.programs.java(HEAP_MIB, folder, class, &[&settings]),
            cpus: "",
            address,
            log: folder.join(format!("worker-{index}.log")),
        })?;
        Ok(Self { server, index })
    }

    /// Kills the worker with `kill -9` and starts a replacement.
    pub fn kill(self, harness: &Harness<'_>, broker: &Broker<'_>) -> Result<Self, Failure> {
        let address = self.server.address;
        self.server.kill()?;
        Self::start_at(harness, broker, self.index, address)
    }

    /// Whether this worker reports that it runs the source connector's task.
    pub fn has_source(&self) -> bool {
        let status = http::get(self.server.address, "/connectors/source/status");
        let Ok((200, status)) = status else { return false };
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        status["tasks"][0]["worker_id"] == self.server.address.to_string()
    }
}

fn settings_text(bootstrap: SocketAddr, address: SocketAddr) -> String {
    format!(
        "bootstrap.servers={bootstrap}\n\
         listeners=http://{address}\n\
         group.id=connect\n\
         config.storage.topic=connect-configs\n\
         offset.storage.topic=connect-offsets\n\
         status.storage.topic=connect-status\n\
         config.storage.replication.factor=1\n\
         offset.storage.replication.factor=1\n\
         status.storage.replication.factor=1\n\
         offset.storage.partitions=5\n\
         status.storage.partitions=2\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         plugin.discovery=service_load\n\
         exactly.once.source.support=enabled\n\
         consumer.isolation.level=read_committed\n\
         session.timeout.ms=6000\n\
         heartbeat.interval.ms=1000\n\
         scheduled.rebalance.max.delay.ms=1000\n\
         offset.flush.interval.ms=1000\n"
    )
}

/// Creates the connectors that copy `source` into the topic and the topic into `sink`.
pub fn create(worker: &mut Worker, topic: &str, source: &Path, sink: &Path) -> Result<(), Failure> {
    put(
        worker,
        "source",
        &json!({
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "tasks.max": "1",
            "file": source,
            "topic": topic,
            "batch.size": BATCH_LINES.to_string(),
            "exactly.once.support": "required",
        }),
    )?;
    put(
        worker,
        "sink",
        &json!({
            "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
            "tasks.max": "1",
            "file": sink,
            "topics": topic,
        }),
    )
}

/// Creates a connector. Retries while the Connect cluster is starting or rebalancing.
fn put(worker: &mut Worker, name: &str, settings: &Value) -> Result<(), Failure> {
    let address = worker.server.address;
    let path = format!("/connectors/{name}/config");
    worker.server.wait_for(ASK_INTERVAL, || {
        match http::put(address, &path, &settings.to_string())? {
            (200 | 201, _) => Ok(()),
            (status, text) => Err(format!("it rejects the connector: {status} {text}").into()),
        }
    })
}
