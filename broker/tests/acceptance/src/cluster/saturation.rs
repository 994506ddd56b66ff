//! Three combined nodes with the default timeouts take writes while other programs use all cores
//! and the disk. No broker may be fenced, and the quorum may hold no election.

use std::fs;
use std::hint::spin_loop;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{available_parallelism, scope, sleep};
use std::time::{Duration, Instant};

use ringlog_loadgen::interrupt;
use ringlog_testkit::load::Running;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, Kind, Options, Quorum, Topology, words};
use super::{replicas, tools};
use crate::promises::Promises;

const LOAD: &str = "--topic load --producers 3 --message-bytes 500 --batch-messages 20 \
    --rate 400 --idempotent --duration 43200 --timeout 120";
/// How often a topic is created or deleted, so that the controllers have to use the disk too.
const CHANGE_INTERVAL: Duration = Duration::from_secs(20);

/// The options of `cargo acceptance cluster saturation`.
#[derive(clap::Args)]
pub struct Arguments {
    /// How long the machine is saturated
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=600))]
    minutes: u64,
    /// The number of busy loops. Give 0 if other work keeps the cores busy [default: one per core]
    #[arg(long)]
    busy_loops: Option<usize>,
}

/// Threads that use all the CPU time that they can get, until this value is dropped.
pub struct BusyLoops {
    is_over: Arc<AtomicBool>,
}

impl BusyLoops {
    /// Starts `count` threads.
    pub fn start(count: usize) -> Self {
        let is_over = Arc::<AtomicBool>::default();
        for is_over in std::iter::repeat_n(Arc::clone(&is_over), count) {
            std::thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    spin_loop()
                }
            });
        }
        Self { is_over }
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "saturation";
    interrupt::watch()?;
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let mut cluster = Cluster::start(workspace, &topology, Options::default())?;
    cluster.probe()?;
    cluster.create_topic("load", "--partitions 6")?;
    let (_, epoch) = cluster.await_quorum()?;
    let mut produce = cluster.loadgen.command("produce", cluster.bootstrap(), &words(LOAD));
    let load = Running::start(&mut produce)?;
    let is_over = AtomicBool::new(false);
    let before = cpu_ticks()?;
    let is_running = || !is_over.load(Ordering::Relaxed);
    let began = Instant::now();
    let length = Duration::from_secs(60 * arguments.minutes);
    let target = format!("of={}", cluster.folder().join("ballast").display());
    let loops = arguments.busy_loops.unwrap_or(available_parallelism()?.get());
    let busy_loops = BusyLoops::start(loops);
    let written_mib = scope(|threads| {
        let writer = threads.spawn(|| {
            let options = [
                "if=/dev/zero",
                &target,
                "bs=16M",
                "count=16",
                "oflag=direct",
                "conv=fsync,notrunc",
            ];
            let write = || process::output_of(Command::new("dd").args(options)).is_ok();
            256 * std::iter::repeat_with(|| is_running() && write()).take_while(|it| *it).count()
                as u64
        });
        let changed = change_topics(&mut cluster, began + length);
        is_over.store(true, Ordering::Relaxed);
        changed.map(|()| writer.join().expect("the writer does not panic"))
    })?;
    drop(busy_loops);
    let after = cpu_ticks()?;
    let busy = 1.0 - (after.0 - before.0) as f64 / (after.1 - before.1) as f64;
    promises.note("minutes", (began.elapsed().as_secs() / 60).to_string());
    promises.note("the cores were busy", format!("{:.1} %", 100.0 * busy));
    promises.note(
        "the other program wrote",
        format!("{} MiB/s", written_mib / began.elapsed().as_secs().max(1)),
    );
    load.stop()?.ok_or("the load generator failed")?;
    promises.exactly("elections", (cluster.await_quorum()?.1 - epoch).into(), 0);
    let mut fencings = 0;
    for id in cluster.ids() {
        fencings += cluster.server(id).log_text().matches("fenced a broker").count();
    }
    promises.exactly("brokers fenced", fencings as u64, 0);
    replicas::finish(cluster, promises)
}

fn change_topics(cluster: &mut Cluster<'_>, until: Instant) -> Result<(), Failure> {
    for change in ["--create --if-not-exists", "--delete --if-exists"].iter().cycle() {
        if Instant::now() >= until || interrupt::was_asked() {
            break;
        }
        let arguments = format!("{change} --topic churn");
        cluster.wait_until("a topic changes", |it| it.tool(tools::TOPICS, &arguments).map(drop))?;
        sleep(CHANGE_INTERVAL);
    }
    Ok(())
}

/// The clock ticks that all cores have been idle, and all their ticks.
fn cpu_ticks() -> Result<(u64, u64), Failure> {
    let text = fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> =
        text.split_whitespace().skip(1).take(8).map(str::parse).collect::<Result<_, _>>()?;
    // The fourth number is idle time, and the fifth is idle time with disk requests in flight.
    Ok((ticks[3] + ticks[4], ticks.iter().sum()))
}
