//! What a run really had, as opposed to what was typed.
//!
//! Invariant: each value has one spelling, and an option that the run does not use is left out. So
//! two runs with equal settings are the same experiment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::ToSocketAddrs;

use ringlog_wire::api::describe_configs::DescribeConfigsResourceResult;

use crate::cluster::Cluster;
use crate::options::{Acks, ConsumerOptions, ProducerOptions, RunOptions};
use crate::produce::payload::PayloadKind;

/// What separates the values of a setting that was not the same everywhere.
pub const OR: &str = " or ";

/// Values by their names. Most names are those of options or of Kafka's settings.
#[derive(Clone, Debug, Default, PartialEq, serde::Deserialize, serde::Serialize)]
pub struct ReportedSettings(pub BTreeMap<String, String>);

impl ReportedSettings {
    /// The settings of a run whose topics are open. The broker has `described` the first of them.
    pub(crate) fn of(
        options: &RunOptions,
        cluster: &Cluster,
        described: &[DescribeConfigsResourceResult],
    ) -> ReportedSettings {
        let mut settings = ReportedSettings(options.topics.topic_config.iter().cloned().collect());
        settings.add_described(described);
        settings.add_cluster(cluster);
        settings.set("per-topic", options.topics.per_topic && options.topics.count > 1);
        settings.set("load CPUs", options.workers());
        settings.set("warmup", options.warmup);
        settings.set("duration", or_none(options.seconds()));
        settings.set("messages", or_none(options.messages));
        settings.set("verify", options.verify);
        settings.set("TLS", options.has_tls());
        settings.set("producers", options.producing.producers);
        settings.set("groups", options.consuming.groups);
        if options.writes() {
            settings.add_producing(&options.producing);
        }
        if options.consuming.groups > 0 {
            settings.add_consuming(&options.consuming);
        }
        settings
    }

    /// The settings of several runs. Each has all values that any of the runs had.
    pub(crate) fn merge<'a>(
        runs: impl Iterator<Item = &'a ReportedSettings> + Clone,
    ) -> ReportedSettings {
        let names = runs.clone().flat_map(|run| run.0.keys());
        let merged = BTreeSet::from_iter(names).into_iter().map(|name| {
            let values = runs.clone().flat_map(|run| run.get(name).unwrap_or("–").split(OR));
            (name.clone(), any_of(values))
        });
        ReportedSettings(merged.collect())
    }

    /// The value with this name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn set(&mut self, name: &str, value: impl ToString) {
        self.0.insert(name.into(), value.to_string());
    }

    /// Adds the settings whose values a broker has told.
    pub(crate) fn add_described(&mut self, described: &[DescribeConfigsResourceResult]) {
        self.0.extend(described.iter().filter_map(|it| Some((it.name.clone(), it.value.clone()?))));
    }

    fn add_cluster(&mut self, cluster: &Cluster) {
        let addresses = cluster.view().addresses.advertised().clone();
        let is_loopback = |address: &String| {
            address.to_socket_addrs().is_ok_and(|mut all| all.any(|it| it.ip().is_loopback()))
        };
        self.set("nodes", addresses.len());
        self.set("loopback", addresses.values().all(is_loopback));
        self.set("topics", cluster.topics.len());
        self.set("partitions", any_of(cluster.topics.iter().map(|it| it.partitions.len())));
        self.set("replication-factor", any_of(cluster.topics.iter().map(|it| it.replicas)));
    }

    fn add_producing(&mut self, producing: &ProducerOptions) {
        match producing.payload() {
            PayloadKind::Sample(path) => {
                self.set("message-bytes", format!("as in {}", path.display()))
            }
            generated @ (PayloadKind::Json | PayloadKind::Random(_)) => {
                self.set("message-bytes", producing.message_bytes);
                self.set("payload", lowercase(generated));
            }
        }
        self.set("keys", lowercase(producing.keys));
        self.set("compression", lowercase(producing.compression));
        match producing.acks {
            Acks::All => self.set("acks", "all"),
            Acks::None | Acks::Leader => self.set("acks", producing.acks as i16),
        }
        self.set("idempotent", producing.is_idempotent());
        self.set("transactional", or_none(producing.transactional));
        self.set("inflight", producing.inflight);
        self.set("buffer-bytes", producing.buffer_bytes);
        if let Some(messages) = producing.batch_messages {
            self.set("batch-messages", messages);
            self.set("partitions-per-request", producing.partitions_per_request);
        } else {
            self.set("linger-ms", producing.linger_ms);
            self.set("batch-bytes", producing.batch_bytes);
        }
    }

    fn add_consuming(&mut self, consuming: &ConsumerOptions) {
        self.set("consumers", consuming.consumers);
        self.set("backlog", consuming.backlog);
        self.set("repeat", consuming.repeat);
        self.set("commit-ms", consuming.commit_ms);
        self.set("fetch-max-bytes", consuming.fetch_max_bytes);
        self.set("partition-max-bytes", consuming.partition_max_bytes);
        self.set("min-bytes", consuming.min_bytes);
        self.set("max-wait-ms", consuming.max_wait_ms);
        self.set("isolation", format!("{:?}", consuming.isolation));
    }
}

/// Lists each of the values once.
pub(crate) fn any_of(values: impl Iterator<Item = impl Ord + ToString>) -> String {
    BTreeSet::from_iter(values).iter().map(ToString::to_string).collect::<Vec<_>>().join(OR)
}

fn lowercase(value: impl Debug) -> String {
    format!("{value:?}").to_lowercase()
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or("none".into(), |value| value.to_string())
}
