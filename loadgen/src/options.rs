//! The options of a run. A [workload file](crate::workload) gives values to the same options.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::builder::BoolishValueParser;
use clap::{ArgAction, Parser, ValueEnum};
use ringlog_client::SecurityConfig;
use ringlog_shard::placement::Cpus;
use ringlog_wire::batch::Compression;
use ringlog_wire::text::parse_size;

use crate::error::Error;
use crate::machine::{is_local, load_cores};
use crate::net::control::read_security;
use crate::produce::keys::KeyDistribution;
use crate::produce::payload::PayloadKind;
use crate::verify::stamp::STAMP_BYTES;

/// The default length of a run, in seconds. Linux writes its page cache back after 30 s, and a
/// shorter run does not see what that costs.
pub const DURATION_DEFAULT: f64 = 40.0;
/// The same at a fixed rate, where the latencies count. It includes a broker's work of each minute.
const DURATION_AT_RATE: f64 = 70.0;
/// What a batch of one message adds to that message, in bytes.
const BATCH_OVERHEAD_BYTES: u64 = 80;
/// The most producers, and the most consumers. A stamp has 16 bits for its producer's number.
const CLIENTS_MAX: usize = 20_000;
/// Brokers remember this many batches of an idempotent producer in each partition.
const IDEMPOTENT_INFLIGHT_MAX: usize = 5;
/// The largest request in bytes, just below Kafka's default `socket.request.max.bytes`.
const REQUEST_BYTES_MAX: usize = 100_000_000;

/// Which replicas must have a batch before the broker acknowledges it. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Acks {
    /// The broker does not answer
    #[value(name = "0")]
    None = 0,
    /// The leader
    #[value(name = "1")]
    Leader = 1,
    /// Every in-sync replica
    #[value(alias = "-1")]
    All = -1,
}

/// `isolation.level` of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum IsolationLevel {
    /// Read everything up to the high watermark
    ReadUncommitted,
    /// Skip the records of open and aborted transactions
    ReadCommitted,
}

impl IsolationLevel {
    /// The value of `isolation_level` in a request.
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// Where consumers begin to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StartPosition {
    /// At the oldest message
    Earliest,
    /// At the first message that is written after the start
    Latest,
}

