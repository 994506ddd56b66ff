//! One broker on its own simulated machine: its settings, and the life cycle of its process.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_broker::serve::{self, Clocks, Server};
use ringlog_config::{Config, DurabilityFlag, Flags, IoMode, ReplicationMode};
use ringlog_shard::fs::DataDir;
use ringlog_shard::sim::{self, Crash, Machine, Signal};

use super::controller::{CLUSTER_ID, server};
use crate::clients::worker;
use crate::history::History;
use crate::tier::bucket;

/// The data directory, relative to the root of the machine's file system.
pub const DATA_DIR: &str = "data";
/// How often the main thread checks whether the process has finished starting or stopping.
pub const POLL: Duration = Duration::from_millis(20);
/// How long a stop may take under faults.
pub const STOP_SPAN_MAX: Duration = Duration::from_secs(60);

pub struct Broker {
    pub id: i32,
    pub machine: Machine,
    pub address: SocketAddr,
    pub is_synced: bool,
    /// If set, the broker is not restarted when its process ends.
    pub is_retired: Cell<bool>,
    /// The running server, and the machine's crash count at the time when the server started.
    server: RefCell<Option<(Server, u64)>>,
    /// The disk's error count at the time when the process started.
    errors_at_start: Cell<u64>,
    ended: Signal,
    /// The options of the next start.
    pub flags: RefCell<Flags>,
    /// The number of shards. If `None`, each start picks a random number.
    pub shards: Option<usize>,
    /// Whether a story runs this broker. If so, the story decides which exits are acceptable.
    pub is_in_story: bool,
    /// Whether a disk is not mounted. After a move, that can be a reason to refuse a start.
    pub lacks_disk: Cell<bool>,
    /// The error message of the last process that exited with an error.
    pub exit_error: RefCell<Option<String>>,
    /// Whether the last process has returned from its `main`, which a crashed process has not.
    pub has_exited: Cell<bool>,
}

/// The path of the log directory on the disk with this number, which is also its mount point.
pub fn log_dir(disk: usize) -> String {
    if disk == 0 { format!("/{DATA_DIR}") } else { format!("/disk{disk}") }
}

/// Gives the seed a share group, and its brokers the settings for that.
pub fn add_queue(brokers: &[Broker], history: &mut History) {
    history.add_queue();
    let settings = worker::draw_settings();
    for it in brokers {
        it.flags.borrow_mut().set.extend_from_slice(&settings);
    }
}

impl Broker {
    /// Creates a broker with random settings, without starting it.
    pub fn draw(id: i32, is_synced: bool, needs_cluster_id: bool) -> Broker {
        let broker = Broker::new(id);
        let mut random = sim::random();
        let settings = [
            ("broker.heartbeat.interval.ms", 800),
            ("replica.lag.time.max.ms", random.pick(&[1500, 3000])),
            ("replica.fetch.wait.max.ms", random.pick(&[500, 1000, 1000])),
            ("replica.socket.timeout.ms", random.pick(&[2000, 5000])),
            ("replica.fetch.max.bytes", random.pick(&[500, 1 << 20])),
            ("replica.fetch.response.max.bytes", random.pick(&[2000, 10 << 20])),
            ("offsets.commit.timeout.ms", random.pick(&[500, 5000])),
            ("offsets.topic.num.partitions", random.pick(&[1, 1, 2])),
            ("transaction.state.log.num.partitions", random.pick(&[1, 1, 2])),
            ("transaction.abort.timed.out.transaction.cleanup.interval.ms", 1000),
            ("log.flush.offset.checkpoint.interval.ms", random.pick(&[3000, 10_000, 60_000])),
            ("log.roll.ms", random.pick(&[3000, 10_000, 3_600_000])),
            ("log.cleaner.backoff.ms", random.pick(&[1000, 4000])),
            ("log.cleaner.dedupe.buffer.size", 1 << 16),
            ("log.index.interval.bytes", random.pick(&[200, 4096])),
        ];
        let durability = if is_synced { DurabilityFlag::Synced } else { DurabilityFlag::Written };
        let flags = Flags {
            cluster_id: needs_cluster_id.then(|| CLUSTER_ID.into()),
            durability: Some(durability),
            // Most clusters then use both transports.
            replication: random.percent(25).then_some(ReplicationMode::Fetch),
            io: Some(random.pick(&[IoMode::Auto, IoMode::Auto, IoMode::Auto, IoMode::Buffered])),
            journal_size: Some(random.pick(&["0", "64K", "64K", "256K", "8M"]).into()),
            set: settings.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            ..broker.flags.take()
        };
        Broker { is_synced, flags: RefCell::new(flags), ..broker }
    }

