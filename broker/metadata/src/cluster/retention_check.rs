//! Asks the other brokers of a cluster for the settings that decide how long data is kept, and
//! turns their answers into [`RetentionHolds`].
//!
//! Invariant: a finding is never forgotten. It is saved in the data directory, because the broker
//! that has reported it may be the next one to be replaced.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};

use super::holds::{GuardedRetentionSetting, RetentionHolds, RetentionMismatch};
use crate::image::RESOURCE_BROKER;
use crate::topic_config::ConfigSource;
use crate::{BrokerImage, MetadataImage};

/// The file of [`RetentionReports`] at the root of the data directory.
pub const RETENTION_REPORTS_FILE: &str = "ringlog.survey";

/// How often all brokers are asked again, in milliseconds. Their dynamic settings can change,
/// and a firewall can close.
const REPEAT_MS: i64 = 60_000;

/// How long a broker may stay silent before that is reported, in milliseconds. This is the default
/// delay of the first retention check, so a shorter silence has held nothing up.
const OVERDUE_MS: i64 = 30_000;

/// A line of [`RETENTION_REPORTS_FILE`] is malformed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the line {0:?} cannot be read")]
pub struct UnreadableLine(String);

/// What the other brokers have answered, in this run or in earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionReports {
    brokers: BTreeSet<i32>,
    findings: BTreeMap<GuardedRetentionSetting, RetentionMismatch>,
}

impl RetentionReports {
    /// Reads the content of [`RETENTION_REPORTS_FILE`].
    ///
    /// # Errors
    /// Names the line that cannot be read.
    pub fn parse(bytes: &[u8]) -> Result<RetentionReports, UnreadableLine> {
        let mut reports = RetentionReports::default();
        for line in String::from_utf8_lossy(bytes).lines().filter(|it| !it.starts_with('#')) {
            reports.parse_line(line).ok_or_else(|| UnreadableLine(line.into()))?;
        }
        Ok(reports)
    }

    fn parse_line(&mut self, line: &str) -> Option<()> {
        let (broker, setting) = line.split_once(' ')?;
        let broker = broker.parse().ok()?;
        self.brokers.insert(broker);
        if setting != "answered" {
            let (given, value) = setting.split_once('=')?;
            let (guarded, name) = GuardedRetentionSetting::ALL.into_iter().find_map(|guarded| {
                Some((guarded, guarded.names().into_iter().find(|name| *name == given)?))
            })?;
            self.findings.insert(guarded, RetentionMismatch { broker, name, value: value.into() });
        }
        Some(())
    }

    /// The content of [`RETENTION_REPORTS_FILE`].
    pub fn render(&self) -> String {
        let head = "# Written by Ringlog: the settings by which other brokers keep more than its \
                    defaults.\n";
        let brokers = self.brokers.iter().map(|broker| format!("{broker} answered\n"));
        let finding = |it: &RetentionMismatch| format!("{} {}={}\n", it.broker, it.name, it.value);
        let lines = brokers.chain(self.findings.values().map(finding));
        std::iter::once(head.to_string()).chain(lines).collect()
    }
}

/// The progress of the retention check.
pub struct RetentionCheck {
    node_id: i32,
    reports: RetentionReports,
    /// The broker epoch in which each broker has answered in the current round.
    answered_epochs: BTreeMap<i32, i64>,
    round_began_ms: i64,
    /// The broker that was chosen last. Brokers take turns, so a silent one blocks no other.
    last_chosen: i32,
    /// Since when each broker that has never answered has been waited for.
    awaited_since_ms: BTreeMap<i32, i64>,
}

impl RetentionCheck {
    /// A retention check of broker `node_id` that continues from the `reports` of its earlier
    /// runs.
    pub fn new(node_id: i32, reports: RetentionReports) -> RetentionCheck {
        RetentionCheck {
            node_id,
            reports,
            answered_epochs: BTreeMap::new(),
            round_began_ms: 0,
            last_chosen: -1,
            awaited_since_ms: BTreeMap::new(),
        }
    }

