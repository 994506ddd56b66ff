//! The simulation of one seed: a disk, a log on that disk, and a model of the log.
//!
//! Invariants checked, in addition to the log's own assertions:
//! - The written and flushed offsets only grow between truncations.
//! - After a crash the log opens and holds exactly a prefix of the appended batches. The prefix
//!   reaches at least the written offset after a process crash, and the flushed offset after a
//!   power loss.
//! - Producer state, epochs, indexes and snapshots match a replay of those batches.
//! - So do the open transactions, the last stable offset and the aborted transactions reported for
//!   any range. Below the last stable offset, no transaction is open and every abort is reported.
//! - Reads return exactly the requested batches. A clean close leaves exact sizes and no stray
//!   file.
//! - Retention deletes exactly the segments that Kafka would, and their files leave the disk.
//! - No op breaks a rule of `ops.rs`.

mod actions;
mod checks;
mod follower;
pub mod model;
mod retention;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use ringlog_wire::Uuid;

use super::{Crash, Fault, FaultPoint, Random, SimDisk, SimMemory};
use crate::ops::{Disk, DiskErrorKind};
use crate::producer::ProducerHistory;
use crate::segment::file_name;
use crate::{Durability, Log, LogConfig, LookBack, OpenError, RecoveryHint, RetentionConfig};
use model::Model;

/// The partition's directory.
const DIR: &str = "topic-0";
/// A log that still issues ops after this many steps counts as stuck.
const DRAIN_STEPS_MAX: usize = 100_000;

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// The number of actions in the run.
    pub actions: u64,
    /// Whether the actions include crashes, faults, truncations and closes.
    pub chaos: bool,
    /// A fault to inject at a fixed point.
    pub fault: Option<(FaultPoint, Fault)>,
    /// The kind of crash, when the fault stops the machine.
    pub crash: Crash,
    /// The seed for the disk's random choices only.
    pub disk_seed: u64,
    /// Whether to print a trace of the run.
    pub trace: bool,
}

impl Plan {
    /// Derives a whole plan from `seed`.
    pub fn random(seed: u64) -> Self {
        let actions = 80 + seed % 240;
        let crash = Crash::Process;
        let trace = std::env::var_os("RINGLOG_TRACE").is_some();
        Self { seed, actions, chaos: true, fault: None, crash, disk_seed: seed, trace }
    }
}

/// Counts the events of a run, for the report.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimulationCounts {
    pub batches: u64,
    pub duplicates: u64,
    pub markers: u64,
    pub reads: u64,
    pub opens: u64,
    pub crashes: u64,
    pub faults: u64,
    pub ops: u64,
    pub calls: u64,
    pub expired: u64,
}

impl SimulationCounts {
    pub fn add(&mut self, other: &SimulationCounts) {
        self.batches += other.batches;
        self.duplicates += other.duplicates;
        self.markers += other.markers;
        self.reads += other.reads;
        self.opens += other.opens;
        self.crashes += other.crashes;
        self.faults += other.faults;
        self.ops += other.ops;
        self.calls += other.calls;
        self.expired += other.expired;
    }
}

/// The state of one simulation run.
pub struct World {
    plan: Plan,
    random: Random,
    config: LogConfig,
    disk: SimDisk,
    memory: SimMemory,
    model: Model,
    log: Option<Log<SimMemory>>,
    /// The contents of the broker's checkpoint files (this field and the next two).
    recovery_point: i64,
    log_start: i64,
    clean: bool,
    /// The producer history that the last clean stop saved.
    history: Option<ProducerHistory>,
    /// How many batches of each producer the log remembered at the last clean stop.
    remembered: BTreeMap<i64, usize>,
    now_ms: i64,
    /// The simulated producers.
    senders: Vec<actions::Sender>,
    /// Files that were damaged on purpose. After a clean stop, the log may not notice the damage.
    damaged: BTreeSet<PathBuf>,
    counts: SimulationCounts,
}

impl World {
    /// Runs a plan to its end.
    pub fn run(plan: Plan) -> Result<SimulationCounts> {
        let mut world = World::new(plan);
        world.open()?;
        for _ in 0..world.plan.actions {
            world.act()?;
            world.look()?;
        }
        if world.plan.chaos {
            world.disk.heal();
        }
        if world.log.as_ref().is_some_and(|log| log.is_failed()) || world.disk.is_stopped() {
            world.crash(world.plan.crash)?;
        }
        world.close()?;
        world.open()?;
        world.close()?;
        let counts = SimulationCounts {
            ops: world.disk.ops_count(),
            calls: world.disk.calls_count(),
            faults: world.disk.faults_count(),
            ..world.counts
        };
        Ok(counts)
    }

