//! The command line options of each workload. The same structures configure a workload that runs in
//! process, and appear in its JSON report.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ringlog_client::Security;
use ringlog_wire::batch::Compression;
use serde::Serialize;

use crate::control::read_security;
use crate::error::Error;
use crate::keys::Keys;
use crate::payload::STAMP_BYTES;

/// The limit of `--inflight`. More requests on one connection would only measure queueing.
pub const INFLIGHT_MAX: usize = 1024;
/// The limit of `--inflight` for idempotent producers. Brokers remember only this many batches per
/// producer.
pub const IDEMPOTENT_INFLIGHT_MAX: usize = 5;
/// The limit of `--connections`. It must fit in the 16 bits that a stamp's producer id has for the
/// connection's number.
pub const CONNECTIONS_MAX: usize = 20_000;
/// The maximum size of a request in bytes, just below Kafka's default `socket.request.max.bytes`.
pub const REQUEST_BYTES_MAX: usize = 100_000_000;

/// The limit of `--linger-ms` (1 minute). A longer linger makes latency measurements meaningless.
pub const LINGER_MS_MAX: f64 = 60_000.0;

const _: () = assert!(CONNECTIONS_MAX < 1 << 16);

/// How requests differ from the prebuilt ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Making {
    /// Not at all.
    Prebuilt,
    /// They are copies with other headers, or other stamps.
    Stamped,
    /// Their batches are made anew.
    Fresh,
}

/// Which replicas must have a batch before the broker acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Acks {
    /// None: the broker does not answer.
    #[value(name = "0")]
    #[serde(rename = "0")]
    None,
    /// The leader.
    #[value(name = "1")]
    #[serde(rename = "1")]
    Leader,
    /// Every in-sync replica.
    All,
}

impl Acks {
    /// The value of `acks` in a Produce request.
    pub fn code(self) -> i16 {
        match self {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// Where reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// At the oldest available message.
    Earliest,
    /// After the newest message.
    Latest,
    /// At this offset of every partition.
    Offset(i64),
}

impl std::str::FromStr for From {
    type Err = String;

    fn from_str(text: &str) -> Result<From, String> {
        match text {
            "earliest" => Ok(From::Earliest),
            "latest" => Ok(From::Latest),
            offset => match offset.parse() {
                Ok(offset) if offset >= 0 => Ok(From::Offset(offset)),
                _ => Err(format!("expected earliest, latest or an offset, found {text:?}")),
            },
        }
    }
}

impl Serialize for From {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            From::Earliest => serializer.serialize_str("earliest"),
            From::Latest => serializer.serialize_str("latest"),
            From::Offset(offset) => serializer.serialize_i64(*offset),
        }
    }
}

/// `isolation.level` of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Isolation {
    /// Everything up to the high watermark.
    ReadUncommitted,
    /// Skip the records of open and aborted transactions.
    ReadCommitted,
}

impl Isolation {
    /// The value of `isolation_level` in a request.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// `compression.type` of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Codec {
    /// Not compressed.
    None,
    /// gzip, level 6.
    Gzip,
    /// snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard, level 3.
    Zstd,
}

impl Codec {
    /// The corresponding compression type of a record batch.
    pub fn compression(self) -> Compression {
        match self {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip,
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd,
        }
    }
}

