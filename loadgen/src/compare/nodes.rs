//! Starts the Ringlog nodes of one run, and removes them with their data.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use ringlog_wire::ErrorCode;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::machine::on_cpus;
use crate::net::control::retry;
use crate::options::Options;

/// How the nodes of a configuration are started.
pub struct NodesPlan {
    pub program: PathBuf,
    pub flags: Vec<String>,
    /// The CPUs of each node, one for each of its shards.
    pub cpus: Vec<Vec<usize>>,
}

/// Running nodes. Dropping them kills them, and deletes the folders that were created for them.
pub struct Nodes {
    /// The addresses of all nodes.
    pub bootstrap: String,
    /// One on each disk. The first also has the logs of the nodes.
    folders: Vec<PathBuf>,
    processes: Vec<Child>,
}

impl Nodes {
    /// Starts the nodes with their data below `parents`, and waits until each knows all others.
    pub fn start(plan: &NodesPlan, parents: &[PathBuf], options: &Options) -> Result<Nodes, Error> {
        let count = plan.cpus.len();
        let addresses = free_addresses(2 * count)?;
        let (clients, controllers) = addresses.split_at(count);
        let bootstrap = clients.join(",");
        let mut nodes = Nodes { bootstrap, folders: Vec::new(), processes: Vec::new() };
        for parent in parents {
            let folder = parent.join(format!("ringlog-compare-data-{}", std::process::id()));
            fs::create_dir(&folder)
                .map_err(|it| Error::io(format!("create {}", folder.display()), it))?;
            nodes.folders.push(folder);
        }
        for (cpus, address) in plan.cpus.iter().zip(clients) {
            let failed = |error| Error::io(format!("start {}", plan.program.display()), error);
            on_cpus(cpus, || nodes.add(plan, address, controllers).map_err(failed))?;
        }
        let cluster = Cluster::new(options);
        for address in clients {
            retry(options.timeout(), || {
                nodes.check_running()?;
                let brokers = cluster.ask(&mut cluster.connect_to(address)?, &[])?.brokers;
                let incomplete = || Error::Refused("start".into(), ErrorCode::BrokerNotAvailable);
                (brokers.len() == count).then_some(()).ok_or_else(incomplete)
            })?;
        }
        Ok(nodes)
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
        command.args(["--stop-with-parent", "--http-listen=none", "--listen", address]);
        let own = |folder: &PathBuf| Ok(std::path::absolute(folder.join(id.to_string()))?.into());
        let dirs: Vec<OsString> = self.folders.iter().map(own).collect::<io::Result<_>>()?;
        command.arg("--data-dir").arg(dirs.join(",".as_ref()));
        if controllers.len() > 1 {
            let voters = controllers.iter().zip(1..).map(|(address, id)| format!("{id}@{address}"));
            let voters = voters.collect::<Vec<_>>().join(",");
            command.args(["--node-id", &id.to_string(), "--voters", &voters]);
            // By default, each node would take a quarter of the machine's memory.
            command.env("RINGLOG_MEMORY", format!("{}M", 512 * plan.cpus[0].len()));
        }
        // In a group of its own, a node outlives Ctrl-C until the run has ended in order.
        command.args(&plan.flags).process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
        self.processes.push(command.stderr(File::create(self.log(id))?).spawn()?);
        Ok(())
    }

    fn log(&self, id: usize) -> PathBuf {
        self.folders[0].join(format!("{id}.log"))
    }

    /// Fails with the end of a node's log if that node has exited.
    pub fn check_running(&mut self) -> Result<(), Error> {
        let mut processes = self.processes.iter_mut().zip(1..);
        let exited = processes.find_map(|(process, id)| Some((id, process.try_wait().ok()??)));
        let Some((id, status)) = exited else { return Ok(()) };
        let log = fs::read_to_string(self.log(id)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(5)..].join("\n");
        Err(Error::Broker(format!(
            "node {id} has ended with {status}. Its last lines were:\n{end}"
        )))
    }
}

impl Drop for Nodes {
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

/// Finds free ports below those that the kernel hands out, so that no new connection takes one.
fn free_addresses(count: usize) -> Result<Vec<String>, Error> {
    let candidates = (fastrand::u16(20_000..30_000)..32_768).map(|it| format!("127.0.0.1:{it}"));
    let free: Vec<String> =
        candidates.filter(|it| TcpListener::bind(it).is_ok()).take(count).collect();
    let none = || Error::io("find free ports", io::ErrorKind::AddrInUse.into());
    (free.len() == count).then_some(free).ok_or_else(none)
}