/// The options of one run.
#[derive(Clone, Debug, Parser)]
#[command(name = "ringlog-loadgen run", args_override_self = true)]
pub struct RunOptions {
    /// A name from `ringlog-loadgen workloads`, a TOML file, or a YAML file of the OpenMessaging
    /// Benchmark. Options override its values
    pub workload: Option<String>,
    /// The addresses of one or more brokers, separated by commas
    #[arg(long, env = "RINGLOG_BOOTSTRAP_SERVER")]
    #[arg(default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    #[arg(visible_alias = "bootstrap.servers")]
    pub bootstrap_server: String,
    /// A Kafka client's properties file with the settings for TLS and SASL
    #[arg(long, env = "RINGLOG_COMMAND_CONFIG", value_name = "FILE", value_parser = read_security)]
    pub command_config: Option<SecurityConfig>,
    /// Whether the run must have TLS. `compare` then encrypts every connection of the nodes that it
    /// starts. A running broker needs a --command-config that agrees [default: as that file says]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    pub tls: Option<bool>,
    /// How long to measure, after the warm-up, such as 10s or 5m [default: 40s, or 70s with a rate]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    pub duration: Option<f64>,
    /// Stop after this many messages, including those of the warm-up
    #[arg(long, value_name = "COUNT", value_parser = parse_amount)]
    pub messages: Option<u64>,
    /// How long to run before measuring
    #[arg(long, default_value_t = 0.0, value_name = "TIME", value_parser = parse_seconds)]
    pub warmup: f64,
    /// How long a slow broker may take after the end to catch up with what was due
    #[arg(long, default_value_t = 10.0, value_name = "TIME", value_parser = parse_seconds)]
    pub drain: f64,
    /// The run fails if a message or a fetch stays unanswered for this long, including retries
    #[arg(long, default_value_t = 60.0, value_name = "TIME", value_parser = parse_seconds)]
    pub timeout: f64,
    /// Stop before a broker's disk has less free space than this. 0 turns the check off
    #[arg(long, default_value_t = 2_000_000_000, value_name = "BYTES", value_parser = parse_size)]
    pub keep_free: u64,
    /// Flush the file systems of brokers on this machine before and after the run. That tells the
    /// disks' bytes for each byte of records, and whether the disks could bear the rate for ever
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, default_value_t = false)]
    pub sync_disks: bool,
    /// Write messages with sequence numbers and checksums, and check them when reading
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, default_value_t = false)]
    pub verify: bool,
    /// The threads that make the load [default: one for each core, or for a quarter of the cores if
    /// the broker is on this machine]
    #[arg(long, value_name = "COUNT", conflicts_with = "cpus")]
    pub workers: Option<usize>,
    /// Run one worker on each of these CPUs, such as 1 or 4-7,12
    #[arg(long, value_name = "LIST", value_parser = parse_cpus)]
    pub cpus: Option<CpuList>,
    /// Poll without sleeping for this long before a message is due. Otherwise the time to wake up
    /// counts as latency [default: 1500 with --cpus, and otherwise 0]
    #[arg(long, value_name = "MICROS")]
    pub spin_micros: Option<u32>,
    /// The HTTP port of Ringlog nodes whose processes are not visible here. Their metrics tell
    /// their CPU time and their shards [default: the port that each node names]
    #[arg(long, value_name = "PORT")]
    pub metrics_port: Option<u16>,
    /// Print only one JSON object, and no progress
    #[arg(long)]
    pub json: bool,
    /// Save each second's latencies in HdrHistogram's log format, for `compare --log`
    #[arg(long, value_name = "FILE")]
    pub hdr_log: Option<PathBuf>,
    /// The search for the highest rate.
    #[command(flatten, next_help_heading = "Search")]
    pub search: SearchOptions,
    /// The topics.
    #[command(flatten, next_help_heading = "Topics")]
    pub topics: TopicOptions,
    /// The producers.
    #[command(flatten, next_help_heading = "Producers")]
    pub producing: ProducerOptions,
    /// The consumers.
    #[command(flatten, next_help_heading = "Consumers")]
    pub consuming: ConsumerOptions,
}

fn size_in_words(bytes: f64) -> String {
    if bytes < 1e9 {
        format!("{} MB", (bytes / 1e6).ceil())
    } else {
        format!("{:.1} GB", bytes / 1e9)
    }
}

/// Says how much disk space a run of so many `seconds` needs, if the broker decides the rate.
pub(crate) fn space_at_unknown_rate(seconds: f64) -> String {
    let size = size_in_words(100e6 * seconds);
    format!("Each replica needs {size} of disk space in a run, for each 100 MB/s that it takes.")
}

/// The options of a [search](crate::search).
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct SearchOptions {
    /// Search for the highest rate that can last with this p99, such as 100ms. With consumers, the
    /// goal also holds from producer to consumer. Each rate is tried for 3 times the --duration
    #[arg(long, value_name = "MILLISECONDS", value_parser = parse_millis)]
    pub p99_goal: Option<f64>,
    /// How long a search may take after its full load [default: as long as 12 runs, or 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds, requires = "p99_goal")]
    pub time_limit: Option<f64>,
}

