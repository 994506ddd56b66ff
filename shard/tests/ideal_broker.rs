//! Estimates the least CPU time that a second shard can cost on this machine, at a fixed rate.
//!
//! The *ideal broker* has shards that own partitions and never wait for more work, as Ringlog has.
//! It does only what that design requires. It receives a request, tells the owners of its batches,
//! writes the batches of each turn to a journal, and responds. A loop that touches no memory stands
//! for all other work on a batch, so that work costs the same on every shard. The broker allocates
//! nothing for a request, moves no records between cores, and never polls.
//!
//! Compare Ringlog with the row in which one shard needs as much CPU time as Ringlog's does.
//! `broker/docs/reference/performance.md` discusses the results.

use std::collections::HashMap;
use std::hint::black_box;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use ringlog_shard::buf::ReadBuf;
use ringlog_shard::{CloseReason, ConnId, Core, Handle, Service, ShardConfig, ShardId, run};
use rustix::time::{ClockId, clock_gettime};
use slab::Slab;

/// The traffic of a workload of the load generator, at the rate at which we compare shards.
struct Workload {
    name: &'static str,
    producers: usize,
    requests_per_second: f64,
    batches_per_request: usize,
    batch_bytes: usize,
    /// The producers' shortest sleep, which makes requests arrive in bursts. It is chosen so that
    /// one shard writes its journal about as often as Ringlog does under the load generator.
    sleep_min: Duration,
}

/// 100,000 messages a second.
const STICKY: Workload = Workload {
    name: "sticky",
    producers: 16,
    requests_per_second: 6250.0,
    batches_per_request: 1,
    batch_bytes: 16_200,
    sleep_min: Duration::ZERO,
};
/// 50,000 messages a second.
const KEYED: Workload = Workload {
    name: "keyed",
    producers: 50,
    requests_per_second: 10_000.0,
    batches_per_request: 5,
    batch_bytes: 1070,
    sleep_min: Duration::from_micros(100),
};

/// The percentages of a core that the work on all batches takes, one for each row of the table.
const WORK_PERCENTS: [u32; 3] = [15, 30, 45];
/// How often each row is measured, with one shard and with two in turn.
const PAIRS: usize = 9;
const WARM_UP: Duration = Duration::from_millis(500);
const MEASURED: Duration = Duration::from_secs(2);
const JOURNAL_BYTES: u64 = 8 << 20;
const RESPONSE: [u8; 64] = [0; 64];
/// The producers share the second shard's core, as the load generator does.
const PRODUCERS_CPU: usize = 1;

enum Message {
    /// This many batches of the sender's request belong to the receiver.
    Append { request: usize, batches: usize },
    /// The sender has journaled its batches of the receiver's request.
    Appended { request: usize },
    /// Asks for the shard's CPU time and the number of its journal writes.
    Count(Sender<(Duration, u32)>),
}

struct IdealBroker {
    workload: &'static Workload,
    steps_per_batch: u64,
    /// The bytes that each connection has sent of its next request.
    begun: HashMap<ConnId, usize>,
    /// The connection of each waiting request, and the number of shards that it waits for.
    requests: Slab<(ConnId, usize)>,
    /// The requests that wait for this turn's write, each with the shard that has received it.
    unwritten: Vec<(ShardId, usize)>,
    frame: Vec<u8>,
    journal: std::fs::File,
    journal_head: u64,
    writes: u32,
    random: fastrand::Rng,
}

/// Computes without touching memory, for a time that is proportional to `steps`.
fn work(steps: u64) {
    black_box((0..steps).fold(1_u64, |sum, step| (sum ^ step).wrapping_mul(0x9e37_79b9)));
}

impl IdealBroker {
    fn handle_request(&mut self, core: &mut Core<Message>, conn: ConnId) {
        let me = core.shard();
        let all = self.workload.batches_per_request;
        let own = (0..all).filter(|_| self.random.usize(..core.shards()) == me.index()).count();
        let request = self.requests.insert((conn, usize::from(own > 0) + usize::from(own < all)));
        if own < all {
            let message = Message::Append { request, batches: all - own };
            assert!(core.post(ShardId(1 - me.0), message).is_ok(), "the other shard keeps up");
        }
        if own > 0 {
            self.append(me, request, own);
        }
    }

