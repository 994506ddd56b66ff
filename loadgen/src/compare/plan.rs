//! Turns the options of a comparison into its configurations, one for each combination of values.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringlog_shard::placement::Cpus;

use super::nodes::{NodesPlan, RunningNodes, flag};
use super::{CompareArguments, trial};
use crate::error::Error;
use crate::machine::{is_local, load_cores};
use crate::options::{CpuList, RunOptions};
use crate::{search, workload};

/// The page has this many colours.
pub const CONFIGURATIONS_MAX: usize = 12;
/// The key of the file with a client's login and TLS settings.
pub const LOGIN: &str = "command-config";
/// The type that statfs(2) gives for tmpfs.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
/// The options that the comparison sets itself, each with what the user can do instead.
const RESERVED: [(&[&str], &str); 8] = [
    (&["p99-goal", "time-limit"], "use --p99-goal and --time-limit"),
    (&["set"], "use the name of the setting as the key"),
    (&["log", "log-format"], "the comparison reads the nodes' logs"),
    (&["topic", "append"], "each run creates and deletes its own topics"),
    (&["bootstrap-server"], "use broker=HOST:PORT"),
    (&["cpus", "workers"], "use --broker-cpus or --load-cpus"),
    (&["log.dir", "log.dirs"], "use data-dir"),
    (
        &["hdr-log", "json", "listen", "http-listen", "node-id", "voters", "join"],
        "it is chosen for you",
    ),
];

/// Where a configuration's load goes.
pub enum TargetBroker {
    /// To the running cluster with this bootstrap address.
    Running(String),
    /// To Ringlog nodes that are started for each run.
    Started(NodesPlan),
}

/// One workload with one combination of the varied values.
pub struct Configuration {
    pub workload: String,
    pub label: String,
    pub broker: TargetBroker,
    /// The varied keys other than `broker`, with their values.
    pub varied: Vec<(String, String)>,
    /// Why the configuration cannot be measured well.
    pub warnings: Vec<String>,
    /// The options of the load that the workload overrides.
    defaults: Vec<&'static str>,
    /// The workload, and the options that override it.
    load: Vec<String>,
    load_cpus: Vec<usize>,
    /// The shards for which a built-in workload is sized.
    shards: usize,
}

impl Configuration {
    /// The options of a run. Without a `rate`, the workload decides.
    pub fn options(&self, rate: Option<&str>) -> Result<RunOptions, Error> {
        let options = resolve(self.shards, &self.defaults, &self.load, rate)?;
        Ok(RunOptions { cpus: Some(CpuList(self.load_cpus.clone())), ..options })
    }

    /// Starts the nodes unless the broker runs already, and aims `options` at the broker.
    pub fn start(&self, options: &mut RunOptions) -> Result<Option<RunningNodes>, Error> {
        match &self.broker {
            TargetBroker::Running(address) => {
                options.bootstrap_server.clone_from(address);
                options.check_tls()?;
                Ok(None)
            }
            TargetBroker::Started(plan) => {
                let nodes = RunningNodes::start(plan, options)?;
                *options = nodes.aim(options);
                Ok(Some(nodes))
            }
        }
    }

    /// Whether the broker runs already, and so keeps its state between the runs.
    pub fn stays_up(&self) -> bool {
        matches!(self.broker, TargetBroker::Running(_))
    }

    /// The address of the broker, or its program.
    pub fn target(&self) -> &OsStr {
        match &self.broker {
            TargetBroker::Running(address) => address.as_ref(),
            TargetBroker::Started(plan) => plan.program.as_ref(),
        }
    }

    /// The CPUs of each node that is started.
    fn node_cpus(&self) -> &[Vec<usize>] {
        match &self.broker {
            TargetBroker::Running(_) => &[],
            TargetBroker::Started(plan) => &plan.cpus,
        }
    }
}

fn resolve(
    shards: usize,
    defaults: &[&str],
    load: &[String],
    rate: Option<&str>,
) -> Result<RunOptions, Error> {
    let mut words = load.to_vec();
    words.extend(rate.map(|rate| format!("--rate={rate}")));
    workload::resolve_for(shards, defaults, &words)
}

