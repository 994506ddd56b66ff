//! Tries the files of `broker/deploy/monitoring` with a real Prometheus, on three nodes that use
//! TLS, logins and ACLs.
//!
//! The lag must equal what `kafka-consumer-groups` shows. No alert may fire on the healthy cluster,
//! each alert must fire for its fault, and each query of the dashboard must return data.
//! Neither may react to the other programs of the same scrape job.

mod faults;
mod prometheus;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::rc::Rc;

use clap::ValueEnum;
use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::Subprocess;
use ringlog_testkit::workspace::Workspace;
use serde_json::Value;

use self::faults::{Fault, Trial};
use self::prometheus::{JOB, OTHER_NAMESPACE, Prometheus, items};
use super::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use super::secured::{self, Secrets};
use super::{replicas, sandbox, tools};
use crate::clients::install;
use crate::promises::Promises;
use crate::s3;
use crate::s3::S3;

const FILES: &str = "broker/deploy/monitoring";
/// The topic of the steady load.
const ORDERS: &str = "orders";
/// A topic that is written once, so that its lags stand still. Every broker leads a part of it.
const LEDGER: &str = "ledger";
/// A group id that would add a label or end the line if it were not escaped.
const HOSTILE_GROUP: &str = r#"a",job="b"}\n{{.}}<i>\"#;

/// The options of `cargo acceptance cluster monitoring`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Make the third node an Apache broker, and check only the lag
    #[arg(long)]
    with_apache: bool,
    /// Check only the alerts of these faults
    #[arg(long, value_delimiter = ',', conflicts_with = "with_apache")]
    faults: Vec<Fault>,
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "lag";
    install::programs(workspace, &Kafka::fetch(workspace)?, &[install::KAFKA_CLI.into()])?;
    s3::install(workspace)?;
    sandbox::enter(secured::environment(workspace)?)?;
    let secrets = Rc::new(Secrets::new(workspace)?);
    let third = if arguments.with_apache { Kind::Kafka } else { Kind::Ringlog };
    let brokers = [Kind::Ringlog, Kind::Ringlog, third];
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&brokers) };
    let start_s3 = || S3::start(workspace, sandbox::host(sandbox::CLIENTS));
    let mut s3 = (!arguments.with_apache).then(start_s3).transpose()?;
    // Large offsets fill the coordinators quickly. Replicas differ once they are compacted.
    let mut settings =
        vec!["offset.metadata.max.bytes=32000", "offsets.topic.segment.bytes=1073741824"];
    // The rules' durations are shortened too.
    settings.extend(s3.iter().map(|_| "remote.log.manager.task.interval.ms=1000"));
    let options = Options {
        settings,
        // The nodes serve plain HTTP, over which they accept no login.
        flags: vec!["--metrics=open".into()],
        is_sandboxed: true,
        secrets: Some(secrets.clone()),
        s3: s3.as_ref().map(|it| it.endpoint),
        ..Options::default()
    };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    secured::admit_workload(&mut cluster)?;
    for topic in [ORDERS, LEDGER] {
        cluster.create_topic(topic, "--partitions 6")?;
    }
    for (topic, arguments) in faults::TOPICS {
        cluster.create_topic(topic, arguments)?;
    }
    write(&cluster, LEDGER, "--messages 6000")?;
    commit(&mut cluster, "archive", "single", 0)?;
    commit(&mut cluster, "billing", ORDERS, 0)?;

    let files = workspace.root().join(FILES);
    let prometheus = Prometheus::start(cluster.folder(), &files.join("alerts.yml"))?;
    for id in cluster.ids() {
        if cluster.kind(id) == Kind::Ringlog {
            prometheus.discover(cluster.http_address(id), &[])?;
        }
    }
    compare_lags(&mut cluster, &prometheus, promises)?;
    if let Some(s3) = &mut s3 {
        promises.part = "alerts";
        let mut trial = Trial {
            consumer: start_consumer(&cluster)?,
            cluster: &mut cluster,
            prometheus: &prometheus,
            promises,
            fired: BTreeSet::new(),
        };
        if arguments.faults.is_empty() {
            stay_healthy(trial.cluster, &prometheus, trial.promises)?;
            trial.run(Fault::value_variants(), &secrets, s3)?;
            trial.check_all_fired()?;
            promises.part = "dashboard";
            let dashboard = serde_json::from_slice(&fs::read(files.join("dashboard.json"))?)?;
            query_panels(&dashboard, &prometheus, promises)?;
        } else {
            trial.run(&arguments.faults, &secrets, s3)?;
        }
    }
    drop(prometheus);
    replicas::finish(cluster, promises)
}

/// The label `instance` of a node's series.
fn instance(cluster: &Cluster<'_>, id: u8) -> String {
    cluster.http_address(id).to_string()
}

/// Writes to all partitions of a topic. `amount` holds options of the load generator.
fn write(cluster: &Cluster<'_>, topic: &str, amount: &str) -> Result<(), Failure> {
    let load = format!("--topic {topic} --acks all --batch-messages 50 --warmup 0 {amount}");
    cluster.loadgen.run("produce", cluster.any_address(), &words(&load)).map(drop)
}

