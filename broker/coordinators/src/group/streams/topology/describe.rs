//! A topology as StreamsGroupDescribe shows it.

use ringlog_wire::api::streams_group_describe as described;

use super::{ConfiguredTopology, TopicInfo, Topology};

impl Topology {
    /// Describes the topology, with every list sorted. If it is ready, the internal topics have
    /// their real partition counts. Otherwise they have those that the application sent.
    pub fn describe(&self, configured: Option<&ConfiguredTopology>) -> described::Topology {
        let count_of = |name: &str| match configured {
            Some(ConfiguredTopology::Ready(ready)) => ready.partitions.get(name).copied(),
            _ => None,
        };
        let internal = |topics: &[TopicInfo]| {
            let mut topics = topics.to_vec();
            for topic in &mut topics {
                topic.partitions = count_of(&topic.name).unwrap_or(topic.partitions);
            }
            topics.sort_by(|a, b| a.name.cmp(&b.name));
            topics
        };
        let subtopologies = self.by_id().map(|it| described::Subtopology {
            subtopology_id: it.subtopology_id.clone(),
            source_topics: sorted(&it.source_topics),
            repartition_sink_topics: sorted(&it.repartition_sink_topics),
            state_changelog_topics: internal(&it.state_changelog_topics),
            repartition_source_topics: internal(&it.repartition_source_topics),
        });
        described::Topology { epoch: self.epoch(), subtopologies: Some(subtopologies.collect()) }
    }
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    names
}
