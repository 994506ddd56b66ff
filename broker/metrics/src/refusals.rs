//! The one place that counts and logs what the node refuses for lack of a resource.
//!
//! Each shard and the controller keep their own [`Refusals`]. `/metrics` adds their counts up, and
//! `/health` shows the recent ones.

use std::collections::BTreeMap;
use std::fmt::Display;

/// For how many milliseconds `/health` shows a refusal. Clients retry within 10 s by default, so a
/// lasting shortage is shown without a gap.
const RECENT_MS: i64 = 15_000;
/// The milliseconds between two log lines about the same kind of refusal.
const LOG_INTERVAL_MS: i64 = 30_000;
/// The refused client is noted once in this many milliseconds, so that a flood is only counted.
const NAME_INTERVAL_MS: i64 = 1000;
/// The most characters that describe a refused client. Clients choose their own ids.
const WHOM_CHARS_MAX: usize = 400;

/// A resource that can run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExhaustedResource {
    /// Connections within `max.connections`.
    Connections,
    /// Connections within `max.connections.per.ip`.
    AddressConnections,
    /// New connections within the rate of the broker or of one address.
    ConnectionRate,
    /// File descriptors.
    Descriptors,
    /// Space in a log directory.
    DiskSpace,
    /// Connections to the controller's listener.
    ControllerConnections,
    /// Memory for the requests and responses of the controller's listener.
    ControllerMemory,
    /// Room in the queue of requests that the broker forwards to the controller.
    ControllerQueue,
    /// Memory for the last batches of idempotent producers.
    ProducerMemory,
    /// Room to remember the refused batches of idempotent producers.
    RefusedBatches,
    /// Memory for groups, offsets, transactional ids and share coordinators.
    CoordinatorMemory,
    /// Memory for fetch sessions, share sessions and share partitions.
    SessionMemory,
    /// Memory for incomplete requests.
    RequestMemory,
    /// Memory for requests that coordinators or long-running handlers are answering.
    CallMemory,
    /// Memory for unread responses.
    ResponseMemory,
    /// Memory for batches that wait to be decompressed or compressed.
    BatchMemory,
    /// A disk that lets a partition take its waiting batches within a minute.
    DiskTime,
    /// Share sessions within `group.share.max.share.sessions`.
    ShareSessions,
    /// Room for another open or unverified transaction in one partition.
    Transactions,
    /// Room within a limit that no setting changes, such as that on the size of one request.
    FixedLimit,
}

/// How operators are told of a [`ExhaustedResource`].
pub struct ShortageDescription {
    /// The label in the metrics.
    pub label: &'static str,
    /// What follows "The node lacks".
    pub name: &'static str,
    /// What the operator can do, in whole sentences.
    pub remedy: &'static str,
}

impl ExhaustedResource {
    /// Every resource. Their counters exist from the start, so that an alert sees the first rise.
    pub const ALL: &[ExhaustedResource] = &[
        ExhaustedResource::Connections,
        ExhaustedResource::AddressConnections,
        ExhaustedResource::ConnectionRate,
        ExhaustedResource::Descriptors,
        ExhaustedResource::DiskSpace,
        ExhaustedResource::ControllerConnections,
        ExhaustedResource::ControllerMemory,
        ExhaustedResource::ControllerQueue,
        ExhaustedResource::ProducerMemory,
        ExhaustedResource::RefusedBatches,
        ExhaustedResource::CoordinatorMemory,
        ExhaustedResource::SessionMemory,
        ExhaustedResource::RequestMemory,
        ExhaustedResource::CallMemory,
        ExhaustedResource::ResponseMemory,
        ExhaustedResource::BatchMemory,
        ExhaustedResource::DiskTime,
        ExhaustedResource::ShareSessions,
        ExhaustedResource::Transactions,
        ExhaustedResource::FixedLimit,
    ];

