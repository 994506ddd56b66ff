//! DescribeCluster · key 60 · v0–2.  v1: brokers or controllers.  v2: fenced brokers.
//!
//! The brokers and the controller id are the same as in Metadata. As in Kafka, a broker refuses to
//! describe the controllers' endpoints. Ringlog's commands also ask for the HTTP port, to find the
//! schema registry.

use ringlog_wire::api::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, ENDPOINTS_BROKERS,
    ENDPOINTS_CONTROLLERS,
};
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::api::metadata::OPERATIONS_UNKNOWN;
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, Request};

/// Answers a DescribeCluster request.
pub fn handle(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: DescribeClusterRequest,
) -> HandlerOutcome {
    let response = match body.endpoint_type {
        ENDPOINTS_BROKERS => build_response(metadata, &body, request),
        ENDPOINTS_CONTROLLERS => refused(
            ErrorCode::MismatchedEndpointType,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of \
             type CONTROLLER"
                .into(),
        ),
        other => {
            let text = format!("Unsupported endpoint type {other}");
            refused(ErrorCode::UnsupportedEndpointType, text)
        }
    };
    HandlerOutcome::Respond(request.response_target().respond(&response))
}

fn refused(error_code: ErrorCode, text: String) -> DescribeClusterResponse {
    let error_message = Some(text);
    DescribeClusterResponse { error_code, error_message, ..DescribeClusterResponse::default() }
}

fn build_response(
    metadata: &MetadataCache,
    view: &DescribeClusterRequest,
    request: &Request<'_>,
) -> DescribeClusterResponse {
    let listener = request.listener;
    let brokers = metadata.image.brokers.values();
    let brokers = brokers.filter(|broker| view.include_fenced_brokers || !broker.fenced);
    let brokers = brokers.filter_map(|broker| {
        let NodeEndpoint { node_id, host, port, rack } = metadata.endpoint_of(broker, listener)?;
        Some(DescribeClusterBroker {
            broker_id: node_id,
            host,
            port,
            rack,
            is_fenced: broker.fenced,
        })
    });
    let http = metadata.config.http_listen.filter(|_| view.include_http);
    DescribeClusterResponse {
        http_address: http.map(|it| it.address.to_string()).unwrap_or_default(),
        http_has_tls: http.is_some_and(|it| it.has_tls),
        cluster_id: metadata.image.cluster_id.to_string(),
        controller_id: metadata.controller_id(listener),
        brokers: brokers.collect(),
        cluster_authorized_operations: if view.include_cluster_authorized_operations {
            metadata.policy().guard(request).cluster_operations()
        } else {
            OPERATIONS_UNKNOWN
        },
        ..DescribeClusterResponse::default()
    }
}
