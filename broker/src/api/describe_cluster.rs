//! DescribeCluster · key 60 · v0–2.  v1: brokers or controllers.  v2: fenced brokers.
//!
//! Brokers and controller are those that Metadata names. A broker does not speak for controllers,
//! as in Kafka. Fenced brokers are those that the metadata log still registers beside this node.

use ringlog_wire::api::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, ENDPOINTS_BROKERS,
    ENDPOINTS_CONTROLLERS,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, Request, World, operations};

/// Answers a DescribeCluster request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match DescribeClusterRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let response = match view.endpoint_type {
        ENDPOINTS_BROKERS => answer(world, &view),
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
    Outcome::Reply(request.reply_to().answer(&response))
}

fn refused(error_code: ErrorCode, text: String) -> DescribeClusterResponse {
    let error_message = Some(text);
    DescribeClusterResponse { error_code, error_message, ..DescribeClusterResponse::default() }
}

fn answer(world: &World, view: &DescribeClusterRequest) -> DescribeClusterResponse {
    let config = &world.config;
    let own = world.brokers().into_iter().map(|broker| DescribeClusterBroker {
        broker_id: broker.node_id,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
        is_fenced: false,
    });
    let others = world.image.brokers.values().filter(|broker| broker.id != config.node_id);
    let fenced = others.filter(|broker| view.include_fenced_brokers && broker.fenced);
    let fenced = fenced.filter_map(|broker| {
        let endpoint = broker.endpoints.first()?;
        Some(DescribeClusterBroker {
            broker_id: broker.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
            is_fenced: true,
        })
    });
    DescribeClusterResponse {
        cluster_id: world.image.cluster_id.to_string(),
        controller_id: world.controller_id(),
        brokers: own.chain(fenced).collect(),
        cluster_authorized_operations: match view.include_cluster_authorized_operations {
            true => operations::CLUSTER,
            false => operations::UNKNOWN,
        },
        ..DescribeClusterResponse::default()
    }
}
