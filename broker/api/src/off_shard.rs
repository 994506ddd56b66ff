//! A helper thread builds the responses that take long, so that the shard's records do not wait.
//!
//! One kind lists thousands of entries of the metadata, as it was when the request was handled. The
//! other kind passes on the controller's results for thousands of changes.

use ringlog_shard::buf::Slice;
use ringlog_wire::ErrorCode;

use crate::request::EncodedResponse;

/// A shard builds a response of up to this many bytes itself, which takes a few milliseconds.
pub(crate) const ON_SHARD_BYTES_MAX: usize = 64 << 10;
/// While a response is built, it takes about so many times the memory of its encoded form.
const BUILDING_FACTOR: usize = 4;

/// An [`EncodedResponse`] without records, which can therefore pass between threads.
#[derive(Debug)]
pub struct BuiltResponse {
    bytes: Vec<u8>,
    errors: Vec<ErrorCode>,
}

impl From<BuiltResponse> for EncodedResponse<Slice> {
    fn from(BuiltResponse { bytes, errors }: BuiltResponse) -> EncodedResponse<Slice> {
        EncodedResponse { errors, ..EncodedResponse::from(bytes) }
    }
}

/// Builds a response on any thread.
pub struct ResponseJob {
    /// The response's estimated size. For a forwarded request, it includes the request.
    pub(crate) response_bytes: usize,
    /// Whether the job writes audit lines, so that it has to run even if its client has left.
    pub is_audited: bool,
    build: Box<dyn FnOnce() -> EncodedResponse<Slice> + Send>,
}

impl ResponseJob {
    pub(crate) fn new(
        response_bytes: usize,
        build: impl FnOnce() -> EncodedResponse<Slice> + Send + 'static,
    ) -> ResponseJob {
        ResponseJob { response_bytes, is_audited: false, build: Box::new(build) }
    }

    /// Adds a last step, which gets the response so far.
    pub(crate) fn then(
        self,
        step: impl FnOnce(EncodedResponse<Slice>) -> EncodedResponse<Slice> + Send + 'static,
    ) -> ResponseJob {
        let build = self.build;
        ResponseJob { build: Box::new(|| step(build())), ..self }
    }

    /// The approximate bytes of memory that [`ResponseJob::run`] needs.
    pub fn peak_bytes(&self) -> usize {
        BUILDING_FACTOR * self.response_bytes
    }

    /// Builds the response.
    pub fn run(self) -> BuiltResponse {
        let EncodedResponse { bytes, errors, .. } = (self.build)();
        BuiltResponse { bytes, errors }
    }
}
