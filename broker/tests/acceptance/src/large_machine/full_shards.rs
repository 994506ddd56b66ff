//! Checks that the balancing relieves a shard that has no time left, and that it gives up where no
//! move can help.
//!
//! A small machine has no core for each shard. So each shard's thread gets a small CPU quota of its
//! own, and is then full at a known load, whatever else runs. The quotas follow from the CPU time
//! that the load takes on this machine.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ringlog_client::{BootstrapServers, BrokerClient, requests};
use ringlog_testkit::load::Running;
use ringlog_testkit::procfs::Task;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http};
use ringlog_wire::api::offset_commit::OffsetCommitResponse;

use super::Broker;
use super::balance::{MOVES, run};
use crate::cluster::harness::require;
use crate::cluster::sandbox::{self, Disk, Held};
use crate::connection::{Connection, OFFSET_COMMIT};
use crate::promises::Promises;
use crate::shard_moves::ask_for_shard;

/// Each producer has a topic of its own, with one partition.
const PRODUCERS: usize = 24;
/// Each producer's messages per second. Its batches do not grow, so a slow answer costs it rate.
const RATE: f64 = 2000.0;
/// The period of the CPU quotas.
const PERIOD: Duration = Duration::from_millis(100);
/// The quotas of a healthy shard, as multiples of what it takes without a quota. The tight one is
/// enough, because a shard that has to wait works in larger batches.
const TIGHT_QUOTA: f64 = 0.75;
const AMPLE_QUOTA: f64 = 1.7;
/// The broker has this long to relieve a shard. The rates are those of the last `WINDOW`.
const RELIEF_TIME: Duration = Duration::from_secs(60);
const WINDOW: Duration = Duration::from_secs(10);
/// Where no move can help, the moves are counted for this many minutes.
const WATCHED_MINUTES: usize = 6;
const FAILED_MOVES: &str = "ringlog_shard_moves_failed_total";
/// The group whose commits fill a shard. Each commit has this many offsets.
const GROUP: &str = "eager";
const COMMITTED_PARTITIONS: i32 = 500;

fn topic(producer: usize) -> String {
    format!("load-{producer}")
}

/// A broker under a steady, even load.
struct LoadedBroker {
    _load: Running,
    broker: Broker,
    shards: u16,
}

impl LoadedBroker {
    /// Starts the load, and gives each of the broker's shards the same number of its partitions.
    fn new(workspace: &Workspace, broker: Broker, shards: u16) -> Result<LoadedBroker, Failure> {
        let address = broker.server.address;
        let rate = RATE * PRODUCERS as f64;
        let arguments = format!(
            "--topic load --topics {PRODUCERS} --partitions 1 --per-topic --producers 1 --rate \
             {rate} --message-bytes 1000 --batch-messages 20 --compression gzip --duration 1h \
             --timeout 1h --keep-free 0"
        );
        let loaded = LoadedBroker { _load: run(workspace, address, &arguments)?, broker, shards };
        loaded.place(|producer| producer % usize::from(shards))?;
        Ok(loaded)
    }

    fn start(
        workspace: &Workspace,
        folder: &TemporaryFolder,
        shards: u16,
    ) -> Result<Self, Failure> {
        LoadedBroker::new(workspace, super::balance::start(workspace, folder, shards)?, shards)
    }

    /// Moves the partition of each producer to the shard that `shard_of` returns.
    fn place(&self, shard_of: impl Fn(usize) -> usize) -> Result<(), Failure> {
        let address = self.broker.server.address.to_string();
        let mut client = BrokerClient::connect(&BootstrapServers::new(&address))?;
        for producer in 0..PRODUCERS {
            let (topic, shard) = (topic(producer), shard_of(producer) as i32);
            eventually(|| {
                require(ask_for_shard(&mut client, &topic, 0, shard)?.is_none(), &*topic)
            })?;
        }
        Ok(())
    }

