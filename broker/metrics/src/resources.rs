//! The one list of the resources that a node can run out of. A shortage makes requests
//! [wait](crate::waits), or has them [refused](crate::refusals).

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
    /// The one place for a request that is too large for the memory for requests or calls.
    OversizedRequest,
    /// Memory for records, which the disk frees by writing.
    RecordMemory,
    /// Memory for the records of a fetch.
    FetchMemory,
    /// Room behind the earlier batches of the same topic.
    TopicBacklog,
    /// A helper thread that decompresses or compresses a batch.
    CodecThread,
    /// Room for another segment while the partition's full segments are sealed.
    SegmentRoll,
    /// The partition's log, which is being opened or is changing its directory.
    OpenLog,
}

/// How operators are told of an [`ExhaustedResource`].
pub struct ShortageDescription {
    /// The label in the metrics.
    pub label: &'static str,
    /// What follows "The node lacks", or "Requests have waited for".
    pub name: &'static str,
    /// What the operator can do, in whole sentences.
    pub remedy: &'static str,
}

impl ExhaustedResource {
    /// The resources whose lack can cause a refusal. Their counters exist from the start, so that
    /// an alert sees the first rise.
    pub const REFUSING: &[ExhaustedResource] = &[
        Self::Connections,
        Self::AddressConnections,
        Self::ConnectionRate,
        Self::Descriptors,
        Self::DiskSpace,
        Self::ControllerConnections,
        Self::ControllerMemory,
        Self::ControllerQueue,
        Self::ProducerMemory,
        Self::RefusedBatches,
        Self::CoordinatorMemory,
        Self::SessionMemory,
        Self::RequestMemory,
        Self::CallMemory,
        Self::ResponseMemory,
        Self::BatchMemory,
        Self::DiskTime,
        Self::ShareSessions,
        Self::Transactions,
        Self::FixedLimit,
    ];

    /// The resources for which requests can wait.
    pub const AWAITED: [ExhaustedResource; 9] = [
        Self::RequestMemory,
        Self::OversizedRequest,
        Self::RecordMemory,
        Self::CallMemory,
        Self::FetchMemory,
        Self::TopicBacklog,
        Self::CodecThread,
        Self::SegmentRoll,
        Self::OpenLog,
    ];

    /// Whether a long wait means that the broker is unhealthy. A tenant can cause the other waits
    /// for itself, while everybody else is served.
    pub fn is_fault_of_broker(self) -> bool {
        matches!(self, Self::RequestMemory | Self::RecordMemory | Self::CallMemory | Self::OpenLog)
    }