    fn append(&mut self, from: ShardId, request: usize, batches: usize) {
        work(self.steps_per_batch * batches as u64);
        self.frame.resize(self.frame.len() + batches * self.workload.batch_bytes, 0);
        self.unwritten.push((from, request));
    }

    fn appended(&mut self, core: &mut Core<Message>, request: usize) {
        self.requests[request].1 -= 1;
        if self.requests[request].1 == 0 {
            core.send(self.requests.remove(request).0, &RESPONSE);
        }
    }
}

impl Service for IdealBroker {
    type Message = Message;

    fn start(&mut self, _: &mut Core<Message>) {}

    fn accepted(&mut self, _: &mut Core<Message>, _: ConnId, _: usize, _: SocketAddr) -> bool {
        true
    }

    fn received(&mut self, core: &mut Core<Message>, conn: ConnId, bytes: &[u8]) {
        let size = self.workload.batches_per_request * self.workload.batch_bytes;
        let begun = self.begun.entry(conn).or_default();
        let complete = (*begun + bytes.len()) / size;
        *begun = (*begun + bytes.len()) % size;
        for _ in 0..complete {
            self.handle_request(core, conn);
        }
    }

    fn drained(&mut self, _: &mut Core<Message>, _: ConnId) {}

    fn closed(&mut self, _: &mut Core<Message>, _: ConnId, _: CloseReason) {}

    fn disk_done(&mut self, _: &mut Core<Message>, _: u64, _: io::Result<u32>, _: Option<ReadBuf>) {
    }

    fn message(&mut self, core: &mut Core<Message>, from: ShardId, message: Message) {
        match message {
            Message::Append { request, batches } => self.append(from, request, batches),
            Message::Appended { request } => self.appended(core, request),
            Message::Count(to) => {
                let time = clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap();
                to.send((time, self.writes)).unwrap();
            }
        }
    }

    fn timer(&mut self, _: &mut Core<Message>) {}

    fn turn_end(&mut self, core: &mut Core<Message>) {
        if self.frame.is_empty() {
            return;
        }
        self.journal.write_all_at(&self.frame, self.journal_head % JOURNAL_BYTES).unwrap();
        self.journal_head += self.frame.len() as u64;
        self.writes += 1;
        self.frame.clear();
        while let Some((from, request)) = self.unwritten.pop() {
            if from == core.shard() {
                self.appended(core, request)
            } else {
                assert!(core.post(from, Message::Appended { request }).is_ok())
            }
        }
    }
}

fn start(workload: &'static Workload, steps_per_batch: u64, shards: usize) -> Handle<Message> {
    let config = ShardConfig {
        shards,
        cpus: Some(vec![0, 1]),
        listeners: vec!["127.0.0.1:0".parse().unwrap()],
        spin: Duration::ZERO,
        memory: 1 << 20,
        ..ShardConfig::default()
    };
    let make = move |shard: ShardId| IdealBroker {
        workload,
        steps_per_batch,
        begun: HashMap::new(),
        requests: Slab::new(),
        unwritten: Vec::new(),
        frame: Vec::new(),
        journal: journal_of(shard),
        journal_head: 0,
        writes: 0,
        random: fastrand::Rng::with_seed(shard.0.into()),
    };
    run(config, make).unwrap()
}