    /// All answers so far.
    pub fn reports(&self) -> &RetentionReports {
        &self.reports
    }

    /// Lets all running brokers be asked again.
    pub fn begin_round(&mut self, now_ms: i64) {
        self.round_began_ms = now_ms;
        self.answered_epochs.clear();
    }

    /// Chooses the next broker to ask: a running one that has not answered since it started.
    pub fn choose<'a>(&mut self, now_ms: i64, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        if now_ms - self.round_began_ms >= REPEAT_MS {
            self.begin_round(now_ms);
        }
        let due = image.brokers.values().filter(|it| {
            it.id != self.node_id
                && !it.fenced
                && self.answered_epochs.get(&it.id) != Some(&it.epoch)
        });
        let chosen = due.min_by_key(|it| (it.id <= self.last_chosen, it.id))?;
        self.last_chosen = chosen.id;
        Some(chosen)
    }

    /// The request for `broker`.
    pub fn request(broker: i32) -> DescribeConfigsRequest {
        let names = GuardedRetentionSetting::ALL
            .into_iter()
            .flat_map(GuardedRetentionSetting::names)
            .map(String::from);
        let resource = DescribeConfigsResource {
            resource_type: RESOURCE_BROKER,
            resource_name: broker.to_string(),
            configuration_keys: Some(names.collect()),
        };
        let resources = vec![resource];
        DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() }
    }

    /// Takes the response of `broker`, which has the broker epoch `epoch`. Returns whether the
    /// response had the settings.
    pub fn answered(
        &mut self,
        broker: i32,
        epoch: i64,
        response: &DescribeConfigsResponse,
    ) -> bool {
        let mut results = response.results.iter().filter(|it| it.error_code.is_none());
        let Some(result) = results.find(|it| it.resource_name == broker.to_string()) else {
            return false;
        };
        let value_of = |name: &'static str| {
            let config = result.configs.iter().find(|config| config.name == name)?;
            if config.config_source != ConfigSource::Cluster as i8 {
                return Some((name, config.value.as_deref()?));
            }
            // This broker knows a cluster-wide value from the metadata, and also when it is
            // removed. What counts here is the broker's own value behind it.
            let mut own =
                config.synonyms.iter().filter(|it| it.source != ConfigSource::Cluster as i8);
            Some((name, own.find(|it| it.name == name)?.value.as_deref()?))
        };
        for guarded in GuardedRetentionSetting::ALL {
            if let Some((name, value)) = guarded.names().into_iter().find_map(value_of)
                && guarded.keeps_more(name, value)
                && self.reports.findings.get(&guarded).is_none_or(|it| it.broker == broker)
            {
                let value = value.replace(char::is_control, "");
                self.reports.findings.insert(guarded, RetentionMismatch { broker, name, value });
            }
        }
        self.reports.brokers.insert(broker);
        self.answered_epochs.insert(broker, epoch);
        true
    }

    /// The holds that follow from the answers so far. A broker that has never answered is waited
    /// for, unless it is fenced and has no replicas: such a broker has left the cluster.
    pub fn holds(&mut self, now_ms: i64, image: &MetadataImage) -> RetentionHolds {
        let has_replicas = |id: i32| {
            let mut partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
            partitions.any(|partition| partition.replicas.contains(&id))
        };
        let awaited = image.brokers.values().filter(|it| {
            it.id != self.node_id
                && !self.reports.brokers.contains(&it.id)
                && (!it.fenced || has_replicas(it.id))
        });
        let since_ms = |id| self.awaited_since_ms.get(&id).copied().unwrap_or(now_ms);
        self.awaited_since_ms = awaited.map(|it| (it.id, since_ms(it.id))).collect();
        let overdue = self.awaited_since_ms.iter().filter(|(_, at)| now_ms - **at >= OVERDUE_MS);
        RetentionHolds {
            findings: self.reports.findings.clone(),
            is_incomplete: !self.awaited_since_ms.is_empty(),
            overdue: overdue.map(|(id, _)| *id).collect(),
        }
    }
}