/// The options that describe the topics.
#[derive(Clone, Debug, clap::Args)]
pub struct TopicOptions {
    /// Use this topic, and keep it afterwards [default: new topics, which are deleted at the end]
    #[arg(long)]
    pub topic: Option<String>,
    /// Allow writing to a --topic that exists already. It keeps its partitions and settings
    #[arg(long)]
    pub append: bool,
    /// The number of topics. Several topics get the endings -0, -1 and so on
    #[arg(long = "topics", default_value_t = 1)]
    pub count: usize,
    /// Send 99 in 100 messages to so many of the --topics, and the others to any [default: all]
    #[arg(long, value_name = "COUNT")]
    pub busy_topics: Option<usize>,
    /// The partitions of each topic
    #[arg(long, default_value_t = 12)]
    #[arg(visible_alias = "num.partitions")]
    pub partitions: usize,
    /// The replicas of each partition [default: 3, or the number of brokers if that is lower]
    #[arg(long, value_name = "REPLICAS", value_parser = clap::value_parser!(i16).range(1..))]
    #[arg(visible_alias = "default.replication.factor", alias = "replication.factor")]
    pub replication_factor: Option<i16>,
    /// A setting of the topics, such as retention.ms=60000. You can repeat this option
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub topic_config: Vec<(String, String)>,
    /// Give each topic its own --producers and --groups. Otherwise each of them uses all topics
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, default_value_t = false)]
    pub per_topic: bool,
}

/// The options of the producers. Their defaults are those of Kafka's Java producer.
#[derive(Clone, Debug, clap::Args)]
pub struct ProducerOptions {
    /// The number of producers. Each has one connection to each leader
    #[arg(long, default_value_t = 4)]
    pub producers: usize,
    /// Messages per second of all producers, such as 500k. Each message is due at a random time,
    /// from which its latency counts. With 0, the producers send as fast as the broker answers
    #[arg(long, default_value_t = 0, value_parser = parse_amount)]
    pub rate: u64,
    /// The size of each message's value, such as 100 or 1k
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "record-size")]
    pub message_bytes: usize,
    /// The values: json, random, random:FRACTION with zeros for the rest, or a file with one
    /// message on each line [default: json with compression, and otherwise random]
    #[arg(long)]
    pub payload: Option<PayloadKind>,
    /// The keys, which choose the partitions: none, uniform:COUNT, cycle:COUNT or
    /// `zipf:COUNT[:EXPONENT]`
    #[arg(long, default_value = "none")]
    pub keys: KeyDistribution,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none", value_name = "CODEC", value_parser = parse_compression)]
    #[arg(visible_alias = "compression.type", alias = "compression.codec")]
    pub compression: Compression,
    /// Which replicas must have a batch before it is acknowledged
    #[arg(long, default_value = "all", allow_negative_numbers = true)]
    pub acks: Acks,
    /// Number the batches [default: true, if --acks and --inflight allow it]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(visible_alias = "enable.idempotence")]
    pub idempotent: Option<bool>,
    /// Write in transactions, and commit after this many requests
    #[arg(long, value_name = "REQUESTS", value_parser = clap::value_parser!(u32).range(1..))]
    pub transactional: Option<u32>,
    /// The most requests in flight on each connection
    #[arg(long, default_value_t = 5, value_name = "REQUESTS")]
    #[arg(visible_alias = "max.in.flight.requests.per.connection", alias = "max.in.flight")]
    pub inflight: usize,
    /// How long a message waits for its batch to fill
    #[arg(long, default_value_t = 5.0, value_name = "MILLISECONDS", value_parser = parse_millis)]
    #[arg(visible_alias = "linger.ms", alias = "queue.buffering.max.ms")]
    pub linger_ms: f64,
    /// The size at which a batch is full
    #[arg(long, default_value_t = 16_384, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "batch.size")]
    pub batch_bytes: usize,
    /// How much a producer holds that is not acknowledged. Later messages wait, as `send()` would
    #[arg(long, default_value_t = 32 << 20, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "buffer.memory")]
    pub buffer_bytes: usize,
    /// Send batches of exactly this many messages, which all become due at once
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["linger_ms", "batch_bytes"])]
    pub batch_messages: Option<usize>,
    /// Take --batch-messages and --partitions-per-request from the workload. That measures the cost
    /// of a request, and not the highest rate, because the batches cannot grow
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, default_value_t = false)]
    pub fixed_batches: bool,
    /// With --batch-messages, how many batches become due together and share a request
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    pub partitions_per_request: usize,
    /// Append a line for each acknowledged batch to this file, for --check-acks
    #[arg(long, value_name = "FILE")]
    pub ack_log: Option<PathBuf>,
}