/// An empty file without a name, on the disk that holds the build.
fn journal_of(shard: ShardId) -> std::fs::File {
    let path = format!("{}/ideal-journal-{shard}", env!("CARGO_TARGET_TMPDIR"));
    let file = std::fs::File::create(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    file
}

/// Sends requests until `end`. As in the load generator, each producer keeps a steady pace, and the
/// producers' rates differ by up to 10 %.
fn produce(workload: &Workload, broker: SocketAddr, end: Instant) {
    assert!(core_affinity::set_for_current(core_affinity::CoreId { id: PRODUCERS_CPU }));
    let request = vec![0; workload.batches_per_request * workload.batch_bytes];
    let mean_rate = workload.requests_per_second / workload.producers as f64;
    let mut random = fastrand::Rng::with_seed(1);
    let mut producers = Vec::from_iter((0..workload.producers).map(|_| {
        let stream = TcpStream::connect(broker).unwrap();
        stream.set_nodelay(true).unwrap();
        let interval = Duration::from_secs_f64(1.0 / mean_rate / (0.9 + 0.2 * random.f64()));
        (Instant::now() + interval.mul_f64(random.f64()), interval, 0, stream)
    }));
    while Instant::now() < end {
        let (due, interval, sent, stream) = producers.iter_mut().min_by_key(|it| it.0).unwrap();
        if let Some(left) = due.checked_duration_since(Instant::now()) {
            std::thread::sleep(left.max(workload.sleep_min));
        }
        // Like Kafka's clients, a producer has at most five requests in flight.
        if *sent >= 5 {
            stream.read_exact(&mut RESPONSE.clone()).unwrap();
        }
        stream.write_all(&request).unwrap();
        *due += *interval;
        *sent += 1;
    }
}

/// The percentage of a core that all shards use together, and their journal writes per second.
fn measure(workload: &'static Workload, steps_per_batch: u64, shards: usize) -> (f64, f64) {
    let broker = start(workload, steps_per_batch, shards);
    let address = broker.local_addrs()[0];
    let end = Instant::now() + WARM_UP + MEASURED;
    let producers = std::thread::spawn(move || produce(workload, address, end));
    let count = || {
        let (sender, counts) = channel();
        for it in 0..shards {
            broker.post(ShardId(it as u16), Message::Count(sender.clone()));
        }
        let add = |sum: (Duration, u32), (time, writes)| (sum.0 + time, sum.1 + writes);
        (Instant::now(), counts.iter().take(shards).fold((Duration::ZERO, 0), add))
    };
    std::thread::sleep(WARM_UP);
    let (begun, before) = count();
    producers.join().unwrap();
    let (ended, after) = count();
    broker.stop();
    broker.join().unwrap();
    let seconds = (ended - begun).as_secs_f64();
    (100.0 * (after.0 - before.0).as_secs_f64() / seconds, f64::from(after.1 - before.1) / seconds)
}

/// The median of some figures and their range, with this many decimal places.
fn summary(figures: impl Iterator<Item = f64>, places: usize) -> String {
    let mut all = Vec::from_iter(figures);
    all.sort_by(f64::total_cmp);
    let least = all[0];
    let median = all[all.len() / 2];
    let most = all[all.len() - 1];
    format!("{median:.places$} ({least:.places$}–{most:.places$})")
}

#[test]
#[ignore = "a measurement: cargo test --release --test shard ideal_broker -- --ignored --nocapture"]
fn the_least_cost_of_a_second_shard() {
    let steps = 500_000_000;
    let begun = Instant::now();
    work(black_box(steps));
    let steps_per_second = steps as f64 / begun.elapsed().as_secs_f64();
    println!("| | work, % | one shard, % | two, % | ratio | one shard's writes/s | two shards' |");
    for workload in [&STICKY, &KEYED] {
        let batches_per_second = workload.requests_per_second * workload.batches_per_request as f64;
        for percent in WORK_PERCENTS {
            let steps = (steps_per_second * f64::from(percent) / 100.0 / batches_per_second) as u64;
            let pairs = [(); PAIRS].map(|()| [1, 2].map(|it| measure(workload, steps, it)));
            let cells = [
                summary(pairs.iter().map(|[one, _]| one.0), 0),
                summary(pairs.iter().map(|[_, two]| two.0), 0),
                summary(pairs.iter().map(|[one, two]| two.0 / one.0), 2),
                summary(pairs.iter().map(|[one, _]| one.1), 0),
                summary(pairs.iter().map(|[_, two]| two.1), 0),
            ];
            println!("| `{}` | {percent} | {} |", workload.name, cells.join(" | "));
        }
    }
}
