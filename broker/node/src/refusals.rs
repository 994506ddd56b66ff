//! The one place that counts and logs what the node refuses for lack of a resource.

/// A resource that can run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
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
}

/// Who has to act on a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// An ordinary client was refused, so the node is unhealthy.
    Broker,
    /// The refused client has used the resource up by itself, and others are served.
    Client,
}