/// The options that all workloads share.
#[derive(Args, Clone, Debug, Serialize)]
pub struct Common {
    /// Address of a broker to ask for the topic's leaders (several, separated by commas)
    #[arg(
        long = "bootstrap-server",
        visible_alias = "bootstrap",
        default_value = "127.0.0.1:9092",
        value_name = "HOST:PORT"
    )]
    pub bootstrap: String,
    /// A Kafka client's properties file with the settings for TLS and SASL
    #[arg(long = "command-config", env = "RINGLOG_COMMAND_CONFIG")]
    #[arg(value_name = "FILE", value_parser = read_security)]
    #[serde(skip)]
    pub security: Option<Security>,
    /// Topic to use; every command except `consume` creates it when it does not exist
    #[arg(long, default_value = "loadgen")]
    pub topic: String,
    /// Partitions of the topic if it is created; an existing topic is not changed [default: 4]
    #[arg(long)]
    pub partitions: Option<i32>,
    /// Replication factor of the topic if it is created
    #[arg(long, default_value_t = 1)]
    pub replication_factor: i16,
    /// TCP connections, spread over the leaders
    #[arg(long, default_value_t = 4)]
    pub connections: usize,
    /// Requests in flight on each connection
    #[arg(long, default_value_t = 5)]
    pub inflight: usize,
    /// Seconds to measure, after the warm-up
    #[arg(long, value_name = "SECONDS")]
    pub duration: Option<f64>,
    /// Messages to measure, after the warm-up
    #[arg(long, value_name = "COUNT")]
    pub messages: Option<u64>,
    /// Seconds to run before measuring
    #[arg(long, default_value_t = 0.0, value_name = "SECONDS")]
    pub warmup: f64,
    /// Seconds that a request may stay unanswered, including reconnections, before the run fails.
    /// Also how long consume --messages waits for missing messages
    #[arg(long, default_value_t = 60.0, value_name = "SECONDS")]
    pub timeout: f64,
    /// Write messages with sequence numbers and checksums, and verify them when reading
    #[arg(long)]
    pub verify: bool,
    /// Run on this processor only
    #[arg(long, value_name = "N")]
    pub cpu: Option<usize>,
    /// Run this many workers, each pinned to a physical core of its own. They divide the
    /// connections, the rate and the messages among them, and consumers divide the partitions
    #[arg(long, value_name = "N", conflicts_with = "cpu")]
    pub cores: Option<usize>,
    /// With --rate, poll without sleeping for this long before each request. 0 leaves the core to
    /// other programs, but the time to wake up then counts as latency
    #[arg(long, default_value_t = 1500, value_name = "MICROS")]
    pub spin_micros: u64,
    /// Print one JSON object instead of the report
    #[arg(long)]
    pub json: bool,
    /// Show progress every second, even with --json and without a terminal
    #[arg(long)]
    pub progress: bool,
    /// Write each second's latencies to this file, in HdrHistogram's log format
    #[arg(long, value_name = "FILE")]
    pub hdr_log: Option<PathBuf>,
}

/// The options of workloads that produce.
#[derive(Args, Clone, Debug, Serialize)]
pub struct Producing {
    /// Bytes of each message's value
    #[arg(long, default_value_t = 100)]
    pub message_bytes: usize,
    /// Messages in each partition's batch
    #[arg(long, default_value_t = 640)]
    pub batch_messages: usize,
    /// Partitions that one request writes to
    #[arg(long, default_value_t = 1)]
    pub partitions_per_request: usize,
    /// 0, 1 or all
    #[arg(long, value_enum, default_value = "all")]
    pub acks: Acks,
    /// Send at this fixed rate (open loop), such as 500k or 2M; latency counts from the intended
    /// send time
    #[arg(long, value_name = "MESSAGES_PER_SECOND", value_parser = parse_rate)]
    pub rate: Option<f64>,
    /// Each connection is an idempotent producer: nothing is lost, repeated or reordered by retries
    #[arg(long)]
    pub idempotent: bool,
    /// Each connection is a transactional producer that commits after this many requests
    #[arg(long, value_name = "REQUESTS")]
    pub transactional: Option<u64>,
    /// Message keys: none, uniform:COUNT, or `zipf:COUNT[,EXPONENT]`. Without --fresh, keys are
    /// drawn before the run for up to 1 MiB of messages, which are then sent repeatedly
    #[arg(long, default_value = "none")]
    pub keys: Keys,
    /// Compression of batches; with a codec, values are compressible text instead of random bytes
    #[arg(long, value_enum, default_value = "none")]
    pub compression: Codec,
    /// Build new records for each request, instead of resending prebuilt requests
    #[arg(long)]
    pub fresh: bool,
    /// Messages arrive one by one at --rate and wait up to this long for a full batch, like Kafka's
    /// linger.ms; latency counts from each message's arrival (needs --fresh)
    #[arg(long, value_name = "MILLISECONDS")]
    pub linger_ms: Option<f64>,
    /// Append one line for each acknowledged request and partition (needs --verify)
    #[arg(long, value_name = "FILE")]
    pub ack_log: Option<PathBuf>,
    /// Highest version of Produce to use
    #[arg(long, value_name = "VERSION")]
    pub produce_version: Option<i16>,
}

