//! What a large registry costs. The whole broker runs on core 0, and its clients run on core 1.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::Loadgen;
use ringlog_testkit::process::{self, Server};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http, now_ms};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use serde_json::json;

use super::TOPIC;
use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::connection::Connection;
use crate::promises::Promises;

const VERSIONS_PER_SUBJECT: u32 = 10;
/// Each connection has one lookup in flight.
const CONNECTIONS: usize = 16;
/// The lowest ratio of two rates that still counts as noise.
const RATIO_MIN: f64 = 0.95;

/// The options of `cargo acceptance registry speed`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Use small sizes
    #[arg(long)]
    quick: bool,
    /// Pairs of measurements of the producers' rate
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: u32,
}

struct Bench<'a> {
    setup: Setup<'a>,
    versions: u32,
    /// The length of each measurement of a rate.
    duration: Duration,
}

/// Runs the part.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "speed";
    process::pin_to(1)?;
    let folder = TemporaryFolder::new(workspace.work(), "registry-speed")?;
    let setup = Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path());
    let bench = Bench {
        setup: Setup { cpus: "0", arguments: &["--memory", "1G"], ..setup },
        versions: if arguments.quick { 2000 } else { 100_000 },
        // An idle registry looks at its topic every 5 seconds.
        duration: Duration::from_secs(if arguments.quick { 1 } else { 6 }),
    };
    let megabytes = bench.fill()? as f64 / 1e6;
    promises.note("versions", format!("{}, with {megabytes:.0} MB of text", bench.versions));

    let broker = bench.start()?;
    let before = broker.task().resident_bytes()?;
    let seconds = bench.load()?.as_secs_f64();
    let growth = broker.task().peak_bytes()?.saturating_sub(before) as f64 / 1e6;
    let lookups = bench.lookups_per_second()?;
    broker.stop()?;
    promises.of_speed(|promises| {
        promises.at_most("time to load them", seconds, 5.0, "s");
        promises.at_most("peak memory beside --memory", growth, 2.0 * megabytes, "MB");
        promises.at_least("lookups of random ids", lookups, 10_000.0, "a second");
    });

    let mut ratios = Vec::new();
    for pair in 0..arguments.pairs {
        let is_loaded_first = pair % 2 == 1;
        let first = bench.messages_per_second(is_loaded_first)?;
        let second = bench.messages_per_second(!is_loaded_first)?;
        ratios.push(if is_loaded_first { first / second } else { second / first });
    }
    let ratios = Spread::of(ratios).expect("there is a pair");
    promises.of_speed(|promises| {
        let what = "producers' rate with a loaded registry, over that with an untouched one";
        promises.row(what, ratios.text(), format!("≥ {RATIO_MIN}"), ratios.median >= RATIO_MIN);
    });
    Ok(())
}

