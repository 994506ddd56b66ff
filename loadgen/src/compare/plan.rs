//! Turns the options of a comparison into its configurations, one for each combination of values.

use std::path::{Path, PathBuf};
use std::process::Command;

use ringlog_shard::placement::Cpus;

use super::Arguments;
use super::nodes::NodesPlan;
use crate::error::Error;
use crate::options::{CpuList, Options};
use crate::workload;

/// The page has this many colours.
pub const CONFIGURATIONS_MAX: usize = 12;
/// The options that the comparison sets itself, each with what the user can do instead.
const RESERVED: [(&[&str], &str); 5] = [
    (&["topic", "append"], "each run creates and deletes its own topics"),
    (&["bootstrap-server"], "use broker=HOST:PORT"),
    (&["cpus"], "use --broker-cpus or --load-cpus"),
    (&["data-dir", "log.dir", "log.dirs"], "use --data-dir"),
    (
        &["hdr-log", "json", "listen", "http-listen", "node-id", "voters", "join"],
        "it is chosen for you",
    ),
];

/// Where a configuration's load goes.
pub enum Broker {
    /// To the running cluster with this bootstrap address.
    Running(String),
    /// To Ringlog nodes that are started for each run.
    Started(NodesPlan),
}

/// One combination of the varied values.
pub struct Configuration {
    pub label: String,
    pub broker: Broker,
    /// Why this machine cannot measure the configuration well.
    pub warning: Option<String>,
    load: Vec<String>,
    load_cpus: Vec<usize>,
}

impl Configuration {
    /// The options of a run. Without a `rate`, the workload decides.
    pub fn options(&self, workload: &str, rate: Option<&str>) -> Result<Options, Error> {
        let mut words = [&[workload.to_owned()], &self.load[..]].concat();
        words.extend(rate.map(|rate| format!("--rate={rate}")));
        let options = workload::resolve(&["--json", "--warmup=2"], &words)?;
        Ok(Options { cpus: Some(CpuList(self.load_cpus.clone())), ..options })
    }
}

/// The rates that are known in advance. Each gets its own part of the table.
pub fn rates(arguments: &Arguments) -> Vec<Option<&str>> {
    let keyed = arguments.vary.iter().chain(&arguments.with).filter(|(key, _)| key == "rate");
    let listed = arguments.rate.iter().chain(keyed.map(|(_, values)| values));
    let mut rates: Vec<_> = listed.flat_map(|values| values.split(',')).map(Some).collect();
    if !arguments.percent.is_empty() {
        rates.push(Some("0"));
    }
    if rates.is_empty() { vec![None] } else { rates }
}

/// Makes and checks the configurations.
pub fn configurations(arguments: &Arguments) -> Result<Vec<Configuration>, Error> {
    let shortcuts = [("nodes", &arguments.nodes), ("duration", &arguments.duration)];
    let mut fixed: Vec<(&str, &str)> = arguments.with.iter().map(|it| (&*it.0, &*it.1)).collect();
    fixed.extend(shortcuts.iter().filter_map(|(key, value)| Some((*key, value.as_deref()?))));
    let mut combinations = vec![Vec::new()];
    for (key, values) in arguments.vary.iter().filter(|(key, _)| key != "rate") {
        if key != "topic-config" && fixed.iter().chain(&combinations[0]).any(|it| it.0 == key) {
            return Err(Error::Usage(format!("--vary: {key} is given twice")));
        }
        let extend = |before: Vec<_>| {
            values.split(',').map(move |it| [&before[..], &[(&**key, it)]].concat())
        };
        combinations = combinations.into_iter().flat_map(extend).collect();
        if combinations.len() > CONFIGURATIONS_MAX {
            let text = format!("--vary: expected at most {CONFIGURATIONS_MAX} combinations");
            return Err(Error::Usage(text));
        }
    }
    let mut all: Vec<Configuration> = Vec::new();
    for varied in &combinations {
        let mut label = label(varied);
        if all.iter().any(|other| other.label == label) {
            label = format!("{label} #{}", all.len() + 1);
        }
        let configuration = configuration(arguments, label, &[&fixed[..], varied].concat())?;
        let fixed_rate = arguments.percent.first().map(|_| Some("1"));
        for rate in rates(arguments).into_iter().chain(fixed_rate) {
            let mut workloads = arguments.workloads.iter();
            workloads.try_for_each(|workload| configuration.options(workload, rate).map(drop))?;
        }
        all.push(configuration);
    }
    match all.iter().find_map(|it| it.warning.clone()) {
        Some(unused) if all.iter().all(|it| matches!(it.broker, Broker::Running(_))) => {
            Err(Error::Usage(unused))
        }
        _ => Ok(all),
    }
}

