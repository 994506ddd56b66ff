//! Recognises the partitions whose in-sync replicas have all crashed. Brokers report the ends of
//! these logs, and the controller compares them.

use crate::image::NO_LEADER;
use crate::{MetadataImage, PartitionImage, features};

/// The last leader of a partition, if the next leader is chosen by comparing the replicas' logs.
/// That is not possible if the last leader is an Apache broker.
pub fn leader_to_compare(image: &MetadataImage, partition: &PartitionImage) -> Option<i32> {
    let PartitionImage { leader, replicas, isr, elr, last_known_elr, .. } = partition;
    let is_orphaned = *leader == NO_LEADER && isr.is_empty() && elr.is_empty();
    if !is_orphaned || replicas.len() <= 1 {
        return None;
    }
    let last = last_known_elr.first()?;
    image.brokers.get(last).filter(|it| features::has_log_ends(&it.features)).map(|it| it.id)
}