/// The options of workloads that consume.
#[derive(Args, Clone, Debug, Serialize)]
pub struct Consuming {
    /// Bytes that one fetch may return
    #[arg(long, default_value_t = 50 * 1024 * 1024)]
    pub fetch_max_bytes: i32,
    /// Bytes that one fetch may return of each partition
    #[arg(long, default_value_t = 1024 * 1024)]
    pub partition_max_bytes: i32,
    /// Bytes that the broker waits for
    #[arg(long, default_value_t = 1)]
    pub min_bytes: i32,
    /// Milliseconds that the broker waits for --min-bytes
    #[arg(long, default_value_t = 500)]
    pub max_wait_ms: i32,
    /// Whether to read records of open and aborted transactions
    #[arg(long, value_enum, default_value = "read_uncommitted")]
    pub isolation: Isolation,
    /// Highest version of Fetch to use
    #[arg(long, value_name = "VERSION")]
    pub fetch_version: Option<i16>,
}

/// `ringlog-loadgen produce`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct ProduceOptions {
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub common: Common,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub producing: Producing,
    /// Speak the bare protocol of the ceiling server: --partitions-per-request batches a request
    #[arg(long)]
    pub bare: bool,
}

/// `ringlog-loadgen consume`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct ConsumeOptions {
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub common: Common,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub consuming: Consuming,
    /// Where to start: earliest, latest or an offset. Without --duration and --messages, reading
    /// stops at the end offsets that the topic has when the run begins
    #[arg(long, default_value = "earliest")]
    pub from: From,
    /// Number of consumers. Each reads every message over its own --connections, with at most one
    /// connection per partition unless --repeat is given
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
    /// Start again at --from on reaching the end, to measure reads of cached data
    #[arg(long)]
    pub repeat: bool,
    /// Check that every message in this file from produce --ack-log is read once, at its
    /// acknowledged offset (needs --verify)
    #[arg(long, value_name = "FILE")]
    pub check_acks: Option<PathBuf>,
}

/// `ringlog-loadgen end-to-end`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct EndToEndOptions {
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub common: Common,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub producing: Producing,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub consuming: Consuming,
    /// TCP connections that read [default: as --connections, at most one per partition]
    #[arg(long)]
    pub consumer_connections: Option<usize>,
}

/// `ringlog-loadgen mix`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct MixOptions {
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub common: Common,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub producing: Producing,
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub consuming: Consuming,
    /// TCP connections that produce  [default: as --connections says]
    #[arg(long)]
    pub producers: Option<usize>,
    /// Consumers at the end of the topic, each of which reads every new message
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
    /// TCP connections of each consumer and reader  [default: one for each leader]
    #[arg(long)]
    pub consumer_connections: Option<usize>,
    /// Catch-up readers, each of which repeatedly reads the messages that the topic held before the
    /// run [default: 1 with --readers-from]
    #[arg(long)]
    pub readers: Option<usize>,
    /// Where the catch-up readers start: earliest or an offset
    #[arg(long, value_name = "FROM")]
    pub readers_from: Option<From>,
    /// Topic for the catch-up readers, if it differs from --topic
    #[arg(long, value_name = "TOPIC")]
    pub readers_topic: Option<String>,
}

/// `ringlog-loadgen sweep`: runs `produce` at rising rates.
#[derive(Args, Clone, Debug, Serialize)]
pub struct SweepOptions {
    #[command(flatten)]
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub produce: ProduceOptions,
    /// First rate to try
    #[arg(long, default_value = "10k", value_name = "MESSAGES_PER_SECOND")]
    #[arg(value_parser = parse_rate)]
    pub from_rate: f64,
    /// Highest rate to try
    #[arg(long, value_name = "MESSAGES_PER_SECOND", value_parser = parse_rate)]
    pub to_rate: Option<f64>,
    /// Factor by which the rate grows, until a rate fails
    #[arg(long, default_value_t = 2.0)]
    pub growth: f64,
    /// Bisection steps between the last rate that passed and the first that failed
    #[arg(long, default_value_t = 3)]
    pub halvings: u32,
    /// A rate passes if it is sustained with a 99th percentile latency of at most this
    #[arg(long, default_value_t = 10.0, value_name = "MILLISECONDS")]
    pub p99_max_ms: f64,
}

