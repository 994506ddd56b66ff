//! Copies the partitions of mirrors that this shard leads. The rules are in
//! [`ringlog_partition::mirror`].
//!
//! | file | what it does |
//! |--|--|
//! | [`source`] | finds the leaders in one mirror's source, and gives each partition a fetcher |
//! | [`fetcher`] | one connection to a broker of the source, with its fetch session |
//! | [`partitions`] | applies the source's answers to the logs |
//! | [`connection`] | the limits for a connection to a cluster that is not trusted |
//!
//! Invariant: the only requests to a source are ApiVersions, a login, Metadata, ListOffsets and
//! Fetch. None of them changes anything there.

mod connection;
mod fetcher;
mod partitions;
mod source;

use std::collections::BTreeMap;
use std::time::Instant;

use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_metadata::MetadataDelta;
use ringlog_metadata::mirror::{Mirror, TopicPhase};
use ringlog_net::resolver::ListenerSecurity;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::ErrorCode;

use self::source::SourceCluster;
use crate::context::Context;

/// The responses that a shard asks its sources for may together take 1/8 of its pool.
const ASKED_SHARE: usize = 8;
/// A source sends a large batch whole. All responses together may take 1/2 of the pool.
const BUFFERED_SHARE: usize = 2;

/// The mirrors of which this shard leads partitions.
#[derive(Default)]
pub struct Mirroring {
    /// By the name of the mirror.
    sources: BTreeMap<String, SourceCluster>,
    /// The memory of the responses that are arriving.
    buffers: Option<MemoryCharge>,
}

impl Mirroring {
    /// Begins to copy a partition that this shard now leads, if it belongs to a mirror.
    pub fn elected(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.live(log_key).filter(|it| it.partition().rules.is_read_only)
        else {
            return;
        };
        let state = cx.metadata.image.mirror_topic(&replica.partition().topic.name).cloned();
        let Some(state) = state.filter(|state| state.phase != TopicPhase::Promoted) else { return };
        if !self.sources.contains_key(&state.mirror) {
            let Some(mirror) = cx.metadata.image.mirrors().remove(&state.mirror) else { return };
            let source = SourceCluster::new(cx, &state.mirror, mirror);
            self.sources.insert(state.mirror.clone(), source);
        }
        let source = self.sources.get_mut(&state.mirror).expect("it was just added");
        source.add(cx, log_key, state);
    }

    /// Follows a change of the metadata. From here on, no batch is appended to a sealing topic.
    pub fn apply_delta(&mut self, cx: &mut Context<'_>, delta: &MetadataDelta) {
        if self.sources.is_empty() || delta.changed_configs().is_empty() {
            return;
        }
        let mut mirrors = delta.new.mirrors();
        for (name, source) in &mut self.sources {
            source.reconfigure(cx, mirrors.remove(name), delta);
        }
    }

    /// Once a second: drops the partitions that have left, and reports on the others.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if self.sources.is_empty() {
            return;
        }
        let mut reports = Vec::new();
        let mut fetched = Vec::new();
        for (name, source) in &mut self.sources {
            source.tick(cx, &mut reports);
            fetched.push((name.clone(), source.take_fetched_bytes()));
        }
        self.sources.retain(|_, source| !source.has_ended());
        self.charge_buffers(cx);

        let mut status = cx.shared.status.lock();
        status.mirrors.partitions.insert(cx.metadata.shard, reports.into());
        for (name, bytes) in fetched {
            *status.mirrors.fetched_bytes.entry(name).or_default() += bytes;
        }
    }

    /// Sends what can be sent, at the end of a turn.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        let fetchers = self.sources.values().map(SourceCluster::fetcher_count).sum::<usize>();
        for source in self.sources.values_mut() {
            source.poll(cx, cx.shared.config.pool_capacity() / ASKED_SHARE / fetchers.max(1));
        }
    }

    /// When [`Mirroring::poll`] has something to do even if nothing arrives.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.sources.values().flat_map(SourceCluster::deadlines).filter(|at| *at > now).min()
    }

    /// Whether `conn` leads to a source.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.sources.values().any(|source| source.owns(conn))
    }

    /// How many connections lead to sources.
    pub fn connection_count(&self) -> usize {
        self.sources.values().map(|source| 1 + source.fetcher_count()).sum()
    }

    fn charge_buffers(&mut self, cx: &Context<'_>) -> usize {
        let bytes = self.sources.values().map(SourceCluster::buffer_bytes).sum();
        let new = || cx.account.charge(MemoryCategory::Background, 0);
        self.buffers.get_or_insert_with(new).set(bytes);
        bytes
    }

    /// Takes bytes from a source.
    pub fn received(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) {
        let Some(source) = self.sources.values_mut().find(|source| source.owns(conn)) else {
            return;
        };
        source.received(cx, conn, bytes);
        if self.charge_buffers(cx) > cx.shared.config.pool_capacity() / BUFFERED_SHARE {
            // The source that holds most has to give way, and that need not be this one.
            let largest = self.sources.values_mut().max_by_key(|source| source.buffer_bytes());
            largest.expect("there is a source").drop_largest_response(cx);
        }
    }

    /// Handles the end of a connection to a source.
    pub fn closed(&mut self, cx: &mut Context<'_>, conn: ConnId, why: CloseReason) {
        if let Some(source) = self.sources.values_mut().find(|source| source.owns(conn)) {
            source.closed(cx, conn, why);
        }
    }

    /// A helper thread has read the login of `mirror`, whose name is `name`.
    pub fn security_read(
        &mut self,
        now: Instant,
        name: &str,
        mirror: &Mirror,
        security: Result<ListenerSecurity, String>,
    ) {
        if let Some(source) = self.sources.get_mut(name) {
            source.security_read(now, mirror, security);
        }
    }

    /// The read of the last batch of the log `log_key` has ended.
    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        for source in self.sources.values_mut() {
            source.read_done(cx, log_key, &slices);
        }
    }
}