    /// Creates a broker with the default settings on its own machine, without starting it.
    pub fn new(id: i32) -> Broker {
        let machine = Machine::add();
        // Clients tell brokers apart by their ports.
        let address = SocketAddr::new(machine.ip(), 9100 + id as u16);
        let flags = Flags {
            node_id: Some(id),
            join: Some(server::addresses().map(|it| it.to_string()).join(",")),
            data_dir: Some(format!("/{DATA_DIR}").into()),
            listen: Some(address.to_string()),
            http_listen: Some("none".into()),
            ..Flags::default()
        };
        Broker {
            id,
            machine,
            address,
            is_synced: false,
            is_retired: Cell::default(),
            server: RefCell::default(),
            errors_at_start: Cell::default(),
            ended: Signal::default(),
            flags: RefCell::new(flags),
            shards: None,
            is_in_story: false,
            lacks_disk: Cell::default(),
            exit_error: RefCell::default(),
            has_exited: Cell::default(),
        }
    }

    /// Gives the broker this many disks in all, each with a [log directory](log_dir).
    pub fn set_disks(&self, count: usize) {
        for disk in 1..count {
            self.machine.add_disk(log_dir(disk).as_ref());
            self.flush_disk(disk);
        }
        let paths: Vec<_> = (0..count).map(log_dir).collect();
        self.flags.borrow_mut().data_dir = Some(paths.join(",").into());
    }

    /// Flushes a disk, with its mount point.
    fn flush_disk(&self, disk: usize) {
        // The flush reports the errors of earlier faults, which the broker has seen too.
        let _ = self.machine.inspect(|| DataDir::create(log_dir(disk))?.volume()?.sync());
    }

    /// Unmounts a disk while no process runs.
    pub fn unmount(&self, disk: usize) {
        self.flush_disk(disk);
        self.machine.disk(disk).set_mounted(false);
    }

    /// Whether the process has opened its logs, and has neither died nor been asked to stop.
    pub fn is_up(&self) -> bool {
        self.server.borrow().as_ref().is_some_and(|(_, process)| *process == self.machine.crashes())
    }

    /// Calls `action` in the running process.
    pub fn with_server<R>(&self, action: impl FnOnce(&Server) -> R) -> R {
        let server = self.server.borrow();
        let (server, _) = server.as_ref().expect("the broker is up");
        self.machine.execute(|| action(server)).expect("the broker is up")
    }

    /// Whether a disk operation of the current process has failed.
    pub fn had_disk_errors(&self) -> bool {
        self.machine.disk_errors() > self.errors_at_start.get()
    }

    /// Restarts the process whenever it ends, either before or after its broker session expires.
    pub async fn supervise(&self) {
        while !self.is_retired.get() {
            self.run().await;
            sim::sleep(Duration::from_millis(sim::random().pick(&[1, 100, 1300, 3000]))).await;
        }
    }

    /// Starts one process, and returns when it has ended.
    pub async fn run(&self) {
        let process = self.machine.crashes();
        self.start(Duration::MAX).await;
        while self.machine.crashes() == process {
            if self.is_up() && !self.machine.is_running() {
                self.stop().await;
                assert!(self.may_fail(), "liveness: broker {} ends unasked", self.id);
            }
            self.ended.wait(Duration::from_millis(300)).await;
        }
        self.server.borrow_mut().take_if(|(_, started)| *started == process);
    }

    /// Whether the process may exit without being asked to.
    fn may_fail(&self) -> bool {
        self.had_disk_errors() || self.is_in_story
    }