impl Bench<'_> {
    /// Writes the versions straight into the topic. Returns the size of their schemas in bytes.
    fn fill(&self) -> Result<usize, Failure> {
        let broker = self.setup.start()?;
        let mut connection = Connection::open(broker.address)?;
        connection.create(TOPIC, 1, "cleanup.policy=compact")?;
        let field = |it| json!({"name": format!("field_{it}"), "type": "string", "default": ""});
        let fields = json!(Vec::from_iter((0..20).map(field))).to_string();
        let mut bytes = 0;
        for index in 0..self.versions / VERSIONS_PER_SUBJECT {
            let subject = format!("topic-{index}-value");
            let mut batch = BatchBuilder::new(BatchOptions::default());
            for version in 1..=VERSIONS_PER_SUBJECT {
                let id = index * VERSIONS_PER_SUBJECT + version;
                let schema =
                    format!(r#"{{"type":"record","name":"R","doc":"<{id}>","fields":{fields}}}"#);
                bytes += schema.len();
                let name = format!(r#""subject":"{subject}","version":{version}"#);
                let key = format!(r#"{{"keytype":"SCHEMA",{name},"magic":1}}"#);
                let value =
                    format!(r#"{{{name},"id":{id},"schema":{},"deleted":false}}"#, json!(schema));
                batch.push(now_ms(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
            }
            connection.append(TOPIC, batch.finish())?;
        }
        broker.stop()?;
        Ok(bytes)
    }

    /// Starts the broker, and leaves its registry untouched.
    fn start(&self) -> Result<Server, Failure> {
        let broker = self.setup.start()?;
        let mut connection = Connection::open(broker.address)?;
        eventually(|| connection.start_offset(TOPIC))?;
        // The broker claims its `--memory` in the background, which would distort every figure.
        eventually(|| {
            let before = broker.task().resident_bytes()?;
            sleep(Duration::from_secs(1));
            require(broker.task().resident_bytes()? < before + (1 << 20), "its memory still grows")
        })?;
        Ok(broker)
    }

    /// Makes the registry read its topic, and returns how long that takes.
    fn load(&self) -> Result<Duration, Failure> {
        let began = Instant::now();
        let path = format!("/schemas/ids/{}", self.versions);
        let (status, body) = http::get(self.setup.http_address(), &path)?;
        require(status == 200, body)?;
        Ok(began.elapsed())
    }

    fn lookups_per_second(&self) -> Result<f64, Failure> {
        let connections = (0..CONNECTIONS).map(|_| Lookups::open(self.setup.http_address()));
        let mut connections = connections.collect::<Result<Vec<_>, _>>()?;
        let began = Instant::now();
        let mut count = 0;
        while began.elapsed() < self.duration {
            for connection in &mut connections {
                connection.check_answer()?;
                connection.ask(fastrand::u32(1..=self.versions))?;
                count += 1;
            }
        }
        Ok(f64::from(count) / began.elapsed().as_secs_f64())
    }

    fn messages_per_second(&self, is_loaded: bool) -> Result<f64, Failure> {
        let broker = self.start()?;
        if is_loaded {
            self.load()?;
        }
        // With small batches, the broker's core limits the rate, and not its disk.
        let load = format!(
            "--topic load --producers 16 --message-bytes 100 --batch-messages 1 --duration {}",
            self.duration.as_secs()
        );
        let loadgen = Loadgen::new(self.setup.workspace.binaries(), Some(1));
        let rate = loadgen.run("produce", broker.address, &words(&load))?.messages_per_second;
        println!("    {}: {rate:.0} messages/s", if is_loaded { "loaded" } else { "untouched" });
        Connection::open(broker.address)?.delete("load")?;
        broker.stop()?;
        Ok(rate)
    }
}

/// A minimal HTTP client. The suites are not optimised, so a library would limit the rate.
struct Lookups {
    stream: BufReader<TcpStream>,
    asked_id: u32,
}

impl Lookups {
    /// Connects, and asks for a first id.
    fn open(address: SocketAddr) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut lookups = Self { stream: BufReader::new(stream), asked_id: 0 };
        lookups.ask(1)?;
        Ok(lookups)
    }

    fn ask(&mut self, id: u32) -> Result<(), Failure> {
        self.asked_id = id;
        let request = format!("GET /schemas/ids/{id} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        Ok(self.stream.get_mut().write_all(request.as_bytes())?)
    }

    fn check_answer(&mut self) -> Result<(), Failure> {
        let mut body = Vec::new();
        let mut line = String::new();
        while self.stream.read_line(&mut line)? > "\r\n".len() {
            if let Some(length) = line.strip_prefix("Content-Length: ") {
                body = vec![0; length.trim_end().parse()?];
            }
            line.clear();
        }
        self.stream.read_exact(&mut body)?;
        let body = String::from_utf8(body)?;
        let id = body.split_once('<').and_then(|(_, rest)| rest.split_once('>')?.0.parse().ok());
        require(id == Some(self.asked_id), format!("the id {} gives '{body}'", self.asked_id))
    }
}
