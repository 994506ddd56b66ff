//! Responses that list thousands of entries of the metadata. A helper thread builds them, so that
//! the shard's records do not wait. It reads the metadata as it was when the request was handled.

use ringlog_shard::buf::Slice;
use ringlog_wire::ErrorCode;
use ringlog_wire::message::Message;

use crate::request::{EncodedResponse, ResponseTarget};

/// A shard builds a response of up to this many bytes itself, which takes about a millisecond.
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
    /// The response's estimated size.
    pub(crate) response_bytes: usize,
    build: Box<dyn FnOnce() -> BuiltResponse + Send>,
}

impl ResponseJob {
    pub(crate) fn new<R: Message>(
        to: ResponseTarget,
        response_bytes: usize,
        build: impl FnOnce() -> R + Send + 'static,
    ) -> ResponseJob {
        let build = Box::new(move || {
            let EncodedResponse { bytes, errors, .. } = to.respond(&build());
            BuiltResponse { bytes, errors }
        });
        ResponseJob { response_bytes, build }
    }

    /// The approximate bytes of memory that [`ResponseJob::run`] needs.
    pub fn peak_bytes(&self) -> usize {
        BUILDING_FACTOR * self.response_bytes
    }

    /// Builds the response.
    pub fn run(self) -> BuiltResponse {
        (self.build)()
    }
}