/// The options of the consumers. Their defaults are those of Kafka's Java consumer.
#[derive(Clone, Debug, clap::Args)]
pub struct ConsumerOptions {
    /// The number of consumer groups. Each reads every message
    #[arg(long, default_value_t = 0)]
    pub groups: usize,
    /// The consumers of each group, which divide the partitions among them
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
    /// Where the groups begin [default: latest with producers or --backlog, and otherwise earliest]
    #[arg(long)]
    pub from: Option<StartPosition>,
    /// Write this much before the run, such as 10G, so that the groups begin that far behind
    #[arg(long, default_value_t = 0, value_name = "BYTES", value_parser = parse_size)]
    pub backlog: u64,
    /// Without producers, read the same messages again and again
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, default_value_t = false)]
    pub repeat: bool,
    /// How often each consumer commits its offsets. 0 means never
    #[arg(long, default_value_t = 5000, value_name = "MILLISECONDS")]
    #[arg(visible_alias = "auto.commit.interval.ms")]
    pub commit_ms: u32,
    /// The most that one fetch returns
    #[arg(long, default_value_t = 50 << 20, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "fetch.max.bytes")]
    pub fetch_max_bytes: usize,
    /// The most that one fetch returns for each partition
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "max.partition.fetch.bytes")]
    pub partition_max_bytes: usize,
    /// The broker lets a fetch wait until it has this much
    #[arg(long, default_value_t = 1, value_name = "BYTES", value_parser = parse_length)]
    #[arg(visible_alias = "fetch.min.bytes")]
    pub min_bytes: usize,
    /// The longest time for which the broker lets a fetch wait
    #[arg(long, default_value_t = 500, value_name = "MILLISECONDS")]
    #[arg(visible_alias = "fetch.max.wait.ms", alias = "fetch.wait.max.ms")]
    pub max_wait_ms: u16,
    /// Which records of transactions the consumers read
    #[arg(long, default_value = "read_uncommitted")]
    #[arg(visible_alias = "isolation.level")]
    pub isolation: IsolationLevel,
    /// Check that each message in this file from --ack-log is read at its acknowledged offset
    #[arg(long, value_name = "FILE")]
    pub check_acks: Option<PathBuf>,
}

impl ProducerOptions {
    fn allows_idempotence(&self) -> bool {
        self.acks == Acks::All && self.inflight <= IDEMPOTENT_INFLIGHT_MAX
    }

    /// The values of the messages.
    pub fn payload(&self) -> PayloadKind {
        let is_compressed = self.compression != Compression::None;
        self.payload.clone().unwrap_or(if is_compressed {
            PayloadKind::Json
        } else {
            PayloadKind::Random(1.0)
        })
    }

    /// Whether batches carry a producer id and sequence numbers.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent.unwrap_or(self.allows_idempotence())
    }
}

