//! Finds `throttle_time_ms` in an encoded response, so that a broker can set it and a client can
//! read it in one place for all APIs (KIP-219).

use std::time::Duration;

use crate::api::api_versions::ApiVersion;
use crate::api::produce::TopicProduceResponse;
use crate::api::{self, Api};
use crate::codec::Reader;
use crate::message::{FieldEncoding, Wire};
use crate::{frame, header};

/// The bytes of `throttle_time_ms` in `frame`, a big-endian `i32`. The frame is a response with its
/// size prefix, of an API in [`api::API_LIST`]. Returns `None` if this version lacks the field, or
/// if the frame is malformed.
pub fn field<'a>(api: &Api, version: i16, frame: &'a mut [u8]) -> Option<&'a mut [u8; 4]> {
    let (_, body) = header::parse_response(api, version, frame.get(frame::SIZE_BYTES..)?).ok()?;
    let at = frame.len() - body.len() + position(api, version, body)?;
    frame.get_mut(at..)?.first_chunk_mut()
}

/// The throttle time in the `body` of a response. It is zero for an API that only nodes use.
pub fn time(api: &Api, version: i16, body: &[u8]) -> Duration {
    // In Produce the field is the last but for the tags, and finding it means decoding all results.
    // Nearly always it is zero and there are no tags, which shows in the last bytes.
    let tail_bytes = size_of::<i32>() + usize::from(api.is_flexible(version));
    if api.key == api::produce::API.key && body.ends_with(&[0; 5][..tail_bytes]) {
        return Duration::ZERO;
    }
    let at = api::find(api.key).and_then(|api| position(api, version, body));
    let field = at.and_then(|at| body.get(at..)?.first_chunk());
    Duration::from_millis(field.map_or(0, |field| i32::from_be_bytes(*field).max(0) as u64))
}

/// The field's position in a response's body.
fn position(api: &Api, version: i16, body: &[u8]) -> Option<usize> {
    let form = FieldEncoding { version, flexible: api.is_flexible(version), nullable: false };
    let first_since = |first: i16| (version >= first).then_some(0);
    match *api {
        api::sasl_handshake::API
        | api::sasl_authenticate::API
        | api::write_txn_markers::API
        | api::describe_quorum::API
        | api::initialize_share_group_state::API
        | api::read_share_group_state::API
        | api::write_share_group_state::API
        | api::delete_share_group_state::API
        | api::read_share_group_state_summary::API => None,
        api::produce::API => after::<Vec<TopicProduceResponse>>(form, body, 0),
        api::api_versions::API if version == 0 => None,
        api::api_versions::API => after::<Vec<ApiVersion>>(form, body, size_of::<i16>()),
        api::offset_delete::API => Some(size_of::<i16>()),
        // The field is the last one here. A flexible version adds one byte for its empty tags.
        api::create_delegation_token::API
        | api::renew_delegation_token::API
        | api::expire_delegation_token::API
        | api::describe_delegation_token::API => {
            body.len().checked_sub(size_of::<i32>() + usize::from(form.flexible))
        }
        api::find_coordinator::API
        | api::heartbeat::API
        | api::leave_group::API
        | api::sync_group::API
        | api::describe_groups::API
        | api::list_groups::API => first_since(1),
        api::list_offsets::API | api::join_group::API => first_since(2),
        api::metadata::API | api::offset_commit::API | api::offset_fetch::API => first_since(3),
        _ => Some(0),
    }
}

/// The position after the value of type `T` that begins at `start`.
fn after<T: Wire>(form: FieldEncoding, body: &[u8], start: usize) -> Option<usize> {
    let mut input = Reader::new(body.get(start..)?);
    T::skip(form, &mut input).ok()?;
    Some(body.len() - input.remaining())
}
