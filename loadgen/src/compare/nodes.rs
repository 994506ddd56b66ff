//! Starts the Ringlog nodes of one run, reads their settings, and removes them with their data.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use ringlog_client::SecurityConfig;
use ringlog_wire::ErrorCode;
use serde_json::Value;

use super::tls::TlsSetup;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::machine::on_cpus;
use crate::measure::disk::BlockDevice;
use crate::measure::settings::{OR, ReportedSettings};
use crate::net::control::{ControlConnection, retry};
use crate::options::RunOptions;

/// Kafka's number for a broker in DescribeConfigs.
const RESOURCE_BROKER: i8 = 4;
/// The fields of a node's log line "serving" that say how it runs. Older builds lack some.
const SERVING_FIELDS: [&str; 4] = ["shards", "io_backend", "memory", "journal_size"];

/// How the nodes of a configuration are started.
pub struct NodesPlan {
    pub program: PathBuf,
    /// What the program says to `--version`, which includes its commit.
    pub version: String,
    /// The options and broker settings, with their values.
    pub given: Vec<(String, String)>,
    /// The CPUs of each node, one for each of its shards.
    pub cpus: Vec<Vec<usize>>,
    /// A directory on each disk, below which the nodes keep their data.
    pub dirs: Vec<PathBuf>,
    /// Whether a shard gets 512 MiB by default. Otherwise each node takes a quarter of the machine.
    pub is_memory_limited: bool,
}

/// The argument of `ringlog` that gives an option or a broker setting its value.
pub fn flag(key: &str, value: &str) -> String {
    if key.contains('.') { format!("--set={key}={value}") } else { format!("--{key}={value}") }
}

/// Running nodes. Dropping them kills them, and deletes the folders that were created for them.
#[derive(Default)]
pub struct RunningNodes {
    /// The addresses of all nodes.
    bootstrap: String,
    /// How clients connect, if `--tls` decides that.
    security: Option<SecurityConfig>,
    /// The broker settings that turn TLS on.
    tls_settings: Vec<String>,
    /// One on each disk. The first also has the logs of the nodes.
    folders: Vec<PathBuf>,
    processes: Vec<Child>,
    /// Each setting has all values that the nodes have.
    settings: ReportedSettings,
}

impl RunningNodes {
    /// Starts the nodes, and waits until each knows all others.
    ///
    /// # Errors
    /// A node cannot be prepared or started, exits, or is not ready within the timeout.
    pub fn start(plan: &NodesPlan, options: &RunOptions) -> Result<RunningNodes, Error> {
        let count = plan.cpus.len();
        let addresses = free_addresses(2 * count)?;
        let (clients, controllers) = addresses.split_at(count);
        let mut nodes = RunningNodes::default();
        nodes.bootstrap = clients.join(",");
        for parent in &plan.dirs {
            let folder = parent.join(format!("ringlog-compare-data-{}", std::process::id()));
            fs::create_dir(&folder)
                .map_err(|it| Error::io(format!("create {}", folder.display()), it))?;
            nodes.folders.push(folder);
        }
        nodes.security = match options.tls {
            Some(true) => Some(nodes.prepare_tls()?),
            Some(false) => Some(SecurityConfig::default()),
            None => None,
        };
        for (cpus, address) in plan.cpus.iter().zip(clients) {
            let failed = |error| Error::io(format!("start {}", plan.program.display()), error);
            on_cpus(cpus, || nodes.add(plan, address, controllers).map_err(failed))?;
        }
        let cluster = Cluster::new(&nodes.aim(options));
        for address in clients {
            retry(options.timeout(), || {
                nodes.check_running()?;
                let brokers = cluster.ask(&mut cluster.connect_to(address)?, &[])?.brokers;
                (brokers.len() == count).then_some(()).ok_or_else(incomplete)
            })?;
        }
        let mut settings = Vec::new();
        for (address, id) in clients.iter().zip(1..) {
            let read = || nodes.read_settings(plan, id, &mut cluster.connect_to(address)?);
            settings.push(retry(options.timeout(), read)?);
        }
        nodes.settings = ReportedSettings::merge(settings.iter());
        Ok(nodes)
    }

    /// Makes the certificates, and returns what a client needs to trust them.
    fn prepare_tls(&mut self) -> Result<SecurityConfig, Error> {
        let tls = TlsSetup::create(&self.folders[0])?;
        self.tls_settings = tls.node_settings;
        let path = tls.client_file.to_string_lossy();
        SecurityConfig::read(&path, |warning| say!("{warning}"))
            .map_err(|error| Error::Usage(format!("{path}: {error}")))
    }

    /// The `options` with the address and the certificate of these nodes.
    pub fn aim(&self, options: &RunOptions) -> RunOptions {
        RunOptions {
            bootstrap_server: self.bootstrap.clone(),
            command_config: self.security.clone().or_else(|| options.command_config.clone()),
            ..options.clone()
        }
    }

    /// What the node `id` runs with. An option that it does not report counts as it was given.
    fn read_settings(
        &self,
        plan: &NodesPlan,
        id: usize,
        node: &mut ControlConnection,
    ) -> Result<ReportedSettings, Error> {
        // The topic's `ringlog.durability` tells what has become of --durability.
        let options =
            plan.given.iter().filter(|(key, _)| !key.contains('.') && key != "durability");
        let mut settings = ReportedSettings(options.cloned().collect());
        settings.set("version", &plan.version);
        let disks = plan.dirs.iter().filter_map(|dir| BlockDevice::of(dir)).map(|disk| disk.name());
        settings.set("disks", disks.collect::<Vec<_>>().join(" + "));
        let serving = self.log_lines(id).into_iter().find(|line| line["message"] == "serving");
        let serving = serving.ok_or_else(incomplete)?;
        for field in SERVING_FIELDS {
            if let Some(value) = serving.get(field) {
                settings.set(&field.replace('_', "-"), plain(value));
            }
        }
        let mut described = node.settings(RESOURCE_BROKER, &id.to_string())?;
        described.retain(|it| plan.given.iter().any(|(key, _)| *key == it.name));
        settings.add_described(&described);
        Ok(settings)
    }

