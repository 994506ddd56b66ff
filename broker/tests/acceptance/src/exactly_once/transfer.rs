//! Moves money between accounts. A processor consumes transfers and produces a debit and a credit
//! for each, in one transaction together with its consumer offsets.
//!
//! Three processors form one group. Two use the Java client (transaction protocol version 2), and
//! one uses librdkafka (version 1). The broker, and with it the group and transaction coordinators,
//! is killed repeatedly. Occasionally a processor is killed too.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use ringlog_testkit::process::Subprocess;
use ringlog_testkit::{Failure, process};

use super::broker::Broker;
use super::follower::values;
use super::harness::Harness;
use super::ledger::{self, ACCOUNTS};
use crate::cluster::harness::words;

/// The name of each processor, and whether it uses the Java client rather than librdkafka.
const PROCESSORS: [(&str, bool); 3] =
    [("transfer-java-0", true), ("transfer-java-1", true), ("transfer-rdkafka", false)];
const TRANSFERS_PER_SECOND: u64 = 200;
/// The number of generated transfers, which is more than the longest run sends.
const TRANSFERS: u64 = TRANSFERS_PER_SECOND * 3600;
const HEAP_MIB: u32 = 256;
/// The delay between the first new output after a kill and the next kill.
const UPTIME_MS_MIN: u64 = 50;
const UPTIME_MS_MAX: u64 = 1000;
const KILLS_PER_PROCESSOR_KILL: u32 = 10;

struct Processors<'g, 'a> {
    harness: &'g Harness<'a>,
    address: std::net::SocketAddr,
    folder: &'g Path,
    running: Vec<Subprocess>,
    /// The number of processors that exited without being killed.
    unplanned_exits: u64,
    kills: u64,
}

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let folder = folder.path();
    let transfers = ledger::transfers(&mut harness.random, TRANSFERS);
    let file = folder.join("transfers.txt");
    process::write_file(&file, transfers.as_bytes())?;
    let mut broker = Broker::start(harness, harness.kind, folder)?;
    let address = broker.setup.address();
    harness.programs.create(address, folder, &["transfers:6", "movements:4"])?;
    let programs = &harness.programs;
    let mut producer =
        programs.produce(address, folder, "transfers", &file, TRANSFERS_PER_SECOND)?;
    let mut follower = programs.follow(address, folder, "movements")?;
    let moments: Vec<Duration> = (0..harness.pace.transfer_kills)
        .map(|_| Duration::from_millis(UPTIME_MS_MIN) + harness.chance(UPTIME_MS_MAX))
        .collect();
    let mut processors = Processors::start(harness, address, folder)?;
    for (kill, moment) in (1u32..).zip(moments) {
        let seen = follower.lines()?;
        follower.await_lines(seen + 1, || {
            broker.check_alive()?;
            producer.check_alive()?;
            processors.revive()
        })?;
        sleep(moment);
        if kill.is_multiple_of(KILLS_PER_PROCESSOR_KILL) {
            processors.kill(kill / KILLS_PER_PROCESSOR_KILL)?;
        }
        broker.kill()?;
        println!("  kill {kill}: {} movements by then", follower.lines()?);
    }
    let sent = harness.programs.stop_producing(producer)?;
    follower.await_lines(2 * sent, || {
        broker.check_alive()?;
        processors.revive()
    })?;
    let followed = follower.finish()?;
    let (kills, unplanned_exits) = processors.stop()?;
    let Harness { programs, promises, .. } = harness;
    let read = programs.read_again(address, folder, "movements", &followed, promises)?;
    let end = transfers.match_indices('\n').nth(sent as usize - 1).map_or(0, |(at, _)| at + 1);
    let movements: Vec<&str> = values(&read)?.into_iter().map(|(_, value)| value).collect();
    let verdict = ledger::check(&transfers[..end], &movements);
    promises.note("input", format!("{sent} transfers between {ACCOUNTS} accounts"));
    promises.note("kills of processors", kills.to_string());
    promises.exactly("processors that ended by themselves", unplanned_exits, 0);
    let sum = verdict.sum;
    promises.row("sum of all movements", sum.to_string(), "= 0".into(), sum == 0);
    promises.exactly("movements missing", verdict.missing, 0);
    promises.exactly("movements repeated", verdict.repeated, 0);
    promises.exactly("movements of no transfer", verdict.strange, 0);
    // One of the two Java processors may never have run between the kills.
    for (title, is_asked) in [("Java", true), ("librdkafka", false)] {
        let names = PROCESSORS.iter().filter(|(_, is_java)| *is_java == is_asked);
        let moved: u64 = names.filter_map(|(name, _)| verdict.by.get(*name)).sum();
        promises.at_least(&format!("movements by {title}"), moved as f64, 1.0, "");
    }
    promises.exactly("accounts with a wrong balance", verdict.wrong, 0);
    broker.finish(promises)
}

impl<'g, 'a> Processors<'g, 'a> {
    fn start(
        harness: &'g Harness<'a>,
        address: std::net::SocketAddr,
        folder: &'g Path,
    ) -> Result<Self, Failure> {
        let running = Vec::new();
        let mut all = Self { harness, address, folder, running, unplanned_exits: 0, kills: 0 };
        for index in 0..PROCESSORS.len() {
            let processor = all.processor(index)?;
            all.running.push(processor);
        }
        Ok(all)
    }

    /// A processor keeps its transactional id when it is started again: that fences the old one.
    fn processor(&self, index: usize) -> Result<Subprocess, Failure> {
        let (name, is_java) = PROCESSORS[index];
        let line = "--source transfers --target movements --group transfers --transactional-id";
        let arguments = [words(line), vec![name]].concat();
        let programs = &self.harness.programs;
        let command = if is_java {
            programs.ours(HEAP_MIB, self.folder, "transfer", self.address, &arguments)
        } else {
            programs.python("transfer", self.address, &arguments)
        };
        Subprocess::start(name, &command, self.folder)
    }

    /// Restarts the processors that have exited unexpectedly.
    fn revive(&mut self) -> Result<(), Failure> {
        for index in 0..self.running.len() {
            if self.running[index].exit_status()?.is_some() {
                self.unplanned_exits += 1;
                self.running[index] = self.processor(index)?;
            }
        }
        Ok(())
    }

    /// Kills and restarts one processor, chosen round-robin by `turn`.
    fn kill(&mut self, turn: u32) -> Result<(), Failure> {
        let index = turn as usize % PROCESSORS.len();
        self.running.remove(index).kill()?;
        let processor = self.processor(index)?;
        self.running.insert(index, processor);
        self.kills += 1;
        Ok(())
    }

    /// Stops all processors. Returns the numbers of earlier kills and of unexpected exits.
    fn stop(self) -> Result<(u64, u64), Failure> {
        for processor in self.running {
            processor.kill()?;
        }
        Ok((self.kills, self.unplanned_exits))
    }
}
