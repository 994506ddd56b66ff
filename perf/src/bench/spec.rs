//! Parses and validates an experiment file, and fills in its defaults.
//!
//! ```toml
//! about = "One line for the report."
//! rounds = 5                      # each round runs every broker, in alternating order
//! warmup = 3.0                    # seconds of warm-up in each run
//! seconds = 5.0                   # seconds measured
//! server-cpus = "0"               # in taskset syntax; "" means no pinning
//! load-cpus = "1"
//! brokers = ["ringlog", "kafka"]  # from brokers.toml, or from a [[broker]] below
//!
//! [[broker]]
//! name = "ringlog-synced"
//! kind = "ringlog"                # ringlog, kafka, ceiling or address
//! flags = ["--shards", "1", "--durability", "synced"]
//!
//! [[workload]]
//! name = "produce-{bytes}"
//! command = "produce"             # see `Command`
//! options = "--message-bytes {bytes}"
//! each = [{ bytes = 10 }, { bytes = 100 }]
//! ```
//!
//! Invariant: an [`Experiment`] is complete. Names are unique, every workload names brokers that
//! are there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ringlog_testkit::Failure;
use serde::{Deserialize, Serialize};

/// The brokers that every experiment may name.
const BROKERS: &str = include_str!("../../experiments/brokers.toml");
const ROUNDS: u32 = 5;
const WARMUP_SECONDS: f64 = 3.0;
const SECONDS: f64 = 5.0;

/// The kind of a broker, which determines how it is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// `ringlog`, started afresh for each run.
    Ringlog,
    /// Apache Kafka: one process, warmed up, kept from run to run.
    Kafka,
    /// The bare server `ceiling`, which shows the machine's limit. It supports only `produce`.
    Ceiling,
    /// An external broker that is already listening at an address.
    Address,
}

/// A broker and how it is to run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Broker {
    /// The name by which workloads refer to the broker.
    pub name: String,
    /// The title in reports. Defaults to the name.
    #[serde(default)]
    pub title: String,
    /// The kind of broker.
    pub kind: Kind,
    /// Further arguments of the program.
    #[serde(default)]
    pub flags: Vec<String>,
    /// Broker settings by Kafka's names, as `key=value`.
    #[serde(default)]
    pub settings: Vec<String>,
    /// The cores to pin the broker to. Defaults to the experiment's `server-cpus`.
    #[serde(default)]
    pub cpus: Option<String>,
    /// The cores to pin this broker's load to. Defaults to the experiment's `load-cpus`.
    #[serde(default)]
    pub load_cpus: Option<String>,
    /// Arguments for the load client that apply only to this broker, after the workload's.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub load: String,
    /// The path of the program, if it is not the one built together with `perf`.
    #[serde(default)]
    pub program: Option<PathBuf>,
    /// The broker's address. Only for the kind `address`.
    #[serde(default)]
    pub address: Option<SocketAddr>,
}

/// The load client and its mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// `ringlog-loadgen produce`.
    Produce,
    /// `ringlog-loadgen consume`.
    Consume,
    /// `ringlog-loadgen end-to-end`.
    EndToEnd,
    /// `ringlog-loadgen mix`: producers and consumers in one run.
    Mix,
    /// `ringlog-loadgen sweep`: raises the rate up to the knee, the highest rate that is sustained.
    Sweep,
    /// No load: restarts the broker cleanly and measures it while idle.
    Rest,
}

impl Command {
    /// The subcommand of `ringlog-loadgen`, or `None` if this command runs no load.
    pub fn loadgen(self) -> Option<&'static str> {
        match self {
            Command::Produce => Some("produce"),
            Command::Consume => Some("consume"),
            Command::EndToEnd => Some("end-to-end"),
            Command::Mix => Some("mix"),
            Command::Sweep => Some("sweep"),
            Command::Rest => None,
        }
    }
}

/// Disk load from outside the broker: direct writes to a new file, each followed by a flush.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DiskWork {
    /// The size of a block, a multiple of 4096.
    pub block_bytes: usize,
    /// How many blocks are written before each flush.
    pub depth: usize,
}

