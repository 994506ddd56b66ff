//! The audit lines about settings and quotas. Each setting gets a line of its own.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::{self, Display};

use ringlog_controller::decisions::alter::{AlterConfigOp, RESOURCE_BROKER_LOGGER};
use ringlog_metadata::describe::may_show;
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use ringlog_metadata::quota::QuotaEntity;
use ringlog_metrics::audit::{Change, Outcome};
use ringlog_wire::DecodeError;
use ringlog_wire::api::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData,
};
use ringlog_wire::api::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ringlog_wire::api::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::exchange::{Exchange, Outcomes};

/// A setting as `name=value`, with a secret value hidden. Without a value, it is displayed as
/// nothing.
pub(super) struct Setting<'a> {
    resource_type: i8,
    name: &'a str,
    /// `=`, or `+=` and `-=` for the items of a list.
    operator: &'static str,
    value: Option<&'a str>,
}

impl<'a> Setting<'a> {
    pub fn new(resource_type: i8, name: &'a str, value: Option<&'a str>) -> Setting<'a> {
        Setting { resource_type, name, operator: "=", value }
    }
}

impl Display for Setting<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setting { resource_type, name, operator, value } = *self;
        match value {
            None => Ok(()),
            Some(value) if may_show(resource_type, name) => write!(out, "{name}{operator}{value}"),
            Some(_) => write!(out, "{name}{operator}[hidden]"),
        }
    }
}

/// The owner of settings, as in `Topic:orders`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ConfigResource<'a>(i8, &'a str);

impl<'a> ConfigResource<'a> {
    /// The name under which the metadata has the settings. `01` and `+1` also name broker 1.
    fn stored_name(self) -> Cow<'a, str> {
        match (self.0, self.1.parse::<i32>()) {
            (RESOURCE_BROKER, Ok(id)) => id.to_string().into(),
            _ => self.1.into(),
        }
    }
}

impl Display for ConfigResource<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, &*self.stored_name()) {
            (RESOURCE_TOPIC, name) => write!(out, "Topic:{name}"),
            (RESOURCE_GROUP, name) => write!(out, "Group:{name}"),
            (RESOURCE_BROKER, "") => out.write_str("Broker:<default>"),
            (RESOURCE_BROKER, id) => write!(out, "Broker:{id}"),
            (resource_type, name) => write!(out, "Type{resource_type}:{name}"),
        }
    }
}

/// Writes the line for one setting of `resource`.
fn record(
    exchange: &Exchange<'_>,
    resource: ConfigResource<'_>,
    new: Setting<'_>,
    outcome: Outcome,
) {
    let ConfigResource(resource_type, _) = resource;
    let settings = exchange.before.configs_of(resource_type, &resource.stored_name());
    let old = settings.and_then(|settings| settings.get(new.name)).map(String::as_str);
    exchange.record(Change {
        action: "change-setting",
        resource: &resource,
        old: &Setting::new(resource_type, new.name, old),
        new: &new,
        outcome,
    });
}

pub(super) fn replace(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: AlterConfigsRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    let results = exchange.response::<AlterConfigsResponse>().unwrap_or_default().responses;
    let mut outcomes = Outcomes::new(results.iter().map(|result| {
        (ConfigResource(result.resource_type, &result.resource_name), result.error_code)
    }));
    for asked in &request.resources {
        let resource_type = asked.resource_type;
        let resource = ConfigResource(resource_type, &asked.resource_name);
        let outcome = outcomes.next(&resource);
        for config in &asked.configs {
            let new = Setting::new(resource_type, &config.name, config.value.as_deref());
            record(exchange, resource, new, outcome);
        }
        // This API also deletes every setting that the request leaves out.
        let named = BTreeSet::from_iter(asked.configs.iter().map(|config| &config.name));
        let before = exchange.before.configs_of(resource_type, &resource.stored_name());
        for name in before.into_iter().flat_map(|settings| settings.keys()) {
            if !named.contains(name) {
                record(exchange, resource, Setting::new(resource_type, name, None), outcome);
            }
        }
    }
    Ok(())
}

pub(super) fn change(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: IncrementalAlterConfigsRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    let response = exchange.response::<IncrementalAlterConfigsResponse>().unwrap_or_default();
    let mut outcomes = Outcomes::new(response.responses.iter().map(|result| {
        (ConfigResource(result.resource_type, &result.resource_name), result.error_code)
    }));
    for asked in &request.resources {
        if asked.resource_type == RESOURCE_BROKER_LOGGER {
            continue;
        }
        let resource = ConfigResource(asked.resource_type, &asked.resource_name);
        let outcome = outcomes.next(&resource);
        for config in &asked.configs {
            let set = Setting::new(asked.resource_type, &config.name, config.value.as_deref());
            let new = match AlterConfigOp::from_code(config.config_operation) {
                AlterConfigOp::Set | AlterConfigOp::Unknown(_) => set,
                AlterConfigOp::Delete => Setting { value: None, ..set },
                AlterConfigOp::Append => Setting { operator: "+=", ..set },
                AlterConfigOp::Subtract => Setting { operator: "-=", ..set },
            };
            record(exchange, resource, new, outcome);
        }
    }
    Ok(())
}

fn quota_entity(parts: &[EntityData]) -> QuotaEntity {
    QuotaEntity::new(parts.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref())))
}

pub(super) fn change_quotas(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: AlterClientQuotasRequest = exchange.request()?;
    if request.validate_only {
        return Ok(());
    }
    let results = exchange.response::<AlterClientQuotasResponse>().unwrap_or_default().entries;
    let mut outcomes = Outcomes::new(
        results.iter().map(|result| (quota_entity(&result.entity), result.error_code)),
    );
    for entry in &request.entries {
        let entity = quota_entity(&entry.entity);
        let outcome = outcomes.next(&entity);
        for operation in &entry.ops {
            let name = &operation.key;
            let old = exchange.before.quotas.value(&entity, name);
            let new = (!operation.remove).then_some(operation.value);
            let text = |value: Option<f64>| value.map(|value| format!("{name}={value}"));
            exchange.record(Change {
                action: "change-quota",
                resource: &format_args!("Quota:{entity}"),
                old: &text(old).unwrap_or_default(),
                new: &text(new).unwrap_or_default(),
                outcome,
            });
        }
    }
    Ok(())
}