    /// The name of the resource, and the remedy.
    pub fn description(self) -> ShortageDescription {
        match self {
            ExhaustedResource::Connections => ShortageDescription {
                label: "connections",
                name: "a free connection",
                remedy: "Raise max.connections, or limit the largest client with \
                         max.connections.per.ip.",
            },
            ExhaustedResource::AddressConnections => ShortageDescription {
                label: "address_connections",
                name: "a connection within max.connections.per.ip",
                remedy: "Check whether the client leaks connections, or give its address a higher \
                         limit in max.connections.per.ip.overrides.",
            },
            ExhaustedResource::ConnectionRate => ShortageDescription {
                label: "connection_rate",
                name: "room in the rate of new connections",
                remedy: "Make clients keep their connections, or raise \
                         max.connection.creation.rate or the address's quota \
                         connection_creation_rate.",
            },
            ExhaustedResource::Descriptors => ShortageDescription {
                label: "descriptors",
                name: "file descriptors",
                remedy: "Allow 3 for each partition and 1 for each connection: raise the limit of \
                         open files (ulimit -n).",
            },
            ExhaustedResource::DiskSpace => ShortageDescription {
                label: "disk_space",
                name: "disk space",
                remedy: "Enlarge the volume, lower the retention of large topics, or delete \
                         topics.",
            },
            ExhaustedResource::ControllerConnections => ShortageDescription {
                label: "controller_connections",
                name: "a free connection to its controller",
                remedy: "Point the client at a broker, or raise max.connections, \
                         max.connections.per.ip or the limit of open files.",
            },
            ExhaustedResource::ControllerMemory => ShortageDescription {
                label: "controller_memory",
                name: "memory at its controller's listener",
                remedy: "Point the client at a broker, or raise --memory.",
            },
            ExhaustedResource::ControllerQueue => ShortageDescription {
                label: "controller_queue",
                name: "room in its queue to the controller",
                remedy: "Send fewer administrative requests at a time, and check the controller's \
                         disk.",
            },
            ExhaustedResource::ProducerMemory => ShortageDescription {
                label: "producer_memory",
                name: "producer memory",
                remedy: "It forgets those that have been idle longest, and would append their \
                         retries twice. Make applications keep their producers, or raise \
                         --memory.",
            },
            ExhaustedResource::RefusedBatches => ShortageDescription {
                label: "refused_batches",
                name: "room to remember refused batches",
                remedy: "It forgets the oldest, which later batches could then overtake. Check for \
                         a full disk, for missing replicas, and for a client that keeps writing to \
                         the wrong broker or to unknown partitions.",
            },
            ExhaustedResource::CoordinatorMemory => ShortageDescription {
                label: "coordinator_memory",
                name: "coordinator memory",
                remedy: "Raise --memory, delete unused groups, or lower offsets.retention.minutes \
                         or transactional.id.expiration.ms.",
            },
            ExhaustedResource::SessionMemory => ShortageDescription {
                label: "session_memory",
                name: "session memory",
                remedy: "Raise --memory, or spread the consumers over more brokers.",
            },
            ExhaustedResource::RequestMemory => ShortageDescription {
                label: "request_memory",
                name: "memory to receive requests",
                remedy: "Check why the client sends slowly, make its requests smaller, or raise \
                         --memory.",
            },
            ExhaustedResource::CallMemory => ShortageDescription {
                label: "call_memory",
                name: "memory to work on requests",
                remedy: "Send fewer large requests at a time, or raise --memory.",
            },
            ExhaustedResource::BatchMemory => ShortageDescription {
                label: "batch_memory",
                name: "memory to queue batches that are slow to check",
                remedy: "Set the topic's compression.type to producer, or raise --memory.",
            },
            ExhaustedResource::ShareSessions => ShortageDescription {
                label: "share_sessions",
                name: "a free share session",
                remedy: "Raise group.share.max.share.sessions, or run fewer share consumers.",
            },
            ExhaustedResource::Transactions => ShortageDescription {
                label: "transactions",
                name: "room in a partition",
                remedy: "Check the transaction coordinators, and look for clients that leave \
                         thousands of transactions open.",
            },
            ExhaustedResource::FixedLimit => ShortageDescription {
                label: "fixed_limit",
                name: "room within a fixed limit",
                remedy: "Look at the client's error, and at the documentation's page on limits.",
            },
            ExhaustedResource::DiskTime => ShortageDescription {
                label: "disk_time",
                name: "a disk that takes batches within a minute",
                remedy: "Check whether the disk is slow or hangs.",
            },
            ExhaustedResource::ResponseMemory => ShortageDescription {
                label: "response_memory",
                name: "memory to keep unread responses",
                remedy: "Check why the client does not read its responses, or raise --memory.",
            },
        }
    }
}