/// A load that runs against each of the listed brokers in every round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Workload {
    /// The workload's name in result rows.
    pub name: String,
    /// The title in reports. Defaults to the name.
    #[serde(default)]
    pub title: String,
    /// The workload's section heading in the report. It is filled in from the file's `about`.
    #[serde(default)]
    pub section: String,
    /// The load client and its mode.
    pub command: Command,
    /// Arguments for the load client.
    #[serde(default)]
    pub options: String,
    /// Arguments of a `ringlog-loadgen produce` that fills the topic before each run.
    #[serde(default)]
    pub prepare: String,
    /// Seconds that the broker is left idle before anything is sent to it.
    #[serde(default)]
    pub idle_seconds: u64,
    /// Unmeasured runs of the load before each measured one, on the same topic: they fill caches.
    #[serde(default)]
    pub warmup_runs: u32,
    /// Partitions of the topic; 0: the load generator makes its topic itself.
    #[serde(default)]
    pub partitions: u32,
    /// The subcommand and arguments of a background `ringlog-loadgen` that runs at idle priority.
    /// It uses the workload's topic unless it names another.
    #[serde(default)]
    pub beside: String,
    /// Background disk I/O from outside the broker, to measure its effect on the workload.
    #[serde(default)]
    pub beside_disk: Option<DiskWork>,
    /// Whether to restart Ringlog and drop the page cache after `prepare`, so that reads are cold.
    #[serde(default)]
    pub cold: bool,
    /// The names of the brokers to run against. Empty means the experiment's brokers.
    #[serde(default)]
    pub brokers: Vec<String>,
    /// The number of rounds. 0 means the experiment's value.
    #[serde(default)]
    pub rounds: u32,
    /// Seconds of warm-up in each run. 0 means the experiment's value.
    #[serde(default)]
    pub warmup: f64,
    /// Seconds measured in each run. 0 means the experiment's value.
    #[serde(default)]
    pub seconds: f64,
    /// Seconds of warm-up for Apache Kafka before the first round, for an experiment that must take
    /// a predictable time. 0 means until Kafka's rate stops rising.
    #[serde(default)]
    pub kafka_warmup: u32,
    /// Values for `{name}` placeholders. If not empty, each entry generates one workload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub each: Vec<BTreeMap<String, toml::Value>>,
}

impl Workload {
    /// Whether load comes at a fixed rate, so that latency and not throughput is the result.
    pub fn is_open_loop(&self) -> bool {
        self.options.split_whitespace().any(|word| word == "--rate")
    }

    /// Whether both workloads apply the same load, ignoring titles, brokers, rounds and durations.
    pub fn has_same_load(&self, other: &Self) -> bool {
        let load_only = |workload: &Self| Self {
            title: String::new(),
            section: String::new(),
            options: words(&workload.options),
            prepare: words(&workload.prepare),
            brokers: Vec::new(),
            rounds: 0,
            warmup: 0.0,
            seconds: 0.0,
            kafka_warmup: 0,
            ..workload.clone()
        };
        load_only(self) == load_only(other)
    }

    /// This workload without background load.
    pub fn alone(&self) -> Self {
        Self { beside: String::new(), beside_disk: None, ..self.clone() }
    }
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The broker that the headline and the overview compare with Apache Kafka.
pub const OURS: &str = "ringlog";

/// An experiment file as parsed, before defaults are applied.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct File {
    #[serde(default)]
    about: String,
    #[serde(default)]
    rounds: u32,
    #[serde(default)]
    warmup: f64,
    #[serde(default)]
    seconds: f64,
    #[serde(default = "first_core")]
    server_cpus: String,
    #[serde(default = "second_core")]
    load_cpus: String,
    #[serde(default)]
    brokers: Vec<String>,
    #[serde(default)]
    broker: Vec<Broker>,
    #[serde(default)]
    workload: Vec<Workload>,
}

fn first_core() -> String {
    "0".to_string()
}

fn second_core() -> String {
    "1".to_string()
}

/// A validated experiment with all defaults filled in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Experiment {
    /// The file's name without its extension. Results go to the folder `DATE-NAME`.
    pub name: String,
    /// One line for the report.
    pub about: String,
    /// The brokers that at least one workload uses.
    pub brokers: Vec<Broker>,
    /// In the order in which they run.
    pub workloads: Vec<Workload>,
}

