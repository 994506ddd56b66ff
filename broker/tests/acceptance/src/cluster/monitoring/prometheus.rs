//! A real Prometheus that scrapes a cluster and evaluates the rules of `broker/deploy/monitoring`.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::{Failure, eventually, free_ports, http, now_ms};
use serde_json::{Value, json};

/// The name of the scrape job, which Ringlog shares with other programs.
pub const JOB: &str = "kubernetes-pods";
/// The label `namespace` of the nodes.
pub const NAMESPACE: &str = "streaming";
/// The label `namespace` of the other programs. Each is a node that is scraped a second time,
/// without the metrics `ringlog_*`. So it looks like an Apache broker with the same faults.
pub const OTHER_NAMESPACE: &str = "other";
/// All durations of the rules are divided by this. Nothing else in them is changed.
const SPEEDUP: u64 = 40;

/// The labels of one series.
pub type Labels = BTreeMap<String, String>;

/// The running server.
pub struct Prometheus {
    server: Server,
    /// Holds one file of service discovery for each node.
    targets: PathBuf,
    started_ms: i64,
}

impl Prometheus {
    /// Starts the server with its files in `folder`. It has no targets yet.
    pub fn start(folder: &Path, rules: &Path) -> Result<Self, Failure> {
        fs::write(folder.join("alerts.yml"), sped_up(&fs::read_to_string(rules)?)?)?;
        let targets = folder.join("targets");
        fs::create_dir(&targets)?;
        // JSON is YAML.
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{
                "job_name": JOB,
                "file_sd_configs": [{"files": ["targets/*.json"]}],
                "metric_relabel_configs": [{
                    "action": "drop",
                    "source_labels": ["namespace", "__name__"],
                    "regex": format!("{OTHER_NAMESPACE};ringlog_.*"),
                }],
            }],
        });
        fs::write(folder.join("prometheus.yml"), config.to_string())?;
        let address = free_ports(1);
        let command = vec![
            "prometheus".into(),
            format!("--config.file={}/prometheus.yml", folder.display()),
            format!("--storage.tsdb.path={}/prometheus", folder.display()),
            format!("--web.listen-address={address}"),
        ];
        let log = folder.join("prometheus.log");
        let server = Server::start(Plan { name: "Prometheus", command, cpus: "", address, log })?;
        let prometheus = Prometheus { server, targets, started_ms: now_ms() };
        eventually(|| prometheus.query("up"))?;
        Ok(prometheus)
    }

    /// Scrapes a node with these further labels. That replaces the node's earlier target.
    pub fn discover(&self, node: SocketAddr, labels: &[(&str, &str)]) -> Result<(), Failure> {
        let mut labels = BTreeMap::from_iter(labels.iter().copied());
        labels.insert("namespace", NAMESPACE);
        let other = json!({"namespace": OTHER_NAMESPACE, "instance": format!("other-{node}")});
        let groups = json!([
            {"targets": [node], "labels": labels},
            {"targets": [node], "labels": other},
        ]);
        Ok(fs::write(self.targets.join(format!("{node}.json")), groups.to_string())?)
    }

    /// Calls the HTTP API and returns the `data` of its answer.
    fn call(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value, Failure> {
        let (_, text) = http::query(self.server.address, &format!("/api/v1/{path}"), parameters)?;
        let mut answer: Value = serde_json::from_str(&text).unwrap_or_default();
        if answer["status"] != "success" {
            return Err(format!("Prometheus answers {text}").into());
        }
        Ok(answer["data"].take())
    }

    /// The present values of an expression.
    pub fn query(&self, expression: &str) -> Result<Vec<(Labels, f64)>, Failure> {
        let data = self.call("query", &[("query", expression)])?;
        let sample = |series: &Value| -> Result<_, Failure> {
            let value = series["value"][1].as_str().ok_or("a sample has no value")?.parse()?;
            Ok((serde_json::from_value(series["metric"].clone())?, value))
        };
        items(&data["result"]).map(sample).collect()
    }

    /// The labels of the series in which an expression has had a number since the start.
    pub fn series_with_data(&self, expression: &str) -> Result<Vec<Labels>, Failure> {
        let [start, end] = [self.started_ms, now_ms()].map(|ms| (ms / 1000).to_string());
        let range = [("query", expression), ("start", &start), ("end", &end), ("step", "2")];
        let data = self.call("query_range", &range)?;
        let has_number = |series: &&Value| items(&series["values"]).any(|it| it[1] != "NaN");
        let labels = |series: &Value| Ok(serde_json::from_value(series["metric"].clone())?);
        items(&data["result"]).filter(has_number).map(labels).collect()
    }

    /// All alert rules, by name. Fails if one of them cannot be evaluated.
    pub fn rules(&self) -> Result<BTreeMap<String, Rule>, Failure> {
        let data = self.call("rules", &[])?;
        let mut rules = BTreeMap::new();
        for rule in items(&data["groups"]).flat_map(|group| items(&group["rules"])) {
            if rule["health"] == "err" {
                return Err(format!("{} fails: {}", rule["name"], rule["lastError"]).into());
            }
            let firing = items(&rule["alerts"]).find(|alert| alert["state"] == "firing");
            let annotations = firing.map(|alert| alert["annotations"].clone());
            let found = Rule {
                delay: Duration::from_secs_f64(rule["duration"].as_f64().unwrap_or_default()),
                firing: annotations.map(serde_json::from_value).transpose()?,
            };
            rules.insert(rule["name"].as_str().ok_or("a rule has no name")?.into(), found);
        }
        Ok(rules)
    }
}

/// The state of one alert rule.
pub struct Rule {
    /// Its `for`, after the speedup.
    pub delay: Duration,
    /// The annotations of one of its alerts that fire.
    pub firing: Option<Annotations>,
}

/// What an alert tells the operator.
#[derive(serde::Deserialize)]
pub struct Annotations {
    /// What is wrong.
    pub summary: String,
    /// What to do.
    pub description: String,
}

/// The elements of a JSON array. Anything else has none.
pub fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Divides each `for` and each range in the rules by [`SPEEDUP`].
fn sped_up(rules: &str) -> Result<String, Failure> {
    let mut text = rules.to_string();
    for (open, close) in [(" for: ", '\n'), ("[", ']')] {
        let mut pieces = text.split(open);
        let mut changed = pieces.next().unwrap_or_default().to_string();
        for piece in pieces {
            let (duration, rest) = piece.split_once(close).ok_or("a duration has no end")?;
            let count = duration.trim_end_matches(char::is_alphabetic);
            let unit_seconds = match &duration[count.len()..] {
                "m" => 60,
                "h" => 3600,
                "d" => 86_400,
                _ => return Err(format!("expected the unit m, h or d in {duration}").into()),
            };
            let seconds = count.parse::<u64>()? * unit_seconds;
            changed += &format!("{open}{}s{close}{rest}", seconds.div_ceil(SPEEDUP));
        }
        text = changed;
    }
    Ok(text)
}
