//! One broker on one simulated machine: its settings, and starting and stopping its process.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_broker::serve::{self, Clocks, Server};
use ringlog_config::{Config, DurabilityFlag, Flags, Io};
use ringlog_shard::sim::{self, Crash, Machine};
use ringlog_storage::Durability;

use crate::FAULTY_SPAN;
use crate::clients::{Target, worker};
use crate::history::{History, Loss};

/// The port on which the broker listens.
pub const PORT: u16 = 9092;
/// How long a start or a clean stop may take, including disk stalls.
const STOP_SPAN_MAX: Duration = Duration::from_secs(60);

pub struct Node {
    pub machine: Machine,
    pub history: RefCell<History>,
    /// The number of workload clients that are still running.
    pub clients: Cell<usize>,
    /// The kind of crash that [`Node::crash_after`] has scheduled, if any.
    planned_crash: Cell<Option<Crash>>,
    /// Whether any disk fault was ever injected, not counting a disk that filled up.
    pub had_disk_faults: Cell<bool>,
    /// Whether flushes were ever made to fail.
    pub had_flush_faults: Cell<bool>,
    /// The disk's error count at the time when the process started.
    errors_at_start: Cell<u64>,
    started: Cell<Duration>,
    server: RefCell<Option<Server>>,
    flags: Flags,
}

impl Node {
    /// Creates a node with random settings, without starting it.
    pub fn draw(has_queue: bool) -> Node {
        let (machine, mut random) = (Machine::add(), sim::random());
        let (flag, durability) = match random.range(0..10) {
            0 => (DurabilityFlag::Memory, Durability::Memory),
            1..5 => (DurabilityFlag::Written, Durability::Written),
            _ => (DurabilityFlag::Synced, Durability::Synced),
        };
        let retention_ms = random.percent(30).then(|| random.pick(&[2000, 15_000]));
        let retention = retention_ms.map(Duration::from_millis);
        let settings = [
            ("log.retention.ms", retention_ms.unwrap_or(i64::MAX as u64)),
            ("log.retention.check.interval.ms", random.pick(&[1300, 5000])),
            ("log.initial.task.delay.ms", random.pick(&[0, 2000])),
            ("log.segment.delete.delay.ms", random.pick(&[0, 3000])),
            ("log.flush.interval.messages", random.pick(&[4, 1000, 1000, 1000])),
            ("log.flush.interval.ms", random.pick(&[20, 600_000, 600_000, 600_000])),
            ("offsets.topic.num.partitions", random.range(1..3)),
            ("transaction.state.log.num.partitions", random.range(1..3)),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", 2000),
            ("log.flush.offset.checkpoint.interval.ms", random.pick(&[3000, 10_000, 60_000])),
            ("metadata.log.max.record.bytes.between.snapshots", random.pick(&[1, 2000, 1 << 20])),
            ("metadata.log.max.snapshot.interval.ms", random.pick(&[0, 10_000])),
            ("metadata.max.retention.bytes", random.pick(&[0, 8000])),
            ("log.cleaner.backoff.ms", random.pick(&[0, 4000])),
            ("log.cleaner.dedupe.buffer.size", random.pick(&[400, 1 << 20])),
            ("log.roll.ms", random.pick(&[5000, 20_000, 3_600_000])),
            ("log.index.interval.bytes", random.pick(&[200, 4096])),
            ("log.message.timestamp.after.max.ms", i64::MAX as u64),
        ];
        let mut flags = Flags {
            data_dir: Some("/data".into()),
            listen: Some(format!("{}:{PORT}", machine.ip())),
            durability: Some(flag),
            io: Some(random.pick(&[Io::Auto, Io::Auto, Io::Direct, Io::Buffered])),
            http_listen: Some("none".into()),
            set: settings.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            ..Flags::default()
        };
        let mut history = History { retention, ..History::new(durability) };
        if has_queue {
            history.add_queue();
            flags.set.extend(worker::draw_settings());
        }
        Node {
            machine,
            history: RefCell::new(history),
            clients: Cell::new(0),
            planned_crash: Cell::new(None),
            had_disk_faults: Cell::new(false),
            had_flush_faults: Cell::new(false),
            errors_at_start: Cell::new(0),
            started: Cell::default(),
            server: RefCell::new(None),
            flags,
        }
    }

    /// Whether the broker is running. Also records a scheduled crash if it has happened.
    pub fn is_up(&self) -> bool {
        if self.server.borrow().is_some() && !self.machine.is_running() {
            self.ended(Some(self.planned_crash.get().expect("liveness: the shards ended unasked")));
        }
        self.server.borrow().is_some()
    }

