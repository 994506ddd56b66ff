//! The audit lines about mirrors.

use std::collections::BTreeSet;

use ringlog_metadata::mirror::{self, MirrorChange};
use ringlog_metrics::audit::Change;
use ringlog_wire::DecodeError;
use ringlog_wire::mirror::{AlterMirrorRequest, AlterMirrorResponse};

use super::exchange::Exchange;

pub(super) fn alter(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let AlterMirrorRequest { name, change } = exchange.request()?;
    let Some(change) = MirrorChange::decode(&change) else { return Ok(()) };
    let chosen = |topics: &[String]| if topics.is_empty() { "*".into() } else { topics.join(",") };
    let name_of = |id: &str| {
        let topic = id.parse().ok().and_then(|id| exchange.before.topic(id));
        topic.map_or(id.to_string(), |topic| topic.name.to_string())
    };
    let (action, new) = match &change {
        MirrorChange::Create(options) => ("create-mirror", mirror::encode(options)),
        MirrorChange::Alter(options) => ("alter-mirror", mirror::encode(options)),
        MirrorChange::Pause => ("pause-mirror", String::new()),
        MirrorChange::Resume => ("resume-mirror", String::new()),
        MirrorChange::SkipLost(topics) => ("skip-lost-records", chosen(topics)),
        MirrorChange::Retry(topics) => ("retry-diverged-partitions", chosen(topics)),
        MirrorChange::ImportUsers(credentials) => {
            let names = BTreeSet::from_iter(credentials.iter().map(|it| it.name.as_str()));
            ("import-users", Vec::from_iter(names).join(","))
        }
        MirrorChange::Promote { topics, left_out } if left_out.is_empty() => {
            ("promote-mirror", chosen(topics))
        }
        MirrorChange::Promote { topics, left_out } => {
            ("promote-mirror", format!("{} without {}", chosen(topics), left_out.join(",")))
        }
        MirrorChange::Diverged { id, .. } => ("stop-diverged-partitions", name_of(id)),
        MirrorChange::ReserveSchemaIds(id) => ("reserve-schema-ids", id.to_string()),
        MirrorChange::Failover(topics) => ("fail-over-mirror", chosen(topics)),
        MirrorChange::Delete { with_topics: false } => ("delete-mirror", String::new()),
        MirrorChange::Delete { with_topics: true } => ("delete-mirror-and-topics", String::new()),
        MirrorChange::Follow { topic, .. } => ("follow-source-topic", topic.name.clone()),
        MirrorChange::Finish(id) => ("make-topic-writable", name_of(id)),
        MirrorChange::Check { .. } | MirrorChange::Checked(_) => return Ok(()),
        // These only note how far a change has come that has its own line.
        MirrorChange::Progress(_) | MirrorChange::Seal(_) => return Ok(()),
    };
    let old = match change {
        MirrorChange::Alter(_) | MirrorChange::Delete { .. } => {
            exchange.before.mirrors().get(&name).map(mirror::encode)
        }
        _ => None,
    };
    exchange.record(Change {
        action,
        resource: &format_args!("Mirror:{name}"),
        old: &old.unwrap_or_default(),
        new: &new,
        outcome: exchange.outcome::<AlterMirrorResponse>(),
    });
    Ok(())
}
