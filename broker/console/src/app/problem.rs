//! Why a request to the console's API has failed. The page shows the message to the user.

use hyper::StatusCode;
use ringlog_client::{Error, ErrorKind};
use ringlog_metrics::audit::Outcome;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::body::BodyError;
use crate::response::{HttpResponse, JSON, build_response};

#[derive(Debug)]
pub(super) struct ConsoleError {
    status: StatusCode,
    /// Absent if the console itself has refused the request, to protect the broker.
    kind: Option<ErrorKind>,
    message: String,
}

impl ConsoleError {
    fn rejected(status: StatusCode, message: impl Into<String>) -> ConsoleError {
        ConsoleError { status, kind: None, message: message.into() }
    }

    pub fn other_site() -> ConsoleError {
        ConsoleError::rejected(
            StatusCode::FORBIDDEN,
            "Only the console's own pages may call this API.",
        )
    }

    pub fn busy() -> ConsoleError {
        ConsoleError::rejected(
            StatusCode::TOO_MANY_REQUESTS,
            "The console is busy. Try again soon.",
        )
    }

    pub fn needs_login() -> ConsoleError {
        Error::new(ErrorKind::LoginFailed, "Log in first.").into()
    }

    pub fn invalid(message: impl Into<String>) -> ConsoleError {
        Error::new(ErrorKind::InvalidInput, message.into()).into()
    }

    pub fn is(&self, kind: ErrorKind) -> bool {
        self.kind == Some(kind)
    }

    /// What has become of a change that has ended with this error.
    pub fn outcome(&self) -> Outcome {
        // After a lost connection or a timeout, the cluster may still have made the change.
        if self.status.is_server_error() {
            return Outcome::Unknown;
        }
        Outcome::RefusedByHttp(self.status.as_u16().into())
    }

    /// Whether the console itself has refused the request, to protect the broker.
    pub fn is_rejected(&self) -> bool {
        self.kind.is_none()
    }
}

impl From<Error> for ConsoleError {
    fn from(error: Error) -> ConsoleError {
        let (kind, message) = (error.kind, error.to_string());
        let status = match kind {
            ErrorKind::LoginFailed => StatusCode::UNAUTHORIZED,
            ErrorKind::NotAuthorized => StatusCode::FORBIDDEN,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::InvalidInput => StatusCode::BAD_REQUEST,
            ErrorKind::Refused | ErrorKind::NotConfirmed => StatusCode::CONFLICT,
            ErrorKind::CannotConnect | ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Other => StatusCode::BAD_GATEWAY,
        };
        ConsoleError { status, kind: Some(kind), message }
    }
}

impl From<BodyError> for ConsoleError {
    fn from(error: BodyError) -> ConsoleError {
        let message = error.to_string();
        match error {
            BodyError::TooLarge { .. } => {
                ConsoleError::rejected(StatusCode::PAYLOAD_TOO_LARGE, message)
            }
            BodyError::Late => ConsoleError::invalid(message),
        }
    }
}

impl From<ConsoleError> for HttpResponse {
    fn from(problem: ConsoleError) -> HttpResponse {
        build_response(problem.status, JSON, json!({ "message": problem.message }).to_string())
    }
}

/// Reads the JSON body of a request.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ConsoleError> {
    // The error's own text could quote a password.
    serde_json::from_slice(body).map_err(|error| {
        ConsoleError::invalid(format!(
            "The request has a wrong value near column {}.",
            error.column()
        ))
    })
}