fn label(varied: &[(&str, &str)]) -> String {
    let part = |(key, value): &(&str, &str)| match *key {
        "broker" => value.split('@').next().unwrap_or(value).to_owned(),
        _ => format!("{key}={value}"),
    };
    if varied.is_empty() {
        "as given".into()
    } else {
        varied.iter().map(part).collect::<Vec<_>>().join(" ")
    }
}

fn configuration(
    arguments: &Arguments,
    label: String,
    pairs: &[(&str, &str)],
) -> Result<Configuration, Error> {
    let mut load = Vec::new();
    let mut flags = Vec::new();
    for &(key, value) in pairs {
        if let Some((_, advice)) = RESERVED.iter().find(|reserved| reserved.0.contains(&key)) {
            return Err(Error::Usage(format!("{key} cannot be given in a comparison: {advice}")));
        }
        match key {
            "broker" | "nodes" | "rate" => {}
            // Both programs have this option. The broker's is the one worth comparing.
            "spin-micros" => flags.push(format!("--{key}={value}")),
            _ if workload::is_option(key) => load.push(format!("--{key}={value}")),
            _ if key.contains('.') => flags.push(format!("--set={key}={value}")),
            _ => flags.push(format!("--{key}={value}")),
        }
    }
    let (load_cpus, broker_cpus) = divide_cpus(arguments);
    let target =
        value_of(pairs, "broker").map_or("ringlog", |it| it.split_once('@').map_or(it, |it| it.1));
    if target.contains(':') && !target.contains('/') {
        flags.extend(value_of(pairs, "nodes").map(|nodes| format!("--nodes={nodes}")));
        let unused = (!flags.is_empty()).then(|| flags.join(" "));
        let warning = unused.map(|flags| format!("A running broker does not get {flags}."));
        return Ok(Configuration {
            label,
            broker: Broker::Running(target.into()),
            warning,
            load,
            load_cpus,
        });
    }
    let program = find_program(target, &flags)?;
    let nodes = count_nodes(pairs)?;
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
    let is_shared = taken.len() > usable.len() || taken.iter().any(|it| load_cpus.contains(it));
    load.extend(is_shared.then(|| "--spin-micros=0".into()));
    let warning = is_shared.then(|| "Shards shared their CPUs with each other or the load.".into());
    let cpus = taken.chunks(per_node).map(<[usize]>::to_vec).collect();
    let broker = Broker::Started(NodesPlan { program, flags, cpus });
    Ok(Configuration { label, broker, warning, load, load_cpus })
}

fn value_of<'a>(pairs: &[(&str, &'a str)], key: &str) -> Option<&'a str> {
    pairs.iter().rfind(|pair| pair.0 == key).map(|pair| pair.1)
}

fn count_nodes(pairs: &[(&str, &str)]) -> Result<usize, Error> {
    let of_replication = pairs.iter().find(|pair| pair.0.contains("replica"));
    let default = if of_replication.is_some() { "3" } else { "1" };
    match (value_of(pairs, "nodes").unwrap_or(default).parse(), of_replication) {
        (Ok(1), Some((key, value))) if *value != "1" => {
            Err(Error::Usage(format!("{key} needs more than one node")))
        }
        (Ok(nodes @ 1..=9), _) => Ok(nodes),
        _ => Err(Error::Usage("nodes: expected 1 to 9".into())),
    }
}

/// The CPUs of the load and those of the brokers. By default, each is a physical core.
pub fn divide_cpus(arguments: &Arguments) -> (Vec<usize>, Vec<usize>) {
    let all = Cpus::allowed().cores;
    let except = |taken: &[usize]| {
        let rest: Vec<usize> = all.iter().copied().filter(|cpu| !taken.contains(cpu)).collect();
        if rest.is_empty() { all.clone() } else { rest }
    };
    let brokers = arguments.broker_cpus.clone().map(|cpus| cpus.0);
    let free = except(brokers.as_deref().unwrap_or_default());
    let default = || free.iter().rev().take(all.len().div_ceil(4)).copied().collect();
    let load = arguments.load_cpus.clone().map_or_else(default, |cpus| cpus.0);
    let brokers = brokers.unwrap_or_else(|| except(&load));
    (load, brokers)
}

/// Finds a program beside this one or on the PATH, and lets it check the names of its `flags`.
fn find_program(name: &str, flags: &[String]) -> Result<PathBuf, Error> {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(name));
    let program = beside.filter(|it| !name.contains('/') && it.is_file()).unwrap_or(name.into());
    let refused = |program: &Path, why: &str| Error::Usage(format!("{}: {why}", program.display()));
    let output = Command::new(&program).args(flags).arg("--version").output().map_err(|error| {
        refused(&program, &format!("{error}. A broker is a build of Ringlog, or HOST:PORT"))
    })?;
    match String::from_utf8_lossy(&output.stderr).split("\n\n").next() {
        Some(why) if !output.status.success() => Err(refused(&program, why)),
        _ => Ok(program),
    }
}
