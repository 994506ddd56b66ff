//! The part `card`: zero-copy sends meet lost packets and resets.
//!
//! The kernel reads the memory of such a send again for each retransmission. Meanwhile a producer
//! writes many times the broker's memory, so a chunk that is freed too early gets other records.
//! The consumers compare all records with what was written, also those of incomplete replies.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use fastrand::Rng;
use ringlog_client::requests;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::{Failure, eventually, process};
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::header;
use socket2::{Domain, Socket, Type};

use super::Guest;
use crate::cluster::harness::require;
use crate::connection::{Connection, INCOMPLETE};
use crate::promises::Promises;
use crate::raw;

const TOPIC: &str = "lent";
/// The size of the one value in each batch.
const VALUE_BYTES: usize = 256 << 10;
/// The batches that fill the memory which `vm/init.sh` gives the broker.
const MEMORY_BATCHES: i64 = (64 << 20) / VALUE_BYTES as i64;
const BATCHES: i64 = 6 * MEMORY_BATCHES;
/// The producer's pause after each batch, which leaves the consumers time for their lost packets.
const PACE: Duration = Duration::from_millis(10);
/// It is far less than half a batch, so the second half of a reply waits in the broker's memory.
const RECEIVE_BUFFER_BYTES: usize = 32 << 10;
/// In this version, a response for one partition ends with its records.
const FETCH_VERSION: i16 = 4;
/// Drops 3 % of the packets with records, after the card has sent them.
const LOSS: &str = "add table ip loss; \
    add chain ip loss in { type filter hook input priority 0; }; \
    add rule ip loss in tcp sport 9092 meta length > 1000 numgen random mod 100 < 3 drop";

/// What a consumer does in the middle of each reply.
#[derive(Clone, Copy, Debug)]
enum Habit {
    /// It goes on reading.
    Steady,
    /// It waits until the producer has filled the broker's memory once more.
    Pausing,
    /// It resets the connection.
    Resetting,
    /// It sends an invalid frame, so that the broker resets the connection.
    Offending,
}

/// What a consumer has verified.
#[derive(Default)]
struct Tally {
    bytes: usize,
    whole_replies: u32,
    cut_replies: u32,
}

/// What the producer and the consumers share.
struct Load {
    broker: SocketAddr,
    /// Random bytes. The value with offset N begins at byte N.
    noise: Vec<u8>,
    end_offset: AtomicI64,
    is_over: AtomicBool,
}

/// Runs the part.
pub fn run(guest: &Guest, seed: u64, promises: &mut Promises) -> Result<(), Failure> {
    let before = Page::scrape(guest.http)?;
    let mut random = Rng::with_seed(seed);
    let mut noise = vec![0; VALUE_BYTES + BATCHES as usize];
    random.fill(&mut noise);
    let load = &Load { broker: guest.broker, noise, end_offset: 0.into(), is_over: false.into() };
    Connection::open(guest.broker)?.create(TOPIC, 1, "retention.ms=-1")?;
    process::run("nft", [LOSS])?;
    let (produced, tallies) = thread::scope(|scope| {
        let habits = [Habit::Steady, Habit::Pausing, Habit::Resetting, Habit::Offending];
        let consumers = habits.map(|habit| {
            let random = random.fork();
            scope.spawn(move || load.consume(habit, random))
        });
        let produced = load.produce();
        load.is_over.store(true, Relaxed);
        (produced, consumers.map(|it| it.join().expect("a consumer does not panic")))
    });
    produced?;
    let mut verified = 0;
    let [steady, pausing, resetting, offending] =
        tallies.map(|tally| tally.inspect(|it| verified += it.bytes));
    promises.note("verified records", format!("{} MB", verified / 1_000_000));
    promises.at_least("replies read at once", steady?.whole_replies.into(), 20.0, "");
    promises.at_least("replies read with a pause", pausing?.whole_replies.into(), 4.0, "");
    let resets = resetting?.cut_replies.into();
    promises.at_least("replies reset by the consumer", resets, 20.0, "");
    promises.at_least("replies cut by the broker", offending?.cut_replies.into(), 20.0, "");
    promises.at_least("the kernel's resets", guest.ask("EstabResets")?.parse()?, resets, "");
    promises.at_least("retransmitted segments", guest.ask("RetransSegs")?.parse()?, 100.0, "");

    let page = Page::scrape(guest.http)?;
    let sent = "ringlog_sent_bytes_total";
    let share = page.sum(sent, &[("path", "zerocopy")]) / page.sum(sent, &[]);
    promises.at_least("bytes sent without a copy", 100.0 * share, 95.0, "%");
    await_release(guest, &before, promises)
}

/// Waits until the broker holds no more than `before` the load.
fn await_release(guest: &Guest, before: &Page, promises: &mut Promises) -> Result<(), Failure> {
    // This empties the caches, so only a send could still hold a chunk.
    Connection::open(guest.broker)?.delete(TOPIC)?;
    let memory = "ringlog_memory_used_bytes";
    for (what, name, labels) in [
        ("bytes of chunks", memory, &[("use", "chunks")][..]),
        ("bytes of responses", memory, &[("use", "responses")]),
        ("bytes of copied records", memory, &[("use", "slow_readers")]),
        // A shard closes a socket only when the kernel has released all of its sends.
        ("descriptors", "process_open_fds", &[]),
    ] {
        let limit = before.sum(name, labels);
        let left = eventually(|| {
            let left = Page::scrape(guest.http)?.sum(name, labels);
            require(left <= limit, format!("the broker keeps {left} {what}, and had {limit}"))?;
            Ok(left)
        })?;
        promises.at_most(&format!("{what} at the end"), left, limit, "");
    }
    Ok(())
}