/// The default `--duration` for each rate of a sweep, in seconds.
pub const SWEEP_DURATION: f64 = 5.0;
/// The default `--warmup` for each rate of a sweep, in seconds.
pub const SWEEP_WARMUP: f64 = 1.0;

impl SweepOptions {
    /// The options of the run at one rate.
    pub fn at(&self, rate: f64) -> ProduceOptions {
        let mut options = self.produce.clone();
        let common = &mut options.common;
        common.duration = common.duration.or(Some(SWEEP_DURATION));
        if common.warmup == 0.0 {
            common.warmup = SWEEP_WARMUP;
        }
        if let Some(path) = &mut common.hdr_log {
            path.as_mut_os_string().push(format!(".{rate:.0}"));
        }
        options.producing.rate = Some(rate);
        options
    }

    /// Whether the options make sense together.
    pub fn check(&self) -> Result<(), Error> {
        self.at(self.from_rate).check()?;
        if self.produce.producing.rate.is_some() || self.produce.common.messages.is_some() {
            return Err(Error::Usage(
                "sweep cannot be combined with --rate or --messages: it chooses the rates itself \
                 and runs each for --duration"
                    .into(),
            ));
        }
        let above = |name: &str, value: f64, low: f64| match value > low && value.is_finite() {
            true => Ok(()),
            false => Err(Error::Usage(format!("{name}: expected more than {low}, found {value}"))),
        };
        above("--from-rate", self.from_rate, 0.0)?;
        above("--growth", self.growth, 1.0)?;
        above("--p99-max-ms", self.p99_max_ms, 0.0)?;
        match self.to_rate {
            Some(rate) => above("--to-rate", rate, self.from_rate),
            None => Ok(()),
        }
    }
}

impl Common {
    /// The time limit of one request.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs_f64(self.timeout)
    }

    /// How many workers run.
    pub fn workers(&self) -> usize {
        self.cores.unwrap_or(1)
    }

    /// Checks that each worker gets at least one of the `connections` of the option `name`.
    fn check_divides(&self, name: &str, connections: usize) -> Result<(), Error> {
        match self.workers() {
            workers if connections >= workers => Ok(()),
            workers => Err(Error::Usage(format!(
                "--cores {workers} needs {name} of at least {workers}, found {connections}"
            ))),
        }
    }

    fn check(&self) -> Result<(), Error> {
        within("--connections", self.connections, 1, CONNECTIONS_MAX)?;
        within("--cores", self.workers(), 1, CONNECTIONS_MAX)?;
        within("--inflight", self.inflight, 1, INFLIGHT_MAX)?;
        for (name, seconds) in
            [("--duration", self.duration.unwrap_or(1.0)), ("--timeout", self.timeout)]
        {
            if !(seconds > 0.0 && seconds < 1e9) {
                return Err(Error::Usage(format!(
                    "{name}: expected seconds above 0, found {seconds}"
                )));
            }
        }
        if !(0.0..1e9).contains(&self.warmup) {
            let found = self.warmup;
            return Err(Error::Usage(format!(
                "--warmup: expected 0 or more seconds, found {found}"
            )));
        }
        if self.partitions.is_some_and(|partitions| partitions < 1) {
            return Err(Error::Usage("--partitions: expected at least 1".into()));
        }
        Ok(())
    }
}

impl Producing {
    /// How much of each request is built during the run rather than before it.
    pub fn making(&self, common: &Common) -> Making {
        // Stamps lie inside the values, which cannot be overwritten in a compressed batch.
        let is_remade = common.verify && self.compression != Codec::None;
        if self.fresh || is_remade {
            Making::Fresh
        } else if common.verify || self.is_idempotent() {
            Making::Stamped
        } else {
            Making::Prebuilt
        }
    }

