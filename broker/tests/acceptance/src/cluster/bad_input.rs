//! Tests operator mistakes against a real controller. Each must give a precise message and leave
//! the cluster and its records unchanged.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::kafka::CLUSTER_ID;
use ringlog_testkit::process::Signal;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, eventually, now_ms, process};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::harness::{Cluster, FIRST_CONTROLLER, Kind, Options, Topology, require, words};
use super::{replicas, takeover, tools};
use crate::connection::Connection;
use crate::promises::Promises;

const OTHER_CLUSTER_ID: &str = "b3RoZXItY2x1c3Rlci0wMQ";
/// The node id of the misconfigured broker. It also determines its address and directory.
const NEWCOMER: u8 = 9;
const RECORDS: u64 = 19_200;

/// Long enough for a failed log to be reopened, and for its followers to learn its new end offset.
const REOPENED_WITHIN: Duration = Duration::from_secs(6);

/// A misconfiguration with which a broker must refuse to start.
#[derive(Default)]
struct Mistake {
    name: &'static str,
    /// A flag that is added or replaced, and its value.
    flag: Option<[&'static str; 2]>,
    /// The cluster id and node id in the directory's `meta.properties`.
    directory_of: Option<(&'static str, u8)>,
    /// What the last line of the log must contain.
    message: &'static str,
}

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "bad input";
    let mut cluster =
        Cluster::start(workspace, &Topology::of(&[Kind::Ringlog; 3]), Options::default())?;
    cluster.probe()?;
    cluster.create_topic("kept", "--partitions 3")?;
    let arguments =
        format!("--topic kept --producers 3 --idempotent --verify --messages {RECORDS}");
    cluster.loadgen.run("produce", cluster.any_address(), &words(&arguments))?;
    damaged_leader(&mut cluster, promises)?;
    let none = Mistake::default;
    for mistake in [
        Mistake {
            name: "wrong cluster id",
            flag: Some(["--cluster-id", OTHER_CLUSTER_ID]),
            message: OTHER_CLUSTER_ID,
            ..none()
        },
        Mistake {
            name: "node id in use",
            flag: Some(["--node-id", "1"]),
            message: "node id 1 is in use",
            ..none()
        },
        Mistake {
            name: "directory of another cluster",
            directory_of: Some((OTHER_CLUSTER_ID, NEWCOMER)),
            message: OTHER_CLUSTER_ID,
            ..none()
        },
        Mistake {
            name: "directory of another node",
            directory_of: Some((CLUSTER_ID, 77)),
            message: " 77",
            ..none()
        },
    ] {
        expect_refusal(&mut cluster, &mistake, promises)?;
    }
    restarts(&mut cluster, promises)?;
    unreachable_controller(&mut cluster, promises)?;
    unwritable_directory(&mut cluster, promises)?;
    cluster.elect_preferred()?;
    let read =
        cluster.loadgen.run("consume", cluster.any_address(), &words("--topic kept --verify"))?;
    promises.exactly("records kept", read.messages, RECORDS);
    replicas::finish(cluster, promises)?;
    takeover::run(workspace, promises)
}

fn expect_refusal(
    cluster: &mut Cluster<'_>,
    mistake: &Mistake,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let data = cluster.data(NEWCOMER);
    fs::create_dir_all(&data)?;
    if let Some((cluster_id, node_id)) = mistake.directory_of {
        let text = format!(
            "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\n\
             directory.id=c29tZS1kaXJlY3RvcnktMQ\n"
        );
        fs::write(data.join("meta.properties"), text)?;
    }
    let mut command = cluster.ringlog_command(NEWCOMER);
    if let Some([flag, value]) = mistake.flag {
        match command.iter().position(|word| word == flag) {
            Some(at) => command[at + 1] = value.into(),
            None => command.extend([flag.into(), value.into()]),
        }
    }
    let mut server = cluster.spawn(NEWCOMER, command)?;
    cluster.wait_until(&format!("a broker exits ({})", mistake.name), |_| {
        require(server.exit_status()?.is_some(), server.failure("still runs"))
    })?;
    let has_failed = server.exit_status()?.and_then(|it| it.code()).is_some_and(|code| code != 0);
    let log = server.log_text();
    let last = log.lines().last().unwrap_or_default();
    let promise = format!("exits and says {:?}", mistake.message);
    promises.row(mistake.name, last.into(), promise, has_failed && last.contains(mistake.message));
    fs::remove_file(&server.log)?;
    Ok(fs::remove_dir_all(data)?)
}

/// A leader's write fails, and the recovery that follows finds committed records damaged. The
/// other replicas must keep theirs. Needs root, and a file system with `chattr +i`.
fn damaged_leader(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    cluster.create_topic("damaged", "--replica-assignment 1:2:3")?;
    let arguments = format!("--topic damaged --producers 1 --acks all --messages {RECORDS}");
    cluster.loadgen.run("produce", cluster.any_address(), &words(&arguments))?;
    let segment = cluster.data(1).join("damaged-0/00000000000000000000.log");
    eventually(|| {
        require(fs::read(&segment)?.iter().skip(104_096).any(|it| *it != 0), "not written")
    })?;
    fs::File::options().write(true).open(&segment)?.write_all_at(b"damage", 100_000)?;
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(now_ms(), None, Some(b"only in the journal"), &[]);
    let mut leader = Connection::open(cluster.address(1))?;
    let chattr = |flag: &str| process::run("chattr", [flag.as_ref(), segment.as_os_str()]);
    chattr("+i")?;
    let appended = leader.append("damaged", batch.finish());
    let failed = eventually(|| {
        let fetched = leader.fetch("damaged", 0, IsolationLevel::ReadUncommitted, 1, 0)?;
        require(!fetched.error_code.is_none(), "the write did not fail")
    });
    chattr("-i")?;
    appended.and(failed)?;
    std::thread::sleep(REOPENED_WITHIN);
    cluster.kill_broker(1)?;
    cluster.start_broker(1, Kind::Ringlog)?;
    cluster.elect_preferred()?;
    let mut leader = Connection::open(cluster.address(1))?;
    let end = eventually(|| leader.end_offset("damaged", IsolationLevel::ReadUncommitted))?;
    promises.exactly("records after damage to the leader's", end as u64, RECORDS + 1);
    Ok(())
}

/// A broker that cannot apply a topic deletion must exit, or it would serve stale metadata forever.
fn unwritable_directory(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    cluster.create_topic("doomed", "--replica-assignment 1:2:3")?;
    let mut server = cluster.spawn(NEWCOMER, cluster.ringlog_command(NEWCOMER))?;
    cluster
        .wait_until("the broker joins", |it| require(it.is_ready(NEWCOMER), "/ready says no"))?;
    let data = cluster.data(NEWCOMER);
    // Remove the checkpoint to force a write: the broker does not rewrite an unchanged file.
    fs::remove_file(data.join("recovery-point-offset-checkpoint"))?;
    let chattr = |flag: &str| process::run("chattr", [flag.as_ref(), data.as_os_str()]);
    chattr("+i")?;
    let exit = cluster.tool(tools::TOPICS, "--delete --topic doomed").and_then(|_| {
        cluster.wait_until("the broker exits", |_| {
            require(server.exit_status()?.is_some(), server.failure("still runs"))
        })
    });
    chattr("-i")?;
    promises.note("exit after a deletion on an unwritable disk", format!("{:.1?}", exit?));
    Ok(())
}

fn restarts(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let time = cluster.stop_broker(1)? + cluster.start_broker(1, Kind::Ringlog)?;
    // The controller rejects a broker's new registration until its previous session has expired.
    promises.note("stop and start", format!("{time:.1?}"));
    cluster.elect_preferred()?;
    cluster.kill_broker(2)?;
    let time = cluster.start_broker(2, Kind::Ringlog)?;
    promises.note("start after kill -9", format!("{time:.1?}"));
    cluster.elect_preferred()?;
    // A leader returns without its records while its session is still alive.
    cluster.kill_broker(3)?;
    fs::remove_dir_all(cluster.data(3))?;
    let time = cluster.start_broker(3, Kind::Ringlog)?;
    promises.note("start on a wiped disk", format!("{time:.1?}"));
    cluster.elect_preferred()
}

fn unreachable_controller(
    cluster: &mut Cluster<'_>,
    promises: &mut Promises,
) -> Result<(), Failure> {
    cluster.server(FIRST_CONTROLLER).signal(Signal::STOP)?;
    let mut server = cluster.spawn(NEWCOMER, cluster.ringlog_command(NEWCOMER))?;
    let address = cluster.controller_addresses();
    let mut warning = String::new();
    cluster.wait_until("a broker warns of its controller", |_| {
        let log = server.log_text();
        let line = log.lines().find(|line| line.contains("WARN") && line.contains(&address));
        warning = line.ok_or_else(|| server.failure("does not"))?.into();
        Ok(())
    })?;
    server.check_alive()?;
    let was_ready = cluster.is_ready(NEWCOMER);
    cluster.server(FIRST_CONTROLLER).signal(Signal::CONT)?;
    cluster
        .wait_until("the broker joins", |it| require(it.is_ready(NEWCOMER), "/ready says no"))?;
    promises.row("unreachable controller", warning, "not ready; joins later".into(), !was_ready);
    server.stop()
}