    /// Whether a disk operation of the current process has failed.
    pub fn had_disk_errors(&self) -> bool {
        self.machine.disk_errors() > self.errors_at_start.get()
    }

    /// Starts the broker with a random number of shards. Only a fault may make the start fail.
    pub async fn start(&self) {
        let cpus = (0..sim::random().range(1..4) as usize).collect();
        let hardware = ringlog_config::Machine {
            cpus,
            siblings: vec![],
            cpu_quota: None,
            memory_bytes: 512 << 20,
        };
        let config = Config::resolve(self.flags.clone(), Flags::default(), &hardware).unwrap();
        let clocks = Clocks { wall_ms: sim::wall_ms, now: sim::now };
        self.errors_at_start.set(self.machine.disk_errors());
        self.started.set(sim::elapsed());
        let process = self.machine.crashes();
        let mut joining = match self.machine.execute(|| serve::join(config, clocks)) {
            Some(Ok(joining)) => joining,
            Some(Err(why)) => return self.exit(Err(why)),
            None => return self.ended(self.planned_crash.get()),
        };
        let (deadline, mut server) = (sim::elapsed() + STOP_SPAN_MAX, None::<Server>);
        while self.machine.crashes() == process {
            assert!(sim::elapsed() < deadline, "liveness: a start does not end");
            if server.as_ref().is_some_and(Server::has_served) {
                return *self.server.borrow_mut() = server;
            }
            let result = match server.take_if(|_| !self.machine.is_running()) {
                Some(failed) => self.machine.execute(|| failed.wait()),
                None if server.is_some() => None,
                None => match self.machine.execute(|| joining.poll()) {
                    Some(Err(why)) => Some(Err(why)),
                    polled => {
                        server = polled.and_then(Result::ok).flatten();
                        None
                    }
                },
            };
            match result {
                Some(result) => return self.exit(result),
                None => sim::sleep(Duration::from_millis(20)).await,
            }
        }
        self.ended(self.planned_crash.get());
    }

    /// Stops the broker as SIGTERM does.
    pub async fn stop(&self) {
        let server = self.server.take().expect("only a node that is up is stopped");
        let (deadline, crashes) = (sim::elapsed() + STOP_SPAN_MAX, self.machine.crashes());
        self.machine.execute(|| server.stop());
        while self.machine.is_running() {
            assert!(sim::elapsed() < deadline, "liveness: a clean stop does not end");
            sim::sleep(Duration::from_millis(50)).await;
        }
        let is_alive = self.machine.crashes() == crashes;
        match is_alive.then(|| self.machine.execute(|| server.wait())).flatten() {
            Some(result) => self.exit(result),
            None => self.ended(self.planned_crash.get()),
        }
    }

    pub fn crash(&self, how: Crash) {
        self.machine.crash(how);
        self.ended(Some(how));
    }

    /// Schedules a crash after `operations` more disk changes, whatever the process is doing then.
    pub fn crash_after(&self, operations: u64, how: Crash) {
        self.planned_crash.set(Some(how));
        self.machine.crash_after(operations, how);
    }

    /// Simulates the return from the process's `main`.
    fn exit(&self, result: Result<(), String>) {
        if let Err(why) = result {
            tracing::info!(why, "the broker exits with an error");
            assert!(self.had_disk_errors(), "liveness: the broker fails on a sound disk: {why}");
        }
        // A clean stop has flushed everything, so a power loss right after it must lose nothing.
        let is_flushed = !self.had_disk_errors() && sim::random().percent(50);
        self.machine.crash(if is_flushed { Crash::PowerLoss } else { Crash::Kill });
        self.ended(None);
    }

    /// Records in the history which data the ended process was allowed to lose.
    fn ended(&self, crash: Option<Crash>) {
        self.server.take();
        self.planned_crash.set(None);
        let (now, losses) = (sim::elapsed(), &mut self.history.borrow_mut().losses);
        let survives =
            |loses_cache| if loses_cache { Durability::Synced } else { Durability::Written };
        if let Some(how) = crash {
            losses.push(Loss { span: now..now, survives: survives(how == Crash::PowerLoss) });
        }
        if self.had_disk_errors() {
            let survives = survives(self.had_flush_faults.get());
            losses.push(Loss { span: self.started.get()..now, survives });
        }
    }
}

impl Target for Node {
    fn history(&self) -> &RefCell<History> {
        &self.history
    }

    fn clients(&self) -> &Cell<usize> {
        &self.clients
    }

    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.machine.ip(), port)
    }

    fn workload(&self) -> (Duration, u64) {
        (FAULTY_SPAN, 1)
    }
}
