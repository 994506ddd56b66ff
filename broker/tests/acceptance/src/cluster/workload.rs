//! The verified load that runs during cluster changes and faults. All producers use acks=all.
//!
//! - `sequences`: Java's idempotent producer and a group of each protocol, see [`History`];
//! - `bulk`: the load generator with pipelined batches, checked against its acknowledgement log;
//! - `transfers`: transactions of a Java and a librdkafka processor, see [`ledger`].

use std::fs::{self, File};
use std::io::{BufRead, BufReader};

use fastrand::Rng;
use ringlog_testkit::load::Running;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, comma_separated, require, words};
use super::history::History;
use crate::clients::install::Python;
use crate::exactly_once::follower::{Follower, values};
use crate::exactly_once::ledger;
use crate::exactly_once::programs::Programs;
use crate::promises::Promises;

/// The topics of the workload, with their arguments of `kafka-topics`.
pub const TOPICS: [(&str, &str); 4] = [
    ("sequences", "--partitions 3"),
    ("bulk", "--partitions 1 --config segment.bytes=4194304"),
    ("transfers", "--partitions 2"),
    ("movements", "--partitions 3"),
];
/// Both protocols of consumer groups.
pub const PROTOCOLS: &[&str] = &["classic", "consumer"];
const PROCESSORS: [&str; 2] = ["transfer-java", "transfer-rdkafka"];
/// The processors' arguments. None is killed here, so they use the default session timeout.
const PROCESSOR: &str =
    "--source transfers --target movements --group transfers --session-timeout-ms 45000";
const TRANSFERS_PER_SECOND: u64 = 5;
/// Enough for twelve hours.
const TRANSFERS: u64 = TRANSFERS_PER_SECOND * 12 * 3600;
const BULK: &str = "--topic bulk --producers 1 --message-bytes 500 --batch-messages 20 \
    --rate 200 --idempotent --verify --duration 43200 --timeout 120 --ack-log";
const HEAP_MIB: u32 = 128;
/// Clients bootstrap from the brokers up to this id, since a migration replaces the first three.
const BOOTSTRAP_ID_MAX: u8 = 4;

/// Whether clients may report recoverable errors, such as an aborted transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClientErrors {
    Forbidden,
    Allowed,
}

/// The running clients.
pub struct Workload {
    programs: Programs,
    protocols: &'static [&'static str],
    /// `Sequences.java` and the processors.
    clients: Vec<Subprocess>,
    events: BufReader<File>,
    /// The beginning of an event that is still being written.
    partial_event: String,
    pub history: History,
    bulk: Running,
    transfers: String,
    transfer_producer: Subprocess,
    movements: Follower,
}