impl Load {
    fn batch(&self, offset: i64, options: BatchOptions) -> Vec<u8> {
        let mut batch = BatchBuilder::new(options);
        batch.push(0, None, Some(&self.noise[offset as usize..][..VALUE_BYTES]), &[]);
        batch.finish()
    }

    fn produce(&self) -> Result<(), Failure> {
        let mut connection = Connection::open(self.broker)?;
        for offset in 0..BATCHES {
            connection.append(TOPIC, self.batch(offset, BatchOptions::default()))?;
            self.end_offset.store(offset + 1, Relaxed);
            thread::sleep(PACE);
        }
        Ok(())
    }

    /// Waits until `count` more batches are written. Returns false if the producer has ended.
    fn await_batches(&self, count: i64) -> bool {
        let wanted = self.end_offset.load(Relaxed) + count;
        while self.end_offset.load(Relaxed) < wanted && !self.is_over.load(Relaxed) {
            thread::sleep(PACE);
        }
        !self.is_over.load(Relaxed)
    }

    /// Opens a connection that is reset when it is dropped.
    fn connect(&self) -> anyhow::Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        socket.set_linger(Some(Duration::ZERO))?;
        socket.set_read_timeout(Some(Duration::from_secs(120)))?;
        socket.connect(&self.broker.into())?;
        Ok(socket.into())
    }

    fn consume(&self, habit: Habit, mut random: Rng) -> anyhow::Result<Tally> {
        let mut tally = Tally::default();
        let mut stream = self.connect()?;
        while self.await_batches(1) {
            // Some of these batches are still in memory, and the others come from the disk.
            let end = self.end_offset.load(Relaxed);
            let offset = random.i64((end - MEMORY_BATCHES).max(0)..end);
            let request = requests::fetch(TOPIC, [(0, offset)], random.i32(1..2 << 20));
            stream.write_all(&raw::frame(&fetch::API, FETCH_VERSION, 1, &request))?;
            let mut size = [0; 4];
            stream.read_exact(&mut size)?;
            let size = u32::from_be_bytes(size) as usize;
            ensure!(size > VALUE_BYTES, "the reply for offset {offset} has only {size} bytes");
            let mut reply = vec![0; random.usize(size / 8..size / 2)];
            stream.read_exact(&mut reply)?;
            self.finish_reply(habit, &mut stream, &mut reply, size)?;
            if reply.len() == size {
                tally.whole_replies += 1;
            } else {
                tally.cut_replies += 1;
            }
            if matches!(habit, Habit::Resetting | Habit::Offending) {
                stream = self.connect()?;
            }
            tally.bytes += self.verify(offset, reply, size)?;
        }
        Ok(tally)
    }

    /// Reads as much more of a reply of `size` bytes as a consumer with this habit gets.
    fn finish_reply(
        &self,
        habit: Habit,
        stream: &mut TcpStream,
        reply: &mut Vec<u8>,
        size: usize,
    ) -> anyhow::Result<()> {
        match habit {
            Habit::Steady => {}
            Habit::Pausing => _ = self.await_batches(MEMORY_BATCHES),
            Habit::Resetting => return Ok(()),
            Habit::Offending => stream.write_all(&(-1i32).to_be_bytes())?,
        }
        let result = stream.take((size - reply.len()) as u64).read_to_end(reply);
        // The broker shuts the socket down first. If its send buffer is empty at that moment, the
        // consumer sees an orderly end.
        let is_cut = result.as_ref().err().is_none_or(|it| it.kind() == ErrorKind::ConnectionReset);
        let is_expected = reply.len() == size || (is_cut && matches!(habit, Habit::Offending));
        ensure!(is_expected, "a reply to the consumer {habit:?} ends early: {result:?}");
        Ok(())
    }

    /// Checks the records in the beginning of a reply of `size` bytes. Returns their size.
    fn verify(&self, mut offset: i64, mut reply: Vec<u8>, size: usize) -> anyhow::Result<usize> {
        let missing = size - reply.len();
        reply.resize(size, 0);
        let (_, body) = header::parse_response(&fetch::API, FETCH_VERSION, &reply)?;
        let topic = FetchResponse::decode(FETCH_VERSION, body)?.responses.pop();
        let records = topic.and_then(|mut it| it.partitions.pop()?.records).context(INCOMPLETE)?;
        let received = &records[..records.len() - missing];
        let mut rest = received;
        while !rest.is_empty() {
            let stored = BatchOptions {
                base_offset: offset,
                partition_leader_epoch: 0,
                ..Default::default()
            };
            let mut expected = self.batch(offset, stored);
            expected.truncate(rest.len());
            ensure!(rest.starts_with(&expected), "offset {offset} has arrived with wrong bytes");
            rest = &rest[expected.len()..];
            offset += 1;
        }
        Ok(received.len())
    }
}