    fn new(plan: Plan) -> World {
        let mut random = Random::new(plan.seed);
        let config = draw_config(&mut random);
        let mut disk = SimDisk::new(plan.disk_seed ^ 0xD15C);
        disk.fill_with_stale(random.chance(1, 3));
        if let Some((point, fault)) = plan.fault {
            disk.inject(point, fault);
        }
        let memory = SimMemory::new(random.pick(&[96 << 10, 256 << 10, 4 << 20]));
        let senders = (0..1 + random.below(6)).map(|id| actions::Sender::new(id as i64)).collect();
        World {
            plan,
            random,
            config,
            disk,
            memory,
            model: Model::default(),
            log: None,
            recovery_point: 0,
            log_start: 0,
            clean: false,
            history: None,
            remembered: BTreeMap::new(),
            now_ms: 1_000_000,
            senders,
            damaged: BTreeSet::new(),
            counts: SimulationCounts::default(),
        }
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        if self.plan.trace {
            let offsets = self.log.as_ref().map(|log| {
                let promised = (log.flushed_offset(), log.written_offset(), log.end_offset());
                (log.recovery_point(), promised)
            });
            println!("{} {offsets:?}", what());
        }
    }

    fn log(&mut self) -> &mut Log<SimMemory> {
        self.log.as_mut().expect("the log is open")
    }

    /// Opens the log, retrying after faults and crashes, and checks its contents.
    fn open(&mut self) -> Result<()> {
        let topic_id = Uuid([7; 16]);
        loop {
            let hint = RecoveryHint {
                clean: self.clean,
                recovery_point: self.recovery_point,
                log_start: self.log_start,
                ..RecoveryHint::default()
            };
            let config = self.config.clone();
            let faults = self.disk.faults_count();
            // After a clean stop the history must suffice. An older history must be ignored.
            let bytes_max = if self.clean { 0 } else { LookBack::default().bytes_max };
            let look_back = LookBack { bytes_max, history: self.history.as_ref() };
            match Log::open_with(&mut self.disk, DIR, config, hint, topic_id, look_back) {
                Ok((log, report)) => {
                    self.log = Some(log);
                    self.trace(|| format!("open {hint:?}: {report:?}"));
                    break;
                }
                // Stale blocks of a lost segment look like that segment under a new name, so an
                // operator has to decide. A failed attempt is repeated.
                Err(OpenError::MisnamedSegment { path, first_offset })
                    if self
                        .disk
                        .content(&path.with_file_name(file_name(first_offset, "log")))
                        .is_none() =>
                {
                    _ = self.disk.truncate(&path, 0);
                }
                Err(error) if self.disk.faults_count() == faults && !self.disk.is_stopped() => {
                    bail!("the log does not open: {error:?}, hint {hint:?}");
                }
                Err(error) => {
                    self.trace(|| format!("open failed: {error}"));
                    self.clean = false;
                    let mut crash = Crash::Process;
                    if self.disk.is_stopped() {
                        crash = self.plan.crash;
                        self.disk.crash(crash);
                        self.counts.crashes += 1;
                    }
                    self.forget(crash);
                }
            }
        }
        self.counts.opens += 1;
        self.disk.attach(Path::new(DIR));
        self.check_opened()?;
        self.clean = false;
        Ok(())
    }

    /// Crashes the log and opens it again.
    fn crash(&mut self, crash: Crash) -> Result<()> {
        self.trace(|| format!("crash {crash:?}"));
        self.log = None;
        self.disk.crash(crash);
        self.counts.crashes += 1;
        self.clean = false;
        self.forget(crash);
        self.open()
    }

    /// Lowers the model's written offset to what must survive this kind of crash.
    fn forget(&mut self, crash: Crash) {
        if crash == Crash::Power || self.disk.take_lost_flush() {
            self.model.written = self.model.flushed;
        }
    }

    /// Closes the log cleanly and checks its files. A fault during the close counts as a crash.
    fn close(&mut self) -> Result<()> {
        self.drain()?;
        self.remove_deleted_files();
        let Some(log) = self.log.take() else { return Ok(()) };
        if log.is_failed() {
            self.log = Some(log);
            return self.crash(self.plan.crash);
        }
        let faults = self.disk.faults_count();
        self.history = log.producer_history();
        let known = log.producers().iter();
        self.remembered = known.map(|(id, entry)| (id, entry.batches().len())).collect();
        match log.close(&mut self.disk) {
            Ok(()) => {
                self.model.written = self.model.end();
                self.model.flushed = self.model.end();
                self.recovery_point = self.model.end();
                self.log_start = self.model.log_start;
                self.clean = true;
                self.trace(|| format!("closed: {:?}", self.disk.files()));
                self.check_closed()
            }
            Err(error) if self.disk.faults_count() == faults => {
                bail!("the log does not close: {error:?}")
            }
            Err(_) => {
                self.crash(self.plan.crash)?;
                self.close()
            }
        }
    }

