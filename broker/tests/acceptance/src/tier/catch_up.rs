//! A consumer reads the large partition from a distant bucket, while a producer writes to another
//! topic of the same shard.
//!
//! A relay adds the delay. The plain client is `curl`, which gets whole objects through the same
//! relay. The S3 server, the relay and the consumer stand for other machines, so they run at idle
//! priority in a full run.
//!
//! They still share the cores and the disk with the broker. To show how much that costs, the same
//! producer is also measured on a second broker, which has nothing to do with the consumer.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ringlog_testkit::load::Running;
use ringlog_testkit::table::Spread;
use ringlog_testkit::{Failure, free_ports, process};

use super::large::{Large, TOPIC, create_on};
use crate::cluster::harness::{Kind, words};
use crate::cluster::relay;
use crate::promises::Promises;
use crate::s3::{S3, record_objects};

/// The plain client's requests in flight, and the most objects that it gets in one run.
const PLAIN_REQUESTS: usize = 8;
const PLAIN_OBJECTS: usize = 200;
/// The producer sends 1,000 requests a second. It sleeps between them, because it would otherwise
/// take a whole core from the broker, the S3 server and the consumer.
const PRODUCER: &str = "--producers 1 --batch-messages 10 --rate 10k --warmup 1 --spin-micros 0";

/// What to measure.
#[derive(Clone, Copy)]
pub struct Plan {
    /// Whether the S3 server and the consumer get only idle CPU time.
    pub is_full_run: bool,
    /// The time that the relay adds to each request.
    pub delay_ms: u64,
    pub pairs: u32,
    /// The length of each measurement.
    pub seconds: u32,
}

/// The results of one round: rates in MB/s, and the producer's p99 in µs.
struct Pair {
    plain: f64,
    consumer: f64,
    alone: f64,
    beside: f64,
    /// The ratio of `beside` to `alone` on the second broker.
    control: f64,
}

/// Measures the pairs. The first broker reaches the bucket through the relay from now on.
pub fn run(large: &mut Large<'_>, plan: Plan, promises: &mut Promises) -> Result<(), Failure> {
    let distant = start_relay(large.s3.as_ref().expect("it is tiered"), plan)?;
    large.cluster.stop_broker(1)?;
    large.cluster.use_s3(distant);
    large.cluster.start_broker(1, Kind::Ringlog)?;
    large.connect_to_leader(1)?;
    let kept = large.sizes.disk_bytes / 32;
    let settings = format!("segment.bytes={kept} retention.bytes={kept} file.delete.delay.ms=0");
    for id in [1, 2] {
        create_on(&mut large.cluster, id, &format!("steady-{id}"), &settings)?;
    }

    let mut pairs = Vec::new();
    for number in 1..=plan.pairs {
        let plain = plain_rate(large.s3.as_ref().expect("it is tiered"), distant)?;
        let measure = |id| -> Result<_, Failure> {
            let alone = || producer_p99(large, id, plan);
            // The order alternates, so that a drift of the machine favours neither side.
            let first = number.is_multiple_of(2).then(alone).transpose()?;
            let (consumer, beside) = read_beside_producer(large, id, plan)?;
            Ok((consumer, beside, first.map_or_else(alone, Ok)?))
        };
        let (consumer, beside, alone) = measure(1)?;
        let (_, other_beside, other_alone) = measure(2)?;
        println!(
            "    pair {number}: {consumer:.0} MB/s, the plain client {plain:.0} MB/s; \
             p99 {beside:.0} µs, alone {alone:.0} µs; \
             on the other broker {other_beside:.0} µs, alone {other_alone:.0} µs"
        );
        pairs.push(Pair { plain, consumer, alone, beside, control: other_beside / other_alone });
    }
    let spread = |figure: fn(&Pair) -> f64| Spread::of(pairs.iter().map(figure)).ok_or("no pair");
    let plain = spread(|it| it.plain)?;
    let consumer = spread(|it| it.consumer)?;
    promises.note("added to each request", format!("{} ms", plan.delay_ms));
    promises.note(&format!("a plain client with {PLAIN_REQUESTS} requests, MB/s"), plain.text());
    promises.note("the producer's p99 alone, µs", spread(|it| it.alone)?.text());
    promises.note("its p99 beside the consumer, µs", spread(|it| it.beside)?.text());
    promises.note("p99 ratio of a pair", spread(|it| it.beside / it.alone)?.text());
    promises.note("p99 ratio on a broker that has no consumer", spread(|it| it.control)?.text());
    promises.note("one consumer, MB/s", consumer.text());
    Ok(())
}

/// Returns the address at which the S3 server answers late.
fn start_relay(s3: &S3, plan: Plan) -> Result<SocketAddr, Failure> {
    let from = SocketAddr::new(s3.endpoint.ip(), free_ports(1).port());
    let to = s3.endpoint;
    if plan.is_full_run {
        process::run(
            "chrt",
            ["--idle", "--all-tasks", "--pid", "0", &s3.server().id().to_string()],
        )?;
    }
    // The relay's threads inherit the priority of the thread that starts them.
    let starter = thread::spawn(move || {
        if plan.is_full_run {
            process::yield_to_others().map_err(|failure| anyhow!("{failure}"))?;
        }
        relay::start(from, to, Duration::from_millis(plan.delay_ms) / 2)
            .map_err(|failure| anyhow!("{failure}"))
    });
    starter.join().expect("the thread does not panic")?;
    Ok(from)
}

fn plain_rate(s3: &S3, distant: SocketAddr) -> Result<f64, Failure> {
    let mut objects = record_objects(&s3.files());
    objects.truncate(PLAIN_OBJECTS);
    let began = Instant::now();
    let bytes = s3.download(distant, &objects, PLAIN_REQUESTS)?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}

fn producer_p99(large: &Large<'_>, id: u8, plan: Plan) -> Result<f64, Failure> {
    let arguments = format!("{PRODUCER} --topic steady-{id} --duration {}", plan.seconds);
    let report =
        large.cluster.loadgen.run("produce", large.cluster.address(id), &words(&arguments))?;
    Ok(report.latency.ok_or("the producer has measured nothing")?.p99_us)
}

/// Returns the consumer's rate, and the p99 of a producer on broker `id` meanwhile. The consumer
/// has a Kafka client's default sizes. It begins at the start of the log, and again at its end.
fn read_beside_producer(large: &Large<'_>, id: u8, plan: Plan) -> Result<(f64, f64), Failure> {
    let arguments = format!("--topic {TOPIC} --repeat --duration 600");
    let Large { cluster, .. } = large;
    let mut command = cluster.loadgen.command("consume", cluster.address(1), &words(&arguments));
    if plan.is_full_run {
        command = process::at_idle_priority(&command);
    }
    let consumer = Running::start(&mut command)?;
    let p99 = producer_p99(large, id, plan)?;
    Ok((consumer.stop()?.ok_or("the consumer has failed")?.megabytes_per_second, p99))
}