    /// Adds the nodes' settings to those of a `run`, except those for which the run has no use.
    pub fn complete(&self, run: &mut ReportedSettings) {
        let has_followers = run.get("replication-factor") != Some("1");
        let has_groups = run.get("groups") != Some("0");
        let has_transactions = run.get("transactional").is_some_and(|it| it != "none");
        for (name, value) in &self.settings.0 {
            let is_used = match name.split('.').next().unwrap_or(name) {
                "replica" | "replication" => has_followers,
                "fetch-path" => has_followers || has_groups,
                "group" | "offsets" => has_groups,
                "transaction" | "transactional" => has_transactions,
                "share" | "new-address-wait-seconds" => false,
                _ => true,
            };
            if is_used && run.get(name).is_none() {
                run.set(name, value);
            }
        }
    }

    /// A warning for each setting in which the nodes differ from each other.
    pub fn differences(&self) -> impl Iterator<Item = String> {
        let mixed = self.settings.0.iter().filter(|(_, values)| values.contains(OR));
        mixed.map(|(name, values)| {
            format!("The nodes differed from each other in {name}: {values}.")
        })
    }

    /// The first node's warning that the setting with this name has no effect, if there is one.
    pub fn warning_about(&self, name: &str) -> Option<String> {
        self.log_lines(1).iter().find_map(|line| {
            let (names, reason) = line["message"].as_str()?.split_once(": has no effect")?;
            let is_named = names.split([' ', ',', '=']).any(|word| word == name);
            is_named.then(|| format!("{name} has no effect{reason}"))
        })
    }

    fn add(&mut self, plan: &NodesPlan, address: &str, controllers: &[String]) -> io::Result<()> {
        let id = self.processes.len() + 1;
        let mut command = Command::new(&plan.program);
        // These variables describe a real broker, such as the one of the container image.
        let names = std::env::vars_os().map(|variable| variable.0);
        for name in names.filter(|name| {
            ["RINGLOG_", "KAFKA_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        }) {
            command.env_remove(name);
        }
        command.args(["--stop-with-parent", "--http-listen=none", "--log-format=json"]);
        command.args(["--listen", address]);
        let own = |folder: &PathBuf| Ok(std::path::absolute(folder.join(id.to_string()))?.into());
        let dirs: Vec<OsString> = self.folders.iter().map(own).collect::<io::Result<_>>()?;
        command.arg("--data-dir").arg(dirs.join(",".as_ref()));
        if controllers.len() > 1 {
            let voters = controllers.iter().zip(1..).map(|(address, id)| format!("{id}@{address}"));
            let voters = voters.collect::<Vec<_>>().join(",");
            command.args(["--node-id", &id.to_string(), "--voters", &voters]);
        }
        if plan.is_memory_limited {
            command.env("RINGLOG_MEMORY", format!("{}M", 512 * plan.cpus[0].len()));
        }
        command.args(self.tls_settings.iter().map(|setting| flag("set", setting)));
        command.args(plan.given.iter().map(|(key, value)| flag(key, value)));
        // In a group of its own, a node outlives Ctrl-C until the run has ended in order.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
        self.processes.push(command.stderr(File::create(self.log(id))?).spawn()?);
        Ok(())
    }

    fn log(&self, id: usize) -> PathBuf {
        self.folders[0].join(format!("{id}.log"))
    }

    /// The fields of each line in a node's log. A line that is not JSON is a string.
    fn log_lines(&self, id: usize) -> Vec<Value> {
        let parse = |line: &str| {
            let event = serde_json::from_str::<Value>(line).unwrap_or_default();
            event.get("fields").cloned().unwrap_or_else(|| line.into())
        };
        fs::read_to_string(self.log(id)).unwrap_or_default().lines().map(parse).collect()
    }

    /// Fails with the end of a node's log if that node has exited.
    pub fn check_running(&mut self) -> Result<(), Error> {
        let mut processes = self.processes.iter_mut().zip(1..);
        let exited = processes.find_map(|(process, id)| Some((id, process.try_wait().ok()??)));
        let Some((id, status)) = exited else { return Ok(()) };
        let lines: Vec<String> = self.log_lines(id).iter().map(plain).collect();
        let end = lines[lines.len().saturating_sub(5)..].join("\n");
        Err(Error::Broker(format!(
            "node {id} has ended with {status}. Its last lines were:\n{end}"
        )))
    }
}

impl Drop for RunningNodes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        for folder in &self.folders {
            if let Err(error) = fs::remove_dir_all(folder) {
                say!("ringlog-loadgen: please delete {}: {error}", folder.display());
            }
        }
    }
}

/// The temporary error of nodes that are still starting.
fn incomplete() -> Error {
    Error::Refused("start".into(), ErrorCode::BrokerNotAvailable)
}

/// A value as text, without the quotes of a string.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), String::from)
}

/// Finds free ports below those that the kernel hands out, so that no new connection takes one.
fn free_addresses(count: usize) -> Result<Vec<String>, Error> {
    let candidates = (fastrand::u16(20_000..30_000)..32_768).map(|it| format!("127.0.0.1:{it}"));
    let free: Vec<String> =
        candidates.filter(|it| TcpListener::bind(it).is_ok()).take(count).collect();
    let none = || Error::io("find free ports", io::ErrorKind::AddrInUse.into());
    (free.len() == count).then_some(free).ok_or_else(none)
}
