//! This crate's error type. Its variants differ in who has to fix the problem.

use std::io;

use ringlog_wire::{DecodeError, ErrorCode};
use rustix::io::Errno;

/// Why a run could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options do not make sense together: the user changes the command line.
    #[error("{0}")]
    Usage(String),
    /// A socket or a file failed: the user looks at the machine or the address.
    #[error("{what}: {source}")]
    Io {
        /// What was being done, with the address or the path.
        what: String,
        /// What the operating system said.
        source: io::Error,
    },
    /// A peer sent bytes that no broker should send: a bug in the broker (or here).
    #[error("unexpected bytes from the broker: {0}")]
    Protocol(String),
    /// What the text describes has failed with this error code of Kafka.
    #[error("{0}: {1}")]
    Refused(String, ErrorCode),
    /// The broker cannot do what the run needs, or did not answer in time.
    #[error("{0}")]
    Broker(String),
}

impl Error {
    /// An operating system error, with what was being done.
    pub fn io(what: impl Into<String>, source: io::Error) -> Error {
        Error::Io { what: what.into(), source }
    }

    /// An answer that could not be understood.
    pub fn protocol(what: impl Into<String>) -> Error {
        Error::Protocol(what.into())
    }

    /// Whether another attempt may succeed, perhaps on a new connection or at another broker.
    pub fn is_temporary(&self) -> bool {
        match self {
            Error::Io { source, .. } => Errno::from_io_error(source) != Some(Errno::MFILE),
            Error::Refused(_, code) => is_retriable(*code),
            Error::Usage(_) | Error::Protocol(_) | Error::Broker(_) => false,
        }
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Error {
        Error::Protocol(error.to_string())
    }
}

/// Whether the same request may succeed later, perhaps at another broker.
pub fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
    )
}
