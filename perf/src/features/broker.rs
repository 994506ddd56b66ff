//! Starts and stops a broker of either kind, and reads its CPU time and its memory.
//!
//! Both kinds have the same listeners and settings. They check ACLs, and a client that does not log
//! in is a super user.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_client::SecurityConfig;
use ringlog_loadgen::compare::tls::TlsSetup;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::{LOAD_CPU, Plan, SERVER_CPU, Server, Signal};
use ringlog_testkit::procfs::Task;
use ringlog_testkit::{Failure, TemporaryFolder, free_ports};

use super::connection::Connection;
use super::cpu;

/// The settings of both brokers.
const SETTINGS: [&str; 15] = [
    "listener.security.protocol.map=\
     PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SSL",
    "inter.broker.listener.name=PLAINTEXT",
    "sasl.enabled.mechanisms=SCRAM-SHA-256",
    "listener.name.sasl.scram-sha-256.sasl.jaas.config=\
     org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "delegation.token.secret.key=benchmark",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    // These delays would only make the run longer.
    "group.initial.rebalance.delay.ms=0",
    "group.streams.initial.rebalance.delay.ms=0",
    // Members send heartbeats only in the cases that time them.
    "group.consumer.session.timeout.ms=600000",
    "group.consumer.max.session.timeout.ms=600000",
    "group.share.session.timeout.ms=600000",
    "group.share.max.session.timeout.ms=600000",
    "group.share.max.size=1000",
    "log.segment.delete.delay.ms=100",
];

const KAFKA_SETTINGS: [&str; 5] = [
    // The controller must not fence its broker after a pause.
    "broker.session.timeout.ms=86400000",
    "metadata.max.idle.interval.ms=0",
    // With one request in flight, no further write can join a batch.
    "controller.quorum.append.linger.ms=0",
    "group.coordinator.append.linger.ms=0",
    "share.coordinator.append.linger.ms=0",
];

/// For how long a broker has to be almost without work to count as idle.
const IDLE_WINDOW: Duration = Duration::from_millis(25);
/// A broker that is never idle must not stop the run.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The programs under test, and the files that all runs share.
pub struct Programs {
    pub ringlog: PathBuf,
    pub kafka: Kafka,
    pub tls: TlsSetup,
    work: PathBuf,
    folders: AtomicU32,
}

impl Programs {
    pub fn new(ringlog: PathBuf, kafka: Kafka, work: &Path) -> Result<Self, Failure> {
        let tls = TlsSetup::create(work)?;
        Ok(Self { ringlog, kafka, tls, work: work.into(), folders: AtomicU32::new(0) })
    }

    /// Creates a folder, and returns it with a number that no other folder has.
    pub fn new_folder(&self) -> Result<(TemporaryFolder, u32), Failure> {
        let number = self.folders.fetch_add(1, Ordering::Relaxed);
        Ok((TemporaryFolder::new(&self.work, &number.to_string())?, number))
    }

    /// What a client needs for the listener with TLS.
    pub fn tls_client(&self) -> Result<SecurityConfig, Failure> {
        Ok(SecurityConfig::read(&self.tls.client_file.to_string_lossy(), drop)?)
    }
}

/// Where a broker listens.
#[derive(Clone, Copy)]
pub struct Addresses {
    pub plain: SocketAddr,
    pub controller: SocketAddr,
    pub sasl: SocketAddr,
    pub tls: SocketAddr,
    pub http: SocketAddr,
}

impl Addresses {
    fn free() -> Self {
        let first = free_ports(5);
        let [plain, controller, sasl, tls, http] =
            [0, 1, 2, 3, 4].map(|offset| SocketAddr::new(first.ip(), first.port() + offset));
        Self { plain, controller, sasl, tls, http }
    }
}

enum Kind {
    Ringlog { flags: Vec<String>, cpus: String },
    Kafka,
}