    /// The CPU time that the process takes in one [`PERIOD`], and that of its average shard.
    fn measure_cpu(&self) -> Result<(Duration, Duration), Failure> {
        let read = || -> Result<_, Failure> {
            let shards = self.broker.metrics()?.sum("ringlog_shard_cpu_seconds_total", &[]);
            Ok((Task::of(self.broker.server.id()).cpu_time()?, Duration::from_secs_f64(shards)))
        };
        let before = read()?;
        sleep(WINDOW);
        let after = read()?;
        let periods = WINDOW.div_duration_f64(PERIOD);
        let shard = (after.1 - before.1) / u32::from(self.shards);
        Ok(((after.0 - before.0).div_f64(periods), shard.div_f64(periods)))
    }

    /// Gives each shard a quota of its own. `quota_of` a shard is a multiple of the CPU time that
    /// the average shard takes now.
    fn limit_shards(&self, quota_of: impl Fn(u16) -> f64) -> Result<Vec<Held>, Failure> {
        let (_, needed) = self.measure_cpu()?;
        let mut limits = Vec::new();
        for task in Task::of(self.broker.server.id()).threads()? {
            let name = task.read("comm");
            if let Some(Ok(shard)) = name.trim().strip_prefix("shard-").map(str::parse) {
                let thread = task.number("status", "Pid:")? as u32;
                let quota = needed.mul_f64(quota_of(shard));
                limits.push(sandbox::limit_thread(thread, quota, PERIOD)?);
            }
        }
        require(limits.len() == usize::from(self.shards), "each shard must have one thread")?;
        Ok(limits)
    }

    /// The moves so far, including those that were given up.
    fn moves(&self) -> Result<f64, Failure> {
        let page = self.broker.metrics()?;
        Ok(page.sum(MOVES, &[]) + page.sum(FAILED_MOVES, &[]))
    }

    /// Watches for one [`WINDOW`], and adds what `/health` says to `answers`. Returns the rate of
    /// the worst-served producer, in percent of what it wants.
    fn watch(&self, answers: &mut Vec<String>) -> Result<f64, Failure> {
        let read = || -> Result<_, Failure> {
            let page = self.broker.metrics()?;
            let name = "kafka_server_brokertopicmetrics_messagesin_total";
            let of = |producer| page.sum(name, &[("topic", &topic(producer))]);
            Ok((Vec::from_iter((0..PRODUCERS).map(of)), Instant::now()))
        };
        let (before, began) = read()?;
        while began.elapsed() < WINDOW {
            sleep(WINDOW / 5);
            answers.push(http::get(self.broker.http, "/health")?.1);
        }
        let (after, ended) = read()?;
        let least = after.iter().zip(before).map(|(new, old)| new - old).fold(f64::MAX, f64::min);
        Ok(100.0 * least / (RATE * (ended - began).as_secs_f64()))
    }

    /// Checks that the broker relieves a shard that has just become full, and that `/health` has
    /// named the `cause` meanwhile.
    fn check_relief(&self, cause: &str, promises: &mut Promises) -> Result<(), Failure> {
        let moves_before = self.moves()?;
        let mut answers = Vec::new();
        let mut rates = Vec::new();
        for _ in 0..RELIEF_TIME.as_secs() / WINDOW.as_secs() {
            rates.push(self.watch(&mut answers)?);
        }
        promises.note("the worst producer in each 10 s", format!("{rates:.0?} % of its rate"));
        promises.note("moves", (self.moves()? - moves_before).to_string());
        let warning = answers.iter().find_map(|answer| {
            let mut texts = answer.split('"');
            texts.find(|text| text.contains("% busy"))
        });
        let found = warning.unwrap_or("none").to_string();
        let is_true = warning.is_some_and(|answer| answer.contains(cause));
        promises.of_speed(|promises| {
            promises.at_least(
                "the worst producer after a minute",
                rates[rates.len() - 1],
                90.0,
                "%",
            );
            promises.row("the first warning", found, format!("has \"{cause}\""), is_true);
        });
        Ok(())
    }