impl RunOptions {
    /// The value of `--timeout`.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs_f64(self.timeout)
    }

    /// Whether the connections to the brokers are encrypted.
    pub fn has_tls(&self) -> bool {
        self.command_config.as_ref().is_some_and(|security| security.tls.is_some())
    }

    /// Checks that `--command-config` agrees with `--tls`. This is not a part of
    /// [`RunOptions::check`], because a comparison makes its certificates later.
    pub(crate) fn check_tls(&self) -> Result<(), Error> {
        let conflict = match self.tls {
            Some(true) if !self.has_tls() => {
                "this run needs TLS. Give a --command-config whose security.protocol is SSL or \
                 SASL_SSL, or run in plain text with --tls=false"
            }
            Some(false) if self.has_tls() => {
                "--tls=false conflicts with the security.protocol of --command-config"
            }
            _ => return Ok(()),
        };
        Err(Error::Usage(conflict.into()))
    }

    /// How many worker threads run.
    pub fn workers(&self) -> usize {
        self.cpus.as_ref().map(|cpus| cpus.0.len()).or(self.workers).unwrap_or(1)
    }

    /// The default of `--workers` on this machine. Each worker has at least one client.
    pub(crate) fn default_workers(&self) -> usize {
        let RunOptions { producing, consuming, topics, .. } = self;
        if consuming.check_acks.is_some() {
            return 1;
        }
        // This also obeys the CPU quota of a container.
        let usable = std::thread::available_parallelism().map_or(1, usize::from);
        let cores = Cpus::allowed().cores.len().min(usable);
        let has_local_brokers = self.bootstrap_server.split(',').any(|it| is_local(it.trim()));
        let sets = if topics.per_topic { topics.count } else { 1 };
        let clients = sets * (producing.producers + consuming.groups * consuming.consumers);
        load_cores(cores, has_local_brokers).min(clients).max(1)
    }

    /// Whether producers run during the measurement.
    pub fn has_producers(&self) -> bool {
        self.producing.producers > 0
    }

    /// Whether anything is written, during the measurement or before it.
    pub fn writes(&self) -> bool {
        self.has_producers() || self.consuming.backlog > 0
    }

    /// Where the consumers begin.
    pub fn start(&self) -> StartPosition {
        self.consuming.from.unwrap_or(if self.writes() {
            StartPosition::Latest
        } else {
            StartPosition::Earliest
        })
    }

    /// The seconds to measure. It is `None` if `--messages` or the topic's end ends the run.
    pub fn seconds(&self) -> Option<f64> {
        let ConsumerOptions { repeat, from, .. } = self.consuming;
        let is_endless = self.has_producers() || repeat || from == Some(StartPosition::Latest);
        let default = if self.producing.rate > 0 { DURATION_AT_RATE } else { DURATION_DEFAULT };
        self.duration.or((is_endless && self.messages.is_none()).then_some(default))
    }

    /// The most messages that the producers make, including the warm-up, if that is known.
    pub fn messages_max(&self) -> Option<u64> {
        let scheduled = match self.producing.rate {
            0 => None,
            rate => self.seconds().map(|it| ((self.warmup + it) * rate as f64).round() as u64),
        };
        scheduled.into_iter().chain(self.messages).min()
    }

    /// Says how much disk space the run needs, unless it writes nothing.
    pub fn disk_space(&self) -> Option<String> {
        let messages = if self.has_producers() { self.messages_max() } else { Some(0) };
        let Some(messages) = messages else {
            return Some(space_at_unknown_rate(self.warmup + self.seconds()?));
        };
        let message_bytes = self.producing.message_bytes as u64 + BATCH_OVERHEAD_BYTES;
        let bytes = messages as f64 * message_bytes as f64 + self.consuming.backlog as f64;
        let size = size_in_words(bytes);
        (bytes > 0.0).then(|| format!("Each replica needs up to {size} of disk space in a run."))
    }

    /// Checks that the values are in their ranges and make sense together.
    ///
    /// # Errors
    /// [`Error::Usage`] names the options.
    pub fn check(&self) -> Result<(), Error> {
        self.check_ranges()?;
        let RunOptions { producing, consuming, topics, verify, .. } = self;
        let is_acknowledged = producing.acks != Acks::None;
        let has_transactions = producing.transactional.is_some();
        let reads = consuming.groups > 0;
        let has_even_keys = match producing.keys {
            KeyDistribution::None => true,
            KeyDistribution::Uniform(count) | KeyDistribution::Cycle(count) => {
                count >= topics.partitions as u64
            }
            KeyDistribution::Zipf(..) => false,
        };
        let rules = [
            (
                has_even_keys || producing.batch_messages.is_none(),
                "these --keys load the partitions unevenly, so batches cannot have a fixed size",
            ),
            (
                !producing.fixed_batches || producing.batch_messages.is_some(),
                "--fixed-batches needs a workload with that table, and excludes --linger-ms and \
                 --batch-bytes",
            ),
            (
                topics.busy_topics.is_none_or(|busy| (1..=topics.count).contains(&busy)),
                "--busy-topics must be from 1 to --topics",
            ),
            (
                topics.busy_topics.is_none()
                    || (producing.keys != KeyDistribution::None
                        && producing.batch_messages.is_none()
                        && !topics.per_topic),
                "--busy-topics needs --keys, and excludes --batch-messages and --per-topic",
            ),
            (self.duration != Some(0.0), "--duration must be above 0"),
            (self.timeout > 0.0, "--timeout must be above 0"),
            (self.has_producers() || reads, "--producers or --groups must be above 0"),
            (self.has_producers() || producing.rate == 0, "--rate needs producers"),
            (self.writes() || topics.topic.is_some(), "give the --topic to read"),
            (!topics.append || topics.topic.is_some(), "--append needs --topic"),
            (
                !producing.is_idempotent() || producing.allows_idempotence(),
                "--idempotent needs --acks all and an --inflight of at most 5",
            ),
            (
                !has_transactions || producing.is_idempotent(),
                "--transactional needs idempotence: --acks all and an --inflight of at most 5",
            ),
            (
                producing.partitions_per_request == 1 || producing.batch_messages.is_some(),
                "--partitions-per-request needs --batch-messages",
            ),
            (
                producing.ack_log.is_none() || *verify && is_acknowledged && !has_transactions,
                "--ack-log needs --verify, --acks 1 or all, and no transactions",
            ),
            (is_acknowledged || !reads, "consumers need --acks 1 or all, to know what to wait for"),
            (
                reads || consuming.backlog == 0 && consuming.consumers == 1,
                "--backlog and --consumers need --groups",
            ),
            (
                !consuming.repeat || !self.has_producers() && !verify,
                "--repeat cannot be combined with producers or --verify",
            ),
            (
                consuming.check_acks.is_none() || *verify && consuming.groups * self.workers() == 1,
                "--check-acks needs --verify, one group and one worker",
            ),
        ];
        rules.iter().find(|rule| !rule.0).map_or(Ok(()), |rule| Err(Error::Usage(rule.1.into())))
    }

    fn check_ranges(&self) -> Result<(), Error> {
        let RunOptions { producing, consuming, topics, .. } = self;
        let product = |factors: &[usize]| factors.iter().fold(1, |all, it| it.saturating_mul(all));
        let sets = if topics.per_topic { topics.count } else { 1 };
        let partitions = product(&[topics.count, topics.partitions]);
        let consumers = product(&[sets, consuming.groups, consuming.consumers]);
        let batch_messages = producing.batch_messages.unwrap_or(1);
        let message_bytes = producing.message_bytes;
        let request = [message_bytes.max(32), batch_messages, producing.partitions_per_request];
        let positions = product(&[partitions, producing.producers.max(consuming.groups)]);
        let bytes_min = if self.verify { STAMP_BYTES } else { 0 };
        let fetch_max = i32::MAX as usize;
        for (name, value, low, high) in [
            ("--topics × --partitions", partitions, 1, 1_000_000),
            ("--producers in all", product(&[sets, producing.producers]), 0, CLIENTS_MAX),
            ("--consumers", consuming.consumers, 1, CLIENTS_MAX),
            ("--consumers of all --groups", consumers, 0, CLIENTS_MAX),
            ("--partitions of all producers or groups", positions, 0, 10_000_000),
            ("--workers", self.workers(), 1, 1024),
            ("--inflight", producing.inflight, 1, 1024),
            ("--message-bytes", message_bytes, bytes_min, REQUEST_BYTES_MAX),
            ("--batch-bytes", producing.batch_bytes, 0, REQUEST_BYTES_MAX),
            ("--batch-messages", batch_messages, 1, 1_000_000),
            ("--partitions-per-request", producing.partitions_per_request, 1, 100_000),
            ("the bytes of one request", product(&request), 0, REQUEST_BYTES_MAX),
            ("--fetch-max-bytes", consuming.fetch_max_bytes, 1, fetch_max),
            ("--partition-max-bytes", consuming.partition_max_bytes, 1, fetch_max),
            ("--min-bytes", consuming.min_bytes, 0, fetch_max),
        ] {
            if !(low..=high).contains(&value) {
                let text = format!("{name}: expected {low} to {high}, found {value}");
                return Err(Error::Usage(text));
            }
        }
        Ok(())
    }
}

