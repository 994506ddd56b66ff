//! Runs ShareFetch and ShareAcknowledge. The rules are in [`ringlog_coordinators::share`].
//!
//! [`requests`] runs on the shard that has the member's connection, and [`partitions`] on the shard
//! that owns a partition. They talk by [`ShareMessage`]s, also on the same shard:
//!
//! ```text
//! connection's shard                owner                          share coordinator
//!    │── Changes: acknowledgements ──►│── write the new state ────────────►│
//!    │── Visit ──────────────────────►│ nothing to deliver: join the queue │
//!    │◄─ Visited ─────────────────────│                                    │
//!    │◄─ Acknowledged ────────────────│◄─ stored ──────────────────────────│
//!    │◄─ Wake ────────────────────────│ new records, and first in the queue
//!    │── Visit ──────────────────────►│ read the log, lock the records
//!    │◄─ Visited, with the records ───│ wake the next fetch, if there are more
//! ```
//!
//! A fetch visits one shard at a time, so that it never acquires more than it has asked for. Each
//! share partition serves its waiting fetches in order and wakes only the first. So all members get
//! work, and a new record costs the same however many of them wait.

mod dead_letters;
mod memory;
mod partitions;
mod requests;
mod share_partition;

use std::sync::Arc;
use std::time::Instant;

use ringlog_api::fetch::FetchQuotaGrant;
use ringlog_api::share_fetch::ShareRequest;
use ringlog_api::{MetadataCache, Request};
use ringlog_ids::ShardId;
use ringlog_metadata::group_config::{ShareSettings, share_settings};
use rustc_hash::FxHashMap;

use self::dead_letters::DeadLetterWriter;
use self::partitions::SharePartitions;
use self::requests::ShareRequests;
use crate::context::Context;
use crate::message::share::ShareMessage;
use crate::requests::fetch::PendingFetches;

/// For how many groups a shard remembers the settings.
const SETTINGS_MAX: usize = 256;

/// The share fetches and the share partitions of one shard.
#[derive(Default)]
pub struct SharePartitionManager {
    pub requests: ShareRequests,
    pub partitions: SharePartitions,
    pub post: DeadLetterWriter,
    /// The settings of groups, since the last change of the metadata.
    settings: FxHashMap<Arc<str>, ShareSettings>,
}

impl SharePartitionManager {
    fn settings_of(&mut self, metadata: &MetadataCache, group: &str) -> ShareSettings {
        if let Some(settings) = self.settings.get(group) {
            return *settings;
        }
        if self.settings.len() >= SETTINGS_MAX {
            self.settings.clear();
        }
        let settings = share_settings(metadata.config_sources(), group);
        self.settings.insert(group.into(), settings);
        settings
    }

    /// The metadata has changed, and with it perhaps the settings of groups.
    pub fn metadata_changed(&mut self) {
        self.settings.clear();
    }

    /// Begins a client's request. `grant` is what its quota lets it fetch.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        parsed: ShareRequest,
        grant: FetchQuotaGrant,
    ) {
        let settings = self.settings_of(cx.metadata, &parsed.group);
        let grant = grant.at_most(cx.response_records_max(request.conn, 0));
        self.requests.begin(cx, &self.partitions.holders, request, parsed, &settings, grant);
    }

    /// Handles a message from shard `from`, which may be this one.
    pub fn message(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &mut PendingFetches,
        from: ShardId,
        message: ShareMessage,
    ) {
        match message {
            ShareMessage::Changes(session, changes) => {
                let settings = self.settings_of(cx.metadata, &session.group);
                for (topic_partition, change) in changes {
                    self.partitions.change(cx, from, &session, settings, topic_partition, change);
                }
            }
            ShareMessage::Visit(visit) => {
                let settings = self.settings_of(cx.metadata, &visit.session.group);
                self.partitions.visit(cx, fetches, from, settings, visit);
            }
            ShareMessage::Leave { request, queues } => {
                self.partitions.leave(cx, from, request, &queues);
            }
            ShareMessage::Acknowledged { request, entry, refusal } => {
                self.requests.acknowledged(cx, request, entry, refusal);
            }
            ShareMessage::Visited(visit) => self.requests.visited(cx, from, visit),
            ShareMessage::Wake { request, entry } => self.requests.wake(cx, request, entry),
        }
    }

    /// When [`SharePartitionManager::timer`] has something to do.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        self.requests.deadline().into_iter().chain(self.partitions.deadline(cx)).min()
    }

    /// Answers the fetches whose time is up, and releases the records whose locks have run out.
    pub fn timer(&mut self, cx: &mut Context<'_>) {
        self.requests.timer(cx);
        self.partitions.expire_locks(cx);
    }
}
