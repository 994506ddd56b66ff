//! Tries each configuration without load before the first run, and refuses a variation that has no
//! effect. A comparison of a thing with itself would say that the varied setting does not matter.

use super::CompareArguments;
use super::nodes::RunningNodes;
use super::plan::{self, Configuration};
use crate::cluster::Cluster;
use crate::cluster::topics::TemporaryResources;
use crate::error::Error;
use crate::measure::settings::ReportedSettings;
use crate::options::RunOptions;
use crate::produce::batches::BatchGenerator;

/// Checks that all configurations can start, and that they differ in each workload at each rate.
pub fn check(arguments: &CompareArguments, all: &[Configuration]) -> Result<(), Error> {
    let runs = all.iter().map(|it| runs_of(arguments, it)).collect::<Result<Vec<_>, _>>()?;
    let mut tried: Vec<Vec<ReportedSettings>> = Vec::new();
    for (own, runs) in all.iter().zip(runs) {
        crate::interrupt::check()?;
        let settings = try_out(arguments, own, &runs)?;
        for (other, others) in all.iter().zip(&tried) {
            let must_differ = other.workload == own.workload
                && other.target() == own.target()
                && other.varied != own.varied;
            if must_differ && settings.iter().zip(others).any(|(one, other)| one == other) {
                return Err(Error::Usage(format!(
                    "--vary has no effect: {} and {} would run {} with the same settings. The \
                     values mean the same, something overrides them, or the run does not use them",
                    other.label, own.label, own.workload,
                )));
            }
        }
        tried.push(settings);
    }
    Ok(())
}

/// The options for each rate. One rate stands for all those of `--percent`.
fn runs_of(
    arguments: &CompareArguments,
    configuration: &Configuration,
) -> Result<Vec<RunOptions>, Error> {
    let mut rates = plan::rates(arguments);
    rates.extend(arguments.percentages().first().map(|_| Some("1")));
    rates.into_iter().map(|rate| configuration.options(rate)).collect()
}

/// The settings that each of the `runs` would have. There is at least one run.
fn try_out(
    arguments: &CompareArguments,
    configuration: &Configuration,
    runs: &[RunOptions],
) -> Result<Vec<ReportedSettings>, Error> {
    let mut first = runs[0].clone();
    // This checks the payload.
    BatchGenerator::new(&first, 1)?;
    let nodes = configuration.start(&mut first)?;
    let mut all = Vec::new();
    for run in runs {
        let run = RunOptions {
            bootstrap_server: first.bootstrap_server.clone(),
            command_config: first.command_config.clone(),
            ..run.clone()
        };
        let mut settings = read_back(&run, nodes.as_ref())?;
        // Nothing is read back about a login, so its file stands for it.
        settings.0.extend(configuration.varied.iter().find(|it| it.0 == plan::LOGIN).cloned());
        all.push(settings);
    }
    for (key, value) in arguments.with.iter().chain(&configuration.varied) {
        let of_topic = value.split_once('=').filter(|_| key == "topic-config");
        let name = of_topic.map_or(key.as_str(), |(name, _)| name);
        if let Some(warning) = nodes.as_ref().and_then(|nodes| nodes.warning_about(name)) {
            return Err(Error::Usage(warning));
        }
    }
    Ok(all)
}

/// Creates a topic like those of the `run`, but with one partition, and asks for its settings.
fn read_back(run: &RunOptions, nodes: Option<&RunningNodes>) -> Result<ReportedSettings, Error> {
    let mut small = run.clone();
    small.topics.count = 1;
    small.topics.partitions = 1;
    let mut cluster = Cluster::new(run);
    let mut made = TemporaryResources::default();
    let name = crate::run::new_name();
    let described =
        cluster.open_topics(&small, &name, &mut made).map(|()| cluster.describe_topic());
    cluster.clean_up(&name, &made);
    let described = described?;

    let mut settings = ReportedSettings::of(run, &cluster, &described);
    settings.set("topics", run.topics.count);
    settings.set("partitions", run.topics.partitions);
    if let Some(nodes) = nodes {
        nodes.complete(&mut settings);
    }
    // A default of the broker, such as `log.segment.bytes`, counts only through the topic's value.
    for setting in &described {
        for default in setting.synonyms.iter().filter(|it| it.name != setting.name) {
            settings.0.remove(&default.name);
        }
    }
    Ok(settings)
}