/// The rates that are known in advance. Each gets its own part of the table.
pub fn rates(arguments: &CompareArguments) -> Vec<Option<&str>> {
    let keyed = arguments.vary.iter().chain(&arguments.with).filter(|(key, _)| key == "rate");
    let listed = arguments.rate.iter().chain(keyed.map(|(_, values)| values));
    let mut rates: Vec<_> = listed.flat_map(|values| values.split(',')).map(Some).collect();
    if !arguments.percentages().is_empty() {
        rates.push(Some("0"));
    }
    if rates.is_empty() { vec![None] } else { rates }
}

/// The one name of a key that has several, such as `linger.ms` and `linger-ms`.
pub fn canonical(key: &str) -> &str {
    workload::option_named(key).unwrap_or(key)
}

/// The varied files with logins, if each belongs to one of the varied brokers. A login must not be
/// sent to another cluster than its own.
fn logins_of_brokers(arguments: &CompareArguments) -> Option<&str> {
    varied_brokers(arguments).next()?;
    arguments.vary.iter().find(|(key, _)| canonical(key) == LOGIN).map(|(_, files)| &**files)
}

/// The keys whose values are combined with each other, and those values.
pub fn dimensions(arguments: &CompareArguments) -> Vec<(&str, &str)> {
    let follows_broker = |key| canonical(key) == LOGIN && logins_of_brokers(arguments).is_some();
    let varied = arguments.vary.iter().map(|(key, values)| (&**key, &**values));
    varied.filter(|(key, _)| !follows_broker(key)).collect()
}

/// Makes and checks the configurations of all workloads.
///
/// # Errors
/// The arguments repeat, conflict or vary too much, or a configuration fails its trial.
pub fn configurations(arguments: &CompareArguments) -> Result<Vec<Configuration>, Error> {
    let shortcuts = [("nodes", &arguments.nodes), ("duration", &arguments.duration)];
    let mut fixed: Vec<(&str, &str)> = arguments.with.iter().map(|it| (&*it.0, &*it.1)).collect();
    fixed.extend(shortcuts.iter().filter_map(|(key, value)| Some((*key, value.as_deref()?))));
    let keys = fixed.iter().map(|it| it.0).chain(arguments.vary.iter().map(|it| &*it.0));
    let keys = keys.map(canonical).filter(|key| !matches!(*key, "topic-config" | "rate"));
    if let Some(key) = repeated(keys).or(repeated(arguments.workloads.iter().map(String::as_str))) {
        return Err(Error::Usage(format!("{key} is given twice")));
    }
    if arguments.has_search() && rates(arguments).len() > 1 {
        return Err(Error::Usage("--p99-goal searches for the rate, so give no rate".into()));
    }
    let logins = logins_of_brokers(arguments);
    if logins.is_some_and(|files| files.split(',').count() != varied_brokers(arguments).count()) {
        let text = "--vary command-config: give one file for each broker, in their order. \
                    /dev/null stands for a broker without a login";
        return Err(Error::Usage(text.into()));
    }
    let mut combinations = vec![Vec::new()];
    for (key, values) in dimensions(arguments).into_iter().filter(|(key, _)| *key != "rate") {
        if let Some(value) = repeated(values.split(',')).filter(|_| key != "broker") {
            return Err(Error::Usage(format!("--vary {key}: {value} is given twice")));
        }
        let extend = |before: Vec<_>| {
            values.split(',').enumerate().map(move |(position, value)| {
                let files = logins.filter(|_| key == "broker");
                let login = files.and_then(|files| files.split(',').nth(position));
                let own = [(key, value)].into_iter().chain(login.map(|file| (LOGIN, file)));
                Vec::from_iter(before.iter().copied().chain(own))
            })
        };
        combinations = combinations.into_iter().flat_map(extend).collect();
        if combinations.len() > CONFIGURATIONS_MAX {
            let text = format!("--vary: expected at most {CONFIGURATIONS_MAX} combinations");
            return Err(Error::Usage(text));
        }
    }
    let mut all = Vec::new();
    for workload in &arguments.workloads {
        all.extend(configurations_of(arguments, workload, &fixed, &combinations)?);
    }
    trial::check(arguments, &all)?;
    Ok(all)
}

