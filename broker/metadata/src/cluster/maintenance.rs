//! Maintenance: a broker keeps its replicas in sync, but leads a partition only if no other replica
//! can (`broker/docs/operating/balancing.md`). So it can be stopped without an election.

use crate::MetadataImage;
use crate::config_value::is_true;

/// The setting of one broker that puts it into maintenance. Only the metadata log can have it.
pub const MAINTENANCE: &str = "ringlog.maintenance";

/// Whether the broker with this id is in maintenance.
pub fn is_in_maintenance(image: &MetadataImage, broker: i32) -> bool {
    image.valid_broker_config(&broker.to_string(), MAINTENANCE).is_some_and(is_true)
}
