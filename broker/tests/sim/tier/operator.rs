//! An operator who creates and deletes tiered topics, deletes records, and switches tiering on, off
//! and to a pause.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_shard::sim;
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};

use super::{Control, Tiered};
use crate::clients::{Client, Failure, Outcome, STABLE_TOPIC, TOPICS, admin};
use crate::history::History;
use crate::node::PORT;

const ENABLE: &str = "remote.storage.enable";
/// The value of a local limit that stands for the total limit.
const AS_TOTAL: i64 = -2;

type Changes = Vec<(&'static str, String)>;

/// What all topics of one seed have in common.
pub struct Settings {
    retention_ms: i64,
    retention_bytes: i64,
    /// Whether tiering is ever off or paused.
    is_switched: bool,
}

impl Settings {
    pub fn draw(history: &mut History) -> Settings {
        let mut random = sim::random();
        let (retention_ms, retention_bytes) = match random.range(0..100) {
            0..15 => (random.pick(&[4000, 12_000]), -1),
            15..35 => (-1, random.pick(&[2000, 6000])),
            _ => (-1, -1),
        };
        history.retention = retention_ms.try_into().ok().map(Duration::from_millis);
        history.tiering.retention_bytes = retention_bytes.try_into().ok();
        Settings { retention_ms, retention_bytes, is_switched: random.percent(35) }
    }
}

/// The settings that switch tiering on, with these local limits.
fn tiered(local_ms: i64, local_bytes: i64, is_paused: bool) -> Changes {
    vec![
        (ENABLE, "true".into()),
        ("local.retention.ms", local_ms.to_string()),
        ("local.retention.bytes", local_bytes.to_string()),
        ("remote.log.copy.disable", is_paused.to_string()),
    ]
}

fn uploading() -> Changes {
    let limits =
        [(1, AS_TOTAL), (1500, AS_TOTAL), (AS_TOTAL, 1), (AS_TOTAL, 1500), (3900, AS_TOTAL)];
    let (local_ms, local_bytes) = sim::random().pick(&limits);
    tiered(local_ms, local_bytes, false)
}

/// Segments roll by time, and with a jitter the replicas roll at different offsets.
pub fn of_new_topic(cluster: &Tiered) -> Changes {
    let settings = &cluster.settings;
    let mut random = sim::random();
    let mut all = vec![
        ("retention.ms", settings.retention_ms.to_string()),
        ("retention.bytes", settings.retention_bytes.to_string()),
        ("segment.ms", random.pick(&[1, 500, 500, 2000]).to_string()),
        ("segment.jitter.ms", random.pick(&[0, 2000]).to_string()),
    ];
    if settings.is_switched && random.percent(40) {
        cluster.may_expire_locally.set(true);
    } else {
        all.extend(uploading());
    }
    all
}

pub async fn act(cluster: &Tiered, client: &mut Client) -> Outcome {
    admin::create_missing(client).await?;
    let any = client.pick_partition(&TOPICS).await?;
    let changes = match client.random.range(0..if cluster.settings.is_switched { 20 } else { 8 }) {
        0 => return admin::recreate(client).await,
        1..3 => return admin::delete_records(client, any, 1).await,
        3..8 => return Ok(()),
        8..13 => uploading(),
        // This topic keeps all of its records, so that a loss of any is noticed.
        13..18 if any.topic != STABLE_TOPIC => {
            client.history().tiering.given_up.insert(any.topic);
            cluster.may_expire_locally.set(true);
            vec![(ENABLE, "false".into()), ("remote.log.delete.on.disable", "true".into())]
        }
        _ => {
            cluster.may_expire_locally.set(true);
            tiered(AS_TOTAL, AS_TOTAL, true)
        }
    };
    configure(cluster, client, &[any.topic], &changes).await
}

/// Lets all topics move all of their records to the bucket.
pub async fn drain(cluster: &Tiered, client: &mut Client) -> Outcome {
    configure(cluster, client, &TOPICS, &tiered(1, AS_TOTAL, false)).await
}

async fn configure(
    cluster: &Tiered,
    client: &mut Client,
    topics: &[&str],
    changes: &Changes,
) -> Outcome {
    tracing::debug!(?topics, ?changes, "configure");
    if let Control::Model(cluster) = &cluster.control {
        cluster.decide(|controller| topics.iter().for_each(|it| controller.configure(it, changes)));
        return Ok(());
    }
    let settings = changes.iter().map(|(name, value)| (*name, Some(value.as_str())));
    let request = requests::alter_configs(RESOURCE_TOPIC, topics, settings);
    let response: IncrementalAlterConfigsResponse =
        client.call(PORT, &incremental_alter_configs::API, 1, &request).await?;
    response.responses.iter().try_for_each(|it| Failure::of(it.error_code))
}