/// The configurations of one workload, which decides how many nodes they need.
fn configurations_of(
    arguments: &CompareArguments,
    workload: &str,
    fixed: &[(&str, &str)],
    combinations: &[Vec<(&str, &str)>],
) -> Result<Vec<Configuration>, Error> {
    let mut all: Vec<Configuration> = Vec::new();
    for varied in combinations {
        let mut label = label(fixed, varied);
        if all.iter().any(|other| other.label == label) {
            label = format!("{label} #{}", all.len() + 1);
        }
        all.push(configuration(arguments, workload, label, fixed, varied)?);
    }
    equalize(&mut all);
    Ok(all)
}

fn repeated<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    words.find(|word| !seen.insert(*word))
}

/// Gives all configurations the defaults that one of them needs, so that those favour none.
fn equalize(all: &mut [Configuration]) {
    let has_cluster = all.iter().any(|it| it.node_cpus().len() > 1);
    let is_load_cpu_shared =
        all.iter().any(|it| it.node_cpus().concat().iter().any(|cpu| it.load_cpus.contains(cpu)));
    let mut varied = all.iter().flat_map(|it| &it.varied);
    let varies_compression = varied
        .any(|(key, value)| key.starts_with("compression") || value.starts_with("compression"));
    let shards = all.iter().map(|it| it.shards).max().unwrap_or(0);
    for configuration in all {
        configuration.shards = shards;
        configuration.defaults.extend(varies_compression.then_some("--payload=json"));
        configuration.load.extend(is_load_cpu_shared.then(|| "--spin-micros=0".into()));
        if let TargetBroker::Started(plan) = &mut configuration.broker {
            plan.is_memory_limited = has_cluster;
        }
    }
}

fn label(fixed: &[(&str, &str)], varied: &[(&str, &str)]) -> String {
    let part = |(key, value): &(&str, &str)| match *key {
        "broker" => broker_name(value).to_owned(),
        _ => format!("{key}={value}"),
    };
    if varied.is_empty() {
        value_of(fixed, "broker").map_or("ringlog", broker_name).into()
    } else {
        let names_broker = value_of(varied, "broker").is_some();
        let telling = varied.iter().filter(|(key, _)| *key != LOGIN || !names_broker);
        telling.map(part).collect::<Vec<_>>().join(" ")
    }
}

fn configuration(
    arguments: &CompareArguments,
    workload: &str,
    label: String,
    fixed: &[(&str, &str)],
    varied: &[(&str, &str)],
) -> Result<Configuration, Error> {
    let pairs: Vec<_> = fixed.iter().chain(varied).map(|it| (canonical(it.0), it.1)).collect();
    let mut load = vec![workload.to_owned()];
    let mut given = Vec::new();
    for &(key, value) in &pairs {
        if let Some((_, advice)) = RESERVED.iter().find(|reserved| reserved.0.contains(&key)) {
            return Err(Error::Usage(format!("{key} cannot be given in a comparison: {advice}")));
        }
        match key {
            "broker" | "nodes" | "data-dir" | "rate" => {}
            // Both programs have this option. The broker's is the one worth comparing.
            "spin-micros" => given.push((key.to_owned(), value.to_owned())),
            _ if workload::option_named(key).is_some() => load.push(format!("--{key}={value}")),
            _ => given.push((key.to_owned(), value.to_owned())),
        }
    }
    let mut flags: Vec<_> = given.iter().map(|(key, value)| flag(key, value)).collect();
    let mut warnings = Vec::new();
    let target = value_of(&pairs, "broker").map_or("ringlog", without_name);
    let options = resolve(0, &[], &load, rates(arguments)[0])?;
    let mut defaults = vec!["--json", "--warmup=2", "--sync-disks"];
    if arguments.has_search() {
        search::check(&options)?;
        defaults.extend(search::DEFAULTS);
    }
    let broker = if is_address(target) {
        for key in ["nodes", "data-dir"] {
            flags.extend(value_of(&pairs, key).map(|value| flag(key, value)));
        }
        warnings = check_running(arguments, &flags)?;
        TargetBroker::Running(target.into())
    } else {
        let has_file = value_of(&pairs, LOGIN).is_some();
        if has_file && options.tls.is_some() && !varied_brokers(arguments).any(is_address) {
            let text = "command-config has no effect: tls decides how started nodes are reached";
            return Err(Error::Usage(text.into()));
        }
        let nodes = count_nodes(arguments, &pairs, &options)?;
        let program = find_program(target);
        let version = version_of(&program, &flags)?;
        let cpus = place_nodes(arguments, &pairs, nodes)?;
        let is_tmpfs = |dir| rustix::fs::statfs(dir).is_ok_and(|it| it.f_type == TMPFS_MAGIC);
        let dirs = data_dirs(arguments, &pairs)?;
        if dirs.iter().any(is_tmpfs) {
            warnings.push("--data-dir is in memory, where a flush costs nothing.".into());
        }
        TargetBroker::Started(NodesPlan {
            program,
            version,
            given,
            cpus,
            dirs,
            is_memory_limited: false,
        })
    };
    let shards = match &broker {
        TargetBroker::Running(address) => {
            crate::run::count_shards(&RunOptions { bootstrap_server: address.clone(), ..options })
        }
        TargetBroker::Started(plan) => plan.cpus.iter().map(Vec::len).sum(),
    };
    let varied = varied.iter().filter(|(key, _)| *key != "broker");
    Ok(Configuration {
        workload: workload.into(),
        label,
        broker,
        varied: varied.map(|&(key, value)| (key.into(), value.into())).collect(),
        warnings,
        defaults,
        load,
        load_cpus: divide_cpus(arguments).0,
        shards,
    })
}

