//! A single node: its settings, and what it may lose whenever its process ends.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_broker::serve::Server;
use ringlog_config::{DurabilityFlag, Flags, IoMode};
use ringlog_shard::sim::{self, Crash};
use ringlog_storage::Durability;

use crate::FAULTY_SPAN;
use crate::clients::{Target, worker};
use crate::cluster::broker::{Broker, POLL, STOP_SPAN_MAX};
use crate::history::{History, Loss};

/// The port on which the broker listens.
pub const PORT: u16 = 9092;

pub struct Node {
    pub broker: Broker,
    /// The number of its disks.
    pub disks: usize,
    /// Whether a disk failed while the process started. Its directory may be absent since then.
    pub had_errors_at_start: Cell<bool>,
    pub history: RefCell<History>,
    /// The kind of crash that [`Node::crash_after`] has scheduled, if any.
    planned_crash: Cell<Option<Crash>>,
    /// Whether any disk fault was ever injected, not counting a disk that filled up.
    pub had_disk_faults: Cell<bool>,
    /// Whether flushes were ever made to fail.
    pub had_flush_faults: Cell<bool>,
    /// When the process started, until its end is recorded in the history.
    started: Cell<Option<Duration>>,
}

impl Node {
    /// Creates a node with random settings, without starting it.
    pub fn draw(has_queue: bool, disks: usize) -> Node {
        let broker = Broker::new(1);
        let mut random = sim::random();
        let (flag, durability) = match random.range(0..10) {
            0..5 => (DurabilityFlag::Written, Durability::Written),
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
            listen: Some(format!("{}:{PORT}", broker.machine.ip())),
            durability: Some(flag),
            io: Some(random.pick(&[IoMode::Auto, IoMode::Auto, IoMode::Auto, IoMode::Buffered])),
            journal_size: Some(random.pick(&["0", "64K", "64K", "256K", "8M"]).into()),
            http_listen: Some("none".into()),
            set: settings.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            ..Flags::default()
        };
        let mut history = History { retention, ..History::new(durability) };
        if has_queue {
            history.add_queue();
            flags.set.extend(worker::draw_settings());
        }
        if disks > 1 && random.percent(50) {
            flags.set.push("replica.alter.log.dirs.io.max.bytes.per.second=2000".into());
        }
        broker.flags.replace(flags);
        broker.set_disks(disks);
        Node {
            broker,
            disks,
            had_errors_at_start: Cell::new(false),
            history: RefCell::new(history),
            planned_crash: Cell::new(None),
            had_disk_faults: Cell::new(false),
            had_flush_faults: Cell::new(false),
            started: Cell::default(),
        }
    }

    /// Whether the broker is running. Also records a scheduled crash if it has happened.
    pub fn is_up(&self) -> bool {
        if self.broker.is_up() {
            assert!(self.broker.machine.is_running(), "liveness: the shards ended unasked");
        }
        self.record_end();
        self.broker.is_up()
    }

    /// Starts the broker with a random number of shards. Only a fault may make the start fail.
    pub async fn start(&self) {
        let broker = &self.broker;
        let deadline = sim::elapsed() + STOP_SPAN_MAX;
        self.started.set(Some(sim::elapsed()));
        broker.start(deadline).await;
        while broker.is_up() && !broker.with_server(Server::has_served) {
            assert!(sim::elapsed() < deadline, "liveness: a start does not end");
            if broker.machine.is_running() { sim::sleep(POLL).await } else { broker.stop().await }
        }
        self.had_errors_at_start.set(broker.had_disk_errors());
        self.record_end();
    }

    /// Stops the broker as SIGTERM does.
    pub async fn stop(&self) {
        assert!(self.broker.is_up(), "only a node that is up is stopped");
        self.broker.stop().await;
        self.record_end();
    }

    pub fn crash(&self, how: Crash) {
        self.planned_crash.set(Some(how));
        self.broker.crash(how);
        self.record_end();
    }

    /// Schedules a crash after `operations` more disk changes, whatever the process is doing then.
    pub fn crash_after(&self, operations: u64, how: Crash) {
        self.planned_crash.set(Some(how));
        self.broker.machine.crash_after(operations, how);
    }

    /// If the process has ended, records in the history which data it was allowed to lose.
    fn record_end(&self) {
        let Some(started) = self.started.get().filter(|_| !self.broker.is_up()) else { return };
        self.started.set(None);
        let crash = self.planned_crash.take().filter(|_| !self.broker.has_exited.get());
        let now = sim::elapsed();
        let losses = &mut self.history.borrow_mut().losses;
        let survives =
            |loses_cache| if loses_cache { Durability::Synced } else { Durability::Written };
        if let Some(how) = crash {
            losses.push(Loss { span: now..now, survives: survives(how == Crash::PowerLoss) });
        }
        if self.broker.had_disk_errors() {
            let survives = survives(self.had_flush_faults.get());
            losses.push(Loss { span: started..now, survives });
        }
    }
}

impl Target for Node {
    fn history(&self) -> &RefCell<History> {
        &self.history
    }

    fn brokers(&self) -> &[Broker] {
        std::slice::from_ref(&self.broker)
    }

    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.broker.machine.ip(), port)
    }

    fn workload(&self) -> (Duration, u64) {
        (FAULTY_SPAN, 1)
    }
}
