//! UpdateFeatures · key 57 · v0–2.  v1: validate-only mode and upgrade types.  v2: only a top-level
//! error.
//!
//! The controller decides ([`ringlog_machines::metadata`]). The response is sent once every shard
//! has applied the new levels, so the next ApiVersions response shows them.

use ringlog_machines::controller::Reply;
use ringlog_machines::controller::request::ControllerRequest;
use ringlog_wire::api::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::outcome::error_of;
use super::{Outcome, Request};

/// The most features in one request. Fewer than 10 features exist.
const FEATURES_MAX: usize = 1000;

/// Passes an UpdateFeatures request to the controller.
pub fn handle(request: &Request<'_>) -> Outcome {
    let view = match UpdateFeaturesRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    if view.feature_updates.len() > FEATURES_MAX {
        return Outcome::Close(format!("UpdateFeatures names more than {FEATURES_MAX} features"));
    }
    let subrequest = ControllerRequest::UpdateFeatures(request.version, view);
    request.call_controller(subrequest, request.body.len(), |_, answer| match answer {
        Ok(Reply::UpdateFeatures(response)) => response,
        other => UpdateFeaturesResponse { error_code: error_of(other), ..Default::default() },
    })
}
