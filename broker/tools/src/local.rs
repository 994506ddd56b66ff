//! `ringlog local` runs a cluster on this machine, with one process for each node, until Ctrl-C.
//!
//! A node that is killed is started again a few seconds later, so that a user can watch a failover
//! and the recovery from it.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use ringlog_client::now;
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::cluster::wait_until_healthy;
use crate::connect::SecurityArgs;

/// How far above a node's port for clients its controller port and its HTTP port are. With the
/// default port, the first node gets the usual HTTP port 9644.
const CONTROLLER_PORTS_ABOVE: u16 = 100;
const HTTP_PORTS_ABOVE: u16 = 552;
const RESTART_AFTER: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

/// The options of `ringlog local`.
#[derive(Args, Clone, Debug)]
pub struct LocalArgs {
    /// The number of nodes. Each is a broker and a controller
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// The first node's port for clients. The other nodes get the following ports
    #[arg(long, default_value_t = 9092, value_parser = clap::value_parser!(u16).range(1..=64_000))]
    pub port: u16,
    /// The directory in which each node gets a data directory and a log file
    #[arg(long, value_name = "DIR", default_value = "./ringlog-local")]
    pub data_dir: PathBuf,
    /// How this command asks the nodes whether they are ready.
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Further flags for every node, after `--`
    #[arg(last = true, value_name = "FLAGS")]
    pub flags: Vec<String>,
}

struct NodeProcess {
    id: u16,
    process: Child,
    /// When the process is started again, if it has ended.
    restarts_at: Option<Instant>,
}

impl LocalArgs {
    fn address(&self, id: u16, above: u16) -> String {
        format!("127.0.0.1:{}", self.port + above + id - 1)
    }

    fn log_path(&self, id: u16) -> PathBuf {
        self.data_dir.join(format!("{id}.log"))
    }

    #[allow(clippy::disallowed_methods, reason = "this command runs no shard")]
    fn start(&self, id: u16) -> std::io::Result<NodeProcess> {
        let voter = |id| format!("{id}@{}", self.address(id, CONTROLLER_PORTS_ABOVE));
        let voters = (1..=self.nodes).map(voter).collect::<Vec<_>>().join(",");
        std::fs::create_dir_all(&self.data_dir)?;
        let log = std::fs::File::options().create(true).append(true).open(self.log_path(id))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--stop-with-parent", "--node-id", &id.to_string(), "--voters", &voters]);
        command.args(["--listen", &self.address(id, 0)]);
        command.args(["--http-listen", &self.address(id, HTTP_PORTS_ABOVE)]);
        command.arg("--data-dir").arg(self.data_dir.join(id.to_string())).args(&self.flags);
        // These are variables, so that the user's flags override them.
        command.envs([
            ("RINGLOG_SHARDS", "1"),
            ("RINGLOG_MEMORY", "256M"),
            ("RINGLOG_CPUS", "none"),
        ]);
        // In a group of its own, a node gets Ctrl-C only once: from this command.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn()?;
        println!(
            "node {id}: {}, process {}, log {}",
            self.address(id, 0),
            process.id(),
            self.log_path(id).display()
        );
        Ok(NodeProcess { id, process, restarts_at: None })
    }

    /// Restarts a node that was killed.
    ///
    /// # Errors
    /// The node has ended with an error of its own, which a restart would only repeat.
    fn supervise(&self, node: &mut NodeProcess) -> anyhow::Result<()> {
        let id = node.id;
        match (node.process.try_wait()?, node.restarts_at) {
            (Some(status), _) if status.code().is_some_and(|code| code != 0) => {
                let log = std::fs::read_to_string(self.log_path(id)).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default().trim_start_matches("ringlog: ");
                bail!("node {id} has failed: {last} (see {})", self.log_path(id).display());
            }
            (Some(_), None) => {
                println!(
                    "node {id} has ended, and starts again in {} seconds",
                    RESTART_AFTER.as_secs()
                );
                node.restarts_at = Some(now() + RESTART_AFTER);
            }
            (Some(_), Some(at)) if at <= now() => *node = self.start(id)?,
            _ => {}
        }
        Ok(())
    }
}

/// Runs the cluster until a signal arrives or a node fails.
///
/// # Errors
/// A node cannot start, or has failed.
pub fn run(args: &LocalArgs) -> anyhow::Result<()> {
    let is_stopping = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_stopping))?;
    }
    let bootstrap = (1..=args.nodes).map(|id| args.address(id, 0)).collect::<Vec<_>>().join(",");
    let brokers = args.security.bootstrap(&bootstrap)?;
    let nodes: Result<Vec<NodeProcess>, _> = (1..=args.nodes).map(|id| args.start(id)).collect();
    let mut nodes = nodes.with_context(|| format!("--data-dir {}", args.data_dir.display()))?;
    let mut outcome = Ok(());
    let mut goes_on = || {
        if outcome.is_ok() {
            outcome = nodes.iter_mut().try_for_each(|node| args.supervise(node));
        }
        outcome.is_ok() && !is_stopping.load(Ordering::Relaxed)
    };
    if wait_until_healthy(&brokers, args.nodes.into(), &mut goes_on) {
        println!("The cluster is ready at {bootstrap}. Press Ctrl-C to stop it.");
    }
    while goes_on() {
        std::thread::sleep(POLL);
    }
    nodes.retain_mut(|node| matches!(node.process.try_wait(), Ok(None)));
    for node in &nodes {
        // This fails only if the process has just ended.
        let _ = kill_process(Pid::from_child(&node.process), Signal::TERM);
    }
    let is_clean =
        |node: &mut NodeProcess| node.process.wait().is_ok_and(|status| status.success());
    let failures = nodes.iter_mut().map(is_clean).filter(|is_clean| !is_clean).count();
    outcome?;
    println!("The cluster has stopped{}.", if failures == 0 { " cleanly" } else { "" });
    Ok(())
}
