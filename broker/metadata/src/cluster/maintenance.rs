//! Maintenance: a broker keeps its replicas in sync, but leads a partition only if no other replica
//! can (`broker/docs/operating/balancing.md`). So it can be stopped without an election.

use crate::MetadataImage;
use crate::broker_config::MAINTENANCE;
use crate::config_value::is_true;

/// Whether the broker with this id is in maintenance.
pub fn is_in_maintenance(image: &MetadataImage, broker: i32) -> bool {
    image.valid_broker_config(&broker.to_string(), MAINTENANCE).is_some_and(is_true)
}