    /// Whether batches carry a producer's sequences.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent || self.transactional.is_some()
    }

    /// How long a message waits for its batch to become full.
    pub fn linger(&self) -> Option<Duration> {
        self.linger_ms.map(|millis| Duration::from_secs_f64(millis / 1e3))
    }

    fn check(&self, common: &Common, bare: bool) -> Result<(), Error> {
        let bytes_min = if common.verify { STAMP_BYTES } else { 0 };
        within("--message-bytes", self.message_bytes, bytes_min, REQUEST_BYTES_MAX)?;
        within("--batch-messages", self.batch_messages, 1, 1_000_000)?;
        within("--partitions-per-request", self.partitions_per_request, 1, 100_000)?;
        let request_bytes = (self.message_bytes + self.keys.bytes() + 32)
            * self.batch_messages
            * self.partitions_per_request;
        if request_bytes > REQUEST_BYTES_MAX {
            return Err(Error::Usage(format!(
                "--message-bytes × --batch-messages × --partitions-per-request: expected at most \
                 {REQUEST_BYTES_MAX} bytes a request, found about {request_bytes}"
            )));
        }
        if self.rate.is_some_and(|rate| !(rate > 0.0 && rate.is_finite())) {
            return Err(Error::Usage("--rate: expected messages a second above 0".into()));
        }
        if self.transactional == Some(0) {
            return Err(Error::Usage("--transactional: expected at least 1 request".into()));
        }
        let name = if self.transactional.is_some() { "--transactional" } else { "--idempotent" };
        if self.is_idempotent() && self.acks != Acks::All {
            return Err(Error::Usage(format!("{name} needs --acks all")));
        }
        if self.is_idempotent() && common.inflight > IDEMPOTENT_INFLIGHT_MAX {
            return Err(Error::Usage(format!(
                "{name} allows at most {IDEMPOTENT_INFLIGHT_MAX} requests in flight (brokers \
                 remember that many), found --inflight {}",
                common.inflight
            )));
        }
        if self.ack_log.is_some() && (!common.verify || self.acks == Acks::None) {
            return Err(Error::Usage("--ack-log needs --verify and --acks 1 or all".into()));
        }
        if self.ack_log.is_some() && self.transactional.is_some() {
            return Err(Error::Usage(
                "--ack-log cannot be combined with --transactional: an acknowledged record may \
                 still be aborted"
                    .into(),
            ));
        }
        self.check_linger()?;
        if bare && self.compression != Codec::None {
            return Err(Error::Usage("--bare cannot be combined with --compression".into()));
        }
        if bare && (self.is_idempotent() || common.verify || self.acks == Acks::None) {
            return Err(Error::Usage(
                "--bare cannot be combined with --verify, --idempotent, --transactional or --acks 0"
                    .into(),
            ));
        }
        Ok(())
    }
}

impl Producing {
    fn check_linger(&self) -> Result<(), Error> {
        let Some(millis) = self.linger_ms else { return Ok(()) };
        if !(0.0..=LINGER_MS_MAX).contains(&millis) {
            return Err(Error::Usage(format!(
                "--linger-ms: expected 0 to {LINGER_MS_MAX}, found {millis}"
            )));
        }
        if !self.fresh {
            return Err(Error::Usage(
                "--linger-ms needs --fresh: prebuilt batches are always full".into(),
            ));
        }
        if self.rate.is_none() {
            return Err(Error::Usage(
                "--linger-ms needs --rate: without one, batches are full at once".into(),
            ));
        }
        Ok(())
    }
}

impl Consuming {
    fn check(&self) -> Result<(), Error> {
        for (name, value) in [
            ("--fetch-max-bytes", self.fetch_max_bytes),
            ("--partition-max-bytes", self.partition_max_bytes),
            ("--min-bytes", self.min_bytes.saturating_add(1)),
            ("--max-wait-ms", self.max_wait_ms.saturating_add(1)),
        ] {
            if value < 1 {
                return Err(Error::Usage(format!("{name}: a negative number makes no sense")));
            }
        }
        Ok(())
    }
}

impl ProduceOptions {
    /// Whether the options make sense together.
    pub fn check(&self) -> Result<(), Error> {
        self.common.check()?;
        self.common.check_divides("--connections", self.common.connections)?;
        self.producing.check(&self.common, self.bare)?;
        bounded(&self.common)
    }
}

