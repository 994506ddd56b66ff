//! AlterClientQuotas (KIP-546), and the quota on partitions that are created or deleted (KIP-599).
//!
//! Invariants: the valid entries of a request are written as one batch, and a refused entry changes
//! nothing. The use of a mutation quota is not in the log, so a new controller begins with full
//! buckets.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::quota::{ClientQuotas, QuotaEntity, QuotaType, ThrottleTime};
use ringlog_metadata::{InvalidSetting, MetadataError};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryData, EntryResult,
};
use ringlog_wire::records::MetadataRecord;

use super::create;
use super::machine::{Batches, Controller};

impl Controller {
    /// Sets and removes client quotas.
    pub fn alter_client_quotas(
        &mut self,
        now_ms: i64,
        request: &AlterClientQuotasRequest,
        out: &mut Batches,
    ) -> AlterClientQuotasResponse {
        let entities: Vec<QuotaEntity> = request.entries.iter().map(entity_of).collect();
        let mut times = BTreeMap::<&QuotaEntity, usize>::new();
        for entity in &entities {
            *times.entry(entity).or_default() += 1;
        }
        let mut records = Vec::new();
        let mut results = Vec::new();
        for (entry, entity) in request.entries.iter().zip(&entities) {
            let changes = match times.remove(entity) {
                None => continue,
                Some(1) => changes(&self.image().quotas, entity, entry),
                Some(_) => {
                    Err(InvalidSetting("The request names this entity more than once.".into()))
                }
            };
            let changes =
                changes.map_err(|error| MetadataError::new(ErrorCode::InvalidRequest, error));
            results.push((entry, changes.map(|changes| records.extend(changes))));
        }
        let must_write = !request.validate_only && !records.is_empty();
        if must_write && self.append_atomic(now_ms, records, out).is_err() {
            for (_, result) in &mut results {
                *result = Err(create::too_large());
            }
        }
        let result = |(entry, result): (&EntryData, Result<(), MetadataError>)| {
            let (error_code, error_message) = MetadataError::fields(result);
            EntryResult { error_code, error_message, entity: entry.entity.clone() }
        };
        let entries = results.into_iter().map(result).collect();
        AlterClientQuotasResponse { throttle_time_ms: 0, entries }
    }

    /// Runs a `decision` that creates or deletes partitions, under the mutation quota of a user
    /// and client id. Returns its result and the response's throttle time in milliseconds.
    ///
    /// A client that `understands_refusal` gets THROTTLING_QUOTA_EXCEEDED for each topic while it
    /// is over its quota. Any other client is served, and then throttled.
    pub fn with_mutation_quota<R>(
        &mut self,
        now_ms: i64,
        user: &str,
        client_id: &str,
        understands_refusal: bool,
        decision: impl FnOnce(&mut Controller) -> R,
    ) -> (R, i32) {
        let limit = self.image().quotas.of_client(QuotaType::Mutations, user, client_id);
        let bucket = limit.map(|limit| self.mutations.begin(now_ms, limit, understands_refusal));
        let result = decision(self);
        let has_refused = self.mutations.end();
        let bucket = bucket.filter(|_| has_refused || !understands_refusal);
        let throttle =
            bucket.and_then(|it| ThrottleTime::of(QuotaType::Mutations, it.wait_ms(now_ms)));
        (result, throttle.map_or(0, |throttle| throttle.ms))
    }
}

fn entity_of(entry: &EntryData) -> QuotaEntity {
    QuotaEntity::new(entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref())))
}

/// The records for one entry. A value that is already set needs none, and neither does the removal
/// of a quota that is not set.
fn changes(
    quotas: &ClientQuotas,
    entity: &QuotaEntity,
    entry: &EntryData,
) -> Result<Vec<MetadataRecord>, InvalidSetting> {
    entity.check()?;
    let mut seen = BTreeSet::new();
    let mut records = Vec::new();
    for op in &entry.ops {
        if !seen.insert(&op.key) {
            return Err(InvalidSetting(format!(
                "The request names the quota {} more than once.",
                op.key
            )));
        }
        let value = (!op.remove).then_some(op.value);
        if let Some(value) = value {
            // A quota that an Apache controller has set for a host name can still be removed.
            if let Some(name) = entity.host_name() {
                return Err(InvalidSetting(format!(
                    "{name} is not an IP address. Host names are not supported."
                )));
            }
            QuotaType::check(entity, &op.key, value)?;
        }
        if quotas.value(entity, &op.key) != value {
            records.push(ClientQuotas::record(entity, &op.key, value).into());
        }
    }
    Ok(records)
}
