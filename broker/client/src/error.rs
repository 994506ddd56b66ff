//! Why an operation has failed, sorted by what its caller can do about it.

use std::fmt;

use ringlog_wire::ErrorCode;
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// What the user of a command can do about a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Nothing listens at any of the addresses.
    StartBroker,
    /// The TLS handshake has failed.
    CheckTls,
    /// Something listens, but does not answer as a broker does.
    CheckPort,
    /// A broker has accepted the connection, but does not answer.
    CheckBroker,
    /// A part of the cluster is not available.
    SeeStatus,
    /// This text.
    Other(&'static str),
}

impl Advice {
    /// The advice in words. `config_option` names the file with the TLS and the login.
    pub fn text(self, config_option: &str) -> String {
        match self {
            Advice::StartBroker => {
                "start one with `ringlog`, or give its address with --bootstrap-server".into()
            }
            Advice::CheckTls => format!(
                "check that the listener has TLS, that the trust store in {config_option} covers \
                 its certificate, and that the certificate names this host"
            ),
            Advice::CheckPort => format!(
                "check that this is a Kafka broker's port. If it has TLS, give {config_option}"
            ),
            Advice::CheckBroker => format!(
                "check its log, and that its controllers are running. If it needs a login, give \
                 {config_option}"
            ),
            Advice::SeeStatus => {
                "`ringlog cluster status` or the brokers' /health shows what is wrong".into()
            }
            Advice::Other(text) => text.into(),
        }
    }
}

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

/// A failure. It is printed with its advice, in the words for the user of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The kind of the failure.
    pub kind: ErrorKind,
    /// The explanation. It may quote names that a stranger has chosen, so escape it for display.
    pub reason: String,
    /// What to do, where that is known.
    pub advice: Option<Advice>,
    /// The broker's error code, if the failure is the broker's answer.
    pub code: Option<ErrorCode>,
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice {
            Some(advice) => write!(out, "{}; {}", self.reason, advice.text("--command-config")),
            None => out.write_str(&self.reason),
        }
    }
}

impl std::error::Error for Error {}

impl Serialize for Error {
    fn serialize<S: Serializer>(&self, out: S) -> std::result::Result<S::Ok, S::Error> {
        let mut fields = out.serialize_struct("Error", 2)?;
        fields.serialize_field("kind", &self.kind)?;
        fields.serialize_field("message", &self.to_string())?;
        fields.end()
    }
}

impl Error {
    /// An error without advice and without an error code.
    pub fn new(kind: ErrorKind, reason: impl Into<String>) -> Error {
        Error { kind, reason: reason.into(), advice: None, code: None }
    }

    /// Sets the advice.
    #[must_use]
    pub fn with_advice(self, advice: Advice) -> Error {
        Error { advice: Some(advice), ..self }
    }

    /// An error of the same kind with this text, which replaces the reason and the advice.
    #[must_use]
    pub fn reworded(self, reason: String) -> Error {
        Error { reason, advice: None, ..self }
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
                Some("start the stopped brokers, or lower the topic's min.insync.replicas")
            }
            (ErrorCode::MessageTooLarge, _) => Some("raise the topic's max.message.bytes"),
            (ErrorCode::CorruptMessage, _) => Some("`ringlog log verify` finds damaged records"),
            (ErrorCode::SecurityDisabled, _) => Some("set authorizer.class.name on every node"),
            (_, ErrorKind::NotAuthorized) => {
                Some("log in as another user, or ask an administrator for an ACL")
            }
            _ => None,
        };
        let general = (kind == ErrorKind::Unavailable).then_some(Advice::SeeStatus);
        let advice = advice.map(Advice::Other).or(general);
        Error { kind, reason: refusal(code, message), advice, code: Some(code) }
    }

    /// Puts `subject` and a colon before the reason.
    #[must_use]
    pub fn about(self, subject: impl fmt::Display) -> Error {
        Error { reason: format!("{subject}: {}", self.reason), ..self }
    }

    /// Whether the same request may succeed after a leader or a coordinator has moved.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, ErrorKind::CannotConnect | ErrorKind::Unavailable)
    }

    /// The error for a code with which a broker has answered an operation on a topic.
    pub(crate) fn of_topic(topic: &str, code: ErrorCode, message: Option<&str>) -> Error {
        let error = Error::of_code(code, message);
        match code {
            ErrorCode::UnknownTopicOrPartition => error
                .reworded(format!("topic {topic} does not exist"))
                .with_advice(Advice::Other("`ringlog topic list` shows all topics")),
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