/// A broker that may be stopped and started again. It is killed when this is dropped.
pub struct Broker<'a> {
    programs: &'a Programs,
    kind: Kind,
    settings: Vec<String>,
    pub addresses: Addresses,
    server: Option<Server>,
    compiler_threads: Vec<Task>,
    /// The CPU time of the broker's processes that have ended.
    earlier_cpu_time: Duration,
    /// This is the last field, so that the process ends before its files are removed.
    folder: TemporaryFolder,
}

impl<'a> Broker<'a> {
    /// Starts a Ringlog with one shard on the broker's core.
    pub fn ringlog(
        programs: &'a Programs,
        settings: &[String],
        flags: Vec<String>,
    ) -> Result<Self, Failure> {
        Self::new(programs, Kind::Ringlog { flags, cpus: SERVER_CPU.into() }, settings)
    }

    /// Starts a Ringlog on the core of the load.
    pub fn peer(programs: &'a Programs) -> Result<Self, Failure> {
        Self::new(programs, Kind::Ringlog { flags: Vec::new(), cpus: LOAD_CPU.to_string() }, &[])
    }

    /// Starts a Kafka on the broker's core.
    pub fn kafka(programs: &'a Programs, settings: &[String]) -> Result<Self, Failure> {
        Self::new(programs, Kind::Kafka, settings)
    }

    fn new(programs: &'a Programs, kind: Kind, extra: &[String]) -> Result<Self, Failure> {
        let mut settings: Vec<String> = SETTINGS.map(String::from).into();
        let stores = programs.tls.node_settings.iter().filter(|line| line.starts_with("ssl."));
        settings.extend(stores.chain(extra).cloned());
        let mut broker = Self {
            programs,
            kind,
            settings,
            addresses: Addresses::free(),
            server: None,
            compiler_threads: Vec::new(),
            earlier_cpu_time: Duration::ZERO,
            folder: programs.new_folder()?.0,
        };
        broker.start_if_stopped()?;
        Ok(broker)
    }

    pub fn is_kafka(&self) -> bool {
        matches!(self.kind, Kind::Kafka)
    }

    pub fn is_running(&self) -> bool {
        self.server.is_some()
    }