/// The directories below which a configuration's nodes keep their data. In a varied value, `+`
/// joins several.
fn data_dirs(arguments: &CompareArguments, pairs: &[(&str, &str)]) -> Result<Vec<PathBuf>, Error> {
    match value_of(pairs, "data-dir") {
        Some(_) if arguments.data_dir != [Path::new(".")] => {
            Err(Error::Usage("data-dir is given twice".into()))
        }
        Some(dirs) => Ok(dirs.split([',', '+']).map(PathBuf::from).collect()),
        None => Ok(arguments.data_dir.clone()),
    }
}

/// What the page calls a value of `broker`.
pub fn broker_name(broker: &str) -> &str {
    broker.split_once('@').map_or(broker, |(name, _)| name)
}

fn without_name(broker: &str) -> &str {
    broker.split_once('@').map_or(broker, |(_, target)| target)
}

/// The programs and addresses of `--vary broker`.
fn varied_brokers(arguments: &CompareArguments) -> impl Iterator<Item = &str> {
    let brokers = arguments.vary.iter().filter(|(key, _)| key == "broker");
    brokers.flat_map(|(_, values)| values.split(',')).map(without_name)
}

fn is_address(target: &str) -> bool {
    target.contains(':') && !target.contains('/')
}

/// Returns the warnings about a running broker. It cannot get `flags`, so they are an error unless
/// the comparison starts another broker.
fn check_running(arguments: &CompareArguments, flags: &[String]) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    if !flags.is_empty() {
        let unused = format!("A running broker does not get {}.", flags.join(" "));
        if varied_brokers(arguments).all(is_address) {
            return Err(Error::Usage(unused));
        }
        warnings.push(unused);
    }
    if arguments.prewarm == 0.0 {
        warnings.push("Without --prewarm, a broker on a JVM is slow in its first runs.".into());
    }
    Ok(warnings)
}

/// The CPUs of each node.
fn place_nodes(
    arguments: &CompareArguments,
    pairs: &[(&str, &str)],
    nodes: usize,
) -> Result<Vec<Vec<usize>>, Error> {
    let (load_cpus, broker_cpus) = divide_cpus(arguments);
    let shards = value_of(pairs, "shards").and_then(|it| it.parse().ok());
    let per_node = shards.unwrap_or(broker_cpus.len() / nodes).max(1);
    // The nodes take the load's CPUs too, before two shards have to share one.
    let spare =
        load_cpus.iter().filter(|it| arguments.broker_cpus.is_none() && !broker_cpus.contains(it));
    let usable: Vec<usize> = broker_cpus.iter().chain(spare).copied().collect();
    if per_node > usable.len() {
        let text = format!("shards={per_node} needs as many CPUs, and there are {}", usable.len());
        return Err(Error::Usage(text));
    }
    let taken: Vec<usize> = usable.iter().copied().cycle().take(nodes * per_node).collect();
    Ok(taken.chunks(per_node).map(<[usize]>::to_vec).collect())
}

