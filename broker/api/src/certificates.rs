//! Validates a change of this broker's TLS settings before the controller stores it (KIP-226). Only
//! the broker can do that, because the stores are its files.
//!
//! Invariant: no file is read for a client that may not alter the broker's settings.

use ringlog_config::tls::is_of_tls;
use ringlog_controller::decisions::alter::{ResourceChange, apply_changes};
use ringlog_metadata::image::RESOURCE_BROKER;

use crate::MetadataCache;
use crate::outcome::Check;

/// The check that the `accepted` resources of a request need, if they concern TLS. `replaces` says
/// that the request drops all settings that it does not name, as AlterConfigs does.
pub fn check<'a>(
    metadata: &MetadataCache,
    mut accepted: impl Iterator<Item = &'a ResourceChange>,
    replaces: bool,
) -> Option<Check> {
    let own = metadata.config.node_id.to_string();
    let change = accepted.find(|it| it.kind == RESOURCE_BROKER && it.name.as_ref() == Ok(&own))?;
    let now = metadata.image.configs_of(RESOURCE_BROKER, &own).cloned().unwrap_or_default();
    let kept = if replaces { Default::default() } else { (*now).clone() };
    let next = apply_changes(change, kept, &now).ok()?;
    let dropped = now.keys().filter(|name| !next.contains_key(*name));
    let mut names = change.changes.iter().map(|(name, ..)| name).chain(dropped);
    let tls = metadata.config.tls.clone();
    let is_needed = !tls.listeners().is_empty() && names.any(|name| is_of_tls(name));
    let asked = change.changes.iter().map(|(name, ..)| name).filter(|it| next.contains_key(*it));
    let named = asked.map(String::as_str).try_for_each(|name| tls.check_listener_of(name));
    is_needed.then(|| Box::new(move || named.and_then(|()| tls.validate(&next))) as Check)
}