    pub fn data_directory(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Starts the broker, and returns when it has answered a request.
    pub fn start_if_stopped(&mut self) -> Result<(), Failure> {
        if self.is_running() {
            return Ok(());
        }
        let Addresses { plain, controller, sasl, tls, .. } = self.addresses;
        let listeners = format!("PLAINTEXT://{plain},SASL://{sasl},TLS://{tls}");
        let server = match &self.kind {
            Kind::Ringlog { flags, cpus } => Server::start(Plan {
                name: "Ringlog",
                command: self.ringlog_words(&listeners, flags),
                cpus,
                address: plain,
                log: self.folder.path().join("ringlog.log"),
            })?,
            Kind::Kafka => {
                let listeners = format!("listeners={listeners},CONTROLLER://{controller}");
                let mut settings = vec![listeners.as_str()];
                settings.extend(KAFKA_SETTINGS);
                settings.extend(self.settings.iter().map(String::as_str));
                self.programs.kafka.start(
                    self.folder.path(),
                    plain.port(),
                    SERVER_CPU,
                    &settings,
                )?
            }
        };
        Connection::open(plain, &SecurityConfig::default())?.versions()?;
        self.compiler_threads = cpu::compiler_threads(server.id())?;
        self.server = Some(server);
        Ok(())
    }

    /// The runner's options are variables, because the flags of a scenario then override them.
    fn ringlog_words(&self, listeners: &str, flags: &[String]) -> Vec<String> {
        let mut words = vec![
            "env".to_string(),
            format!("RINGLOG_LISTEN={listeners}"),
            format!("RINGLOG_HTTP_LISTEN={}", self.addresses.http),
            format!("RINGLOG_DATA_DIR={}", self.data_directory().display()),
            "RINGLOG_SHARDS=1".into(),
            "RINGLOG_CONSOLE=open".into(),
            "RINGLOG_REGISTRY=open".into(),
            "RINGLOG_METRICS=open".into(),
            self.programs.ringlog.display().to_string(),
        ];
        words.extend(self.settings.iter().map(|setting| format!("--set={setting}")));
        words.extend_from_slice(flags);
        words
    }

    /// Ends the broker with [`Server::stop`] or [`Server::kill`].
    pub fn end(&mut self, how: fn(Server) -> Result<(), Failure>) -> Result<(), Failure> {
        let compiling = self.compiler_time();
        let running = self.cpu_time()?;
        let server = self.server.take().ok_or("the broker is not running")?;
        let before = cpu::of_ended_children()?;
        how(server)?;
        let lifetime = (cpu::of_ended_children()? - before).saturating_sub(compiling);
        // The lifetime lacks the children that the broker has not waited for.
        self.earlier_cpu_time = running.max(self.earlier_cpu_time + lifetime);
        Ok(())
    }

    /// Keeps the broker off its core.
    pub fn pause(&self) -> Result<(), Failure> {
        self.server.as_ref().map_or(Ok(()), |server| server.signal(Signal::STOP))
    }

    pub fn resume(&self) -> Result<(), Failure> {
        self.server.as_ref().map_or(Ok(()), |server| server.signal(Signal::CONT))
    }

    /// Fails if the broker has panicked, or has ended by itself.
    pub fn check_health(&mut self) -> Result<(), Failure> {
        let Some(server) = &mut self.server else { return Ok(()) };
        server.check_no_panic()?;
        server.check_alive()
    }

    /// The CPU time since the first start. It includes Ringlog's schema workers. It leaves out the
    /// JVM's compilers, whose work would end in a Kafka that runs for long enough.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        let Some(server) = &self.server else { return Ok(self.earlier_cpu_time) };
        let current = match self.kind {
            Kind::Ringlog { .. } => cpu::of_process(server.id())? + cpu::of_children(server.id())?,
            Kind::Kafka => cpu::of_process(server.id())?.saturating_sub(self.compiler_time()),
        };
        Ok(self.earlier_cpu_time + current)
    }

    fn compiler_time(&self) -> Duration {
        self.compiler_threads.iter().flat_map(Task::thread_time).sum()
    }

    /// Waits until the broker uses less than `idle_share` of its core. Returns its CPU time.
    pub fn await_idle(&self, idle_share: f64) -> Result<Duration, Failure> {
        let deadline = Instant::now() + IDLE_WAIT_MAX;
        let mut before = self.cpu_time()?;
        loop {
            sleep(IDLE_WINDOW);
            let after = self.cpu_time()?;
            let is_idle = after.saturating_sub(before) < IDLE_WINDOW.mul_f64(idle_share);
            if is_idle || Instant::now() > deadline {
                return Ok(after);
            }
            before = after;
        }
    }

    /// The broker's process and its children.
    fn processes(&self) -> Result<Vec<u32>, Failure> {
        let Some(server) = &self.server else { return Ok(Vec::new()) };
        let mut ids = if self.is_kafka() { Vec::new() } else { cpu::children(server.id())? };
        ids.push(server.id());
        Ok(ids)
    }

    /// Lowers the peak of the resident memory to its present value, and returns that.
    pub fn reset_peak_bytes(&self) -> Result<u64, Failure> {
        for id in self.processes()? {
            let reset = fs::write(format!("/proc/{id}/clear_refs"), "5");
            // A schema worker may just have ended.
            if reset.is_err() && Task::of(id).peak_bytes().is_ok() {
                reset?;
            }
        }
        self.peak_bytes()
    }

    pub fn peak_bytes(&self) -> Result<u64, Failure> {
        Ok(self.processes()?.into_iter().flat_map(|id| Task::of(id).peak_bytes()).sum())
    }
}