impl ConsumeOptions {
    /// Whether the options make sense together.
    pub fn check(&self) -> Result<(), Error> {
        self.common.check()?;
        self.consuming.check()?;
        within("--consumers", self.consumers, 1, CONNECTIONS_MAX)?;
        self.common.check_divides("--connections", self.common.connections)?;
        if self.common.workers() > 1
            && (self.check_acks.is_some() || self.common.messages.is_some())
        {
            return Err(Error::Usage(
                "consume --cores cannot be combined with --check-acks or --messages: each worker \
                 reads only some of the partitions"
                    .into(),
            ));
        }
        if self.check_acks.is_some() && self.consumers > 1 {
            return Err(Error::Usage("--check-acks needs --consumers 1".into()));
        }
        if self.check_acks.is_some() && !self.common.verify {
            return Err(Error::Usage("--check-acks needs --verify".into()));
        }
        if self.repeat && (self.common.verify || self.from == From::Latest) {
            return Err(Error::Usage(
                "--repeat cannot be combined with --verify or --from latest".into(),
            ));
        }
        if self.repeat || self.from == From::Latest { bounded(&self.common) } else { Ok(()) }
    }
}

impl EndToEndOptions {
    /// Whether the options make sense together.
    pub fn check(&self) -> Result<(), Error> {
        self.common.check()?;
        self.producing.check(&self.common, false)?;
        self.consuming.check()?;
        self.common.check_divides("--connections", self.common.connections)?;
        within("--message-bytes", self.producing.message_bytes, STAMP_BYTES, REQUEST_BYTES_MAX)?;
        if self.producing.acks == Acks::None {
            return Err(Error::Usage(
                "end-to-end needs --acks 1 or all: it reads until all that was \
                 acknowledged has arrived"
                    .into(),
            ));
        }
        bounded(&self.common)
    }
}

impl MixOptions {
    /// Whether the options make sense together.
    pub fn check(&self) -> Result<(), Error> {
        let usage = |text: &str| Err(Error::Usage(text.into()));
        self.common.check()?;
        self.producing.check(&self.common, false)?;
        self.consuming.check()?;
        within("--producers", self.producers.unwrap_or(1), 1, CONNECTIONS_MAX)?;
        match self.producers {
            Some(producers) => self.common.check_divides("--producers", producers)?,
            None => self.common.check_divides("--connections", self.common.connections)?,
        }
        within("--consumers", self.consumers, 0, CONNECTIONS_MAX)?;
        within("--readers", self.readers(), 0, CONNECTIONS_MAX)?;
        within(
            "--consumer-connections",
            self.consumer_connections.unwrap_or(1),
            1,
            CONNECTIONS_MAX,
        )?;
        if self.readers_from == Some(From::Latest) {
            return usage("--readers-from: expected earliest or an offset: readers catch up");
        }
        if self.readers() == 0 && (self.readers_from.is_some() || self.readers_topic.is_some()) {
            return usage("--readers-from and --readers-topic need --readers of at least 1");
        }
        if self.consumers > 0 && self.producing.acks == Acks::None {
            return usage(
                "mix with --consumers needs --acks 1 or all: it reads until all that was \
                 acknowledged has arrived",
            );
        }
        if self.consumers == 0 && self.common.verify {
            return usage("--verify needs --consumers: it checks what these read");
        }
        bounded(&self.common)
    }

    /// How many readers there are.
    pub fn readers(&self) -> usize {
        let is_in_flight = self.readers_from.is_some() || self.readers_topic.is_some();
        self.readers.unwrap_or(usize::from(is_in_flight))
    }
}

/// Reads a number that may end in `k` (thousand) or `M` (million).
fn parse_rate(text: &str) -> Result<f64, String> {
    let (digits, factor) = match (text.strip_suffix(['k', 'K']), text.strip_suffix('M')) {
        (Some(digits), _) => (digits, 1e3),
        (_, Some(digits)) => (digits, 1e6),
        _ => (text, 1.0),
    };
    let number =
        digits.parse::<f64>().map_err(|_| "expected a number such as 800, 500k or 1.5M")?;
    Ok(number * factor)
}

fn bounded(common: &Common) -> Result<(), Error> {
    if common.duration.is_none() && common.messages.is_none() {
        return Err(Error::Usage("expected --duration SECONDS or --messages COUNT".into()));
    }
    Ok(())
}

fn within(name: &str, value: usize, min: usize, max: usize) -> Result<(), Error> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(Error::Usage(format!("{name}: expected {min} to {max}, found {value}")))
}
