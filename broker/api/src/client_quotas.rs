//! DescribeClientQuotas · key 48, AlterClientQuotas · key 49 · v0–1 (KIP-546)
//!
//! A broker describes quotas from its own metadata, and forwards changes to the controller.

use ringlog_metadata::quota::{CLIENT_ID, ClientQuotas, IP, QuotaEntity, USER};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
    EntryData, MATCH_ANY, MATCH_DEFAULT, MATCH_EXACT, ValueData,
};

use super::{HandlerOutcome, MetadataCache, Request};

type QuotaError = (ErrorCode, &'static str);

/// Answers a DescribeClientQuotas request.
pub fn describe(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    request.respond(|filter| matching(&metadata.image.quotas, &filter))
}

fn matching(
    quotas: &ClientQuotas,
    filter: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err((code, text)) = check_filter(&filter.components) {
        return refusal(code, text);
    }
    let candidates = match filter.components.iter().find(|part| part.match_type != MATCH_ANY) {
        Some(named) => quotas.entities_with(&named.entity_type, named.r#match.as_deref()),
        None => quotas.entities().collect(),
    };
    let found = candidates.into_iter().filter(|(entity, _)| is_match(entity, filter));
    let entries = found.map(|(entity, values)| {
        let entity = entity.parts().map(|(kind, name)| EntityData {
            entity_type: kind.into(),
            entity_name: name.map(String::from),
        });
        let values = values.iter().map(|(key, &value)| ValueData { key: key.into(), value });
        EntryData { entity: entity.collect(), values: values.collect() }
    });
    DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() }
}

fn refusal(error_code: ErrorCode, text: &str) -> DescribeClientQuotasResponse {
    let error_message = Some(text.into());
    DescribeClientQuotasResponse { throttle_time_ms: 0, error_code, error_message, entries: None }
}

fn is_match(entity: &QuotaEntity, filter: &DescribeClientQuotasRequest) -> bool {
    let has = |wanted: &ComponentData| {
        let name = entity.name_of(&wanted.entity_type);
        name.is_some_and(|it| wanted.match_type == MATCH_ANY || it == wanted.r#match.as_deref())
    };
    let has_further_types = entity.parts().len() > filter.components.len();
    filter.components.iter().all(has) && !(filter.strict && has_further_types)
}

fn check_filter(components: &[ComponentData]) -> Result<(), QuotaError> {
    let invalid = |text| Err((ErrorCode::InvalidRequest, text));
    let mut seen = Vec::new();
    for component in components {
        match component.entity_type.as_str() {
            "" => return invalid("An entity type is empty."),
            kind if seen.contains(&kind) => return invalid("An entity type is named twice."),
            kind @ (USER | CLIENT_ID | IP) => seen.push(kind),
            _ => {
                let text = "The entity type must be user, client-id or ip.";
                return Err((ErrorCode::UnsupportedVersion, text));
            }
        }
        match (component.match_type, &component.r#match) {
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None) => {}
            (MATCH_EXACT, None) => return invalid("An exact match needs a name."),
            (MATCH_DEFAULT | MATCH_ANY, _) => return invalid("Only an exact match takes a name."),
            _ => return invalid("The match type must be 0, 1 or 2."),
        }
    }
    if seen.len() > 1 && seen.contains(&IP) {
        return invalid("The entity type ip cannot be combined with another.");
    }
    Ok(())
}
