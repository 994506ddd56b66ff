//! ApiVersions · key 18 · v0–4.  v3: flexible, features, the client's software name.  v4: features
//! with minimum 0.
//!
//! Any version is answered (rule 1 of `wire/PROTOCOL.md`); the answer's header is always v0
//! (rule 2). Features are the metadata log's (rule 6). Not done: v5's cluster and node check
//! (KIP-1242). Ringlog's nodes check each other with tagged fields.

use ringlog_metadata::image::FeatureRange;
use ringlog_metadata::{MetadataImage, features};
use ringlog_wire::api::Api;
use ringlog_wire::api::api_versions::{
    API, ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeature, SupportedFeature,
};
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, Request, frame_response};
use crate::controller::{ControllerCall, ControllerOutcome, Handled};

/// Answers an ApiVersions request. `served` are the APIs of the listener that received it.
pub fn handle(
    metadata: &MetadataCache,
    request: &Request<'_>,
    served: impl Iterator<Item = &'static Api>,
) -> HandlerOutcome {
    let node_id = metadata.config.node_id;
    let supported = features::supported();
    request.respond(|body| respond(&metadata.image, node_id, supported, request, body, served))
}

/// Like [`handle`], on the controller listener.
pub fn handle_on_controller(
    call: &ControllerCall<'_>,
    request: &Request<'_>,
    served: impl Iterator<Item = &'static Api>,
) -> Handled {
    let body = ApiVersionsRequest::decode(request.version, request.body)?;
    let node_id = call.node().quorum.config().me.id;
    let response =
        respond(call.node().image(), node_id, features::supported(), request, body, served);
    Ok(ControllerOutcome::Now(request.response_target().respond(&response).bytes))
}

fn respond(
    image: &MetadataImage,
    node_id: i32,
    supported: Vec<FeatureRange>,
    request: &Request<'_>,
    body: ApiVersionsRequest,
    served: impl Iterator<Item = &'static Api>,
) -> ApiVersionsResponse {
    let valid = request.version < 3
        || (is_software_name(&body.client_software_name)
            && is_software_name(&body.client_software_version));
    let refusal = |error_code| ApiVersionsResponse { error_code, ..Default::default() };
    if !valid {
        return refusal(ErrorCode::InvalidRequest);
    }
    let node_id = match body.expected_cluster_id.as_str() {
        "" => -1,
        id if id == &*image.cluster_id => node_id,
        _ => return refusal(ErrorCode::InconsistentClusterId),
    };
    ApiVersionsResponse {
        node_id,
        ..build_response(image, supported, request.version, served.map(range).collect())
    }
}

/// The whole answer to a version that is not served: version 0, the code, and this API's own range.
pub fn unsupported_version(correlation_id: i32) -> Vec<u8> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion,
        api_keys: vec![range(&API)],
        ..ApiVersionsResponse::default()
    };
    frame_response(&API, 0, correlation_id, |out| response.encode(0, out))
}

/// The versions of `api` that are advertised.
pub fn range(api: &Api) -> ApiVersion {
    ApiVersion { api_key: api.key, min_version: api.advertised_min, max_version: api.max }
}

fn build_response(
    image: &MetadataImage,
    mut supported: Vec<FeatureRange>,
    version: i16,
    api_keys: Vec<ApiVersion>,
) -> ApiVersionsResponse {
    supported.retain(|range| version >= 4 || range.min > 0);
    // kraft.version is stored in control records, not in FeatureLevelRecords.
    let quorum = image.quorum.kraft_version.filter(|level| *level > 0);
    let quorum = quorum.map(|level| (features::KRAFT_VERSION, level));
    let levels = image.features.iter().map(|(name, level)| (name.as_str(), *level));
    let finalized = levels.chain(quorum).map(|(name, level)| FinalizedFeature {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
    });
    ApiVersionsResponse {
        error_code: ErrorCode::None,
        api_keys,
        throttle_time_ms: 0,
        supported_features: supported
            .into_iter()
            .map(|range| SupportedFeature {
                name: range.name,
                min_version: range.min,
                max_version: range.max,
            })
            .collect(),
        finalized_features_epoch: image.applied.offset.max(0),
        finalized_features: finalized.collect(),
        ..ApiVersionsResponse::default()
    }
}

/// Kafka's pattern for the names of client software: letters and digits, with dots and hyphens
/// inside (rule 3 of `wire/PROTOCOL.md`).
fn is_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let inner = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    bytes.iter().all(inner) && ends(bytes.first()) && ends(bytes.last())
}

#[cfg(test)]
mod tests {
    use super::is_software_name;

    #[test]
    fn software_names_are_kafkas() {
        for (name, valid) in [
            ("apache-kafka-java", true),
            ("4.3.1", true),
            ("a", true),
            ("", false),
            ("-a", false),
            ("a-", false),
            ("a b", false),
            ("ä", false),
        ] {
            assert_eq!(is_software_name(name), valid, "{name:?}");
        }
    }
}