/// Commits one offset in all partitions of a topic.
fn commit(cluster: &mut Cluster<'_>, group: &str, topic: &str, at: usize) -> Result<(), Failure> {
    let reset = format!("--reset-offsets --execute --group {group} --topic {topic}");
    cluster.tool(tools::GROUPS, &format!("{reset} --to-offset {at}")).map(drop)
}

fn start_consumer(cluster: &Cluster<'_>) -> Result<Subprocess, Failure> {
    let options = "-q -f %p -X auto.offset.reset=earliest -X auto.commit.interval.ms=1000";
    let line = format!("kcat -b {} {options} -E -G billing {ORDERS}", cluster.bootstrap());
    Subprocess::start("consumer", &words(&line), cluster.folder())
}

/// Each group must have the lag that Kafka's tool shows, and only its coordinator may report it.
fn compare_lags(
    cluster: &mut Cluster<'_>,
    prometheus: &Prometheus,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut expected = BTreeMap::new();
    let mut coordinators = BTreeSet::new();
    // Ids that differ only in their last digit go to each of the 3 coordinators in turn.
    let groups = (1..=6).map(|team| format!("team-{team}")).chain([HOSTILE_GROUP.into()]);
    for (at, group) in groups.enumerate() {
        commit(cluster, &group, LEDGER, 10 * at)?;
        let state = cluster.tool(tools::GROUPS, &format!("--describe --state --group {group}"))?;
        let coordinator = cluster.ids().into_iter().find(|id| state.contains(&format!("({id})")));
        let coordinator = coordinator.ok_or_else(|| format!("no coordinator in {state}"))?;
        let table = cluster.tool(tools::GROUPS, &format!("--describe --group {group}"))?;
        let lags = table.lines().filter_map(|it| it.split_whitespace().nth(5)?.parse::<f64>().ok());
        if cluster.kind(coordinator) == Kind::Ringlog {
            expected.insert((group, instance(cluster, coordinator)), lags.sum::<f64>());
            coordinators.insert(coordinator);
        }
    }
    cluster.wait_until("Prometheus has the lags that Kafka's tool shows", |_| {
        let samples = prometheus.query(&format!("ringlog_group_lag{{topic=\"{LEDGER}\"}}"))?;
        let found: BTreeMap<_, _> = samples
            .into_iter()
            .map(|(labels, lag)| ((labels["group"].clone(), labels["instance"].clone()), lag))
            .collect();
        require(found == expected, format!("it has {found:?}, not {expected:?}"))
    })?;
    let what = "groups whose lag equals that of kafka-consumer-groups";
    promises.at_least(what, expected.values().filter(|lag| **lag > 0.0).count() as f64, 2.0, "");
    promises.at_least("their coordinators", coordinators.len() as f64, 2.0, "");
    Ok(())
}

/// Runs a steady load for longer than any alert waits. No alert may have fired since the start.
fn stay_healthy(
    cluster: &Cluster<'_>,
    prometheus: &Prometheus,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let longest = prometheus.rules()?.values().map(|rule| rule.delay).max().unwrap_or_default();
    write(cluster, ORDERS, &format!("--rate 5k --duration {}", longest.as_secs() + 15))?;
    let fired = prometheus.series_with_data("ALERTS{alertstate=\"firing\"}")?;
    let what = "alerts on the healthy cluster";
    promises.row(what, format!("{fired:?}"), "none".into(), fired.is_empty());
    Ok(())
}

/// Each query must have had data at some time, with the label that its legend names. It must
/// have none when a filter leaves only the other programs.
fn query_panels(
    dashboard: &Value,
    prometheus: &Prometheus,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut queries = 0;
    let mut empty = Vec::new();
    let mut foreign = Vec::new();
    let only_others = format!("{{namespace=\"{OTHER_NAMESPACE}\", ");
    for target in items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"])) {
        let written = target["expr"].as_str().ok_or("a panel has no query")?;
        let variables = [("$job", JOB), ("$instance", ".*"), ("$__rate_interval", "10s")];
        let fill = |text: String, (name, value)| text.replace(name, value);
        let query = variables.into_iter().fold(written.into(), fill);
        let series = prometheus.series_with_data(&query)?;
        let legend = target["legendFormat"].as_str().unwrap_or_default();
        let mut names = legend.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
        if series.is_empty() || !names.all(|name| series.iter().all(|it| it.contains_key(name))) {
            empty.push(written);
        }
        if !prometheus.series_with_data(&query.replace('{', &only_others))?.is_empty() {
            foreign.push(written);
        }
        queries += 1;
    }
    promises.at_least("queries", f64::from(queries), 1.0, "");
    promises.row("queries without data", format!("{empty:?}"), "none".into(), empty.is_empty());
    let what = "queries that show other programs";
    promises.row(what, format!("{foreign:?}"), "none".into(), foreign.is_empty());
    Ok(())
}