/// Who has to act on a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// An ordinary client was refused, so the node is unhealthy.
    Broker,
    /// The refused client has used the resource up by itself, and others are served.
    Client,
}

impl Fault {
    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Fault::Broker => "broker",
            Fault::Client => "client",
        }
    }
}

/// One thread's refusals of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalMetrics {
    /// What was lacking.
    pub resource: ExhaustedResource,
    /// Who has to act.
    pub fault: Fault,
    /// The refusals since the start.
    pub count: u64,
    /// If there was a refusal recently: who was refused, and what to do.
    pub recent: Option<String>,
}

#[derive(Debug, Default)]
struct Entry {
    count: u64,
    message: String,
    /// When `message` was written.
    named_ms: Option<i64>,
    logged_ms: Option<i64>,
}

/// The refusals of one thread. Times are milliseconds of its steady clock.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<(ExhaustedResource, Fault), Entry>);

impl Refusals {
    /// Counts that `whom` was refused, and logs it unless a similar line is recent.
    pub fn note(
        &mut self,
        now_ms: i64,
        resource: ExhaustedResource,
        fault: Fault,
        whom: &dyn Display,
    ) {
        let entry = self.0.entry((resource, fault)).or_default();
        entry.count += 1;
        if entry.named_ms.is_some_and(|at| now_ms < at + NAME_INTERVAL_MS) {
            return;
        }
        entry.named_ms = Some(now_ms);
        entry.message = message(resource, fault, &whom.to_string());
        if entry.logged_ms.is_none_or(|at| now_ms >= at + LOG_INTERVAL_MS) {
            entry.logged_ms = Some(now_ms);
            tracing::warn!(
                resource = resource.description().label,
                total = entry.count,
                "{}",
                entry.message
            );
        }
    }

    /// One entry for each kind of refusal that has happened.
    pub fn metrics(&self, now_ms: i64) -> Vec<RefusalMetrics> {
        let metrics = self.0.iter().map(|(&(resource, fault), entry)| {
            let is_recent = entry.named_ms.is_some_and(|at| now_ms < at + RECENT_MS);
            let recent = is_recent.then(|| entry.message.clone());
            RefusalMetrics { resource, fault, count: entry.count, recent }
        });
        metrics.collect()
    }
}

fn message(resource: ExhaustedResource, fault: Fault, whom: &str) -> String {
    let ShortageDescription { name, remedy, .. } = resource.description();
    let whom: String = whom.chars().filter(|it| !it.is_control()).take(WHOM_CHARS_MAX).collect();
    match fault {
        _ if resource == ExhaustedResource::FixedLimit => {
            format!("The node has refused {whom}. It may lack {name}. {remedy}")
        }
        Fault::Broker => format!("The node lacks {name} for {whom}. {remedy}"),
        Fault::Client => {
            format!("The node lacks {name} for {whom}, but serves others. {remedy}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_shown_for_a_while_and_counted_for_good() {
        let mut refusals = Refusals::default();
        for now_ms in 0..=5000 {
            refusals.note(now_ms, ExhaustedResource::Connections, Fault::Broker, &now_ms);
        }
        assert!(refusals.metrics(6000)[0].recent.as_ref().unwrap().contains("for 5000. Raise"));
        let later = refusals.metrics(5000 + RECENT_MS).remove(0);
        assert_eq!(later.count, 5001);
        assert_eq!(later.recent, None);
    }

    #[test]
    fn a_clients_id_cannot_forge_or_flood_the_log() {
        let text =
            message(ExhaustedResource::CoordinatorMemory, Fault::Client, &"a\nERROR".repeat(5000));
        assert!(text.len() < 1000 && !text.contains('\n'), "{text}");
    }
}
