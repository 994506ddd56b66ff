//! A rolling upgrade under load, and the rollback. An older Ringlog founds a cluster of three
//! nodes, which then change to this version one at a time, and change back. The steps are those of
//! `broker/docs/operating/upgrading.md`. A second cluster changes its version after kills.
//!
//! No acknowledged record may be lost or duplicated, and the replicas must have the same bytes.
//! Without kills, no client may see an error. That cluster also has a bucket, schemas and a mirror.

mod belongings;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use ringlog_testkit::process::Signal;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, process};

use self::belongings::Belongings;
use super::harness::{Cluster, Kind, Options, Quorum, Topology, comma_separated, require};
use super::replicas::{self, Until};
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use crate::promises::Promises;

/// The options of `cargo acceptance cluster upgrade`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The `ringlog` program of the old version
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    old: Option<PathBuf>,
    /// Build the old version from this commit or tag
    #[arg(long, value_name = "COMMIT", required_unless_present = "old")]
    from: Option<String>,
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "start";
    let old = match &arguments.old {
        Some(path) => path.clone(),
        None => workspace.build_commit(arguments.from.as_deref().expect("clap requires it"))?,
    };
    let old = old.canonicalize().map_err(|error| format!("{}: {error}", old.display()))?;
    let new = workspace.binaries().join("ringlog").canonicalize()?;
    require(old != new, "the old program is the new one")?;
    for (name, program) in [("old version", &old), ("new version", &new)] {
        promises.note(name, ringlog(program, &["--version"])?.trim().into());
    }
    with_stops(workspace, &old, &new, promises)?;
    with_kills(workspace, &old, &new, promises)
}

/// Changes the version of each node after a clean stop.
fn with_stops(
    workspace: &Workspace,
    old: &Path,
    new: &Path,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let bucket = TemporaryFolder::new(&std::path::absolute(workspace.work())?, "bucket")?;
    let options = Options {
        settings: belongings::SETTINGS.into(),
        bucket_folder: Some(bucket.path().into()),
        is_registry_open: true,
        ..Options::default()
    };
    let mut cluster = found_cluster(workspace, old, options)?;
    let mut belongings = Belongings::create(&mut cluster, old)?;
    let mut workload = Workload::start(&mut cluster, PROTOCOLS)?;
    for (part, program) in [("upgrade", new), ("rollback", old)] {
        promises.part = part;
        for id in cluster.ids() {
            cluster.stop_broker(id)?;
            start_nodes(&mut cluster, &[id], program, promises)?;
            // Both versions must understand the metadata that the active controller writes now.
            cluster.create_topic(&format!("{part}-{id}"), "--partitions 2")?;
            belongings.extend(&mut cluster)?;
            workload.await_progress(&mut cluster)?;
        }
        belongings.report(promises);
        replicas::compare(&mut cluster, Until::HighWatermark, promises)?;
    }
    promises.part = "end";
    let stall_ms = workload.history.longest_stall_ms(0..u64::MAX);
    promises.note("longest stall of writes", format!("{stall_ms} ms"));
    workload.finish(&mut cluster, ClientErrors::Forbidden, promises)?;
    replicas::finish(cluster, promises)
}

/// Changes the version after `kill -9`, so that each version recovers the files of the other one.
/// All nodes are also killed at once, because a running peer would replace what a recovery loses.
fn with_kills(
    workspace: &Workspace,
    old: &Path,
    new: &Path,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "start";
    let mut cluster = found_cluster(workspace, old, Options::default())?;
    let mut workload = Workload::start(&mut cluster, PROTOCOLS)?;
    // The prober moves partitions, which leaves their records in the journals of several shards.
    cluster.probe()?;
    let all = cluster.ids();
    for (part, at_once) in [("single kills", 1), ("kills of all", all.len())] {
        promises.part = part;
        for program in [new, old] {
            for ids in all.chunks(at_once) {
                ids.iter().try_for_each(|id| cluster.server(*id).signal(Signal::STOP))?;
                ids.iter().try_for_each(|id| cluster.kill_broker(*id))?;
                start_nodes(&mut cluster, ids, program, promises)?;
                workload.await_progress(&mut cluster)?;
            }
            replicas::compare(&mut cluster, Until::HighWatermark, promises)?;
        }
    }
    promises.part = "end";
    workload.finish(&mut cluster, ClientErrors::Allowed, promises)?;
    replicas::finish(cluster, promises)
}

/// Starts a new cluster of three combined nodes that run `program`.
fn found_cluster<'a>(
    workspace: &'a Workspace,
    program: &Path,
    options: Options,
) -> Result<Cluster<'a>, Failure> {
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let options = Options { program: Some(program.into()), ..options };
    let cluster = Cluster::start(workspace, &topology, options)?;
    require_runs(&cluster, 1, program)?;
    Ok(cluster)
}

/// Starts nodes with `program`, and lets them lead their partitions again.
fn start_nodes(
    cluster: &mut Cluster<'_>,
    ids: &[u8],
    program: &Path,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let began = Instant::now();
    cluster.use_program(program);
    ids.iter().try_for_each(|id| cluster.spawn_broker(*id, Kind::Ringlog))?;
    for id in ids {
        cluster.await_serving(*id)?;
        require_runs(cluster, *id, program)?;
    }
    let start = began.elapsed();
    cluster.wait_until("ringlog cluster status reports a healthy cluster", |it| {
        ringlog(program, &["cluster", "status", "--bootstrap-server", &it.bootstrap()]).map(drop)
    })?;
    cluster.elect_preferred()?;
    let (active, epoch) = cluster.await_quorum()?;
    let found = format!("serves after {start:.1?}; controller {active} leads epoch {epoch}");
    promises.note(&format!("node {}", comma_separated(ids.iter())), found);
    Ok(())
}

/// Fails unless the kernel says that the node's process runs `program`.
fn require_runs(cluster: &Cluster<'_>, id: u8, program: &Path) -> Result<(), Failure> {
    let running = fs::read_link(format!("/proc/{}/exe", cluster.server(id).id()))?;
    require(running == program, format!("node {id} runs {}", running.display()))
}

fn ringlog(program: &Path, arguments: &[&str]) -> Result<String, Failure> {
    process::output_of(std::process::Command::new(program).args(arguments))
}