    /// The configuration and the clocks of the next process.
    pub fn configure(&self) -> (Config, Clocks) {
        let shards = self.shards.unwrap_or_else(random_shards);
        let cpus = (0..shards).collect();
        tracing::info!(broker = self.id, ?cpus, "start");
        let hardware = ringlog_config::MachineResources {
            cpus,
            siblings: vec![],
            limits: Default::default(),
            memory_bytes: shards.max(2) as u64 * (256 << 20),
            // Every other broker has a host that was tuned for Kafka.
            dirty_bytes_max: if self.id % 2 == 1 { 4 << 20 } else { u64::MAX },
        };
        let mut config =
            Config::resolve(self.flags.borrow().clone(), Flags::default(), &hardware).unwrap();
        bucket::connect(self.machine, &mut config.tier);
        (config, Clocks { wall_ms: sim::wall_ms, now: sim::now })
    }

    /// Starts a process, which must be up or have ended before the time `deadline`.
    pub async fn start(&self, deadline: Duration) {
        let process = self.machine.crashes();
        let (config, clocks) = self.configure();
        self.server.take();
        self.exit_error.take();
        self.has_exited.set(false);
        self.errors_at_start.set(self.machine.disk_errors());
        let mut joining = match self.machine.execute(|| serve::join(config, clocks)) {
            Some(Ok(joining)) => joining,
            Some(Err(why)) => return self.exit(Err(why)),
            None => return,
        };
        while self.machine.crashes() == process {
            assert!(sim::elapsed() < deadline, "liveness: broker {} does not start", self.id);
            match self.machine.execute(|| joining.poll()) {
                Some(Ok(Some(server))) => {
                    return *self.server.borrow_mut() = Some((server, process));
                }
                Some(Err(why)) => return self.exit(Err(why)),
                Some(Ok(None)) | None => sim::sleep(POLL).await,
            }
        }
    }

    /// Stops the broker as SIGTERM does, if it is up.
    pub async fn stop(&self) {
        let is_up = self.is_up();
        let Some((server, process)) = self.server.take().filter(|_| is_up) else { return };
        tracing::info!(broker = self.id, "stop");
        let deadline = sim::elapsed() + STOP_SPAN_MAX;
        self.machine.execute(|| server.stop());
        while self.machine.crashes() == process && self.machine.is_running() {
            assert!(sim::elapsed() < deadline, "liveness: broker {} does not stop", self.id);
            sim::sleep(POLL).await;
        }
        if self.machine.crashes() == process
            && let Some(result) = self.machine.execute(|| server.wait())
        {
            self.exit(result);
        }
    }

    pub fn crash(&self, how: Crash) {
        self.machine.crash(how);
        self.ended.notify();
    }

    /// Kills the process and empties its data directory.
    pub fn wipe(&self) {
        self.crash(Crash::Kill);
        let wipe = || {
            let root = DataDir::create("/")?;
            root.create_dir(DATA_DIR)?;
            root.remove_dir_all(DATA_DIR)?;
            root.sync_dir("")
        };
        self.machine.inspect(wipe).expect("no fault strikes");
    }

    /// Simulates the return from the process's `main`.
    fn exit(&self, result: anyhow::Result<()>) {
        if let Err(error) = result {
            let why = format!("{error:#}");
            tracing::info!(broker = self.id, why, "the broker exits with an error");
            let is_refused = self.lacks_disk.get() && why.contains("is absent and may have newer");
            assert!(self.may_fail() || is_refused, "liveness: broker {} fails: {why}", self.id);
            self.exit_error.replace(Some(why));
        }
        self.has_exited.set(true);
        // A clean stop has flushed everything, so a power loss right after it must lose nothing.
        let is_flushed = !self.had_disk_errors() && sim::random().percent(50);
        // A start that is refused has not flushed what the process before it has left.
        let is_flushed = is_flushed && !self.lacks_disk.get();
        self.crash(if is_flushed { Crash::PowerLoss } else { Crash::Kill });
    }
}

/// The number of shards for one start. Many shards are rare, because they take long to simulate.
fn random_shards() -> usize {
    let is_large = sim::random().percent(10);
    sim::random().pick(if is_large { &[8, 8, 32] } else { &[1, 1, 2, 2, 3] })
}
