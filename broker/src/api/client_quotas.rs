//! DescribeClientQuotas · key 48, AlterClientQuotas · key 49 · v0–1 (KIP-546)
//!
//! Quotas are not enforced, so setting a quota is refused and no entity ever has one. Listing and
//! removing quotas get the responses of a Kafka broker without quotas. If the cluster has quotas
//! from its Apache brokers, removing is refused too.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryData, EntryResult,
};
use ringlog_wire::api::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use super::{Outcome, Request, World};

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

type QuotaError = (ErrorCode, &'static str);

/// Answers a DescribeClientQuotas request.
pub fn describe(request: &Request<'_>) -> Outcome {
    request.answer(|body: DescribeClientQuotasRequest| match check_filter(&body.components) {
        Ok(()) => DescribeClientQuotasResponse { entries: Some(Vec::new()), ..Default::default() },
        Err((error_code, text)) => DescribeClientQuotasResponse {
            throttle_time_ms: 0,
            error_code,
            error_message: Some(text.into()),
            entries: None,
        },
    })
}

/// Answers an AlterClientQuotas request.
pub fn alter(world: &World, request: &Request<'_>) -> Outcome {
    let count = |body: &AlterClientQuotasRequest| body.entries.len();
    request.answer_bounded(count, |body| AlterClientQuotasResponse {
        throttle_time_ms: 0,
        entries: body.entries.into_iter().map(|entry| alter_entity(world, entry)).collect(),
    })
}

fn alter_entity(world: &World, EntryData { entity, ops }: EntryData) -> EntryResult {
    let refusal = match check_entity_types(entity.iter().map(|part| part.entity_type.as_str())) {
        Err((_, text)) => Some(text),
        Ok(()) if entity.is_empty() => Some("The entity is empty."),
        Ok(()) if world.image.security.has_quotas() => {
            Some("Change this cluster's quotas through an Apache broker.")
        }
        Ok(()) if ops.iter().all(|op| op.remove) => None,
        Ok(()) => Some("This broker does not enforce quotas, so none can be set."),
    };
    let error_code = refusal.map_or(ErrorCode::None, |_| ErrorCode::InvalidRequest);
    EntryResult { error_code, error_message: refusal.map(String::from), entity }
}

fn check_filter(components: &[ComponentData]) -> Result<(), QuotaError> {
    check_entity_types(components.iter().map(|component| component.entity_type.as_str()))?;
    components.iter().try_for_each(|component| match (component.match_type, &component.r#match) {
        (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None) => Ok(()),
        (MATCH_EXACT, None) => invalid("An exact match needs a name."),
        (MATCH_DEFAULT | MATCH_ANY, Some(_)) => invalid("Only an exact match takes a name."),
        _ => invalid("The match type must be 0, 1 or 2."),
    })
}

/// An entity is a user, a client id, both of these, or an IP address.
fn check_entity_types<'a>(types: impl Iterator<Item = &'a str>) -> Result<(), QuotaError> {
    let mut seen = Vec::new();
    for name in types {
        match name {
            "" => return invalid("An entity type is empty."),
            _ if seen.contains(&name) => return invalid("An entity type is named twice."),
            "user" | "client-id" | "ip" => seen.push(name),
            _ => {
                let text = "The entity type must be user, client-id or ip.";
                return Err((ErrorCode::UnsupportedVersion, text));
            }
        }
    }
    if seen.len() > 1 && seen.contains(&"ip") {
        return invalid("The entity type ip cannot be combined with another.");
    }
    Ok(())
}

fn invalid(text: &'static str) -> Result<(), QuotaError> {
    Err((ErrorCode::InvalidRequest, text))
}