impl Workload {
    /// Creates the topics, starts the clients and waits until all make progress.
    pub fn start(
        cluster: &mut Cluster<'_>,
        protocols: &'static [&'static str],
    ) -> Result<Self, Failure> {
        let programs = Programs::install(cluster.workspace, Python::CLUSTER)?;
        for (topic, arguments) in TOPICS {
            cluster.create_topic(topic, arguments)?;
        }
        let folder = cluster.folder();
        let address = cluster.any_address();
        let bootstrap = comma_separated((1..=BOOTSTRAP_ID_MAX).map(|id| cluster.address(id)));
        let until = folder.join("stop").display().to_string();
        let names = protocols.join(",");
        let arguments = ["--topic", "sequences", "--until", &until, "--protocols", &names];
        let command = programs.ours(HEAP_MIB, folder, "sequences", &bootstrap, &arguments);
        let mut clients = vec![Subprocess::start("sequences", &command, folder)?];
        let arguments = words(PROCESSOR);
        let java = programs.ours(HEAP_MIB, folder, "transfer", &bootstrap, &arguments);
        let librdkafka = programs.python("transfer", &bootstrap, &arguments);
        for (name, mut command) in PROCESSORS.into_iter().zip([java, librdkafka]) {
            command.extend(["--transactional-id".into(), name.into()]);
            clients.push(Subprocess::start(name, &command, folder)?);
        }
        let transfers = ledger::transfers(&mut Rng::with_seed(1), TRANSFERS);
        let file = folder.join("transfers.txt");
        process::write_file(&file, transfers.as_bytes())?;
        let mut bulk = cluster.loadgen.command("produce", &bootstrap, &words(BULK));
        let mut workload = Self {
            events: BufReader::new(File::open(clients[0].output())?),
            partial_event: String::new(),
            history: History::default(),
            bulk: Running::start(bulk.arg(folder.join("bulk.acks")))?,
            transfers,
            transfer_producer: programs.produce(
                address,
                folder,
                "transfers",
                &file,
                TRANSFERS_PER_SECOND,
            )?,
            movements: programs.follow(address, folder, "movements")?,
            clients,
            programs,
            protocols,
        };
        workload.await_progress(cluster)?;
        // Clear the logs: the group was still forming, and a rebalance may abort a transaction.
        for name in PROCESSORS {
            process::write_file(&cluster.folder().join(format!("{name}.log")), b"")?;
        }
        Ok(workload)
    }

    fn read_events(&mut self) -> Result<(), Failure> {
        self.clients.iter_mut().try_for_each(Subprocess::check_alive)?;
        while self.events.read_line(&mut self.partial_event)? > 0 {
            if let Some(line) = self.partial_event.strip_suffix('\n') {
                self.history.push(line)?;
                self.partial_event.clear();
            }
        }
        Ok(())
    }

    /// Named counts that grow while the clients work.
    fn counters(&mut self) -> Result<Vec<(String, u64)>, Failure> {
        self.read_events()?;
        let movements = fs::read_to_string(self.movements.output())?;
        let by =
            |name: &str| (format!("movements of {name}"), movements.matches(name).count() as u64);
        let mut counters = Vec::from(PROCESSORS.map(by));
        for protocol in self.protocols {
            let commits = self.history.groups.get(*protocol).map_or(0, |it| it.commits);
            counters.push((format!("commits of the {protocol} group"), commits));
        }
        let acks = self.history.acks.iter();
        counters.extend(
            acks.map(|(index, it)| (format!("writes to sequences-{index}"), it.len() as u64)),
        );
        Ok(counters)
    }

    /// Waits for new writes to every partition, and new commits of every group and processor.
    pub fn await_progress(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Failure> {
        let before = self.counters()?;
        cluster.wait_until("the clients make progress", |_| {
            // Require an increase of 2, because one operation may already have been in flight.
            self.counters()?.iter().zip(&before).try_for_each(|((name, now), (_, before))| {
                require(*now > before + 1, format!("{name} stay at {now}"))
            })
        })?;
        Ok(())
    }

    /// Ends the clients, reads all topics again, and checks everything.
    pub fn finish(
        mut self,
        cluster: &mut Cluster<'_>,
        errors: ClientErrors,
        promises: &mut Promises,
    ) -> Result<(), Failure> {
        self.finish_sequences(cluster, promises)?;
        finish_bulk(self.bulk, cluster, promises)?;
        let sent = self.programs.stop_producing(self.transfer_producer)?;
        self.movements.await_lines(2 * sent, || cluster.check_alive())?;
        let followed = self.movements.finish()?;
        drop(self.clients);
        // A transfer that is stored twice would otherwise look like a fault of the transactions.
        let stored = read_topic(&self.programs, cluster, "transfers")?;
        promises.exactly("transfers stored", stored.lines().count() as u64, sent);
        let folder = cluster.folder();
        let address = cluster.any_address();
        let read = self.programs.read_again(address, folder, "movements", &followed, promises)?;
        let transfers: String = self.transfers.split_inclusive('\n').take(sent as usize).collect();
        let movements: Vec<&str> = values(&read)?.into_iter().map(|(_, value)| value).collect();
        let verdict = ledger::check(&transfers, &movements);
        promises.note("movements committed", format!("{:?}", verdict.by));
        promises.exactly("movements missing", verdict.missing, 0);
        promises.exactly("movements repeated or unknown", verdict.repeated + verdict.strange, 0);

        let mut reported = self.history.errors;
        for name in PROCESSORS {
            let log = fs::read_to_string(folder.join(format!("{name}.log")))?;
            let is_error = |line: &&str| {
                ["a transaction failed", "consuming:"].iter().any(|it| line.starts_with(it))
            };
            reported.extend(log.lines().filter(is_error).map(|line| format!("{name}: {line}")));
        }
        print!("{}", process::tail(&reported.join("\n")));
        let repeated = self.history.groups.values().map(|it| it.repeated).sum();
        for (what, count) in [
            ("errors reported by clients", reported.len() as u64),
            ("records that a group read again", repeated),
        ] {
            match errors {
                ClientErrors::Forbidden => promises.exactly(what, count, 0),
                ClientErrors::Allowed => promises.note(what, count.to_string()),
            }
        }
        Ok(())
    }

    fn finish_sequences(
        &mut self,
        cluster: &mut Cluster<'_>,
        promises: &mut Promises,
    ) -> Result<(), Failure> {
        process::write_file(&cluster.folder().join("stop"), b"")?;
        let mut sent = 0;
        cluster.wait_until("the groups have read everything", |_| {
            self.read_events()?;
            sent = self.history.sent.ok_or("the producer has not ended")?;
            self.history.groups.iter().try_for_each(|(name, group)| {
                let read = group.read.len() as u64;
                require(read >= sent, format!("the {name} group has read {read} of {sent}"))
            })
        })?;
        let stored = read_topic(&self.programs, cluster, "sequences")?;
        for line in stored.lines() {
            // The key, between the offset and the value, is empty.
            self.history.push(&format!("read\tat the end\t{}", line.replace("\t\t", "\t")))?;
        }
        let History { acks, violations, .. } = &self.history;
        promises.exactly(
            "sequences acknowledged",
            acks.values().map(|it| it.len() as u64).sum(),
            sent,
        );
        promises.exactly("sequences stored", stored.lines().count() as u64, sent);
        print!("{}", process::tail(&violations.join("\n")));
        promises.exactly("records at a wrong offset, commits lost", violations.len() as u64, 0);
        Ok(())
    }
}

/// The committed records of a topic, one in each line.
fn read_topic(programs: &Programs, cluster: &Cluster<'_>, topic: &str) -> Result<String, Failure> {
    let command = programs.python("read", cluster.bootstrap(), &["--topic", topic]);
    let reader = Subprocess::start(&format!("read-{topic}"), &command, cluster.folder())?;
    reader.finish(std::time::Duration::from_secs(90))
}

fn finish_bulk(
    bulk: Running,
    cluster: &Cluster<'_>,
    promises: &mut Promises,
) -> Result<(), Failure> {
    bulk.stop()?.ok_or("the load generator failed")?;
    let acks = cluster.folder().join("bulk.acks").display().to_string();
    let arguments = ["--topic", "bulk", "--verify", "--check-acks", &acks];
    let (is_clean, read) =
        cluster.loadgen.run_checked("consume", cluster.any_address(), &arguments)?;
    let verdict = read.verification.unwrap_or_default();
    let found = if is_clean { verdict["acknowledged"].to_string() } else { verdict.to_string() };
    promises.row(
        "bulk records acknowledged",
        found,
        "each read once, in order".into(),
        is_clean && read.messages > 0,
    );
    Ok(())
}