    /// Checks that the moves die down.
    fn check_rest(&self, promises: &mut Promises) -> Result<(), Failure> {
        let mut each_minute = Vec::new();
        for _ in 0..WATCHED_MINUTES {
            let before = self.moves()?;
            sleep(Duration::from_secs(60));
            each_minute.push(self.moves()? - before);
        }
        promises.note("the moves in each minute", format!("{each_minute:?}"));
        let log = std::fs::read_to_string(&self.broker.server.log)?;
        promises
            .note("pauses", log.matches("the balancing of the shards pauses").count().to_string());
        // By then the pauses take 160 s or more, so there is time for one more plan.
        let late = each_minute[WATCHED_MINUTES / 2..].iter().filter(|moves| **moves > 0.0).count();
        promises.of_speed(|promises| {
            promises.at_most("minutes with moves in the second half", late as f64, 1.0, "")
        });
        Ok(())
    }
}

/// One of four cores has a third of the others' speed.
pub fn slow_core(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "slow-core";
    let folder = TemporaryFolder::new(workspace.work(), "slow-core")?;
    let loaded = LoadedBroker::start(workspace, &folder, 4)?;
    let _limits =
        loaded.limit_shards(|shard| if shard == 2 { TIGHT_QUOTA / 3.0 } else { TIGHT_QUOTA })?;
    loaded.check_relief("its core is slow", promises)
}

/// One group's commits fill one of four cores.
pub fn busy_coordinator(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "busy-coordinator";
    let folder = TemporaryFolder::new(workspace.work(), "busy-coordinator")?;
    let loaded = LoadedBroker::start(workspace, &folder, 4)?;
    let address = loaded.broker.server.address;
    let mut connection = Connection::open(address)?;
    connection.create("committed", COMMITTED_PARTITIONS, "")?;
    connection.await_coordinator(GROUP, "committed")?;
    let _limits = loaded.limit_shards(|_| AMPLE_QUOTA)?;
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        // A failure cannot leave its thread, but its text can.
        let commit = || keep_committing(address, &is_over).map_err(|failure| failure.to_string());
        let members = [(); 16].map(|()| scope.spawn(commit));
        let outcome = loaded.check_relief(&format!("the group {GROUP}"), promises);
        is_over.store(true, Relaxed);
        members.into_iter().try_for_each(|member| member.join().expect("it does not panic"))?;
        outcome
    })
}

fn keep_committing(broker: SocketAddr, is_over: &AtomicBool) -> Result<(), Failure> {
    let mut connection = Connection::open(broker)?;
    let request = requests::offset_commit(GROUP, "committed", 0..COMMITTED_PARTITIONS, 1, "");
    while !is_over.load(Relaxed) {
        let _: OffsetCommitResponse = connection.call(&OFFSET_COMMIT, &request, GROUP)?;
    }
    Ok(())
}

/// Eight shards have one quota, which is too small for their load.
pub fn common_quota(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "common-quota";
    let folder = TemporaryFolder::new(workspace.work(), "common-quota")?;
    let loaded = LoadedBroker::start(workspace, &folder, 8)?;
    let (needed, _) = loaded.measure_cpu()?;
    let _limit = sandbox::limit_cpu(loaded.broker.server.id(), needed / 3, PERIOD)?;
    loaded.check_rest(promises)
}

/// The volume takes a fraction of what the producers write, and all partitions begin on one shard.
pub fn full_volume(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "full-volume";
    let folder = TemporaryFolder::new(workspace.work(), "full-volume")?;
    let disks = [Disk::mount(&folder.path().join("disk"), 8 << 30)?];
    let log_dirs = [folder.path().join("disk/data")];
    let broker = Broker::start(workspace, folder.path(), 4, &log_dirs)?;
    let loaded = LoadedBroker::new(workspace, broker, 4)?;
    loaded.place(|_| 1)?;
    let _throttled = sandbox::throttle_writes(loaded.broker.server.id(), &disks, 5_000_000)?;
    let flood = "--partitions 12 --message-bytes 1000 --duration 1h --timeout 1h --keep-free 0";
    let _flood = run(workspace, loaded.broker.server.address, flood)?;
    // With a quota of its own, the shard is busy enough to give partitions away.
    let _limits = loaded.limit_shards(|_| TIGHT_QUOTA)?;
    loaded.check_rest(promises)
}
