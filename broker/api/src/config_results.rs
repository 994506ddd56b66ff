//! The response of AlterConfigs and IncrementalAlterConfigs.

use ringlog_metadata::MetadataError;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::alter_configs::{AlterConfigsResourceResponse, AlterConfigsResponse};
use ringlog_wire::message::Message as _;

use super::{EncodedResponse, ResponseTarget};

/// A resource of a request: its type and its name, as the client gave them.
pub type Resource = (i8, String);

/// The reply that tells for each resource whether it was changed.
pub fn build_response(
    to: ResponseTarget,
    results: impl Iterator<Item = (Resource, Result<(), MetadataError>)>,
) -> EncodedResponse<Slice> {
    let responses = results.map(|((kind, name), result)| {
        let (error_code, error_message) = MetadataError::fields(result);
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: kind,
            resource_name: name,
        }
    });
    // The responses of the two APIs differ only in the version from which they are flexible.
    let response = AlterConfigsResponse { throttle_time_ms: 0, responses: responses.collect() };
    let flexible = to.api.is_flexible(to.version);
    let version = if flexible { 2 } else { 1 };
    let bytes = to.frame(|out| response.encode(version, out));
    EncodedResponse { errors: response.errors(), ..EncodedResponse::from(bytes) }
}
