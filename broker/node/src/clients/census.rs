//! Counts a shard's connections by listener and by their client's software, for the metrics.
//!
//! Invariant: clients choose the names of their software, so their length and number are limited.

use std::collections::BTreeMap;

use ringlog_config::{Config, ListenerId};
use ringlog_metrics::snapshot::{ConnectionMetrics, ListenerMetrics};
use ringlog_wire::api::api_versions::ApiVersionsRequest;
use ringlog_wire::message::Message;

/// The most pairs of a name and a version that a shard reports. Further ones count as unknown.
const SOFTWARE_MAX: usize = 50;
/// The largest ApiVersions request whose software is noted, in bytes.
const REQUEST_BYTES_MAX: usize = 256;
/// Kafka's name and version for a client that has not named its software.
const UNKNOWN: &str = "unknown";

/// The name and the version of a client's software.
pub type Software = (String, String);

/// The counts of each listener, by its id.
#[derive(Default)]
pub struct ListenerCounters(Vec<ListenerMetrics>);

/// The software that the body of an ApiVersions request names (KIP-511).
pub fn software_in(version: i16, body: &[u8]) -> Option<Box<Software>> {
    let body = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX)?;
    let request = ApiVersionsRequest::read(version, body).ok()?;
    let software = (request.client_software_name, request.client_software_version);
    let is_plain = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic());
    (is_plain(&software.0) && is_plain(&software.1)).then(|| Box::new(software))
}

impl ListenerCounters {
    pub fn of(&mut self, ListenerId(id): ListenerId) -> &mut ListenerMetrics {
        self.0.resize(self.0.len().max(usize::from(id) + 1), ListenerMetrics::default());
        &mut self.0[usize::from(id)]
    }

    /// The figures of a shard. `open` has an entry for each of its connections.
    pub fn metrics<'a>(
        &self,
        config: &Config,
        open: impl ExactSizeIterator<Item = Option<&'a Software>>,
    ) -> ConnectionMetrics {
        let counts = self.0.iter().copied().chain(std::iter::repeat(Default::default()));
        let by_listener = config.listeners.iter().map(|it| it.name.clone()).zip(counts).collect();
        let total = open.len();
        let mut named = BTreeMap::<&Software, usize>::new();
        for software in open.flatten() {
            *named.entry(software).or_default() += 1;
        }
        let mut named = Vec::from_iter(named);
        named.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let named = named.into_iter().take(SOFTWARE_MAX).map(|(it, count)| (it.clone(), count));
        let mut by_software = BTreeMap::from_iter(named);
        let others = total - by_software.values().sum::<usize>();
        *by_software.entry((UNKNOWN.into(), UNKNOWN.into())).or_default() += others;
        ConnectionMetrics { by_listener, by_software }
    }
}