/// The numbers of some CPUs, in ascending order. There is at least one.
#[derive(Clone, Debug)]
pub struct CpuList(pub Vec<usize>);

/// Parses a list such as `0,4-7`. This process must be allowed to run on each of the CPUs.
///
/// # Errors
/// The list is malformed, or names a CPU that this process may not use.
pub fn parse_cpus(text: &str) -> anyhow::Result<CpuList> {
    let allowed = crate::machine::allowed_cpus();
    let mut cpus = std::collections::BTreeSet::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let bounds = first.parse::<usize>().ok().zip(last.parse().ok()).filter(|it| it.0 <= it.1);
        let (first, last) = bounds.context("expected a list such as 0,4-7")?;
        if let Some(cpu) = (first..=last).find(|cpu| !allowed.contains(cpu)) {
            bail!("this process may not run on CPU {cpu}");
        }
        cpus.extend(first..=last);
    }
    Ok(CpuList(cpus.into_iter().collect()))
}

/// Parses a count or a rate with an optional decimal unit, such as `1.5M`, and rounds it.
///
/// # Errors
/// The text is not such a number, or the amount is neither 0 nor from 1 to below 1e15.
pub fn parse_amount(text: &str) -> anyhow::Result<u64> {
    let mut units = [("k", 1e3), ("K", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12), ("", 1.0)].iter();
    let amount = units.find_map(|it| Some(text.strip_suffix(it.0)?.parse::<f64>().ok()? * it.1));
    match amount {
        Some(amount) if amount == 0.0 || (1.0..1e15).contains(&amount) => Ok(amount.round() as u64),
        _ => Err(anyhow!("expected a number such as 500, 20k, 1.5M or 8G")),
    }
}