    /// The name of the resource, and the remedy.
    pub fn description(self) -> ShortageDescription {
        match self {
            Self::Connections => ShortageDescription {
                label: "connections",
                name: "a free connection",
                remedy: "Raise max.connections, or limit the largest client with \
                         max.connections.per.ip.",
            },
            Self::AddressConnections => ShortageDescription {
                label: "address_connections",
                name: "a connection within max.connections.per.ip",
                remedy: "Check whether the client leaks connections, or give its address a higher \
                         limit in max.connections.per.ip.overrides.",
            },
            Self::ConnectionRate => ShortageDescription {
                label: "connection_rate",
                name: "room in the rate of new connections",
                remedy: "Make clients keep their connections, or raise \
                         max.connection.creation.rate or the address's quota \
                         connection_creation_rate.",
            },
            Self::Descriptors => ShortageDescription {
                label: "descriptors",
                name: "file descriptors",
                remedy: "Allow 3 for each partition and 1 for each connection: raise the limit of \
                         open files (ulimit -n).",
            },
            Self::DiskSpace => ShortageDescription {
                label: "disk_space",
                name: "disk space",
                remedy: "Enlarge the volume, lower the retention of large topics, or delete \
                         topics.",
            },
            Self::ControllerConnections => ShortageDescription {
                label: "controller_connections",
                name: "a free connection to its controller",
                remedy: "Point the client at a broker, or raise max.connections, \
                         max.connections.per.ip or the limit of open files.",
            },
            Self::ControllerMemory => ShortageDescription {
                label: "controller_memory",
                name: "memory at its controller's listener",
                remedy: "Point the client at a broker, or raise --memory.",
            },
            Self::ControllerQueue => ShortageDescription {
                label: "controller_queue",
                name: "room in its queue to the controller",
                remedy: "Send fewer administrative requests at a time, and check the controller's \
                         disk.",
            },
            Self::ProducerMemory => ShortageDescription {
                label: "producer_memory",
                name: "producer memory",
                remedy: "It forgets those that have been idle longest, and would append their \
                         retries twice. Make applications keep their producers, or raise \
                         --memory.",
            },
            Self::RefusedBatches => ShortageDescription {
                label: "refused_batches",
                name: "room to remember refused batches",
                remedy: "It forgets the oldest, which later batches could then overtake. Check for \
                         a full disk, for missing replicas, and for a client that keeps writing to \
                         the wrong broker or to unknown partitions.",
            },
            Self::CoordinatorMemory => ShortageDescription {
                label: "coordinator_memory",
                name: "coordinator memory",
                remedy: "Raise --memory, delete unused groups, or lower offsets.retention.minutes \
                         or transactional.id.expiration.ms.",
            },
            Self::SessionMemory => ShortageDescription {
                label: "session_memory",
                name: "session memory",
                remedy: "Raise --memory, or spread the consumers over more brokers.",
            },
            Self::RequestMemory => ShortageDescription {
                label: "request_memory",
                name: "memory to receive requests",
                remedy: "Raise --memory, or limit the senders of slow or large requests with \
                         max.connections.per.ip.",
            },
            Self::CallMemory => ShortageDescription {
                label: "call_memory",
                name: "memory to work on requests",
                remedy: "Check the replicas of the internal topics, send fewer large requests at a \
                         time, or raise --memory.",
            },
            Self::BatchMemory => ShortageDescription {
                label: "batch_memory",
                name: "memory to queue batches that are slow to check",
                remedy: "Set the topic's compression.type to producer, or raise --memory.",
            },
            Self::ShareSessions => ShortageDescription {
                label: "share_sessions",
                name: "a free share session",
                remedy: "Raise group.share.max.share.sessions, or run fewer share consumers.",
            },
            Self::Transactions => ShortageDescription {
                label: "transactions",
                name: "room in a partition",
                remedy: "Check the transaction coordinators, and look for clients that leave \
                         thousands of transactions open.",
            },
            Self::FixedLimit => ShortageDescription {
                label: "fixed_limit",
                name: "room within a fixed limit",
                remedy: "Look at the client's error, and at the documentation's page on limits.",
            },
            Self::DiskTime => ShortageDescription {
                label: "disk_time",
                name: "a disk that takes batches within a minute",
                remedy: "Check whether the disk is slow or hangs.",
            },
            Self::ResponseMemory => ShortageDescription {
                label: "response_memory",
                name: "memory to keep unread responses",
                remedy: "Check why the client does not read its responses, or raise --memory.",
            },
            Self::OversizedRequest => ShortageDescription {
                label: "oversized_request",
                name: "the end of another very large request",
                remedy: "Raise --memory, or run fewer shards.",
            },
            Self::RecordMemory => ShortageDescription {
                label: "record_memory",
                name: "memory that is full of unwritten records",
                remedy: "Check whether the disk is slow or hangs.",
            },
            Self::FetchMemory => ShortageDescription {
                label: "fetch_memory",
                name: "memory that is full of records for slow consumers",
                remedy: "Raise --memory.",
            },
            Self::TopicBacklog => ShortageDescription {
                label: "topic",
                name: "earlier batches of the same topic",
                remedy: "Look at what those batches wait for.",
            },
            Self::CodecThread => ShortageDescription {
                label: "check",
                name: "a thread that decompresses or compresses batches",
                remedy: "Set the topic's compression.type to producer, or lower its compression \
                         level.",
            },
            Self::SegmentRoll => ShortageDescription {
                label: "roll",
                name: "the disk to complete full segments",
                remedy: "Raise the topic's segment.bytes or segment.ms.",
            },
            Self::OpenLog => ShortageDescription {
                label: "log",
                name: "a log that is being opened or moved",
                remedy: "Check whether the disk is slow or hangs.",
            },
        }
    }
}
