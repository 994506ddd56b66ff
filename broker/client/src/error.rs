//! Why an operation has failed, sorted by what its caller can do about it.

use std::fmt;

use ringlog_wire::ErrorCode;
use serde::Serialize;

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// The advice at the end of a message about something that is not available.
const SEE_STATUS: &str = "; `ringlog cluster status` or the brokers' /health shows what is wrong";

/// The kinds of failure that a caller can tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// No broker answers, or a connection broke.
    CannotConnect,
    /// The broker has refused the credentials.
    LoginFailed,
    /// No ACL allows the operation.
    NotAuthorized,
    /// The topic, the partition or the group does not exist.
    NotFound,
    /// A name, a number or a setting is not valid.
    InvalidInput,
    /// The request is valid, but the state of the cluster does not allow it.
    Refused,
    /// A leader, a coordinator or the controller was not available in time.
    Unavailable,
    /// The user has not agreed to the change, so it was not made.
    NotConfirmed,
    /// Any other failure.
    Other,
}

/// A failure, with a message that says what to do where that is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The kind of the failure.
    pub kind: ErrorKind,
    /// The explanation. It may quote names that a stranger has chosen, so escape it for display.
    pub message: String,
    /// The broker's error code, if the failure is the broker's answer.
    #[serde(skip)]
    pub code: Option<ErrorCode>,
}

impl Error {
    /// An error without an error code.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into(), code: None }
    }

    /// An error of the kind [`ErrorKind::InvalidInput`].
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::InvalidInput, message)
    }

    /// An error of the kind [`ErrorKind::NotFound`].
    pub fn not_found(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::NotFound, message)
    }

    /// An error of the kind [`ErrorKind::Refused`].
    pub fn refused(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::Refused, message)
    }

    /// The error for a broker's error code and its optional explanation.
    pub fn of_code(code: ErrorCode, message: Option<&str>) -> Error {
        let kind = kind_of(code);
        let advice = match (code, kind) {
            (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend, _) => {
                "; start the stopped brokers, or lower the topic's min.insync.replicas"
            }
            (ErrorCode::MessageTooLarge, _) => "; raise the topic's max.message.bytes",
            (ErrorCode::CorruptMessage, _) => "; `ringlog log verify` finds damaged records",
            (ErrorCode::SecurityDisabled, _) => "; set authorizer.class.name on every node",
            (_, ErrorKind::NotAuthorized) => {
                "; log in as another user, or ask an administrator for an ACL"
            }
            (_, ErrorKind::Unavailable) => SEE_STATUS,
            _ => "",
        };
        Error { kind, message: refusal(code, message) + advice, code: Some(code) }
    }

    /// Puts `subject` and a colon before the message.
    #[must_use]
    pub fn about(self, subject: impl fmt::Display) -> Error {
        Error { message: format!("{subject}: {}", self.message), ..self }
    }

    /// The message without the advice to look at the cluster's status.
    pub fn reason(&self) -> &str {
        self.message.trim_end_matches(SEE_STATUS)
    }

    /// Whether the same request may succeed after a leader or a coordinator has moved.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, ErrorKind::CannotConnect | ErrorKind::Unavailable)
    }

    /// The error for a code with which a broker has answered an operation on a topic.
    pub(crate) fn of_topic(topic: &str, code: ErrorCode, message: Option<&str>) -> Error {
        let error = Error::of_code(code, message);
        match code {
            ErrorCode::UnknownTopicOrPartition => Error {
                message: format!(
                    "topic {topic} does not exist; `ringlog topic list` shows all topics"
                ),
                ..error
            },
            _ => error.about(format_args!("topic {topic}")),
        }
    }

    /// The error for a code with which a partition's leader has answered. A leader that does not
    /// know the partition may only lag behind the controller, so the caller should ask again.
    pub(crate) fn of_leader(code: ErrorCode, message: Option<&str>) -> Error {
        let error = Error::of_code(code, message);
        match code {
            ErrorCode::UnknownTopicOrPartition => Error { kind: ErrorKind::Unavailable, ..error },
            _ => error,
        }
    }

    /// The error for a response that lacks something that was asked for.
    pub(crate) fn incomplete() -> Error {
        Error::new(ErrorKind::Other, "the broker's response is incomplete")
    }
}

fn kind_of(code: ErrorCode) -> ErrorKind {
    use ErrorCode as Code;
    match code {
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed => ErrorKind::NotAuthorized,
        Code::UnknownTopicOrPartition
        | Code::UnknownTopicId
        | Code::GroupIdNotFound
        | Code::ResourceNotFound => ErrorKind::NotFound,
        Code::InvalidTopicException
        | Code::InvalidGroupId
        | Code::InvalidPartitions
        | Code::InvalidReplicationFactor
        | Code::InvalidConfig
        | Code::InvalidRequest
        | Code::InvalidRecord
        | Code::InvalidTimestamp => ErrorKind::InvalidInput,
        Code::LeaderNotAvailable
        | Code::NotLeaderOrFollower
        | Code::RequestTimedOut
        | Code::BrokerNotAvailable
        | Code::ReplicaNotAvailable
        | Code::NetworkException
        | Code::CoordinatorLoadInProgress
        | Code::CoordinatorNotAvailable
        | Code::NotCoordinator
        | Code::NotEnoughReplicas
        | Code::NotEnoughReplicasAfterAppend
        | Code::NotController
        | Code::KafkaStorageError
        | Code::FencedLeaderEpoch
        | Code::UnknownLeaderEpoch
        | Code::OffsetNotAvailable => ErrorKind::Unavailable,
        Code::CorruptMessage => ErrorKind::Other,
        _ => ErrorKind::Refused,
    }
}

impl From<String> for Error {
    fn from(message: String) -> Error {
        Error::new(ErrorKind::Other, message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Error {
        Error::new(ErrorKind::Other, message)
    }
}

/// Formats an error as the broker's message, if there is one, and the name of the error code.
fn refusal(code: ErrorCode, message: Option<&str>) -> String {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => format!("{message} ({})", code.name()),
        None => code.name().to_string(),
    }
}

/// Turns an error code of a response into a result.
///
/// # Errors
/// The code is not NONE.
pub fn check(code: ErrorCode, message: &Option<String>) -> Result<()> {
    if code.is_none() { Ok(()) } else { Err(Error::of_code(code, message.as_deref())) }
}

/// Like [`check`], for an operation on a topic.
pub(crate) fn check_topic(topic: &str, code: ErrorCode, message: &Option<String>) -> Result<()> {
    if code.is_none() { Ok(()) } else { Err(Error::of_topic(topic, code, message.as_deref())) }
}

/// The result in the response to a request that has named one thing.
pub(crate) fn only<T>(results: Vec<T>) -> Result<T> {
    results.into_iter().next().ok_or_else(Error::incomplete)
}