fn parse_length(text: &str) -> anyhow::Result<usize> {
    Ok(parse_size(text)?.try_into()?)
}

/// Parses `KEY=VALUE`.
///
/// # Errors
/// The text has no `=`.
pub fn parse_pair(text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) = text.split_once('=').context("expected KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

/// Parses a number of seconds, or a time with a unit, such as `500ms` or `1m30s`.
pub fn parse_seconds(text: &str) -> anyhow::Result<f64> {
    parse_time(text, Duration::from_secs(1))
}

fn parse_millis(text: &str) -> anyhow::Result<f64> {
    parse_time(text, Duration::from_millis(1))
}

/// Returns the time as a multiple of `unit`, which is also the unit of a plain number.
fn parse_time(text: &str, unit: Duration) -> anyhow::Result<f64> {
    // To humantime, `5M` is five months.
    let with_unit = || humantime::parse_duration(&text.to_lowercase()).ok();
    let time = text.parse().ok().or_else(|| Some(with_unit()?.div_duration_f64(unit)));
    let time = time.filter(|time| (0.0..1e8).contains(time));
    time.context("expected a number of 0 or more, or a time such as 500ms, 10s or 5m")
}

fn parse_compression(text: &str) -> anyhow::Result<Compression> {
    match text {
        "none" => Ok(Compression::None),
        "gzip" => Ok(Compression::Gzip),
        "snappy" => Ok(Compression::Snappy),
        "lz4" => Ok(Compression::Lz4),
        "zstd" => Ok(Compression::Zstd),
        _ => Err(anyhow!("expected none, gzip, snappy, lz4 or zstd")),
    }
}
