//! Reads the body of a request, within limits on its size and its time.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::body::{Bytes, Incoming};

/// The size in bytes of a body that every connection may hold at the same time.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// The longest time that a request's body may take to arrive.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// An extension of a request, which is called when the server no longer waits for the client.
#[derive(Clone)]
pub(crate) struct OnBody(pub Arc<dyn Fn() + Send + Sync>);

#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("The request is incomplete or larger than {kib_max} KiB.")]
    TooLarge { kib_max: usize },
    #[error("The request has not arrived in time.")]
    Late,
}

pub(crate) async fn read_body(
    request: Request<Incoming>,
    bytes_max: usize,
) -> Result<Bytes, BodyError> {
    let on_body = request.extensions().get::<OnBody>().cloned();
    let body = Limited::new(request.into_body(), bytes_max).collect();
    match tokio::time::timeout(BODY_TIMEOUT, body).await {
        Ok(Ok(body)) => {
            if let Some(OnBody(call)) = &on_body {
                call();
            }
            Ok(body.to_bytes())
        }
        Ok(Err(_)) => Err(BodyError::TooLarge { kib_max: bytes_max >> 10 }),
        Err(_) => Err(BodyError::Late),
    }
}