fn value_of<'a>(pairs: &[(&str, &'a str)], key: &str) -> Option<&'a str> {
    pairs.iter().rfind(|pair| pair.0 == key).map(|pair| pair.1)
}

fn count_nodes(
    arguments: &CompareArguments,
    pairs: &[(&str, &str)],
    options: &RunOptions,
) -> Result<usize, Error> {
    let replicas = options.topics.replication_factor.unwrap_or(1) as usize;
    let of_replication = pairs.iter().find(|pair| pair.0.contains("replica"));
    let varies_acks = arguments.vary.iter().any(|(key, _)| key == "acks");
    let default = if of_replication.is_some() || varies_acks { replicas.max(3) } else { replicas };
    match (value_of(pairs, "nodes").map_or(Ok(default), str::parse), of_replication) {
        (Ok(1), Some((key, value))) if *value != "1" => {
            Err(Error::Usage(format!("{key} needs more than one node")))
        }
        (Ok(nodes @ 1..), _) if nodes < replicas => Err(Error::Usage(format!(
            "{replicas} replicas need as many nodes. Give more nodes, or a lower replication-factor"
        ))),
        (Ok(nodes @ 1..=9), _) => Ok(nodes),
        _ => Err(Error::Usage("nodes: expected 1 to 9".into())),
    }
}

/// Whether any broker of the comparison runs on this machine.
fn has_local_brokers(arguments: &CompareArguments) -> bool {
    let mut keys = arguments.vary.iter().chain(&arguments.with);
    let brokers = keys.find(|(key, _)| key == "broker").map_or("ringlog", |(_, values)| values);
    brokers.split(',').map(without_name).any(|target| !is_address(target) || is_local(target))
}

/// The CPUs of the load and those of the brokers. By default, each is a physical core.
pub fn divide_cpus(arguments: &CompareArguments) -> (Vec<usize>, Vec<usize>) {
    let all = Cpus::allowed().cores;
    let except = |taken: &[usize]| {
        let rest: Vec<usize> = all.iter().copied().filter(|cpu| !taken.contains(cpu)).collect();
        if rest.is_empty() { all.clone() } else { rest }
    };
    let brokers = arguments.broker_cpus.clone().map(|cpus| cpus.0);
    let free = except(brokers.as_deref().unwrap_or_default());
    let count = load_cores(all.len(), has_local_brokers(arguments));
    let default = || free.iter().rev().take(count).copied().collect();
    let load = arguments.load_cpus.clone().map_or_else(default, |cpus| cpus.0);
    let brokers = brokers.unwrap_or_else(|| except(&load));
    (load, brokers)
}

/// Finds a program beside this one or on the PATH.
fn find_program(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(name));
    beside.filter(|it| !name.contains('/') && it.is_file()).unwrap_or(name.into())
}

/// Asks a program for its version, and lets it check the names of its `flags`.
fn version_of(program: &Path, flags: &[String]) -> Result<String, Error> {
    let refused = |why: &str| Error::Usage(format!("{}: {why}", program.display()));
    let output = Command::new(program).args(flags).arg("--version").output().map_err(|error| {
        refused(&format!("{error}. A broker is a build of Ringlog, or HOST:PORT"))
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().replace("ringlog ", ""));
    }
    // The program's first paragraph has the error, and its second may suggest a similar option.
    let printed = String::from_utf8_lossy(&output.stderr);
    let advice = printed.split("\n\n").take_while(|paragraph| !paragraph.starts_with("Usage"));
    Err(refused(&format!(
        "{}\nA key is an option of `run` or of `ringlog` without its dashes, or a setting of Kafka",
        advice.collect::<Vec<_>>().join("\n").trim_end()
    )))
}