    /// Runs the disk until the log has no ops left.
    fn drain(&mut self) -> Result<()> {
        for _ in 0..DRAIN_STEPS_MAX {
            self.take_ops();
            if self.disk.in_flight() == 0 {
                break;
            }
            if !self.step_disk()? {
                return Ok(());
            }
        }
        let failed = self.log.as_ref().is_some_and(|log| log.is_failed());
        let end = self.model.end();
        let log = self.log();
        if log.ops_in_flight() > 0 {
            bail!("the log waits for ops that it never handed out");
        }
        if !failed && log.written_offset() != end {
            let written = log.written_offset();
            bail!("idle with {written} written of {end}");
        }
        let synced = log.config().durability == Durability::Synced;
        if !failed && synced && log.flushed_offset() != end {
            let flushed = log.flushed_offset();
            bail!("idle with {flushed} flushed of {end}");
        }
        Ok(())
    }

    fn take_ops(&mut self) {
        let mut ops = Vec::new();
        self.log().take_ops(&mut ops);
        for op in ops {
            if self.plan.trace {
                self.trace(|| {
                    format!("  op {} file {} {}", op.id, op.file.0, SimDisk::describe(&op))
                });
            }
            self.disk.submit(op);
        }
    }

    /// Completes one op. Returns false if the machine stopped instead and the log was reopened.
    fn step_disk(&mut self) -> Result<bool> {
        match self.disk.step() {
            Some(done) => {
                if self.disk.take_lost_flush() {
                    self.model.written = self.model.flushed;
                }
                self.trace(|| format!("  done {} {:?}", done.id, done.result));
                self.log().done(done);
                self.look()?;
            }
            None if self.disk.is_stopped() => {
                self.crash(self.plan.crash)?;
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }

    /// Checks the invariants that must hold at any time.
    fn look(&mut self) -> Result<()> {
        if let Some(rule) = self.disk.broken_rule() {
            bail!("broken_rule: {rule}");
        }
        let Some(log) = self.log.as_ref() else { return Ok(()) };
        log.check_invariants();
        let written = log.written_offset();
        let flushed = log.flushed_offset();
        let end = self.model.end();
        let all = format!("start {} flushed {flushed} written {written}", log.log_start_offset());
        if log.end_offset() != end {
            bail!("ends at {}, not at {end}", log.end_offset());
        }
        let durable = match self.config.durability {
            Durability::Written => written,
            Durability::Synced => flushed,
        };
        if log.durable_offset() != durable {
            bail!("durable is {}: {all} end {end}", log.durable_offset());
        }
        if log.recovery_point() > flushed.max(self.recovery_point) {
            bail!("recovery point {}: {all}", log.recovery_point());
        }
        self.check_stable()?;
        let Some(log) = self.log.as_ref() else { return Ok(()) };
        if !log.is_failed() {
            self.model.written = self.model.written.max(written);
            self.model.flushed = self.model.flushed.max(flushed);
        }
        Ok(())
    }
}

fn draw_config(random: &mut Random) -> LogConfig {
    LogConfig {
        segment_bytes: random.pick(&[16 << 10, 20_000, 32 << 10, 64 << 10]),
        segment_ms: random.pick(&[500, 1 << 40, 1 << 40]),
        index_interval_bytes: random.pick(&[0, 256, 1024, 4096]),
        segment_index_bytes: random.pick(&[120, 10 << 20, 10 << 20, 10 << 20]),
        allocate_bytes: random.pick(&[4096, 8192, 16 << 10, 64 << 10]),
        durability: random.pick(&[Durability::Written, Durability::Synced]),
        inflight_writes_max: random.pick(&[2, 3, 4, 6]),
        write_bytes_max: random.pick(&[4096, 8192, 16 << 10, 1 << 20]),
        gather_bytes: random.pick(&[4096, 16 << 10]),
        rescan_bytes: random.pick(&[0, 8192, 256 << 10]),
        snapshot_slice: 2,
        flush_alone_bytes: random.pick(&[1, 4096, 16 << 10]),
        segment_jitter_ms: random.pick(&[0, 400]),
        retention: RetentionConfig {
            ms: random.pick(&[None, Some(0), Some(500), Some(3000)]),
            bytes: random.pick(&[None, None, Some(0), Some(40_000)]),
            file_delete_delay_ms: 0,
        },
        ..LogConfig::default()
    }
}

/// The kinds of disk error that a fault can inject.
const TROUBLES: [DiskErrorKind; 2] = [DiskErrorKind::Io, DiskErrorKind::NoSpace];
