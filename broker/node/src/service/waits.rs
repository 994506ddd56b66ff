//! Tells the operator what a shard's requests wait for, and who holds that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{LONG_WAIT, WaitingRequests};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;

/// The time between two log lines about the same resource.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The shard's waits. Finding a holder takes time, so only the long waits are sure to name one.
pub fn list(
    cx: &Context<'_>,
    clients: &ClientConnections,
    components: &Components,
) -> Vec<WaitingRequests> {
    use ExhaustedResource::{
        CallMemory, CodecThread, FetchMemory, OversizedRequest, RecordMemory, TopicBacklog,
    };
    let mut waits = [clients.waits(cx), components.produces.waits(cx)].concat();
    for wait in waits.iter_mut().filter(|it| it.longest >= LONG_WAIT && it.holder.is_none()) {
        wait.holder = match wait.reason {
            CallMemory | OversizedRequest => clients.largest_caller(),
            FetchMemory => cx.readers.largest_holder(),
            TopicBacklog | CodecThread => components.produces.largest_backlog(cx.metadata),
            RecordMemory => {
                let logs =
                    cx.logs.keys().filter_map(|key| Some(&cx.logs.get(key)?.partition().log));
                logs.max_by_key(|log| log.held_bytes()).map(|log| log.dir().display().to_string())
            }
            // A partition waits for its own log.
            _ => None,
        };
    }
    waits
}

/// When the log may next mention each resource.
#[derive(Default)]
pub struct WaitLog(BTreeMap<ExhaustedResource, Instant>);

impl WaitLog {
    /// Logs the long waits. Call it once a second.
    pub fn tick(&mut self, cx: &Context<'_>, clients: &ClientConnections, components: &Components) {
        let now = cx.reactor.now();
        for wait in list(cx, clients, components) {
            if wait.longest >= LONG_WAIT && self.0.get(&wait.reason).is_none_or(|at| *at <= now) {
                self.0.insert(wait.reason, now + LOG_INTERVAL);
                tracing::warn!(resource = wait.reason.description().label, "{wait}");
            }
        }
    }
}