impl Experiment {
    /// Reads a file, or `perf/experiments/NAME.toml` of the repository at `root`.
    ///
    /// # Errors
    /// One sentence that names the file and what is wrong in it.
    pub fn read(root: &Path, name: &str) -> Result<Self, Failure> {
        let folder = root.join("perf/experiments");
        let given = PathBuf::from(name);
        let path = if name.ends_with(".toml") && given.is_file() {
            given
        } else {
            folder.join(format!("{}.toml", name.trim_end_matches(".toml")))
        };
        let text = fs::read_to_string(&path).map_err(|error| {
            let known = names(&folder).join(", ");
            format!("{}: {error}; there are {known}", path.display())
        })?;
        let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned());
        Self::parse(&stem.unwrap_or_default(), &text)
            .map_err(|error| format!("{}: {error}", path.display()).into())
    }

    /// Reads the text of a file.
    pub fn parse(name: &str, text: &str) -> Result<Self, Failure> {
        let file: File = toml::from_str(text)?;
        let known: File = toml::from_str(BROKERS)?;
        let mut brokers = file.broker;
        for broker in known.broker {
            if !brokers.iter().any(|own| own.name == broker.name) {
                brokers.push(broker);
            }
        }
        for broker in &mut brokers {
            broker.cpus.get_or_insert_with(|| file.server_cpus.clone());
            broker.load_cpus.get_or_insert_with(|| file.load_cpus.clone());
            if broker.title.is_empty() {
                broker.title.clone_from(&broker.name);
            }
        }
        let mut workloads = Vec::new();
        for mut workload in file.workload {
            if workload.brokers.is_empty() {
                workload.brokers.clone_from(&file.brokers);
            }
            workload.rounds = or(workload.rounds, or(file.rounds, ROUNDS));
            workload.warmup = or(workload.warmup, or(file.warmup, WARMUP_SECONDS));
            workload.seconds = or(workload.seconds, or(file.seconds, SECONDS));
            workload.section.clone_from(&file.about);
            workloads.extend(expanded(&workload)?);
        }
        let about = file.about;
        let mut experiment = Self { name: name.to_string(), about, brokers, workloads };
        experiment.drop_unused_brokers();
        experiment.check()?;
        Ok(experiment)
    }

    /// Merges several experiments into one, so that Kafka stays warm across all of them.
    pub fn merged(name: &str, about: &str, parts: Vec<Self>) -> Result<Self, Failure> {
        let (name, about) = (name.to_string(), about.to_string());
        let (brokers, workloads) = (Vec::new(), Vec::new());
        let mut all = Self { name, about, brokers, workloads };
        for part in parts {
            for broker in part.brokers {
                match all.brokers.iter().find(|known| known.name == broker.name) {
                    None => all.brokers.push(broker),
                    Some(known) if *known == broker => {}
                    Some(_) => {
                        let (name, part) = (&broker.name, &part.name);
                        return Err(format!("{part}: conflicting definitions of {name}").into());
                    }
                }
            }
            all.workloads.extend(part.workloads);
        }
        all.check()?;
        Ok(all)
    }

    /// Keeps only the workloads and brokers that the predicates accept. Then drops workloads
    /// without a broker and brokers without a workload.
    pub fn keep(
        &mut self,
        keeps_workload: impl Fn(&str) -> bool,
        keeps_broker: impl Fn(&Broker) -> bool,
    ) {
        let kept = self.brokers.iter().filter(|broker| keeps_broker(broker));
        let kept: BTreeSet<String> = kept.map(|broker| broker.name.clone()).collect();
        self.workloads.retain_mut(|workload| {
            workload.brokers.retain(|name| kept.contains(name));
            keeps_workload(&workload.name) && !workload.brokers.is_empty()
        });
        self.drop_unused_brokers();
    }

    /// The broker of that name.
    pub fn broker(&self, name: &str) -> Result<&Broker, Failure> {
        let found = self.brokers.iter().find(|broker| broker.name == name);
        found.ok_or_else(|| format!("no broker is called {name}").into())
    }

    fn drop_unused_brokers(&mut self) {
        let used: BTreeSet<&String> = self.workloads.iter().flat_map(|w| &w.brokers).collect();
        self.brokers.retain(|broker| used.contains(&broker.name));
    }

    fn check(&self) -> Result<(), Failure> {
        let mut seen = BTreeSet::new();
        for workload in &self.workloads {
            let name = &workload.name;
            if !seen.insert(name) {
                return Err(format!("two workloads are called {name}").into());
            }
            if workload.brokers.is_empty() {
                return Err(format!("workload {name} has no brokers").into());
            }
            for broker in &workload.brokers {
                self.check_fit(workload, self.broker(broker)?)?;
            }
        }
        Ok(())
    }

    fn check_fit(&self, workload: &Workload, broker: &Broker) -> Result<(), Failure> {
        let name = &workload.name;
        let misfit = match broker.kind {
            Kind::Ceiling if workload.command != Command::Produce => "must use `produce`",
            Kind::Address if broker.address.is_none() => "needs the broker's `address`",
            Kind::Address if workload.command == Command::Rest => "cannot stop that broker",
            Kind::Address if workload.cold => "cannot stop that broker",
            _ => return Ok(()),
        };
        Err(format!("workload {name} on broker {}: it {misfit}", broker.name).into())
    }
}

/// The names of the experiments in a folder, in order.
pub fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter_map(|name| name.strip_suffix(".toml").map(String::from))
        .filter(|name| name != "brokers")
        .collect();
    names.sort();
    names
}

/// Returns `value`, or `other` if `value` is the type's default (0).
fn or<T: Default + PartialEq>(value: T, other: T) -> T {
    if value == T::default() { other } else { value }
}

/// One workload for each entry of `each`.
fn expanded(workload: &Workload) -> Result<Vec<Workload>, Failure> {
    let single = [BTreeMap::new()];
    let entries = if workload.each.is_empty() { &single[..] } else { &workload.each[..] };
    let mut all = Vec::new();
    for entry in entries {
        let mut one = workload.clone();
        one.each = Vec::new();
        if one.title.is_empty() {
            one.title.clone_from(&one.name);
        }
        let fields =
            [&mut one.name, &mut one.title, &mut one.options, &mut one.prepare, &mut one.beside];
        for text in fields {
            for (word, value) in entry {
                let value = value.as_str().map_or_else(|| value.to_string(), String::from);
                *text = text.replace(&format!("{{{word}}}"), &value);
            }
            if text.contains('{') {
                return Err(format!("workload {}: no value for {text:?}", workload.name).into());
            }
        }
        all.push(one);
    }
    Ok(all)
}

#[cfg(test)]
#[path = "spec_test.rs"]
mod spec_test;
