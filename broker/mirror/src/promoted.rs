//! Finds the producers that still write to the source of a promoted topic.
//!
//! MirrorMaker writes there too, on the way back. Two cheap facts tell it from a forgotten
//! producer: it begins with this cluster's first new record, and never writes more than this
//! cluster has got. `ringlog mirror check-back` compares all records.

use std::collections::BTreeMap;

use ringlog_client::{Admin, Result};

use crate::node::OwnCluster;
use crate::status::MirrorStatus;
use crate::{drain, plan, source, way_back};

#[derive(Default)]
pub struct PromotedWatch {
    /// Whether both sides of a partition begin alike, by the topic's id and the partition's index.
    beginnings: BTreeMap<(String, i32), bool>,
}

/// The sum of the source's end offsets at a topic's planned promotion, if it has had one.
pub fn promoted_at(status: &MirrorStatus, topic: &str) -> Option<i64> {
    status.topics.get(topic)?.entry.state.promoted_at
}

impl PromotedWatch {
    /// The promoted topics whose source has got records that are not from this cluster.
    pub fn run(
        &mut self,
        source: &mut Admin,
        own: &mut OwnCluster,
        status: &MirrorStatus,
    ) -> Result<Vec<String>> {
        let mut found = source::topics(source, |name| promoted_at(status, name).is_some())?;
        // A mirror in the other direction may use the same address and names, but other topics.
        let is_same_cluster = status.mirror.source_cluster_id.as_ref() == Some(&found.cluster_id);
        found.topics.retain(|name, topic| {
            is_same_cluster && plan::is_same_topic(&status.topics[name], topic)
        });
        let mut written = Vec::new();
        for (name, ends) in source.end_offsets(&Vec::from_iter(found.topics.into_keys()))? {
            let Some(at) = promoted_at(status, &name) else { continue };
            let growth = drain::sum(&ends).saturating_sub(at);
            // What cannot be read does not excuse the new records.
            if growth > 0
                && !self.is_copied_back(source, own, status, &name, &ends, growth).unwrap_or(false)
            {
                written.push(name);
            }
        }
        Ok(written)
    }

    /// Whether MirrorMaker explains that a topic has grown in the source, to these `ends`.
    fn is_copied_back(
        &mut self,
        source: &mut Admin,
        own: &mut OwnCluster,
        status: &MirrorStatus,
        name: &str,
        ends: &[i64],
        growth: i64,
    ) -> Result<bool> {
        let topic = &status.topics[name];
        let pairs = way_back::partitions(source, own, name)?;
        if growth > pairs.iter().map(|pair| pair.own_end - pair.cut).sum() {
            return Ok(false);
        }
        for (pair, end) in pairs.iter().zip(ends) {
            let id = (topic.entry.id.clone(), pair.index);
            if *end > pair.cut
                && !self.beginnings.contains_key(&id)
                && let Some(is_alike) = pair.begins_alike(source, own)?
            {
                self.beginnings.insert(id.clone(), is_alike);
            }
            if self.beginnings.get(&id) == Some(&false) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
